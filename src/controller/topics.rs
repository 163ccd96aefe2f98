//! Deletes topics, and adds partitions to them.
//!
//! One record deletes a topic with its partitions, its settings and its entries in the index. Brokers rename the
//! directories of its replicas when they apply the image.

use std::collections::{BTreeMap, BTreeSet};

use crate::create_topics::{NewPartition, PARTITIONS_PER_REQUEST_MAX, all_fenced};
use crate::machine::Machine;
use crate::requests::{Decision, code_and_message, standard_message, take_records};
use crate::tenants::TenantUsage;
use crate::topic_rules::check_partition_count;
use vltava_metadata::leader_racks::LEADER_RACKS;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{TopicId, Uuid};
use vltava_protocol::wire::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};
use vltava_protocol::wire::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse,
};
use vltava_protocol::wire::stored::metadata::{MetadataRecord, RemoveTopicRecord};
use vltava_quotas::Permits;
use vltava_raft::events::VersionedRecord;

/// The topics in a request to delete, without duplicates.
#[derive(Default)]
struct DeletionTargets {
    /// Topics that the request names once, by name.
    names: Vec<String>,
    /// Topics that the request names once, by id.
    ids: Vec<TopicId>,
    /// The error results for topics that the request names twice or ambiguously.
    results: Vec<DeletableTopicResult>,
}

impl Machine {
    /// Deletes the topics that the request names, by name or by id. Each topic has its own result.
    /// `permits` is the client's quota of created and deleted partitions.
    pub(crate) fn delete_topics(
        &self,
        request: &DeleteTopicsRequest,
        version: i16,
        permits: Permits<'_>,
    ) -> Decision<DeleteTopicsResponse> {
        if !self.settings.delete_topic_enable {
            return Decision::reply(deletion_disabled(request, version));
        }

        let DeletionTargets { names, ids, results: mut responses } = parse_targets(request);
        let mut to_delete: BTreeMap<TopicId, String> = BTreeMap::new();
        for id in ids {
            match self.topic_by_id(id) {
                Some(topic) => {
                    to_delete.insert(id, topic.name.to_string());
                }
                None => responses.push(deletion_result(None, id, ErrorCode::UnknownTopicId)),
            }
        }
        for name in names {
            let Some(id) = self.topic(&name).map(|topic| topic.id) else {
                responses.push(deletion_result(
                    Some(name),
                    Uuid::ZERO,
                    ErrorCode::UnknownTopicOrPartition,
                ));
                continue;
            };
            // The request names the topic by id as well. As for a name that appears twice, nothing is deleted.
            if to_delete.remove(&id).is_some() {
                let text = "The request has this topic twice, by name and by id.";
                responses.push(invalid(Some(name), id, text));
            } else {
                to_delete.insert(id, name);
            }
        }

        // Charge the mutation quota in topic id order. A topic is deleted or refused as a whole.
        let mut within_quota = Vec::with_capacity(to_delete.len());
        for (id, name) in to_delete {
            let partitions = self.topic_by_id(id).map_or(0, |topic| topic.partitions.len());
            match permits.charge(partitions) {
                Ok(()) => within_quota.push((id, name)),
                Err(error) => responses.push(DeletableTopicResult {
                    error_message: error.message,
                    ..deletion_result(Some(name), id, error.code)
                }),
            }
        }

        let mut records = Vec::with_capacity(within_quota.len());
        for (topic_id, name) in within_quota {
            let record = RemoveTopicRecord { topic_id, ..Default::default() };
            records.push((MetadataRecord::RemoveTopic(record), 0));
            responses.push(deletion_result(Some(name), topic_id, ErrorCode::None));
        }
        Decision::atomic(records, DeleteTopicsResponse { responses, ..Default::default() })
    }

    /// Adds partitions to topics; each topic has its own result.
    pub(crate) fn create_partitions(
        &mut self,
        request: &CreatePartitionsRequest,
        permits: Permits<'_>,
    ) -> Decision<CreatePartitionsResponse> {
        if self.count_added_partitions(request) > PARTITIONS_PER_REQUEST_MAX {
            let text = "The request adds too many partitions at once.";
            let error = Err(ApiError::new(ErrorCode::PolicyViolation, text));
            let results =
                request.topics.iter().map(|topic| growth_result(&topic.name, &error)).collect();
            return Decision::reply(CreatePartitionsResponse { results, ..Default::default() });
        }

        // A topic that is named twice gets one error, and no partitions.
        let mut seen = BTreeSet::new();
        let duplicates: BTreeSet<&str> = request
            .topics
            .iter()
            .map(|topic| topic.name.as_str())
            .filter(|name| !seen.insert(*name))
            .collect();
        let duplicate = ApiError::new(ErrorCode::InvalidRequest, "Duplicate topic name.");
        let mut results: Vec<CreatePartitionsTopicResult> =
            duplicates.iter().map(|name| growth_result(name, &Err(duplicate.clone()))).collect();

        let mut records = Vec::new();
        let mut tenant_usage = TenantUsage::default();
        for topic in request.topics.iter().filter(|topic| !duplicates.contains(topic.name.as_str()))
        {
            // Check that no mirror, table or rule forbids more partitions, build their records, and
            // count them against the limits of the topic's tenants.
            let decided = self
                .check_growth(topic)
                .and_then(|()| self.grow(topic))
                .and_then(|new| tenant_usage.admit(self.image(), &topic.name, new, permits));
            let result = take_records(decided, &mut records);
            results.push(growth_result(&topic.name, &result));
        }

        if request.validate_only {
            records.clear();
        }
        Decision::atomic(records, CreatePartitionsResponse { results, ..Default::default() })
    }

    /// Checks that no mirror, table or rule forbids a client to add partitions to the topic.
    fn check_growth(&self, topic: &CreatePartitionsTopic) -> Result<(), ApiError> {
        crate::additions::check_growth(self.image(), &topic.name)?;
        check_partition_count(self.image(), &self.config, &topic.name, topic.count)
    }

    /// An upper bound of the partitions that the request adds: some topics may be refused for other
    /// reasons.
    fn count_added_partitions(&self, request: &CreatePartitionsRequest) -> usize {
        request
            .topics
            .iter()
            .map(|topic| {
                let wanted = usize::try_from(topic.count).unwrap_or(0);
                let existing = self.topic(&topic.name);
                existing.map_or(0, |existing| wanted.saturating_sub(existing.partitions.len()))
            })
            .fold(0, usize::saturating_add)
    }

    /// The records of one topic's new partitions. They get as many replicas as its first partition,
    /// which has more only for the time of a reassignment.
    pub(super) fn grow(
        &mut self,
        topic: &CreatePartitionsTopic,
    ) -> Result<Vec<VersionedRecord>, ApiError> {
        let existing = self.topic(&topic.name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let topic_id = existing.id;
        let factor = existing.partition(0).map_or(1, |first| first.target_replication_factor());
        let listed = existing.partition(0).map_or(1, |first| first.replicas.len());
        // Partition numbers have no gaps, so the partition count is the first new number.
        let first = i32::try_from(existing.partitions.len()).unwrap_or(i32::MAX);
        debug_assert!(
            existing.partition(first).is_none(),
            "the partition numbers of {} have a gap",
            topic.name
        );

        let additional = additional(topic, first)?;
        let partitions = match &topic.assignments {
            Some(assignments) => {
                // A program that is written for Kafka names as many replicas as the metadata lists.
                let names_listed = assignments.iter().all(|it| it.broker_ids.len() == listed);
                let factor = if names_listed { listed } else { factor };

                let mut partitions = Vec::new();
                for (index, assignment) in (first..).zip(assignments) {
                    partitions.push(self.assigned(index, &assignment.broker_ids, Some(factor))?);
                }
                partitions
            }
            None => self.grown_partitions(&topic.name, additional, factor)?,
        };

        let leader_rule = self.leader_rule(&topic.name);
        Ok((first..)
            .zip(&partitions)
            .map(|(index, partition)| {
                self.partition_record(topic_id, index, partition, &leader_rule)
            })
            .collect())
    }

    fn grown_partitions(
        &mut self,
        topic: &str,
        additional: usize,
        factor: usize,
    ) -> Result<Vec<NewPartition>, ApiError> {
        let factor = i16::try_from(factor).unwrap_or(i16::MAX);
        let leader_racks = self.topic_setting(topic, LEADER_RACKS);
        let partitions = self.placed_partitions(additional, factor, leader_racks.as_deref())?;
        if partitions.iter().any(NewPartition::is_offline) {
            return Err(all_fenced(factor));
        }
        Ok(partitions)
    }
}

/// The number of partitions that `topic` asks for beyond the `existing` ones.
fn additional(topic: &CreatePartitionsTopic, existing: i32) -> Result<usize, ApiError> {
    let invalid = |text: String| Err(ApiError::new(ErrorCode::InvalidPartitions, text));
    if topic.count == existing {
        return invalid(format!("Topic already has {existing} partition(s)."));
    }
    if topic.count < existing {
        return invalid(format!(
            "The topic {} currently has {existing} partition(s); {} would not be an increase.",
            topic.name, topic.count
        ));
    }

    let additional = usize::try_from(topic.count - existing).unwrap_or(0);
    match &topic.assignments {
        Some(assignments) if assignments.len() != additional => {
            let text = format!(
                "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
                assignments.len()
            );
            Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, text))
        }
        _ => Ok(additional),
    }
}

fn growth_result(name: &str, result: &Result<(), ApiError>) -> CreatePartitionsTopicResult {
    let (error_code, error_message) = code_and_message(result);
    CreatePartitionsTopicResult {
        name: name.to_owned(),
        error_code,
        error_message,
        ..Default::default()
    }
}

/// Sorts the topics of a request into those named by name and by id. Topics that appear twice, or
/// are not clearly named, get an error result instead.
fn parse_targets(request: &DeleteTopicsRequest) -> DeletionTargets {
    let mut targets = DeletionTargets::default();
    // Counted, so that a name that appears twice gets one error.
    let mut names: BTreeMap<&str, usize> = BTreeMap::new();
    let mut ids: BTreeMap<TopicId, usize> = BTreeMap::new();
    for name in &request.topic_names {
        *names.entry(name).or_default() += 1;
    }
    for topic in &request.topics {
        match (&topic.name, topic.topic_id) {
            (None, Uuid::ZERO) => {
                targets.results.push(invalid(
                    None,
                    Uuid::ZERO,
                    "Neither topic name nor id were specified.",
                ));
            }
            (None, id) => *ids.entry(id).or_default() += 1,
            (Some(name), Uuid::ZERO) => *names.entry(name).or_default() += 1,
            (Some(name), id) => {
                let text = "Give a topic's name or its id, not both.";
                targets.results.push(invalid(Some(name.clone()), id, text));
            }
        }
    }

    for (name, count) in names {
        match count {
            1 => targets.names.push(name.to_owned()),
            _ => targets.results.push(invalid(
                Some(name.to_owned()),
                Uuid::ZERO,
                "Duplicate topic name.",
            )),
        }
    }
    for (id, count) in ids {
        match count {
            1 => targets.ids.push(id),
            _ => targets.results.push(invalid(None, id, "Duplicate topic id.")),
        }
    }
    targets
}

/// The response to `request` under `delete.topic.enable=false`.
pub fn deletion_disabled(request: &DeleteTopicsRequest, version: i16) -> DeleteTopicsResponse {
    // Clients before version 3 do not know TOPIC_DELETION_DISABLED.
    let code =
        if version < 3 { ErrorCode::InvalidRequest } else { ErrorCode::TopicDeletionDisabled };
    let by_name = request
        .topic_names
        .iter()
        .map(|name| deletion_result(Some(name.clone()), Uuid::ZERO, code));
    let by_either = request
        .topics
        .iter()
        .map(|topic| deletion_result(topic.name.clone(), topic.topic_id, code));
    DeleteTopicsResponse { responses: by_name.chain(by_either).collect(), ..Default::default() }
}

fn deletion_result(
    name: Option<String>,
    topic_id: TopicId,
    code: ErrorCode,
) -> DeletableTopicResult {
    DeletableTopicResult {
        name,
        topic_id,
        error_code: code.code(),
        error_message: standard_message(code),
        ..Default::default()
    }
}

fn invalid(name: Option<String>, topic_id: TopicId, text: &str) -> DeletableTopicResult {
    let error_message = Some(text.to_owned());
    DeletableTopicResult {
        error_message,
        ..deletion_result(name, topic_id, ErrorCode::InvalidRequest)
    }
}
