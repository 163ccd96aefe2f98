//! Calls that fail at the worst moment, and tasks that are prepared and never run. Either the log continues as if
//! nothing had happened, or it reports that it has failed.

use std::io::ErrorKind;

use rustix::io::Errno;

use super::*;
use crate::names;

fn recovered(files: &MemoryFiles, recovery_point: Offset) -> Log {
    open_with(files, small(), &OpenOptions { recovery_point, now: NOW, ..OpenOptions::default() })
}

#[test]
fn the_next_flush_syncs_the_files_of_a_flush_that_never_ran() {
    for first_runs_late in [false, true] {
        let files = memory();
        let mut log = open(&files, small());
        append(&mut log, batch(1, 10, NOW)).unwrap();
        log.flush(1, NOW).unwrap();
        log.roll(None, NOW).unwrap();
        append(&mut log, producer_batch(7, 0, 0, 1, false)).unwrap();
        let first = log.prepare_flush(2).unwrap().unwrap();
        append(&mut log, producer_batch(7, 0, 1, 1, false)).unwrap();
        let second = log.prepare_flush(3).unwrap().unwrap();
        second.run().unwrap();
        log.flushed(&second, NOW);
        assert_eq!(log.recovery_point(), 3);
        for seed in 0..32 {
            let log = recovered(&files.after_power_loss(seed), 3);
            assert_eq!(offsets(&log, 0), [(0, 0), (1, 1), (2, 2)], "seed {seed}");
        }
        if first_runs_late {
            // Changes made after a flush task was prepared are left to a later flush.
            log.roll(None, NOW).unwrap();
            append(&mut log, batch(1, 10, NOW)).unwrap();
            first.run().unwrap();
            log.flushed(&first, NOW);
            log.flush(4, NOW).unwrap();
            for seed in 0..32 {
                let log = recovered(&files.after_power_loss(seed), 4);
                assert_eq!(log.log_end_offset(), 4, "seed {seed}");
            }
        }
    }
}

#[test]
fn a_close_syncs_the_producers_though_all_records_are_synced() {
    let (files, mut log) = new_log(small());
    append(&mut log, producer_batch(7, 0, 0, 2, false)).unwrap();
    log.flush(2, NOW).unwrap();
    log.close(NOW).unwrap();
    for seed in 0..32 {
        let files = files.after_power_loss(seed);
        let options = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
        let mut log = open_with(&files, small(), &options);
        assert!(append(&mut log, producer_batch(7, 0, 0, 2, false)).unwrap().duplicate, "{seed}");
    }
}

/// A batch of `leader_epoch` at `offset`, as a leader sends it.
fn sent(offset: Offset, leader_epoch: i32, size: usize) -> Bytes {
    let mut batch = BatchBuilder::new().base_offset(offset).partition_leader_epoch(leader_epoch);
    batch.append(NOW, None, Some(&vec![b'v'; size]));
    batch.build()
}

#[test]
fn a_roll_that_fails_leaves_a_segment_to_append_to() {
    // The empty segment cannot hold the offset, and is replaced.
    let (files, mut log) = new_log(small());
    // The index files are complete, so the next file that is created is the segment.
    log.seal().unwrap();
    for kind in [ErrorKind::StorageFull, ErrorKind::Other] {
        files.fail_next(Call::Create, kind);
        assert!(log.append_as_follower(&sent(1 << 40, 3, 10), -1, NOW).is_err());
        assert!(!log.is_failed());
    }
    append(&mut log, batch(1, 10, NOW)).unwrap();
    log.close(NOW).unwrap();
    assert_eq!(offsets(&recovered(&files.after_kill(), 1), 0), [(0, 0)]);
}

#[test]
fn a_roll_that_fails_half_way_leaves_nothing_amid_the_log() {
    let (files, mut log) = new_log(small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    log.seal().unwrap();
    // The segment is created, but there is no room for the producers' snapshot.
    files.fail_next(Call::Write, ErrorKind::StorageFull);
    assert!(log.roll(None, NOW).is_err() && !log.is_failed());
    let left = files.list(dir()).unwrap();
    assert!(left.iter().all(|entry| !entry.name.starts_with("00000000000000000001")), "{left:?}");
    append(&mut log, batch(3, 10, NOW)).unwrap();
    log.roll(None, NOW).unwrap();
    append(&mut log, batch(1, 10, NOW)).unwrap();
    let log = recovered(&files.after_kill(), 0);
    assert_eq!(offsets(&log, 0), [(0, 0), (1, 3), (4, 4)]);
}

#[test]
fn truncating_below_the_log_start_moves_the_start_there() {
    let mut log = open(&memory(), LogSettings::default());
    append_many(&mut log, 10, &batch(1, 10, NOW));
    log.delete_records(5).unwrap();
    assert!(log.truncate_to(3, NOW).unwrap());
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (3, 3));
    append(&mut log, batch(1, 10, NOW)).unwrap();
    assert_eq!(offsets(&log, 3), [(3, 3)]);
}

#[test]
fn a_log_fails_if_a_full_truncation_fails() {
    let (files, mut log) = new_log(small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    files.fail_next(Call::Create, ErrorKind::StorageFull);
    assert!(log.truncate_fully_and_start_at(7, NOW).is_err());
    assert!(log.is_failed());
}

#[test]
fn a_crash_during_a_full_truncation_does_not_raise_the_log_start() {
    let (files, mut log) = new_log(small());
    append_many(&mut log, 3, &batch(1, 600, NOW));
    assert_eq!(log.view().segments().len(), 3);
    log.flush(3, NOW).unwrap();
    files.keep_crash_states();
    log.truncate_fully_and_start_at(0, NOW).unwrap();
    let deaths = files.take_crash_states();
    assert!(!deaths.is_empty());
    for (at, death) in deaths.iter().enumerate() {
        for left in [death.after_kill(), death.after_power_loss(at as u64)] {
            assert_eq!(open(&left, small()).log_start_offset(), 0, "death {at}");
        }
    }
}

#[test]
fn epochs_of_batches_that_were_not_written_are_forgotten() {
    let (files, mut log) = new_log(LogSettings::default());
    log.append_as_follower(&sent(0, 4, 10), -1, NOW).unwrap();
    let known = log.view().epochs();
    let mut two = sent(1, 5, 2_000).to_vec();
    two.extend(sent(2, 6, 2_000));
    files.set_capacity(Some(files.used() + 1_000));
    assert!(log.append_as_follower(&two.clone().into(), -1, NOW).is_err());
    assert_eq!(log.view().epochs(), known);
    // There is no room for the leader epochs either.
    files.set_capacity(Some(files.used()));
    assert!(log.append_as_follower(&two.clone().into(), -1, NOW).is_err());
    assert_eq!(log.view().epochs(), known);
    files.set_capacity(None);
    log.append_as_follower(&two.into(), -1, NOW).unwrap();
    assert_eq!(log.view().epochs().entries().len(), 3);
    log.flush(3, NOW).unwrap();
    assert_eq!(recovered(&files.after_kill(), 3).view().epochs(), log.view().epochs());
    assert!(files.read(&dir().join(names::LEADER_EPOCHS)).unwrap().ends_with(b"6 2\n"));
}

#[test]
fn a_leader_whose_epoch_could_not_be_written_down_writes_it_later() {
    let (files, mut log) = new_log(LogSettings::default());
    files.set_capacity(Some(files.used()));
    let mut appends = [PendingAppend::new(batch(1, 10, NOW), Origin::Client)];
    assert!(log.append_as_leader(&mut appends, EPOCH, NOW).is_err());
    files.set_capacity(None);
    append(&mut log, batch(1, 10, NOW)).unwrap();
    assert!(files.read(&dir().join(names::LEADER_EPOCHS)).unwrap().ends_with(b"3 0\n"));
}

#[test]
fn running_out_of_descriptors_leaves_the_log_unchanged() {
    let (files, mut log) = new_log(LogSettings::default());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    log.view().segments().iter().for_each(|segment| segment.close_file());
    files.fail_next(Call::Open, Errno::MFILE);
    let mut appends = [PendingAppend::new(batch(1, 10, NOW), Origin::Client)];
    let error = log.append_as_leader(&mut appends, EPOCH, NOW).unwrap_err();
    assert!(error.is_shortage() && !log.is_failed());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    assert_eq!(offsets(&log, 0), [(0, 0), (1, 1)]);
}

#[test]
fn a_flush_after_recovery_syncs_the_files_left_unsynced_before() {
    let (files, mut log) = new_log(small());
    append(&mut log, producer_batch(7, 0, 0, 1, true)).unwrap();
    log.roll(None, NOW).unwrap();
    let abort = marker_batch(7, 0, ControlType::Abort, 1);
    append_as(&mut log, abort, Origin::Coordinator).unwrap();
    let aborted = log.view().aborted_transactions(0, 2).unwrap();
    assert_eq!(aborted.len(), 1);
    log.abandon();
    let mut second = recovered(&files, 0);
    second.flush(2, NOW).unwrap();
    for seed in 0..64 {
        let left = files.after_power_loss(seed);
        let snapshot = left.read(&dir().join(names::file(1, names::SNAPSHOT))).unwrap();
        assert!(crate::producers::snapshot::decode(&snapshot).is_ok(), "{seed}");
        let index = left.read(&dir().join(names::file(1, names::TXN_INDEX))).unwrap();
        assert_eq!(index, files.read(&dir().join(names::file(1, names::TXN_INDEX))).unwrap());
        let third = recovered(&left, 2);
        assert_eq!(third.view().aborted_transactions(0, 2).unwrap(), aborted, "{seed}");
    }
}

#[test]
fn truncated_aborted_transactions_do_not_reappear() {
    let (files, mut log) = new_log(small());
    append(&mut log, producer_batch(7, 0, 0, 1, true)).unwrap();
    let abort = marker_batch(7, 0, ControlType::Abort, 1);
    append_as(&mut log, abort, Origin::Coordinator).unwrap();
    log.flush(2, NOW).unwrap();
    assert!(log.truncate_to(1, NOW).unwrap());
    // The segment is closed at the truncation point, and never synced again.
    log.roll(None, NOW).unwrap();
    let commit = marker_batch(7, 0, ControlType::Commit, 1);
    append_as(&mut log, commit, Origin::Coordinator).unwrap();
    log.flush(2, NOW).unwrap();
    for seed in 0..64 {
        let left = files.after_power_loss(seed);
        let index = left.read(&dir().join(names::file(0, names::TXN_INDEX))).unwrap();
        assert_eq!(index, b"", "{seed}");
    }
}

#[test]
fn a_log_can_be_opened_and_free_space_on_a_full_disk() {
    let (files, mut log) = new_log(LogSettings { retention_bytes: 500, ..small() });
    append_many(&mut log, 20, &batch(1, 200, NOW));
    log.close(NOW).unwrap();
    files.set_capacity(Some(files.used()));
    let owner = Owner { leader_epoch: Some(EPOCH + 1), ..Owner::default() };
    for clean_shutdown in [false, true] {
        let options = OpenOptions { clean_shutdown, owner, now: NOW, ..OpenOptions::default() };
        let settings = LogSettings { retention_bytes: 500, file_delete_delay_ms: 0, ..small() };
        let mut log = open_with(&files, settings, &options);
        assert_eq!(offsets(&log, 0).len(), 20);
        log.set_high_watermark(20);
        if !clean_shutdown {
            continue;
        }
        // There is no room for the leader epochs.
        assert_eq!(log.delete_records(1).unwrap(), 1);
        assert!(log.retain(NOW).unwrap().segments > 0);
        log.remove_due(NOW).unwrap();
        files.set_capacity(None);
        let mut appends = [PendingAppend::new(batch(1, 10, NOW), Origin::Client)];
        log.append_as_leader(&mut appends, EPOCH + 1, NOW).unwrap();
        assert!(files.read(&dir().join(names::LEADER_EPOCHS)).unwrap().ends_with(b"4 20\n"));
    }
}

#[test]
fn an_aborted_transaction_is_known_even_if_a_full_disk_rejects_its_index_entry() {
    let (files, mut log) = new_log(small());
    append(&mut log, producer_batch(7, 0, 0, 1, true)).unwrap();
    let abort = marker_batch(7, 0, ControlType::Abort, 1);
    let capacity = files.used() + abort.len() as u64 + 10;
    files.set_capacity(Some(capacity));
    append_as(&mut log, abort, Origin::Coordinator).unwrap();
    assert!(!log.is_failed());
    let aborted = log.view().aborted_transactions(0, 2).unwrap();
    assert_eq!(aborted.len(), 1);
    // The disk is still full for the next process, whether it checks the records or not.
    for recovery_point in [0, 2] {
        let left = files.after_kill();
        left.set_capacity(Some(capacity));
        let found = recovered(&left, recovery_point).view().aborted_transactions(0, 2).unwrap();
        assert_eq!(found, aborted, "from {recovery_point}");
    }
    files.set_capacity(None);
    log.flush(2, NOW).unwrap();
    let index = files.after_power_loss(0).read(&dir().join(names::file(0, names::TXN_INDEX)));
    assert_eq!(index.unwrap().len(), 34);
}

#[test]
fn a_later_sync_does_not_cover_a_failed_one() {
    let (files, mut log) = new_log(small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    let [first, second] = [1, 1].map(|end| log.prepare_flush(end).unwrap().unwrap());
    files.fail_next(Call::Sync, ErrorKind::Other);
    assert!(first.run().is_err());
    log.fail();
    assert!(second.run().is_err());
    log.flushed(&second, NOW);
    assert_eq!(log.recovery_point(), 0);
    assert_eq!(code(log.prepare_flush(1)), ErrorCode::KafkaStorageError);
}

#[test]
fn a_sync_does_not_cover_records_written_after_a_truncation() {
    let mut log = open(&memory(), small());
    append_many(&mut log, 3, &batch(1, 10, NOW));
    let task = log.prepare_flush(3).unwrap().unwrap();
    task.run().unwrap();
    log.truncate_to(1, NOW).unwrap();
    // New appends bring the log back to its end offset from before the truncation.
    append_many(&mut log, 2, &batch(1, 10, NOW));
    log.flushed(&task, NOW);
    assert_eq!((log.recovery_point(), log.log_end_offset()), (0, 3));
}

#[test]
fn a_sync_of_a_log_does_not_cover_the_log_that_replaced_it() {
    let (files, mut log) = new_log(small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    let task = log.prepare_flush(1).unwrap().unwrap();
    task.run().unwrap();
    log.abandon();
    let options = OpenOptions { reopened: true, now: NOW, ..OpenOptions::default() };
    let mut log = open_with(&files, small(), &options);
    log.flushed(&task, NOW);
    assert_eq!(log.recovery_point(), 0);
}

#[test]
fn the_times_of_closed_segments_outlive_a_power_loss() {
    let (files, mut log) = new_log(small());
    let mut count = 0;
    while log.view().segments().len() < 4 {
        append(&mut log, batch(1, 100, NOW + count * 10)).unwrap();
        count += 1;
        log.flush(count, NOW).unwrap();
    }
    let check = |log: &Log, what: &str| {
        for n in 0..count {
            let found = log.view().offset_for_timestamp(NOW + n * 10).unwrap();
            assert_eq!(found.map(|found| found.offset), Some(n), "{what}");
        }
    };
    for seed in 0..64 {
        let left = files.after_power_loss(seed);
        let mut log = recovered(&left, count);
        check(&log, &format!("seed {seed}"));
        log.close(NOW).unwrap();
        let options = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
        let log = open_with(&left.after_power_loss(seed), small(), &options);
        check(&log, &format!("seed {seed}, closed"));
    }
}

#[test]
fn the_times_of_a_segment_outlive_a_power_loss_right_after_it_was_closed() {
    let files = memory();
    let settings = || LogSettings { flush_ms: 1_000, ..small() };
    let mut log = open(&files, settings());
    let mut count = 0;
    while log.view().segments().len() < 2 {
        log.flush(count, NOW).unwrap();
        append(&mut log, batch(1, 100, NOW + count * 10)).unwrap();
        count += 1;
    }
    // All records of the closed segment are synced, and none of the next.
    let synced = count - 1;
    assert_eq!((log.recovery_point(), log.view().segments()[1].base_offset()), (synced, synced));
    for seed in 0..64 {
        let options = OpenOptions { recovery_point: synced, now: NOW, ..OpenOptions::default() };
        let log = open_with(&files.after_power_loss(seed), settings(), &options);
        let newest = log.view().segments()[0].newest().unwrap().timestamp;
        assert_eq!(newest, NOW + (synced - 1) * 10, "seed {seed}");
        for n in 0..synced {
            let found = log.view().offset_for_timestamp(NOW + n * 10).unwrap();
            assert_eq!(found.map(|found| found.offset), Some(n), "seed {seed}");
        }
    }
}

#[test]
fn timestamps_rebuilt_by_recovery_are_kept() {
    let (files, mut log) = new_log(small());
    for n in 0..20 {
        append(&mut log, batch(1, 100, NOW + n * 10)).unwrap();
    }
    let path = dir().join(names::file(0, names::TIME_INDEX));
    files.open(&path).unwrap().truncate(0).unwrap();
    let mut log = recovered(&files.after_kill(), 0);
    log.close(NOW).unwrap();
    let files = log.place.files.clone();
    assert!(log.view().segments().len() > 1 && files.len(&path).unwrap() > 0);
}

#[test]
fn bytes_lost_by_a_failed_sync_are_written_again_before_they_count_as_synced() {
    let (files, mut log) = new_log(small());
    append_many(&mut log, 20, &batch(1, 100, NOW));
    let segments = log.view().segments();
    assert!(segments.len() > 2);
    segments.iter().for_each(|segment| files.lose_unsynced(&segment.path(names::LOG)).unwrap());
    log.abandon();
    let options = OpenOptions { reopened: true, now: NOW, ..OpenOptions::default() };
    let mut log = open_with(&files, small(), &options);
    log.flush(20, NOW).unwrap();
    assert_eq!(offsets(&recovered(&files.after_power_loss(1), 20), 0).len(), 20);
}

#[test]
fn the_newest_timestamp_outlives_a_kill_though_old_records_came_after_it() {
    let files = memory();
    let settings = || LogSettings { segment_bytes: 1 << 30, ..small() };
    let mut log = open(&files, settings());
    append(&mut log, batch(1, 100, NOW)).unwrap();
    const MONTH: Millis = 30 * 86_400_000;
    for _ in 0..1_200 {
        append(&mut log, batch(1, 100, NOW - MONTH)).unwrap();
    }
    let end = log.log_end_offset();
    log.flush(end, NOW).unwrap();
    let options = OpenOptions { recovery_point: end, now: NOW, ..OpenOptions::default() };
    let log = open_with(&files.after_kill(), settings(), &options);
    assert_eq!(log.view().segments()[0].newest().unwrap().timestamp, NOW);
}

#[test]
fn a_roll_that_fails_leaves_the_snapshot_of_the_last_stop() {
    let files = memory();
    let clean = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
    let mut log = open(&files, small());
    append(&mut log, producer_batch(7, 0, 0, 1, true)).unwrap();
    log.close(NOW).unwrap();
    let mut log = open_with(&files, small(), &clean);
    files.fail_next(Call::Create, Errno::MFILE);
    assert!(log.roll(None, NOW).is_err());
    log.close(NOW).unwrap();
    let mut log = open_with(&files, small(), &clean);
    log.set_high_watermark(1);
    assert_eq!(log.view().last_stable_offset(), 0, "the transaction is forgotten");
}

#[test]
fn an_exhausted_quota_and_a_lack_of_descriptors_are_temporary() {
    let (files, mut log) = new_log(small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    files.fail_next(Call::Write, Errno::DQUOT);
    let mut refused = [PendingAppend::new(batch(1, 10, NOW), Origin::Client)];
    assert!(log.append_as_leader(&mut refused, EPOCH, NOW).is_err() && !log.is_failed());
    append(&mut log, producer_batch(7, 0, 0, 1, false)).unwrap();
    log.roll(None, NOW).unwrap();
    let task = log.prepare_flush(2).unwrap().unwrap();
    files.fail_next(Call::Open, Errno::MFILE);
    assert!(task.run().unwrap_err().is_out_of_file_descriptors());
    log.flush(2, NOW).unwrap();
    assert_eq!(log.recovery_point(), 2);
}

#[test]
fn records_of_an_old_format_are_refused_and_left_alone() {
    let files = memory();
    open(&files, small()).close(NOW).unwrap();
    // Format 1: magic, attributes, timestamp, no key, a value of two bytes.
    let body = [&[1, 0][..], &NOW.to_be_bytes(), &(-1_i32).to_be_bytes(), &[0, 0, 0, 2], b"ab"];
    let body = body.concat();
    let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &body) as u32;
    let size = body.len() as i32 + 4;
    let record = [&[0; 8][..], &size.to_be_bytes(), &sum.to_be_bytes(), &body].concat();
    let path = dir().join(names::file(0, names::LOG));
    files.open(&path).unwrap().write_at(&record, 0).unwrap();
    for clean_shutdown in [true, false] {
        let options = OpenOptions { clean_shutdown, now: NOW, ..OpenOptions::default() };
        let at = TopicPartition::new("t", 0);
        let opened = Log::open(Arc::new(files.clone()), dir(), at, Arc::new(small()), &options);
        assert!(opened.is_err_and(|error| error.to_string().contains("format 0 or 1")));
        assert_eq!(files.read(&path).unwrap(), record);
    }
}

#[test]
fn a_sync_may_run_while_its_log_is_deleted() {
    let mut log = open(&memory(), small());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    let task = log.prepare_flush(1).unwrap().unwrap();
    log.rename_for_delete(vltava_protocol::types::Uuid::ZERO).unwrap();
    task.run().unwrap();
    assert!(!log.needs_rewriting());
}
