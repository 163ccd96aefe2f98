//! Compares a broker's clock with other nodes', for `replicas::deletions`, and its safety settings with the
//! controllers'. Tells the operator of differences, and of paused deletions: in the log, in `cluster status` and in
//! metrics. A node that is only a controller asks nobody, and logs the settings of its file that the cluster replaces.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::connections::pool;
use crate::parts::NodeParts;
use crate::wiring::child;
use vltava_client::{Pool, survey};
use vltava_config::dynamic::Settings;
use vltava_config::safety::PAUSED;
use vltava_config::{Config, safety};
use vltava_metrics::Family;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{Millis, NodeId, host_port};
use vltava_runtime::supervision::{Child, Handle, Task};
use vltava_runtime::together::together;

/// The interval between two looks at the cluster's nodes and settings.
const TICK: Duration = Duration::from_millis(500);
/// The interval between two questions to a node.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// The most brokers that are asked besides the voters, so that connections do not grow with the square of the brokers.
const BROKERS_MAX: usize = 4;
/// A clock that is further from the agreed time is reported. It is well above the timeout of a question.
const SKEW_MAX_MS: Millis = 60_000;

/// A node to ask.
#[derive(PartialEq, Eq)]
struct Peer {
    address: String,
    is_voter: bool,
    is_alive: bool,
}

/// A node's last answer.
struct Heard {
    /// How far its clock is ahead of this node's monotonic time. The way back of the answer makes it seem earlier.
    ahead_ms: Millis,
    /// The safety settings of its file, if it is a voter.
    settings: Option<Settings>,
}

/// The answers by node; none for a node of Kafka or of an earlier release.
type Answers = BTreeMap<NodeId, Option<Heard>>;

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), parts.clone(), |parts, watch| Task::new(run(parts), watch))
}

async fn run(parts: Arc<NodeParts>) {
    let routes = [&parts.routes.brokers, &parts.routes.controllers];
    let pools = routes.map(|route| pool(&parts.config, route));
    let deletions = parts.table.deletions();
    let mut asked = BTreeMap::new();
    let mut answers = Answers::new();
    let mut ask_at = Instant::now();
    let mut serves = false;
    loop {
        let peers = peers(&parts);
        if peers != asked || answers.is_empty() || Instant::now() >= ask_at {
            let new = ask(&parts, &pools, &peers).await;
            // A node that is cut off goes on with the last answers. Others must not be outvoted by nodes that are gone.
            let has_time = new.values().any(Option::is_some);
            answers.retain(|id, _| !has_time && peers.contains_key(id));
            answers.extend(new);
            let clocks = answers.values().flatten().map(|heard| heard.ahead_ms).collect();
            deletions.compare_with((peers.is_empty() || !answers.is_empty()).then_some(clocks));
            asked = peers;
            ask_at = Instant::now() + ASK_EVERY;
        }
        if serves {
            deletions.begin();
            report(&parts, &answers);
        }
        tokio::select! {
            biased;
            () = parts.serving(), if !serves => (serves, ask_at) = (true, Instant::now()),
            () = sleep(TICK) => {}
        }
    }
}

/// The voters, and the brokers that follow this one by their ids, live ones first.
fn peers(parts: &NodeParts) -> BTreeMap<NodeId, Peer> {
    let config = &parts.config;
    let image = parts.image.load();
    let me = parts.config.node_id();
    if !config.is_broker() {
        return BTreeMap::new();
    }
    let voters = parts.quorum.voters();
    let listener = config.controller_listener_name();
    let voting = voters.iter().filter(|voter| voter.key.id != me).filter_map(|voter| {
        let id = voter.key.id;
        let at = voter.at(&listener)?;
        let address = host_port(&at.host, at.port);
        let is_alive = image.cluster.is_alive(id);
        Some((id, Peer { address, is_voter: true, is_alive }))
    });
    let mut peers = voting.collect_map();
    let mut brokers: Vec<_> = image
        .cluster
        .brokers
        .keys()
        .copied()
        .filter(|id| *id != me && !peers.contains_key(id))
        .collect();
    brokers.sort_by_key(|id| (!image.cluster.is_alive(*id), *id < me, *id));
    let listener = config.inter_broker_listener_name();
    peers.extend(brokers.into_iter().take(BROKERS_MAX).filter_map(|id| {
        let at = image.cluster.endpoint(id, &listener)?;
        let address = host_port(&at.host, at.port);
        let is_alive = image.cluster.is_alive(id);
        Some((id, Peer { address, is_voter: false, is_alive }))
    }));
    peers
}

/// Asks all at once, through the pools for brokers and for voters. Nodes that do not answer are left out.
async fn ask(parts: &NodeParts, pools: &[Arc<Pool>; 2], peers: &BTreeMap<NodeId, Peer>) -> Answers {
    let reachable = peers.iter().filter(|(_, peer)| peer.is_voter || peer.is_alive);
    let asking = reachable.map(|(id, peer)| async move {
        let connection = pools[usize::from(peer.is_voter)].connection(&peer.address).await.ok()?;
        let heard = survey::ask(&connection).await.ok()?.map(|answer| Heard {
            ahead_ms: answer.now - parts.clock.monotonic(),
            settings: peer.is_voter.then_some(answer.settings),
        });
        Some((*id, heard))
    });
    together(asking).await.into_iter().flatten().collect_map()
}

/// Publishes the node's notices, and logs the new ones.
fn report(parts: &NodeParts, answers: &Answers) {
    let config = parts.current.load();
    let image = parts.image.load();
    let mut found = safety::replaced(&config);
    for (id, heard) in answers {
        let Some(Heard { settings: Some(theirs), .. }) = heard else { continue };
        let controller = (*id, image.cluster.broker(*id).is_some());
        for one in safety::beside_controller(&config, controller, theirs) {
            if found.iter().all(|known| known.remedy != one.remedy) {
                found.push(one);
            }
        }
    }
    let mut lines = of_clocks(parts, answers);
    lines.extend(of_pause(&config));
    lines.extend(found.iter().map(ToString::to_string));
    let before = std::mem::replace(&mut *parts.context.notices.lock(), lines.clone());
    for line in lines.iter().filter(|line| !before.contains(line)) {
        tracing::warn!("{line}");
    }
}

fn of_pause(config: &Config) -> Option<String> {
    config.deletions_paused().then(|| {
        let command = safety::removal_for_node(config, PAUSED)
            .unwrap_or_else(|| safety::command(PAUSED, "false"));
        format!("deletions are paused, so the disks fill; to go on, run: {command}")
    })
}

fn of_clocks(parts: &NodeParts, answers: &Answers) -> Vec<String> {
    let Some((own, agreed)) = parts.table.deletions().times(&parts.clock) else {
        let text = "no other node has confirmed this node's clock, so nothing expires here; start another node, or \
                    unregister those that are gone";
        return vec![text.to_owned()];
    };
    let monotonic = parts.clock.monotonic();
    let others =
        answers.iter().filter_map(|(id, it)| Some((*id, monotonic + it.as_ref()?.ahead_ms)));
    let clocks = others.chain([(parts.config.node_id(), own)]);
    let line = |(id, time): (NodeId, Millis)| {
        let skew_ms = (time - agreed).abs();
        let side = if time > agreed { "ahead of" } else { "behind" };
        let units = [(86_400_000, "days"), (3_600_000, "h")];
        let (unit_ms, unit) =
            units.into_iter().find(|(ms, _)| skew_ms > ms * 5 / 2).unwrap_or((60_000, "min"));
        let count = (skew_ms + unit_ms / 2) / unit_ms;
        format!(
            "the clock of node {id} is {count} {unit} {side} the others, and its deletions go by the earlier time; check the clocks"
        )
    };
    clocks.filter(|(_, time)| (time - agreed).abs() > SKEW_MAX_MS).map(line).collect()
}

/// The series of a broker's deletions.
pub(crate) fn families(parts: &NodeParts) -> Vec<Family> {
    if !parts.config.is_broker() {
        return Vec::new();
    }
    let deletions = parts.table.deletions();
    vec![
        Family::gauge(
            "vltava_deletions_paused",
            "1 while nothing expires here: deletions.paused is set, or no other node has confirmed the clock.",
            f64::from(u8::from(deletions.expiry_time(&parts.clock).is_none())),
        ),
        Family::gauge(
            "vltava_clock_skew_seconds",
            "The largest distance of this broker's clock from that of another node that it asks.",
            deletions.skew_ms(&parts.clock) as f64 / 1_000.0,
        ),
    ]
}
