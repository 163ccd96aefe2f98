//! Computes a digest of a log's records, by which replicas are compared. It works in small steps, changes nothing, and
//! leaves the page cache as it has found it.
//!
//! A digest covers either the batches as they were written, or what a reader of committed records ends up with in a
//! compacted log: the last value of each key, with its offset. That is the same however far a replica is compacted.
//! Encryption, and where a diskless batch is stored, make no difference.
//!
//! The *scope* says what is compared: the offsets `from..to`, and for a compacted log which `keys`.
//! The range is divided into parts, and the digest has a sum of hashes for each part.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::num::NonZeroU64;
use std::sync::Arc;

use twox_hash::XxHash3_64;

use crate::cleaner::{OffsetMap, for_each_record};
use crate::files::File;
use crate::reference::Reference;
use crate::scan::{ScanError, Scanner};
use crate::segment::Segment;
use crate::view::PartitionView;
use vltava_protocol::comparison::{Answer, Keys, PARTS, Scope};
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::{Batch, BatchHeader, Record};
use vltava_runtime::system::{Advice, system};

/// The bytes that one step reads, unless a batch is larger.
const STEP_BYTES: u64 = 1 << 20;
/// The most memory for the keys of the part of a log that is not compacted.
const KEYS_BYTES_MAX: u64 = 48 << 20;
/// The largest page of any platform.
const PAGE_BYTES: u64 = 64 << 10;

/// A digest that is being computed.
pub struct Digest {
    scope: Scope,
    view: Arc<PartitionView>,
    /// The first offsets of the aborted transactions, by their producers and last offsets.
    aborted: BTreeMap<(i64, Offset), Offset>,
    /// The last offset of each key that may have several records.
    latest: OffsetMap,
    /// Whether this is the first pass, which fills `latest`. A second pass computes the sums.
    is_mapping: bool,
    /// The first offset that this pass has not read.
    next: Offset,
    /// The sum of the hashes in each of the [`PARTS`] equal ranges of the scope's offsets.
    sums: Vec<u64>,
}

impl Digest {
    /// Begins a digest of a log whose records below the offset `cleaned` are compacted. Reads the
    /// disk.
    pub fn begin(view: Arc<PartitionView>, scope: Scope, cleaned: Offset) -> Result<Self, Error> {
        let aborted = view.aborted_transactions(scope.from, scope.to.max(scope.stable))?;
        view.raise_compacted_end(cleaned);
        let first_dirty = cleaned.max(scope.from);

        // Only the part that is not compacted can have several records for a key.
        let keys_max =
            if scope.keys.is_some() { scope.stable.saturating_sub(first_dirty).max(0) } else { 0 };
        Ok(Self {
            scope,
            view,
            aborted: BTreeMap::from_iter(
                aborted.iter().map(|txn| ((txn.producer_id, txn.last_offset), txn.first_offset)),
            ),
            latest: OffsetMap::new(keys_max.unsigned_abs(), KEYS_BYTES_MAX, 0.9),
            is_mapping: scope.keys.is_some(),
            next: if scope.keys.is_some() { first_dirty } else { scope.from },
            sums: vec![0; PARTS],
        })
    }

    /// Reads the next megabyte or so of batches from the disk. Returns [`Answer::Pending`] as long
    /// as more steps are needed.
    ///
    /// A compacted log is read twice: the first pass (`is_mapping`) finds the last offset of each
    /// key, and the second pass sums up the records at those offsets.
    pub fn step(&mut self) -> Result<Answer, Error> {
        // The first pass reads beyond the compared range, as far as `scope.stable`, because a later
        // record may replace the value of a key in the range.
        let end = if self.is_mapping { self.scope.stable } else { self.scope.to };
        // Fetched anew in each step: a digest may take hours, and the files of replaced segments do
        // not stay that long.
        let segments = self.view.segments().to_vec();
        if self.may_have_lost_records() {
            return Ok(log_changed_answer());
        }

        let index = segments
            .partition_point(|segment| segment.base_offset() <= self.next)
            .saturating_sub(1);
        let segment = match segments.get(index) {
            Some(segment) if self.next < end => segment,
            _ => return Ok(self.finish_pass()),
        };

        let next_before = self.next;
        let answer = match self.read(segment, end) {
            // The segment was deleted or replaced during the read, so the error is no damage.
            Err(_) if segment.is_deleted() => log_changed_answer(),
            Err(Error::Corrupt(_)) => Answer::Damaged(self.next),
            answer => answer?,
        };

        // No batch was read, so go on with the following segment.
        if self.next == next_before {
            self.next = segments.get(index + 1).map_or(end, |following| following.base_offset());
        }
        Ok(answer)
    }

    /// Begins the second pass after the mapping of keys, or returns the finished digest.
    fn finish_pass(&mut self) -> Answer {
        if self.is_mapping {
            self.is_mapping = false;
            self.next = self.scope.from;
            return Answer::Pending;
        }
        Answer::Digest(std::mem::take(&mut self.sums))
    }

    /// Whether compaction or retention may have removed records that the digest must cover.
    fn may_have_lost_records(&self) -> bool {
        let Scope { from, stable, keys, .. } = self.scope;
        // Compaction below `stable` removes none of the last values of keys.
        let compaction_allowed_to = if keys.is_some() { stable } else { from };
        let first_needed = if self.is_mapping { from } else { self.next };
        self.view.compacted_end() > compaction_allowed_to
            || self.view.local_start_offset() > first_needed
    }

    /// Adds about [`STEP_BYTES`] of the batches of `segment` to the digest, from `self.next` up to
    /// the offset `end`, and advances `self.next`. Any answer but [`Answer::Pending`] ends the
    /// digest.
    fn read(&mut self, segment: &Arc<Segment>, end: Offset) -> Result<Answer, Error> {
        let size = segment.size();
        // A handle of its own, so that the kernel's read-ahead for consumers stays as it is.
        let file = segment.open_file()?;
        // Switch off the read-ahead, so that only the bytes of this step enter the page cache. An
        // empty range stands for the whole file.
        advise(&*file, 0, 0, Advice::Random);

        let from = self.next.max(segment.base_offset());
        let Some(first) = segment.locate(from, size)? else { return Ok(Answer::Pending) };
        let stop_position = size.min(first.position + STEP_BYTES);
        let was_uncached = is_uncached(&*file, first.position, stop_position);

        let mut scanner = Scanner::batches(&*file, first.position, size, segment.base_offset())
            .stopping_at(stop_position);
        let mut answer = Answer::Pending;
        let mut buffer = Vec::new();
        while answer == Answer::Pending && self.next < end && scanner.position() < stop_position {
            let position = scanner.position();
            let corrupt = |bad: ScanError| segment.corrupt(position, &bad);
            let Some(located) = scanner.next_header().map_err(corrupt)? else { break };
            let batch = scanner.batch(&located).map_err(corrupt)?;
            batch.check_crc().map_err(|error| corrupt(error.into()))?;
            answer = self.add(&segment.place().plain(batch, &mut buffer)?)?;
            self.next = located.header.next_offset();
        }

        // If these pages were not cached before, drop them from the page cache again, so that a
        // digest does not push out what consumers need.
        if was_uncached {
            let pages_start = first.position / PAGE_BYTES * PAGE_BYTES;
            let pages_end = scanner.position().max(stop_position) + PAGE_BYTES;
            advise(&*file, pages_start, pages_end, Advice::DontNeed);
        }
        Ok(answer)
    }

    /// Adds a decrypted batch to the digest: as a whole, or record by record if keys are compared.
    /// Any answer but [`Answer::Pending`] ends the digest.
    fn add(&mut self, batch: &Batch<'_>) -> Result<Answer, Error> {
        let header = batch.header();
        // A diskless topic's log has references, which stand for batches in object storage.
        let reference = Reference::parse(batch)?;
        let is_aborted = self.is_aborted(header);

        let Some(keys) = self.scope.keys else {
            // The scope names no keys, so whole batches are compared. A reference counts with the
            // crc of the batch that it stands for.
            let crc = reference.map_or(header.crc, |real| real.crc);
            let epoch = header.partition_leader_epoch;
            let fields = [header.last_offset(), epoch.into(), crc.into(), is_aborted.into()];
            self.add_to_sum(
                header.base_offset,
                XxHash3_64::oneshot(fields.map(i64::to_be_bytes).as_flattened()),
            );
            return Ok(Answer::Pending);
        };

        if reference.is_some() {
            return Ok(Answer::Unknown("compacted diskless topics cannot be compared yet".into()));
        }
        let mut has_room = true;
        if !header.is_control() && !is_aborted {
            for_each_record(batch, |record| {
                has_room = self.add_record(record, keys);
                has_room
            })?;
        }
        Ok(if has_room { Answer::Pending } else { Answer::TooManyKeys })
    }

    /// Notes the record's offset for its key in the first pass. In the second pass, adds the record
    /// to the sums if it is the last value of its key.
    ///
    /// Returns `false` if there is no memory for the key.
    fn add_record(&mut self, record: &Record<'_>, keys: Keys) -> bool {
        // If not all keys fit into memory, they are divided by hash into shares, one for each
        // digest.
        let key_hash = XxHash3_64::oneshot(record.key.unwrap_or_default());
        let is_in_share = key_hash.checked_rem(keys.shares) == Some(keys.share);
        // The first batch may begin before `self.next`, where the scope begins. Skip those records:
        // the map is not sized for them, and being older they replace no record in the scope.
        let is_in_range = (self.next..self.scope.stable).contains(&record.offset);
        if !is_in_share || !is_in_range {
            return true;
        }

        // The first pass only notes the last offset of each key.
        if self.is_mapping {
            return match record.key {
                Some(key) => self.latest.put(key, record.offset),
                None => true,
            };
        }

        // A key whose last record is a tombstone counts as absent, because one replica may have
        // removed the tombstone already. Records without a key count only if the scope says so.
        let is_last_value = match record.key {
            Some(key) => {
                record.value.is_some()
                    && self.latest.get(key).is_none_or(|latest| latest <= record.offset)
            }
            None => keys.with_keyless,
        };
        if is_last_value {
            let headers =
                record.headers.flat_map(|header| [header.key, header.value.unwrap_or_default()]);
            let fields = record.value.into_iter().chain(headers);
            self.add_to_sum(record.offset, fields.fold(key_hash, XxHash3_64::oneshot_with_seed));
        }
        true
    }

    /// Whether the batch has records of an aborted transaction.
    fn is_aborted(&self, header: &BatchHeader) -> bool {
        let id = header.producer_id;
        let offset = header.base_offset;
        let next_aborted = self.aborted.range((id, offset)..=(id, Offset::MAX)).next();
        // A marker is left out: a replica that lacks the records of its transaction has no entry for it.
        header.is_transactional()
            && !header.is_control()
            && next_aborted.is_some_and(|(_, first)| *first <= offset)
    }

    /// Adds the `hash` of the batch or record at `offset` to the sum of its part.
    fn add_to_sum(&mut self, offset: Offset, hash: u64) {
        if (self.scope.from..self.scope.to).contains(&offset) {
            let part =
                &mut self.sums[((offset - self.scope.from) / self.scope.part_len()) as usize];
            *part = part.wrapping_add(XxHash3_64::oneshot_with_seed(hash, &offset.to_be_bytes()));
        }
    }
}

/// The answer for a log that has lost records which the digest needs.
fn log_changed_answer() -> Answer {
    Answer::Unknown("retention or compaction has changed its log meanwhile".into())
}

/// Advises the kernel on the bytes from `from` to `to`, or up to the file's end if both are equal.
fn advise(file: &dyn File, from: u64, to: u64, advice: Advice) {
    if let Some(file) = file.as_std() {
        system().advise(file, from, NonZeroU64::new(to - from), advice);
    }
}

/// Whether the file system says that the bytes from `from` to `to` are not in the page cache, by two samples.
fn is_uncached(file: &dyn File, from: u64, to: u64) -> bool {
    [from.midpoint(to), to.saturating_sub(1)].into_iter().any(|position| {
        file.read_cached_at(&mut [0], position)
            .is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    })
}
