//! Keeps deleted records for `vltava undo`. Each kept folder has a [`UndoManifest`], the file `undo`.
//!
//! ```text
//! orders-0/undo.1767225600000/     segments that the log has deleted since a destructive change
//! orders-0.<uuid>-delete/          the whole log of a deleted topic
//! orders-1.<uuid>-delete/          or an `undo.TIME` whose replica has left this disk
//! ```
//!
//! An *act* is one destructive change: a DeleteRecords request, a lowered retention, a switch to
//! compaction, or the deletion of a topic. Each act gets a folder.
//!
//! A segment is hard-linked when the log deletes it, so keeping copies nothing, and a kept file is
//! never written. The segment goes into the newest folder. So the records of one act are in its
//! folder, in the later ones, and in the log: see [`DeletedPrefix`]. A folder without a note is being made
//! or removed, and counts for nothing. A note that cannot be decoded is never written again, and
//! its folder stays.
//!
//! `whole` keeps the logs of deleted topics, and makes a log from either kind of folder. `room`
//! removes kept records when the disk needs room, or for a purge. `moved` keeps them when their
//! replica leaves. `missing` leaves a sign wherever a note is lost early, so that a part of an act's
//! records is never taken for all of them.

mod front;
mod missing;
mod moved;
mod room;
mod sequences;
mod whole;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use front::DeletedPrefix;
pub(crate) use missing::note_folder_missing;
pub use missing::noted_from;
pub use moved::MovedRecords;
pub(crate) use room::oldest_for_room;
pub use whole::PrefixSource;

use crate::files::{Durability, Files, remove_if_there, replace};
use crate::kept::{Kind, remove_folder};
use crate::producers::snapshot;
use crate::segment::Segment;
use crate::{Log, data_keys, names};
use vltava_protocol::error::Error;
use vltava_protocol::json::{seal, unseal};
use vltava_protocol::types::{LeaderEpoch, Millis, Offset};
use vltava_protocol::undo::{Cause, UndoManifest};
use vltava_runtime::faults::is_planted;

const NOTE: &str = "undo";
/// Beyond this number of folders, further deletions count as part of the last one.
const FOLDERS_MAX: usize = 8;

/// The settings of a log whose deleted records may be kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The key and the time of the last change of its retention or policy, while that can be undone.
    pub limits: Option<(String, Millis)>,
    /// Whether that change, or an earlier one, may have switched compaction on. Ordinary compaction
    /// keeps nothing.
    pub keeps_compacted: bool,
}

/// How a topic has begun with kept records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The number of partitions that it had then. Later ones count their leader epochs from 0.
    pub partitions: usize,
    /// The first leader epoch of these partitions, above those of the kept records.
    pub epoch: LeaderEpoch,
}

/// The note in a folder; none if it has none. One that cannot be decoded is the error `InvalidData`.
pub fn read_note(files: &dyn Files, folder: &Path) -> io::Result<Option<UndoManifest>> {
    match files.read(&folder.join(NOTE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => unseal(&read?).map(Some).map_err(|why| {
            let text = format!("the note in {} cannot be read: {why}", folder.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        }),
    }
}

/// Whether a folder has a note, or may have one that cannot be read now.
pub fn may_have_note(files: &dyn Files, folder: &Path) -> bool {
    !files.len(&folder.join(NOTE)).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn write_note(files: &dyn Files, folder: &Path, note: &UndoManifest) -> io::Result<()> {
    replace(files, &folder.join(NOTE), seal(note).as_bytes(), Durability::All)
}

/// Removes a folder. Its note goes first, so that a crash cannot leave a part of the records that
/// looks complete.
pub fn remove(files: &dyn Files, folder: &Path) -> io::Result<()> {
    if may_have_note(files, folder) {
        remove_if_there(files, &folder.join(NOTE))?;
        files.fsync_dir(folder)?;
    }
    remove_folder(files, folder)
}

/// A folder `undo.TIME` in a partition's directory.
#[derive(Debug)]
pub struct Folder {
    /// The folder's path, inside of the partition's directory.
    pub path: PathBuf,
    /// The time of the deletion or change that the folder was made for.
    pub since: Millis,
    /// The folder's note; none if that cannot be decoded.
    pub note: Option<UndoManifest>,
}

impl Folder {
    /// Reads the folder at `path`; none if it has no note.
    pub fn read(files: &dyn Files, path: &Path) -> io::Result<Option<Self>> {
        let (since, note) = match read_note(files, path) {
            Ok(Some(note)) => (note.since, Some(note)),
            Ok(None) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let Some(since) = time_of(path) else { return Ok(None) };
                (since, None)
            }
            Err(error) => return Err(error),
        };
        Ok(Some(Self { path: path.to_owned(), since, note }))
    }

    /// See [`UndoManifest::kept_from`].
    pub fn kept_from(&self) -> Option<i64> {
        self.note.as_ref()?.kept_from
    }
}

/// The time in the name `undo.TIME`.
fn time_of(folder: &Path) -> Option<Millis> {
    let (kind, time) = Kind::parse_folder(folder.file_name()?.to_str()?)?;
    (kind == Kind::Undo).then_some(time)
}

/// The paths of the folders in a partition's directory, the oldest first.
pub fn folder_paths(files: &dyn Files, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths: Vec<_> = files
        .list(dir)?
        .into_iter()
        .filter(|entry| time_of(entry.name.as_ref()).is_some())
        .map(|entry| dir.join(entry.name))
        .collect();
    paths.sort_by_cached_key(|path| time_of(path));
    Ok(paths)
}

/// The folders in a partition's directory that have notes, the oldest first.
pub fn folders(files: &dyn Files, dir: &Path) -> io::Result<Vec<Folder>> {
    let mut folders = Vec::new();
    for path in folder_paths(files, dir)? {
        folders.extend(Folder::read(files, &path)?);
    }
    folders.sort_by_key(|folder| folder.since);
    Ok(folders)
}

/// Durably adds a folder with `note` to the partition's directory `dir`, and to the list of its
/// `folders`. The note's time is raised so that the new folder is the latest. Blocks on the disk.
pub fn add_folder(
    files: &dyn Files,
    dir: &Path,
    folders: &mut Vec<Folder>,
    mut note: UndoManifest,
) -> io::Result<()> {
    if let Some(last) = folders.last() {
        note.since = note.since.max(last.since.saturating_add(1));
    }

    let path = Kind::Undo.free_folder(files, dir, note.since);
    files.create_dir(&path)?;
    write_note(files, &path, &note)?;
    folders.push(Folder { path, since: note.since, note: Some(note) });
    files.fsync_dir(dir)
}

/// The base offsets of the segments in a directory, ascending.
fn base_offsets(files: &dyn Files, dir: &Path) -> io::Result<Vec<Offset>> {
    let mut offsets: Vec<_> = files
        .list(dir)?
        .iter()
        .filter_map(|entry| names::offset(&entry.name, names::LOG))
        .collect();
    offsets.sort_unstable();
    Ok(offsets)
}

/// Whether the segment at `base` has records before `end`, or may have the marker of their transaction.
fn is_needed(files: &dyn Files, dir: &Path, base: Offset, end: Offset) -> bool {
    if base < end {
        return true;
    }

    let Ok(bytes) = files.read(&dir.join(names::file(base, names::SNAPSHOT))) else { return false };
    let Ok(producers) = snapshot::decode(&bytes) else { return false };
    producers.iter().any(|(_, entry)| entry.txn_first_offset.is_some_and(|first| first < end))
}

impl Log {
    /// The note for an act at the time `since`, which deletes the records from the log start to
    /// `end`.
    fn new_note(&self, since: Millis, end: Offset, cause: Cause) -> UndoManifest {
        UndoManifest {
            topic: self.topic_partition.topic.clone(),
            partition: self.topic_partition.partition,
            since,
            start: self.log_start_offset(),
            end,
            cause,
            kept_from: None,
        }
    }

    /// The first leader epoch after the kept records with which this partition has begun, if it has.
    fn restored_in(&self) -> Option<LeaderEpoch> {
        let restored = self.settings.restored?;
        let index = usize::try_from(self.topic_partition.partition).ok()?;
        // A deliberate bug, which the simulator must find: an added partition counts as restored.
        let is_restored = index < restored.partitions || is_planted("undo-ends-later-transactions");
        is_restored.then_some(restored.epoch)
    }

    /// The offset after the records that a restored partition began with; 0 for other partitions.
    pub(crate) fn restored_end(&self) -> Offset {
        let Some(first_epoch) = self.restored_in() else { return 0 };
        let epochs = self.view().epochs();
        let since_restore = epochs.entries().iter().find(|entry| entry.epoch >= first_epoch);
        since_restore.map_or(self.log_end_offset(), |entry| entry.start_offset)
    }

    /// Like [`Log::delete_records`], for a request of the client `who`. If the log keeps deleted
    /// records, it makes a folder for them first, which blocks on the disk.
    pub fn delete_records_for(
        &mut self,
        who: &str,
        offset: Offset,
        now: Millis,
    ) -> Result<Offset, Error> {
        let start = self.log_start_offset();
        if start < offset && offset <= self.view.high_watermark() {
            self.with_undo_folders(Some(now), |folders| {
                self.note_deleted_records(folders, who, start..offset, now)
            });
            tracing::info!(who, partition = %self.topic_partition, records = offset - start, start = offset, "deleting records");
        }
        self.delete_records(offset)
    }

    /// Writes the note for the deletion of `offsets`: in a new folder, or, if there are too many,
    /// by extending the last deletion.
    fn note_deleted_records(
        &self,
        folders: &mut Vec<Folder>,
        who: &str,
        offsets: Range<Offset>,
        now: Millis,
    ) -> io::Result<()> {
        let files = &*self.place.files;
        if folders.len() >= FOLDERS_MAX
            && let Some(Folder { path, note: Some(last), .. }) = folders.last_mut()
            && offsets.contains(&last.end)
        {
            last.end = offsets.end;
            // In other partitions this deletion may count as an act of its own.
            missing::note_missing(files, &self.dir(), now);
            return write_note(files, path, last);
        }

        let note = self.new_note(now, offsets.end, Cause::Records(who.to_owned()));
        add_folder(files, &self.dir(), folders, note)
    }

    /// Keeps those of `segments` that an act has destroyed, and makes the folder for a changed
    /// limit if that has none yet. Call it before the segments leave, and before the log start
    /// moves.
    pub(crate) fn keep_for_undo(&self, segments: &[Arc<Segment>]) {
        let keeps_all = self.settings.undo.as_ref().is_some_and(|undo| undo.limits.is_some());
        if segments.is_empty() && !keeps_all {
            return;
        }

        self.with_undo_folders(None, |folders| match folders.last() {
            Some(newest) if !segments.is_empty() => self.link_into(newest, segments, keeps_all),
            _ => Ok(()),
        });
    }

    /// Hard-links those of `segments` into `folder` that it lacks, and that have records which the
    /// folder's act has deleted. `keeps_all` says that a changed retention or policy can still be
    /// undone, so that every deleted segment is kept, whatever its offsets.
    fn link_into(
        &self,
        folder: &Folder,
        segments: &[Arc<Segment>],
        keeps_all: bool,
    ) -> io::Result<()> {
        let files = &*self.place.files;
        let dir = self.dir();
        let last_kept = base_offsets(files, &folder.path)?.pop();
        let act_end = match &folder.note {
            Some(note) if !keeps_all => note.end,
            _ => Offset::MAX,
        };

        let mut to_link: Vec<_> = segments.iter().map(|segment| segment.base_offset()).collect();
        let mut log_bases = BTreeSet::from_iter(to_link.iter().copied());
        log_bases.extend(self.view.segments().iter().map(|segment| segment.base_offset()));

        // Skip the segments that were given up because the disk needed room.
        to_link.retain(|base| Some(*base) >= folder.kept_from());
        // Skip the segments that are linked already. Also skip those beyond the act's end, unless
        // they may have the marker that ends a transaction among the deleted records.
        to_link.retain(|base| Some(*base) > last_kept && is_needed(files, &dir, *base, act_end));
        if to_link.is_empty() {
            return Ok(());
        }

        let linked = link(files, &dir, &folder.path, &to_link, &log_bases);
        if linked.is_err() {
            // These segments may lack their encryption keys, so take back the links, as far as
            // possible.
            for base in &to_link {
                let _ = files.remove(&folder.path.join(names::file(*base, names::LOG)));
            }
        }
        linked
    }

    /// Calls `keep` with the log's undo folders, unless the log keeps no deleted records. If the
    /// topic's retention or policy has changed, and that act has no folder yet, the folder is made
    /// first.
    ///
    /// A deletion must go on even if its records cannot be kept. So an error is only logged, and
    /// the directory gets a sign that a note is missing. The sign has the time of the latest act.
    /// `request_time` is the time of the DeleteRecords request, if `keep` handles one.
    fn with_undo_folders(
        &self,
        request_time: Option<Millis>,
        keep: impl FnOnce(&mut Vec<Folder>) -> io::Result<()>,
    ) {
        let Some(settings) = &self.settings.undo else { return };
        let files = &*self.place.files;
        let dir = self.dir();
        let outcome = folders(files, &dir).and_then(|mut folders| {
            // `limits` is the last change of the topic's retention or policy, while that can be
            // undone: the key that identifies the change in the cluster's metadata, and its time.
            if let Some((key, time)) = &settings.limits {
                let cause = Cause::Limits(key.clone());
                let has_folder =
                    folders.iter().flat_map(|folder| &folder.note).any(|note| note.cause == cause);
                if !has_folder {
                    // Such an act goes on deleting, so it has no end offset.
                    let note = self.new_note(*time, Offset::MAX, cause);
                    add_folder(files, &dir, &mut folders, note)?;
                }
            }
            keep(&mut folders)
        });
        let Err(error) = outcome else { return };

        tracing::warn!(partition = %self.topic_partition, %error, "deleted records cannot be kept for undo");
        let limits_time = settings.limits.as_ref().map(|(_, time)| *time);
        if let Some(latest_act_time) = request_time.max(limits_time) {
            missing::note_missing(files, &dir, latest_act_time);
        }
        // The failure leaves a hole among the kept segments. In a folder of an early release the
        // hole would not show, and a restore would silently skip records, so such folders must go.
        for folder in folder_paths(files, &dir).unwrap_or_default() {
            if front::hides_holes(files, &folder) {
                note_folder_missing(files, &folder);
                let _ = remove(files, &folder);
            }
        }
    }
}

/// Durably links the segments at the offsets `to_link` from the log in `dir` into `folder`, with
/// their snapshots and data keys. `log_bases` has the base offsets of the whole log, from which
/// each segment's successor is noted.
fn link(
    files: &dyn Files,
    dir: &Path,
    folder: &Path,
    to_link: &[Offset],
    log_bases: &BTreeSet<Offset>,
) -> io::Result<()> {
    for base in to_link {
        // An empty file names the following segment, so that a later hole can be noticed.
        if let Some(next) = log_bases.range(base..).nth(1) {
            files.create(&folder.join(front::successor_file(*base, *next)))?;
        }
        // Sync the segment first. Nothing checks a kept segment after a power failure, and the plan
        // that `vltava undo` shows counts its records.
        files.open(&dir.join(names::file(*base, names::LOG)))?.fdatasync()?;
        for name in [names::SNAPSHOT, names::LOG].map(|suffix| names::file(*base, suffix)) {
            match files.link(&dir.join(&name), &folder.join(&name)) {
                // Not every segment has a producers' snapshot.
                Err(_) if name.ends_with(names::SNAPSHOT) => {}
                linked => linked?,
            }
        }
    }

    // Write the folder's own key file, with the data keys of all its segments.
    data_keys::gather(files, &[dir, folder], folder)?;
    files.fsync_dir(folder)
}

#[cfg(test)]
mod tests;
