//! The offsets of streams groups: lag, resets and deletions.

use std::collections::{BTreeMap, BTreeSet};

use super::describe::describe_group;
use super::{STREAMS, internal_topics};
use crate::columns::Table;
use crate::consumer_groups::delete::delete_group_offsets;
use crate::consumer_groups::options::check_scenario;
use crate::consumer_groups::reset::{
    Offsets, exported, in_order, plan, print_error_beside_plan, within_range,
};
use crate::consumer_groups::scope::{begin_offsets, end_offsets, existing_partitions, partitions};
use crate::consumer_groups::{Failure, plan_file, print_error};
use vltava_client::offsets::{Committer, commit, committed};
use vltava_client::{ClientError, Cluster, admin};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::messages::streams_group_describe::{DescribedGroup, Subtopology};
use vltava_tools::options::{Exception, Given, Stop};
use vltava_tools::say;

/// The offsets and the lag of a group in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lag {
    /// The committed offset, if there is one.
    pub(super) current: Option<Offset>,
    /// The leader epoch of the committed offset, if it is known.
    pub(super) epoch: Option<i64>,
    pub(super) end: Offset,
    /// The distance to `end` from the committed offset, or without one from the log's start.
    pub(super) lag: i64,
}

fn subtopologies(group: &DescribedGroup) -> &[Subtopology] {
    let topology = group.topology.as_ref();
    topology.and_then(|topology| topology.subtopologies.as_deref()).unwrap_or_default()
}

/// The lag of a group in the partitions that its members process.
pub(super) async fn lags(
    cluster: &mut Cluster,
    group: &DescribedGroup,
) -> Result<BTreeMap<TopicPartition, Lag>, Failure> {
    // A task reads one partition number of each source topic of its subtopology.
    let mut places = BTreeSet::new();
    for task in group.members.iter().flat_map(|member| &member.assignment.active_tasks) {
        let id = &task.subtopology_id;
        let subtopology =
            subtopologies(group).iter().find(|subtopology| subtopology.subtopology_id == *id);
        let Some(subtopology) = subtopology else {
            let why = format!("Subtopology {id} not found in group description!");
            return Err(Failure::Usage(why));
        };
        let repartitions = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
        for topic in subtopology.source_topics.iter().chain(repartitions) {
            for partition in &task.partitions {
                places.insert(TopicPartition::new(topic.clone(), *partition));
            }
        }
    }

    let places: Vec<_> = places.into_iter().collect();
    let begins = begin_offsets(cluster, &places).await?;
    let ends = end_offsets(cluster, &places).await?;
    let committed = committed(cluster, &group.group_id, Some(&places)).await?;

    let mut lags = BTreeMap::new();
    for place in places {
        let commit = committed.get(&place);
        let end = ends.get(&place).copied().unwrap_or(0);
        let current = commit.map(|commit| commit.offset);
        // Without a committed offset, the lag counts from the beginning of the partition.
        let begin = current.or_else(|| begins.get(&place).copied()).unwrap_or(0);
        let epoch = commit.map(|commit| i64::from(commit.leader_epoch)).filter(|epoch| *epoch >= 0);
        lags.insert(place, Lag { current, epoch, end, lag: end.saturating_sub(begin) });
    }
    Ok(lags)
}

/// The committed offsets of a group in the input topics of its topology.
async fn input_offsets(cluster: &mut Cluster, group: &str) -> Result<Offsets, ClientError> {
    let (described, _) = describe_group(cluster, group, false).await?;
    let sources: BTreeSet<_> =
        subtopologies(&described).iter().flat_map(|part| &part.source_topics).collect();
    let mut offsets = committed_offsets(cluster, group).await?;
    offsets.retain(|place, _| sources.contains(&place.topic));
    Ok(offsets)
}

async fn committed_offsets(cluster: &mut Cluster, group: &str) -> Result<Offsets, ClientError> {
    let committed = committed(cluster, group, None).await?;
    Ok(committed.into_iter().map(|(place, commit)| (place, commit.offset)).collect_map())
}

/// Plans new offsets for the selected groups and prints them. With `--execute` they are committed,
/// and the internal topics that the options name are deleted. A group that has members gets an
/// error and an empty plan.
pub(super) async fn reset(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    // Invalid numbers are reported first, whatever the state of the groups.
    given.number::<Offset>("to-offset")?;
    given.number::<i64>("shift-by")?;

    let groups = STREAMS.selected(cluster, given).await?;
    let mut planned: BTreeMap<String, Offsets> = BTreeMap::new();
    for group in &groups {
        let with_topology = false;
        let described = match describe_group(cluster, group, with_topology).await {
            Ok((described, _)) => Some(described),
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => None,
            Err(error) => return Err(Exception::from(error).into()),
        };
        // A group that does not exist yet can be reset, like a dead one.
        let state = described.as_ref().map_or("Dead", |described| described.group_state.as_str());
        if !["Empty", "Dead"].contains(&state) {
            print_error_beside_plan(
                given,
                &format!(
                    "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
                ),
            );
            planned.insert(group.clone(), Offsets::new());
            continue;
        }

        let offsets = new_offsets(cluster, given, group, &groups).await?;
        if given.has("execute") {
            if !offsets.is_empty() {
                commit(cluster, group, &Committer::default(), &offsets).await?;
            }
            delete_internal_topics(cluster, given, group, described.as_ref()).await;
        }
        planned.insert(group.clone(), offsets);
    }

    say(&if given.has("export") {
        // The lines need a group column unless the command line names exactly one group.
        let names_groups = given.values("group").len() != 1;
        exported(&planned, names_groups)
    } else {
        table(&planned)
    });
    Ok(())
}

/// Plans the new offsets of one group: first chooses the partitions, and then their offsets, from a
/// file or by the options. `groups` are all groups on the command line, which tell whether the
/// file's lines must name their group.
async fn new_offsets(
    cluster: &mut Cluster,
    given: &Given,
    group: &str,
    groups: &[String],
) -> Result<Offsets, Failure> {
    let partitions = if given.has("all-input-topics") {
        let input_offsets = input_offsets(cluster, group).await.map_err(Exception::from)?;
        input_offsets.into_keys().collect()
    } else if given.has("input-topic") {
        let partitions = existing_partitions(cluster, &given.values("input-topic")).await?;
        let committed = committed_offsets(cluster, group).await?;
        if partitions.iter().all(|place| committed.contains_key(place)) {
            partitions
        } else {
            print_error(&format!("The group '{group}' does not read all of these topics."));
            Vec::new()
        }
    } else if given.has("from-file") {
        // The file names the partitions.
        Vec::new()
    } else {
        return Err(Failure::Usage(
            "A reset needs --input-topic or --all-input-topics.".to_owned(),
        ));
    };

    // Some option must say where the offsets go, such as `--to-earliest`.
    if let Err(Stop::Usage(why)) = check_scenario(given) {
        return Err(Failure::Usage(why));
    }
    if let Some(path) = given.value("from-file")? {
        let Some(wanted) = plan_file::read(path, groups)?.remove(group) else {
            print_error_beside_plan(given, &format!("No reset plan for group {group} found."));
            return Ok(Offsets::new());
        };
        return within_range(cluster, wanted).await;
    }

    let current = if given.has("to-current") || given.has("shift-by") {
        committed_offsets(cluster, group).await?
    } else {
        Offsets::new()
    };
    plan(cluster, given, partitions, &current).await
}

/// Deletes the internal topics that the options name. An error is printed, and does not end the reset.
async fn delete_internal_topics(
    cluster: &mut Cluster,
    given: &Given,
    group: &str,
    described: Option<&DescribedGroup>,
) {
    let topics = match described {
        Some(described) if given.has("delete-all-internal-topics") => {
            internal_topics::find_for_group(described)
        }
        _ => given.values("delete-internal-topic").into_iter().map(str::to_owned).collect(),
    };
    if topics.is_empty() {
        return;
    }
    if let Err(error) = admin::topics::delete(cluster, topics, admin::TIMEOUT_MS).await {
        let thrown = Exception::from(error);
        let is_missing = thrown.class.ends_with(".UnknownTopicOrPartitionException");
        print_error(&if is_missing {
            format!("Nothing of the group '{group}' was deleted: the topics do not exist.")
        } else {
            format!("The internal topics of the group '{group}' were not deleted: {}", thrown)
        });
    }
}

fn table(planned: &BTreeMap<String, Offsets>) -> String {
    if planned.is_empty() {
        return "\n".to_owned();
    }
    let rows: Vec<_> = planned
        .iter()
        .flat_map(|(group, offsets)| in_order(offsets).map(move |entry| (group, entry)))
        .collect();
    let table = Table::new(&rows)
        .fixed("GROUP", 30, |(group, _)| group)
        .fixed("TOPIC", 30, |(_, (place, _))| &place.topic)
        .fixed("PARTITION", 10, |(_, (place, _))| place.partition)
        .fixed("NEW-OFFSET", 15, |(_, (_, offset))| offset);
    format!("\n{}", table.tight().text())
}

/// Deletes the group's offsets in the named input topics, or in all of them.
pub(super) async fn delete(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    let group = given.value("group")?.unwrap_or_default().to_owned();
    let named = if given.has("all-input-topics") {
        let input_offsets = input_offsets(cluster, &group).await.map_err(Exception::from)?;
        let mut topics: BTreeMap<String, Option<Vec<PartitionId>>> = BTreeMap::new();
        for place in input_offsets.into_keys() {
            let partitions = topics.entry(place.topic).or_default();
            partitions.get_or_insert_default().push(place.partition);
        }
        topics
    } else {
        partitions(cluster, &given.values("input-topic")).await?
    };
    delete_group_offsets(cluster, group, named).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_have_kafkas_widths() {
        let offsets = Offsets::from([(TopicPartition::new("t", 0), 3)]);
        let planned = BTreeMap::from([("g".to_owned(), offsets)]);
        let expected = format!(
            "\n{:<30} {:<30} {:<10} {:<15}\n{:<30} {:<30} {:<10} {:<15}\n",
            "GROUP", "TOPIC", "PARTITION", "NEW-OFFSET", "g", "t", 0, 3
        );
        assert_eq!(table(&planned), expected);
        assert_eq!(table(&BTreeMap::new()), "\n");
    }
}
