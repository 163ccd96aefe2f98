//! Moves of logs that may lack records since a power loss.

use super::*;

#[test]
fn a_log_with_a_gap_moves_when_a_leader_has_answered() {
    let (fixture, mut log) = Fixture::with_records(MemoryFiles::new(), 30);
    let moving = fixture.begin_move();
    log.recopy_from(20);
    let (mut log, outcome) =
        swap(&fixture.logs, &moving, log, fixture.copied(&moving), NOW).unwrap();
    assert!(matches!(outcome, Swapped::Failed(_)));
    assert_eq!((fixture.replica.log_dir(), log.gap()), (0, Some(20)));
    log.accept_gap();
    fixture.take_over(&moving, log, fixture.copied(&moving));
}

#[test]
fn a_log_that_ends_in_a_gap_moves() {
    let (fixture, mut log) = Fixture::with_records(MemoryFiles::new(), 3);
    log.skip_to(50, NOW).unwrap();
    log.set_high_watermark(50);
    let moving = fixture.begin_move();
    let future = fixture.copied(&moving);
    let log = fixture.take_over(&moving, log, future);
    assert_eq!((fixture.replica.log_dir(), log.log_end_offset()), (1, 50));
}
