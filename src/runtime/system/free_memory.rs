//! Returns free memory to the system.
//!
//! The allocator of glibc has up to eight heaps (arenas) for each core, and by itself returns only the free end of
//! each. Threads come and go, and fill one heap after another, so a node would keep growing without any leak.

use std::thread;
use std::time::Duration;

/// Not shorter, because a busy node soon needs the pages again, and the kernel must then clear them.
const INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn start_returning() {
    let started = thread::Builder::new().name("free-memory".into()).spawn(|| {
        loop {
            thread::sleep(INTERVAL);
            trim();
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "cannot start the thread that returns free memory to the system");
    }
}

#[expect(unsafe_code, reason = "the standard library has no malloc_trim")]
fn trim() {
    // SAFETY: the call takes no pointers, and locks each arena while it works on it.
    unsafe { libc::malloc_trim(0) };
}
