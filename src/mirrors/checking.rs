//! Decides which of the batches that a source has sent may be appended, and whether two batches are the same. Pure.
//!
//! A follower trusts its leader, but a source is another cluster, and the CRC covers neither the offset nor the epoch
//! of a batch. The log checks the CRC itself.
//!
//! A topic can *mask* fields: readers without the right to them, which may include a mirror, get
//! records in which these fields are hidden. So a true copy can differ from its original.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use vltava_protocol::extensions::header::{MASKED, is_masked};
use vltava_protocol::mirrors::state::Point;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::{Batch, BatchHeader, RecordsError, split};

/// The range of offsets that is accepted from a source. No sum of two of them overflows.
pub(super) const OFFSETS: Range<Offset> = 0..Offset::MAX / 2;
/// The largest decompressed size of a batch for a comparison.
const UNPACKED_MAX: usize = 64 << 20;

/// The reason why a batch is not appended.
#[derive(Debug)]
pub(super) enum Flaw {
    /// Transient: the next response may be valid.
    Transient(String),
    /// Permanent: the defect is in the source's log.
    Permanent(String),
}

/// Validates the batches at the start of `records`, which a source has sent. Returns the header of
/// the first batch and the size in bytes of all valid ones, or `None` if there is no whole batch.
///
/// The local log ends at `log_end`, and the source's at `source_end`. Fails only if the first batch
/// is invalid.
pub(super) fn valid_prefix(
    records: &[u8],
    mut log_end: Point,
    source_end: Offset,
) -> Result<Option<(BatchHeader, usize)>, Flaw> {
    let mut first = None;
    let mut size = 0;
    for batch in split(records) {
        let checked = match batch {
            Ok(batch) => check(batch.header(), log_end, source_end).map(|()| *batch.header()),
            Err(error) => Err(unreadable(&error, log_end.offset)),
        };
        match checked {
            Err(flaw) if first.is_none() => return Err(flaw),
            // Only the first batch may begin before the local log's end.
            Ok(header) if first.is_none() || header.base_offset >= log_end.offset => {
                first.get_or_insert(header);
                size += header.size_in_bytes();
                let epoch = log_end.epoch.max(header.partition_leader_epoch);
                log_end = Point { offset: header.next_offset(), epoch };
            }
            // Stops at an unacceptable batch. The next fetch response begins with it, and it is handled then.
            _ => break,
        }
    }
    Ok(first.map(|first| (first, size)))
}

fn unreadable(error: &RecordsError, end: Offset) -> Flaw {
    match error {
        RecordsError::OldMagic(magic) => Flaw::Permanent(format!(
            "The source has records of the old format {magic} from about offset {end} on."
        )),
        _ => Flaw::Transient(format!("Invalid records from the source: {error}")),
    }
}

/// Checks that a batch may follow the local log, which ends at `log_end`. `source_end` is the
/// source's high watermark.
fn check(header: &BatchHeader, log_end: Point, source_end: Offset) -> Result<(), Flaw> {
    let base = header.base_offset;
    let epoch = header.partition_leader_epoch;
    if !OFFSETS.contains(&base) || header.last_offset_delta < 0 || header.records_count < 0 {
        let text = format!("A batch after offset {} has invalid offsets.", log_end.offset);
        return Err(Flaw::Permanent(text));
    }

    // An unknown codec also marks Vltava's internal batch formats, such as the batch of a diskless
    // topic that only refers to records in the object store. If such a reference were copied,
    // consumers would be served another topic's records.
    if header.codec().is_err() {
        return Err(Flaw::Permanent(format!("The batch at {base} has a codec that Kafka lacks.")));
    }

    // A lower epoch would make the log forget its earlier epochs, and the followers would truncate committed records.
    if (0..log_end.epoch).contains(&epoch) {
        return Err(Flaw::Permanent(format!(
            "The batch at {base} has the epoch {epoch}, below {} of the records before it.",
            log_end.epoch
        )));
    }

    // Kafka may send records beyond the high watermark that its response reports, so those are
    // accepted if they continue the log. It never sends them after a gap in the offsets.
    if base > log_end.offset && base >= source_end {
        let text = format!("The source sent offset {base}, but its log ends at {source_end}.");
        return Err(Flaw::Transient(text));
    }
    Ok(())
}

/// The offset after a batch whose header is not validated yet.
pub(super) fn offset_after(header: &BatchHeader) -> Offset {
    header.base_offset.saturating_add(Offset::from(header.last_offset_delta) + 1)
}

/// The result of a comparison of two batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchComparison {
    Same,
    Different,
    /// Compaction has left no record that both batches have, or they are too large to unpack.
    Unknown,
}

/// Whether two batches have the same offsets and the same bytes.
pub(super) fn is_copy(ours: &BatchHeader, theirs: &BatchHeader) -> bool {
    (ours.base_offset, ours.crc) == (theirs.base_offset, theirs.crc)
}

/// Decides whether two batches are copies of each other.
///
/// Each cluster compacts by itself, which keeps a batch's offsets and producer, but not its CRC. So
/// batches with different CRCs are compared record by record. A masked record counts as the same as
/// its original. `has_masks` says whether the topic masks any fields.
pub(super) fn compare_batches(
    ours: &Batch<'_>,
    theirs: &Batch<'_>,
    has_masks: bool,
) -> BatchComparison {
    let our_header = ours.header();
    let their_header = theirs.header();
    if is_copy(our_header, their_header) {
        return BatchComparison::Same;
    }
    let are_disjoint = offset_after(our_header) <= their_header.base_offset
        || offset_after(their_header) <= our_header.base_offset;
    if are_disjoint {
        return BatchComparison::Unknown;
    }
    if fields_kept_by_compaction(our_header) != fields_kept_by_compaction(their_header) {
        return BatchComparison::Different;
    }

    // Only compaction or masking can make the CRCs of two copies differ. A masked record has no hash
    // of its value, and a batch that is too large to unpack may contain masked records.
    let our_digests = digests(ours);
    let their_digests = digests(theirs);
    let may_be_masked = [&our_digests, &their_digests].into_iter().any(|side| match side {
        Ok(digests) => digests.values().any(|digest| digest.value.is_none()),
        Err(error) => has_masks && matches!(error, RecordsError::TooMuch(_)),
    });
    if is_uncompacted(our_header) && is_uncompacted(their_header) && !may_be_masked {
        return BatchComparison::Different;
    }

    // Compare the records that both batches still have.
    let (Ok(ours), Ok(theirs)) = (our_digests, their_digests) else {
        return BatchComparison::Unknown;
    };
    let matches: Vec<bool> = ours
        .iter()
        .filter_map(|(offset, digest)| Some(theirs.get(offset)?.matches(digest)))
        .collect();
    if matches.is_empty() {
        BatchComparison::Unknown
    } else if matches.contains(&false) {
        BatchComparison::Different
    } else {
        BatchComparison::Same
    }
}

fn fields_kept_by_compaction(header: &BatchHeader) -> impl PartialEq {
    (
        header.base_offset,
        header.last_offset_delta,
        header.producer_id,
        header.producer_epoch,
        header.is_control(),
    )
}

/// Whether a batch still has a record at each offset, and was not marked by the cleaner.
fn is_uncompacted(header: &BatchHeader) -> bool {
    header.records_count > header.last_offset_delta && !header.has_delete_horizon()
}

/// The hashes of one record.
struct Digest {
    timestamp: i64,
    /// The hash of the key and the producer's headers; none if a mask has changed these too.
    rest: Option<u64>,
    /// The hash that also covers the value; none for a masked record.
    value: Option<u64>,
}

impl Digest {
    /// Whether two records are equal in all that neither has had masked.
    fn matches(&self, other: &Self) -> bool {
        let both = [self.rest.zip(other.rest), self.value.zip(other.value)];
        self.timestamp == other.timestamp
            && both.into_iter().flatten().all(|(ours, theirs)| ours == theirs)
    }
}

/// The hashes of each record, by its offset.
fn digests(batch: &Batch<'_>) -> Result<BTreeMap<Offset, Digest>, RecordsError> {
    let payload = batch.payload(UNPACKED_MAX)?;
    let mut digests = BTreeMap::new();
    for record in payload.records() {
        let record = record?;
        let mut hasher = DefaultHasher::new();
        record.key.hash(&mut hasher);
        for header in record.headers.filter(|header| header.key != MASKED.as_bytes()) {
            (header.key, header.value).hash(&mut hasher);
        }

        let mut marks = record
            .headers
            .filter(|header| header.key == MASKED.as_bytes())
            .filter_map(|header| header.value);
        let rest = marks.all(|mark| !mark.starts_with(b"record")).then(|| hasher.finish());

        record.value.hash(&mut hasher);
        let value = (!is_masked(&record)).then(|| hasher.finish());
        digests.insert(record.offset, Digest { timestamp: record.timestamp, rest, value });
    }
    Ok(digests)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::LeaderEpoch;
    use vltava_protocol::wire::records::{BatchBuilder, RecordHeader};
    use vltava_replicas::tombstones::end_of_gaps;

    const AT: Point = Point { offset: 10, epoch: 5 };

    fn batch(offset: Offset, epoch: LeaderEpoch) -> Vec<u8> {
        let mut batch = BatchBuilder::new().base_offset(offset).partition_leader_epoch(epoch);
        batch.append(0, None, Some(b"a"));
        batch.build().to_vec()
    }

    /// The number of valid batches, if the source's log ends at 20.
    fn count(batches: &[Vec<u8>]) -> Result<usize, Flaw> {
        let found = valid_prefix(&batches.concat(), AT, 20)?;
        Ok(found.map_or(0, |(first, size)| size / first.size_in_bytes()))
    }

    #[test]
    fn references_and_encrypted_batches_are_refused() {
        for codec in 5..=7 {
            let mut odd = batch(10, 5);
            odd[BatchHeader::ATTRIBUTES_AT + 1] |= codec;
            assert!(matches!(count(&[odd]), Err(Flaw::Permanent(_))), "codec {codec}");
        }
    }

    /// A batch of the offsets 10 to 12, of which compaction has left `kept`.
    fn compacted(value: &[u8], kept: &[Offset]) -> Vec<u8> {
        let mut whole = BatchBuilder::new().base_offset(10);
        (0..3).for_each(|time| whole.append(time, Some(b"k"), Some(value)));
        let whole = whole.build();
        let whole = Batch::parse(&whole).unwrap().unwrap();
        let codec = whole.header().codec().unwrap();
        let mut rest = BatchBuilder::like(whole.header(), codec.into()).last_offset(12);
        for record in whole.payload(usize::MAX).unwrap().records().map(Result::unwrap) {
            if kept.contains(&record.offset) {
                rest.append_record(&record);
            }
        }
        rest.build().to_vec()
    }

    #[test]
    fn compacted_batches_are_compared_by_their_common_records() {
        let ours = compacted(b"a", &[10, 11]);
        let ours = Batch::parse(&ours).unwrap().unwrap();
        let with = |theirs: Vec<u8>| {
            compare_batches(&ours, &Batch::parse(&theirs).unwrap().unwrap(), false)
        };
        assert_eq!(with(compacted(b"a", &[10, 11, 12])), BatchComparison::Same);
        assert_eq!(with(compacted(b"b", &[11])), BatchComparison::Different);
        assert_eq!(with(compacted(b"b", &[12])), BatchComparison::Unknown);
        assert_eq!(with(batch(11, 5)), BatchComparison::Different);
        assert_eq!(with(batch(13, 5)), BatchComparison::Unknown);
    }

    #[test]
    fn a_masked_batch_is_the_same_as_its_original() {
        let ours = compacted(b"a", &[10, 11, 12]);
        let ours = Batch::parse(&ours).unwrap().unwrap();
        let masked = |key: &[u8]| {
            let mark = RecordHeader { key: MASKED.as_bytes(), value: None };
            let mut theirs = BatchBuilder::new().base_offset(10);
            for time in 0..3 {
                theirs.append_with_headers(time, Some(key), Some(b""), [mark].into_iter());
            }
            compare_batches(&ours, &Batch::parse(&theirs.build()).unwrap().unwrap(), false)
        };
        assert_eq!(masked(b"k"), BatchComparison::Same);
        assert_eq!(masked(b"other"), BatchComparison::Different);
    }

    #[test]
    fn gaps_are_found_before_between_and_within_batches() {
        let whole = compacted(b"a", &[10, 11, 12]);
        assert_eq!(end_of_gaps(&[whole.clone(), batch(13, 5)].concat(), 10), None);
        assert_eq!(end_of_gaps(&whole, 9), Some(10));
        assert_eq!(end_of_gaps(&[whole, batch(14, 5)].concat(), 10), Some(14));
        assert_eq!(end_of_gaps(&compacted(b"a", &[10, 12]), 10), Some(13));
    }

    #[test]
    fn epochs_do_not_decrease() {
        assert!(matches!(count(&[batch(10, 4)]), Err(Flaw::Permanent(_))));
        assert_eq!(count(&[batch(10, 5), batch(11, -1), batch(12, 7), batch(13, 6)]).unwrap(), 3);
    }

    #[test]
    fn gaps_end_within_the_log_of_the_source() {
        assert_eq!(count(&[batch(19, 5), batch(20, 5), batch(4_000, 5)]).unwrap(), 2);
        assert!(matches!(count(&[batch(4_000, 5)]), Err(Flaw::Transient(_))));
        assert!(matches!(count(&[batch(Offset::MAX, 5)]), Err(Flaw::Permanent(_))));
    }

    #[test]
    fn valid_batches_before_an_invalid_one_are_accepted() {
        let mut old = batch(11, 5);
        old[BatchHeader::CRC_AT - 1] = 1;
        assert_eq!(count(&[batch(10, 5), old.clone()]).unwrap(), 1);
        assert!(matches!(count(&[old]), Err(Flaw::Permanent(_))));
        assert_eq!(count(&[batch(10, 5), batch(10, 5)]).unwrap(), 1);
        assert_eq!(count(&[batch(10, 5)[..30].to_vec()]).unwrap(), 0);
    }
}
