//! The client's side of a registry: finds schemas with their references, and writes and reads records with them.
//!
//! The tools, the console and the HTTP interface for records share this module. Each brings a [`Source`], which carries
//! the calls. Read this file, then `writer` and `readers`. `diff` shows schemas to people.
//!
//! Invariants:
//! * Every schema comes from the source with the rights of its user. [`Cache`] saves only the parsing.
//! * The number and the size of references are bounded, and cycles terminate.
//! * No record is written with a schema whose rules would have to run: the record might be sent without its field
//!   encryption.

pub mod diff;
mod readers;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::framing::{KEY_HEADER, SchemaId, VALUE_HEADER};
pub use crate::printer::Style;
use crate::{Format, Reference, Schema, SchemaError, Strictness, weight};
pub use readers::{Decoded, Readers, id_text};
pub use writer::{Choice, Naming, Writer};

/// How many references a schema may have, those of its references included, and the size of all their texts.
const REFERENCES_MAX: usize = 1_000;
const REFERENCED_BYTES_MAX: usize = 16 << 20;
/// How many parsed schemas a cache keeps, and their weight together.
const CACHED_MAX: usize = 512;
const CACHED_BYTES_MAX: usize = 48 << 20;
/// The extra memory that cached schemas may grow by while they are used.
const GROWN_BYTES_MAX: usize = 32 << 20;
/// The schema memory at which a call stops fetching, and first uses the schemas that it has. A key and a value schema
/// with patterns stay below it.
pub const HELD_BYTES_MAX: usize = 72 << 20;

/// A connection to a registry.
pub trait Source {
    /// Calls a route. `target` is the escaped path with its query. [`answer`] reads the response.
    fn call(
        &self,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> impl Future<Output = Result<Value, Refusal>>;

    /// The memory that one schema with its references may take when it is parsed.
    fn weight_max(&self) -> usize {
        usize::MAX
    }

    /// Runs slow work where it blocks no other request.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Refusal>>;
}

/// The reason why there is no schema, or why it does not fit a record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// The HTTP status; 0 if the registry has not answered.
    pub status: u16,
    /// The reason, for people.
    pub message: String,
}

impl Refusal {
    /// An error for an invalid schema or record.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self { status: 422, message: message.into() }
    }

    /// Whether the registry does not have the subject, the version or the schema.
    pub const fn is_missing(&self) -> bool {
        self.status == 404
    }
}

impl From<SchemaError> for Refusal {
    fn from(error: SchemaError) -> Self {
        Self::invalid(error.message)
    }
}

/// The content of a registry's response, or its error.
pub fn answer(status: u16, body: &[u8]) -> Result<Value, Refusal> {
    let content = serde_json::from_slice::<Value>(body);
    match (status, content) {
        (200..=299, Ok(content)) => Ok(content),
        (204, Err(_)) => Ok(Value::Null),
        (200..=299, Err(_)) => {
            let message = "the answer is not JSON: is this a schema registry?".to_owned();
            Err(Refusal { status: 502, message })
        }
        (_, content) => {
            let message = content
                .ok()
                .and_then(|error| Some(error["message"].as_str()?.to_owned()))
                .unwrap_or_else(|| format!("the registry answers with the status {status}"));
            Err(Refusal { status, message })
        }
    }
}

/// A name as one segment of a path, or as a value in a query.
pub fn escaped(name: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, ESCAPED).to_string()
}

/// Resolves the subject of a reference: a name without a context is in the context of `referrer`.
pub fn referred_subject(referrer: &str, subject: &str) -> String {
    let context = referrer.strip_prefix(":.").and_then(|rest| rest.split_once(':'));
    match context {
        Some((context, _)) if !subject.starts_with(":.") => format!(":.{context}:{subject}"),
        _ => subject.to_owned(),
    }
}

/// The part of a record that has a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// The record's key.
    Key,
    /// The record's value.
    Value,
}

impl Part {
    /// `key` or `value`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The subject of a topic's keys or values.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    /// The name of the record header that may carry the schema id of the key or value.
    pub const fn header(self) -> &'static [u8] {
        match self {
            Self::Key => KEY_HEADER.as_bytes(),
            Self::Value => VALUE_HEADER.as_bytes(),
        }
    }
}

/// All that a parsed schema is made of: its format, its text, and the names and texts of its references.
#[derive(PartialEq, Eq, Hash)]
struct Texts {
    format: Format,
    text: String,
    references: Vec<(String, String)>,
}

impl Texts {
    fn weight(&self) -> usize {
        let references = self.references.iter().map(|(name, text)| name.len() + weight(text));
        weight(&self.text) + references.sum::<usize>()
    }

    fn parse(&self) -> Result<Schema, SchemaError> {
        let references: Vec<_> =
            self.references.iter().map(|(name, text)| Reference { name, text }).collect();
        Schema::parse(self.format, &self.text, &references, Strictness::Lenient)
    }
}

/// Parsed schemas, keyed by text rather than id, because an id may be reused after a hard deletion. Clones share the
/// cache.
#[derive(Clone, Default)]
pub struct Cache(Arc<Mutex<HashMap<Texts, Weighed>>>);

/// A parsed schema and its approximate memory size.
type Weighed = (Arc<Schema>, usize);

impl Cache {
    fn get(&self, texts: &Texts) -> Option<Arc<Schema>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.values().map(|(schema, _)| schema.grown_bytes()).sum::<usize>() > GROWN_BYTES_MAX
        {
            entries.clear();
        }
        entries.get(texts).map(|(schema, _)| schema.clone())
    }

    fn insert(&self, texts: Texts, schema: Arc<Schema>) {
        let weight = texts.weight();
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes: usize = entries.values().map(|(_, weight)| weight).sum();
        if entries.len() >= CACHED_MAX || bytes + weight > CACHED_BYTES_MAX {
            entries.clear();
        }
        entries.insert(texts, (schema, weight));
    }
}

/// One user's view of a schema registry.
pub struct Catalog<S> {
    /// The connection to the registry.
    pub source: S,
    cache: Cache,
}

/// A step of the walk through references, which orders each schema after its own references.
enum Step {
    /// Fetch a reference, and push the steps for it and for its own references.
    Fetch { name: String, subject: String, version: i64 },
    /// Add a fetched reference to the result. Its own references are there already.
    Keep { name: String, text: String },
}

impl<S: Source> Catalog<S> {
    /// Creates a catalog that fetches its schemas from `source`.
    pub const fn new(source: S, cache: Cache) -> Self {
        Self { source, cache }
    }

    /// A version of a subject as the registry describes it, also a soft-deleted one. −1 is the latest.
    pub async fn version(&self, subject: &str, version: i64) -> Result<Value, Refusal> {
        let target = match version {
            -1 => format!("/subjects/{}/versions/latest", escaped(subject)),
            _ => format!("/subjects/{}/versions/{version}?deleted=true", escaped(subject)),
        };
        self.source.call("GET", &target, None).await
    }

    /// The schema of an id as the registry describes it. `subject` chooses the context.
    pub async fn described(&self, id: SchemaId, subject: &str) -> Result<Value, Refusal> {
        // The answer for a guid names no subject, so its references must name their context.
        let (path, separator) = match id {
            SchemaId::Guid(_) => {
                (format!("/schemas/guids/{}?referenceFormat=qualified", id_text(id)), '&')
            }
            SchemaId::Id(id) => (format!("/schemas/ids/{id}"), '?'),
        };
        if !subject.is_empty() {
            match self
                .source
                .call("GET", &format!("{path}{separator}subject={}", escaped(subject)), None)
                .await
            {
                // Below `/contexts/NAME` only the given subject is searched, but the producer may have used another.
                Err(refusal) if refusal.is_missing() && !subject.starts_with(":.") => {}
                outcome => return outcome,
            }
        }
        self.source.call("GET", &path, None).await
    }

    /// Parses a schema that is described as in the registry's interface, and fetches its
    /// references. These are resolved in the context of the subject that `described` names, or else
    /// of `subject`.
    async fn parse(&self, described: &Value, subject: &str) -> Result<Arc<Schema>, Refusal> {
        let name = described["schemaType"].as_str().unwrap_or(Format::Avro.name());
        let Some(format) = Format::from_name(name) else {
            return Err(Refusal::invalid(format!("{name} is not a type of schema")));
        };
        let texts = Texts {
            format,
            text: text_of(described)?,
            references: self.references(described, subject).await?,
        };
        if let Some(schema) = self.cache.get(&texts) {
            return Ok(schema);
        }

        if texts.weight() > self.source.weight_max() {
            return Err(Refusal::invalid(
                "the schema with its references would take too much memory",
            ));
        }
        let (parsed, texts) = self.source.compute(move || (texts.parse(), texts)).await?;
        let schema = Arc::new(parsed?);
        self.cache.insert(texts, schema.clone());
        Ok(schema)
    }

    /// Fetches the names and texts of all references, direct or not, each after those that it uses.
    /// `described` is the registry's JSON for the schema, and `subject` its subject if that names none.
    async fn references(
        &self,
        described: &Value,
        subject: &str,
    ) -> Result<Vec<(String, String)>, Refusal> {
        let mut references = Vec::new();
        let mut seen = HashSet::new();
        let mut total_bytes = 0;
        let mut steps = fetch_steps(described, described["subject"].as_str().unwrap_or(subject));
        while let Some(step) = steps.pop() {
            match step {
                Step::Keep { name, text } => references.push((name, text)),
                Step::Fetch { name, subject, version } if seen.insert(name.clone()) => {
                    let referred = self.version(&subject, version).await.map_err(|refusal| {
                        let message = format!("the reference {name}: {refusal}");
                        Refusal { message, ..refusal }
                    })?;
                    let text = text_of(&referred)?;
                    total_bytes += text.len();
                    if seen.len() > REFERENCES_MAX || total_bytes > REFERENCED_BYTES_MAX {
                        return Err(Refusal::invalid("the schema has too many references"));
                    }

                    // `steps` is a stack, so this text is kept only after its own references.
                    steps.push(Step::Keep { name, text });
                    steps.extend(fetch_steps(
                        &referred,
                        referred["subject"].as_str().unwrap_or(&subject),
                    ));
                }
                // This name was fetched already, which also ends a cycle.
                Step::Fetch { .. } => {}
            }
        }
        Ok(references)
    }
}

fn text_of(described: &Value) -> Result<String, Refusal> {
    let text = described["schema"].as_str().map(str::to_owned);
    text.ok_or_else(|| Refusal::invalid("the text of the schema is missing"))
}

/// The walk steps that fetch a schema's references, in reverse order.
fn fetch_steps(described: &Value, referrer: &str) -> Vec<Step> {
    let references = described["references"].as_array().map(Vec::as_slice).unwrap_or_default();
    references
        .iter()
        .rev()
        .map(|reference| Step::Fetch {
            name: reference["name"].as_str().unwrap_or_default().to_owned(),
            subject: referred_subject(referrer, reference["subject"].as_str().unwrap_or_default()),
            version: reference["version"].as_i64().unwrap_or(-1),
        })
        .collect()
}
