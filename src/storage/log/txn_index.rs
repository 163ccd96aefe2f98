//! The aborted transactions of a segment, which consumers in `read_committed` skip.
//!
//! ```text
//! .txnindex   version i16 = 0 │ producer id i64 │ first offset i64 │ last offset i64 │ last stable offset i64
//! ```
//!
//! The file is written when a transaction aborts, which is rare; a segment without aborted transactions has none. It
//! has no checksum: when a process first needs it, it compares the entries with the segment's batches, and rebuilds
//! them if the two differ.
//!
//! A consumer that reads the offsets `a` to `b` needs every entry with a first offset below `b` and a last offset of
//! `a` or above. It may stop at an entry whose last stable offset is `b` or above: when that marker was written, no
//! older transaction was open, so no later marker ends one that began before `b`. This is the purpose of the fourth
//! field.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use super::files::Files;
use super::producers::CompletedTxn;
use crate::error::is_shortage;
use crate::types::Offset;
use crate::wire::message::Message;
use crate::wire::stored::aborted_txn::AbortedTxn as Stored;

/// The size of an entry in the file, in bytes.
const SIZE: usize = 34;

/// A transaction that was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTxn {
    /// The producer.
    pub producer_id: i64,
    /// Its first offset in this partition.
    pub first_offset: Offset,
    /// The offset of its marker.
    pub last_offset: Offset,
    /// The last stable offset once the marker was written.
    pub last_stable_offset: Offset,
}

impl AbortedTxn {
    /// The entry of a transaction that has ended, if it was aborted.
    pub fn of(txn: &CompletedTxn, last_stable_offset: Offset) -> Option<Self> {
        let CompletedTxn { producer_id, first_offset, last_offset, aborted } = *txn;
        aborted.then_some(Self { producer_id, first_offset, last_offset, last_stable_offset })
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (stored, _) = Stored::decode_versioned(Bytes::copy_from_slice(bytes)).ok()?;
        let Stored { producer_id, first_offset, last_offset, last_stable_offset, .. } = stored;
        // A marker is never the first record. A power loss leaves zeros.
        (last_offset > 0).then_some(Self {
            producer_id,
            first_offset,
            last_offset,
            last_stable_offset,
        })
    }

    fn encode(&self) -> Bytes {
        let Self { producer_id, first_offset, last_offset, last_stable_offset } = *self;
        let stored = Stored {
            producer_id,
            first_offset,
            last_offset,
            last_stable_offset,
            ..Default::default()
        };
        stored.encode_versioned(0).expect("numbers fit")
    }
}

/// The index of one segment, read when it is first needed.
#[derive(Debug)]
pub struct TxnIndex {
    entries: RwLock<Option<Arc<Vec<AbortedTxn>>>>,
    /// The number of entries in the file. Changed under the lock on `entries`. It is lower than the number in memory
    /// only if the disk was full: the next sync writes the rest. If the process ends before that, the next one rebuilds
    /// the file.
    stored: AtomicUsize,
    /// Whether the file was changed since the last sync.
    dirty: AtomicBool,
}

/// The aborted transactions according to the batches of a segment, given those of its file (none if there is no file);
/// none if the batches do not say.
pub type Truth<'a> = &'a dyn Fn(Option<&[AbortedTxn]>) -> io::Result<Option<Vec<AbortedTxn>>>;

impl TxnIndex {
    /// The index of a new segment.
    pub fn empty() -> Self {
        Self::of(Arc::default())
    }

    /// An index whose file is read when it is needed.
    pub fn resting() -> Self {
        Self {
            entries: RwLock::new(None),
            stored: AtomicUsize::new(0),
            dirty: AtomicBool::new(false),
        }
    }

    /// The index of a segment whose file has these entries.
    pub fn of(entries: Arc<Vec<AbortedTxn>>) -> Self {
        let stored = AtomicUsize::new(entries.len());
        Self { entries: RwLock::new(Some(entries)), stored, ..Self::resting() }
    }

    /// All entries, where they are in memory.
    pub fn known(&self) -> Option<Arc<Vec<AbortedTxn>>> {
        self.entries.read().clone()
    }

    /// All entries, by their last offset. If the file contradicts the batches, it is rebuilt.
    pub fn entries(
        &self,
        files: &dyn Files,
        path: &Path,
        truth: Truth<'_>,
    ) -> io::Result<Arc<Vec<AbortedTxn>>> {
        if let Some(entries) = self.known() {
            return Ok(entries);
        }
        let mut kept = self.entries.write();
        if let Some(entries) = &*kept {
            return Ok(entries.clone());
        }
        let bytes = match files.read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let entries = truth(None)?.unwrap_or_default();
                return Ok(kept.insert(Arc::new(entries)).clone());
            }
            Err(error) => return Err(error),
        };
        let found = Self::parse(&bytes);
        let entries = match truth(Some(&found))? {
            Some(true_entries) if true_entries != found || bytes.len() != found.len() * SIZE => {
                tracing::info!(path = %path.display(), "rebuilding the index of aborted transactions from the batches");
                self.write(files, path, &true_entries)?;
                true_entries
            }
            _ => {
                self.stored.store(found.len(), Ordering::Release);
                found
            }
        };
        Ok(kept.insert(Arc::new(entries)).clone())
    }

    /// The entries in a file, up to the first invalid one.
    fn parse(bytes: &[u8]) -> Vec<AbortedTxn> {
        let mut entries: Vec<AbortedTxn> = Vec::new();
        for entry in bytes.chunks_exact(SIZE).map_while(AbortedTxn::decode) {
            if entries.last().is_some_and(|last| last.last_offset >= entry.last_offset) {
                break;
            }
            entries.push(entry);
        }
        entries
    }

    /// Writes the `entries` that are not in the file yet, as far as there is room. The caller holds the lock.
    fn write(&self, files: &dyn Files, path: &Path, entries: &[AbortedTxn]) -> io::Result<()> {
        self.dirty.store(true, Ordering::Release);
        let stored = self.stored.load(Ordering::Acquire);
        let lacking = entries.get(stored..).unwrap_or_default();
        let bytes: Vec<u8> = lacking.iter().flat_map(AbortedTxn::encode).collect();
        let file = if stored == 0 { files.create(path)? } else { files.open(path)? };
        match file.write_at(&bytes, (stored * SIZE) as u64) {
            Err(error) if is_shortage(&error) => return Ok(()),
            written => written?,
        }
        self.stored.store(entries.len(), Ordering::Release);
        Ok(())
    }

    /// Appends an entry, also to the file. An entry that exists is ignored.
    pub fn append(
        &self,
        files: &dyn Files,
        path: &Path,
        truth: Truth<'_>,
        entry: AbortedTxn,
    ) -> io::Result<()> {
        let entries = self.entries(files, path, truth)?;
        if entries.last().is_some_and(|last| last.last_offset >= entry.last_offset) {
            return Ok(());
        }
        let mut entries = Arc::unwrap_or_clone(entries);
        entries.push(entry);
        let mut kept = self.entries.write();
        self.write(files, path, &entries)?;
        *kept = Some(Arc::new(entries));
        Ok(())
    }

    /// Removes transactions that ended at `offset` or later, also from the file.
    pub fn truncate(
        &self,
        files: &dyn Files,
        path: &Path,
        truth: Truth<'_>,
        offset: Offset,
    ) -> io::Result<()> {
        let entries = self.entries(files, path, truth)?;
        let kept = entries.partition_point(|entry| entry.last_offset < offset);
        let mut known = self.entries.write();
        let stored = self.stored.load(Ordering::Acquire).min(kept);
        let size = (stored * SIZE) as u64;
        match files.len(path) {
            // A power loss may have left other bytes behind the last entry.
            Ok(len) if len > size => {
                self.dirty.store(true, Ordering::Release);
                files.open(path)?.truncate(size)?;
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.stored.store(stored, Ordering::Release);
        if kept < entries.len() {
            *known = Some(Arc::new(entries[..kept].to_vec()));
        }
        Ok(())
    }

    /// Has the next sync include the file.
    pub fn doubt(&self) {
        self.dirty.store(true, Ordering::Release);
    }

    /// Syncs the file if it was changed. Entries that there was no room for are written first.
    pub fn sync(&self, files: &dyn Files, path: impl FnOnce() -> PathBuf) -> io::Result<()> {
        if !self.dirty.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let path = path();
        match self.complete(files, &path).and_then(|()| files.open(&path)?.fdatasync()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => {
                self.dirty.store(true, Ordering::Release);
                Err(error)
            }
            Ok(()) => Ok(()),
        }
    }

    fn complete(&self, files: &dyn Files, path: &Path) -> io::Result<()> {
        let kept = self.entries.write();
        match &*kept {
            Some(entries) if self.stored.load(Ordering::Acquire) < entries.len() => {
                self.write(files, path, entries)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::files::memory::MemoryFiles;

    #[test]
    fn entries_survive_and_can_be_cut() {
        let files = MemoryFiles::new();
        files.create_dir(Path::new("/d")).unwrap();
        let path = Path::new("/d/0.txnindex");
        let entry = |n| AbortedTxn {
            producer_id: n,
            first_offset: n,
            last_offset: n * 10,
            last_stable_offset: n * 10 + 1,
        };
        let index = TxnIndex::empty();
        let unknown: Truth<'_> = &|_| Ok(None);
        (1..=3).for_each(|n| index.append(&files, path, unknown, entry(n)).unwrap());
        index.append(&files, path, unknown, entry(2)).unwrap();
        index.sync(&files, || path.to_owned()).unwrap();
        assert_eq!(files.len(path).unwrap(), 3 * 34);
        let index = TxnIndex::resting();
        assert_eq!(*index.entries(&files, path, unknown).unwrap(), [entry(1), entry(2), entry(3)]);
        index.truncate(&files, path, unknown, 20).unwrap();
        assert_eq!(*index.entries(&files, path, unknown).unwrap(), [entry(1)]);
        assert_eq!(files.len(path).unwrap(), 34);
        let none = TxnIndex::resting().entries(&files, Path::new("/d/none"), unknown).unwrap();
        assert!(none.is_empty());
    }

    #[test]
    fn what_the_batches_do_not_bear_out_is_made_anew() {
        let files = MemoryFiles::new();
        files.create_dir(Path::new("/d")).unwrap();
        let path = Path::new("/d/0.txnindex");
        let entry =
            AbortedTxn { producer_id: 1, first_offset: 2, last_offset: 3, last_stable_offset: 4 };
        let truth: Truth<'_> = &|_| Ok(Some(vec![entry]));
        for damaged in [vec![], vec![0; 34], vec![0; 7], [&entry.encode()[..], &[9; 34]].concat()] {
            let file = files.create(path).unwrap();
            file.truncate(0).unwrap();
            file.write_at(&damaged, 0).unwrap();
            assert_eq!(*TxnIndex::resting().entries(&files, path, truth).unwrap(), [entry]);
            assert_eq!(files.read(path).unwrap(), entry.encode());
        }
    }
}
