//! The log start offset of the source: when a log follows it, and the check of both starts at a graceful stop.
//!
//! A start offset that moves while one leader answers on one connection is a deletion, by retention or by an operator.
//! One that is found after a reconnection may be data loss, unless the source says that a command has moved it. A
//! deletion is followed only if the link syncs the retention settings, and the source's retain as much as the local
//! ones.
//!
//! The *source* is the cluster from which this one mirrors, and the *link* has the settings for it.
//! A link *follows losses* if it may truncate records that the source has lost. A [`Halt`]
//! interrupts the fetching of a partition, for a retry or for a report to the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::BytesMut;

use crate::asking::{self, first_batch};
use crate::comparing::report_lost_tail;
use crate::copying::{append, without_deleted};
use crate::cutting::{self, Cut};
use crate::fetching::Job;
use crate::leading::{Halt, LedPartition};
use crate::masked::UNPACKED_MAX;
use crate::retention::{self, Retention};
use crate::source::Plan;
use vltava_client::offsets::{self, EARLIEST, LATEST};
use vltava_client::{ClientError, Cluster, Connection};
use vltava_config::LogConfig;
use vltava_log::Log;
use vltava_log::producers::abort_marker;
use vltava_metadata::{Image, mirrors};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::mirrors::link::FOLLOW_LOSSES;
use vltava_protocol::mirrors::state::Point;
use vltava_protocol::types::{Millis, Offset, TopicId, TopicPartition};
use vltava_protocol::wire::records::{Batch, BatchMut};
use vltava_requests::api::context::Context;
use vltava_runtime::faults::is_planted;

/// Caches, for one pass over the partitions, whether each topic follows its source's record deletions.
#[derive(Default)]
pub(super) struct Policies(BTreeMap<TopicId, bool>);

impl Policies {
    /// Whether the partition's topic deletes what the source deletes: the link syncs the retention
    /// settings, and the source retains at least as much as this cluster.
    async fn follows(
        &mut self,
        context: &Context,
        connection: &Connection,
        led: &LedPartition,
    ) -> Result<bool, Halt> {
        if let Some(follows) = self.0.get(&led.replica.id.topic_id) {
            return Ok(*follows);
        }

        let ours = Retention::from_log_config(&led.replica.settings().config);
        let follows = retention::is_copied(&led.link(context))
            && asking::retention(connection, led.source_name())
                .await?
                .is_some_and(|theirs| !theirs.keeps_less(ours));
        self.0.insert(led.replica.id.topic_id, follows);
        Ok(follows)
    }
}

/// The source's log start offset for one partition, as reported by one leader on one connection.
#[derive(Clone, Copy, Default)]
pub(super) struct Start {
    /// The first log start offset that the source reported.
    first_seen: Option<Offset>,
    /// The latest log start offset that the source reported.
    last_seen: Offset,
    /// The latest source log start offset for which it was decided whether to delete local records too.
    last_decided: Offset,
    /// The log may delete the records below this offset, once they are committed.
    deletable_below: Offset,
}

impl Start {
    /// Notes the log start offset from a fetch response.
    pub(super) fn note_reported(&mut self, start: Offset) {
        self.first_seen.get_or_insert(start);
        self.last_seen = start;
    }

    /// Whether [`Start::adopt`] has work: the source's log start has moved, or allowed deletions are committed now.
    pub(super) fn is_due(&self, led: &LedPartition) -> bool {
        led.replica.open_view().is_some_and(|view| {
            let start = view.log_start_offset();
            self.last_seen > self.last_decided.max(start)
                || self.deletable_below.min(view.high_watermark()) > start
        })
    }

    /// Whether the log has yet to delete records that the source has deleted, or to decide on that.
    pub(super) fn is_pending(&self, led: &LedPartition) -> bool {
        let start = led.replica.shared_view().log_start_offset();
        self.last_seen > self.last_decided.max(start) || self.deletable_below > start
    }

    /// Whether the source's log start is new to this fetcher, which has not seen it move.
    pub(super) fn is_unexplained(&self) -> bool {
        self.last_seen > self.last_decided && self.first_seen == Some(self.last_seen)
    }

    /// Follows the source's log start offset, and deletes the local records before it as far as
    /// they are committed.
    ///
    /// A start that was seen to move is a deletion, and is simply followed. A start that was
    /// already there on connecting may be data loss. It is followed up to `ordered_start`, before
    /// which a command has deleted the source's records, and further only if the link follows
    /// losses, after a backup. All need `policies.follows`: the link syncs the topic's retention
    /// settings, and the source retains at least as much as this cluster.
    pub(super) async fn adopt(
        &mut self,
        context: &Context,
        connection: &Connection,
        led: &LedPartition,
        ordered_start: Offset,
        policies: &mut Policies,
    ) -> Result<(), Halt> {
        // Decide only once on each start offset that the source reports.
        let start = self.last_seen;
        if start > self.last_decided {
            let has_moved = self.first_seen.is_some_and(|first| start > first);
            // `is_planted` switches on a deliberate bug, which the simulator must find.
            if is_planted("mirror-adopts-start")
                || (has_moved && policies.follows(context, connection, led).await?)
            {
                self.deletable_below = start;
            } else if led.link(context).is_on(FOLLOW_LOSSES)
                && policies.follows(context, connection, led).await?
            {
                let cut = led.with_log(move |_, log| {
                    Ok(Cut::between(
                        log,
                        start.min(log.view().high_watermark()),
                        log.log_end_offset(),
                    ))
                });
                cutting::back_up_and_cut_head(context, led, cut.await?).await?;
            } else if ordered_start > led.replica.view().await?.log_start_offset()
                && policies.follows(context, connection, led).await?
            {
                self.deletable_below = self.deletable_below.max(ordered_start.min(start));
            } else {
                tracing::info!(partition = %led.replica.name, start,
                    "the mirror keeps records from before the source's log start offset");
            }
            self.last_decided = start;
        }

        // This runs on every call, since records that were not committed before may be now.
        let deletable_below = self.deletable_below;
        let logs = context.logs.clone();
        led.with_log(move |led, log| {
            log.delete_records(deletable_below.min(log.view().high_watermark()))?;
            if let Some(logs) = logs {
                logs.note(led.replica.log_dir(), &led.replica.name, || log.offsets());
            }
            Ok(())
        })
        .await
    }

    /// Handles `OFFSET_OUT_OF_RANGE` for a local log that ends at `end`, and returns the resulting
    /// halt.
    ///
    /// If the source's log is shorter, it has lost records. If it starts later, it has deleted
    /// records before they were mirrored. The local log then restarts at the source's start if it
    /// is empty or follows deletions. Otherwise it keeps its records and continues after a gap,
    /// unless it is compacted, because the missed records may have had tombstones.
    pub(super) async fn realign(
        &self,
        context: &Context,
        connection: &Connection,
        job: &Job,
        end: Offset,
    ) -> Result<Halt, Halt> {
        let start = asking::offset(connection, job, EARLIEST).await?;
        let latest = asking::offset(connection, job, LATEST).await?;
        if latest < end {
            return report_lost_tail(context, connection, job, latest..end).await;
        }
        if start <= end {
            // The offset is in range by now, so simply retry.
            return Err(ErrorCode::OffsetOutOfRange.into());
        }

        let led = &job.led;
        let now = context.clock.now();
        // The time against which retention measures the age of records. It is `None` while nothing
        // may expire.
        let as_of = context.partitions.deletions().expiry_time(&context.clock);
        let inspecting = led.with_log(move |_, log| {
            // Applies local retention first: after a long mirror pause, it often leaves no records to keep.
            if let Some(as_of) = as_of {
                log.retain_as_of(as_of, now)?;
            }
            let is_empty = log.log_start_offset() == log.log_end_offset();
            Ok((is_empty, log.settings().compact))
        });
        let (is_empty, is_compacted) = inspecting.await?;

        let why = format!(
            "The source has deleted the offsets {end} to {} before they were mirrored.",
            start - 1
        );
        if !is_empty && context.partitions.deletions().is_paused() {
            return Ok(Halt::Problem(format!(
                "{why} The mirror waits while deletions are paused."
            )));
        }

        // The source has deleted the records, and not lost them, if it has reported an earlier start
        // on this connection, or if a command has deleted all that this log has.
        let is_deletion = self.first_seen.is_some()
            || (!is_empty
                && asking::ordered_starts(connection, &[job])
                    .await?
                    .into_values()
                    .any(|ordered_start| ordered_start >= end));
        // `is_planted` switches on a deliberate bug, which the simulator must find.
        let restarts_at_source_start = is_empty
            || is_planted("mirror-adopts-start")
            || (is_deletion && Policies::default().follows(context, connection, led).await?);
        let halt = if restarts_at_source_start {
            led.move_end(context, start).await
        } else if is_compacted
            || skip(context, connection, job, end, start..latest).await? == Gap::Impassable
        {
            let why = format!("{why} They may have had tombstones, or the end of a transaction.");
            return Ok(led.require_truncation(
                Point::NOTHING,
                &why,
                led.link(context).is_on(FOLLOW_LOSSES),
            ));
        } else {
            // The log has kept its records, and continues after a gap. The halt shows the loss, and is retried.
            Halt::Problem(why.clone())
        };

        // A new mirror that simply begins at the source's start has missed nothing.
        if end > 0 {
            tracing::warn!(partition = %led.replica.name, %why, "the mirror has missed records");
            led.progress.lock().missed += start - end;
        }
        Ok(halt)
    }

    /// Checks before a stop that the local log has the source's first records. Returns the number
    /// of offsets that it lacks, or `None` if it has all.
    ///
    /// The partition fails unless retention explains the missing records: the source's, or the
    /// local one where the link excludes those settings.
    pub(super) async fn verify(
        &self,
        context: &Context,
        connection: &Connection,
        job: &Job,
    ) -> Result<Option<i64>, Halt> {
        let led = &job.led;
        let view = job.led.replica.view().await?;
        let start = view.log_start_offset();
        // Nothing is missing unless the source's log starts before the local one.
        if !(0..start).contains(&self.last_seen) {
            return Ok(None);
        }

        let mut written_at = None;
        // Takes the time of the newest missing batch, or of the oldest if compaction has left a gap there.
        for offset in [start - 1, self.last_seen] {
            let bytes = asking::batch(connection, job, offset).await?;
            written_at = first_batch(&bytes)
                .filter(|batch| may_have_records(batch, self.last_seen..start))
                .map(|batch| batch.header().max_timestamp);
            if written_at.is_some() {
                break;
            }
        }
        // The missing offsets hold no records.
        let Some(written_at) = written_at else { return Ok(None) };

        let ours = Retention::from_log_config(&led.replica.settings().config);
        let theirs = asking::retention(connection, led.source_name()).await?;
        // The retention that this topic has once the link has synced its settings. If that could
        // have deleted a record of this age, nothing is wrong.
        let expected = ours.after_copy(theirs.unwrap_or(ours), &led.link(context));
        if expected.explains(context.clock.now().saturating_sub(written_at), view.size()) {
            return Ok(Some(start - self.last_seen));
        }

        let why = format!(
            "It lacks the offsets {} to {}, which the source has and its retention keeps. Check the retention here.",
            self.last_seen,
            start - 1
        );
        let is_allowed = false;
        Err(led.require_truncation(Point::NOTHING, &why, is_allowed))
    }
}

/// Whether `batch` may have a record at one of `offsets`. Its header does not tell: a batch keeps its
/// offsets when it loses records, by compaction or as the first batch of a mirror.
fn may_have_records(batch: &Batch<'_>, offsets: Range<Offset>) -> bool {
    let Ok(payload) = batch.payload(UNPACKED_MAX) else {
        return batch.header().base_offset < offsets.end;
    };
    payload.records().any(|record| record.map_or(true, |record| offsets.contains(&record.offset)))
}

/// Adds the source's log start offsets to the plan for the existing topic `name`, as the offsets
/// from which its partitions keep their records. That is left out if the topic will go on with its
/// own retention settings, and so may keep older records than the source does.
pub(super) async fn plan_start_offsets(
    context: &Context,
    image: &Image,
    source: &mut Cluster,
    name: &str,
    plan: &mut Plan,
) -> Result<(), ClientError> {
    let keeps_nothing = plan.keep.iter().all(|stored| stored.keep == Some(Point::NOTHING));
    // `is_planted` switches on a deliberate bug, which the simulator must find.
    if keeps_nothing || is_planted("mirror-adopts-start") {
        return Ok(());
    }

    let link = mirrors::link(image, &plan.mirror.link).unwrap_or_default();
    // If the link syncs all retention settings, the topic always follows the source's start.
    // Otherwise it does so only if the settings that are synced make it keep less than it does now.
    if !retention::is_copied(&link) {
        let overrides = image.configs.topic(name).cloned().unwrap_or_default();
        let ours =
            Retention::from_log_config(&LogConfig::lenient(&context.config.load(), &overrides));
        let theirs = Retention::from_response(
            source.ask(&Retention::describe_request(plan.mirror.name_at_source(name))).await?,
        );
        let will_keep_less =
            theirs.is_some_and(|theirs| ours.after_copy(theirs, &link).keeps_less(ours));
        if !will_keep_less {
            return Ok(());
        }
    }

    let name = plan.mirror.name_at_source(name);
    let times = (0..)
        .take(plan.keep.len())
        .map(|number| (TopicPartition::new(name, number), EARLIEST))
        .collect_map();
    let read_uncommitted = 0;
    let mut starts = offsets::list_offsets(source, &times, read_uncommitted).await?;
    for (stored, partition) in plan.keep.iter_mut().zip(times.keys()) {
        let start = starts.remove(partition).ok_or_else(|| {
            ClientError::Protocol(format!("The source returned no start offset for {partition}."))
        })?;
        stored.keep_from = Some(start?);
    }
    Ok(())
}

/// The result of trying to continue after offsets that the source has deleted.
#[derive(PartialEq, Eq)]
enum Gap {
    Skipped,
    /// Nothing has changed: the transactions that have ended in the gap are not known, or the gap
    /// has no room for their markers.
    Impassable,
}

/// Lets a log that ends at `end` keep its records, and continue after a gap with the source's `offsets`.
async fn skip(
    context: &Context,
    connection: &Connection,
    job: &Job,
    end: Offset,
    offsets: Range<Offset>,
) -> Result<Gap, Halt> {
    let now = context.clock.now();
    // The first batch after the gap may begin before the source's log start offset.
    let batch = if offsets.is_empty() {
        None
    } else {
        Some(without_deleted(&asking::batch(connection, job, offsets.start).await?, offsets.start)?)
    };
    let first_header = batch.as_ref().and_then(|batch| Some(*first_batch(batch)?.header()));
    let gap_end =
        first_header.map_or(offsets.start, |header| header.base_offset.min(offsets.start));

    // A transaction that is still open at the source gets its marker after the gap, and may commit.
    let has_transactions =
        job.led.with_log(|_, log| Ok(log.producers().oldest_transaction().is_some())).await?;
    let mut continued = BTreeSet::new();
    if has_transactions {
        let Some(open) = asking::open_since_before(connection, job, end).await? else {
            return Ok(Gap::Impassable);
        };
        continued = open;
    }

    let aborting = job.led.with_log_for_append(move |led, log| {
        abort_ended_transactions(led, log, end..gap_end, &continued, now)
    });
    let Some(end) = aborting.await? else { return Ok(Gap::Impassable) };

    if let Some(batch) = batch {
        job.led
            .with_log_for_append(move |led, log| append(led, log, end, offsets.end, &batch, now))
            .await?;
    } else if end < offsets.start {
        job.led.with_log_blocking(move |_, log| Ok(log.skip_to(offsets.start, now)?)).await?;
    }
    Ok(Gap::Skipped)
}

/// Aborts the log's open transactions, except those of the `continued` producers, with markers at the
/// first offsets of `gap`. Returns the new end of the log, or `None` if the gap is too small.
///
/// The source has deleted their records and has ended them, perhaps within the gap, so nobody will
/// ever learn how. Left open, they would hold back `read_committed` consumers for ever, or take the
/// outcome of a later transaction. Kafka Streams leads to this in ordinary work: it empties its
/// repartition topics twice a minute.
fn abort_ended_transactions(
    led: &LedPartition,
    log: &mut Log,
    gap: Range<Offset>,
    continued: &BTreeSet<i64>,
    now: Millis,
) -> Result<Option<Offset>, Halt> {
    let mut open: Vec<_> = log
        .active_producers()
        .filter(|(id, entry)| entry.txn_first_offset.is_some() && !continued.contains(id))
        .map(|(id, entry)| (id, entry.epoch, entry.coordinator_epoch))
        .collect();
    // Without a gap no marker is missing.
    if open.is_empty() || gap.is_empty() {
        return Ok(Some(gap.start));
    }
    if gap.clone().take(open.len()).count() < open.len() {
        return Ok(None);
    }
    open.sort_unstable();

    // The markers look like mirrored batches, with the leader epoch of the last one. They keep the
    // epochs of their producers, which go on at the source.
    let leader_epoch = log.view().epochs().epoch_for_offset(gap.start - 1).unwrap_or(0);
    let mut markers = BytesMut::new();
    for (offset, (id, epoch, coordinator_epoch)) in gap.clone().zip(open) {
        let mut marker = BytesMut::from(&abort_marker(id, epoch, coordinator_epoch, now)[..]);
        let mut batch =
            BatchMut::parse(&mut marker).ok().flatten().expect("a marker is a whole batch");
        batch.set_base_offset(offset);
        batch.set_partition_leader_epoch(leader_epoch);
        markers.extend_from_slice(&marker);
    }
    append(led, log, gap.start, gap.end, &markers.freeze(), now).map(Some)
}
