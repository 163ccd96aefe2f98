//! Looks at the disks of the log directories, that of the metadata included.

use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;

use super::machine::growth::Growth;
use crate::parts::NodeParts;
use vltava_protocol::problems::{Code, Problem};
use vltava_runtime::device::Health;
use vltava_runtime::together::together;

/// The longest wait for a disk. After it, the earlier findings stay.
const LOOK_MAX: Duration = Duration::from_millis(500);

/// What is known of each log directory.
pub(super) struct Disks(Vec<Disk>);

#[derive(Default)]
struct Disk {
    growth: Growth,
    is_full: bool,
    ahead: Vec<Problem>,
}

impl Disks {
    pub(super) fn new(parts: &NodeParts) -> Self {
        Self(parts.logs.dirs().iter().map(|_| Disk::default()).collect())
    }

    /// What is wrong now, and what lies ahead.
    pub(super) async fn look(&mut self, parts: &NodeParts) -> (Vec<Problem>, Vec<Problem>) {
        let looks = self.0.iter_mut().enumerate().map(|(at, disk)| disk.look(parts, at));
        let present = together(looks).await.into_iter().flatten().collect();
        (present, self.0.iter().flat_map(|disk| &disk.ahead).cloned().collect())
    }
}

impl Disk {
    async fn look(&mut self, parts: &NodeParts, at: usize) -> Option<Problem> {
        let dir = &parts.logs.dirs()[at];
        let path = dir.path().display().to_string();
        if dir.is_offline() {
            self.ahead.clear();
            return Some(Problem::has_failed(&path));
        }
        if dir.device().health() != Health::Healthy {
            return Some(Problem::hangs(&path));
        }
        let logs = parts.logs.clone();
        let measure = move || {
            let dir = &logs.dirs()[at];
            // Not `look_whether_full`: it would give the reserve away to whoever is filling the disk.
            (dir.room().is_full(), logs.files().volume(dir.path()), of_inodes(dir.path()))
        };
        if super::is_real(parts)
            && let Ok(Ok((is_full, Some(volume), inodes))) =
                timeout(LOOK_MAX, dir.device().run(measure)).await
        {
            self.is_full = is_full || volume.free == 0;
            let state = self.growth.step(volume, parts.clock.monotonic());
            let bytes = state.map(|state| {
                Code::DiskFills.problem(format!(
                    "the disk of {path} is running out of room: {state} (docs/conditions.md)"
                ))
            });
            self.ahead = bytes.into_iter().chain(inodes).collect();
        }
        (self.is_full || dir.room().was_full()).then(|| Problem::no_room(&path))
    }
}

fn of_inodes(path: &Path) -> Option<Problem> {
    let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_ffree < disk.f_files / 20)?;
    Some(Code::DiskFills.problem(format!(
        "the disk of {} is running out of inodes: it has room for {} more files (docs/conditions.md)",
        path.display(),
        disk.f_ffree
    )))
}
