//! Tests of the tally against a plain count, and of what a report claims.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::*;
use vltava_protocol::wire::records::{BatchBuilder, Record, split};

/// Calls `visit` with a record for each key and size.
fn each_record(records: &[(Vec<u8>, usize)], mut visit: impl FnMut(&Record<'_>)) {
    let mut builder = BatchBuilder::new();
    builder.append(0, None, Some(b""));
    let bytes = builder.build();
    let batch = split(&bytes).next().unwrap().unwrap();
    let payload = batch.payload(1 << 10).unwrap();
    let blank = payload.records().next().unwrap().unwrap();
    for (offset, (key, size)) in (0..).zip(records) {
        visit(&Record { offset, key: Some(key), size_in_bytes: *size, ..blank });
    }
}

/// The tally of `records`, and the true weights.
fn count(records: &[(Vec<u8>, usize)], parts: usize) -> (Tally, BTreeMap<Vec<u8>, Weight>) {
    let mut tally = Tally::with_parts(10, parts);
    let mut truth = BTreeMap::<_, Weight>::new();
    each_record(records, |record| {
        tally.add(0, record);
        truth.entry(record.key.unwrap().to_vec()).or_default().add(record);
    });
    (tally, truth)
}

fn listed(keys: &[HeavyKey]) -> Vec<(Vec<u8>, Weight)> {
    keys.iter().map(|heavy| (heavy.key.clone(), heavy.weight)).collect()
}

#[test]
fn a_nearly_flat_distribution_is_ranked_exactly() {
    // Each of 3,000 keys has three records of scattered sizes, and seven keys have a fourth.
    let numbers = (0..9_000).chain((0..7).map(|index| index * 401));
    let record = |number: usize| ((number % 3_000).to_string().into_bytes(), 9 + number * 31 % 97);
    let (tally, truth) = count(&Vec::from_iter(numbers.map(record)), 1);

    let mut sorted = Vec::from_iter(truth);
    sorted.sort_by_key(|(key, weight)| (Reverse((weight.records, weight.bytes)), key.clone()));
    assert_eq!(listed(tally.by_records()), sorted[..10]);
    sorted.sort_by_key(|(key, weight)| (Reverse((weight.bytes, weight.records)), key.clone()));
    assert_eq!(listed(tally.by_bytes()), sorted[..10]);
    assert_eq!((tally.missed(), tally.key_count()), (Weight::default(), 3_000));
}

#[test]
fn long_keys_that_begin_alike_stay_apart() {
    let key = |last| ([vec![b'k'; 20_000], vec![last]].concat(), 1);
    let (tally, _) = count(&[key(1), key(2), key(2)], 1);
    let found = tally.by_records().iter().map(|one| (one.weight.records, one.offset, one.is_cut()));
    assert_eq!(Vec::from_iter(found), [(2, 2, true), (1, 0, true)]);
}

#[test]
fn too_many_keys_take_no_more_memory_and_give_true_bounds() {
    // Most keys come once. One comes often, one is large, and others return after they were forgotten.
    let record = |number: usize| match number {
        _ if number.is_multiple_of(100) => (b"often".to_vec(), 10),
        20_001 => (b"large".to_vec(), 1 << 20),
        _ if number.is_multiple_of(3) => (format!("again {}", number % 9_001).into_bytes(), 50),
        _ => (number.to_string().into_bytes(), 10 + number % 50),
    };
    let (tally, truth) = count(&Vec::from_iter((0..60_000).map(record)), 2);
    assert_eq!(tally.capacity(), 2 * 3_584);
    assert_eq!(tally.by_records()[0].key, b"often");
    assert_eq!(tally.by_bytes()[0].key, b"large");

    let missed = tally.missed();
    assert!((1..50).contains(&missed.records), "{missed:?}");
    let bounds_hold = |keys: &[HeavyKey], figure: fn(Weight) -> u64| {
        truth.iter().all(|(key, weight)| match keys.iter().find(|heavy| heavy.key == *key) {
            Some(heavy) => figure(*weight) - figure(heavy.weight) <= figure(missed),
            None => figure(*weight) <= figure(keys[9].weight) + figure(missed),
        })
    };
    assert!(bounds_hold(tally.by_records(), |weight| weight.records));
    assert!(bounds_hold(tally.by_bytes(), |weight| weight.bytes));
}

#[test]
fn only_a_whole_count_without_forgotten_keys_is_called_exact() {
    let claims = |read, missed| {
        let report = Report {
            by_records: Vec::new(),
            by_bytes: Vec::new(),
            offsets: Offsets { all: 10, read, ..Offsets::default() },
            sums: Sums::default(),
            key_count: 0,
            missed: Weight { records: missed, bytes: missed },
        };
        let headline = report.headline();
        format!("{} {}", report.json(Vec::new())["accuracy"], headline.split('.').next().unwrap())
    };
    assert_eq!(claims(10, 0), r#""exact" Exact"#);
    assert_eq!(claims(9, 0), r#""sample" A sample"#);
    assert_eq!(claims(10, 1), r#""estimate" An estimate"#);
    assert_eq!(claims(9, 1), r#""estimate" An estimate from a sample"#);
}
