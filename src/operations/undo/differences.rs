//! Compares what an act has taken from a topic with what is left. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::Survey;
use super::acts::Lost;
use vltava_protocol::types::{Millis, PartitionId, TopicPartition};
use vltava_protocol::undo::{Cause, How, Position, Unnoted};

impl Survey {
    /// A line for each thing that would be missing if the records returned under this name.
    pub(super) fn differences(&self, lost: &Lost, name: &str) -> Vec<String> {
        let mut lines = Vec::new();
        let is_deleted = lost.since.is_none();
        for partition in (0..).take(lost.topic.partitions) {
            let at = TopicPartition::new(name, partition);
            let Some((_, best)) = lost.copies.get(&partition).and_then(|all| all.first()) else {
                lines.extend(
                    is_deleted.then(|| format!("{at} will be empty: no broker has a copy")),
                );
                continue;
            };
            if is_deleted && !best.is_complete {
                lines.push(format!(
                    "{at} may lack its last records: no copy is known to be complete"
                ));
            }
            for Range { start: first, end } in lost.lacking(partition) {
                let last = end - 1;
                lines.push(format!(
                    "{at} will lack the offsets {first} to {last}: they are no longer kept"
                ));
            }
        }
        lines.extend(
            self.gaps.iter().map(|gap| format!("{gap}: it may have records, or offsets of groups")),
        );
        if is_deleted {
            lines.extend(self.of_coordinators(lost));
        } else {
            lines.extend(self.of_missing_notes(lost, name));
        }
        lines
    }

    /// The replicas that may lack the note of an act at this time.
    fn unnoted(&self, time: Millis) -> impl Iterator<Item = &Unnoted> {
        self.brokers.values().flat_map(|it| &it.unnoted).filter(move |it| it.before > time)
    }

    /// The partitions of a topic in which every replica may lack the note of an act at this time.
    pub(super) fn unknown_to_all(&self, topic: &str, time: Millis) -> BTreeSet<PartitionId> {
        let mut counts = BTreeMap::<_, usize>::new();
        let mut unknown = BTreeSet::new();
        for replica in self.unnoted(time).filter(|it| it.topic == topic) {
            let count = counts.entry(replica.partition).or_default();
            *count += 1;
            unknown.extend((*count >= replica.replicas).then_some(replica.partition));
        }
        unknown
    }

    /// The lines for partitions that may have lost records at their front of which no note tells.
    fn of_missing_notes(&self, lost: &Lost, name: &str) -> Vec<String> {
        let topic = &lost.topic.name;
        let copies = |at: &PartitionId| lost.copies.get(at).into_iter().flatten().map(|(_, it)| it);
        let mut notes = lost.copies.keys().flat_map(copies).map(|held| &held.note);
        // Each replica notes a changed limit, but only the leader notes a request.
        let unknown = if notes.any(|note| matches!(note.cause, Cause::Limits(_))) {
            let mut all = self.unknown_to_all(topic, lost.time);
            all.retain(|at| copies(at).all(|it| it.note.start > it.given_up));
            all
        } else {
            let all =
                self.unnoted(lost.time).filter(|it| it.topic == *topic).map(|it| it.partition);
            all.filter(|at| !lost.copies.contains_key(at)).collect()
        };
        let mut lines = Vec::from_iter(unknown.into_iter().map(|at| {
            format!("{name}-{at} may lack records: a replica of {topic}-{at} is new or missing, or lacks its note")
        }));
        if lost.copies.len() < lost.topic.partitions {
            let over = self.brokers.iter().filter(|(_, it)| it.now - lost.time > it.window_ms);
            lines.extend(over.map(|(id, _)| {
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
        self.brokers.iter().flat_map(|(id, it)| {
            it.unreadable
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
        let forgetful = self.brokers.iter().filter(|(_, it)| it.notes_from > Some(since));
        let offsets = forgetful.map(|(id, _)| {
            format!("the list may lack offsets of groups: broker {id} may not have all its notes")
        });
        records.into_iter().chain(offsets).collect()
    }

    fn of_coordinators(&self, lost: &Lost) -> Vec<String> {
        let forgetful =
            self.brokers.iter().filter(|(_, it)| it.notes_from > Some(lost.time)).map(|(id, _)| {
                format!("groups may lack their offsets: broker {id} could not keep all")
            });
        let others = self.others.iter().map(|id| {
            format!("groups may lack their offsets: broker {id} runs Kafka or an earlier release, and keeps none")
        });
        let unknown = self.transactions(lost).into_iter().filter(|(_, outcome)| outcome.is_none()).map(|(id, _)| {
            format!("the last transaction of producer {id} will be aborted, and no coordinator knows whether it was committed")
        });
        let mut lines = Vec::from_iter(forgetful.chain(others).chain(unknown));
        for (id, held) in self.held().filter(|(_, held)| held.note.since >= lost.time) {
            let Cause::Offsets(groups) = &held.note.cause else { continue };
            lines.extend(groups.iter().filter(|it| it.positions.is_empty()).map(|it| {
                format!(
                    "group {} may lack its offsets: broker {id} cannot read all that is kept",
                    it.group
                )
            }));
        }
        lines
    }

    /// The producers whose transactions are open in a deleted topic, each with whether it was committed, if that is
    /// known.
    pub(super) fn transactions(&self, lost: &Lost) -> BTreeMap<i64, Option<bool>> {
        let mut open = BTreeSet::new();
        for (_, best) in lost.copies.values().filter_map(|all| all.first()) {
            if let Cause::Topic(whole) = &best.note.cause {
                open.extend(&whole.open);
            }
        }
        let noted = self.brokers.values().flat_map(|it| &it.outcomes);
        let noted = Vec::from_iter(noted.filter(|(_, it)| it.topic_id == lost.topic.id));
        let outcome = |id: i64| {
            // A later coordinator may have taken the producer's next transaction for this one.
            let first =
                noted.iter().filter(|(_, it)| it.producer_id == id).min_by_key(|(time, _)| time);
            (id, first.map(|(_, it)| it.is_committed))
        };
        open.into_iter().map(outcome).collect()
    }

    /// The offsets that groups have lost with a deleted topic, for its new name.
    pub(super) fn positions(&self, lost: &Lost, name: &str) -> BTreeMap<String, Vec<Position>> {
        let mut notes = Vec::from_iter(self.held().map(|(_, held)| &held.note));
        let mut latest = BTreeMap::new();
        notes.sort_by_key(|note| note.since);
        for note in notes {
            let Cause::Offsets(groups) = &note.cause else { continue };
            for offsets in groups.iter().filter(|it| it.how == How::WithTopic) {
                let is_its = |it: &&Position| {
                    it.topic == lost.topic.name
                        && (it.topic_id == lost.topic.id
                            || (it.topic_id.is_zero() && lost.moves_to.is_none()))
                };
                for position in offsets.positions.iter().filter(is_its) {
                    // An offset that names the id is certain to be this topic's.
                    let key = (&offsets.group, position.partition);
                    let known = latest.entry(key).or_insert(position);
                    if known.topic_id.is_zero() || !position.topic_id.is_zero() {
                        *known = position;
                    }
                }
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
