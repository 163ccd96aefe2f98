//! Reads the settings that a user has given, and judges those that nothing has read. Pure.

use std::str::FromStr;

use super::names::Patterns;
use vltava_protocol::captures::{Settings, is_secret, setting};
use vltava_protocol::text::OnOneLine;

/// The settings that only tune Debezium or Kafka Connect. A name that ends with a dot stands for all
/// that begin with it.
const IGNORED: [&str; 40] = [
    "tasks.max",
    "max.batch.size",
    "max.queue.size",
    "max.queue.size.in.bytes",
    "poll.interval.ms",
    "heartbeat.interval.ms",
    "heartbeat.topics.prefix",
    "topic.heartbeat.prefix",
    "topic.cache.size",
    "topic.creation.enable",
    "status.update.interval.ms",
    "slot.max.retries",
    "slot.retry.delay.ms",
    "snapshot.fetch.size",
    "snapshot.max.threads",
    "snapshot.delay.ms",
    "snapshot.lock.timeout.ms",
    "streaming.delay.ms",
    "query.fetch.size",
    "incremental.snapshot.chunk.size",
    "retriable.restart.connector.wait.ms",
    "schema.refresh.mode",
    "include.schema.changes",
    "database.tcpKeepAlive",
    "database.server.id",
    "database.query.timeout.ms",
    "custom.metric.tags",
    "exactly.once.support",
    "offset.flush.interval.ms",
    "producer.override.batch.size",
    "producer.override.linger.ms",
    "producer.override.buffer.memory",
    "producer.override.max.request.size",
    "key.converter.schemas.cache.size",
    "value.converter.schemas.cache.size",
    "key.converter.basic.auth.",
    "value.converter.basic.auth.",
    "errors.",
    "database.history.",
    "schema.history.",
];

/// The settings that are supported with one value only.
const FIXED: [(&str, &str); 8] = [
    ("connector.class", "io.debezium.connector.postgresql.PostgresConnector"),
    ("plugin.name", "pgoutput"),
    ("provide.transaction.metadata", "false"),
    ("slot.drop.on.stop", "false"),
    ("skip.messages.without.change", "false"),
    ("header.converter", "org.apache.kafka.connect.storage.SimpleHeaderConverter"),
    ("topic.naming.strategy", "io.debezium.schema.SchemaTopicNamingStrategy"),
    ("unavailable.value.placeholder", crate::values::PLACEHOLDER),
];

/// The settings that are still to be read, and what is wrong with the others.
pub(crate) struct Given {
    unread: Settings,
    pub(super) mistakes: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Given {
    pub(super) fn new(settings: &Settings) -> Self {
        let mut given = Self { unread: settings.clone(), mistakes: Vec::new(), notes: Vec::new() };
        for (key, value) in settings {
            // A broker that resolved a reference could be made to send any of its secrets to a host.
            if value.starts_with("${") && value.ends_with('}') {
                given.refuse(key, "is a reference, which brokers do not resolve. Give the value");
            } else if value.contains('\0') {
                given.refuse(key, "has a zero byte");
            }
        }
        given
    }

    /// Notes a mistake. `why` continues a sentence that begins with the setting's name.
    pub(crate) fn refuse(&mut self, key: &str, why: impl std::fmt::Display) {
        self.mistakes.push(format!("{} {why}.", OnOneLine(key)));
    }

    /// Notes something that the user should know.
    pub(crate) fn note(&mut self, sentence: String) {
        self.notes.push(sentence);
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.unread.contains_key(key)
    }

    /// The value of a setting, unless it is missing or empty. Only a secret keeps blanks at its ends.
    pub(crate) fn text(&mut self, key: &str) -> Option<String> {
        let value = self.unread.remove(key)?;
        let value = if is_secret(key) { value } else { value.trim().to_owned() };
        if value.is_empty() { None } else { Some(value) }
    }

    /// The value of a setting that must be given, unless it has a default.
    pub(crate) fn required(&mut self, key: &str) -> String {
        let value = self.text(key).unwrap_or_else(|| setting(&Settings::new(), key).to_owned());
        if value.is_empty() {
            self.refuse(key, "is missing");
        }
        value
    }

    pub(crate) fn number<N: FromStr>(&mut self, key: &str, default: N) -> N {
        let Some(text) = self.text(key) else { return default };
        text.parse().unwrap_or_else(|_| {
            self.refuse(key, "must be a whole number within its range");
            default
        })
    }

    /// The meaning of a setting's value among `choices`, of which the first is the default.
    pub(crate) fn choice<T: Copy>(&mut self, key: &str, choices: &[(&str, T)]) -> T {
        let (_, default) = choices[0];
        let Some(text) = self.text(key) else { return default };
        if let Some((_, meaning)) =
            choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(&text))
        {
            return *meaning;
        }

        let names = Vec::from_iter(choices.iter().map(|(name, _)| *name)).join(", ");
        self.refuse(key, format!("cannot be '{}': a capture supports {names}", OnOneLine(&text)));
        default
    }

    pub(crate) fn flag(&mut self, key: &str, default: bool) -> bool {
        let mut choices = [("false", false), ("true", true)];
        if default {
            choices.reverse();
        }
        self.choice(key, &choices)
    }

    /// A list of regular expressions, if the setting is given.
    pub(crate) fn patterns(&mut self, key: &str) -> Option<Patterns> {
        let list = self.text(key)?;
        Some(self.parse_patterns(key, &list))
    }

    pub(crate) fn parse_patterns(&mut self, key: &str, list: &str) -> Patterns {
        Patterns::parse(list).unwrap_or_else(|| {
            self.refuse(key, "must be regular expressions, separated by commas");
            Patterns::default()
        })
    }

    /// Takes all settings whose names begin with `prefix`. Returns the rest of each name with its value.
    pub(crate) fn below(&mut self, prefix: &str) -> Settings {
        let keys =
            Vec::from_iter(self.unread.keys().filter(|key| key.starts_with(prefix)).cloned());
        let values =
            keys.iter().filter_map(|key| Some((key[prefix.len()..].to_owned(), self.text(key)?)));
        values.collect()
    }

    /// Notes the remaining settings as ignored, or refuses them.
    pub(super) fn judge_rest(&mut self) {
        for (key, only) in FIXED {
            self.choice(key, &[(only, ())]);
        }

        let mut ignored = Vec::new();
        for key in std::mem::take(&mut self.unread).into_keys() {
            let is_below = |name: &str| name.ends_with('.') && key.starts_with(name);
            if IGNORED.iter().any(|name| *name == key || is_below(name)) {
                ignored.push(OnOneLine(&key).to_string());
            } else {
                self.refuse(&key, "is not supported (see docs/reference/capture-settings.md)");
            }
        }
        if !ignored.is_empty() {
            let names = ignored.join(", ");
            self.notes
                .push(format!("These settings only tune Debezium, and are ignored: {names}."));
        }
    }
}
