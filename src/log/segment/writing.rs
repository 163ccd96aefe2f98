//! The changes that only the writer makes to a segment: adding index entries, storing and truncating indexes, removing
//! the segment. The log itself writes the records.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Newest, Segment};
use crate::files::File;
use crate::index::{OffsetEntry, TimeEntry};
use crate::names;
use crate::open::ignore_shortage;
use crate::scan::{LocatedBatch, ScanError, Scanner};
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::NO_TIMESTAMP;

impl Segment {
    /// Adds index entries for the batch at `position`, which ends with `last_offset`. `newest` is
    /// the segment's newest timestamp up to that batch.
    pub(crate) fn index(
        &self,
        last_offset: Offset,
        position: u64,
        newest: Newest,
    ) -> io::Result<()> {
        let files = &*self.place.files;
        // The first batch gets no entry: a search begins there anyway.
        if let Ok(position) = u32::try_from(position)
            && position > 0
        {
            let entry = OffsetEntry { offset: self.relative(last_offset), position };
            self.offsets.push(files, || self.path(names::INDEX), entry)?;
        }
        self.index_newest(newest)
    }

    fn index_newest(&self, newest: Newest) -> io::Result<()> {
        if newest.timestamp < 0 {
            return Ok(());
        }
        let entry = TimeEntry { timestamp: newest.timestamp, offset: self.relative(newest.offset) };
        self.times.push(&*self.place.files, || self.path(names::TIME_INDEX), entry)
    }

    /// The size of the larger index file in bytes, as far as it is known.
    pub(crate) fn index_bytes(&self) -> usize {
        let offsets = self.offsets.len().unwrap_or(0) * 8;
        offsets.max(self.times.len().unwrap_or(0) * 12)
    }

    /// Cuts the file of records at `size`, and with `syncs` makes that durable.
    pub(crate) fn cut(self: &Arc<Self>, size: u64, syncs: bool) -> io::Result<()> {
        let file = self.file()?;
        file.cut(size)?;
        if syncs { file.fdatasync() } else { Ok(()) }
    }

    /// Marks the segment as having unsynced records.
    pub(crate) fn note_written(&self) {
        self.unsynced.store(true, Ordering::Relaxed);
    }

    pub(crate) fn sync_records(&self, file: &dyn File) -> io::Result<()> {
        // The flag is cleared before the sync, because records that are written meanwhile set it again.
        self.unsynced.store(false, Ordering::Relaxed);
        let synced = file.fdatasync();
        if synced.is_err() {
            self.note_written();
        }
        synced
    }

    /// Completes the index files, including the newest timestamp, so that nothing needs to stay in memory.
    pub(crate) fn store_indexes(&self) -> Result<(), Error> {
        let newest = *self.newest.lock();
        if let Some(newest) = newest {
            self.index_newest(newest)?;
        }
        self.write_index_entries()
    }

    /// Writes the index entries that are only in memory.
    fn write_index_entries(&self) -> Result<(), Error> {
        let files = &*self.place.files;
        self.offsets.store(files, &self.path(names::INDEX))?;
        self.times.store(files, &self.path(names::TIME_INDEX))?;
        Ok(())
    }

    /// Whether the index files were changed since the segment was opened, and so may not be synced.
    pub(crate) fn has_written_indexes(&self) -> bool {
        self.offsets.is_written() || self.times.is_written()
    }

    /// Syncs the index files. Entries that there was no room for are written first.
    ///
    /// It adds no entry: it runs beside the writer, and the segment may still be the active one.
    pub(crate) fn sync_indexes(&self) -> Result<(), Error> {
        ignore_shortage(self.write_index_entries())?;
        let files = &*self.place.files;
        for suffix in [names::INDEX, names::TIME_INDEX] {
            match files.open(&self.path(suffix)) {
                Ok(file) => file.fdatasync()?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(self.sync_aborted()?)
    }

    /// Removes index entries of batches that end at `offset` or later.
    pub(crate) fn truncate_indexes(self: &Arc<Self>, offset: Offset) -> Result<(), Error> {
        let files = &*self.place.files;
        let relative = self.relative(offset);
        self.offsets
            .keep_while(files, &self.path(names::INDEX), |entry| entry.offset < relative)?;
        self.times
            .keep_while(files, &self.path(names::TIME_INDEX), |entry| entry.offset < relative)?;
        self.replace_aborted(offset, &[])?;
        *self.newest.lock() = None;
        Ok(())
    }

    /// Removes all index entries, so that every batch can be added again. Aborted transactions stay.
    pub(crate) fn clear_indexes(&self) {
        self.offsets.clear();
        self.times.clear();
        self.set_newest(Newest { timestamp: NO_TIMESTAMP, offset: self.base_offset });
    }

    /// Removes the index entries from `offset` on, and returns the batch of the last entry that is
    /// left. `None` if no entry is left, or if it does not match its batch.
    pub(crate) fn trust_indexes_to(
        self: &Arc<Self>,
        offset: Offset,
    ) -> Result<Option<LocatedBatch>, Error> {
        self.truncate_indexes_only(offset)?;
        let last = self.offsets.last(&*self.place.files, &self.path(names::INDEX))?;
        let Some(entry) = last else { return Ok(None) };
        let file = self.file()?;
        let mut scanner =
            Scanner::headers(&*file, u64::from(entry.position), self.size(), self.base_offset);
        match scanner.next_header() {
            Err(ScanError::Io(error)) => Err(error.into()),
            Ok(Some(located)) if self.entry_matches(entry, &located) => Ok(Some(located)),
            _ => Ok(None),
        }
    }

    /// Cuts the offset index and the time index before `offset`, at a point that both agree on. The
    /// aborted transactions stay.
    fn truncate_indexes_only(&self, offset: Offset) -> Result<(), Error> {
        let files = &*self.place.files;
        let relative = self.relative(offset);
        self.offsets
            .keep_while(files, &self.path(names::INDEX), |entry| entry.offset < relative)?;
        let last_indexed =
            self.offsets.last(files, &self.path(names::INDEX))?.map_or(0, |entry| entry.offset);
        self.times.keep_while(files, &self.path(names::TIME_INDEX), |entry| {
            entry.offset <= last_indexed
        })?;

        // Time entries are rarer than offset entries if timestamps do not grow. The offset entries after the last time
        // entry are removed too, so that the batches there are read again: otherwise the newest timestamp could be
        // lost, and the segment would seem older than it is.
        let last_timed =
            self.times.last(files, &self.path(names::TIME_INDEX))?.map_or(0, |entry| entry.offset);
        self.offsets
            .keep_while(files, &self.path(names::INDEX), |entry| entry.offset <= last_timed)?;
        *self.newest.lock() = None;
        Ok(())
    }

    /// Renames the files to `.deleted`, and gives their new paths. The next start removes them.
    pub(crate) fn mark_deleted(&self) -> io::Result<Vec<PathBuf>> {
        let mut renamed = Vec::new();
        let _renaming = self.renaming.lock();
        if self.is_deleted() {
            return Ok(renamed);
        }

        let dir = self.place.dir();
        for suffix in names::SEGMENT_SUFFIXES {
            let name = names::file(self.base_offset, suffix);
            let target = dir.join(format!("{name}{}", names::DELETED));
            match self.place.files.rename(&dir.join(name), &target) {
                Ok(()) => renamed.push(target),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        self.deleted.store(true, Ordering::Release);
        Ok(renamed)
    }
}
