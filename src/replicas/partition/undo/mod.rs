//! The replicas' part of `vltava undo`, which takes back a deletion within `undo.window.ms`.
//! Deleted records are *kept* on the disk for that time, each folder with a *note* that describes
//! it. This file decides which records are kept, and gives them to a restored topic.
//!
//! [`vltava_log::undo`] has the files, `kept` and `review` end their time, `holdings` lists them, and
//! `purge` erases them. `unnoted` and `unreadable` find what that list may lack.

mod holdings;
pub(super) mod purge;
mod reused_names;
mod review;
mod unnoted;
mod unreadable;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::ArcSwap;

pub(super) use holdings::note_loss;
pub use holdings::{holdings, keep_note};
pub(super) use review::{Search, removable_folders};
pub use unreadable::unreadable;

use super::actor::PartitionSpec;
use super::configs::Changes;
use super::directories::{Fate, set_aside};
use super::manager_actor::PartitionManager;
use super::replica::Replica;
use super::status::Cause;
use super::table::PartitionTable;
use reused_names::ReusedNames;
use vltava_config::Config;
use vltava_log::kept::Kept;
use vltava_log::manager::LogManager;
use vltava_log::settings::LogSettings;
use vltava_log::undo::{PrefixSource, Restored, Settings};
use vltava_log::{Log, partition_metadata};
use vltava_metadata::configs::ResourceType;
use vltava_metadata::unreadable::is_unreadable;
use vltava_metadata::{Image, mirrors, undo};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, OFFSETS_TOPIC, TopicPartition};
use vltava_protocol::undo::{Change, Limits, Source, UndoManifest, Whole};
use vltava_runtime::task;

/// A `file.delete.delay.ms` up to this only lets readers finish, and need not survive a restart.
const SHORT_DELAY_MS: Millis = 60_000;
/// Kafka Streams deletes the records of such topics as soon as it has read them.
const TRANSIENT_SUFFIX: &str = "-repartition";

/// A change of a retention or a policy, with its key and its time.
type Limit = (String, Millis, Limits);

/// What the manager remembers of the metadata, to compute the undo settings of topics.
#[derive(Default)]
pub(super) struct UndoState {
    /// The changes of retentions and policies that can be undone.
    limits: Vec<Limit>,
    reused_names: ReusedNames,
}

/// Returns all changes of a retention or a policy that the metadata has, the oldest first.
fn read_limits(image: &Image) -> Vec<Limit> {
    let mut changes: Vec<_> = undo::acts(image, "limits")
        .filter_map(|(key, act)| match act.change {
            Change::Limits(limits) => Some((key.clone(), act.time, limits)),
            _ => None,
        })
        .collect();
    changes.extend(unreadable::limits(image));
    changes.sort_by_key(|(_, time, _)| *time);
    changes
}

/// Returns the changes whose key is in only one of the two lists.
fn symmetric_difference(old: &[Limit], new: &[Limit]) -> Vec<Limits> {
    let mut unpaired = BTreeMap::new();
    for (key, _, change) in old.iter().chain(new) {
        if unpaired.remove(key).is_none() {
            unpaired.insert(key, change);
        }
    }
    unpaired.into_values().cloned().collect()
}

/// Whether the cleanup policy that `change` has replaced included compaction.
fn was_compacted_before(change: &Limits) -> bool {
    change
        .values
        .iter()
        .filter(|(setting, _)| setting.ends_with("policy"))
        .filter_map(|(_, (value_before, _))| value_before.as_ref())
        .any(|policy| policy.contains("compact"))
}

/// Whether a directory does not exist. Any other failure to list it is an error.
fn is_missing(logs: &LogManager, dir: &Path) -> io::Result<bool> {
    match logs.files().list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        listed => listed.map(|_| false),
    }
}

/// How `topic` has begun with kept records, if it has. That no longer counts while it is mirrored:
/// its batches then have the leader epochs of the source, and only the source ends their
/// transactions.
fn restored(image: &Image, topic: &str) -> Option<Restored> {
    let source = undo::source(image, image.topics.id(topic)?)?;
    if mirrors::is_mirrored(image, topic) {
        return None;
    }
    Some(Restored { partitions: source.ends.len(), epoch: source.epoch })
}

impl PartitionManager {
    pub(super) fn undo(&self) -> Undo {
        let logs = self.spec.logs.clone();
        let table = self.spec.table.clone();
        let config = self.spec.config.clone();
        Undo { logs, table, config, clock: self.spec.clock.clone() }
    }

    /// Brings the state of `vltava undo` up to date with new metadata and settings.
    ///
    /// Its main part is the list of "limits": the changes of a retention or a cleanup policy that can
    /// still be undone, so that the records which they delete must be kept. Adds to `changes` the
    /// topics whose limits have entered or left that list.
    pub(super) fn update_undo(&mut self, before: &Image, image: &Image, changes: &mut Changes) {
        self.undo_state.reused_names.update(before, image);
        let window_ms = self.spec.config.load().undo_window_ms();
        let window_before_ms = self.config.undo_window_ms();
        // Keep track of the metadata entries that a later release has written, and that this
        // release cannot read.
        unreadable::follow(&self.spec.table, before, image);

        let was_switched_on = window_ms > 0 && window_before_ms == 0;
        // The existing replicas have kept nothing before this moment.
        if was_switched_on && !self.spec.table.is_empty() {
            self.spec.table.undo_from.store(self.spec.clock.now(), Ordering::Relaxed);
        }

        // Read the list anew if the metadata has changed. A longer window also lets earlier changes
        // count again.
        let must_reread = window_ms > window_before_ms
            || image.configs.differing_copies(&before.configs).any(|key| key.starts_with(UNDO));
        let limits = &mut self.undo_state.limits;
        let mut current = if must_reread { read_limits(image) } else { limits.clone() };

        // No change leaves the window while deletions are paused.
        let now_unless_paused = self.spec.table.deletions().expiry_time(&self.spec.clock);
        current.retain(|(_, changed_at, _)| {
            let is_recent = |now: Millis| now.saturating_sub(*changed_at) <= window_ms;
            window_ms > 0 && now_unless_paused.is_none_or(is_recent)
        });

        for change in symmetric_difference(limits, &current) {
            changes.broker |= ResourceType(change.resource_type) != ResourceType::TOPIC;
            changes.topics.insert(change.resource.into());
        }
        *limits = current;
    }

    /// Adds to the settings of a topic's logs what they keep of deleted records, and how it was restored.
    pub(super) fn configure_undo(&self, log: &mut Arc<LogSettings>, image: &Image, topic: &str) {
        let restored = restored(image, topic);
        let undo = self.undo_settings(image, topic);
        // Topics share their log settings, unless these make them differ.
        if undo.is_some() || restored.is_some() {
            let log = Arc::make_mut(log);
            log.gaps_until = undo.as_ref().and(self.undo_state.reused_names.gaps_until(topic));
            log.undo = undo;
            log.restored = restored;
        }
    }

    /// Returns the undo settings of a topic's logs, or `None` if they keep no deleted records.
    fn undo_settings(&self, image: &Image, topic: &str) -> Option<Settings> {
        let is_off =
            self.spec.config.load().undo_window_ms() == 0 || topic.ends_with(TRANSIENT_SUFFIX);
        // An "obstacle" is a property of the topic that rules undo out.
        if is_off || undo::obstacle(image, topic).is_some() {
            return None;
        }

        let node = self.spec.node_id.to_string();
        let mut settings = Settings::default();

        // The logs label what they keep with the newest change of retention or policy that applies
        // to the topic. The list is sorted by time, so the last match wins.
        for (change_id, time, change) in &self.undo_state.limits {
            let changed_settings = undo::applying(change, image, topic, &node);
            if changed_settings.is_empty() {
                continue;
            }
            // If the change has switched compaction on, what the cleaner removes must be kept too.
            settings.keeps_compacted |=
                changed_settings.contains(&"cleanup.policy") && !was_compacted_before(change);
            settings.limits = Some((change_id.clone(), *time));
        }
        Some(settings)
    }
}

/// All that is needed to keep and restore logs in the background.
#[derive(Clone)]
pub(super) struct Undo {
    pub(super) logs: Arc<LogManager>,
    pub(super) table: Arc<PartitionTable>,
    pub(super) config: Arc<ArcSwap<Config>>,
    pub(super) clock: Clock,
}

impl Undo {
    /// Whether a coordinator's notes may have been lost: its directory is missing, although the
    /// partition has had earlier leaders. Ask before the log is opened. Waits for the disk.
    pub(super) fn may_lack_notes(&self, replica: &Replica) -> io::Result<bool> {
        if !may_have_notes(&self.config.load(), replica) || replica.leader_epoch() <= 0 {
            return Ok(false);
        }
        let dir = self.logs.path_of(replica.log_dir(), &replica.name)?;
        Ok(self.logs.files().list(&dir).is_err())
    }

    /// Completes a log that has begun with the kept records that `restored` describes.
    pub(super) fn finish_restore(
        &self,
        replica: &Replica,
        log: &mut Log,
        restored: &(UndoManifest, Whole),
        now: Millis,
    ) -> Result<(), Error> {
        // Followers adopt a log start only if a deletion explains it. So record a deletion up to the
        // present start, which removes no record.
        log.delete_records(log.log_start_offset())?;
        // On the leader, this cuts the log at the kept records' end and ends its open transactions.
        let producers = committed(&self.table, replica);
        let epoch = replica.leader_epoch();
        self.logs.finish_restored((replica.log_dir(), log), restored, &producers, epoch, now)?;
        Ok(())
    }

    /// Records in the directory of an opened log whether it [may lack](Self::may_lack_notes) notes.
    pub(super) fn note_opening(&self, replica: &Replica, log: &Log, may_lack: bool, now: Millis) {
        if may_lack {
            note_loss(&self.logs, replica, &log.dir(), now);
        }
        // Only a leader notes a DeleteRecords request. While the partition has its first leader, no
        // such note can have gone with an earlier directory.
        let is_new_partition = replica.leader_epoch() == 0 && log.log_end_offset() == 0;
        if is_new_partition && log.settings().undo.is_some() {
            log.note_complete_from(now.saturating_sub(self.config.load().undo_window_ms()));
        }
    }

    /// Saves what must outlive a replica that is about to be removed.
    pub(super) async fn before_removal(&self, replica: &Arc<Replica>, fate: Fate) {
        match fate {
            Fate::Deleted => self.note_deletion(replica).await,
            Fate::Moved => {
                if may_have_notes(&self.config.load(), replica) {
                    self.table.miss_note(self.clock.now());
                }
            }
            // No undo can reach the deleted records inside a stray.
            Fate::Kept => {
                let logs = self.logs.clone();
                let stray = replica.clone();
                let view = replica.open_view();
                let leaving =
                    move || logs.leave_undo_folders(stray.log_dir(), &stray.name, view.as_deref());
                // An error means that the node is stopping.
                let _ = replica.device().run_to_end(leaving).await;
            }
        }
    }

    /// Writes a line in the node's log for the replica of a deleted topic. Also writes a note into
    /// its directory if that must survive a restart: because the topic may be restored, or has a
    /// long `file.delete.delay.ms`. Does nothing if the topic still exists.
    async fn note_deletion(&self, replica: &Arc<Replica>) {
        let image = self.table.image.load();
        let topic_id = replica.id.topic_id;
        if image.topics.by_id(topic_id).is_some() {
            return;
        }

        let may_return = undo::may_return(&image, topic_id);
        let delay_ms = replica.settings().config.file_delete_delay_ms;
        // A short delay only lets readers finish, and need not survive a restart. A delay counts as
        // long if it exceeds a minute, or the broker's default.
        let must_stay = may_return
            || delay_ms > SHORT_DELAY_MS.min(self.config.load().log_segment_delete_delay_ms());
        let now = self.table.deletions().stamp(&self.clock);
        if !must_stay {
            // An error means that the log does not open, so there are no records to count.
            let _ = replica.with_log(move |log| log_deletion(log, may_return)).await;
            return;
        }

        // A note without an epoch makes a later check read the log to find it. A log that will
        // never be restored is spared that, by an epoch that no log has.
        let epoch = (!may_return).then_some(NONE);
        let is_complete = replica.history().is_complete;
        let description = Whole { topic_id, epoch, is_complete, delay_ms, ..Whole::default() };

        // Writing the note waits for the disk, which the partition's thread must not.
        let writing = replica.with_log_blocking(move |log| {
            log_deletion(log, may_return);
            if let Err(error) = log.note_deletion(description, now) {
                let partition = log.topic_partition();
                tracing::warn!(%partition, %error, "cannot keep the records of a deleted topic on this replica: `vltava undo` \
                     cannot restore them from here");
            }
        });
        if let Err(code) = writing.await {
            tracing::warn!(partition = %replica.name, %code, "cannot keep the records of a deleted topic on this replica: `vltava undo` \
                 cannot restore them from here");
        }
    }

    /// Lists the renamed directory of a deleted replica, and has it synced. False if it is not kept.
    pub(super) async fn list(&self, replica: &Replica, path: PathBuf) -> bool {
        let logs = self.logs.clone();
        let log_dir = replica.log_dir();
        let device = replica.device().clone();
        let kept = match device.run_to_end(move || logs.note_deleted(log_dir, path)).await {
            Ok(Some(kept)) => kept,
            Ok(None) => return false,
            // It may have a note, so it stays, and the next start lists it.
            Err(_) => return true,
        };
        let logs = self.logs.clone();
        let now = self.clock.now();
        task::spawn(async move { device.run(move || settle(&logs, &kept, now)).await });
        true
    }

    /// Renames a directory that no replica uses. It is kept for undo if its topic is known to be
    /// deleted, and becomes a stray otherwise.
    pub(super) fn retire(&self, log_dir: usize, name: &TopicPartition) {
        match self.keep_if_deleted(log_dir, name) {
            Some(path) => {
                tracing::info!(partition = %name, path = %path.display(), "the topic was deleted while this node was down")
            }
            None => {
                self.logs.leave_undo_folders(log_dir, name, None);
                set_aside(&self.logs, log_dir, name);
            }
        }
    }

    /// Keeps a partition's directory for undo, and returns its new path. Returns `None` if the
    /// metadata does not have the deletion of its topic, or if the disk fails.
    fn keep_if_deleted(&self, log_dir: usize, name: &TopicPartition) -> Option<PathBuf> {
        let dir = self.logs.path_of(log_dir, name).ok()?;
        let topic_id = partition_metadata::read(&**self.logs.files(), &dir).ok()??;
        undo::deleted(&self.table.image.load(), topic_id)?;

        let whole = Whole { topic_id, ..Whole::default() };
        let now = self.table.deletions().stamp(&self.clock);
        self.logs.keep_deleted(log_dir, name, whole, now).ok()
    }

    /// Retires the directory of another topic that has a replica's name. If the names only match
    /// because the volume ignores case, the replica goes offline instead. Waits for the disk.
    pub(super) fn retire_namesake(&self, replica: &Replica) -> Result<(), Error> {
        let checked = self.logs.check_own_name(replica.log_dir(), &replica.name);
        if matches!(checked, Err(Error::Config(_))) {
            replica.set_offline(Cause::NameTaken);
        }
        checked?;
        self.retire(replica.log_dir(), &replica.name);
        Ok(())
    }

    /// The kept log of a deleted topic with which a new replica of the restored topic begins, if
    /// any.
    pub(super) fn deleted_log_for(&self, replica: &Replica) -> Option<Kept> {
        let source = undo::partition_source(&self.table.image.load(), replica.id)
            .filter(|source| source.since.is_none())?;
        self.logs.find_deleted_log(
            &TopicPartition::new(source.topic, replica.name.partition),
            source.topic_id,
        )
    }

    /// Refuses to begin with an empty log in sync, if a later release has given the topic kept records: the other
    /// replicas would cut theirs.
    fn check_without_source(&self, replica: &Replica) -> Result<(), Error> {
        let id = replica.id.topic_id;
        if is_unreadable(&self.table.image.load(), &undo::source_key(id))
            && replica.history().is_complete
        {
            let dir = self.logs.path_of(replica.log_dir(), &replica.name)?;
            if partition_metadata::read(&**self.logs.files(), &dir)? != Some(id) {
                replica.history.lock().lacks_restored_records = true;
                let why = "begins with kept records that only a later release can find";
                return Err(Error::Corrupt(format!("{} {why}", replica.name)));
            }
        }
        Ok(())
    }

    /// If `vltava undo` has created the replica's topic to restore deleted records, moves these
    /// records into the replica's directory. Called before the log is opened. Waits for the disk.
    ///
    /// A result of `Some` means that the restore is unfinished: [`Undo::finish_restore`] ends it.
    /// Fails if the replica would lead, and its kept records are gone.
    pub(super) fn restore(
        &self,
        replica: &Replica,
    ) -> Result<Option<(UndoManifest, Whole)>, Error> {
        let logs = &self.logs;
        let log_dir = replica.log_dir();
        let name = &replica.name;
        let id = replica.id.topic_id;
        // `source` says from which topic the records come. An ordinary partition has none.
        let Some(source) = undo::partition_source(&self.table.image.load(), replica.id) else {
            // A later release may have written an entry that this one cannot read. Fails if the
            // replica would then begin empty although it is in sync.
            self.check_without_source(replica)?;
            return Ok(None);
        };
        if logs.belongs_to_other_topic(log_dir, name, id) {
            // Rename the directory of the other topic, which has this replica's name.
            self.retire_namesake(replica)?;
        }

        // The topic's first leader is normally the only replica in sync before its log exists. If
        // its broker has crashed, it has left the in-sync set, which has raised the leader epoch by
        // one. It is then the first replica of a partition without a leader.
        let history = replica.history();
        let is_just_restored = replica.leader_epoch() - 1 <= source.epoch;
        let is_first_leader =
            history.is_complete || (history.is_first_of_leaderless && is_just_restored);

        let dir = logs.path_of(log_dir, name)?;
        if replica.may_adopt_old_log.load(Ordering::Acquire) && is_missing(logs, &dir)? {
            self.move_kept_records(replica, log_dir, &source, is_first_leader)?;
        }

        // A leader without the records would make the other replicas truncate their copies, so it
        // must not start. In a later leader epoch it may do so where any other topic may: an
        // operator has emptied the only replica on purpose, or has allowed unclean elections.
        let may_begin_empty =
            replica.is_alone() || replica.settings().config.unclean_leader_election_enable;
        let needs_records = is_first_leader
            && source.end(name.partition) > 0
            && (is_just_restored || !may_begin_empty);
        if needs_records && logs.find_stray(name, id).is_none() && is_missing(logs, &dir)? {
            replica.history.lock().lacks_restored_records = true;
            return Err(Error::Corrupt(format!(
                "{name} belongs to a restored topic, but the records that were kept for it \
                 are no longer on this broker"
            )));
        }
        Ok(logs.before_restored(log_dir, name)?)
    }

    /// Creates the directory of a restored topic's replica in `log_dir`, from the records that this
    /// broker has kept for it, if any.
    fn move_kept_records(
        &self,
        replica: &Replica,
        log_dir: usize,
        source: &Source,
        is_first_leader: bool,
    ) -> Result<(), Error> {
        let name = &replica.name;
        let id = replica.id.topic_id;

        if let Some(deleted_log) =
            self.deleted_log_for(replica).filter(|kept| kept.log_dir == log_dir)
        {
            // The source topic was deleted, and its whole log was kept.
            self.logs.restore_whole(&deleted_log, name, id, is_first_leader)?;
        } else if let Some(deleted_at) = source.since
            && is_first_leader
        {
            // The source topic still exists, and has lost its oldest records. Only the leader takes
            // them, and the followers fetch them.
            let partition = TopicPartition::new(&source.topic, name.partition);
            let topic_id = source.topic_id;
            let live = self.table.find(&partition).filter(|other| other.id.topic_id == topic_id);
            let log =
                live.map(|live| (live.log_dir(), live.open_view().map(|view| view.offsets())));
            self.logs.restore_deleted_prefix(
                &PrefixSource { partition, topic_id, log },
                deleted_at,
                (log_dir, name),
                id,
            )?;
        }
        Ok(())
    }
}

impl PartitionSpec {
    /// Writes the markers for the transactions that are still open in a restored topic. Each new
    /// leader does so, because the first may have failed before this replica got its markers.
    pub(super) fn end_restored_transactions(
        &self,
        log: &mut Log,
        epoch: LeaderEpoch,
    ) -> Result<(), Error> {
        // The replica gets new settings before its log does, so it knows first of a mirror's start.
        if self.replica.settings().log.restored.is_none() {
            return Ok(());
        }
        let producers = committed(&self.table, &self.replica);
        log.end_restored_transactions(&producers, epoch, self.clock.now())
    }
}

/// Tells the operator how many records of a deleted topic a log has, if any.
fn log_deletion(log: &Log, can_be_undone: bool) {
    // A test can make the node pause or panic here.
    #[cfg(debug_assertions)]
    vltava_runtime::faults::pass("keep", &log.topic_partition().topic);
    let partition = log.topic_partition();
    let records = log.log_end_offset() - log.log_start_offset();
    if records > 0 {
        tracing::info!(%partition, records, can_be_undone, "deleting the records of a deleted topic");
    }
}

/// Whether the directory of a replica may have the only notes of offsets that groups have lost.
pub(super) fn may_have_notes(config: &Config, replica: &Replica) -> bool {
    replica.name.topic == OFFSETS_TOPIC && config.undo_window_ms() > 0
}

/// The producers whose transactions, if they are open in the kept records of this replica, were committed.
fn committed(table: &PartitionTable, replica: &Replica) -> Vec<i64> {
    let source = undo::source(&table.image.load(), replica.id.topic_id);
    source.map(|source| source.committed).unwrap_or_default()
}

/// Syncs the log of a deleted topic. Waits for the disk.
fn settle(logs: &LogManager, kept: &Kept, now: Millis) {
    if let Err(error) = logs.check_deleted_log(kept, now) {
        tracing::warn!(folder = %kept.path.display(), %error, "cannot check the log of a deleted topic; will retry");
    }
}
