//! The cache of remote segments' manifests, indexes and pieces (byte ranges), and the downloads that fill it.
//!
//! A download lands in memory, where readers share its bytes without copying. `spilling` then writes it to the `disk`,
//! if that keeps up, so that memory stays small however many readers there are. `lru` is the LRU cache.
//!
//! Invariants:
//! * There is one download for a key at a time. It is a task of its own, so it outlasts its readers.
//! * Memory, files, running and waiting downloads, and bytes that were read ahead are all bounded.
//! * No reader waits for room, or for a write to the disk.
//! * After `forget`, no reader gets bytes that were downloaded before it.

mod disk;
mod lru;
mod spilling;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;

use super::manifest::Manifest;
use super::worker::Worker;
use super::{Dependencies, Error, IndexKind, SegmentKey, Statistics};
use disk::{Disk, Stored};
use lru::Lru;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::{Millis, Offset, PartitionId, TopicId, Uuid};

/// The MiB that concurrent downloads may take: for pieces, and for manifests and indexes. The budgets are separate, so
/// that small downloads never wait for large ones.
const LANE_MIB: [u32; 2] = [128, 64];
/// The least MiB that one download takes from the download memory budget, which bounds concurrent downloads.
const SHARE_MIB_MIN: u32 = 4;
/// The most downloads that run or wait; and the limit below which a read-ahead may start.
const DOWNLOADS_MAX: usize = 1_024;
const DOWNLOADS_AHEAD_MAX: usize = 24;
/// The longest wait of a download for a permit.
const TURN_MAX: Duration = Duration::from_secs(30);
/// The time after which a read-ahead byte range that nobody has read counts as unwanted.
const AHEAD_MS: Millis = 30_000;
/// The minimum size that a cache entry is counted with, which bounds the number of entries.
const ENTRY_BYTES_MIN: u64 = 4 << 10;

/// The sizes of the cache, in bytes.
#[derive(Clone, Debug)]
pub(super) struct Limits {
    /// The directory of the disk cache, if the settings name one.
    pub(super) dir: Option<PathBuf>,
    pub(super) disk: u64,
    /// The memory for cached byte ranges of segments.
    pub(super) memory: u64,
    pub(super) indexes: u64,
    /// The limit for manifests, as a number of manifests of the usual size.
    pub(super) manifests: u64,
    /// The read-ahead for each reader.
    pub(super) read_ahead: u64,
    /// The time for which an entry stays after its last use.
    pub(super) retention_ms: Millis,
}

impl Limits {
    pub(super) const USUAL: Self = Self {
        dir: None,
        disk: 1 << 30,
        memory: 96 << 20,
        indexes: 32 << 20,
        manifests: 1_000,
        read_ahead: 32 << 20,
        retention_ms: 600_000,
    };
}

/// A part of a remote segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    Manifest,
    Index(IndexKind),
    /// A byte range of the segment.
    Piece {
        start: u64,
        end: u64,
    },
}

/// The key of a cache entry. The entries of one remote segment sort next to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    segment: (Uuid, TopicId, PartitionId, Offset),
    item: Item,
}

impl Key {
    pub(super) const fn new(key: &SegmentKey, item: Item) -> Self {
        Self { segment: (key.id, key.topic_id, key.partition, key.start_offset), item }
    }

    /// The index of the in-memory LRU cache for this kind of item.
    const fn lru(&self) -> usize {
        match self.item {
            Item::Piece { .. } => 0,
            Item::Index(_) => 1,
            Item::Manifest => 2,
        }
    }

    const fn is_piece(&self) -> bool {
        matches!(self.item, Item::Piece { .. })
    }
}

/// The content of a cache entry.
#[derive(Clone)]
pub(super) enum Value {
    Manifest(Arc<Manifest>),
    Bytes(Bytes),
    /// The remote segment has no such index.
    Absent,
}

/// A download that has not begun.
pub(super) struct Download {
    /// The size of the download in bytes, as far as that is known.
    pub(super) bytes: u64,
    pub(super) work: Pin<Box<dyn Future<Output = Result<Value, Error>> + Send>>,
}

/// Makes the download of an entry that the cache lacks.
type Source<'a> = &'a (dyn Fn() -> Download + Sync);
/// The result of a download; `None` while it runs.
type Outcome = Option<Result<Value, Error>>;

/// A read that has begun.
pub(super) struct Reading {
    key: Key,
    /// The wanted byte range of the cache entry; none for all of it.
    range: Option<Range<u64>>,
    place: Place,
}

/// Where a read gets its entry from.
enum Place {
    Memory(Value),
    Disk(Stored),
    Download(watch::Receiver<Outcome>),
    /// The entry is not cached, and too many downloads wait to start another.
    Overloaded,
}

#[derive(Default)]
struct State {
    /// The LRU caches of pieces, indexes and manifests.
    memory: [Lru<Value>; 3],
    /// The entries on the disk.
    files: Lru<Stored>,
    /// The pieces that were read ahead, and that no reader has asked for yet.
    ahead: Lru<()>,
    /// The pending downloads, each with a number that tells it from a later one for the same key.
    downloads: BTreeMap<Key, (u64, watch::Receiver<Outcome>)>,
    /// The entries that are being written to the disk, with the numbers of their downloads.
    writing: BTreeMap<Key, u64>,
    /// The size of the entries being written, including those that were forgotten meanwhile.
    writing_bytes: u64,
    /// The number of the latest download.
    numbers: u64,
    /// The disk has failed, and is not used until this time.
    suspended_until: Option<Millis>,
    /// Whether the task that removes old entries is running.
    has_janitor: bool,
    counts: Statistics,
}

/// The cache of manifests, indexes and pieces, in memory and on disk.
pub(super) struct Cache {
    limits: Limits,
    disk: Option<Disk>,
    clock: Clock,
    worker: Worker,
    /// The memory budgets of downloads, in MiB: see [`LANE_MIB`].
    lanes: [Semaphore; 2],
    prefetches: Arc<Semaphore>,
    state: Mutex<State>,
}

/// A guard for a registered download. Unregisters it however its task ends.
struct DownloadGuard {
    cache: Arc<Cache>,
    key: Key,
    number: u64,
    /// Whether the download has its permit, and so counts as running.
    is_running: bool,
}

impl Drop for DownloadGuard {
    fn drop(&mut self) {
        let mut state = self.cache.state.lock();
        state.end_download(&self.key, self.number);
        if self.is_running {
            state.counts.downloads_running -= 1;
        } else {
            state.counts.downloads_waiting -= 1;
        }
    }
}

impl State {
    /// Unregisters a download; false if its entry was invalidated meanwhile.
    fn end_download(&mut self, key: &Key, number: u64) -> bool {
        let is_listed = self.downloads.get(key).is_some_and(|(listed, _)| *listed == number);
        is_listed && self.downloads.remove(key).is_some()
    }

    fn has(&self, key: &Key) -> bool {
        self.memory[key.lru()].has(key) || self.files.has(key) || self.downloads.contains_key(key)
    }

    const fn download_count(&self) -> usize {
        (self.counts.downloads_running + self.counts.downloads_waiting) as usize
    }

    /// Registers a new download. The caller starts it after releasing the cache's lock.
    fn register_download(&mut self, key: Key) -> (u64, watch::Sender<Outcome>) {
        let (sender, receiver) = watch::channel(None);
        self.numbers += 1;
        self.counts.downloads_waiting += 1;
        self.downloads.insert(key, (self.numbers, receiver));
        (self.numbers, sender)
    }
}

impl Cache {
    pub(super) fn new(limits: &Limits, dependencies: Dependencies, worker: Worker) -> Arc<Self> {
        let Dependencies { files, cache_dir, clock, .. } = dependencies;
        let dir = cache_dir.map(|usual| limits.dir.clone().unwrap_or(usual));
        // Opening removes the files of earlier processes, also if the disk cache is switched off
        // now.
        let disk = dir.map(|dir| Disk::open(files, dir));
        Arc::new(Self {
            limits: limits.clone(),
            disk: if limits.disk > 0 { disk } else { None },
            clock,
            worker,
            lanes: LANE_MIB.map(|shares| Semaphore::new(shares as usize)),
            prefetches: Arc::new(Semaphore::new(DOWNLOADS_AHEAD_MAX)),
            state: Mutex::default(),
        })
    }

    pub(super) fn statistics(&self) -> Statistics {
        let state = self.state.lock();
        let memory_bytes = state.memory.iter().map(Lru::bytes).sum();
        Statistics { memory_bytes, disk_bytes: state.files.bytes(), ..state.counts }
    }

    /// Begins to read `range` of an entry, or all of it: finds the entry in memory, on the disk or
    /// among the running downloads. If it is in none of them, starts the download that `source`
    /// makes.
    ///
    /// Never waits: the result only says where the entry will come from. That is `Overloaded` if
    /// too many downloads are pending already, and completing the read then fails.
    pub(super) fn begin(
        self: &Arc<Self>,
        key: Key,
        range: Option<Range<u64>>,
        source: Source<'_>,
    ) -> Reading {
        let mut guard = self.state.lock();
        let now = self.clock.monotonic();
        let state = &mut *guard;

        let mut new_download = None;
        // Look on the disk even if memory has the entry, because `get` marks its file as recently
        // used.
        let stored = state.files.get(&key, now).cloned();
        // Memory has one LRU cache each for pieces, indexes and manifests.
        let place = if let Some(value) = state.memory[key.lru()].get(&key, now) {
            Place::Memory(value.clone())
        } else if let Some(stored) = stored {
            Place::Disk(stored)
        } else if let Some((_, outcome)) = state.downloads.get(&key) {
            Place::Download(outcome.clone())
        } else if state.download_count() < DOWNLOADS_MAX {
            // `number` tells this download from a later one for the same key.
            let (number, sender) = state.register_download(key);
            let outcome = sender.subscribe();
            new_download = Some((number, sender));
            Place::Download(outcome)
        } else {
            Place::Overloaded
        };

        if key.is_piece() {
            match place {
                Place::Memory(_) | Place::Disk(_) => state.counts.hits += 1,
                Place::Download(_) | Place::Overloaded => state.counts.misses += 1,
            }
        }
        drop(guard);

        // The download starts only after the lock is released.
        if let Some((number, sender)) = new_download {
            self.start(key, number, sender, source());
        }
        Reading { key, range, place }
    }

    pub(super) async fn manifest(
        self: &Arc<Self>,
        key: Key,
        source: Source<'_>,
    ) -> Result<Arc<Manifest>, Error> {
        match self.value(self.begin(key, None, source), source).await? {
            Value::Manifest(manifest) => Ok(manifest),
            Value::Bytes(_) | Value::Absent => unreachable!("the key is that of a manifest"),
        }
    }

    /// The bytes of a piece or of an index; none if the remote segment has no such index.
    pub(super) async fn bytes(
        self: &Arc<Self>,
        reading: Reading,
        source: Source<'_>,
    ) -> Result<Option<Bytes>, Error> {
        match self.value(reading, source).await? {
            Value::Bytes(bytes) => Ok(Some(bytes)),
            Value::Manifest(_) | Value::Absent => Ok(None),
        }
    }

    /// Completes a read: waits for the disk or for the download, and cuts out the wanted range.
    /// `source` makes a new download if the entry's file turns out to be unreadable.
    async fn value(
        self: &Arc<Self>,
        mut reading: Reading,
        source: Source<'_>,
    ) -> Result<Value, Error> {
        let whole = loop {
            let key = reading.key;
            let range = reading.range.clone();
            match reading.place {
                Place::Memory(value) => break value,
                // A file that cannot be read is removed from the LRU cache, so the next round finds
                // the entry elsewhere or downloads it.
                Place::Disk(stored) => match self.read_file(key, stored, range.clone()).await {
                    Some(bytes) => return Ok(Value::Bytes(bytes)),
                    None => reading = self.begin(key, range, source),
                },
                Place::Download(mut outcome) => {
                    // The channel holds `None` until the download ends. It closes if the task is
                    // dropped.
                    let ended =
                        outcome.wait_for(Option::is_some).await.ok().and_then(|end| end.clone());
                    match ended {
                        Some(result) => break result?,
                        None => {
                            return Err(Error::Unavailable("the download was aborted".to_owned()));
                        }
                    }
                }
                Place::Overloaded => {
                    let why = "too many downloads are waiting for the store";
                    return Err(Error::Unavailable(why.to_owned()));
                }
            }
        };

        Ok(match (whole, reading.range) {
            (Value::Bytes(bytes), Some(range)) => {
                Value::Bytes(bytes.slice(range.start as usize..range.end as usize))
            }
            (whole, _) => whole,
        })
    }

    /// Records that a reader has reached a piece, and returns whether it seems to read sequentially.
    pub(super) fn note_reader_at(&self, key: &Key, before: Option<&Key>) -> bool {
        let mut state = self.state.lock();
        state.ahead.remove(key).is_some() || before.is_some_and(|before| state.has(before))
    }

    /// Reads ahead: starts the download of a piece that nobody has asked for yet. Returns `true` if
    /// the piece is cached or on its way now, and `false` if there is no room for it.
    pub(super) fn fetch_ahead(self: &Arc<Self>, key: Key, source: Source<'_>) -> bool {
        let Item::Piece { start, end } = key.item else { return false };
        let mut state = self.state.lock();
        let now = self.clock.monotonic();
        if state.has(&key) {
            return true;
        }

        // Caps read-ahead at a third of the cache: more would evict data before its readers reach it.
        // The disk does not count while it is suspended after a failure.
        let usable_disk_bytes = if self.disk.is_some() && state.suspended_until.is_none() {
            self.limits.disk
        } else {
            0
        };
        let room = self.limits.memory.max(usable_disk_bytes) / 3;
        let bytes = ENTRY_BYTES_MIN.max(end - start);

        // `ahead` lists the pieces that were read ahead and that no reader has reached yet. Drop
        // those older than `AHEAD_MS`, and none for their size, so that they stop counting.
        state.ahead.shrink(u64::MAX, now - AHEAD_MS);
        if state.download_count() >= DOWNLOADS_AHEAD_MAX || state.ahead.bytes() + bytes > room {
            return false;
        }

        state.ahead.insert(key, (), bytes, now);
        let (number, sender) = state.register_download(key);
        drop(state);
        self.start(key, number, sender, source());
        true
    }

    /// A permit to prefetch the beginning of a remote segment; none if many prefetches run, or one for this segment.
    pub(super) fn turn_to_prefetch(&self, key: &SegmentKey) -> Option<OwnedSemaphorePermit> {
        let is_begun = self.state.lock().downloads.contains_key(&Key::new(key, Item::Manifest));
        let permit = self.prefetches.clone().try_acquire_owned().ok()?;
        if is_begun || self.limits.read_ahead == 0 {
            return None;
        }
        Some(permit)
    }

    /// Runs a registered download in a task of its own, once its share of the memory budget is
    /// free. Then caches the result, and sends it to the readers.
    fn start(
        self: &Arc<Self>,
        key: Key,
        number: u64,
        sender: watch::Sender<Outcome>,
        download: Download,
    ) {
        // The guard unregisters the download however the task ends.
        let mut guard = DownloadGuard { cache: self.clone(), key, number, is_running: false };
        self.worker.spawn(async move {
            let cache = guard.cache.clone();
            // A "lane" is a semaphore with one permit per MiB of memory for downloads. Pieces have
            // one, and manifests and indexes another, so that small downloads never wait for large
            // ones.
            let lane = if key.is_piece() { 0 } else { 1 };
            let mebibytes = u32::try_from(download.bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX);
            // The minimum bounds the number of concurrent downloads. The maximum lets a download
            // that exceeds the whole budget run at all.
            let permits =
                cache.lanes[lane].acquire_many(mebibytes.clamp(SHARE_MIB_MIN, LANE_MIB[lane]));
            let outcome = match timeout(TURN_MAX, permits).await {
                Ok(_permits) => {
                    // In the statistics, the download now counts as running instead of waiting.
                    guard.mark_running();
                    download.work.await
                }
                Err(_) => Err(Error::Unavailable(
                    "timed out waiting for other downloads to finish".to_owned(),
                )),
            };

            cache.finish(key, number, outcome.as_ref().ok());
            drop(guard);
            // Wake the readers in a fixed order, so that a simulation can repeat a run.
            vltava_runtime::wake_order::in_order(|| sender.send_replace(Some(outcome)));
        });
    }

    /// Caches the result of a download in memory, and has it written to the disk. `value` is `None`
    /// if the download has failed. Nothing is cached if the entry was invalidated meanwhile.
    fn finish(self: &Arc<Self>, key: Key, number: u64, value: Option<&Value>) {
        let mut state = self.state.lock();
        let is_wanted = state.end_download(&key, number);
        let value = match value {
            Some(value) if is_wanted => value,
            _ => {
                // If the piece was read ahead, it no longer counts against the cap on read-ahead.
                state.ahead.remove(&key);
                return;
            }
        };

        // Put the value into memory, and reserve room for it on the disk if that can take it.
        let evicted = self.keep(&mut state, key, value.clone());
        let write = match value {
            Value::Bytes(bytes) => self.plan_write(&mut state, key, number, bytes),
            Value::Manifest(_) | Value::Absent => None,
        };
        // The janitor is the task that removes old entries. It runs while the cache has any.
        let needs_janitor = !state.has_janitor;
        state.has_janitor = true;
        drop(state);

        // Drops the evicted entries outside the lock, because freeing large buffers takes time.
        drop(evicted);
        if let Some(write) = write {
            self.worker.spawn(self.clone().write_file(write));
        }
        if needs_janitor {
            self.worker.spawn(spilling::janitor(Arc::downgrade(self)));
        }
    }

    /// Puts a value into memory, and returns those that are evicted for it. A value above the limit evicts all others.
    fn keep(&self, state: &mut State, key: Key, value: Value) -> Vec<Value> {
        let bytes = ENTRY_BYTES_MIN.max(match &value {
            Value::Manifest(manifest) => manifest.chunks.heap_bytes() as u64,
            Value::Bytes(bytes) => bytes.len() as u64,
            Value::Absent => 0,
        });
        let Limits { memory, indexes, manifests, .. } = self.limits;
        let limit = [memory, indexes, manifests.saturating_mul(ENTRY_BYTES_MIN)][key.lru()];
        let lru = &mut state.memory[key.lru()];
        let evicted = lru.shrink(limit.saturating_sub(bytes), Millis::MIN);
        lru.insert(key, value, bytes, self.clock.monotonic());
        evicted
    }

    /// Drops the pieces of a remote segment that overlap `range`, and its other entries.
    pub(super) fn forget(self: &Arc<Self>, key: &SegmentKey, range: &Range<u64>) {
        let last = Item::Piece { start: u64::MAX, end: u64::MAX };
        let keys = Key::new(key, Item::Manifest)..=Key::new(key, last);
        let unwanted = |key: &Key| match key.item {
            Item::Piece { start, end } => start < range.end && range.start < end,
            Item::Manifest | Item::Index(_) => true,
        };

        let mut state = self.state.lock();
        for lru in &mut state.memory {
            lru.remove_among(keys.clone(), &unwanted);
        }
        state.ahead.remove_among(keys.clone(), &unwanted);
        state.downloads.retain(|key, _| !(keys.contains(key) && unwanted(key)));
        state.writing.retain(|key, _| !(keys.contains(key) && unwanted(key)));
        let files = state.files.remove_among(keys, &unwanted);
        drop(state);
        self.remove_files(files);
    }
}

impl DownloadGuard {
    fn mark_running(&mut self) {
        let counts = &mut self.cache.state.lock().counts;
        counts.downloads_waiting -= 1;
        counts.downloads_running += 1;
        self.is_running = true;
    }
}
