//! The names of a capture's topics, and the settings with which it creates them. Pure.

use super::given::Given;
use super::names::{Patterns, with_underscores};
use super::transforms::Router;
use vltava_client::admin::topics;
use vltava_protocol::captures::{Settings, TOPIC_DELIMITER, TOPIC_PREFIX};
use vltava_protocol::types::list_items;
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::messages::create_topics::CreatableTopic;

/// The characters of a topic's name, besides letters and digits.
const TOPIC_CHARACTERS: &str = "._-";

pub(crate) struct Topics {
    pub(crate) prefix: String,
    delimiter: String,
    routers: Vec<Router>,
    pub(crate) codec: Codec,
    /// The settings below `topic.creation.default.`.
    defaults: Settings,
    groups: Vec<Group>,
}

/// The topics that one of `topic.creation.groups` gives other settings.
struct Group {
    included: Option<Patterns>,
    excluded: Option<Patterns>,
    settings: Settings,
}

impl Topics {
    pub(super) fn read(given: &mut Given, routers: Vec<Router>) -> Self {
        let prefix = given.required(TOPIC_PREFIX);
        if with_underscores(&prefix, TOPIC_CHARACTERS) != prefix {
            given.refuse(
                TOPIC_PREFIX,
                "may have only letters, digits, dots, underscores and dashes",
            );
        }

        let mut groups = Vec::new();
        for name in list_items(&given.text("topic.creation.groups").unwrap_or_default()) {
            if name != "default" {
                groups.push(Group {
                    included: given.patterns(&format!("topic.creation.{name}.include")),
                    excluded: given.patterns(&format!("topic.creation.{name}.exclude")),
                    settings: read_creation(given, name),
                });
            }
        }

        let codecs = Codec::ALL.map(|codec| (codec.name(), codec));
        Self {
            prefix,
            delimiter: given.required(TOPIC_DELIMITER),
            routers,
            codec: given.choice("producer.override.compression.type", &codecs),
            defaults: read_creation(given, "default"),
            groups,
        }
    }

    pub(crate) fn name(&self, schema: &str, table: &str) -> String {
        let original = self.original_name(schema, table);
        self.routers.iter().fold(original, |topic, router| router.route(topic))
    }

    /// The topic that a table would have without `RegexRouter`. Its schemas are named after that.
    pub(crate) fn original_name(&self, schema: &str, table: &str) -> String {
        with_underscores(&[&self.prefix, schema, table].join(&self.delimiter), TOPIC_CHARACTERS)
    }

    /// Whether the capture would create the topic `name` as a copy, if its records have keys.
    pub(crate) fn makes_copy(&self, name: &str) -> bool {
        let settings = self.settings_of(name);
        settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
            || settings.get("iceberg.mode").is_some_and(|mode| mode.trim() == "last")
    }

    fn settings_of(&self, name: &str) -> Settings {
        let is_member = |group: &&Group| {
            group.included.as_ref().is_some_and(|patterns| patterns.matches(name))
                && !group.excluded.as_ref().is_some_and(|patterns| patterns.matches(name))
        };
        let mut settings = self.defaults.clone();
        if let Some(group) = self.groups.iter().find(is_member) {
            settings.extend(group.settings.clone());
        }
        settings
    }

    /// The topic `name` as the capture creates it. `has_keys` says whether its records have keys.
    pub(crate) fn creatable(&self, name: &str, has_keys: bool) -> CreatableTopic {
        let mut settings = self.settings_of(name);

        // Neither compaction nor a table of last values takes a record without a key.
        if !has_keys {
            settings.insert("cleanup.policy".to_owned(), "delete".to_owned());
            if let Some(mode) = settings.get_mut("iceberg.mode").filter(|mode| *mode == "last") {
                "schema".clone_into(mode);
            }
        }

        // -1 asks for the brokers' default.
        let partitions = settings.remove("partitions").and_then(|text| text.parse().ok());
        let replicas = settings.remove("replication.factor").and_then(|text| text.parse().ok());
        topics::new(name, partitions.unwrap_or(-1), replicas.unwrap_or(-1), settings)
    }
}

/// Reads the settings for the new topics of one `group`.
fn read_creation(given: &mut Given, group: &str) -> Settings {
    let prefix = format!("topic.creation.{group}.");
    let settings = given.below(&prefix);
    for key in ["partitions", "replication.factor"] {
        if settings.get(key).is_some_and(|text| text.parse::<i16>().is_err()) {
            given.refuse(&format!("{prefix}{key}"), "must be a whole number");
        }
    }
    settings
}
