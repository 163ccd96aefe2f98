//! `.producer-ids`: the lowest producer id that the cluster had not handed out, as far as this node has seen.
//!
//! The metadata has the same number, but may be put back from an old copy. A new producer would then get the id of one
//! that the logs know, and its first batches would pass for repetitions.

use std::io;
use std::path::{Path, PathBuf};

use crate::files::{Durability, Files, replace, spare_unreadable};
use crate::manager::LogManager;

/// The name of the file, in each log directory.
pub const FILE: &str = ".producer-ids";

/// After each recovery of the controllers, producer ids begin at another multiple of this number.
const RECOVERY_IDS: i64 = 1_000_000_000;

/// Whether two ids come from different recoveries. Then the lower one is no sign of old metadata: a node may have been
/// in a quorum that the operator has given up.
pub const fn are_of_different_recoveries(first: i64, second: i64) -> bool {
    first >= RECOVERY_IDS && second >= RECOVERY_IDS && first / RECOVERY_IDS != second / RECOVERY_IDS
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
        if dir.is_offline() || dir.device().is_stuck() {
            return None;
        }

        let path = dir.path().join(FILE);
        let bytes = self.files().read(&path).ok()?;
        Some((decode(&bytes)?, path))
    }

    /// Raises the number in the file of a log directory to `next`. A failure is only logged. Blocks
    /// on the disk.
    pub fn note_used_producer_ids(&self, log_dir: usize, next: i64) {
        let dir = &self.dirs()[log_dir];
        let _writing = dir.writing.lock();
        let is_outdated = self
            .used_producer_ids_in(log_dir)
            .is_none_or(|(stored, _)| stored < next || are_of_different_recoveries(stored, next));
        if !is_outdated {
            return;
        }

        let path = dir.path().join(FILE);
        if let Err(error) = write(&**self.files(), &path, next) {
            tracing::warn!(path = %path.display(), %error, "cannot store the producer ids in use");
        }
    }
}

/// Replaces the file durably. A copy of a file that this release cannot parse is kept.
fn write(files: &dyn Files, path: &Path, next: i64) -> io::Result<()> {
    if let Ok(bytes) = files.read(path)
        && decode(&bytes).is_none()
    {
        spare_unreadable(files, path, &bytes)?;
    }
    replace(files, path, format!("{next}\n").as_bytes(), Durability::All)
}
