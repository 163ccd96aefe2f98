//! Where each schema object lies in its document, in terms that hold in the document's other versions.
//!
//! Masking needs this because a tag on a schema in one version hides its values in all versions.
//!
//! A `$ref` may point anywhere. A definition is known by its pointer and its anchors. A part of a schema is known by
//! the way to it from its definition: another version may have moved it into an `allOf`, or behind a `$ref`.

use std::collections::HashMap;
use std::sync::Arc;

use super::refs::{address, hash};
use crate::document::Json;

/// The keywords whose schemas apply to the same value, and those whose schemas apply to the items of an array.
pub(super) const SAME_VALUE: [&str; 6] = ["allOf", "anyOf", "oneOf", "if", "then", "else"];
pub(super) const ITEMS: [&str; 5] =
    ["items", "prefixItems", "additionalItems", "contains", "unevaluatedItems"];

/// The way from a schema to one of its parts.
#[derive(Clone)]
pub(super) enum Step {
    Same,
    Items,
    Property(Arc<str>),
}

#[derive(Default)]
pub(super) struct Origins<'a> {
    /// The documents and the definitions, each with a hash of one of its names.
    pub(super) named: Vec<(&'a Json, u64)>,
    /// The objects to which a dynamic reference may lead.
    pub(super) dynamic: Vec<&'a Json>,
    /// For each part of a schema, by its address: the schema that contains it, and the step from
    /// there.
    parts: HashMap<usize, (&'a Json, Step)>,
}

impl<'a> Origins<'a> {
    pub(super) fn add(&mut self, document: &'a Json, subject: &str) {
        self.definition(document, subject, hash(subject));
    }

    /// Notes `json` as a definition with the hash `name`, and the same for each item if it is a
    /// list.
    fn definition(&mut self, json: &'a Json, subject: &str, name: u64) {
        if matches!(json, Json::Object(_) | Json::Bool(true)) {
            self.named.push((json, name));
        }
        for (index, item) in json.as_array().unwrap_or_default().iter().enumerate() {
            self.definition(item, subject, hash((name, index)));
        }
        self.schema(json, subject, name);
    }

    /// Walks through the keywords of the schema `json`, and notes what a `$ref` may point to:
    ///
    /// * in `named`, the definitions and anchors, each with a hash that identifies it;
    /// * in `dynamic`, the possible targets of a dynamic reference;
    /// * in `parts`, each nested schema with its parent, and whether it describes a property, the
    ///   items, or the same value as the parent, as a branch of `allOf` does.
    ///
    /// `subject` is the document's subject in the registry. `place_hash` is a hash of the subject
    /// and of the keys that lead from the root to `json`, so it is the same in each version of the
    /// document that has a schema at that place.
    fn schema(&mut self, json: &'a Json, subject: &str, place_hash: u64) {
        for (key, value) in json.as_object().unwrap_or_default() {
            // Drafts spell this keyword differently, and a version may change its draft.
            let key = if key == "$defs" { "definitions" } else { key };
            let place_hash = hash((place_hash, key));
            let entries = value.as_object().unwrap_or_default();
            match key {
                // These hold data, not schemas.
                "default" | "examples" | "const" | "enum" => {}
                "$dynamicAnchor" | "$recursiveAnchor" => self.dynamic.push(json),
                "$anchor" | "$id" => self.named.push((json, hash((subject, key, value)))),
                "definitions" => {
                    for (key, definition) in entries {
                        self.definition(definition, subject, hash((place_hash, key)));
                    }
                }
                "properties" => {
                    for (key, part) in entries {
                        let step = Step::Property(key.as_str().into());
                        self.parts.insert(address(part), (json, step));
                        self.schema(part, subject, hash((place_hash, key)));
                    }
                }
                _ if SAME_VALUE.contains(&key) || ITEMS.contains(&key) => {
                    let step = if ITEMS.contains(&key) { Step::Items } else { Step::Same };
                    for part in value.as_array().unwrap_or(std::slice::from_ref(value)) {
                        self.parts.insert(address(part), (json, step.clone()));
                        self.schema(part, subject, place_hash);
                    }
                }
                // A `$ref` may point into any other keyword, so its value counts as a definition.
                _ => self.definition(value, subject, place_hash),
            }
        }
    }

    /// The definition of which `json` is a part, and the way from there.
    pub(super) fn way_to(&self, mut json: &'a Json) -> (&'a Json, Vec<Step>) {
        let mut steps = Vec::new();
        while let Some((outer, step)) = self.parts.get(&address(json)) {
            steps.push(step.clone());
            json = outer;
        }
        steps.reverse();
        (json, steps)
    }
}
