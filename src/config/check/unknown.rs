//! Keys that Kafka 4.3 does not know, with the likely key that was meant, or the reason for its removal.

use std::collections::BTreeMap;

use crate::keys::{self, TOPIC, topic_synonyms};
use crate::server::Config;
use vltava_protocol::text::distance;

/// Prefixes of keys for plug-ins and tools, which are not judged here.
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

fn judged(settings: &BTreeMap<String, String>) -> impl Iterator<Item = &String> {
    settings.keys().filter(|name| !FOREIGN.iter().any(|it| name.starts_with(it)))
}

pub(crate) fn unknown_keys(settings: &BTreeMap<String, String>) -> Vec<String> {
    judged(settings).filter_map(|name| remark(name)).collect()
}

impl Config {
    /// The warning about the first name that no node reads, and that no earlier Kafka has read either.
    pub fn mistyped(&self) -> Option<String> {
        let names = judged(self.originals());
        names.filter(|name| keys::removed(parts(name).1).is_none()).find_map(|name| remark(name))
    }
}

fn remark(name: &str) -> Option<String> {
    let (prefix, key) = parts(name);
    if prefix.chars().any(char::is_uppercase) {
        let right = format!("{}{key}", prefix.to_lowercase());
        return Some(format!(
            "{name} is not read: the listener's name must be in lower case, {right}"
        ));
    }
    if keys::find_setting(key).is_some()
        || crate::topic_rules::is_rule(name)
        || crate::strimzi::is_setting(name)
    {
        return None;
    }
    if let Some(why) = keys::removed(key) {
        return Some(format!("{name} is no longer a setting: {why}"));
    }
    if let Some(synonym) = keys::find(TOPIC, key).and_then(|key| topic_synonyms(key.name).first()) {
        let synonym = synonym.name;
        return Some(format!("{name} is a topic setting: the broker-wide default is {synonym}"));
    }
    Some(match nearest(key, 3) {
        Some(near) => format!("unknown setting {name}: did you mean {prefix}{near}?"),
        None => format!("unknown setting {name}"),
    })
}

/// Splits a name into its listener and mechanism prefix, and the plain key.
fn parts(name: &str) -> (&str, &str) {
    const LISTENER: &str = "listener.name.";
    let Some((listener, key)) = name.strip_prefix(LISTENER).and_then(|it| it.split_once('.'))
    else {
        return ("", name);
    };
    let mechanism = MECHANISMS.iter().find(|it| key.starts_with(*it)).map_or(0, |it| it.len());
    name.split_at(LISTENER.len() + listener.len() + 1 + mechanism)
}

/// The known key that `name` most likely misspells, by at most `letters_max` letters. Beyond three the guess is more
/// often wrong than right.
pub(crate) fn nearest(name: &str, letters_max: usize) -> Option<&'static str> {
    let distances = keys::settings().map(|key| (distance(name, key.name), key.name));
    distances.min().filter(|(distance, _)| *distance <= letters_max.min(3)).map(|(_, name)| name)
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
            assert_eq!(remark(name).as_deref(), says, "{name}");
        }
    }
}
