//! The topic `__remote_log_metadata`, as the settings with the prefix `rlmm.config.` describe it. Values only.

use vltava_config::MetadataSettings;
use vltava_protocol::types::REMOTE_LOG_TOPIC;
use vltava_protocol::wire::messages::create_topics::{CreatableTopic, CreatableTopicConfig};

/// Describes `__remote_log_metadata` for a CreateTopics request.
pub(super) fn topic(settings: &MetadataSettings) -> CreatableTopic {
    let configs = [
        ("cleanup.policy", "delete".to_owned()),
        ("min.insync.replicas", settings.min_isr.to_string()),
        ("remote.storage.enable", "false".to_owned()),
        ("retention.ms", settings.retention_ms.to_string()),
        // Kafka leaves the next two settings to the brokers' defaults, but a lost metadata record is a lost segment.
        ("retention.bytes", "-1".to_owned()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ]
    .map(|(name, value)| CreatableTopicConfig {
        name: name.to_owned(),
        value: Some(value),
        ..Default::default()
    });

    CreatableTopic {
        name: REMOTE_LOG_TOPIC.to_owned(),
        num_partitions: settings.partitions as i32,
        replication_factor: settings.replication_factor,
        configs: configs.into(),
        ..Default::default()
    }
}
