//! The isolation level of Fetch and ListOffsets.

use vltava_protocol::error::ErrorCode;

/// Whether the client reads only committed records.
///
/// # Errors
/// `UNKNOWN_SERVER_ERROR` for an undefined level, as in Kafka.
pub(super) fn is_read_committed(isolation_level: i8) -> Result<bool, ErrorCode> {
    match isolation_level {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(ErrorCode::UnknownServerError),
    }
}
