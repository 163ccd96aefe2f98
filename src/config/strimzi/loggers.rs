//! The levels in a `log4j2.properties`. Appenders and layouts are not read: the log goes to standard error.

use crate::container::Map;
use crate::parse_properties;
use vltava_protocol::collect::CollectMap;

/// The level that the file gives to each of `loggers`: its own, or that of the nearest package above it, or that of
/// the logger `root`.
pub fn log_levels<'a>(
    file: &[u8],
    loggers: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<(&'a str, &'static str)>, String> {
    let file: Map = parse_properties(file)?.into_iter().collect_map();
    // Without a level, Log4j's root logger has ERROR.
    let root = level(&file, "rootLogger")?.unwrap_or("ERROR");
    let mut named = Vec::new();
    for (key, name) in &file {
        if let Some(logger) = key.strip_suffix(".name").filter(|it| it.starts_with("logger.")) {
            named.extend(level(&file, logger)?.map(|level| (name.trim(), level)));
        }
    }
    let of = |logger: &'a str| {
        let covers = |name: &str| {
            logger.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let nearest =
            named.iter().filter(|(name, _)| covers(name)).max_by_key(|(name, _)| name.len());
        (logger, nearest.map_or(root, |(_, level)| *level))
    };
    Ok(loggers.into_iter().map(of).collect())
}

/// The level of `LOGGER.level=INFO`, or of the short form `LOGGER=INFO, APPENDER`, by Kafka's name for it.
fn level(file: &Map, logger: &str) -> Result<Option<&'static str>, String> {
    let Some(text) = file.get(&format!("{logger}.level")).or(file.get(logger)) else {
        return Ok(None);
    };
    let text = text.split(',').next().unwrap_or_default().trim();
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
        _ => return Err(format!("{logger} has the unknown level {text}")),
    }))
}
