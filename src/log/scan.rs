//! Walks over the batches of a file: by their headers alone, or whole.
//!
//! No length is trusted: the walk ends at the first batch that does not fit, does not parse or does not have higher
//! offsets, and the caller gets the reason.
//!
//! There are two read sizes: with 4 KiB, a walk over headers skips most of a large batch; with 1 MiB, a walk over whole
//! batches reads each byte once.

use std::io;

use crate::files::File;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::{Batch, BatchHeader, RecordsError};

/// The read size in bytes when only batch headers are scanned.
const HEADER_WINDOW: usize = 4 << 10;
/// The read size in bytes when whole batches are scanned.
const BATCH_WINDOW: usize = 1 << 20;

/// A batch that a scan has found: its position and header.
#[derive(Clone, Copy, Debug)]
pub struct LocatedBatch {
    /// The position of the batch's first byte.
    pub position: u64,
    pub header: BatchHeader,
}

impl LocatedBatch {
    /// The position after the batch's last byte.
    pub const fn end(&self) -> u64 {
        self.position + self.header.size_in_bytes() as u64
    }
}

/// The reason why a scan stopped before the end.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    /// The read failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The bytes are not a batch.
    #[error("{0}")]
    Records(#[from] RecordsError),
    /// The batch is longer than the rest of the file.
    #[error("the batch is cut short")]
    Short,
    /// The batch's offsets are not above those of the batch before it.
    #[error("offset {0} is out of order")]
    Order(Offset),
    /// The batch's last offset is before its first.
    #[error("the batch's last offset is below its first")]
    Backwards,
    /// The batch is encrypted, and its key is missing from the file of data keys.
    #[error("the data key {0:08x} of the batch is lost")]
    Key(u32),
}

/// Walks over the batches of `file` between two positions.
pub struct Scanner<'a> {
    file: &'a dyn File,
    position: u64,
    /// Nothing from this position on is read, because the writer may be appending there.
    end: u64,
    /// The lowest offset that the next batch may have.
    next_offset_min: Offset,
    /// The bytes that one read takes, unless more are needed.
    window: usize,
    /// Bytes from this position on are read only when they are asked for.
    ahead_end: u64,
    /// The read buffer, whose first `filled` bytes are valid. It never shrinks, so that it need not
    /// be cleared for each read.
    buffer: Vec<u8>,
    filled: usize,
    /// The position of the buffer in the file.
    buffer_position: u64,
    /// Whether the buffer keeps all bytes of the walk.
    keeps_all_bytes: bool,
}

impl<'a> Scanner<'a> {
    /// Reads headers only, from `position` to `end`; offsets must not be below `first_offset`.
    pub fn headers(file: &'a dyn File, position: u64, end: u64, first_offset: Offset) -> Self {
        Self {
            file,
            position,
            end,
            next_offset_min: first_offset,
            window: HEADER_WINDOW,
            ahead_end: end,
            buffer: Vec::new(),
            filled: 0,
            buffer_position: position,
            keeps_all_bytes: false,
        }
    }

    /// Reads whole batches, in large pieces.
    pub fn batches(file: &'a dyn File, position: u64, end: u64, first_offset: Offset) -> Self {
        Self { window: BATCH_WINDOW, ..Self::headers(file, position, end, first_offset) }
    }

    /// For a walk that ends with the header at `position`: reads no further ahead.
    pub(crate) fn stopping_at(self, position: u64) -> Self {
        Self { ahead_end: self.end.min(position + BatchHeader::SIZE as u64), ..self }
    }

    /// For a walk whose batches are needed afterwards: [`Scanner::into_buffer`] then begins with them.
    pub(crate) fn keeping_in(self, buffer: Vec<u8>) -> Self {
        Self { buffer, keeps_all_bytes: true, ..self }
    }

    pub(crate) fn into_buffer(self) -> Vec<u8> {
        self.buffer
    }

    /// The position after the last valid batch.
    pub const fn position(&self) -> u64 {
        self.position
    }

    /// Reads the header of the next batch, checks its length and offsets, and moves past the batch.
    /// Returns `None` at the end.
    pub fn next_header(&mut self) -> Result<Option<LocatedBatch>, ScanError> {
        // A damaged index may lead to any position.
        let left = self.end.checked_sub(self.position).ok_or(ScanError::Short)?;
        if left == 0 {
            return Ok(None);
        }
        if left < BatchHeader::SIZE as u64 {
            return Err(ScanError::Short);
        }

        let header = BatchHeader::parse(self.bytes(self.position, BatchHeader::SIZE)?)?
            .ok_or(ScanError::Short)?;
        let located = LocatedBatch { position: self.position, header };
        if located.end() > self.end {
            return Err(ScanError::Short);
        }
        if header.last_offset_delta < 0 {
            return Err(ScanError::Backwards);
        }
        if header.base_offset < self.next_offset_min {
            return Err(ScanError::Order(header.base_offset));
        }

        self.position = located.end();
        self.next_offset_min = header.next_offset();
        Ok(Some(located))
    }

    /// The whole batch that [`Scanner::next_header`] has found.
    pub fn batch(&mut self, located: &LocatedBatch) -> Result<Batch<'_>, ScanError> {
        let bytes = self.bytes(located.position, located.header.size_in_bytes())?;
        Batch::parse(bytes)?.ok_or(ScanError::Short)
    }

    /// Returns `len` bytes at `position` in the file. If the buffer lacks them, they are read, with
    /// as many following bytes as the read size (`window`) allows.
    fn bytes(&mut self, position: u64, len: usize) -> Result<&[u8], ScanError> {
        // The index of `position` in the buffer, unless it lies before the buffer.
        let index =
            position.checked_sub(self.buffer_position).and_then(|from| usize::try_from(from).ok());
        let (from, needed) = match index {
            Some(from) if from + len <= self.filled => return Ok(&self.buffer[from..from + len]),
            // The caller wants all bytes of the walk afterwards, so the buffer keeps its content
            // and is extended. The next header comes with the same read.
            Some(from) if self.keeps_all_bytes => (from, len + BatchHeader::SIZE),
            // The buffer starts anew at `position`.
            _ => {
                self.buffer_position = position;
                self.filled = 0;
                (0, len)
            }
        };

        // Read a window, but not beyond the limit for reading ahead unless the bytes are needed,
        // and never beyond the scan's end.
        let bytes_to_end = usize::try_from(self.end - position).unwrap_or(usize::MAX);
        let read_ahead_max =
            usize::try_from(self.ahead_end.saturating_sub(position)).unwrap_or(usize::MAX);
        let end = from + self.window.min(read_ahead_max).max(needed).min(bytes_to_end);
        if let Some(more) = end.checked_sub(self.buffer.len()) {
            self.buffer.reserve_exact(more);
            self.buffer.resize(end, 0);
        }

        let read_position = self.buffer_position + self.filled as u64;
        self.filled += self.file.read_at(&mut self.buffer[self.filled..end], read_position)?;
        self.buffer[..self.filled].get(from..from + len).ok_or(ScanError::Short)
    }
}
