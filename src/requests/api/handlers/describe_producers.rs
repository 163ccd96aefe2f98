//! DescribeProducers (61), version 0: lists the producers of a partition with their last writes (KIP-664).
//!
//! The producers come from the memory of any replica, where one expires after `producer.id.expiration.ms` without a
//! write. Tools may ask one broker about all of its replicas.
//!
//! `current_txn_start_offset` is the start of a producer's open transaction, which shows the producer that delays
//! `read_committed` consumers.

use crate::api::context::Call;
use crate::api::{dedup, permissions};
use vltava_controller::names;
use vltava_log::producers::ProducerEntry;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{NONE, TopicIdPartition, Uuid};
use vltava_protocol::wire::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use vltava_replicas::partition::at_rest::prepare_views;
use vltava_runtime::together::together;

/// How many partitions are asked at a time. Their threads then wake once for all of them.
const ASKED_MAX: usize = 64;

/// Describes the producers of each requested partition. The error of a topic is repeated for its
/// partitions.
pub(crate) async fn handle(
    call: Call,
    mut request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    dedup::keep_first_partitions(&mut request.topics, |topic| {
        (topic.name.clone(), &mut topic.partition_indexes)
    });

    let mut asked = Vec::new();
    let mut replicas = Vec::new();
    for topic in &request.topics {
        let granted = call.check(&permissions::DESCRIBE_PRODUCERS, &topic.name).await;
        let topic_id_or_error =
            granted.map_err(ApiError::from).and_then(|()| topic_id(&call, &topic.name));
        for &partition in &topic.partition_indexes {
            if let Ok(topic_id) = topic_id_or_error {
                replicas.extend(call.context.replica(&TopicIdPartition { topic_id, partition }));
            }
            asked.push((topic_id_or_error.clone(), partition));
        }
    }
    prepare_views(call.context.logs.as_ref(), replicas).await;

    let mut answers = Vec::with_capacity(asked.len());
    for chunk in asked.chunks(ASKED_MAX) {
        let asking = chunk.iter().map(|(id, partition)| partition_response(&call, id, *partition));
        answers.extend(together(asking).await);
    }

    let mut answers = answers.into_iter();
    let topics = request.topics.into_iter().map(|topic| TopicResponse {
        partitions: answers.by_ref().take(topic.partition_indexes.len()).collect(),
        name: topic.name,
        ..Default::default()
    });
    DescribeProducersResponse { topics: topics.collect(), ..Default::default() }
}

/// Lists the producers of one partition, or repeats the error of its topic.
async fn partition_response(
    call: &Call,
    topic_id_or_error: &Result<Uuid, ApiError>,
    partition: i32,
) -> PartitionResponse {
    let mut result =
        PartitionResponse { partition_index: partition, error_message: None, ..Default::default() };
    match topic_id_or_error {
        &Ok(topic_id) => match describe(call, TopicIdPartition { topic_id, partition }).await {
            Ok(producers) => result.active_producers = producers,
            Err(code) => result.error_code = code.code(),
        },
        Err(error) => {
            result.error_code = error.code.code();
            result.error_message = Some(error.text().to_owned());
        }
    }
    result
}

fn topic_id(call: &Call, name: &str) -> Result<Uuid, ApiError> {
    names::validate(name)?;
    call.context.image().topics.id(name).ok_or(ErrorCode::UnknownTopicOrPartition.into())
}

async fn describe(call: &Call, id: TopicIdPartition) -> Result<Vec<ProducerState>, ErrorCode> {
    let replica = call.context.replica(&id)?;
    replica.check_epoch(NONE)?;
    if replica.view_to_inspect().await?.producers() == 0 {
        return Ok(Vec::new());
    }
    replica
        .with_log(|log| log.active_producers().map(|(id, entry)| state(id, entry)).collect())
        .await
}

fn state(producer_id: i64, entry: &ProducerEntry) -> ProducerState {
    ProducerState {
        producer_id,
        producer_epoch: i32::from(entry.epoch),
        last_sequence: entry.last_sequence(),
        last_timestamp: entry.last_timestamp,
        coordinator_epoch: entry.coordinator_epoch,
        current_txn_start_offset: entry.txn_first_offset.unwrap_or(-1),
        ..Default::default()
    }
}
