//! Reads numbers and slices from the front of a message. Never reads past its end, and never reserves memory for a
//! length that the remaining bytes could not fill.

use bytes::Bytes;

use super::STRING_BYTES_MAX;
use super::error::DecodeError;
use super::tags::UnknownTags;

/// A cursor over bytes. The [`Bytes`] that it returns share its memory.
#[derive(Clone, Debug)]
pub struct Reader {
    bytes: Bytes,
    position: usize,
    flexible: bool,
    /// The memory that elements of arrays may still use, in bytes.
    room: usize,
}

impl Reader {
    /// A reader at the first of `bytes`.
    pub fn new(bytes: Bytes) -> Self {
        Self { bytes, position: 0, flexible: false, room: usize::MAX }
    }

    /// A reader of untrusted bytes: the elements of all arrays may use `room` bytes of memory in total. An empty string
    /// is one byte on the wire, but 24 in memory.
    pub fn within(bytes: Bytes, room: usize) -> Self {
        Self { room, ..Self::new(bytes) }
    }

    /// Reserves memory for `count` elements of `size` bytes each.
    #[inline]
    pub(super) fn take_room(&mut self, count: usize, size: usize) -> Result<(), DecodeError> {
        let taken = count.saturating_mul(size);
        self.room = self.room.checked_sub(taken).ok_or(DecodeError::Room)?;
        Ok(())
    }

    /// The number of bytes read so far.
    pub fn position(&self) -> usize {
        self.position
    }

    /// The number of remaining bytes.
    pub fn remaining(&self) -> usize {
        self.bytes.len() - self.position
    }

    /// All remaining bytes. The position stays.
    #[cfg(test)]
    pub(crate) fn rest(&self) -> Bytes {
        self.bytes.slice(self.position..)
    }

    /// Whether the message being read is flexible: compact lengths, tagged fields.
    pub(crate) fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Sets whether the following bytes are flexible.
    pub(crate) fn set_flexible(&mut self, flexible: bool) {
        self.flexible = flexible;
    }

    fn unread(&self) -> &[u8] {
        self.bytes.get(self.position..).unwrap_or_default()
    }

    /// The next `N` bytes.
    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let array = *self.unread().first_chunk::<N>().ok_or(DecodeError::Truncated)?;
        self.position += N;
        Ok(array)
    }

    /// The next `size` bytes, borrowed.
    #[inline]
    pub fn slice(&mut self, size: usize) -> Result<&[u8], DecodeError> {
        let start = self.position;
        let slice =
            self.bytes.get(start..start.saturating_add(size)).ok_or(DecodeError::Truncated)?;
        self.position = start + size;
        Ok(slice)
    }

    /// The next `size` bytes, sharing the reader's memory.
    pub fn bytes(&mut self, size: usize) -> Result<Bytes, DecodeError> {
        if size > self.remaining() {
            return Err(DecodeError::Truncated);
        }
        let bytes = self.bytes.slice(self.position..self.position + size);
        self.position += size;
        Ok(bytes)
    }

    #[inline]
    pub(crate) fn i8(&mut self) -> Result<i8, DecodeError> {
        self.array().map(i8::from_be_bytes)
    }

    /// Reads a big-endian `i16`.
    #[inline]
    pub fn i16(&mut self) -> Result<i16, DecodeError> {
        self.array().map(i16::from_be_bytes)
    }

    /// Reads a big-endian `i32`.
    #[inline]
    pub fn i32(&mut self) -> Result<i32, DecodeError> {
        self.array().map(i32::from_be_bytes)
    }

    /// An unsigned varint of up to five bytes. Bits beyond the 32nd are dropped, as Kafka does.
    #[inline]
    pub fn uvarint(&mut self) -> Result<u32, DecodeError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.array()?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(DecodeError::Varint)
    }

    /// The length before an array or byte string; negative for null.
    #[inline]
    pub(super) fn length(&mut self) -> Result<i32, DecodeError> {
        if self.flexible { Ok((self.uvarint()? as i32).wrapping_sub(1)) } else { self.i32() }
    }

    /// The length before a string; none for null.
    pub(in crate::wire) fn string_size(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = if self.flexible { self.length()? } else { i32::from(self.i16()?) };
        let Ok(size) = usize::try_from(length) else { return Ok(None) };
        if size > STRING_BYTES_MAX {
            return Err(DecodeError::StringLength(length));
        }
        Ok(Some(size))
    }

    /// The number of tagged fields that follow. A number beyond 2^31 counts as 0, as in Kafka.
    #[inline]
    pub(crate) fn tag_count(&mut self) -> Result<i32, DecodeError> {
        self.uvarint().map(|count| count as i32)
    }

    /// The number and the stated size of a tagged field.
    pub(crate) fn tag(&mut self) -> Result<(u32, usize), DecodeError> {
        let tag = self.uvarint()?;
        let size = self.uvarint()? as i32;
        Ok((tag, usize::try_from(size).map_err(|_| DecodeError::Truncated)?))
    }

    /// Reads a tagged field of `size` bytes into `tags` without decoding it.
    pub(crate) fn unknown_tag(
        &mut self,
        tag: u32,
        size: usize,
        tags: &mut UnknownTags,
    ) -> Result<(), DecodeError> {
        let body = self.slice(size)?;
        tags.push(tag, body);
        Ok(())
    }
}
