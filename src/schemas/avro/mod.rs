//! Avro, by the rules of Apache Avro's Java library, which Confluent's registry uses.
//!
//! This file has the model. `parse` builds it and `defaults` checks it, `print` gives its texts, `compare` has the
//! rules of schema resolution, and `decode` and `encode` turn records into JSON and back. `logical` has dates and
//! decimals. `mask` hides tagged fields.
//!
//! The crate apache-avro is not used: it cannot print Java's text, has no lenient mode for stored schemas, and lets a
//! payload decide how deep its decoder recurses.
//!
//! Invariants: every `Id` is an index of `AvroSchema::types`, a full name has one `Id`, and no union holds a union.

mod compare;
mod decode;
mod defaults;
mod encode;
pub(crate) mod logical;
pub(crate) mod mask;
mod parse;
mod print;
mod sample;
#[cfg(test)]
mod tests;
mod typed;

use std::collections::{HashMap, HashSet};

use crate::document::Json;
use crate::given::Given;
use crate::spelling::Rounded;
use crate::{Incompatibility, Reference, SchemaError, Strictness};
use logical::Logical;
use print::Style;

/// The index of a type in `AvroSchema::types`.
type Id = usize;
/// The attributes that Avro does not define, in their order.
type Properties = Vec<(String, Json)>;

#[derive(Debug)]
pub(super) struct AvroSchema {
    types: Vec<Type>,
    root: Id,
    /// The top-level types of the referenced schemas. The canonical text prints only their names.
    referenced: HashSet<Id>,
    canonical: String,
    has_decimal: bool,
}

#[derive(Debug)]
struct Type {
    kind: Kind,
    /// The name; only records, enums and fixed types have one.
    name: Option<Box<Name>>,
    properties: Properties,
    logical: Option<Logical>,
}

#[derive(Debug)]
enum Kind {
    Primitive(Primitive),
    Array(Id),
    Map(Id),
    Union(Vec<Id>),
    Record(Box<Record>),
    Enum(Box<Enum>),
    Fixed(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Primitive {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
}

#[derive(Debug)]
struct Name {
    full: String,
    doc: Option<String>,
    /// The aliases, as fully qualified names.
    aliases: Vec<String>,
}

#[derive(Debug)]
struct Record {
    is_error: bool,
    fields: Vec<Field>,
    /// The index in `fields` of each field, by its name.
    positions: HashMap<String, usize>,
}

#[derive(Debug)]
struct Field {
    name: String,
    id: Id,
    doc: Option<String>,
    default: Option<Json>,
    /// The field's sort order; `None` is ascending.
    order: Option<&'static str>,
    aliases: Vec<String>,
    properties: Properties,
}

#[derive(Debug)]
struct Enum {
    symbols: Vec<String>,
    positions: HashMap<String, usize>,
    default: Option<String>,
}

impl Primitive {
    /// The primitives and their names, in variant order. One without attributes has its position here as its `Id`.
    const ALL: [(Self, &str); 8] = [
        (Self::Null, "null"),
        (Self::Boolean, "boolean"),
        (Self::Int, "int"),
        (Self::Long, "long"),
        (Self::Float, "float"),
        (Self::Double, "double"),
        (Self::Bytes, "bytes"),
        (Self::String, "string"),
    ];

    fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .find(|(_, primitive_name)| *primitive_name == name)
            .map(|(primitive, _)| *primitive)
    }
}

impl Type {
    fn plain(kind: Kind) -> Self {
        Self { kind, name: None, properties: Vec::new(), logical: None }
    }

    fn keyword(&self) -> &'static str {
        match &self.kind {
            Kind::Primitive(primitive) => Primitive::ALL[*primitive as usize].1,
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
            Kind::Union(_) => "union",
            Kind::Record(_) => "record",
            Kind::Enum(_) => "enum",
            Kind::Fixed(_) => "fixed",
        }
    }

    /// The name of this type as a branch of a union.
    fn label(&self) -> &str {
        self.name.as_ref().map_or(self.keyword(), |name| &name.full)
    }

    fn is(&self, primitive: Primitive) -> bool {
        matches!(self.kind, Kind::Primitive(actual) if actual == primitive)
    }
}

impl Record {
    fn field(&self, name: &str) -> Option<&Field> {
        self.positions.get(name).map(|position| &self.fields[*position])
    }
}

/// The namespace, which may be empty, and the simple name.
fn split_name(full: &str) -> (&str, &str) {
    full.rsplit_once('.').unwrap_or(("", full))
}

impl AvroSchema {
    pub(super) fn parse(
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        let mut schema = parse::parse(text, references, strictness)?;
        schema.has_decimal =
            schema.types.iter().any(|it| matches!(it.logical, Some(Logical::Decimal { .. })));
        if strictness == Strictness::Strict {
            defaults::check(&schema.types)?;
        }
        // Printing moves types to their first use, so a text can become deeper than the one that was read.
        if !references.is_empty() {
            print::print(&schema, Style::Resolved)?;
        }
        schema.canonical = print::print(&schema, Style::Canonical)?;
        // The canonical text gets stored, so it must be parsable again.
        if strictness == Strictness::Strict && schema.canonical != text {
            parse::parse(&schema.canonical, references, Strictness::Lenient)?;
        }
        Ok(schema)
    }

    pub(super) fn canonical(&self) -> &str {
        &self.canonical
    }

    pub(super) fn normalized(&self) -> String {
        print::print(self, Style::Normalized).expect("it is as deep as the canonical text")
    }

    /// The schema text with the referenced types inlined.
    pub(super) fn resolved(&self) -> String {
        print::print(self, Style::Resolved).expect("the parser has printed it once")
    }

    pub(super) fn record_name(&self) -> Option<String> {
        let root = &self.types[self.root];
        matches!(root.kind, Kind::Record(_)).then(|| root.label().to_owned())
    }

    pub(super) fn has_top_level_field(&self, name: &str) -> bool {
        matches!(&self.types[self.root].kind, Kind::Record(record) if record.field(name).is_some())
    }

    pub(super) fn incompatibilities(&self, writer: &Self) -> Vec<Incompatibility> {
        compare::compare(self, writer)
    }

    pub(super) const fn has_decimal(&self) -> bool {
        self.has_decimal
    }

    pub(super) fn encode(
        &self,
        value: &Given<'_>,
        rounded: &Rounded,
        out: &mut Vec<u8>,
    ) -> Result<(), SchemaError> {
        encode::encode(self, value, rounded, out)
    }

    /// Whether the whole schema is `bytes`. Confluent's serializers write such a record without a length.
    fn is_bare_bytes(&self) -> bool {
        self.types[self.root].is(Primitive::Bytes)
    }
}
