//! BeginQuorumEpoch (53), versions 0-1: a controller announces that it leads the quorum (KIP-595).
//!
//! v1 names the receiving voter, and the leader's endpoints (KIP-853). Only on controller listeners.
//!
//! Voters that hear nothing from a leader would start an election; this request informs them before their first fetch.
//!
//! Errors: FENCED_LEADER_EPOCH if the epoch is over (the response names the present leader), INVALID_VOTER_KEY,
//! INCONSISTENT_VOTER_SET for a leader that is no voter or the second of its epoch, BROKER_NOT_AVAILABLE.

use crate::api::context::Call;
use crate::api::permissions;
use crate::api::quorum::{
    Verdict, check_cluster, check_sender, elect, metadata_partition, verdict_response,
};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::begin_quorum_epoch::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, PartitionData,
};
use vltava_raft::machine::step::ElectionRequest;
use vltava_raft::voters::ReplicaKey;

pub(crate) async fn handle(
    call: Call,
    request: BeginQuorumEpochRequest,
) -> Result<BeginQuorumEpochResponse, ErrorCode> {
    let verdict = elect(&call, check_request(&call, &request).await?).await;
    Ok(verdict_response!(begin_quorum_epoch::BeginQuorumEpochResponse, verdict))
}

/// Checks the sender and the request, notes the leader's address, and returns the request for the
/// quorum.
async fn check_request(
    call: &Call,
    request: &BeginQuorumEpochRequest,
) -> Result<ElectionRequest, ErrorCode> {
    check_sender(call, &permissions::BEGIN_QUORUM_EPOCH).await?;
    check_cluster(&call.context, request.cluster_id.as_deref())?;
    // Refuse a sender whose metadata log has another history than this node's.
    call.context.quorum.admit(&request.unknown_tags, None)?;

    let topics =
        request.topics.iter().map(|topic| (topic.topic_name.as_str(), &topic.partitions[..]));
    let partition: &PartitionData =
        metadata_partition(topics, |partition| partition.partition_index)?;

    let quorum = &call.context.quorum;
    // With dynamic voters (`kraft.version` 1), the leader may be a voter that this node does not
    // know yet. So remember the address in the request, unless the leader's epoch is over.
    if quorum.kraft_version() > 0 && partition.leader_epoch >= quorum.leader_and_epoch().epoch {
        let endpoints = &request.leader_endpoints;
        let on_same_listener = endpoints.iter().find(|endpoint| endpoint.name == quorum.listener());
        if let Some(endpoint) = on_same_listener.or(endpoints.first()) {
            quorum.cache_address(partition.leader_id, (endpoint.host.clone(), endpoint.port));
        }
    }

    Ok(ElectionRequest::BeginEpoch {
        leader_id: partition.leader_id,
        epoch: partition.leader_epoch,
        voter: ReplicaKey::new(request.voter_id, partition.voter_directory_id),
    })
}
