//! Asks a cluster for its layout and for the sizes of replicas.

use std::collections::{BTreeMap, BTreeSet};

use crate::own::cluster_status::{self, Seen};
use vltava_client::admin::log_dirs;
use vltava_client::admin::settings::{self, BROKER};
use vltava_client::{ClientError, Cluster};
use vltava_planner::layout::{Broker, Layout, Partition};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{NodeId, TopicPartition};

/// The broker's setting that keeps new replicas away (KIP-1066), and its value for all log directories.
pub(crate) const CORDON: &str = "cordoned.log.dirs";
pub(super) const ALL_DIRS: &str = "*";

/// The size of each replica in bytes. Brokers that do not answer are left out.
pub(crate) type Sizes = BTreeMap<TopicPartition, BTreeMap<NodeId, u64>>;

/// The layout of a cluster, without sizes.
pub(crate) async fn layout(cluster: &mut Cluster) -> Result<Layout, ClientError> {
    Ok(Layout::from(&cluster_status::look(cluster).await?))
}

/// The layout with the size of each partition, the free space on the brokers, and the cordoned brokers.
pub(crate) async fn layout_with_sizes(cluster: &mut Cluster) -> Result<Layout, ClientError> {
    let mut layout = layout(cluster).await?;
    let sizes;
    (sizes, layout.room) = disks(cluster).await?;
    for (place, sizes) in sizes {
        if let Some(partition) = layout.partitions.get_mut(&place) {
            partition.bytes = sizes.into_values().max().unwrap_or(0);
        }
    }
    for id in cluster.node_ids().await? {
        // A broker that does not know the setting cannot be cordoned.
        let known =
            settings::values(cluster, BROKER, &id.to_string(), &[CORDON]).await.unwrap_or_default();
        if known.get(CORDON).is_some_and(|dirs| dirs.as_deref() == Some(ALL_DIRS)) {
            layout.cordoned.insert(id);
        }
    }
    Ok(layout)
}

/// The sizes of all replicas.
pub(crate) async fn sizes(cluster: &mut Cluster) -> Result<Sizes, ClientError> {
    Ok(disks(cluster).await?.0)
}

/// The sizes of all replicas, and the free bytes of the brokers that tell them.
async fn disks(cluster: &mut Cluster) -> Result<(Sizes, BTreeMap<NodeId, u64>), ClientError> {
    let (mut sizes, mut room) = (Sizes::new(), BTreeMap::new());
    for id in cluster.node_ids().await? {
        // Skip a broker that does not answer: it may just have stopped.
        let Ok(answer) = log_dirs::describe(cluster, id, None).await else { continue };
        let working = answer.results.iter().filter(|dir| dir.error_code == 0);
        let free = working.filter_map(|dir| u64::try_from(dir.usable_bytes).ok());
        room.extend(free.reduce(u64::saturating_add).map(|free| (id, free)));
        let replicas = answer.results.iter().flat_map(log_dirs::replicas);
        for (place, replica) in replicas.filter(|(_, replica)| !replica.is_future_key) {
            let bytes = u64::try_from(replica.partition_size).unwrap_or(0);
            sizes.entry(place).or_default().insert(id, bytes);
        }
    }
    Ok((sizes, room))
}

impl From<&Seen> for Layout {
    fn from(seen: &Seen) -> Self {
        let brokers = seen.brokers.iter().map(|broker| {
            let (host, rack) = (broker.host.clone(), broker.rack.clone());
            (broker.broker_id, Broker { host, rack, serves: !broker.is_fenced })
        });
        let partitions = seen.topics.iter().flat_map(|topic| {
            let name = topic.name.as_deref().unwrap_or_default();
            topic.partitions.iter().map(move |partition| {
                let found = Partition {
                    replicas: partition.replica_nodes.clone(),
                    in_sync: partition.isr_nodes.clone(),
                    offline: partition.offline_replicas.clone(),
                    leader: Some(partition.leader_id).filter(|id| *id >= 0),
                    epoch: partition.leader_epoch,
                    min_in_sync: seen.min_isr_of(name, partition),
                    bytes: 0,
                };
                (TopicPartition::new(name, partition.partition_index), found)
            })
        });
        let silent = seen.silent_voters();
        let voters = seen.quorum.iter().flat_map(|quorum| &quorum.current_voters);
        let voters = voters.map(|voter| (voter.replica_id, !silent.contains(&voter.replica_id)));
        Self {
            brokers: brokers.collect_map(),
            partitions: partitions.collect_map(),
            voters: voters.collect_map(),
            cordoned: BTreeSet::new(),
            room: BTreeMap::new(),
        }
    }
}
