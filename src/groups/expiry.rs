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
//! Partitions with pending offsets are kept whatever their age. One batch holds some thousands of tombstones. If there
//! are more, the next check follows after a short pause.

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
enum Since {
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
    /// Whether its offsets were handed on for `vltava undo`.
    is_noted: bool,
}

impl DeletedTopic {
    /// Whether an offset that was committed for this topic id belongs to the deleted topic. The id is zero if it is not
    /// known.
    pub(super) fn takes(self, committed_for: TopicId) -> bool {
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
            let is_bare = self.expire_offsets(&group_id, group, step);
            if is_bare && group.is_empty() {
                self.write_tombstones(&group_id, step);
            }
        }
        let tombstones = step.out.records.len();
        if tombstones > 0 {
            info!(tombstones, "groups and offsets have expired");
        }
    }

    /// Writes tombstones for expired offsets. Returns whether the group has no others.
    fn expire_offsets(&self, group_id: &str, group: &Group, step: &mut Step) -> bool {
        let mut is_bare = !self.offsets.has_open(group_id);
        let since = match group {
            Group::Classic(group) => retention(group),
            other => {
                let empty_since = other.modern().and_then(ModernGroup::empty_since);
                empty_since.map_or(Since::Commit, Since::Moment)
            }
        };
        for (topic, partitions) in self.offsets.of_group(group_id).into_iter().flatten() {
            let is_used = matches!(since, Since::Never) || self.is_subscribed(group_id, topic);
            for (partition, committed) in partitions {
                let is_open = self.offsets.is_unstable(group_id, topic, *partition);
                if !is_used && !is_open && !step.is_full() && has_expired(committed, &since, step) {
                    step.metrics.expirations.add(1);
                    step.record(records::offset_tombstone(group_id, topic, *partition));
                } else {
                    is_bare = false;
                }
            }
        }
        is_bare
    }

    /// Finds topics that are in `before` and were deleted since. Compared by id, because a new topic may have the same
    /// name.
    pub(super) fn find_deleted_topics(&mut self, before: &Image) {
        let topics = &self.image.topics;
        let gone = self.offsets.topics().filter_map(|topic| {
            let id_before = before.topics.id(topic);
            let id_now = topics.id(topic);
            let is_gone = id_before.is_some() && id_now != id_before;
            is_gone.then(|| (topic.clone(), DeletedTopic { id_now, id_before, is_noted: false }))
        });
        if before.topics.gone_in(topics).next().is_some() {
            self.deleted_topics.extend(gone);
        }
        self.deleted_topics.iter_mut().for_each(|(topic, what)| what.id_now = topics.id(topic));
    }

    /// Finds deleted topics with offsets after loading: they were deleted while the shard did not run.
    pub(super) fn find_topics_deleted_before(&mut self) {
        let topics = &self.image.topics;
        // An image without the offsets topic is older than the offsets, so it proves no deletion.
        if topics.id(OFFSETS_TOPIC).is_none() {
            return;
        }
        let gone =
            |topic| DeletedTopic { id_now: topics.id(topic), id_before: None, is_noted: false };
        let unknown = self.offsets.topics().filter(|topic| topics.id(topic).is_none());
        let committed = self.offsets.groups().flat_map(|(_, topics)| topics);
        let replaced = committed.filter(|(topic, partitions)| {
            partitions.values().any(|committed| gone(topic).takes(committed.topic_id))
        });
        let all = unknown.chain(replaced.map(|(topic, _)| topic));
        self.deleted_topics.extend(all.map(|topic| (topic.clone(), gone(topic))));
    }

    /// The groups and partitions that have offsets of a deleted topic.
    fn offsets_of<'a>(
        &'a self,
        topic: &'a str,
        what: DeletedTopic,
    ) -> BTreeSet<(&'a Arc<str>, PartitionId)> {
        let mut gone = BTreeSet::new();
        if what.takes(TopicId::ZERO) {
            // Pending offsets are removed too, however their transaction ends.
            gone.extend(self.offsets.open_in(topic));
        }
        for (group_id, topics) in self.offsets.groups() {
            let old = topics
                .get(topic)
                .into_iter()
                .flatten()
                .filter(|(_, committed)| what.takes(committed.topic_id));
            gone.extend(old.map(|(partition, _)| (group_id, *partition)));
        }
        gone
    }

    /// Writes tombstones for the offsets of a deleted topic.
    fn expire_topic(&self, topic: &str, what: DeletedTopic, step: &mut Step) {
        let mut returns = BTreeMap::new();
        for (group_id, partition) in self.offsets_of(topic, what) {
            if step.is_full() {
                return;
            }
            if let Some(known) = self.offsets.get(group_id, topic, partition) {
                let mut lost = known.position(topic.to_owned(), partition);
                if lost.topic_id.is_zero() {
                    lost.topic_id = what.id_before.unwrap_or_default();
                }
                if *returns.entry(lost.topic_id).or_insert_with(|| self.can_return(lost.topic_id)) {
                    step.record(receipts::receipt(group_id, lost));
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

    /// Writes tombstones for the offsets of deleted topics, as many as one batch holds.
    pub(super) fn expire_deleted_topics(&mut self, step: &mut Step) {
        let mut lost = Vec::new();
        for (topic, what) in self.deleted_topics.iter().filter(|(_, what)| !what.is_noted) {
            let places = self.offsets_of(topic, *what).into_iter();
            lost.extend(
                places.map(|(group, partition)| {
                    (group.to_string(), topic.to_string(), partition, None)
                }),
            );
        }
        self.deleted_topics.values_mut().for_each(|what| what.is_noted = true);
        let noting = self.report_changes(lost, How::WithTopic, &Sender::default());
        self.noting.push(noting);
        self.noting.retain(|note| note.strong_count() > 0);
        // Otherwise a crash could leave neither the offsets nor the note on them.
        if !self.noting.is_empty() {
            return step.wake(Timer::DeletedTopics, PAUSE_MS);
        }
        while let Some((topic, what)) = self.deleted_topics.pop_first() {
            self.expire_topic(&topic, what, step);
            if step.is_full() {
                self.deleted_topics.insert(topic, what);
                step.wake(Timer::DeletedTopics, PAUSE_MS);
                break;
            }
        }
    }
}

/// The start of the retention time for offsets of a classic group (KIP-211).
fn retention(group: &ClassicGroup) -> Since {
    if group.protocol_type.is_none() {
        return Since::Commit;
    }
    match group.state {
        State::Empty => group.state_since.map_or(Since::Commit, Since::Moment),
        State::Stable if group.is_consumers() && group.subscribed.is_some() => Since::Commit,
        _ => Since::Never,
    }
}

fn has_expired(committed: &Committed, since: &Since, step: &Step) -> bool {
    let from = match (committed.expire_timestamp, since) {
        (_, Since::Never) => return false,
        (Some(at), _) => return step.now >= at,
        (None, Since::Moment(moment)) => committed.commit_timestamp.max(*moment),
        (None, Since::Commit) => committed.commit_timestamp,
    };
    step.now.saturating_sub(from) >= step.settings.offsets_retention_ms
}
