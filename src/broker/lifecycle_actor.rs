//! Runs the broker's lifecycle: sends the requests that the state machine wants, and passes the responses to it.
//! Decides nothing.
//!
//! If this actor dies, its successor registers again with the same incarnation id. The controller treats that as the
//! same incarnation of the broker, which stays unfenced. If the broker cannot register in time, the process ends, as
//! Kafka's does.

use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, AsyncContext, Context, Handler, SpawnHandle};
use tokio::sync::watch;

use crate::healer_reports::HealerReports;
use crate::lifecycle::{Effect, Event, HeartbeatStatus, Lifecycle, Settings, State};
use crate::publisher_actor::Published;
use vltava_controller::client::ControllerClient;
use vltava_metadata::Image;
use vltava_metadata::topics::TopicsImage;
use vltava_network::transport::Admission;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::log_ends::{self, Report};
use vltava_protocol::types::{Millis, NodeId, Offset, Uuid};
use vltava_protocol::wire::messages::broker_heartbeat::BrokerHeartbeatRequest;
use vltava_protocol::wire::messages::broker_registration::{BrokerRegistrationRequest, Listener};
use vltava_replicas::partition::log_ends::Surveyor;
use vltava_runtime::supervision::DeathWatch;

/// How long registrations may fail without a warning. The session of an earlier process usually ends before.
const QUIET_MS: Millis = 15_000;

/// Finds the cordoned log directories for an image; none if the cluster's metadata version lacks the feature.
pub type CordonedDirs = Arc<dyn Fn(&Image) -> Option<Vec<Uuid>> + Send + Sync>;

/// The actor's configuration and its links to other parts.
#[derive(Clone)]
pub struct LifecycleSpec {
    pub node_id: NodeId,
    /// Intervals and time limits.
    pub settings: Settings,
    /// The epoch of the last registration, if the broker shut down cleanly.
    pub previous_epoch: Option<i64>,
    /// The registration. The actor adds the listeners and the previous epoch.
    pub registration: BrokerRegistrationRequest,
    /// The addresses that clients use at the moment.
    pub listeners: Arc<dyn Fn() -> Vec<Listener> + Send + Sync>,
    /// The active controller.
    pub controller: ControllerClient,
    /// Receives the broker's state and epoch.
    pub state_and_epoch: Arc<watch::Sender<(State, i64)>>,
    /// Tells the broker's listeners how to treat connections. Connections queue from before the broker asks to be
    /// unfenced, because others connect to it from then on. They are served once this broker's own image shows it as
    /// unfenced: a client that got metadata without any broker would forget the only one that it knows.
    pub admission: Arc<watch::Sender<Admission>>,
    /// Receives the reason why the process must end, when the broker cannot register.
    pub lost: watch::Sender<Option<String>>,
    /// The log directories that have failed so far.
    pub failed_dirs: Arc<dyn Fn() -> Vec<Uuid> + Send + Sync>,
    /// Whether the disk of the metadata log hangs. The broker then gets no metadata updates, and asks to be fenced.
    pub metadata_disk_hangs: Arc<dyn Fn() -> bool + Send + Sync>,
    /// The log directories that take no new partitions.
    pub cordoned_dirs: CordonedDirs,
    /// The report for the healer, which is attached to the next heartbeat.
    pub healer: Arc<HealerReports>,
    /// Finds the ends of the logs that have no leader, for the heartbeats.
    pub surveyor: Surveyor,
    pub clock: Clock,
}

/// Starts a controlled shutdown.
pub struct BeginShutdown;

/// The actor that runs the broker's lifecycle.
pub struct LifecycleActor {
    spec: LifecycleSpec,
    machine: Lifecycle,
    /// The timer for the state machine's next tick.
    wake: Option<SpawnHandle>,
    /// Whether the state machine has been told that the partitions are started.
    ready: bool,
    /// The listeners of the latest registration.
    listeners: Vec<Listener>,
    /// Whether the broker has registered again to report its log directories.
    has_reported_dirs: bool,
    /// The error of the last heartbeat, if the controller refused it.
    refusal: Option<ErrorCode>,
    /// The time of the next warning, while registrations fail.
    warn_at: Option<Millis>,
    /// The ends of the logs that have no leader.
    log_ends: Arc<Report>,
    /// The topics in the latest metadata.
    topics: TopicsImage,
    is_surveying: bool,
    watch: DeathWatch,
}

impl LifecycleActor {
    /// An actor whose broker has not started.
    pub fn new(spec: LifecycleSpec, watch: DeathWatch) -> Self {
        let machine = Lifecycle::new(spec.settings, spec.previous_epoch);
        Self {
            spec,
            machine,
            wake: None,
            ready: false,
            listeners: Vec::new(),
            has_reported_dirs: false,
            refusal: None,
            warn_at: None,
            log_ends: Arc::default(),
            topics: TopicsImage::default(),
            is_surveying: false,
            watch,
        }
    }

    /// The broker's state, as last published to the rest of the node.
    fn state(&self) -> State {
        let (state, _) = *self.spec.state_and_epoch.borrow();
        state
    }

    /// Whether the cluster has started to support log directories since the broker registered (KIP-858).
    fn lacks_dirs(&self, image: &Image) -> bool {
        let me = image.cluster.brokers.get(&self.spec.node_id);
        image.features.metadata_version().is_directory_assignment_supported()
            && me.is_some_and(|me| me.epoch == self.machine.epoch() && me.log_dirs.is_empty())
    }

    /// Whether the controllers were recovered from a copy that is older than this broker's registration. A broker that
    /// was unregistered has none, and one that another process has replaced has a later one.
    fn is_forgotten(&self, image: &Image) -> bool {
        let me = image.cluster.brokers.get(&self.spec.node_id);
        let epoch = self.machine.epoch();
        self.refusal == Some(ErrorCode::StaleBrokerEpoch)
            && image.provenance.offset > epoch
            && me.is_some_and(|me| me.epoch < epoch)
    }

    /// Whether another broker is about to stop. The controller lets it stop when all others know its partitions' new
    /// leaders.
    fn is_awaited(&self, image: &Image) -> bool {
        let mut others =
            image.cluster.brokers.values().filter(|broker| broker.id != self.spec.node_id);
        others.any(|broker| broker.in_controlled_shutdown && !broker.fenced)
    }

    /// Raises the listeners' admission level. It never goes down: a listener that has opened stays open.
    fn admit(&self, admission: Admission) {
        self.spec.admission.send_if_modified(|current| {
            let is_more = admission > *current;
            *current = admission.max(*current);
            is_more
        });
    }

    fn step(&mut self, event: Event, ctx: &mut Context<Self>) {
        let effects = self.machine.step(event, self.spec.clock.monotonic());
        for effect in effects {
            self.carry_out(effect, ctx);
        }
    }

    /// Does what the state machine asks for.
    fn carry_out(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        match effect {
            Effect::Register { previous_epoch } => self.register(previous_epoch, ctx),
            Effect::Heartbeat {
                epoch,
                metadata_offset,
                want_fence,
                want_shut_down,
                offline_dirs,
                cordoned_dirs,
            } => {
                // This heartbeat can unfence the broker if the broker is ready and has read its own
                // registration, whose offset in the metadata log is the broker's epoch. Others then
                // connect at once, so the listeners open now and let connections queue.
                if !want_fence && metadata_offset >= epoch {
                    self.admit(Admission::Queue);
                }
                let request = BrokerHeartbeatRequest {
                    broker_id: self.spec.node_id,
                    broker_epoch: epoch,
                    current_metadata_offset: metadata_offset,
                    // A broker whose metadata disk hangs gets no updates, and must not serve.
                    want_fence: want_fence || (self.spec.metadata_disk_hangs)(),
                    want_shut_down,
                    offline_log_dirs: offline_dirs,
                    cordoned_log_dirs: cordoned_dirs,
                    ..Default::default()
                };
                self.heartbeat(request, ctx);
            }
            Effect::Enter(state) => {
                tracing::info!(state = %state.name(), epoch = self.machine.epoch(), "broker");
                self.watch.detail(format!("{state:?} in epoch {}", self.machine.epoch()));
                self.spec.state_and_epoch.send_replace((state, self.machine.epoch()));
            }
            Effect::Fail(code) => {
                // The message makes the node end its process. A restart of only this actor would
                // just wait for the whole registration timeout again.
                self.spec.lost.send_replace(Some(registration_failure_message(code)));
            }
            Effect::WakeAt(time) => self.wake_at(time, ctx),
        }
    }

    fn wake_at(&mut self, time: Millis, ctx: &mut Context<Self>) {
        if let Some(earlier) = self.wake.take() {
            ctx.cancel_future(earlier);
        }
        let delay_ms = (time - self.spec.clock.monotonic()).max(1);
        let delay = Duration::from_millis(delay_ms.unsigned_abs());
        self.wake = Some(ctx.run_later(delay, |actor, ctx| actor.step(Event::Tick, ctx)));
    }

    /// Sends a registration with the current listeners, and passes the answer to the state machine.
    fn register(&mut self, previous_broker_epoch: i64, ctx: &mut Context<Self>) {
        self.listeners = (self.spec.listeners)();
        let request = BrokerRegistrationRequest {
            previous_broker_epoch,
            listeners: self.listeners.clone(),
            ..self.spec.registration.clone()
        };

        let asked = self.spec.controller.send(request);
        ctx.spawn(wrap_future::<_, Self>(asked).map(|answer, actor, ctx| {
            let event = match answer {
                Err(code) => {
                    tracing::debug!(%code, "the registration got no answer");
                    // This warns the operator once if registrations keep failing.
                    actor.note_registration(Some(code));
                    Event::Unanswered
                }
                Ok(response) => {
                    let registered = check_error_code(response.error_code);
                    actor.note_registration(registered.err());
                    Event::Registered(registered.map(|()| response.broker_epoch))
                }
            };
            let is_registered = matches!(event, Event::Registered(Ok(_)));
            actor.step(event, ctx);

            // The broker's epoch is normally published when it enters a state. A broker that has
            // registered again because its heartbeats were refused has a new epoch in the same
            // state, so that is published here.
            if is_registered && actor.refusal.take().is_some() {
                actor.spec.state_and_epoch.send_modify(|(_, epoch)| *epoch = actor.machine.epoch());
            }
            // The listeners may have changed during the request.
            if is_registered && actor.listeners != (actor.spec.listeners)() {
                actor.step(Event::Changed, ctx);
            }
        }));
    }

    /// Warns once if registrations keep failing.
    fn note_registration(&mut self, error: Option<ErrorCode>) {
        let now = self.spec.clock.monotonic();
        let Some(code) = error else {
            self.warn_at = None;
            return;
        };
        let warn_at = *self.warn_at.get_or_insert(now + QUIET_MS);
        if warn_at <= now {
            tracing::warn!(%code, "the broker cannot register with the controller; trying again");
            self.warn_at = Some(Millis::MAX);
        }
    }

    /// Finds out, in the background, where this broker's logs end for the partitions without a
    /// leader. The heartbeats report that, so that the controller can elect the best copy. A new
    /// end makes the next heartbeat leave at once.
    fn survey(&mut self, ctx: &mut Context<Self>) {
        if self.is_surveying {
            return;
        }
        let replicas = self.spec.surveyor.leaderless();
        if replicas.is_empty() {
            self.log_ends = Arc::default();
            return;
        }

        self.is_surveying = true;
        let surveyor = self.spec.surveyor.clone();
        // Logs that are unchanged since the last report are not asked again.
        let last_report = self.log_ends.clone();
        let topics = self.topics.clone();
        let surveying = async move { surveyor.survey(&replicas, &last_report).await };
        ctx.spawn(wrap_future::<_, Self>(surveying).map(
            move |(report, is_complete), actor, ctx| {
                actor.is_surveying = false;
                let has_changed =
                    report.iter().any(|(id, entry)| actor.log_ends.get(id) != Some(entry));
                actor.log_ends = Arc::new(report);
                if has_changed {
                    actor.step(Event::Surveyed, ctx);
                }
                // Go on if time ran out before all logs were asked, or the metadata has changed
                // meanwhile.
                if !is_complete || !topics.is_same(&actor.topics) {
                    actor.survey(ctx);
                }
            },
        ));
    }

    /// Whether the set of replicas without a leader may have changed from the topics `before` to
    /// `now`. This check is cheap, while a survey looks at all replicas.
    pub(crate) fn may_need_survey(&self, before: &TopicsImage, now: &TopicsImage) -> bool {
        if !self.log_ends.is_empty() && !now.is_same(before) {
            return true;
        }
        now.differing_from(before).flat_map(|topic| topic.partitions.iter()).any(
            |(_, partition)| {
                partition.leader().is_none() && partition.is_replica(self.spec.node_id)
            },
        )
    }

    /// Sends a heartbeat, and passes the answer to the state machine. Two reports go with it in
    /// tagged fields: one for the healer, which rebalances replicas, and the ends of the logs
    /// without a leader, for elections.
    fn heartbeat(&self, mut request: BrokerHeartbeatRequest, ctx: &mut Context<Self>) {
        self.spec.healer.attach_report(&mut request.unknown_tags);
        log_ends::attach(&mut request.unknown_tags, &self.log_ends);
        let timeout =
            Duration::from_millis(self.spec.settings.heartbeat_timeout_ms().unsigned_abs());
        let asked = tokio::time::timeout(timeout, self.spec.controller.send(request));

        ctx.spawn(wrap_future::<_, Self>(asked).map(|answer, actor, ctx| {
            let event = match answer {
                // A timeout, or no controller could be reached.
                Err(_) | Ok(Err(_)) => Event::Unanswered,
                Ok(Ok(response)) => {
                    Event::Heard(check_error_code(response.error_code).map(|()| HeartbeatStatus {
                        caught_up: response.is_caught_up,
                        fenced: response.is_fenced,
                        should_shut_down: response.should_shut_down,
                    }))
                }
            };
            if let Event::Heard(status) = &event {
                // This warns the operator once if the controller refuses the heartbeats.
                actor.note_refusal(status.err());
            }
            // While there are logs without a leader, look at them again after each heartbeat: a
            // disk may have recovered or failed.
            if !actor.log_ends.is_empty() {
                actor.survey(ctx);
            }
            actor.step(event, ctx);
        }));
    }

    /// Tells the operator once that the controller refuses the heartbeats: a broker that was unregistered while it runs
    /// stays out of the cluster until it starts again, as in Kafka.
    fn note_refusal(&mut self, refusal: Option<ErrorCode>) {
        if let Some(code) = refusal
            && refusal != self.refusal
        {
            tracing::warn!(
                %code,
                "the controller refuses this broker's heartbeats; a restart registers it again, unless its /readyz \
                 reports another history (docs/recovery.md)"
            );
        }
        self.refusal = refusal;
    }
}

/// The operator's error message for a broker that could not register.
fn registration_failure_message(code: Option<ErrorCode>) -> String {
    let why = match code {
        Some(code) => format!("{code}: {}", code.message()),
        None => "no controller has answered".to_owned(),
    };
    format!("the broker could not register within initial.broker.registration.timeout.ms: {why}")
}

fn check_error_code(code: i16) -> Result<(), ErrorCode> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(code) => Err(code),
        None => Err(ErrorCode::UnknownServerError),
    }
}

impl Actor for LifecycleActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.step(Event::Start, ctx);
        let failed = (self.spec.failed_dirs)();
        if !failed.is_empty() {
            self.step(Event::DirsFailed(failed), ctx);
        }
    }
}

impl Handler<Published> for LifecycleActor {
    type Result = ();

    /// Handles a published metadata image, which this node's partitions have already applied. It
    /// tells the state machine what the image changes for the broker, and lets clients in once the
    /// broker is unfenced.
    fn handle(&mut self, published: Published, ctx: &mut Self::Context) {
        // Dynamic settings take effect before the image that contains them is published, so the
        // cordoned directories are up to date here.
        self.step(Event::DirsCordoned((self.spec.cordoned_dirs)(&published.image)), ctx);

        // Register again in three cases: the cluster has begun to support log directories since the
        // registration (only once), the controllers were recovered from a copy that lacks the
        // registration, or the listeners have changed.
        let must_report_dirs = !self.has_reported_dirs && self.lacks_dirs(&published.image);
        if must_report_dirs
            || self.is_forgotten(&published.image)
            || self.listeners != (self.spec.listeners)()
        {
            self.has_reported_dirs |= must_report_dirs;
            self.step(Event::Changed, ctx);
        }

        // Tell whether another broker is stopping, and waits for this one to report its offset.
        self.step(Event::Awaited(self.is_awaited(&published.image)), ctx);
        // Serve clients once the broker's own metadata shows it as unfenced.
        let me = published.image.cluster.brokers.get(&self.spec.node_id);
        if me.is_some_and(|me| me.epoch == self.machine.epoch() && !me.fenced) {
            self.admit(Admission::Serve);
        }

        // Report the ends of the logs without a leader, if the set of these may have changed.
        // Before the broker is running, always look: the replicas start with the image that has the
        // registration, in which no topic need have changed.
        let topics_before = std::mem::replace(&mut self.topics, published.image.topics.clone());
        if self.may_need_survey(&topics_before, &self.topics) || self.state() != State::Running {
            self.survey(ctx);
        }

        let offset: Offset = published.image.provenance.offset;
        self.step(Event::Published(offset), ctx);
        // After the first image the partitions have started, so the broker may be unfenced. Closed
        // logs open only at their first request.
        if !self.ready {
            self.ready = true;
            self.step(Event::Ready, ctx);
        }
    }
}

/// A log directory has failed.
pub struct DirsFailed;

vltava_runtime::without_reply!(BeginShutdown, DirsFailed);

impl Handler<DirsFailed> for LifecycleActor {
    type Result = ();

    fn handle(&mut self, _: DirsFailed, ctx: &mut Self::Context) {
        self.step(Event::DirsFailed((self.spec.failed_dirs)()), ctx);
    }
}

impl Handler<BeginShutdown> for LifecycleActor {
    type Result = ();

    fn handle(&mut self, _: BeginShutdown, ctx: &mut Self::Context) {
        self.step(Event::Stop { controlled: true }, ctx);
    }
}

vltava_runtime::stops_at_once!(LifecycleActor);
