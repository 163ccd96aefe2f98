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

/// The positions of the bytes that stand for a range.
fn samples(position: u64, len: usize) -> impl Iterator<Item = u64> {
    let end = position + len as u64;
    let last = end.checked_sub(1).filter(|_| len > 1);
    (position..end).step_by(PROBE_BYTES as usize).chain(last)
}

/// Whether the page cache has these bytes, as far as samples show. Never waits.
pub fn is_cached(file: &dyn File, position: u64, len: usize) -> bool {
    samples(position, len).all(|at| file.read_cached_at(&mut [0], at).is_ok())
}

/// Waits until [`is_cached`] holds for bytes that are being read ahead.
pub(crate) fn wait_for(file: &dyn File, position: u64, len: usize) -> io::Result<()> {
    samples(position, len).try_for_each(|at| file.read_at(&mut [0], at).map(drop))
}

/// Reads ahead for a reader of these bytes. True if the following bytes were not cached: then the reader is
/// in old records, and the pages that it has passed are evicted before they push out the newest records.
///
/// A reader that `returns` here for each fetch needs only the next one, whose headers are read before that.
pub(crate) fn read_ahead(file: &dyn File, position: u64, len: usize, returns: bool) -> bool {
    let end = position + len as u64;
    let ahead = end + (len as u64 * 4).min(AHEAD_BYTES_MAX);
    let next = ahead.min(end + len as u64 + STEP_BYTES);
    let loaded = file.load(position, if returns { next } else { ahead });
    let is_old = loaded.unwrap_or_else(|| {
        file.read_cached_at(&mut [0], ahead).is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock)
    });
    if let Some(file) = file.as_std()
        && is_old
    {
        for from in (position..ahead).step_by(STEP_BYTES as usize).filter(|_| loaded.is_none()) {
            system().advise(file, from, NonZeroU64::new(STEP_BYTES), Advice::WillNeed);
        }
        let passed = |at: u64| at.saturating_sub(BEHIND_BYTES) / FOLIO_BYTES * FOLIO_BYTES;
        let from = passed(position.saturating_sub(len as u64));
        if let Some(len) = NonZeroU64::new(passed(position) - from) {
            system().advise(file, from, Some(len), Advice::DontNeed);
        }
    }
    is_old
}
