//! A share consumer for the tools (KIP-932). It joins a share group, fetches from the leaders of its partitions, and
//! acknowledges records one by one.
//!
//! One task drives it. `member` keeps the membership, `session` knows what each node has been told, and `acquired` has
//! the records. Acknowledgements go out with the next fetch, or with [`ShareConsumer::commit`].
//!
//! Requests are not retried in place: the next poll iteration does that. Records whose acknowledgements are lost are
//! delivered again.

mod acquired;
mod member;
mod session;
pub(crate) mod settings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

pub(crate) use acquired::Acquired;
use member::Member;
pub(crate) use session::{AcknowledgeType, Range};
use session::{Acknowledgements, Session};
use settings::Settings;
use vltava_client::connection::Purpose;
use vltava_client::consumer::{CLOSE_WAIT, Chunk, RETRY, is_fenced, is_transient};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, PartitionId, TopicIdPartition, TopicPartition};
use vltava_protocol::wire::messages::share_acknowledge::ShareAcknowledgeRequest;
use vltava_protocol::wire::messages::share_fetch::{
    PartitionData, ShareFetchRequest, ShareFetchResponse,
};
use vltava_tools::options::Exception;

/// How soon metadata is requested again while a partition has no leader.
const INCOMPLETE_REFRESH: Duration = Duration::from_millis(500);

/// The response of a node to the acknowledgements of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) place: TopicPartition,
    pub(crate) ranges: Vec<Range>,
    /// Why the acknowledgements failed; `None` if they succeeded.
    pub(crate) error: Option<String>,
}

/// The response to a fetch, with the node that sent it.
type Fetched = (NodeId, Result<ShareFetchResponse, ClientError>);

/// A member of a share group that reads one topic.
pub(crate) struct ShareConsumer {
    settings: Settings,
    cluster: Cluster,
    member: Member,
    sessions: BTreeMap<NodeId, Session>,
    fetches: JoinSet<Fetched>,
    /// The nodes with a fetch in flight, and the acknowledgements that it carries.
    fetching: BTreeMap<NodeId, Acknowledgements>,
    /// Records that have been fetched, and that the next poll returns.
    buffer: Vec<Acquired>,
    /// Records that wait for their lock to be renewed. They are then handed out again.
    renewing: Vec<Acquired>,
    outcomes: VecDeque<Outcome>,
    /// The time of the next metadata request.
    next_refresh: Instant,
}

impl ShareConsumer {
    pub(crate) fn new(settings: Settings) -> Self {
        let connection = settings.config.connection(&settings.client_id);
        Self {
            // No retries in the client: the next iteration of the poll loop tries again.
            cluster: settings
                .config
                .cluster(connection, Duration::ZERO)
                .with_purpose(Purpose::Work),
            member: Member::new(&settings),
            settings,
            sessions: BTreeMap::new(),
            fetches: JoinSet::new(),
            fetching: BTreeMap::new(),
            buffer: Vec::new(),
            renewing: Vec::new(),
            outcomes: VecDeque::new(),
            next_refresh: Instant::now(),
        }
    }

    /// Takes the oldest outcome of acknowledgements that the caller has not seen yet.
    pub(crate) fn outcome(&mut self) -> Option<Outcome> {
        self.outcomes.pop_front()
    }

    /// Waits until `end` for the next records. Returns no records on timeout, or when there are
    /// outcomes to take.
    pub(crate) async fn poll(&mut self, end: Option<Instant>) -> Result<Vec<Acquired>, Exception> {
        loop {
            if !self.buffer.is_empty() {
                return Ok(std::mem::take(&mut self.buffer));
            }
            if !self.outcomes.is_empty() || end.is_some_and(|end| Instant::now() >= end) {
                return Ok(Vec::new());
            }

            self.refresh_if_due().await?;
            match self.fetch_round(end).await {
                Err(error) if is_retriable(&error) => {
                    tracing::debug!(%error, "a round of share fetches failed; retrying");
                    let pause = Instant::now() + RETRY;
                    tokio::time::sleep_until(end.map_or(pause, |end| end.min(pause)).into()).await;
                    self.next_refresh = Instant::now();
                }
                other => other?,
            }
        }
    }

    /// Acknowledges a record of `acquired`.
    pub(crate) fn acknowledge(
        &mut self,
        acquired: &Acquired,
        offset: Offset,
        kind: AcknowledgeType,
    ) {
        if kind == AcknowledgeType::Renew {
            self.renewing.extend(acquired.only(offset));
        }
        self.acknowledge_range(acquired, Range { first: offset, last: offset, kind });
    }

    /// Queues an acknowledgement in the session that acquired the records. It fails at once if that
    /// session has been lost.
    fn acknowledge_range(&mut self, acquired: &Acquired, range: Range) {
        let session = self.sessions.entry(acquired.node).or_default();
        if session.is_open() {
            session.acknowledge(acquired.id, range);
        } else {
            let sent = Acknowledgements::from([(acquired.id, vec![range])]);
            self.record_outcomes(sent, Some(ErrorCode::ShareSessionNotFound.message()));
        }
    }

    /// Sends the pending acknowledgements, and collects their outcomes.
    pub(crate) async fn commit(&mut self) -> Result<(), Exception> {
        let nodes: Vec<_> = self
            .sessions
            .iter()
            .filter(|(_, session)| session.is_waiting())
            .map(|(node, _)| *node)
            .collect();
        for node in nodes {
            match self.send_acknowledgements(node, false).await {
                Err(error) if !is_retriable(&error) => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Waits for `work` and sends heartbeats meanwhile, so that slow work does not cost the
    /// membership.
    pub(crate) async fn run_while_heartbeating<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = tokio::time::sleep_until(self.member.next_heartbeat().into()) => {}
            }
            if self.member.heartbeat(&mut self.cluster).await.is_err() {
                // Ignore the heartbeat's error here: the next poll gets it again and returns it.
                return work.await;
            }
        }
    }

    /// Sends the pending acknowledgements and ends the sessions, then leaves the group. Each of the two steps times out
    /// after [`CLOSE_WAIT`].
    pub(crate) async fn close(&mut self) {
        if tokio::time::timeout(CLOSE_WAIT, self.end_sessions()).await.is_err() {
            tracing::warn!("timed out waiting for brokers to confirm the last acknowledgements");
        }
        if tokio::time::timeout(CLOSE_WAIT, self.member.leave(&mut self.cluster)).await.is_err() {
            tracing::warn!("timed out leaving the share group");
        }
        self.fetches.abort_all();
    }

    /// Ends each session as soon as its node has answered the fetch: a hanging node must not delay the acknowledgements
    /// to the others.
    async fn end_sessions(&mut self) {
        loop {
            let mut nodes = self.sessions.keys().copied();
            let outcome = match nodes.find(|node| !self.fetching.contains_key(node)) {
                Some(node) => {
                    let ended = self.send_acknowledgements(node, true).await;
                    self.sessions.remove(&node);
                    ended
                }
                None => match self.fetches.join_next().await {
                    Some(Ok((node, answer))) => self.receive(node, answer),
                    Some(Err(_)) => Ok(()),
                    None => return,
                },
            };
            if let Err(error) = outcome {
                tracing::debug!(%error, "cannot close a share session");
            }
        }
    }

    /// Sends the heartbeat and the fetches that are due. Then waits for the response to a fetch, or
    /// until the next heartbeat, the next metadata request or `end`.
    async fn fetch_round(&mut self, end: Option<Instant>) -> Result<(), ClientError> {
        self.member.heartbeat(&mut self.cluster).await?;
        self.start_fetches().await?;

        let wake = self.member.next_heartbeat().min(self.next_refresh);
        let wake = end.map_or(wake, |end| end.min(wake));
        tokio::select! {
            Some(fetched) = self.fetches.join_next() => match fetched {
                Ok((node, answer)) => self.receive(node, answer),
                Err(error) => Err(ClientError::Protocol(error.to_string())),
            },
            () = tokio::time::sleep_until(wake.into()) => Ok(()),
        }
    }

    /// Refreshes the topic's metadata, which `cluster` caches, if that is due. A transient error
    /// only schedules a retry. Fails if the error is permanent.
    async fn refresh_if_due(&mut self) -> Result<(), Exception> {
        if Instant::now() < self.next_refresh {
            return Ok(());
        }

        let config = &self.settings.config;
        let may_create = config.allow_auto_create_topics();
        self.next_refresh = Instant::now() + config.metadata_max_age();
        let topics = [self.settings.topic.clone()];
        let answer = match self.cluster.metadata(Some(&topics), may_create).await {
            Err(error) if is_transient(&error) => {
                self.next_refresh = Instant::now() + RETRY;
                return Ok(());
            }
            other => other?,
        };

        // The response itself is not needed, since `cluster` has cached it. Only look for lasting
        // errors.
        for topic in answer.topics {
            match ErrorCode::from_code(topic.error_code) {
                Some(ErrorCode::InvalidTopicException) => {
                    return Err(Exception::invalid_topic(&self.settings.topic));
                }
                Some(code) if code.is_error() && !code.is_retriable() => {
                    return Err(ClientError::Api(code.into()).into());
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the leader of `place`. Returns `None` if it is unknown, or if the cached metadata
    /// has another id for the topic.
    fn leader(&self, place: &TopicIdPartition) -> Option<NodeId> {
        let topic = &self.settings.topic;
        if self.cluster.topic_id(topic) != Some(place.topic_id) {
            return None;
        }
        self.cluster.leader(topic, place.partition)
    }

    /// Starts a fetch at each leader of assigned partitions that has no fetch in flight. A node
    /// that no longer leads any of them gets a fetch that removes them from its share session.
    async fn start_fetches(&mut self) -> Result<(), ClientError> {
        // The partitions to fetch from each node. A node that has a session but leads none of them
        // gets an empty set, so that its next fetch removes them from the session.
        let mut by_leader: BTreeMap<NodeId, BTreeSet<TopicIdPartition>> =
            self.sessions.keys().map(|node| (*node, BTreeSet::new())).collect_map();
        for place in self.member.assigned() {
            match self.leader(place) {
                Some(leader) => {
                    by_leader.entry(leader).or_default().insert(*place);
                }
                None => {
                    // The leader is unknown, so ask for metadata again soon.
                    self.next_refresh = self.next_refresh.min(Instant::now() + INCOMPLETE_REFRESH)
                }
            }
        }

        for (node, partitions) in by_leader {
            // A session is idle if it has no partitions to remove and no acknowledgements to
            // deliver.
            let is_idle = self.sessions.get(&node).is_none_or(Session::is_idle);
            if self.fetching.contains_key(&node) || (partitions.is_empty() && is_idle) {
                continue;
            }
            match self.start_fetch(node, &partitions).await {
                // Skip an unreachable node, so that it does not delay records from other nodes.
                Err(error) if is_retriable(&error) => {
                    tracing::debug!(%error, node, "cannot start a share fetch; skipping the node in this round");
                    for place in &partitions {
                        self.forget_leader(place.partition);
                    }
                }
                other => other?,
            }
        }
        Ok(())
    }

    /// Sends `node` a fetch for `partitions`, with the pending acknowledgements. A task in
    /// `fetches` waits for the response, and `fetching` keeps the acknowledgements that the request
    /// carries (`sent`) until then.
    ///
    /// If the request cannot be sent, the session is dropped and its acknowledgements count as
    /// failed.
    async fn start_fetch(
        &mut self,
        node: NodeId,
        partitions: &BTreeSet<TopicIdPartition>,
    ) -> Result<(), ClientError> {
        let connection = self
            .cluster
            .node(node)
            .await
            .inspect_err(|error| self.fail_session(node, Acknowledgements::new(), error))?;
        let version = connection.version_of::<ShareFetchRequest>()?;

        let session = self.sessions.entry(node).or_default();
        let (request, sent) = session.fetch(partitions, &self.member.id, &self.settings);
        let answer = match connection.start(&request, version) {
            Ok(answer) => answer,
            Err(error) => {
                self.fail_session(node, sent, &error);
                return Err(error);
            }
        };

        self.fetching.insert(node, sent);
        self.fetches.spawn(async move {
            // Dropping the connection would end the fetch.
            let _connection = connection;
            (node, answer.wait().await)
        });
        Ok(())
    }

    /// Forgets the leader of a partition, so that it is soon looked up again.
    fn forget_leader(&mut self, partition: PartitionId) {
        self.cluster.forget_leader(&TopicPartition::new(self.settings.topic.clone(), partition));
        self.next_refresh = self.next_refresh.min(Instant::now() + RETRY);
    }

    /// Handles the response to a fetch: records the outcomes of the acknowledgements that the fetch
    /// carried, and buffers the acquired records.
    fn receive(
        &mut self,
        node: NodeId,
        answer: Result<ShareFetchResponse, ClientError>,
    ) -> Result<(), ClientError> {
        // `sent` has the acknowledgements that the fetch carried. If the whole request has failed,
        // they are all recorded as failed. Otherwise each partition's are taken out of `sent`
        // below.
        let sent = self.fetching.remove(&node).unwrap_or_default();
        let answer = answer.inspect_err(|error| self.fail_session(node, sent.clone(), error))?;
        let mut sent = self.check_response(node, answer.error_code, answer.error_message, sent)?;

        for topic in answer.responses {
            for partition in topic.partitions {
                let place = TopicIdPartition {
                    topic_id: topic.topic_id,
                    partition: partition.partition_index,
                };
                let message = partition.acknowledge_error_message.clone();
                self.record_partition_outcome(
                    &mut sent,
                    place,
                    partition.acknowledge_error_code,
                    message,
                );
                self.buffer_partition(node, place, partition)?;
            }
        }
        // The response need not name a partition whose acknowledgements succeeded. So those that
        // are left in `sent` are recorded as successes.
        self.record_outcomes(sent, None);
        Ok(())
    }

    /// Buffers the records that a fetch acquired in one partition.
    ///
    /// The broker reports ranges of acquired offsets, and a range may have offsets without a
    /// record, as in a compacted topic. Those are acknowledged here as gaps.
    fn buffer_partition(
        &mut self,
        node: NodeId,
        id: TopicIdPartition,
        partition: PartitionData,
    ) -> Result<(), ClientError> {
        let place = TopicPartition::new(self.settings.topic.clone(), id.partition);
        match ClientError::check(partition.error_code, partition.error_message) {
            Err(error) if is_transient(&error) => {
                tracing::debug!(%error, "a share fetch failed for a partition; skipping it in this round");
                self.forget_leader(id.partition);
                return Ok(());
            }
            other => other?,
        }

        let mut ranges = partition.acquired_records;
        ranges.sort_by_key(|range| range.first_offset);
        let Some(first) = ranges.first().map(|range| range.first_offset) else { return Ok(()) };
        // The fetched batches, to be read from the first acquired offset on.
        let chunk = Chunk::new(place.clone(), first, partition.records);
        let acquired = Acquired { place, id, node, chunk, ranges };
        for (first, last) in acquired.gaps()? {
            self.acknowledge_range(&acquired, Range { first, last, kind: AcknowledgeType::Gap });
        }
        self.buffer.push(acquired);
        Ok(())
    }

    /// Sends `node` its pending acknowledgements, and ends the session if `ends_session` is set.
    /// Does nothing if there is no open session with the node.
    async fn send_acknowledgements(
        &mut self,
        node: NodeId,
        ends_session: bool,
    ) -> Result<(), ClientError> {
        // A session allows one request at a time, so wait for the node's fetch first. Responses of
        // other nodes that arrive meanwhile are handled too.
        while self.fetching.contains_key(&node)
            && let Some(fetched) = self.fetches.join_next().await
        {
            let Ok((answering_node, answer)) = fetched else { continue };
            match self.receive(answering_node, answer) {
                // Go on after a retriable error. If it is from another node, it does not affect
                // `node`. If it is from `node`, `receive` has already dealt with the session.
                Err(error) if is_retriable(&error) => {
                    tracing::debug!(%error, "a share fetch failed")
                }
                received => received?,
            }
        }
        if !self.sessions.get(&node).is_some_and(Session::is_open) {
            return Ok(());
        }

        let connection = self
            .cluster
            .node(node)
            .await
            .inspect_err(|error| self.fail_session(node, Acknowledgements::new(), error))?;
        let version = connection.version_of::<ShareAcknowledgeRequest>()?;
        let session = self.sessions.entry(node).or_default();
        let (request, sent) =
            session.acknowledgements(&self.member.id, &self.settings.group, ends_session);
        let answer = connection
            .send(&request, version)
            .await
            .inspect_err(|error| self.fail_session(node, sent.clone(), error))?;

        let mut sent = self.check_response(node, answer.error_code, answer.error_message, sent)?;
        for topic in answer.responses {
            for partition in topic.partitions {
                let place = TopicIdPartition {
                    topic_id: topic.topic_id,
                    partition: partition.partition_index,
                };
                self.record_partition_outcome(
                    &mut sent,
                    place,
                    partition.error_code,
                    partition.error_message,
                );
            }
        }
        // The acknowledgements of partitions that the response does not name have succeeded.
        self.record_outcomes(sent, None);
        Ok(())
    }

    /// Handles the top-level error code of a response. An error fails the acknowledgements `sent`;
    /// otherwise they are handed back.
    fn check_response(
        &mut self,
        node: NodeId,
        code: i16,
        message: Option<String>,
        sent: Acknowledgements,
    ) -> Result<Acknowledgements, ClientError> {
        let error = ClientError::check(code, message).err();
        let code = error.as_ref().and_then(ClientError::code).unwrap_or(ErrorCode::None);
        self.sessions.entry(node).or_default().handle_response(code);
        let Some(error) = error else { return Ok(sent) };

        if is_fenced(&error) {
            self.member.heartbeat_soon();
        }
        self.record_outcomes(sent, Some(&error.to_string()));
        Err(error)
    }

    /// Forgets the session with a node that has not answered, and fails both the acknowledgements
    /// `sent` and those that were still pending.
    fn fail_session(&mut self, node: NodeId, mut sent: Acknowledgements, error: &ClientError) {
        if let Some(mut session) = self.sessions.remove(&node) {
            for (place, ranges) in session.take_pending() {
                sent.entry(place).or_default().extend(ranges);
            }
        }
        self.record_outcomes(sent, Some(&error.to_string()));
    }

    /// Removes the acknowledgements of one partition from `sent`, and records their outcome.
    fn record_partition_outcome(
        &mut self,
        sent: &mut Acknowledgements,
        place: TopicIdPartition,
        code: i16,
        message: Option<String>,
    ) {
        if let Some(ranges) = sent.remove(&place) {
            let error = ClientError::check(code, message).err().map(|error| error.to_string());
            self.record_outcomes(Acknowledgements::from([(place, ranges)]), error.as_deref());
        }
    }

    /// Records the outcome of acknowledgements. Records whose lock was renewed return to the
    /// buffer.
    fn record_outcomes(&mut self, sent: Acknowledgements, error: Option<&str>) {
        for (id, mut ranges) in sent {
            let is_answered = |acquired: &Acquired| {
                acquired.id == id && ranges.iter().any(|range| acquired.is_renewed_by(range))
            };
            let (renewed, others): (Vec<_>, Vec<_>) =
                std::mem::take(&mut self.renewing).into_iter().partition(is_answered);
            self.renewing = others;
            if error.is_none() {
                self.buffer.extend(renewed);
            }

            // The caller did not acknowledge the gaps, and so is not told of them.
            ranges.retain(|range| range.kind != AcknowledgeType::Gap);
            if !ranges.is_empty() {
                let place = TopicPartition::new(self.settings.topic.clone(), id.partition);
                let error = error.map(str::to_owned);
                self.outcomes.push_back(Outcome { place, ranges, error });
            }
        }
    }
}

/// Whether the error is transient, so that the same request may succeed later.
fn is_retriable(error: &ClientError) -> bool {
    // A node with a session may have left the cluster.
    let is_gone = error.code() == Some(ErrorCode::BrokerNotAvailable);
    is_transient(error) || is_fenced(error) || is_gone
}
