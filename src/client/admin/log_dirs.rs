//! Describes the log directories of a broker, and moves replicas between them.

use std::time::Duration;

use crate::{ClientError, Cluster};
use vltava_protocol::extensions::tag;
use vltava_protocol::types::{NodeId, TopicPartition, by_topic};
use vltava_protocol::wire::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use vltava_protocol::wire::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsRequest,
    DescribeLogDirsResponse, DescribeLogDirsResult,
};

/// The log directories of a broker, with its replicas of `partitions`, or of all. The response is not checked.
pub async fn describe(
    cluster: &mut Cluster,
    broker: NodeId,
    partitions: Option<&[TopicPartition]>,
) -> Result<DescribeLogDirsResponse, ClientError> {
    let topics = partitions.map(|partitions| {
        by_topic(partitions.iter().map(|partition| (partition, partition.partition)))
            .into_iter()
            .map(|(topic, partitions)| DescribableLogDirTopic {
                topic: topic.to_owned(),
                partitions,
                ..Default::default()
            })
            .collect()
    });
    cluster.node(broker).await?.ask(&DescribeLogDirsRequest { topics, ..Default::default() }).await
}

/// The time that a broker has to list all of its replicas.
const LISTED_WITHIN: Duration = Duration::from_secs(20);

/// The log directories of these brokers, with all replicas. The responses are checked.
pub async fn describe_each(
    cluster: &mut Cluster,
    brokers: &[NodeId],
) -> Vec<(NodeId, Result<Vec<DescribeLogDirsResult>, ClientError>)> {
    let request = DescribeLogDirsRequest { topics: None, ..Default::default() };
    let checked = |answer: DescribeLogDirsResponse| {
        ClientError::check(answer.error_code, None).map(|()| answer.results)
    };
    let answers = cluster.ask_each(brokers, &request, LISTED_WITHIN.min(cluster.deadline())).await;
    answers.into_iter().map(|(id, answer)| (id, answer.and_then(checked))).collect()
}

/// Asks each of these brokers which topics have encrypted files there. An answer has their names,
/// with commas between them.
pub async fn encrypted_topics(
    cluster: &mut Cluster,
    brokers: &[NodeId],
) -> Vec<(NodeId, Result<String, ClientError>)> {
    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    request.unknown_tags.push(tag::ENCRYPTED, b"");
    let names = |answer: DescribeLogDirsResponse| -> Result<String, ClientError> {
        ClientError::check(answer.error_code, None)?;
        match answer.unknown_tags.get(tag::ENCRYPTED) {
            Some(names) => Ok(String::from_utf8_lossy(names).into_owned()),
            None => Err(ClientError::Protocol("its release does not examine them".to_owned())),
        }
    };
    let answers = cluster.ask_each(brokers, &request, LISTED_WITHIN.min(cluster.deadline())).await;
    answers.into_iter().map(|(id, answer)| (id, answer.and_then(names))).collect()
}

/// The replicas in a directory.
pub fn replicas(
    dir: &DescribeLogDirsResult,
) -> impl Iterator<Item = (TopicPartition, &DescribeLogDirsPartition)> {
    dir.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|replica| (TopicPartition::new(&topic.name, replica.partition_index), replica))
    })
}

/// The request that moves a broker's replicas of `partitions` to the directory `path`.
pub fn move_request(path: &str, partitions: &[TopicPartition]) -> AlterReplicaLogDirsRequest {
    let topics = partitions.iter().map(|partition| AlterReplicaLogDirTopic {
        name: partition.topic.clone(),
        partitions: vec![partition.partition],
        ..Default::default()
    });
    let path = path.to_owned();
    let topics = topics.collect();
    let dir = AlterReplicaLogDir { path, topics, ..Default::default() };
    AlterReplicaLogDirsRequest { dirs: vec![dir], ..Default::default() }
}
