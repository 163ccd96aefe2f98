//! The *book* is the model of what the mirrored topic must contain, in a run with two clusters. It
//! has the acknowledged batches, knows what stopping the mirror may do to them, and lists the
//! records that have left the topic although nobody requested their deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use tokio::time::Instant;

use super::TOPIC;
use crate::counts::Event;
use crate::event_log::EventLog;
use crate::home::BEGINNING;
use vltava_protocol::clock::Clock;
use vltava_protocol::mirrors::state::Stop;
use vltava_protocol::types::{Millis, Offset, PartitionId};
use vltava_protocol::wire::records::BatchBuilder;

/// The number of keys that most records share.
/// The producer id of a batch without idempotence.
pub(super) const NO_PRODUCER_ID: i64 = -1;
const KEYS: usize = 16;

/// The partition and the first offset of a batch.
pub(crate) type BatchPosition = (PartitionId, Offset);

/// The batches of one history of the topic.
pub(super) type Entries = BTreeMap<BatchPosition, Entry>;

/// Whether a reader of committed records gets a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The batch has no transaction, or its commit was acknowledged.
    Visible,
    /// Nobody has asked to commit the batch's transaction, or stopping the mirror has aborted it.
    Hidden,
    /// The commit got no answer.
    Unknown,
    /// A later tombstone has deleted the batch's key.
    Deleted,
}

/// A batch that a producer is about to send.
#[derive(Clone)]
pub(crate) struct Batch {
    pub(crate) producer_id: i64,
    pub(crate) values: Vec<String>,
    /// The key that the batch's last record deletes, if that record is a tombstone.
    tombstone: Option<String>,
    timestamp: Millis,
    /// When the batch was created: no broker can have seen it earlier.
    made_at: Instant,
}

impl Batch {
    /// Moves the batch's timestamp back by `by_ms`.
    pub(super) const fn aged(mut self, by_ms: Millis) -> Self {
        self.timestamp -= by_ms;
        self
    }

    /// Encodes the batch for a producer with this epoch and sequence number.
    pub(crate) fn bytes(&self, epoch: i16, sequence: i32, is_transactional: bool) -> Bytes {
        let mut batch = BatchBuilder::new()
            .producer(self.producer_id, epoch, sequence)
            .transactional(is_transactional);
        for value in &self.values {
            batch.append(self.timestamp, Some(key_of(value).as_bytes()), Some(value.as_bytes()));
        }
        if let Some(key) = &self.tombstone {
            batch.append(self.timestamp, Some(key.as_bytes()), None);
        }
        batch.build()
    }
}

/// The key of the record with this value. A value that does not end with its number has a key of its own.
fn key_of(value: &str) -> String {
    let number = value.split_once('/').and_then(|(_, number)| number.parse::<usize>().ok());
    number.map_or_else(|| value.to_owned(), |number| (number % KEYS).to_string())
}

/// An acknowledged batch.
#[derive(Clone)]
pub(super) struct Entry {
    batch: Batch,
    fate: Fate,
    acknowledged_at: Instant,
}

/// The expected content of the mirrored topic.
pub(crate) struct Book {
    event_log: EventLog,
    /// The clock of all producers.
    pub(super) clock: Clock,
    is_compacted: bool,
    /// The batches that the cluster of the producers must have.
    entries: Entries,
    /// The committed records that the producers' cluster lacks, and that must be readable somewhere else.
    owed: BTreeMap<String, BatchPosition>,
    /// The number of record values generated so far. Each is sent in one batch only.
    value_count: usize,
}

impl Book {
    pub(super) fn new(event_log: EventLog, is_compacted: bool) -> Self {
        Self {
            event_log,
            clock: Clock::simulated(BEGINNING, 0),
            is_compacted,
            entries: Entries::new(),
            owed: BTreeMap::new(),
            value_count: 0,
        }
    }

    /// A batch of `count` new values.
    pub(crate) fn draft(&mut self, producer_id: i64, count: usize) -> Batch {
        let numbers = self.value_count..self.value_count + count;
        self.value_count += count;
        let values = numbers.map(|number| format!("{producer_id}/{number}")).collect();
        let timestamp = self.clock.now();
        let made_at = Instant::now();
        Batch { producer_id, values, tombstone: None, timestamp, made_at }
    }

    /// A batch of one new value with a key of its own, so that no later value replaces it.
    pub(crate) fn draft_with_unique_key(&mut self, producer_id: i64) -> Batch {
        let mut batch = self.draft(producer_id, 1);
        batch.values[0].push_str("/single");
        batch
    }

    /// A batch that deletes the key of `value`.
    pub(super) fn draft_tombstone(&mut self, value: &str) -> Batch {
        Batch { tombstone: Some(key_of(value)), ..self.draft(NO_PRODUCER_ID, 0) }
    }

    /// Records an acknowledged batch.
    pub(crate) fn enter(
        &mut self,
        position: BatchPosition,
        batch: Batch,
        fate: Fate,
        now: Instant,
    ) {
        self.event_log.count(Event::MirroredWrite, batch.values.len());
        if let Some(old) = self.entries.get(&position) {
            self.event_log.report_violation(format!(
                "{TOPIC}-{}@{} is acknowledged for {:?}, and has {:?}",
                position.0, position.1, batch.values, old.batch.values
            ));
        }
        self.entries.insert(position, Entry { batch, fate, acknowledged_at: now });
    }

    /// Records the outcome of the transaction that wrote the batches at `positions`.
    pub(crate) fn decide(&mut self, positions: &[BatchPosition], fate: Fate) {
        for position in positions {
            self.entries.entry(*position).and_modify(|entry| entry.fate = fate);
        }
    }

    /// Checks that a graceful stop, requested at `asked_at`, has lost nothing that was acknowledged
    /// in time, and has aborted no transaction.
    ///
    /// The source confirmed its end offsets later than `asked_at`, and later than any mirrored
    /// batch was made. Everything that was acknowledged until then must have been mirrored too.
    /// Without `is_in_order` the stop itself has reported that producers went on, and only
    /// `asked_at` counts.
    pub(super) fn check_graceful_stop(&self, stops: &[Stop], asked_at: Instant, is_in_order: bool) {
        let is_mirrored =
            |&(partition, offset): &BatchPosition| offset < stops[partition as usize].at.offset;
        let confirmed_after = self
            .entries
            .iter()
            .filter(|(position, _)| is_in_order && is_mirrored(position))
            .map(|(_, entry)| entry.batch.made_at)
            .fold(asked_at, Ord::max);

        let lost = self.entries.iter().find(|(position, entry)| {
            !is_mirrored(position) && entry.acknowledged_at < confirmed_after
        });
        if let Some(((partition, offset), _)) = lost {
            self.event_log.report_violation(format!(
                "a graceful stop loses {TOPIC}-{partition}@{offset}, which was acknowledged in time"
            ));
        }
        if stops.iter().any(|stop| stop.aborted_count > 0) {
            self.event_log
                .report_violation(format!("a graceful stop aborts transactions: {stops:?}"));
        }
    }

    /// Updates the expected batches by the losses that the mirror's stop reports for a partition, and no others.
    pub(super) fn apply_stop(&mut self, partition: PartitionId, stop: &Stop) {
        let lost = self.entries.range((partition, stop.at.offset)..(partition + 1, 0));
        self.event_log
            .count(Event::NamedLoss, lost.map(|(_, entry)| entry.batch.values.len()).sum());
        self.event_log.count(Event::NamedAbort, stop.aborted_count);

        self.owe(|position| position.0 == partition && position.1 >= stop.at.offset);
        self.entries.retain(|position, _| position.0 != partition || position.1 < stop.at.offset);

        for &(producer_id, first) in &stop.aborted {
            let later = self.entries.range_mut((partition, first)..(partition + 1, 0));
            for (_, entry) in later.filter(|(_, entry)| entry.batch.producer_id == producer_id) {
                entry.fate = Fate::Hidden;
            }
        }
    }

    /// The acknowledged batches that the topic is expected to have.
    pub(super) fn entries(&self) -> Entries {
        self.entries.clone()
    }

    /// Forgets each partition's batches from its offset in `ends` on: the operator has destroyed
    /// their last copy.
    pub(super) fn forget_from(&mut self, ends: &[Offset]) {
        self.entries.retain(|(partition, offset), _| *offset < ends[*partition as usize]);
    }

    /// Replaces the expected batches by `entries`, and returns the previous ones.
    pub(super) const fn swap(&mut self, entries: Entries) -> Entries {
        std::mem::replace(&mut self.entries, entries)
    }

    /// Like `swap`, but permanent. The records from `starts` on that only the current history has must stay readable.
    pub(super) fn replace(&mut self, entries: Entries, starts: &[Offset]) -> Entries {
        self.owe(|(partition, offset)| *offset >= starts[*partition as usize]);
        for value in entries.values().flat_map(|entry| &entry.batch.values) {
            self.owed.remove(value);
        }
        self.swap(entries)
    }

    /// Requires the records before these offsets to stay readable, although they may leave the topic.
    pub(super) fn owe_before(&mut self, ends: &[Offset]) {
        self.owe(|(partition, offset)| *offset < ends[*partition as usize]);
    }

    /// Requires the committed records of the selected batches to stay readable somewhere.
    fn owe(&mut self, is_selected: impl Fn(&BatchPosition) -> bool) {
        for (position, entry) in &self.entries {
            if entry.fate != Fate::Visible || !is_selected(position) {
                continue;
            }
            let (partition, first) = *position;
            let positions = (first..).map(|offset| (partition, offset));
            self.owed.extend(entry.batch.values.iter().cloned().zip(positions));
        }
    }

    /// The records of a partition that must stay readable, and are not among `found`.
    pub(super) fn missing(
        &self,
        partition: PartitionId,
        found: &[(Offset, String)],
    ) -> Vec<(Offset, String)> {
        let found_values: BTreeSet<_> = found.iter().map(|(_, value)| value).collect();
        let mut missing = Vec::new();
        for (value, &(owed_partition, owed_offset)) in &self.owed {
            if owed_partition != partition || found_values.contains(value) {
                continue;
            }
            let later =
                found.iter().filter(|(offset, _)| *offset > owed_offset).map(|(_, value)| value);
            if !self.is_replaced(value, later) {
                missing.push((owed_offset, value.clone()));
            }
        }
        missing
    }

    /// Whether compaction may remove `value` because one of the `later` values has the same key.
    fn is_replaced<'a>(&self, value: &str, mut later: impl Iterator<Item = &'a String>) -> bool {
        self.is_compacted && later.any(|other| key_of(other) == key_of(value))
    }

    /// Compares the expected batches of a partition with all records that a `read_committed` reader
    /// has `found` there, and describes the first difference. Only the records at the offsets
    /// `required` must be present. No value may occur twice. A batch's `fate` says whether the
    /// reader must get it (`Visible`), must not (`Hidden`), or whether a tombstone has deleted its
    /// key.
    pub(super) fn difference(
        &self,
        partition: PartitionId,
        found: &BTreeMap<Offset, String>,
        required: Range<Offset>,
    ) -> Option<String> {
        for ((_, first), entry) in self.entries.range((partition, 0)..(partition + 1, 0)) {
            for (offset, value) in (*first..).zip(&entry.batch.values) {
                let later = || found.range(offset..).map(|(_, value)| value);
                let wrong = match (found.get(&offset), entry.fate) {
                    (Some(other), _) if other != value => format!("has {other} instead of {value}"),
                    (Some(_), Fate::Hidden) => format!("shows {value}, which is not committed"),
                    // A deleted value may stay as long as its tombstone does, which is read as an
                    // empty value.
                    (Some(_), Fate::Deleted) if !later().any(String::is_empty) => {
                        format!("shows {value}, which is deleted")
                    }
                    (None, Fate::Visible)
                        if required.contains(&offset) && !self.is_replaced(value, later()) =>
                    {
                        format!("lacks {value}, whose deletion nobody has requested")
                    }
                    _ => continue,
                };
                return Some(format!("{TOPIC}-{partition}@{offset} {wrong}"));
            }
        }

        // Tombstones all have the empty value, and so may repeat.
        let mut seen = BTreeSet::new();
        for (offset, value) in found.iter().filter(|(_, value)| !value.is_empty()) {
            let is_new = seen.insert(value);
            if !is_new {
                return Some(format!("{TOPIC}-{partition}@{offset} has {value} a second time"));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use vltava_protocol::mirrors::state::Point;

    fn stop(offset: Offset, aborted: Vec<(i64, Offset)>) -> Stop {
        let at = Point { offset, epoch: 0 };
        let aborted_count = aborted.len();
        Stop { at, own_epoch: 1, source_end: None, aborted, aborted_count, is_sealed: true }
    }

    #[test]
    fn a_failover_loses_exactly_the_reported_records() {
        let mut book = Book::new(EventLog::new(false), false);
        for (offset, producer_id) in [(0, 7), (1, 8), (2, 7)] {
            let batch = book.draft(producer_id, 1);
            book.enter((0, offset), batch, Fate::Visible, Instant::now());
        }
        book.apply_stop(0, &stop(2, vec![(8, 1)]));
        let is_wrong = |found: &[(Offset, &str)]| {
            let found = found.iter().map(|(offset, value)| (*offset, (*value).to_owned()));
            book.difference(0, &found.collect(), 0..Offset::MAX).is_some()
        };
        assert!(!is_wrong(&[(0, "7/0")]));
        assert!(is_wrong(&[]), "a record before the stop is lost");
        assert!(is_wrong(&[(0, "7/0"), (1, "8/1")]), "an aborted record is there");
        assert!(is_wrong(&[(0, "7/0"), (5, "7/0")]), "a record is there twice");
        assert_eq!(book.missing(0, &[]), [(2, "7/2".to_owned())]);
        assert_eq!(book.missing(0, &[(2, "7/2".to_owned())]), []);
    }

    #[test]
    fn compaction_may_remove_only_replaced_and_deleted_values() {
        let mut book = Book::new(EventLog::new(false), true);
        let first = book.draft(7, 1);
        let doomed = book.draft_with_unique_key(7);
        book.enter((0, 0), first, Fate::Visible, Instant::now());
        book.enter((0, 1), doomed, Fate::Deleted, Instant::now());
        let is_wrong = |found: &[(Offset, &str)]| {
            let found = found.iter().map(|(offset, value)| (*offset, (*value).to_owned()));
            book.difference(0, &found.collect(), 0..Offset::MAX).is_some()
        };
        assert!(!is_wrong(&[(5, "7/16")]));
        assert!(!is_wrong(&[(0, "7/0"), (1, "7/1/single"), (2, "")]));
        assert!(is_wrong(&[(5, "7/17")]), "a key is gone");
        assert!(is_wrong(&[(0, "7/0"), (1, "7/1/single")]), "a tombstone was missed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_graceful_stop_may_only_miss_the_last_writes() {
        for (ends, is_wrong) in [([1, 1], false), ([1, 0], false), ([0, 0], false), ([0, 1], true)]
        {
            let event_log = EventLog::new(false);
            let asked_at = Instant::now();
            let mut book = Book::new(event_log.clone(), false);
            for partition in 0..2 {
                tokio::time::sleep(Duration::from_millis(1)).await;
                let batch = book.draft(7, 1);
                book.enter((partition, 0), batch, Fate::Visible, Instant::now());
            }
            book.check_graceful_stop(&ends.map(|end| stop(end, Vec::new())), asked_at, true);
            assert_eq!(event_log.has_findings(), is_wrong, "{ends:?}");
        }
    }
}
