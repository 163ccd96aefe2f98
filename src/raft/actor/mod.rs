//! The quorum's actor: passes events to the Raft state machine, and carries out its effects. Decides nothing.
//!
//! Proposals that arrive while a sync is under way are appended and synced together after it. Syncing and the writing
//! of snapshots happen on the blocking pool, so that a slow disk holds up no other actor of the thread. A failing disk
//! ends the actor; its successor reopens the files, and leads in a new epoch.
//!
//! On a full disk the actor waits and retries: a metadata record may not be refused once it has an offset. A follower
//! fetches again the records that it had no room for. A voter that cannot write its vote gives none: it reopens its
//! files, which restores the last durable state.

pub(super) mod changer;
pub(super) mod core;
pub(super) mod fetcher;
pub(super) mod incoming;
pub(super) mod messenger;
pub(super) mod notify;
pub(super) mod writer;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::{Actor, ActorContext, AsyncContext, Context, Handler, SpawnHandle};

use crate::actor::core::{Core, Proposal};
use crate::actor::fetcher::Following;
use crate::handle::{Propose, Quorum, Resign, Subscribed};
use crate::machine::step::{Effect, Event};
use crate::machine::{LeaderAndEpoch, Machine, Settings};
use crate::peers::Peers;
use crate::quorum_state::ElectionState;
use crate::store::{Opened, Store, StoreSettings, snapshot_id};
use crate::subscriber::Subscriber;
use crate::voters::{Endpoint, ReplicaKey, VoterSet};
use crate::{batch, configured, incomplete_mark};
use vltava_log::cache::Cache;
use vltava_log::files::Files;
use vltava_metadata::store::SnapshotBackup;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::random::Random;
use vltava_protocol::types::{Millis, Offset};
use vltava_runtime::supervision::{Child, DeathWatch, Host, Stop};

/// The backoff before retrying a write that failed for lack of disk space or file descriptors.
pub(super) const SHORTAGE_RETRY: Duration = Duration::from_millis(500);

/// How long a node that stops waits until the other voters know that it leads no longer.
const RESIGNATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings of the actor and the services that it uses. Cheap to clone.
#[derive(Clone)]
pub struct QuorumSpec {
    /// This replica: `node.id`, and the id of the metadata log's directory.
    pub me: ReplicaKey,
    pub cluster_id: String,
    /// `controller.quorum.voters`, if set: see [`VoterSet::fixed`].
    pub fixed_voters: Option<VoterSet>,
    /// The addresses of this node as a controller, if it is one.
    pub endpoints: Vec<Endpoint>,
    /// Whether the advertised host name is guessed, because none is configured.
    pub is_host_guessed: bool,
    /// `controller.quorum.bootstrap.servers`: nodes that may know the leader.
    pub bootstrap_servers: Vec<(String, u16)>,
    /// `metadata.log.dir`.
    pub log_dir: PathBuf,
    /// The file system.
    pub files: Arc<dyn Files>,
    /// Open files and loaded indexes, shared with the partitions.
    pub cache: Arc<Cache>,
    /// The settings of the log and its snapshots.
    pub store: StoreSettings,
    /// `controller.quorum.fetch.timeout.ms`.
    pub fetch_timeout_ms: Millis,
    /// `controller.quorum.election.timeout.ms`.
    pub election_timeout_ms: Millis,
    /// `controller.quorum.election.backoff.max.ms`.
    pub election_backoff_max_ms: Millis,
    /// `controller.quorum.retry.backoff.ms`.
    pub retry_backoff_ms: Millis,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout_ms: Millis,
    /// `controller.quorum.auto.join.enable`.
    pub auto_join: bool,
    /// `controller.quorum.auto.format.enable`.
    pub auto_format: bool,
    /// The connections to other nodes.
    pub peers: Arc<dyn Peers>,
    /// The backup of the latest snapshot, if one is kept.
    pub backup: Option<SnapshotBackup>,
    /// The random seed for election timeouts, different on each node.
    pub seed: u64,
    /// The clock for deadlines and record timestamps.
    pub clock: Clock,
}

impl std::fmt::Debug for QuorumSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "QuorumSpec({:?}, {})", self.me, self.log_dir.display())
    }
}

#[doc(alias = "KafkaRaftClient")]
pub struct QuorumActor {
    pub(super) spec: QuorumSpec,
    pub(super) quorum: Quorum,
    /// The machine and its open files; `None` while the files are closed.
    pub(super) core: Option<Core>,
    pub(super) subscribers: BTreeMap<String, Subscriber>,
    /// The last id that was given to a proposal or a voter change.
    next_ticket: u64,
    /// Whether a `Flush` is queued, or waits for disk space or a file descriptor.
    pub(super) flush_due: bool,
    /// Since when the log waits for its disk: for room, for descriptors, or for a sync.
    pub(super) stalled_since: Option<Millis>,
    /// Whether a sync of the log runs on the blocking pool.
    pub(super) syncing: bool,
    /// Whether a timer will retry the delivery to subscribers.
    pub(super) is_delivery_scheduled: bool,
    /// The time and the timer of the next tick.
    wake: Option<(Millis, SpawnHandle)>,
    /// The election state that a full disk has refused, and the timer that repeats its write.
    pub(super) unwritten_state: Option<(ElectionState, SpawnHandle)>,
    /// Whether a snapshot is being written on the blocking pool.
    pub(super) snapshotting: bool,
    /// The number of voters that have not yet acknowledged this node's resignation.
    pub(super) unacknowledged_resignations: usize,
    pub(super) is_stopping: bool,
    pub(super) following: Following,
    watch: DeathWatch,
}

/// Tells the actor to write and sync the pending batches.
pub(super) struct Flush;

vltava_runtime::without_reply!(Flush);

impl QuorumActor {
    /// Creates the actor that serves the handle `quorum`.
    pub(crate) fn new(spec: QuorumSpec, quorum: Quorum, watch: DeathWatch) -> Self {
        Self {
            spec,
            quorum,
            core: None,
            subscribers: BTreeMap::new(),
            next_ticket: 1,
            flush_due: false,
            stalled_since: None,
            syncing: false,
            is_delivery_scheduled: false,
            wake: None,
            unwritten_state: None,
            snapshotting: false,
            unacknowledged_resignations: 0,
            is_stopping: false,
            following: Following::default(),
            watch,
        }
    }

    /// The actor as a supervisor's child, on `host`.
    pub fn child(spec: QuorumSpec, quorum: &Quorum, host: Host) -> Child {
        let handle = quorum.actor().clone();
        let quorum = quorum.clone();
        let make = move |watch| Self::new(spec.clone(), quorum.clone(), watch);
        Child::on("quorum", move || host.clone(), crate::MAILBOX, &handle, make)
    }

    /// The wall-clock time, for timestamps of records. The Raft state machine uses the monotonic clock.
    pub(super) fn now(&self) -> Millis {
        self.spec.clock.now()
    }

    /// Repairs and opens the files of the metadata log, and builds the Raft state machine from
    /// their contents.
    fn open(&mut self) -> Result<(), Error> {
        // The end of the committed records that damage has destroyed; offset 0 if there are none.
        let lost_end = self.repair_files()?;
        let spec = &self.spec;
        let now = spec.clock.now();
        let (mut store, opened) = Store::open(
            Arc::clone(&spec.files),
            &spec.log_dir,
            Arc::clone(&spec.cache),
            spec.store.clone(),
            now,
        )?;
        // The stored election state, the log's offsets and epochs, and the history of its voters.
        let Opened { state, mut shape, history } = opened;
        // A static quorum has its voters in the configuration, and not in the log.
        let history = history.with_fixed(spec.fixed_voters.clone().unwrap_or_default());
        let voters = history.voters();

        // Only controllers have endpoints. They note an edit of the configured voters.
        let is_controller = !spec.endpoints.is_empty();
        let has_other_majorities =
            is_controller && !configured::check_voter_change(&store, state, &history)?;

        // A sole voter that has lost nothing becomes leader without fetching, and can skip this
        // sync.
        let leads_at_once = voters.is_only(spec.me) && lost_end.offset == 0;
        if !leads_at_once {
            // Sync the log as it was found. A voter's fetch position promises the leader that the
            // log before it is on disk. Also, this node treats only synced records as committed, so
            // without the sync its subscribers would wait until the next record causes one.
            shape.synced = store.flush(now)?;
        }

        // A controller that has voted with an empty log keeps the mark that it had then, or none.
        let is_new = shape.end == 0 && state.voted.is_none();
        let has_lost_records = lost_end.offset > 0 || store.ledger().noted_commit > shape.end;
        // After such an edit of the voters, a majority of them may lack committed records too.
        let may_lack_records = is_new || has_lost_records || has_other_majorities;
        if is_controller && !voters.is_only(spec.me) && may_lack_records {
            incomplete_mark::set(&*spec.files, store.dir())?;
        }
        let is_incomplete = incomplete_mark::is_set(&*spec.files, store.dir())?;

        let settings = Settings {
            me: spec.me,
            endpoints: spec.endpoints.clone(),
            is_host_guessed: spec.is_host_guessed,
            auto_join: spec.auto_join,
            auto_format: spec.auto_format,
            fetch_timeout_ms: spec.fetch_timeout_ms,
            election_timeout_ms: spec.election_timeout_ms,
            election_backoff_max_ms: spec.election_backoff_max_ms,
            retry_backoff_ms: spec.retry_backoff_ms,
            request_timeout_ms: spec.request_timeout_ms,
        };

        // Share the voters and the log with the handles, which read them without a message.
        self.quorum.0.voters.store(Arc::clone(voters));
        self.quorum.0.view.store(Some(Arc::clone(store.log().view())));
        let monotonic = spec.clock.monotonic();
        let random = Random::new(spec.seed ^ now.cast_unsigned());
        let machine = Machine::new(settings, history, state, shape, random, monotonic)
            .with_lost(lost_end)
            .with_incomplete_log(is_incomplete);
        self.core = Some(Core::new(machine, store, state));
        Ok(())
    }

    /// Stops the actor after an I/O error; its successor reopens the files.
    pub(super) fn fail(&mut self, error: &Error, ctx: &mut Context<Self>) {
        tracing::error!(%error, "the metadata quorum's actor stops after a storage error");
        let epoch = self.quorum.leader_and_epoch().epoch;
        self.quorum.0.leader.store(Arc::new(LeaderAndEpoch { leader_id: None, epoch }));
        self.core = None;
        self.watch.fail();
        ctx.stop();
    }

    /// Opens the files and starts the machine. On a full disk it retries later: the node has sent
    /// no vote or fetch yet, and a restart of the actor would find the disk just as full.
    pub(super) fn begin(&mut self, ctx: &mut Context<Self>) {
        let started = self.open().and_then(|()| {
            self.begin_guarding(ctx);
            self.resubscribe();
            self.try_step(Event::Start, ctx)
        });
        match started {
            Ok(()) => {}
            Err(error) if error.is_shortage() => {
                tracing::warn!(%error, "cannot open the metadata log: out of disk space, file descriptors or memory; retrying");
                self.core = None;
                ctx.run_later(SHORTAGE_RETRY, Self::begin);
            }
            Err(error) => self.fail(&error, ctx),
        }
    }

    /// Passes an event to the Raft state machine and carries out the effects.
    pub(super) fn step(&mut self, event: Event, ctx: &mut Context<Self>) {
        if let Err(error) = self.try_step(event, ctx) {
            self.fail(&error, ctx);
        }
    }

    /// Like [`Self::step`], but returns a storage error instead of stopping the actor.
    fn try_step(&mut self, event: Event, ctx: &mut Context<Self>) -> Result<(), Error> {
        self.run_machine(ctx, |machine, now| ((), machine.step(event, now)))?;
        Ok(())
    }

    /// Lets the Raft state machine answer another node's request. Its effects are carried out before the answer is
    /// returned; no answer if the log is closed or fails.
    pub(super) fn query<T>(
        &mut self,
        ctx: &mut Context<Self>,
        query: impl FnOnce(&mut Machine, Millis) -> (T, Vec<Effect>),
    ) -> Option<T> {
        match self.run_machine(ctx, query) {
            Ok(answer) => answer,
            Err(error) => {
                self.fail(&error, ctx);
                None
            }
        }
    }

    /// Calls `change` on the machine, carries out the effects, and publishes the new state. Returns
    /// the answer of `change`, or `None` if the files are closed before or after it.
    fn run_machine<T>(
        &mut self,
        ctx: &mut Context<Self>,
        change: impl FnOnce(&mut Machine, Millis) -> (T, Vec<Effect>),
    ) -> Result<Option<T>, Error> {
        let now = self.now();
        let Some(core) = self.core.as_mut() else { return Ok(None) };
        let (answer, effects) = change(&mut core.machine, self.spec.clock.monotonic());
        self.publish_voters();
        for effect in effects {
            self.perform(effect, now, ctx)?;
        }

        // The files are closed if a vote could not be written, or if a snapshot was discarded.
        let Some(core) = &self.core else { return Ok(None) };
        self.quorum.publish_lineage(&core.store.ledger().lineage);
        self.quorum.publish_role(&core.machine, self.spec.clock.monotonic());
        self.schedule_tick(ctx);
        Ok(Some(answer))
    }

    /// Carries out one effect of the Raft state machine. `now` is the wall-clock time, for the
    /// timestamps of records. A `ticket` identifies the request that waits for an answer.
    fn perform(
        &mut self,
        effect: Effect,
        now: Millis,
        ctx: &mut Context<Self>,
    ) -> Result<(), Error> {
        let Some(core) = self.core.as_mut() else { return Ok(()) };
        match effect {
            Effect::WriteState(state) => self.write_state(state, ctx)?,
            Effect::LogComplete => core.clear_incomplete_mark(),
            Effect::AppendLeaderChange { epoch, first, granting, bootstrap } => {
                core.append_leader_change(epoch, first, &granting, bootstrap, now);
                self.flush_soon(ctx);
            }
            Effect::AppendVoters { epoch, first, version } => {
                core.append_voters(epoch, first, version, now);
                self.flush_soon(ctx);
            }
            Effect::Append { epoch, first, .. } => {
                core.append_proposal(epoch, first, now);
                self.flush_soon(ctx);
            }
            // A proposal is committed or refused. Answer the proposer that waits for it.
            Effect::Committed { ticket, last } => {
                let is_committed = true;
                self.quorum.metrics().settled(ticket, is_committed, self.spec.clock.monotonic());
                core.answer(ticket, Ok(last));
            }
            Effect::Refuse { ticket, code } => {
                let is_committed = false;
                self.quorum.metrics().settled(ticket, is_committed, self.spec.clock.monotonic());
                core.answer(ticket, Err(code));
            }
            // A request to change the voters has its outcome.
            Effect::Changed { ticket, outcome } => {
                if let Some(answer) = core.changes.remove(&ticket) {
                    // The caller may have gone.
                    let _ = answer.send(outcome);
                }
            }
            // These are requests to the active controller, which gets them as a subscriber.
            Effect::VotersDue | Effect::RemovedFromVoters => self.deliver_events(ctx),
            Effect::AskVersions { ticket, voter } => self.ask_versions(ticket, &voter, ctx),
            Effect::TryAddress { ticket, voter } => self.try_address(ticket, voter, ctx),
            Effect::TryOwnAddresses { advertised, stored } => {
                self.try_own_addresses(&advertised, &stored, ctx)
            }
            Effect::Report { to, epoch, report } => self.report(to, epoch, report, ctx),
            Effect::Advance(high_watermark) => {
                // Subscribers get no records until the log has caught up with the leader's once.
                core.is_current |= core.machine.has_caught_up();
                core.store.set_high_watermark(high_watermark);
                self.quorum.0.high_watermark.store(high_watermark, Ordering::Release);
                // A node refuses to follow controllers whose log has another history than its own.
                // A commit shows that it shares the history of its leader, so that refusal ends.
                self.withdraw_objection();
                self.deliver_events(ctx);
            }
            Effect::Publish(leader) => self.publish(leader, ctx),
            Effect::Fetch { from, epoch, position } => self.fetch(from, epoch, position, ctx),
            Effect::FetchSnapshot { from, epoch, snapshot } => {
                self.fetch_snapshot(from, epoch, snapshot_id(snapshot), ctx)?;
            }
            Effect::AppendFetched => self.append_fetched(now, ctx)?,
            Effect::Truncate(to) => self.truncate(to, now, ctx)?,
            Effect::RequestVotes { epoch, last, pre_vote, to } => {
                self.request_votes(epoch, last, pre_vote, &to, ctx);
            }
            Effect::BeginEpoch { epoch, to } => self.begin_epoch(epoch, &to, ctx),
            Effect::EndEpoch { epoch, to } => self.end_epoch(epoch, &to, ctx),
        }
        Ok(())
    }

    /// Announces a new leader or epoch to the handles, the waiting fetches and the subscribers.
    fn publish(&mut self, leader: LeaderAndEpoch, ctx: &mut Context<Self>) {
        let id = leader.leader_id.map_or("none".to_owned(), |id| id.to_string());
        tracing::info!(leader = %id, epoch = leader.epoch, "the metadata quorum's leader or epoch has changed");
        let name = leader.leader_id.map_or("no leader".to_owned(), |id| format!("leader {id}"));
        self.watch.detail(format!("{name} in epoch {}", leader.epoch));
        if leader.leader_id.is_some() {
            self.quorum.metrics().count_leader();
        }

        self.quorum.0.leader.store(Arc::new(leader));
        self.quorum.0.presence.forget();
        if let Some(core) = &mut self.core {
            if leader.leader_id != Some(core.machine.me().id) {
                core.forget_tail();
            }
            core.store.log().view().waiters().wake_all();
        }
        self.deliver_events(ctx);
    }

    /// Publishes the voters if they have changed, and wakes waiting fetches: a voter's fetch is answered sooner than an
    /// observer's.
    fn publish_voters(&self) {
        let Some(core) = &self.core else { return };
        let shared = &self.quorum.0;
        if !Arc::ptr_eq(&shared.voters.load(), core.machine.voters()) {
            shared.voters.store(Arc::clone(core.machine.voters()));
            core.store.log().view().waiters().wake_all();
        }
        let known = core.machine.known_voters();
        if shared.known_voters.load().as_ref().map(Arc::as_ptr) != known.map(Arc::as_ptr) {
            shared.known_voters.store(known.cloned());
        }
    }

    /// Truncates the log at `to`, and syncs it. Reopens the files if a snapshot had to go too.
    fn truncate(&mut self, to: Offset, now: Millis, ctx: &mut Context<Self>) -> Result<(), Error> {
        let Some(core) = self.core.as_mut() else { return Ok(()) };
        let has_deleted_snapshots = core.truncate(to, now)?;
        if has_deleted_snapshots {
            tracing::warn!(
                to,
                "the leader has lost metadata that a local snapshot contains; discarding the snapshot"
            );
            // The voter set came from the discarded snapshot, so reopen the files to read it again.
            self.core = None;
            ctx.run_later(Duration::ZERO, Self::begin);
            return Ok(());
        }
        self.quorum.publish_lineage(&core.store.ledger().lineage);
        self.sync(ctx)
    }

    /// Allocates the next request id.
    pub(super) const fn next_ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket
    }

    /// Sets a timer for the Raft state machine's next deadline. An early tick is harmless.
    fn schedule_tick(&mut self, ctx: &mut Context<Self>) {
        let Some(deadline) = self.core.as_ref().and_then(|core| core.machine.next_wake()) else {
            return;
        };
        if self.wake.as_ref().is_some_and(|(due, _)| *due <= deadline) {
            return;
        }
        if let Some((_, handle)) = self.wake.take() {
            ctx.cancel_future(handle);
        }

        let wait_ms = deadline - self.spec.clock.monotonic();
        let wait = Duration::from_millis(u64::try_from(wait_ms).unwrap_or(0).max(1));
        let handle = ctx.run_later(wait, move |actor, ctx| {
            // Actix may still run a cancelled timer. It would begin a second chain of ticks, which never ends.
            if actor.wake.take_if(|(due, _)| *due == deadline).is_none() {
                return;
            }
            actor.resign_if_stalled(ctx);
            actor.step(Event::Tick, ctx);
        });
        self.wake = Some((deadline, handle));
    }
}

impl Actor for QuorumActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.begin(ctx);
    }
}

impl Handler<Flush> for QuorumActor {
    type Result = ();

    fn handle(&mut self, _: Flush, ctx: &mut Context<Self>) {
        self.flush(ctx);
    }
}

impl Handler<Propose> for QuorumActor {
    type Result = ();

    /// Encodes the proposed records and passes the proposal to the machine, or refuses it at once.
    fn handle(&mut self, propose: Propose, ctx: &mut Context<Self>) {
        let Propose { epoch, first, batches, answer } = propose;
        let encoded: Result<Vec<_>, _> =
            batches.iter().map(|batch| batch::encode_records(batch)).collect();
        let refused = match (&mut self.core, encoded) {
            (None, _) => ErrorCode::NotController,
            // Too many batches wait for the disk. This error makes the controller reload and retry.
            (Some(core), _) if core.is_congested() => ErrorCode::NotController,
            (Some(_), Err(error)) => {
                tracing::error!(%error, "cannot encode a metadata record");
                ErrorCode::UnknownServerError
            }
            (Some(core), Ok(encoded)) => {
                // The ticket links the proposal to its answer, which waits for the commit.
                let count = encoded.iter().map(Vec::len).sum::<usize>();
                self.next_ticket += 1;
                let ticket = self.next_ticket;
                core.propose(ticket, Proposal { encoded, batches }, answer);
                self.quorum.metrics().proposed(ticket, self.spec.clock.monotonic());
                let count = Offset::try_from(count).unwrap_or(0);
                return self.step(Event::Propose { ticket, epoch, first, count }, ctx);
            }
        };
        // The proposer may have gone.
        let _ = answer.send(Err(refused));
    }
}

impl Handler<Subscribed> for QuorumActor {
    type Result = ();

    fn handle(&mut self, _: Subscribed, ctx: &mut Context<Self>) {
        self.resubscribe();
        self.deliver_events(ctx);
    }
}

impl Handler<Resign> for QuorumActor {
    type Result = ();

    fn handle(&mut self, _: Resign, ctx: &mut Context<Self>) {
        self.step(Event::Resign, ctx);
    }
}

impl Handler<Stop> for QuorumActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Context<Self>) {
        let now = self.now();
        self.step(Event::Stop, ctx);
        if let Some(core) = self.core.as_mut()
            && let Err(error) = core.write(now).and_then(|()| core.store.close(now))
        {
            tracing::warn!(%error, "cannot close the metadata log cleanly");
        }

        if self.unacknowledged_resignations == 0 {
            return ctx.stop();
        }
        // The other voters elect a new leader at once if they hear that this node is stopping.
        self.is_stopping = true;
        ctx.run_later(RESIGNATION_TIMEOUT, |_, ctx| ctx.stop());
    }
}
