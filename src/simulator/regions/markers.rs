//! A scenario with two clusters: the mirror of a compacted topic stands still within a transaction,
//! for longer than `delete.retention.ms`.
//!
//! The source aborts the transaction, deletes a key, and compacts the marker and the tombstone away. A mirror that
//! simply went on would keep the key, and would take the producer's next marker for the commit of the aborted records.

use std::time::Duration;

use super::Regions;
use super::book::{Fate, NO_PRODUCER_ID};
use super::checks::{are_caught_up, ends, read_batches, views};
use super::story::HOUR_MS;
use crate::clients::writers::Teller;
use crate::counts::Event;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::split;

/// A marker is removed only by the third compaction: one removes its records, one sets its deletion time, and one comes
/// after that time.
const COMPACTIONS_MAX: usize = 6;
/// Longer than the interval between two rounds of the cleaner.
const CLEANER_ROUND: Duration = Duration::from_millis(3_200);

impl Regions {
    /// Pauses or cuts off the mirror until the source has compacted an abort marker and a tombstone
    /// away, and checks that the mirror then shows neither the aborted records nor the deleted key.
    /// The producers run before and after that. Returns `None` after a violated invariant.
    pub(super) async fn outlast_markers(&mut self) -> Option<()> {
        self.end_writers().await?;
        self.wait_until("a mirror that has caught up", Self::is_fully_caught_up).await?;

        // The mirror copies a record with a key of its own, which is deleted below, and the start
        // of a transaction. Both are in partition 0. The `Teller` is a transactional producer.
        let (offset, values_to_delete) =
            self.append(0, |book| book.draft_with_unique_key(NO_PRODUCER_ID)).await?;
        let mut teller = Teller::new(self.random.next_u64(), &self.source.shared, &self.book);
        while teller.write().await.is_err() {
            self.run_for(Duration::from_millis(200)).await?;
        }
        let copied_ends = ends(&self.source);
        self.await_copy(&copied_ends).await?;

        self.hold_mirror().await?;
        self.may_fail = true;
        self.source.event_log.note("a transaction is aborted, and a key is deleted");
        let commits = false;
        teller.end(commits).await;
        let (tombstone, _) =
            self.append(0, |book| book.draft_tombstone(&values_to_delete[0])).await?;

        // Whether the source has compacted away every batch from the abort marker to the tombstone.
        let are_gone = |regions: &Self| !regions.has_batch_within(copied_ends[0], tombstone);
        for _ in 0..COMPACTIONS_MAX {
            if are_gone(self) {
                break;
            }
            // Advance the clocks, so that the next batch begins a new segment, and there is
            // something to compact.
            self.set_clocks(2 * HOUR_MS);
            if teller.write().await.is_ok() {
                let commits = true;
                teller.end(commits).await;
            }
            self.run_for(CLEANER_ROUND).await?;
        }
        self.event_log.count_if(Event::MissedMarker, are_gone(self));

        self.append_to_all().await?;
        // Faults may change the mirror's leader. The next leader must also know how long the mirror
        // has been behind.
        self.inject_faults(self.steps_per_stretch / 2).await?;
        self.release_mirror().await?;

        self.wait_until("a mirror that fails or catches up", |regions| {
            regions.stored()[0].failure.is_some() || regions.has_caught_up()
        })
        .await?;
        self.wait_until("an idle mirror", |regions| are_caught_up(&[&regions.destination])).await?;
        self.check_replicas(&self.destination)?;

        // Once the mirror has caught up, if need be after a recovery, the deleted record must be
        // gone.
        self.book.borrow_mut().decide(&[(0, offset)], Fate::Deleted);
        self.catch_up().await?;
        self.start_writers().await
    }

    /// Whether the source's leader has a marker or a record from the offset `first` to `last` of the first partition.
    fn has_batch_within(&self, first: Offset, last: Offset) -> bool {
        views(&self.source, 0).iter().filter(|(_, view)| view.is_leader()).any(|(_, view)| {
            let bytes = read_batches(view, first..last + 1);
            split(&bytes).map_while(Result::ok).any(|batch| batch.header().records_count > 0)
        })
    }
}
