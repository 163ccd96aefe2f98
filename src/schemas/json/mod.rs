//! JSON Schema, drafts 4, 6, 7, 2019-09 and 2020-12, compared by the rules of Confluent's registry.
//!
//! `model` has the nodes that `load` makes of a text, with `refs` for `$ref` and `pattern` for regular expressions.
//! `compare` and `compare_contents` have the rules of compatibility, and `explain` their messages.
//! `validate` checks a value. `tags` and `mask` hide tagged properties.
//!
//! The crate jsonschema is not used: the comparer needs a model of its own in any case, and that crate is slow to build
//! and puts no bound on the work for a value.
//!
//! Invariants: every `Id` is an index of `JsonSchema::nodes`, and the target of a `Kind::Ref` is never one itself.

mod compare;
mod compare_contents;
mod explain;
mod listing;
mod load;
pub(crate) mod mask;
mod model;
mod origins;
mod pattern;
mod refs;
mod sample;
pub(crate) mod tags;
#[cfg(test)]
mod tests;
pub(crate) mod typed;
mod validate;
#[cfg(test)]
mod vector_tests;

use serde_json::Value;

use crate::document::{Comments, Fractions, Json, read_schema};
use crate::mismatch::short;
use crate::{Incompatibility, Policy, Reference, SchemaError, Strictness};
use model::{Id, Kind, Node};
use pattern::Patterns;

#[derive(Debug)]
pub(super) struct JsonSchema {
    nodes: Vec<Node>,
    root: Id,
    patterns: Patterns,
    canonical: String,
    title: Option<String>,
    /// The names of the top-level `properties`.
    fields: Vec<String>,
}

impl JsonSchema {
    /// Parses a JSON Schema and the documents that it refers to. Also keeps what a registry needs
    /// of the text: its canonical form, its title and the names of its top-level properties.
    pub(super) fn parse(
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        let json = read_schema(text, Comments::Refused)?;
        let mut documents = Vec::new();
        for reference in references {
            let document = read_schema(reference.text, Comments::Refused)
                .map_err(|error| error.in_reference(reference))?;
            documents.push((reference.name, document));
        }

        let (nodes, root, patterns) = load::load(&json, &documents, strictness)?;
        let properties = json.get("properties").and_then(Json::as_object).unwrap_or_default();
        Ok(Self {
            nodes,
            root,
            patterns,
            canonical: json.print(Fractions::Exact),
            title: json.get("title").and_then(Json::as_str).map(str::to_owned),
            fields: properties.iter().map(|(name, _)| name.clone()).collect(),
        })
    }

    pub(super) fn canonical(&self) -> &str {
        &self.canonical
    }

    pub(super) fn normalized(&self) -> String {
        let mut json =
            read_schema(&self.canonical, Comments::Refused).expect("it was printed from JSON");
        json.sort();
        json.print(Fractions::Exact)
    }

    pub(super) fn grown_bytes(&self) -> usize {
        self.patterns.spent()
    }

    pub(super) fn grown_bytes_max(&self) -> usize {
        self.patterns.budget()
    }

    pub(super) fn record_name(&self) -> Option<String> {
        self.title.clone()
    }

    pub(super) fn has_top_level_field(&self, name: &str) -> bool {
        self.fields.iter().any(|field| field == name)
    }

    pub(super) fn check_fields(&self) -> Result<(), SchemaError> {
        match self.fields.iter().find(|field| field.starts_with("$$")) {
            None => Ok(()),
            Some(field) => Err(SchemaError::invalid(format!(
                "the property \"{}\" begins with $$, which validateFields does not allow",
                short(field)
            ))),
        }
    }

    pub(super) fn incompatibilities(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        compare::compare(self, writer, policy)
    }

    pub(super) fn validate(&self, value: &Value) -> Result<(), SchemaError> {
        validate::validate(self, value)
    }

    pub(super) fn encode(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), SchemaError> {
        self.validate(value)?;
        serde_json::to_writer(out, value).map_err(|error| SchemaError::invalid(error.to_string()))
    }

    /// The node itself, or its target if it is a `$ref`.
    fn follow(&self, id: Id) -> Id {
        if let Kind::Ref(target) = self.nodes[id].kind { target } else { id }
    }

    fn kind(&self, id: Id) -> &Kind {
        &self.nodes[self.follow(id)].kind
    }
}
