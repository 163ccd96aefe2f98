//! Lets tools find the node of `vltava dev` without an option.
//!
//! The node writes a profile, and holds a lock on it for as long as it runs. Without the lock the file is ignored: the
//! port may belong to something else by then, such as a tunnel to another cluster.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use super::file;

/// The beginning of the comment with the address for `vltava status`.
const STATUS: &str = "# status: ";

fn path() -> Option<PathBuf> {
    Some(file::folder().ok()?.with_file_name("dev.properties"))
}

/// Offers the node with these client properties until the process ends. False if another one is on offer, or the file
/// cannot be written. `status` is the monitoring address of a single node.
pub fn offer(properties: &str, status: Option<&str>) -> bool {
    let write = || {
        let path = path()?;
        std::fs::create_dir_all(path.parent()?).ok()?;
        let mut options = OpenOptions::new();
        let mut file = options.append(true).create(true).mode(0o600).open(path).ok()?;
        file.try_lock().ok()?;
        file.set_len(0).ok()?;
        let status = status.map(|it| format!("{STATUS}{it}\n")).unwrap_or_default();
        file.write_all(format!("{status}{properties}").as_bytes()).ok()?;
        std::mem::forget(file);
        Some(())
    };
    write().is_some()
}

/// The profile of the node on offer.
pub(super) fn running() -> Option<PathBuf> {
    // The results of unit tests must not depend on what their user runs beside them.
    let path = path().filter(|_| !cfg!(test))?;
    let locked = File::open(&path).ok()?.try_lock_shared();
    matches!(locked, Err(TryLockError::WouldBlock)).then_some(path)
}

/// Whether a node is on offer, with its monitoring address if it is a single one.
pub fn offered() -> Option<Option<String>> {
    let text = std::fs::read_to_string(running()?).ok()?;
    Some(text.lines().find_map(|line| line.strip_prefix(STATUS)).map(str::to_owned))
}
