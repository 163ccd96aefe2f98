//! The keys of a remote segment's objects, in both layouts, and the custom metadata that may name them. Pure.
//!
//! ```text
//! Aiven's    PREFIX + TOPIC-TOPICID/PARTITION/OFFSET-ID   .log .indexes .rsm-manifest
//! Kafka's    TOPIC-PARTITION-TOPICID/OFFSET-ID            .log .index .timeindex .snapshot …
//! ```

use bytes::Bytes;

use super::{Error, IndexKind, SegmentKey, damaged};
use vltava_protocol::types::{Offset, PartitionId, TopicId, Uuid};
use vltava_protocol::wire::codec::{Reader, Writer};
use vltava_protocol::wire::varint::write_varlong;

pub(super) const LOG: &str = ".log";
pub(super) const INDEXES: &str = ".indexes";
/// The note of the log start, which a segment has only if records of it are deleted.
pub(super) const LOG_START: &str = ".log-start";
pub(super) const MANIFEST: &str = ".rsm-manifest";
/// The object key suffixes in Kafka's layout: those of the indexes in their order, then that of the log.
const FILES: [&str; 6] =
    [".index", ".timeindex", ".snapshot", ".leader_epoch_checkpoint", ".txnindex", LOG];
/// The length of an id in characters.
const ID_CHARS: usize = 22;

/// The tagged fields of custom metadata, by their names in the settings. The index is the tag.
pub(super) const FIELDS: [&str; 3] = ["REMOTE_SIZE", "OBJECT_PREFIX", "OBJECT_KEY"];

/// The tag of Vltava's own field: the names of master keys, each on a line.
const MASTERS: u32 = 100;

/// The naming and format of a remote segment's objects in the store.
#[derive(Clone, Debug)]
pub(super) enum Layout {
    /// Three objects for each remote segment, under this prefix.
    Aiven(String),
    /// The layout of Kafka's test plug-in: each file of the segment is stored unchanged as one object.
    Kafka,
}

/// The object key suffix of an index in Kafka's layout.
pub(super) const fn index_suffix(kind: IndexKind) -> &'static str {
    FILES[kind as usize]
}

impl Layout {
    pub(super) fn prefix(&self) -> &str {
        match self {
            Self::Aiven(prefix) => prefix,
            Self::Kafka => "",
        }
    }

    /// The key suffixes of all objects that a remote segment may have.
    pub(super) const fn endings(&self) -> &'static [&'static str] {
        match self {
            Self::Aiven(_) => &[MANIFEST, INDEXES, LOG],
            Self::Kafka => &FILES,
        }
    }

    /// The folder of a partition, without the prefix.
    pub(super) fn folder(&self, topic: &str, topic_id: TopicId, partition: PartitionId) -> String {
        match self {
            Self::Aiven(_) => format!("{topic}-{topic_id}/{partition}/"),
            Self::Kafka => format!("{topic}-{partition}-{topic_id}/"),
        }
    }

    /// The common part of a remote segment's keys, without prefix and ending. Errors name the segment by it.
    pub(super) fn name(&self, key: &SegmentKey) -> String {
        let folder = self.folder(&key.topic, key.topic_id, key.partition);
        format!("{folder}{:020}-{}", key.start_offset, key.id)
    }

    /// The common stem of a remote segment's object keys: from its custom metadata, or else from the settings.
    pub(super) fn stem(&self, key: &SegmentKey) -> Result<String, Error> {
        let (prefix, name) = match (self, &key.custom_metadata) {
            (Self::Aiven(_), Some(bytes)) if !bytes.is_empty() => {
                read_place(bytes).ok_or_else(|| damaged("its custom metadata cannot be read"))?
            }
            _ => (None, None),
        };
        let prefix = prefix.unwrap_or_else(|| self.prefix().to_owned());
        let name = name.unwrap_or_else(|| self.name(key));
        Ok(prefix + &name)
    }

    /// Whether a remote segment is found whatever prefix the settings have.
    pub(super) fn has_own_prefix(&self, key: &SegmentKey) -> bool {
        let place = key.custom_metadata.as_ref().and_then(read_place);
        matches!((self, place), (Self::Aiven(_), Some((Some(_), _))))
    }

    /// Encodes the custom metadata with the enabled [`FIELDS`].
    pub(super) fn custom_metadata(
        &self,
        key: &SegmentKey,
        stored_bytes: u64,
        wanted: [bool; 3],
    ) -> Option<Bytes> {
        let values =
            [varlong(stored_bytes), compact_string(self.prefix()), compact_string(&self.name(key))];
        let fields: Vec<_> = (0..).zip(values).filter(|(tag, _)| wanted[*tag as usize]).collect();
        encode_fields(&fields)
    }
}

/// Encodes custom metadata with these tagged fields. Returns `None` if there are none.
fn encode_fields(fields: &[(u32, Bytes)]) -> Option<Bytes> {
    if fields.is_empty() {
        return None;
    }
    let mut writer = Writer::new();
    writer.uvarint(fields.len() as u32);
    for (tag, value) in fields {
        writer.uvarint(*tag);
        writer.uvarint(value.len() as u32);
        writer.put(value);
    }
    Some(writer.freeze())
}

/// Decodes the tagged fields of custom metadata.
fn decode_fields(bytes: &Bytes) -> Option<Vec<(u32, Bytes)>> {
    let mut reader = Reader::new(bytes.clone());
    let mut fields = Vec::new();
    for _ in 0..reader.uvarint().ok()? {
        let tag = reader.uvarint().ok()?;
        let size = reader.uvarint().ok()?;
        fields.push((tag, reader.bytes(size as usize).ok()?));
    }
    Some(fields)
}

/// The master keys that a remote segment may need, by its custom metadata.
pub fn masters_in(custom_metadata: Option<&Bytes>) -> Vec<String> {
    let fields = custom_metadata.and_then(decode_fields).unwrap_or_default();
    let Some((_, names)) = fields.iter().find(|(tag, _)| *tag == MASTERS) else {
        return Vec::new();
    };
    String::from_utf8_lossy(names).lines().map(str::to_owned).collect()
}

/// The same custom metadata with these master keys in the place of any others.
pub fn with_masters(custom_metadata: Option<&Bytes>, masters: &[String]) -> Option<Bytes> {
    let mut fields = custom_metadata.and_then(decode_fields).unwrap_or_default();
    fields.retain(|(tag, _)| *tag != MASTERS);
    if !masters.is_empty() {
        fields.push((MASTERS, masters.join("\n").into()));
    }
    encode_fields(&fields)
}

/// Encodes a non-negative number as a zigzag varlong.
fn varlong(number: u64) -> Bytes {
    let mut bytes = Vec::new();
    write_varlong(&mut bytes, number as i64);
    bytes.into()
}

fn compact_string(text: &str) -> Bytes {
    let mut writer = Writer::new();
    writer.uvarint(text.len() as u32 + 1);
    writer.put(text.as_bytes());
    writer.freeze()
}

/// Decodes a field that has a compact string of Kafka's protocol.
fn read_compact_string(field: Bytes) -> Option<String> {
    let mut reader = Reader::new(field);
    let len = reader.uvarint().ok()?.checked_sub(1)?;
    String::from_utf8(reader.bytes(len as usize).ok()?.to_vec()).ok()
}

/// The object key prefix and the object name that a remote segment's custom metadata holds.
fn read_place(bytes: &Bytes) -> Option<(Option<String>, Option<String>)> {
    let mut prefix = None;
    let mut name = None;
    for (tag, field) in decode_fields(bytes)? {
        // The tags are the indexes in `FIELDS`.
        match tag {
            1 => prefix = Some(read_compact_string(field)?),
            2 => name = Some(read_compact_string(field)?),
            _ => {}
        }
    }
    Some((prefix, name))
}

/// Reads `FRONT-ID/`, where the front may be a topic's name.
pub(super) fn split_id(folder: &str) -> Option<(&str, Uuid)> {
    let name = folder.strip_suffix('/')?;
    let (front, id) = name.split_at_checked(name.len().checked_sub(ID_CHARS)?)?;
    let front = front.strip_suffix('-')?;
    let is_legal = front.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if front.is_empty() || !is_legal {
        return None;
    }
    Some((front, id.parse().ok()?))
}

/// Parses the number of a partition. Other spellings than the usual one, such as `+1` or `01`, are
/// refused.
pub(super) fn parse_partition(text: &str) -> Option<PartitionId> {
    text.parse().ok().filter(|number: &PartitionId| *number >= 0 && number.to_string() == text)
}

/// Reads `OFFSET-ID.ENDING`.
pub(super) fn split_file(name: &str) -> Option<(Offset, Uuid, &str)> {
    let (offset, rest) = name.split_once('-').filter(|(offset, _)| offset.len() == 20)?;
    let (id, ending) = rest.split_at_checked(ID_CHARS)?;
    if !ending.starts_with('.') {
        return None;
    }
    Some((offset.parse().ok()?, id.parse().ok()?, ending))
}
