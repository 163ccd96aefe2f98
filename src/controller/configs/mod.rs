//! Changes dynamic settings of topics, brokers, groups and client metrics subscriptions. A broker has already checked
//! its own settings when its request arrives here.
//!
//! Pure: takes an image and a configuration, returns records and responses. `target` handles one resource; this file
//! has the common parts.

mod target;

#[cfg(test)]
mod tests;

use std::collections::HashMap;

use self::target::{Changes, Target, invalid_request};
use crate::additions;
use crate::requests::{Decision, RequestContext, Rights, code_and_message, take_records};
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::alter_configs::{
    self, AlterConfigsRequest, AlterConfigsResponse,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use vltava_raft::events::VersionedRecord;

/// The outcome for one resource, in the fields that the responses of both APIs have.
struct ResourceResult {
    error_code: i16,
    error_message: Option<String>,
    resource_type: i8,
    resource_name: String,
}

/// Sets and deletes values, and edits lists (KIP-339). Each resource succeeds or fails on its own.
pub(crate) fn incremental_alter(
    image: &Image,
    config: &Config,
    request: &IncrementalAlterConfigsRequest,
    requester: &RequestContext,
) -> Decision<IncrementalAlterConfigsResponse> {
    let resources = request
        .resources
        .iter()
        .map(|resource| (resource.resource_type, &*resource.resource_name, &*resource.configs))
        .collect();
    let (records, results) = decide_each(
        image,
        config,
        requester,
        resources,
        request.validate_only,
        |target, configs| target.incremental(configs),
    );

    let responses = results
        .into_iter()
        .map(|result| AlterConfigsResourceResponse {
            error_code: result.error_code,
            error_message: result.error_message,
            resource_type: result.resource_type,
            resource_name: result.resource_name,
            ..Default::default()
        })
        .collect();
    Decision::atomic(records, IncrementalAlterConfigsResponse { responses, ..Default::default() })
}

/// Replaces all settings of each resource: settings that are not named are deleted (KIP-133).
pub(crate) fn alter(
    image: &Image,
    config: &Config,
    request: &AlterConfigsRequest,
    requester: &RequestContext,
) -> Decision<AlterConfigsResponse> {
    let resources = request
        .resources
        .iter()
        .map(|resource| (resource.resource_type, &*resource.resource_name, &*resource.configs))
        .collect();
    let (records, results) = decide_each(
        image,
        config,
        requester,
        resources,
        request.validate_only,
        |target, configs| Ok(target.replacement(configs)),
    );

    let responses = results
        .into_iter()
        .map(|result| alter_configs::AlterConfigsResourceResponse {
            error_code: result.error_code,
            error_message: result.error_message,
            resource_type: result.resource_type,
            resource_name: result.resource_name,
            ..Default::default()
        })
        .collect();
    Decision::atomic(records, AlterConfigsResponse { responses, ..Default::default() })
}

/// Checks only the rules for topics, for one resource of IncrementalAlterConfigs.
pub fn check_incremental_rules(
    image: &Image,
    config: &Config,
    resource: &AlterConfigsResource,
) -> Result<(), ApiError> {
    let target = Target::new(image, config, false, resource.resource_type, &resource.resource_name);
    target.check_rules(&target.incremental(&resource.configs)?, &Rights::default())
}

/// Checks only the rules for topics, for one resource of AlterConfigs.
pub fn check_replacement_rules(
    image: &Image,
    config: &Config,
    resource: &alter_configs::AlterConfigsResource,
) -> Result<(), ApiError> {
    let target = Target::new(image, config, false, resource.resource_type, &resource.resource_name);
    target.check_rules(&target.replacement(&resource.configs), &Rights::default())
}

/// Decides on each of `resources`, given as type, name and the request's settings. `to_changes`
/// computes the new values from those settings.
///
/// Returns the records of the resources that succeed, and the result of every resource. There are
/// no records if the request only validates.
fn decide_each<C>(
    image: &Image,
    config: &Config,
    requester: &RequestContext,
    resources: Vec<(i8, &str, &[C])>,
    validate_only: bool,
    to_changes: impl Fn(&Target<'_>, &[C]) -> Result<Changes, ApiError>,
) -> (Vec<VersionedRecord>, Vec<ResourceResult>) {
    let mut occurrences: HashMap<(i8, &str), usize> = HashMap::with_capacity(resources.len());
    for &(kind, name, _) in &resources {
        *occurrences.entry((kind, name)).or_default() += 1;
    }
    // Each resource is checked alone, on the state before the request. But topics inherit settings
    // from brokers, so two changes that each pass could together break a rule for topics
    // (`topic.rule.*`). While there are such rules, `decide_resource` therefore refuses to change
    // an inherited broker setting if the request also names a topic or another broker.
    let related_kinds = [ResourceType::TOPIC.0, ResourceType::BROKER.0];
    let names_several_topics_or_brokers =
        resources.iter().filter(|(kind, ..)| related_kinds.contains(kind)).count() > 1;

    let mut records = Vec::new();
    let mut results = Vec::with_capacity(resources.len());
    for &(kind, name, configs) in &resources {
        let target = Target::new(image, config, requester.is_direct, kind, name);
        let is_named_once = occurrences[&(kind, name)] == 1;
        let decided = if is_named_once {
            let is_broker_beside_others =
                names_several_topics_or_brokers && kind == ResourceType::BROKER.0;
            to_changes(&target, configs).and_then(|changes| {
                decide_resource(
                    image,
                    config,
                    requester,
                    &target,
                    &changes,
                    is_broker_beside_others,
                )
            })
        } else {
            Err(invalid_request("Each resource must appear at most once."))
        };
        let (error_code, error_message) = code_and_message(&take_records(decided, &mut records));
        results.push(ResourceResult {
            error_code,
            error_message,
            resource_type: kind,
            resource_name: name.to_owned(),
        });
    }

    // This check concerns the request as a whole, so it fails every resource that had succeeded.
    if let Err(error) = additions::check_all_changes(image, config, &records) {
        let (code, message) = code_and_message(&Err(error));
        for result in results.iter_mut().filter(|result| result.error_code == 0) {
            result.error_code = code;
            result.error_message = message.clone();
        }
        records.clear();
    }
    if validate_only {
        records.clear();
    }
    (records, results)
}

/// Returns the records for the `changes` of one resource, if they pass the checks of its settings,
/// of the rules for topics, and of each feature that depends on settings.
fn decide_resource(
    image: &Image,
    config: &Config,
    requester: &RequestContext,
    target: &Target<'_>,
    changes: &Changes,
    is_broker_beside_others: bool,
) -> Result<Vec<VersionedRecord>, ApiError> {
    let records = target.decide(changes.clone())?;
    if is_broker_beside_others {
        crate::topic_rules::check_beside_others(config, changes)?;
    }
    target.check_rules(changes, &requester.rights)?;
    additions::check_change(image, config, &requester.rights, records)
}
