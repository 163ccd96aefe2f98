//! Fuzzes the JSON of our private messages and notes: what a node has read and written again, the next one can read.

use vltava_protocol::comparison::{Answer, Question, Subject};
use vltava_protocol::json::decode;
use vltava_protocol::json_types::decode_as_each;

pub(super) fn corpus() -> Vec<Vec<u8>> {
    let samples = include_str!("../../golden/json.txt").lines();
    samples.map(|line| line.split_once(' ').expect("a name comes first").1.into()).collect()
}

/// Reads the input as each type. A note may lack its checksum, so that hides no field.
pub(super) fn run(input: &[u8]) {
    for (at, (name, written)) in decode_as_each(input).into_iter().enumerate() {
        if let Ok(json) = &written {
            assert_eq!(decode_as_each(json.as_bytes())[at].1, written, "{name}");
        }
    }
    if let Ok(Question { subject: Subject::Digest(scope), .. }) = decode(input) {
        assert!(scope.part_len() > 0);
    }
    if let Ok(Answer::Different(difference)) = decode(input) {
        assert!(!difference.to_string().is_empty());
    }
}
