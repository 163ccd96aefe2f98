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

type Answers = BTreeMap<NodeId, Result<Answer, String>>;

/// Waits until stopping is safe, or the time is over.
pub(super) async fn await_safety(parts: &NodeParts) {
    let limit = Duration::from_millis(parts.config.safe_shutdown_timeout_ms().unsigned_abs());
    if !limit.is_zero() && timeout(limit, await_turn(parts)).await.is_err() {
        tracing::warn!("safe.shutdown.timeout.ms has passed: stopping although it is not safe");
    }
}

async fn await_turn(parts: &NodeParts) {
    let show = |stage| *parts.context.stage.lock() = stage;
    let controllers = pool(&parts.config, &parts.routes.controllers);
    let brokers = pool(&parts.config, &parts.routes.brokers);
    let mut machine = Machine::new(parts.config.node_id());
    let mut log_at = Instant::now();
    show(Stage::Waiting);
    loop {
        let survey = survey(parts, &controllers, &brokers).await;
        match machine.step(&survey, parts.clock.monotonic()) {
            Step::Stop => return,
            Step::Claim => {
                show(Stage::Claiming);
                sleep(CLAIM_PAUSE).await;
            }
            Step::Wait(why) => {
                show(Stage::Waiting);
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

/// Asks the peers first, and reads the metadata last. In the other order, a peer that has restarted meanwhile would
/// seem to be both serving and in sync.
async fn survey(parts: &NodeParts, controllers: &Arc<Pool>, brokers: &Arc<Pool>) -> Survey {
    let config = &parts.config;
    let image = parts.image.load_full();
    let me = config.node_id();
    let voters = parts.quorum.voters();
    let has_vote = voters.get(me).is_some() && !parts.quorum.is_joining();
    let listener = config.controller_listener_name();
    let registered =
        image.cluster.controllers.values().filter(|_| voters.len() <= 2).filter_map(|one| {
            one.endpoint(&listener).map(|at| (one.id, host_port(&at.host, at.port)))
        });
    let voting = voters.iter().filter_map(|voter| {
        voter.at(&listener).map(|at| (voter.key.id, host_port(&at.host, at.port)))
    });
    let mut of_controllers = registered.chain(voting).collect_map();
    of_controllers.retain(|id, _| has_vote && *id != me);
    let listener = config.inter_broker_listener_name();
    let others = image.cluster.alive_brokers().filter(|one| config.is_broker() && one.id != me);
    let of_brokers = others
        .filter_map(|one| one.endpoint(&listener).map(|at| (one.id, host_port(&at.host, at.port))));
    let (of_controllers, of_brokers) = tokio::join!(
        ask_members(controllers, ListenerKind::Controller, of_controllers),
        ask_members(brokers, ListenerKind::Broker, of_brokers),
    );
    let caught_up = caught_up(parts, controllers).await;
    let voters = parts.quorum.voters();
    let mut voting = peers(parts, &of_controllers, |answer| !answer.report.is_joining);
    voting.retain(|id, _| voters.get(*id).is_some());
    Survey {
        voters: has_vote.then_some(voting),
        voter_count: voters.len(),
        caught_up,
        is_growing: of_controllers.values().flatten().any(|answer| answer.report.is_joining),
        brokers: peers(parts, &of_brokers, |_| true),
        partitions: partitions(parts, &parts.image.load()),
    }
}

/// The stages of the nodes of this cluster whose answer `counts`.
fn peers(parts: &NodeParts, answers: &Answers, counts: fn(&Answer) -> bool) -> Peers {
    let answers = answers
        .iter()
        .filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?)))
        .filter(|(_, one)| one.cluster_id == parts.cluster_id && counts(one));
    answers.map(|(id, answer)| (id, answer.report.stage.clone())).collect_map()
}

/// The voters that keep up with the leader, once this node has the metadata that the leader has committed.
async fn caught_up(parts: &NodeParts, controllers: &Pool) -> Option<BTreeSet<NodeId>> {
    let (host, port) = parts.quorum.leader_address().filter(|_| parts.quorum.hears_leader())?;
    let response = controllers.ask(&host_port(&host, port), &quorum::request()).await.ok()?;
    let described = response.topics.first()?.partitions.first()?;
    let committed = described.high_watermark;
    if described.error_code != 0 || committed < 0 {
        return None;
    }
    let mut shown = parts.context.shown.subscribe();
    drop(timeout(METADATA_MAX, shown.wait_for(|last| *last >= committed - 1)).await.ok()?);
    let voters = &described.current_voters;
    let latest = voters.iter().map(|voter| voter.last_caught_up_timestamp).max()?;
    let since = latest.saturating_sub(parts.config.controller_quorum_fetch_timeout_ms().into());
    let recent = voters.iter().filter(|voter| voter.last_caught_up_timestamp >= since);
    Some(recent.map(|voter| voter.replica_id).collect())
}

/// The partitions for which this node is in sync.
fn partitions(parts: &NodeParts, image: &Image) -> Vec<Partition> {
    let me = parts.config.node_id();
    let usual = parts.current.load().min_insync_replicas();
    let mut found = Vec::new();
    for topic in image.topics.iter() {
        let own = image.configs.topic(&topic.name).and_then(|all| all.get("min.insync.replicas"));
        let min_isr = own.and_then(|value| value.trim().parse().ok()).unwrap_or(usual);
        for (number, state) in topic.partitions.iter().filter(|(_, state)| state.is_in_sync(me)) {
            found.push(Partition {
                name: format!("{}-{number}", topic.name),
                isr: state.isr.clone(),
                replicas: state.replicas.len(),
                min_isr: usize::try_from(min_isr).unwrap_or(1),
            });
        }
    }
    found
}
