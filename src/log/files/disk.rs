//! The disk, through rustix. The page cache is the only buffer.
//!
//! Files are not mapped into memory, so an error of the disk is the error of a call and not a signal.

use std::fs;
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::UNIX_EPOCH;

use parking_lot::RwLockWriteGuard;
use rustix::fs::FlockOperation;
use rustix::io::Errno;

use super::lending::{Lender, Loan};
use super::{Entry, File, Files, Volume};
use crate::names;
use vltava_protocol::types::Millis;
use vltava_runtime::blocking::DropAside;
use vltava_runtime::system::system;

/// The most slices that one call of `pwritev` takes (`IOV_MAX`).
const SLICES_MAX: usize = 1_024;

/// A file may occupy this many bytes more than its length without counting as preallocated: the rest of its last block,
/// and its extent metadata.
const OVERHEAD: u64 = 64 << 10;

/// Whether the files of this process are removed when it has ended.
static IS_TEMPORARY: AtomicBool = AtomicBool::new(false);

pub(super) fn is_temporary() -> bool {
    IS_TEMPORARY.load(Ordering::Relaxed)
}

/// The real file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct Disk;

impl Disk {
    /// Makes this process skip syncs, and reserve no space. Only for `vltava dev --test`: its files must survive a
    /// killed process, which the page cache sees to, but not a power failure.
    pub fn treat_as_temporary() {
        IS_TEMPORARY.store(true, Ordering::Relaxed);
    }

    /// Opens a file for reading alone, which needs no right to write it.
    pub fn open_to_read(path: &Path) -> io::Result<Arc<dyn File>> {
        fs::File::open(path).and_then(|file| opened(file, path))
    }
}

/// A file on the disk.
#[derive(Debug)]
struct DiskFile {
    file: DropAside<fs::File>,
    /// Present if the file may lend its pages to sockets.
    lender: Option<Arc<Lender>>,
}

impl DiskFile {
    /// Keeps pages from being lent until the result is dropped.
    fn begin_change(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        self.lender.as_deref().map(Lender::begin_change)
    }
}

/// Wraps a file that was just opened. Only the pages of a file with records may be lent to sockets.
fn opened(file: fs::File, path: &Path) -> io::Result<Arc<dyn File>> {
    system().keep_access_time(&file);
    let has_records =
        path.file_name().is_some_and(|name| name.to_string_lossy().contains(names::LOG));
    let lender = if has_records { Lender::for_file(&file)? } else { None };
    Ok(Arc::new(DiskFile { file: DropAside::new(file), lender }))
}

/// Reads until `buffer` is full or the file ends.
fn fill(
    buffer: &mut [u8],
    position: u64,
    read_at: impl Fn(&mut [u8], u64) -> io::Result<usize>,
) -> io::Result<usize> {
    let mut read = 0;
    while read < buffer.len() {
        match read_at(&mut buffer[read..], position + read as u64) {
            Ok(0) => break,
            Ok(more) => read += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}

impl File for DiskFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        fill(buffer, position, |rest, position| self.file.read_at(rest, position))
    }

    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        fill(buffer, position, |rest, position| system().read_cached(&self.file, rest, position))
    }

    fn load(&self, position: u64, end: u64) -> Option<bool> {
        // Loading needs the same system calls as lending.
        self.lender.as_ref()?;
        system().load(&self.file, position, end)
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let _changing = self.begin_change();
        self.file.write_all_at(bytes, position)
    }

    fn pwritev(&self, mut slices: &mut [IoSlice<'_>], mut position: u64) -> io::Result<()> {
        let _changing = self.begin_change();
        // Skip leading empty slices: a write of nothing would look like a failure.
        IoSlice::advance_slices(&mut slices, 0);
        while !slices.is_empty() {
            let limited = &slices[..slices.len().min(SLICES_MAX)];
            match rustix::io::pwritev(&*self.file, limited, position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    position += written as u64;
                    IoSlice::advance_slices(&mut slices, written);
                }
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn fdatasync(&self) -> io::Result<()> {
        if is_temporary() {
            return Ok(());
        }
        self.file.sync_data()
    }

    fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        if is_temporary() {
            return Ok(());
        }
        let _changing = self.begin_change();
        system().allocate(&self.file, position, len)
    }

    fn cut(&self, len: u64) -> io::Result<()> {
        match &self.lender {
            Some(lender) => lender.cut(&self.file, len),
            None => self.truncate(len),
        }
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let _changing = self.begin_change();
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn is_removed(&self) -> bool {
        self.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
    }

    fn as_std(&self) -> Option<&fs::File> {
        Some(&self.file)
    }

    fn lend(&self, position: u64, len: usize) -> Option<Loan> {
        self.lender.as_ref()?.lend(&self.file, position, len)
    }
}

impl Files for Disk {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        fs::OpenOptions::new().read(true).write(true).open(path).and_then(|file| opened(file, path))
    }

    /// Reads a whole file. Needs no write permission, so that tools can read the files of a node.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .open(path)
            .and_then(|file| opened(file, path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            // Skip names that are not UTF-8: the node never creates any.
            let Ok(name) = entry.file_name().into_string() else { continue };
            entries.push(Entry { name, is_dir: entry.file_type()?.is_dir() });
        }
        Ok(entries)
    }

    fn fsync_dir(&self, dir: &Path) -> io::Result<()> {
        if is_temporary() {
            return Ok(());
        }
        fs::File::open(dir)?.sync_all()
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        Ok(fs::metadata(path)?.len())
    }

    fn release_reserve(&self, path: &Path) -> io::Result<()> {
        let metadata = fs::metadata(path)?;
        // `blocks` counts units of 512 bytes, whatever the block size.
        if metadata.blocks() * 512 <= metadata.len() + OVERHEAD {
            return Ok(());
        }
        self.open(path)?.truncate(metadata.len())
    }

    fn modified(&self, path: &Path) -> io::Result<Millis> {
        let since = fs::metadata(path)?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(Millis::try_from(since.as_millis()).unwrap_or(Millis::MAX))
    }

    fn created(&self, path: &Path) -> Option<Millis> {
        let since = fs::metadata(path).ok()?.created().ok()?.duration_since(UNIX_EPOCH).ok()?;
        Millis::try_from(since.as_millis()).ok()
    }

    fn set_modified(&self, path: &Path, time: Millis) -> io::Result<()> {
        let since = std::time::Duration::from_millis(u64::try_from(time).unwrap_or(0));
        fs::OpenOptions::new().write(true).open(path)?.set_modified(UNIX_EPOCH + since)
    }

    fn volume(&self, dir: &Path) -> Option<Volume> {
        let volume = rustix::fs::statvfs(dir).ok().filter(|volume| volume.f_blocks > 0)?;
        // File systems reserve some space for the superuser.
        let is_root = rustix::process::geteuid().is_root();
        let free = if is_root { volume.f_bfree } else { volume.f_bavail };
        let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
        Some(Volume { total: bytes(volume.f_blocks), free: bytes(free) })
    }

    fn is_disk(&self) -> bool {
        true
    }

    fn make_private(&self, dir: &Path) -> io::Result<()> {
        let mode = fs::metadata(dir)?.mode() & 0o7777;
        // The group loses its access too, unless it may write.
        let denied = if mode & 0o020 == 0 { 0o077 } else { 0o007 };
        if mode & denied == 0 {
            return Ok(());
        }
        fs::set_permissions(dir, fs::Permissions::from_mode(mode & !denied))
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Arc<dyn File>>> {
        let file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        // Java takes the same kind of lock, so this node and an Apache Kafka cannot use the directory at the same time.
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => opened(file, path).map(Some),
            Err(Errno::AGAIN | Errno::ACCESS) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
