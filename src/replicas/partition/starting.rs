//! Starts the actors of new replicas, finds the old logs that they adopt, and opens their logs. Also continues the
//! moves that an earlier process has begun.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::actor::{LogClosed, MAILBOX, OpenLog, PartitionActor, PartitionSpec};
use super::directories::start_late;
use super::history::Cut;
use super::home::{Home, has_failed_directory};
use super::manager_actor::PartitionManager;
use super::mover_actor::Resume;
use super::replica::Replica;
use super::status::Cause;
use super::undo::Undo;
use super::writers::Writers;
use vltava_log::Log;
use vltava_log::manager::LogManager;
use vltava_metadata::topics::PartitionRegistration;
use vltava_metadata::{Image, undo};
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::{Millis, Offset};
use vltava_runtime::supervision::{AddChild, Child, Intensity};

/// How long closing a log may take, including the wait for its permit. Kafka has no limit; a disk that takes longer
/// does not respond.
const CLOSING_MAX: Duration = Duration::from_secs(30 * 60);

impl PartitionManager {
    /// Starts the actors of these replicas, and enters them in the table.
    pub(super) fn start_replicas(&mut self, replicas: Vec<Arc<Replica>>) {
        let Some(supervisor) = self.watch.supervisor() else { return };
        // All replicas share these callbacks, because there are many replicas.
        let undo = self.undo();
        let open: OpenLog = Arc::new(move |replica, now| open_log(&undo, replica, now));
        let closed = self.closed_callback();
        for replica in &replicas {
            // There is a ticket only if a deleted replica of the same name is not removed yet.
            let ticket = self.spec.names.lock().join_if_taken(&replica.name);
            let spec = PartitionSpec {
                replica: replica.clone(),
                table: self.spec.table.clone(),
                open: open.clone(),
                opening: self.opening.clone(),
                closing: self.closing.clone(),
                closed: closed.clone(),
                reporter: self.reporter.clone(),
                metrics: self.spec.metrics.clone(),
                clock: self.spec.clock.clone(),
            };
            let child = child(spec, &self.spec.writers);
            // With a ticket, the actor starts only when that deleted replica is out of the way.
            match ticket {
                None => supervisor.do_send(AddChild(child)),
                Some(ticket) => self.delayed_starts.push(start_late(
                    supervisor.clone(),
                    replica.clone(),
                    child,
                    ticket,
                )),
            }
        }

        self.spec.table.change(|table| {
            for replica in &replicas {
                table.insert(replica.clone());
            }
        });
        self.resume_moves(&replicas);
        self.started.extend(replicas);
    }

    /// Whether a replica's log is opened without waiting for a request: it is new, or has work
    /// waiting. A stopped mirror may have kept records that must expire, which are found when its
    /// log is opened.
    pub(super) fn must_open_at_once(&self, replica: &Replica) -> bool {
        !self.places.has_found(&replica.name)
            || replica.settings().mirrored_ends.is_some()
            || self.spec.logs.awaits_opening(replica.log_dir(), &replica.name)
    }

    /// Returns the log directory of the old log that a new replica adopts, if it has no log of its
    /// own. The old log is a stray (a directory that was set aside), or the one that `vltava undo`
    /// has kept of the deleted topic that this topic restores.
    pub(super) fn claim_old_log(
        &mut self,
        replica: &Replica,
        image: &Image,
        registration: &PartitionRegistration,
    ) -> Option<usize> {
        let name = &replica.name;
        let may_adopt = self.wants_stray(replica, image, registration);
        // The directory is renamed later, when the log is opened.
        replica.may_adopt_old_log.store(may_adopt, Ordering::Release);
        if !may_adopt {
            return None;
        }

        let stray = self.spec.logs.find_stray(name, replica.id.topic_id);
        let old_log = stray.or_else(|| self.undo().deleted_log_for(replica))?;
        if self.has_found(name, replica.id) {
            return None;
        }
        // A directory of this name on any other disk is not this replica's, and becomes a stray.
        self.places.disown(name, old_log.log_dir);
        Some(old_log.log_dir)
    }

    /// Whether a stray directory of the partition should become a new replica's log. The same rule
    /// holds for the records that were kept for a restored topic.
    ///
    /// It must not for a replica that a reassignment adds: its old log would keep records whose
    /// tombstones have expired since. Nor while the true log may be on a failed disk, or if the
    /// stray is the unusable log that this replica replaces.
    fn wants_stray(
        &self,
        replica: &Replica,
        image: &Image,
        registration: &PartitionRegistration,
    ) -> bool {
        let id = replica.id;
        // A replica of a restored topic has no log on the failed disk, and would otherwise lead
        // with an empty one.
        let is_being_restored = || {
            undo::partition_source(image, id).is_some()
                && matches!(self.home(&replica.name, id, registration), Home::Named(_) | Home::Any)
        };
        !registration.adding_replicas.contains(&self.spec.node_id)
            && (!has_failed_directory(&self.spec.logs) || is_being_restored())
            && !self.replaced.contains(&id)
    }

    /// Resumes the log directory moves of these replicas that an earlier process has begun.
    fn resume_moves(&mut self, replicas: &[Arc<Replica>]) {
        let mut abandoned = Vec::new();
        for replica in replicas {
            let Some((to, path)) = self.places.take_copy(&replica.name) else { continue };
            if replica.is_offline() {
                self.places.keep_copy(&replica.name, path);
                continue;
            }

            let left = path.file_name().map(|name| name.to_string_lossy().into_owned());
            match left {
                Some(left) if to != replica.log_dir() => {
                    let resume = Resume { replica: replica.clone(), to, left };
                    if self.spec.mover.try_send(resume).is_err() {
                        tracing::warn!(partition = %replica.name, "abandoning an unfinished replica move");
                        abandoned.push(path);
                    }
                }
                _ => abandoned.push(path),
            }
        }
        self.remove_dirs(abandoned);
    }

    /// The callback with which partitions report the offsets of a closed log.
    fn closed_callback(&self) -> LogClosed {
        let logs = self.spec.logs.clone();
        Arc::new(move |replica, log| match log.gap() {
            None => logs.closed(replica.log_dir(), &replica.name, log.offsets()),
            // A log with a gap is not marked as cleanly closed, so the next start checks it and finds the gap.
            Some(_) => logs.note(replica.log_dir(), &replica.name, || log.offsets()),
        })
    }
}

/// Opens the log of a replica, and repairs what an earlier run or an operator has left. Waits for
/// the disk.
fn open_log(undo: &Undo, replica: &Replica, now: Millis) -> Result<Log, Error> {
    let logs = &undo.logs;
    // Opening creates or changes the directory, so first find out where the log comes from.
    let is_first_opening = replica.shared_view().segments().is_empty();
    let restored = undo.restore(replica)?;
    let lacks_notes = undo.may_lack_notes(replica)?;
    // An adopted log has no high watermark in the checkpoints: it was a stray, or was put into the
    // log directory while the node was stopped.
    let is_adopted = take_stray(undo, replica)?
        || (is_first_opening && logs.is_unlisted(replica.log_dir(), &replica.name));
    // An abandoned log is from before an operator recovered the metadata from an older copy, so its
    // leader epochs may rightly be ahead of the metadata.
    let is_abandoned = logs.is_abandoned(replica.log_dir(), &replica.name);
    if !is_abandoned {
        check_epoch(logs, replica)?;
    }

    let mut log = open_directory(undo, replica, now)?;
    if let Some(restored) = &restored {
        undo.finish_restore(replica, &mut log, restored, now)?;
    }

    // Move the records that the replica must not serve to a folder beside the log.
    if is_abandoned {
        cut_abandoned_epochs(replica, &mut log, now)?;
    }
    if replica.is_alone() {
        // A crash may have left a gap in the log. No other replica could fill it.
        log.accept_gap();
    } else if is_first_opening && !is_adopted {
        cut_at_lost_tail(replica, &mut log, now)?;
    }

    replica.history.lock().is_adopted |= is_adopted && log.size() > 0;
    undo.note_opening(replica, &log, lacks_notes, now);
    // List the folders beside the log, including those that were just made.
    logs.note_folders(replica.log_dir(), &replica.name);
    Ok(log)
}

fn open_directory(undo: &Undo, replica: &Replica, now: Millis) -> Result<Log, Error> {
    let view = replica.shared_view().clone();
    let settings = replica.settings().log.clone();
    let open = |view, settings| {
        undo.logs.open_log(replica.log_dir(), view, settings, replica.owner(), now)
    };
    match open(view.clone(), settings.clone()) {
        Err(Error::Api(error)) if error.code == ErrorCode::InconsistentTopicId => {
            // The directory belongs to a deleted topic of the same name. Rename it, and try again.
            undo.retire_namesake(replica)?;
            open(view, settings)
        }
        opened => opened,
    }
}

/// Ends a log where a crash has taken the last batches of a closed segment, and sets the later records aside, as after
/// a torn batch. Otherwise this replica could be elected with its gap, and no comparison of epochs would find that a
/// follower has the missing records.
fn cut_at_lost_tail(replica: &Replica, log: &mut Log, now: Millis) -> Result<(), Error> {
    let settings = replica.settings();
    // A mirror has a gap where its source had deleted records.
    let mirrored_end = settings.mirrored_end(replica.id.partition, log.view());
    let is_lost =
        |gap: &Offset| !settings.is_mirrored && mirrored_end.is_none_or(|from| *gap >= from);
    let Some(gap) = log.lost_tail().filter(is_lost) else { return Ok(()) };

    match replica
        .history()
        .keep_and_cut(log, gap, Cut::Orphaned, now, |log| log.truncate_to(gap, now))
    {
        Err(error) if log.is_failed() => return Err(error),
        // The log must open all the same: on a full disk it could otherwise free no space.
        Err(error) => {
            tracing::warn!(partition = %replica.name, %error, gap, "cannot truncate the log where a crash has left a gap: the records at that \
                 offset stay missing on this replica")
        }
        Ok(_) => {}
    }
    Ok(())
}

/// Handles a log from a history of the metadata that an operator has given up. Records with leader
/// epochs that the current metadata has not reached are set aside. The rest is compared with the
/// leader's log. The only replica of a partition, and a mirror, keep all records.
fn cut_abandoned_epochs(replica: &Replica, log: &mut Log, now: Millis) -> Result<(), Error> {
    log.distrust();
    if replica.is_alone() || replica.settings().is_mirrored {
        return log.trust();
    }

    replica.history.lock().is_adopted |= log.size() > 0;
    let epochs = log.view().epochs();
    let Some(later) = epochs.entries().iter().find(|entry| entry.epoch > replica.leader_epoch())
    else {
        return Ok(());
    };
    let from = later.start_offset;
    replica
        .history()
        .keep_and_cut(log, from, Cut::Orphaned, now, |log| log.truncate_to(from, now))?;
    Ok(())
}

/// Makes a stray directory the log of a new replica, if the manager has asked for that. Returns
/// whether a stray was taken.
fn take_stray(undo: &Undo, replica: &Replica) -> Result<bool, Error> {
    let logs = &undo.logs;
    let log_dir = replica.log_dir();
    let name = &replica.name;
    let topic_id = replica.id.topic_id;
    let mut is_taken = false;
    if replica.may_adopt_old_log.load(Ordering::Acquire)
        && let Some(stray) = logs.find_stray(name, topic_id)
        && stray.log_dir == log_dir
    {
        if logs.belongs_to_other_topic(log_dir, name, topic_id) {
            undo.retire_namesake(replica)?;
        }
        is_taken = logs.take_back(&stray, name)?;
    }
    replica.may_adopt_old_log.store(false, Ordering::Release);
    Ok(is_taken)
}

/// Refuses a log that is newer than the metadata. Its leader would use epochs a second time, by which replicas compare
/// their logs.
fn check_epoch(logs: &LogManager, replica: &Replica) -> Result<(), Error> {
    let log_dir = replica.log_dir();
    let name = &replica.name;
    if !replica.is_alone()
        && !replica.settings().is_mirrored
        && let Some(stored) = logs.stored_epoch(log_dir, name)
        && stored > replica.leader_epoch()
        && !logs.belongs_to_other_topic(log_dir, name, replica.id.topic_id)
    {
        replica.set_offline(Cause::NewerThanMetadata);
        let known = replica.leader_epoch();
        return Err(Error::Corrupt(format!(
            "the metadata is older than the log of {name}: its leader epoch is {known}, and the log has {stored}"
        )));
    }
    Ok(())
}

/// Describes a partition's actor to the supervisor. It runs on a thread of its log directory.
pub(super) fn child(spec: PartitionSpec, writers: &Writers) -> Child {
    let replica = spec.replica.clone();
    let writers = writers.clone();
    let hosted = replica.clone();
    let host = move || writers.host(&hosted);
    let given_up = spec.clone();
    let make = move |watch| PartitionActor::new(spec.clone(), watch);
    Child::on(replica.name.to_string(), host, MAILBOX, replica.actor(), make)
        .intensity(Intensity::per_minute(3))
        .on_give_up(move |name| {
            tracing::error!(partition = name, "the partition keeps failing and goes offline");
            given_up.go_offline(Cause::LogFailing);
        })
        .together()
        .stop_within(CLOSING_MAX)
}
