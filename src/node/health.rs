//! The answers to `GET /healthz` and `GET /readyz`: whether the process works, and whether the node serves as it
//! should.
//!
//! Each answer is a list of problems, and an empty list means healthy. `/healthz` is for supervisors that restart a
//! hung node; `/readyz` is for load balancers and rolling restarts. So a disk that is full or hangs affects only
//! `/readyz`: a restart would not help.

use std::sync::Arc;
use std::time::Duration;

use actix_rt::ArbiterHandle;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::parts::NodeParts;
use vltava_broker::lifecycle::State;
use vltava_metadata::Image;
use vltava_protocol::types::{NodeId, TopicIdPartition};
use vltava_replicas::partition::fitness::all_yield;
use vltava_requests::api::problems;
use vltava_requests::net::metrics_actor::Checks;
use vltava_runtime::blocking::spawn_blocking;

/// How long a thread may take to answer. No healthy thread is busy with one task for that long.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// The most partitions that one problem lists by name.
const NAMED_MAX: usize = 3;

/// The health and readiness checks of this node.
pub(super) fn checks(parts: &Arc<NodeParts>) -> Checks {
    let threads = parts.vital_threads();
    let parts = parts.clone();
    Checks {
        works: Arc::new(move || Box::pin(stuck(threads.clone()))),
        is_ready: Arc::new(move || {
            let parts = parts.clone();
            Box::pin(async move {
                problems::check_free_space(&parts.context).await;
                // On the blocking pool: it walks all partitions, and this thread accepts
                // connections and sends heartbeats.
                let causes = spawn_blocking(move || unready(&parts)).await;
                causes.unwrap_or_else(|error| vec![error.to_string()])
            })
        }),
    }
}

/// Pings `threads` from the node's control thread, and lists those that do not answer in time.
pub(super) async fn stuck(threads: Arc<[ArbiterHandle]>) -> Vec<String> {
    // A thread answers by running the closure, which drops the sender.
    let pings: Vec<_> = threads
        .iter()
        .map(|thread| {
            let (answer, answered) = oneshot::channel::<()>();
            (thread.spawn_fn(move || drop(answer)), answered)
        })
        .collect();

    let deadline = Instant::now() + ANSWER_MAX;
    let mut causes = Vec::new();
    for (number, (is_alive, answered)) in pings.into_iter().enumerate() {
        if !is_alive {
            causes.push(format!("thread {number} has ended"));
        } else if timeout_at(deadline, answered).await.is_err() {
            causes.push(format!("thread {number} does not answer"));
        }
    }
    causes
}

/// The reasons why the node should not get clients, or why no other node should be stopped.
///
/// Replicas that lag on other nodes do not make this node unready: those nodes report it. If this node got no
/// connections, they could not catch up.
pub(super) fn unready(parts: &NodeParts) -> Vec<String> {
    let mut causes = Vec::new();
    if parts.config.is_broker() {
        let node_id = parts.config.node_id();
        let image = parts.image.load();
        let (state, _) = *parts.standing.borrow();
        causes.extend(match state {
            State::PendingControlledShutdown | State::ShuttingDown => {
                return vec!["the broker is stopping".to_owned()];
            }
            State::NotRunning | State::Starting => {
                Some("the broker is registering, or reading the metadata".to_owned())
            }
            State::Running if image.cluster.is_alive(node_id) => {
                // A running broker is not ready while its own replicas are out of sync. `lagging`
                // makes an exception for encrypted topics whose master key is missing.
                let lacks_key = |id| {
                    parts
                        .table
                        .get(&id)
                        .is_some_and(|replica| replica.missing_key(&parts.logs).is_some())
                };
                lagging(&image, node_id, lacks_key)
            }
            State::Running | State::Recovery => Some("the broker is fenced".to_owned()),
        });
    }

    if !parts.quorum.hears_leader() {
        causes.push("no active controller is known".to_owned());
    } else if causes.is_empty() && parts.image.load().features.metadata_version.is_none() {
        // A new quorum has a leader before it has committed the cluster's first records.
        causes.push("the controller has no metadata yet".to_owned());
    }
    if parts.quorum.is_joining() {
        causes.push("the controller is not a voter yet".to_owned());
    }

    // Add the node's other problems that affect readiness.
    causes.extend(problems::unready(&parts.context).into_iter().map(|problem| problem.text));
    causes
}

/// Describes the replicas of a node that are not in sync, if there are any.
///
/// Replicas that a reassignment is adding do not count. Neither do those whose master key all
/// followers lack: one missing key must not take all brokers out of service.
pub(super) fn lagging(
    image: &Image,
    node_id: NodeId,
    lacks_key: impl Fn(TopicIdPartition) -> bool,
) -> Option<String> {
    let mut count = 0;
    let mut names = Vec::new();
    for topic in image.topics.iter() {
        for (partition, state) in topic.partitions.iter() {
            let lags = state.is_replica(node_id)
                && !state.is_in_sync(node_id)
                && !state.adding_replicas.contains(&node_id);
            if !lags {
                continue;
            }

            // A replica *yields* when it cannot serve, and has itself taken out of the in-sync set.
            // If all followers do, and this node lacks the key, the others probably lack it too.
            let id = TopicIdPartition { topic_id: topic.id, partition };
            let all_followers_lack_key = all_yield(state) && lacks_key(id);
            if all_followers_lack_key {
                continue;
            }

            count += 1;
            if count <= NAMED_MAX {
                names.push(format!("{}-{partition}", topic.name));
            }
        }
    }

    let more = if count > NAMED_MAX { ", …" } else { "" };
    (count > 0).then(|| format!("{count} replicas are not in sync: {}{more}", names.join(", ")))
}
