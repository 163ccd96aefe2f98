//! The levels in a `log4j2.properties`. Appenders and layouts are not read: the log goes to standard error.

use crate::container::Map;
use crate::parse_properties;
use vltava_protocol::collect::CollectMap;

/// Returns the level that `file` gives to each of `loggers`: the logger's own, or else that of the
/// nearest package above it, or else that of the root logger.
pub fn log_levels<'a>(
    file: &[u8],
    loggers: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<(&'a str, &'static str)>, String> {
    let file: Map = parse_properties(file)?.into_iter().collect_map();
    // Without a level, Log4j's root logger has ERROR.
    let root = level(&file, "rootLogger")?.unwrap_or("ERROR");

    let mut configured = Vec::new();
    for (key, name) in &file {
        if let Some(logger) = key.strip_suffix(".name")
            && logger.starts_with("logger.")
            && let Some(level) = level(&file, logger)?
        {
            configured.push((name.trim(), level));
        }
    }

    Ok(loggers
        .into_iter()
        .map(|logger| (logger, inherited_level(&configured, logger).unwrap_or(root)))
        .collect())
}

/// Returns the level of the longest name in `configured` that is `logger` or a package above it.
fn inherited_level(configured: &[(&str, &'static str)], logger: &str) -> Option<&'static str> {
    configured
        .iter()
        .filter(|(name, _)| {
            logger.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        })
        .max_by_key(|(name, _)| name.len())
        .map(|(_, level)| *level)
}

/// Reads the level from `LOGGER.level=INFO`, or from the short form `LOGGER=INFO, APPENDER`, and
/// returns Kafka's name for it. Returns `None` if the file gives `logger` no level.
fn level(file: &Map, logger: &str) -> Result<Option<&'static str>, String> {
    let Some(text) = file.get(&format!("{logger}.level")).or(file.get(logger)) else {
        return Ok(None);
    };
    let text = text.split(',').next().unwrap_or_default().trim();

    // The level may be a reference to a property: `${name}` or `${name:-default}`.
    let text = match text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
        Some(reference) => {
            let (name, default) = reference.split_once(":-").unwrap_or((reference, text));
            file.get(&format!("property.{name}")).map_or(default, |value| value.trim())
        }
        None => text,
    };

    Ok(Some(match text.to_uppercase().as_str() {
        "" => return Ok(None),
        "ALL" | "TRACE" => "TRACE",
        "DEBUG" => "DEBUG",
        "INFO" => "INFO",
        "WARN" => "WARN",
        "ERROR" => "ERROR",
        "FATAL" | "OFF" => "FATAL",
        _ => {
            return Err(format!(
                "{logger} has the unknown level {text}: use TRACE, DEBUG, INFO, WARN, ERROR or FATAL"
            ));
        }
    }))
}
