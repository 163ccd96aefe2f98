//! Settings of topics and brokers, and the levels of a broker's loggers.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use super::topics::find_same_topic;
use vltava_client::Cluster;
use vltava_client::admin::settings::{self, Scope};
use vltava_config::keys;
use vltava_protocol::amounts::{Unit, convert_setting};
use vltava_protocol::wire::codec::Wire;

/// The kind of resource that settings belong to, with its resource type in the protocol.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
#[repr(i8)]
enum Kind {
    Topic = settings::TOPIC,
    Broker = settings::BROKER,
    Loggers = settings::LOGGERS,
}

/// The topic or broker whose settings are asked for.
#[derive(Deserialize)]
pub(super) struct Owner {
    r#type: Kind,
    name: String,
}

/// Changes to the settings of a topic or a broker.
#[derive(Deserialize)]
pub(super) struct Changes {
    r#type: Kind,
    name: String,
    /// The new values by name; none removes a setting.
    configs: BTreeMap<String, Option<String>>,
    /// The values that the user has seen; none for a setting that had none.
    #[serde(default)]
    seen: BTreeMap<String, Option<String>>,
    /// The id of the topic that the user has seen.
    id: Option<String>,
}

/// The values of settings or quotas as a user has typed them, by their names.
#[derive(Deserialize)]
pub(super) struct Typed {
    texts: BTreeMap<String, String>,
}

/// Turns amounts with units, such as `7d`, into plain numbers, as the tools do.
pub(super) fn amounts(asked: Typed) -> Result<Value, Fault> {
    let mut values = BTreeMap::new();
    for (name, text) in asked.texts {
        let value = plain_number(&name, text)?;
        values.insert(name, value);
    }
    Ok(json!({"values": values}))
}

/// Converts one value. A mistyped number is refused here, because the brokers' refusal has Kafka's
/// words, which name only a type of Java.
fn plain_number(name: &str, text: String) -> Result<String, Fault> {
    let unit = Unit::of_setting(name);
    let key = keys::find(keys::TOPIC, name).or_else(|| keys::find_setting(name));
    let value = convert_setting(name, text.trim().to_owned());
    let is_finite = value.parse::<f64>().is_ok_and(f64::is_finite);

    let (is_valid, plain_example) = match key.map(|key| key.kind) {
        Some(keys::Kind::Short | keys::Kind::Int | keys::Kind::Long) => {
            (value.parse::<i64>().is_ok(), "a whole number")
        }
        Some(keys::Kind::Double) => (is_finite, "a number such as 0.5"),
        // Quotas and the limits of tenants are in no table of keys. An empty text removes them.
        None if unit.is_some() => (is_finite || value.is_empty(), "a number"),
        _ => return Ok(text),
    };
    if is_valid {
        return Ok(value);
    }

    let example = match unit {
        Some(Unit::Millis | Unit::Seconds) => "a time such as 30s, 12h or 7d",
        Some(Unit::Bytes) => "a size such as 500MB or 10GiB",
        None => plain_example,
    };
    Err(Fault::wrong(format!("{text:?} is not {example}, which {name} needs.")))
}

pub(super) async fn describe(cluster: &mut Cluster, asked: &Owner) -> Result<Value, Fault> {
    let described =
        settings::describe(cluster, asked.r#type as i8, &asked.name, Scope::Documented).await?;
    Ok(json!({"configs": Value::from_iter(described.iter().map(|setting| setting.json(4)))}))
}

/// Changes settings, unless they or their topic are no longer those that the user has seen.
pub(super) async fn alter(cluster: &mut Cluster, asked: Changes) -> Result<Value, Fault> {
    if asked.id.is_some() {
        find_same_topic(cluster, &asked.name, asked.id.as_deref()).await?;
    }
    if !asked.seen.is_empty() {
        let keys = Vec::from_iter(asked.seen.keys().map(String::as_str));
        let present = settings::values(cluster, asked.r#type as i8, &asked.name, &keys).await?;
        for (key, seen) in &asked.seen {
            let value = present.get(key).and_then(Option::as_deref);
            if value != seen.as_deref() {
                let value = value.unwrap_or("no value");
                return Err(Fault::changed(format!("{key} was changed meanwhile, to {value}.")));
            }
        }
    }

    settings::alter(cluster, settings::change(asked.r#type as i8, asked.name, asked.configs))
        .await?;
    Ok(json!({}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_amount_may_have_a_unit_and_a_mistake_gets_an_example() {
        let read = |name, text: &str| plain_number(name, text.to_owned()).map_err(|it| it.message);
        assert_eq!(read("retention.ms", "1d").as_deref(), Ok("86400000"));
        assert_eq!(read("retention.ms", "-1").as_deref(), Ok("-1"));
        assert_eq!(read("cleanup.policy", "1d").as_deref(), Ok("1d"));
        assert!(read("segment.bytes", "1d").is_err_and(|why| why.contains("a size such as")));
        assert!(read("retention.ms", "1.5").is_err_and(|why| why.contains("a time such as")));
        assert!(read("num.io.threads", "").is_err_and(|why| why.contains("a whole number")));
        assert_eq!(read("min.cleanable.dirty.ratio", " 0.1").as_deref(), Ok("0.1"));
        assert_eq!(read("producer_byte_rate", "").as_deref(), Ok(""));
    }
}
