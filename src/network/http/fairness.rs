//! Shares the thread of a listener between users, however many requests each of them has.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use super::pool::PerKey;

/// After a poll that takes at least this long, its user yields the thread to the others for the same time.
const LONG_STEP: Duration = Duration::from_millis(1);

/// Shares a listener's thread fairly between users.
#[derive(Default)]
pub struct FairScheduler {
    users: PerKey<Turn>,
    /// Each user with requests holds a clone, so the reference count tells whether other users are active.
    present: Arc<()>,
}

/// The state of a user that has requests. Only the request that holds the lock may be polled.
struct Turn {
    /// The earliest time at which the user's requests are polled again.
    next: Mutex<Instant>,
    _present: Arc<()>,
}

impl FairScheduler {
    /// Runs `work`, a request of `user`, so that the user's requests together get no more of the
    /// thread than a single task would.
    ///
    /// All requests of a user queue for one lock, and only its holder is polled. Between two polls
    /// for one user, every other ready task gets to run. If a poll takes long while other users are
    /// active, all requests of `user` then pause for as long as that poll took.
    pub async fn take<T>(&self, user: &str, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        // All requests of a user share one `Turn`. Each `Turn` holds a clone of `present`, whose
        // reference count thus tells how many users are active.
        let turn = self.users.get_or_insert_with(user, || Turn {
            next: Mutex::new(Instant::now()),
            _present: self.present.clone(),
        });

        loop {
            let next_poll_at = turn.next.lock().await;
            if *next_poll_at > Instant::now() {
                sleep_until(*next_poll_at).await
            } else {
                tokio::task::yield_now().await
            }

            // Poll `work` exactly once, and release the user's lock right after. If `work` is
            // pending, the closure is called a second time when `work` is woken up. It then returns
            // `None`, so that the loop queues for the lock again.
            let mut guard = Some(next_poll_at);
            let step = poll_fn(|cx| {
                let Some(mut next_poll_at) = guard.take() else { return Poll::Ready(None) };
                let began = Instant::now();
                let polled = work.as_mut().poll(cx);
                let took = began.elapsed();
                // The scheduler and this user hold two references to `present`. Any more belong to
                // other users, who then get the thread for as long as this poll took.
                let has_other_users = || Arc::strong_count(&self.present) > 2;
                if took >= LONG_STEP && has_other_users() {
                    *next_poll_at = began + 2 * took;
                }
                polled.map(Some)
            });

            if let Some(done) = step.await {
                return done;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use tokio::task::{LocalSet, spawn_local};

    use super::*;

    #[tokio::test]
    async fn a_request_does_not_wait_for_all_those_of_another_user() {
        let turns = Rc::new(FairScheduler::default());
        let order = Rc::new(RefCell::new(Vec::new()));
        let tasks = LocalSet::new();
        let all = tasks.run_until(async {
            let start = |user: &'static str| {
                let turns = turns.clone();
                let order = order.clone();
                spawn_local(async move {
                    turns.take(user, async { order.borrow_mut().push(user) }).await;
                })
            };
            let started: Vec<_> = ["many"; 500].into_iter().chain(["one"]).map(start).collect();
            for task in started {
                task.await.expect("no panic");
            }
        });
        all.await;
        let place = order.borrow().iter().position(|user| *user == "one");
        assert!(place.is_some_and(|place| place < 20), "{place:?}");
    }
}
