//! The task that saves a broker's notes of the use of topics (`api::topic_usage`), and passes them
//! on to other brokers.
//!
//! The live brokers form a ring by their ids, and each tells the next two what has changed. So the
//! work of a broker does not grow with their number, and yet each comes to know everything.

mod file;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::connections;
use crate::parts::NodeParts;
use crate::wiring::child;
pub(crate) use file::UsageFile;
use vltava_metadata::{Image, support};
use vltava_protocol::extensions::tag;
use vltava_protocol::json::encode;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;
use vltava_replicas::coordinator_runtime::peers::Peers;
use vltava_requests::api::topic_usage::machine::Version;
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::supervision::{Child, Handle, Task};
use vltava_runtime::together::together;

/// The length of a round. Times are this exact, and a crash loses the uses of this long.
const ROUND: Duration = Duration::from_secs(10);
/// The number of brokers that a broker tells.
const RECEIVERS: usize = 2;
/// The longest wait for the disk or for another broker. The next round makes up for either.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// The longest wait of a stopping broker for the others.
const LAST_WAIT: Duration = Duration::from_secs(1);

/// Another broker's id and epoch. After a restart it may have lost its file, and is told everything.
type Receiver = (NodeId, i64);

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), parts.clone(), |parts, watch| Task::new(run(parts), watch))
}

async fn run(parts: Arc<NodeParts>) {
    let peers = connections::to_brokers(&parts.current, &parts.image, &parts.routes);
    let mut told = BTreeMap::new();
    loop {
        sleep(ROUND).await;
        end_round(&parts).await;

        let (_, epoch) = *parts.standing.borrow();
        let saving = timeout(WAIT_MAX, parts.usage_file.save(epoch));
        let telling = tell_receivers(&parts, &peers, &told, WAIT_MAX);
        (_, told) = tokio::join!(biased; saving, telling);
    }
}

/// Tells other brokers the last uses before this one stops, since it may never return.
pub(crate) async fn hand_over(parts: &NodeParts) {
    if !parts.config.is_broker() {
        return;
    }
    end_round(parts).await;
    let peers = connections::to_brokers(&parts.current, &parts.image, &parts.routes);
    tell_receivers(parts, &peers, &BTreeMap::new(), LAST_WAIT).await;
}

async fn end_round(parts: &NodeParts) {
    let context = parts.context.clone();
    // A broker is unfenced only when it has caught up with the metadata.
    let (_, epoch) = *parts.standing.borrow();
    let image = context.image();
    let registration = image.cluster.broker(context.node_id);
    let has_caught_up = registration.is_some_and(|own| own.epoch == epoch && !own.fenced);

    let ending = spawn_blocking(move || {
        if has_caught_up {
            context.update_topic_usage();
        } else {
            context.topic_usage.end_round();
        }
    });
    drop(ending.await);
}

/// The brokers after `node_id` in the ring.
fn receivers(image: &Image, node_id: NodeId) -> Vec<Receiver> {
    let mut others = Vec::new();
    for broker in image.cluster.alive_brokers() {
        if broker.id != node_id && support::TOPIC_USAGE.is_on_broker(image, broker.id) {
            others.push((broker.id, broker.epoch));
        }
    }
    others.sort_by_key(|(id, _)| (*id < node_id, *id));
    others.truncate(RECEIVERS);
    others
}

/// Tells each receiver what has changed since the version that it was `told`. Returns the versions
/// that the receivers have now.
async fn tell_receivers(
    parts: &NodeParts,
    peers: &Peers,
    told: &BTreeMap<Receiver, Version>,
    limit: Duration,
) -> BTreeMap<Receiver, Version> {
    let receivers = receivers(&parts.context.image(), parts.context.node_id);
    let telling = receivers.iter().map(async |receiver| {
        let known = told.get(receiver).copied().unwrap_or(0);
        let confirmed = timeout(limit, tell(parts, peers, receiver.0, known)).await;
        confirmed.ok().flatten().unwrap_or(known)
    });
    let versions = together(telling).await;

    let mut told = BTreeMap::new();
    told.extend(receivers.into_iter().zip(versions));
    told
}

/// Sends `broker` the changes after the version `known`. Returns the version that it has then, or
/// `None` if there is no change or no confirmation.
async fn tell(parts: &NodeParts, peers: &Peers, broker: NodeId, known: Version) -> Option<Version> {
    let context = parts.context.clone();
    let encoding = spawn_blocking(move || {
        let ledger = context.topic_usage.ledger.lock();
        let version = ledger.version();
        (version != known).then(|| (version, encode(&ledger.changes_after(known))))
    });
    let (version, json) = encoding.await.ok()??;

    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    request.unknown_tags.push(tag::SHARED_USES, json.as_bytes());
    let response = peers.ask(broker, &request).await.ok()?;
    response.unknown_tags.get(tag::SHARED_USES).map(|_| version)
}
