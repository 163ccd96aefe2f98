//! Measures how long requests take. Decides nothing.
//!
//! Reading the clock costs as much as decoding a small request, so requests that are read or answered together share
//! one reading (`Moment`).

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

use super::answer::{Answer, Pending};
use super::throttle::Meter;
use vltava_metrics::{ApiSlot, Metrics, RequestTimings};

/// The time of events that happen together: read once, when it is first needed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Moment(Option<Instant>);

impl Moment {
    /// The current time, read from the clock only at the first call.
    pub(crate) fn now(&mut self) -> Instant {
        *self.0.get_or_insert_with(Instant::now)
    }

    /// Forgets the reading because time may have passed. The next use reads the clock again.
    pub(crate) const fn forget(&mut self) {
        self.0 = None;
    }
}

impl From<Instant> for Moment {
    fn from(instant: Instant) -> Self {
        Self(Some(instant))
    }
}

/// A pending response, with the measurements of its request's latency.
pub struct Measured {
    answer: Pending,
    /// The API for the metrics.
    slot: ApiSlot,
    /// When the request was dispatched. Decoding the body is included.
    began: Instant,
    /// How long the request waited to be started, because the thread was serving others.
    queued_us: u64,
    /// When the handler first had to wait.
    waited_from: Option<Instant>,
    /// Measures thread time, if a quota limits that (KIP-124): only while the future is polled, not while it waits.
    meter: Option<Arc<Meter>>,
    /// Set by a permission check that has got no answer; none without a policy server.
    is_undecided: Option<Arc<AtomicBool>>,
    /// The request, if it is traced.
    #[cfg(feature = "otel")]
    asked: Option<Box<vltava_observers::traces::Asked>>,
}

impl Measured {
    pub(super) fn new(
        answer: Pending,
        slot: ApiSlot,
        began: Instant,
        meter: Option<Arc<Meter>>,
    ) -> Self {
        Self {
            answer,
            slot,
            began,
            queued_us: 0,
            waited_from: None,
            meter,
            is_undecided: None,
            #[cfg(feature = "otel")]
            asked: None,
        }
    }

    /// Makes the request end with its connection once the handler sets `is_undecided`.
    pub(super) fn close_if_undecided(self, is_undecided: Option<Arc<AtomicBool>>) -> Self {
        Self { is_undecided, ..self }
    }

    /// Attaches trace data, so that a span is sent when the request is answered.
    #[cfg(feature = "otel")]
    pub(super) fn traced(self, asked: Option<Box<vltava_observers::traces::Asked>>) -> Self {
        Self { asked, ..self }
    }

    /// Records when the request became ready to be started.
    pub(crate) fn set_ready_since(&mut self, since: Instant) {
        self.queued_us = micros(self.began.saturating_duration_since(since));
    }

    /// The API for the metrics.
    pub(crate) const fn slot(&self) -> ApiSlot {
        self.slot
    }

    /// Polls the handler, and records its times and errors in `metrics` once the answer is ready.
    /// `moment` is a shared reading of the clock, which is taken only after the handler has run.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        metrics: &Metrics,
        moment: &mut Moment,
    ) -> Poll<Answer> {
        // The meter counts the time on this thread, for the client's quota on request time.
        let polled = match &self.meter {
            None => self.answer.as_mut().poll(cx),
            Some(meter) => {
                meter.enter();
                let polled = self.answer.as_mut().poll(cx);
                meter.leave();
                polled
            }
        };

        let Poll::Ready(answer) = polled else {
            // A permission check that has got no answer from the policy server never returns. It
            // sets this flag instead, so that the connection is closed.
            if self.is_undecided.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed)) {
                return Poll::Ready(Answer::Close);
            }
            // Remember when the handler first had to wait.
            self.waited_from.get_or_insert_with(|| moment.now());
            return Poll::Pending;
        };

        let since_began = |instant: Instant| micros(instant.saturating_duration_since(self.began));
        let took = RequestTimings {
            queued_us: self.queued_us,
            handled_us: since_began(moment.now()),
            waited_from_us: self.waited_from.map(since_began),
        };
        metrics.requests.answered(self.slot, took);
        #[cfg(feature = "otel")]
        // If the request is traced for OpenTelemetry, end its span.
        if let Some(asked) = self.asked.take() {
            let errors = match &answer {
                Answer::Frame(outgoing) | Answer::Last(outgoing) => &outgoing.errors[..],
                _ => &[],
            };
            vltava_observers::traces::end(asked, self.began, took, errors);
        }

        if let Answer::Frame(outgoing) | Answer::Last(outgoing) = &answer
            && !outgoing.errors.is_empty()
        {
            metrics.requests.failed(self.slot, &outgoing.errors);
        }
        Poll::Ready(answer)
    }

    /// Waits for the answer, for a caller that has no connection to poll it.
    pub async fn answered(mut self, metrics: Arc<Metrics>) -> Answer {
        poll_fn(|cx| Pin::new(&mut self).get_mut().poll(cx, &metrics, &mut Moment::default())).await
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waiting_counts_as_remote_time_and_work_as_local_time() {
        let metrics = Metrics::new();
        let slot = ApiSlot::new(0, "Produce", false);
        let mut cx = Context::from_waker(Waker::noop());
        let began = Instant::now();
        let (reply, answer) = tokio::sync::oneshot::channel::<()>();
        let pending: Pending = Box::pin(async move {
            let _ = answer.await;
            Answer::Nothing
        });
        let mut measured = Measured::new(pending, slot, began, None);
        tokio::time::advance(Duration::from_millis(2)).await;
        assert!(measured.poll(&mut cx, &metrics, &mut Moment::default()).is_pending());
        tokio::time::advance(Duration::from_millis(3)).await;
        assert!(measured.poll(&mut cx, &metrics, &mut Moment::default()).is_pending());
        reply.send(()).unwrap();
        // An earlier clock reading, shared with other responses.
        assert!(measured.poll(&mut cx, &metrics, &mut Moment::from(Instant::now())).is_ready());
        let text = metrics.render(0).await;
        assert!(text.contains("localtimems_sum{request=\"Produce\"} 2"), "{text}");
        assert!(text.contains("remotetimems_sum{request=\"Produce\"} 3"), "{text}");
    }
}
