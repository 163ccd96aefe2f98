//! Repairs a damaged segment from an intact copy of it, while the log stays in use.

use super::*;
use crate::names;

/// A log with a damaged batch in its first segment, and the intact content of that segment.
fn damaged() -> (MemoryFiles, Log, Bytes) {
    let (files, mut log) = new_log(small());
    for n in 0..12 {
        append(&mut log, batch(2, 60, NOW + n)).unwrap();
    }
    log.close(NOW).unwrap();
    let path = dir().join(names::file(0, names::LOG));
    let sound = Bytes::from(files.read(&path).unwrap());
    files.flip_bit(&path, 8 * (batch(2, 60, NOW).len() as u64 + 100)).unwrap();
    let options = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
    let log = open_with(&files, small(), &options);
    log.view().read(2, 1_000, true, Offset::MAX).unwrap_err();
    (files, log, sound)
}

#[test]
fn only_the_damaged_batch_comes_from_the_copy() {
    let (files, mut log, sound) = damaged();
    let mut repairing = log.begin_repair(2).unwrap().unwrap();
    assert_eq!(repairing.advance(&Bytes::new()).unwrap(), Some(2));
    append(&mut log, batch(2, 60, NOW)).unwrap();
    log.stop_repair();
    assert!(log.begin_repair(2).unwrap().is_none(), "its files have the same names");
    assert!(!log.repair([0], 0, NOW).unwrap(), "and so have those of a follower's repair");
    let size = batch(2, 60, NOW).len();
    assert_eq!(repairing.advance(&sound.slice(size..2 * size)).unwrap(), None);
    assert!(log.finish_repair(repairing, NOW).unwrap());
    assert_eq!(offsets(&log, 0).len(), 13);
    assert_eq!(files.read(&dir().join(names::file(0, names::LOG))).unwrap(), sound);
}

#[test]
fn a_repair_does_not_begin_on_a_disk_that_its_copy_would_fill() {
    let (files, mut log, sound) = damaged();
    files.set_capacity(Some(files.used() + sound.len() as u64 - 1));
    assert!(log.repair([0], 0, NOW).is_err_and(|error| error.is_disk_full()));
    files.set_capacity(None);
    assert!(log.repair([0], 0, NOW).unwrap());
}

#[test]
fn a_truncation_in_the_meantime_leaves_the_old_segment_and_no_other_file() {
    let (files, mut log, sound) = damaged();
    let mut repairing = log.begin_repair(2).unwrap().unwrap();
    assert_eq!(repairing.advance(&sound).unwrap(), None);
    log.truncate_to(22, NOW).unwrap();
    assert!(!log.finish_repair(repairing, NOW).unwrap());
    assert!(files.list(dir()).unwrap().iter().all(|entry| !entry.name.ends_with(names::CLEANED)));
    assert!(log.begin_repair(2).unwrap().is_some());
}
