//! Sends pieces of files to a socket: by `sendfile`, or by reading and writing on file systems without it.
//!
//! Some file systems refuse `sendfile` for every file (ZFS on some kernels), and so do some sandboxes. That depends on
//! the kernel and not on the node, so the whole process remembers it by the file system's device, and logs it once.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::Instant;

use vltava_log::files::{self, page_cache};
use vltava_log::scan::Scanner;

/// The most that one `sendfile` is asked to move, so that one connection does not hold the thread.
const SENDFILE_BYTES_MAX: usize = 1 << 20;
/// The most bytes that are read at once without `sendfile`: a TLS session takes that much, and it stays in the CPU
/// cache.
const READ_BYTES_MAX: usize = 64 << 10;

/// How long records are assumed to stay in the page cache after a fetch has found them there.
const RESIDENT_FOR: Duration = Duration::from_secs(1);

/// The `sendfile` system call, or a test's replacement: sends a number of bytes of a file from a position.
pub(super) type SendFile = fn(&TcpStream, &File, u64, usize) -> io::Result<usize>;

/// The device numbers of file systems that have refused `sendfile`.
static WITHOUT_SENDFILE: Mutex<BTreeSet<u64>> = Mutex::new(BTreeSet::new());
/// Whether any file system has refused `sendfile`. If none has, the look-up is skipped.
static IS_EVER_REFUSED: AtomicBool = AtomicBool::new(false);

/// The outcome of one attempt to send a piece of a file.
pub(super) enum Sent {
    /// This many bytes were sent.
    Bytes(usize),
    /// These bytes were read and are to be written.
    Read(BytesMut),
}

/// Tracks whether queued file ranges are still in the page cache. With a slow client they may have been evicted since
/// the fetch, and sending would block.
#[derive(Default)]
pub(super) struct Residence {
    /// When the oldest piece of a file was queued.
    since: Option<Instant>,
    loading: Option<vltava_runtime::blocking::Blocking<io::Result<bool>>>,
}

impl Residence {
    /// Records that a piece of a file was queued.
    pub(super) fn queued(&mut self) {
        self.since.get_or_insert_with(Instant::now);
    }

    /// Ready when the next step of [`poll_send`] or [`read`] finds its bytes in the page cache. The fetch has not
    /// checked the copy on the disk, so the first load checks the batches from `unchecked` on; damage is an error.
    pub(super) fn poll_cached(
        &mut self,
        file: &Arc<dyn files::File>,
        position: u64,
        left: usize,
        unchecked: &mut Option<u64>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let len = left.min(SENDFILE_BYTES_MAX);
        let is_recent = self.since.is_none_or(|since| since.elapsed() < RESIDENT_FOR);
        if self.loading.is_none() && (is_recent || page_cache::is_cached(&**file, position, len)) {
            return Poll::Ready(Ok(()));
        }
        let loading = self.loading.get_or_insert_with(|| {
            let (file, unchecked) = (file.clone(), unchecked.take());
            vltava_runtime::blocking::spawn_blocking(move || {
                reload(&*file, position, left, unchecked)
            })
        });
        let loaded = ready!(Pin::new(loading).poll(cx));
        self.loading = None;
        Poll::Ready(loaded?.map(drop))
    }
}

fn reload(
    file: &dyn files::File,
    position: u64,
    left: usize,
    unchecked: Option<u64>,
) -> io::Result<bool> {
    if let Some(from) = unchecked {
        let batches = Scanner::batches(file, from, position + left as u64, 0);
        batches.check_all().map_err(io::Error::other)?;
    }
    page_cache::load(file, position, left.min(SENDFILE_BYTES_MAX))
}

/// Sends up to `left` bytes of `file` from `position`, or reads them if `sendfile` cannot be used.
pub(super) fn poll_send(
    stream: &TcpStream,
    records: &dyn files::File,
    position: u64,
    left: usize,
    cx: &mut Context<'_>,
    sendfile: SendFile,
) -> Poll<io::Result<Sent>> {
    let Some(file) = records.as_std() else { return Poll::Ready(read(records, position, left)) };
    loop {
        ready!(stream.poll_write_ready(cx))?;
        if IS_EVER_REFUSED.load(Ordering::Relaxed) && is_without_sendfile(file) {
            return Poll::Ready(read(records, position, left));
        }
        let count = left.min(SENDFILE_BYTES_MAX);
        match stream.try_io(Interest::WRITABLE, || sendfile(stream, file, position, count)) {
            // The file is shorter than the response's length says, so the stream cannot be repaired.
            Ok(0) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            Ok(sent) => return Poll::Ready(Ok(Sent::Bytes(sent))),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) if is_refusal(&error) => {
                remember(file, &error);
                return Poll::Ready(read(records, position, left));
            }
            Err(error) => return Poll::Ready(Err(error)),
        }
    }
}

/// Calls `sendfile`, or its alternative on systems without it.
pub(super) fn system(
    stream: &TcpStream,
    file: &File,
    position: u64,
    count: usize,
) -> io::Result<usize> {
    vltava_runtime::system::system().send_file(stream.as_fd(), file, position, count)
}

/// Whether the error says that the file system, or a sandbox, does not allow `sendfile`.
fn is_refusal(error: &io::Error) -> bool {
    let refusals = [Errno::INVAL, Errno::NOSYS, Errno::OPNOTSUPP, Errno::PERM];
    refusals.iter().any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
}

fn is_without_sendfile(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| WITHOUT_SENDFILE.lock().contains(&metadata.dev()))
}

fn remember(file: &File, error: &io::Error) {
    let Ok(metadata) = file.metadata() else { return };
    IS_EVER_REFUSED.store(true, Ordering::Relaxed);
    if WITHOUT_SENDFILE.lock().insert(metadata.dev()) {
        let path = vltava_runtime::system::system().path_of(file).unwrap_or_default();
        tracing::warn!(
            path = %path.display(), %error,
            "sendfile does not work on this file system: its records are read and written instead"
        );
    }
}

/// Reads up to `left` bytes of `file` from `position`.
pub(super) fn read(file: &dyn files::File, position: u64, left: usize) -> io::Result<Sent> {
    let mut bytes = BytesMut::zeroed(left.min(READ_BYTES_MAX));
    let read = file.read_at(&mut bytes, position)?;
    if read == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    bytes.truncate(read);
    Ok(Sent::Read(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_log::files::Files;
    use vltava_log::files::disk::Disk;
    use vltava_protocol::wire::records::BatchBuilder;

    #[test]
    fn records_that_are_loaded_again_for_a_slow_client_are_checked() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut batch = BatchBuilder::new();
        batch.append(0, None, Some(b"value"));
        let (batch, file) = (batch.build(), Disk.create(&dir.path().join("log")).expect("a file"));
        file.write_at(&batch, 0).expect("written");
        assert!(reload(&*file, 10, batch.len() - 10, Some(0)).is_ok());
        file.write_at(b"?", batch.len() as u64 - 2).expect("written");
        assert!(reload(&*file, 10, batch.len() - 10, Some(0)).is_err());
    }
}
