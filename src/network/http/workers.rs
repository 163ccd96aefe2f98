//! Threads for the long computations of requests.
//!
//! The workers are separate from the blocking pool: the allocator keeps the largest heap that each thread has had, so a
//! few large jobs would take their memory once for every thread of that pool.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use vltava_protocol::random;
use vltava_runtime::blocking;

type Task = Box<dyn FnOnce() + Send>;

/// One computation. It checks between its steps whether it should stop.
pub struct Job {
    is_dropped: Arc<AtomicBool>,
    end: Instant,
}

impl Job {
    /// A job that may take `time` from now on.
    pub fn lasting(time: Duration) -> Self {
        Self { is_dropped: Arc::default(), end: Instant::now() + time }
    }

    /// Whether the job's time is up, or nobody waits for its result any more.
    pub fn is_over(&self) -> bool {
        self.is_dropped.load(Ordering::Relaxed) || Instant::now() >= self.end
    }
}

/// Signals the job, when dropped, that nobody waits for its result.
struct Waiter(Arc<AtomicBool>);

impl Drop for Waiter {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The worker threads. Their number is the peak number of concurrent jobs, so the callers must limit those.
#[derive(Default)]
pub struct Workers {
    idle: Arc<Mutex<Vec<mpsc::SyncSender<Task>>>>,
}

impl Workers {
    /// Runs `work` on an idle worker thread, or on a new one. Returns `None` if `work` panicked, or
    /// if no thread could be started.
    ///
    /// Nothing interrupts `work`: it must ask its `Job` between steps whether `time` is up.
    ///
    /// `permit` is the guard with which the caller limits the number of concurrent jobs, and
    /// thereby of threads. It is held until `work` ends, even if this future is dropped earlier.
    pub async fn run<T: Send + 'static>(
        &self,
        permit: impl Send + 'static,
        time: Duration,
        work: impl FnOnce(&Job) -> T + Send + 'static,
    ) -> Option<T> {
        let job = Job::lasting(time);
        // Dropping this future drops `_waiter`, which tells the job that nobody wants its result.
        let _waiter = Waiter(job.is_dropped.clone());
        // Only the simulation has a seeded random generator.
        let is_simulated = random::seeded(|_| ()).is_some();
        if is_simulated {
            // The deterministic simulation has only one thread, so no worker thread is started.
            let task = move || {
                let _permit = permit;
                work(&job)
            };
            return blocking::spawn_blocking(task).await.ok();
        }

        let idle_thread = self.idle.lock().pop();
        let thread = idle_thread.or_else(start)?;

        // The task puts its thread back among the idle ones before it gives up the permit, so that
        // the job that gets the permit next need not start another thread.
        let idle = self.idle.clone();
        let this_thread = thread.clone();
        let (reply, result) = oneshot::channel();
        let task = move || {
            let done = work(&job);
            idle.lock().push(this_thread);
            drop(permit);
            drop(reply.send(done));
        };
        thread.try_send(Box::new(task)).ok()?;
        result.await.ok()
    }
}

/// Starts a worker thread, which ends when the returned sender is dropped or a task panics.
fn start() -> Option<mpsc::SyncSender<Task>> {
    let (sender, tasks) = mpsc::sync_channel::<Task>(1);
    let thread = std::thread::Builder::new().name("http-worker".to_owned());
    let started = thread.spawn(move || {
        for task in tasks {
            task();
        }
    });
    started.inspect_err(|error| tracing::warn!(%error, "a worker cannot be started")).ok()?;
    Some(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(3_600);

    #[tokio::test]
    async fn a_job_ends_when_nobody_waits_for_it() {
        let workers = Workers::default();
        let (place, freed) = oneshot::channel::<()>();
        let (begin, begun) = oneshot::channel();
        let endless = workers.run(place, LONG, move |job| {
            begin.send(()).expect("the test waits");
            while !job.is_over() {
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        tokio::select! {
            _ = endless => panic!("somebody has waited for it"),
            _ = begun => {}
        }
        assert!(tokio::time::timeout(Duration::from_secs(60), freed).await.is_ok());
    }

    #[tokio::test]
    async fn jobs_in_turn_share_a_thread_and_a_panic_ends_only_its_job() {
        let workers = Workers::default();
        let thread = async || workers.run((), LONG, |_| std::thread::current().id()).await;
        assert_eq!(thread().await, thread().await);
        assert_eq!(workers.run::<()>((), LONG, |_| panic!("planted")).await, None);
        assert!(thread().await.is_some());
    }
}
