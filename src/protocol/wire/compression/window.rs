//! Memory for one unpacked block, which a thread reuses for the next batch.
//!
//! New memory would have to be filled with zeros for each batch, and would cause page faults if the allocator had
//! returned the old one to the system. Large windows are not kept, because few batches have blocks of more than 64 KiB.

use std::cell::Cell;

/// The size of the largest window that is reused, in bytes.
const KEPT_MAX: usize = 64 << 10;

thread_local! {
    /// The thread's reusable window. Empty while a reader uses it, and before the first use.
    static KEPT: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Memory to decompress into. Its earlier content is garbage.
pub(super) struct Window(Vec<u8>);

impl Window {
    /// The thread's window, or a new one if another reader of the thread uses that.
    pub(super) fn take() -> Self {
        Self(KEPT.take())
    }

    /// Makes room for `bytes` bytes.
    pub(super) fn room(&mut self, bytes: usize) -> &mut [u8] {
        if self.0.len() < bytes {
            self.0 = vec![0; bytes];
        }
        &mut self.0[..bytes]
    }

    /// The first `length` bytes. There must have been room for as many.
    pub(super) fn bytes(&self, length: usize) -> &[u8] {
        &self.0[..length]
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        if (1..=KEPT_MAX).contains(&self.0.capacity()) {
            KEPT.set(std::mem::take(&mut self.0));
        }
    }
}
