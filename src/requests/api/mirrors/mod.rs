//! What the requests of clients meet of cluster mirrors. `src/mirrors` answers the requests about mirrors themselves.
//!
//! After a switch, `moved` sends clients to the other cluster, and `standby` refuses the changes of tools.

pub(super) mod moved;
pub(super) mod standby;

use super::config_changes::current_config;
use super::context::Call;
use super::permissions;
use vltava_config::topic_rules::TopicRules;
use vltava_metadata::mirrors;

/// Whether a change of settings may come from the sync of a mirror: a resource in `names` is a mirrored topic, and the
/// caller may change the cluster's settings, as the owner of a link does. False if there are no rules.
pub(super) async fn may_sync_mirror(call: &Call, names: &[&str]) -> bool {
    let image = call.context.image();
    let is_mirror_with_rules = names.iter().any(|name| mirrors::is_mirrored(&image, name))
        && TopicRules::from_config(&current_config(&call.context, &image)).is_some();
    is_mirror_with_rules && call.may_cluster(&permissions::INCREMENT_CONFIGS).await
}
