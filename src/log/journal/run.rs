//! A log's side of the journal, the write-ahead log that all partitions of a log directory share.
//!
//! A log makes small appends durable by copying them into the journal, instead of syncing its own
//! segment. A *run* is the consecutive entries of one segment in one journal file.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;

use super::{ENTRY_BYTES_MAX, Job, Ticket};
use crate::files::read_exact_at;
use crate::rewrite::rewrite;
use crate::segment::Segment;
use crate::view::{End, PartitionView};
use crate::{Log, names};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Offset, TopicId, Uuid};

/// The entries of one segment in one generation of the journal.
#[derive(Debug)]
pub(crate) struct Run {
    pub(super) path: PathBuf,
    /// The path within the log directory.
    pub(super) name: String,
    pub(super) topic_id: TopicId,
    pub(super) generation: u64,
    pub(crate) segment: Arc<Segment>,
    view: Arc<PartitionView>,
    /// The position of the first entry in the segment.
    start: u64,
    /// The end of the last entry.
    pub(super) end: Mutex<End>,
    /// The offset after the entries that the journal has synced.
    pub(super) durable: AtomicI64,
    /// The log's count of failed syncs when the run began.
    failures: u64,
    /// Whether the segment has all entries on the disk. Locked while it is synced.
    is_synced: Mutex<bool>,
    pub(super) is_released: AtomicBool,
}

impl Run {
    /// Syncs the segment, so that the entries are no longer needed. None may be added from now on.
    pub(super) fn ensure_synced(&self) -> io::Result<()> {
        let mut is_synced = self.is_synced.lock();
        let end = self.end.lock().offset;
        if !*is_synced && self.view.recovery_point() < end {
            self.sync(end)?;
        }
        *is_synced = true;
        Ok(())
    }

    /// Syncs the segment, and raises the log's recovery point to the offset `end`.
    ///
    /// If a sync of the log has failed since the run began, the run's records are written again
    /// first, and the recovery point stays: the log's other files may still be unsynced.
    fn sync(&self, end: Offset) -> io::Result<()> {
        let place = self.segment.place();
        let file = match place.files.open(&self.path) {
            // An operator has removed it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened.and_then(|_| self.segment.file())?,
        };

        let _running = place.sync_failures.running.lock();
        let has_failed = place.sync_failures.count() != self.failures;
        if has_failed {
            rewrite(&self.segment, self.start).map_err(|error| match error {
                Error::Io(error) => error,
                other => io::Error::other(other.to_string()),
            })?;
        }
        self.segment.sync_records(&*file).inspect_err(|_| place.sync_failures.add())?;
        if !has_failed {
            self.view.raise_recovery_point(end);
        }
        Ok(())
    }
}

impl Log {
    /// Whether the log's syncs may go through the journal.
    pub(crate) fn uses_journal(&self) -> bool {
        self.settings.syncs_each()
            && self.journal.as_ref().is_some_and(|journal| journal.size_max() > 0)
    }

    /// The journal's next job: see [`super::Journal::next_job`]. Due after each call of [`Log::journal`].
    pub fn journal_job(&self) -> Option<Job> {
        self.journal.as_ref()?.next_job()
    }

    /// The log's last run, unless it was released.
    fn live_run(&self) -> Option<&Arc<Run>> {
        self.run.as_ref().filter(|run| !run.is_released.load(Ordering::Acquire))
    }

    /// All records below this offset survive a power failure: in their segments, or in the journal.
    pub fn durable_end(&self) -> Offset {
        let journaled = self.live_run().map_or(0, |run| run.durable.load(Ordering::Acquire));
        journaled.max(self.recovery_point())
    }

    /// Adds all records that are not durable yet to the journal, as one entry. The ticket waits
    /// until the journal has synced that entry.
    ///
    /// Returns `None` if the log's own files must be synced instead: for large batches, if more
    /// than the active segment has changed, or if the journal has no room.
    pub fn journal(&mut self) -> Option<Ticket> {
        // The journal cannot help a log that is unusable, that must write its files again after a
        // failed sync, or that may lack records since a crash (`gap`).
        let is_healthy = !self.is_failed() && !self.needs_rewriting() && self.gap.is_none();
        let journal = self.journal.as_ref()?;
        if !self.uses_journal() || !is_healthy {
            return None;
        }

        // The entry begins where this log's last entry has ended, or else at the recovery point, up
        // to which the log's own files are synced.
        let segment = &self.active.segment;
        let recovery_point = self.recovery_point();
        let from = match self.live_run().map(|run| *run.end.lock()) {
            Some(end) if end.offset >= recovery_point && end.segment == segment.base_offset() => {
                end
            }
            // The position of the recovery point is known only if a recent write has ended there.
            _ => self.view.recent_end(recovery_point)?,
        };
        let to = End {
            offset: self.log_end_offset(),
            segment: segment.base_offset(),
            position: segment.size(),
        };
        let len = usize::try_from(to.position.checked_sub(from.position)?).ok()?;
        // An entry can only have bytes of one segment. It cannot stand in for the sync of other
        // files or of directory entries, which are listed in `unsynced`.
        if from.segment != to.segment
            || !(1..=ENTRY_BYTES_MAX).contains(&len)
            || self.unsynced.has_any()
        {
            return None;
        }

        // The bytes are usually still in memory.
        let bytes = match segment.recent(from.position..to.position) {
            Some(bytes) => bytes,
            None => {
                let mut bytes = vec![0; len];
                read_exact_at(&*segment.file().ok()?, &mut bytes, from.position).ok()?;
                bytes
            }
        };
        let last_run = self.live_run().filter(|run| Arc::ptr_eq(&run.segment, segment));
        let (run, ticket) =
            journal.add(last_run, |generation| self.new_run(generation, from), &bytes, to)?;
        self.run = Some(run);
        Some(ticket)
    }

    /// A run of the active segment that begins at `from`, in the journal file of `generation`.
    fn new_run(&self, generation: u64, from: End) -> Run {
        let file = names::file(from.segment, names::LOG);
        Run {
            path: self.dir().join(&file),
            name: format!("{}/{file}", names::partition(&self.topic_partition)),
            topic_id: self.topic_id.unwrap_or(Uuid::ZERO),
            generation,
            segment: self.active.segment.clone(),
            view: self.view.clone(),
            start: from.position,
            end: Mutex::new(from),
            durable: AtomicI64::new(self.durable_end()),
            failures: self.rewritten_failures,
            is_synced: Mutex::new(false),
            is_released: AtomicBool::new(false),
        }
    }

    /// Voids the log's entries in the journal, before records are cut. An error leaves the log as it is.
    pub(crate) fn leave_journal(&mut self) -> io::Result<()> {
        if let Some(journal) = &self.journal {
            journal.release(&self.dir())?;
        }
        self.run = None;
        Ok(())
    }
}
