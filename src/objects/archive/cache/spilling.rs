//! The cache's use of its disk, and the task that removes old entries.
//!
//! A disk that fails, hangs or is nearly full is emptied and not used for a minute. Reads go on from memory.

use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::disk::{Disk, Stored};
use super::{Cache, ENTRY_BYTES_MIN, Key, State, Value};
use crate::object_store::run_blocking;
use vltava_protocol::types::Millis;

/// The most bytes that wait for the disk. Further downloads are not written.
const WRITING_BYTES_MAX: u64 = 64 << 20;
/// The most files in the disk cache.
const FILES_MAX: u64 = 100_000;
/// The longest wait of a reader for the disk cache. Beyond that, the object store is faster.
const READ_MAX: Duration = Duration::from_secs(3);
/// How long the disk is not used after an error.
const REST_MS: Millis = 60_000;
/// How long downloaded segment data stays in memory after its last use, if there is a disk cache.
const IN_MEMORY_MS: Millis = 30_000;
const JANITOR_INTERVAL: Duration = Duration::from_secs(10);

/// A planned write to the disk cache, for which space is available.
pub(super) struct Write {
    key: Key,
    number: u64,
    bytes: Bytes,
    /// The files that must be evicted first.
    evicted: Vec<Stored>,
}

impl Cache {
    /// The size that a file counts as against the disk limit.
    fn weight(&self, bytes: &Bytes) -> u64 {
        let least = (self.limits.disk / FILES_MAX).clamp(ENTRY_BYTES_MIN, 1 << 20);
        (bytes.len() as u64).next_multiple_of(ENTRY_BYTES_MIN).max(least)
    }

    /// Runs `work` on a thread that may wait for the disk.
    async fn on_disk<T: Send + 'static>(
        self: Arc<Self>,
        work: impl FnOnce(&Disk) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let result = run_blocking(move || match &self.disk {
            Some(disk) => Ok(work(disk)),
            None => Ok(Err(io::ErrorKind::NotFound.into())),
        });
        result.await.map_err(io::Error::other)?
    }

    /// Makes room for the bytes of a download, if the disk is to get them.
    pub(super) fn plan_write(
        &self,
        state: &mut State,
        key: Key,
        number: u64,
        bytes: &Bytes,
    ) -> Option<Write> {
        self.disk.as_ref()?;
        state.suspended_until.take_if(|until| *until <= self.clock.monotonic());
        let weight = self.weight(bytes);
        let room = self.limits.disk.checked_sub(state.writing_bytes + weight)?;
        if state.suspended_until.is_some() || state.writing_bytes >= WRITING_BYTES_MAX {
            return None;
        }

        state.writing.insert(key, number);
        state.writing_bytes += weight;
        let evicted = state.files.shrink(room, Millis::MIN);
        Some(Write { key, number, bytes: bytes.clone(), evicted })
    }

    /// Writes a downloaded entry to the disk, after deleting the files that `plan_write` has
    /// evicted to make room for it. The new file is removed again if its entry was forgotten
    /// meanwhile.
    pub(super) async fn write_file(self: Arc<Self>, write: Write) {
        let Write { key, number, bytes, evicted } = write;
        // The size with which the file counts against the disk's limit.
        let weight = self.weight(&bytes);
        let written = self
            .clone()
            .on_disk(move |disk| {
                disk.remove(&evicted);
                disk.write(number, &bytes)
            })
            .await;

        let mut state = self.state.lock();
        state.writing_bytes -= weight;
        // The entry may have been forgotten during the write, and even been downloaded again. So
        // the file is wanted only if `writing` still lists this download's number for the key.
        let is_wanted = state.writing.get(&key) == Some(&number);
        if is_wanted {
            state.writing.remove(&key);
        }
        let unwanted = match written {
            Ok(stored) if is_wanted => {
                let replaced = state.files.insert(key, stored, weight, self.clock.monotonic());
                Vec::from_iter(replaced)
            }
            Ok(stored) => vec![stored],
            // Suspending the disk empties its cache, so all files are to be removed.
            Err(error) => self.suspend_disk(&mut state, &error),
        };
        drop(state);
        self.remove_files(unwanted);
    }

    /// Reads a range of a cache file, or all of it. Returns `None` if that fails or takes too long.
    /// A missing file is then removed from the cache, and any other error suspends the whole disk
    /// cache.
    pub(super) async fn read_file(
        self: &Arc<Self>,
        key: Key,
        stored: Stored,
        range: Option<Range<u64>>,
    ) -> Option<Bytes> {
        let reading = self.clone().on_disk(move |disk| disk.read(&stored, range));
        let read = timeout(READ_MAX, reading).await;

        let mut state = self.state.lock();
        let unwanted = match read.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(bytes) => {
                // Keeps an index in memory, because a reader needs it for each fetch.
                if !key.is_piece() && state.files.has(&key) {
                    self.keep(&mut state, key, Value::Bytes(bytes.clone()));
                }
                return Some(bytes);
            }
            // The file was evicted since the reader found it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                state.files.remove(&key).into_iter().collect()
            }
            Err(error) => self.suspend_disk(&mut state, &error),
        };
        drop(state);
        self.remove_files(unwanted);
        None
    }

    /// Stops using the disk cache for a while after `error`, and returns all its files for removal.
    fn suspend_disk(&self, state: &mut State, error: &io::Error) -> Vec<Stored> {
        state.counts.disk_errors += 1;
        let was_resting = state.suspended_until.replace(self.clock.monotonic() + REST_MS).is_some();
        if !was_resting && let Some(disk) = &self.disk {
            tracing::warn!(
                "the disk cache of remote records in {} failed: emptying it, and not using it for a minute: {error}",
                disk.place()
            );
        }
        state.writing.clear();
        state.files.shrink(0, Millis::MIN)
    }

    pub(super) fn remove_files(self: &Arc<Self>, files: Vec<Stored>) {
        if !files.is_empty() {
            self.worker.spawn(self.clone().on_disk(move |disk| {
                disk.remove(&files);
                Ok(())
            }));
        }
    }

    /// Removes the entries that nobody has used for long. False if nothing is left, and the janitor ends.
    fn expire(self: &Arc<Self>) -> bool {
        let mut state = self.state.lock();
        let now = self.clock.monotonic();
        let since = now.saturating_sub(self.limits.retention_ms);
        let has_disk = self.disk.is_some() && state.suspended_until.is_none();
        let pieces_since = if has_disk { since.max(now - IN_MEMORY_MS) } else { since };

        let values: Vec<_> = state
            .memory
            .iter_mut()
            .zip([pieces_since, since, since])
            .map(|(lru, since)| lru.shrink(u64::MAX, since))
            .collect();
        let files = state.files.shrink(u64::MAX, since);
        let in_memory = state.memory.iter().any(|lru| lru.bytes() > 0);
        let goes_on = in_memory || state.files.bytes() + state.writing_bytes > 0;
        state.has_janitor = goes_on;
        drop(state);

        drop(values);
        self.remove_files(files);
        goes_on
    }

    /// Drops the latest cache files from the page cache, and empties the disk cache if its disk is nearly full.
    async fn check_disk(self: Arc<Self>) {
        let checked = self.clone().on_disk(|disk| {
            disk.settle(0);
            disk.check_room(0)
        });
        if let Ok(Err(error)) = timeout(READ_MAX, checked).await {
            let files = self.suspend_disk(&mut self.state.lock(), &error);
            self.remove_files(files);
        }
    }
}

/// Periodically removes expired cache entries, for as long as the cache has any.
pub(super) async fn janitor(cache: Weak<Cache>) {
    loop {
        sleep(JANITOR_INTERVAL).await;
        let Some(cache) = cache.upgrade() else { return };
        let uses_disk = cache.disk.is_some() && cache.state.lock().suspended_until.is_none();
        if uses_disk {
            cache.clone().check_disk().await;
        }
        if !cache.expire() {
            return;
        }
    }
}
