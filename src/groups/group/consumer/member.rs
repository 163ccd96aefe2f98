//! One member of a consumer group: its subscription and its current assignment. Decides nothing.
//!
//! `Owned` has the epoch since which the member owns each partition, so that commits under an earlier epoch of the
//! member are still accepted (KIP-1251).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::group::modern::member::MemberState;
use crate::types::{PartitionId, TopicId};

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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscription {
    /// The `group.instance.id` of a static member.
    pub(crate) instance_id: Option<Arc<str>>,
    /// Its rack.
    pub(crate) rack_id: Option<String>,
    /// The client id.
    pub(crate) client_id: String,
    /// The client's address, with a leading slash.
    pub(crate) client_host: String,
    /// The topics that it subscribes to by name.
    pub(crate) topics: BTreeSet<String>,
    /// Its regular expression; empty if it has none.
    pub(crate) regex: String,
    /// The time limit for revoking partitions.
    pub(crate) rebalance_timeout_ms: i32,
    /// Its preferred assignor.
    pub(crate) assignor: Option<String>,
    /// Set if it uses the classic protocol.
    pub(crate) classic: Option<ClassicProtocol>,
}

/// The current assignment of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Current {
    /// The epoch of its assignment.
    pub(crate) epoch: i32,
    /// The epoch before that one.
    pub(crate) previous_epoch: i32,
    /// The member's state.
    pub(crate) state: MemberState,
    /// Its partitions.
    pub(crate) assigned: Owned,
    /// The partitions that it must revoke.
    pub(crate) revoking: Owned,
}

impl Current {
    /// All partitions that the member has, or must still revoke.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (TopicId, PartitionId)> {
        partitions(&self.assigned).chain(partitions(&self.revoking))
    }

    /// Whether the member has the partition, or must still revoke it.
    pub(crate) fn has(&self, topic: TopicId, partition: PartitionId) -> bool {
        let holds =
            |owned: &Owned| owned.get(&topic).is_some_and(|ids| ids.contains_key(&partition));
        holds(&self.assigned) || holds(&self.revoking)
    }
}

impl Default for Current {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: Owned::new(),
            revoking: Owned::new(),
        }
    }
}

/// A member of a consumer group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    /// Its member id.
    pub(crate) id: Arc<str>,
    /// Its subscription.
    pub(crate) subscription: Arc<Subscription>,
    /// Its current assignment.
    pub(crate) current: Current,
}

impl Member {
    /// A new member.
    pub(crate) fn new(id: Arc<str>) -> Self {
        let subscription = Subscription { rebalance_timeout_ms: -1, ..Subscription::default() };
        Self { id, subscription: Arc::new(subscription), current: Current::default() }
    }

    /// Whether it has its whole assignment of this epoch.
    pub(crate) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.current.state == MemberState::Stable && self.current.epoch == epoch
    }

    /// Whether it uses the classic protocol.
    pub(crate) fn is_classic(&self) -> bool {
        self.subscription.classic.is_some()
    }
}

/// All partitions of an assignment.
pub(crate) fn partitions(owned: &Owned) -> impl Iterator<Item = (TopicId, PartitionId)> {
    owned.iter().flat_map(|(topic, partitions)| partitions.keys().map(|id| (*topic, *id)))
}
