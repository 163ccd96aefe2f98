//! The common part of IncrementalAlterConfigs and AlterConfigs. A node validates changes of its own settings, and
//! forwards all others to the controller.
//!
//! This follows Kafka's ConfigAdminManager. Only the broker itself can validate its settings, because they depend on
//! its configuration file. Log levels are changed here and never forwarded. All other resources are validated by the
//! controller. So the resources of a request are separated, and the results are put together in the request's order:
//!
//! ```text
//! resources ─► validate_all ► refused here    ─────────────────────────────►─┐
//!                       ├─► done here (log levels)  ─────────────────────►─┤─► answers, in the request's order
//!                       └─► nothing against it ─► controller, all at once ─┘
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

/// A resource's identity in normalized form: `01` and `1` both name broker 1.
type NormalizedId<'a> = (i8, Result<NodeId, &'a str>);

pub(super) fn meant((kind, name): Id<'_>) -> NormalizedId<'_> {
    let is_node = [ResourceType::BROKER, ResourceType::BROKER_LOGGER].contains(&ResourceType(kind));
    (kind, name.parse().ok().filter(|_| is_node).ok_or(name))
}

/// Validates each resource. It must be named once, and the caller needs the permission. `rows` are the permissions for
/// the cluster, topics and groups, in this order. `loggers` is the one for log levels, if the request has them, and is
/// checked first. For settings of this broker, `judge` returns the configuration that would replace `config`.
pub(super) async fn validate_all<'a, R>(
    call: &Call,
    config: &Arc<Config>,
    rows: [&Permission; 3],
    resources: &'a [R],
    id: impl Fn(&'a R) -> Id<'a>,
    loggers: Option<&Permission>,
    judge: impl Fn(&R) -> Result<Option<Config>, ApiError>,
) -> Vec<Result<(), ApiError>> {
    let mut named: HashMap<NormalizedId<'_>, usize> = HashMap::new();
    for resource in resources {
        *named.entry(meant(id(resource))).or_default() += 1;
    }
    let judge = async |resource: &'a R| {
        let own = id(resource);
        let kind = ResourceType(own.0);
        let once = check_once(&named, meant(own));
        if let Some(ask) = loggers
            && kind == ResourceType::BROKER_LOGGER
        {
            return check_granted(call, [ask; 3], own)
                .await
                .and(once)
                .and_then(|()| judge(resource).map(drop));
        }
        if kind == ResourceType::BROKER {
            // Check the permission first: validation compares new passwords with those in use, so its error would tell
            // an unauthorized caller which guess is right.
            once?;
            check_granted(call, rows, own).await?;
            let Some(after) = judge(resource)? else { return Ok(()) };
            return check_certificates(&call.context, config, after).await;
        }
        once.and_then(|()| judge(resource))?;
        check_granted(call, rows, own).await
    };
    let mut judged = Vec::with_capacity(resources.len());
    for resource in resources {
        judged.push(judge(resource).await);
    }
    judged
}

/// Refuses TLS settings that the listeners would not take: stored, they would take effect at the next start.
async fn check_certificates(
    context: &Context,
    before: &Arc<Config>,
    after: Config,
) -> Result<(), ApiError> {
    if before.dynamic_protection() == after.dynamic_protection() {
        return Ok(());
    }
    let listeners = context.listeners.lock().clone().into_iter();
    let open = listeners.filter_map(|(name, one)| Some((name, one.upgrade()?.load_full())));
    let before = before.clone();
    let open = open.collect::<Vec<_>>();
    let checked = spawn_blocking(move || changes::check_certificates(&before, &after, &open));
    let checked = checked.await.map_err(|_| ApiError::from(ErrorCode::UnknownServerError))?;
    checked.map_err(|why| dynamic::refused_by_component(&why))
}

/// Forwards the resources that have no error and no result yet. Returns the results of all, in the request's order.
/// `refused` makes the result of a resource with an error.
pub(super) async fn pass_on<R: Clone, A>(
    resources: &[R],
    judged: Vec<Result<Option<A>, ApiError>>,
    ask: impl AsyncFnOnce(Vec<R>) -> Result<Vec<A>, ErrorCode>,
    refused: impl Fn(&R, &ApiError) -> A,
) -> Vec<A> {
    let waits = |(_, judgement): &(&R, &Result<Option<A>, ApiError>)| matches!(judgement, Ok(None));
    // The controller's results are in request order, so they fill in the forwarded resources one by one.
    let passed_on: Vec<R> =
        resources.iter().zip(&judged).filter(waits).map(|(r, _)| r.clone()).collect();
    let answers = if passed_on.is_empty() { Ok(Vec::new()) } else { ask(passed_on).await };
    let (answers, refusal) = match answers {
        Ok(answers) => {
            (answers, invalid_request("the controller returned no result for this resource"))
        }
        Err(code) => (Vec::new(), ApiError::from(code)),
    };
    let mut answers = answers.into_iter();
    let settle = |(resource, judgement)| match judgement {
        Ok(Some(answer)) => answer,
        Ok(None) => answers.next().unwrap_or_else(|| refused(resource, &refusal)),
        Err(error) => refused(resource, &error),
    };
    resources.iter().zip(judged).map(settle).collect()
}

/// Checks the caller's permission. `rows` are for the cluster, topics and groups, in this order.
pub(super) async fn check_granted(
    call: &Call,
    rows: [&Permission; 3],
    (kind, name): Id<'_>,
) -> Result<(), ApiError> {
    let [cluster, topic, group] = rows;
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

/// Refuses a resource that is named more than once.
fn check_once(
    named: &HashMap<NormalizedId<'_>, usize>,
    resource: NormalizedId<'_>,
) -> Result<(), ApiError> {
    match named.get(&resource) {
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
    let own = config.node_id();
    match name.parse::<NodeId>() {
        Ok(id) if id == own => Ok(()),
        Ok(_) => Err(invalid_request(format!(
            "Unexpected broker id, expected {own}, but received {name}"
        ))),
        Err(_) => {
            Err(invalid_request(format!("A node is named by its id, and {name} is not a number")))
        }
    }
}

/// Whether the request came to a broker, which validates its own settings. A controller accepts settings of brokers as
/// they are: it does not have the broker's configuration file, and the broker has validated them.
pub(super) fn validates_broker_settings(call: &Call) -> bool {
    call.session.kind == ListenerKind::Broker
}

/// Whether a request sets TLS settings of this very node. A controller can try those, and so it does. Deletions
/// alone always pass there: they are the way back for a broker that is cut off.
pub(super) fn sets_own_tls<'a>(
    config: &Config,
    name: &str,
    mut set: impl Iterator<Item = &'a str>,
) -> bool {
    let is_tls = |key| vltava_config::keys::listener_key(key).unwrap_or(key).starts_with("ssl.");
    name.parse() == Ok(config.node_id()) && set.any(is_tls)
}

/// Validates changes of this broker's settings, or without a name, of the defaults for all brokers.
pub(super) fn validate_broker_changes(
    config: &Config,
    image: &Image,
    name: &str,
    changes: &[Change<'_>],
) -> Result<Config, ApiError> {
    if !name.is_empty() {
        check_node(config, name)?;
    }
    let current = image
        .configs
        .get(ResourceType::BROKER, name)
        .map(|settings| (**settings).clone())
        .unwrap_or_default();
    let mut after = dynamic::still_valid(current, !name.is_empty());
    for change in changes {
        let key = change.name;
        if matches!(change.operation, Operation::Append | Operation::Subtract) {
            check_list(key, change.operation)?;
        }
        let default = dynamic::default_list(dynamic::Owner::Broker, key);
        let value = change.value.unwrap_or_default();
        match change.operation.apply(after.get(key).map(String::as_str), default, value) {
            Some(value) => drop(after.insert(key.to_owned(), value)),
            None => drop(after.remove(key)),
        }
    }
    validate_dynamic_settings(config, &after, !name.is_empty())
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
    let own = config.node_id();
    match name.parse::<NodeId>() {
        Ok(id) if id != own => {
            return Err(invalid_request(format!(
                "Unexpected node id. Expected {own}, but received {id}"
            )));
        }
        _ => check_node(config, name)?,
    }
    let known = logging::levels();
    for change in changes {
        dynamic::validate_logger(&known, change.name, change.operation, change.value)?;
    }
    Ok(())
}
