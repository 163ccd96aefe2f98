//! The name under which clients know a log directory. It never looks at a disk, so links stay as they are.

use std::path::{Path, PathBuf};

/// The path from the root, without needless slashes and dots.
pub fn absolute(path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    std::path::absolute(path).as_deref().unwrap_or(path).components().collect()
}

/// Whether two paths name the same directory, of which one may be from `log.dirs` and one from DescribeLogDirs.
pub fn is_same(one: impl AsRef<Path>, other: impl AsRef<Path>) -> bool {
    absolute(one) == absolute(other)
}
