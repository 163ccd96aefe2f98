//! Frees the room of deleted records on a full disk, if they share their segment with a few others.
//!
//! Retention removes only whole segments. But under traffic some records always follow those that
//! DeleteRecords has deleted, if only uncommitted ones, and one of them would keep a whole segment.
//! So these records are copied into a new segment, with the help of the disk's reserve.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::time::Instant;

use super::cleaner_actor::{CleanerSpec, CompactionGuard};
use super::compaction::Compaction;
use super::replica::Replica;
use super::upkeep_actor::ROOM_EVERY;
use vltava_log::cleaner::{Candidate, shrink_first_segment};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Offset, TopicIdPartition};

/// The time before a log is tried again whose start has not moved. An attempt reads a whole segment.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// Shrinks the first segments of the logs on full disks, for as long as the node runs.
pub(super) async fn run(spec: CleanerSpec) {
    // When each log was last rewritten, or failed to be. Either costs disk I/O, so the next try
    // waits, unless more records are deleted meanwhile: hence the log start offset in the key.
    let mut attempts: HashMap<(TopicIdPartition, Offset), Instant> = HashMap::new();
    loop {
        tokio::time::sleep(ROOM_EVERY).await;
        attempts.retain(|_, time| time.elapsed() < RETRY_AFTER);
        if !(0..spec.logs.dirs().len()).any(|log_dir| spec.logs.is_full(log_dir)) {
            continue;
        }

        for replica in spec.table.filtered(|replica| may_shrink(&spec, replica)) {
            let key = (replica.id, replica.shared_view().log_start_offset());
            if attempts.contains_key(&key) {
                continue;
            }
            match shrink(&spec, &replica).await {
                Ok(Shrinking::Skipped) => continue,
                Ok(Shrinking::Done) => {}
                Err(error) => {
                    tracing::warn!(partition = %replica.name, %error, "cannot free the room of deleted records; will retry");
                }
            }
            attempts.insert(key, Instant::now());
        }
    }
}

/// Whether the replica is on a full disk, and starts within its first segment.
fn may_shrink(spec: &CleanerSpec, replica: &Replica) -> bool {
    let Some(view) = replica.open_view() else { return false };
    spec.logs.is_full(replica.log_dir())
        && view
            .segments()
            .first()
            .is_some_and(|first| first.base_offset() < view.log_start_offset())
        && spec.may_rewrite(replica)
}

/// How an attempt to shrink a segment has ended.
enum Shrinking {
    Done,
    /// The log is being compacted, or the rewrite would free too little, or does not fit.
    Skipped,
}

/// Rewrites the replica's first segment without its deleted records.
async fn shrink(spec: &CleanerSpec, replica: &Arc<Replica>) -> Result<Shrinking, Error> {
    let Some(guard) = CompactionGuard::if_free(&spec.state, replica.id) else {
        return Ok(Shrinking::Skipped);
    };
    let logs = spec.logs.clone();
    let log_dir = replica.log_dir();
    let now = spec.clock.now();
    let prepare = move |log: &mut vltava_log::Log| {
        log.prepare_shrinking(logs.dirs()[log_dir].room().spare_bytes(), now)
    };
    if !replica.with_log_blocking(prepare).await?? {
        return Ok(Shrinking::Skipped);
    }

    // After a crash, a log without its start would seem to have lost the records.
    replica.store_start(&spec.logs).await?;
    // Nobody cancels this work, so `wanted` stays set.
    let wanted = Arc::new(AtomicBool::new(true));
    let candidate = Candidate::default();
    Compaction { spec: spec.clone(), replica: replica.clone(), candidate, wanted, guard }
        .rewrite_segment(shrink_first_segment)
        .await?;
    Ok(Shrinking::Done)
}
