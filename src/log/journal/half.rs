//! One of the journal's two files. It has all its blocks before it is used, so a sync changes no metadata of the file
//! system, and needs no room.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::format::{ENTRIES_AT, Header};
use crate::files::{File, Files};
use vltava_protocol::random::entropy;
use vltava_runtime::faults;

/// Zeros are written in small pieces. Large ones become large pages of the cache, which make each sync dearer.
const ZEROS: &[u8] = &[0; 16 << 10];

/// An open file of the journal.
#[derive(Debug)]
pub(super) struct Half {
    file: Arc<dyn File>,
    header: Header,
    /// The position of the next frame.
    end: u64,
    /// The position from which the file is known to have zeros.
    zeros_from: u64,
}

impl Half {
    /// Creates an empty file of `size` bytes, and writes all its blocks.
    pub(super) fn create(
        files: &dyn Files,
        path: &Path,
        size: u64,
        generation: u64,
    ) -> io::Result<Self> {
        let header = Header::new(generation, [0; 8]);
        let mut half = Self { file: files.create(path)?, header, end: 0, zeros_from: size };
        half.erase(generation)?;
        Ok(half)
    }

    /// Voids all entries at once by a new header, and then overwrites them.
    pub(super) fn erase(&mut self, generation: u64) -> io::Result<()> {
        let random = entropy();
        self.header = Header::new(generation, std::array::from_fn(|index| random[index]));
        self.file.write_at(&self.header.encode(), 0)?;
        self.file.fdatasync()?;

        self.end = ENTRIES_AT as u64;
        for position in (self.end..self.zeros_from).step_by(ZEROS.len()) {
            let len = ZEROS.len().min((self.zeros_from - position) as usize);
            self.file.write_at(&ZEROS[..len], position)?;
        }
        self.file.fdatasync()?;
        self.zeros_from = self.end;
        Ok(())
    }

    /// Makes entries durable. After an error the next frame takes the same place, so no hole is left before it.
    pub(super) fn append(&mut self, entries: &mut [u8]) -> io::Result<()> {
        self.header.seal(entries, self.end);
        let end = self.end + entries.len() as u64;
        self.zeros_from = self.zeros_from.max(end);
        self.file.write_at(entries, self.end)?;
        if !faults::is_planted("journal-not-synced") {
            self.file.fdatasync()?;
        }
        self.end = end;
        Ok(())
    }
}
