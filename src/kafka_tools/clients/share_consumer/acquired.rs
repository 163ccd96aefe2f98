//! Records of one partition that were acquired for this member: no other member gets them until they are acknowledged
//! or their lock expires.

use std::ops::ControlFlow;

use super::session::{AcknowledgeType, Range};
use vltava_client::ClientError;
use vltava_client::consumer::Chunk;
use vltava_protocol::types::{NodeId, Offset, TopicIdPartition, TopicPartition};
use vltava_protocol::wire::messages::share_fetch::AcquiredRecords;
use vltava_protocol::wire::records::{BatchHeader, Record};

/// The records of one partition that a share fetch has acquired.
#[derive(Clone, Debug)]
pub(crate) struct Acquired {
    pub(crate) place: TopicPartition,
    pub(super) id: TopicIdPartition,
    /// The node whose share session has acquired the records.
    pub(super) node: NodeId,
    /// All records of the batches, acquired or not.
    pub(super) chunk: Chunk,
    /// The acquired ranges of offsets, in order.
    pub(super) ranges: Vec<AcquiredRecords>,
}

impl Acquired {
    /// Calls `visit` with each acquired record, its batch header and its delivery count, until
    /// `visit` breaks. Returns the offset after the last record that `visit` accepted.
    pub(crate) fn records(
        &self,
        mut visit: impl FnMut(&BatchHeader, &Record<'_>, i16) -> ControlFlow<()>,
    ) -> Result<Offset, ClientError> {
        self.chunk.records(|header, record| match self.range_of(record.offset) {
            Some(range) => visit(header, record, range.delivery_count),
            None => ControlFlow::Continue(()),
        })
    }

    fn range_of(&self, offset: Offset) -> Option<&AcquiredRecords> {
        let index = self.ranges.partition_point(|range| range.last_offset < offset);
        self.ranges.get(index).filter(|range| range.first_offset <= offset)
    }

    /// Returns the first and the last offset of each run of acquired offsets that have no record.
    pub(super) fn gaps(&self) -> Result<Vec<(Offset, Offset)>, ClientError> {
        let filled = self.chunk.filled()?;
        let mut gaps = Vec::new();
        for range in &self.ranges {
            let mut next = range.first_offset;
            let within = filled
                .iter()
                .filter(|(first, last)| *last >= range.first_offset && *first <= range.last_offset);
            for (first, last) in within {
                if *first > next {
                    gaps.push((next, first - 1));
                }
                next = last.saturating_add(1);
            }
            if next <= range.last_offset {
                gaps.push((next, range.last_offset));
            }
        }
        Ok(gaps)
    }

    /// Whether `range` renews the lock of the first of these records.
    pub(super) fn is_renewed_by(&self, range: &Range) -> bool {
        let first = self.ranges.first().map(|first| first.first_offset);
        range.kind == AcknowledgeType::Renew
            && first.is_some_and(|first| (range.first..=range.last).contains(&first))
    }

    /// A copy that holds only the record at `offset`.
    pub(super) fn only(&self, offset: Offset) -> Option<Self> {
        let range = self.range_of(offset)?;
        let range = AcquiredRecords { first_offset: offset, last_offset: offset, ..range.clone() };
        Some(Self { ranges: vec![range], ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use vltava_protocol::types::Uuid;
    use vltava_protocol::wire::records::BatchBuilder;

    #[test]
    fn acquired_records_and_the_gaps_between_them() {
        let batch = |offset| {
            let mut builder = BatchBuilder::new().base_offset(offset);
            (0..3).for_each(|_| builder.append(1, None, Some(b"v")));
            builder.build()
        };
        // There are no records from 3 to 5.
        let bytes = Bytes::from([batch(0), batch(6)].concat());
        let range = |first_offset, last_offset, delivery_count| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
            ..Default::default()
        };
        let place = TopicPartition::new("t", 0);
        let acquired = Acquired {
            place: place.clone(),
            id: TopicIdPartition { topic_id: Uuid::ONE, partition: 0 },
            node: 1,
            chunk: Chunk::new(place, 1, bytes),
            ranges: vec![range(1, 1, 1), range(2, 7, 3), range(9, 9, 1)],
        };
        let seen = |acquired: &Acquired| {
            let mut seen = Vec::new();
            let outcome = acquired.records(|_, record, deliveries| {
                seen.push((record.offset, deliveries));
                ControlFlow::Continue(())
            });
            outcome.expect("they are records");
            seen
        };
        assert_eq!(seen(&acquired), [(1, 1), (2, 3), (6, 3), (7, 3)]);
        assert_eq!(acquired.gaps().ok(), Some(vec![(3, 5), (9, 9)]));
        assert_eq!(seen(&acquired.only(7).expect("it is acquired")), [(7, 3)]);
        assert!(acquired.only(8).is_none());
    }
}
