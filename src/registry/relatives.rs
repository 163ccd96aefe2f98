//! The subjects that are versions of each other, where subjects are named after records.
//!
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
    let content =
        Some(&version.content).filter(|it| it.kind == AVRO && it.text.contains("\"aliases\""));
    let schema: Value =
        content.and_then(|it| serde_json::from_str(&it.text).ok()).unwrap_or_default();
    let all = schema["aliases"].as_array().into_iter().flatten().filter_map(Value::as_str);
    all.map(|alias| simple_name(alias).to_owned()).collect()
}

/// Whether `subject` is `prefix` and the name of a record.
pub(super) fn names_record(subject: &str, prefix: &str) -> bool {
    names::split(subject)
        .1
        .strip_prefix(prefix)
        .is_some_and(|name| !name.contains('-') && !matches!(name, "key" | "value"))
}

/// `subject` and its relatives in its context, among the subjects that begin with `prefix`.
pub(super) fn of(state: &State, subject: &str, prefix: &str) -> BTreeSet<String> {
    let is_near = |name: &str| {
        names::context_of(name) == names::context_of(subject) && names_record(name, prefix)
    };
    let mut found = BTreeSet::from([subject]);
    let mut left = vec![subject];
    let mut searched = BTreeSet::new();
    while let Some(next) = left.pop() {
        let versions = state.versions(next);
        let files = versions.iter().filter(|version| version.content.kind == "PROTOBUF");
        let sharing = files.flat_map(|version| state.with_id(version.id)).map(|it| &*it.subject);
        let mut related: Vec<_> = sharing.filter(|name| is_near(name)).collect();
        related.extend(state.aliases().filter(|(_, to)| to == next).map(|(name, _)| name));
        let own = versions.iter().flat_map(|it| aliases(it)).chain([simple_name(next).to_owned()]);
        for name in own.filter(|name| searched.insert(name.clone())) {
            let is_related = |it: &Version| {
                if simple_name(&it.subject) == name {
                    // Thousands of records may be called `Value`. Only those count that can lead to a tag.
                    it.content.mentions_tags()
                        || !it.content.references.is_empty()
                        || !aliases(it).is_empty()
                } else {
                    it.content.kind == AVRO
                        && it.content.text.contains(&name)
                        && aliases(it).contains(&name)
                }
            };
            let near = state.subjects().filter(|(other, _)| is_near(other));
            related
                .extend(near.filter(|(_, all)| all.iter().any(|it| is_related(it))).map(|it| it.0));
        }
        left.extend(related.into_iter().filter(|name| found.insert(name)));
    }
    found.into_iter().map(str::to_owned).collect()
}
