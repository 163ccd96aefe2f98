//! Queries the cluster for reassignments, replicas and log directories.

use std::collections::{BTreeMap, BTreeSet};

use super::{Assignment, LogDirs};
use crate::options::Exception;
use crate::tool::exception_class;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, TopicPartition};
use vltava_protocol::wire::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest,
};
use vltava_protocol::wire::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;

/// The reassignment of a partition.
pub(crate) struct Moving {
    pub(crate) replicas: Vec<NodeId>,
    pub(crate) adding: Vec<NodeId>,
    pub(crate) removing: Vec<NodeId>,
}

/// All reassignments in progress.
pub(crate) async fn ongoing(
    cluster: &mut Cluster,
) -> Result<BTreeMap<TopicPartition, Moving>, Exception> {
    let request = ListPartitionReassignmentsRequest { topics: None, ..Default::default() };
    let answer = cluster.ask(&request).await?;
    ClientError::check(answer.error_code, answer.error_message)?;
    let mut moving = BTreeMap::new();
    for topic in answer.topics {
        for partition in topic.partitions {
            let topic_partition =
                TopicPartition::new(topic.name.clone(), partition.partition_index);
            let (adding, removing) = (partition.adding_replicas, partition.removing_replicas);
            moving
                .insert(topic_partition, Moving { replicas: partition.replicas, adding, removing });
        }
    }
    Ok(moving)
}

/// The replicas of all partitions of `topics`, which must exist.
pub(super) async fn assignment_of(
    cluster: &mut Cluster,
    topics: &[String],
) -> Result<Assignment, Exception> {
    let (assignment, unknown) = replicas_of(cluster, topics).await?;
    match unknown.first() {
        None => Ok(assignment),
        Some(topic) => Err(unknown_partition(format!("Topic {topic} not found."))),
    }
}

pub(super) fn unknown_partition(why: String) -> Exception {
    Exception::new(&exception_class(ErrorCode::UnknownTopicOrPartition), why).in_execution()
}

/// The replicas of all partitions of `topics`, and the topics that do not exist.
async fn replicas_of(
    cluster: &mut Cluster,
    topics: &[String],
) -> Result<(Assignment, Vec<String>), Exception> {
    let answer = cluster.metadata(Some(topics), false).await?;
    let (mut assignment, mut unknown) = (Assignment::new(), Vec::new());
    for topic in answer.topics {
        let name = topic.name.unwrap_or_default();
        if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
            unknown.push(name);
            continue;
        }
        let known = ClientError::check(topic.error_code, None);
        known.map_err(|error| Exception::from(error).in_execution())?;
        for partition in topic.partitions {
            let topic_partition = TopicPartition::new(name.clone(), partition.partition_index);
            assignment.insert(topic_partition, partition.replica_nodes);
        }
    }
    Ok((assignment, unknown))
}

/// The current replicas of the partitions of `wanted` that exist.
pub(super) async fn assignment_now(
    cluster: &mut Cluster,
    wanted: &Assignment,
) -> Result<Assignment, Exception> {
    let names: BTreeSet<_> = wanted.keys().map(|partition| partition.topic.clone()).collect();
    let (mut assignment, _) = replicas_of(cluster, &names.into_iter().collect::<Vec<_>>()).await?;
    assignment.retain(|partition, _| wanted.contains_key(partition));
    Ok(assignment)
}

/// The current log directories of replicas, and those that they are moving to.
#[derive(Default)]
pub(super) struct ReplicaDirs {
    pub(super) current: LogDirs,
    pub(super) future: LogDirs,
}

/// The log directories of an assignment's replicas. Brokers that do not answer are skipped, so that replicas can move
/// away from a lost broker.
pub(super) async fn log_dirs(
    cluster: &mut Cluster,
    assignment: &Assignment,
) -> Result<ReplicaDirs, Exception> {
    let mut brokers: BTreeMap<NodeId, BTreeMap<String, Vec<i32>>> = BTreeMap::new();
    for (topic_partition, replicas) in assignment {
        for &node in replicas {
            let topics = brokers.entry(node).or_default();
            topics
                .entry(topic_partition.topic.clone())
                .or_default()
                .push(topic_partition.partition);
        }
    }
    let mut replica_dirs = ReplicaDirs::default();
    for (broker, topics) in brokers {
        let topics = topics.into_iter().map(|(topic, partitions)| DescribableLogDirTopic {
            topic,
            partitions,
            ..Default::default()
        });
        let topics = Some(topics.collect());
        let request = DescribeLogDirsRequest { topics, ..Default::default() };
        let asked = async { cluster.node(broker).await?.ask(&request).await };
        let Ok(answer) = asked.await else { continue };
        for result in answer.results {
            for topic in result.topics {
                for partition in &topic.partitions {
                    let topic_partition =
                        TopicPartition::new(topic.name.clone(), partition.partition_index);
                    let dirs = match partition.is_future_key {
                        true => &mut replica_dirs.future,
                        false => &mut replica_dirs.current,
                    };
                    dirs.insert((topic_partition, broker), result.log_dir.clone());
                }
            }
        }
    }
    Ok(replica_dirs)
}
