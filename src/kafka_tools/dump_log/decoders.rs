//! Keys and values as text: plain, or decoded as records of a coordinator or of the cluster's metadata.

use bytes::Bytes;
use serde_json::{Value, json};

use super::batches::failure;
use super::{Failure, exception, remote};
use vltava_protocol::wire::codec::{DecodeError, Reader};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::records::{ControlType, Record, RecordsError};
use vltava_protocol::wire::stored::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription,
};
use vltava_protocol::wire::stored::group::{GroupKey, GroupMetadataValue, GroupValue};
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_protocol::wire::stored::raft::{
    KRaftVersionRecord, LeaderChangeMessage, SnapshotFooterRecord, SnapshotHeaderRecord,
    VotersRecord,
};
use vltava_protocol::wire::stored::share::{ShareKey, ShareValue};
use vltava_protocol::wire::stored::transaction::{TransactionKey, TransactionValue};

/// How the keys and values of records are decoded for printing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Decoder {
    /// UTF-8.
    #[default]
    Text,
    /// Records of `__consumer_offsets`.
    Offsets,
    /// Records of `__transaction_state`.
    TransactionLog,
    /// Records of `__cluster_metadata`.
    ClusterMetadata,
    /// Records of `__remote_log_metadata`.
    RemoteLogMetadata,
    /// Records of `__share_group_state`.
    ShareGroupState,
}

impl Decoder {
    /// The decoders with an option of their own. If several options are given, the first decoder here is used.
    pub(super) const ALL: [Self; 5] = [
        Self::Offsets,
        Self::TransactionLog,
        Self::ClusterMetadata,
        Self::RemoteLogMetadata,
        Self::ShareGroupState,
    ];

    /// The command-line option that selects this decoder.
    pub(super) const fn option(self) -> &'static str {
        match self {
            Self::Text => "print-data-log",
            Self::Offsets => "offsets-decoder",
            Self::TransactionLog => "transaction-log-decoder",
            Self::ClusterMetadata => "cluster-metadata-decoder",
            Self::RemoteLogMetadata => "remote-log-metadata-decoder",
            Self::ShareGroupState => "share-group-state-decoder",
        }
    }
}

/// The text for a key and the text for a value.
type Printed = (Option<String>, Option<String>);

/// Returns a record's key and value as `decoder` prints them.
pub(super) fn print(decoder: Decoder, record: &Record<'_>) -> Result<Printed, Failure> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let payload = |printed: Result<String, String>, preposition: &str| {
        let skipped = |error| format!("Error {preposition} {}, skipping. {error}", record.offset);
        Ok((None, Some(printed.unwrap_or_else(skipped))))
    };
    match decoder {
        Decoder::Text => Ok((record.key.map(text), record.value.map(text))),
        Decoder::Offsets => coordinator(record, group),
        Decoder::TransactionLog => coordinator(record, transaction),
        Decoder::ShareGroupState => coordinator(record, share),
        Decoder::ClusterMetadata => payload(metadata(record.value), "at"),
        Decoder::RemoteLogMetadata => payload(remote::describe(record.value), "at offset"),
    }
}

/// Formats a record of `__cluster_metadata` as JSON. The error is the text that Kafka prints.
fn metadata(value: Option<&[u8]>) -> Result<String, String> {
    let value =
        value.filter(|value| !value.is_empty()).ok_or("Error while reading frame version")?;
    let decoded = MetadataRecord::decode_with_version(Bytes::copy_from_slice(value));
    let (record, version) = decoded.map_err(|error| match error {
        DecodeError::Frame(frame) => remote::frame_error(frame),
        error => error.to_string(),
    })?;
    let name = to_screaming_snake_case(record.name());
    let data = reorder_tagged_fields(record.name(), record.to_json(version));
    Ok(json!({"type": name, "version": version, "data": data}).to_string())
}

/// Orders the fields of `json`, a record of the type `message`, as Kafka's tool prints them. Tagged
/// fields are decoded last, but Kafka prints them where its schema declares them.
fn reorder_tagged_fields(message: &str, json: Value) -> Value {
    // Each field to move, with its possible predecessors. The field goes after the first of them
    // that is present, or else to the end.
    let moved: &[(&str, &[&str])] = match message {
        "PartitionRecord" => &[("leaderRecoveryState", &["leader"])],
        "PartitionChangeRecord" => {
            &[("eligibleLeaderReplicas", &["directories"]), ("lastKnownElr", &[])]
        }
        "ShareSnapshotValue" | "ShareUpdateValue" => &[("deliveryCompleteCount", &["startOffset"])],
        "TransactionLogValue" => &[
            ("previousProducerId", &["producerId"]),
            ("nextProducerId", &["previousProducerId", "producerId"]),
            ("nextProducerEpoch", &["producerEpoch"]),
        ],
        _ => return json,
    };

    let Value::Object(mut fields) = json else { return json };
    for (name, predecessors) in moved {
        let Some(value) = fields.shift_remove(*name) else { continue };
        let new_index = predecessors
            .iter()
            .find_map(|predecessor| fields.keys().position(|field| field == predecessor))
            .map_or(fields.len(), |index| index + 1);
        fields.shift_insert(new_index, (*name).to_owned(), value);
    }
    Value::Object(fields)
}

/// Converts `TopicRecord` to `TOPIC_RECORD`, as in Kafka's enums.
fn to_screaming_snake_case(name: &str) -> String {
    let mut text = String::with_capacity(name.len() + 4);
    for (index, letter) in name.char_indices() {
        if index > 0 && letter.is_ascii_uppercase() {
            text.push('_');
        }
        text.push(letter.to_ascii_uppercase());
    }
    text
}

/// A decoded record of a coordinator: the type of its key, the key as JSON, and the value as JSON
/// unless the record is a tombstone.
type Decoded = (i16, Value, Option<Value>);

/// The version that a coordinator's value begins with.
fn version_of(value: &Bytes) -> Result<i16, DecodeError> {
    Reader::new(value.clone()).i16()
}

/// Decodes the bytes of a key, and the bytes of a value with its version.
type Decode = fn(Bytes, Option<(Bytes, i16)>) -> Result<Decoded, DecodeError>;

/// Formats the key and the value of a record in a coordinator's topic, such as
/// `__consumer_offsets`. `decode` is that coordinator's decoder, which returns the type of the key,
/// and key and value as JSON.
///
/// If the record cannot be decoded, the reason is returned in place of the key.
fn coordinator(record: &Record<'_>, decode: Decode) -> Result<Printed, Failure> {
    let offset = record.offset;
    let Some(key) = record.key else {
        let what = format!("The decoder cannot read the record at offset {offset}");
        return Err(exception(format!("{what} (message had a missing key)")));
    };

    // A value begins with its version. A tombstone has no value.
    let version = record.value.map(|value| version_of(&Bytes::copy_from_slice(value))).transpose();
    let decoded = version.and_then(|version| {
        let value = record.value.map(Bytes::copy_from_slice).zip(version);
        decode(Bytes::copy_from_slice(key), value)
            .map(|decoded| (decoded, version.unwrap_or_default()))
    });

    Ok(match decoded {
        Ok(((kind, key, value), version)) => {
            let key = json!({"type": kind.to_string(), "data": key}).to_string();
            let value = value
                .map(|value| json!({"version": version.to_string(), "data": value}).to_string());
            (Some(key), Some(value.unwrap_or_else(|| "<DELETE>".to_owned())))
        }
        Err(DecodeError::UnknownType(kind)) => {
            (Some(format!("Unknown record type {kind} at offset {offset}, skipping.")), None)
        }
        Err(error) => (Some(format!("Error at offset {offset}, skipping. {error}")), None),
    })
}

fn transaction(key: Bytes, value: Option<(Bytes, i16)>) -> Result<Decoded, DecodeError> {
    let key = TransactionKey::decode(key)?;
    let value = match value {
        Some((bytes, version)) => {
            let value = TransactionValue::decode(key.key(), bytes)?;
            Some(reorder_tagged_fields(value.name(), value.to_json(version)))
        }
        None => None,
    };
    Ok((key.key(), key.to_json(0), value))
}

fn share(key: Bytes, value: Option<(Bytes, i16)>) -> Result<Decoded, DecodeError> {
    let key = ShareKey::decode(key)?;
    let value = match value {
        Some((bytes, version)) => {
            let value = ShareValue::decode(key.key(), bytes)?;
            Some(reorder_tagged_fields(value.name(), value.to_json(version)))
        }
        None => None,
    };
    Ok((key.key(), key.to_json(0), value))
}

fn group(key: Bytes, value: Option<(Bytes, i16)>) -> Result<Decoded, DecodeError> {
    let key = GroupKey::decode(key)?;
    let value = match value {
        Some((bytes, version)) => Some(match GroupValue::decode(key.key(), bytes)? {
            GroupValue::GroupMetadata(group) => classic_group(&group, version),
            value => value.to_json(version),
        }),
        None => None,
    };
    Ok((key.key(), key.to_json(0), value))
}

/// The value of a classic group. The opaque bytes of its members are decoded if they are consumers.
fn classic_group(group: &GroupMetadataValue, version: i16) -> Value {
    let mut json = group.to_json(version);
    if group.protocol_type != "consumer" {
        return json;
    }
    for (index, member) in group.members.iter().enumerate() {
        for (name, printed) in [
            ("subscription", opaque::<ConsumerProtocolSubscription>(&member.subscription)),
            ("assignment", opaque::<ConsumerProtocolAssignment>(&member.assignment)),
        ] {
            let slot = json.pointer_mut(&format!("/members/{index}/{name}"));
            if let (Some(slot), Ok(printed)) = (slot, printed) {
                *slot = printed;
            }
        }
    }
    json
}

/// Decodes a message that is prefixed with its version. A version from a later Kafka is read as
/// the latest known version.
fn opaque<M: Message>(bytes: &Bytes) -> Result<Value, DecodeError> {
    let mut reader = Reader::new(bytes.clone());
    let version = reader.i16()?;
    let supported = version.min(*M::VERSIONS.end());
    Ok(M::decode(&mut reader, supported)?.to_json(supported))
}

/// Text for a control record that is not a transaction marker.
pub(super) fn control(kind: ControlType, value: Option<&[u8]>) -> Result<String, Failure> {
    let value = Bytes::copy_from_slice(value.unwrap_or_default());
    let (title, decoded) = match kind {
        ControlType::LeaderChange => ("LeaderChange:", quorum::<LeaderChangeMessage>(value)),
        ControlType::SnapshotHeader => ("SnapshotHeader", quorum::<SnapshotHeaderRecord>(value)),
        ControlType::SnapshotFooter => ("SnapshotFooter", quorum::<SnapshotFooterRecord>(value)),
        ControlType::KraftVersion => ("KRaftVersion", quorum::<KRaftVersionRecord>(value)),
        ControlType::KraftVoters => ("KRaftVoters", quorum::<VotersRecord>(value)),
        kind => return Ok(format!(" controlType: {}({})", kind.name(), kind.id())),
    };
    Ok(format!(" {title} {}", decoded?))
}

/// Text for the value of a control record, whose version is a field of the message.
fn quorum<M: Message>(value: Bytes) -> Result<Value, Failure> {
    let version =
        version_of(&value).unwrap_or_default().clamp(*M::VERSIONS.start(), *M::VERSIONS.end());
    let decoded = M::decode(&mut Reader::new(value), version);
    let message =
        decoded.map_err(|error| failure(RecordsError::Record(error.to_string().into())))?;
    Ok(message.to_json(version))
}
