//! The settings of a subject or a context: its compatibility level, the other fields of `/config`, and its mode.

use serde_json::{Value, json};

use crate::contract::{Metadata, Rules};
use crate::fault::Fault;
use crate::json::{self, Object};

/// The JSON field of the compatibility level in stored records and GET responses.
const LEVEL: &str = "compatibilityLevel";
/// The JSON field of the compatibility level in PUT requests and their responses.
const LEVEL_SENT: &str = "compatibility";

/// Two names of one setting: Confluent's, and an earlier one.
const VALIDATE_NEW: [&str; 2] = ["validateNewSchemas", "validateNames"];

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
    pub(super) fn from_record(mut value: Object) -> Self {
        value.retain(|name, value| name != "subject" && !value.is_null());
        Self(value)
    }

    /// Applies the body of a PUT: an absent field stays, and null removes a field. An unknown field
    /// is refused, unless it is null or repeats the value that another registry has stored.
    pub(super) fn change(&mut self, body: &Object) -> Result<(), Fault> {
        let is_given = |name: &str| body.get(name).is_some_and(|value| !value.is_null());
        // `validateNewSchemas` and the earlier `validateNames` are one setting, so a new value
        // under either name replaces both.
        if VALIDATE_NEW.iter().any(|name| body.contains_key(*name)) {
            self.0.retain(|name, _| !VALIDATE_NEW.contains(&name.as_str()));
        }

        for name in body.keys().map(String::as_str) {
            let value = match name {
                // The level is `compatibility` (`LEVEL_SENT`) in a PUT, and `compatibilityLevel`
                // (`LEVEL`) in the response to a GET. Clients send such a response back, some with
                // both names. Then the one that is not null counts, and `compatibility` if both are
                // set.
                LEVEL if !is_given(LEVEL) || is_given(LEVEL_SENT) => continue,
                LEVEL_SENT if !is_given(LEVEL_SENT) && is_given(LEVEL) => continue,
                LEVEL | LEVEL_SENT => parse_keyword(body, name, &LEVELS, "compatibility level")?,
                "compatibilityPolicy" => {
                    parse_keyword(body, name, &["STRICT", "LENIENT"], "compatibility policy")?
                }
                "alias" | "compatibilityGroup" => json!(json::text(body, name)?),
                "normalize" | "validateFields" | "validateNames" | "validateNewSchemas"
                | "validateRules" => {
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
                // The remaining names are unknown settings.
                _ if !is_given(name) => Value::Null,
                _ if self.0.get(name) == body.get(name) => continue,
                _ => return Err(unknown(name)),
            };

            // The level is sent as `compatibility`, but stored as `compatibilityLevel`.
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
        let has_validate_new = VALIDATE_NEW.iter().any(|name| self.0.contains_key(*name));
        for (name, value) in &wider.0 {
            // The names in `VALIDATE_NEW` are one setting, so either one here overrides both there.
            let is_overridden = has_validate_new && VALIDATE_NEW.contains(&name.as_str());
            if name != "alias" && !is_overridden {
                self.0.entry(name).or_insert_with(|| value.clone());
            }
        }
    }

    /// Sets the compatibility level to `level` if none is set.
    pub(super) fn or_level(mut self, level: &str) -> Self {
        self.0.entry(LEVEL).or_insert_with(|| json!(level));
        self
    }

    pub(super) const fn fields(&self) -> &Object {
        &self.0
    }

    /// The settings as the JSON response to a PUT.
    pub(super) fn as_sent(&self) -> Value {
        let fields = self.0.iter().map(|(name, value)| {
            let name = if name == LEVEL { LEVEL_SENT } else { name };
            (name.to_owned(), value.clone())
        });
        Value::Object(fields.collect())
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        self.0.get(name)?.as_bool()
    }

    /// Whether new schemas get the strict checks.
    pub(super) fn validate_new_schemas(&self) -> bool {
        VALIDATE_NEW.iter().find_map(|name| self.flag(name)).unwrap_or(true)
    }

    pub(super) fn level(&self) -> &str {
        self.text(LEVEL).unwrap_or("BACKWARD")
    }

    /// Whether these settings have default or override metadata or rules for new schemas.
    pub(super) fn add_to_schemas(&self) -> bool {
        let names = ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];
        names.iter().any(|name| self.0.contains_key(*name))
    }
}

/// The error for a field of `/config` or `/mode` that would have no effect.
pub(super) fn unknown(name: &str) -> Fault {
    Fault::new(422, no_such_setting(name))
}

/// The message of that error. `schemas import` knows the field by it, also in earlier releases, so it must not change.
pub fn no_such_setting(name: &str) -> String {
    format!("This registry has no setting '{name:.100}'")
}

/// Reads the field `name`, which must be one of `words` in any case. `kind` names it in the error.
fn parse_keyword(body: &Object, name: &str, words: &[&str], kind: &str) -> Result<Value, Fault> {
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
    /// Read-only. As the mode of the default context, it overrides the modes of all subjects.
    ReadOnlyOverride,
    /// The caller chooses schema ids and version numbers, and compatibility is not checked.
    Import,
    /// Like `Import`. Confluent's registry has this mode while another registry is the source of its schemas.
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
