//! The rules for going back to Kafka: features and settings that Vltava supports and Kafka does not.

use std::collections::BTreeSet;

use super::super::look::cluster::{Facts, has_groups};
use super::super::look::disks::Dir;
use super::super::report::{Findings, Level, some};
use super::super::settings::Settings;
use crate::own::command::list;
use vltava_config::OPA_AUTHORIZER;
use vltava_config::keys::{self, OWN, listener_key};
use vltava_config::topic_rules;
use vltava_config::{Config, DISKLESS_ENABLE, JAAS_FILE, is_true, master_key, refused_by_kafka};
use vltava_metadata::configs::ResourceType;
use vltava_metadata::masks::MASKED_TAGS;
use vltava_metadata::own_settings::{self, ENCRYPTION_KEY};
use vltava_protocol::types::list_items;

/// The advice for ending the encryption of a topic.
const DECRYPT: &str = "set encryption.key=none, and wait until retention has removed the encrypted segments; or copy the \
                       records to a topic without encryption, and delete this one";
/// The only folder in a log directory that Kafka accepts besides those of partitions.
const KAFKAS_FOLDER: &str = "remote-log-index-cache";

/// Reports the settings in the node's configuration file that matter when going back to Kafka.
pub(crate) fn of_file(settings: &Settings, findings: &mut Findings) {
    own_keys(settings, "", findings);
    if let Some(path) = settings.get(JAAS_FILE) {
        findings.difference(
            "jvm-switch",
            JAAS_FILE,
            "Kafka accepts it only as a JVM system property",
            format!("put -D{JAAS_FILE}={path} into KAFKA_OPTS"),
        );
    }
    let has_providers =
        settings.get("config.providers").is_some_and(|list| !list.trim().is_empty());
    let has_reference =
        |value: &str| ["${file:", "${dir:", "${env:"].iter().any(|start| value.contains(start));
    let names: Vec<_> =
        settings.iter().filter(|(_, value)| has_reference(value)).map(|(name, _)| name).collect();
    if !has_providers && !names.is_empty() {
        let next =
            "name the providers in config.providers, each with its config.providers.NAME.class";
        findings.obstacle(
            "provider",
            list(names),
            "Kafka resolves no reference without config.providers",
            next,
        );
    }
    let from_vault = settings.iter().filter(|(_, value)| value.contains("${vault:"));
    let names: Vec<_> = from_vault.map(|(name, _)| name).collect();
    if !names.is_empty() && !settings.contains_key("config.providers.vault.class") {
        findings.obstacle(
            "provider",
            list(names),
            "Kafka does not ask Vault, and would take the reference itself as the value",
            "have Vault's agent write the secrets to a file, and name it by ${file:PATH:KEY}",
        );
    }
}

/// Reports the settings of a broker that only Vltava has. `owner` is appended to the key in the finding.
fn own_keys(settings: &Settings, owner: &str, findings: &mut Findings) {
    let has_opa =
        settings.get("authorizer.class.name").is_some_and(|it| it.trim() == OPA_AUTHORIZER);
    for (name, value) in settings.iter().filter(|(_, value)| !value.trim().is_empty()) {
        let key = listener_key(name).unwrap_or(name);
        let (level, cause, next) = match key {
            "ldap.java.naming.provider.url" => (
                Level::Obstacle,
                "Kafka asks no directory: its users could not log in, and its groups would not count",
                "give the users passwords of SCRAM, and remove the settings ldap.* and their callback handler",
            ),
            "authorizer.class.name" if value.trim() == OPA_AUTHORIZER => (
                Level::Difference,
                "Vltava has this plug-in built in, and Kafka does not start without its files",
                "put opa-authorizer and the libraries that it needs on Kafka's class path",
            ),
            "authorizer.groups.enable" if has_opa && is_true(value) => (
                Level::Obstacle,
                "Kafka's plug-in sends no groups to Open Policy Agent, so a rule that denies a group would not hold",
                "make the policy independent of principal.groups, then remove it",
            ),
            // The plug-in reads these, except for the one that is ours.
            _ if key.starts_with("opa.authorizer.") && !key.ends_with(".refresh.interval.ms") => {
                continue;
            }
            _ if topic_rules::is_rule(name) => (
                Level::Obstacle,
                "Kafka ignores it, and would accept topics and changes that break this rule",
                "give Kafka's controllers a policy plug-in, or do without one, and remove the rule",
            ),
            _ if keys::find(OWN, key).is_none() => continue,
            "log.encryption.key" if master_key(value).is_some() => (
                Level::Obstacle,
                "it encrypts topics, and Kafka would store their records unencrypted",
                "remove it, and end the encryption of each topic",
            ),
            "schema.registry.listener" => (
                Level::Obstacle,
                "Kafka has no schema registry, and serves no records over HTTP: the clients of this address would fail",
                "remove it on all brokers, then start another registry on the topic of the schemas, and point the \
                 clients to it. Two registries must never write at the same time",
            ),
            "ssl.crl.location" => (
                Level::Obstacle,
                "Kafka ignores it, and would accept revoked certificates",
                "remove it when these have expired, or their users have no rights",
            ),
            "sasl.oauthbearer.allowed.urls" => (
                Level::Difference,
                "Kafka accepts it only as a JVM system property",
                "put -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls into KAFKA_OPTS",
            ),
            _ => (
                Level::Difference,
                "only Vltava has this setting, and Kafka ignores it",
                "nothing, if you can do without it",
            ),
        };
        findings.add(level, "own-setting", format!("{name}{owner}"), cause, next);
    }
}

/// Judges the configuration. `pem` has the settings with a private key, each with its text.
pub(crate) fn of_config(config: &Config, pem: &[(String, String)], findings: &mut Findings) {
    for line in refused_by_kafka(config) {
        findings.obstacle(
            "setting",
            "the settings",
            line,
            "correct it: Kafka does not start with it",
        );
    }
    if config.is_broker() && config.remote_log_storage_system_enable() {
        findings.difference(
            "tiered",
            "remote.log.storage.manager.class.name",
            "Vltava has this plug-in built in, and Kafka does not start without its files",
            "install them, and name them in remote.log.storage.manager.class.path",
        );
    }
    let is_traditional = |text: &str| {
        ["BEGIN RSA PRIVATE KEY", "BEGIN EC PRIVATE KEY"].iter().any(|mark| text.contains(mark))
    };
    for (name, _) in pem.iter().filter(|(_, text)| is_traditional(text)) {
        findings.obstacle(
            "protection",
            name,
            "Kafka reads private keys only in PKCS#8 format",
            "convert it by `openssl pkcs8 -topk8`",
        );
    }
}

pub(super) fn of_dir(dir: &Dir, findings: &mut Findings) {
    let encrypted: Vec<_> = dir
        .replicas
        .iter()
        .filter(|replica| replica.has_data_keys)
        .map(|replica| &replica.at)
        .collect();
    if !encrypted.is_empty() {
        let cause = format!("Kafka cannot read the encrypted segments of {}", some(encrypted));
        findings.obstacle("encryption", dir.path.display(), cause, DECRYPT);
    }
    let foreign: Vec<_> = dir.foreign.iter().filter(|name| *name != KAFKAS_FOLDER).collect();
    if !foreign.is_empty() {
        let cause = format!(
            "Kafka does not start with folders that belong to no partition: {}",
            some(foreign)
        );
        findings.obstacle("directory", dir.path.display(), cause, "move them elsewhere");
    }
}

/// Judges the cluster. The settings in `known` are reported already.
pub(super) fn of_cluster(facts: &Facts, known: &Settings, findings: &mut Findings) {
    let is_encrypted = |settings: &Settings| {
        settings.get(ENCRYPTION_KEY).is_some_and(|key| master_key(key).is_some())
    };
    let topics: Vec<_> = facts
        .topics
        .iter()
        .filter(|(_, settings)| is_encrypted(settings))
        .map(|(name, _)| name)
        .collect();
    if !topics.is_empty() {
        let cause = "Kafka cannot read encrypted records, and would store new ones unencrypted";
        findings.obstacle("encryption", format!("topic {}", some(topics)), cause, DECRYPT);
    }
    if !facts.mirrored.is_empty() {
        findings.obstacle(
            "mirror",
            format!("topic {}", some(facts.mirrored.iter().collect::<Vec<_>>())),
            "Kafka has no cluster mirrors: it would copy nothing, and accept writes",
            "stop the mirror of each topic",
        );
    }
    validated_topics(facts, findings);
    diskless_topics(facts, findings);
    masked_topics(facts, findings);
    if has_groups(known) || facts.files.values().any(has_groups) {
        group_acls(facts, findings);
    }
    for key in own_settings::own_keys(ResourceType::GROUP) {
        let groups: Vec<_> = facts
            .groups
            .iter()
            .filter(|(_, settings)| settings.contains_key(key))
            .map(|(name, _)| name)
            .collect();
        if !groups.is_empty() {
            let cause =
                format!("Kafka has no {key}, and would deliver records without regard to it");
            findings.obstacle(
                "own-setting",
                format!("group {}", some(groups)),
                cause,
                "delete it with `vltava configs --alter --entity-type groups`",
            );
        }
    }
    let files = facts.files.iter().map(|(id, settings)| (Some(*id), settings));
    for (id, settings) in files.chain(facts.dynamic.iter().map(|(id, settings)| (*id, settings))) {
        let mut new = settings.clone();
        // Skip only values that are reported already: the node's value may be harmless while the cluster's is not.
        new.retain(|name, value| known.get(name).is_none_or(|own| own.trim() != value.trim()));
        own_keys(&new, &format!(" of {}", super::cluster::brokers(id)), findings);
    }
}

/// Reports the ACLs for groups and roles, which Kafka keeps and ignores.
fn group_acls(facts: &Facts, findings: &mut Findings) {
    for (is_denial, cause) in [
        (
            true,
            "Kafka knows no groups or roles, and would ignore their denials. Its nodes cannot join",
        ),
        (false, "Kafka knows no groups or roles: their members would lose these permissions"),
    ] {
        let acls = facts.group_acls.iter().filter(|acl| acl.is_group_denial() == is_denial);
        let principals: BTreeSet<_> = acls.map(|acl| &acl.principal).collect();
        if !principals.is_empty() {
            findings.obstacle(
                "groups",
                format!("the ACLs of {}", some(principals.into_iter().collect::<Vec<_>>())),
                cause,
                "add the same ACLs for each user, and remove these: `vltava acls --list --principal NAME` shows them",
            );
        }
    }
}

/// Reports the diskless topics, whose logs only refer to records in object storage.
fn diskless_topics(facts: &Facts, findings: &mut Findings) {
    let is_on =
        |settings: &Settings| settings.get(DISKLESS_ENABLE).is_some_and(|text| is_true(text));
    let topics: Vec<_> =
        facts.topics.iter().filter(|(_, settings)| is_on(settings)).map(|(name, _)| name).collect();
    if !topics.is_empty() {
        findings.obstacle(
            "diskless",
            format!("topic {}", some(topics)),
            "Kafka cannot read the records of a diskless topic",
            "copy them into an ordinary topic, and delete this one",
        );
    }
}

/// Reports the topics with fields that only some may read.
fn masked_topics(facts: &Facts, findings: &mut Findings) {
    let is_on = |settings: &Settings| {
        settings.get(MASKED_TAGS).is_some_and(|tags| list_items(tags).next().is_some())
    };
    let topics: Vec<_> =
        facts.topics.iter().filter(|(_, settings)| is_on(settings)).map(|(name, _)| name).collect();
    if !topics.is_empty() {
        findings.obstacle(
            "masks",
            format!("topic {}", some(topics)),
            "Kafka masks no fields: every reader would see them. Its nodes cannot join",
            "take Read on the topic from those who may not see the fields, and delete masked.tags",
        );
    }
}

/// Reports the topics that refuse records without a schema.
fn validated_topics(facts: &Facts, findings: &mut Findings) {
    for key in
        own_settings::own_keys(ResourceType::TOPIC).filter(|key| key.ends_with(".validation"))
    {
        let is_on = |settings: &Settings| {
            settings.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
        };
        let topics: Vec<_> = facts
            .topics
            .iter()
            .filter(|(_, settings)| is_on(settings))
            .map(|(name, _)| name)
            .collect();
        if !topics.is_empty() {
            findings.obstacle(
                "validation",
                format!("topic {}", some(topics)),
                format!("Kafka has no {key}, and would accept records without a schema"),
                "delete it with `vltava configs --alter` when you can do without it",
            );
        }
    }
}
