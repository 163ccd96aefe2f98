//! Waiting with a deadline, for events that send no signal and must be polled.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use vltava_protocol::backoff::Backoff;

/// The delays between two requests to another node.
const REQUEST_BACKOFF: Backoff = Backoff::new(100, 1_000);
/// The delays between two checks of this node's memory.
const POLL_BACKOFF: Backoff = Backoff::new(1, 16);

/// Exponential backoff with a deadline.
#[derive(Debug)]
pub struct Pause {
    end: Instant,
    backoff: Backoff,
}

impl Pause {
    /// A backoff between requests that ends when the time `deadline` has passed from now.
    pub fn until(deadline: Duration) -> Self {
        Self { end: Instant::now() + deadline, backoff: REQUEST_BACKOFF }
    }

    /// Sleeps for the next backoff. Returns false at once if that would exceed the deadline.
    pub async fn again(&mut self) -> bool {
        let pause = self.backoff.next_delay();
        if Instant::now() + pause >= self.end {
            return false;
        }
        sleep(pause).await;
        true
    }
}

/// Waits until a cheap `check` is true. Returns false if it is not within `deadline`.
pub async fn poll_until(deadline: Duration, mut check: impl FnMut() -> bool) -> bool {
    let mut pause = Pause { backoff: POLL_BACKOFF, ..Pause::until(deadline) };
    while !check() {
        if !pause.again().await {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn polling_ends_with_the_condition_or_the_deadline() {
        let began = Instant::now();
        let second = Duration::from_secs(1);
        assert!(poll_until(9 * second, || began.elapsed() >= second).await);
        assert!(!poll_until(2 * second, || false).await);
        assert_eq!(began.elapsed().as_secs_f64().round(), 3.0);
    }
}
