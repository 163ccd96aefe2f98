//! The work on mirrored partitions that needs no source: truncations, and the markers of a stop.
//!
//! Each truncation or marker write follows from the metadata and the log alone, so a later leader can repeat it.
//!
//! A mirrored partition copies one of another cluster, the *source*. It is truncated if it has
//! records that the source lacks. When mirroring stops, it is *sealed*: abort markers end the
//! source's transactions. A [`Halt`] is the result of a step: a problem to wait for, or a *report*
//! that has the controller store the partition's new state.

use std::sync::Arc;
use std::time::Duration;

use crate::cutting::{self, Cut};
use crate::leading::{self, Halt, LedPartition};
use crate::machine;
use crate::tombstones::CaughtUp;
use vltava_log::Log;
use vltava_log::append::PendingAppend;
use vltava_log::producers::Origin;
use vltava_metadata::masks;
use vltava_protocol::mirrors::link::REPLACE_MASKED;
use vltava_protocol::mirrors::state::{Phase, Point, Stop, Stored};
use vltava_protocol::mirrors::switch::EPOCH_JUMP;
use vltava_protocol::types::{LeaderEpoch, Millis};
use vltava_requests::api::context::Context;
use vltava_runtime::together::together;

/// The interval between passes over the partitions while one has a truncation or stop markers pending.
const PAUSE: Duration = Duration::from_millis(50);
/// The longest backoff between passes that produce no controller report: a replica may be down for days.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The most markers in one write.
const MARKERS_MAX: usize = 10_000;
/// The most partitions that wait for the disk at once.
const STEPS_MAX: usize = 64;

/// The task that performs the pending truncations and stops of all mirrored partitions that this
/// broker leads. It polls while any of them is unfinished, and otherwise waits for new metadata.
pub(super) async fn run(context: Arc<Context>) {
    let mut metadata_changes = context.shown.subscribe();
    let mut extra_pause = Duration::ZERO;
    loop {
        let mut reports = Vec::new();
        let mut has_unfinished = false;
        // Includes paused partitions, so that a new leader starts to measure their lag.
        let partitions = leading::led_partitions(&context, &context.image(), |_| true);
        for chunk in partitions.chunks(STEPS_MAX) {
            let halts = together(chunk.iter().map(|led| step(&context, led))).await;
            for (led, halt) in chunk.iter().zip(halts) {
                let Some(halt) = halt else { continue };
                has_unfinished = true;
                led.record_halt(halt, &mut reports);
            }
        }

        let made_no_progress = has_unfinished && reports.is_empty();
        leading::send_reports(&context, reports).await;

        // Back off while passes bring no progress. New metadata ends the extra pause early.
        extra_pause = if made_no_progress {
            (extra_pause + PAUSE / 10).min(PAUSE_MAX)
        } else {
            Duration::ZERO
        };
        if has_unfinished {
            tokio::time::sleep(PAUSE).await;
            let _ = tokio::time::timeout(extra_pause, metadata_changes.changed()).await;
        } else if metadata_changes.changed().await.is_err() {
            return;
        }
    }
}

/// Runs a partition's next pending truncation or stop action; none if it has no work left.
async fn step(context: &Context, led: &LedPartition) -> Option<Halt> {
    let is_sealed = led.stored.stop.as_ref().is_some_and(|stop| stop.is_sealed);
    let halt = match (led.mirror.phase, led.stored.keep) {
        (Phase::Paused, _) => return None,
        (Phase::Sealing, _) if is_sealed => return None,
        (Phase::Sealing, _) => seal(context, led).await,
        (_, Some(keep)) if led.stored.failure.is_none() => {
            truncate_unshared(context, led, keep).await
        }
        _ => return None,
    };
    Some(halt.unwrap_or_else(|halt| halt))
}

/// Truncates the records that the source does not share, which are those outside `keep`, and waits
/// until all followers have done so. The partition fails if it would lose records, and neither the
/// operator nor the link's settings have allowed that (`may_cut`).
///
/// Each call takes one step, and returns the report or the problem that results from it.
async fn truncate_unshared(
    context: &Context,
    led: &LedPartition,
    keep: Point,
) -> Result<Halt, Halt> {
    let keep_from = led.stored.keep_from;
    let is_only_replica = cutting::is_only_replica(&context.image(), led.replica.id);
    // Compute what must go from the log's head (before `keep_from`) and from its tail (after
    // `keep`).
    let cut =
        led.with_log(move |_, log| Ok(Cut::keeping(log, keep, keep_from, is_only_replica))).await?;
    let lost = cut.loss.total();
    let end = cut.end;
    // The followers that have not yet shown, in this leader epoch, that their logs match this one.
    let unmatched_followers = led.replica.unmatched_followers(led.leader_epoch, end);
    // Records in tiered storage cannot be truncated.
    cutting::check_uploads(context, led, cut.tail)?;

    if lost > 0 && !led.mirror.may_cut && !led.stored.may_cut {
        return Err(led.fail(format!(
            "It has {lost} records that the source does not share. --recover --truncate cuts them; --stop --now keeps all."
        )));
    }

    // The source may hide masked fields from the link, so a new copy could be worse than this one.
    let is_masked = masks::settings_of(&context.image(), &led.replica.name.topic).is_some();
    if cut.loss.is_whole && is_masked && !led.link(context).is_on(REPLACE_MASKED) {
        return Err(led.fail(format!(
            "It would be copied again, and the copies may lack masked fields. --stop --now keeps all; \
             {REPLACE_MASKED}=true allows it."
        )));
    }

    // Resets the caught-up time, which described the log before this truncation.
    led.progress.lock().caught_up = CaughtUp::default();
    cutting::back_up_and_cut_head(context, led, cut).await?;
    if cut.tail < end {
        // Truncate the tail. The work continues in the next leader epoch, with another call.
        return Ok(led.move_end(context, cut.tail).await);
    }

    // Nothing is left to truncate here. Once the followers agree, clear the pending truncation.
    match unmatched_followers {
        Some(nodes) if nodes.is_empty() => {
            // Only the position of the last stop and the place of the backup (`aside`) stay.
            let Stored { stop, aside, .. } = Stored::clone(&led.stored);
            let cleared = Stored { stop, aside, ..Stored::default() };
            let epoch_min = 0;
            Ok(Halt::Report(Box::new(cleared), epoch_min))
        }
        nodes => Err(Halt::Problem(format!(
            "Waiting until the replicas on brokers {:?} have compared their logs.",
            nodes.unwrap_or_default()
        ))),
    }
}

/// Ends a partition's mirroring: stores the stop offset, writes the abort markers, and reports their commit.
async fn seal(context: &Context, led: &LedPartition) -> Result<Halt, Halt> {
    let now = context.clock.now();
    let stop = led.with_log_for_append(move |led, log| write_markers(led, log, now)).await?;
    // Flushes the log. Otherwise a power failure could bring the source's producers back, in a topic that accepts
    // writes.
    led.with_log_blocking(move |_, log| {
        log.flush(log.log_end_offset(), now)?;
        Ok(())
    })
    .await?;

    // After a failover, running clients may have seen later leader epochs at the source than this
    // mirror has. So the local epoch jumps ahead.
    let epoch_min = if led.mirror.is_in_order {
        0
    } else {
        stop.own_epoch.saturating_add(EPOCH_JUMP).min(LeaderEpoch::MAX / 2)
    };
    let stop = Some(Stop { is_sealed: true, ..stop });
    let sealed = Stored { stop, ..Stored::clone(&led.stored) };
    Ok(Halt::Report(Box::new(sealed), epoch_min))
}

/// Writes the abort markers that end mirroring. Returns the stop position once all are written and
/// committed. Until then it returns a halt, and must be called again.
fn write_markers(led: &LedPartition, log: &mut Log, now: Millis) -> Result<Stop, Halt> {
    let epochs = log.view().epochs();
    let end = log.log_end_offset();

    // The stop position must be stored before any marker is written. If it is not, report it.
    let Some(stop) = &led.stored.stop else { return Err(led.stop(log)) };
    // Report it again if an earlier leader has stored it, and this log's mirrored records end
    // elsewhere. The mirrored records are those with a leader epoch below `own_epoch`.
    let mirrored_end = machine::mirrored_end(&epochs, end, stop.own_epoch);
    if mirrored_end.offset != stop.at.offset {
        return Err(led.stop(log));
    }

    // The markers make the log forget each transactional producer of the source. A producer that
    // has got its markers needs no more, so each call finds only the remaining ones.
    let mut producers: Vec<_> = log
        .active_producers()
        .map(|(id, entry)| (id, machine::abort_marker_epochs(entry)))
        .collect();
    producers.sort_unstable();
    let markers = producers.into_iter().flat_map(|(id, epochs)| {
        epochs.into_iter().map(move |epoch| machine::abort_marker(id, epoch, now))
    });
    let mut appends: Vec<_> = markers
        .take(MARKERS_MAX)
        .map(|marker| PendingAppend::new(marker, Origin::Replication))
        .collect();

    if appends.is_empty() && log.view().high_watermark() >= end {
        return Ok(stop.clone());
    }
    if !appends.is_empty() {
        log.append_as_leader(&mut appends, led.leader_epoch, now)?;
        if log.is_flush_due(now) {
            // Flushes before the markers can be committed: a leader that lost them would write other records at their
            // offsets.
            log.flush(log.log_end_offset(), now)?;
        }
    }

    let why = match appends.into_iter().find_map(|append| append.result?.err()) {
        Some(error) => error.text().to_owned(),
        None => "Waiting until enough replicas have the last records.".to_owned(),
    };
    Err(Halt::Problem(why))
}
