//! A consumer for the tools. It finds the partitions and their first offsets, and fetches from their leaders, one fetch
//! ahead of the chunks that it hands out.
//!
//! One task drives it. A member's heartbeats are sent while [`Consumer::poll`] waits. A tool that needs long for a
//! chunk works within [`Consumer::run_while_heartbeating`], or the group would remove the member.
//!
//! A round retries nothing: an error that may pass is left to the next round, so that a lost node does not delay the
//! records of the others.

mod assignors;
mod chunk;
mod classic;
mod fetch;
mod member;
mod modern;
mod positions;
mod reconcile;
pub(in crate::cli) mod settings;
mod subscription;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::cli::options::Exception;
use crate::client::cluster::Pause;
use crate::client::offsets::Positions;
use crate::client::{ClientError, Cluster};
use crate::error::ErrorCode;
use crate::types::{NodeId, Offset, TopicPartition};
pub(in crate::cli) use chunk::Chunk;
use fetch::Fetched;
use member::{Change, Member};
pub(in crate::cli) use modern::is_fenced;
use positions::Position;
use settings::Settings;
use subscription::Found;
pub(in crate::cli) use subscription::invalid_topic;

/// The longest wait for the coordinator when a consumer ends.
pub(in crate::cli) const CLOSE_WAIT: Duration = Duration::from_secs(5);
/// The pause before a failed request is tried again.
pub(in crate::cli) const RETRY: Duration = Duration::from_millis(100);

/// A change of the assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Event {
    Assigned(Vec<TopicPartition>),
    Revoked(Vec<TopicPartition>),
}

/// See the module.
pub(in crate::cli) struct Consumer {
    settings: Settings,
    cluster: Cluster,
    /// The time limit of a commit that the tool asks for.
    deadline: Duration,
    /// None without a group: then all partitions are assigned.
    member: Option<Member>,
    /// Whether `positions` are those of the present assignment.
    assigned: bool,
    /// The start of the next fetch, by partition.
    positions: BTreeMap<TopicPartition, Position>,
    /// The positions to commit: behind the last record that the tool has consumed. With automatic commits, a partition
    /// without such a record stands where its reading began.
    consumed: Positions,
    last_commit: Instant,
    /// The topics and partitions of the latest metadata.
    found: Found,
    /// The time of the next metadata request.
    next_refresh: Instant,
    fetches: JoinSet<Fetched>,
    /// The nodes with a fetch under way, and the positions that it asks for. There is one at a time, since the next
    /// begins at the end of its response.
    fetching: BTreeMap<NodeId, Positions>,
    /// The time when each partition last brought records.
    served: BTreeMap<TopicPartition, Instant>,
    /// Fetched chunks that were not handed out yet, the oldest first.
    buffer: VecDeque<Chunk>,
    buffered_bytes: usize,
    events: VecDeque<Event>,
}

impl Consumer {
    pub(in crate::cli) fn new(settings: Settings) -> Self {
        let config = &settings.config;
        let connection = config.connection(&settings.client_id);
        Self {
            deadline: config.default_api_timeout(),
            // The next round tries again.
            cluster: config.cluster(connection, Duration::ZERO),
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
            served: BTreeMap::new(),
            buffer: VecDeque::new(),
            buffered_bytes: 0,
            events: VecDeque::new(),
        }
    }

    /// The next change of the assignment, the oldest first.
    pub(in crate::cli) fn event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Records that the tool has consumed everything of `chunk` before `next`.
    pub(in crate::cli) fn mark_consumed(&mut self, chunk: &Chunk, next: Offset) {
        self.consumed.insert(chunk.place.clone(), (next, chunk.epoch_before(next)));
    }

    /// The positions that a commit sends.
    pub(in crate::cli) fn consumed(&self) -> &Positions {
        &self.consumed
    }

    /// The next chunk, waited for until `end`; none when the time is over or the assignment has changed.
    pub(in crate::cli) async fn poll(
        &mut self,
        end: Option<Instant>,
    ) -> Result<Option<Chunk>, Exception> {
        loop {
            self.maintain_membership(end).await?;
            if let Some(chunk) = self.buffer.pop_front() {
                self.buffered_bytes = self.buffered_bytes.saturating_sub(chunk.size());
                if self.start_fetches().await.is_err() {
                    // The next round meets the same error and handles it.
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

    /// Waits for `work` on a chunk. However long that takes, heartbeats are sent and consumed offsets committed.
    pub(in crate::cli) async fn run_while_heartbeating<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            // Some duties, such as joining again, only the next poll can do: do not spin until then.
            let wake = self.next_due().max(Instant::now() + RETRY);
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = tokio::time::sleep_until(wake.into()) => {}
            }
            if self.commit_and_heartbeat().await.is_err() {
                // The next poll meets the same error and returns it.
                return work.await;
            }
        }
    }

    /// Whether `place` is still assigned, so that the rest of its chunk may be consumed.
    pub(in crate::cli) async fn is_assigned(
        &mut self,
        place: &TopicPartition,
    ) -> Result<bool, Exception> {
        self.maintain_membership(None).await?;
        Ok(self.positions.contains_key(place))
    }

    /// Commits, sends a heartbeat and applies changes of the assignment where they are due.
    async fn maintain_membership(&mut self, end: Option<Instant>) -> Result<(), Exception> {
        let outcome = self.receive_changes().await;
        self.handle_outcome(outcome, end).await
    }

    /// Sends a heartbeat if one is due, and applies the changes that heartbeats have brought.
    async fn receive_changes(&mut self) -> Result<(), Failure> {
        self.commit_and_heartbeat().await?;
        let Some(member) = self.member.as_mut().filter(|_| self.assigned) else { return Ok(()) };
        match member.take_change(&mut self.cluster).await? {
            Change::None => {}
            Change::Rejoin => self.revoke().await,
            Change::Assigned(places) => self.reconcile(places).await,
        }
        Ok(())
    }

    /// Commits and sends a heartbeat where they are due.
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

    /// The time of the next commit or heartbeat.
    fn next_due(&self) -> Instant {
        let commit = self.last_commit + self.settings.commit_interval;
        self.member.as_ref().map_or(commit, |member| member.next_heartbeat().min(commit))
    }

    /// Leaves an error that may pass to the next round, which begins with new metadata. Returns all others.
    async fn handle_outcome(
        &mut self,
        outcome: Result<(), Failure>,
        end: Option<Instant>,
    ) -> Result<(), Exception> {
        match outcome {
            Ok(()) => Ok(()),
            Err(Failure::Thrown(thrown)) => Err(thrown),
            Err(Failure::Client(error)) if is_transient(&error) => {
                tracing::debug!(%error, "tried again");
                self.pause(end).await;
                self.next_refresh = Instant::now();
                Ok(())
            }
            Err(Failure::Client(error)) => Err(error.into()),
        }
    }

    async fn pause(&self, end: Option<Instant>) {
        let pause = Instant::now() + RETRY;
        tokio::time::sleep_until(end.map_or(pause, |end| end.min(pause)).into()).await;
    }

    /// Waits until a fetch is answered or something else is due.
    async fn round(&mut self, end: Option<Instant>) -> Result<(), Failure> {
        if self.assigned {
            self.refresh_if_due().await?;
        }
        if !self.assigned {
            self.assign().await?;
        }
        self.find_positions().await?;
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
            () = tokio::time::sleep_until(wake.into()) => Ok(()),
        }
    }

    /// Gives all partitions back. The next round joins again.
    async fn revoke(&mut self) {
        self.commit_before_revoking().await;
        self.events.push_back(Event::Revoked(self.positions.keys().cloned().collect()));
        self.forget();
    }

    /// Commits while the partitions are still assigned, if that is automatic. If it fails, the next owner reads some
    /// records again, so a coordinator that moves is waited for.
    async fn commit_before_revoking(&mut self) {
        if self.settings.auto_commit
            && !matches!(tokio::time::timeout(CLOSE_WAIT, self.commit()).await, Ok(Ok(())))
        {
            tracing::warn!("offsets were not committed before a rebalance");
        }
    }

    /// Drops all chunks and fetches: their partitions may belong to another member by now.
    fn forget(&mut self) {
        self.fetches.abort_all();
        self.fetches = JoinSet::new();
        self.fetching.clear();
        self.served.clear();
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
            && let Some(member) = &mut self.member
            && let Err(error) = member.commit(&mut self.cluster, &self.consumed).await
        {
            tracing::warn!(%error, "offsets were not committed");
        }
    }

    /// Commits the consumed offsets, with retries until the deadline.
    pub(in crate::cli) async fn commit(&mut self) -> Result<(), Exception> {
        self.last_commit = Instant::now();
        let Some(member) = &mut self.member else { return Ok(()) };
        let mut pause = Pause::until(self.deadline);
        loop {
            match member.commit(&mut self.cluster, &self.consumed).await {
                // A deleted topic does not come back, and the offsets of the others were taken.
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                    return Err(error.into());
                }
                Err(error) if error.is_retriable() && pause.again().await => {}
                other => return Ok(other?),
            }
        }
    }

    /// Commits the consumed offsets if that is automatic, and leaves the group. Gives up after [`CLOSE_WAIT`].
    pub(in crate::cli) async fn close(&mut self) {
        if self.member.is_some() && self.assigned {
            self.events.push_back(Event::Revoked(self.positions.keys().cloned().collect()));
        }
        if tokio::time::timeout(CLOSE_WAIT, self.leave()).await.is_err() {
            tracing::warn!("the group was not told of the end");
        }
        self.member = None;
        self.forget();
    }

    async fn leave(&mut self) {
        if self.settings.auto_commit
            && let Err(thrown) = self.commit().await
        {
            tracing::warn!(error = thrown.message, "offsets were not committed");
        }
        if let Some(member) = &self.member {
            member.leave(&mut self.cluster).await;
        }
    }
}

/// Whether the same request may succeed in a later round.
pub(in crate::cli) fn is_transient(error: &ClientError) -> bool {
    error.is_retriable() || matches!(error, ClientError::Timeout(_))
}

/// The error of a round.
enum Failure {
    Client(ClientError),
    Thrown(Exception),
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}
