//! An LRU cache of entries with sizes. Pure.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::Key;
use vltava_protocol::types::Millis;

struct Entry<V> {
    value: V,
    bytes: u64,
    /// The sequence number of the entry's last use.
    use_number: u64,
    used_at: Millis,
}

pub(super) struct Lru<V> {
    entries: BTreeMap<Key, Entry<V>>,
    /// The keys by the numbers of their last uses.
    order: BTreeMap<u64, Key>,
    uses: u64,
    bytes: u64,
}

impl<V> Default for Lru<V> {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), order: BTreeMap::new(), uses: 0, bytes: 0 }
    }
}

impl<V> Lru<V> {
    /// The size of all entries.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn has(&self, key: &Key) -> bool {
        self.entries.contains_key(key)
    }

    /// Returns an entry, and marks it as the most recently used.
    pub(super) fn get(&mut self, key: &Key, now: Millis) -> Option<&V> {
        let entry = self.entries.get_mut(key)?;
        self.uses += 1;
        self.order.remove(&entry.use_number);
        entry.use_number = self.uses;
        entry.used_at = now;
        self.order.insert(self.uses, *key);
        Some(&entry.value)
    }

    /// Adds an entry, and returns the one that it replaces.
    pub(super) fn insert(&mut self, key: Key, value: V, bytes: u64, now: Millis) -> Option<V> {
        let old = self.remove(&key);
        self.uses += 1;
        self.bytes += bytes;
        self.order.insert(self.uses, key);
        self.entries.insert(key, Entry { value, bytes, use_number: self.uses, used_at: now });
        old
    }

    pub(super) fn remove(&mut self, key: &Key) -> Option<V> {
        let entry = self.entries.remove(key)?;
        self.order.remove(&entry.use_number);
        self.bytes -= entry.bytes;
        Some(entry.value)
    }

    /// Removes the entries within `keys` that are `unwanted`.
    pub(super) fn remove_among(
        &mut self,
        keys: RangeInclusive<Key>,
        unwanted: &dyn Fn(&Key) -> bool,
    ) -> Vec<V> {
        let keys: Vec<_> = self.entries.range(keys).map(|(key, _)| *key).filter(unwanted).collect();
        keys.iter().filter_map(|key| self.remove(key)).collect()
    }

    /// Removes the oldest entries until at most `bytes_max` are left, and none that was last used before `since`.
    pub(super) fn shrink(&mut self, bytes_max: u64, since: Millis) -> Vec<V> {
        let mut removed = Vec::new();
        while let Some(key) = self.order.values().next().copied() {
            if self.bytes <= bytes_max && self.entries[&key].used_at >= since {
                break;
            }
            removed.extend(self.remove(&key));
        }
        removed
    }
}
