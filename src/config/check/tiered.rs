//! The settings of a broker with tiered storage. Those of its store are read when the node starts.

use super::{Checked, demand};
use crate::server::Config;

const TOPIC_BASED: &str =
    "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager";

/// Checks the tiered storage settings of a broker. A controller only needs to know that the feature
/// is on. `demand` fails with its message unless its condition holds.
pub(super) fn check(config: &Config) -> Checked {
    if !config.remote_log_storage_system_enable() || !config.is_broker() {
        return Ok(());
    }

    demand(
        config.remote_log_storage_manager_class_name().is_some(),
        "remote.log.storage.system.enable=true needs remote.log.storage.manager.class.name",
    )?;
    let class = config.remote_log_metadata_manager_class_name();
    demand(
        class == TOPIC_BASED,
        format!(
            "remote.log.metadata.manager.class.name={class} is not supported: only {TOPIC_BASED} is"
        ),
    )?;

    if let Some(name) = config.remote_log_metadata_manager_listener_name() {
        let listeners: Vec<_> =
            config.broker_listeners().map(|listener| listener.name.as_str()).collect();
        demand(
            listeners.iter().any(|listener| listener.eq_ignore_ascii_case(name)),
            format!(
                "Invalid value {name} for configuration remote.log.metadata.manager.listener.name: the broker's \
                 listeners are [{}]",
                listeners.join(", ")
            ),
        )?;
    }

    // Check the local retention here only if no dynamic setting is in effect, for all brokers or
    // for this one. A dynamic configuration has its own check of it, with different messages.
    let dynamic = config.overlay_given();
    if dynamic.default.is_empty() && dynamic.broker.is_empty() {
        config.check_local_retention()
    } else {
        Ok(())
    }
}
