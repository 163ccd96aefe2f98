//! A schema as the registry keeps it: a text that is not parsed, with its references, metadata and rules.

use std::sync::{Arc, OnceLock};

use md5::{Digest, Md5};
use serde_json::{Value, json};

use crate::contract::{Metadata, Rules};
use crate::fault::Fault;
use crate::json::{self, Object};
use crate::names;
use vltava_schemas::RecordNames;

/// An MD5 hash. The hash of a schema's whole content is its guid.
pub(super) type Hash = [u8; 16];

/// The type of a schema that names none.
pub(super) const AVRO: &str = "AVRO";
/// The number that stands for the newest version that is not deleted.
pub(super) const LATEST: i32 = -1;

/// Another schema that a schema uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reference {
    pub(super) subject: String,
    pub(super) version: i32,
    /// The name by which the schema's text refers to the other schema.
    pub(super) name: String,
}

impl Reference {
    fn read(object: &Object) -> Result<Self, Fault> {
        let name = json::text(object, "name")?;
        let subject = json::text(object, "subject")?;
        let version = json::number(object, "version")?;
        match (name, subject, version) {
            (Some(name), Some(subject), Some(version)) => Ok(Self { subject, version, name }),
            _ => Err(Fault::invalid_schema("a reference needs a name, a subject and a version")),
        }
    }

    /// The referenced subject, resolved relative to the subject `referrer`.
    pub(super) fn subject_from(&self, referrer: &str) -> String {
        names::within(names::context_of(referrer), &self.subject)
    }

    pub(super) fn to_json(&self) -> Value {
        json!({"name": self.name, "subject": self.subject, "version": self.version})
    }
}

/// Everything that a schema id stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Content {
    /// The schema type, such as `AVRO`. Another registry may have written a type that this registry does not know.
    pub(super) kind: String,
    pub(super) text: String,
    pub(super) references: Vec<Reference>,
    pub(super) metadata: Option<Box<Metadata>>,
    pub(super) rules: Option<Box<Rules>>,
}

impl Content {
    /// The content in the body of a request, or in the value of a record.
    pub(super) fn read(object: &Object) -> Result<Self, Fault> {
        let references = json::objects(object, "references")?.into_iter().map(Reference::read);
        let kind = json::text(object, "schemaType")?.filter(|kind| !kind.is_empty());
        Ok(Self {
            kind: kind.unwrap_or_else(|| AVRO.to_owned()),
            text: json::text(object, "schema")?.unwrap_or_default(),
            references: references.collect::<Result<_, _>>()?,
            metadata: Metadata::read(object, "metadata")?.map(Box::new),
            rules: Rules::read(object, "ruleSet")?.map(Box::new),
        })
    }

    /// Adds the schema's fields to a response or to a record's value. The type `AVRO` is written
    /// only with `names_avro`, because old clients expect no type for Avro.
    pub(super) fn write(&self, object: &mut Object, names_avro: bool) {
        if names_avro || self.kind != AVRO {
            json::put(object, "schemaType", json!(self.kind));
        }
        json::put(object, "references", self.references.iter().map(Reference::to_json).collect());
        if let Some(metadata) = &self.metadata {
            object.insert("metadata".to_owned(), metadata.to_json());
        }
        if let Some(rules) = &self.rules {
            object.insert("ruleSet".to_owned(), rules.to_json());
        }
        json::put(object, "schema", json!(self.text));
    }

    /// Whether the schema may have tags of its own, as far as that shows without parsing.
    pub(super) fn mentions_tags(&self) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| !metadata.tags.is_empty())
            || self.text.contains("confluent:tags")
            || (self.kind == "PROTOBUF"
                && self.text.contains("_meta")
                && self.text.contains("tags"))
    }

    pub(super) fn property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?.properties.get(name).map(String::as_str)
    }

    /// The guid that Confluent's registry computes for this content.
    pub(super) fn guid(&self) -> Hash {
        let mut digest = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        if let Some(metadata) = &self.metadata {
            digest.update([1]);
            metadata.hash(&mut digest);
        }
        if let Some(rules) = &self.rules {
            digest.update([1]);
            rules.hash(&mut digest);
        }
        digest.finalize().into()
    }
}

/// The hashes of a schema's text, to recognise a stored schema even if another registry has formatted it.
#[derive(Clone, Copy, Debug)]
pub(super) struct TextHashes {
    pub(super) canonical: Hash,
    pub(super) normalized: Hash,
    /// The hash of the text with its references inlined.
    pub(super) resolved: Hash,
}

/// One version of a subject.
#[derive(Clone, Debug)]
pub(super) struct Version {
    pub(super) subject: Arc<str>,
    pub(super) number: i32,
    pub(super) id: i32,
    /// Whether the version is soft-deleted.
    pub(super) is_deleted: bool,
    /// Whether a user who may see the masked fields has accepted what this version reveals.
    pub(super) is_accepted: bool,
    /// The timestamp of the version's record.
    pub(super) timestamp: i64,
    pub(super) guid: Hash,
    /// The guid in base64, if the version's record has one. Its writer has then encrypted part of the metadata.
    pub(super) stored_hash: Option<String>,
    pub(super) content: Arc<Content>,
    /// The hashes of the schema's texts, computed on first use; none if the schema cannot be parsed.
    pub(super) text_hashes: OnceLock<Option<TextHashes>>,
    /// The hash of a Protobuf schema without the parts that a descriptor loses, computed on first use.
    pub(super) descriptor_hash: OnceLock<Option<Hash>>,
    /// The record names in the schema, cached only for a validation that needs them.
    pub(super) record_names: OnceLock<Option<Arc<RecordNames>>>,
}

impl Version {
    pub(super) fn new(subject: Arc<str>, number: i32, id: i32, content: Content) -> Self {
        Self {
            subject,
            number,
            id,
            is_deleted: false,
            is_accepted: false,
            timestamp: 0,
            guid: content.guid(),
            stored_hash: None,
            content: Arc::new(content),
            text_hashes: OnceLock::new(),
            descriptor_hash: OnceLock::new(),
            record_names: OnceLock::new(),
        }
    }

    pub(super) fn context(&self) -> &str {
        names::context_of(&self.subject)
    }

    /// The same version after a soft deletion.
    pub(super) fn deleted(&self) -> Self {
        Self { is_deleted: true, ..self.clone() }
    }
}
