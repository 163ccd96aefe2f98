//! The newest records in memory are those of the file.

use super::*;
use crate::news::Subscription;
use crate::view::ReadRange;
use crate::waiters::Watch;

fn from_memory(log: &Log, from: Offset, up_to: Offset) -> Option<Vec<u8>> {
    let range = ReadRange { from, up_to, max_bytes: usize::MAX, min_one: true };
    log.view().read_recent(range).map(|found| found.to_vec().unwrap())
}

fn subscribe(log: &Log) -> Subscription {
    Subscription::new(log.view().waiters(), Watch::LogEnd, &Arc::default(), 0)
}

#[test]
fn memory_has_the_bytes_of_the_file_or_none() {
    let (_, mut log) = new_log(LogSettings { segment_bytes: 200_000, ..LogSettings::default() });
    let _reader = subscribe(&log);
    let mut random = Random::new(1);
    let mut hits = 0;
    for step in 0..2_000 {
        let end = log.log_end_offset();
        match random.below(60) {
            0 => drop(log.truncate_to((end - 2).max(0), NOW).unwrap()),
            1 => drop(log.delete_records(end).unwrap()),
            2 => drop(append(&mut log, batch(1, 20_000, NOW)).unwrap()),
            _ => drop(append(&mut log, batch(1, random.below(3_000), NOW + step)).unwrap()),
        }
        let up_to = log.log_end_offset() - random.below(3) as Offset;
        let from = up_to - random.below(12) as Offset;
        if let Some(bytes) = from_memory(&log, from, up_to) {
            let stored = log.view().read(from, usize::MAX, true, up_to).unwrap();
            assert_eq!(bytes, stored.to_vec().unwrap(), "step {step}");
            hits += 1;
        }
    }
    assert!(hits > 800, "{hits}");
}

#[test]
fn only_plain_records_with_a_reader_come_from_memory() {
    let (files, mut log) = new_log(LogSettings::default());
    append(&mut log, batch(1, 10, NOW)).unwrap();
    let _reader = subscribe(&log);
    append(&mut log, batch(1, 10, NOW)).unwrap();
    files.break_under(Some(dir()));
    assert!(from_memory(&log, 0, 2).is_none() && from_memory(&log, 1, 2).is_some());

    let (_, mut log) = new_log(LogSettings { encryption_key: Some("one".into()), ..small() });
    let _reader = subscribe(&log);
    append(&mut log, batch(1, 10, NOW)).unwrap();
    assert!(from_memory(&log, 0, 1).is_none());
}
