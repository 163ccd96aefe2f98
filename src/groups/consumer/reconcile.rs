//! Moves a member towards its target assignment: first it revokes partitions, then it gets those that are free.
//!
//! Kafka's `CurrentAssignmentBuilder`. Pure: it takes the member's state, its target and the owners, and returns the
//! next state. Members report their partitions in heartbeats. A member without a report may still have all of them.

use std::collections::BTreeSet;

use super::member::{Current, Owned};
use crate::modern::assign::Target;
use crate::modern::member::MemberState;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{PartitionId, TopicId};
use vltava_protocol::wire::messages::consumer_group_heartbeat::TopicPartitions;

/// The inputs for the next step of one member.
pub(crate) struct Reconciler<'a> {
    pub(crate) current: &'a Current,
    /// The epoch of the target assignment.
    pub(crate) target_epoch: i32,
    pub(crate) target: &'a Target,
    /// Whether the member's subscription has just changed.
    pub(crate) has_subscription_changed: bool,
    /// The topics that the member subscribes to now.
    pub(crate) subscribed: &'a BTreeSet<TopicId>,
    /// Whether any member owns a partition.
    pub(crate) is_owned: &'a dyn Fn(TopicId, PartitionId) -> bool,
    /// The partitions that the member reports; none without a report.
    pub(crate) owned: Option<&'a [TopicPartitions]>,
}

impl Reconciler<'_> {
    /// The next assignment; the current one if the member cannot move.
    ///
    /// # Errors
    /// `FENCED_MEMBER_EPOCH` if the member's state is unknown.
    pub(crate) fn step(&self) -> Result<Current, ApiError> {
        let current = self.current;
        Ok(match current.state {
            MemberState::Stable if current.epoch != self.target_epoch => self.next(current.epoch),
            MemberState::Unrevoked if !self.owns_any(&current.revoking) => self.next(current.epoch),
            MemberState::Unreleased => self.next(current.epoch),
            MemberState::Stable | MemberState::Unrevoked => {
                if self.has_subscription_changed {
                    self.drop_unsubscribed()
                } else {
                    current.clone()
                }
            }
            MemberState::Unknown if self.owned.is_some_and(<[_]>::is_empty) => {
                self.next(self.target_epoch)
            }
            MemberState::Unknown => {
                return Err(ApiError::new(
                    ErrorCode::FencedMemberEpoch,
                    "The coordinator does not know this member's state. Give up the partitions, and join again.",
                ));
            }
        })
    }

    /// Whether the member still has some of `partitions`. Without a report it may.
    fn owns_any(&self, partitions: &Owned) -> bool {
        let Some(owned) = self.owned else { return true };
        owned.iter().any(|topic| {
            let given_up = partitions.get(&topic.topic_id);
            given_up.is_some_and(|held| topic.partitions.iter().any(|p| held.contains_key(p)))
        })
    }

    fn moved(&self, epoch: i32, state: MemberState, assigned: Owned, revoking: Owned) -> Current {
        let previous_epoch = self.current.epoch;
        Current { epoch, previous_epoch, state, assigned, revoking }
    }

    /// Revokes partitions of topics that the member no longer subscribes to, without waiting for a new target.
    fn drop_unsubscribed(&self) -> Current {
        let (assigned, gone): (Owned, Owned) = self
            .current
            .assigned
            .clone()
            .into_iter()
            .partition(|(topic, _)| self.subscribed.contains(topic));
        if gone.is_empty() {
            return self.current.clone();
        }
        let mut revoking = self.current.revoking.clone();
        for (topic, partitions) in gone {
            revoking.entry(topic).or_default().extend(partitions);
        }
        let epoch = self.current.epoch;
        if self.owns_any(&revoking) {
            self.moved(epoch, MemberState::Unrevoked, assigned, revoking)
        } else {
            // The member does not own the unsubscribed topics' partitions, so it need not revoke them.
            let revoking = self.current.revoking.clone();
            self.moved(epoch, self.current.state, assigned, revoking)
        }
    }

    fn next(&self, epoch: i32) -> Current {
        let mut assigned = Owned::new();
        let mut revoking = Owned::new();
        let mut pending: Vec<(TopicId, PartitionId)> = Vec::new();
        let mut waits = false;
        let is_wanted = |topic: &TopicId, partition: &PartitionId| {
            self.subscribed.contains(topic)
                && self.target.get(topic).is_some_and(|wanted| wanted.contains(partition))
        };
        for (topic, partitions) in &self.current.assigned {
            for (partition, since) in partitions {
                let kept = is_wanted(topic, partition);
                let into = if kept { &mut assigned } else { &mut revoking };
                into.entry(*topic).or_default().insert(*partition, *since);
            }
        }
        // The member still counts as the owner of the partitions that it was to revoke, and may get them back.
        let is_taken = |topic: &TopicId, partition: &PartitionId| {
            let given_up = self.current.revoking.get(topic);
            let is_own = given_up.is_some_and(|held| held.contains_key(partition));
            !is_own && (self.is_owned)(*topic, *partition)
        };
        for (topic, partitions) in self.target {
            if !self.subscribed.contains(topic) {
                continue;
            }
            for partition in partitions {
                if assigned.get(topic).is_some_and(|held| held.contains_key(partition)) {
                    continue;
                }
                if is_taken(topic, partition) {
                    waits = true;
                } else {
                    pending.push((*topic, *partition));
                }
            }
        }
        // The epoch does not change until the partitions are revoked, because the member's commits belong to its old
        // assignment.
        if !revoking.is_empty() && self.owns_any(&revoking) {
            return self.moved(epoch, MemberState::Unrevoked, assigned, revoking);
        }
        for (topic, partition) in pending {
            assigned.entry(topic).or_default().insert(partition, self.target_epoch);
        }
        let state = if waits { MemberState::Unreleased } else { MemberState::Stable };
        self.moved(self.target_epoch, state, assigned, Owned::new())
    }
}
