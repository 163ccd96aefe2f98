//! Transactions and idempotence through the whole log, and across restarts.

use super::*;
use crate::names;
use crate::producers::VerificationGuard;

fn append_marker(log: &mut Log, id: i64, kind: ControlType) {
    append_as(log, marker_batch(id, 0, kind, 0), Origin::Coordinator).unwrap();
}

fn two_transactions(log: &mut Log) {
    append(log, producer_batch(1, 0, 0, 2, true)).unwrap();
    append(log, producer_batch(2, 0, 0, 2, true)).unwrap();
    assert_eq!(log.view().last_stable_offset(), 0);
    append_marker(log, 1, ControlType::Abort);
    assert_eq!(log.view().last_stable_offset(), 2);
    append(log, batch(1, 1, NOW)).unwrap();
}

fn check(log: &Log) {
    assert_eq!((log.log_end_offset(), log.view().last_stable_offset()), (6, 2));
    let aborted = log.view().aborted_transactions(0, 6).unwrap();
    let ranges = aborted
        .iter()
        .map(|txn| (txn.producer_id, txn.first_offset, txn.last_offset, txn.last_stable_offset));
    assert_eq!(ranges.collect::<Vec<_>>(), [(1, 0, 4, 2)]);
    assert!(log.view().aborted_transactions(5, 6).unwrap().is_empty());
    assert!(log.producers().has_transaction(2, 0) && !log.producers().has_transaction(1, 0));
    let mut sequences: Vec<_> =
        log.active_producers().map(|(id, entry)| (id, entry.last_sequence())).collect();
    sequences.sort_unstable();
    assert_eq!(sequences, [(1, 1), (2, 1)]);
}

#[test]
fn transactions_hold_the_stable_offset_back() {
    let (files, mut log) = new_log(LogSettings::default());
    two_transactions(&mut log);
    check(&log);
    let killed = files.after_kill();
    let mut again = open_with(
        &killed,
        LogSettings::default(),
        &OpenOptions { high_watermark: 6, now: NOW, ..OpenOptions::default() },
    );
    again.set_high_watermark(6);
    check(&again);
    log.close(NOW).unwrap();
    let options =
        OpenOptions { clean_shutdown: true, high_watermark: 6, now: NOW, ..OpenOptions::default() };
    let mut again = open_with(&files, LogSettings::default(), &options);
    check(&again);
    append_marker(&mut again, 2, ControlType::Commit);
    assert_eq!(again.view().last_stable_offset(), 7);
    let read = again.view().aborted_transactions(0, 7).unwrap();
    assert_eq!(read.len(), 1);
}

#[test]
fn the_view_has_the_time_of_the_oldest_open_transaction() {
    let (files, mut log) = new_log(LogSettings::default());
    two_transactions(&mut log);
    // The transaction's batch has two records, so its newest timestamp is `NOW + 1`.
    assert_eq!(log.view().oldest_transaction(), Some(NOW + 1));
    let mut again = open(&files.after_kill(), LogSettings::default());
    assert_eq!(again.view().oldest_transaction(), Some(NOW + 1));
    append_marker(&mut again, 2, ControlType::Commit);
    assert_eq!(again.view().oldest_transaction(), None);
}

#[test]
fn duplicates_get_the_result_of_the_first_append() {
    let (files, mut log) = new_log(small());
    for n in 0..20 {
        let first = append(&mut log, producer_batch(9, 1, n * 2, 2, false)).unwrap();
        let again = append(&mut log, producer_batch(9, 1, n * 2, 2, false)).unwrap();
        assert_eq!(
            (again.base_offset, again.last_offset, again.duplicate),
            (first.base_offset, first.last_offset, true)
        );
        assert_eq!((first.append_time, again.append_time), (-1, NOW + 1));
    }
    assert_eq!(log.log_end_offset(), 40);
    let mut appends: Vec<_> = [40, 42, 40, 46, 44]
        .map(|sequence| {
            PendingAppend::new(producer_batch(9, 1, sequence, 2, false), Origin::Client)
        })
        .into();
    log.append_as_leader(&mut appends, EPOCH, NOW).unwrap();
    let results: Vec<_> =
        appends.into_iter().map(|append| append.result.unwrap().map(|at| at.base_offset)).collect();
    assert_eq!(results[..3], [Ok(40), Ok(42), Ok(40)]);
    assert_eq!(results[3].as_ref().unwrap_err().code, ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(results[4], Ok(44));
    assert_eq!(
        append(&mut log, producer_batch(9, 0, 0, 1, false)).unwrap_err().code,
        ErrorCode::InvalidProducerEpoch
    );
    // After a kill the last five batches of a producer are known; after a clean stop only the last one.
    let mut killed = open(&files.after_kill(), small());
    assert!(append(&mut killed, producer_batch(9, 1, 42, 2, false)).unwrap().duplicate);
    log.close(NOW).unwrap();
    let options = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
    let mut clean = open_with(&files, small(), &options);
    assert!(append(&mut clean, producer_batch(9, 1, 44, 2, false)).unwrap().duplicate);
    assert!(!append(&mut clean, producer_batch(9, 1, 46, 2, false)).unwrap().duplicate);
    // The first expiry pass keeps the producer, which counts as having written since the restart.
    clean.expire_producers(NOW + 100_000_000);
    assert_eq!(clean.active_producers().len(), 1);
    clean.expire_producers(NOW + 100_000_000);
    assert_eq!(clean.active_producers().len(), 0);
}

/// While a producer waits for the answer of a former leader, the new one may take any number of later batches.
#[test]
fn a_retry_behind_many_later_batches_is_a_duplicate_once_it_is_committed() {
    let retry = |log: &mut Log, sequence, count| {
        append(log, producer_batch(9, 1, sequence, count, false)).unwrap_err().code
    };
    let (files, mut log) = new_log(LogSettings::default());
    // The log does not know the producer, and never gets the sequence numbers before 10.
    let batches = (10..50).step_by(2).map(|sequence| producer_batch(9, 1, sequence, 2, false));
    let mut appends = Vec::from_iter(batches.map(|it| PendingAppend::new(it, Origin::Client)));
    log.append_as_leader(&mut appends, EPOCH, NOW).unwrap();
    assert_eq!(retry(&mut log, 10, 2), ErrorCode::NotEnoughReplicasAfterAppend);
    log.set_high_watermark(40);
    log.close(NOW).unwrap();

    let options = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
    let mut log = open_with(&files, LogSettings::default(), &options);
    for sequence in (50..70).step_by(2) {
        append(&mut log, producer_batch(9, 1, sequence, 2, false)).unwrap();
    }
    for stored in [10, 48, 58] {
        assert_eq!(retry(&mut log, stored, 2), ErrorCode::DuplicateSequenceNumber, "{stored}");
    }
    for missing in [0, 9, 59, 72, i32::MAX - 1] {
        assert_eq!(retry(&mut log, missing, 2), ErrorCode::OutOfOrderSequenceNumber, "{missing}");
    }
    // A longer batch of this helper has a newer record, as that of a producer that counts anew.
    assert_eq!(retry(&mut log, 10, 3), ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(log.log_end_offset(), 60);
}

/// Records may be older than `producer.id.expiration.ms` when they are written. The response to the last batch may have
/// been lost with the stop.
#[test]
fn a_producer_of_old_records_is_known_after_a_start() {
    let (files, mut log) = new_log(LogSettings::default());
    append(&mut log, producer_batch(9, 1, 0, 2, false)).unwrap();
    log.close(NOW).unwrap();
    let now = NOW + 10 * LogSettings::default().producer_id_expiration_ms;
    let options = OpenOptions { clean_shutdown: true, now, ..OpenOptions::default() };
    let mut again = open_with(&files, LogSettings::default(), &options);
    assert!(append(&mut again, producer_batch(9, 1, 0, 2, false)).unwrap().duplicate);
}

#[test]
fn a_transaction_does_not_begin_without_a_verification_guard() {
    let mut log = open(&memory(), LogSettings::default());
    let mut appends = [PendingAppend {
        verification_guard: VerificationGuard::None,
        ..PendingAppend::new(producer_batch(1, 0, 0, 1, true), Origin::Client)
    }];
    log.append_as_leader(&mut appends, EPOCH, NOW).unwrap();
    assert_eq!(
        appends[0].result.as_ref().unwrap().as_ref().unwrap_err().code,
        ErrorCode::InvalidTxnState
    );
    append(&mut log, producer_batch(1, 0, 0, 1, true)).unwrap();
    appends[0] = PendingAppend {
        verification_guard: VerificationGuard::None,
        ..PendingAppend::new(producer_batch(1, 0, 1, 1, true), Origin::Client)
    };
    log.append_as_leader(&mut appends, EPOCH, NOW).unwrap();
    assert!(appends[0].result.as_ref().unwrap().is_ok());
    assert_eq!(
        append(&mut log, producer_batch(1, 0, 2, 1, false)).unwrap_err().code,
        ErrorCode::InvalidTxnState
    );
}

#[test]
fn truncation_undoes_transactions() {
    let mut log = open(&memory(), small());
    for n in 0..10 {
        append(&mut log, producer_batch(1, 0, n * 10, 10, true)).unwrap();
        append_marker(
            &mut log,
            1,
            if n % 2 == 0 { ControlType::Abort } else { ControlType::Commit },
        );
    }
    assert!(log.view().segments().len() > 1);
    assert_eq!(log.view().aborted_transactions(0, 110).unwrap().len(), 5);
    log.truncate_to(54, NOW).unwrap();
    assert_eq!(log.view().aborted_transactions(0, 110).unwrap().len(), 2);
    assert_eq!(log.view().last_stable_offset(), 44);
    assert_eq!(log.producers().get(1).unwrap().last_sequence(), 49);
}

#[test]
fn a_read_keeps_its_aborted_transactions_after_its_segment_is_deleted() {
    let closed = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
    for rests in [false, true] {
        let files = memory();
        let mut log = open(&files, small());
        append(&mut log, producer_batch(1, 0, 0, 2, true)).unwrap();
        append_marker(&mut log, 1, ControlType::Abort);
        log.roll(None, NOW).unwrap();
        append(&mut log, batch(1, 10, NOW)).unwrap();
        if rests {
            log.close(NOW).unwrap();
            log = open_with(&files, small(), &closed);
            log.set_high_watermark(4);
        }
        let read = log.view().read(0, usize::MAX, true, 4).unwrap();
        // Retention runs between reading the records and asking for the aborted ones.
        log.delete_records(3).unwrap();
        assert_eq!(log.retain(NOW).unwrap().segments, 1);
        assert_eq!(read.next_offset, 4);
        let aborted = read.aborted_transactions(0).unwrap();
        assert_eq!(aborted.iter().map(|txn| txn.producer_id).collect::<Vec<_>>(), [1], "{rests}");
    }
}

#[test]
fn an_index_that_was_just_renamed_does_not_count_as_missing() {
    let (files, mut log) = new_log(small());
    append(&mut log, producer_batch(1, 0, 0, 2, true)).unwrap();
    append_marker(&mut log, 1, ControlType::Abort);
    log.close(NOW).unwrap();
    let closed = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
    let log = open_with(&files, small(), &closed);
    let read = log.view().read(0, usize::MAX, true, 3).unwrap();
    // The directory was renamed, and the segment does not know it yet.
    let aside = Path::new("/logs/t-0.aside");
    files.rename(dir(), aside).unwrap();
    assert!(read.aborted_transactions(0).is_err());
    files.rename(aside, dir()).unwrap();
    assert_eq!(read.aborted_transactions(0).unwrap().len(), 1);
}

#[test]
fn aborted_transactions_of_a_log_at_rest_are_read_once() {
    let (files, mut log) = new_log(small());
    append(&mut log, producer_batch(1, 0, 0, 2, true)).unwrap();
    append_marker(&mut log, 1, ControlType::Abort);
    let read = |log: &Log| log.view().read(0, usize::MAX, true, 3).unwrap();
    assert_eq!(read(&log).known_aborted_transactions(0).unwrap().len(), 1);
    log.close(NOW).unwrap();
    let closed = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
    let log = open_with(&files, small(), &closed);
    let found = read(&log);
    // The records are cached, but finding their aborted transactions still needs the disk.
    assert!(!needs_disk(&log, 0) && found.known_aborted_transactions(0).is_none());
    assert_eq!(found.aborted_transactions(0).unwrap().len(), 1);
    assert_eq!(read(&log).known_aborted_transactions(0).unwrap().len(), 1);
}

#[test]
fn a_transaction_after_other_batches_is_compared_with_a_lost_index_before_it_is_sent() {
    let (files, mut log) = new_log(LogSettings { segment_bytes: 500, ..small() });
    append(&mut log, batch(1, 20, NOW)).unwrap();
    append(&mut log, producer_batch(1, 0, 0, 1, true)).unwrap();
    append_marker(&mut log, 1, ControlType::Abort);
    append(&mut log, batch(1, 400, NOW)).unwrap();
    log.close(NOW).unwrap();
    files.remove(&dir().join(names::file(0, names::TXN_INDEX))).unwrap();
    let closed = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
    let log = open_with(&files, small(), &closed);
    log.view().read(0, 0, true, 1).unwrap();
    let range = crate::view::ReadRange { up_to: 3, max_bytes: usize::MAX, ..one_batch(0) };
    let first = log.view().read_cached(range, 0).unwrap().unwrap();
    assert!(first.known_aborted_transactions(0).is_none());
    assert!(first.aborted_transactions(0).unwrap().len() == 1 && first.to_vec().is_ok());
    let second = log.view().read_cached(range, 0).unwrap().unwrap();
    assert!(second.aborted_transactions(0).unwrap().len() == 1 && second.to_vec().is_ok());
}

#[test]
fn a_fully_truncated_log_knows_no_producers() {
    let (files, mut log) = new_log(small());
    append(&mut log, producer_batch(7, 0, 0, 1, true)).unwrap();
    log.roll(None, NOW).unwrap();
    log.abandon();
    let options = OpenOptions { log_start_offset: 10, now: NOW, ..OpenOptions::default() };
    let mut log = open_with(&files, small(), &options);
    append(&mut log, batch(3, 10, NOW)).unwrap();
    assert_eq!((log.view().last_stable_offset(), log.producers().len()), (13, 0));
    let mut log = open_with(&files.after_kill(), small(), &options);
    log.set_high_watermark(13);
    assert_eq!((log.view().last_stable_offset(), log.producers().len()), (13, 0));
}

#[test]
fn a_producer_of_a_restored_batch_does_not_pass_for_a_new_one_with_its_id() {
    let single = |sequence: i32, timestamp: Millis| {
        let mut builder = BatchBuilder::new().producer(9, 0, sequence);
        builder.append(timestamp, None, Some(b"value"));
        builder
    };
    // The new producer has written `written` batches before this replica leads.
    for written in 0..3 {
        let (files, mut log) = new_log(LogSettings::default());
        crate::partition_metadata::write(&files, dir(), vltava_protocol::types::Uuid::ONE).unwrap();
        files.set_modified(&dir().join(names::PARTITION_METADATA), NOW).unwrap();
        let restored = (0..3).map(|sequence| (single(sequence, NOW - 9), 0));
        let new = (0..written).map(|sequence| (single(sequence, NOW), 1));
        for (offset, (builder, epoch)) in (0..).zip(restored.chain(new)) {
            let batch = builder.base_offset(offset).partition_leader_epoch(epoch).build();
            log.append_as_follower(&batch, EPOCH, NOW).unwrap();
        }
        append(&mut log, batch(1, 1, NOW)).unwrap();

        if written == 0 {
            // A true retry has the same timestamp, however old.
            assert!(append(&mut log, single(2, NOW - 9).build()).unwrap().duplicate);
        }
        for sequence in written..4 {
            assert!(!append(&mut log, single(sequence, NOW).build()).unwrap().duplicate);
            assert!(append(&mut log, single(sequence, NOW).build()).unwrap().duplicate);
        }
    }
}
