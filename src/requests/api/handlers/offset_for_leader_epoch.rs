//! OffsetForLeaderEpoch (23), versions 2–4: returns the end offset of a leader epoch, so that a client can detect a
//! truncated log (KIP-320).
//!
//! A consumer sends it after a change of leaders. If the epoch of its last record ended before its position, those
//! records were truncated, and it goes back, resets or fails, as configured. −1 for both values: the epoch is older
//! than the log. FENCED_LEADER_EPOCH and UNKNOWN_LEADER_EPOCH: `current_leader_epoch` shows that the client's or this
//! node's metadata is old.

use std::sync::Arc;

use crate::api::context::Call;
use crate::api::permissions;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, Offset, TopicIdPartition, Uuid};
use vltava_protocol::wire::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition, OffsetForLeaderTopicResult,
};
use vltava_replicas::partition::at_rest::prepare_views;
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::turns::pause_if_due;

/// Finds the end of the requested epoch in each partition. A follower needs one permission on the
/// cluster, and any other caller one on each topic.
pub(crate) async fn handle(
    call: Call,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let mut response = OffsetForLeaderEpochResponse::default();
    let is_node = call.may_cluster(&permissions::EPOCH_END_AS_FOLLOWER).await;
    let mut topic_ids = Vec::with_capacity(request.topics.len());
    let mut led = Vec::new();
    for topic in &request.topics {
        let granted =
            if is_node { Ok(()) } else { call.check(&permissions::EPOCH_END, &topic.topic).await };
        let topic_id = call.context.image().topics.id(&topic.topic).unwrap_or(Uuid::ZERO);
        let topic_id = granted.map(|()| topic_id);
        led.extend(topic.partitions.iter().flat_map(|wanted| leader(&call, topic_id, wanted)));
        topic_ids.push(topic_id);
    }
    prepare_views(call.context.logs.as_ref(), led).await;

    for (topic, topic_id) in request.topics.into_iter().zip(topic_ids) {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for wanted in topic.partitions {
            pause_if_due().await;
            let found = find(&call, topic_id, &wanted).await;

            // A partition with an error has -1 for both values.
            let (leader_epoch, end_offset) = *found.as_ref().unwrap_or(&(-1, -1));
            partitions.push(EpochEndOffset {
                error_code: found.err().unwrap_or(ErrorCode::None).code(),
                partition: wanted.partition,
                leader_epoch,
                end_offset,
                ..Default::default()
            });
        }
        response.topics.push(OffsetForLeaderTopicResult {
            topic: topic.topic,
            partitions,
            ..Default::default()
        });
    }
    response
}

/// The replica that is `wanted`, if this node leads it. `topic_id` is an error if the caller may not
/// see the topic.
fn leader(
    call: &Call,
    topic_id: Result<Uuid, ErrorCode>,
    wanted: &OffsetForLeaderPartition,
) -> Result<Arc<Replica>, ErrorCode> {
    let id = TopicIdPartition { topic_id: topic_id?, partition: wanted.partition };
    let replica = call.context.replica(&id)?;
    replica.check_leader(wanted.current_leader_epoch)?;
    Ok(replica)
}

/// Returns the last epoch up to the one that is `wanted`, and its end offset.
async fn find(
    call: &Call,
    topic_id: Result<Uuid, ErrorCode>,
    wanted: &OffsetForLeaderPartition,
) -> Result<(LeaderEpoch, Offset), ErrorCode> {
    let view = leader(call, topic_id, wanted)?.view_to_inspect().await?;
    Ok(view.end_offset_for_epoch(wanted.leader_epoch).unwrap_or((-1, -1)))
}
