//! `--describe`: prints the settings of one entity, or of all entities of a type, with their sources.

use serde_json::{Value, json};

use super::options::{Kind, Options};
use super::users;
use vltava_client::Cluster;
use vltava_client::admin::groups::every_group;
use vltava_client::admin::settings::{self, Scope, Setting};
use vltava_config::describe::ConfigSource;
use vltava_protocol::error::ErrorCode;
use vltava_tools::options::Exception;
use vltava_tools::{say, tool};

pub(super) async fn describe(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    let kind = options.kind;
    let is_json = options.given.has("json");
    if kind.resource_type().is_none() {
        return users::describe(cluster, options).await;
    }
    let existing =
        if options.by_controller() { None } else { Some(entities(cluster, kind).await?) };
    let entities = match (&options.entity, existing) {
        (Some(name), Some(existing)) if !name.is_empty() && !existing.contains(name) => {
            let why = format!(
                "The {} '{name}' doesn't exist and doesn't have dynamic config.",
                kind.one()
            );
            if is_json {
                return Err(Exception::plain(why));
            }
            say(&format!("{why}\n"));
            return Ok(());
        }
        (Some(name), _) => vec![name.clone()],
        (None, Some(mut existing)) => {
            if kind == Kind::Brokers {
                existing.push(String::new());
            }
            existing
        }
        (None, None) => vec![String::new()],
    };
    let all = options.given.has("all");
    let mut described = Vec::new();
    for entity in entities {
        let source = kind.source(entity.is_empty()).filter(|_| !all);
        let mut configs = settings_of(cluster, options, &entity).await?;
        configs.retain(|config| source.is_none_or(|source| source == config.config_source));
        if is_json {
            let name = Some(entity).filter(|name| !name.is_empty());
            let configs = Value::from_iter(configs.iter().map(setting_json));
            described.push(json!({"entity": {kind.one(): name}, "configs": configs}));
            continue;
        }
        let which = if all { "All" } else { "Dynamic" };
        let mut text = if entity.is_empty() {
            format!("Default configs for {} in the cluster are:\n", kind.name())
        } else {
            format!("{which} configs for {} {entity} are:\n", kind.one())
        };
        text.extend(configs.iter().map(line));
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

/// The settings of an entity, by name.
pub(super) async fn settings_of(
    cluster: &mut Cluster,
    options: &Options,
    entity: &str,
) -> Result<Vec<Setting>, Exception> {
    let kind = options.kind.resource_type().unwrap_or_default();
    let found = settings::describe(cluster, kind, entity, Scope::Synonyms).await;
    let mut configs = found.map_err(|error| match error.code() {
        Some(ErrorCode::BrokerNotAvailable) => error.into(),
        _ => Exception::from(error),
    })?;
    configs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(configs)
}

/// The entities of a type that exist or have settings.
async fn entities(cluster: &mut Cluster, kind: Kind) -> Result<Vec<String>, Exception> {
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

fn line(config: &Setting) -> String {
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".to_owned());
    let synonyms = config.synonyms.iter().map(|synonym| {
        let source = ConfigSource::name_of(synonym.source);
        format!("{source}:{}={}", synonym.name, value(&synonym.value))
    });
    format!(
        "  {}={} sensitive={} synonyms={{{}}}\n",
        config.name,
        value(&config.value),
        config.is_sensitive,
        synonyms.collect::<Vec<_>>().join(", ")
    )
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
            line(&config),
            "  retention.bytes=7 sensitive=false synonyms={DYNAMIC_TOPIC_CONFIG:retention.bytes=7, DEFAULT_CONFIG:log.retention.bytes=-1}\n"
        );
    }
}
