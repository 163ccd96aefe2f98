//! Sends spans to the collector, from a thread of its own.
//!
//! A batch that the collector cannot take at the moment is sent again twice, and then dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use tokio::time::Instant;

use super::Span;
use super::encode::{Now, encode};
use super::settings::Settings;
use crate::clock::Clock;
use crate::http_client::{Endpoint, Request};
use crate::random::{Random, entropy};

/// The pauses before a batch is sent again.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
/// The answers after which it is.
const BUSY: [u16; 4] = [429, 502, 503, 504];
/// How long the end of the process waits for the last spans.
const FLUSH_MAX: Duration = Duration::from_secs(5);
/// A wait for the first span of a batch.
const LONG: Duration = Duration::from_secs(3600);

enum Item {
    Span(Span),
    /// Everything before it is to be sent at once. The channel closes when that is done.
    Flush(SyncSender<()>),
}

/// See the module.
pub(super) struct Exporter {
    queue: SyncSender<Item>,
    requests: AtomicU64,
    share: f64,
    lost: Arc<AtomicU64>,
}

impl Exporter {
    /// Starts the thread.
    pub(super) fn start(settings: Settings) -> Result<Self, String> {
        let endpoint = Endpoint::new(settings.url.clone(), &settings.tls)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let (queue, received) = sync_channel(settings.queue_max);
        let (share, lost) = (settings.share, Arc::<AtomicU64>::default());
        let sender =
            Sender { settings, endpoint, runtime, random: Random::new(seed()), lost: lost.clone() };
        let thread = std::thread::Builder::new().name("traces".to_owned());
        thread.spawn(move || sender.run(&received)).map_err(|error| error.to_string())?;
        Ok(Self { queue, requests: AtomicU64::new(0), share, lost })
    }

    /// Whether the next request is traced. Those that are lie evenly among the others.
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

    /// Waits until everything is sent, but not for long.
    pub(super) fn flush(&self) {
        let (done, sent) = sync_channel(0);
        if self.queue.try_send(Item::Flush(done)).is_ok() {
            // The channel closes without a message.
            let _ = sent.recv_timeout(FLUSH_MAX);
        }
    }
}

fn seed() -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = entropy();
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}

struct Sender {
    settings: Settings,
    endpoint: Endpoint,
    runtime: tokio::runtime::Runtime,
    random: Random,
    lost: Arc<AtomicU64>,
}

impl Sender {
    fn run(mut self, received: &Receiver<Item>) {
        let (mut batch, mut due) = (Vec::new(), None);
        loop {
            let wait =
                due.map_or(LONG, |due: Instant| due.saturating_duration_since(Instant::now()));
            let mut flushed = None;
            match received.recv_timeout(wait) {
                Ok(Item::Span(span)) => {
                    batch.push(span);
                    due.get_or_insert_with(|| Instant::now() + self.settings.delay);
                    if batch.len() < self.settings.batch_max {
                        continue;
                    }
                }
                Ok(Item::Flush(done)) => flushed = Some(done),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if !batch.is_empty() {
                self.export(&batch);
                batch.clear();
            }
            due = None;
            drop(flushed);
        }
    }

    fn export(&mut self, batch: &[Span]) {
        let now = Now { instant: Instant::now(), unix_ms: Clock::System.now() };
        let body = encode(batch, &self.settings.resource, now, &mut self.random);
        let own = [("Content-Type", "application/json")];
        let named =
            self.settings.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let headers: Vec<_> = own.into_iter().chain(named).collect();
        let request = Request { headers: &headers, body: Some(&body) };
        let times = [self.settings.timeout; 2];
        let mut why = String::new();
        for pause in PAUSES.into_iter().map(Some).chain([None]) {
            match self.runtime.block_on(self.endpoint.send(&request, times)) {
                Ok(answer) if (200..300).contains(&answer.status) => return self.tell_lost(),
                Ok(answer) => {
                    why = format!("it answers {}", answer.status);
                    if !BUSY.contains(&answer.status) {
                        break;
                    }
                }
                Err(error) => why = error,
            }
            if let Some(pause) = pause {
                std::thread::sleep(pause);
            }
        }
        self.lost.fetch_add(batch.len() as u64, Ordering::Relaxed);
        tracing::warn!(collector = %self.settings.url, why, spans = batch.len(), "the collector does not take traces");
    }

    fn tell_lost(&self) {
        let lost = self.lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            tracing::warn!(collector = %self.settings.url, spans = lost, "traces were dropped: the collector is too slow");
        }
    }
}
