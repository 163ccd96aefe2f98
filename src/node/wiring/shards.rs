//! The wiring that the coordinators of groups, transactions and share state have in common.

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::{MAILBOX, child};
use crate::parts::NodeParts;
use vltava_config::Config;
use vltava_coordinator::{Machine, SettingsNow};
use vltava_metadata::Image;
use vltava_protocol::types::OFFSETS_TOPIC;
use vltava_replicas::coordinator_runtime::manager_actor::{ManagerSpec, ShardManager};
use vltava_replicas::coordinator_runtime::shards::Shards;
use vltava_runtime::supervision::{Child, Handle};

/// Makes the manager of a coordinator's `shards`, one for each partition of `topic` that this
/// broker leads. `machine` makes the state of a new shard.
pub(super) fn manager<M: Machine>(
    parts: &NodeParts,
    name: &str,
    handle: &Handle<ShardManager<M>>,
    topic: &'static str,
    shards: &Shards<M>,
    machine: impl Fn(&Arc<Image>) -> M + Send + Sync + 'static,
) -> Child {
    shards.metrics().held.get_or_init(|| (parts.context.metrics.held.clone(), topic));
    let threads = if topic == OFFSETS_TOPIC { &parts.group_threads } else { &parts.threads };
    let spec = ManagerSpec {
        node_id: parts.config.node_id(),
        incarnation_id: parts.incarnation_id,
        topic,
        machine: Arc::new(machine),
        shards: shards.clone(),
        table: parts.table.clone(),
        image: parts.image.clone(),
        threads: threads.clone(),
        clock: parts.clock.clone(),
    };
    child(name, MAILBOX, handle, spec, ShardManager::new)
}

/// Returns a function that gives a coordinator's current settings. `read` computes them, once for
/// each configuration.
pub(super) fn live_settings<S>(
    current: &Arc<ArcSwap<Config>>,
    read: fn(&Config) -> S,
) -> SettingsNow<S>
where
    S: Clone + Send + 'static,
{
    let current = current.clone();
    let cache = Mutex::new(None::<(Arc<Config>, S)>);
    Arc::new(move || {
        let config = current.load_full();
        let mut cached = cache.lock();
        if let Some((cached_config, settings)) = &*cached
            && Arc::ptr_eq(cached_config, &config)
        {
            return settings.clone();
        }

        let settings = read(&config);
        *cached = Some((config, settings.clone()));
        settings
    })
}
