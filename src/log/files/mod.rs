//! The file system as the log sees it: a trait with two implementations, the disk, and memory with faults for tests.
//!
//! Code that uses the trait does not know whether it runs on disk or in memory. Nothing here is Kafka-specific.
//!
//! # The promises of a disk that the log relies on
//!
//! * A write is in the page cache once the call returns. If the process dies, nothing is lost. If the machine dies,
//!   anything that was not synced may be lost, in any order, and torn anywhere.
//! * `fdatasync` makes content and size durable, but not the name of a new file: that takes [`Files::fsync_dir`].
//! * A rename is atomic: after a power loss the file has the old name or the new one.
//! * The names in a directory change in order, as with a journal: a power loss undoes the last unsynced changes.
//! * A failed sync may have dropped the data that it could not write, and the next sync may succeed all the same. So
//!   the data must be rewritten first (`log::rewrite`).

use std::fmt;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lending::Loan;
use vltava_protocol::types::Millis;

pub mod disk;
pub mod lending;
pub mod memory;
pub mod page_cache;
pub(crate) mod watched;
mod writeback;

/// An entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// The name within the directory.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
}

/// The size of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// The total size of the file system, in bytes.
    pub total: u64,
    /// The bytes that this process may still use.
    pub free: u64,
}

/// An open file. Reads and writes are at given positions, so many threads can share one handle.
pub trait File: Send + Sync + fmt::Debug {
    /// Reads into `buffer` from `position`; fewer bytes than asked only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// As [`File::read_at`], without waiting for the disk. Errors: `WouldBlock` if some of the bytes are not in the
    /// page cache; `Unsupported` if the file system cannot tell. On some kernels a short read is no proof of the file's
    /// end: `watched` checks that.
    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buffer, position)
    }

    /// See [`vltava_runtime::system::System::load`].
    fn load(&self, _position: u64, _end: u64) -> Option<bool> {
        None
    }

    /// Writes all of `bytes` at `position`.
    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.pwritev(&mut [IoSlice::new(bytes)], position)
    }

    /// Writes all of `slices`, one after the other, from `position` on. The slices are consumed.
    fn pwritev(&self, slices: &mut [IoSlice<'_>], position: u64) -> io::Result<()>;

    /// Makes content and size durable.
    fn fdatasync(&self) -> io::Result<()>;

    /// Reserves room for `len` bytes from `position` on without changing the size. It is no error if the file system
    /// cannot.
    fn allocate(&self, position: u64, len: u64) -> io::Result<()>;

    /// Cuts the file (or extends it with zeros) to `len` bytes, and gives back the room that is reserved after them.
    fn truncate(&self, len: u64) -> io::Result<()>;

    /// Like [`File::truncate`], for bytes that readers may have got. Sockets keep those that they have not sent yet.
    fn cut(&self, len: u64) -> io::Result<()> {
        self.truncate(len)
    }

    /// The size in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Whether the size is 0.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Whether the file has lost its last name, so that only open handles keep its room.
    fn is_removed(&self) -> bool {
        false
    }

    /// Whether the file is removed and its log directory is full. Whoever holds it should close it.
    /// Costs one atomic load while the directory has room.
    fn keeps_disk_full(&self) -> bool {
        false
    }

    /// The underlying OS file, for hints to the kernel; none for a file in memory.
    fn as_std(&self) -> Option<&std::fs::File> {
        None
    }

    /// Pins the cached pages of up to `len` bytes for a socket. None if they must be copied. Does
    /// not wait for the disk.
    fn lend(&self, _position: u64, _len: usize) -> Option<Loan> {
        None
    }
}

/// A file system.
pub trait Files: Send + Sync + fmt::Debug {
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;

    /// Opens a file for reading and writing after creating or emptying it.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;

    /// Renames a file or directory. An existing file of the new name is replaced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Creates a hard link. Not every file system supports that.
    fn link(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Creates a directory and its parents, unless they exist.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory and its content.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;

    /// The entries of a directory, in no particular order.
    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>>;

    /// Makes the names in a directory durable.
    fn fsync_dir(&self, dir: &Path) -> io::Result<()>;

    /// The size of a file in bytes.
    fn len(&self, path: &Path) -> io::Result<u64>;

    /// Frees the space preallocated after the end of a file. The file must not be written meanwhile.
    fn release_reserve(&self, path: &Path) -> io::Result<()>;

    /// The time of a file's last change.
    fn modified(&self, path: &Path) -> io::Result<Millis>;

    /// The time at which a file or directory was created, which a copy of it does not inherit. None
    /// if the file system does not tell.
    fn created(&self, _path: &Path) -> Option<Millis> {
        None
    }

    /// Sets the time of a file's last change: the result of a compaction is as old as its source.
    fn set_modified(&self, path: &Path, time: Millis) -> io::Result<()>;

    /// The file system with the directory `dir`; none if its size is unknown.
    fn volume(&self, dir: &Path) -> Option<Volume>;

    /// Denies other users access to a directory. A group with write access keeps it: containers share files that way.
    fn make_private(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    /// Whether this is the real file system, and not the in-memory one.
    fn is_disk(&self) -> bool {
        false
    }

    /// Takes the lock file `path` for this process, as long as the handle lives; none if another process holds it.
    fn lock(&self, path: &Path) -> io::Result<Option<Arc<dyn File>>>;

    /// Reads a whole (small) file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path)?;
        let len = usize::try_from(file.len()?).map_err(|_| io::ErrorKind::FileTooLarge)?;
        let mut bytes = vec![0; len];
        let read = file.read_at(&mut bytes, 0)?;
        bytes.truncate(read);
        Ok(bytes)
    }
}

/// Reads exactly `buffer.len()` bytes from `position`; `UnexpectedEof` if the file ends before that.
pub fn read_exact_at(file: &dyn File, buffer: &mut [u8], position: u64) -> io::Result<()> {
    if file.read_at(buffer, position)? == buffer.len() {
        Ok(())
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

/// How durable a replaced file is when the call returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Not durable: after a power loss the file may have any content. For files that can be rebuilt.
    None,
    /// The content is durable: after a power loss there is the old file or the new one, or none if there was none.
    Content,
    /// Content and name are durable: after a power loss there is the new file.
    All,
}

/// Replaces `path` atomically: a reader finds the old content or the new one, even after a crash.
pub fn replace(
    files: &dyn Files,
    path: &Path,
    bytes: &[u8],
    durability: Durability,
) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    write_new(files, &temporary, bytes, durability)?;
    files.rename(&temporary, path)?;
    match path.parent() {
        Some(dir) if durability == Durability::All => files.fsync_dir(dir),
        _ => Ok(()),
    }
}

/// Saves the `bytes` of a file that cannot be decoded as `NAME.unreadable`, before the node writes the file anew.
pub fn spare_unreadable(files: &dyn Files, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut copy = path.as_os_str().to_owned();
    copy.push(".unreadable");
    tracing::warn!(path = %path.display(), copy = %copy.display(), "a file is damaged or of a later release: the node keeps a copy, and goes on without it");
    replace(files, Path::new(&copy), bytes, Durability::All)
}

/// Writes a new file that has no readers yet: a crash may leave it torn. The caller syncs its name.
pub(crate) fn write_new(
    files: &dyn Files,
    path: &Path,
    bytes: &[u8],
    durability: Durability,
) -> io::Result<()> {
    let file = files.create(path)?;
    file.write_at(bytes, 0)?;
    if durability == Durability::None { Ok(()) } else { file.fdatasync() }
}

/// Removes a file. It is no error if there is none.
pub fn remove_if_there(files: &dyn Files, path: &Path) -> io::Result<()> {
    match files.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
