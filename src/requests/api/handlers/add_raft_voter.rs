//! AddRaftVoter (80), versions 0-1: adds a controller to the voters of the metadata quorum (KIP-853).
//!
//! v1 can be answered before the commit (KIP-1186). A controller that auto-joins the quorum also sends this request.
//!
//! The leader of the quorum asks the new voter for its versions, and waits until it has caught up. A broker forwards
//! the request to the leader; another controller answers NOT_LEADER_OR_FOLLOWER. Other errors: INCONSISTENT_CLUSTER_ID,
//! INVALID_REQUEST, DUPLICATE_VOTER, UNSUPPORTED_VERSION while the voters are statically configured, and
//! REQUEST_TIMED_OUT, with the reason, for anything that may succeed later.

use crate::api::context::Call;
use crate::api::permissions;
use crate::api::quorum::{change_voters, check_cluster_id};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use vltava_raft::machine::step::VoterChange;
use vltava_raft::voters::{Endpoint, ReplicaKey, Voter};

pub(crate) async fn handle(
    call: Call,
    request: AddRaftVoterRequest,
) -> Result<AddRaftVoterResponse, ApiError> {
    let answer = |error_code, error_message| AddRaftVoterResponse {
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
    request: &AddRaftVoterRequest,
) -> Result<VoterChange, ApiError> {
    call.check_cluster_with_message(&permissions::ADD_RAFT_VOTER).await?;
    check_cluster_id(&call.context, request.cluster_id.as_deref())?;
    let invalid = |why: String| Err(ApiError::new(ErrorCode::InvalidRequest, why));
    if request.voter_id < 0 || request.voter_directory_id.is_zero() {
        return invalid("The new voter needs a node id and a directory id".to_owned());
    }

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
    let Some(controller_index) =
        endpoints.iter().position(|endpoint| endpoint.name.eq_ignore_ascii_case(&listener))
    else {
        return invalid(format!(
            "The new voter's endpoints ({}) lack the listener {listener}, by which \
             controllers reach each other. Add it to the voter's listeners",
            endpoints.iter().map(|endpoint| &*endpoint.name).collect::<Vec<_>>().join(", ")
        ));
    };
    // Controllers connect to the first endpoint.
    endpoints.swap(0, controller_index);

    Ok(VoterChange::Add {
        voter: Voter {
            key: ReplicaKey::new(request.voter_id, request.voter_directory_id),
            endpoints,
            // The leader asks the new voter for the versions that it supports.
            kraft_versions: (0, 0),
        },
        ack_when_committed: request.ack_when_committed,
    })
}
