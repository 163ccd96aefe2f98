//! Crashes before a truncation or a deletion has reached all files. The outdated files must not mislead the next start.

use super::model::Process;
use super::*;
use crate::names;

/// A closed log of three records, with the producers' snapshot at its end.
fn closed(files: &MemoryFiles) -> Log {
    let mut log = open(files, small());
    for sequence in 0..3 {
        append(&mut log, producer_batch(7, 0, sequence, 1, false)).unwrap();
    }
    log.close(NOW).unwrap();
    assert!(may_have_snapshot(files));
    log
}

/// Whether the producer snapshot written at the log's close may still exist after a power loss.
fn may_have_snapshot(files: &MemoryFiles) -> bool {
    let path = dir().join(names::file(3, names::SNAPSHOT));
    (0..32).any(|seed| files.after_power_loss(seed).read(&path).is_ok())
}

#[test]
fn a_snapshot_beyond_a_truncation_does_not_reappear() {
    let files = memory();
    closed(&files).truncate_to(1, NOW).unwrap();
    assert!(!may_have_snapshot(&files));
}

#[test]
fn a_snapshot_beyond_lost_records_does_not_reappear() {
    let files = memory();
    closed(&files).abandon();
    files.open(&dir().join(names::file(0, names::LOG))).unwrap().truncate(0).unwrap();
    assert_eq!(open(&files, small()).log_end_offset(), 0);
    assert!(!may_have_snapshot(&files));
}

#[test]
fn segments_do_not_reappear_if_a_truncation_is_repeated_after_a_kill() {
    let (files, mut log) = new_log(small());
    append_many(&mut log, 3, &batch(1, 600, NOW));
    assert_eq!(log.view().segments().len(), 3);
    log.flush(3, NOW).unwrap();
    files.keep_crash_states();
    log.truncate_to(0, NOW).unwrap();
    let deaths = files.take_crash_states();
    assert!(!deaths.is_empty());
    for (at, death) in deaths.iter().enumerate() {
        open(death, small()).truncate_to(0, NOW).unwrap();
        for seed in 0..16 {
            let log = open(&death.after_power_loss(seed), small());
            assert_eq!(log.view().segments().len(), 1, "death {at}, seed {seed}");
        }
    }
}

#[test]
fn records_appended_after_a_truncation_do_not_get_the_epoch_of_the_removed_ones() {
    let of_epoch = |epoch| {
        let mut batch = BatchBuilder::new().base_offset(0).partition_leader_epoch(epoch);
        batch.append(NOW, None, Some(b"value"));
        batch.build()
    };
    let (files, mut log) = new_log(small());
    log.append_as_follower(&of_epoch(5), -1, NOW).unwrap();
    log.flush(1, NOW).unwrap();
    log.truncate_to(0, NOW).unwrap();
    log.append_as_follower(&of_epoch(4), -1, NOW).unwrap();
    // The record has reached the disk, but the leader epoch file may not have.
    files.open(&dir().join(names::file(0, names::LOG))).unwrap().fdatasync().unwrap();
    for seed in 0..64 {
        let log = open(&files.after_power_loss(seed), small());
        assert_eq!(log.view().epochs().epoch_for_offset(0), Some(4), "seed {seed}");
    }
}

#[test]
fn reappeared_records_have_their_epochs_even_if_all_were_deleted() {
    let (files, mut log) = new_log(small());
    append(&mut log, batch(3, 10, NOW)).unwrap();
    log.roll(None, NOW).unwrap();
    log.flush(3, NOW).unwrap();
    let before = log.view().epochs();
    log.delete_records(3).unwrap();
    let options = OpenOptions { recovery_point: 3, now: NOW, ..OpenOptions::default() };
    let log = open_with(&files.after_kill(), small(), &options);
    assert_eq!((log.log_start_offset(), log.view().epochs()), (0, before));
}

#[test]
fn records_appended_after_a_truncation_below_the_start_do_not_count_as_deleted() {
    let files = memory();
    let mut process = Process::start(&files).unwrap();
    for _ in 0..6 {
        append(&mut process.log, batch(1, 10, NOW)).unwrap();
    }
    process.log.delete_records(5).unwrap();
    assert_eq!(process.checkpoint(&files).unwrap(), 5);
    process.log.truncate_to(3, NOW).unwrap();
    process.manager.truncated(0, &TopicPartition::new("t", 0), process.log.offsets()).unwrap();
    append(&mut process.log, batch(4, 10, NOW)).unwrap();
    let next = Process::start(&files.after_kill()).unwrap();
    assert_eq!((next.log.log_start_offset(), next.log.log_end_offset()), (3, 7));
}
