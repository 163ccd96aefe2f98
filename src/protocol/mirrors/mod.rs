//! The values of cluster mirrors (KIP-1279) that tools, brokers and controllers exchange. The service is `src/mirrors`.
//!
//! The requests of KIP-1279 are not final, so these are IncrementalAlterConfigs and DescribeConfigs, with kinds of
//! resources that Kafka does not have. [`link`] has the settings of a link, [`state`] those of topics and partitions.
//! [`switch`] has the stages of a switch between two clusters, and [`questions`] what it asks their brokers.

pub mod answers;
pub mod link;
pub mod link_sync;
pub mod questions;
pub mod state;
pub mod switch;
pub mod vendors;

use crate::extensions::mirror_resource::{LINK, SWITCH};
use crate::wire::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};

/// The config entry that names the action of a mirror request.
pub const ACTION: &str = "action";
/// The config entry by which a mirror request allows records to be truncated.
pub const TRUNCATE: &str = "truncate";
/// The config entry by which a broker tells the controller that a recovered mirror has a new source
/// cluster. Its value is an encoded [`state::Mirror`].
pub const SUCCESSOR: &str = "successor";
/// The entry of a start that names the source's topic, if the link's prefix alone does not lead to it.
pub const SOURCE_NAME: &str = "source.name";
/// The entry of a sync status that holds the link's user name at the source.
pub const SOURCE_USER: &str = "source.user";

/// The start of the client id with which a link's sync changes its own cluster. The link's name follows.
pub const SYNC_CLIENT_PREFIX: &str = "mirror-copier-";

/// The most topics in one request.
pub const TOPICS_MAX: usize = 1_000;
/// The error for a topic that must be sent again in another request. Tools compare it, so it must not change.
pub const SEND_ALONE: &str = "A request changes one cluster mirror or one topic.";

/// Whether `kind` is one of the resource types of mirrors.
pub const fn is_mirror_resource(kind: i8) -> bool {
    matches!(kind, LINK..=SWITCH)
}

/// Builds the resource of a mirror request: its type and name, its action, and further entries.
/// An entry without a value is deleted.
pub fn resource_with<K: Into<String>>(
    (resource_type, name): (i8, &str),
    action: &str,
    entries: impl IntoIterator<Item = (K, Option<String>)>,
) -> AlterConfigsResource {
    let mut configs = vec![config_entry(ACTION.to_owned(), Some(action.to_owned()))];
    configs.extend(entries.into_iter().map(|(name, value)| config_entry(name.into(), value)));
    let resource_name = name.to_owned();
    AlterConfigsResource { resource_type, resource_name, configs, ..Default::default() }
}

/// Builds an entry that sets `name` to `value`, or deletes it if there is no value.
fn config_entry(name: String, value: Option<String>) -> AlterableConfig {
    // The protocol's operations are 0 for SET and 1 for DELETE.
    let config_operation = i8::from(value.is_none());
    AlterableConfig { name, config_operation, value, ..Default::default() }
}

/// The value of a resource's entry.
pub fn entry_of<'a>(resource: &'a AlterConfigsResource, name: &str) -> Option<&'a str> {
    resource.configs.iter().find(|config| config.name == name)?.value.as_deref()
}
