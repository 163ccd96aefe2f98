//! The cache of the policy's answers, and the health of its server. Pure: time is passed in.

use std::collections::HashMap;

use vltava_protocol::types::Millis;

/// The digest of a question and its sender.
pub type Key = u128;

/// The backoff after a failed question, and between two probes of a server that is down.
const RETRY_MS: Millis = 500;
/// The server counts as down after this many questions in a row that did not reach it.
const FAILURES_MAX: u32 = 3;
/// How long an answer serves a caller that cannot wait for it and comes back later, whatever the cache's lifetime.
const RECENT_MS: Millis = 60_000;
/// The room for such answers if the cache is turned off.
const RECENT_MAX: usize = 5_000;

/// The state of a cached answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// It is used.
    Fresh(bool),
    /// It is used, and renewed in the background.
    Due(bool),
    /// It has not been used for a while, so the policy may have changed. It is used only if the server fails.
    Old(bool),
    Missing,
}

#[derive(Clone, Copy)]
struct Entry {
    is_allowed: bool,
    answered_at: Millis,
    /// When to ask again, if the last renewal has failed.
    retry_at: Option<Millis>,
    /// Since when the rule has been undefined.
    doubted_at: Option<Millis>,
}

/// The policy's answers, by the key of their question.
pub(super) struct Cache {
    entries: HashMap<Key, Entry>,
    entries_max: usize,
    /// How long an answer may be used at all.
    lifetime_ms: Millis,
    /// The age at which an answer that is in use is renewed.
    refresh_ms: Millis,
}

impl Cache {
    /// With `entries_max` 0 the cache is off, and keeps answers only for [`Self::recent`].
    pub(super) fn new(entries_max: usize, lifetime_ms: Millis, refresh_ms: Millis) -> Self {
        let (entries_max, lifetime_ms) =
            if entries_max == 0 { (RECENT_MAX, 0) } else { (entries_max, lifetime_ms) };
        let refresh_ms = refresh_ms.min(lifetime_ms / 2);
        Self { entries: HashMap::new(), entries_max, lifetime_ms, refresh_ms }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// How many answers one request may ask for in advance, and expect to find.
    pub(super) const fn room_ahead(&self) -> usize {
        if self.lifetime_ms == 0 { 0 } else { self.entries_max / 2 }
    }

    /// Looks up an answer, and tells by its age, or by the time since a failed renewal, how it may
    /// be used.
    pub(super) fn find(&self, key: Key, now: Millis) -> Found {
        let Some(entry) = self.entries.get(&key) else { return Found::Missing };
        let age = now - entry.answered_at;
        let is_allowed = entry.is_allowed;
        if age >= self.lifetime_ms {
            return Found::Missing;
        }
        match entry.retry_at {
            Some(retry_at) if now < retry_at => Found::Fresh(is_allowed),
            Some(retry_at) if now < retry_at + self.refresh_ms => Found::Due(is_allowed),
            Some(_) => Found::Old(is_allowed),
            None if age < self.refresh_ms => Found::Fresh(is_allowed),
            None if age < 2 * self.refresh_ms => Found::Due(is_allowed),
            None => Found::Old(is_allowed),
        }
    }

    /// The answer, if it has arrived in the last minute.
    pub(super) fn recent(&self, key: Key, now: Millis) -> Option<bool> {
        let entry = self.entries.get(&key)?;
        (now - entry.answered_at < RECENT_MS).then_some(entry.is_allowed)
    }

    pub(super) fn store(&mut self, key: Key, is_allowed: bool, now: Millis) {
        if self.entries.len() >= self.entries_max && !self.entries.contains_key(&key) {
            self.evict(now);
        }
        self.entries
            .insert(key, Entry { is_allowed, answered_at: now, retry_at: None, doubted_at: None });
    }

    /// Whether a permission is cached.
    pub(super) fn allows(&self, key: Key, now: Millis) -> bool {
        matches!(self.find(key, now), Found::Fresh(true) | Found::Due(true) | Found::Old(true))
    }

    /// Notes that the policy's rule is undefined, and returns whether a cached permission stays in
    /// force all the same. It does for one refresh interval.
    pub(super) fn spares(&mut self, key: Key, now: Millis) -> bool {
        if !self.allows(key, now) {
            return false;
        }
        self.entries
            .get_mut(&key)
            .is_some_and(|entry| now - *entry.doubted_at.get_or_insert(now) < self.refresh_ms)
    }

    /// Notes a failed renewal. The answer stays in use until its lifetime ends.
    pub(super) fn failed(&mut self, key: Key, now: Millis) {
        self.entries.entry(key).and_modify(|entry| entry.retry_at = Some(now + RETRY_MS));
    }

    /// Removes an eighth: expired answers, then denials, then the oldest. So a client that asks for a million
    /// forbidden names does not displace the permissions that others need in an outage.
    fn evict(&mut self, now: Millis) {
        let mut ranks: Vec<_> = self
            .entries
            .iter()
            .map(|(key, entry)| {
                let is_alive = now - entry.answered_at < self.lifetime_ms;
                (is_alive, entry.is_allowed, entry.answered_at, *key)
            })
            .collect();
        let last = ranks.len() / 8;
        ranks.select_nth_unstable(last);
        for (.., key) in &ranks[..=last] {
            self.entries.remove(key);
        }
    }
}

/// Whether the server can be reached. While it is down only probes are sent, so that nobody waits for a timeout.
#[derive(Default)]
pub(super) struct Health {
    /// The questions in a row that have not reached the server.
    failures: u32,
    is_probing: bool,
    probe_at: Millis,
}

impl Health {
    pub(super) const fn is_down(&self) -> bool {
        self.failures >= FAILURES_MAX
    }

    /// Whether a question may be sent as the probe of a server that is down. Then [`Self::end_probe`] must follow.
    pub(super) const fn begin_probe(&mut self, now: Millis) -> bool {
        let is_due = !self.is_probing && now >= self.probe_at;
        self.is_probing |= is_due;
        is_due
    }

    pub(super) const fn end_probe(&mut self) {
        self.is_probing = false;
    }

    pub(super) const fn reached(&mut self) {
        self.failures = 0;
    }

    pub(super) const fn missed(&mut self, now: Millis) {
        self.failures = self.failures.saturating_add(1);
        self.probe_at = now + RETRY_MS;
    }
}

#[cfg(test)]
mod tests {
    use super::Found::{Due, Fresh, Missing, Old};
    use super::*;

    #[test]
    fn an_answer_is_renewed_then_doubted_then_dropped() {
        let mut cache = Cache::new(10, 3_600_000, 20_000);
        cache.store(1, true, 0);
        let found = [19_999, 20_000, 40_000, 3_600_000].map(|now| cache.find(1, now));
        assert_eq!(found, [Fresh(true), Due(true), Old(true), Missing]);
        assert_eq!(cache.find(2, 0), Missing);
    }

    #[test]
    fn failed_renewals_keep_an_answer_in_use_but_do_not_extend_its_lifetime() {
        let mut cache = Cache::new(10, 3_600_000, 20_000);
        cache.store(1, true, 0);
        cache.failed(1, 300_000);
        assert_eq!([300_001, 301_000].map(|now| cache.find(1, now)), [Fresh(true), Due(true)]);
        assert_eq!(cache.find(1, 900_000), Old(true), "the server may be back by now");
        cache.failed(1, 3_599_999);
        assert_eq!(cache.find(1, 3_600_000), Missing);
        cache.store(1, false, 3_600_000);
        assert_eq!(cache.find(1, 3_600_001), Fresh(false));
    }

    #[test]
    fn a_permission_outlasts_an_undefined_rule_for_one_interval() {
        let mut cache = Cache::new(10, 3_600_000, 20_000);
        cache.store(1, true, 0);
        assert_eq!([50_000, 69_999, 70_000].map(|now| cache.spares(1, now)), [true, true, false]);
        assert!(!cache.spares(2, 0));
    }

    #[test]
    fn denials_do_not_displace_permissions() {
        let mut cache = Cache::new(100, 3_600_000, 20_000);
        (0..80).for_each(|key| cache.store(key, true, 0));
        (1_000..9_000).for_each(|key| cache.store(key, false, 1));
        assert!(cache.len() <= 100);
        assert!((0..80).all(|key| cache.find(key, 2) == Fresh(true)));
    }

    #[test]
    fn a_cache_that_is_turned_off_serves_only_callers_that_come_back() {
        for mut cache in [Cache::new(0, 3_600_000, 20_000), Cache::new(1, 0, 20_000)] {
            cache.store(2, true, 0);
            cache.store(1, true, 0);
            assert_eq!((cache.find(1, 0), cache.room_ahead()), (Missing, 0));
            assert_eq!([5_000, 60_000].map(|now| cache.recent(1, now)), [Some(true), None]);
        }
    }

    #[test]
    fn a_server_that_is_down_gets_one_probe_at_a_time() {
        let mut health = Health::default();
        for _ in 0..FAILURES_MAX {
            assert!(!health.is_down());
            health.missed(0);
        }
        assert!(health.is_down() && !health.begin_probe(RETRY_MS - 1));
        assert!(health.begin_probe(RETRY_MS) && !health.begin_probe(10 * RETRY_MS));
        health.end_probe();
        health.reached();
        assert!(!health.is_down());
    }
}
