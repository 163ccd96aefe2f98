//! When topics were last written and read: what brokers tell tools and each other, and what they
//! store. All of it is JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::{Millis, PartitionId, TopicId};

/// What is known of the use of one topic, by the brokers' clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Times {
    /// When a broker began to watch the topic.
    pub since: Millis,
    /// The last write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wrote: Option<Millis>,
    /// When a reader last asked for records, even if there were none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read: Option<Millis>,
}

impl Times {
    /// A topic that is watched from `since` on, and has not been used.
    pub const fn unused(since: Millis) -> Self {
        Self { since, wrote: None, read: None }
    }

    /// What two brokers know together. Neither the order nor a repetition changes the result.
    pub fn merged(self, other: Self) -> Self {
        Self {
            since: self.since.min(other.since),
            wrote: self.wrote.max(other.wrote),
            read: self.read.max(other.read),
        }
    }
}

/// All that a broker knows of the use of topics, or a part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uses {
    /// The last time at which the cluster had a broker that notes no uses, or 0. Earlier uses of
    /// any topic may be missing.
    pub gap_until: Millis,
    /// The topics by id, so that a new topic does not inherit from a deleted one of its name.
    pub topics: BTreeMap<TopicId, Times>,
}

/// A line of the file in which a broker keeps its [`Uses`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The epoch of the broker that wrote the line; −1 if it had not registered.
    pub broker_epoch: i64,
    /// Whether the broker wrote the line at the end of a clean stop.
    pub is_closed: bool,
    /// What has changed since the line before.
    pub uses: Uses,
}

/// Asks a broker about all topics, or about one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Question {
    /// The topic's name.
    pub topic: Option<String>,
}

/// A group of any kind, with its topics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The group id; none if the caller may not describe the group.
    pub name: Option<String>,
    /// Each topic that the group subscribes to or has offsets in. The number is that of the group's
    /// members if they subscribe to the topic, and otherwise 0.
    pub topics: BTreeMap<String, usize>,
}

/// A broker's answer to a [`Question`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The time of the broker's wall clock.
    pub now: Millis,
    /// The topics that the caller may describe.
    pub uses: Uses,
    /// The groups in `shards`.
    pub groups: Vec<Group>,
    /// The partitions of `__consumer_offsets` whose groups are listed.
    pub shards: Vec<PartitionId>,
    /// The number of partitions of `__consumer_offsets`; 0 while it does not exist.
    pub shard_count: usize,
}
