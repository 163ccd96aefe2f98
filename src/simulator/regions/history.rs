//! A scenario with two clusters of different retentions, in which the mirrored topic begins with
//! old records, its *history*. A cluster keeps them for as long as its operator has said: by its
//! own setting if its link excludes `retention.*` from mirroring, and by the source's otherwise.
//!
//! The methods return `None` after a violated invariant, which ends the run.

use std::time::Duration;

use super::book::NO_PRODUCER_ID;
use super::checks::{ends, views};
use super::orders::Order;
use super::steps::NO_FAULTS;
use super::story::{DAY_MS, Expiry, History};
use super::{PARTITIONS, Regions, WEST};
use crate::counts::Event;
use crate::world::World;
use vltava_protocol::types::{Millis, Offset};

/// The age of the old records.
const AGE_MS: Millis = 20 * DAY_MS;
/// Longer than the time between two rounds of retention.
const RETENTION_ROUND: Duration = Duration::from_secs(3);

impl Regions {
    /// Writes the old records, and starts the mirror. No producer runs yet, so no segment has newer records too.
    pub(super) async fn migrate_history(&mut self, history: History) -> Option<()> {
        self.event_log.count(Event::OtherDefaults, 1);
        self.event_log.count_if(Event::OwnRetention, self.story.excludes_retention(WEST));
        self.write_history().await?;
        self.keeps_history = [true, !self.story.excludes_retention(WEST) || history.is_archive];
        self.start_mirror().await?;
        self.wait_until("the old records in the mirror", Self::is_fully_caught_up).await?;
        self.await_retention().await?;
        self.read_back(&self.destination).await?;
        match history.expiry {
            Some(expiry) => self.expire_history(expiry, history.is_missed).await,
            None => Some(()),
        }
    }

    /// Writes two batches of old records to each partition of the source.
    async fn write_history(&mut self) -> Option<()> {
        for partition in (0..PARTITIONS).cycle().take(2 * PARTITIONS as usize) {
            let count = 1 + self.random.below(3);
            self.append(partition, |book| book.draft(NO_PRODUCER_ID, count).aged(AGE_MS)).await?;
        }
        self.history_ends = ends(&self.source);
        Some(())
    }

    /// Makes the source delete its old records, because time passes or its retention is shortened,
    /// as `expiry` says. Then lets the mirror catch up. With `is_missed`, the source first gets
    /// more old records while the mirror is paused or cut off, so that the mirror never sees them.
    async fn expire_history(&mut self, expiry: Expiry, is_missed: bool) -> Option<()> {
        if is_missed {
            self.event_log.count(Event::PauseBeyondRetention, 1);
            self.hold_mirror().await?;
            let copied_ends = self.history_ends.clone();
            self.write_history().await?;
            // The mirror is not expected to have the records that it misses.
            self.book.borrow_mut().forget_from(&copied_ends);
        }

        self.source.event_log.note(format!("the old records expire by {expiry:?}"));
        // The source (east) drops the old records. The west keeps them only with a retention of its
        // own.
        let west_keeps =
            self.story.excludes_retention(WEST) && self.keeps_history[usize::from(WEST)];
        self.keeps_history = [false, west_keeps];
        let order = match expiry {
            Expiry::Time => {
                // The records are 20 days old, and the source keeps 30, so 15 more days suffice.
                self.set_clocks(15 * DAY_MS);
                None
            }
            Expiry::Setting => Some(Order::ShortenRetention),
        };
        self.event_log.count_if(Event::ChangedSetting, order.is_some());
        self.reach("retention at the source", order, NO_FAULTS, |regions| {
            regions.has_dropped_history(&regions.source)
        })
        .await?;

        self.append_to_all().await?;
        self.release_mirror().await?;
        self.catch_up().await
    }

    /// Waits until the mirror has deleted the old records if it is meant to, and gives it the time to do so if not.
    async fn await_retention(&mut self) -> Option<()> {
        if self.must_keep_history(&self.destination) {
            return self.run_for(RETENTION_ROUND).await;
        }
        self.wait_until("retention in the mirror", |regions| {
            regions.has_dropped_history(&regions.destination)
        })
        .await
    }

    /// Whether a cluster is healthy, and all its replicas have deleted the old records.
    fn has_dropped_history(&self, world: &World) -> bool {
        world.is_fully_in_sync()
            && (0..).zip(&self.history_ends).all(|(partition, end)| {
                views(world, partition).iter().all(|(_, view)| view.log_start_offset() >= *end)
            })
    }

    pub(super) fn must_keep_history(&self, world: &World) -> bool {
        self.keeps_history[usize::from(world.site.subnet)]
    }

    /// The offset from which on a cluster must have all records, by partition.
    pub(super) fn required_starts(&self, world: &World) -> Vec<Offset> {
        let must_keep = self.must_keep_history(world);
        self.history_ends.iter().map(|end| if must_keep { 0 } else { *end }).collect()
    }

    /// Updates whether the old source must keep the old records, once the failback has started.
    ///
    /// Unless its link excludes the retention, the old source gets the retention of the new one. If
    /// it `has_older_records`, which the new source has already deleted, it may lose them only if
    /// the operator has allowed it to truncate.
    pub(super) fn inherit_retention(&mut self, has_older_records: bool) {
        let subnet = self.destination.site.subnet;
        let is_refused = has_older_records && !self.has_truncated.get();
        if !self.story.excludes_retention(subnet)
            && !self.must_keep_history(&self.source)
            && !is_refused
        {
            self.keeps_history[usize::from(subnet)] = false;
        }
    }

    /// Sets all clocks ahead: those of both clusters, and the producers'.
    pub(super) fn set_clocks(&self, by_ms: Millis) {
        self.event_log.note(format!("all clocks are set by {by_ms} ms"));
        self.book.borrow().clock.set_by(by_ms);
        for machine in self.source.machines.iter().chain(&self.destination.machines) {
            machine.clock.set_by(by_ms);
        }
    }
}
