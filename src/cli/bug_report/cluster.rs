//! The parts of a bug report that any broker can give: status, events, features, topics and links.

use serde_json::{Map, Value, json};

use super::{Report, shown};
use vltava_client::admin::settings::{self, Scope};
use vltava_client::{ClientError, Cluster, events, identity, mirrors};
use vltava_config::keys::Kind;
use vltava_operations::health;
use vltava_protocol::events::{Event, HIDDEN, Question};
use vltava_protocol::text::{counted, in_brackets};
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::api_versions::ApiVersionsRequest;
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;
use vltava_tools::secrets;

/// The topics in one request for settings.
const TOPICS_MAX: usize = 500;
/// The source of a topic's own settings in DescribeConfigs.
const OWN_SOURCE: i8 = 1;

pub(super) async fn gather(report: &mut Report, cluster: &mut Cluster, since: Millis) {
    if let Some(seen) = report.get("the status", health::examine(cluster)).await {
        report.text("status.txt", &seen.text());
        report.json("status.json", seen.json());
    }
    let question = Question { since, ..Question::default() };
    if let Some(mut answer) = report.get("the events", events::read(cluster, &question)).await {
        answer.events.iter_mut().for_each(hide_values);
        report.json("events.json", events::json(&answer));
    }
    let request = ApiVersionsRequest {
        client_software_name: "vltava".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    if let Some(answer) = report.get("the feature levels", cluster.ask(&request)).await {
        for feature in answer.finalized_features {
            report.versions += &format!("{}: {}\n", feature.name, feature.max_version_level);
        }
    }
    if let Some(found) = report.get("the topics", cluster.metadata(None, false)).await {
        topics(report, cluster, &found.topics).await;
    }
    if let Some(links) = report.get("the links", links(cluster)).await.filter(|it| !it.is_empty()) {
        report.json("links.json", links.into());
    }
}

/// The history is for the cluster's users, and may show more of a setting than strangers should see.
fn hide_values(event: &mut Event) {
    let Some(change) = &mut event.change else { return };
    let is_quota = change.name.ends_with("_rate") || change.name == "request_percentage";
    for value in [&mut change.old, &mut change.new].into_iter().flatten().filter(|_| !is_quota) {
        let open = of_link(&change.name, value);
        if open != *value {
            event.text = format!("changed {}", change.name);
            *value = open;
        }
    }
}

async fn topics(report: &mut Report, cluster: &mut Cluster, topics: &[MetadataResponseTopic]) {
    let mut all = Map::new();
    for topic in topics {
        let partitions = topic.partitions.iter().map(|it| {
            format!(
                "{}: leader {} in epoch {}, replicas {}, in sync {}",
                it.partition_index,
                it.leader_id,
                it.leader_epoch,
                in_brackets(&it.replica_nodes),
                in_brackets(&it.isr_nodes)
            )
        });
        let about =
            json!({"id": topic.topic_id.to_string(), "partitions": Vec::from_iter(partitions)});
        all.insert(topic.name.clone().unwrap_or_default(), about);
    }
    let mut refused = Vec::new();
    for some in topics.chunks(TOPICS_MAX) {
        let names = some.iter().filter_map(|topic| topic.name.as_ref());
        let request = settings::describe_request(settings::TOPIC, names, Scope::All);
        let Some(answer) = report.get("the settings of topics", cluster.ask(&request)).await else {
            break;
        };
        for result in answer.results {
            if let Err(why) = ClientError::check(result.error_code, None) {
                refused.push(why);
            } else if let Some(topic) = all.get_mut(&result.resource_name) {
                let own = result.configs.iter().filter(|it| it.config_source == OWN_SOURCE);
                topic["settings"] = own.map(|it| (it.name.clone(), described(it))).collect();
            }
        }
    }
    if let Some(why) = refused.first() {
        report.miss(&format!("the settings of {}", counted(refused.len(), "topic")), why);
    }
    report.json("topics.json", all.into());
}

/// The value of a setting that a node has described.
pub(super) fn described(setting: &settings::Setting) -> Option<String> {
    if setting.is_sensitive {
        Some(HIDDEN.to_owned())
    } else {
        setting.value.as_ref().map(|value| shown(&setting.name, value))
    }
}

async fn links(cluster: &mut Cluster) -> Result<Map<String, Value>, ClientError> {
    if !identity::is_vltava(&*cluster.any().await?).await? {
        return Ok(Map::new());
    }
    let links = mirrors::list(cluster).await?.into_iter().map(|link| {
        let settings = link.settings.iter().map(|(key, value)| (key.clone(), of_link(key, value)));
        (link.name.clone(), settings.collect())
    });
    Ok(links.collect())
}

/// As [`shown`], for a setting that may be a link's. Brokers refuse the names with `mirror.` that they do not know.
fn of_link(name: &str, value: &str) -> String {
    if name.starts_with("mirror.") {
        secrets::in_setting(name, Some(Kind::String), value)
    } else {
        shown(name, value)
    }
}
