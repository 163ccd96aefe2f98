//! The iteration order of Java's hash maps and sets: some of Kafka's tools print in it.
//!
//! Caveat: entries of one bucket are listed in the order of their insertion. For partitions that is taken to be sorted.

use vltava_protocol::java;
use vltava_protocol::types::TopicPartition;

/// Sorts partitions in the order of a `HashMap`.
pub(super) fn sort_as_hash_map(partitions: &mut [TopicPartition]) {
    partitions.sort_unstable();
    sort(partitions, 16, hash_code);
}

/// Sorts items by the hashes of their keys, in the order of a `HashMap` with an initial capacity of `expected`.
pub(super) fn sort_by_text<T>(items: &mut [T], expected: usize, key: impl Fn(&T) -> &str) {
    sort(items, expected, |item| java::hash_code(key(item)));
}

fn sort<T>(items: &mut [T], expected: usize, hash: impl Fn(&T) -> i32) {
    let capacity = java::table_capacity(expected, items.len());
    items.sort_by_key(|item| java::bucket(hash(item), capacity));
}

/// `TopicPartition.hashCode`.
fn hash_code(partition: &TopicPartition) -> i32 {
    let topic = java::hash_code(&partition.topic);
    (31_i32.wrapping_add(partition.partition)).wrapping_mul(31).wrapping_add(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_and_texts_sort_as_in_a_java_hash_map() {
        let topic_partition = |topic: &str, partition| TopicPartition::new(topic, partition);
        let mut topic_partitions = [
            topic_partition("tour-l-a", 0),
            topic_partition("tour-l-a", 1),
            topic_partition("tour-l-b", 0),
        ];
        sort_as_hash_map(&mut topic_partitions);
        assert_eq!(
            topic_partitions,
            [
                topic_partition("tour-l-b", 0),
                topic_partition("tour-l-a", 0),
                topic_partition("tour-l-a", 1)
            ]
        );
        let mut keys = ["b", "q", "a", "A"];
        sort_by_text(&mut keys, 16, |key| key);
        assert_eq!(keys, ["q", "a", "A", "b"]);
    }
}
