//! The interface of groups whose coordinator assigns, for streams groups.

use std::sync::Arc;

use super::group::StreamsGroup;
use super::member::MemberState;
use super::records;
use super::tasks::TaskId;
use super::topology::Topology;
use crate::coordinator::machine::StoredRecord;
use crate::group::kind::GroupKind;
use crate::group::modern::ModernGroup;
use crate::group::modern::offsets::{Read, Reader};
use crate::group::step::Step;
use crate::metadata::Image;
use crate::types::Millis;
use crate::wire::stored::group::{GroupKey, GroupValue};

impl ModernGroup for StreamsGroup {
    fn kind(&self) -> GroupKind {
        GroupKind::Streams
    }

    fn state_name(&self) -> &'static str {
        self.state().name()
    }

    fn member_count(&self) -> usize {
        self.members.len()
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        let topology = self.topology.as_ref().filter(|_| !self.members.is_empty());
        topology.is_some_and(|topology| topology.reader_of(topic).is_some())
    }

    fn reader(&self, member_id: &str) -> Option<Reader> {
        let member = self.members.get(member_id)?;
        Some(Reader { epoch: member.current.epoch, is_classic: false })
    }

    fn reads_since(&self, member_id: &str, (topic, _, partition): Read<'_>) -> Option<i32> {
        let task = TaskId::new(self.topology.as_ref()?.reader_of(topic)?, partition);
        let current = &self.members.get(member_id)?.current;
        let since = current.held.active.get(&task).or_else(|| current.revoking.active.get(&task));
        since.copied()
    }

    /// The last change was that nobody is left.
    fn empty_since(&self) -> Option<Millis> {
        self.members.is_empty().then_some(self.volatile.changed_at)
    }

    fn tombstones(&self, out: &mut Vec<StoredRecord>) {
        self.write_common_tombstones(out);
        out.push(records::metadata(&self.id, None));
        out.push(records::topology(&self.id, None));
    }

    fn replay(&mut self, key: GroupKey, value: Option<GroupValue>, written: Millis) -> bool {
        match (key, value) {
            (GroupKey::StreamsGroupMetadata(_), Some(GroupValue::StreamsGroupMetadata(value))) => {
                self.replay_metadata(value);
                self.volatile.changed_at = written;
            }
            (GroupKey::StreamsGroupMetadata(_), None) => return false,
            (GroupKey::StreamsGroupTopology(_), Some(GroupValue::StreamsGroupTopology(value))) => {
                self.topology = Some(Arc::new(Topology::read(value)));
            }
            (GroupKey::StreamsGroupTopology(_), None) => self.topology = None,
            (
                GroupKey::StreamsGroupTargetAssignmentMetadata(_),
                Some(GroupValue::StreamsGroupTargetAssignmentMetadata(value)),
            ) => {
                self.epochs.assignment = value.assignment_epoch;
                self.epochs.assigned_at = value.assignment_timestamp;
            }
            (GroupKey::StreamsGroupTargetAssignmentMetadata(_), None) => {
                self.epochs.assignment = -1;
            }
            (key, value) => self.replay_member(key, value),
        }
        true
    }

    fn watch_all(&self, image: &Image, step: &mut Step) {
        let settings = step.settings.streams.of_group(image, &self.id);
        for (member_id, member) in &self.members {
            step.watch(&self.id, member_id, settings.session_timeout_ms);
            if member.current.state == MemberState::UnrevokedTasks {
                self.watch_revocation(member_id, member, step);
            }
        }
    }

    fn topics_changed(&mut self, _: &Image, _: &Image, _: &mut Step) {
        self.volatile.is_fresh = false;
    }
}
