//! The hash of a group's topics. When it changes, the group needs a new assignment. It is XXH3 over the same fields in
//! the same order as in Kafka, so that groups written by Kafka do not seem to have changed.
//!
//! Fields are little-endian, and racks are sorted. Only data that an assignor can see is included, so a change of
//! leaders does not count.

use twox_hash::XxHash3_64;

use vltava_metadata::Image;

/// The hash of one topic: its id, its name, and the racks of each partition's replicas. 0 if the topic does not exist.
fn topic_hash(name: &str, image: &Image) -> i64 {
    let Some(topic) = image.topics.by_name(name) else { return 0 };
    // The first byte is the version of the format.
    let mut bytes = vec![0u8];
    // Kafka hashes a UUID as two little-endian longs.
    let (high, low) = topic.id.as_bytes().split_at(8);
    bytes.extend(high.iter().rev());
    bytes.extend(low.iter().rev());
    put_text(&mut bytes, name);

    let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    bytes.extend(partitions.to_le_bytes());
    for (id, partition) in topic.partitions.iter() {
        bytes.extend(id.to_le_bytes());

        let mut racks: Vec<&str> = partition
            .replicas
            .iter()
            .filter_map(|node| image.cluster.brokers.get(node)?.rack.as_deref())
            .collect();
        racks.sort_unstable();
        for rack in racks {
            // `put_text` writes the length after the text. Kafka's format also has it before a
            // rack.
            let units = i32::try_from(rack.encode_utf16().count()).unwrap_or(i32::MAX);
            bytes.extend(units.to_le_bytes());
            put_text(&mut bytes, rack);
        }
    }
    XxHash3_64::oneshot(&bytes).cast_signed()
}

/// The hash of the topics with these names, which are sorted. Topics that do not exist do not count.
pub(crate) fn hash_topics<'a>(names: impl Iterator<Item = &'a str>, image: &Image) -> i64 {
    let existing = names.filter(|name| image.topics.by_name(name).is_some());
    group_hash(existing.map(|name| topic_hash(name, image)))
}

/// The hash of all topics of a group, from the topics' hashes in the order of their names. 0 without topics.
fn group_hash(hashes: impl Iterator<Item = i64>) -> i64 {
    let bytes: Vec<u8> = hashes.flat_map(i64::to_le_bytes).collect();
    if bytes.is_empty() { 0 } else { XxHash3_64::oneshot(&bytes).cast_signed() }
}

/// Appends a text in UTF-16, followed by its length.
fn put_text(bytes: &mut Vec<u8>, text: &str) {
    let mut units = 0i32;
    for unit in text.encode_utf16() {
        bytes.extend(unit.to_le_bytes());
        units += 1;
    }
    bytes.extend(units.to_le_bytes());
}
