//! Settings of topics and brokers, and the levels of a broker's loggers.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};

use super::fault::{Fault, check};
use vltava_client::{Cluster, Connection};
use vltava_protocol::wire::codec::Wire;
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

const SET: i8 = 0;
const DELETE: i8 = 1;

/// The owner of settings.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Topic,
    Broker,
    Loggers,
}

impl Kind {
    /// Its number in the protocol.
    const fn code(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::Loggers => 8,
        }
    }
}

#[derive(Deserialize)]
pub(super) struct Owner {
    r#type: Kind,
    name: String,
}

#[derive(Deserialize)]
pub(super) struct Changes {
    r#type: Kind,
    name: String,
    /// The new values by name; none removes a setting.
    configs: BTreeMap<String, Option<String>>,
}

/// A connection to the broker to ask. Only a broker itself knows its own settings.
async fn node(cluster: &mut Cluster, kind: Kind, name: &str) -> Result<Arc<Connection>, Fault> {
    Ok(match name.parse() {
        Ok(id) if kind != Kind::Topic => cluster.node(id).await?,
        _ => cluster.any().await?,
    })
}

pub(super) async fn describe(cluster: &mut Cluster, asked: &Owner) -> Result<Value, Fault> {
    let resource = DescribeConfigsResource {
        resource_type: asked.r#type.code(),
        resource_name: asked.name.clone(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: true,
        ..Default::default()
    };
    let answer = node(cluster, asked.r#type, &asked.name).await?.ask(&request).await?;
    let mut configs = Vec::new();
    for result in answer.results {
        check(result.error_code, result.error_message)?;
        configs.extend(result.configs.iter().map(|config| config.json(4)));
    }
    Ok(json!({"configs": configs}))
}

pub(super) async fn alter(cluster: &mut Cluster, asked: Changes) -> Result<Value, Fault> {
    let node = node(cluster, asked.r#type, &asked.name).await?;
    let change = |(name, value): (String, Option<String>)| AlterableConfig {
        name,
        config_operation: if value.is_some() { SET } else { DELETE },
        value,
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: asked.r#type.code(),
        resource_name: asked.name,
        configs: asked.configs.into_iter().map(change).collect(),
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    for response in node.ask(&request).await?.responses {
        check(response.error_code, response.error_message)?;
    }
    Ok(json!({}))
}
