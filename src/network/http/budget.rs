//! The memory and the threads that the HTTP requests of a node may take together, and each user's share of them.
//!
//! The sizes here are for a process with [`UNIT_BYTES`] of memory. They grow with it, up to [`SCALE_MAX`] times. To
//! avoid deadlock, a request acquires its resources in the order of [`Share`]'s functions.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::pool::{Pool, Reservation};
use super::workers::{Job, Workers};

const UNIT_BYTES: usize = 512 << 20;
const SCALE_MAX: usize = 16;
/// The concurrent requests of one user. The node allows four times as many, and twice a user's share of each kind of
/// memory.
const REQUESTS: usize = 64;
const BODY_BYTES: usize = 16 << 20;
const PARSED_BYTES: usize = 40 << 20;
const ANSWER_BYTES: usize = 32 << 20;
/// The bytes of each kind of memory that a request may use without being counted.
const FREE_BYTES: usize = 32 << 10;
/// How long one computation may take.
const JOB_MAX: Duration = Duration::from_secs(20);

/// The memory and threads that all HTTP requests of a node may use together.
#[derive(Clone)]
pub struct Budget(Arc<Pools>);

struct Pools {
    memory: usize,
    scale: usize,
    requests: Pool,
    bodies: Pool,
    parsed: Pool,
    answers: Pool,
    threads: Pool,
    workers: Workers,
}

impl Budget {
    /// The budget for the memory that this process may take.
    pub fn for_this_process() -> Self {
        static MEMORY: LazyLock<usize> = LazyLock::new(vltava_runtime::system::memory_limit);
        Self::new(*MEMORY)
    }

    /// The budget of a process with `memory` bytes.
    pub fn new(memory: usize) -> Self {
        let scale = (memory / UNIT_BYTES).clamp(1, SCALE_MAX);
        let bytes = |share: usize| Pool::new(share * scale, 2).with_free(FREE_BYTES);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        // Few worker threads, even with much memory: each job's memory limit grows with `scale` too.
        let threads = if scale == SCALE_MAX { (cores / 2).clamp(1, 4) } else { 1 };
        Self(Arc::new(Pools {
            memory,
            scale,
            requests: Pool::new(REQUESTS * scale, 4),
            bodies: bytes(BODY_BYTES),
            parsed: bytes(PARSED_BYTES),
            answers: bytes(ANSWER_BYTES),
            threads: Pool::new(threads, if scale > 1 { 3 } else { 2 }),
            workers: Workers::default(),
        }))
    }

    /// The memory of the process.
    pub fn memory(&self) -> usize {
        self.0.memory
    }

    /// Scales `size`, given for a process of 512 MiB, to this process's memory.
    pub fn scaled(&self, size: usize) -> usize {
        size * self.0.scale
    }

    pub fn share(&self, user: &str) -> Share {
        Share { budget: self.clone(), user: user.into() }
    }
}

/// One user's part of a [`Budget`].
#[derive(Clone)]
pub struct Share {
    /// The node's whole budget.
    pub budget: Budget,
    /// The name of the user that the share belongs to.
    pub user: Arc<str>,
}

impl Share {
    /// Slots for concurrent requests.
    pub fn requests(&self) -> Reservation {
        self.budget.0.requests.empty(&self.user)
    }

    /// Memory for the bytes of a body.
    pub fn bodies(&self) -> Reservation {
        self.budget.0.bodies.empty(&self.user)
    }

    /// Memory for everything that a request parses from its body.
    pub fn parsed(&self) -> Reservation {
        self.budget.0.parsed.empty(&self.user)
    }

    /// Memory for a response until it is sent. Do not wait for this memory: the response is already allocated.
    pub fn answers(&self) -> Reservation {
        self.budget.0.answers.empty(&self.user)
    }

    /// Runs `work` on a worker thread once the user's share has one free. None if `work` panicked.
    pub async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Job) -> T + Send + 'static,
    ) -> Option<T> {
        let mut thread = self.budget.0.threads.empty(&self.user);
        thread.wait_for(1).await;
        self.budget.0.workers.run(thread, JOB_MAX, work).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_user_with_endless_work_leaves_a_thread_to_others() {
        let budget = Budget::new(UNIT_BYTES);
        let busy = budget.share("busy");
        let other = budget.share("other");
        let endless = || {
            busy.work(|job| {
                while !job.is_over() {
                    std::thread::sleep(Duration::from_millis(1));
                }
            })
        };
        tokio::select! {
            biased;
            _ = endless() => panic!("the other user has waited for it"),
            _ = endless() => panic!("the other user has waited for it"),
            done = other.work(|_| 7) => assert_eq!(done, Some(7)),
        }
    }
}
