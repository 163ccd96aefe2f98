//! Fuzzes the JSON of our private messages and notes: what a node has read and written again, the next one can read.

use serde::Serialize;
use serde::de::DeserializeOwned;
use vltava_protocol::problems::Problem;
use vltava_protocol::undo::{decode, encode};
use vltava_protocol::{comparison, tables, undo, usage};

pub(super) fn corpus() -> Vec<Vec<u8>> {
    let samples = [encode(&undo::Holdings::default()), encode(&undo::Source::default())];
    samples.map(String::into_bytes).into()
}

fn read<T: Serialize + DeserializeOwned>(input: &[u8]) -> Option<T> {
    let value: T = decode(input)?;
    let written = encode(&value);
    let again: T = decode(&written).expect("what was written can be read");
    assert_eq!(encode(&again), written);
    Some(value)
}

/// Reads the input as each type that is sent or stored.
pub(super) fn run(input: &[u8]) {
    read::<undo::Act>(input);
    read::<undo::Account>(input);
    read::<undo::Holdings>(input);
    read::<undo::LostOffsets>(input);
    read::<undo::Note>(input);
    read::<undo::Restoring>(input);
    read::<undo::Source>(input);
    read::<tables::Entry>(input);
    read::<[Option<tables::Entry>; 2]>(input);
    read::<Vec<tables::Status>>(input);
    read::<usage::Question>(input);
    read::<usage::Report>(input);
    read::<Vec<Problem>>(input);
    let subject = read::<comparison::Question>(input).map(|question| question.subject);
    if let Some(comparison::Subject::Digest(scope)) = subject {
        assert!(scope.part_len() > 0);
    }
    if let Some(comparison::Answer::Different(difference)) = read(input) {
        assert!(!difference.to_string().is_empty());
    }
}
