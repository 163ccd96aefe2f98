//! Wakes the tasks of another thread in groups. Carries no data: actors keep their mailboxes.
//!
//! Waking a thread costs two system calls and often a context switch, after which it handles one
//! partition and sleeps again. So a thread that has called [`start`] only lists the [`relayed`]
//! tasks that it wakes elsewhere, in the inboxes of their threads. When it has run its own ready
//! tasks, it wakes each of those threads once. All other threads wake tasks at once.
//!
//! Each thread remembers for itself whom it must wake. So one that hangs in a disk holds back no other's wake-ups.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::wake_order;

/// After this time a busy thread wakes the others between two tasks.
const DELAY_MAX: Duration = Duration::from_micros(250);
/// Copying this many bytes takes several times as long as waking a thread.
const LONG_COPY_BYTES: usize = 128 << 10;

thread_local! {
    static RELAY: RefCell<Option<Relay>> = const { RefCell::new(None) };
}

/// The woken tasks of one thread. A task is listed once at most.
#[derive(Default)]
struct Inbox {
    tasks: Mutex<Vec<Arc<Task>>>,
    filled: Notify,
}

/// A relayed task, as its wakers see it.
struct Task {
    waker: Waker,
    /// The inbox of the thread that runs the task.
    inbox: Arc<Inbox>,
    is_listed: AtomicBool,
}

/// The state of one thread.
struct Relay {
    inbox: Arc<Inbox>,
    /// The threads that this one has yet to wake.
    due: Vec<Arc<Inbox>>,
    /// When the first of the `due` threads was listed.
    due_since: Option<Instant>,
    /// The task that wakes them.
    delivery_task: Option<Waker>,
}

impl Relay {
    /// Lists a task of another thread. False for one of this thread.
    fn list(&mut self, task: &Arc<Task>) -> bool {
        if Arc::ptr_eq(&task.inbox, &self.inbox) {
            return false;
        }
        let mut tasks = task.inbox.tasks.lock();
        if !task.is_listed.swap(true, Ordering::AcqRel) {
            tasks.push(task.clone());
        }
        drop(tasks);

        if !self.due.iter().any(|due| Arc::ptr_eq(due, &task.inbox)) {
            self.due.push(task.inbox.clone());
        }
        self.due_since.get_or_insert_with(Instant::now);
        if let Some(delivery_task) = self.delivery_task.take() {
            delivery_task.wake();
        }
        true
    }

    /// Wakes the threads that are due.
    fn send(&mut self) {
        self.due_since = None;
        for inbox in self.due.drain(..) {
            inbox.filled.notify_one();
        }
    }
}

/// Calls `work` with this thread's relay. Returns `None` if the thread has none.
fn with_relay<T>(work: impl FnOnce(&mut Relay) -> T) -> Option<T> {
    RELAY.try_with(|relay| relay.borrow_mut().as_mut().map(work)).ok()?
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if with_relay(|relay| relay.list(self)) != Some(true) {
            self.waker.wake_by_ref();
        }
    }
}

/// Ends the relay with its runtime, whose other tasks may still wake somebody when they are dropped.
struct Ending;

impl Drop for Ending {
    fn drop(&mut self) {
        if let Ok(Some(mut relay)) = RELAY.try_with(RefCell::take) {
            relay.send();
            // The tasks point back to the list.
            drop(std::mem::take(&mut *relay.inbox.tasks.lock()));
        }
    }
}

/// Starts the relay on this thread, which must belong to an actix arbiter. It spawns two tasks:
///
/// - One wakes the other threads into whose inboxes this thread has put wake-ups (the list `due`).
/// - One waits until other threads have filled this thread's inbox, and wakes the local tasks in
///   it.
pub fn start() {
    let inbox = Arc::<Inbox>::default();
    // A guard. Dropping it delivers the outstanding wake-ups, and removes the thread's relay.
    let ending = Ending;
    RELAY.set(Some(Relay {
        inbox: inbox.clone(),
        due: Vec::new(),
        due_since: None,
        delivery_task: None,
    }));

    // This task wakes the other threads, and never ends. It leaves its waker in `delivery_task`, by
    // which it is woken when a thread becomes due. Tokio runs it after the local tasks that are
    // ready, so that their wake-ups go out together, and before the thread sleeps.
    tokio::spawn(poll_fn(|cx| {
        with_relay(|relay| {
            relay.send();
            relay.delivery_task = Some(cx.waker().clone());
        });
        Poll::<()>::Pending
    }));

    // This task wakes the local tasks in the inbox. When the runtime drops it, the relay ends.
    actix_rt::spawn(async move {
        let _ending = ending;
        let mut tasks = Vec::new();
        loop {
            inbox.filled.notified().await;
            // Swap the lists, so that the lock is held briefly and both keep their memory.
            std::mem::swap(&mut tasks, &mut inbox.tasks.lock());
            for task in tasks.drain(..) {
                // `is_listed` keeps a task from being put into the inbox twice. Clear it first, so
                // that a wake-up from now on lists the task again, and is not lost.
                task.is_listed.swap(false, Ordering::AcqRel);
                task.waker.wake_by_ref();
            }
        }
    });
}

/// A future whose wake-ups pass the relay of its thread, if that has one.
pub struct Relayed<T> {
    future: Pin<Box<dyn Future<Output = T>>>,
    waker: Option<Waker>,
}

/// Wraps all that a local task does: the result keeps the first waker that it gets.
pub fn relayed<T: 'static>(future: impl Future<Output = T> + 'static) -> Relayed<T> {
    Relayed { future: wake_order::ordered(Box::pin(future)), waker: None }
}

impl<T> Future for Relayed<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let Self { future, waker } = self.get_mut();
        let waker = waker.get_or_insert_with(|| relay_waker(cx.waker().clone()));
        let polled = future.as_mut().poll(&mut Context::from_waker(waker));
        send_if_late();
        polled
    }
}

/// Wraps a task's waker so that it passes this thread's relay, if there is one.
fn relay_waker(waker: Waker) -> Waker {
    match with_relay(|relay| relay.inbox.clone()) {
        Some(inbox) => Arc::new(Task { waker, inbox, is_listed: AtomicBool::new(false) }).into(),
        None => waker,
    }
}

/// Wakes the other threads now if this one is about to copy so many bytes that they should work meanwhile.
///
/// A task may handle megabytes before it yields. Without this, the threads would take turns.
pub fn before_copying(bytes: usize) {
    if bytes >= LONG_COPY_BYTES {
        with_relay(Relay::send);
    }
}

fn send_if_late() {
    with_relay(|relay| {
        if relay.due_since.is_some_and(|since| since.elapsed() > DELAY_MAX) {
            relay.send();
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use actix_rt::{Arbiter, System};
    use tokio::sync::oneshot;

    use super::*;
    use crate::task::spawn;

    fn thread() -> Arbiter {
        let thread = Arbiter::new();
        thread.spawn_fn(start);
        thread
    }

    /// Starts a task on `thread`. Gives the way to wake it, and the channel that it then answers on.
    async fn sleeper(thread: &Arbiter) -> (oneshot::Sender<()>, oneshot::Receiver<()>) {
        let [(wake, woken), (sleep, sleeps), (end, ended)] = [(); 3].map(|()| oneshot::channel());
        thread.spawn_fn(move || {
            spawn(async move {
                let mut woken = woken;
                let polled = poll_fn(|cx| Poll::Ready(Pin::new(&mut woken).poll(cx))).await;
                assert!(polled.is_pending());
                sleep.send(()).unwrap();
                let _ = woken.await;
                end.send(()).unwrap();
            });
        });
        sleeps.await.unwrap();
        (wake, ended)
    }

    #[test]
    fn the_tasks_of_another_thread_are_woken_together() {
        System::new().block_on(async {
            start();
            let other = thread();
            let first = sleeper(&other).await;
            let second = sleeper(&other).await;
            assert!(first.0.send(()).is_ok() && second.0.send(()).is_ok());
            let listed = |relay: &mut Relay| -> Vec<usize> {
                relay.due.iter().map(|inbox| inbox.tasks.lock().len()).collect()
            };
            assert_eq!(with_relay(listed), Some(vec![2]));
            assert_eq!((first.1.await, second.1.await), (Ok(()), Ok(())));
        });
    }

    #[test]
    fn another_thread_works_during_a_long_copy() {
        System::new().block_on(async {
            start();
            let other = thread();
            let (wake, ended) = sleeper(&other).await;
            wake.send(()).unwrap();
            before_copying(LONG_COPY_BYTES - 1);
            assert_eq!(with_relay(|relay| relay.due.len()), Some(1));
            before_copying(LONG_COPY_BYTES);
            // This thread does not yield again.
            let (tell, told) = mpsc::channel();
            std::thread::spawn(move || tell.send(ended.blocking_recv()));
            assert_eq!(told.recv_timeout(Duration::from_secs(10)), Ok(Ok(())));
        });
    }

    #[test]
    fn a_thread_that_hangs_holds_back_no_wake_up_of_another() {
        System::new().block_on(async {
            start();
            let hanging = thread();
            let other = thread();
            let first = sleeper(&other).await;
            let second = sleeper(&other).await;
            let (hang, hangs) = oneshot::channel();
            let (_release, released) = mpsc::channel::<()>();
            hanging.spawn_fn(move || {
                first.0.send(()).unwrap();
                hang.send(()).unwrap();
                let _ = released.recv();
            });
            hangs.await.unwrap();
            second.0.send(()).unwrap();
            second.1.await.unwrap();
        });
    }

    #[test]
    fn a_thread_that_ends_sends_its_last_wake_ups() {
        System::new().block_on(async {
            let ending = thread();
            let other = thread();
            let (wake, ended) = sleeper(&other).await;
            ending.spawn(async move {
                let _dropped_at_the_end = wake;
                Arbiter::current().stop();
                std::future::pending::<()>().await;
            });
            ended.await.unwrap();
        });
    }
}
