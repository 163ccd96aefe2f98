//! The offsets of all logs of one log directory, as the checkpoint files have them or will have them. This module reads
//! the four files at the start; `manager` writes them.
//!
//! There is one entry per log, not one per log and file: a node has many partitions, and this is all that it keeps in
//! memory for an idle one.
//!
//! The files identify logs by name. They keep a deleted log's offsets until they are rewritten, and a restart would
//! apply these to a new log of the same name. So the new log is only created after the rewrite
//! ([`CheckpointedOffsets::has_trace`]).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::Path;

use crate::checkpoint::{
    self, CLEANER_OFFSETS, HIGH_WATERMARKS, LOG_START_OFFSETS, Offsets, RECOVERY_POINTS,
};
use crate::files::Files;
use crate::names;
use crate::view::LogOffsets;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Offset, TopicPartition};

/// The checkpoint files, in the order in which they are written at shutdown.
pub(super) const FILES: [&str; 4] =
    [CLEANER_OFFSETS, RECOVERY_POINTS, LOG_START_OFFSETS, HIGH_WATERMARKS];

/// The offset of a log that has no entry in a checkpoint file.
const NONE_OFFSET: Offset = -1;

/// Indexes into [`FILES`].
const CLEANED: usize = 0;
const RECOVERY_POINT: usize = 1;
const LOG_START: usize = 2;
const HIGH_WATERMARK: usize = 3;

/// How this process has used a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Use {
    /// The log was never opened.
    #[default]
    None,
    /// The log was opened and not closed, for whatever reason.
    Unclosed,
    /// The log was opened and closed.
    Closed,
}

/// What is checkpointed for one log.
#[derive(Clone, Copy, Debug)]
struct Entry {
    /// The log's offset in each checkpoint file, in the order of [`FILES`].
    offsets: [Offset; FILES.len()],
    used: Use,
}

impl Default for Entry {
    fn default() -> Self {
        Self { offsets: [NONE_OFFSET; FILES.len()], used: Use::None }
    }
}

/// The checkpointed offsets of a log, for opening it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogCheckpoint {
    pub(super) recovery_point: Offset,
    pub(super) log_start_offset: Offset,
    pub(super) high_watermark: Offset,
    /// Whether this process has opened the log before.
    pub(super) used: bool,
}

/// The checkpointed offsets of all logs of one log directory.
#[derive(Debug, Default)]
pub(super) struct CheckpointedOffsets {
    logs: BTreeMap<TopicPartition, Entry>,
    /// For each checkpoint file, whether it is up to date. False at first: a file may be missing or damaged.
    is_up_to_date: [bool; FILES.len()],
    /// For each checkpoint file, the logs that were deleted since it was written.
    deleted: [BTreeSet<TopicPartition>; FILES.len()],
    /// The deleted logs that are left out of the file that is being written now.
    deleted_in_flight: BTreeSet<TopicPartition>,
    /// For each checkpoint file, the logs whose offset may be higher in the file than in the log.
    lowered: [BTreeSet<TopicPartition>; FILES.len()],
    /// The entries of `lowered` for the file that is being written now.
    lowered_in_flight: BTreeSet<TopicPartition>,
    /// The logs that had committed records according to the checkpoints, but whose directory was missing at startup.
    pub(super) vanished: BTreeSet<TopicPartition>,
    /// Whether the node is stopping, and opens no more logs.
    pub(super) is_stopping: bool,
}

impl CheckpointedOffsets {
    /// Reads the four checkpoint files in `dir`, and keeps the offsets of the logs that still
    /// exist.
    ///
    /// A damaged file counts as empty: the logs are then checked or compacted from their
    /// beginnings.
    pub(super) fn read(files: &dyn Files, dir: &Path) -> Result<Self, Error> {
        let mut checkpointed = Self::default();
        for (file_index, name) in FILES.into_iter().enumerate() {
            let offsets = match checkpoint::read(files, &dir.join(name)) {
                Err(Error::Corrupt(what)) => {
                    tracing::warn!(%what, "ignoring a damaged checkpoint file");
                    Offsets::new()
                }
                other => other?,
            };
            for (partition, offset) in offsets {
                // Every negative offset is treated like a missing entry, which is -1.
                checkpointed.logs.entry(partition).or_default().offsets[file_index] =
                    offset.max(NONE_OFFSET);
            }
        }

        // Drop the offsets of logs whose directory is gone. If such a log had committed records,
        // they are lost on this node: note that for the callers of the manager's `has_vanished`.
        let existing: HashSet<_> = files
            .list(dir)
            .map_err(Error::io(dir.display()))?
            .into_iter()
            .map(|entry| entry.name)
            .collect();
        let missing: Vec<_> = checkpointed
            .logs
            .keys()
            .filter(|partition| !existing.contains(&names::partition(partition)))
            .cloned()
            .collect();
        for partition in missing {
            let had_records = checkpointed.get(&partition).high_watermark > 0;
            checkpointed.forget(&partition);
            if had_records {
                checkpointed.vanished.insert(partition);
            }
        }

        Ok(checkpointed)
    }

    /// Returns the offsets with which a log is opened. They are all 0 for a new log.
    pub(super) fn get(&self, partition: &TopicPartition) -> LogCheckpoint {
        let entry = self.logs.get(partition).copied().unwrap_or_default();
        let offset = |file: usize| entry.offsets[file].max(0);
        LogCheckpoint {
            recovery_point: offset(RECOVERY_POINT),
            log_start_offset: offset(LOG_START),
            high_watermark: offset(HIGH_WATERMARK),
            used: entry.used != Use::None,
        }
    }

    /// Records that this process has opened the log.
    pub(super) fn opened(&mut self, partition: &TopicPartition) {
        self.logs.entry(partition.clone()).or_default().used = Use::Unclosed;
    }

    /// Sets a log's offsets for the next checkpoint.
    pub(super) fn note(&mut self, partition: &TopicPartition, offsets: LogOffsets) {
        let new = [
            (RECOVERY_POINT, offsets.recovery_point),
            (HIGH_WATERMARK, offsets.high_watermark),
            (LOG_START, offsets.log_start_offset.unwrap_or(NONE_OFFSET)),
        ];
        // Most logs are idle: one lookup shows that their offsets are unchanged.
        let is_unchanged = self
            .logs
            .get(partition)
            .is_some_and(|entry| new.iter().all(|(file, offset)| entry.offsets[*file] == *offset));
        if is_unchanged {
            return;
        }

        for (file, offset) in new {
            self.set(partition, file, offset);
        }
    }

    /// Whether the checkpoint file `name` may have a higher offset for the log than the log itself.
    pub(super) fn overstates(&self, name: &str, partition: &TopicPartition) -> bool {
        file_index(name).is_some_and(|file| self.lowered[file].contains(partition))
            || self.lowered_in_flight.contains(partition)
    }

    /// Records that the log was closed cleanly.
    pub(super) fn closed(&mut self, partition: &TopicPartition) {
        if let Some(entry) =
            self.logs.get_mut(partition).filter(|entry| entry.used == Use::Unclosed)
        {
            entry.used = Use::Closed;
        }
    }

    /// Removes the offsets of a deleted log, and notes which files may still have them.
    pub(super) fn forget(&mut self, partition: &TopicPartition) {
        let Some(entry) = self.logs.remove(partition) else { return };
        for (file, offset) in entry.offsets.into_iter().enumerate() {
            self.is_up_to_date[file] &= offset == NONE_OFFSET;
            if !self.is_up_to_date[file] {
                self.deleted[file].insert(partition.clone());
            }
        }
    }

    /// The last high watermark of a log.
    pub(super) fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.logs
            .get(partition)
            .map(|entry| entry.offsets[HIGH_WATERMARK])
            .filter(|offset| *offset >= 0)
    }

    /// The end offset of a log that is not open, if it was closed cleanly and all its records were committed then.
    /// `was_clean`: the previous process closed all logs cleanly.
    pub(super) fn end_without_opening(
        &self,
        partition: &TopicPartition,
        was_clean: bool,
    ) -> Option<Offset> {
        let entry = self.logs.get(partition)?;
        let is_closed = entry.used == Use::Closed || (entry.used == Use::None && was_clean);
        let recovery_point = entry.offsets[RECOVERY_POINT];
        let is_all_committed = recovery_point == entry.offsets[HIGH_WATERMARK];
        (is_closed && is_all_committed && recovery_point >= 0).then_some(recovery_point)
    }

    /// Whether a file may still have the offsets of a deleted log of that name.
    pub(super) fn has_trace(&self, partition: &TopicPartition) -> bool {
        self.deleted_in_flight.contains(partition)
            || self.deleted.iter().any(|deleted| deleted.contains(partition))
    }

    /// All records of a log below this offset are compacted, as far as is known.
    pub(super) fn cleaned(&self, partition: &TopicPartition) -> Option<Offset> {
        self.logs.get(partition).map(|entry| entry.offsets[CLEANED]).filter(|offset| *offset >= 0)
    }

    /// Records that the log is compacted below `offset`.
    pub(super) fn note_cleaned(&mut self, partition: &TopicPartition, offset: Offset) {
        self.set(partition, CLEANED, offset);
    }

    /// Records that the log is not compacted from `offset` on.
    pub(super) fn limit_cleaned(&mut self, partition: &TopicPartition, offset: Offset) {
        if self.cleaned(partition).is_some_and(|cleaned| cleaned > offset) {
            self.set(partition, CLEANED, offset);
        }
    }

    /// Sets the log's offset in one checkpoint file, and marks the file as stale if that is a
    /// change.
    fn set(&mut self, partition: &TopicPartition, file: usize, offset: Offset) {
        if !self.logs.contains_key(partition) {
            self.logs.insert(partition.clone(), Entry::default());
        }
        let Some(entry) = self.logs.get_mut(partition) else { return };

        let before = std::mem::replace(&mut entry.offsets[file], offset);
        self.is_up_to_date[file] &= before == offset;
        if offset < before {
            self.lowered[file].insert(partition.clone());
        }
    }

    /// The text for a checkpoint file; none if the file is up to date. The caller writes one file at a time, and calls
    /// [`CheckpointedOffsets::written`] after each.
    pub(super) fn take_text(&mut self, name: &str) -> Option<String> {
        let file = file_index(name)?;
        if std::mem::replace(&mut self.is_up_to_date[file], true) {
            return None;
        }

        self.deleted_in_flight = std::mem::take(&mut self.deleted[file]);
        self.lowered_in_flight = std::mem::take(&mut self.lowered[file]);
        let offsets = self.logs.iter().map(|(partition, entry)| (partition, entry.offsets[file]));
        Some(checkpoint::text(offsets.filter(|(_, offset)| *offset >= 0)))
    }

    /// Ends the write that [`CheckpointedOffsets::take_text`] has begun. If it has failed, the file
    /// is stale again, and may still have the offsets of deleted or truncated logs.
    pub(super) fn written(&mut self, name: &str, has_succeeded: bool) {
        let mut left_out = std::mem::take(&mut self.deleted_in_flight);
        let mut lowered_in_flight = std::mem::take(&mut self.lowered_in_flight);
        if let Some(file) = file_index(name)
            && !has_succeeded
        {
            self.is_up_to_date[file] = false;
            self.deleted[file].append(&mut left_out);
            self.lowered[file].append(&mut lowered_in_flight);
        }
    }

    /// Whether all files have the present offsets.
    pub(super) fn is_written(&self) -> bool {
        self.is_up_to_date.iter().all(|&is_up_to_date| is_up_to_date)
    }

    /// The number of logs that were opened and not closed, and one of them.
    pub(super) fn unclosed(&self) -> Option<(usize, &TopicPartition)> {
        let mut unclosed = self
            .logs
            .iter()
            .filter(|(_, entry)| entry.used == Use::Unclosed)
            .map(|(partition, _)| partition);
        let first = unclosed.next()?;
        Some((1 + unclosed.count(), first))
    }

    /// The logs that this process has opened.
    pub(super) fn used(&self) -> BTreeSet<TopicPartition> {
        self.logs
            .iter()
            .filter(|(_, entry)| entry.used != Use::None)
            .map(|(partition, _)| partition.clone())
            .collect()
    }
}

/// Returns the position of the checkpoint file `name` in [`FILES`].
fn file_index(name: &str) -> Option<usize> {
    FILES.iter().position(|file| *file == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::memory::MemoryFiles;

    fn at(partition: i32) -> TopicPartition {
        TopicPartition::new("t", partition)
    }

    fn offsets(recovery_point: Offset, log_start_offset: Option<Offset>) -> LogOffsets {
        LogOffsets { recovery_point, log_start_offset, high_watermark: recovery_point }
    }

    #[test]
    fn a_file_is_written_only_when_its_content_would_change() {
        let mut checkpointed = CheckpointedOffsets::default();
        assert_eq!(
            checkpointed.take_text(RECOVERY_POINTS).as_deref(),
            Some("0\n0\n"),
            "none is there"
        );
        assert_eq!(checkpointed.take_text(RECOVERY_POINTS), None);
        checkpointed.note(&at(1), offsets(7, None));
        assert_eq!(checkpointed.take_text(RECOVERY_POINTS).as_deref(), Some("0\n1\nt 1 7\n"));
        checkpointed.note(&at(1), offsets(7, Some(3)));
        assert_eq!(checkpointed.take_text(RECOVERY_POINTS), None);
        assert_eq!(checkpointed.take_text(LOG_START_OFFSETS).as_deref(), Some("0\n1\nt 1 3\n"));
        checkpointed.note(&at(1), offsets(7, None));
        assert_eq!(checkpointed.take_text(LOG_START_OFFSETS).as_deref(), Some("0\n0\n"));
        checkpointed.written(LOG_START_OFFSETS, false);
        assert!(checkpointed.take_text(LOG_START_OFFSETS).is_some());
        assert!(checkpointed.take_text(CLEANER_OFFSETS).is_some());
        checkpointed.forget(&at(1));
        assert_eq!(checkpointed.take_text(CLEANER_OFFSETS), None, "it said nothing of that log");
        assert_eq!(checkpointed.take_text(RECOVERY_POINTS).as_deref(), Some("0\n0\n"));
    }

    #[test]
    fn checkpointed_offsets_survive_a_round_trip() {
        let files = MemoryFiles::new();
        let dir = Path::new("/d");
        files.create_dir(dir).unwrap();
        let mut checkpointed = CheckpointedOffsets::default();
        checkpointed.note(&at(0), offsets(5, Some(2)));
        checkpointed.note_cleaned(&at(3), 9);
        checkpointed.note(&at(4), offsets(5, Some(2)));
        [at(0), at(3)].iter().for_each(|at| {
            files.create_dir(&dir.join(names::partition(at))).unwrap();
        });
        for name in FILES {
            checkpoint::write(&files, &dir.join(name), &checkpointed.take_text(name).unwrap())
                .unwrap();
        }
        files.create(&dir.join(HIGH_WATERMARKS)).unwrap().write_at(b"x", 0).unwrap();
        let checkpointed = CheckpointedOffsets::read(&files, dir).unwrap();
        let known = checkpointed.get(&at(0));
        assert_eq!((known.recovery_point, known.log_start_offset), (5, 2));
        assert_eq!((known.high_watermark, known.used), (0, false), "the file is damaged");
        assert_eq!((checkpointed.cleaned(&at(0)), checkpointed.cleaned(&at(3))), (None, Some(9)));
        assert_eq!(checkpointed.get(&at(3)).recovery_point, 0);
        assert_eq!(checkpointed.get(&at(4)).log_start_offset, 0, "it has no directory");
        assert!(checkpointed.has_trace(&at(4)) && !checkpointed.has_trace(&at(3)));
    }

    #[test]
    fn a_deleted_log_leaves_a_trace_until_all_files_are_written() {
        let mut checkpointed = CheckpointedOffsets::default();
        checkpointed.note(&at(0), offsets(5, Some(2)));
        checkpointed.forget(&at(0));
        let writes = FILES.map(|name| (name, true));
        for (name, is_done) in [(LOG_START_OFFSETS, false)].into_iter().chain(writes) {
            assert!(checkpointed.take_text(name).is_some());
            assert!(checkpointed.has_trace(&at(0)), "{name} is being written");
            checkpointed.written(name, is_done);
        }
        assert!(!checkpointed.has_trace(&at(0)));
        checkpointed.opened(&at(0));
        checkpointed.forget(&at(0));
        assert!(!checkpointed.has_trace(&at(0)), "no file has heard of it");
    }

    #[test]
    fn opened_logs_count_as_unclosed_until_they_are_closed() {
        let mut checkpointed = CheckpointedOffsets::default();
        assert_eq!(checkpointed.unclosed(), None);
        checkpointed.opened(&at(1));
        checkpointed.opened(&at(2));
        checkpointed.closed(&at(7));
        assert_eq!(checkpointed.unclosed(), Some((2, &at(1))));
        checkpointed.closed(&at(1));
        assert_eq!(checkpointed.unclosed(), Some((1, &at(2))));
        assert!(checkpointed.get(&at(1)).used && !checkpointed.get(&at(7)).used);
        checkpointed.forget(&at(2));
        assert_eq!((checkpointed.unclosed(), checkpointed.used()), (None, [at(1)].into()));
    }
}
