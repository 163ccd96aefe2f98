//! Decides about the links of cluster mirrors, and stores where their copies come from. Pure.

use std::collections::BTreeSet;

use crate::mirror_settings::check_effect;
use crate::mirrors::{Decided, invalid, no_link, number, refused, set};
use crate::names;
use vltava_config::{Config, validate_topic_values};
use vltava_metadata::{Image, mirrors, support, switches};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::mirrors::ACTION;
use vltava_protocol::mirrors::link::Link;
use vltava_protocol::mirrors::state::{Mirror, Phase};
use vltava_protocol::mirrors::switch::Switch;
use vltava_protocol::wire::messages::incremental_alter_configs::AlterConfigsResource;

const LINKS_MAX: usize = 100;
/// The longest entry about a copy: its fingerprint, and the ids of two clusters.
const COPY_BYTES_MAX: usize = 500;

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
        "alter" | "delete" => before.clone().ok_or_else(|| no_link(name))?,
        _ => {
            return Err(invalid(
                "Unknown action: a cluster mirror can only be created, altered or deleted.",
            ));
        }
    };
    for config in resource.configs.iter().filter(|config| config.name != ACTION) {
        match &config.value {
            Some(value) => after.settings.insert(config.name.clone(), value.clone()),
            None => after.settings.remove(&config.name),
        };
    }
    if action == "delete" {
        check_unused(image, name)?;
        after.settings.clear();
    } else {
        let given: Vec<_> = resource.configs.iter().map(|config| config.name.as_str()).collect();
        let change = || before.as_ref().map_or(Ok(()), |before| after.check_change(before, &given));
        let checked = after.check().and_then(|()| check_effect(&after, before.as_ref()));
        let of_topics =
            after.topic_settings().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let checked =
            checked.and_then(|()| change()).and_then(|()| validate_topic_values(&of_topics));
        checked.map_err(|why| ApiError::new(ErrorCode::InvalidConfig, why))?;
    }
    if after.is_of_platforms()
        && let Some(node) = support::LINKS.node_without(image, config)
    {
        return Err(refused(format!("These settings need a later release on {node}.")));
    }
    if action == "create" && before.as_ref().is_some_and(|before| *before != after) {
        let text = format!("The cluster mirror '{name}' exists already.");
        return Err(ApiError::new(ErrorCode::DuplicateResource, text));
    }
    if before.is_none() && mirrors::links(image).len() >= LINKS_MAX {
        return Err(refused(format!("A cluster has at most {LINKS_MAX} cluster mirrors.")));
    }
    let before = before.unwrap_or_default().settings;
    let keys: BTreeSet<&String> = before.keys().chain(after.settings.keys()).collect();
    let changed = keys.into_iter().filter(|key| before.get(*key) != after.settings.get(*key));
    let record = |key: &String| set(mirrors::link_key(name, key), after.settings.get(key).cloned());
    let start = mirrors::copies_key(name);
    let copies = mirrors::under(image, start.clone()).filter(|_| action == "delete");
    Ok(changed
        .map(record)
        .chain(copies.map(|(key, _)| set(format!("{start}{key}"), None)))
        .collect())
}

fn check_unused(image: &Image, name: &str) -> Result<(), ApiError> {
    let is_live = |mirror: &Mirror| mirror.link == name && mirror.phase != Phase::Stopped;
    if let Some((topic, _)) = mirrors::mirrors(image).find(|(_, mirror)| is_live(mirror)) {
        let topic = &topic.name;
        return Err(refused(format!("'{name}' still mirrors topic '{topic}': stop it first.")));
    }
    let under_way = switches::under_way(image).map(|it| it.1);
    if under_way.into_iter().chain(switches::moved(image)).any(|it: Switch| it.link == name) {
        return Err(refused(format!("A switch needs '{name}': see --switch, or --unfence.")));
    }
    Ok(())
}

/// Stores or removes the origins that the sync of a link reports.
pub(super) fn note_copies(image: &Image, resource: &AlterConfigsResource) -> Decided {
    let link = resource.resource_name.as_str();
    mirrors::link(image, link).ok_or_else(|| no_link(link))?;
    let each = resource.configs.iter().filter(|config| config.name != ACTION).map(|config| {
        if config.name.len() + config.value.as_ref().map_or(0, String::len) <= COPY_BYTES_MAX {
            Ok(set(mirrors::copies_key(link) + &config.name, config.value.clone()))
        } else {
            Err(invalid("The source's cluster id is too long."))
        }
    });
    each.collect()
}

/// Stores the fingerprint of a secret for pseudonyms, unless it has one.
pub(super) fn note_secret(image: &Image, resource: &AlterConfigsResource) -> Decided {
    let key = mirrors::secret_key(&resource.resource_name);
    let fingerprint = number::<u64>(resource, "fingerprint")?;
    match image.configs.copies().contains_key(&key) {
        true => Ok(Vec::new()),
        false if key.len() > COPY_BYTES_MAX => {
            Err(invalid("The name of the master key is too long."))
        }
        false => Ok(vec![set(key, Some(fingerprint.to_string()))]),
    }
}
