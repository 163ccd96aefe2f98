//! The records that clients know of: each offset of a partition has one value for ever, and each value one offset.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::clients::OUTPUT;
use crate::event_log::EventLog;
use vltava_protocol::types::{Offset, TopicPartition};

/// The records of one partition.
#[derive(Default)]
struct Records {
    by_offset: BTreeMap<Offset, String>,
    offsets: BTreeMap<String, Offset>,
    /// Somebody has asked to delete the records below this offset.
    deleted: Offset,
    /// The offsets of the records in an object that the object store has lost. They may be missing.
    excused: Range<Offset>,
    /// The offsets at which a power failure has left a gap in a log.
    gaps: BTreeSet<Offset>,
}

/// The records that clients know of, by partition.
pub(super) struct KnownRecords {
    event_log: EventLog,
    partitions: BTreeMap<TopicPartition, Records>,
    /// The values in transactions that a client has asked to commit.
    decided: BTreeSet<String>,
}

impl KnownRecords {
    pub(super) const fn new(event_log: EventLog) -> Self {
        Self { event_log, partitions: BTreeMap::new(), decided: BTreeSet::new() }
    }

    /// Records that a client is about to commit a transaction with this value.
    pub(super) fn expect_commit(&mut self, value: &str) {
        self.decided.insert(value.to_owned());
    }

    /// Notes a record that a `read_committed` consumer has seen, so its transaction cannot be open. If it was aborted,
    /// the record is missing at the end, and its value is at another offset.
    pub(super) fn learn_committed(
        &mut self,
        tp: &TopicPartition,
        offset: Offset,
        value: &str,
        how: &str,
    ) {
        if tp.topic == OUTPUT && !self.decided.contains(value) {
            self.event_log
                .report_violation(format!("{tp}: {value} was {how}, and nobody has committed it"));
        }
        self.learn(tp, offset, value, how);
    }

    /// Notes a record that was acknowledged to a producer, or that a consumer has seen, and checks
    /// it against what is known. `how` tells in a finding how the record was learned.
    pub(super) fn learn(&mut self, tp: &TopicPartition, offset: Offset, value: &str, how: &str) {
        let records = self.partitions.entry(tp.clone()).or_default();
        match records.by_offset.entry(offset) {
            Entry::Occupied(known) if known.get() != value => {
                let known = known.get();
                self.event_log.report_violation(format!(
                    "{tp}@{offset} was {known}, and is {value} as {how}"
                ));
            }
            Entry::Occupied(_) => return,
            Entry::Vacant(slot) => {
                slot.insert(value.to_owned());
            }
        }

        if let Some(other) = records.offsets.insert(value.to_owned(), offset)
            && other != offset
        {
            self.event_log
                .report_violation(format!("{tp} has {value} at {other} and at {offset}, as {how}"));
        }
    }

    /// Checks that `found`, all records of a partition, has each known record that may not be
    /// missing, and that the records of each producer are in order.
    pub(super) fn compare(&self, tp: &TopicPartition, found: &BTreeMap<Offset, String>) {
        let Some(records) = self.partitions.get(tp) else { return };
        // Records may be missing below `deleted`, where a client has asked for their deletion, and
        // in `excused`, whose object the simulated object store has lost.
        let lost = records
            .by_offset
            .range(records.deleted..)
            .find(|(offset, _)| !found.contains_key(offset) && !records.excused.contains(offset));
        if let Some((offset, value)) = lost {
            self.event_log.report_violation(format!("{tp}@{offset}: {value} is lost"));
        }

        // Each value is `PRODUCER/NUMBER`. A producer sends one batch after the other, so its
        // numbers must rise with the offsets.
        let mut latest: BTreeMap<&str, u64> = BTreeMap::new();
        for (offset, value) in found {
            let (name, number) = value.split_once('/').unwrap_or_default();
            let Ok(number) = number.parse::<u64>() else {
                self.event_log
                    .report_violation(format!("{tp}@{offset}: nobody has sent {value:?}"));
                continue;
            };
            let previous_number = latest.insert(name, number);
            if previous_number.is_some_and(|previous| previous >= number) {
                self.event_log
                    .report_violation(format!("{tp}@{offset}: {value} comes after a later record"));
            }
        }
    }

    /// Checks that all records of a partition without transactions and compaction have consecutive offsets.
    pub(super) fn check_gaps(&self, tp: &TopicPartition, found: &BTreeMap<Offset, String>) {
        let mut next = 0;
        for &offset in found.keys() {
            let expected = self.next_readable(tp, next);
            let is_allowed =
                self.partitions.get(tp).is_some_and(|records| records.gaps.contains(&expected));
            if expected < offset && !is_allowed {
                self.event_log
                    .report_violation(format!("{tp} has a gap from {expected} to {offset}"));
                return;
            }
            next = offset + 1;
        }
    }

    /// Records that a client is about to request the deletion of the records below `offset`.
    pub(super) fn delete(&mut self, tp: &TopicPartition, offset: Offset) {
        let records = self.partitions.entry(tp.clone()).or_default();
        records.deleted = records.deleted.max(offset);
    }

    /// The first offset of a partition that nobody has asked to delete.
    pub(super) fn first_undeleted(&self, tp: &TopicPartition) -> Offset {
        self.partitions.get(tp).map_or(0, |records| records.deleted)
    }

    /// The offsets of the known records of a partition that nobody has asked to delete.
    pub(super) fn undeleted_offsets(&self, tp: &TopicPartition) -> impl Iterator<Item = Offset> {
        self.partitions
            .get(tp)
            .into_iter()
            .flat_map(|records| records.by_offset.range(records.deleted..))
            .map(|(offset, _)| *offset)
    }

    /// Allows these records to be missing, because the store is about to lose their object.
    pub(super) fn excuse(&mut self, tp: &TopicPartition, offsets: Range<Offset>) {
        self.partitions.entry(tp.clone()).or_default().excused = offsets;
    }

    /// Allows a gap from `offset` on: a log that has lost these records keeps its later ones. This excuses no record
    /// that another disk had.
    pub(super) fn allow_gap(&mut self, tp: TopicPartition, offset: Offset) {
        self.partitions.entry(tp).or_default().gaps.insert(offset);
    }

    /// Whether a record was in the object that the store has lost.
    pub(super) fn is_excused(&self, tp: &TopicPartition, offset: Offset) -> bool {
        self.partitions.get(tp).is_some_and(|records| records.excused.contains(&offset))
    }

    /// The first offset in the object that the object store has lost, if it has lost one.
    pub(super) fn first_excused(&self, tp: &TopicPartition) -> Option<Offset> {
        self.partitions.get(tp)?.excused.clone().next()
    }

    /// The first offset from `offset` on that must be readable.
    pub(super) fn next_readable(&self, tp: &TopicPartition, offset: Offset) -> Offset {
        let Some(Records { deleted, excused, .. }) = self.partitions.get(tp) else {
            return offset;
        };
        let offset = offset.max(*deleted);
        if excused.contains(&offset) { excused.end } else { offset }
    }

    /// The offset after the last known record of a partition.
    pub(super) fn end(&self, tp: &TopicPartition) -> Offset {
        let last = self.partitions.get(tp).and_then(|known| known.by_offset.last_key_value());
        last.map_or(0, |(offset, _)| offset + 1)
    }

    /// The number of records that are known.
    pub(super) fn len(&self) -> usize {
        self.partitions.values().map(|records| records.by_offset.len()).sum()
    }
}
