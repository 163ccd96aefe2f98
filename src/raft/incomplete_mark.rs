//! The empty file `quorum-incomplete` in the directory of the metadata log. It says that the log was
//! empty or had lost records, and has not caught up since. A restart therefore does not lift the
//! restriction of the node's vote (`machine::incomplete`). Kafka and earlier releases ignore it.

use std::io;
use std::path::Path;

use vltava_log::files::{Files, remove_if_there};

const FILE: &str = "quorum-incomplete";

/// Whether the log in `dir` has the mark.
pub(crate) fn is_set(files: &dyn Files, dir: &Path) -> io::Result<bool> {
    match files.len(&dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}

/// Marks the log in `dir` durably.
pub(crate) fn set(files: &dyn Files, dir: &Path) -> io::Result<()> {
    if !is_set(files, dir)? {
        files.create(&dir.join(FILE))?;
    }
    files.fsync_dir(dir)
}

/// Removes the mark of the log in `dir` durably.
pub(crate) fn clear(files: &dyn Files, dir: &Path) -> io::Result<()> {
    remove_if_there(files, &dir.join(FILE))?;
    files.fsync_dir(dir)
}
