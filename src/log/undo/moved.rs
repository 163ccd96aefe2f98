//! Keeps deleted records on their disk when their replica leaves it, for the rest of the undo window.
//!
//! Each folder `undo.TIME` becomes a `-delete` directory of its own. It first gets links to the
//! segments that its act needs from later folders and from the log, so nothing is copied. An empty
//! file `END.moved.COMMITTED` says what only the log knew: up to which offset the records can be
//! restored, and up to which the segments were committed. Without that file, none can be restored.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use super::{DeletedPrefix, Folder, NOTE, base_offsets, folders, link, write_note};
use crate::files::Files;
use crate::kept::Kind;
use crate::manager::LogManager;
use crate::view::PartitionView;
use crate::{names, partition_metadata};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Offset, TopicId, TopicPartition, Uuid, is_internal_topic};
use vltava_protocol::undo::{Cause, UndoManifest};

const MOVED: &str = ".moved.";

/// The offsets of a log at the moment when it leaves its disk.
#[derive(Clone, Copy, Debug)]
struct LeavingLog {
    start: Offset,
    /// The last stable offset. The marker of an open transaction will never reach this disk.
    stable_end: Offset,
    high_watermark: Offset,
}

/// The deleted records in a directory that a replica has left behind.
#[derive(Debug)]
pub struct MovedRecords {
    /// The directory and its note.
    pub(super) folder: Folder,
    /// The records that can be restored.
    pub prefix: DeletedPrefix,
    /// The end of the committed records in the segments; the greatest offset if it is unknown.
    pub(super) high_watermark: Offset,
}

impl MovedRecords {
    /// Reads the directory `dir`. Returns `None` if it keeps no records, but only their note.
    pub fn read(files: &dyn Files, dir: &Path) -> io::Result<Option<Self>> {
        let offsets = files.list(dir)?.iter().find_map(|entry| parse_moved_file(&entry.name));
        let Some((end, high_watermark)) = offsets else { return Ok(None) };
        let Some(folder) = Folder::read(files, dir)? else { return Ok(None) };
        let Some(note) = &folder.note else { return Ok(None) };

        let mut prefix = DeletedPrefix::find(files, dir, std::slice::from_ref(&folder), note.end)?;
        prefix.offsets.end = prefix.offsets.end.min(end);
        if prefix.offsets.is_empty() {
            return Ok(None);
        }
        Ok(Some(Self { folder, prefix, high_watermark }))
    }
}

fn parse_moved_file(name: &str) -> Option<(Offset, Offset)> {
    let (end, high_watermark) = name.split_once(MOVED)?;
    Some((end.parse().ok()?, high_watermark.parse().ok()?))
}

impl LogManager {
    /// Moves the undo folders out of a partition's directory before the replica leaves that disk.
    /// `view` is that of the log, if it is open. Waits for the disk.
    pub fn leave_undo_folders(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
        view: Option<&PartitionView>,
    ) {
        if let Err(error) = self.move_folders(log_dir, partition, view) {
            tracing::warn!(partition = %partition, %error, "cannot keep earlier deletions while a replica leaves this disk: \
                 vltava undo will not know what it had deleted");
        }
    }

    /// Makes a `-delete` directory of each undo folder of a partition. A folder whose note is
    /// unreadable, or of an internal topic, moves as it is.
    fn move_folders(
        &self,
        log_dir: usize,
        partition: &TopicPartition,
        view: Option<&PartitionView>,
    ) -> Result<(), Error> {
        let files = &**self.files();
        let dir = self.path_of(log_dir, partition)?;
        let folders = match folders(files, &dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            folders => folders?,
        };
        if folders.is_empty() {
            return Ok(());
        }

        let log = match view {
            Some(view) => LeavingLog {
                start: view.log_start_offset(),
                stable_end: view.last_stable_offset(),
                high_watermark: view.high_watermark(),
            },
            // The checkpointed high watermark may be too old to cover the markers of transactions.
            None => {
                let checkpointed = self.offsets_at_rest(log_dir, partition).log_start_offset;
                let start = checkpointed.max(base_offsets(files, &dir)?.first().copied());
                LeavingLog {
                    start: start.unwrap_or(0),
                    stable_end: Offset::MAX,
                    high_watermark: Offset::MAX,
                }
            }
        };

        // The oldest goes first, because an act needs only the later folders.
        for (index, folder) in folders.iter().enumerate() {
            if !is_internal_topic(&partition.topic) {
                make_self_contained(files, &dir, &folders[index..], log)?;
            }
            let target = dir.with_file_name(names::deleted(partition, Uuid::random()));
            files.rename(&folder.path, &target)?;
            self.unlist_kept(partition, |listed| listed.path == folder.path);
            self.note_deleted(log_dir, target);
        }
        Ok(files.fsync_dir(self.dirs()[log_dir].path())?)
    }

    /// The deleted records that replicas of `partition`, of the topic `topic_id`, have left on the
    /// disks that work. Waits for the disks.
    pub(super) fn moved_records(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
    ) -> io::Result<Vec<MovedRecords>> {
        let files = &**self.files();
        let mut found = Vec::new();
        for kept in self.kept() {
            let may_have_records = kept.kind == Kind::Undo
                && kept.partition == *partition
                && kept.whole.is_none()
                && self.is_working(kept.log_dir);
            if may_have_records
                && partition_metadata::read(files, &kept.path).is_ok_and(|id| id == Some(topic_id))
            {
                found.extend(MovedRecords::read(files, &kept.path)?);
            }
        }
        Ok(found)
    }
}

/// Prepares an undo folder to stay behind when its replica leaves the disk.
///
/// `folders` are that folder and all later ones. It keeps the records of one deletion, but some of
/// them may lie in segments of the later folders, or of the `log` in `dir`. This links those
/// segments into it, and writes into its note which offsets it can restore by itself.
fn make_self_contained(
    files: &dyn Files,
    dir: &Path,
    folders: &[Folder],
    log: LeavingLog,
) -> Result<(), Error> {
    let Some(Folder { path, note: Some(note), .. }) = folders.first() else { return Ok(()) };
    // DeleteRecords has moved the log's start to the note's end, even if no checkpoint has that yet.
    let is_delete_records = matches!(note.cause, Cause::Records(_));
    let start = if is_delete_records { log.start.max(note.end) } else { log.start };
    let prefix = DeletedPrefix::find(files, dir, folders, start)?;

    // Records below `kept_from` were given up for room. A restore reads from all the folders, so the
    // highest of their values counts.
    let mut kept_from = folders.iter().filter_map(Folder::kept_from).max();
    if let Err(error) = link_segments(files, &prefix, path, log) {
        tracing::warn!(folder = %path.display(), %error, "removing deleted records for good: their replica leaves this disk, and they cannot stay");
        // `taken_to` is the end of the deleted range, so no record counts as kept.
        kept_from = Some(prefix.taken_to);
        for entry in files.list(path)?.iter().filter(|entry| entry.name != NOTE) {
            files.remove(&path.join(&entry.name))?;
        }
    }

    // A changed retention has no end offset so far: it has deleted everything up to now.
    write_note(files, path, &UndoManifest { end: prefix.taken_to, kept_from, ..note.clone() })?;
    // The note must not pass for one of a later topic with the same name.
    if let Some(topic_id) = partition_metadata::read(files, dir)? {
        partition_metadata::write(files, path, topic_id)?;
    }
    Ok(files.fsync_dir(path)?)
}

/// Links the segments of `prefix` that `folder` lacks into it, and says how far they can be restored.
fn link_segments(
    files: &dyn Files,
    prefix: &DeletedPrefix,
    folder: &Path,
    log: LeavingLog,
) -> io::Result<()> {
    let mut missing = BTreeMap::<&PathBuf, Vec<Offset>>::new();
    for (base, dir) in prefix.segments.iter().filter(|(_, dir)| dir.as_path() != folder) {
        missing.entry(dir).or_default().push(*base);
    }
    let bases = BTreeSet::from_iter(prefix.segments.keys().copied());
    for (dir, to_link) in missing {
        link(files, dir, folder, &to_link, &bases)?;
    }

    let end = prefix.offsets.end.min(log.stable_end);
    files.create(&folder.join(format!("{}{}", names::file(end, MOVED), log.high_watermark)))?;
    Ok(())
}
