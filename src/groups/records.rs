//! Keys and values of `__consumer_offsets`. All versions are read; written are the versions of Kafka 4.3.
//!
//! A key is its type as an i16 and the key's fields; a value is its version as an i16 and the value's fields.
//!
//! | type | key | value |
//! |---|---|---|
//! | 0, 1 | group, topic, partition | the offset, leader epoch, metadata, time of the commit |
//! | 2 | group | a classic group's snapshot: protocol, generation, leader, members with subscriptions and assignments |
//! | 3–8, 16 | group, and member or nothing | parts of a consumer group: see [`crate::consumer`] |
//! | 10–15 | group, and member or nothing | parts of a share group: see [`crate::share`] |
//! | 17, 19–23 | group, and member or nothing | parts of a streams group: see [`crate::streams`] |
//!
//! A record without a value is a tombstone. The topic is compacted by the whole key, so the last record of each key is
//! the state.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::classic::{ClassicGroup, State};
use crate::kind::GroupKind;
use crate::member::Member;
use crate::offsets::Committed;
use vltava_coordinator::StoredRecord;
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{Offset, PartitionId};
use vltava_protocol::wire::codec::{DecodeError, Reader, Writer};
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::join_group::JoinGroupRequestProtocol;
use vltava_protocol::wire::stored::group::{
    GroupKey, GroupMetadataKey, GroupMetadataValue, GroupValue, MemberMetadata, OffsetCommitKey,
    OffsetCommitValue,
};

/// The longest string in a record, in bytes.
const STRING_LEN_MAX: usize = i16::MAX as usize;
/// Room for all but the texts in the key or the value of an offset, so that its buffer need not grow.
const OFFSET_FIELDS_BYTES: usize = 56;

/// Whether a text fits into a record. Every text from a request does.
pub(super) fn is_writable(text: &str) -> bool {
    text.len() <= STRING_LEN_MAX
}

/// Whether a text still fits into a record after a random uuid is appended, as in a member id.
pub(super) fn is_nameable(text: &str) -> bool {
    const SUFFIX_LEN: usize = "-00000000-0000-4000-8000-000000000000".len();
    text.len() + SUFFIX_LEN <= STRING_LEN_MAX
}

/// The first field of every key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RecordType(i16);

impl RecordType {
    const LEGACY_OFFSET_COMMIT: Self = Self(0);
    const OFFSET_COMMIT: Self = Self(1);
    const GROUP_METADATA: Self = Self(2);

    /// The group protocol that uses this record type. Types 9 and 18 were abandoned before Kafka 4.1.
    const fn kind(self) -> Option<GroupKind> {
        match self.0 {
            3..=8 | 16 => Some(GroupKind::Consumer),
            10..=15 => Some(GroupKind::Share),
            17 | 19..=23 => Some(GroupKind::Streams),
            _ => None,
        }
    }
}

/// A decoded record.
pub(super) enum Entry {
    /// An offset; none for a tombstone.
    Offset { group: String, topic: String, partition: PartitionId, value: Option<OffsetValue> },
    /// A classic group; none for a tombstone.
    Group { group: String, snapshot: Option<Box<ClassicGroup>> },
    /// A part of a group whose coordinator assigns; none for a tombstone.
    Modern { kind: GroupKind, group: String, key: GroupKey, value: Option<GroupValue> },
    /// A type that Kafka 4.3 does not know.
    Unknown(i16),
}

/// A committed offset.
pub(super) struct OffsetValue(OffsetCommitValue);

impl OffsetValue {
    /// Converts the value to an offset. `record_offset` is the position of its record in the log.
    pub(super) fn into_committed(self, record_offset: Offset) -> Committed {
        let Self(value) = self;
        Committed {
            record_offset,
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata.into(),
            commit_timestamp: value.commit_timestamp,
            expire_timestamp: (value.expire_timestamp != -1).then_some(value.expire_timestamp),
            topic_id: value.topic_id,
            origin: crate::offsets::origin_in(&value.unknown_tags),
        }
    }
}

/// Encodes a record of a group with server-side assignment, in version 0. Without a `value` it is
/// a tombstone.
pub(super) fn stored(key: &GroupKey, value: Option<&GroupValue>) -> StoredRecord {
    StoredRecord {
        key: key.encode().expect("names too long to be written are refused"),
        value: value
            .map(|value| value.encode(0).expect("names too long to be written are refused")),
    }
}

/// Decodes a record of `__consumer_offsets`, according to the type at the start of its key.
pub(super) fn parse(record: &StoredRecord) -> Result<Entry, DecodeError> {
    let mut key = Reader::new(record.key.clone());
    let record_type = RecordType(key.i16()?);
    match record_type {
        RecordType::LEGACY_OFFSET_COMMIT | RecordType::OFFSET_COMMIT => {
            let key = OffsetCommitKey::decode(&mut key, 0)?;
            let value = record.value.as_ref().map(decode_offset).transpose()?;
            Ok(Entry::Offset {
                group: key.group,
                topic: key.topic,
                partition: key.partition,
                value,
            })
        }
        RecordType::GROUP_METADATA => {
            let group = GroupMetadataKey::decode(&mut key, 0)?.group;
            let snapshot =
                record.value.as_ref().map(|value| decode_snapshot(&group, value)).transpose()?;
            Ok(Entry::Group { group, snapshot: snapshot.map(Box::new) })
        }
        // The records of consumer, share and streams groups. All their keys begin with the group's
        // name, and none uses the flexible encoding. So the name can be read by decoding the start
        // of the key as a classic group's key, which has only that field.
        other => {
            let RecordType(type_code) = other;
            let Some(kind) = other.kind() else { return Ok(Entry::Unknown(type_code)) };
            let group = GroupMetadataKey::decode(&mut key, 0)?.group;
            let key = GroupKey::decode(record.key.clone())?;
            let value = record
                .value
                .clone()
                .map(|value| GroupValue::decode(type_code, value))
                .transpose()?;
            Ok(Entry::Modern { kind, group, key, value })
        }
    }
}

fn decode_offset(value: &Bytes) -> Result<OffsetValue, DecodeError> {
    let mut reader = Reader::new(value.clone());
    let version = reader.i16()?;
    Ok(OffsetValue(OffsetCommitValue::decode(&mut reader, version)?))
}

/// Decodes a classic group from its snapshot record; the group is stable or empty.
fn decode_snapshot(group: &str, value: &Bytes) -> Result<ClassicGroup, DecodeError> {
    let mut reader = Reader::new(value.clone());
    let version = reader.i16()?;
    let value = GroupMetadataValue::decode(&mut reader, version)?;

    let mut group = ClassicGroup::new(group.into(), value.current_state_timestamp);
    // Old versions of the record do not say when the state began.
    if value.current_state_timestamp == -1 {
        group.state_since = None;
    }
    group.generation = value.generation;
    group.state = if value.members.is_empty() { State::Empty } else { State::Stable };

    for member in value.members {
        let member = read_member(member, value.protocol.as_deref());
        // If the record lists a member twice, the last entry counts.
        group.remove(&member.id);
        group.add(member, &value.protocol_type);
    }

    // The first member leads, unless the record names another member.
    let leader = value.leader.as_deref().and_then(|id| group.members.get_key_value(id));
    if let Some((id, _)) = leader {
        group.leader = Some(id.clone());
    }
    group.has_inherited_assignments = value.leader.is_none() && !group.members.is_empty();

    group.protocol_type =
        if value.protocol_type.is_empty() { None } else { Some(value.protocol_type) };
    group.protocol = value.protocol;
    group.subscribed = group.subscriptions();
    Ok(group)
}

/// Converts a member of a snapshot. The snapshot has its metadata only for the group's `protocol`.
fn read_member(member: MemberMetadata, protocol: Option<&str>) -> Member {
    // Records of version 0 have no rebalance timeout.
    let rebalance_timeout_ms = if member.rebalance_timeout == -1 {
        member.session_timeout
    } else {
        member.rebalance_timeout
    };
    // The bytes are copied, so that the member does not keep the record's whole buffer alive.
    let protocol = JoinGroupRequestProtocol {
        name: protocol.unwrap_or_default().into(),
        metadata: Bytes::copy_from_slice(&member.subscription),
        ..JoinGroupRequestProtocol::default()
    };

    Member {
        id: member.member_id.into(),
        instance_id: member.group_instance_id.map(Into::into),
        client_id: member.client_id,
        client_host: member.client_host,
        rebalance_timeout_ms,
        session_timeout_ms: member.session_timeout,
        protocols: vec![protocol],
        assignment: Bytes::copy_from_slice(&member.assignment),
        joining: None,
        syncing: None,
        is_new: false,
    }
}

/// Encodes the snapshot record of a classic group.
pub(super) fn group(group: &ClassicGroup) -> StoredRecord {
    // The members of a new group are written only once the group has chosen a protocol.
    let members = match &group.protocol {
        Some(protocol) => {
            group.members.values().map(|member| write_member(member, protocol)).collect()
        }
        None => Vec::new(),
    };
    // A record with members and without a leader says that no client knows that it leads.
    let leader = if group.has_inherited_assignments { None } else { group.leader.as_deref() };
    let value = GroupMetadataValue {
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        generation: group.generation,
        protocol: group.protocol.clone(),
        leader: leader.map(Into::into),
        current_state_timestamp: group.state_since.unwrap_or(-1),
        members,
        ..GroupMetadataValue::default()
    };

    const VERSION: i16 = 3;
    let mut writer = Writer::new();
    writer.i16(VERSION);
    value.encode(&mut writer, VERSION).expect("names too long to be written are refused");
    StoredRecord { key: group_key(&group.id), value: Some(writer.freeze()) }
}

fn write_member(member: &Member, protocol: &str) -> MemberMetadata {
    MemberMetadata {
        member_id: member.id.as_ref().into(),
        group_instance_id: member.instance_id.as_deref().map(Into::into),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout: member.rebalance_timeout_ms,
        session_timeout: member.session_timeout_ms,
        subscription: member.metadata(protocol),
        assignment: member.assignment.clone(),
        ..MemberMetadata::default()
    }
}

pub(super) fn group_tombstone(group_id: &str) -> StoredRecord {
    StoredRecord { key: group_key(group_id), value: None }
}

fn group_key(group_id: &str) -> Bytes {
    let mut writer = Writer::new();
    writer.i16(RecordType::GROUP_METADATA.0);
    let key = GroupMetadataKey { group: group_id.into(), ..GroupMetadataKey::default() };
    key.encode(&mut writer, 0).expect("names too long to be written are refused");
    writer.freeze()
}

/// The record of a committed offset. It is written in version 4, unless an old client has set an
/// expiry time: only version 1 has a field for that.
pub(super) fn offset(
    group_id: &str,
    topic: &str,
    partition: PartitionId,
    committed: &Committed,
) -> StoredRecord {
    let version = if committed.expire_timestamp.is_some() { 1 } else { 4 };
    let mut value = OffsetCommitValue {
        offset: committed.offset,
        leader_epoch: committed.leader_epoch,
        metadata: committed.metadata.as_ref().into(),
        commit_timestamp: committed.commit_timestamp,
        expire_timestamp: committed.expire_timestamp.unwrap_or(-1),
        topic_id: committed.topic_id,
        ..OffsetCommitValue::default()
    };

    // Mark an offset that was copied from a mirrored cluster. Version 1 has no tagged fields.
    if let Some(origin) = committed.origin
        && version >= 4
    {
        value.unknown_tags.push(tag::ORIGIN, &origin.get().to_be_bytes());
    }

    let mut writer = Writer::with_capacity(OFFSET_FIELDS_BYTES + committed.metadata.len());
    writer.i16(version);
    value.encode(&mut writer, version).expect("metadata too long to be written is refused");
    StoredRecord { key: offset_key(group_id, topic, partition), value: Some(writer.freeze()) }
}

pub(super) fn offset_tombstone(
    group_id: &str,
    topic: &str,
    partition: PartitionId,
) -> StoredRecord {
    StoredRecord { key: offset_key(group_id, topic, partition), value: None }
}

fn offset_key(group_id: &str, topic: &str, partition: PartitionId) -> Bytes {
    let mut writer = Writer::with_capacity(OFFSET_FIELDS_BYTES + group_id.len() + topic.len());
    writer.i16(RecordType::OFFSET_COMMIT.0);
    let key = OffsetCommitKey {
        group: group_id.into(),
        topic: topic.into(),
        partition,
        ..OffsetCommitKey::default()
    };
    key.encode(&mut writer, 0).expect("names too long to be written are refused");
    writer.freeze()
}

/// The topics in a consumer's metadata. All versions begin with the version and the topics.
pub(super) fn subscribed_topics(metadata: &Bytes) -> Option<BTreeSet<String>> {
    let mut reader = Reader::new(metadata.clone());
    let version = reader.i16().ok()?;
    if version < 0 {
        return None;
    }

    let count = reader.i32().ok()?;
    let mut topics = BTreeSet::new();
    for _ in 0..count {
        let size = usize::try_from(reader.i16().ok()?).ok()?;
        topics.insert(String::from_utf8_lossy(reader.slice(size).ok()?).into());
    }
    Some(topics)
}
