//! A scenario with two clusters, in which the source loses records that the destination has already
//! mirrored, in each partition.
//!
//! The mirror must fail and keep the records that the source lost, whatever replaced them, and no graceful stop may
//! succeed. Only the operator's permission, or the link's setting, lets it truncate them. Even then they stay readable.
//!
//! The `book` is the model of the batches that the topic must have. The methods return `None` after
//! a violated invariant, which ends the run.

use super::book::{Entries, NO_PRODUCER_ID};
use super::checks::{are_caught_up, ends, last_batch, views};
use super::orders::Order;
use super::steps::NO_FAULTS;
use super::story::{Cause, Loss};
use super::{PARTITIONS, Regions};
use crate::counts::Event;
use crate::metadata::Metadata;
use crate::replicas::Replicas;
use vltava_client::mirrors::Action;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::Offset;

impl Regions {
    /// Makes the source lose mirrored records, and checks the mirror's reaction. The producers run before that, and
    /// after it unless the clusters have diverged.
    pub(super) async fn lose_records(&mut self, loss: Loss) -> Option<()> {
        // In some runs the link is set to *follow* losses: to truncate the mirror without asking.
        if loss.is_followed {
            self.event_log.count(Event::ChangedSetting, 1);
            self.reach(
                "a link that follows losses",
                Some(Order::FollowLosses),
                NO_FAULTS,
                |regions| regions.follows_losses() && regions.destination.is_fully_in_sync(),
            )
            .await?;
        }

        let (mirror_ends, remaining) = match loss.cause {
            Cause::UncleanElection => self.elect_uncleanly(loss).await?,
            Cause::Snapshot | Cause::Copy => self.restore_old_disks(loss).await?,
        };

        // From now on the book expects only the remaining batches, but the lost ones must stay
        // readable somewhere. `mirrored` has the batches that it expected before.
        let starts = self.required_starts(&self.destination);
        let mirrored = self.book.borrow_mut().replace(remaining, &starts);
        // New records can cover the loss, so that the source's end offsets do not give it away.
        if loss.is_covered {
            self.fill_source_to(&mirror_ends).await?;
        }

        if loss.is_followed {
            self.event_log.count(Event::FollowedLoss, 1);
            self.release_mirror().await?;
        } else {
            self.await_failure(&mirror_ends).await?;
            // The failed mirror must still have the batches from before the loss. So put those into
            // the book for this check, and then swap back.
            let after_loss = self.book.borrow_mut().swap(mirrored);
            self.check_kept(&mirror_ends)?;
            let mirrored = self.book.borrow_mut().swap(after_loss);

            // The operator makes the failed mirror the primary, so its batches are the expected
            // ones again.
            if loss.fails_over {
                self.event_log.count(Event::FailoverAfterLoss, 1);
                self.append_to_all().await?;
                let starts = self.required_starts(&self.source);
                self.book.borrow_mut().replace(mirrored, &starts);
                self.has_diverged = true;
                return Some(());
            }
        }

        self.append_to_all().await?;
        self.catch_up().await?;
        self.start_writers().await
    }

    /// Makes the source lose records, by restarting all its nodes from old copies of their disks.
    /// Returns the mirror's end offsets, and the batches that the source still has.
    async fn restore_old_disks(&mut self, loss: Loss) -> Option<(Vec<Offset>, Entries)> {
        self.wait_until("a healthy source", |regions| regions.source.is_fully_in_sync()).await?;
        self.source.event_log.note("the disks of all nodes are copied");
        let copies: Vec<_> =
            self.source.machines.iter().map(|machine| machine.files().after_kill()).collect();
        let remaining = self.book.borrow().entries();
        // A `Copy` is taken while the nodes are off, and a `Snapshot` while they run on.
        if loss.cause == Cause::Copy {
            self.source.node_with_loss = None;
            for machine in &mut self.source.machines {
                machine.kill(&self.source.network);
            }
        } else {
            self.inject_faults(self.steps_per_stretch / 2).await?;
        }

        self.wait_until("a healthy source", |regions| regions.source.is_fully_in_sync()).await?;
        // These records are mirrored, but are not on the copies.
        self.write_doomed_records(loss).await?;
        self.kill_source();
        let mirror_ends = self.await_loss(loss).await?;

        self.source.event_log.note("all nodes start from the old copies of their disks");
        self.event_log.count(Event::SourceRestore, 1);
        let source = &mut self.source;
        for (machine, copy) in source.machines.iter_mut().zip(&copies) {
            machine.put_back(&source.network, copy);
        }

        // The source has gone back in time, so reset the checkers of its invariants, and forget the
        // newest metadata that it has shown.
        source.replicas = Replicas::new(source.event_log.clone());
        source.metadata = Metadata::new(source.event_log.clone());
        source.node_with_loss = None;
        self.images[usize::from(source.site.subnet)] = None;
        self.is_source_dead = false;
        self.wait_until("a restored source", |regions| are_caught_up(&[&regions.source])).await?;
        Some((mirror_ends, remaining))
    }

    /// Makes the source lose records by an unclean election. Returns the mirror's end offsets, and
    /// the batches that the source still has.
    ///
    /// One replica misses the last records, one gets a new disk, and one of these two is elected
    /// while the third is down. No transaction is open: it would lose its marker, and hang as in
    /// Kafka.
    async fn elect_uncleanly(&mut self, loss: Loss) -> Option<(Vec<Offset>, Entries)> {
        self.end_writers().await?;
        self.wait_until("a mirror that has caught up", Self::is_fully_caught_up).await?;

        let mut nodes = [0, 1, 2];
        let mut remaining = self.book.borrow().entries();
        self.random.shuffle(&mut nodes);
        let [behind, wiped, last] = nodes;
        // This keeps the waits below from restarting the source's stopped nodes.
        self.is_source_dead = true;
        self.source.stop_node(behind).await;
        self.write_doomed_records(loss).await?;
        self.source.stop_node(wiped).await;
        let id = self.topic_id(&self.source);
        let source = &mut self.source;
        source.machines[last].kill(&source.network);
        source.machines[wiped].wipe(&source.network, source.site.disks());
        // The source's committed records are about to change, so suspend their check.
        source.replicas.exempt_topic(id);

        let mirror_ends = self.await_loss(loss).await?;
        self.event_log.count(Event::UncleanElection, 1);
        self.source.start(behind);
        self.source.start(wiped);
        self.reach(
            "an unclean election",
            Some(Order::ElectUncleanly),
            NO_FAULTS,
            Self::has_source_leaders,
        )
        .await?;
        self.is_source_dead = false;
        self.wait_until("a source that has recovered", |regions| are_caught_up(&[&regions.source]))
            .await?;

        self.source.replicas.exempt_topic(None);
        let ends = ends(&self.source);
        remaining.retain(|(partition, offset), _| *offset < ends[*partition as usize]);
        // If the wiped replica has won, the old records from before the mirror's start are gone
        // too.
        if ends.iter().zip(&self.history_ends).any(|(end, history)| end < history) {
            self.keeps_history[usize::from(self.source.site.subnet)] = false;
        }
        Some((mirror_ends, remaining))
    }

    /// Whether each partition has a leader in the source.
    fn has_source_leaders(&self) -> bool {
        (0..PARTITIONS).all(|partition| {
            views(&self.source, partition).iter().any(|(_, view)| view.is_leader())
        })
    }

    /// Has the mirror copy new records in each partition, then pauses it if it must not notice the source losing them.
    async fn write_doomed_records(&mut self, loss: Loss) -> Option<()> {
        let ends = self.append_to_all().await?;
        self.await_copy(&ends).await?;
        if loss.is_covered {
            self.hold_mirror().await?;
        }
        Some(())
    }

    /// Returns the mirror's end offsets while the source is off. Records beyond them exist nowhere any more.
    async fn await_loss(&mut self, loss: Loss) -> Option<Vec<Offset>> {
        self.run_for(super::REQUEST_DELAY_MAX).await?;
        self.wait_until("an idle mirror", |regions| are_caught_up(&[&regions.destination])).await?;
        let ends = ends(&self.destination);
        self.book.borrow_mut().forget_from(&ends);
        self.common_ends.clear();
        self.may_fail = !loss.is_followed || self.story.is_compacted;
        if loss.is_followed {
            let id = self.topic_id(&self.destination);
            self.destination.replicas.exempt_topic(id);
        }
        Some(ends)
    }

    /// Writes to the source until a batch ends exactly at each of the mirror's end offsets, and perhaps further.
    async fn fill_source_to(&mut self, mirror_ends: &[Offset]) -> Option<()> {
        for ((partition, end), goal) in (0..).zip(ends(&self.source)).zip(mirror_ends) {
            if let Ok(missing @ 1..) = usize::try_from(goal - end) {
                self.append(partition, |book| book.draft(NO_PRODUCER_ID, missing)).await?;
            }
        }

        let last_epoch = |world, partition| {
            last_batch(world, partition).map(|header| header.partition_leader_epoch)
        };
        let reused_epochs = (0..PARTITIONS)
            .filter(|&partition| {
                last_epoch(&self.source, partition) == last_epoch(&self.destination, partition)
            })
            .count();
        self.event_log.count(Event::ReusedEpoch, reused_epochs);
        if self.random.below(3) > 0 {
            self.append_to_all().await?;
        }
        Some(())
    }

    /// Lets the mirror see the source again, and waits until all its partitions have failed. In
    /// half of the runs the operator first asks for a graceful stop, which must not succeed.
    /// `mirror_ends` are the mirror's end offsets at the time of the loss.
    async fn await_failure(&mut self, mirror_ends: &[Offset]) -> Option<()> {
        if self.random.below(2) == 0 {
            self.destination.event_log.note("the operator asks for a graceful stop");
            self.is_link_cut = false;
            self.reach(
                "the end of a stop",
                Some(Order::Change(Action::Stop)),
                NO_FAULTS,
                |regions| regions.has_failed_or_grown(mirror_ends) || regions.has_stopped(),
            )
            .await?;
            self.await_late_requests().await?;
            if self.has_stopped() {
                self.destination
                    .event_log
                    .report_violation("a graceful stop passes, and the source has other records");
                return None;
            }
        }

        self.release_mirror().await?;
        self.reach(
            "the failure of a mirror that differs",
            None,
            self.steps_per_stretch / 2,
            |regions| regions.has_failed_or_grown(mirror_ends),
        )
        .await?;
        self.event_log.count(Event::FailedMirror, 1);
        self.wait_until("an idle mirror", |regions| are_caught_up(&[&regions.destination])).await
    }

    /// Whether all partitions of the mirror have failed, or one has grown beyond `mirror_ends`. The
    /// latter is a violation, which `check_kept` reports.
    fn has_failed_or_grown(&self, mirror_ends: &[Offset]) -> bool {
        self.stored().iter().all(|stored| stored.failure.is_some())
            || ends(&self.destination).iter().zip(mirror_ends).any(|(now, then)| now > then)
    }

    fn has_stopped(&self) -> bool {
        matches!(self.phase(), Some(Phase::Sealing | Phase::Stopped))
    }

    /// Checks that the failed mirror still has all the records that were expected before the source lost some.
    fn check_kept(&self, mirror_ends: &[Offset]) -> Option<()> {
        let ends = ends(&self.destination);
        if ends != mirror_ends {
            let text = format!(
                "the mirror differs from its source, and has moved from {mirror_ends:?} to {ends:?}"
            );
            self.destination.event_log.report_violation(text);
        }
        self.check_replicas(&self.destination)
    }
}
