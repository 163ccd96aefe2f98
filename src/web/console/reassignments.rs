//! The running reassignments, and how much each new replica has copied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;

use super::fault::Fault;
use super::groups::topic_name;
use super::lacks::Lacks;
use super::topics::CHANGE_MS;
use vltava_client::Cluster;
use vltava_client::admin::{log_dirs, partitions, topics};
use vltava_protocol::types::{NodeId, TopicPartition};

/// The most reassignments that a page shows.
const LISTED_MAX: usize = 5_000;
/// The time that each broker has to report the sizes of its replicas.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The size in bytes of each replica, by its partition and its broker.
type Sizes = BTreeMap<TopicPartition, BTreeMap<NodeId, i64>>;

/// Lists the running reassignments with the replicas in sync, and the size of each replica whose
/// broker answers. `count` is the number of all, also if the list is cut.
pub(super) async fn list(cluster: &mut Cluster, lacks: &mut Lacks) -> Result<Value, Fault> {
    lacks.require_controller()?;
    let mut running = partitions::reassignments(cluster, CHANGE_MS).await?;
    let count = running.len();
    if count > LISTED_MAX {
        running.truncate(LISTED_MAX);
        lacks.add(format!("The list and the sums cover only the first {LISTED_MAX} partitions."));
    }
    let places = Vec::from_iter(running.iter().map(|(place, _)| place.clone()));

    let mut in_sync = BTreeMap::new();
    for topic in topics::refresh(cluster, &places).await? {
        for partition in &topic.partitions {
            let place = TopicPartition::new(topic_name(&topic), partition.partition_index);
            in_sync.insert(place, partition.isr_nodes.clone());
        }
    }
    let brokers = BTreeSet::from_iter(running.iter().flat_map(|(_, moving)| &moving.replicas));
    let sizes = measure(cluster, brokers, &places).await;

    let listed = running.iter().map(|(place, moving)| {
        json!({
            "topic": place.topic,
            "partition": place.partition,
            "leader": cluster.leader(&place.topic, place.partition),
            "replicas": moving.replicas,
            "adding": moving.adding,
            "removing": moving.removing,
            "inSync": in_sync.get(place),
            "sizes": sizes.get(place),
        })
    });
    Ok(json!({"reassignments": Value::from_iter(listed), "count": count}))
}

/// Asks `brokers` for the sizes of their replicas of `places`. A broker that is down is left out,
/// because a reassignment that waits for it must still be listed.
async fn measure(
    cluster: &mut Cluster,
    brokers: BTreeSet<&NodeId>,
    places: &[TopicPartition],
) -> Sizes {
    let mut sizes = Sizes::new();
    for &broker in brokers {
        if cluster.nodes().all(|node| node.id != broker) {
            continue;
        }
        let asking = log_dirs::describe(cluster, broker, Some(places));
        let Ok(Ok(described)) = timeout(ANSWER_MAX, asking).await else { continue };
        for (place, replica) in described.results.iter().flat_map(log_dirs::replicas) {
            // A future replica is a copy on its way to another directory of the same broker.
            if !replica.is_future_key {
                sizes.entry(place).or_default().insert(broker, replica.partition_size);
            }
        }
    }
    sizes
}
