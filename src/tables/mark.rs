//! The writers' progress, which each of their commits stores in a property of the table. Pure.
//!
//! The summary of a snapshot would not do: it is gone when another engine has compacted the table and expired it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use vltava_protocol::tables::Count;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, PartitionId};

/// The kind of a table, which is fixed when it begins.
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

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The table's folder, which tells it from any other table of its name.
    pub(crate) folder: String,
    /// The sequence number of the last commit.
    pub(crate) sequence: i64,
    /// The sequence number of the newest snapshot that a writer has expired.
    pub(crate) expired: i64,
    pub(crate) positions: BTreeMap<PartitionId, Position>,
    pub(crate) rejected: Count,
    pub(crate) missed: Count,
    pub(crate) diverged: Count,
    /// The tags that are masked in all rows; none before the first row.
    pub(crate) masked: Option<BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "Kind::is_plain")]
    pub(crate) kind: Kind,
    /// The number of partitions with which it began. Later ones began empty, so all their offsets belong into it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) partitions: Option<PartitionId>,
    /// For last values: a time as of which no row had an unread tombstone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) current_at: Option<Millis>,
    /// For last values: the first reason why a row may be outdated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stale: Option<String>,
}

impl Mark {
    /// Whether it differs from `earlier` by more than new leaders. An election alone is not worth a commit to every
    /// table, and a copy of the disks would take over the quiet tables by merely starting.
    pub(crate) fn has_news(&self, earlier: &Self) -> bool {
        let [now, before] = [self, earlier].map(|mark| {
            let mut mark = Self { partitions: None, current_at: None, ..mark.clone() };
            mark.positions.values_mut().for_each(|position| position.leader = 0);
            mark
        });
        now != before
    }
}

/// How far a partition is in the table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The next offset.
    pub(crate) offset: Offset,
    /// The leader epoch of the last record, and the offset after the table's last record of an earlier one.
    pub(crate) epoch: Option<(LeaderEpoch, Offset)>,
    /// The epoch of the leader that has sent it. An earlier leader may lack the record, and must not be believed.
    pub(crate) leader: LeaderEpoch,
    /// The offset and the timestamp of the first row of the last epoch. A cluster that runs from old disks uses epochs
    /// again, and only a record shows that.
    pub(crate) witness: Option<(Offset, Millis)>,
}

impl Position {
    /// Moves past a record.
    pub(crate) fn pass(&mut self, offset: Offset, timestamp: Millis, epoch: LeaderEpoch) {
        self.skip_to(offset + 1, epoch);
        if self.witness.map(|(at, _)| at) < self.epoch.map(|(_, first)| first) {
            self.witness = Some((offset, timestamp));
        }
    }

    /// Moves on to `offset`. The batch before it has this epoch.
    pub(crate) fn skip_to(&mut self, offset: Offset, epoch: LeaderEpoch) {
        if offset > self.offset {
            self.epoch =
                self.epoch.filter(|(last, _)| *last == epoch).or(Some((epoch, self.offset)));
            self.offset = offset;
        }
    }

    /// Goes back to a witness that the log of this `leader` lacks. Returns the number of offsets that it has lost.
    pub(crate) fn return_to_witness(&mut self, leader: LeaderEpoch) -> Offset {
        let offset = self.witness.map_or(self.offset, |(at, _)| at);
        // With the epoch, the next fetch tells whether the logs have parted even earlier.
        let epoch = self
            .epoch
            .filter(|(last, _)| *last <= leader)
            .map(|(last, first)| (last, first.min(offset)));
        std::mem::replace(self, Self { offset, epoch, leader, witness: None }).offset - offset
    }

    /// Goes back to where the log has other records than the table: its `epoch` ends at `end`. Returns the number of
    /// offsets that it has certainly lost. A compacted log may lack a whole epoch without a loss.
    pub(crate) fn diverge(&mut self, epoch: LeaderEpoch, end: Offset) -> Offset {
        let lost = (self.offset - end).max(0);
        let unknown = self.epoch.take().filter(|(last, _)| *last > epoch);
        self.offset = unknown.map_or(self.offset, |(_, first)| first).min(end);
        self.witness.take_if(|(at, _)| *at >= self.offset);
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
