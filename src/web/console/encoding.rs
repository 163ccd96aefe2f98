//! Turns a typed key or value into bytes: by the topic's schema, unless the user chooses another one or plain text.

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use super::schemas::latest_versions;
use super::topics::{Named, find_topic};
use crate::local_registry::Schemas;
use vltava_client::Cluster;
use vltava_config::NameStrategy;
use vltava_metadata::masks::strategies;
use vltava_schemas::catalog::{Choice, Naming, Part};
use vltava_schemas::values_in;

/// The most values in typed JSON. Each takes about a hundred bytes while it is encoded.
const VALUES_MAX: usize = 100_000;
/// The most subjects that a page offers.
const OFFERED_MAX: usize = 200;

/// How the text that the user has typed becomes the bytes of a key or a value.
#[derive(Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Encoding {
    /// The latest schema of the topic's subject; text if there is no such subject.
    #[default]
    Topic,
    Text,
    /// `message` is the full name of a Protobuf message, if it is not the first.
    Schema {
        subject: String,
        version: i64,
        message: Option<String>,
    },
}

/// Returns the topic's subject name strategy for its keys or its values.
fn strategy(schemas: &Schemas, topic: &str, part: Part) -> NameStrategy {
    let image = schemas.source.registry.context().image();
    let [key, value] =
        image.configs.topic(topic).map_or([NameStrategy::Topic; 2], |configs| strategies(configs));
    if part == Part::Key { key } else { value }
}

/// The schemas among which a page lets its user choose, for keys and for values.
pub(super) async fn offered(
    cluster: &mut Cluster,
    Named { topic }: Named,
    schemas: Option<&Schemas>,
) -> Result<Value, Fault> {
    find_topic(cluster, &topic).await?;
    let mut offered = json!({"key": [], "value": []});
    let Some(schemas) = schemas else { return Ok(offered) };

    for part in [Part::Key, Part::Value] {
        let prefix = match strategy(schemas, &topic, part) {
            NameStrategy::Record => String::new(),
            NameStrategy::TopicRecord => format!("{topic}-"),
            NameStrategy::Topic => {
                offered[part.name()] = latest_version_as_list(schemas, &part.subject(&topic)).await;
                continue;
            }
        };
        let versions = latest_versions(schemas, &prefix).await?;
        offered[part.name()] = json!(versions[..versions.len().min(OFFERED_MAX)]);
    }
    Ok(offered)
}

/// Returns a list with the latest version of `subject`, or an empty list if there is no such
/// subject. If the registry refuses to answer, the entry has its `error`.
async fn latest_version_as_list(schemas: &Schemas, subject: &str) -> Value {
    match schemas.version(subject, -1).await {
        Ok(latest) => {
            let kind = latest["schemaType"].as_str().unwrap_or("AVRO");
            json!([{"subject": subject, "version": latest["version"], "id": latest["id"], "type": kind}])
        }
        Err(refusal) if refusal.is_missing() => json!([]),
        Err(refusal) => json!([{"subject": subject, "version": -1, "error": refusal.message}]),
    }
}

#[derive(Deserialize)]
pub(super) struct Sampled {
    subject: String,
    version: i64,
    message: Option<String>,
}

/// A record with all fields of a schema, as text.
pub(super) async fn sample(schemas: &Schemas, asked: Sampled) -> Result<Value, Fault> {
    let naming = Naming::Subject(asked.subject);
    let choice = Choice::Version(asked.version);
    let writer =
        schemas.writer(("", Part::Value), &naming, &choice, asked.message.as_deref()).await?;
    let sample = schemas
        .source
        .work(move |_| writer.sample())
        .await?
        .ok_or_else(|| Fault::too_large("This schema is too large for a sample."))?;
    Ok(json!({"text": format!("{sample:#}")}))
}

/// Encodes the `text` that the user has typed as the key or the value of a record for `topic`.
/// `None` stays null. `encoding` is the user's choice: plain text, a given schema, or the latest
/// schema of the topic's own subject.
///
/// The text is sent as it is only if the user chose so, or if the topic certainly has no subject.
/// Any other failure of the registry is an error, so that a topic with a schema gets no plain text.
pub(super) async fn encode(
    schemas: Option<&Schemas>,
    topic: &str,
    part: Part,
    encoding: Encoding,
    text: Option<String>,
) -> Result<Option<Vec<u8>>, Fault> {
    let Some(text) = text else { return Ok(None) };
    let name = part.name();

    // Choose the subject and its version, of which -1 is the latest.
    let (schemas, subject, version, message) = match (encoding, schemas) {
        (Encoding::Text, _) | (Encoding::Topic, None) => return Ok(Some(text.into_bytes())),
        (Encoding::Schema { .. }, None) => {
            return Err(Fault::unknown("This cluster has no schema registry."));
        }
        (Encoding::Schema { subject, version, message }, Some(schemas)) => {
            (schemas, subject, version, message)
        }
        (Encoding::Topic, Some(schemas)) => {
            if strategy(schemas, topic, part) != NameStrategy::Topic {
                let why = format!("This topic has a subject for each type of {name}: choose one.");
                return Err(Fault::wrong(why));
            }
            let subject = part.subject(topic);
            match schemas.version(&subject, -1).await {
                Err(refusal) if refusal.is_missing() => return Ok(Some(text.into_bytes())),
                // Any other error comes up again below, where it is reported.
                _ => (schemas, subject, -1, None),
            }
        }
    };

    let naming = Naming::Subject(subject.clone());
    let choice = Choice::Version(version);
    let writer = schemas
        .writer((topic, part), &naming, &choice, message.as_deref())
        .await
        .map_err(|refusal| {
            let message = format!("The {name} cannot be encoded by {subject}: {refusal}");
            Fault { message, ..refusal.into() }
        })?;

    // Limit the number of values in the JSON before it is parsed, and encode it on a worker thread.
    if values_in(text.as_bytes()) > VALUES_MAX {
        return Err(Fault::too_large(format!("The {name} has more than {VALUES_MAX} values.")));
    }
    let encoded = schemas.source.work(move |_| writer.encode(text.as_bytes())).await?;
    encoded
        .map(Some)
        .map_err(|why| Fault::wrong(format!("The {name} does not fit {subject}: {why}")))
}
