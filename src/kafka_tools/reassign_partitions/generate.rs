//! `--generate`: proposes an assignment that spreads topics over racks and brokers, as the controller would.

use super::{Assignment, LogDirs, files, joined, state};
use vltava_client::Cluster;
use vltava_client::admin::partitions::known_reassignments;
use vltava_metadata::placement::{UsableBroker, place};
use vltava_protocol::java;
use vltava_protocol::random::Random;
use vltava_protocol::types::{NodeId, TopicPartition, by_topic};
use vltava_tools::options::{Exception, Given};
use vltava_tools::{say, tool, user_file};

/// Prints the current assignment of the topics in the file, and a proposal that uses the running
/// brokers of `--broker-list`.
pub(super) async fn generate(cluster: &mut Cluster, given: &Given) -> Result<(), Exception> {
    let text = user_file::read_text(given.value("topics-to-move-json-file")?.unwrap_or_default())?;
    let brokers = parse_brokers(given.value("broker-list")?.unwrap_or_default())?;
    let topics = files::topics(&text)?;
    let mut current = state::assignment_of(cluster, &topics).await?;
    // A partition that moves has further replicas only for a while. A user who may not list the moves
    // still gets a plan.
    for (partition, moving) in known_reassignments(cluster).await.unwrap_or_default() {
        current.entry(partition).and_modify(|replicas| *replicas = moving.target());
    }

    let heeds_racks = !given.has("disable-rack-aware");
    // Metadata lists only the brokers that are running.
    let running = cluster.metadata(Some(&[]), false).await?.brokers.into_iter();
    let usable: Vec<_> = running
        .filter(|broker| brokers.contains(&broker.node_id))
        .map(|broker| UsableBroker {
            id: broker.node_id,
            rack: if heeds_racks { broker.rack } else { None },
            fenced: false,
        })
        .collect();

    // If too few brokers are usable, the error also names those that are missing.
    let absent = joined(brokers.iter().filter(|id| !usable.iter().any(|broker| broker.id == **id)));
    let proposed = match spread(&current, &usable) {
        Ok(proposed) => proposed,
        Err(thrown) if absent.is_empty() => return Err(thrown),
        Err(thrown) => {
            return Err(Exception::plain(format!(
                "{thrown}\nThese brokers of --broker-list are unknown or down: {absent}."
            )));
        }
    };

    let dirs = state::log_dirs(cluster, &current).await?.current;
    say(&format!("Current partition replica assignment\n{}\n\n", files::write(&current, &dirs)));
    let proposed = files::write(&proposed, &LogDirs::new());
    say(&format!("Proposed partition reassignment configuration\n{proposed}\n"));
    Ok(())
}

fn parse_brokers(list: &str) -> Result<Vec<NodeId>, Exception> {
    let mut brokers: Vec<NodeId> = Vec::new();
    for text in java::split(list, ',') {
        brokers.push(java::parse_integer(text).ok_or_else(|| Exception::not_a_number(text))?);
    }
    match tool::duplicates(&brokers) {
        twice if twice.is_empty() => Ok(brokers),
        twice => Err(Exception::plain(format!(
            "Broker list contains duplicate entries: {}",
            joined(twice)
        ))),
    }
}

/// Places the replicas of each topic anew on `brokers`, with the controller's algorithm for new
/// topics. A partition keeps its number of replicas, and the same input gives the same plan.
fn spread(current: &Assignment, brokers: &[UsableBroker]) -> Result<Assignment, Exception> {
    let rackless: Vec<_> =
        brokers.iter().filter(|broker| broker.rack.is_none()).map(|broker| broker.id).collect();
    if !rackless.is_empty() && rackless.len() < brokers.len() {
        let why = format!(
            "These brokers have no rack, and others have one: {}. Set their broker.rack, or add --disable-rack-aware.",
            joined(rackless)
        );
        return Err(Exception::plain(why));
    }

    // The number and the replication factor of each partition, by topic.
    let factors = current.iter().map(|(name, nodes)| (name, (name.partition, nodes.len())));
    let topics = by_topic(factors);
    let mut proposed = Assignment::new();
    // The fixed seed makes the plan repeatable.
    let mut random = Random::new(0);
    for (topic, partitions) in topics {
        // Place every partition with the topic's largest replication factor, then cut each to its
        // own.
        let max_factor = partitions.iter().map(|(_, factor)| *factor).max().unwrap_or(0);
        let placed = place(
            brokers,
            partitions.len(),
            i16::try_from(max_factor).unwrap_or(i16::MAX),
            &mut random,
        )
        .map_err(|error| {
            // Put the Java class into the text only. If the exception had that class, its report
            // would advise `--replication-factor`, an option that this tool lacks.
            Exception::plain(format!("{}: {}", tool::exception_class(error.code), error.text()))
        })?;
        for ((partition, factor), mut replicas) in partitions.into_iter().zip(placed) {
            replicas.truncate(factor);
            proposed.insert(TopicPartition::new(topic, partition), replicas);
        }
    }
    Ok(proposed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_keep_their_size_and_need_enough_brokers() {
        let current: Assignment =
            (0..3).map(|at| (TopicPartition::new("t", at), (0..=at).collect())).collect();
        let brokers = [1, 2, 3].map(|id| UsableBroker { id, rack: None, fenced: false });
        let proposed = spread(&current, &brokers).expect("there are enough");
        assert_eq!(proposed.values().map(Vec::len).collect::<Vec<_>>(), [1, 2, 3]);
        assert!(spread(&current, &brokers[..2]).is_err() && spread(&current, &[]).is_err());
    }
}
