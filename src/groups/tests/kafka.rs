//! Records written by Kafka 4.3.1: they are decoded, and encoded to the same bytes.

use crate::records::{self, Entry};
use vltava_coordinator::StoredRecord;
use vltava_testing::bytes;

/// The records of a consumer that joined, committed three partitions and left. One record a line: key and value in hex.
const WRITTEN: &str = include_str!("kafka.hex");

#[test]
fn kafkas_records_survive_a_round_trip() {
    let mut seen = 0;
    for line in WRITTEN.lines() {
        let (key, value) = line.split_once(' ').unwrap();
        let record = StoredRecord { key: bytes(key), value: Some(bytes(value)) };
        let again = match records::parse(&record).unwrap() {
            Entry::Group { snapshot: Some(picture), .. } => records::group(&picture),
            Entry::Offset { group, topic, partition, value: Some(value) } => {
                records::offset(&group, &topic, partition, &value.into_committed(0))
            }
            _ => panic!("nothing else was written"),
        };
        assert_eq!(again, record);
        seen += 1;
    }
    assert_eq!(seen, 6);
}
