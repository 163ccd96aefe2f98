//! The ids of remote segments. They are random, as Kafka's are, but end in a checksum with the cluster's id.
//!
//! Records may get into `__remote_log_metadata` from another cluster with the same bucket, by a backup or a mirror.
//! Their topics do not exist here, and their objects must not be deleted for that.

use vltava_protocol::types::Uuid;
use vltava_protocol::wire::records::checksum;

/// The random bytes at the beginning of an id.
const RANDOM_BYTES: usize = 12;

/// The id of a new remote segment in this cluster, made of a random one.
pub(crate) fn for_cluster(random: Uuid, cluster_id: &str) -> Uuid {
    let mut bytes = *random.as_bytes();
    let sum = checksum(&[&bytes[..RANDOM_BYTES], cluster_id.as_bytes()].concat());
    bytes[RANDOM_BYTES..].copy_from_slice(&sum.to_be_bytes());
    Uuid::from_bytes(bytes)
}

/// Whether a Vltava broker of this cluster has uploaded the segment.
pub(crate) fn is_of_cluster(id: Uuid, cluster_id: &str) -> bool {
    for_cluster(id, cluster_id) == id
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_tells_its_cluster() {
        let id = for_cluster(Uuid::random(), "ours");
        assert!(is_of_cluster(id, "ours") && !is_of_cluster(id, "theirs"));
        assert!(!is_of_cluster(Uuid::ONE, "ours"));
    }
}
