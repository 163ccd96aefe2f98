//! The settings of a topic, of a broker, and the defaults of all brokers.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};

use super::links::{Links, Place};
use super::topics;
use crate::rest::body_limits::Few;
use crate::rest::call::{Answer, Call};
use crate::rest::failure::{Failure, check};
use vltava_client::{Cluster, Connection};
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult as Config,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

/// The sources of a value, by their numbers in the protocol.
const SOURCES: [&str; 7] = [
    "UNKNOWN",
    "DYNAMIC_TOPIC_CONFIG",
    "DYNAMIC_BROKER_CONFIG",
    "DYNAMIC_DEFAULT_BROKER_CONFIG",
    "STATIC_BROKER_CONFIG",
    "DEFAULT_CONFIG",
    "DYNAMIC_BROKER_LOGGER_CONFIG",
];

/// The owner of settings.
#[derive(Clone, Copy)]
pub(in crate::rest) enum Owner<'a> {
    Topic(&'a str),
    Broker(NodeId),
    Cluster,
}

impl Owner<'_> {
    /// Its type and its name in the protocol.
    fn resource(self) -> (i8, String) {
        match self {
            Self::Topic(name) => (2, name.to_owned()),
            Self::Broker(id) => (4, id.to_string()),
            Self::Cluster => (4, String::new()),
        }
    }

    /// The kind of its settings, its own place, and the word for one of its settings in a path.
    fn names(self) -> (&'static str, Place, &'static str) {
        match self {
            Self::Topic(name) => ("KafkaTopicConfig", Place::topic(name), "config"),
            Self::Broker(id) => ("KafkaBrokerConfig", Place::broker(id), "config"),
            Self::Cluster => ("KafkaClusterConfig", Place::default(), "broker-config"),
        }
    }

    /// A connection to the broker to ask. Only a broker itself knows its own settings.
    async fn node(self, cluster: &mut Cluster) -> Result<Arc<Connection>, Failure> {
        Ok(match self {
            Self::Broker(id) => cluster.node(id).await?,
            _ => cluster.any().await?,
        })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Changes {
    data: Few<Change>,
    validate_only: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change {
    name: String,
    value: Option<String>,
    operation: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewValue {
    value: String,
}

pub(super) async fn route(
    call: &Call<'_>,
    owner: Owner<'_>,
    path: &[&str],
) -> Result<Answer, Failure> {
    let (links, (kind, place, word)) = (Links::new(call), owner.names());
    let mut client = call.client().await?;
    let cluster = client.cluster();
    let single = |name: &str, value, operation: &str| {
        let change = Change { name: name.to_owned(), value, operation: Some(operation.to_owned()) };
        Changes { data: Few(vec![change]), validate_only: None }
    };
    let suffix = path.first().and_then(|first| first.strip_prefix(word));
    let changes = match (call.method(), suffix, path.get(1..).unwrap_or_default()) {
        ("GET", Some("s"), []) => {
            let (list, all) = (
                links.list(kind, &format!("{}/{word}s", place.path)),
                describe(cluster, owner).await?,
            );
            return list.with(all.iter().map(|config| shown(&links, owner, config)));
        }
        ("GET", Some("s"), [name]) => {
            let found =
                describe(cluster, owner).await?.into_iter().find(|config| config.name == *name);
            let found = found.ok_or_else(|| Failure::missing(format!("The setting {name}")))?;
            return Ok(shown(&links, owner, &found).into());
        }
        ("PUT", Some("s"), [name]) => single(name, Some(call.read::<NewValue>()?.value), "SET"),
        ("DELETE", Some("s"), [name]) => single(name, None, "DELETE"),
        ("POST", Some("s:alter"), []) => call.read()?,
        _ => return Err(Failure::no_route()),
    };
    alter(cluster, owner, changes).await
}

pub(in crate::rest) async fn describe(
    cluster: &mut Cluster,
    owner: Owner<'_>,
) -> Result<Vec<Config>, Failure> {
    let (resource_type, resource_name) = owner.resource();
    let resource = DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    };
    let mut result =
        owner.node(cluster).await?.ask(&request).await?.results.pop().unwrap_or_default();
    check(result.error_code, result.error_message)?;
    result.configs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(result.configs)
}

async fn alter(
    cluster: &mut Cluster,
    owner: Owner<'_>,
    changes: Changes,
) -> Result<Answer, Failure> {
    let config = |Change { name, value, operation }| {
        let config_operation = match operation.as_deref().map(str::to_ascii_uppercase).as_deref() {
            Some("SET") | None => 0,
            Some("DELETE") => 1,
            Some(_) => return Err(Failure::wrong("An operation is SET or DELETE.")),
        };
        Ok(AlterableConfig { name, config_operation, value, ..Default::default() })
    };
    let configs = changes.data.0.into_iter().map(config).collect::<Result<_, _>>()?;
    let (resource_type, resource_name) = owner.resource();
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type,
            resource_name,
            configs,
            ..Default::default()
        }],
        validate_only: changes.validate_only.unwrap_or(false),
        ..Default::default()
    };
    for response in owner.node(cluster).await?.ask(&request).await?.responses {
        check(response.error_code, response.error_message)?;
    }
    Ok(Answer::done())
}

pub(super) async fn of_all_brokers(call: &Call<'_>) -> Result<Answer, Failure> {
    let (links, mut client) = (Links::new(call), call.client().await?);
    let mut list = links.list("KafkaBrokerConfig", "/brokers/-/configs");
    for owner in client.cluster().node_ids().await?.into_iter().map(Owner::Broker) {
        list.extend(
            describe(client.cluster(), owner)
                .await?
                .iter()
                .map(|config| shown(&links, owner, config)),
        )?;
    }
    list.with([])
}

pub(super) async fn of_all_topics(call: &Call<'_>) -> Result<Answer, Failure> {
    let (links, mut client) = (Links::new(call), call.client().await?);
    let mut list = links.list("KafkaTopicConfig", "/topics/-/configs");
    for topic in topics::all(client.cluster()).await? {
        let owner = Owner::Topic(topic.name.as_deref().unwrap_or_default());
        match describe(client.cluster(), owner).await {
            Err(Failure { code: Failure::DENIED | Failure::NO_TOPIC, .. }) => {}
            configs => list.extend(configs?.iter().map(|config| shown(&links, owner, config)))?,
        }
    }
    list.with([])
}

fn shown(links: &Links, owner: Owner<'_>, config: &Config) -> Value {
    let source = |code: i8| {
        *usize::try_from(code).ok().and_then(|at| SOURCES.get(at)).unwrap_or(&SOURCES[0])
    };
    let synonyms = config
        .synonyms
        .iter()
        .map(|it| json!({"name": it.name, "value": it.value, "source": source(it.source)}));
    let (field, value) = match owner {
        Owner::Topic(name) => ("topic_name", json!(name)),
        Owner::Broker(id) => ("broker_id", json!(id)),
        Owner::Cluster => ("config_type", json!("BROKER")),
    };
    let fields = json!({
        field: value,
        "name": config.name,
        "value": config.value,
        "is_default": source(config.config_source) == "DEFAULT_CONFIG",
        "is_read_only": config.read_only,
        "is_sensitive": config.is_sensitive,
        "source": source(config.config_source),
        "synonyms": synonyms.collect::<Value>(),
    });
    let (kind, place, word) = owner.names();
    links.resource(kind, &place.child(word, &config.name), fields)
}
