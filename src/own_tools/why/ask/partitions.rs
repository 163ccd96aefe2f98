//! The replicas of partitions: which are in sync, which leads, and how far behind the others are.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{concerns, generations, place, topic_question};
use crate::brokers::look::{self, layout_of};
use crate::command::Failure;
use crate::why::isr::{self, Missing};
use crate::why::leader::{self, Replica};
use crate::why::problem::{self, offline_cause};
use vltava_client::admin::settings::{self, BROKER, TOPIC};
use vltava_client::admin::topics;
use vltava_client::offsets::{self, LATEST};
use vltava_client::{ClientError, Cluster, problems, tenants};
use vltava_operations::health::{self, ClusterState};
use vltava_operations::why::{Answer, Cause, recall};
use vltava_planner::layout::Partition;
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::events::{Event, Kind, Question};
use vltava_protocol::extensions::tag;
use vltava_protocol::log_ends::{self, Holding};
use vltava_protocol::problems::{Code, Problem};
use vltava_protocol::types::{Millis, NodeId, Offset, TopicPartition, list_items};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest,
};
use vltava_protocol::wire::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponsePartition, TopicRequest,
};
use vltava_protocol::wire::messages::list_offsets::ListOffsetsRequest;
use vltava_protocol::wire::records::BatchHeader;

/// The time between two readings of the replicas' end offsets.
const PAUSE: Duration = Duration::from_secs(2);
/// The time that a broker has to tell what the tenants use.
const TENANTS_MAX: Duration = Duration::from_secs(3);
/// The replica id of a debugging consumer, to which followers also report their log end offset.
const DEBUGGER: NodeId = -2;
const RATE: &str = "follower.replication.throttled.rate";
const THROTTLED: &str = "follower.replication.throttled.replicas";

/// The most partitions for which the first missing record is read, to find its age.
const DATED_MAX: usize = 20;

/// The ends of the logs of one broker.
type Ends = BTreeMap<TopicPartition, Offset>;

/// Answers `why isr` for a topic, or for one partition. If replicas are out of sync, it reads their
/// end offsets twice, to see whether they catch up.
pub(in crate::why) async fn isr(cluster: &mut Cluster, subject: &str) -> Result<Answer, Failure> {
    let seen = health::read_metadata(cluster).await?;
    let layout = layout_of(&seen);
    let mut partitions: Vec<_> =
        layout.partitions.iter().filter(|(place, _)| place.topic == subject).collect();
    // The subject is no topic, so it must be `TOPIC-PARTITION`.
    if partitions.is_empty() {
        let place = place(subject)?;
        let named = layout.partitions.get_key_value(&place);
        partitions.extend([named.ok_or_else(|| missing(&seen, subject))?]);
    }
    let partition_count = partitions.len();
    // The recent events of these partitions, and the problems that nodes report. Both are added to
    // the answer at the end.
    let events = history(cluster, &partitions).await;
    let problems = read_problems(cluster, &partitions).await?;
    let refusals = full_tenants(cluster, &partitions).await;

    // Read the end offsets of the replicas that are out of sync, and of their leaders.
    partitions.retain(|(_, partition)| partition.in_sync.len() < partition.replicas.len());
    let places: BTreeSet<_> = partitions.iter().map(|(place, _)| (*place).clone()).collect();
    let behind = partitions.iter().flat_map(|(_, partition)| out_of_sync(partition));
    let asked: BTreeSet<NodeId> =
        behind.chain(partitions.iter().filter_map(|(_, partition)| partition.leader)).collect();

    let before = ends(cluster, &asked, &places).await;
    let began = Instant::now();
    if !places.is_empty() {
        tokio::time::sleep(PAUSE).await;
    }
    let after = ends(cluster, &asked, &places).await;
    let over_ms = i64::try_from(began.elapsed().as_millis()).unwrap_or(i64::MAX);

    let mut under_replicated = Vec::new();
    for (place, partition) in partitions {
        let mut missing = Vec::new();
        for id in out_of_sync(partition) {
            let end = after.get(&id).and_then(|ends| ends.get(place)).copied();
            let offline = if partition.offline.contains(&id) {
                Some(offline_cause(id, place, &problems))
            } else {
                None
            };
            let throttle = throttle(cluster, place, id).await;
            let lags = lag(&before, place, partition, id).zip(lag(&after, place, partition, id));
            // The age of the first record that the replica lacks shows since when it is behind.
            // It is looked up only for the first few partitions.
            let since_ms = match end {
                Some(end) if under_replicated.len() < DATED_MAX => age(cluster, place, end).await,
                _ => None,
            };

            missing.push(Missing {
                id,
                serves: layout.serves(id),
                silence_ms: seen.silence_ms(id),
                offline,
                is_new: is_new(&seen, place, id),
                throttle,
                behind: lags.map(|(earlier, later)| [earlier, later]),
                over_ms,
                since_ms,
            });
        }
        under_replicated.push(isr::Facts {
            place: place.clone(),
            replicas: partition.replicas.len(),
            in_sync: partition.in_sync.clone(),
            min_in_sync: partition.min_in_sync,
            leader: partition.leader,
            missing,
        });
    }

    let answer = isr::explain(subject, partition_count, &under_replicated).after(&events);
    Ok(problems.iter().filter_map(problem::cause).chain(refusals).fold(answer, Answer::because))
}

/// By how many records the replica on broker `id` is behind its leader, if both have told their `ends`.
fn lag(
    ends: &BTreeMap<NodeId, Ends>,
    place: &TopicPartition,
    partition: &Partition,
    id: NodeId,
) -> Option<Offset> {
    let leader_end = ends.get(&partition.leader?)?.get(place)?;
    let replica_end = ends.get(&id)?.get(place)?;
    Some((leader_end - replica_end).max(0))
}

/// The events of these partitions, which belong to one topic, and those of the brokers that they lack.
async fn history(
    cluster: &mut Cluster,
    partitions: &[(&TopicPartition, &Partition)],
) -> Vec<Event> {
    let brokers =
        BTreeSet::from_iter(partitions.iter().flat_map(|(_, partition)| out_of_sync(partition)));
    let mut questions = Vec::from_iter(partitions.first().map(|(place, _)| topic_question(place)));
    for id in brokers {
        questions.push(Question { broker: Some(id), ..Question::default() });
    }

    recall(cluster, questions, |event| match event.kind {
        Kind::Node | Kind::Condition => event.group.is_empty(),
        Kind::Leader | Kind::OutOfSync | Kind::InSync | Kind::Reassignment | Kind::Setting => {
            event.topics.is_empty() || partitions.iter().any(|(place, _)| concerns(event, place))
        }
        _ => false,
    })
    .await
}

/// The problems of brokers that concern these partitions, which belong to one topic.
async fn read_problems(
    cluster: &mut Cluster,
    partitions: &[(&TopicPartition, &Partition)],
) -> Result<Vec<Problem>, ClientError> {
    let Some((first, _)) = partitions.first() else { return Ok(Vec::new()) };
    let topic = DescribableLogDirTopic {
        topic: first.topic.clone(),
        partitions: partitions.iter().map(|(place, _)| place.partition).collect(),
        ..Default::default()
    };
    let mut reported = problems::broker_problems(cluster, vec![topic]).await?;
    reported.retain(|problem| {
        partitions.iter().any(|(_, partition)| partition.replicas.contains(&problem.node))
    });
    Ok(reported)
}

/// The causes for which the limits of tenants make these partitions refuse writes. The partitions
/// belong to one topic. A limit counts on every broker that has one of their replicas.
async fn full_tenants(
    cluster: &mut Cluster,
    partitions: &[(&TopicPartition, &Partition)],
) -> Vec<Cause> {
    let Some((first, _)) = partitions.first() else { return Vec::new() };
    let replicas = partitions.iter().flat_map(|(_, partition)| partition.replicas.iter().copied());
    let brokers = Vec::from_iter(BTreeSet::from_iter(replicas));

    let full = tenants::full_owners(cluster, &brokers, &first.topic, TENANTS_MAX).await;
    full.iter().map(|(id, tenant)| problem::tenant_cause(*id, tenant)).collect()
}

fn missing(seen: &ClusterState, subject: &str) -> Failure {
    let unseen = seen.unseen().into_iter().map(|why| format!("; {why}"));
    let scope = if unseen.len() == 0 { "" } else { " that this user sees" };
    Failure::new(format!(
        "there is no topic or partition {subject}{scope}{}",
        String::from_iter(unseen)
    ))
}

/// The replicas of a partition that are not in sync.
fn out_of_sync(partition: &Partition) -> impl Iterator<Item = NodeId> {
    partition.replicas.iter().copied().filter(|id| !partition.in_sync.contains(id))
}

fn is_new(seen: &ClusterState, place: &TopicPartition, id: NodeId) -> bool {
    let adding = seen.adding.get(&(place.topic.clone(), place.partition));
    adding.is_some_and(|adding| adding.contains(&id))
}

/// The throttle of a replica, in bytes a second, if it has one.
async fn throttle(cluster: &mut Cluster, place: &TopicPartition, id: NodeId) -> Option<i64> {
    let topic_settings = settings::values(cluster, TOPIC, &place.topic, &[THROTTLED]).await.ok()?;
    let listed = topic_settings.get(THROTTLED)?.clone()?;
    let this_replica = format!("{}:{id}", place.partition);
    list_items(&listed).find(|entry| *entry == "*" || *entry == this_replica)?;
    let broker_settings = settings::values(cluster, BROKER, &id.to_string(), &[RATE]).await.ok()?;
    broker_settings.get(RATE)?.as_ref()?.parse().ok().filter(|rate| *rate < i64::MAX)
}

/// The age of a record by its batch; none if there is no such record yet, or it cannot be read.
async fn age(cluster: &mut Cluster, place: &TopicPartition, offset: Offset) -> Option<Millis> {
    topics::refresh(cluster, [place]).await.ok()?;
    let chunk = generations::fetch(cluster, place, offset, 1).await.ok()?;
    let header = BatchHeader::parse(chunk.batches()).ok()??;
    if header.max_timestamp < 0 {
        return None;
    }
    Some((Clock::System.now() - header.max_timestamp).max(0))
}

/// The ends of the logs on each broker that answers.
async fn ends(
    cluster: &mut Cluster,
    brokers: &BTreeSet<NodeId>,
    places: &BTreeSet<TopicPartition>,
) -> BTreeMap<NodeId, Ends> {
    let request = offsets::request(places.iter().map(|place| (place.into(), LATEST)));
    let request = ListOffsetsRequest { replica_id: DEBUGGER, ..request };
    let mut ends = BTreeMap::new();
    for id in brokers {
        let asked = async { cluster.node(*id).await?.ask(&request).await };
        let Ok::<_, ClientError>(answer) = asked.await else { continue };
        let listed = offsets::listed(answer).filter_map(|(place, end)| Some((place, end.ok()?)));
        ends.insert(*id, listed.collect_map());
    }
    ends
}

/// Answers `why leader` for the partition `subject`: which broker leads it, or why none does.
pub(in crate::why) async fn leader(
    cluster: &mut Cluster,
    subject: &str,
) -> Result<Answer, Failure> {
    let place = place(subject)?;
    let seen = health::read_metadata(cluster).await?;
    let mut layout = layout_of(&seen);
    let partition = &layout.partitions.get(&place).ok_or_else(|| missing(&seen, subject))?.clone();

    // If the controllers have split into two quorums, no other answer can be trusted.
    let second_quorum = seen
        .quorum
        .iter()
        .flat_map(|quorum| problems::reported(quorum.leader_id, &quorum.unknown_tags))
        .find(|problem| problem.code == Code::SecondQuorum);
    if let Some(problem) = second_quorum {
        let cause = Cause::new("the cluster has two quorums of controllers")
            .seen(&problem.text)
            .next("keep one quorum, and let the nodes of the others rejoin it");
        return Ok(
            Answer::new(format!("{place} may have another leader in each quorum")).because(cause)
        );
    }

    let problems = read_problems(cluster, &[(&place, partition)]).await?;
    let refusals = full_tenants(cluster, &[(&place, partition)]).await;
    let events = history(cluster, &[(&place, partition)]).await;

    // The eligible leader replicas (KIP-966) have all committed records, like those in sync.
    let described = describe(cluster, &place).await?;
    let eligible = described
        .as_ref()
        .and_then(|partition| partition.eligible_leader_replicas.as_deref())
        .unwrap_or_default();
    // Ask the running replicas about their logs only if there is no leader, and one must be elected.
    let asked: BTreeSet<_> = partition
        .replicas
        .iter()
        .filter(|id| partition.leader.is_none() && layout.serves(**id))
        .copied()
        .collect();

    // A holding is what a broker reports of its replica's log.
    let holdings = holdings(cluster, &asked, &place).await;
    let ends = ends(cluster, &asked, &BTreeSet::from([place.clone()])).await;

    // The chosen racks matter only among replicas that could lead, so not without a leader.
    if partition.leader.is_some() {
        let serving = partition.replicas.iter().copied().filter(|id| layout.serves(*id)).collect();
        look::read_leader_rule(cluster, &mut layout, &place.topic, serving).await;
    }
    let rule = layout.leader_rule(&place.topic);
    let mut by_preference = partition.replicas.clone();
    rule.sort(&mut by_preference);

    let mut replicas = Vec::new();
    for id in &by_preference {
        replicas.push(Replica {
            rank: rule.rank(*id),
            id: *id,
            serves: layout.serves(*id),
            is_offline: partition.offline.contains(id),
            is_complete: partition.in_sync.contains(id) || eligible.contains(id),
            holding: holdings.get(id).copied(),
            end: ends.get(id).and_then(|ends| ends.get(&place)).copied(),
        });
    }

    let answer = leader::explain(&leader::Facts {
        leader: partition.leader,
        epoch: partition.epoch,
        replicas,
        leader_racks: rule.racks().to_vec(),
        has_controller: !seen.lacks_controller(),
        problems: problems.clone(),
        place,
    });
    // Add the recent events, and the problems that nodes report as further causes.
    let further_causes = problems.iter().filter_map(problem::cause).chain(refusals);
    Ok(further_causes.fold(answer.after(&events), Answer::because))
}

/// The reports of these brokers on their replicas of a partition without a leader.
async fn holdings(
    cluster: &mut Cluster,
    brokers: &BTreeSet<NodeId>,
    place: &TopicPartition,
) -> BTreeMap<NodeId, Holding> {
    let topic = place.topic.clone();
    let partitions = vec![place.partition];
    let topics = Some(vec![DescribableLogDirTopic { topic, partitions, ..Default::default() }]);
    let mut request = DescribeLogDirsRequest { topics, ..Default::default() };
    request.unknown_tags.push(tag::LOG_ENDS, &[]);
    let mut holdings = BTreeMap::new();
    for id in brokers {
        let asked = async { cluster.node(*id).await?.ask(&request).await };
        let Ok::<_, ClientError>(answer) = asked.await else { continue };
        holdings.extend(
            log_ends::reported(&answer.unknown_tags).map(|(_, (_, holding))| (*id, holding)),
        );
    }
    holdings
}

/// Describes one partition with its eligible leader replicas. Returns `None` if the brokers are too old
/// to report those.
async fn describe(
    cluster: &mut Cluster,
    place: &TopicPartition,
) -> Result<Option<DescribeTopicPartitionsResponsePartition>, ClientError> {
    let node = cluster.any().await?;
    if !node.supports(ApiKey::DescribeTopicPartitions) {
        return Ok(None);
    }

    // The request names only topics, so page to the partition with a cursor.
    let topic = TopicRequest { name: place.topic.clone(), ..Default::default() };
    let request = DescribeTopicPartitionsRequest {
        topics: vec![topic],
        response_partition_limit: 1,
        cursor: Some(Cursor {
            topic_name: place.topic.clone(),
            partition_index: place.partition,
            ..Default::default()
        }),
        ..Default::default()
    };
    let topics = node.ask(&request).await?.topics.into_iter();
    Ok(topics
        .flat_map(|topic| topic.partitions)
        .find(|partition| partition.partition_index == place.partition))
}
