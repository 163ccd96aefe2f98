//! The requests that wait for records of a share partition.
//!
//! Thousands of requests may wait, but a record goes to only one. So an event wakes only the longest waiter, which
//! wakes the next if it leaves records behind ([`SharePartition::wake_next_waiter`]). If a request is dropped after it
//! was woken, the next one is woken in its place.
//!
//! [`SharePartition::wake_next_waiter`]: super::handle::SharePartition::pass_on

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use vltava_log::view::PartitionView;
use vltava_log::waiters::{Guard, Wake, Watch};

#[derive(Default)]
pub(super) struct WaitingRequests {
    queues: Arc<Queues>,
    /// The registration that wakes the requests when the log grows.
    log: Mutex<Option<(Watch, Guard)>>,
}

#[derive(Default)]
struct Queues {
    /// Wakes one of the waiting requests that a single record satisfies.
    eager: Notify,
    /// Requests that wait for more data. Each event wakes all of them, because it is not known which has enough.
    patient: Notify,
    /// The number of waiting requests, on `eager` and `patient` together.
    waiting: AtomicUsize,
    /// Whether new records cannot be acquired, because the in-flight limit is reached.
    is_full: AtomicBool,
}

impl Queues {
    fn wake(&self) {
        // A request counts itself before it looks for records, so either it is woken here or it finds them itself.
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.eager.notify_one();
            self.patient.notify_waiters();
        }
    }

    fn wake_all(&self) {
        self.eager.notify_waiters();
        self.patient.notify_waiters();
    }
}

/// Counts a request as long as it waits.
struct Counted<'a>(&'a AtomicUsize);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl WaitingRequests {
    /// Resolves at the next event that is for the caller. It must be polled once before the caller looks for records.
    pub(super) fn wait(&self, is_eager: bool) -> impl Future<Output = ()> + '_ {
        let queues = &*self.queues;
        queues.waiting.fetch_add(1, Ordering::SeqCst);
        let counted = Counted(&queues.waiting);
        let woken = if is_eager { queues.eager.notified() } else { queues.patient.notified() };
        async move {
            let _counted = counted;
            woken.await;
        }
    }

    /// Makes each growth of the log wake waiting requests. `watch` is the log offset up to which the group may read.
    pub(super) fn follow(&self, view: &PartitionView, watch: Watch) {
        let mut log = self.log.lock();
        // The watch must be renewed after a leader change, which wakes and removes all watches.
        if log.as_ref().is_some_and(|(current, guard)| *current == watch && guard.is_parked()) {
            return;
        }

        let queues = self.queues.clone();
        let wake = Wake::Call(Box::new(move |end| {
            // The watched end offset is negative after a leader change.
            match end {
                0.. if queues.is_full.load(Ordering::SeqCst) => {}
                0.. => queues.wake(),
                _ => queues.wake_all(),
            }
            end < 0
        }));
        *log = Some((watch, view.waiters().park(watch, view.offset(watch), wake)));
    }

    /// Sets whether growth of the log is ignored for now. The caller holds the lock of the share partition.
    pub(super) fn set_full(&self, is_full: bool) {
        self.queues.is_full.store(is_full, Ordering::SeqCst);
    }

    /// Whether nobody waits.
    pub(super) fn is_empty(&self) -> bool {
        self.queues.waiting.load(Ordering::SeqCst) == 0
    }

    /// Signals that records are available again.
    pub(super) fn wake(&self) {
        self.queues.wake();
    }

    /// Wakes all waiting requests, because the share partition has ended.
    pub(super) fn end(&self) {
        self.log.lock().take();
        self.queues.wake_all();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::{Pin, pin};
    use std::task::Poll;

    use super::*;

    async fn is_woken(waiting: Pin<&mut impl Future<Output = ()>>) -> bool {
        let mut waiting = waiting;
        poll_fn(|cx| Poll::Ready(waiting.as_mut().poll(cx).is_ready())).await
    }

    #[tokio::test]
    async fn an_event_wakes_one_request_and_skips_dropped_ones() {
        let line = WaitingRequests::default();
        line.wake();
        let mut second = pin!(line.wait(true));
        {
            let mut first = pin!(line.wait(true));
            assert!(!is_woken(first.as_mut()).await, "nobody waited at the first event");
            assert!(!is_woken(second.as_mut()).await);
            line.wake();
            assert!(!is_woken(second.as_mut()).await, "the event is for the first one");
        }
        assert!(is_woken(second.as_mut()).await, "the first one is gone");
        let mut some = pin!(line.wait(false));
        let mut others = pin!(line.wait(false));
        assert!(!is_woken(some.as_mut()).await && !is_woken(others.as_mut()).await);
        line.wake();
        assert!(is_woken(some.as_mut()).await && is_woken(others.as_mut()).await);
    }
}
