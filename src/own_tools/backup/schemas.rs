//! The topic of a schema registry, which a cluster may have before a restore, and may refuse to delete.

use std::collections::BTreeMap;

use super::manifest::Topic;
use vltava_client::offsets::{LATEST, list_offsets};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;

pub(super) const TOPIC: &str = "_schemas";
/// The cleanup policy without which the schema registry's topic loses schemas.
pub(super) const POLICY: (&str, &str) = ("cleanup.policy", "compact");

/// Whether a topic of a backup is the schema registry's.
pub(super) fn is_registry_topic(topic: &Topic) -> bool {
    topic.name == TOPIC && topic.partitions.len() == 1
}

/// Whether the schema registry's topic exists, with one partition that has never had a record.
pub(super) async fn is_empty(cluster: &mut Cluster) -> Result<bool, ClientError> {
    let answer = cluster.metadata(Some(&[TOPIC.to_owned()]), false).await?;
    if answer.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>() != 1 {
        return Ok(false);
    }
    let times = BTreeMap::from([(TopicPartition::new(TOPIC, 0), LATEST)]);
    let ends = list_offsets(cluster, &times, 0).await?;
    Ok(matches!(ends.into_values().next(), Some(Ok(0))))
}

/// Whether the cluster has a topic of the schema registry that is in use.
pub(super) async fn has_records(cluster: &mut Cluster) -> Result<bool, ClientError> {
    let answer = cluster.metadata(Some(&[TOPIC.to_owned()]), false).await?;
    let is_missing =
        answer.topics.iter().all(|it| it.error_code == ErrorCode::UnknownTopicOrPartition.code());
    Ok(!is_missing && !is_empty(cluster).await?)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use vltava_client::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::metadata::MetadataRequest;

    #[tokio::test]
    async fn only_one_partition_without_records_is_empty() {
        for (partitions, end, expected) in
            [(1, 0, true), (1, 3, false), (2, 0, false), (0, 0, false)]
        {
            let versions = [(ApiKey::Metadata, 9), (ApiKey::ListOffsets, 6)];
            let serving = testing::serve(&versions, move |asked| match asked.key {
                ApiKey::Metadata => {
                    let metadata =
                        testing::metadata(&[(1, asked.port)], TOPIC, &vec![1; partitions]);
                    asked.answer::<MetadataRequest>(&metadata)
                }
                _ => asked.answer_offsets(|_, _| Ok(end)),
            });
            let address = serving.await;
            let mut cluster = Cluster::new(&address, Settings::default(), Duration::from_secs(20));
            assert_eq!(is_empty(&mut cluster).await.ok(), Some(expected), "{partitions}, {end}");
        }
    }
}
