//! Limits the time for which one connection occupies its thread while others wait.

use std::time::Duration;

use tokio::time::Instant;

/// The length of a time slice.
pub(crate) const TIME_SLICE_MAX: Duration = Duration::from_millis(2);

/// The thread time that a request with several pieces of work may use before it yields.
#[derive(Debug, Default)]
pub(super) struct TimeSlice {
    has_begun: bool,
    until: Option<Instant>,
    is_over: bool,
}

impl TimeSlice {
    /// Whether the slice is over and the next piece must wait. Never before the first piece, for which the clock is not
    /// read: most requests have no other.
    pub(super) fn ends(&mut self) -> bool {
        if std::mem::replace(&mut self.has_begun, true) && !self.is_over {
            let now = Instant::now();
            self.is_over = now >= *self.until.get_or_insert(now + TIME_SLICE_MAX);
        }
        self.is_over
    }

    /// Lets other connections on this thread run if the slice is over, and begins the next one.
    pub(super) async fn pause_at_end(&mut self) {
        if self.ends() && !super::long::is_here() {
            *self = Self::default();
            tokio::task::yield_now().await;
        }
    }

    /// Ends the slice now: one piece of work has to wait, and the later ones must not overtake it.
    pub(super) const fn cut(&mut self) {
        self.is_over = true;
    }

    /// Whether any piece of the request's work had to wait for a later time slice.
    pub(super) const fn is_over(&self) -> bool {
        self.is_over
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::task::Poll;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_piece_is_done_whatever_it_takes() {
        let mut slice = TimeSlice::default();
        assert!(!slice.ends());
        tokio::time::advance(TIME_SLICE_MAX).await;
        assert!(!slice.ends() && !slice.ends());
        tokio::time::advance(TIME_SLICE_MAX).await;
        assert!(!slice.is_over() && slice.ends() && slice.is_over());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slice_ends_by_time_and_not_by_the_number_of_pieces() {
        async fn pauses(slice: &mut TimeSlice) -> bool {
            let mut end = pin!(slice.pause_at_end());
            poll_fn(|cx| Poll::Ready(end.as_mut().poll(cx).is_pending())).await
        }
        let mut slice = TimeSlice::default();
        for _ in 0..10_000 {
            assert!(!pauses(&mut slice).await);
        }
        tokio::time::advance(TIME_SLICE_MAX).await;
        assert!(pauses(&mut slice).await);
        assert!(!pauses(&mut slice).await, "the next slice has begun");
    }
}
