//! The publisher of metadata, and the order in which the node's actors get each image and configuration.

use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::{Handler, Message};

use super::child;
use crate::connection_bounds::ConnectionBoundsUpdater;
use crate::listeners_actor::Rebind;
use crate::parts::NodeParts;
use vltava_broker::publisher_actor::{MAILBOX, Partitions, Published, Publisher, PublisherSpec};
use vltava_broker::settings::Reconfigured;
use vltava_metadata::Image;
use vltava_replicas::{coordinator_runtime, partition, replication};
use vltava_runtime::supervision::{Child, Handle, Port, Refused};

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    let spec = PublisherSpec {
        quorum: parts.quorum.clone(),
        image: parts.image.clone(),
        shown: parts.context.shown.clone(),
        config: parts.current.clone(),
        reconfigured: reconfigured(parts),
        quotas: parts.context.quotas.clone(),
        metrics: parts.context.metrics.clone(),
        partitions: partitions(parts),
        subscribers: subscribers(parts),
        name: "publisher",
        snapshot_bytes: parts.config.metadata_log_max_record_bytes_between_snapshots(),
        snapshot_interval_ms: parts.config.metadata_log_max_snapshot_interval_ms(),
        clock: parts.clock.clone(),
    };
    child(name, MAILBOX, &Handle::default(), spec, Publisher::new)
}

/// The receiver that applies each new image before it is published: this node's partitions, if it has any.
fn partitions(parts: &NodeParts) -> Option<Partitions> {
    let port = images(&parts.features.replicas.manager, partition::manager_actor::ImageChanged);
    parts.config.is_broker().then(|| Partitions { port, table: parts.table.clone() })
}

/// The receivers of each published image, in order: the fetchers, the coordinators, and last the lifecycle, which
/// reports the broker as ready.
fn subscribers(parts: &NodeParts) -> Vec<Port<Published>> {
    let mut subscribers = Vec::new();
    if parts.config.is_controller() {
        subscribers.push(parts.features.controller.registrar.port());
    }
    if parts.config.is_broker() {
        subscribers.extend([
            after_registration(
                parts,
                images(&parts.features.replicas.fetchers, replication::manager_actor::ImageChanged),
            ),
            images(&parts.features.groups, coordinator_runtime::manager_actor::ImageChanged),
            images(&parts.features.transactions, coordinator_runtime::manager_actor::ImageChanged),
            images(&parts.features.share, coordinator_runtime::manager_actor::ImageChanged),
            requests_port(parts),
            parts.features.broker.lifecycle.port(),
        ]);
    }
    subscribers
}

/// The subscriber for the state of request handlers.
///
/// It makes fetch sessions re-check their idle partitions when permissions change, so that readers
/// learn at once of a lost permission. It also notes deleted topics for the requests of producers.
fn requests_port(parts: &NodeParts) -> Port<Published> {
    let context = parts.context.clone();
    Port::from_fn(move |published: Published| {
        if !published.changes.acls.is_empty() {
            context.fetch_sessions.review_all();
        }
        context.lost_topics.note(&published.image, &published.changes, context.clock.monotonic());
        Ok(())
    })
}

/// Wraps `to` so that it gets no metadata images from before this process registered: those start no replicas.
fn after_registration(parts: &NodeParts, to: Port<Published>) -> Port<Published> {
    let node_id = parts.config.node_id();
    let incarnation_id = parts.incarnation_id;
    let table = parts.table.clone();
    Port::from_fn(move |published: Published| {
        let registration = published.image.cluster.broker(node_id);
        let is_registered =
            registration.is_some_and(|broker| broker.incarnation_id == incarnation_id);
        if is_registered || !table.is_empty() { to.try_send(published) } else { Ok(()) }
    })
}

/// A subscriber port that forwards only the metadata image of each publication to the actor `to`.
fn images<A, M>(to: &Handle<A>, message: fn(Arc<Image>) -> M) -> Port<Published>
where
    M: Message + Send + 'static,
    M::Result: Send,
    A: Handler<M>,
    A::Context: ToEnvelope<A, M>,
{
    let to = to.port();
    Port::from_fn(move |published: Published| {
        to.try_send(message(published.image.clone())).map_err(|refused| match refused {
            Refused::Full(_) => Refused::Full(published),
            Refused::Down(_) => Refused::Down(published),
        })
    })
}

/// The receivers of each new configuration that keep something from it. All others read the current configuration when
/// they need it.
fn reconfigured(parts: &NodeParts) -> Vec<Reconfigured> {
    let updater = Arc::new(ConnectionBoundsUpdater::new(parts.features.listeners.limits.clone()));
    let listeners = parts.features.listeners.manager.clone();
    vec![
        Arc::new(move |config| updater.update(config)),
        Arc::new(move |_| {
            // Sending fails only if the node is stopping, or if an earlier `Rebind` is still queued.
            let _ = listeners.try_send(Rebind);
        }),
    ]
}
