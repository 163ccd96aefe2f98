//! The responses that a connection has not sent yet, for the metrics of how long sending takes.
//!
//! Nearly always the socket accepts a response at once. That costs one list entry and no clock read, and counts as zero
//! time. Responses are timed only if a client reads slowly.

use std::sync::Arc;

use smallvec::SmallVec;
use tokio::time::Instant;

use crate::api::measured::Moment;
use vltava_metrics::{ApiSlot, Metrics};

struct Response {
    slot: ApiSlot,
    /// When the response was queued.
    ready: Instant,
    /// Where the response ends, in bytes of all the connection's responses so far.
    end: u64,
}

/// The unsent responses of one connection.
pub(super) struct Unsent {
    metrics: Arc<Metrics>,
    /// The unsent responses, in order. The first is being sent.
    responses: SmallVec<[Response; 1]>,
    /// The bytes of all responses so far.
    bytes: u64,
    /// When the first response reached the head of the queue, if the socket did not accept it at once.
    first_since: Option<Instant>,
    /// How many responses the metrics count as waiting.
    counted: usize,
}

impl Unsent {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics, responses: SmallVec::new(), bytes: 0, first_since: None, counted: 0 }
    }

    /// Records that a response of `bytes` bytes was queued.
    pub(super) fn push(&mut self, slot: ApiSlot, bytes: usize, ready: Instant) {
        self.bytes += bytes as u64;
        self.responses.push(Response { slot, ready, end: self.bytes });
    }

    /// Records that the socket has accepted all but `left_bytes` of the queued bytes.
    pub(super) fn sent(&mut self, left_bytes: usize, moment: &mut Moment) {
        if left_bytes == 0 && self.first_since.is_none() {
            return self.responses.clear();
        }

        let now = moment.now();
        let taken = self.bytes - left_bytes as u64;
        let sent_count = self.responses.iter().take_while(|response| response.end <= taken).count();
        for response in self.responses.drain(..sent_count) {
            // Skips the timing of responses that the socket accepted at once.
            let Some(since) = self.first_since else { continue };
            let queued_us = micros_between(response.ready, since);
            let took_us = micros_between(since, now);
            self.metrics.requests.sent_late(response.slot, queued_us, took_us);
            self.first_since = Some(now);
        }

        let is_late = !self.responses.is_empty();
        self.first_since = if is_late { self.first_since.or(Some(now)) } else { None };
        self.count(self.responses.len());
    }

    /// Tells the metrics that so many responses of this connection are `waiting`.
    fn count(&mut self, waiting: usize) {
        let requests = &self.metrics.requests;
        match waiting.checked_sub(self.counted) {
            Some(more) => requests.add_unsent(more),
            None => requests.remove_unsent(self.counted - waiting),
        }
        self.counted = waiting;
    }
}

fn micros_between(from: Instant, to: Instant) -> u64 {
    u64::try_from(to.saturating_duration_since(from).as_micros()).unwrap_or(u64::MAX)
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.count(0);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_slow_readers_are_timed() {
        let metrics = Metrics::new();
        let mut unsent = Unsent::new(metrics.clone());
        let slot = ApiSlot::new(1, "Fetch", false);
        let wait = |ms| tokio::time::advance(Duration::from_millis(ms));
        let series = async |name: &str| {
            let text = metrics.render(0).await;
            let found = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            found.map(str::to_owned).unwrap_or_default()
        };
        unsent.push(slot, 10, Instant::now());
        unsent.sent(0, &mut Moment::default());
        // The socket accepts the first response, and half of the second.
        (0..3).for_each(|_| unsent.push(slot, 100, Instant::now()));
        unsent.sent(150, &mut Moment::default());
        assert_eq!(series("kafka_network_requestchannel_responsequeuesize").await, "2");
        wait(7).await;
        unsent.sent(100, &mut Moment::default());
        wait(2).await;
        unsent.sent(0, &mut Moment::default());
        let sum = |stage| format!("kafka_network_requestmetrics_{stage}_sum{{request=\"Fetch\"}}");
        assert_eq!(series(&sum("responsesendtimems")).await, "9");
        assert_eq!(series(&sum("responsequeuetimems")).await, "7");
        unsent.push(slot, 100, Instant::now());
        unsent.sent(1, &mut Moment::default());
        drop(unsent);
        assert_eq!(series("kafka_network_requestchannel_responsequeuesize").await, "0");
    }
}
