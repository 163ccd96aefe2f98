//! A frame with stored records in it, which are read from their files only while they are sent.
//!
//! The caller writes the fields around the records by the generated codec. Only the lengths that span several pieces
//! are written here. After the frame's length is written, exactly so many bytes must follow. A file that has become
//! shorter, or is damaged, ends the connection (see `net::output`).

use std::io;

use bytes::{Bytes, BytesMut};

use super::answer::{Outgoing, Part};
use super::context::Head;
use super::{begin_frame, end_frame};
use vltava_log::view::RecordsSlice;
use vltava_protocol::wire::codec::{EncodeError, Writer};
use vltava_protocol::wire::message::{Message, Request};

/// Pieces smaller than this are read into the frame: a copy is cheaper than a system call.
pub(super) const COPY_BYTES_MAX: usize = 16 * 1024;
/// The limit for copied bytes in one response. Otherwise a client could fetch ten thousand partitions, read nothing,
/// and keep all the copies in memory.
pub(super) const COPIED_BYTES_MAX: usize = 1 << 20;

/// A response frame under construction, as a list of pieces. The last piece is still being written.
pub(super) struct Rope {
    /// The finished pieces.
    pieces: Vec<Part>,
    /// The current piece, always bytes.
    pub(super) writer: Writer,
    /// Whether lengths are varints, and structures end in tags (KIP-482).
    pub(super) flexible: bool,
    pub(super) version: i16,
    /// The size of all copied records.
    copied_bytes: usize,
}

/// The records of one slice.
pub(super) enum Loaded {
    Copied(Bytes),
    Shared(Bytes),
    File(RecordsSlice),
}

impl Loaded {
    const fn len(&self) -> usize {
        match self {
            Self::Copied(bytes) | Self::Shared(bytes) => bytes.len(),
            Self::File(piece) => piece.len,
        }
    }
}

impl Rope {
    /// Begins the frame of a response to an `R`.
    pub(super) fn begin<R: Request>(head: Head) -> Result<Self, EncodeError> {
        let (version, flexible) = (head.version, R::Response::is_flexible(head.version));
        let mut writer = begin_frame::<R>(head)?;
        writer.set_flexible(flexible);
        Ok(Self { pieces: Vec::new(), writer, flexible, version, copied_bytes: 0 })
    }

    /// Writes the length of an array. A compact length is one higher, because 0 means null.
    pub(super) fn count(&mut self, count: usize) {
        if self.flexible {
            self.writer.uvarint(count as u32 + 1);
        } else {
            self.writer.i32(count as i32);
        }
    }

    /// Ends a structure without tagged fields.
    pub(super) fn no_tags(&mut self) {
        if self.flexible {
            self.writer.uvarint(0);
        }
    }

    /// Reads the small slices. Large ones are sent from their files. Empty if there are no bytes at all.
    pub(super) fn load(&mut self, slices: &[RecordsSlice]) -> io::Result<Vec<Loaded>> {
        let slices = slices.iter().filter(|slice| slice.len > 0);
        slices.map(|slice| load(slice, &mut self.copied_bytes)).collect()
    }

    /// Writes records with their length.
    pub(super) fn records(&mut self, slices: Vec<Loaded>) {
        self.count(slices.iter().map(Loaded::len).sum());
        for slice in slices {
            let part = match slice {
                Loaded::Copied(bytes) => {
                    self.writer.put(&bytes);
                    continue;
                }
                Loaded::Shared(bytes) => Part::Shared(bytes),
                Loaded::File(file) => Part::File(file),
            };
            let mut done = std::mem::replace(&mut self.writer, Writer::with_capacity(64));
            self.writer.resume_errors(done.take_errors());
            self.pieces.push(Part::Bytes(done.into_buffer()));
            self.writer.set_flexible(self.flexible);
            self.pieces.push(part);
        }
    }

    /// Ends the frame.
    pub(super) fn finish(mut self) -> Outgoing {
        let errors = self.writer.take_errors();
        self.pieces.push(Part::Bytes(self.writer.into_buffer()));
        let more_bytes = self.pieces.iter().skip(1).map(Part::len).sum();
        let mut pieces = self.pieces.into_iter();
        let head = match pieces.next() {
            Some(Part::Bytes(head)) => end_frame(head, more_bytes),
            _ => BytesMut::new(),
        };
        Outgoing { head, tail: pieces.collect(), errors }
    }
}

/// Reads a small slice. A large one is sent from its file.
fn load(slice: &RecordsSlice, copied_bytes: &mut usize) -> io::Result<Loaded> {
    let is_large = slice.len > COPY_BYTES_MAX || *copied_bytes + slice.len > COPIED_BYTES_MAX;
    if let Some(bytes) = slice.bytes().filter(|_| is_large) {
        return Ok(Loaded::Shared(bytes.clone()));
    }
    if is_large {
        return Ok(Loaded::File(slice.clone()));
    }
    *copied_bytes += slice.len;
    if let Some(bytes) = slice.bytes() {
        return Ok(Loaded::Copied(bytes.clone()));
    }
    let mut bytes = Vec::new();
    slice.read_into(&mut bytes)?;
    Ok(Loaded::Copied(bytes.into()))
}
