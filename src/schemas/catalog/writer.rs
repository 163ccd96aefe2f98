//! Finds or registers the schema for a topic's keys or values, and encodes them as Confluent's serialisers do.

use std::sync::Arc;

use serde_json::Value;

use super::{Catalog, Part, Refusal, Source, escaped, referred_subject};
use crate::framing::{SchemaId, write_prefix};
use crate::{Format, Schema, TEXT_BYTES_MAX};

/// The strategy that gives the subject name of a schema.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Naming {
    /// An explicitly given subject.
    Subject(String),
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The full name of the record.
    Record,
    /// The topic, a dash, and the full name of the record.
    TopicRecord,
}

/// The way in which a writer chooses its schema.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Choice {
    /// The schema with this id, which must be registered under the subject.
    Id(i32),
    /// A version of the subject; −1 is the latest.
    Version(i64),
    /// A schema given by its content.
    Given {
        /// `schema`, and perhaps `schemaType` and `references`, as in the registry's interface.
        described: Value,
        /// Whether to register the schema if the subject does not have it.
        registers: bool,
        /// The registry's option `normalize`.
        normalizes: bool,
    },
}

/// A registered schema that encodes keys or values.
#[derive(Debug)]
pub struct Writer {
    /// The schema's id.
    pub id: i32,
    /// The subject under which the schema is registered.
    pub subject: String,
    /// The schema's version in the subject.
    pub version: Option<i64>,
    schema: Arc<Schema>,
    /// The index path of the Protobuf message in its file.
    indexes: Vec<i32>,
}

impl Writer {
    /// The format of the writer's schema.
    pub fn format(&self) -> Format {
        self.schema.format()
    }

    /// The approximate peak memory of the writer's schema while it encodes.
    pub fn bytes_max(&self) -> usize {
        self.schema.parsed_bytes() + self.schema.grown_bytes_max()
    }

    /// A record with all fields of the schema, for a person to edit; none if it would have no end.
    pub fn sample(&self) -> Option<Value> {
        self.schema.sample(&self.indexes)
    }

    /// Encodes a key or a value that is given as JSON, prefixed with the schema id.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, Refusal> {
        let mut bytes = Vec::with_capacity(json.len());
        write_prefix(SchemaId::Id(self.id), self.format(), &self.indexes, &mut bytes);
        self.schema.encode_text(&self.indexes, json, &mut bytes)?;
        Ok(bytes)
    }
}

impl Naming {
    /// The subject name by this strategy. Only `Record` and `TopicRecord` need `record`, the record's full name.
    fn subject(&self, topic: &str, part: Part, record: Option<String>) -> Result<String, Refusal> {
        let record = record.ok_or_else(|| {
            Refusal::invalid("a subject by the record's name needs a schema with a name, or its id")
        });
        Ok(match self {
            Self::Subject(subject) => subject.clone(),
            Self::Topic => part.subject(topic),
            Self::Record => record?,
            Self::TopicRecord => format!("{topic}-{}", record?),
        })
    }
}

impl<S: Source> Catalog<S> {
    /// Finds or registers the schema that `choice` names, and returns the writer for a topic's keys
    /// or values. `naming` is the subject name strategy. `message` is the full name of a Protobuf
    /// message; without it the first message of the file is written.
    pub async fn writer(
        &self,
        (topic, part): (&str, Part),
        naming: &Naming,
        choice: &Choice,
        message: Option<&str>,
    ) -> Result<Writer, Refusal> {
        // The subject tells the registry in which context to look up ids. If the subject is named
        // after the record, it is not known before the schema is parsed: `early_subject` is then an
        // error, which matters only if a version of the subject must be fetched.
        let early_subject = naming.subject(topic, part, None);
        let context = early_subject.as_deref().unwrap_or_default();

        // Get the schema as the registry describes it in JSON: its text, format and references.
        let described = match choice {
            Choice::Id(id) => self.described(SchemaId::Id(*id), context).await?,
            Choice::Version(version) => {
                let number = if *version == -1 { "latest".to_owned() } else { version.to_string() };
                let target =
                    format!("/subjects/{}/versions/{number}", escaped(&early_subject.clone()?));
                self.source.call("GET", &target, None).await?
            }
            Choice::Given { described, .. } => {
                // Limit the size here: the text is parsed before the registry has checked it, or the user's rights.
                if described["schema"].as_str().is_some_and(|text| text.len() >= TEXT_BYTES_MAX) {
                    return Err(Refusal::invalid(format!(
                        "the text of a schema must have less than {TEXT_BYTES_MAX} bytes"
                    )));
                }
                described.clone()
            }
        };

        let mut schema = self.parse(&described, context).await?;
        // The message indexes, by which a Protobuf record names its message within the file.
        let mut indexes = indexes_in(&schema, message)?;
        let subject = naming.subject(topic, part, schema.record_name(&indexes))?;

        // Get its registration under that subject, which has the id.
        let stored = match choice {
            Choice::Id(id) => self.under_subject(described, *id, &subject).await?,
            Choice::Version(_) => described,
            Choice::Given { registers, normalizes, .. } => {
                let stored =
                    self.find_or_register(&described, &subject, *registers, *normalizes).await?;
                // Readers will use the stored schema, which may have another context's references or other message
                // indexes.
                if stored["schema"].is_string() {
                    schema = self.parse(&stored, &subject).await?;
                    indexes = indexes_in(&schema, message)?;
                }
                stored
            }
        };

        // A schema's rules, such as field encryption, cannot be run here, so refuse to write.
        refuse_rules(&stored)?;
        let id = stored["id"]
            .as_i64()
            .and_then(|id| i32::try_from(id).ok())
            .ok_or_else(|| Refusal::invalid("the registry's answer has no id"))?;
        Ok(Writer { id, subject, version: stored["version"].as_i64(), schema, indexes })
    }

    /// Adds the schema's id, and its version in `subject`, to the schema's description.
    async fn under_subject(
        &self,
        mut described: Value,
        id: i32,
        subject: &str,
    ) -> Result<Value, Refusal> {
        let target = format!("/schemas/ids/{id}/versions?subject={}", escaped(subject));
        let users = self.source.call("GET", &target, None).await?;
        // The registry may have found the subject in another context.
        let holder = match described["subject"].as_str() {
            Some(holder) if referred_subject(holder, subject) == holder => holder,
            _ => subject,
        };
        let Some(usage) =
            users.as_array().into_iter().flatten().find(|user| user["subject"] == holder)
        else {
            return Err(Refusal::invalid(format!("the schema {id} is not a version of {subject}")));
        };
        described["version"] = usage["version"].clone();
        described["id"] = id.into();
        Ok(described)
    }

    /// Looks the schema up first, so that a user who may only read the subject can still write records.
    async fn find_or_register(
        &self,
        described: &Value,
        subject: &str,
        registers: bool,
        normalizes: bool,
    ) -> Result<Value, Refusal> {
        let path = format!("/subjects/{}", escaped(subject));
        let query = if normalizes { "?normalize=true" } else { "" };
        let look_up = format!("{path}{query}");
        match self.source.call("POST", &look_up, Some(described)).await {
            Err(refusal) if refusal.is_missing() && registers => {}
            outcome => return outcome,
        }

        let register = format!("{path}/versions{query}");
        let registered = self.source.call("POST", &register, Some(described)).await?;
        // Looks the schema up: registering may return only the id, and may have added the subject's rules.
        Ok(self.source.call("POST", &look_up, Some(described)).await.unwrap_or(registered))
    }
}

/// The index path of the Protobuf message with this full name; empty without a name.
fn indexes_in(schema: &Schema, message: Option<&str>) -> Result<Vec<i32>, Refusal> {
    let Some(name) = message else { return Ok(Vec::new()) };
    schema
        .message_indexes(name)
        .ok_or_else(|| Refusal::invalid(format!("the schema has no message {name}")))
}

/// Fails if the schema has an enabled rule that a writer would have to run.
fn refuse_rules(stored: &Value) -> Result<(), Refusal> {
    let lists = ["domainRules", "encodingRules"].map(|kind| stored["ruleSet"][kind].as_array());
    let mut rules = lists.into_iter().flatten().flatten();
    match rules.find(|rule| rule["mode"] != "READ" && rule["disabled"] != true) {
        None => Ok(()),
        Some(rule) => Err(Refusal::invalid(format!(
            "the schema has the rule {}, which writers must run: use a client that runs rules",
            rule["name"]
        ))),
    }
}
