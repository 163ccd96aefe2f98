//! The leaders of partitions, which change while a backup or a restore runs.

use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, TopicPartition};

/// Asks for metadata if the partition's leader is not known.
pub(super) async fn find_leader(
    cluster: &mut Cluster,
    at: &TopicPartition,
) -> Result<NodeId, ClientError> {
    if cluster.leader(&at.topic, at.partition).is_none() {
        cluster.metadata(Some(std::slice::from_ref(&at.topic)), false).await?;
    }
    cluster.leader(&at.topic, at.partition).ok_or_else(no_leader)
}

/// Whether each partition of a topic has a leader.
pub(super) async fn is_led(cluster: &mut Cluster, topic: &str) -> Result<bool, ClientError> {
    let answer = cluster.metadata(Some(&[topic.to_owned()]), false).await?;
    let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.all(|partition| partition.leader_id >= 0))
}

/// The error for a partition without a leader.
pub(super) fn no_leader() -> ClientError {
    ClientError::Api(ErrorCode::LeaderNotAvailable.into())
}

/// Treats a timeout as a disconnect: the leader may have died, so the request is retried with a new one.
pub(super) fn lost(error: ClientError) -> ClientError {
    match error {
        ClientError::Timeout(why) => ClientError::Disconnected(std::io::Error::other(why)),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use vltava_client::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::metadata::{
        MetadataRequest, MetadataResponse, MetadataResponsePartition, MetadataResponseTopic,
    };

    #[tokio::test]
    async fn one_partition_without_a_leader_is_noticed() {
        let mut second = vec![-1, 2];
        let versions = [(ApiKey::Metadata, 9)];
        let address = testing::serve(&versions, move |asked| {
            let leaders = [1, second.pop().unwrap_or(-1)];
            let partition =
                |leader_id| MetadataResponsePartition { leader_id, ..Default::default() };
            let partitions = leaders.map(partition).into();
            let topic = MetadataResponseTopic {
                name: Some("t".to_owned()),
                partitions,
                ..Default::default()
            };
            let answer = MetadataResponse { topics: vec![topic], ..Default::default() };
            asked.answer::<MetadataRequest>(&answer)
        });
        let time_limit = Duration::from_secs(20);
        let mut cluster = Cluster::new(&address.await, Settings::default(), time_limit);
        assert_eq!(is_led(&mut cluster, "t").await.ok(), Some(true));
        assert_eq!(is_led(&mut cluster, "t").await.ok(), Some(false));
    }
}
