//! Repairs the files of the quorum before they are opened: the latest snapshot from its backup, and the log from its
//! intact batches.

use std::path::Path;
use std::sync::Arc;

use crate::actor::QuorumActor;
use crate::machine::history::History;
use crate::machine::shape::OffsetAndEpoch;
use crate::{log_repair, snapshot_backup};
use vltava_log::files::Files;
use vltava_metadata::store::SnapshotBackup;
use vltava_protocol::error::Error;
use vltava_protocol::types::METADATA_TOPIC;

impl QuorumActor {
    /// Repairs the snapshot and the log if they are damaged. Returns the end of the committed
    /// records that the log has lost by damage since the process began; offset 0 if there are none.
    pub(super) fn repair_files(&self) -> Result<OffsetAndEpoch, Error> {
        let spec = &self.spec;
        let dir = spec.log_dir.join(format!("{METADATA_TOPIC}-0"));
        if let Some(backup) = &spec.backup {
            repair_snapshot(&spec.files, &dir, backup)?;
        }

        let fixed = spec.fixed_voters.clone().unwrap_or_default();
        let is_sole_voter = |history: History| history.with_fixed(fixed).voters().is_only(spec.me);
        let newly_lost = log_repair::repair(&*spec.files, &dir, is_sole_voter)?;

        let mut lost = self.quorum.0.lost.lock();
        *lost = (*lost).max(newly_lost.unwrap_or_default());
        Ok(*lost)
    }
}

/// Repairs the latest snapshot, and renews the backup in the background.
fn repair_snapshot(
    files: &Arc<dyn Files>,
    dir: &Path,
    backup: &SnapshotBackup,
) -> Result<(), Error> {
    let Some(id) = snapshot_backup::repair(&**files, dir, backup)? else { return Ok(()) };
    let files = Arc::clone(files);
    let dir = dir.to_owned();
    let backup = backup.clone();
    drop(vltava_runtime::blocking::spawn_blocking(move || {
        snapshot_backup::refresh(&*files, &dir, id, &backup);
    }));
    Ok(())
}
