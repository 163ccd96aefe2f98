//! The parts of all protocols in which the coordinator assigns: consumer groups (KIP-848), share groups (KIP-932) and
//! streams groups (KIP-1071). Each protocol has a folder of its own and takes from here what it needs.
//!
//! [`ModernGroup`] is what the machine wants to know of every such group. [`epochs`] has the two epochs of a group,
//! `member` the states of a member, [`checks`] what is checked for all, [`offsets`] who may commit, [`subscribers`] and
//! [`owners`] the indexes of a group. [`assign`] is the interface of assignors for topic partitions, and [`java`] the
//! order in which Kafka's assignors see their input. [`hash`] tells whether topics have changed. [`records`] defines
//! how groups write their records.
//!
//! Nothing here knows a protocol's messages.

use self::offsets::{Read, Reader};
use crate::coordinator::machine::StoredRecord;
use crate::group::kind::GroupKind;
use crate::group::step::Step;
use crate::metadata::Image;
use crate::types::Millis;
use crate::wire::stored::group::{GroupKey, GroupValue};

// The interface of assignors.
pub(crate) mod assign;
// Checks of heartbeats.
pub(crate) mod checks;
// The epochs of a group.
pub(crate) mod epochs;
// The hash that reveals changes of topics.
pub(crate) mod hash;
// The iteration order of Java's collections.
pub(crate) mod java;
// The states and the special epochs of members.
pub(crate) mod member;
// The checks of OffsetCommit and OffsetFetch.
pub(in crate::group) mod offsets;
// The owners of partitions or tasks.
pub(crate) mod owners;
// The writers of records.
pub(crate) mod records;
// The settings of all groups and of single ones.
pub(crate) mod settings;
// The number of subscribers of each topic.
pub(crate) mod subscribers;

/// A group whose coordinator assigns.
pub(in crate::group) trait ModernGroup {
    /// The protocol.
    fn kind(&self) -> GroupKind;

    /// Kafka's name of the group's state.
    fn state_name(&self) -> &'static str;

    /// The number of members.
    fn member_count(&self) -> usize;

    /// Whether members subscribe to the topic.
    fn is_subscribed(&self, topic: &str) -> bool;

    /// The member with this id, if members of such groups commit offsets.
    fn reader(&self, member_id: &str) -> Option<Reader> {
        let _ = member_id;
        None
    }

    /// The epoch since which the member has read the partition; none if it no longer does.
    fn reads_since(&self, member_id: &str, read: Read<'_>) -> Option<i32> {
        let _ = (member_id, read);
        None
    }

    /// When the last member left a group whose offsets expire; none if it has members.
    fn empty_since(&self) -> Option<Millis> {
        None
    }

    /// Writes the tombstones of the whole group, in reverse order of creation.
    fn tombstones(&self, out: &mut Vec<StoredRecord>);

    /// Replays a record of the time `written` while the shard is loading. False if it deletes the group.
    fn replay(&mut self, key: GroupKey, value: Option<GroupValue>, written: Millis) -> bool;

    /// Starts the sessions of all members, and other timers, after loading.
    fn watch_all(&self, image: &Image, step: &mut Step);

    /// Topics or racks have changed since the image `before`. The group looks at its next heartbeat whether it needs a
    /// new assignment.
    fn topics_changed(&mut self, before: &Image, image: &Image, step: &mut Step);
}
