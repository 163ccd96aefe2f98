//! The parts of a bug report that any broker can give: status, events, features, topics and links.

use serde_json::{Map, Value, json};

use super::{Report, redacted};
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
/// The `config_source` in DescribeConfigs of a setting that is set on the topic itself.
const TOPIC_CONFIG_SOURCE: i8 = 1;

/// Adds the cluster's status, its events since the time `since`, the feature levels, the topics, and
/// the links over which it mirrors other clusters. `report.get` notes a part that fails as missing.
pub(super) async fn gather(report: &mut Report, cluster: &mut Cluster, since: Millis) {
    if let Some(status) = report.get("the status", health::examine(cluster)).await {
        report.text("status.txt", &status.text());
        report.json("status.json", status.json());
    }

    let question = Question { since, ..Question::default() };
    if let Some(mut answer) = report.get("the events", events::read(cluster, &question)).await {
        // Events about changed settings may have secrets in their values.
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

    let allows_creation = false;
    if let Some(metadata) = report.get("the topics", cluster.metadata(None, allows_creation)).await
    {
        add_topics(report, cluster, &metadata.topics).await;
    }
    if let Some(links) = report.get("the links", links(cluster)).await
        && !links.is_empty()
    {
        report.json("links.json", links.into());
    }
}

/// Hides secrets in the old and the new value of a changed setting.
///
/// The history is for the cluster's users, and may show more of a setting than strangers should see.
fn hide_values(event: &mut Event) {
    let Some(change) = &mut event.change else { return };
    let is_quota = change.name.ends_with("_rate") || change.name == "request_percentage";
    if is_quota {
        return;
    }

    for value in [&mut change.old, &mut change.new].into_iter().flatten() {
        let safe_value = redacted_link_setting(&change.name, value);
        if safe_value != *value {
            // The text of the event may quote the value.
            event.text = format!("changed {}", change.name);
            *value = safe_value;
        }
    }
}

/// Adds `topics.json`, with the partitions of each topic and the settings that are set on it.
async fn add_topics(report: &mut Report, cluster: &mut Cluster, topics: &[MetadataResponseTopic]) {
    let mut by_name = Map::new();
    for topic in topics {
        let partitions = topic.partitions.iter().map(|partition| {
            format!(
                "{}: leader {} in epoch {}, replicas {}, in sync {}",
                partition.partition_index,
                partition.leader_id,
                partition.leader_epoch,
                in_brackets(&partition.replica_nodes),
                in_brackets(&partition.isr_nodes)
            )
        });
        let about =
            json!({"id": topic.topic_id.to_string(), "partitions": Vec::from_iter(partitions)});
        by_name.insert(topic.name.clone().unwrap_or_default(), about);
    }

    // Add the settings, with one request for many topics. Values that are only defaults are left out.
    let mut refused = Vec::new();
    for chunk in topics.chunks(TOPICS_MAX) {
        let names = chunk.iter().filter_map(|topic| topic.name.as_ref());
        let request = settings::describe_request(settings::TOPIC, names, Scope::All);
        let Some(answer) = report.get("the settings of topics", cluster.ask(&request)).await else {
            break;
        };
        for result in answer.results {
            if let Err(why) = ClientError::check(result.error_code, None) {
                refused.push(why);
            } else if let Some(topic) = by_name.get_mut(&result.resource_name) {
                topic["settings"] = result
                    .configs
                    .iter()
                    .filter(|setting| setting.config_source == TOPIC_CONFIG_SOURCE)
                    .map(|setting| (setting.name.clone(), described(setting)))
                    .collect();
            }
        }
    }

    if let Some(why) = refused.first() {
        report.miss(&format!("the settings of {}", counted(refused.len(), "topic")), why);
    }
    report.json("topics.json", by_name.into());
}

/// Returns the value of a setting that a node has described, with secrets hidden.
pub(super) fn described(setting: &settings::Setting) -> Option<String> {
    if setting.is_sensitive {
        Some(HIDDEN.to_owned())
    } else {
        setting.value.as_ref().map(|value| redacted(&setting.name, value))
    }
}

/// Returns the settings of each link by its name. A Kafka cluster has no links.
async fn links(cluster: &mut Cluster) -> Result<Map<String, Value>, ClientError> {
    if !identity::is_vltava(&*cluster.any().await?).await? {
        return Ok(Map::new());
    }
    let links = mirrors::list(cluster).await?.into_iter().map(|link| {
        let settings = link
            .settings
            .iter()
            .map(|(key, value)| (key.clone(), redacted_link_setting(key, value)));
        (link.name.clone(), settings.collect())
    });
    Ok(links.collect())
}

/// Like [`redacted`], for a setting that may belong to a link. Brokers refuse the names with
/// `mirror.` that they do not know, so such a name counts as a known setting.
fn redacted_link_setting(name: &str, value: &str) -> String {
    if name.starts_with("mirror.") {
        secrets::in_setting(name, Some(Kind::String), value)
    } else {
        redacted(name, value)
    }
}
