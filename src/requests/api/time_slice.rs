//! Limits how long a Produce request may hand batches to their partitions before it yields its
//! thread.

use tokio::time::Instant;

use vltava_runtime::turns::TIME_SLICE_MAX;

/// The thread time that a request with several pieces of work may use before it yields.
#[derive(Debug, Default)]
pub(super) struct TimeSlice {
    has_begun: bool,
    /// The end of the slice. Set before the second piece of work.
    until: Option<Instant>,
    is_over: bool,
}

impl TimeSlice {
    /// Called before each piece of work. Returns whether the slice is over, so that the piece must
    /// wait.
    ///
    /// The first piece never waits, and the clock is not read for it: most requests have only one.
    pub(super) fn ends(&mut self) -> bool {
        let is_first = !self.has_begun;
        self.has_begun = true;
        if !is_first && !self.is_over {
            let now = Instant::now();
            self.is_over = now >= *self.until.get_or_insert(now + TIME_SLICE_MAX);
        }
        self.is_over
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
        let mut slice = TimeSlice::default();
        assert!((0..10_000).all(|_| !slice.ends()));
        tokio::time::advance(TIME_SLICE_MAX).await;
        assert!(slice.ends());
    }
}
