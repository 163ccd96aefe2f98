//! Reads the records of a partition from its remote segments: for consumers, for searches by time, for new replicas,
//! and to repair damaged segments.
//!
//! # In which order to read
//!
//! 1. [`Remote`] is one partition with its remote segments. It finds the remote segment for an offset, and turns
//!    failures into error codes.
//! 2. `records` finds and checks batches in a remote segment, `aborted` lists the aborted transactions among them, and
//!    `search` finds a record by its time.
//! 3. [`readers`] has the reads of a whole node: it limits them, and keeps each until a request takes its result.
//! 4. `repairing` repairs a damaged local segment from remote segments.
//!
//! # What must stay true
//!
//! * No batch leaves this module unchecked (`log::copy`). Indexes only say where to look.
//! * A remote segment is used only as far as its leader epochs are those of the log: after an unclean election it may
//!   have records that the log has not.
//! * `OFFSET_OUT_OF_RANGE` means that the records are gone, with all before them. An unavailable store, a missing
//!   remote segment, and metadata that is not read yet give errors after which clients try again at the same offset.
//! * No remote read blocks a thread that serves requests, and only a repair involves the partition's actor.

mod aborted;
pub mod readers;
mod records;
mod repairing;
mod search;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

pub use records::Records;
pub use search::{first_since, first_with_max_timestamp};

use crate::partition::replica::Replica;
use crate::partition::table::PartitionTable;
use crate::remote_log::{RemoteSegment, RemoteSegments, Tier};
use vltava_log::view::PartitionView;
use vltava_objects::archive::{self, IndexKind, SegmentKey};
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::Offset;
use vltava_runtime::blocking::run_blocking;

/// One partition with its remote segments.
#[derive(Clone)]
pub struct Remote {
    tier: Arc<Tier>,
    replica: Arc<Replica>,
    view: Arc<PartitionView>,
}

/// The part of a remote segment that matches the local log's history.
#[derive(Clone, Debug)]
struct Piece {
    key: SegmentKey,
    /// All offsets of the remote segment.
    offsets: Range<Offset>,
    /// The offset from which the segment may diverge from the local log.
    until: Offset,
    /// The size of its batches in bytes.
    size: u64,
}

impl Piece {
    fn new(segments: &RemoteSegments, segment: &RemoteSegment, until: Offset) -> Self {
        let offsets = segment.start_offset..segment.end_offset.saturating_add(1);
        Self { key: segments.key(segment), offsets, until, size: segment.size.into() }
    }

    fn damaged(&self, why: impl std::fmt::Display) -> Error {
        let SegmentKey { start_offset, id, .. } = &self.key;
        Error::Corrupt(format!(
            "the remote segment {id} from offset {start_offset} on is damaged: {why}"
        ))
    }
}

impl Remote {
    /// The remote segments of `replica`, whose log is open. Error: this node has no remote storage.
    pub fn new(
        table: &PartitionTable,
        replica: &Arc<Replica>,
        view: &Arc<PartitionView>,
    ) -> Result<Self, ErrorCode> {
        let tier = table.tier().ok_or(ErrorCode::KafkaStorageError)?.clone();
        Ok(Self { tier, replica: replica.clone(), view: view.clone() })
    }

    fn copies(&self) -> Result<Arc<RemoteSegments>, Error> {
        self.tier.segments(&self.replica.id).ok_or_else(not_ready)
    }

    /// Finds the remote segment with the log's record at `offset`, and returns the piece of it that
    /// matches the log's leader epochs. If there is none, the error tells the reader whether the
    /// records are gone or it should try again.
    fn piece(&self, offset: Offset) -> Result<Piece, Error> {
        // The highest remote offset is known only once the remote log metadata is loaded, and the
        // log's leader epochs are complete from then on. So check this before reading the epochs.
        let is_metadata_loaded = self.view.highest_remote_offset().is_some();
        // The partition's remote segments.
        let segments = self.copies()?;
        let epochs = self.view.epochs();
        match segments.at(offset, &epochs) {
            Some(segment) => {
                Ok(Piece::new(&segments, segment, segment.agrees_until(offset, &epochs)))
            }
            // A follower may learn of a deletion before it learns of the new log start.
            None if !self.replica.leads() => Err(ErrorCode::NotLeaderOrFollower.into()),
            None if !is_metadata_loaded => Err(not_ready()),
            None => {
                let first = segments.chain(self.view.log_start_offset(), &epochs).next();
                // If an earlier remote segment exists, this is a hole among them. A consumer must
                // not reset its offset there: it would skip all later records, or read the earlier
                // ones again and again.
                let code = if first.is_some_and(|(_, offsets)| offsets.start < offset) {
                    ErrorCode::KafkaStorageError
                } else if self.replica.successor_may_have(offset + 1) {
                    // The record may not have been uploaded yet, and be on another replica's disk.
                    ErrorCode::ReplicaNotAvailable
                } else {
                    ErrorCode::OffsetOutOfRange
                };
                let text = format!("no remote segment has the offset {offset}");
                Err(ApiError::new(code, text).into())
            }
        }
    }

    /// An index of a remote segment; empty if it has none.
    async fn index(&self, piece: &Piece, kind: IndexKind) -> Result<Bytes, Error> {
        let index = self.tier.storage.index(&piece.key, kind).await;
        Ok(index.map_err(store_error)?.unwrap_or_default())
    }

    /// The error code for a reader at `offset`. Logs the errors that need an operator.
    fn error_code(&self, offset: Offset, error: &Error) -> ErrorCode {
        // Retention may have deleted the remote segment during the read.
        if offset < self.view.log_start_offset() {
            return ErrorCode::OffsetOutOfRange;
        }
        let partition = &self.replica.name;
        let code = error.code();
        if !matches!(code, ErrorCode::ReplicaNotAvailable | ErrorCode::NotLeaderOrFollower) {
            tracing::warn!(%partition, offset, %error, "records cannot be read from remote storage");
        }
        code
    }
}

fn not_ready() -> Error {
    ApiError::new(ErrorCode::ReplicaNotAvailable, "the remote log metadata is not loaded yet")
        .into()
}

/// A failure of the store. A missing object is no reason for a consumer to skip records: it may be restored.
pub(crate) fn store_error(error: archive::Error) -> Error {
    match error {
        archive::Error::Damaged(why) => Error::Corrupt(why),
        other => ApiError::new(ErrorCode::KafkaStorageError, other.to_string()).into(),
    }
}

/// The error for a reader that needs the remote segment with `offset`, although it reads other records.
fn missing_copy(offset: Offset) -> Error {
    let text = format!(
        "the remote segment with offset {offset} is missing, and it may have markers of aborted transactions"
    );
    ApiError::new(ErrorCode::KafkaStorageError, text).into()
}
