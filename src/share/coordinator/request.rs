//! The requests and replies of one shard of the share coordinator. Each is about one share partition.

use super::state::SharePartition;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::{
    delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};

/// A request to a shard.
#[derive(Clone, Debug)]
pub struct ShareRequest {
    pub partition: SharePartition,
    pub operation: Operation,
}

/// The operation of a request. The partition numbers inside it are ignored.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Initializes the share partition's state, or replaces it.
    Initialize(initialize::PartitionData),
    /// Reads the share partition's state, and fences earlier leaders of the partition.
    Read(read::PartitionData),
    /// Changes the share partition's state.
    Write(write::PartitionData),
    /// Deletes the share partition's state.
    Delete(delete::PartitionData),
    /// Reads the share partition's start offset.
    Summary(summary::PartitionData),
}

/// The reply of a shard.
#[derive(Clone, Debug, PartialEq)]
pub enum ShareReply {
    /// The reply to [`Operation::Initialize`].
    Initialize(initialize::PartitionResult),
    /// The reply to [`Operation::Read`].
    Read(read::PartitionResult),
    /// The reply to [`Operation::Write`].
    Write(write::PartitionResult),
    /// The reply to [`Operation::Delete`].
    Delete(delete::PartitionResult),
    /// The reply to [`Operation::Summary`].
    Summary(summary::PartitionResult),
    /// The reply to any operation that fails.
    Refused(Refusal),
}

/// Why a request fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: ErrorCode,
    /// The reason, for the log of the leader that asked.
    pub reason: &'static str,
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, reason: code.message() }
    }
}

impl Refusal {
    /// `INVALID_REQUEST` for a reason.
    pub(super) const fn invalid(reason: &'static str) -> Self {
        Self { code: ErrorCode::InvalidRequest, reason }
    }
}
