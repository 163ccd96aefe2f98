//! Waiters for a partition to grow: long polls, followers, acknowledgements.
//!
//! A waiter first parks, and then looks at the offset once more, so that it misses no change in between. If nobody
//! waits, a change costs the writer one load. Timeouts are up to the waiter: it drops its guard.
//!
//! ```text
//! waiter                          writer
//! park: count += 1                offset := n
//! look: offset > beyond?          count > 0?  then wake whom it concerns
//! ```
//!
//! Waiter and writer use sequentially consistent atomics, so at least one sees the other, and no wake-up is lost. A
//! writer that has more urgent work first delays its wake-ups ([`Waiters::hold`]).

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

use crate::news::{Level, Signal};
use vltava_protocol::types::Offset;

/// One of the offsets of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watch {
    /// The log end offset: for followers.
    LogEnd,
    /// The high watermark: for acknowledgements, and consumers in `read_uncommitted`.
    HighWatermark,
    /// The last stable offset: for consumers in `read_committed`.
    LastStable,
}

/// The action when a waiter's offset is reached, or its partition changes.
pub enum Wake {
    /// Wakes this task, once.
    Task(Waker),
    /// Calls this with the new offset. The function must be quick, and must not call the log. True ends the waiting;
    /// false waits for the next change.
    Call(Box<dyn Fn(Offset) -> bool + Send + Sync>),
}

impl fmt::Debug for Wake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Task(_) => "Task",
            Self::Call(_) => "Call",
        })
    }
}

impl Wake {
    /// Returns whether the waiter stops waiting.
    fn wake(&self, offset: Offset) -> bool {
        match self {
            Self::Task(waker) => {
                waker.wake_by_ref();
                true
            }
            Self::Call(call) => call(offset),
        }
    }
}

/// The waiters for one watched offset, keyed by the offset that must be passed and by waiter id.
type Parked = BTreeMap<(Offset, u64), Wake>;

/// The waiters for each of the watched offsets, and the subscriptions.
#[derive(Debug, Default)]
struct Slots {
    log_end: Parked,
    high_watermark: Parked,
    last_stable: Parked,
    /// The subscriptions of [`crate::news`] with their ids, in ascending order.
    signals: Vec<(u64, Arc<Signal>)>,
    /// The next waiter id. Ids are never reused, so a guard that outlives its wait removes no other waiter.
    next_ticket: u64,
}

impl Slots {
    const fn parked_for(&mut self, watch: Watch) -> &mut Parked {
        match watch {
            Watch::LogEnd => &mut self.log_end,
            Watch::HighWatermark => &mut self.high_watermark,
            Watch::LastStable => &mut self.last_stable,
        }
    }
}

/// The waiters of one partition. A change only looks at those whose offset is passed.
#[derive(Debug, Default)]
pub struct Waiters {
    /// The number of waiters and subscriptions. The writer reads it before it takes the lock.
    count: AtomicUsize,
    /// Whether wake-ups are delayed.
    held: AtomicBool,
    slots: Mutex<Slots>,
}

/// Keeps a waiter parked until it is dropped.
#[derive(Debug)]
pub struct Guard {
    waiters: Arc<Waiters>,
    watch: Watch,
    /// The offset to be passed, and the waiter's id.
    key: (Offset, u64),
}

impl Guard {
    /// Whether this guard's waiter is still parked.
    pub fn is_parked(&self) -> bool {
        self.waiters.slots.lock().parked_for(self.watch).contains_key(&self.key)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.waiters.slots.lock().parked_for(self.watch).remove(&self.key).is_some() {
            self.waiters.count.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

impl Waiters {
    /// Parks until the watched offset is above `beyond`. The caller must look at the offset once more afterwards.
    pub fn park(self: &Arc<Self>, watch: Watch, beyond: Offset, wake: Wake) -> Guard {
        let mut slots = self.slots.lock();
        let key = (beyond, slots.next_ticket);
        slots.next_ticket += 1;
        slots.parked_for(watch).insert(key, wake);
        self.count.fetch_add(1, Ordering::SeqCst);
        Guard { waiters: self.clone(), watch, key }
    }

    /// Adds a subscription, and returns the id that removes it.
    pub(super) fn subscribe(&self, signal: Arc<Signal>) -> u64 {
        let mut slots = self.slots.lock();
        let ticket = slots.next_ticket;
        slots.next_ticket += 1;
        slots.signals.push((ticket, signal));
        self.count.fetch_add(1, Ordering::SeqCst);
        ticket
    }

    pub(super) fn unsubscribe(&self, ticket: u64) {
        let signals = &mut self.slots.lock().signals;
        if let Ok(index) = signals.binary_search_by_key(&ticket, |(ticket, _)| *ticket) {
            signals.remove(index);
            self.count.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Makes the subscribers read the partition again, because something other than its end offsets has changed. Wakes
    /// nobody.
    pub fn changed(&self) {
        if self.is_empty() {
            return;
        }
        for (_, signal) in &self.slots.lock().signals {
            signal.raise(Level::Routine);
        }
    }

    /// The number of waiters, with the subscribers that are waiting.
    pub fn len(&self) -> usize {
        let slots = self.slots.lock();
        let busy = slots.signals.iter().filter(|(_, signal)| !signal.is_awaited()).count();
        self.count.load(Ordering::SeqCst) - busy
    }

    /// Whether there are neither waiters nor subscriptions.
    pub fn is_empty(&self) -> bool {
        self.count.load(Ordering::SeqCst) == 0
    }

    /// Delays the wake-ups of [`Waiters::moved`]. The writer, which alone moves offsets, wakes the waiters after
    /// [`Waiters::release`].
    pub(super) fn hold(&self) {
        self.held.store(true, Ordering::SeqCst);
    }

    /// Ends the delay of [`Waiters::hold`].
    pub(super) fn release(&self) {
        self.held.store(false, Ordering::SeqCst);
    }

    /// Wakes the waiters for the watched offset, which is `offset` now.
    pub fn moved(&self, watch: Watch, offset: Offset) {
        if self.is_empty() || self.held.load(Ordering::SeqCst) {
            return;
        }

        let mut slots = self.slots.lock();
        for (_, signal) in &slots.signals {
            signal.moved(watch, offset);
        }
        let woken = wake(slots.parked_for(watch), ..(offset, 0), offset);
        self.count.fetch_sub(woken, Ordering::SeqCst);
    }

    /// Wakes the tasks that wait for the watched offset, although it has not moved. Functions ([`Wake::Call`]) keep
    /// waiting.
    pub fn wake_tasks(&self, watch: Watch) {
        if self.is_empty() {
            return;
        }

        let mut slots = self.slots.lock();
        for (_, signal) in slots.signals.iter().filter(|(_, signal)| signal.watch == watch) {
            signal.raise(Level::Urgent);
        }

        let parked = slots.parked_for(watch);
        let before = parked.len();
        parked.retain(|_, wake| match wake {
            Wake::Task(waker) => {
                waker.wake_by_ref();
                false
            }
            Wake::Call(_) => true,
        });
        self.count.fetch_sub(before - parked.len(), Ordering::SeqCst);
    }

    /// Wakes all waiters, because the partition has another leader, or is gone.
    pub fn wake_all(&self) {
        if self.is_empty() {
            return;
        }

        let mut slots = self.slots.lock();
        for (_, signal) in &slots.signals {
            signal.raise(Level::Urgent);
        }
        for watch in [Watch::LogEnd, Watch::HighWatermark, Watch::LastStable] {
            let woken = wake(slots.parked_for(watch), .., -1);
            self.count.fetch_sub(woken, Ordering::SeqCst);
        }
    }
}

/// Wakes the waiters within a key range, removes those that stop waiting, and returns how many it removed.
fn wake(parked: &mut Parked, passed: impl RangeBounds<(Offset, u64)>, offset: Offset) -> usize {
    if parked.is_empty() {
        return 0;
    }

    let mut finished = Vec::new();
    for (key, waiter) in parked.range(passed) {
        if waiter.wake(offset) {
            finished.push(*key);
        }
    }
    for key in &finished {
        parked.remove(key);
    }
    finished.len()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicI64;

    use super::*;

    fn counter() -> (Arc<AtomicI64>, Wake) {
        let seen = Arc::new(AtomicI64::new(0));
        let inside = seen.clone();
        let wake = Wake::Call(Box::new(move |offset| {
            inside.store(offset, Ordering::SeqCst);
            offset >= 10
        }));
        (seen, wake)
    }

    #[test]
    fn waiters_wake_when_their_offset_is_passed() {
        let waiters = Arc::new(Waiters::default());
        let (seen, wake) = counter();
        let guard = waiters.park(Watch::HighWatermark, 5, wake);
        waiters.moved(Watch::LogEnd, 100);
        waiters.moved(Watch::HighWatermark, 5);
        assert_eq!(seen.load(Ordering::SeqCst), 0);
        waiters.moved(Watch::HighWatermark, 6);
        assert_eq!((seen.load(Ordering::SeqCst), waiters.len()), (6, 1));
        assert!(guard.is_parked());
        waiters.moved(Watch::HighWatermark, 12);
        assert_eq!((seen.load(Ordering::SeqCst), waiters.len()), (12, 0));
        assert!(!guard.is_parked());
        drop(guard);
        assert!(waiters.is_empty());
    }

    #[test]
    fn dropping_the_guard_removes_the_waiter() {
        let waiters = Arc::new(Waiters::default());
        let guards: Vec<_> = (0..10)
            .map(|_| waiters.park(Watch::LogEnd, 0, Wake::Task(Waker::noop().clone())))
            .collect();
        assert_eq!(waiters.len(), 10);
        drop(guards);
        assert!(waiters.is_empty());
        let (seen, wake) = counter();
        let _guard = waiters.park(Watch::LogEnd, 0, wake);
        assert_eq!(waiters.slots.lock().log_end.len(), 1);
        waiters.wake_all();
        assert_eq!((seen.load(Ordering::SeqCst), waiters.len()), (-1, 1));
    }

    #[test]
    fn a_move_calls_only_waiters_whose_offset_is_passed() {
        let waiters = Arc::new(Waiters::default());
        let asked = Arc::new(Mutex::new(Vec::new()));
        let park = |watch, beyond| {
            let asked = asked.clone();
            let call = move |_| {
                asked.lock().push((watch, beyond));
                true
            };
            waiters.park(watch, beyond, Wake::Call(Box::new(call)))
        };
        let ends = Watch::LogEnd;
        let committed = Watch::HighWatermark;
        let guards =
            [(ends, 7), (ends, 3), (committed, 3), (ends, 8), (ends, 3)].map(|(w, at)| park(w, at));
        waiters.moved(ends, 8);
        assert_eq!(*asked.lock(), [(ends, 3), (ends, 3), (ends, 7)]);
        assert_eq!(waiters.len(), 2);
        assert_eq!(guards.map(|guard| guard.is_parked()), [false, false, true, true, false]);
        assert!(waiters.is_empty());
    }
}
