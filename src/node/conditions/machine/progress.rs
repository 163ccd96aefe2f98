//! Decides whether a group is stuck, or about to be overtaken by retention. Lag alone is never a
//! condition.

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
/// The most conditions that are reported for each code.
const NAMED_MAX: usize = 20;

/// A group, a topic and a partition.
type Place = (Arc<str>, Arc<str>, PartitionId);

/// A committed offset, as one check has found it.
pub(crate) struct Reading {
    pub(crate) place: Place,
    pub(crate) offset: Offset,
    /// Whether members subscribe to the topic.
    pub(crate) is_read: bool,
    /// What waits after the offset, or `None` if the leader has not answered.
    pub(crate) unread: Option<Unread>,
}

/// The history of one group's offset in one partition.
#[derive(Default)]
struct Track {
    offset: Offset,
    /// The leader's latest answer about the records after `offset`.
    unread: Unread,
    /// Since when members have had a record waiting at this offset.
    stands_since: Option<Millis>,
    /// How long the group stood at its previous offset: some applications commit rarely.
    stood_ms: Millis,
    /// An end of the log that the group has not reached yet, and when the log had that end.
    goal: Option<(Offset, Millis)>,
    /// How long the group took to reach the previous goal.
    took_ms: Millis,
    /// When members last subscribed to the topic. `None` after [`RESTART_MS`] without any.
    read_at: Option<Millis>,
    /// When the log last grew.
    grew_at: Millis,
    /// Whether a commit was seen. Consumers that assign their own partitions are not members, so
    /// only their commits show them.
    has_moved: bool,
}

/// The histories of all watched offsets.
#[derive(Default)]
pub(crate) struct Progress(BTreeMap<Place, Track>);

impl Progress {
    /// Takes a reading of each committed offset that is watched now, and forgets any other offset.
    /// A [`Track`] remembers how an offset has moved over the readings.
    ///
    /// Returns the groups that are stuck or near retention: at most one problem of each kind for a
    /// group and a topic.
    pub(crate) fn step(
        &mut self,
        readings: impl Iterator<Item = Reading>,
        now: Millis,
    ) -> Vec<Problem> {
        // The tracks are keyed by their `place`: group, topic and partition. Only those with a new
        // reading are put back.
        let mut earlier = std::mem::take(&mut self.0);
        // A group has abandoned a topic if no member reads it, and unread records are already past
        // retention. Such a group is not reported for that topic.
        let mut abandoned = BTreeSet::new();
        for reading in readings {
            let mut track = earlier
                .remove(&reading.place)
                .unwrap_or_else(|| Track { offset: reading.offset, ..Track::default() });
            track.update(&reading, now);
            if track.read_at.is_none() && track.is_past_retention() {
                let (group, topic, _) = &reading.place;
                abandoned.insert((group.clone(), topic.clone()));
            }
            self.0.insert(reading.place, track);
        }

        let mut problems = Vec::new();
        for code in [Code::GroupStuck, Code::GroupNearRetention] {
            let mut reported = BTreeSet::new();
            for ((group, topic, partition), track) in &self.0 {
                // Only a limited number of conditions is reported for each code.
                if reported.len() == NAMED_MAX {
                    break;
                }
                let text = match code {
                    Code::GroupStuck => track.describe_if_stuck(),
                    _ => track.describe_if_near_retention(now),
                };
                if let Some(text) = text
                    && !abandoned.contains(&(group.clone(), topic.clone()))
                    && reported.insert((group, topic))
                {
                    let text = format!("{text} in partition {partition}. See `vltava why lag`");
                    problems.push(code.problem(text).with_group(group, topic));
                }
            }
        }
        problems
    }
}

impl Track {
    /// Updates what is known about one committed offset: whether it has moved, since when it stands
    /// still although records wait, and how long the group takes to catch up.
    fn update(&mut self, reading: &Reading, now: Millis) {
        if reading.offset != self.offset {
            self.offset = reading.offset;
            self.has_moved = true;
            // Remember how long the group stood at the old offset: some applications commit rarely.
            self.stood_ms = self.stands_since.take().map_or(0, |since| now - since);
            // What was known about the records after the old offset no longer holds.
            self.unread = Unread { end: self.unread.end, ..Unread::default() };
        }
        if let Some(unread) = reading.unread {
            if unread.end > self.unread.end {
                self.grew_at = now;
            }
            self.unread = unread;
        }

        // `read_at` is when members last subscribed to the topic. It is cleared only after a minute
        // without any, so that it survives a restart of the consumers.
        let read_lately = self.read_at.filter(|read_at| now - read_at < RESTART_MS);
        self.read_at = if reading.is_read { Some(now) } else { read_lately };

        // The group stands still from the moment at which it has members, and a record waits.
        let has_waiting_record = self.unread.waits;
        self.stands_since = if has_waiting_record && self.read_at.is_some() {
            Some(self.stands_since.unwrap_or(now))
        } else {
            None
        };

        // To measure how far behind the group is in time, an end of the log is noted as its *goal*,
        // with the time. When the group reaches the goal, `took_ms` is how long that took, and the
        // present end of the log becomes the next goal.
        let unreached_goal = self.goal.filter(|(end, _)| self.offset < *end);
        if unreached_goal.is_none() {
            self.took_ms = self.goal.map_or(0, |(_, since)| now - since);
        }
        self.goal = if has_waiting_record {
            Some(unreached_goal.unwrap_or((self.unread.end, now)))
        } else {
            None
        };
    }

    /// Whether unread records have been deleted, or are old enough for that.
    fn is_past_retention(&self) -> bool {
        let Unread { is_overtaken, age_ms, retention_ms, .. } = self.unread;
        is_overtaken || age_ms.zip(retention_ms).is_some_and(|(age, most)| age > most)
    }

    /// Describes the group if it has stood at its offset for twice as long as at the previous one:
    /// at least for [`STUCK_MS`], and at most for two hours.
    fn describe_if_stuck(&self) -> Option<String> {
        // The time after the last member has left proves nothing.
        let stands_ms = self.read_at? - self.stands_since?;
        if stands_ms < (2 * self.stood_ms).clamp(STUCK_MS, 2 * HOUR_MS) {
            return None;
        }

        let cause = if self.unread.is_in_transaction {
            "behind an open transaction"
        } else {
            "although records wait"
        };
        Some(format!(
            "is stuck: it has stood at offset {} for {}, {cause}",
            self.offset,
            span(stands_ms)
        ))
    }

    /// Describes the group if it is behind, and its unread records have reached three quarters of
    /// `retention.ms` or `retention.bytes`.
    fn describe_if_near_retention(&self, now: Millis) -> Option<String> {
        // The age of unread records alone proves nothing, because records may be old when they are
        // written. So the group must also be behind: it must take at least a minute to reach the
        // `goal`, an earlier end of the log. Without a goal, no record waits.
        let (_, goal_since) = self.goal?;
        let behind_ms = self.took_ms.max(now - goal_since);
        // A group without members and without commits will not catch up, so it gets no such minute.
        let has_stopped = self.read_at.is_none() && !self.has_moved;
        let behind_min_ms = if has_stopped { 1 } else { MINUTE_MS };
        if behind_ms < behind_min_ms {
            return None;
        }

        let Unread { age_ms, bytes, retention_ms, retention_bytes, .. } = self.unread;
        // `most - most / 4` is three quarters of a limit. The size counts only while the log grows.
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
