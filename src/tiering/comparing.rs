//! Compares a replica's log with its remote segments, on leaders and followers: the log learns how far it is uploaded,
//! and recovers its start offset and older epochs if a crash has lost them.

use std::sync::Arc;

use crate::Tiering;
use crate::machine::backlog::{self, Closed, Limits};
use vltava_log::Log;
use vltava_log::epochs::{self, EpochEntry};
use vltava_log::segment::Segment;
use vltava_log::view::PartitionView;
use vltava_metadata::mirrors;
use vltava_objects::archive::{Error as StoreError, IndexKind};
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Offset};
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::remote_log::RemoteSegments;

/// The result of comparing a replica's log with its remote segments.
pub(super) struct Compared {
    pub(super) view: Arc<PartitionView>,
    /// On a leader, the segment to upload next, with the base offset of the one after it.
    pub(super) next: Option<(Arc<Segment>, Offset)>,
}

impl Tiering {
    /// Compares a replica's log with its remote segments, and tells the log how far it is uploaded.
    ///
    /// Returns `None` while the remote log metadata is not read, or the replica has no working
    /// tiered log. Fails for a follower whose records the remote segments have with other leader
    /// epochs.
    ///
    /// On a leader, the result also has the next segment that is due for upload.
    pub(super) async fn compare(&self, replica: &Arc<Replica>) -> Result<Option<Compared>, String> {
        let is_purging = self.purging.lock().contains(&replica.id);
        let Some(remote) = self.tier().segments(&replica.id) else { return Ok(None) };
        if is_purging {
            return Ok(None);
        }
        let Ok(view) = replica.view().await else { return Ok(None) };
        // This is the first comparison since the log was opened.
        if view.highest_remote_offset().is_none() {
            self.restore_epochs(replica, &view, &remote).await?;
        }

        // Reads the remote segments in the partition's actor, so that they are not older than the log's last change.
        let tier = self.node.tier.clone();
        let id = replica.id;
        let applied = replica.with_log(move |log| {
            tier.segments(&id).map(|copies| apply_remote_segments(log, &copies))
        });
        let Ok(Some(applied)) = applied.await else { return Ok(None) };
        // The offset up to which the log is uploaded.
        let Some(copied) = applied.map_err(|error| error.to_string())? else { return Ok(None) };

        // A remote segment begins later than `copied`, so there is a hole. Leaders upload in order,
        // and will never fill it.
        if !replica.leads() && remote.skips(copied..view.log_end_offset(), &view.epochs()) {
            return Err(format!(
                "no remote segment has its records from offset {copied} on with the same leader epochs (make it the \
                 leader for a while)"
            ));
        }
        let next = if replica.leads() { self.backlog(replica, &view, copied) } else { None };
        Ok(Some(Compared { view, next }))
    }

    /// Restores the leader epochs of a log's uploaded records from a remote segment, if the log's
    /// own epochs begin after its start. That happens if their file was lost, or the checkpoint of
    /// the log start.
    async fn restore_epochs(
        &self,
        replica: &Replica,
        view: &PartitionView,
        copies: &RemoteSegments,
    ) -> Result<(), String> {
        let local_start = view.local_start_offset();
        let first = view.epochs().earliest();
        let known_from = first.map_or(local_start, |first| first.start_offset.min(local_start));
        let epoch = first.map_or(LeaderEpoch::MAX, |first| first.epoch);
        // The remote segment just before the known epochs has an index with all earlier ones.
        let Some(remote_segment) = copies.before(known_from, epoch) else { return Ok(()) };
        if known_from <= view.log_start_offset() {
            return Ok(());
        }

        let failed =
            |why: String| format!("the leader epochs of a remote segment cannot be read: {why}");
        let text =
            self.tier().storage.index(&copies.key(remote_segment), IndexKind::LeaderEpochs).await;
        let older = match text {
            // A lost object must not stop all later uploads and the retention. The metadata has the epochs too.
            Err(StoreError::NotFound(_) | StoreError::Damaged(_)) => copies.epochs_before(
                EpochEntry { epoch, start_offset: known_from },
                view.log_start_offset(),
            ),
            Err(error) => return Err(failed(error.to_string())),
            Ok(text) => epochs::decode(&text.unwrap_or_default()).map_err(failed)?,
        };

        let restored = replica.with_log(move |log| {
            if log.view().epochs().earliest() == first {
                log.restore_epochs(&older).map_err(|error| error.to_string())
            } else {
                Err("the log has changed while its leader epochs were restored".to_owned())
            }
        });
        restored.await.map_err(|code| code.to_string())?
    }

    /// Records a leader's upload lag, and returns the next segment that is due for upload, with the
    /// offset after it. The log is uploaded up to the offset `copied`.
    fn backlog(
        &self,
        replica: &Replica,
        view: &PartitionView,
        copied: Offset,
    ) -> Option<(Arc<Segment>, Offset)> {
        let segments = view.segments();
        let settings = replica.settings().clone();
        let first =
            segments.partition_point(|segment| segment.base_offset() <= copied).saturating_sub(1);
        // A mirror (a copy of another cluster's topic) uploads nothing while it may still be
        // truncated.
        let is_copying = settings.log.tier.is_some_and(|tier| tier.is_copying)
            && !(settings.is_mirrored && mirrors::may_be_cut(&self.node.image.load(), replica.id));
        let waiting = if is_copying { &segments[first..] } else { &[] };

        // The closed segments that are not uploaded yet. Each ends where the next one begins.
        let closed: Vec<_> = waiting
            .windows(2)
            .map(|pair| Closed {
                end: pair[1].base_offset(),
                size: settings.log.counted_size(&pair[0]),
            })
            .collect();

        let limits = Limits {
            last_stable_offset: view.last_stable_offset(),
            active_bytes: segments.last().map_or(0, |active| settings.log.counted_size(active)),
            lag: settings.config.copy_lag(),
        };
        let now = self.tier().clock.now();
        // A segment that cannot be read gets the age −1. A negative age counts as due, so that the
        // segment's upload reports the error.
        let age_ms = |index: usize| {
            segments[first + index]
                .newest_or_modified()
                .map_or(-1, |newest| now.saturating_sub(newest))
        };
        let due = &closed[..backlog::due(&closed, limits, age_ms)];

        let stable = limits.last_stable_offset;
        let committed = view.high_watermark();
        // The next segment is committed, but an open transaction holds its upload back.
        let is_held = closed.first().is_some_and(|next| stable < next.end && next.end <= committed);
        self.progress_table.change(&replica.id, |progress| {
            // While the same transaction holds it back, keep the time at which that began.
            let held = progress.held.filter(|(offset, _)| *offset == stable);
            progress.held = is_held.then(|| held.unwrap_or((stable, self.monotonic_now())));
            // For the metrics and for the report of lagging uploads: the number and size of the
            // segments that are not uploaded, and since when a due one has been waiting.
            progress.copy_lag =
                (closed.len() as u64, closed.iter().map(|segment| segment.size).sum());
            progress.waiting.note(
                copied,
                due.last().map_or(copied, |last| last.end),
                self.monotonic_now(),
            );
        });
        due.first().map(|next| (segments[first].clone(), next.end))
    }
}

/// Updates the log from its remote segments `copies`: tells it how far it is uploaded, and on a
/// leader repairs its oldest leader epochs and its start. Returns the offset up to which it is
/// uploaded, or `None` if it is not tiered.
fn apply_remote_segments(log: &mut Log, copies: &RemoteSegments) -> Result<Option<Offset>, Error> {
    if !log.view().is_tiered() {
        return Ok(None);
    }
    let log_start = log.log_start_offset();
    let local_start = log.local_start_offset();
    // Only a leader with records that are in remote segments alone decides where its log starts.
    let leads_remote_only = log.view().is_leader() && log_start < local_start;

    // The log's epochs may begin after its start, even if they were restored from a remote
    // segment's index, which may have the same lack. Older remote segments would then seem to be of
    // a diverged history, and be deleted. So add their epochs from the remote log metadata.
    let earliest = log.view().epochs().earliest();
    if let Some(first) = earliest
        && leads_remote_only
    {
        let older = copies.epochs_before(first, log_start);
        if older.earliest().is_some() {
            log.restore_epochs(&older)?;
        }
    }

    let epochs = log.view().epochs();
    if leads_remote_only {
        // The log start lies before the first remote segment of this log's history if a former
        // leader has deleted remote segments, or if a crash has lost the start. Advance it to that
        // segment. Nobody has ordered that deletion, so followers keep what they still have beside
        // their logs.
        let first_remote =
            copies.chain(log.log_start_offset(), &epochs).next().map(|(_, offsets)| offsets.start);
        let start = first_remote.map_or(local_start, |first| first.min(local_start));
        if start > log.log_start_offset() {
            tracing::info!(partition = %log.topic_partition(), start, "advancing the log start: no remote segment has the records before this offset");
            log.advance_start(start)?;
        }
    }

    let copied = copies.copied_until(local_start..log.log_end_offset(), &epochs);
    log.set_highest_remote_offset(if copied > log.log_start_offset() { copied - 1 } else { -1 });
    Ok(Some(copied))
}
