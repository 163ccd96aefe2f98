//! Decides which settings of a topic the Helm chart and `apply` take back when they are removed from
//! the declaration, called "the values" as in Helm. Pure.
//!
//! Removing a line never deletes or unmasks records: such a setting stays until the values give it
//! another value.
//!
//! [`Overrides`] records which settings were *given* to a topic, and what each replaced. A topic is
//! *adopted* if it existed, with other settings, before the values named it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Settings;
use vltava_config::{Config, LogConfig, keys, parse_value};
use vltava_metadata::{masks, tables};

/// The settings that protect records, or say where they are.
const LASTING: [&str; 4] =
    ["diskless.enable", "encryption.key", "masked.tags", "remote.storage.enable"];

/// The settings that a topic can get only when it exists.
pub(crate) const LATE: [&str; 2] = [masks::SECRET, tables::UNMASKED_TAGS];

/// The settings that the chart or `apply` has given to one topic, and what they replaced.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overrides {
    /// Whether the topic was there with other settings before the values named it.
    is_adopted: bool,
    given: BTreeMap<String, Given>,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
struct Given {
    /// The value that the topic itself had before.
    before: Option<String>,
    /// The values that may be the chart's. There are several after an interrupted Job.
    values: BTreeSet<String>,
}

/// The way from a topic's present settings to the wanted ones.
#[derive(Debug, Default)]
pub(crate) struct Change {
    /// The settings to set, and without a value those to delete.
    pub(crate) values: BTreeMap<String, Option<String>>,
    /// The settings that stay although they have left the values.
    pub(crate) kept: Vec<String>,
    /// The record to write before the change, and the one for after it.
    pub(crate) during: Overrides,
    pub(crate) after: Overrides,
}

impl Change {
    /// The topic's own settings after the change.
    pub(crate) fn applied_to(&self, current: &Settings) -> Settings {
        let mut settings = current.clone();
        for (key, value) in &self.values {
            match value {
                Some(value) => settings.insert(key.clone(), value.clone()),
                None => settings.remove(key),
            };
        }
        settings
    }
}

/// Normalizes the value of a topic setting to the form in which brokers describe it.
pub(super) fn normalized(name: &str, text: &str) -> String {
    let key = keys::find(keys::TOPIC, name);
    let parsed = key.and_then(|key| parse_value(name, key.kind, key.validator, text).ok());
    parsed.map_or_else(|| text.to_owned(), |value| value.to_string())
}

impl Overrides {
    /// Starts the record of a topic that exists with the settings `current`, and is new in the values.
    pub(crate) fn for_existing(current: &Settings, wanted: &Settings) -> Self {
        let is_adopted =
            wanted.iter().any(|(key, text)| current.get(key) != Some(&normalized(key, text)));
        Self { is_adopted, ..Self::default() }
    }

    /// Whether the setting `key` has been given to the topic.
    pub(super) fn has_given(&self, key: &str) -> bool {
        self.given.contains_key(key)
    }

    /// Works out how to get from a topic's own settings, `current`, to the `wanted` ones.
    ///
    /// The result has the settings to set or delete (`values`), those that stay although they have
    /// left the values (`kept`), and two new versions of this record: one to store before the
    /// change is made (`during`), and one to store once it is made (`after`).
    ///
    /// If `wanted` is `None`, the topic has left the values, and stays as it is unless it was
    /// adopted. `defaults` is the brokers' configuration, if it is known.
    pub(crate) fn change(
        &self,
        current: &Settings,
        wanted: Option<&Settings>,
        defaults: Option<&Config>,
    ) -> Change {
        let mut change = Change { during: self.clone(), after: self.clone(), ..Change::default() };
        if wanted.is_none() && !self.is_adopted {
            return change;
        }

        // Set each wanted value. The record for the time of the change lists the old given values too,
        // since the topic may have any of them if the change is interrupted.
        for (key, text) in wanted.into_iter().flatten() {
            let value = normalized(key, text);
            // The value to return to if the setting leaves the values. It is recorded only the
            // first time that the setting is given.
            let before = current.get(key).filter(|present| **present != value).cloned();
            let first_given = Given { before, values: BTreeSet::new() };
            let given = change.during.given.entry(key.clone()).or_insert(first_given);
            given.values.insert(value.clone());

            let finally_given = Given { values: [value].into(), ..given.clone() };
            change.after.given.insert(key.clone(), finally_given);
            change.values.insert(key.clone(), Some(text.clone()));
        }

        // Take back each setting that has left the values, unless somebody else has changed it since,
        // or taking it back would harm the records.
        for (key, given) in &self.given {
            if wanted.is_some_and(|wanted| wanted.contains_key(key)) {
                continue;
            }
            if current.get(key).is_some_and(|present| given.values.contains(present)) {
                // Try taking it back, and compare the settings with and without it.
                let with = change.applied_to(current);
                change.values.insert(key.clone(), given.before.clone());
                if !is_harmless(key, &with, &change.applied_to(current), defaults) {
                    change.values.remove(key);
                    change.kept.push(key.clone());
                    continue;
                }
            }
            change.after.given.remove(key);
        }
        change
    }
}

/// Whether it is harmless to take back the setting `key` of a topic. `with` are the topic's
/// settings before that, and `without` those after it.
///
/// It is harmless if the topic retains and protects its records at least as well as before. A change
/// of retention counts as harmful unless the brokers' `defaults` are known.
pub(super) fn is_harmless(
    key: &str,
    with: &Settings,
    without: &Settings,
    defaults: Option<&Config>,
) -> bool {
    // Applies `rule` to the effective configurations before and after.
    let holds = |rule: fn(&LogConfig, &LogConfig) -> bool| {
        defaults.is_some_and(|config| {
            rule(&LogConfig::lenient(config, with), &LogConfig::lenient(config, without))
        })
    };
    match key {
        // A negative limit is no limit. The cast to unsigned makes it the largest.
        "retention.ms" => {
            holds(|old, new| new.retention_ms.cast_unsigned() >= old.retention_ms.cast_unsigned())
        }
        "retention.bytes" => holds(|old, new| {
            new.retention_bytes.cast_unsigned() >= old.retention_bytes.cast_unsigned()
        }),
        "delete.retention.ms" => {
            holds(|old, new| !new.compact || new.delete_retention_ms >= old.delete_retention_ms)
        }
        "min.compaction.lag.ms" => {
            holds(|old, new| !new.compact || new.min_compaction_lag_ms >= old.min_compaction_lag_ms)
        }
        // The new policy must not begin to delete or to compact.
        "cleanup.policy" => {
            holds(|old, new| (old.delete || !new.delete) && (old.compact || !new.compact))
        }
        // Masks hide fields of records from some readers. The strategy selects the schemas that mark
        // these fields, so it matters only in a masked topic.
        _ if key.ends_with(".subject.name.strategy") => !with.contains_key("masked.tags"),
        // This setting lists all that readers of masked records get, and the rest is masked. It is
        // never taken back.
        masks::EXCEPT => false,
        _ if LASTING.contains(&key) || masks::DETAILS.contains(&key) => {
            // These settings protect records, say where they are stored, or say how they are
            // masked. Such a setting may go only if it is switched off anyway.
            with.get(key).is_some_and(|value| matches!(&**value, "" | "false" | "none"))
        }
        // Any other setting may be taken back, with one exception. `UNMASKED_TAGS` lists masked
        // fields that the topic's Iceberg table gets in clear. Deleting it is harmless, but
        // returning to an earlier value could reveal fields.
        _ => key != tables::UNMASKED_TAGS || !without.contains_key(key),
    }
}
