//! Fetch requests without a session, and the partitions in their responses. Nothing is retried here.

use crate::partition::{self, Broker, Target};
use crate::{ClientError, Cluster};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};

pub type Wanted<'a> = (Target<'a>, FetchPartition);

impl<'a> Target<'a> {
    /// The partition's batches from the one with `offset` on, up to `bytes_max`. The first batch of a response comes
    /// whatever its size (KIP-74).
    pub fn read_from(self, offset: Offset, bytes_max: i32) -> Wanted<'a> {
        let partition = FetchPartition {
            partition: self.partition,
            current_leader_epoch: self.leader_epoch,
            fetch_offset: offset,
            partition_max_bytes: bytes_max,
            ..Default::default()
        };
        (self, partition)
    }
}

/// A fetch that does not wait, and includes uncommitted transactions. The partitions keep their order, in which the
/// broker fills its response.
pub fn request<'a>(wanted: impl IntoIterator<Item = Wanted<'a>>) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (target, partition) in wanted {
        match topics.last_mut().filter(|last| last.topic == target.topic) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic: target.topic.to_owned(),
                topic_id: target.topic_id,
                partitions: vec![partition],
                ..Default::default()
            }),
        }
    }
    FetchRequest { topics, ..Default::default() }
}

/// Sends a fetch from one topic, and returns the [`partitions`] of the response.
pub async fn send(
    leader: &impl Broker,
    request: &FetchRequest,
) -> Result<Vec<PartitionData>, ClientError> {
    let version_max = partition::version_max(request.topics.iter().map(|topic| topic.topic_id));
    partitions(leader.ask_up_to(request, version_max).await?)
}

/// The partitions of a response, each with its own error code. A throttled client gets none.
pub fn partitions(response: FetchResponse) -> Result<Vec<PartitionData>, ClientError> {
    ClientError::check(response.error_code, None)?;
    Ok(response.responses.into_iter().flat_map(|topic| topic.partitions).collect())
}

/// The partitions of a response to a fetch of `asked`, with their names. Topics have names before version 13, and ids
/// from then on.
pub fn named_partitions<'a>(
    cluster: &Cluster,
    asked: impl Iterator<Item = &'a TopicPartition> + Clone,
    response: FetchResponse,
) -> Vec<(TopicPartition, PartitionData)> {
    let mut partitions = Vec::new();
    for topic in response.responses {
        let requested = asked.clone().find(|requested| {
            requested.topic == topic.topic
                || (topic.topic.is_empty()
                    && cluster.topic_id(&requested.topic) == Some(topic.topic_id))
        });
        let Some(requested) = requested else { continue };
        partitions.extend(
            topic
                .partitions
                .into_iter()
                .map(|data| (TopicPartition::new(&requested.topic, data.partition_index), data)),
        );
    }
    partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_keep_their_order() {
        let wanted = [("b", 1), ("b", 0), ("a", 0), ("b", 2)];
        let topics = request(wanted.map(|(name, at)| Target::new(name, at).read_from(0, 1))).topics;
        let runs: Vec<_> = topics.iter().map(|one| (&*one.topic, one.partitions.len())).collect();
        assert_eq!(runs, [("b", 2), ("a", 1), ("b", 1)]);
    }
}
