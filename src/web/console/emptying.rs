//! Empties a topic by DeleteRecords, up to the offsets that its user has confirmed. Later records stay.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::{Fault, check};
use super::topics::{CHANGE_MS, find_same_topic};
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
    /// The end offset of each partition, as the user has confirmed it, by partition number.
    ends: Vec<Offset>,
}

/// Deletes a topic's records below the end offsets that the user has confirmed, of which `asked`
/// has one for each partition. Deletes nothing if the topic has changed since the confirmation, or
/// if a partition has no leader.
pub(super) async fn empty(cluster: &mut Cluster, asked: &Asked) -> Result<Value, Fault> {
    let topic = find_same_topic(cluster, &asked.topic, Some(&asked.id)).await?;
    if topic.partitions.len() != asked.ends.len() {
        return Err(Fault::changed("The topic has got more partitions meanwhile."));
    }
    // To a broker, −1 means the high watermark at that moment, which would also delete records that
    // came after the confirmation.
    if asked.ends.iter().any(|end| *end < 0) {
        return Err(Fault::wrong("An offset cannot be negative."));
    }

    let mut leaders: BTreeMap<NodeId, Vec<(TopicPartition, Offset)>> = BTreeMap::new();
    for (partition, end) in (0..).zip(&asked.ends) {
        let Some(leader) = cluster.leader(&asked.topic, partition) else {
            return Err(Fault::unavailable(format!(
                "Partition {partition} has no leader. Nothing is deleted."
            )));
        };
        leaders
            .entry(leader)
            .or_default()
            .push((TopicPartition::new(&asked.topic, partition), *end));
    }

    let mut outcomes = Vec::new();
    for (leader, ends) in leaders {
        outcomes.extend(delete(cluster, leader, &ends).await);
    }

    // Report the first failure, and say how far the deletion got unless it was simply forbidden.
    let total = outcomes.len();
    let done = outcomes.iter().flatten().count();
    let Some(mut fault) = outcomes.into_iter().find_map(Result::err) else { return Ok(json!({})) };
    if fault.code == ErrorCode::PolicyViolation.name() {
        fault.message =
            "A topic cannot be emptied while it is a mirror, or its cleanup.policy is only compact.".into();
    } else if done > 0 || fault.status != 403 {
        fault.message =
            format!("{done} of {total} partitions are certainly emptied. {}", fault.message);
    }
    Err(fault)
}

/// Sends DeleteRecords to one leader, and returns an outcome for each entry of `ends`. A partition
/// counts as emptied only if its low watermark has reached the requested offset.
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
        .map(|result| (result.partition_index, result))
        .collect_map();
    ends.iter()
        .map(|(place, end)| {
            if let Some(result) = results.get(&place.partition) {
                check(result.error_code, None)?;
                if result.low_watermark >= *end {
                    return Ok(());
                }
            }
            Err(Fault::unavailable(format!("A replica of {place} may still have records.")))
        })
        .collect()
}
