//! Enforces the rules `topic.rule.*`, with which an operator limits the partitions, replicas and
//! settings that topics may have. Each function takes the state and one change, and checks the
//! topic that would result. Brokers call them too while the active controller runs Kafka.
//!
//! A new topic must meet every rule. A change must not take a topic further from any part of a rule, so a topic that is
//! older than a rule can still be repaired, moved and throttled.

use std::collections::BTreeSet;

use vltava_config::dynamic::Settings;
use vltava_config::keys::{self, TOPIC};
use vltava_config::topic_rules::{self, Rule, Topic, TopicRules};
use vltava_config::{Config, Overlay};
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::topics::TopicImage;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{
    APPLIED_TOPIC, NodeId, OFFSETS_TOPIC, PartitionId, REMOTE_LOG_TOPIC, SHARE_TOPIC,
    TRANSACTION_TOPIC,
};

use crate::additions::{self, is_exempt_from_rules};
use crate::requests::Rights;

pub use crate::configs::{check_incremental_rules, check_replacement_rules};

type Checked = Result<(), ApiError>;

/// Whether the cluster itself needs the topic. A name with `__` is not enough: anybody can choose one.
fn is_internal(config: &Config, name: &str) -> bool {
    [APPLIED_TOPIC, OFFSETS_TOPIC, TRANSACTION_TOPIC, SHARE_TOPIC, REMOTE_LOG_TOPIC].contains(&name)
        || additions::internal_topic(config, name).is_some()
        || name == config.schema_registry_topic()
        || name == config.audit_log_topic()
}

/// The rules that apply to the topic `name`; `None` if there are none, or the topic is internal.
fn rules_for(config: &Config, name: &str) -> Option<TopicRules> {
    let rules = TopicRules::from_config(config)?;
    if is_internal(config, name) { None } else { Some(rules) }
}

/// Fails if there is a `broken` rule.
fn refuse_if_broken(topic: &str, broken: Option<&Rule>) -> Checked {
    let Some(rule) = broken else { return Ok(()) };
    let text = format!("Topic '{topic}' would break the rule {rule}");
    Err(ApiError::new(ErrorCode::PolicyViolation, text))
}

fn stored_settings(image: &Image, kind: ResourceType, name: &str) -> Settings {
    image.configs.get(kind, name).map(|settings| (**settings).clone()).unwrap_or_default()
}

/// The topic as rules see it: once for each number of replicas that its partitions have.
fn views_by_replica_count<'a>(
    topic: &'a TopicImage,
    settings: &'a Settings,
) -> impl Iterator<Item = Topic<'a>> {
    let counts: BTreeSet<_> = topic
        .partitions
        .iter()
        .map(|(_, partition)| partition.target_replication_factor())
        .collect();
    let name = &*topic.name;
    let partitions = topic.partitions.len();
    counts.into_iter().map(move |replicas| Topic { name, partitions, replicas, settings })
}

pub fn check_new_topic(config: &Config, topic: Topic<'_>) -> Checked {
    let Some(rules) = rules_for(config, topic.name) else { return Ok(()) };
    refuse_if_broken(topic.name, rules.broken_by(topic))
}

/// Checks that a topic may grow to `count` partitions.
pub fn check_partition_count(image: &Image, config: &Config, name: &str, count: i32) -> Checked {
    let (Some(rules), Some(topic)) = (rules_for(config, name), image.topics.by_name(name)) else {
        return Ok(());
    };
    let partitions = usize::try_from(count).unwrap_or(0).max(topic.partitions.len());
    let settings = stored_settings(image, ResourceType::TOPIC, name);
    let broken = views_by_replica_count(topic, &settings)
        .find_map(|before| rules.newly_broken(&rules, before, Topic { partitions, ..before }));
    refuse_if_broken(name, broken)
}

/// Checks the reassignment of partition `index` of the topic `name` to `target`, or its
/// cancellation if `target` is `None`. A reassignment that keeps the number of replicas always
/// passes, and so does a cancellation that lowers it.
pub fn check_reassignment(
    image: &Image,
    config: &Config,
    (name, index): (&str, PartitionId),
    target: Option<&[NodeId]>,
) -> Checked {
    let Some(topic) = image.topics.by_name(name) else { return Ok(()) };
    let Some(partition) = topic.partition(index) else { return Ok(()) };
    let replicas = partition.target_replication_factor();
    let count = target.map_or(partition.replication_factor().max(replicas), <[NodeId]>::len);
    if replicas == count {
        return Ok(());
    }

    let Some(rules) = rules_for(config, name) else { return Ok(()) };
    let settings = &stored_settings(image, ResourceType::TOPIC, name);
    let before = Topic { name, partitions: topic.partitions.len(), replicas, settings };
    refuse_if_broken(name, rules.newly_broken(&rules, before, Topic { replicas: count, ..before }))
}

fn apply_changes<'a>(
    mut settings: Settings,
    changes: impl IntoIterator<Item = &'a (String, Option<String>)>,
) -> Settings {
    for (key, value) in changes {
        match value {
            Some(value) => settings.insert(key.clone(), value.clone()),
            None => settings.remove(key),
        };
    }
    settings
}

/// Checks that `changes` of the settings of one resource make no topic break a rule. A value of
/// `None` deletes the setting.
pub(crate) fn check_settings(
    image: &Image,
    config: &Config,
    kind: ResourceType,
    name: &str,
    changes: &[(String, Option<String>)],
    rights: &Rights,
) -> Checked {
    if kind == ResourceType::BROKER {
        return check_brokers(image, config, name, changes);
    }
    if kind != ResourceType::TOPIC {
        return Ok(());
    }
    let Some(topic) = image.topics.by_name(name) else { return Ok(()) };
    let Some(rules) = rules_for(config, name) else { return Ok(()) };

    // Only a newly broken rule is refused, so the exempt changes are put into `former_settings`
    // too, as if the topic had always had them.
    let exempt = changes.iter().filter(|(key, _)| is_exempt_from_rules(image, rights, name, key));
    let former_settings = apply_changes(stored_settings(image, kind, name), exempt);
    let settings = &apply_changes(former_settings.clone(), changes);
    // Check the topic once for each number of replicas that its partitions have. The rules are the
    // same before and after the change.
    let broken = views_by_replica_count(topic, &former_settings)
        .find_map(|before| rules.newly_broken(&rules, before, Topic { settings, ..before }));
    refuse_if_broken(name, broken)
}

/// Whether topics inherit this setting of brokers.
fn is_inherited(setting: &str) -> bool {
    TOPIC
        .iter()
        .flat_map(|key| keys::topic_synonyms(key.name))
        .any(|synonym| synonym.name == setting)
}

/// Checks changes of broker settings that share a request with changes of other brokers or of
/// topics. All are checked on the same state, so together they could break a rule that each alone
/// meets.
pub(crate) fn check_beside_others(
    config: &Config,
    changes: &[(String, Option<String>)],
) -> Checked {
    match changes.iter().find(|(key, _)| is_inherited(key)) {
        Some((key, _)) if TopicRules::from_config(config).is_some() => Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!("While there are rules for topics, {key} needs a request of its own."),
        )),
        _ => Ok(()),
    }
}

/// Checks changes of the settings of the broker `name`, or of all brokers if `name` is empty. New
/// rules must be valid, and a new default must not make a topic that inherits it break a rule.
fn check_brokers(
    image: &Image,
    config: &Config,
    name: &str,
    changes: &[(String, Option<String>)],
) -> Checked {
    for (setting, text) in changes {
        let Some(text) = text else { continue };
        // Catch near misses such as `topic.rules.…`, which would be stored and ignored.
        let corrected = setting.to_ascii_lowercase().replace("rules.", "rule.");
        if !topic_rules::is_rule(setting) && topic_rules::is_rule(&corrected) {
            let why = format!(
                "{setting} would have no effect: a rule begins with {}",
                topic_rules::PREFIX
            );
            return Err(ApiError::new(ErrorCode::InvalidRequest, why));
        }
        let is_for_one_broker = !name.is_empty();
        topic_rules::validate(setting, text, is_for_one_broker)
            .map_err(|why| ApiError::new(ErrorCode::InvalidRequest, why))?;
    }

    // Existing topics are affected only if there are rules, and an inherited default changes.
    if !changes.iter().any(|(key, _)| is_inherited(key))
        || TopicRules::from_config(config).is_none()
    {
        return Ok(());
    }

    // Compute the rules, with the defaults that topics inherit, before and after the change. If
    // the inherited values stay the same, no topic can break a rule.
    let current = stored_settings(image, ResourceType::BROKER, name);
    let former_rules = rules_with(image, config, name, current.clone());
    let rules = rules_with(image, config, name, apply_changes(current, changes));
    let (Some(former_rules), Some(rules)) = (former_rules, rules) else {
        return Ok(());
    };
    if rules.inherits_like(&former_rules) {
        return Ok(());
    }

    let broker = name.parse::<NodeId>().ok();
    let no_settings = Settings::new();
    for topic in image.topics.iter().filter(|topic| !is_internal(config, &topic.name)) {
        // One broker's default affects only the topics with a replica there.
        let is_affected = broker.is_none_or(|id| {
            topic.partitions.iter().any(|(_, partition)| partition.is_replica(id))
        });
        if !is_affected {
            continue;
        }
        let settings =
            image.configs.topic(&topic.name).map_or(&no_settings, |settings| &**settings);
        // Only the defaults change, so the topic is the same view before and after.
        let broken = views_by_replica_count(topic, settings)
            .find_map(|view| rules.newly_broken(&former_rules, view, view));
        refuse_if_broken(&topic.name, broken)?;
    }
    Ok(())
}

/// The rules, and the defaults that topics inherit, if the broker `name` had the dynamic
/// `settings`. An empty name means all brokers.
fn rules_with(
    image: &Image,
    config: &Config,
    name: &str,
    settings: Settings,
) -> Option<TopicRules> {
    let overlay = match name {
        "" => Overlay { default: settings, broker: Settings::new() },
        _ => {
            Overlay { default: stored_settings(image, ResourceType::BROKER, ""), broker: settings }
        }
    };
    TopicRules::from_config(&config.with_overlay(overlay))
}
