//! Judges whether a group is stuck, or about to be overtaken by retention. Lag alone is never a condition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{HOUR_MS, MINUTE_MS, span};
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::types::{Millis, Offset, PartitionId};
use vltava_protocol::unread::Unread;

/// The least time without progress after which a group is stuck. Kafka Connect commits once a minute.
const STUCK_MS: Millis = 2 * MINUTE_MS;
/// How long a group may be without members between two attempts at the same record.
const RESTART_MS: Millis = MINUTE_MS;
/// A log that has not grown for so long does not approach `retention.bytes`.
const IDLE_MS: Millis = 10 * MINUTE_MS;
/// The most conditions of each kind.
const NAMED_MAX: usize = 20;

/// A group, a topic and a partition.
type Place = (Arc<str>, Arc<str>, PartitionId);

/// A committed offset at one look.
pub(crate) struct Reading {
    pub(crate) place: Place,
    pub(crate) offset: Offset,
    /// Whether members subscribe to the topic.
    pub(crate) is_read: bool,
    /// None if the leader has not told.
    pub(crate) unread: Option<Unread>,
}

#[derive(Default)]
struct Track {
    offset: Offset,
    unread: Unread,
    /// Since when members have had a record waiting at this offset.
    stands_since: Option<Millis>,
    /// How long it stood at the offset before: some applications commit rarely.
    stood_ms: Millis,
    /// An end of the log that the group has not reached, and when the log had it.
    goal: Option<(Offset, Millis)>,
    /// How long it took to reach the goal before.
    took_ms: Millis,
    read_at: Option<Millis>,
    grew_at: Millis,
    /// Whether a commit was seen. Consumers that assign their own partitions are no members.
    has_moved: bool,
}

#[derive(Default)]
pub(crate) struct Progress(BTreeMap<Place, Track>);

impl Progress {
    /// Takes all offsets that are watched now. Returns at most one problem of each kind for a group and a topic.
    pub(crate) fn step(
        &mut self,
        readings: impl Iterator<Item = Reading>,
        now: Millis,
    ) -> Vec<Problem> {
        let mut earlier = std::mem::take(&mut self.0);
        // Nobody has come for these even when they lost records.
        let mut abandoned = BTreeSet::new();
        for reading in readings {
            let new = || Track { offset: reading.offset, ..Track::default() };
            let mut track = earlier.remove(&reading.place).unwrap_or_else(new);
            track.follow(&reading, now);
            if track.read_at.is_none() && track.is_too_late() {
                abandoned.insert((reading.place.0.clone(), reading.place.1.clone()));
            }
            self.0.insert(reading.place, track);
        }
        let mut found = Vec::new();
        for code in [Code::GroupStuck, Code::GroupNearRetention] {
            let mut named = BTreeSet::new();
            for ((group, topic, partition), track) in &self.0 {
                let text = match code {
                    _ if named.len() == NAMED_MAX => break,
                    Code::GroupStuck => track.stuck(),
                    _ => track.near_retention(now),
                };
                if let Some(text) = text
                    && !abandoned.contains(&(group.clone(), topic.clone()))
                    && named.insert((group, topic))
                {
                    let text = format!("{text} in partition {partition}. See `vltava why lag`");
                    found.push(code.problem(text).of_group(group, topic));
                }
            }
        }
        found
    }
}

impl Track {
    fn follow(&mut self, reading: &Reading, now: Millis) {
        if reading.offset != self.offset {
            self.offset = reading.offset;
            self.has_moved = true;
            self.stood_ms = self.stands_since.take().map_or(0, |since| now - since);
            self.unread = Unread { end: self.unread.end, ..Unread::default() };
        }
        if let Some(unread) = reading.unread {
            if unread.end > self.unread.end {
                self.grew_at = now;
            }
            self.unread = unread;
        }
        let read_lately = self.read_at.filter(|at| now - at < RESTART_MS);
        self.read_at = reading.is_read.then_some(now).or(read_lately);
        let waits = self.unread.waits;
        self.stands_since =
            (waits && self.read_at.is_some()).then(|| self.stands_since.unwrap_or(now));
        let unreached = self.goal.filter(|(end, _)| self.offset < *end);
        if unreached.is_none() {
            self.took_ms = self.goal.map_or(0, |(_, since)| now - since);
        }
        self.goal = waits.then(|| unreached.unwrap_or((self.unread.end, now)));
    }

    fn is_too_late(&self) -> bool {
        let Unread { is_overtaken, age_ms, retention_ms, .. } = self.unread;
        is_overtaken || age_ms.zip(retention_ms).is_some_and(|(age, most)| age > most)
    }

    fn stuck(&self) -> Option<String> {
        // The time after the last member has left proves nothing.
        let stands_ms = self.read_at? - self.stands_since?;
        let cause = if self.unread.is_in_transaction {
            "behind an open transaction"
        } else {
            "although records wait"
        };
        (stands_ms >= (2 * self.stood_ms).clamp(STUCK_MS, 2 * HOUR_MS)).then(|| {
            format!(
                "is stuck: it has stood at offset {} for {}, {cause}",
                self.offset,
                span(stands_ms)
            )
        })
    }

    fn near_retention(&self, now: Millis) -> Option<String> {
        let Unread { age_ms, bytes, retention_ms, retention_bytes, .. } = self.unread;
        // Records may be old when they are written, and a consumer that keeps up commits them within a minute.
        let behind_ms = self.took_ms.max(now - self.goal?.1);
        let has_stopped = self.read_at.is_none() && !self.has_moved;
        if behind_ms < if has_stopped { 1 } else { MINUTE_MS } {
            return None;
        }
        let by_age = age_ms.zip(retention_ms).filter(|(age, most)| *age >= most - most / 4);
        let by_size =
            retention_bytes.filter(|most| bytes >= most - most / 4 && now - self.grew_at < IDLE_MS);
        let state = match (by_age, by_size) {
            (Some((age, most)), _) => {
                format!(
                    "retention.ms keeps them for {}, and the oldest is {} old",
                    span(most),
                    span(age)
                )
            }
            (None, Some(most)) => {
                format!("retention.bytes keeps {most} bytes, and {bytes} are unread")
            }
            (None, None) => return None,
        };
        Some(format!("is about to lose unread records to retention: {state}"))
    }
}
