//! What the states of two clusters say about their switch. Pure.
//!
//! A switch moves the writes to some topics from a source cluster to a destination cluster that
//! mirrors them. It *fences* the topics at the source, which makes them refuse writes, and then
//! *opens* them for writes at the destination. Each cluster stores its own stage of the switch:
//!
//! * destination: `Awaiting`, then `Opening` and `Serving`, or else `Cancelled`;
//! * source: `Leaving`, then `Left`, or `Staying` after a cancellation.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::mirrors::answers::{EndsAnswer, Side};
use vltava_protocol::mirrors::switch::{Stage, Switch, SwitchId};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_runtime::faults::is_planted;

/// Whether a topic has the kind of name that programs use for their own state. Some keep that for
/// each cluster, as Cruise Control does, and others need it wherever they run, as Debezium does.
fn may_belong_to_cluster(topic: &str) -> bool {
    topic.starts_with("__") || topic == "_schemas"
}

/// The two clusters of a switch.
#[derive(Clone, Debug, Default)]
pub struct Sides {
    /// The cluster that takes the writes before the switch.
    pub source: Side,
    /// The cluster with the mirrors.
    pub destination: Side,
}

/// How far the switch from the source to the destination has come. Each [`Switch`] is the state
/// that the destination has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SwitchStatus {
    /// No switch is under way. The next switch gets this serial number.
    Idle(i64),
    /// The switch can still be either finished or taken back.
    Undecided(Switch),
    /// The destination has decided to open, so the switch can only be finished.
    Decided(Switch),
    /// The switch is cancelled, but the source has not confirmed that.
    Cancelled(Switch),
    /// A switch in the other direction is under way.
    Opposed,
}

impl Sides {
    /// The latest switch, as the source has it.
    pub fn at_source(&self) -> Option<&Switch> {
        self.source.switches.get(&self.destination.id)
    }

    /// The latest switch, as the destination has it.
    pub fn at_destination(&self) -> Option<&Switch> {
        self.destination.switches.get(&self.source.id)
    }

    /// The ids under which the source and the destination, in this order, know the switch.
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

    /// Whether the source has yet to learn the outcome of the switch with this serial number.
    fn source_lags(&self, serial: i64) -> bool {
        self.at_source().is_none_or(|switch| {
            switch.serial < serial || (switch.serial == serial && switch.stage == Stage::Leaving)
        })
    }

    /// Works out how far the switch has come. The state of either cluster may be slightly stale.
    ///
    /// The destination decides the outcome, so its stage is read first. Once it is `Serving` or
    /// `Cancelled`, the switch is still unfinished until the source has caught up. If nothing is
    /// unfinished in this direction, the result is `Opposed` while a switch runs the other way, and
    /// otherwise `Idle`, with the serial number for the next switch.
    pub fn status(&self) -> SwitchStatus {
        if let Some(switch) = self.at_destination().cloned() {
            match switch.stage {
                Stage::Awaiting => return SwitchStatus::Undecided(switch),
                Stage::Opening => return SwitchStatus::Decided(switch),
                // The destination is done, but the source has yet to store the outcome, or to
                // replace its fences with mirrors of the destination.
                Stage::Serving
                    if self.source_lags(switch.serial)
                        || !self.fenced(switch.serial).is_empty() =>
                {
                    return SwitchStatus::Decided(switch);
                }
                Stage::Cancelled if self.source_lags(switch.serial) => {
                    return SwitchStatus::Cancelled(switch);
                }
                _ => {}
            }
        }

        // No switch is under way in this direction, so any unfinished switch runs the other way.
        // A fence at the destination shows such a switch too, since only a switch's source is
        // fenced. A fence with serial number 0 does not count: it comes from a failover.
        let switches = self.at_source().into_iter().chain(self.at_destination());
        let mut fences = self.destination.topics.values().flat_map(|topic| &topic.fence);
        let is_any_under_way = switches.clone().any(|switch| switch.stage.is_under_way());
        if is_any_under_way || fences.any(|fence| !fence.is_failover()) {
            return SwitchStatus::Opposed;
        }

        let last_serial = switches.map(|switch| switch.serial).max().unwrap_or(0);
        SwitchStatus::Idle(last_serial.saturating_add(1))
    }

    /// The source's topics that its clients would miss at the destination, if only `topics` move.
    /// While there is one, the clients cannot be sent on.
    pub fn left_behind(&self, topics: &[String]) -> Vec<&str> {
        let mut names = self.staying(topics);
        names.retain(|name| !may_belong_to_cluster(name));
        names
    }

    /// The topics that stay at the source, and of which only the operator can say whether clients
    /// would miss them.
    pub fn doubtful_left_behind(&self, topics: &[String]) -> Vec<&str> {
        let mut names = self.staying(topics);
        names.retain(|name| may_belong_to_cluster(name));
        names
    }

    fn staying(&self, topics: &[String]) -> Vec<&str> {
        let moving = BTreeSet::from_iter(topics);
        let left = self.source.topics.iter().filter(|(name, topic)| {
            let is_copy = (topic.is_mirrored || topic.fence.is_some())
                && self.destination.topics.contains_key(*name);
            !is_copy && !moving.contains(name)
        });
        left.map(|(name, _)| name.as_str()).collect()
    }

    /// Lists each partition of `topics` at the source, as topic name and partition number.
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

    /// Returns the end offset of each partition of the `topics` that are not open at the
    /// destination yet, provided that both clusters report the same offsets. Otherwise the error is
    /// the first partition that differs or is missing.
    pub(super) fn equal_ends(
        &self,
        topics: &[String],
        source: &EndsAnswer,
        destination: &EndsAnswer,
    ) -> Result<BTreeMap<String, Vec<Offset>>, TopicPartition> {
        let [source_ends, destination_ends] = [source, destination].map(|answer| {
            // If both a leader and its successor answer, the higher offset counts: it is sorted
            // last, and so replaces the other in the map.
            let sorted = BTreeSet::from_iter(&answer.ends).into_iter();
            BTreeMap::from_iter(sorted.map(|(topic, number, end)| ((topic, *number), *end)))
        });
        let open = BTreeSet::from_iter(destination.open.iter().map(|(topic, _)| topic));

        let mut ends = BTreeMap::<String, Vec<Offset>>::new();
        for (topic, number) in self.partitions(topics).filter(|(topic, _)| !open.contains(topic)) {
            let key = (topic, number);
            // `is_planted` switches on a deliberate bug, which the simulator must find.
            if let Some(end) = destination_ends.get(&key)
                && (source_ends.get(&key) == Some(end) || is_planted("switch-ignores-ends"))
            {
                ends.entry(topic.clone()).or_default().push(*end);
            } else {
                return Err(TopicPartition::new(topic.clone(), number));
            }
        }
        Ok(ends)
    }
}
