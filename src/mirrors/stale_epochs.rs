//! Finds the leader epochs of a source, a cluster from which this one mirrors, if its Metadata is
//! older than version 9 (Kafka 2.1 to 2.3).
//!
//! Those releases report too low an epoch during a reassignment, and Kafka's clients then send none. A mirror needs the
//! epoch to notice each new leader, so it probes the leader, which refuses every epoch below its own as fenced.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::{ClientError, Cluster, Connection};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, NodeId, PartitionId};
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataResponse};
use vltava_protocol::wire::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};

/// The first version of Metadata whose epochs can be trusted.
const RELIABLE_VERSION: i16 = 9;
/// The most leader epochs that are probed. A reassignment adds only a few.
const STEPS_MAX: usize = 32;

/// Leader epochs, by topic and partition.
type Epochs = BTreeMap<String, BTreeMap<PartitionId, LeaderEpoch>>;

/// Raises the epochs in `metadata` to the leaders' real ones. If a leader does not answer, its epochs stay as they are.
pub(super) async fn correct(source: &mut Cluster, metadata: &mut MetadataResponse) {
    let version =
        source.any().await.and_then(|connection| connection.version_of::<MetadataRequest>());
    if !version.is_ok_and(|version| version < RELIABLE_VERSION) {
        return;
    }

    // Group the reported epochs by leader, let each leader correct its own, and write them back.
    let mut leaders = BTreeMap::<NodeId, Epochs>::new();
    for topic in &metadata.topics {
        for partition in &topic.partitions {
            let has_leader_and_epoch = partition.leader_id >= 0 && partition.leader_epoch >= 0;
            if !has_leader_and_epoch {
                continue;
            }
            let name = topic.name.clone().unwrap_or_default();
            let epochs = leaders.entry(partition.leader_id).or_default().entry(name).or_default();
            epochs.insert(partition.partition_index, partition.leader_epoch);
        }
    }

    for (id, epochs) in &mut leaders {
        let asking = async { probe_epochs(&*source.node(*id).await?, epochs).await };
        if let Err(error) = asking.await {
            tracing::debug!(leader = id, %error, "cannot get the epochs from a leader of the source");
        }
    }

    for topic in &mut metadata.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        for partition in &mut topic.partitions {
            let epoch = leaders
                .get(&partition.leader_id)
                .and_then(|epochs| epochs.get(name)?.get(&partition.partition_index));
            if let Some(epoch) = epoch {
                partition.leader_epoch = *epoch;
            }
        }
    }
}

/// Raises each of the `epochs` by one at a time, until the `leader` no longer refuses it with
/// `FENCED_LEADER_EPOCH`. OffsetForLeaderEpoch serves only as the probe: its offsets are ignored.
async fn probe_epochs(leader: &Connection, epochs: &mut Epochs) -> Result<(), ClientError> {
    let mut topics_to_probe: BTreeSet<String> = epochs.keys().cloned().collect();
    for _ in 0..STEPS_MAX {
        let mut topics = Vec::new();
        for topic in std::mem::take(&mut topics_to_probe) {
            let partitions = epochs
                .get(&topic)
                .into_iter()
                .flatten()
                .map(|(&partition, &epoch)| OffsetForLeaderPartition {
                    partition,
                    current_leader_epoch: epoch,
                    leader_epoch: epoch,
                    ..Default::default()
                })
                .collect();
            topics.push(OffsetForLeaderTopic { topic, partitions, ..Default::default() });
        }
        if topics.is_empty() {
            break;
        }

        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics, ..Default::default() };
        for topic in leader.ask(&request).await?.topics {
            let Some(topic_epochs) = epochs.get_mut(&topic.topic) else { continue };
            let fenced = ErrorCode::FencedLeaderEpoch.code();
            for answer in topic.partitions.iter().filter(|answer| answer.error_code == fenced) {
                topic_epochs
                    .entry(answer.partition)
                    .and_modify(|epoch| *epoch = epoch.saturating_add(1));
                topics_to_probe.insert(topic.topic.clone());
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use vltava_client::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::offset_for_leader_epoch::{
        EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
    };

    /// A Metadata response in which broker 0 leads `t-0` in epoch 3.
    fn named(port: i32) -> MetadataResponse {
        let mut metadata = testing::metadata(&[(0, port)], "t", &[0]);
        metadata.topics[0].partitions[0].leader_epoch = 3;
        metadata
    }

    /// The answer of a leader in epoch 5.
    fn answer(request: &OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        let is_old = request.topics[0].partitions[0].current_leader_epoch < 5;
        let error_code = if is_old { ErrorCode::FencedLeaderEpoch.code() } else { 0 };
        let topic = "t".to_owned();
        let partitions = vec![EpochEndOffset { error_code, ..Default::default() }];
        let topics = vec![OffsetForLeaderTopicResult { topic, partitions, ..Default::default() }];
        OffsetForLeaderEpochResponse { topics, ..Default::default() }
    }

    #[tokio::test]
    async fn the_leader_corrects_the_epochs_of_old_metadata() {
        for (version, epoch) in [(8, 5), (9, 3)] {
            let versions = [(ApiKey::Metadata, version), (ApiKey::OffsetForLeaderEpoch, 3)];
            let serving = testing::serve(&versions, move |asked| match asked.key {
                ApiKey::Metadata => asked.answer::<MetadataRequest>(&named(asked.port)),
                _ => asked.answer::<OffsetForLeaderEpochRequest>(&answer(&asked.read())),
            });
            let address = serving.await;
            let mut source = Cluster::new(&address, Settings::default(), Duration::from_secs(20));
            let mut metadata = source.metadata(None, false).await.unwrap();
            correct(&mut source, &mut metadata).await;
            assert_eq!(metadata.topics[0].partitions[0].leader_epoch, epoch);
        }
    }
}
