//! The iteration order of Java's hash maps and sets.
//!
//! Kafka's assignors iterate over hash maps and sets, so their results depend on Java's order. It is reproduced here
//! from the bucket of an element's hash in a table of the size that Java uses.

use super::assign::Target;
use vltava_protocol::java::{bucket, hash_code, table_capacity};
use vltava_protocol::types::{PartitionId, TopicId};

/// The hash code of Kafka's Uuid.
pub(crate) fn uuid_hash(id: &TopicId) -> i32 {
    let number = u128::from_be_bytes(*id.as_bytes());
    let both = ((number >> 64) as u64) ^ (number as u64);
    ((both >> 32) as i32) ^ (both as i32)
}

/// The capacity of a hash table that has grown from the default size.
pub(crate) fn grown_capacity(elements: usize) -> usize {
    table_capacity(16, elements)
}

/// The capacity of a hash table made from a collection.
fn copied_capacity(elements: usize) -> usize {
    ((elements as f32 / 0.75) as usize + 1).max(16).next_power_of_two()
}

/// The capacity of a hash table that was made for `expected` elements and has `elements`.
pub(crate) fn sized_capacity(expected: usize, elements: usize) -> usize {
    table_capacity(((expected + 1) as f32 / 0.75 + 1.0) as usize, elements)
}

/// The order of topics in a HashSet made from a collection. Equal buckets keep the collection's order.
pub(crate) fn java_set_of_topics(topics: &[TopicId]) -> Vec<TopicId> {
    let capacity = copied_capacity(topics.len());
    let mut topics = topics.to_vec();
    topics.sort_by_key(|topic| bucket(uuid_hash(topic), capacity));
    topics
}

/// The order of names in a HashSet made from a list.
pub(crate) fn java_set_of_names<'a>(names: impl Iterator<Item = &'a String>) -> Vec<&'a str> {
    let mut names: Vec<&str> = names.map(String::as_str).collect();
    let capacity = copied_capacity(names.len());
    names.sort_by_key(|name| bucket(hash_code(name), capacity));
    names
}

/// A topic id as two signed numbers, which is how Kafka compares uuids.
pub(crate) fn signed(id: &TopicId) -> (i64, i64) {
    let number = u128::from_be_bytes(*id.as_bytes());
    ((number >> 64) as i64, number as i64)
}

/// The topics of an assignment in the order of a HashMap.
pub(crate) fn java_keys(target: &Target) -> Vec<TopicId> {
    let capacity = grown_capacity(target.len());
    let mut topics: Vec<TopicId> = target.keys().copied().collect();
    topics.sort_by_key(|topic| (bucket(uuid_hash(topic), capacity), signed(topic)));
    topics
}

/// Partitions in the order of a HashSet made from a collection.
pub(crate) fn java_partitions(partitions: impl Iterator<Item = PartitionId>) -> Vec<PartitionId> {
    let mut partitions: Vec<PartitionId> = partitions.collect();
    let capacity = copied_capacity(partitions.len());
    partitions.sort_by_key(|partition| (bucket(*partition, capacity), *partition));
    partitions
}
