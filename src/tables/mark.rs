//! The writers' progress, which each of their commits stores in a property of the table. Pure.
//!
//! It cannot be kept in the summary of a snapshot, which is lost when another engine compacts the
//! table and expires that snapshot.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use vltava_protocol::tables::Count;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, PartitionId};

/// Once the reasons why a table may be stale are so long, it notes no further ones.
const STALE_BYTES_MAX: usize = 1_000;

/// The kind of a table, which is fixed when the table is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// A row for each record, without partitions, and with the types that release 0.3.0 gave its columns.
    #[default]
    Plain,
    /// A row for each record, in the partition of the day on which the table got it.
    Daily,
    /// A row for each key.
    Last,
}

impl Kind {
    fn is_plain(&self) -> bool {
        *self == Self::Plain
    }
}

/// How far a table has been written, and what its writers have noticed on the way.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The URL of the table's folder, which distinguishes it from any other table of its name.
    pub(crate) folder: String,
    /// The sequence number of the last commit.
    pub(crate) sequence: i64,
    /// The sequence number of the newest snapshot that a writer has expired.
    pub(crate) expired: i64,
    pub(crate) positions: BTreeMap<PartitionId, Position>,
    /// The records whose rows have an error, because they did not fit into typed columns.
    pub(crate) rejected: Count,
    /// The offsets that the topic deleted before they were read.
    pub(crate) missed: Count,
    /// The offsets that are in the table, but that the topic has lost since.
    pub(crate) diverged: Count,
    /// The tags that are masked in all rows; `None` before the first row.
    pub(crate) masked: Option<BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "Kind::is_plain")]
    pub(crate) kind: Kind,
    /// The number of partitions that the topic had when the table began. Partitions that were added
    /// later began empty, so all their offsets belong in the table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) partitions: Option<PartitionId>,
    /// In a table of last values: a time up to which all tombstones have been read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) current_at: Option<Millis>,
    /// In a table of last values: the reasons why it may differ from its source, with `; ` between them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stale: Option<String>,
    /// While a table is filled again for a new mask: the next offsets that it had before.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) refill_ends: BTreeMap<PartitionId, Offset>,
}

impl Mark {
    /// Adds a reason why a table of last values may differ from its source, unless it has that one.
    pub(crate) fn note_stale(&mut self, why: &str) {
        match &mut self.stale {
            None => self.stale = Some(why.to_owned()),
            Some(reasons) if reasons.contains(why) || reasons.len() >= STALE_BYTES_MAX => {}
            Some(reasons) => *reasons += &format!("; {why}"),
        }
    }

    pub(crate) fn stale_reasons(&self) -> impl Iterator<Item = &str> {
        self.stale.iter().flat_map(|reasons| reasons.split("; "))
    }

    /// Removes the reasons that `has_ended` accepts.
    pub(crate) fn end_stale(&mut self, has_ended: impl Fn(&str) -> bool) {
        // A full list may lack further reasons, and only an operator can judge those.
        if self.stale.as_ref().is_some_and(|reasons| reasons.len() < STALE_BYTES_MAX) {
            let left =
                Vec::from_iter(self.stale_reasons().filter(|why| !has_ended(why))).join("; ");
            self.stale = (!left.is_empty()).then_some(left);
        }
    }

    /// Whether this mark differs from `earlier` by enough to be worth a commit.
    ///
    /// New leaders alone are not enough. Each election would cause a commit to every table, and a
    /// cluster that runs from a copy of the disks would take over idle tables by merely starting.
    pub(crate) fn has_news(&self, earlier: &Self) -> bool {
        let [now, before] = [self, earlier].map(|mark| {
            let mut mark = Self { partitions: None, current_at: None, ..mark.clone() };
            for position in mark.positions.values_mut() {
                position.leader = 0;
            }
            mark
        });
        now != before
    }
}

/// How much of a partition is in the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The next offset to read.
    pub(crate) offset: Offset,
    /// The leader epoch of the last record, and the offset that follows the table's last record of
    /// an earlier epoch.
    pub(crate) epoch: Option<(LeaderEpoch, Offset)>,
    /// The epoch of the leader that sent the last record. An earlier leader may lack that record,
    /// and must not be believed.
    pub(crate) leader: LeaderEpoch,
    /// The offset and the timestamp of the first row of the last epoch. A cluster that runs from
    /// old disks reuses epochs, and only the comparison of a record reveals that.
    pub(crate) witness: Option<(Offset, Millis)>,
}

impl Position {
    /// Moves past a record, which becomes the witness if it is the first of its epoch.
    pub(crate) fn pass(&mut self, offset: Offset, timestamp: Millis, epoch: LeaderEpoch) {
        self.skip_to(offset + 1, epoch);

        let witness_offset = self.witness.map(|(offset, _)| offset);
        let epoch_start = self.epoch.map(|(_, start)| start);
        if witness_offset < epoch_start {
            self.witness = Some((offset, timestamp));
        }
    }

    /// Moves on to `offset`. `epoch` is the leader epoch of the batch before that offset.
    pub(crate) fn skip_to(&mut self, offset: Offset, epoch: LeaderEpoch) {
        if offset > self.offset {
            if self.epoch.is_none_or(|(last, _)| last != epoch) {
                self.epoch = Some((epoch, self.offset));
            }
            self.offset = offset;
        }
    }

    /// Goes back to the witness, after the log of the leader with the epoch `leader` was found to
    /// lack it. Returns the number of offsets that the log has lost.
    pub(crate) fn return_to_witness(&mut self, leader: LeaderEpoch) -> Offset {
        let offset = self.witness.map_or(self.offset, |(offset, _)| offset);
        // With the epoch, the next fetch tells whether the logs have parted even earlier.
        let epoch = self
            .epoch
            .filter(|(last, _)| *last <= leader)
            .map(|(last, first)| (last, first.min(offset)));
        let lost = self.offset - offset;
        *self = Self { offset, epoch, leader, witness: None };
        lost
    }

    /// Goes back to where the log and the table diverge. `epoch` and `end` are the diverging epoch
    /// of a fetch response.
    ///
    /// Returns the number of offsets that the log has certainly lost. This can be less than the
    /// distance moved, because a compacted log may lack a whole epoch without a loss.
    pub(crate) fn diverge(&mut self, epoch: LeaderEpoch, end: Offset) -> Offset {
        let lost = (self.offset - end).max(0);
        let unknown_epoch = self.epoch.take().filter(|(last, _)| *last > epoch);
        self.offset = unknown_epoch.map_or(self.offset, |(_, first)| first).min(end);
        self.witness.take_if(|(offset, _)| *offset >= self.offset);
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::json::{encode, has_all};

    #[test]
    fn the_samples_of_all_releases_are_read_without_loss() {
        let again = |json: &str| encode(&serde_json::from_str::<Mark>(json).unwrap());
        vltava_testing::json::check_json("iceberg-progress", again, has_all);
    }
}
