//! Vote (52), versions 0-2: a candidate for the quorum's leadership asks for a vote (KIP-595).
//!
//! v1 names the receiving voter (KIP-853), v2 has the pre-vote (KIP-996). Only on controller listeners.
//!
//! The candidate's log must be at least as long as the voter's: a later epoch at its end, or the same and no smaller
//! offset. A vote is on the disk before it is sent, or a voter that restarts could vote twice in one epoch.
//!
//! Errors: FENCED_LEADER_EPOCH, INVALID_REQUEST for an impossible epoch or offset, INVALID_VOTER_KEY if another voter
//! is meant, BROKER_NOT_AVAILABLE while the node starts or stops. Unlike in Kafka, a candidate that is not a voter does
//! not raise this node's epoch.

use crate::api::context::Call;
use crate::api::permissions;
use crate::api::quorum::{
    Verdict, check_cluster, check_sender, elect, metadata_partition, verdict_response,
};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::vote::{PartitionData, VoteRequest, VoteResponse};
use vltava_raft::machine::shape::OffsetAndEpoch;
use vltava_raft::machine::step::ElectionRequest;
use vltava_raft::voters::ReplicaKey;

pub(crate) async fn handle(call: Call, request: VoteRequest) -> Result<VoteResponse, ErrorCode> {
    let verdict = elect(&call, check_request(&call, &request).await?).await;
    let granted = verdict.granted;
    let mut response = verdict_response!(vote::VoteResponse, verdict);
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        partition.vote_granted = granted;
    }
    Ok(response)
}

/// Checks the sender and the request, and returns the request for the quorum.
async fn check_request(call: &Call, request: &VoteRequest) -> Result<ElectionRequest, ErrorCode> {
    check_sender(call, &permissions::VOTE).await?;
    check_cluster(&call.context, request.cluster_id.as_deref())?;
    call.context.quorum.admit(&request.unknown_tags, None)?;

    let topics =
        request.topics.iter().map(|topic| (topic.topic_name.as_str(), &topic.partitions[..]));
    let partition: &PartitionData =
        metadata_partition(topics, |partition| partition.partition_index)?;
    Ok(ElectionRequest::Vote {
        candidate: ReplicaKey::new(partition.replica_id, partition.replica_directory_id),
        epoch: partition.replica_epoch,
        last: OffsetAndEpoch::new(partition.last_offset, partition.last_offset_epoch),
        voter: ReplicaKey::new(request.voter_id, partition.voter_directory_id),
        pre_vote: partition.pre_vote,
    })
}
