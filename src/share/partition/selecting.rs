//! Acquisition for a group whose [`Selection`](super::selection::Selection) holds records back.
//!
//! All fetched records enter the in-flight state at once, so that a later one can be delivered before an earlier one.

use super::acquiring::Acquisition;
use super::choice::Choice;
use super::machine::Machine;
use super::request::{AcquireLimits, FetchedBatch};
use super::rule::pause_end;
use super::runs::{Span, State};
use super::selection::Facts;
use super::settings::DeliverySettings;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::share_fetch::AcquiredRecords;
use vltava_protocol::wire::messages::write_share_group_state::StateBatch;

/// The code of the state "available" in `__share_group_state`.
const AVAILABLE: i8 = 0;

impl Machine {
    /// As [`Machine::acquire`], but honours each record's due time, key, priority and filter result.
    pub(super) fn select(
        &mut self,
        member: &str,
        fetched: &[FetchedBatch],
        order: &AcquireLimits,
        facts: &Facts,
        now: Millis,
        settings: &DeliverySettings,
    ) -> Vec<AcquiredRecords> {
        let (Some(head), Some(tail)) = (fetched.first(), fetched.last()) else { return Vec::new() };
        self.skip_missing(order.from, head.base);
        self.add_fetched(fetched, settings);

        let within = Span::new(head.base.max(self.start), tail.last.min(self.next - 1));
        let choice = Choice::new(&self.runs, facts, within, order.records_max, now);
        let mut acquisition = Acquisition::new(member, order, &choice, now, settings);
        self.take_available(within, &mut acquisition);
        self.advance_start();
        acquisition.answer()
    }

    /// Delays the records that `changes` have made available again by the group's retry backoff
    /// (`share.retry.backoff.ms`), which doubles with each delivery. Kafka has no such setting.
    pub(super) fn apply_retry_backoff(
        &mut self,
        changes: &[StateBatch],
        now: Millis,
        settings: &DeliverySettings,
    ) {
        if settings.retry_ms <= 0 {
            return;
        }

        for change in changes.iter().filter(|change| change.delivery_state == AVAILABLE) {
            let records = Span::new(change.first_offset, change.last_offset);
            // Collected first, because changing a record's state splits and joins the ranges.
            let parts: Vec<_> = self
                .runs
                .overlapping(records)
                .filter(|(_, run)| run.state == State::Available)
                .map(|(part, run)| (part, run.deliveries))
                .collect();
            for (part, deliveries) in parts {
                // The time is rounded up, so that records that are due nearly together share a run.
                let until = pause_end(now.saturating_add(settings.pause(deliveries)));
                self.runs.set(part, State::Delayed(until), deliveries);
            }
        }
    }

    /// Adds the fetched batches to the in-flight state, until its limit is reached.
    fn add_fetched(&mut self, fetched: &[FetchedBatch], settings: &DeliverySettings) {
        for batch in fetched {
            if batch.last < self.next {
                continue;
            }
            if self.in_flight() >= settings.in_flight_max {
                return;
            }

            if self.runs.is_empty() {
                self.start = self.start.max(batch.base);
                self.next = self.start;
            } else if batch.base > self.next {
                // The log has no records between the last tracked offset and this batch.
                self.push(Span::new(self.next, batch.base - 1), State::Archived, 0);
            }
            let state = if batch.is_aborted { State::Archived } else { State::Available };
            self.push(Span::new(self.next.max(batch.base), batch.last), state, 0);
        }
    }
}
