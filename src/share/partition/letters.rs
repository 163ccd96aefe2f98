//! The records of a dead-letter queue (KIP-1191). Pure.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;

use super::dependencies::{DeadLetterRange, DeadLetters};
use vltava_metadata::masks::LETTER_PSEUDONYMS;
use vltava_protocol::extensions::header::MASKED;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{BatchBuilder, CopiedHeaders, Record, RecordHeader};

/// An upper bound for the lengths, offsets and times of one record and its headers, in bytes.
const OVERHEAD: usize = 100;

/// Tells readers that a dead letter lacks its value, although its record is no tombstone.
const UNMASKABLE: RecordHeader<'static> =
    RecordHeader { key: MASKED.as_bytes(), value: Some(b"value") };

/// The key, the value and the headers of a record that goes to the dead-letter queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Original {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// The record's own headers.
    pub headers: CopiedHeaders,
    /// Whether nothing is copied, because the record cannot be masked.
    pub is_unmaskable: bool,
    /// The list of what the mask has replaced by pseudonyms.
    pub pseudonyms: String,
}

impl Original {
    /// Copies all of `record`.
    pub(crate) fn from_record(record: &Record<'_>) -> Self {
        Self {
            key: record.key.map(Bytes::copy_from_slice),
            value: record.value.map(Bytes::copy_from_slice),
            headers: record.headers.to_copy(),
            ..Self::default()
        }
    }

    fn len(&self) -> usize {
        let content: usize = [&self.key, &self.value].into_iter().flatten().map(Bytes::len).sum();
        let mark = if self.is_unmaskable { MASKED.len() + "value".len() } else { 0 };
        let note =
            self.pseudonyms_header().map_or(0, |header| header.key.len() + self.pseudonyms.len());
        content + self.headers.size_in_bytes() + mark + note
    }

    /// The headers that the record's dead letter gets besides the broker's.
    fn headers(&self) -> impl Iterator<Item = RecordHeader<'_>> {
        let copied =
            self.headers.headers().filter(|header| header.key != LETTER_PSEUDONYMS.as_bytes());
        copied.chain(self.is_unmaskable.then_some(UNMASKABLE)).chain(self.pseudonyms_header())
    }

    /// The header that keeps a later mask from replacing the pseudonyms once more.
    fn pseudonyms_header(&self) -> Option<RecordHeader<'_>> {
        let value = Some(self.pseudonyms.as_bytes());
        (!self.pseudonyms.is_empty())
            .then_some(RecordHeader { key: LETTER_PSEUDONYMS.as_bytes(), value })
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
    /// A dead letter has its record's key, value and headers if `originals` has them.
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
            // As in Kafka, a dead letter that would be too large for the queue has only the broker's headers.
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
            // A producer must not be able to say where a dead letter has come from.
            let original_headers = original
                .into_iter()
                .flat_map(Original::headers)
                .filter(|header| own_headers.iter().all(|(name, _)| name.as_bytes() != header.key));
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

    const WHY: &str = "Offset rejected by client.";

    fn letters() -> DeadLetters {
        let some = |first, last, deliveries| DeadLetterRange { first, last, deliveries, why: WHY };
        DeadLetters {
            group: "packers".into(),
            name: TopicPartition::new("orders", 3),
            id: TopicIdPartition { topic_id: Uuid::ONE, partition: 3 },
            given_up: vec![some(7, 8, 5), some(12, 12, 1)],
        }
    }

    /// Copies the first record of a batch.
    fn first_record(batch: &[u8]) -> Original {
        let batch = split(batch).next().expect("a batch").expect("a sound one");
        let mut records = batch.stream(1 << 20).expect("records");
        Original::from_record(&records.next_record().expect("a sound record").expect("a record"))
    }

    #[test]
    fn a_dead_letter_has_its_records_headers_except_those_with_the_brokers_names() {
        let header = |key: &'static str, value: Option<&'static str>| RecordHeader {
            key: key.as_bytes(),
            value: value.map(str::as_bytes),
        };
        let kept = [header("trace", Some("1")), header("empty", None), header("trace", Some("2"))];
        let sent = [kept[0], header("__dlq.errors.topic", Some("elsewhere")), kept[1], kept[2]];
        let mut batch = BatchBuilder::new();
        batch.append_with_headers(0, None, Some(b"v"), sent.into_iter());
        let originals = BTreeMap::from([(7, first_record(&batch.build()))]);

        let letter = first_record(&letters().batch(7..=7, &originals, 0, 1_000).0);
        let headers: Vec<_> = letter.headers().collect();
        assert_eq!(headers[0], header("__dlq.errors.topic", Some("orders")));
        assert_eq!(headers[6..], kept);
    }

    #[test]
    fn only_the_broker_says_what_is_a_pseudonym() {
        let claim = RecordHeader { key: LETTER_PSEUDONYMS.as_bytes(), value: Some(b"PII") };
        let mut batch = BatchBuilder::new();
        batch.append_with_headers(0, None, Some(b"v"), [claim].into_iter());
        let original = Original { pseudonyms: "ID".to_owned(), ..first_record(&batch.build()) };

        let (batch, _) = letters().batch(7..=7, &BTreeMap::from([(7, original)]), 0, 1_000);
        let letter = first_record(&batch);
        let claims = letter.headers.headers().filter(|header| header.key == claim.key);
        assert_eq!(Vec::from_iter(claims), [RecordHeader { value: Some(b"ID"), ..claim }]);
    }

    #[test]
    fn a_dead_letter_names_its_records_origin_and_the_reason() {
        let letters = letters();
        let original = Original {
            key: Some(Bytes::from("k")),
            value: Some(Bytes::from("v")),
            ..Original::default()
        };
        let large = Original { value: Some(Bytes::from(vec![b'v'; 700])), ..Original::default() };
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
        let text = |offset, deliveries| format!("orders/3/{offset}/packers/{deliveries}/{WHY}");
        let expected =
            vec![(None, text(7, 5)), (Some(b"v".to_vec()), text(8, 5)), (None, text(12, 1))];
        assert_eq!((found, batches), (expected, 2));
    }
}
