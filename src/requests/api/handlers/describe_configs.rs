//! DescribeConfigs (32), versions 1–4: lists settings with their sources and synonyms (KIP-226), types and
//! documentation (KIP-569).
//!
//! A broker describes only its own settings. Those of topics, groups and client metrics subscriptions come from the
//! metadata and its own configuration file.
//!
//! Errors of a resource: INVALID_REQUEST (another broker, an empty name, or too many names that nothing is known of),
//! UNKNOWN_TOPIC_OR_PARTITION, INVALID_TOPIC_EXCEPTION. Passwords are listed without their values. The keys of each
//! resource type are in the same table that validates changes: `config::describe`.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::HashSet;

use crate::api::config_changes::{check_granted, current_config, normalize_id};
use crate::api::context::Call;
use crate::api::{dedup, permissions};
use vltava_config::describe::{self, ConfigSource, Entry};
use vltava_config::dynamic::Settings;
use vltava_config::keys::Kind;
use vltava_config::{Config, master_key};
use vltava_controller::names;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::own_settings::{ENCRYPTION_KEY, former_master_key};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::tag;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use vltava_runtime::logging;

/// The most groups and client metrics subscriptions without settings that one request describes. Any name is valid for
/// them, and the description of each takes kilobytes.
const UNSET_MAX: usize = 2_000;

/// The permissions for settings of the cluster, of a topic, and of a group.
const PERMISSIONS: [&permissions::Permission; 3] = [
    &permissions::DESCRIBE_CONFIGS,
    &permissions::DESCRIBE_TOPIC_CONFIGS,
    &permissions::DESCRIBE_GROUP_CONFIGS,
];

/// Describes each resource that the caller may see.
pub(crate) async fn handle(
    call: Call,
    mut request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let image = call.context.image();
    let config = current_config(&call.context, &image);
    dedup::keep_first(&mut request.resources, |resource| {
        let (kind, name) = normalize_id((resource.resource_type, &resource.resource_name));
        (kind, name.map_err(str::to_owned))
    });
    let denied = take_denied(&call, &mut request).await;
    let mut response = answer(&View { config: &config, image: &image }, &request);

    // Tools ask for the node's release, and get it only if they may see the node's settings.
    let describes_node = response.results.iter().any(|result| {
        ResourceType(result.resource_type) == ResourceType::BROKER && result.error_code == 0
    });
    if request.unknown_tags.get(tag::RELEASE).is_some() && describes_node {
        response.unknown_tags.push(tag::RELEASE, env!("CARGO_PKG_VERSION").as_bytes());
    }
    response.results.extend(denied);
    response
}

/// Removes the resources that the caller may not see, and returns their errors.
async fn take_denied(
    call: &Call,
    request: &mut DescribeConfigsRequest,
) -> Vec<DescribeConfigsResult> {
    // A request with an unknown type of resource is refused as a whole later.
    if !call.has_authorizer() || has_unknown_type(request) {
        return Vec::new();
    }

    let mut denied = Vec::new();
    for resource in std::mem::take(&mut request.resources) {
        let resource_type = resource.resource_type;
        let name = resource.resource_name.as_str();
        match check_granted(call, PERMISSIONS, (resource_type, name)).await {
            Ok(()) => request.resources.push(resource),
            Err(error) => denied.push(DescribeConfigsResult {
                error_code: error.code.code(),
                error_message: error.message,
                resource_type,
                resource_name: name.to_owned(),
                ..Default::default()
            }),
        }
    }
    denied
}

/// Whether a resource has an unknown type. That is an error of the whole request.
fn has_unknown_type(request: &DescribeConfigsRequest) -> bool {
    request
        .resources
        .iter()
        .any(|resource| ResourceType(resource.resource_type).name() == "UNKNOWN")
}

/// The data from which settings are described.
struct View<'a> {
    config: &'a Config,
    image: &'a Image,
}

/// Describes each resource of `request`. The permissions have been checked.
fn answer(view: &View<'_>, request: &DescribeConfigsRequest) -> DescribeConfigsResponse {
    // One resource of an unknown type fails all resources.
    let is_invalid = has_unknown_type(request);
    // Most topics have no settings of their own, and share one description.
    let default_topic = LazyCell::new(|| describe::describe_topic(view.config, &Settings::new()));
    let mut unset_count = 0;

    let mut results = Vec::with_capacity(request.resources.len());
    for resource in &request.resources {
        let kind = ResourceType(resource.resource_type);
        let name = resource.resource_name.as_str();
        // Any name is valid for a group or a subscription, and each description takes kilobytes.
        // So the number of those without settings is limited.
        let is_unset = view.is_unset(kind, name);
        if is_unset {
            unset_count += 1;
        }

        let entries = if is_invalid {
            Err(ApiError::new(ErrorCode::InvalidRequest, ErrorCode::InvalidRequest.message()))
        } else if is_unset && unset_count > UNSET_MAX {
            let why = "The request names too many groups and client metrics subscriptions that \
                     have no settings. Ask for fewer at a time";
            Err(invalid_request(why.to_owned()))
        } else if view.is_default_topic(kind, name) {
            Ok(Cow::Borrowed(&default_topic[..]))
        } else {
            view.entries(kind, name).map(Cow::Owned)
        };

        let mut result = DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        };
        match entries {
            Ok(entries) => result.configs = select_entries(view, request, resource, &entries),
            Err(error) => {
                result.error_code = error.code.code();
                result.error_message = Some(error.message.unwrap_or_default());
            }
        }
        results.push(result);
    }
    DescribeConfigsResponse { results, ..Default::default() }
}

/// Returns those of `entries` that `resource` names, or all if it names none.
fn select_entries(
    view: &View<'_>,
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    entries: &[Entry],
) -> Vec<DescribeConfigsResourceResult> {
    let wanted: HashSet<_> = resource.configuration_keys.iter().flatten().collect();
    let wants_master_key = ResourceType(resource.resource_type) == ResourceType::TOPIC
        && wanted.iter().any(|key| *key == ENCRYPTION_KEY);
    let inherited =
        if wants_master_key { view.inherited_key(&resource.resource_name) } else { None };

    entries
        .iter()
        .filter(|entry| wanted.is_empty() || wanted.contains(&entry.name))
        .cloned()
        .chain(inherited)
        .map(|entry| to_result(entry, request))
        .collect()
}

impl View<'_> {
    /// Whether a group or a client metrics subscription has no settings. Perhaps it does not even exist.
    fn is_unset(&self, kind: ResourceType, name: &str) -> bool {
        [ResourceType::GROUP, ResourceType::CLIENT_METRICS].contains(&kind)
            && self.image.configs.get(kind, name).is_none()
    }

    /// Whether the resource is an existing topic without settings of its own.
    fn is_default_topic(&self, kind: ResourceType, name: &str) -> bool {
        kind == ResourceType::TOPIC
            && self.image.configs.topic(name).is_none()
            && self.image.topics.id(name).is_some()
    }

    /// Lists all settings of a resource, after checking that this node can describe it.
    fn entries(&self, kind: ResourceType, name: &str) -> Result<Vec<Entry>, ApiError> {
        let no_settings = Settings::new();
        let settings = self.image.configs.get(kind, name).map_or(&no_settings, |settings| settings);
        let with_tenants = || self.config.with_tenants(self.image.configs.tenants().clone());
        let require_name = |what: &str| {
            if name.is_empty() {
                Err(invalid_request(format!("{what} must not be empty")))
            } else {
                Ok(())
            }
        };

        match kind {
            ResourceType::TOPIC => {
                names::validate(name)?;
                self.image.topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
                Ok(describe::describe_topic(self.config, settings))
            }
            // An empty name stands for the defaults of all brokers.
            ResourceType::BROKER if name.is_empty() => {
                Ok(describe::describe_broker_default(&with_tenants()))
            }
            ResourceType::BROKER => {
                // The text becomes part of the error for a wrong id.
                self.check_node(name, " or empty string,")?;
                Ok(describe::describe_broker(&with_tenants()))
            }
            ResourceType::BROKER_LOGGER => {
                require_name("Broker id")?;
                self.check_node(name, "")?;
                Ok(describe::describe_loggers(&logging::levels()))
            }
            ResourceType::CLIENT_METRICS => {
                require_name("Client metrics subscription name")?;
                Ok(describe::describe_client_metrics(settings))
            }
            // Only groups remain: the caller has refused unknown types.
            _ => {
                require_name("Group name")?;
                Ok(describe::describe_group(self.config, settings))
            }
        }
    }

    /// The master key that an encrypted topic inherits if it has no such setting of its own. Returned only to clients
    /// that ask for this setting by name: others see the same list as from Kafka.
    fn inherited_key(&self, topic: &str) -> Option<Entry> {
        if self.image.configs.value(ResourceType::TOPIC, topic, ENCRYPTION_KEY).is_some() {
            return None;
        }
        let brokers_key = Some(self.config.log_encryption_key()).filter(|key| !key.is_empty());
        let key = master_key(brokers_key.or_else(|| former_master_key(self.image, topic))?)?;
        let settings = Settings::from([(ENCRYPTION_KEY.to_owned(), key.to_owned())]);
        let mut entries = describe::describe_topic(self.config, &settings).into_iter();
        let entry = entries.find(|entry| entry.name == ENCRYPTION_KEY)?;
        Some(Entry { source: ConfigSource::StaticBroker, synonyms: Vec::new(), ..entry })
    }

    /// Checks that `name` is this node's id. `alternative` goes into Kafka's message, after the
    /// expected id.
    fn check_node(&self, name: &str, alternative: &str) -> Result<(), ApiError> {
        let node_id = self.config.node_id();
        match name.parse::<NodeId>() {
            Ok(id) if id == node_id => Ok(()),
            Ok(_) => Err(invalid_request(format!(
                "Unexpected broker id, expected {node_id}{alternative} but received {name}"
            ))),
            Err(_) => Err(invalid_request(format!(
                "A broker is named by its id, and {name} is not a number"
            ))),
        }
    }
}

fn invalid_request(why: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, why)
}

/// Converts a setting for the response, with its synonyms and its documentation if `request` asks
/// for them.
fn to_result(entry: Entry, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    let synonyms = if request.include_synonyms { entry.synonyms } else { Vec::new() };
    let synonyms = synonyms.into_iter().map(|synonym| DescribeConfigsSynonym {
        name: synonym.name,
        value: synonym.value,
        source: synonym.source.code(),
        ..Default::default()
    });
    DescribeConfigsResourceResult {
        name: entry.name,
        value: entry.value,
        read_only: entry.read_only,
        config_source: entry.source.code(),
        is_sensitive: entry.sensitive,
        synonyms: synonyms.collect(),
        config_type: entry.kind.map_or(0, Kind::code),
        documentation: entry
            .documentation
            // Kafka has no documentation for loggers, and always sends the empty text.
            .filter(|text| request.include_documentation || text.is_empty())
            .map(str::to_owned),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(kind: ResourceType, name: &str, keys: Option<&[&str]>) -> DescribeConfigsResult {
        let config = Config::combined([("super.users", "User:admin")]);
        let resource = DescribeConfigsResource {
            resource_type: kind.0,
            resource_name: name.to_owned(),
            configuration_keys: keys.map(|keys| keys.iter().map(|key| (*key).to_owned()).collect()),
            ..Default::default()
        };
        let request = DescribeConfigsRequest {
            resources: vec![resource],
            include_synonyms: true,
            include_documentation: true,
            ..Default::default()
        };
        let view = View { config: &config, image: &Image::default() };
        answer(&view, &request).results.pop().expect("a result")
    }

    #[test]
    fn a_broker_describes_itself() {
        let all = ask(ResourceType::BROKER, "1", None);
        assert!((all.error_code, all.configs.len()) == (0, 351), "{}", all.configs.len());
        let some =
            ask(ResourceType::BROKER, "1", Some(&["num.io.threads", "super.users", "no.such"]));
        let [threads, users] = &some.configs[..] else {
            panic!("two were asked for: {:?}", some.configs)
        };
        assert_eq!(
            (threads.value.as_deref(), threads.config_type, threads.config_source),
            (Some("8"), 3, 5)
        );
        assert!(!threads.read_only && threads.documentation.is_some());
        assert_eq!(
            (users.value.as_deref(), users.is_sensitive, users.config_source),
            (None, true, 4)
        );
    }

    #[test]
    fn the_response_for_nonexistent_names_is_bounded() {
        let config = Config::combined([]);
        let resource = |kind: ResourceType, name: String| DescribeConfigsResource {
            resource_type: kind.0,
            resource_name: name,
            ..Default::default()
        };
        let groups = (0..=UNSET_MAX).map(|n| resource(ResourceType::GROUP, n.to_string()));
        let resources = groups.chain([resource(ResourceType::BROKER, "1".to_owned())]).collect();
        let request = DescribeConfigsRequest { resources, ..Default::default() };
        let results = answer(&View { config: &config, image: &Image::default() }, &request).results;
        let refused: Vec<_> = results.iter().filter(|one| one.error_code != 0).collect();
        assert_eq!(refused.len(), 1);
        assert_eq!(refused[0].resource_name, UNSET_MAX.to_string());
    }

    #[test]
    fn invalid_or_unknown_resources_get_kafkas_errors() {
        for (kind, name, says) in [
            (
                ResourceType::BROKER,
                "9",
                "Unexpected broker id, expected 1 or empty string, but received 9",
            ),
            (ResourceType::BROKER, "abc", "A broker is named by its id, and abc is not a number"),
            (ResourceType::BROKER_LOGGER, "", "Broker id must not be empty"),
            (ResourceType::BROKER_LOGGER, "9", "Unexpected broker id, expected 1 but received 9"),
            (ResourceType::GROUP, "", "Group name must not be empty"),
            (
                ResourceType::CLIENT_METRICS,
                "",
                "Client metrics subscription name must not be empty",
            ),
            (ResourceType(77), "x", ErrorCode::InvalidRequest.message()),
        ] {
            let result = ask(kind, name, None);
            assert_eq!((result.error_code, result.error_message.as_deref()), (42, Some(says)));
        }
        let result = ask(ResourceType::TOPIC, "none", None);
        assert_eq!((result.error_code, result.error_message.as_deref()), (3, Some("")));
        assert_eq!(ask(ResourceType::TOPIC, "a/b", None).error_code, 17);
    }
}
