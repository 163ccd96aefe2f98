//! Records that the disk has changed are not served. These tests flip every bit of a log's files of records.

use super::*;
use crate::cache::Limits;
use crate::files::memory::Quirks;
use crate::files::page_cache::cached_only;
use crate::manager::LogManager;
use crate::names;
use vltava_protocol::wire::compression::Codec;

const BATCHES: i64 = 12;

type Batches = Vec<(Offset, Vec<u8>)>;

/// A log with several segments that was closed cleanly: its files, and its batches by their base offsets.
fn closed() -> (MemoryFiles, Batches) {
    let (files, mut log) = new_log(LogSettings { segment_bytes: 500, ..small() });
    for n in 0..BATCHES {
        append(&mut log, batch(2, 20 + n as usize, NOW + n)).unwrap();
    }
    log.close(NOW).unwrap();
    let batches = served(&log).expect("sound");
    assert_eq!(batches.len() as i64, BATCHES);
    (files, batches)
}

fn reopened(files: &MemoryFiles) -> Log {
    let options = OpenOptions { clean_shutdown: true, now: NOW, ..OpenOptions::default() };
    let mut log = open_with(files, LogSettings { segment_bytes: 500, ..small() }, &options);
    log.set_high_watermark(log.log_end_offset());
    log
}

/// All batches from the log's start on, until there is an error.
fn served(log: &Log) -> Result<Batches, (Batches, Error)> {
    let mut all = Vec::new();
    let mut next = log.log_start_offset();
    while next < log.log_end_offset() {
        let data = match log.view().read(next, 300, true, Offset::MAX) {
            Ok(data) => data,
            Err(error) => return Err((all, error)),
        };
        assert!(data.next_offset > next, "no progress at {next}");
        let bytes = data.to_vec().unwrap();
        for batch in split(&bytes) {
            let batch = batch.unwrap();
            all.push((batch.header().base_offset, batch.bytes().to_vec()));
        }
        next = data.next_offset;
    }
    Ok(all)
}

#[test]
fn batches_are_checked_when_they_are_sent_and_the_next_read_stops_before_the_damage() {
    let (files, mut log) = new_log(small());
    append_many(&mut log, 3, &batch(1, 20, NOW));
    let all = crate::view::ReadRange { max_bytes: usize::MAX, ..one_batch(0) };
    let found = log.view().read_cached(all, 0).unwrap().unwrap();
    let slice = &found.slices[0];
    let whole = found.to_vec().unwrap();
    let mut buffer = Vec::new();
    let each = whole.len() / 3;
    // A piece ends with a batch, wherever its room ends.
    for (from, room, len) in [(0, 1, each), (0, each + 1, 2 * each), (each, 9_000, 2 * each)] {
        assert_eq!(slice.read_piece(from, room, &mut buffer).unwrap(), len);
        assert_eq!(buffer[..len], whole[from..from + len]);
    }
    files.flip_bit(&dir().join(names::file(0, names::LOG)), 8 * (each as u64 + 70)).unwrap();
    assert!(slice.read_piece(0, 1, &mut buffer).is_ok());
    assert!(slice.read_piece(each, 1, &mut buffer).is_err() && found.to_vec().is_err());
    let mut walk = crate::view::BatchWalk::new(&found.slices);
    assert!(walk.next_batch().is_err(), "nothing is skipped for a header that may be damaged");
    let again = log.view().read_cached(all, 0).unwrap().unwrap();
    assert_eq!(again.to_vec().unwrap(), whole[..each]);
    assert_eq!(code(log.view().read_cached(one_batch(1), 0).unwrap()), ErrorCode::CorruptMessage);
}

#[test]
fn prefetched_records_are_checked_only_when_they_are_sent() {
    let (files, mut log) = new_log(small());
    append(&mut log, batch(2, 20, NOW)).unwrap();
    files.flip_bit(&dir().join(names::file(0, names::LOG)), 8 * 70).unwrap();
    log.view().prefetch(one_batch(0)).unwrap();
    assert!(log.view().read_cached(one_batch(0), 0).unwrap().unwrap().to_vec().is_err());
    assert_eq!(code(log.view().prefetch(one_batch(0))), ErrorCode::CorruptMessage);
}

#[test]
fn every_reader_finds_damage_to_an_open_log() {
    type Reader = fn(&Log) -> Result<(), Error>;
    let readers: [Reader; 3] = [
        |log| log.view().read(0, 500, true, Offset::MAX).map(drop),
        |log| log.view().load(one_batch(0), 0).map(drop),
        |log| log.view().read_cached(one_batch(0), 500).unwrap().map(drop),
    ];
    // The base offset, the length, and a record.
    for byte in [7, 11, 70] {
        for read in readers {
            let (files, mut log) = new_log(small());
            append(&mut log, batch(2, 20, NOW)).unwrap();
            read(&log).unwrap();
            files.flip_bit(&dir().join(names::file(0, names::LOG)), 8 * byte).unwrap();
            assert_eq!(code(read(&log)), ErrorCode::CorruptMessage, "byte {byte}");
            assert!(!matches!(log.view().read_cached(one_batch(0), 0), Some(Ok(_))));
            if byte != 7 {
                assert!(log.view().segments()[0].is_damaged());
                assert!(log.view().offset_for_timestamp(NOW).is_err());
            }
        }
    }
}

#[test]
fn batches_with_a_flipped_bit_are_refused_and_the_others_served() {
    let (files, batches) = closed();
    for (index, (base, bytes)) in batches.iter().enumerate() {
        let log = reopened(&files);
        let segments = log.view().segments();
        let at = segments.partition_point(|segment| segment.base_offset() <= *base) - 1;
        let segment = segments[at].clone();
        let position = segment.locate(*base, segment.size()).unwrap().unwrap().position;
        let path = segment.path(names::LOG);
        drop(log);
        // Every bit after the base offset and the leader epoch is covered by the crc, or belongs to the crc, the length
        // or the magic.
        for byte in (8..bytes.len() as u64).filter(|byte| !(12..16).contains(byte)) {
            let bit = (position + byte) * 8 + byte % 8;
            let broken = files.after_kill();
            broken.flip_bit(&path, bit).unwrap();
            let log = reopened(&broken);
            if log.log_end_offset() < BATCHES * 2 {
                // The last segment was checked and truncated at startup.
                assert!(served(&log).expect("sound").iter().all(|batch| batches.contains(batch)));
                continue;
            }
            let (before, error) = served(&log).expect_err("damage is told of");
            assert_eq!(before.as_slice(), &batches[..index], "byte {byte} of batch {index}");
            let text = error.to_string();
            assert_eq!(error.code(), ErrorCode::CorruptMessage, "{text}");
            assert!(text.contains(path.to_str().unwrap()), "{text}");
            assert!(text.contains(&format!("at byte {position}:")), "{text}");
        }
    }
}

#[test]
fn a_read_that_begins_after_the_damage_is_served() {
    let (files, batches) = closed();
    let path = dir().join(names::file(0, names::LOG));
    files.flip_bit(&path, 8 * 70).unwrap();
    let mut log = reopened(&files);
    assert_eq!(served(&log).expect_err("damage").0, []);
    let from = log.view().read(2, usize::MAX, true, Offset::MAX).unwrap().to_vec().unwrap();
    let rest: Vec<u8> = batches[1..].iter().flat_map(|batch| batch.1.clone()).collect();
    assert_eq!(from, rest);
    // Deleting the damaged records is the remedy that the error message suggests.
    log.delete_records(2).unwrap();
    assert_eq!(served(&log).expect("sound"), batches[1..]);
}

#[test]
fn offsets_out_of_sequence_are_damage_too() {
    let (files, batches) = closed();
    for bit in 0..64 {
        let broken = files.after_kill();
        // The byte position of the second batch's base offset.
        let position = batches[0].1.len() as u64;
        broken.flip_bit(&dir().join(names::file(0, names::LOG)), position * 8 + bit).unwrap();
        let log = reopened(&broken);
        let (before, error) = served(&log).expect_err("damage is told of");
        assert!(before.len() <= 1 && before.iter().all(|batch| batches.contains(batch)), "{bit}");
        assert_eq!(error.code(), ErrorCode::CorruptMessage, "{error}");
    }
}

/// Damages the first batch of a segment, and opens the log again.
fn damaged(files: &MemoryFiles, base_offset: Offset) -> Log {
    files.flip_bit(&dir().join(names::file(base_offset, names::LOG)), 8 * 70).unwrap();
    reopened(files)
}

fn bases(log: &Log) -> Vec<Offset> {
    log.view().segments().iter().map(|segment| segment.base_offset()).collect()
}

#[test]
fn a_crash_during_a_repair_leaves_the_old_or_the_repaired_segment() {
    let (closed, batches) = closed();
    let bases = bases(&reopened(&closed));
    // Damage a closed segment, and then the active one.
    for base_offset in [bases[0], bases[bases.len() - 1]] {
        let files = closed.after_kill();
        let mut log = damaged(&files, base_offset);
        let segments = log.view().segments();
        let found: Vec<_> = segments
            .iter()
            .filter(|segment| segment.is_damaged())
            .map(|segment| segment.base_offset())
            .collect();
        assert_eq!(found, [base_offset]);
        files.keep_crash_states();
        assert!(log.repair(found, 0, NOW).unwrap());
        assert_eq!(log.repair_offset(), Some(base_offset), "only the leader has these records");
        let theirs = batches.iter().find(|batch| batch.0 == base_offset).unwrap().1.clone();
        log.continue_repair(&theirs.into(), BATCHES * 2, NOW).unwrap();
        assert_eq!(log.repair_offset(), None);
        assert_eq!(served(&log).expect("sound"), batches);
        let mut repaired = 0;
        for (at, death) in files.take_crash_states().into_iter().enumerate() {
            for left in [death.after_kill(), death.after_power_loss(at as u64)] {
                let log = reopened(&left);
                assert_eq!(log.log_end_offset(), BATCHES * 2, "{base_offset}, at {at}");
                match served(&log) {
                    Ok(found) => {
                        assert_eq!(found, batches, "{base_offset}, at {at}");
                        repaired += 1;
                    }
                    Err((before, _)) => {
                        assert!(batches.starts_with(&before), "{base_offset}, at {at}");
                    }
                }
            }
        }
        assert!(repaired > 0);
    }
}

#[test]
fn a_repair_is_abandoned_after_errors_but_not_for_waiting() {
    let (files, _) = closed();
    let mut log = damaged(&files, 0);
    let mut goes_on = |errors| log.repair([0], errors, NOW).unwrap();
    assert!(goes_on(30), "they came before the repair");
    assert!((0..100).all(|_| goes_on(31)), "a quota may hold the records back for long");
    assert!(!goes_on(40));
}

#[test]
fn a_short_read_from_the_page_cache_is_a_miss_and_not_the_end_of_the_file() {
    let early_ends = |planted| {
        vltava_runtime::faults::plant_here(planted);
        let files = MemoryFiles::with(Quirks { reads_short: true, ..Quirks::default() });
        files.create_dir(Path::new("/logs")).unwrap();
        let logs = LogManager::open(Arc::new(files), &["/logs".into()], Limits::default()).unwrap();
        let file = logs.files().create(Path::new("/logs/records")).unwrap();
        file.write_at(&[1; 100], 0).unwrap();
        let reads = (0..100).filter_map(|at| cached_only(|| file.read_at(&mut [0], at)));
        reads.filter(|read| matches!(read, Ok(0))).count()
    };
    assert!(early_ends(Some("short-read-is-end")) > 0, "no read was short");
    assert_eq!(early_ends(None), 0);
}

#[test]
fn only_a_short_search_by_time_runs_at_once() {
    let (_, mut log) = new_log(LogSettings::default());
    let mut packed = BatchBuilder::new().compression(Codec::Zstd);
    packed.append(NOW + 3, None, Some(&vec![0; 1 << 20]));
    packed.append(NOW + 4, None, None);
    // The time index leads to the first of the batches that have the same time.
    append_many(&mut log, 500, &batch(1, 20, NOW));
    for records in [batch(1, 20, NOW + 1), batch(1, 300 << 10, NOW + 2), packed.build()] {
        append(&mut log, records).unwrap();
    }

    let view = log.view();
    for (later_ms, offset, is_short) in [
        (0, Some(0), true),
        (1, Some(500), false),
        (2, Some(501), false),
        (4, Some(503), false),
        (5, None, true),
    ] {
        let found = view.offset_for_timestamp(NOW + later_ms).unwrap();
        assert_eq!(found.map(|found| found.offset), offset);
        assert_eq!(
            view.try_offset_for_timestamp(NOW + later_ms),
            is_short.then_some(found),
            "{later_ms}"
        );
    }
}
