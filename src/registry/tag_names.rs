//! Finds the names of the tags that a topic's schemas carry, to tell a misspelt tag from a real one. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::content::Version;
use crate::masker::MaskedTopic;
use crate::masks::Masks;
use crate::readings::Side;
use crate::state::State;

/// The tags in all versions whose tags count for the records of `topic`.
pub fn carried_tags(state: &State, topic: MaskedTopic<'_>) -> BTreeSet<String> {
    let masks = Masks::default();
    let mut tags = BTreeSet::new();
    let mut last_family = None;
    for is_key in [false, true] {
        let side = Side { masks: &masks, state, topic, is_key, origin: None };
        for subject in side.subjects() {
            for version in state.versions(&subject) {
                let family = side.family(&side.meanings(version));
                if last_family
                    .replace(family.clone())
                    .is_none_or(|last| !Arc::ptr_eq(&last, &family))
                {
                    tags.extend(family.versions().flat_map(|member| tags_of(member)));
                }
            }
        }
    }
    tags
}

/// The tags in the metadata and the text of `version`. The text is only searched, since that is
/// fast, and works for a schema that cannot be parsed.
fn tags_of(version: &Version) -> Vec<String> {
    let content = &version.content;
    let mut tags = Vec::new();
    if !content.mentions_tags() {
        return tags;
    }
    for (_, names) in content.metadata.iter().flat_map(|metadata| &metadata.tags) {
        tags.extend(names.iter().map(|name| name.trim().to_owned()));
    }
    let keyword = if content.kind == "PROTOBUF" { "tags" } else { "\"confluent:tags\"" };
    for (start, _) in content.text.match_indices(keyword) {
        let names = assigned_texts(&content.text[start + keyword.len()..]);
        tags.extend(names.into_iter().map(|name| name.trim().to_owned()));
    }
    tags
}

/// The texts of `: "a"` or `= ["a", "b"]` at the beginning of `rest`.
fn assigned_texts(rest: &str) -> Vec<&str> {
    const QUOTES: [char; 2] = ['"', '\''];
    let Some(value) = rest.trim_start().strip_prefix([':', '=']) else { return Vec::new() };
    let value = value.trim_start();
    match value.strip_prefix('[').and_then(|list| list.split(']').next()) {
        Some(list) => list.split(QUOTES).skip(1).step_by(2).collect(),
        None => {
            Vec::from_iter(value.strip_prefix(QUOTES).and_then(|text| text.split(QUOTES).next()))
        }
    }
}
