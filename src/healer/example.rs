//! A cluster of any size, to measure plans: `vltava sim --plans`.

use crate::load::Load;
use crate::settings::Settings;
use crate::view::View;
use vltava_config::Config;
use vltava_planner::layout::{Broker, Partition};
use vltava_protocol::types::{NodeId, TopicPartition};

/// Builds a cluster whose brokers are numbered from 1 and spread over three racks. Its partitions
/// have three replicas and up to 2 GB. The last broker is new and empty. With `is_first_down`,
/// broker 1 does not serve.
pub fn large_cluster(brokers: NodeId, partitions: i32, is_first_down: bool) -> View {
    let mut view = View::default();
    for id in 1..=brokers {
        let rack = Some(format!("rack{}", id % 3));
        let serves = id != 1 || !is_first_down;
        view.layout.brokers.insert(id, Broker { host: String::new(), rack, serves });
        view.loads.insert(id, Load { total: 4 << 40, used: 1 << 40, ..Load::default() });
    }

    // Place the replicas round-robin on all brokers but the last.
    let old_brokers = (brokers - 1).max(3);
    for number in 0..partitions {
        let replicas: Vec<NodeId> =
            (0..3).map(|position| 1 + (number + position) % old_brokers).collect();
        let in_sync: Vec<NodeId> =
            replicas.iter().copied().filter(|id| view.layout.serves(*id)).collect();
        let partition = Partition {
            leader: in_sync.first().copied(),
            replicas,
            in_sync,
            min_in_sync: 2,
            // Multiplying by a prime scatters the sizes between 0 and 2,000 MiB.
            bytes: (u64::from(number.unsigned_abs()) * 7919 % 2000) << 20,
            ..Partition::default()
        };
        let topic_partition = TopicPartition::new(format!("topic-{}", number / 50), number % 50);
        view.layout.partitions.insert(topic_partition, partition);
    }
    view
}

/// The default settings, except that a broker counts as gone at once.
pub fn short_timeout() -> Settings {
    Settings { gone_ms: 0, ..Settings::from_config(&Config::combined([("log.dirs", "/data")])) }
}
