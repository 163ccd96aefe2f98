//! `--describe`: prints the settings of one entity, or of all entities of a type, with their sources.

use serde_json::{Value, json};

use super::options::{Kind, Options};
use super::users;
use crate::partial::every_group;
use vltava_client::Cluster;
use vltava_client::admin::settings::{self, Scope, Setting};
use vltava_config::describe::ConfigSource;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::text::OnOneLine;
use vltava_tools::options::Exception;
use vltava_tools::{say, say_line, tool};

/// Prints the settings of the named entity, or of every entity of the type.
pub(super) async fn describe(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    let kind = options.kind;
    let is_json = options.given.has("json");
    // Users, clients and addresses have quotas and credentials instead of settings.
    if kind.resource_type().is_none() {
        return users::describe(cluster, options).await;
    }

    // Decide which entities to describe. With `--bootstrap-controller`, the existing ones are not
    // listed: a name is then taken on trust, and no name means the default entity.
    let existing =
        if options.by_controller() { None } else { Some(list_entities(cluster, kind).await?) };
    let entities = match (&options.entity, existing) {
        (Some(name), Some(existing)) if !name.is_empty() && !existing.contains(name) => {
            let why = format!(
                "The {} '{name}' doesn't exist and doesn't have dynamic config.",
                kind.singular()
            );
            if is_json {
                return Err(Exception::plain(why));
            }
            say_line(&why);
            return Ok(());
        }
        (Some(name), _) => vec![name.clone()],
        (None, Some(mut existing)) => {
            if kind == Kind::Brokers {
                // The empty name stands for the default that applies to all brokers.
                existing.push(String::new());
            }
            existing
        }
        (None, None) => vec![String::new()],
    };

    let shows_all = options.given.has("all");
    let mut described = Vec::new();
    for entity in entities {
        // Without `--all`, show only what is set on the entity itself, which a setting's source
        // tells. Loggers have no source of their own, so all of them are shown.
        let is_default_entity = entity.is_empty();
        let wanted_source = if shows_all { None } else { kind.source(is_default_entity) };
        let mut configs = fetch_settings(cluster, options, &entity).await?;
        configs.retain(|config| wanted_source.is_none_or(|source| source == config.config_source));
        if is_json {
            let name = if is_default_entity { None } else { Some(entity) };
            let configs = Value::from_iter(configs.iter().map(setting_json));
            described.push(json!({"entity": {kind.singular(): name}, "configs": configs}));
            continue;
        }

        let which = if shows_all { "All" } else { "Dynamic" };
        let mut text = if is_default_entity {
            format!("Default configs for {} in the cluster are:\n", kind.name())
        } else {
            format!("{which} configs for {} {} are:\n", kind.singular(), OnOneLine(&entity))
        };
        text.extend(configs.iter().map(format_setting));
        say(&text);
    }
    if is_json {
        tool::say_json(described);
    }
    Ok(())
}

fn setting_json(config: &Setting) -> Value {
    json!({
        "name": config.name,
        "value": config.value,
        "source": ConfigSource::name_of(config.config_source),
        "sensitive": config.is_sensitive,
    })
}

/// Fetches the settings of an entity, sorted by name.
pub(super) async fn fetch_settings(
    cluster: &mut Cluster,
    options: &Options,
    entity: &str,
) -> Result<Vec<Setting>, Exception> {
    let kind = options.kind.resource_type().unwrap_or_default();
    let described = settings::describe(cluster, kind, entity, Scope::Synonyms).await;
    let mut configs = described.map_err(|error| match error.code() {
        Some(ErrorCode::BrokerNotAvailable) => error.into(),
        _ => Exception::from(error),
    })?;
    configs.sort_by(|left, right| left.name.cmp(&right.name));
    Ok(configs)
}

/// Lists the names of the entities of a type that exist or have settings, in sorted order.
async fn list_entities(cluster: &mut Cluster, kind: Kind) -> Result<Vec<String>, Exception> {
    let mut names: Vec<String> = match kind {
        Kind::Topics => {
            let answer = cluster.metadata(None, true).await?;
            answer.topics.into_iter().filter_map(|topic| topic.name).collect()
        }
        Kind::Brokers | Kind::BrokerLoggers => {
            cluster.node_ids().await?.iter().map(ToString::to_string).collect()
        }
        _ => settings::resources(cluster, kind.resource_type().unwrap_or_default()).await?,
    };
    if kind == Kind::Groups {
        names.extend(every_group(cluster).await?.into_iter().map(|group| group.group_id));
    }
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

fn format_setting(config: &Setting) -> String {
    let synonyms = config.synonyms.iter().map(|synonym| {
        let source = ConfigSource::name_of(synonym.source);
        format!("{source}:{}={}", synonym.name, synonym.value.as_deref().unwrap_or("null"))
    });
    let line = format!(
        "  {}={} sensitive={} synonyms={{{}}}",
        config.name,
        config.value.as_deref().unwrap_or("null"),
        config.is_sensitive,
        synonyms.collect::<Vec<_>>().join(", ")
    );
    format!("{}\n", OnOneLine(&line))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::messages::describe_configs::DescribeConfigsSynonym;

    #[test]
    fn a_setting_is_printed_as_one_line() {
        let synonym = |name: &str, value: &str, source| DescribeConfigsSynonym {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
            ..Default::default()
        };
        let config = Setting {
            name: "retention.bytes".to_owned(),
            value: Some("7".to_owned()),
            synonyms: vec![
                synonym("retention.bytes", "7", 1),
                synonym("log.retention.bytes", "-1", 5),
            ],
            ..Default::default()
        };
        assert_eq!(
            format_setting(&config),
            "  retention.bytes=7 sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:retention.bytes=7, DEFAULT_CONFIG:log.retention.bytes=-1}\n"
        );
    }
}
