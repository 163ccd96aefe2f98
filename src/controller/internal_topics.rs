//! Definitions of the topics that the broker creates itself: auto-created topics, and those of the coordinators.
//!
//! The settings of the coordinators' topics are Kafka's, value by value. Offsets and transactions are compacted,
//! because the last record of a key is the state. An unclean leader of transactions could lose a decision, so unclean
//! elections are off.

use vltava_config::Config;
use vltava_protocol::types::{OFFSETS_TOPIC, SHARE_TOPIC, TRANSACTION_TOPIC};
use vltava_protocol::wire::messages::create_topics::{CreatableTopic, CreatableTopicConfig};

/// The definition of the topic `name` under `config`. Coordinators' topics get the settings that they depend on.
pub fn new_topic(config: &Config, name: &str) -> CreatableTopic {
    if let Some(topic) = crate::additions::internal_topic(config, name) {
        return topic;
    }
    let (num_partitions, replication_factor, settings) = match name {
        OFFSETS_TOPIC => (
            config.offsets_topic_num_partitions(),
            config.offsets_topic_replication_factor(),
            vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("segment.bytes", config.offsets_topic_segment_bytes().to_string()),
            ],
        ),
        TRANSACTION_TOPIC => (
            config.transaction_state_log_num_partitions(),
            config.transaction_state_log_replication_factor(),
            vec![
                ("cleanup.policy", "compact".to_owned()),
                ("compression.type", "uncompressed".to_owned()),
                ("min.insync.replicas", config.transaction_state_log_min_isr().to_string()),
                ("segment.bytes", config.transaction_state_log_segment_bytes().to_string()),
                ("unclean.leader.election.enable", "false".to_owned()),
            ],
        ),
        SHARE_TOPIC => (
            config.share_coordinator_state_topic_num_partitions(),
            config.share_coordinator_state_topic_replication_factor(),
            vec![
                ("cleanup.policy", "delete".to_owned()),
                ("compression.type", "producer".to_owned()),
                ("min.insync.replicas", config.share_coordinator_state_topic_min_isr().to_string()),
                ("retention.ms", "-1".to_owned()),
                ("segment.bytes", config.share_coordinator_state_topic_segment_bytes().to_string()),
            ],
        ),
        // Any other topic is created because a client has asked for its metadata. A number that
        // this broker's file does not set is -1, which leaves the choice to the controller.
        _ => {
            let (num_partitions, replication_factor) = config.size_on_demand();
            (num_partitions, replication_factor, Vec::new())
        }
    };
    creatable_topic(name, num_partitions, replication_factor, settings)
}

/// The topic of the schema registry. Each record is synced: a power failure must not free a schema id that is in use.
pub fn schemas_topic(config: &Config) -> CreatableTopic {
    let settings = [
        ("cleanup.policy", "compact"),
        ("flush.messages", "1"),
        ("max.message.bytes", "4194304"),
        ("unclean.leader.election.enable", "false"),
    ]
    .map(|(name, value)| (name, value.to_owned()))
    .into();
    creatable_topic(
        config.schema_registry_topic(),
        1,
        config.schema_registry_topic_replication_factor(),
        settings,
    )
}

pub(crate) fn creatable_topic(
    name: &str,
    num_partitions: i32,
    replication_factor: i16,
    settings: Vec<(&str, String)>,
) -> CreatableTopic {
    let config = |(name, value): (&str, String)| CreatableTopicConfig {
        name: name.to_owned(),
        value: Some(value),
        ..Default::default()
    };
    CreatableTopic {
        name: name.to_owned(),
        num_partitions,
        replication_factor,
        configs: settings.into_iter().map(config).collect(),
        ..Default::default()
    }
}
