//! The calls that differ between operating systems.
//!
//! The default methods of [`System`] are the portable alternatives, which need only POSIX. `linux` overrides them with
//! faster or more telling calls. So that the alternatives are tested too, a debug build on Linux uses them if the
//! variable `PORTABLE_SYSTEM_CALLS` is set.

mod descriptors;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod free_memory;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "linux")]
mod pipes;
#[cfg(target_os = "linux")]
mod residence;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::BorrowedFd;
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub use descriptors::DescriptorUser;

/// `OPEN_MAX` of macOS, whose hard limit on open files is "unlimited" but refuses that as the soft limit.
const OPEN_FILES_FALLBACK: u64 = 10_240;

/// The most that [`System::pin`] holds at once: the largest pipe that Linux allows by default.
pub const PINNED_BYTES_MAX: usize = 1 << 20;

/// A hint for the page cache.
#[derive(Clone, Copy, Debug)]
pub enum Advice {
    /// Read these bytes ahead.
    WillNeed,
    /// Drop these bytes, and start writing those that are not on the disk yet.
    DontNeed,
    /// Read nothing ahead.
    Random,
}

/// The kinds of file systems that matter to a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    /// In memory: lost when the machine stops.
    Memory,
    /// The writable layer of a container: gone with the container.
    Container,
    /// On another machine.
    Network,
    /// Any other.
    Disk,
}

/// The resources that this process uses. A figure is none if the system does not report it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Memory in use.
    pub resident_bytes: Option<f64>,
    /// CPU time, in the program and in the kernel.
    pub cpu_seconds: Option<f64>,
    pub threads: Option<f64>,
    /// When the process was started, in seconds since 1970.
    pub start_seconds: Option<f64>,
    /// Bytes read from disks. Reads served by the page cache do not count.
    pub read_bytes: Option<f64>,
    /// Bytes written to disks.
    pub written_bytes: Option<f64>,
    pub open_files: Option<f64>,
}

/// Pages that stay in the page cache, and that a socket can take without a copy.
pub trait PinnedPages {
    /// The number of bytes that are not sent yet.
    fn held_bytes(&self) -> usize;

    /// Sends other bytes, which leave in one packet with the pages that are sent next. Returns how
    /// many the socket has taken.
    fn send_ahead(&self, socket: BorrowedFd<'_>, head: &[u8]) -> io::Result<usize>;

    /// Sends up to `len` of the held bytes, and returns how many the socket has taken.
    fn send(&mut self, socket: BorrowedFd<'_>, len: usize) -> io::Result<usize>;
}

/// An operating system.
pub trait System: Sync {
    /// Tries whether the files in `directory` can lend their cached pages to sockets. Returns the
    /// number of their device, or the reason why they cannot. Waits for the disk.
    ///
    /// [`System::load`], [`System::pin`] and [`System::cut`] are only for files of such a device.
    fn try_lending(&self, _directory: &Path) -> io::Result<u64> {
        Err(io::Error::other("only Linux can send from the page cache"))
    }

    /// Waits until the bytes up to `end` are in the page cache, and says whether it lacks some of the following ones.
    /// None if the system has no better way than [`Advice::WillNeed`].
    fn load(&self, _file: &File, _position: u64, _end: u64) -> Option<bool> {
        None
    }

    /// Pins the pages of up to `len` bytes, as far as they are cached. Returns `None` if the first
    /// is not, or if too many are pinned. The file must not be changed during the call.
    fn pin(&self, _file: &File, _position: u64, _len: usize) -> Option<Box<dyn PinnedPages>> {
        None
    }

    /// Truncates a file without changing those of its pages that sockets may still hold.
    fn cut(&self, file: &File, len: u64) -> io::Result<()> {
        file.set_len(len)
    }

    /// Reads without waiting for the disk. Errors: `WouldBlock` if the bytes are not in the page cache; `Unsupported`
    /// if the system cannot tell.
    fn read_cached(&self, _file: &File, _buffer: &mut [u8], _position: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Gives a hint for `len` bytes, or for the rest of the file. A hint that fails costs only time or memory.
    fn advise(&self, _file: &File, _position: u64, _len: Option<NonZeroU64>, _advice: Advice) {}

    /// Starts writing the first `len` bytes to the disk, and keeps them in the page cache. It does not wait for the
    /// writes, and leaves their errors to the next sync.
    fn start_writeback(&self, _file: &File, _len: NonZeroU64) {}

    /// Reserves space where that is possible. The size stays, so that a reader never finds zeros after the last batch.
    fn allocate(&self, _file: &File, _position: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }

    /// Keeps reads from updating the file's access time, which waits for the file system's journal.
    fn keep_access_time(&self, _file: &File) {}

    /// The errors by which only this system reports a broken device or file system.
    fn device_errors(&self) -> &'static [Errno] {
        &[]
    }

    /// The kind of file system under an existing directory.
    fn file_system(&self, _directory: &Path) -> io::Result<FileSystem> {
        Ok(FileSystem::Disk)
    }

    /// Names the calling thread for `top` and `perf`.
    fn name_thread(&self, _name: &str) {}

    /// Lowers the priority of the calling thread, and of those that it starts. POSIX can do that only for a process.
    fn lower_thread_priority(&self) {}

    /// Lets any thread that wakes take the core from the calling thread, and from those that it starts. A lower
    /// priority alone only reduces their share: others still wait until their time slice ends.
    fn make_thread_preemptible(&self) {}

    /// Whether `SIGHUP` is ignored, as after `nohup`; none if the system does not say. A handler changes the answer.
    fn ignores_hangup(&self) -> Option<bool> {
        None
    }

    /// Has the system kill this process when the thread that started it ends, even while it is paused. False if it
    /// cannot.
    fn kill_with_parent(&self) -> bool {
        false
    }

    /// Whether a socket can listen on a port to which another is bound without listening, both with `SO_REUSEADDR`.
    fn shares_bound_ports(&self) -> bool {
        false
    }

    /// Whether the peer has closed a socket, also behind bytes that are not read yet; none if the system cannot tell.
    fn has_peer_closed(&self, _socket: BorrowedFd<'_>) -> Option<bool> {
        None
    }

    /// The machine's memory and the limits of the process's container, in bytes, as far as they are known.
    fn memory_limits(&self) -> Vec<u64> {
        Vec::new()
    }

    /// From now on, returns the memory that the process has freed to the system, unless its allocator does that.
    fn start_returning_free_memory(&self) {}

    /// The resources that this process uses.
    fn usage(&self) -> Usage {
        Usage { open_files: count_open_files("/dev/fd"), ..Usage::default() }
    }
}

/// Any POSIX system.
struct Portable;

impl System for Portable {}

/// The system that this process runs on.
pub fn system() -> &'static dyn System {
    #[cfg(target_os = "linux")]
    if !linux::is_turned_off() {
        return &linux::Linux;
    }
    &Portable
}

/// The least of the machine's memory, the limits of the process, and those of its control groups.
pub fn memory_limit() -> usize {
    let process_limits = [Resource::Data, Resource::As].map(|kind| getrlimit(kind).current);
    let limits = process_limits.into_iter().flatten().chain(system().memory_limits());
    limits.min().and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(usize::MAX)
}

/// Raises the limit on open files as far as the system allows, as Java does, and returns it.
pub fn raise_open_files_limit() -> u64 {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    if raised.is_err() && open_files_limit() < OPEN_FILES_FALLBACK {
        // If the system refuses this too, the limit stays as it was.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(OPEN_FILES_FALLBACK), maximum });
    }
    open_files_limit()
}

fn open_files_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The number of open files, by the `directory` that lists them.
fn count_open_files(directory: &str) -> Option<f64> {
    match std::fs::read_dir(directory) {
        Ok(listing) => Some(listing.count() as f64),
        // The listing needs a descriptor too, and none is left.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::MFILE) => {
            Some(open_files_limit() as f64)
        }
        Err(_) => None,
    }
}
