//! Background work of the manager: creates the directories of new replicas, and renames and removes those of old ones.
//! Replicas of the same name wait for each other.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::Addr;
use tokio::task::JoinHandle;

use super::name_queue::Ticket;
use super::opening::Opening;
use super::replica::Replica;
use super::undo::Undo;
use vltava_log::manager::LogManager;
use vltava_log::names;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{Millis, TopicPartition, Uuid};
use vltava_runtime::supervision::{AddChild, Child, RemoveChild, Supervisor};
use vltava_runtime::task;

/// How often a delayed deletion checks whether the log directory is full and needs the space.
const ROOM_CHECK: Duration = Duration::from_secs(1);

/// Waits for `file.delete.delay.ms`, or until the log directory is full.
pub(super) async fn until_removable(logs: &LogManager, log_dir: usize, delay_ms: Millis) {
    let mut left = Duration::from_millis(delay_ms.unsigned_abs());
    while !left.is_zero() && !logs.is_full(log_dir) {
        let pause = left.min(ROOM_CHECK);
        tokio::time::sleep(pause).await;
        left -= pause;
    }
}

/// Creates the directories of new replicas.
pub(super) async fn make_dirs(opening: Arc<Opening>, new: Vec<Arc<Replica>>) {
    for replica in new {
        let _permit = opening.making_permit().await;
        match replica.device().unless_stuck(replica.make()).await {
            // The replica was removed in the meantime, or its first request creates the directory.
            Ok(Ok(()) | Err(ErrorCode::NotLeaderOrFollower)) | Err(_) => {}
            Ok(Err(code)) => {
                tracing::warn!(partition = %replica.name, %code, "cannot create the log of a new partition");
            }
        }
    }
}

/// Renames the directory of a partition that is not assigned to this node. Its records stay for an operator to look at.
pub(super) fn set_aside(logs: &LogManager, log_dir: usize, name: &TopicPartition) {
    logs.forget(log_dir, name);
    match logs.set_aside(log_dir, name, |name| names::stray(name, Uuid::random())) {
        Ok(path) => {
            tracing::warn!(partition = %name, path = %path.display(), "the metadata does not assign the partition to this node: its directory was set aside");
        }
        Err(error) => {
            tracing::error!(partition = %name, %error, "cannot rename a stray partition directory")
        }
    }
}

/// Starts a replica when the actors and directories of earlier ones with the same name are gone.
pub(super) fn start_late(
    supervisor: Addr<Supervisor>,
    replica: Arc<Replica>,
    child: Child,
    mut ticket: Ticket,
) -> JoinHandle<()> {
    replica.fitness.is_waiting.store(true, Ordering::Release);
    task::spawn(async move {
        ticket.until_turn().await;
        replica.fitness.is_waiting.store(false, Ordering::Release);
        // Any other error means that the supervisor has ended, and the manager with it.
        if let Ok(Err(error)) = supervisor.send(AddChild(child)).await {
            tracing::error!(partition = %replica.name, %error, "cannot start the actor of a replica");
        }
    })
}

/// Says whether the records of a removed replica are deleted or kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The records are deleted after `file.delete.delay.ms`.
    Deleted,
    /// The records are deleted too, but the topic continues on other nodes: see [`LogManager::spare_folders`].
    Moved,
    /// The records are kept in a [renamed directory](set_aside).
    Kept,
}

/// Saves everything that must outlive a replica, and returns the fate of its directory: `Deleted`
/// or `Kept`. The directory of a moved replica is kept if its set-aside folders cannot be saved.
async fn prepare_removal(undo: &Undo, replica: &Arc<Replica>, fate: Fate) -> Fate {
    match fate {
        Fate::Deleted => undo.note_deletion(replica).await,
        Fate::Moved => {
            if super::undo::may_have_notes(&undo.config.load(), replica) {
                undo.table.miss_note(undo.clock.now());
            }
            let logs = undo.logs.clone();
            let moved = replica.clone();
            let view = replica.open_view();
            let sparing = move || logs.spare_folders(moved.log_dir(), &moved.name, view.as_deref());
            let is_spared = matches!(replica.device().run_to_end(sparing).await, Ok(Ok(())));
            return if is_spared { Fate::Deleted } else { Fate::Kept };
        }
        // No undo can reach the deleted records inside a stray.
        Fate::Kept => {
            let logs = undo.logs.clone();
            let stray = replica.clone();
            let view = replica.open_view();
            let leaving =
                move || logs.leave_undo_folders(stray.log_dir(), &stray.name, view.as_deref());
            // An error means that the node is stopping.
            let _ = replica.device().run_to_end(leaving).await;
        }
    }
    fate
}

/// Removes a replica from this node: renames its directory while the actor still has the log, and
/// ends the actor. The files are deleted after `file.delete.delay.ms`, unless `fate` keeps them for
/// an operator, or `vltava undo` keeps them to restore a deleted topic.
///
/// Replicas of the same name share a directory name, so they are created and removed in turn, and
/// `ticket` is this replica's place in that queue. While `undo_pending` is held, the node knows
/// that its list of folders for `vltava undo` is not complete yet.
pub(super) async fn remove_replica(
    undo: Undo,
    supervisor: Addr<Supervisor>,
    replica: Arc<Replica>,
    mut ticket: Ticket,
    undo_pending: Arc<()>,
    fate: Fate,
) {
    let logs = undo.logs.clone();
    ticket.until_turn().await;
    let fate = prepare_removal(&undo, &replica, fate).await;
    let Some(renamed) = rename_and_stop(&logs, &supervisor, &replica, fate).await else { return };

    let is_kept_for_undo = match &renamed {
        Ok(path) if fate == Fate::Deleted => undo.list(&replica, path.clone()).await,
        _ => false,
    };
    // The next replica of this name may start.
    drop((ticket, undo_pending));

    match renamed {
        Ok(_) if is_kept_for_undo => {}
        Ok(path) if fate == Fate::Kept => {
            tracing::warn!(partition = %replica.name, path = %path.display(),
                "the replica is removed, but nothing proves that its records are unwanted: \
                 its directory was set aside, and stays until an operator removes it");
        }
        Ok(path) => {
            let delay_ms = replica.settings().config.file_delete_delay_ms;
            until_removable(&logs, replica.log_dir(), delay_ms).await;
            // The replica's view holds the segments, and open files would keep their disk space.
            let device = replica.device().clone();
            drop(replica);
            // An error means that the node is stopping.
            let _ = device.run_to_end(move || remove_deleted(&logs, &path)).await;
        }
        // A replica whose disk was replaced has no directory.
        Err(Error::Io(error)) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => {
            tracing::error!(partition = %replica.name, %error, "cannot rename the directory of a deleted partition")
        }
    }
}

/// Renames the directory of a removed replica to show its `fate`, and ends its actor. Returns the
/// new path or the disk's error. Returns `None` if no rename was tried, because the directory
/// belongs to another topic or the work could not run.
async fn rename_and_stop(
    logs: &Arc<LogManager>,
    supervisor: &Addr<Supervisor>,
    replica: &Arc<Replica>,
    fate: Fate,
) -> Option<Result<PathBuf, Error>> {
    // A "stray" is a directory that no replica uses, and that only an operator removes.
    let make_name = if fate == Fate::Kept { names::stray } else { names::deleted };
    let new_name = make_name(&replica.name, Uuid::random());
    let name_for_actor = new_name.clone();
    let logs_for_actor = logs.clone();
    let log_dir = replica.log_dir();
    // Rename first: if the process dies now, the next start finds a deleted directory and not a partition.
    let actor_reply = replica
        .with_log(move |log| {
            // `note_stray` lists the directory only if its new name is that of a stray.
            log.rename_dir(&name_for_actor)
                .inspect(|path| logs_for_actor.note_stray(log_dir, path.clone()))
        })
        .await;
    // End the partition's actor. The supervisor's reply only says whether the actor existed.
    let _ = supervisor.send(RemoveChild(replica.name.to_string().into())).await;

    if let Ok(renamed) = actor_reply {
        // Remove the log's entries from the checkpoint files.
        logs.forget(replica.log_dir(), &replica.name);
        return Some(renamed);
    }

    // The log could not be opened, so rename its directory directly.
    let logs = logs.clone();
    let closed = replica.clone();
    replica
        .device()
        .run_to_end(move || rename_closed(&logs, &closed, new_name))
        .await
        .ok()
        .flatten()
}

/// Renames the directory of a replica whose log cannot be opened. Returns `None`, and leaves the
/// directory alone, if it belongs to another topic of the same name.
fn rename_closed(
    logs: &LogManager,
    replica: &Replica,
    name: String,
) -> Option<Result<PathBuf, Error>> {
    if logs.belongs_to_other_topic(replica.log_dir(), &replica.name, replica.id.topic_id) {
        tracing::warn!(partition = %replica.name, "the partition's directory belongs to another topic: leaving it in place");
        return None;
    }
    logs.forget(replica.log_dir(), &replica.name);
    Some(logs.set_aside(replica.log_dir(), &replica.name, |_| name))
}

/// Removes a directory that was renamed as deleted. Waits for the disk.
pub(super) fn remove_deleted(logs: &LogManager, path: &Path) {
    match logs.remove_dir(path) {
        Ok(()) => {}
        // It may have been restored, or removed by a purge.
        Err(Error::Io(error)) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot remove the directory of a deleted partition");
        }
    }
}
