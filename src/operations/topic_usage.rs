//! Lists each topic's size, last write, last read and groups, to find the topics that nobody uses.
//!
//! It sends two requests to each broker, however many topics and groups there are. A topic counts
//! as unused only if every broker that could know better has answered.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use serde::Serialize;

use vltava_client::admin::{log_dirs, topics};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::topic_usage::{Question, Report, Times};
use vltava_protocol::types::{APPLIED_TOPIC, Millis, NodeId, TopicId, is_topic_of_nodes};
use vltava_protocol::wire::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;

/// The time that each broker has for each of its answers.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// A group that subscribes to a topic, or has offsets in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Reader {
    /// The group id; none if the user may not describe the group.
    pub name: Option<String>,
    /// The group's members; 0 unless they subscribe to the topic.
    pub members: usize,
}

/// One topic.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Topic {
    pub name: String,
    /// The bytes of its replicas on the brokers that have answered; none if these have no replica.
    pub bytes: Option<u64>,
    /// The last write that is known.
    pub last_write: Option<Millis>,
    /// The last time that a reader is known to have asked for records.
    pub last_read: Option<Millis>,
    /// The time from which on every use is known; none if some may be missing even now.
    pub known_since: Option<Millis>,
    /// The time from which on it has certainly not been used; none if that is not certain, or if a
    /// group's members subscribe to it.
    pub unused_since: Option<Millis>,
    /// Its groups, by name.
    pub groups: Vec<Reader>,
}

/// The use of a cluster's topics.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicUsage {
    /// The time of the list, by the brokers' clocks; none if no broker has told it.
    pub now: Option<Millis>,
    /// The topics that the user may describe, by name.
    pub topics: Vec<Topic>,
    /// A sentence for each source that could not be asked.
    pub missing: Vec<String>,
}

impl TopicUsage {
    /// For how long `topic` has certainly not been used.
    pub fn unused_ms(&self, topic: &Topic) -> Option<Millis> {
        Some((self.now? - topic.unused_since?).max(0))
    }
}

/// What the brokers have told.
#[derive(Default)]
struct Facts {
    now: Option<Millis>,
    gap_until: Millis,
    times: HashMap<TopicId, Times>,
    bytes: HashMap<String, u64>,
    groups: HashMap<String, Vec<Reader>>,
    /// The partitions of `__consumer_offsets` whose groups are known, and the number of all.
    shards: BTreeSet<i32>,
    shard_count: usize,
    /// The fenced brokers. They serve nobody, and have passed on what they knew of other topics
    /// than their own.
    fenced: BTreeSet<NodeId>,
    /// The brokers that may serve clients and have not told, with the reason.
    silent: BTreeMap<NodeId, String>,
}

/// Lists all topics but the cluster's own, or the one that `question` names.
///
/// # Errors
/// No broker answers, the user may not describe the cluster, or the named topic is not found.
pub async fn list(cluster: &mut Cluster, question: &Question) -> Result<TopicUsage, ClientError> {
    let mut topics = match &question.topic {
        Some(name) => vec![topics::find(cluster, name).await?],
        None => cluster.metadata(None, false).await?.topics,
    };
    if question.topic.is_none() {
        topics.retain(|topic| topic.name.as_deref().is_some_and(|name| !is_own_topic(name)));
    }

    let mut facts = Facts::default();
    let mut brokers = Vec::new();
    for broker in cluster.registered().await?.brokers {
        if broker.is_fenced {
            facts.fenced.insert(broker.broker_id);
        } else {
            brokers.push(broker.broker_id);
        }
    }

    // The question travels in a tagged field, which Kafka's brokers ignore.
    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    request.unknown_tags.push(tag::TOPIC_USAGE, encode(question).as_bytes());
    let responses = ask(cluster, &brokers, &request, &mut facts).await?;
    for (broker, response) in &responses {
        facts.add_response(*broker, response);
    }

    let answering = Vec::from_iter(responses.into_keys());
    let named = question.topic.as_ref().map(|_| topics.iter().map(all_partitions).collect());
    let request = DescribeLogDirsRequest { topics: named, ..Default::default() };
    for response in ask(cluster, &answering, &request, &mut facts).await?.values() {
        facts.add_sizes(response);
    }
    Ok(facts.judge(&topics))
}

/// Whether the cluster or `vltava apply` keeps the topic for itself. Their use is not noted.
fn is_own_topic(name: &str) -> bool {
    is_topic_of_nodes(name) || ["_schemas", APPLIED_TOPIC].contains(&name)
}

fn all_partitions(topic: &MetadataResponseTopic) -> DescribableLogDirTopic {
    DescribableLogDirTopic {
        topic: topic.name.clone().unwrap_or_default(),
        partitions: topic.partitions.iter().map(|partition| partition.partition_index).collect(),
        ..Default::default()
    }
}

/// Returns the responses of `brokers`, and notes those without one in `facts`. A missing permission
/// fails the whole call.
async fn ask(
    cluster: &mut Cluster,
    brokers: &[NodeId],
    request: &DescribeLogDirsRequest,
    facts: &mut Facts,
) -> Result<BTreeMap<NodeId, DescribeLogDirsResponse>, ClientError> {
    let mut responses = BTreeMap::new();
    let limit = ANSWER_MAX.min(cluster.deadline());
    for (broker, answer) in cluster.ask_each(brokers, request, limit).await {
        match answer.and_then(|it| ClientError::check(it.error_code, None).map(|()| it)) {
            Ok(response) => {
                responses.insert(broker, response);
            }
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                return Err(error);
            }
            Err(error) => {
                facts.silent.insert(broker, error.to_string());
            }
        }
    }
    Ok(responses)
}

impl Facts {
    fn add_response(&mut self, broker: NodeId, response: &DescribeLogDirsResponse) {
        let why = match response.unknown_tags.get(tag::TOPIC_USAGE).map(decode) {
            Some(Ok(report)) => return self.add_report(report),
            Some(Err(why)) => format!("its answer is unreadable: {why}"),
            None => "it runs Apache Kafka, or Vltava up to 0.5.0".to_owned(),
        };
        self.silent.insert(broker, why);
    }

    fn add_report(&mut self, report: Report) {
        // The earliest clock makes no topic seem unused for longer than it is.
        self.now = Some(self.now.map_or(report.now, |now| now.min(report.now)));
        self.gap_until = self.gap_until.max(report.uses.gap_until);
        for (id, times) in report.uses.topics {
            self.times.entry(id).and_modify(|known| *known = known.merged(times)).or_insert(times);
        }

        self.shard_count = self.shard_count.max(report.shard_count);
        self.shards.extend(report.shards);
        for group in report.groups {
            for (topic, members) in group.topics {
                let reader = Reader { name: group.name.clone(), members };
                self.groups.entry(topic).or_default().push(reader);
            }
        }
    }

    fn add_sizes(&mut self, response: &DescribeLogDirsResponse) {
        for (place, replica) in response.results.iter().flat_map(log_dirs::replicas) {
            // A replica that moves between two disks is listed twice.
            if !replica.is_future_key {
                let bytes = u64::try_from(replica.partition_size).unwrap_or(0);
                *self.bytes.entry(place.topic).or_default() += bytes;
            }
        }
    }

    fn has_all_groups(&self) -> bool {
        self.shards.len() >= self.shard_count
    }

    /// Whether clients can reach all replicas of `topic`, and its brokers have told of them.
    fn is_served(&self, topic: &MetadataResponseTopic) -> bool {
        topic.error_code == 0
            && topic.partitions.iter().all(|partition| {
                partition.leader_id >= 0
                    && !partition.replica_nodes.iter().any(|id| self.fenced.contains(id))
            })
    }

    fn judge(mut self, topics: &[MetadataResponseTopic]) -> TopicUsage {
        let mut missing = Vec::new();
        for (id, why) in &self.silent {
            let why = why.trim_end_matches('.');
            missing.push(format!("What broker {id} knows of the use of topics is missing: {why}."));
        }
        if self.silent.is_empty() && !self.has_all_groups() {
            missing.push("Some groups may be missing: not all have a coordinator now.".to_owned());
        }
        let unserved = topics.iter().filter(|topic| !self.is_served(topic)).count();
        if unserved > 0 {
            missing.push(format!(
                "The use of {} is not certain, because of a broker that is down or a partition without a leader.",
                vltava_protocol::text::counted(unserved, "topic")
            ));
        }

        let mut rows = Vec::from_iter(topics.iter().map(|topic| self.judge_topic(topic)));
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        TopicUsage { now: self.now, topics: rows, missing }
    }

    fn judge_topic(&mut self, topic: &MetadataResponseTopic) -> Topic {
        let name = topic.name.clone().unwrap_or_default();
        let times = self.times.get(&topic.topic_id);
        let last_write = times.and_then(|times| times.wrote);
        let last_read = times.and_then(|times| times.read);

        // A group that is just moving to another coordinator may be listed by both.
        let mut groups = self.groups.remove(&name).unwrap_or_default();
        groups.sort_by(|a, b| a.name.cmp(&b.name).then(b.members.cmp(&a.members)));
        groups.dedup_by(|a, b| a.name.is_some() && a.name == b.name);

        let is_complete = self.silent.is_empty()
            && self.has_all_groups()
            && self.is_served(topic)
            && !is_own_topic(&name);
        let known_since = match times {
            Some(times) if is_complete => Some(times.since.max(self.gap_until)),
            _ => None,
        };
        let has_members = groups.iter().any(|group| group.members > 0);
        let unused_since = match known_since {
            Some(_) if !has_members => known_since.max(last_write).max(last_read),
            _ => None,
        };

        let bytes = self.bytes.get(&name).copied();
        Topic { name, bytes, last_write, last_read, known_since, unused_since, groups }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::topic_usage::{Group, Uses};
    use vltava_protocol::wire::messages::metadata::MetadataResponsePartition;

    /// Judges a topic on broker 1 that has been watched since the time 10, and was read at 20.
    /// Returns since when it is unused, and the number of sentences on what is missing.
    fn judge(change: impl FnOnce(&mut Facts)) -> (Option<Millis>, usize) {
        let topics = [(TopicId::ONE, Times { since: 10, wrote: None, read: Some(20) })].into();
        let mut facts = Facts::default();
        let uses = Uses { gap_until: 0, topics };
        facts.add_report(Report { uses, shards: vec![0], shard_count: 1, ..Report::default() });
        change(&mut facts);

        let partition = MetadataResponsePartition {
            leader_id: 1,
            replica_nodes: vec![1],
            ..Default::default()
        };
        let usage = facts.judge(&[MetadataResponseTopic {
            name: Some("t".to_owned()),
            topic_id: TopicId::ONE,
            partitions: vec![partition],
            ..Default::default()
        }]);
        (usage.topics[0].unused_since, usage.missing.len())
    }

    fn with_group(members: usize) -> Report {
        let group = Group { name: None, topics: [("t".to_owned(), members)].into() };
        Report { groups: vec![group], ..Report::default() }
    }

    #[test]
    fn a_topic_is_unused_only_if_all_that_could_know_better_have_answered() {
        assert_eq!(judge(|_| {}), (Some(20), 0));
        assert_eq!(judge(|facts| facts.fenced.extend([2])), (Some(20), 0));
        assert_eq!(judge(|facts| facts.fenced.extend([1])), (None, 1));
        assert_eq!(judge(|facts| facts.shard_count = 2), (None, 1));
        let of_kafka = DescribeLogDirsResponse::default();
        assert_eq!(judge(|facts| facts.add_response(2, &of_kafka)), (None, 1));
        assert_eq!(judge(|facts| facts.gap_until = 30), (Some(30), 0));
    }

    #[test]
    fn a_group_keeps_a_topic_in_use_only_while_it_has_members() {
        assert_eq!(judge(|facts| facts.add_report(with_group(0))), (Some(20), 0));
        assert_eq!(judge(|facts| facts.add_report(with_group(1))), (None, 0));
    }
}
