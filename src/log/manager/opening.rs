//! Opens the logs of the log directories, with their checkpoints and their entries in the journal.
//!
//! The journal is a write-ahead log that all partitions of a log directory share. After a crash it
//! may have acknowledged records that their segments lack.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::LogManager;
use crate::files::Entry;
use crate::journal::Mending;
use crate::log_dir::LOCK;
use crate::open::ignore_shortage;
use crate::settings::LogSettings;
use crate::view::PartitionView;
use crate::{Log, OpenOptions, Owner, names};
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{Millis, REMOTE_LOG_TOPIC, TopicPartition};

/// Nobody has asked for the syncs of these topics, so they must not leave a journal in Kafka's way.
const ALWAYS_SYNCED: [&str; 2] = [REMOTE_LOG_TOPIC, "_schemas"];

impl LogManager {
    /// Opens a partition's log in a log directory, or creates it, with the offsets of the
    /// checkpoints and after the replay of its entries in the journal. Until the log is
    /// [closed](Self::closed), the directory's stop is not clean.
    ///
    /// The log is published to `view`, which also names the partition. `owner` is what the
    /// cluster's metadata says about it: its topic id, its leader epoch, and whether it is the only
    /// replica.
    pub fn open_log(
        &self,
        log_dir: usize,
        view: Arc<PartitionView>,
        settings: Arc<LogSettings>,
        owner: Owner,
        now: Millis,
    ) -> Result<Log, Error> {
        let partition = view.topic_partition().clone();
        let working_dir = self.working_dir(log_dir);
        let (Some(dir), Some(journal)) = (working_dir, working_dir.and_then(|dir| dir.journal()))
        else {
            let text = format!("the log directory of {partition} is offline");
            return Err(Error::Io(io::Error::other(text)));
        };

        // Check the topic id first: recovery would change the directory, and another partition may
        // have it open.
        if let Some(id) = owner.topic_id
            && self.belongs_to_other_topic(log_dir, &partition, id)
        {
            let text = format!("the directory of {partition} belongs to another topic than {id}");
            return Err(ApiError::new(ErrorCode::InconsistentTopicId, text).into());
        }

        // The checkpoint files must not have the offsets of a deleted log of the same name.
        self.purge_from_checkpoints(dir, &partition)?;
        let mut checkpointed = dir.checkpointed.lock();
        if checkpointed.is_stopping {
            return Err(Error::Io(io::Error::other(format!(
                "cannot open {partition}: the node is shutting down"
            ))));
        }
        let checkpoint = checkpointed.get(&partition);
        checkpointed.opened(&partition);
        drop(checkpointed);

        let options = OpenOptions {
            // The last clean stop says nothing about a log that this process has opened since.
            clean_shutdown: dir.clean_shutdown && !checkpoint.used,
            // In both cases a sync of the log may have failed, which its recovery must know.
            reopened: checkpoint.used || dir.had_failed_sync,
            recovery_point: checkpoint.recovery_point,
            log_start_offset: checkpoint.log_start_offset,
            cleaned: self.cleaned(log_dir, &partition).unwrap_or(0),
            high_watermark: checkpoint.high_watermark,
            owner,
            incarnation: self.incarnation,
            cache: self.cache.clone(),
            master_keys: self.master_keys.clone(),
            mending: Mending::default(),
            now,
        };

        let path = dir.path.join(names::partition(&partition));
        // If this process had the log open and it failed, the journal may still have entries for
        // it. Void them first, because the recovery may cut their records.
        journal.release_own(&path)?;
        // Replay the entries that the last process has left. If that journal is damaged, `mending`
        // has them instead, and the log's recovery writes them.
        let mut log = journal.replay().opening(&path, |mending| {
            let options = OpenOptions { mending, ..options };
            let mut log = Log::open_for(view, self.files.clone(), &path, settings, &options)?;
            // If the journal has lost acknowledged records that no other replica has, their offsets
            // must not be given to other records, so the log skips them. Only a topic that syncs
            // each record before acknowledging it can have lost any there.
            let may_have_lost = !options.clean_shutdown && !journal.replay().losses().is_empty();
            if may_have_lost && owner.is_alone && log.settings().syncs_each() {
                ignore_shortage(skip_lost(&mut log, &options))?;
            }
            Ok(log)
        })?;
        // Two internal topics are synced although no operator has asked for that. They get no
        // journal, because Kafka cannot start on a directory that has one.
        if !ALWAYS_SYNCED.contains(&&*partition.topic) {
            log.journal = dir.journal.clone();
        }

        // The log may end before its checkpointed recovery point, if a truncation was not checkpointed.
        ignore_shortage(self.truncated(log_dir, &partition, log.offsets()))?;
        Ok(log)
    }

    /// Opens a log in a directory that does not have its partition's name, or creates it. Every batch is checked.
    pub fn open_aside(
        &self,
        log_dir: usize,
        name: &str,
        view: Arc<PartitionView>,
        settings: Arc<LogSettings>,
        options: OpenOptions,
    ) -> Result<Log, Error> {
        let dir = self.working_dir(log_dir).ok_or_else(|| {
            Error::Io(io::Error::other(format!("the directory of {name} is offline")))
        })?;
        let options = OpenOptions {
            incarnation: self.incarnation,
            cache: self.cache.clone(),
            master_keys: self.master_keys.clone(),
            ..options
        };
        let path = dir.path.join(name);
        Log::open_for(view, self.files.clone(), &path, settings, &options)
    }

    /// The files that stand for records which a journal may have lost. Never waits for a disk.
    pub fn journal_losses(&self) -> Vec<PathBuf> {
        self.dirs
            .iter()
            .filter_map(|dir| dir.journal())
            .flat_map(|journal| journal.replay().losses())
            .collect()
    }

    /// Whether the last process's journal still has entries for this log. Never waits for the disk.
    pub fn awaits_replay(&self, log_dir: usize, partition: &TopicPartition) -> bool {
        let Some(journal) = self.dirs.get(log_dir).and_then(|dir| dir.journal()) else {
            return false;
        };
        let Some(path) = self.partition_path(log_dir, partition) else { return false };
        journal.replay().has_entries(&path)
    }

    /// Whether a damaged journal waits for the opening of this log. Never waits for the disk.
    pub fn awaits_opening(&self, log_dir: usize, partition: &TopicPartition) -> bool {
        let journal = self.dirs.get(log_dir).and_then(|dir| dir.journal());
        journal.is_some_and(|journal| journal.replay().needs_recovery())
            && self.awaits_replay(log_dir, partition)
    }

    /// Fails if another partition's directory has this partition's name too, on a volume that ignores case.
    pub fn check_own_name(&self, log_dir: usize, partition: &TopicPartition) -> Result<(), Error> {
        let Some(dir) = self.dirs.get(log_dir) else { return Ok(()) };
        // Only a volume that ignores case finds the lock file under its name in capitals.
        if self.files.len(&dir.path.join(LOCK.to_uppercase())).is_err() {
            return Ok(());
        }

        let own_name = names::partition(partition);
        let entries = self.files.list(&dir.path).map_err(Error::io(dir.path.display()))?;
        match entries
            .iter()
            .find(|entry| entry.name != own_name && entry.name.eq_ignore_ascii_case(&own_name))
        {
            Some(Entry { name, .. }) => Err(Error::Config(format!(
                "the file system of {} ignores case, so {own_name} cannot be stored beside \
                 {name}: use a file system that distinguishes case, or another topic name",
                dir.path.display()
            ))),
            None => Ok(()),
        }
    }
}

/// Makes the only replica of a partition go on after the offsets that it is known to have given to lost records.
fn skip_lost(log: &mut Log, options: &OpenOptions) -> Result<(), Error> {
    let damaged_end = options.mending.damaged_end(options.owner.topic_id);
    let end = options.high_watermark.max(damaged_end.unwrap_or(0));
    if end > log.log_end_offset() {
        tracing::error!(partition = %log.topic_partition(), from = log.log_end_offset(), to = end,
            "acknowledged records are lost with the journal: their offsets are skipped");
        log.skip_to(end, options.now)?;
    }
    Ok(())
}
