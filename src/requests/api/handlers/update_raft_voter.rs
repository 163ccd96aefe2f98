//! UpdateRaftVoter (82), version 0: a voter tells the leader of the metadata quorum its directory, its listeners and
//! the levels of `kraft.version` that it supports (KIP-853). Only on controller listeners.
//!
//! With dynamic voters, the leader writes the changes to the log. With statically configured voters it keeps them in
//! memory, and can write them to the log when `kraft.version` is raised.
//!
//! Errors, with the current leader: FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER, INVALID_REQUEST,
//! VOTER_NOT_FOUND, and REQUEST_TIMED_OUT while another change is under way.

use crate::api::context::Call;
use crate::api::permissions;
use crate::api::quorum::{check_cluster, check_sender, leader, leader_endpoint};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::update_raft_voter::{
    CurrentLeader, UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use vltava_raft::machine::step::VoterChange;
use vltava_raft::voters::{Endpoint, ReplicaKey, Voter};

pub(crate) async fn handle(call: Call, request: UpdateRaftVoterRequest) -> UpdateRaftVoterResponse {
    let outcome = match check_request(&call, &request).await {
        Ok(change) => call.context.quorum.change_voters(change).await.map_err(|error| error.code),
        Err(code) => Err(code),
    };
    let (leader_id, leader_epoch) = leader(&call);
    let (_, host, port) = leader_endpoint(&call).unwrap_or_default();
    UpdateRaftVoterResponse {
        error_code: outcome.err().map_or(0, ErrorCode::code),
        current_leader: CurrentLeader {
            leader_id,
            leader_epoch,
            host,
            port: port.into(),
            ..Default::default()
        },
        ..Default::default()
    }
}

/// Checks the sender and the request, and returns the change that it asks for.
async fn check_request(
    call: &Call,
    request: &UpdateRaftVoterRequest,
) -> Result<VoterChange, ErrorCode> {
    check_sender(call, &permissions::UPDATE_RAFT_VOTER).await?;
    check_cluster(&call.context, request.cluster_id.as_deref())?;

    let listener = call.context.config.load().controller_listener_name();
    let mut endpoints: Vec<_> = request
        .listeners
        .iter()
        .map(|listener| Endpoint {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
        })
        .collect();

    let versions = &request.kraft_version_feature;
    let min = versions.min_supported_version;
    let max = versions.max_supported_version;
    let has_key = request.voter_id >= 0 && !request.voter_directory_id.is_zero();
    let has_valid_versions = 0 <= min && min <= max;
    if !has_key || !has_valid_versions {
        return Err(ErrorCode::InvalidRequest);
    }
    let controller_index = endpoints
        .iter()
        .position(|endpoint| endpoint.name.eq_ignore_ascii_case(&listener))
        .ok_or(ErrorCode::InvalidRequest)?;

    // Controllers connect to the first endpoint.
    endpoints.swap(0, controller_index);
    let key = ReplicaKey::new(request.voter_id, request.voter_directory_id);
    let voter = Voter { key, endpoints, kraft_versions: (min, max) };
    Ok(VoterChange::Update { voter, epoch: request.current_leader_epoch })
}
