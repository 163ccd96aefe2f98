//! The leaders of partitions, which change while a backup or a restore runs.

use vltava_client::{ClientError, Cluster};

/// Whether each partition of a topic has a leader.
pub(super) async fn is_led(cluster: &mut Cluster, topic: &str) -> Result<bool, ClientError> {
    let answer = cluster.metadata(Some(&[topic.to_owned()]), false).await?;
    let mut partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.all(|partition| partition.leader_id >= 0))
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
