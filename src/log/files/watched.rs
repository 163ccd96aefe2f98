//! Files that report a broken device: its log directory goes offline at once, as with Kafka's `LogDirFailureChannel`,
//! whichever part of the node read or wrote.
//!
//! Only device errors take a directory offline, not too many open files or a missing file. A full disk is reported to
//! the directory's [`Room`], which refuses records while full. This layer never retries a call.
//!
//! Each call is registered with the directory's [`Device`] while it runs, so that a disk which hangs is noticed. And no
//! file loses its name while the directory's [`Journal`] has entries under that name.

use std::fmt;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use rustix::io::Errno;

use super::writeback::{Paced, Writeback};
use super::{Entry, File, Files, Volume, disk, page_cache};
use crate::failed_sync;
use crate::journal::Journal;
use crate::room::{Room, holds_records};
use vltava_protocol::error::{is_disk_full, is_shortage};
use vltava_protocol::types::Millis;
use vltava_runtime::blocking::is_serving;
use vltava_runtime::device::{Call, Device, Running};
use vltava_runtime::faults;

/// If the file system cannot tell what is cached, this many bytes before the end of the last write are assumed to be.
const RECENT_BYTES: u64 = 16 << 20;

/// Called when a directory has failed.
type Told = Box<dyn Fn() + Send + Sync>;

/// The log directories, and whether each has failed. A failed one stays so until the next start.
pub(crate) struct Failures {
    dirs: Vec<(PathBuf, AtomicBool)>,
    rooms: Vec<Room>,
    writebacks: Vec<Arc<Writeback>>,
    devices: Arc<[Arc<Device>]>,
    /// The underlying file system, without failure reporting.
    files: Arc<dyn Files>,
    told: OnceLock<Told>,
    /// Weak, because the journals use these files.
    pub(crate) journals: OnceLock<Vec<Weak<Journal>>>,
}

impl fmt::Debug for Failures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.dirs).finish()
    }
}

/// Errors that only a broken device or file system causes, on any system.
const BROKEN: [Errno; 6] =
    [Errno::IO, Errno::NXIO, Errno::NODEV, Errno::ROFS, Errno::STALE, Errno::TIMEDOUT];

/// Whether any call may fail with `error` because of the device alone.
fn is_of_device(error: &io::Error) -> bool {
    let code = error.raw_os_error();
    let of_system = vltava_runtime::system::system().device_errors();
    BROKEN.iter().chain(of_system).any(|errno| code == Some(errno.raw_os_error()))
}

/// Whether a sync has failed because of the device. A sync has no arguments that could be wrong, so every error counts
/// except a resource shortage, a missing file and a missing permission.
fn is_of_device_in_sync(error: &io::Error) -> bool {
    let is_of_caller =
        matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied);
    error.raw_os_error().is_some() && !is_of_caller && !is_shortage(error)
}

/// Whether a read from the page cache must be made again on the disk.
fn is_miss(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Unsupported)
}

impl Failures {
    /// The directories `dirs`, none of which has failed.
    pub(crate) fn new(dirs: &[PathBuf], files: &Arc<dyn Files>) -> Arc<Self> {
        let rooms = dirs.iter().map(|dir| Room::new(dir.clone(), files.clone())).collect();
        let devices = dirs.iter().map(|_| Arc::default()).collect();
        let writebacks = dirs.iter().map(|_| Arc::default()).collect();
        let dirs = dirs.iter().map(|dir| (dir.clone(), AtomicBool::new(false))).collect();
        let (told, journals) = Default::default();
        Arc::new(Self { dirs, rooms, writebacks, devices, files: files.clone(), told, journals })
    }

    /// The free-space tracker of the directory with the index `at`.
    pub(crate) fn room(&self, at: usize) -> &Room {
        &self.rooms[at]
    }

    /// The disks of all directories.
    pub(crate) const fn devices(&self) -> &Arc<[Arc<Device>]> {
        &self.devices
    }

    /// Registers an I/O call with the hang detection of directory `at`. Fails if this thread must not block.
    fn begin(&self, at: Option<usize>, call: Call) -> io::Result<Option<Running<'_>>> {
        page_cache::may_wait()?;
        Ok(at.map(|at| self.devices[at].begin(call)))
    }

    /// Whether the directory with the index `at` has failed.
    pub(crate) fn has_failed(&self, at: usize) -> bool {
        self.dirs.get(at).is_none_or(|(_, failed)| failed.load(Ordering::SeqCst))
    }

    /// Takes a directory offline, and calls the callback of [`Failures::on_failure`] the first time.
    pub(crate) fn fail(&self, at: usize, why: &dyn fmt::Display) {
        let Some((path, failed)) = self.dirs.get(at) else { return };
        if failed.swap(true, Ordering::SeqCst) {
            return;
        }
        tracing::error!(path = %path.display(), error = %why, "log directory is offline");
        if let Some(told) = self.told.get() {
            told();
        }
    }

    /// Registers `told` as the callback for a failed directory; it runs on the thread that notices. Only the first
    /// registration counts.
    pub(crate) fn on_failure(&self, told: impl Fn() + Send + Sync + 'static) {
        let _ = self.told.set(Box::new(told));
    }

    /// The directory that `path` is in: the innermost if one directory contains another.
    fn holder(&self, path: &Path) -> Option<usize> {
        let holders = self.dirs.iter().enumerate().filter(|(_, (dir, _))| path.starts_with(dir));
        holders.max_by_key(|(_, (dir, _))| dir.as_os_str().len()).map(|(at, _)| at)
    }

    /// Takes the directory `at` offline if `result` is an error that `is_of_device` blames on the device.
    fn heed<T>(
        &self,
        at: Option<usize>,
        result: io::Result<T>,
        is_of_device: fn(&io::Error) -> bool,
    ) -> io::Result<T> {
        match (&result, at) {
            (Err(error), Some(at)) if is_of_device(error) => self.fail(at, error),
            (Err(error), Some(at)) if is_disk_full(error) => self.room(at).ran_out(0),
            _ => {}
        }
        result
    }
}

/// [`Files`] that report broken devices to [`Failures`].
#[derive(Debug)]
pub(crate) struct WatchedFiles {
    files: Arc<dyn Files>,
    failures: Arc<Failures>,
}

impl WatchedFiles {
    /// Passes all calls on to `files`, and reports broken devices to `failures`.
    pub(crate) fn new(files: Arc<dyn Files>, failures: Arc<Failures>) -> Self {
        Self { files, failures }
    }

    fn call<T>(
        &self,
        (kind, path): (Call, &Path),
        call: impl FnOnce(&dyn Files) -> io::Result<T>,
    ) -> io::Result<T> {
        let holder = self.failures.holder(path);
        let _running = self.failures.begin(holder, kind)?;
        self.failures.heed(holder, call(&*self.files), is_of_device)
    }

    fn release(&self, path: &Path) -> io::Result<()> {
        let journals = self.failures.journals.get().zip(self.failures.holder(path));
        let journal = journals.and_then(|(journals, at)| journals.get(at)?.upgrade());
        journal.map_or(Ok(()), |journal| journal.release(path))
    }

    fn watched(&self, path: &Path, file: Arc<dyn File>) -> Arc<dyn File> {
        let holder = self.failures.holder(path);
        let failures = self.failures.clone();
        let holds_records = holds_records(path);
        let written_end = AtomicU64::new(0);
        let is_paced = holds_records && self.files.is_disk() && !disk::is_temporary();
        let writeback = holder.filter(|_| is_paced).map(|at| failures.writebacks[at].clone());
        let paced = writeback.map(|all| Paced::new(file.clone(), all));
        Arc::new(WatchedFile { file, holder, holds_records, written_end, paced, failures })
    }
}

impl Files for WatchedFiles {
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.call((Call::Read, path), |files| files.open(path)).map(|file| self.watched(path, file))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.release(path)?;
        self.call((Call::Write, path), |files| files.create(path))
            .map(|file| self.watched(path, file))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.release(from).and_then(|()| self.release(to))?;
        self.call((Call::Write, from), |files| files.rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        // A failed link says nothing about the device's health.
        self.files.link(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.release(path)?;
        self.call((Call::Long, path), |files| files.remove(path))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.call((Call::Write, path), |files| files.create_dir(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.release(path)?;
        self.call((Call::Long, path), |files| files.remove_dir(path))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        self.call((Call::Read, dir), |files| files.list(dir))
    }

    fn fsync_dir(&self, dir: &Path) -> io::Result<()> {
        let holder = self.failures.holder(dir);
        let _running = self.failures.begin(holder, Call::Long)?;
        self.failures.heed(holder, self.files.fsync_dir(dir), is_of_device_in_sync)
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        self.call((Call::Read, path), |files| files.len(path))
    }

    fn release_reserve(&self, path: &Path) -> io::Result<()> {
        self.call((Call::Long, path), |files| files.release_reserve(path))
    }

    fn modified(&self, path: &Path) -> io::Result<Millis> {
        self.call((Call::Read, path), |files| files.modified(path))
    }

    fn set_modified(&self, path: &Path, time: Millis) -> io::Result<()> {
        self.call((Call::Write, path), |files| files.set_modified(path, time))
    }

    fn volume(&self, dir: &Path) -> Option<Volume> {
        self.files.volume(dir)
    }

    fn make_private(&self, dir: &Path) -> io::Result<()> {
        self.files.make_private(dir)
    }

    fn is_disk(&self) -> bool {
        self.files.is_disk()
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Arc<dyn File>>> {
        self.call((Call::Write, path), |files| files.lock(path))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.call((Call::Read, path), |files| files.read(path))
    }
}

#[derive(Debug)]
struct WatchedFile {
    file: Arc<dyn File>,
    holder: Option<usize>,
    holds_records: bool,
    /// The end of the last write.
    written_end: AtomicU64,
    paced: Option<Arc<Paced>>,
    failures: Arc<Failures>,
}

impl WatchedFile {
    fn begin(&self, call: Call) -> io::Result<Option<Running<'_>>> {
        self.failures.begin(self.holder, call)
    }

    fn heed<T>(&self, result: io::Result<T>) -> io::Result<T> {
        self.failures.heed(self.holder, result, is_of_device)
    }
}

impl File for WatchedFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if (is_serving() || page_cache::is_cached_only()) && !page_cache::has_missed() {
            match self.read_cached_at(buffer, position) {
                Err(error) if is_miss(&error) => {}
                read => return read,
            }
        }
        let _running = self.begin(Call::Read)?;
        self.heed(self.file.read_at(buffer, position))
    }

    fn read_cached_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        if self.holder.is_some_and(|at| self.failures.devices[at].misses_cache()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let end = self.written_end.load(Ordering::Relaxed);
        let is_recent = (end.saturating_sub(RECENT_BYTES)..end).contains(&position);
        self.heed(match self.file.read_cached_at(buffer, position) {
            Err(error) if error.kind() == io::ErrorKind::Unsupported && is_recent => {
                self.file.read_at(buffer, position)
            }
            // Linux 5.9 and 5.10 may return nothing in the middle of a file.
            Ok(read) if read < buffer.len() && !faults::is_planted("short-read-is-end") => {
                let is_end = self.file.len().is_ok_and(|len| position + read as u64 >= len);
                if is_end { Ok(read) } else { Err(io::ErrorKind::WouldBlock.into()) }
            }
            read => read,
        })
    }

    fn load(&self, position: u64, end: u64) -> Option<bool> {
        let _running = self.begin(Call::Read).ok()?;
        self.file.load(position, end)
    }

    fn pwritev(&self, slices: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let _running = self.begin(Call::Write)?;
        let Some(room) = self.holder.map(|at| self.failures.room(at)) else {
            return self.file.pwritev(slices, position);
        };
        let bytes: u64 = slices.iter().map(|slice| slice.len() as u64).sum();
        // Checked on every write, since space may have become free again.
        if room.is_full() && self.holds_records && position + bytes > self.len()? {
            return Err(Errno::NOSPC.into());
        }
        let written = self.file.pwritev(slices, position);
        if written.as_ref().is_err_and(is_disk_full) {
            room.ran_out(bytes);
        }
        self.written_end.store(position + bytes, Ordering::Relaxed);
        self.paced.iter().for_each(|paced| paced.wrote(bytes, position + bytes));
        self.heed(written)
    }

    fn fdatasync(&self) -> io::Result<()> {
        let _running = self.begin(Call::Long)?;
        self.paced.iter().for_each(|paced| paced.synced());
        let synced = self.file.fdatasync();
        let failures = &self.failures;
        if let (Err(error), Some(at)) = (&synced, self.holder) {
            // The `.sync-failed` marker may need the reserved space, and must exist before the process ends.
            if is_disk_full(error) {
                failures.room(at).ran_out(0);
            }
            failed_sync::note(&*failures.files, &failures.dirs[at].0);
        }
        failures.heed(self.holder, synced, is_of_device_in_sync)
    }

    fn allocate(&self, position: u64, len: u64) -> io::Result<()> {
        let _running = self.begin(Call::Long)?;
        let is_full = self.holder.is_some_and(|at| self.failures.room(at).is_full());
        match if is_full { Err(Errno::NOSPC.into()) } else { self.file.allocate(position, len) } {
            // The directory is not marked as full: there may be much free space, only less than was requested.
            Err(error) if is_disk_full(&error) => Err(error),
            result => self.heed(result),
        }
    }

    fn cut(&self, len: u64) -> io::Result<()> {
        let _running = self.begin(Call::Long)?;
        self.heed(self.file.cut(len))
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let _running = self.begin(Call::Long)?;
        self.heed(self.file.truncate(len))
    }

    fn len(&self) -> io::Result<u64> {
        let _running = self.begin(Call::Read)?;
        self.heed(self.file.len())
    }

    fn as_std(&self) -> Option<&std::fs::File> {
        self.file.as_std()
    }

    fn can_lend(&self) -> bool {
        self.file.can_lend()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::super::memory::{Call, MemoryFiles};
    use super::*;

    #[test]
    fn only_an_error_of_the_device_takes_its_directory_offline_from_any_call() {
        let memory = MemoryFiles::new();
        let dirs = [PathBuf::from("/one"), PathBuf::from("/one/more")];
        let failures = Failures::new(&dirs, &(Arc::new(memory.clone()) as Arc<dyn Files>));
        let told = Arc::new(AtomicUsize::new(0));
        let count = told.clone();
        failures.on_failure(move || {
            count.fetch_add(1, Ordering::SeqCst);
        });
        let files = WatchedFiles::new(Arc::new(memory.clone()), failures.clone());
        dirs.iter().for_each(|dir| files.create_dir(dir).unwrap());
        let file = files.create(Path::new("/one/more/file")).unwrap();
        let has_failed = || [failures.has_failed(0), failures.has_failed(1)];

        memory.fail_next(Call::Write, io::ErrorKind::StorageFull);
        assert!(file.write_at(b"1", 0).is_err());
        assert!(files.open(Path::new("/one/nothing")).is_err());
        assert_eq!((has_failed(), told.load(Ordering::SeqCst)), ([false, false], 0));

        memory.break_under(Some(&dirs[1]));
        assert!(file.read_at(&mut [0], 0).is_err());
        assert_eq!((has_failed(), told.load(Ordering::SeqCst)), ([false, true], 1));

        memory.break_under(Some(&dirs[0]));
        assert!(files.open(Path::new("/one/other")).is_err());
        assert_eq!((has_failed(), told.load(Ordering::SeqCst)), ([true, true], 2));
        assert!(files.open(Path::new("/one/other")).is_err());
        assert_eq!(told.load(Ordering::SeqCst), 2);
    }

    /// Whether a directory fails when `call` fails with `errno` in it.
    fn fails(call: Call, errno: Errno) -> bool {
        let memory = MemoryFiles::new();
        let dir = PathBuf::from("/one");
        let failures = Failures::new(
            std::slice::from_ref(&dir),
            &(Arc::new(memory.clone()) as Arc<dyn Files>),
        );
        let files = WatchedFiles::new(Arc::new(memory.clone()), failures.clone());
        files.create_dir(&dir).unwrap();
        let file = files.create(&dir.join("file")).unwrap();
        memory.fail_next(call, errno);
        let failed = match call {
            Call::Write => file.write_at(b"1", 0),
            Call::Sync => file.fdatasync(),
            _ => files.fsync_dir(&dir),
        };
        assert!(failed.is_err());
        failures.has_failed(0)
    }

    #[test]
    fn every_error_of_a_bad_medium_takes_its_directory_offline() {
        let media = [Errno::NODATA, Errno::REMOTEIO, Errno::NOLINK, Errno::TIMEDOUT, Errno::ILSEQ];
        for errno in media {
            for call in [Call::Write, Call::Sync, Call::SyncDir] {
                assert!(fails(call, errno), "{call:?} {errno:?}");
            }
        }
        // `EINVAL` from a sync means a bad device; from a write it may mean a bad argument.
        assert!(fails(Call::Sync, Errno::INVAL) && !fails(Call::Write, Errno::INVAL));
        let of_caller = [Errno::NOSPC, Errno::DQUOT, Errno::NOMEM, Errno::MFILE, Errno::NOENT];
        for errno in of_caller.into_iter().chain([Errno::ACCESS, Errno::PERM]) {
            for call in [Call::Write, Call::Sync, Call::SyncDir] {
                assert!(!fails(call, errno), "{call:?} {errno:?}");
            }
        }
    }
}
