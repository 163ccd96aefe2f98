//! Decides which settings of a topic the Helm chart and `apply` take back when they are removed from
//! the *declaration*: the chart's values, or the files of `apply`. Pure.
//!
//! Removing a line never deletes or unmasks records: such a setting stays until the declaration gives
//! it another value.
//!
//! [`Overrides`] records which settings were *given* to a topic, and what each replaced. A topic is
//! *adopted* if it existed, with other settings, before the declaration named it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Settings;
use vltava_config::{Config, LogConfig, keys, parse_value};
use vltava_metadata::{masks, tables};

/// The settings that protect records, or say where they are.
const PROTECTING: [&str; 4] =
    ["diskless.enable", "encryption.key", "masked.tags", "remote.storage.enable"];

/// Stands in the record for a given value that must not be stored, and matches any value.
const WITHHELD: &str = "${…}";

/// The settings that a topic can get only when it exists.
pub(crate) const LATE: [&str; 2] = [masks::SECRET, tables::UNMASKED_TAGS];

/// The settings that the chart or `apply` has given to one topic, and what they replaced.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overrides {
    /// Whether the topic was there with other settings before the declaration named it.
    is_adopted: bool,
    given: BTreeMap<String, Given>,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
struct Given {
    /// The value that the topic itself had before.
    before: Option<String>,
    /// The given values that the topic may have now. There are several after an interrupted run.
    values: BTreeSet<String>,
}

/// The way from a topic's present settings to the wanted ones.
#[derive(Debug, Default)]
pub(crate) struct Change {
    /// The settings to set, and without a value those to delete.
    pub(crate) values: BTreeMap<String, Option<String>>,
    /// The settings that stay although they have left the declaration.
    pub(crate) kept: Vec<String>,
    /// The record to write before the change, and the one for after it.
    pub(crate) during: Overrides,
    pub(crate) after: Overrides,
}

impl Change {
    /// Sets `key` to its declared value `text`, and notes that in both records.
    fn give(&mut self, key: &str, text: &str, current: &Settings) {
        self.values.insert(key.to_owned(), Some(text.to_owned()));

        // The topic's former value is noted only the first time that the setting is given.
        let value = normalized(key, text);
        let given = self.during.given.entry(key.to_owned()).or_insert_with(|| {
            let before = current.get(key).filter(|present| **present != value).cloned();
            Given { before, values: BTreeSet::new() }
        });

        // If the change is interrupted, the topic may have an earlier given value or the new one.
        given.values.insert(value.clone());
        let once_made = Given { before: given.before.clone(), values: [value].into() };
        self.after.given.insert(key.to_owned(), once_made);
    }

    /// Returns `key`, which has left the declaration, to the value that it had before it was `given`.
    /// The setting stays if somebody else has changed it since, or if its return would harm records.
    fn take_back(
        &mut self,
        key: &str,
        given: &Given,
        current: &Settings,
        defaults: Option<&Config>,
    ) {
        let has_given_value = current.get(key).is_some_and(|present| {
            given.values.contains(present) || given.values.contains(WITHHELD)
        });
        if has_given_value {
            let old = self.applied_to(current);
            let mut new = old.clone();
            match &given.before {
                Some(value) => new.insert(key.to_owned(), value.clone()),
                None => new.remove(key),
            };
            if !is_harmless(key, &old, &new, defaults) {
                // The setting stays in the record too, so that a later run reports it again.
                self.kept.push(key.to_owned());
                return;
            }
            self.values.insert(key.to_owned(), given.before.clone());
        }
        self.after.given.remove(key);
    }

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
    /// Starts the record of a topic that exists with the settings `current`, and is newly declared.
    pub(crate) fn for_existing(current: &Settings, wanted: &Settings) -> Self {
        let is_adopted =
            wanted.iter().any(|(key, text)| current.get(key) != Some(&normalized(key, text)));
        Self { is_adopted, ..Self::default() }
    }

    /// Forgets which values the settings `keys` were given.
    pub(super) fn withhold<'a>(&mut self, keys: impl Iterator<Item = &'a String>) {
        for key in keys {
            if let Some(given) = self.given.get_mut(key) {
                given.values = [WITHHELD.to_owned()].into();
            }
        }
    }

    /// Whether the setting `key` has been given to the topic.
    pub(super) fn has_given(&self, key: &str) -> bool {
        self.given.contains_key(key)
    }

    /// Works out how to get from a topic's own settings, `current`, to the `declared` ones. `defaults`
    /// is the brokers' configuration, if it is known.
    ///
    /// If `declared` is `None`, the whole topic has left the declaration. An adopted topic then gets
    /// its former settings back. Any other topic has no former settings, and stays as it is.
    pub(crate) fn change(
        &self,
        current: &Settings,
        declared: Option<&Settings>,
        defaults: Option<&Config>,
    ) -> Change {
        let mut change = Change { during: self.clone(), after: self.clone(), ..Change::default() };
        if declared.is_none() && !self.is_adopted {
            return change;
        }

        for (key, text) in declared.into_iter().flatten() {
            change.give(key, text, current);
        }
        for (key, given) in &self.given {
            let is_declared = declared.is_some_and(|declared| declared.contains_key(key));
            if !is_declared {
                change.take_back(key, given, current, defaults);
            }
        }
        change
    }
}

/// Whether a topic retains and protects its records at least as well when its setting `key` changes.
/// `old` and `new` are all of the topic's own settings before and after that.
///
/// A change of retention counts as harmful unless the brokers' `defaults` are known.
pub(super) fn is_harmless(
    key: &str,
    old: &Settings,
    new: &Settings,
    defaults: Option<&Config>,
) -> bool {
    // Applies `test` to the effective configurations, in which the defaults fill the gaps.
    let holds = |test: fn(&LogConfig, &LogConfig) -> bool| {
        defaults.is_some_and(|config| {
            test(&LogConfig::lenient(config, old), &LogConfig::lenient(config, new))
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
        _ if key.ends_with(".subject.name.strategy") => !old.contains_key("masked.tags"),
        // `masked.except` lists the only fields that are not masked. Without it, more would show.
        masks::EXCEPT => false,
        // These settings protect records, say where they are stored, or say how they are masked.
        // Such a setting may go only if it is switched off anyway.
        _ if PROTECTING.contains(&key) || masks::DETAILS.contains(&key) => {
            old.get(key).is_some_and(|value| matches!(&**value, "" | "false" | "none"))
        }
        // This lists the masked fields that the topic's Iceberg table gets in clear. Deleting it hides
        // more, but returning to an earlier value could reveal fields.
        tables::UNMASKED_TAGS => !new.contains_key(key),
        _ => true,
    }
}
