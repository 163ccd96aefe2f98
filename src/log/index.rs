//! The two sparse indexes of a segment: offsets to positions, and timestamps to offsets.
//!
//! ```text
//! .index      relative offset u32 │ position u32         of a batch: its last offset, its first byte
//! .timeindex  timestamp i64 │ relative offset u32        the newest so far, and an offset of its batch
//! ```
//!
//! Offsets are relative to the segment's first. The files are neither mapped into memory nor preallocated. A growing
//! index keeps the entries that are not in its file yet; an idle one keeps nothing, and is read when it is needed. A
//! damaged index costs time, but gives no wrong answer: the index ends at the first entry that does not grow, and every
//! batch that an entry leads to is checked.
//!
//! There is an entry for every `index.interval.bytes` (4 KiB) of records, but none for the first batch of a segment,
//! where a search begins anyway. To find an offset, take the last entry that is not above it, and walk over the headers
//! from there.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use parking_lot::RwLock;

use crate::files::{Files, page_cache, read_exact_at};
use vltava_protocol::error::is_shortage;
use vltava_protocol::types::Millis;

/// Entries that are collected in memory before they are written: one page of offset entries.
const PENDING_MAX: usize = 512;

/// How long a reader that must not wait for the disk waits for the lock: the writer holds it while it stores entries.
const LOCK_WAIT_MAX: Duration = Duration::from_micros(100);

pub(crate) trait IndexEntry: Copy + std::fmt::Debug {
    /// The size of one entry in the index file, in bytes.
    const SIZE: usize;

    /// Decodes an entry from exactly [`IndexEntry::SIZE`] bytes; none for padding.
    fn decode(bytes: &[u8]) -> Option<Self>;

    /// Appends the encoded entry to `out`.
    fn encode(self, out: &mut Vec<u8>);

    /// Whether this entry may come after `previous` in an index.
    fn follows(self, previous: Self) -> bool;
}

/// An offset index entry: maps a batch's last offset to its position in the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetEntry {
    /// The batch's last offset, counted from the segment's first.
    pub offset: u32,
    /// Where the batch begins in the segment, in bytes.
    pub position: u32,
}

/// A time index entry: the newest timestamp up to a batch, and an offset in the batch that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    /// The newest timestamp in the segment up to this entry.
    pub timestamp: Millis,
    /// An offset in the batch with that timestamp, relative to the segment's base offset.
    pub offset: u32,
}

fn u32_at(bytes: &[u8], position: usize) -> Option<u32> {
    Some(u32::from_be_bytes(bytes.get(position..position + 4)?.try_into().ok()?))
}

impl IndexEntry for OffsetEntry {
    const SIZE: usize = 8;

    fn decode(bytes: &[u8]) -> Option<Self> {
        let entry = Self { offset: u32_at(bytes, 0)?, position: u32_at(bytes, 4)? };
        // Position 0 is padding: the first batch has no entry, and Kafka leaves zeros in the file after a crash.
        (entry.position > 0).then_some(entry)
    }

    fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.offset.to_be_bytes());
        out.extend_from_slice(&self.position.to_be_bytes());
    }

    fn follows(self, previous: Self) -> bool {
        self.offset > previous.offset && self.position > previous.position
    }
}

impl IndexEntry for TimeEntry {
    const SIZE: usize = 12;

    fn decode(bytes: &[u8]) -> Option<Self> {
        let timestamp = Millis::from_be_bytes(bytes.get(..8)?.try_into().ok()?);
        let entry = Self { timestamp, offset: u32_at(bytes, 8)? };
        (timestamp > 0 || entry.offset > 0).then_some(entry)
    }

    fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.timestamp.to_be_bytes());
        out.extend_from_slice(&self.offset.to_be_bytes());
    }

    fn follows(self, previous: Self) -> bool {
        self.timestamp > previous.timestamp && self.offset >= previous.offset
    }
}

/// The part of an index that is in memory, and what is known about its file.
#[derive(Debug)]
struct State<E> {
    /// How many entries the file has; none before the file was read.
    stored_count: Option<usize>,
    /// Whether `entries` includes the entries of the file, or only those that are not written yet.
    is_loaded: bool,
    /// The entries in memory, in order. Those that are not written yet come last.
    entries: Vec<E>,
    /// The newest entry. It is known whenever `stored` is, even if `entries` is empty.
    last: Option<E>,
    /// Whether the file has invalid bytes after its entries, which must be cut off.
    has_invalid_tail: bool,
    /// The file was changed since the index was opened.
    was_written: bool,
}

/// An index, with the entries that are in memory. The caller gives the path of the file with each call.
#[derive(Debug)]
pub(crate) struct Index<E>(RwLock<State<E>>);

impl<E: IndexEntry> Index<E> {
    /// The index of a new segment: no entries, and no file yet.
    pub(crate) fn empty() -> Self {
        Self(RwLock::new(State {
            stored_count: Some(0),
            is_loaded: true,
            entries: Vec::new(),
            last: None,
            has_invalid_tail: true,
            was_written: false,
        }))
    }

    /// An index whose file is read when it is needed.
    pub(crate) fn unloaded() -> Self {
        Self(RwLock::new(State {
            stored_count: None,
            is_loaded: false,
            entries: Vec::new(),
            last: None,
            has_invalid_tail: false,
            was_written: false,
        }))
    }

    /// Calls `search` with all entries, after reading the file at `path` if they are not in memory.
    /// The second result is the number of bytes that were loaded.
    pub(crate) fn search<R>(
        &self,
        files: &dyn Files,
        path: impl FnOnce() -> PathBuf,
        search: impl FnOnce(&[E]) -> R,
    ) -> io::Result<(R, usize)> {
        if let Some(state) = self.0.try_read_for(LOCK_WAIT_MAX).filter(|state| state.is_loaded) {
            return Ok((search(&state.entries), 0));
        }

        page_cache::may_wait()?;
        let mut state = self.0.write();
        let before = state.entries.capacity();
        state.load(files, &path())?;
        let grown = state.entries.capacity().saturating_sub(before) * size_of::<E>();
        Ok((search(&state.entries), grown))
    }

    /// The last entry of the file, without reading the others. Like any entry, it may be wrong.
    pub(crate) fn peek_last(&self, files: &dyn Files, path: &Path) -> io::Result<Option<E>> {
        if self.len().is_none()
            && let Ok(file) = files.open(path)
            && let Some(last) = (file.len()? / E::SIZE as u64).checked_sub(1)
        {
            let mut bytes = vec![0; E::SIZE];
            read_exact_at(&*file, &mut bytes, last * E::SIZE as u64)?;
            if let Some(entry) = E::decode(&bytes) {
                return Ok(Some(entry));
            }
        }
        self.last(files, path)
    }

    /// The newest entry. The other entries are not kept in memory afterwards, because the cache would not account for
    /// them.
    pub(crate) fn last(&self, files: &dyn Files, path: &Path) -> io::Result<Option<E>> {
        let state = self.0.read();
        if state.stored_count.is_some() {
            return Ok(state.last);
        }
        drop(state);

        let mut state = self.0.write();
        state.load(files, path)?;
        let last = state.last;
        drop(state);
        self.unload();
        Ok(last)
    }

    /// Appends an entry in memory. Entries are written to the file [`PENDING_MAX`] at a time.
    ///
    /// An entry that is not greater than the last one is ignored. That is usual for the time index,
    /// which is offered the segment's newest timestamp again and again, changed or not.
    pub(crate) fn push(
        &self,
        files: &dyn Files,
        path: impl Fn() -> PathBuf,
        entry: E,
    ) -> io::Result<()> {
        let mut state = self.0.write();
        // The file has never been read, so its last entry is not known yet.
        if state.stored_count.is_none() {
            state.load(files, &path())?;
        }
        if state.last.is_some_and(|last| !entry.follows(last)) {
            return Ok(());
        }
        state.entries.push(entry);
        state.last = Some(entry);

        // A multiple is tested rather than a limit, so that a write that has failed is not tried
        // again with every new entry.
        if !state.pending().len().is_multiple_of(PENDING_MAX) {
            return Ok(());
        }
        match state.store(files, &path()) {
            // On a full disk the entries stay in memory, and are written with a later call.
            Err(error) if is_shortage(&error) => Ok(()),
            stored => stored,
        }
    }

    /// Writes the entries that are not in the file yet, and cuts off invalid bytes. Creates the file if it does not
    /// exist.
    pub(crate) fn store(&self, files: &dyn Files, path: &Path) -> io::Result<()> {
        self.0.write().store(files, path)
    }

    /// Whether the file has all entries.
    #[cfg(test)]
    pub(crate) fn is_stored(&self) -> bool {
        let state = self.0.read();
        state.stored_count.is_none() || (state.pending().is_empty() && !state.has_invalid_tail)
    }

    /// Whether the file was changed since the index was opened, and so may not be synced.
    pub(crate) fn is_written(&self) -> bool {
        self.0.read().was_written
    }

    /// Frees the memory of the entries that are in the file, and returns the bytes freed. Unwritten entries stay in
    /// memory, and so does an index that is in use: its user may be waiting for another disk.
    pub(crate) fn unload(&self) -> usize {
        let Some(mut state) = self.0.try_write_for(LOCK_WAIT_MAX) else { return 0 };
        if !state.is_loaded {
            return 0;
        }
        let Some(stored) = state.stored_count else { return 0 };

        let before = state.entries.capacity();
        state.entries.drain(..stored);
        state.entries.shrink_to_fit();
        state.is_loaded = stored == 0;
        before.saturating_sub(state.entries.capacity()) * size_of::<E>()
    }

    /// The number of entries; none before the file was read.
    pub(crate) fn len(&self) -> Option<usize> {
        let state = self.0.read();
        let stored = state.stored_count?;
        Some(if state.is_loaded { state.entries.len() } else { stored + state.entries.len() })
    }

    /// Keeps the leading entries for which `keep` is true.
    pub(crate) fn keep_while(
        &self,
        files: &dyn Files,
        path: &Path,
        keep: impl Fn(&E) -> bool,
    ) -> io::Result<()> {
        let mut state = self.0.write();
        state.load(files, path)?;
        let kept = state.entries.partition_point(keep);
        if kept < state.entries.len() {
            state.entries.truncate(kept);
            state.last = state.entries.last().copied();
            state.has_invalid_tail = true;
            state.stored_count = state.stored_count.map(|stored| stored.min(kept));
        }
        Ok(())
    }

    /// Removes all entries.
    pub(crate) fn clear(&self) {
        let mut state = self.0.write();
        state.stored_count = Some(0);
        state.is_loaded = true;
        state.last = None;
        state.has_invalid_tail = true;
        state.entries = Vec::new();
    }

    #[cfg(test)]
    pub(crate) fn guard(&self) -> impl std::ops::Deref<Target = [E]> + '_ {
        parking_lot::RwLockReadGuard::map(self.0.read(), |state| state.entries.as_slice())
    }
}

impl<E: IndexEntry> State<E> {
    /// The entries that are not in the file yet.
    fn pending(&self) -> &[E] {
        let stored = if self.is_loaded { self.stored_count.unwrap_or(0) } else { 0 };
        self.entries.get(stored..).unwrap_or_default()
    }

    /// Reads the file's entries, up to the first invalid one, and puts them in front of the pending
    /// entries. Does nothing if they are in memory.
    fn load(&mut self, files: &dyn Files, path: &Path) -> io::Result<()> {
        if self.is_loaded {
            return Ok(());
        }
        let bytes = match files.read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };

        // Entries beyond the known count are stale leftovers from when the index file was longer.
        let limit = self.stored_count.unwrap_or(usize::MAX);
        let mut entries: Vec<E> = Vec::with_capacity(bytes.len() / E::SIZE);
        for chunk in bytes.chunks_exact(E::SIZE).take(limit) {
            match E::decode(chunk) {
                Some(entry) if entries.last().is_none_or(|last| entry.follows(*last)) => {
                    entries.push(entry)
                }
                // Padding or damage: the index ends here.
                _ => break,
            }
        }

        self.has_invalid_tail |= bytes.len() != entries.len() * E::SIZE;
        self.stored_count = Some(entries.len());
        // Until now `self.entries` had only the entries that are not written yet.
        entries.append(&mut self.entries);
        self.last = entries.last().copied();
        self.entries = entries;
        self.is_loaded = true;
        Ok(())
    }

    /// Appends the pending entries to the file, and cuts off its invalid tail. Does nothing if the
    /// file has never been read, because the index is then unchanged.
    fn store(&mut self, files: &dyn Files, path: &Path) -> io::Result<()> {
        let Some(stored_count) = self.stored_count else { return Ok(()) };
        let pending = self.pending();
        let count = pending.len();
        if count == 0 && !self.has_invalid_tail {
            return Ok(());
        }

        let mut bytes = Vec::with_capacity(count * E::SIZE);
        for entry in pending {
            entry.encode(&mut bytes);
        }
        self.was_written = true;
        // If no entry is stored, the content of the file is invalid, and creating it again empties it.
        let file = if stored_count == 0 { files.create(path)? } else { files.open(path)? };
        let position = (stored_count * E::SIZE) as u64;
        if !bytes.is_empty() {
            file.write_at(&bytes, position)?;
        }
        if self.has_invalid_tail && stored_count > 0 {
            file.truncate(position + bytes.len() as u64)?;
        }

        self.has_invalid_tail = false;
        self.stored_count = Some(stored_count + count);
        // An index that is not loaded keeps only its unwritten entries in memory.
        if !self.is_loaded {
            self.entries.clear();
        }
        Ok(())
    }
}

/// The entry of the last batch that ends at `offset` or before.
pub(crate) fn floor_offset(entries: &[OffsetEntry], offset: u32) -> Option<OffsetEntry> {
    entries
        .partition_point(|entry| entry.offset <= offset)
        .checked_sub(1)
        .map(|index| entries[index])
}

/// The entry of the last batch that begins at `position` or before.
pub(crate) fn floor_position(entries: &[OffsetEntry], position: u32) -> Option<OffsetEntry> {
    entries
        .partition_point(|entry| entry.position <= position)
        .checked_sub(1)
        .map(|index| entries[index])
}

/// The last entry that is not newer than `timestamp`.
pub(crate) fn floor_timestamp(entries: &[TimeEntry], timestamp: Millis) -> Option<TimeEntry> {
    entries
        .partition_point(|entry| entry.timestamp <= timestamp)
        .checked_sub(1)
        .map(|index| entries[index])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::memory::MemoryFiles;

    fn entry(n: u32) -> OffsetEntry {
        OffsetEntry { offset: n * 10, position: n * 1_000 }
    }

    fn setup() -> (MemoryFiles, &'static Path) {
        let files = MemoryFiles::new();
        files.create_dir(Path::new("/d")).unwrap();
        (files, Path::new("/d/0.index"))
    }

    #[test]
    fn entries_are_stored_in_pages_and_read_back() {
        let (files, path) = setup();
        let index = Index::empty();
        for n in 1..=1_000 {
            index.push(&files, || path.into(), entry(n)).unwrap();
        }
        assert_eq!(files.len(path).unwrap(), 512 * 8);
        assert!(index.unload() > 0);
        assert_eq!(index.guard().len(), 488);
        assert_eq!(index.len(), Some(1_000));
        let found =
            index.search(&files, || path.into(), |entries| floor_offset(entries, 77)).unwrap();
        assert_eq!(found.0, Some(entry(7)));
        assert!(found.1 > 0);
        index.store(&files, path).unwrap();
        assert_eq!(files.len(path).unwrap(), 8_000);
        let again = Index::<OffsetEntry>::unloaded();
        assert_eq!(again.peek_last(&files, path).unwrap(), Some(entry(1_000)));
        assert_eq!(again.last(&files, path).unwrap(), Some(entry(1_000)));
        assert!(again.guard().is_empty(), "the last entry keeps no others in memory");
        again.keep_while(&files, path, |entry| entry.offset < 500).unwrap();
        again.push(&files, || path.into(), OffsetEntry { offset: 501, position: 60_000 }).unwrap();
        again.store(&files, path).unwrap();
        assert_eq!(files.len(path).unwrap(), 50 * 8);
    }

    #[test]
    fn an_unloaded_index_grows_without_being_read() {
        let (files, path) = setup();
        let index = Index::empty();
        (1..=600).for_each(|n| index.push(&files, || path.into(), entry(n)).unwrap());
        index.store(&files, path).unwrap();
        index.unload();
        (601..=1_500).for_each(|n| index.push(&files, || path.into(), entry(n)).unwrap());
        index.store(&files, path).unwrap();
        let (count, _) = index.search(&files, || path.into(), <[_]>::len).unwrap();
        assert_eq!(count, 1_500);
        assert_eq!(files.len(path).unwrap(), 12_000);
    }

    #[test]
    fn entries_that_a_full_disk_refuses_are_written_later() {
        let (files, path) = setup();
        let index = Index::empty();
        files.set_capacity(Some(0));
        (1..=1_100).for_each(|n| index.push(&files, || path.into(), entry(n)).unwrap());
        assert!(index.store(&files, path).is_err());
        index.unload();
        assert_eq!(index.search(&files, || path.into(), <[_]>::len).unwrap().0, 1_100);
        files.set_capacity(None);
        index.store(&files, path).unwrap();
        assert_eq!(files.len(path).unwrap(), 1_100 * 8);
    }

    #[test]
    fn damage_ends_the_index() {
        let (files, path) = setup();
        let mut bytes = Vec::new();
        (1..=5).for_each(|n| entry(n).encode(&mut bytes));
        bytes.extend([0; 100]);
        files.create(path).unwrap().write_at(&bytes, 0).unwrap();
        let index = Index::<OffsetEntry>::unloaded();
        assert_eq!(index.last(&files, path).unwrap(), Some(entry(5)));
        assert!(!index.is_stored());
        index.store(&files, path).unwrap();
        assert_eq!(files.len(path).unwrap(), 40);
        files.flip_bit(path, 16 * 8 + 3).unwrap();
        let index = Index::<OffsetEntry>::unloaded();
        assert!(index.search(&files, || path.into(), <[_]>::len).unwrap().0 <= 3);
        assert_eq!(
            Index::<TimeEntry>::unloaded().last(&files, Path::new("/d/none")).unwrap(),
            None
        );
    }

    #[test]
    fn floors_are_found() {
        let entries = [entry(1), entry(2), entry(3)];
        assert_eq!(floor_offset(&entries, 9), None);
        assert_eq!(floor_offset(&entries, 20), Some(entry(2)));
        assert_eq!(floor_position(&entries, 2_999), Some(entry(2)));
        let times = [TimeEntry { timestamp: 5, offset: 0 }, TimeEntry { timestamp: 9, offset: 4 }];
        assert_eq!(floor_timestamp(&times, 4), None);
        assert_eq!(floor_timestamp(&times, 9), Some(times[1]));
    }
}
