//! Writes records that cannot be delivered to the dead-letter queue, then archives them.
//!
//! A record is archived only once its dead letter is written. Until then it stays in flight, and
//! the share coordinator knows that, so a later leader goes on with it. The limit on the records in
//! flight thus bounds the letters that wait, and at last holds up the group.

use std::sync::Arc;

use super::dependencies::DeadLetters;
use super::handle::{SharePartition, SharedState};
use super::machine::DeadLetter;
use super::runs::Span;
use super::writes::Write;
use vltava_protocol::backoff::Backoff;
use vltava_protocol::types::{Millis, Offset};

/// The backoff between two attempts to write dead letters.
const BACKOFF: Backoff = Backoff::new(100, 5_000);
/// A shorter wait is not reported, since a change of the queue's leader causes one too.
const REPORTED_AFTER_MS: Millis = 5_000;

/// What keeps dead letters from being written.
pub(super) struct Obstacle {
    /// The monotonic time of the first failure since the last success.
    since: Millis,
    /// The reason for the last failure.
    why: String,
}

impl SharePartition {
    /// Queues dead letters, which a task writes soon.
    pub(super) fn queue_dead_letters(
        self: &Arc<Self>,
        state: &mut SharedState,
        mut letters: Vec<DeadLetter>,
    ) {
        state.letters.append(&mut letters);
        if !state.letters.is_empty() && !std::mem::replace(&mut state.has_writer_of_letters, true) {
            self.run(self.clone().write_letters());
        }
    }

    /// The reason why dead letters cannot be written, if they have waited for some seconds.
    pub(super) fn obstacle_to_letters(&self) -> Option<String> {
        let state = self.state.lock();
        let obstacle = state.obstacle_to_letters.as_ref()?;
        let waited_ms = self.node.clock.monotonic() - obstacle.since;
        (waited_ms >= REPORTED_AFTER_MS).then(|| obstacle.why.clone())
    }

    /// The task that writes the queued dead letters, for as long as this broker leads.
    async fn write_letters(self: Arc<Self>) {
        let mut backoff = BACKOFF;
        while let Some(letters) = self.next_letters() {
            match self.node.write_letters(DeadLetters::new(&self, &letters)).await {
                Ok(end) => {
                    self.archive_before(end, letters);
                    backoff.reset();
                }
                Err(why) => {
                    self.postpone(letters, why);
                    tokio::time::sleep(backoff.next_delay()).await;
                    if !self.leads() {
                        // Whoever opens the share partition next finds the letters in its state.
                        self.end();
                        return;
                    }
                }
            }
        }
    }

    /// Archives the records of `letters` before `end`, and queues the other letters again.
    fn archive_before(self: &Arc<Self>, end: Offset, letters: Vec<DeadLetter>) {
        let (mut state, _, settings) = self.lock_state();
        state.obstacle_to_letters = None;
        let before = state.machine.next_fetch_offset(&settings);

        let mut archived = Vec::new();
        for letter in letters {
            let Span { first, last } = letter.records;
            if first < end {
                archived.extend(state.machine.archive(Span::new(first, last.min(end - 1))));
            }
            if last >= end {
                let records = Span::new(first.max(end), last);
                state.letters.push(DeadLetter { records, ..letter });
            }
        }

        self.write(&mut state, Write::without_reply(archived));
        self.wake_if_available(before, &state, &settings);
    }

    /// Queues `letters` again after a failure.
    fn postpone(self: &Arc<Self>, letters: Vec<DeadLetter>, why: String) {
        let (mut state, now, _) = self.lock_state();
        let since = state.obstacle_to_letters.as_ref().map_or(now, |obstacle| obstacle.since);
        state.obstacle_to_letters = Some(Obstacle { since, why });

        // Records that retention has deleted are no longer in flight, so nothing would bound their
        // letters.
        let start = state.machine.start;
        state.letters.extend(letters.into_iter().filter(|letter| letter.records.last >= start));
    }

    /// All dead letters that wait; none ends the task.
    fn next_letters(&self) -> Option<Vec<DeadLetter>> {
        let mut state = self.state.lock();
        let letters = std::mem::take(&mut state.letters);
        if letters.is_empty() {
            state.has_writer_of_letters = false;
            state.obstacle_to_letters = None;
            return None;
        }
        Some(letters)
    }
}
