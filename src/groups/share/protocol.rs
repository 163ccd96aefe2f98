//! The state that only share groups have, and how they plug into [`crate::modern`].
//!
//! This module only holds state; it makes no decisions.

use std::collections::BTreeSet;

use super::calls::Calls;
use super::records;
use super::states::States;
use crate::kind::GroupKind;
use crate::modern::assign::Target;
use crate::modern::group::{GroupOf, State};
use crate::modern::member;
use crate::modern::protocol::Protocol;
use crate::modern::records::Change;
use crate::modern::settings::CommonSettings;
use crate::modern::subscribers::{Subscribers, recount};
use crate::settings::GroupSettings;
use crate::step::Step;
use vltava_coordinator::StoredRecord;
use vltava_metadata::Image;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::stored::group::{GroupKey, GroupValue, ShareGroupMetadataValue};

pub(crate) type ShareGroup = GroupOf<Share>;
/// A member of a share group. It is always stable: nobody must give up a partition before another member gets it.
pub(crate) type Member = member::Member<Share>;
pub(crate) type Current = member::Current<Share>;

/// The subscription and description of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscription {
    pub(crate) rack_id: Option<String>,
    pub(crate) client_id: String,
    /// The client's address, with a leading slash.
    pub(crate) client_host: String,
    /// The topics that the member subscribes to.
    pub(crate) topics: BTreeSet<String>,
}

/// The stored state that only share groups have.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Share {
    /// The number of members that subscribe to each topic.
    pub(crate) topics: Subscribers,
    /// The partitions with state at the share coordinator.
    pub(crate) states: States,
}

/// The in-memory state, never written, that only share groups have.
#[derive(Clone, Default)]
pub(crate) struct Volatile {
    /// The requests to the share coordinator that may still be in flight.
    pub(crate) calls: Calls,
    /// No request is sent before this time, because the share coordinator has just refused one.
    pub(crate) paused_until: Millis,
}

impl ShareGroup {
    pub(super) fn write_epoch(&mut self, epoch: i32, hash: i64, out: &mut Vec<StoredRecord>) {
        let value = ShareGroupMetadataValue { epoch, metadata_hash: hash, ..Default::default() };
        out.push(records::metadata(&self.id, Some(value)));
        self.epochs.raise(epoch, hash);
    }

    /// Raises the group's epoch although neither its members nor its topics have changed.
    pub(super) fn raise_epoch(&mut self, epoch: i32, step: &mut Step) {
        self.write_epoch(epoch, self.epochs.metadata_hash, &mut step.out.records);
        if self.members.is_empty() {
            // An empty group needs no new assignment, so its target epoch advances at once.
            self.write_target_epoch(0, &mut step.out.records);
        }
    }

    /// Writes the partitions with state at the share coordinator as they are now.
    pub(crate) fn write_states(&self, out: &mut Vec<StoredRecord>) {
        out.push(records::states(&self.id, Some(records::write_states(&self.specific.states))));
    }
}

impl Protocol for Share {
    const KIND: GroupKind = GroupKind::Share;
    // The same as in Kafka, so the first member gets epoch 2.
    const FIRST_EPOCH: i32 = 1;

    type Profile = Subscription;
    type Target = Target;
    type Assigned = Target;
    type Part = ();
    type Volatile = Volatile;

    fn settings(all: &GroupSettings) -> CommonSettings {
        all.share.common
    }

    fn client(profile: &Self::Profile) -> (&str, &str) {
        (&profile.client_id, &profile.client_host)
    }

    fn count(&mut self, profile: &Subscription, is_added: bool) {
        for name in &profile.topics {
            recount(&mut self.topics, name, is_added);
        }
    }

    fn state(group: &ShareGroup) -> State {
        if group.members.is_empty() { State::Empty } else { State::Stable }
    }

    fn is_subscribed(group: &ShareGroup, topic: &str) -> bool {
        group.specific.topics.contains_key(topic)
    }

    fn members_left(group: &mut ShareGroup, image: &Image, step: &mut Step) {
        group.raise_epoch_if(true, image, step);
    }

    fn topics_changed(group: &mut ShareGroup, before: &Image, image: &Image, step: &mut Step) {
        group.volatile.calls.inherit(&group.specific.states, step.now);
        group.volatile.calls.retain_topics(|topic| image.topics.by_id(topic).is_some());
        if group.specific.states.forget_deleted(before, image) {
            group.write_states(&mut step.out.records);
        }
    }

    fn record(group_id: &str, change: &Change<Self>) -> StoredRecord {
        records::encode(group_id, change)
    }

    fn tombstones(&self, group_id: &str, out: &mut Vec<StoredRecord>) {
        out.extend([records::states(group_id, None), records::metadata(group_id, None)]);
    }

    fn replay(group: &mut ShareGroup, key: GroupKey, value: Option<GroupValue>, _: Millis) -> bool {
        match (key, value) {
            (_, Some(GroupValue::ShareGroupMetadata(value))) => {
                group.epochs.group = value.epoch;
                group.epochs.metadata_hash = value.metadata_hash;
            }
            (GroupKey::ShareGroupMetadata(_), None) => return false,
            (_, Some(GroupValue::ShareGroupStatePartitionMetadata(value))) => {
                group.specific.states = records::read_states(value);
            }
            (GroupKey::ShareGroupStatePartitionMetadata(_), None) => {
                group.specific.states = States::default();
            }
            (key, value) => {
                if let Some(change) = records::decode(key, value) {
                    group.apply(change);
                }
            }
        }
        true
    }
}
