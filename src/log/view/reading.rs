//! Reading a partition: finds the whole batches from an offset on, as ranges of files. It waits for no other thread.
//! `verify` says when the records are checked.

use std::io;
use std::sync::Arc;

use super::slice::Form;
use super::{End, PartitionView, ReadRange, RecordsSlice};
use crate::files::page_cache::cached_only;
use crate::scan::Found;
use crate::segment::Segment;
use crate::txn_index::AbortedTxn;
use crate::verify::Origin;
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::Offset;
use vltava_runtime::faults;

/// Segments that one read spans at most.
const SLICES_MAX: usize = 16;

/// The most that one read gives of a log with encrypted batches, in bytes, unless the first batch is larger: they are
/// decrypted in memory.
const DECRYPTED_MAX: usize = 4 << 20;

/// The result of a read.
#[derive(Clone, Debug, Default)]
pub struct FetchData {
    /// The batches, in order.
    pub slices: Vec<RecordsSlice>,
    /// The offset after the last batch; the start of the read if there are no batches.
    pub next_offset: Offset,
    /// [`PartitionView::compacted_to`] before the read. A later compaction says nothing of these batches.
    pub compacted_to: Offset,
    /// The segments at the time of the read. The cleaner may have replaced them since, with fewer aborted transactions.
    segments: Arc<Vec<Arc<Segment>>>,
    /// Whether the read itself checks the batches of all segments, and not only of suspect ones.
    checks_now: bool,
}

impl FetchData {
    /// The aborted transactions that a `read_committed` consumer must skip in the records that it read from
    /// `from_offset` on. They come from the segments that the batches are in, so retention and the cleaner cannot hide
    /// any of them.
    pub fn aborted_transactions(&self, from_offset: Offset) -> Result<Vec<AbortedTxn>, Error> {
        self.look_for_transactions()?;
        aborted_in(&self.segments, from_offset, self.next_offset, Segment::aborted)
    }

    /// Like `aborted_transactions`, if they are in memory. Otherwise they must be read from files, perhaps from all
    /// batches of a segment, on a thread that may wait for the disk.
    pub fn known_aborted_transactions(&self, from_offset: Offset) -> Option<Vec<AbortedTxn>> {
        let known = |segment: &Arc<Segment>| segment.known_aborted().ok_or(());
        cached_only(|| self.look_for_transactions())?.ok()?;
        aborted_in(&self.segments, from_offset, self.next_offset, known).ok()
    }

    /// A lost index is noticed only in a closed segment in which a read has met a transaction. These batches may be the
    /// first with one, and when they are sent it is too late.
    fn look_for_transactions(&self) -> io::Result<()> {
        for slice in self.slices.iter().filter(|_| !self.checks_now) {
            if let Some(origin) = &slice.origin
                && !self.segments.last().is_some_and(|active| Arc::ptr_eq(active, &origin.segment))
                && origin.segment.may_hide_aborted()
            {
                origin
                    .segment
                    .look_for_transactions(slice.position..slice.position + slice.len as u64)?;
            }
        }
        Ok(())
    }

    /// The length of all batches in bytes.
    pub fn len(&self) -> usize {
        self.slices.iter().map(|slice| slice.len).sum()
    }

    /// Whether there are no batches.
    pub fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    /// Adds the batches at `position`, up to the first damaged one. False if a batch is damaged.
    fn push(
        &mut self,
        segment: &Arc<Segment>,
        position: u64,
        mut len: usize,
        mut next_offset: Offset,
    ) -> Result<bool, Error> {
        let offsets = self.next_offset..next_offset;
        let checked = if self.checks_now || segment.findings.is_suspect() {
            segment.verify(position, position + len as u64, &offsets)?
        } else {
            None
        };
        if let Some(sound) = checked {
            len = usize::try_from(sound.end - position).unwrap_or(usize::MAX);
            next_offset = sound.next_offset;
        }
        let place = segment.place();
        let file = segment.file()?;
        let form = if place.data_keys.in_use() {
            Form::Encrypted(file, place.clone())
        } else {
            Form::Plain(file)
        };
        let origin = Origin { segment: segment.clone(), offsets, _hold: place.cache.hold() };
        self.slices.push(RecordsSlice { position, len, form, origin: Some(Arc::new(origin)) });
        self.next_offset = next_offset;
        Ok(checked.is_none())
    }

    /// All the plain batches, copied.
    pub fn to_vec(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(self.len());
        self.slices.iter().try_for_each(|slice| slice.read_into(&mut bytes))?;
        Ok(bytes)
    }
}

impl PartitionView {
    /// Reads whole batches from the one with `start_offset` on: at most `max_bytes`, and none at or after
    /// `up_to_offset`. With `min_one_message` the first batch is included whatever its size. Errors:
    /// `OFFSET_OUT_OF_RANGE`, `OFFSET_MOVED_TO_TIERED_STORAGE` below the local start, `Io`, `Corrupt`.
    pub fn read(
        &self,
        start_offset: Offset,
        max_bytes: usize,
        min_one_message: bool,
        up_to_offset: Offset,
    ) -> Result<FetchData, Error> {
        let from = start_offset;
        let up_to = up_to_offset;
        let min_one = min_one_message;
        self.read_range(ReadRange { from, up_to, max_bytes, min_one }, true)
    }

    /// Reads the newest records from memory; none unless all of `range` is there, and fits.
    pub fn read_recent(&self, range: ReadRange) -> Option<FetchData> {
        // Under this lock, no other records can take the positions after a truncation.
        let ends = self.ends.lock();
        let up_to = if faults::is_planted("uncommitted-from-memory") {
            ends.now.offset
        } else {
            range.up_to
        };
        let begin = ends.find(range.from)?;
        let stop = ends.find(up_to)?;
        let len = stop.position.checked_sub(begin.position).filter(|len| *len > 0)?;
        let segments = self.segments.load_full();
        let active = segments.last()?;
        let is_served = [begin.segment, stop.segment] == [active.base_offset(); 2]
            && len <= range.max_bytes as u64
            && range.from >= self.log_start_offset()
            && !active.place().data_keys.in_use();
        let bytes = is_served.then(|| active.recent(begin.position..stop.position))??;
        let slices = vec![RecordsSlice::in_memory(bytes.into())];
        Some(FetchData { slices, next_offset: up_to, compacted_to: 0, segments, checks_now: false })
    }

    /// Damage must show twice, because a truncation during a read looks the same.
    pub(super) fn read_range(
        &self,
        range: ReadRange,
        checks_now: bool,
    ) -> Result<FetchData, Error> {
        match self.read_once(range, checks_now) {
            Err(Error::Corrupt(_)) => self.read_once(range, checks_now),
            read => read,
        }
    }

    fn read_once(&self, range: ReadRange, checks_now: bool) -> Result<FetchData, Error> {
        let ReadRange { from: start_offset, max_bytes, .. } = range;
        let compacted_to = self.compacted_to();
        let ends = self.ends.lock();
        let end = ends.now;
        let up_to = range.up_to.min(end.offset);
        let begin = ends.find(start_offset);
        let stop = ends.find(up_to);
        // Load the segments under the `ends` lock: the cleaner and a log reopening change both together.
        let segments = self.segments.load();
        drop(ends);
        // Read before the log start offset: when tiering is switched off, the start moves past the remote segments
        // first.
        let is_tiered = self.is_tiered();
        if start_offset < self.log_start_offset() || start_offset > end.offset {
            return Err(self.out_of_range(start_offset, end.offset));
        }
        if is_tiered && segments.first().is_some_and(|first| start_offset < first.base_offset()) {
            return Err(ApiError::from(ErrorCode::OffsetMovedToTieredStorage).into());
        }
        let mut data = FetchData {
            slices: Vec::new(),
            next_offset: start_offset,
            compacted_to,
            segments: Arc::clone(&segments),
            checks_now,
        };
        let first = segments
            .partition_point(|segment| segment.base_offset() <= start_offset)
            .saturating_sub(1);
        let is_encrypted =
            segments.last().is_some_and(|segment| segment.place().data_keys.in_use());
        let mut left = if is_encrypted { max_bytes.min(DECRYPTED_MAX) } else { max_bytes };
        for (at, segment) in segments.iter().enumerate().skip(first) {
            if data.next_offset >= up_to || data.slices.len() == SLICES_MAX {
                break;
            }
            let next = segments
                .get(at + 1)
                .map(|segment| segment.base_offset())
                .filter(|base| *base <= up_to);
            let one = range.min_one && data.slices.is_empty();
            let read = match next {
                Some(next) => Ok(Limit { position: segment.size(), offset: next }),
                None => limit_of(segment, data.next_offset, up_to, end, stop),
            };
            let read = read
                .and_then(|limit| read_segment(segment, begin, limit, &mut left, one, &mut data));
            match read {
                Ok(true) => {}
                Ok(false) => break,
                // The reader gets the batches before the damage now, and the error with its next read.
                Err(Error::Corrupt(_)) if !data.slices.is_empty() => break,
                Err(error) => return Err(error),
            }
        }
        Ok(data)
    }

    /// Whether the results of reads hold so many of the node's files that a response should take no further partition.
    pub fn is_short_of_files(&self) -> bool {
        self.segments.load().last().is_some_and(|last| last.place().cache.is_short_of_files())
    }

    fn out_of_range(&self, offset: Offset, end: Offset) -> Error {
        let text = format!(
            "Offset {offset} is outside the log of {}, which reaches from {} to {end}.",
            self.topic_partition,
            self.log_start_offset()
        );
        ApiError::new(ErrorCode::OffsetOutOfRange, text).into()
    }

    /// The transactions that were aborted among the records from `from_offset` to `to_offset`, in the present state of
    /// the log. For records that were read, see [`FetchData::aborted_transactions`].
    pub fn aborted_transactions(
        &self,
        from_offset: Offset,
        to_offset: Offset,
    ) -> Result<Vec<AbortedTxn>, Error> {
        aborted_in(&self.segments.load(), from_offset, to_offset, Segment::aborted)
    }
}

fn aborted_in<E>(
    segments: &[Arc<Segment>],
    from_offset: Offset,
    to_offset: Offset,
    ask: impl Fn(&Arc<Segment>) -> Result<Arc<Vec<AbortedTxn>>, E>,
) -> Result<Vec<AbortedTxn>, E> {
    let mut aborted = Vec::new();
    let first =
        segments.partition_point(|segment| segment.base_offset() <= from_offset).saturating_sub(1);
    for (at, segment) in segments.iter().enumerate().skip(first) {
        // A transaction index may be lost. Checking for that is too costly where the reader has met no transaction, and
        // in the active segment, from which all consumers read at once after a start.
        let is_read = segment.base_offset() < to_offset && segment.findings.has_transactions();
        let may_end_one = if at > first {
            segments[at - 1].leaves_open_below(to_offset)
        } else {
            // The read began before the first local segment, so its records came from remote storage.
            segment.base_offset() >= to_offset
        };
        if (is_read || may_end_one) && at + 1 < segments.len() {
            segment.suspect_no_file();
        }
        for entry in ask(segment)?.iter() {
            if entry.last_offset >= from_offset && entry.first_offset < to_offset {
                aborted.push(*entry);
            }
            if entry.last_stable_offset >= to_offset {
                return Ok(aborted);
            }
        }
    }
    Ok(aborted)
}

/// Whether the batch with `offset` begins at `place`, and `place` is in `segment`.
fn known_in(place: &End, segment: &Segment, offset: Offset) -> bool {
    place.offset == offset && place.segment == segment.base_offset()
}

/// The position after the batches below `up_to` in `segment`, the last segment with such batches.
fn end_position(
    segment: &Arc<Segment>,
    up_to: Offset,
    end: End,
    known: Option<End>,
) -> Result<u64, Error> {
    if let Some(known) = known.filter(|known| known_in(known, segment, up_to)) {
        return Ok(known.position);
    }
    let size = if segment.base_offset() == end.segment { end.position } else { segment.size() };
    Ok(segment.locate(up_to, size)?.map_or(size, |found| found.position))
}

/// The end of a read in one segment: the position and offset of the first batch that is not included.
#[derive(Clone, Copy, Debug)]
struct Limit {
    position: u64,
    offset: Offset,
}

/// The position after the batches below `up_to` in `segment`, the last segment with such batches. If there is damage
/// before that position, the batch at `from` can be read all the same.
fn limit_of(
    segment: &Arc<Segment>,
    from: Offset,
    up_to: Offset,
    end: End,
    known: Option<End>,
) -> Result<Limit, Error> {
    let error = match end_position(segment, up_to, end, known) {
        Ok(position) => return Ok(Limit { position, offset: up_to }),
        Err(error @ Error::Corrupt(_)) => error,
        Err(error) => return Err(error),
    };
    match segment.locate(from, segment.size())? {
        Some(first) if first.header.next_offset() <= up_to => {
            Ok(Limit { position: first.end(), offset: first.header.next_offset() })
        }
        _ => Err(error),
    }
}

/// Adds the batches of `segment` from the end of `data` on. Says whether the next segment should be read too.
fn read_segment(
    segment: &Arc<Segment>,
    begin: Option<End>,
    limit: Limit,
    left: &mut usize,
    one: bool,
    data: &mut FetchData,
) -> Result<bool, Error> {
    // Most reads are for the newest batches, and all of them fit. Then no search is needed.
    if let Some(begin) = begin.filter(|begin| known_in(begin, segment, data.next_offset))
        && begin.position < limit.position
        && limit.position - begin.position <= *left as u64
    {
        let len = usize::try_from(limit.position - begin.position).unwrap_or(usize::MAX);
        *left -= len;
        return data.push(segment, begin.position, len, limit.offset);
    }
    let Some(found) = segment.locate(data.next_offset, limit.position)? else {
        // The records up to the next segment were compacted away.
        data.next_offset = data.next_offset.max(limit.offset);
        return Ok(true);
    };
    segment.findings.note(&found);
    let Some((stop, next_offset)) = whole_batches(segment, &found, limit.position, *left, one)?
    else {
        return Ok(false);
    };
    let len = usize::try_from(stop - found.position).unwrap_or(usize::MAX);
    *left = left.saturating_sub(len);
    let whole = data.push(segment, found.position, len, next_offset.unwrap_or(limit.offset))?;
    Ok(whole && stop >= limit.position)
}

/// The end of the whole batches from `first` on that are before `limit` and fit into `room` bytes; and the offset after
/// them, unless they reach the limit. None if `first` does not fit, unless it must be included anyway.
fn whole_batches(
    segment: &Arc<Segment>,
    first: &Found,
    limit: u64,
    room: usize,
    at_least_one: bool,
) -> Result<Option<(u64, Option<Offset>)>, Error> {
    let size = first.header.size_in_bytes();
    let room = if at_least_one { room.max(size) } else { room };
    if limit - first.position <= room as u64 {
        return Ok(Some((limit, None)));
    }
    if size > room {
        return Ok(None);
    }
    let last = match segment.last_before(first.position, first.position + room as u64) {
        // Ignore damage further on: the first batch can still be read.
        Err(Error::Corrupt(_)) => *first,
        last => last?.unwrap_or(*first),
    };
    Ok(Some((last.end(), Some(last.header.next_offset()))))
}
