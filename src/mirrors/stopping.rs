//! The checks of a partition before a graceful stop, and before a switch.

use crate::fetching::Job;
use crate::leading::{Halt, LedPartition};
use crate::masked;
use crate::starts::Start;
use vltava_client::Connection;
use vltava_log::Log;
use vltava_protocol::mirrors::state::Stored;
use vltava_protocol::mirrors::switch::{EPOCH_JUMP, Stage, Switch};
use vltava_requests::api::context::Context;

const DELETING: &str = "Waiting until the replicas have deleted what the source has deleted.";
const UNSTORED: &str = "Waiting until the disk takes the log's new start. It may be full.";

/// Checks that a partition can take over in `switch`, and notes that in its progress. An error
/// halts its fetching. While it only has to wait, it goes on fetching, and its progress says why.
pub(super) async fn check_for_switch(
    context: &Context,
    connection: &Connection,
    job: &Job,
    start: &Start,
    switch: &Switch,
) -> Result<(), Halt> {
    let led = &job.led;
    let checked = Some((switch.serial, job.led.leader_epoch));
    // Only a switch that waits for its partitions can be held up by one.
    if switch.stage != Stage::Awaiting {
        led.progress.lock().checked_for = checked;
        return Ok(());
    }

    if masked::needs_consent(context, led) {
        return Err(Halt::Problem(masked::NEEDS_CONSENT.to_owned()));
    }
    if let Some(reason) = unfinished_deletion(context, led, start).await {
        let mut progress = led.progress.lock();
        progress.checked_for = None;
        progress.problem = Some(reason.to_owned());
        return Ok(());
    }
    if led.progress.lock().checked_for != checked {
        // Clients ignore a leader with a lower epoch than the source's. Half the usual distance is
        // enough, so that each election at the source does not call for a new jump.
        if led.leader_epoch - job.source_epoch < EPOCH_JUMP / 2 {
            return Err(led.request_new_epoch(job.source_epoch + EPOCH_JUMP));
        }
        start.verify(context, connection, job).await?;
    }
    led.progress.lock().checked_for = checked;
    Ok(())
}

/// Returns the reason why a caught-up partition must wait before it stops. If nothing is in the
/// way, the partition halts: the error is then its stop report.
///
/// Its log was compared with the source's when the stop began, since a change of the mirror's phase
/// resets the fetch state.
pub(super) async fn check_for_stop(
    context: &Context,
    connection: &Connection,
    job: &Job,
    start: &Start,
) -> Result<&'static str, Halt> {
    if masked::needs_consent(context, &job.led) {
        return Ok(masked::NEEDS_CONSENT);
    }
    if let Some(reason) = unfinished_deletion(context, &job.led, start).await {
        return Ok(reason);
    }
    let expired = start.verify(context, connection, job).await?;
    let offering = job.led.with_log(move |led, log| match (obstacle(log), led.stop(log)) {
        (Some(text), _) => Ok(text),
        (None, Halt::Report(stored, epoch)) => {
            Err(Halt::Report(Box::new(Stored { expired, ..*stored }), epoch))
        }
        (None, halt) => Err(halt),
    });
    offering.await
}

/// The reason why records that the mirror is to delete could still be served: by this leader, also
/// after a crash, or by a follower that takes its place. Once the mirror has stopped, no source tells
/// them to delete.
async fn unfinished_deletion(
    context: &Context,
    led: &LedPartition,
    start: &Start,
) -> Option<&'static str> {
    let is_pending = start.is_pending(led) && !context.partitions.deletions().is_paused();
    if is_pending || led.replica.successor_may_have_deleted_records() {
        return Some(DELETING);
    }
    led.replica.store_start(context.logs.as_ref()?).await.is_err().then_some(UNSTORED)
}

/// The reason why a log that has all records of the source cannot stop gracefully yet.
fn obstacle(log: &Log) -> Option<&'static str> {
    if log.producers().oldest_transaction().is_some() {
        return Some("Waiting for an open transaction at the source to end.");
    }
    // The next leader may lack uncommitted records, and fetches nothing after the stop.
    let is_committed = log.view().high_watermark() >= log.log_end_offset();
    (!is_committed).then_some("Waiting until enough replicas have the last records.")
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use vltava_log::OpenOptions;
    use vltava_log::files::memory::MemoryFiles;
    use vltava_log::settings::LogSettings;
    use vltava_protocol::types::TopicPartition;
    use vltava_protocol::wire::records::BatchBuilder;

    #[test]
    fn a_graceful_stop_waits_until_the_records_are_committed() {
        let files = Arc::new(MemoryFiles::new());
        let name = TopicPartition::new("t", 0);
        let settings = Arc::new(LogSettings::default());
        let options = OpenOptions::default();
        let mut log = Log::open(files, Path::new("/t-0"), name, settings, &options).unwrap();
        let mut batch = BatchBuilder::new().base_offset(0).partition_leader_epoch(4);
        batch.append(0, None, Some(b"a"));
        log.append_as_follower(&batch.build(), 4, 0).unwrap();
        assert!(obstacle(&log).is_some());
        log.set_high_watermark(1);
        assert_eq!(obstacle(&log), None);
    }
}
