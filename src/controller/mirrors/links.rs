//! Creates, alters and deletes the links of cluster mirrors, and stores what their syncs report:
//! the origins of copied items, and the fingerprints of secrets. Pure.
//!
//! A cluster mirror copies topics from another cluster, the *source*. Its *link* is the named set
//! of settings by which it reaches the source. Its *sync* is the task that also copies settings,
//! ACLs and the like.

use std::collections::BTreeSet;

use super::link_settings::check_effect;
use super::{Decided, entry_record, invalid, link_not_found, parse_entry, policy_violation};
use crate::names;
use vltava_config::{Config, validate_topic_values};
use vltava_metadata::{Image, mirrors, support, switches};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::mirrors::ACTION;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::state::{Mirror, Phase};
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;
use vltava_raft::events::VersionedRecord;

const LINKS_MAX: usize = 100;
/// The longest entry about a copy: its fingerprint, and the ids of two clusters.
const COPY_BYTES_MAX: usize = 500;

/// Creates, alters or deletes the link that `resource` names, as `action` says. Returns a record
/// for each setting of the link that changes.
pub(super) fn decide_link(
    image: &Image,
    config: &Config,
    resource: &AlterConfigsResource,
    action: &str,
) -> Decided {
    let name = resource.resource_name.as_str();
    names::validate(name)
        .map_err(|_| invalid("The name must follow the rules for topic names."))?;

    let before = mirrors::link(image, name);
    let mut after = match action {
        "create" => Link { name: name.to_owned(), ..Link::default() },
        "alter" | "delete" => before.clone().ok_or_else(|| link_not_found(name))?,
        _ => {
            return Err(invalid(
                "Unknown action: a cluster mirror can only be created, altered or deleted.",
            ));
        }
    };
    // The request's entries are the link's settings, except for the one that names the action.
    for entry in resource.configs.iter().filter(|entry| entry.name != ACTION) {
        match &entry.value {
            Some(value) => after.settings.insert(entry.name.clone(), value.clone()),
            None => after.settings.remove(&entry.name),
        };
    }

    if action == "delete" {
        check_unused(image, name)?;
        after.settings.clear();
    } else {
        let given_keys: Vec<_> = resource.configs.iter().map(|entry| entry.name.as_str()).collect();
        validate_link(&after, before.as_ref(), &given_keys)
            .map_err(|why| ApiError::new(ErrorCode::InvalidConfig, why))?;
    }

    // Releases up to 0.3.0 would misunderstand some settings, such as a prefix for topic names. A
    // link may have those only if all nodes announce that they know them.
    if after.needs_platforms_feature()
        && let Some(node) = support::LINKS.node_without(image, config)
    {
        return Err(policy_violation(format!(
            "These settings need a later release of Vltava on {node}. Upgrade that node first."
        )));
    }
    // Creating the same link again succeeds, so that a client can repeat its request.
    if action == "create" && before.as_ref().is_some_and(|before| *before != after) {
        let text = format!("The cluster mirror '{name}' exists already.");
        return Err(ApiError::new(ErrorCode::DuplicateResource, text));
    }
    if before.is_none() && mirrors::links(image).len() >= LINKS_MAX {
        return Err(policy_violation(format!(
            "A cluster has at most {LINKS_MAX} cluster mirrors."
        )));
    }

    Ok(link_records(image, &before.unwrap_or_default(), &after, name, action == "delete"))
}

/// The records that change the settings of the link `name` from `before` to `after`.
fn link_records(
    image: &Image,
    before: &Link,
    after: &Link,
    name: &str,
    is_deleted: bool,
) -> Vec<VersionedRecord> {
    let keys: BTreeSet<&String> = before.settings.keys().chain(after.settings.keys()).collect();
    let mut records = Vec::new();
    for key in keys {
        let value = after.settings.get(key);
        if before.settings.get(key) != value {
            records.push(entry_record(mirrors::link_key(name, key), value.cloned()));
        }
    }

    if is_deleted {
        // Also delete the entries that tell which items the link's sync has copied, and from where.
        let prefix = mirrors::copies_key(name);
        for (key, _) in mirrors::under(image, prefix.clone()) {
            records.push(entry_record(format!("{prefix}{key}"), None));
        }
    }
    records
}

/// Validates the settings of a new or altered link. `given` are the keys in the request.
fn validate_link(link: &Link, before: Option<&Link>, given: &[&str]) -> Result<(), String> {
    link.check()?;
    check_effect(link, before)?;
    if let Some(before) = before {
        link.check_change(before, given)?;
    }
    let topic_settings =
        link.topic_settings().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    validate_topic_values(&topic_settings)
}

/// Checks that no mirrored topic and no switch uses the link `name`.
fn check_unused(image: &Image, name: &str) -> Result<(), ApiError> {
    let is_live = |mirror: &Mirror| mirror.link == name && mirror.phase != Phase::Stopped;
    if let Some((topic, _)) = mirrors::mirrors(image).find(|(_, mirror)| is_live(mirror)) {
        let topic = &topic.name;
        return Err(policy_violation(format!(
            "'{name}' still mirrors topic '{topic}': stop it first."
        )));
    }
    let under_way = switches::under_way(image).map(|(_, switch)| switch);
    if under_way.into_iter().chain(switches::moved(image)).any(|switch| switch.link == name) {
        return Err(policy_violation(format!(
            "The cluster mirror '{name}' cannot be deleted while a switch of clients uses \
             it: see --switch, or --unfence."
        )));
    }
    Ok(())
}

/// Stores or removes the origins that the sync of a link reports.
pub(super) fn store_copy_origins(image: &Image, resource: &AlterConfigsResource) -> Decided {
    let link = resource.resource_name.as_str();
    mirrors::link(image, link).ok_or_else(|| link_not_found(link))?;

    let mut records = Vec::new();
    for config in resource.configs.iter().filter(|config| config.name != ACTION) {
        if config.name.len() + config.value.as_ref().map_or(0, String::len) > COPY_BYTES_MAX {
            return Err(invalid(format!(
                "The entry for the origin of a copied item is too long: its name and its value, \
                 which has the source's cluster id, may have {COPY_BYTES_MAX} bytes together."
            )));
        }
        records.push(entry_record(mirrors::copies_key(link) + &config.name, config.value.clone()));
    }
    Ok(records)
}

/// Stores the fingerprint of a secret for pseudonyms, unless the secret already has a fingerprint.
pub(super) fn store_fingerprint(image: &Image, resource: &AlterConfigsResource) -> Decided {
    let key = mirrors::secret_key(&resource.resource_name);
    let fingerprint = parse_entry::<u64>(resource, "fingerprint")?;
    if image.configs.copies().contains_key(&key) {
        return Ok(Vec::new());
    }
    if key.len() > COPY_BYTES_MAX {
        return Err(invalid("The name of the master key is too long."));
    }
    Ok(vec![entry_record(key, Some(fingerprint.to_string()))])
}
