//! The compaction of one log: builds the offset map of the dirty range, then rewrites segments group by group.
//!
//! The *dirty range* is the part of the log that is not compacted yet, and the *offset map* has the
//! last offset of each key in it. A *group* is a run of neighbouring segments that become one. The
//! `pace` callback throttles the work: it gets a number of bytes, and returns `false` to cancel.
//!
//! Compaction reads through the log's shared view, so the writer continues meanwhile; new records lie beyond the range
//! being compacted. If the writer deletes segments, their replacement is discarded.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use super::filter::{Kept, Rules, Verdict};
use super::group::{self, Bounds};
use super::offset_map::OffsetMap;
use super::output::{Output, Replacement};
use super::records::{control_type, for_each_record};
use super::transactions::Transactions;
use super::{Candidate, Pace, stopped};
use crate::names::{self, CLEANED, INDEX, LOG, SWAP, TIME_INDEX};
use crate::producers::ProducerEntry;
use crate::scan::Scanner;
use crate::segment::{Place, Segment};
use crate::settings::LogSettings;
use crate::view::PartitionView;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::{Batch, BatchHeader};
use vltava_runtime::faults;

/// The snapshot of a log's state that a compaction works from.
#[derive(Debug)]
pub struct Basis {
    pub(in super::super) place: Arc<Place>,
    pub(in super::super) view: Arc<PartitionView>,
    pub(in super::super) settings: Arc<LogSettings>,
    pub(in super::super) producers: HashMap<i64, ProducerEntry>,
    /// See [`Basis::damaged_at`].
    pub(in super::super) damaged_at: Arc<OnceLock<Offset>>,
}

impl Basis {
    /// The first offset of the segment in which the compaction meets a damaged batch, as soon as it does.
    pub fn damaged_at(&self) -> Arc<OnceLock<Offset>> {
        self.damaged_at.clone()
    }
}

/// The limits for the map of keys.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Memory in bytes.
    pub map_bytes: u64,
    /// The largest share of slots in use, from 0 to 1.
    pub load_factor: f64,
}

/// Statistics of a compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Stats {
    /// Bytes read for the map of keys.
    pub mapped_bytes: u64,
    /// Bytes of old segments that were read to be compacted.
    pub read_bytes: u64,
    /// Bytes of new segments.
    pub written_bytes: u64,
    /// The number of old segments that were read to be compacted.
    pub segments: usize,
    /// The fraction of the offset map's slots that was in use, from 0 to 1.
    pub map_utilization: f64,
    /// The number of batches whose tombstones or markers were old enough to go.
    pub expired_batches: u64,
}

/// A compaction under way.
pub struct Work {
    basis: Basis,
    first_uncleanable: Offset,
    map: OffsetMap,
    /// The segments that are still to be compacted, from the log's beginning.
    groups: VecDeque<Vec<Arc<Segment>>>,
    /// The transactions of the dirty range while the offset map is built; then those of the whole log.
    transactions: Transactions,
    now: Millis,
    /// How long after `now` the retention of tombstones begins.
    delay_ms: Millis,
    /// See [`Work::hold_tombstones`].
    holds_tombstones: bool,
    stats: Stats,
}

impl Work {
    /// Begins a compaction: builds the offset map from the log's dirty range, or from as much of it
    /// as fits, and divides the segments into groups. Reads the disk.
    pub fn begin(
        basis: Basis,
        candidate: &Candidate,
        limits: Limits,
        now: Millis,
        pace: Pace<'_>,
    ) -> Result<Self, Error> {
        // Remove the files that an interrupted compaction may have left.
        remove_leftovers(&basis.place)?;
        let from = candidate.first_dirty;
        let end = candidate.first_uncleanable;
        // The range cannot have more keys than offsets, so a short range gets a small map.
        let keys_max = u64::try_from(end - from).unwrap_or(0);
        let map = OffsetMap::new(keys_max, limits.map_bytes, limits.load_factor);

        // A segment without a transaction index either has no aborted transactions, or has lost
        // the file. After such a loss, aborted records would replace committed ones. So have
        // `aborted_transactions` below scan the batches of the segments that lack the file.
        let segments = basis.view.segments();
        for segment in segments.iter().filter(|segment| segment.base_offset() < end) {
            segment.verify_missing_txn_index();
        }
        let transactions = Transactions::new(basis.view.aborted_transactions(from, end)?);
        let mut work = Self {
            basis,
            first_uncleanable: end,
            map,
            groups: VecDeque::new(),
            transactions,
            now,
            delay_ms: 0,
            holds_tombstones: false,
            stats: Stats::default(),
        };

        // Publish up to where this compaction may remove records, before it removes any. A running
        // comparison of replicas (module `digest`) then notices that records may be gone.
        work.basis.view.raise_compacted_end(end);
        work.build_map(from, pace)?;
        work.stats.map_utilization = work.map.utilization();
        work.plan_groups()?;
        Ok(work)
    }

    /// Lets the retention of new tombstones begin at `time`, if that is later than the time at which old ones expire.
    pub fn keep_tombstones_from(&mut self, time: Millis) {
        self.delay_ms = time.saturating_sub(self.now).max(0);
    }

    /// Keeps all tombstones and markers from now on, whatever their age.
    pub const fn hold_tombstones(&mut self) {
        self.holds_tombstones = true;
    }

    /// All records below this offset are compacted when the work is done.
    pub const fn end(&self) -> Offset {
        self.map.latest() + 1
    }

    /// The statistics so far.
    pub const fn stats(&self) -> Stats {
        self.stats
    }

    /// Adds the keys from the offset `from` on to the offset map, until the map is full or the
    /// cleanable range ends.
    fn build_map(&mut self, from: Offset, pace: Pace<'_>) -> Result<(), Error> {
        let segments = self.basis.view.segments();
        let first =
            segments.partition_point(|segment| segment.base_offset() <= from).saturating_sub(1);
        for (index, segment) in segments.iter().enumerate().skip(first) {
            if segment.base_offset() >= self.first_uncleanable {
                break;
            }
            let next_base =
                segments.get(index + 1).map_or(self.first_uncleanable, |next| next.base_offset());
            if !self.map_segment(segment, from, pace)? {
                return Ok(());
            }
            // The segment's last offsets may have no records.
            self.map.seen(next_base.min(self.first_uncleanable) - 1);
        }
        Ok(())
    }

    /// Adds the keys of one segment, from the offset `from` on, to the offset map. Aborted records
    /// are left out, because they must not replace committed ones. Returns `false` if the map is
    /// full.
    fn map_segment(
        &mut self,
        segment: &Arc<Segment>,
        from: Offset,
        pace: Pace<'_>,
    ) -> Result<bool, Error> {
        // If a batch is damaged, `damaged_at` gets the base offset of its segment.
        let damaged_at = &self.basis.damaged_at;
        let first = segment
            .locate(from, segment.size())
            .map_err(|error| note_damage(damaged_at, segment, error))?;
        // The segment has no batch from that offset on.
        let Some(first) = first else { return Ok(true) };

        let map = &mut self.map;
        let transactions = &mut self.transactions;
        let mut is_full = false;
        let stats = &mut self.stats;
        for_each_batch(segment, first.position, damaged_at, pace, |batch| {
            let header = batch.header();
            stats.mapped_bytes += batch.bytes().len() as u64;
            if header.is_control() {
                // A marker has no key to map, and only ends its transaction.
                transactions.control(header, control_type(batch)?);
            } else if !transactions.is_aborted(header)
                // `is_planted` is true only if the simulator has switched on this deliberate bug,
                // to prove that it finds it.
                || faults::is_planted("aborted-value-replaces")
            {
                for_each_record(batch, |record| {
                    if let Some(key) = record.key
                        && record.offset >= from
                    {
                        is_full = !map.put(key, record.offset);
                    }
                    !is_full
                })?;
            }
            // Advance the offset up to which the map is complete. The map covers the batch only if
            // all its keys have fitted.
            if !is_full && header.last_offset() >= from {
                map.seen(header.last_offset());
            }
            Ok(!is_full)
        })?;
        Ok(!is_full)
    }

    /// Divides the segments that the offset map covers, and all earlier ones, into the groups that
    /// are rewritten.
    fn plan_groups(&mut self) -> Result<(), Error> {
        // Where the offset map ends. That is before `first_uncleanable` if the map became full.
        let end = self.end();
        let segments = self.basis.view.segments();
        let count = segments.partition_point(|segment| segment.base_offset() < end);
        let mut segments = segments.to_vec();
        segments.truncate(count);

        let settings = &self.basis.settings;
        let bounds = Bounds {
            segment_bytes: u64::from(settings.segment_bytes),
            index_bytes: u64::from(settings.segment_index_bytes),
            end: self.first_uncleanable,
        };
        let files = &self.basis.place.files;
        self.groups = group::group(&segments, bounds, |segment| {
            let offset_index_bytes = files.len(&segment.path(INDEX)).unwrap_or(0);
            let time_index_bytes = files.len(&segment.path(TIME_INDEX)).unwrap_or(0);
            (offset_index_bytes, time_index_bytes)
        });

        let from = segments.first().map_or(end, |first| first.base_offset());
        let until = self.first_uncleanable;
        // Restart the transaction tracking at the log's beginning: rewriting also covers the clean range.
        self.transactions = Transactions::new(self.basis.view.aborted_transactions(from, until)?);
        Ok(())
    }

    /// Compacts the next group of segments into one new segment, which the caller must swap into
    /// the log. Returns `None` if all groups are done. Reads and writes the disk.
    pub fn next(&mut self, pace: Pace<'_>) -> Result<Option<Replacement>, Error> {
        let Some(segments) = self.groups.pop_front() else { return Ok(None) };
        let (Some(first), Some(last)) = (segments.first(), segments.last()) else {
            return Ok(None);
        };

        let interval = u64::from(self.basis.settings.index_interval_bytes);
        // Retention falls back on the file's modification time, so the new file inherits it.
        let modified = self.basis.place.files.modified(&last.path(LOG))?;
        let master_key = self.basis.place.master_for_copies(&self.basis.settings)?;
        let mut output =
            Output::create(&self.basis.place, first.base_offset(), interval, master_key.as_ref())?;

        let cleaned = segments.iter().try_for_each(|segment| {
            let is_last = Arc::ptr_eq(segment, last);
            self.clean_into(segment, is_last, &mut output, pace)
        });
        if let Err(error) = cleaned.and_then(|()| output.finish(modified)) {
            output.discard();
            return Err(error);
        }

        self.stats.segments += segments.len();
        self.stats.written_bytes += output.size();
        Ok(Some(output.replace(segments)))
    }

    /// Writes the records of `segment` that survive compaction to `output`.
    ///
    /// `is_last` says that it is the last segment of its group. Its last batch then keeps at least
    /// its header, so that the new segment ends at the same offset as the old ones.
    fn clean_into(
        &mut self,
        segment: &Arc<Segment>,
        is_last: bool,
        output: &mut Output,
        pace: Pace<'_>,
    ) -> Result<(), Error> {
        let Self { basis, map, transactions, stats, now, delay_ms, holds_tombstones, .. } = self;
        // The caller may let the retention of tombstones begin later than now, by `delay_ms`.
        let delete_retention_ms = basis.settings.delete_retention_ms.saturating_add(*delay_ms);
        let rules = Rules { map, now: *now, delete_retention_ms };
        let mut written_bytes = 0;
        let group_end = if is_last {
            let end = segment
                .read_next_offset()
                .map_err(|error| note_damage(&basis.damaged_at, segment, error))?;
            Some(end)
        } else {
            None
        };

        for_each_batch(segment, 0, &basis.damaged_at, &mut |bytes| pace(bytes), |batch| {
            let header = batch.header();
            stats.read_bytes += batch.bytes().len() as u64;

            // Tombstones and markers may go once the batch's delete horizon has passed.
            let has_passed_horizon =
                header.delete_horizon_ms().is_some_and(|horizon| horizon <= *now);
            if has_passed_horizon {
                stats.expired_batches += 1;
            }
            // Even then they stay while a replica is out of sync, and so may not have seen them.
            let expired = has_passed_horizon && !*holds_tombstones;
            // Publish that tombstones or markers may be missing below this batch's end: a replica
            // that is further behind has not seen them. Tombstones beyond the offset map are not
            // removed.
            if expired && (header.is_control() || header.base_offset <= map.latest()) {
                basis.view.raise_complete_from(header.next_offset());
            }

            // Decide what can be told from the header, and then filter the records.
            let mut verdict = judge_batch(basis, transactions, batch, expired, output)?;
            verdict.keep_header |= Some(header.next_offset()) == group_end;
            match rules.filter(batch, verdict)? {
                Kept::Whole => {
                    output.push(header, batch.bytes())?;
                    written_bytes += batch.bytes().len() as u64;
                }
                Kept::Rebuilt(bytes) => {
                    let header = BatchHeader::parse(&bytes)?.unwrap_or(*header);
                    output.push(&header, &bytes)?;
                    written_bytes += bytes.len() as u64;
                }
                Kept::Nothing => {}
            }
            Ok(true)
        })?;

        // The bytes that were read are throttled batch by batch, those written only here.
        if pace(written_bytes) { Ok(()) } else { Err(stopped()) }
    }
}

/// Makes the decisions about a batch that do not depend on its records. `expired` says that the
/// batch's delete horizon has passed.
///
/// Batches must come in log order, because this also advances `transactions`. For the abort marker
/// of a transaction that still has records, it adds an entry to the transaction index of `output`.
fn judge_batch(
    basis: &Basis,
    transactions: &mut Transactions,
    batch: &Batch<'_>,
    expired: bool,
    output: &Output,
) -> Result<Verdict, Fault> {
    let header = batch.header();
    // The header of a producer's batch may have to stay even without records, so that a replica
    // which rebuilds the producer's state from the log finds its epoch and last sequence numbers.
    let keep_header = basis
        .producers
        .get(&header.producer_id)
        .is_some_and(|producer| is_needed_by(producer, header));

    if !header.is_control() {
        let discard = transactions.is_aborted(header);
        return Ok(Verdict { discard, keep_header, is_idle_marker: false, expired });
    }

    let control = transactions.control(header, control_type(batch)?);
    if let Some(aborted) = control.aborted {
        output.aborted(aborted).map_err(Error::from)?;
    }
    // A marker is idle once its transaction has no records left. Even then it stays until its
    // delete horizon.
    Ok(Verdict {
        discard: control.is_idle && expired,
        keep_header,
        is_idle_marker: control.is_idle,
        expired,
    })
}

/// Whether the header of a batch must stay, so that a replica which rebuilds the state of
/// `producer` from the log finds its epoch and its last sequence numbers.
fn is_needed_by(producer: &ProducerEntry, header: &BatchHeader) -> bool {
    match producer.batches() {
        // If the producer's last data batch is unknown, its marker of the current epoch is kept
        // instead.
        [] => header.is_control() && header.producer_epoch == producer.epoch,
        // The batches of a transaction that has ended are not repeated.
        [.., last] if header.is_transactional() => last.last_offset == header.last_offset(),
        batches => batches.iter().any(|batch| batch.last_offset == header.last_offset()),
    }
}

/// An error in a batch, or in its processing.
pub(super) enum Fault {
    Records(vltava_protocol::wire::records::RecordsError),
    Other(Error),
}

impl From<vltava_protocol::wire::records::RecordsError> for Fault {
    fn from(error: vltava_protocol::wire::records::RecordsError) -> Self {
        Self::Records(error)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

/// Records the segment's base offset in `damaged_at` if `error` means a damaged batch.
fn note_damage(damaged_at: &OnceLock<Offset>, segment: &Segment, error: Error) -> Error {
    if matches!(error, Error::Corrupt(_)) {
        // Only the first damaged segment is reported.
        let _ = damaged_at.set(segment.base_offset());
    }
    error
}

/// Calls `visit` with the batches of `segment` from the byte `position` on, checked and decrypted,
/// until it returns `false`.
///
/// Fails if `pace` cancels the work, or if a batch is damaged. For a bad header or crc, the
/// segment's base offset is also recorded in `damaged_at`.
pub(super) fn for_each_batch(
    segment: &Arc<Segment>,
    position: u64,
    damaged_at: &OnceLock<Offset>,
    pace: Pace<'_>,
    mut visit: impl FnMut(&Batch<'_>) -> Result<bool, Fault>,
) -> Result<(), Error> {
    let file = segment.file()?;
    let mut scanner = Scanner::batches(&*file, position, segment.size(), segment.base_offset());
    let mut buffer = Vec::new();
    let note_damaged = |error| note_damage(damaged_at, segment, error);

    while let Some(located) = scanner
        .next_header()
        .map_err(|bad| note_damaged(segment.corrupt(scanner.position(), &bad)))?
    {
        if !pace(located.header.size_in_bytes() as u64) {
            return Err(stopped());
        }

        let corrupt = |bad| segment.corrupt(located.position, &bad);
        let batch = scanner.batch(&located).map_err(|bad| note_damaged(corrupt(bad)))?;
        batch.check_crc().map_err(|error| note_damaged(corrupt(error.into())))?;

        let batch = segment.place().plain(batch, &mut buffer)?;
        match visit(&batch) {
            Ok(true) => {}
            Ok(false) => break,
            Err(Fault::Records(error)) => return Err(corrupt(error.into())),
            Err(Fault::Other(error)) => return Err(error),
        }
    }
    Ok(())
}

/// Removes the files of an interrupted compaction, so that a restart does not take them for complete ones. No other
/// compaction runs for this log.
pub(in super::super) fn remove_leftovers(place: &Place) -> Result<(), Error> {
    let dir = place.dir();
    for entry in place.files.list(&dir).map_err(Error::io(dir.display()))? {
        let unstaged = [CLEANED, SWAP].into_iter().find_map(|stage| entry.name.strip_suffix(stage));
        let is_segment_file = unstaged.is_some_and(|name| {
            names::SEGMENT_SUFFIXES.iter().any(|suffix| names::offset(name, suffix).is_some())
        });
        if is_segment_file {
            place.files.remove(&dir.join(&entry.name)).map_err(Error::io(&entry.name))?;
        }
    }
    Ok(())
}
