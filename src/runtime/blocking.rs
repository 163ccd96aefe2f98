//! Work that may wait for a disk, away from the threads that serve requests.
//!
//! In a simulation it runs on the simulation's own thread, after a delay derived from the seed.

use std::cell::Cell;
use std::ops::Deref;
use std::time::Duration;

use tokio::task::JoinHandle;

use vltava_protocol::random::{self, Random};

thread_local! {
    static IS_SERVING: Cell<bool> = const { Cell::new(false) };
}

/// Marks this thread as one that serves sockets, and so must not wait for a disk.
pub fn set_serving(is_serving: bool) {
    IS_SERVING.set(is_serving);
}

/// Whether this thread serves sockets. Never in a simulation, where one thread does everything.
pub fn is_serving() -> bool {
    IS_SERVING.get()
}

/// A value that a serving thread hands to the blocking pool instead of dropping it. The last close of a deleted file
/// frees its blocks, and waits for the disk.
#[derive(Debug)]
pub struct DropAside<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> DropAside<T> {
    /// Wraps `value`.
    pub const fn new(value: T) -> Self {
        Self(Some(value))
    }
}

impl<T: Send + 'static> Deref for DropAside<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("only the drop takes the value")
    }
}

impl<T: Send + 'static> Drop for DropAside<T> {
    fn drop(&mut self) {
        if is_serving()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let value = self.0.take();
            drop(runtime.spawn_blocking(move || drop(value)));
        }
    }
}

/// Runs `work` on the blocking pool. Works only within a tokio runtime.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    match random::seeded(pause) {
        None => tokio::task::spawn_blocking(work),
        Some(pause) => tokio::spawn(async move {
            tokio::time::sleep(pause).await;
            work()
        }),
    }
}

/// How long a simulated disk takes: mostly no time, now and then half a second.
fn pause(random: &mut Random) -> Duration {
    Duration::from_millis(match random.below(100) {
        0 => 500,
        1..10 => 1 + random.below(20) as u64,
        _ => 0,
    })
}
