//! Records of an old format, which no replica can read although they are intact.

use super::*;
use vltava_protocol::error::Error;

#[test]
fn a_leader_does_not_resign_because_of_an_old_format() {
    let files = MemoryFiles::new();
    let (fixture, _log) = Fixture::with_records(files.clone(), 3);
    // Format 1: magic, attributes, timestamp, no key, no value.
    let body = [&[1, 0][..], &NOW.to_be_bytes(), &[0xff; 8]].concat();
    let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &body) as u32;
    let size = body.len() as i32 + 4;
    let record = [&[0; 8][..], &size.to_be_bytes(), &sum.to_be_bytes(), &body].concat();
    let segment = files.open(Path::new("/one/t-0/00000000000000000000.log")).unwrap();
    segment.write_at(&record, 0).unwrap();
    lead_with_follower(&fixture.replica, 3);
    let error = Error::Corrupt("magic 1".into());
    assert_eq!(fixture.replica.report_damage(0, &error), ErrorCode::CorruptMessage);
    assert!(fixture.replica.damage.lock().is_none());
}
