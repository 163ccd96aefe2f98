//! The wait between a stop signal and the shutdown, for at most `safe.shutdown.timeout.ms`. The node serves meanwhile.
//!
//! This file surveys the cluster, and `machine` decides.

mod machine;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::connections::{ask_members, pool};
use crate::parts::NodeParts;
use machine::{Machine, Partition, Peers, Step, Survey};
use vltava_client::Pool;
use vltava_client::admin::quorum;
use vltava_client::membership::{Answer, Stage};
use vltava_metadata::Image;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{NodeId, host_port};
use vltava_protocol::wire::api_key::ListenerKind;

/// The pause between two surveys of a node that waits.
const PAUSE: Duration = Duration::from_millis(250);
/// The pause between a claim and its survey.
const CLAIM_PAUSE: Duration = Duration::from_millis(20);
/// How long this node's metadata may take to reach the leader's.
const METADATA_MAX: Duration = Duration::from_secs(2);
/// The interval between two log lines about a wait.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stopping broker waits for an active controller to take its leaderships.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);

/// The answer of each node that was asked, or the reason why there is none.
type Answers = BTreeMap<NodeId, Result<Answer, String>>;

/// Waits until stopping is safe, or the time is over.
pub(super) async fn await_safety(parts: &NodeParts) {
    let limit = Duration::from_millis(parts.config.safe_shutdown_timeout_ms().unsigned_abs());
    if !limit.is_zero() && timeout(limit, await_turn(parts)).await.is_err() {
        tracing::warn!("safe.shutdown.timeout.ms has passed: stopping although it is not safe");
    }
}

/// Surveys the cluster until the [`Machine`] allows this node to stop.
///
/// Meanwhile its stage shows other nodes whether it waits or "claims" its stop: it announces the
/// stop, and surveys once more, so that nodes that get a signal together do not all stop at once.
async fn await_turn(parts: &NodeParts) {
    let controllers = pool(&parts.config, &parts.routes.controllers);
    let brokers = pool(&parts.config, &parts.routes.brokers);
    let mut machine = Machine::new(parts.config.node_id());
    let mut log_at = Instant::now();

    *parts.context.stage.lock() = Stage::Waiting;
    loop {
        let survey = survey(parts, &controllers, &brokers).await;
        match machine.step(&survey, parts.clock.monotonic()) {
            Step::Stop => return,
            Step::Claim => {
                *parts.context.stage.lock() = Stage::Claiming;
                sleep(CLAIM_PAUSE).await;
            }
            Step::Wait(why) => {
                *parts.context.stage.lock() = Stage::Waiting;
                if Instant::now() >= log_at {
                    tracing::info!(
                        why,
                        "waiting until it is safe to stop; a second signal ends the wait"
                    );
                    log_at = Instant::now() + LOG_INTERVAL;
                }
                sleep(PAUSE).await;
            }
        }
    }
}

/// Ends when the node has heard no active controller for a while, as when the whole cluster stops. Never ends without
/// `safe.shutdown.timeout.ms`.
pub(super) async fn leaderless(parts: &NodeParts) {
    if parts.config.safe_shutdown_timeout_ms() == 0 {
        return std::future::pending().await;
    }
    let mut heard_at = Instant::now();
    while heard_at.elapsed() < LEADERLESS_MAX {
        sleep(PAUSE).await;
        if parts.quorum.hears_leader() {
            heard_at = Instant::now();
        }
    }
}

/// Collects what the [`Machine`] needs to know about the other nodes and the partitions.
///
/// It asks the peers first, and reads the metadata last. In the other order, a peer that has
/// restarted meanwhile would seem to be both serving and in sync.
async fn survey(parts: &NodeParts, controllers: &Arc<Pool>, brokers: &Arc<Pool>) -> Survey {
    let config = &parts.config;
    let image = parts.image.load_full();
    let own_id = config.node_id();
    let voters = parts.quorum.voters();
    let has_vote = voters.get(own_id).is_some() && !parts.quorum.is_joining();

    // Controllers that are not voters matter only to a quorum of one or two, which they may be
    // about to join.
    let listener = config.controller_listener_name();
    let mut controller_addresses = BTreeMap::new();
    if voters.len() <= 2 {
        for controller in image.cluster.controllers.values() {
            if let Some(endpoint) = controller.endpoint(&listener) {
                controller_addresses
                    .insert(controller.id, host_port(&endpoint.host, endpoint.port));
            }
        }
    }
    for voter in voters.iter() {
        if let Some(endpoint) = voter.endpoint_for(&listener) {
            controller_addresses.insert(voter.key.id, host_port(&endpoint.host, endpoint.port));
        }
    }
    // Only a voter asks the other controllers.
    controller_addresses.retain(|id, _| has_vote && *id != own_id);

    // Only a broker asks the other brokers.
    let listener = config.inter_broker_listener_name();
    let broker_addresses = image
        .cluster
        .alive_brokers()
        .filter(|broker| config.is_broker() && broker.id != own_id)
        .filter_map(|broker| {
            let endpoint = broker.endpoint(&listener)?;
            Some((broker.id, host_port(&endpoint.host, endpoint.port)))
        });

    let (controller_answers, broker_answers) = tokio::join!(
        ask_members(controllers, ListenerKind::Controller, controller_addresses),
        ask_members(brokers, ListenerKind::Broker, broker_addresses),
    );
    let caught_up = caught_up_voters(parts, controllers).await;

    // The voters may have changed while the peers were asked.
    let voters = parts.quorum.voters();
    let mut other_voters =
        peer_stages(parts, &controller_answers, |answer| !answer.report.is_joining);
    other_voters.retain(|id, _| voters.get(*id).is_some());
    Survey {
        voters: has_vote.then_some(other_voters),
        voter_count: voters.len(),
        caught_up,
        is_growing: controller_answers.values().flatten().any(|answer| answer.report.is_joining),
        brokers: peer_stages(parts, &broker_answers, |_| true),
        partitions: in_sync_partitions(parts, &parts.image.load()),
    }
}

/// The stages of the nodes of this cluster whose answer `counts`.
fn peer_stages(parts: &NodeParts, answers: &Answers, counts: fn(&Answer) -> bool) -> Peers {
    answers
        .iter()
        .filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?)))
        .filter(|(_, answer)| answer.cluster_id == parts.cluster_id && counts(answer))
        .map(|(id, answer)| (id, answer.report.stage.clone()))
        .collect_map()
}

/// Asks the quorum's leader which voters keep up with it, and waits until this node has the
/// metadata that the leader has committed.
///
/// Returns `None` if no leader answers, or if the metadata does not arrive in time.
async fn caught_up_voters(parts: &NodeParts, controllers: &Pool) -> Option<BTreeSet<NodeId>> {
    let (host, port) = parts.quorum.leader_address()?;
    if !parts.quorum.hears_leader() {
        return None;
    }
    let response = controllers.ask(&host_port(&host, port), &quorum::request()).await.ok()?;
    let described = response.topics.first()?.partitions.first()?;
    let committed = described.high_watermark;
    if described.error_code != 0 || committed < 0 {
        return None;
    }

    // Wait until this node has published the committed metadata. The result of the wait holds a
    // lock on the channel, and so is dropped at once.
    let mut published_offset = parts.context.shown.subscribe();
    let has_published = published_offset.wait_for(|last| *last >= committed - 1);
    drop(timeout(METADATA_MAX, has_published).await.ok()?);

    // A voter keeps up if it was caught up at most a fetch timeout before the latest one was.
    let voters = &described.current_voters;
    let latest = voters.iter().map(|voter| voter.last_caught_up_timestamp).max()?;
    let since = latest.saturating_sub(parts.config.controller_quorum_fetch_timeout_ms().into());
    let recent = voters.iter().filter(|voter| voter.last_caught_up_timestamp >= since);
    Some(recent.map(|voter| voter.replica_id).collect())
}

fn in_sync_partitions(parts: &NodeParts, image: &Image) -> Vec<Partition> {
    let own_id = parts.config.node_id();
    let default_min_isr = parts.current.load().min_insync_replicas();
    let mut partitions = Vec::new();
    for topic in image.topics.iter() {
        let min_isr = image
            .configs
            .topic(&topic.name)
            .and_then(|overrides| overrides.get("min.insync.replicas"))
            .and_then(|value| value.trim().parse().ok())
            .unwrap_or(default_min_isr);
        for (number, state) in topic.partitions.iter().filter(|(_, state)| state.is_in_sync(own_id))
        {
            partitions.push(Partition {
                name: format!("{}-{number}", topic.name),
                isr: state.isr.clone(),
                replicas: state.replicas.len(),
                min_isr: usize::try_from(min_isr).unwrap_or(1).min(state.in_sync_required_max()),
            });
        }
    }
    partitions
}
