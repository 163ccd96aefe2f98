//! Loads records into memory, one by one. After loading, committed records of classic groups change nothing.
//!
//! Makes no decisions, replies or writes: the result depends only on the log.

use std::sync::Arc;

use tracing::warn;

use crate::classic::ClassicGroup;
use crate::kind::GroupKind;
use crate::machine::{Group, GroupMachine};
use crate::offsets::ProducerId;
use crate::records::{self, Entry};
use vltava_coordinator::StoredRecord;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::stored::group::{GroupKey, GroupValue};

impl GroupMachine {
    /// Applies a committed record.
    pub(super) fn replay(&mut self, offset: Offset, timestamp: Millis, record: &StoredRecord) {
        match records::parse(record) {
            Ok(Entry::Offset { group, topic, partition, value: Some(value) }) => {
                self.ensure_group(&group, timestamp);
                self.offsets.put(&group, &topic, partition, value.into_committed(offset));
            }
            Ok(Entry::Offset { group, topic, partition, value: None }) => {
                self.offsets.remove(&group, &topic, partition);
                self.read_receipt(group, &topic);
            }
            Ok(Entry::Group { group, snapshot }) => {
                self.apply_group(&group, snapshot.map(|snapshot| *snapshot))
            }
            Ok(Entry::Modern { kind, group, key, value }) => {
                self.apply_modern(kind, &group, key, value, timestamp);
            }
            Ok(Entry::Unknown(record_type)) => {
                warn!(offset, record_type, "skipping a group record of an unknown type")
            }
            Err(error) => warn!(offset, %error, "skipping a group record that cannot be decoded"),
        }
    }

    /// Applies a record of an open transaction. Only offsets are written in transactions.
    pub(super) fn replay_transactional(
        &mut self,
        offset: Offset,
        timestamp: Millis,
        producer_id: ProducerId,
        record: &StoredRecord,
    ) {
        match records::parse(record) {
            Ok(Entry::Offset { group, topic, partition, value: Some(value) }) => {
                self.ensure_group(&group, timestamp);
                self.offsets.put_pending(
                    producer_id,
                    &group,
                    &topic,
                    partition,
                    value.into_committed(offset),
                );
            }
            _ => self.replay(offset, timestamp, record),
        }
    }

    /// Creates the group of an offset if there is none.
    fn ensure_group(&mut self, group_id: &str, now: Millis) {
        if !self.groups.contains_key(group_id) {
            let id: Arc<str> = group_id.into();
            self.groups.insert(id.clone(), Group::Classic(Box::new(ClassicGroup::new(id, now))));
        }
    }

    /// Applies the snapshot of a classic group, or its tombstone if `snapshot` is `None`.
    fn apply_group(&mut self, group_id: &str, snapshot: Option<ClassicGroup>) {
        match snapshot {
            // A classic group's tombstone must not remove a group that was upgraded to another protocol.
            None => {
                if let Some(Group::Classic(_)) = self.groups.get(group_id) {
                    self.groups.remove(group_id);
                }
            }
            Some(snapshot) => {
                // While the shard runs, the group is ahead of its snapshot, which must not replace it.
                let exists = matches!(self.groups.get(group_id), Some(Group::Classic(_)));
                if self.is_loading || !exists {
                    self.groups.insert(snapshot.id.clone(), Group::Classic(Box::new(snapshot)));
                }
            }
        }
    }

    /// Applies a record of a group with server-side assignment, and creates the group if necessary.
    /// `written_at` is the record's timestamp, and a tombstone has no `value`.
    ///
    /// Does nothing after loading, because such groups apply their records when they write them.
    fn apply_modern(
        &mut self,
        kind: GroupKind,
        group_id: &str,
        key: GroupKey,
        value: Option<GroupValue>,
        written_at: Millis,
    ) {
        if !self.is_loading {
            return;
        }

        // The group is missing, or has another protocol than the record. A record with a value
        // creates or replaces the group.
        if self.groups.get(group_id).is_none_or(|group| group.kind() != kind) {
            // Ignore the tombstone of a group that was replaced by one of another protocol.
            if value.is_none() {
                return;
            }
            let id: Arc<str> = group_id.into();
            let Some(group) = Group::new_modern(kind, id.clone()) else { return };
            self.groups.insert(id, group);
        }

        let Some(group) = self.groups.get_mut(group_id).and_then(Group::modern_mut) else { return };
        let still_exists = group.replay(key, value, written_at);
        if !still_exists {
            self.groups.remove(group_id);
        }
    }
}
