//! `.directory-ids`: on a node with several log directories, each directory has this file with the
//! ids of all of them, one id on a line.
//!
//! A disk that is dead at the start does not show its id. The other disks do, so a later start can tell whether that
//! disk is back or has been replaced.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use crate::files::{Durability, Files, replace};
use vltava_protocol::types::Uuid;

const FILE: &str = ".directory-ids";

/// The ids in the file of `dir`; none if it is missing or damaged.
pub(super) fn read(files: &dyn Files, dir: &Path) -> io::Result<BTreeSet<Uuid>> {
    let bytes = match files.read(&dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        read => read?,
    };
    let ids: Result<_, _> = String::from_utf8_lossy(&bytes).lines().map(str::parse).collect();
    Ok(ids.unwrap_or_default())
}

/// Replaces the file of `dir` durably.
pub(super) fn write(files: &dyn Files, dir: &Path, ids: &BTreeSet<Uuid>) -> io::Result<()> {
    let text: String = ids.iter().map(|id| format!("{id}\n")).collect();
    replace(files, &dir.join(FILE), text.as_bytes(), Durability::All)
}
