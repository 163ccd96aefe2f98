//! The settings of a consumer, and the topics that it reads.

use std::time::Duration;

use super::Assignor;
use crate::offsets::{EARLIEST, LATEST};
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicPartition};

/// The topics or partitions to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    Topic(String),
    /// Several topics.
    Topics(Vec<String>),
    /// The topics whose whole names match a Java regular expression.
    Include(String),
    /// Chosen partitions. The group keeps their offsets, but the consumer is no member.
    Partitions(Vec<TopicPartition>),
    /// One partition, without a group.
    Partition(String, PartitionId, Start),
    /// All partitions of a topic, without a group.
    Whole(String, Start),
}

/// The position at which a consumer starts reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    At(Offset),
    /// At the first record of this time or later.
    Time(Millis),
}

/// `auto.offset.reset`: where to begin without a committed offset, or when it is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reset {
    /// At the first record.
    Earliest,
    /// After the last record.
    Latest,
    /// At the first record that is younger than this (KIP-1106).
    Younger(Millis),
}

impl Reset {
    /// The timestamp to send in ListOffsets.
    pub(super) fn time(self, now: Millis) -> Millis {
        match self {
            Self::Earliest => EARLIEST,
            Self::Latest => LATEST,
            // Negative timestamps have special meanings in ListOffsets.
            Self::Younger(age) => now.saturating_sub(age).max(0),
        }
    }
}

/// The rebalance protocol of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// One of the members assigns the partitions.
    Classic,
    /// The coordinator assigns the partitions (KIP-848).
    Consumer,
}

/// The settings of a consumer.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The topics or partitions to read.
    pub subject: Subject,
    /// `group.id`.
    pub group: Option<String>,
    /// `group.instance.id`.
    pub instance: Option<String>,
    /// `group.protocol`.
    pub protocol: Protocol,
    /// The assignors of a classic group, in order of preference.
    pub assignors: Vec<Assignor>,
    /// The server-side assignor (`group.remote.assignor`).
    pub remote_assignor: Option<String>,
    /// `session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// The interval between the heartbeats of a classic group's member.
    pub heartbeat_interval: Duration,
    /// The time in which all members must join again after a change.
    pub rebalance_timeout_ms: i32,
    /// `auto.offset.reset`. None makes a missing offset an error.
    pub reset: Option<Reset>,
    /// Whether records of transactions are read only once they are committed.
    pub committed_only: bool,
    /// `enable.auto.commit`.
    pub auto_commit: bool,
    /// `auto.commit.interval.ms`.
    pub commit_interval: Duration,
    /// The time limit of a commit that the caller asks for.
    pub commit_timeout: Duration,
    /// The age at which metadata is refreshed even without an error.
    pub metadata_max_age: Duration,
    /// `allow.auto.create.topics`.
    pub allow_auto_create_topics: bool,
    /// `exclude.internal.topics`.
    pub exclude_internal_topics: bool,
    /// `max.partition.fetch.bytes`.
    pub partition_bytes: i32,
    /// `fetch.max.bytes`.
    pub fetch_bytes: i32,
    /// `fetch.max.wait.ms`.
    pub max_wait_ms: i32,
    /// `fetch.min.bytes`.
    pub min_bytes: i32,
    /// Fetching stops while the buffered chunks have at least this many bytes.
    pub buffered_bytes_max: usize,
}

impl Settings {
    /// The defaults of Kafka's consumer, without a group.
    pub fn new(subject: Subject) -> Self {
        Self {
            subject,
            group: None,
            instance: None,
            protocol: Protocol::Classic,
            assignors: vec![Assignor::Range],
            remote_assignor: None,
            session_timeout_ms: 45_000,
            heartbeat_interval: Duration::from_secs(3),
            rebalance_timeout_ms: 300_000,
            reset: Some(Reset::Latest),
            committed_only: false,
            auto_commit: true,
            commit_interval: Duration::from_secs(5),
            commit_timeout: Duration::from_secs(60),
            metadata_max_age: Duration::from_secs(300),
            allow_auto_create_topics: true,
            exclude_internal_topics: true,
            partition_bytes: 1 << 20,
            fetch_bytes: 50 << 20,
            max_wait_ms: 500,
            min_bytes: 1,
            buffered_bytes_max: 16 << 20,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_by_age_becomes_an_epoch_timestamp() {
        assert_eq!(Reset::Younger(7).time(10), 3);
        assert_eq!(Reset::Younger(7).time(1), 0);
    }
}
