//! The idle keep-alive connections to one server. No task runs for them while they are idle.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const CONNECTIONS_MAX: usize = 64;
/// How long an idle connection is kept. Servers close idle connections, S3 after about 20 seconds, and firewalls drop
/// them silently.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// Connections with the times of their last use, the oldest first.
pub(super) struct IdleConnections<T>(Mutex<VecDeque<(T, Instant)>>);

impl<T> Default for IdleConnections<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> IdleConnections<T> {
    /// The connection that was used last. Closes those that have been idle for too long.
    pub(super) fn take(&self) -> Option<T> {
        let mut idle = self.0.lock();
        idle.retain(|(_, since)| since.elapsed() < IDLE_MAX);
        idle.pop_back().map(|(connection, _)| connection)
    }

    pub(super) fn put(&self, connection: T) {
        let mut idle = self.0.lock();
        if idle.len() == CONNECTIONS_MAX {
            idle.pop_front();
        }
        idle.push_back((connection, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connections_are_bounded_in_number_and_age() {
        let kept = IdleConnections::default();
        (0..100).for_each(|number| kept.put(number));
        assert_eq!((kept.take(), kept.0.lock().len()), (Some(99), CONNECTIONS_MAX - 1));
        tokio::time::sleep(IDLE_MAX).await;
        assert_eq!(kept.take(), None);
    }
}
