//! Opens the logs of the log directories, with their checkpoints and their entries in the journal.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::LogManager;
use crate::files::Entry;
use crate::journal::Mending;
use crate::log_dir::LOCK;
use crate::open::or_later;
use crate::settings::LogSettings;
use crate::view::PartitionView;
use crate::{Log, OpenOptions, Owner, names};
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{Millis, REMOTE_LOG_TOPIC, TopicPartition};

/// Nobody has asked for the syncs of these topics, so they must not leave a journal in Kafka's way.
const ALWAYS_SYNCED: [&str; 2] = [REMOTE_LOG_TOPIC, "_schemas"];

impl LogManager {
    /// Opens a partition's log in a log directory, or creates it, with the offsets of the checkpoints. Until the log is
    /// [closed](Self::closed), the directory's stop is not clean.
    pub fn open_log(
        &self,
        log_dir: usize,
        view: Arc<PartitionView>,
        settings: Arc<LogSettings>,
        owner: Owner,
        now: Millis,
    ) -> Result<Log, Error> {
        let at = view.topic_partition().clone();
        let dir = self.dirs.get(log_dir).filter(|dir| !dir.is_offline());
        let (dir, journal) = dir.and_then(|dir| Some((dir, dir.journal()?))).ok_or_else(|| {
            Error::Io(io::Error::other(format!("the log directory of {at} is offline")))
        })?;
        // Recovery would change the directory, and another partition may have it open.
        if let Some(id) = owner.topic_id.filter(|id| self.is_of_another(log_dir, &at, *id)) {
            let text = format!("the directory of {at} belongs to another topic than {id}");
            return Err(ApiError::new(ErrorCode::InconsistentTopicId, text).into());
        }
        self.write_off(dir, &at)?;
        let mut checkpointed = dir.checkpointed.lock();
        if checkpointed.over {
            return Err(Error::Io(io::Error::other(format!(
                "cannot open {at}: the node is shutting down"
            ))));
        }
        let known = checkpointed.known(&at);
        checkpointed.opened(&at);
        drop(checkpointed);
        let options = OpenOptions {
            clean_shutdown: dir.clean_shutdown && !known.used,
            reopened: known.used || dir.had_failed_sync,
            recovery_point: known.recovery_point,
            log_start_offset: known.log_start_offset,
            cleaned: self.cleaned(log_dir, &at).unwrap_or(0),
            high_watermark: known.high_watermark,
            owner,
            incarnation: self.incarnation,
            cache: self.cache.clone(),
            master_keys: self.master_keys.clone(),
            mending: Mending::default(),
            now,
        };
        let path = dir.path.join(names::partition(&at));
        // A log that has failed may have left entries, and the recovery may cut their records.
        journal.release_own(&path)?;
        let mut log = journal.replay().opening(&path, |mending| {
            let options = OpenOptions { mending, ..options };
            let mut log = Log::open_for(view, self.files.clone(), &path, settings, &options)?;
            let may_have_lost = !options.clean_shutdown && !journal.replay().losses().is_empty();
            if may_have_lost && owner.is_alone && log.settings().syncs_each() {
                or_later(skip_lost(&mut log, &options))?;
            }
            Ok(log)
        })?;
        log.journal = dir.journal.clone().filter(|_| !ALWAYS_SYNCED.contains(&&*at.topic));
        // The log may end before its checkpointed recovery point, if a truncation was not checkpointed.
        or_later(self.truncated(log_dir, &at, log.offsets()))?;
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
        let dir = self.dirs.get(log_dir).filter(|dir| !dir.is_offline());
        let offline = || Error::Io(io::Error::other(format!("the directory of {name} is offline")));
        let dir = dir.ok_or_else(offline)?;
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
        let journals = self.dirs.iter().filter_map(|dir| dir.journal());
        journals.flat_map(|journal| journal.replay().losses()).collect()
    }

    /// Whether a damaged journal waits for the opening of this log. Never waits for the disk.
    pub fn awaits_opening(&self, log_dir: usize, at: &TopicPartition) -> bool {
        let replay = self.dirs.get(log_dir).and_then(|dir| dir.journal()).map(|it| it.replay());
        let path = self.partition_path(log_dir, at);
        replay.zip(path).is_some_and(|(it, path)| it.needs_recovery() && it.has_entries(&path))
    }

    /// Fails if another partition's directory has this partition's name too, on a volume that ignores case.
    pub fn check_own_name(&self, log_dir: usize, at: &TopicPartition) -> Result<(), Error> {
        let Some(dir) = self.dirs.get(log_dir) else { return Ok(()) };
        if self.files.len(&dir.path.join(LOCK.to_uppercase())).is_err() {
            return Ok(());
        }
        let own = names::partition(at);
        let entries = self.files.list(&dir.path).map_err(Error::io(dir.path.display()))?;
        match entries.iter().find(|it| it.name != own && it.name.eq_ignore_ascii_case(&own)) {
            Some(Entry { name, .. }) => Err(Error::Config(format!(
                "{} ignores case, so {own} cannot be stored beside {name}",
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
