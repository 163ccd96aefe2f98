//! Tests of the records that are saved to a side folder before a truncation.

use std::fs;

use super::*;
use crate::data_keys::KeyReader;
use crate::files::disk::Disk;
use crate::kept::Kind;

/// Twelve batches of two records, three in each segment.
fn fill(log: &mut Log) {
    for _ in 0..12 {
        append(log, batch(2, 100, NOW)).unwrap();
    }
    assert_eq!(log.view().segments().len(), 4);
}

fn stored(files: &dyn Files, folder: &Path) -> Vec<u8> {
    let mut entries = files.list(folder).unwrap();
    entries.retain(|entry| entry.name.ends_with(".log"));
    entries.sort();
    entries.iter().flat_map(|entry| files.read(&folder.join(&entry.name)).unwrap()).collect()
}

fn first_offsets(bytes: &[u8]) -> Vec<Offset> {
    split(bytes).map(|batch| batch.unwrap().header().base_offset).collect()
}

#[test]
fn records_cut_from_both_ends_are_kept_even_after_a_power_loss() {
    let (files, mut log) = new_log(small());
    fill(&mut log);
    log.delete_records(2).unwrap();
    assert_eq!(log.keep_outside(2, 24, Kind::Mirror, NOW).unwrap(), None);
    let folder = log.keep_outside(7, 16, Kind::Mirror, NOW).unwrap().unwrap();
    log.truncate_to(16, NOW).unwrap();
    for seed in 0..20 {
        let files = files.after_power_loss(seed);
        drop(open(&files, small()));
        assert_eq!(first_offsets(&stored(&files, &folder)), [2, 4, 6, 16, 18, 20, 22]);
    }
}

#[test]
fn a_full_disk_leaves_no_partial_copy() {
    let (files, mut log) = new_log(small());
    fill(&mut log);
    files.set_capacity(Some(files.used() + 1_500));
    assert!(log.keep_outside(0, 0, Kind::Mirror, NOW).unwrap_err().is_disk_full());
    assert!(files.list(dir()).unwrap().iter().all(|entry| !entry.is_dir));
    files.set_capacity(None);
    let folder = log.keep_outside(0, 0, Kind::Mirror, NOW).unwrap().unwrap();
    assert_eq!(first_offsets(&stored(&files, &folder)).len(), 12);
}

#[test]
fn encrypted_records_stay_encrypted_and_no_later_write_reaches_them() {
    encrypt(Some("one"));
    // Truncate at the beginning of the log, at the beginning of a segment, and within a segment.
    for tail in [0, 6, 8] {
        let root = tempfile::tempdir().unwrap();
        let masters = || MasterKeys::new(master_keys());
        let options = OpenOptions { now: NOW, master_keys: masters(), ..OpenOptions::default() };
        let at = TopicPartition::new("t", 0);
        let settings = Arc::new(small());
        let path = root.path().join("t-0");
        let mut log = Log::open(Arc::new(Disk), &path, at, settings, &options).unwrap();
        fill(&mut log);
        let folder = log.keep_outside(0, tail, Kind::Mirror, NOW).unwrap().unwrap();
        match tail {
            0 => log.truncate_fully_and_start_at(0, NOW).unwrap(),
            _ => assert!(log.truncate_to(tail, NOW).unwrap()),
        }
        append(&mut log, batch(1, 5, NOW)).unwrap();
        fs::remove_file(path.join("encryption-keys")).unwrap();
        let bytes = stored(&Disk, &folder);
        let value = [b'v'; 100];
        assert_eq!(first_offsets(&bytes), Vec::from_iter((tail..24).step_by(2)));
        assert!(!bytes.windows(100).any(|it| it == value));
        let keys = KeyReader::open(&folder, masters()).unwrap();
        for batch in split(&bytes) {
            assert!(keys.decrypt(&batch.unwrap()).unwrap().windows(100).any(|it| it == value));
        }
    }
}
