//! `vltava export`: writes what a cluster has as a file that `vltava apply` can read. Pure.
//!
//! A *link* has the settings by which the cluster mirrors topics from another. A *rule* restricts
//! which topics may be created, and a *tenant* is a prefix of topic names that has limits.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::model::{DEFAULT, Item, Rule as AclRule};
use super::present::Present;
use super::{Settings, references};
use crate::command::Failure;
use crate::mirrors::is_private as is_internal_topic;
use vltava_config::topic_rules;
use vltava_protocol::mirrors::link::is_secret;
use vltava_protocol::{captures, tenants};

/// Returns the YAML file that declares what the cluster has. Secrets become references to
/// variables of the environment.
pub(super) fn to_yaml(present: &Present) -> Result<String, Failure> {
    // Assigning to a missing key of a JSON value creates the objects on its path.
    let mut file = json!({});
    write_topics(&mut file, present);
    for (item, value) in &present.items {
        write_item(&mut file, item, value);
    }
    write_acls(&mut file, present);
    write_mirrors(&mut file, present);
    serde_saphyr::to_string(&file).map_err(|error| Failure::new(error.to_string()))
}

fn write_topics(file: &mut Value, present: &Present) {
    for (name, topic) in present.topics.iter().filter(|(name, _)| !is_internal_topic(name)) {
        let entry = &mut file["topics"][name];
        // A running mirror takes its size from its source, so the file must not state one.
        *entry = match present.running_mirror(name) {
            Some(_) => json!({}),
            None => json!({"partitions": topic.partitions, "replicas": topic.replicas}),
        };
        // Leave out the settings that the cluster changes by itself.
        for (key, value) in topic.config.iter().filter(|(key, _)| !present.is_automatic(name, key))
        {
            entry["config"][key] = unquoted_if_possible(value);
        }
    }
}

/// Writes an item that has a line of its own in the file.
fn write_item(file: &mut Value, item: &Item, value: &str) {
    match item {
        // A limit is a setting of all brokers. Its key names either a tenant or a rule for topics.
        Item::Limit(key) => match tenants::prefix_in(key) {
            Some(prefix) => {
                let limit = if key.starts_with(tenants::DISK) { "disk" } else { "partitions" };
                file["tenants"][prefix][limit] = unquoted_if_possible(value);
            }
            None => file["rules"][&key[topic_rules::PREFIX.len()..]] = json!(value),
        },
        Item::Quota(entity, key) => write_quota(file, entity, key, value),
        Item::Password(user, mechanism) => {
            push(&mut file["users"][user]["mechanisms"], json!(mechanism))
        }
        Item::LinkSetting(link, key) if is_secret(key) => {
            file["links"][link]["config"][key] = reference(link, key);
        }
        Item::CaptureSetting(name, key) => {
            file["captures"][name]["config"][key] = if captures::is_secret(key) {
                reference(name, key)
            } else {
                unquoted_if_possible(value)
            };
        }
        Item::LinkSetting(link, key) => {
            file["links"][link]["config"][key] = unquoted_if_possible(value)
        }
        // A link or a capture appears through its settings. The others have functions of their own.
        Item::Link(_) | Item::Capture(_) | Item::Topic(_) | Item::Acl(_) | Item::Mirror(..) => {}
    }
}

/// The reference to the variable that stands for the secret `key` of a link or a capture.
fn reference(name: &str, key: &str) -> Value {
    let variable = format!("{name}_{key}").replace(['.', '-'], "_").to_uppercase();
    json!(format!("${{env:{variable}}}"))
}

/// Writes the quota of one named user under that user, and any other into the list `quotas`.
fn write_quota(file: &mut Value, entity: &Settings, key: &str, value: &str) {
    match entity.get("user") {
        Some(user) if entity.len() == 1 && user != DEFAULT => {
            file["users"][user]["quotas"][key] = unquoted_if_possible(value);
        }
        _ => {
            let mut quota = json!(entity);
            quota[key] = unquoted_if_possible(value);
            push(&mut file["quotas"], quota);
        }
    }
}

/// Writes the ACLs under their principals. Those that differ only in their operation become one entry.
fn write_acls(file: &mut Value, present: &Present) {
    let mut operations_by_entry = BTreeMap::<_, Vec<_>>::new();
    for item in present.items.keys() {
        let Item::Acl(acl) = item else { continue };
        let mut rule = AclRule::from_acl(acl);
        let operation = std::mem::take(&mut rule.operation);
        operations_by_entry.entry((&acl.principal, rule)).or_default().push(operation);
    }

    for ((principal, rule), operations) in operations_by_entry {
        let acl = acl_entry(rule, &operations);
        // The format refuses a user whose own name begins with `User:`. So the ACLs of such a user
        // go under `principals`, as do those of all principals that are not users.
        match principal.strip_prefix("User:").filter(|user| !user.starts_with("User:")) {
            Some(user) => push(&mut file["users"][user]["acls"], acl),
            None => push(&mut file["principals"][principal]["acls"], acl),
        }
    }
}

/// Lists each topic that is being mirrored under its link, by the name that it has at the source.
fn write_mirrors(file: &mut Value, present: &Present) {
    for name in present.mirrors.keys() {
        let Some(mirror) = present.running_mirror(name) else { continue };
        push(&mut file["links"][&mirror.link]["topics"], json!(mirror.name_at_source(name)));
    }
}

fn acl_entry(rule: AclRule, operations: &[String]) -> Value {
    let mut acl = json!({"resource": rule.resource, "name": rule.name, "operations": operations});
    let others = [
        ("pattern", rule.pattern, "literal"),
        ("permission", rule.permission, "allow"),
        ("host", rule.host, "*"),
    ];
    for (key, value, _) in others.into_iter().filter(|(_, value, default)| value != default) {
        acl[key] = json!(value);
    }
    acl
}

/// A number or a boolean, which YAML writes without quotes, if that reads back as `text`. Otherwise
/// the text itself, escaped: whoever has set it must not make `apply` resolve a reference.
fn unquoted_if_possible(text: &str) -> Value {
    let bare =
        text.parse::<i64>().map(Value::from).ok().or(text.parse::<bool>().map(Value::from).ok());
    bare.filter(|value| format!("{value}") == text)
        .unwrap_or_else(|| json!(references::escaped(text)))
}

fn push(list: &mut Value, value: Value) {
    match list {
        Value::Array(values) => values.push(value),
        _ => *list = json!([value]),
    }
}
