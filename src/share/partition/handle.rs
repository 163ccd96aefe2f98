//! One share partition, as the handlers of requests see it: a state machine behind a lock.
//!
//! Requests of all connections use it at once, so a fetch needs no other thread. No method keeps the lock while it
//! waits. Separate tasks expire the locks of silent members (`timing`), write changes to the share coordinator
//! (`writes`), and write dead letters (`dead_lettering`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::dead_lettering::Obstacle;
use super::dependencies::Dependencies;
use super::line::WaitingRequests;
use super::machine::{DeadLetter, Machine};
pub use super::request::{AcknowledgementBatch, AcquireLimits, FetchedBatch};
use super::rule::Committed;
use super::runs::Span;
use super::selection::{BatchFacts, Facts, Selection};
use super::settings::{DeliverySettings, LiveSettings};
use super::writes::Writes;
use vltava_log::view::PartitionView;
use vltava_log::waiters::Watch;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset, TopicPartition};
use vltava_protocol::wire::messages::share_fetch::AcquiredRecords;
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::task;

/// The delivery state of one partition for one share group, valid until another broker takes it over.
pub struct SharePartition {
    pub(super) group: Arc<str>,
    pub(super) replica: Arc<Replica>,
    /// The view of the partition's log, which stays the same object even if the log is reopened.
    pub(super) view: Arc<PartitionView>,
    /// The leader epoch in which the state was last read from the share coordinator. A read in a later epoch fences
    /// this share partition.
    pub(super) state_read_epoch: AtomicI32,
    /// The epoch of the state in the share coordinator. Setting the group's offsets begins a new one.
    pub(super) state_epoch: i32,
    pub(super) node: Arc<Dependencies>,
    pub(super) settings: LiveSettings,
    pub(super) state: Mutex<SharedState>,
    /// The requests that wait for records.
    pub(super) line: WaitingRequests,
    /// Wakes the task that expires locks, when a new lock expires earlier than all others.
    pub(super) earlier_expiry: Notify,
    /// The leader epoch in which the share partition delivers records. The sign bit is set while it delivers none,
    /// because its state may be stale.
    pub(super) delivery_epoch: AtomicI32,
    /// Whether the share partition was replaced, by another leader or by a newly initialized state.
    pub(super) has_ended: AtomicBool,
    /// The number of records whose locks have expired.
    pub(super) lock_timeouts: AtomicU64,
}

/// The part of a share partition that is behind its lock.
pub(super) struct SharedState {
    pub(super) machine: Machine,
    pub(super) writes: Writes,
    /// The keys, priorities and due times of the records in flight, if the group uses delays, ordering or filters.
    facts: Facts,
    /// The time until which the task that expires locks and delays sleeps; none without such a task.
    pub(super) timed: Option<Millis>,
    /// The records whose dead letters must be written.
    pub(super) letters: Vec<DeadLetter>,
    /// Whether a task is writing the dead letters.
    pub(super) has_writer_of_letters: bool,
    /// Why the last attempt to write them has failed, if it has.
    pub(super) obstacle_to_letters: Option<Obstacle>,
}

impl SharedState {
    pub(super) fn new(machine: Machine, writes: Writes) -> Mutex<Self> {
        Mutex::new(Self {
            machine,
            writes,
            facts: Facts::default(),
            timed: None,
            letters: Vec::new(),
            has_writer_of_letters: false,
            obstacle_to_letters: None,
        })
    }

    /// Whether there is unfinished work that a newly opened share partition would not know of.
    fn is_busy(&self) -> bool {
        let has_timer = self.machine.runs.next_end().is_some();
        has_timer || self.has_writer_of_letters || self.writes.is_busy()
    }
}

/// A guard that ends the share partition if one of its tasks is dropped unfinished.
struct Running(Option<Arc<SharePartition>>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(partition) = &self.0 {
            partition.end();
        }
    }
}

/// The current counts of a share partition, for its metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The records from the first to the last one in flight.
    pub records: u64,
    /// The batches in flight.
    pub batches: u64,
    /// The records whose locks have expired since this broker became the partition's leader.
    pub lock_timeouts: u64,
}

impl SharePartition {
    pub fn group(&self) -> &str {
        &self.group
    }

    pub fn name(&self) -> &TopicPartition {
        &self.replica.name
    }

    /// The current counts, for the metrics.
    pub fn counts(&self) -> Counts {
        let state = self.state.lock();
        Counts {
            records: u64::try_from(state.machine.in_flight()).unwrap_or(0),
            batches: state.machine.runs.batches(),
            lock_timeouts: self.lock_timeouts.load(Ordering::Relaxed),
        }
    }

    /// The offset at which to read for the next acquisition. None while the in-flight limit is reached.
    pub fn next_fetch_offset(self: &Arc<Self>) -> Option<Offset> {
        let (state, _, settings) = self.lock_state();
        let next = state.machine.next_fetch_offset(&settings);
        self.line.set_full(next.is_none());
        if next.is_none() || self.is_over() { None } else { next }
    }

    /// Whether the group is done with all records below `end`, and has acquired no later ones. Then only new records,
    /// or another leader, can give it anything to do.
    pub fn is_done_up_to(self: &Arc<Self>, end: Offset) -> bool {
        let (state, ..) = self.lock_state();
        state.machine.is_done_up_to(end) && !self.is_over()
    }

    /// How many records from `first` to `last` are available, if the log has all of them.
    pub fn available(&self, first: Offset, last: Offset) -> usize {
        let count = self.state.lock().machine.available(Span::new(first, last));
        usize::try_from(count).unwrap_or(0)
    }

    /// The first offset from which no record was ever acquired.
    pub fn first_untouched_offset(&self) -> Offset {
        self.state.lock().machine.next
    }

    /// Acquires records of the batches that were read at `order.from`. Returns ranges with their delivery counts, as
    /// ShareFetch answers them; none if others have acquired them in the meantime.
    pub fn acquire(
        self: &Arc<Self>,
        member: &str,
        fetched: &[FetchedBatch],
        order: &AcquireLimits,
    ) -> Vec<AcquiredRecords> {
        let (mut state, now, settings) = self.lock_state();
        if self.is_over() {
            return Vec::new();
        }

        let rule = Committed(fetched);
        let acquired = state.machine.acquire(member, fetched, order, &rule, now, &settings);
        // Drops old per-record data, left over if the group used delays, ordering or filters earlier.
        let start = state.machine.start;
        state.facts.forget_before(start);
        self.schedule_expiry(&mut state);
        self.write_progress_later(&mut state);
        acquired
    }

    /// The group's delay, ordering and filter settings. If it has any, [`SharePartition::select`] acquires records.
    pub fn selection(&self) -> Option<Arc<Selection>> {
        self.settings.selection(&self.node, &self.group)
    }

    /// How many records may be in flight.
    pub fn in_flight_max(&self) -> usize {
        let settings = self.settings.now(&self.node, &self.group);
        usize::try_from(settings.in_flight_max).unwrap_or(0)
    }

    /// The clock by which records become due.
    pub fn clock(&self) -> &Clock {
        &self.node.clock
    }

    /// For each batch, whether its records must be inspected before [`SharePartition::select`].
    pub fn needs_inspection(&self, fetched: &[FetchedBatch]) -> Vec<bool> {
        let state = self.state.lock();
        fetched.iter().map(|batch| !batch.is_aborted && !state.facts.have(batch.base)).collect()
    }

    /// Acquires records of the `fetched` batches for a group that delays, orders or filters its records.
    /// Returns their ranges with the delivery counts.
    ///
    /// `facts` has the key, priority, due time and filter result of each record, for the batches that
    /// have not been inspected before. They are remembered for as long as the records are in flight.
    pub fn select(
        self: &Arc<Self>,
        member: &str,
        fetched: &[FetchedBatch],
        facts: Vec<BatchFacts>,
        limits: &AcquireLimits,
    ) -> Vec<AcquiredRecords> {
        let (mut state, now, settings) = self.lock_state();
        // Deliver nothing if another leader, or a new state, may have replaced this share
        // partition.
        if self.is_over() {
            return Vec::new();
        }

        let SharedState { machine, facts: all_facts, .. } = &mut *state;
        all_facts.add(facts);
        // Nobody gets the records of aborted transactions, so their batches are noted as empty.
        let aborted = fetched.iter().filter(|batch| batch.is_aborted);
        all_facts.add(aborted.map(|batch| BatchFacts::nothing(Span::new(batch.base, batch.last))));

        let acquired = machine.select(member, fetched, limits, all_facts, now, &settings);
        all_facts.forget_before(machine.start);

        // Start the timer for the new locks, and tell the share coordinator of filtered records.
        self.schedule_expiry(&mut state);
        self.write_progress_later(&mut state);
        acquired
    }

    /// Applies acknowledgements, all or none. Answers when the share coordinator has stored them.
    ///
    /// # Errors
    /// `INVALID_RECORD_STATE` for records that the member does not hold, `INVALID_REQUEST` for ranges that make no
    /// sense, and errors of the share coordinator.
    pub async fn acknowledge(
        self: &Arc<Self>,
        member: &str,
        batches: &[AcknowledgementBatch],
    ) -> Result<(), ErrorCode> {
        let stored = {
            let (mut state, now, settings) = self.lock_state();
            let changes = state.machine.acknowledge(member, batches, now, &settings)?;
            self.store_acknowledgements(&mut state, changes)
        };
        stored.await
    }

    /// Releases all records that the member holds: its session has ended, or it has left. Others may have them at once.
    pub fn release(self: &Arc<Self>, member: &str) {
        let (mut state, now, settings) = self.lock_state();
        let before = state.machine.next_fetch_offset(&settings);
        let freed = state.machine.release(member, &settings);
        self.settle(&mut state, freed, now, &settings);
        self.wake_if_available(before, &state, &settings);
    }

    /// Resolves when there may be records for the caller: new ones up to the end that `watch` names, or others that are
    /// available again. The caller must poll it once before it looks for records. With `is_eager` any record is enough,
    /// and an event wakes only one such caller, which must [wake the next](Self::pass_on) if it leaves records.
    pub fn wait(&self, watch: Watch, is_eager: bool) -> impl Future<Output = ()> + '_ {
        self.line.follow(&self.view, watch);
        self.line.wait(is_eager)
    }

    /// Wakes the next caller of [`SharePartition::wait`] if there are more records.
    pub fn wake_next_waiter(self: &Arc<Self>, watch: Watch) {
        if !self.line.is_empty()
            && let Some(next) = self.next_fetch_offset()
            && self.view.offset(watch) > next
        {
            self.line.wake();
        }
    }

    /// Whether [`SharePartition::end`] was called.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Whether this broker leads the partition, and has the current state. Another one may have led in between.
    pub(super) fn leads(&self) -> bool {
        !self.has_ended() && self.replica.check_reader(NONE, false).is_ok()
    }

    /// Whether the share partition has stopped delivering: another leader or a new state may have replaced it.
    pub(crate) fn is_over(&self) -> bool {
        let delivery_epoch = self.delivery_epoch.load(Ordering::Acquire);
        self.has_ended() || self.replica.check_reader(NONE, false) != Ok(delivery_epoch)
    }

    /// Stops delivering records until the state is confirmed to be current.
    pub(super) fn suspend(&self) {
        self.delivery_epoch.fetch_or(LeaderEpoch::MIN, Ordering::AcqRel);
    }

    /// Whether the state may be stale.
    pub(super) fn is_suspended(&self) -> bool {
        self.delivery_epoch.load(Ordering::Acquire) < 0
    }

    /// The last leader epoch in which this share partition delivered records.
    pub(super) fn last_epoch(&self) -> LeaderEpoch {
        self.delivery_epoch.load(Ordering::Acquire) & LeaderEpoch::MAX
    }

    /// Resumes delivery in a new leader epoch.
    pub(super) fn resume(self: &Arc<Self>, leader_epoch: LeaderEpoch) {
        self.delivery_epoch.store(leader_epoch, Ordering::Release);
        let (mut state, ..) = self.lock_state();
        self.schedule_expiry(&mut state);
        self.write_missed_later(&mut state);
    }

    /// Whether there is unfinished work that a newly opened share partition would not know of.
    pub(super) fn is_busy(&self) -> bool {
        self.state.lock().is_busy()
    }

    /// Ends this share partition. The next request reopens it.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.state.lock().writes.clear();
        self.earlier_expiry.notify_one();
        self.line.end();
    }

    /// Runs a task of this share partition. If the task panics, it is unknown which of its changes were made, so the
    /// next request reads the state again.
    pub(super) fn run(self: &Arc<Self>, task: impl Future<Output = ()> + 'static) {
        let mut running = Running(Some(self.clone()));
        task::spawn(async move {
            task.await;
            drop(running.0.take());
        });
    }

    /// Locks the state, expires due locks, and drops the records that the log has deleted. Also
    /// returns the monotonic time and the group's settings, for the caller's decision.
    pub(super) fn lock_state(
        self: &Arc<Self>,
    ) -> (MutexGuard<'_, SharedState>, Millis, DeliverySettings) {
        let now = self.node.clock.monotonic();
        let settings = self.settings.now(&self.node, &self.group);
        let mut state = self.state.lock();
        self.expire_due(&mut state, now, &settings);
        (state, now, settings)
    }

    /// Wakes a waiting request if a change has made records available. `before` is the next fetch
    /// offset from before the change. Most acknowledgements change nothing for other members.
    pub(super) fn wake_if_available(
        &self,
        before: Option<Offset>,
        state: &SharedState,
        settings: &DeliverySettings,
    ) {
        let after = state.machine.next_fetch_offset(settings);
        self.line.set_full(after.is_none());
        let is_earlier = after.is_some_and(|after| before.is_none_or(|before| after < before));
        // Delivery settings such as key order may have held back records until earlier ones were done.
        if is_earlier || settings.has_selection {
            self.line.wake();
        }
    }
}
