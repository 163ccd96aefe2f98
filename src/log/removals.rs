//! Records which offsets have left a log, and why, so that replicas can tell a deletion from a
//! loss.
//!
//! A log's start is *explained* if retention or a command is known to have deleted the records
//! before it. Records between the explained start and the real one are *missing*.
//!
//! The file [`names::REMOVALS`] has one line: a version, four offsets and a checksum. Kafka and
//! earlier releases would compact the log without updating that file, but they remove it when they
//! open the log, because of its suffix. A log without the file assumes that any of its tombstones
//! may be gone.
//!
//! The reason for a log's start is in Kafka's own files. Whoever moves the start also moves the first leader epoch
//! there, so an epoch that begins before the first segment shows that segments have gone in another way.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};

use crate::files::{Durability, remove_if_there, replace};
use crate::open::ignore_shortage;
use crate::start_reasons::{LogStart, SharedReasons, StartReasons};
use crate::view::PartitionView;
use crate::{Log, OpenOptions, names};
use vltava_protocol::error::Error;
use vltava_protocol::types::{METADATA_TOPIC, Offset};
use vltava_protocol::wire::records::checksum;

/// The facts that a leader tells a follower which lags, or whose log starts earlier.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Removals {
    /// The log start offset.
    pub start: Offset,
    /// The start for which the log knows a reason. The records from here to `start` are missing.
    pub explained_start: Offset,
    /// The records before this offset were deleted by a command, and not by one replica's retention.
    pub ordered_start: Offset,
    /// The log has no record that a tombstone or an abort marker before this offset would remove.
    pub compacted_to: Offset,
    /// A replica has seen retention or a command delete the records before this offset. Unlike
    /// `explained_start`, it holds whatever the topic's cleanup policy is now.
    pub deleted_start: Offset,
    /// The size of the log. It is told only to a follower that may copy the whole log.
    pub bytes: Option<u64>,
}

impl Removals {
    /// The start of a log that is a copy of the one described here.
    pub const fn log_start(self) -> LogStart {
        let Self { start, explained_start, ordered_start, deleted_start, .. } = self;
        let reasons = StartReasons { ordered_start, deleted_start };
        LogStart { offset: start, explained: explained_start, reasons }
    }

    /// The content of the tagged field.
    pub fn encode(self) -> Vec<u8> {
        let numbers = [
            self.start,
            self.explained_start,
            self.ordered_start,
            self.compacted_to,
            self.deleted_start,
            self.bytes.map_or(-1, u64::cast_signed),
        ];
        numbers.map(i64::to_be_bytes).concat()
    }

    /// Reads the tagged field. Release 0.5.0 may omit the size, and a later release may append more.
    pub fn decode(field: &[u8]) -> Option<Self> {
        let mut numbers = field.as_chunks().0.iter().copied().map(i64::from_be_bytes);
        let start = numbers.next()?;
        let explained_start = numbers.next()?;
        let ordered_start = numbers.next()?;
        let compacted_to = numbers.next()?;
        let deleted_start = numbers.next()?;
        let bytes = numbers.next().and_then(|bytes| u64::try_from(bytes).ok());
        Some(Self { start, explained_start, ordered_start, compacted_to, deleted_start, bytes })
    }
}

/// What has left the log, as the writer shares it with readers.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// See [`PartitionView::complete_from`].
    complete_from: AtomicI64,
    /// How far the logs were compacted from which this one was copied.
    copied_compacted_to: AtomicI64,
    /// The range of the missing offsets. It counts only while the log starts at its end.
    missing_from: AtomicI64,
    missing_to: AtomicI64,
    /// How far this log has been compacted. The cleaner's checkpoint stores it.
    cleaned_to: AtomicI64,
    /// Why the start has moved. These offsets have a file of their own.
    pub(crate) reasons: SharedReasons,
}

/// The offsets in the file, in the order of [`Shared::stored`].
pub(crate) type Stored = [Offset; 4];

impl Shared {
    const fn stored(&self) -> [&AtomicI64; 4] {
        [&self.complete_from, &self.copied_compacted_to, &self.missing_from, &self.missing_to]
    }

    fn missing(&self) -> Range<Offset> {
        self.missing_from.load(SeqCst)..self.missing_to.load(SeqCst)
    }

    fn get(&self) -> Stored {
        self.stored().map(|offset| offset.load(SeqCst))
    }

    fn set(&self, offsets: Stored) {
        for (field, offset) in self.stored().into_iter().zip(offsets) {
            field.store(offset, SeqCst);
        }
    }

    /// Lowers the offsets that lie beyond the new `end` of a truncated log.
    pub(crate) fn note_truncation(&self, end: Offset) {
        self.cleaned_to.fetch_min(end, SeqCst);
        self.reasons.lower_to(end);
    }
}

/// Returns the file's content: the version, the offsets, and a checksum of both.
pub(crate) fn encode_file<const N: usize>(offsets: [Offset; N]) -> String {
    let line = format!("0 {}", offsets.map(|offset| offset.to_string()).join(" "));
    format!("{line} {}\n", checksum(line.as_bytes()))
}

/// Reads the offsets from the file's content. Encoding them again checks version and checksum.
pub(crate) fn parse<const N: usize>(bytes: &[u8]) -> Option<[Offset; N]> {
    let words = std::str::from_utf8(bytes).ok()?.split(' ').skip(1).take(N);
    let offsets: [Offset; N] =
        Vec::from_iter(words.map_while(|word| word.parse().ok())).try_into().ok()?;
    (encode_file(offsets).as_bytes() == bytes).then_some(offsets)
}

impl PartitionView {
    /// The offset from which on the log has all tombstones and markers that were ever written.
    pub fn complete_from(&self) -> Offset {
        self.removals.complete_from.load(SeqCst)
    }

    /// Records that a tombstone or a marker before `offset` is about to go. [`Log::begin_replacing`] stores that.
    pub(crate) fn raise_complete_from(&self, offset: Offset) {
        self.removals.complete_from.fetch_max(offset, SeqCst);
    }

    /// See [`Removals::compacted_to`].
    pub fn compacted_to(&self) -> Offset {
        self.removals.cleaned_to.load(SeqCst).max(self.removals.copied_compacted_to.load(SeqCst))
    }

    /// The offsets before the log's start that nothing is known to have deleted.
    pub fn missing_start(&self) -> Option<Range<Offset>> {
        let missing = self.removals.missing();
        (!missing.is_empty() && missing.end == self.log_start_offset()).then_some(missing)
    }

    /// The facts for a follower.
    pub fn removals(&self) -> Removals {
        // An order is noted before it moves the start, so the start is read first.
        let start = self.log_start_offset();
        let explained_start = self.missing_start().map_or(start, |missing| missing.start);
        let reasons = self.removals.reasons.get();
        Removals {
            start,
            explained_start,
            ordered_start: reasons.ordered_start,
            compacted_to: self.compacted_to(),
            deleted_start: reasons.deleted_start.min(explained_start),
            bytes: None,
        }
    }
}

impl Log {
    /// Reads the removals file when the log is opened, and finds out whether records are missing
    /// before the log's start.
    ///
    /// `explained` is the offset up to which the leader epoch file and the checkpoint show that
    /// records were deleted on purpose. Those files are about to be rewritten, so a loss is stored
    /// here at once.
    pub(super) fn load_removals(
        &mut self,
        explained: Offset,
        options: &OpenOptions,
    ) -> Result<(), Error> {
        let path = self.dir().join(names::REMOVALS);
        let stored = match self.place.files.read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            read => {
                let stored = parse(&read.map_err(Error::io(path.display()))?);
                if stored.is_none() {
                    tracing::warn!(path = %path.display(), "the file is damaged: assuming that the log may lack any tombstone");
                }
                stored
            }
        };

        let start = self.log_start_offset();
        let end = self.log_end_offset();
        // The four offsets are: from where on the log has all tombstones and markers, how far the
        // logs were compacted from which this one was copied, and the range of missing records.
        // Without the file, any tombstone up to the log end may be gone, and no loss is known.
        let [complete_from, compacted_to, missing_from, missing_to] =
            stored.unwrap_or([end, 0, 0, 0]);
        // A stored loss is over once a deletion has passed its end, or the log has its records again.
        let is_still_lost = explained <= missing_to && missing_to <= start;
        let deleted_to = if is_still_lost { missing_from.min(explained) } else { explained };
        let is_missing = deleted_to < start && self.topic_partition.topic != METADATA_TOPIC;
        let missing = if is_missing { deleted_to..start } else { 0..0 };

        let shared = &self.view.removals;
        shared.set([complete_from, compacted_to, missing.start, missing.end]);
        shared.cleaned_to.store(options.cleaned.min(end), SeqCst);
        self.stored_removals = stored;
        self.load_start_reasons(deleted_to);

        if is_missing {
            tracing::error!(partition = %self.topic_partition, from = deleted_to, start,
                "the oldest records are missing, and neither retention nor a command has deleted them: see docs/recovery.md");
            return ignore_shortage(self.store_removals());
        }

        // A compacted log needs the file. To lose its first version is safe, so it is not synced,
        // which would slow down a start with many logs.
        if stored.is_none() && self.settings.compact {
            ignore_shortage(self.write_removals(Durability::None))
        } else {
            Ok(())
        }
    }

    /// Makes the facts durable, if they have changed. Most logs never need the file.
    pub(super) fn store_removals(&mut self) -> Result<(), Error> {
        let is_needed = match self.stored_removals {
            Some(stored) => stored != self.view.removals.get(),
            None => self.settings.compact || !self.view.removals.missing().is_empty(),
        };
        if is_needed { self.write_removals(Durability::All) } else { Ok(()) }
    }

    /// Stores the missing offsets, if the disk had no room for that when they were found. Called
    /// before the leader epochs are rewritten, which were the only trace of the loss until then.
    pub(super) fn store_missing(&mut self) -> Result<(), Error> {
        if self.stored_removals.is_none() && self.view.missing_start().is_some() {
            return self.store_removals();
        }
        Ok(())
    }

    /// Replaces the file. On a full disk it is removed instead.
    fn write_removals(&mut self, durability: Durability) -> Result<(), Error> {
        let files = &*self.place.files;
        let path = self.dir().join(names::REMOVALS);
        let offsets = self.view.removals.get();
        let written = replace(files, &path, encode_file(offsets).as_bytes(), durability)
            .map_err(Error::io(path.display()));
        self.stored_removals = match written {
            // Compaction must work on a full disk, and an outdated file would promise too much.
            Err(error) if error.is_disk_full() => {
                remove_if_there(files, &path)?;
                files.fsync_dir(&self.dir())?;
                None
            }
            written => written.map(|()| Some(offsets))?,
        };
        Ok(())
    }

    /// Records that a compaction has reached `offset`.
    pub fn note_compacted(&mut self, offset: Offset) {
        self.view.removals.cleaned_to.fetch_max(offset, SeqCst);
    }

    /// Stores what this log will lack once it has appended the next records of the log that it
    /// copies. That source is compacted up to `compacted_to`, and its records may lack tombstones
    /// and markers before `complete_from`. If the file cannot be written, the log becomes unusable.
    pub fn before_copying(
        &mut self,
        complete_from: Offset,
        compacted_to: Offset,
    ) -> Result<(), Error> {
        let before = self.view.removals.get();
        let copied = &self.view.removals.copied_compacted_to;
        if self.active.segment.size() == 0 && self.size() == 0 {
            copied.store(compacted_to, SeqCst);
        } else {
            copied.fetch_min(compacted_to.max(self.log_end_offset()), SeqCst);
        }
        self.view.raise_complete_from(complete_from);

        if self.view.removals.get() == before {
            return Ok(());
        }
        self.store_removals().inspect_err(|error| self.fail_after(error))
    }

    /// Stores that the start is explained only up to `offset`. With the start itself, no records are missing.
    pub fn explain_start(&mut self, offset: Offset) -> Result<(), Error> {
        let start = self.log_start_offset();
        self.note_missing(if offset < start { offset..start } else { 0..0 })
    }

    /// Stores the range of the missing offsets, which counts while the log starts at its end.
    pub(super) fn note_missing(&mut self, missing: Range<Offset>) -> Result<(), Error> {
        self.view.removals.missing_from.store(missing.start, SeqCst);
        self.view.removals.missing_to.store(missing.end, SeqCst);
        self.store_removals()
    }

    /// Takes over the facts of the log that this one is a whole copy of. `is_fresh` says that no compaction has changed
    /// that log since the copy began.
    pub fn adopt_removals(&mut self, source: &PartitionView, is_fresh: bool) -> Result<(), Error> {
        let compacted_to = if is_fresh { source.compacted_to() } else { 0 };
        self.view.removals.set([source.complete_from(), compacted_to, 0, 0]);

        let start = source.removals().log_start();
        self.view.removals.reasons.set(start.reasons);
        self.store_start_reasons();
        self.explain_start(start.explained)
    }

    /// Lowers the offsets that lie beyond the log end, for a replica that an unclean election has
    /// made the leader. Its copy was unfinished, and new records take those offsets.
    pub(super) fn end_copying(&mut self) {
        let end = self.log_end_offset();
        let [complete_from, compacted_to, from, to] = self.view.removals.get();
        if complete_from.max(compacted_to) > end {
            self.view.removals.set([complete_from.min(end), compacted_to.min(end), from, to]);
            if let Err(error) = self.store_removals() {
                self.fail_after(&error);
            }
        }
    }
}
