//! The records that all protocols have, and how a protocol lists its own in its `records.rs`, under Kafka's names.

use std::sync::Arc;

use super::member::Current;
use super::protocol::Protocol;
use vltava_protocol::types::Millis;

/// A record that all protocols have, most with a member id. Without a value it is a tombstone.
pub(crate) enum Change<P: Protocol> {
    /// A member's profile (its self-reported metadata). The tombstone removes the member.
    Profile(Arc<str>, Option<Arc<P::Profile>>),
    /// A member's target assignment.
    Target(Arc<str>, Option<P::Target>),
    /// A member's current assignment.
    Current(Arc<str>, Option<Current<P>>),
    /// The epoch and the time of the target assignment.
    TargetEpoch(Option<(i32, Millis)>),
}

/// Defines a function for each record that is no [`Change`]: `name(parts of the key besides the group): key => value`.
/// It returns the record with that value, or the tombstone if there is none.
macro_rules! group_records {
    ($($(#[$doc:meta])* $name:ident($($part:ident)?): $key:ident => $value:ident;)*) => {$(
        $(#[$doc])*
        pub(super) fn $name(
            group_id: &str,
            $($part: &str,)?
            value: Option<$value>,
        ) -> vltava_coordinator::StoredRecord {
            let key = $key {
                group_id: group_id.into(),
                $($part: $part.into(),)?
                ..Default::default()
            };
            $crate::records::stored(&key.into(), value.map(Into::into).as_ref())
        }
    )*};
}

/// Defines `encode` and `decode` for the changes of a protocol. Each line has Kafka's name of the record, its key, and
/// the functions that write and read its value.
macro_rules! change_records {
    (
        $protocol:ty;
        $($change:ident: $record:ident($key:ident) by $write:ident, $read:ident;)*
        => TargetEpoch: $epoch:ident($epoch_key:ident, $epoch_value:ident);
    ) => {
        /// The record of a change.
        pub(super) fn encode(
            group_id: &str,
            change: &Change<$protocol>,
        ) -> vltava_coordinator::StoredRecord {
            let group_id = group_id.into();
            let (key, value): (GroupKey, Option<GroupValue>) = match change {
                $(Change::$change(id, value) => (
                    $key { group_id, member_id: id.as_ref().into(), ..Default::default() }.into(),
                    value.as_ref().map(|value| $write(value).into()),
                ),)*
                Change::TargetEpoch(value) => (
                    $epoch_key { group_id, ..Default::default() }.into(),
                    value.map(|(assignment_epoch, assignment_timestamp)| {
                        $epoch_value { assignment_epoch, assignment_timestamp, ..Default::default() }.into()
                    }),
                ),
            };
            $crate::records::stored(&key, value.as_ref())
        }

        /// The change in a record; none if it is another kind of record.
        pub(super) fn decode(key: GroupKey, value: Option<GroupValue>) -> Option<Change<$protocol>> {
            Some(match (key, value) {
                $(
                    (GroupKey::$record(key), Some(GroupValue::$record(value))) => {
                        Change::$change(key.member_id.into(), Some($read(value)))
                    }
                    (GroupKey::$record(key), None) => Change::$change(key.member_id.into(), None),
                )*
                (GroupKey::$epoch(_), Some(GroupValue::$epoch(value))) => {
                    Change::TargetEpoch(Some((value.assignment_epoch, value.assignment_timestamp)))
                }
                (GroupKey::$epoch(_), None) => Change::TargetEpoch(None),
                _ => return None,
            })
        }
    };
}

pub(crate) use {change_records, group_records};
