//! What the requests of clients meet of cluster mirrors. `src/mirrors` answers the requests about mirrors themselves.
//!
//! After a switch, `moved` sends clients to the other cluster, and `standby` refuses the changes of tools.

pub(super) mod moved;
pub(super) mod standby;

use super::config_changes::current_config;
use super::context::{Call, Context};
use super::permissions;
use super::problems::list_names;
use vltava_config::topic_rules::TopicRules;
use vltava_metadata::{mirrors, switches};
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::types::Millis;

/// For how long the fence of a planned switch may refuse producers before that is a problem.
const SWITCH_REFUSALS_MAX_MS: Millis = 10_000;

/// Whether a change of settings may come from the sync of a mirror: a resource in `names` is a mirrored topic, and the
/// caller may change the cluster's settings, as the owner of a link does. False if there are no rules.
pub(super) async fn may_sync_mirror(call: &Call, names: &[&str]) -> bool {
    let image = call.context.image();
    let is_mirror_with_rules = names.iter().any(|name| mirrors::is_mirrored(&image, name))
        && TopicRules::from_config(&current_config(&call.context, &image)).is_some();
    is_mirror_with_rules && call.may_cluster(&permissions::INCREMENT_CONFIGS).await
}

/// The problem that producers try to write to fenced topics, if any do. They get an error after
/// which they retry until their records time out, and so cannot tell anybody the cause.
pub(super) fn fenced_writes_problem(context: &Context) -> Option<Problem> {
    let image = context.image();
    let now = context.clock.now();
    let mut topics = Vec::new();
    for (topic, fence) in switches::fences(&image) {
        // The serial number 0 marks the fence of a failover, where every refusal counts.
        let tolerated_ms = if fence.is_failover() { 0 } else { SWITCH_REFUSALS_MAX_MS };
        let refuses_producers = topic
            .registrations()
            .filter_map(|(id, _)| context.partitions.get(&id))
            .filter_map(|replica| replica.fence_refusals.lock().lasted_ms(now))
            .any(|lasted_ms| lasted_ms >= tolerated_ms);
        if refuses_producers {
            topics.push(topic.name.to_string());
        }
    }
    if topics.is_empty() {
        return None;
    }

    Some(Code::WritesFenced.problem(format!(
        "producers are refused by a fence (docs/join/switching.md): {}. Move them to the cluster that \
         has taken over, or finish the switch. If this cluster is to take the writes, run `vltava \
         cluster-mirrors --unfence --execute`",
        list_names(topics)
    )))
}
