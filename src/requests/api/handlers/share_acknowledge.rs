//! ShareAcknowledge (79), versions 1-2: a member of a share group acknowledges records (KIP-932).
//!
//! v2 may renew the locks of records (KIP-1222). ShareFetch carries acknowledgements too, and uses [`apply`].
//!
//! Errors of the whole request: UNSUPPORTED_VERSION, INVALID_REQUEST, GROUP_AUTHORIZATION_FAILED,
//! SHARE_SESSION_NOT_FOUND and INVALID_SHARE_SESSION_EPOCH. Errors of a partition: UNKNOWN_TOPIC_ID,
//! TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_OR_PARTITION, INVALID_REQUEST for batches that make no sense,
//! INVALID_RECORD_STATE for records that the member does not hold, NOT_LEADER_OR_FOLLOWER with the current leader, and
//! errors of the share coordinator.

use super::share_answer;
use crate::api::context::Call;
use crate::api::share_access::{self, Topics};
use crate::api::share_session::Member;
use crate::api::{permissions, share_end};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicIdPartition;
use vltava_protocol::wire::messages::share_acknowledge::{
    AcknowledgeTopic, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeRequest,
    ShareAcknowledgeResponse, ShareAcknowledgeTopicResponse,
};
use vltava_protocol::wire::messages::share_fetch;
use vltava_runtime::together::together;
use vltava_share::partition::handle::AcknowledgementBatch;

/// The epoch of the last request of a session.
const FINAL_EPOCH: i32 = -1;
/// The acknowledgement type that renews a record's lock.
const RENEW: i8 = 4;
/// The highest acknowledgement type before version 2.
const REJECT: i8 = 3;
/// The most partitions that are acknowledged concurrently.
const AT_ONCE: usize = 64;

/// The acknowledgements for one partition.
#[derive(Debug)]
pub(in crate::api) struct PartitionAcks {
    pub(in crate::api) id: TopicIdPartition,
    pub(in crate::api) batches: Vec<AcknowledgementBatch>,
}

/// The result of the acknowledgements for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) struct Applied {
    pub(in crate::api) id: TopicIdPartition,
    pub(in crate::api) error: Option<ErrorCode>,
}

impl Applied {
    pub(in crate::api) fn code(&self) -> i16 {
        self.error.map_or(0, ErrorCode::code)
    }

    /// The error's text. As in Kafka, errors that clients can foresee have none.
    pub(in crate::api) fn message(&self) -> Option<String> {
        (self.error == Some(ErrorCode::InvalidRecordState))
            .then(|| ErrorCode::InvalidRecordState.message().to_owned())
    }
}

pub(in crate::api) async fn handle(
    call: Call,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, ErrorCode> {
    let group = request.group_id;
    let id = request.member_id;
    let member = share_access::member(&call, &permissions::SHARE_ACKNOWLEDGE, group, id).await?;
    let epoch = request.share_session_epoch;
    call.context.share_sessions.lock_shard(&member).acknowledge(&member, epoch)?;

    let acks: Vec<_> = request.topics.into_iter().flat_map(partition_acks).collect();
    let partitions = acks.iter().map(|acks| acks.id);
    let topics = Topics::authorize(&call, &permissions::SHARE_ACKNOWLEDGE_TOPIC, partitions).await;
    let applied = apply(&call, &member, &topics, request.is_renew_ack, acks).await;

    if epoch == FINAL_EPOCH {
        share_end::end(&call.context, &member);
    }
    Ok(respond(&call, &member, &applied))
}

fn partition_acks(topic: AcknowledgeTopic) -> impl Iterator<Item = PartitionAcks> {
    let topic_id = topic.topic_id;
    topic.partitions.into_iter().map(move |partition| PartitionAcks {
        id: TopicIdPartition { topic_id, partition: partition.partition_index },
        batches: partition.acknowledgement_batches.into_iter().map(Into::into).collect(),
    })
}

/// Builds the response from the results of the partitions, which are sorted by topic.
fn respond(call: &Call, member: &Member, applied: &[Applied]) -> ShareAcknowledgeResponse {
    let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    let mut leaders = share_answer::Leaders::default();
    for applied in applied {
        let partition = PartitionData {
            partition_index: applied.id.partition,
            error_code: applied.code(),
            error_message: applied.message(),
            current_leader: leader(leaders.add(call, applied.id, applied.error)),
            ..Default::default()
        };
        match responses.last_mut().filter(|topic| topic.topic_id == applied.id.topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => responses.push(ShareAcknowledgeTopicResponse {
                topic_id: applied.id.topic_id,
                partitions: vec![partition],
                ..Default::default()
            }),
        }
    }

    ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: share_access::settings(call, member)
            .record_lock_duration_ms
            .value,
        responses,
        node_endpoints: leaders.endpoints(call).into_iter().map(endpoint).collect(),
        ..Default::default()
    }
}

fn leader(leader: share_fetch::LeaderIdAndEpoch) -> LeaderIdAndEpoch {
    let leader_id = leader.leader_id;
    let leader_epoch = leader.leader_epoch;
    LeaderIdAndEpoch { leader_id, leader_epoch, ..Default::default() }
}

fn endpoint(node: share_fetch::NodeEndpoint) -> NodeEndpoint {
    let share_fetch::NodeEndpoint { node_id, host, port, rack, .. } = node;
    NodeEndpoint { node_id, host, port, rack, ..Default::default() }
}

/// Applies acknowledgements, and waits until they are persisted. The results are sorted by topic.
/// `is_renewal` tells that the request may renew locks.
pub(in crate::api) async fn apply(
    call: &Call,
    member: &Member,
    topics: &Topics,
    is_renewal: bool,
    mut acks: Vec<PartitionAcks>,
) -> Vec<Applied> {
    acks.sort_by_key(|acks| acks.id);
    let mut applied = Vec::with_capacity(acks.len());
    for chunk in acks.chunks(AT_ONCE) {
        let results = chunk.iter().map(async |acks| {
            let error = apply_one(call, member, topics, is_renewal, acks).await.err();
            Applied { id: acks.id, error }
        });
        applied.append(&mut together(results).await);
    }
    applied
}

/// Checks the acknowledgements for one partition, in Kafka's order, and applies them.
async fn apply_one(
    call: &Call,
    member: &Member,
    topics: &Topics,
    is_renewal: bool,
    acks: &PartitionAcks,
) -> Result<(), ErrorCode> {
    if !topics.is_known(acks.id.topic_id) {
        return Err(ErrorCode::UnknownTopicId);
    }
    // The highest type of acknowledgement that the version has.
    let type_max = if call.version >= 2 { RENEW } else { REJECT };
    if !are_valid_batches(&acks.batches, type_max, is_renewal) {
        return Err(ErrorCode::InvalidRequest);
    }
    // The member must be allowed to read the topic, and the partition must exist.
    topics.check(call, acks.id)?;

    if acks.batches.is_empty() {
        return Ok(());
    }
    let share = call
        .context
        .share_partitions
        .get(&member.group, acks.id)
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    share.acknowledge(&member.id, &acks.batches).await
}

/// Whether the acknowledgement batches of a partition are valid: in order, each with one type or with a type for each
/// record.
fn are_valid_batches(batches: &[AcknowledgementBatch], type_max: i8, is_renewal: bool) -> bool {
    let mut previous_last = -1;
    batches.iter().all(|batch| {
        let is_in_order = previous_last <= batch.first && batch.first <= batch.last;
        previous_last = batch.last;
        let has_types = match batch.types.len() {
            0 => false,
            1 => true,
            types => batch.last.checked_sub(batch.first) == i64::try_from(types - 1).ok(),
        };
        let is_allowed =
            |kind: &i8| (0..=type_max).contains(kind) && (*kind != RENEW || is_renewal);
        is_in_order && has_types && batch.types.iter().all(is_allowed)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(first: i64, last: i64, types: &[i8]) -> AcknowledgementBatch {
        AcknowledgementBatch { first, last, types: types.to_vec() }
    }

    #[test]
    fn batches_are_in_order_and_have_types() {
        let sound = |batches: &[AcknowledgementBatch]| are_valid_batches(batches, REJECT, false);
        assert!(sound(&[]));
        assert!(sound(&[batch(0, 9, &[1]), batch(10, 12, &[1, 0, 3])]));
        assert!(!sound(&[batch(5, 9, &[1]), batch(0, 4, &[1])]), "the order");
        assert!(!sound(&[batch(9, 5, &[1])]), "backwards");
        assert!(!sound(&[batch(-5, -2, &[1])]), "no such offsets");
        assert!(!sound(&[batch(0, 0, &[])]), "no type");
        for types in [&[1, 1][..], &[1, 1, 1, 1]] {
            assert!(!sound(&[batch(0, 2, types)]), "{types:?} for three records");
        }
        assert!(!sound(&[batch(i64::MIN, i64::MAX, &[1, 1])]), "more than there can be");
    }

    #[test]
    fn only_renewal_requests_may_renew_locks() {
        let renewing = [batch(0, 1, &[1, RENEW])];
        assert!(are_valid_batches(&renewing, RENEW, true));
        assert!(!are_valid_batches(&renewing, RENEW, false));
        assert!(!are_valid_batches(&renewing, REJECT, true), "not in version 1");
        assert!(!are_valid_batches(&[batch(0, 0, &[5])], RENEW, true));
        assert!(!are_valid_batches(&[batch(0, 0, &[-1])], RENEW, true));
    }
}
