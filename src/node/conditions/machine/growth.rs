//! Decides whether a disk is nearly full, or soon will be.
//!
//! Only steady growth counts. Time is cut into periods, and each period is represented by the most
//! free space that the disk had in it. The growth is the slowest of the three steps between the
//! last four periods. So neither one large write nor the ups and downs of retention count as a
//! trend.

use std::collections::VecDeque;

use super::{HOUR_MS, MINUTE_MS, span};
use vltava_log::files::Volume;
use vltava_protocol::types::Millis;

/// The time scales on which growth is measured: the length of a period, and how far ahead a full
/// disk is reported.
const SCALES: [(Millis, Millis); 3] =
    [(10_000, 15 * MINUTE_MS), (5 * MINUTE_MS, 4 * HOUR_MS), (HOUR_MS, 24 * HOUR_MS)];
const PERIODS: usize = 4;

/// The recent history of one disk's free space.
#[derive(Default)]
pub(crate) struct Growth {
    /// For each of [`SCALES`], the latest periods: when each started, and the most free bytes in
    /// it.
    periods: [VecDeque<(Millis, u64)>; SCALES.len()],
    /// Whether the last measurement has caused a warning.
    is_raised: bool,
}

impl Growth {
    /// Records a measurement. Returns a description of the disk if less than a tenth is free, or if
    /// it will soon be full at its present growth.
    pub(crate) fn step(&mut self, volume: Volume, now: Millis) -> Option<String> {
        let Volume { total, free } = volume;
        // While the warning is raised, the limits are a fifth wider, so that it does not flap.
        let slack = if self.is_raised { 1.2 } else { 1.0 };

        // Forecast on three time scales, with periods from seconds to an hour, and take the
        // shortest scale that sees the disk fill up within its horizon, `ahead_ms`. A scale
        // remembers its last few periods, each with the most free space that was seen in it.
        let mut full_in_ms = None;
        for (periods, (period_ms, ahead_ms)) in self.periods.iter_mut().zip(SCALES) {
            match periods.back_mut() {
                Some((start, most_free)) if now - *start < period_ms => {
                    *most_free = free.max(*most_free)
                }
                _ => periods.push_back((now, free)),
            }
            periods.drain(..periods.len().saturating_sub(PERIODS));

            let left_ms = steady_growth(periods).map(|bytes_per_ms| free as f64 / bytes_per_ms);
            full_in_ms = full_in_ms.or(left_ms.filter(|ms| *ms < ahead_ms as f64 * slack));
        }

        let free_share = free as f64 / total as f64;
        self.is_raised = full_in_ms.is_some() || free_share < 0.1 * slack;
        if !self.is_raised {
            return None;
        }

        let state = format!(
            "it is {:.0} % full, with {} MB free",
            100.0 * (1.0 - free_share),
            free / 1_000_000
        );
        match full_in_ms {
            Some(ms) if free > 0 => Some(format!(
                "{state}, and will be full in {} at its present growth",
                span(ms as Millis)
            )),
            _ => Some(state),
        }
    }
}

/// Returns the slowest loss of free space from one of `periods` to the next, in bytes per ms.
///
/// Returns `None` if there are too few periods yet, or if any step has lost no space.
fn steady_growth(periods: &VecDeque<(Millis, u64)>) -> Option<f64> {
    let slowest = periods
        .iter()
        .zip(periods.iter().skip(1))
        .map(|((old_start, old_free), (new_start, new_free))| {
            old_free.saturating_sub(*new_free) as f64 / (new_start - old_start) as f64
        })
        .reduce(f64::min)?;
    (slowest > 0.0 && periods.len() == PERIODS).then_some(slowest)
}
