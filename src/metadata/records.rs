//! Turns an image into records, in the order of Kafka's snapshots: features first, so that a reader knows the version
//! of all that follows.
//!
//! Data that the metadata version cannot express is left out: an older cluster never had it, and an administrator who
//! downgrades a cluster agrees to lose it.

use bytes::Bytes;

use crate::cluster::{BrokerRegistration, ControllerRegistration};
use crate::features::{ELR_VERSION, MetadataVersion};
use crate::image::Image;
use crate::own_settings;
use crate::topics::{PartitionRegistration, TopicImage};
use vltava_protocol::acl::Acl;
use vltava_protocol::error::Error;
use vltava_protocol::ordered_start::partition_tags;
use vltava_protocol::types::{NONE, Offset, PartitionId, TopicId, Uuid};
use vltava_protocol::wire::records::{Batch, RecordsError};
use vltava_protocol::wire::stored::metadata::{
    AccessControlEntryRecord, BrokerEndpoint, BrokerFeature, BrokerRegistrationChangeRecord,
    ClientQuotaRecord, ConfigRecord, ControllerEndpoint, ControllerFeature, EntityData,
    FeatureLevelRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord,
    RegisterControllerRecord, TopicRecord, UserScramCredentialRecord,
};

/// Calls `visit` with each record of one batch of the metadata log, and its offset. A control batch
/// has none. `bytes_max` limits the uncompressed size of the batch.
pub fn for_each_record(
    batch: &Batch<'_>,
    bytes_max: usize,
    mut visit: impl FnMut(Offset, MetadataRecord) -> Result<(), Error>,
) -> Result<(), Error> {
    if batch.header().is_control() {
        return Ok(());
    }

    let corrupt = |error: RecordsError| Error::Corrupt(format!("metadata log: {error}"));
    for record in batch.payload(bytes_max).map_err(corrupt)?.records() {
        let record = record.map_err(corrupt)?;
        let value = Bytes::copy_from_slice(record.value.unwrap_or_default());
        let decoded = MetadataRecord::decode(value).map_err(|error| {
            Error::Corrupt(format!("metadata log: offset {}: {error}", record.offset))
        })?;
        visit(record.offset, decoded)?;
    }
    Ok(())
}

/// The version of `record` in a cluster at `version`.
pub const fn record_version(record: &MetadataRecord, version: MetadataVersion) -> i16 {
    match record {
        MetadataRecord::RegisterBroker(_) => version.register_broker_record_version(),
        MetadataRecord::BrokerRegistrationChange(change) => registration_change_version(change),
        MetadataRecord::Partition(_) | MetadataRecord::PartitionChange(_) => {
            version.partition_record_version()
        }
        _ => 0,
    }
}

/// The version to write a broker change record in: as in Kafka, the lowest that can express the change.
const fn registration_change_version(change: &BrokerRegistrationChangeRecord) -> i16 {
    if change.cordoned_log_dirs.is_some() {
        3
    } else if !change.log_dirs.is_empty() {
        2
    } else if change.in_controlled_shutdown != 0 {
        1
    } else {
        0
    }
}

impl Image {
    /// The records that build this image from an empty one, as a cluster at `version` writes them.
    pub fn to_records(&self, version: MetadataVersion) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        self.visit_records(version, |record| records.push(record));
        records
    }

    /// Calls `write` with each of the records that build this image from an empty one, as a cluster
    /// at `version` writes them. They are not collected, so that a snapshot of a large cluster need
    /// not fit into memory twice.
    pub(crate) fn visit_records(
        &self,
        version: MetadataVersion,
        mut write: impl FnMut(MetadataRecord),
    ) {
        self.write_features(&mut write);
        for broker in self.cluster.brokers.values() {
            write(broker_record(broker, version));
        }
        if version.is_controller_registration_supported() {
            for controller in self.cluster.controllers.values() {
                write(controller_record(controller));
            }
        }

        let with_elr = version.is_elr_supported() && self.features.level(ELR_VERSION) > 0;
        for topic in self.topics.iter() {
            write_topic(topic, version, with_elr, &mut write);
        }

        self.write_configs(&mut write);
        self.write_quotas(&mut write);
        if self.next_producer_id > 0 {
            // The image knows only the next id, and not which broker took the last block.
            write(MetadataRecord::ProducerIds(ProducerIdsRecord {
                broker_id: NONE,
                broker_epoch: -1,
                next_producer_id: self.next_producer_id,
                ..Default::default()
            }));
        }
        self.write_access(version, &mut write);
    }

    fn write_features(&self, write: &mut impl FnMut(MetadataRecord)) {
        for (name, feature_level) in self.features.iter() {
            write(MetadataRecord::FeatureLevel(FeatureLevelRecord {
                name: name.to_owned(),
                feature_level,
                ..Default::default()
            }));
        }
    }

    fn write_configs(&self, write: &mut impl FnMut(MetadataRecord)) {
        for (kind, resource, map) in self.configs.iter() {
            for (name, value) in &*map {
                write(MetadataRecord::Config(ConfigRecord {
                    resource_type: kind.0,
                    resource_name: resource.to_string(),
                    name: name.clone(),
                    value: Some(value.clone()),
                    ..Default::default()
                }));
            }
        }
        for (name, value) in self.configs.copies() {
            write(MetadataRecord::Config(own_settings::record(name.clone(), Some(value.clone()))));
        }
    }

    fn write_quotas(&self, write: &mut impl FnMut(MetadataRecord)) {
        for (entity, map) in self.client_quotas.iter() {
            for (key, &value) in &**map {
                let parts = entity.iter().map(|(kind, name)| EntityData {
                    entity_type: kind.clone(),
                    entity_name: name.clone(),
                    ..Default::default()
                });
                write(MetadataRecord::ClientQuota(ClientQuotaRecord {
                    entity: parts.collect(),
                    key: key.clone(),
                    value,
                    ..Default::default()
                }));
            }
        }
    }

    /// Writes the ACLs, the SCRAM credentials and the delegation tokens.
    fn write_access(&self, version: MetadataVersion, write: &mut impl FnMut(MetadataRecord)) {
        for (&id, acl) in self.acls.by_id() {
            write(MetadataRecord::AccessControlEntry(acl_record(id, acl)));
        }

        if version.is_scram_supported() {
            for (mechanism, user, credential) in self.scram.iter() {
                write(MetadataRecord::UserScramCredential(UserScramCredentialRecord {
                    name: user.to_string(),
                    mechanism,
                    salt: credential.salt.clone(),
                    stored_key: credential.stored_key.clone(),
                    server_key: credential.server_key.clone(),
                    iterations: credential.iterations,
                    ..Default::default()
                }));
            }
        }

        if version.is_delegation_token_supported() {
            for token in self.delegation_tokens.values() {
                write(MetadataRecord::DelegationToken(token.as_ref().into()));
            }
        }
    }
}

/// Writes the record of a topic, and those of its partitions.
fn write_topic(
    topic: &TopicImage,
    version: MetadataVersion,
    with_elr: bool,
    write: &mut impl FnMut(MetadataRecord),
) {
    let name = topic.name.to_string();
    write(MetadataRecord::Topic(TopicRecord { name, topic_id: topic.id, ..Default::default() }));
    for (id, partition) in topic.partitions.iter() {
        let mut record = partition_record(partition, topic.id, id, version, with_elr);
        partition.clean_since.add_to(&mut record);
        write(MetadataRecord::Partition(record));
    }
}

/// The complete record of `partition`, as a cluster at `version` writes it. It has the eligible
/// leader replicas only `with_elr`.
pub fn partition_record(
    partition: &PartitionRegistration,
    topic_id: TopicId,
    partition_id: PartitionId,
    version: MetadataVersion,
    with_elr: bool,
) -> PartitionRecord {
    // Both lists are optional fields, which are null instead of empty.
    let elr_field = |list: &Vec<_>| (with_elr && !list.is_empty()).then(|| list.clone());
    let with_directories = version.is_directory_assignment_supported();
    PartitionRecord {
        partition_id,
        topic_id,
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
        removing_replicas: partition.removing_replicas.clone(),
        adding_replicas: partition.adding_replicas.clone(),
        leader: partition.leader,
        leader_recovery_state: partition.leader_recovery_state.code(),
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        directories: if with_directories { partition.directories.clone() } else { Vec::new() },
        eligible_leader_replicas: elr_field(&partition.elr),
        last_known_elr: elr_field(&partition.last_known_elr),
        // Vltava's own state travels in tagged fields, which Kafka ignores.
        unknown_tags: partition_tags(partition.inherited, partition.ordered_start),
    }
}

/// The record of `acl`.
pub fn acl_record(id: Uuid, acl: &Acl) -> AccessControlEntryRecord {
    AccessControlEntryRecord {
        id,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission_type,
        ..Default::default()
    }
}

/// The registration of `broker`, without the fields that `version` lacks.
fn broker_record(broker: &BrokerRegistration, version: MetadataVersion) -> MetadataRecord {
    let endpoints = broker.listeners.iter().map(|endpoint| BrokerEndpoint {
        name: endpoint.name.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
        ..Default::default()
    });
    let features = broker.supported_features.iter().map(|(name, range)| BrokerFeature {
        name: name.to_owned(),
        min_supported_version: range.min,
        max_supported_version: range.max,
        ..Default::default()
    });

    let with_dirs = version.is_directory_assignment_supported();
    let with_cordoned = version.is_cordoned_log_dirs_supported();
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: broker.id,
        // The record has this field only from its version 2 on.
        is_migrating_zk_broker: broker.is_migrating_zk_broker
            && version.register_broker_record_version() >= 2,
        incarnation_id: broker.incarnation_id,
        broker_epoch: broker.epoch,
        end_points: endpoints.collect(),
        features: features.collect(),
        rack: broker.rack.clone(),
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown,
        log_dirs: if with_dirs { broker.log_dirs.clone() } else { Vec::new() },
        cordoned_log_dirs: if with_cordoned {
            broker.cordoned_log_dirs.clone()
        } else {
            Default::default()
        },
        ..Default::default()
    })
}

fn controller_record(controller: &ControllerRegistration) -> MetadataRecord {
    let endpoints = controller.listeners.iter().map(|endpoint| ControllerEndpoint {
        name: endpoint.name.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
        ..Default::default()
    });
    let features = controller.supported_features.iter().map(|(name, range)| ControllerFeature {
        name: name.to_owned(),
        min_supported_version: range.min,
        max_supported_version: range.max,
        ..Default::default()
    });
    MetadataRecord::RegisterController(RegisterControllerRecord {
        controller_id: controller.id,
        incarnation_id: controller.incarnation_id,
        zk_migration_ready: controller.zk_migration_ready,
        end_points: endpoints.collect(),
        features: features.collect(),
        ..Default::default()
    })
}
