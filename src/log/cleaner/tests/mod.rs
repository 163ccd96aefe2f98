//! Compares compaction with a model: random keys, tombstones, transactions and codecs; a process that dies, or a power
//! loss, in each change of a file; failing disks. A `read_committed` consumer must always end up with the last value of
//! each key, in order, and without deleted keys.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;

use super::*;
use crate::append::PendingAppend;
use crate::files::Files;
use crate::files::memory::{Call, MemoryFiles};
use crate::producers::Origin;
use crate::settings::LogSettings;
use crate::tests::{
    EPOCH, NOW, break_something, dir, encrypt, encryption_key, marker_batch, memory, open_with,
};
use crate::{Log, OpenOptions};
use vltava_protocol::random::Random;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::{BatchBuilder, ControlType, NO_TIMESTAMP, split};

mod replicas;

type Key = Vec<u8>;

fn settings() -> LogSettings {
    LogSettings {
        segment_bytes: 900,
        index_interval_bytes: 100,
        compact: true,
        delete: false,
        delete_retention_ms: 1_000,
        file_delete_delay_ms: 0,
        encryption_key: encryption_key(),
        ..LogSettings::default()
    }
}

/// A data record as it was appended.
#[derive(Clone, Debug, PartialEq)]
struct Written {
    key: Key,
    value: Option<Vec<u8>>,
}

/// All appended records, and which of them are committed.
#[derive(Clone, Default)]
struct Model {
    written: BTreeMap<Offset, Written>,
    committed: BTreeMap<Offset, Written>,
    open: HashMap<i64, Vec<Offset>>,
    sequences: HashMap<i64, i32>,
    unique: u64,
}

fn append(log: &mut Log, records: Bytes, origin: Origin, now: Millis) -> Offset {
    let mut appends = [PendingAppend::new(records, origin)];
    log.append_as_leader(&mut appends, EPOCH, now).unwrap();
    log.set_high_watermark(log.log_end_offset());
    appends[0].result.take().unwrap().unwrap().base_offset
}

impl Model {
    /// Appends a batch: without a producer, of an idempotent producer (1, 2), or in a transaction (3 to 5).
    fn append(&mut self, log: &mut Log, random: &mut Random, now: Millis) {
        let producer = random.below(6) as i64;
        let codec = *random.choose(&Codec::ALL);
        let mut builder = BatchBuilder::new().compression(codec).transactional(producer >= 3);
        let count = 1 + random.below(4) as i32;
        if producer > 0 {
            let sequence = self.sequences.entry(producer).or_default();
            builder = builder.producer(producer, 0, *sequence);
            *sequence += count;
        }
        let mut records = Vec::new();
        for n in 0..count {
            self.unique += 1;
            let key = format!("k{}", random.below(12)).into_bytes();
            let value = (random.below(5) > 0).then(|| self.unique.to_string().into_bytes());
            builder.append(now + i64::from(n), Some(&key), value.as_deref());
            records.push(Written { key, value });
        }
        let base = append(log, builder.build(), Origin::Client, now);
        for (offset, record) in (base..).zip(records) {
            if producer >= 3 {
                self.open.entry(producer).or_default().push(offset);
            } else {
                self.committed.insert(offset, record.clone());
            }
            self.written.insert(offset, record);
        }
    }

    fn end_transaction(&mut self, log: &mut Log, random: &mut Random, now: Millis) {
        let producer = 3 + random.below(3) as i64;
        let Some(offsets) = self.open.remove(&producer) else { return };
        let commits = random.below(2) == 0;
        let kind = if commits { ControlType::Commit } else { ControlType::Abort };
        append(log, marker_batch(producer, 0, kind, 1), Origin::Coordinator, now);
        if commits {
            self.committed.extend(offsets.into_iter().map(|at| (at, self.written[&at].clone())));
        }
    }

    /// The last value of each key below `end`, tombstones included.
    fn latest(&self, end: Offset) -> HashMap<Key, (Offset, Option<Vec<u8>>)> {
        let below = self.committed.range(..end);
        below.map(|(at, one)| (one.key.clone(), (*at, one.value.clone()))).collect()
    }

    /// Checks the invariants of a log with these records.
    fn check(&self, log: &Log, what: &str) -> Vec<(Offset, Written)> {
        let found = consume(log, what);
        assert!(found.windows(2).all(|pair| pair[0].0 < pair[1].0), "{what}: out of order");
        let stable = log.view().last_stable_offset();
        let mut seen = HashMap::new();
        for (at, record) in &found {
            assert_eq!(
                self.committed.get(at),
                Some(record),
                "{what}: at {at}, stable to {stable}, open {:?}, aborted {:?}",
                self.open,
                log.view().aborted_transactions(0, stable)
            );
            seen.insert(record.key.clone(), (*at, record.value.clone()));
        }
        for (key, (at, value)) in self.latest(stable) {
            match (seen.remove(&key), value) {
                (None, None) => {}
                (found, value) => assert_eq!(found, Some((at, value)), "{what}: {key:?}"),
            }
        }
        assert!(seen.is_empty(), "{what}: {seen:?}");
        found
    }
}

/// The stable records that a `read_committed` consumer gets.
fn consume(log: &Log, what: &str) -> Vec<(Offset, Written)> {
    let view = log.view();
    let mut next = log.log_start_offset();
    let end = view.last_stable_offset();
    let mut found = Vec::new();
    while next < end {
        let data = view.read(next, 700, true, end).unwrap_or_else(|e| panic!("{what}: {e}"));
        let mut aborted = view.aborted_transactions(next, data.next_offset).unwrap();
        aborted.sort_by_key(|txn| txn.first_offset);
        let mut ahead = aborted.into_iter().peekable();
        let mut active = HashSet::new();
        for batch in split(&data.to_vec().unwrap()) {
            let batch = batch.unwrap();
            batch.check_crc().unwrap();
            let header = batch.header();
            while let Some(txn) = ahead.next_if(|txn| txn.first_offset <= header.last_offset()) {
                active.insert(txn.producer_id);
            }
            if header.is_control() {
                if records::control_type(&batch).unwrap() == Some(ControlType::Abort) {
                    active.remove(&header.producer_id);
                }
                continue;
            }
            if header.is_transactional() && active.contains(&header.producer_id) {
                continue;
            }
            for record in batch.payload(usize::MAX).unwrap().records() {
                let record = record.unwrap();
                let value = record.value.map(<[u8]>::to_vec);
                found.push((
                    record.offset,
                    Written { key: record.key.unwrap_or_default().to_vec(), value },
                ));
            }
        }
        assert!(data.next_offset > next, "{what}: {next} again");
        next = data.next_offset;
    }
    found
}

const LIMITS: Limits = Limits { map_bytes: 24 * 64, load_factor: 0.9 };

/// Compacts as much as possible, and gives the end of the compacted part.
fn clean(log: &mut Log, from: Offset, now: Millis) -> Result<Option<Offset>, Error> {
    clean_with(log, from, now, |_| ())
}

fn clean_with(
    log: &mut Log,
    from: Offset,
    now: Millis,
    prepare: fn(&mut Work),
) -> Result<Option<Offset>, Error> {
    let candidate = candidate(log.view(), log.settings(), Some(from), now)?;
    if candidate.cleanable_bytes == 0 {
        return Ok(None);
    }
    let basis = log.prepare_cleaning()?;
    let pace = &mut |_| true;
    let mut work = Work::begin(basis, &candidate, LIMITS, now, pace)?;
    prepare(&mut work);
    while let Some(replacement) = work.next(pace)? {
        assert!(log.begin_replacing(&replacement)?);
        if let Err(error) = replacement.sync_names() {
            log.abandon_replacing(&replacement);
            return Err(error);
        }
        assert!(log.finish_replacing(&replacement, now)?);
        replacement.sync_names()?;
    }
    Ok(Some(work.end()))
}

/// Opens the log as a new process does, with nothing but the given recovery point.
fn reopen(files: &MemoryFiles, synced: Offset) -> Log {
    let options = OpenOptions { recovery_point: synced, now: NOW, ..OpenOptions::default() };
    let mut log = open_with(files, settings(), &options);
    log.set_high_watermark(log.log_end_offset());
    log
}

fn sync(log: &mut Log) {
    if let Some(task) = log.prepare_flush(log.log_end_offset()).unwrap() {
        task.run().unwrap();
        log.flushed(&task, NOW);
    }
}

/// Checks that each key is at most once in the compacted part, unless there were too many keys for the map.
fn check_compacted(found: &[(Offset, Written)], end: Offset, what: &str) {
    let mut keys = HashSet::new();
    for (at, record) in found.iter().filter(|(at, _)| *at < end) {
        assert!(keys.insert(&record.key), "{what}: {:?} twice, at {at}", record.key);
    }
}

fn check_producers(log: &Log, model: &Model, what: &str) {
    for (id, next) in &model.sequences {
        let known = log.producers().get(*id).map(|entry| entry.last_sequence());
        assert_eq!(known, Some(next - 1), "{what}: producer {id}");
    }
}

/// Runs a random script, and returns the numbers of compactions, crashes and errors.
fn run(seed: u64, steps: usize, fails: bool) -> [usize; 3] {
    let files = memory();
    let mut random = Random::new(seed);
    let mut model = Model::default();
    let mut log = reopen(&files, 0);
    let mut cleaned = 0;
    let mut now = NOW;
    let mut counts = [0; 3];
    for step in 0..steps {
        let what = format!("seed {seed}, step {step}");
        now += random.below(200) as Millis;
        files.set_now(now);
        match random.below(12) {
            0..7 => model.append(&mut log, &mut random, now),
            7..10 => model.end_transaction(&mut log, &mut random, now),
            10 => log.roll(None, now).unwrap(),
            _ => {
                log.retention(now).unwrap();
                sync(&mut log);
                if fails && random.below(2) == 0 {
                    break_something(&files, &mut random);
                } else if !fails {
                    files.keep_crash_states();
                }
                let done = clean(&mut log, cleaned, now);
                files.forget_failures();
                files.set_capacity(None);
                let synced = log.recovery_point();
                for (at, death) in files.take_crash_states().into_iter().enumerate() {
                    counts[1] += 1;
                    let what = format!("{what}, killed at {at}");
                    check_again(&death.after_kill(), &model, synced, &what);
                    let lost = death.after_power_loss(seed + at as u64);
                    check_again(&lost, &model, synced, &what);
                }
                match done {
                    Ok(Some(end)) => {
                        cleaned = end;
                        counts[0] += 1;
                        check_compacted(&model.check(&log, &what), end, &what);
                    }
                    Ok(None) => {}
                    Err(_) => {
                        counts[2] += 1;
                        if log.is_failed() {
                            log = reopen(&files, synced);
                        }
                    }
                }
                model.check(&log, &what);
                check_producers(&log, &model, &what);
            }
        }
    }
    let log = reopen(&files, 0);
    model.check(&log, "at the end");
    check_producers(&log, &model, "at the end");
    counts
}

fn check_again(files: &MemoryFiles, model: &Model, synced: Offset, what: &str) {
    let log = reopen(files, synced);
    model.check(&log, what);
    check_producers(&log, model, what);
    let names = files.list(dir()).unwrap();
    let left = |name: &str| name.ends_with(".swap") || name.ends_with(".cleaned");
    assert!(!names.iter().any(|entry| left(&entry.name)), "{what}: {names:?}");
}

#[test]
fn a_damaged_batch_ends_the_work_and_its_segment_is_reported() {
    let files = memory();
    let options = OpenOptions { now: NOW, ..OpenOptions::default() };
    let mut log = open_with(&files, settings(), &options);
    for _ in 0..20 {
        let mut batch = BatchBuilder::new();
        batch.append(NOW, Some(b"key"), Some(&[7; 100]));
        append(&mut log, batch.build(), Origin::Client, NOW);
    }
    let segments = log.view().segments();
    segments[1].file().unwrap().write_at(&[1], 80).unwrap();
    let all = Candidate {
        first_dirty: 0,
        first_uncleanable: segments.last().unwrap().base_offset(),
        clean_bytes: 0,
        cleanable_bytes: 0,
        overdue_ms: 0,
        reset: false,
    };
    let basis = log.prepare_cleaning().unwrap();
    let damaged_at = basis.damaged_at();
    let limits = Limits { map_bytes: 1 << 20, load_factor: 0.9 };
    assert!(Work::begin(basis, &all, limits, NOW, &mut |_| true).is_err());
    assert_eq!(damaged_at.get(), Some(&segments[1].base_offset()));
}

#[test]
fn segments_keep_the_aborted_transactions_that_the_cleaner_found() {
    let files = memory();
    let mut log = reopen(&files, 0);
    let record = |id, sequence| {
        let mut batch = BatchBuilder::new().producer(id, 0, sequence).transactional(true);
        batch.append(NOW, Some(b"key"), Some(b"value"));
        batch.build()
    };
    append(&mut log, record(3, 0), Origin::Client, NOW);
    append(&mut log, marker_batch(3, 0, ControlType::Abort, 1), Origin::Coordinator, NOW);
    log.roll(None, NOW).unwrap();
    append(&mut log, record(4, 0), Origin::Client, NOW);
    sync(&mut log);
    assert!(clean(&mut log, 0, NOW).unwrap().is_some());
    assert!(log.view().segments().iter().all(|segment| segment.known_aborted().is_some()));
}

#[test]
fn the_last_value_of_each_key_survives_any_crash() {
    let mut all = [0; 3];
    for seed in 1..=5 {
        encrypt((seed > 3).then_some("one"));
        let counts = run(seed, 150, false);
        all.iter_mut().zip(counts).for_each(|(sum, one)| *sum += one);
    }
    assert!(all[0] > 10 && all[1] > 300, "{all:?}");
}

#[test]
fn the_last_value_of_each_key_survives_any_disk_error() {
    let mut all = [0; 3];
    for seed in 10..=25 {
        encrypt((seed > 20).then_some("one"));
        let counts = run(seed, 200, true);
        all.iter_mut().zip(counts).for_each(|(sum, one)| *sum += one);
    }
    assert!(all[0] > 10 && all[2] > 30, "{all:?}");
}

#[test]
#[ignore = "takes minutes"]
fn the_last_value_of_each_key_stays_in_many_scripts() {
    let mut all = [0; 3];
    for seed in 100..200 {
        encrypt((seed % 2 == 1).then_some("one"));
        for counts in [run(seed, 400, false), run(seed, 400, true)] {
            all.iter_mut().zip(counts).for_each(|(sum, one)| *sum += one);
        }
    }
    println!("{all:?}");
}

/// A batch with one record, so large that no two segments with such a batch become one.
fn large(key: &[u8], value: u8) -> Bytes {
    let mut batch = BatchBuilder::new();
    batch.append(NOW, Some(key), Some(&[value; 500]));
    batch.build()
}

#[test]
fn a_value_stays_until_the_one_that_takes_its_place_is_on_the_disk() {
    let files = memory();
    let mut log = reopen(&files, 0);
    append(&mut log, large(b"key", 1), Origin::Client, NOW);
    log.roll(None, NOW).unwrap();
    sync(&mut log);
    for (key, value) in [(b"key", 2), (b"one", 3)] {
        append(&mut log, large(key, value), Origin::Client, NOW);
        log.roll(None, NOW).unwrap();
    }
    files.keep_crash_states();
    let synced = log.recovery_point();
    clean(&mut log, 0, NOW).unwrap();
    for (at, death) in files.take_crash_states().into_iter().enumerate() {
        for seed in 0..16 {
            let log = reopen(&death.after_power_loss(seed), synced);
            let found = consume(&log, "after a power loss");
            assert!(found.iter().any(|(_, one)| one.key == b"key"), "killed at {at}, seed {seed}");
        }
    }
    sync(&mut log);
    assert_eq!(clean(&mut log, 0, NOW).unwrap(), Some(3));
    assert_eq!(consume(&log, "compacted").len(), 2);
}

#[test]
fn records_without_a_key_outlast_compaction() {
    let mut log = reopen(&memory(), 0);
    let mut batch = BatchBuilder::new();
    batch.append(NOW, None, Some(b"no key"));
    batch.append(NOW, Some(b"key"), Some(b"replaced"));
    batch.append(NOW, None, None);
    append(&mut log, batch.build(), Origin::Client, NOW);

    // The second run comes after the time for which tombstones are kept.
    for now in [NOW, NOW + 2_000] {
        let last = append(&mut log, large(b"key", 1), Origin::Client, now);
        log.roll(None, now).unwrap();
        sync(&mut log);
        clean(&mut log, 0, now).unwrap();
        let offsets = Vec::from_iter(consume(&log, "compacted").into_iter().map(|(at, _)| at));
        assert_eq!(offsets, [0, 2, last]);
    }
}

#[test]
fn a_full_disk_while_finishing_a_segment_leaves_no_files() {
    let files = memory();
    let mut log = reopen(&files, 0);
    append(&mut log, large(b"key", 1), Origin::Client, NOW);
    log.roll(None, NOW).unwrap();
    sync(&mut log);
    files.fail_next(Call::Sync, io::ErrorKind::StorageFull);
    assert!(clean(&mut log, 0, NOW).is_err());
    let left = files.list(dir()).unwrap();
    assert!(!left.iter().any(|entry| entry.name.ends_with(".cleaned")), "{left:?}");
}

#[test]
fn records_without_a_time_are_as_old_as_their_file() {
    let files = memory();
    files.set_now(NOW);
    let settings = LogSettings { min_compaction_lag_ms: 1_000, ..settings() };
    let mut log = open_with(&files, settings, &OpenOptions { now: NOW, ..OpenOptions::default() });
    let mut batch = BatchBuilder::new();
    batch.append(NO_TIMESTAMP, Some(b"key"), Some(b"value"));
    append(&mut log, batch.build(), Origin::Client, NOW);
    log.roll(None, NOW).unwrap();
    sync(&mut log);
    let end = |now| candidate(log.view(), log.settings(), None, now).unwrap().first_uncleanable;
    assert_eq!((end(NOW + 999), end(NOW + 1_000)), (0, 1));
}

#[test]
fn truncated_records_do_not_come_back_with_compacted_ones() {
    let files = memory();
    let mut log = reopen(&files, 0);
    for key in [b"one", b"two"] {
        append(&mut log, large(key, 1), Origin::Client, NOW);
        log.roll(None, NOW).unwrap();
    }
    sync(&mut log);
    let candidate = candidate(log.view(), log.settings(), None, NOW).unwrap();
    let basis = log.prepare_cleaning().unwrap();
    let pace = &mut |_| true;
    let mut work = Work::begin(basis, &candidate, LIMITS, NOW, pace).unwrap();
    let replacement = work.next(pace).unwrap().unwrap();
    assert!(log.begin_replacing(&replacement).unwrap());
    replacement.sync_names().unwrap();
    // A new leader lacks the compacted records, so the log is truncated and gets different ones.
    log.truncate_to(0, NOW).unwrap();
    append(&mut log, large(b"new", 2), Origin::Client, NOW);
    let found = consume(&reopen(&files.after_kill(), 0), "killed");
    assert_eq!(found.iter().map(|(_, one)| &one.key[..]).collect::<Vec<_>>(), [b"new"]);
    assert!(!log.finish_replacing(&replacement, NOW).unwrap());
}
