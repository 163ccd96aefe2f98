//! How groups write their records. Each protocol lists its own in its `records.rs`, under Kafka's names. Five are the
//! same in all protocols:
//!
//! | function | key | value |
//! |---|---|---|
//! | `metadata` | group | the group's epoch, and the hash of its topics |
//! | `member` | group, member | what the member says about itself |
//! | `target_epoch` | group | the epoch and the time of the target assignment |
//! | `target` | group, member | the member's target assignment |
//! | `current` | group, member | the member's current assignment |

/// Defines a function for each record of a protocol: `name(parts of the key besides the group): key => value`. It
/// returns the record with that value, or the tombstone if there is none.
macro_rules! group_records {
    ($($(#[$doc:meta])* $name:ident($($part:ident)?): $key:ident => $value:ident;)*) => {$(
        $(#[$doc])*
        pub(super) fn $name(
            group_id: &str,
            $($part: &str,)?
            value: Option<$value>,
        ) -> $crate::coordinator::machine::StoredRecord {
            let key = $key {
                group_id: group_id.into(),
                $($part: $part.into(),)?
                ..Default::default()
            };
            $crate::group::records::stored(&key.into(), value.map(Into::into).as_ref())
        }
    )*};
}

/// Defines the methods of a group that write the records of all protocols. `$epoch` is Kafka's name of the value with
/// the epoch of the target assignment. `records` must be the protocol's module of that name.
macro_rules! common_writers {
    ($group:ident, $epoch:ident, $target:ty) => {
        impl $group {
            pub(crate) fn write_target_epoch(
                &mut self,
                epoch: i32,
                now: $crate::types::Millis,
                out: &mut Vec<$crate::coordinator::machine::StoredRecord>,
            ) {
                let value = $epoch {
                    assignment_epoch: epoch,
                    assignment_timestamp: now,
                    ..Default::default()
                };
                out.push(records::target_epoch(&self.id, Some(value)));
                self.epochs.assign(epoch, now);
            }

            pub(crate) fn write_target(
                &mut self,
                member_id: &std::sync::Arc<str>,
                target: $target,
                out: &mut Vec<$crate::coordinator::machine::StoredRecord>,
            ) {
                let value = records::write_target(&target);
                out.push(records::target(&self.id, member_id, Some(value)));
                self.targets.insert(member_id.clone(), target);
            }

            /// Writes the tombstones of one member.
            fn write_member_tombstones(
                &self,
                member_id: &str,
                out: &mut Vec<$crate::coordinator::machine::StoredRecord>,
            ) {
                out.push(records::current(&self.id, member_id, None));
                out.push(records::target(&self.id, member_id, None));
                out.push(records::member(&self.id, member_id, None));
            }

            /// Writes the tombstones of all members and of the target assignment, in reverse order of creation.
            pub(super) fn write_common_tombstones(
                &self,
                out: &mut Vec<$crate::coordinator::machine::StoredRecord>,
            ) {
                let members = || self.members.keys();
                out.extend(members().map(|id| records::current(&self.id, id, None)));
                out.extend(self.targets.keys().map(|id| records::target(&self.id, id, None)));
                out.push(records::target_epoch(&self.id, None));
                out.extend(members().map(|id| records::member(&self.id, id, None)));
            }
        }
    };
}

pub(in crate::group) use {common_writers, group_records};
