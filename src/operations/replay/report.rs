//! Counts what has become of the matching records, and says it in words. Pure.

use serde::{Deserialize, Serialize};

use crate::search::Findings;
use vltava_protocol::text::counted;
use vltava_protocol::types::{Millis, Offset, PartitionId};

/// A record that is to be copied, shortened for people.
#[derive(Debug, Serialize, Deserialize)]
pub struct Sample {
    /// Its partition in the source.
    pub partition: PartitionId,
    /// Its offset there.
    pub offset: Offset,
    pub timestamp: Millis,
    /// The beginning of its key, as text.
    pub key: Option<String>,
    /// The beginning of its value, as text.
    pub value: Option<String>,
}

/// The outcome of the steps so far.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The committed records that match, and are not masked.
    pub(super) chosen: u64,
    /// Those of them that a preview would copy.
    pub ready: u64,
    /// Those that this run has copied.
    pub copied: u64,
    /// The tombstones among the chosen records.
    pub(super) tombstones: u64,
    /// The matches that belong to aborted transactions.
    pub(super) aborted: u64,
    /// The matches that can only be read with masked fields.
    pub(super) masked: u64,
    /// The first records that a preview would copy.
    pub samples: Vec<Sample>,
    pub(super) findings: Findings,
}

impl Report {
    /// The chosen records that other runs have copied.
    pub const fn copied_before(&self) -> u64 {
        self.chosen.saturating_sub(self.ready.saturating_add(self.copied))
    }

    /// Whether the conditions could be tested, and all committed matches can be copied.
    pub fn is_whole(&self) -> bool {
        self.masked == 0 && !self.findings.is_incomplete() && !self.findings.has_absent_name()
    }

    /// What the counts of ready and copied records leave unsaid.
    pub fn notes(&self) -> Vec<String> {
        let counts = [
            (self.tombstones, "Tombstones, which delete their keys in a compacted topic"),
            (self.aborted, "Left out, because their transaction was aborted"),
            (self.masked, "Left out, because a copy would lack the fields that are masked for you"),
        ];
        let mut notes = Vec::new();
        for (count, what) in counts {
            if count > 0 {
                notes.push(format!("{what}: {}.", counted(count, "record")));
            }
        }
        notes.extend(self.findings.notes());
        notes
    }
}
