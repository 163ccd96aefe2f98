//! The only reader of real time. All other modules get a `Millis` or a [`Clock`].
//!
//! A clock tells two times, as Kafka's `Time` does. An operator may set the wall clock, even by an hour. Deadlines must
//! not move with it.
//!
//! | time | for |
//! |---|---|
//! | [`Clock::now`] | timestamps that are stored or sent, and comparisons with them |
//! | [`Clock::monotonic`] | deadlines, sessions and intervals within this process |

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::types::Millis;

/// The system's time, or a time that a test sets.
#[derive(Clone, Debug, Default)]
pub enum Clock {
    #[default]
    System,
    /// A clock that only moves when a test moves it.
    Manual(Arc<ManualTimes>),
    /// A clock that follows the runtime's timers, which a simulation fires early.
    Simulated(Arc<Pace>),
}

/// The wall-clock time and the monotonic time of a manual clock.
#[derive(Debug)]
pub struct ManualTimes {
    wall: AtomicI64,
    monotonic: AtomicI64,
}

/// The drift and offset of a simulated clock.
#[derive(Debug)]
pub struct Pace {
    began: tokio::time::Instant,
    start: Millis,
    /// The simulated clock's drift, in milliseconds per million.
    gain: i64,
    /// How far the wall clock was set ahead.
    ahead: AtomicI64,
}

impl Pace {
    fn monotonic(&self) -> Millis {
        let elapsed = Millis::try_from(self.began.elapsed().as_millis()).unwrap_or(0);
        self.start + elapsed + elapsed * self.gain / 1_000_000
    }
}

/// The start of the monotonic time. It begins at the wall clock's time, so that both have the same order of magnitude.
static BEGINNING: LazyLock<(Instant, Millis)> = LazyLock::new(|| (Instant::now(), wall()));

fn wall() -> Millis {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| Millis::try_from(since.as_millis()).unwrap_or(Millis::MAX))
}

impl Clock {
    /// A clock that stays at `now` until [`Clock::advance`].
    pub fn manual(now: Millis) -> Self {
        Self::Manual(Arc::new(ManualTimes { wall: now.into(), monotonic: now.into() }))
    }

    /// A clock that is at `start` and gains `gain` milliseconds in a million. Works only within a tokio runtime.
    pub fn simulated(start: Millis, gain: i64) -> Self {
        let began = tokio::time::Instant::now();
        Self::Simulated(Arc::new(Pace { began, start, gain, ahead: AtomicI64::new(0) }))
    }

    /// Milliseconds since 1970, by the wall clock. It jumps when an operator sets the clock.
    pub fn now(&self) -> Millis {
        match self {
            Self::System => wall(),
            Self::Manual(times) => times.wall.load(Ordering::Acquire),
            Self::Simulated(pace) => pace.monotonic() + pace.ahead.load(Ordering::Acquire),
        }
    }

    /// Milliseconds that never jump. The value means nothing to another process.
    pub fn monotonic(&self) -> Millis {
        match self {
            Self::System => {
                let (instant, began) = *BEGINNING;
                began.saturating_add(Millis::try_from(instant.elapsed().as_millis()).unwrap_or(0))
            }
            Self::Manual(times) => times.monotonic.load(Ordering::Acquire),
            Self::Simulated(pace) => pace.monotonic(),
        }
    }

    /// How far the wall clock is ahead of the monotonic time.
    pub fn ahead_ms(&self) -> Millis {
        self.now() - self.monotonic()
    }

    /// Moves both times of a manual clock. Other clocks ignore this.
    pub fn advance(&self, by_ms: Millis) {
        if let Self::Manual(times) = self {
            times.wall.fetch_add(by_ms, Ordering::AcqRel);
            times.monotonic.fetch_add(by_ms, Ordering::AcqRel);
        }
    }

    /// Shifts the wall clock of a manual or simulated clock by `by_ms`, as an operator may set the
    /// system's clock. The monotonic time does not change.
    pub fn set_by(&self, by_ms: Millis) {
        match self {
            Self::System => {}
            Self::Manual(times) => {
                times.wall.fetch_add(by_ms, Ordering::AcqRel);
            }
            Self::Simulated(pace) => {
                pace.ahead.fetch_add(by_ms, Ordering::AcqRel);
            }
        }
    }
}
