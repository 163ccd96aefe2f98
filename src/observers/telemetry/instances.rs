//! The clients with a subscription, in a limited number, with the times of their last requests.

use std::collections::HashMap;

use super::Subscription;
use vltava_protocol::types::{Millis, Uuid};

/// The most clients that are remembered, as in Kafka.
const INSTANCES_MAX: usize = 16_384;
/// The shortest time for which a client is remembered.
const KEPT_MS: Millis = 60_000;

/// The state of a client.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) subscription: Subscription,
    /// Whether the client has sent its final (terminating) push.
    pub(super) terminating: bool,
    /// Whether the client's last push was refused for an outdated subscription, so that it may ask again at once.
    pub(super) must_ask: bool,
    /// The version of the cluster's subscriptions from which `subscription` was computed.
    version: u64,
    /// The time of the client's last request for its subscription.
    asked: Option<Millis>,
    /// The time of the client's last push.
    pushed: Option<Millis>,
    /// The time of the client's last request of either kind.
    used: Millis,
}

impl Instance {
    fn new(subscription: Subscription, version: u64) -> Self {
        Self {
            subscription,
            terminating: false,
            must_ask: false,
            version,
            asked: None,
            pushed: None,
            used: 0,
        }
    }

    fn interval_ms(&self) -> Millis {
        Millis::from(self.subscription.interval_ms)
    }

    /// Whether the client may request its subscription: once per interval, or at any time if
    /// `must_ask` is set. Records the request if it may.
    pub(super) fn may_ask(&mut self, now: Millis) -> bool {
        let last = self.asked.max(self.pushed);
        let must_ask = std::mem::take(&mut self.must_ask);
        let is_allowed = must_ask || last.is_none_or(|last| now - last >= self.interval_ms());
        if is_allowed {
            self.asked = Some(now);
        }
        is_allowed
    }

    /// Whether the client may push: once per interval, and at any time after it has requested its
    /// subscription. Records the push if it may.
    pub(super) fn may_push(&mut self, now: Millis) -> bool {
        let asked_since = self.asked > self.pushed;
        let is_allowed =
            asked_since || self.pushed.is_none_or(|last| now - last >= self.interval_ms());
        if is_allowed {
            self.pushed = Some(now);
        }
        is_allowed
    }

    fn is_kept(&self, now: Millis) -> bool {
        now - self.used < (3 * self.interval_ms()).max(KEPT_MS)
    }
}

/// The clients by id.
#[derive(Debug, Default)]
pub(super) struct Instances(HashMap<Uuid, Instance>);

impl Instances {
    /// Returns the state of a client. Starts it anew with `subscribe` if the client is unknown, or
    /// if the cluster's subscriptions have changed to another `version`.
    pub(super) fn get(
        &mut self,
        id: Uuid,
        version: u64,
        now: Millis,
        subscribe: impl FnOnce() -> Subscription,
    ) -> &mut Instance {
        if !self.0.contains_key(&id) && self.0.len() >= INSTANCES_MAX {
            self.make_room(now);
        }
        let current = self.0.remove(&id).filter(|current| current.version == version);
        let mut instance = current.unwrap_or_else(|| Instance::new(subscribe(), version));
        instance.used = now;
        self.0.entry(id).or_insert(instance)
    }

    /// Removes expired clients, and returns the number of the others.
    pub(super) fn len(&mut self, now: Millis) -> usize {
        self.0.retain(|_, instance| instance.is_kept(now));
        self.0.len()
    }

    /// Removes expired clients; if none has expired, removes the client that was silent for the longest time.
    fn make_room(&mut self, now: Millis) {
        if self.len(now) < INSTANCES_MAX {
            return;
        }
        let oldest = self.0.iter().min_by_key(|(_, instance)| instance.used).map(|(id, _)| *id);
        if let Some(id) = oldest {
            self.0.remove(&id);
        }
    }
}
