//! Guards the setting `masked.tags`: every node must be able to apply it, and only a user who may
//! read a tag's fields may remove the tag.
//!
//! A schema can put *tags* on its fields. If a topic lists a tag in `masked.tags`, brokers blank
//! out those fields for every consumer that lacks Read on the tag. For some tags they give a
//! *pseudonym* instead: a keyed hash, which is equal for equal values.

use std::collections::BTreeSet;

use crate::copies;
use crate::topic_configs::topic_change;
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::masks::{
    self, ALL_BUT_KEYS, EXCEPT, KEY_TAG, MASKED_TAGS, PSEUDONYM_TAGS, SECRET, listed, tags_in,
};
use vltava_metadata::{own_settings, support, undo};
use vltava_protocol::acl::tag_resource;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{Uuid, list_items};
use vltava_raft::events::VersionedRecord;
use vltava_security::vocabulary::ResourceType as AclType;

/// The most tags with pseudonyms. The schemas of a topic are searched once for each of them.
const PSEUDONYM_TAGS_MAX: usize = 8;

/// Checks the records that change the settings of one resource, and returns them unchanged. A
/// change that uncovers a tag's fields, or gives them other pseudonyms, needs the permission to
/// read that tag. `visible_tags` has the ACL resources, `/tags/TAG/TOPIC`, that the caller may
/// read.
pub(crate) fn check_change(
    image: &Image,
    config: &Config,
    visible_tags: &[String],
    records: Vec<VersionedRecord>,
) -> Result<Vec<VersionedRecord>, ApiError> {
    // Only changes of a topic's settings that can affect its masking need these checks.
    let Some((topic, before, after)) = topic_change(image, &records, masks::can_uncover) else {
        return Ok(records);
    };
    // The settings that refine `masked.tags`, such as the tags with pseudonyms, must agree.
    check_details(image, config, &after)?;

    // Collect the tags that the caller must be allowed to read.
    let mut uncovered = masks::uncovered_tags(&before, &after);
    if masks::changes_pseudonyms(&before, &after) {
        uncovered.extend(listed(&after, PSEUDONYM_TAGS));
    }
    let mut needed_resources = uncovered.into_iter().map(|tag| tag_resource(tag, topic));
    if let Some(name) = needed_resources.find(|name| !visible_tags.contains(name)) {
        let why = format!("This change would uncover masked fields, and needs Read on {name}.");
        return Err(ApiError::new(ErrorCode::TopicAuthorizationFailed, why));
    }

    if masks::reveals_keys(&before, &after) {
        return Err(keys_would_be_revealed(&before));
    }

    let adds_tag = tags_in(&after).any(|tag| tags_in(&before).all(|old_tag| old_tag != tag));
    if adds_tag {
        check_new(image, config, topic, &after)?;
        check_restored_copies(image, topic, &after)?;
    }
    Ok(records)
}

/// Refuses to mask `topic` while an undo has left its records in clear in another topic. The tags of
/// its schemas do not count under that name, so the copy must list what its readers get.
fn check_restored_copies(image: &Image, topic: &str, settings: &ConfigMap) -> Result<(), ApiError> {
    let is_covered = |copy: &String| {
        masks::settings_of(image, copy).is_some_and(|own| {
            let has_all_tags = tags_in(settings).all(|tag| tags_in(own).any(|its| its == tag));
            has_all_tags && !listed(own, EXCEPT).is_empty()
        })
    };
    let copies = undo::restored_copies(image, topic);
    let Some(copy) = copies.into_iter().find(|copy| !is_covered(copy)) else { return Ok(()) };

    let why = format!(
        "An undo has put records of '{topic}' into '{copy}', where they would stay in clear. First \
         delete '{copy}', or give it the same {MASKED_TAGS} and {EXCEPT}=none."
    );
    Err(ApiError::new(ErrorCode::InvalidConfig, why))
}

/// The refusal to remove [`KEY_TAG`] from a topic with these `settings`.
fn keys_would_be_revealed(settings: &ConfigMap) -> ApiError {
    let remedy = if listed(settings, EXCEPT).is_empty() {
        format!(
            "To show them, set {EXCEPT}=[key,{ALL_BUT_KEYS}] in the same change. Without 'key' in \
             that list, readers get no record that has a key."
        )
    } else {
        format!(
            "Keep {EXCEPT}, but without the keys. To show them, add 'key' to that list afterwards."
        )
    };
    let why = format!("Without {KEY_TAG}, all readers would get the real keys. {remedy}");
    ApiError::new(ErrorCode::InvalidConfig, why)
}

/// The entries that remember the mask of a deleted `topic`, for [`inherit`]. A topic without a mask
/// removes what an earlier one has left.
pub(crate) fn remember(image: &Image, topic: &str) -> [copies::Change; 3] {
    let mask = masks::settings_of(image, topic);
    let value = |key| mask.and_then(|settings| settings.get(key)).cloned();
    // If its record keys were shown as pseudonyms, the next topic must not show them in clear.
    // The setting has one tag at most.
    let key_tag = mask.and_then(|settings| listed(settings, KEY_TAG).pop()).map(str::to_owned);
    [
        (MASKED_TAGS, value(MASKED_TAGS)),
        (EXCEPT, value(EXCEPT)),
        (own_settings::HIDDEN_KEYS, key_tag),
    ]
    .map(|(key, value)| (own_settings::former_mask_name(key, topic), value))
}

/// Adds to the `settings` of a new topic the mask of the deleted topic that had its name.
///
/// ACLs are given by name, and outlive a topic. Those who were allowed to read the old topic through
/// its mask would otherwise read the new one in clear, as soon as any producer has created it. The
/// fields that were approved are not inherited: the approval was given for the old topic's data.
/// Nor are pseudonyms, which need a secret. So keys that were pseudonyms are not served at all.
pub(crate) fn inherit(
    image: &Image,
    config: &Config,
    topic: &str,
    settings: &mut ConfigMap,
) -> Result<(), ApiError> {
    let former = |key| image.configs.copies().get(&own_settings::former_mask_name(key, topic));
    let Some(former_tags) = former(MASKED_TAGS) else { return Ok(()) };
    // Without an authorizer there are no ACLs that could outlive a topic, and no masks.
    if !config.has_authorizer() {
        return Ok(());
    }

    let mut tags = listed(settings, MASKED_TAGS);
    let own_count = tags.len();
    for tag in list_items(former_tags) {
        if !tags.contains(&tag) {
            tags.push(tag);
        }
    }
    let inherits_tags = tags.len() > own_count;
    let tags = tags.join(",");
    if inherits_tags {
        settings.insert(MASKED_TAGS.to_owned(), tags);
    }

    let had_approvals = former(EXCEPT).is_some_and(|list| list_items(list).next().is_some());
    if had_approvals && listed(settings, EXCEPT).is_empty() {
        settings.insert(EXCEPT.to_owned(), "none".to_owned());
    }

    let had_hidden_keys = former(own_settings::HIDDEN_KEYS).is_some();
    if had_hidden_keys && [KEY_TAG, EXCEPT].iter().all(|key| listed(settings, key).is_empty()) {
        settings.insert(EXCEPT.to_owned(), ALL_BUT_KEYS.to_owned());
    }

    check_new(image, config, topic, settings).map_err(|error| {
        let why = format!(
            "Topic '{topic}' inherits the mask of a deleted topic of that name. {}",
            error.text()
        );
        ApiError::new(error.code, why)
    })
}

/// Checks the `settings` of a topic that is new, or gets another masked tag. Refuses tags that are
/// malformed, or that the cluster could not enforce on this topic.
pub(crate) fn check_new(
    image: &Image,
    config: &Config,
    topic: &str,
    settings: &ConfigMap,
) -> Result<(), ApiError> {
    // The settings that refine `masked.tags`, such as the tags with pseudonyms, must agree.
    check_details(image, config, settings)?;
    if tags_in(settings).next().is_none() {
        return Ok(());
    }

    let why = if let Some(tag) = tags_in(settings).find(|tag| is_malformed_tag(tag)) {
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
    } else if is_cluster_open(image, config, &BTreeSet::new()) {
        "with allow.everyone.if.no.acl.found and no ACL on the cluster, everybody may fetch as a follower, which \
         sees all fields. Give ClusterAction on the cluster to the nodes first."
            .to_owned()
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::InvalidConfig, format!("{MASKED_TAGS} cannot be set: {why}")))
}

/// Refuses to delete the ACLs `to_delete` if everybody could then get around the masks.
pub(crate) fn check_acl_deletion(
    image: &Image,
    config: &Config,
    to_delete: &BTreeSet<Uuid>,
) -> Result<(), ApiError> {
    let opens_cluster = is_cluster_open(image, config, to_delete)
        && !is_cluster_open(image, config, &BTreeSet::new());
    if !opens_cluster {
        return Ok(());
    }
    let Some((topic, _)) = masks::masked_topics(image).next() else { return Ok(()) };

    let why = format!(
        "With allow.everyone.if.no.acl.found and no ACL on the cluster, everybody could read the \
         masked fields of '{topic}'. Keep an ACL on the cluster, or remove {MASKED_TAGS} first."
    );
    Err(ApiError::new(ErrorCode::PolicyViolation, why))
}

/// Whether everybody may act on the cluster resource, and so fetch as a follower, without the ACLs
/// `deleted`. With Open Policy Agent (OPA) as the authorizer, the ACLs say nothing about that.
fn is_cluster_open(image: &Image, config: &Config, deleted: &BTreeSet<Uuid>) -> bool {
    if !config.allow_everyone_if_no_acl_found() || config.has_opa() {
        return false;
    }
    image.acls.for_resource(AclType::Cluster.code(), None).all(|(id, _)| deleted.contains(id))
}

fn is_malformed_tag(tag: &str) -> bool {
    tag.chars().any(|c| c.is_whitespace() || c.is_control() || "/*[]\"'".contains(c))
}

/// Whether `item` of the setting [`EXCEPT`] names a part of a record: `none`, `key`, `value`, or a
/// path below `key`, `value` or `header`. A star is allowed only as `.*` at the end.
fn is_record_part(item: &str) -> bool {
    match item.strip_suffix(".*").unwrap_or(item) {
        "none" | "key" | "value" => true,
        "header" => item != "header",
        path => {
            ["key.", "value.", "header."].iter().any(|prefix| path.starts_with(prefix))
                && !path.contains('*')
        }
    }
}

/// Whether each item in the list setting `inner` is in the list setting `outer` too.
fn is_subset(settings: &ConfigMap, inner: &str, outer: &str) -> bool {
    listed(settings, inner).iter().all(|tag| listed(settings, outer).contains(tag))
}

/// Checks the settings that refine `masked.tags`: [`PSEUDONYM_TAGS`], the tags whose fields get
/// pseudonyms; [`KEY_TAG`], the tag of keys without a schema; and [`EXCEPT`], the only parts of a
/// record that restricted readers get. They must agree with each other, and all nodes must know
/// them.
fn check_details(image: &Image, config: &Config, settings: &ConfigMap) -> Result<(), ApiError> {
    let why = if !is_subset(settings, PSEUDONYM_TAGS, MASKED_TAGS) {
        format!("Each of {PSEUDONYM_TAGS} must be in {MASKED_TAGS} too.")
    } else if !is_subset(settings, KEY_TAG, PSEUDONYM_TAGS) || listed(settings, KEY_TAG).len() > 1 {
        format!("{KEY_TAG} must be one of {PSEUDONYM_TAGS}.")
    } else if listed(settings, PSEUDONYM_TAGS).len() > PSEUDONYM_TAGS_MAX {
        format!("{PSEUDONYM_TAGS} may have {PSEUDONYM_TAGS_MAX} tags.")
    } else if !masks::has_details(settings) {
        // The topic uses none of these settings, so it needs nothing more of the nodes.
        return Ok(());
    } else if tags_in(settings).next().is_none() {
        format!(
            "{EXCEPT} needs {MASKED_TAGS}: only readers with the permission for these tags \
             get the whole records. Set both."
        )
    } else if let Some(item) =
        listed(settings, EXCEPT).into_iter().find(|item| !is_record_part(item))
    {
        format!(
            "{EXCEPT} cannot have '{item}'. Write key, value.FIELD, value.FIELD.*, header.NAME, or none."
        )
    } else if let Some(node) = support::PSEUDONYMS.node_without(image, config) {
        format!(
            "{EXCEPT} and {PSEUDONYM_TAGS} cannot be set: {node} runs {}.",
            support::PSEUDONYMS.lacked_by
        )
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::InvalidConfig, why))
}

/// Refuses a secret for pseudonyms on a new topic. The creator's permissions for tags are not known
/// here, and with the secret it could compute the pseudonym of any value that it guesses.
pub(crate) fn check_secret(settings: &ConfigMap) -> Result<(), ApiError> {
    if listed(settings, SECRET).is_empty() {
        Ok(())
    } else {
        let why = format!("{SECRET} can only be set on a topic that exists.");
        Err(ApiError::new(ErrorCode::InvalidConfig, why))
    }
}
