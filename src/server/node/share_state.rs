//! The parts of the share coordinator, the way to those of other brokers, and the share partitions.

use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;

use super::parts::NodeParts;
use super::wiring::live_settings;
use crate::api::context::Context;
use crate::api::{auto_create, dead_letters};
use crate::clock::Clock;
use crate::config::Config;
use crate::coordinator::manager_actor::ManagerSpec;
use crate::coordinator::peers::Peers;
use crate::coordinator::shards::Shards;
use crate::metadata::Image;
use crate::metrics::Metrics;
use crate::partition::table::PartitionTable;
use crate::share_coordinator::machine::ShareMachine;
use crate::share_coordinator::network::{CreateTopic, Network};
use crate::share_coordinator::persister::Persister;
use crate::share_coordinator::service::ShareCoordinator;
use crate::share_coordinator::settings::ShareStateSettings;
use crate::share_partition::registry::{SharePartitions, Surroundings};
use crate::types::{NodeId, SHARE_TOPIC};

/// The coordinator of this node, without shards so far.
pub(super) fn coordinator(
    current: &Arc<ArcSwap<Config>>,
    clock: &Clock,
    metrics: &Metrics,
) -> ShareCoordinator {
    ShareCoordinator {
        shards: Shards::default(),
        settings: live_settings(current, ShareStateSettings::of),
        clock: clock.clone(),
        metrics: metrics.share_state.clone(),
    }
}

/// The way to all coordinators. Their topic is created through `context` when it is first needed.
pub(super) fn persister(
    (node_id, image): (NodeId, &Arc<ArcSwap<Image>>),
    here: &ShareCoordinator,
    context: &Weak<Context>,
    peers: impl Fn() -> Peers,
) -> Persister {
    let context = context.clone();
    let create_topic: CreateTopic = Arc::new(move || {
        let context = context.upgrade();
        Box::pin(async move {
            if let Some(context) = context {
                auto_create::create_internal(&context, SHARE_TOPIC).await;
            }
        })
    });
    Persister::new(Network::new(node_id, image.clone(), here.clone(), create_topic, peers))
}

/// The share partitions. They use other parts of `context`.
pub(super) fn partitions(
    context: &Weak<Context>,
    table: &Arc<PartitionTable>,
    (config, image): (&Arc<ArcSwap<Config>>, &Arc<ArcSwap<Image>>),
    persister: &Persister,
    clock: &Clock,
    to_brokers: Peers,
) -> SharePartitions {
    SharePartitions::new(Surroundings {
        table: table.clone(),
        image: image.clone(),
        config: config.clone(),
        persister: persister.clone(),
        clock: clock.clone(),
        letters: Some(dead_letters::writer(context, to_brokers)),
    })
}

/// The manager of the shards.
pub(super) fn spec(parts: &NodeParts) -> ManagerSpec<ShareMachine> {
    let coordinator = &parts.context.share_coordinator;
    let (settings, metrics) = (coordinator.settings.clone(), coordinator.metrics.clone());
    ManagerSpec {
        node_id: parts.config.node_id(),
        incarnation_id: parts.incarnation_id,
        topic: SHARE_TOPIC,
        machine: Arc::new(move |image: &Arc<Image>| {
            ShareMachine::new(settings(), image.clone())
                .with_live_settings(settings.clone())
                .with_metrics(metrics.clone())
        }),
        shards: coordinator.shards.clone(),
        table: parts.table.clone(),
        image: parts.image.clone(),
        threads: parts.threads.clone(),
        clock: parts.clock.clone(),
    }
}
