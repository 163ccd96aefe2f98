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
use vltava_protocol::{captures, java, tenants};

/// Returns the YAML file that declares what the cluster has. Secrets become references to
/// variables of the environment.
pub(super) fn to_yaml(present: &Present) -> Result<String, Failure> {
    // Assigning to a missing key of a JSON value creates the objects on its path.
    let mut file = json!({});
    write_topics(&mut file, present);
    let variables = variables(present);
    for (item, value) in &present.items {
        let value = match variables.get(item) {
            Some(variable) => json!(format!("${{env:{variable}}}")),
            // A rule has no references, and so no escapes.
            None if matches!(item, Item::Limit(key) if key.starts_with(topic_rules::PREFIX)) => {
                json!(value)
            }
            None => unquoted_if_possible(value),
        };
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
fn write_item(file: &mut Value, item: &Item, value: Value) {
    match item {
        // A limit is a setting of all brokers. Its key names either a tenant or a rule for topics.
        Item::Limit(key) => match tenants::prefix_in(key) {
            Some(prefix) => {
                let limit = if key.starts_with(tenants::DISK) { "disk" } else { "partitions" };
                file["tenants"][prefix][limit] = value;
            }
            None => file["rules"][&key[topic_rules::PREFIX.len()..]] = value,
        },
        Item::Quota(entity, key) => write_quota(file, entity, key, value),
        Item::Password(user, mechanism) => {
            push(&mut file["users"][user]["mechanisms"], json!(mechanism))
        }
        Item::CaptureSetting(name, key) => file["captures"][name]["config"][key] = value,
        Item::LinkSetting(link, key) => file["links"][link]["config"][key] = value,
        // A link or a capture appears through its settings. The others have functions of their own.
        Item::Link(_) | Item::Capture(_) | Item::Topic(_) | Item::Acl(_) | Item::Mirror(..) => {}
    }
}

/// The variable that stands for each secret of a link or a capture. A shell can set each, and no two are the same.
fn variables(present: &Present) -> BTreeMap<&Item, String> {
    let mut secrets_by_name = BTreeMap::<String, Vec<&Item>>::new();
    for item in present.items.keys() {
        let words = match item {
            Item::LinkSetting(link, key) if is_secret(key) => format!("{link}_{key}"),
            Item::CaptureSetting(name, key) if captures::is_secret(key) => format!("{name}_{key}"),
            _ => continue,
        };
        let mut name = words.replace(|it: char| !it.is_ascii_alphanumeric(), "_").to_uppercase();
        if name.starts_with(|it: char| it.is_ascii_digit()) {
            name.insert(0, '_');
        }
        secrets_by_name.entry(name).or_default().push(item);
    }

    let mut variables = BTreeMap::new();
    for (name, secrets) in secrets_by_name {
        if let [only] = secrets[..] {
            variables.insert(only, name);
            continue;
        }
        // Serial numbers would shift when a secret is added, and send a password to the wrong server.
        for item in secrets {
            variables.insert(item, format!("{name}_{:08X}", java::hash_code(&item.to_string())));
        }
    }
    variables
}

/// Writes the quota of one named user under that user, and any other into the list `quotas`.
fn write_quota(file: &mut Value, entity: &Settings, key: &str, value: Value) {
    match entity.get("user") {
        Some(user) if entity.len() == 1 && user != DEFAULT => {
            file["users"][user]["quotas"][key] = value;
        }
        _ => {
            let mut quota = json!(entity);
            quota[key] = value;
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
        match principal.strip_prefix("User:") {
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
