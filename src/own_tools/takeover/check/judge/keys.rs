//! Judges the settings of a node: plug-ins, ZooKeeper, values, rules that join several keys, certificates.
//!
//! This is a part of the check before Vltava replaces Kafka on a node (`Way::In`), or the reverse.
//! A finding is an *obstacle* (something will not work), a *difference*, or *unchecked*. Its
//! arguments are a category, its subject, the cause, and the operator's next step.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use super::super::Way;
use super::super::look::protection::Protection;
use super::super::report::{Findings, list_some};
use super::super::settings::{Settings, is_on};
use crate::command::list;
use vltava_config::keys::{Kind, find_setting, listener_key};
use vltava_config::{
    Config, parse_list, parse_properties, parse_value, resolve_references, strimzi,
};
use vltava_protocol::collect::CollectMap;

const DAY_MS: i64 = 86_400_000;
/// A certificate that expires within this many days is due for renewal.
const SOON_DAYS: i64 = 30;
/// The advice for a migration from ZooKeeper that is not finished.
pub(super) const FINISH_MIGRATION: &str = "finish the migration with Kafka 3.9 first: restart all brokers in KRaft mode, then \
     the controllers without zookeeper.metadata.migration.enable";

/// A Java class that Vltava does not have.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PlugIn {
    pub(super) class: String,
    /// Whether the plug-in decides the identity or the rights of clients.
    pub(super) protects: bool,
    /// The advice on how to do without the plug-in.
    pub(super) next: &'static str,
}

/// Lists the Java classes in a setting that Vltava does not have built in. Config providers and
/// plug-ins for tiered storage are left out, since they have their own rules.
pub(super) fn plug_ins(name: &str, value: &str) -> Vec<PlugIn> {
    // A setting may have the prefix of a listener.
    let key = listener_key(name).unwrap_or(name);
    // Whether the plug-in decides identities or rights, and the advice for doing without it.
    let (protects, next) = match key {
        "authorizer.class.name" if value.contains(".Keycloak") => (
            true,
            "write Keycloak's permissions as ACLs, and switch to the authorization `simple` under Kafka first: logins by OAuth can stay",
        ),
        "metric.reporters" if value.contains(".CruiseControlMetricsReporter") => (
            false,
            "remove it from the settings (under Strimzi: spec.cruiseControl, and KafkaRebalance cannot work without it); the healer and `vltava rebalance` move replicas instead",
        ),
        "authorizer.class.name" => (
            true,
            "write its rules as ACLs, and switch to org.apache.kafka.metadata.authorizer.StandardAuthorizer under Kafka first",
        ),
        "principal.builder.class" => (
            true,
            "name users by ssl.principal.mapping.rules or sasl.kerberos.principal.to.local.rules, under Kafka first",
        ),
        "metric.reporters" | "kafka.metrics.reporters" => {
            (false, "remove it from the settings, and scrape metrics.prometheus.listener instead")
        }
        "replica.selector.class" => (
            false,
            "use org.apache.kafka.common.replica.RackAwareReplicaSelector, or remove it from the settings",
        ),
        _ if key.ends_with(".assignors") => {
            (false, "remove it from the list, and have its groups use one of Kafka's assignors")
        }
        _ if key.starts_with("remote.") => return Vec::new(),
        "security.providers" => {
            (true, "do without it under Kafka first: Vltava has its own TLS and logins")
        }
        _ if !find_setting(key)
            .is_some_and(|key| key.kind == Kind::Class || key.name.ends_with(".class.name")) =>
        {
            // This setting names no class.
            return Vec::new();
        }
        _ if key.starts_with("sasl.") => {
            (true, "switch to Kafka's own PLAIN, SCRAM, OAUTHBEARER or GSSAPI, under Kafka first")
        }
        _ if key.contains(".policy.") => (
            true,
            "write its conditions as topic.rule.NAME for all brokers (docs/run/topic-rules.md), and remove it from the settings of Vltava: Kafka keeps the rules, and ignores them",
        ),
        _ => (true, "do without it under Kafka first"),
    };

    parse_list(value)
        .into_iter()
        .filter(|class| is_foreign(key, class))
        .map(|class| PlugIn { class, protects, next })
        .collect()
}

/// Whether Vltava lacks the `class` that the setting `key` names.
fn is_foreign(key: &str, class: &str) -> bool {
    // Kafka's own assignors have short names too.
    let is_short = key.ends_with(".assignors") && !class.contains('.');
    // Check the class name for these two settings: people put their own classes into Kafka's packages,
    // and the server would only warn about them.
    let is_kafkas = match key {
        "principal.builder.class" => class.ends_with(".DefaultKafkaPrincipalBuilder"),
        "ssl.engine.factory.class" => class.ends_with(".DefaultSslEngineFactory"),
        _ => true,
    };
    let is_built_in = is_short || (is_kafkas && class.starts_with("org.apache.kafka."));
    !class.is_empty()
        && !is_built_in
        && !strimzi::is_built_in(key, class)
        && class != vltava_config::OPA_AUTHORIZER
        && class != vltava_network::sasl::LDAP_HANDLER
}

/// Builds the node's configuration. The parser stops at the first error, so each wrong setting is
/// reported and removed from `settings`, which lets the next one show. Returns `None` if an
/// essential setting is wrong, or if the node runs with ZooKeeper.
pub(crate) fn build_config(
    settings: &mut Settings,
    file: &dyn Display,
    way: Way,
    findings: &mut Findings,
) -> Option<Config> {
    // When going back, Kafka gets the file, so Vltava's findings about it do not matter.
    let mut ignored = Findings::default();
    let vltava_findings = if way == Way::In { &mut *findings } else { &mut ignored };
    let has_essentials = remove_invalid(settings, vltava_findings);
    check_providers(settings, vltava_findings);
    check_old_tls(settings, vltava_findings);
    let uses_zookeeper = check_zookeeper(settings, file, findings);
    if uses_zookeeper || !has_essentials {
        return None;
    }

    // What is left are the rules that join several settings. Remove one offending setting at a time.
    loop {
        let why = match Config::from_map(settings.clone()) {
            Ok(config) => return Some(config),
            Err(error) => error.to_string(),
        };
        // Look for a setting whose removal fixes this error. Without one, give up.
        let Some(culprit_name) = culprit(settings, &why) else {
            findings.obstacle(
                "setting",
                file,
                why,
                "correct the settings: `vltava config docs` explains them",
            );
            return None;
        };
        if way == Way::In {
            findings.obstacle(
                "setting",
                &culprit_name,
                why,
                "correct it or leave it out, under Kafka first",
            );
        }
        settings.remove(&culprit_name);
    }
}

/// Whether the takeover check cannot continue without a valid value for this setting.
fn is_essential(name: &str) -> bool {
    let is_for_network = (name.ends_with("listeners") && name != "early.start.listeners")
        || name.contains("listener.names");
    is_for_network
        || ["process.roles", "node.id", "broker.id", "log.dir", "log.dirs", "metadata.log.dir"]
            .contains(&name)
        || ["listener.security.protocol.map", "inter.broker.listener.name"].contains(&name)
        || ["controller.quorum.voters", "controller.quorum.bootstrap.servers"].contains(&name)
}

/// Reports and removes the settings with plug-ins or invalid values. Returns whether all essential
/// settings are left, without which the check cannot go on.
fn remove_invalid(settings: &mut Settings, findings: &mut Findings) -> bool {
    let mut has_essentials = true;
    settings.retain(|name, value| {
        let classes = plug_ins(name, value);
        for PlugIn { class, next, .. } in &classes {
            findings.obstacle(
                "plug-in",
                name,
                format!("{class} is a Java class, and Vltava cannot run Java classes"),
                next,
            );
        }
        if !classes.is_empty() {
            return false;
        }

        // The error would repeat the value, so passwords are not checked here.
        let Some(key) = find_setting(name).filter(|key| !key.is_sensitive()) else { return true };
        let Err(why) = parse_value(key.name, key.kind, key.validator, value) else { return true };
        findings.obstacle("setting", name, why, "correct it: Vltava has the limits of Kafka 4.4");
        has_essentials &= !is_essential(name);
        false
    });
    has_essentials
}

/// The setting whose removal fixes the error `why`: preferably one that fixes all errors, or else one that the error
/// names.
fn culprit(settings: &Settings, why: &str) -> Option<String> {
    // Try the settings in the order in which the error names them.
    let mut names: Vec<_> = settings.keys().filter(|name| !is_essential(name)).collect();
    names.sort_by_key(|name| why.find(name.as_str()).unwrap_or(usize::MAX));
    if let Some(name) = names.iter().copied().find(|name| error_without(settings, name).is_none()) {
        return Some(name.clone());
    }

    names
        .into_iter()
        .filter(|name| why.contains(name.as_str()))
        .find(|name| error_without(settings, name).as_deref() != Some(why))
        .cloned()
}

/// The error of the configuration that lacks the setting `name`, or `None` if it is valid.
fn error_without(settings: &Settings, name: &str) -> Option<String> {
    let mut others = settings.clone();
    others.remove(name);
    Config::from_map(others).err().map(|error| error.to_string())
}

/// Reports settings for ZooKeeper. Returns whether the node runs with it.
fn check_zookeeper(settings: &Settings, file: &dyn Display, findings: &mut Findings) -> bool {
    const MIGRATION: &str = "zookeeper.metadata.migration.enable";
    if is_on(settings, MIGRATION) {
        findings.obstacle(
            "migration",
            MIGRATION,
            "the node takes part in a migration from ZooKeeper",
            FINISH_MIGRATION,
        );
    }

    let has_roles = settings.get("process.roles").is_some_and(|roles| !roles.trim().is_empty());
    let uses_zookeeper = !has_roles && settings.contains_key("zookeeper.connect");
    if uses_zookeeper {
        let cause = "the node runs with ZooKeeper: it has zookeeper.connect, and no process.roles";
        findings.obstacle(
            "zookeeper",
            file,
            cause,
            "migrate the cluster to KRaft with Kafka 3.9 first",
        );
    }
    uses_zookeeper
}

/// Reports the config providers that Vltava does not have. Each use of one has its own finding.
fn check_providers(settings: &Settings, findings: &mut Findings) {
    // Resolve a made-up reference with each provider, and see whether the error blames its class.
    let mut trial = settings.clone();
    trial.retain(|name, _| name.starts_with("config.providers"));
    for provider in parse_list(settings.get("config.providers").map_or("", String::as_str)) {
        trial.insert("trial".to_owned(), format!("${{{provider}:}}"));
        let key = format!("config.providers.{provider}.class");
        if resolve_references(&mut trial, &BTreeMap::new()).is_err_and(|why| why.contains(&key)) {
            let class = settings.get(&key).cloned().unwrap_or_default();
            let next = "remove it from config.providers: Vltava reads files, directories, variables, Secrets, ConfigMaps and, by the settings vault.*, Vault";
            findings.obstacle(
                "plug-in",
                key,
                format!("{class} is a Java class, and Vltava cannot run Java classes"),
                next,
            );
        }
    }
}

/// Reports versions and cipher suites of TLS that the server leaves out.
fn check_old_tls(settings: &Settings, findings: &mut Findings) {
    for (name, value) in settings {
        let is_old: fn(&String) -> bool = match listener_key(name).unwrap_or(name) {
            "ssl.enabled.protocols" => |version| !matches!(version.as_str(), "TLSv1.2" | "TLSv1.3"),
            "ssl.cipher.suites" => |suite| {
                suite.contains("_CBC_") || (suite.contains("_WITH_") && !suite.contains("_ECDHE_"))
            },
            _ => continue,
        };
        let old: Vec<_> = parse_list(value).into_iter().filter(is_old).collect();
        if !old.is_empty() {
            findings.difference(
                "tls",
                name,
                format!("Vltava does not offer {}", list_some(old)),
                "make sure that no client depends on these",
            );
        }
    }
}

/// Reports the warnings with which the server would start.
pub(crate) fn warnings(lines: &[String], place: &dyn Display, findings: &mut Findings) {
    for line in lines {
        findings.difference(
            "setting",
            place,
            line,
            "nothing, if you can do without it: the node warns of it at each start",
        );
    }
}

/// Reports the settings that Kafka reads differently from Vltava, because Kafka reads every file as
/// Latin-1 and knows no byte order mark. Returns Kafka's value for each setting whose values differ.
pub(crate) fn check_encoding(
    bytes: &[u8],
    file: &dyn Display,
    way: Way,
    findings: &mut Findings,
) -> Settings {
    let utf8_mark = b"\xef\xbb\xbf";
    let marks: [&[u8]; 3] = [utf8_mark, b"\xff\xfe", b"\xfe\xff"];
    if way != Way::In && marks.iter().any(|mark| bytes.starts_with(mark)) {
        findings.obstacle(
            "encoding",
            file,
            "Kafka does not know the byte-order mark at its beginning",
            "save it as ASCII",
        );
    }

    let as_vltava = parse_or_empty(bytes);
    // Read the file as Kafka does, with each byte as one character.
    let latin1: String = bytes.iter().copied().map(char::from).collect();
    let mut as_kafka = parse_or_empty(latin1.as_bytes());

    // For Kafka the mark is a part of the first setting's name.
    if way == Way::In && bytes.starts_with(utf8_mark) {
        let cause = "Kafka ignores this setting because of the byte-order mark before it, and Vltava would use it";
        let next = "save the file without the mark, and remove the setting unless you intend it";
        for name in as_vltava.keys().filter(|name| name.is_ascii() && !as_kafka.contains_key(*name))
        {
            findings.obstacle("encoding", name, cause, next);
        }
    }

    as_kafka.retain(|name, value| as_vltava.get(name).is_some_and(|other| other != value));
    for name in as_kafka.keys() {
        let cause =
            "its value has letters beyond ASCII, which Kafka reads as Latin-1 and Vltava as UTF-8";
        let next = match way {
            Way::In => {
                "write each of their bytes as an escape, which both read alike: \\u00c3\\u00b6 for an ö"
            }
            Way::Back(_) => "write each as an escape, which both read alike: \\u00f6 for an ö",
        };
        findings.obstacle("encoding", name, cause, next);
    }
    as_kafka
}

fn parse_or_empty(bytes: &[u8]) -> Settings {
    parse_properties(bytes).unwrap_or_default().into_iter().collect_map()
}

/// Reports the overrides of the `running` node that the `checked` settings lack, and returns them as
/// `name=value`.
pub(crate) fn check_overrides(
    running: &Settings,
    checked: &Settings,
    way: Way,
    findings: &mut Findings,
) -> Vec<String> {
    let missing = running.iter().filter(|(name, value)| {
        checked.get(*name).is_none_or(|text| text.trim() != value.as_str())
    });
    let (names, pairs): (Vec<_>, Vec<_>) =
        missing.map(|(name, value)| (name, format!("{name}={value}"))).unzip();
    if !names.is_empty() {
        let cause =
            "the running node has them by --override, and the file has other values or none";
        let next = format!(
            "write them into the file, or give the same --override to {} and to this check",
            way.successor()
        );
        findings.obstacle("override", list(names), cause, next);
    }
    pairs
}

/// Compares the `checked` settings, which may be an edited copy, with those of the `running` node,
/// whose file is `original`. Only a lost authorizer is an obstacle.
pub(crate) fn compare_copy(
    running: &Settings,
    checked: &Settings,
    original: &dyn Display,
    findings: &mut Findings,
) {
    let all_names: BTreeSet<_> = running.keys().chain(checked.keys()).collect();
    let names: Vec<_> =
        all_names.into_iter().filter(|name| running.get(*name) != checked.get(*name)).collect();

    let key = "authorizer.class.name";
    let loses_authorizer = running.get(key).is_some_and(|class| !class.is_empty())
        && checked.get(key).is_none_or(String::is_empty);
    if loses_authorizer {
        let cause = format!(
            "{original} has an authorizer and this file has none: every client could do everything"
        );
        findings.obstacle("copy", key, cause, "set it in this file too");
    }

    if !names.is_empty() {
        let cause =
            format!("the running node has this file, with other values for {}", list(names));
        findings.difference("copy", original, cause, "nothing, if that is intended");
    }
}

/// Reports certificates, logins and keys that the server cannot load, and certificates that expire.
pub(crate) fn check_protection(protection: &Protection, way: Way, findings: &mut Findings) {
    if way == Way::In {
        for (why, places) in &protection.errors {
            let next = "change it under Kafka first. Vltava runs no Java class, and knows only Kafka's own login modules: \
                        docs/secure/security.md has the stores, keys and logins that it takes";
            findings.obstacle("protection", list(places), why, next);
        }
    }

    for (left_ms, subject, expiry_date) in &protection.endings {
        let place = format!("the certificate of {subject}");
        match left_ms.div_euclid(DAY_MS) {
            ..0 => findings.obstacle(
                "certificate",
                place,
                format!("it has expired on {expiry_date}"),
                "renew it: no new connection accepts it",
            ),
            days @ ..SOON_DAYS => findings.difference(
                "certificate",
                place,
                format!("it expires in {days} days, on {expiry_date}"),
                "renew it",
            ),
            _ => {}
        }
    }
}
