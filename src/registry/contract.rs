//! The metadata and the rules of a schema. Clients run the rules; the registry checks, merges and stores them.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest, Md5};
use serde_json::{Value, json};

use crate::fault::Fault;
use crate::json::{self, Object};

/// The metadata property that holds a schema's version number.
pub(super) const VERSION_PROPERTY: &str = "confluent:version";

/// The metadata of a schema. `tags` has the tags of fields by their paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Metadata {
    pub(super) tags: BTreeMap<String, BTreeSet<String>>,
    pub(super) properties: BTreeMap<String, String>,
    sensitive: BTreeSet<String>,
}

impl Metadata {
    /// The metadata in the field `name`.
    pub(super) fn read(outer: &Object, name: &str) -> Result<Option<Self>, Fault> {
        let Some(object) = json::object(outer, name)? else { return Ok(None) };
        let mut tags = BTreeMap::new();
        if let Some(tags_by_path) = json::object(object, "tags")? {
            for path in tags_by_path.keys() {
                tags.insert(path.clone(), json::text_set(tags_by_path, path)?);
            }
        }
        let properties = json::text_map(object, "properties")?;
        Ok(Some(Self { tags, properties, sensitive: json::text_set(object, "sensitive")? }))
    }

    pub(super) fn to_json(&self) -> Value {
        let mut object = Object::new();
        json::put(&mut object, "tags", json!(self.tags));
        json::put(&mut object, "properties", json!(self.properties));
        json::put(&mut object, "sensitive", json!(self.sensitive));
        object.into()
    }

    /// These metadata, overridden by `newer`.
    pub(super) fn merged_with(mut self, newer: Self) -> Self {
        self.tags.extend(newer.tags);
        self.properties.extend(newer.properties);
        self.sensitive.extend(newer.sensitive);
        self
    }

    pub(super) fn hash(&self, digest: &mut Md5) {
        let tags = self.tags.iter().flat_map(|(path, tags)| [path].into_iter().chain(tags));
        let properties = self.properties.iter().flat_map(|(key, value)| [key, value]);
        for text in tags.chain(properties).chain(&self.sensitive) {
            digest.update(text);
        }
    }
}

/// The lists of a rule set, each with the modes that its rules may have.
const PHASES: [(&str, [&str; 3]); 3] = [
    ("migrationRules", ["UPGRADE", "DOWNGRADE", "UPDOWN"]),
    ("domainRules", ["WRITE", "READ", "WRITEREAD"]),
    ("encodingRules", ["WRITE", "READ", "WRITEREAD"]),
];
/// The longest name of a rule, in letters.
const NAME_MAX: usize = 256;

/// The rules of a schema. Each rule has its fields in the order in which they are hashed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rules {
    /// The rules of each entry of `PHASES`.
    phases: [Vec<Object>; 3],
    /// The rule set's `enableAt`: where clients run the rules. Only newer clients send it.
    enable_at: Option<String>,
}

impl Rules {
    /// The rules in the field `name`.
    pub(super) fn read(outer: &Object, name: &str) -> Result<Option<Self>, Fault> {
        let Some(object) = json::object(outer, name)? else { return Ok(None) };
        let mut rules = Self { enable_at: json::text(object, "enableAt")?, ..Self::default() };
        for (list, (phase, _)) in rules.phases.iter_mut().zip(PHASES) {
            let read = json::objects(object, phase)?.into_iter().map(read_rule);
            *list = read.collect::<Result<_, _>>()?;
        }
        Ok(Some(rules))
    }

    pub(super) fn to_json(&self) -> Value {
        let mut object = Object::new();
        for (list, (phase, _)) in self.phases.iter().zip(PHASES) {
            json::put(&mut object, phase, json!(list));
        }
        json::put(&mut object, "enableAt", json!(self.enable_at));
        object.into()
    }

    /// Refuses rules that no client could run.
    pub(super) fn check(&self) -> Result<(), Fault> {
        let mut names = BTreeSet::new();
        for (list, (phase, modes)) in self.phases.iter().zip(PHASES) {
            for rule in list {
                let name = text_field(rule, "name");
                let checked = if names.insert(name) {
                    check_rule(rule, modes)
                } else {
                    Err("another rule has this name".to_owned())
                };
                checked.map_err(|why| {
                    Fault::invalid_rules(format!("Invalid rule '{name}' in {phase}: {why}"))
                })?;
            }
        }
        Ok(())
    }

    /// These rules followed by `newer`, which replace those of the same names.
    pub(super) fn merged_with(mut self, newer: Self) -> Self {
        for (list, added) in self.phases.iter_mut().zip(newer.phases) {
            let names: BTreeSet<_> = added.iter().map(|rule| text_field(rule, "name")).collect();
            list.retain(|rule| !names.contains(text_field(rule, "name")));
            list.extend(added);
        }
        Self { enable_at: newer.enable_at.or(self.enable_at), ..self }
    }

    pub(super) fn has_type(&self, kind: &str) -> bool {
        self.phases.iter().flatten().any(|rule| text_field(rule, "type") == kind)
    }

    pub(super) fn hash(&self, digest: &mut Md5) {
        for value in self.phases.iter().flatten().flat_map(Object::values) {
            hash_value(value, digest);
        }
    }
}

fn hash_value(value: &Value, digest: &mut Md5) {
    match value {
        Value::String(text) => digest.update(text),
        Value::Bool(true) => digest.update([1]),
        Value::Array(values) => {
            for value in values {
                hash_value(value, digest);
            }
        }
        Value::Object(pairs) => {
            for (key, value) in pairs {
                digest.update(key);
                hash_value(value, digest);
            }
        }
        _ => {}
    }
}

fn text_field<'a>(rule: &'a Object, name: &str) -> &'a str {
    rule.get(name).and_then(Value::as_str).unwrap_or_default()
}

/// Normalizes a rule: puts its known fields into the order in which they are hashed, fills in the
/// defaults, and drops empty fields.
fn read_rule(sent: &Object) -> Result<Object, Fault> {
    let mut rule = Object::new();
    for name in [
        "name",
        "doc",
        "kind",
        "mode",
        "type",
        "tags",
        "params",
        "expr",
        "onSuccess",
        "onFailure",
        "disabled",
    ] {
        let value = match name {
            "kind" => json!(json::text(sent, name)?.as_deref().unwrap_or("TRANSFORM")),
            "mode" => json!(json::text(sent, name)?.as_deref().unwrap_or("WRITEREAD")),
            "tags" => json!(json::text_set(sent, name)?),
            "params" => json!(json::text_map(sent, name)?),
            "disabled" => json!(json::flag(sent, name)?.unwrap_or(false)),
            _ => json!(json::text(sent, name)?.filter(|text| !text.is_empty())),
        };
        json::put(&mut rule, name, value);
    }
    Ok(rule)
}

/// Returns what is wrong with a rule, if anything. `modes` are those that its list allows.
fn check_rule(rule: &Object, modes: [&str; 3]) -> Result<(), String> {
    let name = text_field(rule, "name");
    let mode = text_field(rule, "mode");
    let has_valid_name = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|letter| letter.is_alphanumeric() || matches!(letter, '_' | '-'))
        && name.chars().count() <= NAME_MAX;
    // A rule that runs in both directions may have an action for each, separated by a comma.
    let runs_in_both_directions = matches!(mode, "WRITEREAD" | "UPDOWN");
    let has_two_actions =
        ["onSuccess", "onFailure"].iter().any(|field| text_field(rule, field).contains(','));

    if !has_valid_name {
        Err(format!(
            "a name begins with a letter or _, and has at most {NAME_MAX} letters, digits, _ and -"
        ))
    } else if text_field(rule, "type").is_empty() {
        Err("it has no type".to_owned())
    } else if !matches!(text_field(rule, "kind"), "TRANSFORM" | "CONDITION") {
        Err("its kind must be TRANSFORM or CONDITION".to_owned())
    } else if !modes.contains(&mode) {
        Err(format!("its mode must be one of {}", modes.join(", ")))
    } else if has_two_actions && !runs_in_both_directions {
        Err("only the modes WRITEREAD and UPDOWN have two actions".to_owned())
    } else {
        Ok(())
    }
}
