//! A producer may repeat any of its last five batches. The log knows them, whatever has happened to it since.

use super::*;
use crate::names;
use crate::producers::{ProducerEntry, snapshot};

fn nth(sequence: i32) -> Bytes {
    producer_batch(7, 0, sequence, 1, false)
}

/// A log with eight batches of one producer, of which the last is in a segment of its own.
fn written() -> (MemoryFiles, Log) {
    let (files, mut log) = new_log(small());
    assert!((0..7).all(|sequence| append(&mut log, nth(sequence)).is_ok()));
    log.roll(None, NOW).unwrap();
    append(&mut log, nth(7)).unwrap();
    (files, log)
}

fn check(mut log: Log, what: &str) {
    for sequence in 3..8 {
        let again = append(&mut log, nth(sequence)).map(|it| it.base_offset);
        assert_eq!(again.map_err(|it| it.code), Ok(sequence.into()), "{what}");
    }
    assert_eq!(append(&mut log, nth(8)).unwrap().base_offset, 8, "{what}");
}

fn open_clean(files: &MemoryFiles) -> Log {
    open_with(files, small(), &OpenOptions { clean_shutdown: true, ..OpenOptions::default() })
}

#[test]
fn after_any_stop() {
    let (files, mut log) = written();
    log.flush(Offset::MAX, NOW).unwrap();
    let synced = OpenOptions { recovery_point: 8, ..OpenOptions::default() };
    check(open_with(&files.after_kill(), small(), &synced), "a kill");
    check(open_with(&files.after_power_loss(0), small(), &synced), "a power failure");
    log.close(NOW).unwrap();
    check(open_clean(&files), "a clean stop");
}

#[test]
fn after_a_truncation() {
    let (_files, mut log) = written();
    append(&mut log, batch(1, 10, NOW)).unwrap();
    log.truncate_to(8, NOW).unwrap();
    check(log, "a truncation");
}

#[test]
fn after_a_snapshot_of_kafka() {
    let (files, mut log) = written();
    log.close(NOW).unwrap();
    let mut newest = ProducerEntry::default();
    newest.epoch = 0;
    newest.last_timestamp = NOW;
    newest.remember(*log.producers().get(7).unwrap().last_batch().unwrap());
    let path = dir().join(names::file(8, names::SNAPSHOT));
    let of_kafka = snapshot::encode([(7, &newest)].into_iter());
    assert!(of_kafka.len() < files.read(&path).unwrap().len());
    files.create(&path).unwrap().write_at(&of_kafka, 0).unwrap();
    check(open_clean(&files), "a snapshot with one batch");
}
