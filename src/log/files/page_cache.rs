//! Tells whether records are in the page cache or need a disk read, and reads ahead of the latter.
//!
//! A thread that serves sockets reads within [`cached_only`], where any call that could wait for the disk fails
//! instead. The caller then has another thread read the records.

use std::cell::Cell;
use std::io;
use std::num::NonZeroU64;

use super::File;
use vltava_runtime::system::{Advice, system};

/// The distance between the bytes that are sampled to tell whether a range is cached. The kernel reads and evicts
/// neighbouring pages together.
const PROBE_BYTES: u64 = 512 << 10;
/// The size of one hint. The kernel cuts larger hints at its own limit for read-ahead.
const STEP_BYTES: u64 = 128 << 10;
/// The most that is read ahead of one reader.
const AHEAD_BYTES_MAX: u64 = 8 << 20;
/// The bytes that stay cached behind a reader of old records: its response is still being sent, and another reader may
/// be close.
const BEHIND_BYTES: u64 = 32 << 20;
/// The largest page cache folio. A folio that an eviction hint covers only in part stays cached.
const FOLIO_BYTES: u64 = 2 << 20;

/// Whether the current thread may block on the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    MayWait,
    CachedOnly,
    /// Within [`cached_only`], after a call that needed the disk.
    Missed,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::MayWait) };
}

/// Runs `read` without waiting for a disk. None if it needed the disk, even if `read` ignored that error.
pub fn cached_only<T>(read: impl FnOnce() -> T) -> Option<T> {
    /// Restores the thread's cached-only mode on drop, even after a panic.
    struct Restore(Mode);
    impl Drop for Restore {
        fn drop(&mut self) {
            MODE.set(self.0);
        }
    }
    let _restore = Restore(MODE.replace(Mode::CachedOnly));
    let read = read();
    (!has_missed()).then_some(read)
}

/// Whether this thread is within [`cached_only`].
pub(crate) fn is_cached_only() -> bool {
    MODE.get() != Mode::MayWait
}

/// Whether the current [`cached_only`] call has already needed the disk.
pub(crate) fn has_missed() -> bool {
    MODE.get() == Mode::Missed
}

/// Called before an operation that may block on the disk.
///
/// # Errors
/// `WouldBlock` if this thread is within [`cached_only`].
pub(crate) fn may_wait() -> io::Result<()> {
    if !is_cached_only() {
        return Ok(());
    }
    MODE.set(Mode::Missed);
    Err(io::ErrorKind::WouldBlock.into())
}

/// The positions of the bytes that are sampled for a range: one in every [`PROBE_BYTES`], and the
/// last byte.
fn samples(position: u64, len: usize) -> impl Iterator<Item = u64> {
    let end = position + len as u64;
    let last = if len > 1 { end.checked_sub(1) } else { None };
    (position..end).step_by(PROBE_BYTES as usize).chain(last)
}

/// Whether the page cache has these bytes, as far as samples show. Never waits.
pub fn is_cached(file: &dyn File, position: u64, len: usize) -> bool {
    samples(position, len).all(|sample| file.read_cached_at(&mut [0], sample).is_ok())
}

/// Waits until [`is_cached`] holds for bytes that are being read ahead.
pub(crate) fn wait_for(file: &dyn File, position: u64, len: usize) -> io::Result<()> {
    samples(position, len).try_for_each(|sample| file.read_at(&mut [0], sample).map(drop))
}

/// Brings the `len` bytes at `position`, which a reader wants, into the page cache, and up to four
/// times as many bytes after them.
///
/// Returns `true` if the following bytes were not cached. The reader is then in old records, and
/// the pages that it has passed are evicted before they push out the newest records.
///
/// `calls_each_fetch` says that the reader calls this function for every fetch. Then it is enough
/// to load about one fetch ahead. That much is needed, because the batch headers of the next fetch
/// are read before this function is called for that fetch.
pub(crate) fn read_ahead(
    file: &dyn File,
    position: u64,
    len: usize,
    calls_each_fetch: bool,
) -> bool {
    let end = position + len as u64;
    let ahead_end = end + (len as u64 * 4).min(AHEAD_BYTES_MAX);
    let next_fetch_end = ahead_end.min(end + len as u64 + STEP_BYTES);
    let load_end = if calls_each_fetch { next_fetch_end } else { ahead_end };

    // `load` returns `None` if the system cannot load pages directly. One byte is then probed to
    // learn whether the range is cached.
    let was_uncached = file.load(position, load_end);
    let can_load_directly = was_uncached.is_some();
    let reads_old_records = was_uncached.unwrap_or_else(|| {
        file.read_cached_at(&mut [0], ahead_end)
            .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    });

    if let Some(file) = file.as_std()
        && reads_old_records
    {
        // Where the system cannot load the pages directly, hints must do. They are given in small
        // steps, because the kernel cuts a large hint at its own limit for read-ahead.
        if !can_load_directly {
            for from in (position..ahead_end).step_by(STEP_BYTES as usize) {
                system().advise(file, from, NonZeroU64::new(STEP_BYTES), Advice::WillNeed);
            }
        }

        // Evict the pages that the reader has left behind since its previous fetch, which is
        // assumed to have been of the same size.
        let from = evictable_before(position.saturating_sub(len as u64));
        if let Some(len) = NonZeroU64::new(evictable_before(position) - from) {
            system().advise(file, from, Some(len), Advice::DontNeed);
        }
    }
    reads_old_records
}

/// The position before which a reader of old records at `position` needs no more pages.
fn evictable_before(position: u64) -> u64 {
    position.saturating_sub(BEHIND_BYTES) / FOLIO_BYTES * FOLIO_BYTES
}
