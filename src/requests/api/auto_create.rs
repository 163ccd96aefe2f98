//! Creates topics on demand: for clients (`auto.create.topics.enable`), and for the coordinators.
//!
//! The handler checks the client's permission before, and a remote controller checks it again. Internal topics are
//! created on behalf of the node, because any client may need them. Kafka responds with UNKNOWN_TOPIC_OR_PARTITION (or
//! COORDINATOR_NOT_AVAILABLE) at once, and the client retries. Here the first response includes the topic, if it is
//! ready within [`CREATE_TIMEOUT_MS`].

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use super::context::{Call, Context};
use super::{forward, topic_rules};
use vltava_controller::internal_topics::new_topic;
use vltava_controller::requests::RequestContext;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{TopicIdPartition, is_topic_of_nodes};
use vltava_protocol::wire::messages::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use vltava_quotas::Mutations;
use vltava_runtime::logging::LogRateLimit;
use vltava_runtime::pause::poll_until;

/// The timeout for the controller to create a topic, and for this node's metadata to include it.
const CREATE_TIMEOUT_MS: i64 = 5_000;
const CREATE_TIMEOUT: Duration = Duration::from_millis(CREATE_TIMEOUT_MS as u64);
/// The version of the CreateTopics request.
const CREATE_VERSION: i16 = 7;

/// Rate-limits the log line, because refused clients retry at once.
static REFUSED: LogRateLimit = LogRateLimit::new();

/// Creates the topics in `names` for the client of a request, within its quota `mutations` if it
/// has one. Returns the error of each topic that was not created.
pub(crate) async fn create(
    call: &Call,
    names: BTreeSet<String>,
    mutations: Option<Arc<Mutations>>,
) -> HashMap<String, ErrorCode> {
    // After a switch to another cluster, no application would find the topic's records here.
    if let Some(code) = super::standby::refusal_of_new_topics(&call.context.image())
        && !names.iter().all(|name| is_topic_of_nodes(name))
    {
        return names.into_iter().map(|name| (name, code)).collect();
    }

    let ask = async |request: CreateTopicsRequest, request_context: RequestContext| {
        let request_context = RequestContext { mutations, ..request_context };
        forward::ask_for_client(call, request, request_context).await
    };
    create_by(&call.context, names, ask).await
}

/// Creates the topic of a coordinator on behalf of this node.
pub async fn create_internal(context: &Context, name: &str) {
    let ask = async |request: CreateTopicsRequest, request_context: RequestContext| {
        context.controller.send_with(request, request_context).await
    };
    create_by(context, BTreeSet::from([name.to_owned()]), ask).await;
}

/// Sends a CreateTopics request for `names` through `ask`, and waits until this node knows the new
/// topics. Returns the error to tell the client for each topic that was not created.
async fn create_by(
    context: &Context,
    names: BTreeSet<String>,
    ask: impl AsyncFnOnce(
        CreateTopicsRequest,
        RequestContext,
    ) -> Result<CreateTopicsResponse, ErrorCode>,
) -> HashMap<String, ErrorCode> {
    let (valid, invalid): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| vltava_controller::names::validate(name).is_ok());
    let mut errors: HashMap<_, _> =
        invalid.into_iter().map(|name| (name, ErrorCode::InvalidTopicException)).collect();

    let config = context.config.load_full();
    let topics = valid.iter().map(|name| new_topic(&config, name)).collect();
    let mut request =
        CreateTopicsRequest { topics, timeout_ms: CREATE_TIMEOUT_MS as i32, ..Default::default() };
    // Take the topics that break the operator's rules out of the request. Their errors are merged
    // with the controller's results below.
    let refused_by_rules = topic_rules::take_out_refused_topics(context, &mut request).await;
    // The version and the deadline under which the controller handles the request.
    let request_context = context.own_request(CREATE_VERSION, CREATE_TIMEOUT_MS);
    let response = tokio::time::timeout(CREATE_TIMEOUT, ask(request, request_context))
        .await
        .unwrap_or(Err(ErrorCode::RequestTimedOut));

    if let Ok(response) = response {
        for topic in response.topics.into_iter().chain(refused_by_rules) {
            let code =
                ErrorCode::from_code(topic.error_code).unwrap_or(ErrorCode::UnknownServerError);
            if let Some(error) = error_for_client(&topic.name, code, topic.error_message) {
                errors.insert(topic.name, error);
            }
        }
    } else {
        // The controller has not answered. UNKNOWN_TOPIC_OR_PARTITION makes the client ask again.
        errors.extend(valid.iter().map(|name| (name.clone(), ErrorCode::UnknownTopicOrPartition)));
    }

    wait_until_known(context, valid.iter().filter(|name| !errors.contains_key(*name))).await;
    errors
}

/// Translates the controller's result for `topic` into the error that the client gets, or `None` if
/// the topic exists. Logs the refusals that an operator has to look into.
fn error_for_client(topic: &str, code: ErrorCode, message: Option<String>) -> Option<ErrorCode> {
    match code {
        ErrorCode::None | ErrorCode::TopicAlreadyExists => None,
        // After UNKNOWN_TOPIC_OR_PARTITION clients retry, which is right in these two cases.
        ErrorCode::RequestTimedOut | ErrorCode::ThrottlingQuotaExceeded => {
            Some(ErrorCode::UnknownTopicOrPartition)
        }
        ErrorCode::InvalidTopicException | ErrorCode::TopicAuthorizationFailed => Some(code),
        _ => {
            if REFUSED.passes() {
                let why = message.unwrap_or_default();
                tracing::warn!(topic, %code, why, "cannot auto-create a topic");
            }
            // If there are too few brokers, clients need an error that they do not retry for ever.
            match code {
                ErrorCode::PolicyViolation => Some(code),
                _ => Some(ErrorCode::InvalidReplicationFactor),
            }
        }
    }
}

/// Waits until this node's metadata has the topics, with leaders.
pub async fn wait_until_known(context: &Context, names: impl Iterator<Item = &String> + Clone) {
    poll_until(CREATE_TIMEOUT, || {
        let image = context.image();
        names.clone().all(|name| is_ready(context, &image, name))
    })
    .await;
}

/// Whether `image` has the topic `name`, and this node has a replica of each partition that it
/// leads. The client's next request will use these replicas.
fn is_ready(context: &Context, image: &Image, name: &str) -> bool {
    let Some(topic) = image.topics.by_name(name) else { return false };
    topic.partitions.iter().all(|(partition, registration)| {
        let id = TopicIdPartition { topic_id: topic.id, partition };
        registration.leader != context.node_id || context.partitions.get(&id).is_some()
    })
}
