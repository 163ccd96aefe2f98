//! A mirror of a compacted topic stands still within a transaction, for longer than `delete.retention.ms`.
//!
//! The source aborts the transaction, deletes a key, and compacts the marker and the tombstone away. A mirror that
//! simply went on would keep the key, and would take the producer's next marker for the commit of the aborted records.

use std::time::Duration;

use super::Regions;
use super::book::Fate;
use super::checks::{are_caught_up, bytes_of, ends, views};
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
    /// Keeps the mirror paused until the source has compacted a marker away. The producers run before and after that.
    pub(super) async fn outlast_markers(&mut self) -> Option<()> {
        self.end_writers().await?;
        self.reach("a mirror that has caught up", None, 0, Self::is_fully_caught_up).await?;
        let (offset, doomed) = self.append(0, |book| book.draft_with_own_key(-1)).await?;
        let mut teller = Teller::new(self.random.next_u64(), &self.source.shared, &self.book);
        while teller.write().await.is_err() {
            self.pass(Duration::from_millis(200)).await?;
        }
        let copied = ends(&self.source);
        self.await_copy(&copied).await?;
        self.hold().await?;
        self.may_fail = true;
        self.source.event_log.note("a transaction is aborted, and a key is deleted");
        teller.end(false).await;
        let (tombstone, _) = self.append(0, |book| book.draft_tombstone(&doomed[0])).await?;
        let are_gone = |it: &Self| !it.has_batch_within(copied[0], tombstone);
        for _ in 0..COMPACTIONS_MAX {
            if are_gone(self) {
                break;
            }
            // Advances the clocks, so that the next batch begins a new segment and there is something to compact.
            self.set_clocks(2 * HOUR_MS);
            if teller.write().await.is_ok() {
                teller.end(true).await;
            }
            self.pass(CLEANER_ROUND).await?;
        }
        self.event_log.count(Event::MissedMarker, usize::from(are_gone(self)));
        self.append_to_all().await?;
        // Injects faults: the mirror's next leader must also know how long the mirror has been behind.
        self.inject_faults(self.stretch / 2).await?;
        self.release().await?;
        let has_answered = |it: &Self| it.stored()[0].failure.is_some() || it.has_caught_up();
        self.reach("a mirror that fails or catches up", None, 0, has_answered).await?;
        self.reach("an idle mirror", None, 0, |it| are_caught_up(&[&it.destination])).await?;
        self.check_replicas(&self.destination)?;
        self.book.borrow_mut().decide(&[(0, offset)], Fate::Deleted);
        self.catch_up().await?;
        self.start_writers().await
    }

    /// Whether the source's leader has a marker or a record from the offset `first` to `last` of the first partition.
    fn has_batch_within(&self, first: Offset, last: Offset) -> bool {
        views(&self.source, 0).iter().filter(|(_, view)| view.is_leader()).any(|(_, view)| {
            let bytes = bytes_of(view, first..last + 1);
            split(&bytes).map_while(Result::ok).any(|batch| batch.header().records_count > 0)
        })
    }
}
