//! Protobuf schemas: `.proto` texts, and descriptors in base64.
//!
//! Read in this order:
//! 1. `tree`: a file as it was written. `names`: the types of all files of a schema, with `bundled` behind them.
//! 2. Reading: `cursor`, `outline` and `from_text` around the grammar of `protox-parse`; `from_descriptor`; `check`,
//!    `check_imports` and `check_options`.
//! 3. Writing: `print`, `normalize`, `to_descriptor`. `option_bytes` reads and writes the options of descriptors.
//! 4. `compare`: compatibility.
//! 5. Records: `wire`, `table`, `occurrences`, `decode`, `encode`, `time`. `tags` and `mask` hide tagged fields.
//!
//! Invariants:
//! * Every syntax tree comes from a text whose size and depth `outline` has checked; a descriptor is printed and
//!   reparsed. So code may recurse along the nesting, but never along imports or field types without a limit.
//! * Parsing and printing the canonical text gives the same text again.
//! * Messages keep their order in every form, because records name a message by its position.

mod bundled;
mod check;
mod check_imports;
mod check_options;
mod compare;
mod cursor;
mod decode;
mod encode;
mod from_descriptor;
mod from_text;
pub(crate) mod mask;
mod names;
mod normalize;
mod occurrences;
mod option_bytes;
mod outline;
mod print;
pub(crate) mod readings;
mod sample;
mod table;
mod tags;
#[cfg(test)]
mod tests;
mod time;
mod to_descriptor;
mod tree;
mod typed;
mod wire;

use std::collections::HashMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde_json::Value;

use crate::given::Given;
use crate::record_names::Named;
use crate::{Incompatibility, Reference, SchemaError, Strictness};
use names::{Names, Scope};
use print::Extensions;
use tree::{File, Message};

type Result<T> = std::result::Result<T, SchemaError>;

fn invalid<T>(message: impl Into<String>) -> Result<T> {
    Err(SchemaError::invalid(message))
}

/// The way in which a text or a descriptor is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reading {
    /// As `protoc` does.
    Exact,
    /// As Confluent's registry does: an escaped byte is a character, weak imports are left out, and the groups of a
    /// descriptor become plain messages.
    Former,
}

#[derive(Debug)]
pub(super) struct ProtobufSchema {
    file: Arc<File>,
    /// The references, by the path of their import.
    references: HashMap<String, Arc<File>>,
    /// The references, in the order in which their types were added.
    ordered: Vec<Arc<File>>,
    names: Names,
    canonical: String,
    is_descriptor: bool,
    /// The original schema text, kept only if [`Reading::Former`] may parse it differently.
    source: Option<String>,
}

impl ProtobufSchema {
    /// Parses a `.proto` text or a base64 descriptor, with its references. A new schema, which is
    /// parsed strictly, also gets the checks of `check`. `Reading::Exact` reads as `protoc` does.
    pub(super) fn parse(
        text: &str,
        references: &[Reference<'_>],
        strictness: Strictness,
    ) -> Result<Self> {
        let file = Arc::new(read(text, strictness, Reading::Exact)?);
        let mut names = Names::new();
        let mut files = HashMap::new();
        let mut ordered = Vec::new();
        for Reference { name, text } in references {
            let in_reference = |error: SchemaError| SchemaError {
                message: format!("in the reference '{name}': {error}"),
                ..error
            };
            // Skip a byte order mark.
            let text = text.strip_prefix('\u{feff}').unwrap_or(text);
            let file =
                Arc::new(read(text, Strictness::Lenient, Reading::Exact).map_err(in_reference)?);
            names.add(&file).map_err(in_reference)?;
            ordered.push(file.clone());
            files.insert((*name).to_owned(), file);
        }
        names.add(&file)?;

        let canonical = print::file(&file, Extensions::Keep);
        let is_descriptor = descriptor(text).is_some();
        // Confluent's registry reads descriptors, escaped or non-ASCII bytes and weak imports
        // differently. If the text may have any of these, keep it, so that `former_text` can work
        // out which text that registry would have stored.
        let may_differ =
            is_descriptor || !text.is_ascii() || text.contains('\\') || text.contains("weak");
        let source = may_differ.then(|| text.to_owned());
        let schema =
            Self { file, references: files, ordered, names, canonical, is_descriptor, source };
        if strictness == Strictness::Strict {
            check::new_schema(&schema)?;
        }
        Ok(schema)
    }

    pub(super) fn canonical(&self) -> &str {
        &self.canonical
    }

    pub(super) fn normalized(&self) -> String {
        print::normalized(&normalize::file(&self.file, self.package()))
    }

    pub(super) fn is_descriptor(&self) -> bool {
        self.is_descriptor
    }

    /// Returns the text that Confluent's registry would store, if that differs from this
    /// registry's.
    pub(super) fn former_text(&self, is_normalized: bool) -> Option<String> {
        let file = match &self.source {
            Some(text) => Arc::new(read(text, Strictness::Lenient, Reading::Former).ok()?),
            None => self.file.clone(),
        };

        if is_normalized {
            let former = print::former(&self.normal_form(&file)?);
            (former != self.normalized()).then_some(former)
        } else {
            let former = print::former(&file);
            (former != self.canonical).then_some(former)
        }
    }

    pub(super) fn normalized_descriptor(&self) -> Option<String> {
        let file = read_descriptor(&to_descriptor::file(self), Strictness::Lenient, Reading::Exact);
        let normal = self.normal_form(&Arc::new(file.ok()?))?;
        Some(print::normalized(&normal))
    }

    /// Normalizes `file`, which is this schema's file or another parse of its text.
    fn normal_form(&self, file: &Arc<File>) -> Option<File> {
        if Arc::ptr_eq(file, &self.file) {
            return Some(normalize::file(file, self.package()));
        }
        let mut names = Names::new();
        for added in self.ordered.iter().chain([file]) {
            names.add(added).ok()?;
        }
        Some(normalize::file(file, names.root().child(&file.package)))
    }

    pub(super) fn formatted(&self, format: &str) -> String {
        match format.to_ascii_lowercase().as_str() {
            "serialized" => STANDARD.encode(to_descriptor::file(self)),
            "ignore_extensions" => print::file(&self.file, Extensions::Ignore),
            _ => self.canonical.clone(),
        }
    }

    pub(super) fn has_top_level_field(&self, name: &str) -> bool {
        let mut fields = self.records().0.messages.iter().flat_map(|message| &message.fields);
        fields.any(|field| field.name == name && field.oneof.is_none())
    }

    pub(super) fn record_name(&self, indexes: &[i32]) -> Option<String> {
        let (file, package) = self.records();
        if indexes.is_empty() && file.messages.is_empty() {
            return Some(package.child(&file.enums.first()?.name).full_name());
        }
        Some(self.message_at(indexes).ok()?.full_name())
    }

    pub(super) fn named_package(&self) -> Named {
        let (file, package) = self.records();
        named(package.full_name(), &file.messages)
    }

    pub(super) fn message_indexes(&self, full_name: &str) -> Option<Vec<i32>> {
        let file = self.records().0;
        let name = full_name.strip_prefix('.').unwrap_or(full_name);
        let name = match file.package.as_str() {
            "" => name,
            package => name.strip_prefix(package)?.strip_prefix('.')?,
        };

        let mut messages = &file.messages;
        let mut indexes = Vec::new();
        for part in name.split('.') {
            let index = messages.iter().position(|message| message.name == part)?;
            indexes.push(i32::try_from(index).ok()?);
            messages = &messages[index].messages;
        }
        Some(indexes)
    }

    pub(super) fn incompatibilities(&self, writer: &Self) -> Vec<Incompatibility> {
        compare::schemas(writer, self)
    }

    pub(super) fn check_fields(&self) -> Result<()> {
        check::numbers(&self.file)?;
        check_imports::used_types(self)
    }

    pub(super) fn sample(&self, indexes: &[i32]) -> Option<Value> {
        sample::message(self.message_at(indexes).ok()?, 0, &Default::default())
    }

    pub(super) fn encode(
        &self,
        indexes: &[i32],
        value: &Given<'_>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        out.extend(encode::record(self.message_at(indexes)?, value)?);
        Ok(())
    }

    fn package(&self) -> Scope<'_> {
        self.names.root().child(&self.file.package)
    }

    /// The file behind an import, and its package. A reference wins over a bundled file.
    fn imported(&self, path: &str) -> Option<(&File, Scope<'_>)> {
        let (file, root) = match self.references.get(path) {
            Some(file) => (&**file, self.names.root()),
            None => (bundled::file(path)?, self.names.bundled_root()),
        };
        Some((file, root.child(&file.package)))
    }

    /// The file whose messages the indexes count, and its package. A file with nothing but one public import stands
    /// for the imported file.
    fn records(&self) -> (&File, Scope<'_>) {
        let file = &*self.file;
        let is_empty = file.messages.is_empty()
            && file.enums.is_empty()
            && file.extends.is_empty()
            && file.services.is_empty()
            && file.imports.is_empty();
        let imported = match file.public_imports.as_slice() {
            [path] if is_empty => self.imported(path),
            _ => None,
        };
        imported.unwrap_or_else(|| (file, self.package()))
    }

    /// The message that a record's `indexes` name. No indexes mean the first message.
    fn message_at(&self, indexes: &[i32]) -> Result<Scope<'_>> {
        let (file, mut scope) = self.records();
        let mut messages = &file.messages;
        let indexes = if indexes.is_empty() { &[0] } else { indexes };
        for index in indexes {
            let Some(message) = usize::try_from(*index).ok().and_then(|index| messages.get(index))
            else {
                let shown = &indexes[..indexes.len().min(outline::NESTING_MAX)];
                return invalid(format!("the schema has no message with the indexes {shown:?}"));
            };
            scope = scope.child(&message.name);
            messages = &message.messages;
        }
        Ok(scope)
    }
}

fn named(name: String, messages: &[Arc<Message>]) -> Named {
    let inner = messages.iter().map(|message| named(message.name.clone(), &message.messages));
    Named { name, inner: inner.collect() }
}

/// Reads a text or a descriptor.
fn read(text: &str, strictness: Strictness, reading: Reading) -> Result<File> {
    let Some(bytes) = descriptor(text) else { return from_text::file(text, strictness, reading) };
    read_descriptor(&bytes, strictness, reading).map_err(|error| SchemaError {
        message: format!("neither a .proto text nor a valid FileDescriptorProto: {error}"),
        ..error
    })
}

/// Decodes a base64 descriptor. A `.proto` text with a declaration is never base64: it has a semicolon or a brace.
fn descriptor(text: &str) -> Option<Vec<u8>> {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte);
    let trimmed = text.trim();
    if trimmed.is_empty() || trimmed.starts_with("//") || !trimmed.bytes().all(is_base64) {
        return None;
    }
    let digits: String = trimmed.split(['\r', '\n']).collect();
    STANDARD_NO_PAD.decode(digits.trim_end_matches('=')).ok()
}

fn read_descriptor(bytes: &[u8], strictness: Strictness, reading: Reading) -> Result<File> {
    let file = from_descriptor::file(bytes, reading)?;
    from_text::file(&print::file(&file, Extensions::Keep), strictness, reading)
}
