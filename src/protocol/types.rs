//! Identifiers and the few values that all modules share. `address` reads addresses and lists.

mod address;
mod credential;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

pub use address::{
    Address, BadAddress, host_port, list_entries, list_items, split_authority, without_brackets,
};
pub use credential::ScramCredential;

/// A node of the cluster, whatever its roles (`node.id`).
pub type NodeId = i32;
/// The number of a partition within its topic.
pub type PartitionId = i32;
/// The position of a record in a partition.
pub type Offset = i64;
/// Counts the leaders of a partition: every election raises it by one.
pub type LeaderEpoch = i32;
/// Milliseconds since 1970, or a span of them.
pub type Millis = i64;

/// No leader, no node, no epoch: Kafka's −1.
pub const NONE: i32 = -1;

/// The topic of the cluster's metadata, kept by the quorum.
pub const METADATA_TOPIC: &str = "__cluster_metadata";
/// The topic of groups and their committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic of the transaction coordinators.
pub const TRANSACTION_TOPIC: &str = "__transaction_state";
/// The default of `transaction.max.timeout.ms`. A coordinator ends each of its transactions within that time.
pub const TRANSACTION_TIMEOUT_MAX_MS: Millis = 900_000;
/// The topic of the share coordinators.
pub const SHARE_TOPIC: &str = "__share_group_state";
pub const REMOTE_LOG_TOPIC: &str = "__remote_log_metadata";

/// The longest name of a topic. A directory's name has at most 255 characters, and must hold the topic's name, `-`, the
/// partition's number, and a suffix.
pub const TOPIC_NAME_LENGTH_MAX: usize = 249;

/// Whether `topic` is one of those that clients may not write to.
pub fn is_internal_topic(topic: &str) -> bool {
    matches!(topic, OFFSETS_TOPIC | TRANSACTION_TOPIC | SHARE_TOPIC)
}

/// Whether `topic` holds the state of brokers or controllers, and so makes sense only in its own
/// cluster. A name that begins with `__` is not enough: Debezium's heartbeats have such names.
pub fn is_topic_of_nodes(topic: &str) -> bool {
    is_internal_topic(topic) || matches!(topic, METADATA_TOPIC | REMOTE_LOG_TOPIC | CAPTURES_TOPIC)
}

/// Kafka's uuid: 16 bytes, written as 22 characters of URL-safe base64.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid([u8; 16]);

/// Identifies a topic from its creation to its deletion. A new topic of the same name has another id.
pub type TopicId = Uuid;

impl Uuid {
    /// The absent uuid.
    pub const ZERO: Self = Self([0; 16]);
    /// The id of `__cluster_metadata`, and of a log directory that is not yet assigned.
    pub const ONE: Self = Self([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

    /// A uuid from its bytes, most significant first.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The bytes, most significant first.
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// Whether this is the absent uuid.
    pub fn is_zero(&self) -> bool {
        *self == Self::ZERO
    }

    /// A version 4 uuid from `random` bytes (RFC 9562, section 5.4). None for the ids that Kafka reserves, and for
    /// those that begin with a dash, which its tools would take for an option.
    pub fn from_random(mut random: [u8; 16]) -> Option<Self> {
        random[6] = random[6] & 0x0f | 0x40;
        random[8] = random[8] & 0x3f | 0x80;
        let uuid = Self(random);
        (!uuid.to_string().starts_with('-')).then_some(uuid)
    }

    /// A new random uuid, from the system's source of randomness.
    pub fn random() -> Self {
        loop {
            if let Some(uuid) = Self::from_random(crate::random::entropy()) {
                return uuid;
            }
        }
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [0; 22];
        URL_SAFE_NO_PAD.encode_slice(self.0, &mut text).expect("16 bytes are 22 characters");
        f.write_str(std::str::from_utf8(&text).expect("base64 is ascii"))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is not a uuid.
#[derive(Debug, PartialEq, Eq)]
pub struct NotAUuid;

impl FromStr for Uuid {
    type Err = NotAUuid;

    fn from_str(text: &str) -> Result<Self, NotAUuid> {
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).map_err(|_| NotAUuid)?;
        bytes.try_into().map(Self).map_err(|_| NotAUuid)
    }
}

/// A partition by the name of its topic, as the log's directories and most messages name it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: PartitionId,
}

impl TopicPartition {
    /// The partition `partition` of `topic`.
    pub fn new(topic: impl Into<String>, partition: PartitionId) -> Self {
        Self { topic: topic.into(), partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A partition by the id of its topic, as the metadata names it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TopicIdPartition {
    pub topic_id: TopicId,
    /// The partition's number.
    pub partition: PartitionId,
}

/// Groups values of partitions under their topics, as requests arrange them.
pub fn by_topic<'a, P>(
    values: impl IntoIterator<Item = (&'a TopicPartition, P)>,
) -> BTreeMap<&'a str, Vec<P>> {
    let mut topics: BTreeMap<&str, Vec<P>> = BTreeMap::new();
    for (partition, value) in values {
        topics.entry(&partition.topic).or_default().push(value);
    }
    topics
}

/// The topic in which `vltava apply` notes what it has made.
pub const APPLIED_TOPIC: &str = "_vltava_applied";
/// The topic in which captures store how far they have read their databases.
pub const CAPTURES_TOPIC: &str = "__vltava_captures";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_has_kafkas_form() {
        assert_eq!(Uuid::ONE.to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAQ".parse(), Ok(Uuid::ONE));
        assert_eq!("AAAA".parse::<Uuid>(), Err(NotAUuid));
        let random = Uuid::random();
        assert_eq!(random.to_string().parse(), Ok(random));
    }

    #[test]
    fn ipv6_addresses_have_brackets() {
        assert_eq!(host_port("::1", 9092), "[::1]:9092");
        assert_eq!(host_port("10.0.0.1", 9092), "10.0.0.1:9092");
        assert_eq!(host_port("", 0), ":0");
    }

    #[test]
    fn partitions_are_gathered_under_their_topics() {
        let places = [("b", 1), ("a", 0), ("b", 0)].map(|(name, n)| TopicPartition::new(name, n));
        let gathered = by_topic(places.iter().map(|place| (place, place.partition)));
        assert_eq!(gathered, BTreeMap::from([("a", vec![0]), ("b", vec![1, 0])]));
    }
}
