//! Changes the settings of one resource: computes the new settings, checks them, and returns the records.
//!
//! Settings are stored as the text that the client sent. They are checked together: a change is valid if it adds no
//! mistake to the settings of the resource. Other resources of the request play no part.

use std::collections::{BTreeMap, BTreeSet};

use crate::additions::{self, LOG_ENCRYPTION_KEY};
use crate::requests::Rights;
use crate::{eligible, names};
use vltava_config::dynamic::{self, Operation, Owner, Settings};
use vltava_config::keys::{self, CLIENT_METRICS, GROUP, TOPIC};
use vltava_config::{Config, parse_list};
use vltava_metadata::configs::ResourceType;
use vltava_metadata::features::ELR_VERSION;
use vltava_metadata::{Image, own_settings};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::alter_configs;
use vltava_protocol::wire::messages::incremental_alter_configs::AlterableConfig;
use vltava_protocol::wire::stored::metadata::{ClearElrRecord, ConfigRecord, MetadataRecord};
use vltava_raft::events::VersionedRecord;

const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// The longest value that Kafka stores.
const VALUE_BYTES_MAX: usize = 32_767;

/// New values by key; none deletes the setting.
pub(super) type Changes = Vec<(String, Option<String>)>;

pub(super) fn invalid_request(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, why)
}

fn invalid_config(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, why)
}

/// One resource whose settings are to change.
pub(super) struct Target<'a> {
    image: &'a Image,
    config: &'a Config,
    /// Whether the request came straight to the controller, so that no broker has validated it.
    is_direct: bool,
    kind: ResourceType,
    name: &'a str,
    current: Settings,
}

impl<'a> Target<'a> {
    pub(super) fn new(
        image: &'a Image,
        config: &'a Config,
        is_direct: bool,
        kind: i8,
        name: &'a str,
    ) -> Self {
        let kind = ResourceType(kind);
        let current =
            image.configs.get(kind, name).map(|settings| (**settings).clone()).unwrap_or_default();
        Self { image, config, is_direct, kind, name, current }
    }

    /// Computes the new values for the operations of IncrementalAlterConfigs: set, delete, append
    /// and subtract.
    pub(super) fn incremental(&self, configs: &[AlterableConfig]) -> Result<Changes, ApiError> {
        let mut seen = BTreeSet::new();
        let mut changes = Vec::with_capacity(configs.len());
        for change in configs {
            let key = change.name.as_str();
            // Two operations on one key would depend on their order, and a client may keep them in an unordered map.
            if !seen.insert(key) {
                return Err(invalid_request("Error due to duplicate config keys"));
            }
            let operation = Operation::from_code(change.config_operation).ok_or_else(|| {
                invalid_request(format!("Unknown operation type {}", change.config_operation))
            })?;
            let operand = change.value.as_deref().unwrap_or_default();
            if change.value.is_none() && operation != Operation::Delete {
                return Err(invalid_request(format!("Null value not supported for : {key}")));
            }

            let owner = self.owner();
            if matches!(operation, Operation::Append | Operation::Subtract)
                && !dynamic::is_list(owner, key)
            {
                let why = format!(
                    "Can't {} to key {key} because its type is not LIST.",
                    operation.name()
                );
                return Err(invalid_config(why));
            }

            let current = self.current.get(key).map(String::as_str);
            let value = operation.apply(current, dynamic::default_list(owner, key), operand);
            changes.push((change.name.clone(), value));
        }
        Ok(changes)
    }

    /// Computes the changes for AlterConfigs: sets the named settings, and deletes all others of
    /// the resource. Safeguards stay unless they are named.
    pub(super) fn replacement(&self, configs: &[alter_configs::AlterableConfig]) -> Changes {
        let named: BTreeMap<&str, Option<String>> =
            configs.iter().map(|change| (change.name.as_str(), change.value.clone())).collect_map();
        let stored = self.image.configs.whole(self.kind, self.name).unwrap_or_default();
        let deletions: Vec<_> = stored
            .keys()
            .filter(|key| !named.contains_key(key.as_str()) && !additions::is_safeguard(key))
            .map(|key| (key.clone(), None))
            .collect();
        named.into_iter().map(|(key, value)| (key.to_owned(), value)).chain(deletions).collect()
    }

    fn owner(&self) -> Owner {
        match self.kind {
            ResourceType::TOPIC => Owner::Topic,
            ResourceType::BROKER => Owner::Broker,
            _ => Owner::Other,
        }
    }

    /// The records of the changes, or the error that forbids them.
    pub(super) fn decide(&self, changes: Changes) -> Result<Vec<VersionedRecord>, ApiError> {
        let after = self.settings_after(&changes)?;
        self.validate(&after)?;
        // As in Kafka, the resource's existence is checked after its settings; the order decides which error a client
        // gets if both fail.
        self.check_existence()?;
        Ok(self.records(changes, &after))
    }

    /// Checks the changes against the rules for topics.
    pub(super) fn check_rules(&self, changes: &Changes, rights: &Rights) -> Result<(), ApiError> {
        crate::topic_rules::check_settings(
            self.image,
            self.config,
            self.kind,
            self.name,
            changes,
            rights,
        )
    }

    /// All settings of the resource after the changes. Fails for a change that is never allowed,
    /// whatever the other settings are.
    fn settings_after(&self, changes: &Changes) -> Result<Settings, ApiError> {
        let mut after = self.current.clone();
        // Stored settings that no longer exist must not make the validation fail.
        after.retain(|key, _| self.is_known(key));
        for (key, value) in changes {
            if self.kind == ResourceType::BROKER {
                self.check_broker_setting(key, value.as_ref())?;
            }

            match value {
                Some(value) if value.len() > VALUE_BYTES_MAX => {
                    return Err(invalid_config(format!(
                        "A setting's value has at most {VALUE_BYTES_MAX} bytes."
                    )));
                }
                Some(value) => {
                    after.insert(key.clone(), value.clone());
                }
                None => {
                    after.remove(key);
                }
            }
        }
        Ok(after)
    }

    /// Checks the new `value` of a broker setting that has conditions of its own; `None` deletes
    /// it.
    fn check_broker_setting(&self, key: &str, value: Option<&String>) -> Result<(), ApiError> {
        // Refuse reserved keys: they would change a topic or a mirror while bypassing its
        // validation.
        if self.name.is_empty() && own_settings::is_reserved(key) {
            return Err(invalid_config(format!(
                "{key} is reserved: only the controller may write it."
            )));
        }

        let text = value.map_or("", String::as_str);
        match key {
            MIN_INSYNC_REPLICAS if self.has_elr() => self.check_min_insync_replicas(value),
            CORDONED_LOG_DIRS => {
                self.check_can_cordon()?;
                self.check_cordons(text)
            }
            LOG_ENCRYPTION_KEY => additions::check_master_key(self.image, self.config, text),
            _ => Ok(()),
        }
    }

    /// Whether a stored setting still exists. An earlier Kafka may have written others, such as
    /// `message.format.version`, which have no effect and must not forbid a change of the rest.
    fn is_known(&self, key: &str) -> bool {
        let table = match self.kind {
            ResourceType::TOPIC => TOPIC,
            ResourceType::GROUP => GROUP,
            ResourceType::CLIENT_METRICS => CLIENT_METRICS,
            _ => return true,
        };
        keys::find(table, key).is_some()
    }

    /// The records for `changes`, which are already validated. `after` has all settings of the
    /// resource after the changes. A new `min.insync.replicas` also resets the eligible leader
    /// replicas (ELR, KIP-966), if that feature is on.
    fn records(&self, changes: Changes, after: &Settings) -> Vec<VersionedRecord> {
        let mut records = Vec::with_capacity(changes.len());
        let mut changes_min_isr = false;
        for (key, value) in changes {
            // Brokers read their files again at every change, so their settings are written even if nothing changes.
            let is_same = self.current.get(&key) == value.as_ref();
            if is_same && self.kind != ResourceType::BROKER {
                continue;
            }
            changes_min_isr |= key == MIN_INSYNC_REPLICAS && !is_same;
            records.push((MetadataRecord::Config(self.record(key, value)), 0));
        }

        if self.has_elr()
            && changes_min_isr
            && matches!(self.kind, ResourceType::TOPIC | ResourceType::BROKER)
        {
            // Clear the eligible leader replicas: they were determined under the old `min.insync.replicas`.
            // An empty name stands for all topics.
            let topic = if self.kind == ResourceType::TOPIC { self.name } else { "" };
            let clear = ClearElrRecord { topic_name: topic.to_owned(), ..Default::default() };
            records.push((MetadataRecord::ClearElr(clear), 0));
            // That record also clears the eligible replicas of partitions without a leader. Theirs
            // do not depend on `min.insync.replicas`, so further records restore them.
            records.extend(self.restore_eligible(after));
        }
        records
    }

    /// Restores the eligible replicas of leaderless partitions: they do not depend on `min.insync.replicas`.
    fn restore_eligible(&self, after: &Settings) -> Vec<VersionedRecord> {
        let version = self.image.features.metadata_version().partition_record_version();
        let mut records = Vec::new();
        let first = if self.kind == ResourceType::TOPIC { self.name } else { "" };
        for topic in self.image.topics.starting_at(first) {
            if self.kind == ResourceType::TOPIC && *topic.name != *self.name {
                break;
            }
            let isr_min = self.min_isr_after(&topic.name, after);
            let changes = topic
                .registrations()
                .filter_map(|(id, partition)| eligible::restore(id, partition, isr_min));
            records
                .extend(changes.map(|change| (MetadataRecord::PartitionChange(change), version)));
        }
        records
    }

    /// `min.insync.replicas` of a topic after the change: its own setting, or that of all brokers.
    fn min_isr_after(&self, topic: &str, after: &Settings) -> usize {
        let changed = after.get(MIN_INSYNC_REPLICAS).map(String::as_str);
        let configs = &self.image.configs;
        let value = if self.kind == ResourceType::TOPIC {
            changed.or(configs.value(ResourceType::BROKER, "", MIN_INSYNC_REPLICAS))
        } else {
            configs.value(ResourceType::TOPIC, topic, MIN_INSYNC_REPLICAS).or(changed)
        };
        value.and_then(|text| text.trim().parse().ok()).unwrap_or(1)
    }

    /// Whether the cluster keeps eligible leader replicas (KIP-966), which depend on `min.insync.replicas`.
    fn has_elr(&self) -> bool {
        self.image.features.level(ELR_VERSION) >= 1
    }

    fn record(&self, name: String, value: Option<String>) -> ConfigRecord {
        ConfigRecord {
            resource_type: self.kind.0,
            resource_name: self.name.to_owned(),
            name,
            value,
            ..Default::default()
        }
    }

    /// Checks a change of `min.insync.replicas`: eligible leader replicas need one cluster-wide value (KIP-966).
    fn check_min_insync_replicas(&self, value: Option<&String>) -> Result<(), ApiError> {
        match (self.name.is_empty(), value) {
            (false, _) => Err(invalid_config(
                "With eligible leader replicas (ELR), min.insync.replicas is set for the cluster or a topic, not for \
                 one broker.",
            )),
            (true, None) => Err(invalid_config(
                "Eligible leader replicas (ELR) need the cluster's min.insync.replicas: it can be changed, but not \
                 removed.",
            )),
            (true, Some(_)) => Ok(()),
        }
    }

    /// Checks that the metadata version lets brokers report cordoned directories (KIP-1066).
    fn check_can_cordon(&self) -> Result<(), ApiError> {
        if self.image.features.metadata_version().is_cordoned_log_dirs_supported() {
            return Ok(());
        }
        let text = "cordoned.log.dirs requires metadata.version >= ";
        Err(invalid_config(format!("{text}4.3-IV0")))
    }

    /// Only a broker knows its log directories. So a request sent directly to the controller may uncordon directories,
    /// but not cordon them.
    fn check_cordons(&self, wanted: &str) -> Result<(), ApiError> {
        let current = self.current.get(CORDONED_LOG_DIRS).map_or("", String::as_str);
        let current = parse_list(current);
        if !self.is_direct || parse_list(wanted).iter().all(|dir| current.contains(dir)) {
            return Ok(());
        }
        Err(invalid_config(
            "A controller can only take directories out of cordoned.log.dirs. Ask the broker to add one.",
        ))
    }

    /// Validates the resource's name, and the change of its settings.
    fn validate(&self, after: &Settings) -> Result<(), ApiError> {
        match self.kind {
            ResourceType::TOPIC if self.name.is_empty() => {
                Err(invalid_request("Default topic resources are not allowed."))
            }
            ResourceType::TOPIC => {
                names::validate(self.name)?;
                dynamic::validate_topic_change(self.config, &self.current, after)
            }
            // A broker's settings were checked by the broker, and in `settings_after`. An empty
            // name means all brokers.
            ResourceType::BROKER if self.name.is_empty() => Ok(()),
            ResourceType::BROKER => match self.name.parse::<NodeId>() {
                Ok(id) if id >= 0 => Ok(()),
                Ok(_) => Err(invalid_request("Invalid negative broker ID.")),
                Err(_) => Err(invalid_request("A broker is named by its id, which is a number.")),
            },
            ResourceType::CLIENT_METRICS if self.name.is_empty() => {
                Err(invalid_request("Subscription name can't be empty"))
            }
            ResourceType::CLIENT_METRICS => {
                dynamic::validate_client_metrics(&dynamic::changed_values(&self.current, after))
            }
            ResourceType::GROUP if self.name.is_empty() => {
                Err(invalid_request("Default group resources are not allowed."))
            }
            ResourceType::GROUP => dynamic::validate_group(self.config, &self.current, after),
            ResourceType(other) => Err(invalid_request(format!("Unknown resource type {other}"))),
        }
    }

    fn check_existence(&self) -> Result<(), ApiError> {
        match self.kind {
            ResourceType::TOPIC if self.image.topics.by_name(self.name).is_none() => {
                Err(ApiError::new(
                    ErrorCode::UnknownTopicOrPartition,
                    format!("The topic '{}' does not exist.", self.name),
                ))
            }
            ResourceType::BROKER if !self.name.is_empty() => match self.name.parse::<NodeId>() {
                Ok(id) if self.is_node(id) => Ok(()),
                Ok(id) => Err(ApiError::new(
                    ErrorCode::BrokerIdNotRegistered,
                    format!("No node with id {id} found."),
                )),
                Err(_) => Err(invalid_request(format!("Invalid broker name {}", self.name))),
            },
            _ => Ok(()),
        }
    }

    /// Whether there is such a broker or controller. Controllers have dynamic settings too.
    fn is_node(&self, id: NodeId) -> bool {
        let cluster = &self.image.cluster;
        cluster.broker(id).is_some()
            || cluster.controllers.contains_key(&id)
            || self.config.controller_quorum_voters().iter().any(|voter| voter.id == id)
    }
}
