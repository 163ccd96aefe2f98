//! Collects pairs into a `BTreeMap` with little machine code.

use std::collections::BTreeMap;

/// Adds [`CollectMap::collect_map`] to all iterators of pairs.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Does what `collect` does, by inserting the pairs one at a time. `collect` is faster, but compiles a sort of 6 KB
    /// for each call: keep it for large maps that are built often.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        map.extend(self);
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_of_a_key_stays_as_with_collect() {
        let pairs = [(2, "old"), (1, "one"), (2, "new")];
        assert_eq!(pairs.into_iter().collect_map(), BTreeMap::from(pairs));
    }
}
