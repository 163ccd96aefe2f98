//! Refuses changes of the schemas topic that would lose schemas.

use std::sync::Arc;

use crate::api::context::Context;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::topics::TopicImage;
use vltava_protocol::error::{ApiError, ErrorCode};

/// The schemas topic, with the error for a request that would harm it; none if this broker does not protect it.
pub(in crate::api) fn protected(context: &Context) -> Option<(Arc<TopicImage>, ApiError)> {
    let config = context.config.load();
    config.schema_registry_listener().filter(|_| config.schema_registry_topic_protected())?;
    let topic = context.image.load().topics.by_name(config.schema_registry_topic())?.clone();
    let why = format!(
        "{} stores the registry's schemas, and must remain a compacted topic with one partition. Set \
         schema.registry.topic.protected=false to change it anyway.",
        topic.name
    );
    Some((topic, ApiError::new(ErrorCode::PolicyViolation, why)))
}

/// Refuses to give the topic another `cleanup.policy` than `compact`, or none.
pub(in crate::api) fn check_policy(
    context: &Context,
    (kind, name): (i8, &str),
    policy: Option<&str>,
) -> Result<(), ApiError> {
    let is_harmful =
        ResourceType(kind) == ResourceType::TOPIC && policy.map(str::trim) != Some("compact");
    let guarded = is_harmful.then(|| protected(context)).flatten();
    guarded.filter(|(topic, _)| *topic.name == *name).map_or(Ok(()), |(_, error)| Err(error))
}
