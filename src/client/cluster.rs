//! A cluster as its clients see it: finds the leaders of partitions and the coordinators of groups, beginning with a
//! list of addresses.
//!
//! Serves one caller at a time. Retries transient errors, with growing backoff, until a deadline.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::timeout;

use crate::connection::{Connection, Purpose, Settings};
use crate::controllers;
use crate::failure::ClientError;
use vltava_network::sasl::{Login, Mechanism};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{
    Address, LeaderEpoch, NodeId, PartitionId, TopicPartition, Uuid, host_port, list_items,
};
use vltava_protocol::wire::message::{Message, Request};
use vltava_protocol::wire::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use vltava_runtime::pause::Pause;
use vltava_runtime::together::together;

/// How long a connection attempt runs before another node is tried in parallel. Most logins finish sooner, so a wrong
/// password is rarely sent twice.
const CONNECT_HEAD_START: Duration = Duration::from_secs(1);

/// The kinds of coordinators, with their numbers in FindCoordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorKind {
    Group = 0,
    /// The transaction coordinator of a transactional id.
    Transaction = 1,
    /// The share coordinator of a share group's partition.
    Share = 2,
}

/// A node's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: NodeId,
    /// The node's host name or IP address.
    pub host: String,
    pub port: i32,
}

impl Node {
    /// `host:port`.
    pub fn address(&self) -> String {
        host_port(&self.host, self.port)
    }
}

/// Receives the id, the address and the error of a node that cannot be reached. Bootstrap servers, whose ids are not
/// known yet, count down from −1.
pub type ReportUnreachable = Arc<dyn Fn(NodeId, &str, &ClientError) + Send + Sync>;

/// A client's view of a cluster: its nodes, leaders and open connections.
pub struct Cluster {
    /// The bootstrap addresses, also used when no known node answers.
    bootstrap: Vec<String>,
    settings: Settings,
    deadline: Duration,
    /// The nodes of the latest metadata.
    nodes: BTreeMap<NodeId, Node>,
    /// The open connections, keyed by address because a bootstrap server is also a node.
    connections: BTreeMap<String, Arc<Connection>>,
    /// The leaders in the latest metadata of each partition; −1 without a leader.
    leaders: HashMap<TopicPartition, NodeId>,
    /// The highest leader epoch that metadata has named for each partition.
    leader_epochs: HashMap<TopicPartition, LeaderEpoch>,
    /// The topic ids, for requests without names.
    topic_ids: HashMap<String, Uuid>,
    /// The addresses whose last attempt failed: each is reported once until it is reached again.
    unreachable: HashSet<String>,
    /// The address and the error of the latest attempt to connect, if that has failed.
    last_failure: Option<String>,
    report_unreachable: Option<ReportUnreachable>,
    /// Whether the nodes are controllers instead of brokers.
    is_for_controllers: bool,
    /// The address of the node that gets the requests which any node could answer.
    only: Option<String>,
    /// The nodes that are known not to answer. Requests for them fail at once.
    avoided: BTreeSet<NodeId>,
    /// The connection to the controller that was last believed to be active.
    active_controller: Option<Arc<Connection>>,
}

impl Cluster {
    /// A client of the cluster at `bootstrap`, a comma-separated `host:port` list. Connects lazily. Retries end after
    /// `deadline`.
    pub fn new(bootstrap: &str, settings: Settings, deadline: Duration) -> Self {
        let parts = list_items(bootstrap);
        // Keep an invalid bootstrap address as it is: the connection attempt reports it.
        let bootstrap = parts.map(|part| {
            Address::parse(part).map_or(part.to_owned(), |address| address.to_string())
        });
        Self {
            only: None,
            avoided: BTreeSet::new(),
            bootstrap: bootstrap.collect(),
            settings,
            deadline,
            nodes: BTreeMap::new(),
            connections: BTreeMap::new(),
            leaders: HashMap::new(),
            leader_epochs: HashMap::new(),
            topic_ids: HashMap::new(),
            unreachable: HashSet::new(),
            last_failure: None,
            report_unreachable: None,
            is_for_controllers: false,
            active_controller: None,
        }
    }

    /// A second client of the same brokers with the same login, for work that runs at the same time.
    pub fn twin(&self) -> Self {
        Self::new(&self.bootstrap.join(","), self.settings.clone(), self.deadline)
    }

    /// The SASL mechanism with which this client logs in, if it does.
    pub fn login_mechanism(&self) -> Option<Mechanism> {
        Some(self.settings.route.security.login()?.mechanism())
    }

    /// The user and the mechanism with which this client logs in, if it uses a password.
    pub fn password_user(&self) -> Option<(String, Mechanism)> {
        self.settings.route.security.password_user()
    }

    /// Makes the new connections of this client and its twins use `login`.
    pub fn use_login(&self, login: Login) {
        let security = &self.settings.route.security;
        security.renew(&security.with_login(login));
    }

    /// Connects to `address` with `login` in the place of this client's own, and disconnects.
    pub async fn try_login(&self, address: &str, login: Login) -> Result<(), ClientError> {
        let mut settings = self.settings.clone();
        settings.route.security = settings.route.security.with_login(login);
        Connection::open(address, settings).await.map(drop)
    }

    /// Sends the requests that any node could answer to the one at `address`; without one, to any node again.
    pub fn ask_only(&mut self, address: Option<String>) {
        self.only = address;
    }

    /// Makes the requests for these nodes fail at once, instead of waiting for their time limits.
    pub fn avoid(&mut self, silent: BTreeSet<NodeId>) {
        self.avoided = silent;
    }

    /// Fails if the node at `address` is avoided.
    fn check_not_avoided(&self, address: &str) -> Result<(), ClientError> {
        let mut avoided = self.avoided.iter().filter_map(|id| self.nodes.get(id));
        let Some(node) = avoided.find(|node| node.address() == address) else { return Ok(()) };
        let why = format!("broker {} does not answer", node.id);
        Err(ClientError::api(ErrorCode::BrokerNotAvailable.code(), Some(why)))
    }

    /// Treats the bootstrap addresses as controllers. [`Cluster::ask`] then asks the active one.
    pub fn for_controllers(self) -> Self {
        Self { is_for_controllers: true, ..self }
    }

    /// Whether the nodes are controllers instead of brokers.
    pub fn is_for_controllers(&self) -> bool {
        self.is_for_controllers
    }

    /// Calls `report` for nodes that cannot be reached.
    pub fn reporting_unreachable(self, report: ReportUnreachable) -> Self {
        Self { report_unreachable: Some(report), ..self }
    }

    /// Sets why the connections that are opened from now on fetch records.
    pub const fn with_purpose(mut self, purpose: Purpose) -> Self {
        self.settings.purpose = purpose;
        self
    }

    /// Sets the deadline for retries. With zero, nothing is retried.
    pub fn within(self, deadline: Duration) -> Self {
        Self { deadline, ..self }
    }

    /// The addresses that the client has begun with.
    pub fn bootstrap(&self) -> &[String] {
        &self.bootstrap
    }

    /// The time limit of retries.
    pub fn deadline(&self) -> Duration {
        self.deadline
    }

    /// The open connection to `address`, if any. As in Kafka's clients, a connection is not reused after a request has
    /// timed out on it.
    fn connected(&self, address: &str) -> Option<&Arc<Connection>> {
        self.connections
            .get(address)
            .filter(|connection| connection.is_open() && !connection.is_late())
    }

    /// Whether there is an open connection to a node of the latest metadata.
    pub fn is_connected(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| self.connected(&node.address()).is_some())
    }

    /// A connection to `address`, which need not be known from metadata.
    pub async fn connect(&mut self, address: &str) -> Result<Arc<Connection>, ClientError> {
        self.check_not_avoided(address)?;
        if let Some(connection) = self.connected(address) {
            return Ok(Arc::clone(connection));
        }
        self.connections.remove(address);
        let opened = Connection::open(address, self.settings.clone()).await;
        self.note_attempt(address, opened)
    }

    /// Stores a new connection, or reports that the attempt failed.
    fn note_attempt(
        &mut self,
        address: &str,
        opened: Result<Connection, ClientError>,
    ) -> Result<Arc<Connection>, ClientError> {
        self.last_failure = opened.as_ref().err().map(|error| format!("{address}: {error}"));
        match opened {
            Ok(connection) => {
                self.unreachable.remove(address);
                let connection = Arc::new(connection);
                self.connections.insert(address.to_owned(), Arc::clone(&connection));
                Ok(connection)
            }
            Err(error) => {
                if self.unreachable.insert(address.to_owned())
                    && let Some(report) = &self.report_unreachable
                {
                    report(self.id_of(address), address, &error);
                }
                Err(error)
            }
        }
    }

    /// Adds the last connection failure to a timeout error, which has no cause of its own.
    pub fn with_cause(&self, error: ClientError) -> ClientError {
        match (error, &self.last_failure) {
            (ClientError::Timeout(text), Some(cause)) => {
                ClientError::Timeout(format!("{text} The last attempt was {cause}"))
            }
            (error, _) => error,
        }
    }

    /// The id of the node at `address`; negative for a bootstrap server that is not in any metadata yet.
    fn id_of(&self, address: &str) -> NodeId {
        if let Some(node) = self.nodes.values().find(|node| node.address() == address) {
            return node.id;
        }
        (1..)
            .zip(&self.bootstrap)
            .find(|(_, bootstrap)| *bootstrap == address)
            .map_or(-1, |(number, _)| -number)
    }

    /// Returns a connection to any node: an open one if there is any, or else a new one to a known
    /// node or a bootstrap server. Retries until the deadline.
    pub async fn any(&mut self) -> Result<Arc<Connection>, ClientError> {
        // The caller has fixed the node, with `ask_only`.
        if let Some(address) = self.only.clone() {
            return self.connect(&address).await;
        }

        let mut pause = Pause::until(self.deadline);
        loop {
            let known = self.nodes.values().map(Node::address);
            let mut addresses: Vec<_> = known.chain(self.bootstrap.iter().cloned()).collect();
            addresses.retain(|address| self.check_not_avoided(address).is_ok());
            if let Some(open) = addresses.iter().find_map(|address| self.connected(address)) {
                return Ok(Arc::clone(open));
            }

            // A bootstrap server may be a known node too, and is tried only once.
            let mut seen = HashSet::new();
            addresses.retain(|address| seen.insert(address.clone()));
            match self.connect_first(addresses).await {
                // `deadline` is the time allowed for retries, and zero means a single attempt.
                // Nothing is logged then, because the caller reports the error itself, and may try
                // again for days.
                Err(error) if !is_final(&error) && self.deadline.is_zero() => {}
                Err(error) if !is_final(&error) => tracing::warn!(%error, "no node answers"),
                // Success, or a refused login or certificate, which a retry would not change.
                outcome => return outcome,
            }
            if !pause.again().await {
                return Err(ClientError::Timeout(
                    "Timed out waiting for a node assignment.".to_owned(),
                ));
            }
        }
    }

    /// Connects to the first address that answers, or returns the last error. The next attempt starts when one fails,
    /// or in parallel after [`CONNECT_HEAD_START`].
    async fn connect_first(
        &mut self,
        addresses: Vec<String>,
    ) -> Result<Arc<Connection>, ClientError> {
        let mut waiting = addresses.iter();
        let mut running = Vec::new();
        let mut last_error = ClientError::Timeout("no address of any node is known".to_owned());
        loop {
            if let Some(address) = waiting.next() {
                self.connections.remove(address);
                let attempt = Box::pin(Connection::open(address, self.settings.clone()));
                running.push((address, attempt));
            }
            if running.is_empty() {
                return Err(last_error);
            }

            // Wait for any running attempt. If none ends in time, the loop starts a further one.
            let next_result = poll_fn(|cx| {
                for (index, (_, attempt)) in running.iter_mut().enumerate() {
                    if let Poll::Ready(opened) = attempt.as_mut().poll(cx) {
                        return Poll::Ready((index, opened));
                    }
                }
                Poll::Pending
            });
            let Ok((index, opened)) = timeout(CONNECT_HEAD_START, next_result).await else {
                continue;
            };
            let (address, _) = running.remove(index);
            // A refused login or certificate is final: other addresses are not tried.
            match self.note_attempt(address, opened) {
                Err(error) if !is_final(&error) => last_error = error,
                outcome => return outcome,
            }
        }
    }

    /// A connection to node `id`, which must be known from metadata.
    pub async fn node(&mut self, id: NodeId) -> Result<Arc<Connection>, ClientError> {
        if !self.nodes.contains_key(&id) {
            self.node_ids().await?;
        }
        let Some(address) = self.nodes.get(&id).map(Node::address) else {
            return Err(ClientError::api(ErrorCode::BrokerNotAvailable.code(), None));
        };
        self.connect(&address).await
    }

    /// Sends a request to the nodes `ids` of the latest metadata, all at once, and returns each node's
    /// result. Each has the time `limit` to connect and to answer. The connections to those that fail are
    /// closed, so that later requests go to the others.
    pub async fn ask_each<R: Request>(
        &mut self,
        ids: &[NodeId],
        request: &R,
        limit: Duration,
    ) -> Vec<(NodeId, Result<R::Response, ClientError>)> {
        let asking = ids.iter().map(|id| {
            let address = self.nodes.get(id).map(Node::address).unwrap_or_default();
            // Take the connection out of the pool. It is put back only after a response. One on
            // which a response is overdue (`is_late`) is not used, as its node may be gone.
            let open = self
                .connections
                .remove(&address)
                .filter(|connection| connection.is_open() && !connection.is_late());
            let settings = self.settings.clone();
            let allowed = self.check_not_avoided(&address);
            timeout(limit, async move {
                allowed?;
                let connection = match open {
                    Some(open) => open,
                    None => Arc::new(Connection::open(&address, settings).await?),
                };
                Ok((connection.ask(request).await?, address, connection))
            })
        });

        let outcomes = together(asking).await;
        let mut answers = Vec::new();
        for (id, outcome) in ids.iter().zip(outcomes) {
            let answer = match outcome {
                Ok(Ok((answer, address, connection))) => {
                    self.connections.insert(address, connection);
                    Ok(answer)
                }
                Ok(Err(error)) => Err(error),
                Err(_) => Err(ClientError::Timeout(format!("no answer in {} s", limit.as_secs()))),
            };
            answers.push((*id, answer));
        }
        answers
    }

    /// The brokers in the latest metadata.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    /// The ids of the brokers, or of the controllers, from fresh metadata.
    pub async fn node_ids(&mut self) -> Result<Vec<NodeId>, ClientError> {
        if self.is_for_controllers {
            self.describe(true, false).await?;
        } else {
            self.metadata(Some(&[]), false).await?;
        }
        Ok(self.nodes.keys().copied().collect())
    }

    /// Sends a request to any broker, or to the active controller. Retries while the connection breaks, or while
    /// another controller is the active one.
    pub async fn ask<R: Request>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        let mut pause = Pause::until(self.deadline);
        loop {
            let connection = self.any_or_active().await?;
            let version = connection.version_of::<R>()?;
            let outcome = connection.send(request, version).await;
            let should_retry = match &outcome {
                Ok(answer) => {
                    self.is_for_controllers
                        && controllers::is_not_controller_response(&answer.to_json(version))
                }
                Err(error) => matches!(error, ClientError::Disconnected(_)),
            };
            if !should_retry || !pause.again().await {
                return outcome;
            }
            self.active_controller = None;
        }
    }

    /// A connection to any broker or, if the nodes are controllers, to the active controller.
    async fn any_or_active(&mut self) -> Result<Arc<Connection>, ClientError> {
        if !self.is_for_controllers {
            return self.any().await;
        }
        let cached = self.active_controller.take();
        let active = match cached.filter(|connection| connection.is_open() && !connection.is_late())
        {
            Some(connection) => connection,
            None => controllers::find_active(self).await?,
        };
        self.active_controller = Some(Arc::clone(&active));
        Ok(active)
    }

    /// The metadata of the cluster and of `topics`, or of all topics. Remembers nodes, leaders and topic ids.
    pub async fn metadata(
        &mut self,
        topics: Option<&[String]>,
        allow_auto_topic_creation: bool,
    ) -> Result<MetadataResponse, ClientError> {
        let topics = topics.map(|topics| {
            topics
                .iter()
                .map(|name| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() })
                .collect()
        });
        let request = MetadataRequest { topics, allow_auto_topic_creation, ..Default::default() };
        self.ask_metadata(&request).await
    }

    /// As [`Cluster::metadata`], for any such request.
    pub(crate) async fn ask_metadata(
        &mut self,
        request: &MetadataRequest,
    ) -> Result<MetadataResponse, ClientError> {
        let answer = self.ask(request).await?;
        if request.topics.is_none() {
            // The console runs for years, so entries of deleted topics must not pile up.
            self.leaders.clear();
            self.leader_epochs.clear();
            self.topic_ids.clear();
        }

        self.remember(&answer);
        Ok(answer)
    }

    /// Sends DescribeCluster, and remembers the nodes. It lists the brokers, including the `fenced`
    /// ones if wanted, or the `controllers`, which only controllers can answer.
    pub async fn describe(
        &mut self,
        controllers: bool,
        fenced: bool,
    ) -> Result<DescribeClusterResponse, ClientError> {
        let request = DescribeClusterRequest {
            endpoint_type: if controllers { controllers::ENDPOINT_TYPE } else { 1 },
            include_fenced_brokers: fenced,
            ..Default::default()
        };
        let answer = self.call(&request).await?;
        self.remember_nodes(&answer);
        Ok(answer)
    }

    /// The cluster and all of its registered brokers. Kafka 3.9 does not name those that are fenced.
    pub async fn registered(&mut self) -> Result<DescribeClusterResponse, ClientError> {
        match self.describe(false, true).await {
            Err(ClientError::Unsupported(_)) => self.describe(false, false).await,
            described => described,
        }
    }

    pub(super) fn remember_nodes(&mut self, answer: &DescribeClusterResponse) {
        let nodes = answer.brokers.iter().map(|node| Node {
            id: node.broker_id,
            host: node.host.clone(),
            port: node.port,
        });
        self.nodes = nodes.map(|node| (node.id, node)).collect_map();
    }

    /// Stores the brokers, the topic ids and the partition leaders of a Metadata response.
    fn remember(&mut self, answer: &MetadataResponse) {
        let nodes = answer.brokers.iter().map(|broker| Node {
            id: broker.node_id,
            host: broker.host.clone(),
            port: broker.port,
        });
        self.nodes = nodes.map(|node| (node.id, node)).collect_map();

        for topic in &answer.topics {
            let Some(name) = &topic.name else { continue };
            let known_id = self.topic_id(name);
            let is_same_topic = known_id == Some(topic.topic_id);
            if topic.error_code == 0 && known_id.is_some() && !is_same_topic {
                // The leader epochs of a re-created topic start over.
                self.leader_epochs.retain(|key, _| key.topic != *name);
            }
            if topic.error_code == 0 {
                self.topic_ids.insert(name.clone(), topic.topic_id);
            }

            for partition in &topic.partitions {
                let key = TopicPartition::new(name.clone(), partition.partition_index);
                if is_same_topic && (0..self.leader_epoch(&key)).contains(&partition.leader_epoch) {
                    // A broker with stale metadata names the leader of an older epoch, which may lack
                    // records that were already read. Keep the known leader, or else note none (-1).
                    self.leaders.entry(key).or_insert(-1);
                    continue;
                }
                self.leader_epochs.insert(key.clone(), partition.leader_epoch);
                self.leaders.insert(key, partition.leader_id);
            }
        }
    }

    /// Whether the latest metadata has the partition, with or without a leader.
    pub fn has(&self, partition: &TopicPartition) -> bool {
        self.leaders.contains_key(partition)
    }

    /// The leader of a partition in the latest metadata, if it has one.
    pub fn leader(&self, topic: &str, partition: PartitionId) -> Option<NodeId> {
        let place = TopicPartition::new(topic, partition);
        self.leaders.get(&place).copied().filter(|leader| *leader >= 0)
    }

    /// The leader epoch of a partition in the latest metadata; −1 if it is not known.
    pub fn leader_epoch(&self, partition: &TopicPartition) -> LeaderEpoch {
        self.leader_epochs.get(partition).copied().unwrap_or(-1)
    }

    /// Forgets a partition's stale leader until the next metadata.
    pub fn forget_leader(&mut self, partition: &TopicPartition) {
        self.leaders.remove(partition);
    }

    /// The id of a topic in the latest metadata.
    pub fn topic_id(&self, topic: &str) -> Option<Uuid> {
        self.topic_ids.get(topic).copied().filter(|id| !id.is_zero())
    }

    /// The coordinator of `key`. Retries until the deadline.
    pub async fn coordinator(
        &mut self,
        kind: CoordinatorKind,
        key: &str,
    ) -> Result<Node, ClientError> {
        self.retry(async |cluster| cluster.find_coordinator(kind, key).await).await
    }

    /// Retries `attempt` on transient errors until the deadline. Coordinators and leaders move, so each attempt must
    /// look them up again.
    pub async fn retry<T>(
        &mut self,
        attempt: impl AsyncFnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.retry_if(ClientError::is_retriable, attempt).await
    }

    /// As [`Self::retry`], for the errors that `may_pass` accepts.
    pub(crate) async fn retry_if<T>(
        &mut self,
        may_pass: fn(&ClientError) -> bool,
        mut attempt: impl AsyncFnMut(&mut Self) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut pause = Pause::until(self.deadline);
        loop {
            let outcome = attempt(self).await;
            // A listener that wants a login accepts the connection, and closes it at the first request.
            if let (Err(error @ ClientError::Disconnected(_)), Some(report)) =
                (&outcome, &self.report_unreachable)
                && self.nodes.is_empty()
                && self.unreachable.insert(String::new())
            {
                report(-1, &self.bootstrap.join(","), error);
            }
            match outcome {
                Err(error) if may_pass(&error) && pause.again().await => {}
                other => return other,
            }
        }
    }

    /// Asks any broker once for the coordinator of `key`, and remembers that node.
    async fn find_coordinator(
        &mut self,
        kind: CoordinatorKind,
        key: &str,
    ) -> Result<Node, ClientError> {
        let connection = self.any().await?;
        let version = connection.version_of::<FindCoordinatorRequest>()?;
        let mut request = FindCoordinatorRequest { key_type: kind as i8, ..Default::default() };
        if version >= 4 {
            request.coordinator_keys = vec![key.to_owned()];
        } else {
            request.key = key.to_owned();
        }

        let answer = connection.send(&request, version).await?;
        // From version 4 on, the response has a list of coordinators.
        let node = match answer.coordinators.into_iter().next() {
            Some(coordinator) => {
                ClientError::check(coordinator.error_code, coordinator.error_message)?;
                Node { id: coordinator.node_id, host: coordinator.host, port: coordinator.port }
            }
            None => {
                ClientError::check(answer.error_code, answer.error_message)?;
                Node { id: answer.node_id, host: answer.host, port: answer.port }
            }
        };

        self.nodes.insert(node.id, node.clone());
        Ok(node)
    }

    /// Sends a request to the coordinator of `key`. Retries until the deadline while `code`, the response's error, is
    /// transient.
    pub async fn ask_coordinator<R: Request>(
        &mut self,
        kind: CoordinatorKind,
        key: &str,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        self.retry(async |cluster| {
            let node = cluster.coordinator(kind, key).await?;
            let answer = cluster.connect(&node.address()).await?.ask(request).await?;
            ClientError::check(code(&answer), None)?;
            Ok(answer)
        })
        .await
    }

    /// Sends a request to all coordinators of a broker. Retries until the deadline while `code`, the response's error,
    /// says that one of them is loading. A broker that cannot be reached is an error at once.
    pub async fn ask_coordinators_of<R: Request>(
        &mut self,
        id: NodeId,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, ClientError> {
        let mut pause = Pause::until(self.deadline);
        loop {
            let answer = self.node(id).await?.ask(request).await?;
            let is_loading = matches!(
                ErrorCode::from_code(code(&answer)),
                Some(ErrorCode::CoordinatorLoadInProgress | ErrorCode::CoordinatorNotAvailable)
            );
            if !is_loading || !pause.again().await {
                return Ok(answer);
            }
        }
    }

    pub async fn group_coordinator(&mut self, group: &str) -> Result<Arc<Connection>, ClientError> {
        let node = self.coordinator(CoordinatorKind::Group, group).await?;
        self.connect(&node.address()).await
    }
}

/// Whether a connection error must not be retried: it would recur, and might lock the user out.
const fn is_final(error: &ClientError) -> bool {
    matches!(error, ClientError::Login(_) | ClientError::Tls(_))
}
