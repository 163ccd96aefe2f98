//! The partition of a coordinator's topic that a key belongs to.

use super::hash_code;
use crate::types::PartitionId;

/// `Utils.abs(key.hashCode()) % partitions`: the absolute value of Java's hash over UTF-16 units, and 0 for the one
/// hash that has no absolute value. Record keys use the hash without its sign bit instead: the two differ for every
/// negative hash.
pub fn partition_for(key: &str, partitions: usize) -> PartitionId {
    let hash = hash_code(key);
    (hash.checked_abs().unwrap_or(0) as usize % partitions.max(1)) as PartitionId
}

#[cfg(test)]
mod tests {
    use super::partition_for;

    #[test]
    fn keys_hash_as_javas_strings() {
        assert_eq!(partition_for("", 50), 0);
        assert_eq!(partition_for("ab", 50), (97 * 31 + 98) % 50);
        // The partitions that Kafka 4.3.1 chose for these groups. The hash of the first is negative.
        assert_eq!(partition_for("my-group", 50), 12);
        assert_eq!(partition_for("negative-hash-group-3", 50), 32);
        // "polygenelubricants".hashCode() is i32::MIN, whose absolute value is no i32.
        assert_eq!(partition_for("polygenelubricants", 50), 0);
    }
}
