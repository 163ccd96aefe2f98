//! Loads pages into Linux's page cache, and lends them to sockets. Both pass them through pipes, without a copy.
//!
//! `sendfile` would look the pages up again after their check, and might get others from the disk. Pages in a pipe
//! stay in the cache, so the check reads the same ones. A mapping would save that read, but makes disk errors signals.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{FsWord, fstatfs};
use rustix::net::SendFlags;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};

use super::Loan;

/// The most that Linux allows by default.
const PIPE_BYTES: usize = 1 << 20;
/// The unit of a direct write.
const BLOCK_BYTES: usize = 4 << 10;
/// Beyond what the kernel reads ahead by itself.
const OUTLOOK_BYTES: u64 = 32 << 20;
/// The numbers by which `statfs` names file systems.
const EXT4: FsWord = 0xef53;
const XFS: FsWord = 0x5846_5342;
const NONBLOCK: SpliceFlags = SpliceFlags::NONBLOCK;

/// Pipes count against a limit of the user, so the threads share a few. They are empty between two loans.
static SHARED: [Mutex<Option<Shared>>; 16] = [const { Mutex::new(None) }; 16];

/// A pipe, and `/dev/null` to empty it.
type Shared = (Pipe, File);

struct Pipe {
    output: OwnedFd,
    input: OwnedFd,
}

impl Pipe {
    fn new() -> io::Result<Self> {
        let (output, input) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        fcntl_setpipe_size(&input, PIPE_BYTES)?;
        Ok(Self { output, input })
    }
}

struct Piped<'a> {
    file: &'a File,
    shared: MutexGuard<'static, Option<Shared>>,
    /// The position after the bytes that are held.
    end: u64,
    held: usize,
}

pub(super) fn loan(file: &File, position: u64) -> Option<Box<dyn Loan + '_>> {
    let mut shared = SHARED.iter().find_map(Mutex::try_lock)?;
    if shared.is_none() {
        *shared = Some((Pipe::new().ok()?, File::options().write(true).open("/dev/null").ok()?));
    }
    Some(Box::new(Piped { file, shared, end: position, held: 0 }))
}

impl Loan for Piped<'_> {
    fn hold(&mut self, position: u64, len: usize) {
        if let Some((pipe, _)) = &*self.shared
            && position == self.end
            && is_cached(self.file, position, len) == Some(true)
        {
            self.held += splice(self.file, Some(&mut self.end), &pipe.input, None, len, NONBLOCK)
                .unwrap_or(0);
        }
    }

    fn send(&mut self, socket: BorrowedFd<'_>, head: &[u8], len: usize) -> usize {
        let Some((pipe, _)) = self.shared.as_ref().filter(|_| self.held > 0) else { return 0 };
        if !head.is_empty() {
            let sent = rustix::net::send(socket, head, SendFlags::MORE).unwrap_or(0);
            if sent < head.len() {
                return sent;
            }
        }
        let lent =
            splice(&pipe.output, None, socket, None, len.min(self.held), NONBLOCK).unwrap_or(0);
        self.held -= lent;
        head.len() + lent
    }
}

impl Drop for Piped<'_> {
    fn drop(&mut self) {
        let held = self.held;
        self.shared.take_if(|(pipe, null)| {
            held > 0 && splice(&pipe.output, None, null, None, held, NONBLOCK) != Ok(held)
        });
    }
}

/// Only on ext4: XFS lets `splice` wait for a writer, and [`recall`] needs direct writes.
pub(super) fn can_lend(file: &File) -> bool {
    is_cached(file, 0, 1).is_some() && fstatfs(file).is_ok_and(|it| it.f_type == EXT4)
}

/// Only an unbroken run of reads makes the kernel use large pages. Hints and probes get small ones, at three times the
/// cost.
pub(super) fn load(file: &File, mut position: u64, end: u64) -> Option<bool> {
    fstatfs(file).ok().filter(|it| [EXT4, XFS].contains(&it.f_type))?;
    let size = file.metadata().ok()?.len();
    let following = size.saturating_sub(end).min(OUTLOOK_BYTES) as usize;
    let is_old = following > 0 && !is_cached(file, end, following)?;
    while position < end.min(size) {
        let len = PIPE_BYTES.min((end - position) as usize);
        let pipe = Pipe::new().ok()?;
        splice(file, Some(&mut position), &pipe.input, None, len, NONBLOCK)
            .ok()
            .filter(|read| *read > 0)?;
    }
    Some(is_old)
}

/// Whether the page cache has each of these pages; none before Linux 6.5. `splice` has no flag that forbids to wait.
#[expect(unsafe_code, reason = "rustix has no cachestat")]
fn is_cached(file: &File, position: u64, len: usize) -> Option<bool> {
    const CACHESTAT: libc::c_long = 451;
    let range = [position, len as u64];
    let mut counts = [0_u64; 5];
    // SAFETY: the kernel reads two numbers and writes five, and both arrays outlive the call.
    let code =
        unsafe { libc::syscall(CACHESTAT, file.as_raw_fd(), &raw const range, &raw mut counts, 0) };
    let page = rustix::param::page_size() as u64;
    (code == 0).then_some(counts[0] == (position + len as u64).div_ceil(page) - position / page)
}

/// Writes the block at `position` again, unchanged. A direct write takes pages out of the cache even if they are held.
pub(super) fn recall(file: &File, position: u64) -> io::Result<()> {
    let mut room = [0; 2 * BLOCK_BYTES];
    let aligned = room.as_ptr().align_offset(BLOCK_BYTES);
    let block = &mut room[aligned..][..BLOCK_BYTES];
    let start = position - position % BLOCK_BYTES as u64;
    let left = file.metadata()?.len().saturating_sub(start);
    if start + left <= position {
        return Ok(());
    }
    file.read_exact_at(&mut block[..left.min(BLOCK_BYTES as u64) as usize], start)?;
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    File::options().write(true).custom_flags(libc::O_DIRECT).open(path)?.write_all_at(block, start)
}
