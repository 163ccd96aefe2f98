//! The reasons why a topic may differ from its table, and the pace at which a capture mends them. Pure.
//!
//! A [`Doubt`] is about the past, and is stored until a repair. A [`Flaw`] is in the present: while it
//! lasts, not even a repair keeps the topic equal.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::postgres::Oid;
use vltava_protocol::types::Millis;

/// After a repair that the capture has begun itself, the table rests for so many times as long as that
/// has taken, and at least for so long.
const REST_FACTOR: Millis = 4;
const REST_MIN_MS: Millis = 5_000;
const REST_MAX_MS: Millis = 24 * 3_600_000;
/// A check's finding is a surprise, so it is reported for so long before its repair begins.
const FINDING_SHOWN_MS: Millis = 30_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Doubt {
    MissedChanges,
    DifferentRows,
    ChangedColumns,
    MissingValue,
    OlderRecords,
    OtherTopic,
    SkippedTruncation,
    DifferentTable,
    // Release 0.5.0 knows only those above.
    ChangedKey,
    ChangedPartitions,
    ChangedType,
    LostValue,
    MovedKeys,
    Rewritten,
    SharedKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Flaw {
    Gone,
    LackingOperations,
    LateKey,
    LooseKey,
    NoKey,
    UnloggedPartition,
    UntoldKey,
}

impl Doubt {
    /// Continues a sentence that begins with the table's name.
    pub(crate) const fn words(self) -> &'static str {
        match self {
            Self::ChangedColumns => "has other columns than when its older rows were written",
            Self::ChangedKey => "has another key than when its older rows were written",
            Self::ChangedPartitions => "has lost a partition, or has got one with rows",
            Self::ChangedType => "has a type that was altered",
            Self::DifferentRows => "differs from its topic, as a check has found",
            Self::DifferentTable => "may differ from its Iceberg table, but not from its topic",
            Self::LostValue => "has a value that its record cannot hold, such as a numeric NaN",
            Self::MovedKeys => "has a topic that has got more partitions, so its keys have moved",
            Self::MissedChanges => "may have had changes that the capture has missed",
            Self::MissingValue => "has a placeholder for a large value",
            Self::OlderRecords => "has begun in a topic that already had records",
            Self::OtherTopic => "was renamed, or its topic was replaced",
            Self::Rewritten => "was rewritten or truncated without any event",
            Self::SharedKey => "may have had two rows with the same deferrable key",
            Self::SkippedTruncation => "was truncated, and the settings leave that out",
        }
    }

    /// Whether it also matters for a topic that is no copy, but a history of changes.
    pub(crate) const fn always_matters(self) -> bool {
        matches!(self, Self::MissedChanges | Self::DifferentRows)
    }

    /// Whether the capture may repair the table by itself for this. An Iceberg table may lack rows
    /// because they were erased, and a value would only be lost again.
    pub(crate) const fn is_mendable(self) -> bool {
        !matches!(self, Self::DifferentTable | Self::LostValue)
    }
}

impl Flaw {
    /// Continues a sentence that begins with the table's name.
    pub(crate) const fn words(self) -> &'static str {
        match self {
            Self::Gone => {
                "was dropped or renamed, or has left the publication, and its topic keeps its rows \
                 (if a table has this name, publish or exclude it, or delete the topic first)"
            }
            Self::LackingOperations => {
                "is in a publication that leaves changes out (publish all operations first)"
            }
            Self::LateKey => {
                "had no key when its topic was created, so that is no copy (delete the topic first)"
            }
            Self::LooseKey => "has a key that several rows can share (give it a primary key first)",
            Self::NoKey => "has no key for its records (give it a primary key first)",
            Self::UnloggedPartition => {
                "has an unlogged or a foreign partition (make that logged, or detach it first)"
            }
            Self::UntoldKey => {
                "has changes that do not tell their keys (give it and each of its partitions \
                 REPLICA IDENTITY FULL first)"
            }
        }
    }

    /// Whether a new snapshot could not replace the table's records.
    pub(crate) const fn bars_repair(self) -> bool {
        matches!(self, Self::LateKey | Self::NoKey)
    }
}

/// Keeps a table whose doubts return from being read without a pause.
#[derive(Default)]
pub(crate) struct Pace(BTreeMap<Oid, Rest>);

#[derive(Default)]
struct Rest {
    /// The beginning of the repair that is under way.
    began_at: Option<Millis>,
    /// The length of the last rest, and its end.
    length_ms: Millis,
    until: Millis,
}

impl Pace {
    /// Returns whether a repair of the table may begin `now`, and notes it if so.
    pub(crate) fn try_begin(&mut self, oid: Oid, now: Millis) -> bool {
        let rest = self.0.entry(oid).or_default();
        if now < rest.until {
            return false;
        }
        rest.began_at = Some(now);
        true
    }

    /// Notes that a table's turn has come. The time in which other tables were read does not count.
    pub(crate) fn note_turn(&mut self, oid: Oid, now: Millis) {
        if let Some(began_at) = self.0.get_mut(&oid).and_then(|rest| rest.began_at.as_mut()) {
            *began_at = now;
        }
    }

    /// Notes the end of a snapshot. One that has not helped doubles the rest.
    pub(crate) fn note_end(&mut self, oid: Oid, now: Millis, has_helped: bool) {
        let Some(rest) = self.0.get_mut(&oid) else { return };
        let Some(began_at) = rest.began_at.take() else { return };
        let least_ms = if has_helped { 0 } else { 2 * rest.length_ms };
        rest.length_ms =
            (REST_FACTOR * (now - began_at)).max(least_ms).clamp(REST_MIN_MS, REST_MAX_MS);
        rest.until = now + rest.length_ms;
    }

    pub(crate) fn note_finding(&mut self, oid: Oid, now: Millis) {
        let rest = self.0.entry(oid).or_default();
        rest.until = rest.until.max(now + FINDING_SHOWN_MS);
    }

    /// Forgets the tables that `is_kept` refuses.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(Oid) -> bool) {
        self.0.retain(|oid, _| is_kept(*oid));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_rests_longer_after_a_long_repair_and_after_one_that_has_not_helped() {
        let mut pace = Pace::default();
        let mut now = 0;
        let mut rest_after = |duration_ms, has_helped| {
            assert!(pace.try_begin(1, now));
            let ended_at = now + duration_ms;
            pace.note_end(1, ended_at, has_helped);
            now = (ended_at..).step_by(1_000).find(|time| pace.try_begin(1, *time)).unwrap();
            (now - ended_at) / 1_000
        };
        let repairs = [(10, true), (60_000, true), (10, true), (10, false), (10, false)];
        assert_eq!(repairs.map(|(ms, helps)| rest_after(ms, helps)), [5, 240, 5, 10, 20]);
    }
}
