//! Encrypted segments: no file has the plain records, and all else works as for plain segments. Also keys that change,
//! move and are destroyed.

use std::path::PathBuf;

use super::*;
use crate::cleaner::{Limits, Work, candidate};
use crate::encryption::OVERHEAD;
use crate::names;
use crate::view::decrypt;
use vltava_protocol::wire::records::{BatchHeader, checksum};

/// A text that must not appear in any file.
const SECRET: &[u8] = b"nobody may read this";

fn settings(key: Option<&str>) -> LogSettings {
    LogSettings {
        file_delete_delay_ms: 0,
        retention_ms: -1,
        encryption_key: key.map(Arc::from),
        encryption_off: key.is_none(),
        ..small()
    }
}

/// The settings of a topic that has lost `encryption.key`.
fn missing() -> LogSettings {
    LogSettings { encryption_off: false, ..settings(None) }
}

/// Sets the topic's `encryption.key` to `key`.
fn set(log: &mut Log, key: Option<&str>) {
    log.update_config(Arc::new(settings(key)));
}

/// One record with the secret text.
fn secret(key: &[u8]) -> Bytes {
    let mut builder = BatchBuilder::new();
    builder.append(NOW, Some(key), Some(&SECRET.repeat(10)));
    builder.build()
}

/// Appends `count` batches with the secret text.
fn write(log: &mut Log, count: usize) {
    for _ in 0..count {
        append(log, secret(b"a")).unwrap();
    }
}

fn read(log: &Log, from: Offset) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let mut next = from;
    while next < log.log_end_offset() {
        let data = log.view().read(next, 700, true, Offset::MAX)?;
        bytes.extend(data.to_vec()?);
        next = data.next_offset;
    }
    Ok(bytes)
}

/// The number of records with the secret text that can be read.
fn count(log: &Log, from: Offset) -> usize {
    let bytes = read(log, from).unwrap();
    split(&bytes).inspect(|batch| batch.as_ref().unwrap().check_crc().unwrap()).count()
}

fn path(name: &str) -> PathBuf {
    dir().join(name)
}

/// The files that have the secret text.
fn leaks(files: &MemoryFiles) -> Vec<String> {
    let names = files.list(dir()).unwrap().into_iter().map(|entry| entry.name);
    let leaks = |name: &String| {
        files.read(&path(name)).unwrap().windows(SECRET.len()).any(|part| part == SECRET)
    };
    names.filter(leaks).collect()
}

/// The master keys in the file of data keys, in the order of the lines.
fn masters(files: &MemoryFiles) -> Vec<String> {
    let text = files.read(&path(names::ENCRYPTION_KEYS)).unwrap_or_default();
    let text = String::from_utf8(text).unwrap();
    text.lines().map(|line| line.rsplit(' ').next().unwrap().to_owned()).collect()
}

fn tend(log: &mut Log) {
    log.remove_due(NOW).unwrap();
    if let Some(task) = log.prepare_keys().unwrap() {
        task.run().unwrap();
    }
}

fn compact(log: &mut Log) {
    log.flush(log.log_end_offset(), NOW).unwrap();
    let compacted = LogSettings { compact: true, delete: false, ..(**log.settings()).clone() };
    let candidate = candidate(log.view(), &compacted, None, NOW).unwrap();
    let basis = log.prepare_cleaning().unwrap();
    let pace = &mut |_| true;
    let limits = Limits { map_bytes: 10_000, load_factor: 0.9 };
    let mut work = Work::begin(basis, &candidate, limits, NOW, pace).unwrap();
    while let Some(replacement) = work.next(pace).unwrap() {
        assert!(log.begin_replacing(&replacement).unwrap());
        assert!(log.finish_replacing(&replacement, NOW).unwrap());
    }
}

#[test]
fn no_file_ever_has_the_plain_records() {
    let (files, mut log) = new_log(settings(Some("one")));
    for n in 0..12u8 {
        append(&mut log, secret(&[n % 3])).unwrap();
        assert_eq!(leaks(&files), [""; 0]);
    }
    let before = read(&log, 0).unwrap();
    let stored = Bytes::from(files.read(&path(&names::file(0, names::LOG))).unwrap());
    log.truncate_to(11, NOW).unwrap();
    append(&mut log, secret(b"x")).unwrap();
    files.keep_crash_states();
    log.roll(None, NOW).unwrap();
    compact(&mut log);
    let deaths = files.take_crash_states();
    assert!(deaths.len() > 10 && deaths.iter().all(|death| leaks(death).is_empty()));
    assert!(count(&log, 0) < 12);
    log.close(NOW).unwrap();
    let mut again = open(&files, settings(Some("one")));
    assert_eq!(read(&again, 0).unwrap(), read(&log, 0).unwrap());
    // A follower gets the plain batches, and encrypts them with keys of its own.
    let other = memory();
    let mut follower = open(&other, settings(Some("two")));
    let records = Bytes::from(before);
    follower.append_as_follower(&records, EPOCH, NOW).unwrap();
    assert_eq!(read(&follower, 0).unwrap(), records);
    assert_eq!(leaks(&other), [""; 0]);
    let refused = again.append_as_follower(&stored, EPOCH, NOW);
    assert_eq!(code(refused), ErrorCode::CorruptMessage);
    // Timestamps are looked up in the encrypted batches.
    let found = follower.view().offset_for_timestamp(NOW).unwrap().unwrap();
    assert_eq!((found.offset, found.timestamp), (0, NOW));
}

#[test]
fn a_changed_setting_begins_a_new_segment() {
    let (files, mut log) = new_log(settings(None));
    append(&mut log, secret(b"a")).unwrap();
    for key in [Some("one"), Some("two"), None, Some("two")] {
        set(&mut log, key);
        append(&mut log, secret(b"a")).unwrap();
        append(&mut log, secret(b"a")).unwrap();
    }
    let bases: Vec<_> = log.view().segments().iter().map(|one| one.base_offset()).collect();
    assert_eq!(
        (bases, masters(&files)),
        (vec![0, 1, 3, 5, 7], ["one", "two", "two"].map(String::from).to_vec())
    );
    let plain = [0, 5].map(|base| names::file(base, names::LOG));
    assert_eq!(leaks(&files), plain);
    assert_eq!(count(&log, 0), 9);
    // After a start the active segment goes on with its key.
    log.abandon();
    let mut log = open(&files, settings(Some("two")));
    append(&mut log, secret(b"a")).unwrap();
    assert_eq!((log.view().segments().len(), masters(&files).len(), count(&log, 0)), (5, 3, 10));
    // A log that is plain again loses its keys with its encrypted segments.
    set(&mut log, None);
    append(&mut log, secret(b"a")).unwrap();
    log.delete_records(10).unwrap();
    log.retention(NOW).unwrap();
    tend(&mut log);
    assert_eq!(count(&log, 10), 1);
    assert_eq!(
        files.read(&path(names::ENCRYPTION_KEYS)).unwrap_err().kind(),
        std::io::ErrorKind::NotFound
    );
    let data = log.view().read(10, 700, true, Offset::MAX).unwrap();
    assert!(data.slices.iter().all(|slice| !slice.is_encrypted()));
}

#[test]
fn old_data_gets_a_new_master_key_without_being_written_again() {
    let (files, mut log) = new_log(settings(Some("one")));
    write(&mut log, 6);
    let stored = files.read(&path(&names::file(0, names::LOG))).unwrap();
    let keys = masters(&files).len();
    set(&mut log, Some("two"));
    append(&mut log, secret(b"a")).unwrap();
    tend(&mut log);
    assert_eq!(masters(&files), vec!["two"; keys + 1]);
    assert_eq!(files.read(&path(&names::file(0, names::LOG))).unwrap(), stored);
    master_keys().replace(KEYS.split('\n').next_back().unwrap());
    assert_eq!(count(&log, 0), 7);
    append(&mut log, secret(b"a")).unwrap();
    let lost = files.after_power_loss(1);
    assert!(count(&open(&lost, settings(Some("two"))), 0) <= 8);
    assert!(log.prepare_keys().unwrap().is_none(), "nothing is left to do");
    master_keys().replace(KEYS);
}

#[test]
fn a_lost_master_key_makes_only_its_own_segments_unreadable() {
    let (files, mut log) = new_log(settings(Some("one")));
    write(&mut log, 4);
    set(&mut log, Some("two"));
    append(&mut log, secret(b"a")).unwrap();
    master_keys().replace(KEYS.split('\n').next_back().unwrap());
    let error = read(&log, 0).unwrap_err().to_string();
    assert!(
        error.contains("records of t-0 are encrypted") && error.contains("master key one"),
        "{error}"
    );
    let slices = log.view().read(0, 700, true, Offset::MAX).unwrap().slices;
    assert_eq!(code(decrypt(slices)), ErrorCode::CorruptMessage);
    assert_eq!(count(&log, 4), 1);
    // Appends fail with the lost key, and succeed with another one.
    set(&mut log, Some("one"));
    for _ in 0..3 {
        let refused = append(&mut log, secret(b"a")).unwrap_err();
        assert_eq!(refused.code, ErrorCode::KafkaStorageError);
        assert!(refused.text().contains("cannot encrypt t-0: there is no master key one"));
    }
    assert!(!log.is_failed() && log.view().segments().len() < 9);
    set(&mut log, Some("two"));
    assert_eq!(append(&mut log, secret(b"a")).unwrap().base_offset, 5);
    // A start, with or without a check, and retention need no key.
    log.flush(6, NOW).unwrap();
    log.abandon();
    let mut log = open(&files, settings(Some("two")));
    log.set_high_watermark(6);
    assert_eq!((log.log_end_offset(), count(&log, 4)), (6, 2));
    log.delete_records(4).unwrap();
    log.retention(NOW).unwrap();
    tend(&mut log);
    assert_eq!((count(&log, 4), masters(&files).contains(&"one".to_owned())), (2, false));
    master_keys().replace(KEYS);
}

/// Changes a stored batch, and makes its crc right again.
fn forge(files: &MemoryFiles, position: usize, byte: usize) {
    let path = path(&names::file(0, names::LOG));
    let mut bytes = files.read(&path).unwrap();
    let header = BatchHeader::parse(&bytes[position..]).unwrap().unwrap();
    let batch = &mut bytes[position..position + header.size_in_bytes()];
    batch[byte] ^= 1;
    let crc = checksum(&batch[BatchHeader::ATTRIBUTES_AT..]);
    batch[BatchHeader::CRC_AT..BatchHeader::ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
    files.open(&path).unwrap().write_at(&bytes, 0).unwrap();
}

#[test]
fn a_forged_batch_is_not_served_and_those_before_it_are() {
    let (files, mut log) = new_log(settings(Some("one")));
    write(&mut log, 3);
    log.close(NOW).unwrap();
    let size = secret(b"a").len() + OVERHEAD;
    for byte in [30, 45, 62, 70, 100, size - 1] {
        let forged = files.after_kill();
        forge(&forged, size, byte);
        let log = open_with(
            &forged,
            settings(Some("one")),
            &OpenOptions { clean_shutdown: true, ..OpenOptions::default() },
        );
        let found = log.view().read(0, 10_000, true, Offset::MAX).unwrap().slices;
        let served = decrypt(found).unwrap();
        assert_eq!(served.iter().map(|slice| slice.len).sum::<usize>(), size - OVERHEAD, "{byte}");
        let next = log.view().read(1, 10_000, true, Offset::MAX).unwrap().slices;
        assert_eq!(code(decrypt(next)), ErrorCode::CorruptMessage, "{byte}");
    }
    // Copied into another partition, the segment cannot be decrypted.
    let other = Path::new("/logs/u-0");
    let at = TopicPartition::new("u", 0);
    files.rename(dir(), other).unwrap();
    let options =
        OpenOptions { master_keys: MasterKeys::new(master_keys()), ..OpenOptions::default() };
    let log =
        Log::open(Arc::new(files.clone()), other, at, Arc::new(settings(Some("one"))), &options)
            .unwrap();
    assert!(read(&log, 0).unwrap_err().to_string().contains("is not the key that wrapped"));
    // Without the file of keys, the encrypted bytes are not served as if they were records.
    files.remove(&other.join(names::ENCRYPTION_KEYS)).unwrap();
    files.rename(other, dir()).unwrap();
    let options = OpenOptions { clean_shutdown: true, ..OpenOptions::default() };
    let log = open_with(&files, settings(None), &options);
    assert!(read(&log, 0).unwrap_err().to_string().contains("there is no data key"));
}

#[test]
fn keys_lost_in_a_power_loss_cost_only_unsynced_records() {
    for seed in 0..200 {
        let files = memory();
        let mut log = open(&files, settings(Some("one")));
        write(&mut log, 5);
        log.flush(5, NOW).unwrap();
        set(&mut log, Some("two"));
        write(&mut log, 5);
        if seed % 3 == 0 {
            tend(&mut log);
        }
        let lost = files.after_power_loss(seed);
        let options = OpenOptions { recovery_point: 5, now: NOW, ..OpenOptions::default() };
        let log = open_with(&lost, settings(Some("two")), &options);
        let end = log.log_end_offset();
        // A power loss may leave a gap between two segments, which the log must report.
        let found = count(&log, 0);
        assert!(end >= 5 && count(&log, 0) >= 5, "seed {seed}");
        assert!(found == end as usize || log.gap().is_some(), "seed {seed}: {found} of {end}");
    }
}

#[test]
fn a_log_stays_encrypted_when_its_setting_is_missing() {
    let (files, mut log) = new_log(settings(Some("one")));
    write(&mut log, 5);
    log.update_config(Arc::new(missing()));
    write(&mut log, 5);
    compact(&mut log);
    assert_eq!(leaks(&files), [""; 0]);
    // The log also stays encrypted when it has no records left, and after a restart.
    log.retention(NOW).unwrap();
    log.roll(None, NOW).unwrap();
    log.delete_records(10).unwrap();
    log.retention(NOW).unwrap();
    tend(&mut log);
    assert_eq!((log.size(), masters(&files).len()), (0, 1));
    log.close(NOW).unwrap();
    let mut log = open(&files, missing());
    let mut copied = BatchBuilder::new().base_offset(10).partition_leader_epoch(EPOCH);
    copied.append(NOW, None, Some(SECRET));
    log.append_as_follower(&copied.build(), EPOCH, NOW).unwrap();
    write(&mut log, 5);
    assert_eq!((leaks(&files).len(), count(&log, 10)), (0, 6));
}

#[test]
fn repairs_and_copies_stay_encrypted_when_the_setting_is_missing() {
    let files = memory();
    write(&mut open(&files, settings(Some("one"))), 5);
    let mut log = open(&files, missing());
    assert!(log.repair([0], 0, NOW).unwrap());
    assert_eq!((log.repair_offset(), leaks(&files).len()), (None, 0));
    let other = memory();
    let mut copy = open(&other, missing());
    copy.encrypt_like(log.view()).unwrap();
    copy.append_as_follower(&read(&log, 0).unwrap().into(), EPOCH, NOW).unwrap();
    assert_eq!((count(&copy, 0), leaks(&other).len()), (5, 0));
}

#[test]
fn a_log_that_was_switched_to_plain_records_stays_so_without_the_setting() {
    let (files, mut log) = new_log(settings(Some("one")));
    write(&mut log, 1);
    set(&mut log, None);
    write(&mut log, 1);
    let mut log = open(&files, missing());
    write(&mut log, 8);
    assert_eq!(masters(&files).len(), 1);
}

#[test]
fn nothing_is_written_if_the_setting_and_the_data_keys_are_lost() {
    let (files, mut log) = new_log(settings(Some("one")));
    write(&mut log, 1);
    log.close(NOW).unwrap();
    files.remove(&path(names::ENCRYPTION_KEYS)).unwrap();
    let options = OpenOptions { clean_shutdown: true, ..OpenOptions::default() };
    let mut log = open_with(&files, missing(), &options);
    assert_eq!(append(&mut log, secret(b"a")).unwrap_err().code, ErrorCode::KafkaStorageError);
    assert_eq!(leaks(&files), [""; 0]);
}

#[test]
fn damage_never_removes_a_data_key() {
    let (files, mut log) = new_log(settings(Some("one")));
    write(&mut log, 9);
    log.close(NOW).unwrap();
    // Damages a key line into invalid text, and the first batch so that it looks unencrypted.
    let keys = path(names::ENCRYPTION_KEYS);
    let records = path(&names::file(0, names::LOG));
    let mut before = files.read(&keys).unwrap();
    let last = before.len() - 10;
    before[last] |= 0x80;
    files.open(&keys).unwrap().write_at(&before, 0).unwrap();
    files.open(&records).unwrap().write_at(&[0; 61], 0).unwrap();
    let options = OpenOptions { clean_shutdown: true, ..OpenOptions::default() };
    let mut log = open_with(&files, settings(None), &options);
    tend(&mut log);
    log.place.store_keys().unwrap();
    let lines = |bytes: &[u8]| -> std::collections::BTreeSet<Vec<u8>> {
        bytes.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect()
    };
    assert_eq!(lines(&files.read(&keys).unwrap()), lines(&before));
}

#[test]
fn a_key_that_vault_does_not_give_is_never_damage() {
    use vltava_config::vault::Failure;
    let (files, mut log) = new_log(settings(Some("one")));
    let keys = MasterKeys::new(master_keys());
    let answer = |answer| keys.take_answers(&keys.wrapped(), vec![answer]);
    write(&mut log, 4);
    // The key stays while it is being wrapped, during an outage, and if Vault answers with another one.
    master_keys().replace("one = vault:v1:AAAA");
    for said in [Err(Failure::Unknown("away".to_owned())), Ok(vec![1; 32]), Ok(vec![9; 32])] {
        answer(said);
        assert_eq!(count(&log, 0), 4);
    }
    answer(Err(Failure::Refused("withdrawn".to_owned())));
    answer(Ok(vec![9; 32]));
    assert_eq!(append(&mut log, secret(b"a")).unwrap_err().code, ErrorCode::KafkaStorageError);
    // Recovery and the maintenance of data keys remove nothing meanwhile.
    log.abandon();
    let mut log = open(&files, settings(Some("one")));
    tend(&mut log);
    let slices = log.view().read(0, 700, true, Offset::MAX).unwrap().slices;
    assert_eq!(code(decrypt(slices)), ErrorCode::KafkaStorageError);
    answer(Ok(vec![1; 32]));
    write(&mut log, 1);
    assert_eq!(count(&log, 0), 5);
    master_keys().replace(KEYS);
}
