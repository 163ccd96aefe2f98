//! The first offset of each leader epoch (KIP-101, KIP-279), kept in `leader-epoch-checkpoint`.
//!
//! Leader epochs and offsets both grow from entry to entry. Only [`read`] and [`write()`] do I/O.
//!
//! ```text
//! 0                  version
//! 2                  count
//! 0 0                epoch, its first offset
//! 3 4711             epochs 1 and 2 wrote nothing, and have no line
//! ```
//!
//! Followers and consumers ask one question (OffsetForLeaderEpoch): where does the last epoch that they have read end,
//! in the log of the present leader? If that is before their position, they have read records that were lost. A
//! follower then cuts its log, and a consumer reports the truncation.

use std::io;
use std::path::Path;

use crate::checkpoint;
use crate::files::{self, Durability, Files, replace};
use crate::names::LEADER_EPOCHS;
use vltava_protocol::error::Error;
use vltava_protocol::types::{LeaderEpoch, Offset};

/// The start of a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEntry {
    pub epoch: LeaderEpoch,
    /// The first offset of the epoch.
    pub start_offset: Offset,
}

/// The leader epochs of all records of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(alias = "LeaderEpochFileCache")]
pub struct Epochs {
    entries: Vec<EpochEntry>,
}

impl Epochs {
    /// The entries, oldest first.
    pub fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// The newest entry.
    pub(crate) fn latest(&self) -> Option<EpochEntry> {
        self.entries.last().copied()
    }

    /// The oldest entry.
    pub fn earliest(&self) -> Option<EpochEntry> {
        self.entries.first().copied()
    }

    /// The newest entry below `epoch`.
    #[cfg(test)]
    pub(crate) fn before(&self, epoch: LeaderEpoch) -> Option<EpochEntry> {
        self.entries.iter().rev().find(|entry| entry.epoch < epoch).copied()
    }

    /// Adds `epoch`, which begins at `start_offset`, and removes entries that contradict it.
    /// Returns whether anything changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> bool {
        if epoch < 0 || start_offset < 0 {
            return false;
        }
        if self
            .latest()
            .is_some_and(|latest| latest.epoch == epoch && latest.start_offset <= start_offset)
        {
            return false;
        }

        // The removed entries are of leaders whose records are not in this log any more (KIP-101).
        while self
            .latest()
            .is_some_and(|latest| latest.epoch >= epoch || latest.start_offset >= start_offset)
        {
            self.entries.pop();
        }
        self.entries.push(EpochEntry { epoch, start_offset });
        self.assert_invariants();
        true
    }

    /// Adds the epoch of a batch that a check has found at `base_offset`, if it is a new one.
    pub(super) fn note_batch(&mut self, epoch: LeaderEpoch, base_offset: Offset) {
        // Drop a stale later epoch at this offset: it was truncated, but a power loss restored the old file.
        self.entries.pop_if(|latest| latest.start_offset == base_offset && latest.epoch > epoch);
        if self.latest().is_none_or(|latest| latest.epoch < epoch) {
            self.assign(epoch, base_offset);
        }
    }

    /// Removes epochs that begin at `end_offset` or later. Says whether anything changed.
    pub(crate) fn truncate_from_end(&mut self, end_offset: Offset) -> bool {
        let kept = self.entries.partition_point(|entry| entry.start_offset < end_offset);
        let changed = kept < self.entries.len();
        self.entries.truncate(kept);
        changed
    }

    /// Moves the start to `start_offset`: older epochs are removed, and the epoch of that offset begins there. Says
    /// whether anything changed.
    pub(crate) fn truncate_from_start(&mut self, start_offset: Offset) -> bool {
        let after = self.entries.partition_point(|entry| entry.start_offset <= start_offset);
        let Some(containing) = after.checked_sub(1) else { return false };
        let changed = containing > 0 || self.entries[containing].start_offset != start_offset;
        self.entries.drain(..containing);
        self.entries[0].start_offset = start_offset;
        self.assert_invariants();
        changed
    }

    /// Checks that epochs and offsets both grow, which every binary search here relies on.
    fn assert_invariants(&self) {
        debug_assert!(
            self.entries.windows(2).all(|pair| {
                pair[0].epoch < pair[1].epoch && pair[0].start_offset < pair[1].start_offset
            }),
            "leader epochs are out of order: {:?}",
            self.entries
        );
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }

    /// Answers OffsetForLeaderEpoch: returns the largest known epoch that is not above `epoch`, and
    /// the offset after its last record.
    ///
    /// `None` if `epoch` is negative or newer than all known epochs. An epoch that is older than
    /// all known epochs ends where the first of them begins.
    pub fn end_offset_for(
        &self,
        epoch: LeaderEpoch,
        log_end_offset: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        if epoch < 0 {
            return None;
        }
        if self.latest()?.epoch == epoch {
            return Some((epoch, log_end_offset));
        }

        let above = self.entries.partition_point(|entry| entry.epoch <= epoch);
        let end = self.entries.get(above)?.start_offset;
        let floor_epoch = above.checked_sub(1).map_or(epoch, |below| self.entries[below].epoch);
        Some((floor_epoch, end))
    }

    /// The epoch of the leader that wrote the record at `offset`.
    pub fn epoch_for_offset(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|entry| entry.start_offset <= offset);
        Some(self.entries[after.checked_sub(1)?].epoch)
    }
}

/// Reads the epochs of the directory `dir`. A missing file has none.
pub(crate) fn read(files: &dyn Files, dir: &Path) -> Result<Epochs, Error> {
    let path = dir.join(LEADER_EPOCHS);
    let bytes = match files.read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Epochs::default()),
        Err(error) => return Err(Error::io(path.display())(error)),
    };
    decode(&bytes).map_err(|what| Error::Corrupt(format!("{}: {what}", path.display())))
}

/// The epochs in the content of a file. Error: a description of the damage.
pub fn decode(bytes: &[u8]) -> Result<Epochs, String> {
    // The file is not synced, and a number that a power loss has cut short still parses. So the
    // final newline is required.
    if !bytes.ends_with(b"\n") {
        return Err("it is cut short".to_owned());
    }

    let entries = checkpoint::decode(bytes, |words| match words {
        [epoch, start] => {
            Some(EpochEntry { epoch: epoch.parse().ok()?, start_offset: start.parse().ok()? })
        }
        _ => None,
    })?;
    let mut epochs = Epochs::default();
    for entry in entries {
        epochs.assign(entry.epoch, entry.start_offset);
    }
    Ok(epochs)
}

/// Writes the epochs into the directory `dir`, without a sync: a damaged file is rebuilt from the batches, and from a
/// remote segment if the log has any.
pub(crate) fn write(files: &dyn Files, dir: &Path, epochs: &Epochs) -> Result<(), Error> {
    let path = dir.join(LEADER_EPOCHS);
    replace(files, &path, encode(epochs).as_bytes(), Durability::None)
        .map_err(Error::io(path.display()))
}

/// Writes the epochs into a new directory that has no readers yet.
pub(crate) fn write_new(files: &dyn Files, dir: &Path, epochs: &Epochs) -> Result<(), Error> {
    let path = dir.join(LEADER_EPOCHS);
    files::write_new(files, &path, encode(epochs).as_bytes(), Durability::None)
        .map_err(Error::io(path.display()))
}

/// The content of `leader-epoch-checkpoint` for these epochs.
pub(super) fn encode(epochs: &Epochs) -> String {
    let lines = epochs.entries.iter();
    checkpoint::encode(lines.map(|entry| format!("{} {}", entry.epoch, entry.start_offset)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::memory::MemoryFiles;

    fn epochs(entries: &[(LeaderEpoch, Offset)]) -> Epochs {
        let mut epochs = Epochs::default();
        entries.iter().for_each(|(epoch, start)| assert!(epochs.assign(*epoch, *start)));
        epochs
    }

    #[test]
    fn assignments_stay_in_order() {
        let mut list = epochs(&[(1, 0), (3, 10), (5, 20)]);
        assert!(!list.assign(5, 25));
        assert!(!list.assign(-1, 30));
        assert!(list.assign(6, 15));
        assert_eq!(list, epochs(&[(1, 0), (3, 10), (6, 15)]));
        assert!(list.assign(2, 30));
        assert_eq!(list, epochs(&[(1, 0), (2, 30)]));
        assert!(list.assign(2, 3));
        assert_eq!(list, epochs(&[(1, 0), (2, 3)]));
    }

    #[test]
    fn epoch_end_offsets_and_epochs_of_offsets_are_found() {
        let list = epochs(&[(1, 5), (3, 10), (5, 20)]);
        assert_eq!(list.end_offset_for(5, 42), Some((5, 42)));
        assert_eq!(list.end_offset_for(4, 42), Some((3, 20)));
        assert_eq!(list.end_offset_for(3, 42), Some((3, 20)));
        assert_eq!(list.end_offset_for(0, 42), Some((0, 5)));
        assert_eq!(list.end_offset_for(6, 42), None);
        assert_eq!(list.end_offset_for(-1, 42), None);
        assert_eq!(Epochs::default().end_offset_for(0, 0), None);
        assert_eq!(list.epoch_for_offset(4), None);
        assert_eq!(list.epoch_for_offset(10), Some(3));
        assert_eq!(list.epoch_for_offset(1_000), Some(5));
        assert_eq!(list.before(5).map(|entry| entry.epoch), Some(3));
    }

    #[test]
    fn a_file_that_was_cut_anywhere_is_damaged() {
        let files = MemoryFiles::new();
        let dir = Path::new("/d");
        files.create_dir(dir).unwrap();
        let list = epochs(&[(1, 0), (3, 4711)]);
        write(&files, dir, &list).unwrap();
        assert_eq!(read(&files, dir).unwrap(), list);
        let file = files.open(&dir.join(LEADER_EPOCHS)).unwrap();
        for len in (0..file.len().unwrap()).rev() {
            file.truncate(len).unwrap();
            assert!(matches!(read(&files, dir), Err(Error::Corrupt(_))), "{len} bytes");
        }
    }

    #[test]
    fn both_ends_can_be_cut() {
        let mut list = epochs(&[(1, 5), (3, 10), (5, 20)]);
        assert!(!list.truncate_from_end(21));
        assert!(list.truncate_from_end(20));
        assert!(!list.truncate_from_start(4));
        assert!(list.truncate_from_start(12));
        assert_eq!(list, epochs(&[(3, 12)]));
        assert!(!list.truncate_from_start(12));
    }

    #[test]
    fn the_file_has_kafkas_format() {
        let files = MemoryFiles::new();
        let dir = Path::new("/d");
        files.create_dir(dir).unwrap();
        assert_eq!(read(&files, dir).unwrap(), Epochs::default());
        let list = epochs(&[(1, 0), (2, 202)]);
        write(&files, dir, &list).unwrap();
        assert_eq!(files.read(&dir.join(LEADER_EPOCHS)).unwrap(), b"0\n2\n1 0\n2 202\n");
        assert_eq!(read(&files, dir).unwrap(), list);
    }
}
