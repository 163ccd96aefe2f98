//! Time limits for many waiting requests, with one timer for each thread.
//!
//! A timer for each long poll would cost two system calls, because the runtime wakes its driver whenever its earliest
//! deadline changes. Most deadlines here are later than the one already set, and the timer moves when it fires. A
//! deadline is accurate to about a millisecond.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use tokio::task::JoinHandle;
use tokio::time::Instant;

thread_local! {
    static ALARMS: RefCell<Alarms> = RefCell::default();
}

/// The deadlines of this thread, and the task that sleeps until the first.
#[derive(Default)]
struct Alarms {
    /// The wakers, ordered by deadline. A sequence number distinguishes equal deadlines.
    waiting: BTreeMap<(Instant, u64), Waker>,
    /// The next alarm's sequence number. Never reused, so that a dropped alarm cannot remove another.
    next_ticket: u64,
    /// The timer task and its wake-up time: never later than the first deadline, earlier if an earlier one was dropped.
    sleeper: Option<(Instant, JoinHandle<()>)>,
}

impl Alarms {
    /// Makes sure that a task sleeps until the first deadline.
    fn arm(&mut self) {
        let Some((&(first, _), _)) = self.waiting.first_key_value() else { return };
        if let Some((wakes_at, sleeper)) = &self.sleeper {
            // The timer task can have finished without waking anybody only if its runtime has ended.
            if *wakes_at <= first && !sleeper.is_finished() {
                return;
            }
            sleeper.abort();
        }

        let sleeper = vltava_runtime::task::spawn(async move {
            tokio::time::sleep_until(first).await;
            ALARMS.with_borrow_mut(Self::ring);
        });
        self.sleeper = Some((first, sleeper));
    }

    /// Wakes all tasks whose deadline has passed.
    fn ring(&mut self) {
        self.sleeper = None;
        let now = Instant::now();
        while let Some(first) = self.waiting.first_entry().filter(|first| first.key().0 <= now) {
            first.remove().wake();
        }
        self.arm();
    }
}

/// One deadline. Dropping it removes it.
struct Alarm {
    at: Instant,
    /// The alarm's sequence number in the thread's deadline queue; none before the first poll.
    ticket: Option<u64>,
}

impl Alarm {
    /// Returns `Ready` once the deadline has passed. Until then, keeps the task's waker registered.
    fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        // The timer removes an alarm when it is due, so only the first poll needs the clock.
        let is_due = match self.ticket {
            Some(ticket) => {
                !ALARMS.with_borrow(|alarms| alarms.waiting.contains_key(&(self.at, ticket)))
            }
            None => Instant::now() >= self.at,
        };
        if is_due {
            return Poll::Ready(());
        }

        ALARMS.with_borrow_mut(|alarms| {
            let ticket = *self.ticket.get_or_insert_with(|| {
                alarms.next_ticket += 1;
                alarms.next_ticket
            });
            // The waker of a task can change between polls.
            let waker = alarms.waiting.entry((self.at, ticket));
            waker.or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
            alarms.arm();
        });
        Poll::Pending
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            ALARMS.with_borrow_mut(|alarms| alarms.waiting.remove(&(self.at, ticket)));
        }
    }
}

/// Returns the result of `work`, or `None` if `deadline` comes first.
pub(super) async fn until<T>(deadline: Instant, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    let mut alarm = Alarm { at: deadline, ticket: None };
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending => alarm.poll(cx).map(|()| None),
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn waiting() -> usize {
        ALARMS.with_borrow(|alarms| alarms.waiting.len())
    }

    #[test]
    fn waiters_wake_at_their_deadlines_in_any_order_of_arrival() {
        actix_rt::System::new().block_on(async {
            let begun = Instant::now();
            let after = |wait_ms| begun + Duration::from_millis(wait_ms);
            let never = std::future::pending::<()>;
            let (late, early, done) = tokio::join!(
                until(after(40), never()),
                until(after(20), never()),
                until(after(60_000), std::future::ready(7)),
            );
            assert_eq!((late, early, done), (None, None, Some(7)));
            assert!(begun.elapsed() >= Duration::from_millis(40));
            assert_eq!(waiting(), 0);
        });
    }

    #[test]
    fn a_dropped_wait_removes_its_deadline() {
        actix_rt::System::new().block_on(async {
            let far = Instant::now() + Duration::from_secs(3_600);
            let task = tokio::task::spawn_local(until(far, std::future::pending::<()>()));
            while waiting() == 0 {
                tokio::task::yield_now().await;
            }
            task.abort();
            assert!(task.await.is_err_and(|ended| ended.is_cancelled()));
            assert_eq!(waiting(), 0);
        });
    }

    #[test]
    fn deadlines_work_with_a_new_runtime_on_the_same_thread() {
        for _ in 0..2 {
            let local = tokio::task::LocalSet::new();
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_time().build().expect("one");
            local.block_on(&runtime, async {
                let leftover =
                    until(Instant::now() + Duration::from_millis(1), std::future::pending::<()>());
                assert_eq!(leftover.await, None);
                let far = Instant::now() + Duration::from_secs(3_600);
                assert_eq!(until(far, tokio::task::yield_now()).await, Some(()));
            });
        }
    }
}
