//! The text of a schema as Java's `Schema.toString` prints it: each named type is defined where it is first used.

use std::collections::HashSet;

use super::{AvroSchema, Field, Id, Kind, Logical, Name, Primitive, Properties, Type, split_name};
use crate::SchemaError;
use crate::document::{Fractions, Json, widen};
use crate::limits::{DEPTH_MAX, too_deep};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    Canonical,
    /// The types of referenced schemas are printed in full too, not only by name.
    Resolved,
    /// Attributes and aliases are sorted, and defaults have a canonical spelling.
    Normalized,
}

pub(super) fn print(schema: &AvroSchema, style: Style) -> Result<String, SchemaError> {
    let defined = if style == Style::Resolved { HashSet::new() } else { schema.referenced.clone() };
    let is_normalized = style == Style::Normalized;
    let mut printer = Printer { types: &schema.types, defined, is_normalized };
    Ok(printer.schema(schema.root, "", 0).ok_or_else(too_deep)?.print(Fractions::Double))
}

struct Printer<'a> {
    types: &'a [Type],
    /// The types that are already defined, and so are printed only by name.
    defined: HashSet<Id>,
    is_normalized: bool,
}

fn put(object: &mut Properties, key: &str, value: Option<Json>) {
    if let Some(value) = value {
        object.push((key.to_owned(), value));
    }
}

fn strings<'a>(texts: impl Iterator<Item = &'a str>) -> Json {
    Json::Array(texts.map(Json::text).collect())
}

/// The shortest way to name the type `full` within `namespace`.
fn relative<'a>(full: &'a str, namespace: &str) -> &'a str {
    let (space, simple) = split_name(full);
    let is_keyword = Primitive::from_name(simple).is_some()
        || ["record", "enum", "array", "map", "union", "fixed"].contains(&simple);
    if space == namespace && !is_keyword { simple } else { full }
}

impl Printer<'_> {
    /// Prints the type `id` within the enclosing `namespace`; `None` if it is nested too deeply.
    /// A union is printed as a list, a primitive without properties as its name, and any other type
    /// as an object.
    fn schema(&mut self, id: Id, namespace: &str, depth: usize) -> Option<Json> {
        let types = self.types;
        let avro_type = &types[id];
        // A named type is defined at its first use. Later uses have only its name.
        if avro_type.name.is_some() && !self.defined.insert(id) {
            return Some(Json::text(relative(avro_type.label(), namespace)));
        }

        // Start with the attributes `type`, `name`, `namespace` and `doc`.
        let mut object = self.head(avro_type, namespace);
        match &avro_type.kind {
            Kind::Primitive(_) if avro_type.properties.is_empty() => {
                return Some(Json::text(avro_type.keyword()));
            }
            Kind::Primitive(_) => {}
            Kind::Union(ids) => {
                let mut branches = Vec::new();
                for id in ids {
                    branches.push(self.schema(*id, namespace, depth)?);
                }
                return Some(Json::Array(branches));
            }
            Kind::Array(_) | Kind::Map(_) | Kind::Record(_) if depth == DEPTH_MAX => return None,
            Kind::Array(id) => {
                put(&mut object, "items", Some(self.schema(*id, namespace, depth + 1)?))
            }
            Kind::Map(id) => {
                put(&mut object, "values", Some(self.schema(*id, namespace, depth + 1)?))
            }
            Kind::Record(record) => {
                // The fields' types are printed relative to the record's namespace.
                let (record_namespace, _) = split_name(avro_type.label());
                let mut fields = Vec::new();
                for field in &record.fields {
                    let schema = self.schema(field.id, record_namespace, depth + 1)?;
                    fields.push(self.field(field, schema));
                }
                put(&mut object, "fields", Some(Json::Array(fields)));
            }
            Kind::Enum(enumeration) => {
                put(
                    &mut object,
                    "symbols",
                    Some(strings(enumeration.symbols.iter().map(String::as_str))),
                );
                put(&mut object, "default", enumeration.default.as_deref().map(Json::text));
            }
            Kind::Fixed(size) => put(&mut object, "size", Some(Json::Number(size.to_string()))),
        }

        object.extend(self.properties(&avro_type.properties, avro_type.logical));
        put(&mut object, "aliases", avro_type.name.as_ref().and_then(|name| self.aliases(name)));
        Some(Json::Object(object))
    }

    /// The attributes that come first in a type's definition: `type`, `name`, `namespace` and
    /// `doc`.
    fn head(&self, avro_type: &Type, namespace: &str) -> Properties {
        let is_error = matches!(&avro_type.kind, Kind::Record(record) if record.is_error);
        let keyword = if is_error && !self.is_normalized { "error" } else { avro_type.keyword() };
        let mut object = vec![("type".to_owned(), Json::text(keyword))];
        if let Some(name) = &avro_type.name {
            let (space, simple) = split_name(&name.full);
            put(&mut object, "name", Some(Json::text(simple)));
            put(&mut object, "namespace", (space != namespace).then(|| Json::text(space)));
            let doc = name.doc.as_deref().filter(|doc| !(self.is_normalized && doc.is_empty()));
            put(&mut object, "doc", doc.map(Json::text));
        }
        object
    }

    fn aliases(&self, name: &Name) -> Option<Json> {
        let namespace = split_name(&name.full).0;
        // Java drops the dot here, which moves the alias into the namespace when the text is read again.
        let aliases =
            self.in_order(&name.aliases).into_iter().map(|alias| relative(alias, namespace));
        (!name.aliases.is_empty()).then(|| strings(aliases))
    }

    fn in_order<'n>(&self, names: &'n [String]) -> Vec<&'n str> {
        let mut names: Vec<&str> = names.iter().map(String::as_str).collect();
        if self.is_normalized {
            names.sort_unstable();
        }
        names
    }

    fn field(&self, field: &Field, schema: Json) -> Json {
        let mut default = field.default.clone();
        if let Some(default) = default.as_mut()
            && self.is_normalized
        {
            self.normalize_numbers(field.id, default);
            default.sort();
        }

        let mut object = Vec::new();
        put(&mut object, "name", Some(Json::text(&field.name)));
        put(&mut object, "type", Some(schema));
        put(&mut object, "doc", field.doc.as_deref().map(Json::text));
        put(&mut object, "default", default);
        put(&mut object, "order", field.order.map(Json::text));
        let aliases = self.in_order(&field.aliases);
        if !aliases.is_empty() {
            put(&mut object, "aliases", Some(strings(aliases.into_iter())));
        }
        object.extend(self.properties(&field.properties, None));
        Json::Object(object)
    }

    /// Rewrites the numbers in a default `value` of the type `id` for the normalized text, so that
    /// equal defaults are spelled alike: the default `0` of a double becomes `0.0`.
    fn normalize_numbers(&self, id: Id, value: &mut Json) {
        let number = value.as_number().and_then(|number| number.as_f64());

        match (&self.types[id].kind, number, &mut *value) {
            (Kind::Primitive(Primitive::Double), Some(number), _) => *value = Json::double(number),
            (Kind::Primitive(Primitive::Float), Some(number), _) => {
                // Round to a float, and print only the digits that this float has.
                *value = Json::double(widen(number as f32));
            }
            // The default of a union is taken as a value of its first branch.
            (Kind::Union(ids), ..) if !ids.is_empty() => self.normalize_numbers(ids[0], value),
            (Kind::Array(id), _, Json::Array(items)) => {
                for item in items {
                    self.normalize_numbers(*id, item);
                }
            }
            (Kind::Map(id), _, Json::Object(entries)) => {
                for (_, value) in entries {
                    self.normalize_numbers(*id, value);
                }
            }
            (Kind::Record(record), _, Json::Object(entries)) => {
                for (key, value) in entries {
                    if let Some(field) = record.field(key) {
                        self.normalize_numbers(field.id, value);
                    }
                }
            }
            _ => {}
        }
    }

    /// Returns the custom attributes in the order in which they are printed. Normalization sorts
    /// them, but puts those of a logical type first.
    fn properties(&self, properties: &Properties, logical: Option<Logical>) -> Properties {
        let mut sorted = Json::Object(properties.clone());
        if self.is_normalized {
            sorted.sort();
        }
        let Json::Object(mut properties) = sorted else { return Vec::new() };

        let first: &[&str] = match logical {
            _ if !self.is_normalized => &[],
            None => &[],
            Some(Logical::Decimal { scale: 0, .. }) => &["logicalType", "precision"],
            Some(Logical::Decimal { .. }) => &["logicalType", "precision", "scale"],
            Some(_) => &["logicalType"],
        };
        properties.sort_by_key(|(key, _)| {
            first.iter().position(|name| name == key).unwrap_or(first.len())
        });
        properties
    }
}
