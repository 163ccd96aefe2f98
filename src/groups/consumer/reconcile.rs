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
    /// Returns the member's next assignment and state, or the current ones if it cannot move.
    ///
    /// A `Stable` member has its whole target. An `Unrevoked` one must still give up partitions, and an
    /// `Unreleased` one waits for partitions that other members must give up.
    ///
    /// # Errors
    /// `FENCED_MEMBER_EPOCH` if the member's state is unknown.
    pub(crate) fn step(&self) -> Result<Current, ApiError> {
        let current = self.current;
        Ok(match current.state {
            // The member moves on if there is a new target, if it has confirmed its revocation, or
            // if it waits for partitions, which may be free by now.
            MemberState::Stable if current.epoch != self.target_epoch => self.next(current.epoch),
            MemberState::Unrevoked if !self.owns_any(&current.revoking) => self.next(current.epoch),
            MemberState::Unreleased => self.next(current.epoch),
            // The member is at its target, or is still revoking. It stays in its epoch, but gives
            // up at once the topics to which it no longer subscribes.
            MemberState::Stable | MemberState::Unrevoked => {
                if self.has_subscription_changed {
                    self.drop_unsubscribed()
                } else {
                    current.clone()
                }
            }
            // A state from a later release is unknown here. The member can go on only if it owns nothing.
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

    /// Whether the member may still own some of `partitions`. True if it has not reported its
    /// partitions.
    fn owns_any(&self, partitions: &Owned) -> bool {
        let Some(owned) = self.owned else { return true };
        owned.iter().any(|topic| {
            let asked = partitions.get(&topic.topic_id);
            asked.is_some_and(|held| topic.partitions.iter().any(|id| held.contains_key(id)))
        })
    }

    fn with_state(
        &self,
        epoch: i32,
        state: MemberState,
        assigned: Owned,
        revoking: Owned,
    ) -> Current {
        let previous_epoch = self.current.epoch;
        Current { epoch, previous_epoch, state, assigned, revoking }
    }

    /// Revokes partitions of topics that the member no longer subscribes to, without waiting for a new target.
    fn drop_unsubscribed(&self) -> Current {
        let (assigned, unsubscribed): (Owned, Owned) = self
            .current
            .assigned
            .clone()
            .into_iter()
            .partition(|(topic, _)| self.subscribed.contains(topic));
        if unsubscribed.is_empty() {
            return self.current.clone();
        }

        let mut revoking = self.current.revoking.clone();
        for (topic, partitions) in unsubscribed {
            revoking.entry(topic).or_default().extend(partitions);
        }
        let epoch = self.current.epoch;
        if self.owns_any(&revoking) {
            self.with_state(epoch, MemberState::Unrevoked, assigned, revoking)
        } else {
            // The member does not own the unsubscribed topics' partitions, so it need not revoke them.
            let revoking = self.current.revoking.clone();
            self.with_state(epoch, self.current.state, assigned, revoking)
        }
    }

    /// Computes the member's next assignment from its target.
    ///
    /// If the member must first revoke partitions, it stays at `epoch` and gets no new ones.
    /// Otherwise it advances to the target's epoch, and gets the partitions that are free.
    fn next(&self, epoch: i32) -> Current {
        // Divide the member's partitions into those that it keeps and those that it must revoke.
        let mut assigned = Owned::new();
        let mut revoking = Owned::new();
        for (topic, partitions) in &self.current.assigned {
            for (partition, assigned_in_epoch) in partitions {
                let is_kept = self.subscribed.contains(topic)
                    && self.target.get(topic).is_some_and(|target| target.contains(partition));
                let into = if is_kept { &mut assigned } else { &mut revoking };
                into.entry(*topic).or_default().insert(*partition, *assigned_in_epoch);
            }
        }

        // Find the partitions of the target that the member lacks, and that are free.
        let mut free: Vec<(TopicId, PartitionId)> = Vec::new();
        let mut waits_for_others = false;
        for (topic, partitions) in self.target {
            if !self.subscribed.contains(topic) {
                continue;
            }
            for partition in partitions {
                if assigned
                    .get(topic)
                    .is_some_and(|kept_partitions| kept_partitions.contains_key(partition))
                {
                    continue;
                }
                if self.is_owned_by_other(*topic, *partition) {
                    waits_for_others = true;
                } else {
                    free.push((*topic, *partition));
                }
            }
        }

        // The epoch does not change until the partitions are revoked, because the member's commits
        // belong to its old assignment. If the member reports that it owns none of them, there is
        // no revocation to wait for, and `revoking` is dropped.
        if !revoking.is_empty() && self.owns_any(&revoking) {
            return self.with_state(epoch, MemberState::Unrevoked, assigned, revoking);
        }

        // Each partition is stored with the epoch in which the member got it.
        for (topic, partition) in free {
            assigned.entry(topic).or_default().insert(partition, self.target_epoch);
        }
        let state = if waits_for_others { MemberState::Unreleased } else { MemberState::Stable };
        self.with_state(self.target_epoch, state, assigned, Owned::new())
    }

    /// Whether another member owns a partition that is not in this member's assignment.
    fn is_owned_by_other(&self, topic: TopicId, partition: PartitionId) -> bool {
        // The member still counts as the owner of partitions that it was to revoke, and may get
        // them back.
        let was_revoking = self
            .current
            .revoking
            .get(&topic)
            .is_some_and(|revoking| revoking.contains_key(&partition));
        !was_revoking && (self.is_owned)(topic, partition)
    }
}
