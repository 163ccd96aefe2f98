//! Asks the active controller for the state of its healer.

use crate::{ClientError, Cluster};
use vltava_protocol::extensions::tag;
use vltava_protocol::healer::{Line, read};
use vltava_protocol::types::METADATA_TOPIC;
use vltava_protocol::wire::messages::describe_quorum::{
    DescribeQuorumRequest, PartitionData, TopicData,
};

/// The state of the healer, for a user who may describe the cluster.
pub async fn ask(cluster: &mut Cluster) -> Result<Vec<Line>, ClientError> {
    let topic = TopicData {
        topic_name: METADATA_TOPIC.to_owned(),
        partitions: vec![PartitionData::default()],
        ..Default::default()
    };
    let mut request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    request.unknown_tags.push(tag::HEALER_STATE, &[]);
    let answer = cluster.ask(&request).await?;
    ClientError::check(answer.error_code, answer.error_message.clone())?;
    for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
        ClientError::check(partition.error_code, partition.error_message.clone())?;
    }
    Ok(read(&answer.unknown_tags))
}
