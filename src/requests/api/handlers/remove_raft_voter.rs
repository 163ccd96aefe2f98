//! RemoveRaftVoter (81), version 0: removes a controller from the voters of the metadata quorum (KIP-853).
//!
//! The leader may be removed too: it keeps leading until the change is committed, and then triggers an election.
//!
//! Errors: VOTER_NOT_FOUND for one that is no voter, has another directory, or is the only one;
//! INCONSISTENT_CLUSTER_ID, INVALID_REQUEST, UNSUPPORTED_VERSION, REQUEST_TIMED_OUT and NOT_LEADER_OR_FOLLOWER as for
//! AddRaftVoter.

use crate::api::context::Call;
use crate::api::permissions;
use crate::api::quorum::{change_voters, check_cluster_id};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use vltava_raft::machine::step::VoterChange;
use vltava_raft::voters::ReplicaKey;

pub(crate) async fn handle(
    call: Call,
    request: RemoveRaftVoterRequest,
) -> Result<RemoveRaftVoterResponse, ApiError> {
    let answer = |error_code, error_message| RemoveRaftVoterResponse {
        error_code,
        error_message,
        ..Default::default()
    };
    let change = check_request(&call, &request).await?;
    change_voters(&call, &request, change, answer).await
}

/// Checks the caller's permission and the request, and returns the change that it asks for.
async fn check_request(
    call: &Call,
    request: &RemoveRaftVoterRequest,
) -> Result<VoterChange, ApiError> {
    call.check_cluster_with_message(&permissions::REMOVE_RAFT_VOTER).await?;
    check_cluster_id(&call.context, request.cluster_id.as_deref())?;
    if request.voter_id < 0 || request.voter_directory_id.is_zero() {
        let why = "The voter to remove needs a node id and a directory id";
        return Err(ApiError::new(ErrorCode::InvalidRequest, why));
    }
    Ok(VoterChange::Remove(ReplicaKey::new(request.voter_id, request.voter_directory_id)))
}
