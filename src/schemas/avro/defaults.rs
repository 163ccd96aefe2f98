//! Checks that the default of each field has the field's type, as closely as Java checks it.

use std::collections::HashMap;

use super::{Id, Kind, Primitive, Type};
use crate::SchemaError;
use crate::document::{Fractions, Json};
use crate::limits::VALUE_DEPTH_MAX;
use crate::mismatch::short;

/// The work limit for checking defaults. A record's default includes those of its fields, so a small schema can
/// describe a huge value.
const STEPS_MAX: usize = 2_000_000;

/// Fails for the first field of any record in `types` whose default does not fit its type.
pub(super) fn check(types: &[Type]) -> Result<(), SchemaError> {
    let mut checker = Checker { types, steps: 0 };
    for owner in types {
        let Kind::Record(record) = &owner.kind else { continue };
        for field in &record.fields {
            let Some(default) = &field.default else { continue };
            let problem = match checker.fits(field.id, default, 0) {
                Some(true) => continue,
                Some(false) => format!(
                    "is {}, which does not fit its type {}",
                    short(&default.print(Fractions::Double)),
                    short(types[field.id].label())
                ),
                None => "is too large, or contains itself".to_owned(),
            };
            let field = short(&field.name);
            let owner = short(owner.label());
            return Err(SchemaError::invalid(format!(
                "the default of the field \"{field}\" of {owner} {problem}"
            )));
        }
    }
    Ok(())
}

struct Checker<'a> {
    types: &'a [Type],
    steps: usize,
}

impl Checker<'_> {
    /// Whether the default `value` matches the type `id`; `None` if a work or depth limit is reached.
    fn fits(&mut self, id: Id, value: &Json, depth: usize) -> Option<bool> {
        self.steps += 1;
        if self.steps > STEPS_MAX || depth > VALUE_DEPTH_MAX {
            return None;
        }

        let types = self.types;
        match (&types[id].kind, value) {
            (Kind::Primitive(primitive), _) => Some(is_primitive(*primitive, value)),
            // Java checks neither that the text is a symbol of the enum, nor the size of a fixed.
            (Kind::Enum(_) | Kind::Fixed(_), Json::String(_)) => Some(true),
            (Kind::Array(id), Json::Array(items)) => {
                let parts = items.iter().map(|item| (*id, Some(item)));
                self.all_fit(parts, depth)
            }
            (Kind::Map(id), Json::Object(entries)) => {
                let parts = entries.iter().map(|(_, value)| (*id, Some(value)));
                self.all_fit(parts, depth)
            }
            (Kind::Record(record), Json::Object(entries)) => {
                // Looking up the keys counts as work too: one step each, and one more per 32 bytes.
                self.steps += entries.iter().map(|(key, _)| 1 + key.len() / 32).sum::<usize>();
                let given: HashMap<usize, &Json> = entries
                    .iter()
                    .filter_map(|(key, value)| Some((*record.positions.get(key)?, value)))
                    .collect();
                // A field that the value lacks takes its own default.
                let fields = record.fields.iter().enumerate().map(|(position, field)| {
                    (field.id, given.get(&position).copied().or(field.default.as_ref()))
                });
                self.all_fit(fields, depth)
            }
            (Kind::Union(branches), _) => {
                // As in Java, the default may fit any branch, not only the first.
                for branch in branches {
                    if self.fits(*branch, value, depth)? {
                        return Some(true);
                    }
                }
                Some(false)
            }
            _ => Some(false),
        }
    }

    /// Whether each of `parts` has a value that fits its type; `None` if a limit is reached.
    fn all_fit<'v>(
        &mut self,
        parts: impl Iterator<Item = (Id, Option<&'v Json>)>,
        depth: usize,
    ) -> Option<bool> {
        for (id, value) in parts {
            let Some(value) = value else { return Some(false) };
            if !self.fits(id, value, depth + 1)? {
                return Some(false);
            }
        }
        Some(true)
    }
}

fn is_primitive(primitive: Primitive, value: &Json) -> bool {
    match (primitive, value) {
        (Primitive::Null, Json::Null)
        | (Primitive::Boolean, Json::Bool(_))
        | (Primitive::Float | Primitive::Double, Json::Number(_))
        | (Primitive::Bytes | Primitive::String, Json::String(_)) => true,
        (Primitive::Float | Primitive::Double, Json::String(text)) => {
            ["NaN", "Infinity", "-Infinity"].contains(&text.as_str())
        }
        (Primitive::Int, _) => value.as_integer::<i32>().is_some(),
        (Primitive::Long, _) => value.as_integer::<i64>().is_some(),
        _ => false,
    }
}
