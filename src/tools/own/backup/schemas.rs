//! The topic of a schema registry, which a cluster may have before a restore, and may refuse to delete.

use std::collections::BTreeMap;

use super::manifest::Topic;
use vltava_client::offsets::{LATEST, list_offsets};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::types::TopicPartition;

pub(super) const TOPIC: &str = "_schemas";
/// The setting without which the topic loses schemas.
pub(super) const POLICY: (&str, &str) = ("cleanup.policy", "compact");

/// Whether a topic of a backup is the schema registry's.
pub(super) fn is_theirs(topic: &Topic) -> bool {
    topic.name == TOPIC && topic.partitions.len() == 1
}

/// Whether the cluster has the topic, with one partition that has never had a record.
pub(super) async fn is_empty(cluster: &mut Cluster) -> Result<bool, ClientError> {
    let answer = cluster.metadata(Some(&[TOPIC.to_owned()]), false).await?;
    if answer.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>() != 1 {
        return Ok(false);
    }
    let times = BTreeMap::from([(TopicPartition::new(TOPIC, 0), LATEST)]);
    let ends = list_offsets(cluster, &times, 0).await?;
    Ok(matches!(ends.into_values().next(), Some(Ok(0))))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, OnceLock};
    use std::time::Duration;

    use super::*;
    use vltava_client::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::list_offsets::{
        ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
        ListOffsetsTopicResponse,
    };
    use vltava_protocol::wire::messages::metadata::{
        MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
        MetadataResponseTopic,
    };

    fn metadata(port: i32, partitions: i32) -> MetadataResponse {
        let host = "127.0.0.1".to_owned();
        let broker = MetadataResponseBroker { node_id: 1, host, port, ..Default::default() };
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: 1,
            ..Default::default()
        };
        let (name, partitions) = (Some(TOPIC.to_owned()), (0..partitions).map(partition).collect());
        let topic = MetadataResponseTopic { name, partitions, ..Default::default() };
        MetadataResponse { brokers: vec![broker], topics: vec![topic], ..Default::default() }
    }

    fn ends(offset: i64) -> ListOffsetsResponse {
        let partitions = vec![ListOffsetsPartitionResponse { offset, ..Default::default() }];
        let topic =
            ListOffsetsTopicResponse { name: TOPIC.to_owned(), partitions, ..Default::default() };
        ListOffsetsResponse { topics: vec![topic], ..Default::default() }
    }

    #[tokio::test]
    async fn only_one_partition_without_records_is_empty() {
        for (partitions, end, expected) in
            [(1, 0, true), (1, 3, false), (2, 0, false), (0, 0, false)]
        {
            let port = Arc::new(OnceLock::<i32>::new());
            let own = Arc::clone(&port);
            let versions = [(ApiKey::Metadata, 9), (ApiKey::ListOffsets, 6)];
            let serving = testing::serve(&versions, move |asked| match asked.key {
                ApiKey::Metadata => {
                    asked.answer::<MetadataRequest>(&metadata(*own.get()?, partitions))
                }
                _ => asked.answer::<ListOffsetsRequest>(&ends(end)),
            });
            let address = serving.await;
            let number = address.rsplit(':').next().and_then(|text| text.parse::<i32>().ok());
            port.set(number.expect("a port")).expect("it is set once");
            let mut cluster = Cluster::new(&address, Settings::default(), Duration::from_secs(20));
            assert_eq!(is_empty(&mut cluster).await.ok(), Some(expected), "{partitions}, {end}");
        }
    }
}
