//! A segment: a file of batches with its indexes, shared by the writer and all readers.
//!
//! Only the writer changes it (`writing`). A segment opens its file when it is needed, and may close it at any time; a
//! reader that has the handle keeps it.
//!
//! It finds the batch with a given offset ([`Segment::locate`]), the last whole batch within a byte limit
//! ([`Segment::last_before`]), the newest timestamp (`newest`), and the aborted transactions (`aborted`).

mod aborted;
mod newest;
pub(crate) mod recent;
mod referred;
mod writing;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;

use crate::cache::Cache;
use crate::data_keys::DataKeys;
use crate::files::{File, Files, page_cache, remove_if_there};
use crate::flush::SyncFailures;
use crate::index::{self, Index, OffsetEntry, TimeEntry};
use crate::reserve::Reserve;
use crate::scan::{LocatedBatch, ScanError, Scanner};
use crate::txn_index::{AbortedTxn, TxnIndex};
use crate::verify::Findings;
use crate::{names, old_format};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::NO_TIMESTAMP;
use vltava_runtime::system::DescriptorUser;

/// The most batches that [`Segment::begins_compacted`] reads, so that it holds no disk for long.
const COMPACTION_SAMPLE: usize = 1000;

/// The directory of a log, shared by all its segments. The path changes when the directory is renamed.
#[derive(Debug)]
pub struct Place {
    /// The file system.
    pub files: Arc<dyn Files>,
    /// The limits for open files and loaded indexes.
    pub cache: Arc<Cache>,
    /// The syncs that have failed since the log was opened.
    pub(crate) sync_failures: SyncFailures,
    /// The keys of encrypted segments.
    pub(crate) data_keys: DataKeys,
    /// The log directory that the partition's directory is in.
    log_dir: PathBuf,
    dir: ArcSwap<PathBuf>,
}

impl Place {
    /// The location of a log in the directory `dir` of `files`.
    pub(crate) fn new(
        files: Arc<dyn Files>,
        cache: Arc<Cache>,
        dir: PathBuf,
        data_keys: DataKeys,
    ) -> Arc<Self> {
        let log_dir = dir.parent().unwrap_or(Path::new("")).to_owned();
        let sync_failures = SyncFailures::default();
        let dir = ArcSwap::from_pointee(dir);
        Arc::new(Self { files, cache, sync_failures, data_keys, log_dir, dir })
    }

    pub(crate) fn dir(&self) -> Arc<PathBuf> {
        self.dir.load_full()
    }

    /// Registers the room that is reserved for a segment: see [`Reserves`](crate::reserve::Reserves).
    pub(crate) fn add_reserve(&self, segment: Option<Arc<Segment>>) -> Reserve {
        self.cache.reserves.add(&self.log_dir, segment)
    }

    /// Gives all reserved room of the log directory back. False if there was none.
    pub(crate) fn release_reserves(&self) -> bool {
        self.cache.reserves.release(&self.log_dir)
    }

    pub(crate) fn set_dir(&self, dir: PathBuf) {
        self.dir.store(Arc::new(dir));
    }
}

/// The newest timestamp of a segment, and the last offset of its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Newest {
    /// The timestamp; −1 if no record has one.
    pub timestamp: Millis,
    /// The last offset of the batch with that timestamp.
    pub offset: Offset,
}

/// Gives the file a sized type, which `ArcSwapOption` needs.
#[derive(Debug)]
struct OpenFile(Arc<dyn File>);

/// One segment of a log.
#[derive(Debug)]
#[doc(alias = "LogSegment")]
pub struct Segment {
    place: Arc<Place>,
    base_offset: Offset,
    /// Whether the files have been renamed to `.deleted`.
    deleted: AtomicBool,
    file: ArcSwapOption<OpenFile>,
    /// Whether the file was used since the cache last looked: see [`crate::cache`].
    used: AtomicBool,
    size: AtomicU64,
    offsets: Index<OffsetEntry>,
    times: Index<TimeEntry>,
    aborted: TxnIndex,
    /// Held while the aborted transactions are compared with the batches, so that one reader does it for all.
    comparing: Mutex<()>,
    /// The lowest first offset of the transactions that a scan of the batches found open at the segment's end.
    first_open: AtomicI64,
    /// The newest timestamp; none until it is needed.
    newest: Mutex<Option<Newest>>,
    pub(super) findings: Findings,
    /// A copy of the last small writes.
    recent: Mutex<Option<Box<recent::Recent>>>,
    /// The totals of the segment's references to shared objects; none until they are needed.
    referred: Mutex<Option<Box<referred::Referred>>>,
    /// Whether records were written since the last sync.
    unsynced: AtomicBool,
    /// Held while the files are renamed to `.deleted`.
    renaming: Mutex<()>,
}

impl Segment {
    /// Creates a segment without records.
    pub(crate) fn create(place: &Arc<Place>, base_offset: Offset) -> Result<Arc<Self>, Error> {
        let segment = Arc::new(Self {
            offsets: Index::empty(),
            times: Index::empty(),
            aborted: TxnIndex::empty(),
            newest: Mutex::new(Some(Newest { timestamp: NO_TIMESTAMP, offset: base_offset })),
            ..Self::unloaded(place, base_offset, 0)
        });
        let path = segment.path(names::LOG);
        let file = place.files.create(&path).map_err(Error::io(path.display()))?;
        for suffix in [names::INDEX, names::TIME_INDEX, names::TXN_INDEX] {
            remove_if_there(&*place.files, &segment.path(suffix))?;
        }
        segment.keep_open(file);
        Ok(segment)
    }

    /// An existing segment whose file has `size` bytes. No file is opened.
    pub(crate) fn existing(place: &Arc<Place>, base_offset: Offset, size: u64) -> Arc<Self> {
        Arc::new(Self::unloaded(place, base_offset, size))
    }

    /// A segment that the cleaner has written, and checked.
    pub(crate) fn cleaned(
        place: &Arc<Place>,
        base_offset: Offset,
        size: u64,
        newest: Newest,
        aborted: Arc<Vec<AbortedTxn>>,
    ) -> Arc<Self> {
        let newest = Mutex::new(Some(newest));
        let aborted = TxnIndex::from_entries(aborted);
        Arc::new(Self { newest, aborted, ..Self::unloaded(place, base_offset, size) })
    }

    /// A segment with no open file and no loaded indexes.
    fn unloaded(place: &Arc<Place>, base_offset: Offset, size: u64) -> Self {
        Self {
            place: place.clone(),
            base_offset,
            deleted: AtomicBool::new(false),
            file: ArcSwapOption::empty(),
            used: AtomicBool::new(false),
            size: AtomicU64::new(size),
            offsets: Index::unloaded(),
            times: Index::unloaded(),
            aborted: TxnIndex::default(),
            comparing: Mutex::default(),
            first_open: AtomicI64::new(Offset::MAX),
            newest: Mutex::new(None),
            findings: Findings::default(),
            recent: Mutex::default(),
            referred: Mutex::default(),
            unsynced: AtomicBool::new(false),
            renaming: Mutex::default(),
        }
    }

    pub(crate) const fn place(&self) -> &Arc<Place> {
        &self.place
    }

    /// The segment's base offset, as in its file name. No record has a lower one.
    pub const fn base_offset(&self) -> Offset {
        self.base_offset
    }

    /// The length of the segment's published records, in bytes.
    pub fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    /// Publishes the length of the records. A shorter one drops what is cached about them.
    pub(crate) fn set_size(&self, size: u64) {
        let is_cut = size < self.size();
        self.size.store(size, Ordering::Release);
        if is_cut {
            *self.referred.lock() = None;
            self.forget_recent();
        }
    }

    /// Whether the segment has left its log.
    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    /// The current path of the segment's file with `suffix`.
    pub(crate) fn path(&self, suffix: &str) -> PathBuf {
        let mut name = names::file(self.base_offset, suffix);
        if self.is_deleted() {
            name.push_str(names::DELETED);
        }
        self.place.dir().join(name)
    }

    /// The file of records. Opens it if necessary.
    pub fn file(self: &Arc<Self>) -> io::Result<Arc<dyn File>> {
        if let Some(open) = &*self.file.load() {
            if !self.used.load(Ordering::Relaxed) {
                self.used.store(true, Ordering::Relaxed);
            }
            return Ok(open.0.clone());
        }
        let file = self.open_file()?;
        self.keep_open(file.clone());
        Ok(file)
    }

    /// Opens the file of records by its present name, without keeping it open.
    ///
    /// The cleaner may give the name to another file, but only after this segment was marked as
    /// deleted. So the file is the right one if neither the mark nor the path has changed
    /// meanwhile.
    pub(crate) fn open_file(&self) -> io::Result<Arc<dyn File>> {
        loop {
            let was_deleted = self.is_deleted();
            let path = self.path(names::LOG);
            let opened = self.place.files.open(&path);
            if self.is_deleted() != was_deleted || self.path(names::LOG) != path {
                continue;
            }

            match opened {
                // The file or its directory may have been renamed since the path was read, such as to `.deleted`.
                Err(error) if error.kind() == io::ErrorKind::NotFound && !was_deleted => {
                    let _renaming = self.renaming.lock();
                    return self.place.files.open(&self.path(names::LOG));
                }
                other => return other,
            }
        }
    }

    fn keep_open(self: &Arc<Self>, file: Arc<dyn File>) {
        let is_short = file.as_std().is_some_and(|file| !DescriptorUser::Logs.may_keep(file));
        self.file.store(Some(Arc::new(OpenFile(file))));
        self.place.cache.opened(self, is_short);
    }

    /// Closes the file. It is opened again when it is needed.
    pub(crate) fn close_file(&self) {
        self.file.store(None);
    }

    /// Whether the file is open.
    #[cfg(test)]
    pub(crate) fn is_open(&self) -> bool {
        self.file.load().is_some()
    }

    pub(crate) fn has_unsynced_records(&self) -> bool {
        self.unsynced.load(Ordering::Relaxed)
    }

    /// Whether the segment was used since the last call. Clears the flag.
    pub(crate) fn take_used(&self) -> bool {
        self.used.swap(false, Ordering::Relaxed)
    }

    /// Frees the memory of index entries that are in the files.
    pub(crate) fn unload_indexes(&self) {
        self.offsets.unload();
        self.times.unload();
    }

    /// `offset` as the indexes store it: counted from the base offset, and clamped to 32 bits.
    fn relative(&self, offset: Offset) -> u32 {
        u32::try_from(offset.saturating_sub(self.base_offset).max(0)).unwrap_or(u32::MAX)
    }

    /// Calls `search` with the entries of the offset index.
    fn search_offsets<R>(
        self: &Arc<Self>,
        search: impl FnOnce(&[OffsetEntry]) -> R,
    ) -> io::Result<R> {
        let (answer, loaded) =
            self.offsets.search(&*self.place.files, || self.path(names::INDEX), search)?;
        self.place.cache.loaded(self, loaded);
        Ok(answer)
    }

    /// Calls `search` with the entries of the time index.
    pub(crate) fn search_times<R>(
        self: &Arc<Self>,
        search: impl FnOnce(&[TimeEntry]) -> R,
    ) -> io::Result<R> {
        let (answer, loaded) =
            self.times.search(&*self.place.files, || self.path(names::TIME_INDEX), search)?;
        self.place.cache.loaded(self, loaded);
        Ok(answer)
    }

    /// The first batch that ends at `offset` or later, among the bytes up to `end`.
    pub fn locate(
        self: &Arc<Self>,
        offset: Offset,
        end: u64,
    ) -> Result<Option<LocatedBatch>, Error> {
        let relative = self.relative(offset);
        let hint = self.search_offsets(|entries| index::floor_offset(entries, relative))?;
        let file = self.file()?;
        self.walk(&*file, hint, end, |located| {
            (located.header.last_offset() >= offset).then_some(located)
        })
    }

    /// Finds the last whole batch between the byte positions `from` and `limit`, to cut a fetch to
    /// its size limit. Returns `None` if the first batch already reaches beyond `limit`.
    ///
    /// A batch must begin at `from`, and the segment must reach `limit`.
    pub(crate) fn last_before(
        self: &Arc<Self>,
        from: u64,
        limit: u64,
    ) -> Result<Option<LocatedBatch>, Error> {
        // The walk begins at the last index entry before `limit`, unless `from` is closer.
        let position = u32::try_from(limit).unwrap_or(u32::MAX);
        let hint = self
            .search_offsets(|entries| index::floor_position(entries, position.saturating_sub(1)))?
            .filter(|entry| u64::from(entry.position) > from);
        let mut last = None;
        let file = self.file()?;

        // `first` is the batch at the index entry, or `None` if there is no usable entry.
        let (scanner, first) = self.scanner(&*file, hint, from, self.size());
        self.walk_on(scanner, first, |located| {
            if located.end() <= limit {
                last = Some(located);
            }
            let stops_walk = located.end() >= limit;
            stops_walk.then_some(())
        })?;

        // The batch at an index entry may reach beyond `limit`. Then the wanted batch is before that entry.
        match (last, hint) {
            (None, Some(hint)) if first.is_some() => {
                self.last_before(from, u64::from(hint.position))
            }
            (last, _) => Ok(last),
        }
    }

    /// Walks over the batch headers from the index entry `hint` to the position `end`, until `stop`
    /// returns a result.
    fn walk<R>(
        &self,
        file: &dyn File,
        hint: Option<OffsetEntry>,
        end: u64,
        stop: impl FnMut(LocatedBatch) -> Option<R>,
    ) -> Result<Option<R>, Error> {
        let (scanner, first) = self.scanner(file, hint, 0, end);
        self.walk_on(scanner, first, stop)
    }

    /// Returns a scanner that has read the batch at the index entry `hint`, and that batch. If
    /// there is no hint, or it is wrong, the scanner begins at the position `fallback`, and has
    /// read nothing.
    fn scanner<'a>(
        &self,
        file: &'a dyn File,
        hint: Option<OffsetEntry>,
        fallback: u64,
        end: u64,
    ) -> (Scanner<'a>, Option<LocatedBatch>) {
        if let Some(hint) = hint.filter(|hint| u64::from(hint.position) < end) {
            let mut scanner =
                Scanner::headers(file, u64::from(hint.position), end, self.base_offset);
            let first = scanner.next_header().ok().flatten();
            if first.is_some_and(|first| self.entry_matches(hint, &first)) {
                return (scanner, first);
            }
            if !page_cache::has_missed() {
                tracing::warn!(path = %self.path(names::INDEX).display(), position = hint.position, "an offset index entry does not match a batch; ignoring it");
            }
        }
        (Scanner::headers(file, fallback, end, self.base_offset), None)
    }

    /// Whether an index entry matches the batch that it leads to: no batch before it has the entry's offset. The entry
    /// has the batch's last offset; in files of Kafka 4.0 and older it may have that of a later batch of the same
    /// write.
    fn entry_matches(&self, entry: OffsetEntry, located: &LocatedBatch) -> bool {
        self.relative(located.header.base_offset) <= entry.offset
    }

    /// Calls `stop` with `first` and then with the batches of `scanner`, until it returns a result.
    fn walk_on<R>(
        &self,
        mut scanner: Scanner<'_>,
        first: Option<LocatedBatch>,
        mut stop: impl FnMut(LocatedBatch) -> Option<R>,
    ) -> Result<Option<R>, Error> {
        if let Some(answer) = first.and_then(&mut stop) {
            return Ok(Some(answer));
        }
        while let Some(located) =
            scanner.next_header().map_err(|bad| self.corrupt(scanner.position(), &bad))?
        {
            if let Some(answer) = stop(located) {
                return Ok(Some(answer));
            }
        }
        Ok(None)
    }

    /// Whether the segment begins with a record of format 0 or 1, which is unreadable but not damaged.
    pub fn is_old(self: &Arc<Self>) -> bool {
        self.file().is_ok_and(|file| old_format::is_record(&*file, 0, self.size()).unwrap_or(false))
    }

    /// The error for a missing or damaged batch at `position`.
    pub(crate) fn corrupt(&self, position: u64, bad: &ScanError) -> Error {
        match bad {
            ScanError::Io(error) => Error::Io(io::Error::new(error.kind(), error.to_string())),
            bad => Error::Corrupt(format!(
                "{} at byte {position}: {bad}. The file has been changed since it was written, and the damaged \
                 records are not served. Restore the file from a replica or a backup while the node is down, or move \
                 the log start past the damage (kafka-delete-records) to give these records up",
                self.path(names::LOG).display()
            )),
        }
    }

    /// The offset after the last batch, read from the end of the file; the base offset if there are no batches.
    pub(crate) fn read_next_offset(self: &Arc<Self>) -> Result<Offset, Error> {
        let end = self.size();
        if end == 0 {
            return Ok(self.base_offset);
        }
        let hint = self.offsets.last(&*self.place.files, &self.path(names::INDEX))?;
        let mut next = self.base_offset;
        let file = self.file()?;
        self.walk(&*file, hint, end, |located| {
            next = located.header.next_offset();
            None::<()>
        })?;
        Ok(next)
    }

    /// Whether offsets are missing among the first batches, which only compaction brings about.
    pub(crate) fn begins_compacted(self: &Arc<Self>) -> Result<bool, Error> {
        let file = self.file()?;
        let mut next = self.base_offset;
        let mut batches = 0..COMPACTION_SAMPLE;
        let found = self.walk(&*file, None, self.size(), |LocatedBatch { header, .. }| {
            let has_gap = header.base_offset > next;
            next = header.next_offset();
            (has_gap || batches.next().is_none()).then_some(has_gap)
        })?;
        Ok(found.unwrap_or(false))
    }
}
