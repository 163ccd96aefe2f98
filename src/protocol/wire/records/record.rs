//! A decompressed record, borrowed from its batch, and an iterator over all records.

use std::borrow::Cow;

use super::error::RecordsError;
use super::header::{BatchHeader, NO_SEQUENCE, TimestampType, increment_sequence};
use crate::types::{Millis, Offset};
use crate::wire::varint::{VarintError, read_varint, read_varlong};

/// One record.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    pub offset: Offset,
    /// The record's timestamp, set by the producer or by the leader.
    pub timestamp: Millis,
    /// The record's sequence number; −1 without a producer.
    pub sequence: i32,
    /// The record's attributes. Kafka defines none.
    pub attributes: i8,
    pub key: Option<&'a [u8]>,
    /// The record's value; none is a tombstone.
    pub value: Option<&'a [u8]>,
    pub headers: Headers<'a>,
    /// The record's size in the decompressed batch, including the length field.
    pub size_in_bytes: usize,
}

/// A record without its key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartialRecord {
    pub offset: Offset,
    pub timestamp: Millis,
    /// The length of the record's key; −1 for a null key.
    pub key_size: i32,
    /// The length of the record's value; −1 for a null value.
    pub value_size: i32,
}

/// The headers of a record, already checked.
#[derive(Clone, Copy, Debug, Default)]
pub struct Headers<'a> {
    count: usize,
    bytes: &'a [u8],
}

/// One header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    /// The key, which should be UTF-8.
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
}

impl<'a> RecordHeader<'a> {
    /// The key as text, with U+FFFD in place of invalid bytes.
    pub fn key_text(&self) -> Cow<'a, str> {
        String::from_utf8_lossy(self.key)
    }
}

/// A copy of a record's headers, which takes no more memory than they take in the record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopiedHeaders {
    count: usize,
    bytes: Vec<u8>,
}

impl CopiedHeaders {
    /// The headers, in their order.
    pub fn headers(&self) -> Headers<'_> {
        Headers { count: self.count, bytes: &self.bytes }
    }

    /// The size of the headers in a record.
    pub const fn size_in_bytes(&self) -> usize {
        self.bytes.len()
    }
}

impl Headers<'_> {
    /// Whether there are no headers.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Copies the headers out of their batch.
    pub fn to_copy(&self) -> CopiedHeaders {
        CopiedHeaders { count: self.count, bytes: self.bytes.to_vec() }
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = RecordHeader<'a>;

    fn next(&mut self) -> Option<RecordHeader<'a>> {
        self.count = self.count.checked_sub(1)?;
        let mut cursor = Cursor { data: self.bytes, position: 0 };
        let key = cursor.field().ok()??;
        let value = cursor.field().ok()?;
        self.bytes = self.bytes.get(cursor.position..)?;
        Some(RecordHeader { key, value })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for Headers<'_> {}

/// The values in a batch's header that its records are relative to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Base {
    offset: Offset,
    timestamp: Millis,
    sequence: i32,
    append_time: Option<Millis>,
}

impl Base {
    pub(super) fn new(header: &BatchHeader) -> Self {
        let append_time = match header.timestamp_type() {
            TimestampType::CreateTime => None,
            TimestampType::LogAppendTime => Some(header.max_timestamp),
        };
        let offset = header.base_offset;
        let timestamp = header.base_timestamp;
        let sequence = header.base_sequence;
        Self { offset, timestamp, sequence, append_time }
    }

    pub(super) fn offset(&self, delta: i32) -> Offset {
        self.offset.wrapping_add(i64::from(delta))
    }

    pub(super) fn timestamp(&self, delta: i64) -> Millis {
        self.append_time.unwrap_or_else(|| self.timestamp.wrapping_add(delta))
    }

    fn sequence(&self, delta: i32) -> i32 {
        if self.sequence >= 0 { increment_sequence(self.sequence, delta) } else { NO_SEQUENCE }
    }
}

/// An iterator over the decompressed records of a batch. An error is the last item. Missing records and additional
/// bytes are errors; only if the header counts no records, additional bytes are ignored, as in Kafka.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    base: Base,
    /// The number of records that are still to come, by the header's count.
    left: i32,
    data: &'a [u8],
    position: usize,
    ended: bool,
}

impl<'a> Records<'a> {
    pub(super) fn new(header: &BatchHeader, data: &'a [u8]) -> Self {
        Self {
            base: Base::new(header),
            left: header.records_count,
            data,
            position: 0,
            ended: header.records_count == 0,
        }
    }

    /// Calls `visit` for the remaining records, without their keys, values and headers. That takes a
    /// third of the iterator's time.
    pub(crate) fn walk(mut self, mut visit: impl FnMut(PartialRecord)) -> Result<(), RecordsError> {
        let mut cursor = Cursor { data: self.data, position: self.position };
        while self.left > 0 && !self.ended {
            self.left -= 1;
            visit(cursor.partial(&self.base)?);
        }
        self.position = cursor.position;
        self.check_end()
    }

    /// Calls `visit` for the remaining records.
    pub(super) fn walk_whole(
        mut self,
        mut visit: impl FnMut(&Record<'a>),
    ) -> Result<(), RecordsError> {
        while self.left > 0 && !self.ended {
            self.left -= 1;
            visit(&Record::parse(&self.base, self.data, &mut self.position)?);
        }
        self.check_end()
    }

    /// Checks the end of the batch after a walk over its records.
    #[inline(always)]
    fn check_end(&mut self) -> Result<(), RecordsError> {
        if self.ended {
            return Ok(());
        }
        match self.end() {
            Some(Err(error)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Ends the iteration. Returns an error if the count of records is negative, or if bytes are
    /// left after the last record.
    fn end(&mut self) -> Option<Result<Record<'a>, RecordsError>> {
        self.ended = true;
        if self.left < 0 {
            return Some(Err(invalid(format!(
                "Found invalid record count {} in magic v2 batch",
                self.left
            ))));
        }
        (self.position < self.data.len()).then_some(Err(REMAINING))
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, RecordsError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        if self.left <= 0 {
            return self.end();
        }
        self.left -= 1;
        match Record::parse(&self.base, self.data, &mut self.position) {
            Ok(record) => Some(Ok(record)),
            Err(fault) => {
                self.ended = true;
                Some(Err(fault.into()))
            }
        }
    }
}

/// An error of a record. It has only one or two machine words, so that the loop over the records
/// keeps it in registers.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Eof,
    Structure,
    SizeTooLong(u64),
    HeaderCount(i32),
    HeadersBeyond(i32),
    HeaderKey(i32),
    Size { size: i32, read: usize },
}

impl From<Fault> for RecordsError {
    #[cold]
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Eof => EOF,
            Fault::Structure => STRUCTURE,
            Fault::SizeTooLong(value) => size_error(VarintError::TooLong(value)),
            Fault::HeaderCount(count) => {
                invalid(format!("Found invalid number of record headers {count}"))
            }
            Fault::HeadersBeyond(count) => invalid(format!(
                "Found invalid number of record headers. {count} is larger than the remaining size of the buffer"
            )),
            Fault::HeaderKey(length) => {
                invalid(format!("Invalid negative header key size {length}"))
            }
            Fault::Size { size, read } => invalid(format!(
                "Invalid record size: expected to read {size} bytes in record payload, but instead read {read}"
            )),
        }
    }
}

pub(super) const EOF: RecordsError =
    RecordsError::Record(Cow::Borrowed("Incorrect declared batch size, premature EOF reached"));
pub(super) const REMAINING: RecordsError = RecordsError::Record(Cow::Borrowed(
    "Incorrect declared batch size, records still remaining in file",
));
pub(super) const STRUCTURE: RecordsError =
    RecordsError::Record(Cow::Borrowed("Found invalid record structure"));

pub(super) fn invalid(how: String) -> RecordsError {
    RecordsError::Record(Cow::Owned(how))
}

/// Kafka's error for an invalid length field of a record.
pub(super) fn size_error(error: VarintError) -> RecordsError {
    match error {
        VarintError::Eof => EOF,
        VarintError::TooLong(value) => invalid(format!(
            "Varint is too long, the most significant bit in the 5th byte is set, converted value: {value:x}"
        )),
    }
}

impl<'a> Record<'a> {
    /// The record without its key, value and headers.
    #[inline(always)]
    pub(crate) fn partial(&self) -> PartialRecord {
        let size = |field: Option<&[u8]>| {
            field.map_or(-1, |bytes| i32::try_from(bytes.len()).unwrap_or(i32::MAX))
        };
        let key_size = size(self.key);
        let value_size = size(self.value);
        PartialRecord { offset: self.offset, timestamp: self.timestamp, key_size, value_size }
    }

    /// Reads the record at `position`, and moves `position` behind it.
    #[inline(always)]
    fn parse(base: &Base, data: &'a [u8], position: &mut usize) -> Result<Self, Fault> {
        let mut cursor = Cursor { data, position: *position };
        let size = cursor.size()?;
        let begin = cursor.position;
        let record = Self::body(base, size, &mut cursor)?;
        let size_in_bytes = record.size_in_bytes + begin - *position;
        *position = cursor.position;
        Ok(Self { size_in_bytes, ..record })
    }

    /// The record at the start of `data`; none if it is incomplete, malformed, or larger than `max_bytes`.
    #[inline(always)]
    pub(super) fn within(base: &Base, data: &'a [u8], max_bytes: usize) -> Option<Self> {
        Self::parse(base, data, &mut 0).ok().filter(|record| record.size_in_bytes <= max_bytes)
    }

    /// Decodes a record from `body`. The record should have `size` bytes.
    pub(super) fn parse_body(base: &Base, size: i32, body: &'a [u8]) -> Result<Self, RecordsError> {
        Ok(Self::body(base, size, &mut Cursor { data: body, position: 0 })?)
    }

    /// Reads a record after its length field, and checks that it has `size` bytes. `base` has the batch's
    /// first offset, timestamp and sequence number, to which the record's deltas are added.
    #[inline(always)]
    fn body(base: &Base, size: i32, cursor: &mut Cursor<'a>) -> Result<Self, Fault> {
        let begin = cursor.position;
        let attributes = cursor.byte()? as i8;
        let timestamp_delta = cursor.varlong()?;
        let offset_delta = cursor.varint()?;
        let key = cursor.field()?;
        let value = cursor.field()?;
        let headers = cursor.headers()?;

        let read = cursor.position - begin;
        if size as usize != read {
            return Err(Fault::Size { size, read });
        }
        Ok(Self {
            offset: base.offset(offset_delta),
            timestamp: base.timestamp(timestamp_delta),
            sequence: base.sequence(offset_delta),
            attributes,
            key,
            value,
            headers,
            size_in_bytes: read,
        })
    }
}

impl PartialRecord {
    /// Reads the record at the start of `data`, and returns its size too. Returns `None` if it is
    /// incomplete, malformed, or larger than `max_bytes`.
    #[inline(always)]
    pub(super) fn within(base: &Base, data: &[u8], max_bytes: usize) -> Option<(Self, usize)> {
        let mut cursor = Cursor { data, position: 0 };
        let size = cursor.size().ok()?;
        let bytes = usize::try_from(size).ok()?;
        if bytes > max_bytes || bytes > data.len() - cursor.position {
            return None;
        }
        let record = cursor.partial_body(base, size).ok()?;
        Some((record, cursor.position))
    }
}

/// A position within a record.
struct Cursor<'a> {
    data: &'a [u8],
    position: usize,
}

impl<'a> Cursor<'a> {
    /// Skips a record.
    #[inline(always)]
    fn partial(&mut self, base: &Base) -> Result<PartialRecord, Fault> {
        let size = self.size()?;
        self.partial_body(base, size)
    }

    /// Skips a record after its length field.
    #[inline(always)]
    fn partial_body(&mut self, base: &Base, size: i32) -> Result<PartialRecord, Fault> {
        let begin = self.position;
        self.byte()?; // Skip the record's attributes.
        let timestamp_delta = self.varlong()?;
        let offset_delta = self.varint()?;
        let key_size = self.skip()?;
        let value_size = self.skip()?;
        self.headers()?;

        let read = self.position - begin;
        if size as usize != read {
            return Err(Fault::Size { size, read });
        }
        let offset = base.offset(offset_delta);
        let timestamp = base.timestamp(timestamp_delta);
        Ok(PartialRecord { offset, timestamp, key_size, value_size })
    }

    /// Skips a length field and as many bytes, and returns the length.
    #[inline(always)]
    fn skip(&mut self) -> Result<i32, Fault> {
        let length = self.varint()?;
        if length > 0 {
            if length as usize > self.data.len() - self.position {
                return Err(Fault::Structure);
            }
            self.position += length as usize;
        }
        Ok(length)
    }

    #[inline(always)]
    fn byte(&mut self) -> Result<u8, Fault> {
        let byte = *self.data.get(self.position).ok_or(Fault::Eof)?;
        self.position += 1;
        Ok(byte)
    }

    /// Reads a number of one or two bytes, still in zig-zag form. Most lengths and deltas are that short.
    #[inline(always)]
    fn short(&mut self) -> Option<u32> {
        let first = u32::from(*self.data.get(self.position)?);
        if first < 0x80 {
            self.position += 1;
            return Some(first);
        }
        let second = u32::from(*self.data.get(self.position + 1)?);
        if second < 0x80 {
            self.position += 2;
            return Some(first & 0x7f | second << 7);
        }
        None
    }

    /// Reads the length field of a record.
    #[inline(always)]
    fn size(&mut self) -> Result<i32, Fault> {
        if let Some(raw) = self.short() {
            return Ok((raw >> 1) as i32 ^ -((raw & 1) as i32));
        }
        self.long_varint().map_err(|error| match error {
            VarintError::Eof => Fault::Eof,
            VarintError::TooLong(value) => Fault::SizeTooLong(value),
        })
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<i32, Fault> {
        if let Some(raw) = self.short() {
            return Ok((raw >> 1) as i32 ^ -((raw & 1) as i32));
        }
        self.long_varint().map_err(|_| Fault::Structure)
    }

    #[inline(always)]
    fn varlong(&mut self) -> Result<i64, Fault> {
        if let Some(raw) = self.short() {
            return Ok(i64::from((raw >> 1) as i32 ^ -((raw & 1) as i32)));
        }
        self.long_varlong()
    }

    #[inline(never)]
    fn long_varint(&mut self) -> Result<i32, VarintError> {
        let (value, length) = read_varint(self.data.get(self.position..).unwrap_or_default())?;
        self.position += length;
        Ok(value)
    }

    #[inline(never)]
    fn long_varlong(&mut self) -> Result<i64, Fault> {
        let rest = self.data.get(self.position..).unwrap_or_default();
        let (value, length) = read_varlong(rest).map_err(|_| Fault::Structure)?;
        self.position += length;
        Ok(value)
    }

    /// Reads a length field and as many bytes. A negative length means none.
    #[inline(always)]
    fn field(&mut self) -> Result<Option<&'a [u8]>, Fault> {
        let length = self.varint()?;
        if length < 0 {
            return Ok(None);
        }
        let end = self.position.wrapping_add(length as usize);
        let bytes = self.data.get(self.position..end).ok_or(Fault::Structure)?;
        self.position = end;
        Ok(Some(bytes))
    }

    #[inline(always)]
    fn headers(&mut self) -> Result<Headers<'a>, Fault> {
        match self.varint()? {
            0 => Ok(Headers { count: 0, bytes: &[] }),
            count => self.nonempty_headers(count),
        }
    }

    /// Checks and skips `number` headers. Most records have none, so this is kept out of line.
    #[inline(never)]
    fn nonempty_headers(&mut self, number: i32) -> Result<Headers<'a>, Fault> {
        let Ok(count) = usize::try_from(number) else { return Err(Fault::HeaderCount(number)) };
        if count > self.data.len() - self.position {
            return Err(Fault::HeadersBeyond(number));
        }

        let begin = self.position;
        for _ in 0..count {
            let length = self.varint()?;
            let Ok(length) = usize::try_from(length) else { return Err(Fault::HeaderKey(length)) };
            if length > self.data.len() - self.position {
                return Err(Fault::Structure);
            }
            self.position += length;
            self.field()?;
        }
        Ok(Headers { count, bytes: &self.data[begin..self.position] })
    }
}
