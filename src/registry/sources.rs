//! Comparisons with the registry from which a topic's records come, by a mirror or from a backup.
//!
//! Such records have the other registry's ids. A mask may trust an id only if it means the same schema here, and if no
//! version with tags is missing. A mirror's sync stores its [`Comparison`] in the registry's topic, so that all brokers
//! have it, also when the source is gone.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::content::Version;
use crate::fault::Fault;
use crate::json::{self, Object};
use crate::names;
use crate::records::required;
use crate::request::Request;
use crate::state::State;
use vltava_schemas::catalog::escaped;
use vltava_schemas::framing::show_guid;

/// With more missing versions no id is trusted: their list must fit into one record.
const MISSING_MAX: usize = 2_000;

/// For each subject, a line for each version and alias that decides which of its fields are masked.
pub type Fingerprints = BTreeMap<String, BTreeSet<String>>;

/// A version of the source that could not be stored here.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Missing {
    pub(super) subject: String,
    number: i32,
    pub(super) id: i32,
    guid: String,
    /// Whether it may change the masks of other versions: it has tags or references, or is referenced.
    pub(super) affects_others: bool,
}

impl Missing {
    pub(super) fn matches(&self, version: &Version) -> bool {
        version.id == self.id && show_guid(&version.guid) == self.guid
    }

    pub(super) fn has_arrived(&self, state: &State) -> bool {
        state.version(&self.subject, self.number, true).is_some_and(|version| self.matches(version))
    }
}

/// How this registry differs from that of a source cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Comparison {
    /// The source's highest id in each context. It may have given a higher one to any schema since.
    pub(super) highest_ids: BTreeMap<String, i32>,
    pub(super) missing: BTreeSet<Missing>,
    /// Whether more than `MISSING_MAX` versions were missing, so that `missing` is incomplete.
    pub(super) is_cut_off: bool,
}

impl Comparison {
    pub(super) fn read(value: &Object) -> Result<Self, Fault> {
        let is_cut_off = json::flag(value, "cutOff")?.unwrap_or(false);
        let mut comparison = Self { is_cut_off, ..Self::default() };
        if let Some(ids) = json::object(value, "highestIds")? {
            for context in ids.keys() {
                comparison.highest_ids.insert(context.clone(), required(ids, context)?);
            }
        }
        for entry in json::objects(value, "missing")? {
            comparison.missing.insert(Missing {
                subject: json::text(entry, "subject")?.unwrap_or_default(),
                number: required(entry, "version")?,
                id: required(entry, "id")?,
                guid: json::text(entry, "guid")?.unwrap_or_default(),
                affects_others: json::flag(entry, "affectsOthers")?.unwrap_or(true),
            });
        }
        Ok(comparison)
    }

    pub(super) fn to_json(&self) -> Value {
        let missing = self.missing.iter().map(|missing| {
            json!({"subject": missing.subject, "version": missing.number, "id": missing.id, "guid": missing.guid, "affectsOthers": missing.affects_others})
        });
        json!({"highestIds": self.highest_ids, "missing": missing.collect::<Value>(), "cutOff": self.is_cut_off})
    }

    /// Merges this comparison with the one that `state` has stored for `cluster`. A version stays
    /// missing when the source deletes it, because its records are still here.
    pub(super) fn merged(mut self, state: &State, cluster: &str) -> Self {
        if let Some(stored) = state.comparisons.get(cluster) {
            self.missing.extend(stored.missing.clone());
        }
        self.missing.retain(|missing| !missing.has_arrived(state));
        self.is_cut_off |= self.missing.len() > MISSING_MAX;
        Self { missing: self.missing.into_iter().take(MISSING_MAX).collect(), ..self }
    }
}

impl State {
    /// Lists the versions of this registry, which is that of the source `cluster`, that the
    /// registry `other` lacks. Returns the request that stores this list in `other`, or `None` if
    /// `other` has the same list already.
    pub fn comparison_for(&self, other: &Self, cluster: &str) -> Option<Request> {
        let mut referenced = BTreeSet::new();
        for version in self.all() {
            for reference in &version.content.references {
                referenced.insert((reference.subject_from(&version.subject), reference.version));
            }
        }

        // A version with another id or guid under the same number counts as missing too.
        let lacks = |version: &Version| {
            let with_deleted = true;
            let theirs = other.version(&version.subject, version.number, with_deleted);
            theirs.is_none_or(|theirs| (theirs.id, theirs.guid) != (version.id, version.guid))
        };
        let missing = self.all().filter(|version| lacks(version)).map(|version| Missing {
            subject: version.subject.to_string(),
            number: version.number,
            id: version.id,
            guid: show_guid(&version.guid),
            // Whether its absence may change which fields are masked in other versions.
            affects_others: version.content.mentions_tags()
                || !version.content.references.is_empty()
                || referenced.contains(&(version.subject.to_string(), version.number)),
        });

        let highest_ids = self.highest_ids.clone().into_iter().collect();
        // `merged` keeps what the stored list has and `other` still lacks, even if the source has
        // deleted it since: records with that id are still there.
        let new = Comparison { highest_ids, missing: missing.collect(), is_cut_off: false }
            .merged(other, cluster);
        if other.comparisons.get(cluster).is_some_and(|old| **old == new) {
            return None;
        }
        let target = format!("/copies/{}", escaped(cluster));
        Some(Request::new("PUT", &target, new.to_json().to_string().into_bytes()))
    }

    /// Returns each subject and alias that `is_wanted` picks by its name without the context,
    /// together with the versions whose tags apply to it.
    fn tag_sources<'a>(
        &'a self,
        is_wanted: &'a dyn Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&'a str, Vec<&'a Version>)> {
        self.subject_and_alias_names().filter(|name| is_wanted(names::split(name).1)).map(|name| {
            let subjects =
                self.with_references(vec![name.to_owned(), self.unaliased(name.to_owned())]);
            (
                name,
                subjects
                    .iter()
                    .flat_map(|subject| self.versions(subject))
                    .map(|version| &**version)
                    .collect(),
            )
        })
    }

    /// The fingerprints of the subjects that `is_wanted` picks by their names without contexts.
    pub fn fingerprints(&self, is_wanted: &dyn Fn(&str) -> bool) -> Fingerprints {
        let mut fingerprints = Fingerprints::new();
        for (name, versions) in self.tag_sources(is_wanted) {
            let lines = versions.iter().map(|Version { subject, number, id, guid, .. }| {
                format!(
                    "version {number} of '{subject}' with the id {id} and the guid {}",
                    show_guid(guid)
                )
            });
            let entry = fingerprints.entry(names::split(name).1.to_owned()).or_default();
            entry.extend(lines);
            let to = self.unaliased(name.to_owned());
            if to != name {
                entry.insert(format!("the alias '{name}' of '{to}'"));
            }
        }
        fingerprints
    }

    /// The versions of mirrors' sources that have not arrived here, for the subjects that
    /// `is_wanted` picks as in [`Self::fingerprints`]. No registry has these lines among its own.
    pub fn uncopied(&self, is_wanted: &dyn Fn(&str) -> bool) -> Fingerprints {
        let mut uncopied = Fingerprints::new();
        let mut add = |name: &str, line: String| {
            uncopied.entry(names::split(name).1.to_owned()).or_default().insert(line);
        };
        let families: Vec<_> = self.tag_sources(is_wanted).collect();

        for (cluster, comparison) in self.comparisons.iter() {
            if comparison.is_cut_off {
                for (name, _) in &families {
                    add(name, format!("thousands of schemas of the mirrored cluster {cluster}"));
                }
            }
            for missing in comparison.missing.iter().filter(|missing| !missing.has_arrived(self)) {
                let Missing { subject, number, id, .. } = missing;
                let line = format!(
                    "version {number} of '{subject}', which has the id {id} in the mirrored cluster {cluster}"
                );
                if is_wanted(names::split(subject).1) {
                    add(subject, line.clone());
                }
                for (name, versions) in &families {
                    if versions.iter().any(|version| *version.subject == **subject) {
                        add(name, line.clone());
                    }
                }
            }
        }
        uncopied
    }

    /// Returns those lines of another registry's fingerprints that this registry lacks.
    pub fn lacking(&self, mut theirs: Fingerprints) -> Fingerprints {
        let ours = self.fingerprints(&|name| theirs.contains_key(name));
        theirs.retain(|name, lines| {
            lines.retain(|line| ours.get(name).is_none_or(|ours| !ours.contains(line)));
            !lines.is_empty()
        });
        theirs
    }

    /// The subjects, without their contexts, whose records may have tagged fields.
    pub fn tagged_subjects(&self) -> BTreeSet<&str> {
        self.tag_sources(&|_| true)
            .filter(|(_, versions)| versions.iter().any(|version| version.content.mentions_tags()))
            .map(|(name, _)| names::split(name).1)
            .collect()
    }
}
