//! Collects the batches that one call writes, each with a new header.
//!
//! Small bodies are copied into one buffer; large ones are written from the memory in which they were received.
//!
//! ```text
//! base offset i64 │ length i32 │ leader epoch i32 │ magic i8 │ crc u32 │ attributes i16 │ …   of a batch (61 bytes)
//! ╰── ours ──────╯              ╰── ours ────────╯            ╰── of all that follows ───────────────────────────▶
//! ```
//!
//! The crc does not cover the offset, so a batch gets its offset without a new crc. Only `LogAppendTime` changes bytes
//! that the crc covers. Encrypted batches are always copied.

use std::cell::RefCell;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::append::Appended;
use crate::encryption::{DataKey, Nonces, OVERHEAD};
use crate::reference::counted_size;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::{BatchHeader, checksum_of};

/// Batch bodies up to this many bytes are copied into the write buffer.
const COPY_MAX: usize = 2 << 10;
/// A buffer with more memory than this, in bytes, is not reused.
const KEPT_MAX: usize = 4 << 20;

thread_local! {
    /// The logs of a thread share one buffer, because only one of them writes at a time.
    static SPARE: RefCell<WriteBuffer> = RefCell::default();
}

/// One slice of a vectored write: a range of [`WriteBuffer::copied`], or a large body in place.
#[derive(Debug)]
enum Piece {
    Copied(Range<usize>),
    Body(Bytes),
}

/// The batches of one write.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    /// The copied bytes: all batch headers, and the bodies of small batches.
    copied: Vec<u8>,
    /// The data in order: ranges of `copied`, and large bodies.
    pieces: Vec<Piece>,
    /// The new headers, in order.
    pub(super) batches: Vec<BatchHeader>,
    /// The parsed batch headers of the append that is being processed.
    pub(super) parsed: Vec<BatchHeader>,
    /// The results of the appends, by their index in the call. They are valid once the buffer is written.
    pub(super) results: Vec<(usize, Appended)>,
    /// The length of all batches.
    pub(super) bytes: u64,
    /// Their length as `segment.bytes` counts it: see [`counted_size`].
    pub(super) counted_bytes: u64,
    /// The offset of the next batch.
    pub(super) next_offset: Offset,
    /// The size of the segment's larger index file. Buffered batches are only indexed after the write.
    pub(super) index_bytes: usize,
    /// The key that the batches are encrypted with, and the nonces for them.
    encryption: Option<(Arc<DataKey>, Nonces)>,
}

impl WriteBuffer {
    /// Adds the batch at the byte `position` of `records`, with the offset and the leader epoch of
    /// `header`. With `stamps_append_time` (for `LogAppendTime`) it also gets the header's
    /// timestamp, which needs a new crc.
    pub(super) fn push(
        &mut self,
        header: &BatchHeader,
        records: &Bytes,
        position: usize,
        stamps_append_time: bool,
    ) {
        debug_assert!(header.base_offset >= self.next_offset, "offsets only grow");
        let body_start = position + BatchHeader::SIZE;
        let end = position + header.size_in_bytes();
        self.counted_bytes += counted_size(header, &records[position..end]) + self.overhead(1);
        if self.encryption.is_some() {
            return self.push_encrypted(*header, &records[body_start..end], stamps_append_time);
        }

        // Copy the header, and the body unless it is large.
        let is_large = end - body_start > COPY_MAX;
        let header_start = self.copied.len();
        let copy_end = if is_large { body_start } else { end };
        self.copied.extend_from_slice(&records[position..copy_end]);

        // Overwrite the base offset (bytes 0 to 8) and the leader epoch (bytes 12 to 16) in the
        // copy.
        self.copied[header_start..header_start + 8]
            .copy_from_slice(&header.base_offset.to_be_bytes());
        self.copied[header_start + 12..header_start + 16]
            .copy_from_slice(&header.partition_leader_epoch.to_be_bytes());
        if stamps_append_time {
            // The new crc covers the body too, and a large body is not in the copy.
            let rest = if is_large { &records[body_start..end] } else { &[] };
            stamp(header, &mut self.copied[header_start..], rest);
        }

        self.note_added(header, header_start);
        if is_large {
            self.pieces.push(Piece::Body(records.slice(body_start..end)));
        }
    }

    /// Adds a batch with these packed records in its encrypted form.
    fn push_encrypted(&mut self, mut header: BatchHeader, records: &[u8], stamped: bool) {
        let Some((key, nonces)) = &mut self.encryption else { return };
        if stamped {
            header.crc = checksum_of([&header.encode()[BatchHeader::ATTRIBUTES_AT..], records]);
        }
        let from = self.copied.len();
        let stored = key.encrypt(&header, records, nonces, &mut self.copied);
        self.note_added(&stored, from);
    }

    /// Records the header of the batch that begins at `from` in `copied`.
    fn note_added(&mut self, header: &BatchHeader, from: usize) {
        self.bytes += header.size_in_bytes() as u64;
        self.batches.push(*header);
        self.next_offset = header.next_offset();
        let copied = from..self.copied.len();
        match self.pieces.last_mut() {
            Some(Piece::Copied(range)) => range.end = copied.end,
            _ => self.pieces.push(Piece::Copied(copied)),
        }
    }

    /// Encrypts the batches that are added from now on.
    pub(super) fn encrypt_with(&mut self, key: Arc<DataKey>) {
        self.encryption = Some((key, Nonces::random()));
    }

    pub(super) const fn is_encrypted(&self) -> bool {
        self.encryption.is_some()
    }

    /// The number of bytes that encryption adds to `batches` batches.
    pub(super) const fn overhead(&self, batches: usize) -> u64 {
        if self.is_encrypted() { (batches * OVERHEAD) as u64 } else { 0 }
    }

    pub(super) fn slices(&self) -> SmallVec<[IoSlice<'_>; 4]> {
        self.pieces
            .iter()
            .map(|piece| match piece {
                Piece::Copied(range) => IoSlice::new(&self.copied[range.clone()]),
                Piece::Body(body) => IoSlice::new(body),
            })
            .collect()
    }

    /// Takes the thread's memory for one write.
    pub(super) fn take_spare(&mut self) {
        SPARE.with_borrow_mut(|spare| std::mem::swap(self, spare));
    }

    /// Gives the buffer's memory to the next write of this thread.
    pub(super) fn recycle(&mut self) {
        if self.copied.capacity() > KEPT_MAX {
            *self = Self::default();
        }
        self.clear();
        SPARE.with_borrow_mut(|spare| std::mem::swap(self, spare));
    }

    pub(super) fn clear(&mut self) {
        self.copied.clear();
        self.pieces.clear();
        self.batches.clear();
        self.results.clear();
        self.bytes = 0;
        self.counted_bytes = 0;
        self.encryption = None;
    }
}

/// Writes the timestamp and its type into the batch that consists of `copied` and `rest`, and updates its crc.
fn stamp(header: &BatchHeader, copied: &mut [u8], rest: &[u8]) {
    let attributes = BatchHeader::ATTRIBUTES_AT;
    let time = BatchHeader::MAX_TIMESTAMP_AT;
    copied[attributes..attributes + 2].copy_from_slice(&header.attributes.to_be_bytes());
    copied[time..time + 8].copy_from_slice(&header.max_timestamp.to_be_bytes());
    let crc = checksum_of([&copied[attributes..], rest]);
    copied[BatchHeader::CRC_AT..attributes].copy_from_slice(&crc.to_be_bytes());
}
