//! Checks the disks of the log directories, including that of the metadata log.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;

use super::machine::growth::Growth;
use crate::parts::NodeParts;
use vltava_protocol::problems::{Code, Problem};
use vltava_runtime::device::Health;
use vltava_runtime::together::together;

/// The longest wait for a disk to be measured. After it, the earlier findings stay.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(500);

/// What earlier checks have found, in the order of the log directories.
pub(super) struct Disks(Vec<Disk>);

#[derive(Default)]
struct Disk {
    growth: Growth,
    is_full: bool,
    /// Warnings that the disk is running out of space or inodes.
    warnings: Vec<Problem>,
}

impl Disks {
    pub(super) fn new(parts: &NodeParts) -> Self {
        Self(parts.logs.dirs().iter().map(|_| Disk::default()).collect())
    }

    /// Checks all disks side by side. Returns the present problems, and warnings of coming ones.
    pub(super) async fn check(&mut self, parts: &NodeParts) -> (Vec<Problem>, Vec<Problem>) {
        let checks = self.0.iter_mut().enumerate().map(|(index, disk)| disk.check(parts, index));
        let present = together(checks).await.into_iter().flatten().collect();
        let warnings = self.0.iter().flat_map(|disk| &disk.warnings).cloned().collect();
        (present, warnings)
    }
}

impl Disk {
    /// Checks the log directory at `dir_index`, and updates its warnings.
    ///
    /// Returns a problem if the disk has failed, hangs or is full. A disk that is only running out
    /// of space or inodes is no such problem, and gets an entry in `self.warnings` instead.
    async fn check(&mut self, parts: &NodeParts, dir_index: usize) -> Option<Problem> {
        let dir = &parts.logs.dirs()[dir_index];
        let path = dir.path().display().to_string();
        if dir.is_offline() {
            self.warnings.clear();
            return Some(Problem::has_failed(&path));
        }
        if dir.device().health() != Health::Healthy {
            return Some(Problem::hangs(&path));
        }

        let logs = parts.logs.clone();
        let measure = move || {
            let dir = &logs.dirs()[dir_index];
            // The node keeps a reserve file, and releases it when the disk is full, so that topics
            // can still be deleted. `is_full` only knows of the node's own failed writes.
            // `check_whether_full` would also notice that others have filled the disk, but it
            // would release the reserve, and they would use that space up too.
            (dir.room().is_full(), logs.files().volume(dir.path()), check_inodes(dir.path()))
        };
        // A simulated node measures no disk. If the measuring fails, the last results stay.
        if super::is_real(parts)
            && let Ok(Ok((is_full, Some(volume), inode_warning))) =
                timeout(MEASURE_TIMEOUT, dir.device().run(measure)).await
        {
            self.is_full = is_full || volume.free == 0;
            let space_warning = self.growth.step(volume, parts.clock.monotonic()).map(|state| {
                Code::DiskFills.problem(format!(
                    "the disk of {path} is running out of room: {state} (docs/run/conditions.md)"
                ))
            });
            self.warnings = space_warning.into_iter().chain(inode_warning).collect();
        }

        // `was_full` does not wait for the disk, and is known even if the measuring has failed.
        let has_no_room = self.is_full || dir.room().was_full();
        has_no_room.then(|| Problem::no_room(&path))
    }
}

/// Returns a warning if less than 5 % of the inodes of the file system at `path` are free.
fn check_inodes(path: &Path) -> Option<Problem> {
    let disk = rustix::fs::statvfs(path).ok()?;
    if disk.f_ffree >= disk.f_files / 20 {
        return None;
    }
    Some(Code::DiskFills.problem(format!(
        "the disk of {} is running out of inodes: it has room for {} more files (docs/run/conditions.md)",
        path.display(),
        disk.f_ffree
    )))
}
