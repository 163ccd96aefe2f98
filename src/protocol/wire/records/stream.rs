//! Decompresses the records of a batch one by one.
//!
//! A leader needs two ways to read. [`RecordStream::next_record`] reads a whole record, into memory that grows with the
//! available bytes and not with a stated length. [`RecordStream::next_partial`] skips keys, values and headers, and
//! needs constant memory. Unlike Kafka's equivalent, it checks the stated sizes of records, because consumers fail on
//! wrong ones.

use std::io::{BufRead, Read};

use super::error::RecordsError;
use super::header::BatchHeader;
use super::record::{Base, EOF, PartialRecord, REMAINING, Record, STRUCTURE, invalid, size_error};
use crate::wire::compression::{Decompressor, skip};
use crate::wire::varint::{VarintError, read_varint, read_varlong};

/// Decompresses a batch's records one at a time: see [`super::Batch::stream`].
pub struct RecordStream<'a> {
    base: Base,
    /// The number of records by the header, and how many of them are still to come.
    declared_count: i32,
    records_left: i32,
    max_bytes: usize,
    max_record_bytes: usize,
    /// The number of bytes of the current record that are read already.
    record_bytes_read: usize,
    reader: Decompressor<'a>,
    body: Vec<u8>,
}

impl<'a> RecordStream<'a> {
    /// Begins to read `packed`, the compressed records of the batch with this `header`. They may have at
    /// most `max_bytes` once they are decompressed.
    pub(super) fn new(
        header: BatchHeader,
        packed: &'a [u8],
        max_bytes: usize,
    ) -> Result<Self, RecordsError> {
        // One byte beyond the maximum is enough to tell that the batch is too large.
        let limit = u64::try_from(max_bytes).unwrap_or(u64::MAX).saturating_add(1);
        let reader = Decompressor::new(header.codec()?, packed, limit)?;
        if header.records_count < 0 {
            return Err(invalid(format!(
                "Found invalid record count {} in magic v2 batch",
                header.records_count
            )));
        }
        Ok(Self {
            // The batch's base offset and timestamp, to which the records' deltas are added.
            base: Base::new(&header),
            declared_count: header.records_count,
            records_left: header.records_count,
            max_bytes,
            max_record_bytes: usize::MAX,
            record_bytes_read: 0,
            reader,
            body: Vec::new(),
        })
    }

    /// Limits the size of a record. One that states a larger size is refused before it is decompressed.
    pub(crate) fn max_record_bytes(mut self, max_bytes: usize) -> Self {
        self.max_record_bytes = max_bytes;
        self
    }

    /// The next record; none after the last.
    pub fn next_record(&mut self) -> Result<Option<Record<'_>>, RecordsError> {
        if !self.begin_record()? {
            return Ok(None);
        }

        let (size, size_length) = self.varint(size_error)?;
        self.check_record_size(size)?;
        let Ok(length) = u64::try_from(size) else { return Err(STRUCTURE) };

        self.body.clear();
        let read = self.reader.by_ref().take(length).read_to_end(&mut self.body)?;
        if (read as u64) < length {
            self.check_limit()?;
            return Err(invalid(format!(
                "Invalid record size: expected {size} bytes in record payload, but the record payload reached EOF."
            )));
        }

        let record = Record::parse_body(&self.base, size, &self.body)?;
        Ok(Some(Record { size_in_bytes: size_length + record.size_in_bytes, ..record }))
    }

    /// The next record without its key, value and headers; none after the last.
    pub fn next_partial(&mut self) -> Result<Option<PartialRecord>, RecordsError> {
        if !self.begin_record()? {
            return Ok(None);
        }

        if let Some((record, length)) =
            PartialRecord::within(&self.base, self.reader.fill_buf()?, self.max_record_bytes)
        {
            self.reader.consume(length);
            return Ok(Some(record));
        }

        self.next_partial_slowly().map(Some)
    }

    /// Reads a record field by field, and skips its key, value and headers. This is the slow path,
    /// for a record that continues in the next decompressed block or is malformed.
    ///
    /// The argument of `varint` chooses the error text for an invalid varint.
    fn next_partial_slowly(&mut self) -> Result<PartialRecord, RecordsError> {
        let (size, _) = self.varint(size_error)?;
        self.check_record_size(size)?;

        // Count the bytes of this record, to compare them with its stated size.
        self.record_bytes_read = 0;
        self.skip_bytes(1)?; // Skip the record's attributes.
        let timestamp_delta = self.varlong()?;
        let (offset_delta, _) = self.varint(field_error)?;
        let key_size = self.skip_field()?;
        let value_size = self.skip_field()?;

        let (count, _) = self.varint(field_error)?;
        if count < 0 {
            return Err(invalid(format!("Found invalid number of record headers {count}")));
        }
        for _ in 0..count {
            let (length, _) = self.varint(field_error)?;
            let Ok(length) = usize::try_from(length) else {
                return Err(invalid(format!("Invalid negative header key size {length}")));
            };
            self.skip_bytes(length)?;
            self.skip_field()?;
        }

        if usize::try_from(size) != Ok(self.record_bytes_read) {
            return Err(invalid(format!(
                "Invalid record size: expected to read {size} bytes in record payload, but instead read {}",
                self.record_bytes_read
            )));
        }
        let offset = self.base.offset(offset_delta);
        let timestamp = self.base.timestamp(timestamp_delta);
        Ok(PartialRecord { offset, timestamp, key_size, value_size })
    }

    /// Calls `visit` for all remaining records, without their keys, values and headers. The records
    /// are decompressed one block at a time.
    pub(crate) fn walk(
        &mut self,
        mut visit: impl FnMut(PartialRecord),
    ) -> Result<(), RecordsError> {
        loop {
            // The fast path: parse in place the records that lie completely within the current
            // block, but no more than the batch's header declares.
            let buffer = self.reader.fill_buf()?;
            let mut position = 0;
            while self.records_left > 0
                && let Some((record, length)) =
                    PartialRecord::within(&self.base, &buffer[position..], self.max_record_bytes)
            {
                position += length;
                self.records_left -= 1;
                visit(record);
            }
            self.reader.consume(position);

            // No whole record is left in the block: the next one spans two blocks or is malformed,
            // or all have been read. The slow path tells which.
            match self.next_partial()? {
                Some(record) => visit(record),
                None => return Ok(()),
            }
        }
    }

    /// Calls `visit` for all remaining records. Only those that continue in another block are copied.
    pub(super) fn walk_whole(
        &mut self,
        mut visit: impl FnMut(&Record<'_>),
    ) -> Result<(), RecordsError> {
        loop {
            let buffer = self.reader.fill_buf()?;
            let mut position = 0;
            while self.records_left > 0
                && let Some(record) =
                    Record::within(&self.base, &buffer[position..], self.max_record_bytes)
            {
                position += record.size_in_bytes;
                self.records_left -= 1;
                visit(&record);
            }
            self.reader.consume(position);
            match self.next_record()? {
                Some(record) => visit(&record),
                None => return Ok(()),
            }
        }
    }

    /// Counts the next record as read, and returns whether there is one. Additional bytes after the
    /// last record are an error.
    fn begin_record(&mut self) -> Result<bool, RecordsError> {
        if self.records_left > 0 {
            self.records_left -= 1;
            return Ok(true);
        }
        if self.declared_count == 0 || self.reader.fill_buf()?.is_empty() {
            Ok(false)
        } else {
            Err(REMAINING)
        }
    }

    /// Copies up to ten bytes, the longest varint, from the current block without consuming them.
    /// Returns their number.
    fn peek(&mut self, into: &mut [u8; 10]) -> Result<usize, RecordsError> {
        let available = self.reader.fill_buf()?;
        let length = available.len().min(into.len());
        into[..length].copy_from_slice(&available[..length]);
        Ok(length)
    }

    fn varint(
        &mut self,
        explain: fn(VarintError) -> RecordsError,
    ) -> Result<(i32, usize), RecordsError> {
        self.read_int(5, read_varint, explain)
    }

    fn varlong(&mut self) -> Result<i64, RecordsError> {
        self.read_int(10, read_varlong, field_error).map(|(value, _)| value)
    }

    /// Reads a varint of up to `length_max` bytes with the parser `read`, and returns it with its
    /// size. `explain` converts the error of an invalid varint. The size is also counted among
    /// the current record's bytes.
    fn read_int<T>(
        &mut self,
        length_max: usize,
        read: ReadInt<T>,
        explain: fn(VarintError) -> RecordsError,
    ) -> Result<(T, usize), RecordsError> {
        // Usually the varint lies within the current decompressed block, so try that first.
        let mut bytes = [0; 10];
        let available = self.peek(&mut bytes)?;
        match read(&bytes[..available]) {
            Ok((value, length)) => {
                self.reader.consume(length);
                self.record_bytes_read += length;
                Ok((value, length))
            }
            Err(VarintError::Eof) => {
                // The varint may continue in the next block, so read the rest byte by byte.
                self.reader.consume(available);
                let mut length = available;
                while length < length_max && self.reader.read(&mut bytes[length..=length])? == 1 {
                    length += 1;
                    // A byte without the high bit ends a varint.
                    if bytes[length - 1] < 0x80 {
                        break;
                    }
                }

                if length == available {
                    // No more bytes came. If that is because decompression has stopped at the size
                    // limit, report the batch as too large instead of as cut off.
                    self.check_limit()?;
                }
                self.record_bytes_read += length;
                read(&bytes[..length]).map_err(explain)
            }
            Err(error) => Err(explain(error)),
        }
    }

    /// Skips a key or a value, and returns its length, which is negative for null.
    fn skip_field(&mut self) -> Result<i32, RecordsError> {
        let (length, _) = self.varint(field_error)?;
        if let Ok(length) = usize::try_from(length) {
            self.skip_bytes(length)?;
        }
        Ok(length)
    }

    fn skip_bytes(&mut self, bytes: usize) -> Result<(), RecordsError> {
        if skip(&mut self.reader, bytes)? {
            self.record_bytes_read = self.record_bytes_read.saturating_add(bytes);
            return Ok(());
        }
        self.check_limit()?;
        Err(EOF)
    }

    /// Fails if the `size` that a record states is above the limit for one record.
    fn check_record_size(&self, size: i32) -> Result<(), RecordsError> {
        let too_large = usize::try_from(size).is_ok_and(|size| size > self.max_record_bytes);
        if !too_large {
            return Ok(());
        }
        let max_bytes = self.max_record_bytes;
        Err(invalid(format!(
            "Invalid record size: {size} bytes, and no record may have more than {max_bytes}"
        )))
    }

    /// Fails if the stream ended because it reached the size limit.
    fn check_limit(&self) -> Result<(), RecordsError> {
        if self.reader.is_spent() { Err(RecordsError::TooMuch(self.max_bytes)) } else { Ok(()) }
    }
}

/// Reads an integer from the start of some bytes, and returns it with its size.
type ReadInt<T> = fn(&[u8]) -> Result<(T, usize), VarintError>;

fn field_error(error: VarintError) -> RecordsError {
    match error {
        VarintError::Eof => EOF,
        VarintError::TooLong(_) => STRUCTURE,
    }
}
