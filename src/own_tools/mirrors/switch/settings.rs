//! The findings of a switch's plan about settings that clients feel, and that differ between the
//! source and the destination ("this cluster"). The link's sync copies only some settings of topics,
//! and none of groups, brokers or client metrics.

use std::collections::{BTreeMap, BTreeSet};

use crate::takeover::check::report::{Findings, list_some};
use vltava_client::admin::settings::{self, BROKER, CLIENT_METRICS, GROUP, Scope, Setting};
use vltava_client::{ClientError, Cluster, identity};
use vltava_config::describe::ConfigSource;
use vltava_metadata::client_settings;
use vltava_protocol::types::list_items;
use vltava_protocol::wire::messages::api_versions::ApiVersionsRequest;

/// The most topics in one request.
const TOPICS_MAX: usize = 1_000;
/// The features whose levels say only how the nodes of one cluster work together.
const FEATURES_OF_NODES: [&str; 3] =
    ["eligible.leader.replicas.version", "kraft.version", "metadata.version"];
const SET_HERE: &str = "make them equal with vltava configs --alter, unless they differ on purpose";

/// The values of settings by their keys.
type Values = BTreeMap<String, String>;

/// One setting that differs, with its value in each cluster as the plan shows it.
#[derive(Debug, PartialEq, Eq)]
struct Difference {
    key: String,
    here: String,
    at_source: String,
}

impl Difference {
    fn text(&self) -> String {
        format!("{} is {} here, and {} at the source", self.key, self.here, self.at_source)
    }
}

/// The settings whose values differ. The order within a list does not count.
fn differences(at_source: &Values, here: &Values) -> Vec<Difference> {
    fn items<'a>(values: &'a Values, key: &str) -> BTreeSet<&'a str> {
        list_items(values.get(key).map_or("", String::as_str)).collect()
    }
    let shown = |values: &Values, key: &str| match values.get(key) {
        Some(value) if !value.is_empty() => value.clone(),
        _ => "not set".to_owned(),
    };

    let keys: BTreeSet<_> = at_source.keys().chain(here.keys()).collect();
    keys.into_iter()
        .filter(|key| items(at_source, key) != items(here, key))
        .map(|key| Difference {
            key: key.clone(),
            here: shown(here, key),
            at_source: shown(at_source, key),
        })
        .collect()
}

fn values_of(settings: impl IntoIterator<Item = Setting>) -> Values {
    settings.into_iter().filter_map(|setting| Some((setting.name, setting.value?))).collect()
}

/// Names the `topics` with a setting that differs, in one finding for each such setting.
pub(super) async fn judge_topic_settings(
    findings: &mut Findings,
    source: &mut Cluster,
    destination: &mut Cluster,
    topics: &[String],
) -> Result<(), ClientError> {
    let keys: Vec<_> = client_settings::of_topics().collect();
    let mut by_key: BTreeMap<String, Vec<(String, Difference)>> = BTreeMap::new();
    for chunk in topics.chunks(TOPICS_MAX) {
        let at_source = settings::topic_values(source, chunk, &keys).await?;
        for (topic, here) in settings::topic_values(destination, chunk, &keys).await? {
            // `link check` has reported the topics whose settings a cluster does not show.
            let Some(at_source) = at_source.get(&topic) else { continue };
            if at_source.is_empty() || here.is_empty() {
                continue;
            }
            for difference in differences(at_source, &here) {
                by_key.entry(difference.key.clone()).or_default().push((topic.clone(), difference));
            }
        }
    }

    for differing in by_key.values() {
        let cause = match differing.as_slice() {
            [] => continue,
            [(_, only)] => only.text(),
            [(topic, first), ..] => format!("{} (the values of {topic})", first.text()),
        };
        let names = list_some(differing.iter().map(|(topic, _)| topic));
        findings.difference("settings", names, cause, SET_HERE);
    }
    Ok(())
}

/// The settings of the cluster's first broker that clients feel.
async fn broker_values(cluster: &mut Cluster) -> Result<Values, ClientError> {
    let id = cluster.node_ids().await?.first().copied().unwrap_or_default().to_string();
    // Tenants and rules are set for all brokers, and some of Vltava's own settings are shown only
    // to those who name them.
    let named: Vec<_> = client_settings::of_brokers().collect();
    let mut all = settings::describe(cluster, BROKER, "", Scope::All).await?;
    all.extend(settings::describe(cluster, BROKER, &id, Scope::All).await?);
    all.extend(settings::describe(cluster, BROKER, &id, Scope::Keys(&named)).await?);

    all.retain(|setting| client_settings::is_of_broker(&setting.name));
    Ok(values_of(all))
}

/// Names the settings of brokers that differ: defaults, limits, tenants and rules for topics.
pub(super) async fn judge_broker_settings(
    findings: &mut Findings,
    source: &mut Cluster,
    destination: &mut Cluster,
) -> Result<(), ClientError> {
    let at_source = broker_values(source).await?;
    let here = broker_values(destination).await?;
    for difference in differences(&at_source, &here) {
        findings.difference("settings", "the brokers", difference.text(), SET_HERE);
    }
    Ok(())
}

/// The settings that were made for each resource of the type `kind`. They have the `origin`.
async fn own_values(
    cluster: &mut Cluster,
    kind: i8,
    origin: ConfigSource,
) -> Result<BTreeMap<String, Values>, ClientError> {
    let mut by_name = BTreeMap::new();
    for name in settings::resources(cluster, kind).await? {
        let mut all = settings::describe(cluster, kind, &name, Scope::All).await?;
        all.retain(|setting| setting.config_source == origin.code());
        by_name.insert(name, values_of(all));
    }
    Ok(by_name)
}

/// Names the settings of groups that only this cluster has. Those that only the source has are
/// obstacles, which `clients` finds.
pub(super) async fn judge_surplus_group_settings(
    findings: &mut Findings,
    source: &mut Cluster,
    destination: &mut Cluster,
) -> Result<(), ClientError> {
    let at_source = own_values(source, GROUP, ConfigSource::Group).await?;
    for (group, here) in own_values(destination, GROUP, ConfigSource::Group).await? {
        for (key, value) in here {
            if at_source.get(&group).is_none_or(|values| !values.contains_key(&key)) {
                let cause = format!("only this cluster has {key}={value}");
                findings.difference("groups", &group, cause, SET_HERE);
            }
        }
    }
    Ok(())
}

/// Names the subscriptions to client metrics that differ.
pub(super) async fn judge_client_metrics(
    findings: &mut Findings,
    source: &mut Cluster,
    destination: &mut Cluster,
) -> Result<(), ClientError> {
    let at_source = own_values(source, CLIENT_METRICS, ConfigSource::ClientMetrics).await?;
    let here = own_values(destination, CLIENT_METRICS, ConfigSource::ClientMetrics).await?;

    let names: BTreeSet<_> = at_source.keys().chain(here.keys()).collect();
    let differing =
        list_some(names.into_iter().filter(|name| at_source.get(*name) != here.get(*name)));
    if !differing.is_empty() {
        let cause = "these subscriptions to client metrics differ, or exist in only one cluster";
        findings.difference("settings", differing, cause, "see vltava client-metrics");
    }
    Ok(())
}

async fn feature_levels(cluster: &mut Cluster) -> Result<Values, ClientError> {
    let request = ApiVersionsRequest {
        client_software_name: identity::SOFTWARE.to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    let features = cluster.ask(&request).await?.finalized_features.into_iter();
    Ok(features
        .filter(|feature| !FEATURES_OF_NODES.contains(&feature.name.as_str()))
        .map(|feature| (feature.name, feature.max_version_level.to_string()))
        .collect())
}

/// Names the feature levels that differ. They decide which protocols clients can use.
pub(super) async fn judge_features(
    findings: &mut Findings,
    source: &mut Cluster,
    destination: &mut Cluster,
) -> Result<(), ClientError> {
    let mut at_source = feature_levels(source).await?;
    let mut here = feature_levels(destination).await?;
    // A cluster does not list a feature that is off.
    for name in Vec::from_iter(at_source.keys().chain(here.keys()).cloned()) {
        at_source.entry(name.clone()).or_insert_with(|| "0".to_owned());
        here.entry(name).or_insert_with(|| "0".to_owned());
    }

    for difference in differences(&at_source, &here) {
        let next = "raise the lower level with vltava features upgrade";
        findings.difference("features", "the feature levels", difference.text(), next);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_that_mean_something_else_differ() {
        let values = |pairs: &[(&str, &str)]| -> Values {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let at_source = values(&[("list", "a,b"), ("empty", ""), ("limit", "5")]);
        let here = values(&[("list", "b, a"), ("surplus", "1")]);

        let texts: Vec<_> = differences(&at_source, &here).iter().map(Difference::text).collect();
        let limit = "limit is not set here, and 5 at the source";
        assert_eq!(texts, [limit, "surplus is 1 here, and not set at the source"]);
    }
}
