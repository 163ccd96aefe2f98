//! How long messages wait in the mailboxes of the actors of which a node has only one. Each scrape
//! measures it with a probe message.
//!
//! An actor that is stuck or overloaded delays all its callers. The shards of coordinators count their waiting requests
//! themselves (`event_queue_size`).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use actix::dev::ToEnvelope;
use actix::{Actor, Context, Handler};
use tokio::time::{Instant, timeout_at};

use crate::parts::NodeParts;
use vltava_broker::in_sync_actor::InSync;
use vltava_broker::lifecycle_actor::LifecycleActor;
use vltava_controller::actor::Controller;
use vltava_metrics::{Family, Found, Metrics, Page, Sample};
use vltava_raft::actor::QuorumActor;
use vltava_replicas::partition::manager_actor::PartitionManager;
use vltava_replicas::replication::manager_actor::FetcherManager;
use vltava_runtime::supervision::Handle;

/// The longest wait that a scrape measures.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A probe message that an actor answers as soon as it handles it.
struct Ping;

vltava_runtime::without_reply!(Ping);

macro_rules! answer_pings {
    ($($actor:ty),*) => {$(
        impl Handler<Ping> for $actor {
            type Result = ();

            fn handle(&mut self, _: Ping, _: &mut Context<Self>) {}
        }
    )*};
}

answer_pings!(Controller, FetcherManager, InSync, LifecycleActor, PartitionManager, QuorumActor);

/// How long a probe has waited for its actor, or `None` if the actor is down or not in this node.
type Probe = Pin<Box<dyn Future<Output = Option<Duration>>>>;

/// Sends a probe to `actor` at once. The returned future waits for the answer, but not beyond
/// `until`.
fn send_probe<A>(actor: &Handle<A>, until: Instant) -> Probe
where
    A: Actor + Handler<Ping>,
    A::Context: ToEnvelope<A, Ping>,
{
    let Some(address) = actor.get() else { return Box::pin(std::future::ready(None)) };
    let began = Instant::now();
    let answer = address.send(Ping);
    Box::pin(async move {
        match timeout_at(until, answer).await {
            Ok(Err(_)) => None,
            Ok(Ok(())) | Err(_) => Some(began.elapsed()),
        }
    })
}

/// Registers the collector that probes the mailboxes.
pub(super) fn install(metrics: &Metrics, parts: &Arc<NodeParts>) {
    let parts = Arc::downgrade(parts);
    metrics.on_scrape_ask(move || {
        let parts = parts.upgrade();
        Box::pin(async move {
            let mut samples = Vec::new();
            for (actor, probe) in parts.iter().flat_map(|parts| send_probes(parts)) {
                if let Some(wait) = probe.await {
                    samples.push(Sample::labelled("actor", actor, wait.as_secs_f64()));
                }
            }

            let help =
                "How long a probe message waited for an actor at this scrape, at most a second.";
            let family = Family::gauges("vltava_actor_mailbox_wait_seconds", help, samples);
            Box::new(move || Page::from(vec![family])) as Found
        })
    });
}

/// Sends all probes before any is awaited, so that they wait side by side.
fn send_probes(parts: &NodeParts) -> [(&'static str, Probe); 6] {
    let until = Instant::now() + WAIT_MAX;
    [
        ("controller", send_probe(&parts.features.controller.actor, until)),
        ("fetchers", send_probe(&parts.features.replicas.fetchers, until)),
        ("in-sync", send_probe(&parts.context.in_sync, until)),
        ("lifecycle", send_probe(&parts.features.broker.lifecycle, until)),
        ("partitions", send_probe(&parts.features.replicas.manager, until)),
        ("quorum", send_probe(parts.quorum.actor(), until)),
    ]
}
