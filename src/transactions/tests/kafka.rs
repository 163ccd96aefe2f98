//! Reads records that Kafka 4.3.1 wrote, and writes them again as the same bytes.

use std::collections::BTreeSet;

use super::shard::read;
use crate::records;
use crate::state::Status;
use vltava_coordinator::StoredRecord;
use vltava_testing::bytes;

/// The log of `__transaction_state` at `transaction.version` 2, with two producers in all states, one of them with
/// exhausted epochs. One record a line: key and value in hex.
const WRITTEN: &str = include_str!("kafka.hex");

#[test]
fn kafkas_records_survive_a_round_trip() {
    let mut seen = BTreeSet::new();
    for line in WRITTEN.lines() {
        let (key, value) = line.split_once(' ').unwrap();
        let record = StoredRecord { key: bytes(key), value: Some(bytes(value)) };
        let (id, state) = read(&record);
        let state = state.unwrap();
        seen.insert(state.status);
        let again = records::transaction(&id, &state, 2).unwrap();
        assert_eq!(again.key, record.key);
        // Kafka writes topics and partitions in the order of its hash maps.
        assert_eq!(read(&again), read(&record));
        if state.partitions.values().map(BTreeSet::len).sum::<usize>() < 2 {
            assert_eq!(again, record);
        }
    }
    assert_eq!(seen, BTreeSet::from(Status::ALL));
}
