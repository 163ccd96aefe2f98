//! Refuses changes of the schemas topic that would lose schemas.

use std::sync::Arc;

use crate::api::config_changes::ResourceChange;
use crate::api::context::Context;
use vltava_config::dynamic::Operation;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::topics::TopicImage;
use vltava_protocol::error::{ApiError, ErrorCode};

/// The schemas topic, with the error for a request that would harm it; none if this broker does not protect it.
pub(in crate::api) fn protected(context: &Context) -> Option<(Arc<TopicImage>, ApiError)> {
    let config = context.config.load();
    let image = context.image.load();
    let topic = image.topics.by_name(config.schema_registry_topic())?.clone();
    let is_served = config.schema_registry_listener().is_some();

    // Without its schemas, the ids in masked records could be registered again without tags.
    let advice = match context.guarded_topics().first() {
        Some(_) => "Topics with masked.tags depend on it.",
        None if is_served && config.schema_registry_topic_protected() => {
            "Set schema.registry.topic.protected=false to change it anyway."
        }
        None => return None,
    };
    let why = format!(
        "{} stores the registry's schemas, and must remain a compacted topic with one partition. {advice}",
        topic.name
    );
    Some((topic, ApiError::new(ErrorCode::PolicyViolation, why)))
}

/// Refuses to give the protected schemas topic another `cleanup.policy` than `compact`.
pub(in crate::api) fn check_policy(
    context: &Context,
    change: &ResourceChange<'_>,
) -> Result<(), ApiError> {
    let stays_compacted = match change.get("cleanup.policy") {
        Some(policy) => {
            policy.operation == Operation::Set && policy.value.map(str::trim) == Some("compact")
        }
        None => !change.replaces_all,
    };
    if change.kind == ResourceType::TOPIC
        && !stays_compacted
        && let Some((topic, error)) = protected(context)
        && *topic.name == *change.name
    {
        return Err(error);
    }
    Ok(())
}
