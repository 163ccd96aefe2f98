//! Saves and restores the settings of groups, such as a queue's isolation level and its dead-letter topic.

use vltava_client::admin::settings::{self, GROUP, Scope};
use vltava_client::{ClientError, Cluster};
use vltava_config::describe::ConfigSource;
use vltava_metadata::configs::ConfigMap;
use vltava_protocol::wire::messages::list_config_resources::ListConfigResourcesRequest;

/// The first version of ListConfigResources that lists groups. Kafka has it from 4.1 on.
const GROUPS_VERSION: i16 = 1;

/// The groups that have settings of their own. Such a group need not exist yet.
pub(super) async fn names(cluster: &mut Cluster) -> Result<Vec<String>, ClientError> {
    let version = cluster.any().await?.version_of::<ListConfigResourcesRequest>();
    if version.is_ok_and(|version| version >= GROUPS_VERSION) {
        settings::resources(cluster, GROUP).await
    } else {
        Ok(Vec::new())
    }
}

/// A group's own settings, without defaults.
pub(super) async fn read(cluster: &mut Cluster, group: &str) -> Result<ConfigMap, ClientError> {
    let all = settings::describe(cluster, GROUP, group, Scope::All).await?;
    let own = all.into_iter().filter(|setting| setting.config_source == ConfigSource::Group.code());
    Ok(own.filter_map(|setting| Some((setting.name, setting.value?))).collect())
}

/// Gives a group its `saved` settings. Returns `false` if it has settings already: they outlive a
/// deleted topic, and may be newer than the backup.
pub(super) async fn restore(
    cluster: &mut Cluster,
    group: &str,
    saved: &ConfigMap,
) -> Result<bool, ClientError> {
    if !read(cluster, group).await?.is_empty() {
        return Ok(false);
    }
    let values = saved.iter().map(|(key, value)| (key.as_str(), Some(value.as_str())));
    settings::alter(cluster, settings::change(GROUP, group, values)).await?;
    Ok(true)
}
