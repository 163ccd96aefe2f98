//! Decides when a controller registers its listeners with the active controller (KIP-919): whenever the metadata lacks
//! its current registration. Pure: takes events and the time, returns effects.
//!
//! ```text
//! the metadata lacks this run ───▶ Register ──▶ accepted, and waited for in the metadata
//!                                     ╰──▶ refused or unanswered: again after 100 ms, 200 ms … 60 s
//! ```

use vltava_metadata::Image;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::types::{Millis, NodeId, Uuid};

/// The backoff after a failure.
const BACKOFF: Backoff = Backoff::new(100, 60_000);

/// An input of the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// New metadata is published.
    Published {
        /// `metadata.version` is 3.7 or later.
        supported: bool,
        /// Whether the metadata has the registration of this incarnation.
        registered: bool,
    },
    /// The registration was accepted. The metadata will show it.
    Accepted,
    /// The registration was refused, or got no response.
    Failed,
    /// Time has passed.
    Tick,
}

/// An output of the state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Send the registration.
    Register,
    /// Send a tick at this time.
    WakeAt(Millis),
}

/// The state machine that decides when a controller registers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Registrar {
    /// Whether the metadata supports registrations, and lacks the one of this incarnation.
    needs_registration: bool,
    in_flight: bool,
    /// Whether the registration was accepted while the metadata does not show it yet.
    accepted: bool,
    failures: u32,
    /// The earliest time of the next attempt.
    next_at: Millis,
}

impl Event {
    /// The event for a published `image`, seen by the controller `id` with this incarnation id.
    pub(crate) fn published(image: &Image, id: NodeId, incarnation_id: Uuid) -> Self {
        let registration = image.cluster.controllers.get(&id);
        let version = image.features.metadata_version;
        Self::Published {
            supported: version
                .is_some_and(|version| version.is_controller_registration_supported()),
            registered: registration
                .is_some_and(|registration| registration.incarnation_id == incarnation_id),
        }
    }
}

impl Registrar {
    /// Handles one event. Returns the order to register if that is needed and due, the time to wake
    /// if it is not due yet, and `None` otherwise.
    pub(crate) fn step(&mut self, event: Event, now: Millis) -> Option<Effect> {
        match event {
            Event::Published { supported, registered } => {
                // `supported` tells that the metadata version has registrations of controllers, and
                // `registered` that the metadata has the one of this process.
                self.needs_registration = supported && !registered;
                // `accepted` suppresses further requests until the metadata shows the registration.
                // It is cleared then, so that a later loss of the registration is repaired.
                if !self.needs_registration {
                    self.accepted = false;
                }
            }
            Event::Accepted => {
                self.in_flight = false;
                self.accepted = true;
                self.failures = 0;
            }
            Event::Failed => {
                self.in_flight = false;
                self.next_at = now + BACKOFF.after(self.failures).delay_ms();
                self.failures += 1;
            }
            Event::Tick => {}
        }

        if !self.needs_registration || self.in_flight || self.accepted {
            return None;
        }
        if now < self.next_at {
            return Some(Effect::WakeAt(self.next_at));
        }
        self.in_flight = true;
        Some(Effect::Register)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_registers_once_the_metadata_lacks_it() {
        let published = |supported, registered| Event::Published { supported, registered };
        let mut registrar = Registrar::default();
        assert_eq!(registrar.step(published(false, false), 0), None);
        assert_eq!(registrar.step(published(true, false), 0), Some(Effect::Register));
        assert_eq!(registrar.step(published(true, false), 1), None);
        assert_eq!(registrar.step(Event::Failed, 10), Some(Effect::WakeAt(110)));
        assert_eq!(registrar.step(Event::Tick, 110), Some(Effect::Register));
        assert_eq!(registrar.step(Event::Failed, 110), Some(Effect::WakeAt(310)));
        assert_eq!(registrar.step(Event::Tick, 310), Some(Effect::Register));
        assert_eq!(registrar.step(Event::Accepted, 320), None);
        assert_eq!(registrar.step(published(true, false), 330), None, "not read back yet");
        assert_eq!(registrar.step(published(true, true), 340), None);
        assert_eq!(
            registrar.step(published(true, false), 350),
            Some(Effect::Register),
            "another took its place"
        );
    }
}
