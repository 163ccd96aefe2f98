//! The settings of a topic, of a broker, and the defaults of all brokers.

use serde::Deserialize;
use serde_json::{Value, json};

use super::links::{Links, Place};
use super::topics;
use crate::rest::body_limits::BoundedList;
use crate::rest::call::{Answer, Call};
use crate::rest::failure::Failure;
use vltava_client::Cluster;
use vltava_client::admin::Checked;
use vltava_client::admin::settings::{self, Scope, Setting};
use vltava_config::describe::ConfigSource;
use vltava_protocol::types::NodeId;

/// The resource that settings belong to: a topic, a broker, or all brokers.
#[derive(Clone, Copy)]
pub(in crate::rest) enum Owner<'a> {
    Topic(&'a str),
    Broker(NodeId),
    Cluster,
}

impl Owner<'_> {
    /// The resource type and the resource name in Kafka's protocol.
    fn resource(self) -> (i8, String) {
        match self {
            Self::Topic(name) => (settings::TOPIC, name.to_owned()),
            Self::Broker(id) => (settings::BROKER, id.to_string()),
            Self::Cluster => (settings::BROKER, String::new()),
        }
    }

    /// The REST resource kind of the settings, the URL path of their owner, and the path segment for one setting.
    fn names(self) -> (&'static str, Place, &'static str) {
        match self {
            Self::Topic(name) => ("KafkaTopicConfig", Place::topic(name), "config"),
            Self::Broker(id) => ("KafkaBrokerConfig", Place::broker(id), "config"),
            Self::Cluster => ("KafkaClusterConfig", Place::default(), "broker-config"),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Changes {
    data: BoundedList<Change>,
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

/// Answers a call for the settings of `owner`: a topic, a broker, or the cluster. `path` begins
/// with `configs` or `configs:alter`, or for the cluster with `broker-configs` or
/// `broker-configs:alter`.
pub(super) async fn route(
    call: &Call<'_>,
    owner: Owner<'_>,
    path: &[&str],
) -> Result<Answer, Failure> {
    let links = Links::new(call);
    // `kind` is the REST resource kind of these settings, and `place` has the owner's URL path.
    let (kind, place, segment) = owner.names();
    let mut client = call.client().await?;
    let cluster = client.cluster();
    // Makes a list of changes that has just one.
    let single = |name: &str, value, operation: &str| {
        let change = Change { name: name.to_owned(), value, operation: Some(operation.to_owned()) };
        Changes { data: BoundedList(vec![change]), validate_only: None }
    };

    // `segment` is `config` or `broker-config`, so the suffix is `s` or `s:alter`. A GET is answered at
    // once. The other calls give the changes to make.
    let suffix = path.first().and_then(|first| first.strip_prefix(segment));
    let changes = match (call.method(), suffix, path.get(1..).unwrap_or_default()) {
        ("GET", Some("s"), []) => {
            let list = links.list(kind, &format!("{}/{segment}s", place.path));
            let configs = describe(cluster, owner).await?;
            return list
                .finish_with(configs.iter().map(|config| config_to_json(&links, owner, config)));
        }
        ("GET", Some("s"), [name]) => {
            let setting = describe(cluster, owner)
                .await?
                .into_iter()
                .find(|config| config.name == *name)
                .ok_or_else(|| Failure::missing(format!("The setting {name}")))?;
            return Ok(config_to_json(&links, owner, &setting).into());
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
) -> Result<Vec<Setting>, Failure> {
    let (kind, name) = owner.resource();
    let mut configs = settings::describe(cluster, kind, &name, Scope::Synonyms).await?;
    configs.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(configs)
}

/// Sets or deletes settings with IncrementalAlterConfigs.
async fn alter(
    cluster: &mut Cluster,
    owner: Owner<'_>,
    changes: Changes,
) -> Result<Answer, Failure> {
    let mut configs = Vec::new();
    for Change { name, value, operation } in changes.data.0 {
        let deletes = match operation.as_deref().map(str::to_ascii_uppercase).as_deref() {
            Some("SET") | None => false,
            Some("DELETE") => true,
            Some(_) => return Err(Failure::wrong("An operation is SET or DELETE.")),
        };
        configs.push(settings::operation(name, value, deletes));
    }

    let (kind, name) = owner.resource();
    let mut request = settings::alter_request(vec![settings::change_by(kind, &name, configs)]);
    request.validate_only = changes.validate_only.unwrap_or(false);
    settings::ask(cluster, kind, &name, &request).await?.checked()?;
    Ok(Answer::done())
}

pub(super) async fn list_for_all_brokers(call: &Call<'_>) -> Result<Answer, Failure> {
    let links = Links::new(call);
    let mut client = call.client().await?;
    let mut list = links.list("KafkaBrokerConfig", "/brokers/-/configs");
    for owner in client.cluster().node_ids().await?.into_iter().map(Owner::Broker) {
        list.extend(
            describe(client.cluster(), owner)
                .await?
                .iter()
                .map(|config| config_to_json(&links, owner, config)),
        )?;
    }
    list.finish_with([])
}

/// Lists the settings of all topics, except those that the user may not read or that are gone.
pub(super) async fn list_for_all_topics(call: &Call<'_>) -> Result<Answer, Failure> {
    let links = Links::new(call);
    let mut client = call.client().await?;
    let mut list = links.list("KafkaTopicConfig", "/topics/-/configs");
    for topic in topics::list_topics(client.cluster()).await? {
        let owner = Owner::Topic(topic.name.as_deref().unwrap_or_default());
        match describe(client.cluster(), owner).await {
            Err(Failure { code: Failure::DENIED | Failure::NO_TOPIC, .. }) => {}
            configs => {
                list.extend(configs?.iter().map(|config| config_to_json(&links, owner, config)))?
            }
        }
    }
    list.finish_with([])
}

/// Returns the resource for one setting of `owner`: its value, where that comes from, and the
/// settings that it overrides.
fn config_to_json(links: &Links, owner: Owner<'_>, config: &Setting) -> Value {
    let source = ConfigSource::name_of;
    let synonyms = config
        .synonyms
        .iter()
        .map(|synonym| json!({"name": synonym.name, "value": synonym.value, "source": source(synonym.source)}));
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
    let (kind, place, segment) = owner.names();
    links.resource(kind, &place.child(segment, &config.name), fields)
}
