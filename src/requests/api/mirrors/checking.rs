//! Decides which of the batches that a source has sent may be appended, and whether two batches are the same. Pure.
//!
//! A follower trusts its leader. A source is another cluster, and the crc covers neither the offset nor the epoch of a
//! batch. The log checks the crc itself.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use vltava_client::mirrors::state::Point;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::{Batch, BatchHeader, RecordsError, split};

/// The offsets that a source may name. No sum of them overflows.
pub(super) const OFFSETS: Range<Offset> = 0..Offset::MAX / 2;
/// The most that a batch is unpacked to for a comparison.
const UNPACKED_MAX: usize = 64 << 20;

/// The reason why a batch is not appended.
#[derive(Debug)]
pub(super) enum Flaw {
    /// The next answer may be sound.
    ForNow(String),
    /// The source's log has it.
    ForGood(String),
}

/// The first header and the size of the sound batches with which `records` begin; none without a whole batch. The log
/// ends at `at`, and the source's at `source_end`. Error: the first batch has a flaw.
pub(super) fn sound_part(
    records: &[u8],
    mut at: Point,
    source_end: Offset,
) -> Result<Option<(BatchHeader, usize)>, Flaw> {
    let (mut first, mut size) = (None, 0);
    for batch in split(records) {
        let header = batch.map(|batch| *batch.header()).map_err(|it| unreadable(&it, at.offset));
        match header.and_then(|header| check(&header, at, source_end).map(|()| header)) {
            Err(flaw) if first.is_none() => return Err(flaw),
            // Only the first batch may begin before the end.
            Ok(header) if first.is_none() || header.base_offset >= at.offset => {
                first.get_or_insert(header);
                size += header.size_in_bytes();
                let epoch = at.epoch.max(header.partition_leader_epoch);
                at = Point { offset: header.next_offset(), epoch };
            }
            // The next answer begins with it.
            _ => break,
        }
    }
    Ok(first.map(|first| (first, size)))
}

fn unreadable(error: &RecordsError, end: Offset) -> Flaw {
    match error {
        RecordsError::OldMagic(magic) => Flaw::ForGood(format!(
            "The source has records of the old format {magic} from about offset {end} on."
        )),
        _ => Flaw::ForNow(format!("The source's records: {error}")),
    }
}

fn check(header: &BatchHeader, at: Point, source_end: Offset) -> Result<(), Flaw> {
    let (base, epoch) = (header.base_offset, header.partition_leader_epoch);
    if !OFFSETS.contains(&base) || header.last_offset_delta < 0 || header.records_count < 0 {
        let text = format!("A batch behind offset {} has impossible offsets.", at.offset);
        return Err(Flaw::ForGood(text));
    }
    // This includes the stored forms of this cluster. A reference would be served with the records of another topic.
    if header.codec().is_err() {
        return Err(Flaw::ForGood(format!("The batch at {base} has a codec that Kafka lacks.")));
    }
    // The log would forget its earlier epochs, and the followers would cut committed records.
    if (0..at.epoch).contains(&epoch) {
        return Err(Flaw::ForGood(format!(
            "The batch at {base} has the epoch {epoch}, below {} of the records before it.",
            at.epoch
        )));
    }
    // Kafka may send records that were committed after it has noted its high watermark. They follow without a gap.
    if base > at.offset && base >= source_end {
        let text = format!("The source sends offset {base}, but its log ends at {source_end}.");
        return Err(Flaw::ForNow(text));
    }
    Ok(())
}

/// Whether compaction has removed records from batches that were fetched for the offset `end`, or before them.
pub(super) fn has_gaps(records: &[u8], mut end: Offset) -> bool {
    split(records).map_while(Result::ok).any(|batch| {
        let header = batch.header();
        let expected = std::mem::replace(&mut end, behind(header));
        header.base_offset > expected || header.records_count <= header.last_offset_delta
    })
}

/// The offset behind a batch whose header is not checked.
pub(super) fn behind(header: &BatchHeader) -> Offset {
    header.base_offset.saturating_add(Offset::from(header.last_offset_delta) + 1)
}

/// The result of a comparison of two batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Likeness {
    Same,
    Different,
    /// Compaction has left nothing that both have.
    Unknown,
}

/// Whether two batches have the same offsets and the same bytes.
pub(super) fn is_copy(ours: &BatchHeader, theirs: &BatchHeader) -> bool {
    (ours.base_offset, ours.crc) == (theirs.base_offset, theirs.crc)
}

/// Compares two batches. Each cluster compacts by itself, which keeps a batch's offsets and producer, but not its crc.
pub(super) fn likeness(ours: &Batch<'_>, theirs: &Batch<'_>) -> Likeness {
    let (one, other) = (ours.header(), theirs.header());
    if is_copy(one, other) {
        return Likeness::Same;
    }
    if behind(one) <= other.base_offset || behind(other) <= one.base_offset {
        return Likeness::Unknown;
    }
    let lasting = |it: &BatchHeader| {
        (it.base_offset, it.last_offset_delta, it.producer_id, it.producer_epoch, it.is_control())
    };
    let is_untouched =
        |it: &BatchHeader| it.records_count > it.last_offset_delta && !it.has_delete_horizon();
    if lasting(one) != lasting(other) || is_untouched(one) && is_untouched(other) {
        return Likeness::Different;
    }
    let (Ok(ours), Ok(theirs)) = (digests(ours), digests(theirs)) else { return Likeness::Unknown };
    let common: Vec<_> = ours.iter().filter_map(|(at, it)| Some(theirs.get(at)? == it)).collect();
    match (common.is_empty(), common.contains(&false)) {
        (true, _) => Likeness::Unknown,
        (_, true) => Likeness::Different,
        _ => Likeness::Same,
    }
}

/// A hash of each record, by its offset.
fn digests(batch: &Batch<'_>) -> Result<BTreeMap<Offset, u64>, RecordsError> {
    let (payload, mut all) = (batch.payload(UNPACKED_MAX)?, BTreeMap::new());
    for record in payload.records() {
        let (record, mut hasher) = (record?, DefaultHasher::new());
        (record.timestamp, record.key, record.value).hash(&mut hasher);
        record.headers.for_each(|header| (header.key, header.value).hash(&mut hasher));
        all.insert(record.offset, hasher.finish());
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::LeaderEpoch;
    use vltava_protocol::wire::records::BatchBuilder;

    const AT: Point = Point { offset: 10, epoch: 5 };

    fn batch(offset: Offset, epoch: LeaderEpoch) -> Vec<u8> {
        let mut batch = BatchBuilder::new().base_offset(offset).partition_leader_epoch(epoch);
        batch.append(0, None, Some(b"a"));
        batch.build().to_vec()
    }

    /// The number of sound batches, if the source's log ends at 20.
    fn count(batches: &[Vec<u8>]) -> Result<usize, Flaw> {
        let found = sound_part(&batches.concat(), AT, 20)?;
        Ok(found.map_or(0, |(first, size)| size / first.size_in_bytes()))
    }

    #[test]
    fn references_and_encrypted_batches_are_refused() {
        for codec in 5..=7 {
            let mut odd = batch(10, 5);
            odd[BatchHeader::ATTRIBUTES_AT + 1] |= codec;
            assert!(matches!(count(&[odd]), Err(Flaw::ForGood(_))), "codec {codec}");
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
        let with = |theirs: Vec<u8>| likeness(&ours, &Batch::parse(&theirs).unwrap().unwrap());
        assert_eq!(with(compacted(b"a", &[10, 11, 12])), Likeness::Same);
        assert_eq!(with(compacted(b"b", &[11])), Likeness::Different);
        assert_eq!(with(compacted(b"b", &[12])), Likeness::Unknown);
        assert_eq!(with(batch(11, 5)), Likeness::Different);
        assert_eq!(with(batch(13, 5)), Likeness::Unknown);
    }

    #[test]
    fn gaps_are_found_before_between_and_within_batches() {
        let whole = compacted(b"a", &[10, 11, 12]);
        assert!(!has_gaps(&[whole.clone(), batch(13, 5)].concat(), 10));
        assert!(has_gaps(&whole, 9) && has_gaps(&[whole, batch(14, 5)].concat(), 10));
        assert!(has_gaps(&compacted(b"a", &[10, 12]), 10));
    }

    #[test]
    fn epochs_do_not_fall() {
        assert!(matches!(count(&[batch(10, 4)]), Err(Flaw::ForGood(_))));
        assert_eq!(count(&[batch(10, 5), batch(11, -1), batch(12, 7), batch(13, 6)]).unwrap(), 3);
    }

    #[test]
    fn gaps_end_within_the_log_of_the_source() {
        assert_eq!(count(&[batch(19, 5), batch(20, 5), batch(4_000, 5)]).unwrap(), 2);
        assert!(matches!(count(&[batch(4_000, 5)]), Err(Flaw::ForNow(_))));
        assert!(matches!(count(&[batch(Offset::MAX, 5)]), Err(Flaw::ForGood(_))));
    }

    #[test]
    fn sound_batches_before_a_flaw_are_taken() {
        let mut old = batch(11, 5);
        old[BatchHeader::CRC_AT - 1] = 1;
        assert_eq!(count(&[batch(10, 5), old.clone()]).unwrap(), 1);
        assert!(matches!(count(&[old]), Err(Flaw::ForGood(_))));
        assert_eq!(count(&[batch(10, 5), batch(10, 5)]).unwrap(), 1);
        assert_eq!(count(&[batch(10, 5)[..30].to_vec()]).unwrap(), 0);
    }
}
