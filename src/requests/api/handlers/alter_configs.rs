//! AlterConfigs (33), versions 0–2: replaces all settings of a resource (KIP-133). IncrementalAlterConfigs is its
//! successor, but older clients still use it.
//!
//! Settings that are not in the request return to their defaults, so two clients that change different keys undo each
//! other's changes.

use crate::api::context::Call;
use crate::api::masks::guards;
use crate::api::masks::spelling::{Tags, refuse_misspelt_tags};
use crate::api::schemas::protection::check_policy;
use crate::api::{config_changes, forward, permissions, topic_rules};
use vltava_config::Config;
use vltava_config::dynamic::Settings;
use vltava_controller::requests::Rights;
use vltava_controller::topic_rules::check_replacement_rules;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::masks::MASKED_TAGS;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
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
    let is_broker = config_changes::is_on_broker_listener(&call);

    // Check the permissions and the values. This API cannot change log levels.
    let logger_permission = None;
    let validated = config_changes::validate_all(
        &call,
        &config,
        PERMISSIONS,
        resources,
        type_and_name,
        logger_permission,
        |resource| validate(&config, resource, is_broker),
    )
    .await;

    // Check the operator's rules for topics, and that masks and the schema registry stay intact.
    let checked =
        topic_rules::refuse_settings(&call.context, resources, validated, check_replacement_rules)
            .await;
    let changes = Vec::from_iter(resources.iter().map(|it| (guarded_change(it), Tags::Set)));
    let checked = Box::pin(refuse_misspelt_tags(&call, changes, checked)).await;
    let local_results = resources
        .iter()
        .zip(checked)
        .map(|(resource, result)| {
            result?;
            check_protections(&call, resource)?;
            // The resource has no result yet: the controller decides.
            Ok(None)
        })
        .collect();

    let ask = async |resources| ask_controller(&call, &request, resources).await;
    let responses =
        config_changes::forward_remaining(resources, local_results, ask, error_response).await;
    AlterConfigsResponse { responses, ..Default::default() }
}

/// Forwards `request` to the controller with only `resources`, and returns their results.
async fn ask_controller(
    call: &Call,
    request: &AlterConfigsRequest,
    resources: Vec<AlterConfigsResource>,
) -> Result<Vec<AlterConfigsResourceResponse>, ErrorCode> {
    // A topic's settings can hide the fields with certain tags from readers. The controller lets a
    // caller uncover only the tags that the caller may see, and cannot check that itself.
    let changes = Vec::from_iter(resources.iter().map(guarded_change));
    let visible_tags = guards::readable_resources(call, &changes).await;
    let rights = Rights { visible_tags, ..Rights::default() };

    let forwarded = AlterConfigsRequest { resources, ..request.clone() };
    let response = forward::ask_for_settings(call, forwarded, rights).await?;
    Ok(response.responses)
}

/// Refuses changes that would undermine masks, or the cleanup policy of the schema registry's
/// topic.
fn check_protections(call: &Call, resource: &AlterConfigsResource) -> Result<(), ApiError> {
    guards::check_controller(call, &guarded_change(resource))?;
    check_policy(&call.context, type_and_name(resource), value(resource, "cleanup.policy"))
}

/// The value that `resource` gives to the setting `key`.
fn value<'a>(resource: &'a AlterConfigsResource, key: &str) -> Option<&'a str> {
    resource.configs.iter().find(|change| change.name == key)?.value.as_deref()
}

/// Describes the change of `resource` for the checks that protect masks.
fn guarded_change(resource: &AlterConfigsResource) -> guards::Change<'_> {
    let keys = resource.configs.iter().map(|change| change.name.as_str()).collect();
    let (kind, name) = type_and_name(resource);
    let tags = value(resource, MASKED_TAGS);
    guards::Change { kind: ResourceType(kind), name, tags, keys, replaces_all: true }
}

fn type_and_name(resource: &AlterConfigsResource) -> (i8, &str) {
    (resource.resource_type, &resource.resource_name)
}

/// Validates the new settings of one resource. For this node's own settings and the brokers'
/// defaults, returns the configuration that would result.
///
/// A controller lacks the brokers' configuration files, so of these two it validates only its own
/// TLS settings. The values for other types of resources are validated after forwarding.
fn validate(
    config: &Config,
    resource: &AlterConfigsResource,
    is_broker: bool,
) -> Result<Option<Config>, ApiError> {
    // Each key may appear once, and needs a value.
    let changes: Vec<_> = resource
        .configs
        .iter()
        .map(|change| (change.name.as_str(), change.value.is_none()))
        .collect();
    config_changes::check_changes(&changes)?;

    let name = resource.resource_name.as_str();
    let keys = resource.configs.iter().map(|change| change.name.as_str());
    let sets_own_tls = config_changes::sets_own_tls(config, name, keys);
    match ResourceType(resource.resource_type) {
        ResourceType::BROKER if is_broker || sets_own_tls => {
            // An empty name stands for the defaults of all brokers.
            let per_broker = !name.is_empty();
            if per_broker {
                config_changes::check_node(config, name)?;
            }
            let settings: Settings = resource
                .configs
                .iter()
                .map(|change| (change.name.clone(), change.value.clone().unwrap_or_default()))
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
