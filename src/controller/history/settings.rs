//! Describes changes of settings and quotas for the cluster's history, a log for
//! operators, with their old and new values. It shows no value that DescribeConfigs hides. Pure.

use vltava_config::describe::is_broker_secret;
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_metadata::own_entries::OwnEntry;
use vltava_metadata::quotas::QuotaEntity;
use vltava_protocol::events::{Change, Event, HIDDEN, Kind};
use vltava_protocol::extensions::setting::HEALER_JOURNAL;
use vltava_protocol::wire::stored::metadata::{ClientQuotaRecord, ConfigRecord};

/// For the parameter `is_secret` of [`describe_change`].
pub(crate) const NOT_SECRET: bool = false;

/// The event of a changed setting; `None` if the history does not show the change.
pub(super) fn describe_config(image: &Image, record: &ConfigRecord) -> Option<Event> {
    let ConfigRecord { resource_name: owner, name, .. } = record;
    let kind = ResourceType(record.resource_type);
    // Vltava stores its own state under reserved names among the settings of all brokers.
    if kind == ResourceType::BROKER
        && let Some(entry) = OwnEntry::named(name)
    {
        let values = [image.configs.copies().get(name).cloned(), record.value.clone()];
        return crate::additions::describe_own_entry(image, entry, values);
    }

    // Two settings would only be noise. Each reassignment sets the throttled replicas of its
    // topics, and has an event of its own. The journal is the working state of the healer, the
    // service that repairs the placement of replicas.
    if name == HEALER_JOURNAL || name.ends_with(".replication.throttled.replicas") {
        return None;
    }

    let old_value = image.configs.value(kind, owner, name).map(str::to_owned);
    let values = [old_value, record.value.clone()];
    // The name of a broker resource is a node id, or empty for all brokers.
    Some(match (kind, owner.parse()) {
        (ResourceType::TOPIC, _) => {
            describe_change(name, "", values, NOT_SECRET)?.with_topic(owner)
        }
        (ResourceType::GROUP, _) => {
            describe_change(name, "", values, NOT_SECRET)?.with_group(owner)
        }
        (ResourceType::BROKER, Ok(id)) => {
            describe_change(name, &format!(" of node {id}"), values, is_broker_secret(name))?
                .with_node(id)
        }
        (ResourceType::BROKER, _) => {
            describe_change(name, " of all brokers", values, is_broker_secret(name))?
        }
        _ => {
            let owner = format!(" of the metrics subscription {owner}");
            describe_change(name, &owner, values, NOT_SECRET)?
        }
    })
}

pub(super) fn describe_quota(image: &Image, record: &ClientQuotaRecord) -> Option<Event> {
    let entity = QuotaEntity::from_iter(
        record.entity.iter().map(|part| (part.entity_type.clone(), part.entity_name.clone())),
    );
    let old = image.client_quotas.get(&entity).and_then(|quotas| quotas.get(&record.key).copied());
    let new = (!record.remove).then_some(record.value);
    let values = [old, new].map(|quota| quota.map(|value| value.to_string()));
    let parts = entity.iter().map(|(kind, name)| match name {
        Some(name) => format!("the {kind} {name}"),
        None => format!("each {kind}"),
    });
    let owner = format!(" of {}", Vec::from_iter(parts).join(" with "));
    describe_change(&record.key, &owner, values, NOT_SECRET)
}

/// The event of a setting whose `values` are the old and the new one; `None` if they are equal.
/// `owner` follows the setting's name in the text, as in " of all brokers".
pub(crate) fn describe_change(
    name: &str,
    owner: &str,
    values: [Option<String>; 2],
    is_secret: bool,
) -> Option<Event> {
    if values[0] == values[1] {
        return None;
    }
    let [old, new] = values.map(|value| value.map(|text| hide_if_secret(text, is_secret)));

    // An empty value is shown as two quotes.
    let quoted = [&old, &new]
        .map(|value| value.as_deref().map(|text| if text.is_empty() { "\"\"" } else { text }));
    let text = match quoted {
        [Some(old), Some(new)] => format!("changed {name}{owner} from {old} to {new}"),
        [None, new] => format!("set {name}{owner} to {}", new?),
        [Some(old), None] => format!("removed {name}{owner}, which was {old}"),
    };
    Some(Event {
        change: Some(Change { name: name.to_owned(), old, new }),
        ..Kind::Setting.event(text)
    })
}

/// Replaces a secret `value` by a placeholder. So it does with a URL that may carry a password or a
/// token.
fn hide_if_secret(value: String, is_secret: bool) -> String {
    if is_secret || (value.contains("://") && value.contains(['@', '?'])) {
        HIDDEN.to_owned()
    } else {
        value
    }
}
