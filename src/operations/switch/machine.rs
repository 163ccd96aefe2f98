//! What the states of two clusters say about their switch. Pure.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::mirrors::answers::{EndsAnswer, Side};
use vltava_protocol::mirrors::switch::{Stage, Switch, SwitchId};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_runtime::faults::is_planted;

/// The two clusters of a switch.
#[derive(Clone, Debug, Default)]
pub struct Sides {
    /// The cluster that takes the writes before the switch.
    pub source: Side,
    /// The cluster with the mirrors.
    pub destination: Side,
}

/// Where the switch from the source to the destination stands. Each [`Switch`] is the destination's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// None is under way. The next one has this serial number.
    Idle(i64),
    /// It can be finished, or taken back.
    Undecided(Switch),
    /// It can only be finished.
    Decided(Switch),
    /// It is cancelled, and the source has not confirmed that.
    Cancelled(Switch),
    /// One in the other direction is under way.
    Opposed,
}

impl Sides {
    /// The latest switch, as the source has it.
    pub fn of_source(&self) -> Option<&Switch> {
        self.source.switches.get(&self.destination.id)
    }

    /// The latest switch, as the destination has it.
    pub fn of_destination(&self) -> Option<&Switch> {
        self.destination.switches.get(&self.source.id)
    }

    /// The name of a switch at the source, and at the destination.
    pub(super) fn ids(&self, serial: i64) -> [SwitchId; 2] {
        [&self.destination, &self.source].map(|peer| SwitchId { peer: peer.id.clone(), serial })
    }

    /// The topics that a switch has fenced, and whose mirrors it has not reversed yet.
    pub fn fenced(&self, serial: i64) -> Vec<String> {
        let [id, _] = self.ids(serial);
        let fenced =
            self.source.topics.iter().filter(|(_, topic)| topic.fence.as_ref() == Some(&id));
        fenced.map(|(name, _)| name.clone()).collect()
    }

    /// Where the switch stands. Either side may be a moment old.
    pub fn standing(&self) -> Standing {
        let theirs = self.of_source();
        let lags = |serial| {
            theirs.is_none_or(|it| {
                it.serial < serial || (it.serial == serial && it.stage == Stage::Leaving)
            })
        };
        if let Some(ours) = self.of_destination().cloned() {
            match ours.stage {
                Stage::Awaiting => return Standing::Undecided(ours),
                Stage::Opening => return Standing::Decided(ours),
                Stage::Serving if lags(ours.serial) || !self.fenced(ours.serial).is_empty() => {
                    return Standing::Decided(ours);
                }
                Stage::Cancelled if lags(ours.serial) => return Standing::Cancelled(ours),
                _ => {}
            }
        }
        let both = theirs.into_iter().chain(self.of_destination());
        let mut fences = self.destination.topics.values().flat_map(|topic| &topic.fence);
        if both.clone().any(|it| it.stage.is_under_way()) || fences.any(|it| it.serial > 0) {
            Standing::Opposed
        } else {
            Standing::Idle(both.map(|it| it.serial).max().unwrap_or(0).saturating_add(1))
        }
    }

    /// The source's topics that its clients would miss at the destination, if only `topics` move.
    pub fn left_behind(&self, topics: &[String]) -> Vec<&str> {
        let moving = BTreeSet::from_iter(topics);
        let left = self.source.topics.iter().filter(|(name, topic)| {
            let is_copy = (topic.is_mirrored || topic.fence.is_some())
                && self.destination.topics.contains_key(*name);
            !is_copy && !moving.contains(name)
        });
        left.map(|(name, _)| name.as_str()).collect()
    }

    /// Each partition that the source has of `topics`.
    pub(super) fn partitions<'a>(
        &'a self,
        topics: &'a [String],
    ) -> impl Iterator<Item = (&'a String, i32)> {
        topics.iter().flat_map(|name| {
            // A topic that the source does not show never passes for a complete one.
            let count = self.source.topics.get(name).map_or(1, |topic| topic.partitions);
            (0..).take(count).map(move |number| (name, number))
        })
    }

    /// The ends of those `topics` that are not open yet, if both answers have the same ones. The error is the first
    /// partition for which they do not.
    pub(super) fn equal_ends(
        &self,
        topics: &[String],
        source: &EndsAnswer,
        destination: &EndsAnswer,
    ) -> Result<BTreeMap<String, Vec<Offset>>, TopicPartition> {
        let [theirs, ours] = [source, destination].map(|answer| {
            // Of a leader and its successor, the one with more records counts.
            let sorted = BTreeSet::from_iter(&answer.ends).into_iter();
            BTreeMap::from_iter(sorted.map(|(topic, number, end)| ((topic, *number), *end)))
        });
        let open = BTreeSet::from_iter(destination.open.iter().map(|(topic, _)| topic));
        let mut ends = BTreeMap::<String, Vec<Offset>>::new();
        for place in self.partitions(topics).filter(|(topic, _)| !open.contains(topic)) {
            let end = ours
                .get(&place)
                .filter(|end| theirs.get(&place) == Some(end) || is_planted("switch-ignores-ends"))
                .ok_or_else(|| TopicPartition::new(place.0.clone(), place.1))?;
            ends.entry(place.0.clone()).or_default().push(*end);
        }
        Ok(ends)
    }
}
