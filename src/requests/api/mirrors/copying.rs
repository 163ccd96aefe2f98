//! The steps of a fetcher for one partition: compares its log with the source's, moves its end, appends.

use bytes::Bytes;

use super::checking::{Flaw, OFFSETS, sound_part};
use super::fetching::Job;
use super::leading::{Halt, Led};
use super::machine;
use crate::api::context::Context;
use crate::client::Connection;
use crate::client::mirrors::state::Point;
use crate::error::ErrorCode;
use crate::log::Log;
use crate::types::{LeaderEpoch, Millis, NONE, Offset};
use crate::wire::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use crate::wire::messages::offset_for_leader_epoch::EpochEndOffset;

/// How far the leader epoch is raised above the source's, so that not each election there needs a report.
const EPOCH_LEAD: LeaderEpoch = 10;
/// The times in ListOffsets that stand for the start and the end of a log.
const EARLIEST: Millis = -2;
const LATEST: Millis = -1;

/// The problem that an error code of the source stands for.
pub(super) fn check(code: i16) -> Result<(), Halt> {
    match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        code => Err(Halt::Problem(format!("The source answers {}.", code.name()))),
    }
}

/// The end of a log that may be fetched into, from a broker of the cluster `cluster`.
pub(super) async fn locate(job: &Job, cluster: Option<&str>) -> Result<Point, Halt> {
    let led = &job.led;
    if cluster.is_some_and(|cluster| cluster != led.mirror.source_cluster) {
        return Err(Halt::Problem("The source's leader is of another cluster.".to_owned()));
    }
    led.progress.lock().source_epoch = Some(job.source_epoch);
    if job.source_epoch >= LeaderEpoch::MAX / 2 - EPOCH_LEAD {
        return Err(
            led.fail(format!("The source's leader epoch {} is too high.", job.source_epoch))
        );
    }
    if job.source_epoch >= led.leader_epoch {
        return Err(led.raise(job.source_epoch + EPOCH_LEAD));
    }
    led.with_log(|_, log| {
        let offset = log.log_end_offset();
        let epoch = log.view().epochs().epoch_for_offset(offset - 1);
        Ok(Point { offset, epoch: epoch.unwrap_or(NONE) })
    })
    .await
}

/// Cuts a log that ends at `at`, if the source has lost its last records in an unclean election.
pub(super) async fn agree(
    context: &Context,
    job: &Job,
    at: Point,
    answer: &EpochEndOffset,
) -> Result<(), Halt> {
    check(answer.error_code)?;
    if job.source_epoch < at.epoch && !job.led.mirror.source_topic.is_zero() {
        // The id says that it is the same topic. So a former leader answers, which is cut off from its controller.
        let text = "The source names a leader that is older than the mirrored records.";
        return Err(Halt::Problem(text.to_owned()));
    }
    if job.source_epoch < at.epoch {
        return Err(job.led.fail(format!(
            "The source's leader epoch {} is below {} of the mirrored records: its topic is another one.",
            job.source_epoch, at.epoch
        )));
    }
    if answer.end_offset < 0 || answer.leader_epoch < 0 {
        // It knows no epochs. If it lacks records too, the fetch is out of range.
        return Ok(());
    }
    let keep = Point { offset: answer.end_offset, epoch: answer.leader_epoch };
    let looking = job.led.with_log(move |_, log| {
        Ok(machine::cut_point(&log.view().epochs(), log.log_end_offset(), keep))
    });
    let offset = looking.await?;
    if offset >= at.offset {
        return Ok(());
    }
    tracing::warn!(partition = %job.led.replica.name, offset, end = at.offset,
        "the source has lost mirrored records: they are cut here too");
    Err(job.led.move_end(context, offset).await)
}

async fn source_offset(connection: &Connection, job: &Job, time: Millis) -> Result<Offset, Halt> {
    let name = &job.led.replica.name;
    let partition = ListOffsetsPartition {
        partition_index: name.partition,
        current_leader_epoch: job.source_epoch,
        timestamp: time,
        ..Default::default()
    };
    let (name, partitions) = (name.topic.clone(), vec![partition]);
    let topics = vec![ListOffsetsTopic { name, partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let response = connection.ask(&request).await.map_err(|it| Halt::Problem(it.to_string()))?;
    let answer = response.topics.first().and_then(|topic| topic.partitions.first());
    let answer = answer.ok_or(ErrorCode::UnknownServerError)?;
    check(answer.error_code).map(|()| answer.offset)
}

/// Moves a log that ends at `end`, outside of the source's.
pub(super) async fn realign(
    context: &Context,
    connection: &Connection,
    job: &Job,
    end: Offset,
) -> Result<Halt, Halt> {
    let start = source_offset(connection, job, EARLIEST).await?;
    if end < start && OFFSETS.contains(&start) {
        if end > 0 {
            tracing::warn!(partition = %job.led.replica.name, from = end, to = start,
                "the source has deleted records before they were mirrored");
        }
        return Ok(job.led.move_end(context, start).await);
    }
    match source_offset(connection, job, LATEST).await? {
        latest if (0..end).contains(&latest) => Ok(job.led.fail(format!(
            "The source's log ends at {latest}, before this one at {end}, and its epochs do not explain that."
        ))),
        _ => Err(ErrorCode::OffsetOutOfRange.into()),
    }
}

/// Deletes the records before the source's `start`, as far as they are committed.
pub(super) fn adopt_start(log: &mut Log, start: Offset) -> Result<(), Halt> {
    let start = start.min(log.view().high_watermark());
    if start > log.log_start_offset() {
        log.delete_records(start)?;
    }
    Ok(())
}

/// Appends the batches that were fetched for `end`, from a log between `start` and `source_end`. Returns the new end.
pub(super) fn append(
    led: &Led,
    log: &mut Log,
    (end, start, source_end): (Offset, Offset, Offset),
    records: &Bytes,
    now: Millis,
) -> Result<Offset, Halt> {
    if log.log_end_offset() != end {
        return Err(Halt::Problem("The log has changed during a fetch.".to_owned()));
    }
    let epoch = log.view().epochs().epoch_for_offset(end - 1).unwrap_or(NONE);
    // First, because on a full disk only deleted records make room.
    adopt_start(log, start)?;
    let (first, size) = match sound_part(records, Point { offset: end, epoch }, source_end) {
        Ok(Some(sound)) => sound,
        Ok(None) => return Ok(end),
        Err(Flaw::ForNow(why)) => return Err(Halt::Problem(why)),
        Err(Flaw::ForGood(why)) => return Err(led.fail(why)),
    };
    let records = &records.slice(..size);
    if first.base_offset < end {
        // The source's log may start within a batch (DeleteRecords). An empty log then begins with the whole batch.
        if log.log_start_offset() < end || first.last_offset() < end {
            return Err(led.fail(format!("The source's batches do not continue offset {end}.")));
        }
        log.truncate_fully_and_start_at(first.base_offset, now)?;
    }
    // Nobody in this cluster has what a leader may lack.
    log.accept_gap();
    if log.append_as_follower(records, led.leader_epoch - 1, now)?.is_none() {
        let epoch = first.partition_leader_epoch;
        return Err(
            led.fail(format!("The batch at {end} has the epoch {epoch}, above its leader's."))
        );
    }
    led.progress.lock().bytes += records.len() as u64;
    Ok(log.log_end_offset())
}
