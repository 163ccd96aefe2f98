//! How far a group is behind in a partition: in records, and in time.
//!
//! The time is the age of the first record that the group has not read, by the timestamp of its batch. One read of 61
//! bytes finds it, and a group that stands still costs none. Only for partitions that this node leads, since it does
//! not know the end of others.

use std::collections::HashMap;

use crate::clock::Clock;
use crate::log::manager::LogManager;
use crate::log::view::PartitionView;
use crate::partition::table::PartitionTable;
use crate::types::{Millis, Offset, TopicPartition};
use crate::wire::records::BatchHeader;

/// How long one scrape may read batches. What groups have not read for long is no longer in memory, and a scrape that
/// waits for the disk too often is given up.
const READ_MS: Millis = 100;

/// When the records were written that groups have to read next, as far as the last scrape knew it.
pub(super) type Written = HashMap<(TopicPartition, Offset), Millis>;

/// A group's distance from the end of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lag {
    pub(super) records: Offset,
    /// None where it is not known: the log is at rest, the record is gone, or there has been no time to read it.
    pub(super) ms: Option<Millis>,
}

/// The lags at one scrape.
pub(super) struct Lags<'a> {
    table: &'a PartitionTable,
    logs: &'a LogManager,
    clock: &'a Clock,
    until: Millis,
    before: Written,
    written: &'a mut Written,
}

impl<'a> Lags<'a> {
    pub(super) fn new(
        table: &'a PartitionTable,
        logs: &'a LogManager,
        clock: &'a Clock,
        written: &'a mut Written,
    ) -> Self {
        let until = clock.monotonic() + READ_MS;
        Self { table, logs, clock, until, before: std::mem::take(written), written }
    }

    /// The lag of a group whose next record is at `offset`.
    pub(super) fn of(&mut self, at: &TopicPartition, offset: Offset) -> Option<Lag> {
        let replica = self.table.find(at).filter(|replica| replica.leads())?;
        let records = (super::committed_end(&replica, self.logs)? - offset).max(0);
        if records == 0 {
            return Some(Lag { records, ms: Some(0) });
        }
        let view = replica.open_view().filter(|view| view.log_start_offset() <= offset);
        let written = view.and_then(|view| self.written_at(&view, offset));
        Some(Lag { records, ms: written.map(|written| (self.clock.now() - written).max(0)) })
    }

    fn written_at(&mut self, view: &PartitionView, offset: Offset) -> Option<Millis> {
        let at = (view.topic_partition().clone(), offset);
        let known = self.written.get(&at).or_else(|| self.before.get(&at)).copied();
        let has_time = || self.clock.monotonic() < self.until;
        let written = known.or_else(|| has_time().then(|| written_at(view, offset)).flatten())?;
        self.written.insert(at, written);
        Some(written)
    }
}

/// The timestamp of the batch with the record at `offset`.
fn written_at(view: &PartitionView, offset: Offset) -> Option<Millis> {
    // Damage, or an offset that retention has deleted: the consumer will notice.
    let read = view.read(offset, 1, true, view.high_watermark()).ok()?;
    let (slice, mut header) = (read.slices.first()?, [0; BatchHeader::SIZE]);
    slice.file.read_at(&mut header, slice.position).ok()?;
    let timestamp = BatchHeader::parse(&header).ok()??.max_timestamp;
    (timestamp >= 0).then_some(timestamp)
}
