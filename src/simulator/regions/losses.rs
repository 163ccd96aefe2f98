//! The source loses records that the mirror has, in each partition.
//!
//! The mirror must fail and keep the records that the source lost, whatever replaced them, and no graceful stop may
//! succeed. Only the operator's permission, or the link's setting, lets it truncate them. Even then they stay readable.

use super::book::Entries;
use super::checks::{are_caught_up, ends, last_batch, views};
use super::orders::Order;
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
        if loss.is_followed {
            self.event_log.count(Event::ChangedSetting, 1);
            let is_known = |it: &Self| it.follows_losses() && it.destination.is_whole();
            self.reach("a link that follows losses", Some(Order::FollowLosses), 0, is_known)
                .await?;
        }
        let (mirror_ends, left) = match loss.cause {
            Cause::UncleanElection => self.elect_uncleanly(loss).await?,
            Cause::Snapshot | Cause::Copy => self.restore_old_disks(loss).await?,
        };
        let starts = self.required_starts(&self.destination);
        let mirrored = self.book.borrow_mut().replace(left, &starts);
        if loss.is_covered {
            self.cover(&mirror_ends).await?;
        }
        if loss.is_followed {
            self.event_log.count(Event::FollowedLoss, 1);
            self.release().await?;
        } else {
            self.await_failure(&mirror_ends).await?;
            let restored = self.book.borrow_mut().swap(mirrored);
            self.check_kept(&mirror_ends)?;
            let mirrored = self.book.borrow_mut().swap(restored);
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

    /// Restarts the source from old disks. Returns the mirror's end offsets, and the batches that the source still has.
    async fn restore_old_disks(&mut self, loss: Loss) -> Option<(Vec<Offset>, Entries)> {
        self.reach("a healthy source", None, 0, |it| it.source.is_whole()).await?;
        self.source.event_log.note("the disks of all nodes are copied");
        let copies: Vec<_> = self.source.homes.iter().map(|it| it.files().after_kill()).collect();
        let left = self.book.borrow().entries();
        if loss.cause == Cause::Copy {
            self.source.node_with_loss = None;
            self.source.homes.iter_mut().for_each(|home| home.kill(&self.source.network));
        } else {
            self.inject_faults(self.stretch / 2).await?;
        }
        self.reach("a healthy source", None, 0, |it| it.source.is_whole()).await?;
        self.write_doomed_records(loss).await?;
        self.kill_source();
        let mirror_ends = self.await_loss(loss).await?;
        self.source.event_log.note("all nodes start from the old copies of their disks");
        self.event_log.count(Event::SourceRestore, 1);
        let source = &mut self.source;
        for (home, copy) in source.homes.iter_mut().zip(&copies) {
            home.put_back(&source.network, copy);
        }
        // The source's invariants are checked afresh from the restored state on.
        source.replicas = Replicas::new(source.event_log.clone());
        source.metadata = Metadata::new(source.event_log.clone());
        source.node_with_loss = None;
        self.images[usize::from(source.site.subnet)] = None;
        self.is_source_dead = false;
        self.reach("a restored source", None, 0, |it| are_caught_up(&[&it.source])).await?;
        Some((mirror_ends, left))
    }

    /// Like `restore_old_disks`, by an unclean election. One replica misses the last records, one gets a new disk, and
    /// one of these two is elected while the third is down. No transaction is open: it would lose its marker, and hang
    /// as in Kafka.
    async fn elect_uncleanly(&mut self, loss: Loss) -> Option<(Vec<Offset>, Entries)> {
        self.end_writers().await?;
        self.reach("a mirror that has caught up", None, 0, Self::is_fully_caught_up).await?;
        let mut nodes = [0, 1, 2];
        let mut left = self.book.borrow().entries();
        self.random.shuffle(&mut nodes);
        let [behind, wiped, last] = nodes;
        self.is_source_dead = true;
        self.source.stop_node(behind).await;
        self.write_doomed_records(loss).await?;
        self.source.stop_node(wiped).await;
        let id = self.topic_id(&self.source);
        let source = &mut self.source;
        source.homes[last].kill(&source.network);
        source.homes[wiped].wipe(&source.network, source.site.disks());
        source.replicas.ignore(id);
        let mirror_ends = self.await_loss(loss).await?;
        self.event_log.count(Event::UncleanElection, 1);
        [behind, wiped].into_iter().for_each(|node| self.source.start(node));
        let leads = |it: &Self| {
            (0..PARTITIONS).all(|at| views(&it.source, at).iter().any(|(_, it)| it.is_leader()))
        };
        self.reach("an unclean election", Some(Order::ElectUncleanly), 0, leads).await?;
        self.is_source_dead = false;
        self.reach("a source that has recovered", None, 0, |it| are_caught_up(&[&it.source]))
            .await?;
        self.source.replicas.ignore(None);
        let ends = ends(&self.source);
        left.retain(|(partition, offset), _| *offset < ends[*partition as usize]);
        if ends.iter().zip(&self.history_ends).any(|(end, history)| end < history) {
            self.keeps_history[usize::from(self.source.site.subnet)] = false;
        }
        Some((mirror_ends, left))
    }

    /// Has the mirror copy new records in each partition, then pauses it if it must not notice the source losing them.
    async fn write_doomed_records(&mut self, loss: Loss) -> Option<()> {
        let ends = self.append_to_all().await?;
        self.await_copy(&ends).await?;
        if loss.is_covered {
            self.hold().await?;
        }
        Some(())
    }

    /// Returns the mirror's end offsets while the source is off. Records beyond them exist nowhere any more.
    async fn await_loss(&mut self, loss: Loss) -> Option<Vec<Offset>> {
        self.pass(super::LATE).await?;
        self.reach("an idle mirror", None, 0, |it| are_caught_up(&[&it.destination])).await?;
        let ends = ends(&self.destination);
        self.book.borrow_mut().cut(&ends);
        self.common_ends.clear();
        self.may_fail = !loss.is_followed || self.story.is_compacted;
        if loss.is_followed {
            let id = self.topic_id(&self.destination);
            self.destination.replicas.ignore(id);
        }
        Some(ends)
    }

    /// Writes to the source until a batch ends exactly at each of the mirror's end offsets, and perhaps further.
    async fn cover(&mut self, mirror_ends: &[Offset]) -> Option<()> {
        for ((partition, end), goal) in (0..).zip(ends(&self.source)).zip(mirror_ends) {
            if let Ok(missing @ 1..) = usize::try_from(goal - end) {
                self.append(partition, |book| book.draft(-1, missing)).await?;
            }
        }
        let epoch = |world, at| last_batch(world, at).map(|it| it.partition_leader_epoch);
        let is_same = |at: &_| epoch(&self.source, *at) == epoch(&self.destination, *at);
        self.event_log.count(Event::ReusedEpoch, (0..PARTITIONS).filter(is_same).count());
        if self.random.below(3) > 0 {
            self.append_to_all().await?;
        }
        Some(())
    }

    /// Lets the mirror see the source again, in some runs for a graceful stop. All partitions must fail.
    async fn await_failure(&mut self, mirror_ends: &[Offset]) -> Option<()> {
        let has_failed = |it: &Self| it.stored().iter().all(|stored| stored.failure.is_some());
        let has_grown =
            |it: &Self| ends(&it.destination).iter().zip(mirror_ends).any(|(now, then)| now > then);
        let has_ended = |it: &Self| has_failed(it) || has_grown(it);
        if self.random.below(2) == 0 {
            self.destination.event_log.note("the operator asks for a graceful stop");
            self.is_link_cut = false;
            let has_stopped =
                |it: &Self| matches!(it.phase(), Some(Phase::Sealing | Phase::Stopped));
            let has_ended = |it: &Self| has_ended(it) || has_stopped(it);
            self.reach("the end of a stop", Some(Order::Change(Action::Stop)), 0, has_ended)
                .await?;
            self.settle().await?;
            if has_stopped(self) {
                self.destination
                    .event_log
                    .find("a graceful stop passes, and the source has other records");
                return None;
            }
        }
        self.release().await?;
        self.reach("the failure of a mirror that differs", None, self.stretch / 2, has_ended)
            .await?;
        self.event_log.count(Event::FailedMirror, 1);
        self.reach("an idle mirror", None, 0, |it| are_caught_up(&[&it.destination])).await
    }

    /// Checks that the failed mirror still has all the records that were expected before the source lost some.
    fn check_kept(&self, mirror_ends: &[Offset]) -> Option<()> {
        let ends = ends(&self.destination);
        if ends != mirror_ends {
            let text = format!(
                "the mirror differs from its source, and has moved from {mirror_ends:?} to {ends:?}"
            );
            self.destination.event_log.find(text);
        }
        self.check_replicas(&self.destination)
    }
}
