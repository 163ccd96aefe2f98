//! The queue into which all parts of a node put their events. It never makes them wait, and counts what it drops.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{Class, Event, Kind};
use crate::clock::Clock;
use crate::text::counted;
use crate::types::Millis;

/// The most events of one class that wait.
const WAITING_MAX: usize = 2_000;
/// How many of the latest events are tried for merging with a new one.
const COMPARED_MAX: usize = 32;
/// The most bytes of a text, and of a name or a value. Clients choose many of them.
const TEXT_BYTES_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 255;
/// An event about partitions or members stays in the queue, so that similar events can be merged
/// into it. It leaves when none has come for `QUIET_MS`, or at the age of `WAIT_MAX_MS`.
const QUIET_MS: Millis = 1_000;
const WAIT_MAX_MS: Millis = 10_000;

/// An event in the queue.
#[derive(Debug)]
struct Waiting {
    event: Event,
    /// The monotonic times of the first and the last event that were merged into it.
    first: Millis,
    last: Millis,
}

impl Waiting {
    /// Whether the event no longer waits for similar events.
    fn is_due(&self, now: Millis) -> bool {
        let may_grow = self.event.has_names() && self.event.user.is_empty();
        !may_grow || now - self.last >= QUIET_MS || now - self.first >= WAIT_MAX_MS
    }
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Vec<Waiting>,
    dropped: usize,
}

/// Takes a node's events. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Recorder {
    clock: Clock,
    queues: Arc<Mutex<[Queue; 3]>>,
}

impl Recorder {
    /// An empty recorder.
    pub fn new(clock: Clock) -> Self {
        Self { clock, queues: Arc::default() }
    }

    /// Records that `event` has happened now. The node's history also writes it to the log.
    ///
    /// The event is merged into a recent similar one if possible, and is dropped if the queue of
    /// its class is full.
    pub fn record(&self, mut event: Event) {
        shorten_texts(&mut event);
        event.time = self.clock.now();
        let now = self.clock.monotonic();

        // Each class of events has its own queue, so a flood of one class drops no events of another.
        let queue = &mut self.queues.lock()[event.class() as usize];
        for earlier in queue.waiting.iter_mut().rev().take(COMPARED_MAX) {
            if earlier.event.absorb(&event) {
                // A queued event waits a little for similar ones. That wait starts anew now, up to
                // a limit that counts from `first`.
                earlier.last = now;
                return;
            }
            // Stop at an event about the same topic. Merging into an even earlier event could put
            // the deletion of a topic before its creation.
            if event.kind == Kind::Topic
                && event.topics.keys().any(|topic| earlier.event.topics.contains_key(topic))
            {
                break;
            }
        }

        if queue.waiting.len() < WAITING_MAX {
            queue.waiting.push(Waiting { event, first: now, last: now });
        } else {
            queue.dropped += 1;
        }
    }

    /// Takes the events that no longer wait for similar ones, or every event if `all` is set. The
    /// oldest comes first. Dropped events are reported as a gap.
    pub fn take(&self, all: bool) -> Vec<Event> {
        let now = self.clock.monotonic();
        let mut taken = Vec::new();
        for (queue, class) in self.queues.lock().iter_mut().zip(Class::ALL) {
            let due = queue.waiting.extract_if(.., |waiting| all || waiting.is_due(now));
            taken.extend(due.map(|waiting| waiting.event));

            if queue.dropped > 0 {
                let count = counted(std::mem::take(&mut queue.dropped), "event");
                let text =
                    format!("too many {} came at once, so the history lacks {count}", class.name());
                taken.push(Event { time: self.clock.now(), ..Kind::Gap.event(text) });
            }
        }

        taken.sort_by_key(|event| event.time);
        taken
    }
}

/// Limits the length of each text in `event` that a client may have chosen.
fn shorten_texts(event: &mut Event) {
    shorten(&mut event.text, TEXT_BYTES_MAX);
    shorten(&mut event.user, NAME_BYTES_MAX);
    shorten(&mut event.group, NAME_BYTES_MAX);
    for member in &mut event.members {
        shorten(member, NAME_BYTES_MAX);
    }
    if let Some(change) = &mut event.change {
        shorten(&mut change.name, NAME_BYTES_MAX);
        for value in change.old.iter_mut().chain(&mut change.new) {
            shorten(value, NAME_BYTES_MAX);
        }
    }
}

/// Cuts `text` to at most `bytes_max` bytes between two characters, and marks the cut with `…`.
fn shorten(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        let start = (0..=bytes_max).rev().find_map(|end| text.get(..end));
        *text = format!("{}…", start.unwrap_or_default());
    }
}
