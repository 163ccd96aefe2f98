//! Reads the metadata and the batches of a partition's remote segments from the store of tiered
//! storage. Successive leaders may have uploaded the same offsets, so segments can overlap. In a
//! [`Plan`], a *copy* is a remote segment, and a *part* is the range of offsets that is taken from it.

use std::ops::Range;

use bytes::Bytes;

use super::plan::{Epochs, Facts, Plan};
use vltava_log::checkpoint;
use vltava_log::copy::check_batches;
use vltava_objects::archive::{Archive, Error, IndexKind, Listed, SegmentKey};
use vltava_protocol::types::{Millis, Offset, TopicId, TopicPartition};
use vltava_protocol::wire::records::{Batch, BatchBuilder, BatchHeader, RecordsError, split};

/// The bytes of one read, unless a batch is larger.
const READ_BYTES: usize = 1 << 20;
/// The most bytes to which a batch is decompressed.
const DECOMPRESSED_MAX: usize = 1 << 30;
/// The number of remote segments whose metadata is read concurrently.
const AT_A_TIME: usize = 16;

/// The remote segments of a partition.
pub(super) struct Survey {
    /// The keys of the segments, in the plan's order.
    pub(super) keys: Vec<SegmentKey>,
    pub(super) plan: Plan,
    /// A line for each remote segment that is left out or truncated.
    pub(super) notes: Vec<String>,
    /// Whether a complete remote segment could not be read.
    pub(super) has_damage: bool,
    /// The time of the newest object.
    pub(super) modified: Millis,
}

/// The name of a remote segment's objects, without their folder and suffix.
pub(super) fn name(key: &SegmentKey) -> String {
    format!("{:020}-{}", key.start_offset, key.id)
}

/// Whether an error concerns only one remote segment. Any other ends the command, so that a busy store causes no gap.
pub(super) const fn is_damage(error: &Error) -> bool {
    matches!(error, Error::Damaged(_) | Error::NotFound(_))
}

impl Survey {
    /// The ranges of offsets between the remote segments that none of them has.
    pub(super) fn gaps(&self) -> Vec<Range<Offset>> {
        let parts = self.plan.parts();
        let between = parts.windows(2).map(|pair| pair[0].offsets.end..pair[1].offsets.start);
        between.filter(|gap| !gap.is_empty()).collect()
    }

    /// Whether the partition's remote segments have, or may have, gaps in their offsets.
    pub(super) fn lacks_offsets(&self) -> bool {
        self.has_damage || !self.gaps().is_empty()
    }

    /// Reads the metadata of a partition's remote segments, and plans which of them to restore. With
    /// `newest_bytes`, only the newest segments that fit into that size are planned.
    pub(super) async fn read(
        archive: &Archive,
        partition: &TopicPartition,
        id: TopicId,
        newest_bytes: Option<u64>,
    ) -> Result<Self, Error> {
        let listed = archive.list(&partition.topic, id, partition.partition).await?;
        let modified = listed.iter().map(|segment| segment.modified).max().unwrap_or(0);
        let (complete, unfinished): (Vec<_>, Vec<_>) =
            listed.into_iter().partition(|segment| segment.is_complete);
        let mut notes: Vec<_> = unfinished
            .iter()
            .map(|segment| note(&segment.key, "is left out: it is not complete"))
            .collect();

        // Read the segments' metadata, several at a time. `keys` and `copies` get the same order.
        let mut keys = Vec::new();
        let mut copies = Vec::new();
        let mut has_damage = false;
        for batch in complete.chunks(AT_A_TIME) {
            let mut tasks = Vec::new();
            for segment in batch {
                tasks.push(tokio::spawn(read_facts(archive.clone(), segment.clone())));
            }

            for (segment, task) in batch.iter().zip(tasks) {
                match task.await.map_err(|error| Error::Unavailable(error.to_string()))? {
                    Ok(facts) => {
                        keys.push(segment.key.clone());
                        copies.push(facts);
                    }
                    Err(error) if is_damage(&error) => {
                        notes.push(note(&segment.key, &format!("is left out: {error}")));
                        has_damage = true;
                    }
                    Err(error) => return Err(error),
                }
            }
        }

        let plan = Plan::new(copies, newest_bytes);
        notes.extend(notes_on_partial_segments(&keys, &plan));
        Ok(Self { keys, plan, notes, has_damage, modified })
    }
}

fn note(key: &SegmentKey, text: &str) -> String {
    format!("the remote segment {} {text}", name(key))
}

/// Returns a line for each remote segment that `plan` does not take whole, unless it begins before
/// the plan's first offset and has not been truncated.
fn notes_on_partial_segments(keys: &[SegmentKey], plan: &Plan) -> Vec<String> {
    let mut taken_from = vec![None; keys.len()];
    for part in plan.parts() {
        taken_from[part.segment_index] = Some(part.offsets.start);
    }

    let mut notes = Vec::new();
    for (((key, copy), end), from) in keys.iter().zip(&plan.copies).zip(&plan.ends).zip(taken_from)
    {
        if *end < copy.offsets.end {
            notes.push(note(
                key,
                &format!(
                    "is left out from offset {end} on: a later leader has truncated these records"
                ),
            ));
        } else if copy.offsets.start >= plan.start && from != Some(copy.offsets.start) {
            notes.push(note(key, "overlaps with another: each offset is taken once"));
        }
    }
    notes
}

/// Reads the offsets, the leader epochs, the size and the log start of a remote segment.
async fn read_facts(archive: Archive, segment: Listed) -> Result<Facts, Error> {
    let key = segment.key;
    let log_start = if segment.has_log_start { archive.noted_log_start(&key).await? } else { 0 };
    let text = archive.index(&key, IndexKind::LeaderEpochs).await?.unwrap_or_default();
    let entry = |words: &[&str]| Some((words.first()?.parse().ok()?, words.get(1)?.parse().ok()?));
    let epochs: Epochs = checkpoint::decode(&text, entry)
        .ok()
        .filter(|epochs: &Epochs| epochs.is_sorted_by(|a, b| a.0 <= b.0 && a.1 <= b.1))
        .ok_or_else(|| Error::Damaged("its leader epochs cannot be read".to_owned()))?;

    let last = match archive.stated_end(&key).await? {
        Some(last) => Some(last),
        None => last_offset(&archive, &key).await?,
    };
    // Limit the last offset, to leave room for the abort markers that a restore may append.
    let last = last
        .filter(|last| (key.start_offset..Offset::MAX / 2).contains(last))
        .ok_or_else(|| Error::Damaged("it has no valid last offset".to_owned()))?;
    let bytes = archive.size(&key).await?;
    Ok(Facts { offsets: key.start_offset..last + 1, epochs, bytes, log_start })
}

/// The last offset in the batches after the last entry of the index.
async fn last_offset(archive: &Archive, key: &SegmentKey) -> Result<Option<Offset>, Error> {
    let index = archive.index(key, IndexKind::Offset).await?.unwrap_or_default();
    let mut position = index.last_chunk().map_or(0, |last| u64::from(u32::from_be_bytes(*last)));
    let mut last = None;
    while let Some(bytes) = batches(archive, key, position, key.start_offset..Offset::MAX).await? {
        last = split(&bytes).flatten().last().map(|batch| batch.header().last_offset());
        position += bytes.len() as u64;
    }
    Ok(last)
}

/// Reads some valid batches of a remote segment from the byte `position` on. They must lie within
/// `offsets`. Returns `None` at the end of the segment.
pub(super) async fn batches(
    archive: &Archive,
    key: &SegmentKey,
    position: u64,
    offsets: Range<Offset>,
) -> Result<Option<Bytes>, Error> {
    let mut bytes = archive.read(key, position, READ_BYTES).await?;
    if bytes.is_empty() {
        return Ok(None);
    }

    // Read the first batch whole, together with the next header, which confirms the offsets of a
    // batch that follows a gap.
    let left = archive.size(key).await? - position;
    let first = split(&bytes).next_size().filter(|size| *size as u64 <= left);
    if let Some(size) = first.filter(|size| *size + BatchHeader::SIZE > bytes.len()) {
        bytes = archive.read(key, position, size + BatchHeader::SIZE).await?;
    }
    match check_batches(&bytes, offsets, bytes.len() as u64 == left).len {
        0 => Err(Error::Damaged(format!("the batch at byte {position} is damaged"))),
        len => Ok(Some(bytes.slice(..len))),
    }
}

/// Returns `batch` without its records before the offset `start`, which lies inside it.
pub(super) fn without_deleted(batch: &Batch<'_>, start: Offset) -> Result<Bytes, Error> {
    let rebuild = || -> Result<Bytes, RecordsError> {
        let header = batch.header();
        let mut builder = BatchBuilder::like(header, header.codec()?.into())
            .base_offset(start)
            .last_offset(header.last_offset());
        let payload = batch.payload(DECOMPRESSED_MAX)?;
        for record in payload.records() {
            let record = record?;
            if record.offset >= start {
                builder.append_record(&record);
            }
        }
        Ok(builder.build())
    };
    rebuild().map_err(|error| Error::Damaged(error.to_string()))
}
