//! Keys that Kafka 4.3 does not know, with the likely key that was meant, or the reason for its removal.

use std::collections::BTreeMap;

use crate::keys::{self, TOPIC, topic_synonyms};
use crate::server::Config;
use vltava_protocol::text::distance;

/// Prefixes of keys for plug-ins and tools, which are not checked here.
const FOREIGN: [&str; 8] = [
    "ldap.",
    "cruise.control.",
    "rsm.config.",
    "rlmm.config.",
    "config.providers.",
    "super.users",
    "allow.everyone.if.",
    crate::JAAS_FILE,
];

/// The mechanisms that may stand between a listener's name and a key.
const MECHANISMS: [&str; 5] =
    ["gssapi.", "oauthbearer.", "plain.", "scram-sha-256.", "scram-sha-512."];

fn checked_names(settings: &BTreeMap<String, String>) -> impl Iterator<Item = &String> {
    settings.keys().filter(|name| !FOREIGN.iter().any(|prefix| name.starts_with(prefix)))
}

/// Returns a warning for each name in `settings` that the node does not read.
pub(crate) fn unknown_keys(settings: &BTreeMap<String, String>) -> Vec<String> {
    checked_names(settings).filter_map(|name| warning_for(name)).collect()
}

impl Config {
    /// Returns the warning about the first name that neither Vltava nor an earlier Kafka reads.
    pub fn mistyped(&self) -> Option<String> {
        checked_names(self.originals())
            .filter(|name| keys::removed(split_prefix(name).1).is_none())
            .find_map(|name| warning_for(name))
    }
}

/// Explains why the setting `name` is not read, and what was probably meant. Returns `None` if the
/// setting is known.
fn warning_for(name: &str) -> Option<String> {
    // The prefix is that of a listener, such as `listener.name.internal.`, or empty.
    let (prefix, key) = split_prefix(name);
    if prefix.chars().any(char::is_uppercase) {
        let right = format!("{}{key}", prefix.to_lowercase());
        return Some(format!(
            "{name} is not read: the listener's name must be in lower case, {right}"
        ));
    }

    // Known are the broker's settings, the rules for topics, and those of Strimzi's plug-ins.
    if keys::find_setting(key).is_some()
        || crate::topic_rules::is_rule(name)
        || crate::strimzi::is_setting(name)
    {
        return None;
    }

    if let Some(why) = keys::removed(key) {
        return Some(format!("{name} is no longer a setting: {why}"));
    }
    // A topic's setting in a broker's file, such as `retention.ms` for `log.retention.ms`.
    if let Some(synonym) = keys::find(TOPIC, key).and_then(|key| topic_synonyms(key.name).first()) {
        let synonym = synonym.name;
        return Some(format!("{name} is a topic setting: the broker-wide default is {synonym}"));
    }
    // Suggest a known key that differs by at most so many letters.
    let letters_max = 3;
    Some(match nearest(key, letters_max) {
        Some(near) => format!("unknown setting {name}: did you mean {prefix}{near}?"),
        None => format!("unknown setting {name}"),
    })
}

/// Splits a name into its listener and mechanism prefix, and the plain key.
fn split_prefix(name: &str) -> (&str, &str) {
    const LISTENER: &str = "listener.name.";
    let Some((listener, key)) = name.strip_prefix(LISTENER).and_then(|rest| rest.split_once('.'))
    else {
        return ("", name);
    };

    let mechanism_len = MECHANISMS
        .iter()
        .find(|mechanism| key.starts_with(*mechanism))
        .map_or(0, |mechanism| mechanism.len());
    name.split_at(LISTENER.len() + listener.len() + 1 + mechanism_len)
}

/// Returns the known key that `name` most likely misspells, by at most `letters_max` letters.
///
/// The limit is never more than three, because beyond that the guess is more often wrong than right.
pub(crate) fn nearest(name: &str, letters_max: usize) -> Option<&'static str> {
    let (letters, key) = keys::settings().map(|key| (distance(name, key.name), key.name)).min()?;
    (letters <= letters_max.min(3)).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_for_an_unknown_key_suggests_the_right_one() {
        for (name, says) in [
            ("listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config", None),
            ("listener.name.x.max.connections", None),
            (
                "listener.name.x.ssl.keystore.locaton",
                Some(
                    "unknown setting listener.name.x.ssl.keystore.locaton: did you mean \
                     listener.name.x.ssl.keystore.location?",
                ),
            ),
            (
                "listener.name.EXT.ssl.client.auth",
                Some(
                    "listener.name.EXT.ssl.client.auth is not read: the listener's name must be in lower case, \
                     listener.name.ext.ssl.client.auth",
                ),
            ),
            (
                "retention.ms",
                Some(
                    "retention.ms is a topic setting: the broker-wide default is log.retention.ms",
                ),
            ),
            ("log.dri", Some("unknown setting log.dri: did you mean log.dir?")),
            ("wholly.foreign.thing", Some("unknown setting wholly.foreign.thing")),
        ] {
            assert_eq!(warning_for(name).as_deref(), says, "{name}");
        }
    }
}
