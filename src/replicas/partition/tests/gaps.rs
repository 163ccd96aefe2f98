//! Moves of logs that may lack records since a power loss.

use super::*;

#[test]
fn a_log_with_a_gap_moves_when_a_leader_has_answered() {
    let fixture = Fixture::new(MemoryFiles::new());
    let mut log = fixture.open();
    write(&mut log, 30, 0);
    let moving = Move::new(fixture.replica.clone(), 1, None);
    let copied = || {
        let mut future = open(&fixture.logs, &moving, 0, NOW).unwrap();
        while copy(&mut future, fixture.replica.shared_view(), NOW).unwrap() > 0 {}
        future
    };
    log.recopy_from(20);
    let (mut log, outcome) = swap(&fixture.logs, &moving, log, copied(), NOW).unwrap();
    assert!(matches!(outcome, Swapped::Failed(_)));
    assert_eq!((fixture.replica.log_dir(), log.gap()), (0, Some(20)));
    log.accept_gap();
    let (_, outcome) = swap(&fixture.logs, &moving, log, copied(), NOW).unwrap();
    assert!(swapped(outcome));
}

#[test]
fn a_log_that_ends_in_a_gap_moves() {
    let fixture = Fixture::new(MemoryFiles::new());
    let mut log = fixture.open();
    write(&mut log, 3, 0);
    log.skip_to(50, NOW).unwrap();
    log.set_high_watermark(50);
    let moving = Move::new(fixture.replica.clone(), 1, None);
    let mut future = open(&fixture.logs, &moving, 0, NOW).unwrap();
    while copy(&mut future, fixture.replica.shared_view(), NOW).unwrap() > 0 {}
    let (log, outcome) = swap(&fixture.logs, &moving, log, future, NOW).unwrap();
    assert!(swapped(outcome));
    assert_eq!((fixture.replica.log_dir(), log.log_end_offset()), (1, 50));
}
