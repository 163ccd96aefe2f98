//! Quotas of clients (KIP-13, KIP-55, KIP-124, KIP-219, KIP-599, KIP-612): records their usage, and calculates throttle
//! times.
//!
//! The time is passed in, and nothing waits here: the caller gets a throttle time and mutes the client. If no quota of
//! a kind is set, the check costs one atomic load. The limits come from the image's `ClientQuotaRecord`s.
//!
//! # Reading order
//!
//! [`keys`] (the names of quotas), `limits` (the quota of a client), `sensors` (one token bucket for each client), then
//! this file, which combines them. `mutations` is the only quota that can refuse requests.
//! `rate`, `average` and `series` are for metrics only.
//!
//! ```text
//! record(kind, client, value, now)
//!   limits.find(kind, client) ─► Quota: whose use is measured together, and the limit
//!   sensors.get(quota)        ─► Sensor: a bucket and a rate
//!   bucket.spend(value)       ─► tokens left; below 0 is a debt, and the time to pay it is the throttle time
//! ```
//!
//! # Invariants
//!
//! - A request is executed first and charged afterwards: quotas delay clients and do not refuse them. Only new
//!   connections, strict creations and deletions of partitions, and records while producers are stopped, are refused.
//! - A client gains nothing by changing its client id: beyond a limit, invented ids share one sensor.
//! - A client's throttle time is predictable, however far the client is over its quota.
//!
//! # Different from Kafka
//!
//! Kafka compares a rate over sliding windows with the quota; here it is a
//! [`vltava_protocol::bucket`]. As in Kafka, each broker applies the quota by itself.

mod average;
pub mod keys;
mod limits;
mod mutations;
mod rate;
mod sensors;
mod series;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use arc_swap::ArcSwap;

use limits::Limits;
pub use limits::SharedLimits;
pub use mutations::{Mutations, Permits};
use rate::Shape;
use sensors::Sensors;
use vltava_metadata::quotas::ClientQuotasImage;
use vltava_protocol::bucket::Fill;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::Millis;

/// The kinds of client quotas, each with its own key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `producer_byte_rate`.
    Produce,
    /// `consumer_byte_rate`.
    Fetch,
    /// `request_percentage`: the time of one thread.
    Request,
    /// `controller_mutation_rate`: partitions created and deleted.
    ControllerMutation,
}

impl Kind {
    /// All kinds, by number.
    pub const ALL: [Self; 4] =
        [Self::Produce, Self::Fetch, Self::Request, Self::ControllerMutation];

    /// This kind's bit in [`Quotas::enabled`].
    const fn bit(self) -> u8 {
        1 << self as u8
    }

    /// The key in records and requests.
    pub const fn key(self) -> &'static str {
        match self {
            Self::Produce => keys::PRODUCER_BYTE_RATE,
            Self::Fetch => keys::CONSUMER_BYTE_RATE,
            Self::Request => keys::REQUEST_PERCENTAGE,
            Self::ControllerMutation => keys::CONTROLLER_MUTATION_RATE,
        }
    }
}

/// The bit of `enabled` for quotas by IP address; the lower bits are for the kinds of client quotas.
const IP: u8 = 1 << 7;

/// A client: its user name and client id.
#[derive(Clone, Copy, Debug)]
pub struct Client<'a> {
    /// The principal's name, without the type.
    pub user: &'a str,
    /// The client id; empty if there is none.
    pub client_id: &'a str,
}

impl<'a> Client<'a> {
    /// The quota identity of `principal` with this client id.
    pub fn new(principal: &'a Principal, client_id: Option<&'a str>) -> Self {
        Self { user: principal.name(), client_id: client_id.unwrap_or_default() }
    }
}

/// The measurement windows of rates.
#[derive(Clone, Copy, Debug)]
pub struct QuotaSettings {
    /// `quota.window.num` and `quota.window.size.seconds`.
    pub clients: (i32, i32),
    /// `controller.quota.window.num` and `controller.quota.window.size.seconds`.
    pub controller: (i32, i32),
}

impl Default for QuotaSettings {
    fn default() -> Self {
        Self { clients: (11, 1), controller: (11, 1) }
    }
}

/// All quotas of a node.
#[derive(Debug)]
#[doc(alias = "ClientQuotaManager")]
pub struct Quotas {
    /// The windows of rates, and the size of buckets.
    shape: Shape,
    /// The windows and bucket size for created and deleted partitions.
    controller: Shape,
    /// A bit for each kind that has a quota.
    enabled: AtomicU8,
    /// Whether a volume of the cluster has too little free space for producers.
    stops_producers: AtomicBool,
    /// The quotas of the current image, replaced as a whole.
    limits: ArcSwap<Limits>,
    /// The usage of clients, by kind.
    sensors: [Sensors; 4],
    /// New connections, by address.
    addresses: Sensors,
}

impl Quotas {
    /// Creates the quota state, with no quota set.
    pub fn new(settings: QuotaSettings) -> Arc<Self> {
        Arc::new(Self {
            shape: Shape::new(settings.clients.0, settings.clients.1),
            controller: Shape::new(settings.controller.0, settings.controller.1),
            enabled: AtomicU8::new(0),
            stops_producers: AtomicBool::new(false),
            limits: ArcSwap::default(),
            sensors: std::array::from_fn(|_| Sensors::default()),
            addresses: Sensors::default(),
        })
    }

    /// Uses the quotas of `image` from now on. Recorded usage stays.
    pub fn update(&self, image: &ClientQuotasImage) {
        let mut limits = Limits::clone(&self.limits.load());
        limits.update(image);
        self.apply(limits);
    }

    /// Replaces the quotas of users and client ids for good, as Strimzi's plug-in does. Call it before the first
    /// [`update`](Self::update).
    pub fn share(&self, shared: SharedLimits) {
        let mut limits = Limits::default();
        limits.shared = Some(Arc::new(shared));
        self.apply(limits);
    }

    /// Stops all producers that are not excluded from the shared limits, or lets them go on. Returns whether they were
    /// stopped before.
    pub fn stop_producers(&self, stop: bool) -> bool {
        self.stops_producers.swap(stop, Ordering::Relaxed)
    }

    /// Whether the client's records are to be refused for now.
    pub fn is_stopped(&self, client: Client<'_>) -> bool {
        self.stops_producers.load(Ordering::Relaxed)
            && self.limits.load().shared.as_ref().is_none_or(|shared| !shared.excludes(client))
    }

    /// Publishes new limits, and which kinds of quotas they have.
    fn apply(&self, limits: Limits) {
        let kinds: u8 = Kind::ALL.into_iter().filter(|kind| limits.has(*kind)).map(Kind::bit).sum();
        let addresses = if limits.has_addresses() { IP } else { 0 };
        self.limits.store(Arc::new(limits));
        self.enabled.store(kinds | addresses, Ordering::Release);
    }

    /// Whether any quota of this kind is set.
    pub fn enabled(&self, kind: Kind) -> bool {
        self.enabled.load(Ordering::Relaxed) & kind.bit() != 0
    }

    /// Records usage. Returns the client's throttle time in ms; 0 within the quota.
    pub fn record(&self, kind: Kind, client: Client<'_>, value: f64, now: Millis) -> Millis {
        if !self.enabled(kind) {
            return 0;
        }

        let limits = self.limits.load();
        let quota = limits.find(kind, client);
        let Some(sensor) = self.sensors[kind as usize].get(&quota, now) else { return 0 };
        let fill = quota.limit.map(|limit| self.fill(kind, limit));
        let throttle_ms = sensor.record(value, fill, self.shape, now);
        match kind {
            // The throttle time of a request quota is at most one window.
            Kind::Request => throttle_ms.min(self.shape.window_ms),
            _ => throttle_ms,
        }
    }

    /// The client's throttle time for earlier usage, in ms; 0 within the quota.
    pub fn owed(&self, kind: Kind, client: Client<'_>, now: Millis) -> Millis {
        if !self.enabled(kind) {
            return 0;
        }

        let limits = self.limits.load();
        let quota = limits.find(kind, client);
        let Some(limit) = quota.limit else { return 0 };
        let sensor = self.sensors[kind as usize].get(&quota, now);
        let owed = sensor.map_or(0, |sensor| sensor.debt(self.fill(kind, limit), now));
        if kind == Kind::Request { owed.min(self.shape.window_ms) } else { owed }
    }

    /// The bucket for a quota, as large as one window. A debt of thread time that is older than all windows is
    /// cancelled, because a client never waits that long.
    fn fill(&self, kind: Kind, limit: f64) -> Fill {
        let fill = Fill::new(limit, self.shape.window_ms);
        match kind {
            Kind::Request => Fill { debt: fill.full * self.shape.num as f64, ..fill },
            _ => fill,
        }
    }

    /// Records a throttle time, for the metrics.
    pub fn throttled(&self, kind: Kind, client: Client<'_>, throttle_ms: Millis, now: Millis) {
        let limits = self.limits.load();
        if let Some(sensor) = self.sensors[kind as usize].get(&limits.find(kind, client), now) {
            sensor.throttled(throttle_ms, now);
        }
    }

    /// The most that a client should get in one burst under its quota of this kind; none without a quota.
    pub fn burst(&self, kind: Kind, client: Client<'_>) -> Option<f64> {
        if !self.enabled(kind) {
            return None;
        }
        let limit = self.limits.load().find(kind, client).limit?;
        Some(self.fill(kind, limit).full)
    }

    /// The quota on partitions that a request may create or delete; none if none is set.
    pub fn mutations(
        &self,
        client: Client<'_>,
        strict: bool,
        now: Millis,
    ) -> Option<Arc<Mutations>> {
        if !self.enabled(Kind::ControllerMutation) {
            return None;
        }

        let limits = self.limits.load();
        let quota = limits.find(Kind::ControllerMutation, client);
        let limit = quota.limit?;
        let sensor = self.sensors[Kind::ControllerMutation as usize].get(&quota, now)?;
        Some(Arc::new(Mutations::new(sensor, limit, strict, self.controller)))
    }

    /// Records a connection from `ip`. Returns the time to hold it before it is closed, in ms; none if it is accepted.
    pub fn connect(&self, ip: IpAddr, now: Millis) -> Option<Millis> {
        if self.enabled.load(Ordering::Relaxed) & IP == 0 {
            return None;
        }

        let limits = self.limits.load();
        let quota = limits.find_address(ip.to_canonical());
        let sensor = self.addresses.get(&quota.as_quota(), now)?;
        let Some(limit) = quota.limit else {
            sensor.record(1.0, None, self.shape, now);
            return None;
        };

        // As in Kafka, the burst is as large as all windows but one, because clients open several connections.
        let fill = Fill::new(limit, (self.shape.num - 1).max(1) * self.shape.window_ms);
        let admitted = sensor.admit(1.0, 1.0_f64.min(fill.full), fill, self.shape, now);
        admitted.err().map(|wait_ms| wait_ms.min(self.shape.window_ms))
    }
}

#[cfg(test)]
mod tests;
