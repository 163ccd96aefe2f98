//! Loads pages into Linux's page cache, and lends them to sockets. Both pass them through pipes, without a copy.
//!
//! `sendfile` would look the pages up again after their check, and might get others from the disk. Pages in a pipe
//! stay in the cache, so the check reads the same ones. A mapping would save that read, but makes disk errors signals.
//!
//! A truncation clears the rest of the page in which it falls, also if a socket holds that. So [`cut`] first gives the
//! file another page, and no loan that overlaps with it sends anything.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{AtFlags, FsWord, StatxFlags, fstatfs, statx};
use rustix::net::SendFlags;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};

use super::PinnedPages;

/// The most that Linux allows by default.
const PIPE_BYTES: usize = 1 << 20;
/// The unit of a direct write.
const BLOCK_BYTES: usize = 4 << 10;
/// How far `load` checks whether the following bytes are cached: beyond what the kernel reads
/// ahead.
const LOOK_AHEAD_BYTES: u64 = 32 << 20;
/// The numbers by which `statfs` names file systems.
const EXT4: FsWord = 0xef53;
const XFS: FsWord = 0x5846_5342;
const NONBLOCK: SpliceFlags = SpliceFlags::NONBLOCK;
/// The folder through which an open file is opened once more, for direct writes.
const OPEN_FILES: &str = "/proc/self/fd";
/// How often a cut tries to get its page out of the cache. A reader may bring a new one in at once.
const EVICTIONS_MAX: usize = 16;

/// The cuts of all files. A log that is opened again has other handles for the same files.
static CUTS_BEGUN: AtomicU64 = AtomicU64::new(0);
static CUTS_ENDED: AtomicU64 = AtomicU64::new(0);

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

/// Cached pages of a file that are held in one of the shared pipes.
struct Piped<'a> {
    file: &'a File,
    shared: MutexGuard<'static, Option<Shared>>,
    /// The position after the bytes that are held.
    end: u64,
    /// The bytes in the pipe.
    held: usize,
    /// The cuts that had ended before the first page was held.
    cuts: u64,
}

/// Takes a free pipe to hold the pages from `position` on. Returns `None` if all are in use.
pub(super) fn loan(file: &File, position: u64) -> Option<Box<dyn PinnedPages + '_>> {
    let mut shared = SHARED.iter().find_map(Mutex::try_lock)?;
    if shared.is_none() {
        *shared = Some((Pipe::new().ok()?, File::options().write(true).open("/dev/null").ok()?));
    }
    let cuts = CUTS_ENDED.load(Ordering::SeqCst);
    Some(Box::new(Piped { file, shared, end: position, held: 0, cuts }))
}

impl PinnedPages for Piped<'_> {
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
        // A cut that overlaps with this loan may have changed the held pages.
        if self.held == 0 || CUTS_BEGUN.load(Ordering::SeqCst) != self.cuts {
            return 0;
        }
        let Some((pipe, _)) = &*self.shared else { return 0 };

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
    /// Empties the pipe for the next loan. A pipe that cannot be emptied is closed.
    fn drop(&mut self) {
        let held = self.held;
        self.shared.take_if(|(pipe, null)| {
            held > 0 && splice(&pipe.output, None, null, None, held, NONBLOCK) != Ok(held)
        });
    }
}

/// Whether the pages of this file may be lent. That works only on ext4, because XFS lets `splice`
/// wait for a writer. And [`cut`] needs direct writes, which `data=journal` lacks.
pub(super) fn can_lend(file: &File) -> io::Result<bool> {
    static CAN_REOPEN: LazyLock<bool> = LazyLock::new(|| Path::new(OPEN_FILES).exists());
    // This comes first, so that an old kernel or sandbox, which may refuse `statx`, gets a no and not an error.
    if is_cached(file, 0, 1).is_none() || !*CAN_REOPEN {
        return Ok(false);
    }
    let unit = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN)?.stx_dio_offset_align;
    Ok((1..=BLOCK_BYTES).contains(&(unit as usize)) && fstatfs(file)?.f_type == EXT4)
}

/// Reads the bytes from `position` to `end` into the page cache, and returns whether the cache
/// lacks some of the following ones. Returns `None` on other file systems than ext4 and XFS, and
/// after an error.
///
/// Only an unbroken run of reads makes the kernel use large pages. Hints and probes get small ones,
/// at three times the cost.
pub(super) fn load(file: &File, mut position: u64, end: u64) -> Option<bool> {
    if ![EXT4, XFS].contains(&fstatfs(file).ok()?.f_type) {
        return None;
    }
    let size = file.metadata().ok()?.len();
    let following = size.saturating_sub(end).min(LOOK_AHEAD_BYTES) as usize;
    let lacks_following = following > 0 && !is_cached(file, end, following)?;

    while position < end.min(size) {
        let len = PIPE_BYTES.min((end - position) as usize);
        let pipe = Pipe::new().ok()?;
        let read = splice(file, Some(&mut position), &pipe.input, None, len, NONBLOCK).ok()?;
        if read == 0 {
            return None;
        }
    }
    Some(lacks_following)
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

/// Truncates a file, and leaves the pages alone that sockets hold. Fails rather than change them.
pub(super) fn cut(file: &File, len: u64) -> io::Result<()> {
    let size = file.metadata()?.len();
    if size <= len || !can_lend(file)? {
        return file.set_len(len);
    }
    CUTS_BEGUN.fetch_add(1, Ordering::SeqCst);
    let done = evict_page(file, len, size).and_then(|()| file.set_len(len));
    CUTS_ENDED.fetch_add(1, Ordering::SeqCst);
    done
}

/// Takes the page at `position` out of the page cache, by writing its block again, unchanged. A
/// direct write does that even if a socket holds the page. `size` is the file's.
fn evict_page(file: &File, position: u64, size: u64) -> io::Result<()> {
    // A direct write needs an aligned buffer.
    let mut room = [0; 2 * BLOCK_BYTES];
    let aligned = room.as_ptr().align_offset(BLOCK_BYTES);
    let block = &mut room[aligned..][..BLOCK_BYTES];
    let start = position - position % BLOCK_BYTES as u64;

    for _ in 0..EVICTIONS_MAX {
        // A page that is held is always in the cache. This also spares a damaged block the read.
        if is_cached(file, start, 1) == Some(false) {
            return Ok(());
        }
        file.read_exact_at(&mut block[..BLOCK_BYTES.min((size - start) as usize)], start)?;
        let path = format!("{OPEN_FILES}/{}", file.as_raw_fd());
        let direct = File::options().write(true).custom_flags(libc::O_DIRECT).open(path)?;
        direct.write_all_at(block, start)?;
    }
    Err(io::Error::other("the page at the new end cannot be taken out of the page cache"))
}
