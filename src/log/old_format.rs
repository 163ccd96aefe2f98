//! Recognizes records of format 0 or 1. Kafka before 0.11 wrote them, and Kafka still keeps them. They are not read
//! here, but they are not damaged either, so nothing may cut them off.

use std::io;

use crate::files::{File, read_exact_at};
use crate::names;
use crate::segment::Segment;
use vltava_protocol::error::{ApiError, Error, ErrorCode};

/// The error for a log with records of format 0 or 1.
pub(super) fn refusal(segment: &Segment) -> Error {
    let text = format!(
        "{}: records of format 0 or 1 are not supported, and are left untouched: rewrite them with Kafka before 4.0 \
         or with a mirror",
        segment.path(names::LOG).display()
    );
    ApiError::new(ErrorCode::UnsupportedForMessageFormat, text).into()
}

/// Whether `file` has a whole record of format 0 or 1 between `position` and `end`. The record's
/// checksum tells it from a torn batch.
pub fn is_record(file: &dyn File, position: u64, end: u64) -> io::Result<bool> {
    // offset i64 │ size i32 │ crc u32 │ magic i8 │ …
    let mut head = [0; 17];
    if position + head.len() as u64 > end {
        return Ok(false);
    }
    read_exact_at(file, &mut head, position)?;

    let size = u32::from_be_bytes([head[8], head[9], head[10], head[11]]);
    let crc = u32::from_be_bytes([head[12], head[13], head[14], head[15]]);
    let magic = head[16];
    // The size counts the bytes after its own field, so at least the crc and the magic byte.
    if magic > 1 || size < 5 || position + 12 + u64::from(size) > end {
        return Ok(false);
    }

    let mut after_crc = vec![0; size as usize - 4];
    read_exact_at(file, &mut after_crc, position + 16)?;
    Ok(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &after_crc) == u64::from(crc))
}
