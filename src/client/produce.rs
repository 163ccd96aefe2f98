//! Produce requests. [`send`] writes one batch, and is how brokers write to their internal topics. Nothing is retried
//! here: only the caller knows whether a batch may be written twice.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::partition::{self, Broker, NAMED_VERSION_MAX, Target, missing, no_leader};
use crate::{ClientError, Cluster};
use vltava_protocol::types::{NodeId, Offset, PartitionId, TopicId, TopicPartition, by_topic};
use vltava_protocol::wire::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};

/// Builds the request that writes batches to partitions of one topic, with `acks=all`. The leader
/// waits `timeout_ms` for its followers.
pub fn request(
    topic: (&str, TopicId),
    batches: impl IntoIterator<Item = (PartitionId, Bytes)>,
    timeout_ms: i32,
) -> ProduceRequest {
    let topic_data = [topic_data(topic, batches)].into();
    ProduceRequest { acks: -1, timeout_ms, topic_data, ..Default::default() }
}

fn topic_data(
    (name, topic_id): (&str, TopicId),
    batches: impl IntoIterator<Item = (PartitionId, Bytes)>,
) -> TopicProduceData {
    let partition_data = batches
        .into_iter()
        .map(|(index, batch)| PartitionProduceData {
            index,
            records: Some(batch),
            ..Default::default()
        })
        .collect();
    TopicProduceData { name: name.into(), topic_id, partition_data, ..Default::default() }
}

/// The last version in which `request` can be sent.
pub(crate) fn version_max(request: &ProduceRequest) -> i16 {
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

/// Sends one batch for each partition to its leader in the latest metadata, with `acks=all`. Returns
/// the answer for each, or the error of its request.
pub async fn send_to_leaders(
    cluster: &mut Cluster,
    batches: &BTreeMap<TopicPartition, Bytes>,
    transactional_id: Option<&str>,
    timeout_ms: i32,
) -> BTreeMap<TopicPartition, Result<PartitionProduceResponse, ClientError>> {
    let mut by_leader: BTreeMap<Option<NodeId>, Vec<_>> = BTreeMap::new();
    for place in batches.keys() {
        by_leader.entry(cluster.leader(&place.topic, place.partition)).or_default().push(place);
    }

    // Start all requests before waiting for any, so that the leaders work in parallel.
    let mut started = Vec::new();
    for (leader, places) in by_leader {
        let data = places.iter().map(|&place| (place, (place.partition, batches[place].clone())));
        let topics =
            by_topic(data).into_iter().map(|(name, data)| topic_data((name, TopicId::ZERO), data));
        let request = ProduceRequest {
            transactional_id: transactional_id.map(Into::into),
            acks: -1,
            timeout_ms,
            topic_data: topics.collect(),
            ..Default::default()
        };
        let starting = async {
            let node = cluster.node(leader.ok_or_else(no_leader)?).await?;
            let answer =
                node.start(&request, node.version_up_to::<ProduceRequest>(NAMED_VERSION_MAX)?)?;
            Ok::<_, ClientError>((node, answer))
        };
        started.push((places, starting.await));
    }

    let mut answers = BTreeMap::new();
    for (places, started) in started {
        let response = match started {
            // The connection is only held, so that it stays open until the response has come.
            Ok((_connection, answer)) => answer.wait().await,
            Err(error) => Err(error),
        };
        let (topics, error) = match response {
            Ok(response) => (response.responses, missing()),
            Err(error) => (Default::default(), error),
        };
        answers.extend(places.into_iter().map(|place| (place.clone(), Err(error.clone()))));
        for topic in topics {
            for answer in topic.partition_responses {
                answers.insert(TopicPartition::new(&*topic.name, answer.index), Ok(answer));
            }
        }
    }
    answers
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
