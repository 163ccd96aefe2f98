//! The result of a count of keys, and the sentences that say how far it can be trusted. Pure.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use super::tally::{HeavyKey, Weight};
use vltava_protocol::extensions::header::is_masked;
use vltava_protocol::text::counted;
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::records::Record;

/// How far the figures of a report can be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Accuracy {
    /// They are those of all records that were there when the count began.
    Exact,
    /// They are exact for the records that were read, but these are not all.
    Sample,
    /// They are not even exact for the records that were read.
    Estimate,
}

/// The sums over all records that were read.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Sums {
    /// All records, those without a key and the aborted ones included.
    total: Weight,
    /// The same for each partition.
    partitions: BTreeMap<PartitionId, Weight>,
    without_key: Weight,
    aborted: Weight,
    tombstones: u64,
    /// The records of which the broker has hidden something from this user.
    masked: u64,
}

impl Sums {
    /// Adds a record, and returns whether it also counts for a key.
    pub(super) fn add(
        &mut self,
        partition: PartitionId,
        record: &Record<'_>,
        is_aborted: bool,
    ) -> bool {
        self.total.add(record);
        self.partitions.entry(partition).or_default().add(record);
        self.masked += u64::from(is_masked(record));

        if is_aborted {
            self.aborted.add(record);
            return false;
        }
        if record.key.is_none() {
            self.without_key.add(record);
            return false;
        }
        self.tombstones += u64::from(record.value.is_none());
        true
    }
}

/// How many offsets there were when the count began, and how many of them it reads.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Offsets {
    /// All offsets of the chosen partitions.
    pub(super) all: u64,
    /// Those from the first open transaction of a partition on.
    pub(super) undecided: u64,
    /// Those that the count has set out to read.
    pub planned: u64,
    /// Those that it has passed.
    pub read: u64,
}

/// What a count has found so far.
#[derive(Debug)]
pub struct Report {
    /// The keys with the most records, the heaviest first.
    pub by_records: Vec<HeavyKey>,
    /// The keys with the most bytes, the heaviest first.
    pub by_bytes: Vec<HeavyKey>,
    pub(super) offsets: Offsets,
    pub(super) sums: Sums,
    pub(super) key_count: usize,
    /// The most by which the weight of any key is too low.
    pub(super) missed: Weight,
}

impl Report {
    /// All records that were read.
    pub const fn total(&self) -> Weight {
        self.sums.total
    }

    const fn has_forgotten_keys(&self) -> bool {
        self.missed.records > 0
    }

    const fn accuracy(&self) -> Accuracy {
        if self.has_forgotten_keys() || self.sums.masked > 0 {
            Accuracy::Estimate
        } else if self.offsets.read < self.offsets.all {
            Accuracy::Sample
        } else {
            Accuracy::Exact
        }
    }

    /// The sentence that says what was read, and whether the answer is exact.
    pub fn headline(&self) -> String {
        let Offsets { all, read, .. } = self.offsets;
        let records = counted(self.sums.total.records, "record");
        let keys = if self.has_forgotten_keys() {
            "more keys than fit into memory".to_owned()
        } else {
            counted(self.key_count, "key")
        };
        let extent = if read < all {
            format!("Only {read} of {all} offsets were read")
        } else {
            "Everything was read".to_owned()
        };
        let accuracy = match self.accuracy() {
            Accuracy::Exact => "Exact",
            Accuracy::Sample => "A sample",
            Accuracy::Estimate if read < all => "An estimate from a sample",
            Accuracy::Estimate => "An estimate",
        };
        format!("{accuracy}. {extent}: {records} with {keys}.")
    }

    /// Sentences on what limits the figures, and on the records that no key accounts for.
    pub fn remarks(&self) -> Vec<String> {
        let Sums { total, partitions, without_key, aborted, tombstones, masked } = &self.sums;
        let share = |part: &Weight| {
            let percent = 100.0 * part.bytes as f64 / total.bytes.max(1) as f64;
            format!("{}, and {percent:.1} % of the bytes", counted(part.records, "record"))
        };

        let mut remarks = Vec::new();
        if self.has_forgotten_keys() {
            let records = counted(self.missed.records, "record");
            remarks.push(format!(
                "Each key may have up to {records} and {} bytes more than were counted, so one \
                 that is not listed may be that much heavier than the last in a list. A single \
                 partition or the newest records have fewer keys.",
                self.missed.bytes
            ));
        }
        if *masked > 0 {
            remarks.push(format!(
                "Masked for this user: {}. Their stored sizes differ, and keys may be pseudonyms.",
                counted(masked, "record")
            ));
        }
        if self.offsets.undecided > 0 {
            let offsets = counted(self.offsets.undecided, "offset");
            remarks.push(format!("Not read, because a transaction is open: the newest {offsets}."));
        }

        let largest = partitions.iter().max_by_key(|(_, weight)| weight.bytes);
        if let Some((partition, weight)) = largest
            && partitions.len() > 1
        {
            // A sample takes as many offsets from a small partition as from a large one.
            let is_whole = self.offsets.read >= self.offsets.all;
            let claim = if is_whole { "is the largest" } else { "has the most of what was read" };
            remarks.push(format!("Partition {partition} {claim}: {}.", share(weight)));
        }
        if without_key.records > 0 {
            remarks.push(format!("Without a key: {}.", share(without_key)));
        }
        if aborted.records > 0 {
            remarks.push(format!("Aborted, and counted for no key: {}.", share(aborted)));
        }
        if *tombstones > 0 {
            remarks.push(format!("Counted for their keys: {}.", counted(tombstones, "tombstone")));
        }
        remarks
    }

    /// The report as JSON. `rows` has an object for each of [`Self::heavy_keys`] that shows the key
    /// itself. The figures are added to it.
    pub fn json(&self, mut rows: Vec<Value>) -> Value {
        for (heavy, row) in self.heavy_keys().zip(&mut rows) {
            row["keySize"] = heavy.key_size.into();
            row["records"] = heavy.weight.records.into();
            row["bytes"] = heavy.weight.bytes.into();
            row["partition"] = heavy.partition.into();
            row["offset"] = heavy.offset.into();
        }
        let by_bytes = rows.split_off(self.by_records.len().min(rows.len()));

        let mut report = json!(self.sums);
        report["accuracy"] = json!(self.accuracy());
        report["headline"] = self.headline().into();
        report["remarks"] = self.remarks().into();
        report["offsets"] = json!(self.offsets);
        report["keys"] = json!((!self.has_forgotten_keys()).then_some(self.key_count));
        report["missed"] = json!(self.missed);
        report["byRecords"] = rows.into();
        report["byBytes"] = by_bytes.into();
        report
    }

    /// The keys of both lists: first those by records, then those by bytes.
    pub fn heavy_keys(&self) -> impl Iterator<Item = &HeavyKey> {
        self.by_records.iter().chain(&self.by_bytes)
    }
}
