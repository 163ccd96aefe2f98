//! What a group's coordinator asks the leaders of partitions about the records that groups have not read.

use serde::{Deserialize, Serialize};

use crate::types::{Millis, Offset, PartitionId};

/// The most positions in one question.
pub const POSITIONS_MAX: usize = 200;

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The name of the topic.
    pub topic: String,
    pub partition: PartitionId,
    /// The next offset to read.
    pub offset: Offset,
}

/// What a partition has from a position on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unread {
    /// The high watermark.
    pub end: Offset,
    /// Whether there is an unread record. Markers and aborted records do not count: many consumers
    /// never commit past them.
    pub waits: bool,
    /// The age of the first unread record, if it has a timestamp.
    pub age_ms: Option<Millis>,
    /// The size of the local log from that record on.
    pub bytes: u64,
    /// Whether the log starts after the position.
    pub is_overtaken: bool,
    /// Whether an open transaction keeps that record from readers of committed records.
    pub is_in_transaction: bool,
    /// The age at which records are deleted.
    pub retention_ms: Option<Millis>,
    /// The size of the log beyond which records are deleted.
    pub retention_bytes: Option<u64>,
}
