//! Reads the settings of a Debezium connector in the forms in which people keep them: the JSON of Kafka
//! Connect's REST interface, the properties of a standalone worker, and Strimzi's `KafkaConnector`.
//!
//! The text has a password, so no error quotes it.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use vltava_config::parse_properties;
use vltava_protocol::captures::Settings;

const STRIMZI_KIND: &str = "KafkaConnector";

/// The name of a connector, if it has one, and its settings.
type Named = (Option<String>, Settings);

/// A resource of Kubernetes. Those of other kinds may be in the same file.
#[derive(Deserialize)]
struct Resource {
    kind: Option<String>,
    metadata: Option<Metadata>,
    spec: Option<Spec>,
}

#[derive(Deserialize)]
struct Metadata {
    name: Option<String>,
}

#[derive(Deserialize)]
struct Spec {
    class: Option<String>,
    /// A value keeps its text, even if it looks like a number.
    config: Option<BTreeMap<String, Option<String>>>,
}

pub(super) fn read_connector(text: &str) -> Result<Named, String> {
    if text.trim_start().starts_with('{') {
        return read_json(text);
    }
    if text.lines().any(|line| line.starts_with("kind:")) {
        return read_strimzi(text);
    }

    let mut settings = Settings::from_iter(parse_properties(text.as_bytes())?);
    // Nearly any text is valid as properties.
    if !settings.contains_key("connector.class") {
        return Err(format!(
            "it is neither JSON, nor a {STRIMZI_KIND}, nor properties with connector.class"
        ));
    }
    Ok((settings.remove("name"), settings))
}

/// Reads `{"name": …, "config": {…}}`, or only the settings.
fn read_json(text: &str) -> Result<Named, String> {
    let file: Value =
        serde_json::from_str(text).map_err(|error| format!("it is no JSON: {error}"))?;
    if file["kind"] == STRIMZI_KIND {
        return read_strimzi(text);
    }
    let config =
        file.get("config").unwrap_or(&file).as_object().ok_or("it has no object with settings")?;

    let mut settings = Settings::new();
    for (key, value) in config {
        match value {
            Value::Null => continue,
            Value::String(text) => settings.insert(key.clone(), text.clone()),
            Value::Bool(_) | Value::Number(_) => settings.insert(key.clone(), value.to_string()),
            Value::Array(_) | Value::Object(_) => return Err(format!("{key} must be a text")),
        };
    }
    let inner_name = settings.remove("name");
    Ok((file["name"].as_str().map(str::to_owned).or(inner_name), settings))
}

fn read_strimzi(text: &str) -> Result<Named, String> {
    let options = serde_saphyr::Options::default();
    let documents =
        serde_saphyr::from_str_multiple_with_options::<Option<Resource>, Vec<_>>(text, options)
            .map_err(|error| {
                let line = error.location().map_or(0, |location| location.line());
                format!("line {line} is no YAML, or does not fit a {STRIMZI_KIND}")
            })?;

    let is_connector = |resource: &Resource| resource.kind.as_deref() == Some(STRIMZI_KIND);
    let connectors = Vec::from_iter(documents.into_iter().flatten().filter(is_connector));
    let count = connectors.len();
    let Ok([connector]) = <[Resource; 1]>::try_from(connectors) else {
        return Err(format!("it must have one {STRIMZI_KIND}, and has {count}"));
    };
    let Some(Spec { class, config: Some(config) }) = connector.spec else {
        return Err(format!("its {STRIMZI_KIND} has no spec.config"));
    };

    let mut settings =
        Settings::from_iter(config.into_iter().filter_map(|(key, value)| Some((key, value?))));
    settings.remove("name");
    settings.extend(class.map(|class| ("connector.class".to_owned(), class)));
    Ok((connector.metadata.and_then(|metadata| metadata.name), settings))
}
