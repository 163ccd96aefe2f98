//! Remembers that retention or a command has moved a log's start, across restarts and changes of
//! the cleanup policy.
//!
//! A topic that is only compacted has neither retention nor DeleteRecords, so a start above 0 looks
//! like a loss there. But the topic may have had another policy, as when an operator empties it.
//! The leader epochs cannot tell the two cases apart, because releases up to 0.3.0 adapt them to
//! any start that they find.
//!
//! The file [`names::START_REASONS`] has one line: a version, two offsets and a checksum. A log
//! whose start has never moved has no such file. The file is never synced, because losing it is
//! safe: followers then keep records that they could have deleted. Kafka and earlier releases
//! remove the file because of its suffix.

use std::sync::atomic::{AtomicI64, Ordering::SeqCst};

use crate::files::{Durability, replace};
use crate::removals::{encode_file, parse};
use crate::{Log, names};
use vltava_protocol::types::{METADATA_TOPIC, Offset};

/// How far a log's oldest records are known to have been deleted on purpose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StartReasons {
    /// A command has deleted the records before this offset.
    pub ordered_start: Offset,
    /// Retention or a command has deleted the records before this offset.
    pub deleted_start: Offset,
}

/// The start of a log that begins anew, with all that is known about the records before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStart {
    pub offset: Offset,
    /// The start for which a reason is known. The records from here to `offset` are missing.
    pub explained: Offset,
    /// Why the records before `explained` are gone.
    pub reasons: StartReasons,
}

impl LogStart {
    /// A start before which records were deleted on purpose, but not by a command.
    pub const fn after_retention(offset: Offset) -> Self {
        let reasons = StartReasons { ordered_start: 0, deleted_start: offset };
        Self { offset, explained: offset, reasons }
    }
}

/// The [`StartReasons`] of a log, as the writer shares them with readers.
#[derive(Debug, Default)]
pub(crate) struct SharedReasons {
    ordered_start: AtomicI64,
    deleted_start: AtomicI64,
}

impl SharedReasons {
    pub(crate) fn get(&self) -> StartReasons {
        StartReasons {
            ordered_start: self.ordered_start.load(SeqCst),
            deleted_start: self.deleted_start.load(SeqCst),
        }
    }

    pub(crate) fn set(&self, reasons: StartReasons) {
        self.ordered_start.store(reasons.ordered_start, SeqCst);
        self.deleted_start.store(reasons.deleted_start, SeqCst);
    }

    /// Raises the offsets to those of `reasons`. A command counts for both.
    pub(crate) fn raise(&self, reasons: StartReasons) {
        self.ordered_start.fetch_max(reasons.ordered_start, SeqCst);
        self.deleted_start.fetch_max(reasons.deleted_start.max(reasons.ordered_start), SeqCst);
    }

    /// Lowers the offsets that lie beyond `offset`.
    pub(crate) fn lower_to(&self, offset: Offset) {
        self.ordered_start.fetch_min(offset, SeqCst);
        self.deleted_start.fetch_min(offset, SeqCst);
    }
}

impl Log {
    /// Shows readers a later start, or that of a log which begins anew. Nothing else does, so that
    /// no start is without its `reasons`. The caller stores them.
    pub(super) fn publish_start(&self, offset: Offset, reasons: StartReasons) {
        // The reasons come first, so that no reader sees the new start without them.
        self.view.removals.reasons.raise(reasons);
        self.view.set_log_start_offset(offset);
    }

    /// Reads the reasons when the log is opened. `explained` is the start that the leader epochs
    /// and the checkpoint account for. A file that cannot be read counts as missing.
    pub(super) fn load_start_reasons(&mut self, explained: Offset) {
        let stored = if explained > 0 { self.read_start_reasons() } else { None };
        self.stored_start_reasons = stored.unwrap_or_default();
        let reasons = &self.view.removals.reasons;
        reasons.set(self.stored_start_reasons);

        if self.view.is_tiered() {
            // The retention of a tiered log counts as a command, because only the leader runs it.
            reasons.raise(StartReasons { ordered_start: explained, deleted_start: explained });
        } else if !self.settings.only_compacts() {
            // The topic has retention, which accounts for a start that Kafka has left.
            reasons.raise(StartReasons { ordered_start: 0, deleted_start: explained });
        }
        // After a crash the file may be ahead of the start.
        reasons.lower_to(explained);
    }

    fn read_start_reasons(&self) -> Option<StartReasons> {
        let bytes = self.place.files.read(&self.dir().join(names::START_REASONS)).ok()?;
        let [ordered_start, deleted_start] = parse(&bytes)?;
        Some(StartReasons { ordered_start, deleted_start })
    }

    /// Writes the reasons if they have changed. After a failure, the next call tries again:
    /// deleting records must work on a full disk.
    pub(super) fn store_start_reasons(&mut self) {
        let reasons = self.view.removals.reasons.get();
        // The replicas of the metadata log do not ask each other for reasons.
        if reasons == self.stored_start_reasons || self.topic_partition.topic == METADATA_TOPIC {
            return;
        }

        let path = self.dir().join(names::START_REASONS);
        let text = encode_file([reasons.ordered_start, reasons.deleted_start]);
        match replace(&*self.place.files, &path, text.as_bytes(), Durability::None) {
            Ok(()) => self.stored_start_reasons = reasons,
            Err(error) => {
                tracing::debug!(path = %path.display(), %error, "cannot store why the log's start has moved");
            }
        }
    }
}
