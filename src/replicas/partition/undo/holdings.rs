//! Lists the folders that a broker keeps for `vltava undo`, and adds those of coordinators.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{unnoted, unreadable};
use crate::partition::purge;
use crate::partition::replica::Replica;
use crate::partition::table::PartitionTable;
use vltava_log::kept::Kind;
use vltava_log::manager::LogManager;
use vltava_log::partition_metadata;
use vltava_log::undo::{self as files, Folder, Front};
use vltava_metadata::{Image, undo};
use vltava_protocol::types::{Millis, Offset, is_internal_topic};
use vltava_protocol::undo::{Act, Cause, Change, Held, Holdings, How, Note, Topic, Whole};

/// The most notes of a coordinator in one partition.
const NOTES_MAX: usize = 4_096;
/// The most notes of a series, and the number of recent notes in which a series is looked for.
const SERIES_MAX: usize = 8;
const RECENT_MAX: usize = 256;

/// The acts and the folders that this broker knows. With a topic's name, the traces of its deleted records too.
/// The window begins at `since`.
pub async fn holdings(
    (table, logs): (&Arc<PartitionTable>, &Arc<LogManager>),
    image: &Arc<Image>,
    traced: Option<&str>,
    since: Millis,
) -> Holdings {
    let acts = undo::acts(image, "").map(|(key, act)| (key.clone(), act)).collect();
    let mut all = Holdings { acts, notes_from: table.notes_from(), ..Holdings::default() };
    let undo_from = table.undo_from.load(Ordering::Relaxed);
    for (log_dir, device) in logs.devices().iter().enumerate() {
        let mut replicas =
            table.filtered(|replica| replica.log_dir() == log_dir && !replica.is_offline());
        let own = logs.clone();
        let with_folders = device.run(move || {
            let has = |it: &Arc<Replica>| {
                files::folder_paths(&**own.files(), &own.path_of(log_dir, &it.name)?)
            };
            replicas.retain(|replica| has(replica).is_ok_and(|folders| !folders.is_empty()));
            replicas
        });
        let replicas = with_folders.await.unwrap_or_default();
        let named = table.filtered(|it| it.log_dir() == log_dir && Some(&*it.name.topic) == traced);
        for replica in replicas.iter().chain(&named) {
            // The offsets of a log are known only while it is open.
            drop(device.unless_stuck(replica.view()).await);
        }
        let own = logs.clone();
        let image = image.clone();
        let topic = traced.map(str::to_owned);
        let here = table.filtered(|replica| replica.log_dir() == log_dir);
        let read = device.run(move || {
            let traces = topic.map(|topic| purge::traces(&own, log_dir, &topic, &named));
            let mut held = without_replica(&own, log_dir, &image, since)?;
            held.extend(of_replicas(&own, log_dir, &replicas, &image)?);
            // Paused deletions keep notes beyond the window.
            let oldest = held.iter().map(|it| it.note.since).fold(since, Millis::min);
            let unnoted = unnoted::find(&own, &image, &here, oldest, undo_from);
            Ok::<_, io::Error>((held, unnoted, traces.transpose()?))
        });
        match read.await {
            Ok(Ok((held, unnoted, traces))) if logs.is_working(log_dir) => {
                held.into_iter().for_each(|held| add(&mut all, held));
                all.unnoted.extend(unnoted);
                all.traces.extend(traces.into_iter().flatten());
            }
            _ => all.unread.push(logs.dirs()[log_dir].path().display().to_string()),
        }
    }
    all.unreadable = unreadable(table, logs, since);
    for kept in
        logs.kept().iter().filter(|it| it.is_unreadable && is_internal_topic(&it.partition.topic))
    {
        all.notes_from = all.notes_from.max(Some(kept.since.saturating_add(1)));
    }
    for replica in table.filtered(|replica| Some(&*replica.name.topic) == traced) {
        all.starts.push((
            replica.id.topic_id,
            replica.id.partition,
            replica.shared_view().log_start_offset(),
        ));
    }
    if let Some((tier, topic)) = table.tier().zip(traced) {
        let is_its = |act: &Act| matches!(&act.change, Change::Topic(it) if it.name == topic);
        let is_known = image.topics.by_name(topic).is_some() || all.acts.values().any(is_its);
        all.in_store = purge::in_store(tier, topic, is_known).await;
    }
    all.topics = topics(image, &all.held, traced);
    all
}

/// The existing topics that have folders, that keep nothing, or that the question names.
fn topics(image: &Image, held: &[Held], traced: Option<&str>) -> Vec<Topic> {
    let mut names: Vec<_> =
        held.iter().map(|held| held.note.topic.as_str()).chain(traced).collect();
    let is_left_out =
        |name: &&str| undo::obstacle(image, name).is_some() && !is_internal_topic(name);
    names.extend(image.topics.iter().map(|topic| &*topic.name).filter(is_left_out));
    names.sort_unstable();
    names.dedup();
    names
        .iter()
        .filter_map(|name| Some(undo::describe(image, image.topics.by_name(name)?)))
        .collect()
}

/// Tools of 0.2.0 cannot read a list of folders with notes on transactions, so these have their own.
fn add(all: &mut Holdings, held: Held) {
    let Note { topic, since, cause, kept_from, .. } = &held.note;
    if is_internal_topic(topic) {
        all.notes_from = all.notes_from.max(*kept_from);
    }
    match cause {
        Cause::Transactions(outcomes) => {
            all.outcomes.extend(outcomes.iter().map(|it| (*since, *it)))
        }
        _ => all.held.push(held),
    }
}

/// The logs of deleted topics, and the notes of replicas that have left this disk or are strays.
fn without_replica(
    logs: &LogManager,
    log_dir: usize,
    image: &Image,
    since: Millis,
) -> io::Result<Vec<Held>> {
    let disk = &**logs.files();
    let mut notes = Vec::new();
    for kept in logs.review_deleted(log_dir).into_iter().filter(|kept| !kept.is_unreadable) {
        notes.extend(files::read_note(disk, &kept.path)?.map(|note| (kept.path, note)));
    }
    for stray in logs.kept().iter().filter(|it| it.log_dir == log_dir && it.kind == Kind::Stray) {
        if logs.confirm_kept(stray) {
            let recent =
                files::folders(disk, &stray.path)?.into_iter().filter(|it| it.since >= since);
            notes.extend(recent.filter_map(|it| Some((stray.path.clone(), it.note?))));
        }
    }
    let held = |(dir, mut note): (PathBuf, Note)| {
        let first = note.start;
        let (epoch, is_complete) = match note.cause {
            Cause::Topic(Whole { epoch, is_complete, .. }) => {
                note.start = note.kept_from.map_or(first, |from| from.max(first));
                (epoch, is_complete)
            }
            Cause::Records(_) | Cause::Limits(_) => {
                let id = partition_metadata::read(disk, &dir).ok()??;
                // A stray's note of a changed limit does not say how far that has come.
                note.end = if note.end == Offset::MAX { first } else { note.end.max(first) };
                note.start = note.end;
                (Some(image.topics.partition_by_id(id, note.partition)?.leader_epoch), false)
            }
            Cause::Offsets(_) | Cause::Transactions(_) => (None, false),
        };
        let given_up = note.start - first;
        Some(Held { note, epoch, is_complete, replicas: Vec::new(), given_up, taken_to: None })
    };
    Ok(notes.into_iter().filter_map(held).collect())
}

fn of_replicas(
    logs: &LogManager,
    log_dir: usize,
    replicas: &[Arc<Replica>],
    image: &Image,
) -> io::Result<Vec<Held>> {
    let disk = &**logs.files();
    let mut all = Vec::new();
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
        for (at, folder) in folders.iter().enumerate() {
            let Some(written) = &folder.note else { continue };
            let mut note = written.clone();
            let mut taken_to = None;
            if !is_internal_topic(&note.topic) {
                let front = Front::of(disk, &dir, &folders[at..], view.log_start_offset())?;
                note.start = front.offsets.start;
                note.end = front.offsets.end;
                taken_to = Some(front.taken_to).filter(|end| *end > note.end);
            }
            let given_up = (note.start - written.start).max(0);
            let epoch = Some(partition.leader_epoch);
            let is_complete = replica.history().is_complete;
            if note.start < note.end || given_up > 0 || is_internal_topic(&note.topic) {
                let replicas = partition.replicas.clone();
                all.push(Held { note, epoch, is_complete, replicas, given_up, taken_to });
            }
        }
    }
    Ok(all)
}

/// The group and the partitions of a note that may belong to a series, as an application writes that keeps seeking.
fn series(cause: &Cause) -> Option<impl PartialEq> {
    let Cause::Offsets(lost) = cause else { return None };
    let [lost] = lost.as_slice() else { return None };
    let places = Vec::from_iter(lost.positions.iter().map(|it| (&it.topic, it.partition)));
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
    let note = Note { topic, partition, since: now, start: 0, end: 0, cause, kept_from };
    if let Err(error) = files::add_folder(&**logs.files(), dir, &mut Vec::new(), note) {
        tracing::warn!(partition = %replica.name, %error, "a note for undo cannot be kept");
    }
}

/// Writes a coordinator's note into the directory of its partition. Notes before `kept_from` are known to be missing.
/// Waits for the disk.
pub fn keep_note(
    logs: &LogManager,
    replica: &Replica,
    cause: Cause,
    now: Millis,
    mut kept_from: Option<Millis>,
) -> io::Result<()> {
    let disk = &**logs.files();
    let dir = logs.path_of(replica.log_dir(), &replica.name)?;
    let paths = files::folder_paths(disk, &dir)?;
    let read = |path: &PathBuf| Folder::read(disk, path).ok()?;
    let mut recent =
        Vec::from_iter(paths[paths.len().saturating_sub(RECENT_MAX)..].iter().filter_map(read));
    let is_alike = |note: &Note| series(&cause).is_some() && series(&note.cause) == series(&cause);
    let alike = Vec::from_iter(recent.iter().filter(|it| it.note.as_ref().is_some_and(is_alike)));
    // Of a series, the first notes have the state before it, and the last ones that before a fresh mistake.
    let mut gone =
        alike.get(SERIES_MAX / 2).filter(|_| alike.len() >= SERIES_MAX).map(|it| it.path.clone());
    if gone.is_none() && paths.len() >= NOTES_MAX {
        gone = paths.first().cloned();
        kept_from = kept_from.max(paths.first().and_then(read).map(|it| it.since + 1));
    }
    kept_from = kept_from.max(recent.iter().filter_map(Folder::kept_from).max());
    let topic = replica.name.topic.clone();
    let partition = replica.name.partition;
    let note = Note { topic, partition, since: now, start: 0, end: 0, cause, kept_from };
    files::add_folder(disk, &dir, &mut recent, note)?;
    gone.map_or(Ok(()), |folder| files::remove(disk, &folder))
}
