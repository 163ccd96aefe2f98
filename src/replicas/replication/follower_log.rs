//! Changes a follower's log as its leader's answers ask for it. The caller has checked the leader epoch.
//!
//! Each function reports the position afterwards. A task that has no effect, though the leader has asked for one, is an
//! error: the same fetch would lead to the same answer at once.

use bytes::Bytes;

use super::position::{Beginning, EpochEnd, LeaderOffsets, LeaderRange, Position, Task};
use vltava_log::Log;
use vltava_log::epochs::Epochs;
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset};
use vltava_protocol::wire::records::split;
use vltava_runtime::faults;

/// The position of a log. The leader learns from it that this replica has all records before its end. After a crash
/// some may be missing, so the end is before them. During a repair it is before the next damaged record.
pub(crate) fn position(log: &Log) -> Position {
    let start = log.log_start_offset();
    let end = match log.repair_offset() {
        Some(damaged) => damaged,
        None => log.gap().map_or(log.log_end_offset(), |gap| gap.max(log.local_start_offset())),
    };
    Position {
        start,
        end,
        epoch: last_epoch(log, end),
        high_watermark: log.view().high_watermark(),
        is_doubtful: log.gap().is_some() || log.repair_offset().is_some(),
    }
}

/// The epoch of the last record before `end`; −1 without records.
fn last_epoch(log: &Log, end: Offset) -> LeaderEpoch {
    let view = log.view();
    let latest = match end == log.log_end_offset() {
        true => view.latest_epoch().map(|latest| latest.epoch),
        false => view.epochs().epoch_for_offset(end - 1),
    };
    if let Some(epoch) = latest {
        return epoch;
    }
    if log.log_start_offset() == end {
        return NONE;
    }
    // Deleted records may reappear after a crash, but not their epochs. If the log is then truncated below the first
    // known epoch, only the batches show the epoch that the leader must compare.
    let last = view.read(end - 1, 0, true, end).ok().and_then(|found| found.to_vec().ok());
    let bytes = last.unwrap_or_default();
    let batch = split(&bytes).next().and_then(Result::ok);
    batch.map_or(NONE, |batch| batch.header().partition_leader_epoch)
}

/// Does one task for the leader of `leader_epoch`.
///
/// # Errors
/// Those of the log, and `UNKNOWN_SERVER_ERROR` for a task without effect.
pub(crate) fn carry_out(
    log: &mut Log,
    task: Task,
    leader_epoch: LeaderEpoch,
    now: Millis,
) -> Result<Position, Error> {
    let before = position(log);
    if log.repair_offset().is_some() && !matches!(task, Task::Locate) {
        let repaired = repair(log, task, &before, now);
        if repaired.is_err() {
            log.stop_repair();
        }
        return repaired.map(|()| position(log));
    }
    match task {
        Task::Locate if faults::is_planted("truncated-to-high-watermark") => {
            log.truncate_to(before.high_watermark, now)?;
        }
        Task::Locate => sync_if_due(log, now)?,
        Task::Append { leader, .. } if before.is_apart(&leader) => {
            log.truncate_fully_and_start_at(leader.start, now)?;
        }
        Task::Append { after, records, leader } => {
            let is_expected = (before.end, before.epoch) == (after.end, after.epoch);
            if is_expected && before.is_doubtful {
                tracing::warn!(partition = %log.topic_partition(), offset = before.end, end = log.log_end_offset(),
                    "records are damaged or missing: fetching everything from there again");
                // Retention may have removed all records from the damaged offset on in the meantime.
                if before.end < log.log_end_offset() {
                    match before.end == before.start {
                        // Avoids searching for the start offset in a batch that may be damaged.
                        true => log.truncate_fully_and_start_at(before.start, now)?,
                        false => cut(log, before.end, now)?,
                    }
                }
                // The gap itself may lie before the log's start by now.
                log.accept_gap();
            }
            if is_expected && has_unproven_tail(log, &records, leader, leader_epoch) {
                return cut_unproven_tail(log, now);
            }
            if is_expected && !records.is_empty() {
                // If the append fails, still adopt the leader's log start: on a full disk only deletion frees space.
                append(log, &records, leader_epoch, now)
                    .inspect_err(|_| drop(adopt_start(log, leader.start)))?;
                if log.log_end_offset() == before.end {
                    return Err(without_effect("no record was appended"));
                }
            }
            if !is_expected {
                // The fetcher that had the partition before may have appended.
                sync_if_due(log, now)?;
            }
            adopt(log, leader)?;
        }
        Task::Truncate(diverging) => {
            let offset = truncation(&log.view().epochs(), before.end, diverging);
            tracing::info!(partition = %log.topic_partition(), offset, end = before.end, epoch = diverging.epoch,
                "the log diverges from its leader's: truncating it");
            truncate(log, offset, now)?;
        }
        Task::Realign(leader) => realign(log, before.end, leader, leader_epoch, now)?,
        Task::Begin { after, .. } if (before.end, before.epoch) != (after.end, after.epoch) => {}
        Task::Begin { beginning, .. } => begin(log, *beginning, now)?,
    }
    Ok(position(log))
}

/// Syncs if that is due: the position tells the leader that this replica has the records, but an earlier sync may have
/// failed on a full disk.
fn sync_if_due(log: &mut Log, now: Millis) -> Result<(), Error> {
    match log.is_flush_due(now) {
        true => log.flush(log.log_end_offset(), now),
        false => Ok(()),
    }
}

/// Whether the uncommitted records of this log may differ from the leader's, though the leader has found no difference.
///
/// A leader that has replicated a compacted log, or recovered one, takes the start of each epoch from the first batch
/// that compaction has left. That is too late, so the previous epoch seems to include records that it never had.
/// Compaction removes only committed records. So this concerns only a follower that lacks some, and cannot be elected.
/// A topic whose compaction was switched off is recognized by the offsets that the leader's records skip.
fn has_unproven_tail(
    log: &Log,
    records: &Bytes,
    leader: LeaderOffsets,
    leader_epoch: LeaderEpoch,
) -> bool {
    let end = log.log_end_offset();
    let is_behind = log.view().high_watermark() < end && end < leader.high_watermark;
    if !is_behind {
        return false;
    }
    let first = split(records).next().and_then(Result::ok);
    let skips_offsets = first.as_ref().is_some_and(|batch| batch.header().base_offset > end);
    if !log.settings().compact && !skips_offsets {
        return false;
    }
    // If the leader's next batch has the follower's last epoch, the leader has had all the follower's records.
    let next_epoch = first.map_or(leader_epoch, |batch| batch.header().partition_leader_epoch);
    next_epoch != last_epoch(log, end)
}

/// Cuts the log at its high watermark. The leader sends the rest again.
fn cut_unproven_tail(log: &mut Log, now: Millis) -> Result<Position, Error> {
    let offset = log.view().high_watermark();
    tracing::info!(partition = %log.topic_partition(), offset, end = log.log_end_offset(),
        "fetching the uncommitted records of a compacted log again");
    match cut(log, offset, now) {
        Err(Error::Corrupt(_)) if !log.is_failed() => cut_last_segment(log, now),
        done => done.map(|()| position(log)),
    }
}

/// Goes on with the repair of a damaged segment. Nothing is cut: an error ends the repair, and the next fetch compares
/// the ends of both logs.
fn repair(log: &mut Log, task: Task, before: &Position, now: Millis) -> Result<(), Error> {
    match task {
        Task::Append { after, records, leader } => {
            adopt_start(log, leader.start)?;
            match (after.end, after.epoch) == (before.end, before.epoch) {
                true => log.continue_repair(&records, leader.high_watermark, now),
                false => Ok(()),
            }
        }
        // The leader may have deleted the records that the repair needs next.
        Task::Realign(leader) => {
            adopt_start(log, leader.start)?;
            match position(log).end > before.end {
                true => Ok(()),
                false => Err(without_effect("its offset range changes nothing")),
            }
        }
        Task::Truncate(_) | Task::Begin { .. } => {
            Err(without_effect("the log cannot be truncated during a repair"))
        }
        Task::Locate => Ok(()),
    }
}

fn begin(log: &mut Log, beginning: Beginning, now: Millis) -> Result<(), Error> {
    let Beginning { log_start, offset, epochs, producers } = beginning;
    tracing::info!(partition = %log.topic_partition(), end = log.log_end_offset(), offset, log_start,
        "the next records are only in remote storage: restarting the log after a remote segment");
    log.begin_from_copy(log_start, offset, epochs, &producers, now)
}

fn without_effect(what: &str) -> Error {
    let text = format!("cannot make progress with the leader's response: {what}");
    ApiError::new(ErrorCode::UnknownServerError, text).into()
}

fn append(
    log: &mut Log,
    records: &Bytes,
    leader_epoch: LeaderEpoch,
    now: Millis,
) -> Result<(), Error> {
    let (start, end) = (log.log_start_offset(), log.log_end_offset());
    // The leader's log may start within a batch (DeleteRecords). An empty log then begins with the whole batch.
    if start == end
        && let Some(Ok(first)) = split(records).next()
        && first.header().base_offset < end
        && first.header().last_offset() >= end
    {
        log.truncate_fully_and_start_at(first.header().base_offset, now)?;
    }
    log.append_as_follower(records, leader_epoch, now).map(drop)
}

/// Adopts the leader's high watermark and log start offset, as far as this log reaches.
fn adopt(log: &mut Log, leader: LeaderOffsets) -> Result<(), Error> {
    let known = log.view().high_watermark();
    let committed = leader.high_watermark.min(log.log_end_offset());
    // A new leader may report a lower high watermark for a while. Records that were committed stay committed.
    if committed > known {
        log.set_high_watermark(committed);
    }
    adopt_start(log, leader.start)
}

/// Adopts the leader's log start offset, unless it is above the high watermark here.
fn adopt_start(log: &mut Log, start: Offset) -> Result<(), Error> {
    if start > log.log_start_offset() && start <= log.view().high_watermark() {
        log.delete_records(start)?;
    }
    Ok(())
}

/// The offset at which a log that ends at `end` is cut, so that it agrees with a leader in which `diverging` is the end
/// of the largest epoch that is not above the follower's last (KIP-279, KIP-595).
pub(crate) fn truncation(epochs: &Epochs, end: Offset, diverging: EpochEnd) -> Offset {
    let offset = match epochs.end_offset_for(diverging.epoch, end) {
        // Both logs have the epoch: they agree up to the end of the shorter one.
        Some((epoch, own)) if epoch == diverging.epoch => own.min(diverging.end),
        // Only the leader has the epoch. The next fetch names the previous epoch, and the leader compares again.
        Some((_, own)) => own,
        None => diverging.end,
    };
    offset.min(end)
}

fn truncate(log: &mut Log, offset: Offset, now: Millis) -> Result<(), Error> {
    let committed = log.view().high_watermark();
    if offset < committed {
        tracing::warn!(partition = %log.topic_partition(), offset, high_watermark = committed,
            "truncating committed records, because the leader lacks them");
    }
    cut(log, offset, now)
}

fn cut(log: &mut Log, offset: Offset, now: Millis) -> Result<(), Error> {
    match log.truncate_to(offset, now)? {
        true => Ok(()),
        false => Err(without_effect("the truncation removes nothing")),
    }
}

/// Cuts off the last segment, after a truncation has met a damaged batch. The leader sends the whole segment again, or
/// asks for the next truncation.
pub(crate) fn cut_last_segment(log: &mut Log, now: Millis) -> Result<Position, Error> {
    let (end, segments) = (log.log_end_offset(), log.view().segments());
    let bases = segments.iter().rev().map(|segment| segment.base_offset());
    for offset in bases.filter(|base| *base < end) {
        tracing::warn!(partition = %log.topic_partition(), offset, end,
            "a damaged batch blocks a truncation: truncating further, and fetching those records again");
        match log.truncate_to(offset, now) {
            // The damage is in an earlier segment.
            Err(Error::Corrupt(_)) if !log.is_failed() => {}
            cut => return cut.map(|_| position(log)),
        }
    }
    Err(without_effect("a truncation"))
}

/// Moves the log, which has all records before `end`, into the leader's range. It may end beyond the leader's log after
/// an unclean election, or before the leader's log start after a long absence. Or its last epoch never existed: the
/// checksum of a batch does not cover the epoch, so a damaged disk may invent one.
fn realign(
    log: &mut Log,
    end: Offset,
    leader: LeaderRange,
    leader_epoch: LeaderEpoch,
    now: Millis,
) -> Result<(), Error> {
    if end > leader.end {
        return truncate(log, leader.end, now);
    }
    if end >= leader.start {
        let last = log.view().latest_epoch().filter(|last| last.epoch > leader_epoch);
        let Some(invented) = last else {
            return Err(without_effect("its offset range changes nothing"));
        };
        return truncate(log, invented.start_offset, now);
    }
    tracing::info!(partition = %log.topic_partition(), end, start = leader.start,
        "the leader has deleted the next records: restarting the log at the leader's log start offset");
    log.truncate_fully_and_start_at(leader.start, now)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use vltava_log::OpenOptions;
    use vltava_log::files::Files as _;
    use vltava_log::files::memory::MemoryFiles;
    use vltava_log::settings::LogSettings;
    use vltava_protocol::types::TopicPartition;
    use vltava_protocol::wire::records::BatchBuilder;

    fn open(files: &MemoryFiles) -> Log {
        let settings = LogSettings { segment_bytes: 100, ..LogSettings::default() };
        let (files, name) = (Arc::new(files.clone()), TopicPartition::new("t", 0));
        let options = OpenOptions::default();
        Log::open(files, Path::new("/t-0"), name, Arc::new(settings), &options).unwrap()
    }

    /// A log of three segments whose second was lost in a power failure.
    fn doubtful(files: &MemoryFiles) -> Log {
        let mut log = open(files);
        for offset in 0..3 {
            let mut batch = BatchBuilder::new().base_offset(offset).partition_leader_epoch(4);
            batch.append(0, None, Some(&[0; 50]));
            log.append_as_follower(&batch.build(), 4, 0).unwrap();
        }
        drop(log);
        files.create(Path::new("/t-0/00000000000000000001.log")).unwrap();
        open(files)
    }

    #[test]
    fn records_after_a_gap_stay_until_a_leader_has_answered() {
        let mut log = doubtful(&MemoryFiles::new());
        let found = carry_out(&mut log, Task::Locate, 5, 0).unwrap();
        assert_eq!((found.end, found.epoch, found.is_doubtful), (1, 4, true));
        assert_eq!(log.log_end_offset(), 3, "no leader has answered");
        let leader = LeaderOffsets { start: 0, high_watermark: 1 };
        let answer = Task::Append { after: found, records: Bytes::new(), leader };
        let cut = carry_out(&mut log, answer, 5, 0).unwrap();
        assert_eq!((cut.end, cut.epoch, cut.is_doubtful), (1, 4, false));
        assert_eq!(log.log_end_offset(), 1);
    }

    /// A batch of two records, which fills a segment.
    fn pair(offset: Offset) -> Bytes {
        let mut batch = BatchBuilder::new().base_offset(offset).partition_leader_epoch(4);
        (0..2).for_each(|_| batch.append(0, None, Some(&[0; 50])));
        batch.build()
    }

    #[test]
    fn a_segment_whose_first_header_is_damaged_is_fetched_again() {
        // The second log begins within the damaged batch.
        for start in [0, 3] {
            let files = MemoryFiles::new();
            let mut log = open(&files);
            for offset in [0, 2, 4] {
                log.append_as_follower(&pair(offset), 4, 0).unwrap();
            }
            log.set_high_watermark(6);
            log.delete_records(start).unwrap();
            let segment = files.open(Path::new("/t-0/00000000000000000002.log")).unwrap();
            segment.write_at(&[0xff; 61], 0).unwrap();
            log.recopy_from(2);
            let found = carry_out(&mut log, Task::Locate, 5, 0).unwrap();
            assert_eq!((found.end, found.is_doubtful), (start.max(2), true));
            let leader = LeaderOffsets { start, high_watermark: 6 };
            let answer = Task::Append { after: found, records: pair(2), leader };
            let done = carry_out(&mut log, answer, 5, 0).unwrap();
            assert_eq!((done.start, done.end, done.is_doubtful), (start, 4, false));
        }
    }

    #[test]
    fn a_damaged_batch_does_not_prevent_a_truncation() {
        let files = MemoryFiles::new();
        let settings = LogSettings { segment_bytes: 400, ..LogSettings::default() };
        let (shared, name) = (Arc::new(files.clone()), TopicPartition::new("t", 0));
        let options = OpenOptions::default();
        let mut log =
            Log::open(shared, Path::new("/t-0"), name, Arc::new(settings), &options).unwrap();
        for offset in (0..12).step_by(2) {
            log.append_as_follower(&pair(offset), 4, 0).unwrap();
        }
        let bases: Vec<_> =
            log.view().segments().iter().map(|segment| segment.base_offset()).collect();
        assert_eq!(bases, [0, 4, 8]);
        // The magic byte of the first batch of the second segment.
        let segment = files.open(Path::new("/t-0/00000000000000000004.log")).unwrap();
        segment.write_at(&[0xff], 16).unwrap();
        let diverging = || Task::Truncate(EpochEnd { epoch: 4, end: 6 });
        let damaged = |log: &mut Log| {
            matches!(carry_out(log, diverging(), 5, 0), Err(Error::Corrupt(_))) && !log.is_failed()
        };
        assert!(damaged(&mut log));
        assert_eq!(cut_last_segment(&mut log, 0).unwrap().end, 8);
        assert!(damaged(&mut log));
        assert_eq!(cut_last_segment(&mut log, 0).unwrap().end, 4);
        log.append_as_follower(&pair(4), 4, 0).unwrap();
    }

    #[test]
    fn a_log_that_retention_has_emptied_keeps_its_end() {
        let mut log = open(&MemoryFiles::new());
        for offset in [0, 2, 4] {
            log.append_as_follower(&pair(offset), 4, 0).unwrap();
        }
        log.set_high_watermark(6);
        log.delete_records(6).unwrap();
        let found = carry_out(&mut log, Task::Locate, 5, 0).unwrap();
        // The leader has not deleted its last segment yet.
        let leader = LeaderOffsets { start: 4, high_watermark: 6 };
        assert!(!found.is_apart(&leader));
        let answer = Task::Append { after: found, records: Bytes::new(), leader };
        let done = carry_out(&mut log, answer, 5, 0).unwrap();
        assert_eq!((done.start, done.end), (6, 6));
    }

    #[test]
    fn a_log_whose_gap_is_below_its_start_continues() {
        let mut log = doubtful(&MemoryFiles::new());
        log.set_high_watermark(3);
        log.delete_records(2).unwrap();
        let found = carry_out(&mut log, Task::Locate, 5, 0).unwrap();
        assert_eq!((found.start, found.end, found.is_doubtful), (2, 2, true));
        let leader = LeaderOffsets { start: 2, high_watermark: 3 };
        let mut batch = BatchBuilder::new().base_offset(2).partition_leader_epoch(4);
        batch.append(0, None, Some(&[0; 50]));
        let answer = Task::Append { after: found, records: batch.build(), leader };
        let done = carry_out(&mut log, answer, 5, 0).unwrap();
        assert_eq!((done.start, done.end, done.is_doubtful), (2, 3, false));
    }

    #[test]
    fn an_epoch_without_records_is_forgotten_though_no_record_is_cut() {
        let mut log = open(&MemoryFiles::new());
        log.append_as_follower(&pair(0), 4, 0).unwrap();
        // This node was the leader for a moment, and has written nothing.
        log.assign_epoch(6, 2).unwrap();
        let found = carry_out(&mut log, Task::Locate, 7, 0).unwrap();
        assert_eq!((found.end, found.epoch), (2, 6));
        let diverging = Task::Truncate(EpochEnd { epoch: 4, end: 2 });
        let done = carry_out(&mut log, diverging, 7, 0).unwrap();
        assert_eq!((done.end, done.epoch), (2, 4), "the same fetch would follow for ever");
    }

    #[test]
    fn a_compacted_log_keeps_its_end_if_it_may_be_elected_or_its_epoch_goes_on() {
        for (epoch, high_watermark, end) in [(5, 2, 4), (4, 4, 4), (5, 4, 0)] {
            let mut log = open(&MemoryFiles::new());
            log.update_config(Arc::new(LogSettings { compact: true, ..LogSettings::default() }));
            log.append_as_follower(&pair(0), 4, 0).unwrap();
            let mut batch = BatchBuilder::new().base_offset(2).partition_leader_epoch(epoch);
            (0..2).for_each(|_| batch.append(0, None, None));
            let (after, leader) = (position(&log), LeaderOffsets { start: 0, high_watermark });
            let answer = Task::Append { after, records: batch.build(), leader };
            assert_eq!(carry_out(&mut log, answer, 5, 0).unwrap().end, end, "epoch {epoch}");
        }
    }

    #[test]
    fn a_log_with_compaction_switched_off_drops_its_tail_before_a_gap() {
        for (next, end) in [(2, 4), (3, 0)] {
            let mut log = open(&MemoryFiles::new());
            log.append_as_follower(&pair(0), 4, 0).unwrap();
            let mut batch = BatchBuilder::new().base_offset(next).partition_leader_epoch(5);
            (0..2).for_each(|_| batch.append(0, None, None));
            let (after, leader) = (position(&log), LeaderOffsets { start: 0, high_watermark: 5 });
            let answer = Task::Append { after, records: batch.build(), leader };
            assert_eq!(carry_out(&mut log, answer, 5, 0).unwrap().end, end, "next {next}");
        }
    }

    #[test]
    fn a_follower_that_is_in_sync_before_a_final_gap_keeps_its_records() {
        let (mut leading, mut log) = (open(&MemoryFiles::new()), open(&MemoryFiles::new()));
        leading.append_as_follower(&pair(0), 4, 0).unwrap();
        leading.skip_to(50, 0).unwrap();
        leading.set_high_watermark(50);
        assert_eq!(leading.view().behind_gap(2), 50);
        let told = [0, 2, 30, 50].map(|end| leading.view().high_watermark_for_follower(end));
        assert_eq!(told, [50, 2, 30, 50]);
        log.update_config(Arc::new(LogSettings { compact: true, ..LogSettings::default() }));
        log.append_as_follower(&pair(0), 4, 0).unwrap();
        let (after, leader) = (position(&log), LeaderOffsets { start: 0, high_watermark: told[1] });
        let answer = Task::Append { after, records: Bytes::new(), leader };
        let done = carry_out(&mut log, answer, 5, 0).unwrap();
        assert_eq!((done.end, done.high_watermark), (2, 2));
    }

    #[test]
    fn records_that_another_fetcher_could_not_sync_are_not_reported() {
        let files = MemoryFiles::new();
        let mut log = open(&files);
        log.update_config(Arc::new(LogSettings { flush_messages: 1, ..LogSettings::default() }));
        let after = carry_out(&mut log, Task::Locate, 4, 0).unwrap();
        files.fill_at_sync_under(Some(Path::new("/t-0/00000000000000000000.log")));
        assert!(log.append_as_follower(&pair(0), 4, 0).is_err());
        let leader = LeaderOffsets { start: 0, high_watermark: 0 };
        let answer = Task::Append { after, records: pair(0), leader };
        assert!(carry_out(&mut log, answer.clone(), 4, 0).is_err());
        files.fill_at_sync_under(None);
        assert_eq!(carry_out(&mut log, answer, 4, 0).unwrap().end, 2);
        assert_eq!(log.recovery_point(), 2);
    }

    #[test]
    fn records_fetched_for_another_log_end_are_skipped() {
        let mut log = open(&MemoryFiles::new());
        log.append_as_follower(&pair(0), 4, 0).unwrap();
        let found = carry_out(&mut log, Task::Locate, 4, 0).unwrap();
        // The fetcher that had the partition before still appends.
        log.append_as_follower(&pair(2), 4, 0).unwrap();
        let leader = LeaderOffsets { start: 0, high_watermark: 4 };
        let answer = Task::Append { after: found, records: pair(2), leader };
        let done = carry_out(&mut log, answer, 4, 0).unwrap();
        assert_eq!(done.end, 4, "the next fetch goes on from there");
    }
}
