//! References to shared objects: their bytes, and logs that have them.

use super::*;
use crate::cleaner::Inlining;
use crate::reference::{self, ObjectId, ObjectSet, Reference};
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::records::{self, Batch};

fn object(number: u64) -> ObjectId {
    ObjectId { node: 2, run: Uuid::from_bytes([7; 16]), number }
}

fn parsed(bytes: &[u8]) -> Batch<'_> {
    Batch::parse(bytes).unwrap().unwrap()
}

/// Builds a reference to a batch that is alone in its object.
fn refer(real: &[u8], number: u64) -> (Reference, Bytes) {
    let header = *parsed(real).header();
    let size = real.len() as u32;
    let place =
        Reference { object: object(number), object_size: size, position: 0, size, crc: header.crc };
    (place, place.to_batch(&header))
}

fn diskless() -> LogSettings {
    LogSettings { diskless: true, segment_bytes: 5_000, ..LogSettings::default() }
}

#[test]
fn the_bytes_of_a_reference_stay_the_same() {
    let place = Reference { object: object(1_030), object_size: 9, position: 1, size: 8, crc: 5 };
    let bytes = place.to_batch(parsed(&batch(1, 1, NOW)).header());
    let mut body = vec![0, 0, 0, 0, 2];
    body.extend([7; 16]);
    body.extend([0, 0, 0, 0, 0, 0, 4, 6, 0, 0, 0, 9, 0, 0, 0, 1, 0, 0, 0, 8, 0, 0, 0, 5]);
    assert_eq!((bytes.len(), bytes[22], &bytes[61..]), (reference::SIZE, 6, &body[..]));
    assert_eq!(Reference::parse(&parsed(&bytes)).unwrap(), Some(place));
    assert_eq!(place.object.path(), "2/1024.BwcHBwcHBwcHBwcHBwcHBw/1030");
    assert_eq!(ObjectId::parse_folder(2, "1024.BwcHBwcHBwcHBwcHBwcHBw"), Some(object(1_024)));
}

#[test]
fn a_producer_cannot_write_a_reference() {
    let (_, forged) = refer(&batch(1, 10, NOW), 0);
    assert!(records::check(forged, &records::Options::new("t", 0, NOW)).is_err());
}

#[test]
fn a_restored_batch_is_the_one_that_an_ordinary_log_has() {
    for log_append_time in [false, true] {
        let real = batch(3, 100, NOW - 50);
        let (place, stored) = refer(&real, 0);
        let [ordinary, stored] = [real.clone(), stored].map(|records| {
            let mut log = open(&memory(), LogSettings { log_append_time, ..diskless() });
            append(&mut log, batch(2, 1, NOW)).unwrap();
            append(&mut log, records).unwrap();
            log.view().read(2, 1, true, 5).unwrap().to_vec().unwrap()
        });
        let mut out = Vec::new();
        let header = *parsed(&stored).header();
        let mut damaged = real.to_vec();
        damaged[100] ^= 1;
        assert!(!place.restore(&header, &damaged, &mut out));
        assert!(!place.restore(&header, &batch(3, 100, NOW), &mut out));
        assert!(place.restore(&header, &real, &mut out));
        assert_eq!(out, ordinary);
    }
}

#[test]
fn an_inlined_segment_has_the_real_batches_and_needs_no_object() {
    let real = batch(1, 2_000, NOW);
    let mut log = open(&memory(), diskless());
    let (place, stored) = refer(&real, 0);
    for _ in 0..3 {
        append(&mut log, stored.clone()).unwrap();
    }
    let view = log.view().clone();
    let mut batches = Vec::new();
    let read = || view.read(0, 1 << 20, true, 2).unwrap().to_vec().unwrap();
    for reference in split(&read()) {
        assert!(place.restore(reference.unwrap().header(), &real, &mut batches));
    }
    log.prepare_cleaning().unwrap();
    let mut inlining = Inlining::begin(&view, &diskless(), 2).unwrap().unwrap();
    assert_eq!(inlining.rest(), Some((0, 2)));
    inlining.push(&batches).unwrap();
    assert_eq!(inlining.rest(), None);
    let replacement = inlining.finish().unwrap();
    assert!(log.begin_replacing(&replacement).unwrap());
    assert!(log.finish_replacing(&replacement, NOW).unwrap());
    assert_eq!(read(), batches);
    assert!(Inlining::begin(&view, &diskless(), 2).unwrap().is_none());
}

#[test]
fn rolls_and_retention_count_the_real_bytes() {
    let real = batch(1, 2_000, NOW);
    let settings = LogSettings { retention_bytes: 6_000, ..diskless() };
    let mut log = open(&memory(), settings);
    for number in 0..7 {
        append(&mut log, refer(&real, 8 * number).1).unwrap();
    }
    let segments = log.view().segments();
    assert_eq!(Vec::from_iter(segments.iter().map(|one| one.base_offset())), [0, 2, 4, 6]);
    let original = segments[0].prepare_upload(2, log.view().epochs(), 4_096).unwrap();
    assert_eq!(original.size, 2 * real.len() as u64);
    let (stored, skipped) = original.references.unwrap().around(10..20).unwrap();
    assert_eq!((stored.len(), skipped), (2 * reference::SIZE, 10));

    log.set_high_watermark(7);
    assert_eq!(log.retain(NOW).unwrap().segments, 2);
    let mut needs = ObjectSet::default();
    for segment in log.view().segments().iter() {
        segment.add_needs(&mut needs).unwrap();
    }
    assert_eq!(Vec::from_iter((0..8).filter(|at| needs.has(object(8 * at)))), [4, 5, 6]);
}
