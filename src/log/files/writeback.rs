//! Starts the writeback of segments in small steps, on one thread for each log directory.
//!
//! Left alone, Linux collects hundreds of megabytes, writes them at once, and lets appends wait meanwhile. Here a file
//! is due after [`STEP_BYTES`] of its own. Thousands of small partitions never get that far, so it is also due when the
//! whole directory has taken [`DIRTY_BYTES_MAX`] since the file's oldest unwritten byte.
//!
//! This promises no durability, and it neither waits for a write nor asks for its result: an error stays for the next
//! sync. If the disk is too slow, the thread falls behind, and its steps grow.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::{self, Thread};

use parking_lot::Mutex;

use super::File;
use vltava_runtime::system::system;

const STEP_BYTES: u64 = 4 << 20;
const DIRTY_BYTES_MAX: u64 = 128 << 20;
const PAGE_BYTES: u64 = 4 << 10;
/// Further files are left to the kernel.
const WAITING_MAX: usize = 65_536;

/// The files of one log directory that wait for their writeback.
#[derive(Debug, Default)]
pub(super) struct Writeback {
    written: AtomicU64,
    /// Each file with the value of `written` at which it is due, in that order.
    waiting: Mutex<VecDeque<(u64, Weak<Paced>)>>,
    /// Started by the first step; none if the system has no thread to give.
    thread: OnceLock<Option<Thread>>,
}

/// An open file whose writes are paced.
#[derive(Debug)]
pub(super) struct Paced {
    file: Arc<dyn File>,
    all: Arc<Writeback>,
    end: AtomicU64,
    /// The bytes since the last step.
    dirty: AtomicU64,
    /// Whether the file waits for the limit of the directory.
    is_waiting: AtomicBool,
}

impl Paced {
    pub(super) fn new(file: Arc<dyn File>, all: Arc<Writeback>) -> Arc<Self> {
        Arc::new(Self { file, all, end: 0.into(), dirty: 0.into(), is_waiting: false.into() })
    }

    /// Notes a write of `bytes` that ends at `end`.
    pub(super) fn wrote(self: &Arc<Self>, bytes: u64, end: u64) {
        if self.count(bytes, end) {
            self.all.wake();
        }
    }

    /// True if some file may have become due.
    fn count(self: &Arc<Self>, bytes: u64, end: u64) -> bool {
        self.end.store(end, Relaxed);
        let is_first = !self.is_waiting.swap(true, Relaxed);
        let taken = bytes + if is_first { PAGE_BYTES } else { 0 };
        let before = self.all.written.fetch_add(taken, Relaxed);
        let own = self.dirty.fetch_add(bytes, Relaxed);
        let is_full = own < STEP_BYTES && own + bytes >= STEP_BYTES;
        if is_first || is_full {
            let mut waiting = self.all.waiting.lock();
            if waiting.len() < WAITING_MAX {
                waiting.extend(is_first.then(|| (before + DIRTY_BYTES_MAX, Arc::downgrade(self))));
                if is_full {
                    waiting.push_front((0, Arc::downgrade(self)));
                }
            } else {
                self.is_waiting.fetch_and(!is_first, Relaxed);
                self.synced();
            }
        }
        is_full || before / STEP_BYTES != (before + taken) / STEP_BYTES
    }

    /// Notes that a sync writes everything.
    pub(super) fn synced(&self) {
        self.dirty.store(0, Relaxed);
    }

    /// Leaves the last page out, which the next append changes.
    fn start(&self) {
        let len = NonZeroU64::new(self.end.load(Relaxed) / PAGE_BYTES * PAGE_BYTES);
        if let Some((file, len)) = self.file.as_std().zip(len) {
            system().start_writeback(file, len);
        }
    }
}

impl Writeback {
    fn next_due(&self) -> Option<Arc<Paced>> {
        loop {
            let mut waiting = self.waiting.lock();
            waiting.front().filter(|(due, _)| *due <= self.written.load(Relaxed))?;
            let (due, file) = waiting.pop_front()?;
            drop(waiting);
            let Some(file) = file.upgrade() else { continue };
            file.is_waiting.fetch_and(due == 0, Relaxed);
            if file.dirty.swap(0, Relaxed) > 0 {
                return Some(file);
            }
        }
    }

    fn wake(self: &Arc<Self>) {
        let all = Arc::downgrade(self);
        let work = move || {
            while let Some(all) = all.upgrade() {
                std::iter::from_fn(|| all.next_due()).for_each(|file| file.start());
                drop(all);
                thread::park();
            }
        };
        let start = || thread::Builder::new().name("writeback".to_owned()).spawn(work).ok();
        self.thread
            .get_or_init(|| start().map(|it| it.thread().clone()))
            .iter()
            .for_each(Thread::unpark);
    }
}

impl Drop for Writeback {
    fn drop(&mut self) {
        self.thread.get().into_iter().flatten().for_each(Thread::unpark);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::files::Files;
    use crate::files::memory::MemoryFiles;

    /// Writes 1 GiB to `count` files in turn. Returns the number of steps, and the most bytes that waited for one.
    fn pace(count: usize, is_synced: bool) -> (u64, u64) {
        const WRITE_BYTES: u64 = 16 << 10;
        let all = Arc::<Writeback>::default();
        let disk = MemoryFiles::new();
        disk.create_dir(Path::new("/d")).unwrap();
        let file = disk.create(Path::new("/d/f")).unwrap();
        let files = Vec::from_iter((0..count).map(|_| Paced::new(file.clone(), all.clone())));
        let mut steps = 0;
        let mut dirty_max = 0;
        for file in files.iter().cycle().take((1 << 30) / WRITE_BYTES as usize) {
            let is_woken = file.count(WRITE_BYTES, 0);
            if is_synced {
                file.synced();
            }
            if is_woken {
                dirty_max = dirty_max.max(files.iter().map(|it| it.dirty.load(Relaxed)).sum());
                steps += std::iter::from_fn(|| all.next_due()).count() as u64;
            }
        }
        (steps, dirty_max)
    }

    #[test]
    fn a_busy_file_is_written_in_steps() {
        let (steps, dirty_max) = pace(1, false);
        assert!((256..280).contains(&steps) && dirty_max == STEP_BYTES, "{steps}, {dirty_max}");
    }

    #[test]
    fn small_files_share_one_limit() {
        let (steps, dirty_max) = pace(3_000, false);
        assert!(dirty_max <= DIRTY_BYTES_MAX + STEP_BYTES, "{dirty_max}");
        assert!(steps <= 3_000 * 9, "{steps}");
    }

    #[test]
    fn a_file_that_is_synced_needs_no_steps() {
        assert_eq!(pace(2, true), (0, 0));
    }
}
