//! The usage of each client. The number of sensors is limited, and unused ones are removed after an hour.
//!
//! A client can choose any client id. When the limit is reached, all new ones under a default quota share one sensor,
//! so that invented names gain nothing. An explicit quota always has its own.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::average::Average;
use crate::limits::Quota;
use crate::rate::{Rate, Shape};
use vltava_protocol::bucket::{Bucket, Fill};
use vltava_protocol::types::Millis;

/// From this number of sensors on, clients without a quota get none. Those under a default quota have twice the room.
const SENSORS_MAX: usize = 10_000;
/// The longest client id with a sensor of its own, in bytes. A request can have one of 32 KiB.
const CLIENT_ID_BYTES_MAX: usize = 512;
/// Unused sensors are removed after this time, as in Kafka.
const IDLE_MS: Millis = 3_600_000;
/// The time between two searches for unused sensors.
const SWEEP_MS: Millis = 60_000;
/// The user name of the shared sensors. No principal has it.
const OTHERS: &str = "\0";

/// The measured usage of one client, or of the clients that share a quota.
#[derive(Debug, Default)]
pub(super) struct Sensor {
    state: Mutex<State>,
    /// The time of the sensor's last use, in ms.
    used: AtomicI64,
}

#[derive(Debug, Default)]
struct State {
    /// The usage rate, for metrics.
    rate: Rate,
    /// The token bucket, for throttling.
    tokens: Bucket,
    /// The average throttle time, for metrics.
    throttle: Average,
}

/// A sensor's values for the metrics: its rate per second, and its mean throttle time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) rate: f64,
    pub(super) throttle_ms: f64,
}

impl Sensor {
    /// Adds `value`, and takes as many tokens from the bucket if there is one. Returns the time to wait for the debt,
    /// in ms.
    pub(super) fn record(
        &self,
        value: f64,
        fill: Option<Fill>,
        shape: Shape,
        now: Millis,
    ) -> Millis {
        let mut state = self.state.lock();
        state.rate.record(value, shape, now);
        let Some(fill) = fill else { return 0 };
        let left = state.tokens.spend(value, fill, now);
        if left < 0.0 { fill.time(-left).max(1) } else { 0 }
    }

    /// The time to wait for the current debt, in ms; 0 without one.
    pub(super) fn debt(&self, fill: Fill, now: Millis) -> Millis {
        let tokens = self.state.lock().tokens.tokens(fill, now);
        if tokens < 0.0 { fill.time(-tokens).max(1) } else { 0 }
    }

    /// Adds `value` if the bucket has at least `least` tokens. Otherwise returns the wait for them, in ms.
    pub(super) fn admit(
        &self,
        value: f64,
        least: f64,
        fill: Fill,
        shape: Shape,
        now: Millis,
    ) -> Result<(), Millis> {
        let mut state = self.state.lock();
        let tokens = state.tokens.tokens(fill, now);
        if tokens < least {
            return Err(fill.time(least - tokens).max(1));
        }
        state.rate.record(value, shape, now);
        state.tokens.spend(value, fill, now);
        Ok(())
    }

    pub(super) fn throttled(&self, throttle_ms: Millis, now: Millis) {
        self.state.lock().throttle.record(throttle_ms as f64, now);
    }

    fn read(&self, shape: Shape, now: Millis) -> Reading {
        let mut state = self.state.lock();
        Reading { rate: state.rate.measure(shape, now), throttle_ms: state.throttle.measure(now) }
    }
}

/// Sensors by user, then by client id. Nested, so that a look-up need not allocate a key.
type Table = HashMap<Box<str>, HashMap<Box<str>, Arc<Sensor>>>;

/// The sensors of one kind, by user and client id.
#[derive(Debug, Default)]
pub(super) struct Sensors {
    /// Each has its own lock, so that the requests of different clients seldom wait for each other.
    shards: [Mutex<Table>; 32],
    count: AtomicUsize,
    /// The time of the last search for unused sensors.
    swept: AtomicI64,
}

impl Sensors {
    /// Returns the sensor for `quota`, which is created if necessary.
    ///
    /// If there are too many sensors, or the client id is too long, a client under a default quota
    /// gets the sensor that all such clients with its limit share. A client without a quota then
    /// gets none.
    pub(super) fn get(&self, quota: &Quota<'_>, now: Millis) -> Option<Arc<Sensor>> {
        let Quota { user, client_id, .. } = *quota;
        if let Some(sensor) =
            self.shard(user, client_id).get(user).and_then(|clients| clients.get(client_id))
        {
            sensor.used.store(now, Ordering::Relaxed);
            return Some(sensor.clone());
        }

        if now - self.swept.load(Ordering::Relaxed) >= SWEEP_MS || self.len() >= SENSORS_MAX {
            self.sweep(now);
        }

        let sensors_max = if quota.limit.is_some() { 2 * SENSORS_MAX } else { SENSORS_MAX };
        if quota.is_explicit || (self.len() < sensors_max && client_id.len() <= CLIENT_ID_BYTES_MAX)
        {
            return Some(self.get_or_create(user, client_id, now));
        }
        let limit = quota.limit?;
        Some(self.get_or_create(OTHERS, &limit.to_string(), now))
    }

    /// All sensors: user, client id, and values.
    pub(super) fn read(&self, shape: Shape, now: Millis) -> Vec<(String, String, Reading)> {
        self.sweep(now);
        let mut readings = Vec::with_capacity(self.len());
        for table in self.shards.iter().map(Mutex::lock) {
            for (user, clients) in &*table {
                readings.extend(clients.iter().map(|(client_id, sensor)| {
                    let user = if &**user == OTHERS { "<others>" } else { user };
                    (user.to_owned(), client_id.to_string(), sensor.read(shape, now))
                }));
            }
        }
        readings
    }

    pub(super) fn len(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Locks the table that has the sensor of this user and client id.
    fn shard(&self, user: &str, client_id: &str) -> MutexGuard<'_, Table> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((user, client_id));
        self.shards[hash as usize % self.shards.len()].lock()
    }

    fn get_or_create(&self, user: &str, client_id: &str, now: Millis) -> Arc<Sensor> {
        let mut table = self.shard(user, client_id);
        let clients = table.entry(user.into()).or_default();
        if let Some(sensor) = clients.get(client_id) {
            return sensor.clone();
        }
        let sensor = Arc::new(Sensor::default());
        sensor.used.store(now, Ordering::Relaxed);
        clients.insert(client_id.into(), sensor.clone());
        self.count.fetch_add(1, Ordering::Relaxed);
        sensor
    }

    /// Removes the sensors that have been unused for [`IDLE_MS`].
    fn sweep(&self, now: Millis) {
        // At the sensor limit, unused sensors are searched for more often, but at most once a second.
        let claim = |swept| (now - swept >= 1_000).then_some(now);
        if self.swept.fetch_update(Ordering::Relaxed, Ordering::Relaxed, claim).is_err() {
            return;
        }

        for mut table in self.shards.iter().map(Mutex::lock) {
            table.retain(|_, clients| {
                let before = clients.len();
                clients.retain(|_, sensor| now - sensor.used.load(Ordering::Relaxed) < IDLE_MS);
                self.count.fetch_sub(before - clients.len(), Ordering::Relaxed);
                !clients.is_empty()
            });
        }
    }
}
