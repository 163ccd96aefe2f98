//! Compares what an act has taken from a topic with what is left. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::Survey;
use super::acts::Lost;
use vltava_protocol::types::{Millis, PartitionId, TopicPartition};
use vltava_protocol::undo::{Cause, How, Position, Unnoted};

impl Survey {
    /// Returns a line for each thing that would be missing if the records returned in a topic `name`.
    pub(super) fn differences(&self, lost: &Lost, name: &str) -> Vec<String> {
        let mut lines = Vec::new();
        let is_deleted = lost.since.is_none();
        for partition in (0..).take(lost.topic.partitions) {
            let place = TopicPartition::new(name, partition);
            let Some((_, best)) = lost.copies.get(&partition).and_then(|copies| copies.first())
            else {
                if is_deleted {
                    lines.push(format!("{place} will be empty: no broker has a copy"));
                }
                continue;
            };
            if is_deleted && !best.is_complete {
                lines.push(format!(
                    "{place} may lack its last records: no copy is known to be complete"
                ));
            }
            for Range { start: first, end } in lost.lacking(partition) {
                let last = end - 1;
                lines.push(format!(
                    "{place} will lack the offsets {first} to {last}: they are no longer kept"
                ));
            }
        }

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

    /// Returns a line for each way in which partitions may have lost records from the start of
    /// their logs without any note saying so.
    fn unnoted_differences(&self, lost: &Lost, name: &str) -> Vec<String> {
        let topic = &lost.topic.name;
        let copies = |partition: &PartitionId| {
            lost.copies.get(partition).into_iter().flatten().map(|(_, held)| held)
        };
        let mut notes = lost.copies.keys().flat_map(copies).map(|held| &held.note);

        // Each replica notes a changed limit, but only the leader notes a DeleteRecords request.
        let unknown = if notes.any(|note| matches!(note.cause, Cause::Limits(_))) {
            let mut partitions = self.unknown_to_all(topic, lost.time);
            partitions
                .retain(|partition| copies(partition).all(|held| held.note.start > held.given_up));
            partitions
        } else {
            self.unnoted(lost.time)
                .filter(|replica| replica.topic == *topic)
                .map(|replica| replica.partition)
                .filter(|partition| !lost.copies.contains_key(partition))
                .collect()
        };
        let mut lines = Vec::from_iter(unknown.into_iter().map(|partition| {
            format!("{name}-{partition} may lack records: a replica of {topic}-{partition} is new or missing, or lacks its note")
        }));

        if lost.copies.len() < lost.topic.partitions {
            let past_window = self
                .brokers
                .iter()
                .filter(|(_, holdings)| holdings.now - lost.time > holdings.window_ms);
            lines.extend(past_window.map(|(id, _)| {
                format!("{name} may lack records: the window of broker {id} has ended")
            }));
            lines.extend(self.others.iter().map(|id| {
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
        for (id, holdings) in &self.brokers {
            if holdings.notes_from > Some(lost.time) {
                lines
                    .push(format!("groups may lack their offsets: broker {id} could not keep all"));
            }
        }
        for id in &self.others {
            lines.push(format!("groups may lack their offsets: broker {id} runs Kafka or an earlier release, and keeps none"));
        }
        for (id, outcome) in self.transactions(lost) {
            if outcome.is_none() {
                lines.push(format!("the last transaction of producer {id} will be aborted, and no coordinator knows whether it was committed"));
            }
        }

        for (id, held) in self.held().filter(|(_, held)| held.note.since >= lost.time) {
            let Cause::Offsets(groups) = &held.note.cause else { continue };
            lines.extend(groups.iter().filter(|offsets| offsets.positions.is_empty()).map(
                |offsets| {
                    format!(
                        "group {} may lack its offsets: broker {id} cannot read all that is kept",
                        offsets.group
                    )
                },
            ));
        }
        lines
    }

    /// The producers whose transactions are open in a deleted topic, each with whether it was committed, if that is
    /// known.
    pub(super) fn transactions(&self, lost: &Lost) -> BTreeMap<i64, Option<bool>> {
        let mut open = BTreeSet::<i64>::new();
        for (_, best) in lost.copies.values().filter_map(|copies| copies.first()) {
            if let Cause::Topic(whole) = &best.note.cause {
                open.extend(&whole.open);
            }
        }

        let noted: Vec<_> = self
            .brokers
            .values()
            .flat_map(|holdings| &holdings.outcomes)
            .filter(|(_, outcome)| outcome.topic_id == lost.topic.id)
            .collect();

        let mut outcomes = BTreeMap::new();
        for id in open {
            // The earliest note counts, because a later coordinator may have mistaken the
            // producer's next transaction for this one.
            let first = noted
                .iter()
                .filter(|(_, outcome)| outcome.producer_id == id)
                .min_by_key(|(time, _)| time);
            outcomes.insert(id, first.map(|(_, outcome)| outcome.is_committed));
        }
        outcomes
    }

    /// Returns the offsets that each group has lost with a deleted topic, with `name` as their topic.
    pub(super) fn positions(&self, lost: &Lost, name: &str) -> BTreeMap<String, Vec<Position>> {
        let mut notes = Vec::from_iter(self.held().map(|(_, held)| &held.note));
        notes.sort_by_key(|note| note.since);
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
