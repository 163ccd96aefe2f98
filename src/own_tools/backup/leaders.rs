//! The leaders of partitions, which change while a backup or a restore runs.

use vltava_client::{ClientError, Cluster, Connection};
use vltava_protocol::types::TopicPartition;

/// Runs `attempt` with a connection to the partition's leader. After a transient error it looks the leader up again,
/// until the deadline.
pub(super) async fn at_leader<T>(
    cluster: &mut Cluster,
    partition: &TopicPartition,
    mut attempt: impl AsyncFnMut(&Cluster, &Connection) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut attempt_once = async |cluster: &mut Cluster| {
        let leader = cluster.find_leader(partition).await?;
        let connection = cluster.node(leader).await?;
        attempt(cluster, &connection).await
    };
    cluster
        .retry(async |cluster| {
            attempt_once(cluster)
                .await
                .inspect_err(|_| cluster.forget_leader(partition))
                .map_err(timeout_as_disconnect)
        })
        .await
}

/// Whether each partition of a topic has a leader.
pub(super) async fn is_led(cluster: &mut Cluster, topic: &str) -> Result<bool, ClientError> {
    let answer = cluster.metadata(Some(&[topic.to_owned()]), false).await?;
    let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.all(|partition| partition.leader_id >= 0))
}

/// Treats a timeout as a disconnect: the leader may have died, so the request is retried with a new one.
pub(super) fn timeout_as_disconnect(error: ClientError) -> ClientError {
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
    use vltava_protocol::wire::messages::metadata::MetadataRequest;

    #[tokio::test]
    async fn one_partition_without_a_leader_is_noticed() {
        let mut second = vec![-1, 2];
        let versions = [(ApiKey::Metadata, 9)];
        let address = testing::serve(&versions, move |asked| {
            let leaders = [1, second.pop().unwrap_or(-1)];
            asked.answer::<MetadataRequest>(&testing::metadata(&[], "t", &leaders))
        });
        let time_limit = Duration::from_secs(20);
        let mut cluster = Cluster::new(&address.await, Settings::default(), time_limit);
        assert_eq!(is_led(&mut cluster, "t").await.ok(), Some(true));
        assert_eq!(is_led(&mut cluster, "t").await.ok(), Some(false));
    }
}
