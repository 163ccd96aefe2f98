//! A mirror fetcher's operations on the local log of one partition: finding its end offset, and appending batches.
//!
//! The fetcher copies batches from another cluster, the *source*, with their offsets and leader
//! epochs. A [`Halt`] interrupts it: for a retry, or to report a new state to the controller.

use bytes::Bytes;

use crate::checking::{Flaw, valid_prefix};
use crate::fetching::Job;
use crate::leading::{Halt, LedPartition};
use crate::masked::UNPACKED_MAX;
use vltava_log::Log;
use vltava_protocol::mirrors::state::Point;
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset};
use vltava_protocol::wire::records::{Batch, BatchBuilder, RecordsError, empty_batch};

/// How far the leader epoch is raised above the source's, so that not every election there needs a report to the
/// controller.
const EPOCH_LEAD: LeaderEpoch = 10;

/// Returns the end of the local log, after checking that it may fetch from this source leader.
/// `cluster` is that leader's cluster id.
///
/// The local leader epoch must be above the source's, so that this cluster's own batches will have
/// higher epochs than the mirrored ones. If it is not, a higher one is requested.
pub(super) async fn locate(job: &Job, cluster: Option<&str>) -> Result<Point, Halt> {
    let led = &job.led;
    if cluster.is_some_and(|cluster| cluster != led.mirror.source_cluster) {
        return Err(Halt::Problem("The source's leader belongs to another cluster.".to_owned()));
    }

    led.progress.lock().source_epoch = Some(job.source_epoch);
    if job.source_epoch >= LeaderEpoch::MAX / 2 - EPOCH_LEAD {
        return Err(
            led.fail(format!("The source's leader epoch {} is too high.", job.source_epoch))
        );
    }
    if job.source_epoch >= led.leader_epoch {
        return Err(led.request_new_epoch(job.source_epoch + EPOCH_LEAD));
    }

    led.with_log(|_, log| {
        let offset = log.log_end_offset();
        let epoch = log.view().epochs().epoch_for_offset(offset - 1);
        Ok(Point { offset, epoch: epoch.unwrap_or(NONE) })
    })
    .await
}

/// Appends the valid batches of `records`, which were fetched at the offset `end` from a log that
/// ends at `source_end`. Returns the new end of the local log.
pub(super) fn append(
    led: &LedPartition,
    log: &mut Log,
    end: Offset,
    source_end: Offset,
    records: &Bytes,
    now: Millis,
) -> Result<Offset, Halt> {
    if log.log_end_offset() != end {
        return Err(Halt::Problem("The log has changed during a fetch.".to_owned()));
    }

    let epoch = log.view().epochs().epoch_for_offset(end - 1).unwrap_or(NONE);
    let (first, size) = match valid_prefix(records, Point { offset: end, epoch }, source_end) {
        Ok(Some(valid)) => valid,
        Ok(None) => return Ok(end),
        Err(Flaw::Transient(why)) => return Err(Halt::Problem(why)),
        Err(Flaw::Permanent(why)) => return Err(led.fail(why)),
    };

    let mut records = records.slice(..size);
    if first.base_offset < end {
        // The source's log may start within a batch (DeleteRecords). An empty log then begins with
        // the rest of that batch. Any other log would get overlapping batches, so the partition
        // fails, and stays so until an operator allows it to be copied again.
        if log.log_start_offset() < end || first.last_offset() < end {
            let why = format!("The source's batches do not continue offset {end}.");
            let is_allowed = false;
            return Err(led.require_truncation(Point::NOTHING, &why, is_allowed));
        }
        records = without_deleted(&records, end)?;
        log.truncate_fully_and_start_at(first.base_offset, now)?;
    }

    // A log that has lost records to damage normally waits to get them from another replica. No
    // replica in this cluster has the records that the leader lacks, so go on with the gap.
    log.accept_gap();
    // Mirrored batches must have epochs below the local leader's, so that batches which this
    // cluster writes later have higher ones. The append returns `None` if the first batch breaks
    // that rule.
    let highest_epoch = led.leader_epoch - 1;
    if log.append_as_follower(&records, highest_epoch, now)?.is_none() {
        let epoch = first.partition_leader_epoch;
        return Err(
            led.fail(format!("The batch at {end} has the epoch {epoch}, above its leader's."))
        );
    }
    led.progress.lock().bytes += records.len() as u64;
    Ok(log.log_end_offset())
}

/// Returns the first batch of `records` without the records before `start`, which the source has
/// deleted. The batch keeps its offsets, as in a compaction.
pub(super) fn without_deleted(records: &Bytes, start: Offset) -> Result<Bytes, Halt> {
    let invalid = |error| Halt::Problem(format!("Invalid records from the source: {error}"));
    match Batch::parse(records).map_err(invalid)? {
        Some(batch) if batch.header().base_offset < start => {
            rest_of(&batch, start).map_err(invalid)
        }
        _ => Ok(records.clone()),
    }
}

fn rest_of(batch: &Batch<'_>, start: Offset) -> Result<Bytes, RecordsError> {
    // The new batch gets a valid checksum, which must not cover damage.
    batch.check_crc()?;
    let header = batch.header();
    let mut rest =
        BatchBuilder::like(header, header.codec()?.into()).last_offset(header.last_offset());
    let payload = batch.payload(UNPACKED_MAX)?;
    for record in payload.records() {
        let record = record?;
        if record.offset >= start {
            rest.append_record(&record);
        }
    }
    Ok(if rest.is_empty() { empty_batch(header) } else { rest.build() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_loses_only_the_records_that_the_source_has_deleted() {
        let mut whole = BatchBuilder::new().base_offset(10).producer(7, 0, 3);
        (0..4).for_each(|time| whole.append(time, None, Some(b"a")));
        let whole = whole.build();
        assert_eq!(without_deleted(&whole, 10).unwrap(), whole);

        let rest = without_deleted(&whole, 12).unwrap();
        let rest = Batch::parse(&rest).unwrap().unwrap();
        let payload = rest.payload(usize::MAX).unwrap();
        assert_eq!(Vec::from_iter(payload.records().map(|it| it.unwrap().offset)), [12, 13]);
        assert_eq!((rest.header().base_offset, rest.header().base_sequence), (10, 3));

        let mut damaged = whole.to_vec();
        *damaged.last_mut().unwrap() ^= 1;
        assert!(without_deleted(&damaged.into(), 12).is_err());
    }
}
