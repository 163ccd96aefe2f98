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
use crate::open::ignore_shortage;
use crate::producers::{Marker, Producers, marker, snapshot};
use crate::rebuild::rebuild_producers;
use crate::rewrite::rewrite;
use crate::scan::{LocatedBatch, ScanError, Scanner};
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
    /// The highest log start offset that the files account for: see [`crate::removals`].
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

/// Recovers a log's state from its directory `place`, or creates the directory if it is missing.
///
/// Rebuilds missing indexes, checks the records that may not be synced, and then makes the leader
/// epochs and the producers' snapshots agree with the records that are left.
pub(super) fn load(
    place: &Arc<Place>,
    partition: &TopicPartition,
    settings: &LogSettings,
    options: &OpenOptions,
) -> Result<Loaded, Error> {
    // Clean up after a crash and list the files. Without a directory, create an empty log.
    let Some(listing) = tidy::tidy(place)? else { return making::make(place, partition, options) };
    let segments = existing_segments(place, &listing.logs)?;
    let (epochs, epochs_intact) = read_epochs(place, &segments, listing.has_epochs)?;
    // The offset up to which records are known to have been deleted on purpose, and not lost. It is
    // derived from the epochs, so it must be taken before they change.
    let explained_start = explained_start(&epochs, epochs_intact, settings, options);

    let mut loading = Loading {
        place,
        settings,
        options,
        segments,
        snapshots: listing.snapshots,
        epochs,
        gap: None,
        was_compacted: false,
    };
    loading.rebuild_missing(&listing.unindexed)?;
    let epochs_before = loading.epochs.clone();
    // Find the end of the log. After a crash, this checks the records above the recovery point.
    let recovered = loading.recover()?;
    // The checkpointed start of the log may be above its end after a power loss.
    let (log_end_offset, producers) = loading.apply_log_start(recovered)?;
    let Loading { segments, mut snapshots, mut epochs, gap, was_compacted, .. } = loading;

    let first =
        segments.first().expect("`apply_log_start` leaves at least one segment").base_offset();
    // A tiered log may start before its first local segment. A deliberate bug, which the simulator
    // must find, ignores that.
    let is_tiered = settings.tier.is_some() && !faults::is_planted("start-raised-to-local");
    let log_start_offset = options.log_start_offset.max(if is_tiered { 0 } else { first });

    // Epochs and snapshots are written before the records are synced, and may be ahead of them.
    epochs.truncate_from_end(log_end_offset);
    // A crash may have brought back deleted records whose epochs are gone from the file.
    if !options.clean_shutdown && !is_tiered {
        epochs = with_earlier_epochs(epochs, &segments, log_start_offset, log_end_offset)?;
    }
    epochs.truncate_from_start(log_start_offset);

    remove_snapshots(place, &snapshots.split_off(&(log_end_offset + 1)))?;
    // After a crash, the check of the records has rebuilt the producers already.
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
    // Whether the file of leader epochs is up to date. If not, the caller rewrites it.
    let epochs_stored = epochs_intact && epochs_before == epochs;
    // Close the files: a node may have ten thousand partitions.
    for segment in &segments {
        segment.close_file();
    }
    Ok(Loaded {
        segments,
        log_start_offset,
        explained_start: explained_start.min(log_start_offset),
        log_end_offset,
        recovery_point,
        epochs,
        epochs_stored,
        producers,
        snapshots,
        gap: gap.filter(|gap| *gap < log_end_offset),
        was_compacted,
        new_dir: false,
        // The directory's topic id has not been read here.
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
    ignore_shortage(place.files.fsync_dir(&place.dir()).map_err(Error::from))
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

/// The state of a log while [`load`] recovers it.
struct Loading<'a> {
    place: &'a Arc<Place>,
    settings: &'a LogSettings,
    options: &'a OpenOptions,
    segments: Vec<Arc<Segment>>,
    snapshots: BTreeSet<Offset>,
    epochs: Epochs,
    /// The offset of the first gap in the checked records.
    gap: Option<Offset>,
    /// See [`Loaded::was_compacted`].
    was_compacted: bool,
}

/// The offset after the last valid batch; and the producers, if all batches since their snapshot were read.
type Recovered = (Offset, Option<Producers>);

/// The result of checking a segment.
struct Checked {
    /// The offset after the last valid batch.
    next_offset: Offset,
    /// Whether any batch skips offsets.
    has_skips: bool,
    /// The first offset that the last batch skips.
    last_skip: Option<Offset>,
    /// The transactions that the valid batches abort.
    aborted: Vec<AbortedTxn>,
    /// The reason why the valid batches end before the file does.
    damage: Option<String>,
}

impl Loading<'_> {
    /// Rebuilds the indexes of the segments with the base offsets `bases`, which lack an index
    /// file.
    fn rebuild_missing(&mut self, bases: &BTreeSet<Offset>) -> Result<(), Error> {
        // The indexes above the recovery point are rebuilt when those segments are checked.
        let trusted_count = if self.options.clean_shutdown {
            usize::MAX
        } else {
            self.segment_index(self.options.recovery_point)
        };
        let unindexed: Vec<_> = self
            .segments
            .iter()
            .take(trusted_count)
            .filter(|segment| bases.contains(&segment.base_offset()) && segment.size() > 0)
            .cloned()
            .collect();

        for segment in &unindexed {
            tracing::warn!(path = %segment.path(names::LOG).display(), "rebuilding a missing index");
            // Rebuild the transaction index first. Once the other indexes exist again, nothing
            // shows that this one may have been lost with them.
            let lacks_txn_index = self.place.files.len(&segment.path(names::TXN_INDEX)).is_err();
            if lacks_txn_index {
                // Once the index is distrusted, `aborted` scans the batches and stores the result
                // in the index file. That scan needs the producers' snapshot at the segment's
                // start.
                self.restore_snapshot(segment.base_offset())?;
                segment.distrust_txn_index()?;
                segment.aborted()?;
            }

            segment.clear_indexes();
            let first_position = 0;
            self.index_closed(segment, first_position, segment.base_offset())?;
            // Sync the rebuilt indexes now: the next start trusts any that exist, and a flush may be days away.
            ignore_shortage(segment.sync_indexes())?;
        }
        Ok(())
    }

    /// Writes the producers' snapshot at `offset`, the beginning of a segment, if it is missing and
    /// can be derived from earlier segments.
    fn restore_snapshot(&mut self, offset: Offset) -> Result<(), Error> {
        let first = self.segments.first().map_or(offset, |first| first.base_offset());
        if first == offset || self.snapshots.contains(&offset) {
            return Ok(());
        }

        let place = self.place;
        let snapshots = &mut self.snapshots;
        let now = self.options.now;
        let never_expire = Millis::MAX;
        let producers =
            match rebuild_producers(place, &self.segments, snapshots, offset, never_expire, now) {
                // A damaged batch prevents the snapshot; readers will report the damage.
                Err(Error::Corrupt(_)) => return Ok(()),
                producers => producers?,
            };

        let path = place.dir().join(names::file(offset, names::SNAPSHOT));
        let bytes = snapshot::encode(producers.active());
        let written = replace(&*place.files, &path, &bytes, Durability::Content);
        if written.is_ok() {
            snapshots.insert(offset);
        }
        ignore_shortage(written.map_err(Error::io(path.display())))
    }

    /// The index of the segment with `offset`.
    fn segment_index(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base_offset() <= offset).saturating_sub(1)
    }

    /// Finds the end of the log. After a clean stop that needs no check, unless the end of the last
    /// segment is damaged.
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

    /// Checks all batches from the last indexed one below `recovery_point` on, and rebuilds the
    /// producers and the leader epochs from them. Returns the log end offset and the producers.
    fn recover_from(&mut self, recovery_point: Offset) -> Result<Recovered, Error> {
        let index = self.segment_index(recovery_point);
        let first = self.segments[index].clone();
        // A topic that syncs its active segment may have been synced exactly up to a roll. The
        // previous segment's records are durable then, but its indexes may be incomplete: they are
        // only synced with the next segment's records.
        let syncs_active = self.settings.syncs_records() || self.settings.syncs_sole_copy;
        if index > 0 && first.base_offset() == recovery_point && syncs_active {
            self.complete_indexes(index - 1, recovery_point)?;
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

        // Forget the epochs that begin after `offset`: the check finds them again in the valid
        // batches.
        let mut epochs = std::mem::take(&mut self.epochs);
        epochs.truncate_from_end(offset + 1);
        let checked = self.check_tail(index, position, offset, &mut producers, &mut epochs);
        self.epochs = epochs;
        Ok((checked?, Some(producers)))
    }

    /// Adds the last entries to the indexes of a segment that was closed just before the crash. Its records were synced
    /// while it was active; its index files are synced with the next segment's records, and those never were.
    fn complete_indexes(&self, index: usize, end: Offset) -> Result<(), Error> {
        let segment = &self.segments[index];
        let (position, offset) = trusted_start(segment, end)?;
        self.index_closed(segment, position, offset)
    }

    /// Adds the batches of a closed segment to its indexes, from the batch at `position` on, whose
    /// first offset is `offset`. Damage is logged, and not cut off.
    fn index_closed(
        &self,
        segment: &Arc<Segment>,
        position: u64,
        offset: Offset,
    ) -> Result<(), Error> {
        let size = segment.size();
        let mut producers = Producers::default();
        let mut epochs = Epochs::default();
        let may_cut = false;
        let checked =
            self.check(segment, position, offset, &mut producers, &mut epochs, may_cut)?;
        if let Some(why) = checked.damage {
            tracing::error!(path = %segment.path(names::LOG).display(), %why, "a closed segment is damaged");
            // Nothing is cut below the recovery point: readers that come to the damage get an error (`verify`).
            segment.set_size(size);
        }
        ignore_shortage(segment.store_indexes())
    }

    /// Checks the segments from the index `first` on, beginning with the batch at the byte
    /// `position`, whose first offset is `offset`. Adds the valid batches to `producers` and
    /// `epochs`, and notes in `self.gap` the first offset from which records are missing. Returns
    /// the log end offset.
    ///
    /// The log ends at the first damaged batch: its file is cut there, and the later segments are
    /// removed, because their offsets would not continue the log.
    fn check_tail(
        &mut self,
        first: usize,
        mut position: u64,
        mut offset: Offset,
        producers: &mut Producers,
        epochs: &mut Epochs,
    ) -> Result<Offset, Error> {
        let mut index = first;
        while let Some(segment) = self.segments.get(index).cloned() {
            if index > first {
                if segment.base_offset() < offset {
                    // A truncation removed this segment, and a power loss brought it back. The records that replaced it
                    // are in another segment.
                    tracing::warn!(path = %segment.path(names::LOG).display(), offset, "removing a truncated segment that reappeared after a power loss");
                    self.segments.remove(index);
                    self.remove(&[segment])?;
                    continue;
                }
                // Offsets that are missing between the previous segment and this one are a gap,
                // unless deletion or compaction explains them.
                self.gap = self.gap.or(self.first_missing(offset, segment.base_offset()));
                segment.clear_indexes();
            }

            // If the log directory's journal (its write-ahead log) is damaged, it was not replayed.
            // Put back the batches that it still has for this segment.
            let size = self.mend_from_journal(&segment, position, offset)?;
            // An earlier process may have written the transaction index without syncing it.
            segment.mark_aborted_unsynced();
            // Check the batches. The segment will be cut at an invalid one.
            let may_cut = true;
            let checked = self.check(&segment, position, offset, producers, epochs, may_cut)?;
            // The check has found the aborted transactions from `offset` on. The first reader
            // compares the earlier entries of the index with the batches.
            segment.distrust_txn_index()?;
            segment.replace_aborted(offset, &checked.aborted)?;

            self.rewrite_if_sync_may_have_failed(&segment, position)?;
            // Store a closed segment's indexes now, because they are never written again.
            if index + 1 < self.segments.len() {
                ignore_shortage(segment.store_indexes())?;
            }

            position = 0;
            offset = checked.next_offset;
            // Offsets that are skipped within a segment show that the log was once compacted.
            self.was_compacted |= checked.has_skips && self.gap.is_none();
            // No checksum covers a batch's offset, so a skip in the last batch may be a flipped
            // bit. Only a following segment that continues these offsets rules that out.
            let is_confirmed = checked.damage.is_none()
                && self.segments.get(index + 1).is_some_and(|next| next.base_offset() == offset);
            if !is_confirmed {
                self.gap = self.gap.or(checked.last_skip);
            }

            let Some(why) = checked.damage else {
                index += 1;
                continue;
            };
            tracing::warn!(path = %segment.path(names::LOG).display(), offset, %why, "recovery found a damaged batch: truncating the log there");
            self.end_at_damage(index, offset, size)?;
            break;
        }
        Ok(offset)
    }

    /// Puts back the batches that a damaged journal (the log directory's write-ahead log) still has
    /// for `segment`, behind its trusted batch at `position` and `offset`. Returns the segment's
    /// new size.
    fn mend_from_journal(
        &self,
        segment: &Segment,
        position: u64,
        offset: Offset,
    ) -> Result<u64, Error> {
        self.options
            .mending
            .mend(segment, position, offset, &self.options.owner)
            .map_err(Error::io(segment.path(names::LOG).display()))?;
        Ok(segment.size())
    }

    /// Writes the records of `segment` from `position` on again, if a sync of them may have failed.
    /// The page cache may then have records that the disk lacks, and no later sync would write
    /// them.
    fn rewrite_if_sync_may_have_failed(
        &self,
        segment: &Arc<Segment>,
        position: u64,
    ) -> Result<(), Error> {
        if !self.options.reopened && !self.settings.syncs_records() {
            return Ok(());
        }
        match rewrite(segment, position) {
            Ok(_) => Ok(()),
            // The log stays readable; recording a sync failure makes the next flush retry the
            // rewrite.
            Err(error) if error.is_shortage() => {
                self.place.sync_failures.add();
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Ends the log at the damaged batch at `offset`, and removes all later segments. The batch is
    /// in the segment at `index`, whose file has `size` bytes.
    fn end_at_damage(&mut self, index: usize, offset: Offset, size: u64) -> Result<(), Error> {
        let segment = self.segments[index].clone();
        self.rescue_behind(index, offset)?;

        let kept = segment.size();
        // Truncate the segment and sync it, like any truncation.
        segment.cut(kept, true)?;
        if offset <= self.options.recovery_point {
            ignore_shortage(segment.sync_aborted().map_err(Error::from))?;
        }
        tracing::info!(bytes = size - kept, "truncated the damaged end of the log");

        let later = self.segments.split_off(index + 1);
        self.remove(&later)?;
        if !later.is_empty() {
            ignore_shortage(self.place.files.fsync_dir(&self.place.dir()).map_err(Error::from))?;
        }
        Ok(())
    }

    /// Saves the intact records after the damage at `offset`, in the segment at `index` and in the
    /// later ones, to a folder beside the log.
    fn rescue_behind(&self, index: usize, offset: Offset) -> Result<(), Error> {
        let name =
            self.place.dir().file_name().map(|name| names::directory(&name.to_string_lossy()));
        let kind = match name {
            _ if self.options.owner.is_alone => Kind::Damaged,
            Some(names::Directory::Partition(partition)) if partition.topic != METADATA_TOPIC => {
                Kind::Aside
            }
            // The quorum repairs its own log, and the copy of a move has its original.
            _ => return Ok(()),
        };

        let damaged = &self.segments[index];
        let later = &self.segments[index + 1..];
        let rescued = rescue(self.place, damaged, offset, later, kind, self.options.now);
        if let Some(folder) = rescued.map_err(Error::io(damaged.path(names::LOG).display()))? {
            tracing::error!(folder = %folder.display(), offset,
                "records after a damaged batch were moved out of the log: `vltava dump-log` reads them");
        }
        Ok(())
    }

    /// Returns the first offset that is missing without a reason, between records that end at `end`
    /// and records that begin at `next`.
    ///
    /// Offsets below the log start were deleted, and those below the cleaner's checkpoint may have
    /// been compacted. The cleaner takes only records that are synced.
    fn first_missing(&self, end: Offset, next: Offset) -> Option<Offset> {
        let first = end.max(self.options.log_start_offset).max(self.options.cleaned);
        (first < next).then_some(first)
    }

    /// Checks the batches of `segment` from `position` on, whose offsets must be at least `offset`,
    /// and adds them to the segment's indexes, to `producers` and to `epochs`. Stops at the first
    /// invalid batch, and sets the segment's size to that of the valid batches.
    ///
    /// `may_cut` says that the caller will truncate the invalid rest. Records of format 0 or 1 are
    /// then an error, so that they are not cut off.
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

        let damage = loop {
            let (located, marker) = match self.next_valid_batch(&mut scanner, segment.base_offset())
            {
                Ok(Some(located)) => located,
                Ok(None) => break None,
                Err(ScanError::Io(error)) => {
                    return Err(Error::io(segment.path(names::LOG).display())(error));
                }
                // A record of an old format looks like damage, but must not be cut off.
                Err(_)
                    if may_cut
                        && old_format::is_record(&*file, scanner.position(), segment.size())? =>
                {
                    return Err(old_format::refusal(segment));
                }
                Err(bad) => break Some(bad.to_string()),
            };
            let header = &located.header;

            // A batch with an older epoch is left over from a truncation that a power loss has partly undone.
            if header.partition_leader_epoch < last_epoch {
                break Some(format!(
                    "leader epoch {} follows the higher epoch {last_epoch}",
                    header.partition_leader_epoch
                ));
            }
            last_epoch = header.partition_leader_epoch;

            // A lost write leaves invalid bytes, not skipped offsets. Skips come from an earlier
            // compaction, or from the source of a mirrored topic, and the caller must know of them.
            // `last_skip` is overwritten on purpose: it is about the last batch only, whose offset
            // no following batch confirms.
            if !self.settings.compact {
                last_skip = self.first_missing(next_offset, header.base_offset);
                has_skips |= last_skip.is_some();
            }

            if header.has_producer_id()
                && let Some((txn, last_stable_offset)) = producers.replay(header, marker)
            {
                aborted.extend(AbortedTxn::from_completed(&txn, last_stable_offset));
            }
            // As in an append, the first batch with the newest timestamp counts.
            if header.max_timestamp > newest.timestamp {
                newest = Newest { timestamp: header.max_timestamp, offset: header.last_offset() };
            }
            epochs.note_batch(header.partition_leader_epoch, header.base_offset);

            // Add index entries where an append would, so that recovery leaves a complete index file unchanged.
            if since_index > u64::from(self.settings.index_interval_bytes) {
                segment.index(header.last_offset(), located.position, newest)?;
                since_index = 0;
            }
            since_index += header.size_in_bytes() as u64;
            next_offset = header.next_offset();
            end = located.end();
        };

        segment.set_newest(newest);
        segment.set_size(end);
        Ok(Checked { next_offset, has_skips, last_skip, aborted, damage })
    }

    /// Reads the next batch of the segment that begins at `base_offset`, and checks its offsets,
    /// its crc, and that its key exists if it is encrypted. Also returns its transaction marker, if
    /// it is one.
    fn next_valid_batch(
        &self,
        scanner: &mut Scanner<'_>,
        base_offset: Offset,
    ) -> Result<Option<(LocatedBatch, Option<Marker>)>, ScanError> {
        let Some(located) = scanner.next_header()? else { return Ok(None) };
        // An index entry could not hold this relative offset, so this node never wrote the batch.
        if located.header.last_offset().saturating_sub(base_offset) > Offset::from(i32::MAX) {
            return Err(ScanError::Order(located.header.last_offset()));
        }
        let batch = scanner.batch(&located)?;
        batch.check_crc()?;

        // A power loss may have kept an unsynced batch and lost its key, which counts as a torn
        // write. The keys of batches below the recovery point were synced: if one is missing,
        // somebody removed it, and the batch must not be cut off.
        if is_encrypted(&located.header)
            && located.header.base_offset >= self.options.recovery_point
        {
            let id = key_id(batch.bytes()).unwrap_or_default();
            let has_key = self
                .place
                .has_data_key(id)
                .map_err(|error| ScanError::Io(io::Error::other(error.to_string())))?;
            if !has_key {
                return Err(ScanError::Key(id));
            }
        }

        let marker = if located.header.is_control() { marker(&batch) } else { None };
        Ok(Some((located, marker)))
    }

    /// Applies the checkpointed log start offset. If the log ends below it, the log becomes empty,
    /// without producers. Creates a segment if none is left.
    ///
    /// `recovered` has the log end offset and the producers. It is returned unchanged, unless the
    /// log has become empty.
    fn apply_log_start(&mut self, mut recovered: Recovered) -> Result<Recovered, Error> {
        let (log_end_offset, _) = recovered;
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
            let segments = std::mem::take(&mut self.segments);
            self.remove(&segments)?;
            self.epochs.clear();
            recovered = (start, Some(Producers::default()));
        }

        if self.segments.is_empty() {
            self.segments.push(Segment::create(self.place, start)?);
        }
        Ok(recovered)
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

/// Returns the position and the first offset of the batch at which the check of `segment` begins.
///
/// The records below `recovery_point` are synced, so that is the batch of the last valid index
/// entry below it, or else the first batch. The later index entries are removed.
fn trusted_start(segment: &Arc<Segment>, recovery_point: Offset) -> Result<(u64, Offset), Error> {
    if segment.base_offset() < recovery_point
        && let Some(located) = segment.trust_indexes_to(recovery_point)?
    {
        return Ok((located.position, located.header.base_offset));
    }
    segment.clear_indexes();
    Ok((0, segment.base_offset()))
}
