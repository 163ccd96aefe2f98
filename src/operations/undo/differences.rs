//! Compares what an act has taken from a topic with what is left. Pure.
//!
//! An act is a destructive change that `vltava undo` can take back within a window of time. For that
//! window each replica keeps a *copy* of the records that the act has deleted, with a *note* that
//! describes them. Coordinators write notes too, with lost offsets and outcomes of transactions.
//! `Lost::since` is `None` if a whole topic was deleted, and not just the start of its logs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::Survey;
use super::acts::Lost;
use vltava_protocol::types::{Millis, PartitionId, TopicPartition};
use vltava_protocol::undo::{Cause, How, Position, Unnoted};

impl Survey {
    /// Returns a line for each thing that would be missing if the records in `lost` were restored
    /// into a topic called `name`.
    pub(super) fn differences(&self, lost: &Lost, name: &str) -> Vec<String> {
        let mut lines = Vec::new();
        let is_deleted = lost.since.is_none();
        for partition in (0..).take(lost.topic.partitions) {
            let new_partition = TopicPartition::new(name, partition);
            let Some((_, best)) = lost.copies.get(&partition).and_then(|copies| copies.first())
            else {
                // If only the start of the logs was deleted, this partition may have lost nothing.
                if is_deleted {
                    lines.push(format!("{new_partition} will be empty: no broker has a copy"));
                }
                continue;
            };
            if is_deleted && !best.is_complete {
                lines.push(format!(
                    "{new_partition} may lack its last records: no copy is known to be complete"
                ));
            }
            for Range { start: first, end } in lost.lacking(partition) {
                let last = end - 1;
                lines.push(format!(
                    "{new_partition} will lack the offsets {first} to {last}: they are no longer kept"
                ));
            }
        }

        // `gaps` names the brokers and disks that could not be asked.
        lines.extend(
            self.gaps.iter().map(|gap| format!("{gap}: it may have records, or offsets of groups")),
        );
        if is_deleted {
            lines.extend(self.coordinator_differences(lost));
        } else {
            lines.extend(self.unnoted_differences(lost, name));
        }
        lines
    }

    /// The replicas that may lack the note of an act at this time.
    fn unnoted(&self, time: Millis) -> impl Iterator<Item = &Unnoted> {
        self.brokers
            .values()
            .flat_map(|holdings| &holdings.unnoted)
            .filter(move |replica| replica.before > time)
    }

    /// The partitions of a topic in which every replica may lack the note of an act at this time.
    pub(super) fn unknown_to_all(&self, topic: &str, time: Millis) -> BTreeSet<PartitionId> {
        let mut counts = BTreeMap::<_, usize>::new();
        let mut unknown = BTreeSet::new();
        for replica in self.unnoted(time).filter(|replica| replica.topic == topic) {
            let count = counts.entry(replica.partition).or_default();
            *count += 1;
            if *count >= replica.replicas {
                unknown.insert(replica.partition);
            }
        }
        unknown
    }

    /// Returns a warning for each way in which partitions may have lost records from the start of
    /// their logs without any note saying so. `name` is the topic that is to get the records.
    ///
    /// A partition without a note usually has lost nothing. But its note may also be missing,
    /// because a replica is new or absent, or because a broker keeps no notes for that time.
    fn unnoted_differences(&self, lost: &Lost, name: &str) -> Vec<String> {
        let topic = &lost.topic.name;
        let mut notes = lost.copies.values().flatten().map(|(_, copy)| &copy.note);
        let is_by_changed_limit = notes.any(|note| matches!(note.cause, Cause::Limits(_)));

        let doubtful_partitions = if is_by_changed_limit {
            // A changed retention or cleanup policy deletes on every replica, and each writes a
            // note. So a partition is in doubt only if all its replicas may lack the note.
            let mut partitions = self.unknown_to_all(topic, lost.time);
            // Even then it is not in doubt if a copy accounts for all offsets from 0, since nothing
            // can have been lost before them. A copy accounts for its own offsets, and for the
            // `given_up` ones just before its start, which the act has deleted and nobody keeps.
            partitions.retain(|partition| {
                let mut copies = lost.copies.get(partition).into_iter().flatten();
                let reaches_offset_0 = copies.any(|(_, copy)| copy.note.start <= copy.given_up);
                !reaches_offset_0
            });
            partitions
        } else {
            // Only the leader notes a DeleteRecords request, and any replica may have been the
            // leader. So a partition without a copy is in doubt if any replica may lack the note.
            self.unnoted(lost.time)
                .filter(|replica| replica.topic == *topic)
                .map(|replica| replica.partition)
                .filter(|partition| !lost.copies.contains_key(partition))
                .collect()
        };
        let mut lines = Vec::from_iter(doubtful_partitions.into_iter().map(|partition| {
            format!("{name}-{partition} may lack records: a replica of {topic}-{partition} is new or missing, or lacks its note")
        }));

        // A partition without a copy may have had its records on a broker that keeps them no longer,
        // or has never kept any.
        if lost.copies.len() < lost.topic.partitions {
            let past_window = self
                .brokers
                .iter()
                .filter(|(_, holdings)| holdings.now - lost.time > holdings.window_ms);
            lines.extend(past_window.map(|(id, _)| {
                format!("{name} may lack records: the window of broker {id} has ended")
            }));
            lines.extend(self.unsupported.iter().map(|id| {
                format!("{name} may lack records: broker {id} runs Kafka or an earlier release, and keeps none")
            }));
        }
        lines
    }

    /// A line for each note or entry that a broker keeps without being able to read it.
    pub(super) fn unreadable(&self) -> impl Iterator<Item = String> {
        self.brokers.iter().flat_map(|(id, holdings)| {
            holdings
                .unreadable
                .iter()
                .map(move |place| format!("broker {id} keeps {place}, but cannot read it"))
        })
    }

    /// The reasons why whole acts of the window may be missing from the list.
    pub(super) fn unlisted(&self) -> Vec<String> {
        let (now, window_ms) = self.time_and_window();
        let since = if window_ms > 0 { now.saturating_sub(window_ms) } else { Millis::MAX };
        let records = self.unnoted(since).next().map(|Unnoted { topic, partition, .. }| {
            format!("the list may lack deleted records: a replica of {topic}-{partition}, for one, is new or missing, or lacks a note")
        });

        let forgetful =
            self.brokers.iter().filter(|(_, holdings)| holdings.notes_from > Some(since));
        let offsets = forgetful.map(|(id, _)| {
            format!("the list may lack offsets of groups: broker {id} may not have all its notes")
        });
        records.into_iter().chain(offsets).collect()
    }

    /// Returns a line for each thing that the coordinators cannot bring back with a deleted topic:
    /// offsets of groups, and outcomes of transactions.
    fn coordinator_differences(&self, lost: &Lost) -> Vec<String> {
        let mut lines = Vec::new();
        for (broker, holdings) in &self.brokers {
            // The broker has lost its notes from before `notes_from`.
            if holdings.notes_from > Some(lost.time) {
                lines.push(format!(
                    "groups may lack their offsets: broker {broker} could not keep all"
                ));
            }
        }
        for broker in &self.unsupported {
            lines.push(format!("groups may lack their offsets: broker {broker} runs Kafka or an earlier release, and keeps none"));
        }
        for (producer_id, outcome) in self.transactions(lost) {
            if outcome.is_none() {
                lines.push(format!("the last transaction of producer {producer_id} will be aborted, and no coordinator knows whether it was committed"));
            }
        }

        // A broker that cannot read a group's kept offsets reports the group without any offset.
        for (broker, folder) in self.folders().filter(|(_, folder)| folder.note.since >= lost.time)
        {
            let Cause::Offsets(groups) = &folder.note.cause else { continue };
            for offsets in groups.iter().filter(|offsets| offsets.positions.is_empty()) {
                lines.push(format!(
                    "group {} may lack its offsets: broker {broker} cannot read all that is kept",
                    offsets.group
                ));
            }
        }
        lines
    }

    /// Maps the id of each producer that had an open transaction in a deleted topic to whether its
    /// coordinator has committed that transaction. The value is `None` if no coordinator has noted it.
    pub(super) fn transactions(&self, lost: &Lost) -> BTreeMap<i64, Option<bool>> {
        let mut open_producers = BTreeSet::<i64>::new();
        for (_, best) in lost.copies.values().filter_map(|copies| copies.first()) {
            if let Cause::Topic(whole) = &best.note.cause {
                open_producers.extend(&whole.open);
            }
        }

        let noted_outcomes: Vec<_> = self
            .brokers
            .values()
            .flat_map(|holdings| &holdings.outcomes)
            .filter(|(_, outcome)| outcome.topic_id == lost.topic.id)
            .collect();

        let mut outcomes = BTreeMap::new();
        for producer_id in open_producers {
            // The earliest note counts, because a later coordinator may have mistaken the
            // producer's next transaction for this one.
            let first = noted_outcomes
                .iter()
                .filter(|(_, outcome)| outcome.producer_id == producer_id)
                .min_by_key(|(time, _)| time);
            outcomes.insert(producer_id, first.map(|(_, outcome)| outcome.is_committed));
        }
        outcomes
    }

    /// Returns the committed offsets that each consumer group has lost with a deleted topic. Their
    /// topic is changed to `name`, under which the records return.
    pub(super) fn positions(&self, lost: &Lost, name: &str) -> BTreeMap<String, Vec<Position>> {
        let mut notes = Vec::from_iter(self.folders().map(|(_, folder)| &folder.note));
        notes.sort_by_key(|note| note.since);

        // All offsets that groups have lost because a topic was deleted, the oldest note first.
        let positions = notes
            .into_iter()
            .flat_map(|note| match &note.cause {
                Cause::Offsets(groups) => groups.as_slice(),
                _ => &[],
            })
            .filter(|offsets| offsets.how == How::WithTopic)
            .flat_map(|offsets| {
                offsets.positions.iter().map(|position| (&offsets.group, position))
            });

        let mut latest = BTreeMap::new();
        for (group, position) in positions {
            // An offset that was committed without a topic id is matched by name alone. That is
            // not safe if undo has given the name to another topic, which `moves_to` shows.
            let has_id = !position.topic_id.is_zero();
            let is_of_lost_topic = position.topic == lost.topic.name
                && (position.topic_id == lost.topic.id || (!has_id && lost.moves_to.is_none()));
            if !is_of_lost_topic {
                continue;
            }

            // A later offset wins, unless only the earlier one has the topic's id, which makes it
            // certain to belong to this topic.
            let chosen = latest.entry((group, position.partition)).or_insert(position);
            if chosen.topic_id.is_zero() || has_id {
                *chosen = position;
            }
        }

        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for ((group, _), position) in latest {
            groups
                .entry(group.clone())
                .or_default()
                .push(Position { topic: name.to_owned(), ..position.clone() });
        }
        groups
    }
}
