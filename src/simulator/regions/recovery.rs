//! A mirror that is paused or has failed in a run with two clusters, and the operator's ways to
//! make it match its source again. The methods return `None` after a violated invariant, which ends
//! the run.

use super::checks::{are_caught_up, ends, has_deleted, last_batch, views};
use super::orders::Order;
use super::steps::NO_FAULTS;
use super::{PARTITIONS, REQUEST_DELAY_MAX, Regions};
use crate::counts::Event;
use vltava_client::mirrors::Action;
use vltava_protocol::mirrors::state::Phase;
use vltava_protocol::types::Offset;

impl Regions {
    /// Pauses the mirror or cuts its link, until [`Self::release_mirror`]. A fault may end the cut
    /// earlier.
    pub(super) async fn hold_mirror(&mut self) -> Option<()> {
        if self.random.below(3) == 0 {
            self.is_link_cut = true;
            self.cut_link();
            return Some(());
        }
        self.event_log.count(Event::Pause, 1);
        self.change_phase(Action::Pause, Phase::Paused, NO_FAULTS).await?;
        self.await_late_requests().await
    }

    /// Lets the mirror go on, if it is held.
    pub(super) async fn release_mirror(&mut self) -> Option<()> {
        self.is_link_cut = false;
        self.heal();
        if self.phase() != Some(Phase::Mirroring) {
            self.change_phase(Action::Resume, Phase::Mirroring, NO_FAULTS).await?;
            self.await_late_requests().await?;
        }
        Some(())
    }

    /// Waits until no operator request is in flight, because a late one could undo the next request.
    pub(super) async fn await_late_requests(&mut self) -> Option<()> {
        self.heal();
        self.wait_until("a healthy destination", |regions| regions.destination.is_fully_in_sync())
            .await?;
        self.run_for(REQUEST_DELAY_MAX).await
    }

    /// Waits until the mirror has committed the records before these offsets.
    pub(super) async fn await_copy(&mut self, wanted: &[Offset]) -> Option<()> {
        self.wait_until("the source's last records in the mirror", |regions| {
            ends(&regions.destination).iter().zip(wanted).all(|(end, wanted)| end >= wanted)
        })
        .await
    }

    /// Whether the mirror runs, and ends with the same batches as the source. Requires that nobody writes.
    pub(super) fn has_caught_up(&self) -> bool {
        let last = |world, partition| {
            let header = last_batch(world, partition)?;
            Some((header.base_offset, header.partition_leader_epoch, header.max_timestamp))
        };
        self.is_aligned()
            && self.stored().iter().all(|stored| stored.failure.is_none())
            && self.is_fully_caught_up()
            && (0..PARTITIONS).all(|partition| {
                last(&self.source, partition) == last(&self.destination, partition)
            })
    }

    /// Waits until the mirror has caught up, with `--recover --truncate` for partitions that fail, and reads it back.
    /// Nobody writes.
    pub(super) async fn catch_up(&mut self) -> Option<()> {
        let id = self.topic_id(&self.destination);
        self.destination.replicas.exempt_topic(id);
        self.common_ends.clear();
        let goal = "the source's records in the mirror";
        let faults = self.steps_per_stretch / 2;
        self.reach(goal, Some(Order::Recover), faults, Self::has_caught_up).await?;

        self.may_fail = false;
        self.destination.replicas.exempt_topic(None);
        self.common_ends = vec![Offset::MAX; PARTITIONS as usize];

        let has_recovered = self.has_recovered.take();
        self.event_log.count_if(Event::Recovery, has_recovered);
        let was_allowed = has_recovered || self.follows_losses();
        if was_allowed && self.must_keep_history(&self.destination) && has_deleted(&self.source) {
            // The mirror may have been copied again from the source's log start.
            self.book.borrow_mut().owe_before(&self.history_ends);
            self.keeps_history[usize::from(self.destination.site.subnet)] = false;
        }
        self.read_back(&self.destination).await
    }

    /// Ends the producers, and *fails back*: makes the former source a mirror of the present one.
    /// As the manual describes it, the operator passes `--truncate` only if the preview counts
    /// records that would be truncated.
    pub(super) async fn fail_back_with_preview(&mut self) -> Option<()> {
        self.end_writers().await?;
        self.wait_until("idle clusters", |regions| {
            are_caught_up(&[&regions.source]) && are_caught_up(&[&regions.destination])
        })
        .await?;

        // The roles are already swapped, so `destination` is the former source. Note whether it
        // still has records that the present source has deleted.
        let log_start = |world, partition| {
            views(world, partition).iter().map(|(_, view)| view.log_start_offset()).max()
        };
        let has_older_records = (0..PARTITIONS).any(|partition| {
            log_start(&self.destination, partition) < log_start(&self.source, partition)
        });
        self.event_log.count_if(Event::FailbackWithHistory, has_older_records);

        // The start may truncate the destination, so suspend the checks of its records.
        self.announce_start();
        self.may_fail = true;
        self.has_truncated.set(false);
        self.reach(
            "the failback",
            Some(Order::StartAfterPreview),
            self.steps_per_stretch / 2,
            |regions| regions.phase() == Some(Phase::Mirroring),
        )
        .await?;
        // The former source may now get the new one's retention, and so need not keep old records.
        self.inherit_retention(has_older_records);
        self.append_to_all().await?;
        self.catch_up().await
    }
}
