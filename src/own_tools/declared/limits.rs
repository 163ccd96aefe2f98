//! Checks the topics of a plan against the rules and the tenants' limits that will be in force after
//! its steps. The cluster cannot rehearse that, since it knows only the present ones. Pure.
//!
//! Only the controller knows what a topic gets where the files say nothing. So a topic is refused
//! only for values that the files or the controller's rehearsal have given.

use std::collections::BTreeMap;

use super::Settings;
use super::model::{Item, Topic};
use super::present::Present;
use super::steps::{Action, Plan, Step};
use super::wanted::Wanted;
use vltava_config::topic_rules::{self, TopicRules};
use vltava_config::{Config, Overlay, keys};
use vltava_protocol::tenants;

/// Topics by their names.
pub(super) type Topics = BTreeMap<String, Topic>;

/// Fails if a step of `plan` would break a rule or a limit. `rehearsed` has the new topics as the
/// controller would create them, as far as it has told that.
pub(super) fn check(
    wanted: &Wanted,
    present: &Present,
    plan: &Plan,
    rehearsed: &Topics,
) -> Result<(), String> {
    let changed = changed_topics(present, plan, rehearsed);

    // The rules that stay as they are have been applied by the controller, in the rehearsal.
    for step in &plan.steps {
        if let (Item::Limit(key), Some(text)) = (&step.item, step.value())
            && topic_rules::is_rule(key)
        {
            check_rule(wanted, present, &changed, key, text)?;
        }
    }

    // The rehearsal judges each request alone, so it misses a sum that is too large.
    let growing = growing_topics(plan);
    for (key, limit) in limits_after(present, plan) {
        if let Some(prefix) = key.strip_prefix(tenants::PARTITIONS)
            && let Ok(limit) = limit.parse::<i64>()
            // Without a step that adds partitions, an exceeded limit is no error.
            && let Some((_, step)) = with_prefix(&growing, prefix).last()
        {
            let sum = count_partitions(present, &changed, prefix);
            if sum > limit {
                let why = format!("{sum} partitions would exceed {key}={limit}");
                return Err(wanted.error_about(&step.item, why));
            }
        }
    }
    Ok(())
}

/// The topics that the plan creates or changes, as they will be afterwards.
fn changed_topics(present: &Present, plan: &Plan, rehearsed: &Topics) -> Topics {
    let mut changed = Topics::new();
    for Step { item, action, .. } in &plan.steps {
        let Item::Topic(name) = item else { continue };
        let before =
            || present.topics.get(name).or(rehearsed.get(name)).cloned().unwrap_or_default();
        let topic = changed.entry(name.clone()).or_insert_with(before);
        match action {
            Action::Create(declared) => {
                topic.partitions = declared.partitions.or(topic.partitions);
                topic.replicas = declared.replicas.or(topic.replicas);
                topic.config.extend(declared.config.clone());
            }
            Action::Grow(count) => topic.partitions = Some(*count),
            Action::Alter(changes) => {
                for (key, [_old, new]) in changes {
                    match new {
                        Some(value) => topic.config.insert(key.clone(), value.clone()),
                        None => topic.config.remove(key),
                    };
                }
            }
            // The other actions are not for topics.
            _ => {}
        }
    }
    changed
}

/// Checks the `changed` topics against the rule that the setting `key` will have as its `text`.
fn check_rule(
    wanted: &Wanted,
    present: &Present,
    changed: &Topics,
    key: &str,
    text: &str,
) -> Result<(), String> {
    let only_rule = Settings::from([(key.to_owned(), text.to_owned())]);
    let overlay = Overlay::new(Some(&only_rule), present.defaults.as_ref());
    let Some(rules) = TopicRules::from_config(&Config::combined([]).with_overlay(overlay)) else {
        return Ok(());
    };

    for (name, topic) in changed.iter().filter(|(_, topic)| has_all_values_for(text, topic)) {
        let after = as_rules_see_it(name, topic);
        // An existing topic may go on breaking a rule that it breaks already. The rule is set before
        // the topic changes, so the same `rules` apply before and after.
        let broken = match present.topics.get(name) {
            Some(before) => rules.newly_broken(&rules, as_rules_see_it(name, before), after),
            None => rules.broken_by(after),
        };
        if let Some(rule) = broken {
            let item = Item::Topic(name.clone());
            return Err(wanted.error_about(&item, format!("it would break the rule {rule}")));
        }
    }
    Ok(())
}

/// Whether `topic` has a value for each size and setting that the text of a rule names.
fn has_all_values_for(rule: &str, topic: &Topic) -> bool {
    let mut words = rule.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '.');
    words.all(|word| match word {
        "partitions" => topic.partitions.is_some(),
        "replicas" => topic.replicas.is_some(),
        _ => keys::find(keys::TOPIC, word).is_none() || topic.config.contains_key(word),
    })
}

/// Describes a topic as the rules see it. An unknown size becomes 0, and must not be judged.
fn as_rules_see_it<'a>(name: &'a str, topic: &'a Topic) -> topic_rules::Topic<'a> {
    topic_rules::Topic {
        name,
        partitions: usize::try_from(topic.partitions.unwrap_or(0)).unwrap_or(0),
        replicas: usize::try_from(topic.replicas.unwrap_or(0)).unwrap_or(0),
        settings: &topic.config,
    }
}

/// The rules and the tenants' limits after the steps, by the names of their settings.
fn limits_after(present: &Present, plan: &Plan) -> Settings {
    let mut limits = Settings::new();
    for (item, value) in &present.items {
        if let Item::Limit(key) = item {
            limits.insert(key.clone(), value.clone());
        }
    }

    for step in &plan.steps {
        let Item::Limit(key) = &step.item else { continue };
        match step.value() {
            Some(value) => limits.insert(key.clone(), value.clone()),
            None => limits.remove(key),
        };
    }
    limits
}

/// The steps that add partitions, by the names of their topics.
fn growing_topics(plan: &Plan) -> BTreeMap<String, &Step> {
    let mut growing = BTreeMap::new();
    for step in &plan.steps {
        if let (Item::Topic(name), Action::Create(_) | Action::Grow(_)) = (&step.item, &step.action)
        {
            growing.insert(name.clone(), step);
        }
    }
    growing
}

/// The entries whose names begin with `prefix`.
fn with_prefix<'a, T>(
    by_name: &'a BTreeMap<String, T>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a String, &'a T)> {
    by_name.range(prefix.to_owned()..).take_while(move |(name, _)| name.starts_with(prefix))
}

/// The fewest partitions that the tenant `prefix` will have. A topic of unknown size counts as one.
fn count_partitions(present: &Present, changed: &Topics, prefix: &str) -> i64 {
    let unchanged =
        with_prefix(&present.topics, prefix).filter(|(name, _)| !changed.contains_key(*name));
    let of_tenant = unchanged.chain(with_prefix(changed, prefix));
    of_tenant.map(|(_, topic)| i64::from(topic.partitions.unwrap_or(1))).sum()
}
