//! The requests to a shard of the group coordinator, and their replies.
//!
//! The API handlers have converted them to one form: requests for several groups are split by shard, topic ids have
//! names, and fields of older versions are where the newest version has them.

use std::sync::Arc;

use crate::commit_messages::CommitRequest;
use crate::consumer::heartbeat::ConsumerHeartbeat;
use crate::consumer::regex::TopicFilter;
use crate::describe::Filters;
use crate::losses::Sender;
use crate::share::request::{ShareReply, ShareRequest};
use crate::streams::heartbeat::{StreamsAnswer, StreamsHeartbeat};
use vltava_log::producers::VerificationGuard;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::topic_usage;
use vltava_protocol::types::{Offset, PartitionId};
use vltava_protocol::wire::messages::consumer_group_describe::DescribedGroup as DescribedConsumerGroup;
use vltava_protocol::wire::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatResponse;
use vltava_protocol::wire::messages::delete_groups::DeletableGroupResult;
use vltava_protocol::wire::messages::describe_groups::DescribedGroup;
use vltava_protocol::wire::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use vltava_protocol::wire::messages::join_group::{JoinGroupRequest, JoinGroupResponse};
use vltava_protocol::wire::messages::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberResponse,
};
use vltava_protocol::wire::messages::list_groups::ListGroupsResponse;
use vltava_protocol::wire::messages::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use vltava_protocol::wire::messages::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
use vltava_protocol::wire::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchResponseGroup,
};
use vltava_protocol::wire::messages::streams_group_describe::DescribedGroup as DescribedStreamsGroup;
use vltava_protocol::wire::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};
use vltava_protocol::wire::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

/// The client and the version of a JoinGroup request.
#[derive(Clone, Debug, Default)]
pub struct RequestContext {
    pub version: i16,
    /// The client id. Member ids begin with it.
    pub client_id: String,
    /// The client's address, with a leading slash as Kafka writes it.
    pub client_host: String,
    /// The topics that the client may see.
    pub filter: TopicFilter,
}

/// One request to one shard.
#[derive(Clone, Debug)]
pub enum GroupRequest {
    /// Join a group, or rejoin it.
    Join {
        request: JoinGroupRequest,
        /// The client's identity and the request version.
        context: RequestContext,
    },
    /// Fetch the assignment. The leader's request has the assignments of all members.
    Sync(SyncGroupRequest),
    /// A classic member's heartbeat.
    Heartbeat(HeartbeatRequest),
    /// Join a consumer group, stay a member, or leave.
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    DescribeConsumers {
        /// The ids of the groups, which all belong to this shard.
        group_ids: Vec<String>,
    },
    /// Any request about a share group.
    Share(Box<ShareRequest>),
    /// Join a streams group, stay a member, or leave.
    StreamsHeartbeat(Box<StreamsHeartbeat>),
    DescribeStreams {
        /// The ids of the groups, which all belong to this shard.
        group_ids: Vec<String>,
    },
    /// Leave. The leaving members are in `members`, whatever the version.
    Leave(LeaveGroupRequest),
    /// End the sessions of a group's members now, as if they had timed out. Only `vltava dev --test` asks for that.
    ExpireSessions(String),
    /// List the groups of this shard that match the filters.
    List(Arc<Filters>),
    /// The state of every group in this shard, for metrics.
    Survey,
    /// List the groups of this shard with their topics.
    ListTopics,
    /// Whether the shard has removed the offsets of all topics that were deleted up to this offset of the metadata.
    HasApplied(Offset),
    /// Describe classic groups.
    Describe {
        /// The ids of the groups, which all belong to this shard.
        group_ids: Vec<String>,
        /// The version of the request: from 6, an unknown group is an error.
        version: i16,
    },
    /// Delete empty groups and their offsets.
    Delete {
        /// The ids of the groups, which all belong to this shard.
        group_ids: Vec<String>,
    },
    /// Commit offsets. The topics exist and have names, whatever the version.
    CommitOffsets {
        request: OffsetCommitRequest,
        /// The request version. From 9 on, an unknown group gets GROUP_ID_NOT_FOUND.
        version: i16,
    },
    /// Commit offsets in a transaction. The topics and partitions exist.
    CommitInTransaction {
        request: TxnOffsetCommitRequest,
        version: i16,
        /// The verification guard: proof that the transaction may begin with this write.
        verification_guard: VerificationGuard,
    },
    /// Fetch the offsets of one group. The topics have names, whatever the version; none means all topics.
    FetchOffsets {
        /// The group and the partitions.
        request: OffsetFetchRequestGroup,
        /// Whether offsets with an open transaction are an error.
        require_stable: bool,
    },
    /// Delete offsets. The topics and partitions exist.
    DeleteOffsets(OffsetDeleteRequest),
    /// A request that may destroy offsets, with its sender.
    From(Sender, Box<Self>),
}

/// The state of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSummary {
    pub group_id: Arc<str>,
    /// Kafka's name of the group's state.
    pub state: &'static str,
    /// Kafka's name of the group's protocol, in lower case.
    pub protocol: &'static str,
    /// The number of the group's members.
    pub members: usize,
    /// The group's committed offsets by topic and partition: the next offset to read.
    pub offsets: Vec<(Arc<str>, PartitionId, Offset)>,
    /// The topics of these offsets to which members subscribe.
    pub subscribed: Vec<Arc<str>>,
    /// The time of the latest of these commits.
    pub committed_at: Option<i64>,
}

/// The reply to the [`GroupRequest`] of the same name.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupReply {
    /// To [`GroupRequest::Join`].
    Join(JoinGroupResponse),
    /// To [`GroupRequest::Sync`].
    Sync(SyncGroupResponse),
    /// To [`GroupRequest::Heartbeat`].
    Heartbeat(HeartbeatResponse),
    /// To [`GroupRequest::ConsumerHeartbeat`].
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    /// To [`GroupRequest::DescribeConsumers`], one for each group.
    DescribeConsumers(Vec<DescribedConsumerGroup>),
    /// To [`GroupRequest::Share`].
    Share(Box<ShareReply>),
    /// To [`GroupRequest::StreamsHeartbeat`].
    StreamsHeartbeat(Box<StreamsAnswer>),
    /// To [`GroupRequest::DescribeStreams`], one for each group.
    DescribeStreams(Vec<DescribedStreamsGroup>),
    /// To [`GroupRequest::Leave`].
    Leave(LeaveGroupResponse),
    /// To [`GroupRequest::ExpireSessions`]. The error for a group without members is `UNKNOWN_MEMBER_ID`.
    ExpireSessions(ErrorCode),
    /// To [`GroupRequest::List`].
    List(ListGroupsResponse),
    /// To [`GroupRequest::Survey`], one for each group.
    Survey(Vec<GroupSummary>),
    /// To [`GroupRequest::ListTopics`].
    ListTopics(Result<Vec<topic_usage::Group>, ErrorCode>),
    /// To [`GroupRequest::HasApplied`].
    HasApplied(bool),
    /// To [`GroupRequest::Describe`], one for each group.
    Describe(Vec<DescribedGroup>),
    /// To [`GroupRequest::Delete`], one for each group.
    Delete(Vec<DeletableGroupResult>),
    /// To [`GroupRequest::CommitOffsets`].
    CommitOffsets(OffsetCommitResponse),
    /// To [`GroupRequest::CommitInTransaction`].
    CommitInTransaction(TxnOffsetCommitResponse),
    /// To [`GroupRequest::FetchOffsets`].
    FetchOffsets(OffsetFetchResponseGroup),
    /// To [`GroupRequest::DeleteOffsets`].
    DeleteOffsets(OffsetDeleteResponse),
}

impl GroupRequest {
    /// A lower bound for the size in bytes of the records that the request writes, so that a
    /// request that exceeds a batch can be refused before it changes anything. 0 if it is never
    /// that large.
    pub(super) fn written_bytes(&self) -> usize {
        match self {
            Self::CommitOffsets { request, .. } => offset_bytes(&request.group_id, request),
            Self::CommitInTransaction { request, .. } => offset_bytes(&request.group_id, request),
            Self::ConsumerHeartbeat(heartbeat) => {
                let topics = heartbeat.request.subscribed_topic_names.iter().flatten();
                topics.map(|topic| topic.len() + size_of::<i16>()).sum()
            }
            Self::Share(request) => request.written_bytes(),
            Self::From(_, request) => request.written_bytes(),
            Self::StreamsHeartbeat(heartbeat) => heartbeat.written_bytes(),
            _ => 0,
        }
    }

    /// Builds the error reply to this request. `code` is first translated into an error that
    /// clients of this request understand.
    pub(crate) fn refused(&self, code: ErrorCode) -> GroupReply {
        let code = match self {
            // `From` only wraps a request with its sender. The inner request translates the code.
            Self::From(..) => code,
            Self::FetchOffsets { .. } => fetch_code(code),
            Self::Heartbeat(_) => heartbeat_code(code),
            Self::Sync(_) => sync_code(code),
            _ => coordinator_code(code),
        };
        let error_code = code.code();

        match self {
            Self::From(_, request) => request.refused(code),
            Self::Join { .. } => GroupReply::Join(JoinGroupResponse {
                error_code,
                generation_id: -1,
                ..JoinGroupResponse::default()
            }),
            Self::Sync(_) => {
                GroupReply::Sync(SyncGroupResponse { error_code, ..SyncGroupResponse::default() })
            }

            Self::Heartbeat(_) => {
                let response = HeartbeatResponse { error_code, ..HeartbeatResponse::default() };
                GroupReply::Heartbeat(response)
            }
            Self::ConsumerHeartbeat(_) => heartbeat_refused(code),
            Self::DescribeConsumers { group_ids } => describe_refused(group_ids, code),
            Self::Share(_) => GroupReply::Share(Box::new(ShareReply::Refused(code))),
            Self::StreamsHeartbeat(_) => streams_heartbeat_refused(code),
            Self::DescribeStreams { group_ids } => describe_streams_refused(group_ids, code),

            // In LeaveGroup this error belongs to each member, and not to the whole response.
            Self::Leave(request) if code == ErrorCode::UnknownMemberId => {
                GroupReply::Leave(all_members_unknown(request))
            }
            Self::Leave(_) => GroupReply::Leave(LeaveGroupResponse {
                error_code,
                ..LeaveGroupResponse::default()
            }),

            Self::List(_) => {
                GroupReply::List(ListGroupsResponse { error_code, ..ListGroupsResponse::default() })
            }
            Self::ExpireSessions(_) => GroupReply::ExpireSessions(code),
            Self::Survey => GroupReply::Survey(Vec::new()),
            Self::ListTopics => GroupReply::ListTopics(Err(code)),
            Self::HasApplied(_) => GroupReply::HasApplied(false),
            Self::Describe { group_ids, .. } => describe_classic_refused(group_ids, code),
            Self::Delete { group_ids } => delete_refused(group_ids, code),

            Self::CommitOffsets { request, .. } => GroupReply::CommitOffsets(request.refused(code)),
            Self::CommitInTransaction { request, .. } => {
                GroupReply::CommitInTransaction(request.refused(code))
            }
            Self::FetchOffsets { request, .. } => {
                GroupReply::FetchOffsets(OffsetFetchResponseGroup {
                    group_id: request.group_id.clone(),
                    error_code,
                    ..OffsetFetchResponseGroup::default()
                })
            }
            Self::DeleteOffsets(_) => GroupReply::DeleteOffsets(OffsetDeleteResponse {
                error_code,
                ..OffsetDeleteResponse::default()
            }),
        }
    }
}

/// A lower bound for the size in bytes of a commit's records.
fn offset_bytes(group_id: &str, request: &impl CommitRequest) -> usize {
    const OFFSET_BYTES_MIN: usize = 41;
    request
        .offsets()
        .map(|sent| {
            OFFSET_BYTES_MIN + group_id.len() + sent.topic.len() + sent.metadata.map_or(0, str::len)
        })
        .sum()
}

fn heartbeat_refused(code: ErrorCode) -> GroupReply {
    GroupReply::ConsumerHeartbeat(ConsumerGroupHeartbeatResponse {
        error_code: code.code(),
        ..ConsumerGroupHeartbeatResponse::default()
    })
}

fn describe_classic_refused(group_ids: &[String], code: ErrorCode) -> GroupReply {
    let groups = group_ids.iter().map(|group_id| DescribedGroup {
        error_code: code.code(),
        group_id: group_id.clone(),
        ..DescribedGroup::default()
    });
    GroupReply::Describe(groups.collect())
}

fn describe_refused(group_ids: &[String], code: ErrorCode) -> GroupReply {
    let groups = group_ids.iter().map(|group_id| DescribedConsumerGroup {
        error_code: code.code(),
        group_id: group_id.clone(),
        ..DescribedConsumerGroup::default()
    });
    GroupReply::DescribeConsumers(groups.collect())
}

fn streams_heartbeat_refused(code: ErrorCode) -> GroupReply {
    GroupReply::StreamsHeartbeat(Box::new(StreamsAnswer::refused(&code.into())))
}

fn describe_streams_refused(group_ids: &[String], code: ErrorCode) -> GroupReply {
    let groups = group_ids.iter().map(|group_id| DescribedStreamsGroup {
        error_code: code.code(),
        group_id: group_id.clone(),
        ..DescribedStreamsGroup::default()
    });
    GroupReply::DescribeStreams(groups.collect())
}

fn delete_refused(group_ids: &[String], code: ErrorCode) -> GroupReply {
    let results = group_ids.iter().map(|group_id| DeletableGroupResult {
        error_code: code.code(),
        group_id: group_id.clone(),
        ..DeletableGroupResult::default()
    });
    GroupReply::Delete(results.collect())
}

/// The LeaveGroup response that reports every member as unknown.
pub(super) fn all_members_unknown(request: &LeaveGroupRequest) -> LeaveGroupResponse {
    let members = request.members.iter().map(|member| MemberResponse {
        member_id: member.member_id.clone(),
        group_instance_id: member.group_instance_id.clone(),
        error_code: ErrorCode::UnknownMemberId.code(),
        ..MemberResponse::default()
    });
    LeaveGroupResponse { members: members.collect(), ..LeaveGroupResponse::default() }
}

/// Translates the error of a failed append into one that clients of a coordinator understand.
pub(super) fn coordinator_code(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::RequestTimedOut => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        ErrorCode::MessageTooLarge
        | ErrorCode::RecordListTooLarge
        | ErrorCode::InvalidFetchSize => ErrorCode::UnknownServerError,
        other => other,
    }
}

/// Maps an error for OffsetFetch: consumers before 3.9 retry NOT_COORDINATOR, but not COORDINATOR_NOT_AVAILABLE.
pub fn fetch_code(code: ErrorCode) -> ErrorCode {
    match coordinator_code(code) {
        ErrorCode::CoordinatorNotAvailable => ErrorCode::NotCoordinator,
        other => other,
    }
}

/// Maps an error for SyncGroup, where Java's consumer fails on COORDINATOR_LOAD_IN_PROGRESS. The member must rejoin
/// anyway: a shard that loads does not know of a rebalance that was under way.
fn sync_code(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress => ErrorCode::RebalanceInProgress,
        other => coordinator_code(other),
    }
}

/// Maps an error for Heartbeat. While the shard loads, it succeeds: the member has nothing to do.
fn heartbeat_code(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress => ErrorCode::None,
        other => coordinator_code(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_a_code_that_the_requests_clients_handle() {
        let sync = GroupRequest::Sync(SyncGroupRequest::default());
        let error_code = ErrorCode::RebalanceInProgress.code();
        let rejoin = GroupReply::Sync(SyncGroupResponse { error_code, ..Default::default() });
        assert_eq!(sync.refused(ErrorCode::CoordinatorLoadInProgress), rejoin);

        for code in [ErrorCode::CoordinatorNotAvailable, ErrorCode::NotEnoughReplicas] {
            assert_eq!(fetch_code(code), ErrorCode::NotCoordinator);
        }
    }
}
