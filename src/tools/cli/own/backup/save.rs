//! Makes a backup: reads committed offsets, then committed records up to where they ended at that time, then settings.
//!
//! A backup takes up the files of the one before, and adds what came since. Not so for compacted topics: an old file
//! may have a value whose deletion was compacted away in the meantime, and would bring it back.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use super::leaders::{find_leader, is_led, lost, no_leader};
use super::manifest::{Acl, FORMAT, File, Manifest, Partition, Position, Quota, Topic};
use super::place::Place;
use super::progress::Progress;
use crate::cli::clients::consumer::Chunk;
use crate::cli::kafka::acls::describe_all;
use crate::cli::kafka::groups::every_group;
use crate::cli::options::Exception;
use crate::cli::tool::{IncludeList, exception_class, terse};
use crate::client::offsets::{EARLIEST, LATEST, committed, is_remote, list_offsets};
use crate::client::{ClientError, Cluster};
use crate::error::ErrorCode;
use crate::types::{LeaderEpoch, Millis, OFFSETS_TOPIC, Offset, TopicPartition, is_internal_topic};
use crate::wire::messages::describe_client_quotas::DescribeClientQuotasRequest;
use crate::wire::messages::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use crate::wire::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use crate::wire::messages::metadata::MetadataResponseTopic;
use crate::wire::records::{BatchBuilder, checksum};

/// A file is finished when it has this size, in bytes.
const FILE_BYTES: usize = 16 << 20;
/// Its records are about topic ids that no other cluster has.
const REMOTE_LOG_TOPIC: &str = "__remote_log_metadata";
/// The size of a fetch, in bytes.
const FETCH_BYTES: i32 = 8 << 20;
/// The last version of Fetch that names topics.
const NAMED_FETCH_MAX: i16 = 12;
const READ_COMMITTED: i8 = 1;
/// The number of topics in DescribeConfigs, and of a value that was set for a topic.
const TOPIC: i8 = 2;
const SET_FOR_TOPIC: i8 = 1;

/// Makes backup `name` of the topics in `topics`. `tell` receives a line for each topic. Returns the number of topics
/// that cannot be read, too: the backup has the records that the one before has of them.
pub(super) async fn save(
    cluster: &mut Cluster,
    place: &Place,
    backup: (&str, Millis),
    topics: &IncludeList,
    tell: impl FnMut(String),
) -> Result<(Manifest, usize), Exception> {
    let last = place.backups().await?.pop();
    let previous = match &last {
        Some(name) => place.find(name).await?.unwrap_or_default(),
        None => Manifest::default(),
    };
    let mut progress = Progress::read(place, last).await;
    let saved = save_after((previous, &mut progress), cluster, place, backup, topics, tell).await;
    if saved.is_err() {
        progress.keep(place).await;
    }
    saved
}

async fn save_after(
    (previous, progress): (Manifest, &mut Progress),
    cluster: &mut Cluster,
    place: &Place,
    (name, now): (&str, Millis),
    topics: &IncludeList,
    mut tell: impl FnMut(String),
) -> Result<(Manifest, usize), Exception> {
    // Offsets first: the records before them are there when these are read.
    let mut without = await_coordinators(cluster).await.err();
    let mut groups = groups(cluster, topics).await?;
    if without.is_none() {
        without = look_for_unlisted(cluster, &groups, &previous.groups).await.err();
    }
    let (mut saved, mut unread) = (Vec::new(), 0);
    if let Some(error) = without {
        unread += 1;
        tell(format!("{OFFSETS_TOPIC} cannot be read: {error}"));
        keep_unlisted(&mut groups, &previous.groups);
    }
    let answer = cluster.metadata(None, false).await?;
    let mut saver = Saver { cluster, place, name, previous, progress };
    for topic in answer.topics {
        let name = topic.name.clone().unwrap_or_default();
        if !is_internal_topic(&name) && name != REMOTE_LOG_TOPIC && topics.includes(&name)? {
            // Each wait for a leader takes a minute, and a lost broker may have led hundreds of topics.
            let is_hopeless = unread > 0 && !is_led(saver.cluster, &name).await?;
            let read = match is_hopeless {
                true => Err(no_leader().into()),
                false => saver.topic(name.clone(), &topic).await,
            };
            let topic = match read {
                Ok(topic) => topic,
                // Somebody has deleted it in the meantime.
                Err(_) if !saver.exists(&name).await? => continue,
                Err(thrown) if is_unreadable(&thrown) => {
                    unread += 1;
                    tell(format!("{name} cannot be read: {}", thrown.message));
                    match saver.previous.topic(&name, &topic.topic_id.to_string()) {
                        Some(old) => old.clone(),
                        None => continue,
                    }
                }
                Err(thrown) => return Err(thrown),
            };
            let files: Vec<_> = topic.partitions.iter().flat_map(|one| &one.files).collect();
            let bytes: u64 = files.iter().map(|file| file.bytes).sum();
            tell(format!("{}: {} partitions, {bytes} bytes", topic.name, topic.partitions.len()));
            saved.push(topic);
        }
    }
    let cluster = saver.cluster;
    let manifest = Manifest {
        format: FORMAT,
        taken_at_ms: now,
        cluster_id: answer.cluster_id,
        topics: saved,
        groups,
        acls: acls(cluster).await?,
        quotas: quotas(cluster).await?,
    };
    place.add(name, &manifest).await?;
    Ok((manifest, unread))
}

/// Whether an error concerns the records of one topic, such as a lost disk. It may last for weeks, in which the other
/// topics need backups.
fn is_unreadable(thrown: &Exception) -> bool {
    let codes =
        [ErrorCode::LeaderNotAvailable, ErrorCode::KafkaStorageError, ErrorCode::CorruptMessage];
    codes.into_iter().any(|code| thrown.class == exception_class(code))
}

/// The committed offsets of each group.
type Groups = BTreeMap<String, Vec<Position>>;

/// Waits until each group has a coordinator: a group without one is in no list.
async fn await_coordinators(cluster: &mut Cluster) -> Result<(), ClientError> {
    let led = cluster.retry(async |cluster| match is_led(cluster, OFFSETS_TOPIC).await? {
        true => Ok(()),
        false => Err(no_leader()),
    });
    led.await
}

/// Fails if groups of the backup before may only seem to be gone: a coordinator that cannot read its partition lists
/// none, though the partition has a leader.
async fn look_for_unlisted(
    cluster: &mut Cluster,
    groups: &Groups,
    before: &Groups,
) -> Result<(), ClientError> {
    for group in before.keys().filter(|group| !groups.contains_key(*group)) {
        match committed(cluster, group, None).await {
            Err(error) if error.is_retriable() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Adds the groups of the backup before that are not listed now.
fn keep_unlisted(groups: &mut Groups, before: &Groups) {
    for (group, positions) in before {
        groups.entry(group.clone()).or_insert_with(|| positions.clone());
    }
}

async fn groups(cluster: &mut Cluster, topics: &IncludeList) -> Result<Groups, Exception> {
    let mut groups = BTreeMap::new();
    for group in every_group(cluster).await? {
        // Share groups and streams groups keep more than offsets.
        if !["", "classic", "consumer"].contains(&&*group.group_type.to_ascii_lowercase()) {
            continue;
        }
        let mut positions = Vec::new();
        for (place, committed) in committed(cluster, &group.group_id, None).await? {
            if topics.includes(&place.topic)? {
                let (offset, metadata) = (committed.offset, committed.metadata);
                let TopicPartition { topic, partition } = place;
                positions.push(Position { topic, partition, offset, metadata });
            }
        }
        if !positions.is_empty() {
            groups.insert(group.group_id, positions);
        }
    }
    Ok(groups)
}

struct Saver<'a> {
    cluster: &'a mut Cluster,
    place: &'a Place,
    /// The backup's name.
    name: &'a str,
    previous: Manifest,
    progress: &'a mut Progress,
}

impl Saver<'_> {
    async fn topic(
        &mut self,
        name: String,
        topic: &MetadataResponseTopic,
    ) -> Result<Topic, Exception> {
        ClientError::check(topic.error_code, None)?;
        let replicas =
            topic.partitions.first().map_or(1, |partition| partition.replica_nodes.len());
        let mut saved = Topic {
            configs: configs(self.cluster, &name).await?,
            id: topic.topic_id.to_string(),
            replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
            name,
            partitions: Vec::new(),
        };
        let is_shared = !saved.is_compacted() && !topic.topic_id.is_zero();
        let known = match is_shared {
            true => self.previous.partitions(&saved.name, &saved.id).to_vec(),
            false => Vec::new(),
        };
        let mut known = known.into_iter();
        let mut partitions: Vec<_> =
            topic.partitions.iter().map(|partition| partition.partition_index).collect();
        partitions.sort_unstable();
        for partition in partitions {
            let at = TopicPartition::new(saved.name.clone(), partition);
            let folder = format!("{}/{partition}", saved.id);
            if !is_shared {
                self.progress.forget(&folder);
            }
            let known = known.next().unwrap_or_default().files;
            let files = self.progress.files(&folder).unwrap_or(known);
            saved.partitions.push(self.partition(&at, &folder, files, is_shared).await?);
        }
        Ok(saved)
    }

    async fn exists(&mut self, topic: &str) -> Result<bool, ClientError> {
        let answer = self.cluster.metadata(Some(&[topic.to_owned()]), false).await?;
        let gone = ErrorCode::UnknownTopicOrPartition.code();
        Ok(answer.topics.iter().all(|topic| topic.error_code != gone))
    }

    /// Adds the new records to `files`. `is_shared` says whether a later backup may take them up.
    async fn partition(
        &mut self,
        at: &TopicPartition,
        folder: &str,
        mut files: Vec<File>,
        is_shared: bool,
    ) -> Result<Partition, Exception> {
        let start = self.offset(at, EARLIEST).await?;
        let end = self.offset(at, LATEST).await?;
        files.retain(|file| file.until > start);
        // An unclean election has cut the log: nobody knows what else it has changed.
        if let Some(last) = files.last()
            && (last.until > end || !self.has_last_of(at, last).await?)
        {
            files.clear();
        }
        if self.place.lacks(&files).await? {
            files.clear();
        }
        let mut next = files.last().map_or(start, |last| last.until);
        let mut pending = Pending::default();
        let mut from = next;
        while next < end {
            match fetch(self.cluster, at, next).await {
                Ok(chunk) => {
                    let before = std::mem::replace(&mut next, pending.take(&chunk, end)?);
                    if next == before && self.offset(at, LATEST).await? < end {
                        return Err(has_lost(at));
                    }
                }
                Err(error) if is_out_of_range(&error) => {
                    next = next_after_gap(at, next, self.offset(at, EARLIEST).await?)?;
                }
                Err(error) => return Err(error.into()),
            }
            let bytes = &pending.bytes;
            if bytes.len() >= FILE_BYTES || next >= end && !bytes.is_empty() {
                let name = format!("records/{folder}/{from:020}.{}.log", self.name);
                self.place.put(&name, bytes).await?;
                let (bytes, crc) = (bytes.len() as u64, checksum(bytes));
                let Pending { last, epoch, .. } = std::mem::take(&mut pending);
                files.push(File { name, until: next.min(end), last, epoch, bytes, crc });
                if is_shared {
                    self.progress.add(self.place, folder, &files).await;
                }
                from = next;
            }
        }
        Ok(Partition { start, end, files })
    }

    /// Whether the partition still has the last record of `file`, from the same leader.
    async fn has_last_of(&mut self, at: &TopicPartition, file: &File) -> Result<bool, ClientError> {
        let chunk = match fetch(self.cluster, at, file.last).await {
            Err(error) if is_out_of_range(&error) => return Ok(false),
            fetched => fetched?,
        };
        let mut is_there = false;
        chunk.records(|header, record| {
            is_there = (record.offset, header.partition_leader_epoch) == (file.last, file.epoch);
            ControlFlow::Break(())
        })?;
        Ok(is_there)
    }

    /// The beginning or the committed end of a partition.
    async fn offset(&mut self, at: &TopicPartition, time: Millis) -> Result<Offset, ClientError> {
        let times = BTreeMap::from([(at.clone(), time)]);
        let found = self.cluster.retry(async |cluster| {
            find_leader(cluster, at).await?;
            let mut found = list_offsets(cluster, &times, READ_COMMITTED).await?;
            let offset = found.remove(at).unwrap_or_else(|| Err(no_leader()));
            if offset.is_err() {
                cluster.forget_leader(at);
            }
            offset
        });
        found.await
    }
}

/// The error for a partition whose log was cut by an unclean election.
fn has_lost(at: &TopicPartition) -> Exception {
    terse(format!("{at} has lost records during the backup: run it again"))
}

/// The offset to go on from if there is no record at `next`, and the partition begins at `first`.
fn next_after_gap(at: &TopicPartition, next: Offset, first: Offset) -> Result<Offset, Exception> {
    // Retention was faster, or the log ends before `next`.
    if first > next { Ok(first) } else { Err(has_lost(at)) }
}

fn is_out_of_range(error: &ClientError) -> bool {
    matches!(error, ClientError::Api(error) if error.code == ErrorCode::OffsetOutOfRange)
}

async fn fetch(
    cluster: &mut Cluster,
    at: &TopicPartition,
    from: Offset,
) -> Result<Chunk, ClientError> {
    cluster
        .retry(async |cluster| {
            let fetched = fetch_once(cluster, at, from).await;
            if fetched.is_err() {
                cluster.forget_leader(at);
            }
            fetched.map_err(lost)
        })
        .await
}

async fn fetch_once(
    cluster: &mut Cluster,
    at: &TopicPartition,
    from: Offset,
) -> Result<Chunk, ClientError> {
    let leader = find_leader(cluster, at).await?;
    let partition = FetchPartition {
        partition: at.partition,
        fetch_offset: from,
        partition_max_bytes: FETCH_BYTES,
        ..Default::default()
    };
    let topic =
        FetchTopic { topic: at.topic.clone(), partitions: vec![partition], ..Default::default() };
    let request = FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: FETCH_BYTES,
        isolation_level: READ_COMMITTED,
        topics: vec![topic],
        ..Default::default()
    };
    let connection = cluster.node(leader).await?;
    let version = connection.version_up_to::<FetchRequest>(NAMED_FETCH_MAX)?;
    let answer = connection.send(&request, version).await?;
    ClientError::check(answer.error_code, None)?;
    let found = answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let found: PartitionData =
        found.ok_or_else(|| ClientError::Protocol("a fetch without its partition".to_owned()))?;
    ClientError::check(found.error_code, None)?;
    let records = found.records.unwrap_or_default();
    // A log may end in offsets without records, which no batch leads over.
    let is_gap = records.is_empty() && answer.throttle_time_ms == 0;
    if is_gap && is_remote(&connection, at, from).await? {
        // Remote storage has not answered yet, or a quota holds the records back.
        return Err(ClientError::Api(ErrorCode::ReplicaNotAvailable.into()));
    }
    let from = if is_gap { from.max(found.last_stable_offset) } else { from };
    let chunk = Chunk::new(at.clone(), from, records);
    Ok(chunk.without(found.aborted_transactions))
}

/// The batches of the next file.
#[derive(Default)]
struct Pending {
    bytes: Vec<u8>,
    /// The offset of the last record, and the epoch of its leader.
    last: Offset,
    epoch: LeaderEpoch,
}

impl Pending {
    /// Adds the committed records of `chunk` before `end`, in batches like theirs but without producers: nobody needs
    /// their numbers again. Returns the offset to go on from.
    fn take(&mut self, chunk: &Chunk, end: Offset) -> Result<Offset, ClientError> {
        let mut current: Option<(Offset, BatchBuilder)> = None;
        let next = chunk.records(|header, record| {
            if record.offset >= end {
                return ControlFlow::Break(());
            }
            if current.as_ref().is_none_or(|(base, _)| *base != header.base_offset) {
                let codec = header.codec().unwrap_or_default();
                let builder = BatchBuilder::new().base_offset(record.offset).compression(codec);
                if let Some((_, finished)) = current.replace((header.base_offset, builder)) {
                    self.bytes.extend_from_slice(&finished.build());
                }
            }
            if let Some((_, builder)) = &mut current {
                builder.append_record(record);
            }
            (self.last, self.epoch) = (record.offset, header.partition_leader_epoch);
            ControlFlow::Continue(())
        })?;
        if let Some((_, last)) = current {
            self.bytes.extend_from_slice(&last.build());
        }
        Ok(next)
    }
}

async fn configs(
    cluster: &mut Cluster,
    topic: &str,
) -> Result<BTreeMap<String, String>, ClientError> {
    let resource = DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: topic.to_owned(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let mut configs = BTreeMap::new();
    for result in cluster.ask(&request).await?.results {
        ClientError::check(result.error_code, result.error_message)?;
        for config in result.configs {
            // A topic is compacted by the brokers' default, too.
            if (config.config_source == SET_FOR_TOPIC || config.name == "cleanup.policy")
                && let Some(value) = config.value
            {
                configs.insert(config.name, value);
            }
        }
    }
    Ok(configs)
}

async fn acls(cluster: &mut Cluster) -> Result<Vec<Acl>, ClientError> {
    let answer = cluster.ask(&describe_all()).await?;
    // A cluster without an authorizer has none.
    if answer.error_code == ErrorCode::SecurityDisabled.code() {
        return Ok(Vec::new());
    }
    ClientError::check(answer.error_code, answer.error_message)?;
    let mut acls = Vec::new();
    for resource in answer.resources {
        acls.extend(resource.acls.into_iter().map(|acl| Acl {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            pattern_type: resource.pattern_type,
            principal: acl.principal,
            host: acl.host,
            operation: acl.operation,
            permission: acl.permission_type,
        }));
    }
    Ok(acls)
}

async fn quotas(cluster: &mut Cluster) -> Result<Vec<Quota>, ClientError> {
    let answer = cluster.ask(&DescribeClientQuotasRequest::default()).await?;
    ClientError::check(answer.error_code, answer.error_message)?;
    let entries = answer.entries.unwrap_or_default().into_iter();
    Ok(entries
        .map(|entry| Quota {
            entity: entry
                .entity
                .into_iter()
                .map(|one| (one.entity_type, one.entity_name))
                .collect(),
            values: entry.values.into_iter().map(|value| (value.key, Some(value.value))).collect(),
        })
        .collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::client::{Settings, testing};
    use crate::wire::api_key::ApiKey;
    use crate::wire::messages::fetch::AbortedTransaction;
    use crate::wire::messages::find_coordinator::{
        FindCoordinatorRequest, FindCoordinatorResponse,
    };
    use crate::wire::messages::metadata::{
        MetadataRequest, MetadataResponse, MetadataResponsePartition,
    };
    use crate::wire::records::split;

    #[tokio::test]
    async fn groups_without_a_coordinator_stay_in_the_backup() {
        let mut leaders = vec![1, -1];
        let versions = [(ApiKey::Metadata, 9)];
        let address = testing::serve(&versions, move |asked| {
            let leader_id = leaders.pop().unwrap_or(1);
            let partition = MetadataResponsePartition { leader_id, ..Default::default() };
            let topic = MetadataResponseTopic {
                name: Some(OFFSETS_TOPIC.to_owned()),
                partitions: vec![partition],
                ..Default::default()
            };
            let answer = MetadataResponse { topics: vec![topic], ..Default::default() };
            asked.answer::<MetadataRequest>(&answer)
        });
        let mut cluster = Cluster::new(&address.await, Settings::default(), Duration::ZERO);
        assert!(await_coordinators(&mut cluster).await.is_err());
        assert!(await_coordinators(&mut cluster).await.is_ok());

        let at = |offset| vec![Position { offset, ..Position::default() }];
        let mut groups = Groups::from([("a".to_owned(), at(2))]);
        let before = Groups::from([("a".to_owned(), at(1)), ("b".to_owned(), at(1))]);
        keep_unlisted(&mut groups, &before);
        assert_eq!(groups, Groups::from([("a".to_owned(), at(2)), ("b".to_owned(), at(1))]));
    }

    #[tokio::test]
    async fn a_group_is_gone_only_if_its_coordinator_says_so() {
        let address = testing::serve(&[(ApiKey::FindCoordinator, 3)], |asked| {
            let error_code = ErrorCode::CoordinatorNotAvailable.code();
            let answer = FindCoordinatorResponse { error_code, ..Default::default() };
            asked.answer::<FindCoordinatorRequest>(&answer)
        });
        let mut cluster = Cluster::new(&address.await, Settings::default(), Duration::ZERO);
        let before = Groups::from([("a".to_owned(), Vec::new())]);
        assert!(look_for_unlisted(&mut cluster, &before, &before).await.is_ok());
        assert!(look_for_unlisted(&mut cluster, &Groups::new(), &before).await.is_err());
    }

    #[test]
    fn one_topic_does_not_stop_the_others() {
        let lost = ClientError::Api(ErrorCode::LeaderNotAvailable.into());
        assert!(is_unreadable(&lost.into()));
        assert!(!is_unreadable(&terse("the disk of the backups is full")));
        assert!(!is_unreadable(&ClientError::Timeout("no node answers".to_owned()).into()));
    }

    #[test]
    fn records_that_are_gone_are_retention_or_a_loss() {
        let at = TopicPartition::new("t", 0);
        assert_eq!(next_after_gap(&at, 5, 9), Ok(9));
        let lost = next_after_gap(&at, 5, 0).expect_err("there was a record at 5");
        assert!(lost.message.contains("has lost records"), "{lost:?}");
    }

    #[test]
    fn records_keep_their_offsets_and_lose_their_producers() {
        let batch = |offset, producer, values: &[&str]| {
            let mut builder = BatchBuilder::new().base_offset(offset).producer(producer, 0, 0);
            builder = builder.transactional(true);
            for value in values {
                builder.append(7, None, Some(value.as_bytes()));
            }
            builder.build()
        };
        let bytes = [batch(0, 1, &["aborted"]), batch(1, 2, &["a", "b"]), batch(3, 2, &["c"])];
        let aborted = AbortedTransaction { producer_id: 1, first_offset: 0, ..Default::default() };
        let chunk = Chunk::new(TopicPartition::new("t", 0), 0, bytes.concat().into());
        let chunk = chunk.without(Some(vec![aborted]));
        let mut pending = Pending::default();
        assert_eq!(pending.take(&chunk, 3).ok(), Some(4));
        let batches: Vec<_> =
            split(&pending.bytes).map(|batch| *batch.expect("it is valid").header()).collect();
        assert_eq!(batches.len(), 1, "the last one lies behind the end");
        assert_eq!((batches[0].base_offset, batches[0].records_count), (1, 2));
        assert_eq!(pending.last, 2);
        assert!(!batches[0].has_producer_id() && !batches[0].is_transactional());
    }
}
