//! Decides whether this leader still leads.
//!
//! A partitioned leader does not hear of its successor. But the successor is an electable replica that has stopped
//! fetching from it. So a node still led at some moment if all electable replicas have received a fetch response from
//! it after that moment. One fetch does not prove receipt, as it may have been long in transit. The next fetch in the
//! same fetch session does; in a stream, the first one that was sent after the response to it had arrived.

use super::Machine;
use vltava_protocol::types::{LeaderEpoch, NodeId};

/// The fetches that a check needs from each follower: one that arrives after the check has begun, so that its answer is
/// sent after that moment, and the next one.
const FETCHES_NEEDED: u64 = 2;

/// The place of a request in a fetch session (KIP-227): the session's id, and the number of the request.
pub type SessionPlace = (i32, i32);

/// Counts the fetches by which one follower has shown that it received the previous response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RoundTrips {
    last: SessionPlace,
    count: u64,
    /// The round-trip count that the latest leadership check waits for.
    wanted: u64,
}

impl RoundTrips {
    /// Counts a fetch if it proves that the follower has received the response to the last counted
    /// one. `unanswered` is the number of earlier requests whose responses the follower did not
    /// have yet.
    pub(super) fn fetched(&mut self, (id, number): SessionPlace, unanswered: u8) {
        let (last_id, last_number) = self.last;
        let was_sent_before_response =
            id == last_id && (1..=unanswered.into()).contains(&number.wrapping_sub(last_number));
        if was_sent_before_response {
            return;
        }

        self.last = (id, number);
        let is_next = if number > 0 {
            id == last_id && number > last_number
        } else {
            // A follower without fetch sessions sends only full fetches, one after the other.
            last_number <= 0
        };
        self.count += u64::from(is_next);
    }

    /// Whether a leadership check waits for the follower's next fetch, or has timed out waiting.
    pub(super) const fn is_awaited(&self) -> bool {
        self.count < self.wanted
    }
}

/// A check whether a leader still leads.
#[derive(Clone, Debug)]
pub struct LeadershipCheck {
    leader_epoch: LeaderEpoch,
    /// The round-trip count that the check needs from each follower.
    wanted: Vec<(NodeId, u64)>,
}

impl Machine {
    /// Begins to check whether this node still leads; none if it does not by its own metadata.
    pub fn check_leadership(&mut self) -> Option<LeadershipCheck> {
        let leader_epoch = self.leader_epoch;
        let wanted = self.await_fetches();
        self.leads().then_some(LeadershipCheck { leader_epoch, wanted })
    }

    /// Awaits fetches of the replicas that may be elected, and gives the round trips that each needs. A replica that
    /// stays silent then leaves the in-sync set.
    ///
    /// Eligible replicas (KIP-966) are not awaited. They are down, and all reads would wait for their return.
    pub(in crate::partition) fn await_fetches(&mut self) -> Vec<(NodeId, u64)> {
        let electable: Vec<NodeId> = self.electable().collect();
        let mut wanted = Vec::new();
        for follower in &mut self.followers {
            if electable.contains(&follower.id) {
                follower.round_trips.wanted = follower.round_trips.count + FETCHES_NEEDED;
                wanted.push((follower.id, follower.round_trips.wanted));
            }
        }
        wanted
    }

    /// Whether this node still led when the check began; none while that is undecided.
    pub fn has_led_at(&self, check: &LeadershipCheck) -> Option<bool> {
        if !self.leads() || self.leader_epoch != check.leader_epoch {
            return Some(false);
        }
        let electable: Vec<NodeId> = self.electable().collect();
        let all_have_answered = check.wanted.iter().all(|(id, round_trips)| {
            // A replica that the controller removed from the ISR while this node led need not answer.
            !electable.contains(id)
                || self
                    .follower(*id)
                    .is_none_or(|follower| follower.round_trips.count >= *round_trips)
        });
        all_have_answered.then_some(true)
    }

    /// Whether a leadership check waits for the next fetch of this follower.
    pub(in crate::partition) fn awaits_fetch_from(&self, id: NodeId) -> bool {
        let follower = self.followers.iter().find(|follower| follower.id == id);
        follower.is_some_and(|follower| follower.round_trips.is_awaited())
    }
}
