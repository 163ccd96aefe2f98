//! One member of a consumer group: its subscription and its current assignment. Decides nothing.
//!
//! `Owned` has the epoch since which the member owns each partition, so that commits under an earlier epoch of the
//! member are still accepted (KIP-1251).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::protocol::Consumer;
use crate::modern::member;
use vltava_protocol::types::{PartitionId, TopicId};

pub(crate) type Member = member::Member<Consumer>;
pub(crate) type Current = member::Current<Consumer>;
/// Partitions of a member, each with the group epoch at which it was assigned.
pub(crate) type Owned = BTreeMap<TopicId, BTreeMap<PartitionId, i32>>;

/// The JoinGroup fields of a member that uses the classic protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClassicProtocol {
    /// The longest time between two heartbeats.
    pub(crate) session_timeout_ms: i32,
    /// The supported protocols with the metadata for each, best first.
    pub(crate) protocols: Vec<(String, Bytes)>,
}

/// The subscription and description of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Subscription {
    /// The `group.instance.id` of a static member.
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) rack_id: Option<String>,
    pub(crate) client_id: String,
    /// The client's address, with a leading slash.
    pub(crate) client_host: String,
    /// The topics that the member subscribes to by name.
    pub(crate) topics: BTreeSet<String>,
    /// The member's topic regular expression; empty if it has none.
    pub(crate) regex: String,
    /// The time limit for revoking partitions.
    pub(crate) rebalance_timeout_ms: i32,
    /// The member's preferred assignor.
    pub(crate) assignor: Option<String>,
    /// The classic protocol's JoinGroup fields, if the member uses that protocol.
    pub(crate) classic: Option<ClassicProtocol>,
}

impl Default for Subscription {
    fn default() -> Self {
        Self {
            instance_id: None,
            rack_id: None,
            client_id: String::new(),
            client_host: String::new(),
            topics: BTreeSet::new(),
            regex: String::new(),
            rebalance_timeout_ms: -1,
            assignor: None,
            classic: None,
        }
    }
}

impl Current {
    /// Whether the member has the partition, or must still revoke it.
    pub(crate) fn has(&self, topic: TopicId, partition: PartitionId) -> bool {
        let holds =
            |owned: &Owned| owned.get(&topic).is_some_and(|ids| ids.contains_key(&partition));
        holds(&self.assigned) || holds(&self.revoking)
    }
}

/// All partitions of an assignment.
pub(crate) fn partitions(owned: &Owned) -> impl Iterator<Item = (TopicId, PartitionId)> {
    owned.iter().flat_map(|(topic, partitions)| partitions.keys().map(|id| (*topic, *id)))
}
