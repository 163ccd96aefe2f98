//! The checks of requests that could uncover masked fields: changes of a topic's settings, and of the schemas topic.
//!
//! The controller decides about settings (`controller::masks`), because only it knows the topic's
//! current tags. It cannot check permissions itself, so a request brings their results along.

use crate::api::config_changes::ResourceChange;
use crate::api::context::{Call, Context};
use crate::api::permissions::{self, Permission};
use vltava_metadata::configs::{ConfigMap, ResourceType};
use vltava_metadata::{masks, own_settings, support, tables};
use vltava_protocol::acl::tag_resource;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Millis, list_items};

/// The most new tags whose permission is looked up for one change.
const NEW_TAGS_MAX: usize = 64;

/// Checks the permissions that the controller needs to decide about `changes`. Returns the names
/// of the ACL resources that the caller may read: topics that the changes might copy into an
/// Iceberg table, and tags of topics whose masks the changes might lift.
pub(in crate::api) async fn readable_resources(
    call: &Call,
    changes: &[ResourceChange<'_>],
) -> Vec<String> {
    let image = call.context.image();
    let no_settings = ConfigMap::new();
    let mut readable = Vec::new();
    for change in changes.iter().filter(|change| change.kind == ResourceType::TOPIC) {
        let sets_table_mode = change.get(tables::MODE).is_some();
        if sets_table_mode && call.may(&permissions::BEGIN_TABLE, change.name).await {
            readable.push(change.name.to_owned());
        }

        let settings =
            image.configs.topic(change.name).map_or(&no_settings, |settings| &**settings);
        if !can_uncover_fields(change, settings) {
            continue;
        }

        // Check the caller's right to each tag that the topic masks now. If the change sets
        // pseudonyms, also check the tags that it adds, because pseudonyms need the right to them.
        // A tag beyond `NEW_TAGS_MAX` is not checked, and so is not reported as readable.
        let sets_pseudonyms = change.get(masks::PSEUDONYM_TAGS).is_some();
        let tags = change.get(masks::MASKED_TAGS).and_then(|tags| tags.value);
        let new_tags = if sets_pseudonyms { tags.unwrap_or_default() } else { "" };
        for tag in masks::tags_in(settings).chain(list_items(new_tags).take(NEW_TAGS_MAX)) {
            if call.may_see_tag(&permissions::LIFT_TAG, tag, change.name).await {
                readable.push(tag_resource(tag, change.name));
            }
        }
    }
    readable
}

/// Whether `change` sets or drops a setting on which the masks of a topic depend. `settings` are
/// the topic's current ones.
fn can_uncover_fields(change: &ResourceChange<'_>, settings: &ConfigMap) -> bool {
    // A request that replaces all settings drops those that it does not name, except for
    // `masked.tags`, which the topic keeps.
    let dropped = settings
        .keys()
        .map(String::as_str)
        .filter(|key| change.replaces_all && *key != masks::MASKED_TAGS);
    change.keys().chain(dropped).any(masks::can_uncover)
}

/// Refuses a change that could lift a mask, unless the active controller checks such changes. A
/// controller of Apache Kafka does not. It can become active even though the cluster has refused
/// its registration, because it is still a voter.
pub(in crate::api) fn check_controller(
    call: &Call,
    change: &ResourceChange<'_>,
) -> Result<(), ApiError> {
    let context = &call.context;
    let image = call.context.image();
    let Some(leader) = context.quorum.leader_and_epoch().leader_id else { return Ok(()) };
    // This node checks such changes itself, and another controller may be known to do so.
    if leader == context.node_id || support::MASKS.is_on_controller(&image, leader) {
        return Ok(());
    }

    let can_lift = match change.kind {
        ResourceType::TOPIC => {
            (change.replaces_all || change.keys().any(masks::can_uncover))
                && masks::settings_of(&image, change.name).is_some()
        }
        // The brokers' default settings hold a copy of the topics' masked tags.
        ResourceType::BROKER if change.name.is_empty() => {
            (change.replaces_all || change.keys().any(own_settings::is_reserved))
                && masks::masked_topics(&image).next().is_some()
        }
        _ => false,
    };
    if !can_lift {
        return Ok(());
    }

    let why = format!(
        "This change could uncover masked fields, and the active controller {leader} cannot check that: it runs \
         Apache Kafka or an earlier Vltava, or has no authorizer."
    );
    Err(ApiError::new(ErrorCode::PolicyViolation, why))
}

impl Call {
    fn is_schemas_topic(&self, topic: &str) -> bool {
        self.has_authorizer() && topic == self.context.config.load().schema_registry_topic()
    }

    /// Fails if `topic` is the schemas topic and the caller may not see all masked fields. Whoever
    /// can change the schemas can remove any tag from them.
    pub async fn check_schemas_topic(
        &self,
        permission: &Permission,
        topic: &str,
    ) -> Result<(), ErrorCode> {
        if !self.is_schemas_topic(topic) {
            return Ok(());
        }
        for (tag, masked) in all_tags(&self.context.guarded_topics()) {
            if !self.may_see_tag(permission, tag, masked).await {
                return Err(permission.error);
            }
        }
        Ok(())
    }

    /// Like [`Self::check_schemas_topic`], for Produce where ACLs decide, which needs no waiting.
    pub(in crate::api) fn check_schemas_write(&self, topic: &str) -> Result<(), ErrorCode> {
        if !self.is_schemas_topic(topic) {
            return Ok(());
        }
        let topics = self.context.guarded_topics();
        let permission = &permissions::PRODUCE_SCHEMAS;
        let sees_all = all_tags(&topics)
            .all(|(tag, masked)| self.may_see_tag(permission, tag, masked).known() == Some(true));
        if sees_all { Ok(()) } else { Err(permission.error) }
    }
}

impl Context {
    /// The topics whose schemas need protection: those with masked tags, also while they are deleted and can return.
    pub fn guarded_topics(&self) -> Vec<(String, ConfigMap)> {
        let config = self.config.load();
        let now = self.partitions.deletions().expiry_time(&self.clock);
        let since = match config.undo_window_ms() {
            0 => Millis::MAX,
            window_ms => now.map_or(Millis::MIN, |now| now.saturating_sub(window_ms)),
        };
        masks::guarded_topics(&self.image(), since)
    }
}

/// Each masked tag, with its topic.
fn all_tags(topics: &[(String, ConfigMap)]) -> impl Iterator<Item = (&str, &str)> {
    topics
        .iter()
        .flat_map(|(topic, settings)| masks::tags_in(settings).map(|tag| (tag, topic.as_str())))
}
