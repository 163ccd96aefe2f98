//! The active controller's memory of heartbeats, which is never written: when each broker sent its last one, how far it
//! has read the metadata, whether it is connected, and whether it is shutting down. Determines a broker's next state;
//! `brokers` writes the records.
//!
//! The next state of a broker after a heartbeat (`BrokerHeartbeatManager.calculateNextBrokerState`):
//!
//! | current state | wants to stop | else wants to be fenced | else |
//! |---|---|---|---|
//! | fenced | may stop | stays fenced | unfenced, once it has read its own registration |
//! | unfenced, leads | controlled shutdown | fenced | stays |
//! | unfenced, leads nothing | may stop | fenced | stays |
//! | controlled shutdown | may stop when it leads nothing and all others have read that | the same | the same |

use std::collections::BTreeMap;

use vltava_protocol::types::{Millis, NodeId, Offset};
use vltava_raft::presence::Link;

/// The time that a broker has to connect again after it has lost all of its connections. A live one does so at once.
const RETURN_MAX_MS: Millis = 200;
/// A timer that fires this late means that the controller's process or machine was paused.
const STANDSTILL_MS: Millis = 1_000;

/// The state of a broker for the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerState {
    /// May not lead or join an in-sync set.
    Fenced,
    /// Active: may lead and join in-sync sets.
    Unfenced,
    /// Its leaderships are moving to other brokers.
    ControlledShutdown,
    /// May stop now.
    ShutdownNow,
}

impl BrokerState {
    pub(crate) fn fenced(self) -> bool {
        matches!(self, Self::Fenced | Self::ShutdownNow)
    }

    pub(crate) fn should_shut_down(self) -> bool {
        self == Self::ShutdownNow
    }
}

/// The content of a heartbeat, with what the controller knows of the broker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heartbeat {
    pub(crate) metadata_offset: Offset,
    pub(crate) wants_fence: bool,
    pub(crate) wants_shut_down: bool,
    /// The offset of the broker's registration record. The broker stays fenced until it has read that far.
    pub(crate) registered_at: Offset,
    /// Whether the broker leads any partition.
    pub(crate) has_leaderships: bool,
    /// Whether the broker has begun to shut down. That is final for its current incarnation.
    pub(crate) is_shutting_down: bool,
}

#[derive(Clone, Debug)]
struct Broker {
    /// Whether the broker is fenced, by the latest record or by a decision that is not written yet.
    fenced: bool,
    /// How far the broker has read the metadata log, by its last heartbeat; −1 before the first.
    metadata_offset: Offset,
    /// The offset that all other brokers must have read before this one may stop.
    shutdown_offset: Option<Offset>,
}

/// The sessions of all brokers. They are lost with the leadership: a new active controller restarts every session.
#[derive(Clone, Debug, Default)]
pub(crate) struct Heartbeats {
    session_timeout_ms: Millis,
    brokers: BTreeMap<NodeId, Broker>,
    /// The time of the last heartbeat of each broker incarnation, by node id and epoch.
    contacts: BTreeMap<(NodeId, i64), Millis>,
    /// The state of the connections to each broker.
    links: BTreeMap<NodeId, Link>,
    /// The time since which each broker has had no connection.
    lost_since: BTreeMap<NodeId, Millis>,
    /// The reconnection count of each broker incarnation at its last heartbeat: see [`Link::returns`].
    returns: BTreeMap<(NodeId, i64), u64>,
    /// Broker incarnations that have sent no heartbeat since this controller became active. Until the time given here,
    /// each blocks a new registration with its id; a live broker sends a heartbeat by then.
    assumed: BTreeMap<(NodeId, i64), Millis>,
}

impl Heartbeats {
    pub(crate) fn new(session_timeout_ms: Millis) -> Self {
        Self { session_timeout_ms, ..Self::default() }
    }

    /// Handles a registration, or a change of its fencing.
    pub(crate) fn register(&mut self, id: NodeId, fenced: bool) {
        let broker = self.brokers.entry(id).or_insert(Broker {
            fenced,
            metadata_offset: -1,
            shutdown_offset: None,
        });
        broker.fenced = fenced;
        if fenced {
            // Fencing ends the controlled shutdown: the next heartbeat lets the broker stop.
            broker.shutdown_offset = None;
        }
    }

    pub(crate) fn remove(&mut self, id: NodeId) {
        self.brokers.remove(&id);
    }

    /// Counts a heartbeat of the broker `id` with this epoch.
    pub(crate) fn renew_session(&mut self, id: NodeId, epoch: i64, now: Millis) {
        self.contacts.insert((id, epoch), now);
        self.assumed.remove(&(id, epoch));
        self.lost_since.remove(&id);
        self.returns.insert((id, epoch), self.links.get(&id).map_or(0, |link| link.returns));
    }

    /// Updates the state of the links to brokers. A lost link soon ends its broker's session.
    pub(crate) fn update_links(&mut self, links: &BTreeMap<NodeId, Link>, now: Millis) {
        self.links.clone_from(links);
        self.lost_since.retain(|id, _| links.get(id).is_some_and(|link| link.is_lost));
        for (&id, _) in links.iter().filter(|(_, link)| link.is_lost) {
            self.lost_since.entry(id).or_insert(now);
        }
    }

    /// Whether the broker has no connection to this controller now, and had one before.
    pub(crate) fn has_lost_link(&self, id: NodeId) -> bool {
        self.lost_since.contains_key(&id)
    }

    /// Whether this broker incarnation has lost all its connections since its last heartbeat. If so, a new incarnation
    /// may replace it.
    fn was_lost(&self, id: NodeId, epoch: i64) -> bool {
        let Some(link) = self.links.get(&id) else { return false };
        link.is_lost || self.returns.get(&(id, epoch)).is_some_and(|before| *before < link.returns)
    }

    /// Starts the session of a broker that an earlier controller has registered. It gets a full session before it is
    /// fenced, but a new registration need only wait until `until`.
    pub(crate) fn assume(&mut self, id: NodeId, epoch: i64, now: Millis, until: Millis) {
        self.renew_session(id, epoch, now);
        self.assumed.insert((id, epoch), until);
    }

    /// Extends all sessions if the timer fired so late that the controller must have been paused. It received no
    /// heartbeats meanwhile, and would otherwise fence all brokers at once.
    pub(crate) fn extend_sessions(&mut self, late_ms: Millis, now: Millis) {
        if late_ms >= STANDSTILL_MS {
            tracing::warn!(
                late_ms,
                "the controller was paused; broker sessions are extended by the same time"
            );
            for last_contact in self.contacts.values_mut() {
                *last_contact = now.min(*last_contact + late_ms);
            }
        }
    }

    /// Ends the session of a broker that may stop.
    pub(crate) fn end_session(&mut self, id: NodeId, epoch: i64) {
        self.contacts.remove(&(id, epoch));
        self.returns.remove(&(id, epoch));
    }

    /// Notes whether the broker is fenced after a heartbeat, and how far it has read the metadata.
    pub(crate) fn note_state(&mut self, id: NodeId, fenced: bool, metadata_offset: Offset) {
        self.register(id, fenced);
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.metadata_offset = metadata_offset;
        }
    }

    /// Whether this broker incarnation counts as alive, so that no other may register with its id.
    pub(crate) fn has_valid_session(&self, id: NodeId, epoch: i64, now: Millis) -> bool {
        let key = (id, epoch);
        self.assumed.get(&key).is_none_or(|until| now < *until)
            && !self.was_lost(id, epoch)
            && self
                .contacts
                .get(&key)
                .is_some_and(|&last_contact| !self.is_expired(last_contact, now))
    }

    fn is_expired(&self, last_contact: Millis, now: Millis) -> bool {
        now > last_contact && last_contact.saturating_add(self.session_timeout_ms) < now
    }

    /// Whether the broker has no connection left, and has not come back in time.
    fn is_gone(&self, id: NodeId, now: Millis) -> bool {
        self.lost_since.get(&id).is_some_and(|since| since.saturating_add(RETURN_MAX_MS) <= now)
    }

    /// Removes and returns one broker whose session is over: it was silent for too long, or it is gone.
    pub(crate) fn take_expired(&mut self, now: Millis) -> Option<(NodeId, i64)> {
        let is_over =
            |id, last_contact| self.is_expired(last_contact, now) || self.is_gone(id, now);
        let (&key, _) =
            self.contacts.iter().find(|&(&(id, _), &last_contact)| is_over(id, last_contact))?;
        self.contacts.remove(&key);
        self.returns.remove(&key);
        self.assumed.remove(&key);
        Some(key)
    }

    /// The earliest time at which a session may expire.
    pub(crate) fn next_expiry(&self) -> Option<Millis> {
        self.contacts.values().min().map(|last_contact| {
            last_contact.saturating_add(self.session_timeout_ms).saturating_add(1)
        })
    }

    pub(crate) fn is_shutting_down(&self, id: NodeId) -> bool {
        self.brokers.get(&id).is_some_and(|broker| broker.shutdown_offset.is_some())
    }

    /// Lets `id` stop once all others have read up to `offset`. Later calls do not change the offset.
    pub(crate) fn begin_shutdown(&mut self, id: NodeId, offset: Offset) {
        if let Some(broker) = self.brokers.get_mut(&id) {
            broker.shutdown_offset.get_or_insert(offset);
        }
    }

    /// The broker's current state, and its next state after this heartbeat.
    pub(crate) fn next_state(
        &self,
        id: NodeId,
        heartbeat: &Heartbeat,
    ) -> (BrokerState, BrokerState) {
        let Some(broker) = self.brokers.get(&id) else {
            return (BrokerState::Fenced, BrokerState::Fenced);
        };
        if let Some(shutdown_offset) = broker.shutdown_offset {
            let others_have_read = shutdown_offset <= self.lowest_active_offset();
            let next = if !heartbeat.has_leaderships && others_have_read {
                BrokerState::ShutdownNow
            } else {
                BrokerState::ControlledShutdown
            };
            return (BrokerState::ControlledShutdown, next);
        }
        if broker.fenced {
            return (BrokerState::Fenced, next_state_when_fenced(heartbeat));
        }
        (BrokerState::Unfenced, next_state_when_unfenced(heartbeat))
    }

    /// The metadata offset that all unfenced brokers have read, apart from those that shut down.
    fn lowest_active_offset(&self) -> Offset {
        let active = self
            .brokers
            .values()
            .filter(|broker| !broker.fenced && broker.shutdown_offset.is_none());
        active.map(|broker| broker.metadata_offset).min().unwrap_or(Offset::MAX)
    }
}

fn next_state_when_fenced(heartbeat: &Heartbeat) -> BrokerState {
    if heartbeat.wants_shut_down {
        BrokerState::ShutdownNow
    } else if !heartbeat.wants_fence
        && !heartbeat.is_shutting_down
        && heartbeat.metadata_offset >= heartbeat.registered_at
    {
        BrokerState::Unfenced
    } else {
        BrokerState::Fenced
    }
}

fn next_state_when_unfenced(heartbeat: &Heartbeat) -> BrokerState {
    match (heartbeat.wants_fence, heartbeat.wants_shut_down) {
        (true, true) => BrokerState::ShutdownNow,
        (true, false) => BrokerState::Fenced,
        (false, true) if heartbeat.has_leaderships => BrokerState::ControlledShutdown,
        (false, true) => BrokerState::ShutdownNow,
        (false, false) => BrokerState::Unfenced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paused_controller_extends_broker_sessions() {
        let mut heartbeats = Heartbeats::new(9_000);
        heartbeats.register(1, false);
        heartbeats.renew_session(1, 5, 1_000);
        heartbeats.extend_sessions(15_000, 20_000);
        assert_eq!(heartbeats.take_expired(20_000), None);
        assert_eq!(heartbeats.take_expired(25_001), Some((1, 5)));
    }
}
