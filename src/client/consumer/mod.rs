//! A consumer for the tools and for records over HTTP. It finds the partitions and their first offsets, and fetches
//! from their leaders, one fetch ahead of the chunks that it hands out.
//!
//! One task drives it. A member's heartbeats are sent while [`Consumer::poll`] waits. A caller that needs long for
//! a chunk works within [`Consumer::run_while_heartbeating`], or the group would remove the member.
//!
//! A poll round retries nothing: a transient error is left to the next round, so that a lost node does not delay the
//! records of the others.

mod assignors;
mod chunk;
mod classic;
mod error;
mod fetch;
pub mod gap;
mod member;
mod modern;
mod positions;
mod reconcile;
mod settings;
mod subscription;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::offsets::{Committer, Positions, commit_positions};
use crate::{ClientError, Cluster};
pub use assignors::Assignor;
pub use chunk::{Aborts, Chunk};
pub use error::ConsumerError;
use fetch::Fetched;
use member::{Change, Member};
pub use modern::is_fenced;
use positions::Position;
pub use settings::{Protocol, Reset, Settings, Start, Subject};
use subscription::Found;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, Offset, TopicPartition};
use vltava_runtime::pause::Pause;

/// The longest wait for the coordinator when a consumer ends.
pub const CLOSE_WAIT: Duration = Duration::from_secs(5);
/// The backoff before a failed request is retried.
pub const RETRY: Duration = Duration::from_millis(100);

/// A change of the assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// These partitions were assigned to the member.
    Assigned(Vec<TopicPartition>),
    /// These partitions were revoked from the member.
    Revoked(Vec<TopicPartition>),
}

/// A Kafka consumer, with or without a group. One task drives it by polling.
pub struct Consumer {
    settings: Settings,
    cluster: Cluster,
    /// The group membership; none without a group, and then all partitions are assigned.
    member: Option<Member>,
    /// Whether `positions` are those of the present assignment.
    assigned: bool,
    /// The start of the next fetch, by partition.
    positions: BTreeMap<TopicPartition, Position>,
    /// The positions to commit: after the last record that the caller consumed. With auto-commit, a partition with
    /// nothing consumed has its starting position.
    consumed: Positions,
    last_commit: Instant,
    /// The topics and partitions of the latest metadata.
    found: Found,
    /// The time of the next metadata request.
    next_refresh: Instant,
    fetches: JoinSet<Fetched>,
    /// The nodes with a fetch in flight, and its positions. Each node has at most one, since the next fetch starts
    /// where the response ends.
    fetching: BTreeMap<NodeId, Positions>,
    /// The time at which each partition last returned records.
    last_records_at: BTreeMap<TopicPartition, Instant>,
    /// Fetched chunks that were not handed out yet, the oldest first.
    buffer: VecDeque<Chunk>,
    buffered_bytes: usize,
    events: VecDeque<Event>,
}

impl Consumer {
    /// A consumer of `cluster`. Nothing is connected yet.
    pub fn new(settings: Settings, cluster: Cluster) -> Self {
        Self {
            // No retries within a request: the next poll iteration tries again.
            cluster: cluster.within(Duration::ZERO),
            settings,
            member: None,
            assigned: false,
            positions: BTreeMap::new(),
            consumed: BTreeMap::new(),
            last_commit: Instant::now(),
            found: Found::default(),
            next_refresh: Instant::now(),
            fetches: JoinSet::new(),
            fetching: BTreeMap::new(),
            last_records_at: BTreeMap::new(),
            buffer: VecDeque::new(),
            buffered_bytes: 0,
            events: VecDeque::new(),
        }
    }

    /// The next change of the assignment, the oldest first.
    pub fn event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Records that the caller has consumed everything of `chunk` before `next`.
    pub fn mark_consumed(&mut self, chunk: &Chunk, next: Offset) {
        self.consumed.insert(chunk.partition.clone(), (next, chunk.epoch_before(next)));
    }

    /// The positions that a commit sends.
    pub fn consumed(&self) -> &Positions {
        &self.consumed
    }

    /// Waits for the next chunk until `end`, or without a limit. Returns `None` when the time is
    /// over, or when the assignment has changed: see [`Consumer::event`].
    pub async fn poll(&mut self, end: Option<Instant>) -> Result<Option<Chunk>, ConsumerError> {
        loop {
            self.maintain_membership(end).await?;
            if let Some(chunk) = self.buffer.pop_front() {
                self.buffered_bytes = self.buffered_bytes.saturating_sub(chunk.size());
                if self.start_fetches().await.is_err() {
                    // Ignore the prefetch error: the next poll iteration meets it again and handles it.
                    tracing::debug!("a fetch was not started");
                }
                return Ok(Some(chunk));
            }

            if !self.events.is_empty() || end.is_some_and(|end| Instant::now() >= end) {
                return Ok(None);
            }
            let outcome = self.round(end).await;
            self.handle_outcome(outcome, end).await?;
        }
    }

    /// Takes all buffered chunks, the oldest first.
    pub fn take_buffered(&mut self) -> Vec<Chunk> {
        self.buffered_bytes = 0;
        self.buffer.drain(..).collect()
    }

    /// Makes `chunk` the next one to be returned. Do not poll between taking and putting back a chunk: a poll may move
    /// the partition to another member.
    pub fn put_back(&mut self, chunk: Chunk) {
        self.buffered_bytes += chunk.size();
        self.buffer.push_front(chunk);
    }

    /// Does all that [`Consumer::poll`] does, except fetching. Returns the time for the next call.
    pub async fn maintain(&mut self) -> Result<Instant, ConsumerError> {
        self.maintain_membership(None).await?;
        let outcome = self.prepare().await;
        self.handle_outcome(outcome, None).await?;
        let soon = Instant::now() + RETRY;
        let is_ready = self.assigned && self.has_positions();
        Ok(if is_ready { self.next_due().min(self.next_refresh).max(soon) } else { soon })
    }

    /// The assigned partitions; none while the consumer has not found them, or has to join its group.
    pub fn assignment(&self) -> Option<Vec<TopicPartition>> {
        self.assigned.then(|| self.positions.keys().cloned().collect())
    }

    /// Whether each assigned partition has a fetch offset, or cannot have one until the caller seeks.
    pub fn has_positions(&self) -> bool {
        self.positions.values().all(|position| match position {
            Position::At(..) => true,
            Position::Committed => self.settings.reset.is_none(),
            Position::Time(_) => false,
        })
    }

    /// The subscribed topics that have been found so far.
    pub fn topics(&self) -> &[String] {
        &self.found.topics
    }

    /// The identity under which this consumer commits offsets; none if it has to join its group first.
    pub fn committer(&self) -> Option<Committer> {
        match self.settings.subject {
            Subject::Partitions(_) => Some(Committer::default()),
            _ => self.member.as_ref()?.committer().cloned(),
        }
    }

    /// Waits for `work` on a chunk. However long that takes, heartbeats are sent and consumed offsets committed.
    pub async fn run_while_heartbeating<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            // Only the next poll can do some tasks, such as rejoining: do not spin until then.
            let wake = self.next_due().max(Instant::now() + RETRY);
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = tokio::time::sleep_until(wake) => {}
            }
            if self.commit_and_heartbeat().await.is_err() {
                // Ignore the commit or heartbeat error: the next poll meets it again and returns it.
                return work.await;
            }
        }
    }

    /// Whether a partition is still assigned, so that the rest of its chunk may be consumed.
    pub async fn is_assigned(&mut self, partition: &TopicPartition) -> Result<bool, ConsumerError> {
        self.maintain_membership(None).await?;
        Ok(self.positions.contains_key(partition))
    }

    /// Commits offsets, sends a heartbeat and applies assignment changes, each only if it is due.
    async fn maintain_membership(&mut self, end: Option<Instant>) -> Result<(), ConsumerError> {
        let outcome = self.receive_changes().await;
        self.handle_outcome(outcome, end).await
    }

    /// Sends a heartbeat if one is due, and applies the assignment changes from heartbeat responses.
    async fn receive_changes(&mut self) -> Result<(), ConsumerError> {
        self.commit_and_heartbeat().await?;
        let member = match &mut self.member {
            Some(member) if self.assigned => member,
            _ => return Ok(()),
        };
        match member.take_change(&mut self.cluster).await? {
            Change::None => {}
            Change::Rejoin => self.revoke().await,
            Change::Assigned(partitions) => self.reconcile(partitions).await,
        }
        Ok(())
    }

    /// Auto-commits offsets and sends a heartbeat, each only if its interval has passed.
    async fn commit_and_heartbeat(&mut self) -> Result<(), ClientError> {
        if !self.assigned {
            return Ok(());
        }
        self.commit_if_due().await;
        match &mut self.member {
            Some(member) => member.heartbeat(&mut self.cluster).await,
            None => Ok(()),
        }
    }

    /// The time of the next heartbeat or automatic commit.
    fn next_due(&self) -> Instant {
        let commit = self.last_commit + self.settings.commit_interval;
        self.member.as_ref().map_or(commit, |member| member.next_heartbeat().min(commit))
    }

    /// Swallows a transient error: the next poll iteration retries with fresh metadata. Returns all other errors.
    async fn handle_outcome(
        &mut self,
        outcome: Result<(), ConsumerError>,
        end: Option<Instant>,
    ) -> Result<(), ConsumerError> {
        match outcome {
            Ok(()) => Ok(()),
            Err(ConsumerError::Client(error)) if is_transient(&error) => {
                tracing::debug!(%error, "a consumer request failed and will be retried");
                self.pause(end).await;
                self.next_refresh = Instant::now();
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Sleeps for the retry backoff, but not beyond `end`.
    async fn pause(&self, end: Option<Instant>) {
        let pause = Instant::now() + RETRY;
        tokio::time::sleep_until(end.map_or(pause, |end| end.min(pause))).await;
    }

    /// Refreshes metadata, joins the group and looks up start offsets, each only if needed.
    async fn prepare(&mut self) -> Result<(), ConsumerError> {
        if self.assigned {
            self.refresh_if_due().await?;
        }
        if !self.assigned {
            self.assign().await?;
        }
        self.find_positions().await
    }

    /// One iteration of the poll loop: waits for a fetch response, or until periodic work is due.
    async fn round(&mut self, end: Option<Instant>) -> Result<(), ConsumerError> {
        self.prepare().await?;
        if !self.events.is_empty() {
            return Ok(());
        }
        self.start_fetches().await?;

        let wake = self.next_due().min(self.next_refresh);
        let wake = end.map_or(wake, |end| end.min(wake));
        tokio::select! {
            Some(fetched) = self.fetches.join_next() => match fetched {
                Ok((node, answer)) => {
                    let asked = self.fetching.remove(&node).unwrap_or_default();
                    self.buffer_response(&asked, answer?)
                }
                Err(error) => Err(ClientError::Protocol(error.to_string()).into()),
            },
            () = tokio::time::sleep_until(wake) => Ok(()),
        }
    }

    /// Revokes all partitions. The next poll iteration rejoins the group.
    async fn revoke(&mut self) {
        self.commit_before_revoking().await;
        self.events.push_back(Event::Revoked(self.positions.keys().cloned().collect()));
        self.drop_assignment();
    }

    /// With auto-commit, commits while the partitions are still assigned. Waits for a coordinator that is moving,
    /// because after a failed commit the next owner reads some records again.
    async fn commit_before_revoking(&mut self) {
        if self.settings.auto_commit
            && !matches!(tokio::time::timeout(CLOSE_WAIT, self.commit()).await, Ok(Ok(())))
        {
            tracing::warn!("offsets were not committed before a rebalance");
        }
    }

    /// Drops all chunks and fetches: their partitions may belong to another member by now.
    fn drop_assignment(&mut self) {
        self.fetches.abort_all();
        self.fetches = JoinSet::new();
        self.fetching.clear();
        self.last_records_at.clear();
        self.buffer.clear();
        self.buffered_bytes = 0;
        self.positions.clear();
        self.consumed.clear();
        self.assigned = false;
    }

    async fn commit_if_due(&mut self) {
        if self.last_commit.elapsed() < self.settings.commit_interval {
            return;
        }
        self.last_commit = Instant::now();
        if self.settings.auto_commit
            && let Err(error) = self.commit_once().await
        {
            tracing::warn!(%error, "offsets were not committed");
        }
    }

    /// Makes one attempt to commit the consumed offsets: as a member, or for manually assigned
    /// partitions.
    async fn commit_once(&mut self) -> Result<(), ClientError> {
        let cluster = &mut self.cluster;
        let consumed = &self.consumed;
        match (&mut self.member, &self.settings.group, &self.settings.subject) {
            (Some(member), ..) => member.commit(cluster, consumed).await,
            (None, Some(group), Subject::Partitions(_)) if !consumed.is_empty() => {
                commit_positions(cluster, group, &Committer::default(), consumed).await
            }
            _ => Ok(()),
        }
    }

    /// Commits the consumed offsets, with retries until the deadline.
    pub async fn commit(&mut self) -> Result<(), ConsumerError> {
        self.last_commit = Instant::now();
        let mut pause = Pause::until(self.settings.commit_timeout);
        loop {
            match self.commit_once().await {
                // A deleted topic does not come back, and the offsets of the other topics were committed.
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                    return Err(error.into());
                }
                Err(error) if error.is_retriable() && pause.again().await => {}
                other => return Ok(other?),
            }
        }
    }

    /// Commits the consumed offsets if that is automatic, and leaves the group. Gives up after [`CLOSE_WAIT`].
    pub async fn close(&mut self) {
        if self.member.is_some() && self.assigned {
            self.events.push_back(Event::Revoked(self.positions.keys().cloned().collect()));
        }
        if tokio::time::timeout(CLOSE_WAIT, self.leave()).await.is_err() {
            tracing::warn!("timed out leaving the consumer group");
        }
        self.member = None;
        self.drop_assignment();
    }

    async fn leave(&mut self) {
        if self.settings.auto_commit
            && let Err(error) = self.commit().await
        {
            tracing::warn!(%error, "offsets were not committed");
        }
        if let Some(member) = &self.member {
            member.leave(&mut self.cluster).await;
        }
    }
}

/// Whether a request that failed with `error` may succeed when retried.
pub fn is_transient(error: &ClientError) -> bool {
    error.is_retriable() || matches!(error, ClientError::Timeout(_))
}
