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
    pub(super) fn is(&self, version: &Version) -> bool {
        version.id == self.id && show_guid(&version.guid) == self.guid
    }

    pub(super) fn has_arrived(&self, state: &State) -> bool {
        state.version(&self.subject, self.number, true).is_some_and(|version| self.is(version))
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Comparison {
    /// The source's highest id in each context. It may have given a higher one to any schema since.
    pub(super) highest_ids: BTreeMap<String, i32>,
    pub(super) missing: BTreeSet<Missing>,
    pub(super) is_cut_off: bool,
}

impl Comparison {
    pub(super) fn read(value: &Object) -> Result<Self, Fault> {
        let is_cut_off = json::flag(value, "cutOff")?.unwrap_or(false);
        let mut read = Self { is_cut_off, ..Self::default() };
        if let Some(ids) = json::object(value, "highestIds")? {
            for context in ids.keys() {
                read.highest_ids.insert(context.clone(), required(ids, context)?);
            }
        }
        for one in json::objects(value, "missing")? {
            read.missing.insert(Missing {
                subject: json::text(one, "subject")?.unwrap_or_default(),
                number: required(one, "version")?,
                id: required(one, "id")?,
                guid: json::text(one, "guid")?.unwrap_or_default(),
                affects_others: json::flag(one, "affectsOthers")?.unwrap_or(true),
            });
        }
        Ok(read)
    }

    pub(super) fn to_json(&self) -> Value {
        let missing = self.missing.iter().map(|it| {
            json!({"subject": it.subject, "version": it.number, "id": it.id, "guid": it.guid, "affectsOthers": it.affects_others})
        });
        json!({"highestIds": self.highest_ids, "missing": missing.collect::<Value>(), "cutOff": self.is_cut_off})
    }

    /// The comparison as `state` stores it. A version stays missing when the source deletes it: its records are here.
    pub(super) fn merged(mut self, state: &State, cluster: &str) -> Self {
        self.missing
            .extend(state.comparisons.get(cluster).into_iter().flat_map(|it| it.missing.clone()));
        self.missing.retain(|missing| !missing.has_arrived(state));
        self.is_cut_off |= self.missing.len() > MISSING_MAX;
        Self { missing: self.missing.into_iter().take(MISSING_MAX).collect(), ..self }
    }
}

impl State {
    /// The request that stores in `other` how it compares with this registry, that of `cluster`. None if it has that.
    pub fn comparison_for(&self, other: &Self, cluster: &str) -> Option<Request> {
        let referenced: BTreeSet<_> = self
            .all()
            .flat_map(|version| {
                version
                    .content
                    .references
                    .iter()
                    .map(|it| (it.subject_from(&version.subject), it.version))
            })
            .collect();
        let lacks = |it: &Version| {
            let known = other.version(&it.subject, it.number, true);
            known.is_none_or(|known| (known.id, known.guid) != (it.id, it.guid))
        };
        let missing = self.all().filter(|it| lacks(it)).map(|it| Missing {
            subject: it.subject.to_string(),
            number: it.number,
            id: it.id,
            guid: show_guid(&it.guid),
            affects_others: it.content.mentions_tags()
                || !it.content.references.is_empty()
                || referenced.contains(&(it.subject.to_string(), it.number)),
        });
        let highest_ids = self.highest_ids.clone().into_iter().collect();
        let new = Comparison { highest_ids, missing: missing.collect(), is_cut_off: false }
            .merged(other, cluster);
        other.comparisons.get(cluster).is_none_or(|old| **old != new).then(|| {
            Request::new(
                "PUT",
                &format!("/copies/{}", escaped(cluster)),
                new.to_json().to_string().into_bytes(),
            )
        })
    }

    /// The names of subjects and aliases that `is_wanted` picks, without their contexts, each with the versions
    /// whose tags count for it.
    fn counting<'a>(
        &'a self,
        is_wanted: &'a dyn Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&'a str, Vec<&'a Version>)> {
        let all = self.subjects().map(|it| it.0).chain(self.aliases().map(|it| it.0));
        all.filter(|name| is_wanted(names::split(name).1)).map(|name| {
            let subjects =
                self.with_references(vec![name.to_owned(), self.unaliased(name.to_owned())]);
            (name, subjects.iter().flat_map(|it| self.versions(it)).map(|it| &**it).collect())
        })
    }

    /// The fingerprints of the subjects that `is_wanted` picks by their names without contexts.
    pub fn fingerprints(&self, is_wanted: &dyn Fn(&str) -> bool) -> Fingerprints {
        let mut all = Fingerprints::new();
        for (name, versions) in self.counting(is_wanted) {
            let lines = versions.iter().map(|Version { subject, number, id, guid, .. }| {
                format!(
                    "version {number} of '{subject}' with the id {id} and the guid {}",
                    show_guid(guid)
                )
            });
            let alias = Some(self.unaliased(name.to_owned())).filter(|to| to != name);
            let lines = lines.chain(alias.map(|to| format!("the alias '{name}' of '{to}'")));
            all.entry(names::split(name).1.to_owned()).or_default().extend(lines);
        }
        all
    }

    /// Those of another registry's fingerprints that this one lacks.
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
        let tagged = self
            .counting(&|_| true)
            .filter(|(_, all)| all.iter().any(|it| it.content.mentions_tags()));
        tagged.map(|(name, _)| names::split(name).1).collect()
    }
}
