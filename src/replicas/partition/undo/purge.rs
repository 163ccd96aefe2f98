//! Carries out `vltava undo --purge`. Vltava keeps deleted records for a while, so that a deletion
//! can be undone. A purge *order* in `undo.purge.orders` names a topic and a time, and erases for
//! good all that was deleted from the topic until then. This file also finds what is left.
//!
//! An order is repeated until it is taken back, so a broker that was down obeys it when it returns. It spares later
//! deletions, which can still be undone.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::partition::cleaner_actor::{CleanerSpec, CompactionGuard};
use crate::partition::compaction::Compaction;
use crate::partition::replica::Replica;
use crate::remote_log::Tier;
use vltava_log::cleaner::{Candidate, erase_deleted, has_deleted};
use vltava_log::kept::Kind;
use vltava_log::manager::{Discovered, LogManager};
use vltava_log::names::{self, Directory};
use vltava_log::view::PartitionView;
use vltava_log::{Log, journal, partition_metadata, undo as files};
use vltava_metadata::{Image, undo};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, TopicPartition, Uuid};
use vltava_protocol::undo::{Cause, Order, UndoManifest};

/// The longest search in the object store. The tool that asks must get its answer.
const STORE_WITHIN: Duration = Duration::from_secs(10);
/// How often the orders are carried out.
const PURGE_EVERY: Duration = Duration::from_secs(1);

/// Carries out the purge orders for as long as the cleaner runs.
pub(in crate::partition) async fn run(spec: CleanerSpec) {
    loop {
        tokio::time::sleep(PURGE_EVERY).await;
        purge(spec.clone()).await;
    }
}

/// Carries out all purge orders once: in the folders of each log directory, and then in the logs.
/// Failures are only logged, since the orders are repeated.
async fn purge(spec: CleanerSpec) {
    let config = spec.config.load_full();
    for Order { topic, time } in
        config.undo_purge_orders().iter().filter_map(|order| Order::parse(order))
    {
        for (log_dir, device) in spec.logs.devices().iter().enumerate() {
            let logs = spec.logs.clone();
            let image = spec.table.image.load_full();
            let name = topic.to_owned();
            if let Ok(Err(error)) =
                device.run(move || erase_folders(&logs, log_dir, &name, time, &image)).await
            {
                tracing::warn!(topic, %error, "cannot erase deleted records; will retry");
            }
        }

        // Topics with records in an object store are left out here.
        let local_replicas = spec.table.filtered(|replica| {
            replica.name.topic == topic
                && !replica.is_offline()
                && !replica.uses_object_store()
                && !replica.device().is_stuck()
        });
        for replica in local_replicas {
            if let Err(error) = erase_in_log(&spec, &replica).await {
                tracing::warn!(partition = %replica.name, %error, "cannot erase deleted records; will retry");
            }
        }
    }
}

const fn named_partition(directory: &Discovered) -> Option<&TopicPartition> {
    match &directory.kind {
        Directory::Partition(partition)
        | Directory::Future(partition)
        | Directory::Stray(partition)
        | Directory::Deleted(partition) => Some(partition),
        Directory::Other => None,
    }
}

/// The paths of the folders in a directory, with the times in their names.
fn subfolders(logs: &LogManager, dir: &Path) -> io::Result<Vec<(PathBuf, Option<Millis>)>> {
    let folders = logs.files().list(dir)?.into_iter().filter(|entry| entry.is_dir);
    Ok(folders
        .map(|entry| (dir.join(&entry.name), Kind::parse_folder(&entry.name).map(|(_, time)| time)))
        .collect())
}

/// Erases what was deleted from `topic` up to `time` in one log directory: whole directories of
/// deleted or stray partitions, and the folders with deleted records inside the others.
fn erase_folders(
    logs: &LogManager,
    log_dir: usize,
    topic: &str,
    time: Millis,
    image: &Image,
) -> Result<(), Error> {
    let disk = &**logs.files();
    for directory in logs.discover_in(log_dir)? {
        let Some(partition) = named_partition(&directory) else { continue };
        // A directory's name may have only the beginning of a long topic name.
        if !topic.starts_with(&partition.topic) {
            continue;
        }

        let id = partition_metadata::read(disk, &directory.path).ok().flatten();
        let deletion = id.and_then(|id| undo::deleted(image, id));
        // So look for the whole name in the metadata, and in the directory's note. If nothing tells
        // it, the directory stays, and `find_traces` reports it.
        let belongs_to_topic = partition.topic == topic
            || deletion.as_ref().is_some_and(|(deleted, _)| deleted.name == topic)
            || matches!(files::read_note(disk, &directory.path), Ok(Some(note)) if note.topic == topic);
        if !belongs_to_topic {
            continue;
        }

        // A deleted or stray directory is erased whole, unless its records were deleted after the
        // order and can still be restored. In all other directories, only the folders from before
        // the order are erased. Each entry of `to_erase` is a path and the time of its deletion.
        let is_later_act = |note: UndoManifest| {
            matches!(note.cause, Cause::Records(_) | Cause::Limits(_)) && note.since > time
        };
        let is_later = deletion.is_some_and(|(_, act)| act.time > time)
            || files::read_note(disk, &directory.path).ok().flatten().is_some_and(is_later_act);
        let mut to_erase = match directory.kind {
            Directory::Stray(_) | Directory::Deleted(_) if !is_later => {
                vec![(directory.path, None)]
            }
            _ => subfolders(logs, &directory.path)?,
        };
        // An entry without a time is always erased: `None` is less than any `Some`.
        to_erase.retain(|(_, since)| *since <= Some(time));
        for (folder, _) in to_erase {
            logs.erase(log_dir, &folder)?;
            tracing::info!(topic, folder = %folder.display(), "erased deleted records for good");
        }
    }
    Ok(())
}

/// Erases the deleted records that are still in a replica's segments, before its log start offset.
/// Does nothing while the cleaner works on the log.
async fn erase_in_log(spec: &CleanerSpec, replica: &Arc<Replica>) -> Result<(), Error> {
    let Some(guard) = CompactionGuard::if_free(&spec.state, replica.id) else { return Ok(()) };
    let logs = spec.logs.clone();
    let now = spec.clock.now();
    let needs_rewrite =
        replica.with_log_blocking(move |log| erase_whole_segments(&logs, log, now)).await??;
    if needs_rewrite {
        // The log starts inside its first segment. The cleaner's code rewrites that segment without
        // the records before the start. Nobody cancels this work, so `wanted` stays set.
        let spec = spec.clone();
        let replica = replica.clone();
        let wanted = Arc::new(AtomicBool::new(true));
        Compaction { spec, replica, candidate: Candidate::default(), wanted, guard }
            .rewrite_segment(erase_deleted)
            .await?;
    }
    Ok(())
}

/// Erases the deleted records that can go without rewriting a segment. Returns whether the first
/// segment must be rewritten to erase the rest.
fn erase_whole_segments(logs: &LogManager, log: &mut Log, now: Millis) -> Result<bool, Error> {
    // `erase_folders` has removed the undo folders that the order covers. Any that is left is for a
    // later deletion. Undoing that needs the log's segments, so leave the log alone.
    let undo_folders = files::folders(&**logs.files(), &log.dir())?;
    if !undo_folders.is_empty() {
        return Ok(false);
    }

    // Remove the files of deleted segments at once, whatever their delay.
    log.remove_due(Millis::MAX)?;
    if has_deleted(log.view())? {
        log.erase_deleted(now)?;
    }
    has_deleted(log.view())
}

/// Lists the places in a log directory that have deleted records of a topic, or may have. The disk's
/// journal may have such records too, but is emptied instead of listed. Waits for the disk.
pub(in crate::partition) fn find_traces(
    logs: &LogManager,
    log_dir: usize,
    topic: &str,
    replicas: &[Arc<Replica>],
) -> io::Result<Vec<String>> {
    let disk = &**logs.files();
    let mut traces = Vec::new();
    for directory in logs.discover_in(log_dir).map_err(io::Error::other)? {
        let Some(partition) = named_partition(&directory) else { continue };
        if !may_belong_to(&directory, partition, topic) {
            continue;
        }

        let replica = replicas
            .iter()
            .find(|replica| directory.kind == Directory::Partition(replica.name.clone()));
        // Without an open log nothing is known about the directory, so all of it is reported.
        let Some(view) = replica.and_then(|replica| replica.open_view()) else {
            traces.push(directory.path.display().to_string());
            continue;
        };

        find_traces_in_log(logs, &directory.path, &view, &mut traces)?;
    }

    // The disk's journal has copies of recent records, so empty it. Journal files that could not be
    // replayed stay until an operator removes them, so report these.
    let dir = &logs.dirs()[log_dir];
    if let Some(journal) = dir.journal() {
        journal.renew()?;
    }
    let kept =
        disk.list(dir.path())?.into_iter().filter(|entry| entry.name.starts_with(journal::KEPT));
    traces.extend(kept.map(|entry| dir.path().join(entry.name).display().to_string()));
    // Sync the directory, so that a power failure cannot bring back files that were found erased.
    disk.fsync_dir(dir.path())?;
    Ok(traces)
}

/// Whether `directory`, whose name shows `partition`, may be one of `topic`.
fn may_belong_to(directory: &Discovered, partition: &TopicPartition, topic: &str) -> bool {
    if partition.topic == topic {
        return true;
    }
    if matches!(directory.kind, Directory::Partition(_) | Directory::Future(_)) {
        return false;
    }
    // A stray or deleted directory may have only the beginning of a long topic name. So shorten both
    // names in that way, and compare them.
    let shortened = |partition: &TopicPartition| names::stray(partition, Uuid::ZERO);
    shortened(partition) == shortened(&TopicPartition::new(topic, partition.partition))
}

/// Adds to `traces` what may have deleted records in `dir`, the directory of the open log `view`:
/// the beginning of its first segment, its subfolders, and the files of removed segments.
fn find_traces_in_log(
    logs: &LogManager,
    dir: &Path,
    view: &PartitionView,
    traces: &mut Vec<String>,
) -> io::Result<()> {
    let disk = &**logs.files();
    // Look at the view before the files: a segment leaves the view before its file is renamed.
    if has_deleted(view).unwrap_or(true) {
        traces.push(format!("{}, before offset {}", dir.display(), view.log_start_offset()));
    }

    let first_base = view.segments().first().map(|first| first.base_offset());
    for entry in disk.list(dir)? {
        let is_leftover = entry.is_dir
            || entry.name.contains(".log.")
            || names::offset(&entry.name, names::LOG).is_some_and(|base| Some(base) < first_base);
        if is_leftover {
            traces.push(dir.join(entry.name).display().to_string());
        }
    }
    disk.fsync_dir(dir)
}

/// Returns the reason why the object store may have records of a topic, or `None` if it has none.
/// `is_known` tells whether the metadata has the topic or its deletion, and so its kind. If not, it
/// may have been diskless, and shared objects do not name their topics.
pub(in crate::partition) async fn in_store(
    tier: &Tier,
    topic: &str,
    is_known: bool,
) -> Option<String> {
    let search = async {
        if tier.storage.has_topic(topic).await? {
            return Ok(Some(format!("the object store has segments of {topic}")));
        }
        let may_be_shared = !is_known && tier.diskless.has_objects().await?;
        Ok::<_, vltava_objects::archive::Error>(may_be_shared.then(|| {
            format!(
                "the object store has records of diskless topics, and {topic} may have been one"
            )
        }))
    };
    match tokio::time::timeout(STORE_WITHIN, search).await {
        Ok(Ok(reason)) => reason,
        Ok(Err(error)) => Some(format!("the object store cannot be searched: {error}")),
        Err(_) => Some("the object store cannot be searched: it does not answer".to_owned()),
    }
}
