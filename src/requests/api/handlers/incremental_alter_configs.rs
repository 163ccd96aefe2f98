//! IncrementalAlterConfigs (44), versions 0–1: set, delete, append and subtract (KIP-339).
//!
//! A broker validates changes of its own settings. The controller validates all others, and writes them all.
//!
//! INVALID_REQUEST: a key is named twice, a required value is missing, or the resource is unknown or belongs to another
//! node. INVALID_CONFIG: an invalid key or value, or a setting that cannot change at run time. The changes of a
//! resource are applied all or none.

use crate::api::config_changes::{self, Change, ResourceChange, invalid_request};
use crate::api::context::Call;
use crate::api::{additions, forward, permissions, topic_rules};
use vltava_config::Config;
use vltava_config::dynamic::Operation;
use vltava_controller::topic_rules::check_incremental_rules;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::error::ApiError;
use vltava_protocol::events::Kind;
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
/// to the controller.
pub(crate) async fn handle(
    call: Call,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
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
        |resource| (resource.resource_type, &resource.resource_name),
        Some(logger_permission),
        |resource| validate(&config, &image, resource, is_broker),
    )
    .await;
    let checked =
        topic_rules::refuse_settings(&call.context, resources, validated, check_incremental_rules)
            .await;
    let changes = Vec::from_iter(resources.iter().map(change_of));
    let checked = additions::refuse_settings(&call, &changes, checked).await;

    // Log levels are changed here. Any other resource that has passed is left to the controller.
    let mut local_results = Vec::with_capacity(resources.len());
    for (resource, result) in resources.iter().zip(checked) {
        let answer = || answer_logger(&call, resource, request.validate_only);
        local_results.push(result.map(|()| is_logger(resource).then(answer)));
    }

    let ask = async |resources: Vec<_>| {
        let rights =
            additions::rights(&call, &Vec::from_iter(resources.iter().map(change_of))).await;
        let forwarded = IncrementalAlterConfigsRequest { resources, ..request.clone() };
        Ok(forward::ask_for_settings(&call, forwarded, rights).await?.responses)
    };
    let responses =
        config_changes::forward_remaining(resources, local_results, ask, error_response).await;
    IncrementalAlterConfigsResponse { responses, ..Default::default() }
}

fn change_of(resource: &AlterConfigsResource) -> ResourceChange<'_> {
    // A resource with an unknown operation is refused by `validate`.
    let changes = parse_changes(resource).unwrap_or_default();
    let kind = ResourceType(resource.resource_type);
    ResourceChange { kind, name: &resource.resource_name, changes, replaces_all: false }
}

fn parse_changes(resource: &AlterConfigsResource) -> Result<Vec<Change<'_>>, ApiError> {
    let mut changes = Vec::with_capacity(resource.configs.len());
    for change in &resource.configs {
        let operation = Operation::from_code(change.config_operation).ok_or_else(|| {
            invalid_request(format!("Unknown operations type {}", change.config_operation))
        })?;
        changes.push(Change { name: &change.name, operation, value: change.value.as_deref() });
    }
    Ok(changes)
}

fn is_logger(resource: &AlterConfigsResource) -> bool {
    ResourceType(resource.resource_type) == ResourceType::BROKER_LOGGER
}

/// Applies changes of log levels. They last until this node stops, and are not persisted.
fn change_levels(call: &Call, resource: &AlterConfigsResource) {
    let changes = Vec::from_iter(resource.configs.iter().map(|change| {
        let is_set = Operation::from_code(change.config_operation) == Some(Operation::Set);
        (change.name.as_str(), change.value.as_deref().filter(|_| is_set))
    }));
    logging::change(changes.iter().copied());

    let id = call.context.node_id;
    for (name, level) in changes {
        let level = level.unwrap_or("its default");
        let text = format!("set the log level of {name} on node {id} to {level}");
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
    let keys = Vec::from_iter(resource.configs.iter().map(|change| {
        let is_deleted = Operation::from_code(change.config_operation) == Some(Operation::Delete);
        (change.name.as_str(), change.value.is_none() && !is_deleted)
    }));
    config_changes::check_changes(&keys)?;

    let changes = parse_changes(resource)?;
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

pub(in crate::api) fn error_response(
    resource: &AlterConfigsResource,
    error: &ApiError,
) -> AlterConfigsResourceResponse {
    // A caller that may not change log levels gets the error code without a message.
    let silent = is_logger(resource) && error.code == permissions::INCREMENT_CONFIGS.error;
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
