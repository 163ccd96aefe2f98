//! A follower's handling of damage in its log: it finds all of it, and has it repaired, fetched again or truncated.
//! `partition::damage` decides which of these the replica may do.

use std::sync::Arc;

use super::follower_log;
use super::position::{Failure, Position};
use crate::partition::damage::RepairMethod;
use crate::partition::replica::Replica;
use vltava_log::Log;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};

/// How long a replica looks for more damage, at most. Meanwhile it fetches no new records, and others may fail.
const SEARCH_MAX_MS: Millis = 60_000;

/// Scans the log for damaged segments before a repair, and returns their base offsets. If all
/// damage is repaired at once, the replica need not leave the in-sync set again for the next.
///
/// The scan runs outside the partition's actor, and covers the records that nobody has read since
/// the node started. Damage that it does not reach in time is found by a reader or the next scan.
pub(super) async fn find_damage(
    clock: &Clock,
    replica: &Arc<Replica>,
    leader_epoch: LeaderEpoch,
) -> Vec<Offset> {
    let asked = replica.with_log(|log| (log.view().clone(), log.repair_offset().is_some())).await;
    // A repair that has begun already knows its damaged segments.
    let Ok((view, false)) = asked else { return Vec::new() };

    let mut damaged = Vec::new();
    let deadline = clock.monotonic() + SEARCH_MAX_MS;
    for segment in view.segments().iter() {
        // Stop scanning if the leader changed (another task scans then), or too few replicas are in sync to repair.
        let is_wanted = replica.follows(leader_epoch) && replica.is_under_repair();
        if !is_wanted || clock.monotonic() >= deadline {
            break;
        }
        let base_offset = segment.base_offset();
        let segment = segment.clone();
        let checked = vltava_runtime::blocking::spawn_blocking(move || segment.is_damaged()).await;
        if checked.unwrap_or(false) {
            damaged.push(base_offset);
        }
    }
    damaged
}

/// Starts the remedy for the damage that readers have met in the log, if any: has the damaged
/// segments rewritten with the leader's batches, or everything from there on fetched again.
///
/// `damaged` has the base offsets of the damaged segments, if a scan has run. `errors` counts the
/// partition's failed attempts so far.
pub(super) fn begin_remedy(
    replica: &Replica,
    log: &mut Log,
    damaged: Option<&[Offset]>,
    errors: u32,
    now: Millis,
) -> Result<(), Failure> {
    // Ask which remedy is due. This fails while the replica is still leaving the in-sync set: it
    // must not fetch then, or the leader would take it back at once.
    let mut method = replica.take_damage().map_err(Failure::Refused)?;
    if let Some(RepairMethod::Repair(offset)) = method {
        // The caller scans only if a repair was due when it began. If the repair has become due
        // since, fail this attempt. The next one scans first, where it may wait for the disk.
        let damaged = damaged.ok_or(Failure::Refused(ErrorCode::KafkaStorageError))?;
        let is_repairable = log.repair(damaged.iter().copied().chain([offset]), errors, now);
        if matches!(is_repairable, Ok(true)) {
            let has_nothing_left = log.repair_offset().is_none();
            if has_nothing_left {
                let has_succeeded = true;
                replica.end_repair(has_succeeded);
            }
            return Ok(());
        }

        let error = is_repairable.err().map(|error| error.to_string());
        tracing::warn!(partition = %replica.name, error, "damaged records cannot be repaired");
        let has_succeeded = false;
        replica.end_repair(has_succeeded);
        // After a failed repair the replica may choose to fetch the records again.
        method = replica.take_damage().map_err(Failure::Refused)?;
    }

    // End the repair: a replica that is in sync again must fetch new records.
    log.stop_repair();
    if let Some(RepairMethod::Recopy(offset)) = method
        // Retention may have deleted the segment.
        && log.view().segments().iter().any(|segment| segment.base_offset() == offset)
    {
        log.recopy_from(offset);
    }
    Ok(())
}

/// Truncates a log further, because a damaged batch prevents a truncation. While the replica may be elected, it keeps
/// its records, and only asks to leave the in-sync set.
pub(super) fn truncate_damaged(
    replica: &Replica,
    log: &mut Log,
    error: Error,
    now: Millis,
) -> Result<Position, Error> {
    if replica.may_be_elected() {
        replica.report_damage(log.log_end_offset(), &error);
        return Err(error);
    }
    follower_log::cut_last_segment(log, replica.history(), now)
}
