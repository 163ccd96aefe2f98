//! Converts environment variables to settings, by the conventions of the common Kafka images, and decides which of them
//! apply alongside a file.
//!
//! The caller passes in the variables.
//!
//! | variable | in a container | elsewhere |
//! |---|---|---|
//! | `VLTAVA_…` | overrides the file | overrides the file |
//! | `KAFKA_…`, `KAFKA_CFG_…` | overrides the file, as in Kafka's images | sets only what the file leaves out |
//!
//! Kafka itself ignores such variables, so a host may have some that are meant for other programs. Outside containers
//! the file therefore wins, because a wrong retention time deletes records. Each variable that is applied or ignored is
//! reported.

use std::collections::BTreeMap;

use crate::keys;
use crate::server::ConfigNotices;

/// The prefixes of variables, the later ones winning over the earlier.
const PREFIXES: [&str; 3] = ["KAFKA_", "KAFKA_CFG_", OWN_PREFIX];
const OWN_PREFIX: &str = "VLTAVA_";

/// The Java system property with the path of a JAAS file. It is also a setting, for containers that locate the file
/// themselves.
pub const JAAS_FILE: &str = "java.security.auth.login.config";

/// Returns the settings that the environment adds to those of the `file` or replaces there, with
/// the lines that tell the operator about them.
///
/// If both have a setting with different values, the variable wins in a container or if it begins
/// with `VLTAVA_` (`OWN_PREFIX`). Otherwise the file wins.
pub(super) fn settings(
    variables: &BTreeMap<String, String>,
    file: &BTreeMap<String, String>,
    in_container: bool,
) -> (BTreeMap<String, String>, ConfigNotices) {
    let mut settings = BTreeMap::new();
    let mut added = Vec::new();
    let mut replaced = Vec::new();
    let mut ignored = Vec::new();
    for (name, (variable, value)) in named_settings(variables) {
        // The file may have the setting under another of its names.
        let in_file = same_setting(&name).into_iter().find(|name| file.contains_key(name));
        let differs_from_file = in_file.as_ref().and_then(|name| file.get(name)) != Some(value);
        let line = format!("{name} ({variable})");
        match in_file {
            None => added.push(line),
            Some(_) if !differs_from_file => continue,
            Some(_) if in_container || variable.starts_with(OWN_PREFIX) => replaced.push(line),
            Some(_) => {
                ignored.push(line);
                continue;
            }
        }
        settings.insert(name, value.clone());
    }

    let mut remarks = ConfigNotices { warnings: misspelt(variables), notes: Vec::new() };
    if !replaced.is_empty() {
        remarks.warnings.push(format!(
            "the environment overrides the configuration file: {}",
            replaced.join(", ")
        ));
    }
    if !ignored.is_empty() {
        remarks.warnings.push(format!(
            "ignoring environment variables for settings that the configuration file already has (a variable that \
             begins with VLTAVA_ instead of KAFKA_ would override it): {}",
            ignored.join(", ")
        ));
    }
    if !added.is_empty() {
        remarks.notes.push(format!("settings from the environment: {}", added.join(", ")));
    }
    (settings, remarks)
}

/// The settings that the variables of a container add to those of its file or replace there, and warnings about them.
pub(crate) fn settings_in_container(
    variables: &BTreeMap<String, String>,
    file: &BTreeMap<String, String>,
) -> (BTreeMap<String, String>, Vec<String>) {
    let (settings, remarks) = settings(variables, file, true);
    (settings, remarks.warnings)
}

/// Every setting that a variable names, with that variable and its value.
fn named_settings(variables: &BTreeMap<String, String>) -> BTreeMap<String, (&String, &String)> {
    let mut settings = BTreeMap::new();
    for prefix in PREFIXES {
        for (variable, value) in variables {
            let name = variable.strip_prefix(prefix).map(setting_name);
            if let Some(name) = name.filter(|name| is_setting(name)) {
                settings.insert(name, (variable, value));
            }
        }
    }
    settings
}

/// The names under which a file may have the setting `name` already.
fn same_setting(name: &str) -> Vec<String> {
    const PAIRS: [(&str, &str); 2] = [("log.dir", "log.dirs"), ("node.id", "broker.id")];
    let mut names = keys::broker_synonyms(name, false);
    for (first, second) in PAIRS {
        if name == first || name == second {
            names = vec![first.to_string(), second.to_string()];
        }
    }
    // Put `name` before its synonyms: a variable is compared with the file's value under the same name first.
    names.sort_by_key(|synonym| synonym != name);
    names
}

/// `LOG_DIRS` is `log.dirs`, `LISTENER_NAME_SASL__SSL_X___Y` is `listener.name.sasl_ssl.x-y`.
fn setting_name(variable: &str) -> String {
    variable.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

/// Whether a variable of that name is meant as a setting. Removed Kafka settings count, so that the operator gets a
/// warning; `KAFKA_PORT` does not, because Kubernetes sets it everywhere.
fn is_setting(name: &str) -> bool {
    const PREFIXES: [&str; 4] =
        ["listener.name.", "config.providers.", "rsm.config.", "rlmm.config."];
    keys::find_setting(name).is_some()
        || crate::topic_rules::is_rule(name)
        || name == "super.users"
        || name == "allow.everyone.if.no.acl.found"
        || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || (keys::removed(name).is_some() && name != "port")
}

/// Returns a warning for each variable that is no setting, but nearly has the name of one.
fn misspelt(variables: &BTreeMap<String, String>) -> Vec<String> {
    variables.keys().filter_map(|variable| suggest_spelling(variable)).collect()
}

/// Returns the warning for `variable`, if it is probably the misspelt name of a setting.
fn suggest_spelling(variable: &str) -> Option<String> {
    let prefix = PREFIXES.into_iter().rev().find(|prefix| variable.starts_with(prefix))?;
    let name = setting_name(&variable[prefix.len()..]);
    if is_setting(&name) {
        return None;
    }

    // At most one letter in five may differ: KAFKA_BROKER_URL is not a misspelt KAFKA_BROKER_ID.
    let nearest = crate::check::nearest(&name, name.len() / 5)?;
    let meant = nearest.replace('_', "__").replace('-', "___").replace('.', "_").to_uppercase();
    Some(format!("{variable} names no setting: did you mean {prefix}{meant}?"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_string(), (*value).to_string())).collect()
    }

    #[test]
    fn three_conventions_and_their_order() {
        let variables = map(&[
            ("KAFKA_NODE_ID", "1"),
            ("KAFKA_CFG_NODE_ID", "2"),
            ("KAFKA_CFG_PROCESS_ROLES", "broker"),
            ("VLTAVA_PROCESS_ROLES", "broker,controller"),
            ("KAFKA_LISTENER_NAME_SASL__SSL_SCRAM___SHA___512_SASL_JAAS_CONFIG", "x"),
            ("VLTAVA_METRICS_PROMETHEUS_LISTENER", ":9404"),
            ("KAFKA_ZOOKEEPER_CONNECT", "zk:2181"),
            ("KAFKA_HEAP_OPTS", "-Xmx1g"),
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
            ("KAFKA_HOME", "/opt/kafka"),
            ("KAFKA_SERVICE_HOST", "10.0.0.1"),
            ("KAFKA_BROKER_URL", "kafka:9092"),
            ("VLTAVA", "/usr/bin/vltava"),
            ("LOG_DIRS", "/x"),
        ]);
        let (settings, remarks) = settings(&variables, &BTreeMap::new(), false);
        let expected = map(&[
            ("listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config", "x"),
            ("metrics.prometheus.listener", ":9404"),
            ("node.id", "2"),
            ("process.roles", "broker,controller"),
            ("zookeeper.connect", "zk:2181"),
        ]);
        assert_eq!(settings, expected);
        assert_eq!(remarks.warnings, [""; 0]);
        assert!(remarks.notes[0].contains("node.id (KAFKA_CFG_NODE_ID), "), "{remarks:?}");
    }

    #[test]
    fn outside_a_container_only_our_own_variables_override_the_file() {
        let variables = map(&[
            ("KAFKA_LOG_RETENTION_MS", "1"),
            ("KAFKA_NUM_PARTITIONS", "5"),
            ("KAFKA_BROKER_RACK", "r"),
            ("VLTAVA_MAX_CONNECTIONS", "7"),
        ]);
        // The file has the same duration as the variable, in another unit.
        let file = map(&[
            ("log.retention.hours", "168"),
            ("num.partitions", "5"),
            ("max.connections", "1"),
        ]);
        let (outside, remarks) = settings(&variables, &file, false);
        assert_eq!(outside, map(&[("broker.rack", "r"), ("max.connections", "7")]));
        let [replaced, ignored] = &remarks.warnings[..] else { panic!("{remarks:?}") };
        assert!(replaced.ends_with("file: max.connections (VLTAVA_MAX_CONNECTIONS)"), "{replaced}");
        assert!(ignored.ends_with(": log.retention.ms (KAFKA_LOG_RETENTION_MS)"), "{ignored}");
        assert_eq!(
            remarks.notes,
            ["settings from the environment: broker.rack (KAFKA_BROKER_RACK)"]
        );

        let (inside, remarks) = settings(&variables, &file, true);
        assert_eq!(inside.get("log.retention.ms").map(String::as_str), Some("1"));
        assert!(remarks.warnings[0].contains("log.retention.ms (KAFKA_LOG_RETENTION_MS)"));
    }

    #[test]
    fn a_misspelt_setting_is_reported_with_the_one_that_was_meant() {
        let variables = map(&[
            ("KAFKA_NUM_PARTITION", "3"),
            ("KAFKA_CFG_LOG_RETENTION_HOUR", "1"),
            ("VLTAVA_LISTENER_SECURITY_PROTOCOL_MAPS", ""),
        ]);
        let (settings, remarks) = settings(&variables, &BTreeMap::new(), true);
        assert_eq!(settings, BTreeMap::new());
        let meant = [
            "KAFKA_CFG_LOG_RETENTION_HOURS",
            "KAFKA_NUM_PARTITIONS",
            "VLTAVA_LISTENER_SECURITY_PROTOCOL_MAP",
        ];
        assert_eq!(remarks.warnings.len(), 3, "{remarks:?}");
        for (line, meant) in remarks.warnings.iter().zip(meant) {
            assert!(line.ends_with(&format!(": did you mean {meant}?")), "{line}");
        }
    }
}
