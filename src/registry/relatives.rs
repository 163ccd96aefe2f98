//! The subjects that are versions of each other, where subjects are named after records.
//!
//! Masking hides the fields with certain tags, and a tag in one version must count for all others.
//! That needs care under `RecordNameStrategy` and `TopicRecordNameStrategy`.
//! There a new name or namespace begins a new subject, and one file of Protobuf is registered under each of its
//! messages. Readers still take the records of one for the other, so their tags count for each other.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::content::{AVRO, Version};
use crate::names;
use crate::state::State;

fn simple_name(name: &str) -> &str {
    name.rsplit(['.', '-', ':']).next().unwrap_or(name)
}

/// The former names of an Avro record, without their namespaces.
fn aliases(version: &Version) -> Vec<String> {
    let content = &version.content;
    if content.kind != AVRO || !content.text.contains("\"aliases\"") {
        return Vec::new();
    }
    let schema: Value = serde_json::from_str(&content.text).unwrap_or_default();
    schema["aliases"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .map(|alias| simple_name(alias).to_owned())
        .collect()
}

/// Whether `subject` is `prefix` and the name of a record.
pub(super) fn names_record(subject: &str, prefix: &str) -> bool {
    names::split(subject)
        .1
        .strip_prefix(prefix)
        .is_some_and(|name| !name.contains('-') && !matches!(name, "key" | "value"))
}

/// Returns whether `version` makes its subject a relative of the records called `name`.
fn is_related(version: &Version, name: &String) -> bool {
    let content = &version.content;
    if simple_name(&version.subject) == name {
        // Thousands of records may be called `Value`. Only those count that can lead to a tag.
        content.mentions_tags() || !content.references.is_empty() || !aliases(version).is_empty()
    } else {
        content.kind == AVRO && content.text.contains(name) && aliases(version).contains(name)
    }
}

/// Returns `subject` and its relatives, direct or not, among the subjects of its context that begin
/// with `prefix`. Subjects are related if they share a Protobuf file, if one is an alias of the
/// other, or if their records have the same simple name, also as an Avro alias.
pub(super) fn find(state: &State, subject: &str, prefix: &str) -> BTreeSet<String> {
    let is_candidate = |name: &str| {
        names::context_of(name) == names::context_of(subject) && names_record(name, prefix)
    };
    let mut relatives = BTreeSet::from([subject]);
    let mut to_visit = vec![subject];
    let mut searched_names = BTreeSet::new();
    while let Some(current) = to_visit.pop() {
        // Subjects that share a Protobuf file share its id.
        let versions = state.versions(current);
        let mut related: Vec<_> = versions
            .iter()
            .filter(|version| version.content.kind == "PROTOBUF")
            .flat_map(|version| state.with_id(version.id))
            .map(|holder| &*holder.subject)
            .filter(|name| is_candidate(name))
            .collect();
        related.extend(state.aliases().filter(|(_, to)| to == current).map(|(name, _)| name));

        // Search once for each record name, since that looks at all subjects. Here `aliases` gives
        // the Avro aliases in a schema, not the aliases of subjects.
        let record_names = versions
            .iter()
            .flat_map(|version| aliases(version))
            .chain([simple_name(current).to_owned()]);
        for name in record_names {
            if !searched_names.insert(name.clone()) {
                continue;
            }
            for (other, other_versions) in state.subjects() {
                if is_candidate(other)
                    && other_versions.iter().any(|version| is_related(version, &name))
                {
                    related.push(other);
                }
            }
        }

        for name in related {
            if relatives.insert(name) {
                to_visit.push(name);
            }
        }
    }
    relatives.into_iter().map(str::to_owned).collect()
}
