//! Sends spans to the collector, from a thread of its own.
//!
//! A batch that the collector cannot take at the moment is sent again twice, and then dropped. A collector that
//! refuses JSON gets protobuf, and the other way round.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::encode::{Now, encode};
use super::settings::Settings;
use super::{Span, protobuf};
use vltava_network::http::{Endpoint, Request, Response};
use vltava_protocol::clock::Clock;
use vltava_protocol::random::{Random, entropy};

/// The backoffs before a batch is sent again.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
/// The longest backoff that a collector may ask for.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The HTTP statuses after which a batch is sent again.
const BUSY: [u16; 4] = [429, 502, 503, 504];
/// The HTTP status for a content type that the collector does not accept.
const UNSUPPORTED_MEDIA_TYPE: u16 = 415;
/// How long the end of the process waits for the last spans.
const FLUSH_MAX: Duration = Duration::from_secs(5);
/// How long the thread waits for the first span of a batch.
const IDLE_WAIT: Duration = Duration::from_secs(3600);

enum Item {
    Span(Span),
    /// Sends all earlier spans at once. The channel closes when that is done.
    Flush(SyncSender<()>),
}

/// The handle of the thread that sends spans to the collector.
pub(super) struct Exporter {
    queue: SyncSender<Item>,
    /// The number of requests so far, traced or not.
    requests: AtomicU64,
    /// The share of the requests that are traced, from 0 to 1.
    share: f64,
    /// The number of spans that were dropped since this was last logged.
    lost: Arc<AtomicU64>,
}

impl Exporter {
    /// Starts the thread.
    pub(super) fn start(settings: Settings) -> Result<Self, String> {
        let endpoint = Endpoint::new(settings.url.clone(), &settings.tls)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| error.to_string())?;

        let (queue, received) = sync_channel(settings.queue_max);
        let share = settings.share;
        let lost = Arc::<AtomicU64>::default();
        let sender =
            Sender { settings, endpoint, runtime, random: Random::new(seed()), lost: lost.clone() };
        std::thread::Builder::new()
            .name("traces".to_owned())
            .spawn(move || sender.run(&received))
            .map_err(|error| error.to_string())?;
        Ok(Self { queue, requests: AtomicU64::new(0), share, lost })
    }

    /// Whether the next request is traced. Traced requests are spread evenly.
    pub(super) fn samples(&self) -> bool {
        let number = self.requests.fetch_add(1, Ordering::Relaxed) as f64;
        (number * self.share).floor() < ((number + 1.0) * self.share).floor()
    }

    /// Sends a span, or drops it if too many wait.
    pub(super) fn send(&self, span: Span) {
        if let Err(TrySendError::Full(_)) = self.queue.try_send(Item::Span(span)) {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until all queued spans are sent, for at most `FLUSH_MAX`.
    pub(super) fn flush(&self) {
        let (done, sent) = sync_channel(0);
        if self.queue.try_send(Item::Flush(done)).is_ok() {
            // The exporter thread signals the end of the flush by closing the channel, without a message.
            let _ = sent.recv_timeout(FLUSH_MAX);
        }
    }
}

fn seed() -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = entropy();
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}

/// The state of the exporter's thread.
struct Sender {
    settings: Settings,
    endpoint: Endpoint,
    runtime: tokio::runtime::Runtime,
    random: Random,
    lost: Arc<AtomicU64>,
}

impl Sender {
    /// Collects spans into batches until the `Exporter` is dropped. Sends a batch when it is full,
    /// when its first span has waited for `delay`, and on a flush.
    fn run(mut self, received: &Receiver<Item>) {
        let mut batch = Vec::new();
        // When the batch must be sent; `None` while it is empty.
        let mut due = None;
        loop {
            let wait =
                due.map_or(IDLE_WAIT, |due: Instant| due.saturating_duration_since(Instant::now()));
            let mut flush_signal = None;
            match received.recv_timeout(wait) {
                Ok(Item::Span(span)) => {
                    batch.push(span);
                    due.get_or_insert_with(|| Instant::now() + self.settings.delay);
                    if batch.len() < self.settings.batch_max {
                        continue;
                    }
                }
                Ok(Item::Flush(done)) => flush_signal = Some(done),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }

            if !batch.is_empty() {
                self.export(&batch);
                batch.clear();
            }
            due = None;
            // This tells `Exporter::flush` that the spans are sent.
            drop(flush_signal);
        }
    }

    /// Sends a batch, in at most three attempts. Logs it and counts it as lost if none succeeds.
    fn export(&mut self, batch: &[Span]) {
        let now = Now { instant: Instant::now(), unix_ms: Clock::System.now() };
        let spans = encode(batch, &self.settings.resource, now, &mut self.random);

        let mut why = String::new();
        // Each attempt has the pause that follows its failure. The last has none.
        for mut pause in PAUSES.into_iter().map(Some).chain([None]) {
            match self.post(&spans) {
                Ok(answer) if (200..300).contains(&answer.status) => {
                    // The collector may have refused some of the spans, which are not sent again.
                    // Log those, and the number of spans that were dropped earlier.
                    self.log_refused(&answer);
                    return self.log_lost();
                }
                Ok(answer) => {
                    why = format!("the collector returned HTTP status {}", answer.status);
                    if answer.status == UNSUPPORTED_MEDIA_TYPE {
                        // Try the other encoding at once, and keep it for later batches.
                        self.settings.is_protobuf = !self.settings.is_protobuf;
                        continue;
                    }
                    // Only a status that says that the collector is busy is worth another attempt.
                    // Its `Retry-After` then replaces the pause, up to a limit.
                    if !BUSY.contains(&answer.status) {
                        break;
                    }
                    pause =
                        pause.map(|backoff| answer.retry_after().unwrap_or(backoff).min(PAUSE_MAX));
                }
                Err(error) => why = error,
            }
            if let Some(pause) = pause {
                std::thread::sleep(pause);
            }
        }

        self.lost.fetch_add(batch.len() as u64, Ordering::Relaxed);
        tracing::warn!(collector = %self.settings.url, why, spans = batch.len(), "cannot send traces to the collector");
    }

    fn post(&self, export: &Value) -> Result<Response, String> {
        let (kind, body) = if self.settings.is_protobuf {
            ("application/x-protobuf", protobuf::export(export))
        } else {
            ("application/json", export.to_string().into_bytes())
        };
        let configured =
            self.settings.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let headers: Vec<_> = std::iter::once(("Content-Type", kind)).chain(configured).collect();
        let request = Request { headers: &headers, body: Some(&body) };
        self.runtime.block_on(self.endpoint.send(&request, [self.settings.timeout; 2]))
    }

    /// Logs the spans that the collector has refused in a partial success. They must not be sent again.
    fn log_refused(&self, answer: &Response) {
        let refused = if self.settings.is_protobuf {
            protobuf::refused(&answer.body)
        } else {
            refused_in_json(&answer.body)
        };
        if let Some((spans @ 1.., why)) = refused {
            tracing::warn!(collector = %self.settings.url, why, spans, "the collector has refused some spans");
        }
    }

    fn log_lost(&self) {
        let lost = self.lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            tracing::warn!(collector = %self.settings.url, spans = lost, "traces were dropped: the collector is too slow");
        }
    }
}

/// The number of spans that the collector has refused, and its reason.
pub(super) fn refused_in_json(answer: &[u8]) -> Option<(u64, String)> {
    let answer: Value = serde_json::from_slice(answer).ok()?;
    let count = &answer["partialSuccess"]["rejectedSpans"];
    let why = &answer["partialSuccess"]["errorMessage"];
    let count = count.as_u64().or_else(|| count.as_str()?.parse().ok())?;
    Some((count, why.as_str().unwrap_or_default().to_owned()))
}
