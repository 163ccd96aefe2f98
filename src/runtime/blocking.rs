//! Work that may wait for a disk, away from the threads that serve requests.
//!
//! In a simulation it runs in the simulation's own thread, after a pause that follows from the seed.

use std::time::Duration;

use tokio::task::JoinHandle;

use crate::random::{self, Random};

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
