//! Reads a log's directory after a stop, clean or not.
//!
//! After a clean stop nothing is checked: the end of the log is read, and the last producers' snapshot. After any other
//! stop the records above the recovery point are checked: the log ends at the first damaged batch, and everything after
//! it is removed, or kept beside the log if it is intact (`kept`). Indexes, leader epochs and producers are rebuilt
//! for that part only.
//!
//! ```text
//! ├── trusted: synced before ──┤├── checked: crc, order, epochs ──┤✂ removed: torn, or behind a torn batch
//! segment │ segment │ segment  ▲ recovery point                   ▲ the log ends here
//! ```
//!
//! No record is lost that was acknowledged as durable: all of these are below the recovery point. Kafka does the same
//! (`LogLoader`, `LogSegment.recover`), but checks the first segment from its beginning, where this code starts at the
//! last valid index entry below the recovery point.
//!
//! After a failed sync the page cache may have records that the disk does not have. So the checked part is rewritten,
//! and the next sync covers it, if this process had the log open before, or an earlier one has recorded a failure
//! (`failed_sync`). A process may die before it records that, so a log that promises syncs is always rewritten.
//!
//! Read in the order of [`load`]: directory (`tidy`), epochs, missing indexes, the part above the recovery point,
//! producers.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use crate::encryption::{is_encrypted, key_id};
use crate::epoch_recovery::{explained_start, read_epochs, with_earlier_epochs};
use crate::epochs::Epochs;
use crate::files::{Durability, remove_if_there, replace};
use crate::kept::{Kind, rescue};
use crate::open::or_later;
use crate::producers::{Marker, Producers, marker, snapshot};
use crate::rebuild::rebuild_producers;
use crate::rewrite::rewrite;
use crate::scan::{Bad, Found, Scanner};
use crate::segment::{Newest, Place, Segment};
use crate::settings::LogSettings;
use crate::txn_index::AbortedTxn;
use crate::{OpenOptions, making, names, old_format, tidy};
use vltava_protocol::error::Error;
use vltava_protocol::types::{METADATA_TOPIC, Millis, NONE, Offset, TopicId, TopicPartition};
use vltava_runtime::faults;

/// The state of a log that recovery has read from its directory.
pub(super) struct Loaded {
    /// The log's segments; at least one.
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) log_start_offset: Offset,
    /// The start that the files give a reason for: see [`crate::removals`].
    pub(super) explained_start: Offset,
    pub(super) log_end_offset: Offset,
    pub(super) recovery_point: Offset,
    pub(super) epochs: Epochs,
    /// Whether the leader epoch file is up to date.
    pub(super) epochs_stored: bool,
    pub(super) producers: Producers,
    pub(super) snapshots: BTreeSet<Offset>,
    /// The offset from which records may be missing after a crash; see [`Log::gap`](crate::Log::gap).
    pub(super) gap: Option<Offset>,
    /// Whether batches within a segment skip offsets before `gap`, although compaction is off.
    pub(super) was_compacted: bool,
    /// Whether the directory was created just now.
    pub(super) new_dir: bool,
    /// The topic id of the directory, if it was read.
    pub(super) topic_id: Option<TopicId>,
}

/// Recovers a log's state from its directory `place`, or creates the directory.
pub(super) fn load(
    place: &Arc<Place>,
    at: &TopicPartition,
    settings: &LogSettings,
    options: &OpenOptions,
) -> Result<Loaded, Error> {
    let Some(found) = tidy::tidy(place)? else { return making::make(place, at, options) };
    let segments = existing_segments(place, &found.logs)?;
    let (epochs, epochs_intact) = read_epochs(place, &segments, found.has_epochs)?;
    let explained = explained_start(&epochs, epochs_intact, settings, options);
    let mut loading = Loading {
        place,
        settings,
        options,
        segments,
        snapshots: found.snapshots,
        epochs,
        gap: None,
        was_compacted: false,
    };
    loading.rebuild_missing(&found.unindexed)?;
    let before = loading.epochs.clone();
    let recovered = loading.recover()?;
    // The checkpointed start of the log may be above its end after a power loss.
    let (log_end_offset, producers) = loading.settle_start(recovered)?;
    let Loading { segments, mut snapshots, mut epochs, gap, was_compacted, .. } = loading;
    let first = segments.first().expect("`settle_start` leaves at least one segment").base_offset();
    let has_copies = settings.tier.is_some() && !faults::is_planted("start-raised-to-local");
    let log_start_offset = options.log_start_offset.max(if has_copies { 0 } else { first });
    // Epochs and snapshots are written before the records are synced, and may be ahead of them.
    epochs.truncate_from_end(log_end_offset);
    if !options.clean_shutdown && !has_copies {
        epochs = with_earlier_epochs(epochs, &segments, log_start_offset, log_end_offset)?;
    }
    epochs.truncate_from_start(log_start_offset);
    remove_snapshots(place, &snapshots.split_off(&(log_end_offset + 1)))?;
    let producers = match producers {
        Some(producers) => producers,
        // A clean stop writes a snapshot if there are producers.
        None if options.clean_shutdown && snapshots.is_empty() => Producers::default(),
        None => {
            let expiration_ms = settings.producer_id_expiration_ms;
            let now = options.now;
            rebuild_producers(place, &segments, &mut snapshots, log_end_offset, expiration_ms, now)?
        }
    };
    // Recovery does not raise the recovery point, because the records may only be in the page cache. The next flush
    // syncs them.
    let recovery_point = if options.clean_shutdown {
        log_end_offset
    } else {
        options.recovery_point.min(log_end_offset)
    };
    let epochs_stored = epochs_intact && before == epochs;
    // Close the files: a node may have ten thousand partitions.
    segments.iter().for_each(|segment| segment.close_file());
    Ok(Loaded {
        segments,
        log_start_offset,
        explained_start: explained.min(log_start_offset),
        log_end_offset,
        recovery_point,
        epochs,
        epochs_stored,
        producers,
        snapshots,
        gap: gap.filter(|gap| *gap < log_end_offset),
        was_compacted,
        new_dir: false,
        topic_id: None,
    })
}

/// Durably removes the snapshots of lost records: later they would be mistaken for snapshots of other records.
fn remove_snapshots(place: &Place, offsets: &BTreeSet<Offset>) -> Result<(), Error> {
    if offsets.is_empty() {
        return Ok(());
    }
    for offset in offsets {
        remove_if_there(&*place.files, &place.dir().join(names::file(*offset, names::SNAPSHOT)))?;
    }
    or_later(place.files.fsync_dir(&place.dir()).map_err(Error::from))
}

/// The segments that begin at `base_offsets`, in this order.
fn existing_segments(
    place: &Arc<Place>,
    base_offsets: &BTreeSet<Offset>,
) -> Result<Vec<Arc<Segment>>, Error> {
    let mut segments = Vec::with_capacity(base_offsets.len().max(1));
    for base_offset in base_offsets {
        let path = place.dir().join(names::file(*base_offset, names::LOG));
        let size = place.files.len(&path).map_err(Error::io(path.display()))?;
        segments.push(Segment::existing(place, *base_offset, size));
    }
    if let Some(active) = segments.last() {
        // A killed process may have left preallocated space.
        let path = active.path(names::LOG);
        place.files.release_reserve(&path).map_err(Error::io(path.display()))?;
    }
    Ok(segments)
}

struct Loading<'a> {
    place: &'a Arc<Place>,
    settings: &'a LogSettings,
    options: &'a OpenOptions,
    segments: Vec<Arc<Segment>>,
    snapshots: BTreeSet<Offset>,
    epochs: Epochs,
    /// The offset of the first gap in the checked records.
    gap: Option<Offset>,
    was_compacted: bool,
}

/// The offset after the last valid batch; and the producers, if all batches since their snapshot were read.
type Recovered = (Offset, Option<Producers>);

/// The result of checking a segment.
struct Checked {
    next_offset: Offset,
    /// Whether any batch skips offsets.
    has_skips: bool,
    /// The first offset that the last batch skips.
    last_skip: Option<Offset>,
    /// The transactions that the valid batches abort.
    aborted: Vec<AbortedTxn>,
    /// The reason why the valid batches end before the file does.
    bad: Option<String>,
}

impl Loading<'_> {
    /// Rebuilds the indexes of the segments at `bases`, which have no index files.
    fn rebuild_missing(&mut self, bases: &BTreeSet<Offset>) -> Result<(), Error> {
        // The indexes above the recovery point are rebuilt when those segments are checked.
        let tail = if self.options.clean_shutdown {
            usize::MAX
        } else {
            self.tail(self.options.recovery_point)
        };
        let lacking =
            |segment: &&Arc<Segment>| bases.contains(&segment.base_offset()) && segment.size() > 0;
        let lacking: Vec<_> = self.segments.iter().take(tail).filter(lacking).cloned().collect();
        for segment in &lacking {
            tracing::warn!(path = %segment.path(names::LOG).display(), "rebuilding a missing index");
            // Do the transaction index first: once the other indexes exist, nothing shows that it may be lost.
            if self.place.files.len(&segment.path(names::TXN_INDEX)).is_err() {
                self.restore_snapshot(segment.base_offset())?;
                segment.suspect_aborted()?;
                segment.aborted()?;
            }
            segment.clear_indexes();
            self.index_closed(segment, 0, segment.base_offset())?;
            // Sync the rebuilt indexes now: the next start trusts any that exist, and a flush may be days away.
            or_later(segment.sync_indexes())?;
        }
        Ok(())
    }

    /// Writes the producers' snapshot at the beginning of a segment, if it is missing and can be derived from earlier
    /// segments.
    fn restore_snapshot(&mut self, offset: Offset) -> Result<(), Error> {
        let first = self.segments.first().map_or(offset, |first| first.base_offset());
        if first == offset || self.snapshots.contains(&offset) {
            return Ok(());
        }
        let place = self.place;
        let snapshots = &mut self.snapshots;
        let now = self.options.now;
        let producers =
            match rebuild_producers(place, &self.segments, snapshots, offset, Millis::MAX, now) {
                // A damaged batch prevents the snapshot; readers will report the damage.
                Err(Error::Corrupt(_)) => return Ok(()),
                producers => producers?,
            };
        let path = place.dir().join(names::file(offset, names::SNAPSHOT));
        let bytes = snapshot::encode(producers.active());
        let written = replace(&*place.files, &path, &bytes, Durability::Content);
        snapshots.extend(written.is_ok().then_some(offset));
        or_later(written.map_err(Error::io(path.display())))
    }

    /// The index of the segment with `offset`.
    fn tail(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base_offset() <= offset).saturating_sub(1)
    }

    fn recover(&mut self) -> Result<Recovered, Error> {
        let Some(last) = self.segments.last().cloned() else {
            return Ok((self.options.log_start_offset, Some(Producers::default())));
        };
        if self.options.clean_shutdown {
            match last.read_next_offset() {
                Err(Error::Corrupt(what)) => {
                    tracing::warn!(%what, "checking the last segment in spite of a clean stop");
                    return self.recover_from(last.base_offset());
                }
                other => return Ok((other?, None)),
            }
        }
        self.recover_from(self.options.recovery_point)
    }

    /// Checks everything from the batch before `recovery_point` on.
    fn recover_from(&mut self, recovery_point: Offset) -> Result<Recovered, Error> {
        let at = self.tail(recovery_point);
        let first = self.segments[at].clone();
        if at > 0 && first.base_offset() == recovery_point && self.settings.syncs_records() {
            self.complete_indexes(at - 1, recovery_point)?;
        }
        let (position, offset) = trusted_start(&first, recovery_point)?;
        let expiration_ms = self.settings.producer_id_expiration_ms;
        let now = self.options.now;
        // Up to `offset` the producers come from the snapshots and the batches, and after that from the check.
        let mut producers = rebuild_producers(
            self.place,
            &self.segments,
            &mut self.snapshots,
            offset,
            expiration_ms,
            now,
        )?;
        let mut epochs = std::mem::take(&mut self.epochs);
        epochs.truncate_from_end(offset + 1);
        let checked = self.check_tail(at, position, offset, &mut producers, &mut epochs);
        self.epochs = epochs;
        Ok((checked?, Some(producers)))
    }

    /// Adds the last entries to the indexes of a segment that was closed just before the crash. Its records were synced
    /// while it was active; its index files are synced with the next segment's records, and those never were.
    fn complete_indexes(&self, at: usize, end: Offset) -> Result<(), Error> {
        let segment = &self.segments[at];
        let (position, offset) = trusted_start(segment, end)?;
        self.index_closed(segment, position, offset)
    }

    /// Enters the batches of a closed segment into its indexes, from the one at `position` on.
    fn index_closed(
        &self,
        segment: &Arc<Segment>,
        position: u64,
        offset: Offset,
    ) -> Result<(), Error> {
        let size = segment.size();
        let mut producers = Producers::default();
        let mut epochs = Epochs::default();
        let checked = self.check(segment, position, offset, &mut producers, &mut epochs, false)?;
        if let Some(why) = checked.bad {
            tracing::error!(path = %segment.path(names::LOG).display(), %why, "a closed segment is damaged");
            // Nothing is cut below the recovery point: readers that come to the damage get an error (`verify`).
            segment.set_size(size);
        }
        or_later(segment.store_indexes())
    }

    /// Checks segment by segment from `first` on. The log ends at the first damaged batch: its file is cut there, and
    /// the later segments are removed, because their offsets would not continue the log.
    fn check_tail(
        &mut self,
        first: usize,
        mut position: u64,
        mut offset: Offset,
        producers: &mut Producers,
        epochs: &mut Epochs,
    ) -> Result<Offset, Error> {
        let mut at = first;
        while let Some(segment) = self.segments.get(at).cloned() {
            if at > first {
                if segment.base_offset() < offset {
                    // A truncation removed this segment, and a power loss brought it back. The records that replaced it
                    // are in another segment.
                    tracing::warn!(path = %segment.path(names::LOG).display(), offset, "removing a truncated segment that reappeared after a power loss");
                    self.segments.remove(at);
                    self.remove(&[segment])?;
                    continue;
                }
                self.gap = self.gap.or(self.missing(offset, segment.base_offset()));
                segment.clear_indexes();
            }
            let mended =
                self.options.mending.mend(&segment, (position, offset), &self.options.owner);
            mended.map_err(Error::io(segment.path(names::LOG).display()))?;
            let size = segment.size();
            // An earlier process may have written the transaction index without syncing it.
            segment.doubt_aborted();
            let checked = self.check(&segment, position, offset, producers, epochs, true)?;
            segment.suspect_aborted()?;
            segment.replace_aborted(offset, &checked.aborted)?;
            if (self.options.reopened || self.settings.syncs_records())
                && let Err(error) = rewrite(&segment, position)
            {
                if !error.is_shortage() {
                    return Err(error);
                }
                // The log stays readable; recording a sync failure makes the next flush retry the rewrite.
                self.place.sync_failures.add();
            }
            // Store a closed segment's indexes now, because they are never written again.
            if at + 1 < self.segments.len() {
                or_later(segment.store_indexes())?;
            }
            position = 0;
            offset = checked.next_offset;
            self.was_compacted |= checked.has_skips && self.gap.is_none();
            // No checksum covers a batch's offset: only what follows it shows that no bit has flipped.
            let next = self.segments.get(at + 1).filter(|_| checked.bad.is_none());
            let is_confirmed = next.is_some_and(|next| next.base_offset() == offset);
            self.gap = self.gap.or(checked.last_skip.filter(|_| !is_confirmed));
            let Some(why) = checked.bad else {
                at += 1;
                continue;
            };
            tracing::warn!(path = %segment.path(names::LOG).display(), offset, %why, "recovery found a damaged batch: truncating the log there");
            self.end_at_damage(at, offset, size)?;
            break;
        }
        Ok(offset)
    }

    /// Ends the log at the damaged batch at `offset` in the segment `at`, whose file has `size` bytes.
    fn end_at_damage(&mut self, at: usize, offset: Offset, size: u64) -> Result<(), Error> {
        let segment = self.segments[at].clone();
        self.rescue_behind(at, offset)?;
        let kept = segment.size();
        // Truncate the segment and sync it, like any truncation.
        segment.cut(kept, true)?;
        if offset <= self.options.recovery_point {
            or_later(segment.sync_aborted().map_err(Error::from))?;
        }
        tracing::info!(bytes = size - kept, "truncated the damaged end of the log");
        let gone = self.segments.split_off(at + 1);
        self.remove(&gone)?;
        if !gone.is_empty() {
            or_later(self.place.files.fsync_dir(&self.place.dir()).map_err(Error::from))?;
        }
        Ok(())
    }

    /// Keeps the intact records after the damage at `offset` in the segment `at`.
    fn rescue_behind(&self, at: usize, offset: Offset) -> Result<(), Error> {
        let name =
            self.place.dir().file_name().map(|name| names::directory(&name.to_string_lossy()));
        let kind = match name {
            _ if self.options.owner.is_alone => Kind::Damaged,
            Some(names::Directory::Partition(at)) if at.topic != METADATA_TOPIC => Kind::Aside,
            // The quorum repairs its own log, and the copy of a move has its original.
            _ => return Ok(()),
        };
        let damaged = &self.segments[at];
        let later = &self.segments[at + 1..];
        let rescued = rescue(self.place, damaged, offset, later, kind, self.options.now);
        if let Some(folder) = rescued.map_err(Error::io(damaged.path(names::LOG).display()))? {
            tracing::error!(folder = %folder.display(), offset,
                "records after a damaged batch were moved out of the log: `vltava dump-log` reads them");
        }
        Ok(())
    }

    /// The first offset that is missing between records that end at `end` and others that begin at `next`. Those below
    /// the start of the log were deleted, and compaction takes only records that are synced.
    fn missing(&self, end: Offset, next: Offset) -> Option<Offset> {
        Some(end.max(self.options.log_start_offset).max(self.options.cleaned))
            .filter(|end| *end < next)
    }

    /// Reads the batches of `segment` from `position` on, with offsets of at least `offset`. Adds them to the indexes,
    /// producers and epochs. With `may_cut`, the caller truncates the damaged rest. The segment's size becomes that of
    /// its valid batches.
    fn check(
        &self,
        segment: &Arc<Segment>,
        position: u64,
        offset: Offset,
        producers: &mut Producers,
        epochs: &mut Epochs,
        may_cut: bool,
    ) -> Result<Checked, Error> {
        let file = segment.file()?;
        let mut newest = segment.indexed_newest()?;
        let mut next_offset = offset.max(segment.base_offset());
        let mut since_index = 0;
        let mut scanner = Scanner::batches(&*file, position, segment.size(), next_offset);
        let mut end = position;
        let mut last_epoch = NONE;
        let mut aborted = Vec::new();
        let mut has_skips = false;
        let mut last_skip = None;
        let bad = loop {
            let (found, marker) = match self.next_valid_batch(&mut scanner, segment.base_offset()) {
                Ok(Some(found)) => found,
                Ok(None) => break None,
                Err(Bad::Io(error)) => {
                    return Err(Error::io(segment.path(names::LOG).display())(error));
                }
                Err(_)
                    if may_cut
                        && old_format::is_record(&*file, scanner.position(), segment.size())? =>
                {
                    return Err(old_format::refusal(segment));
                }
                Err(bad) => break Some(bad.to_string()),
            };
            let header = &found.header;
            // A batch with an older epoch is left over from a truncation that a power loss has partly undone.
            if header.partition_leader_epoch < last_epoch {
                break Some(format!(
                    "leader epoch {} follows the higher epoch {last_epoch}",
                    header.partition_leader_epoch
                ));
            }
            last_epoch = header.partition_leader_epoch;
            // A lost write leaves invalid bytes, so skipped offsets are those of a compaction or a mirror's source.
            if !self.settings.compact {
                last_skip = self.missing(next_offset, header.base_offset);
                has_skips |= last_skip.is_some();
            }
            if header.has_producer_id() {
                let ended = producers.replay(header, marker);
                aborted.extend(ended.and_then(|(txn, stable)| AbortedTxn::of(&txn, stable)));
            }
            // As in an append, the first batch with the newest timestamp counts.
            if header.max_timestamp > newest.timestamp {
                newest = Newest { timestamp: header.max_timestamp, offset: header.last_offset() };
            }
            epochs.note_batch(header.partition_leader_epoch, header.base_offset);
            // Add index entries where an append would, so that recovery leaves a complete index file unchanged.
            if since_index > u64::from(self.settings.index_interval_bytes) {
                segment.index(header.last_offset(), found.position, newest)?;
                since_index = 0;
            }
            since_index += header.size_in_bytes() as u64;
            next_offset = header.next_offset();
            end = found.end();
        };
        segment.set_newest(newest);
        segment.set_size(end);
        Ok(Checked { next_offset, has_skips, last_skip, aborted, bad })
    }

    /// The next batch with a correct crc, and its marker if it is one.
    fn next_valid_batch(
        &self,
        scanner: &mut Scanner<'_>,
        base_offset: Offset,
    ) -> Result<Option<(Found, Option<Marker>)>, Bad> {
        let Some(found) = scanner.next_header()? else { return Ok(None) };
        // An index entry could not hold this relative offset, so this node never wrote the batch.
        if found.header.last_offset().saturating_sub(base_offset) > Offset::from(i32::MAX) {
            return Err(Bad::Order(found.header.last_offset()));
        }
        let batch = scanner.batch(&found)?;
        batch.check_crc()?;
        // Data keys of batches below the recovery point were synced: if one is missing, somebody removed it.
        if is_encrypted(&found.header) && found.header.base_offset >= self.options.recovery_point {
            let id = key_id(batch.bytes()).unwrap_or_default();
            let known = self.place.has_data_key(id);
            if !known.map_err(|error| Bad::Io(io::Error::other(error.to_string())))? {
                return Err(Bad::Key(id));
            }
        }
        let marker = if found.header.is_control() { marker(&batch) } else { None };
        Ok(Some((found, marker)))
    }

    /// Applies the log start offset. If all records are below it, the log becomes empty, without producers. Takes and
    /// returns the result of [`Loading::recover`].
    fn settle_start(&mut self, mut found: Recovered) -> Result<Recovered, Error> {
        let log_end_offset = found.0;
        let start = self.options.log_start_offset;
        if log_end_offset < start {
            tracing::warn!(
                log_end_offset,
                start,
                "the log ends before its start offset: it becomes empty"
            );
            // Snapshots are removed before the records: a later start would trust snapshots without records.
            for offset in std::mem::take(&mut self.snapshots) {
                let path = self.place.dir().join(names::file(offset, names::SNAPSHOT));
                remove_if_there(&*self.place.files, &path)?;
            }
            let gone = std::mem::take(&mut self.segments);
            self.remove(&gone)?;
            self.epochs.clear();
            found = (start, Some(Producers::default()));
        }
        if self.segments.is_empty() {
            self.segments.push(Segment::create(self.place, start)?);
        }
        Ok(found)
    }

    /// Removes files at once, without `file.delete.delay.ms`: a log that is being opened has no readers.
    fn remove(&mut self, segments: &[Arc<Segment>]) -> Result<(), Error> {
        for segment in segments {
            segment.close_file();
            for suffix in names::SEGMENT_SUFFIXES {
                remove_if_there(&*self.place.files, &segment.path(suffix))?;
            }
        }
        Ok(())
    }
}

/// The first batch to check in a segment whose records below `recovery_point` are synced: the one that the last valid
/// index entry leads to. Gives its position and first offset. The later entries are removed.
fn trusted_start(segment: &Arc<Segment>, recovery_point: Offset) -> Result<(u64, Offset), Error> {
    if segment.base_offset() < recovery_point
        && let Some(found) = segment.trust_indexes_to(recovery_point)?
    {
        return Ok((found.position, found.header.base_offset));
    }
    segment.clear_indexes();
    Ok((0, segment.base_offset()))
}
