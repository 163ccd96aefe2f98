//! EndQuorumEpoch (54), versions 0-1: a controller announces that it no longer leads the quorum (KIP-595).
//!
//! v1 names candidates with their directories (KIP-853). Only on controller listeners.
//!
//! This request spares the voters the wait for their fetch timeout: the first preferred successor starts an election at
//! once, the others a little later. Errors: as for BeginQuorumEpoch.

use crate::api::context::Call;
use crate::api::permissions;
use crate::api::quorum::{
    Verdict, check_cluster, check_sender, elect, metadata_partition, verdict_response,
};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::messages::end_quorum_epoch::{
    EndQuorumEpochRequest, EndQuorumEpochResponse, PartitionData,
};
use vltava_raft::machine::step::ElectionRequest;
use vltava_raft::voters::ReplicaKey;

pub(crate) async fn handle(
    call: Call,
    request: EndQuorumEpochRequest,
) -> Result<EndQuorumEpochResponse, ErrorCode> {
    let verdict = elect(&call, check_request(&call, &request).await?).await;
    Ok(verdict_response!(end_quorum_epoch::EndQuorumEpochResponse, verdict))
}

/// Checks the sender and the request, and returns the request for the quorum.
async fn check_request(
    call: &Call,
    request: &EndQuorumEpochRequest,
) -> Result<ElectionRequest, ErrorCode> {
    check_sender(call, &permissions::END_QUORUM_EPOCH).await?;
    check_cluster(&call.context, request.cluster_id.as_deref())?;
    // Refuse a sender whose metadata log has another history than this node's.
    call.context.quorum.admit(&request.unknown_tags, None)?;

    let topics =
        request.topics.iter().map(|topic| (topic.topic_name.as_str(), &topic.partitions[..]));
    let partition: &PartitionData =
        metadata_partition(topics, |partition| partition.partition_index)?;
    // Version 0 names the successors without their directories.
    let successors = if call.version == 0 {
        partition.preferred_successors.iter().map(|id| ReplicaKey::new(*id, Uuid::ZERO)).collect()
    } else {
        partition
            .preferred_candidates
            .iter()
            .map(|candidate| {
                ReplicaKey::new(candidate.candidate_id, candidate.candidate_directory_id)
            })
            .collect()
    };
    let leader_id = partition.leader_id;
    let epoch = partition.leader_epoch;
    Ok(ElectionRequest::EndEpoch { leader_id, epoch, successors })
}
