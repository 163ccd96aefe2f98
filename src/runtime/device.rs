//! The disk under one log directory: the calls that wait for it, its health, and the way to use it from threads that
//! must not wait.
//!
//! Every call of the file system is registered here while it runs. `partition::disk_health` judges the disk by them,
//! and publishes its verdict here. Work for the blocking pool takes a permit of its disk first, so a disk that hangs
//! holds only a few threads.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::blocking::{is_serving, spawn_blocking};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::random;

/// The most concurrent reads of old records. More would only lengthen the queue that writes share.
const READS_MAX: usize = 4;
/// The most other jobs that run concurrently.
const JOBS_MAX: usize = 16;
/// How often a caller that waits checks whether the disk is stuck.
pub const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A write that takes longer shows that the disk has too much to do.
const SLOW_WRITE: Duration = Duration::from_millis(100);
/// How long readers of old records are throttled after a slow write.
const GIVE_WAY_FOR: Duration = Duration::from_secs(1);

/// The kinds of file system calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Reads file contents or directory entries.
    Read,
    /// Writes into the page cache, or changes a directory entry.
    Write,
    /// Syncs or frees any amount of data, and may take long on a healthy disk.
    Long,
}

/// Whether a disk answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Health {
    /// The disk responds.
    #[default]
    Healthy,
    /// The disk has not responded for `log.dir.response.timeout.ms`.
    Hung,
    /// The disk responds again, and must keep doing so for a while before its replicas return.
    Recovering,
}

/// The ages of the oldest calls that are running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// The age of the oldest running [`Call::Read`].
    pub read: Duration,
    /// The age of the oldest running [`Call::Write`].
    pub write: Duration,
    /// The age of the oldest running [`Call::Long`].
    pub long: Duration,
}

/// A fault that a simulation gives a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Everything that uses the disk hangs.
    Hang,
    /// Each disk operation takes up to this many milliseconds, and half of the reads miss the page cache.
    Slow(usize),
}

/// The record of a disk's file system calls.
#[derive(Debug, Default)]
struct Calls {
    /// The running file system calls, oldest first, with their ids. At most one for each thread.
    running: Vec<(u64, Call, Instant)>,
    next_ticket: u64,
    last_slow_write: Option<Instant>,
}

/// The disk under one log directory: its running calls, its health, and the permits for using it.
#[derive(Debug)]
pub struct Device {
    calls: Mutex<Calls>,
    is_stalled: AtomicBool,
    is_hung: AtomicBool,
    is_recovering: AtomicBool,
    is_flagged: AtomicBool,
    reads: Arc<Semaphore>,
    jobs: Arc<Semaphore>,
    serving_calls: AtomicU64,
    /// Whether `fault` is set, so that a real disk pays only one atomic load for fault injection.
    has_fault: AtomicBool,
    fault: Mutex<Option<Fault>>,
}

impl Default for Device {
    fn default() -> Self {
        Self {
            calls: Mutex::default(),
            is_stalled: AtomicBool::new(false),
            is_hung: AtomicBool::new(false),
            is_recovering: AtomicBool::new(false),
            is_flagged: AtomicBool::new(false),
            reads: Arc::new(Semaphore::new(READS_MAX)),
            jobs: Arc::new(Semaphore::new(JOBS_MAX)),
            serving_calls: AtomicU64::new(0),
            has_fault: AtomicBool::new(false),
            fault: Mutex::default(),
        }
    }
}

/// A guard that keeps a file system call registered as running until it is dropped.
#[derive(Debug)]
pub struct CallGuard<'a>(&'a Device, u64);

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut calls = self.0.calls.lock();
        if let Some(index) = calls.running.iter().position(|(ticket, ..)| *ticket == self.1) {
            let (_, call, begun) = calls.running.remove(index);
            if call == Call::Write && now - begun > SLOW_WRITE {
                calls.last_slow_write = Some(now);
            }
        }
    }
}

impl Device {
    /// Registers a call of the file system.
    pub fn begin(&self, call: Call) -> CallGuard<'_> {
        if is_serving() {
            self.serving_calls.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(?call, backtrace = %std::backtrace::Backtrace::capture(), "a serving thread does blocking disk I/O");
        }
        let now = Instant::now();
        let mut calls = self.calls.lock();
        calls.next_ticket += 1;
        let ticket = calls.next_ticket;
        calls.running.push((ticket, call, now));
        CallGuard(self, ticket)
    }

    /// The number of calls so far that could have blocked a thread that serves sockets.
    pub fn serving_calls(&self) -> u64 {
        self.serving_calls.load(Ordering::Relaxed)
    }

    /// How long calls have been waiting.
    pub fn waits(&self) -> Waits {
        let calls = self.calls.lock();
        let oldest = |kind| {
            let first = calls.running.iter().find(|(_, call, _)| *call == kind);
            first.map_or(Duration::ZERO, |(.., begun)| begun.elapsed())
        };
        Waits { read: oldest(Call::Read), write: oldest(Call::Write), long: oldest(Call::Long) }
    }

    /// The latest health verdict.
    pub fn health(&self) -> Health {
        let is_hung = self.is_hung.load(Ordering::SeqCst);
        let is_recovering = self.is_recovering.load(Ordering::SeqCst);
        if is_hung {
            Health::Hung
        } else if is_recovering {
            Health::Recovering
        } else {
            Health::Healthy
        }
    }

    /// Whether a write has waited for seconds, while another disk of the node works. Then requests do not wait for this
    /// disk: they would hold up the partitions of the other one, which share their connections.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// Whether the disk is stalled (see `is_stalled`) or hung.
    pub fn is_stuck(&self) -> bool {
        self.is_stalled() || self.health() == Health::Hung
    }

    /// Asks for a check of this disk's replicas, because one of them may be unable to serve.
    pub fn flag(&self) {
        self.is_flagged.store(true, Ordering::Release);
    }

    /// Whether [`Device::flag`] was called since the last call.
    pub fn take_flag(&self) -> bool {
        self.is_flagged.swap(false, Ordering::AcqRel)
    }

    /// Publishes a health verdict.
    pub fn set_health(&self, health: Health, is_stalled: bool) {
        self.is_recovering.store(health != Health::Healthy, Ordering::SeqCst);
        self.is_hung.store(health == Health::Hung, Ordering::SeqCst);
        self.is_stalled.store(is_stalled, Ordering::Relaxed);
    }

    /// Waits for `work`, which needs this disk.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR` as soon as the disk is stuck.
    pub async fn unless_stuck<T>(&self, work: impl Future<Output = T>) -> Result<T, ErrorCode> {
        let mut work = pin!(work);
        while !self.is_stuck() {
            if let Ok(done) = timeout(CHECK_EVERY, &mut work).await {
                return Ok(done);
            }
        }
        Err(ErrorCode::KafkaStorageError)
    }

    /// Runs `work` on the blocking pool.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR` if the disk is stuck, and then the work may still be done; `UNKNOWN_SERVER_ERROR` if it
    /// panics.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        self.unless_stuck(self.run_to_end(work)).await?
    }

    /// As [`Device::run`], however long the disk takes.
    ///
    /// # Errors
    /// `UNKNOWN_SERVER_ERROR` if the work panics.
    pub async fn run_to_end<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        self.run_with(&self.jobs, work).await
    }

    /// As [`Device::run`], for a read of old records. While writes are slow, it sleeps for as long as the read took,
    /// leaving the disk to the writes.
    ///
    /// # Errors
    /// As for [`Device::run`].
    pub async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let timed = move || {
            let begun = Instant::now();
            (work(), begun.elapsed())
        };
        let (done, took) = self.unless_stuck(self.run_with(&self.reads, timed)).await??;
        if took > Duration::from_millis(1) && self.has_slow_writes() {
            let _permit = self.reads.try_acquire();
            sleep(took.min(CHECK_EVERY)).await;
        }
        Ok(done)
    }

    fn has_slow_writes(&self) -> bool {
        let last = self.calls.lock().last_slow_write;
        last.is_some_and(|time| time.elapsed() < GIVE_WAY_FOR) || self.waits().write > SLOW_WRITE
    }

    /// Runs `work` on the blocking pool with one of `permits`. The permit is held until the work
    /// has ended, even if the caller has stopped waiting.
    async fn run_with<T: Send + 'static>(
        &self,
        permits: &Arc<Semaphore>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let permit = permits.clone().acquire_owned().await;
        self.delay(Call::Long).await;
        let done = spawn_blocking(move || {
            let result = work();
            drop(permit);
            result
        })
        .await;
        done.map_err(|_| ErrorCode::UnknownServerError)
    }

    /// Injects a simulated fault into the disk; `None` removes it.
    pub fn set_fault(&self, fault: Option<Fault>) {
        *self.fault.lock() = fault;
        self.has_fault.store(fault.is_some(), Ordering::Relaxed);
    }

    fn fault(&self) -> Option<Fault> {
        if !self.has_fault.load(Ordering::Relaxed) {
            return None;
        }
        *self.fault.lock()
    }

    /// Whether a fault makes the next read miss the page cache.
    pub fn misses_cache(&self) -> bool {
        self.fault().is_some() && random::seeded(|random| random.below(2) == 0).unwrap_or(true)
    }

    /// Waits as long as a call would with the disk's fault; not at all without one.
    pub async fn delay(&self, call: Call) {
        let Some(fault) = self.fault() else { return };
        let _running = self.begin(call);
        if let Fault::Slow(delay_max_ms) = fault {
            let delay_ms = random::seeded(|random| random.below(delay_max_ms));
            Box::pin(sleep(Duration::from_millis(delay_ms.unwrap_or(delay_max_ms) as u64))).await;
        }
        while self.fault() == Some(Fault::Hang) {
            Box::pin(sleep(CHECK_EVERY)).await;
        }
    }

    /// Runs a task that uses the disk on its own thread. With a fault, each of its steps waits as that thread would.
    pub(crate) async fn pace(self: Arc<Self>, mut task: impl Future<Output = ()> + Unpin) {
        loop {
            self.delay(Call::Write).await;
            let mut has_run = false;
            // Completes with `true` when the task has ended, and with `false` when it must be
            // delayed again.
            let step = poll_fn(|cx| {
                if std::mem::replace(&mut has_run, true) && self.fault().is_some() {
                    return Poll::Ready(false);
                }
                std::pin::Pin::new(&mut task).poll(cx).map(|()| true)
            });
            if step.await {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_oldest_running_call_of_each_kind_counts() {
        let device = Device::default();
        let first = device.begin(Call::Write);
        sleep(Duration::from_secs(2)).await;
        let _others = (device.begin(Call::Write), device.begin(Call::Long));
        sleep(Duration::from_secs(1)).await;
        let seconds = |waits: Waits| [waits.read, waits.write, waits.long].map(|it| it.as_secs());
        assert_eq!(seconds(device.waits()), [0, 3, 1]);
        drop(first);
        assert_eq!(seconds(device.waits()), [0, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_stops_waiting_when_the_disk_is_found_to_hang() {
        let device = Device::default();
        assert_eq!(device.run(|| 7).await, Ok(7));
        device.set_fault(Some(Fault::Hang));
        let judge = async {
            sleep(Duration::from_secs(6)).await;
            device.set_health(Health::Hung, false);
        };
        assert_eq!(tokio::join!(device.run(|| 7), judge).0, Err(ErrorCode::KafkaStorageError));
    }

    #[tokio::test(start_paused = true)]
    async fn readers_give_way_for_a_while_after_a_slow_write() {
        let device = Device::default();
        let write = device.begin(Call::Write);
        assert!(!device.has_slow_writes());
        sleep(SLOW_WRITE * 2).await;
        assert!(device.has_slow_writes());
        drop(write);
        assert!(device.has_slow_writes());
        sleep(GIVE_WAY_FOR).await;
        assert!(!device.has_slow_writes());
    }
}
