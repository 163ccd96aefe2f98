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
pub(super) struct Known {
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
    same: [bool; FILES.len()],
    /// For each checkpoint file, the logs that were deleted since it was written.
    gone: [BTreeSet<TopicPartition>; FILES.len()],
    /// The deleted logs that are left out of the file that is being written now.
    leaving: BTreeSet<TopicPartition>,
    /// For each checkpoint file, the logs whose offset may be higher in the file than in the log.
    lowered: [BTreeSet<TopicPartition>; FILES.len()],
    /// The entries of `lowered` for the file that is being written now.
    lowering: BTreeSet<TopicPartition>,
    /// The logs that had committed records according to the checkpoints, but whose directory was missing at startup.
    pub(super) vanished: BTreeSet<TopicPartition>,
    /// Whether the node is stopping, and opens no more logs.
    pub(super) over: bool,
}

impl CheckpointedOffsets {
    /// Reads the files in `dir`, for logs that still exist. A damaged file counts as empty: the logs are then checked
    /// or compacted from their beginnings.
    pub(super) fn read(files: &dyn Files, dir: &Path) -> Result<Self, Error> {
        let mut checkpointed = Self::default();
        for (file, name) in FILES.into_iter().enumerate() {
            let offsets = match checkpoint::read(files, &dir.join(name)) {
                Err(Error::Corrupt(what)) => {
                    tracing::warn!(%what, "ignoring a damaged checkpoint file");
                    Offsets::new()
                }
                other => other?,
            };
            for (at, offset) in offsets {
                checkpointed.logs.entry(at).or_default().offsets[file] = offset.max(NONE_OFFSET);
            }
        }
        let here: HashSet<_> = files
            .list(dir)
            .map_err(Error::io(dir.display()))?
            .into_iter()
            .map(|entry| entry.name)
            .collect();
        let is_gone = |at: &&TopicPartition| !here.contains(&names::partition(at));
        let gone: Vec<_> = checkpointed.logs.keys().filter(is_gone).cloned().collect();
        for at in gone {
            let had_records = checkpointed.known(&at).high_watermark > 0;
            checkpointed.forget(&at);
            checkpointed.vanished.extend(had_records.then_some(at));
        }
        Ok(checkpointed)
    }

    /// The offsets of a log; all 0 for a new one.
    pub(super) fn known(&self, at: &TopicPartition) -> Known {
        let entry = self.logs.get(at).copied().unwrap_or_default();
        let offset = |file: usize| entry.offsets[file].max(0);
        Known {
            recovery_point: offset(RECOVERY_POINT),
            log_start_offset: offset(LOG_START),
            high_watermark: offset(HIGH_WATERMARK),
            used: entry.used != Use::None,
        }
    }

    pub(super) fn opened(&mut self, at: &TopicPartition) {
        self.logs.entry(at.clone()).or_default().used = Use::Unclosed;
    }

    /// Sets a log's offsets for the next checkpoint.
    pub(super) fn note(&mut self, at: &TopicPartition, offsets: LogOffsets) {
        let new = [
            (RECOVERY_POINT, offsets.recovery_point),
            (HIGH_WATERMARK, offsets.high_watermark),
            (LOG_START, offsets.log_start_offset.unwrap_or(NONE_OFFSET)),
        ];
        // Most logs are idle: one lookup shows that their offsets are unchanged.
        let is_same =
            |entry: &Entry| new.iter().all(|(file, offset)| entry.offsets[*file] == *offset);
        if !self.logs.get(at).is_some_and(is_same) {
            new.into_iter().for_each(|(file, offset)| self.set(at, file, offset));
        }
    }

    /// Whether the checkpoint file `name` may have a higher offset for the log than the log itself.
    pub(super) fn overstates(&self, name: &str, at: &TopicPartition) -> bool {
        let file = FILES.iter().position(|one| *one == name);
        file.is_some_and(|file| self.lowered[file].contains(at)) || self.lowering.contains(at)
    }

    pub(super) fn closed(&mut self, at: &TopicPartition) {
        if let Some(entry) = self.logs.get_mut(at).filter(|entry| entry.used == Use::Unclosed) {
            entry.used = Use::Closed;
        }
    }

    /// Removes a log.
    pub(super) fn forget(&mut self, at: &TopicPartition) {
        let Some(entry) = self.logs.remove(at) else { return };
        for (file, offset) in entry.offsets.into_iter().enumerate() {
            self.same[file] &= offset == NONE_OFFSET;
            if !self.same[file] {
                self.gone[file].insert(at.clone());
            }
        }
    }

    /// The last high watermark of a log.
    pub(super) fn high_watermark(&self, at: &TopicPartition) -> Option<Offset> {
        self.logs.get(at).map(|entry| entry.offsets[HIGH_WATERMARK]).filter(|offset| *offset >= 0)
    }

    /// The end offset of a log that is not open, if it was closed cleanly and all its records were committed then.
    /// `was_clean`: the previous process closed all logs cleanly.
    pub(super) fn end_without_opening(
        &self,
        at: &TopicPartition,
        was_clean: bool,
    ) -> Option<Offset> {
        let entry = self.logs.get(at)?;
        let is_closed = entry.used == Use::Closed || (entry.used == Use::None && was_clean);
        let synced = entry.offsets[RECOVERY_POINT];
        let is_whole = is_closed && synced == entry.offsets[HIGH_WATERMARK];
        Some(synced).filter(|synced| is_whole && *synced >= 0)
    }

    /// Whether a file may still have the offsets of a deleted log of that name.
    pub(super) fn has_trace(&self, at: &TopicPartition) -> bool {
        self.leaving.contains(at) || self.gone.iter().any(|gone| gone.contains(at))
    }

    /// All records of a log below this offset are compacted, as far as is known.
    pub(super) fn cleaned(&self, at: &TopicPartition) -> Option<Offset> {
        self.logs.get(at).map(|entry| entry.offsets[CLEANED]).filter(|offset| *offset >= 0)
    }

    /// Records that the log is compacted below `offset`.
    pub(super) fn note_cleaned(&mut self, at: &TopicPartition, offset: Offset) {
        self.set(at, CLEANED, offset);
    }

    /// Records that the log is not compacted from `offset` on.
    pub(super) fn limit_cleaned(&mut self, at: &TopicPartition, offset: Offset) {
        if self.cleaned(at).is_some_and(|cleaned| cleaned > offset) {
            self.set(at, CLEANED, offset);
        }
    }

    fn set(&mut self, at: &TopicPartition, file: usize, offset: Offset) {
        if !self.logs.contains_key(at) {
            self.logs.insert(at.clone(), Entry::default());
        }
        let Some(entry) = self.logs.get_mut(at) else { return };
        let before = std::mem::replace(&mut entry.offsets[file], offset);
        self.same[file] &= before == offset;
        if offset < before {
            self.lowered[file].insert(at.clone());
        }
    }

    /// The text for a checkpoint file; none if the file is up to date. The caller writes one file at a time, and calls
    /// [`CheckpointedOffsets::written`] after each.
    pub(super) fn take_text(&mut self, name: &str) -> Option<String> {
        let file = FILES.iter().position(|one| *one == name)?;
        if std::mem::replace(&mut self.same[file], true) {
            return None;
        }
        self.leaving = std::mem::take(&mut self.gone[file]);
        self.lowering = std::mem::take(&mut self.lowered[file]);
        let offsets = self.logs.iter().map(|(at, entry)| (at, entry.offsets[file]));
        Some(checkpoint::text(offsets.filter(|(_, offset)| *offset >= 0)))
    }

    /// Ends the write that [`CheckpointedOffsets::take_text`] has begun. `is_done` is false if it has failed.
    pub(super) fn written(&mut self, name: &str, is_done: bool) {
        let mut left_out = std::mem::take(&mut self.leaving);
        let mut lowering = std::mem::take(&mut self.lowering);
        if let Some(file) = FILES.iter().position(|one| *one == name)
            && !is_done
        {
            self.same[file] = false;
            self.gone[file].append(&mut left_out);
            self.lowered[file].append(&mut lowering);
        }
    }

    /// Whether all files have the present offsets.
    pub(super) fn is_written(&self) -> bool {
        self.same.iter().all(|same| *same)
    }

    /// The number of logs that were opened and not closed, and one of them.
    pub(super) fn unclosed(&self) -> Option<(usize, &TopicPartition)> {
        let is_unclosed = |(_, entry): &(&TopicPartition, &Entry)| entry.used == Use::Unclosed;
        let mut unclosed = self.logs.iter().filter(is_unclosed).map(|(at, _)| at);
        let first = unclosed.next()?;
        Some((1 + unclosed.count(), first))
    }

    /// The logs that this process has opened.
    pub(super) fn used(&self) -> BTreeSet<TopicPartition> {
        let used = self.logs.iter().filter(|(_, entry)| entry.used != Use::None);
        used.map(|(at, _)| at.clone()).collect()
    }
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
        let known = checkpointed.known(&at(0));
        assert_eq!((known.recovery_point, known.log_start_offset), (5, 2));
        assert_eq!((known.high_watermark, known.used), (0, false), "the file is damaged");
        assert_eq!((checkpointed.cleaned(&at(0)), checkpointed.cleaned(&at(3))), (None, Some(9)));
        assert_eq!(checkpointed.known(&at(3)).recovery_point, 0);
        assert_eq!(checkpointed.known(&at(4)).log_start_offset, 0, "it has no directory");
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
        assert!(checkpointed.known(&at(1)).used && !checkpointed.known(&at(7)).used);
        checkpointed.forget(&at(2));
        assert_eq!((checkpointed.unclosed(), checkpointed.used()), (None, [at(1)].into()));
    }
}
