//! Writes records that cannot be delivered to the dead-letter queue, then archives them.
//!
//! All dead letters that have accumulated since the last write are written together. So a queue that refuses them, or
//! answers late, holds up the share partition once, and not for each record.

use std::sync::Arc;

use super::dependencies::DeadLetters;
use super::handle::{SharePartition, SharedState};
use super::machine::DeadLetter;
use super::writes::Write;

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

    /// The task that writes the queued dead letters, and archives their records even if that fails.
    async fn write_letters(self: Arc<Self>) {
        while let Some(letters) = self.next_letters() {
            if let Err(code) = self.node.write_letters(DeadLetters::new(&self, &letters)).await {
                let group = &self.group;
                let name = &self.replica.name;
                tracing::error!(%group, partition = %name, %code, "cannot write to the dead-letter queue; the records are archived without dead letters");
            }

            let (mut state, _, settings) = self.lock_state();
            let before = state.machine.next_fetch_offset(&settings);
            let archived =
                letters.iter().flat_map(|letter| state.machine.archive(letter.records)).collect();
            self.write(&mut state, Write::without_reply(archived));
            self.wake_if_available(before, &state, &settings);
        }
    }

    /// The dead letters that have accumulated since the last write; none ends the task.
    fn next_letters(&self) -> Option<Vec<DeadLetter>> {
        let mut state = self.state.lock();
        let letters = std::mem::take(&mut state.letters);
        state.has_writer_of_letters = !letters.is_empty();
        (!letters.is_empty()).then_some(letters)
    }
}
