//! `.sync-failed`: tells the next process that a sync has failed in a log directory.
//!
//! After a failed sync the page cache may have records that the disk lacks, and it outlives the process. A process
//! that finds this file writes the unsynced records of each log again (`rewrite`). The file itself is never synced: a
//! power failure that loses it empties the page cache too.

use std::path::Path;

use crate::files::{Files, remove_if_there};

const FILE: &str = ".sync-failed";

/// Records a failed sync in the log directory `dir`. If even this write fails, the file system must be remounted before
/// it is used again, which empties its page cache.
pub(super) fn note(files: &dyn Files, dir: &Path) {
    if let Err(error) = files.create(&dir.join(FILE)) {
        tracing::debug!(path = %dir.display(), %error, "cannot write the marker file for a failed sync");
    }
}

/// Whether a sync has failed since the last clean stop.
pub(super) fn is_noted(files: &dyn Files, dir: &Path) -> bool {
    files.len(&dir.join(FILE)).is_ok()
}

/// Removes the marker file after a clean stop, which has synced every log.
pub(super) fn clear(files: &dyn Files, dir: &Path) -> std::io::Result<()> {
    remove_if_there(files, &dir.join(FILE))
}
