//! Applies quotas to requests: records the cost, mutes the client, and sets `throttle_time_ms` in the response.
//!
//! The response is sent at once, and then nothing is read from the connection for the throttle time (KIP-219). A
//! request without any quota costs one atomic load.
//!
//! ```text
//! quota                cost                                  recorded                      the client is muted
//! Produce              bytes of the request                  before batches are checked    at once
//! Fetch                bytes of records sent                 when the records are found    at its next fetch
//! Request              thread time, in percent               when the response is ready    at once; for Fetch as above
//! ControllerMutation   partitions created and deleted        by the controller             with the response
//! ```
//!
//! The cost of a fetch is known only when its records are found. Kafka then discards them if the client is over its
//! quota. Here they are sent, and the next fetch gets an empty response instead. `throttle_time_ms` is the longest of
//! all throttle times. Clients that know KIP-219 wait by themselves; the mute is for all others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::context::{Call, Context, Session};
use vltava_protocol::types::Millis;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::message::{Message, Request};
use vltava_quotas::{Client, Kind, Mutations};

/// The thread time of one request.
#[derive(Debug)]
pub(crate) struct Meter {
    /// The time of all finished polls, in ns.
    spent_ns: AtomicU64,
    /// The start of the current poll; none while the request waits.
    entered: Mutex<Option<Instant>>,
}

impl Default for Meter {
    /// A meter that is already running.
    fn default() -> Self {
        Self { spent_ns: AtomicU64::new(0), entered: Mutex::new(Some(Instant::now())) }
    }
}

impl Meter {
    /// Starts measuring: a thread begins to work on the request.
    pub(super) fn enter(&self) {
        *self.entered.lock() = Some(Instant::now());
    }

    /// Stops measuring: the thread is done, or the request waits.
    pub(super) fn leave(&self) {
        if let Some(entered) = self.entered.lock().take() {
            self.add(entered.elapsed());
        }
    }

    /// Adds the time that a thread has worked on the request.
    pub(super) fn add(&self, spent: Duration) {
        self.spent_ns.fetch_add(u64::try_from(spent.as_nanos()).unwrap_or(0), Ordering::Relaxed);
    }

    /// The time so far as a percentage of one second.
    pub(super) fn percent(&self) -> f64 {
        // One second of one thread is 10⁹ ns and 100 percent.
        let current_poll = self.entered.lock().map_or(Duration::ZERO, |entered| entered.elapsed());
        (self.spent_ns.load(Ordering::Relaxed) as f64 + current_poll.as_nanos() as f64) / 1e7
    }
}

impl Call {
    /// The client's identity for quota look-ups.
    pub(crate) fn quota_client(&self) -> Client<'_> {
        Client::new(self.session.principal(), self.client_id.as_deref())
    }

    /// Records a cost, and mutes the client if it is over its quota. Returns the throttle time in ms.
    pub(crate) fn charge(&self, kind: Kind, value: f64) -> Millis {
        if !self.context.quotas.enabled(kind) {
            return 0;
        }
        let now = self.context.clock.monotonic();
        let throttle_ms = self.context.quotas.record(kind, self.quota_client(), value, now);
        self.mute(kind, throttle_ms);
        throttle_ms
    }

    /// Records the thread time so far, like [`Call::charge`].
    pub(crate) fn charge_time(&self) -> Millis {
        self.meter.as_ref().map_or(0, |meter| self.charge(Kind::Request, meter.percent()))
    }

    /// Mutes the client.
    pub(crate) fn mute(&self, kind: Kind, throttle_ms: Millis) {
        mute(&self.context, &self.session, self.quota_client(), kind, throttle_ms);
    }

    /// The quota on partitions that the request may create or delete; none if there is no quota, or if another node
    /// checks it. From the API version `strict_since` on, requests over the quota are refused instead of delayed.
    pub(crate) fn mutations(&self, strict_since: i16) -> Option<Arc<Mutations>> {
        let now = self.context.clock.monotonic();
        self.context.quotas.mutations(self.quota_client(), self.version >= strict_since, now)
    }

    /// Mutes the client for the partitions it has created and deleted, and sets `response_ms`, the throttle time of the
    /// response. A remote controller may have put its own throttle time there already.
    pub(crate) fn charge_mutations(&self, mutations: Option<&Mutations>, response_ms: &mut i32) {
        // A remote controller tracks the same client's quota separately: the longer throttle time applies.
        let local_ms =
            mutations.map_or(0, |mutations| mutations.throttle_ms(self.context.clock.monotonic()));
        let throttle_ms = local_ms.max(Millis::from(*response_ms));
        self.mute(Kind::ControllerMutation, throttle_ms);
        *response_ms = i32::try_from(throttle_ms).unwrap_or(i32::MAX);
    }
}

/// Mutes a client for `throttle_ms`, if that is positive, and counts the time in the metrics.
fn mute(context: &Context, session: &Session, client: Client<'_>, kind: Kind, throttle_ms: Millis) {
    let Ok(time_ms @ 1..) = u64::try_from(throttle_ms) else { return };
    context.quotas.throttled(kind, client, throttle_ms, context.clock.monotonic());
    if let Some(usage) = session.usage.get() {
        usage.add_throttle_time(time_ms);
    }
    session.mute.hold(Duration::from_millis(time_ms));
}

/// Charges the thread time of a request once its response is ready.
pub(super) struct TimeCharge {
    context: Arc<Context>,
    session: Arc<Session>,
    client_id: Option<Arc<str>>,
    meter: Arc<Meter>,
}

impl TimeCharge {
    /// Creates the charge for a request; none without a quota on thread time, and for requests between nodes.
    pub(super) fn new<R: Request>(call: &Call) -> Option<Self> {
        let meter = call.meter.clone()?;
        // As in Kafka, nodes have no quotas between each other: throttling would stop the metadata quorum.
        let among_nodes = R::KEY.is_cluster_action()
            || (call.session.kind == ListenerKind::Controller && !R::KEY.is_forwardable());
        if among_nodes {
            return None;
        }
        Some(Self {
            context: call.context.clone(),
            session: call.session.clone(),
            client_id: call.client_id.clone(),
            meter,
        })
    }

    /// Charges the time, mutes the client if it is over its quota, and sets the throttle time in the response.
    pub(super) fn apply(self, response: &mut impl Message) {
        let client = Client::new(self.session.principal(), self.client_id.as_deref());
        let now = self.context.clock.monotonic();
        let throttle_ms =
            self.context.quotas.record(Kind::Request, client, self.meter.percent(), now);
        mute(&self.context, &self.session, client, Kind::Request, throttle_ms);
        if let Some(response_ms) = response.throttle_time_ms() {
            *response_ms = (*response_ms).max(i32::try_from(throttle_ms).unwrap_or(i32::MAX));
        }
    }
}
