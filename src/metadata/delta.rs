//! Applies records of the metadata log to an image: builds the next image, and notes the changes.
//!
//! Metadata changes only by the replay of records. The replay decides nothing: a record that contradicts the image is
//! an error of the log or of this program.
//!
//! There are two kinds of contradictions. A record that Kafka's own replay would refuse is an error here too. A record
//! that Kafka would replay, but that no controller would write (such as a leader that is not in sync), is applied as it
//! is: the log is the truth.

use std::sync::Arc;

use crate::access::{DelegationToken, UserSource};
use crate::changes::Changes;
use crate::cluster::{BrokerRegistration, ControllerRegistration, Endpoint, VersionRange};
use crate::configs::{ConfigResource, ResourceType};
use crate::features::{KRAFT_VERSION, METADATA_VERSION, MetadataVersion};
use crate::image::{Image, Provenance};
use crate::own_settings;
use crate::quotas::QuotaEntity;
use crate::topics::{
    CleanSince, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, LeaderRecoveryState,
    PartitionRegistration, TopicImage,
};
use vltava_protocol::acl::Acl;
use vltava_protocol::error::Error;
use vltava_protocol::log_ends::Inherited;
use vltava_protocol::ordered_start::OrderedStart;
use vltava_protocol::types::{NodeId, PartitionId, ScramCredential, TopicId, Uuid};
use vltava_protocol::wire::stored::metadata::{
    AccessControlEntryRecord, BrokerRegistrationChangeRecord, ClearElrRecord, ClientQuotaRecord,
    ConfigRecord, DelegationTokenRecord, FeatureLevelRecord, MetadataRecord, PartitionChangeRecord,
    PartitionRecord, RegisterBrokerRecord, RegisterControllerRecord, TopicRecord,
    UserScramCredentialRecord,
};

/// The leader in a `PartitionChangeRecord` that keeps the current leader.
pub const NO_LEADER_CHANGE: NodeId = -2;

/// An image with records applied to it.
#[derive(Clone, Debug)]
#[doc(alias = "MetadataDelta")]
pub struct Delta {
    /// The image before the records were applied. It tells which deleted topics existed before.
    base: Image,
    image: Image,
    changes: Changes,
}

impl Delta {
    /// A delta without records, based on `base`.
    pub fn new(base: &Image) -> Self {
        Self { base: base.clone(), image: base.clone(), changes: Changes::default() }
    }

    /// The image after the records so far. Its provenance is still the base's.
    pub const fn image(&self) -> &Image {
        &self.image
    }

    /// The next image, which reaches up to `provenance`, and its changes.
    pub fn apply(self, provenance: Provenance) -> (Image, Changes) {
        (Image { provenance, ..self.image }, self.changes)
    }

    /// Applies one record of the metadata log to the image, and notes what it changes. Fails with
    /// `Corrupt` if the record contradicts the image.
    pub fn replay(&mut self, record: &MetadataRecord) -> Result<(), Error> {
        match record {
            MetadataRecord::RegisterBroker(record) => self.register_broker(record),
            MetadataRecord::UnregisterBroker(record) => self.unregister_broker(record.broker_id),
            MetadataRecord::Topic(record) => self.replay_topic(record),
            MetadataRecord::Partition(record) => self.replay_partition(record)?,
            MetadataRecord::Config(record) => self.replay_config(record),
            MetadataRecord::PartitionChange(record) => self.replay_partition_change(record)?,
            MetadataRecord::AccessControlEntry(record) => self.replay_access_control_entry(record),

            MetadataRecord::FenceBroker(record) => {
                self.broker_to_change(record.id, record.epoch, "FenceBrokerRecord")?.fenced = true;
            }
            MetadataRecord::UnfenceBroker(record) => {
                self.broker_to_change(record.id, record.epoch, "UnfenceBrokerRecord")?.fenced =
                    false;
            }

            MetadataRecord::RemoveTopic(record) => self.remove_topic(record.topic_id)?,
            MetadataRecord::DelegationToken(record) => self.replay_delegation_token(record),
            MetadataRecord::UserScramCredential(record) => {
                self.replay_user_scram_credential(record)
            }
            MetadataRecord::FeatureLevel(record) => self.replay_feature_level(record)?,
            MetadataRecord::ClientQuota(record) => self.replay_client_quota(record),

            MetadataRecord::ProducerIds(record) => {
                self.image.next_producer_id = record.next_producer_id;
                self.changes.producer_ids = true;
            }
            MetadataRecord::RemoveAccessControlEntry(record) => {
                self.remove_access_control_entry(record.id)?
            }
            MetadataRecord::BrokerRegistrationChange(record) => {
                self.replay_broker_registration_change(record)?
            }

            MetadataRecord::RemoveUserScramCredential(record) => {
                self.image.scram.remove(record.mechanism, &record.name);
                self.changes.scram.insert((record.mechanism, record.name.clone()));
            }
            MetadataRecord::RemoveDelegationToken(record) => {
                self.image.delegation_tokens.remove(&record.token_id);
                self.changes.delegation_tokens.insert(record.token_id.clone());
            }

            MetadataRecord::RegisterController(record) => self.register_controller(record),
            MetadataRecord::ClearElr(record) => self.clear_elr(record)?,
            MetadataRecord::UnregisterController(record) => {
                self.image.cluster.controllers.remove(&record.controller_id);
                self.changes.controllers.insert(record.controller_id);
            }
            // These change no metadata. The `Loader` handles the records of transactions.
            MetadataRecord::NoOp(_)
            | MetadataRecord::ZkMigrationState(_)
            | MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction(_)
            | MetadataRecord::AbortTransaction(_) => {}
        }
        Ok(())
    }

    /// Adds a broker's registration, in place of any earlier one with its id.
    fn register_broker(&mut self, record: &RegisterBrokerRecord) {
        let broker = BrokerRegistration {
            id: record.broker_id,
            epoch: record.broker_epoch,
            incarnation_id: record.incarnation_id,
            listeners: record
                .end_points
                .iter()
                .map(|e| endpoint(&e.name, &e.host, e.port, e.security_protocol))
                .collect(),
            supported_features: record
                .features
                .iter()
                .map(|f| feature(&f.name, f.min_supported_version, f.max_supported_version))
                .collect(),
            rack: record.rack.clone(),
            fenced: record.fenced,
            in_controlled_shutdown: record.in_controlled_shutdown,
            is_migrating_zk_broker: record.is_migrating_zk_broker,
            log_dirs: sorted(&record.log_dirs),
            cordoned_log_dirs: record.cordoned_log_dirs.as_deref().map(sorted),
        };
        self.changes.brokers.insert(broker.id);
        self.image.cluster.brokers.insert(broker.id, Arc::new(broker));
    }

    fn unregister_broker(&mut self, id: NodeId) {
        self.image.cluster.brokers.remove(&id);
        self.changes.brokers.insert(id);
    }

    /// Returns the broker `id`, to be changed by a record of the type `record_name`, and notes the
    /// change. Fails unless the broker is registered in `epoch`.
    fn broker_to_change(
        &mut self,
        id: NodeId,
        epoch: i64,
        record_name: &str,
    ) -> Result<&mut BrokerRegistration, Error> {
        self.changes.brokers.insert(id);
        let Some(broker) = self.image.cluster.brokers.get_mut(&id) else {
            return Err(mismatch(format_args!(
                "{record_name} for broker {id}, which is not registered"
            )));
        };
        if broker.epoch != epoch {
            let current_epoch = broker.epoch;
            return Err(mismatch(format_args!(
                "{record_name} for broker {id} of epoch {epoch}, but it is in epoch {current_epoch}"
            )));
        }
        Ok(Arc::make_mut(broker))
    }

    /// Applies the fields of the record that are set. In the two state fields, 1 sets the state and
    /// 0 means no change; −1 unfences the broker.
    fn replay_broker_registration_change(
        &mut self,
        record: &BrokerRegistrationChangeRecord,
    ) -> Result<(), Error> {
        let record_name = "BrokerRegistrationChangeRecord";
        let broker = self.broker_to_change(record.broker_id, record.broker_epoch, record_name)?;

        match record.fenced {
            1 => broker.fenced = true,
            0 => {}
            -1 => broker.fenced = false,
            other => {
                return Err(mismatch(format_args!(
                    "{record_name} has the invalid fencing value {other}"
                )));
            }
        }
        match record.in_controlled_shutdown {
            1 => broker.in_controlled_shutdown = true,
            0 => {}
            other => {
                return Err(mismatch(format_args!(
                    "{record_name} has the invalid shutdown state {other}"
                )));
            }
        }

        // An empty list means no change, so a broker never loses all its directories.
        if !record.log_dirs.is_empty() {
            broker.log_dirs = sorted(&record.log_dirs);
        }
        if let Some(dirs) = &record.cordoned_log_dirs {
            broker.cordoned_log_dirs = Some(sorted(dirs));
        }
        Ok(())
    }

    fn register_controller(&mut self, record: &RegisterControllerRecord) {
        let controller = ControllerRegistration {
            id: record.controller_id,
            incarnation_id: record.incarnation_id,
            zk_migration_ready: record.zk_migration_ready,
            listeners: record
                .end_points
                .iter()
                .map(|e| endpoint(&e.name, &e.host, e.port, e.security_protocol))
                .collect(),
            supported_features: record
                .features
                .iter()
                .map(|f| feature(&f.name, f.min_supported_version, f.max_supported_version))
                .collect(),
        };
        self.changes.controllers.insert(controller.id);
        self.image.cluster.controllers.insert(controller.id, Arc::new(controller));
    }

    /// Adds a topic. It replaces a topic of the same name and another id, whose deletion record was lost in a snapshot.
    fn replay_topic(&mut self, record: &TopicRecord) {
        if let Some(old) = self.image.topics.id(&record.name).filter(|&old| old != record.topic_id)
        {
            self.take_topic(old);
        }
        self.image.topics.insert(TopicImage::new(record.name.as_str(), record.topic_id));
        self.changes.topics.entry(record.topic_id).or_default();
        self.changes.created_topics.insert(record.topic_id);
    }

    /// Removes a topic with its settings, and remembers its deletion.
    fn remove_topic(&mut self, id: TopicId) -> Result<(), Error> {
        let Some(topic) = self.take_topic(id) else {
            return Err(mismatch(format_args!("RemoveTopicRecord for the unknown topic {id}")));
        };
        self.image.removals.add(id);
        if self.image.configs.remove(ResourceType::TOPIC, &topic.name) {
            self.changes.configs.insert(ConfigResource::new(ResourceType::TOPIC, &*topic.name));
        }
        Ok(())
    }

    /// Removes a topic from the image, and returns it. It counts as deleted only if the base image
    /// had it.
    fn take_topic(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = self.image.topics.remove(id)?;
        self.changes.topics.remove(&id);
        self.changes.created_topics.remove(&id);
        if let Some(original) = self.base.topics.by_id(id) {
            self.changes.deleted_topics.insert(id, original.clone());
        }
        Some(topic)
    }

    /// Returns the topic `id`, to be changed by a record of the type `record_name`.
    fn topic_to_change(
        &mut self,
        id: TopicId,
        record_name: &str,
    ) -> Result<&mut TopicImage, Error> {
        match self.image.topics.get_mut(id) {
            Some(topic) => Ok(topic),
            None => Err(mismatch(format_args!("{record_name} for the unknown topic {id}"))),
        }
    }

    fn note_partition_changed(&mut self, id: TopicId, partition: PartitionId) {
        self.changes.topics.entry(id).or_default().insert(partition);
    }

    /// Adds a partition to its topic, or replaces it.
    fn replay_partition(&mut self, record: &PartitionRecord) -> Result<(), Error> {
        let topic = self.topic_to_change(record.topic_id, "PartitionRecord")?;
        if record.partition_id < 0 {
            return Err(mismatch(format_args!(
                "PartitionRecord with a negative partition number: {}-{}",
                topic.name, record.partition_id
            )));
        }

        topic.partitions.insert(
            record.partition_id,
            PartitionRegistration {
                replicas: record.replicas.clone(),
                directories: directories(&record.directories, record.replicas.len())?,
                isr: record.isr.clone(),
                removing_replicas: record.removing_replicas.clone(),
                adding_replicas: record.adding_replicas.clone(),
                elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
                last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
                leader: record.leader,
                leader_recovery_state: recovery_state(record.leader_recovery_state)?,
                leader_epoch: record.leader_epoch,
                partition_epoch: record.partition_epoch,
                clean_since: CleanSince::from_record(record),
                // Where the records end that a leader has inherited from earlier epochs and has
                // committed. Elections by the best log need that. It is Vltava's own state, so it
                // travels in tagged fields, which Kafka ignores.
                inherited: Inherited::from_tags(&record.unknown_tags),
                ordered_start: OrderedStart::from_tags(&record.unknown_tags),
            },
        );
        self.note_partition_changed(record.topic_id, record.partition_id);
        Ok(())
    }

    fn replay_partition_change(&mut self, record: &PartitionChangeRecord) -> Result<(), Error> {
        let topic = self.topic_to_change(record.topic_id, "PartitionChangeRecord")?;
        let Some(partition) = topic.partitions.get_mut(record.partition_id) else {
            let name = &topic.name;
            let id = record.partition_id;
            return Err(mismatch(format_args!(
                "PartitionChangeRecord for the unknown partition {name}-{id}"
            )));
        };
        merge(partition, record)?;
        self.note_partition_changed(record.topic_id, record.partition_id);
        Ok(())
    }

    /// Clears the eligible leader replicas of a topic's partitions, or of all topics if the record
    /// names none. Each changed partition gets a new partition epoch.
    fn clear_elr(&mut self, record: &ClearElrRecord) -> Result<(), Error> {
        let ids: Vec<TopicId> = if record.topic_name.is_empty() {
            self.image.topics.iter().map(|topic| topic.id).collect()
        } else {
            let Some(id) = self.image.topics.id(&record.topic_name) else {
                return Err(mismatch(format_args!(
                    "ClearElrRecord for the unknown topic {}",
                    record.topic_name
                )));
            };
            vec![id]
        };

        for id in ids {
            let Some(topic) = self.image.topics.by_id(id) else { continue };
            let to_clear: Vec<_> = topic
                .partitions
                .iter()
                .filter(|(_, partition)| {
                    !partition.elr.is_empty() || !partition.last_known_elr.is_empty()
                })
                .map(|(id, _)| id)
                .collect();
            for number in to_clear {
                let topic = self.topic_to_change(id, "ClearElrRecord")?;
                if let Some(partition) = topic.partitions.get_mut(number) {
                    partition.elr.clear();
                    partition.last_known_elr.clear();
                    partition.partition_epoch = partition.partition_epoch.wrapping_add(1);
                }
                self.note_partition_changed(id, number);
            }
        }
        Ok(())
    }

    /// Stores the duplicate of a setting, and restores the setting itself from it if Kafka has
    /// dropped that: see [`own_settings`].
    fn set_copy_of_setting(&mut self, name: &str, value: Option<&str>) {
        self.image.configs.set_copy(name, value);
        if value.is_some()
            && let Some((resource, key)) = own_settings::missing(&self.image, name)
        {
            self.image.configs.set(resource.kind, &resource.name, key, value);
            self.changes.configs.insert(resource);
        }
    }

    fn replay_config(&mut self, record: &ConfigRecord) {
        if own_settings::is_copy(record) {
            self.set_copy_of_setting(&record.name, record.value.as_deref());
            return;
        }

        let kind = ResourceType(record.resource_type);
        self.image.configs.set(kind, &record.resource_name, &record.name, record.value.as_deref());
        self.changes.configs.insert(ConfigResource::new(kind, record.resource_name.as_str()));
    }

    /// Sets the level of a feature. Level 0 removes it.
    fn replay_feature_level(&mut self, record: &FeatureLevelRecord) -> Result<(), Error> {
        let name = &record.name;
        let level = record.feature_level;
        if name == METADATA_VERSION {
            let Some(version) = MetadataVersion::from_level(level) else {
                return Err(mismatch(format_args!(
                    "metadata.version {level}, which this release does not know"
                )));
            };
            self.image.features.metadata_version = Some(version);
        } else if name == KRAFT_VERSION {
            // Ignore a `kraft.version` record, which earlier Kafka releases could write. That level belongs in the
            // quorum's control records (KAFKA-18979).
            return Ok(());
        } else if level == 0 {
            self.image.features.finalized.remove(name);
        } else {
            self.image.features.finalized.insert(name.clone(), level);
        }
        self.changes.features.insert(name.clone());
        Ok(())
    }

    fn replay_client_quota(&mut self, record: &ClientQuotaRecord) {
        let entity: QuotaEntity = record
            .entity
            .iter()
            .map(|part| (part.entity_type.clone(), part.entity_name.clone()))
            .collect();
        self.image.client_quotas.set(
            &entity,
            &record.key,
            (!record.remove).then_some(record.value),
        );
        self.changes.client_quotas.insert(entity);
    }

    fn replay_access_control_entry(&mut self, record: &AccessControlEntryRecord) {
        self.image.acls.insert(record.id, Acl::from(record));
        self.changes.acls.insert(record.id);
    }

    fn remove_access_control_entry(&mut self, id: Uuid) -> Result<(), Error> {
        if !self.image.acls.remove(&id) {
            return Err(mismatch(format_args!(
                "RemoveAccessControlEntryRecord for the unknown ACL {id}"
            )));
        }
        self.changes.acls.insert(id);
        Ok(())
    }

    fn replay_user_scram_credential(&mut self, record: &UserScramCredentialRecord) {
        let credential = ScramCredential {
            salt: record.salt.clone(),
            stored_key: record.stored_key.clone(),
            server_key: record.server_key.clone(),
            iterations: record.iterations,
        };
        self.image.scram.insert(record.mechanism, &record.name, credential);
        self.changes.scram.insert((record.mechanism, record.name.clone()));
    }

    fn replay_delegation_token(&mut self, record: &DelegationTokenRecord) {
        let token = DelegationToken {
            token_id: record.token_id.clone(),
            owner: record.owner.clone(),
            requester: record.requester.clone(),
            renewers: record.renewers.clone(),
            issue_timestamp: record.issue_timestamp,
            max_timestamp: record.max_timestamp,
            expiration_timestamp: record.expiration_timestamp,
            sources: UserSource::read(&record.unknown_tags),
        };
        self.changes.delegation_tokens.insert(token.token_id.clone());
        self.image.delegation_tokens.insert(token.token_id.clone(), Arc::new(token));
    }
}

/// Applies `record` to `partition`. The partition's epoch always rises; the leader's epoch rises with an election.
pub fn merge(
    partition: &mut PartitionRegistration,
    record: &PartitionChangeRecord,
) -> Result<(), Error> {
    // Remember the epoch of the last election that may have lost committed records. That is the
    // epoch which this record begins below.
    if may_lose_records(partition, record) {
        partition.clean_since = CleanSince(partition.leader_epoch.wrapping_add(1));
    }

    if let Some(replicas) = &record.replicas {
        partition.replicas.clone_from(replicas);
    }
    let replica_count = partition.replicas.len();
    match &record.directories {
        Some(named) => partition.directories = directories(named, replica_count)?,
        None => partition.directories.resize(replica_count, DIRECTORY_UNASSIGNED),
    }

    let lists = [
        (&mut partition.isr, &record.isr),
        (&mut partition.removing_replicas, &record.removing_replicas),
        (&mut partition.adding_replicas, &record.adding_replicas),
        (&mut partition.elr, &record.eligible_leader_replicas),
        (&mut partition.last_known_elr, &record.last_known_elr),
    ];
    // Null means no change, an empty list is a change.
    for (list, change) in lists {
        if let Some(change) = change {
            list.clone_from(change);
        }
    }

    if record.leader != NO_LEADER_CHANGE {
        partition.leader = record.leader;
        partition.leader_epoch = partition.leader_epoch.wrapping_add(1);
    }
    let changes_recovery_state = record.leader_recovery_state != -1;
    if changes_recovery_state {
        partition.leader_recovery_state = recovery_state(record.leader_recovery_state)?;
    }
    // `inherited` is Vltava's own state, in tagged fields that Kafka ignores. A record without them
    // leaves it as it is.
    partition.inherited = Inherited::from_tags(&record.unknown_tags).or(partition.inherited);
    partition.ordered_start =
        OrderedStart::from_tags(&record.unknown_tags).or(partition.ordered_start);
    partition.partition_epoch = partition.partition_epoch.wrapping_add(1);
    Ok(())
}

/// Whether `record` elects a leader that may lack committed records. Without eligible leader replicas, that includes
/// the return of the last replica in sync: it may have lost power.
fn may_lose_records(before: &PartitionRegistration, record: &PartitionChangeRecord) -> bool {
    let elected = record.leader;
    // The end of a reassignment may bring a replica in sync and elect it in one step.
    let was_in_sync = before.is_in_sync(elected) || before.adding_replicas.contains(&elected);
    let is_complete = before.elr.contains(&elected) || (before.leader().is_some() && was_in_sync);
    let recovers = record.leader_recovery_state == LeaderRecoveryState::Recovering.code();
    elected >= 0 && (recovers || !is_complete)
}

fn endpoint(name: &str, host: &str, port: u16, security_protocol: i16) -> Endpoint {
    Endpoint { name: name.to_owned(), host: host.to_owned(), port, security_protocol }
}

fn feature(name: &str, min: i16, max: i16) -> (String, VersionRange) {
    (name.to_owned(), VersionRange { min, max })
}

fn sorted(dirs: &[Uuid]) -> Vec<Uuid> {
    let mut dirs = dirs.to_vec();
    dirs.sort_unstable();
    dirs
}

/// The directories of a partition's replicas. A record from before KIP-858 names none.
fn directories(named: &[Uuid], replicas: usize) -> Result<Vec<Uuid>, Error> {
    match named.len() {
        0 => Ok(vec![DIRECTORY_MIGRATING; replicas]),
        dirs if dirs == replicas => Ok(named.to_vec()),
        dirs => Err(mismatch(format_args!(
            "a partition with {replicas} replicas in {dirs} directories"
        ))),
    }
}

fn recovery_state(code: i8) -> Result<LeaderRecoveryState, Error> {
    LeaderRecoveryState::from_code(code).ok_or_else(|| {
        mismatch(format_args!("a partition has the unknown leader recovery state {code}"))
    })
}

/// The error for a record that contradicts the image.
fn mismatch(what: std::fmt::Arguments<'_>) -> Error {
    Error::Corrupt(format!("metadata log: {what}"))
}
