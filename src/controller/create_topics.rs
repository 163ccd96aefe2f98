//! Creates topics: checks names, counts, assignments and settings, and builds the records of the valid topics. A topic
//! is created as a whole or not at all.
//!
//! The checks follow Kafka's order, because a request with several errors gets the first one: name, settings, counts
//! and replication factor, assignment, brokers, rules, quota. Topic ids are random and unique.
//!
//! A topic consists of the records of itself, its settings and its partitions, which are committed
//! as one batch. So no reader ever sees a topic without partitions, and a controller that dies in
//! between has created nothing.
//!
//! `vltava undo` brings back a deleted topic by creating a *restored* topic, whose partitions begin
//! with the deleted records that the brokers have kept on disk.

use std::collections::{BTreeMap, BTreeSet};

use crate::elections::NO_LEADER;
use crate::machine::Machine;
use crate::requests::{Decision, code_and_message};
use crate::tenants::{self, TenantUsage};
use crate::undo::{RequestStamp, asks_for_restore};
use crate::{names, topic_rules};
use vltava_config::topic_rules::Topic;
use vltava_metadata::leader_racks::{LEADER_RACKS, LeaderRule, Rank};
use vltava_metadata::placement;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, METADATA_TOPIC, NodeId, PartitionId, TopicId};
use vltava_protocol::undo::Source;
use vltava_protocol::wire::messages::create_topics::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest,
    CreateTopicsResponse,
};
use vltava_protocol::wire::stored::metadata::{
    MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};
use vltava_quotas::Permits;
use vltava_raft::events::VersionedRecord;

/// The most partitions that one request may create.
pub(crate) const PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// The replicas and the in-sync replicas of a new partition.
pub(crate) struct NewPartition {
    /// The replicas, in their order of preference unless the client has chosen them.
    replicas: Vec<NodeId>,
    /// The replicas on working brokers: a new partition is empty, so all of these have its complete data.
    isr: Vec<NodeId>,
    leader_epoch: LeaderEpoch,
}

impl NewPartition {
    /// Makes this a restored partition, which begins with the records that `vltava undo` has kept
    /// on its first replica. Only that replica is in sync.
    fn restore_from(&mut self, source: &Source) -> Result<(), ApiError> {
        if self.isr.first() != self.replicas.first() {
            let text = "The broker that has kept the deleted records is fenced or stopping. Try again \
                 when it serves.";
            return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, text));
        }
        self.isr.truncate(1);
        self.leader_epoch = source.epoch;
        Ok(())
    }

    /// Whether no broker could lead the new partition.
    pub(crate) fn is_offline(&self) -> bool {
        self.isr.is_empty()
    }
}

impl Machine {
    /// Creates the valid topics; each topic has its own result. `permits` is the client's quota of
    /// partition changes. `stamp` tells who asks and when; without it, no topic can be restored.
    pub(crate) fn create_topics(
        &mut self,
        request: &CreateTopicsRequest,
        permits: Permits<'_>,
        stamp: Option<&RequestStamp>,
    ) -> Decision<CreateTopicsResponse> {
        if self.count_new_partitions(request) > PARTITIONS_PER_REQUEST_MAX {
            let error = too_many_partitions();
            let topics =
                request.topics.iter().map(|topic| refused_result(&topic.name, &error)).collect();
            return Decision::reply(CreateTopicsResponse { topics, ..Default::default() });
        }

        let mut records = Vec::new();
        let mut topics = Vec::new();
        let mut metadata_topic_results = Vec::new();
        // If a name appears twice, neither topic is created: it is unclear which one the client wants.
        let duplicates = duplicates(request);
        let mut default_configs = DefaultConfigsCache::default();
        let mut tenant_usage = TenantUsage::default();
        for topic in &request.topics {
            if duplicates.contains(topic.name.as_str()) {
                continue;
            }
            if topic.name == METADATA_TOPIC {
                let text = format!("Creation of internal topic {METADATA_TOPIC} is prohibited.");
                let error = ApiError::new(ErrorCode::InvalidRequest, text);
                metadata_topic_results.push(refused_result(&topic.name, &error));
                continue;
            }

            let created = self.create_topic(topic, None, stamp, &mut default_configs);
            let outcome = created.and_then(|(result, new)| {
                // A tenant's limit must not keep lost records from being restored.
                if asks_for_restore(topic) {
                    permits.charge(tenants::count_new_partitions(&new))?;
                    records.extend(new);
                } else {
                    records.extend(tenant_usage.admit(self.image(), &topic.name, new, permits)?);
                }
                Ok(result)
            });
            topics.push(outcome.unwrap_or_else(|error| refused_result(&topic.name, &error)));
        }

        // The topics that were skipped above come last in the response.
        let duplicate = ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name.");
        topics.extend(duplicates.iter().map(|name| refused_result(name, &duplicate)));
        topics.extend(metadata_topic_results);
        if request.validate_only {
            records.clear();
        }
        Decision::atomic(records, CreateTopicsResponse { topics, ..Default::default() })
    }

    /// An upper bound of the partitions that the request creates: some topics may be refused for other reasons.
    fn count_new_partitions(&self, request: &CreateTopicsRequest) -> usize {
        request
            .topics
            .iter()
            .map(|topic| match topic.num_partitions {
                _ if !topic.assignments.is_empty() => topic.assignments.len(),
                -1 => usize::try_from(self.settings.num_partitions).unwrap_or(0),
                count => usize::try_from(count).unwrap_or(0),
            })
            .fold(0, usize::saturating_add)
    }

    /// Returns the id and the records of one new topic. Its id is `id`, or else a random one.
    pub(crate) fn create_with_id(
        &mut self,
        topic: &CreatableTopic,
        id: Option<TopicId>,
    ) -> Result<(TopicId, Vec<VersionedRecord>), ApiError> {
        if usize::try_from(topic.num_partitions)
            .is_ok_and(|count| count > PARTITIONS_PER_REQUEST_MAX)
        {
            return Err(too_many_partitions());
        }
        let (result, records) =
            self.create_topic(topic, id, None, &mut DefaultConfigsCache::default())?;
        Ok((result.topic_id, records))
    }

    /// Validates one new topic, and returns its result for the response and its records. Its id is
    /// `id`, or else a random one.
    ///
    /// A restored topic (`vltava undo`) gets the settings of the topic that its records come from.
    /// It may replace a *namesake*, an existing topic of the same name, which the same records
    /// delete.
    fn create_topic(
        &mut self,
        topic: &CreatableTopic,
        id: Option<TopicId>,
        stamp: Option<&RequestStamp>,
        default_configs: &mut DefaultConfigsCache,
    ) -> Result<(CreatableTopicResult, Vec<VersionedRecord>), ApiError> {
        // The name of a restored topic is checked with its source, which may replace a topic.
        if stamp.is_none() || !asks_for_restore(topic) {
            self.check_name(&topic.name)?;
        }
        let (overrides, source) = self.settings_of_new_topic(topic, stamp)?;
        let config_records =
            self.topic_config_records(&topic.name, &overrides, source.is_some())?;

        let leader_racks = overrides.get(LEADER_RACKS).map(String::as_str);
        let mut partitions = self.new_partitions(topic, leader_racks)?;
        debug_assert!(!partitions.is_empty(), "{} would have no partitions", topic.name);
        let replicas = partitions.first().map_or(0, |partition| partition.replicas.len());
        let name = &topic.name;
        let new_topic =
            Topic { name, partitions: partitions.len(), replicas, settings: &overrides };
        match &source {
            // A rule must not keep lost records from being restored.
            Some(source) => {
                for partition in &mut partitions {
                    partition.restore_from(source)?;
                }
            }
            None => topic_rules::check_new_topic(&self.config, new_topic)?,
        }

        let topic_id = id.unwrap_or_else(|| self.new_topic_id());
        let configs =
            default_configs.get_or_compute(&overrides, || self.effective_topic_configs(&overrides));
        let result = created_result(topic, topic_id, configs, &partitions);

        let mut records = Vec::new();
        if let Some(namesake) = source.as_ref().and_then(|source| source.namesake) {
            let removal = RemoveTopicRecord { topic_id: namesake, ..Default::default() };
            records.push((MetadataRecord::RemoveTopic(removal), 0));
        }
        let topic_record = TopicRecord { name: topic.name.clone(), topic_id, ..Default::default() };
        records.push((MetadataRecord::Topic(topic_record), 0));
        records.extend(config_records);
        let leader_rule = self.leader_rule_with(leader_racks);
        for (index, partition) in (0..).zip(&partitions) {
            records.push(self.partition_record(topic_id, index, partition, &leader_rule));
        }
        if let Some((stamp, source)) = stamp.zip(source) {
            records.extend(stamp.restored(self.image(), &topic.name, topic_id, source));
        }
        Ok((result, records))
    }

    /// Checks that no topic has this name, nor one that differs only in `.` and `_`, which are the same in names of
    /// metrics.
    pub(crate) fn check_name(&self, name: &str) -> Result<(), ApiError> {
        if self.topic(name).is_some() {
            return Err(ApiError::new(
                ErrorCode::TopicAlreadyExists,
                format!("Topic '{name}' already exists."),
            ));
        }
        if let Some(existing) = self.collides_with(name) {
            let text = format!("Topic '{name}' collides with existing topic: {existing}");
            return Err(ApiError::new(ErrorCode::InvalidTopicException, text));
        }
        names::validate(name)
    }

    /// The partitions of a new topic: with the replicas that the client has chosen, or else placed
    /// by the controller. `leader_racks` is the topic's own value of that setting.
    fn new_partitions(
        &mut self,
        topic: &CreatableTopic,
        leader_racks: Option<&str>,
    ) -> Result<Vec<NewPartition>, ApiError> {
        if !topic.assignments.is_empty() {
            return self.assigned_partitions(topic);
        }
        let factor = match topic.replication_factor {
            -1 => self.settings.default_replication_factor,
            factor if factor < 1 => {
                let text = "A topic needs a replication factor of at least 1; -1 takes the cluster's default.";
                return Err(ApiError::new(ErrorCode::InvalidReplicationFactor, text));
            }
            factor => factor,
        };

        let count = match topic.num_partitions {
            -1 => self.settings.num_partitions,
            count if count < 1 => {
                let text = "A topic needs at least 1 partition; -1 takes the cluster's default.";
                return Err(ApiError::new(ErrorCode::InvalidPartitions, text));
            }
            count => count,
        };

        let count = usize::try_from(count).unwrap_or(0);
        let placed = self.placed_partitions(count, factor, leader_racks).map_err(|error| {
            let text =
                format!("Unable to replicate the partition {factor} time(s): {}", error.text());
            ApiError::new(error.code, text)
        })?;
        // A partition is offline if none of its replicas is on an active broker that could lead.
        if placed.iter().any(NewPartition::is_offline) {
            return Err(all_fenced(factor));
        }
        Ok(placed)
    }

    /// `count` partitions, assigned by the placement algorithm. One without a working replica has an empty in-sync set.
    /// `leader_racks` is the topic's own value of that setting.
    pub(crate) fn placed_partitions(
        &mut self,
        count: usize,
        factor: i16,
        leader_racks: Option<&str>,
    ) -> Result<Vec<NewPartition>, ApiError> {
        let brokers = self.usable_brokers();
        // The leaders go to the best chosen rack that has a working broker.
        let rule = self.leader_rule_with(leader_racks);
        let working = brokers.iter().filter(|broker| !broker.fenced).map(|broker| broker.id);
        let leader_rack = match working.map(|id| rule.rank(id)).min() {
            Some(Rank::Chosen(position)) => rule.racks().get(position).cloned(),
            _ => None,
        };

        let random = &mut self.random;
        let mut placed = placement::place_with_leaders_in(
            leader_rack.as_deref(),
            &brokers,
            count,
            factor,
            random,
        )?;
        let rule = self.leader_rule_with(leader_racks);
        for replicas in &mut placed {
            rule.sort(replicas);
        }
        Ok(placed.into_iter().map(|replicas| self.with_isr(replicas)).collect())
    }

    fn with_isr(&self, replicas: Vec<NodeId>) -> NewPartition {
        let isr = replicas.iter().copied().filter(|&broker| self.is_active(broker)).collect();
        NewPartition { replicas, isr, leader_epoch: 0 }
    }

    /// The partitions of a new topic whose replicas the client has chosen, in the order of their
    /// numbers.
    fn assigned_partitions(&self, topic: &CreatableTopic) -> Result<Vec<NewPartition>, ApiError> {
        if topic.replication_factor != -1 {
            let text = "The list of replicas gives the replication factor, so the request must have -1 for it.";
            return Err(ApiError::new(ErrorCode::InvalidRequest, text));
        }
        if topic.num_partitions != -1 {
            let text = "The list of replicas gives the number of partitions, so the request must have -1 for it.";
            return Err(ApiError::new(ErrorCode::InvalidRequest, text));
        }

        let mut partitions: BTreeMap<PartitionId, NewPartition> = BTreeMap::new();
        let mut factor = None;
        for assignment in &topic.assignments {
            let index = assignment.partition_index;
            if partitions.contains_key(&index) {
                let text =
                    format!("Found multiple manual partition assignments for partition {index}");
                return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, text));
            }
            // A restored partition returns to the brokers that have its records, even if they take
            // no new replicas.
            let partition = if asks_for_restore(topic) {
                self.check_assignment(&assignment.broker_ids, factor)?;
                self.with_leader(index, &assignment.broker_ids)?
            } else {
                self.assigned(index, &assignment.broker_ids, factor)?
            };
            partitions.insert(index, partition);
            factor = Some(assignment.broker_ids.len());
        }

        if !(0..).zip(partitions.keys()).all(|(expected, &index)| expected == index) {
            let text = "partitions should be a consecutive 0-based integer sequence";
            return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, text));
        }
        Ok(partitions.into_values().collect())
    }

    /// A new partition with the `replicas` that the client chose. `factor` is the number of
    /// replicas of the topic's other partitions, which this one must have too; `None` for the first
    /// partition.
    pub(crate) fn assigned(
        &self,
        index: PartitionId,
        replicas: &[NodeId],
        factor: Option<usize>,
    ) -> Result<NewPartition, ApiError> {
        self.check_assignment(replicas, factor)?;
        // A broker takes no new replica if all its log directories are cordoned (KIP-1066).
        let cordoned = replicas
            .iter()
            .copied()
            .filter(|&id| self.broker(id).is_some_and(|broker| broker.is_cordoned()));
        if let Some(broker) = cordoned.min() {
            let text = format!(
                "Broker {broker} takes no new replica: its log directories are all \
                 cordoned. Choose another broker, or change its cordoned.log.dirs."
            );
            return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, text));
        }

        self.with_leader(index, replicas)
    }

    /// A new partition with these `replicas`. Fails unless one of them can lead.
    fn with_leader(
        &self,
        index: PartitionId,
        replicas: &[NodeId],
    ) -> Result<NewPartition, ApiError> {
        // The in-sync set is made of the replicas whose brokers are active.
        let partition = self.with_isr(replicas.to_vec());
        if partition.isr.is_empty() {
            let text = format!(
                "Partition {index} would have no leader: each of its brokers is fenced or stopping."
            );
            return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, text));
        }
        Ok(partition)
    }

    /// Checks that the brokers exist, without duplicates, and that there are as many as for the other partitions.
    pub(crate) fn check_assignment(
        &self,
        replicas: &[NodeId],
        factor: Option<usize>,
    ) -> Result<(), ApiError> {
        let invalid = |text: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, text));
        if replicas.is_empty() {
            return invalid("Each partition needs at least one replica.".to_owned());
        }

        // Sorted, so that duplicates are neighbours, and the reported error is the one that Kafka reports.
        let mut sorted = replicas.to_vec();
        sorted.sort_unstable();
        let mut previous = None;
        for broker in sorted {
            if self.broker(broker).is_none() {
                return invalid(format!(
                    "The manual partition assignment includes broker {broker}, but no such broker is registered."
                ));
            }
            if previous == Some(broker) {
                return invalid(format!(
                    "The manual partition assignment includes the broker {broker} more than once."
                ));
            }
            previous = Some(broker);
        }

        match factor {
            Some(factor) if factor != replicas.len() => invalid(format!(
                "The manual partition assignment includes a partition with {} replica(s), but this is not consistent \
                 with previous partitions, which have {factor} replica(s).",
                replicas.len()
            )),
            _ => Ok(()),
        }
    }

    /// The record that creates partition `index` of a topic, led by its best in-sync replica.
    pub(crate) fn partition_record(
        &self,
        topic_id: TopicId,
        index: PartitionId,
        new: &NewPartition,
        leader_rule: &LeaderRule<'_>,
    ) -> VersionedRecord {
        debug_assert!(
            new.isr.iter().all(|broker| new.replicas.contains(broker)),
            "the in-sync set {:?} is not a subset of the replicas {:?}",
            new.isr,
            new.replicas
        );

        let version = self.image().features.metadata_version();
        // The directory of a new replica is known only if its broker has just one. The others get a
        // placeholder, until the broker reports its choice (KIP-858).
        let directories = if version.is_directory_assignment_supported() {
            new.replicas.iter().map(|&broker| self.default_directory(broker)).collect()
        } else {
            Vec::new()
        };
        let record = PartitionRecord {
            partition_id: index,
            topic_id,
            replicas: new.replicas.clone(),
            isr: new.isr.clone(),
            // The preferred leader, unless its broker is down.
            leader: leader_rule.preferred(&new.isr).unwrap_or(NO_LEADER),
            // 0, unless `vltava undo` restores the partition with records of earlier epochs.
            leader_epoch: new.leader_epoch,
            partition_epoch: 0,
            directories,
            ..Default::default()
        };
        (MetadataRecord::Partition(record), version.partition_record_version())
    }
}

fn created_result(
    topic: &CreatableTopic,
    topic_id: TopicId,
    configs: Vec<CreatableTopicConfigs>,
    partitions: &[NewPartition],
) -> CreatableTopicResult {
    let factor = partitions.first().map_or(0, |partition| partition.replicas.len());
    CreatableTopicResult {
        name: topic.name.clone(),
        topic_id,
        num_partitions: i32::try_from(partitions.len()).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(factor).unwrap_or(i16::MAX),
        error_message: None,
        configs: Some(configs),
        ..Default::default()
    }
}

/// Caches the settings listed in the response, for all topics of a request that have no overrides.
#[derive(Default)]
struct DefaultConfigsCache {
    plain: Option<Vec<CreatableTopicConfigs>>,
}

impl DefaultConfigsCache {
    /// The settings of a topic with these `overrides`. Without any, `compute` is called only once.
    fn get_or_compute(
        &mut self,
        overrides: &BTreeMap<String, String>,
        compute: impl FnOnce() -> Vec<CreatableTopicConfigs>,
    ) -> Vec<CreatableTopicConfigs> {
        if overrides.is_empty() {
            self.plain.get_or_insert_with(compute).clone()
        } else {
            compute()
        }
    }
}

/// Kafka's error for too many partitions.
fn too_many_partitions() -> ApiError {
    ApiError::new(ErrorCode::PolicyViolation, "Excessively large number of partitions per request.")
}

/// The error for a partition with `factor` replicas that no broker could lead.
pub(crate) fn all_fenced(factor: i16) -> ApiError {
    let text = format!(
        "Unable to replicate the partition {factor} time(s): All brokers are currently fenced or in controlled \
         shutdown."
    );
    ApiError::new(ErrorCode::InvalidReplicationFactor, text)
}

/// The topic names that appear more than once in the request.
fn duplicates(request: &CreateTopicsRequest) -> BTreeSet<&str> {
    let mut seen = BTreeSet::new();
    request
        .topics
        .iter()
        .map(|topic| topic.name.as_str())
        .filter(|name| !seen.insert(*name))
        .collect()
}

/// The settings that the request gives the topic. Fails if one of them has no value.
pub(crate) fn overrides(topic: &CreatableTopic) -> Result<BTreeMap<String, String>, ApiError> {
    let null_names: Vec<&str> = topic
        .configs
        .iter()
        .filter(|config| config.value.is_none())
        .map(|config| config.name.as_str())
        .collect();
    if !null_names.is_empty() {
        let text = format!("Null value not supported for topic configs: {}", null_names.join(","));
        return Err(ApiError::new(ErrorCode::InvalidConfig, text));
    }

    Ok(topic
        .configs
        .iter()
        .filter_map(|config| Some((config.name.clone(), config.value.clone()?)))
        .collect_map())
}

fn refused_result(name: &str, error: &ApiError) -> CreatableTopicResult {
    let (error_code, error_message) = code_and_message(&Err(error.clone()));
    CreatableTopicResult { name: name.to_owned(), error_code, error_message, ..Default::default() }
}
