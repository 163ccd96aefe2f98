//! The settings that protect records, and the role that applies each. Finds those that have no effect where they stand:
//! in the file of the other role, or below a dynamic setting. A value that is the default asks for nothing.
//!
//! A line may be a leftover, so no remedy applies a value that could keep less than the present one.

use std::fmt;

use crate::dynamic::Settings;
use crate::keys::{self, Fallback, UpdateMode};
use crate::server::Config;
use crate::topic_rules::is_rule;
use crate::value;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::NodeId;

const MIN_IN_SYNC: &str = "min.insync.replicas";
const FACTOR: &str = "default.replication.factor";
const PARTITIONS: &str = "num.partitions";
const RETENTION_DEFAULT_MS: i64 = 168 * 3_600_000;

/// The setting that pauses all deletions.
pub const PAUSED: &str = "deletions.paused";

/// The settings that the active controller applies, besides the rules for topics.
const OF_CONTROLLERS: &[&str] = &[
    FACTOR,
    PARTITIONS,
    "auto.leader.rebalance.enable",
    "delete.topic.enable",
    "healer.exclude.topics",
    "healer.level",
    "unclean.leader.election.enable",
    "undo.window.ms",
];

/// The settings that each broker applies.
const OF_BROKERS: &[&str] = &[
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
        let if_set = |key, value| if self.originals().contains_key(key) { value } else { -1 };
        let factor = if_set(FACTOR, self.default_replication_factor());
        (if_set(PARTITIONS, self.num_partitions()), i16::try_from(factor).unwrap_or(i16::MAX))
    }

    /// The replicas of a topic that a feature adds: of the audit log, a streams group or a mirror. A 1 that is left
    /// from a sample file does not overrule the controller.
    pub fn added_replication_factor(&self) -> i16 {
        Some(self.size_on_demand().1).filter(|factor| *factor > 1).unwrap_or(-1)
    }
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
    let removal = || format!("{ALTER} --entity-name {} --delete-config {key}", config.node_id());
    config.overlay_in_force().broker.contains_key(key).then(removal)
}

fn is_of_controllers(key: &str) -> bool {
    is_rule(key) || OF_CONTROLLERS.contains(&key)
}

/// A value in its usual spelling, on one line.
fn spelled(key: &str, text: &str) -> String {
    let parsed = keys::find_setting(key).and_then(|key| value::parse(key, text).ok());
    parsed.map_or_else(|| text.trim().to_owned(), |it| it.to_string()).replace(['\n', '\r'], " ")
}

fn default_of(key: &str) -> &'static str {
    match keys::find_setting(key).map(|key| key.default) {
        Some(Fallback::Value(text)) => text,
        _ => "",
    }
}

/// The safety settings of a node's file that differ from their defaults. Retention is given in milliseconds.
pub fn in_file(config: &Config) -> Settings {
    let mut all: Settings = config
        .originals()
        .iter()
        .filter(|(key, _)| is_of_controllers(key) || OF_BROKERS.contains(&key.as_str()))
        .map(|(key, text)| (key.clone(), spelled(key, text)))
        .filter(|(key, text)| text != default_of(key))
        .collect_map();
    for (key, unit_ms) in [("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)] {
        if let Some(count) = all.remove(key).and_then(|text| text.parse::<i64>().ok()) {
            let ms = count.saturating_mul(unit_ms).max(-1);
            all.entry("log.retention.ms".to_owned()).or_insert_with(|| ms.to_string());
        }
    }
    all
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
        "healer.exclude.topics" | "healer.level" => false,
        "delete.topic.enable" | "unclean.leader.election.enable" => value == "true",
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
    let role = if is_of_controllers(key) { "controllers" } else { "brokers" };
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
fn is_of_sample(key: &str, value: &str) -> bool {
    value == "1" && (key.ends_with(".replication.factor") || key.ends_with(".min.isr"))
}

/// The settings of a `file` for which `counts` gives another value, with the name of its holder.
fn overruled<'a>(
    file: &Settings,
    place: &str,
    counts: impl Fn(&str) -> Option<(&'a str, String)>,
) -> Vec<Ineffective> {
    let check = |(key, value): (&String, &String)| {
        let (holder, other) =
            counts(key).filter(|(_, other)| other != value && !is_of_sample(key, value))?;
        let remedy = remedy(key, value, &other);
        let other = if other.is_empty() { "none" } else { &other };
        let scope =
            if [FACTOR, PARTITIONS].contains(&key.as_str()) { " on CreateTopics" } else { "" };
        let cause = format!("{key}={value} in {place} has no effect{scope}: {holder} has {other}");
        Some(Ineffective { cause, remedy })
    };
    file.iter().filter_map(check).collect()
}

fn of_cluster(config: &Config, key: &str) -> Option<(&'static str, String)> {
    Some(("the cluster", spelled(key, config.overlay_in_force().default.get(key)?)))
}

fn value_in(file: &Settings, key: &str) -> String {
    file.get(key).map_or(default_of(key), String::as_str).to_owned()
}

/// The settings of this node's file that a setting of the cluster replaces.
pub fn replaced(config: &Config) -> Vec<Ineffective> {
    overruled(&in_file(config), "the node's file", |key| of_cluster(config, key))
}

/// Compares this broker's file with the [`in_file`] of a controller, in both directions. A controller that
/// `is_broker` too reports on its own file.
pub fn beside_controller(
    config: &Config,
    (id, is_broker): (NodeId, bool),
    theirs: &Settings,
) -> Vec<Ineffective> {
    let ours = in_file(config);
    let controller = format!("controller {id}");
    let deciding = format!("{controller} decides while it is active, and");
    let mut found = overruled(&ours, "the node's file", |key| {
        let is_theirs = is_of_controllers(key) && of_cluster(config, key).is_none();
        is_theirs.then(|| (deciding.as_str(), value_in(theirs, key)))
    });
    if !is_broker {
        found.extend(overruled(theirs, &format!("the file of {controller}"), |key| {
            let here = || OF_BROKERS.contains(&key).then(|| ("this broker", value_in(&ours, key)));
            of_cluster(config, key).or_else(here)
        }));
    }
    if let Some(factor) = theirs.get(FACTOR)
        && config.size_on_demand().1 == 1
    {
        found.push(Ineffective {
            cause: format!(
                "{FACTOR}={factor} in the file of {controller} has no effect on topics that this broker creates on \
                 demand: its own file has 1"
            ),
            remedy: "remove that line, and restart the broker".to_owned(),
        });
    }
    found
}

/// The settings of this node's file that only the other role applies, for a check that cannot ask the other nodes.
pub fn of_other_role(config: &Config) -> Vec<Ineffective> {
    let check = |(key, value): (&String, &String)| {
        // The first active controller stores its `min.insync.replicas` for the cluster.
        let (has_role, role) = if is_of_controllers(key) || key == MIN_IN_SYNC {
            (config.is_controller(), "controllers")
        } else {
            (config.is_broker(), "brokers")
        };
        // Brokers use these too.
        let is_used = has_role || [FACTOR, PARTITIONS, "undo.window.ms"].contains(&key.as_str());
        let is_idle = !is_used && !is_of_sample(key, value) && of_cluster(config, key).is_none();
        is_idle.then(|| Ineffective {
            cause: format!("{key}={value} applies only if the {role} have it, and this check does not see their files"),
            remedy: remedy(key, value, default_of(key)),
        })
    };
    in_file(config).iter().filter_map(check).collect()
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
        assert!(OF_BROKERS.iter().chain(OF_CONTROLLERS).all(|it| keys::find_setting(it).is_some()));
        let one =
            Config::combined([("log.retention.hours", "1"), ("delete.topic.enable", "FALSE")]);
        let other = [("log.retention.ms", "3600000"), ("delete.topic.enable", "false")];
        assert_eq!(beside_controller(&one, (9, false), &in_file(&Config::combined(other))), []);
        assert_eq!(beside_controller(&one, (9, false), &Settings::new()).len(), 1);
    }
}
