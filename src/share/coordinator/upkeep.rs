//! Keeps `__share_group_state` small: deletes redundant records, renews old snapshots, and forgets deleted topics.
//!
//! The state topic is not compacted. Its records before the oldest current snapshot are redundant. A rarely used share
//! partition would hold back their deletion, so its snapshot is written again from time to time.

use tracing::info;

use super::machine::{ShareMachine, Timer};
use super::records;
use super::state::Snapshot;
use vltava_coordinator::Decision;
use vltava_protocol::types::{Millis, Offset};

impl ShareMachine {
    /// The first offset of this shard's log that is still needed.
    fn first_needed(&self) -> Offset {
        let oldest = self.states.values().map(|state| state.snapshot_at).min();
        oldest.unwrap_or(self.last_snapshot_offset)
    }

    /// Requests the deletion of the redundant records.
    pub(super) fn prune(&mut self, now: Millis) -> Decision<Self> {
        let first_needed = self.first_needed();
        let is_new = first_needed > self.pruned_to;
        self.pruned_to = first_needed;
        let next = Some(now + self.settings.prune_interval_ms);
        Decision {
            redundant_before: is_new.then_some(first_needed),
            timers: vec![(Timer::Prune, next)],
            ..Decision::default()
        }
    }

    /// Writes the snapshots of share partitions that have not had one for a while ("cold" ones) again, so
    /// that the older records can be deleted, and sets the timer for the next round.
    ///
    /// Nothing is written if every snapshot is such a renewal already, because then no partition has been
    /// in use since the last round.
    pub(super) fn write_cold_snapshots(&mut self, now: Millis) -> Decision<Self> {
        let mut out = Decision::default();
        // A renewal keeps the creation time of its snapshot, and gets a new time of writing.
        let are_all_renewed =
            self.states.values().all(|state| state.now.created_ms != state.now.written_ms);
        if !are_all_renewed {
            let written_before = now - self.settings.cold_interval_ms;
            for (key, state) in
                self.states.iter().filter(|(_, state)| state.now.written_ms <= written_before)
            {
                let renewed = Snapshot {
                    snapshot_epoch: state.now.snapshot_epoch.saturating_add(1),
                    written_ms: now,
                    ..state.now.clone()
                };
                // A snapshot that cannot be written must not hold up the others.
                let _ = self.put(records::snapshot(key, &renewed), &mut out);
                if self.is_full(&out) {
                    break;
                }
            }
        }

        // If the records have filled a batch, cold snapshots may remain, so go on at once.
        let next = if self.is_full(&out) { now } else { now + self.settings.cold_interval_ms };
        out.timers.push((Timer::Cold, Some(next)));
        out
    }

    /// Deletes the states of partitions whose topic is gone.
    pub(super) fn end_deleted_topics(&mut self, now: Millis) -> Decision<Self> {
        let mut out = Decision::default();
        let gone = self.states.keys().filter(|key| self.image.topics.by_id(key.topic_id).is_none());
        for key in gone {
            let _ = self.put(records::tombstone(key), &mut out);
            if self.is_full(&out) {
                out.timers.push((Timer::DeletedTopics, Some(now)));
                break;
            }
        }

        if !out.records.is_empty() {
            info!(
                count = out.records.len(),
                "deleting the state of share partitions of deleted topics"
            );
        }
        out
    }
}
