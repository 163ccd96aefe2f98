//! [`Protocol`]: how consumer, share and streams groups differ. A new protocol also writes its own heartbeat.

use std::fmt::Debug;
use std::sync::Arc;

use super::group::{GroupOf, State};
use super::offsets::Read;
use super::records::Change;
use super::settings::CommonSettings;
use crate::kind::GroupKind;
use crate::settings::GroupSettings;
use crate::step::Step;
use vltava_coordinator::StoredRecord;
use vltava_metadata::Image;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::stored::group::{GroupKey, GroupValue};

/// A protocol in which the coordinator assigns. The type itself holds the stored state that only its groups have.
pub(crate) trait Protocol: Clone + Debug + Default + PartialEq + 'static {
    const KIND: GroupKind;
    /// The epoch of a group that nobody has joined yet.
    const FIRST_EPOCH: i32;
    /// The previous epoch of a member that has had no assignment yet.
    const NO_PREVIOUS_EPOCH: i32 = -1;

    /// The metadata that a member reports about itself, such as its subscription.
    type Profile: Clone + Debug + Default + PartialEq;
    /// A member's part of the target assignment.
    type Target: Clone + Debug + Default + PartialEq;
    /// The partitions or tasks that a member has.
    type Assigned: Clone + Debug + Default + PartialEq;
    /// A partition or task that one member has at a time.
    type Part: Clone + Debug + Ord;
    /// The in-memory state, never written, that only groups of this protocol have.
    type Volatile: Clone + Default;

    /// The broker's settings for this protocol.
    fn settings(all: &GroupSettings) -> CommonSettings;

    // Hooks for members.

    /// The client id and the host of a member.
    fn client(profile: &Self::Profile) -> (&str, &str);

    /// The `group.instance.id` of a static member.
    fn instance_id(_: &Self::Profile) -> Option<&Arc<str>> {
        None
    }

    /// The member's timeout for revoking its assignment, if the protocol has revocation.
    fn rebalance_timeout_ms(_: &Self::Profile) -> i32 {
        -1
    }

    /// The session timeout of a member that uses the classic protocol; none for all others.
    fn classic_session_ms(_: &Self::Profile) -> Option<Millis> {
        None
    }

    /// The partitions or tasks of an assignment that no other member may have.
    fn exclusive(_: &Self::Assigned) -> impl Iterator<Item = Self::Part> {
        std::iter::empty()
    }

    /// Adds a profile to the protocol's subscriber counts if `is_added`, or else removes it from
    /// them.
    fn count(&mut self, _: &Self::Profile, _is_added: bool) {}

    /// Changes the assignment that a static member keeps while it is away.
    fn suspend(_: &mut Self::Assigned) {}

    // Hooks for the whole group.

    fn state(group: &GroupOf<Self>) -> State {
        group.progress()
    }

    /// Whether members subscribe to the topic.
    fn is_subscribed(group: &GroupOf<Self>, topic: &str) -> bool;

    /// The epoch since which an assignment has included the partition. None if it does not, or if
    /// the protocol has no offset commits.
    fn reads_since(&self, _: &Self::Assigned, _: Read<'_>) -> Option<i32> {
        None
    }

    /// Removes the state that the protocol kept for a member that is gone.
    fn member_removed(_: &mut GroupOf<Self>, _member_id: &str, _: &mut Vec<StoredRecord>) {}

    /// Raises the group's epoch because members have left.
    fn members_left(group: &mut GroupOf<Self>, image: &Image, step: &mut Step);

    /// Topics or racks have changed since the image `before`.
    fn topics_changed(_: &mut GroupOf<Self>, _before: &Image, _: &Image, _: &mut Step) {}

    // Hooks for writing and replaying records.

    fn record(group_id: &str, change: &Change<Self>) -> StoredRecord;

    /// Writes the tombstones of the protocol's own records, those that are not a [`Change`].
    fn tombstones(&self, group_id: &str, out: &mut Vec<StoredRecord>);

    /// Replays a record with the timestamp `written`. False if it deletes the group.
    fn replay(
        group: &mut GroupOf<Self>,
        key: GroupKey,
        value: Option<GroupValue>,
        written: Millis,
    ) -> bool;
}
