//! The places where Kafka's requests meet several of the features that Kafka lacks.
//!
//! Each function is one such place. In a cluster that uses none of these features, it refuses nothing.

use super::config_changes::ResourceChange;
use super::context::{Call, Context};
use super::handlers::{describe_configs, incremental_alter_configs};
use super::masks::{guards, spelling};
use super::problems::NAMED_MAX;
use super::{captures, diskless, mirrors, schemas, tables, undo};
use vltava_controller::requests::Rights;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::{CAPTURE_RESOURCE, TABLE_RESOURCE};
use vltava_protocol::mirrors::is_mirror_resource;
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::wire::messages::create_topics::{CreatableTopicResult, CreateTopicsRequest};
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResponse,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use vltava_replicas::partition::mirrored::MIRRORED;
use vltava_replicas::partition::replica::Replica;

/// Routes DescribeConfigs. A request about mirrors goes to the mirror service as a whole.
pub(super) async fn describe_configs(
    call: Call,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    if request.resources.iter().any(|resource| is_mirror_resource(resource.resource_type)) {
        return call.context.mirrors.describe(&call, request).await;
    }
    describe_configs::handle(call, request).await
}

/// Routes IncrementalAlterConfigs, through which mirrors, Iceberg tables and captures are managed
/// too, with resource types of their own.
pub(super) async fn alter_configs(
    call: Call,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    if request.resources.iter().any(|resource| is_mirror_resource(resource.resource_type)) {
        return call.context.mirrors.alter(&call, request).await;
    }
    if let [resource] = &request.resources[..]
        && [TABLE_RESOURCE, CAPTURE_RESOURCE].contains(&resource.resource_type)
    {
        let altered = if resource.resource_type == TABLE_RESOURCE {
            tables::alter(&call, request.clone()).await
        } else {
            Box::pin(captures::alter(&call, request.clone())).await
        };
        return altered.unwrap_or_else(|error| {
            let responses = vec![incremental_alter_configs::error_response(resource, &error)];
            IncrementalAlterConfigsResponse { responses, ..Default::default() }
        });
    }
    incremental_alter_configs::handle(call, request).await
}

/// Refuses the `changes` of settings that would undermine masks or the schema registry. `results`
/// has an entry for each; those that have an error keep it.
pub(super) async fn refuse_settings(
    call: &Call,
    changes: &[ResourceChange<'_>],
    results: Vec<Result<(), ApiError>>,
) -> Vec<Result<(), ApiError>> {
    let results = Box::pin(spelling::refuse_misspelt_tags(call, changes, results)).await;
    Vec::from_iter(changes.iter().zip(results).map(|(change, result)| {
        result?;
        guards::check_controller(call, change)?;
        schemas::protection::check_policy(&call.context, change)
    }))
}

/// The caller's rights that go to the controller with `changes`, since it cannot check permissions.
pub(super) async fn rights(call: &Call, changes: &[ResourceChange<'_>]) -> Rights {
    let visible_tags = guards::readable_resources(call, changes).await;
    // A mirror follows its source's settings only by IncrementalAlterConfigs.
    let incremental = changes.iter().filter(|change| !change.replaces_all);
    let names = Vec::from_iter(incremental.map(|change| change.name));
    Rights { visible_tags, may_sync_mirror: mirrors::may_sync_mirror(call, &names).await }
}

/// Removes from `request` the topics that the caller may not restore, and the diskless topics that
/// some broker cannot serve. Returns their results.
pub(super) async fn take_out_refused_topics(
    call: &Call,
    request: &mut CreateTopicsRequest,
) -> Vec<CreatableTopicResult> {
    let denied_restores = undo::take_out_denied_restores(call, request).await;
    let mut refused = diskless::refuse_diskless(call, request).await;
    refused.extend(denied_restores);
    refused
}

/// The error and the message with which the leader `replica` refuses produced `records`, if it does.
#[inline]
pub(super) fn refusal_of_batch(
    call: &Call,
    replica: &Replica,
    records: &[u8],
) -> Option<(ErrorCode, String)> {
    // A mirrored topic is a read-only copy from another cluster. `is_planted` switches on a
    // deliberate bug, which the simulator must find.
    if replica.settings().is_mirrored && !vltava_runtime::faults::is_planted("mirror-takes-writes")
    {
        return Some((ErrorCode::PolicyViolation, MIRRORED.to_owned()));
    }
    // The topic's tenant may have used up its disk space.
    Some((ErrorCode::KafkaStorageError, call.context.tenants.refusal(replica, records)?))
}

/// The problems that these features have on this node.
pub(super) fn problems(context: &Context) -> Vec<Problem> {
    let mut problems = Vec::from_iter(undo::unreadable_problem(context));
    problems.extend(mirrors::fenced_writes_problem(context));
    problems.extend(context.audit.as_ref().and_then(|audit| audit.problem()));
    problems.extend(context.schemas.waits.problems().take(NAMED_MAX));

    // Only the first few problems of Iceberg tables are listed; `vltava tables` has all. The worst
    // problem decides the node's health, so the mildest kind is sorted to the end, and cut first.
    let mut table_problems = tables::problems(context);
    table_problems.sort_by_key(|problem| problem.code == Code::TableRejects);
    problems.extend(table_problems.into_iter().take(NAMED_MAX));
    problems.extend(captures::problems(context));
    problems
}
