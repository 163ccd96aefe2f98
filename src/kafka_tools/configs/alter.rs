//! `--alter`: sets and deletes single settings (KIP-339).

use super::options::{Kind, Options};
use super::{describe, users};
use vltava_client::admin::settings;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java;
use vltava_tools::options::Exception;
use vltava_tools::say_line;
use vltava_tools::tool::{self, Properties};

/// Applies `--add-config`, `--add-config-file` and `--delete-config` to the entity.
pub(super) async fn alter(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    let given = &options.given;
    let kind = options.kind;
    let entity = options.entity.clone().unwrap_or_default();

    let mut added = match given.value("add-config-file")? {
        Some(path) => tool::read_properties(path)?,
        None => Vec::new(),
    };
    if let Some(text) = given.value("add-config")? {
        added.extend(parse(text)?);
    }
    // Convert amounts with a unit, such as `7d`, to the plain numbers that the settings take.
    for (name, value) in &mut added {
        *value = vltava_protocol::amounts::convert_setting(name, std::mem::take(value));
    }
    let added = keep_last_values(added);
    check_keys(&added)?;

    let deleted: Vec<_> = given
        .values("delete-config")
        .into_iter()
        .flat_map(|names| java::tokens(names, ','))
        .map(|name| name.trim().to_owned())
        .collect();

    // Users, clients and addresses have quotas and credentials instead of settings.
    let Some(resource_type) = kind.resource_type() else {
        users::alter(cluster, options, &added, &deleted).await?;
        print_completed(kind, &entity);
        return Ok(());
    };

    if kind == Kind::BrokerLoggers {
        let names = added.iter().map(|(name, _)| name).chain(&deleted);
        check_loggers(cluster, options, &entity, names).await?;
    }
    // The last argument of `operation` says whether it deletes the setting. For a deletion, Kafka's
    // tool sends an empty value.
    let set = added.into_iter().map(|(name, value)| settings::operation(name, Some(value), false));
    let delete = deleted.iter().map(|name| settings::operation(name, Some(String::new()), true));
    let change = settings::change_by(resource_type, &entity, set.chain(delete));
    settings::alter(cluster, change).await.map_err(to_exception)?;
    print_completed(kind, &entity);
    Ok(())
}

/// The exception of a failed change. For a broker that does not exist, Kafka's tool reports a timeout.
fn to_exception(error: ClientError) -> Exception {
    if error.code() != Some(ErrorCode::BrokerNotAvailable) {
        return error.into();
    }
    ClientError::Timeout(
        "No broker with this id answers. 'vltava cluster status' lists them.".to_owned(),
    )
    .into()
}

fn print_completed(kind: Kind, entity: &str) {
    say_line(&if entity.is_empty() {
        format!("Completed updating default config for {} in the cluster.", kind.name())
    } else {
        format!("Completed updating config for {} {entity}.", kind.singular())
    });
}

/// Keeps only the last value of each key: a broker refuses a request that names a key twice.
fn keep_last_values(added: Properties) -> Properties {
    added.into_iter().collect_map().into_iter().collect()
}

/// Checks the keys before they are sent, because brokers keep settings that they do not know. Loggers of inner classes
/// have a `$`.
fn check_keys(added: &Properties) -> Result<(), Exception> {
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "$._-".contains(letter);
    let Some((name, _)) = added.iter().find(|(name, _)| !name.chars().all(is_legal)) else {
        return Ok(());
    };

    // Show the name only if it consists of words. Anything else may be a line of a private key, or
    // a password after a wrong separator.
    let is_words = name.chars().all(|letter| letter.is_lowercase() || letter == ' ');
    let name = if is_words { name } else { vltava_protocol::events::HIDDEN };
    Err(Exception::plain(format!("Invalid character found for config key: {name}")))
}

/// Checks that the broker `entity` has a logger for each of `names`.
async fn check_loggers<'a>(
    cluster: &mut Cluster,
    options: &Options,
    entity: &str,
    names: impl Iterator<Item = &'a String>,
) -> Result<(), Exception> {
    let loggers = describe::fetch_settings(cluster, options, entity).await?;
    let unknown: Vec<_> = names
        .filter(|name| !loggers.iter().any(|config| config.name == **name))
        .map(String::as_str)
        .collect();
    if unknown.is_empty() {
        return Ok(());
    }
    let names = unknown.join(",");
    Err(Exception::plain(format!("Invalid broker logger(s): {names}")))
}

/// Parses `a=b,c=[d,e]`. Brackets around a value group it, and are not part of it.
///
/// Kafka's tool drops all other brackets too, which would change passwords, patterns and addresses.
fn parse(text: &str) -> Result<Properties, Exception> {
    // Split at the commas outside brackets.
    let mut parts = vec![String::new()];
    let mut depth = 0_i32;
    for letter in text.chars() {
        match letter {
            '[' => depth += 1,
            ']' => depth -= 1,
            ',' if depth <= 0 => {
                parts.push(String::new());
                continue;
            }
            _ => {}
        }
        if let Some(part) = parts.last_mut() {
            part.push(letter);
        }
    }

    // Drop trailing empty strings, like Java's `String.split`, which Kafka's tool uses.
    while parts.len() > 1 && parts.last().is_some_and(String::is_empty) {
        parts.pop();
    }

    let mut properties = Properties::new();
    for part in parts {
        let Some((name, value)) = part.split_once('=') else {
            return Err(Exception::plain(
                "--add-config takes K=V,K=V. A value with commas goes in brackets: K=[A,B].",
            ));
        };
        properties.push((name.trim().to_owned(), ungrouped(value)?.to_owned()));
    }
    Ok(properties)
}

/// Returns `value` without the brackets and the spaces around it.
fn ungrouped(value: &str) -> Result<&str, Exception> {
    let value = value.trim();
    if let Some(inner) = value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        // A SCRAM credential ends with its password, of which a last space is a part.
        let is_credential = inner.starts_with("password=") || inner.starts_with("iterations=");
        return Ok(if is_credential { inner } else { inner.trim() });
    }

    // The value is not repeated: it may be a password.
    if value.matches('[').count() != value.matches(']').count() {
        return Err(Exception::plain(
            "A value of --add-config has a bracket without its partner. Put the whole value in brackets, or use \
             --add-config-file.",
        ));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_with_lists() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(
            parse("a=1,b=[x,y],c="),
            Ok(vec![pair("a", "1"), pair("b", "x,y"), pair("c", "")])
        );
        assert_eq!(parse("a=1,,"), Ok(vec![pair("a", "1")]));
        assert!(parse("a").is_err() && parse("").is_err() && parse("a=1,,b=2").is_err());
        let twice = parse("b=1,a=2,b=3").map(keep_last_values);
        assert_eq!(twice, Ok(vec![pair("a", "2"), pair("b", "3")]));
    }

    #[test]
    fn a_value_keeps_the_brackets_within_it() {
        for (text, value) in [
            ("k=[password=ab[cd]ef]", "password=ab[cd]ef"),
            ("k=[iterations=8192,password=a]b ]", "iterations=8192,password=a]b "),
            ("k=[password=a[]", "password=a["),
            ("k= [ A://[::1]:1,B://:2 ] ", "A://[::1]:1,B://:2"),
            ("k=a[0-9]+", "a[0-9]+"),
        ] {
            assert_eq!(parse(text), Ok(vec![("k".to_owned(), value.to_owned())]), "{text}");
        }
        assert!(parse("k=[a,b,l=1").is_err());
    }

    #[test]
    fn keys_with_invalid_characters_are_refused() {
        let key = |name: &str| vec![(name.to_owned(), "1".to_owned())];
        assert!(check_keys(&key("kafka.server.Outer$Inner")).is_ok());
        let thrown = check_keys(&key("log retention")).expect_err("it has a space");
        assert_eq!(thrown.message, "Invalid character found for config key: log retention");
    }
}
