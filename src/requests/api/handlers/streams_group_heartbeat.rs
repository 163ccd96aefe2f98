//! StreamsGroupHeartbeat (88), versions 0-1: an instance of a Kafka Streams application joins its group, stays, leaves
//! (KIP-1071).
//!
//! Served if `streams.version` is 1 and `group.coordinator.rebalance.protocols` includes `streams`.
//!
//! The first request of a member has the application's topology. Missing internal topics are created here, with the
//! client's permissions. This response still reports them as missing; the next heartbeat finds them. UNKNOWN_MEMBER_ID
//! and FENCED_MEMBER_EPOCH: join again with epoch 0, and give up all tasks. UNRELEASED_INSTANCE_ID: the previous static
//! member has not left. STREAMS_INVALID_TOPOLOGY, GROUP_MAX_SIZE_REACHED, INVALID_REQUEST: fatal.

use std::collections::BTreeSet;

use super::join_group::request_context;
use crate::api::context::Call;
use crate::api::{auto_create, forward, permissions, topic_rules};
use vltava_controller::names;
use vltava_controller::requests::RequestContext;
use vltava_groups::request::{GroupReply, GroupRequest};
use vltava_groups::streams::configure::Status;
use vltava_groups::streams::heartbeat::{StreamsAnswer, StreamsHeartbeat};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::is_internal_topic;
use vltava_protocol::wire::messages::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest,
};
use vltava_protocol::wire::messages::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Topology,
};

/// The time limit for the creation of internal topics.
const CREATE_TIMEOUT_MS: i32 = 5_000;
/// The time until the next heartbeat after a failure. Until then the same topics are not asked for again.
const RETRY_MS: i32 = 5_000;
/// The version of the CreateTopics request.
const CREATE_VERSION: i16 = 7;

/// Checks the permissions and the topology, passes the heartbeat to the coordinator, and creates
/// the internal topics that the coordinator finds missing.
pub(crate) async fn handle(
    call: Call,
    request: StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    if !call.serves_streams_groups() {
        return refused(ErrorCode::UnsupportedVersion);
    }
    if let Err(code) = call.check(&permissions::STREAMS_HEARTBEAT, &request.group_id).await {
        return refused(code);
    }
    if let Some(topology) = &request.topology
        && let Err(error) = check_topics(&call, topology).await
    {
        return StreamsAnswer::refused(&error).response;
    }

    let group_id = request.group_id.clone();
    let heartbeat = StreamsHeartbeat { context: request_context(&call), request };
    let heartbeat = GroupRequest::StreamsHeartbeat(Box::new(heartbeat));
    match call.context.groups.ask(&group_id, heartbeat).await {
        Ok(GroupReply::StreamsHeartbeat(answer)) => {
            let StreamsAnswer { mut response, missing } = *answer;
            if !missing.is_empty()
                && let Err(why) = create(&call, missing).await
            {
                // Add the reason to the response's status about the missing topics.
                explain(&mut response, &why);
            }
            response
        }
        Ok(_) => refused(ErrorCode::UnknownServerError),
        Err(code) => refused(code),
    }
}

fn refused(code: ErrorCode) -> StreamsGroupHeartbeatResponse {
    StreamsAnswer::refused(&code.into()).response
}

/// Checks the names of all topics of a topology, and that the client may see them.
async fn check_topics(call: &Call, topology: &Topology) -> Result<(), ApiError> {
    let mut topics = BTreeSet::new();
    for subtopology in &topology.subtopologies {
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        topics.extend(internal.map(|topic| topic.name.as_str()));
        let named = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
        topics.extend(named.map(String::as_str));
    }

    let reserved = join_matching(&topics, is_internal_topic);
    if !reserved.is_empty() {
        let text = format!("A topology cannot use the brokers' own topics: {reserved}.");
        return Err(ApiError::new(ErrorCode::StreamsInvalidTopology, text));
    }
    let invalid = join_matching(&topics, |topic| names::validate(topic).is_err());
    if !invalid.is_empty() {
        let text = format!("Topic names {invalid} are not valid topic names.");
        return Err(ApiError::new(ErrorCode::StreamsInvalidTopology, text));
    }

    for topic in topics {
        call.check(&permissions::STREAMS_TOPIC, topic).await?;
    }
    Ok(())
}

/// The names in `topics` that `matches` accepts, separated by commas.
fn join_matching(topics: &BTreeSet<&str>, matches: impl Fn(&str) -> bool) -> String {
    let matching: Vec<&str> = topics.iter().copied().filter(|topic| matches(topic)).collect();
    matching.join(",")
}

/// Creates the missing internal topics of a Streams application, with the caller's permissions. The
/// error is the message for the application.
async fn create(call: &Call, mut topics: Vec<CreatableTopic>) -> Result<(), String> {
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let asked = names.iter().map(String::as_str);
    let denied = call
        .not_creatable(&permissions::STREAMS_CREATE_ANY, &permissions::STREAMS_CREATE_TOPIC, asked)
        .await;
    if !denied.is_empty() {
        let denied = Vec::from_iter(denied).join(", ");
        return Err(format!("Unauthorized to CREATE on topics {denied}."));
    }

    // Where the application leaves the replication factor open (-1), this broker's default applies.
    // If that default is only 1, the factor stays -1, and the controller chooses.
    for topic in topics.iter_mut().filter(|topic| topic.replication_factor == -1) {
        topic.replication_factor = call.context.config.load().added_replication_factor();
    }
    let mut request =
        CreateTopicsRequest { topics, timeout_ms: CREATE_TIMEOUT_MS, ..Default::default() };
    let refused_by_rules = topic_rules::take_out_refused_topics(&call.context, &mut request).await;
    // The client's quota on new partitions applies, and refuses them in every version of this API.
    let strict_since_version = 0;
    let own_context = call.context.own_request(CREATE_VERSION, CREATE_TIMEOUT_MS.into());
    let request_context =
        RequestContext { mutations: call.mutations(strict_since_version), ..own_context };
    let response = forward::ask_for_client(call, request, request_context)
        .await
        .map_err(|code| format!("Creation failed: {}.", code.message()))?;

    let failed: Vec<String> =
        response.topics.iter().chain(&refused_by_rules).filter_map(describe_failure).collect();
    if !failed.is_empty() {
        const SHOWN_MAX: usize = 3;
        let shown = failed[..failed.len().min(SHOWN_MAX)].join(", ");
        return Err(match failed.len().saturating_sub(SHOWN_MAX) {
            0 => format!("Creation failed: {shown}."),
            others => format!("Creation failed: {shown} and {others} more."),
        });
    }

    auto_create::wait_until_known(&call.context, names.iter()).await;
    Ok(())
}

/// The name of a topic that was not created, with the reason; `None` if the topic exists.
fn describe_failure(topic: &CreatableTopicResult) -> Option<String> {
    let code = ErrorCode::from_code(topic.error_code);
    // If the topic already exists, another member's heartbeat has created it first.
    if matches!(code, Some(ErrorCode::None | ErrorCode::TopicAlreadyExists)) {
        return None;
    }
    let text =
        topic.error_message.as_deref().or(code.map(|code| code.message())).unwrap_or_default();
    Some(format!("{} ({text})", topic.name))
}

/// Appends to the missing-topics status the reason why they are still missing.
fn explain(response: &mut StreamsGroupHeartbeatResponse, why: &str) {
    response.heartbeat_interval_ms = response.heartbeat_interval_ms.max(RETRY_MS);
    let mut statuses = response.status.iter_mut().flatten();
    let status = statuses.find(|status| status.status_code == Status::MissingInternalTopics.code());
    if let Some(status) = status {
        status.status_detail = format!("{}; {why}", status.status_detail);
    }
}
