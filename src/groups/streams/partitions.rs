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
        let tasks = most
            .filter(|tasks| *tasks > 0)
            .ok_or_else(|| invalid(format!("No source topics found for subtopology {id}")))?;
        for topic in &subtopology.state_changelog_topics {
            changelogs.insert(topic.name.clone(), tasks);
        }
    }
    decided.append(&mut changelogs);
    Ok(decided)
}

fn repartition_sources(topology: &Topology) -> impl Iterator<Item = &TopicInfo> {
    topology.subtopologies.values().flat_map(|subtopology| &subtopology.repartition_source_topics)
}

/// Decides the number of partitions of each repartition topic. Unless the topology gives a number, a
/// topic gets that of the largest known input of the subtopology that writes to it.
///
/// A subtopology may read the output of another, so the numbers spread in repeated passes. Fails if
/// one cannot be derived.
fn repartition_topics(topology: &Topology, image: &Image) -> Result<Counts, Failure> {
    let fixed = repartition_sources(topology).filter(|topic| topic.partitions != 0);
    let mut counts: Counts =
        fixed.map(|topic| (topic.name.clone(), topic.partitions)).collect_map();

    let subtopologies = in_kafkas_order(topology);
    let mut readers: HashMap<&str, Vec<usize>> = HashMap::new();
    for (index, subtopology) in subtopologies.iter().enumerate() {
        for topic in &subtopology.repartition_source_topics {
            readers.entry(topic.name.as_str()).or_default().push(index);
        }
    }

    // Visit the subtopologies in passes, as Kafka does. When a topic gets its count, its readers
    // are visited again: later in this pass if they come after the writer, and otherwise in the
    // next. `this_pass` has the subtopologies that remain in this pass, and `next_pass` those of
    // the next.
    let mut this_pass: BTreeSet<usize> = (0..subtopologies.len()).collect();
    let mut next_pass = BTreeSet::new();
    let mut is_done = vec![false; subtopologies.len()];

    while !this_pass.is_empty() {
        while let Some(index) = this_pass.pop_first() {
            let subtopology = subtopologies[index];
            if is_done[index] {
                continue;
            }
            // Skip a subtopology for now if the size of none of its inputs is known.
            let Some(largest_input) = most_partitions(subtopology, image, &counts) else {
                continue;
            };
            is_done[index] = true;

            for sink in &subtopology.repartition_sink_topics {
                if counts.contains_key(sink) {
                    continue;
                }
                counts.insert(sink.clone(), largest_input);
                let readers = readers.get(sink.as_str()).into_iter().flatten().copied();
                this_pass.extend(readers.clone().filter(|&reader| reader > index));
                next_pass.extend(readers.filter(|&reader| reader <= index));
            }
        }
        std::mem::swap(&mut this_pass, &mut next_pass);
    }

    const PREFIX: &str = "The size of a repartition topic cannot be derived";
    let mut sinks =
        subtopologies.iter().flat_map(|subtopology| &subtopology.repartition_sink_topics);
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

/// The largest partition count among the inputs of a subtopology, as far as they are known.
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

/// Gives repartition topics the partition count of the topics that they are copartitioned with, in
/// `decided`. Fails if user topics in one copartition group differ, or if a repartition topic has
/// an explicit count that does not match.
fn enforce_copartitioning(
    topology: &Topology,
    image: &Image,
    decided: &mut Counts,
) -> Result<(), Failure> {
    // The repartition topics without and with an explicit partition count.
    let mut flexible = BTreeSet::new();
    let mut fixed = BTreeSet::new();
    for topic in repartition_sources(topology) {
        let names = if topic.partitions == 0 { &mut flexible } else { &mut fixed };
        names.insert(topic.name.clone());
    }

    // Kafka compares all topics with an explicit partition count, whichever subtopology reads them.
    let fixed_counts: BTreeSet<PartitionId> =
        fixed.iter().filter_map(|topic| count(image, decided, topic)).collect();

    for subtopology in topology.subtopologies.values() {
        for group in &subtopology.copartition_groups {
            let topics = copartitioned(subtopology, group).into_iter();
            let counted =
                topics.map(|topic| (topic, count(image, decided, topic).unwrap_or_default()));
            let (repartition, user_topics): (BTreeMap<_, _>, BTreeMap<_, _>) =
                counted.partition(|(topic, _)| fixed.contains(*topic) || flexible.contains(*topic));
            if repartition.is_empty() && user_topics.is_empty() {
                continue;
            }

            // The required count is that of the user topics, which must all agree. Without user
            // topics it is the explicit count, of which there must be only one. Without that
            // either, it is the count of the largest repartition topic.
            let required = match (user_topics.values().next(), fixed_counts.first()) {
                (Some(first), _) if user_topics.values().all(|count| count == first) => *first,
                (Some(_), _) => return Err(differing_counts(&user_topics).into()),
                (None, Some(first)) if fixed_counts.len() == 1 => *first,
                (None, Some(_)) => return Err(differing_counts(&repartition).into()),
                (None, None) => repartition.values().copied().max().unwrap_or_default(),
            };

            for (topic, partitions) in repartition {
                if fixed.contains(topic) && partitions != required {
                    return Err(Problem::partitioned(format!(
                        "Number of partitions [{partitions}] of repartition topic [{topic}] doesn't match number of \
                         partitions [{required}] of the source topic."
))
.into());
                }
                decided.insert(topic.into(), required);
            }
        }
    }
    Ok(())
}

fn differing_counts(topics: &BTreeMap<&str, PartitionId>) -> Problem {
    let topics: Vec<String> =
        topics.iter().map(|(topic, partitions)| format!("{topic}={partitions}")).collect();
    Problem::partitioned(format!(
        "Co-partitioned topics differ in size: [{{{}}}]",
        topics.join(", ")
    ))
}
