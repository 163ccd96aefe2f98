//! The handle to this process's quorum, which survives restarts of the actor, and the messages that it sends.
//!
//! Leader, voters, high watermark and the log's view are shared values that are read without a message. Only requests
//! that need a decision go to the actor: proposals, fetches of other nodes, elections.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use actix::Message;
use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::actor::QuorumActor;
use crate::events::{QuorumEvent, VersionedRecord};
use crate::lineage::guard::Guard;
use crate::machine::leader::Described;
use crate::machine::role::Role;
use crate::machine::shape::{Compared, OffsetAndEpoch};
use crate::machine::step::{ElectionAnswer, ElectionRequest};
use crate::machine::{LeaderAndEpoch, Machine};
use crate::presence::Presence;
use crate::voters::{ReplicaKey, VoterSet};
use vltava_log::view::{FetchData, PartitionView, ReadRange};
use vltava_log::waiters::{Wake, Watch};
use vltava_metadata::Image;
use vltava_metrics::{Leading, QuorumMetrics};
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, NodeId, Offset};
use vltava_runtime::supervision::{Handle, Port, Refused};

/// How many messages may wait for the quorum's actor.
pub const MAILBOX: usize = 4_096;

/// The receiver of a proposal's answer: the offset of its last record once that is committed.
pub type ProposalAnswer = oneshot::Receiver<Result<Offset, ErrorCode>>;

/// A subscription to the committed log.
#[derive(Clone)]
pub(super) struct Subscription {
    pub(super) port: Port<QuorumEvent>,
    /// The generation of the subscription with this name. A new generation restarts from a loaded image.
    pub(super) incarnation: u64,
}

/// The state that the `Quorum` handle and its actor share.
pub(super) struct Shared {
    pub(super) actor: Handle<QuorumActor>,
    /// The leader and its epoch, as the Raft state machine published them last.
    pub(super) leader: ArcSwap<LeaderAndEpoch>,
    /// The log that the actor opened last; none before it has opened one.
    pub(super) view: ArcSwapOption<PartitionView>,
    pub(super) voters: ArcSwap<VoterSet>,
    /// The fixed voters with the details that they have reported about themselves, while this node leads.
    pub(super) known_voters: ArcSwapOption<VoterSet>,
    /// The name of this node's Raft role.
    pub(super) role: ArcSwap<&'static str>,
    /// Whether this node leads, or the leader answers it.
    hears_leader: AtomicBool,
    /// See [`Quorum::is_joining`].
    is_joining: AtomicBool,
    /// The listener of other controllers that this node connects to.
    pub(super) listener: OnceLock<String>,
    /// The addresses of nodes, as reported by other nodes.
    pub(super) addresses: Mutex<BTreeMap<NodeId, (String, u16)>>,
    /// The high watermark; −1 before any record is known to be committed.
    pub(super) high_watermark: AtomicI64,
    /// The first offset of the epoch in which this node leads; −1 if it does not lead.
    epoch_start: AtomicI64,
    /// The subscriptions by name; they outlive the actor.
    pub(super) subscriptions: Mutex<BTreeMap<String, Subscription>>,
    pub(super) presence: Presence,
    /// The end of the committed records that this node's log has lost by damage. Survives restarts of the actor.
    pub(super) lost: Mutex<OffsetAndEpoch>,
    pub(super) guard: Guard,
    pub(super) metrics: QuorumMetrics,
}

/// The quorum of this process. Cheap to clone.
#[derive(Clone)]
pub struct Quorum(pub(super) Arc<Shared>);

impl fmt::Debug for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Quorum({:?})", self.leader_and_epoch())
    }
}

impl Default for Quorum {
    fn default() -> Self {
        Self(Arc::new(Shared {
            actor: Handle::default(),
            leader: ArcSwap::from_pointee(LeaderAndEpoch::default()),
            view: ArcSwapOption::empty(),
            voters: ArcSwap::from_pointee(VoterSet::default()),
            known_voters: ArcSwapOption::empty(),
            role: ArcSwap::from_pointee("unattached"),
            hears_leader: AtomicBool::new(false),
            is_joining: AtomicBool::new(false),
            listener: OnceLock::new(),
            addresses: Mutex::default(),
            high_watermark: AtomicI64::new(-1),
            epoch_start: AtomicI64::new(-1),
            subscriptions: Mutex::default(),
            presence: Presence::default(),
            lost: Mutex::default(),
            guard: Guard::default(),
            metrics: QuorumMetrics::default(),
        }))
    }
}

/// A request to append batches, each of them atomic.
pub(super) struct Propose {
    pub(super) epoch: LeaderEpoch,
    pub(super) first: Option<Offset>,
    pub(super) batches: Vec<Vec<VersionedRecord>>,
    pub(super) answer: oneshot::Sender<Result<Offset, ErrorCode>>,
}

/// The subscriptions have changed.
pub(super) struct Subscribed;

/// Tells the actor to give up leadership, because the node will stop soon.
pub(super) struct Resign;

/// Reports a replica's fetch position, and asks how its log compares with the leader's.
pub(super) struct Progressed {
    pub(super) query: LogQuery,
    pub(super) answer: oneshot::Sender<Result<Compared, ErrorCode>>,
}

/// A request for the replicas and their progress.
pub(super) struct Describe(pub(super) oneshot::Sender<Result<Description, ErrorCode>>);

/// A request for the id of the latest snapshot.
pub(super) struct LatestSnapshot(pub(super) oneshot::Sender<Option<OffsetAndEpoch>>);

/// An image of the committed metadata, to be written as a snapshot.
pub(super) struct OfferImage(pub(super) Arc<Image>);

/// A request to read a part of a snapshot.
pub(super) struct ReadSnapshot {
    pub(super) query: SnapshotQuery,
    pub(super) answer: oneshot::Sender<Result<SnapshotPart, ErrorCode>>,
}

/// A request of the election protocol.
pub(super) struct Election {
    pub(super) request: ElectionRequest,
    pub(super) answer: oneshot::Sender<ElectionAnswer>,
}

macro_rules! messages {
    ($($name:ident),*) => {$(
        impl Message for $name {
            type Result = ();
        }
    )*};
}

messages!(
    Propose,
    Resign,
    Subscribed,
    Progressed,
    Describe,
    LatestSnapshot,
    OfferImage,
    ReadSnapshot,
    Election,
    QuorumEvent
);

/// The contents of DescribeQuorum.
#[derive(Clone, Debug)]
pub struct Description {
    /// The leader, which is this node.
    pub leader: LeaderAndEpoch,
    /// The high watermark; −1 until a record of this epoch is committed.
    pub high_watermark: Offset,
    /// The progress of voters and observers.
    pub replicas: Described,
    /// The voters and their addresses.
    pub voters: VoterSet,
}

/// A fetch of the metadata log, as a replica or an observer sends it.
#[derive(Clone, Copy, Debug)]
pub struct LogQuery {
    /// The replica that fetches; none if the leader does not track its progress.
    pub replica: Option<ReplicaKey>,
    /// The epoch of the leader that the replica follows.
    pub epoch: LeaderEpoch,
    /// The end of the replica's log.
    pub position: OffsetAndEpoch,
    /// The high watermark that the replica knows (KIP-1166); −1 for none, and the greatest offset if the request has no
    /// such field.
    pub high_watermark: Offset,
    /// The size limit of the response; the first batch comes whole.
    pub max_bytes: usize,
    /// The longest wait for new records or a new high watermark.
    pub max_wait_ms: Millis,
}

/// The response to a fetch.
#[derive(Clone, Debug)]
pub struct LogAnswer {
    /// The fetch's error, or the fetched data.
    pub outcome: Result<FetchOutcome, ErrorCode>,
    /// The leader and epoch that the responding node knows.
    pub leader: LeaderAndEpoch,
    /// The high watermark; −1 if unknown.
    pub high_watermark: Offset,
    /// The first offset of the log.
    pub log_start: Offset,
}

/// The contents of a response to a fetch.
#[derive(Clone, Debug)]
pub enum FetchOutcome {
    /// The fetched batches, possibly none.
    Records(FetchData),
    /// The replica must truncate its log to this position first.
    Diverging(OffsetAndEpoch),
    /// The replica must fetch this snapshot first.
    Snapshot(OffsetAndEpoch),
}

/// A fetch of a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotQuery {
    /// The replica that fetches; none if the leader does not track its progress.
    pub replica: Option<ReplicaKey>,
    /// The epoch of the leader that is asked.
    pub epoch: LeaderEpoch,
    /// The id of the snapshot.
    pub snapshot: OffsetAndEpoch,
    /// The position of the first byte.
    pub position: u64,
    /// The most bytes of the snapshot to return.
    pub max_bytes: usize,
}

#[derive(Clone, Debug)]
pub struct SnapshotPart {
    /// The size of the whole snapshot, in bytes.
    pub size: u64,
    pub bytes: Bytes,
}

impl Quorum {
    /// The handle that the actor is started with: see [`QuorumActor::child`].
    pub fn actor(&self) -> &Handle<QuorumActor> {
        &self.0.actor
    }

    /// The leader and epoch that this node knows.
    pub fn leader_and_epoch(&self) -> LeaderAndEpoch {
        **self.0.leader.load()
    }

    /// Whether this node leads, or gets responses from the leader. An isolated node does not,
    /// though [`Self::leader_and_epoch`] may still name the last leader.
    pub fn hears_leader(&self) -> bool {
        self.0.hears_leader.load(Ordering::Acquire)
    }

    /// Whether this controller is not a voter yet, and will ask the leader to make it one.
    pub fn is_joining(&self) -> bool {
        self.0.is_joining.load(Ordering::Acquire)
    }

    /// The voters that this node knows, with their addresses.
    pub fn voters(&self) -> Arc<VoterSet> {
        self.0.voters.load_full()
    }

    /// The level of `kraft.version`: 1 if the voters are stored in records, 0 if they are fixed in the configuration.
    pub fn kraft_version(&self) -> i16 {
        i16::from(self.voters().iter().any(|voter| !voter.key.directory_id.is_zero()))
    }

    /// The name of the listener by which this node reaches controllers; empty if it does not matter.
    pub fn listener(&self) -> &str {
        self.0.listener.get().map_or("", String::as_str)
    }

    /// Sets the listener by which this node reaches controllers: the first of
    /// `controller.listener.names`. Only the first call has an effect.
    pub fn set_listener(&self, listener: String) {
        // Setting the listener twice is harmless: a restarted actor has the same configuration.
        let _ = self.0.listener.set(listener);
    }

    /// The host and port of the leader's controller listener. `None` if they are unknown, or if
    /// this node refuses to follow its controllers (see [`Self::objection`]).
    pub fn leader_address(&self) -> Option<(String, u16)> {
        let leader_id = self.leader_and_epoch().leader_id?;
        if self.objection().is_some() {
            return None;
        }

        if let Some(address) = self.0.addresses.lock().get(&leader_id) {
            return Some(address.clone());
        }
        let voters = self.voters();
        let endpoint = voters.get(leader_id)?.endpoint_for(self.listener())?;
        Some((endpoint.host.clone(), endpoint.port))
    }

    /// The nodes that are connected to this one, and those that are known to be gone.
    pub fn presence(&self) -> &Presence {
        &self.0.presence
    }

    /// The node's role, in the words of Kafka's metric `current-state`.
    pub fn role(&self) -> &'static str {
        **self.0.role.load()
    }

    /// Copies the machine's role and vote into the values that are shared with handles, and into
    /// the metrics.
    pub(super) fn publish_role(&self, machine: &Machine, now: Millis) {
        let (epoch_start, leading) = match machine.role() {
            Role::Leader(leader) => {
                let observers = leader.observers(machine.voters(), now).count();
                let is_changing = leader.change.is_some();
                (leader.epoch_start, Some(Leading { observers, is_changing }))
            }
            _ => (-1, None),
        };
        self.0.epoch_start.store(epoch_start, Ordering::Release);

        // The node hears a leader if it leads itself, or if its leader answers.
        let is_heard = machine.role().known_leader().is_some_and(|leader| leader.is_live);
        self.0.hears_leader.store(leading.is_some() || is_heard, Ordering::Release);
        self.0.is_joining.store(machine.is_joining(), Ordering::Release);
        self.metrics().set_leading(leading);

        let role = machine.role().name();
        if self.role() != role {
            self.0.role.store(Arc::new(role));
            // The metrics time an election from the first candidacy until there is a leader.
            match machine.role() {
                Role::Prospective(_) | Role::Candidate(_) => self.metrics().election_started(now),
                Role::Leader(_) | Role::Follower(_) => self.metrics().elected(now),
                _ => {}
            }
        }

        // A leader's election state holds no vote, but it has voted for itself.
        let state = machine.election_state();
        let me = machine.me().id;
        let vote = match state.voted {
            Some(candidate) => candidate.id,
            None if state.leader_id == Some(me) => me,
            None => NONE,
        };
        self.metrics().set_vote(vote);
    }

    /// The metrics of this node's part in the quorum.
    pub fn metrics(&self) -> &QuorumMetrics {
        &self.0.metrics
    }

    /// The high watermark that this node knows; −1 if unknown.
    pub fn high_watermark(&self) -> Offset {
        self.0.high_watermark.load(Ordering::Acquire)
    }

    /// The high watermark to report to other nodes. A new leader reports −1 until a record of its
    /// own epoch is committed: its earlier value may be lower than theirs, and it cannot change
    /// voters yet.
    pub fn reported_high_watermark(&self) -> Offset {
        let committed = self.high_watermark();
        if committed > self.0.epoch_start.load(Ordering::Acquire) { committed } else { -1 }
    }

    /// The log as readers see it; none before it is open.
    pub fn view(&self) -> Option<Arc<PartitionView>> {
        self.0.view.load_full()
    }

    /// Sends the committed log to `port`, starting from a loaded image, for as long as the process lives. Subscribing
    /// again under the same name starts over from an image, as a restarted actor needs.
    pub fn subscribe(&self, name: &str, port: Port<QuorumEvent>) {
        let mut subscriptions = self.0.subscriptions.lock();
        let incarnation = subscriptions.get(name).map_or(0, |old| old.incarnation + 1);
        subscriptions.insert(name.to_owned(), Subscription { port, incarnation });
        drop(subscriptions);
        // While the actor is down this message is lost, which is harmless: it reads the subscriptions when it starts.
        let _ = self.0.actor.try_send(Subscribed);
    }

    /// Appends `batches`, each atomic, if this node leads in `epoch` and `first`, if given, is the next offset. Returns
    /// at once; the receiver learns of the commit. Proposals take effect in their order.
    ///
    /// Errors: `NOT_CONTROLLER` (another node leads, the offset is wrong, the quorum is overloaded or restarting: begin
    /// again from a loaded state), `INVALID_REQUEST` (no records), `UNKNOWN_SERVER_ERROR` (encoding has failed).
    pub fn propose(
        &self,
        epoch: LeaderEpoch,
        first: Option<Offset>,
        batches: Vec<Vec<VersionedRecord>>,
    ) -> ProposalAnswer {
        let (answer, answered) = oneshot::channel();
        if let Err(refused) = self.0.actor.try_send(Propose { epoch, first, batches, answer }) {
            let (Refused::Full(proposal) | Refused::Down(proposal)) = refused;
            // The proposer may have gone.
            let _ = proposal.answer.send(Err(ErrorCode::NotController));
        }
        answered
    }

    /// Hands the leadership to another voter, if there is one. For a node that will stop soon and still answers.
    pub fn resign(&self) {
        // The message is lost while the actor is down, but then this node does not lead.
        let _ = self.0.actor.try_send(Resign);
    }

    /// Offers an image of the committed metadata, to be written as a snapshot. An image that is not
    /// newer than the latest snapshot is ignored.
    pub fn offer_image(&self, image: Arc<Image>) {
        // The message is lost while the actor is down; a later image will be offered.
        let _ = self.0.actor.try_send(OfferImage(image));
    }

    /// Sends the actor the message that `message` builds around a reply channel, and awaits the
    /// reply. Fails with `BROKER_NOT_AVAILABLE` if the actor is down, overloaded, or gives no
    /// reply.
    pub(super) async fn ask<M, T>(
        &self,
        message: impl FnOnce(oneshot::Sender<T>) -> M,
    ) -> Result<T, ErrorCode>
    where
        M: Message<Result = ()> + Send + 'static,
        QuorumActor: actix::Handler<M>,
    {
        let (answer, answered) = oneshot::channel();
        self.0.actor.try_send(message(answer)).map_err(|_| ErrorCode::BrokerNotAvailable)?;
        answered.await.map_err(|_| ErrorCode::BrokerNotAvailable)
    }

    /// The leader and the replicas with their progress.
    ///
    /// Errors: `NOT_LEADER_OR_FOLLOWER` unless this node leads, `BROKER_NOT_AVAILABLE` while it starts or stops.
    pub async fn describe(&self) -> Result<Description, ErrorCode> {
        self.ask(Describe).await?
    }

    /// Serves a fetch of the metadata log. If there are no new records, waits up to
    /// `query.max_wait_ms` for the log to advance.
    ///
    /// A waiting voter is woken as soon as records are written, since they are committed only when
    /// it has them. An observer is woken when they are committed.
    pub async fn fetch(&self, query: LogQuery) -> LogAnswer {
        let answer = self.fetch_once(query).await;
        let is_empty =
            matches!(&answer.outcome, Ok(FetchOutcome::Records(data)) if data.is_empty());
        if !is_empty || query.max_wait_ms <= 0 {
            return answer;
        }
        let Some(view) = self.view() else { return answer };

        let time_limit = Duration::from_millis(u64::try_from(query.max_wait_ms).unwrap_or(0));
        let leader_before = self.leader_and_epoch();
        let position = query.position.offset;
        let is_voter = query.replica.is_some_and(|replica| self.voters().contains(replica));

        // A fetcher that does not send its high watermark is assumed to know the one in `answer`.
        let known_high_watermark = query.high_watermark.min(answer.high_watermark);
        // The wait also ends when more is committed than the fetcher knows, so that it soon learns
        // of the commit of records that it already has. A new leader reports no high watermark
        // until that has passed the start of its epoch, so an earlier commit is no reason to wake.
        let epoch_start = self.0.epoch_start.load(Ordering::Acquire);
        let wake_above = position.min(known_high_watermark).max(epoch_start);

        let progress = wait_for_progress(&view, wake_above, is_voter.then_some(position));
        let has_timed_out = tokio::time::timeout(time_limit, progress).await.is_err();
        // If nothing has happened, the empty answer stands. Otherwise read again.
        if has_timed_out && leader_before == self.leader_and_epoch() {
            return LogAnswer { high_watermark: self.reported_high_watermark(), ..answer };
        }
        self.fetch_once(query).await
    }

    /// Answers a fetch without waiting: the actor compares the logs, and if they agree, the records
    /// are read from the view.
    async fn fetch_once(&self, query: LogQuery) -> LogAnswer {
        let compared = self.ask(|answer| Progressed { query, answer }).await;
        let view = self.view();
        let outcome = match (compared.and_then(|compared| compared), &view) {
            (Err(code), _) => Err(code),
            (Ok(_), None) => Err(ErrorCode::BrokerNotAvailable),
            (Ok(Compared::Diverging(end)), _) => Ok(FetchOutcome::Diverging(end)),
            (Ok(Compared::Snapshot(snapshot)), _) => Ok(FetchOutcome::Snapshot(snapshot)),
            (Ok(Compared::Same), Some(view)) => match read(view, query).await {
                Err(ErrorCode::KafkaStorageError) => self.covering_snapshot(query.position).await,
                read => read,
            },
        };
        LogAnswer {
            outcome,
            leader: self.leader_and_epoch(),
            high_watermark: self.reported_high_watermark(),
            log_start: view.map_or(-1, |view| view.log_start_offset()),
        }
    }

    /// Answers a fetch whose records cannot be read: offers the latest snapshot in their place, if
    /// it reaches beyond `position`.
    async fn covering_snapshot(&self, position: OffsetAndEpoch) -> Result<FetchOutcome, ErrorCode> {
        let latest = self.ask(LatestSnapshot).await?;
        let later = latest.filter(|latest| latest.offset > position.offset);
        later.map(FetchOutcome::Snapshot).ok_or(ErrorCode::KafkaStorageError)
    }

    /// Serves a part of a snapshot.
    ///
    /// Errors: `SNAPSHOT_NOT_FOUND`, `POSITION_OUT_OF_RANGE`, the errors of a wrong epoch, `KAFKA_STORAGE_ERROR`.
    pub async fn fetch_snapshot(&self, query: SnapshotQuery) -> Result<SnapshotPart, ErrorCode> {
        self.ask(|answer| ReadSnapshot { query, answer }).await?
    }

    /// Serves a request of the election protocol.
    pub async fn elect(&self, request: ElectionRequest) -> ElectionAnswer {
        let answer = self.ask(|answer| Election { request, answer }).await;
        answer.unwrap_or_else(|code| ElectionAnswer { code: Some(code), granted: false })
    }
}

/// Reads the records for a fetch: on this thread if they are in the page cache, and otherwise on
/// the blocking pool. The quorum's actor has just answered, so the disk is responsive.
async fn read(view: &Arc<PartitionView>, query: LogQuery) -> Result<FetchOutcome, ErrorCode> {
    let from = query.position.offset;
    let up_to = view.log_end_offset();
    let range = ReadRange { from, up_to, max_bytes: query.max_bytes, min_one: true };
    let data = match view.read_cached(range, range.max_bytes) {
        Some(data) => data,
        None => {
            let view = view.clone();
            let loading = vltava_runtime::blocking::spawn_blocking(move || view.load(range, 0));
            loading.await.map_err(|_| ErrorCode::UnknownServerError)?.map(|(data, _)| data)
        }
    };
    match data {
        Ok(data) => Ok(FetchOutcome::Records(data)),
        Err(Error::Api(error)) => Err(error.code),
        Err(error) => {
            tracing::error!(%error, "cannot read the metadata log");
            Err(ErrorCode::KafkaStorageError)
        }
    }
}

/// Waits until the high watermark passes `committed`, or the log's end passes `end` if that is
/// given, or the log wakes its waiters for another reason, such as a new leader.
async fn wait_for_progress(view: &Arc<PartitionView>, committed: Offset, end: Option<Offset>) {
    // Each guard keeps the task registered with the log's waiters until it is dropped.
    let mut guards = Vec::new();
    let has_moved =
        || view.high_watermark() > committed || end.is_some_and(|end| view.log_end_offset() > end);
    std::future::poll_fn(|context| {
        // A second poll means that the log has woken the task, or that the caller has given up waiting.
        if has_moved() || !guards.is_empty() {
            return Poll::Ready(());
        }

        let wake = Wake::Task(context.waker().clone());
        guards.push(view.waiters().park(Watch::HighWatermark, committed, wake));
        if let Some(end) = end {
            let wake = Wake::Task(context.waker().clone());
            guards.push(view.waiters().park(Watch::LogEnd, end, wake));
        }

        // The log may have moved between the first check and the parking.
        if has_moved() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::history::History;
    use crate::machine::shape::Shape;
    use crate::machine::step::{Event, Voted};
    use crate::quorum_state::ElectionState;
    use crate::tests::settings;
    use vltava_protocol::random::Random;

    #[test]
    fn a_new_leader_announces_no_high_watermark_until_it_commits_in_its_epoch() {
        let voters = VoterSet::fixed("C", [(1, "a", 1), (2, "b", 1), (3, "c", 1)]);
        let mut shape = Shape::default();
        shape.append(1, 10);
        shape.synced = 10;
        let history = History::default().with_fixed(voters);
        let state = ElectionState { epoch: 1, ..ElectionState::default() };
        let mut machine = Machine::new(settings(1), history, state, shape, Random::new(1), 0);
        let quorum = Quorum::default();
        let told = |machine: &Machine, committed| {
            quorum.0.high_watermark.store(committed, Ordering::Release);
            quorum.publish_role(machine, 0);
            quorum.reported_high_watermark()
        };
        assert_eq!(told(&machine, 7), 7);
        machine.step(Event::Tick, 10_000);
        let vote = Some(Voted { granted: true, ..Voted::default() });
        for (epoch, pre_vote) in [(1, true), (2, false)] {
            machine.step(Event::Voted { voter: 2, epoch, pre_vote, vote }, 10_000);
        }
        // The leader's first record is at offset 10, so it reports no high watermark of 7: others may know more.
        assert_eq!((told(&machine, 7), told(&machine, 10), told(&machine, 11)), (-1, -1, 11));
    }
}
