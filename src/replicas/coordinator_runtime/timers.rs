//! The timers of a shard's machine: each key has at most one. Only a collection: it never looks at a clock.

use std::collections::{BTreeMap, BTreeSet};

use vltava_protocol::types::Millis;

/// Timers, ordered by monotonic time and by key. Both collections hold the same timers.
pub(super) struct Timers<K> {
    by_time: BTreeSet<(Millis, K)>,
    by_key: BTreeMap<K, Millis>,
}

impl<K: Ord + Clone> Timers<K> {
    pub(super) const fn new() -> Self {
        Self { by_time: BTreeSet::new(), by_key: BTreeMap::new() }
    }

    /// Sets the timer of `key`, in place of an earlier one. `None` cancels it.
    pub(super) fn set(&mut self, key: K, deadline: Option<Millis>) {
        if let Some(earlier) = self.by_key.remove(&key) {
            self.by_time.remove(&(earlier, key.clone()));
        }
        if let Some(deadline) = deadline {
            self.by_key.insert(key.clone(), deadline);
            self.by_time.insert((deadline, key));
        }
        debug_assert_eq!(
            self.by_time.len(),
            self.by_key.len(),
            "the timers by time and by key are out of sync"
        );
    }

    pub(super) fn earliest(&self) -> Option<Millis> {
        self.by_time.first().map(|(deadline, _)| *deadline)
    }

    /// Removes the earliest timer if it is due at `now`.
    pub(super) fn take_due(&mut self, now: Millis) -> Option<K> {
        if self.earliest()? > now {
            return None;
        }
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }

    pub(super) fn clear(&mut self) {
        self.by_time.clear();
        self.by_key.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::Timers;

    #[test]
    fn a_later_time_replaces_an_earlier_one() {
        let mut timers = Timers::new();
        timers.set("a", Some(1));
        timers.set("b", Some(2));
        timers.set("a", Some(3));
        assert_eq!(timers.take_due(1), None);
        assert_eq!(timers.take_due(9), Some("b"));
        timers.set("a", None);
        assert_eq!((timers.earliest(), timers.take_due(9)), (None, None));
    }
}
