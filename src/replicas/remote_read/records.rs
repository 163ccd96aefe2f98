//! Reads whole, checked batches from a remote segment.
//!
//! The offset index leads to a batch before the wanted one, and the headers lead on from there. Then the batches are
//! read in one piece and checked. Damage may be in the cache alone, so a read that meets damage is retried once.

use bytes::Bytes;

use super::{Piece, Remote, run_blocking, store_error};
use vltava_log::copy::{check_batches, entry_before};
use vltava_log::txn_index::AbortedTxn;
use vltava_objects::archive::IndexKind;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::{BatchHeader, split};

/// Bytes that are read at once in search of a header: an index has an entry for every 4 KiB.
const HEADERS_BYTES: usize = 16 << 10;
/// Reads of fewer bytes than this are checked on the caller's thread.
const CHECKED_HERE_MAX: usize = 32 << 10;
/// A header that claims a larger batch is damaged, unless the topic allows such batches.
const BATCH_BYTES_MAX: usize = 128 << 20;
/// The download of the next remote segment begins this many bytes before the end of the current one.
const PREFETCH_NEXT_BYTES: u64 = 16 << 20;

/// Verified batches.
#[derive(Clone, Debug, Default)]
pub struct Records {
    /// The batches.
    pub bytes: Bytes,
    /// The aborted transactions among the batches, if the reader has asked for them.
    pub aborted: Vec<AbortedTxn>,
}

/// The place of a batch in its segment.
#[derive(Clone, Copy, Debug)]
struct Place {
    position: u64,
    header: BatchHeader,
    /// The batch must not begin before this offset.
    lowest: Offset,
}

impl Place {
    /// The place of the batch that follows `before`, in a remote segment that begins at the offset
    /// `start`.
    fn behind(before: Option<Self>, start: Offset, position: u64, header: BatchHeader) -> Self {
        Self {
            position,
            header,
            lowest: before.map_or(start, |before| before.header.next_offset()),
        }
    }
}

/// The bytes that a read must check at least.
#[derive(Clone, Copy, Debug)]
struct Span {
    /// The position in the segment at which the bytes begin.
    position: u64,
    /// No batch in them may begin before this offset.
    lowest: Offset,
    /// The position of the first batch that the reader gets.
    wanted_position: u64,
    /// The size of that batch; 0 at the end of the segment.
    wanted_size: usize,
}

impl Remote {
    /// The batches from the one with `from` on that are below `up_to`: at least one if there is any, otherwise at most
    /// `max_bytes`, and all of one remote segment.
    pub async fn read(
        &self,
        (from, up_to): (Offset, Offset),
        max_bytes: usize,
        read_committed: bool,
    ) -> Result<Records, ErrorCode> {
        let reading = async {
            let bytes = self.batches((from, up_to), max_bytes).await?;
            let aborted =
                if read_committed { self.aborted(&bytes, from).await? } else { Vec::new() };
            Ok(Records { bytes, aborted })
        };
        reading.await.map_err(|error: Error| self.error_code(from, &error))
    }

    /// Reads whole batches from the one that has the offset `from`, below `up_to`, and up to
    /// `max_bytes`, which the first batch may exceed. They all come from one remote segment, or from
    /// the local log if the remote segments have no record from `from` on.
    pub(crate) async fn batches(
        &self,
        (mut from, up_to): (Offset, Offset),
        max_bytes: usize,
    ) -> Result<Bytes, Error> {
        while from < up_to {
            // A piece is the part of a remote segment that belongs to this log's history.
            let piece = self.piece(from)?;
            let bytes = self.batches_in(&piece, (from, up_to), max_bytes).await?;
            if !bytes.is_empty() {
                return Ok(bytes);
            }

            // The remote segment ends in offsets without records: the topic was compacted at some time.
            from = piece.until.max(from + 1);
            let has_reached_local_log = from < up_to && from >= self.view.local_start_offset();
            if has_reached_local_log
                && let Some(bytes) = self.local_batches((from, up_to), max_bytes).await?
            {
                return Ok(bytes);
            }
        }
        Ok(Bytes::new())
    }

    /// Reads like [`Self::batches`], but from the local log. Returns `None` if the records should be
    /// read from a remote segment instead.
    async fn local_batches(
        &self,
        (from, up_to): (Offset, Offset),
        max_bytes: usize,
    ) -> Result<Option<Bytes>, Error> {
        if !self.replica.is_diskless() {
            let view = self.view.clone();
            let at_least_one_batch = true;
            let reading = run_blocking(move || {
                Ok(view.read(from, max_bytes, at_least_one_batch, up_to)?.to_vec()?.into())
            });
            return reading.await.map(Some);
        }

        // The local log of a diskless topic only refers to shared objects, which may be deleted once
        // a remote segment has their records. So read them only if no remote segment has the offset.
        let is_in_remote_segment = self.piece(from).is_ok();
        if is_in_remote_segment {
            return Ok(None);
        }
        self.tier.diskless.read_real(&self.view, (from, up_to), max_bytes).await.map(Some)
    }

    /// Like `batches`, within one remote segment. Empty if it has no such batches.
    pub(super) async fn batches_in(
        &self,
        piece: &Piece,
        (from, up_to): (Offset, Offset),
        max_bytes: usize,
    ) -> Result<Bytes, Error> {
        let offsets = (from, up_to.min(piece.until));
        match self.try_batches(piece, offsets, max_bytes).await {
            Err(Error::Corrupt(_)) => {
                self.tier.storage.forget(&piece.key, 0..piece.size);
                self.try_batches(piece, offsets, max_bytes).await
            }
            read => read,
        }
    }

    /// Reads batches like [`Self::batches`], from the one remote segment that `piece` is a part of.
    /// Locates them, downloads them and verifies their checksums. Makes one attempt; the caller
    /// retries after damage.
    async fn try_batches(
        &self,
        piece: &Piece,
        (from, up_to): (Offset, Offset),
        max_bytes: usize,
    ) -> Result<Bytes, Error> {
        // The wanted batch begins at the byte `wanted_position`. The check may have to begin a
        // batch earlier, at `position`. No batch from there on may begin before the offset
        // `lowest`.
        let Span { position, lowest, wanted_position, wanted_size } =
            self.locate(piece, from).await?;
        // The bytes before the wanted batch, which are only checked.
        let leading_bytes = usize::try_from(wanted_position - position).unwrap_or(usize::MAX);
        let bytes_to_segment_end =
            usize::try_from(piece.size.saturating_sub(position)).unwrap_or(usize::MAX);
        // Read one header more than needed. No checksum covers a batch's base offset, so the next
        // header may have to confirm it.
        let download_bytes = leading_bytes
            .saturating_add(max_bytes.max(wanted_size) + BatchHeader::SIZE)
            .min(bytes_to_segment_end);

        let parts = self
            .tier
            .storage
            .read_parts(&piece.key, position, download_bytes)
            .await
            .map_err(store_error)?;
        if parts.iter().map(Bytes::len).sum::<usize>() != download_bytes {
            return Err(piece.damaged("it is cut short"));
        }
        let end_position = position + download_bytes as u64;
        // Near the end of this segment, begin to download the next one.
        if end_position + PREFETCH_NEXT_BYTES >= piece.size {
            self.prefetch(piece.until);
        }

        // Checking many bytes takes long, and then runs on the blocking pool.
        let is_small = download_bytes <= CHECKED_HERE_MAX;
        let piece = piece.clone();
        let check = move || {
            let bytes = match parts.as_slice() {
                [only] => only.clone(),
                all => Bytes::from(all.concat()),
            };
            let is_segment_end = end_position >= piece.size;
            let checked = check_batches(&bytes, lowest..piece.offsets.end, is_segment_end);
            if checked.len < leading_bytes + wanted_size {
                return Err(piece.damaged(checked.damage.unwrap_or_else(|| "cut short".into())));
            }

            // Damage after the first batch is left to the next read.
            let intact = bytes.slice(leading_bytes..checked.len);
            let at_least_one_batch = true;
            let result_bytes = fitting_len(&intact, up_to, max_bytes, at_least_one_batch);
            let is_joined = parts.len() > 1;
            Ok(take_prefix(&intact, result_bytes, is_joined.then_some(bytes.len())))
        };
        if is_small { check() } else { run_blocking(check).await }
    }

    /// Begins to download the remote segment with `offset`, unless this node has that record.
    fn prefetch(&self, offset: Offset) {
        if offset < self.view.local_start_offset()
            && let Ok(next) = self.piece(offset)
        {
            self.tier.storage.prefetch(&next.key);
        }
    }

    /// `len` bytes of a remote segment, or all up to its end.
    async fn bytes(&self, piece: &Piece, position: u64, len: usize) -> Result<Bytes, Error> {
        let left = usize::try_from(piece.size.saturating_sub(position)).unwrap_or(usize::MAX);
        let len = len.min(left);
        let bytes = self.tier.storage.read(&piece.key, position, len).await.map_err(store_error)?;
        if bytes.len() == len { Ok(bytes) } else { Err(piece.damaged("it is cut short")) }
    }

    /// Finds the first batch that ends at `from` or later. A damaged index costs time, but gives no wrong answer.
    async fn locate(&self, piece: &Piece, from: Offset) -> Result<Span, Error> {
        let base = piece.offsets.start;
        if from > base {
            let index = self.index(piece, IndexKind::Offset).await?;
            let entry = entry_before(&index, u32::try_from(from - base).unwrap_or(u32::MAX));
            if let Some(entry) = entry.filter(|entry| u64::from(entry.position) < piece.size) {
                let front = self.bytes(piece, entry.position.into(), BatchHeader::SIZE).await?;
                let indexed = base..=base.saturating_add(entry.offset.into());
                // The index entry is valid if its batch matches. Later damage is not the index's fault: a walk from the
                // beginning would meet it too.
                if let Ok(Some(header)) = BatchHeader::parse(&front)
                    && indexed.contains(&header.last_offset())
                {
                    return self.walk(piece, entry.position.into(), from).await;
                }
            }
        }
        self.walk(piece, 0, from).await
    }

    /// Walks over the batch headers from the byte `position` on, up to the first batch that ends at
    /// the offset `from` or later. Returns the bytes that must be checked to read that batch.
    async fn walk(&self, piece: &Piece, mut position: u64, from: Offset) -> Result<Span, Error> {
        // A header that claims a batch larger than `size_max` counts as damaged.
        let allowed = usize::try_from(self.replica.settings().config.max_message_bytes);
        let size_max = allowed.unwrap_or(0).max(BATCH_BYTES_MAX);
        // The batch before the current one. It is checked too if there is a gap between their
        // offsets, since damage in its header could hide records.
        let mut before: Option<Place> = None;

        // Download a few kilobytes at a time, and hop from header to header within them.
        while position < piece.size {
            let bytes = self.bytes(piece, position, HEADERS_BYTES).await?;
            let mut consumed = 0;
            while let Some(header) = BatchHeader::parse(bytes.get(consumed..).unwrap_or_default())
                .map_err(|error| piece.damaged(error))?
            {
                let place =
                    Place::behind(before, piece.offsets.start, position + consumed as u64, header);
                let last = header.base_offset.saturating_add(header.last_offset_delta.into());

                // No checksum is verified here, so only reject what cannot be true.
                if !piece.offsets.contains(&last) || header.size_in_bytes() > size_max {
                    return Err(
                        piece.damaged(format!("invalid batch header at byte {}", place.position))
                    );
                }

                if last >= from {
                    return Ok(span_to_check(
                        piece.offsets.start,
                        before,
                        place.position,
                        Some(header),
                    ));
                }
                before = Some(place);
                consumed += header.size_in_bytes();
            }

            if consumed == 0 {
                return Err(piece.damaged("it ends within a header"));
            }
            position += consumed as u64;
        }

        // The segment has no batch from `from` on.
        Ok(span_to_check(piece.offsets.start, before, position, None))
    }
}

/// Returns the bytes to check for the batch `wanted` at `wanted_position`, or for the segment's end
/// if that is `None`. Unless the batch continues the offsets of the one `before` it, that one is
/// checked too: damage in its header could hide records. `start` is the segment's first offset.
fn span_to_check(
    start: Offset,
    before: Option<Place>,
    wanted_position: u64,
    wanted: Option<BatchHeader>,
) -> Span {
    let base_offset = wanted.map(|header| header.base_offset);
    let wanted_size = wanted.map_or(0, |header| header.size_in_bytes());
    let (position, lowest) = match before {
        Some(before) if base_offset == Some(before.header.next_offset()) => {
            (wanted_position, before.header.next_offset())
        }
        Some(before) => (before.position, before.lowest),
        None => (wanted_position, start),
    };
    Span { position, lowest, wanted_position, wanted_size }
}

/// The length of the first batches that end below `up_to` and fit into `max_bytes`. With `min_one` the first batch
/// fits whatever its size.
fn fitting_len(batches: &[u8], up_to: Offset, max_bytes: usize, min_one: bool) -> usize {
    let mut len = 0;
    for batch in split(batches).flatten() {
        let end = len + batch.bytes().len();
        if batch.header().last_offset() >= up_to || (end > max_bytes && (len > 0 || !min_one)) {
            break;
        }
        len = end;
    }
    len
}

impl Records {
    /// The first batches that fit into `max_bytes`. With `min_one` the first batch fits whatever its size.
    pub fn first_batches(&self, max_bytes: usize, min_one: bool) -> Bytes {
        if self.bytes.len() <= max_bytes {
            self.bytes.clone()
        } else {
            self.bytes.slice(..fitting_len(&self.bytes, Offset::MAX, max_bytes, min_one))
        }
    }
}

/// Returns the first `len` of `bytes`, as a slice if that wastes little memory, or else as a copy.
///
/// A slice keeps its whole buffer in memory. `own_buffer_len` is the size of that buffer if it was
/// allocated for this read. Otherwise the buffer is a chunk of the cache, which no limit would count
/// any more once the cache has dropped it.
fn take_prefix(bytes: &Bytes, len: usize, own_buffer_len: Option<usize>) -> Bytes {
    let fills_most_of_buffer = own_buffer_len.is_some_and(|buffer_len| len >= buffer_len / 8 * 7);
    if fills_most_of_buffer { bytes.slice(..len) } else { Bytes::copy_from_slice(&bytes[..len]) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::records::BatchBuilder;

    /// Whether a reader passes single-record batches at these offsets, to the end of a remote segment from 0 to 9.
    fn is_passed(bases: &[Offset]) -> bool {
        let mut bytes = Vec::new();
        let mut before = None;
        for base in bases {
            let mut batch = BatchBuilder::new().base_offset(*base);
            batch.append(0, None, None);
            let batch = batch.build();
            let header = BatchHeader::parse(&batch).unwrap().unwrap();
            before = Some(Place::behind(before, 0, bytes.len() as u64, header));
            bytes.extend_from_slice(&batch);
        }
        let Span { position, lowest, .. } = span_to_check(0, before, bytes.len() as u64, None);
        let rest = &bytes[usize::try_from(position).unwrap()..];
        check_batches(rest, lowest..10, true).len == rest.len()
    }

    #[test]
    fn a_batch_with_a_lowered_offset_is_no_gap() {
        assert!(is_passed(&[0, 1, 2, 3]), "a compaction has removed the rest");
        assert!(!is_passed(&[6, 7, 8, 1]), "the record at 9 would be skipped");
    }
}
