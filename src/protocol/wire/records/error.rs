//! The errors of record batches, with Kafka's texts.

use std::borrow::Cow;
use std::fmt;

use crate::error::{Error, ErrorCode};

/// An error of a record batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordsError {
    /// The length field (given) is below the minimum of all formats.
    Length(i32),
    /// The length field (given) is above the maximum.
    TooLong(i32),
    /// The magic byte (given) is unknown.
    Magic(i8),
    /// The magic byte (given) belongs to an old format that is no longer accepted.
    OldMagic(i8),
    /// The batch's size in bytes (given) is smaller than its header.
    Header(usize),
    /// The CRC is wrong.
    Crc {
        /// The CRC in the header.
        stored: u32,
        /// The CRC of the bytes.
        computed: u32,
    },
    /// The attributes contain an unknown codec.
    Codec(u8),
    /// The records cannot be decompressed, for this reason.
    Decompress(String),
    /// The decompressed records exceed this number of bytes.
    TooMuch(usize),
    /// The records are malformed, in this way.
    Record(Cow<'static, str>),
}

impl RecordsError {
    /// The error code for a client. If the client would send the same bytes again, it is `INVALID_RECORD`, which is
    /// final.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Length(_)
            | Self::TooLong(_)
            | Self::Magic(_)
            | Self::Header(_)
            | Self::Crc { .. } => ErrorCode::CorruptMessage,
            Self::OldMagic(_) | Self::Codec(_) | Self::Decompress(_) | Self::Record(_) => {
                ErrorCode::InvalidRecord
            }
            // A producer can split the batch, and try again.
            Self::TooMuch(_) => ErrorCode::MessageTooLarge,
        }
    }
}

impl fmt::Display for RecordsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Length(length) => {
                write!(f, "Record size {length} is less than the minimum record overhead (14)")
            }
            Self::TooLong(length) => {
                write!(f, "Record size {length} is more than a batch can have")
            }
            Self::Magic(magic) => write!(f, "Invalid magic found in record: {magic}"),
            Self::OldMagic(magic) => write!(f, "Batches of magic {magic} are no longer accepted"),
            Self::Header(size) => write!(
                f,
                "Record batch is corrupt (the size {size} is smaller than the minimum allowed overhead 61)"
            ),
            Self::Crc { stored, computed } => {
                write!(f, "Record is corrupt (stored crc = {stored}, computed crc = {computed})")
            }
            Self::Codec(id) => write!(f, "Unknown compression type id: {id}"),
            Self::Decompress(why) => write!(f, "Failed to decompress record stream: {why}"),
            Self::TooMuch(limit) => {
                write!(f, "The batch or a record of it unpacks to more than {limit} bytes")
            }
            Self::Record(how) => f.write_str(how),
        }
    }
}

impl std::error::Error for RecordsError {}

impl From<RecordsError> for Error {
    fn from(error: RecordsError) -> Self {
        Self::Corrupt(error.to_string())
    }
}

impl From<std::io::Error> for RecordsError {
    fn from(error: std::io::Error) -> Self {
        Self::Decompress(error.to_string())
    }
}
