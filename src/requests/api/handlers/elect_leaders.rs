//! ElectLeaders (43), versions 0-2: elects preferred leaders (KIP-183), and since v1 also unclean ones (KIP-460).
//!
//! Errors of a partition: ELECTION_NOT_NEEDED if it has the right leader; PREFERRED_LEADER_NOT_AVAILABLE and
//! ELIGIBLE_LEADERS_NOT_AVAILABLE if no eligible broker is alive. An unclean election can choose a replica that is not
//! in sync, and loses the records that only others have.

use super::forwarded::ask_if_allowed;
use crate::api::context::Call;
use crate::api::{dedup, permissions};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};

pub(crate) async fn handle(call: Call, mut request: ElectLeadersRequest) -> ElectLeadersResponse {
    if let Some(topics) = &mut request.topic_partitions {
        dedup::keep_first_partitions(topics, |topic| (topic.topic.clone(), &mut topic.partitions));
    }
    let timeout_ms = Some(request.timeout_ms);
    let answer = ask_if_allowed(&call, &permissions::ELECT_LEADERS, &request, timeout_ms).await;
    let mut response = answer.unwrap_or_else(|error| refused(request, &error));
    if call.version < 1 {
        // Version 0 has no top-level error. Each partition has its own.
        response.error_code = ErrorCode::None.code();
    }
    response
}

/// The response to a request that fails as a whole. Each partition repeats the error.
fn refused(request: ElectLeadersRequest, error: &ApiError) -> ElectLeadersResponse {
    let result = |partition_id| PartitionResult {
        partition_id,
        error_code: error.code.code(),
        error_message: Some(error.text().to_owned()),
        ..Default::default()
    };
    let results =
        request.topic_partitions.into_iter().flatten().map(|topic| ReplicaElectionResult {
            topic: topic.topic,
            partition_result: topic.partitions.into_iter().map(result).collect(),
            ..Default::default()
        });
    ElectLeadersResponse {
        error_code: error.code.code(),
        replica_election_results: results.collect(),
        ..Default::default()
    }
}
