//! Produce requests. [`send`] writes one batch, and is how brokers write to their internal topics. Nothing is retried
//! here: only the caller knows whether a batch may be written twice.

use bytes::Bytes;

use crate::ClientError;
use crate::partition::{self, Broker, Target, missing};
use vltava_protocol::types::{Offset, PartitionId, TopicId};
use vltava_protocol::wire::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};

/// Builds the request that writes batches to partitions of one topic, with `acks=all`. The leader
/// waits `timeout_ms` for its followers.
pub fn request(
    (topic, topic_id): (&str, TopicId),
    batches: impl IntoIterator<Item = (PartitionId, Bytes)>,
    timeout_ms: i32,
) -> ProduceRequest {
    let name = topic.into();
    let partition_data = batches
        .into_iter()
        .map(|(index, batch)| PartitionProduceData {
            index,
            records: Some(batch),
            ..Default::default()
        })
        .collect();
    let topic = TopicProduceData { name, topic_id, partition_data, ..Default::default() };
    ProduceRequest { acks: -1, timeout_ms, topic_data: [topic].into(), ..Default::default() }
}

/// The last version in which `request` can be sent.
pub fn version_max(request: &ProduceRequest) -> i16 {
    partition::version_max(request.topic_data.iter().map(|topic| topic.topic_id))
}

/// Writes a batch with `acks=all`, and returns its offset. After an error it may or may not be in the log.
pub async fn send(
    leader: &impl Broker,
    target: Target<'_>,
    batch: Bytes,
    timeout_ms: i32,
) -> Result<Offset, ClientError> {
    let request = request((target.topic, target.topic_id), [(target.partition, batch)], timeout_ms);
    let topics = leader.ask_up_to(&request, version_max(&request)).await?.responses;
    let answer = topics.into_iter().flat_map(|topic| topic.partition_responses).next();
    base_offset(&answer.ok_or_else(missing)?)
}

/// The offset that a leader's `answer` gives to a batch, or its error.
pub fn base_offset(answer: &PartitionProduceResponse) -> Result<Offset, ClientError> {
    let message = answer.error_message.clone().filter(|message| !message.is_empty());
    ClientError::check(answer.error_code, message).map(|()| answer.base_offset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Connection, Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::produce::ProduceResponse;

    #[tokio::test]
    async fn a_response_without_the_partition_is_no_acknowledgement() {
        let address = testing::serve(&[(ApiKey::Produce, 13)], |asked| {
            assert_eq!(asked.read::<ProduceRequest>().acks, -1);
            asked.answer::<ProduceRequest>(&ProduceResponse::default())
        });
        let leader = Connection::open(&address.await, Settings::default()).await.expect("it runs");
        let at = Target::new("t", 0);
        let by_id = send(&leader, at.with_id(TopicId::ONE), Bytes::new(), 1).await;
        assert_eq!(by_id.map_err(|error| error.code()), Err(missing().code()));
        let by_name = send(&leader, at, Bytes::new(), 1).await;
        assert!(matches!(by_name, Err(ClientError::Unsupported(_))), "version 13 has no names");
    }
}
