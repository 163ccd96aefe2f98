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

/// A file is due for writeback after this many bytes.
const STEP_BYTES: u64 = 4 << 20;
/// A file is also due after its directory has taken this many bytes.
const DIRTY_BYTES_MAX: u64 = 128 << 20;
const PAGE_BYTES: u64 = 4 << 10;
/// Further files are left to the kernel.
const WAITING_MAX: usize = 65_536;

/// The files of one log directory that wait for their writeback.
#[derive(Debug, Default)]
pub(super) struct Writeback {
    /// The bytes that were ever written to the directory's files, and a page for each file that
    /// began to wait.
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
    directory: Arc<Writeback>,
    /// The end of the last write.
    end: AtomicU64,
    /// The bytes since the last step.
    dirty: AtomicU64,
    /// Whether the file waits for the limit of the directory.
    is_waiting: AtomicBool,
}

impl Paced {
    pub(super) fn new(file: Arc<dyn File>, directory: Arc<Writeback>) -> Arc<Self> {
        Arc::new(Self { file, directory, end: 0.into(), dirty: 0.into(), is_waiting: false.into() })
    }

    /// Notes a write of `bytes` that ends at `end`.
    pub(super) fn wrote(self: &Arc<Self>, bytes: u64, end: u64) {
        if self.count(bytes, end) {
            self.directory.wake();
        }
    }

    /// Counts a write of `bytes` that ends at the position `end`, and queues the file for
    /// writeback.
    ///
    /// The directory's total of written bytes serves as a clock: each entry of the queue has the
    /// total at which it is due. The file is queued in two cases:
    ///
    /// * With its first unwritten bytes, it is due when the directory has taken `DIRTY_BYTES_MAX`.
    /// * When its own unwritten bytes reach `STEP_BYTES`, it is due at once.
    ///
    /// Returns whether the writeback thread should be woken.
    fn count(self: &Arc<Self>, bytes: u64, end: u64) -> bool {
        self.end.store(end, Relaxed);
        let begins_to_wait = !self.is_waiting.swap(true, Relaxed);
        // Even the smallest write dirties a whole page.
        let counted = bytes + if begins_to_wait { PAGE_BYTES } else { 0 };
        let written_before = self.directory.written.fetch_add(counted, Relaxed);
        let dirty_before = self.dirty.fetch_add(bytes, Relaxed);
        let completes_step = dirty_before < STEP_BYTES && dirty_before + bytes >= STEP_BYTES;

        if begins_to_wait || completes_step {
            let mut waiting = self.directory.waiting.lock();
            if waiting.len() < WAITING_MAX {
                if begins_to_wait {
                    waiting.push_back((written_before + DIRTY_BYTES_MAX, Arc::downgrade(self)));
                }
                if completes_step {
                    // The file has a whole step of its own, so it is due at once.
                    let due_at_once = 0;
                    waiting.push_front((due_at_once, Arc::downgrade(self)));
                }
            } else {
                // The queue is full, so these bytes are left to the kernel. Take back the flag if
                // this call has set it, and reset the count of unwritten bytes as after a sync.
                self.is_waiting.fetch_and(!begins_to_wait, Relaxed);
                self.synced();
            }
        }

        // Other files become due as the total grows, which the thread checks once for each step.
        let total_crosses_step =
            written_before / STEP_BYTES != (written_before + counted) / STEP_BYTES;
        completes_step || total_crosses_step
    }

    /// Notes that a sync writes everything.
    pub(super) fn synced(&self) {
        self.dirty.store(0, Relaxed);
    }

    /// Starts the writeback of the file, without its last page, which the next append changes.
    fn start(&self) {
        let len = NonZeroU64::new(self.end.load(Relaxed) / PAGE_BYTES * PAGE_BYTES);
        if let Some(file) = self.file.as_std()
            && let Some(len) = len
        {
            system().start_writeback(file, len);
        }
    }
}

impl Writeback {
    /// Takes the next file from the queue that is due and has dirty bytes.
    fn next_due(&self) -> Option<Arc<Paced>> {
        loop {
            let mut waiting = self.waiting.lock();
            let (due, _) = waiting.front()?;
            if *due > self.written.load(Relaxed) {
                return None;
            }
            let (due, file) = waiting.pop_front()?;
            drop(waiting);

            let Some(file) = file.upgrade() else { continue };
            // A file that is due by its own bytes, at 0, keeps its other place in the queue.
            file.is_waiting.fetch_and(due == 0, Relaxed);
            if file.dirty.swap(0, Relaxed) > 0 {
                return Some(file);
            }
        }
    }

    /// Wakes the directory's thread, which is started on the first call.
    fn wake(self: &Arc<Self>) {
        let thread = self.thread.get_or_init(|| {
            let weak = Arc::downgrade(self);
            let spawned =
                thread::Builder::new().name("writeback".to_owned()).spawn(move || Self::run(&weak));
            spawned.ok().map(|handle| handle.thread().clone())
        });
        if let Some(thread) = thread {
            thread.unpark();
        }
    }

    /// Starts the writeback of the files that are due, and sleeps, until the directory is dropped.
    fn run(weak: &Weak<Self>) {
        while let Some(writeback) = weak.upgrade() {
            while let Some(file) = writeback.next_due() {
                file.start();
            }
            drop(writeback);
            thread::park();
        }
    }
}

impl Drop for Writeback {
    fn drop(&mut self) {
        if let Some(Some(thread)) = self.thread.get() {
            thread.unpark();
        }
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
        let directory = Arc::<Writeback>::default();
        let disk = MemoryFiles::new();
        disk.create_dir(Path::new("/d")).unwrap();
        let file = disk.create(Path::new("/d/f")).unwrap();
        let files = Vec::from_iter((0..count).map(|_| Paced::new(file.clone(), directory.clone())));
        let mut steps = 0;
        let mut dirty_max = 0;
        for file in files.iter().cycle().take((1 << 30) / WRITE_BYTES as usize) {
            let is_woken = file.count(WRITE_BYTES, 0);
            if is_synced {
                file.synced();
            }
            if is_woken {
                dirty_max = dirty_max.max(files.iter().map(|it| it.dirty.load(Relaxed)).sum());
                steps += std::iter::from_fn(|| directory.next_due()).count() as u64;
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
