//! Compares logs with the source's before they are fetched: by their leader epochs, and by their last batches.
//!
//! Epochs alone prove nothing, because a source that was restored reuses its old epochs. A log that has more records
//! than its source, or different ones, may be the only place where they exist: the partition fails, unless the link is
//! set to follow such losses.
//!
//! The *source* is the cluster from which this one mirrors. A [`Halt`] interrupts the work on a
//! partition: it is either a problem that is retried, or a report of a new state, such as a
//! failure, to the controller. Where `Ok` holds a `Halt`, it is the report that was to be built.

use std::collections::BTreeMap;

use crate::asking::{self, Wanted, check, first_batch};
use crate::checking::{BatchComparison, compare_batches, is_copy, offset_after};
use crate::copying::locate;
use crate::fetching::Job;
use crate::leading::{Halt, LedPartition};
use crate::machine;
use crate::source::{self, Missing};
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_client::{ClientError, Connection};
use vltava_metadata::masks;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::link::FOLLOW_LOSSES;
use vltava_protocol::mirrors::state::Point;
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset, PartitionId, TopicIdPartition};
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use vltava_protocol::wire::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use vltava_protocol::wire::records::BatchHeader;
use vltava_requests::api::context::Context;
use vltava_runtime::faults::is_planted;

/// How long a source leader with an epoch below that of the mirrored records is assumed to be a stale leader, cut off
/// from its controller. After that, the source is assumed to have been restored.
const FORMER_LEADER_MS: Millis = 60_000;
/// The longest gap between two responses of a source leader presumed stale. A longer gap restarts its grace period.
const BREAK_MS: Millis = 10_000;

/// The result of comparing a local log's last batch with the source's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastBatch {
    /// The source has the same batch, or the local log has no records.
    Same,
    /// The source has a different batch, which compaction may explain, or the local log ends in a gap.
    Different,
    /// The source has answered with this error code.
    Error(i16),
    /// The source has not returned a batch.
    Unanswered,
}

/// A log that is being compared.
struct Pending {
    job: Job,
    /// The end of the local log.
    end: Point,
    /// The header of its last batch.
    header: Option<BatchHeader>,
    last: LastBatch,
}

impl Pending {
    /// Prepares the comparison of a partition: reads the end and the last batch of its local log.
    /// `cluster` is the cluster id that the source broker has reported.
    async fn new(job: Job, cluster: Option<&str>, now: Millis) -> Result<Self, Halt> {
        // Also halts the partition unless its leader epoch here is above the source's.
        let end = locate(&job, cluster).await?;
        let led = &job.led;

        // A log without records has no last batch that could differ.
        let mut header = None;
        let mut last = LastBatch::Same;
        if led.replica.view().await?.local_start_offset() < end.offset {
            // This reads the batch with the last offset, or nothing if the log ends in a gap.
            let bytes = led.replica.read_bytes(end.offset - 1, 0).await?;
            header = first_batch(&bytes).map(|batch| *batch.header());
            // Without a batch to ask the source about, the logs are compared more closely.
            last = if header.is_some() { LastBatch::Unanswered } else { LastBatch::Different };
            recall_caught_up(led, header, now);
        }

        // A deliberate bug, which the simulator must find: the last batches are not compared.
        if is_planted("mirror-trusts-epochs") {
            header = None;
            last = LastBatch::Same;
        }
        Ok(Self { job, end, header, last })
    }
}

/// Compares the local logs of `jobs` with the source's. Returns for each partition the offset at
/// which to fetch, or why it cannot be fetched. `cluster` is the source's cluster id.
pub(super) async fn compare(
    context: &Context,
    connection: &Connection,
    cluster: Option<&str>,
    jobs: Vec<Job>,
) -> Result<Vec<(TopicIdPartition, Result<Offset, Halt>)>, ClientError> {
    let mut results = Vec::new();
    let mut logs = Vec::new();
    for job in jobs {
        let id = job.led.replica.id;
        match Pending::new(job, cluster, context.clock.now()).await {
            Ok(pending) => logs.push(pending),
            Err(halt) => results.push((id, Err(halt))),
        }
    }

    let mut ends = epoch_ends(connection, &logs).await?;
    ask_last_batches(connection, &mut logs).await?;
    for log in logs {
        let replica = &log.job.led.replica;
        let answer = ends.remove(&(log.job.led.source_name().to_owned(), replica.name.partition));
        let agreed = check_agreement(context, connection, &log, answer).await;
        results.push((replica.id, agreed.map(|()| log.end.offset)));
    }
    Ok(results)
}

/// Asks the source where the last leader epoch of each local log ends there, with
/// OffsetForLeaderEpoch (Kafka 2.1 and later). Returns the answers by the source's topic name and
/// the partition. An empty log has no epoch, and is left out.
async fn epoch_ends(
    connection: &Connection,
    logs: &[Pending],
) -> Result<BTreeMap<(String, PartitionId), EpochEndOffset>, ClientError> {
    let mut topics = Vec::<OffsetForLeaderTopic>::new();
    let mut ends = BTreeMap::new();
    for Pending { job, end, .. } in logs.iter().filter(|log| log.end.epoch != NONE) {
        let name = job.led.source_name();
        // Neighbouring partitions of a topic share one entry of the request.
        if topics.last().is_none_or(|last| last.topic != name) {
            topics.push(OffsetForLeaderTopic { topic: name.to_owned(), ..Default::default() });
        }
        if let Some(last) = topics.last_mut() {
            last.partitions.push(OffsetForLeaderPartition {
                partition: job.led.replica.id.partition,
                current_leader_epoch: job.source_epoch,
                leader_epoch: end.epoch,
                ..Default::default()
            });
        }
    }

    if !topics.is_empty() {
        // The mirror asks as a consumer does, so it has no replica id.
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics, ..Default::default() };
        for topic in connection.ask(&request).await?.topics {
            for answer in topic.partitions {
                ends.insert((topic.topic.clone(), answer.partition), answer);
            }
        }
    }
    Ok(ends)
}

/// Fetches the source's batch at the last offset of each log, and notes in [`Pending::last`] how it
/// compares.
async fn ask_last_batches(
    connection: &Connection,
    logs: &mut [Pending],
) -> Result<(), ClientError> {
    let mut wanted = Vec::new();
    let mut asked = Vec::new();
    for Pending { job, end, header, last } in logs {
        let Some(header) = *header else { continue };
        wanted.push(Wanted { job, offset: end.offset - 1, size: header.size_in_bytes() });
        asked.push((header, last));
    }

    asking::batches(connection, &wanted, |index, answer| {
        let (ours, last) = &mut asked[index];
        **last = match answer {
            Ok(theirs) if is_copy(ours, theirs.header()) => LastBatch::Same,
            Ok(_) => LastBatch::Different,
            Err(code) => LastBatch::Error(code),
        };
    })
    .await
}

/// Succeeds if the source has the same records as the local log, at all offsets that the source
/// still has. `answer` says where the log's last epoch ends at the source.
///
/// If the source has other records, or has lost some, the error is the report for the controller.
async fn check_agreement(
    context: &Context,
    connection: &Connection,
    log: &Pending,
    answer: Option<EpochEndOffset>,
) -> Result<(), Halt> {
    let Pending { job, end, last, .. } = log;
    let mut shared_end = shared_by_epochs(job, *end, answer).await?;
    // A source leader whose epoch is below that of the mirrored records is assumed, for a while, to
    // be a former leader that has not noticed it yet. Each answer is noted, whatever its result.
    let older_for_ms = note_leader_epoch(context, job, end.epoch);
    let is_stale_leader = older_for_ms.is_some_and(|ms| ms < FORMER_LEADER_MS);

    // If the epochs agree, an identical last batch is proof enough.
    if shared_end >= end.offset {
        match *last {
            LastBatch::Same => return Ok(()),
            LastBatch::Unanswered => return Err(asking::no_batch(end.offset - 1)),
            // Either the source has deleted the local log's last offset, or its log is shorter.
            LastBatch::Error(code) if code == ErrorCode::OffsetOutOfRange.code() => {
                shared_end = shared_end.min(asking::offset(connection, job, LATEST).await?);
            }
            // Halts with the error.
            LastBatch::Error(code) => check(code)?,
            // The batches differ, which compaction may explain. The search below decides.
            LastBatch::Different => {}
        }
    }

    // Otherwise compare the batches in the part that the epochs say is shared.
    let diverges_at = match first_difference(context, connection, job, shared_end).await {
        // The epochs already show that the log is too long, so ignore the error. The log is
        // compared again after its truncation.
        Err(_) if shared_end < end.offset => None,
        searched => searched?,
    };
    match diverges_at {
        Some(offset) => {
            let why = format!("The source has other records from about offset {offset} on.");
            Err(report_divergence(context, connection, job, offset, &why).await?)
        }
        None if shared_end >= end.offset => Ok(()),
        // The source seems to lack records, but a newer leader may have them, so try again later.
        None if is_stale_leader => {
            let text = "The source's leader has an older epoch than the mirrored records.";
            Err(Halt::Problem(text.to_owned()))
        }
        None => Err(report_lost_tail(context, connection, job, shared_end..end.offset).await?),
    }
}

/// The offset up to which the local log, which ends at `end`, agrees with the source, judging by
/// leader epochs alone. `answer` says where the log's last epoch ends at the source.
async fn shared_by_epochs(
    job: &Job,
    end: Point,
    answer: Option<EpochEndOffset>,
) -> Result<Offset, Halt> {
    // An empty log has no epoch, and nothing to disagree about.
    if end.epoch == NONE {
        return Ok(end.offset);
    }
    let answer = answer.ok_or(ErrorCode::UnknownServerError)?;
    check(answer.error_code)?;

    // Without topic ids, only its lower epoch shows that the source's topic was created again.
    if job.source_epoch < end.epoch && job.led.mirror.source_topic.is_zero() {
        return Err(job.led.fail(format!(
            "The source's leader epoch {} is below {} of the mirrored records: its topic is another one.",
            job.source_epoch, end.epoch
        )));
    }

    let source_epoch_end = if answer.end_offset < 0 || answer.leader_epoch < 0 {
        // The source does not know the local log's last leader epoch, so it gives no end offset. Go
        // by the epoch of its leader alone.
        Point { offset: end.offset, epoch: job.source_epoch }
    } else {
        Point { offset: answer.end_offset, epoch: answer.leader_epoch }
    };
    if source_epoch_end.offset >= end.offset && source_epoch_end.epoch >= end.epoch {
        return Ok(end.offset);
    }

    // As for a follower in Kafka, the shared part ends where that epoch ends in either log.
    job.led
        .with_log(move |_, log| {
            Ok(machine::cut_point(&log.view().epochs(), log.log_end_offset(), source_epoch_end))
        })
        .await
}

/// Tells a new leader when its mirror was last caught up, because one that was behind for too long
/// may have missed tombstones. If the metadata does not say, the time of the `last` batch counts,
/// unless its producer has set one in the future.
fn recall_caught_up(led: &LedPartition, last: Option<BatchHeader>, now: Millis) {
    let written_at =
        last.map(|header| header.max_timestamp).filter(|time| (0..=now).contains(time));
    led.progress.lock().caught_up.begin(led.stored.caught_up_at.or(written_at).unwrap_or(0));
}

/// Notes whether the source's leader has an epoch below `epoch`, and if so returns for how long.
fn note_leader_epoch(context: &Context, job: &Job, epoch: LeaderEpoch) -> Option<Millis> {
    let now = context.clock.monotonic();
    let mut progress = job.led.progress.lock();
    let earlier = progress.older_leader.take().filter(|seen| now - seen.end <= BREAK_MS);
    let since = earlier.map_or(now, |seen| seen.start);
    progress.older_leader = (job.source_epoch < epoch).then_some(since..now);
    (job.source_epoch < epoch).then_some(now - since)
}

/// Searches for a batch before `end` in which the local log and the source's differ. If there is
/// one, returns the end of the last batch that is known to be the same in both.
///
/// Two logs that have diverged never agree again, so this is a binary search in the offsets
/// `low..high`. It begins with the last batch, which usually ends the search at once.
async fn first_difference(
    context: &Context,
    connection: &Connection,
    job: &Job,
    end: Offset,
) -> Result<Option<Offset>, Halt> {
    // A deliberate bug, which the simulator must find: no batches are compared.
    if is_planted("mirror-trusts-epochs") {
        return Ok(None);
    }

    let start = job.led.replica.view().await?.local_start_offset();
    let mut low = start.max(asking::offset(connection, job, EARLIEST).await?);
    if low >= end {
        return Ok(None);
    }
    let mut high = end.min(asking::offset(connection, job, LATEST).await?);

    let has_masks = masks::settings_of(&context.image(), &job.led.replica.name.topic).is_some();
    // The end of the last batch that is the same in both logs.
    let mut shared_end = low;
    let mut has_difference = false;
    let mut offset = high - 1;
    while low < high {
        let bytes = asking::batch(connection, job, offset).await?;
        let theirs = first_batch(&bytes)
            .filter(|batch| offset_after(batch.header()) > offset)
            .ok_or_else(|| asking::no_batch(offset))?;
        let base = theirs.header().base_offset;
        let next = offset_after(theirs.header());

        if base >= high {
            // Compaction at the source has removed all records in the range from `offset` on.
            high = offset;
        } else {
            // Even with a limit of 0 bytes, the read returns one whole batch.
            let ours = job.led.replica.read_bytes(base.max(offset), 0).await?;
            let comparison = first_batch(&ours).map_or(BatchComparison::Unknown, |ours| {
                compare_batches(&ours, &theirs, has_masks)
            });
            match comparison {
                BatchComparison::Same => {
                    low = next;
                    shared_end = next;
                }
                BatchComparison::Different => {
                    high = base.min(offset);
                    has_difference = true;
                }
                // The batch proves nothing, so leave it out of the search.
                BatchComparison::Unknown if next >= high => high = base.min(offset),
                BatchComparison::Unknown => low = next,
            }
        }

        // The middle of the remaining range, which must stay below `high`.
        offset = low.midpoint(high).min(high.saturating_sub(1));
    }
    Ok(has_difference.then_some(shared_end.min(end)))
}

/// Builds the controller report for a log whose last `offsets` the source has lost.
pub(super) async fn report_lost_tail(
    context: &Context,
    connection: &Connection,
    job: &Job,
    offsets: std::ops::Range<Offset>,
) -> Result<Halt, Halt> {
    let why = format!(
        "The source has lost the records of the offsets {} to {}.",
        offsets.start,
        offsets.end - 1
    );
    report_divergence(context, connection, job, offsets.start, &why).await
}

/// Builds the controller report for a log that agrees with the source only below `offset`: a
/// truncation if the link follows losses, and otherwise a failure with the reason `why`.
async fn report_divergence(
    context: &Context,
    connection: &Connection,
    job: &Job,
    offset: Offset,
    why: &str,
) -> Result<Halt, Halt> {
    let led = &job.led;
    // A deliberate bug, which the simulator must find: it truncates without permission or backup.
    if is_planted("mirror-follows-losses") {
        return Ok(led.move_end(context, offset).await);
    }

    // The comparison has named the topic without its id, and the source may have deleted it and
    // created it again. Check that first: a log must not be truncated to match another topic.
    let name = led.source_name();
    let topics =
        Some(vec![MetadataRequestTopic { name: Some(name.to_owned()), ..Default::default() }]);
    let request =
        MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    match source::find(&connection.ask(&request).await?, name, &led.mirror) {
        Err(Missing::Transient(why)) => Err(Halt::Problem(why)),
        Err(Missing::Permanent(why)) => Ok(led.fail(why)),
        Ok(_) => {
            // All mirrored records have epochs below the local leader's, so only the offset limits
            // what is kept.
            let keep = Point { offset, epoch: led.leader_epoch };
            Ok(led.require_truncation(keep, why, led.link(context).is_on(FOLLOW_LOSSES)))
        }
    }
}
