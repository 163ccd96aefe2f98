//! The settings of topics that the controller uses: those of a new topic, and the two that influence elections.
//!
//! A topic inherits the broker's value from this controller's own configuration and the cluster's dynamic settings, as
//! in Kafka. Brokers may have other values in their files; they play no part.

use std::collections::BTreeMap;

use crate::elections::Rules;
use crate::machine::Machine;
use vltava_config::keys::topic_synonyms;
use vltava_config::{describe, dynamic};
use vltava_metadata::Image;
use vltava_metadata::configs::{ConfigMap, ResourceType};
use vltava_metadata::features::ELR_VERSION;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::error::ApiError;
use vltava_protocol::wire::messages::create_topics::CreatableTopicConfigs;
use vltava_protocol::wire::stored::metadata::{ConfigRecord, MetadataRecord};
use vltava_raft::events::VersionedRecord;

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const UNCLEAN_LEADER_ELECTION: &str = "unclean.leader.election.enable";

/// Returns the topic whose settings `records` change, with its settings before and after. `records`
/// belong to one resource. Returns `None` unless they change a key that `is_relevant` accepts.
pub(crate) fn topic_change<'a>(
    image: &Image,
    records: &'a [VersionedRecord],
    is_relevant: fn(&str) -> bool,
) -> Option<(&'a String, ConfigMap, ConfigMap)> {
    let changes = records.iter().filter_map(|(record, _)| match record {
        MetadataRecord::Config(config) if config.resource_type == ResourceType::TOPIC.0 => {
            Some(config)
        }
        _ => None,
    });
    let topic = &changes.clone().find(|change| is_relevant(&change.name))?.resource_name;

    let before =
        image.configs.topic(topic).map(|settings| ConfigMap::clone(settings)).unwrap_or_default();
    let mut after = before.clone();
    for change in changes {
        after.remove(&change.name);
        after.extend(change.value.clone().map(|value| (change.name.clone(), value)));
    }
    Some((topic, before, after))
}

impl Machine {
    /// Validates the settings `overrides` that a request gives a new topic, and returns their
    /// records. A topic that `is_restored` has had them before, so a conflict with a later default
    /// of the brokers must not keep its records from returning.
    pub(crate) fn topic_config_records(
        &self,
        topic: &str,
        overrides: &BTreeMap<String, String>,
        is_restored: bool,
    ) -> Result<Vec<VersionedRecord>, ApiError> {
        if !overrides.is_empty() {
            if !is_restored {
                dynamic::validate_topic(&self.config, overrides)?;
            }
            crate::additions::check_new_topic(self.image(), &self.config, topic, overrides)?;
        }

        let records = overrides.iter().map(|(name, value)| ConfigRecord {
            resource_type: ResourceType::TOPIC.0,
            resource_name: topic.to_owned(),
            name: name.clone(),
            value: Some(value.clone()),
            ..Default::default()
        });
        Ok(records.map(|record| (MetadataRecord::Config(record), 0)).collect())
    }

    /// A topic's value of a setting: its own, or the brokers'.
    pub(crate) fn topic_setting(&self, topic: &str, name: &str) -> Option<String> {
        match self.image().configs.value(ResourceType::TOPIC, topic, name) {
            Some(value) => Some(value.to_owned()),
            None => {
                self.config.get(topic_synonyms(name).first().map_or(name, |synonym| synonym.name))
            }
        }
    }

    /// All settings of a topic with these `overrides`, by name, each with its source.
    pub(crate) fn effective_topic_configs(
        &self,
        overrides: &BTreeMap<String, String>,
    ) -> Vec<CreatableTopicConfigs> {
        describe::describe_topic(&self.config, overrides)
            .into_iter()
            .map(|entry| CreatableTopicConfigs {
                // Unlike in DescribeConfigs, values appear as they were written.
                value: overrides.get(&entry.name).cloned().or(entry.value),
                name: entry.name,
                read_only: entry.read_only,
                config_source: entry.source.code(),
                is_sensitive: entry.sensitive,
                ..Default::default()
            })
            .collect()
    }

    /// The rules for a change of `partition`.
    pub(crate) fn rules(&self, topic: &str, partition: &PartitionRegistration) -> Rules {
        let version = self.image().features.metadata_version();
        let minimum = self
            .topic_setting(topic, MIN_INSYNC_REPLICAS)
            .and_then(|text| text.trim().parse().ok());
        Rules {
            elr: self.is_elr_enabled(),
            isr_min: minimum.unwrap_or(1).min(partition.replicas.len()),
            directories: version.is_directory_assignment_supported(),
            epoch_on_shrink: version.is_leader_epoch_bump_required_on_isr_shrink(),
        }
    }

    /// Whether replicas that leave the in-sync set may stay eligible as leaders (KIP-966).
    pub(crate) fn is_elr_enabled(&self) -> bool {
        self.image().features.level(ELR_VERSION) >= 1
    }

    /// `unclean.leader.election.enable` of `topic`.
    pub(crate) fn is_unclean_election_enabled(&self, topic: &str) -> bool {
        self.topic_setting(topic, UNCLEAN_LEADER_ELECTION)
            .is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
    }
}
