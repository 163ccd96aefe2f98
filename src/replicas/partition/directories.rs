//! Creates the directories of new replicas, and removes old replicas: decides on the fate of their records, and renames
//! and removes their directories in the background. Replicas of the same name wait for each other.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::Addr;
use tokio::task::JoinHandle;

use super::manager_actor::PartitionManager;
use super::name_queue::Ticket;
use super::opening::Opening;
use super::replica::Replica;
use super::undo::Undo;
use vltava_log::manager::LogManager;
use vltava_log::names;
use vltava_log::undo::may_have_note;
use vltava_metadata::undo;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{Millis, TopicIdPartition, TopicPartition, Uuid};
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

impl PartitionManager {
    /// Removes a replica that the metadata no longer gives to this node. Its records are deleted only if this node has
    /// replayed the decision, and no other replica may lack them.
    pub(super) fn remove_unassigned(&mut self, replica: &Arc<Replica>) {
        let TopicIdPartition { topic_id, partition } = replica.id;
        let fate = match self.image.topics.partition_by_id(topic_id, partition) {
            // A stored deletion is proof too, even if this node has not replayed it.
            _ if undo::deleted(&self.image, topic_id).is_some() => Fate::Deleted,
            _ if !self.spec.table.has_seen_all_changes() => Fate::Kept,
            Some(partition) if replica.history().is_covered_by(partition) => Fate::Moved,
            None if self.image.removals.has(topic_id) => Fate::Deleted,
            _ => Fate::Kept,
        };
        self.remove(replica, fate);
    }

    /// Removes a replica from the table. Its actor is ended and its directory renamed in the
    /// background. `fate` says whether its records are then deleted, or kept for an operator.
    pub(super) fn remove(&mut self, replica: &Arc<Replica>, fate: Fate) {
        self.spec.table.change(|table| table.remove(replica));
        // Forget its log directory, since a later topic of the same name may use another.
        let copy_of_unfinished_move = self.places.forget(&replica.name, replica.log_dir());
        if fate != Fate::Kept {
            self.remove_dirs(Vec::from_iter(copy_of_unfinished_move));
        }
        if let Some(moving) = self.spec.table.moving(&replica.id) {
            moving.cancel();
        }

        let no_leader = -1;
        let leads = false;
        replica.set_leadership(no_leader, leads, replica.leader_epoch());
        // Wake waiting fetches even on a follower, because consumers may read from it too.
        replica.shared_view().waiters().wake_all();

        let Some(supervisor) = self.watch.supervisor() else { return };
        // Queue for the name: a new replica of this name must wait until the directory is renamed.
        let ticket = self.spec.names.lock().join(&replica.name);
        let undo_pending = self.spec.table.keeping();
        let replica = replica.clone();
        task::spawn(remove_replica(self.undo(), supervisor, replica, ticket, undo_pending, fate));
    }

    /// Renames, in the background, the directories of partitions that were deleted or moved while
    /// this node was down ("strays"). Each comes with its log directory. Their records stay.
    pub(super) fn set_strays_aside(&self, strays: Vec<(TopicPartition, usize)>) {
        // The topic may be created again. So take a ticket in the queue for each name, which makes a
        // new replica wait until the directory is renamed.
        let strays: Vec<_> = strays
            .into_iter()
            .map(|(name, log_dir)| (self.spec.names.lock().join(&name), name, log_dir))
            .collect();
        let undo = self.undo();
        let undo_pending = self.spec.table.keeping();
        task::spawn(async move {
            let _undo_pending = undo_pending;
            for (mut ticket, name, log_dir) in strays {
                ticket.until_turn().await;
                let undo = undo.clone();
                let renaming = vltava_runtime::blocking::spawn_blocking(move || {
                    // A test can make the node pause or panic here.
                    #[cfg(debug_assertions)]
                    vltava_runtime::faults::pass("stray", &name.topic);
                    undo.retire(log_dir, &name);
                });
                // An error means that the node is stopping.
                let _ = renaming.await;
            }
        });
    }
}

/// Saves the set-aside folders of a replica that has moved, and returns the fate of its directory:
/// `Deleted`, or `Kept` if the folders cannot be saved.
async fn spare_folders(logs: Arc<LogManager>, replica: &Arc<Replica>) -> Fate {
    let moved = replica.clone();
    let view = replica.open_view();
    let sparing = move || logs.spare_folders(moved.log_dir(), &moved.name, view.as_deref());
    let is_spared = matches!(replica.device().run_to_end(sparing).await, Ok(Ok(())));
    if is_spared { Fate::Deleted } else { Fate::Kept }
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
    undo.before_removal(&replica, fate).await;
    let fate = if fate == Fate::Moved { spare_folders(logs.clone(), &replica).await } else { fate };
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

/// Removes a deleted directory that its replica has left behind, unless it is kept for undo: the
/// review (`kept`) removes those. Waits for the disk.
pub(super) fn remove_leftover(logs: &LogManager, path: &Path) {
    if !may_have_note(&**logs.files(), path) {
        remove_deleted(logs, path);
    }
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
