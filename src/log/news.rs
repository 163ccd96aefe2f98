//! Tells a reader of many partitions which of them have changed, so that it need not look at the others.
//!
//! The reader has one [`News`], and a [`Subscription`] for each partition. A change puts the partition's number on a
//! list, once until the reader has read it again. New records also wake the reader; other changes wait for its next
//! read.
//!
//! ```text
//! reader                          writer
//! begin_read: level := none       offset := n
//! reads the offset                level := urgent; if it was lower: list the partition, wake the reader
//! ```
//!
//! Writer and reader use sequentially consistent atomics: the reader sees the new offset, or is notified again.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU8, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use crate::waiters::{Waiters, Watch};
use vltava_protocol::types::Offset;

/// The number that a reader has given one of its partitions.
pub type Slot = u32;

/// The partitions of one reader that have changed.
#[derive(Debug, Default)]
pub struct News(Mutex<Listed>);

/// The changed partitions by the level of their change, and the reader's waker while it waits.
#[derive(Debug, Default)]
struct Listed {
    routine: Vec<Slot>,
    urgent: Vec<Slot>,
    waker: Option<Waker>,
}

impl News {
    /// Calls `each` with the partitions that have changes of level `least` or higher, and removes them from the list.
    pub fn take(&self, least: Level, mut each: impl FnMut(Slot)) {
        let mut listed = self.0.lock();
        listed.waker = None;
        listed.urgent.drain(..).for_each(&mut each);
        if least == Level::Routine {
            listed.routine.drain(..).for_each(each);
        }
    }

    /// Ready when a partition has an urgent change that was not taken yet.
    pub fn poll_urgent(&self, cx: &Context<'_>) -> Poll<()> {
        let mut listed = self.0.lock();
        if !listed.urgent.is_empty() {
            return Poll::Ready(());
        }
        listed.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Adds a partition to the list of changed ones, and wakes the reader.
    pub fn wake(&self, slot: Slot) {
        self.list(slot, Level::Urgent);
    }

    /// Adds a partition to the list for `level`. An urgent change wakes the reader.
    fn list(&self, slot: Slot, level: Level) {
        let mut listed = self.0.lock();
        if level == Level::Routine {
            listed.routine.push(slot);
            return;
        }

        listed.urgent.push(slot);
        let waker = listed.waker.take();
        drop(listed);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The urgency of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// The change can wait for the next response that is sent anyway.
    Routine = 1,
    /// The change may end the reader's wait.
    Urgent = 2,
}

/// The partition's side of a subscription.
#[derive(Debug)]
pub(super) struct Signal {
    news: Arc<News>,
    slot: Slot,
    pub(super) watch: Watch,
    /// The watched offset as the reader has last seen it.
    seen: AtomicI64,
    /// The highest [`Level`] since the reader's last read; 0 for none.
    level: AtomicU8,
}

impl Signal {
    /// Whether the reader is waiting for an urgent change.
    pub(super) fn is_awaited(&self) -> bool {
        self.news.0.lock().waker.is_some()
    }

    /// Lists the partition, unless it is listed with this level or a higher one already.
    pub(super) fn raise(&self, level: Level) {
        if self.level.fetch_max(level as u8, Ordering::SeqCst) < level as u8 {
            self.news.list(self.slot, level);
        }
    }

    /// Signals that the partition's offset `watch` has moved to `offset`.
    pub(super) fn moved(&self, watch: Watch, offset: Offset) {
        if watch == self.watch {
            if offset != self.seen.load(Ordering::SeqCst) {
                self.raise(Level::Urgent);
            }
        } else if watch == Watch::HighWatermark {
            self.raise(Level::Routine);
        }
    }
}

/// Reports the changes of one partition to a reader, until it is dropped. It keeps no file open.
#[derive(Debug)]
pub struct Subscription {
    waiters: Arc<Waiters>,
    ticket: u64,
    signal: Arc<Signal>,
}

impl Subscription {
    /// Lists the changes of the partition with these `waiters` in `news`, as `slot`. Growth of `watch` is urgent.
    pub fn new(waiters: &Arc<Waiters>, watch: Watch, news: &Arc<News>, slot: Slot) -> Self {
        let seen = AtomicI64::new(Offset::MIN);
        let level = AtomicU8::new(0);
        let signal = Arc::new(Signal { news: news.clone(), slot, watch, seen, level });
        Self { waiters: waiters.clone(), ticket: waiters.subscribe(signal.clone()), signal }
    }

    /// Whether this subscription is for these `waiters` and `watch`. A topic may be recreated under its name.
    pub fn is_for(&self, waiters: &Arc<Waiters>, watch: Watch) -> bool {
        Arc::ptr_eq(&self.waiters, waiters) && self.signal.watch == watch
    }

    /// Whether the partition has had changes of this level or a higher one since [`Subscription::begin_read`].
    pub fn has_changed(&self, least: Level) -> bool {
        self.signal.level.load(Ordering::SeqCst) >= least as u8
    }

    /// Called before the partition is read, so that later changes are reported again.
    pub fn begin_read(&self) {
        self.signal.seen.store(Offset::MIN, Ordering::SeqCst);
        self.signal.level.store(0, Ordering::SeqCst);
    }

    /// Called after a read that has found the watched offset at `seen`.
    pub fn end_read(&self, seen: Offset) {
        self.signal.seen.store(seen, Ordering::SeqCst);
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.waiters.unsubscribe(self.ticket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(news: &News, least: Level) -> Vec<Slot> {
        let mut slots = Vec::new();
        news.take(least, |slot| slots.push(slot));
        slots
    }

    fn is_urgent(news: &News) -> bool {
        news.poll_urgent(&Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn a_partition_is_listed_once_until_it_is_read_again() {
        let waiters = Arc::<Waiters>::default();
        let news = Arc::<News>::default();
        let subscription = Subscription::new(&waiters, Watch::HighWatermark, &news, 7);
        subscription.end_read(5);
        waiters.moved(Watch::LogEnd, 9);
        waiters.moved(Watch::HighWatermark, 5);
        assert!(
            !subscription.has_changed(Level::Routine) && taken(&news, Level::Routine).is_empty()
        );
        (6..9).for_each(|offset| waiters.moved(Watch::HighWatermark, offset));
        assert!(is_urgent(&news));
        assert_eq!((taken(&news, Level::Routine), is_urgent(&news)), (vec![7], false));
        subscription.begin_read();
        waiters.moved(Watch::HighWatermark, 9);
        assert_eq!(taken(&news, Level::Routine), [7], "a change during the read");
        subscription.begin_read();
        drop(subscription);
        waiters.wake_all();
        assert!(taken(&news, Level::Routine).is_empty());
    }

    #[test]
    fn a_follower_is_woken_by_records_and_not_by_the_high_watermark() {
        let waiters = Arc::<Waiters>::default();
        let news = Arc::<News>::default();
        let subscription = Subscription::new(&waiters, Watch::LogEnd, &news, 0);
        subscription.end_read(5);
        waiters.moved(Watch::HighWatermark, 5);
        assert!(subscription.has_changed(Level::Routine) && !is_urgent(&news));
        assert_eq!((taken(&news, Level::Urgent), taken(&news, Level::Routine)), (vec![], vec![0]));
        waiters.moved(Watch::LogEnd, 6);
        assert!(is_urgent(&news));
    }
}
