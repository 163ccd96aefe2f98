//! Retries a request while the store is busy or unreachable, with exponential backoff, until a deadline.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::Error;
use super::backend::{Attempt, Backend, Failure};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::random::entropy;

/// The slowest transfer rate that is tolerated, in bytes per second.
const RATE_MIN: u64 = 256 << 10;
/// The attempt after which [`RetryPolicy::tell`] is called with the reason why the request waits.
const TRY_TO_TELL: u32 = 5;

/// The retry policy of a request: its timeouts and its backoff.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// The timeout for all attempts together.
    pub total: Duration,
    /// The timeout for one attempt.
    pub attempt: Duration,
    /// Whether both timeouts grow by the time that the request's bytes take on a slow link.
    pub grows_with_size: bool,
    /// The backoff between two attempts.
    pub backoff: Backoff,
    /// The most attempts at a store that has never answered.
    pub first_tries: u32,
    /// Receives the key and the reason when a request has failed several times.
    pub tell: Option<fn(&str, &Error)>,
}

impl RetryPolicy {
    /// The retry policy for a node's background work, which tries a failed request again at its next run.
    pub(crate) const NODE: Self = Self {
        total: Duration::from_secs(60),
        attempt: Duration::from_secs(10),
        grows_with_size: true,
        backoff: Backoff::new(50, 3_000),
        first_tries: u32::MAX,
        tell: None,
    };

    /// The backoff after this many failed attempts. It has jitter, so that the clients of a busy store do not retry
    /// together.
    pub(super) fn pause(&self, tries: u32) -> Duration {
        let pause = self.backoff.after(tries.saturating_sub(1)).delay();
        pause.mul_f64(0.5 + f64::from(entropy()[0]) / 512.0)
    }
}

/// A backend with its retry policy.
pub(super) struct Retrying {
    pub(super) backend: Box<dyn Backend>,
    pub(super) retry_policy: RetryPolicy,
    pub(super) requests: AtomicU64,
    pub(super) retries: AtomicU64,
}

impl Retrying {
    /// Repeats `attempt` while the store is unavailable and time is left, and returns the outcome
    /// of the last one. The request transfers `bytes`, which may lengthen the timeouts. `key` is
    /// only for messages.
    pub(super) async fn repeat<'a, T>(
        &self,
        key: &str,
        bytes: u64,
        attempt: &(dyn Fn() -> Attempt<'a, T> + Sync),
    ) -> Result<T, Error> {
        let retry_policy = &self.retry_policy;
        // The extra time is what the bytes need at the slowest tolerated rate.
        let transfer_time =
            Duration::from_secs(if retry_policy.grows_with_size { bytes / RATE_MIN } else { 0 });
        let deadline = Instant::now() + retry_policy.total + transfer_time;

        let mut tries = 0;
        let mut unanswered = 0;
        loop {
            tries += 1;
            self.requests.fetch_add(1, Ordering::Relaxed);
            let attempt_deadline =
                deadline.min(Instant::now() + retry_policy.attempt + transfer_time);
            let Failure { error, pause: asked_pause } =
                match timeout_at(attempt_deadline, attempt()).await {
                    Ok(Ok(answer)) => return Ok(answer),
                    Ok(Err(failure)) => failure,
                    Err(_) => {
                        Error::Unavailable("the request to the store timed out".to_owned()).into()
                    }
                };

            // The store may ask for a longer pause than the backoff.
            let asked_pause = asked_pause.unwrap_or_default().min(retry_policy.total);
            let pause = retry_policy.pause(tries).max(asked_pause);
            // A store that has never answered probably has a wrong address, and gets fewer
            // attempts.
            if !self.backend.has_answered() {
                unanswered += 1;
            }
            let is_hopeless = unanswered >= retry_policy.first_tries;
            let is_late = Instant::now() + pause >= deadline;
            if !matches!(error, Error::Unavailable(_)) || is_hopeless || is_late {
                return Err(error);
            }

            // Once, report why the request takes so long, if the policy has a callback for that.
            if let Some(tell) = retry_policy.tell
                && tries == TRY_TO_TELL
            {
                tell(key, &error);
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
            sleep(pause).await;
        }
    }
}
