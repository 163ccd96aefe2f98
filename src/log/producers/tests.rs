//! Tests that idempotence and transactions behave as in Kafka.

use super::*;

fn header(id: i64, epoch: i16, sequence: i32, base_offset: Offset, count: i32) -> BatchHeader {
    BatchHeader {
        base_offset,
        last_offset_delta: count - 1,
        producer_id: id,
        producer_epoch: epoch,
        base_sequence: sequence,
        max_timestamp: 100 + base_offset,
        ..BatchHeader::default()
    }
}

fn candidate(header: &BatchHeader) -> Candidate<'_> {
    Candidate {
        header,
        marker: None,
        transaction_version: 0,
        verification_guard: VerificationGuard::Waived,
        origin: Origin::Client,
        may_overtake: false,
        restored_end: 0,
        gaps_until: None,
    }
}

fn stage(producers: &mut Producers, header: &BatchHeader) -> Result<Staged, ErrorCode> {
    producers.begin();
    let staged = producers.stage(&candidate(header)).map_err(|error| error.code);
    if staged.is_err() {
        producers.roll_back();
    }
    staged
}

#[test]
fn sequences_follow_and_wrap() {
    let mut producers = Producers::default();
    assert_eq!(stage(&mut producers, &header(1, 0, i32::MAX - 1, 0, 1)), Ok(Staged::Fresh));
    producers.keep();
    assert_eq!(stage(&mut producers, &header(1, 0, i32::MAX, 1, 3)), Ok(Staged::Fresh));
    assert_eq!(
        stage(&mut producers, &header(1, 0, 3, 4, 1)),
        Err(ErrorCode::OutOfOrderSequenceNumber)
    );
    assert_eq!(stage(&mut producers, &header(1, 0, 2, 4, 1)), Ok(Staged::Fresh));
    producers.keep();
    let again = stage(&mut producers, &header(1, 0, i32::MAX, 9, 3));
    let Ok(Staged::Duplicate(known)) = again else { panic!("{again:?}") };
    assert_eq!((known.first_offset(), known.last_offset, known.first_sequence()), (1, 3, i32::MAX));
}

#[test]
fn older_batches_are_known_only_within_their_transaction_and_epoch() {
    let batch = |epoch, n| BatchHeader { attributes: 0x10, ..header(1, epoch, n, n.into(), 1) };
    let mut producers = Producers::default();
    for n in 0..20 {
        if n == 10 {
            let abort = Marker { coordinator_epoch: 0, aborted: true };
            producers.replay(&BatchHeader { attributes: 0x30, ..batch(0, 9) }, Some(abort));
        }
        producers.replay(&batch(0, n), None);
    }
    let known = (0..25).filter(|n| producers.repeats_older(&batch(0, *n)) == Some(15));
    assert_eq!(known.collect::<Vec<_>>(), [10, 11, 12, 13, 14]);
    assert_eq!(producers.repeats_older(&batch(1, 12)), None);
}

#[test]
fn only_the_last_five_batches_are_remembered() {
    let mut producers = Producers::default();
    for n in 0..6 {
        stage(&mut producers, &header(1, 0, n, i64::from(n), 1)).unwrap();
    }
    producers.keep();
    assert_eq!(
        stage(&mut producers, &header(1, 0, 0, 6, 1)),
        Err(ErrorCode::OutOfOrderSequenceNumber)
    );
    assert!(matches!(stage(&mut producers, &header(1, 0, 1, 6, 1)), Ok(Staged::Duplicate(_))));
    assert_eq!(
        stage(&mut producers, &header(1, 1, 5, 6, 1)),
        Err(ErrorCode::OutOfOrderSequenceNumber)
    );
    assert_eq!(stage(&mut producers, &header(1, 1, 0, 6, 1)), Ok(Staged::Fresh));
    producers.keep();
    assert_eq!(producers.get(1).unwrap().batches().len(), 1);
}

#[test]
fn undone_batches_leave_no_producer_state() {
    let mut producers = Producers::default();
    stage(&mut producers, &header(1, 0, 0, 0, 1)).unwrap();
    producers.keep();
    producers.begin();
    producers.stage(&candidate(&header(1, 0, 1, 1, 1))).unwrap();
    producers.stage(&candidate(&header(1, 0, 2, 2, 1))).unwrap();
    producers.stage(&candidate(&header(2, 0, 0, 3, 1))).unwrap();
    producers.roll_back();
    assert_eq!(stage(&mut producers, &header(1, 0, 1, 1, 1)), Ok(Staged::Fresh));
    producers.drop_staged();
    assert_eq!(producers.len(), 1);
    assert_eq!(producers.get(1).unwrap().last_sequence(), 0);
}

#[test]
fn transactions_end_in_the_write_they_began_in() {
    let mut producers = Producers::default();
    let data = |id, offset| BatchHeader { attributes: 0x10, ..header(id, 0, 0, offset, 1) };
    let end = |id, offset| BatchHeader { attributes: 0x30, ..header(id, 0, -1, offset, 1) };
    let marker = Some(Marker { coordinator_epoch: 0, aborted: true });
    producers.begin();
    producers.stage(&candidate(&data(1, 0))).unwrap();
    producers.stage(&candidate(&data(2, 1))).unwrap();
    let ended = end(1, 2);
    let candidate = Candidate { marker, origin: Origin::Coordinator, ..candidate(&ended) };
    producers.stage(&candidate).unwrap();
    let completed = producers.keep();
    let txn = CompletedTxn { producer_id: 1, first_offset: 0, last_offset: 2, aborted: true };
    assert_eq!(completed, [(txn, 1)]);
    assert_eq!(producers.first_unstable_offset(), Some(0));
    producers.high_watermark_moved(2);
    assert_eq!(producers.first_unstable_offset(), Some(0));
    producers.high_watermark_moved(3);
    assert_eq!(producers.first_unstable_offset(), Some(1));
    let fenced = Marker { coordinator_epoch: -2, aborted: false };
    let ended = end(1, 3);
    let candidate = Candidate { header: &ended, marker: Some(fenced), ..candidate };
    assert_eq!(
        producers.stage(&candidate).unwrap_err().code,
        ErrorCode::TransactionCoordinatorFenced
    );
}

#[test]
fn snapshots_survive_a_round_trip_and_damage_is_detected() {
    let mut producers = Producers::default();
    for id in 0..20 {
        let transactional = if id % 3 == 0 { 0x10 } else { 0 };
        let header = BatchHeader { attributes: transactional, ..header(id, 2, 7, id * 10, 3) };
        stage(&mut producers, &header).unwrap();
    }
    producers.keep();
    let bytes = snapshot::encode(producers.active());
    assert_eq!(bytes.len(), 10 + 20 * 46);
    let mut again = Producers::default();
    for (id, mut entry) in snapshot::decode(&bytes).unwrap() {
        assert!(std::mem::take(&mut entry.may_lack_batches));
        again.load(id, entry);
    }
    assert_eq!(again.entries, producers.entries);
    assert_eq!(again.first_unstable_offset(), Some(0));
    for at in 0..bytes.len() {
        assert!(snapshot::decode(&bytes[..at]).is_err());
        let mut bad = bytes.clone();
        bad[at] ^= 4;
        assert!(snapshot::decode(&bad).is_err(), "byte {at}");
    }
}

#[test]
fn idle_producers_expire() {
    let mut producers = Producers::default();
    stage(&mut producers, &header(1, 0, 0, 0, 1)).unwrap();
    stage(&mut producers, &BatchHeader { attributes: 0x10, ..header(2, 0, 0, 1, 1) }).unwrap();
    producers.keep();
    producers.expire(199, 100);
    assert_eq!(producers.len(), 2);
    producers.expire(1_000, 100);
    assert_eq!(producers.active().map(|(id, _)| id).collect::<Vec<_>>(), [2]);
}

/// Records may be years old when they are written. If their producer were forgotten between two batches, a repeated
/// batch would be written twice.
#[test]
fn a_producer_of_old_records_is_known_while_it_writes() {
    let mut producers = Producers::default();
    for sequence in 0..3 {
        stage(&mut producers, &header(1, 0, sequence, i64::from(sequence), 1)).unwrap();
        producers.keep();
        producers.expire(1_000_000, 100);
        let again = stage(&mut producers, &header(1, 0, sequence, 9, 1));
        assert!(matches!(again, Ok(Staged::Duplicate(_))), "{again:?}");
    }
    producers.expire(1_000_000, 100);
    assert!(producers.is_empty());
}

/// Appends a batch of a transaction with its guard.
fn begin(
    producers: &mut Producers,
    header: &BatchHeader,
    verification_guard: VerificationGuard,
) -> Result<Staged, ErrorCode> {
    producers.begin();
    let staged = producers.stage(&Candidate { verification_guard, ..candidate(header) });
    match staged {
        Ok(staged) => {
            producers.keep();
            Ok(staged)
        }
        Err(error) => {
            producers.roll_back();
            Err(error.code)
        }
    }
}

fn end(producers: &mut Producers, epoch: i16, version: i16) -> Result<Staged, ErrorCode> {
    let header = BatchHeader { attributes: 0x30, ..header(1, epoch, -1, 50, 1) };
    let marker = Some(Marker { coordinator_epoch: 0, aborted: true });
    producers.begin();
    let staged = producers.stage(&Candidate {
        marker,
        transaction_version: version,
        origin: Origin::Coordinator,
        ..candidate(&header)
    });
    producers.keep();
    staged.map_err(|error| error.code)
}

const fn beginning(
    producer_epoch: i16,
    base_sequence: i32,
    supports_epoch_bump: bool,
) -> Beginning {
    Beginning { producer_id: 1, producer_epoch, base_sequence, supports_epoch_bump }
}

fn in_transaction(epoch: i16, sequence: i32, offset: Offset) -> BatchHeader {
    BatchHeader { attributes: 0x10, ..header(1, epoch, sequence, offset, 1) }
}

#[test]
fn a_guard_opens_one_transaction() {
    let mut producers = Producers::default();
    let batch = in_transaction(0, 0, 0);
    assert_eq!(
        begin(&mut producers, &batch, VerificationGuard::None),
        Err(ErrorCode::InvalidTxnState)
    );
    let guard = producers.verify(&beginning(0, 0, false), 0).unwrap().unwrap();
    assert_eq!(producers.verify(&beginning(0, 1, false), 0), Ok(Some(guard)));
    // A later batch must not be appended first: the first batch would then be rejected.
    let behind = in_transaction(0, 1, 0);
    let refused = begin(&mut producers, &behind, VerificationGuard::Guard(guard));
    assert_eq!(refused, Err(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(begin(&mut producers, &batch, VerificationGuard::Guard(guard)), Ok(Staged::Fresh));
    assert_eq!(producers.verify(&beginning(0, 1, false), 0), Ok(None));
    assert_eq!(
        begin(&mut producers, &in_transaction(0, 1, 1), VerificationGuard::None),
        Ok(Staged::Fresh)
    );
    assert_eq!(end(&mut producers, 0, 0), Ok(Staged::Fresh));
    // A guard can be used once, and not after its transaction has ended without records.
    let late = in_transaction(0, 2, 60);
    let refused = begin(&mut producers, &late, VerificationGuard::Guard(guard));
    assert_eq!(refused, Err(ErrorCode::InvalidTxnState));
    let other = producers.verify(&beginning(0, 2, false), 0).unwrap().unwrap();
    assert_ne!(other, guard);
    assert_eq!(end(&mut producers, 0, 0), Ok(Staged::Fresh));
    let refused = begin(&mut producers, &late, VerificationGuard::Guard(other));
    assert_eq!(refused, Err(ErrorCode::InvalidTxnState));
}

#[test]
fn epochs_separate_transactions() {
    let mut producers = Producers::default();
    let guard = producers.verify(&beginning(0, 0, true), 0).unwrap().unwrap();
    let batch = in_transaction(0, 0, 0);
    assert_eq!(begin(&mut producers, &batch, VerificationGuard::Guard(guard)), Ok(Staged::Fresh));
    // A marker with the transaction's own epoch is a delayed one from an earlier transaction.
    assert_eq!(end(&mut producers, 0, 2), Err(ErrorCode::InvalidProducerEpoch));
    // The first batch of the next transaction may arrive before the marker of the last one.
    let next = producers.verify(&beginning(1, 0, true), 0).unwrap().unwrap();
    assert_eq!(end(&mut producers, 1, 2), Ok(Staged::Fresh));
    let batch = in_transaction(1, 0, 60);
    assert_eq!(begin(&mut producers, &batch, VerificationGuard::Guard(next)), Ok(Staged::Fresh));
    // A repeated marker does no harm after its transaction has ended.
    assert_eq!(end(&mut producers, 2, 2), Ok(Staged::Fresh));
    assert_eq!(end(&mut producers, 2, 2), Ok(Staged::Fresh));
    let stale = in_transaction(1, 1, 70);
    let refused = begin(&mut producers, &stale, VerificationGuard::None);
    assert_eq!(refused, Err(ErrorCode::InvalidProducerEpoch));
    assert_eq!(
        producers.verify(&beginning(1, 1, true), 0).unwrap_err().code,
        ErrorCode::InvalidProducerEpoch
    );
    // For an unknown epoch only the first sequence number is accepted.
    let guard = producers.verify(&beginning(2, 3, true), 0).unwrap().unwrap();
    let refused = begin(&mut producers, &in_transaction(2, 3, 70), VerificationGuard::Guard(guard));
    assert_eq!(refused, Err(ErrorCode::OutOfOrderSequenceNumber));
}

#[test]
fn a_batch_is_never_a_duplicate_of_one_in_an_aborted_transaction() {
    let mut producers = Producers::default();
    let write = |producers: &mut Producers, sequence, offset| {
        begin(producers, &in_transaction(0, sequence, offset), VerificationGuard::Waived)
    };
    assert_eq!(write(&mut producers, 0, 0), Ok(Staged::Fresh));
    assert!(matches!(write(&mut producers, 0, 1), Ok(Staged::Duplicate(_))), "a lost answer");
    assert_eq!(end(&mut producers, 0, 0), Ok(Staged::Fresh));
    assert_eq!(write(&mut producers, 0, 51), Err(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(write(&mut producers, 1, 51), Ok(Staged::Fresh));
    assert_eq!(write(&mut producers, 0, 52), Err(ErrorCode::OutOfOrderSequenceNumber));
    assert!(matches!(write(&mut producers, 1, 52), Ok(Staged::Duplicate(_))));
}

/// If the producer expired, its last coordinator epoch would be forgotten, and a marker of an earlier coordinator
/// accepted.
#[test]
fn a_marker_keeps_its_producer_known() {
    let mut producers = Producers::default();
    let old = in_transaction(0, 0, 0);
    assert_eq!(begin(&mut producers, &old, VerificationGuard::Waived), Ok(Staged::Fresh));
    end(&mut producers, 0, 0).unwrap();
    let expiration_ms = 100;
    for (now, left) in [(0, 1), (old.max_timestamp + expiration_ms, 1), (1_000, 0)] {
        producers.expire(now, expiration_ms);
        assert_eq!(producers.len(), left, "{now}");
    }
}

#[test]
fn a_marker_records_the_epoch_of_its_coordinator() {
    let mut producers = Producers::default();
    assert_eq!(producers.ended_by(1), NONE);
    end(&mut producers, 0, 0).unwrap();
    assert_eq!(producers.ended_by(1), 0);
}

#[test]
fn local_batches_are_not_duplicates_of_mirrored_ones() {
    let mut producers = Producers::default();
    // Both producer ids of the source cluster are also used here, and the second local producer has written at offset
    // 3.
    for (id, sequence, offset) in [(1, 0, 0), (2, 0, 1), (2, 1, 2), (2, 0, 3)] {
        producers.replay(&header(id, 0, sequence, offset, 1), None);
    }
    producers.forget_before(3, 16);
    assert_eq!(stage(&mut producers, &header(1, 0, 0, 4, 1)), Ok(Staged::Fresh));
    let again = stage(&mut producers, &header(2, 0, 0, 3, 1));
    assert!(matches!(again, Ok(Staged::Duplicate(known)) if known.last_offset == 3));
    // With another timestamp, these are the records of another producer.
    let other = stage(&mut producers, &header(2, 0, 0, 5, 1));
    assert_eq!(other, Err(ErrorCode::OutOfOrderSequenceNumber));
    assert_eq!(stage(&mut producers, &header(2, 0, 1, 5, 1)), Ok(Staged::Fresh));
}

#[test]
fn a_producer_that_has_written_to_a_namesake_goes_on_in_the_restored_topic() {
    let mut producers = Producers::default();
    stage(&mut producers, &header(1, 0, 0, 0, 1)).unwrap();
    producers.keep();
    let mut offer = |header: BatchHeader, may_overtake| {
        producers.begin();
        let offered = Candidate { restored_end: 1, may_overtake, ..candidate(&header) };
        let staged = producers.stage(&offered).map_err(|error| error.code);
        producers.keep();
        staged
    };
    assert!(matches!(offer(header(1, 0, 0, 0, 1), true), Ok(Staged::Duplicate(_))));
    assert_eq!(offer(header(1, 0, 50, 1, 1), true), Err(ErrorCode::UnknownProducerId));
    assert_eq!(offer(header(1, 0, 50, 1, 1), false), Ok(Staged::Fresh));
    assert_eq!(offer(header(1, 0, 60, 2, 1), false), Err(ErrorCode::OutOfOrderSequenceNumber));
}

#[test]
fn a_gap_in_a_namesake_fails_the_transaction_but_not_its_producer() {
    let mut producers = Producers::default();
    let mut offer = |header: BatchHeader, aborted: Option<bool>, may_overtake| {
        producers.begin();
        let marker = aborted.map(|aborted| Marker { aborted, coordinator_epoch: 0 });
        let namesake = Candidate { gaps_until: Some(Millis::MAX), ..candidate(&header) };
        let staged = producers.stage(&Candidate { marker, may_overtake, ..namesake });
        producers.keep();
        staged.map(drop).map_err(|error| (error.code, error.message.is_some()))
    };
    let out_of_order = Err((ErrorCode::OutOfOrderSequenceNumber, true));
    let [retry, abort] =
        [false, true].map(|is_final| Err((ErrorCode::UnknownProducerId, is_final)));
    // The transaction's batches have gone to a deleted topic of this name, and only its marker has come here.
    assert_eq!(offer(header(1, 0, -1, 0, 1), Some(true), false), Ok(()));
    assert_eq!(offer(header(1, 0, 32, 1, 1), None, true), retry);
    assert_eq!(offer(header(1, 0, 32, 1, 1), None, false), abort);
    assert_eq!(offer(header(1, 1, 0, 1, 1), None, false), Ok(()));
    assert_eq!(offer(header(1, 1, 40, 2, 1), None, false), out_of_order);
    assert_eq!(offer(header(1, 1, -1, 2, 1), Some(false), false), Ok(()));
    assert_eq!(offer(header(1, 1, 40, 3, 1), None, false), out_of_order, "it has committed");
    assert_eq!(offer(header(1, 1, -1, 3, 1), Some(true), false), Ok(()));
    assert_eq!(offer(header(1, 1, 40, 4, 1), None, false), abort);
}

#[test]
fn a_gap_after_an_abort_gets_kafkas_error_in_other_topics() {
    // An ordinary topic, and one that was restored long ago.
    for (restored_end, gaps_until) in [(0, None), (1, Some(Millis::MIN))] {
        let mut producers = Producers::default();
        producers.replay(&header(1, 0, 0, 1, 1), None);
        producers
            .replay(&header(1, 0, -1, 2, 1), Some(Marker { aborted: true, coordinator_epoch: 0 }));
        let second = header(1, 0, 2, 3, 1);
        let staged = producers.stage(&Candidate { restored_end, gaps_until, ..candidate(&second) });
        assert_eq!(staged.unwrap_err().code, ErrorCode::OutOfOrderSequenceNumber);
    }
}

#[test]
fn a_producer_goes_on_in_a_restored_topic_that_got_the_marker_of_its_namesake() {
    let mut producers = Producers::default();
    producers.replay(&header(1, 2, 0, 0, 1), None);
    let commit = Marker { aborted: false, coordinator_epoch: 0 };
    for (header, marker, verdict) in [
        (header(1, 3, -1, 1, 1), Some(commit), Ok(Staged::Fresh)),
        (header(1, 3, 16, 2, 1), None, Err(ErrorCode::UnknownProducerId)),
        (header(1, 4, 0, 2, 1), None, Ok(Staged::Fresh)),
    ] {
        let restored = Candidate {
            restored_end: 1,
            gaps_until: Some(Millis::MAX),
            marker,
            ..candidate(&header)
        };
        assert_eq!(producers.stage(&restored).map_err(|error| error.code), verdict);
    }
}
