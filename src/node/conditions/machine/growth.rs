//! Judges whether a disk is nearly full, or will be.
//!
//! Only steady growth counts: the least of three steps between four periods, each by the most room that it had. So
//! neither one large write nor the ups and downs of retention are a trend.

use std::collections::VecDeque;

use super::{HOUR_MS, MINUTE_MS, span};
use vltava_log::files::Volume;
use vltava_protocol::types::Millis;

/// The lengths of periods, each with the time that it looks ahead.
const SCALES: [(Millis, Millis); 3] =
    [(10_000, 15 * MINUTE_MS), (5 * MINUTE_MS, 4 * HOUR_MS), (HOUR_MS, 24 * HOUR_MS)];
const PERIODS: usize = 4;

#[derive(Default)]
pub(crate) struct Growth {
    /// For each scale, the start of its latest periods, and their most free bytes.
    periods: [VecDeque<(Millis, u64)>; SCALES.len()],
    is_raised: bool,
}

impl Growth {
    /// Takes a measurement. Describes the disk if it is running out of room.
    pub(crate) fn step(&mut self, Volume { total, free }: Volume, now: Millis) -> Option<String> {
        // The limits are a fifth wider on the way back.
        let slack = if self.is_raised { 1.2 } else { 1.0 };
        let mut full_in = None;
        for (periods, (period_ms, ahead_ms)) in self.periods.iter_mut().zip(SCALES) {
            match periods.back_mut().filter(|(start, _)| now - start < period_ms) {
                Some((_, most)) => *most = free.max(*most),
                None => periods.push_back((now, free)),
            }
            periods.drain(..periods.len().saturating_sub(PERIODS));
            let steps = periods.iter().zip(periods.iter().skip(1));
            let rates =
                steps.map(|(old, new)| old.1.saturating_sub(new.1) as f64 / (new.0 - old.0) as f64);
            let rate =
                rates.reduce(f64::min).filter(|rate| *rate > 0.0 && periods.len() == PERIODS);
            let left_ms = rate.map(|rate| free as f64 / rate);
            full_in = full_in.or(left_ms.filter(|ms| *ms < ahead_ms as f64 * slack));
        }
        let share = free as f64 / total as f64;
        self.is_raised = full_in.is_some() || share < 0.1 * slack;
        self.is_raised.then(|| {
            let state = format!(
                "it is {:.0} % full, with {} MB free",
                100.0 * (1.0 - share),
                free / 1_000_000
            );
            match full_in.filter(|_| free > 0) {
                Some(ms) => format!(
                    "{state}, and will be full in {} at its present growth",
                    span(ms as Millis)
                ),
                None => state,
            }
        })
    }
}
