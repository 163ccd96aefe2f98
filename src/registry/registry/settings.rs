//! The settings of a subject or a context: its level of compatibility with the fields around it, and its mode.

use serde_json::{Value, json};

use super::contract::{Metadata, Rules};
use super::fault::Fault;
use super::json::{self, Object};

/// The field of the level in records and in the answers to GET.
const LEVEL: &str = "compatibilityLevel";
/// The same in PUT and its answer.
const LEVEL_SENT: &str = "compatibility";

const LEVELS: [&str; 7] = [
    "NONE",
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
];

/// The fields of `/config`. Those that only another registry knows are kept.
#[derive(Clone, Debug, Default)]
pub(super) struct Settings(Object);

impl Settings {
    /// The settings in the value of a record.
    pub(super) fn of_record(mut value: Object) -> Self {
        value.retain(|name, value| name != "subject" && !value.is_null());
        Self(value)
    }

    /// Applies the body of a PUT: an absent field stays, and null removes one.
    pub(super) fn change(&mut self, body: &Object) -> Result<(), Fault> {
        for name in body.keys().map(String::as_str) {
            let value = match name {
                LEVEL_SENT => one_of(body, name, &LEVELS, "compatibility level")?,
                "compatibilityPolicy" => {
                    one_of(body, name, &["STRICT", "LENIENT"], "compatibility policy")?
                }
                "alias" | "compatibilityGroup" => json!(json::text(body, name)?),
                "normalize" | "validateFields" | "validateNames" | "validateRules" => {
                    json!(json::flag(body, name)?)
                }
                "defaultMetadata" | "overrideMetadata" => {
                    json!(Metadata::read(body, name)?.map(|metadata| metadata.to_json()))
                }
                "defaultRuleSet" | "overrideRuleSet" => {
                    let rules = Rules::read(body, name)?;
                    rules.iter().try_for_each(Rules::check)?;
                    json!(rules.map(|rules| rules.to_json()))
                }
                _ => continue,
            };
            let name = if name == LEVEL_SENT { LEVEL } else { name };
            if value.is_null() || value == "" {
                self.0.shift_remove(name);
            } else {
                self.0.insert(name.to_owned(), value);
            }
        }
        Ok(())
    }

    /// Takes the missing fields from the settings of a wider scope. An alias is never inherited.
    pub(super) fn inherit(&mut self, wider: &Self) {
        for (name, value) in wider.0.iter().filter(|(name, _)| *name != "alias") {
            self.0.entry(name).or_insert_with(|| value.clone());
        }
    }

    /// The same with `level` if they have none.
    pub(super) fn or_level(mut self, level: &str) -> Self {
        self.0.entry(LEVEL).or_insert_with(|| json!(level));
        self
    }

    pub(super) const fn fields(&self) -> &Object {
        &self.0
    }

    /// The answer to a PUT.
    pub(super) fn as_sent(&self) -> Value {
        let sent = |name: &str| if name == LEVEL { LEVEL_SENT } else { name }.to_owned();
        Value::Object(self.0.iter().map(|(name, value)| (sent(name), value.clone())).collect())
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        self.0.get(name)?.as_bool()
    }

    pub(super) fn level(&self) -> &str {
        self.text(LEVEL).unwrap_or("BACKWARD")
    }

    /// Whether they add metadata or rules to new schemas.
    pub(super) fn add_to_schemas(&self) -> bool {
        let names = ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];
        names.iter().any(|name| self.0.contains_key(*name))
    }
}

fn one_of(body: &Object, name: &str, words: &[&str], kind: &str) -> Result<Value, Fault> {
    match json::text(body, name)?.map(|word| word.to_uppercase()) {
        Some(word) if !words.contains(&word.as_str()) => {
            let valid = words.join(", ");
            Err(Fault::new(42203, format!("Invalid {kind}. Valid values are {valid}.")))
        }
        word => Ok(json!(word)),
    }
}

/// The changes that a subject accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    ReadWrite,
    ReadOnly,
    /// As the mode of the default context, it wins over the modes of all subjects.
    ReadOnlyOverride,
    /// The caller chooses ids and numbers, and nothing is compared.
    Import,
    /// As `Import`. Confluent's registry has it while another one is the source of its schemas.
    Forward,
}

impl Mode {
    pub(super) fn from_name(name: &str) -> Option<Self> {
        [Self::ReadWrite, Self::ReadOnly, Self::ReadOnlyOverride, Self::Import, Self::Forward]
            .into_iter()
            .find(|mode| mode.name().eq_ignore_ascii_case(name))
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
            Self::Import => "IMPORT",
            Self::Forward => "FORWARD",
        }
    }

    pub(super) const fn is_read_only(self) -> bool {
        matches!(self, Self::ReadOnly | Self::ReadOnlyOverride)
    }

    pub(super) const fn imports(self) -> bool {
        matches!(self, Self::Import | Self::Forward)
    }
}
