//! Lists what a broker has for `vltava undo`, which takes back deletions of topics, records and
//! offsets within a time window.
//!
//! Deleted records stay in *folders* on the disk, each with a *note* that says what was deleted and
//! why. A coordinator writes folders with only a note, of the offsets or transactions that it has
//! lost; this file adds those too. An *act* is the metadata's entry for a destructive change.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::purge;
use super::{unnoted, unreadable};
use crate::partition::replica::Replica;
use crate::partition::table::PartitionTable;
use vltava_log::kept::Kind;
use vltava_log::manager::LogManager;
use vltava_log::partition_metadata;
use vltava_log::undo::{self as files, DeletedPrefix, Folder, MovedRecords};
use vltava_metadata::{Image, undo};
use vltava_protocol::types::{Millis, Offset, is_internal_topic};
use vltava_protocol::undo::{
    Cause, Change, DestructiveChange, Holdings, How, Topic, UndoFolder, UndoManifest, Unnoted,
    Whole,
};

/// The most notes of a coordinator in one partition.
const NOTES_MAX: usize = 4_096;
/// The most notes of a series, and the number of recent notes in which a series is looked for.
const SERIES_MAX: usize = 8;
const RECENT_MAX: usize = 256;

/// Lists what this broker can undo: the destructive changes in the metadata, and the folders with
/// kept records on its disks. The undo window begins at `window_start`.
///
/// If `traced` names a topic, the result also has the places where its deleted records may still
/// be.
pub async fn holdings(
    (table, logs): (&Arc<PartitionTable>, &Arc<LogManager>),
    image: &Arc<Image>,
    traced: Option<&str>,
    window_start: Millis,
) -> Holdings {
    let all_kinds = "";
    let acts = undo::acts(image, all_kinds).map(|(key, act)| (key.clone(), act)).collect();
    // Coordinators write down what a deletion takes from them, such as committed offsets, in files
    // called notes. `notes_from` is the time since which none of these is missing.
    let mut holdings = Holdings { acts, notes_from: table.notes_from(), ..Holdings::default() };
    let switched_on_at = table.undo_from.load(Ordering::Relaxed);
    for log_dir in 0..logs.devices().len() {
        match read_log_dir(table, logs, image, log_dir, traced, window_start, switched_on_at).await
        {
            Some(contents) if logs.is_working(log_dir) => {
                for held in contents.held {
                    add_folder(&mut holdings, held);
                }
                // The replicas that may have lost the note about one of their deletions.
                holdings.unnoted.extend(contents.unnoted);
                holdings.traces.extend(contents.traces);
            }
            // The tool must learn that this directory may have more than the list shows.
            _ => holdings.unread.push(logs.dirs()[log_dir].path().display().to_string()),
        }
    }

    // The entries and notes that this broker cannot read.
    holdings.unreadable = unreadable(table, logs, window_start);
    // A coordinator's note that cannot be read is as good as missing, so the notes count as
    // complete only after its time.
    for kept in &logs.kept() {
        if kept.is_unreadable && is_internal_topic(&kept.partition.topic) {
            holdings.notes_from = holdings.notes_from.max(Some(kept.since.saturating_add(1)));
        }
    }

    if let Some(topic) = traced {
        trace_topic(table, image, topic, &mut holdings).await;
    }
    holdings.topics = topics(image, &holdings.held, traced);
    holdings
}

/// Adds to `holdings` where each log of `topic` starts, and whether the object store has any of its
/// records.
async fn trace_topic(table: &PartitionTable, image: &Image, topic: &str, holdings: &mut Holdings) {
    for replica in table.filtered(|replica| &*replica.name.topic == topic) {
        holdings.starts.push((
            replica.id.topic_id,
            replica.id.partition,
            replica.shared_view().log_start_offset(),
        ));
    }
    if let Some(tier) = table.tier() {
        let is_known = image.topics.by_name(topic).is_some()
            || holdings.acts.values().any(|act| deletes_topic(act, topic));
        holdings.in_store = purge::in_store(tier, topic, is_known).await;
    }
}

fn deletes_topic(act: &DestructiveChange, topic: &str) -> bool {
    matches!(&act.change, Change::Topic(deleted) if deleted.name == topic)
}

/// The part of [`Holdings`] that comes from one log directory.
struct DirContents {
    held: Vec<UndoFolder>,
    unnoted: Vec<Unnoted>,
    traces: Vec<String>,
}

/// Returns the online replicas in `log_dir` that have folders, or none if the disk is stuck.
async fn replicas_with_folders(
    table: &PartitionTable,
    logs: &Arc<LogManager>,
    log_dir: usize,
) -> Vec<Arc<Replica>> {
    let mut replicas =
        table.filtered(|replica| replica.log_dir() == log_dir && !replica.is_offline());
    let manager = logs.clone();
    let searching = logs.devices()[log_dir].run(move || {
        replicas.retain(|replica| {
            manager
                .path_of(log_dir, &replica.name)
                .and_then(|dir| files::folder_paths(&**manager.files(), &dir))
                .is_ok_and(|folders| !folders.is_empty())
        });
        replicas
    });
    searching.await.unwrap_or_default()
}

/// Reads the folders of one log directory, and finds the replicas there that may lack a note, for
/// example because they are new on this disk. Returns `None` if the disk fails or is stuck.
///
/// `traced` is the topic whose deleted records are searched for, if any. `window_start` and
/// `switched_on_at` are the times at which the undo window begins, and at which undo was enabled.
async fn read_log_dir(
    table: &PartitionTable,
    logs: &Arc<LogManager>,
    image: &Arc<Image>,
    log_dir: usize,
    traced: Option<&str>,
    window_start: Millis,
    switched_on_at: Millis,
) -> Option<DirContents> {
    let device = &logs.devices()[log_dir];
    // Only the logs with folders, and those of the traced topic, must be opened.
    let with_folders = replicas_with_folders(table, logs, log_dir).await;
    let traced_replicas = table
        .filtered(|replica| replica.log_dir() == log_dir && Some(&*replica.name.topic) == traced);
    for replica in with_folders.iter().chain(&traced_replicas) {
        // Open the log, because its offsets are known only then. The result is not needed: a log
        // that does not open is left out below.
        drop(device.unless_stuck(replica.view()).await);
    }

    let logs = logs.clone();
    let image = image.clone();
    let topic = traced.map(str::to_owned);
    let all_replicas = table.filtered(|replica| replica.log_dir() == log_dir);
    let read = device.run(move || {
        let traces =
            topic.map(|topic| purge::find_traces(&logs, log_dir, &topic, &traced_replicas));
        let mut held = read_orphan_folders(&logs, log_dir, &image, window_start)?;
        held.extend(read_replica_folders(&logs, log_dir, &with_folders, &image)?);
        // While deletions are paused, notes stay beyond the window. So look for missing notes as
        // far back as the oldest note that exists.
        let oldest = held.iter().map(|held| held.note.since).fold(window_start, Millis::min);
        let unnoted = unnoted::find(&logs, &image, &all_replicas, oldest, switched_on_at);
        let traces = traces.transpose()?.unwrap_or_default();
        Ok::<_, io::Error>(DirContents { held, unnoted, traces })
    });
    read.await.ok()?.ok()
}

/// The existing topics that have folders, that keep nothing, or that the question names.
fn topics(image: &Image, held: &[UndoFolder], traced: Option<&str>) -> Vec<Topic> {
    let mut names: Vec<_> =
        held.iter().map(|held| held.note.topic.as_str()).chain(traced).collect();
    let without_undo = image
        .topics
        .iter()
        .map(|topic| &*topic.name)
        .filter(|name| undo::obstacle(image, name).is_some() && !is_internal_topic(name));
    names.extend(without_undo);

    names.sort_unstable();
    names.dedup();
    names
        .iter()
        .filter_map(|name| Some(undo::describe(image, image.topics.by_name(name)?)))
        .collect()
}

/// Adds a folder to `holdings`. Notes on transactions go into a list of their own, because the
/// tools of 0.2.0 cannot read a list of folders that has them.
fn add_folder(holdings: &mut Holdings, held: UndoFolder) {
    let UndoManifest { topic, since, cause, kept_from, .. } = &held.note;
    if is_internal_topic(topic) {
        holdings.notes_from = holdings.notes_from.max(*kept_from);
    }
    match cause {
        Cause::Transactions(outcomes) => {
            holdings.outcomes.extend(outcomes.iter().map(|outcome| (*since, *outcome)))
        }
        _ => holdings.held.push(held),
    }
}

/// Reads the folders that belong to no replica ("orphans"): the logs of deleted topics, and the
/// notes from `window_start` on in stray directories. `unreadable` reports the notes that are damaged.
fn read_orphan_folders(
    logs: &LogManager,
    log_dir: usize,
    image: &Image,
    window_start: Millis,
) -> io::Result<Vec<UndoFolder>> {
    let disk = &**logs.files();
    let mut notes = Vec::new();
    // The logs of deleted topics have their note in their own directory.
    for deleted_log in logs.review_deleted(log_dir).into_iter().filter(|log| !log.is_unreadable) {
        notes.extend(
            files::read_note(disk, &deleted_log.path)?.map(|note| (deleted_log.path, note)),
        );
    }

    // A stray is a partition's directory that no replica uses. It may still have folders with
    // notes. `confirm_kept` checks that no operator has removed it since it was listed.
    for stray in &logs.kept() {
        if stray.log_dir == log_dir && stray.kind == Kind::Stray && logs.confirm_kept(stray) {
            for folder in files::folders(disk, &stray.path)? {
                if folder.since >= window_start
                    && let Some(note) = folder.note
                {
                    notes.push((stray.path.clone(), note));
                }
            }
        }
    }

    Ok(notes
        .into_iter()
        .filter_map(|(dir, note)| describe_orphan(logs, image, &dir, note))
        .collect())
}

/// Describes the folder of `note`, which lies in a directory `dir` that no replica uses.
///
/// The note has the offsets that were deleted. In the result, it is narrowed to those that can still
/// be restored, and `given_up` counts the offsets before them that cannot. Returns `None` for deleted
/// records of a partition that the metadata does not have.
fn describe_orphan(
    logs: &LogManager,
    image: &Image,
    dir: &Path,
    mut note: UndoManifest,
) -> Option<UndoFolder> {
    let deleted_from = note.start;
    let mut taken_to = None;
    let (epoch, is_complete) = match note.cause {
        // The log of a deleted topic can be restored, except for the segments before `kept_from`,
        // which were removed when the disk needed room.
        Cause::Topic(Whole { epoch, is_complete, .. }) => {
            note.start =
                note.kept_from.map_or(deleted_from, |kept_from| kept_from.max(deleted_from));
            // The restored topic must begin above all epochs of the log. The last one may have no
            // records, because they were deleted or none came.
            (
                epoch.map(|of_records| {
                    logs.last_epoch_in(dir).unwrap_or(of_records).max(of_records)
                }),
                is_complete,
            )
        }
        // A replica has left these records behind, or only their note. Then the restorable range is
        // empty, and lies at the deletion's end.
        Cause::Records(_) | Cause::Limits(_) => {
            let topic_id = partition_metadata::read(&**logs.files(), dir).ok()??;
            let partition = image.topics.partition_by_id(topic_id, note.partition)?;
            // A new retention goes on deleting, so its note has no end. Count no offsets then.
            let is_open_ended = note.end == Offset::MAX;
            let deleted_to = if is_open_ended { deleted_from } else { note.end.max(deleted_from) };
            let moved = MovedRecords::read(&**logs.files(), dir).ok().flatten();
            let is_kept = moved.is_some();
            let kept = moved.map_or(deleted_to..deleted_to, |moved| moved.prefix.offsets);
            note.start = kept.start;
            note.end = kept.end;
            taken_to = (deleted_to > kept.end).then_some(deleted_to);
            (Some(partition.leader_epoch), is_kept)
        }
        // A coordinator's note has no records.
        Cause::Offsets(_) | Cause::Transactions(_) => (None, false),
    };
    let given_up = note.start - deleted_from;
    Some(UndoFolder { note, epoch, is_complete, replicas: Vec::new(), given_up, taken_to })
}

/// Reads the folders of the `replicas` whose logs are open, each with the offsets that it can still
/// restore. A folder without records is left out, unless it is a coordinator's, or once had records
/// that can no longer be restored.
fn read_replica_folders(
    logs: &LogManager,
    log_dir: usize,
    replicas: &[Arc<Replica>],
    image: &Image,
) -> io::Result<Vec<UndoFolder>> {
    let disk = &**logs.files();
    let mut held = Vec::new();
    for replica in replicas {
        let dir = logs.path_of(log_dir, &replica.name)?;
        let id = replica.id;
        let Some((view, partition)) =
            replica.open_view().zip(image.topics.partition_by_id(id.topic_id, id.partition))
        else {
            continue;
        };

        let folders = files::folders(disk, &dir)?;
        // A note may have been damaged or repaired since it was listed.
        logs.note_folders(log_dir, &replica.name);

        for (index, folder) in folders.iter().enumerate() {
            let Some(mut note) = folder.note.clone() else { continue };
            let deleted_from = note.start;
            // A coordinator's note has no records.
            let is_coordinator_note = is_internal_topic(&note.topic);
            let taken_to = if is_coordinator_note {
                None
            } else {
                narrow_to_restorable(
                    logs,
                    &dir,
                    &folders[index..],
                    view.log_start_offset(),
                    &mut note,
                )?
            };

            // The number of offsets that can no longer be restored, as when the disk needed the
            // room.
            let given_up = (note.start - deleted_from).max(0);
            let epoch = Some(partition.leader_epoch);
            // Whether this replica has all committed records, according to the metadata.
            let is_complete = replica.history().is_complete;
            if note.start < note.end || given_up > 0 || is_coordinator_note {
                let replicas = partition.replicas.clone();
                held.push(UndoFolder { note, epoch, is_complete, replicas, given_up, taken_to });
            }
        }
    }
    Ok(held)
}

/// Narrows the deleted offsets of `note` to those that are still on the disk without a gap. If that
/// leaves out the last deleted records, returns the offset after them.
///
/// `folders` are the note's folder and all later ones, since those may have some of its segments.
fn narrow_to_restorable(
    logs: &LogManager,
    dir: &Path,
    folders: &[Folder],
    log_start: Offset,
    note: &mut UndoManifest,
) -> io::Result<Option<Offset>> {
    let deleted = DeletedPrefix::find(&**logs.files(), dir, folders, log_start)?;
    note.start = deleted.offsets.start;
    note.end = deleted.offsets.end;
    Ok((deleted.taken_to > note.end).then_some(deleted.taken_to))
}

/// Returns the folder to remove if `cause` would make a series too long.
///
/// A series is the notes on the same group and partitions, as from an application that keeps
/// seeking. It must not crowd out all other notes. It is thinned out in the middle: its first notes
/// have the state before the series, and its last ones the state before a fresh mistake.
fn surplus_in_series(recent: &[Folder], cause: &Cause) -> Option<PathBuf> {
    let is_in_series =
        |note: &UndoManifest| series(cause).is_some() && series(&note.cause) == series(cause);
    let members = Vec::from_iter(
        recent.iter().filter(|folder| folder.note.as_ref().is_some_and(is_in_series)),
    );
    (members.len() >= SERIES_MAX).then(|| members[SERIES_MAX / 2].path.clone())
}

/// Returns the group and the partitions of a note that may belong to a series of similar notes. An
/// application that keeps seeking writes such a series.
fn series(cause: &Cause) -> Option<impl PartialEq> {
    let Cause::Offsets(lost) = cause else { return None };
    let [lost] = lost.as_slice() else { return None };
    let places =
        Vec::from_iter(lost.positions.iter().map(|position| (&position.topic, position.partition)));
    (lost.how == How::Reset && lost.undoes.is_none()).then_some((&lost.group, places))
}

/// Notes in `dir`, a new directory of `replica`, that the earlier notes of its coordinator may be missing. Waits for
/// the disk.
pub(in crate::partition) fn note_loss(
    logs: &LogManager,
    replica: &Replica,
    dir: &Path,
    now: Millis,
) {
    let topic = replica.name.topic.clone();
    let partition = replica.name.partition;
    let cause = Cause::Offsets(Vec::new());
    let kept_from = Some(now + 1);
    let note = UndoManifest { topic, partition, since: now, start: 0, end: 0, cause, kept_from };
    if let Err(error) = files::add_folder(&**logs.files(), dir, &mut Vec::new(), note) {
        tracing::warn!(partition = %replica.name, %error, "cannot record on the disk that this coordinator's earlier notes for `vltava undo` \
             may be missing");
    }
}

/// Writes a coordinator's note into the directory of its partition, and removes an older note if
/// there are too many. Waits for the disk.
///
/// Each note also stores the time from which the partition's notes are complete. The caller passes
/// such a time as `complete_from` if it has failed to write an earlier note.
pub fn keep_note(
    logs: &LogManager,
    replica: &Replica,
    cause: Cause,
    now: Millis,
    mut complete_from: Option<Millis>,
) -> io::Result<()> {
    let disk = &**logs.files();
    let dir = logs.path_of(replica.log_dir(), &replica.name)?;
    let paths = files::folder_paths(disk, &dir)?;
    let read = |path: &PathBuf| Folder::read(disk, path).ok()?;
    let mut recent =
        Vec::from_iter(paths[paths.len().saturating_sub(RECENT_MAX)..].iter().filter_map(read));

    let mut to_remove = surplus_in_series(&recent, &cause);
    if to_remove.is_none() && paths.len() >= NOTES_MAX {
        // Drop the oldest note. The notes are then complete only after its time.
        to_remove = paths.first().cloned();
        let after_oldest = paths.first().and_then(read).map(|oldest| oldest.since + 1);
        complete_from = complete_from.max(after_oldest);
    }
    // The latest of all such times counts. (`None` is less than any time.)
    let kept_from = complete_from.max(recent.iter().filter_map(Folder::kept_from).max());

    let topic = replica.name.topic.clone();
    let partition = replica.name.partition;
    // A coordinator's note has no records, so its range of offsets is empty.
    let note = UndoManifest { topic, partition, since: now, start: 0, end: 0, cause, kept_from };
    files::add_folder(disk, &dir, &mut recent, note)?;
    if let Some(folder) = to_remove {
        files::remove(disk, &folder)?;
    }
    Ok(())
}
