//! Guards the setting `masked.tags`: every node must apply it, and only a user with the right to a tag may lift it.

use crate::topic_configs::topic_change;
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::masks::{self, MASKED_TAGS, tags_in};
use vltava_metadata::support;
use vltava_protocol::acl::tag_resource;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_raft::events::VersionedRecord;
use vltava_security::vocabulary::ResourceType as AclType;

/// Checks the records that change the settings of one resource. `visible_tags`: see
/// [`crate::requests::RequestContext::visible_tags`].
pub(crate) fn check_change(
    image: &Image,
    config: &Config,
    visible_tags: &[String],
    records: Vec<VersionedRecord>,
) -> Result<Vec<VersionedRecord>, ApiError> {
    let Some((topic, before, after)) = topic_change(image, &records, masks::can_uncover) else {
        return Ok(records);
    };
    // Other subjects may lack the tags.
    let keeps_subjects = masks::strategies(&before) == masks::strategies(&after);
    let lifted =
        tags_in(&before).filter(|tag| !keeps_subjects || tags_in(&after).all(|it| it != *tag));
    let mut needed = lifted.map(|tag| tag_resource(tag, topic));
    if let Some(name) = needed.find(|name| !visible_tags.contains(name)) {
        let why = format!("This change would uncover masked fields, and needs Read on {name}.");
        return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, why));
    }
    if tags_in(&after).any(|tag| tags_in(&before).all(|it| it != tag)) {
        check_new(image, config, topic, &after)?;
    }
    Ok(records)
}

/// Refuses new tags that are malformed, or would not hold.
pub(crate) fn check_new(
    image: &Image,
    config: &Config,
    topic: &str,
    settings: &ConfigMap,
) -> Result<(), ApiError> {
    if tags_in(settings).next().is_none() {
        return Ok(());
    }
    let is_malformed = |tag: &&str| {
        tag.chars().any(|it| it.is_whitespace() || it.is_control() || "/*[]\"'".contains(it))
    };
    let is_cluster_open = config.allow_everyone_if_no_acl_found()
        && !config.has_opa()
        && !image.acls.by_id().values().any(|acl| acl.resource_type == AclType::Cluster.code());
    let why = if let Some(tag) = tags_in(settings).find(is_malformed) {
        format!("{tag:?} is no tag: a tag has no blank, slash, star, bracket or quote.")
    } else if topic.starts_with("__") || topic == config.schema_registry_topic() {
        "an internal topic cannot have it.".to_owned()
    } else if !config.has_authorizer() {
        "it needs an authorizer on all nodes. Without one, everybody could remove it.".to_owned()
    } else if let Some(node) = support::MASKS.node_without(image, config) {
        format!(
            "{node} would not apply it: it runs Apache Kafka or an earlier Vltava, or has no authorizer. Change \
             that, or unregister the node if it is gone."
        )
    } else if is_cluster_open {
        "with allow.everyone.if.no.acl.found and no ACL on the cluster, everybody may fetch as a follower, which \
         sees all fields. Give ClusterAction on the cluster to the nodes first."
            .to_owned()
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::InvalidConfig, format!("{MASKED_TAGS} cannot be set: {why}")))
}
