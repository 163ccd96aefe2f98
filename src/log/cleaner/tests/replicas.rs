//! Compaction beside other replicas: what it must leave for them, and how they are compared.

use super::*;
use crate::digest::Digest;
use vltava_protocol::comparison::{Answer, Keys, Scope};

/// A log with random records in several segments, and no open transaction.
fn written(seed: u64) -> (MemoryFiles, Log, Model) {
    let files = memory();
    let mut random = Random::new(seed);
    let mut model = Model::default();
    let mut log = reopen(&files, 0);
    for _ in 0..40 {
        model.append(&mut log, &mut random, NOW);
        model.end_transaction(&mut log, &mut random, NOW);
    }
    while !model.open.is_empty() {
        model.end_transaction(&mut log, &mut random, NOW);
    }
    log.roll(None, NOW).unwrap();
    sync(&mut log);
    (files, log, model)
}

/// Compacts so often and so late that all tombstones and markers are old enough to go.
fn clean_thoroughly(log: &mut Log, prepare: fn(&mut Work)) {
    for round in 0..3 {
        clean_with(log, 0, NOW + round * 10_000, prepare).unwrap();
    }
}

fn begin(log: &Log, cleaned: Offset, keys: Option<Keys>) -> Digest {
    let end = log.log_end_offset();
    let scope = Scope { from: 0, to: end, stable: end, committed: end, keys, is_urgent: true };
    Digest::begin(log.view().clone(), scope, cleaned).unwrap()
}

fn finish(mut digest: Digest) -> Vec<u64> {
    loop {
        match digest.step().unwrap() {
            Answer::Pending => {}
            Answer::Digest(sums) => return sums,
            other => panic!("{other:?}"),
        }
    }
}

const ALL_KEYS: Option<Keys> = Some(Keys { shares: 1, share: 0, with_keyless: false });

#[test]
fn held_tombstones_stay_while_older_values_go() {
    let (_files, mut log, model) = written(1);
    let tombstones = |log: &Log| consume(log, "").iter().filter(|it| it.1.value.is_none()).count();
    let latest = model.latest(Offset::MAX);
    let deleted = latest.values().filter(|(_, value)| value.is_none()).count();
    clean_thoroughly(&mut log, Work::hold_tombstones);
    assert_eq!((consume(&log, "").len(), tombstones(&log)), (latest.len(), deleted));
    assert!(deleted > 0 && log.view().complete_from() == 0);
    clean_with(&mut log, 0, NOW + 100_000, |_| ()).unwrap();
    assert!(tombstones(&log) == 0 && log.view().complete_from() > 0);
}

#[test]
fn a_copy_of_a_compacted_log_knows_the_last_five_batches_of_a_producer() {
    let (_files, mut log, _) = written(2);
    clean_thoroughly(&mut log, |_| ());
    let mut copy = reopen(&memory(), 0);
    while copy.log_end_offset() < log.log_end_offset() {
        let data = log.view().read(copy.log_end_offset(), 1 << 20, true, Offset::MAX).unwrap();
        copy.append_as_follower(&data.to_vec().unwrap().into(), EPOCH, NOW).unwrap();
    }
    for idempotent in [1, 2] {
        let known = |log: &Log| {
            let batches = log.producers().get(idempotent).unwrap().batches().iter();
            Vec::from_iter(batches.map(|it| (it.last_sequence, it.last_offset)))
        };
        assert_eq!((known(&copy).len(), known(&copy)), (5, known(&log)));
    }
}

#[test]
fn compaction_leaves_no_gap_that_looks_like_a_loss() {
    for seed in 0..20 {
        let (files, mut log, _) = written(seed);
        clean_thoroughly(&mut log, |_| ());
        assert_eq!(reopen(&files.after_power_loss(seed), 0).gap(), None, "seed {seed}");
    }
}

#[test]
fn a_digest_of_keys_is_the_same_however_far_a_log_is_compacted() {
    for seed in 0..20 {
        let (_files, mut log, _) = written(seed);
        let expected = finish(begin(&log, 0, ALL_KEYS));
        assert_ne!(expected, finish(begin(&written(seed + 1).1, 0, ALL_KEYS)));
        let mut interrupted = begin(&log, 0, ALL_KEYS);
        let mut of_batches = begin(&log, 0, None);
        (0..seed % 10).for_each(|_| assert_eq!(interrupted.step().unwrap(), Answer::Pending));
        clean_thoroughly(&mut log, |_| ());
        assert_eq!(finish(interrupted), expected, "seed {seed}");
        for cleaned in [0, log.log_end_offset()] {
            assert_eq!(finish(begin(&log, cleaned, ALL_KEYS)), expected, "seed {seed}");
        }
        assert!(matches!(of_batches.step().unwrap(), Answer::Unknown(_)));
    }
}

#[test]
fn a_digest_of_keys_may_begin_at_any_offset_of_a_large_batch() {
    let mut log = reopen(&memory(), 0);
    let mut batch = BatchBuilder::new().partition_leader_epoch(EPOCH);
    (0..100).for_each(|key| batch.append(NOW, Some(&[key]), Some(&[])));
    log.append_as_follower(&batch.build(), EPOCH, NOW).unwrap();
    let sum = |from, to| {
        let scope =
            Scope { from, to, stable: 100, committed: 100, keys: ALL_KEYS, is_urgent: true };
        finish(Digest::begin(log.view().clone(), scope, 0).unwrap())
            .into_iter()
            .fold(0, u64::wrapping_add)
    };
    for middle in 0..100 {
        assert_eq!(sum(0, middle).wrapping_add(sum(middle, 100)), sum(0, 100));
    }
}

#[test]
fn a_log_knows_after_a_power_failure_how_far_tombstones_were_removed() {
    let (files, mut log, _) = written(1);
    assert_eq!(reopen(&files, 0).view().complete_from(), 0);
    clean_thoroughly(&mut log, |_| ());
    let removed_to = log.view().complete_from();
    log.skip_to(log.log_end_offset() + 1, NOW).unwrap();
    sync(&mut log);
    assert!((1..log.log_end_offset()).contains(&removed_to));
    let path = log.dir().join(crate::names::REMOVALS);
    for seed in 0..10 {
        let files = files.after_power_loss(seed);
        assert_eq!(reopen(&files, 0).view().complete_from(), removed_to);
        // One digit changes, or Kafka removes the file.
        match seed % 2 {
            0 => files.open(&path).unwrap().write_at(b"0", 2).unwrap(),
            _ => files.remove(&path).unwrap(),
        }
        let opened = reopen(&files, 0);
        assert_eq!(opened.view().complete_from(), opened.log_end_offset());
    }
}
