//! The last offset of each key, in bounded memory. Keys are stored as digests of 128 bits.
//!
//! Record keys are hashed with a random secret, so nobody can force a collision. The map never grows.
//!
//! If two keys had the same digest, the record of the older one would be lost. That takes about 2⁶⁴ keys, so it is less
//! likely than damage that a crc misses; Kafka accepts the same risk with MD5. The map uses open addressing with linear
//! probing: 24 bytes a key, and no pointers.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

use vltava_protocol::types::{NONE, Offset};

/// The memory for one key in bytes.
const SLOT_BYTES: u64 = 24;

/// A map from keys to their last offsets.
pub(crate) struct OffsetMap {
    /// The two halves of the digest, and the offset plus one: zero marks an empty slot.
    slots: Vec<[u64; 3]>,
    len: usize,
    /// The number of keys at which the map is full. It is below the number of slots, or the search for an unknown key
    /// would not end.
    len_max: usize,
    /// All records up to this offset have been added to the map.
    latest: Offset,
    /// One hasher for each half of a key's digest, seeded randomly for each map.
    hashers: [RandomState; 2],
}

impl OffsetMap {
    /// A map that takes at most `bytes_max` of memory, has at most `load_factor` of its slots in use, and has no more
    /// slots than `keys_max` keys need.
    pub(crate) fn new(keys_max: u64, bytes_max: u64, load_factor: f64) -> Self {
        let load_factor = load_factor.clamp(0.01, 0.99);
        let needed = (keys_max as f64 / load_factor).ceil() as u64 + 2;
        let slots = usize::try_from(needed.min(bytes_max / SLOT_BYTES).max(2)).unwrap_or(2);
        let len_max = ((slots as f64 * load_factor) as usize).clamp(1, slots - 1);
        let hashers = [RandomState::new(), RandomState::new()];
        Self { slots: vec![[0; 3]; slots], len: 0, len_max, latest: Offset::from(NONE), hashers }
    }

    /// Returns the index of the key's slot, or of the empty slot where it belongs, and its digest.
    fn find(&self, key: &[u8]) -> (usize, [u64; 2]) {
        let digest = [self.hashers[0].hash_one(key), self.hashers[1].hash_one(key)];
        let count = self.slots.len();
        // Multiplying maps the digest evenly onto the slots, without a division.
        let mut index = ((u128::from(digest[0]) * count as u128) >> 64) as usize;
        loop {
            let slot = &self.slots[index];
            if slot[2] == 0 || slot[..2] == digest {
                return (index, digest);
            }
            index = if index + 1 == count { 0 } else { index + 1 };
        }
    }

    /// Sets the last offset of `key`. False if the map is full.
    pub(crate) fn put(&mut self, key: &[u8], offset: Offset) -> bool {
        if self.len >= self.len_max {
            return false;
        }
        let (index, [first_half, second_half]) = self.find(key);
        self.len += usize::from(self.slots[index][2] == 0);
        self.slots[index] = [first_half, second_half, offset.unsigned_abs() + 1];
        debug_assert!(
            self.len <= self.len_max && self.len < self.slots.len(),
            "no slot is left empty"
        );
        self.latest = offset;
        true
    }

    /// The last offset of the key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Offset> {
        let (index, _) = self.find(key);
        self.slots[index][2].checked_sub(1).map(|offset| offset as Offset)
    }

    /// The offset up to which all records have been added to the map; −1 at first.
    pub(crate) const fn latest(&self) -> Offset {
        self.latest
    }

    /// Records that all offsets up to `offset` were seen.
    pub(crate) fn seen(&mut self, offset: Offset) {
        self.latest = self.latest.max(offset);
    }

    /// The share of slots in use, from 0 to 1.
    pub(crate) fn utilization(&self) -> f64 {
        self.len as f64 / self.slots.len() as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_map_holds_keys_until_it_is_full() {
        let mut map = OffsetMap::new(1_000, 24 * 100, 0.9);
        assert_eq!(map.latest(), -1);
        let key = |n: u64| n.to_be_bytes();
        let held = (0..1_000).take_while(|n| map.put(&key(*n), *n as i64 * 2)).count();
        assert_eq!((held, map.latest()), (90, 178));
        assert!((0..90).all(|n| map.get(&key(n)) == Some(n as i64 * 2)));
        assert_eq!(map.get(&key(90)), None);
        assert!((map.utilization() - 0.9).abs() < 0.001);
        let mut small = OffsetMap::new(1, u64::MAX, 0.9);
        assert!(small.put(b"a", 0) && small.put(b"a", 7));
        assert_eq!((small.get(b"a"), small.slots.len() < 10), (Some(7), true));
        small.seen(3);
        assert_eq!(small.latest(), 7);
    }
}
