//! Compares what an act has taken from a topic with what is left. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::Survey;
use super::acts::Lost;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::undo::{Cause, How, Position};

impl Survey {
    /// A line for each thing that would be missing if the records returned under this name.
    pub(super) fn differences(&self, lost: &Lost, name: &str) -> Vec<String> {
        let (mut lines, is_deleted) = (Vec::new(), lost.since.is_none());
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
            if best.given_up > 0 {
                let (first, last) = (best.note.start - best.given_up, best.note.start - 1);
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
        }
        lines
    }

    fn of_coordinators(&self, lost: &Lost) -> Vec<String> {
        let forgetful = self.brokers.iter().filter(|(_, it)| it.notes_from > Some(lost.time));
        let forgetful = forgetful.map(|(id, _)| {
            format!("groups may lack their offsets: broker {id} could not keep all")
        });
        let others = self.others.iter().map(|id| {
            format!("groups may lack their offsets: broker {id} runs Kafka or an earlier release, and keeps none")
        });
        let unknown = self.transactions(lost).into_iter().filter(|(_, outcome)| outcome.is_none());
        let unknown = unknown.map(|(id, _)| {
            format!("the last transaction of producer {id} will be aborted, and no coordinator knows whether it was committed")
        });
        forgetful.chain(others).chain(unknown).collect()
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
        let (mut notes, mut latest) =
            (Vec::from_iter(self.held().map(|(_, held)| &held.note)), BTreeMap::new());
        notes.sort_by_key(|note| note.since);
        for note in notes {
            let Cause::Offsets(groups) = &note.cause else { continue };
            for offsets in groups.iter().filter(|it| it.how == How::WithTopic) {
                let is_its = |it: &&Position| {
                    it.topic == lost.topic.name
                        && (it.topic_id == lost.topic.id
                            || it.topic_id.is_zero() && lost.moves_to.is_none())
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
