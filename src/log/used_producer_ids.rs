//! `.producer-ids`: the lowest producer id that the cluster had not handed out, as far as this node has seen.
//!
//! The metadata has the same number, but may be put back from an old copy. A new producer would then get the id of one
//! that the logs know, and its first batches would pass for repetitions.

use std::path::PathBuf;

use crate::files::{Durability, replace, spare_unreadable};
use crate::manager::LogManager;

/// The name of the file, in each log directory.
pub const FILE: &str = ".producer-ids";

/// Each recovery of the controllers begins at a multiple of this that is its own.
const RECOVERY_IDS: i64 = 1_000_000_000;

/// Whether two ids come from different recoveries. Then the lower one is no sign of old metadata: a node may have been
/// in a quorum that the operator has given up.
pub const fn are_of_different_recoveries(one: i64, other: i64) -> bool {
    one >= RECOVERY_IDS && other >= RECOVERY_IDS && one / RECOVERY_IDS != other / RECOVERY_IDS
}

fn decode(bytes: &[u8]) -> Option<i64> {
    std::str::from_utf8(bytes).ok()?.trim().parse().ok()
}

impl LogManager {
    /// The highest number in the files, and the file that has it. A damaged file counts as missing. Reads the disks.
    pub fn used_producer_ids(&self) -> Option<(i64, PathBuf)> {
        (0..self.dirs().len()).filter_map(|log_dir| self.used_producer_ids_in(log_dir)).max()
    }

    fn used_producer_ids_in(&self, log_dir: usize) -> Option<(i64, PathBuf)> {
        let dir = &self.dirs()[log_dir];
        let is_usable = !dir.is_offline() && !dir.device().is_stuck();
        let path = is_usable.then(|| dir.path().join(FILE))?;
        Some((decode(&self.files().read(&path).ok()?)?, path))
    }

    /// Raises the number in the file of a log directory. Waits for the disk.
    pub fn note_used_producer_ids(&self, log_dir: usize, next: i64) {
        let dir = &self.dirs()[log_dir];
        let _writing = dir.writing.lock();
        let is_outdated = |known| known < next || are_of_different_recoveries(known, next);
        if self.used_producer_ids_in(log_dir).is_none_or(|(known, _)| is_outdated(known)) {
            let path = dir.path().join(FILE);
            let text = format!("{next}\n");
            let files = &**self.files();
            let unreadable = files.read(&path).ok().filter(|bytes| decode(bytes).is_none());
            let spared = unreadable.map_or(Ok(()), |bytes| spare_unreadable(files, &path, &bytes));
            let write = |()| replace(files, &path, text.as_bytes(), Durability::All);
            if let Err(error) = spared.and_then(write) {
                tracing::warn!(path = %path.display(), %error, "cannot store the producer ids in use");
            }
        }
    }
}
