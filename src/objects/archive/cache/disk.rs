//! The remote segment cache's files: one for each downloaded byte range or index. All functions block on the disk.
//!
//! The files never stay in the page cache, which belongs to the newest records. Their checksums are in memory, so they
//! are worthless after a restart, and are never synced.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use vltava_runtime::system::{Advice, system};

use vltava_log::files::{File, Files, read_exact_at};
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::records::checksum;

/// The name of a file is `chunk-….tmp`. Kafka removes such files from its own directory of cached indexes.
const NAME: [&str; 2] = ["chunk-", ".tmp"];
/// The bytes that one checksum covers.
const BLOCK_BYTES: u64 = 64 << 10;
/// How many later files are written before a file is dropped from the page cache: by then it is on the disk.
const WRITTEN_BEHIND: usize = 8;
/// The free space that the cache leaves to others: a tenth of the file system, and at most this.
const SPARED_MAX: u64 = 10 << 30;

/// An entry of the cache that is in a file.
#[derive(Clone)]
pub(super) struct Stored {
    /// The number in the file's name.
    number: u64,
    len: u64,
    /// One checksum for each [`BLOCK_BYTES`].
    checksums: Arc<[u32]>,
}

/// The directory of the cache's files.
pub(super) struct Disk {
    files: Arc<dyn Files>,
    dir: PathBuf,
    /// The incarnation id of this process. It keeps apart the files of two processes that were given the same
    /// directory.
    incarnation: Uuid,
    /// The latest files, whose pages may still be on their way to the disk.
    unsettled: Mutex<VecDeque<Arc<dyn File>>>,
}

fn advise(file: &dyn File, advice: Advice) {
    if let Some(file) = file.as_std() {
        system().advise(file, 0, None, advice);
    }
}

impl Disk {
    /// Removes the files of earlier processes, and no others.
    pub(super) fn open(files: Arc<dyn Files>, dir: PathBuf) -> Self {
        for entry in files.list(&dir).unwrap_or_default() {
            if entry.name.starts_with(NAME[0]) && entry.name.ends_with(NAME[1]) {
                let _ = files.remove(&dir.join(entry.name));
            }
        }
        Self { files, dir, incarnation: Uuid::random(), unsettled: Mutex::default() }
    }

    pub(super) fn place(&self) -> std::path::Display<'_> {
        self.dir.display()
    }

    fn path(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{}{}-{number}{}", NAME[0], self.incarnation, NAME[1]))
    }

    /// Fails unless the file system has room for `bytes` more, and enough for others.
    pub(super) fn check_room(&self, bytes: u64) -> io::Result<()> {
        match self.files.volume(&self.dir) {
            Some(volume) if volume.free < bytes + SPARED_MAX.min(volume.total / 10) => {
                Err(io::Error::new(io::ErrorKind::StorageFull, "the cache's disk is nearly full"))
            }
            _ => Ok(()),
        }
    }

    /// Writes the file `number`. A failed write leaves no file behind.
    pub(super) fn write(&self, number: u64, bytes: &[u8]) -> io::Result<Stored> {
        self.files.create_dir(&self.dir)?;
        self.check_room(bytes.len() as u64)?;
        let file = self.files.create(&self.path(number))?;
        if let Err(error) = file.write_at(bytes, 0) {
            let _ = self.files.remove(&self.path(number));
            return Err(error);
        }
        // This first `DontNeed` starts the writeback of the file's pages; a later one drops them.
        advise(&*file, Advice::DontNeed);
        self.unsettled.lock().push_back(file);
        self.settle(WRITTEN_BEHIND);
        let checksums = bytes.chunks(BLOCK_BYTES as usize).map(checksum).collect();
        Ok(Stored { number, len: bytes.len() as u64, checksums })
    }

    /// Drops all recently written cache files but the `newest` from the page cache.
    pub(super) fn settle(&self, newest: usize) {
        let older: Vec<_> = {
            let mut unsettled = self.unsettled.lock();
            let count = unsettled.len().saturating_sub(newest);
            unsettled.drain(..count).collect()
        };
        for file in older {
            advise(&*file, Advice::DontNeed);
        }
    }

    /// Reads a byte range of a cache file, or all of it, and verifies the checksums of the blocks
    /// that it touches. `stored` is the cache's record of the file: its number, length and
    /// checksums.
    pub(super) fn read(&self, stored: &Stored, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let range = range.unwrap_or(0..stored.len);
        // A checksum covers a whole block, so widen the range to whole blocks.
        let start = range.start - range.start % BLOCK_BYTES;
        let end = range.end.next_multiple_of(BLOCK_BYTES).min(stored.len);

        let file = self.files.open(&self.path(stored.number))?;
        let mut bytes = vec![0; (end - start) as usize];
        // Disables the kernel's read-ahead: those pages would be dropped unread.
        advise(&*file, Advice::Random);
        read_exact_at(&*file, &mut bytes, start)?;
        // Drop what was read from the page cache, which is to be left to the newest records of
        // local logs.
        advise(&*file, Advice::DontNeed);

        let expected = &stored.checksums[(start / BLOCK_BYTES) as usize..];
        let is_damaged = bytes
            .chunks(BLOCK_BYTES as usize)
            .zip(expected)
            .any(|(block, sum)| checksum(block) != *sum);
        if is_damaged {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a cache file does not match its checksum",
            ));
        }
        Ok(Bytes::from(bytes).slice((range.start - start) as usize..(range.end - start) as usize))
    }

    /// Removes cache files. One that cannot be removed now is removed at the next start.
    pub(super) fn remove(&self, files: &[Stored]) {
        for stored in files {
            let _ = self.files.remove(&self.path(stored.number));
        }
    }
}
