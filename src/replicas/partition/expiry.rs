//! Runs retention and compaction on one topic at once, as if time had passed. Only `vltava dev --test` asks for that.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::time::Instant;

use super::cleaner_actor::{CleanerSpec, CompactionGuard};
use super::compaction::Compaction;
use super::replica::Replica;
use vltava_log::cleaner::candidate;
use vltava_protocol::error::Error;
use vltava_protocol::types::Millis;

/// The interval between two checks while something is awaited.
const CHECK: Duration = Duration::from_millis(5);
/// The longest wait for the high watermark to reach the end of a log. A follower learns of it a moment late.
const COMMIT_MAX: Duration = Duration::from_secs(2);

/// Applies retention and compaction to this node's replicas of `topic`, at a time `ahead_ms` in the future.
pub async fn expire_topic(spec: &CleanerSpec, topic: &str, ahead_ms: Millis) -> Result<(), String> {
    let replicas = spec.table.filtered(|replica| replica.name.topic == topic);
    if replicas.iter().any(|replica| replica.uses_object_store()) {
        return Err("records in object storage cannot be expired; lower retention.ms".to_owned());
    }

    let committed_by = Instant::now() + COMMIT_MAX;
    for replica in replicas {
        let view = replica.view().await.map_err(|code| format!("{}: {code}", replica.name))?;
        let end = view.log_end_offset();
        while view.high_watermark() < end && Instant::now() < committed_by {
            tokio::time::sleep(CHECK).await;
        }
        let expired = expire(spec, &replica, ahead_ms).await;
        expired.map_err(|error| format!("{}: {error}", replica.name))?;
    }
    Ok(())
}

/// Applies retention to one replica as if `ahead_ms` had passed, and compacts it if its topic is
/// compacted.
async fn expire(spec: &CleanerSpec, replica: &Arc<Replica>, ahead_ms: Millis) -> Result<(), Error> {
    let now = spec.clock.now();
    let later = now.saturating_add(ahead_ms);
    let is_compacted = replica.settings().config.compact;

    // Retention skips a log while the cleaner replaces a segment of it.
    let guard = exclude_cleaner(spec, replica).await;
    replica
        .with_log(move |log| {
            log.retain(later)?;
            if is_compacted {
                // Only closed and synced segments are compacted.
                log.roll(None, now)?;
                log.flush(log.log_end_offset(), now)?;
            }
            Ok::<_, Error>(())
        })
        .await??;
    drop(guard);
    if !is_compacted {
        return Ok(());
    }

    // The first pass starts the retention of tombstones, and the second removes those whose time is over.
    for time in [now, later] {
        let guard = exclude_cleaner(spec, replica).await;
        let view = replica.view().await?;
        let settings = replica.settings().log.clone();
        // Without the cleaner's checkpoint, the whole log counts as dirty.
        let candidate = candidate(&view, &settings, None, later)?;
        if candidate.cleanable_bytes > 0 {
            let spec = spec.clone();
            let replica = replica.clone();
            // Nobody cancels this compaction, so the flag stays set.
            let wanted = Arc::new(AtomicBool::new(true));
            Compaction { spec, replica, candidate, wanted, guard }.run_at(time).await?;
        }
    }
    Ok(())
}

/// Waits until the cleaner does not work on a log, and keeps it from beginning.
async fn exclude_cleaner(spec: &CleanerSpec, replica: &Replica) -> CompactionGuard {
    loop {
        if let Some(guard) = CompactionGuard::if_free(&spec.state, replica.id) {
            return guard;
        }
        tokio::time::sleep(CHECK).await;
    }
}
