//! The lifecycle of a broker in the cluster (KIP-631): it registers, catches up with the metadata, is unfenced, and
//! sends heartbeats; before it stops it asks the controller to move its leaderships. Pure: takes events and the time,
//! returns effects.
//!
//! One request is under way at a time. A heartbeat leaves at the regular interval, and at once when it can change
//! something: the metadata shows the registration, the partitions are ready, a directory has failed, or the broker
//! wants to stop.

use vltava_protocol::backoff::Backoff;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset, Uuid};

/// The backoff after the first refusal. It doubles with every further failure, for heartbeats up to their interval.
const BACKOFF_MS: Millis = 100;
/// The longest backoff between registrations. After a crash of the whole cluster the controller refuses them for a
/// while.
const REGISTRATION_BACKOFF_MAX_MS: Millis = 1_000;
/// The backoff after a request without a response: while a cluster starts, the controller appears a moment later.
const UNANSWERED_BACKOFF_MS: Millis = 5;
/// The delay before the first check whether the leaderships have moved. It doubles up to the heartbeat interval.
const SHUTDOWN_RETRY_MS: Millis = 20;

/// The state of a broker. Kafka's `BrokerState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Not started.
    NotRunning,
    /// Registering, then catching up with the metadata.
    Starting,
    /// Caught up, and still fenced.
    Recovery,
    /// Unfenced: clients may connect.
    Running,
    /// Waits for the controller to move its leaderships.
    PendingControlledShutdown,
    /// The broker may stop now.
    ShuttingDown,
}

impl State {
    /// Kafka's name of the state.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::NotRunning => "NOT_RUNNING",
            Self::Starting => "STARTING",
            Self::Recovery => "RECOVERY",
            Self::Running => "RUNNING",
            Self::PendingControlledShutdown => "PENDING_CONTROLLED_SHUTDOWN",
            Self::ShuttingDown => "SHUTTING_DOWN",
        }
    }

    /// The number in Kafka's metric `BrokerState`.
    pub const fn number(self) -> u8 {
        match self {
            Self::NotRunning => 0,
            Self::Starting => 1,
            Self::Recovery => 2,
            Self::Running => 3,
            Self::PendingControlledShutdown => 6,
            Self::ShuttingDown => 7,
        }
    }
}

/// The controller's response to a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatStatus {
    /// Whether the broker's metadata includes its own registration.
    pub caught_up: bool,
    /// Whether the broker is fenced, so that no client is sent to it.
    pub fenced: bool,
    /// Whether the broker may stop.
    pub should_shut_down: bool,
}

/// An input of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The start: the first event, sent once.
    Start,
    /// The registration was accepted with this epoch, or refused.
    Registered(Result<i64, ErrorCode>),
    /// The heartbeat was accepted, or refused.
    Heard(Result<HeartbeatStatus, ErrorCode>),
    /// The current request got no response.
    Unanswered,
    /// The metadata up to this offset is published.
    Published(Offset),
    /// Whether another broker cannot stop until this one has reported its metadata offset.
    Awaited(bool),
    /// The partitions of this broker are started, so it may be unfenced.
    Ready,
    /// All log directories that have failed so far.
    DirsFailed(Vec<Uuid>),
    /// The log directories that take no new partitions (KIP-1066); none if the cluster's metadata version lacks the
    /// feature.
    DirsCordoned(Option<Vec<Uuid>>),
    /// The report on the logs of partitions without a leader has changed, and elections wait for it.
    Surveyed,
    /// The content of the registration has changed, so it must be sent again.
    Changed,
    /// The broker wants to stop.
    Stop {
        /// Whether to wait until the leaderships have moved (`controlled.shutdown.enable`).
        controlled: bool,
    },
    /// Time has passed, so the next request or a deadline may be due.
    Tick,
}

/// An output of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a registration.
    Register {
        /// The epoch of the previous registration; −1 if unknown.
        previous_epoch: i64,
    },
    /// Send a heartbeat.
    Heartbeat {
        /// The broker's epoch.
        epoch: i64,
        /// The offset up to which the metadata is published; −1 for nothing.
        metadata_offset: Offset,
        /// Whether the broker is not ready.
        want_fence: bool,
        /// Whether it wants to stop.
        want_shut_down: bool,
        /// Directories that have failed.
        offline_dirs: Vec<Uuid>,
        /// Directories that take no new partitions; none leaves the controller's knowledge as it is.
        cordoned_dirs: Option<Vec<Uuid>>,
    },
    /// The broker has entered this state.
    Enter(State),
    /// The broker could not register in time: end the process.
    Fail(Option<ErrorCode>),
    /// Send a tick at this time, unless another event comes first.
    WakeAt(Millis),
}

/// The settings, which stay the same while the broker runs.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Millis,
    /// `broker.session.timeout.ms`.
    pub session_timeout_ms: Millis,
    /// `initial.broker.registration.timeout.ms`.
    pub registration_timeout_ms: Millis,
}

impl Settings {
    /// The time limit of a heartbeat's response. The controller has counted the heartbeat long before it responds, and
    /// the next heartbeat still falls within the session (KAFKA-14392).
    pub(crate) const fn heartbeat_timeout_ms(&self) -> Millis {
        self.session_timeout_ms / 2
    }
}

/// The state machine of the broker's lifecycle.
#[derive(Clone, Debug)]
#[doc(alias = "BrokerLifecycleManager")]
pub struct Lifecycle {
    settings: Settings,
    state: State,
    /// The broker epoch of this registration; until that is accepted, of the previous one.
    epoch: i64,
    /// Whether the controller has accepted the registration of this incarnation.
    registered: bool,
    /// Whether the partitions are started. Until then heartbeats ask for fencing.
    ready: bool,
    /// The offset up to which the metadata is published here; −1 for nothing.
    published_offset: Offset,
    offline_dirs: Vec<Uuid>,
    cordoned_dirs: Option<Vec<Uuid>>,
    /// The time at which an unregistered broker gives up.
    registration_deadline: Millis,
    /// The number of consecutive failures. Each doubles the backoff.
    failures: u32,
    /// Whether a request is under way. An event tells its outcome.
    in_flight: bool,
    /// Whether the controller should learn of a change at once.
    must_send_now: bool,
    /// Whether another broker waits for this one's next heartbeat.
    is_awaited: bool,
    /// How often the controller has answered that the broker may not stop yet.
    stops_refused: u32,
    /// When the broker stops without the controller's permission, unless the controller answers before.
    stop_without_permission_at: Millis,
    /// The time of the next request.
    next_request_at: Millis,
    last_error: Option<ErrorCode>,
}

impl Lifecycle {
    /// A broker that has not started. `previous_epoch` is the epoch of its last registration, if it shut down cleanly.
    pub(crate) const fn new(settings: Settings, previous_epoch: Option<i64>) -> Self {
        let epoch = match previous_epoch {
            Some(epoch) => epoch,
            None => -1,
        };
        Self {
            settings,
            state: State::NotRunning,
            epoch,
            registered: false,
            ready: false,
            published_offset: -1,
            offline_dirs: Vec::new(),
            cordoned_dirs: None,
            registration_deadline: Millis::MAX,
            failures: 0,
            in_flight: false,
            must_send_now: false,
            is_awaited: false,
            stops_refused: 0,
            stop_without_permission_at: Millis::MAX,
            next_request_at: 0,
            last_error: None,
        }
    }

    /// The epoch of this registration; −1 before the first.
    pub(crate) const fn epoch(&self) -> i64 {
        if self.registered { self.epoch } else { -1 }
    }

    /// Handles one event, and returns what the actor shall do. An event that sets `must_send_now`
    /// makes the next request leave at once.
    pub(crate) fn step(&mut self, event: Event, now: Millis) -> Vec<Effect> {
        let mut effects = Vec::new();
        match event {
            Event::Start => {
                // The broker gives up if it is not registered by then.
                self.registration_deadline =
                    now.saturating_add(self.settings.registration_timeout_ms);
                self.enter(State::Starting, &mut effects);
                self.must_send_now = true;
            }
            Event::Registered(Ok(epoch)) => self.on_registered(epoch, now),
            // The controller has answered a heartbeat.
            Event::Heard(Ok(status)) => self.on_heartbeat_response(status, now, &mut effects),
            Event::Registered(Err(code)) | Event::Heard(Err(code)) => {
                // Before it has read the metadata, a broker cannot know that the controllers which
                // registered it had another history, and have been recovered since.
                if self.state == State::Starting && code == ErrorCode::StaleBrokerEpoch {
                    self.registered = false;
                }
                self.on_failure(Some(code), now)
            }
            Event::Unanswered => self.on_failure(None, now),
            // This node has published the metadata log up to `offset`.
            Event::Published(offset) => self.publish(offset),
            // Another broker cannot stop until this one has reported its metadata offset. While
            // that holds, each newly published offset is reported at once.
            Event::Awaited(is_awaited) => self.is_awaited = is_awaited,
            // The partitions have started, so the broker may be unfenced.
            Event::Ready => {
                if !self.ready {
                    self.must_send_now = true;
                }
                self.ready = true;
            }
            Event::DirsFailed(dirs) => {
                self.offline_dirs = dirs;
                self.must_send_now = true;
            }
            Event::DirsCordoned(dirs) => {
                // Cordoned directories are reported only once the metadata has this registration.
                self.must_send_now |= self.sees_own_registration() && dirs != self.cordoned_dirs;
                self.cordoned_dirs = dirs;
            }
            // The report on where the logs of partitions without a leader end has changed.
            // Elections wait for it.
            Event::Surveyed => self.must_send_now |= self.registered,
            Event::Changed => {
                // The content of the registration has changed, so register again.
                self.registered = false;
                self.must_send_now = true;
            }
            Event::Stop { controlled } => self.stop(controlled, now, &mut effects),
            Event::Tick => {}
        }

        self.advance(now, &mut effects);
        effects
    }

    fn enter(&mut self, state: State, effects: &mut Vec<Effect>) {
        self.state = state;
        effects.push(Effect::Enter(state));
    }

    fn on_registered(&mut self, epoch: i64, now: Millis) {
        self.in_flight = false;
        self.failures = 0;
        self.registered = true;
        self.epoch = epoch;
        self.registration_deadline = Millis::MAX;
        self.next_request_at = now + self.settings.heartbeat_interval_ms;
        self.must_send_now |= self.published_offset >= epoch;
    }

    /// Whether the published metadata includes this registration, and so all earlier decisions.
    const fn sees_own_registration(&self) -> bool {
        self.registered && self.published_offset >= self.epoch
    }

    /// Records the published metadata offset. A heartbeat is sent at once when the metadata first includes the
    /// registration, and later only while another broker waits for it.
    fn publish(&mut self, offset: Offset) {
        let shows_me = self.published_offset < self.epoch && offset >= self.epoch;
        let is_awaited = self.is_awaited && offset > self.published_offset;
        self.must_send_now |= self.registered && (shows_me || is_awaited);
        self.published_offset = self.published_offset.max(offset);
    }

    /// Moves the broker on to the next state if the controller's response allows it.
    fn on_heartbeat_response(
        &mut self,
        status: HeartbeatStatus,
        now: Millis,
        effects: &mut Vec<Effect>,
    ) {
        self.in_flight = false;
        self.failures = 0;
        self.next_request_at = now + self.settings.heartbeat_interval_ms;

        if self.state == State::Starting && status.caught_up {
            self.enter(State::Recovery, effects);
        }
        if self.state == State::Recovery && !status.fenced {
            self.enter(State::Running, effects);
        }

        // If `must_send_now` is set, this heartbeat was sent before the broker asked to stop, so
        // its response says nothing about that.
        if self.state == State::PendingControlledShutdown && !self.must_send_now {
            // The controller still answers, so the broker goes on waiting for its permission.
            self.stop_without_permission_at = now + self.settings.heartbeat_timeout_ms();
            if status.should_shut_down {
                self.enter(State::ShuttingDown, effects);
            } else {
                // The broker may not stop yet. Ask again soon, and then at growing intervals.
                let backoff = Backoff::new(SHUTDOWN_RETRY_MS, self.settings.heartbeat_interval_ms);
                self.next_request_at = now + backoff.after(self.stops_refused).delay_ms();
                self.stops_refused += 1;
            }
        }
    }

    /// Backs off after a request was refused with `code`, or got no response.
    fn on_failure(&mut self, code: Option<ErrorCode>, now: Millis) {
        self.in_flight = false;
        self.last_error = code;
        let first = if code.is_some() { BACKOFF_MS } else { UNANSWERED_BACKOFF_MS };
        // Cap the backoff at the heartbeat interval: even unanswered heartbeats may keep the session alive.
        let longest = if self.registered {
            self.settings.heartbeat_interval_ms
        } else {
            REGISTRATION_BACKOFF_MAX_MS
        };
        self.next_request_at = now + Backoff::new(first, longest).after(self.failures).delay_ms();
        self.failures += 1;
        self.must_send_now = false;
    }

    /// Begins the shutdown. Only a running broker asks the controller first.
    fn stop(&mut self, controlled: bool, now: Millis, effects: &mut Vec<Effect>) {
        match self.state {
            State::Running if controlled => {
                self.enter(State::PendingControlledShutdown, effects);
                self.stop_without_permission_at = now + self.settings.heartbeat_timeout_ms();
                self.must_send_now = true;
            }
            State::PendingControlledShutdown if controlled => {}
            State::ShuttingDown => {}
            _ => self.enter(State::ShuttingDown, effects),
        }
    }

    /// Ends the broker if a deadline has passed. Otherwise sends the request that is due, unless
    /// another one is under way, or sets the timer for it.
    fn advance(&mut self, now: Millis, effects: &mut Vec<Effect>) {
        if matches!(self.state, State::NotRunning | State::ShuttingDown) {
            return;
        }
        // The operator must notice that the broker cannot register. Kafka ends the process as well.
        if !self.registered && now >= self.registration_deadline {
            let error = self.last_error;
            self.enter(State::ShuttingDown, effects);
            effects.push(Effect::Fail(error));
            return;
        }
        // The controller has stopped answering, so stop without its permission. When a whole
        // cluster stops, nobody is left to take the last leaderships.
        if self.state == State::PendingControlledShutdown && now >= self.stop_without_permission_at
        {
            self.enter(State::ShuttingDown, effects);
            return;
        }

        if self.in_flight {
            return;
        }
        let is_urgent = std::mem::take(&mut self.must_send_now);
        if !is_urgent && now < self.next_request_at {
            let wake_at = self
                .next_request_at
                .min(self.registration_deadline)
                .min(self.stop_without_permission_at);
            effects.push(Effect::WakeAt(wake_at));
            return;
        }

        self.in_flight = true;
        if !self.registered {
            effects.push(Effect::Register { previous_epoch: self.epoch });
            return;
        }
        // Report no cordoned directories before the metadata has the registration: they may be
        // stale.
        let cordoned_dirs =
            if self.sees_own_registration() { self.cordoned_dirs.clone() } else { None };
        effects.push(Effect::Heartbeat {
            epoch: self.epoch,
            metadata_offset: self.published_offset,
            want_fence: !self.ready,
            want_shut_down: self.state == State::PendingControlledShutdown,
            offline_dirs: self.offline_dirs.clone(),
            cordoned_dirs,
        });
    }
}
