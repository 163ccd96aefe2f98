//! Builds the share coordinator, the client for the share coordinators of all brokers, and the share partitions.

use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;

use super::shards::{self, live_settings};
use crate::parts::NodeParts;
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_metrics::Metrics;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, SHARE_TOPIC};
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_replicas::coordinator_runtime::shards::Shards;
use vltava_replicas::partition::table::PartitionTable;
use vltava_requests::api::context::Context;
use vltava_requests::api::{auto_create, masks, node_topics};
use vltava_runtime::supervision::Child;
use vltava_share::coordinator::machine::ShareMachine;
use vltava_share::coordinator::network::{CreateTopic, Network};
use vltava_share::coordinator::persister::Persister;
use vltava_share::coordinator::service::ShareCoordinator;
use vltava_share::coordinator::settings::ShareStateSettings;
use vltava_share::dead_letters;
use vltava_share::partition::registry::{Dependencies, SharePartitions};

/// The coordinator of this node, without shards so far.
pub(super) fn coordinator(
    current: &Arc<ArcSwap<Config>>,
    clock: &Clock,
    metrics: &Metrics,
) -> ShareCoordinator {
    ShareCoordinator {
        shards: Shards::default(),
        settings: live_settings(current, ShareStateSettings::from_config),
        clock: clock.clone(),
        metrics: metrics.share_state.clone(),
    }
}

/// The client for all share coordinators. Their topic is created through `context` when it is first needed.
pub(super) fn persister(
    node_id: NodeId,
    image: &Arc<ArcSwap<Image>>,
    local: &ShareCoordinator,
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
    Persister::new(Network::new(node_id, image.clone(), local.clone(), create_topic, peers))
}

/// The parts of a node that share partitions and their dead letters use.
#[derive(Clone, Copy)]
pub(super) struct Services<'a> {
    pub(super) config: &'a Arc<ArcSwap<Config>>,
    pub(super) image: &'a Arc<ArcSwap<Image>>,
    pub(super) clock: &'a Clock,
    pub(super) metrics: &'a Arc<Metrics>,
}

/// Builds the registry of share partitions. To write dead letters, they must create the queue's
/// topic, and mask (hide) the tagged fields of the copied records. They do both through `context`,
/// which in turn holds them, and so is a weak reference.
pub(super) fn partitions(
    context: &Weak<Context>,
    table: &Arc<PartitionTable>,
    services: Services<'_>,
    persister: &Persister,
    to_brokers: Peers,
) -> SharePartitions {
    let Services { config, image, clock, metrics } = services;
    let for_topics = context.clone();
    let for_masks = context.clone();
    let for_letters = dead_letters::Context {
        partitions: table.clone(),
        image: image.clone(),
        config: config.clone(),
        clock: clock.clone(),
        metrics: metrics.clone(),
        create_topic: Box::new(move |name, configs| {
            let context = for_topics.upgrade().ok_or(ErrorCode::UnknownServerError);
            Box::pin(async move { node_topics::create(&*context?, name, configs).await })
        }),
        mask: Box::new(move |id, batches| {
            let context = for_masks.upgrade().ok_or(ErrorCode::UnknownServerError);
            Box::pin(async move { masks::with_all_masked(&*context?, id, batches).await })
        }),
    };

    SharePartitions::new(Dependencies {
        table: table.clone(),
        image: image.clone(),
        config: config.clone(),
        persister: persister.clone(),
        clock: clock.clone(),
        letters: Some(dead_letters::writer(for_letters, to_brokers)),
    })
}

/// The manager of the share coordinator's shards.
pub(crate) fn manager(parts: &Arc<NodeParts>, name: &str) -> Child {
    let coordinator = &parts.context.share_coordinator;
    let settings = coordinator.settings.clone();
    let metrics = coordinator.metrics.clone();
    shards::manager(
        parts,
        name,
        &parts.features.share,
        SHARE_TOPIC,
        &coordinator.shards,
        move |image| {
            ShareMachine::new(settings(), image.clone())
                .with_live_settings(settings.clone())
                .with_metrics(metrics.clone())
        },
    )
}
