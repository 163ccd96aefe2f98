//! Compares a broker's clock with the clocks of other nodes, for `replicas::deletions`, and its
//! safety settings with those of the controllers.
//!
//! Gives a new cluster the safer values of both kinds of files.
//!
//! Tells the operator of differences, and of paused deletions: in the log, in `cluster status` and
//! in metrics. A node that is only a controller asks nobody, and logs the settings of its file that
//! the cluster replaces.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::connections::pool;
use crate::parts::NodeParts;
use crate::wiring::child;
use vltava_client::admin::settings;
use vltava_client::{Pool, survey};
use vltava_config::dynamic::Settings;
use vltava_config::safety::PAUSED;
use vltava_config::{Config, safety};
use vltava_metadata::configs::ResourceType;
use vltava_metrics::Family;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::types::{Millis, NodeId, host_port, is_topic_of_nodes};
use vltava_runtime::supervision::{Child, Handle, Task};
use vltava_runtime::together::together;

/// The interval between two checks of the cluster's nodes and settings.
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
struct PeerAnswer {
    /// How far its clock is ahead of this node's monotonic time. The way back of the answer makes it seem earlier.
    ahead_ms: Millis,
    /// The safety settings of its file, if it is a voter.
    settings: Option<Settings>,
}

/// The answers by node; none for a node of Kafka or of an earlier release.
type Answers = BTreeMap<NodeId, Option<PeerAnswer>>;

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), parts.clone(), |parts, watch| Task::new(run(parts), watch))
}

/// Asks the peers for their clocks and safety settings, at intervals and whenever the peers change.
///
/// The clocks go to `deletions`, so that a wrong clock on this broker does not delete records too
/// early. Differences are reported to the operator once the node serves.
async fn run(parts: Arc<NodeParts>) {
    let routes = [&parts.routes.brokers, &parts.routes.controllers];
    let pools = routes.map(|route| pool(&parts.config, route));
    let deletions = parts.table.deletions();
    let mut asked_peers = BTreeMap::new();
    let mut answers = Answers::new();
    let mut ask_at = Instant::now();
    let mut is_serving = false;
    let mut is_cluster_new = false;

    loop {
        let peers = peers(&parts);
        if peers != asked_peers || answers.is_empty() || Instant::now() >= ask_at {
            let fresh = ask(&parts, &pools, &peers).await;
            // An answer is `None` if the peer runs Kafka or an earlier release, and so tells no
            // time.
            let has_fresh_time = fresh.values().any(Option::is_some);
            if has_fresh_time {
                // Drop the old answers, so that nodes that are gone cannot outvote a live peer.
                answers.clear();
            } else {
                // This node may be cut off, so it keeps the last answers of its peers.
                answers.retain(|id, _| peers.contains_key(id));
            }
            answers.extend(fresh);
            share_controller_files(&parts, &peers, &answers);

            // If there are peers but none has ever answered, `deletions` gets `None`, which says
            // that there are other clocks, but that they are unknown.
            let clocks = answers.values().flatten().map(|answer| answer.ahead_ms).collect();
            let are_clocks_unknown = !peers.is_empty() && answers.is_empty();
            deletions.compare_with(if are_clocks_unknown { None } else { Some(clocks) });
            asked_peers = peers;
            ask_at = Instant::now() + ASK_EVERY;
        }

        if is_serving {
            // A broker that serves has the cluster's current settings, which deletions need.
            deletions.begin();
            if is_cluster_new {
                is_cluster_new = !store_safer_settings(&parts).await;
            }
            report(&parts, &answers);
        }

        tokio::select! {
            biased;
            () = parts.serving(), if !is_serving => {
                is_serving = true;
                is_cluster_new = has_no_topics_of_users(&parts);
                ask_at = Instant::now();
            }
            () = sleep(TICK) => {}
        }
    }
}

/// Tells the handlers of requests what the controllers' files say. A controller that does not answer keeps its entry.
fn share_controller_files(parts: &NodeParts, peers: &BTreeMap<NodeId, Peer>, answers: &Answers) {
    let mut files = parts.context.controller_files.lock();
    files.retain(|id, _| peers.get(id).is_some_and(|peer| peer.is_voter));
    for (id, answer) in answers {
        match answer.as_ref().and_then(|answer| answer.settings.clone()) {
            Some(file) => files.insert(*id, file),
            None => files.remove(id),
        };
    }
}

fn has_no_topics_of_users(parts: &NodeParts) -> bool {
    let own = [parts.config.audit_log_topic(), parts.config.schema_registry_topic()];
    let image = parts.image.load();
    let mut names = image.topics.names().map(|name| &**name);
    names.all(|name| is_topic_of_nodes(name) || own.contains(&name))
}

/// Stores for a new cluster the safer values that stand in the file of the wrong role. In an
/// older cluster the stored values may be an operator's choice. Returns `false` if no controller has answered.
async fn store_safer_settings(parts: &NodeParts) -> bool {
    let files = Vec::from_iter(parts.context.controller_files.lock().values().cloned());
    let safer = safety::for_new_cluster(&parts.current.load(), &files);
    for (key, value) in safer {
        let change = settings::change(ResourceType::BROKER.0, "", [(key.clone(), Some(value))]);
        let request = settings::alter_request(vec![change]);
        let Ok(response) = parts.context.controller.send(request).await else { return false };
        match response.responses.first().filter(|result| result.error_code != 0) {
            Some(refusal) => {
                let why = refusal.error_message.as_deref().unwrap_or_default();
                tracing::warn!(
                    key,
                    why,
                    "the new cluster refuses this safer setting of a node's file"
                );
            }
            None => {
                tracing::info!(key, "the new cluster takes this safer setting of a node's file")
            }
        }
    }
    true
}

/// The nodes to ask: all voters, and a few brokers. These are the next ones after this node by id,
/// live ones first.
fn peers(parts: &NodeParts) -> BTreeMap<NodeId, Peer> {
    let config = &parts.config;
    let image = parts.image.load();
    let node_id = parts.config.node_id();
    if !config.is_broker() {
        return BTreeMap::new();
    }

    let voters = parts.quorum.voters();
    let listener = config.controller_listener_name();
    let voting = voters.iter().filter(|voter| voter.key.id != node_id).filter_map(|voter| {
        let id = voter.key.id;
        let endpoint = voter.endpoint_for(&listener)?;
        let address = host_port(&endpoint.host, endpoint.port);
        let is_alive = image.cluster.is_alive(id);
        Some((id, Peer { address, is_voter: true, is_alive }))
    });
    let mut peers = voting.collect_map();

    let mut brokers: Vec<_> = image
        .cluster
        .brokers
        .keys()
        .copied()
        .filter(|id| *id != node_id && !peers.contains_key(id))
        .collect();
    // Live brokers first; among them the higher ids, and then around to the lower ones.
    brokers.sort_by_key(|id| (!image.cluster.is_alive(*id), *id < node_id, *id));
    let listener = config.inter_broker_listener_name();
    peers.extend(brokers.into_iter().take(BROKERS_MAX).filter_map(|id| {
        let endpoint = image.cluster.endpoint(id, &listener)?;
        let address = host_port(&endpoint.host, endpoint.port);
        let is_alive = image.cluster.is_alive(id);
        Some((id, Peer { address, is_voter: false, is_alive }))
    }));
    peers
}

/// Asks all peers at once. `pools` are for brokers and for voters. Nodes that do not answer are
/// left out.
async fn ask(parts: &NodeParts, pools: &[Arc<Pool>; 2], peers: &BTreeMap<NodeId, Peer>) -> Answers {
    let reachable = peers.iter().filter(|(_, peer)| peer.is_voter || peer.is_alive);
    let asking = reachable.map(|(id, peer)| async move {
        let connection = pools[usize::from(peer.is_voter)].connection(&peer.address).await.ok()?;
        let heard = survey::ask(&connection).await.ok()?.map(|answer| PeerAnswer {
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

    let mut differences = safety::replaced(&config);
    for (id, answer) in answers {
        let Some(PeerAnswer { settings: Some(theirs), .. }) = answer else { continue };
        let controller = (*id, image.cluster.broker(*id).is_some());
        for difference in safety::beside_controller(&config, controller, theirs) {
            if differences.iter().all(|listed| listed.remedy != difference.remedy) {
                differences.push(difference);
            }
        }
    }

    let mut lines = clock_notices(parts, answers);
    lines.extend(pause_notice(&config));
    lines.extend(differences.iter().map(ToString::to_string));
    let before = std::mem::replace(&mut *parts.context.notices.lock(), lines.clone());
    for line in lines.iter().filter(|line| !before.contains(line)) {
        tracing::warn!("{line}");
    }
}

fn pause_notice(config: &Config) -> Option<String> {
    if !config.deletions_paused() {
        return None;
    }
    let command = safety::removal_for_node(config, PAUSED)
        .unwrap_or_else(|| safety::command(PAUSED, "false"));
    Some(format!("deletions are paused, so the disks fill; to go on, run: {command}"))
}

/// A notice for each node whose clock is far from the agreed time, or one that there is no agreed
/// time.
fn clock_notices(parts: &NodeParts, answers: &Answers) -> Vec<String> {
    let Some((local_time, agreed)) = parts.table.deletions().times(&parts.clock) else {
        let text = "no other node has confirmed this node's clock, so nothing expires here; start another node, or \
                    unregister those that are gone";
        return vec![text.to_owned()];
    };

    let monotonic = parts.clock.monotonic();
    answers
        .iter()
        .filter_map(|(id, answer)| Some((*id, monotonic + answer.as_ref()?.ahead_ms)))
        .chain([(parts.config.node_id(), local_time)])
        .filter(|(_, time)| (time - agreed).abs() > SKEW_MAX_MS)
        .map(|(id, time)| skew_notice(id, time, agreed))
        .collect()
}

/// Says how far the clock of node `id` is from the `agreed` time, rounded to days, hours or
/// minutes.
fn skew_notice(id: NodeId, time: Millis, agreed: Millis) -> String {
    let skew_ms = (time - agreed).abs();
    let side = if time > agreed { "ahead of" } else { "behind" };
    let units = [(86_400_000, "days"), (3_600_000, "h")];
    let (unit_ms, unit) =
        units.into_iter().find(|(ms, _)| skew_ms > ms * 5 / 2).unwrap_or((60_000, "min"));
    let count = (skew_ms + unit_ms / 2) / unit_ms;
    format!(
        "the clock of node {id} is {count} {unit} {side} the others, and its deletions go by the earlier time; check the clocks"
    )
}

/// The metrics of a broker's deletions and of its clock.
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
