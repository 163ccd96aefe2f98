//! IncrementalAlterConfigs (44), versions 0–1: set, delete, append and subtract (KIP-339).
//!
//! A broker validates changes of its own settings. The controller validates all others, and writes them all.
//!
//! INVALID_REQUEST: a key is named twice, a required value is missing, or the resource is unknown or belongs to another
//! node. INVALID_CONFIG: an invalid key or value, or a setting that cannot change at run time. The changes of a
//! resource are applied all or none.

use crate::api::config_changes::{self, Change, invalid_request};
use crate::api::context::Call;
use crate::api::masks::guards;
use crate::api::masks::spelling::{Tags, refuse_misspelt_tags};
use crate::api::schemas::protection::check_policy;
use crate::api::{captures, forward, mirrors, permissions, tables, topic_rules};
use vltava_config::Config;
use vltava_config::dynamic::Operation;
use vltava_controller::requests::Rights;
use vltava_controller::topic_rules::check_incremental_rules;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::masks::MASKED_TAGS;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::events::Kind;
use vltava_protocol::extensions::{CAPTURE_RESOURCE, TABLE_RESOURCE};
use vltava_protocol::mirrors::is_mirror_resource;
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use vltava_runtime::logging;

/// The permissions for settings of the cluster, of a topic, and of a group.
const PERMISSIONS: [&permissions::Permission; 3] = [
    &permissions::INCREMENT_CONFIGS,
    &permissions::INCREMENT_TOPIC_CONFIGS,
    &permissions::INCREMENT_GROUP_CONFIGS,
];

/// Validates each resource on this node, changes log levels here, and forwards the other resources
/// to the controller. Vltava's cluster mirrors, Iceberg tables and captures are managed through this API
/// too, with resource types of their own, and have their own handlers.
pub(crate) async fn handle(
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
            let responses = vec![error_response(resource, &error)];
            IncrementalAlterConfigsResponse { responses, ..Default::default() }
        });
    }

    // Check the permissions and the values, and then the operator's rules for topics.
    let image = call.context.image();
    let config = config_changes::current_config(&call.context, &image);
    let resources = &request.resources;
    let is_broker = config_changes::is_on_broker_listener(&call);
    // Log levels need `AlterConfigs` on the cluster at a broker, and `ClusterAction` at a
    // controller.
    let logger_permission =
        if is_broker { &permissions::INCREMENT_CONFIGS } else { &permissions::INCREMENT_LOGGERS };
    let validated = config_changes::validate_all(
        &call,
        &config,
        PERMISSIONS,
        resources,
        type_and_name,
        Some(logger_permission),
        |resource| validate(&config, &image, resource, is_broker),
    )
    .await;
    let checked =
        topic_rules::refuse_settings(&call.context, resources, validated, check_incremental_rules)
            .await;
    let changes = Vec::from_iter(resources.iter().map(|it| (guarded_change(it), tags_in(it))));
    let checked = Box::pin(refuse_misspelt_tags(&call, changes, checked)).await;

    let mut local_results = Vec::with_capacity(resources.len());
    for (resource, result) in resources.iter().zip(checked) {
        local_results
            .push(result.and_then(|()| answer_locally(&call, resource, request.validate_only)));
    }

    let ask = async |resources| ask_controller(&call, &request, resources).await;
    let responses =
        config_changes::forward_remaining(resources, local_results, ask, error_response).await;
    IncrementalAlterConfigsResponse { responses, ..Default::default() }
}

/// Checks that a valid change leaves masks and the schema registry intact. A change of log levels
/// is then made, and its result returned. `None` leaves any other resource to the controller.
fn answer_locally(
    call: &Call,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<Option<AlterConfigsResourceResponse>, ApiError> {
    check_protections(call, resource)?;
    if !is_logger(resource) {
        return Ok(None);
    }
    Ok(Some(answer_logger(call, resource, validate_only)))
}

/// Forwards `request` to the controller with only `resources`, and returns their results. The
/// controller cannot check permissions itself, so two of the caller's rights go along.
async fn ask_controller(
    call: &Call,
    request: &IncrementalAlterConfigsRequest,
    resources: Vec<AlterConfigsResource>,
) -> Result<Vec<AlterConfigsResourceResponse>, ErrorCode> {
    // A topic's settings can hide the fields with certain tags from readers. A caller may uncover
    // only the tags that it may see.
    let changes = Vec::from_iter(resources.iter().map(guarded_change));
    let visible_tags = guards::readable_resources(call, &changes).await;
    // A mirror may give a topic the settings of its source, even against the operator's rules.
    let names: Vec<&str> =
        resources.iter().map(|resource| resource.resource_name.as_str()).collect();
    let may_sync_mirror = mirrors::may_sync_mirror(call, &names).await;

    let forwarded = IncrementalAlterConfigsRequest { resources, ..request.clone() };
    let response =
        forward::ask_for_settings(call, forwarded, Rights { visible_tags, may_sync_mirror })
            .await?;
    Ok(response.responses)
}

/// Describes the change of `resource` for the checks that protect masks.
fn guarded_change(resource: &AlterConfigsResource) -> guards::Change<'_> {
    let keys = resource.configs.iter().map(|change| change.name.as_str()).collect();
    let (kind, name) = type_and_name(resource);
    let tags = resource
        .configs
        .iter()
        .find(|change| change.name == MASKED_TAGS)
        .and_then(|change| change.value.as_deref());
    guards::Change { kind: ResourceType(kind), name, tags, keys, replaces_all: false }
}

/// What the change of `resource` does with its value for `masked.tags`.
fn tags_in(resource: &AlterConfigsResource) -> Tags {
    let change = resource.configs.iter().find(|change| change.name == MASKED_TAGS);
    match change.and_then(|change| Operation::from_code(change.config_operation)) {
        Some(Operation::Set) => Tags::Set,
        Some(Operation::Append) => Tags::Appended,
        _ => Tags::Removed,
    }
}

fn type_and_name(resource: &AlterConfigsResource) -> (i8, &str) {
    (resource.resource_type, &resource.resource_name)
}

/// Rejects a change that would disable compaction of the schema registry's topic, or lift a mask unchecked.
fn check_protections(call: &Call, resource: &AlterConfigsResource) -> Result<(), ApiError> {
    guards::check_controller(call, &guarded_change(resource))?;
    for change in resource.configs.iter().filter(|change| change.name == "cleanup.policy") {
        let is_set = Operation::from_code(change.config_operation) == Some(Operation::Set);
        let new_policy = if is_set { change.value.as_deref() } else { None };
        check_policy(&call.context, type_and_name(resource), new_policy)?;
    }
    Ok(())
}

fn is_logger(resource: &AlterConfigsResource) -> bool {
    ResourceType(resource.resource_type) == ResourceType::BROKER_LOGGER
}

/// Applies changes of log levels. They last until this node stops, and are not persisted.
fn change_levels(call: &Call, resource: &AlterConfigsResource) {
    let changes: Vec<_> = resource
        .configs
        .iter()
        .map(|change| {
            let is_set = Operation::from_code(change.config_operation) == Some(Operation::Set);
            let level = if is_set { change.value.clone() } else { None };
            (change.name.clone(), level)
        })
        .collect();
    logging::change(changes.iter().map(|(name, level)| (name.as_str(), level.as_deref())));

    let id = call.context.node_id;
    for (name, level) in changes {
        let text = format!(
            "set the log level of {name} on node {id} to {}",
            level.as_deref().unwrap_or("its default")
        );
        call.record_change(Kind::Setting.event(text).with_node(id));
    }
}

/// Applies a validated change of log levels, unless `validate_only` is set, and returns its result.
fn answer_logger(
    call: &Call,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> AlterConfigsResourceResponse {
    if !validate_only {
        change_levels(call, resource);
    }
    AlterConfigsResourceResponse {
        error_message: None,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..Default::default()
    }
}

/// Validates the changes of one resource. For this node's own settings and the brokers' defaults,
/// returns the configuration that would result.
///
/// A controller lacks the brokers' configuration files, so of these two it validates only its own
/// TLS settings.
fn validate(
    config: &Config,
    image: &Image,
    resource: &AlterConfigsResource,
    is_broker: bool,
) -> Result<Option<Config>, ApiError> {
    // Each key may appear once, and needs a value unless it is deleted.
    let keys: Vec<_> = resource
        .configs
        .iter()
        .map(|change| {
            let is_missing = change.value.is_none()
                && Operation::from_code(change.config_operation) != Some(Operation::Delete);
            (change.name.as_str(), is_missing)
        })
        .collect();
    config_changes::check_changes(&keys)?;

    let mut changes = Vec::with_capacity(resource.configs.len());
    for change in &resource.configs {
        let operation = Operation::from_code(change.config_operation).ok_or_else(|| {
            invalid_request(format!("Unknown operations type {}", change.config_operation))
        })?;
        changes.push(Change { name: &change.name, operation, value: change.value.as_deref() });
    }

    let name = resource.resource_name.as_str();
    // A wrong TLS setting can cut a node off, and deleting it must always be possible.
    let not_deleted = changes.iter().filter(|change| change.operation != Operation::Delete);
    let sets_own_tls =
        config_changes::sets_own_tls(config, name, not_deleted.map(|change| change.name));
    match ResourceType(resource.resource_type) {
        ResourceType::BROKER_LOGGER => {
            config_changes::validate_loggers(config, name, &changes).map(|()| None)
        }
        ResourceType::BROKER if is_broker || sets_own_tls => {
            config_changes::validate_broker_changes(config, image, name, &changes).map(Some)
        }
        other => config_changes::check_type(other).map(|()| None),
    }
}

fn error_response(
    resource: &AlterConfigsResource,
    error: &ApiError,
) -> AlterConfigsResourceResponse {
    // A caller that may not change log levels gets the error code without a message.
    let silent = ResourceType(resource.resource_type) == ResourceType::BROKER_LOGGER
        && error.code == permissions::INCREMENT_CONFIGS.error;
    AlterConfigsResourceResponse {
        error_code: error.code.code(),
        error_message: (!silent).then(|| error.text().to_owned()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::messages::incremental_alter_configs::AlterableConfig;

    fn told(kind: i8, name: &str, key: &str, operation: i8, value: Option<&str>) -> String {
        let config = Config::combined([]);
        let change = AlterableConfig {
            name: key.to_owned(),
            config_operation: operation,
            value: value.map(str::to_owned),
            ..Default::default()
        };
        let resource = AlterConfigsResource {
            resource_type: kind,
            resource_name: name.to_owned(),
            configs: vec![change],
            ..Default::default()
        };
        validate(&config, &Image::default(), &resource, true)
            .map_or_else(|error| error.to_string(), |_| "ok".to_owned())
    }

    #[test]
    fn a_node_validates_only_its_own_settings() {
        for (kind, name, key, operation, value, says) in [
            (4, "1", "num.io.threads", 0, Some("9"), "ok"),
            (4, "", "num.io.threads", 0, Some("9"), "ok"),
            (4, "1", "log.dirs", 1, None, "ok"),
            (
                4,
                "1",
                "log.dirs",
                0,
                Some("/x"),
                "INVALID_REQUEST: Cannot update these configs dynamically: [log.dirs]",
            ),
            (
                4,
                "9",
                "num.io.threads",
                0,
                Some("9"),
                "INVALID_REQUEST: Unexpected broker id, expected 1, but received 9",
            ),
            (
                4,
                "abc",
                "num.io.threads",
                0,
                Some("9"),
                "INVALID_REQUEST: A node is named by its id, and abc is not a number",
            ),
            (4, "1", "log.cleanup.policy", 2, Some("compact"), "ok"),
            (
                4,
                "1",
                "num.io.threads",
                2,
                Some("1"),
                "INVALID_CONFIG: Config value append is not allowed for config key: num.io.threads",
            ),
            (
                4,
                "1",
                "no.such.key",
                2,
                Some("1"),
                "INVALID_CONFIG: Unknown config name: no.such.key",
            ),
            (4, "1", "no.such.key", 0, Some("1"), "ok"),
            (2, "t", "retention.ms", 0, Some("x"), "ok"),
            (
                2,
                "t",
                "retention.ms",
                0,
                None,
                "INVALID_REQUEST: Null value not supported for : retention.ms",
            ),
            (2, "t", "retention.ms", 9, Some("1"), "INVALID_REQUEST: Unknown operations type 9"),
            (99, "t", "retention.ms", 0, Some("1"), "INVALID_REQUEST: Unknown resource type 99"),
            (8, "1", "no.such", 0, Some("INFO"), "INVALID_CONFIG: Logger no.such does not exist!"),
        ] {
            assert_eq!(told(kind, name, key, operation, value), says);
        }
    }
}
