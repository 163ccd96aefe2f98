//! Brings a backup back: makes its topics, writes their records in order, then commits the groups' offsets.
//!
//! A record may get another offset than it had: a topic begins at 0 again, and gaps that transactions, compaction or
//! retention had left are closed. [`Moved`] knows the new offset for each old one, which the groups need.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::leaders::{find_leader, lost};
use super::manifest::{Acl, Manifest, Partition, Position, Quota, Topic};
use super::place::Place;
use super::schemas;
use crate::cli::clients::consumer::Chunk;
use crate::cli::options::Exception;
use crate::cli::tool::{IncludeList, terse};
use crate::client::{ClientError, Cluster};
use crate::error::ErrorCode;
use crate::types::{Offset, TopicPartition, by_topic};
use crate::wire::messages::alter_client_quotas::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use crate::wire::messages::create_acls::{AclCreation, CreateAclsRequest};
use crate::wire::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use crate::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use crate::wire::messages::init_producer_id::InitProducerIdRequest;
use crate::wire::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use crate::wire::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use crate::wire::records::{BatchBuilder, checksum};

/// The uncompressed size from which on a batch is finished, in bytes.
const BATCH_BYTES: usize = 512 << 10;
/// The last versions that name topics.
const NAMED_PRODUCE_MAX: i16 = 12;
const NAMED_COMMIT_MAX: i16 = 9;
const TIMEOUT_MS: i32 = 30_000;
/// The most records of the metadata log, and the most ACLs and quotas, that one request makes. Kafka's limit is 10,000.
const RECORDS_MAX: usize = 5_000;
const RIGHTS_MAX: usize = 1_000;
/// Settings that topics of Kafka 3 may have. Kafka 4 does without them, and refuses a topic that names one.
const REMOVED: [&str; 3] = [
    "message.downconversion.enable",
    "message.format.version",
    "message.timestamp.difference.max.ms",
];
/// Settings by which a topic refuses records that it once took: these may be older than the setting, or their schemas
/// may not be back yet. A topic gets them after its records.
const GUARDS: [&str; 5] = [
    "confluent.key.schema.validation",
    "confluent.value.schema.validation",
    "message.timestamp.before.max.ms",
    "redpanda.key.schema.id.validation",
    "redpanda.value.schema.id.validation",
];
/// The numbers of topics and of the operation SET in IncrementalAlterConfigs.
const TOPIC: i8 = 2;
const SET: i8 = 0;
/// The quota in place of an infinite one. Without a quota of its own, the client would get the default one.
const UNLIMITED: f64 = 1e9;
/// The least `segment.bytes` of Kafka 4. Topics of Kafka 3 may have less.
const SEGMENT_BYTES_MIN: i64 = 1 << 20;

/// The parts of a backup to bring back.
pub(super) struct Wanted {
    pub(super) topics: IncludeList,
    /// Whether ACLs and quotas come back too.
    pub(super) is_whole: bool,
    /// The replicas of every topic, if not as many as before.
    pub(super) replication_factor: Option<i16>,
}

/// Brings the topics of `manifest` back that are wanted. `tell` receives a line for each.
pub(super) async fn restore(
    cluster: &mut Cluster,
    place: &Place,
    manifest: &Manifest,
    wanted: &Wanted,
    mut tell: impl FnMut(String),
) -> Result<(), Exception> {
    let mut topics = Vec::new();
    for topic in &manifest.topics {
        if wanted.topics.includes(&topic.name)? {
            topics.push(topic);
        }
    }
    create_missing(cluster, &topics, wanted.replication_factor).await?;
    // Before the records, which not everybody may read.
    let protected = if wanted.is_whole { create_acls(cluster, manifest).await } else { Ok(()) };
    let (mut moved, mut unguarded) = (BTreeMap::new(), 0);
    for topic in topics {
        let mut records = 0;
        for (partition, saved) in (0..).zip(&topic.partitions) {
            let at = TopicPartition::new(topic.name.clone(), partition);
            let written = write(cluster, place, &at, saved, batch_bytes(topic)).await;
            let written = written.map_err(unfinished)?;
            records += written.next;
            moved.insert(at, written);
        }
        tell(format!("{}: {} partitions, {records} records", topic.name, topic.partitions.len()));
        let guards = guards(topic);
        if let Err(error) = set_guards(cluster, &topic.name, &guards).await {
            let pairs: Vec<_> =
                guards.iter().map(|(name, value)| format!("{name}={value}")).collect();
            tell(format!("{}: {} cannot be set: {error}", topic.name, pairs.join(",")));
            unguarded += 1;
        }
    }
    let mut refused = 0;
    for (group, positions) in &manifest.groups {
        match commit(cluster, group, positions, &moved).await {
            Ok(true) => tell(format!("{group}: committed offsets")),
            Ok(false) => {}
            // It may have members already. The other groups need theirs.
            Err(error) => {
                tell(format!("{group}: its offsets cannot be committed: {error}"));
                refused += 1;
            }
        }
    }
    protected?;
    if wanted.is_whole {
        set_quotas(cluster, manifest).await?;
    }
    let lacks =
        [(refused, "groups have no committed offsets"), (unguarded, "topics lack settings")];
    let lacks = lacks.iter().filter(|(count, _)| *count > 0);
    let lacks: Vec<_> = lacks.map(|(count, words)| format!("{count} {words}")).collect();
    match lacks.is_empty() {
        true => Ok(()),
        false => Err(terse(format!("{}; all else is back", lacks.join(", ")))),
    }
}

/// The settings of a topic that are among the [`GUARDS`].
fn guards(topic: &Topic) -> Vec<(&str, &str)> {
    let all = topic.configs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    all.filter(|(name, _)| GUARDS.contains(name)).collect()
}

async fn set_guards(
    cluster: &mut Cluster,
    topic: &str,
    guards: &[(&str, &str)],
) -> Result<(), ClientError> {
    if guards.is_empty() {
        return Ok(());
    }
    let config = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).to_owned(),
        config_operation: SET,
        value: Some((*value).to_owned()),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: topic.to_owned(),
        configs: guards.iter().map(config).collect(),
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    for response in cluster.ask(&request).await?.responses {
        ClientError::check(response.error_code, response.error_message)?;
    }
    Ok(())
}

/// As [`create`], but an empty topic of the schemas is used as it is.
async fn create_missing(
    cluster: &mut Cluster,
    topics: &[&Topic],
    replication_factor: Option<i16>,
) -> Result<(), Exception> {
    let mut missing = topics.to_vec();
    if let Some(at) = topics.iter().position(|topic| schemas::is_theirs(topic))
        && schemas::is_empty(cluster).await?
    {
        // A topic that a client has made by asking for it would lose the schemas by their age.
        set_guards(cluster, schemas::TOPIC, &[schemas::POLICY]).await?;
        missing.remove(at);
    }
    create(cluster, &missing, replication_factor).await
}

/// Makes all topics without their [`GUARDS`], or none if one of them exists.
pub(super) async fn create(
    cluster: &mut Cluster,
    topics: &[&Topic],
    replication_factor: Option<i16>,
) -> Result<(), Exception> {
    // The first round finds what would fail, before anything is made.
    for validate_only in [true, false] {
        for topics in requests(topics) {
            let topics = topics.into_iter().map(|topic| {
                let mut made = creatable(topic, replication_factor);
                made.configs
                    .retain(|config| validate_only || !GUARDS.contains(&config.name.as_str()));
                made
            });
            let request = CreateTopicsRequest {
                topics: topics.collect(),
                timeout_ms: TIMEOUT_MS,
                validate_only,
                ..Default::default()
            };
            for topic in cluster.ask(&request).await?.topics {
                let made = ClientError::check(topic.error_code, topic.error_message);
                let made =
                    made.map_err(|error| terse(format!("{} cannot be made: {error}", topic.name)));
                if validate_only { made? } else { made.map_err(unfinished)? }
            }
        }
    }
    Ok(())
}

/// The topics of each request: a controller refuses one that makes too many records.
fn requests<'a>(topics: &[&'a Topic]) -> Vec<Vec<&'a Topic>> {
    let mut requests: Vec<Vec<&Topic>> = Vec::new();
    let mut records = 0;
    for topic in topics.iter().copied() {
        let own = 1 + topic.configs.len() + topic.partitions.len();
        records += own;
        match requests.last_mut().filter(|_| records <= RECORDS_MAX) {
            Some(last) => last.push(topic),
            None => {
                requests.push(vec![topic]);
                records = own;
            }
        }
    }
    requests
}

fn creatable(topic: &Topic, replication_factor: Option<i16>) -> CreatableTopic {
    let factor = replication_factor.unwrap_or(topic.replication_factor);
    let config = |(name, value): (&String, &String)| {
        let number = value.parse::<i64>().ok();
        let value = match name.as_str() {
            // Nobody could write to a topic that has fewer replicas.
            "min.insync.replicas" if number > Some(i64::from(factor)) => factor.to_string(),
            "segment.bytes" if number.is_some_and(|bytes| bytes < SEGMENT_BYTES_MIN) => {
                SEGMENT_BYTES_MIN.to_string()
            }
            _ => value.clone(),
        };
        CreatableTopicConfig { name: name.clone(), value: Some(value), ..Default::default() }
    };
    let is_there = |(name, _): &(&String, &String)| !REMOVED.contains(&name.as_str());
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        replication_factor: factor,
        configs: topic.configs.iter().filter(is_there).map(config).collect(),
        ..Default::default()
    }
}

/// The error of a restore that ends before all records are back.
fn unfinished(thrown: Exception) -> Exception {
    let message = format!(
        "{}\nThe topics of the backup are not complete. Delete those that were made before you restore it again.",
        thrown.message
    );
    Exception { message, ..thrown }
}

/// The largest batches that a topic surely takes.
fn batch_bytes(topic: &Topic) -> usize {
    let limit = topic.configs.get("max.message.bytes").and_then(|limit| limit.parse().ok());
    limit.map_or(BATCH_BYTES, |limit: usize| BATCH_BYTES.min(limit / 2))
}

async fn write(
    cluster: &mut Cluster,
    place: &Place,
    at: &TopicPartition,
    saved: &Partition,
    batch_bytes: usize,
) -> Result<Moved, Exception> {
    let mut moved = Moved::default();
    // A batch that is sent twice is written once.
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let producer = cluster.retry(async |cluster| {
        let answer = cluster.ask(&request).await?;
        ClientError::check(answer.error_code, None)?;
        Ok((answer.producer_id, answer.producer_epoch))
    });
    let producer = producer.await?;
    for file in &saved.files {
        let bytes = place.get(&file.name).await?;
        let bytes = bytes.ok_or_else(|| terse(format!("{} is missing", file.name)))?;
        if bytes.len() as u64 != file.bytes || checksum(&bytes) != file.crc {
            return Err(terse(format!("{} is damaged: its checksum is wrong", file.name)));
        }
        let chunk = Chunk::new(at.clone(), saved.start, bytes.into());
        for (first, batch) in batches(&chunk, producer, batch_bytes, &mut moved)? {
            let written = produce(cluster, at, &batch).await?;
            if written != first {
                return Err(terse(format!(
                    "{at}: a record was written at {written} instead of {first}; does somebody else write to the topic?"
                )));
            }
        }
    }
    Ok(moved)
}

/// The records of a file in new batches, with the offsets that these will get.
fn batches(
    chunk: &Chunk,
    (producer, epoch): (i64, i16),
    batch_bytes: usize,
    moved: &mut Moved,
) -> Result<Vec<(Offset, Bytes)>, ClientError> {
    let mut finished = Vec::new();
    let mut current: Option<(Offset, BatchBuilder)> = None;
    chunk.records(|header, record| {
        let is_full = |builder: &BatchBuilder| {
            builder.uncompressed_size() + record.size_in_bytes > batch_bytes
        };
        if current.as_ref().is_none_or(|(_, builder)| is_full(builder)) {
            // As with a producer that has written all before.
            let sequence = i32::try_from(moved.next % (1 << 31)).unwrap_or(0);
            let builder = BatchBuilder::new()
                .compression(header.codec().unwrap_or_default())
                .producer(producer, epoch, sequence);
            let full = current.replace((moved.next, builder));
            finished.extend(full.map(|(first, builder)| (first, builder.build())));
        }
        if let Some((_, builder)) = &mut current {
            builder.append_renumbered(record);
        }
        moved.add(record.offset);
        ControlFlow::Continue(())
    })?;
    finished.extend(current.map(|(first, builder)| (first, builder.build())));
    Ok(finished)
}

/// Writes a batch and returns its offset.
async fn produce(
    cluster: &mut Cluster,
    at: &TopicPartition,
    batch: &Bytes,
) -> Result<Offset, ClientError> {
    let data = PartitionProduceData {
        index: at.partition,
        records: Some(batch.clone()),
        ..Default::default()
    };
    let topic = TopicProduceData {
        name: at.topic.as_str().into(),
        partition_data: [data].into(),
        ..Default::default()
    };
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: TIMEOUT_MS,
        topic_data: [topic].into(),
        ..Default::default()
    };
    cluster
        .retry(async |cluster| {
            let written = produce_once(cluster, at, &request).await;
            if written.is_err() {
                cluster.forget_leader(at);
            }
            written.map_err(lost)
        })
        .await
}

async fn produce_once(
    cluster: &mut Cluster,
    at: &TopicPartition,
    request: &ProduceRequest,
) -> Result<Offset, ClientError> {
    let leader = find_leader(cluster, at).await?;
    let connection = cluster.node(leader).await?;
    let version = connection.version_up_to::<ProduceRequest>(NAMED_PRODUCE_MAX)?;
    let answer = connection.send(request, version).await?;
    let written = answer.responses.into_iter().flat_map(|topic| topic.partition_responses).next();
    let written =
        written.ok_or_else(|| ClientError::Protocol("no answer for the partition".to_owned()))?;
    ClientError::check(written.error_code, written.error_message)?;
    Ok(written.base_offset)
}

/// The new offsets of records, in runs: each begins where the distance between old and new offsets changes.
#[derive(Debug, Default)]
struct Moved {
    /// The first old and new offset of each run.
    runs: Vec<(Offset, Offset)>,
    /// The offset of the next record.
    next: Offset,
}

impl Moved {
    /// Notes that the record at `old` becomes the next one.
    fn add(&mut self, old: Offset) {
        if self.runs.last().is_none_or(|run| old - run.0 != self.next - run.1) {
            self.runs.push((old, self.next));
        }
        self.next += 1;
    }

    /// The new offset of the first record at `old` or behind.
    fn find(&self, old: Offset) -> Offset {
        let after = self.runs.partition_point(|run| run.0 <= old);
        let end = self.runs.get(after).map_or(self.next, |run| run.1);
        match after.checked_sub(1).and_then(|at| self.runs.get(at)) {
            Some(run) => (run.1 + old - run.0).min(end),
            None => end,
        }
    }
}

/// Commits the offsets of a group for the partitions that are back. False if there are none.
async fn commit(
    cluster: &mut Cluster,
    group: &str,
    positions: &[Position],
    moved: &BTreeMap<TopicPartition, Moved>,
) -> Result<bool, ClientError> {
    let mut partitions = Vec::new();
    for position in positions {
        let at = TopicPartition::new(position.topic.clone(), position.partition);
        if let Some(moved) = moved.get(&at) {
            let partition = OffsetCommitRequestPartition {
                partition_index: position.partition,
                committed_offset: moved.find(position.offset),
                committed_metadata: Some(position.metadata.clone()),
                ..Default::default()
            };
            partitions.push((at, partition));
        }
    }
    if partitions.is_empty() {
        return Ok(false);
    }
    let topics = by_topic(partitions.iter().map(|(at, partition)| (at, partition.clone())));
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        topics: topics
            .into_iter()
            .map(|(name, partitions)| OffsetCommitRequestTopic {
                name: name.to_owned(),
                partitions,
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    };
    let committed = cluster.retry(async |cluster| {
        let connection = cluster.group_coordinator(group).await?;
        let version = connection.version_up_to::<OffsetCommitRequest>(NAMED_COMMIT_MAX)?;
        let answer = connection.send(&request, version).await?;
        let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
        let codes = partitions.map(|partition| partition.error_code);
        codes.into_iter().try_for_each(|code| ClientError::check(code, None))
    });
    committed.await.map(|()| true)
}

async fn create_acls(cluster: &mut Cluster, manifest: &Manifest) -> Result<(), Exception> {
    let creation = |acl: &Acl| AclCreation {
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.clone(),
        resource_pattern_type: acl.pattern_type,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation,
        permission_type: acl.permission,
        ..Default::default()
    };
    for some in manifest.acls.chunks(RIGHTS_MAX) {
        let creations = some.iter().map(creation).collect();
        let request = CreateAclsRequest { creations, ..Default::default() };
        for result in cluster.ask(&request).await?.results {
            if result.error_code == ErrorCode::SecurityDisabled.code() {
                return Err(terse("the backup has ACLs, and the cluster has no authorizer"));
            }
            ClientError::check(result.error_code, result.error_message)?;
        }
    }
    Ok(())
}

async fn set_quotas(cluster: &mut Cluster, manifest: &Manifest) -> Result<(), Exception> {
    let entry = |quota: &Quota| EntryData {
        entity: quota
            .entity
            .iter()
            .map(|(kind, name)| EntityData {
                entity_type: kind.clone(),
                entity_name: name.clone(),
                ..Default::default()
            })
            .collect(),
        ops: quota
            .values
            .iter()
            .map(|(key, value)| OpData {
                key: key.clone(),
                value: value.unwrap_or(UNLIMITED),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    };
    for some in manifest.quotas.chunks(RIGHTS_MAX) {
        let entries = some.iter().map(entry).collect();
        let request = AlterClientQuotasRequest { entries, ..Default::default() };
        for entry in cluster.ask(&request).await?.entries {
            ClientError::check(entry.error_code, entry.error_message)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(partitions: usize) -> Topic {
        Topic {
            replication_factor: 3,
            configs: [("min.insync.replicas".to_owned(), "2".to_owned())].into(),
            partitions: vec![Partition::default(); partitions],
            ..Topic::default()
        }
    }

    #[test]
    fn many_topics_take_several_requests() {
        let all = [topic(2_000), topic(2_000), topic(2_000), topic(9_000), topic(1)];
        let requests = requests(&all.iter().collect::<Vec<_>>());
        assert_eq!(requests.iter().map(Vec::len).collect::<Vec<_>>(), [2, 1, 1, 1]);
        assert!(super::requests(&[]).is_empty());
    }

    #[test]
    fn a_topic_with_fewer_replicas_can_be_written_to() {
        let least = |factor| creatable(&topic(1), factor).configs.remove(0).value;
        assert_eq!(least(None).as_deref(), Some("2"));
        assert_eq!(least(Some(2)).as_deref(), Some("2"));
        assert_eq!(least(Some(1)).as_deref(), Some("1"));
    }

    #[test]
    fn topics_of_kafka_3_can_be_made() {
        let mut old = topic(1);
        for (name, value) in [("message.format.version", "2.8-IV0"), ("segment.bytes", "100000")] {
            old.configs.insert(name.to_owned(), value.to_owned());
        }
        let configs = creatable(&old, None).configs;
        let told = |at: usize| (configs[at].name.as_str(), configs[at].value.as_deref());
        assert_eq!(configs.len(), 2);
        assert_eq!(told(0), ("min.insync.replicas", Some("2")));
        assert_eq!(told(1), ("segment.bytes", Some("1048576")));
    }

    #[test]
    fn settings_that_refuse_old_records_wait_for_them() {
        let mut guarded = topic(1);
        assert!(guards(&guarded).is_empty());
        let late = [
            ("confluent.value.schema.validation", "true"),
            ("message.timestamp.before.max.ms", "5"),
        ];
        guarded.configs.extend(late.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(guards(&guarded), late);
    }

    #[test]
    fn offsets_move_with_their_records() {
        let mut moved = Moved::default();
        assert_eq!(moved.find(7), 0, "an empty partition");
        for old in [5, 6, 7, 10, 11, 20] {
            moved.add(old);
        }
        let found: Vec<_> =
            [0, 5, 7, 8, 9, 10, 11, 12, 20, 21, 99].map(|old| moved.find(old)).into();
        assert_eq!(found, [0, 0, 2, 3, 3, 3, 4, 5, 5, 6, 6]);
    }

    #[test]
    fn batches_are_numbered_from_zero_on() {
        let mut builder = BatchBuilder::new().base_offset(40);
        for value in ["a", "b", "c"] {
            builder.append(1, None, Some(value.as_bytes()));
        }
        let chunk = Chunk::new(TopicPartition::new("t", 0), 41, builder.build());
        let mut moved = Moved::default();
        let batches = batches(&chunk, (3, 0), 1, &mut moved).expect("they are records");
        assert_eq!(batches.iter().map(|(first, _)| *first).collect::<Vec<_>>(), [0, 1]);
        assert_eq!((moved.next, moved.find(42)), (2, 1));
    }
}
