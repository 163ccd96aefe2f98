//! Schemas in Avro, Protobuf and JSON Schema, behind one interface: [`Schema`].
//!
//! Read this file first, then `framing` (how a record names its schema) and `limits`. Each format has a folder with a
//! parser, a printer, a comparer and a codec. Avro and JSON Schema share `document` (JSON as Java reads and prints it),
//! `comparison` (the walk over two schemas), `decimal` and `mismatch`. `spelling` keeps the digits of numbers in
//! records.
//!
//! A format has one reader of records. It writes JSON to a `printer`, or gives the cells for the columns of a table
//! (`typed`). Its encoder takes the JSON of `given`. `masking` hides tagged fields.
//!
//! Invariants:
//! * No input or output, and no clock. A reference is resolved only among the texts that the caller passes in.
//! * The canonical text is the one that Confluent's registry stores, because ids are found by its hash. Where that
//!   one is wrong, [`Schema::former_text`] has it.
//! * No schema and no payload costs more than `limits` allows, and none overflows a stack of 2 MiB.
//! * A comparison that reaches a limit is an incompatibility, never a silent "compatible".
//!
//! # Other files
//!
//! * The formats `avro/`, `protobuf/` and `json/`.
//! * `catalog/`: a registry's client.

mod avro;
mod calendar;
pub mod catalog;
mod comparison;
mod decimal;
mod document;
pub mod framing;
mod given;
mod json;
mod limits;
pub mod masking;
mod mismatch;
mod printer;
mod protobuf;
mod record_names;
mod repeats;
mod sample;
mod spelling;
#[cfg(test)]
mod tests;
pub mod typed;
mod weight;

use serde_json::Value;

use avro::AvroSchema;
use given::Given;
pub use given::Name;
use json::JsonSchema;
pub use limits::TEXT_BYTES_MAX;
pub use printer::Extent;
use printer::Style;
use protobuf::ProtobufSchema;
pub use record_names::RecordNames;
use spelling::Rounded;
pub(crate) use spelling::indented;
pub use weight::{Quoting, values_in, weight};

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Format {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Format {
    /// The format with this `schemaType`.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Avro, Self::Protobuf, Self::Json].into_iter().find(|format| format.name() == name)
    }

    /// The `schemaType` of this format.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }
}

/// A schema that another one uses.
#[derive(Clone, Copy, Debug)]
pub struct Reference<'a> {
    /// The name by which the referring schema uses this one: an Avro type, a Protobuf import, or a `$ref`.
    pub name: &'a str,
    /// The text of the referenced schema.
    pub text: &'a str,
}

/// How closely a text is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// For a new schema.
    Strict,
    /// For a stored schema, which a registry with other rules may have accepted.
    Lenient,
}

/// The registry's `compatibilityPolicy`. It only affects JSON Schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// An open object may hold any property that its schema does not name.
    #[default]
    Strict,
    /// An open object is taken to hold only the properties that its schema names.
    Lenient,
}

/// Which schema is the reader in a comparison. This decides the wording of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// The new schema reads: a backward check.
    New,
    /// The old schema reads: a forward check.
    Old,
}

/// The kind of a [`SchemaError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The text, the payload or the value is wrong.
    Invalid,
    /// The text, the payload or the value exceeds a size limit.
    TooLarge,
}

/// The reason why a schema, a payload or a value was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SchemaError {
    pub kind: ErrorKind,
    /// The reason, for people.
    pub message: String,
}

impl SchemaError {
    fn invalid(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Invalid, message: message.into() }
    }

    fn too_large(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::TooLarge, message: message.into() }
    }

    fn in_reference(self, reference: &Reference<'_>) -> Self {
        let name = mismatch::short(reference.name);
        Self { message: format!("in the reference \"{name}\": {}", self.message), ..self }
    }
}

/// Placeholders in the template of a message: for "new" or "old", whichever reads and writes, and
/// for the advice. They are Unicode's noncharacters, which are made for such use.
const READER: &str = "\u{fdd0}";
const WRITER: &str = "\u{fdd1}";
const ADVICE: &str = "\u{fdd2}";

/// One reason why a schema cannot read the data of another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// Confluent's `errorType`, such as `TYPE_MISMATCH`.
    pub kind: &'static str,
    /// The location of the incompatibility in the schema.
    pub path: String,
    template: String,
    /// The advice that replaces `ADVICE` in the message: if the new schema is the reader, and if the old one is.
    advice: [&'static str; 2],
}

impl Incompatibility {
    fn new(kind: &'static str, path: impl Into<String>, template: impl Into<String>) -> Self {
        Self { kind, path: path.into(), template: template.into(), advice: [""; 2] }
    }

    fn with_advice(self, advice: [&'static str; 2]) -> Self {
        Self { advice, ..self }
    }

    /// The message in the shape of Confluent's registry.
    pub fn message(&self, reader: Reader) -> String {
        let (reader, writer, advice) = match reader {
            Reader::New => ("new", "old", self.advice[0]),
            Reader::Old => ("old", "new", self.advice[1]),
        };
        self.template.replace(ADVICE, advice).replace(READER, reader).replace(WRITER, writer)
    }
}

/// A parsed schema, with all that it refers to.
#[derive(Debug)]
pub struct Schema(Parsed, TextBytes);

/// The size of a text together with those of its references.
type TextBytes = usize;

#[derive(Debug)]
enum Parsed {
    Avro(Box<AvroSchema>),
    Protobuf(Box<ProtobufSchema>),
    Json(Box<JsonSchema>),
}

impl Schema {
    /// Parses a schema. `references` has all schemas that it uses, directly or not, each before the
    /// first schema that uses it.
    pub fn parse(
        format: Format,
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        limits::check_texts(text, references, strictness)?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let referred: usize = references.iter().map(|reference| reference.text.len()).sum();
        let parsed = match format {
            Format::Avro => Parsed::Avro(AvroSchema::parse(text, references, strictness)?.into()),
            Format::Protobuf => {
                Parsed::Protobuf(ProtobufSchema::parse(text, references, strictness)?.into())
            }
            Format::Json => Parsed::Json(JsonSchema::parse(text, references, strictness)?.into()),
        };
        Ok(Self(parsed, text.len() + referred))
    }

    pub fn format(&self) -> Format {
        match &self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// The text that a registry stores.
    pub fn canonical(&self) -> &str {
        match &self.0 {
            Parsed::Avro(schema) => schema.canonical(),
            Parsed::Protobuf(schema) => schema.canonical(),
            Parsed::Json(schema) => schema.canonical(),
        }
    }

    /// The text that a registry stores with `normalize=true`.
    pub fn normalized(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.normalized(),
            Parsed::Protobuf(schema) => schema.normalized(),
            Parsed::Json(schema) => schema.normalized(),
        }
    }

    /// The canonical or normalised text as Confluent's registry and earlier releases store it, where that differs: in a
    /// few cases it is invalid for `protoc`, or has lost a group. Stored schemas must still be found by it.
    pub fn former_text(&self, is_normalized: bool) -> Option<String> {
        let Parsed::Protobuf(schema) = &self.0 else { return None };
        schema.former_text(is_normalized)
    }

    /// Whether the schema was given as a binary Protobuf descriptor.
    pub fn is_descriptor(&self) -> bool {
        matches!(&self.0, Parsed::Protobuf(schema) if schema.is_descriptor())
    }

    /// The normalised text of a Protobuf schema with only those parts that the registry keeps of a descriptor.
    pub fn normalized_descriptor(&self) -> Option<String> {
        let Parsed::Protobuf(schema) = &self.0 else { return None };
        schema.normalized_descriptor()
    }

    /// The text for a request with `format=`. A format that is unknown gives the canonical text.
    pub fn formatted(&self, format: &str) -> String {
        match &self.0 {
            Parsed::Avro(schema) if format.eq_ignore_ascii_case("resolved") => schema.resolved(),
            Parsed::Protobuf(schema) => schema.formatted(format),
            _ => self.canonical().to_owned(),
        }
    }

    /// The record name for the subject naming strategies that use it. Empty `indexes` mean Protobuf's first message.
    pub(crate) fn record_name(&self, indexes: &[i32]) -> Option<String> {
        match &self.0 {
            Parsed::Avro(schema) => schema.record_name(),
            Parsed::Protobuf(schema) => schema.record_name(indexes),
            Parsed::Json(schema) => schema.record_name(),
        }
    }

    /// The names of all record types in the schema.
    pub fn record_names(&self) -> RecordNames {
        let package = match &self.0 {
            Parsed::Protobuf(schema) => Some(schema.named_package()),
            _ => None,
        };
        RecordNames { format: self.format(), first: self.record_name(&[]), package }
    }

    /// The schema's peak memory since it was parsed. A short pattern can become a large automaton.
    pub(crate) fn grown_bytes(&self) -> usize {
        match &self.0 {
            Parsed::Json(schema) => schema.grown_bytes(),
            _ => 0,
        }
    }

    /// The schema's approximate memory after parsing, before patterns are compiled.
    pub fn parsed_bytes(&self) -> usize {
        1_024 + 32 * self.1
    }

    /// The limit of [`Self::grown_bytes`].
    pub(crate) fn grown_bytes_max(&self) -> usize {
        match &self.0 {
            Parsed::Json(schema) => schema.grown_bytes_max(),
            _ => 0,
        }
    }

    /// A record with all fields; for Protobuf, of the message at `indexes`. None if it would have no end.
    pub(crate) fn sample(&self, indexes: &[i32]) -> Option<Value> {
        match &self.0 {
            Parsed::Avro(schema) => schema.sample(),
            Parsed::Protobuf(schema) => schema.sample(indexes),
            Parsed::Json(schema) => schema.sample(),
        }
    }

    /// The index path of the Protobuf message with this full name.
    pub(crate) fn message_indexes(&self, full_name: &str) -> Option<Vec<i32>> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.message_indexes(full_name),
            _ => None,
        }
    }

    /// Returns the reasons why this schema cannot read all that `writer` can write; empty if it
    /// can.
    pub fn incompatibilities(&self, writer: &Self, policy: Policy) -> Vec<Incompatibility> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.incompatibilities(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => {
                reader.incompatibilities(writer)
            }
            (Parsed::Json(reader), Parsed::Json(writer)) => {
                reader.incompatibilities(writer, policy)
            }
            _ => {
                let message = "Incompatible because of different schema type";
                vec![Incompatibility::new("SCHEMA_TYPE_CHANGED", "", message)]
            }
        }
    }

    /// Whether the outermost record has this field. Used for `confluent:reserved`.
    pub fn has_top_level_field(&self, name: &str) -> bool {
        match &self.0 {
            Parsed::Avro(schema) => schema.has_top_level_field(name),
            Parsed::Protobuf(schema) => schema.has_top_level_field(name),
            Parsed::Json(schema) => schema.has_top_level_field(name),
        }
    }

    /// The further checks of `validateFields`. Avro has none: its parser checks every name.
    pub fn check_fields(&self) -> Result<(), SchemaError> {
        match &self.0 {
            Parsed::Avro(_) => Ok(()),
            Parsed::Protobuf(schema) => schema.check_fields(),
            Parsed::Json(schema) => schema.check_fields(),
        }
    }

    /// The `extent` of a payload without its prefix, as compact JSON. [`Style::Exact`] is the form of Confluent's REST
    /// proxy and console consumers.
    pub fn print(
        &self,
        indexes: &[i32],
        payload: &[u8],
        style: Style,
        extent: Extent<'_>,
    ) -> Result<String, SchemaError> {
        let capacity = if extent == Extent::Whole { 2 * payload.len() } else { 64 };
        printer::print(extent, capacity, |out| match &self.0 {
            Parsed::Avro(schema) => schema.print_record(payload, style, out),
            Parsed::Protobuf(schema) => schema.print_record(indexes, payload, out),
            // Nothing is validated: people must be able to see an invalid record.
            Parsed::Json(_) => document::print_payload(payload, out),
        })
    }

    /// A payload as JSON for people: Avro's unions have no wrapper, and its logical types are dates and decimals.
    pub fn decode_readable(&self, indexes: &[i32], payload: &[u8]) -> Result<Value, SchemaError> {
        parsed(&self.print(indexes, payload, Style::Readable, Extent::Whole)?)
    }

    #[cfg(test)]
    fn decode(&self, indexes: &[i32], payload: &[u8]) -> Result<Value, SchemaError> {
        parsed(&self.print(indexes, payload, Style::Exact, Extent::Whole)?)
    }

    /// Appends the payload of a value, without a prefix. After an error `out` is as it was.
    pub fn encode(
        &self,
        indexes: &[i32],
        value: &Value,
        out: &mut Vec<u8>,
    ) -> Result<(), SchemaError> {
        let start = out.len();
        let result = match &self.0 {
            Parsed::Avro(schema) => schema.encode(&Given::from(value), &Rounded::new(), out),
            Parsed::Protobuf(schema) => schema.encode(indexes, &Given::from(value), out),
            Parsed::Json(schema) => schema.encode(value, out),
        };
        result.inspect_err(|_| out.truncate(start))
    }
}

/// The value of a printed record.
fn parsed(json: &str) -> Result<Value, SchemaError> {
    serde_json::from_str(json).map_err(|error| SchemaError::invalid(error.to_string()))
}

// Schemas are shared between the threads of connections.
const _: () = {
    const fn is_shared<T: Send + Sync>() {}
    is_shared::<Schema>();
};
