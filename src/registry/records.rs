//! The records of the registry's topic. Keys and values are JSON, as Confluent's registry writes them.
//!
//! Other registries and releases serialize the same key differently: with `"subject":null`, in another order, with more
//! fields. A [`Key`] is the parsed form, equal for all of these.
//!
//! Two records are this registry's own: the highest id of a context, after its schema was deleted for good, and the
//! comparison with a mirror's source. Their keys have the type NOOP, so other registries skip them.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::content::{Content, Version};
use crate::fault::Fault;
use crate::json::{self, Object};
use crate::names;

/// The field of a NOOP key that names the context whose highest schema id the record stores.
const IDS_OF: &str = "highestIdOf";
/// The field of a NOOP key that names the cluster with whose registry this one was compared.
const COMPARED_WITH: &str = "comparedWith";
/// The field of a SCHEMA value that has [`Version::is_accepted`]. Other registries ignore it.
const ACCEPTED: &str = "maskChangesAccepted";

/// A record to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The bytes of the record's key.
    pub key: Vec<u8>,
    /// The record's value; none for a tombstone.
    pub value: Option<Vec<u8>>,
}

impl Record {
    /// A NOOP record. A new registry writer appends it to learn the end of the topic.
    pub fn noop() -> Self {
        Self { key: Key::Other.to_bytes(), value: None }
    }
}

/// A parsed record key. The subject is empty for the default context's compatibility level and mode.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Schema(Arc<str>, i32),
    Config(String),
    Mode(String),
    Context(String),
    /// The versions of a subject up to a number are deleted softly.
    DeleteSubject(String),
    /// The softly deleted versions of a subject or a context are forgotten.
    ClearSubject(String),
    HighestId(String),
    Comparison(String),
    /// A NOOP, or a key type that this registry ignores.
    Other,
}

impl Key {
    pub(super) fn read(key: &Object) -> Result<Self, Fault> {
        let subject = json::text(key, "subject")?.unwrap_or_default();
        let subject = names::within(names::DEFAULT, &subject);
        Ok(match json::text(key, "keytype")?.as_deref() {
            Some("SCHEMA") => Self::Schema(subject.into(), required(key, "version")?),
            Some("CONFIG") => Self::Config(subject),
            Some("MODE") => Self::Mode(subject),
            Some("DELETE_SUBJECT") => Self::DeleteSubject(subject),
            Some("CLEAR_SUBJECT") => Self::ClearSubject(subject),
            Some("CONTEXT") => json::text(key, "context")?.map_or(Self::Other, Self::Context),
            Some("NOOP") => match json::text(key, COMPARED_WITH)? {
                Some(cluster) => Self::Comparison(cluster),
                None => json::text(key, IDS_OF)?.map_or(Self::Other, Self::HighestId),
            },
            _ => Self::Other,
        })
    }

    /// Serializes the key exactly as Confluent's registry does since 6.2.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let key = match self {
            Self::Schema(subject, number) => {
                json!({"keytype": "SCHEMA", "subject": &**subject, "version": number, "magic": 1})
            }
            Self::Config(subject) => subject_key("CONFIG", subject),
            Self::Mode(subject) => subject_key("MODE", subject),
            Self::DeleteSubject(subject) => subject_key("DELETE_SUBJECT", subject),
            Self::ClearSubject(subject) => subject_key("CLEAR_SUBJECT", subject),
            Self::Context(context) => {
                json!({"keytype": "CONTEXT", "tenant": "default", "context": context, "magic": 0})
            }
            Self::HighestId(context) => json!({"keytype": "NOOP", IDS_OF: context, "magic": 0}),
            Self::Comparison(cluster) => {
                json!({"keytype": "NOOP", COMPARED_WITH: cluster, "magic": 0})
            }
            Self::Other => subject_key("NOOP", ""),
        };
        key.to_string().into_bytes()
    }
}

/// The key of a record of the type `kind`. An empty `subject`, the whole registry, is left out.
fn subject_key(kind: &str, subject: &str) -> Value {
    match subject {
        "" => json!({"keytype": kind, "magic": 0}),
        _ => json!({"keytype": kind, "subject": subject, "magic": 0}),
    }
}

pub(super) fn required(object: &Object, name: &str) -> Result<i32, Fault> {
    json::number(object, name)?.ok_or_else(|| Fault::malformed(format!("it has no '{name}'")))
}

/// The version in the value of a SCHEMA record.
pub(super) fn read_version(
    subject: &Arc<str>,
    number: i32,
    value: &Object,
    timestamp: i64,
) -> Result<Version, Fault> {
    let version =
        Version::new(subject.clone(), number, required(value, "id")?, Content::read(value)?);
    let stored_hash = json::text(value, "md5")?;
    let stored = stored_hash.as_ref().and_then(|text| STANDARD.decode(text).ok()?.try_into().ok());
    Ok(Version {
        is_deleted: json::flag(value, "deleted")?.unwrap_or(false),
        is_accepted: json::flag(value, ACCEPTED)?.unwrap_or(false),
        timestamp,
        guid: stored.unwrap_or(version.guid),
        stored_hash,
        ..version
    })
}

/// The value of the SCHEMA record for `version`.
pub(super) fn version_value(version: &Version) -> Value {
    let mut value = Object::new();
    json::put(&mut value, "subject", json!(&*version.subject));
    json::put(&mut value, "version", json!(version.number));
    json::put(&mut value, "id", json!(version.id));
    json::put(&mut value, "md5", json!(version.stored_hash));
    version.content.write(&mut value, false);
    json::put(&mut value, "deleted", json!(version.is_deleted));
    if version.is_accepted {
        json::put(&mut value, ACCEPTED, json!(true));
    }
    value.into()
}

/// The value of a CONFIG or MODE record.
pub(super) fn settings_value(subject: &str, fields: Object) -> Value {
    let subject = (!subject.is_empty()).then(|| ("subject".to_owned(), json!(subject)));
    Value::Object(subject.into_iter().chain(fields).collect())
}
