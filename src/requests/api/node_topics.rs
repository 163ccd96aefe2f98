//! Creates a topic with settings that the node chooses for itself: the registry's topic, or a dead-letter queue.

use super::auto_create::wait_until_known;
use super::context::Context;
use super::topic_rules;
use vltava_controller::internal_topics::new_topic;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, CreateTopicsResponse,
};

/// The version of the CreateTopics request.
const CREATE_VERSION: i16 = 7;
const CREATE_TIMEOUT_MS: i32 = 5_000;

/// Asks the controller to create `topic`, unless the rules for topics refuse it here.
pub async fn request(
    context: &Context,
    topic: CreatableTopic,
) -> Result<CreateTopicsResponse, ErrorCode> {
    let mut request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: CREATE_TIMEOUT_MS,
        ..Default::default()
    };
    let refused = topic_rules::take_out_refused_topics(context, &mut request).await;
    if !refused.is_empty() {
        return Ok(CreateTopicsResponse { topics: refused, ..Default::default() });
    }
    let asker = context.own_request(CREATE_VERSION, CREATE_TIMEOUT_MS.into());
    context.controller.send_with(request, asker).await
}

/// Creates a topic, and waits for the node's metadata to have it. If the controller refuses it, it stays missing.
///
/// # Errors
/// The controller does not answer.
pub async fn create(
    context: &Context,
    name: String,
    configs: Vec<CreatableTopicConfig>,
) -> Result<(), ErrorCode> {
    let mut topic = new_topic(&context.config.load(), &name);
    topic.configs.extend(configs);
    request(context, topic).await?;
    wait_until_known(context, std::iter::once(&name)).await;
    Ok(())
}
