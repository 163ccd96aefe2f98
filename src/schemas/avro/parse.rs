//! From the JSON of a schema and of its references to types.
//!
//! As in Java, a name may be used before its definition, and defined again if the definition is the same.

use std::collections::{HashMap, HashSet};

use super::{
    AvroSchema, Enum, Field, Id, Kind, Logical, Name, Primitive, Properties, Record, Type,
    split_name,
};
use crate::document::{Comments, Json, read_schema};
use crate::limits::{DEPTH_MAX, too_deep};
use crate::mismatch::short;
use crate::{Reference, SchemaError, Strictness};

const TYPE_KEYS: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "items", "values", "size"];
const FIELD_KEYS: [&str; 6] = ["name", "type", "doc", "default", "order", "aliases"];
/// The size limit of all uses of names together. A long namespace counts for every short name in it.
const NAME_BYTES_MAX: usize = 16_000_000;

type Parsed<T> = Result<T, SchemaError>;

/// Returns the schema without its canonical text.
pub(super) fn parse(
    text: &str,
    references: &[Reference<'_>],
    strictness: Strictness,
) -> Parsed<AvroSchema> {
    let mut parser = Parser::default();
    for (primitive, _) in Primitive::ALL {
        parser.types.push(Type::plain(Kind::Primitive(primitive)));
    }
    let mut referenced = HashSet::new();
    for reference in references {
        let id = parser.document(reference.text).map_err(|error| error.in_reference(reference))?;
        referenced.insert(id);
    }
    parser.is_strict = strictness == Strictness::Strict;
    let root = parser.document(text)?;
    Ok(AvroSchema {
        types: parser.types,
        root,
        referenced,
        canonical: String::new(),
        has_decimal: false,
    })
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    ids: HashMap<String, Id>,
    /// The names that were used and are not defined yet. Each has an empty record as its type.
    undefined: HashSet<Id>,
    name_bytes: usize,
    is_strict: bool,
}

impl Parser {
    /// Parses the text of a schema or of a reference, and returns its top-level type. All names
    /// that it uses must be defined by its end.
    fn document(&mut self, text: &str) -> Parsed<Id> {
        let root = self.schema(&read_schema(text, Comments::Allowed)?, "", 0)?;
        match self.undefined.iter().min() {
            None => Ok(root),
            Some(id) => Err(SchemaError::invalid(format!(
                "the type \"{}\" is not defined: define it, or name its schema in the references",
                short(self.types[*id].label())
            ))),
        }
    }

    fn add(&mut self, new: Type) -> Id {
        self.types.push(new);
        self.types.len() - 1
    }

    /// Parses a type in the enclosing `namespace`, and returns its id.
    fn schema(&mut self, json: &Json, namespace: &str, depth: usize) -> Parsed<Id> {
        let keyword = match json {
            Json::String(name) => return self.find(name, namespace),
            Json::Array(branches) => return self.union(branches, namespace, depth),
            _ => required(json, "a schema", "type", "a string", Json::as_str)?,
        };

        let mut name = None;
        let kind = match keyword {
            "array" | "map" | "record" | "error" if depth == DEPTH_MAX => return Err(too_deep()),
            "array" => Kind::Array(self.inner(json, "items", namespace, depth)?),
            "map" => Kind::Map(self.inner(json, "values", namespace, depth)?),
            "record" | "error" | "enum" | "fixed" => {
                let full = &name.insert(self.name(json, namespace)?).full;
                self.named(keyword, json, full, depth)?
            }
            _ => match Primitive::from_name(keyword) {
                Some(primitive) => Kind::Primitive(primitive),
                None => return self.find(keyword, namespace),
            },
        };
        self.define(json, kind, name)
    }

    /// Parses the type of an array's `items` or of a map's `values`, as `key` says.
    fn inner(&mut self, json: &Json, key: &str, namespace: &str, depth: usize) -> Parsed<Id> {
        let owner = if key == "items" { "an array" } else { "a map" };
        self.schema(required(json, owner, key, "a schema", Some)?, namespace, depth + 1)
    }

    /// Parses the definition of a record, an enum or a fixed type whose full name is `full`.
    fn named(&mut self, keyword: &str, json: &Json, full: &str, depth: usize) -> Parsed<Kind> {
        let owner = format!("the {keyword} {}", short(full));
        match keyword {
            "enum" => self.symbols(json, &owner),
            "fixed" => {
                let size = |size: &Json| usize::try_from(size.as_integer::<i32>()?).ok();
                required(json, &owner, "size", "a number of bytes", size).map(Kind::Fixed)
            }
            _ => {
                let mut fields = Vec::new();
                for field in required(json, &owner, "fields", "an array", Json::as_array)? {
                    let field_owner = format!("a field of {owner}");
                    let schema = required(field, &field_owner, "type", "a schema", Some)?;
                    let id = self.schema(schema, split_name(full).0, depth + 1)?;
                    fields.push(self.field(field, id, &field_owner)?);
                }
                let positions = positions(fields.iter().map(|field| &field.name), "field", &owner)?;
                let is_error = keyword == "error";
                Ok(Kind::Record(Box::new(Record { is_error, fields, positions })))
            }
        }
    }

    /// Parses the attributes of a field whose type is `id`. `owner` names the field in errors.
    fn field(&self, json: &Json, id: Id, owner: &str) -> Parsed<Field> {
        let name = required(json, owner, "name", "a string", Json::as_str)?;
        self.check_name(name)?;

        // The default order, ascending, is stored as `None`.
        let order = match json.get("order") {
            None => None,
            Some(order) => match order.as_str().map(str::to_ascii_lowercase).as_deref() {
                Some("ascending") => None,
                Some("descending") => Some("descending"),
                Some("ignore") => Some("ignore"),
                _ => return Err(needs(owner, "order", "ascending, descending or ignore")),
            },
        };

        let mut default = json.get("default").cloned();
        // "NaN" and "Infinity" can only be written as strings.
        if let Some(Json::String(text)) = &default
            && (self.types[id].is(Primitive::Float) || self.types[id].is(Primitive::Double))
            && let Ok(number) = text.trim().parse()
        {
            default = Some(Json::double(number));
        }

        let aliases = distinct(aliases(json)?.into_iter().map(str::to_owned));
        // Keys that Avro does not define for a field are kept as its custom properties.
        let properties = properties(json, |key| FIELD_KEYS.contains(&key));
        Ok(Field { name: name.to_owned(), id, doc: doc(json), default, order, aliases, properties })
    }

    fn symbols(&self, json: &Json, owner: &str) -> Parsed<Kind> {
        let symbols = required(json, owner, "symbols", "an array of strings", Json::as_strings)?;
        for symbol in &symbols {
            self.check_name(symbol)?;
        }
        let symbols: Vec<String> = symbols.into_iter().map(str::to_owned).collect();
        let positions = positions(symbols.iter(), "symbol", owner)?;
        let default = json.get("default").and_then(Json::as_str).map(str::to_owned);
        if default.as_ref().is_some_and(|default| !positions.contains_key(default)) {
            return Err(needs(owner, "default", "one of its symbols"));
        }
        Ok(Kind::Enum(Box::new(Enum { symbols, positions, default })))
    }

    fn union(&mut self, branches: &[Json], namespace: &str, depth: usize) -> Parsed<Id> {
        let mut ids = Vec::new();
        for branch in branches {
            if branch.as_array().is_some() {
                return Err(SchemaError::invalid("a union cannot contain a union: merge the two"));
            }
            ids.push(self.schema(branch, namespace, depth)?);
        }

        let mut labels = HashSet::new();
        if let Some(id) = ids.iter().find(|id| !labels.insert(self.types[**id].label())) {
            let label = short(self.types[*id].label());
            return Err(SchemaError::invalid(format!("a union has the type \"{label}\" twice")));
        }
        Ok(self.add(Type::plain(Kind::Union(ids))))
    }

    /// Qualifies `name` with `namespace`, unless it has a namespace already.
    fn full_name(&mut self, name: &str, namespace: &str) -> Parsed<String> {
        let (namespace, simple) = name.rsplit_once('.').unwrap_or((namespace, name));
        self.name_bytes += namespace.len() + simple.len();
        if self.name_bytes > NAME_BYTES_MAX {
            return Err(SchemaError::too_large("the full names of the types are too long"));
        }
        Ok(if namespace.is_empty() { simple.to_owned() } else { format!("{namespace}.{simple}") })
    }

    /// Parses the full name, the documentation and the aliases of a named type.
    fn name(&mut self, json: &Json, namespace: &str) -> Parsed<Box<Name>> {
        let name =
            required(json, "a record, an enum or a fixed", "name", "a string", Json::as_str)?;
        let namespace = json.get("namespace").and_then(Json::as_str).unwrap_or(namespace);
        let full = self.full_name(name, namespace)?;
        for part in full.split('.') {
            self.check_name(part)?;
        }
        if Primitive::from_name(&full).is_some() {
            return Err(SchemaError::invalid(format!("a type cannot be named \"{full}\"")));
        }

        let mut full_aliases = Vec::new();
        for alias in aliases(json)? {
            self.check_name(split_name(alias).1)?;
            full_aliases.push(self.full_name(alias, split_name(&full).0)?);
        }
        Ok(Box::new(Name { full, doc: doc(json), aliases: distinct(full_aliases.into_iter()) }))
    }

    fn check_name(&self, name: &str) -> Parsed<()> {
        let is_valid = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if is_valid || !self.is_strict {
            return Ok(());
        }
        Err(SchemaError::invalid(format!(
            "\"{}\" is not a valid name: use A-Z, a-z, 0-9 and _, and do not begin with a digit",
            short(name)
        )))
    }

    /// Resolves a type name: first in the enclosing namespace, then in the null namespace. A name
    /// that is not defined yet gets a placeholder, which its definition replaces.
    fn find(&mut self, name: &str, namespace: &str) -> Parsed<Id> {
        if let Some(primitive) = Primitive::from_name(name) {
            return Ok(primitive as Id);
        }
        let full = self.full_name(name, namespace)?;
        let defined = |name| self.ids.get(name).filter(|id| !self.undefined.contains(*id));
        if let Some(id) = defined(full.as_str()).or(defined(name)).or(self.ids.get(&full)) {
            return Ok(*id);
        }

        let record = Record { is_error: false, fields: Vec::new(), positions: HashMap::new() };
        let name = Some(Box::new(Name { full: full.clone(), doc: None, aliases: Vec::new() }));
        let placeholder = Type::plain(Kind::Record(Box::new(record)));
        let id = self.add(Type { name, ..placeholder });
        self.ids.insert(full, id);
        self.undefined.insert(id);
        Ok(id)
    }

    /// Adds a type with the further attributes in `json`. A named type replaces its placeholder, or
    /// is merged with an equal earlier definition.
    fn define(&mut self, json: &Json, kind: Kind, name: Option<Box<Name>>) -> Parsed<Id> {
        let is_enum = matches!(kind, Kind::Enum(_));
        let is_known = |key: &str| TYPE_KEYS.contains(&key) || (is_enum && key == "default");
        let logical = Logical::parse(json, &kind);
        let new = Type { kind, name, properties: properties(json, is_known), logical };
        let Some(name) = &new.name else { return Ok(self.add(new)) };

        match self.ids.get(&name.full).copied() {
            None => {
                self.ids.insert(name.full.clone(), self.types.len());
                Ok(self.add(new))
            }
            Some(id) if self.undefined.remove(&id) => {
                self.types[id] = new;
                Ok(id)
            }
            Some(id) if self.is_same(&self.types[id], &new) => Ok(id),
            Some(_) => Err(SchemaError::invalid(format!(
                "the type \"{}\" is defined twice, in different ways",
                short(&name.full)
            ))),
        }
    }

    /// Whether two uses of types are the same. Named types must be the very same definition.
    fn is_same_id(&self, a: Id, b: Id) -> bool {
        let first = &self.types[a];
        let second = &self.types[b];
        a == b || (first.name.is_none() && second.name.is_none() && self.is_same(first, second))
    }

    fn is_same_field(&self, a: &Field, b: &Field) -> bool {
        (&a.name, &a.default, a.order) == (&b.name, &b.default, b.order)
            && same_properties(&a.properties, &b.properties)
            && self.is_same_id(a.id, b.id)
    }

    /// Whether two definitions are the same but for docs and aliases.
    fn is_same(&self, a: &Type, b: &Type) -> bool {
        let same_kinds = match (&a.kind, &b.kind) {
            (Kind::Primitive(a), Kind::Primitive(b)) => a == b,
            (Kind::Array(a), Kind::Array(b)) | (Kind::Map(a), Kind::Map(b)) => {
                self.is_same_id(*a, *b)
            }
            (Kind::Union(a), Kind::Union(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| self.is_same_id(*a, *b))
            }
            (Kind::Record(a), Kind::Record(b)) => {
                a.fields.len() == b.fields.len()
                    && a.fields.iter().zip(&b.fields).all(|(a, b)| self.is_same_field(a, b))
            }
            (Kind::Enum(a), Kind::Enum(b)) => a.symbols == b.symbols,
            (Kind::Fixed(a), Kind::Fixed(b)) => a == b,
            _ => false,
        };
        same_kinds && same_properties(&a.properties, &b.properties)
    }
}

fn same_properties(a: &Properties, b: &Properties) -> bool {
    let [mut a, mut b] = [a, b].map(|properties| Json::Object(properties.clone()));
    a.sort();
    b.sort();
    a == b
}

fn needs(owner: &str, key: &str, expected: &str) -> SchemaError {
    SchemaError::invalid(format!("{owner} needs \"{key}\" to be {expected}"))
}

/// Reads the attribute `key` with `read`. If that fails, the error says that `owner` needs it to be
/// `expected`.
fn required<'a, T>(
    json: &'a Json,
    owner: &str,
    key: &str,
    expected: &str,
    read: impl FnOnce(&'a Json) -> Option<T>,
) -> Parsed<T> {
    json.get(key).and_then(read).ok_or_else(|| needs(owner, key, expected))
}

fn doc(json: &Json) -> Option<String> {
    json.get("doc").and_then(Json::as_str).map(str::to_owned)
}

fn aliases(json: &Json) -> Parsed<Vec<&str>> {
    let aliases = json.get("aliases").map_or(Some(Vec::new()), Json::as_strings);
    aliases.ok_or_else(|| SchemaError::invalid("\"aliases\" must be an array of strings"))
}

fn distinct(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = HashSet::new();
    names.filter(|name| seen.insert(name.clone())).collect()
}

fn properties(json: &Json, is_known: impl Fn(&str) -> bool) -> Properties {
    let entries = json.as_object().unwrap_or_default().iter();
    entries.filter(|(key, _)| !is_known(key)).cloned().collect()
}

/// Maps each name to its position, and refuses duplicates. `noun` and `owner` are for the error.
fn positions<'a>(
    names: impl Iterator<Item = &'a String>,
    noun: &str,
    owner: &str,
) -> Parsed<HashMap<String, usize>> {
    let mut positions = HashMap::new();
    for (position, name) in names.enumerate() {
        if positions.insert(name.clone(), position).is_some() {
            let name = short(name);
            return Err(SchemaError::invalid(format!("{owner} has the {noun} \"{name}\" twice")));
        }
    }
    Ok(positions)
}
