//! AlterPartitionReassignments (45), versions 0-1: starts and cancels moves of replicas between brokers (KIP-455).
//!
//! v1 can forbid changes of the replication factor (KIP-860).

use crate::api::context::Call;
use crate::api::{forward, permissions, topic_rules};
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ReassignablePartitionResponse, ReassignableTopic, ReassignableTopicResponse,
};

pub(crate) async fn handle(
    call: Call,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let answer = ask(&call, request.clone()).await;
    answer.unwrap_or_else(|error| refused(request.topics, &error))
}

async fn ask(
    call: &Call,
    mut request: AlterPartitionReassignmentsRequest,
) -> Result<AlterPartitionReassignmentsResponse, ApiError> {
    call.check_cluster_with_message(&permissions::ALTER_REASSIGNMENTS).await?;
    let refused_by_rules = topic_rules::refuse_reassignments(&call.context, &mut request).await;
    let timeout_ms = Some(request.timeout_ms);
    let mut response = forward::ask(call, request, timeout_ms).await?;
    response.responses.extend(refused_by_rules);
    Ok(response)
}

/// The response to a request that fails as a whole. Each partition repeats the error code, but not the message: a short
/// request can name many partitions.
fn refused(
    topics: Vec<ReassignableTopic>,
    error: &ApiError,
) -> AlterPartitionReassignmentsResponse {
    let error_code = error.code.code();
    let topics = topics.into_iter().map(|topic| {
        let partitions =
            topic.partitions.into_iter().map(|partition| ReassignablePartitionResponse {
                partition_index: partition.partition_index,
                error_code,
                error_message: None,
                ..Default::default()
            });
        ReassignableTopicResponse {
            name: topic.name,
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    AlterPartitionReassignmentsResponse {
        error_code,
        error_message: Some(error.text().to_owned()),
        responses: topics.collect(),
        ..Default::default()
    }
}
