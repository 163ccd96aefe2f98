//! Schemas for the pages: subjects with their versions, differences, checks, and records decoded by their schemas.

use std::mem::take;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::fault::Fault;
use super::records::piece;
use crate::local_registry::Schemas;
use vltava_network::http::Job;
use vltava_schemas::catalog::{
    Part, Readers, Refusal, Source as _, Style, diff, escaped, id_text, referred_subject,
};
use vltava_schemas::framing::Frame;

/// How many entries of a list are asked for at once, and the most that a page gets.
const PAGE: usize = 1_000;
const LISTED_MAX: usize = 100_000;
/// How many versions of a subject are listed: the latest ones.
const VERSIONS_MAX: usize = 500;

impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Self {
        // Map 401 to 403: the page would treat 401 as the end of its session.
        let status = if refusal.status == 401 { 403 } else { refusal.status };
        Self { status, code: "REGISTRY", message: refusal.message }
    }
}

async fn get(schemas: &Schemas, target: &str) -> Result<Value, Refusal> {
    schemas.source.call("GET", target, None).await
}

/// A whole list, with the parts of its entries that `T` has. `target` has a query.
async fn all<T: DeserializeOwned + Send + 'static>(
    schemas: &Schemas,
    target: &str,
) -> Result<Vec<T>, Refusal> {
    let mut all = Vec::new();
    while all.len() < LISTED_MAX {
        let target = format!("{target}&offset={}&limit={PAGE}", all.len());
        match schemas.source.get_as::<Vec<T>>(&target).await? {
            page if page.is_empty() => break,
            page => all.extend(page),
        }
    }
    Ok(all)
}

/// The fields of a schema version that the console's lists show.
#[derive(Deserialize, Serialize)]
pub(super) struct Summary {
    subject: String,
    version: i64,
    id: i64,
    #[serde(rename(deserialize = "schemaType"))]
    r#type: String,
    #[serde(rename(deserialize = "ts"))]
    time: Option<i64>,
    #[serde(default)]
    deleted: bool,
}

/// The latest version of each subject; null without a registry.
pub(super) async fn list(schemas: Option<&Schemas>) -> Result<Value, Fault> {
    let Some(schemas) = schemas else { return Ok(json!({"subjects": null})) };
    let (level, mode) = settings(schemas, "").await;
    Ok(json!({"subjects": latest_versions(schemas, ":*:").await?, "level": level, "mode": mode}))
}

/// The latest version of each subject that begins with `prefix`.
pub(super) async fn latest_versions(
    schemas: &Schemas,
    prefix: &str,
) -> Result<Vec<Summary>, Refusal> {
    all(schemas, &format!("/schemas?subjectPrefix={}&latestOnly=true", escaped(prefix))).await
}

/// The compatibility level and the mode below a path. Errors give null: not every user may read them.
async fn settings(schemas: &Schemas, below: &str) -> (Value, Value) {
    let config = get(schemas, &format!("/config{below}")).await.unwrap_or_default();
    let mode = get(schemas, &format!("/mode{below}")).await.unwrap_or_default();
    (config["compatibilityLevel"].clone(), mode["mode"].clone())
}

#[derive(Deserialize)]
pub(super) struct Named {
    subject: String,
}

pub(super) async fn subject(schemas: &Schemas, asked: Named) -> Result<Value, Fault> {
    let name = escaped(&asked.subject);
    let numbers: Vec<i64> =
        all(schemas, &format!("/subjects/{name}/versions?deleted=true")).await?;
    let mut versions: Vec<Summary> = Vec::new();
    for number in numbers.iter().rev().take(VERSIONS_MAX) {
        let target = format!("/subjects/{name}/versions/{number}?deleted=true");
        versions.push(schemas.source.get_as(&target).await?);
    }
    let (level, mode) = settings(schemas, &format!("/{name}?defaultToGlobal=true")).await;
    Ok(json!({"versions": versions, "level": level, "mode": mode}))
}

#[derive(Deserialize)]
pub(super) struct Version {
    subject: String,
    version: i64,
    /// The version to compare with.
    against: Option<i64>,
}

pub(super) async fn version(schemas: &Schemas, asked: Version) -> Result<Value, Fault> {
    let described = schemas.version(&asked.subject, asked.version).await?;
    let old = match asked.against {
        Some(against) => Some(schemas.version(&asked.subject, against).await?),
        None => None,
    };
    let showing = move || {
        let references = described["references"].as_array().into_iter().flatten().map(|one| {
            let subject =
                referred_subject(&asked.subject, one["subject"].as_str().unwrap_or_default());
            json!({"name": one["name"], "subject": subject, "version": one["version"]})
        });
        json!({
            "text": diff::readable(&described),
            "references": references.collect::<Value>(),
            "metadata": described["metadata"],
            "rules": described["ruleSet"],
            "lines": old.map(|old| lines(&old, &described)),
        })
    };
    Ok(schemas.source.compute(showing).await?)
}

/// Each line of two schemas, with its mark in a unified diff.
fn lines(old: &Value, new: &Value) -> Value {
    diff::between(old, new)
        .into_iter()
        .map(|(change, line)| format!("{}{line}", change.mark()))
        .collect()
}

#[derive(Deserialize)]
pub(super) struct Topic {
    topic: String,
}

/// The masked fields of a topic. The tags are null without a registry.
pub(super) async fn masks(schemas: Option<&Schemas>, asked: Topic) -> Result<Value, Fault> {
    let Some(schemas) = schemas else {
        return Ok(json!({"tags": null, "versions": [], "problems": []}));
    };
    Ok(get(schemas, &format!("/masks/{}", escaped(&asked.topic))).await?)
}

#[derive(Deserialize)]
pub(super) struct Id {
    id: String,
    /// The subject, which selects the schema context in which the id is looked up.
    #[serde(default)]
    subject: String,
}

/// The versions that have the schema of an id or a guid.
pub(super) async fn owners(schemas: &Schemas, asked: Id) -> Result<Value, Fault> {
    let (id, context) = match asked.id.parse::<i32>() {
        Ok(id) => (json!(id), format!("&subject={}", escaped(&asked.subject))),
        Err(_) => {
            let mut ids =
                get(schemas, &format!("/schemas/guids/{}/ids", escaped(&asked.id))).await?;
            let first = ids.get_mut(0).map(Value::take).unwrap_or_default();
            (
                first["id"].clone(),
                format!(
                    "&subject={}",
                    escaped(&format!(":{}:", first["context"].as_str().unwrap_or(".")))
                ),
            )
        }
    };
    Ok(
        json!({"versions": get(schemas, &format!("/schemas/ids/{id}/versions?deleted=true{context}")).await?}),
    )
}

#[derive(Deserialize)]
pub(super) struct Draft {
    pub(super) subject: String,
    r#type: String,
    schema: String,
    #[serde(default)]
    references: Vec<Value>,
}

impl Draft {
    /// The schema as the registry takes it.
    pub(super) fn body(&self) -> Value {
        json!({"schema": self.schema, "schemaType": self.r#type, "references": self.references})
    }
}

/// Whether the subject would take a schema. Nothing is registered.
pub(super) async fn check(schemas: &Schemas, asked: Draft) -> Result<Value, Fault> {
    let mut draft = asked.body();
    let target =
        format!("/compatibility/subjects/{}/versions?verbose=true", escaped(&asked.subject));
    let answer = schemas.source.call("POST", &target, Some(&draft)).await?;
    let lines = match schemas.version(&asked.subject, -1).await {
        Ok(latest) => {
            // A new version inherits the metadata and rules unless it has its own.
            (draft["metadata"], draft["ruleSet"]) =
                (latest["metadata"].clone(), latest["ruleSet"].clone());
            Some(schemas.source.compute(move || lines(&latest, &draft)).await?)
        }
        Err(_) => None,
    };
    Ok(
        json!({"compatible": answer["is_compatible"], "reasons": diff::reasons(&answer), "lines": lines}),
    )
}

/// The bytes that `records::shown` has left in a key or a value for [`decode`]: the header with the id, and the data.
fn take_framed(piece: &mut Value) -> Option<(Option<Vec<u8>>, Vec<u8>)> {
    let framed = piece.as_object_mut()?.remove("framed")?;
    let bytes = |at: usize| STANDARD.decode(framed[at].as_str()?).ok();
    Some((bytes(0), bytes(1)?))
}

/// Adds the field `schema` to keys and values with a schema: their decoded JSON, cut at `bytes_max`, or an error.
pub(super) async fn decode(
    schemas: &Schemas,
    topic: &str,
    mut records: Vec<Value>,
    bytes_max: usize,
) -> Result<Vec<Value>, Fault> {
    let mut readers = Readers::default();
    let mut work = Vec::new();
    for at in 0..records.len() {
        for part in [Part::Key, Part::Value] {
            let Some((header, data)) = records[at].get_mut(part.name()).and_then(take_framed)
            else {
                continue;
            };
            if let Ok(frame) = Frame::read(header.as_deref(), &data) {
                // A missing schema is reported later, by the decoding.
                let _ = readers.learn(schemas, (topic, part), frame.id).await;
                work.push((at, part, header, data));
            }
        }
        if readers.is_full() {
            records = decode_with(
                schemas,
                (take(&mut readers), topic),
                take(&mut work),
                records,
                bytes_max,
            )
            .await?;
        }
    }
    decode_with(schemas, (readers, topic), work, records, bytes_max).await
}

/// A key or value to decode: the record's index, which part it is, the schema id header, and the data.
type Framed = (usize, Part, Option<Vec<u8>>, Vec<u8>);

async fn decode_with(
    schemas: &Schemas,
    (readers, topic): (Readers, &str),
    work: Vec<Framed>,
    mut records: Vec<Value>,
    bytes_max: usize,
) -> Result<Vec<Value>, Fault> {
    let topic = topic.to_owned();
    let decoding = move |job: &Job| {
        for (at, part, header, data) in work {
            if job.is_over() {
                let late = json!({"error": "the records take too long to decode"});
                records[at][part.name()]["schema"] = late;
                continue;
            }
            records[at][part.name()]["schema"] =
                match readers.decode((&topic, part), header.as_deref(), &data, Style::Readable) {
                    Ok(decoded) => {
                        let mut shown = piece(decoded.value.to_string().as_bytes(), bytes_max);
                        (shown["id"], shown["type"]) =
                            (id_text(decoded.id).into(), decoded.format.name().into());
                        if let Some(subject) = decoded.qualified_subject {
                            shown["subject"] = (*subject).into();
                        }
                        shown
                    }
                    Err(why) => json!({"error": why.message}),
                };
        }
        records
    };
    Ok(schemas.source.work(decoding).await?)
}
