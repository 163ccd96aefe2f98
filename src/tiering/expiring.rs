//! A leader's regular work in the store: deletes the remote segments that have expired or were never finished, and
//! periodically sweeps up objects that the remote log metadata does not know.

use std::sync::atomic::Ordering;

use crate::failure::Failure;
use crate::machine::expiry::{self, Leader};
use crate::{Tiering, chance};
use vltava_log::view::PartitionView;
use vltava_objects::archive::Error as StoreError;
use vltava_protocol::types::{Millis, Offset};
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::remote_log::{RemoteSegment, RemoteSegmentState, RemoteSegments};

impl Tiering {
    /// The time at which the ages of segments and objects are measured.
    pub(super) fn confirmed_time(&self) -> Millis {
        self.node.table.deletions().confirmed_time(&self.tier().clock)
    }

    /// Applies remote retention once to a partition that this node leads: moves the log start, and
    /// deletes the remote segments before it. Then sweeps up orphaned objects, and brings the
    /// remote segments of an encrypted topic under its present master key.
    pub(super) async fn expire(&self, replica: &Replica) -> Result<(), Failure> {
        let Some((view, copies)) = replica.open_view().zip(self.tier().segments(&replica.id))
        else {
            return Ok(());
        };
        let Some(leader) = self.leader(replica, &view, &copies) else { return Ok(()) };

        let begun = self.monotonic_now();
        // The plan has the new log start, and the remote segments to delete (`doomed`).
        let mut plan = expiry::plan(&copies, &leader, self.confirmed_time());
        // While an operator has paused deletions, the plan serves only the metrics.
        if self.node.table.deletions().is_paused() {
            plan.log_start = leader.log_start;
            plan.doomed = Vec::new();
        }
        let planning_ms = self.monotonic_now() - begun;

        self.spare_complete_uploads(&mut plan, &copies, &leader).await;
        self.record_expiry_metrics(replica, &view, &copies, &plan, planning_ms);

        // Confirm the leadership first: a former leader may have outdated settings.
        let has_work = !plan.doomed.is_empty() || plan.log_start > leader.log_start;
        let mut deleted = Ok(());
        if has_work && replica.still_leads().await {
            // The log start moves first, so that no reader is sent to a deleted segment.
            let log_start = plan.log_start;
            let moving = replica.with_log(move |log| {
                let leads_in_same_epoch = log.view().leadership() == (true, leader.epoch);
                leads_in_same_epoch.then(|| log.delete_records(log_start))
            });
            let Ok(Some(moved)) = moving.await else { return Ok(()) };
            moved.map_err(|error| error.to_string())?;
            deleted = self.delete(&copies, &plan.doomed).await;
        }

        if !self.node.ownership.is_owner() {
            return deleted;
        }
        deleted.and(self.note_log_start(replica).await)?;
        self.sweep(replica, leader.copied).await;
        self.encrypt_older(replica).await;
        Ok(self.rekey(replica).await?)
    }

    /// Notes the log start in the store, if a remote segment has records before it. A restore from
    /// the bucket would otherwise bring them back.
    async fn note_log_start(&self, replica: &Replica) -> Result<(), Failure> {
        let Some((view, copies)) = replica.open_view().zip(self.tier().segments(&replica.id))
        else {
            return Ok(());
        };
        let log_start = view.log_start_offset();
        // Segments may overlap, and any of them may be deleted first. So each one gets the note.
        let mut keys = Vec::new();
        for copy in copies.iter().filter(|copy| copy.state != RemoteSegmentState::Started) {
            if copy.start_offset < log_start {
                keys.push((copy.end_offset, copies.key(copy)));
            }
        }
        // Of those that are deleted as a whole and only wait for their removal, the last will do.
        let last_end = keys.iter().map(|(end, _)| *end).max().unwrap_or(0);
        keys.retain(|(end, _)| *end >= log_start.min(last_end));

        let note = (log_start, keys.iter().map(|(_, key)| key.id).collect::<Vec<_>>());
        let is_noted = self.progress_table.change(&replica.id, |progress| progress.noted == note);
        if is_noted != Some(false) {
            return Ok(());
        }
        for (_, key) in &keys {
            self.tier().storage.note_log_start(key, log_start).await?;
        }
        self.progress_table.change(&replica.id, |progress| progress.noted = note);
        Ok(())
    }

    /// Takes out of `plan` the uploads that are recorded as unfinished, but may be complete.
    ///
    /// Such an upload of another leader is deleted only if the store confirms that it is incomplete.
    /// The store is not asked if its records have expired, or if this leader has given it up itself.
    async fn spare_complete_uploads(
        &self,
        plan: &mut expiry::Plan,
        copies: &RemoteSegments,
        leader: &Leader,
    ) {
        for copy in std::mem::take(&mut plan.doomed) {
            let may_be_needed = copy.state == RemoteSegmentState::Started
                && copy.end_offset >= plan.log_start
                && !leader.given_up.contains(&copy.id);
            if !may_be_needed || self.is_incomplete(copies, &copy).await {
                plan.doomed.push(copy);
            }
        }
    }

    /// Updates a partition's metrics on what is stored, and on what `plan` is going to delete.
    fn record_expiry_metrics(
        &self,
        replica: &Replica,
        view: &PartitionView,
        copies: &RemoteSegments,
        plan: &expiry::Plan,
        planning_ms: Millis,
    ) {
        let config = replica.settings().config.clone();
        let (_, local_retention_bytes) = config.local_retention();
        self.progress_table.change(&replica.id, |progress| {
            let stored = copies.iter().filter(|copy| copy.state != RemoteSegmentState::Started);
            progress.stored =
                (copies.iter().len() as u64, stored.map(|copy| u64::from(copy.size)).sum());
            progress.delete_lag = crate::progress::count(&plan.doomed);
            progress.planning_ms = planning_ms;
            // How much of `retention.bytes` and of `local.retention.bytes` is used.
            progress.percents = [
                percent(plan.total_bytes, config.retention_bytes),
                percent(view.size(), local_retention_bytes),
            ];
        });
    }

    /// Whether the store lacks the object that completes a remote segment. If it has it, these disks may be an old
    /// snapshot, and a later state of them may have finished the upload and deleted the local segment. The remote one
    /// then stays until its records expire.
    async fn is_incomplete(&self, copies: &RemoteSegments, copy: &RemoteSegment) -> bool {
        matches!(self.tier().storage.size(&copies.key(copy)).await, Err(StoreError::NotFound(_)))
    }

    /// Collects what remote retention must know of a leader's log. Returns `None` unless this node
    /// leads, and the log knows how far it is uploaded.
    fn leader(
        &self,
        replica: &Replica,
        view: &PartitionView,
        copies: &RemoteSegments,
    ) -> Option<Leader> {
        let (leads, epoch) = view.leadership();
        // Remote segments before the start of a log that lacks its oldest records are not deleted.
        if !leads || replica.awaited_start().is_some() {
            return None;
        }
        let highest = view.highest_remote_offset()?;
        let log_start = view.log_start_offset();
        let settings = replica.settings().log.clone();
        let copied = (highest + 1).max(log_start);

        let segments = view.segments();
        let only_local = segments.iter().filter(|segment| segment.base_offset() > highest);
        // The first segment that counts for the local size. Those below the log start only wait for
        // their removal.
        let first_base = segments
            .iter()
            .rfind(|segment| segment.base_offset() <= log_start)
            .map_or(0, |first| first.base_offset());

        // The uploads that this leader has given up, without those that are deleted by now.
        let given_up = self.progress_table.change(&replica.id, |progress| {
            progress.given_up.retain(|id| copies.get(*id).is_some());
            progress.given_up.clone()
        });

        Some(Leader {
            epoch,
            epochs: view.epochs(),
            log_start,
            // The offset below which the committed records are uploaded.
            copied: copied.min(view.high_watermark()),
            only_local_bytes: only_local
                .filter(|segment| segment.base_offset() >= first_base)
                .map(|segment| settings.counted_size(segment))
                .sum(),
            // Without `cleanup.policy=delete` there is no limit.
            retention: if settings.delete {
                (settings.retention_ms, settings.retention_bytes)
            } else {
                (-1, -1)
            },
            given_up: given_up?,
        })
    }

    /// Deletes old remains of uploads that no record mentions, if they begin below the offset
    /// `copied`. Does so once in `remote.log.orphan.sweep.interval.ms`, and lists only the objects
    /// under the id of this topic.
    async fn sweep(&self, replica: &Replica, copied: Offset) {
        let every_ms = self.tier().config.load().remote_log_orphan_sweep_interval_ms();
        let now = self.monotonic_now();
        let is_due = self.progress_table.change(&replica.id, |progress| {
            // The first sweep is at a random time, so that partitions differ, and a node that often restarts sweeps
            // too.
            let due = progress
                .sweep_at
                .get_or_insert_with(|| now.saturating_add((every_ms as f64 * chance()) as Millis));
            let is_due = every_ms >= 0 && *due <= now;
            if is_due {
                *due = now.saturating_add(every_ms);
            }
            is_due
        });
        if is_due != Some(true) || self.node.table.deletions().is_paused() {
            return;
        }

        let storage = &self.tier().storage;
        let id = replica.id;
        let listed = match storage.list(&replica.name.topic, id.topic_id, id.partition).await {
            Ok(listed) => listed,
            Err(error) => {
                tracing::warn!(partition = %replica.name, %error, "cannot list remote storage; skipping the sweep for orphaned objects");
                return;
            }
        };

        let Some(copies) = self.tier().segments(&id) else { return };
        // Only objects that have not changed for two intervals count, so no upload is still at
        // work. Of the segments that the metadata lacks, the `remains` are incomplete and may go.
        // The others are kept: after a loss of the metadata they alone would have their records.
        let before = self.confirmed_time().saturating_sub(every_ms.saturating_mul(2));
        let (remains, unknown_segments) = expiry::orphans(listed, &copies, before, copied);
        if let Some(first) = unknown_segments.first() {
            tracing::warn!(partition = %replica.name, copies = unknown_segments.len(), first = first.key.start_offset,
                "remote storage has segments that the remote log metadata does not know: they are kept");
        }
        if !remains.is_empty() {
            let keys: Vec<_> = remains.into_iter().map(|listed| listed.key).collect();
            let swept =
                storage.delete(&keys).await.iter().filter(|deleted| deleted.is_ok()).count();
            self.tier().metrics.tiering.swept.fetch_add(swept as u64, Ordering::Relaxed);
            tracing::info!(partition = %replica.name, swept, "deleted the remains of unfinished uploads");
        }
    }
}

/// `bytes` in percent of `limit`; 0 without a limit.
fn percent(bytes: u64, limit: i64) -> u64 {
    (bytes * 100).checked_div(u64::try_from(limit).unwrap_or(0)).unwrap_or(0)
}
