//! Validates changes of dynamic settings: of brokers, topics, groups, client metrics and
//! loggers.
//!
//! Checks the settings as they would be after the change; stores and applies nothing. A change is refused only for
//! its own mistakes: stored settings may have become invalid since, by a new default, bound or release.
//!
//! Checks run twice: on the broker that receives the request, which alone knows its own file, and on the controller,
//! which writes the settings of topics, groups and client metrics. Kafka's components that would apply a change (its
//! `BrokerReconfigurable`s) do not exist here, but their refusals do, in their words.

use std::collections::BTreeMap;

use crate::keys::{self, BROKER, CLIENT_METRICS, GROUP, Kind, QUOTA, TOPIC, UpdateMode};
use crate::listener::Listener;
use crate::log_config::{LogConfig, NO_MASTER_KEYS, master_key};
use crate::safety::LEADER_RACKS;
use crate::server::{Config, Overlay};
use crate::topic_rules;
use crate::value::{self, parse_list};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::java::Pattern;
use vltava_protocol::tenants;
use vltava_protocol::types::{list_entries, list_items};

/// Settings by name.
pub type Settings = BTreeMap<String, String>;

/// An operation on one setting (KIP-339).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Sets the setting's value.
    Set,
    /// Removes the setting's value.
    Delete,
    /// Adds entries to a list.
    Append,
    /// Removes entries from a list.
    Subtract,
}

impl Operation {
    /// The operation of a number on the wire.
    pub const fn from_code(code: i8) -> Option<Self> {
        Some(match code {
            0 => Self::Set,
            1 => Self::Delete,
            2 => Self::Append,
            3 => Self::Subtract,
            _ => return None,
        })
    }

    /// Kafka's name of the operation.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Set => "SET",
            Self::Delete => "DELETE",
            Self::Append => "APPEND",
            Self::Subtract => "SUBTRACT",
        }
    }

    /// The new value of a setting. `current` is its value, or else `default`. None means no value.
    ///
    /// [`Append`](Self::Append) and [`Subtract`](Self::Subtract) are for lists only, which the caller has checked.
    pub fn apply(
        self,
        current: Option<&str>,
        default: Option<&str>,
        operand: &str,
    ) -> Option<String> {
        let mut entries = parse_list(current.or(default).unwrap_or_default());
        match self {
            Self::Set => return Some(operand.to_string()),
            Self::Delete => return None,
            Self::Append => {
                for entry in list_entries(operand) {
                    if !entries.iter().any(|present| present == entry) {
                        entries.push(entry.to_string());
                    }
                }
            }
            Self::Subtract => {
                entries.retain(|present| !list_entries(operand).any(|entry| entry == present))
            }
        }
        Some(entries.join(","))
    }
}

fn invalid_config(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, why)
}

fn invalid_request(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, why)
}

/// The settings that a change from `before` to `after` adds, or gives another value.
pub fn changed_values(before: &Settings, after: &Settings) -> Settings {
    let mut changed = after.clone();
    changed.retain(|name, text| before.get(name) != Some(text));
    changed
}

/// Fails with the first of the conflicts `after` a change that was not there `before` it.
pub(super) fn refuse_new(before: &[String], after: Vec<String>) -> Result<(), String> {
    after.into_iter().find(|conflict| !before.contains(conflict)).map_or(Ok(()), Err)
}

/// Filters the stored settings of one broker (`per_broker`) or of all brokers. Drops those that another
/// release has written and this one refuses: they have no effect, and must not keep the others from
/// changing.
pub fn still_valid(mut stored: Settings, per_broker: bool) -> Settings {
    stored.retain(|name, text| {
        let alone = Settings::from([(name.clone(), text.clone())]);
        check_each(&alone, per_broker).is_ok()
    });
    stored
}

/// Lists the names in `settings` that `matches` accepts, for an error. Returns `None` if there are none.
fn names_matching(settings: &Settings, matches: impl Fn(&str) -> bool) -> Option<String> {
    let names: Vec<&str> =
        settings.keys().map(String::as_str).filter(|name| matches(name)).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Checks the rules for dynamic broker settings that involve only one setting at a time.
/// `per_broker` says that the settings are for one broker, and are not defaults of the cluster.
fn check_each(settings: &Settings, per_broker: bool) -> Result<(), ApiError> {
    let mode = |name: &str| keys::find_setting(name).map(|key| key.mode);

    // The rules are checked in Kafka's order. `names_matching` returns all names that break a rule, or
    // `None` if there are none, so that one error reports them together.
    if let Some(names) = names_matching(settings, |name| mode(name) == Some(UpdateMode::ReadOnly)) {
        return Err(invalid_request(format!("Cannot update these configs dynamically: [{names}]")));
    }
    if let Some(names) = names_matching(settings, needs_listener_prefix) {
        return Err(invalid_request(format!(
            "At run time these settings change for one listener only; put listener.name.NAME. before them: [{names}]"
        )));
    }

    for (name, text) in settings {
        // These two check topic rules and tenants' settings, and accept any other setting.
        topic_rules::validate(name, text, per_broker).map_err(invalid_request)?;
        tenants::validate(name, text, per_broker).map_err(invalid_request)?;
        // Unknown names are allowed, as in Kafka: they may belong to a plug-in.
        let base = keys::listener_key(name).unwrap_or(name);
        if let Some(key) = keys::find_setting(base).or_else(|| keys::find(QUOTA, base)) {
            value::parse(key, text).map_err(invalid_request)?;
        }
    }

    let is_per_broker =
        |name: &str| mode(keys::listener_key(name).unwrap_or(name)) == Some(UpdateMode::PerBroker);
    if !per_broker && let Some(names) = names_matching(settings, is_per_broker) {
        return Err(invalid_request(format!(
            "These settings belong to one broker, and cannot be defaults of the cluster: [{names}]"
        )));
    }

    // The healer, which moves replicas between brokers by itself, runs on whichever controller is
    // active. So its settings are cluster-wide. Only its rate is per broker. The racks for leaders
    // must not depend on the active controller either.
    let is_cluster_wide = |name: &str| {
        let is_of_healer = name.starts_with("healer.") && name != "healer.bytes.per.second";
        (is_of_healer && mode(name).is_some()) || name == LEADER_RACKS
    };
    if per_broker && let Some(names) = names_matching(settings, is_cluster_wide) {
        return Err(invalid_request(format!(
            "Cannot update these configs for one broker, use --entity-default: [{names}]"
        )));
    }
    Ok(())
}

/// Checks the dynamic settings that this broker (`per_broker`) or all brokers would have after a
/// change. Returns the configuration with these settings.
pub fn validate_broker(
    config: &Config,
    settings: &Settings,
    per_broker: bool,
) -> Result<Config, ApiError> {
    check_each(settings, per_broker)?;

    // The whole configuration after the change, since some rules join changed and unchanged settings.
    let mut stored = config.overlay_given().clone();
    let level = if per_broker { &mut stored.broker } else { &mut stored.default };
    let before = std::mem::replace(level, settings.clone());
    // A stored setting that does not fit this node's file has no effect, and forbids no other change.
    let changed = config.try_with_overlay(stored).or_else(|_| {
        let mut in_force = config.overlay_in_force().clone();
        let level = if per_broker { &mut in_force.broker } else { &mut in_force.default };
        level.retain(|name, _| settings.contains_key(name));
        level.extend(changed_values(&before, settings));
        config.try_with_overlay(in_force)
    });
    let changed = changed.map_err(invalid_request)?;

    check_plugins(config, &changed)
        .and_then(|()| check_reconfiguration(config, &changed))
        .and_then(|()| check_listeners(config, settings))
        .map_err(|why| refused_by_component(&why))?;
    Ok(changed)
}

/// The error that Kafka returns when a reconfigurable component rejects a change.
pub fn refused_by_component(why: &str) -> ApiError {
    invalid_request(format!("Invalid value {EXCEPTION}: {why} for configuration {WHAT}"))
}

/// The exception that Kafka names when a component refuses a change.
const EXCEPTION: &str = "org.apache.kafka.common.config.ConfigException";
const WHAT: &str = "Invalid dynamic configuration";

/// Whether a key of TLS key material may only be set with a listener's prefix.
fn needs_listener_prefix(name: &str) -> bool {
    name.starts_with("ssl.keystore.")
        || name.starts_with("ssl.truststore.")
        || name == "ssl.key.password"
}

/// Refuses new `metric.reporters` as Kafka refuses a missing class: Vltava has no plug-ins.
fn check_plugins(before: &Config, after: &Config) -> Result<(), String> {
    let reporters = |config: &Config| config.get("metric.reporters").unwrap_or_default();
    // Reporters in the file are ignored at startup, with a warning.
    if reporters(before) == reporters(after) {
        return Ok(());
    }
    if parse_list(&reporters(after)).iter().all(|class| class.ends_with(".JmxReporter")) {
        Ok(())
    } else {
        Err("Validation of dynamic config update of Set(metric.reporters) failed with class class \
                      kafka.server.DynamicMetricsReporters"
            .to_owned())
    }
}

/// Checks each per-listener `num.network.threads` against its present value, which at first is the
/// broker-wide one.
fn check_listeners(before: &Config, settings: &Settings) -> Result<(), String> {
    const THREADS: &str = "num.network.threads";
    let Overlay { broker, default, .. } = before.overlay_given();
    let of_listeners =
        settings.iter().filter(|(name, _)| keys::listener_key(name) == Some(THREADS));
    for (name, text) in of_listeners {
        let stored = [broker.get(name), default.get(name)];
        if stored.contains(&Some(text)) {
            continue;
        }
        let old = stored.into_iter().flatten().find_map(|text| text.trim().parse().ok());
        let old = old.unwrap_or_else(|| number_or_zero(before, THREADS));
        check_threads(THREADS, old, text.trim().parse().unwrap_or_default())?;
    }
    Ok(())
}

/// Checks that a change at most doubles or halves a number of threads.
fn check_threads(name: &str, old: i64, new: i64) -> Result<(), String> {
    let failed = format!("Dynamic thread count update validation failed for {name}={new}");
    if new < old / 2 {
        return Err(format!("{failed}, one change can at most halve the present {old}"));
    }
    if new > old * 2 {
        return Err(format!("{failed}, one change can at most double the present {old}"));
    }
    Ok(())
}

/// Listeners that clients know of may not be removed.
fn check_advertised(before: &Config, after: &Config) -> Result<(), String> {
    let name = |listener: &Listener| listener.name.clone();
    let advertised: Vec<_> = before.advertised_broker_listeners().map(name).collect();
    let listeners: Vec<_> = after.listeners().iter().map(name).collect();
    if advertised.iter().all(|name| listeners.contains(name)) {
        return Ok(());
    }

    let set = |names: &[String]| {
        let names = names.iter().map(|name| format!("ListenerName({name})"));
        format!("'Set({})'", names.collect::<Vec<_>>().join(", "))
    };
    let advertised = set(&advertised);
    let listeners = set(&listeners);
    Err(format!("The listeners {listeners} lack one of the advertised {advertised}"))
}

/// A listener that is open keeps its protocol: else its clients would have to change at the same moment.
fn check_protocols(before: &Config, after: &Config) -> Result<(), String> {
    let changed = after.listeners().iter().find(|new| {
        before
            .listeners()
            .iter()
            .any(|old| old.name == new.name && old.security_protocol != new.security_protocol)
    });
    match changed {
        None => Ok(()),
        Some(listener) => Err(format!(
            "The listener {} cannot change its security protocol while it runs",
            listener.name
        )),
    }
}

/// Refuses the changes that Kafka's running components refuse, such as more than doubling or halving
/// a number of threads, or removing an advertised listener.
fn check_reconfiguration(before: &Config, after: &Config) -> Result<(), String> {
    const THREADS: [&str; 9] = [
        "background.threads",
        "num.io.threads",
        "num.network.threads",
        "num.recovery.threads.per.data.dir",
        "num.replica.fetchers",
        "remote.log.manager.copier.thread.pool.size",
        "remote.log.manager.expiration.thread.pool.size",
        "remote.log.manager.follower.thread.pool.size",
        "remote.log.reader.threads",
    ];
    for name in THREADS {
        check_threads(name, number_or_zero(before, name), number_or_zero(after, name))?;
    }

    // The log cleaner's threads may also at most double or halve.
    let old = before.log_cleaner_threads();
    let new = after.log_cleaner_threads();
    if new < old / 2 {
        return Err(format!("One change can at most halve log.cleaner.threads, which is {old}"));
    }
    if i64::from(new) > i64::from(old) * 2 {
        return Err(format!("One change can at most double log.cleaner.threads, which is {old}"));
    }

    // An advertised listener must not be removed, and an open listener must keep its security
    // protocol.
    check_advertised(before, after)?;
    check_protocols(before, after)?;
    refuse_new(&broker_conflicts(before), broker_conflicts(after))
}

/// The rules of running components that a broker's settings break. A default for all brokers is
/// checked by only one of them, so the others may have such conflicts.
fn broker_conflicts(config: &Config) -> Vec<String> {
    let mut conflicts = Vec::new();
    if config.max_connections() <= 0 {
        conflicts.push(format!("Invalid max.connections {}", config.max_connections()));
    }
    if config.remote_log_storage_system_enable() {
        conflicts.extend(config.local_retention_conflicts());
    }
    // Encrypting topics by default needs master keys on this broker.
    if master_key(config.log_encryption_key()).is_some()
        && config.encryption_keys_location().is_empty()
    {
        conflicts.push(NO_MASTER_KEYS.to_owned());
    }
    let rate = number_or_zero(config, "max.connection.creation.rate");
    if rate <= 0 {
        conflicts.push(format!("Invalid max.connection.creation.rate {rate}"));
    }
    conflicts
}

fn number_or_zero(config: &Config, name: &str) -> i64 {
    config.value(name).and_then(|value| value.as_i64()).unwrap_or(0)
}

/// Checks the settings that a topic would have. `config` has the broker's values for those that the topic does not set.
pub fn validate_topic(config: &Config, settings: &Settings) -> Result<(), ApiError> {
    LogConfig::new(config, settings).map_err(invalid_config)?;
    Ok(())
}

/// Like [`validate_topic`], for an existing topic whose settings were `before`.
pub fn validate_topic_change(
    config: &Config,
    before: &Settings,
    settings: &Settings,
) -> Result<(), ApiError> {
    let changed = LogConfig::after_change(config, before, settings).map_err(invalid_config)?;
    changed.check_same_kind(before).map_err(invalid_config)?;
    changed.check_switched_off(before).map_err(invalid_config)
}

/// Checks a change of a group's settings from `before` to `after`: their names, their types, and the
/// broker's bounds.
pub fn validate_group(
    config: &Config,
    before: &Settings,
    after: &Settings,
) -> Result<(), ApiError> {
    let settings = &changed_values(before, after);
    if let Some(unknown) = settings.keys().find(|name| keys::find(GROUP, name).is_none()) {
        return Err(invalid_config(format!("Unknown group config name: {unknown}")));
    }
    for (name, text) in settings {
        if let Some(key) = keys::find(GROUP, name) {
            value::parse(key, text).map_err(invalid_config)?;
        }
    }

    check_group_bounds(config, settings)?;
    check_assignor(config, settings)?;
    check_group_heartbeats(config, before, after)?;
    // A topic whose name starts with `__` could not be written to.
    match settings.get("errors.deadletterqueue.topic.name") {
        Some(topic) if topic.trim().starts_with("__") => Err(invalid_config(
            "errors.deadletterqueue.topic.name must not start with '__', which marks internal topics",
        )),
        _ => Ok(()),
    }
}

/// Checks that each number in a group's `settings` is within the bounds that the broker sets for it.
fn check_group_bounds(config: &Config, settings: &Settings) -> Result<(), ApiError> {
    for (name, text) in settings {
        // Only numbers have bounds.
        let Ok(number) = text.trim().parse::<i64>() else { continue };
        // The bounds of `consumer.x` are the broker's `group.consumer.min.x` and
        // `group.consumer.max.x`, and likewise for other kinds of groups. Two upper bounds lack the
        // `num.` in their names.
        let max = match name.as_str() {
            "streams.num.standby.replicas" => {
                group_bound(config, "streams.standby.replicas", "max")
            }
            "streams.num.warmup.replicas" => group_bound(config, "streams.warmup.replicas", "max"),
            name => group_bound(config, name, "max"),
        };

        let allowed = match (group_bound(config, name, "min"), max) {
            (Some(min), Some(max)) if !(min..=max).contains(&number) => {
                format!("in the range {min} to {max} inclusive.")
            }
            (Some(min), None) if number < min => format!("greater than or equal to {min}"),
            (None, Some(max)) if number > max => format!("less than or equal to {max}"),
            _ => continue,
        };
        return Err(invalid_config(format!("{name} must be {allowed}")));
    }
    Ok(())
}

/// Returns the broker's `min` or `max` for the group setting `name`. The bounds of `consumer.x` are
/// `group.consumer.min.x` and `group.consumer.max.x`.
fn group_bound(config: &Config, name: &str, min_or_max: &str) -> Option<i64> {
    let (kind, rest) = name.split_once('.')?;
    config.value(&format!("group.{kind}.{min_or_max}.{rest}"))?.as_i64()
}

/// A streams group needs an assignor that the brokers have.
fn check_assignor(config: &Config, settings: &Settings) -> Result<(), ApiError> {
    let Some(name) = settings.get("streams.assignor.name").map(|name| name.trim()) else {
        return Ok(());
    };
    let assignors = config.get("group.streams.assignors").unwrap_or_default();
    let assignors: Vec<&str> = list_items(&assignors).collect();
    if assignors.contains(&name) {
        return Ok(());
    }
    let assignors = assignors.join(", ");
    Err(invalid_config(format!(
        "streams.assignor.name '{name}' is not a registered task assignor. Registered assignors are: [{assignors}]."
    )))
}

/// The session timeout must be longer than the heartbeat interval.
fn check_group_heartbeats(
    config: &Config,
    before: &Settings,
    after: &Settings,
) -> Result<(), ApiError> {
    for kind in ["consumer", "share", "streams"] {
        let number = |settings: &Settings, name: &str| {
            let overridden = settings
                .get(&format!("{kind}.{name}"))
                .and_then(|text| text.trim().parse::<i64>().ok());
            overridden.or_else(|| {
                config.value(&format!("group.{kind}.{name}")).and_then(|value| value.as_i64())
            })
        };
        let times = |settings| {
            (number(settings, "session.timeout.ms"), number(settings, "heartbeat.interval.ms"))
        };
        let (session, heartbeat) = times(after);
        if session <= heartbeat && (session, heartbeat) != times(before) {
            return Err(invalid_config(format!(
                "{kind}.session.timeout.ms must be greater than {kind}.heartbeat.interval.ms"
            )));
        }
    }
    Ok(())
}

/// Checks new settings of a client metrics subscription (KIP-714).
pub fn validate_client_metrics(settings: &Settings) -> Result<(), ApiError> {
    for (name, text) in settings {
        let key = keys::find(CLIENT_METRICS, name).ok_or_else(|| {
            invalid_request(format!("Unknown client metrics configuration: {name}"))
        })?;
        let parsed = value::parse(key, text).map_err(invalid_config)?;
        match (name.as_str(), parsed.as_i64()) {
            ("interval.ms", Some(ms)) if !(100..=3_600_000).contains(&ms) => {
                return Err(invalid_request(format!(
                    "Invalid value {ms} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
                )));
            }
            ("match", _) => check_client_match(text)?,
            _ => {}
        }
    }
    Ok(())
}

/// Checks the setting `match` of a subscription: a list of `ATTRIBUTE=PATTERN`.
fn check_client_match(text: &str) -> Result<(), ApiError> {
    const ATTRIBUTES: [&str; 6] = [
        "client_id",
        "client_instance_id",
        "client_software_name",
        "client_software_version",
        "client_source_address",
        "client_source_port",
    ];
    for entry in parse_list(text) {
        let is_pattern = entry.split_once('=').is_some_and(|(attribute, pattern)| {
            ATTRIBUTES.contains(&attribute.trim()) && Pattern::new(pattern.trim()).is_some()
        });
        if !is_pattern {
            return Err(invalid_config(format!("Illegal client matching pattern: {entry}")));
        }
    }
    Ok(())
}

/// Checks one operation of `IncrementalAlterConfigs` on a logger. `loggers` has all existing
/// loggers as its keys.
pub fn validate_logger(
    loggers: &Settings,
    logger: &str,
    operation: Operation,
    level: Option<&str>,
) -> Result<(), ApiError> {
    const LEVELS: [&str; 6] = ["DEBUG", "ERROR", "FATAL", "INFO", "TRACE", "WARN"];
    let check_exists = || {
        if loggers.contains_key(logger) {
            Ok(())
        } else {
            Err(invalid_config(format!("Logger {logger} does not exist!")))
        }
    };

    match operation {
        Operation::Set => {
            check_exists()?;
            let level = level.unwrap_or_default();
            if LEVELS.contains(&level) {
                return Ok(());
            }
            Err(invalid_config(format!(
                "{level} is not a log level. The logger {logger} takes {}",
                LEVELS.join(", ")
            )))
        }
        // Loggers without a level have that of the root logger, so the root must keep one.
        Operation::Delete if logger == "root" => {
            Err(invalid_request("The root logger always has a level: set another instead"))
        }
        Operation::Delete => check_exists(),
        other => Err(invalid_request(format!(
            "{} operation is not allowed for the BROKER_LOGGER resource",
            other.name()
        ))),
    }
}

/// The kind of resource that settings belong to, as far as their types depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Topic,
    /// A broker, or all of them.
    Broker,
    /// A group, a client metrics subscription: Kafka has no list among their settings.
    Other,
}

/// Whether entries may be added to and taken from a setting.
pub fn is_list(owner: Owner, name: &str) -> bool {
    let key = match owner {
        Owner::Topic => keys::find(TOPIC, name),
        Owner::Broker => keys::find_setting(name),
        Owner::Other => None,
    };
    key.is_some_and(|key| key.kind == Kind::List)
}

/// The default entries of a list setting.
pub fn default_list(owner: Owner, name: &str) -> Option<&'static str> {
    let table = match owner {
        Owner::Topic => TOPIC,
        Owner::Broker => BROKER,
        Owner::Other => return None,
    };
    match keys::find(table, name)?.default {
        keys::Fallback::Value(text) => Some(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
