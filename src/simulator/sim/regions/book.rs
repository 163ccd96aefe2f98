//! The acknowledged batches of the mirrored topic, and what each stop may do to them.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::TOPIC;
use crate::client::mirrors::state::Stop;
use crate::sim::counts::Event;
use crate::sim::diary::Diary;
use crate::types::{Offset, PartitionId};

/// The partition and the first offset of a batch.
type Place = (PartitionId, Offset);

/// Whether a reader of committed records gets a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sim) enum Fate {
    /// It has no transaction, or the commit was acknowledged.
    Visible,
    /// Nobody has asked to commit it, or a stop has aborted it.
    Hidden,
    /// The commit got no answer.
    Unknown,
}

/// A batch that a producer is about to send.
pub(in crate::sim) struct Batch {
    pub(in crate::sim) producer_id: i64,
    pub(in crate::sim) values: Vec<String>,
    /// No broker has seen it before this time.
    made_at: Instant,
}

struct Entry {
    batch: Batch,
    fate: Fate,
    acknowledged_at: Instant,
}

/// See the module.
pub(in crate::sim) struct Book {
    diary: Diary,
    entries: BTreeMap<Place, Entry>,
    /// The number of values so far. Each is sent in one batch only.
    values: usize,
}

impl Book {
    pub(super) const fn new(diary: Diary) -> Self {
        Self { diary, entries: BTreeMap::new(), values: 0 }
    }

    /// A batch of `count` new values.
    pub(in crate::sim) fn draft(&mut self, producer_id: i64, count: usize) -> Batch {
        let numbers = self.values..self.values + count;
        self.values += count;
        let values = numbers.map(|number| format!("{producer_id}/{number}")).collect();
        Batch { producer_id, values, made_at: Instant::now() }
    }

    /// A batch was acknowledged.
    pub(in crate::sim) fn enter(&mut self, place: Place, batch: Batch, fate: Fate, now: Instant) {
        self.diary.count(Event::MirroredWrite, batch.values.len());
        if let Some(old) = self.entries.get(&place) {
            self.diary.find(format!(
                "{TOPIC}-{}@{} is acknowledged for {:?}, and has {:?}",
                place.0, place.1, batch.values, old.batch.values
            ));
        }
        self.entries.insert(place, Entry { batch, fate, acknowledged_at: now });
    }

    /// The transaction of these batches has come a step further.
    pub(in crate::sim) fn decide(&mut self, places: &[Place], fate: Fate) {
        for place in places {
            self.entries.entry(*place).and_modify(|entry| entry.fate = fate);
        }
    }

    /// A stop in order was asked for at `asked_at`. The source has confirmed its ends later than that, and later than
    /// any batch that has arrived was made. All that was acknowledged until then must have arrived too.
    /// Without `is_in_order` the stop itself has told that producers went on, and only `asked_at` counts.
    pub(super) fn check_order(&self, stops: &[Stop], asked_at: Instant, is_in_order: bool) {
        let has_arrived = |place: &Place| place.1 < stops[place.0 as usize].at.offset;
        let arrived = self.entries.iter().filter(|(place, _)| is_in_order && has_arrived(place));
        let until = arrived.map(|(_, entry)| entry.batch.made_at).fold(asked_at, Ord::max);
        let mut lost = self.entries.iter().filter(|(place, _)| !has_arrived(place));
        if let Some(((partition, offset), _)) = lost.find(|(_, it)| it.acknowledged_at < until) {
            self.diary.find(format!(
                "a stop in order loses {TOPIC}-{partition}@{offset}, which was acknowledged in time"
            ));
        }
        if stops.iter().any(|stop| stop.aborted_count > 0) {
            self.diary.find(format!("a stop in order aborts transactions: {stops:?}"));
        }
    }

    /// Takes the losses that the stop of a partition names, and no others.
    pub(super) fn apply(&mut self, partition: PartitionId, stop: &Stop) {
        let lost = self.entries.range((partition, stop.at.offset)..(partition + 1, 0));
        self.diary.count(Event::NamedLoss, lost.map(|(_, it)| it.batch.values.len()).sum());
        self.diary.count(Event::NamedAbort, stop.aborted_count);
        self.entries.retain(|place, _| place.0 != partition || place.1 < stop.at.offset);
        for &(id, first) in &stop.aborted {
            let later = self.entries.range_mut((partition, first)..(partition + 1, 0));
            for (_, entry) in later.filter(|(_, entry)| entry.batch.producer_id == id) {
                entry.fate = Fate::Hidden;
            }
        }
    }

    /// Compares all that a reader of committed records has found in a partition. Returns the first difference.
    pub(super) fn difference(
        &self,
        partition: PartitionId,
        found: &BTreeMap<Offset, String>,
    ) -> Option<String> {
        for ((_, first), entry) in self.entries.range((partition, 0)..(partition + 1, 0)) {
            for (offset, value) in (*first..).zip(&entry.batch.values) {
                let wrong = match (found.get(&offset), entry.fate) {
                    (Some(other), _) if other != value => format!("has {other} instead of {value}"),
                    (Some(_), Fate::Hidden) => format!("shows {value}, which is not committed"),
                    (None, Fate::Visible) => format!("lacks {value}, which no stop has named"),
                    _ => continue,
                };
                return Some(format!("{TOPIC}-{partition}@{offset} {wrong}"));
            }
        }
        let mut seen = BTreeSet::new();
        let (offset, value) = found.iter().find(|(_, value)| !seen.insert(*value))?;
        Some(format!("{TOPIC}-{partition}@{offset} has {value} a second time"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::mirrors::state::Point;

    fn stop(offset: Offset, aborted: Vec<(i64, Offset)>) -> Stop {
        let (at, aborted_count) = (Point { offset, epoch: 0 }, aborted.len());
        Stop { at, own_epoch: 1, source_end: None, aborted, aborted_count, is_sealed: true }
    }

    #[test]
    fn a_stop_at_once_loses_exactly_the_named_records() {
        let mut book = Book::new(Diary::new(false));
        for (offset, producer_id) in [(0, 7), (1, 8), (2, 7)] {
            let batch = book.draft(producer_id, 1);
            book.enter((0, offset), batch, Fate::Visible, Instant::now());
        }
        book.apply(0, &stop(2, vec![(8, 1)]));
        let is_wrong = |found: &[(Offset, &str)]| {
            let found = found.iter().map(|(offset, value)| (*offset, (*value).to_owned()));
            book.difference(0, &found.collect()).is_some()
        };
        assert!(!is_wrong(&[(0, "7/0")]));
        assert!(is_wrong(&[]), "a record before the stop is lost");
        assert!(is_wrong(&[(0, "7/0"), (1, "8/1")]), "an aborted record is there");
        assert!(is_wrong(&[(0, "7/0"), (5, "7/0")]), "a record is there twice");
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_in_order_may_only_miss_the_last_writes() {
        for (ends, is_wrong) in [([1, 1], false), ([1, 0], false), ([0, 0], false), ([0, 1], true)]
        {
            let (diary, asked_at) = (Diary::new(false), Instant::now());
            let mut book = Book::new(diary.clone());
            for partition in 0..2 {
                tokio::time::sleep(Duration::from_millis(1)).await;
                let batch = book.draft(7, 1);
                book.enter((partition, 0), batch, Fate::Visible, Instant::now());
            }
            book.check_order(&ends.map(|end| stop(end, Vec::new())), asked_at, true);
            assert_eq!(diary.has_findings(), is_wrong, "{ends:?}");
        }
    }
}
