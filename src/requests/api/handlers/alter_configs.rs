//! AlterConfigs (33), versions 0–2: replaces all settings of a resource (KIP-133). IncrementalAlterConfigs is its
//! successor, but older clients still use it.
//!
//! Settings that are not in the request return to their defaults, so two clients that change different keys undo each
//! other's changes.

use crate::api::config_changes::{self, Change, ResourceChange};
use crate::api::context::Call;
use crate::api::{additions, forward, permissions, topic_rules};
use vltava_config::Config;
use vltava_config::dynamic::{Operation, Settings};
use vltava_controller::topic_rules::check_replacement_rules;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
};

/// The permissions for settings of the cluster, of a topic, and of a group.
const PERMISSIONS: [&permissions::Permission; 3] = [
    &permissions::ALTER_CONFIGS,
    &permissions::ALTER_TOPIC_CONFIGS,
    &permissions::ALTER_GROUP_CONFIGS,
];

/// Validates each resource on this node, and forwards those that pass to the controller.
pub(crate) async fn handle(call: Call, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let config = config_changes::current_config(&call.context, &call.context.image());
    let resources = &request.resources;
    let changes = Vec::from_iter(resources.iter().map(change_of));
    let is_broker = config_changes::is_on_broker_listener(&call);

    // Check the permissions and the values. This API cannot change log levels.
    let logger_permission = None;
    let validated = config_changes::validate_all(
        &call,
        &config,
        PERMISSIONS,
        &changes,
        |change| (change.kind.0, change.name),
        logger_permission,
        |change| validate(&config, change, is_broker),
    )
    .await;

    let checked =
        topic_rules::refuse_settings(&call.context, resources, validated, check_replacement_rules)
            .await;
    let checked = additions::refuse_settings(&call, &changes, checked).await;
    // A resource that has passed has no result yet: the controller decides.
    let local_results = checked.into_iter().map(|result| result.map(|()| None)).collect();

    let ask = async |resources: Vec<_>| {
        let rights =
            additions::rights(&call, &Vec::from_iter(resources.iter().map(change_of))).await;
        let forwarded = AlterConfigsRequest { resources, ..request.clone() };
        Ok(forward::ask_for_settings(&call, forwarded, rights).await?.responses)
    };
    let responses =
        config_changes::forward_remaining(resources, local_results, ask, error_response).await;
    AlterConfigsResponse { responses, ..Default::default() }
}

fn change_of(resource: &AlterConfigsResource) -> ResourceChange<'_> {
    let changes = Vec::from_iter(resource.configs.iter().map(|change| Change {
        name: &change.name,
        operation: Operation::Set,
        value: change.value.as_deref(),
    }));
    let kind = ResourceType(resource.resource_type);
    ResourceChange { kind, name: &resource.resource_name, changes, replaces_all: true }
}

/// Validates the new settings of one resource. For this node's own settings and the brokers'
/// defaults, returns the configuration that would result.
///
/// A controller lacks the brokers' configuration files, so of these two it validates only its own
/// TLS settings. The values for other types of resources are validated after forwarding.
fn validate(
    config: &Config,
    resource: &ResourceChange<'_>,
    is_broker: bool,
) -> Result<Option<Config>, ApiError> {
    // Each key may appear once, and needs a value.
    let ResourceChange { kind, name, changes, .. } = resource;
    let keys = Vec::from_iter(changes.iter().map(|change| (change.name, change.value.is_none())));
    config_changes::check_changes(&keys)?;

    let sets_own_tls = config_changes::sets_own_tls(config, name, resource.keys());
    match *kind {
        ResourceType::BROKER if is_broker || sets_own_tls => {
            // An empty name stands for the defaults of all brokers.
            let per_broker = !name.is_empty();
            if per_broker {
                config_changes::check_node(config, name)?;
            }
            let settings: Settings = changes
                .iter()
                .map(|change| (change.name.to_owned(), change.value.unwrap_or_default().to_owned()))
                .collect_map();
            config_changes::validate_dynamic_settings(config, &settings, per_broker).map(Some)
        }
        other => config_changes::check_type(other).map(|()| None),
    }
}

fn error_response(
    resource: &AlterConfigsResource,
    error: &ApiError,
) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse {
        error_code: error.code.code(),
        error_message: Some(error.text().to_owned()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..Default::default()
    }
}
