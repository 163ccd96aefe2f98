//! Describes and alters the settings of topics, brokers, loggers, groups and client metrics.

use std::collections::BTreeMap;

use super::{Checked, only};
use crate::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use vltava_protocol::wire::messages::list_config_resources::ListConfigResourcesRequest;

/// The resource type of a topic.
pub const TOPIC: i8 = 2;
/// The resource type of a broker. The empty name stands for the defaults of all brokers.
pub const BROKER: i8 = 4;
/// The resource type of a node's loggers.
pub const LOGGERS: i8 = 8;
/// The resource type of a subscription to client metrics.
pub const CLIENT_METRICS: i8 = 16;
/// The resource type of a group.
pub const GROUP: i8 = 32;

/// A setting with its value and its source.
pub type Setting = DescribeConfigsResourceResult;

/// Selects which settings DescribeConfigs returns, and in how much detail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope<'a> {
    /// The settings with these keys.
    Keys(&'a [&'a str]),
    /// All settings.
    All,
    /// All settings, with the values that they override.
    Synonyms,
    /// All settings, with synonyms and documentation.
    Documented,
}

/// The request for the settings of resources of one type.
pub fn describe_request(
    resource_type: i8,
    names: impl IntoIterator<Item = impl ToString>,
    scope: Scope<'_>,
) -> DescribeConfigsRequest {
    let keys = match scope {
        Scope::Keys(keys) => Some(keys.iter().map(|key| (*key).to_owned()).collect()),
        _ => None,
    };
    let resources = names.into_iter().map(|name| DescribeConfigsResource {
        resource_type,
        resource_name: name.to_string(),
        configuration_keys: keys.clone(),
        ..Default::default()
    });
    DescribeConfigsRequest {
        resources: resources.collect(),
        include_synonyms: matches!(scope, Scope::Synonyms | Scope::Documented),
        include_documentation: scope == Scope::Documented,
        ..Default::default()
    }
}

/// The settings in the response about one resource.
pub fn described(response: DescribeConfigsResponse) -> Result<Vec<Setting>, ClientError> {
    Ok(only(response.checked()?.results, "resource")?.configs)
}

/// The settings of a resource.
pub async fn describe(
    cluster: &mut Cluster,
    kind: i8,
    name: &str,
    scope: Scope<'_>,
) -> Result<Vec<Setting>, ClientError> {
    described(ask(cluster, kind, name, &describe_request(kind, [name], scope)).await?)
}

/// The values of some settings of a resource. A missing key is unknown; a key without a value is secret.
pub async fn values(
    cluster: &mut Cluster,
    kind: i8,
    name: &str,
    keys: &[&str],
) -> Result<BTreeMap<String, Option<String>>, ClientError> {
    let settings = describe(cluster, kind, name, Scope::Keys(keys)).await?;
    Ok(settings.into_iter().map(|setting| (setting.name, setting.value)).collect_map())
}

/// The values of some settings of many topics. A topic that is missing, or hidden from the user, has none.
pub async fn topic_values(
    cluster: &mut Cluster,
    topics: impl IntoIterator<Item = impl ToString>,
    keys: &[&str],
) -> Result<BTreeMap<String, BTreeMap<String, String>>, ClientError> {
    let results = cluster.ask(&describe_request(TOPIC, topics, Scope::Keys(keys))).await?.results;
    Ok(results
        .into_iter()
        .map(|result| {
            let values = result
                .configs
                .into_iter()
                .filter_map(|setting| Some((setting.name, setting.value?)));
            (result.resource_name, values.collect_map())
        })
        .collect_map())
}

/// The names of the resources of one type that have settings.
pub async fn resources(cluster: &mut Cluster, kind: i8) -> Result<Vec<String>, ClientError> {
    let request = ListConfigResourcesRequest { resource_types: vec![kind], ..Default::default() };
    let response = cluster.ask(&request).await?;
    ClientError::check(response.error_code, None)?;
    Ok(response.config_resources.into_iter().map(|resource| resource.resource_name).collect())
}

/// The operation that deletes a setting, or else sets it. Kafka's tools send an empty value with a deletion.
pub fn operation(name: impl Into<String>, value: Option<String>, deletes: bool) -> AlterableConfig {
    let name = name.into();
    let config_operation = deletes.into();
    AlterableConfig { name, config_operation, value, ..Default::default() }
}

/// A change of one resource that consists of `operations`.
pub fn change_by(
    resource_type: i8,
    name: impl ToString,
    operations: impl IntoIterator<Item = AlterableConfig>,
) -> AlterConfigsResource {
    let resource_name = name.to_string();
    let configs = operations.into_iter().collect();
    AlterConfigsResource { resource_type, resource_name, configs, ..Default::default() }
}

/// A change of one resource that sets `values`, and deletes the settings without a value.
pub fn change(
    kind: i8,
    name: impl ToString,
    values: impl IntoIterator<Item = (impl Into<String>, Option<impl Into<String>>)>,
) -> AlterConfigsResource {
    let operations = values.into_iter().map(|(key, value)| {
        let deletes = value.is_none();
        operation(key, value.map(Into::into), deletes)
    });
    change_by(kind, name, operations)
}

/// The request for changes of several resources.
pub fn alter_request(resources: Vec<AlterConfigsResource>) -> IncrementalAlterConfigsRequest {
    IncrementalAlterConfigsRequest { resources, ..Default::default() }
}

/// Changes the settings of a resource.
pub async fn alter(cluster: &mut Cluster, change: AlterConfigsResource) -> Result<(), ClientError> {
    let kind = change.resource_type;
    let name = change.resource_name.clone();
    ask(cluster, kind, &name, &alter_request(vec![change])).await?.checked().map(drop)
}

/// Sends a request to the node responsible for a resource: the node itself for its loggers and its own settings, any
/// broker or the active controller for the rest. Among controllers, the active one changes the settings of every node.
pub async fn ask<R: Request>(
    cluster: &mut Cluster,
    kind: i8,
    name: &str,
    request: &R,
) -> Result<R::Response, ClientError> {
    let is_controller = cluster.is_for_controllers();
    let needs_named_node = kind == LOGGERS
        || (kind == BROKER && (!is_controller || R::KEY == ApiKey::DescribeConfigs));
    let id = match name.parse() {
        Ok(id) if needs_named_node => id,
        _ => return cluster.ask(request).await,
    };

    match cluster.node(id).await {
        // Controllers need not be registered. The controller that gets the request checks whether the id is its own.
        Err(error) if is_controller && error.code() == Some(ErrorCode::BrokerNotAvailable) => {
            cluster.ask(request).await
        }
        node => node?.ask(request).await,
    }
}
