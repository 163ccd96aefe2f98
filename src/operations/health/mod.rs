//! Collects the state of a cluster for `cluster status`, `drain`, `roll`, `rebalance`, `takeover`
//! and the console. This file sends the requests, `verdict` judges the responses, and `report`
//! formats the result.
//!
//! A check can turn out good, bad or unknown. A broker that does not answer, and a permission that
//! the user lacks, are reported, but count neither as good nor as an outage. Brokers are asked
//! concurrently, each with its own time limit.

mod report;
#[cfg(test)]
mod tests;
mod verdict;

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

pub use verdict::{ClusterState, Level, lacks_permission};

use verdict::lacks_replicas;
use vltava_client::admin::{self, quorum, topics};
use vltava_client::{ClientError, Cluster, identity, problems};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::problems::{Code, question};
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::describe_quorum::{
    DescribeQuorumRequest, PartitionDataResponse,
};
use vltava_protocol::wire::messages::metadata::MetadataResponseTopic;

/// The time limits for describing the quorum: through the first broker, then through the others.
const CONTROLLER_TIMEOUTS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(2)];
/// How many other brokers are asked if the first cannot reach the active controller.
const OTHERS_MAX: usize = 3;
/// The time that running nodes have to catch up with the active controller. They fetch at least twice a second.
const CATCH_UP_MAX: Duration = Duration::from_secs(3);
/// The interval between checks whether the nodes have caught up with the active controller.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);

/// Collects everything that a verdict on the cluster needs, and checks that each node is working
/// at this moment. To decide whether a node may stop, also call [`ClusterState::read_min_isr`].
pub async fn examine(cluster: &mut Cluster) -> Result<ClusterState, ClientError> {
    let mut seen = read_brokers(cluster).await?;
    seen.problems = problems::with_services(cluster, &seen.asked_brokers(), Vec::new()).await;

    let mut tags = question();
    tags.push(tag::STANDBYS, &[]);
    ask_quorum(cluster, &mut seen, tags).await;
    if let Some(quorum) = &seen.quorum {
        seen.problems.extend(problems::reported(quorum.leader_id, &quorum.unknown_tags));
        for voter in &quorum.current_voters {
            seen.problems.extend(problems::reported(voter.replica_id, &voter.unknown_tags));
        }
    }

    await_catching_up(cluster, &mut seen).await;
    seen.forget_passed_elections();
    read_topics(cluster, &mut seen).await?;
    Ok(seen)
}

/// Asks only for the metadata of the cluster. That is enough for a plan, but not for a verdict.
pub async fn read_metadata(cluster: &mut Cluster) -> Result<ClusterState, ClientError> {
    let mut seen = read_brokers(cluster).await?;
    ask_quorum(cluster, &mut seen, question()).await;
    read_topics(cluster, &mut seen).await?;
    seen.read_min_isr(cluster).await?;
    Ok(seen)
}

/// Starts a survey with the cluster's id and its registered brokers.
async fn read_brokers(cluster: &mut Cluster) -> Result<ClusterState, ClientError> {
    let described = cluster.registered().await?;
    Ok(ClusterState {
        cluster_id: described.cluster_id,
        brokers: described.brokers,
        ..ClusterState::default()
    })
}

/// Sends DescribeQuorum, and stores the result in `seen.quorum`, which is `None` if no active
/// controller has answered. `unknown_tags` are the tagged fields by which the request asks for
/// more than Kafka reports, such as the problems of the controllers.
///
/// Brokers forward the request to the active controller. One broker that cannot reach it does not
/// prove that no controller is active. So there are two rounds, each with its own time limit: first
/// one broker is asked, and if that finds no controller, a few others are asked concurrently.
async fn ask_quorum(cluster: &mut Cluster, seen: &mut ClusterState, unknown_tags: UnknownTags) {
    let request = DescribeQuorumRequest { unknown_tags, ..quorum::request() };
    let mut brokers = seen.asked_brokers();
    // Ask a connected broker first, since it has just answered.
    brokers.sort_by_key(|id| !cluster.is_connected(*id));
    brokers.truncate(1 + OTHERS_MAX);

    seen.quorum = None;
    if brokers.is_empty() {
        // No broker is known to answer, but the node of the bootstrap address may still do so.
        let asked = tokio::time::timeout(CONTROLLER_TIMEOUTS[0], cluster.ask(&request)).await;
        if let Ok(answer) = asked {
            seen.note_quorum(answer.and_then(quorum::described));
        }
        return;
    }

    let (first, others) = brokers.split_at(1);
    for (batch, limit) in [first, others].into_iter().zip(CONTROLLER_TIMEOUTS) {
        for (_, answer) in cluster.ask_each(batch, &request, limit).await {
            seen.note_quorum(answer.and_then(quorum::described));
        }
        if !seen.lacks_controller() {
            return;
        }
    }
}

impl ClusterState {
    /// Asks for `min.insync.replicas` of all topics, not only of those that lack replicas.
    pub async fn read_min_isr(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        read_min_isr(cluster, self, |_| true).await
    }

    /// The brokers that serve, without those that have failed to answer.
    fn asked_brokers(&self) -> Vec<NodeId> {
        self.brokers
            .iter()
            .filter(|broker| !broker.is_fenced)
            .map(|broker| broker.broker_id)
            .filter(|id| !self.has_problem(*id, Code::Unanswered))
            .collect()
    }

    /// Stores a description of the quorum that names a leader, or the fact that the user may not
    /// ask. Any other answer is ignored, so that another broker can still supply one.
    fn note_quorum(&mut self, answer: Result<PartitionDataResponse, ClientError>) {
        match answer {
            Ok(quorum) if quorum.leader_id >= 0 => self.quorum = Some(quorum),
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                let why = "this user lacks the permission Describe on the cluster";
                self.quorum_unknown = Some(why.to_owned());
            }
            _ => {}
        }
    }
}

/// Waits for all nodes to catch up with the metadata, and lists those that do not in `seen.stale`.
///
/// The wait is needed because a node that has just died, or whose disk accepts no more metadata,
/// looks healthy for some seconds.
async fn await_catching_up(cluster: &mut Cluster, seen: &mut ClusterState) {
    let Some(since) = seen.controller_time() else { return };
    let end = Instant::now() + CATCH_UP_MAX;
    loop {
        seen.stale = seen.not_caught_up(since);
        if seen.stale.is_subset(&seen.silent_voters()) || Instant::now() >= end {
            return;
        }
        sleep(CATCH_UP_PAUSE).await;
        ask_quorum(cluster, seen, question()).await;
    }
}

/// Reads the metadata of all topics. If partitions lack replicas, also reads what is needed to
/// judge them: `min.insync.replicas` and the ongoing reassignments.
async fn read_topics(cluster: &mut Cluster, seen: &mut ClusterState) -> Result<(), ClientError> {
    seen.topics = topics::metadata_with_hidden(cluster).await?.topics;
    let hidden = seen.topics.extract_if(.., |topic| topics::is_hidden(topic));
    seen.hidden = hidden.filter_map(|topic| topic.name).collect();

    read_min_isr(cluster, seen, has_missing_replicas).await?;
    if seen.quorum.is_none() || !seen.topics.iter().any(has_missing_replicas) {
        return Ok(());
    }

    let ongoing = match admin::partitions::known_reassignments(cluster).await {
        // The active controller has just changed. New replicas count as missing until the next survey.
        Err(ClientError::Api(_)) => Vec::new(),
        ongoing => ongoing?,
    };
    for (partition, reassignment) in ongoing {
        seen.adding.insert((partition.topic, partition.partition), reassignment.adding);
    }
    seen.counting_new_replicas =
        identity::counting_new_replicas(cluster, &leaders_short_of_replicas(seen)).await;
    Ok(())
}

/// The leaders of the partitions that are below `min.insync.replicas` while they get new replicas.
fn leaders_short_of_replicas(seen: &ClusterState) -> Vec<NodeId> {
    let mut leaders = BTreeSet::new();
    for topic in &seen.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        let min_isr = seen.min_isr.get(name).copied().unwrap_or(1);
        for partition in &topic.partitions {
            if partition.isr_nodes.len() < min_isr && !seen.being_added(name, partition).is_empty()
            {
                leaders.insert(partition.leader_id);
            }
        }
    }
    seen.asked_brokers().into_iter().filter(|id| leaders.contains(id)).collect()
}

fn has_missing_replicas(topic: &MetadataResponseTopic) -> bool {
    topic.partitions.iter().any(lacks_replicas)
}

async fn read_min_isr(
    cluster: &mut Cluster,
    seen: &mut ClusterState,
    is_wanted: fn(&MetadataResponseTopic) -> bool,
) -> Result<(), ClientError> {
    const KEY: &str = "min.insync.replicas";
    let wanted = seen.topics.iter().filter(|topic| is_wanted(topic));
    let names = Vec::from_iter(wanted.filter_map(|topic| topic.name.as_deref()));
    if names.is_empty() {
        return Ok(());
    }

    for (topic, values) in admin::settings::topic_values(cluster, names, &[KEY]).await? {
        if let Some(min_isr) = values.get(KEY).and_then(|value| value.parse().ok()) {
            seen.min_isr.insert(topic, min_isr);
        }
    }
    Ok(())
}
