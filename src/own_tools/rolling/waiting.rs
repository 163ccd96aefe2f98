//! Watches a node go down and come back, and waits until the cluster is healthy again. Any error ends the run.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::order::Member;
use vltava_client::{Cluster, Connection};
use vltava_operations::health::{self, ClusterState, Level};
use vltava_protocol::types::NodeId;

const PAUSE: Duration = Duration::from_millis(500);
/// The timeout for connecting to a controller, which may be unreachable from other machines.
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// The fixed wait after the stop command for a node that this tool cannot reach: it may stop a moment later.
const UNREACHABLE_WAIT: Duration = Duration::from_secs(5);
/// How many consecutive checks must show another broker as down before the roll or takeover is aborted.
const CONFIRMATIONS: u32 = 3;

/// The connections to a cluster whose nodes go down in turn.
pub(crate) struct Watcher<'a> {
    pub(crate) cluster: &'a mut Cluster,
    /// The client for the controllers' listener, if its security settings differ from the brokers'.
    pub(crate) controllers: Option<Cluster>,
    /// The time for each node to be back, and for all replicas to be in sync.
    pub(crate) time_limit: Duration,
}

/// A connection whose end shows that a node's process has ended. Without it, a node that answers later may be the old
/// process.
pub(crate) struct Witness {
    id: NodeId,
    /// The connection; none for a node that cannot be reached from here.
    connection: Option<Arc<Connection>>,
}

impl Witness {
    /// Whether the node could be reached.
    pub(crate) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Waits until the node has closed the connection.
    pub(crate) async fn await_gone(&self, end: Instant) -> Result<(), String> {
        while self.connection.as_ref().is_some_and(|connection| connection.is_open()) {
            if Instant::now() >= end {
                return Err(format!(
                    "the command has finished, but node {} is still running",
                    self.id
                ));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }
}

impl Watcher<'_> {
    /// Waits until all nodes are healthy and all replicas are in sync. The error says what is still unhealthy.
    pub(crate) async fn await_healthy(&mut self) -> Result<ClusterState, String> {
        let end = Instant::now() + self.time_limit;
        loop {
            let why = match health::examine(self.cluster).await {
                Ok(mut seen) if seen.level() == Level::Healthy => {
                    match seen.read_min_isr(self.cluster).await {
                        Ok(()) => return Ok(seen),
                        Err(error) => error.to_string(),
                    }
                }
                Ok(seen) => seen.text(),
                Err(error) => error.to_string(),
            };
            if Instant::now() >= end {
                return Err(format!("the cluster is not healthy:\n{why}"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Connects to a node that is about to stop.
    pub(crate) async fn witness(&mut self, member: &Member) -> Witness {
        Witness { id: member.id, connection: self.connect(member).await }
    }

    /// A connection to a node, if it can be reached.
    pub(crate) async fn connect(&mut self, member: &Member) -> Option<Arc<Connection>> {
        let Some(address) = &member.controller else {
            return self.cluster.node(member.id).await.ok();
        };
        let client = self.controllers.as_mut().unwrap_or(self.cluster);
        tokio::time::timeout(CONNECT_MAX, client.connect(address)).await.ok()?.ok()
    }

    /// Connects to a node that has restarted. It may have another address, as containers do.
    pub(crate) async fn reconnect(&mut self, member: &Member) -> Option<Arc<Connection>> {
        self.cluster.node_ids().await.ok()?;
        let mut member = member.clone();
        if member.controller.is_some() {
            let mut controllers = super::controllers(self.cluster).await.unwrap_or_default();
            member.controller =
                controllers.remove(&member.id).map(|(_, address)| address).or(member.controller);
        }
        self.connect(&member).await
    }

    /// Waits until a node accepts connections: a command may finish before its node is up. For a node that is not
    /// `reachable` from here it only pauses.
    pub(crate) async fn await_listening(
        &mut self,
        member: &Member,
        reachable: bool,
        end: Instant,
    ) -> Result<(), String> {
        if !reachable {
            tokio::time::sleep(UNREACHABLE_WAIT).await;
            return Ok(());
        }
        while self.reconnect(member).await.is_none() {
            if Instant::now() >= end {
                let seen = health::examine(self.cluster).await;
                let state = seen.map_or_else(|error| error.to_string(), |seen| seen.text());
                return Err(format!(
                    "node {} is not back in time; read the end of its log:\n{state}",
                    member.id
                ));
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Waits until node `id` is back from its restart, and the cluster is healthy. Fails at the
    /// `deadline`, or if another broker goes down meanwhile.
    pub(crate) async fn await_back(&mut self, id: NodeId, deadline: Instant) -> Result<(), String> {
        let began = Instant::now();
        let mut checks_with_other_down = 0;
        loop {
            let waited = began.elapsed();
            // A healthy verdict is not enough: for some seconds after a controller has gone down, the
            // quorum still counts it as following. `is_back` also requires a fetch during this wait.
            let (other_down, why) = match health::examine(self.cluster).await {
                Ok(state) if state.level() == Level::Healthy && is_back(&state, id, waited) => {
                    return Ok(());
                }
                Ok(state) => (other_fenced_broker(&state, id), state.text()),
                Err(error) => (None, error.to_string()),
            };

            // One check may show a stale view, so abort only after several in a row.
            checks_with_other_down =
                if other_down.is_some() { checks_with_other_down + 1 } else { 0 };
            if let Some(other) = other_down
                && checks_with_other_down >= CONFIRMATIONS
            {
                return Err(format!(
                    "broker {other} is gone too, while node {id} restarts:\n{why}"
                ));
            }
            if Instant::now() >= deadline {
                return Err(format!("node {id} is not back in time, or not in sync:\n{why}"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Whether the node is known, and the active controller has heard from it within the time `since` its
/// restart.
///
/// A healthy verdict is not enough: a controller that is down counts as a follower for some seconds,
/// and restarting the next one then would leave no majority.
fn is_back(seen: &ClusterState, id: NodeId, since: Duration) -> bool {
    let is_broker = seen.brokers.iter().any(|broker| broker.broker_id == id);
    let mut voters = seen.quorum.iter().flat_map(|quorum| &quorum.current_voters);
    let is_known = is_broker || voters.any(|voter| voter.replica_id == id);
    let since_ms = i64::try_from(since.as_millis()).unwrap_or(i64::MAX);
    is_known && seen.silence_ms(id).is_none_or(|silence_ms| silence_ms < since_ms)
}

/// A broker other than `id` that is not serving, if there is one.
fn other_fenced_broker(seen: &ClusterState, id: NodeId) -> Option<NodeId> {
    let others = seen.brokers.iter().filter(|broker| broker.is_fenced && broker.broker_id != id);
    others.map(|broker| broker.broker_id).next()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI32, AtomicU16, Ordering};

    use super::*;
    use vltava_client::{Settings, testing};
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::describe_quorum::{
        DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionDataResponse,
        ReplicaState,
    };
    use vltava_protocol::wire::messages::metadata::{
        MetadataRequest, MetadataResponse, MetadataResponseBroker,
    };

    fn watcher(cluster: &mut Cluster) -> Watcher<'_> {
        Watcher { cluster, controllers: None, time_limit: Duration::from_secs(20) }
    }

    #[tokio::test]
    async fn a_node_may_come_back_at_another_address() {
        let (_socket, old) = testing::refusing();
        let port = |address: &str| {
            let (_, port) = address.rsplit_once(':').expect("a port");
            port.parse::<i32>().expect("a number")
        };
        let at = Arc::new(AtomicI32::new(port(&old)));
        let now_at = Arc::clone(&at);
        let versions = [(ApiKey::Metadata, 9)];
        let address = testing::serve(&versions, move |asked| {
            let port = now_at.load(Ordering::Relaxed);
            let host = "127.0.0.1".to_owned();
            let broker = MetadataResponseBroker { node_id: 1, host, port, ..Default::default() };
            let answer = MetadataResponse { brokers: vec![broker], ..Default::default() };
            asked.answer::<MetadataRequest>(&answer)
        });
        let address = address.await;
        let mut cluster = Cluster::new(&address, Settings::default(), Duration::from_secs(20));
        let host = "127.0.0.1".to_owned();
        let member = Member { id: 1, host, controller: None, votes: false };
        let mut watcher = watcher(&mut cluster);
        assert!(watcher.connect(&member).await.is_none(), "it is down");
        at.store(port(&address), Ordering::Relaxed);
        assert!(watcher.reconnect(&member).await.is_some());
    }

    #[tokio::test]
    async fn a_controller_may_come_back_at_another_address_too() {
        let (_socket, old) = testing::refusing();
        let now_at = Arc::new(AtomicU16::new(0));
        let told = Arc::clone(&now_at);
        let versions = [(ApiKey::Metadata, 9), (ApiKey::DescribeQuorum, 2)];
        let address = testing::serve(&versions, move |asked| match asked.key {
            ApiKey::Metadata => asked.answer::<MetadataRequest>(&MetadataResponse::default()),
            _ => {
                let host = "127.0.0.1".to_owned();
                let port = told.load(Ordering::Relaxed);
                let listeners = vec![Listener { host, port, ..Default::default() }];
                let nodes = vec![Node { node_id: 3, listeners, ..Default::default() }];
                let answer = DescribeQuorumResponse { nodes, ..Default::default() };
                asked.answer::<DescribeQuorumRequest>(&answer)
            }
        });
        let address = address.await;
        let (_, port) = address.rsplit_once(':').expect("a port");
        now_at.store(port.parse().expect("a number"), Ordering::Relaxed);
        let mut cluster = Cluster::new(&address, Settings::default(), Duration::from_secs(20));
        let host = "127.0.0.1".to_owned();
        let member = Member { id: 3, host, controller: Some(old), votes: true };
        let mut watcher = watcher(&mut cluster);
        assert!(watcher.connect(&member).await.is_none(), "it has gone from there");
        assert!(watcher.reconnect(&member).await.is_some());
    }

    #[test]
    fn a_controller_is_back_when_it_has_fetched_again() {
        let voter = |replica_id, last_fetch_timestamp| ReplicaState {
            replica_id,
            last_fetch_timestamp,
            ..Default::default()
        };
        let quorum = PartitionDataResponse {
            leader_id: 1,
            current_voters: vec![voter(1, 90_000), voter(2, 89_000)],
            ..Default::default()
        };
        let seen = ClusterState { quorum: Some(quorum), ..ClusterState::default() };
        assert_eq!(seen.level(), Level::Healthy, "one second is no silence");
        assert!(!is_back(&seen, 2, Duration::from_millis(900)), "this was before its restart");
        assert!(is_back(&seen, 2, Duration::from_millis(1_100)));
        assert!(!is_back(&seen, 3, Duration::from_secs(9)), "nobody knows it");
    }
}
