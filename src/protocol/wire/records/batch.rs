//! Batches in a buffer: splits, checks and decompresses them. Never copies an uncompressed record.

use std::borrow::Cow;
use std::io;

use super::error::RecordsError;
use super::header::{BatchHeader, LOG_OVERHEAD, checksum};
use super::record::Records;
use super::stream::RecordStream;
use crate::wire::compression::{self, Codec};

/// A complete batch in a buffer.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    header: BatchHeader,
    bytes: &'a [u8],
}

impl<'a> Batch<'a> {
    /// The batch at the start of `bytes`; none if it is incomplete. Does not check the CRC.
    pub fn parse(bytes: &'a [u8]) -> Result<Option<Self>, RecordsError> {
        let Some(header) = BatchHeader::parse(bytes)? else { return Ok(None) };
        Ok(bytes.get(..header.size_in_bytes()).map(|bytes| Self { header, bytes }))
    }

    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The whole batch.
    pub const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The records as they are stored, perhaps compressed.
    pub fn packed_records(&self) -> &'a [u8] {
        self.bytes.get(BatchHeader::SIZE..).unwrap_or_default()
    }

    /// Checks the CRC. Error: [`RecordsError::Crc`].
    pub fn check_crc(&self) -> Result<(), RecordsError> {
        let computed = checksum(self.bytes.get(BatchHeader::ATTRIBUTES_AT..).unwrap_or_default());
        let stored = self.header.crc;
        if computed == stored { Ok(()) } else { Err(RecordsError::Crc { stored, computed }) }
    }

    /// The decompressed records, at most `max_bytes` of them. Errors: [`RecordsError::Codec`], `Decompress`, `TooMuch`.
    pub fn payload(&self, max_bytes: usize) -> Result<Payload<'a>, RecordsError> {
        let packed = self.packed_records();
        let data = match self.header.codec()? {
            Codec::None => Cow::Borrowed(packed),
            codec => match compression::decompress(codec, packed, max_bytes) {
                Ok(data) => Cow::Owned(data),
                Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
                    return Err(RecordsError::TooMuch(max_bytes));
                }
                Err(error) => return Err(error.into()),
            },
        };
        Ok(Payload { header: self.header, data })
    }

    /// An iterator that decompresses one record at a time, and needs memory for only one. All records may have
    /// `max_bytes` together.
    pub fn stream(&self, max_bytes: usize) -> Result<RecordStream<'a>, RecordsError> {
        RecordStream::new(self.header, self.packed_records(), max_bytes)
    }
}

/// The decompressed records of a batch.
#[derive(Clone, Debug)]
pub struct Payload<'a> {
    header: BatchHeader,
    data: Cow<'a, [u8]>,
}

impl Payload<'_> {
    /// The records in order. An error is the last item.
    pub fn records(&self) -> Records<'_> {
        Records::new(&self.header, &self.data)
    }

    /// The decompressed bytes.
    #[cfg(test)]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.data
    }
}

/// The batches of a buffer in order. Ends at the first incomplete batch, and after the first error.
pub const fn split(bytes: &[u8]) -> Batches<'_> {
    Batches { bytes, position: 0, failed: false }
}

/// The iterator over the batches of a buffer that [`split`] returns.
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    bytes: &'a [u8],
    position: usize,
    failed: bool,
}

impl Batches<'_> {
    /// The position of the next batch. Everything before it is complete batches.
    pub const fn position(&self) -> usize {
        self.position
    }

    /// The stated size of the next batch, if the buffer contains the field.
    pub fn next_size(&self) -> Option<usize> {
        let rest = self.bytes.get(self.position..)?;
        let length = i32::from_be_bytes(rest.get(8..LOG_OVERHEAD)?.try_into().ok()?);
        usize::try_from(length).ok()?.checked_add(LOG_OVERHEAD)
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<Batch<'a>, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        match Batch::parse(self.bytes.get(self.position..)?) {
            Ok(batch) => {
                self.position += batch?.bytes.len();
                batch.map(Ok)
            }
            Err(error) => {
                self.failed = true;
                Some(Err(error))
            }
        }
    }
}
