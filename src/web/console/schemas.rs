//! Schemas for the pages: subjects with their versions, differences, checks, and records decoded by their schemas.

use std::mem::take;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::fault::Fault;
use super::lacks::Lacks;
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

/// Gets a list page by page, up to `LISTED_MAX` entries, with the fields that `T` has. `target`
/// must have a query string already.
async fn get_all_pages<T: DeserializeOwned + Send + 'static>(
    schemas: &Schemas,
    target: &str,
) -> Result<Vec<T>, Refusal> {
    let mut entries = Vec::new();
    while entries.len() < LISTED_MAX {
        let target = format!("{target}&offset={}&limit={PAGE}", entries.len());
        match schemas.source.get_as::<Vec<T>>(&target).await? {
            page if page.is_empty() => break,
            page => entries.extend(page),
        }
    }
    Ok(entries)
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
    let (level, mode) = settings(schemas, None).await;
    Ok(json!({"subjects": latest_versions(schemas, ":*:").await?, "level": level, "mode": mode}))
}

/// The latest version of each subject that begins with `prefix`.
pub(super) async fn latest_versions(
    schemas: &Schemas,
    prefix: &str,
) -> Result<Vec<Summary>, Refusal> {
    get_all_pages(schemas, &format!("/schemas?subjectPrefix={}&latestOnly=true", escaped(prefix)))
        .await
}

/// Returns the compatibility level and the mode of a subject, or of the whole registry. An error
/// gives null, because not every user may read them.
pub(super) async fn settings(schemas: &Schemas, subject: Option<&str>) -> (Value, Value) {
    let suffix =
        subject.map(|name| format!("/{}?defaultToGlobal=true", escaped(name))).unwrap_or_default();
    let config = get(schemas, &format!("/config{suffix}")).await.unwrap_or_default();
    let mode = get(schemas, &format!("/mode{suffix}")).await.unwrap_or_default();
    (config["compatibilityLevel"].clone(), mode["mode"].clone())
}

#[derive(Deserialize)]
pub(super) struct Named {
    subject: String,
}

/// The numbers of a subject's versions, deleted ones included, in ascending order.
pub(super) async fn version_numbers(schemas: &Schemas, subject: &str) -> Result<Vec<i64>, Refusal> {
    get_all_pages(schemas, &format!("/subjects/{}/versions?deleted=true", escaped(subject))).await
}

/// Lists the latest versions of a subject, deleted ones included, with its level and mode.
pub(super) async fn subject(
    schemas: &Schemas,
    asked: Named,
    lacks: &mut Lacks,
) -> Result<Value, Fault> {
    let name = escaped(&asked.subject);
    let numbers = version_numbers(schemas, &asked.subject).await?;
    if numbers.len() > VERSIONS_MAX {
        lacks.add(format!("Only the latest {VERSIONS_MAX} versions are listed."));
    }
    let mut versions: Vec<Summary> = Vec::new();
    for number in numbers.iter().rev().take(VERSIONS_MAX) {
        let target = format!("/subjects/{name}/versions/{number}?deleted=true");
        versions.push(schemas.source.get_as(&target).await?);
    }
    let (level, mode) = settings(schemas, Some(&asked.subject)).await;
    Ok(json!({"versions": versions, "level": level, "mode": mode}))
}

#[derive(Deserialize)]
pub(super) struct Version {
    subject: String,
    version: i64,
    /// The version to compare with.
    against: Option<i64>,
}

/// Describes one version of a subject, and its differences from the version `against`.
pub(super) async fn version(schemas: &Schemas, asked: Version) -> Result<Value, Fault> {
    let described = schemas.version(&asked.subject, asked.version).await?;
    let old = match asked.against {
        Some(against) => Some(schemas.version(&asked.subject, against).await?),
        None => None,
    };

    let showing = move || {
        let references = described["references"].as_array().into_iter().flatten().map(|reference| {
            let subject =
                referred_subject(&asked.subject, reference["subject"].as_str().unwrap_or_default());
            json!({"name": reference["name"], "subject": subject, "version": reference["version"]})
        });
        json!({
            "text": diff::readable(&described),
            "references": references.collect::<Value>(),
            "metadata": described["metadata"],
            "rules": described["ruleSet"],
            "lines": old.map(|old| diff_lines(&old, &described)),
        })
    };
    Ok(schemas.source.compute(showing).await?)
}

/// Each line of two schemas, with its mark in a unified diff.
fn diff_lines(old: &Value, new: &Value) -> Value {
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
            let context = format!(":{}:", first["context"].as_str().unwrap_or("."));
            (first["id"].clone(), format!("&subject={}", escaped(&context)))
        }
    };
    let versions =
        get(schemas, &format!("/schemas/ids/{id}/versions?deleted=true{context}")).await?;
    Ok(json!({"versions": versions}))
}

/// A schema that the user has typed, and that is not registered yet.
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

/// Checks whether a draft is compatible with its subject, and compares it with the latest version.
/// Nothing is registered.
pub(super) async fn check(schemas: &Schemas, asked: Draft) -> Result<Value, Fault> {
    let mut draft = asked.body();
    let target =
        format!("/compatibility/subjects/{}/versions?verbose=true", escaped(&asked.subject));
    let answer = schemas.source.call("POST", &target, Some(&draft)).await?;
    let changes = match schemas.version(&asked.subject, -1).await {
        Ok(latest) => {
            // A new version inherits the metadata and rules unless it has its own.
            draft["metadata"] = latest["metadata"].clone();
            draft["ruleSet"] = latest["ruleSet"].clone();
            Some(schemas.source.compute(move || diff_lines(&latest, &draft)).await?)
        }
        Err(_) => None,
    };
    Ok(
        json!({"compatible": answer["is_compatible"], "reasons": diff::reasons(&answer), "lines": changes}),
    )
}

/// Removes the bytes that `records::render_with_framing` has left in a key or a value for
/// [`decode`], and returns them: the header with the schema id, if any, and the data.
fn take_framed(piece: &mut Value) -> Option<(Option<Vec<u8>>, Vec<u8>)> {
    let framed = piece.as_object_mut()?.remove("framed")?;
    let bytes = |index: usize| STANDARD.decode(framed[index].as_str()?).ok();
    Some((bytes(0), bytes(1)?))
}

/// Decodes the keys and values in `records` that `render_with_framing` has marked as having a
/// schema. Each gets the field `schema`, with its JSON cut at `bytes_max`, or with an error.
pub(super) async fn decode(
    schemas: &Schemas,
    topic: &str,
    mut records: Vec<Value>,
    bytes_max: usize,
) -> Result<Vec<Value>, Fault> {
    let mut readers = Readers::default();
    let mut work = Vec::new();
    for index in 0..records.len() {
        for part in [Part::Key, Part::Value] {
            let Some((header, data)) = records[index].get_mut(part.name()).and_then(take_framed)
            else {
                continue;
            };
            if let Ok(frame) = Frame::read(header.as_deref(), &data) {
                // A missing schema is reported later, by the decoding.
                let _ = readers.learn(schemas, (topic, part), frame.id).await;
                work.push((index, part, header, data));
            }
        }

        // Decode what is pending, so that these schemas can be dropped before more are loaded.
        if readers.is_full() {
            records = decode_with(
                schemas,
                take(&mut readers),
                topic,
                take(&mut work),
                records,
                bytes_max,
            )
            .await?;
        }
    }
    decode_with(schemas, readers, topic, work, records, bytes_max).await
}

/// A key or value to decode: the record's index, which part it is, the schema id header, and the data.
type Framed = (usize, Part, Option<Vec<u8>>, Vec<u8>);

/// Decodes each entry of `work` on a worker thread, and stores the result in the field `schema` of
/// that key or value in `records`. `readers` must have been given their schemas.
async fn decode_with(
    schemas: &Schemas,
    readers: Readers,
    topic: &str,
    work: Vec<Framed>,
    mut records: Vec<Value>,
    bytes_max: usize,
) -> Result<Vec<Value>, Fault> {
    let topic = topic.to_owned();
    let decoding = move |job: &Job| {
        for (index, part, header, data) in work {
            if job.is_over() {
                let late = json!({"error": "the records take too long to decode"});
                records[index][part.name()]["schema"] = late;
                continue;
            }
            records[index][part.name()]["schema"] =
                match readers.decode((&topic, part), header.as_deref(), &data, Style::Readable) {
                    Ok(decoded) => {
                        let mut shown = piece(decoded.value.as_bytes(), bytes_max);
                        shown["id"] = id_text(decoded.id).into();
                        shown["type"] = decoded.format.name().into();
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
