//! A truncation that an operator or the link's settings have allowed: its extent, and the backup of the removed
//! records, which is kept for a day.
//!
//! A mirror copies a topic from another cluster, the *source*. It must *cut* (truncate) local
//! records that the source does not have, at the log's end (its tail) or at its start (its head).

use crate::leading::{Halt, LedPartition};
use crate::machine;
use vltava_log::Log;
use vltava_log::kept::{KEPT_MS, Kind};
use vltava_metadata::Image;
use vltava_protocol::mirrors::state::{Aside, Loss, Point};
use vltava_protocol::types::{Offset, TopicIdPartition};
use vltava_replicas::remote_log::RemoteSegmentState;
use vltava_requests::api::context::Context;
use vltava_runtime::faults::is_planted;

/// The extent of a truncation of a mirrored log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cut {
    /// The log's new start.
    pub(super) head: Offset,
    /// The log's new end offset.
    pub(super) tail: Offset,
    /// The log's end offset before the truncation.
    pub(super) end: Offset,
    pub(super) loss: Loss,
    /// The log's truncation count. It distinguishes this truncation from an earlier one of the same offsets.
    truncations: u64,
}

impl Cut {
    /// The truncation that keeps only the part `keep` of `log`, from the offset `keep_from` on.
    /// `is_only_replica` says whether the partition has only one replica.
    pub(super) fn keeping(
        log: &Log,
        keep: Point,
        keep_from: Option<Offset>,
        is_only_replica: bool,
    ) -> Self {
        let start = log.log_start_offset();
        let end = log.log_end_offset();
        let mut tail = machine::cut_point(&log.view().epochs(), end, keep);

        // If a removed record is in a closed segment, the cleaner may have dropped an earlier value
        // of its key, which is still the latest at the source. So the whole log must be copied
        // again. Other replicas roll their segments at other offsets, so with them any removal
        // counts.
        let active = log.view().segments().last().map_or(start, |segment| segment.base_offset());
        if log.settings().compact && tail < end && (tail < active || !is_only_replica) {
            tail = 0;
        }
        Self::between(log, keep_from.unwrap_or(start), tail)
    }

    /// The truncation that keeps the offsets from `head` to `tail`.
    pub(super) fn between(log: &Log, head: Offset, tail: Offset) -> Self {
        let start = log.log_start_offset();
        let end = log.log_end_offset();
        // The first records of a tiered log may be only in the object store, of which there is no backup.
        let head = if log.view().is_tiered() { start } else { head.min(tail).max(start) };
        let is_whole = tail <= start && start < end;
        let loss = Loss { head: head - start, tail: end - tail.max(start), is_whole };
        Self { head, tail, end, loss, truncations: log.truncations() }
    }
}

pub(super) fn is_only_replica(image: &Image, id: TopicIdPartition) -> bool {
    image
        .topics
        .partition_by_id(id.topic_id, id.partition)
        .is_some_and(|partition| partition.replicas.len() == 1)
}

/// Checks that a log may be truncated at the offset `tail`. Segments in tiered storage are never
/// truncated. So the partition fails if an uploaded segment has records from `tail` on, and it must
/// wait while such a segment is being uploaded.
///
/// The check is repeated once all replicas have been truncated, so no former leader can finish an
/// upload of such records unnoticed.
pub(super) fn check_uploads(
    context: &Context,
    led: &LedPartition,
    tail: Offset,
) -> Result<(), Halt> {
    let Some(tier) = context.partitions.tier() else { return Ok(()) };
    // The partition's remote segments, or `None` while their metadata is not loaded.
    let segments = tier.segments(&led.replica.id);
    // `is_planted` switches on a deliberate bug, which the simulator must find.
    if !led.replica.is_tiered() || is_planted("hub-cuts-uploads") {
        return Ok(());
    }
    let segments = segments.ok_or_else(uploads_unknown)?;

    let last_affected_offset = |state| {
        segments
            .iter()
            .filter(|segment| segment.state == state)
            .map(|segment| segment.end_offset)
            .max()
            .filter(|end| *end >= tail)
    };
    match (last_affected_offset(RemoteSegmentState::Finished), last_affected_offset(RemoteSegmentState::Started)) {
        (Some(end), _) => Err(led.fail(format!(
            "It would be cut at offset {tail}, but its records up to {end} are in tiered storage, where nothing is \
             cut. --stop --now keeps all, and a link with a prefix can mirror the source under another name."
        ))),
        (None, Some(_)) => Err(uploads_unknown()),
        (None, None) => Ok(()),
    }
}

fn uploads_unknown() -> Halt {
    Halt::Problem("Waiting until it is known which records are in tiered storage.".to_owned())
}

/// Backs up the records that `cut` removes, which are those before the offset `cut.head` and those
/// from `cut.tail` on. Then deletes the records at the head. The caller may truncate the tail only
/// if this succeeds.
pub(super) async fn back_up_and_cut_head(
    context: &Context,
    led: &LedPartition,
    cut: Cut,
) -> Result<(), Halt> {
    // The backup may exist already, if truncating the tail failed after it.
    if cut.loss.total() == 0 || led.progress.lock().backed_up_cut == Some(cut) {
        return Ok(());
    }

    let broker = context.node_id;
    // The backup expires by this time, so it must not come from a clock that is behind.
    let now = context.partitions.deletions().stamp(&context.clock);
    let logs = context.logs.clone();
    let cutting = led.with_log_blocking(move |led, log| {
        // Only committed records can be deleted from the head.
        if cut.head > log.view().high_watermark() {
            return Err(Halt::Problem(
                "Waiting until enough replicas have the partition's records.".into(),
            ));
        }

        // The backup is a folder beside the log.
        let folder = log.keep_outside(cut.head, cut.tail, Kind::Mirror, now).map_err(|error| {
            Halt::Problem(format!(
                "Nothing is truncated until the records can be backed up: {error}"
            ))
        })?;
        // Tell the log manager about the folder of the backup.
        if let Some(logs) = logs {
            logs.note_folders(led.replica.log_dir(), &led.replica.name);
        }

        log.delete_records(cut.head)?;
        let mut progress = led.progress.lock();
        progress.cut += cut.loss.total();
        // Remember what is left to do, the tail, so that a retry makes no second backup.
        progress.backed_up_cut = Some(Cut::between(log, cut.head, cut.tail));
        if let Some(path) = folder.map(|folder| folder.display().to_string()) {
            tracing::warn!(partition = %led.replica.name, start = cut.head, end = cut.tail, %path,
                "the mirror truncates records, and keeps a backup of them for a day");
            progress.aside = Some(Aside { until: now.saturating_add(KEPT_MS), broker, path });
        }
        Ok(())
    });
    cutting.await
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use vltava_log::OpenOptions;
    use vltava_log::files::memory::MemoryFiles;
    use vltava_log::settings::LogSettings;
    use vltava_protocol::types::TopicPartition;
    use vltava_protocol::wire::records::BatchBuilder;

    /// The records that a truncation removes from a test log with the offsets 0 to 9, two in each segment.
    fn loss(
        compact: bool,
        offset: Offset,
        keep_from: Option<Offset>,
        is_only_replica: bool,
    ) -> (i64, i64, bool) {
        let files = Arc::new(MemoryFiles::new());
        let name = TopicPartition::new("t", 0);
        let settings = Arc::new(LogSettings { compact, segment_bytes: 150, ..Default::default() });
        let options = OpenOptions::default();
        let mut log = Log::open(files, Path::new("/t-0"), name, settings, &options).unwrap();
        for offset in 0..10 {
            let mut batch = BatchBuilder::new().base_offset(offset).partition_leader_epoch(4);
            batch.append(0, Some(b"k"), Some(b"a"));
            log.append_as_follower(&batch.build(), 4, 0).unwrap();
        }
        let loss = Cut::keeping(&log, Point { offset, epoch: 4 }, keep_from, is_only_replica).loss;
        (loss.head, loss.tail, loss.is_whole)
    }

    #[test]
    fn head_and_tail_are_counted_once() {
        assert_eq!(loss(false, 7, Some(3), false), (3, 3, false));
        assert_eq!(loss(false, 7, Some(50), false), (7, 3, false));
        assert_eq!(loss(false, 0, Some(3), false), (0, 10, true));
        assert_eq!(loss(false, 12, None, false), (0, 0, false));
    }

    #[test]
    fn a_compacted_log_is_mirrored_again_if_a_cleaner_could_see_its_tail() {
        assert_eq!(loss(true, 8, None, true), (0, 2, false));
        assert_eq!(loss(true, 8, None, false), (0, 10, true));
        assert_eq!(loss(true, 10, None, false), (0, 0, false));
        assert_eq!(loss(true, 7, None, true), (0, 10, true));
    }
}
