//! `--reset-offsets`: plans new offsets for groups without members, and prints, exports or commits them.

use std::collections::BTreeMap;

use super::groups::selected_groups;
use super::scope::{
    begin_offsets, committed_partitions, end_offsets, existing_partitions, offsets_at,
};
use super::{Failure, plan_file};
use crate::columns::{Table, WIDTH_MIN};
use crate::hash_order::sort_as_hash_map;
use vltava_client::Cluster;
use vltava_client::admin::groups::describe_group;
use vltava_client::offsets::{Committer, commit, committed};
use vltava_protocol::clock::Clock;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::{Millis, Offset, TopicPartition};
use vltava_tools::options::{Exception, Given};
use vltava_tools::{complain, convention, say, time};

pub(crate) type Offsets = BTreeMap<TopicPartition, Offset>;

/// Plans new offsets for the selected groups and prints them. With `--execute` they are committed.
/// A group that has members gets an error message and an empty plan.
pub(super) async fn reset(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    let groups = selected_groups(cluster, given).await?;
    let file_plans = match given.value("from-file")? {
        Some(path) => Some(plan_file::read(path, &groups)?),
        None => None,
    };

    let mut planned: BTreeMap<String, Offsets> = BTreeMap::new();
    for group in &groups {
        // A group can be reset only if it has no members, or does not exist yet.
        match describe_group(cluster, group).await {
            Ok(described) if !matches!(&*described.state, "Empty" | "Dead") => {
                print_error_beside_plan(
                    given,
                    &format!(
                        "Assignments can only be reset if the group '{group}' is inactive, but the current state is {}. \
                     Stop its consumers first: --describe --members lists them.",
                        described.state
                    ),
                );
                planned.insert(group.clone(), Offsets::new());
                continue;
            }
            Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
                return Err(Exception::from(error).into());
            }
            _ => {}
        }

        // The new offsets come from the file, clamped to each partition's range, or else from the
        // options.
        let offsets = match &file_plans {
            Some(file_plans) => match file_plans.get(group) {
                Some(wanted) => within_range(cluster, wanted.clone()).await?,
                None => {
                    print_error_beside_plan(
                        given,
                        &format!("No reset plan for group {group} found"),
                    );
                    Offsets::new()
                }
            },
            None => {
                let partitions = selected_partitions(cluster, given, group).await?;
                // Only these two options start from the committed offsets.
                let commits = if given.has("shift-by") || given.has("to-current") {
                    committed(cluster, group, Some(&partitions)).await?
                } else {
                    BTreeMap::new()
                };
                let current =
                    commits.into_iter().map(|(place, committed)| (place, committed.offset));
                plan(cluster, given, partitions, &current.collect_map()).await?
            }
        };
        planned.insert(group.clone(), offsets);
    }

    if given.has("execute") {
        for (group, offsets) in planned.iter().filter(|(_, offsets)| !offsets.is_empty()) {
            // The default committer is no member of the group.
            commit(cluster, group, &Committer::default(), offsets).await?;
        }
    }

    let text = if given.has("export") {
        // The lines need a group column unless the command line names exactly one group.
        let names_groups = given.values("group").len() != 1;
        exported(&planned, names_groups)
    } else {
        table(&planned)
    };
    say(&text);

    // Tell the user which groups were really changed.
    if given.has("execute") {
        planned.retain(|_, offsets| !offsets.is_empty());
        let changed_groups = Vec::from_iter(planned.into_keys());
        crate::destroyed::tell(cluster, "Reset the offsets of", &changed_groups).await;
    }
    Ok(())
}

/// The function that prints a message beside a plan. Kafka's tool mixes its messages into an export,
/// which then cannot be read back.
fn beside_plan(given: &Given) -> fn(&str) {
    if given.has("export") && !convention::is_kafkas() { complain } else { say }
}

/// Prints an error about one group, after which the others are still planned.
pub(crate) fn print_error_beside_plan(given: &Given, message: &str) {
    vltava_tools::output::note_soft_failure();
    beside_plan(given)(&format!("\nError: {}\n", OnOneLine(message)));
}

/// Returns the new offsets for `partitions`, by the one option that says where to go, such as
/// `--to-earliest` or `--shift-by`. `current` holds the group's committed offsets. An offset
/// outside of a partition's log is clamped to it (`within_range`).
pub(crate) async fn plan(
    cluster: &mut Cluster,
    given: &Given,
    partitions: Vec<TopicPartition>,
    current: &Offsets,
) -> Result<Offsets, Failure> {
    if given.has("to-earliest") {
        return Ok(begin_offsets(cluster, &partitions).await?);
    }
    if given.has("to-latest") {
        return Ok(end_offsets(cluster, &partitions).await?);
    }
    if let Some(offset) = given.number::<Offset>("to-offset")? {
        let wanted = partitions.into_iter().map(|partition| (partition, offset)).collect_map();
        return within_range(cluster, wanted).await;
    }

    if let Some(text) = given.value("to-datetime")? {
        let time = datetime(text)?;
        return offsets_from_time(cluster, given, &partitions, time).await;
    }
    if let Some(text) = given.value("by-duration")? {
        let ago = java::parse_duration(text)
            .or_else(|| vltava_protocol::amounts::parse_span(text))
            .ok_or_else(|| {
                Exception::plain(format!(
                    "--by-duration takes a time such as 15m, 7d or PT15M, not '{text}'."
                ))
            })?;
        let time = Clock::System.now().saturating_sub(ago);
        return offsets_from_time(cluster, given, &partitions, time).await;
    }

    if let Some(by) = given.number::<i64>("shift-by")? {
        let mut wanted = Offsets::new();
        for partition in partitions {
            let Some(committed) = current.get(&partition) else {
                return Err(Failure::Usage(format!(
                    "--shift-by needs a committed offset, and {}-{} has none",
                    partition.topic, partition.partition
                )));
            };
            wanted.insert(partition, committed.saturating_add(by));
        }
        return within_range(cluster, wanted).await;
    }

    // `--to-current`: partitions without a committed offset start at their end.
    let (with_offset, without_offset): (Vec<_>, Vec<_>) =
        partitions.into_iter().partition(|partition| current.contains_key(partition));
    let mut offsets = end_offsets(cluster, &without_offset).await?;
    for partition in with_offset {
        if let Some(offset) = current.get(&partition) {
            offsets.insert(partition, *offset);
        }
    }
    Ok(offsets)
}

fn datetime(text: &str) -> Result<Millis, Exception> {
    let time = time::parse_datetime(text).or_else(|| time::parse_moment(text, Clock::System.now()));
    time.ok_or_else(|| {
        Exception::plain(format!("--to-datetime takes {}, not '{text}'.", time::MOMENTS))
    })
}

/// Returns the partitions given by `--topic` or `--all-topics`.
async fn selected_partitions(
    cluster: &mut Cluster,
    given: &Given,
    group: &str,
) -> Result<Vec<TopicPartition>, Failure> {
    if given.has("all-topics") {
        return committed_partitions(cluster, group).await;
    }
    if !given.has("topic") {
        return Err(Failure::Usage("A reset needs --topic or --all-topics.".to_owned()));
    }
    existing_partitions(cluster, &given.values("topic")).await
}

/// Returns each partition's first offset at or after `time`, or its end if there is none.
async fn offsets_from_time(
    cluster: &mut Cluster,
    given: &Given,
    partitions: &[TopicPartition],
    time: Millis,
) -> Result<Offsets, Failure> {
    let tell = beside_plan(given);
    let mut offsets = offsets_at(cluster, partitions, time).await?;
    let ends = end_offsets(cluster, partitions).await?;
    for (partition, offset) in &mut offsets {
        if *offset < 0 {
            tell(&format!(
                "\nWarn: Partition {} of {} has no record from that time on, so its end is taken.\n",
                partition.partition, partition.topic
            ));
            *offset = ends.get(partition).copied().unwrap_or(0);
        }
    }
    Ok(offsets)
}

/// The wanted offsets, clamped to the ranges of their partitions.
pub(crate) async fn within_range(
    cluster: &mut Cluster,
    mut wanted: Offsets,
) -> Result<Offsets, Failure> {
    let partitions: Vec<_> = wanted.keys().cloned().collect();
    let begins = begin_offsets(cluster, &partitions).await?;
    let ends = end_offsets(cluster, &partitions).await?;
    for (partition, offset) in &mut wanted {
        let begin = begins.get(partition).copied().unwrap_or(0);
        // The start offset may exceed the end offset read earlier: retention continues between the two requests.
        let end = ends.get(partition).copied().unwrap_or(*offset).max(begin);
        if let Some((bound, why)) = beyond(partition, *offset, begin, end) {
            vltava_tools::output::warn(&why);
            *offset = bound;
        }
    }
    Ok(wanted)
}

/// Returns the nearest offset within `begin..=end` and Kafka's warning, or `None` if `offset` is
/// within that range already.
fn beyond(
    partition: &TopicPartition,
    offset: Offset,
    begin: Offset,
    end: Offset,
) -> Option<(Offset, String)> {
    let (relation, bound) = if offset > end {
        ("beyond the end", end)
    } else if offset < begin {
        ("before the first", begin)
    } else {
        return None;
    };
    let why = format!("Offset {offset} is {relation} offset of {partition}, so {bound} is taken");
    Some((bound, why))
}

/// The offsets in the order of Java's hash map.
pub(crate) fn in_order(offsets: &Offsets) -> impl Iterator<Item = (TopicPartition, Offset)> {
    let mut partitions: Vec<_> = offsets.keys().cloned().collect();
    sort_as_hash_map(&mut partitions);
    partitions
        .into_iter()
        .filter_map(|partition| offsets.get(&partition).map(|offset| (partition.clone(), *offset)))
}

/// Formats the planned offsets as CSV for `--from-file`.
pub(crate) fn exported(planned: &BTreeMap<String, Offsets>, with_groups: bool) -> String {
    let mut text = String::new();
    for (group, offsets) in planned {
        let group = with_groups.then_some(group.as_str());
        for (partition, offset) in in_order(offsets) {
            text.push_str(&plan_file::line(group, &partition, offset));
        }
    }
    text.push('\n');
    text
}

/// Formats the planned offsets as a table.
pub(crate) fn table(planned: &BTreeMap<String, Offsets>) -> String {
    let rows: Vec<_> = planned
        .iter()
        .flat_map(|(group, offsets)| in_order(offsets).map(move |entry| (group, entry)))
        .collect();
    // A group without offsets gets no row, but its name still counts for the column width.
    let group_width = planned.keys().map(|group| group.chars().count()).fold(WIDTH_MIN, usize::max);
    let table = Table::new(&rows)
        .fixed("GROUP", group_width, |(group, _)| group)
        .fit("TOPIC", |(_, (place, _))| &place.topic)
        .fixed("PARTITION", 10, |(_, (place, _))| place.partition);
    format!("\n{}", table.last("NEW-OFFSET", |(_, (_, offset))| offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(groups: &[&str]) -> BTreeMap<String, Offsets> {
        let offsets = Offsets::from([(TopicPartition::new("t", 0), 3)]);
        groups.iter().map(|group| ((*group).to_owned(), offsets.clone())).collect()
    }

    #[test]
    fn offsets_beyond_a_partition_are_clamped_with_a_warning() {
        let told = |offset| beyond(&TopicPartition::new("t", 0), offset, 5, 9);
        assert_eq!((told(5), told(9)), (None, None));
        let (bound, why) = told(4).expect("it was deleted");
        assert!(bound == 5 && why.starts_with("Offset 4 is before the first"), "{why}");
        let (bound, why) = told(12).expect("it is not there yet");
        assert!(bound == 9 && why.ends_with("of t-0, so 9 is taken"), "{why}");
    }

    #[test]
    fn exports_and_tables() {
        assert_eq!(exported(&planned(&["g"]), false), "t,0,3\n\n");
        assert_eq!(exported(&planned(&["g", "h"]), true), "g,t,0,3\nh,t,0,3\n\n");
        assert_eq!(
            table(&planned(&["g"])),
            "\nGROUP           TOPIC           PARTITION  NEW-OFFSET\n\
             g               t               0          3\n"
        );
    }
}
