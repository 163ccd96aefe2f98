//! Decides for the leader of a partition how far the high watermark may move, and which followers are in sync. Pure: no
//! log, no clock, no messages.
//!
//! The metadata has the partition's in-sync set. The leader only proposes a new one, and the controller decides. Until
//! it has answered, both the old and the proposed set may hold, so the high watermark waits for the replicas of both.
//!
//! # What must stay true
//!
//! * A record below the high watermark is in the log of every replica that may be elected: the high watermark never
//!   passes the log end of a replica in either set. It is stored here, under the same lock as the followers' progress,
//!   so that no follower is proposed by an outdated high watermark.
//! * A follower is proposed when it has everything up to the high watermark and up to the beginning of this leader's
//!   epoch, and only under the broker epoch with which it has fetched (KIP-903).
//! * The high watermark does not move while fewer replicas are in sync than `min.insync.replicas` asks for (KIP-966).
//! * After a crash of all replicas, the best copy has all committed records that any has. So
//!   [`Inherited`] records, which a new leader finds uncommitted from earlier epochs, are committed
//!   only when the controller knows of them. A record of this epoch is no substitute: the crash may
//!   take it.

mod leadership_check;
mod starts;
pub mod testing;

use leadership_check::RoundTrips;
pub use leadership_check::{LeadershipCheck, SessionPlace};
pub(super) use starts::Copies;

use vltava_metadata::topics::{LeaderRecoveryState, PartitionRegistration};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::log_ends::Inherited;
use vltava_protocol::ordered_start::OrderedStart;
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, NodeId, Offset};
use vltava_runtime::faults;

/// The log end of a follower that has not fetched from this leader yet.
const UNKNOWN: Offset = -1;

/// How long a follower outside the in-sync set may make no progress before producers stop waiting
/// for it.
const JOINING_STALL_MAX_MS: Millis = 5_000;

/// One fetch of a follower.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    pub follower: NodeId,
    /// The follower's broker epoch; −1 if its request has none.
    pub broker_epoch: i64,
    /// The fetch offset, which is the follower's log end offset.
    pub log_end: Offset,
    /// The follower's log start offset; −1 if its request has none.
    pub log_start: Offset,
    /// The leader epoch in which the fetch was read.
    pub leader_epoch: LeaderEpoch,
    /// The end of this leader's log when the fetch was read.
    pub leader_end: Offset,
    /// Whether the follower is allowed to be in sync: its broker is registered with this epoch, unfenced and not
    /// shutting down. [`super::replica::Replica::follower_fetched`] clears this if it has missed a DeleteRecords.
    pub is_eligible: bool,
    /// The fetch session of the request.
    pub session: SessionPlace,
    /// The earlier requests whose responses the follower did not have when it sent this one; 0 outside a stream.
    pub unanswered: u8,
}

/// The limits from the configuration.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// `min.insync.replicas`.
    pub isr_min: usize,
    /// `replica.lag.time.max.ms`.
    pub lag_max_ms: Millis,
}

/// One of the other replicas.
#[derive(Clone, Debug)]
struct Follower {
    id: NodeId,
    broker_epoch: i64,
    log_start: Offset,
    log_end: Offset,
    is_eligible: bool,
    /// The last time at which the follower had all of the leader's records.
    caught_up: Millis,
    last_fetch: Millis,
    /// The last fetch that showed new records on the follower, or that it lacked none.
    last_progress: Millis,
    /// The time of an earlier fetch, and the end of the leader's log then. When the follower
    /// reaches that offset, it counts as having been caught up at that time.
    goal: Option<(Millis, Offset)>,
    round_trips: RoundTrips,
}

impl Follower {
    fn new(id: NodeId, caught_up: Millis) -> Self {
        Self {
            id,
            broker_epoch: NONE.into(),
            log_start: UNKNOWN,
            log_end: UNKNOWN,
            is_eligible: false,
            caught_up,
            last_fetch: Millis::MIN,
            last_progress: Millis::MIN,
            goal: None,
            round_trips: RoundTrips::default(),
        }
    }

    /// Records a fetch, and advances the time at which the follower was last caught up.
    fn fetched(&mut self, progress: &Progress, now: Millis) {
        let reached = self.goal.take_if(|(_, end)| progress.log_end >= *end);
        if progress.log_end >= progress.leader_end {
            self.caught_up = self.caught_up.max(now);
        } else if let Some((time, _)) = reached {
            // The follower has everything that the leader had at that time.
            self.caught_up = self.caught_up.max(time);
        }
        // In a stream, many fetches come before the one that can confirm the goal.
        if self.goal.is_none() || progress.unanswered == 0 {
            self.goal = Some((now, progress.leader_end));
        }

        if progress.log_end > self.log_end || progress.log_end >= progress.leader_end {
            self.last_progress = now;
        }
        self.last_fetch = now;
        self.broker_epoch = progress.broker_epoch;
        self.log_start = progress.log_start;
        self.log_end = progress.log_end;
        self.is_eligible = progress.is_eligible;
        self.round_trips.fetched(progress.session, progress.unanswered);
    }

    /// As in Kafka, a silent follower has caught up while nothing is written. But not if a check of the leadership
    /// waits for its fetch: consumers would never learn their offsets ([`Machine::check_leadership`]).
    fn is_caught_up(&self, leader_end: Offset, now: Millis, limits: Limits) -> bool {
        let has_all = self.log_end == leader_end && !self.round_trips.is_awaited();
        has_all || now.saturating_sub(self.caught_up) <= limits.lag_max_ms
    }

    /// Whether the follower is about to join the in-sync set: it is allowed to, has caught up
    /// lately, and still makes progress. A replica on a full disk fetches without any.
    fn is_joining(&self, now: Millis, limits: Limits) -> bool {
        self.is_eligible
            && now.saturating_sub(self.caught_up) <= limits.lag_max_ms
            && now.saturating_sub(self.last_progress) <= JOINING_STALL_MAX_MS
    }
}

/// The state of the leader's log in the current leader epoch.
#[derive(Clone, Copy, Debug, Hash)]
struct LeaderLogState {
    high_watermark: Offset,
    /// The first offset of the epoch.
    epoch_start: Offset,
    /// The inherited records, until the controller knows of them.
    unreported: Option<Inherited>,
    /// Whether all replicas that may be elected have those records. Only then are they reported.
    is_replicated: bool,
}

/// A new in-sync set for the controller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposal {
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the proposal changes.
    pub partition_epoch: i32,
    /// The proposed in-sync brokers with their broker epochs; −1 if unknown, and for the leader itself.
    pub isr: Vec<(NodeId, i64)>,
    /// The records of earlier epochs that the leader is about to commit.
    pub inherited: Option<Inherited>,
    /// A deletion of records that a follower has missed.
    pub ordered_start: Option<OrderedStart>,
}

/// The partition's state after a proposal, from the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Altered {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    /// The replicas in sync.
    pub isr: Vec<NodeId>,
}

/// The leader's state machine for the high watermark and the in-sync set.
#[derive(Clone, Debug, Default)]
#[doc(alias("AlterPartitionManager", "ISR"))]
pub struct Machine {
    leader_epoch: LeaderEpoch,
    partition_epoch: i32,
    /// Whether the controller must learn that the log is recovered from an unclean election.
    is_recovering: bool,
    /// Whether this node began the leader epoch by an unclean election.
    is_unclean: bool,
    /// The replicas in sync by the newest metadata, this one among them.
    isr: Vec<NodeId>,
    /// The replicas that a controller response has removed from the ISR, until the local metadata shows that. Under a
    /// `min.insync.replicas` that this leader does not know yet, they may still be elected (KIP-966).
    leaving: Vec<NodeId>,
    /// All other replicas. Empty while this node does not lead.
    followers: Vec<Follower>,
    /// How many of the replicas do not raise the number that must be in sync, because a reassignment
    /// is still adding them.
    uncounted: usize,
    /// The in-sync set that the controller has not answered yet. With the broker epochs of the time at which it was
    /// proposed: a follower that has restarted since may have lost records.
    proposed: Option<Vec<(NodeId, i64)>>,
    /// The log's state at the start of this leader epoch; none until the partition's actor has reported it.
    begun: Option<LeaderLogState>,
    /// The log start offset that the controller must learn, because a follower has missed a deletion.
    start_to_report: Offset,
    /// The log start offset that the controller has learned in this leader epoch.
    reported_start: Offset,
}

impl Machine {
    /// Applies newer metadata. After a change of the leader, the followers' progress is unknown
    /// until they fetch. A replica that does not lead keeps no state here.
    pub fn update(&mut self, me: NodeId, now: Millis, partition: &PartitionRegistration) {
        let leads = partition.leader == me;
        // The in-sync set is empty here unless this node has been the leader.
        let is_same_leadership =
            leads && self.leader_epoch == partition.leader_epoch && !self.isr.is_empty();
        if is_same_leadership && partition.partition_epoch < self.partition_epoch {
            // Ignore this metadata: a controller response has already brought a newer partition state.
            return;
        }
        if !leads {
            *self = Self::default();
            return;
        }
        if !is_same_leadership {
            *self = Self::default();
        }

        self.followers = partition
            .replicas
            .iter()
            .copied()
            .filter(|&replica| replica != me)
            .map(|id| {
                let existing = self.followers.iter().find(|follower| follower.id == id).cloned();
                // A new follower that is in sync gets the usual time to fetch.
                let caught_up = if partition.isr.contains(&id) { now } else { Millis::MIN };
                existing.unwrap_or_else(|| Follower::new(id, caught_up))
            })
            .collect();
        // Replicas that a reassignment is still adding do not raise the number that must be in sync.
        // The condition is a deliberate bug, which the random histories must find.
        if !faults::is_planted("new-replicas-raise-minimum") {
            self.uncounted = partition.replicas.len() - partition.in_sync_required_max();
        }

        if self.followers.is_empty() {
            // Without followers the log moves its high watermark by itself, so its state at the start
            // of the epoch is not needed.
            self.begun = None;
        }
        if partition.partition_epoch > self.partition_epoch || !is_same_leadership {
            // The partition has changed since the proposal, so the controller can no longer accept
            // it.
            self.proposed = None;
        }

        self.leader_epoch = partition.leader_epoch;
        self.partition_epoch = partition.partition_epoch;
        // After an unclean election the partition is "recovering", until the leader has told the
        // controller otherwise. `is_unclean` remembers that election for the whole leader epoch.
        self.is_recovering = partition.leader_recovery_state == LeaderRecoveryState::Recovering;
        self.is_unclean |= self.is_recovering;
        self.isr.clone_from(&partition.isr);
        // The metadata now shows the removals that so far only a controller response had reported.
        self.leaving.clear();
        // A leader reports two things to the controller, which the metadata confirms: the uncommitted
        // records that it took over (see `inherited`), and a deletion that a follower has missed.
        self.note_reported(partition.inherited);
        self.note_start_reported(partition.ordered_start);
        // Do not wait for replicas outside the in-sync set until they have caught up anew.
        self.stop_waiting_for_outsiders();
        self.assert_invariants();
    }

    /// The follower on the node `id`. `None` for the leader itself.
    fn follower(&self, id: NodeId) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.id == id)
    }

    /// Checks, in debug builds, what must hold between two calls.
    fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        if !self.leads() {
            let is_idle = self.proposed.is_none() && self.begun.is_none();
            return assert!(is_idle, "only a leader may have a leader's state: {self:?}");
        }
        // Each replica but the leader is listed as a follower.
        let is_leader = |id| self.follower(id).is_none();
        let leaders = self.isr.iter().filter(|id| is_leader(**id)).count();
        assert_eq!(leaders, 1, "the in-sync set must have the leader, and only replicas: {self:?}");
        if let Some(proposed) = &self.proposed {
            assert!(
                proposed.is_sorted_by(|first, next| first.0 < next.0),
                "a proposed in-sync set must be sorted, and have each replica once"
            );
            assert!(
                proposed.iter().any(|(id, _)| is_leader(*id)),
                "a proposed in-sync set must have the leader"
            );
        }
    }

    /// Stops waiting for the replicas that are not in sync, until they have caught up anew.
    ///
    /// The controller has removed or refused them, or a change of the partition has overtaken the
    /// proposal to add them. A replica whose proposal is still pending keeps its time to catch up.
    fn stop_waiting_for_outsiders(&mut self) {
        for follower in &mut self.followers {
            let is_proposed = self.proposed.iter().flatten().any(|(id, _)| *id == follower.id);
            if !self.isr.contains(&follower.id) && !is_proposed {
                follower.is_eligible = false;
                follower.caught_up = Millis::MIN;
                follower.last_fetch = Millis::MIN;
                follower.goal = None;
            }
        }
    }

    /// Whether this node began to lead in `leader_epoch` by an unclean election.
    pub(crate) fn is_unclean(&self, leader_epoch: LeaderEpoch) -> bool {
        self.is_unclean && self.leader_epoch == leader_epoch
    }

    /// Whether the log's owner must call [`Machine::begin`] for this epoch.
    pub fn needs_begin(&self, leader_epoch: LeaderEpoch) -> bool {
        self.begun.is_none() && self.leader_epoch == leader_epoch && self.leads()
    }

    /// Records the log's offsets when this node becomes the leader. From here on, only the leader writes to the log.
    pub fn begin(
        &mut self,
        high_watermark: Offset,
        epoch_start: Offset,
        unreported: Option<Inherited>,
    ) {
        self.begun =
            Some(LeaderLogState { high_watermark, epoch_start, unreported, is_replicated: false });
        self.assert_invariants();
    }

    /// Proposes the same in-sync set, to report the inherited records, if that is due. True if there is a new proposal.
    pub fn check_inherited(&mut self, written: Offset, now: Millis, limits: Limits) -> bool {
        let is_due = self.is_report_due(written, now, limits);
        if is_due && let Some(begun) = &mut self.begun {
            begun.is_replicated = true;
            self.propose(self.isr.clone());
        }
        is_due
    }

    /// Whether all electable replicas have the unreported inherited records, and no other proposal
    /// is waiting.
    fn is_report_due(&self, written: Offset, now: Millis, limits: Limits) -> bool {
        let unreported = self.begun.and_then(|begun| begun.unreported);
        self.proposed.is_none()
            && unreported.is_some_and(|inherited| {
                self.replicated(written, now, limits) >= Some(inherited.end.offset)
            })
    }

    /// Notes that the controller has the report `reported`, so the inherited records may be
    /// committed.
    fn note_reported(&mut self, reported: Option<Inherited>) {
        if let Some(begun) = &mut self.begun {
            // A controller of 0.3.0 stores a report without its earlier epochs.
            let epoch = reported.map(|inherited| inherited.leader_epoch);
            begun.unreported.take_if(|inherited| Some(inherited.leader_epoch) == epoch);
        }
    }

    /// Records a follower's fetch, and proposes that the follower joins or leaves the in-sync set
    /// if its log end calls for that. Returns `true` if there is a new proposal.
    ///
    /// # Errors
    /// `UNKNOWN_LEADER_EPOCH` for a node without a replica, which may know newer metadata; `NOT_LEADER_OR_FOLLOWER` for
    /// a request from before the follower's restart, and for one that was read in an earlier leader epoch.
    pub fn fetched(&mut self, progress: &Progress, now: Millis) -> Result<bool, ErrorCode> {
        if progress.leader_epoch != self.leader_epoch {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let follower = self
            .followers
            .iter_mut()
            .find(|follower| follower.id == progress.follower)
            .ok_or(ErrorCode::UnknownLeaderEpoch)?;
        // A lower broker epoch means that the request is from before the follower's restart.
        if progress.broker_epoch != i64::from(NONE) && progress.broker_epoch < follower.broker_epoch
        {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        follower.fetched(progress, now);

        // Only one change of the in-sync set may wait for the controller at a time.
        if self.proposed.is_some() {
            return Ok(false);
        }
        // The log's offsets in this epoch are unknown until the partition's actor has reported
        // them.
        let Some(begun) = self.begun else { return Ok(false) };

        let id = follower.id;
        let is_in_sync = self.isr.contains(&id);
        let has_committed_records = follower.log_end >= begun.high_watermark;
        let has_reached_epoch = follower.log_end >= begun.epoch_start;

        if !is_in_sync && follower.is_eligible && has_committed_records && has_reached_epoch {
            // The follower may lack uncommitted records, and gets the usual time to fetch them.
            follower.caught_up = now;
            self.propose(self.isr.iter().copied().chain([id]).collect());
            return Ok(true);
        }

        if is_in_sync && !has_committed_records {
            // The follower has lost records that consumers have read, and must not be elected.
            self.propose(self.isr.iter().copied().filter(|&member| member != id).collect());
            return Ok(true);
        }

        Ok(false)
    }

    /// Proposes an in-sync set without the followers that are too far behind, or reports that the log is recovered.
    /// True if there is a new proposal.
    pub fn check_lag(&mut self, leader_end: Offset, now: Millis, limits: Limits) -> bool {
        if self.proposed.is_some() || self.begun.is_none() {
            return false;
        }
        let mut kept = self.isr.clone();
        kept.retain(|id| {
            self.follower(*id).is_none_or(|follower| follower.is_caught_up(leader_end, now, limits))
        });
        let changes = kept.len() < self.isr.len() || self.is_recovering;
        if changes {
            self.propose(kept);
        }
        changes
    }

    /// Makes `isr` the pending proposal, with each follower's current broker epoch.
    fn propose(&mut self, mut isr: Vec<NodeId>) {
        // Sorted, as Kafka's leaders send it and tools show it.
        isr.sort_unstable();
        debug_assert!(self.proposed.is_none(), "the last proposal may still take effect");
        let members = isr
            .into_iter()
            .map(|id| (id, self.follower(id).map_or(NONE.into(), |follower| follower.broker_epoch)))
            .collect();
        self.proposed = Some(members);
        self.assert_invariants();
    }

    /// The proposal that waits for the controller's answer.
    pub fn proposal(&self) -> Option<Proposal> {
        let isr = self.proposed.clone()?;
        let inherited = match self.begun {
            Some(begun) if begun.is_replicated => begun.unreported,
            _ => None,
        };
        Some(Proposal {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            isr,
            inherited,
            ordered_start: self.unreported_start(),
        })
    }

    /// Applies the controller's response to an ISR proposal. True if the proposal must be sent again.
    pub fn altered(&mut self, sent: &Proposal, answer: Result<Altered, ErrorCode>) -> bool {
        // Ignore the answer to a proposal that newer metadata has overtaken.
        let is_current =
            sent.leader_epoch == self.leader_epoch && sent.partition_epoch == self.partition_epoch;
        if !is_current || self.proposed.is_none() {
            return false;
        }

        match answer {
            Ok(altered) if altered.leader_epoch == self.leader_epoch => {
                self.partition_epoch = altered.partition_epoch;
                let before = std::mem::replace(&mut self.isr, altered.isr);
                // The removed replicas still count as electable until the local metadata agrees.
                self.leaving.extend(before.into_iter().filter(|id| !self.isr.contains(id)));
                self.proposed = None;
                self.is_recovering = false;
                // The controller has received the report on inherited records, so they may be
                // committed. Do not wait for the metadata to show the report: a Kafka controller,
                // or one of an earlier release, does not store it.
                self.note_reported(sent.inherited);
                self.note_start_reported(sent.ordered_start);
                false
            }
            // The partition has changed; new metadata will say how. Until then the proposed ISR may be in effect.
            Ok(_)
            | Err(
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::NewLeaderElected
                | ErrorCode::InvalidUpdateVersion
                | ErrorCode::InvalidRequest,
            ) => false,
            // The proposal did not take effect, and cannot any more. The follower's next fetch may lead to another one.
            Err(ErrorCode::IneligibleReplica) => {
                self.proposed = None;
                self.stop_waiting_for_outsiders();
                false
            }
            // The controller may have accepted the proposal without our knowledge, so send it again.
            Err(_) => true,
        }
    }

    /// Whether a log that was opened again in the same leader epoch, and now ends at `log_end`,
    /// lacks records that followers have or that consumers have read.
    ///
    /// A follower in sync may have been sent everything up to `end_before`, the log's earlier end,
    /// and not have reported it yet. If this leader wrote other records at these offsets and in
    /// this epoch, no comparison would find the difference.
    ///
    /// Followers outside the ISR are not assumed to have more than they reported: they lag or are
    /// gone. With no follower in sync, nobody else could lead, and the partition would be offline
    /// because of records that were never committed.
    pub(super) fn has_lost(
        &self,
        leader_epoch: LeaderEpoch,
        log_end: Offset,
        end_before: Offset,
    ) -> bool {
        if self.leader_epoch != leader_epoch {
            return false;
        }
        let Some(begun) = self.begun else { return false };

        let reported_end = self.followers.iter().map(|follower| follower.log_end).max();
        let has_follower_in_sync = self
            .followers
            .iter()
            .any(|follower| follower.log_end != UNKNOWN && self.is_in_sync(follower.id));
        let sent_end = has_follower_in_sync.then_some(end_before);
        let followers_end = reported_end.max(sent_end).unwrap_or(UNKNOWN);
        log_end < begun.high_watermark.max(followers_end)
    }

    /// Moves the high watermark as far as the replicas allow, and gives it. `written` is the end of the records that
    /// this leader has written, and synced if the topic asks for that. None while the epoch has not begun.
    pub fn commit(&mut self, written: Offset, now: Millis, limits: Limits) -> Option<Offset> {
        self.assert_invariants();
        let end = self.committable(written, now, limits);
        debug_assert!(end.is_none_or(|end| end <= written), "unwritten records are committed");
        let begun = self.begun.as_mut()?;
        begun.high_watermark = begun.high_watermark.max(end.unwrap_or(UNKNOWN));
        Some(begun.high_watermark)
    }

    /// Whether [`Machine::commit`] would move the high watermark, or [`Machine::check_inherited`] would propose.
    pub(super) fn can_commit(&self, written: Offset, now: Millis, limits: Limits) -> bool {
        let end = self.committable(written, now, limits);
        self.begun.is_some_and(|begun| end.is_some_and(|end| end > begun.high_watermark))
            || self.is_report_due(written, now, limits)
    }

    /// The end offset of the records that may be committed. `None` while too few replicas are in
    /// sync, or while the controller has yet to learn of inherited records.
    fn committable(&self, written: Offset, now: Millis, limits: Limits) -> Option<Offset> {
        let end = self.replicated(written, now, limits)?;
        match self.begun?.unreported {
            None => Some(end),
            Some(inherited)
                if end > inherited.end.offset && faults::is_planted("committed-before-report") =>
            {
                Some(end)
            }
            Some(_) => None,
        }
    }

    /// The end offset of the records that every electable replica has, or `None` while too few
    /// replicas are in sync.
    fn replicated(&self, written: Offset, now: Millis, limits: Limits) -> Option<Offset> {
        if !self.has_enough(limits.isr_min) {
            return None;
        }
        let is_waited_for = |follower: &&Follower| {
            // A follower that is about to join is waited for. Otherwise the high watermark would run ahead of it, and
            // it could never join under load.
            follower.is_joining(now, limits) || self.electable().any(|id| id == follower.id)
        };
        // A deliberate bug, which the simulator must find.
        if faults::is_planted("high-watermark-ahead") {
            return Some(written);
        }
        let ends = self.followers.iter().filter(is_waited_for).map(|follower| follower.log_end);
        Some(ends.min().map_or(written, |end| end.min(written)))
    }

    /// The replicas that are in sync under any decision that the controller may have made. One may be listed more than
    /// once.
    fn electable(&self) -> impl Iterator<Item = NodeId> {
        let proposed = self.proposed.iter().flatten().map(|(id, _)| id);
        self.isr.iter().chain(&self.leaving).chain(proposed).copied()
    }

    /// Whether the metadata has this node as the leader.
    const fn leads(&self) -> bool {
        !self.isr.is_empty()
    }

    /// Whether the follower is in sync by the newest metadata.
    pub(super) fn is_in_sync(&self, id: NodeId) -> bool {
        self.isr.contains(&id)
    }

    /// Whether the follower is in sync, has reported `log_end`, and no leadership check awaits its next fetch.
    pub(super) fn is_settled(&self, id: NodeId, log_end: Offset) -> bool {
        let follower = self.followers.iter().find(|follower| follower.id == id);
        self.is_in_sync(id)
            && follower.is_some_and(|follower| {
                follower.log_end == log_end && !follower.round_trips.is_awaited()
            })
    }

    /// The followers in sync that can serve a consumer at `offset`, the one with most records first. At the end of its
    /// log a follower can, too: that is where most consumers are.
    pub(super) fn in_sync_with(&self, offset: Offset) -> Vec<NodeId> {
        let mut followers: Vec<_> = self
            .followers
            .iter()
            .filter(|follower| self.isr.contains(&follower.id))
            .filter(|follower| (follower.log_start..=follower.log_end).contains(&offset))
            .collect();
        followers.sort_by_key(|follower| std::cmp::Reverse(follower.log_end));
        followers.into_iter().map(|follower| follower.id).collect()
    }

    /// The lowest log start offset among this leader, whose log begins at `log_start`, and the followers that are on
    /// live nodes or may be in sync. `is_alive` also gets the time of a follower's last fetch.
    pub(super) fn low_watermark(
        &self,
        log_start: Offset,
        is_alive: impl Fn(NodeId, Millis) -> bool,
    ) -> Offset {
        let followers = self.followers.iter().filter(|follower| {
            is_alive(follower.id, follower.last_fetch)
                || self.electable().any(|id| id == follower.id)
        });
        followers.map(|follower| follower.log_start).fold(log_start, Offset::min)
    }

    /// Whether another replica is in sync, and may lead.
    pub(super) fn has_others_in_sync(&self) -> bool {
        self.isr.len() > 1
    }

    /// The log end offset when this node became the leader in `epoch`.
    pub(super) fn epoch_start(&self, epoch: LeaderEpoch) -> Option<Offset> {
        if self.leader_epoch != epoch {
            return None;
        }
        self.begun.map(|begun| begun.epoch_start)
    }

    /// The followers that have not fetched in `epoch` from an offset within a log that ends at
    /// `end`. Returns `None` if `epoch` is not the current one.
    pub(super) fn unmatched(&self, epoch: LeaderEpoch, end: Offset) -> Option<Vec<NodeId>> {
        if self.leader_epoch != epoch {
            return None;
        }
        let unmatched =
            self.followers.iter().filter(|follower| !(0..=end).contains(&follower.log_end));
        Some(unmatched.map(|follower| follower.id).collect())
    }

    /// Whether another replica in sync has fetched since this time. Those that are gone leave the in-sync set soon.
    pub(super) fn hears_others(&mut self, since: Millis) -> bool {
        // Demand new fetches, or silent replicas would stay in the ISR while nothing is written.
        self.await_fetches();
        let mut members = self.followers.iter().filter(|follower| self.isr.contains(&follower.id));
        members.any(|follower| follower.last_fetch >= since)
    }

    /// Whether as many replicas are in sync as `min.insync.replicas` asks for, or else as many as the
    /// replication factor.
    pub fn has_enough(&self, isr_min: usize) -> bool {
        self.isr.len() >= isr_min.min(self.followers.len() + 1 - self.uncounted)
    }
}

#[cfg(test)]
mod tests;
