//! Quotas on replication (KIP-73). A broker has two: one for the records that it sends to followers, and one for those
//! that it receives as a follower. The replicas that a topic's `*.replication.throttled.replicas` names share the
//! broker's `*.replication.throttled.rate`. A replica that has caught up is never held back.

use parking_lot::Mutex;

use vltava_protocol::bucket::{Bucket, Fill};
use vltava_protocol::types::{Millis, NodeId, PartitionId};

/// The quota of throttled replicas, as leader or as follower: their bytes are a debt that the rate pays off.
#[derive(Debug, Default)]
pub struct ReplicationQuota(Mutex<Bucket>);

impl ReplicationQuota {
    /// Counts `bytes` of a throttled replica, and returns how long it must pause. `rate` is in bytes per second.
    pub fn spend(&self, bytes: usize, rate: i64, now: Millis) -> Millis {
        self.0.lock().spend(bytes as f64, Fill::from_rate(rate, 0), now);
        self.wait_ms(rate, now)
    }

    /// How long throttled replicas must pause for earlier bytes.
    pub fn wait_ms(&self, rate: i64, now: Millis) -> Millis {
        self.0.lock().wait_ms(Fill::from_rate(rate, 0), now)
    }
}

/// Whether a topic's list names the replica of `partition` on `broker`: `*`, or `0:101,1:102`.
pub fn is_throttled(throttled: &[String], partition: PartitionId, broker: NodeId) -> bool {
    throttled.iter().any(|entry| {
        if entry == "*" {
            return true;
        }
        let Some((named_partition, named_broker)) = entry.split_once(':') else { return false };
        named_partition.trim().parse() == Ok(partition) && named_broker.trim().parse() == Ok(broker)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_names_replicas_or_all() {
        let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
        assert!(is_throttled(&list("0:1,1:2"), 1, 2) && !is_throttled(&list("0:1,1:2"), 1, 1));
        assert!(
            is_throttled(&list("*"), 5, 5)
                && !is_throttled(&[], 5, 5)
                && !is_throttled(&list("x"), 5, 5)
        );
    }

    #[test]
    fn replicas_share_one_rate() {
        let quota = ReplicationQuota::default();
        assert_eq!(quota.spend(1_000, i64::MAX, 0), 0);
        assert_eq!((quota.spend(500, 1_000, 0), quota.spend(500, 1_000, 0)), (500, 1_000));
        assert_eq!((quota.wait_ms(1_000, 600), quota.wait_ms(i64::MAX, 600)), (400, 0));
        assert_eq!(quota.spend(0, 1_000, 2_000), 0);
    }
}
