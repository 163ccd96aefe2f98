//! A capture's requests to its own cluster: it creates topics, registers schemas, and reads records.
//!
//! Topics and schemas are made with the identity of the capture's owner, so that all rules for that
//! user apply. Records are written and read as the broker, because the position is in the same
//! transaction. So the owner's right to write is checked here.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::events::form::Form;
use crate::events::likeness::are_equivalent;
use crate::failure::{Failure, Result};
use crate::outbox::is_foreign;
use vltava_client::admin::{settings, topics};
use vltava_client::connection::Purpose;
use vltava_client::consumer::Chunk;
use vltava_client::offsets::{EARLIEST, LATEST, offset_at};
use vltava_client::partition::Target;
use vltava_client::{ClientError, Cluster, Settings, read};
use vltava_config::LogConfig;
use vltava_metadata::tables::{self, Mode};
use vltava_protocol::captures::Capture;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset, TopicId, TopicPartition, host_port, list_items};
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_registry::Request;
use vltava_registry_actor::Registry;
use vltava_requests::api::context::Context;
use vltava_requests::api::schemas::Caller;

/// How long a request is retried. That is enough for the election of a new leader.
const RETRIES_MAX: Duration = Duration::from_secs(30);
const TIMEOUT_MS: i32 = 20_000;
const FETCH_BYTES: i32 = 512 << 10;
const SAMPLES_MAX: usize = 8;
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

pub(crate) struct Destination {
    pub(crate) context: Arc<Context>,
    /// A client with the identity of this broker.
    pub(crate) cluster: Cluster,
    registry: Registry,
    owner: Caller,
    /// Operators can give this id a quota.
    client_id: String,
    /// Whether schemas that a connector has registered are used in place of equivalent ones of ours.
    adopts_schemas: bool,
    /// Whether the brokers compact a topic that has no policy of its own.
    compacts_by_default: bool,
}

/// A topic as this broker's metadata shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Topic {
    pub(crate) id: TopicId,
    pub(crate) partitions: u32,
}

/// The settings of a topic, with those that it inherits from the brokers.
pub(crate) struct TopicSettings {
    pub(crate) is_compacted: bool,
    /// Whether retention deletes nothing either.
    pub(crate) is_only_compacted: bool,
    pub(crate) batch_bytes_max: usize,
}

/// A record that was read from a topic.
pub(crate) struct Sample {
    pub(crate) timestamp: Millis,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
    /// Whether a capture or a connector with another `topic.prefix` has written it.
    pub(crate) is_foreign: bool,
}

/// Reads the committed records that a partition had when the scan began.
pub(crate) struct Scan {
    partition: TopicPartition,
    next: Offset,
    end: Offset,
}

impl Destination {
    pub(crate) fn new(context: &Arc<Context>, name: &str, capture: &Capture) -> Self {
        let client_id = format!("vltava-capture-{name}");
        let settings = Settings {
            client_id: client_id.clone(),
            // A capture reads only what it has written, to check it or to find its position.
            purpose: Purpose::Look,
            connect_timeout_ms: 4_000,
            request_timeout_ms: 25_000,
            route: context.schemas.route.clone(),
            ..Settings::default()
        };
        let image = context.image();
        let listener = context.config.load().inter_broker_listener_name();
        let own_endpoint = image.cluster.endpoint(context.node_id, &listener);
        let address = own_endpoint.map(|it| host_port(&it.host, it.port)).unwrap_or_default();

        Self {
            context: context.clone(),
            cluster: Cluster::new(&address, settings, RETRIES_MAX),
            registry: Registry::new(context.clone()),
            owner: Caller::from_owner_text(&capture.owner),
            client_id,
            adopts_schemas: capture.takeover.is_some(),
            compacts_by_default: LogConfig::lenient(&context.config.load(), &BTreeMap::new())
                .compact,
        }
    }

    pub(crate) fn topic(&self, name: &str) -> Option<Topic> {
        let image = self.context.image();
        let topic = image.topics.by_name(name)?;
        Some(Topic { id: topic.id, partitions: topic.partitions.len().max(1) as u32 })
    }

    /// Whether a topic is meant to equal its table: it is compacted, or is a table of last values.
    pub(crate) fn is_copy(&self, name: &str) -> bool {
        let image = self.context.image();
        let settings = image.configs.topic(name);
        let setting = |key: &str| settings.and_then(|settings| settings.get(key));
        let is_compacted = match setting("cleanup.policy") {
            Some(policy) => policy.contains("compact"),
            None => self.compacts_by_default && image.topics.id(name).is_some(),
        };
        is_compacted || setting("iceberg.mode").is_some_and(|mode| mode.trim() == "last")
    }

    /// Whether a topic has an Iceberg table with typed columns that keeps each record.
    pub(crate) fn has_table_of_all_records(&self, name: &str) -> bool {
        tables::mode(&self.context.image(), name) == Some(Mode::Schema)
    }

    /// Like [`Self::is_copy`]; `None` if there is no such topic.
    pub(crate) fn as_copy(&self, name: &str) -> Option<bool> {
        self.topic(name).map(|_| self.is_copy(name))
    }

    /// Fails unless the capture's owner may write to `topic`.
    pub(crate) async fn check_right(&self, topic: &str) -> Result<()> {
        if self.registry.may_write(&self.owner, &self.client_id, topic).await == Some(true) {
            return Ok(());
        }
        let owner = self.owner.principal.as_str();
        Err(Failure::Refused(format!("{owner}, who owns the capture, may not write to {topic}")))
    }

    /// A client with the identity of the capture's owner.
    pub(crate) fn as_owner(&self) -> Cluster {
        self.registry.cluster(&self.owner, self.client_id.clone())
    }

    /// Has `cluster` create a topic, and waits until this broker's metadata shows it.
    pub(crate) async fn create(
        &self,
        cluster: &mut Cluster,
        topic: CreatableTopic,
    ) -> Result<Topic> {
        let name = topic.name.clone();
        if let Some(refusal) = try_create(cluster, vec![topic], false).await?.pop() {
            return Err(Failure::Refused(refusal));
        }

        let mut metadata_changes = self.context.shown.subscribe();
        let _ =
            timeout(RETRIES_MAX, metadata_changes.wait_for(|_| self.topic(&name).is_some())).await;
        let unknown =
            || ClientError::Timeout(format!("this broker does not learn of the topic {name}"));
        Ok(self.topic(&name).ok_or_else(unknown)?)
    }

    pub(crate) async fn topic_settings(&mut self, topic: &str) -> Result<TopicSettings> {
        const KEYS: [&str; 2] = ["cleanup.policy", "max.message.bytes"];
        // Another broker may not know a new topic yet, which is an error that is retried.
        let describe = async |cluster: &mut Cluster| {
            settings::values(cluster, settings::TOPIC, topic, &KEYS).await
        };
        let values = self.cluster.retry(describe).await?;
        let [policy, bytes] =
            KEYS.map(|key| values.get(key).cloned().flatten().unwrap_or_default());

        Ok(TopicSettings {
            is_compacted: list_items(&policy).any(|word| word == "compact"),
            is_only_compacted: policy.trim() == "compact",
            batch_bytes_max: bytes.parse().unwrap_or(usize::MAX),
        })
    }

    /// Registers the schema of `form` under `subject` if it is Avro, and gives the form its id. A new
    /// subject first gets the `compatibility`, if there is one.
    pub(crate) async fn register(
        &self,
        form: &mut Form,
        subject: &str,
        compatibility: Option<&str>,
    ) -> Result<()> {
        let Some(schema) = form.avro_schema() else { return Ok(()) };
        let versions = format!("/subjects/{subject}/versions");

        if self.adopts_schemas
            && let Some(id) = self.find_equivalent(subject, &schema).await?
        {
            form.set_id(id);
            return Ok(());
        }

        if let Some(compatibility) = compatibility
            && matches!(self.look_up(&versions).await, Ok(None))
        {
            let body = json!({"compatibility": compatibility});
            self.change_registry("PUT", &format!("/config/{subject}"), subject, &body).await?;
        }

        let answer =
            self.change_registry("POST", &versions, subject, &json!({"schema": schema})).await?;
        form.set_id(id_in(&answer, subject)?);
        Ok(())
    }

    /// The id of the latest version of `subject` that is equivalent to `schema`. A key has the id of
    /// its schema, so with another id it would be another key.
    pub(crate) async fn find_equivalent(&self, subject: &str, schema: &str) -> Result<Option<i32>> {
        let versions = format!("/subjects/{subject}/versions");
        let listed = self.look_up(&versions).await?.unwrap_or_default();
        for number in listed.as_array().into_iter().flatten().rev() {
            if let Some(version) = self.look_up(&format!("{versions}/{number}")).await?
                && are_equivalent(version["schema"].as_str().unwrap_or_default(), schema)
            {
                return id_in(&version, subject).map(Some);
            }
        }
        Ok(None)
    }

    /// The text of the registry's schema with this `id`, if there is one.
    pub(crate) async fn schema(&self, id: i32) -> Result<Option<String>> {
        let found = self.look_up(&format!("/schemas/ids/{id}")).await?.unwrap_or_default();
        Ok(found["schema"].as_str().map(str::to_owned))
    }

    /// Reads from the registry. Returns `None` only if that says that it has no such thing.
    async fn look_up(&self, target: &str) -> Result<Option<Value>> {
        let answer = self.registry.call(&self.owner, Request::new("GET", target, Vec::new())).await;
        match answer.status {
            200 => Ok(Some(serde_json::from_slice(&answer.body).unwrap_or_default())),
            404 => Ok(None),
            status => Err(Failure::Refused(format!(
                "the schema registry answers {target} with the status {status}"
            ))),
        }
    }

    async fn change_registry(
        &self,
        method: &str,
        target: &str,
        subject: &str,
        body: &Value,
    ) -> Result<Value> {
        let request = Request::new(method, target, body.to_string().into_bytes());
        let answer = self.registry.call(&self.owner, request).await;
        let json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        if answer.status != 200 {
            let why =
                String::from_iter(json["message"].as_str().unwrap_or_default().chars().take(500));
            let why = format!("the schema registry refuses {subject}: {why}");
            // These two are about the schema, and not about the registry or the capture's owner.
            let is_incompatible = matches!(answer.status, 409 | 422);
            return Err(if is_incompatible { Failure::Table(why) } else { Failure::Refused(why) });
        }
        Ok(json)
    }

    /// The offset after the last record of a partition, committed or not.
    pub(crate) async fn end_offset(&mut self, partition: &TopicPartition) -> Result<Offset> {
        Ok(offset_at(&mut self.cluster, partition, LATEST, READ_UNCOMMITTED).await?)
    }

    pub(crate) async fn scan(&mut self, partition: TopicPartition) -> Result<Scan> {
        let next = offset_at(&mut self.cluster, &partition, EARLIEST, READ_UNCOMMITTED).await?;
        let end = self.end_offset(&partition).await?;
        Ok(Scan { partition, next, end })
    }

    /// The last few committed records of a partition. `topic_prefix` is that of the capture.
    pub(crate) async fn last_records(
        &mut self,
        partition: &TopicPartition,
        topic_prefix: &str,
    ) -> Result<VecDeque<Sample>> {
        let whole = self.scan(partition.clone()).await?;
        let mut samples = VecDeque::new();

        // The last offsets may be those of markers, and of aborted records.
        let mut span = 2 * SAMPLES_MAX as Offset;
        let mut start = whole.end;
        while samples.len() < SAMPLES_MAX && start > whole.next {
            start = (whole.end - span).max(whole.next);
            span *= 8;
            samples.clear();

            let mut scan = Scan { partition: partition.clone(), next: start, end: whole.end };
            while let Some(chunk) = scan.next(self).await? {
                chunk.records(|_, record| {
                    if samples.len() == SAMPLES_MAX {
                        samples.pop_front();
                    }
                    samples.push_back(Sample {
                        timestamp: record.timestamp,
                        key: record.key.map(<[u8]>::to_vec),
                        value: record.value.map(<[u8]>::to_vec),
                        is_foreign: is_foreign(record, topic_prefix),
                    });
                    ControlFlow::Continue(())
                })?;
            }
        }
        Ok(samples)
    }
}

/// The id in an `answer` of the registry about `subject`.
fn id_in(answer: &Value, subject: &str) -> Result<i32> {
    let id = answer["id"].as_i64().and_then(|id| i32::try_from(id).ok());
    id.ok_or_else(|| Failure::Refused(format!("the registry gives {subject} no id")))
}

/// Creates topics, or with `validate_only` only asks whether that would work. Returns a sentence for
/// each that is refused. One that exists already is not.
pub(crate) async fn try_create(
    cluster: &mut Cluster,
    new_topics: Vec<CreatableTopic>,
    validate_only: bool,
) -> Result<Vec<String>> {
    let mut request = topics::create_request(new_topics, TIMEOUT_MS);
    request.validate_only = validate_only;

    let mut refusals = Vec::new();
    for result in cluster.ask(&request).await?.topics {
        if let Err(error) = ClientError::check(result.error_code, result.error_message)
            && error.code() != Some(ErrorCode::TopicAlreadyExists)
        {
            refusals.push(format!("the topic {} cannot be created: {error}", result.name));
        }
    }
    Ok(refusals)
}

impl Scan {
    /// The offset that is read next.
    pub(crate) const fn position(&self) -> Offset {
        self.next
    }

    /// Adds the records that the partition has got since.
    pub(crate) async fn extend(&mut self, destination: &mut Destination) -> Result<()> {
        self.end = destination.end_offset(&self.partition).await?;
        Ok(())
    }

    /// The next records; `None` at the end. It waits for the end of open transactions.
    pub(crate) async fn next(&mut self, destination: &mut Destination) -> Result<Option<Chunk>> {
        let deadline = Instant::now() + RETRIES_MAX;
        while self.next < self.end {
            let chunk = self.fetch(&mut destination.cluster).await?;
            let end = chunk.end()?;
            if end > self.next {
                self.next = end;
                return Ok(Some(chunk));
            }

            if Instant::now() > deadline {
                let why = format!(
                    "{} has no committed records from offset {} on",
                    self.partition, self.next
                );
                return Err(ClientError::from(io::Error::new(io::ErrorKind::TimedOut, why)).into());
            }
        }
        Ok(None)
    }

    /// Fetches from the next offset on. The chunk is empty if the records are held back, or after a gap.
    async fn fetch(&self, cluster: &mut Cluster) -> Result<Chunk, ClientError> {
        let fetching = cluster.at_leader(&self.partition, async |_, leader| {
            let wanted = Target::from(&self.partition).read_from(self.next, FETCH_BYTES);
            let options = FetchRequest {
                isolation_level: READ_COMMITTED,
                max_bytes: FETCH_BYTES,
                min_bytes: 1,
                max_wait_ms: 200,
                ..Default::default()
            };
            read::once(leader, wanted, options).await
        });
        Ok(fetching.await?.chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_client::consumer::gap;
    use vltava_client::testing;
    use vltava_protocol::wire::api_key::ApiKey;
    use vltava_protocol::wire::messages::fetch::{
        FetchResponse, FetchableTopicResponse, PartitionData,
    };
    use vltava_protocol::wire::messages::metadata::MetadataRequest;

    #[tokio::test]
    async fn a_scan_waits_for_a_quota_and_passes_a_gap() {
        let mut at_gap = PartitionData { last_stable_offset: 9, ..Default::default() };
        gap::attach(&mut at_gap, 7);
        // A throttled client gets a response without partitions.
        let mut answers = VecDeque::from([vec![], vec![at_gap]]);
        let address = testing::serve(&[(ApiKey::Metadata, 9), (ApiKey::Fetch, 12)], move |asked| {
            if asked.key == ApiKey::Metadata {
                let metadata = testing::metadata(&[(0, asked.port)], "t", &[0]);
                return asked.answer::<MetadataRequest>(&metadata);
            }
            let partitions = answers.pop_front()?;
            let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
            asked.answer::<FetchRequest>(&FetchResponse { responses, ..Default::default() })
        });

        let cluster = &mut Cluster::new(&address.await, Settings::default(), RETRIES_MAX);
        let scan = Scan { partition: TopicPartition::new("t", 0), next: 5, end: 9 };
        for end in [5, 7] {
            assert_eq!(scan.fetch(cluster).await.and_then(|chunk| chunk.end()).ok(), Some(end));
        }
    }
}
