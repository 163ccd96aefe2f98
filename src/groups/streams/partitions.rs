//! Decides how many partitions the internal topics of a topology have.
//!
//! A repartition topic without an explicit partition count gets the count of its largest upstream topic, or of the
//! topics that it is joined with. A changelog topic gets one partition per task of its subtopology.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::configure::{Failure, Problem};
use super::topology::{Topology, copartitioned, input_topics, invalid};
use crate::modern::java::grown_capacity;
use vltava_metadata::Image;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::java::{bucket, hash_code};
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::stored::group::{Subtopology, TopicInfo};

/// The number of partitions by topic.
pub(super) type Counts = BTreeMap<String, PartitionId>;

/// The number of partitions that a topic has, or is going to have.
pub(super) fn count(image: &Image, decided: &Counts, topic: &str) -> Option<PartitionId> {
    match image.topics.by_name(topic) {
        Some(topic) => PartitionId::try_from(topic.partitions.len()).ok(),
        None => decided.get(topic).copied(),
    }
}

/// The number of partitions of every internal topic.
pub(super) fn decide(topology: &Topology, image: &Image) -> Result<Counts, Failure> {
    let mut decided = repartition_topics(topology, image)?;
    enforce_copartitioning(topology, image, &mut decided)?;
    let mut changelogs = Counts::new();
    for (id, subtopology) in &topology.subtopologies {
        let most =
            input_topics(subtopology).filter_map(|topic| count(image, &decided, topic)).max();
        let most = most
            .filter(|most| *most > 0)
            .ok_or_else(|| invalid(format!("No source topics found for subtopology {id}")))?;
        let topics = subtopology.state_changelog_topics.iter();
        changelogs.extend(topics.map(|topic| (topic.name.clone(), most)));
    }
    decided.append(&mut changelogs);
    Ok(decided)
}

fn repartition_sources(topology: &Topology) -> impl Iterator<Item = &TopicInfo> {
    topology.subtopologies.values().flat_map(|one| &one.repartition_source_topics)
}

/// Propagates partition counts from source topics to repartition topics, in repeated passes, since a subtopology may
/// read another's output. A subtopology is done once the count of one of its inputs is known.
fn repartition_topics(topology: &Topology, image: &Image) -> Result<Counts, Failure> {
    let fixed = repartition_sources(topology).filter(|topic| topic.partitions != 0);
    let mut counts: Counts =
        fixed.map(|topic| (topic.name.clone(), topic.partitions)).collect_map();
    let subtopologies = in_kafkas_order(topology);
    let mut readers: HashMap<&str, Vec<usize>> = HashMap::new();
    for (at, subtopology) in subtopologies.iter().enumerate() {
        for topic in &subtopology.repartition_source_topics {
            readers.entry(topic.name.as_str()).or_default().push(at);
        }
    }
    let mut round: BTreeSet<usize> = (0..subtopologies.len()).collect();
    let mut next = BTreeSet::new();
    let mut is_done = vec![false; subtopologies.len()];
    while !round.is_empty() {
        while let Some(at) = round.pop_first() {
            let subtopology = subtopologies[at];
            if is_done[at] {
                continue;
            }
            let Some(most) = most_partitions(subtopology, image, &counts) else { continue };
            is_done[at] = true;
            for sink in &subtopology.repartition_sink_topics {
                if counts.contains_key(sink) {
                    continue;
                }
                counts.insert(sink.clone(), most);
                for reader in readers.get(sink.as_str()).into_iter().flatten() {
                    if *reader > at { &mut round } else { &mut next }.insert(*reader);
                }
            }
        }
        std::mem::swap(&mut round, &mut next);
    }
    const PREFIX: &str = "The size of a repartition topic cannot be derived";
    let mut sinks = subtopologies.iter().flat_map(|one| &one.repartition_sink_topics);
    if sinks.any(|sink| !counts.contains_key(sink)) {
        let why = "Look for a cycle in the topology.";
        return Err(invalid(format!("{PREFIX}. {why}")).into());
    }
    if repartition_sources(topology).any(|topic| !counts.contains_key(&topic.name)) {
        let why = "as no subtopology writes to it.";
        return Err(invalid(format!("{PREFIX}, {why}")).into());
    }
    Ok(counts)
}

/// The subtopologies in Java's hash map order, as in Kafka. If one reads both a user topic and a repartition topic, the
/// order decides whether the latter's partition count is used.
fn in_kafkas_order(topology: &Topology) -> Vec<&Subtopology> {
    let capacity = grown_capacity(topology.subtopologies.len());
    let mut ordered: Vec<_> = topology.subtopologies.iter().collect();
    ordered.sort_by_key(|(id, _)| bucket(hash_code(id), capacity));
    ordered.into_iter().map(|(_, subtopology)| subtopology).collect()
}

fn most_partitions(
    subtopology: &Subtopology,
    image: &Image,
    counts: &Counts,
) -> Option<PartitionId> {
    let repartition = subtopology
        .repartition_source_topics
        .iter()
        .filter_map(|topic| counts.get(&topic.name).copied());
    let sources =
        subtopology.source_topics.iter().filter_map(|topic| count(image, &Counts::new(), topic));
    repartition.chain(sources).max()
}

/// Gives repartition topics the number of partitions of the topics that they are read together with.
fn enforce_copartitioning(
    topology: &Topology,
    image: &Image,
    decided: &mut Counts,
) -> Result<(), Failure> {
    let (flexible, fixed): (Vec<_>, Vec<_>) =
        repartition_sources(topology).partition(|topic| topic.partitions == 0);
    let names = |topics: Vec<&TopicInfo>| -> BTreeSet<String> {
        topics.into_iter().map(|topic| topic.name.clone()).collect()
    };
    let flexible = names(flexible);
    let fixed = names(fixed);
    // Kafka compares all topics with an explicit partition count, whichever subtopology reads them.
    let fixed_counts: BTreeSet<PartitionId> =
        fixed.iter().filter_map(|topic| count(image, decided, topic)).collect();
    for subtopology in topology.subtopologies.values() {
        for group in &subtopology.copartition_groups {
            let topics = copartitioned(subtopology, group).into_iter();
            let counted =
                topics.map(|topic| (topic, count(image, decided, topic).unwrap_or_default()));
            let (repartition, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
                counted.partition(|(topic, _)| fixed.contains(*topic) || flexible.contains(*topic));
            if repartition.is_empty() && others.is_empty() {
                continue;
            }
            let wanted = match (others.values().next(), fixed_counts.first()) {
                (Some(first), _) if others.values().all(|count| count == first) => *first,
                (Some(_), _) => return Err(different(&others).into()),
                (None, Some(first)) if fixed_counts.len() == 1 => *first,
                (None, Some(_)) => return Err(different(&repartition).into()),
                (None, None) => repartition.values().copied().max().unwrap_or_default(),
            };
            for (topic, partitions) in repartition {
                if fixed.contains(topic) && partitions != wanted {
                    return Err(Problem::partitioned(format!(
                        "Number of partitions [{partitions}] of repartition topic [{topic}] doesn't match number of \
                         partitions [{wanted}] of the source topic."
                    ))
                    .into());
                }
                decided.insert(topic.into(), wanted);
            }
        }
    }
    Ok(())
}

fn different(topics: &BTreeMap<&str, PartitionId>) -> Problem {
    let topics: Vec<String> =
        topics.iter().map(|(topic, partitions)| format!("{topic}={partitions}")).collect();
    Problem::partitioned(format!(
        "Co-partitioned topics differ in size: [{{{}}}]",
        topics.join(", ")
    ))
}
