//! Repairs a damaged local segment, with batches from remote segments in place of the damaged ones.
//!
//! During the repair the replica keeps its role and keeps working: its actor is needed only at the start and end. No
//! other replica is needed. If the repair fails, `partition::damage` takes over for a while.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::readers::Readers;
use super::{Remote, run_blocking};
use vltava_log::Log;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{Millis, Offset, TopicIdPartition};
use vltava_runtime::task;

/// Bytes that are taken from a remote segment for each damaged place.
const STEP_BYTES: usize = 1 << 20;
/// The backoff after a failed repair.
const PAUSE_MS: Millis = 30_000;
/// The most segments that a node repairs at once.
const RUNNING_MAX: usize = 2;

/// The repair state by partition: none while a repair runs, or the time at which it failed.
pub(super) type Repairs = BTreeMap<TopicIdPartition, Option<Millis>>;

/// Records the end of a repair, however it ends.
struct RepairTask {
    readers: Arc<Readers>,
    remote: Remote,
    is_whole: bool,
}

impl Drop for RepairTask {
    fn drop(&mut self) {
        let mut repairs = self.readers.repairs.lock();
        let id = self.remote.replica.id;
        if self.is_whole {
            repairs.remove(&id);
        } else {
            repairs.insert(id, Some(self.remote.tier.clock.monotonic()));
        }
    }
}

impl Readers {
    /// Starts to repair the segment with the damaged batch at `offset` from remote segments. False if that is
    /// impossible; otherwise the reader should retry.
    pub fn repair(self: &Arc<Self>, remote: Remote, offset: Offset) -> bool {
        if remote.piece(offset).is_err() {
            return false;
        }

        let mut repairs = self.repairs.lock();
        let now = remote.tier.clock.monotonic();
        repairs.retain(|_, failed| failed.is_none_or(|failed_at| now < failed_at + PAUSE_MS));
        if let Some(failed) = repairs.get(&remote.replica.id) {
            return failed.is_none();
        }
        if repairs.values().filter(|failed| failed.is_none()).count() < RUNNING_MAX {
            repairs.insert(remote.replica.id, None);
            drop(repairs);
            let running = RepairTask { readers: self.clone(), remote, is_whole: false };
            task::spawn(running.run(offset));
        }
        true
    }
}

impl RepairTask {
    async fn run(mut self, offset: Offset) {
        let partition = &self.remote.replica.name;
        tracing::warn!(%partition, offset, "damaged records: repairing the segment from remote storage");
        match self.remote.repair(offset).await {
            Ok(()) => {
                self.remote.tier.metrics.tiering.repaired_segments.fetch_add(1, Ordering::Relaxed);
                self.is_whole = true;
            }
            // Retention has deleted the segment.
            Err(_) if offset < self.remote.view.local_start_offset() => self.is_whole = true,
            Err(error) => {
                tracing::warn!(%partition, offset, %error, "cannot repair a segment from remote storage");
            }
        }
    }
}

impl Remote {
    /// Rewrites the local segment with `offset`, and fetches the batches that it cannot read from
    /// the remote segments. Fails with `OPERATION_NOT_ATTEMPTED` if the log declines to begin or to
    /// finish the repair.
    async fn repair(&self, offset: Offset) -> Result<(), Error> {
        let begun = self.replica.with_log_blocking(move |log| log.begin_repair(offset)).await??;
        let mut repairing = begun.ok_or(ErrorCode::OperationNotAttempted)?;

        // Each step takes the fetched records, copies the intact local batches after them, and
        // names the next offset that it cannot read locally.
        let mut records = Bytes::new();
        let mut last_asked = None;
        loop {
            let needed;
            (repairing, needed) =
                run_blocking(move || repairing.advance(&records).map(|needed| (repairing, needed)))
                    .await?;
            let Some(from) = needed else { break };
            let has_made_no_progress = last_asked == Some(from);
            last_asked = Some(from);
            if has_made_no_progress {
                return Err(Error::Corrupt(format!(
                    "the remote segment has no batch at the offset {from}"
                )));
            }
            let piece = self.piece(from)?;
            records = self.batches_in(&piece, (from, Offset::MAX), STEP_BYTES).await?;
        }

        let now = self.tier.clock.now();
        let is_finished = self
            .replica
            .with_log_blocking(move |log: &mut Log| log.finish_repair(repairing, now))
            .await??;
        if is_finished { Ok(()) } else { Err(ErrorCode::OperationNotAttempted.into()) }
    }
}
