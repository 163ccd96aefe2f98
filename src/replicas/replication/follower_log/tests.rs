//! A follower's log under each answer of its leader.

use std::path::Path;
use std::sync::Arc;

use super::super::position::LeaderRange;
use super::*;
use vltava_log::OpenOptions;
use vltava_log::files::Files as _;
use vltava_log::files::memory::MemoryFiles;
use vltava_log::manager::LogManager;
use vltava_log::removals::Removals;
use vltava_log::settings::LogSettings;
use vltava_log::start_reasons::LogStart;
use vltava_metadata::topics::{CleanSince, PartitionRegistration};
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::records::BatchBuilder;

fn carry_out(
    log: &mut Log,
    task: Task,
    epoch: LeaderEpoch,
    now: Millis,
) -> Result<Position, Error> {
    super::carry_out(log, task, epoch, History::default(), now)
}

fn open(files: &MemoryFiles) -> Log {
    let settings = LogSettings { segment_bytes: 100, ..LogSettings::default() };
    let files = Arc::new(files.clone());
    let name = TopicPartition::new("t", 0);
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
    let leader = LeaderOffsets { start: 0, high_watermark: 1, ..Default::default() };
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
        let leader = LeaderOffsets { start, high_watermark: 6, ..Default::default() };
        let answer = Task::Append { after: found, records: pair(2), leader };
        let done = carry_out(&mut log, answer, 5, 0).unwrap();
        assert_eq!((done.start, done.end, done.is_doubtful), (start, 4, false));
    }
}

#[test]
fn a_damaged_batch_does_not_prevent_a_truncation() {
    let files = MemoryFiles::new();
    let settings = LogSettings { segment_bytes: 400, ..LogSettings::default() };
    let shared = Arc::new(files.clone());
    let name = TopicPartition::new("t", 0);
    let options = OpenOptions::default();
    let mut log = Log::open(shared, Path::new("/t-0"), name, Arc::new(settings), &options).unwrap();
    for offset in (0..12).step_by(2) {
        log.append_as_follower(&pair(offset), 4, 0).unwrap();
    }
    let bases: Vec<_> = log.view().segments().iter().map(|segment| segment.base_offset()).collect();
    assert_eq!(bases, [0, 4, 8]);
    // The magic byte of the first batch of the second segment.
    let segment = files.open(Path::new("/t-0/00000000000000000004.log")).unwrap();
    segment.write_at(&[0xff], 16).unwrap();
    let diverging = || Task::Truncate(EpochEnd { epoch: 4, end: 6 });
    let damaged = |log: &mut Log| {
        matches!(carry_out(log, diverging(), 5, 0), Err(Error::Corrupt(_))) && !log.is_failed()
    };
    assert!(damaged(&mut log));
    assert_eq!(cut_last_segment(&mut log, History::default(), 0).unwrap().end, 8);
    assert!(damaged(&mut log));
    assert_eq!(cut_last_segment(&mut log, History::default(), 0).unwrap().end, 4);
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
    let leader = LeaderOffsets { start: 4, high_watermark: 6, ..Default::default() };
    assert!(!found.is_apart(&leader));
    let answer = Task::Append { after: found, records: Bytes::new(), leader };
    let done = carry_out(&mut log, answer, 5, 0).unwrap();
    assert_eq!((done.start, done.end), (6, 6));
}

#[test]
fn a_follower_on_a_full_disk_deletes_what_its_leader_has_deleted() {
    let files = MemoryFiles::new();
    let mut log = open(&files);
    for offset in [0, 2] {
        log.append_as_follower(&pair(offset), 4, 0).unwrap();
    }
    log.set_high_watermark(2);
    files.set_capacity(Some(files.used()));

    let leader = LeaderOffsets { start: 4, high_watermark: 4, ..Default::default() };
    let answer = Task::Append { after: position(&log), records: pair(4), leader };
    assert!(carry_out(&mut log, answer, 4, 0).unwrap_err().is_disk_full());
    assert_eq!((log.log_start_offset(), log.view().high_watermark()), (4, 4));
}

#[test]
fn records_that_the_leader_cannot_compare_do_not_return_after_a_crash() {
    for (leader_epoch, isr, start) in [(5, vec![], 4), (5, vec![1], 0), (4, vec![], 0)] {
        let files = MemoryFiles::new();
        let mut log = open(&files);
        for offset in [0, 2] {
            log.append_as_follower(&pair(offset), 4, 0).unwrap();
        }
        log.set_high_watermark(2);
        let mut history = History::default();
        history.update(1, &PartitionRegistration { isr, ..Default::default() });
        let leader = LeaderOffsets { start: 4, high_watermark: 4, ..Default::default() };
        let answer = Task::Append { after: position(&log), records: Bytes::new(), leader };
        let done = super::carry_out(&mut log, answer, leader_epoch, history, 0).unwrap();
        assert_eq!((done.start, done.end, done.high_watermark), (4, 4, 4));
        drop(log);
        assert_eq!(open(&files).log_start_offset(), start, "leader epoch {leader_epoch}");
    }
}

#[test]
fn a_log_whose_gap_is_below_its_start_continues() {
    let mut log = doubtful(&MemoryFiles::new());
    log.set_high_watermark(3);
    log.delete_records(2).unwrap();
    let found = carry_out(&mut log, Task::Locate, 5, 0).unwrap();
    assert_eq!((found.start, found.end, found.is_doubtful), (2, 2, true));
    let leader = LeaderOffsets { start: 2, high_watermark: 3, ..Default::default() };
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
        let after = position(&log);
        let leader = LeaderOffsets { start: 0, high_watermark, ..Default::default() };
        let answer = Task::Append { after, records: batch.build(), leader };
        assert_eq!(carry_out(&mut log, answer, 5, 0).unwrap().end, end, "epoch {epoch}");
    }
}

#[test]
fn a_compacted_log_drops_its_tail_once_though_the_leader_has_an_old_high_watermark() {
    for (isr, ends) in [(vec![], [0, 2, 4]), (vec![1], [4, 4, 4])] {
        let mut log = open(&MemoryFiles::new());
        log.update_config(Arc::new(LogSettings { compact: true, ..LogSettings::default() }));
        log.append_as_follower(&pair(0), 4, 0).unwrap();
        let mut history = History::default();
        history.update(1, &PartitionRegistration { isr, ..Default::default() });
        let mut later = BatchBuilder::new().base_offset(2).partition_leader_epoch(5);
        (0..2).for_each(|_| later.append(0, None, None));
        let batches = [pair(0), later.build()];
        let leader = LeaderOffsets { start: 0, high_watermark: 0, ..Default::default() };
        let found = ends.map(|_| {
            let after = position(&log);
            let records = batches.get(after.end as usize / 2).cloned().unwrap_or_default();
            let answer = Task::Append { after, records, leader };
            super::carry_out(&mut log, answer, 6, history, 0).unwrap().end
        });
        assert_eq!(found, ends);
    }
}

#[test]
fn a_log_with_compaction_switched_off_drops_its_tail_before_a_gap() {
    for (next, end) in [(2, 4), (3, 0)] {
        let mut log = open(&MemoryFiles::new());
        log.append_as_follower(&pair(0), 4, 0).unwrap();
        let mut batch = BatchBuilder::new().base_offset(next).partition_leader_epoch(5);
        (0..2).for_each(|_| batch.append(0, None, None));
        let after = position(&log);
        let leader = LeaderOffsets { start: 0, high_watermark: 5, ..Default::default() };
        let answer = Task::Append { after, records: batch.build(), leader };
        assert_eq!(carry_out(&mut log, answer, 5, 0).unwrap().end, end, "next {next}");
    }
}

#[test]
fn a_follower_that_is_in_sync_before_a_final_gap_keeps_its_records() {
    let mut leading = open(&MemoryFiles::new());
    let mut log = open(&MemoryFiles::new());
    leading.append_as_follower(&pair(0), 4, 0).unwrap();
    leading.skip_to(50, 0).unwrap();
    leading.set_high_watermark(50);
    assert_eq!(leading.view().behind_gap(2), 50);
    let told = [0, 2, 30, 50].map(|end| leading.view().high_watermark_for_follower(end));
    assert_eq!(told, [50, 2, 30, 50]);
    log.update_config(Arc::new(LogSettings { compact: true, ..LogSettings::default() }));
    log.append_as_follower(&pair(0), 4, 0).unwrap();
    let after = position(&log);
    let leader = LeaderOffsets { start: 0, high_watermark: told[1], ..Default::default() };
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
    let leader = LeaderOffsets { start: 0, high_watermark: 0, ..Default::default() };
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
    let leader = LeaderOffsets { start: 0, high_watermark: 4, ..Default::default() };
    let answer = Task::Append { after: found, records: pair(2), leader };
    let done = carry_out(&mut log, answer, 4, 0).unwrap();
    assert_eq!(done.end, 4, "the next fetch goes on from there");
}

fn after_unclean_election(epoch: LeaderEpoch) -> History {
    let mut history = History::default();
    history
        .update(1, &PartitionRegistration { clean_since: CleanSince(epoch), ..Default::default() });
    history
}

/// The names of the folders in the partition's directory, and the records in them.
fn kept(files: &MemoryFiles) -> (Vec<String>, Vec<u8>) {
    let dir = Path::new("/t-0");
    let folders = files.list(dir).unwrap().into_iter().filter(|entry| entry.is_dir);
    let names: Vec<_> = folders.map(|entry| entry.name).collect();
    let mut bytes = Vec::new();
    for folder in names.iter().map(|name| dir.join(name)) {
        let mut segments = files.list(&folder).unwrap();
        segments.sort();
        bytes.extend(segments.iter().flat_map(|one| files.read(&folder.join(&one.name)).unwrap()));
    }
    (names, bytes)
}

#[test]
fn a_cut_keeps_its_records_and_raises_an_alarm_if_they_may_be_committed() {
    for (unclean_epoch, high_watermark, end, folder) in
        [(4, 2, 2, "tail.0"), (4, 4, 2, "aside.0"), (5, 2, 2, "aside.0"), (5, 0, 0, "aside.0")]
    {
        let files = MemoryFiles::new();
        let mut log = open(&files);
        for offset in [0, 2, 4] {
            log.append_as_follower(&pair(offset), 4, 0).unwrap();
        }
        log.set_high_watermark(high_watermark);
        let task = Task::Truncate(EpochEnd { epoch: 4, end });
        let history = after_unclean_election(unclean_epoch);
        assert_eq!(super::carry_out(&mut log, task, 6, history, 0).unwrap().end, end);
        let records = (end..6).step_by(2).flat_map(pair).collect();
        assert_eq!(kept(&files), (vec![folder.to_owned()], records));
    }
}

#[test]
fn an_eligible_replica_raises_no_alarm_for_elections_that_a_snapshot_hides() {
    for (high_watermark, folder) in [(2, "tail.0"), (4, "aside.0")] {
        let files = MemoryFiles::new();
        let mut history = History::default();
        let mut log = open(&files);
        for offset in [0, 2] {
            log.append_as_follower(&pair(offset), 4, 0).unwrap();
        }
        log.set_high_watermark(high_watermark);
        history.update(
            1,
            &PartitionRegistration {
                elr: vec![1],
                clean_since: CleanSince(6),
                ..Default::default()
            },
        );
        super::carry_out(&mut log, Task::Truncate(EpochEnd { epoch: 4, end: 2 }), 6, history, 0)
            .unwrap();
        assert_eq!(kept(&files).0, [folder]);
    }
}

#[test]
fn records_after_a_gap_are_kept_if_the_leader_may_lack_them() {
    let files = MemoryFiles::new();
    let mut log = doubtful(&files);
    let last = files.read(Path::new("/t-0/00000000000000000002.log")).unwrap();
    let leader = LeaderOffsets { start: 0, high_watermark: 1, ..Default::default() };
    let answer = Task::Append { after: position(&log), records: Bytes::new(), leader };
    super::carry_out(&mut log, answer, 5, after_unclean_election(5), 0).unwrap();
    assert_eq!((log.log_end_offset(), kept(&files)), (1, (vec!["aside.0".to_owned()], last)));
}

#[test]
fn records_before_the_leaders_start_are_kept_if_it_may_never_have_had_them() {
    let aside = (vec!["aside.0".to_owned()], pair(0).to_vec());
    for (unclean_epoch, expected) in [(4, (vec![], vec![])), (5, aside)] {
        let files = MemoryFiles::new();
        let mut log = open(&files);
        log.append_as_follower(&pair(0), 4, 0).unwrap();
        let task = Task::Realign(LeaderRange { start: 8, end: 9, removals: None });
        let history = after_unclean_election(unclean_epoch);
        assert_eq!(super::carry_out(&mut log, task, 6, history, 0).unwrap().start, 8);
        assert_eq!(kept(&files), expected);
    }
}

#[test]
fn nothing_is_cut_while_the_disk_has_no_room_for_the_copy() {
    let files = MemoryFiles::new();
    let mut log = open(&files);
    log.append_as_follower(&pair(0), 4, 0).unwrap();
    files.fill_at_sync_under(Some(Path::new("/t-0/cut.tmp")));
    let task = Task::Truncate(EpochEnd { epoch: 4, end: 0 });
    assert!(super::carry_out(&mut log, task, 5, after_unclean_election(5), 0).is_err());
    assert_eq!((log.log_end_offset(), kept(&files)), (2, (vec![], vec![])));
}

#[test]
fn a_follower_that_may_have_missed_a_tombstone_copies_the_log_anew() {
    let a_week = 7 * 86_400_000;
    // The offset from which on the leader has all tombstones, and the follower's end after a gap from 2 to 10.
    for (complete_from, end) in [(Some(2), 12), (Some(3), 0), (None, 0)] {
        let files = MemoryFiles::new();
        open(&files).append_as_follower(&pair(0), 4, 0).unwrap();
        let mut log = open(&files);
        let after = carry_out(&mut log, Task::Locate, 4, a_week).unwrap();
        let leader = LeaderOffsets { start: 0, high_watermark: 12, complete_from, removals: None };
        let answer = Task::Append { after, records: pair(10), leader };
        assert_eq!(carry_out(&mut log, answer, 4, a_week).unwrap().end, end, "{complete_from:?}");
    }
}

/// A log with the offsets 0 to 5 in three segments, which are all committed.
fn three_pairs(files: &MemoryFiles) -> Log {
    let mut log = open(files);
    for offset in [0, 2, 4] {
        log.append_as_follower(&pair(offset), 4, 0).unwrap();
    }
    log.set_high_watermark(6);
    log
}

/// Opens the log in `files` again, as that of a topic which is only compacted.
fn reopen_compacted(files: &MemoryFiles) -> Log {
    let settings = LogSettings { compact: true, delete: false, ..LogSettings::default() };
    let name = TopicPartition::new("t", 0);
    let options = OpenOptions { high_watermark: 6, ..OpenOptions::default() };
    Log::open(Arc::new(files.clone()), Path::new("/t-0"), name, Arc::new(settings), &options)
        .unwrap()
}

/// Gives `log` an answer without records from the leader whose log is `leading`.
fn hear_from(log: &mut Log, leading: &Log) -> Position {
    let removals = Removals::decode(&leading.view().removals().encode());
    let start = leading.log_start_offset();
    let leader = LeaderOffsets { start, high_watermark: 6, removals, complete_from: None };
    let answer = Task::Append { after: position(log), records: Bytes::new(), leader };
    carry_out(log, answer, 4, 0).unwrap()
}

#[test]
fn the_reason_for_a_start_outlasts_a_restart_and_a_change_of_the_policy() {
    type Deletion = fn(&mut Log, &MemoryFiles);
    let by_command: Deletion = |log, _| assert_eq!(log.delete_records(4).unwrap(), 4);
    let by_retention: Deletion = |log, _| log.advance_start(4).unwrap();
    let by_earlier_release: Deletion = |log, files| {
        log.advance_start(4).unwrap();
        files.remove(Path::new("/t-0/start.deleted")).unwrap();
    };
    for (delete, folders) in [
        (by_command, vec![]),
        (by_retention, vec!["tail.0"]),
        (by_earlier_release, vec!["aside.0"]),
    ] {
        let leader_files = MemoryFiles::new();
        let mut leading = three_pairs(&leader_files);
        delete(&mut leading, &leader_files);
        leading.drop_deleted(0).unwrap();
        drop(leading);
        let leading = reopen_compacted(&leader_files);

        let files = MemoryFiles::new();
        drop(three_pairs(&files));
        let mut log = reopen_compacted(&files);
        assert_eq!(hear_from(&mut log, &leading).start, 4);
        assert_eq!(kept(&files).0, folders);
        assert_eq!(log.view().removals(), leading.view().removals(), "it may lead next");
    }
}

/// A log with the offsets 4 and 5, whose earlier segments were removed by hand.
fn without_oldest(files: &MemoryFiles) -> Log {
    drop(three_pairs(files));
    for offset in [0, 2] {
        files.remove(Path::new(&format!("/t-0/{offset:020}.log"))).unwrap();
    }
    let log = open(files);
    assert_eq!(log.view().missing_start(), Some(0..4));
    log
}

#[test]
fn missing_records_are_copied_only_if_the_disk_has_room_to_spare() {
    // Without a size from the leader, the follower goes by its own records of 90 bytes each.
    for (bytes, end, start) in
        [(Some(1_000), 6, 0), (Some(90_000), 6, 4), (None, 6, 0), (None, 1_000, 4)]
    {
        let files = MemoryFiles::new();
        files.set_capacity(Some(100_000));
        let logs = LogManager::open(Arc::new(files.clone()), &["/data".into()], Default::default());
        let mut log = without_oldest(&files);
        let asking = carry_out(&mut log, Task::Locate, 5, 0).unwrap();
        assert_eq!(asking.end, 0);

        let removals = Some(Removals { bytes, ..Removals::default() });
        let leader = LeaderOffsets { start: 0, high_watermark: end, removals, complete_from: None };
        let answer = Task::Append { after: asking, records: pair(0), leader };
        let task = unless_too_large(
            &mut log,
            answer,
            logs.unwrap().dirs()[0].room(),
            History::default(),
            0,
        );
        let done = carry_out(&mut log, task, 5, 0).unwrap();
        assert_eq!((done.start, done.is_doubtful), (start, false), "{bytes:?} up to {end}");
        assert_eq!(log.view().missing_start().is_some(), start > 0);
    }
}

#[test]
fn a_follower_in_sync_learns_that_a_loss_is_accepted() {
    let mut leading = without_oldest(&MemoryFiles::new());
    let files = MemoryFiles::new();
    let mut log = without_oldest(&files);
    // The first answer ends the follower's question for its missing records.
    for _ in 0..2 {
        assert_eq!(hear_from(&mut log, &leading).missing_from, Some(0));
    }

    leading.delete_records(4).unwrap();
    assert_eq!(hear_from(&mut log, &leading).missing_from, None);
    drop(log);
    assert_eq!(open(&files).view().missing_start(), None);
}

#[test]
fn a_loss_that_was_found_on_a_full_disk_is_not_forgotten() {
    let files = MemoryFiles::new();
    drop(three_pairs(&files));
    files.remove(Path::new("/t-0/00000000000000000000.log")).unwrap();
    files.fill_under(Some(Path::new("/t-0")));
    let mut log = open(&files);
    files.fill_under(None);

    log.close(0).unwrap();
    assert_eq!(open(&files).view().missing_start(), Some(0..2));
}

#[test]
fn a_log_that_begins_after_a_remote_segment_takes_over_the_reasons_for_its_start() {
    let told = Removals {
        start: 5,
        explained_start: 4,
        ordered_start: 3,
        deleted_start: 4,
        ..Removals::default()
    };
    let mut log = open(&MemoryFiles::new());
    let tier = Some(vltava_log::settings::TierSettings {
        is_copying: true,
        local_retention_ms: -1,
        local_retention_bytes: -1,
        keeps_last_batch: false,
    });
    log.update_config(Arc::new(LogSettings { tier, ..LogSettings::default() }));
    let beginning = Beginning {
        log_start: 5,
        removals: Some(told),
        offset: 8,
        epochs: Epochs::default(),
        producers: vltava_log::producers::snapshot::encode(std::iter::empty()).into(),
    };

    let task = Task::Begin { after: position(&log), beginning: Box::new(beginning) };
    assert_eq!(carry_out(&mut log, task, 4, 0).unwrap().end, 8);
    assert_eq!(log.view().removals(), told);
}

#[test]
fn records_that_were_deleted_on_purpose_raise_no_alarm_after_an_unclean_election() {
    for (was_in_sync, ordered_start, kinds) in
        [(true, 0, vec![]), (true, 8, vec![]), (false, 8, vec!["tail"]), (false, 0, vec!["aside"])]
    {
        let files = MemoryFiles::new();
        let mut log = three_pairs(&files);
        let mut before_restart = History::default();
        let isr = if was_in_sync { vec![1, 2] } else { vec![2] };
        let clean_since = CleanSince(5);
        let elected = PartitionRegistration { leader: 2, isr, clean_since, ..Default::default() };
        before_restart.update(1, &elected);
        before_restart.store_match(&mut log);
        drop(log);

        let told = Removals {
            start: 8,
            explained_start: 8,
            ordered_start,
            deleted_start: 8,
            ..Removals::default()
        };
        let task = Task::Realign(LeaderRange { start: 8, end: 9, removals: Some(told) });
        let a_year = 365 * 86_400_000;
        super::carry_out(&mut open(&files), task, 6, after_unclean_election(5), a_year).unwrap();
        let names = Vec::from_iter(kinds.iter().map(|kind| format!("{kind}.{a_year}")));
        assert_eq!(kept(&files).0, names, "{was_in_sync} {ordered_start}");
    }
}

#[test]
fn a_new_follower_that_crashes_does_not_forget_the_records_that_its_leader_lacks() {
    let files = MemoryFiles::new();
    let mut log = open(&files);
    files.keep_crash_states();
    log.begin_empty(LogStart { explained: 3, ..LogStart::after_retention(8) }, 0).unwrap();

    let mut begun = 0;
    for crashed in files.take_crash_states() {
        let files = crashed.after_kill();
        if files.len(Path::new("/t-0/00000000000000000008.log")).is_err() {
            continue;
        }
        begun += 1;
        // The node's checkpoint may get the new start at any time.
        let options = OpenOptions { log_start_offset: 8, ..OpenOptions::default() };
        let name = TopicPartition::new("t", 0);
        let log = Log::open(Arc::new(files), Path::new("/t-0"), name, Arc::default(), &options);
        assert_eq!(log.unwrap().view().missing_start(), Some(3..8));
    }
    assert!(begun > 0);
}
