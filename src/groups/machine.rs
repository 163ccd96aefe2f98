//! One shard of the group coordinator: all groups whose names hash to one partition of `__consumer_offsets`.
//!
//! The records of classic groups are snapshots. While the shard runs, the group in memory is ahead of its snapshot, and
//! a committed snapshot changes nothing. A new shard loads the snapshots. Offsets change only by their records.
//!
//! A *decision* is all that one request or timer produces: records, replies and timers. A [`Step`]
//! collects it. A *modern* group is one whose coordinator assigns: a consumer (KIP-848), share or
//! streams group.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use tracing::info;

use crate::classic::{ClassicGroup, State};
use crate::consumer::protocol::ConsumerGroup;
use crate::expiry::{DeletedTopic, PAUSE_MS};
use crate::history;
use crate::kind::GroupKind;
use crate::losses::{LostOffsetsSink, Sender};
use crate::member_count::MemberCount;
use crate::modern::any::ModernGroup;
use crate::offsets::{Offsets, ProducerId};
use crate::receipts::Receipts;
use crate::request::{GroupReply, GroupRequest};
use crate::restoring::EarlyCommit;
use crate::settings::GroupSettings;
use crate::share::protocol::ShareGroup;
use crate::step::Step;
use crate::streams::protocol::StreamsGroup;
use vltava_coordinator::{Decision, Machine, SettingsNow, StoredRecord, Ticket};
use vltava_metadata::configs::ResourceType;
use vltava_metadata::{Image, switches};
use vltava_metrics::GroupMetrics;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::events::Recorder;
use vltava_protocol::types::{Millis, OFFSETS_TOPIC, Offset, Uuid};
use vltava_protocol::undo::How;
use vltava_protocol::wire::compression::Codec;

/// A source of sixteen random bytes.
pub type Randomness = Box<dyn FnMut() -> [u8; 16] + Send>;

/// The timers of a shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The end of a member's session, unless it sends a heartbeat.
    Session {
        /// The group id.
        group: Arc<str>,
        /// The member, or a client that has a member id and has not joined with it yet.
        member: Arc<str>,
    },
    /// The deadline for a member to revoke partitions.
    Revocation {
        /// The group id.
        group: Arc<str>,
        /// The member id.
        member: Arc<str>,
    },
    /// The deadline for a classic member of a consumer group to rejoin.
    ClassicJoin {
        /// The group id.
        group: Arc<str>,
        /// The member id.
        member: Arc<str>,
    },
    /// The deadline for a classic member of a consumer group to fetch its assignment.
    ClassicSync {
        /// The group id.
        group: Arc<str>,
        /// The member id.
        member: Arc<str>,
    },
    /// The end of a streams group's initial rebalance delay.
    StreamsDelay(Arc<str>),
    /// The end of the wait for members to join.
    Join(Arc<str>),
    /// The end of the wait for members to fetch their assignments.
    Sync(Arc<str>),
    /// The next check for expired offsets.
    Expiry,
    /// The next batch of offsets of deleted topics.
    DeletedTopics,
}

/// A group of any protocol.
#[derive(Clone, Debug)]
pub(super) enum Group {
    Classic(Box<ClassicGroup>),
    Consumer(Box<ConsumerGroup>),
    Share(Box<ShareGroup>),
    Streams(Box<StreamsGroup>),
}

impl Group {
    /// A group without members, of a protocol in which the coordinator assigns. None for the classic protocol.
    pub(super) fn new_modern(kind: GroupKind, id: Arc<str>) -> Option<Self> {
        match kind {
            GroupKind::Consumer => Some(Self::Consumer(Box::new(ConsumerGroup::new(id)))),
            GroupKind::Share => Some(Self::Share(Box::new(ShareGroup::new(id)))),
            GroupKind::Streams => Some(Self::Streams(Box::new(StreamsGroup::new(id)))),
            GroupKind::Classic => None,
        }
    }

    /// The group as a [`ModernGroup`]; none for a classic group.
    pub(super) fn modern(&self) -> Option<&dyn ModernGroup> {
        match self {
            Self::Consumer(group) => Some(group.as_ref()),
            Self::Share(group) => Some(group.as_ref()),
            Self::Streams(group) => Some(group.as_ref()),
            Self::Classic(_) => None,
        }
    }

    pub(super) fn modern_mut(&mut self) -> Option<&mut dyn ModernGroup> {
        match self {
            Self::Consumer(group) => Some(group.as_mut()),
            Self::Share(group) => Some(group.as_mut()),
            Self::Streams(group) => Some(group.as_mut()),
            Self::Classic(_) => None,
        }
    }

    pub(super) fn kind(&self) -> GroupKind {
        self.modern().map_or(GroupKind::Classic, ModernGroup::kind)
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Classic(group) => group.state == State::Empty,
            other => other.member_count() == 0,
        }
    }

    /// Whether this is a classic group without members, which a group of another protocol may replace.
    pub(super) fn is_empty_classic(&self) -> bool {
        matches!(self, Self::Classic(group) if group.state == State::Empty)
    }

    pub(super) fn member_count(&self) -> usize {
        match self {
            Self::Classic(group) => group.members.len(),
            other => other.modern().map_or(0, ModernGroup::member_count),
        }
    }

    pub(super) fn state_name(&self) -> &'static str {
        match self {
            Self::Classic(group) => group.state.name(),
            other => other.modern().map_or("", ModernGroup::state_name),
        }
    }
}

/// The groups of one shard, and their offsets.
#[doc(alias("GroupMetadataManager", "GroupCoordinatorShard"))]
pub struct GroupMachine {
    pub(super) settings: GroupSettings,
    settings_now: Option<SettingsNow<GroupSettings>>,
    pub(super) randomness: Randomness,
    metrics: Arc<GroupMetrics>,
    pub(super) groups: HashMap<Arc<str>, Group>,
    pub(super) offsets: Offsets,
    /// True while the log is replayed.
    pub(super) is_loading: bool,
    pub(super) image: Arc<Image>,
    /// [`switches::holds_offsets`] of `image`, which each commit needs.
    pub(super) holds_offsets: bool,
    /// Deleted topics that still have offsets.
    pub(super) deleted_topics: BTreeMap<Arc<str>, DeletedTopic>,
    member_count: MemberCount,
    pub(super) keep: Option<LostOffsetsSink>,
    pub(super) events: Recorder,
    /// One reference for each undo note about a deleted topic's offsets. It is alive until the note
    /// is on disk.
    pub(super) unwritten_notes: Vec<Weak<()>>,
    /// The receipts that were read while loading.
    pub(super) receipts: Receipts,
    /// The commits that wait for a deleted topic to be restored.
    pub(super) early_commits: Vec<EarlyCommit>,
}

impl GroupMachine {
    /// A shard that is about to be loaded, with the current metadata. `randomness` is used for member ids.
    pub fn new(settings: GroupSettings, image: Arc<Image>, randomness: Randomness) -> Self {
        Self {
            settings,
            settings_now: None,
            randomness,
            metrics: Arc::default(),
            groups: HashMap::new(),
            offsets: Offsets::default(),
            is_loading: true,
            holds_offsets: switches::holds_offsets(&image),
            image,
            deleted_topics: BTreeMap::new(),
            member_count: MemberCount::default(),
            keep: None,
            events: Recorder::default(),
            unwritten_notes: Vec::new(),
            receipts: Receipts::new(),
            early_commits: Vec::new(),
        }
    }

    /// Makes the shard re-read its settings, so that dynamic changes apply.
    pub fn with_live_settings(self, settings: SettingsNow<GroupSettings>) -> Self {
        Self { settings: settings(), settings_now: Some(settings), ..self }
    }

    /// Sets the metrics that the shard updates.
    pub fn with_metrics(self, metrics: Arc<GroupMetrics>) -> Self {
        Self { metrics, ..self }
    }

    /// Connects the shard to the node-wide member count.
    pub fn with_member_count(self, member_count: MemberCount) -> Self {
        Self { member_count, ..self }
    }

    /// The number of members of coordinator-assigned groups on this node, up to a second old.
    pub(super) fn members_on_node(&mut self, now: Millis) -> usize {
        let members = |group: &Group| group.modern().map_or(0, ModernGroup::member_count);
        self.member_count.total(now, || self.groups.values().map(members).sum())
    }

    /// A random uuid in Kafka's notation.
    pub(super) fn random_uuid(&mut self) -> String {
        loop {
            if let Some(uuid) = Uuid::from_random((self.randomness)()) {
                return uuid.to_string();
            }
        }
    }

    pub(super) fn classic(&mut self, group_id: &str) -> Option<&mut ClassicGroup> {
        match self.groups.get_mut(group_id) {
            Some(Group::Classic(group)) => Some(group),
            _ => None,
        }
    }

    /// Begins a decision. Its batch limit is `max.message.bytes` of the offsets topic, if that is
    /// set.
    pub(super) fn step(&self, now: Millis) -> Step {
        let mut settings = self.settings.clone();
        let bytes_max = self
            .image
            .configs
            .value(ResourceType::TOPIC, OFFSETS_TOPIC, "max.message.bytes")
            .and_then(|value| value.trim().parse().ok());
        settings.batch_bytes_max = bytes_max.unwrap_or(settings.batch_bytes_max);
        Step::new(settings, now, self.metrics.clone(), self.events.clone())
    }
}

impl Machine for GroupMachine {
    type Request = GroupRequest;
    type Reply = GroupReply;
    type Timer = Timer;

    fn codec(&self) -> Codec {
        self.settings.codec
    }

    fn surveys(request: &GroupRequest) -> bool {
        matches!(
            request,
            GroupRequest::Survey | GroupRequest::ListTopics | GroupRequest::HasApplied(_)
        )
    }

    fn writes(request: &GroupRequest) -> bool {
        match request {
            GroupRequest::CommitOffsets { .. }
            | GroupRequest::CommitInTransaction { .. }
            | GroupRequest::Delete { .. }
            | GroupRequest::DeleteOffsets(_) => true,
            // Only the leader's SyncGroup, which has the assignments of all members, writes a record.
            GroupRequest::Sync(request) => !request.assignments.is_empty(),
            GroupRequest::Share(request) => request.writes(),
            GroupRequest::From(_, request) => Self::writes(request),
            _ => false,
        }
    }

    /// Passes a request to its handler, and returns the decision. The `ticket` identifies the
    /// request. Most handlers return their reply. Those that get the `ticket` add the reply to the
    /// step themselves, which for JoinGroup and SyncGroup may happen in a later decision.
    fn decide(&mut self, ticket: Ticket, request: GroupRequest, now: Millis) -> Decision<Self> {
        let mut step = self.step(now);
        // All records of a decision must fit into one batch. Handlers change the group in memory as
        // they go, so a request that is known to be too large is refused before any handler runs.
        if request.written_bytes() > step.settings.batch_bytes_max {
            step.reply(ticket, request.refused(ErrorCode::MessageTooLarge));
            return step.out;
        }

        if self.must_wait_for_switch(&request) {
            step.reply(ticket, request.refused(ErrorCode::CoordinatorLoadInProgress));
            return step.out;
        }

        let reply = match request {
            // A request that may destroy offsets is wrapped with its sender, for `vltava undo`.
            GroupRequest::From(sender, request) => {
                return self.decide_for(&sender, ticket, *request, now);
            }
            GroupRequest::Join { request, context } => {
                self.join(ticket, request, context, &mut step);
                return step.out;
            }
            GroupRequest::Sync(request) => {
                self.sync(ticket, request, &mut step);
                return step.out;
            }

            GroupRequest::ConsumerHeartbeat(heartbeat) => {
                GroupReply::ConsumerHeartbeat(self.consumer_heartbeat(&heartbeat, &mut step))
            }
            GroupRequest::Share(request) => {
                GroupReply::Share(Box::new(self.share(*request, &mut step)))
            }
            GroupRequest::StreamsHeartbeat(heartbeat) => GroupReply::StreamsHeartbeat(Box::new(
                self.streams_heartbeat(&heartbeat, &mut step),
            )),
            GroupRequest::DescribeStreams { group_ids } => GroupReply::DescribeStreams(
                group_ids.iter().map(|group| self.describe_streams(group)).collect(),
            ),
            GroupRequest::DescribeConsumers { group_ids } => GroupReply::DescribeConsumers(
                group_ids.iter().map(|group| self.describe_consumer(group)).collect(),
            ),

            GroupRequest::CommitOffsets { request, version } => {
                self.commit_offsets(ticket, &request, version, &mut step);
                return step.out;
            }
            GroupRequest::CommitInTransaction { request, version, verification_guard: guard } => {
                self.commit_in_transaction(ticket, &request, version, guard, &mut step);
                return step.out;
            }
            GroupRequest::Heartbeat(request) => {
                GroupReply::Heartbeat(self.heartbeat(&request, &mut step))
            }
            GroupRequest::Leave(request) => GroupReply::Leave(self.leave(&request, &mut step)),

            // Requests of tools, of tests and of the broker itself.
            GroupRequest::ExpireSessions(group) => self.expire_sessions(&group, &mut step),
            GroupRequest::List(request) => GroupReply::List(self.list(&request)),
            // The state of every group, for metrics.
            GroupRequest::Survey => GroupReply::Survey(self.survey()),
            GroupRequest::ListTopics => GroupReply::ListTopics(Ok(self.list_topics())),
            // Has this shard removed the offsets of all topics that were deleted up to `offset` in
            // the metadata log?
            GroupRequest::HasApplied(offset) => GroupReply::HasApplied(
                self.image.provenance.offset >= offset && self.deleted_topics.is_empty(),
            ),
            GroupRequest::Describe { group_ids, version } => GroupReply::Describe(
                group_ids.iter().map(|group| self.describe(group, version)).collect(),
            ),
            GroupRequest::Delete { group_ids } => GroupReply::Delete(
                group_ids.iter().map(|group| self.delete(group, &mut step)).collect(),
            ),

            GroupRequest::FetchOffsets { request, require_stable } => {
                GroupReply::FetchOffsets(self.fetch_offsets(&request, require_stable))
            }
            GroupRequest::DeleteOffsets(ref asked) if asked.group_id.is_empty() => {
                request.refused(ErrorCode::InvalidGroupId)
            }
            GroupRequest::DeleteOffsets(request) => {
                GroupReply::DeleteOffsets(self.delete_offsets(&request, &mut step))
            }
        };

        step.reply(ticket, reply);
        step.out
    }

    fn expires(timer: &Timer) -> bool {
        matches!(timer, Timer::Expiry)
    }

    /// Handles a timer that has come due: a deadline of a member or of a group, or the next removal of
    /// offsets.
    fn fire(&mut self, timer: Timer, now: Millis) -> Decision<Self> {
        let mut step = self.step(now);
        match &timer {
            // A member has missed a deadline.
            Timer::Session { group, member } => {
                if let Some(group) = self.classic(group) {
                    group.session_ended(member, &mut step);
                } else {
                    self.member_timed_out(group, member, history::SILENT, &mut step);
                }
            }
            Timer::Revocation { group, member } => {
                self.revocation_timed_out(group, member, &mut step);
            }
            Timer::ClassicJoin { group, member } => {
                self.member_timed_out(group, member, history::NOT_REJOINED, &mut step);
            }
            Timer::ClassicSync { group, member } => {
                self.member_timed_out(group, member, history::NOT_SYNCED, &mut step);
            }

            // A group has waited long enough for its members.
            Timer::StreamsDelay(group) => self.streams_delay_ended(group, &mut step),
            Timer::Join(group) => {
                if let Some(group) = self.classic(group) {
                    group.join_timed_out(&mut step);
                }
            }
            Timer::Sync(group) => {
                if let Some(group) = self.classic(group) {
                    group.sync_timed_out(&mut step);
                }
            }

            Timer::Expiry => {
                self.expire(&mut step);
                // Save the expired offsets, so that `vltava undo` can restore them.
                self.report_destroyed_offsets(&step.out.records, How::Expired, &Sender::default());
                // If the tombstones have filled the batch, more may be due, so continue soon.
                let interval_ms = self.settings.retention_check_interval_ms;
                let pause_ms = if step.is_full() { PAUSE_MS } else { interval_ms };
                step.set_timer(Timer::Expiry, pause_ms);
            }
            Timer::DeletedTopics => self.expire_deleted_topics(&mut step),
        }
        step.out
    }

    fn apply(&mut self, offset: Offset, timestamp: Millis, record: &StoredRecord) {
        self.replay(offset, timestamp, record);
    }

    fn apply_transactional(
        &mut self,
        offset: Offset,
        timestamp: Millis,
        producer_id: ProducerId,
        record: &StoredRecord,
    ) {
        self.replay_transactional(offset, timestamp, producer_id, record);
    }

    fn end_transaction(&mut self, producer_id: ProducerId, is_committed: bool) {
        self.offsets.end_transaction(producer_id, is_committed);
    }

    fn append_refused(reply: &mut GroupReply, code: ErrorCode) {
        crate::transactional::append_refused(reply, code);
    }

    /// Called when the log has been replayed. Starts the timers of the loaded groups, and catches up with
    /// the topics that were deleted, or restored by `vltava undo`, since the metadata image `since`.
    fn loaded(&mut self, since: &Image, now: Millis) -> Decision<Self> {
        self.is_loading = false;

        // Records do not contain sessions: every member gets a full session from now.
        let mut step = self.step(now);
        let size_max = self.settings.max_size;
        for group_id in self.group_ids() {
            if let Some(group) = self.groups.get_mut(&group_id).and_then(Group::modern_mut) {
                group.start_member_timers(&self.image, &mut step);
                group.topics_changed(since, &self.image, &mut step);
            }

            let Some(Group::Classic(group)) = self.groups.get_mut(&group_id) else { continue };
            for member in group.members.values() {
                step.set_session_timer(&group_id, &member.id, member.session_ms());
            }
            if group.members.len() > size_max {
                info!(group = %group_id, members = group.members.len(), "a group has more members than group.max.size allows; rebalancing it");
                group.rebalance_because("the group is over capacity", &mut step);
            }
            group.rebalance_for_new_partitions(&self.image, &mut step);
        }

        step.set_timer(Timer::Expiry, self.settings.retention_check_interval_ms);

        // The offsets of a deleted topic were copied into records of this log (receipts). Pass
        // those that were just loaded to the store on this broker's disk, where `vltava undo`
        // looks.
        self.store_receipts();
        // A topic with offsets may have been deleted while no coordinator ran. If `vltava undo`
        // deleted it, to restore an older topic of the same name, its consumers must join again.
        self.find_topics_deleted_before();
        self.rejoin_readers_of_namesakes(&mut step);

        // Handle the topics that were deleted or restored while the log was being loaded, and start
        // to remove the offsets of all deleted topics.
        self.find_deleted_topics(since);
        self.expire_deleted_topics(&mut step);
        self.topics_restored(since, &mut step);

        // Remove all members if the clients have been sent to another cluster.
        self.dismiss_moved_members(&mut step);
        step.out
    }

    /// Applies a new metadata image: changed settings, the move of all clients to another cluster (a
    /// *switch*), and changes of topics and brokers, which can lead to new assignments and to deleted
    /// offsets.
    fn image_changed(&mut self, image: &Arc<Image>, now: Millis) -> Decision<Self> {
        // The image may change the broker's dynamic settings, so read them again.
        if let Some(settings_now) = &self.settings_now {
            self.settings = settings_now();
        }
        let mut step = self.step(now);
        let before = std::mem::replace(&mut self.image, image.clone());
        self.holds_offsets = switches::holds_offsets(image);
        // If this image is the first that sends the clients to another cluster, remove all members.
        // `dismiss_moved_members` does nothing unless the new image sends them away.
        let were_clients_moved = switches::moved(&before).is_some();
        if !were_clients_moved {
            self.dismiss_moved_members(&mut step);
        }

        // Groups are affected only by the layout of topics (their partitions and replicas, but not
        // their leaders) and by the brokers' racks. If both images share one map of brokers, no
        // rack can have changed.
        let racks_are_same = image.cluster.brokers.ptr_eq(&before.cluster.brokers);
        if image.topics.has_layout_of(&before.topics) && racks_are_same {
            // A new image arrives every half second, and most have no changes for groups.
            return step.out;
        }

        self.find_deleted_topics(&before);
        for group in self.groups.values_mut() {
            if let Group::Classic(group) = group {
                group.rebalance_for_new_partitions(image, &mut step);
            } else if let Some(group) = group.modern_mut() {
                group.topics_changed(&before, image, &mut step);
            }
        }
        self.expire_deleted_topics(&mut step);
        self.topics_restored(&before, &mut step);
        step.out
    }

    fn refused(request: &GroupRequest, code: ErrorCode) -> GroupReply {
        request.refused(code)
    }
}
