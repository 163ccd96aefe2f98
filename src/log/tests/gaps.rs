//! Offsets without records. Recovery must tell those that a leader's batches have skipped from those that a crash has
//! taken: a replica that doubts its records reports a short log, and loses an election to one that has fewer.

use super::*;

/// The files of a follower that has synced one batch at each offset, three to a segment, and then lost power before a
/// checkpoint of its recovery point.
fn followed(offsets: &[Offset]) -> MemoryFiles {
    let (files, mut log) = new_log(small());
    for offset in offsets {
        let mut batch = BatchBuilder::new().base_offset(*offset).partition_leader_epoch(EPOCH);
        batch.append(NOW, Some(b"key"), Some(&[b'v'; 230]));
        log.append_as_follower(&batch.build(), EPOCH, NOW).unwrap();
    }
    log.flush(log.log_end_offset(), NOW).unwrap();
    files.after_power_loss(0)
}

#[test]
fn offsets_that_the_leader_has_skipped_are_not_lost() {
    // Between two segments, within one, and before the last batch of one.
    let logs = [[0, 1, 2, 9, 10, 11], [0, 7, 8, 9, 10, 11], [0, 1, 8, 9, 10, 11]];
    for (offsets, compact) in logs.iter().flat_map(|offsets| [(offsets, true), (offsets, false)]) {
        let log = open(&followed(offsets), LogSettings { compact, ..small() });
        assert_eq!(log.view().segments().len(), 2);
        assert_eq!((log.gap(), log.log_end_offset()), (None, 12), "{offsets:?}, {compact}");
    }
}

#[test]
fn the_lost_end_of_a_segment_is_found_among_skipped_offsets() {
    for compact in [true, false] {
        let files = followed(&[3, 4, 5, 9, 10, 11]);
        let first = files.open(&dir().join("00000000000000000000.log")).unwrap();
        first.truncate(first.len().unwrap() / 3 * 2).unwrap();
        let log = open(&files, LogSettings { compact, ..small() });
        assert_eq!(
            (log.gap(), log.lost_tail()),
            (Some(5), None),
            "compaction ends segments early too"
        );
    }
}

#[test]
fn an_offset_that_no_later_batch_confirms_may_have_a_flipped_bit() {
    assert_eq!(open(&followed(&[0, 1, 2, 3, 4, 21]), small()).gap(), Some(5));
}

#[test]
fn a_batch_too_far_for_the_indexes_names_its_segment() {
    let far = Offset::from(i32::MAX) + 10;
    let log = open(&followed(&[0, far, far + 1]), small());
    let bases = Vec::from_iter(log.view().segments().iter().map(|segment| segment.base_offset()));
    assert_eq!((bases, log.log_end_offset()), (vec![0, far], far + 2));
}
