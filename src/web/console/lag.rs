//! A group's lag: the records that it can still read, and two things that a difference of offsets hides. Pure.

use vltava_protocol::types::Offset;

/// The lag in one partition, or in several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lag {
    /// The unread records that are still there.
    pub(super) records: Offset,
    /// The records that were deleted before the group read them.
    pub(super) deleted: Offset,
    /// The number of partitions with records and without a commit.
    pub(super) uncommitted: usize,
}

impl Lag {
    /// Computes the lag in one partition from the group's committed offset and the partition's
    /// start and end offsets. Returns `None` if an offset that matters is unknown. `start` matters
    /// only for a group that [`is_behind`].
    pub(super) fn from_offsets(
        committed: Option<Offset>,
        start: Option<Offset>,
        end: Option<Offset>,
    ) -> Option<Self> {
        let end = end?;
        if !is_behind(committed, end) {
            return Some(Self::default());
        }
        let start = start?;
        let records = (end - committed.unwrap_or(start).max(start)).max(0);
        let deleted = committed.map_or(0, |committed| (start - committed).max(0));
        let is_uncommitted = committed.is_none() && records > 0;
        Some(Self { records, deleted, uncommitted: usize::from(is_uncommitted) })
    }

    pub(super) const fn plus(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_add(other.records),
            deleted: self.deleted.saturating_add(other.deleted),
            uncommitted: self.uncommitted + other.uncommitted,
        }
    }
}

/// Whether a partition that ends at `end` has had records that the group has not committed.
pub(super) fn is_behind(committed: Option<Offset>, end: Offset) -> bool {
    committed.unwrap_or(0) < end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_records_and_missing_commits_are_told_apart() {
        let lag = |committed, start, end| {
            Lag::from_offsets(committed, start, end)
                .map(|it| (it.records, it.deleted, it.uncommitted))
        };
        assert_eq!(lag(Some(10), Some(0), Some(100)), Some((90, 0, 0)));
        assert_eq!(lag(Some(10), Some(60), Some(100)), Some((40, 50, 0)));
        assert_eq!(lag(None, Some(60), Some(100)), Some((40, 0, 1)));
        assert_eq!(lag(None, Some(100), Some(100)), Some((0, 0, 0)));
        assert_eq!(lag(Some(100), None, Some(100)), Some((0, 0, 0)));
        assert_eq!((lag(Some(1), None, Some(9)), lag(Some(1), Some(0), None)), (None, None));
    }
}
