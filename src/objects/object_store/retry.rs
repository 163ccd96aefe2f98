//! Repeats a request while the store is busy or away, with growing pauses, until a deadline.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::Error;
use super::backend::{Attempt, Backend, Failure};
use vltava_protocol::random::entropy;

/// The slowest transfer that still counts as one, in bytes a second.
const RATE_MIN: u64 = 256 << 10;
/// The try after which [`Patience::tell`] learns why the request waits.
const TRY_TO_TELL: u32 = 5;

/// The times that a request may take.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// The time for all attempts together.
    pub total: Duration,
    /// The time for one attempt.
    pub attempt: Duration,
    /// Whether both grow by the time that the request's bytes take on a slow line.
    pub grows_with_size: bool,
    /// The first pause, which doubles up to the longest.
    pub pauses: [Duration; 2],
    /// The most attempts at a store that has never answered.
    pub first_tries: u32,
    /// Receives the key and the reason when a request has failed several times.
    pub tell: Option<fn(&str, &Error)>,
}

impl Patience {
    /// A node's. Its callers try again in their next round.
    pub(crate) const NODE: Self = Self {
        total: Duration::from_secs(60),
        attempt: Duration::from_secs(10),
        grows_with_size: true,
        pauses: [Duration::from_millis(50), Duration::from_secs(3)],
        first_tries: u32::MAX,
        tell: None,
    };

    /// The pause after this many failed attempts. It is partly chance, so that the clients of a busy store do not come
    /// back together.
    pub(super) fn pause(&self, tries: u32) -> Duration {
        let [first, longest] = self.pauses;
        let pause = first.saturating_mul(1 << tries.saturating_sub(1).min(20)).min(longest);
        pause.mul_f64(0.5 + f64::from(entropy()[0]) / 512.0)
    }
}

/// A backend with the rules for its requests.
pub(super) struct Retrying {
    pub(super) backend: Box<dyn Backend>,
    pub(super) patience: Patience,
    pub(super) requests: AtomicU64,
    pub(super) retries: AtomicU64,
}

impl Retrying {
    /// The outcome of the last attempt at a request that moves `bytes`.
    pub(super) async fn repeat<'a, T>(
        &self,
        key: &str,
        bytes: u64,
        attempt: &(dyn Fn() -> Attempt<'a, T> + Sync),
    ) -> Result<T, Error> {
        let patience = &self.patience;
        let more = Duration::from_secs(if patience.grows_with_size { bytes / RATE_MIN } else { 0 });
        let (end, mut tries) = (Instant::now() + patience.total + more, 0);
        loop {
            tries += 1;
            self.requests.fetch_add(1, Ordering::Relaxed);
            let until = end.min(Instant::now() + patience.attempt + more);
            let Failure { error, pause } = match timeout_at(until, attempt()).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(failure)) => failure,
                Err(_) => Error::Unavailable("the store gives no answer in time".to_owned()).into(),
            };
            let pause = patience.pause(tries).max(pause.unwrap_or_default().min(patience.total));
            let is_hopeless = tries >= patience.first_tries && !self.backend.has_answered();
            let is_late = Instant::now() + pause >= end;
            if !matches!(error, Error::Unavailable(_)) || is_hopeless || is_late {
                return Err(error);
            }
            if let Some(tell) = patience.tell.filter(|_| tries == TRY_TO_TELL) {
                tell(key, &error);
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
            sleep(pause).await;
        }
    }
}
