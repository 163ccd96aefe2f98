//! Returns free memory to the system, which the allocator of glibc does not do by itself.
//!
//! It has up to eight arenas for each core, and each keeps the most that it has ever held. The threads of the blocking
//! pool come and go, and take other arenas each time, so a node would grow for hours without a leak.

use std::thread;
use std::time::Duration;

/// A busy node soon needs the pages again, and then the kernel must clear them. At this interval that costs little.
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
