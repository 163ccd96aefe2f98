//! Empties a topic by DeleteRecords, up to the offsets that its user has confirmed. Later records stay.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::{Fault, check};
use super::topics::{CHANGE_MS, found};
use vltava_client::Cluster;
use vltava_client::admin::partitions::delete_records_request;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, TopicPartition};

#[derive(Deserialize)]
pub(super) struct Asked {
    topic: String,
    /// The topic's id: another topic may have got the name while the dialog was open.
    id: String,
    /// The end of each partition, in their order.
    ends: Vec<Offset>,
}

pub(super) async fn empty(cluster: &mut Cluster, asked: &Asked) -> Result<Value, Fault> {
    let topic = found(cluster, &asked.topic).await?;
    if topic.topic_id.to_string() != asked.id || topic.partitions.len() != asked.ends.len() {
        return Err(Fault::wrong("The topic has changed meanwhile. Nothing is deleted."));
    }
    // To a broker, −1 means whatever the partition has by then.
    if asked.ends.iter().any(|end| *end < 0) {
        return Err(Fault::wrong("An offset cannot be negative."));
    }
    let mut leaders: BTreeMap<NodeId, Vec<(TopicPartition, Offset)>> = BTreeMap::new();
    for (partition, end) in (0..).zip(&asked.ends) {
        let missing = || format!("Partition {partition} has no leader. Nothing is deleted.");
        let leader = cluster.leader(&asked.topic, partition);
        let ends = leaders.entry(leader.ok_or_else(|| Fault::unavailable(missing()))?).or_default();
        ends.push((TopicPartition::new(&asked.topic, partition), *end));
    }
    let mut outcomes = Vec::new();
    for (leader, ends) in leaders {
        outcomes.extend(delete(cluster, leader, &ends).await);
    }
    let all = outcomes.len();
    let done = outcomes.iter().flatten().count();
    let Some(mut fault) = outcomes.into_iter().find_map(Result::err) else { return Ok(json!({})) };
    if fault.code == ErrorCode::PolicyViolation.name() {
        fault.message =
            "A topic cannot be emptied while it is a mirror, or its cleanup.policy is only compact.".into();
    } else if done > 0 || fault.status != 403 {
        fault.message =
            format!("{done} of {all} partitions are certainly emptied. {}", fault.message);
    }
    Err(fault)
}

/// The outcome for each partition of one leader.
async fn delete(
    cluster: &mut Cluster,
    leader: NodeId,
    ends: &[(TopicPartition, Offset)],
) -> Vec<Result<(), Fault>> {
    let request = delete_records_request(ends.iter().map(|(place, end)| (place, *end)), CHANGE_MS);
    let topics = match async { cluster.node(leader).await?.ask(&request).await }.await {
        Ok(response) => response.topics,
        Err(error) => return vec![Err(error.into()); ends.len()],
    };
    let results = topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|one| (one.partition_index, one))
        .collect_map();
    let outcome = |(place, end): &(TopicPartition, Offset)| {
        let result = results.get(&place.partition);
        result.map_or(Ok(()), |result| check(result.error_code, None))?;
        if result.is_some_and(|result| result.low_watermark >= *end) {
            Ok(())
        } else {
            Err(Fault::unavailable(format!("A replica of {place} may still have records.")))
        }
    };
    ends.iter().map(outcome).collect()
}
