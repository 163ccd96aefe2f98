//! AlterConfigs (33), versions 0–2: replaces all settings of a resource (KIP-133). IncrementalAlterConfigs is its
//! successor, but older clients still use it.
//!
//! Settings that are not in the request return to their defaults, so two clients that change different keys undo each
//! other's changes.

use crate::api::context::Call;
use crate::api::masks::guards;
use crate::api::schemas::protection::check_policy;
use crate::api::{config_changes, forward, permissions, topic_rules};
use vltava_config::Config;
use vltava_config::dynamic::Settings;
use vltava_controller::topic_rules::check_replacement_rules;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::masks::MASKED_TAGS;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
};

/// The permissions for settings of the cluster, of a topic, and of a group.
const ROWS: [&permissions::Permission; 3] = [
    &permissions::ALTER_CONFIGS,
    &permissions::ALTER_TOPIC_CONFIGS,
    &permissions::ALTER_GROUP_CONFIGS,
];

pub(crate) async fn handle(call: Call, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let config = config_changes::current_config(&call.context, &call.context.image());
    let resources = &request.resources;
    let validates_broker_settings = config_changes::validates_broker_settings(&call);
    let judged =
        config_changes::validate_all(&call, &config, ROWS, resources, id, None, |resource| {
            judge(&config, resource, validates_broker_settings)
        })
        .await;
    let judged =
        topic_rules::refuse_settings(&call.context, resources, judged, check_replacement_rules)
            .await;
    let protect = |(resource, judgement): (&AlterConfigsResource, Result<(), ApiError>)| {
        let policy = resource
            .configs
            .iter()
            .find(|change| change.name == "cleanup.policy")
            .and_then(|change| change.value.as_deref());
        judgement?;
        guards::check_controller(&call, &named(resource))?;
        check_policy(&call.context, id(resource), policy).map(|()| None)
    };
    let judged = resources.iter().zip(judged).map(protect).collect();
    let ask = async |resources: Vec<AlterConfigsResource>| {
        let visible =
            guards::visible_tags(&call, &Vec::from_iter(resources.iter().map(named))).await;
        let passed_on = AlterConfigsRequest { resources, ..request.clone() };
        Ok(forward::ask_for_settings(&call, passed_on, visible, false).await?.responses)
    };
    let responses = config_changes::pass_on(resources, judged, ask, refused).await;
    AlterConfigsResponse { responses, ..Default::default() }
}

fn named(resource: &AlterConfigsResource) -> guards::Change<'_> {
    let keys = resource.configs.iter().map(|change| change.name.as_str()).collect();
    let (kind, name) = id(resource);
    let tags = resource
        .configs
        .iter()
        .find(|it| it.name == MASKED_TAGS)
        .and_then(|it| it.value.as_deref());
    guards::Change { kind: ResourceType(kind), name, tags, keys, replaces: true }
}

fn id(resource: &AlterConfigsResource) -> (i8, &str) {
    (resource.resource_type, &resource.resource_name)
}

fn judge(
    config: &Config,
    resource: &AlterConfigsResource,
    validates_broker_settings: bool,
) -> Result<Option<Config>, ApiError> {
    let change = |(name, value): (&'_ str, Option<&'_ str>)| {
        (name.to_owned(), value.unwrap_or_default().to_owned())
    };
    let pairs =
        || resource.configs.iter().map(|change| (change.name.as_str(), change.value.as_deref()));
    let changes: Vec<_> = pairs().map(|(name, value)| (name, value.is_none())).collect();
    config_changes::check_changes(&changes)?;
    let name = resource.resource_name.as_str();
    let sets_own_tls = config_changes::sets_own_tls(config, name, pairs().map(|(key, _)| key));
    match ResourceType(resource.resource_type) {
        ResourceType::BROKER if validates_broker_settings || sets_own_tls => {
            if !name.is_empty() {
                config_changes::check_node(config, name)?;
            }
            let settings: Settings = pairs().map(change).collect_map();
            config_changes::validate_dynamic_settings(config, &settings, !name.is_empty()).map(Some)
        }
        other => config_changes::check_type(other).map(|()| None),
    }
}

fn refused(resource: &AlterConfigsResource, error: &ApiError) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse {
        error_code: error.code.code(),
        error_message: Some(error.text().to_owned()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..Default::default()
    }
}
