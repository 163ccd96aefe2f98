//! The reads of a node from remote storage: how many run, how many wait, how fast they may be, and their results.
//!
//! A read is a task of its own, and outlives the request that has started it. The next request for the same offset
//! finds it, running or done. So a response need not wait for the store when it has other records, and a store that is
//! slower than `remote.fetch.max.wait.ms` is asked only once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

use super::repairing::Repairs;
use super::{Records, Remote};
use crate::remote_log::Tier;
use vltava_metrics::RemoteEvent;
use vltava_protocol::bucket::{Bucket, Fill};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, TopicIdPartition};
use vltava_runtime::task;

/// How long the result of a remote read is kept for a fetch request to collect it.
const KEPT: Duration = Duration::from_secs(5);
/// The timeout of a read, so that a store that never responds does not hold all permits for ever.
const READ_MAX: Duration = Duration::from_secs(60);
/// The limit for the results of all reads, in bytes.
const RESERVED_BYTES_MAX: usize = 256 << 20;
/// Each read counts as so many bytes at least, which limits their number.
const RESERVED_BYTES_MIN: usize = 64 << 10;
/// The backoff of a reader that finds the limits reached.
const FULL_MS: Millis = 20;

/// The result of a read; none while it runs.
type Outcome = Option<Result<Records, ErrorCode>>;

/// Identifies a remote read: reads with the same key return the same records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    id: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    from: Offset,
    read_committed: bool,
}

/// The parameters of a remote read from one partition.
#[derive(Clone, Copy, Debug)]
pub struct Order {
    /// The first offset.
    pub from: Offset,
    /// The end of the records that the reader may see.
    pub up_to: Offset,
    /// The limit for the batches after the first.
    pub max_bytes: usize,
    /// Whether the reader needs the aborted transactions.
    pub read_committed: bool,
}

impl Order {
    fn key(&self, remote: &Remote) -> Key {
        let id = remote.replica.id;
        let leader_epoch = remote.replica.leader_epoch();
        Key { id, leader_epoch, from: self.from, read_committed: self.read_committed }
    }
}

/// The remote reads of a node, with their limits and results.
#[derive(Debug)]
pub struct Readers {
    state: Mutex<State>,
    /// One permit for each of `remote.log.reader.threads`.
    turns: Semaphore,
    pub(super) repairs: Mutex<Repairs>,
}

#[derive(Debug, Default)]
struct State {
    /// The reads that requests can find, each with its number.
    reads: BTreeMap<Key, (u64, watch::Receiver<Outcome>)>,
    next_number: u64,
    reserved_bytes: usize,
    /// The reads and searches that run or wait.
    admitted: usize,
    /// The number of permits that exist.
    turns: usize,
    quota: Bucket,
}

impl Default for Readers {
    fn default() -> Self {
        Self { state: Mutex::default(), turns: Semaphore::new(0), repairs: Mutex::default() }
    }
}

/// A request's handle to a remote read.
#[derive(Debug)]
pub struct RemoteRead {
    readers: Arc<Readers>,
    key: Key,
    number: u64,
    outcome: watch::Receiver<Outcome>,
}

impl RemoteRead {
    /// The result; none while the read runs.
    pub fn result(&self) -> Outcome {
        // Check the task's end before reading its result: a task that has ended has sent any result it has.
        let has_ended = self.outcome.has_changed().is_err();
        let outcome = self.outcome.borrow().clone();
        if outcome.is_none() && has_ended {
            return Some(Err(ErrorCode::ReplicaNotAvailable));
        }
        outcome
    }

    /// Waits for the result.
    pub async fn ended(&self) {
        // An error means that the read task has ended without a result.
        let _ = self.outcome.clone().wait_for(Option::is_some).await;
    }

    /// Frees the result, because a response has it.
    pub fn release(&self) {
        self.readers.state.lock().remove(&self.key, self.number);
    }
}

impl State {
    fn remove(&mut self, key: &Key, number: u64) {
        if self.reads.get(key).is_some_and(|(current, _)| *current == number) {
            self.reads.remove(key);
        }
    }
}

/// A slot among the reads and searches that run or wait.
pub struct Admitted {
    readers: Arc<Readers>,
    tier: Arc<Tier>,
    is_running: bool,
}

impl Admitted {
    /// Runs `work` when it gets a permit.
    pub async fn run<T>(mut self, work: impl Future<Output = T>) -> T {
        let readers = self.readers.clone();
        // The semaphore is never closed.
        let _turn = readers.turns.acquire().await;
        let counts = &self.tier.metrics.tiering;
        counts.reader_queue.fetch_sub(1, Ordering::Relaxed);
        counts.readers_busy.fetch_add(1, Ordering::Relaxed);
        self.is_running = true;
        let done = work.await;
        drop(self);
        done
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.readers.state.lock().admitted -= 1;
        let counts = &self.tier.metrics.tiering;
        let count = if self.is_running { &counts.readers_busy } else { &counts.reader_queue };
        count.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The task of one read. Frees its reserved bytes however it ends.
struct Task {
    readers: Arc<Readers>,
    key: Key,
    number: u64,
    reserved_bytes: usize,
}

impl Drop for Task {
    fn drop(&mut self) {
        let mut state = self.readers.state.lock();
        state.remove(&self.key, self.number);
        state.reserved_bytes -= self.reserved_bytes;
    }
}

impl Readers {
    /// A slot for a read or a search; none if `remote.log.reader.max.pending.tasks` wait already.
    pub fn admit(self: &Arc<Self>, tier: &Arc<Tier>) -> Option<Admitted> {
        let config = tier.config.load();
        let turns = usize::try_from(config.remote_log_reader_threads()).unwrap_or(0).max(1);
        let waiting = usize::try_from(config.remote_log_reader_max_pending_tasks()).unwrap_or(0);
        let mut state = self.state.lock();

        // The number of permits follows `remote.log.reader.threads`, which may change.
        if turns > state.turns {
            self.turns.add_permits(turns - state.turns);
            state.turns = turns;
        } else {
            // Only free permits can be removed now; later calls remove those that are in use.
            state.turns -= self.turns.forget_permits(state.turns - turns);
        }

        if state.admitted >= turns + waiting {
            return None;
        }
        state.admitted += 1;
        tier.metrics.tiering.reader_queue.fetch_add(1, Ordering::Relaxed);
        Some(Admitted { readers: self.clone(), tier: tier.clone(), is_running: false })
    }

    /// The read that an earlier request has started for the same records.
    pub fn started(self: &Arc<Self>, remote: &Remote, order: &Order) -> Option<RemoteRead> {
        let key = order.key(remote);
        let (number, outcome) = self.state.lock().reads.get(&key)?.clone();
        Some(RemoteRead { readers: self.clone(), key, number, outcome })
    }

    /// Starts a read in a task of its own. If the quota or the other reads do not allow it, the
    /// error is the time in ms after which to try again.
    pub fn start(self: &Arc<Self>, remote: Remote, order: Order) -> Result<RemoteRead, Millis> {
        let tier = &remote.tier;
        let key = order.key(&remote);
        let throttle_ms = self.throttle_ms(tier);
        if throttle_ms > 0 {
            tier.metrics.tiering.fetch_throttled(throttle_ms, tier.clock.monotonic());
            return Err(throttle_ms);
        }
        // Take a place in the queue, unless `remote.log.reader.max.pending.tasks` reads wait
        // already.
        let admitted = self.admit(tier).ok_or(FULL_MS)?;

        // Reserve memory for the result, and register the read so that later requests find it.
        let reserved_bytes = order.max_bytes.max(RESERVED_BYTES_MIN);
        let (sender, outcome) = watch::channel(None);
        let mut state = self.state.lock();
        if state.reserved_bytes + reserved_bytes > RESERVED_BYTES_MAX {
            // Drop the results that nobody has taken, so that the next attempt finds room. Their
            // chunks are still in the cache.
            state.reads.retain(|_, (_, outcome)| outcome.borrow().is_none());
            drop(state);
            return Err(FULL_MS);
        }
        state.reserved_bytes += reserved_bytes;
        // The number tells this read from a later one with the same key.
        state.next_number += 1;
        let number = state.next_number;
        state.reads.insert(key, (number, outcome.clone()));
        drop(state);

        let task = Task { readers: self.clone(), key, number, reserved_bytes };
        task::spawn(task.run(admitted, remote, order, sender));
        Ok(RemoteRead { readers: self.clone(), key, number, outcome })
    }

    /// How long reads must pause for `remote.log.manager.fetch.max.bytes.per.second`. As in Kafka, the bytes of all
    /// windows but one may be read at once.
    fn throttle_ms(&self, tier: &Tier) -> Millis {
        let config = tier.config.load();
        let rate = config.remote_log_manager_fetch_max_bytes_per_second();
        let windows = Millis::from(config.remote_log_manager_fetch_quota_window_num()) - 1;
        let seconds = Millis::from(config.remote_log_manager_fetch_quota_window_size_seconds());
        let owed_ms =
            self.state.lock().quota.wait_ms(Fill::from_rate(rate, 0), tier.clock.monotonic());
        owed_ms - (windows * seconds).max(0).saturating_mul(1_000)
    }
}

impl Task {
    /// Waits for a permit, reads, and keeps the result for a while so that a request can take it.
    async fn run(
        mut self,
        admitted: Admitted,
        remote: Remote,
        order: Order,
        sender: watch::Sender<Outcome>,
    ) {
        let asked_at = Instant::now();
        let read = admitted.run(async {
            // The table of reads holds one receiver. If there is no other, the consumer has probably gone.
            let is_wanted = asked_at.elapsed() < KEPT || sender.receiver_count() > 1;
            if is_wanted { Some(self.read(&remote, order).await) } else { None }
        });
        let outcome = read.await;
        if let Some(result) = outcome {
            self.reserve_for(result.as_ref().map_or(0, |records| records.bytes.len()));
            sender.send_replace(Some(result));
            // Keep the read's result until a request takes it or the timeout expires.
            let _ = timeout(KEPT, sender.closed()).await;
        }
    }

    /// Counts the result with its real size: a first batch may be far larger than requested.
    fn reserve_for(&mut self, bytes: usize) {
        let bytes = bytes.max(RESERVED_BYTES_MIN);
        let mut state = self.readers.state.lock();
        state.reserved_bytes = state.reserved_bytes - self.reserved_bytes + bytes;
        self.reserved_bytes = bytes;
    }

    /// Reads, and counts the bytes for the metrics and the quota.
    async fn read(&self, remote: &Remote, order: Order) -> Result<Records, ErrorCode> {
        let tier = &remote.tier;
        let topic = &*remote.replica.name.topic;
        let counts = &tier.metrics.tiering;
        let began = tier.clock.monotonic();
        counts.count(topic, RemoteEvent::FetchRequest, 1);

        let reading = remote.read((order.from, order.up_to), order.max_bytes, order.read_committed);
        let result = timeout(READ_MAX, reading).await.unwrap_or_else(|_| {
            tracing::warn!(partition = %remote.replica.name, "a read from remote storage timed out");
            Err(ErrorCode::KafkaStorageError)
        });

        let now = tier.clock.monotonic();
        counts.read_took(now - began, now);
        match &result {
            Ok(Records { bytes, .. }) => {
                counts.count(topic, RemoteEvent::FetchBytes, bytes.len() as u64);
                let rate = tier.config.load().remote_log_manager_fetch_max_bytes_per_second();
                self.readers.state.lock().quota.spend(
                    bytes.len() as f64,
                    Fill::from_rate(rate, 0),
                    now,
                );
            }
            Err(_) => counts.count(topic, RemoteEvent::FetchError, 1),
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::Uuid;

    #[test]
    fn a_result_counts_with_its_real_size_until_its_task_ends() {
        let readers = Arc::new(Readers::default());
        readers.state.lock().reserved_bytes = RESERVED_BYTES_MIN;
        let id = TopicIdPartition { topic_id: Uuid::ONE, partition: 0 };
        let key = Key { id, leader_epoch: 0, from: 0, read_committed: false };
        let mut task =
            Task { readers: readers.clone(), key, number: 1, reserved_bytes: RESERVED_BYTES_MIN };
        task.reserve_for(1 << 20);
        assert_eq!(readers.state.lock().reserved_bytes, 1 << 20);
        drop(task);
        assert_eq!(readers.state.lock().reserved_bytes, 0);
    }
}
