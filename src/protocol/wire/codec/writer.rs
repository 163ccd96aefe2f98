//! Appends numbers and slices to a message.

use bytes::{BufMut, Bytes, BytesMut};

use super::error::EncodeError;

/// Appends values to a buffer.
#[derive(Debug, Default)]
pub struct Writer {
    buffer: BytesMut,
    flexible: bool,
    /// The error codes written so far, each with its count.
    errors: ErrorCounts,
}

/// Error codes, each with its count.
pub type ErrorCounts = Vec<(i16, u32)>;

impl Writer {
    /// A writer with an empty buffer.
    pub fn new() -> Self {
        Self::default()
    }

    /// A writer with room for `capacity` bytes.
    pub fn with_capacity(capacity: usize) -> Self {
        Self::from(BytesMut::with_capacity(capacity))
    }

    /// The number of bytes written so far.
    pub fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// The buffer, for writers of other formats.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// The buffer with all written bytes.
    pub fn into_buffer(self) -> BytesMut {
        self.buffer
    }

    /// The written bytes, in shared memory.
    pub fn freeze(self) -> Bytes {
        self.buffer.freeze()
    }

    /// Whether the message being written is flexible.
    pub fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Sets whether the following bytes are flexible.
    pub fn set_flexible(&mut self, flexible: bool) {
        self.flexible = flexible;
    }

    /// Notes an error code of the message being written; 0 is none.
    #[inline]
    pub(crate) fn note_error(&mut self, code: i16) {
        if code == 0 {
            return;
        }
        match self.errors.iter_mut().find(|(noted, _)| *noted == code) {
            Some((_, count)) => *count = count.saturating_add(1),
            None => self.errors.push((code, 1)),
        }
    }

    /// Returns the errors noted so far, and clears them.
    pub fn take_errors(&mut self) -> ErrorCounts {
        std::mem::take(&mut self.errors)
    }

    /// Continues with the error counts of another writer.
    pub fn resume_errors(&mut self, errors: ErrorCounts) {
        self.errors = errors;
    }

    /// Appends raw bytes.
    #[inline]
    pub fn put(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    #[inline]
    pub(crate) fn i8(&mut self, value: i8) {
        self.buffer.put_i8(value);
    }

    /// Writes a big-endian `i16`.
    #[inline]
    pub fn i16(&mut self, value: i16) {
        self.buffer.put_i16(value);
    }

    /// Writes a big-endian `i32`.
    #[inline]
    pub fn i32(&mut self, value: i32) {
        self.buffer.put_i32(value);
    }

    /// An unsigned varint of up to five bytes.
    #[inline]
    pub fn uvarint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.buffer.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.buffer.put_u8(value as u8);
    }

    /// The length before an array or byte string; none for null.
    #[inline]
    pub(super) fn length(&mut self, length: Option<usize>) -> Result<(), EncodeError> {
        let length = match length {
            None => -1,
            Some(length) => i32::try_from(length).map_err(|_| EncodeError::Length(length))?,
        };
        if self.flexible {
            self.uvarint(length.wrapping_add(1) as u32);
        } else {
            self.i32(length);
        }
        Ok(())
    }

    /// Begins the `count` tagged fields of a struct. Writes nothing in versions without tagged fields.
    #[inline]
    pub fn tag_count(&mut self, count: usize) -> Result<(), EncodeError> {
        if self.flexible {
            self.uvarint(u32::try_from(count).map_err(|_| EncodeError::Length(count))?);
        } else if count > 0 {
            return Err(EncodeError::Tags);
        }
        Ok(())
    }

    /// Writes a tagged field: its number, its size, and the output of `body`.
    pub fn tagged(
        &mut self,
        tag: u32,
        body: impl FnOnce(&mut Self) -> Result<(), EncodeError>,
    ) -> Result<(), EncodeError> {
        self.uvarint(tag);
        let start = self.buffer.len();
        // The size is known only afterwards. Reserve one byte for it, which is usually enough.
        self.buffer.put_u8(0);
        body(self)?;
        self.put_size(start)
    }

    /// Writes the size of everything after the byte at `start` into that byte. Makes room if one byte is not enough.
    fn put_size(&mut self, start: usize) -> Result<(), EncodeError> {
        let end = self.buffer.len();
        let size = u32::try_from(end - start - 1).map_err(|_| EncodeError::Length(end - start))?;
        let extra_bytes = uvarint_size(size) - 1;
        if extra_bytes > 0 {
            self.buffer.resize(end + extra_bytes, 0);
            self.buffer.copy_within(start + 1..end, start + 1 + extra_bytes);
        }

        let mut rest = size;
        for byte in self.buffer.iter_mut().skip(start).take(extra_bytes) {
            *byte = rest as u8 | 0x80;
            rest >>= 7;
        }
        if let Some(last) = self.buffer.get_mut(start + extra_bytes) {
            *last = rest as u8;
        }
        Ok(())
    }
}

impl From<BytesMut> for Writer {
    /// A writer that appends to `buffer`.
    fn from(buffer: BytesMut) -> Self {
        Self { buffer, ..Self::default() }
    }
}

/// The size of an unsigned varint in bytes.
pub(crate) fn uvarint_size(value: u32) -> usize {
    (38 - (value | 1).leading_zeros() as usize) / 7
}
