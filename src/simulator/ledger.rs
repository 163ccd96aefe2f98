//! Checks the compacted topic, called `ledger`. A reader of committed records must find no value of
//! an open or aborted transaction, and every committed value unless its key has a later one. A
//! tombstone may be removed too, but only together with all earlier values of its key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::counts::Event;
use crate::event_log::EventLog;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::Offset;

/// A record that was acknowledged. A tombstone has the empty value.
pub(super) struct Entry {
    pub(super) offset: Offset,
    pub(super) key: u8,
    pub(super) value: String,
}

/// The expected content of the compacted topic.
pub(super) struct Ledger {
    event_log: EventLog,
    /// The records of the transactions that a client has asked to commit, each with the number of its transaction.
    entries: BTreeMap<Offset, (Entry, usize)>,
    /// For each key, the offset of its last record in a transaction that a client has asked to commit.
    latest: BTreeMap<u8, Offset>,
    /// For each transaction that a client has asked to commit, whether it is known to be committed.
    committed: Vec<bool>,
}

impl Ledger {
    pub(super) const fn new(event_log: EventLog) -> Self {
        Self { event_log, entries: BTreeMap::new(), latest: BTreeMap::new(), committed: Vec::new() }
    }

    /// Records that a client is about to commit a transaction with these records. Returns its number.
    pub(super) fn expect_commit(&mut self, entries: Vec<Entry>) -> usize {
        let number = self.committed.len();
        self.committed.push(false);
        for entry in entries {
            let offset = entry.offset;
            let latest = self.latest.entry(entry.key).or_default();
            *latest = offset.max(*latest);
            if self.entries.insert(offset, (entry, number)).is_some() {
                self.event_log
                    .report_violation(format!("the ledger has acknowledged offset {offset} twice"));
            }
        }
        number
    }

    /// Records that the commit of a transaction was acknowledged.
    pub(super) fn confirm(&mut self, number: usize) {
        self.committed[number] = true;
    }

    /// Checks a record that `reader` has received. From now on its whole transaction counts as committed.
    pub(super) fn check_record(&mut self, reader: &str, offset: Offset, value: &str) {
        match self.entries.get(&offset) {
            Some((entry, number)) if entry.value == value => self.committed[*number] = true,
            _ => self.event_log.report_violation(format!(
                "{reader} finds {value:?} at {offset} of the ledger, which nobody has committed"
            )),
        }
    }

    /// Checks the records that `reader` has found in the offsets `range`: each must be committed,
    /// and a committed record may be missing only if it is a tombstone or may have been replaced.
    pub(super) fn check(&mut self, reader: &str, range: Range<Offset>, found: &[(Offset, String)]) {
        for (offset, value) in found {
            self.check_record(reader, *offset, value);
        }

        if let Some(entry) = self.absent(range, found).find(|entry| !self.may_be_compacted(entry)) {
            self.report_loss(reader, entry);
        }
    }

    /// Whether compaction may remove `entry`: its key may have a later value, or it is a tombstone.
    fn may_be_compacted(&self, entry: &Entry) -> bool {
        self.latest[&entry.key] > entry.offset || entry.value.is_empty()
    }

    /// Whether `entry` or a later record of its key is a tombstone.
    fn is_deleted(&self, entry: &Entry) -> bool {
        let mut later = self.entries.range(entry.offset..).map(|(_, (later, _))| later);
        later.any(|later| later.key == entry.key && later.value.is_empty())
    }

    /// Checks the records that `reader` has `found` in a whole log, which ends at `end`. This is
    /// stricter than `check`, because the log shows which later values are really there to replace
    /// a missing one.
    pub(super) fn check_whole(&mut self, reader: &str, end: Offset, found: &[(Offset, String)]) {
        for (offset, value) in found {
            self.check_record(reader, *offset, value);
        }

        let last = self.last_of_each_key(found);
        let lost = self.absent(0..end, found).filter(|entry| match last.get(&entry.key) {
            Some(last) => *last < entry.offset,
            None => !self.is_deleted(entry),
        });
        if let Some(entry) = lost.last() {
            self.report_loss(reader, entry);
        }
    }

    /// Counts the committed records that a whole log does not have any more.
    pub(super) fn count_compacted(&self, found: &[(Offset, String)]) {
        self.event_log.count(Event::CompactedRecord, self.absent(0..Offset::MAX, found).count());
    }

    /// The offsets of the records among `found` that compaction never removes.
    pub(super) fn last_values(&self, found: &[(Offset, String)]) -> Vec<Offset> {
        let last = self.last_of_each_key(found).into_values();
        last.filter(|offset| !self.entries[offset].0.value.is_empty()).collect()
    }

    /// The last offset of each key among `found`.
    fn last_of_each_key(&self, found: &[(Offset, String)]) -> BTreeMap<u8, Offset> {
        let entries = found.iter().filter_map(|(offset, _)| self.entries.get(offset));
        entries.map(|(entry, _)| (entry.key, entry.offset)).collect_map()
    }

    /// The offset after the last record that is known to be committed.
    pub(super) fn end(&self) -> Offset {
        let last = self.entries.values().rfind(|(_, number)| self.committed[*number]);
        last.map_or(0, |(entry, _)| entry.offset + 1)
    }

    /// The committed records of `range` that are not among `found`.
    fn absent(
        &self,
        range: Range<Offset>,
        found: &[(Offset, String)],
    ) -> impl Iterator<Item = &Entry> {
        let found: BTreeSet<Offset> = found.iter().map(|(offset, _)| *offset).collect();
        let entries = self.entries.range(range).map(|(_, known)| known);
        entries
            .filter(move |(entry, number)| {
                self.committed[*number] && !found.contains(&entry.offset)
            })
            .map(|(entry, _)| entry)
    }

    fn report_loss(&self, reader: &str, Entry { offset, key, value }: &Entry) {
        self.event_log.report_violation(format!(
            "{reader} lacks {value:?} at {offset} of the ledger, the last value of key {key}"
        ));
    }
}
