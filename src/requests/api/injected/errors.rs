//! The error responses of the rule `error=`, for each API that supports it, and the topics that requests name.
//!
//! A rule for one topic fails only that topic: the rest of the request goes to its handler.

use bytes::Bytes;

use super::rule::Rule;
use crate::api::answer::{Answer, Outgoing, Part, Pending};
use crate::api::context::Call;
use crate::api::table::{Row, decode};
use crate::api::{Refusal, frame, refused_batches};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::Uuid;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::{Reader, Writer};
use vltava_protocol::wire::header::ResponseHeader;
use vltava_protocol::wire::message::{Message, Request};
use vltava_protocol::wire::messages::*;

/// A request that a rule can answer with an error.
trait Refusable: Request<Response: 'static> + 'static {
    /// Whether the response has a result for each topic of the request.
    const HAS_TOPICS: bool = false;

    /// Keeps the topics for which `keep` is true. It gets the name and the id; a version has only one of them.
    fn retain_topics(&mut self, _keep: impl FnMut(&str, Uuid) -> bool) {}

    /// Adds the error to `response`, for everything that the request asks for.
    fn refuse(&self, error_code: i16, version: i16, response: &mut Self::Response);

    /// Records the refusal where the handler would have.
    fn note(&self, _call: &Call, _code: ErrorCode) {}

    /// Whether the client waits for a response.
    fn is_answered(&self) -> bool {
        true
    }
}

type Refuse = fn(&Row, Call, Reader, Option<&str>, ErrorCode) -> Result<Pending, Refusal>;

/// The functions of one [`Refusable`].
struct Support {
    key: ApiKey,
    has_topics: bool,
    names_topic: fn(&Call, Reader, &str) -> bool,
    refuse: Refuse,
}

const fn support<R: Refusable>() -> Support {
    Support { key: R::KEY, has_topics: R::HAS_TOPICS, names_topic: names::<R>, refuse: fail::<R> }
}

static SUPPORTED: &[Support] = &[
    support::<produce::ProduceRequest>(),
    support::<fetch::FetchRequest>(),
    support::<list_offsets::ListOffsetsRequest>(),
    support::<offset_commit::OffsetCommitRequest>(),
    support::<offset_fetch::OffsetFetchRequest>(),
    support::<find_coordinator::FindCoordinatorRequest>(),
    support::<join_group::JoinGroupRequest>(),
    support::<heartbeat::HeartbeatRequest>(),
    support::<leave_group::LeaveGroupRequest>(),
    support::<sync_group::SyncGroupRequest>(),
    support::<create_topics::CreateTopicsRequest>(),
    support::<init_producer_id::InitProducerIdRequest>(),
    support::<add_partitions_to_txn::AddPartitionsToTxnRequest>(),
    support::<add_offsets_to_txn::AddOffsetsToTxnRequest>(),
    support::<end_txn::EndTxnRequest>(),
    support::<txn_offset_commit::TxnOffsetCommitRequest>(),
    support::<consumer_group_heartbeat::ConsumerGroupHeartbeatRequest>(),
    support::<share_group_heartbeat::ShareGroupHeartbeatRequest>(),
    support::<share_fetch::ShareFetchRequest>(),
    support::<share_acknowledge::ShareAcknowledgeRequest>(),
    support::<streams_group_heartbeat::StreamsGroupHeartbeatRequest>(),
];

/// The APIs that support `error=`; `with_topics` selects those that also support `topic=`.
pub(super) fn apis(with_topics: bool) -> impl Iterator<Item = ApiKey> {
    SUPPORTED.iter().filter(move |api| api.has_topics || !with_topics).map(|api| api.key)
}

/// Whether the request in `reader` names `topic`.
pub(super) fn names_topic(key: ApiKey, call: &Call, reader: Reader, topic: &str) -> bool {
    let api = SUPPORTED.iter().find(|api| api.key == key);
    api.is_some_and(|api| (api.names_topic)(call, reader, topic))
}

/// Answers the request in `reader` with `code`: for the topic of `rule`, or as a whole.
pub(super) fn refuse(
    row: &Row,
    call: Call,
    reader: Reader,
    rule: &Rule,
    code: ErrorCode,
) -> Result<Pending, Refusal> {
    let api = SUPPORTED.iter().find(|api| api.key == row.key);
    let api = api.expect("rules with an error are parsed only for these APIs");
    (api.refuse)(row, call, reader, rule.topic.as_deref(), code)
}

/// A test for the name and the id of `topic`.
fn is_topic<'a>(call: &Call, topic: &'a str) -> impl Fn(&str, Uuid) -> bool + use<'a> {
    let topic_id = call.context.image().topics.id(topic);
    move |name, id| name == topic || Some(id) == topic_id
}

fn names<R: Refusable>(call: &Call, reader: Reader, topic: &str) -> bool {
    let Ok(mut request) = decode::<R>(call, reader) else { return false };
    let (is_topic, mut is_named) = (is_topic(call, topic), false);
    request.retain_topics(|name, id| {
        is_named |= is_topic(name, id);
        true
    });
    is_named
}

fn fail<R: Refusable>(
    row: &Row,
    call: Call,
    reader: Reader,
    topic: Option<&str>,
    code: ErrorCode,
) -> Result<Pending, Refusal> {
    let (mut failed, head) = (decode::<R>(&call, reader)?, call.head());
    let mut others = None;
    if let Some(topic) = topic {
        let (is_topic, mut rest, mut has_rest) = (is_topic(&call, topic), failed.clone(), false);
        failed.retain_topics(&is_topic);
        rest.retain_topics(|name, id| {
            has_rest |= !is_topic(name, id);
            !is_topic(name, id)
        });
        failed.note(&call, code);
        if has_rest {
            let mut writer = Writer::new();
            rest.encode(&mut writer, head.version)
                .map_err(|_| Refusal::Nonsense("the request does not fit its version"))?;
            others = Some((row.serve)(call, Reader::new(writer.freeze()))?);
        }
    } else {
        failed.note(&call, code);
    }
    Ok(Box::pin(async move {
        let response = match others {
            Some(others) => response_in::<R>(others.await, head.version),
            None => Some(R::Response::default()),
        };
        // Without a response, an error can only be reported by closing the connection.
        let Some(mut response) = response.filter(|_| failed.is_answered()) else {
            return Answer::Close;
        };
        failed.refuse(code.code(), head.version, &mut response);
        frame::<R>(head, &response)
    }))
}

/// Decodes the answer of a handler; none if it has no response.
fn response_in<R: Request>(answer: Answer, version: i16) -> Option<R::Response> {
    let Answer::Frame(Outgoing { mut head, tail, .. }) = answer else { return None };
    for part in tail {
        match part {
            Part::Bytes(bytes) => head.extend_from_slice(&bytes),
            Part::Shared(bytes) => head.extend_from_slice(&bytes),
            Part::File(piece) => {
                let start = head.len();
                head.resize(start + piece.len, 0);
                let read = piece.file.read_at(&mut head[start..], piece.position);
                read.ok().filter(|read| *read == piece.len)?;
            }
        }
    }
    let mut reader = Reader::new(head.freeze().slice(size_of::<u32>()..));
    ResponseHeader::decode(&mut reader, R::KEY.response_header_version(version)).ok()?;
    R::Response::decode(&mut reader, version).ok()
}

/// Requests whose response has one error code for all of it.
macro_rules! as_a_whole {
    ($($request:ty),* $(,)?) => {$(
        impl Refusable for $request {
            fn refuse(&self, error_code: i16, _: i16, response: &mut Self::Response) {
                response.error_code = error_code;
            }
        }
    )*};
}

as_a_whole!(
    join_group::JoinGroupRequest,
    heartbeat::HeartbeatRequest,
    leave_group::LeaveGroupRequest,
    sync_group::SyncGroupRequest,
    init_producer_id::InitProducerIdRequest,
    add_offsets_to_txn::AddOffsetsToTxnRequest,
    end_txn::EndTxnRequest,
    consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
    share_group_heartbeat::ShareGroupHeartbeatRequest,
    share_fetch::ShareFetchRequest,
    share_acknowledge::ShareAcknowledgeRequest,
    streams_group_heartbeat::StreamsGroupHeartbeatRequest,
);

/// Requests that commit offsets. The coordinator knows their error responses.
macro_rules! commits {
    ($($request:ty),*) => {$(
        impl Refusable for $request {
            const HAS_TOPICS: bool = true;

            fn retain_topics(&mut self, mut keep: impl FnMut(&str, Uuid) -> bool) {
                self.topics.retain(|topic| keep(&topic.name, topic.topic_id));
            }

            fn refuse(&self, error_code: i16, _: i16, response: &mut Self::Response) {
                let code = ErrorCode::from_code(error_code).unwrap_or(ErrorCode::UnknownServerError);
                let refused = vltava_groups::commit_messages::CommitRequest::refused(self, code);
                response.topics.extend(refused.topics);
            }
        }
    )*};
}

commits!(offset_commit::OffsetCommitRequest, txn_offset_commit::TxnOffsetCommitRequest);

impl Refusable for produce::ProduceRequest {
    const HAS_TOPICS: bool = true;

    fn retain_topics(&mut self, mut keep: impl FnMut(&str, Uuid) -> bool) {
        self.topic_data.retain(|topic| keep(topic.name.as_str(), topic.topic_id));
    }

    fn refuse(&self, error_code: i16, _: i16, response: &mut Self::Response) {
        let partition = |data: &produce::PartitionProduceData| produce::PartitionProduceResponse {
            index: data.index,
            error_code,
            base_offset: -1,
            ..Default::default()
        };
        response.responses.extend(self.topic_data.iter().map(|topic| {
            produce::TopicProduceResponse {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partition_responses: topic.partition_data.iter().map(partition).collect(),
                ..Default::default()
            }
        }));
    }

    fn note(&self, call: &Call, code: ErrorCode) {
        refused_batches::note_all(call, self, code);
    }

    fn is_answered(&self) -> bool {
        self.acks != 0
    }
}

impl Refusable for fetch::FetchRequest {
    const HAS_TOPICS: bool = true;

    fn retain_topics(&mut self, mut keep: impl FnMut(&str, Uuid) -> bool) {
        self.topics.retain(|topic| keep(&topic.topic, topic.topic_id));
    }

    fn refuse(&self, error_code: i16, _: i16, response: &mut Self::Response) {
        let partition = |wanted: &fetch::FetchPartition| fetch::PartitionData {
            partition_index: wanted.partition,
            error_code,
            high_watermark: -1,
            records: Some(Bytes::new()),
            ..Default::default()
        };
        response.responses.extend(self.topics.iter().map(|topic| fetch::FetchableTopicResponse {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        }));
    }
}

impl Refusable for list_offsets::ListOffsetsRequest {
    const HAS_TOPICS: bool = true;

    fn retain_topics(&mut self, mut keep: impl FnMut(&str, Uuid) -> bool) {
        self.topics.retain(|topic| keep(&topic.name, Uuid::ZERO));
    }

    fn refuse(&self, error_code: i16, _: i16, response: &mut Self::Response) {
        use list_offsets::{
            ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
        };
        let partition = |wanted: &ListOffsetsPartition| ListOffsetsPartitionResponse {
            partition_index: wanted.partition_index,
            error_code,
            ..Default::default()
        };
        response.topics.extend(self.topics.iter().map(|topic| ListOffsetsTopicResponse {
            name: topic.name.clone(),
            partitions: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        }));
    }
}

impl Refusable for create_topics::CreateTopicsRequest {
    const HAS_TOPICS: bool = true;

    fn retain_topics(&mut self, mut keep: impl FnMut(&str, Uuid) -> bool) {
        self.topics.retain(|topic| keep(&topic.name, Uuid::ZERO));
    }

    fn refuse(&self, error_code: i16, _: i16, response: &mut Self::Response) {
        response.topics.extend(self.topics.iter().map(|topic| {
            let name = topic.name.clone();
            create_topics::CreatableTopicResult { name, error_code, ..Default::default() }
        }));
    }
}

/// Clients use versions up to 3; the later ones are for brokers.
impl Refusable for add_partitions_to_txn::AddPartitionsToTxnRequest {
    fn refuse(&self, error_code: i16, _: i16, response: &mut Self::Response) {
        use add_partitions_to_txn::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
        };
        let partition = |index: &i32| AddPartitionsToTxnPartitionResult {
            partition_index: *index,
            partition_error_code: error_code,
            ..Default::default()
        };
        let topics = self.v3_and_below_topics.iter().map(|topic| AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: topic.partitions.iter().map(partition).collect(),
            ..Default::default()
        });
        response.results_by_topic_v3_and_below = topics.collect();
        response.error_code = error_code;
    }
}

impl Refusable for offset_fetch::OffsetFetchRequest {
    fn refuse(&self, error_code: i16, version: i16, response: &mut Self::Response) {
        use offset_fetch::{
            OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
        };
        response.error_code = error_code;
        response.groups.extend(self.groups.iter().map(|group| OffsetFetchResponseGroup {
            group_id: group.group_id.clone(),
            error_code,
            ..Default::default()
        }));
        let partition = |index: &i32| OffsetFetchResponsePartition {
            partition_index: *index,
            committed_offset: -1,
            error_code,
            ..Default::default()
        };
        // Version 1 has errors only for partitions.
        let topics = self.topics.iter().flatten().filter(|_| version < 2);
        response.topics.extend(topics.map(|topic| OffsetFetchResponseTopic {
            name: topic.name.clone(),
            partitions: topic.partition_indexes.iter().map(partition).collect(),
            ..Default::default()
        }));
    }
}

impl Refusable for find_coordinator::FindCoordinatorRequest {
    fn refuse(&self, error_code: i16, version: i16, response: &mut Self::Response) {
        if version < 4 {
            (response.error_code, response.node_id, response.port) = (error_code, -1, -1);
        }
        response.coordinators.extend(self.coordinator_keys.iter().map(|key| {
            let (key, node_id, port) = (key.clone(), -1, -1);
            find_coordinator::Coordinator { key, node_id, port, error_code, ..Default::default() }
        }));
    }
}
