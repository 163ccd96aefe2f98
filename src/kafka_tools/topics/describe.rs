//! `--describe`: prints a line for each topic and partition, or only for the partitions that a filter option selects.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::options::{Options, PARTITION_FILTERS};
use super::topics;
use crate::hash_order;
use vltava_client::admin::partitions;
use vltava_client::admin::settings::{self, Scope, TOPIC};
use vltava_client::{ClientError, Cluster};
use vltava_config::describe::ConfigSource;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::{NodeId, Uuid};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, TopicRequest,
};
use vltava_protocol::wire::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponseTopic,
};
use vltava_tools::options::Exception;
use vltava_tools::say;
use vltava_tools::tool::{joined, say_json};

/// The number of topics in one request.
const NAMES_MAX: usize = 500;
/// The default number of partitions in one response.
const PARTITIONS_MAX: i32 = 2_000;

struct Topic {
    name: String,
    id: Uuid,
    partitions: Vec<Partition>,
    /// The topic's settings: name, value, and whether it is the default.
    configs: Vec<(String, String, bool)>,
}

struct Partition {
    index: i32,
    leader: NodeId,
    replicas: Vec<NodeId>,
    isr: Vec<NodeId>,
    /// The eligible leader replicas and the last known ones; `None` if the broker does not report
    /// them.
    elr: Option<Vec<NodeId>>,
    last_known_elr: Option<Vec<NodeId>>,
    /// The replicas that a reassignment is adding and removing.
    reassignment: Option<(Vec<NodeId>, Vec<NodeId>)>,
}

/// Prints the topic with `--topic-id`, or else the topics that match `--topic`.
pub(super) async fn describe(cluster: &mut Cluster, options: &Options) -> Result<(), Exception> {
    let given = &options.given;
    let limit: Option<i32> = given.number("partition-size-limit-per-response")?;
    // As in Kafka, the id of all zeros counts as none.
    let id = given.value("topic-id")?.map(parse_id).transpose()?.filter(|id| !id.is_zero());
    let required = !given.has("if-exists");

    let mut described = match id {
        Some(id) => by_id(cluster, id, required).await?,
        None => {
            let names = topics(cluster, options).await?;
            by_name(cluster, &names, limit.unwrap_or(PARTITIONS_MAX)).await?
        }
    };
    if !described.is_empty() {
        add_configs(cluster, &mut described).await?;
        add_reassignments(cluster, &mut described).await;
    }

    // The filter for unavailable partitions needs to know which brokers are alive.
    let alive: BTreeSet<NodeId> = cluster.nodes().map(|node| node.id).collect();
    if given.has("json") {
        described.sort_by(|left, right| left.name.cmp(&right.name));
        say_json(described.iter().filter_map(|topic| topic.json(options, &alive)));
    } else {
        say(&text(&described, options, &alive));
    }
    Ok(())
}

/// Parses a topic id, which is 16 bytes in URL-safe base64.
fn parse_id(text: &str) -> Result<Uuid, Exception> {
    // An id has 22 characters, or 24 with padding.
    if text.len() > 24 {
        let prefix = text.get(..24).unwrap_or_default();
        return Err(Exception::plain(format!(
            "The text that begins with `{prefix}` is too long for a topic id"
        )));
    }

    // These checks only reproduce the messages of Java's base64 decoder, in its order.
    let letters = text.trim_end_matches('=');
    let strange =
        letters.chars().find(|letter| !letter.is_ascii_alphanumeric() && !"-_".contains(*letter));
    if let Some(strange) = strange {
        let what = format!("Illegal base64 character {:x}", u32::from(strange));
        return Err(Exception::plain(what));
    }
    match (letters.len(), letters.len() % 4) {
        (1, _) => {
            let what = "Input byte[] should at least have 2 bytes for base64 bytes";
            return Err(Exception::plain(what));
        }
        (_, 1) => {
            let what = "Last unit does not have enough valid bits";
            return Err(Exception::plain(what));
        }
        _ => {}
    }

    text.parse().map_err(|_| {
        let bytes = text.trim_end_matches('=').len() * 3 / 4;
        Exception::plain(format!("A topic id is 16 bytes in base64, and `{text}` has {bytes}"))
    })
}

/// Describes the topic with this id. If there is none, the result is empty unless it is `required`.
async fn by_id(cluster: &mut Cluster, id: Uuid, required: bool) -> Result<Vec<Topic>, Exception> {
    let wanted = MetadataRequestTopic { topic_id: id, name: None, ..Default::default() };
    let request = MetadataRequest {
        topics: Some(vec![wanted]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    // Refresh the list of live nodes: the requests below bypass the client's metadata.
    cluster.metadata(Some(&[]), false).await?;
    let answer = cluster.ask(&request).await?;
    let topic = answer.topics.into_iter().next().filter(|topic| topic.error_code == 0);
    match topic {
        Some(topic) => Ok(vec![from_metadata(topic)]),
        None if required => {
            Err(Exception::plain(format!("TopicId '{id}' does not exist as expected")))
        }
        None => Ok(Vec::new()),
    }
}

fn from_metadata(topic: MetadataResponseTopic) -> Topic {
    let mut partitions: Vec<_> = topic
        .partitions
        .into_iter()
        .map(|partition| Partition {
            index: partition.partition_index,
            leader: partition.leader_id,
            replicas: partition.replica_nodes,
            isr: partition.isr_nodes,
            elr: None,
            last_known_elr: None,
            reassignment: None,
        })
        .collect();
    partitions.sort_by_key(|partition| partition.index);
    let name = topic.name.unwrap_or_default();
    Topic { name, id: topic.topic_id, partitions, configs: Vec::new() }
}

/// Describes the topics with these names, at most `limit` partitions per response. A broker
/// without DescribeTopicPartitions is asked for metadata instead.
async fn by_name(
    cluster: &mut Cluster,
    names: &[String],
    limit: i32,
) -> Result<Vec<Topic>, Exception> {
    if !cluster.any().await?.supports(ApiKey::DescribeTopicPartitions) {
        let answer = cluster.metadata(Some(names), false).await?;
        return Ok(answer.topics.into_iter().map(from_metadata).collect());
    }

    let mut topics: BTreeMap<String, Topic> = BTreeMap::new();
    for names in names.chunks(NAMES_MAX) {
        describe_in_pages(cluster, names, limit, &mut topics).await?;
    }
    let mut topics: Vec<_> = topics.into_values().collect();
    hash_order::sort_by_text(&mut topics, names.len(), |topic| &topic.name);
    Ok(topics)
}

/// Describes the topics `names` and adds them to `topics`. A response has at most `limit`
/// partitions, and a cursor that says where the next request continues. That request leaves out the
/// topics before the cursor's.
async fn describe_in_pages(
    cluster: &mut Cluster,
    names: &[String],
    limit: i32,
    topics: &mut BTreeMap<String, Topic>,
) -> Result<(), Exception> {
    let mut cursor: Option<Cursor> = None;
    loop {
        let next_topic = cursor.as_ref().map(|cursor| cursor.topic_name.as_str());
        let remaining =
            names.iter().filter(|name| next_topic.is_none_or(|next| name.as_str() >= next));
        let requested =
            remaining.map(|name| TopicRequest { name: name.clone(), ..Default::default() });
        let request = DescribeTopicPartitionsRequest {
            topics: requested.collect(),
            response_partition_limit: limit,
            cursor: cursor.take(),
            ..Default::default()
        };

        let answer = cluster.ask(&request).await?;
        for topic in answer.topics {
            let name = topic.name.unwrap_or_default();
            if topic.error_code == ErrorCode::UnknownTopicOrPartition.code() {
                continue; // The topic was deleted in the meantime.
            }
            ClientError::check(topic.error_code, None)?;
            // The partitions of a large topic may continue in the next response.
            let described = topics.entry(name.clone()).or_insert_with(|| Topic {
                name,
                id: topic.topic_id,
                partitions: Vec::new(),
                configs: Vec::new(),
            });
            described.partitions.extend(topic.partitions.into_iter().map(|partition| Partition {
                index: partition.partition_index,
                leader: partition.leader_id,
                replicas: partition.replica_nodes,
                isr: partition.isr_nodes,
                elr: partition.eligible_leader_replicas,
                last_known_elr: partition.last_known_elr,
                reassignment: None,
            }));
        }

        match answer.next_cursor {
            Some(next) => cursor = Some(next),
            None => return Ok(()),
        }
    }
}

/// Fetches the settings of `topics`, and stores them in the order of Java's hash map.
async fn add_configs(cluster: &mut Cluster, topics: &mut [Topic]) -> Result<(), Exception> {
    let request =
        settings::describe_request(TOPIC, topics.iter().map(|topic| &topic.name), Scope::All);
    let mut topics =
        topics.iter_mut().map(|topic| (topic.name.clone(), topic)).collect::<BTreeMap<_, _>>();
    for result in cluster.call(&request).await?.results {
        let Some(topic) = topics.get_mut(&result.resource_name) else { continue };
        let configs = result.configs.into_iter().map(|config| {
            let is_default = config.config_source == ConfigSource::Default.code();
            (config.name, config.value.unwrap_or_else(|| "null".to_owned()), is_default)
        });
        topic.configs = configs.collect();
        let expected = topic.configs.len();
        hash_order::sort_by_text(&mut topic.configs, expected, |(name, _, _)| name);
    }
    Ok(())
}

/// Adds the reassignments in progress. A node that refuses the request is taken to have none.
async fn add_reassignments(cluster: &mut Cluster, topics: &mut [Topic]) {
    let mut topics =
        topics.iter_mut().map(|topic| (topic.name.clone(), topic)).collect::<BTreeMap<_, _>>();
    for (place, moving) in partitions::known_reassignments(cluster).await.unwrap_or_default() {
        let topic = topics.get_mut(&place.topic);
        let mut candidates = topic.into_iter().flat_map(|topic| &mut topic.partitions);
        if let Some(partition) = candidates.find(|partition| partition.index == place.partition) {
            partition.reassignment = Some((moving.adding, moving.removing));
        }
    }
}

/// Formats a summary line for each topic and a line for each partition. With a filter, only the
/// partitions that it selects are printed; with `--topics-with-overrides`, only the summaries.
/// `alive` are the live brokers.
fn text(topics: &[Topic], options: &Options, alive: &BTreeSet<NodeId>) -> String {
    let given = &options.given;
    // The filters that are given, such as `--under-replicated-partitions`.
    let filters: Vec<_> =
        PARTITION_FILTERS.into_iter().filter(|filter| given.has(filter)).collect();
    let overridden_only = given.has("topics-with-overrides");
    let mut text = String::new();
    for topic in topics {
        let overrides: Vec<_> = topic
            .configs
            .iter()
            .filter(|(_, _, is_default)| !is_default)
            .map(|(name, value, _)| format!("{name}={value}"))
            .collect();
        let lacks_overrides = overridden_only && overrides.is_empty();
        if filters.is_empty() && !lacks_overrides {
            let replicas = topic.partitions.first().map_or(0, |first| first.replication_factor());
            text.push_str(&format!(
                "Topic: {}\tTopicId: {}\tPartitionCount: {}\tReplicationFactor: {replicas}\tConfigs: {}\n",
                topic.name,
                topic.id,
                topic.partitions.len(),
                OnOneLine(&overrides.join(",")),
            ));
        }

        if overridden_only {
            continue;
        }
        for partition in &topic.partitions {
            let is_selected = filters.is_empty()
                || filters.iter().any(|filter| topic.is_selected_by(partition, filter, alive));
            if is_selected {
                text.push_str(&partition.line(&topic.name));
            }
        }
    }
    text
}

impl Topic {
    /// Returns the topic as JSON, with the partitions that the filters select. Returns `None` if
    /// the filters leave nothing. `alive` are the live brokers.
    fn json(&self, options: &Options, alive: &BTreeSet<NodeId>) -> Option<Value> {
        // The filters that are given, such as `--under-replicated-partitions`.
        let filters: Vec<_> =
            PARTITION_FILTERS.into_iter().filter(|filter| options.given.has(filter)).collect();
        let is_wanted = |partition: &&Partition| {
            filters.is_empty()
                || filters.iter().any(|filter| self.is_selected_by(partition, filter, alive))
        };
        let partitions: Vec<_> =
            self.partitions.iter().filter(is_wanted).map(Partition::json).collect();

        // Only the settings that differ from the default are shown.
        let overrides = self.configs.iter().filter(|(_, _, is_default)| !is_default);
        let mut configs: Map<_, _> =
            overrides.map(|(name, value, _)| (name.clone(), json!(value))).collect();
        configs.sort_keys();
        let lacks_overrides = configs.is_empty() && options.given.has("topics-with-overrides");
        if partitions.is_empty() || lacks_overrides {
            return None;
        }

        Some(json!({
            "name": self.name,
            "id": self.id.to_string(),
            "partition_count": self.partitions.len(),
            "replication_factor": self.partitions.first().map(Partition::replication_factor),
            "configs": configs,
            "partitions": partitions,
        }))
    }

    /// Whether the filter option `filter` selects `partition`.
    fn is_selected_by(
        &self,
        partition: &Partition,
        filter: &str,
        alive: &BTreeSet<NodeId>,
    ) -> bool {
        let min_isr = self
            .configs
            .iter()
            .find(|(name, _, _)| name == "min.insync.replicas")
            .and_then(|(_, value, _)| value.parse::<usize>().ok())
            .unwrap_or(1)
            .min(partition.replication_factor());
        match filter {
            "under-replicated-partitions" => partition.isr.len() < partition.replication_factor(),
            "unavailable-partitions" => !alive.contains(&partition.leader),
            "under-min-isr-partitions" => partition.isr.len() < min_isr,
            _ => partition.isr.len() == min_isr,
        }
    }
}

impl Partition {
    fn json(&self) -> Value {
        let (adding, removing) = self.reassignment.clone().unwrap_or_default();
        json!({
            "partition": self.index,
            "leader": (self.leader >= 0).then_some(self.leader),
            "replicas": self.replicas,
            "isr": self.isr,
            "adding_replicas": adding,
            "removing_replicas": removing,
            "elr": self.elr,
            "last_known_elr": self.last_known_elr,
        })
    }

    /// The number of replicas without those that a reassignment is adding.
    fn replication_factor(&self) -> usize {
        let adding = self.reassignment.as_ref().map_or(0, |(adding, _)| adding.len());
        self.replicas.len().saturating_sub(adding)
    }

    fn line(&self, topic: &str) -> String {
        let leader = if self.leader >= 0 { self.leader.to_string() } else { "none".to_owned() };
        let mut line = format!(
            "\tTopic: {topic}\tPartition: {}\tLeader: {leader}\tReplicas: {}\tIsr: {}",
            self.index,
            joined(&self.replicas),
            joined(&self.isr),
        );
        if let Some((adding, removing)) = &self.reassignment {
            line.push_str(&format!(
                "\tAdding Replicas: {}\tRemoving Replicas: {}",
                joined(adding),
                joined(removing)
            ));
        }
        let elr = |elr: &Option<Vec<NodeId>>| elr.as_ref().map_or("N/A".to_owned(), joined);
        line.push_str(&format!(
            "\tElr: {}\tLastKnownElr: {}\n",
            elr(&self.elr),
            elr(&self.last_known_elr)
        ));
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_printed_as_one_line() {
        let mut partition = Partition {
            index: 0,
            leader: -1,
            replicas: vec![1, 2, 3],
            isr: vec![2],
            elr: Some(vec![3]),
            last_known_elr: None,
            reassignment: None,
        };
        assert_eq!(
            partition.line("t"),
            "\tTopic: t\tPartition: 0\tLeader: none\tReplicas: 1,2,3\tIsr: 2\tElr: 3\tLastKnownElr: N/A\n"
        );
        partition.reassignment = Some((vec![3], vec![1]));
        assert_eq!(partition.replication_factor(), 2);
        assert!(partition.line("t").contains("\tAdding Replicas: 3\tRemoving Replicas: 1\t"));
    }

    #[test]
    fn invalid_topic_ids_are_refused() {
        let says = |text| parse_id(text).expect_err("it is none").message;
        assert_eq!(says("12"), "A topic id is 16 bytes in base64, and `12` has 1");
        assert!(says("0123456789012345678901234").starts_with("The text that begins with"));
        assert!(parse_id("AAAAAAAAAAAAAAAAAAAAAQ").is_ok());
    }

    #[test]
    fn the_minimum_is_capped_at_the_replication_factor() {
        let configs = vec![("min.insync.replicas".to_owned(), "2".to_owned(), false)];
        let topic = Topic { name: "t".to_owned(), id: Uuid::ZERO, partitions: Vec::new(), configs };
        let under_and_at = |replicas: &[NodeId], adding: &[NodeId]| {
            let partition = Partition {
                index: 0,
                leader: 1,
                replicas: replicas.to_vec(),
                isr: vec![1],
                elr: None,
                last_known_elr: None,
                reassignment: Some((adding.to_vec(), Vec::new())),
            };
            ["under-min-isr-partitions", "at-min-isr-partitions"]
                .map(|filter| topic.is_selected_by(&partition, filter, &[1].into()))
        };
        assert_eq!(under_and_at(&[1], &[]), [false, true]);
        assert_eq!(under_and_at(&[1, 2], &[2]), [false, true]);
        assert_eq!(under_and_at(&[1, 2], &[]), [true, false]);
    }
}
