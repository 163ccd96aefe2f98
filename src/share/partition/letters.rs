//! The records of a dead-letter queue (KIP-1191). Pure.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;

use super::dependencies::{DeadLetterRange, DeadLetters};
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{BatchBuilder, RecordHeader};

/// An upper bound for the lengths, offsets and times of one record and its headers, in bytes.
const OVERHEAD: usize = 100;

/// The key and the value of a record that goes to the dead-letter queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Original {
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// The headers without which the key or the value would be misread.
    pub headers: Vec<(&'static str, Bytes)>,
}

impl Original {
    fn len(&self) -> usize {
        // Each header also has two lengths, of six bytes at most.
        let headers = self.headers.iter().map(|(name, value)| 6 + name.len() + value.len());
        [&self.key, &self.value].into_iter().flatten().map(Bytes::len).chain(headers).sum()
    }
}

impl DeadLetters {
    /// The headers of the dead letter for the first of `records`, in Kafka's order.
    fn headers(&self, records: &DeadLetterRange) -> [(&'static str, String); 6] {
        [
            ("__dlq.errors.topic", self.name.topic.clone()),
            ("__dlq.errors.partition", self.name.partition.to_string()),
            ("__dlq.errors.offset", records.first.to_string()),
            ("__dlq.errors.group", self.group.to_string()),
            ("__dlq.errors.delivery.count", records.deliveries.to_string()),
            ("__dlq.errors.message", records.why.to_owned()),
        ]
    }

    /// Builds a batch with the dead letters of the records at `offsets`, as many as fit into
    /// `bytes_max`, but at least one. Also returns the offset at which the next batch starts.
    ///
    /// A dead letter has its record's key and value if `originals` has them.
    pub(crate) fn batch(
        &self,
        offsets: RangeInclusive<Offset>,
        originals: &BTreeMap<Offset, Original>,
        now: Millis,
        bytes_max: usize,
    ) -> (Bytes, Offset) {
        let (from, last) = offsets.into_inner();
        let mut batch = BatchBuilder::new();
        let mut next = from;
        // Each turn of the loop handles only the first record of the range.
        while let Some(range) = self.first_range_from(next).filter(|range| range.first <= last) {
            let own_headers = self.headers(&range);
            let headers_len: usize =
                own_headers.iter().map(|(name, text)| name.len() + text.len()).sum();
            // As in Kafka, a dead letter that would be too large for the queue has only its headers.
            let original = originals
                .get(&range.first)
                .filter(|original| OVERHEAD + headers_len + original.len() <= bytes_max);
            let size = OVERHEAD + headers_len + original.map_or(0, Original::len);
            if !batch.is_empty() && batch.uncompressed_size() + size > bytes_max {
                return (batch.build(), range.first);
            }

            let key = original.and_then(|original| original.key.as_deref());
            let value = original.and_then(|original| original.value.as_deref());
            let headers = own_headers.iter().map(|(name, text)| RecordHeader {
                key: name.as_bytes(),
                value: Some(text.as_bytes()),
            });
            let original_headers = original
                .into_iter()
                .flat_map(|original| &original.headers)
                .map(|(name, bytes)| RecordHeader { key: name.as_bytes(), value: Some(bytes) });
            let headers: Vec<_> = headers.chain(original_headers).collect();
            batch.append_with_headers(now, key, value, headers.into_iter());
            next = range.first + 1;
        }
        (batch.build(), last + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::{TopicIdPartition, TopicPartition, Uuid};
    use vltava_protocol::wire::records::split;

    #[test]
    fn a_dead_letter_names_its_records_origin_and_the_reason() {
        let why = "Offset rejected by client.";
        let some = |first, last, deliveries| DeadLetterRange { first, last, deliveries, why };
        let letters = DeadLetters {
            group: "packers".into(),
            name: TopicPartition::new("orders", 3),
            id: TopicIdPartition { topic_id: Uuid::ONE, partition: 3 },
            given_up: vec![some(7, 8, 5), some(12, 12, 1)],
        };
        let original = Original {
            key: Some(Bytes::from("k")),
            value: Some(Bytes::from("v")),
            headers: Vec::new(),
        };
        let large =
            Original { key: None, value: Some(Bytes::from(vec![b'v'; 700])), headers: Vec::new() };
        let originals = BTreeMap::from([(8, original), (12, large)]);
        let mut found = Vec::new();
        let mut next = 0;
        let mut batches = 0;
        while letters.first_range_from(next).is_some() {
            let (batch, behind) = letters.batch(next..=20, &originals, 1_000, 700);
            let batch = split(&batch).next().expect("a batch").expect("a sound one");
            let mut records = batch.stream(1 << 20).expect("records");
            while let Some(record) = records.next_record().expect("a sound record") {
                let texts = record.headers.map(|header| {
                    String::from_utf8_lossy(header.value.expect("a value")).into_owned()
                });
                let value = record.value.map(<[u8]>::to_vec);
                found.push((value, texts.collect::<Vec<_>>().join("/")));
            }
            next = behind;
            batches += 1;
        }
        let text = |offset, deliveries| format!("orders/3/{offset}/packers/{deliveries}/{why}");
        let expected =
            vec![(None, text(7, 5)), (Some(b"v".to_vec()), text(8, 5)), (None, text(12, 1))];
        assert_eq!((found, batches), (expected, 2));
    }
}
