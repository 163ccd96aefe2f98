//! The common part of IncrementalAlterConfigs and AlterConfigs. A node validates changes of its own settings, and
//! forwards all others to the controller.
//!
//! This follows Kafka's ConfigAdminManager. Only the broker itself can validate its settings, because they depend on
//! its configuration file. Log levels are changed here and never forwarded. All other resources are validated by the
//! controller. So the resources of a request are separated, and the results are put together in the request's order:
//!
//! ```text
//! resources ─► validate_all ─┬─► refused here ──────────────────────┐
//!                            ├─► done here (log levels) ────────────┼─► results, in request order
//!                            └─► valid ─► controller, all at once ──┘
//! ```

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::context::{Call, Context};
use super::permissions::Permission;
use vltava_broker::settings;
use vltava_config::Config;
use vltava_config::dynamic::{self, Operation, Settings};
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::logging;
use vltava_security::changes;

/// This node's configuration with all dynamic settings of the current metadata, even those that are not applied yet.
pub(super) fn current_config(context: &Context, image: &Image) -> Arc<Config> {
    let config = context.config.load_full();
    match settings::with_dynamic_settings(&config, &image.configs) {
        Some(changed) => Arc::new(changed),
        None => config,
    }
}

pub(super) fn invalid_request(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, why)
}

/// The identity of a resource in AlterConfigs and IncrementalAlterConfigs: its type and its name.
type Id<'a> = (i8, &'a str);

/// A resource's identity in normalized form: `01` and `1` both name broker 1. The second part is a
/// node's id, or else the name as it was given.
type NormalizedId<'a> = (i8, Result<NodeId, &'a str>);

pub(super) fn normalize_id((kind, name): Id<'_>) -> NormalizedId<'_> {
    let is_node = [ResourceType::BROKER, ResourceType::BROKER_LOGGER].contains(&ResourceType(kind));
    match name.parse() {
        Ok(node) if is_node => (kind, Ok(node)),
        _ => (kind, Err(name)),
    }
}

/// Validates each of `resources`, and returns the results in the same order. A resource must be
/// named only once, the caller must have the permission for it, and `validate` must accept it.
///
/// `permissions` are those for the cluster, topics and groups, in this order. `logger_permission`
/// is the one for log levels, if the API can change them. For settings of this broker, `validate`
/// returns the configuration that would replace `config`.
pub(super) async fn validate_all<'a, R>(
    call: &Call,
    config: &Arc<Config>,
    permissions: [&Permission; 3],
    resources: &'a [R],
    resource_id: impl Fn(&'a R) -> Id<'a>,
    logger_permission: Option<&Permission>,
    validate: impl Fn(&R) -> Result<Option<Config>, ApiError>,
) -> Vec<Result<(), ApiError>> {
    let mut occurrences: HashMap<NormalizedId<'_>, usize> = HashMap::new();
    for resource in resources {
        *occurrences.entry(normalize_id(resource_id(resource))).or_default() += 1;
    }

    // The order of the checks decides which error the client gets, and depends on the resource's
    // type.
    let check_resource = async |resource: &'a R| {
        let id = resource_id(resource);
        let (type_code, _) = id;
        let kind = ResourceType(type_code);
        let named_once = check_once(&occurrences, normalize_id(id));

        if let Some(permission) = logger_permission
            && kind == ResourceType::BROKER_LOGGER
        {
            // Log levels need this one permission, so it stands for all three.
            check_granted(call, [permission; 3], id).await?;
            named_once?;
            return validate(resource).map(drop);
        }

        named_once?;
        if kind == ResourceType::BROKER {
            // Check the permission first: validation compares new passwords with those in use, so
            // its error would tell an unauthorized caller which guess is right.
            check_granted(call, permissions, id).await?;
            let Some(after) = validate(resource)? else { return Ok(()) };
            return check_certificates(&call.context, config, after).await;
        }

        validate(resource)?;
        check_granted(call, permissions, id).await
    };

    let mut results = Vec::with_capacity(resources.len());
    for resource in resources {
        results.push(check_resource(resource).await);
    }
    results
}

/// Refuses TLS settings that the open listeners would reject. If such settings were stored, they
/// would take effect at the next start.
async fn check_certificates(
    context: &Context,
    before: &Arc<Config>,
    after: Config,
) -> Result<(), ApiError> {
    if before.dynamic_protection() == after.dynamic_protection() {
        return Ok(());
    }

    let listeners = context.listeners.lock().clone();
    let open: Vec<_> = listeners
        .into_iter()
        .filter_map(|(name, security)| Some((name, security.upgrade()?.load_full())))
        .collect();
    let before = before.clone();
    spawn_blocking(move || changes::check_certificates(&before, &after, &open))
        .await
        .map_err(|_| ApiError::from(ErrorCode::UnknownServerError))?
        .map_err(|why| dynamic::refused_by_component(&why))
}

/// Forwards the resources that have no result yet through `ask`, and returns the results of all
/// resources in the request's order.
///
/// `local_results` has an entry for each resource: an error, a finished result, or `Ok(None)` if
/// the resource is for the controller. `refused` makes the result of a resource with an error.
pub(super) async fn forward_remaining<R: Clone, A>(
    resources: &[R],
    local_results: Vec<Result<Option<A>, ApiError>>,
    ask: impl AsyncFnOnce(Vec<R>) -> Result<Vec<A>, ErrorCode>,
    refused: impl Fn(&R, &ApiError) -> A,
) -> Vec<A> {
    let to_forward: Vec<R> = resources
        .iter()
        .zip(&local_results)
        .filter(|(_, result)| matches!(result, Ok(None)))
        .map(|(resource, _)| resource.clone())
        .collect();
    let answers = if to_forward.is_empty() { Ok(Vec::new()) } else { ask(to_forward).await };
    let (answers, error_if_unanswered) = match answers {
        Ok(answers) => {
            (answers, invalid_request("the controller returned no result for this resource"))
        }
        Err(code) => (Vec::new(), ApiError::from(code)),
    };

    // The controller's results are in request order, so they fill in the forwarded resources one by
    // one.
    let mut answers = answers.into_iter();
    resources
        .iter()
        .zip(local_results)
        .map(|(resource, result)| match result {
            Ok(Some(answer)) => answer,
            Ok(None) => answers.next().unwrap_or_else(|| refused(resource, &error_if_unanswered)),
            Err(error) => refused(resource, &error),
        })
        .collect()
}

/// Checks the caller's permission for a resource. `permissions` are those for the cluster, topics
/// and groups, in this order.
pub(super) async fn check_granted(
    call: &Call,
    permissions: [&Permission; 3],
    (kind, name): Id<'_>,
) -> Result<(), ApiError> {
    let [cluster, topic, group] = permissions;
    let granted = match ResourceType(kind) {
        ResourceType::TOPIC => call.check(topic, name).await,
        ResourceType::GROUP => call.check(group, name).await,
        _ => call.check_cluster(cluster).await,
    };
    granted.map_err(|code| ApiError::new(code, code.message()))
}

/// One change of a setting, in AlterConfigs or IncrementalAlterConfigs.
pub(super) struct Change<'a> {
    pub(super) name: &'a str,
    pub(super) operation: Operation,
    pub(super) value: Option<&'a str>,
}

/// All changes of one resource, in AlterConfigs or IncrementalAlterConfigs.
pub(super) struct ResourceChange<'a> {
    pub(super) kind: ResourceType,
    pub(super) name: &'a str,
    pub(super) changes: Vec<Change<'a>>,
    /// Whether it deletes all settings that it does not name.
    pub(super) replaces_all: bool,
}

impl ResourceChange<'_> {
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        self.changes.iter().map(|change| change.name)
    }

    pub(super) fn get(&self, key: &str) -> Option<&Change<'_>> {
        self.changes.iter().find(|change| change.name == key)
    }
}

/// Refuses a resource that is named more than once.
fn check_once(
    occurrences: &HashMap<NormalizedId<'_>, usize>,
    resource: NormalizedId<'_>,
) -> Result<(), ApiError> {
    match occurrences.get(&resource) {
        None | Some(1) => Ok(()),
        Some(_) => Err(invalid_request("Each resource must appear at most once.")),
    }
}

/// Refuses keys that appear twice, and keys without a required value. `changes` has each key, and whether it lacks such
/// a value.
pub(super) fn check_changes(changes: &[(&str, bool)]) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    if !changes.iter().all(|(name, _)| seen.insert(name)) {
        return Err(invalid_request("Error due to duplicate config keys"));
    }
    let missing: Vec<&str> =
        changes.iter().filter(|(_, is_missing)| *is_missing).map(|(name, _)| *name).collect();
    if !missing.is_empty() {
        return Err(invalid_request(format!(
            "Null value not supported for : {}",
            missing.join(", ")
        )));
    }
    Ok(())
}

/// Refuses a resource of a type that the controller has no settings for.
pub(super) fn check_type(kind: ResourceType) -> Result<(), ApiError> {
    match kind {
        ResourceType::BROKER
        | ResourceType::TOPIC
        | ResourceType::CLIENT_METRICS
        | ResourceType::GROUP => Ok(()),
        ResourceType(other) => Err(invalid_request(format!("Unknown resource type {other}"))),
    }
}

/// Refuses changes for other nodes.
pub(super) fn check_node(config: &Config, name: &str) -> Result<(), ApiError> {
    let node_id = config.node_id();
    match name.parse::<NodeId>() {
        Ok(id) if id == node_id => Ok(()),
        Ok(_) => Err(invalid_request(format!(
            "Unexpected broker id, expected {node_id}, but received {name}"
        ))),
        Err(_) => {
            Err(invalid_request(format!("A node is named by its id, and {name} is not a number")))
        }
    }
}

/// Whether the request came to a broker, which validates its own settings. A controller accepts settings of brokers as
/// they are: it does not have the broker's configuration file, and the broker has validated them.
pub(super) fn is_on_broker_listener(call: &Call) -> bool {
    call.session.kind == ListenerKind::Broker
}

/// Whether the keys in `set` include a TLS setting, and `name` is this node's id.
///
/// A controller can validate its own TLS settings, unlike those of brokers. Callers leave deleted
/// keys out of `set`, because a deletion is the way back for a broker that is cut off.
pub(super) fn sets_own_tls<'a>(
    config: &Config,
    name: &str,
    mut set: impl Iterator<Item = &'a str>,
) -> bool {
    let is_tls = |key| vltava_config::keys::listener_key(key).unwrap_or(key).starts_with("ssl.");
    name.parse() == Ok(config.node_id()) && set.any(is_tls)
}

/// Validates changes of this broker's settings, or, if `name` is empty, of the defaults for all
/// brokers. Returns the configuration that would result.
pub(super) fn validate_broker_changes(
    config: &Config,
    image: &Image,
    name: &str,
    changes: &[Change<'_>],
) -> Result<Config, ApiError> {
    let per_broker = !name.is_empty();
    if per_broker {
        check_node(config, name)?;
    }

    let current = image
        .configs
        .get(ResourceType::BROKER, name)
        .map(|settings| (**settings).clone())
        .unwrap_or_default();
    // Apply the changes to a copy of the stored settings, without those that are no longer valid.
    let mut after = dynamic::still_valid(current, per_broker);
    for change in changes {
        let key = change.name;
        if matches!(change.operation, Operation::Append | Operation::Subtract) {
            check_list(key, change.operation)?;
        }
        let default = dynamic::default_list(dynamic::Owner::Broker, key);
        let value = change.value.unwrap_or_default();
        if let Some(value) =
            change.operation.apply(after.get(key).map(String::as_str), default, value)
        {
            after.insert(key.to_owned(), value);
        } else {
            after.remove(key);
        }
    }

    validate_dynamic_settings(config, &after, per_broker)
}

/// Validates the dynamic settings that this broker (`per_broker`), or all brokers, would have. Returns the
/// configuration with them.
pub(super) fn validate_dynamic_settings(
    config: &Config,
    settings: &Settings,
    per_broker: bool,
) -> Result<Config, ApiError> {
    let after = dynamic::validate_broker(config, settings, per_broker)?;
    changes::check_users(config, &after).map_err(|why| dynamic::refused_by_component(&why))?;
    Ok(after)
}

/// Refuses to append to or subtract from a setting that is not a list.
fn check_list(key: &str, operation: Operation) -> Result<(), ApiError> {
    if dynamic::is_list(dynamic::Owner::Broker, key) {
        return Ok(());
    }
    let why = match vltava_config::keys::find(vltava_config::keys::BROKER, key) {
        None => format!("Unknown config name: {key}"),
        Some(_) => {
            format!(
                "Config value {} is not allowed for config key: {key}",
                operation.name().to_lowercase()
            )
        }
    };
    Err(ApiError::new(ErrorCode::InvalidConfig, why))
}

/// Validates changes of this node's log levels.
pub(super) fn validate_loggers(
    config: &Config,
    name: &str,
    changes: &[Change<'_>],
) -> Result<(), ApiError> {
    let node_id = config.node_id();
    match name.parse::<NodeId>() {
        Ok(id) if id != node_id => {
            return Err(invalid_request(format!(
                "Unexpected node id. Expected {node_id}, but received {id}"
            )));
        }
        _ => check_node(config, name)?,
    }

    let levels = logging::levels();
    for change in changes {
        dynamic::validate_logger(&levels, change.name, change.operation, change.value)?;
    }
    Ok(())
}
