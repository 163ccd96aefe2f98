//! The outline of the metadata log: its start, its end, and the first offset of each epoch. Decisions need no more of
//! the log, and never its bytes.
//!
//! ```text
//!   oldest snapshot     latest snapshot        epochs: (3, 0) (4, 40) (7, 90)
//!         ▼                   ▼
//!   ......├───────────────────┼──────────────────┤           a fetcher at (offset 60, epoch 4) agrees with us;
//!       start                                   end          one at (60, 5) has other records: it is told where
//!                                                            our largest epoch up to 5 ends, (90, 4)
//! ```

use vltava_protocol::types::{LeaderEpoch, Offset};

/// A position with the epoch of the record before it: names a snapshot, or the end of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OffsetAndEpoch {
    /// The offset after the last record.
    pub offset: Offset,
    /// The epoch of the last record before `offset`.
    pub epoch: LeaderEpoch,
}

impl OffsetAndEpoch {
    /// `offset` after records of `epoch`.
    pub const fn new(offset: Offset, epoch: LeaderEpoch) -> Self {
        Self { offset, epoch }
    }
}

/// How a fetcher's position compares with the leader's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compared {
    /// The leader's log holds everything that the fetcher's does.
    Same,
    /// The fetcher must truncate its log to this position.
    Diverging(OffsetAndEpoch),
    /// The records that the fetcher lacks are only in this snapshot.
    Snapshot(OffsetAndEpoch),
}

/// The metadata log's start, end, epochs and snapshots, without its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// All records before this offset are synced.
    pub synced: Offset,
    /// Each epoch with its first offset, ascending.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The oldest and the latest snapshot.
    pub snapshots: Option<(OffsetAndEpoch, OffsetAndEpoch)>,
}

impl Shape {
    /// Asserts the invariants of every log.
    pub(crate) fn assert_invariants(&self) {
        assert!(
            self.start <= self.end,
            "the log's end {} is before its start {}",
            self.end,
            self.start
        );
        assert!(
            self.synced <= self.end,
            "the synced offset {} is beyond the log's end {}",
            self.synced,
            self.end
        );

        let mut pairs = self.epochs.iter().zip(self.epochs.iter().skip(1));
        let are_ascending = pairs.all(|((epoch, start), (next_epoch, next_start))| {
            epoch < next_epoch && start <= next_start
        });
        debug_assert!(
            self.epochs.last().is_none_or(|&(_, start)| start <= self.end),
            "an epoch starts after the end of the log"
        );
        debug_assert!(
            self.snapshots.is_none_or(|(oldest, latest)| oldest <= latest),
            "the oldest snapshot is newer than the latest"
        );
        debug_assert!(are_ascending, "the epochs are not in ascending order: {:?}", self.epochs);
    }

    /// The epoch of the last record, or of the snapshot in its place; 0 for a log that never held any.
    pub(crate) fn last_epoch(&self) -> LeaderEpoch {
        let snapshot = self.snapshots.map_or(0, |(_, latest)| latest.epoch);
        self.epochs.last().map_or(snapshot, |&(epoch, _)| epoch)
    }

    /// The end of the log with its epoch.
    pub(crate) fn end(&self) -> OffsetAndEpoch {
        OffsetAndEpoch::new(self.end, self.last_epoch())
    }

    /// Appends `count` records of `epoch`, and returns the offset of the first.
    pub(crate) fn append(&mut self, epoch: LeaderEpoch, count: Offset) -> Offset {
        debug_assert!(count > 0, "an append must have at least one record");
        debug_assert!(
            epoch >= self.last_epoch(),
            "cannot append epoch {epoch} after epoch {}",
            self.last_epoch()
        );
        let first = self.end;
        if self.epochs.last().is_none_or(|&(last, _)| last < epoch) {
            self.epochs.push((epoch, first));
        }
        self.end += count;
        first
    }

    /// Removes the records from `offset` on.
    pub(crate) fn truncate(&mut self, offset: Offset) {
        self.epochs.retain(|&(_, start)| start < offset);
        self.end = self.end.min(offset);
        self.synced = self.synced.min(offset);
    }

    /// Removes the records before `offset`.
    pub(crate) fn advance_start(&mut self, offset: Offset) {
        self.start = self.start.max(offset);
        let keep = self.epochs.iter().rposition(|&(_, start)| start <= offset).unwrap_or(0);
        self.epochs.drain(..keep);
        if let Some((_, start)) = self.epochs.first_mut() {
            *start = (*start).max(offset);
        }
    }

    /// Empties the log, which restarts at the end of `snapshot`.
    pub(crate) fn restart_at(&mut self, snapshot: OffsetAndEpoch) {
        *self = Self {
            start: snapshot.offset,
            end: snapshot.offset,
            synced: snapshot.offset,
            epochs: Vec::new(),
            snapshots: Some((snapshot, snapshot)),
        };
    }

    /// Returns the largest epoch of this log that is not above `epoch`, with its end offset.
    fn epoch_end(&self, epoch: LeaderEpoch) -> OffsetAndEpoch {
        match self.epochs.iter().rposition(|&(known, _)| known <= epoch) {
            Some(index) => {
                let end = self.epochs.get(index + 1).map_or(self.end, |&(_, next)| next);
                OffsetAndEpoch::new(end, self.epochs[index].0)
            }
            // The log may begin before the first known epoch: after a restart it begins with a whole segment again.
            None => OffsetAndEpoch::new(
                self.epochs.first().map_or(self.start, |&(_, first)| first),
                self.snapshots.map_or(0, |(oldest, _)| oldest.epoch.min(epoch)),
            ),
        }
    }

    /// Compares this log with that of a fetcher, which ends at `position` (KIP-595, KIP-630). A
    /// *cleaned* log is one whose first records were deleted after a snapshot.
    ///
    /// The fetcher needs the latest snapshot, or has diverged and must truncate its log, or has a
    /// prefix of this log (`Same`).
    pub(crate) fn compare(&self, position: OffsetAndEpoch) -> Compared {
        let OffsetAndEpoch { offset, epoch } = position;

        if let Some((oldest, latest)) = self.snapshots {
            let needs_deleted_records = offset < self.start || epoch < oldest.epoch;
            // An empty log gets the snapshot even if all records are here, because that is faster.
            let is_empty = offset == 0 && latest.offset != 0;
            // At the log's start, the fetcher's last record must be of the oldest snapshot's epoch.
            let differs_at_start = offset == self.start && self.start != 0 && epoch != oldest.epoch;
            if needs_deleted_records || is_empty || differs_at_start {
                return Compared::Snapshot(latest);
            }
        }

        // The fetcher diverges if it has an epoch that this log lacks, or more records of an epoch.
        // At the start of a cleaned log, its last record is not here, so its epoch cannot be found.
        let end = self.epoch_end(epoch);
        let is_at_cleaned_start = offset == self.start && offset != 0;
        let has_unknown_epoch = end.epoch != epoch && !is_at_cleaned_start;
        if has_unknown_epoch || end.offset < offset {
            Compared::Diverging(end)
        } else {
            Compared::Same
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape() -> Shape {
        let mut shape = Shape::default();
        shape.append(1, 10);
        shape.append(3, 10);
        shape
    }

    #[test]
    fn a_fetcher_continues_diverges_or_needs_a_snapshot() {
        let at = OffsetAndEpoch::new;
        let mut log = shape();
        assert_eq!(log.compare(at(0, 0)), Compared::Same);
        assert_eq!(log.compare(at(10, 1)), Compared::Same);
        assert_eq!(log.compare(at(20, 3)), Compared::Same);
        assert_eq!(log.compare(at(12, 1)), Compared::Diverging(at(10, 1)));
        assert_eq!(log.compare(at(12, 2)), Compared::Diverging(at(10, 1)));
        assert_eq!(log.compare(at(21, 3)), Compared::Diverging(at(20, 3)));
        assert_eq!(log.compare(at(5, 4)), Compared::Diverging(at(20, 3)));
        log.snapshots = Some((at(0, 0), at(0, 0)));
        assert_eq!(log.compare(at(0, 0)), Compared::Same, "formatting's snapshot is no substitute");
        log.snapshots = Some((at(0, 0), at(18, 3)));
        assert_eq!(log.compare(at(0, 0)), Compared::Snapshot(at(18, 3)), "quicker than the log");
        assert_eq!(log.compare(at(10, 1)), Compared::Same);
        log.snapshots = Some((at(15, 3), at(18, 3)));
        log.advance_start(15);
        assert_eq!(log.epochs, [(3, 15)]);
        assert_eq!(log.compare(at(15, 3)), Compared::Same);
        for behind in [at(0, 0), at(10, 1), at(15, 1), at(14, 3)] {
            assert_eq!(log.compare(behind), Compared::Snapshot(at(18, 3)), "{behind:?}");
        }
    }

    #[test]
    fn records_of_a_forgotten_epoch_are_no_divergence() {
        let at = OffsetAndEpoch::new;
        let mut log = shape();
        log.append(4, 10);
        log.snapshots = Some((at(20, 3), at(20, 3)));
        log.advance_start(20);
        assert_eq!(log.epochs, [(4, 20)]);
        log.start = 10;
        assert_eq!(log.compare(at(20, 3)), Compared::Same);
        assert_eq!(log.compare(at(15, 3)), Compared::Same);
        assert_eq!(log.compare(at(22, 3)), Compared::Diverging(at(20, 3)));
    }

    #[test]
    fn truncation_drops_later_epochs() {
        let mut log = shape();
        log.synced = 20;
        log.truncate(10);
        assert_eq!((log.end(), log.synced), (OffsetAndEpoch::new(10, 1), 10));
        log.restart_at(OffsetAndEpoch::new(40, 7));
        assert_eq!((log.start, log.end()), (40, OffsetAndEpoch::new(40, 7)));
        assert_eq!(log.append(8, 1), 40);
    }
}
