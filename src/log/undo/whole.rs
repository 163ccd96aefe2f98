//! Keeps the log of a deleted topic, and makes the log of a new topic from kept records.
//!
//! A log that returns has its note until it is ready. So after a crash at any step, the next opening goes on.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Front, NOTE, folders, read_note, remove, time_of, write_note};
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
use vltava_protocol::undo::{Cause, Note, Whole};

const CHUNK: u64 = 1 << 20;
/// How often the segments of a log are gathered, if it gives some up meanwhile.
const ATTEMPTS_MAX: usize = 5;

fn whole_note(files: &dyn Files, dir: &Path) -> io::Result<Option<(Note, Whole)>> {
    Ok(read_note(files, dir)?.and_then(with_whole))
}

fn with_whole(note: Note) -> Option<(Note, Whole)> {
    let Cause::Topic(whole) = note.cause.clone() else { return None };
    Some((note, whole))
}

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
        let open = self.active_producers().filter(|(_, entry)| entry.txn_first_offset.is_some());
        let mut open = Vec::from_iter(open.map(|(id, _)| id));
        open.sort_unstable();
        let cause = Cause::Topic(Whole { recovery_point, high_watermark, open, ..whole });
        write_note(&*self.place.files, &self.dir(), &self.note(now, self.log_end_offset(), cause))
    }

    /// Ends the open transactions that began before the epoch `restored_in`: their coordinators have not reached the
    /// log while it was deleted. Those of the producers `committed` are committed, and all others aborted.
    pub fn end_restored_transactions(
        &mut self,
        restored_in: LeaderEpoch,
        committed: &[i64],
        leader_epoch: LeaderEpoch,
        now: Millis,
    ) -> Result<(), Error> {
        let is_old = |first: Offset| {
            let epoch = self.view().epochs().epoch_for_offset(first.max(self.log_start_offset()));
            epoch.unwrap_or(leader_epoch) < restored_in
        };
        let mut open: Vec<_> = self
            .active_producers()
            .filter(|(_, entry)| entry.txn_first_offset.is_some_and(is_old))
            .map(|(id, entry)| (id, entry.epoch, entry.coordinator_epoch))
            .collect();
        open.sort_unstable();
        for (id, epoch, coordinator_epoch) in open {
            let aborted = !committed.contains(&id);
            let marker = end_marker(id, epoch, Marker { coordinator_epoch, aborted }, now);
            let mut appends = [PendingAppend::new(marker, Origin::Replication)];
            self.append_as_leader(&mut appends, leader_epoch, now)?;
            appends
                .into_iter()
                .filter_map(|append| append.result)
                .try_for_each(|it| it.map(drop))?;
            tracing::info!(partition = %self.topic_partition, producer = id, aborted, "ended a transaction that was open at the deletion");
        }
        Ok(())
    }
}

impl LogManager {
    /// Keeps the log of a deleted topic that is not open.
    pub fn keep_deleted(
        &self,
        log_dir: usize,
        at: &TopicPartition,
        whole: Whole,
        now: Millis,
    ) -> Result<PathBuf, Error> {
        let files = &**self.files();
        let dir = self.path_of(log_dir, at)?;
        // A crash may have come between the note and the new name.
        if whole_note(files, &dir)?.is_none_or(|(_, known)| known.topic_id != whole.topic_id) {
            let LogOffsets { recovery_point, log_start_offset, high_watermark } =
                self.offsets_at_rest(log_dir, at);
            let cause = Cause::Topic(Whole { recovery_point, high_watermark, ..whole });
            let topic = at.topic.clone();
            let partition = at.partition;
            let start = log_start_offset.unwrap_or(0);
            write_note(
                files,
                &dir,
                &Note {
                    topic,
                    partition,
                    since: now,
                    start,
                    end: Offset::MAX,
                    cause,
                    kept_from: None,
                },
            )?;
        }
        self.forget(log_dir, at);
        let path = self.set_aside(log_dir, at, |at| names::deleted(at, Uuid::random()))?;
        self.note_deleted(log_dir, path.clone());
        Ok(path)
    }

    /// Adds a directory whose name ends in `-delete` to the list, unless it certainly has no note.
    pub fn note_deleted(&self, log_dir: usize, path: PathBuf) -> Option<Kept> {
        let Directory::Deleted(named) = names::directory(path.file_name()?.to_str()?) else {
            return None;
        };
        let note = read_note(&**self.files(), &path).transpose()?.ok();
        let kept = Kept {
            kind: Kind::Undo,
            log_dir,
            partition: note
                .as_ref()
                .map_or(named, |it| TopicPartition::new(&it.topic, it.partition)),
            topic_id: None,
            // Only the note knows when the folder's time ends.
            since: note.as_ref().map_or(Millis::MAX, |it| it.since),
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
        let listed =
            self.kept().into_iter().filter(|it| it.log_dir == log_dir && it.kind == Kind::Undo);
        let deleted = listed.filter(|it| time_of(&it.path).is_none());
        let review = |kept: Kept| {
            if read_note(&**self.files(), &kept.path).is_err() == kept.is_unreadable {
                Some(kept)
            } else {
                self.note_deleted(log_dir, kept.path)
            }
        };
        deleted.filter_map(review).collect()
    }

    /// Checks and syncs the log of a deleted topic, and notes its end. Waits for the disk.
    pub fn settle(&self, kept: &Kept, now: Millis) -> Result<(), Error> {
        let (_alone, files) = (self.dirs()[kept.log_dir].undoing.lock(), &**self.files());
        let found = whole_note(files, &kept.path)?.filter(|(_, whole)| whole.epoch.is_none());
        let (Some((note, whole)), Some(name)) = (found, kept.path.file_name()) else {
            return Ok(());
        };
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
        log.note_deletion(Whole { epoch, is_complete, ..whole }, note.since)?;
        if note.kept_from.is_some()
            && let Some(new) = read_note(files, &kept.path)?
        {
            write_note(
                files,
                &kept.path,
                &Note { start: note.start, kept_from: note.kept_from, ..new },
            )?;
        }
        files.fsync_dir(self.dirs()[kept.log_dir].path())?;
        self.note_deleted(kept.log_dir, kept.path.clone());
        Ok(())
    }

    /// Makes the kept log of a deleted topic the log of `at`. The replica that `leads` ends its open transactions.
    pub fn restore_whole(
        &self,
        kept: &Kept,
        at: &TopicPartition,
        id: TopicId,
        leads: bool,
    ) -> Result<(), Error> {
        let (_alone, files) = (self.dirs()[kept.log_dir].undoing.lock(), &**self.files());
        let Some((note, whole)) = whole_note(files, &kept.path)? else { return Ok(()) };
        // The leader's copy may begin earlier, and a follower never lowers its log start.
        if note.kept_from.is_some() && !leads {
            return Ok(());
        }
        if note.topic != at.topic {
            folders(files, &kept.path)?.iter().try_for_each(|it| remove(files, &it.path))?;
            data_keys::rebind(files, self.master_keys(), &kept.path, (&kept.partition, at))?;
        }
        partition_metadata::write(files, &kept.path, id)?;
        write_note(
            files,
            &kept.path,
            &Note { cause: Cause::Topic(Whole { is_complete: leads, ..whole }), ..note },
        )?;
        self.install(kept.log_dir, &kept.path, at)?;
        self.unlist_kept(&kept.partition, |one| one.path == kept.path);
        Ok(())
    }

    /// Makes the log of `at` from the records that the log `from` has lost since a time, if it has kept any. Its
    /// `offsets` are none while it is closed.
    pub fn restore_front(
        &self,
        (from_dir, from, offsets): (usize, &TopicPartition, Option<LogOffsets>),
        since: Millis,
        (log_dir, at): (usize, &TopicPartition),
        topic_id: TopicId,
    ) -> Result<(), Error> {
        let files = &**self.files();
        let dir = self.path_of(from_dir, from)?;
        let offsets = offsets.unwrap_or_else(|| self.offsets_at_rest(from_dir, from));
        let new = self.path_of(log_dir, at)?.with_file_name(names::deleted(at, self.incarnation()));
        let look = || {
            let mut all = folders(files, &dir)?;
            let first = all.iter().position(|it| it.since >= since && it.note.is_some());
            all.drain(..first.unwrap_or(all.len()));
            Front::of(files, &dir, &all, offsets.log_start_offset.unwrap_or(0))
        };
        for _ in 0..ATTEMPTS_MAX {
            remove(files, &new)?;
            let front = look()?;
            let high_watermark = offsets.high_watermark.max(front.offsets.end);
            if front.offsets.is_empty() {
                return Ok(());
            }
            let gathered = gather(files, &front, &dir, &new);
            if look()?.segments != front.segments {
                continue;
            }
            gathered?;
            data_keys::rebind(files, self.master_keys(), &new, (from, at))?;
            partition_metadata::write(files, &new, topic_id)?;
            let cause = Cause::Topic(Whole {
                topic_id,
                high_watermark,
                is_complete: true,
                ..Whole::default()
            });
            let topic = at.topic.clone();
            let partition = at.partition;
            let start = front.offsets.start;
            write_note(
                files,
                &new,
                &Note {
                    topic,
                    partition,
                    since,
                    start,
                    end: high_watermark,
                    cause,
                    kept_from: None,
                },
            )?;
            return self.install(log_dir, &new, at);
        }
        Err(Error::Io(io::Error::other(
            "the log gives up segments faster than they can be gathered",
        )))
    }

    /// If the log of `at` is being restored, prepares its opening, and returns its note.
    pub fn before_restored(
        &self,
        log_dir: usize,
        at: &TopicPartition,
    ) -> io::Result<Option<(Note, Whole)>> {
        let Some((note, whole)) = whole_note(&**self.files(), &self.path_of(log_dir, at)?)? else {
            return Ok(None);
        };
        let Whole { recovery_point, high_watermark, .. } = whole;
        self.doubt(log_dir, at);
        self.note(log_dir, at, || LogOffsets {
            recovery_point,
            high_watermark,
            log_start_offset: note.kept_from.max(Some(note.start)),
        });
        Ok(Some((note, whole)))
    }

    /// Makes a restored log ready for use, durably.
    pub fn finish_restored(
        &self,
        (log_dir, log): (usize, &mut Log),
        (note, whole): &(Note, Whole),
        committed: &[i64],
        leader_epoch: LeaderEpoch,
        now: Millis,
    ) -> Result<(), Error> {
        if whole.is_complete {
            log.accept_gap();
            if log.log_end_offset() > note.end {
                log.truncate_to(note.end, now)?;
            }
            log.end_restored_transactions(LeaderEpoch::MAX, committed, leader_epoch, now)?;
        }
        log.flush(log.log_end_offset(), now)?;
        self.note_start(log_dir, log.topic_partition(), log.offsets())?;
        remove_if_there(&**self.files(), &log.dir().join(NOTE))?;
        self.files().fsync_dir(&log.dir())?;
        tracing::info!(partition = %log.topic_partition(), start = log.log_start_offset(), end = log.log_end_offset(), "restored a log");
        Ok(())
    }
}

/// Puts the segments of `front` and their keys into the directory `new`. Files that a log may write to are copied:
/// those of the log in `dir`, and the last one.
fn gather(files: &dyn Files, front: &Front, dir: &Path, new: &Path) -> io::Result<()> {
    files.create_dir(new)?;
    let last = front.segments.keys().next_back();
    for (base, folder) in &front.segments {
        let name = names::file(*base, names::LOG);
        let from = folder.join(&name);
        let to = new.join(&name);
        if folder == dir || Some(base) == last || files.link(&from, &to).is_err() {
            copy(files, &from, &to)?;
        }
    }
    let mut sources: Vec<_> = front.segments.values().rev().map(PathBuf::as_path).collect();
    sources.insert(0, dir);
    sources.dedup();
    data_keys::gather(files, &sources, new)
}
