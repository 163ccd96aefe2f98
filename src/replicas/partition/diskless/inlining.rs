//! Brings the records of a diskless topic into its log, where compaction can reach them.

use std::sync::Arc;

use crate::partition::compaction::{Compaction, EarlyEnd};
use vltava_log::cleaner::Inlining;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_runtime::blocking::spawn_blocking;

/// The bytes of real batches that are read from shared objects at once.
const INLINING_BYTES: usize = 8 << 20;

impl Compaction {
    /// Prepares the log of a diskless topic for compaction. Such a log has only references to
    /// batches in an object store. They are replaced with the real batches, one segment after the
    /// other, in all segments that may be compacted.
    pub(in crate::partition) async fn inline_references(&self) -> Result<(), EarlyEnd> {
        if !self.replica.is_diskless() {
            return Ok(());
        }
        let diskless = self.spec.table.diskless().ok_or(ErrorCode::KafkaStorageError)?;
        let view = self.replica.view().await?;
        let below = self.candidate.first_uncleanable;
        // Store the recovery point first, so that no check after a crash begins inside a new
        // segment.
        self.checkpoint_recovery_point().await?;

        loop {
            let log = view.clone();
            let settings = self.replica.settings().log.clone();
            let begun = spawn_blocking(move || Inlining::begin(&log, &settings, below));
            // `None` means that no such segment has references any more.
            let Some(mut inlining) = begun.await?? else { return Ok(()) };

            while let Some(offsets) = inlining.rest() {
                let real = match diskless.read_real(&view, offsets, INLINING_BYTES).await {
                    Ok(real) => real,
                    // The object store is down, or retention has deleted the segment. A later compaction retries.
                    Err(Error::Api(refusal)) => return Err(refusal.code.into()),
                    Err(error) => return Err(error.into()),
                };
                let mut pacer = self.pacer();
                let pushing = spawn_blocking(move || {
                    inlining.push(&real)?;
                    // `take` throttles the work, and returns `false` if it has been cancelled.
                    let is_wanted = pacer.take(real.len() as u64);
                    Ok::<_, Error>(is_wanted.then_some(inlining))
                });
                inlining = pushing.await??.ok_or(EarlyEnd::Cancelled)?;
            }

            let replacement = spawn_blocking(move || inlining.finish()).await??;
            let removes_tombstones = false;
            self.replace(Arc::new(replacement), removes_tombstones).await?;
        }
    }
}
