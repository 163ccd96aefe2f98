//! The queue into which all parts of a node put their events. It never makes them wait, and counts what it drops.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{Class, Event, Kind};
use crate::clock::Clock;
use crate::text::counted;
use crate::types::Millis;

/// The most events of one class that wait.
const WAITING_MAX: usize = 2_000;
/// The number of the latest events that a new one may join.
const COMPARED_MAX: usize = 32;
/// The most bytes of a text, and of a name or a value. Clients choose many of them.
const TEXT_BYTES_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 255;
/// An event of partitions or members waits for more of them until none has come for this long, or it has this age.
const QUIET_MS: Millis = 1_000;
const WAIT_MAX_MS: Millis = 10_000;

#[derive(Debug)]
struct Waiting {
    event: Event,
    /// The monotonic times of its first and its last part.
    first: Millis,
    last: Millis,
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

    /// Records that something has happened now. The node's history also writes it to the log.
    pub fn record(&self, mut event: Event) {
        shorten(&mut event.text, TEXT_BYTES_MAX);
        let change = event.change.iter_mut();
        let values = change.flat_map(|it| [Some(&mut it.name), it.old.as_mut(), it.new.as_mut()]);
        let names = [&mut event.user, &mut event.group].into_iter().chain(&mut event.members);
        names.chain(values.flatten()).for_each(|name| shorten(name, NAME_BYTES_MAX));
        event.time = self.clock.now();
        let now = self.clock.monotonic();
        let queue = &mut self.queues.lock()[event.class() as usize];
        for earlier in queue.waiting.iter_mut().rev().take(COMPARED_MAX) {
            if earlier.event.absorb(&event) {
                earlier.last = now;
                return;
            }
            // Else the deletion of a topic could come to stand before its creation.
            let is_named = |topic| earlier.event.topics.contains_key(topic);
            if event.kind == Kind::Topic && event.topics.keys().any(is_named) {
                break;
            }
        }
        if queue.waiting.len() < WAITING_MAX {
            queue.waiting.push(Waiting { event, first: now, last: now });
        } else {
            queue.dropped += 1;
        }
    }

    /// Takes the events that wait for no further parts, or all of them. The oldest comes first.
    pub fn take(&self, all: bool) -> Vec<Event> {
        let now = self.clock.monotonic();
        let is_due = |it: &mut Waiting| {
            let has_names = !it.event.topics.is_empty() || !it.event.members.is_empty();
            let may_grow = has_names && it.event.user.is_empty();
            all || !may_grow || now - it.last >= QUIET_MS || now - it.first >= WAIT_MAX_MS
        };
        let mut taken = Vec::new();
        for (queue, class) in self.queues.lock().iter_mut().zip(Class::ALL) {
            taken.extend(queue.waiting.extract_if(.., is_due).map(|it| it.event));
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

fn shorten(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        let start = (0..=bytes_max).rev().find_map(|end| text.get(..end));
        *text = format!("{}…", start.unwrap_or_default());
    }
}
