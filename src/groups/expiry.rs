//! Removes offsets and groups that have expired, and the offsets of deleted topics.
//!
//! The retention time of an offset (KIP-211) begins:
//!
//! | group | begin |
//! |---|---|
//! | without members | when the last one left, or with a later commit |
//! | without a protocol (only offsets) | with the commit |
//! | stable classic group of consumers, without a subscription to the topic | with the commit |
//! | any other classic group | never |
//! | consumer group (KIP-848) or streams group with members, without a subscription to the topic | with the commit |
//!
//! The start of offset retention differs from Kafka on purpose. In Kafka it is always the commit in consumer groups,
//! and a later commit does not count in empty classic groups. So a group that had nothing to commit for long would lose
//! its offsets in a restart.
//!
//! Partitions with *pending* offsets, those of an open transaction, are kept whatever their age. One
//! batch holds some thousands of tombstones. If there are more, the next check follows after a short
//! pause.
//!
//! `vltava undo` can restore a deleted topic with its offsets. For that, the offsets are first saved
//! in a file on the broker's disk, an *undo note*.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::info;

use crate::classic::{ClassicGroup, State};
use crate::kind::GroupKind;
use crate::losses::Sender;
use crate::machine::{Group, GroupMachine, Timer};
use crate::modern::any::ModernGroup;
use crate::offsets::Committed;
use crate::receipts;
use crate::records;
use crate::step::Step;
use vltava_metadata::Image;
use vltava_protocol::types::{Millis, OFFSETS_TOPIC, PartitionId, TopicId};
use vltava_protocol::undo::How;

/// The pause between two batches of tombstones, in which the shard's thread serves other groups.
pub(super) const PAUSE_MS: Millis = 5;

/// The start of an offset's retention time.
enum RetentionStart {
    /// Retention starts at the given time, or at a later commit.
    Moment(Millis),
    /// Retention starts when the offset was committed.
    Commit,
    /// The offset does not expire, because members use its topic.
    Never,
}

/// A deleted topic that still has offsets.
#[derive(Clone, Copy, Debug)]
pub(super) struct DeletedTopic {
    /// The id of the current topic with the same name.
    id_now: Option<TopicId>,
    /// The id of the deleted topic, if the shard has seen the deletion. Then offsets without a topic id belong to it;
    /// otherwise they may belong to the current one.
    id_before: Option<TopicId>,
    /// Whether its offsets were reported for `vltava undo`.
    has_undo_note: bool,
}

impl DeletedTopic {
    /// Whether an offset that was committed for the topic id `committed_for` belongs to the deleted
    /// topic, and not to a new topic of the same name. The id is zero if the commit had none.
    pub(super) fn owns_offset(self, committed_for: TopicId) -> bool {
        match self.id_now {
            Some(_) if committed_for.is_zero() => self.id_before.is_some(),
            id_now => id_now != Some(committed_for),
        }
    }
}

impl GroupMachine {
    /// Writes tombstones for expired offsets, and for groups without members and offsets.
    pub(super) fn expire(&mut self, step: &mut Step) {
        for group_id in self.group_ids() {
            let Some(group) = self.groups.get(&group_id) else { continue };
            if group.kind() == GroupKind::Share {
                continue;
            }
            if step.is_full() {
                break;
            }

            let has_no_offsets = self.expire_offsets(&group_id, group, step);
            if has_no_offsets && group.is_empty() {
                self.write_tombstones(&group_id, step);
            }
        }

        let tombstones = step.out.records.len();
        if tombstones > 0 {
            info!(tombstones, "groups and offsets have expired");
        }
    }

    /// Writes tombstones for the group's expired offsets. Returns whether that leaves the group
    /// without committed or pending offsets.
    fn expire_offsets(&self, group_id: &str, group: &Group, step: &mut Step) -> bool {
        let mut has_no_offsets = !self.offsets.has_pending(group_id);
        // Find from when the retention time counts, by the table in the module's documentation.
        let start = match group {
            Group::Classic(group) => retention_start(group),
            other => {
                let empty_since = other.modern().and_then(ModernGroup::empty_since);
                empty_since.map_or(RetentionStart::Commit, RetentionStart::Moment)
            }
        };

        for (topic, partitions) in self.offsets.committed_by(group_id).into_iter().flatten() {
            let is_in_use =
                matches!(start, RetentionStart::Never) || self.is_subscribed(group_id, topic);
            for (partition, committed) in partitions {
                let is_pending =
                    self.offsets.is_pending_in_transaction(group_id, topic, *partition);
                // What does not fit into this batch (`is_full`) expires in the next check.
                if !is_in_use
                    && !is_pending
                    && !step.is_full()
                    && has_expired(committed, &start, step)
                {
                    step.metrics.expirations.add(1);
                    step.record(records::offset_tombstone(group_id, topic, *partition));
                } else {
                    has_no_offsets = false;
                }
            }
        }
        has_no_offsets
    }

    /// Notes the topics with offsets that were deleted since the image `before`. Topics are
    /// compared by id, because a new topic may have the same name.
    pub(super) fn find_deleted_topics(&mut self, before: &Image) {
        let topics = &self.image.topics;
        let is_any_deleted = before.topics.gone_in(topics).next().is_some();
        if is_any_deleted {
            for topic in self.offsets.topics() {
                let id_before = before.topics.id(topic);
                let id_now = topics.id(topic);
                if id_before.is_some() && id_now != id_before {
                    let deleted = DeletedTopic { id_now, id_before, has_undo_note: false };
                    self.deleted_topics.insert(topic.clone(), deleted);
                }
            }
        }

        // A topic that was noted earlier may have been created again since.
        for (topic, deleted) in &mut self.deleted_topics {
            deleted.id_now = topics.id(topic);
        }
    }

    /// After loading, notes the topics with offsets that were deleted while the shard did not run:
    /// those that do not exist, and those whose offsets were committed for another topic id.
    pub(super) fn find_topics_deleted_before(&mut self) {
        let topics = &self.image.topics;
        // An image without the offsets topic is older than the offsets, so it proves no deletion.
        if topics.id(OFFSETS_TOPIC).is_none() {
            return;
        }

        let as_deleted = |topic| DeletedTopic {
            id_now: topics.id(topic),
            id_before: None,
            has_undo_note: false,
        };
        let missing = self.offsets.topics().filter(|topic| topics.id(topic).is_none());
        let replaced = self
            .offsets
            .groups()
            .flat_map(|(_, topics)| topics)
            .filter(|(topic, partitions)| {
                partitions
                    .values()
                    .any(|committed| as_deleted(topic).owns_offset(committed.topic_id))
            })
            .map(|(topic, _)| topic);
        self.deleted_topics
            .extend(missing.chain(replaced).map(|topic| (topic.clone(), as_deleted(topic))));
    }

    /// The groups and partitions that have offsets of a deleted topic.
    fn offsets_of_deleted_topic<'a>(
        &'a self,
        topic: &'a str,
        deleted: DeletedTopic,
    ) -> BTreeSet<(&'a Arc<str>, PartitionId)> {
        let mut offsets = BTreeSet::new();
        if deleted.owns_offset(TopicId::ZERO) {
            // Pending offsets are removed too, however their transaction ends.
            offsets.extend(self.offsets.pending_in_topic(topic));
        }

        for (group_id, topics) in self.offsets.groups() {
            let old = topics
                .get(topic)
                .into_iter()
                .flatten()
                .filter(|(_, committed)| deleted.owns_offset(committed.topic_id));
            offsets.extend(old.map(|(partition, _)| (group_id, *partition)));
        }
        offsets
    }

    /// Writes tombstones for the offsets of a deleted topic, until the batch is full. If `vltava undo`
    /// can still restore the topic, each committed offset is also saved in a *receipt*, a record in this
    /// log that is replicated with the tombstone ([`crate::receipts`]).
    fn expire_topic(&self, topic: &str, deleted: DeletedTopic, step: &mut Step) {
        // Caches whether each topic id can be restored.
        let mut restorable = BTreeMap::new();
        for (group_id, partition) in self.offsets_of_deleted_topic(topic, deleted) {
            if step.is_full() {
                return;
            }

            if let Some(committed) = self.offsets.get(group_id, topic, partition) {
                let mut position = committed.position(topic.to_owned(), partition);
                // Old clients commit without a topic id.
                if position.topic_id.is_zero() {
                    position.topic_id = deleted.id_before.unwrap_or_default();
                }
                let is_restorable = *restorable
                    .entry(position.topic_id)
                    .or_insert_with(|| self.can_restore_topic(position.topic_id));
                if is_restorable {
                    step.record(receipts::receipt(group_id, position));
                }
            }

            step.metrics.deletions.add(1);
            step.record(records::offset_tombstone(group_id, topic, partition));
        }
    }

    /// The names of all groups, sorted, so that the order is the same everywhere.
    pub(super) fn group_ids(&self) -> Vec<Arc<str>> {
        let mut ids: Vec<_> = self.groups.keys().cloned().collect();
        ids.sort_unstable();
        ids
    }

    /// Writes tombstones for the offsets of deleted topics, as many as one batch holds, and sets a
    /// timer that calls this function again for the rest. The offsets are first saved in an undo
    /// note, and no tombstone is written before that note is on disk.
    pub(super) fn expire_deleted_topics(&mut self, step: &mut Step) {
        // Save the offsets of each deleted topic only once, however often this function runs.
        let mut lost = Vec::new();
        for (topic, deleted) in
            self.deleted_topics.iter().filter(|(_, deleted)| !deleted.has_undo_note)
        {
            for (group, partition) in self.offsets_of_deleted_topic(topic, *deleted) {
                let new_offset = None;
                lost.push((group.to_string(), topic.to_string(), partition, new_offset));
            }
        }
        for deleted in self.deleted_topics.values_mut() {
            deleted.has_undo_note = true;
        }
        let note = self.report_changes(lost, How::WithTopic, &Sender::default());
        self.unwritten_notes.push(note);

        // Wait until all undo notes are on disk. Otherwise a crash could lose both the offsets and
        // the note from which they can be restored. Each `note` is a weak reference, which stays
        // alive until the note has been written.
        self.unwritten_notes.retain(|note| note.strong_count() > 0);
        if !self.unwritten_notes.is_empty() {
            return step.set_timer(Timer::DeletedTopics, PAUSE_MS);
        }

        while let Some((topic, deleted)) = self.deleted_topics.pop_first() {
            self.expire_topic(&topic, deleted, step);
            if step.is_full() {
                self.deleted_topics.insert(topic, deleted);
                step.set_timer(Timer::DeletedTopics, PAUSE_MS);
                break;
            }
        }
    }
}

/// The start of the retention time for offsets of a classic group (KIP-211).
fn retention_start(group: &ClassicGroup) -> RetentionStart {
    if group.protocol_type.is_none() {
        return RetentionStart::Commit;
    }
    match group.state {
        State::Empty => group.state_since.map_or(RetentionStart::Commit, RetentionStart::Moment),
        State::Stable if group.has_consumer_protocol_type() && group.subscribed.is_some() => {
            RetentionStart::Commit
        }
        _ => RetentionStart::Never,
    }
}

/// Whether an offset has passed its own expiry time, if a client has set one, or else the
/// broker's retention time.
fn has_expired(committed: &Committed, start: &RetentionStart, step: &Step) -> bool {
    let from = match (committed.expire_timestamp, start) {
        (_, RetentionStart::Never) => return false,
        (Some(expires_at), _) => return step.now >= expires_at,
        (None, RetentionStart::Moment(moment)) => committed.commit_timestamp.max(*moment),
        (None, RetentionStart::Commit) => committed.commit_timestamp,
    };
    step.now.saturating_sub(from) >= step.settings.offsets_retention_ms
}
