//! Files that are derived from the records: a power failure does not corrupt them, and wrong ones are not trusted.

use std::io::ErrorKind;

use super::*;
use crate::{epochs, names};
use vltava_protocol::types::LeaderEpoch;

fn path(base_offset: Offset, suffix: &str) -> std::path::PathBuf {
    dir().join(names::file(base_offset, suffix))
}

/// One segment, with an index entry for nearly each batch.
fn large() -> LogSettings {
    LogSettings { segment_bytes: 1 << 30, ..small() }
}

fn clean() -> OpenOptions {
    OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() }
}

fn crashed(recovery_point: Offset) -> OpenOptions {
    OpenOptions { recovery_point, now: NOW, ..OpenOptions::default() }
}

fn end(log: &mut Log, producer: i64) {
    append_as(log, marker_batch(producer, 0, ControlType::Abort, 0), Origin::Coordinator).unwrap();
}

/// Aborts a transaction of one record for each of these producers.
fn abort(log: &mut Log, producers: std::ops::Range<i64>) {
    for producer in producers {
        append(log, producer_batch(producer, 0, 0, 1, true)).unwrap();
        end(log, producer);
    }
}

/// The first and last offsets of the aborted transactions.
fn aborted(log: &Log) -> Vec<(Offset, Offset)> {
    let all = log.view().aborted_transactions(0, Offset::MAX).unwrap();
    all.iter().map(|txn| (txn.first_offset, txn.last_offset)).collect()
}

/// A closed log with ten aborted transactions.
fn with_aborts() -> MemoryFiles {
    let (files, mut log) = new_log(large());
    abort(&mut log, 0..10);
    log.close(NOW).unwrap();
    files
}

#[test]
fn synced_entries_stay_on_the_disk_whenever_the_power_fails() {
    let files = with_aborts();
    let synced = files.read(&path(0, names::TXN_INDEX)).unwrap();
    files.keep_crash_states();
    abort(&mut open_with(&files, large(), &clean()), 10..12);
    assert_eq!(aborted(&open_with(&files, large(), &crashed(20))).len(), 12);
    for death in files.take_crash_states().into_iter().chain([files]) {
        for seed in 0..10 {
            let left = death.after_power_loss(seed).read(&path(0, names::TXN_INDEX)).unwrap();
            assert!(left.starts_with(&synced), "seed {seed}");
        }
    }
}

#[test]
fn an_emptied_index_is_not_trusted_before_a_torn_batch() {
    let files = with_aborts();
    append(&mut open_with(&files, large(), &clean()), batch(1, 100, NOW)).unwrap();
    files.create(&path(0, names::TXN_INDEX)).unwrap();
    let records = files.open(&path(0, names::LOG)).unwrap();
    records.truncate(records.len().unwrap() - 30).unwrap();
    assert_eq!(aborted(&open_with(&files, large(), &crashed(20))).len(), 10);
}

#[test]
fn an_emptied_index_is_not_trusted_after_a_read_error() {
    for passes in 0..4 {
        let files = with_aborts();
        files.create(&path(0, names::TXN_INDEX)).unwrap();
        let log = open_with(&files, large(), &clean());
        files.fail_after(passes, Call::Read, ErrorKind::Other);
        let first = log.view().aborted_transactions(0, 20);
        assert!(first.is_err() || first.is_ok_and(|found| found.len() == 10), "{passes}");
        files.forget_failures();
        assert_eq!(aborted(&log).len(), 10, "{passes}");
    }
}

#[test]
fn an_emptied_index_is_not_trusted_for_lack_of_a_snapshot() {
    let (files, mut log) = new_log(large());
    // Start the log at offset 100, like a new replica of a partition whose first records are deleted.
    log.truncate_fully_and_start_at(100, NOW).unwrap();
    abort(&mut log, 0..2);
    log.close(NOW).unwrap();
    files.create(&path(100, names::TXN_INDEX)).unwrap();
    assert_eq!(aborted(&open_with(&files, large(), &clean())), [(100, 101), (102, 103)]);
}

#[test]
fn the_writer_does_not_read_the_segment_for_an_abort() {
    let files = with_aborts();
    files.create(&path(0, names::TXN_INDEX)).unwrap();
    let mut log = open_with(&files, large(), &clean());
    abort(&mut log, 10..12);
    log.truncate_to(22, NOW).unwrap();
    assert!(log.view().segments()[0].known_aborted().is_none(), "it was compared");
    assert_eq!(aborted(&log).len(), 11);
    assert_eq!(Files::len(&files, &path(0, names::TXN_INDEX)).unwrap(), 11 * 34);
}

#[test]
fn aborted_transactions_come_back_when_all_files_but_the_records_are_removed() {
    let (files, mut log) = new_log(small());
    append(&mut log, producer_batch(99, 0, 0, 1, true)).unwrap();
    abort(&mut log, 0..20);
    end(&mut log, 99);
    log.close(NOW).unwrap();
    assert!(log.view().segments().len() > 2);
    for entry in files.list(dir()).unwrap().iter().filter(|one| !one.name.ends_with(names::LOG)) {
        files.remove(&dir().join(&entry.name)).unwrap();
    }
    let again = open_with(&files, small(), &clean());
    assert_eq!((aborted(&again), again.view().epochs()), (aborted(&log), log.view().epochs()));
}

#[test]
fn a_closed_segment_that_has_lost_only_its_index_keeps_its_aborted_transactions() {
    let (files, mut log) = new_log(large());
    // One transaction ends two segments later, and another in the segment where it began.
    append(&mut log, producer_batch(99, 0, 0, 1, true)).unwrap();
    log.roll(None, NOW).unwrap();
    abort(&mut log, 0..1);
    log.roll(None, NOW).unwrap();
    end(&mut log, 99);
    log.roll(None, NOW).unwrap();
    append(&mut log, batch(1, 10, NOW)).unwrap();
    log.close(NOW).unwrap();
    for (offset, expected) in [(0, (0, 3)), (1, (1, 2))] {
        let files = files.after_kill();
        [1, 3].into_iter().for_each(|base| files.remove(&path(base, names::TXN_INDEX)).unwrap());
        let log = open_with(&files, large(), &clean());
        assert_eq!(aborted(&log), [], "no batch is searched before a transaction is read");
        let read = log.view().read(offset, 1, true, 5).unwrap();
        assert_eq!(read.known_aborted_transactions(offset), None);
        let found = read.aborted_transactions(offset).unwrap();
        assert!(found.iter().any(|txn| (txn.first_offset, txn.last_offset) == expected));
        assert!(Files::len(&files, &path(3, names::TXN_INDEX)).is_ok(), "it is written again");
    }
}

#[test]
fn a_time_index_that_has_lost_its_end_makes_no_segment_older() {
    for entries in [0, 1] {
        let files = memory();
        let mut log = open(&files, large());
        for n in 0..10 {
            append(&mut log, batch(1, 100, NOW + n * 1_000)).unwrap();
        }
        log.roll(None, NOW).unwrap();
        log.close(NOW).unwrap();
        files.open(&path(0, names::TIME_INDEX)).unwrap().truncate(entries * 12).unwrap();
        let mut log = open_with(&files, LogSettings { retention_ms: 1_000, ..large() }, &clean());
        log.set_high_watermark(10);
        assert_eq!(log.retain(NOW + 9_500).unwrap().segments, 0);
        let found = log.view().offset_for_timestamp(NOW + 8_000).unwrap();
        assert_eq!(found.map(|found| found.offset), Some(8));
    }
}

/// Appends a batch of one record as a follower.
fn follow(log: &mut Log, epoch: LeaderEpoch) {
    let mut batch = BatchBuilder::new().base_offset(log.log_end_offset());
    batch = batch.partition_leader_epoch(epoch);
    batch.append(NOW, None, Some(&[0; 200]));
    log.append_as_follower(&batch.build(), epoch, NOW).unwrap();
}

#[test]
fn epochs_that_a_check_has_found_outlive_the_next_crash() {
    let (files, mut log) = new_log(large());
    follow(&mut log, 1);
    let old = log.view().epochs();
    (0..10).for_each(|_| follow(&mut log, 2));
    // Simulate a power failure that has undone the last change of the leader epoch file.
    epochs::write(&files, dir(), &old).unwrap();
    let mut again = open(&files, large());
    again.roll(None, NOW).unwrap();
    again.flush(11, NOW).unwrap();
    assert_eq!(open_with(&files, large(), &crashed(11)).view().epochs(), log.view().epochs());
}

#[test]
fn epochs_are_not_rebuilt_from_half_of_the_batches_after_a_read_error() {
    let (files, mut log) = new_log(small());
    (1..10).for_each(|epoch| follow(&mut log, epoch));
    log.close(NOW).unwrap();
    files.create(&dir().join(names::LEADER_EPOCHS)).unwrap();
    for passes in 0..8 {
        let files = files.after_kill();
        files.fail_after(passes, Call::Read, ErrorKind::Other);
        let at = TopicPartition::new("t", 0);
        if let Ok(again) = Log::open(Arc::new(files), dir(), at, Arc::new(small()), &clean()) {
            assert_eq!(again.view().epochs(), log.view().epochs(), "{passes}");
        }
    }
}

#[test]
fn no_power_failure_brings_truncated_records_back() {
    let (files, mut log) = new_log(small());
    follow(&mut log, 1);
    log.flush(1, NOW).unwrap();
    (0..8).for_each(|_| follow(&mut log, 1));
    log.truncate_to(2, NOW).unwrap();
    for seed in 0..50 {
        let again = open_with(&files.after_power_loss(seed), small(), &crashed(1));
        assert_eq!(again.log_end_offset(), 2, "seed {seed}");
    }
}

#[test]
fn a_follower_that_has_lost_committed_records_serves_only_synced_ones() {
    let (files, mut log) = new_log(large());
    (0..5).for_each(|_| follow(&mut log, 1));
    let opened = |high_watermark, leader_epoch| {
        let owner = Owner { leader_epoch, ..Owner::default() };
        let options = OpenOptions { high_watermark, owner, ..crashed(2) };
        open_with(&files.after_kill(), large(), &options).view().high_watermark()
    };
    assert_eq!(opened(9, None), 2);
    assert_eq!(opened(9, Some(2)), 5, "a leader serves all that was committed");
    assert_eq!(opened(4, None), 4, "nothing is lost");
}

#[test]
fn a_gap_at_the_end_is_known_after_a_start_and_after_a_truncation() {
    let (files, mut log) = new_log(large());
    (0..4).for_each(|_| follow(&mut log, 1));
    log.close(NOW).unwrap();
    files.create(&path(50, names::LOG)).unwrap();
    let mut log = open_with(&files, large(), &clean());
    assert_eq!([3, 4, 49, 50].map(|offset| log.view().behind_gap(offset)), [3, 50, 50, 50]);
    log.truncate_to(20, NOW).unwrap();
    assert_eq!([4, 30].map(|offset| log.view().behind_gap(offset)), [20, 30]);
    log.truncate_to(2, NOW).unwrap();
    assert_eq!(log.view().behind_gap(4), 4);
}

#[test]
fn a_sync_adds_no_entry_to_the_time_index() {
    let time_index = |syncs: bool| {
        let (files, mut log) = new_log(LogSettings { index_interval_bytes: 4096, ..large() });
        for step in 0..3 {
            append(&mut log, batch(1, 10, NOW + step)).unwrap();
            if syncs {
                log.flush(log.log_end_offset(), NOW).unwrap();
            }
        }
        log.close(NOW).unwrap();
        files.read(&path(0, names::TIME_INDEX)).unwrap()
    };
    assert_eq!(time_index(true), time_index(false));
}
