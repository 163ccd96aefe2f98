//! The requests to a shard about share groups, and their replies.
//!
//! Some replies name partitions whose state the share coordinator must initialize or delete. The caller sends it that
//! request and passes the outcome back as a new request, because the group state machine never waits.

use crate::machine::GroupMachine;
use crate::request::RequestContext;
use crate::step::Step;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicId;
use vltava_protocol::wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
};
use vltava_protocol::wire::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
};
use vltava_protocol::wire::messages::delete_share_group_state::DeleteShareGroupStateRequest;
use vltava_protocol::wire::messages::initialize_share_group_state::InitializeShareGroupStateRequest;
use vltava_protocol::wire::messages::share_group_describe::DescribedGroup;
use vltava_protocol::wire::messages::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::initialize::Outcome;
use super::states::Partitions;

/// A ShareGroupHeartbeat request with its client context.
#[derive(Clone, Debug, Default)]
pub struct ShareHeartbeat {
    /// The ShareGroupHeartbeat request as received.
    pub request: ShareGroupHeartbeatRequest,
    /// The client's identity and the request version.
    pub context: RequestContext,
}

/// One request about a share group.
#[derive(Clone, Debug)]
pub enum ShareRequest {
    /// Join a group, stay a member, or leave.
    Heartbeat(Box<ShareHeartbeat>),
    Describe {
        group_id: String,
    },
    /// The share coordinator has answered a request to initialize the state of partitions.
    Initialized {
        group_id: String,
        /// The share coordinator's result for the partitions.
        outcome: Outcome,
    },
    /// Find the group's partitions that have state at the share coordinator.
    Partitions {
        group_id: String,
    },
    /// Set the group's start offsets. The caller has checked that the topics exist.
    AlterOffsets(AlterShareGroupOffsetsRequest),
    /// Delete the group's start offsets.
    DeleteOffsets(DeleteShareGroupOffsetsRequest),
    /// The share coordinator was asked to delete the state of topics.
    OffsetsDeleted {
        group_id: String,
        /// The topics whose state was deleted.
        deleted: Vec<TopicId>,
        /// The topics whose state may still exist at the share coordinator.
        kept: Vec<TopicId>,
    },
    /// Find the share coordinator state that must be deleted before the group can be deleted.
    PrepareDeletion {
        group_id: String,
    },
}

/// The reply to the [`ShareRequest`] of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum ShareReply {
    /// To [`ShareRequest::Heartbeat`].
    Heartbeat {
        response: ShareGroupHeartbeatResponse,
        /// The state that the share coordinator must initialize.
        initialize: Option<InitializeShareGroupStateRequest>,
    },
    /// The reply to [`ShareRequest::Describe`].
    Describe(DescribedGroup),
    /// The reply to [`ShareRequest::Initialized`] and [`ShareRequest::OffsetsDeleted`].
    Done,
    /// The reply to [`ShareRequest::Partitions`].
    Partitions(Partitions),
    /// To [`ShareRequest::AlterOffsets`].
    AlterOffsets {
        /// The response for the client, unless the share coordinator refuses to initialize the state.
        response: AlterShareGroupOffsetsResponse,
        /// The state that the share coordinator must initialize.
        initialize: Option<InitializeShareGroupStateRequest>,
    },
    /// To [`ShareRequest::DeleteOffsets`].
    DeleteOffsets {
        /// The response, without the topics whose state must be deleted first.
        response: DeleteShareGroupOffsetsResponse,
        /// The state that the share coordinator must delete.
        delete: Option<DeleteShareGroupStateRequest>,
    },
    /// To [`ShareRequest::PrepareDeletion`]: the state that the share coordinator must delete.
    PrepareDeletion(Option<DeleteShareGroupStateRequest>),
    /// The shard, or the group, cannot handle the request.
    Refused(ErrorCode),
}

impl ShareRequest {
    /// Whether handling the request writes a record to the log.
    pub(crate) const fn writes(&self) -> bool {
        matches!(self, Self::AlterOffsets(_) | Self::DeleteOffsets(_))
    }

    /// A lower bound for the size in bytes of the records that the request writes.
    pub(crate) fn written_bytes(&self) -> usize {
        let Self::Heartbeat(heartbeat) = self else { return 0 };
        let topics = heartbeat.request.subscribed_topic_names.iter().flatten();
        topics.map(|topic| topic.len() + size_of::<i16>()).sum()
    }
}

impl GroupMachine {
    /// Handles a request about a share group.
    pub(crate) fn share(&mut self, request: ShareRequest, step: &mut Step) -> ShareReply {
        match request {
            ShareRequest::Heartbeat(heartbeat) => self.share_heartbeat(&heartbeat, step),
            ShareRequest::Describe { group_id } => {
                ShareReply::Describe(self.describe_share(&group_id))
            }
            ShareRequest::Initialized { group_id, outcome } => {
                self.share_initialized(&group_id, outcome, step);
                ShareReply::Done
            }
            ShareRequest::Partitions { group_id } => {
                ShareReply::Partitions(self.share_partitions(&group_id))
            }
            ShareRequest::AlterOffsets(request) => self.alter_share_offsets(&request, step),
            ShareRequest::DeleteOffsets(request) => self.delete_share_offsets(&request, step),
            ShareRequest::OffsetsDeleted { group_id, deleted, kept } => {
                self.share_offsets_deleted(&group_id, &deleted, &kept, step);
                ShareReply::Done
            }
            ShareRequest::PrepareDeletion { group_id } => {
                self.prepare_share_deletion(&group_id, step)
            }
        }
    }
}
