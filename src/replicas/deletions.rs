//! Whether a broker may delete expired data, and the time by which it judges what has expired.
//! Everything that expires asks here.
//!
//! The *agreed time* is the latest time that a majority of the compared clocks have reached, this
//! node's among them. The other nodes' clocks are kept as distances from the monotonic time, so a
//! jump of this node's wall clock is outvoted at once.
//!
//! * Ages are measured at the earlier of the node's time and the agreed time, so a clock that is
//!   ahead deletes nothing early.
//! * Stored timestamps are the later of both, so a clock that is behind makes nothing look old to
//!   the other nodes.
//!
//! A node that has nobody to compare with goes by its own clock. `node::survey` asks the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use smallvec::SmallVec;

use vltava_config::Config;
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;

/// Stored timestamps come from the node's own clock, unless it is further behind than this.
const BEHIND_MAX_MS: Millis = 2_000;

/// Decides whether a broker's automatic deletions are paused, and which time they go by.
#[derive(Debug)]
pub struct Deletions {
    config: Option<Arc<ArcSwap<Config>>>,
    /// Whether the broker has caught up with the metadata. Before that, it may not know of a pause.
    has_begun: AtomicBool,
    /// How far each other node's clock is ahead of the monotonic time. `None` until another node
    /// has answered.
    others: ArcSwapOption<Vec<Millis>>,
}

/// Never paused, and by the node's own clock.
impl Default for Deletions {
    fn default() -> Self {
        Self { config: None, has_begun: true.into(), others: Some(Arc::default()).into() }
    }
}

impl Deletions {
    /// Creates the state of a starting broker. Nothing expires before [`Deletions::begin`] and
    /// [`Deletions::compare_with`] have been called.
    pub fn new(config: Arc<ArcSwap<Config>>) -> Self {
        Self { config: Some(config), has_begun: false.into(), others: ArcSwapOption::empty() }
    }

    /// Records that the broker has the cluster's current settings.
    pub fn begin(&self) {
        self.has_begun.store(true, Ordering::Release);
    }

    /// Sets how far each other node's clock is ahead of the monotonic time. `None` means that there
    /// are other nodes, but their clocks are unknown.
    pub fn compare_with(&self, others: Option<Vec<Millis>>) {
        self.others.store(others.map(Arc::new));
    }

    /// Whether automatic deletions must wait. Those that a user has ordered are not affected.
    pub fn is_paused(&self) -> bool {
        !self.has_begun.load(Ordering::Acquire)
            || self.config.as_ref().is_some_and(|config| config.load().deletions_paused())
    }

    /// Returns the node's own time and the agreed time, or `None` until another node has answered.
    pub fn times(&self, clock: &Clock) -> Option<(Millis, Millis)> {
        let others = self.others.load();
        let own = clock.now();
        let monotonic = clock.monotonic();
        if vltava_runtime::faults::is_planted("disaster-own-clock-trusted") {
            return Some((own, own));
        }
        let others = others.as_deref()?;

        // The agreed time is the median of all clocks, or the earlier of the two in the middle.
        let mut times: SmallVec<[Millis; 8]> =
            others.iter().map(|ahead| monotonic + ahead).collect();
        times.push(own);
        times.sort_unstable();
        Some((own, times[(times.len() - 1) / 2]))
    }

    /// The time at which ages are measured, whether or not deletions are paused. While the other clocks are unknown it
    /// is 1970, when nothing was old.
    pub fn confirmed_time(&self, clock: &Clock) -> Millis {
        self.times(clock).map_or(0, |(own, agreed)| own.min(agreed))
    }

    /// The time at which ages are measured, or `None` while nothing may expire.
    pub fn expiry_time(&self, clock: &Clock) -> Option<Millis> {
        let (own, agreed) = self.times(clock)?;
        if self.is_paused() {
            return None;
        }
        Some(own.min(agreed))
    }

    /// The largest distance of another clock from this node's.
    pub fn skew_ms(&self, clock: &Clock) -> Millis {
        let others = self.others.load();
        let own = clock.ahead_ms();
        others
            .iter()
            .flat_map(|distances| distances.iter())
            .map(|ahead| (ahead - own).abs())
            .max()
            .unwrap_or(0)
    }

    /// The time to store with something that expires later.
    pub fn stamp(&self, clock: &Clock) -> Millis {
        match self.times(clock) {
            Some((own, agreed)) if agreed - own > BEHIND_MAX_MS => agreed,
            Some((own, _)) => own,
            None => clock.now(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Millis = 86_400_000;
    const NOW: Millis = 100 * DAY;

    #[test]
    fn one_clock_neither_expires_early_nor_stamps_too_old() {
        // The error of the own clock and of the others, then that of the expiry time and of the stamp.
        let cases: [(Millis, &[Millis], Millis, Millis); 9] = [
            (DAY, &[], DAY, DAY),
            (DAY, &[0], 0, DAY),
            (0, &[DAY], 0, 0),
            (0, &[-DAY], -DAY, 0),
            (DAY, &[0, 0], 0, DAY),
            (-DAY, &[0, 0], -DAY, 0),
            (0, &[0, -DAY], 0, 0),
            (0, &[DAY, 0], 0, 0),
            (DAY, &[0, DAY, 0], 0, DAY),
        ];
        for (own, others, expiry, stamp) in cases {
            let deletions = Deletions::default();
            let clock = Clock::manual(NOW);
            deletions.compare_with(Some(others.to_vec()));
            clock.set_by(own);
            let found = (deletions.expiry_time(&clock), deletions.stamp(&clock));
            assert_eq!(found, (Some(NOW + expiry), NOW + stamp), "{own} beside {others:?}");
        }
    }

    #[test]
    fn nothing_expires_before_the_settings_and_the_other_clocks_are_known() {
        let deletions = Deletions::new(Arc::new(ArcSwap::from_pointee(Config::combined([]))));
        let clock = Clock::manual(NOW);
        deletions.compare_with(Some(Vec::new()));
        assert_eq!((deletions.expiry_time(&clock), deletions.confirmed_time(&clock)), (None, NOW));
        deletions.begin();
        assert_eq!(deletions.expiry_time(&clock), Some(NOW));
        deletions.compare_with(None);
        assert_eq!((deletions.expiry_time(&clock), deletions.confirmed_time(&clock)), (None, 0));
    }
}
