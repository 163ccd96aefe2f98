//! In a simulation, wakes tasks in an order that repeats. Does nothing elsewhere.
//!
//! Tokio wakes the tasks that watch one value in a random order, which takes no seed, and so does a hash map that drops
//! its channels. So the tasks that one poll has woken are collected, and are woken at its end, the oldest first.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use vltava_protocol::random;

type Boxed<T> = Pin<Box<dyn Future<Output = T>>>;

thread_local! {
    static NEXT_NUMBER: Cell<u64> = const { Cell::new(0) };
    /// The tasks that were woken within [`in_order`].
    static WOKEN: RefCell<Option<Vec<Arc<Task>>>> = const { RefCell::new(None) };
}

/// A task's waker. Tasks are numbered in the order of their first poll.
struct Task {
    number: u64,
    waker: Waker,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        let is_collected = WOKEN.try_with(|woken| match &mut *woken.borrow_mut() {
            Some(tasks) => {
                tasks.push(self.clone());
                true
            }
            None => false,
        });
        if is_collected != Ok(true) {
            self.waker.wake_by_ref();
        }
    }
}

/// Wakes the collected tasks when it is dropped, so also after a panic.
struct Collecting;

impl Drop for Collecting {
    fn drop(&mut self) {
        let mut woken = WOKEN.take().unwrap_or_default();
        woken.sort_unstable_by_key(|task| task.number);
        for task in &woken {
            task.waker.wake_by_ref();
        }
    }
}

/// Orders the wake-ups of `work`. A task from [`crate::task::spawn`] need not call this.
pub fn in_order<T>(work: impl FnOnce() -> T) -> T {
    // An outer call is collecting already, or the thread is ending.
    if WOKEN.try_with(|woken| woken.borrow().is_none()) != Ok(true) {
        return work();
    }
    WOKEN.set(Some(Vec::new()));
    let _collecting = Collecting;
    work()
}

/// A future whose polls, and whose drop, run [`in_order`].
struct Ordered<T> {
    /// None once it is dropped.
    future: Option<Boxed<T>>,
    waker: Option<Waker>,
}

/// Lets a task take part, if this thread runs a simulation.
pub(crate) fn ordered<T: 'static>(future: Boxed<T>) -> Boxed<T> {
    match random::seeded(|_| ()) {
        Some(()) => Box::pin(Ordered { future: Some(future), waker: None }),
        None => future,
    }
}

impl<T> Future for Ordered<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let Self { future: Some(future), waker } = self.get_mut() else { return Poll::Pending };
        let waker = waker.get_or_insert_with(|| {
            let number = NEXT_NUMBER.replace(NEXT_NUMBER.get() + 1);
            Arc::new(Task { number, waker: cx.waker().clone() }).into()
        });
        in_order(|| future.as_mut().poll(&mut Context::from_waker(waker)))
    }
}

impl<T> Drop for Ordered<T> {
    fn drop(&mut self) {
        in_order(|| self.future = None);
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::task;

    #[test]
    fn the_watchers_of_a_value_wake_in_the_order_of_their_start() {
        random::seed_thread(0);
        let order = Rc::new(RefCell::new(Vec::new()));
        actix_rt::System::new().block_on(async {
            let sender = tokio::sync::watch::Sender::new(());
            let watchers = Vec::from_iter((0..20).map(|number| {
                let mut receiver = sender.subscribe();
                let order = order.clone();
                task::spawn(async move {
                    receiver.changed().await.unwrap();
                    order.borrow_mut().push(number);
                })
            }));
            task::spawn(async move { sender.send_replace(()) }).await.unwrap();
            for watcher in watchers {
                watcher.await.unwrap();
            }
        });
        assert_eq!(order.take(), Vec::from_iter(0..20));
    }
}
