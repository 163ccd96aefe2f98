//! The events that wait for the audit topic. Pure.
//!
//! A user may have only as many events in the queue as there are free places. So one user fills at
//! most half of it, and leaves room for the others.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::Event;
use vltava_protocol::types::Millis;

/// The most events in the queue.
const WAITING_MAX: usize = 20_000;
/// The most bytes of audit events in one batch. By default a topic accepts a batch of 1,048,588 bytes.
const BATCH_BYTES_MAX: usize = 1_000_000;

/// The waiting events, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Queue {
    events: VecDeque<Arc<Event>>,
    /// The number of events for each [`share`].
    shares: BTreeMap<Share, usize>,
    /// How many events have found no room.
    pub(super) dropped: u64,
    /// When the last of them came, by the monotonic clock.
    pub(super) last_dropped_at: Option<Millis>,
}

type Share = (String, &'static str);

/// A user's refusals have a share of their own, so that its allowed requests cannot push them out.
fn share(event: &Event) -> Share {
    (event.principal.clone(), event.result)
}

impl Queue {
    /// Appends the event, or counts it as dropped if its share is used up.
    pub(super) fn push(&mut self, event: Event, now: Millis) {
        let share = share(&event);
        let used = self.shares.get(&share).copied().unwrap_or(0);
        if used >= WAITING_MAX - self.events.len() {
            self.dropped += 1;
            self.last_dropped_at = Some(now);
            return;
        }
        self.shares.insert(share, used + 1);
        self.events.push_back(Arc::new(event));
    }

    /// Up to `max` of the oldest events, but only as many as fit into one batch. The topic would
    /// refuse a larger batch at every attempt.
    pub(super) fn next_batch(&self, max: usize) -> Vec<Arc<Event>> {
        let mut bytes = 0;
        let mut batch = Vec::new();
        for event in self.events.iter().take(max) {
            bytes += event.json_bytes_max();
            if bytes > BATCH_BYTES_MAX {
                break;
            }
            batch.push(event.clone());
        }
        batch
    }

    /// Removes the `count` oldest events, which have been written.
    pub(super) fn remove_written(&mut self, count: usize) {
        for event in self.events.drain(..count) {
            let share = share(&event);
            if let Some(used @ 2..) = self.shares.remove(&share) {
                self.shares.insert(share, used - 1);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::TEXT_BYTES_MAX;
    use super::*;

    fn event(user: &str, is_allowed: bool) -> Event {
        Event { principal: user.to_owned(), result: Event::result(is_allowed), ..Event::default() }
    }

    #[test]
    fn a_flood_drops_only_its_own_events() {
        let mut queue = Queue::default();
        for _ in 0..WAITING_MAX {
            queue.push(event("ann", true), 7);
        }
        for _ in 0..100 {
            queue.push(event("bob", true), 8);
            queue.push(event("ann", false), 8);
        }
        assert_eq!((queue.dropped, queue.last_dropped_at), (WAITING_MAX as u64 / 2, Some(7)));

        queue.remove_written(WAITING_MAX / 2 + 199);
        assert_eq!(queue.next_batch(10), [Arc::new(event("ann", false))]);
        assert_eq!(Vec::from_iter(queue.shares.into_values()), [1]);
    }

    #[test]
    fn a_batch_of_the_longest_events_fits_the_topic() {
        let mut queue = Queue::default();
        let text = "\u{1}".repeat(TEXT_BYTES_MAX);
        for _ in 0..500 {
            let client_id = text.clone();
            let resource = text.clone();
            queue.push(Event { client_id, resource, ..Event::default() }, 0);
        }
        let batch = queue.next_batch(500);
        let json = serde_json::to_vec(&Vec::from_iter(batch.iter().map(Arc::as_ref)));
        let bytes = json.expect("events are texts and numbers").len();
        assert!(!batch.is_empty() && bytes <= BATCH_BYTES_MAX, "{bytes}");
    }
}
