//! Refuses a new tag in `masked.tags` that is probably misspelt, and so would mask nothing.
//!
//! That is a tag which no schema of the topic carries, while they carry tags that are not masked.

use std::sync::Arc;

use super::strategies;
use crate::api::config_changes::{Change, ResourceChange, is_on_broker_listener};
use crate::api::context::Call;
use crate::api::permissions;
use crate::api::schemas::Loaded;
use vltava_config::dynamic::Operation;
use vltava_metadata::configs::{ConfigMap, ResourceType};
use vltava_metadata::masks::{self, MASKED_TAGS};
use vltava_metadata::mirrors;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::list_items;
use vltava_registry::{MaskedTopic, carried_tags};
use vltava_runtime::blocking::spawn_blocking;

/// The most tags that a refusal names.
const NAMED_MAX: usize = 20;

/// Replaces the result of each of `changes` that has no error yet by the result of this check.
pub(in crate::api) async fn refuse_misspelt_tags(
    call: &Call,
    changes: &[ResourceChange<'_>],
    mut results: Vec<Result<(), ApiError>>,
) -> Vec<Result<(), ApiError>> {
    let image = call.context.image();
    let mut schemas = None;
    for (change, result) in changes.iter().zip(&mut results) {
        let Some(tags) = change.get(MASKED_TAGS) else { continue };
        // A mirror takes its source's tags, whose schemas may come later.
        if result.is_err()
            || change.kind != ResourceType::TOPIC
            || tags.value.is_none()
            || !matches!(tags.operation, Operation::Set | Operation::Append)
            || !is_on_broker_listener(call)
            || mirrors::is_mirrored(&image, change.name)
        {
            continue;
        }
        if schemas.is_none() {
            schemas = call.context.schemas.latest().await;
        }
        // A registry that is not available must not keep anybody from masking a topic.
        let Some(loaded) = schemas.clone() else { break };
        let settings = image.configs.topic(change.name).cloned().unwrap_or_default();
        *result = check(call, change.name, tags, &settings, loaded).await;
    }
    results
}

/// Checks the change of the `tags` of a `topic` that has these `settings` now.
async fn check(
    call: &Call,
    topic: &str,
    tags: &Change<'_>,
    settings: &ConfigMap,
    loaded: Arc<Loaded>,
) -> Result<(), ApiError> {
    let before = Vec::from_iter(masks::tags_in(settings));
    let mut after = Vec::from_iter(list_items(tags.value.unwrap_or_default()));
    if tags.operation == Operation::Append {
        after.extend_from_slice(&before);
    }

    let name = topic.to_owned();
    let [key_strategy, value_strategy] = strategies(settings);
    let finding = spawn_blocking(move || {
        let topic =
            MaskedTopic { name: &name, hidden: &[], details: None, key_strategy, value_strategy };
        carried_tags(&loaded.state, topic)
    });
    let carried = finding.await.map_err(|_| ApiError::from(ErrorCode::UnknownServerError))?;
    let carried = Vec::from_iter(carried.iter().map(String::as_str));
    let Some(why) = misspelling(&before, &after, &carried) else { return Ok(()) };

    // The controller refuses a caller who may not lift a tag, and that reason matters more.
    for tag in before {
        if !has(&after, tag) && !call.may_see_tag(&permissions::LIFT_TAG, tag, topic).await {
            return Ok(());
        }
    }
    Err(ApiError::new(ErrorCode::InvalidConfig, why))
}

fn has(tags: &[&str], tag: &str) -> bool {
    tags.iter().any(|other| other.eq_ignore_ascii_case(tag))
}

/// Why the masked tags must not change from `before` to `after`, if the schemas have the tags `carried`.
fn misspelling(before: &[&str], after: &[&str], carried: &[&str]) -> Option<String> {
    let unknown = after.iter().find(|tag| !has(before, tag) && !has(carried, tag))?;
    let unlisted = carried.iter().copied().filter(|tag| !has(after, tag));
    let unlisted = Vec::from_iter(unlisted.take(NAMED_MAX)).join(", ");
    (!unlisted.is_empty()).then(|| {
        format!(
            "The tag {unknown} would mask nothing, since no schema of the topic has it. They have tags \
             that {MASKED_TAGS} would lack: {}. Correct the spelling, or tag a field first.",
            OnOneLine(&unlisted)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_tag_must_be_in_a_schema_while_those_have_unmasked_tags() {
        let why = misspelling(&["PII"], &["PII", "CRAD"], &["CARD", "PII"]).unwrap();
        assert!(why.contains("The tag CRAD") && why.contains("would lack: CARD."), "{why}");
        assert!(misspelling(&["PII"], &["PPI"], &["PII"]).is_some());

        assert_eq!(misspelling(&[], &["pii"], &["CARD", "PII"]), None);
        assert_eq!(misspelling(&[], &["PII"], &[]), None);
        assert_eq!(misspelling(&["PII"], &["PII", "CARD"], &["PII"]), None);
        assert_eq!(misspelling(&["OLD"], &["OLD", "PII"], &["CARD", "PII"]), None);
    }
}
