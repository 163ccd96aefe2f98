//! The requests that several tests of groups send.

use bytes::Bytes;

use crate::request::{GroupRequest, RequestContext};
use crate::share::request::ShareRequest;
use vltava_protocol::types::{Offset, PartitionId};
use vltava_protocol::wire::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
};
use vltava_protocol::wire::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use vltava_protocol::wire::messages::heartbeat::HeartbeatRequest;
use vltava_protocol::wire::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use vltava_protocol::wire::messages::leave_group::{LeaveGroupRequest, MemberIdentity};
use vltava_protocol::wire::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use vltava_protocol::wire::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};

/// The request context of the test client `c`.
pub(super) fn context_of(version: i16) -> RequestContext {
    let client_id = "c".into();
    let client_host = "/127.0.0.1".into();
    RequestContext { version, client_id, client_host, ..RequestContext::default() }
}

pub(super) fn protocol_of(name: &str, metadata: Bytes) -> JoinGroupRequestProtocol {
    JoinGroupRequestProtocol { name: name.into(), metadata, ..Default::default() }
}

/// A consumer joins the group `g` with one protocol.
pub(super) fn join_of(member_id: &str, protocol: &str, metadata: Bytes) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 20_000,
        member_id: member_id.into(),
        protocol_type: "consumer".into(),
        protocols: vec![protocol_of(protocol, metadata)],
        ..Default::default()
    }
}

pub(super) fn assignment_of(
    member_id: &str,
    bytes: impl Into<Bytes>,
) -> SyncGroupRequestAssignment {
    let member_id = member_id.into();
    let assignment = bytes.into();
    SyncGroupRequestAssignment { member_id, assignment, ..Default::default() }
}

pub(super) fn sync_of(group: &str, member_id: &str, generation_id: i32) -> SyncGroupRequest {
    let group_id = group.into();
    let member_id = member_id.into();
    SyncGroupRequest { group_id, generation_id, member_id, ..Default::default() }
}

pub(super) fn heartbeat_of(group: &str, member_id: &str, generation_id: i32) -> GroupRequest {
    let group_id = group.into();
    let member_id = member_id.into();
    let request = HeartbeatRequest { group_id, generation_id, member_id, ..Default::default() };
    GroupRequest::Heartbeat(request)
}

pub(super) fn leave_of(group: &str, member_id: String, instance: Option<&str>) -> GroupRequest {
    let group_id = group.into();
    let group_instance_id = instance.map(Into::into);
    let members = vec![MemberIdentity { member_id, group_instance_id, ..Default::default() }];
    GroupRequest::Leave(LeaveGroupRequest { group_id, members, ..Default::default() })
}

/// Commits an offset in partitions of a topic for the group `g`, without being its member.
pub(super) fn commit_of(
    topic: &str,
    partitions: impl IntoIterator<Item = PartitionId>,
    committed_offset: Offset,
) -> OffsetCommitRequest {
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_offset,
        ..Default::default()
    };
    let partitions = partitions.into_iter().map(partition).collect();
    let topic = OffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() };
    OffsetCommitRequest { group_id: "g".into(), topics: vec![topic], ..Default::default() }
}

/// A request that sets the start offset of share group `s` to 7 in a topic's first `count` partitions.
pub(super) fn alter_offsets_of(topic: &str, count: PartitionId) -> ShareRequest {
    let partition = |partition_index| AlterShareGroupOffsetsRequestPartition {
        partition_index,
        start_offset: 7,
        ..Default::default()
    };
    let topic_name = topic.into();
    let partitions = (0..count).map(partition).collect();
    let topic = AlterShareGroupOffsetsRequestTopic { topic_name, partitions, ..Default::default() };
    let group_id = "s".into();
    let topics = vec![topic];
    let request = AlterShareGroupOffsetsRequest { group_id, topics, ..Default::default() };
    ShareRequest::AlterOffsets(request)
}

pub(super) fn delete_offsets_of(group_id: String, names: Vec<String>) -> ShareRequest {
    let topic =
        |topic_name| DeleteShareGroupOffsetsRequestTopic { topic_name, ..Default::default() };
    let topics = names.into_iter().map(topic).collect();
    let request = DeleteShareGroupOffsetsRequest { group_id, topics, ..Default::default() };
    ShareRequest::DeleteOffsets(request)
}
