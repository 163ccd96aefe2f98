//! Whether a group keeps up in one partition. Pure.
//!
//! Brokers see only commits, so a consumer that reads each record at once still has the lag of its commit interval.
//! What counts is where a commit lands, and how long the oldest uncommitted record has waited.

use std::time::Duration;

use vltava_protocol::types::{Millis, Offset};

/// How long a record may wait for its commit. Consumers commit every 5 s by default, Kafka Streams every 30 s, and
/// Kafka Connect every 60 s.
pub const PATIENCE: Duration = Duration::from_secs(65);
/// A commit may leave out the records of this last stretch of time, because the consumer is still
/// processing them.
const IN_WORK_MS: Millis = 5_000;

/// The offsets of a partition at one time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    /// The time since the watch began.
    pub(super) at_ms: Millis,
    pub(super) committed: Option<Offset>,
    pub(super) stable: Offset,
    pub(super) end: Offset,
}

/// All that a watch has seen of one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Reading {
    /// The member that reads the partition, as `client at host`.
    pub(super) owner: Option<String>,
    /// The samples, oldest first.
    pub(super) samples: Vec<Sample>,
    /// The first offset of the partition.
    pub(super) start: Offset,
    /// The records before this offset have waited too long, by their timestamps.
    pub(super) old_until: Offset,
    /// Offsets with only transaction markers and aborted records. Many clients never commit past these.
    pub(super) void: std::ops::Range<Offset>,
}

/// The records that were read and written from one commit to a later one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    pub(super) read: Offset,
    pub(super) written: Offset,
    pub(super) over_ms: Millis,
}

impl Reading {
    pub(super) fn first(&self) -> Sample {
        self.samples.first().copied().unwrap_or_default()
    }

    pub(super) fn last(&self) -> Sample {
        self.samples.last().copied().unwrap_or_default()
    }

    /// The first offset that a consumer could still read at the time of `sample`.
    fn position_at(&self, sample: Sample) -> Offset {
        let offset = sample.committed.unwrap_or(0).max(self.start);
        if self.void.contains(&offset) { self.void.end } else { offset }
    }

    /// The first offset that the group has yet to commit.
    pub(super) fn position(&self) -> Offset {
        self.position_at(self.last())
    }

    /// The number of records that the group can still read. Without a committed offset, all records count.
    pub(super) fn lag(&self) -> Offset {
        (self.last().end - self.position()).max(0)
    }

    /// The number of records that were deleted before the group committed them.
    pub(super) fn deleted(&self) -> Offset {
        self.last().committed.map_or(0, |committed| (self.start - committed).max(0))
    }

    /// By how many offsets the group has advanced during the watch.
    pub(super) fn read(&self) -> Offset {
        self.position() - self.position_at(self.first())
    }

    /// By how many offsets the log has grown during the watch.
    pub(super) fn written(&self) -> Offset {
        self.last().end - self.first().end
    }

    /// The samples that show a new commit.
    pub(super) fn commits(&self) -> impl Iterator<Item = Sample> {
        let pairs = self.samples.windows(2);
        pairs.filter(|pair| pair[0].committed != pair[1].committed).map(|pair| pair[1])
    }

    /// Whether the group has read up to an open transaction, and no further.
    pub(super) fn is_at_transaction(&self) -> bool {
        self.lag() > 0 && self.position() == self.last().stable
    }

    /// Whether the group's latest commit had all but the newest records.
    pub(super) fn keeps_up(&self) -> bool {
        let commit = self.commits().last().unwrap_or(self.first());
        let before = self.samples.iter().rfind(|sample| sample.at_ms <= commit.at_ms - IN_WORK_MS);
        self.position() >= before.map_or(self.first().stable, |sample| sample.stable)
    }

    /// Whether a record has waited for its commit for longer than `patience_ms`.
    pub(super) fn is_overdue(&self, patience_ms: Millis) -> bool {
        if self.last().at_ms >= patience_ms {
            return self.position() < self.first().stable;
        }
        // Producers choose the timestamps. If those of new records are old too, they prove nothing.
        self.position() < self.old_until && self.old_until <= self.first().end
    }

    /// Measures from the first commit to the last. Returns `None` until they are far enough apart:
    /// a rate over any other span would depend on where the commits happen to fall.
    pub(super) fn pace(&self) -> Option<Pace> {
        let first = self.commits().next()?;
        let last =
            self.commits().last().filter(|sample| sample.at_ms - first.at_ms >= IN_WORK_MS)?;
        Some(Pace {
            read: last.committed? - first.committed?,
            written: last.end - first.end,
            over_ms: last.at_ms - first.at_ms,
        })
    }
}
