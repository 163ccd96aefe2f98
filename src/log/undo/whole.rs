//! Keeps the log of a deleted topic, and makes the log of a new topic from kept records.
//!
//! This serves `vltava undo`. The log of a deleted topic stays for a while in a `-delete`
//! directory, with a *note* that describes it ([`Whole`]). Records that were deleted from the start
//! of a live log are in folders beside that log ([`DeletedPrefix`]).
//!
//! A log that is being restored keeps its note until it is ready. So after a crash at any step, the
//! next opening goes on.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{
    DeletedPrefix, Folder, MovedRecords, NOTE, folders, read_note, remove, time_of, write_note,
};
use crate::append::PendingAppend;
use crate::files::{Files, read_exact_at, remove_if_there};
use crate::kept::{Kept, Kind};
use crate::manager::LogManager;
use crate::names::Directory;
use crate::producers::{Marker, Origin, end_marker};
use crate::settings::LogSettings;
use crate::view::{LogOffsets, PartitionView};
use crate::{Log, OpenOptions, data_keys, names, partition_metadata};
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset, TopicId, TopicPartition, Uuid};
use vltava_protocol::undo::{Cause, UndoManifest, Whole};

/// The bytes that are copied at a time.
const CHUNK: u64 = 1 << 20;
/// How often the segments of a log are gathered, if it deletes some of them meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// A partition that has lost its oldest records, as far as this node has it.
#[derive(Debug)]
pub struct PrefixSource {
    pub partition: TopicPartition,
    pub topic_id: TopicId,
    /// If this node has a replica: its log directory, and its offsets unless the log is closed.
    pub log: Option<(usize, Option<LogOffsets>)>,
}

/// The kept records of one act.
struct Found {
    /// The time of the act.
    time: Millis,
    prefix: DeletedPrefix,
    /// The directory of the log, or the one that it has left behind.
    dir: PathBuf,
    /// Whether `dir` is that of a log in use.
    is_live: bool,
    high_watermark: Offset,
}

/// The note in `dir` and its details, if it is the note of a deleted topic.
fn whole_note(files: &dyn Files, dir: &Path) -> io::Result<Option<(UndoManifest, Whole)>> {
    Ok(read_note(files, dir)?.and_then(with_whole))
}

fn with_whole(note: UndoManifest) -> Option<(UndoManifest, Whole)> {
    let Cause::Topic(whole) = note.cause.clone() else { return None };
    Some((note, whole))
}

/// Copies a file, and syncs the copy.
fn copy(files: &dyn Files, from: &Path, to: &Path) -> io::Result<()> {
    let from = files.open(from)?;
    let to = files.create(to)?;
    let mut buffer = Vec::new();
    let size = from.len()?;
    for done in (0..size).step_by(CHUNK as usize) {
        buffer.resize((size - done).min(CHUNK) as usize, 0);
        read_exact_at(&*from, &mut buffer, done)?;
        to.write_at(&buffer, done)?;
    }
    to.fdatasync()
}

impl Log {
    /// Writes the note with which this log of a deleted topic is kept. Waits for the disk.
    pub fn note_deletion(&self, whole: Whole, now: Millis) -> io::Result<()> {
        let LogOffsets { recovery_point, high_watermark, .. } = self.offsets();
        let mut open: Vec<_> = self
            .active_producers()
            .filter(|(_, entry)| entry.txn_first_offset.is_some())
            .map(|(id, _)| id)
            .collect();
        open.sort_unstable();
        let cause = Cause::Topic(Whole { recovery_point, high_watermark, open, ..whole });
        write_note(
            &*self.place.files,
            &self.dir(),
            &self.new_note(now, self.log_end_offset(), cause),
        )
    }

    /// Writes markers for the transactions that were open when the topic was deleted: their
    /// coordinators could not reach the log meanwhile. Any later transaction is left to its
    /// coordinator, which may still commit it.
    ///
    /// The transactions of the producers in `committed` are committed, and all others are aborted.
    pub fn end_restored_transactions(
        &mut self,
        committed: &[i64],
        leader_epoch: LeaderEpoch,
        now: Millis,
    ) -> Result<(), Error> {
        let Some(restored_in) = self.restored_in() else { return Ok(()) };
        self.end_transactions_before(restored_in, committed, leader_epoch, now)
    }

    /// Ends the open transactions that began in a leader epoch below `restored_in`.
    fn end_transactions_before(
        &mut self,
        restored_in: LeaderEpoch,
        committed: &[i64],
        leader_epoch: LeaderEpoch,
        now: Millis,
    ) -> Result<(), Error> {
        let began_before_restore = |first: Offset| {
            let epoch = self.view().epochs().epoch_for_offset(first.max(self.log_start_offset()));
            epoch.unwrap_or(leader_epoch) < restored_in
        };
        let mut open_transactions: Vec<_> = self
            .active_producers()
            .filter(|(_, entry)| entry.txn_first_offset.is_some_and(began_before_restore))
            .map(|(id, entry)| (id, entry.epoch, entry.coordinator_epoch))
            .collect();
        // Sorted by producer id, because the producers come in no particular order.
        open_transactions.sort_unstable();

        for (id, epoch, coordinator_epoch) in open_transactions {
            let aborted = !committed.contains(&id);
            let marker = end_marker(id, epoch, Marker { coordinator_epoch, aborted }, now);
            // With this origin the marker's epochs are not checked.
            let mut appends = [PendingAppend::new(marker, Origin::Replication)];
            self.append_as_leader(&mut appends, leader_epoch, now)?;
            let [append] = appends;
            append.result.transpose()?;
            tracing::info!(partition = %self.topic_partition, producer = id, aborted, "ended a transaction that was open at the deletion");
        }
        Ok(())
    }
}

impl LogManager {
    /// Keeps the whole log of the `deleted` topic for undo: writes a file that describes it (the
    /// *note*), renames its directory to `-delete`, and adds it to the node's list of kept folders.
    /// The log must not be open. Returns the new path.
    pub fn keep_deleted(
        &self,
        log_dir: usize,
        topic_partition: &TopicPartition,
        deleted: Whole,
        now: Millis,
    ) -> Result<PathBuf, Error> {
        let files = &**self.files();
        let dir = self.path_of(log_dir, topic_partition)?;
        // Write the note, with the log's checkpointed offsets. The note exists already if a crash
        // has come between its write and the rename below.
        let has_note =
            whole_note(files, &dir)?.is_some_and(|(_, noted)| noted.topic_id == deleted.topic_id);
        if !has_note {
            let LogOffsets { recovery_point, log_start_offset, high_watermark } =
                self.offsets_at_rest(log_dir, topic_partition);
            let cause = Cause::Topic(Whole { recovery_point, high_watermark, ..deleted });
            let note = UndoManifest {
                topic: topic_partition.topic.clone(),
                partition: topic_partition.partition,
                since: now,
                start: log_start_offset.unwrap_or(0),
                // The end is unknown until the log is opened and checked.
                end: Offset::MAX,
                cause,
                kept_from: None,
            };
            write_note(files, &dir, &note)?;
        }

        // Drop the log's offsets from the checkpoints, and rename its directory.
        self.forget(log_dir, topic_partition);
        let path = self.set_aside(log_dir, topic_partition, |partition| {
            names::deleted(partition, Uuid::random())
        })?;
        self.note_deleted(log_dir, path.clone());
        Ok(path)
    }

    /// Adds a directory whose name ends in `-delete` to the list, unless it certainly has no note.
    pub fn note_deleted(&self, log_dir: usize, path: PathBuf) -> Option<Kept> {
        let Directory::Deleted(named) = names::directory(path.file_name()?.to_str()?) else {
            return None;
        };
        // `None` stands for a note that cannot be read.
        let note = read_note(&**self.files(), &path).transpose()?.ok();
        let kept = Kept {
            kind: Kind::Undo,
            log_dir,
            partition: note
                .as_ref()
                .map_or(named, |note| TopicPartition::new(&note.topic, note.partition)),
            topic_id: None,
            // Only the note knows when the folder's time ends.
            since: note.as_ref().map_or(Millis::MAX, |note| note.since),
            bytes: self.size_of(&path, 1),
            is_unreadable: note.is_none(),
            whole: note.and_then(with_whole).map(|(_, whole)| whole),
            path,
        };
        self.list_kept(kept.clone());
        Some(kept)
    }

    /// Reads the notes of the listed directories whose names end in `-delete` again, and returns these. A note may
    /// have been damaged or repaired since. Waits for the disk.
    pub fn review_deleted(&self, log_dir: usize) -> Vec<Kept> {
        let mut reviewed = Vec::new();
        for kept in self.kept() {
            let is_deleted_dir = kept.kind == Kind::Undo && time_of(&kept.path).is_none();
            if kept.log_dir != log_dir || !is_deleted_dir {
                continue;
            }

            let is_unreadable = read_note(&**self.files(), &kept.path).is_err();
            if is_unreadable == kept.is_unreadable {
                reviewed.push(kept);
            } else {
                reviewed.extend(self.note_deleted(log_dir, kept.path));
            }
        }
        reviewed
    }

    /// Checks and syncs the kept log of a deleted topic, and adds its end offset and its last
    /// leader epoch to its note. Does nothing if the note has them already. Blocks on the disk.
    pub fn check_deleted_log(&self, kept: &Kept, now: Millis) -> Result<(), Error> {
        // This lock keeps the folder from being restored, or given up for room, meanwhile.
        let _undoing = self.dirs()[kept.log_dir].undoing.lock();
        let files = &**self.files();
        let Some((note, whole)) = whole_note(files, &kept.path)? else { return Ok(()) };
        // Only this function sets the epoch, so the log has been checked before.
        if whole.epoch.is_some() {
            return Ok(());
        }
        let Some(name) = kept.path.file_name() else { return Ok(()) };

        // Opening the log checks its records, and closing it syncs them.
        let Whole { recovery_point, high_watermark, .. } = whole;
        let options = OpenOptions {
            recovery_point,
            high_watermark,
            log_start_offset: note.start,
            now,
            ..Default::default()
        };
        let view = PartitionView::new(kept.partition.clone());
        let settings = Arc::new(LogSettings::default());
        let mut log =
            self.open_aside(kept.log_dir, &name.to_string_lossy(), view, settings, options)?;
        log.close_synced(now)?;

        let end = log.log_end_offset();
        let epoch = Some(log.view().epochs().epoch_for_offset(end - 1).unwrap_or(NONE));
        // A power failure may have taken records since the deletion.
        let is_complete = whole.is_complete && end >= note.end && log.gap().is_none();
        // Write a new note, with the offsets and the open transactions of the checked log.
        log.note_deletion(Whole { epoch, is_complete, ..whole }, note.since)?;
        // If the oldest segments were removed for room, only the old note says so. Carry that over.
        if note.kept_from.is_some()
            && let Some(new) = read_note(files, &kept.path)?
        {
            write_note(
                files,
                &kept.path,
                &UndoManifest { start: note.start, kept_from: note.kept_from, ..new },
            )?;
        }

        files.fsync_dir(self.dirs()[kept.log_dir].path())?;
        // Update the folder's entry in the node's list of kept folders.
        self.note_deleted(kept.log_dir, kept.path.clone());
        Ok(())
    }

    /// Restores a deleted topic's partition: makes its `kept` log the log of `partition`, in the
    /// new topic `id`. The replica that `leads` will end the log's open transactions when it opens
    /// it.
    ///
    /// A follower whose copy has lost its oldest segments does nothing, and fetches from the
    /// leader.
    pub fn restore_whole(
        &self,
        kept: &Kept,
        partition: &TopicPartition,
        id: TopicId,
        leads: bool,
    ) -> Result<(), Error> {
        // This lock keeps the folder from being given up for room meanwhile.
        let _undoing = self.dirs()[kept.log_dir].undoing.lock();
        let files = &**self.files();
        let Some((note, whole)) = whole_note(files, &kept.path)? else { return Ok(()) };
        // The leader's copy may begin earlier than this one, and a follower never lowers its log
        // start.
        let has_lost_oldest_segments = note.kept_from.is_some();
        if has_lost_oldest_segments && !leads {
            return Ok(());
        }

        if note.topic != partition.topic {
            // The topic is restored under another name. Its encryption keys are bound to the name,
            // and so are the keys and the notes of its earlier deletions.
            for folder in folders(files, &kept.path)? {
                self.rename_deletion(&folder, &kept.partition, partition)?;
            }
            data_keys::rebind(files, self.master_keys(), &kept.path, &kept.partition, partition)?;
        }

        partition_metadata::write(files, &kept.path, id)?;
        // From here on, `is_complete` tells `finish_restored` whether this is the leader's log.
        write_note(
            files,
            &kept.path,
            &UndoManifest { cause: Cause::Topic(Whole { is_complete: leads, ..whole }), ..note },
        )?;
        // Rename the directory to the partition's name.
        self.install(kept.log_dir, &kept.path, partition)?;
        self.unlist_kept(&kept.partition, |listed| listed.path == kept.path);
        Ok(())
    }

    /// Makes the deletion in `folder` one of the partition `to`, so that it can still be undone. An
    /// interrupted call may be repeated.
    fn rename_deletion(
        &self,
        folder: &Folder,
        from: &TopicPartition,
        to: &TopicPartition,
    ) -> Result<(), Error> {
        let files = &**self.files();
        // A note that cannot be decoded is never written again.
        let Some(note) = &folder.note else { return Ok(remove(files, &folder.path)?) };
        match data_keys::rebind(files, self.master_keys(), &folder.path, from, to) {
            // The topic itself must return, even if a master key of its older records is gone.
            Err(Error::Io(error)) if error.kind() == io::ErrorKind::Other => {
                tracing::warn!(folder = %folder.path.display(), %error, "unreadable keys of deleted records");
            }
            rebound => rebound?,
        }
        Ok(write_note(
            files,
            &folder.path,
            &UndoManifest { topic: to.topic.clone(), ..note.clone() },
        )?)
    }

    /// Restores records that were deleted from the start of a log, as the log of a new topic: fills
    /// `target` with the records that `source` has lost by its first deletion at or after the time
    /// `since`. Does nothing if none of them is kept. `topic_id` is the id of the new topic.
    ///
    /// If the source deletes segments during the copy, or moves, the copy is repeated.
    pub fn restore_deleted_prefix(
        &self,
        source: &PrefixSource,
        since: Millis,
        (log_dir, target): (usize, &TopicPartition),
        topic_id: TopicId,
    ) -> Result<(), Error> {
        // The log is assembled under a `-delete` name, so that a crash leaves no partial partition.
        let staging = self
            .path_of(log_dir, target)?
            .with_file_name(names::deleted(target, self.incarnation()));
        let restored = self.assemble_prefix(source, since, &staging, (log_dir, target), topic_id);
        // A failed attempt must not keep its room, least of all on a full disk.
        let removed = remove(&**self.files(), &staging);
        restored.and(removed.map_err(Error::from))
    }

    /// Gathers the records for [`Self::restore_deleted_prefix`] in `staging`, and renames that to `target`.
    fn assemble_prefix(
        &self,
        source: &PrefixSource,
        since: Millis,
        staging: &Path,
        (log_dir, target): (usize, &TopicPartition),
        topic_id: TopicId,
    ) -> Result<(), Error> {
        let files = &**self.files();
        for _ in 0..ATTEMPTS_MAX {
            remove(files, staging)?;
            let Some(found) = self.find_deleted_since(source, since)? else { return Ok(()) };

            // Link or copy the segments into `staging`. If the source has changed meanwhile, begin
            // again, and ignore any error, which that change may have caused.
            let gathered = gather(files, &found.prefix, &found.dir, staging, found.is_live);
            let again = self.find_deleted_since(source, since)?;
            if again.is_none_or(|again| again.prefix.segments != found.prefix.segments) {
                continue;
            }
            gathered?;

            // Bind the encryption keys to the new partition, and give the log the note of a deleted
            // topic, by which `finish_restored` makes it ready when it is opened.
            data_keys::rebind(files, self.master_keys(), staging, &source.partition, target)?;
            partition_metadata::write(files, staging, topic_id)?;
            let high_watermark = found.high_watermark.max(found.prefix.offsets.end);
            let note = UndoManifest {
                topic: target.topic.clone(),
                partition: target.partition,
                since,
                start: found.prefix.offsets.start,
                end: high_watermark,
                cause: Cause::Topic(Whole {
                    topic_id,
                    high_watermark,
                    is_complete: true,
                    ..Whole::default()
                }),
                kept_from: None,
            };
            write_note(files, staging, &note)?;
            return self.install(log_dir, staging, target);
        }
        Err(Error::Io(io::Error::other(
            "the log deletes segments faster than they can be copied for the restore",
        )))
    }

    /// Finds the kept records of the first act at or after `since`: beside the log of `source`, or
    /// where its replica has left them. A changed retention may have both, and the older records win.
    fn find_deleted_since(
        &self,
        source: &PrefixSource,
        since: Millis,
    ) -> io::Result<Option<Found>> {
        let files = &**self.files();
        let mut found = Vec::new();
        if let Some((log_dir, offsets)) = source.log {
            let dir = self.path_of(log_dir, &source.partition)?;
            let offsets =
                offsets.unwrap_or_else(|| self.offsets_at_rest(log_dir, &source.partition));
            let folders = folders(files, &dir)?;
            let is_meant = |folder: &Folder| folder.since >= since && folder.note.is_some();
            if let Some(first) = folders.iter().position(is_meant) {
                let log_start = offsets.log_start_offset.unwrap_or(0);
                let prefix = DeletedPrefix::find(files, &dir, &folders[first..], log_start)?;
                let high_watermark = offsets.high_watermark;
                let time = folders[first].since;
                found.push(Found { time, prefix, dir, high_watermark, is_live: true });
            }
        }
        for moved in self.moved_records(&source.partition, source.topic_id)? {
            let MovedRecords { folder, prefix, high_watermark } = moved;
            let time = folder.since;
            found.push(Found { time, prefix, dir: folder.path, high_watermark, is_live: false });
        }

        let first = found.into_iter().filter(|found| found.time >= since).min_by_key(|found| {
            let offsets = &found.prefix.offsets;
            (found.time, offsets.is_empty(), offsets.start)
        });
        Ok(first.filter(|found| !found.prefix.offsets.is_empty()))
    }

    /// If the log of `partition` is being restored, sets its checkpointed offsets from its note,
    /// has its next opening check it, and returns the note.
    pub fn before_restored(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
    ) -> io::Result<Option<(UndoManifest, Whole)>> {
        let Some((note, whole)) = whole_note(&**self.files(), &self.path_of(log_dir, partition)?)?
        else {
            return Ok(None);
        };
        let Whole { recovery_point, high_watermark, .. } = whole;
        self.mark_unclean(log_dir, partition);
        self.note(log_dir, partition, || LogOffsets {
            recovery_point,
            high_watermark,
            log_start_offset: note.kept_from.max(Some(note.start)),
        });
        Ok(Some((note, whole)))
    }

    /// Makes a restored log ready for use, durably, and removes its note. The leader's log is cut
    /// at the note's end, and its open transactions are ended: committed for the producers in
    /// `committed`.
    pub fn finish_restored(
        &self,
        (log_dir, log): (usize, &mut Log),
        (note, whole): &(UndoManifest, Whole),
        committed: &[i64],
        leader_epoch: LeaderEpoch,
        now: Millis,
    ) -> Result<(), Error> {
        if whole.is_complete {
            log.accept_gap();
            if log.log_end_offset() > note.end {
                log.truncate_to(note.end, now)?;
            }
            log.end_transactions_before(LeaderEpoch::MAX, committed, leader_epoch, now)?;
        }

        log.flush(log.log_end_offset(), now)?;
        self.note_start(log_dir, log.topic_partition(), log.offsets())?;
        remove_if_there(&**self.files(), &log.dir().join(NOTE))?;
        self.files().fsync_dir(&log.dir())?;
        tracing::info!(partition = %log.topic_partition(), start = log.log_start_offset(), end = log.log_end_offset(), "restored a log");
        Ok(())
    }
}

/// Puts the segments of `front` and their keys into the directory `staging`. They are hard-linked,
/// except for the files that a log may write to: those in `dir` if it `is_live`, and the last one.
fn gather(
    files: &dyn Files,
    front: &DeletedPrefix,
    dir: &Path,
    staging: &Path,
    is_live: bool,
) -> io::Result<()> {
    files.create_dir(staging)?;
    let last = front.segments.keys().next_back();
    for (base, folder) in &front.segments {
        let name = names::file(*base, names::LOG);
        let from = folder.join(&name);
        let to = staging.join(&name);
        if (is_live && folder == dir) || Some(base) == last || files.link(&from, &to).is_err() {
            copy(files, &from, &to)?;
        }
    }

    let mut sources: Vec<_> = front.segments.values().rev().map(PathBuf::as_path).collect();
    sources.insert(0, dir);
    sources.dedup();
    data_keys::gather(files, &sources, staging)
}
