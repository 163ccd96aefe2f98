//! Settings of topics and brokers, and the levels of a broker's loggers.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::Fault;
use vltava_client::Cluster;
use vltava_client::admin::settings::{self, Scope};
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
}

pub(super) async fn describe(cluster: &mut Cluster, asked: &Owner) -> Result<Value, Fault> {
    let described =
        settings::describe(cluster, asked.r#type as i8, &asked.name, Scope::Documented).await?;
    Ok(json!({"configs": Value::from_iter(described.iter().map(|setting| setting.json(4)))}))
}

pub(super) async fn alter(cluster: &mut Cluster, asked: Changes) -> Result<Value, Fault> {
    settings::alter(cluster, settings::change(asked.r#type as i8, asked.name, asked.configs))
        .await?;
    Ok(json!({}))
}
