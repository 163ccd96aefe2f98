//! The error responses of the rule `error=`, for each API that supports it, and the topics that requests name.
//!
//! A rule for one topic or partition fails only that: the rest of the request goes to the other rules and its handler.

use bytes::Bytes;

use super::Subject;
use super::rule::Rule;
use crate::api::answer::{Answer, Outgoing, Part, Pending};
use crate::api::context::Call;
use crate::api::table::decode;
use crate::api::{Refusal, frame, refused_batches};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NONE, PartitionId, Uuid};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::{Reader, Writer};
use vltava_protocol::wire::header::ResponseHeader;
use vltava_protocol::wire::message::{Message, Request};
use vltava_protocol::wire::messages::*;

/// Chooses partitions by their topic's name and id, and their index. A version has either the name or the id.
type Keep<'a> = &'a dyn Fn(&str, Uuid, PartitionId) -> bool;

/// A request that a rule can answer with an error.
trait Refusable: Request<Response: 'static> + 'static {
    /// Whether the response has a result for each topic of the request.
    const HAS_TOPICS: bool = false;

    /// Adds the error to `response`, for everything that the request asks for.
    fn refuse(&self, error_code: i16, version: i16, response: &mut Self::Response);

    /// Records the refusal where the handler would have.
    fn note(&self, _call: &Call, _code: ErrorCode) {}

    /// Prepares the part of a request that has not failed for its handler.
    fn prepare_rest(&mut self) {}

    /// Keeps the chosen partitions, and returns whether the request still asks for anything.
    fn retain(&mut self, _keep: Keep<'_>) -> bool {
        true
    }
}

type Refuse = fn(Subject, &Rule, ErrorCode) -> Result<Pending, Refusal>;

/// The functions of one [`Refusable`] type, so that they can be found by the API's key.
struct Support {
    key: ApiKey,
    has_topics: bool,
    names_target: fn(&Subject, &Rule) -> bool,
    refuse: Refuse,
    refuse_whole: fn(&Call, &Reader, ErrorCode) -> Result<Answer, Refusal>,
}

const fn support<R: Refusable>() -> Support {
    Support {
        key: R::KEY,
        has_topics: R::HAS_TOPICS,
        names_target: names_target_as::<R>,
        refuse: refuse_as::<R>,
        refuse_whole: refuse_whole_as::<R>,
    }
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

/// Whether the request names something that `rule` is for. Otherwise the response would have no place for an error.
pub(super) fn names_target(subject: &Subject, rule: &Rule) -> bool {
    let api = SUPPORTED.iter().find(|api| api.key == subject.row.key);
    api.is_some_and(|api| (api.names_target)(subject, rule))
}

/// Answers the request with `code`: for the topic or partition of `rule`, or as a whole.
pub(super) fn refuse(subject: Subject, rule: &Rule, code: ErrorCode) -> Result<Pending, Refusal> {
    let api = SUPPORTED
        .iter()
        .find(|api| api.key == subject.row.key)
        .expect("rules with an error are parsed only for these APIs");
    (api.refuse)(subject, rule, code)
}

/// Answers all of a request with `code`, without a rule. Closes the connection if the API has no
/// such answer.
pub(in crate::api) fn refuse_whole(
    call: &Call,
    reader: &Reader,
    code: ErrorCode,
) -> Result<Answer, Refusal> {
    if call.api == ApiKey::Produce
        && decode::<produce::ProduceRequest>(call, reader.clone())?.acks == 0
    {
        return Ok(Answer::Close);
    }
    // An incremental fetch does not name its partitions, so the client must first repeat it in
    // full.
    if call.api == ApiKey::Fetch
        && decode::<fetch::FetchRequest>(call, reader.clone())?.session_epoch > 0
    {
        return Ok(end_fetch_session(call));
    }
    match SUPPORTED.iter().find(|api| api.key == call.api) {
        Some(api) => (api.refuse_whole)(call, reader, code),
        None => Ok(Answer::Close),
    }
}

fn refuse_whole_as<R: Refusable>(
    call: &Call,
    reader: &Reader,
    code: ErrorCode,
) -> Result<Answer, Refusal> {
    let request = decode::<R>(call, reader.clone())?;
    let mut response = R::Response::default();
    request.note(call, code);
    request.refuse(code.code(), call.version, &mut response);
    Ok(frame::<R>(call.head(), &response))
}

/// The request, if it is a valid `R`.
fn request<R: Request>(subject: &Subject) -> Option<R> {
    if subject.row.key != R::KEY {
        return None;
    }
    decode(&subject.call, subject.reader.clone()).ok()
}

/// Whether the client expects a response.
pub(super) fn expects_response(subject: &Subject) -> bool {
    request::<produce::ProduceRequest>(subject).is_none_or(|request| request.acks != 0)
}

pub(super) fn is_incremental_fetch(subject: &Subject) -> bool {
    request::<fetch::FetchRequest>(subject).is_some_and(|request| request.session_epoch > 0)
}

/// The answer that makes a client repeat its fetch in full.
pub(super) fn end_fetch_session(call: &Call) -> Answer {
    let error_code = ErrorCode::FetchSessionIdNotFound.code();
    let response = fetch::FetchResponse { error_code, ..Default::default() };
    frame::<fetch::FetchRequest>(call.head(), &response)
}

/// A test for the partitions that `rule` is for.
fn is_target<'a>(
    call: &Call,
    rule: &'a Rule,
) -> impl Fn(&str, Uuid, PartitionId) -> bool + use<'a> {
    let topic = rule.topic.as_deref();
    let topic_id = topic.and_then(|topic| call.context.image().topics.id(topic));
    move |name, id, index| {
        topic.is_none_or(|topic| name == topic || Some(id) == topic_id)
            && rule.partition.is_none_or(|wanted| wanted == index)
    }
}

fn names_target_as<R: Refusable>(subject: &Subject, rule: &Rule) -> bool {
    request::<R>(subject).is_some_and(|mut request| request.retain(&is_target(&subject.call, rule)))
}

/// Splits the request in `subject`, which has the type `R`: the partitions that `rule` is for get
/// the error `code`, and the others are started as a request of their own. The answer has the
/// results of both. A client that expects no response, as with `acks=0`, loses its connection.
fn refuse_as<R: Refusable>(
    subject: Subject,
    rule: &Rule,
    code: ErrorCode,
) -> Result<Pending, Refusal> {
    let call = &subject.call;
    let expects_response = expects_response(&subject);
    let mut failed = decode::<R>(call, subject.reader.clone())?;
    let head = call.head();
    let is_target = is_target(call, rule);
    let mut rest = failed.clone();
    failed.retain(&is_target);
    // Record the refusal where the real handler would have recorded it.
    failed.note(call, code);

    // If anything is left, encode it again, and pass it to the other rules and its handler.
    let mut others = None;
    if R::HAS_TOPICS && rest.retain(&|name, id, index| !is_target(name, id, index)) {
        let mut writer = Writer::new();
        // For example, the rest of a Fetch must not wait for records, which would delay the error.
        rest.prepare_rest();
        rest.encode(&mut writer, head.version)
            .map_err(|_| Refusal::Nonsense("the request does not fit its version"))?;
        others = Some(Subject { reader: Reader::new(writer.freeze()), ..subject }.start()?);
    }

    Ok(Box::pin(async move {
        let response = match others {
            Some(others) => response_in::<R>(others.await, head.version),
            None => Some(R::Response::default()),
        };
        // Without a response, an error can only be reported by closing the connection.
        let Some(mut response) = response else { return Answer::Close };
        if !expects_response {
            return Answer::Close;
        }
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
            Part::File(slice) => {
                let mut records = Vec::new();
                slice.read_into(&mut records).ok()?;
                head.extend_from_slice(&records);
            }
        }
    }

    let mut reader = Reader::new(head.freeze().slice(size_of::<u32>()..));
    ResponseHeader::decode(&mut reader, R::KEY.response_header_version(version)).ok()?;
    R::Response::decode(&mut reader, version).ok()
}

/// Joins the last topic of a response with an earlier entry of its name: some clients keep only one entry for each.
fn merge<T, K: PartialEq, P>(
    topics: &mut Vec<T>,
    key: impl Fn(&T) -> K,
    partitions: impl Fn(&mut T) -> &mut Vec<P>,
) {
    let Some(mut last) = topics.pop() else { return };
    match topics.iter_mut().find(|topic| key(topic) == key(&last)) {
        Some(earlier) => partitions(earlier).append(partitions(&mut last)),
        None => topics.push(last),
    }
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

            fn retain(&mut self, keep: Keep<'_>) -> bool {
                self.topics.retain_mut(|topic| {
                    topic.partitions.retain(|partition| {
                        keep(&topic.name, topic.topic_id, partition.partition_index)
                    });
                    !topic.partitions.is_empty()
                });
                !self.topics.is_empty()
            }

            fn refuse(&self, error_code: i16, _: i16, response: &mut Self::Response) {
                let code = ErrorCode::from_code(error_code).unwrap_or(ErrorCode::UnknownServerError);
                let refused = vltava_groups::commit_messages::CommitRequest::refused(self, code);
                response.topics.extend(refused.topics);
                merge(
                    &mut response.topics,
                    |topic| (topic.name.clone(), topic.topic_id),
                    |topic| &mut topic.partitions,
                );
            }
        }
    )*};
}

commits!(offset_commit::OffsetCommitRequest, txn_offset_commit::TxnOffsetCommitRequest);

impl Refusable for produce::ProduceRequest {
    const HAS_TOPICS: bool = true;

    fn retain(&mut self, keep: Keep<'_>) -> bool {
        self.topic_data.retain_mut(|topic| {
            topic
                .partition_data
                .retain(|partition| keep(topic.name.as_str(), topic.topic_id, partition.index));
            !topic.partition_data.is_empty()
        });
        !self.topic_data.is_empty()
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

        merge(
            &mut response.responses,
            |topic| (topic.name.clone(), topic.topic_id),
            |topic| &mut topic.partition_responses,
        );
    }

    fn note(&self, call: &Call, code: ErrorCode) {
        refused_batches::note_all(call, self, code);
    }
}

impl Refusable for fetch::FetchRequest {
    const HAS_TOPICS: bool = true;

    fn retain(&mut self, keep: Keep<'_>) -> bool {
        self.topics.retain_mut(|topic| {
            topic
                .partitions
                .retain(|partition| keep(&topic.topic, topic.topic_id, partition.partition));
            !topic.partitions.is_empty()
        });
        !self.topics.is_empty()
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

        merge(
            &mut response.responses,
            |topic| (topic.topic.clone(), topic.topic_id),
            |topic| &mut topic.partitions,
        );
    }

    /// An error does not wait for the records of other partitions, and no session may lack the failed ones.
    fn prepare_rest(&mut self) {
        self.max_wait_ms = 0;
        self.session_epoch = -1;
    }
}

impl Refusable for list_offsets::ListOffsetsRequest {
    const HAS_TOPICS: bool = true;

    fn retain(&mut self, keep: Keep<'_>) -> bool {
        self.topics.retain_mut(|topic| {
            topic
                .partitions
                .retain(|partition| keep(&topic.name, Uuid::ZERO, partition.partition_index));
            !topic.partitions.is_empty()
        });
        !self.topics.is_empty()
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
        merge(&mut response.topics, |topic| topic.name.clone(), |topic| &mut topic.partitions);
    }
}

impl Refusable for create_topics::CreateTopicsRequest {
    const HAS_TOPICS: bool = true;

    fn retain(&mut self, keep: Keep<'_>) -> bool {
        self.topics.retain(|topic| keep(&topic.name, Uuid::ZERO, NONE));
        !self.topics.is_empty()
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
    /// Puts `error_code` wherever some version of the response has its error: at the top, in each
    /// group, and for version 1 in each partition.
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

        // Version 1 has errors only for partitions.
        if version >= 2 {
            return;
        }
        for topic in self.topics.iter().flatten() {
            let partitions =
                topic.partition_indexes.iter().map(|index| OffsetFetchResponsePartition {
                    partition_index: *index,
                    committed_offset: -1,
                    error_code,
                    ..Default::default()
                });
            response.topics.push(OffsetFetchResponseTopic {
                name: topic.name.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            });
        }
    }
}

impl Refusable for find_coordinator::FindCoordinatorRequest {
    fn refuse(&self, error_code: i16, version: i16, response: &mut Self::Response) {
        if version < 4 {
            response.error_code = error_code;
            response.node_id = -1;
            response.port = -1;
        }
        response.coordinators.extend(self.coordinator_keys.iter().map(|key| {
            find_coordinator::Coordinator {
                key: key.clone(),
                node_id: -1,
                port: -1,
                error_code,
                ..Default::default()
            }
        }));
    }
}
