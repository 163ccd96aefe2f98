//! The sizes of a topic's partitions. Unlike their offsets, these need Describe on the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};

use super::fault::{Fault, check};
use super::lacks::Lacks;
use super::topics::{Named, find_topic};
use vltava_client::Cluster;
use vltava_client::admin::log_dirs;
use vltava_protocol::wire::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest,
};

/// The time that each leader has to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Returns the bytes that each partition takes on its leader's disk.
pub(super) async fn list(
    cluster: &mut Cluster,
    Named { topic }: &Named,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    let partitions = find_topic(cluster, topic).await?.partitions;
    let leaders = BTreeSet::from_iter(partitions.iter().map(|partition| partition.leader_id));
    let leaders = Vec::from_iter(leaders.into_iter().filter(|id| *id >= 0));
    let asked = DescribableLogDirTopic {
        topic: topic.clone(),
        partitions: partitions.iter().map(|partition| partition.partition_index).collect(),
        ..Default::default()
    };
    let request = DescribeLogDirsRequest { topics: Some(vec![asked]), ..Default::default() };

    let mut sizes = BTreeMap::new();
    for (broker, answer) in cluster.ask_each(&leaders, &request, ANSWER_MAX).await {
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => {
                let why = Fault::from(error).message;
                lacks.add(format!("The sizes on broker {broker} are missing: {why}"));
                continue;
            }
        };
        check(answer.error_code, None)?;
        for (place, replica) in answer.results.iter().flat_map(log_dirs::replicas) {
            if !replica.is_future_key && cluster.leader(topic, place.partition) == Some(broker) {
                sizes.insert(place.partition, replica.partition_size);
            }
        }
    }
    Ok(json!({"sizes": sizes}))
}
