//! Uploads one segment of a leader: waits for the quota, checks the batches, records the upload as started, writes the
//! objects, and records it as finished.
//!
//! Each attempt has a new id, so a request that arrives late never changes a later upload.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::failure::Failure;
use crate::machine::ids;
use crate::{Tiering, duration};
use vltava_log::epochs::{EpochEntry, Epochs};
use vltava_log::original::UploadContent;
use vltava_log::reference;
use vltava_log::segment::Segment;
use vltava_log::view::PartitionView;
use vltava_metrics::RemoteEvent;
use vltava_objects::archive::{SegmentUpload, with_masters};
use vltava_protocol::bucket::Fill;
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, Uuid};
use vltava_replicas::partition::replica::Replica;
use vltava_replicas::remote_log::{RemoteSegment, RemoteSegmentState, RemoteSegments};
use vltava_runtime::faults;

/// The reason why an encrypted segment must not be uploaded.
const IN_CLEAR: &str = "the topic is encrypted and the bucket is not";

/// The extra time that an upload may take for each reference to a shared object, which may need a request.
const REFERENCE_MS: Millis = 20;

/// Whether `replica`, which led in `leader_epoch`, still leads a tiered log whose leader epochs
/// identify its records.
///
/// A mirror (a copy of another cluster's topic) may have other records under the same epochs after a
/// truncation. But a truncation raises its leader epoch, so that must be unchanged.
pub(super) fn still_leads_same_log(replica: &Replica, leader_epoch: LeaderEpoch) -> bool {
    replica.leads()
        && replica.is_tiered()
        && (replica.leader_epoch() == leader_epoch || !replica.settings().is_mirrored)
}

/// What an attempt to upload has added to remote storage, unless it has failed.
pub(super) enum Uploaded {
    Segment,
    /// No segment is due, uploads are paused, or this node has lost the right to upload.
    Nothing,
}

impl Tiering {
    /// Uploads the leader's next segment that is due, within the quota.
    pub(super) async fn copy_next(&self, replica: &Arc<Replica>) -> Result<Uploaded, Failure> {
        let now = self.monotonic_now();
        let waits_for_store =
            self.progress_table.change(&replica.id, |progress| progress.waits_for_store(now));
        // `None` means that this node no longer leads the partition.
        if waits_for_store != Some(false) {
            return Ok(Uploaded::Nothing);
        }
        // A restore from the bucket could not tell the segments of a copy from the original's.
        if self.node.ownership.is_contested() {
            return Ok(Uploaded::Nothing);
        }
        let Some(compared) = self.compare(replica).await? else {
            return Ok(Uploaded::Nothing);
        };
        let Some((segment, end)) = compared.next else {
            self.progress_table.clear_copy_failure(&replica.id);
            return Ok(Uploaded::Nothing);
        };

        // Remote segments stand for the whole partition, so a log that lacks records must not
        // provide them while another replica may.
        let is_for_follower = false;
        let holes = replica.check_holes(segment.base_offset()..end, is_for_follower).await;
        if holes.is_err() || replica.awaited_start().is_some() {
            let why = "the log lacks records that another replica may have";
            return Err(Failure::Passing(why.to_owned()));
        }

        let bytes = replica.settings().log.counted_size(&segment);
        self.wait_for_quota(bytes).await;
        let count =
            |event, times| self.tier().metrics.tiering.count(&replica.name.topic, event, times);
        count(RemoteEvent::CopyRequest, 1);
        let copied = self.copy(replica, &compared.view, &segment, end).await;
        match &copied {
            Ok(Uploaded::Segment) => count(RemoteEvent::CopyBytes, bytes),
            Ok(Uploaded::Nothing) => count(RemoteEvent::CopyBytes, 0),
            Err(_) => count(RemoteEvent::CopyError, 1),
        }

        // A segment that may never be uploaded must not block retention for ever.
        if matches!(copied, Err(Failure::Lasting(_) | Failure::Refused(_))) {
            self.expire_stuck_segment(replica, &segment, end).await;
        }
        copied
    }

    /// Waits until the node's upload quota has no debt, and then charges `bytes` to it.
    pub(super) async fn wait_for_quota(&self, bytes: u64) {
        loop {
            let config = self.tier().config.load_full();
            let now = self.monotonic_now();
            // The quota may be saved up for the length of its complete windows.
            let windows = Millis::from(config.remote_log_manager_copy_quota_window_num() - 1);
            let burst_seconds =
                windows * Millis::from(config.remote_log_manager_copy_quota_window_size_seconds());
            let quota = Fill::from_rate(
                config.remote_log_manager_copy_max_bytes_per_second(),
                burst_seconds.saturating_mul(1_000),
            );

            // As in Kafka, an upload is never slowed down. Its whole size is charged, which may put
            // the quota into debt, and the next upload waits.
            let pause_ms = {
                let mut bucket = self.pace.lock();
                let pause_ms = bucket.wait_ms(quota, now);
                if pause_ms == 0 {
                    bucket.spend(bytes as f64, quota, now);
                    return;
                }
                pause_ms
            };
            self.tier().metrics.tiering.copy_throttled(pause_ms.min(i32::MAX.into()), now);
            // Sleeps at most a second at a time, because the upload quota may be raised meanwhile.
            sleep(duration(pause_ms.min(1_000))).await;
        }
    }

    /// Uploads `segment`, which ends at the offset `end`, and records it as finished. If this
    /// node has lost the right to do so meanwhile, the objects are deleted again.
    ///
    /// The steps: check the segment's batches, upload it, make sure that the log still has these
    /// records, and mark the upload as finished in the remote log metadata.
    async fn copy(
        &self,
        replica: &Replica,
        view: &PartitionView,
        segment: &Arc<Segment>,
        end: Offset,
    ) -> Result<Uploaded, Failure> {
        let leader_epoch = replica.leader_epoch();
        let is_in_log = view.segments().iter().any(|listed| Arc::ptr_eq(listed, segment));
        if !is_in_log || !replica.leads() {
            return Ok(Uploaded::Nothing);
        }

        let epochs = view.epochs();
        let start = view.log_start_offset().max(segment.base_offset());
        let content = self.check(replica, segment, end, epochs.clone()).await?;
        let mut remote = self.describe(segment.base_offset()..end, start, &epochs, &content)?;

        // An empty set of segments, which only serves to name the partition and its objects.
        let partition_names = RemoteSegments::new(&replica.name.topic, replica.id);
        self.progress_table
            .change(&replica.id, |progress| progress.attempted_at = self.monotonic_now());
        // The master key with which the objects of an encrypted segment are encrypted.
        let master = if content.is_encrypted {
            segment
                .master_for_copy(&replica.settings().log)
                .map_err(|error| Failure::Passing(error.to_string()))?
        } else {
            None
        };
        let uploaded = self.upload(&partition_names, &mut remote, content, master).await;

        // A former leader's log may have been truncated while its file was read. So this node must
        // still lead, and the upload's leader epochs must match the log's up to `end`.
        let is_valid = still_leads_same_log(replica, leader_epoch)
            && remote.agrees_until(start, &view.epochs()) >= end;
        // A deliberate bug, which the simulator must find, records a failed upload as finished.
        let has_failed = uploaded.is_err() && !faults::is_planted("failed-copy-finished");
        if has_failed || !is_valid {
            self.progress_table.change(&replica.id, |progress| progress.given_up.insert(remote.id));
            // If this deletion fails, the next expiry repeats it, because the upload is marked as
            // given up.
            if uploaded.is_ok() {
                drop(self.tier().storage.delete(&[partition_names.key(&remote)]).await);
            }
            return uploaded.map(|()| Uploaded::Nothing);
        }

        self.mark(partition_names.partition(), [&remote], RemoteSegmentState::Finished).await?;
        if self.is_deleted(replica, &remote) {
            // The remote segment was deleted before all its objects were written, so remove them.
            drop(self.tier().storage.delete(&[partition_names.key(&remote)]).await);
            return Ok(Uploaded::Nothing);
        }
        tracing::info!(partition = %replica.name, start, end, id = %remote.id, "uploaded a segment to remote storage");
        Ok(Uploaded::Segment)
    }

    /// Describes a new remote segment with these `offsets` and this `content` for the remote log
    /// metadata. It gets the log's leader `epochs` from the offset `start` on.
    fn describe(
        &self,
        offsets: Range<Offset>,
        start: Offset,
        epochs: &Epochs,
        content: &UploadContent,
    ) -> Result<RemoteSegment, Failure> {
        let id = ids::for_cluster(Uuid::random(), &self.node.cluster_id);
        let own_epochs = epochs_in(epochs, start, offsets.end);
        let mut remote = RemoteSegment::new(id, offsets, own_epochs)
            .ok_or_else(|| Failure::Lasting("the segment has no leader epoch".to_owned()))?;
        remote.size = u32::try_from(content.size).unwrap_or(u32::MAX);
        remote.max_timestamp = content.max_timestamp;
        remote.changed_at = self.tier().clock.now();
        // A deliberate bug, which the simulator must find: the aborted transactions are left out.
        remote.txn_index_empty =
            content.transactions.is_empty() || faults::is_planted("copy-without-aborted");
        Ok(remote)
    }

    /// Whether the remote log metadata shows that `remote` is being deleted, or no longer has it.
    pub(super) fn is_deleted(&self, replica: &Replica, remote: &RemoteSegment) -> bool {
        self.tier().segments(&replica.id).is_some_and(|segments| {
            segments
                .get(remote.id)
                .is_none_or(|recorded| recorded.state == RemoteSegmentState::Deleting)
        })
    }

    /// Reads and checks the whole segment, which ends at the offset `end`, on the blocking pool.
    /// Returns what its upload needs. An encrypted segment is refused if the bucket is not
    /// encrypted.
    async fn check(
        &self,
        replica: &Replica,
        segment: &Arc<Segment>,
        end: Offset,
        epochs: Epochs,
    ) -> Result<UploadContent, Failure> {
        let settings = replica.settings().log.clone();
        let is_bucket_plain = !self.tier().storage.is_encrypted();
        if is_bucket_plain && settings.encryption_key.is_some() {
            return Err(Failure::Lasting(IN_CLEAR.to_owned()));
        }

        let checked = segment.clone();
        let interval = settings.index_interval_bytes;
        let checking = vltava_runtime::blocking::spawn_blocking(move || {
            checked.prepare_upload(end, epochs, interval)
        });
        match checking.await.map_err(|panicked| Failure::Lasting(panicked.to_string()))? {
            // The segment may be encrypted although the topic no longer is.
            Ok(original) if is_bucket_plain && original.is_encrypted => {
                Err(Failure::Lasting(IN_CLEAR.to_owned()))
            }
            Ok(original) => Ok(original),
            Err(error @ Error::Corrupt(_)) => {
                // Reports the damage, so that another replica becomes leader and uploads its own segment.
                replica.report_damage(segment.base_offset(), &error);
                Err(Failure::Lasting(error.to_string()))
            }
            Err(error) => Err(Failure::Passing(error.to_string())),
        }
    }

    /// Records the upload as started, writes its objects within a deadline, and adds the store's
    /// custom metadata to `copy`. `master` is the master key, if the segment is encrypted. Of
    /// `names`, only the partition's name and id are used, for the keys of the objects.
    async fn upload(
        &self,
        names: &RemoteSegments,
        copy: &mut RemoteSegment,
        original: UploadContent,
        master: Option<Arc<str>>,
    ) -> Result<(), Failure> {
        self.announce(names.partition(), copy).await?;

        // The deadline doubles with each failure, so that an upload over a slow network succeeds in
        // the end.
        let failures =
            self.progress_table.change(&names.partition().1, |progress| progress.failures());
        // A diskless topic's segment has references to batches in shared objects. Those are fetched
        // during the upload (the `feed`), which needs extra time for each reference.
        let stored_bytes =
            if original.references.is_some() { original.file.len().unwrap_or(0) } else { 0 };
        let resolving_ms = (stored_bytes / reference::SIZE as u64) as Millis * REFERENCE_MS;
        let deadline = duration(deadline_ms(original.size, failures.unwrap_or(0)) + resolving_ms);

        let feed = original.references.map(|references| self.tier().diskless.feed(references));
        let upload = SegmentUpload {
            key: names.key(copy),
            end_offset: copy.end_offset,
            max_timestamp: copy.max_timestamp,
            broker_id: self.node.node_id,
            event_timestamp: copy.changed_at,
            leader_epochs: copy.epochs().map(|entry| (entry.epoch, entry.start_offset)).collect(),
            log: original.file,
            size: original.size,
            offset_index: original.offset_index.into(),
            time_index: original.time_index.into(),
            producers: original.producers.into(),
            leader_epoch_checkpoint: original.epochs.into(),
            transactions: (!copy.txn_index_empty).then(|| Bytes::from(original.transactions)),
        };

        let masters = Vec::from_iter(master.as_deref().map(str::to_owned));
        let copied = timeout(deadline, self.tier().storage.copy_fed(upload, feed, master))
            .await
            .map_err(|_| Failure::Passing(format!("the upload timed out after {deadline:?}")))?;

        // The master key's name is added to the store's custom metadata, so that it is known which
        // keys are still needed. The size limit applies to the store's own part.
        let metadata = copied?.custom_metadata;
        copy.set_custom_metadata(with_masters(metadata.as_ref(), &masters).as_deref());
        let len = metadata.map_or(0, |metadata| metadata.len());
        let max = self.tier().config.load().remote_log_metadata_custom_metadata_max_bytes();
        if len > usize::try_from(max).unwrap_or(0) {
            Err(Failure::Lasting(format!(
                "its custom metadata has {len} bytes, and remote.log.metadata.custom.metadata.max.bytes is {max}"
            )))
        } else {
            Ok(())
        }
    }

    /// Moves the log start past a segment that cannot be uploaded, once it is the first and beyond `retention.ms` or
    /// `retention.bytes`. Otherwise it would keep all later ones on the disk forever.
    async fn expire_stuck_segment(&self, replica: &Replica, segment: &Segment, end: Offset) {
        let settings = replica.settings().log.clone();
        let age_ms = segment
            .newest_or_modified()
            .map_or(0, |newest| self.confirmed_time().saturating_sub(newest));
        let base = segment.base_offset();

        let segments = replica.open_view().map(|view| view.segments()).unwrap_or_default();
        let later_bytes: u64 = segments
            .iter()
            .filter(|later| later.base_offset() > base)
            .map(|later| settings.counted_size(later))
            .sum();
        // Due if the segment is older than `retention.ms`, or if the later segments alone fill
        // `retention.bytes`. A negative limit is never reached.
        let is_due = (0..age_ms).contains(&settings.retention_ms)
            || u64::try_from(settings.retention_bytes).is_ok_and(|limit| later_bytes >= limit);
        if !settings.delete || !is_due || self.node.table.deletions().is_paused() {
            return;
        }

        let expiring = replica.with_log(move |log| {
            let is_first = log.view().is_leader() && log.log_start_offset() >= base;
            is_first.then(|| log.delete_records(end))
        });
        // Errors are ignored: the next upload attempt tries to expire the segment again.
        drop(expiring.await);
    }
}

/// The leader epochs of the records from `start` to `end`. Records before the first known epoch are assigned to it.
fn epochs_in(epochs: &Epochs, start: Offset, end: Offset) -> Vec<EpochEntry> {
    let entries = epochs.entries();
    let first = entries.partition_point(|entry| entry.start_offset <= start).saturating_sub(1);
    let later =
        entries.iter().skip(first + 1).copied().take_while(|entry| entry.start_offset < end);
    let first = entries.get(first).map(|entry| EpochEntry { start_offset: start, ..*entry });
    first.into_iter().chain(later).collect()
}

/// The time limit for uploading `bytes`: five minutes plus a second per MiB. It doubles with the number of `failures`,
/// so that an upload over a slow network succeeds eventually.
pub(super) fn deadline_ms(bytes: u64, failures: u32) -> Millis {
    (300_000 + (bytes >> 20) as Millis * 1_000) << failures.min(4)
}
