//! The errors of record batches, with Kafka's texts.

use std::borrow::Cow;

use crate::error::{Error, ErrorCode};

/// An error of a record batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordsError {
    /// The length field (given) is below the minimum of all formats.
    #[error("Record size {0} is less than the minimum record overhead (14)")]
    Length(i32),
    /// The length field (given) is above the maximum.
    #[error("Record size {0} is more than a batch can have")]
    TooLong(i32),
    /// The magic byte (given) is unknown.
    #[error("Invalid magic found in record: {0}")]
    Magic(i8),
    /// The magic byte (given) belongs to an old format that is no longer accepted.
    #[error("Batches of magic {0} are no longer accepted")]
    OldMagic(i8),
    /// The batch's size in bytes (given) is smaller than its header.
    #[error(
        "Record batch is corrupt (the size {0} is smaller than the minimum allowed overhead 61)"
    )]
    Header(usize),
    /// The CRC is wrong.
    #[error("Record is corrupt (stored crc = {stored}, computed crc = {computed})")]
    Crc {
        /// The CRC in the header.
        stored: u32,
        /// The CRC of the bytes.
        computed: u32,
    },
    /// The attributes contain an unknown codec.
    #[error("Unknown compression type id: {0}")]
    Codec(u8),
    /// The records cannot be decompressed, for this reason.
    #[error("Failed to decompress record stream: {0}")]
    Decompress(String),
    /// The decompressed records exceed this number of bytes.
    #[error("The batch or a record of it unpacks to more than {0} bytes")]
    TooMuch(usize),
    /// The records are malformed, in this way.
    #[error("{0}")]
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
