//! Removes duplicates from requests, so that each resource is answered once. An answer can be a thousand times as large
//! as a name, and a request can repeat a name a million times. Kafka answers each; no client relies on it.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;

use vltava_protocol::types::PartitionId;

/// Removes elements with the same `key` as an earlier one.
pub(super) fn keep_first<T, K: Eq + Hash>(elements: &mut Vec<T>, key: impl Fn(&T) -> K) {
    if elements.len() > 1 {
        let mut seen = HashSet::with_capacity(elements.len());
        elements.retain(|element| seen.insert(key(element)));
    }
}

/// Like `keep_first`, for partitions that are listed by topic. `parts` returns a topic's key and its partitions. A
/// repeated topic is removed if it has no other partitions.
pub(super) fn keep_first_partitions<T, K: Eq + Hash>(
    topics: &mut Vec<T>,
    parts: impl Fn(&mut T) -> (K, &mut Vec<PartitionId>),
) {
    let mut seen: HashMap<K, HashSet<PartitionId>> = HashMap::new();
    topics.retain_mut(|topic| {
        let (key, partitions) = parts(topic);
        let is_first = !seen.contains_key(&key);
        let seen = seen.entry(key).or_default();
        partitions.retain(|partition| seen.insert(*partition));
        is_first || !partitions.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use super::{keep_first, keep_first_partitions};

    #[test]
    fn first_occurrences_keep_their_order() {
        let mut named = vec![(3, 'a'), (1, 'b'), (3, 'c'), (2, 'd'), (1, 'e')];
        keep_first(&mut named, |one| one.0);
        assert_eq!(named, [(3, 'a'), (1, 'b'), (2, 'd')]);
    }
    #[test]
    fn the_first_of_each_partition_stays_with_its_topic() {
        let mut named = vec![
            ('t', vec![0; 1_000]),
            ('t', vec![0]),
            ('u', vec![]),
            ('u', vec![]),
            ('t', vec![2, 0, 1, 2]),
        ];
        keep_first_partitions(&mut named, |topic| (topic.0, &mut topic.1));
        assert_eq!(named, [('t', vec![0]), ('u', vec![]), ('t', vec![2, 1])]);
    }
}
