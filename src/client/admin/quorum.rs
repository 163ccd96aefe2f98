//! Describes the metadata quorum.

use super::Checked;
use crate::{ClientError, Cluster};
use vltava_protocol::types::METADATA_TOPIC;
use vltava_protocol::wire::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, PartitionData, PartitionDataResponse, TopicData,
};

impl Checked for DescribeQuorumResponse {
    fn checked(self) -> Result<Self, ClientError> {
        ClientError::check(self.error_code, self.error_message.clone())?;
        for partition in self.topics.iter().flat_map(|topic| &topic.partitions) {
            ClientError::check(partition.error_code, partition.error_message.clone())?;
        }
        Ok(self)
    }
}

/// The request for the voters, the observers and the leader of the metadata log.
pub fn request() -> DescribeQuorumRequest {
    let topic_name = METADATA_TOPIC.to_owned();
    let partitions = vec![PartitionData::default()];
    let topic = TopicData { topic_name, partitions, ..Default::default() };
    DescribeQuorumRequest { topics: vec![topic], ..Default::default() }
}

/// The voters, the observers and the leader of the metadata log.
pub async fn describe(cluster: &mut Cluster) -> Result<PartitionDataResponse, ClientError> {
    described(cluster.ask(&request()).await?)
}

pub fn described(response: DescribeQuorumResponse) -> Result<PartitionDataResponse, ClientError> {
    let topics = response.checked()?.topics;
    super::only(topics.into_iter().flat_map(|topic| topic.partitions), "quorum")
}
