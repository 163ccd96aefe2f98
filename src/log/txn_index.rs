//! The aborted transactions of a segment, which consumers in `read_committed` skip.
//!
//! ```text
//! .txnindex   version i16 = 0 │ producer id i64 │ first offset i64 │ last offset i64 │ last stable offset i64
//! ```
//!
//! The file is written when a transaction aborts, which is rare; a segment without aborted transactions has none. It
//! has no checksum. So the first reader of a process compares the entries with the segment's batches, and replaces the
//! file if the two differ. The writer never waits for that comparison, and changes only the end of the file: an entry
//! that is synced and right stays on the disk, whenever the power fails.
//!
//! A consumer that reads the offsets `a` to `b` needs every entry with a first offset below `b` and a last offset of
//! `a` or above. It may stop at an entry whose last stable offset is `b` or above: when that marker was written, no
//! older transaction was open, so no later marker ends one that began before `b`. This is the purpose of the fourth
//! field.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use crate::files::{Durability, Files, replace};
use crate::producers::CompletedTxn;
use vltava_protocol::error::is_shortage;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::stored::aborted_txn::AbortedTxn as Stored;

/// The size of an entry in the file, in bytes.
pub(super) const SIZE: usize = 34;

/// A transaction that was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTxn {
    pub producer_id: i64,
    /// The transaction's first offset in this partition.
    pub first_offset: Offset,
    /// The offset of the transaction's abort marker.
    pub last_offset: Offset,
    /// The last stable offset once the marker was written.
    pub last_stable_offset: Offset,
}

impl AbortedTxn {
    /// The entry of a transaction that has ended, if it was aborted.
    pub(crate) fn from_completed(txn: &CompletedTxn, last_stable_offset: Offset) -> Option<Self> {
        let CompletedTxn { producer_id, first_offset, last_offset, aborted } = *txn;
        aborted.then_some(Self { producer_id, first_offset, last_offset, last_stable_offset })
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (stored, _) = Stored::decode_versioned(Bytes::copy_from_slice(bytes)).ok()?;
        let Stored { producer_id, first_offset, last_offset, last_stable_offset, .. } = stored;
        // A last offset of 0 is invalid: a marker is never the first record, and a power loss leaves zeros.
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

/// The aborted transactions found by scanning a segment's batches from its start.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) entries: Vec<AbortedTxn>,
    /// The offset after the scanned batches.
    pub(super) until: Offset,
    /// Whether the scan reached the segment's end. Otherwise it stopped at a damaged batch.
    pub(super) is_complete: bool,
    /// Whether the transactions that were open at the segment's start are known.
    pub(super) knows_beginning: bool,
}

/// The entries of an index, and how far they agree with its file and with the batches.
#[derive(Debug, Default)]
struct State {
    /// Whether the `.txnindex` file has been read.
    is_loaded: bool,
    /// Whether there was no `.txnindex` file, and the batches were not checked to confirm that none is needed.
    is_assumed: bool,
    /// The entries, sorted by their last offsets.
    entries: Arc<Vec<AbortedTxn>>,
    /// How many leading entries came from the file and still have to be compared with the batches.
    unchecked: Option<usize>,
    /// How many of the first entries are in the file. Fewer than all only if the disk was full.
    stored: usize,
    /// Whether the file may have leftover bytes after the stored entries.
    has_stale_tail: bool,
    /// Counts truncations, to discard the result of a batch scan that began before one.
    truncations: u64,
}

impl State {
    /// Replaces the entries after the first `kept` with `new`. Identical ones are not written again.
    fn splice(&mut self, kept: usize, new: &[AbortedTxn]) {
        let same = self.entries[kept..].iter().zip(new).take_while(|(old, new)| old == new).count();
        self.unchecked = self.unchecked.map(|unchecked| unchecked.min(kept));
        self.has_stale_tail |= self.stored > kept + same;
        self.stored = self.stored.min(kept + same);
        let entries = Arc::make_mut(&mut self.entries);
        entries.truncate(kept + same);
        entries.extend_from_slice(&new[same..]);
    }

    fn is_stored(&self) -> bool {
        self.stored == self.entries.len() && !self.has_stale_tail
    }

    /// Makes the end of the file agree with the entries.
    fn store(&mut self, files: &dyn Files, path: &Path) -> io::Result<()> {
        if self.is_stored() {
            return Ok(());
        }
        let file = if self.stored == 0 { files.create(path)? } else { files.open(path)? };
        let position = (self.stored * SIZE) as u64;
        if self.has_stale_tail && self.stored > 0 {
            file.truncate(position)?;
        }
        if self.stored < self.entries.len() {
            // A failed write may leave partial data.
            self.has_stale_tail = true;
            file.write_at(&encode(&self.entries[self.stored..]), position)?;
        }
        self.stored = self.entries.len();
        self.has_stale_tail = false;
        Ok(())
    }

    /// Returns the index entries, corrected by the `evidence` of a scan of the batches. Where the
    /// scan says nothing, the file is trusted.
    fn corrected(&self, evidence: &Evidence) -> Vec<AbortedTxn> {
        // The first `unchecked` entries came from the file. This process has appended the others.
        let unchecked = self.unchecked.unwrap_or(0);

        // First choose the existing entries that the scan cannot overrule, by their markers'
        // offsets.
        let mut by_marker = BTreeMap::new();
        for (index, entry) in self.entries.iter().enumerate() {
            let is_kept = if entry.last_offset < evidence.until {
                // The scan has seen this marker, but may not know where its transaction began.
                !evidence.knows_beginning
            } else {
                // The scan has not reached this marker. The entry is kept if this process has
                // appended it, or if it lies behind damage that ended the scan.
                index >= unchecked || !evidence.is_complete
            };
            if is_kept {
                by_marker.insert(entry.last_offset, *entry);
            }
        }

        // Then add those that the scan has found.
        for scanned in &evidence.entries {
            if evidence.knows_beginning {
                by_marker.insert(scanned.last_offset, *scanned);
                continue;
            }

            // The transaction may have begun in an earlier segment. So an existing entry wins if it
            // has the same producer, and begins no later.
            let is_covered = by_marker.get(&scanned.last_offset).is_some_and(|kept| {
                kept.producer_id == scanned.producer_id && kept.first_offset <= scanned.first_offset
            });
            if !is_covered {
                // An older transaction may have been open, so no reader may stop at this entry.
                by_marker
                    .insert(scanned.last_offset, AbortedTxn { last_stable_offset: 0, ..*scanned });
            }
        }
        by_marker.into_values().collect()
    }
}

/// The content of a file with these entries.
pub(super) fn encode(entries: &[AbortedTxn]) -> Vec<u8> {
    entries.iter().flat_map(AbortedTxn::encode).collect()
}

/// The entries in a file, up to the first invalid one.
pub(super) fn parse(bytes: &[u8]) -> Vec<AbortedTxn> {
    let mut entries: Vec<AbortedTxn> = Vec::new();
    for entry in bytes.chunks_exact(SIZE).map_while(AbortedTxn::decode) {
        if entries.last().is_some_and(|last| last.last_offset >= entry.last_offset) {
            break;
        }
        entries.push(entry);
    }
    entries
}

/// The index of one segment. It must be loaded before it is changed.
#[derive(Debug, Default)]
pub(super) struct TxnIndex {
    state: RwLock<State>,
    /// Whether the file was changed since the last sync, or is to be changed.
    dirty: AtomicBool,
    /// Whether a missing file must be confirmed by checking the batches.
    is_suspected: AtomicBool,
}

impl TxnIndex {
    /// The index of a new segment.
    pub(super) fn empty() -> Self {
        Self::from_entries(Arc::default())
    }

    /// The index of a segment whose file has these entries, which are right.
    pub(super) fn from_entries(entries: Arc<Vec<AbortedTxn>>) -> Self {
        let state = State { is_loaded: true, stored: entries.len(), entries, ..State::default() };
        Self { state: RwLock::new(state), ..Self::default() }
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.state.read().is_loaded
    }

    /// Loads the file's content, unless another thread has. A missing file is not checked against the batches, unless
    /// [`TxnIndex::suspect`] is called.
    pub(super) fn load(&self, bytes: Option<&[u8]>) {
        let mut state = self.state.write();
        if std::mem::replace(&mut state.is_loaded, true) {
            return;
        }
        state.is_assumed = bytes.is_none();
        if let Some(bytes) = bytes {
            state.entries = Arc::new(parse(bytes));
            state.stored = state.entries.len();
            state.unchecked = Some(state.stored);
            state.has_stale_tail = bytes.len() != state.stored * SIZE;
        }
    }

    /// Makes the next reader check the batches if there was no file. Never waits.
    pub(super) fn suspect(&self) {
        self.is_suspected.store(true, Ordering::Release);
    }

    /// Whether the entries may only be assumed, because there is no file. Never waits.
    pub(super) fn may_be_assumed(&self) -> bool {
        self.state.try_read().is_none_or(|state| !state.is_loaded || state.is_assumed)
    }

    /// Makes the next reader compare the entries with the batches, as if they were from a file.
    pub(super) fn uncheck(&self) {
        let mut state = self.state.write();
        state.unchecked = Some(state.entries.len());
    }

    /// Whether the entries need no comparison with the batches.
    fn is_right(&self, state: &State) -> bool {
        let may_be_lost = state.is_assumed && self.is_suspected.load(Ordering::Acquire);
        state.unchecked.is_none() && !may_be_lost
    }

    /// All entries, if they are known to be right and nobody is changing the file. Never waits.
    pub(super) fn known(&self) -> Option<Arc<Vec<AbortedTxn>>> {
        let state = self.state.try_read()?;
        (state.is_loaded && self.is_right(&state)).then(|| state.entries.clone())
    }

    /// All entries, if they are known to be right. Otherwise the number of truncations, for [`TxnIndex::correct`].
    pub(super) fn checked(&self) -> Result<Arc<Vec<AbortedTxn>>, u64> {
        let state = self.state.read();
        if self.is_right(&state) { Ok(state.entries.clone()) } else { Err(state.truncations) }
    }

    /// Whether the scan of the batches confirms all index entries.
    pub(super) fn agrees_with(&self, evidence: &Evidence) -> bool {
        let state = self.state.read();
        state.corrected(evidence) == *state.entries
    }

    /// Corrects the entries by the `evidence` of a scan of the batches, and replaces the file at
    /// `path` if it is wrong. Without a `path`, only the entries in memory change. Blocks on the
    /// disk.
    ///
    /// `truncations` is the count from before the scan. If the segment was truncated since, nothing
    /// happens.
    pub(super) fn correct(
        &self,
        files: &dyn Files,
        path: Option<&Path>,
        truncations: u64,
        evidence: &Evidence,
    ) {
        let mut state = self.state.write();
        if state.truncations != truncations {
            return;
        }

        let entries = state.corrected(evidence);
        // Replace all entries. They now count as checked, and so does the absence of a file.
        let kept_count = 0;
        state.splice(kept_count, &entries);
        state.unchecked = None;
        state.is_assumed = false;

        let Some(path) = path else { return };
        // The file has exactly these entries already.
        if state.is_stored() {
            return;
        }
        tracing::info!(path = %path.display(), "rebuilding the index of aborted transactions from the batches");
        match replace(files, path, &encode(&entries), Durability::All) {
            Ok(()) => {
                state.stored = entries.len();
                state.has_stale_tail = false;
            }
            // Only warn: readers still get the right entries, and the next process checks the file again.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot replace a wrong index of aborted transactions");
                state.has_stale_tail = true;
                self.mark_unsynced();
            }
        }
    }

    /// Appends the entry of the newest marker, also to the file.
    pub(super) fn append(&self, files: &dyn Files, path: &Path, new: AbortedTxn) -> io::Result<()> {
        self.change(&mut self.state.write(), files, path, new.last_offset, &[new])
    }

    /// Replaces the transactions that ended at `offset` or later by `new`, also in the file.
    ///
    /// `replaces_all` says that the segment has no records below `offset`, so that no entry is left
    /// to compare with the batches.
    pub(super) fn replace_from(
        &self,
        files: &dyn Files,
        path: &Path,
        offset: Offset,
        replaces_all: bool,
        new: &[AbortedTxn],
    ) -> io::Result<()> {
        let mut state = self.state.write();
        state.truncations += 1;
        if replaces_all {
            state.unchecked = None;
        }
        self.change(&mut state, files, path, if replaces_all { 0 } else { offset }, new)
    }

    /// Replaces the entries whose markers are at `from` or later by `new`, in memory and in the
    /// file.
    fn change(
        &self,
        state: &mut State,
        files: &dyn Files,
        path: &Path,
        from: Offset,
        new: &[AbortedTxn],
    ) -> io::Result<()> {
        debug_assert!(state.is_loaded, "{} would lose its entries", path.display());
        let kept = state.entries.partition_point(|entry| entry.last_offset < from);
        state.splice(kept, new);
        if !state.is_stored() {
            self.mark_unsynced();
        }
        match state.store(files, path) {
            // A resource shortage is ignored: the next sync writes the entries, or fails.
            Err(error) if is_shortage(&error) => Ok(()),
            stored => stored,
        }
    }

    /// Makes the next sync include the transaction index file.
    pub(super) fn mark_unsynced(&self) {
        self.dirty.store(true, Ordering::Release);
    }

    /// Syncs the file if it was changed. Entries that there was no room for are written first.
    pub(super) fn sync(&self, files: &dyn Files, path: impl FnOnce() -> PathBuf) -> io::Result<()> {
        if !self.dirty.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let path = path();
        let stored = self.state.write().store(files, &path);
        match stored.and_then(|()| files.open(&path)?.fdatasync()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            synced => synced.inspect_err(|_| self.mark_unsynced()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::memory::MemoryFiles;

    fn entry(n: Offset) -> AbortedTxn {
        AbortedTxn {
            producer_id: n,
            first_offset: n,
            last_offset: n * 10,
            last_stable_offset: n * 10 + 1,
        }
    }

    /// An index whose file has these bytes.
    fn loaded(bytes: &[u8]) -> (MemoryFiles, &'static Path, TxnIndex) {
        let files = MemoryFiles::new();
        let path = Path::new("/d/0.txnindex");
        files.create_dir(Path::new("/d")).unwrap();
        files.create(path).unwrap().write_at(bytes, 0).unwrap();
        let index = TxnIndex::default();
        index.load(Some(bytes));
        (files, path, index)
    }

    fn evidence(entries: &[AbortedTxn], until: Offset) -> Evidence {
        Evidence { entries: entries.to_vec(), until, is_complete: true, knows_beginning: true }
    }

    #[test]
    fn entries_are_appended_and_cut() {
        let (files, path, index) = loaded(&[]);
        (1..=3).for_each(|n| index.append(&files, path, entry(n)).unwrap());
        assert_eq!(parse(&files.read(path).unwrap()), [entry(1), entry(2), entry(3)]);
        index.replace_from(&files, path, 20, false, &[]).unwrap();
        assert_eq!(files.read(path).unwrap(), entry(1).encode());
    }

    #[test]
    fn entries_that_the_file_has_are_not_written_again() {
        let (files, path, index) = loaded(&encode(&[entry(1), entry(2)]));
        let changes = files.changes();
        index.replace_from(&files, path, 0, true, &[entry(1), entry(2)]).unwrap();
        assert_eq!((files.changes(), index.known().unwrap().len()), (changes, 2));
    }

    #[test]
    fn a_wrong_file_is_replaced_and_keeps_entries_appended_meanwhile() {
        let far = encode(&[entry(1), entry(900)]);
        for damaged in [vec![], vec![0; 34], vec![0; 7], far] {
            let (files, path, index) = loaded(&damaged);
            let truncations = index.checked().unwrap_err();
            index.append(&files, path, entry(5)).unwrap();
            index.correct(&files, Some(path), truncations, &evidence(&[entry(1), entry(2)], 30));
            let right = [entry(1), entry(2), entry(5)];
            assert_eq!(*index.known().unwrap(), right);
            assert_eq!(files.read(path).unwrap(), encode(&right));
        }
    }

    #[test]
    fn batches_from_before_a_truncation_are_no_evidence() {
        let (files, path, index) = loaded(&encode(&[entry(1), entry(2)]));
        let truncations = index.checked().unwrap_err();
        index.replace_from(&files, path, 15, false, &[]).unwrap();
        index.correct(&files, Some(path), truncations, &evidence(&[entry(1), entry(2)], 30));
        assert!(index.known().is_none());
    }

    #[test]
    fn a_sync_fails_while_there_is_no_room_for_an_entry() {
        let (files, path, index) = loaded(&[]);
        files.set_capacity(Some(0));
        index.append(&files, path, entry(1)).unwrap();
        assert!(is_shortage(&index.sync(&files, || path.to_owned()).unwrap_err()));
        files.set_capacity(None);
        index.sync(&files, || path.to_owned()).unwrap();
        assert_eq!(files.read(path).unwrap(), entry(1).encode());
    }
}
