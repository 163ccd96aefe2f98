//! Compares the settings that protect records in the files of brokers and of controllers.
//!
//! Some of these settings are applied by the broker, and some by the controller. If a broker's file has
//! a safer value of a controller's setting, the broker enforces it. Any other line in the file of the
//! wrong role is reported as having no effect, and so is one that a dynamic setting overrides. A value
//! that equals the default is not reported.
//!
//! A line may be a leftover, so no remedy applies a value that could keep fewer records than the
//! present one.

use std::fmt;

use crate::dynamic::Settings;
use crate::keys::{self, Fallback, UpdateMode};
use crate::server::Config;
use crate::topic_rules::{TopicRules, is_rule};
use crate::value;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::NodeId;

const MIN_IN_SYNC: &str = "min.insync.replicas";
const FACTOR: &str = "default.replication.factor";
const PARTITIONS: &str = "num.partitions";
pub(crate) const LEADER_RACKS: &str = "default.leader.racks";
const DELETE: &str = "delete.topic.enable";
const UNDO_WINDOW: &str = "undo.window.ms";
const RETENTION: &str = "log.retention.ms";
const FLUSH: &str = "log.flush.interval.messages";
const RETENTION_DEFAULT_MS: i64 = 168 * 3_600_000;

/// The setting that pauses all deletions.
pub const PAUSED: &str = "deletions.paused";

/// The settings that the active controller applies, besides the rules for topics.
const CONTROLLER_SETTINGS: &[&str] = &[
    FACTOR,
    LEADER_RACKS,
    PARTITIONS,
    "auto.leader.rebalance.enable",
    DELETE,
    "healer.exclude.topics",
    "healer.level",
    "unclean.leader.election.enable",
    UNDO_WINDOW,
];

/// The settings that each broker applies.
const BROKER_SETTINGS: &[&str] = &[
    MIN_IN_SYNC,
    "auto.create.topics.enable",
    "deletions.paused",
    "log.cleanup.policy",
    "log.flush.interval.messages",
    "log.flush.interval.ms",
    "log.retention.bytes",
    "log.retention.hours",
    "log.retention.minutes",
    "log.retention.ms",
    "offsets.retention.minutes",
    "offsets.topic.replication.factor",
    "share.coordinator.state.topic.min.isr",
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.min.isr",
    "transaction.state.log.replication.factor",
];

impl Config {
    /// The partitions and the replicas of a topic that this broker creates on demand. A number that its file does not
    /// set is −1, which leaves it to the controller.
    pub fn size_on_demand(&self) -> (i32, i16) {
        let is_set = self.originals().contains_key(PARTITIONS);
        (if is_set { self.num_partitions() } else { -1 }, self.added_replication_factor())
    }

    /// The replicas of a topic that this broker adds by itself, or −1 to leave them to the controller. A 1 that is left
    /// from a sample file does not overrule the controller.
    pub fn added_replication_factor(&self) -> i16 {
        let factor = self.default_replication_factor();
        if factor > 1 { i16::try_from(factor).unwrap_or(i16::MAX) } else { -1 }
    }

    /// The partitions and the replicas that this broker gives to a topic whose creator leaves them open, if the
    /// controller's defaults are `partitions` and `factor`. −1 leaves the number to the controller.
    pub fn size_beside_controller(&self, (partitions, factor): (i32, i32)) -> (i32, i16) {
        // More partitions are not safer, so they apply only if the controller has no number of its own.
        let has_partitions = partitions == 1 && self.num_partitions() > 1;
        let has_more_replicas = self.default_replication_factor() > factor;
        (
            if has_partitions { self.num_partitions() } else { -1 },
            if has_more_replicas { self.added_replication_factor() } else { -1 },
        )
    }
}

/// The default numbers of partitions and of replicas by a controller's file, as [`in_file`] extracts it.
pub fn size_in(controller_file: &Settings) -> (i32, i32) {
    let number = |key| value_in(controller_file, key).parse().unwrap_or(1);
    (number(PARTITIONS), number(FACTOR))
}

/// Whether this broker's file has a rule for topics that neither the cluster nor the controller's file has.
pub fn has_own_rules(config: &Config, controller_file: &Settings) -> bool {
    in_file(config).iter().any(|(key, rule)| {
        is_rule(key)
            && cluster_value(config, key).is_none()
            && controller_file.get(key) != Some(rule)
    })
}

/// Whether `rules` test a setting that topics inherit from this broker, and for which the controller may assume
/// another value.
pub fn has_own_defaults(config: &Config, rules: &TopicRules, controller_file: &Settings) -> bool {
    let file = in_file(config);
    let differs = |key: &str| {
        if BROKER_SETTINGS.contains(&key) {
            file.get(key) != controller_file.get(key)
        } else {
            config.originals().contains_key(key) && !is_controller_setting(key)
        }
    };
    let mut defaults = rules.words().flat_map(keys::topic_synonyms);
    defaults.any(|default| differs(default.name) && cluster_value(config, default.name).is_none())
}

/// The settings that a new cluster stores, because they are safer than those in force, and stand in the file of a role
/// that does not apply them. `controller_files` are those that this broker knows.
pub fn for_new_cluster(config: &Config, controller_files: &[Settings]) -> Settings {
    let mut settings = Settings::new();
    let file = in_file(config);

    let number = |text: &str| text.parse::<i64>().unwrap_or(0);
    if let Some(wanted) = file.get(MIN_IN_SYNC)
        && let Some((_, stored)) = cluster_value(config, MIN_IN_SYNC)
        && number(wanted) > number(&stored)
    {
        settings.insert(MIN_IN_SYNC.to_owned(), wanted.clone());
    }

    let window_ms = file.get(UNDO_WINDOW).map_or(config.undo_initial_window_ms(), |ms| number(ms));
    let is_window_open = !config.is_controller()
        && !controller_files.is_empty()
        && controller_files.iter().all(|file| !file.contains_key(UNDO_WINDOW))
        && cluster_value(config, UNDO_WINDOW).is_none();
    if is_window_open && window_ms > 0 {
        settings.insert(UNDO_WINDOW.to_owned(), window_ms.to_string());
    }

    // A value of the broker itself is obeyed. The week of retention in the sample files does not count as one.
    let is_open = |key: &str| match key {
        RETENTION => !file.contains_key(key) && !config.is_set(key),
        _ => !config.is_set(key),
    };
    for key in [RETENTION, FLUSH].into_iter().filter(|key| is_open(key)) {
        let Some(value) = controller_files.first().and_then(|file| file.get(key)) else { continue };
        let is_agreed = controller_files.iter().all(|file| file.get(key) == Some(value));
        if is_agreed && may_keep_less(key, default_of(key), value) {
            settings.insert(key.to_owned(), value.clone());
        }
    }
    settings
}

/// A setting that has no effect where it stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ineffective {
    /// The setting, its place, and the value that counts instead.
    pub cause: String,
    /// The command or the change that ends the difference.
    pub remedy: String,
}

impl fmt::Display for Ineffective {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.cause, self.remedy)
    }
}

/// The command that gives a dynamic setting to all nodes.
pub fn command(key: &str, value: &str) -> String {
    let is_plain = value.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let setting = if is_plain {
        format!("{key}={value}")
    } else {
        format!("'{key}=[{}]'", value.replace('\'', r"'\''"))
    };
    format!("{ALTER} --entity-default --add-config {setting}")
}

const ALTER: &str = "vltava configs --bootstrap-server HOST:9092 --alter --entity-type brokers";

/// The command that removes a dynamic setting of this node alone; none if it has no such setting.
pub fn removal_for_node(config: &Config, key: &str) -> Option<String> {
    if !config.overlay_in_force().broker.contains_key(key) {
        return None;
    }
    Some(format!("{ALTER} --entity-name {} --delete-config {key}", config.node_id()))
}

fn is_controller_setting(key: &str) -> bool {
    is_rule(key) || CONTROLLER_SETTINGS.contains(&key)
}

/// A value in its usual spelling, on one line.
fn spelled(key: &str, text: &str) -> String {
    let parsed = keys::find_setting(key).and_then(|key| value::parse(key, text).ok());
    parsed
        .map_or_else(|| text.trim().to_owned(), |value| value.to_string())
        .replace(['\n', '\r'], " ")
}

fn default_of(key: &str) -> &'static str {
    match keys::find_setting(key).map(|key| key.default) {
        Some(Fallback::Value(text)) => text,
        _ => "",
    }
}

/// The safety settings of a node's file that differ from their defaults. Retention is given in milliseconds.
pub fn in_file(config: &Config) -> Settings {
    let mut settings: Settings = config
        .originals()
        .iter()
        .filter(|(key, _)| is_controller_setting(key) || BROKER_SETTINGS.contains(&key.as_str()))
        .map(|(key, text)| (key.clone(), spelled(key, text)))
        .filter(|(key, text)| text != default_of(key))
        .collect_map();

    for (key, unit_ms) in [("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)] {
        if let Some(count) = settings.remove(key).and_then(|text| text.parse::<i64>().ok()) {
            let ms = count.saturating_mul(unit_ms).max(-1);
            settings.entry("log.retention.ms".to_owned()).or_insert_with(|| ms.to_string());
        }
    }
    settings
}

/// Whether `value` may keep fewer records or copies than `other`. An empty text is a setting that is not set.
fn may_keep_less(key: &str, value: &str, other: &str) -> bool {
    let amount = |text: &str| match text.parse::<i64>() {
        Ok(amount @ 0..) => amount,
        Err(_) if key == "log.retention.ms" => RETENTION_DEFAULT_MS,
        _ => i64::MAX,
    };
    match key {
        PARTITIONS | "auto.create.topics.enable" | "auto.leader.rebalance.enable" => false,
        LEADER_RACKS | "healer.exclude.topics" | "healer.level" => false,
        DELETE | "unclean.leader.election.enable" => value == "true",
        PAUSED => value == "false",
        // Each policy deletes records that another one keeps.
        "log.cleanup.policy" => !value.is_empty(),
        "log.flush.interval.messages" | "log.flush.interval.ms" => amount(value) > amount(other),
        _ if is_rule(key) => !other.is_empty(),
        _ => amount(value) < amount(other),
    }
}

/// The remedy for a `value` that has no effect, where `other` applies.
fn remedy(key: &str, value: &str, other: &str) -> String {
    if may_keep_less(key, value, other) {
        return format!(
            "correct or remove that line, since this value of {key} could lose records"
        );
    }
    let is_dynamic = keys::find_setting(key).is_none_or(|key| key.mode == UpdateMode::ClusterWide);
    let role = if is_controller_setting(key) { "controllers" } else { "brokers" };
    // No node knows the files of all others.
    if is_dynamic {
        format!("unless other {role} have a safer value, apply it with: {}", command(key, value))
    } else {
        format!(
            "put {key}={value} into the files of all {role} without a safer value, and restart them"
        )
    }
}

/// Whether this is one of the lines of Kafka's sample files that give internal topics a single replica.
fn is_sample_line(key: &str, value: &str) -> bool {
    value == "1" && (key.ends_with(".replication.factor") || key.ends_with(".min.isr"))
}

/// Finds the settings of `file` that another value overrules. `place` names the file in the texts.
/// `in_force` returns who holds the value that counts for a key, and that value.
fn overruled<'a>(
    file: &Settings,
    place: &str,
    in_force: impl Fn(&str) -> Option<(&'a str, String)>,
) -> Vec<Ineffective> {
    let mut ineffective = Vec::new();
    for (key, value) in file {
        let Some((holder, other)) = in_force(key) else { continue };
        if other == *value || is_sample_line(key, value) {
            continue;
        }

        let remedy = remedy(key, value, &other);
        let other = if other.is_empty() { "none" } else { &other };
        let scope =
            if [FACTOR, PARTITIONS].contains(&key.as_str()) { " on CreateTopics" } else { "" };
        let cause = format!("{key}={value} in {place} has no effect{scope}: {holder} has {other}");
        ineffective.push(Ineffective { cause, remedy });
    }
    ineffective
}

/// The dynamic value of `key` for all brokers, with the name of its holder for [`overruled`].
fn cluster_value(config: &Config, key: &str) -> Option<(&'static str, String)> {
    Some(("the cluster", spelled(key, config.overlay_in_force().default.get(key)?)))
}

fn value_in(file: &Settings, key: &str) -> String {
    file.get(key).map_or(default_of(key), String::as_str).to_owned()
}

/// The settings of this node's file that a setting of the cluster replaces.
pub fn replaced(config: &Config) -> Vec<Ineffective> {
    overruled(&in_file(config), "the node's file", |key| cluster_value(config, key))
}

/// Compares this broker's configuration file with that of the controller `id`. Returns the settings
/// in either file that have no effect, because another value is the one that is applied.
///
/// `controller_file` has the controller's safety settings, as [`in_file`] extracts them.
/// `is_broker` tells whether the controller is a broker too.
pub fn beside_controller(
    config: &Config,
    (id, is_broker): (NodeId, bool),
    controller_file: &Settings,
) -> Vec<Ineffective> {
    let broker_file = in_file(config);
    let controller = format!("controller {id}");

    let mut ineffective = unused_in_broker_file(config, &broker_file, &controller, controller_file);
    // A controller that is also a broker reports on its file itself.
    if !is_broker {
        ineffective.extend(unused_in_controller_file(
            config,
            &broker_file,
            &controller,
            controller_file,
        ));
    }
    ineffective
}

/// Finds the settings in the broker's file for which the controller applies another value.
fn unused_in_broker_file(
    config: &Config,
    broker_file: &Settings,
    controller: &str,
    controller_file: &Settings,
) -> Vec<Ineffective> {
    // The message goes on with "has" and the controller's value.
    let holder = format!("{controller} decides while it is active, and");
    let (partitions, factor) = config.size_beside_controller(size_in(controller_file));
    let is_enforced = |key: &str| match key {
        PARTITIONS => partitions != -1,
        FACTOR => factor != -1,
        _ => key == DELETE || is_rule(key),
    };
    overruled(broker_file, "the node's file", |key| {
        let controller_decides =
            is_controller_setting(key) && !is_enforced(key) && cluster_value(config, key).is_none();
        controller_decides.then(|| (holder.as_str(), value_in(controller_file, key)))
    })
}

/// Finds the settings in the controller's file that a dynamic setting overrides, or for which this
/// broker applies another value.
fn unused_in_controller_file(
    config: &Config,
    broker_file: &Settings,
    controller: &str,
    controller_file: &Settings,
) -> Vec<Ineffective> {
    overruled(controller_file, &format!("the file of {controller}"), |key| {
        cluster_value(config, key).or_else(|| {
            BROKER_SETTINGS.contains(&key).then(|| ("this broker", value_in(broker_file, key)))
        })
    })
}

/// The settings of this node's file that only the other role applies, for a check that cannot ask the other nodes.
pub fn find_for_other_role(config: &Config) -> Vec<Ineffective> {
    let mut ineffective = Vec::new();
    for (key, value) in &in_file(config) {
        // The first active controller stores its `min.insync.replicas` for the cluster.
        let (has_role, role) = if is_controller_setting(key) || key == MIN_IN_SYNC {
            (config.is_controller(), "controllers")
        } else {
            (config.is_broker(), "brokers")
        };
        // Brokers use these too.
        let of_both_roles = [DELETE, FACTOR, LEADER_RACKS, PARTITIONS, UNDO_WINDOW];
        let is_used = has_role || is_rule(key) || of_both_roles.contains(&key.as_str());
        if is_used || is_sample_line(key, value) || cluster_value(config, key).is_some() {
            continue;
        }

        ineffective.push(Ineffective {
            cause: format!("{key}={value} applies only if the {role} have it, and this check does not see their files"),
            remedy: remedy(key, value, default_of(key)),
        });
    }
    ineffective
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_remedy_applies_a_value_that_keeps_less() {
        assert_eq!(default_of("log.retention.hours").parse(), Ok(RETENTION_DEFAULT_MS / 3_600_000));
        for (key, less, more) in [
            (MIN_IN_SYNC, "2", "3"),
            ("log.retention.ms", "3600000", ""),
            ("log.retention.ms", "", "-1"),
            ("log.retention.bytes", "1000", "-1"),
            ("log.flush.interval.ms", "", "10"),
            ("log.flush.interval.messages", "100", "1"),
            ("log.cleanup.policy", "compact", ""),
            ("unclean.leader.election.enable", "true", "false"),
            (PAUSED, "false", "true"),
        ] {
            assert!(remedy(key, less, more).starts_with("correct or remove"), "{key}");
            assert!(remedy(key, more, less).contains(&format!("{key}={more}")), "{key}");
        }
    }

    #[test]
    fn safety_settings_exist_and_other_spellings_of_a_value_agree() {
        assert!(
            BROKER_SETTINGS
                .iter()
                .chain(CONTROLLER_SETTINGS)
                .all(|it| keys::find_setting(it).is_some())
        );
        let one =
            Config::combined([("log.retention.hours", "1"), ("delete.topic.enable", "FALSE")]);
        let other = [("log.retention.ms", "3600000"), ("delete.topic.enable", "false")];
        assert_eq!(beside_controller(&one, (9, false), &in_file(&Config::combined(other))), []);
        let longer = Config::combined([("log.retention.hours", "2")]);
        assert_eq!(beside_controller(&one, (9, false), &in_file(&longer)).len(), 1);
    }

    #[test]
    fn a_new_cluster_takes_only_safer_values_of_its_controllers() {
        let taken = |broker: &[(&str, &str)], controller: &[(&str, &str)]| {
            let controller = in_file(&Config::combined(controller.iter().copied()));
            let taken = for_new_cluster(&Config::combined(broker.iter().copied()), &[controller]);
            Vec::from_iter(taken.into_keys())
        };
        let safer = [("log.retention.hours", "-1"), (FLUSH, "1")];
        assert_eq!(taken(&[("log.retention.hours", "168")], &safer), [FLUSH, RETENTION]);
        assert!(taken(&[("log.retention.hours", "1"), (FLUSH, "1000")], &safer).is_empty());
        assert!(taken(&[], &[("log.retention.hours", "1")]).is_empty());
    }

    #[test]
    fn a_broker_raises_the_size_of_a_topic_but_never_lowers_it() {
        let broker = Config::combined([(FACTOR, "3"), (PARTITIONS, "6")]);
        assert_eq!(broker.size_beside_controller(size_in(&Settings::new())), (6, 3));
        assert_eq!(broker.size_beside_controller((2, 5)), (-1, -1));
        assert_eq!(beside_controller(&broker, (9, false), &Settings::new()), []);
        assert_eq!(Config::combined([(FACTOR, "1")]).size_on_demand(), (-1, -1));
    }
}
