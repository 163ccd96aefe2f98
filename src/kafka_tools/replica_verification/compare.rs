//! Compares the batches of a partition's replicas by their offsets and checksums.

use std::collections::BTreeMap;

use bytes::Bytes;

use vltava_protocol::types::{NodeId, Offset, TopicPartition};
use vltava_protocol::wire::records::{BatchHeader, split};

/// The response of one replica.
#[derive(Clone, Debug)]
pub(super) struct Copy {
    /// The replica's high watermark; −1 if it did not answer.
    pub(super) high_watermark: Offset,
    pub(super) bytes: Bytes,
}

impl Default for Copy {
    fn default() -> Self {
        Self { high_watermark: -1, bytes: Bytes::new() }
    }
}

/// The reason why the comparison ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CompareError {
    /// The replicas have different offsets; the error is already printed.
    Reported,
    /// The response is not made of valid batches.
    Unreadable(String),
}

/// Compares the replicas of a partition from `position` up to the high watermark, and passes each
/// difference to `report`. Returns the offset up to which all replicas were compared.
///
/// `copies` has what each broker has returned for a fetch at `position`: its high watermark and its
/// batches. Batches with different offsets end the comparison with an error, because the later ones
/// cannot be paired any more.
pub(super) fn compare(
    topic_partition: &TopicPartition,
    position: Offset,
    copies: &BTreeMap<NodeId, Copy>,
    mut report: impl FnMut(String),
) -> Result<Offset, CompareError> {
    let mut readers: Vec<_> = copies
        .iter()
        .map(|(&node, copy)| (node, copy.high_watermark, split(&copy.bytes)))
        .collect();

    let mut next = position;
    loop {
        // Each round compares the next batch of each replica. If a replica has no further committed
        // batch, stop without advancing, so that the next fetch starts at `next` again.
        let mut first: Option<(NodeId, BatchHeader)> = None;
        let mut is_in_all = true;
        for (node, high_watermark, batches) in &mut readers {
            let header = match batches.next() {
                None => {
                    is_in_all = false;
                    continue;
                }
                Some(Ok(batch)) => *batch.header(),
                Some(Err(_)) => {
                    return Err(CompareError::Unreadable(format!(
                        "The batch at offset {next} of {topic_partition} on broker {node} cannot be read"
                    )));
                }
            };

            // Replicas may differ in records that are not committed.
            if header.last_offset() >= *high_watermark {
                is_in_all = false;
                continue;
            }

            // The first replica's batch is what the others must match.
            let Some((first_id, expected)) = first else {
                first = Some((*node, header));
                continue;
            };
            let expected_offset = expected.last_offset();
            let offset = header.last_offset();
            if offset != expected_offset {
                report(format!(
                    "partition {topic_partition}: replica {first_id}'s offset {expected_offset} doesn't match \
                     replica {node}'s offset {offset}"
                ));
                return Err(CompareError::Reported);
            }

            // Report a checksum mismatch and continue: the offsets agree, so later batches can
            // still be compared.
            let expected_crc = expected.crc;
            let crc = header.crc;
            if crc != expected_crc {
                report(format!(
                    "partition {topic_partition} has unmatched checksum at offset {offset}; replica {first_id}'s \
                     checksum {expected_crc}; replica {node}'s checksum {crc}"
                ));
            }
        }

        match first {
            Some((_, header)) if is_in_all => next = header.next_offset(),
            _ => return Ok(next),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::records::BatchBuilder;

    fn batch(offset: Offset, value: &[u8]) -> Vec<u8> {
        let mut builder = BatchBuilder::new().base_offset(offset);
        builder.append(0, None, Some(value));
        builder.build().to_vec()
    }

    fn copies(batches: [&[Vec<u8>]; 2], high_watermark: Offset) -> BTreeMap<NodeId, Copy> {
        let copy = |batches: &[Vec<u8>]| Copy { high_watermark, bytes: batches.concat().into() };
        let [one, other] = batches;
        BTreeMap::from([(1, copy(one)), (2, copy(other))])
    }

    fn outcome(copies: &BTreeMap<NodeId, Copy>) -> (Result<Offset, CompareError>, Vec<String>) {
        let mut told = Vec::new();
        let outcome = compare(&TopicPartition::new("t", 3), 0, copies, |line| told.push(line));
        (outcome, told)
    }

    #[test]
    fn replicas_are_compared_up_to_the_shortest_and_the_high_watermark() {
        let one = batch(0, b"a");
        let two = batch(1, b"b");
        let both = [one.clone(), two.clone()];
        assert_eq!(outcome(&copies([&both, &both], 2)), (Ok(2), vec![]));
        assert_eq!(outcome(&copies([&both, &both], 1)), (Ok(1), vec![]));
        assert_eq!(outcome(&copies([&both, &[one]], 2)), (Ok(1), vec![]));
        assert_eq!(outcome(&copies([&both, &[]], 2)), (Ok(0), vec![]));
    }

    #[test]
    fn differing_checksums_and_offsets_are_reported() {
        let (told, lines) = outcome(&copies([&[batch(0, b"a")], &[batch(0, b"b")]], 1));
        assert_eq!(told, Ok(1));
        assert!(
            lines
                .concat()
                .starts_with("partition t-3 has unmatched checksum at offset 0; replica 1's")
        );
        let (told, lines) = outcome(&copies([&[batch(0, b"a")], &[batch(1, b"a")]], 9));
        assert_eq!(told, Err(CompareError::Reported));
        assert_eq!(
            lines.concat(),
            "partition t-3: replica 1's offset 0 doesn't match replica 2's offset 1"
        );
    }
}
