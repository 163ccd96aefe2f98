//! Builds a response frame with stored records in it, which are read from their files only while
//! they are sent.
//!
//! The caller writes the fields around the records by the generated codec. Only the lengths that span several pieces
//! are written here. After the frame's length is written, exactly so many bytes must follow. A file that has become
//! shorter, or is damaged, ends the connection (see `net::output`).

use std::io;

use bytes::BytesMut;

use super::answer::{Outgoing, Part};
use super::context::Head;
use super::{begin_frame_with_room, end_frame};
use vltava_log::view::RecordsSlice;
use vltava_protocol::wire::codec::{EncodeError, Writer};
use vltava_protocol::wire::message::{Message, Request};

/// Pieces smaller than this are read into the frame: a copy is cheaper than a system call.
pub(super) const SLICE_COPY_BYTES_MAX: usize = 16 * 1024;
/// The limit for copied bytes in one response. Otherwise a client could fetch ten thousand partitions, read nothing,
/// and keep all the copies in memory.
pub(super) const RESPONSE_COPY_BYTES_MAX: usize = 1 << 20;

/// Room for the fields of a response, or of one of its partitions.
const FIELDS_BYTES: usize = 64;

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

impl Rope {
    /// Begins the frame of a response to an `R`, with room for partitions whose records have these `sizes`.
    pub(super) fn begin<R: Request>(
        head: Head,
        sizes: impl IntoIterator<Item = usize>,
    ) -> Result<Self, EncodeError> {
        let version = head.version;
        let flexible = R::Response::is_flexible(head.version);
        let copied = sizes.into_iter().take_while(|size| *size <= SLICE_COPY_BYTES_MAX);
        let room = copied.fold(FIELDS_BYTES, |room, size| room + size + FIELDS_BYTES);
        let mut writer = begin_frame_with_room::<R>(head, room.min(RESPONSE_COPY_BYTES_MAX))?;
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

    /// Reads those of `slices` into memory that will be copied into the frame. Large ones are sent
    /// from their files. Removes the empty slices, and after an error all slices.
    pub(super) fn load(&self, slices: &mut Vec<RecordsSlice>) -> io::Result<()> {
        slices.retain(|slice| slice.len > 0);
        let mut copied_bytes = self.copied_bytes;
        for slice in slices.iter_mut() {
            if !reserve_copy(slice.len, &mut copied_bytes) || slice.bytes().is_some() {
                continue;
            }
            let mut bytes = Vec::new();
            if let Err(error) = slice.read_into(&mut bytes) {
                slices.clear();
                return Err(error);
            }
            *slice = RecordsSlice::in_memory(bytes.into());
        }
        Ok(())
    }

    /// Writes records with their length, after [`Self::load`]. Small slices are copied into the
    /// frame, and each other slice becomes a piece of its own.
    pub(super) fn records(&mut self, slices: Vec<RecordsSlice>) {
        self.count(slices.iter().map(|slice| slice.len).sum());
        for slice in slices {
            let part = match slice.bytes() {
                Some(bytes) if reserve_copy(slice.len, &mut self.copied_bytes) => {
                    self.writer.put(bytes);
                    continue;
                }
                Some(bytes) => Part::Shared(bytes.clone()),
                None => Part::File(slice),
            };

            // End the current piece, and begin a new one for the fields after these records.
            let mut done = std::mem::replace(&mut self.writer, Writer::with_capacity(64));
            self.writer.resume_errors(done.take_errors());
            self.pieces.push(Part::Bytes(done.into_buffer()));
            self.writer.set_flexible(self.flexible);
            self.pieces.push(part);
        }
    }

    /// Ends the frame, and writes its length in front.
    pub(super) fn finish(mut self) -> Outgoing {
        let errors = self.writer.take_errors();
        if self.pieces.is_empty() {
            return Outgoing { errors, ..end_frame(self.writer.into_buffer(), 0).into() };
        }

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

/// Whether a slice of `len` bytes is copied into the frame. If so, adds it to `copied_bytes`.
fn reserve_copy(len: usize, copied_bytes: &mut usize) -> bool {
    let fits = len <= SLICE_COPY_BYTES_MAX && *copied_bytes + len <= RESPONSE_COPY_BYTES_MAX;
    if fits {
        *copied_bytes += len;
    }
    fits
}
