//! Compares the properties of two objects and the items of two arrays.
//!
//! Much depends on the content model: the rule for a property or an item that has no schema of its own. An open model
//! allows any value there, a closed one none, and a partially open one the values of a schema.

use super::JsonSchema;
use super::compare::Judge;
use super::model::{Additional, Array, Id, Kind, Object, Rest};
use crate::Policy;
use crate::mismatch::short;

enum Model {
    Open,
    Partial(Id),
    Closed,
}

/// A keyword for additional properties or items, with the error kinds for a reader that forbids them, and for one that
/// restricts them.
struct RestKinds(&'static str, &'static str, &'static str);

const OBJECT_REST_KINDS: [RestKinds; 2] = [
    RestKinds(
        "/additionalProperties",
        "ADDITIONAL_PROPERTIES_REMOVED",
        "ADDITIONAL_PROPERTIES_NARROWED",
    ),
    RestKinds(
        "/unevaluatedProperties",
        "UNEVALUATED_PROPERTIES_REMOVED",
        "UNEVALUATED_PROPERTIES_NARROWED",
    ),
];
const ARRAY_REST_KINDS: [RestKinds; 2] = [
    RestKinds("/additionalItems", "ADDITIONAL_ITEMS_REMOVED", "ADDITIONAL_ITEMS_NARROWED"),
    RestKinds("/unevaluatedItems", "UNEVALUATED_ITEMS_REMOVED", "UNEVALUATED_ITEMS_NARROWED"),
];

/// The changes that the policy LENIENT allows.
pub(super) const LENIENTLY_ALLOWED: [&str; 9] = [
    "ADDITIONAL_PROPERTIES_NARROWED",
    "ADDITIONAL_PROPERTIES_REMOVED",
    "UNEVALUATED_PROPERTIES_NARROWED",
    "UNEVALUATED_PROPERTIES_REMOVED",
    "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
    "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL",
    "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
    "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
];

/// The content model that `additionalProperties` or `additionalItems` gives, or else the matching
/// `unevaluated…` keyword.
fn model(schema: &JsonSchema, rest: Rest) -> Model {
    let unevaluated = rest.unevaluated.map(|id| (id, schema.kind(id)));
    match (rest.additional, unevaluated) {
        (Additional::Schema(id), _) => Model::Partial(id),
        (Additional::False, _) | (_, Some((_, Kind::Never))) => Model::Closed,
        (_, None | Some((_, Kind::Any))) => Model::Open,
        (_, Some((id, _))) => Model::Partial(id),
    }
}

impl Judge<'_> {
    /// Records an incompatibility, unless the policy is LENIENT and allows its kind.
    fn refuse_unless_lenient(&mut self, kind: &'static str, path: &str) {
        if self.policy == Policy::Strict || !LENIENTLY_ALLOWED.contains(&kind) {
            self.refuse(kind, path);
        }
    }

    /// The content model for a property name. As in Confluent's registry, an object with patterns is closed to others.
    fn model_for(&mut self, schema: &JsonSchema, object: &Object, name: &str) -> Model {
        for (pattern, id) in &object.patterns {
            match schema.patterns.finds(*pattern, name, |work| self.run.spend(work)) {
                Ok(true) => return Model::Partial(*id),
                Ok(false) => {}
                Err(reason) => {
                    self.run.refuse("PATTERN_NOT_COMPARABLE", "/patternProperties", &reason);
                    break;
                }
            }
        }
        match model(schema, object.rest) {
            Model::Open if !object.patterns.is_empty() => Model::Closed,
            other => other,
        }
    }

    /// Compares two objects: their shared, added and removed properties, their dependencies, and
    /// their rules for additional properties. An added property is one that only the reader names.
    /// `refuse` records an incompatibility, and `require` demands that two nested schemas are
    /// compatible.
    pub(super) fn objects(&mut self, reader: &Object, writer: &Object) {
        for (name, id) in &reader.properties {
            self.run.spend_on_name(name);
            let is_required = reader.required.contains(name);
            let Some(written) = writer.properties.get(name) else {
                self.property_added(name, *id, is_required, writer);
                continue;
            };
            // The writer may omit the property, which is harmless if the reader has a default.
            if is_required && !writer.required.contains(name) && !self.reader.nodes[*id].has_default
            {
                self.refuse("REQUIRED_ATTRIBUTE_ADDED", &format!("/required/{}", short(name)));
            }
            self.require(*id, *written, || format!("/properties/{}", short(name)));
        }

        for (name, written) in &writer.properties {
            self.run.spend_on_name(name);
            if !reader.properties.contains_key(name) {
                self.property_removed(name, *written, reader);
            }
        }

        self.dependencies(reader, writer);
        self.check_rests(reader.rest, writer.rest, &OBJECT_REST_KINDS);
    }

    /// Checks a property that only the reader has a schema for, `id`. The writer's records may have
    /// it all the same, with any value that the writer's content model allows for that name, so
    /// `id` must accept all those values. They may also lack it, so a required property needs a
    /// default. The compatibility policy LENIENT tolerates some of these findings.
    fn property_added(&mut self, name: &str, id: Id, is_required: bool, writer: &Object) {
        let path = format!("/properties/{}", short(name));
        let has_default = self.reader.nodes[id].has_default;
        match self.model_for(self.writer, writer, name) {
            Model::Open if matches!(self.reader.kind(id), Kind::Any) => return,
            Model::Open => {
                let kind = match (is_required, has_default) {
                    (false, _) => "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                    (true, true) => "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL",
                    (true, false) => "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                };
                return self.refuse_unless_lenient(kind, &path);
            }
            Model::Partial(written) => {
                if !self.require(id, written, || path.clone()) {
                    self.refuse_unless_lenient(
                        "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                        &path,
                    );
                }
            }
            Model::Closed => {}
        }

        if is_required && !has_default {
            self.refuse("REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL", &path);
        }
    }

    /// Checks a property that only the writer has a schema for.
    fn property_removed(&mut self, name: &str, written: Id, reader: &Object) {
        let path = format!("/properties/{}", short(name));
        let kind = match self.model_for(self.reader, reader, name) {
            Model::Partial(id) if !self.require(id, written, || path.clone()) => {
                "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
            }
            Model::Closed if !matches!(self.writer.kind(written), Kind::Never) => {
                "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL"
            }
            _ => return,
        };
        self.refuse_unless_lenient(kind, &path);
    }

    /// Checks that the writer guarantees each dependency between properties that the reader
    /// demands.
    fn dependencies(&mut self, reader: &Object, writer: &Object) {
        let path = |name: &str| format!("/dependencies/{}", short(name));

        // "If this property is present, those must be too": the writer must demand at least the
        // same.
        for (name, needed) in &reader.dependent_names {
            let written = writer.dependent_names.get(name);
            // This loop only charges the work budget for the names that are compared below.
            let names = needed.iter().chain(written.into_iter().flatten()).chain([name]);
            for name in names {
                self.run.spend_on_name(name);
            }
            let kind = match written {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(written) if needed.is_subset(written) => continue,
                Some(written) if written.is_subset(needed) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            self.refuse(kind, &path(name));
        }

        // "If this property is present, the object must match that schema."
        for (name, id) in &reader.dependent_schemas {
            self.run.spend_on_name(name);
            match writer.dependent_schemas.get(name) {
                None => self.refuse("DEPENDENCY_SCHEMA_ADDED", &path(name)),
                Some(written) => _ = self.require(*id, *written, || path(name)),
            }
        }
    }

    /// Compares the rules for additional and for unevaluated properties or items. `kinds` has the
    /// paths and the error kinds for these two keywords.
    fn check_rests(&mut self, reader: Rest, writer: Rest, kinds: &[RestKinds; 2]) {
        let [additional, unevaluated] = kinds;
        let RestKinds(path, removed, narrowed) = *additional;
        match (reader.additional, writer.additional) {
            (Additional::Absent | Additional::True, _) | (_, Additional::False) => {}
            (Additional::False, _) => self.refuse_unless_lenient(removed, path),
            (Additional::Schema(id), Additional::Schema(written)) => {
                self.require(id, written, || path.to_owned());
            }
            (Additional::Schema(_), _) => self.refuse_unless_lenient(narrowed, path),
        }

        let RestKinds(path, removed, narrowed) = *unevaluated;
        let Some(id) = reader.unevaluated else { return };
        let written = writer.unevaluated.map(|id| (id, self.writer.kind(id)));
        match (self.reader.kind(id), written) {
            (_, Some((_, Kind::Never))) | (Kind::Any, Some(_)) => {}
            (Kind::Never, _) => self.refuse_unless_lenient(removed, path),
            (_, None | Some((_, Kind::Any))) => self.refuse_unless_lenient(narrowed, path),
            (_, Some((written, _))) => _ = self.require(id, written, || path.to_owned()),
        }
    }

    /// Compares two arrays: the schema of all items, each position of their tuples, the rules for
    /// additional items, and uniqueness.
    pub(super) fn arrays(&mut self, reader: &Array, writer: &Array) {
        // `require` demands that the reader's schema accepts all that the writer's does, and
        // returns whether it does. `refuse` records an incompatibility.
        match (reader.items, writer.items) {
            (Some(id), Some(written)) => _ = self.require(id, written, || "/items".to_owned()),
            (Some(_), None) => self.refuse("SCHEMA_ADDED", "/items"),
            (None, _) => {}
        }

        // A position that only one tuple has is checked against the other array's content model.
        // An item is "added" if only the reader has it, and "removed" if only the writer has it.
        let [readers, writers] =
            [reader, writer].map(|array| array.tuple.as_deref().unwrap_or_default());
        let reader_model = model(self.reader, reader.rest);
        let writer_model = model(self.writer, writer.rest);
        for position in 0..readers.len().max(writers.len()) {
            self.run.spend(1);
            let path = || format!("/items/{position}");
            let kind = match (readers.get(position).copied(), writers.get(position).copied()) {
                (Some(id), Some(written)) => {
                    self.require(id, written, path);
                    continue;
                }
                (Some(id), None) => match writer_model {
                    Model::Open if !matches!(self.reader.kind(id), Kind::Any) => {
                        "ITEM_ADDED_TO_OPEN_CONTENT_MODEL"
                    }
                    Model::Partial(written) if !self.require(id, written, path) => {
                        "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
                    }
                    _ => continue,
                },
                (None, Some(written)) => match reader_model {
                    Model::Partial(id) if !self.require(id, written, path) => {
                        "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
                    }
                    Model::Closed if !matches!(self.writer.kind(written), Kind::Never) => {
                        "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL"
                    }
                    _ => continue,
                },
                (None, None) => continue,
            };
            self.refuse(kind, &path());
        }

        self.check_rests(reader.rest, writer.rest, &ARRAY_REST_KINDS);
        if reader.is_unique && !writer.is_unique {
            self.refuse("UNIQUE_ITEMS_ADDED", "/uniqueItems");
        }
    }
}
