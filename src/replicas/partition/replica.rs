//! One replica, as the rest of the node sees it: its leadership, the way to append, and the view to read from.
//!
//! Connections on all threads share it; only the partition's actor and the manager change it. It uses no files.
//!
//! The log may be opened, fail and be opened again. The replica, its view and the actor's address stay the same
//! objects, so a caller can keep them as long as the metadata has the partition on this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU32, AtomicUsize, Ordering};

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::actor::inbox::{Inbox, Notice};
use super::actor::lifecycle::{Open, Rest};
use super::actor::relocation::Handover;
use super::actor::{Exchange, ExchangeWork, PartitionActor, WithLog};
use super::append::Append;
use super::at_rest::AtRest;
use super::damage::Damage;
use super::fence_refusals::FenceRefusals;
use super::fitness::Fitness;
use super::history::History;
use super::lacking::Lacking;
use super::machine::Machine;
use super::settings::ReplicaSettings;
use super::standing::ReplicaRedundancy;
use super::status::{Cause, Status};
use vltava_log::epochs::EpochEntry;
use vltava_log::view::{FetchData, PartitionView, ReadRange};
use vltava_log::waiters::Waiters;
use vltava_log::{Log, Owner};
use vltava_metadata::topics::PartitionRegistration;
use vltava_metrics::{PartitionCounts, TopicCounts};
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, NONE, NodeId, Offset, TopicIdPartition, TopicPartition};
use vltava_runtime::device::Device;
use vltava_runtime::supervision::{Handle, Refused};

/// One replica of one partition on this node.
#[derive(Debug)]
pub struct Replica {
    /// The partition, with the name of its topic.
    pub name: TopicPartition,
    /// The partition, with the id of its topic.
    pub id: TopicIdPartition,
    /// The index of its log directory in `log.dirs`. A move changes it.
    log_dir: AtomicUsize,
    /// The disks of all log directories.
    devices: Arc<[Arc<Device>]>,
    /// The leader in the metadata; −1 for none.
    leader: AtomicI32,
    /// The latest leader, and the first leader epoch of its uninterrupted leadership.
    last_leader: Mutex<(NodeId, LeaderEpoch)>,
    /// Whether the log is open. Otherwise the view is empty or out of date.
    open: AtomicBool,
    pub(super) at_rest: Mutex<AtRest>,
    view: Arc<PartitionView>,
    /// The high watermark at the last call of [`Replica::take_high_watermark_change`].
    checkpointed: AtomicI64,
    settings: ArcSwap<ReplicaSettings>,
    traffic: Arc<PartitionCounts>,
    actor: Handle<PartitionActor>,
    /// The appends that the actor has not taken yet.
    inbox: Inbox,
    /// The state of an actor that is moving to another thread.
    pub(super) handover: Mutex<Option<Box<Handover>>>,
    /// The progress of the followers, while this node leads.
    pub(super) machine: Mutex<Machine>,
    /// Whether the partition has no other replica.
    pub(super) is_alone: AtomicBool,
    /// Where this leader's epoch began, in a mirror without other replicas. Neither its log nor `machine` has that.
    pub(super) sole_mirror_epoch: Mutex<Option<EpochEntry>>,
    /// Whether a message to advance the high watermark is pending for the actor. Shared with that message.
    pub(super) commit_due: Arc<AtomicBool>,
    /// The offset of the metadata's `ordered_start`, or 0. It spares each commit the lock of `history`.
    pub(super) ordered_offset: AtomicI64,
    /// Whether the published metadata has the partition.
    is_published: AtomicBool,
    /// The log corruption that readers have found.
    pub(super) damage: Mutex<Option<Damage>>,
    pub(super) lacking: Lacking,
    status: Mutex<Status>,
    redundancy: Mutex<ReplicaRedundancy>,
    /// Whether a stray of the partition, or the records that `vltava undo` has kept for it, may
    /// become the log when that is first opened.
    pub(super) may_adopt_old_log: AtomicBool,
    pub(super) history: Mutex<History>,
    pub(super) fitness: Fitness,
    /// The number of callers that wait for the next fetches of followers ([`Replica::still_leads`],
    /// [`Replica::until_deleted`]).
    pub(super) leadership_checks: AtomicUsize,
    /// Whether the topic's tenant has no disk space left on a broker with a replica.
    pub is_over_quota: AtomicBool,
    /// When the topic's fence has refused producers.
    pub fence_refusals: Mutex<FenceRefusals>,
    /// The rounds in which a write and a read were last noted (`api::topic_usage`).
    pub use_noted_in: [AtomicU32; 2],
}

impl Replica {
    /// A replica that does not lead, and whose log is not open.
    pub(crate) fn new(
        name: TopicPartition,
        id: TopicIdPartition,
        devices: Arc<[Arc<Device>]>,
        settings: ReplicaSettings,
        traffic: Arc<TopicCounts>,
    ) -> Self {
        Self {
            view: PartitionView::new(name.clone()),
            name,
            id,
            log_dir: AtomicUsize::new(0),
            devices,

            // The manager sets the leadership from the metadata.
            leader: AtomicI32::new(NONE),
            last_leader: Mutex::new((NONE, NONE)),

            open: AtomicBool::new(false),
            at_rest: Mutex::default(),
            checkpointed: AtomicI64::new(-1),
            settings: ArcSwap::from_pointee(settings),
            traffic: Arc::new(PartitionCounts::new(traffic)),
            actor: Handle::default(),
            inbox: Inbox::default(),
            handover: Mutex::default(),

            machine: Mutex::default(),
            is_alone: AtomicBool::new(true),
            sole_mirror_epoch: Mutex::new(None),
            commit_due: Arc::default(),
            ordered_offset: AtomicI64::new(0),
            is_published: AtomicBool::new(false),

            // No reader or writer has met any trouble yet.
            damage: Mutex::default(),
            lacking: Lacking::default(),
            status: Mutex::default(),
            redundancy: Mutex::default(),
            may_adopt_old_log: AtomicBool::new(false),
            history: Mutex::default(),
            fitness: Fitness::default(),
            is_over_quota: AtomicBool::new(false),
            fence_refusals: Mutex::default(),
            use_noted_in: Default::default(),
            leadership_checks: AtomicUsize::new(0),
        }
    }

    /// The index of the partition's thread, out of `threads`.
    pub(crate) fn thread(&self, threads: usize) -> usize {
        // Neighbouring partitions of a topic get different threads. The result for a partition never changes.
        let hash = self
            .name
            .topic
            .bytes()
            .fold(0usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(usize::from(byte)));
        hash.wrapping_add(self.name.partition.unsigned_abs() as usize) % threads.max(1)
    }

    /// The actor's stable address.
    pub(super) fn actor(&self) -> &Handle<PartitionActor> {
        &self.actor
    }

    pub(super) fn inbox(&self) -> &Inbox {
        &self.inbox
    }

    /// The index of the replica's log directory in `log.dirs`.
    pub fn log_dir(&self) -> usize {
        self.log_dir.load(Ordering::Acquire)
    }

    /// The disk of its log directory.
    pub fn device(&self) -> &Arc<Device> {
        &self.devices[self.log_dir()]
    }

    pub(super) fn set_log_dir(&self, log_dir: usize) {
        self.log_dir.store(log_dir, Ordering::Release);
    }

    /// Calls `work` with the log on the blocking pool, while the mailbox waits, and continues with the log that it
    /// returns. After an error the log is opened again.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` while the actor is down.
    pub(super) async fn exchange_log(&self, work: ExchangeWork) -> Result<(), ErrorCode> {
        self.actor.ask(Exchange(work)).await.map_err(|_| ErrorCode::NotLeaderOrFollower)
    }

    /// Sets the leadership from the metadata. `leads` tells whether `leader` is this node.
    pub(super) fn set_leadership(&self, leader: NodeId, leads: bool, leader_epoch: LeaderEpoch) {
        let mut last = self.last_leader.lock();
        if leader != NONE && leader != last.0 {
            *last = (leader, leader_epoch);
        }
        drop(last);
        self.leader.store(leader, Ordering::Release);
        self.view.set_leader(leads, leader_epoch);
    }

    /// The leader epoch since which only the latest leader has led, as far as this node has seen.
    pub(super) fn led_since(&self) -> LeaderEpoch {
        self.last_leader.lock().1
    }

    pub(crate) fn set_settings(&self, settings: ReplicaSettings) {
        self.settings.store(Arc::new(settings));
        self.view.waiters().changed();
    }

    pub fn status(&self) -> Status {
        *self.status.lock()
    }

    /// Takes the replica offline for good.
    pub(super) fn set_offline(&self, cause: Cause) {
        let mut status = self.status.lock();
        *status = Status::Offline(cause).max(*status);
        self.view.set_offline(true);
        drop(status);
        self.set_open(false);
    }

    /// Makes a replica that is online yield, or serve again. True if that changes its status.
    pub(super) fn set_yielding(&self, yields: bool) -> bool {
        let wanted = if yields { Status::Yielding } else { Status::Serving };
        let mut status = self.status.lock();
        !matches!(*status, Status::Offline(_)) && std::mem::replace(&mut *status, wanted) != wanted
    }

    /// Applies newer metadata or settings to the replica of node `me`.
    pub(super) fn update_redundancy(&self, me: NodeId, partition: &PartitionRegistration) {
        *self.redundancy.lock() =
            ReplicaRedundancy::new(me, partition, self.settings().replication.isr_min);
    }

    pub(super) fn redundancy(&self) -> ReplicaRedundancy {
        *self.redundancy.lock()
    }

    /// Whether this replica has all committed records by the metadata, so that the controller may elect it.
    pub(crate) fn may_be_elected(&self) -> bool {
        !self.redundancy().is_incomplete
    }

    /// The facts by which a cut of the log is judged.
    pub(crate) fn history(&self) -> History {
        let mut history = *self.history.lock();
        history.is_mirrored = self.settings().is_mirrored;
        history
    }

    /// Whether the log is open, and its high watermark has moved since the last call.
    pub(super) fn take_high_watermark_change(&self) -> bool {
        if !self.open.load(Ordering::Acquire) {
            return false;
        }
        let high_watermark = self.view.high_watermark();
        self.checkpointed.swap(high_watermark, Ordering::Relaxed) != high_watermark
    }

    pub(super) fn set_open(&self, open: bool) {
        self.open.store(open, Ordering::Release);
        self.view.waiters().changed();
    }

    /// Whether the published metadata has the partition. `check` looks that up, and is not called
    /// again once it has returned `true`. Between the creation of a replica and the publication of
    /// its image, no permission and no transaction can refer to the topic.
    pub fn is_published(&self, check: impl FnOnce() -> bool) -> bool {
        if self.is_published.load(Ordering::Relaxed) {
            return true;
        }
        let is_published = check();
        self.is_published.store(is_published, Ordering::Relaxed);
        is_published
    }

    /// The view, even if the log is not open.
    pub fn shared_view(&self) -> &Arc<PartitionView> {
        &self.view
    }

    /// The requests that wait for changes of this replica; available even if the log is not open.
    pub fn waiters(&self) -> &Arc<Waiters> {
        self.view.waiters()
    }

    /// The topic's settings.
    pub fn settings(&self) -> Guard<Arc<ReplicaSettings>> {
        self.settings.load()
    }

    /// Whether the topic has `remote.storage.enable`, whether or not this node has tiered storage.
    pub fn is_tiered(&self) -> bool {
        self.settings().log.tier.is_some()
    }

    /// Whether the topic has `diskless.enable`, so that the log has references in the place of records.
    pub fn is_diskless(&self) -> bool {
        self.settings().log.diskless
    }

    /// Whether records of the partition may be in the object store.
    pub fn uses_object_store(&self) -> bool {
        self.is_tiered() || self.is_diskless()
    }

    /// The counts of its traffic, which also count for the topic's metrics.
    pub const fn traffic(&self) -> &Arc<PartitionCounts> {
        &self.traffic
    }

    /// Whether this node leads the partition.
    pub fn leads(&self) -> bool {
        self.view.is_leader()
    }

    /// Whether this node follows the leader of `epoch`. Only then its log may take that leader's records.
    pub(crate) fn follows(&self, epoch: LeaderEpoch) -> bool {
        self.view.leadership() == (false, epoch)
    }

    /// The log's topic id, leader epoch and replication according to the metadata.
    pub(crate) fn owner(&self) -> Owner {
        let (leads, epoch) = self.view.leadership();
        // No epoch for a mirrored topic: the source cluster may use the same number, which would hide where two
        // replicas diverge.
        let leader_epoch = (leads && !self.settings().is_mirrored).then_some(epoch);
        Owner { topic_id: Some(self.id.topic_id), leader_epoch, is_alone: self.is_alone() }
    }

    /// Whether its status is offline. Takes no lock.
    pub fn is_offline(&self) -> bool {
        self.view.is_offline()
    }

    /// The leader in the metadata; −1 for none.
    pub fn leader(&self) -> NodeId {
        self.leader.load(Ordering::Acquire)
    }

    /// The leader epoch in the metadata.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.view.leader_epoch()
    }

    /// Whether this node may answer a client as the leader. `believed` is the leader epoch that the client knows; −1
    /// for none.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR`, `FENCED_LEADER_EPOCH`, `UNKNOWN_LEADER_EPOCH`, `NOT_LEADER_OR_FOLLOWER` (KIP-320).
    pub fn check_leader(&self, believed: LeaderEpoch) -> Result<(), ErrorCode> {
        self.check_reader(believed, false).map(drop)
    }

    /// Whether this node may serve a reader, which accepts a follower too if `from_any_replica` is set (KIP-392). Gives
    /// the leader epoch.
    ///
    /// # Errors
    /// As for [`Replica::check_leader`].
    pub fn check_reader(
        &self,
        believed: LeaderEpoch,
        from_any_replica: bool,
    ) -> Result<LeaderEpoch, ErrorCode> {
        let (leads, epoch) = self.view.leadership();
        // The epoch is checked first: a client with older or newer metadata gets that error, whichever node leads.
        self.compare_epochs(believed, epoch)?;
        if leads || from_any_replica { Ok(epoch) } else { Err(ErrorCode::NotLeaderOrFollower) }
    }

    /// Whether this node may answer a client that reads from any replica. `believed` as in [`Replica::check_leader`].
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR`, `FENCED_LEADER_EPOCH`, `UNKNOWN_LEADER_EPOCH`.
    pub fn check_epoch(&self, believed: LeaderEpoch) -> Result<(), ErrorCode> {
        self.compare_epochs(believed, self.leader_epoch())
    }

    fn compare_epochs(&self, believed: LeaderEpoch, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        if self.is_offline() {
            Err(ErrorCode::KafkaStorageError)
        } else if believed != NONE && believed < epoch {
            Err(ErrorCode::FencedLeaderEpoch)
        } else if believed != NONE && believed > epoch {
            Err(ErrorCode::UnknownLeaderEpoch)
        } else {
            Ok(())
        }
    }

    /// Appends batches. The answer comes through the channel in `append`; only an error that prevents the append is
    /// returned here.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT` if too many appends are waiting, after which clients try again; `NOT_LEADER_OR_FOLLOWER`
    /// while the actor is down.
    pub fn append(self: &Arc<Self>, append: Append) -> Result<(), ErrorCode> {
        // Only the first append of a group sends a message to the actor.
        let is_first = self.inbox.push(append).map_err(|_| ErrorCode::RequestTimedOut)?;
        if !is_first {
            return Ok(());
        }
        let (notice, code) = match self.actor.try_send(Notice::new(self.clone())) {
            Ok(()) => return Ok(()),
            Err(Refused::Full(notice)) => (notice, ErrorCode::RequestTimedOut),
            Err(Refused::Down(notice)) => (notice, ErrorCode::NotLeaderOrFollower),
        };
        if notice.give_up() { Err(code) } else { Ok(()) }
    }

    /// The view of the open log. Opens the log if necessary.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR` when the log cannot be opened, `NOT_LEADER_OR_FOLLOWER` while the actor is down.
    pub async fn view(&self) -> Result<Arc<PartitionView>, ErrorCode> {
        if let Some(view) = self.open_view() {
            return Ok(view);
        }
        if self.is_offline() {
            return Err(ErrorCode::KafkaStorageError);
        }
        let (reply, opened) = oneshot::channel();
        self.actor.ask(Open(reply)).await.map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        opened.await.map_err(|_| ErrorCode::NotLeaderOrFollower)??;
        Ok(self.view.clone())
    }

    /// Creates the directory if it does not exist, and closes the log if it has no records.
    ///
    /// # Errors
    /// As for [`Replica::view`].
    pub(super) async fn make(&self) -> Result<(), ErrorCode> {
        self.view().await?;
        self.actor.ask(Rest).await.map_err(|_| ErrorCode::NotLeaderOrFollower)
    }

    /// The view, if the log is open.
    pub fn open_view(&self) -> Option<Arc<PartitionView>> {
        self.open.load(Ordering::Acquire).then(|| self.view.clone())
    }

    /// Calls `work` with the log in the partition's actor.
    ///
    /// # Errors
    /// As for [`Replica::view`].
    pub async fn with_log<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Log) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let (reply, answer) = oneshot::channel();
        let work = Box::new(move |log: Result<&mut Log, ErrorCode>| {
            // An error means that the caller is gone.
            let _ = reply.send(log.map(work));
        });
        // `ask` costs three more allocations and a reply. An actor that is down drops the channel.
        if let Err(Refused::Full(message)) = self.actor.try_send(WithLog(work)) {
            Box::pin(self.actor.ask(message)).await.map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        }
        answer.await.map_err(|_| ErrorCode::NotLeaderOrFollower)?
    }

    /// As [`Replica::with_log`], but on the blocking pool, while the partition's mailbox waits. For work that waits for
    /// the disk.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` while the actor is down or the log cannot be opened.
    pub async fn with_log_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Log) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let (reply, answer) = oneshot::channel();
        self.exchange_log(Box::new(move |mut log| {
            // An error means that the caller is gone.
            let _ = reply.send(work(&mut log));
            Ok(log)
        }))
        .await?;
        answer.await.map_err(|_| ErrorCode::NotLeaderOrFollower)
    }

    /// Reads whole batches from the one with `from` on: at least one, otherwise at most `max_bytes`. Nothing if the
    /// log has no more records.
    ///
    /// # Errors
    /// As for [`Replica::view`] and [`Replica::check_holes`], and `OFFSET_OUT_OF_RANGE`.
    pub async fn read_bytes(&self, from: Offset, max_bytes: usize) -> Result<Bytes, ErrorCode> {
        let view = self.view().await?;
        let up_to = view.log_end_offset();
        let read = self
            .device()
            .run(move || {
                let found = view.read(from, max_bytes, true, up_to)?;
                Ok::<_, Error>((found.to_vec()?, found.next_offset))
            })
            .await?;
        let (bytes, next_offset) = read.map_err(|error| match &error {
            Error::Io(_) => {
                tracing::error!(partition = %self.name, %error, "the log cannot be read");
                ErrorCode::KafkaStorageError
            }
            _ if error.code() == ErrorCode::CorruptMessage => self.report_damage(from, &error),
            _ => error.code(),
        })?;

        let is_for_follower = false;
        self.check_holes(from..next_offset, is_for_follower).await?;
        Ok(bytes.into())
    }

    /// Has another thread bring records into the page cache: see [`PartitionView::load`].
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR` while the disk is stuck, and those of the read.
    pub async fn load(
        &self,
        range: ReadRange,
        copy_max: usize,
    ) -> Result<(FetchData, bool), Error> {
        let view = self.view.clone();
        self.device().read(move || view.load(range, copy_max)).await?
    }

    /// Like [`Replica::load`], for [`PartitionView::prefetch`].
    pub async fn prefetch(&self, range: ReadRange) -> Result<bool, Error> {
        let view = self.view.clone();
        self.device().read(move || view.prefetch(range)).await?
    }
}
