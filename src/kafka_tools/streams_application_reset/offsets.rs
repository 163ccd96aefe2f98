//! Plans, prints and commits the application's new offsets. Nothing is committed before all of them are known.

use std::collections::BTreeSet;

use super::Options;
use crate::consumer_groups::reset::{Offsets, in_order, plan, within_range};
use crate::consumer_groups::scope::{begin_offsets, end_offsets, existing_partitions, offsets_at};
use crate::consumer_groups::{Failure, plan_file};
use vltava_client::Cluster;
use vltava_client::admin::partitions::known_offsets;
use vltava_client::consumer::Reset;
use vltava_client::offsets::{Committer, EARLIEST, LATEST, commit, committed};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::TopicPartition;
use vltava_tools::options::Exception;
use vltava_tools::tool::property;
use vltava_tools::{output, say, user_file};

/// The options that choose the offsets of the input topics.
pub(super) const TARGETS: [&str; 7] = [
    "to-offset",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "from-file",
    "shift-by",
];

/// Resets the application's offsets in its input topics, and moves those in its intermediate topics
/// to the end. `topics` are all topics that exist.
pub(super) async fn reset(
    cluster: &mut Cluster,
    options: &Options<'_>,
    topics: &[String],
) -> Result<(), Failure> {
    let Options { id, input, intermediate, .. } = options;
    if input.is_empty() && intermediate.is_empty() {
        say("No input or intermediate topics specified. Skipping seek.\n");
        return Ok(());
    }
    if !intermediate.is_empty() {
        say("WARN: `--intermediate-topics` is deprecated.\n");
    }
    for (title, named) in
        [("Reset-offsets for input", input), ("Seek-to-end for intermediate", intermediate)]
    {
        if !named.is_empty() {
            say(&format!("{title} topics [{}]\n", named.join(", ")));
        }
    }

    // Topics that do not exist are left out. A topic in both lists counts as an input topic.
    let input = existing("input", input, topics);
    let mut intermediate = existing("intermediate", intermediate, topics);
    intermediate.retain(|topic| !input.contains(topic));
    let mut offsets = Offsets::new();
    if !input.is_empty() {
        say(&format!(
            "Following input topics offsets will be reset to (for consumer group {id})\n"
        ));
        let partitions = existing_partitions(cluster, &input).await?;
        // The options choose the offsets, by default the beginnings. With `read_committed`,
        // `keep_stable` lowers them to the last stable offsets, so that no open transaction is cut
        // in two.
        offsets = targets(cluster, options, partitions).await?;
        keep_stable(cluster, options, &mut offsets).await?;
        for (TopicPartition { topic, partition }, offset) in in_order(&offsets) {
            say(&format!("Topic: {topic} Partition: {partition} Offset: {offset}\n"));
        }
    }

    if !intermediate.is_empty() {
        say(&format!(
            "Following intermediate topics offsets will be reset to end (for consumer group {id})\n"
        ));
        let partitions = existing_partitions(cluster, &intermediate).await?;
        let mut ends = end_offsets(cluster, &partitions).await?;
        keep_stable(cluster, options, &mut ends).await?;
        for (place, _) in in_order(&ends) {
            say(&format!("Topic: {}\n", place.topic));
        }
        offsets.extend(ends);
    }

    if offsets.is_empty() {
        return Ok(());
    }
    if !options.is_dry {
        commit(cluster, id, &Committer::default(), &offsets).await?;
        crate::destroyed::tell(cluster, "Reset the offsets of", &[(*id).to_owned()]).await;
    }
    say("Done.\n");
    Ok(())
}

/// Returns the `named` topics that exist. Missing topics are reported, and make the tool fail at
/// its end.
fn existing<'a>(kind: &str, named: &[&'a str], topics: &[String]) -> Vec<&'a str> {
    let (present, missing): (Vec<&str>, Vec<&str>) =
        named.iter().partition(|name| topics.iter().any(|topic| topic == *name));
    if !missing.is_empty() {
        output::note_failure();
        say(&format!("Following {kind} topics are not found, skipping them\n"));
        for topic in missing {
            say(&format!("Topic: {topic}\n"));
        }
    }
    present
}

/// Returns the offsets that the options choose for `partitions`; by default their beginnings.
async fn targets(
    cluster: &mut Cluster,
    options: &Options<'_>,
    partitions: Vec<TopicPartition>,
) -> Result<Offsets, Failure> {
    let given = options.given;
    if let Some(path) = given.value("from-file")? {
        let wanted = parse_plan(&user_file::read_text(path)?, &partitions)?;
        return within_range(cluster, wanted).await;
    }
    if !TARGETS.iter().any(|name| given.has(name)) {
        return Ok(begin_offsets(cluster, &partitions).await?);
    }
    let current = if given.has("shift-by") {
        positions(cluster, options, &partitions).await?
    } else {
        Offsets::new()
    };
    plan(cluster, given, partitions, &current).await
}

/// Where a consumer of the group would begin: at its committed offsets, or else where `auto.offset.reset` says.
async fn positions(
    cluster: &mut Cluster,
    options: &Options<'_>,
    partitions: &[TopicPartition],
) -> Result<Offsets, Exception> {
    let mut positions = Offsets::new();
    let setting = property(&options.properties, "auto.offset.reset").map_or("latest", str::trim);
    if let Some(reset) = crate::clients::consumer::settings::reset(setting)? {
        let time = match reset {
            Reset::Earliest => EARLIEST,
            Reset::Latest => LATEST,
            Reset::Younger(age) => Clock::System.now().saturating_sub(age),
        };
        positions = end_offsets(cluster, partitions).await?;
        let at_time = offsets_at(cluster, partitions, time).await?;
        positions.extend(at_time.into_iter().filter(|(_, offset)| *offset >= 0));
        keep_stable(cluster, options, &mut positions).await?;
    }

    let committed = committed(cluster, options.id, Some(partitions)).await?;
    positions.extend(committed.into_iter().map(|(place, committed)| (place, committed.offset)));
    Ok(positions)
}

/// With `isolation.level=read_committed`, lowers offsets to the last stable ones, so that no open transaction is cut.
async fn keep_stable(
    cluster: &mut Cluster,
    options: &Options<'_>,
    offsets: &mut Offsets,
) -> Result<(), Exception> {
    if property(&options.properties, "isolation.level").map(str::trim) != Some("read_committed") {
        return Ok(());
    }
    let read_committed = 1;
    let stable = known_offsets(cluster, offsets.keys().cloned(), LATEST, read_committed).await?;
    for (place, offset) in offsets {
        let Some(last_stable) = stable.get(place) else {
            return Err(Exception::plain(format!("The last stable offset of {place} is unknown.")));
        };
        *offset = (*offset).min(*last_stable);
    }
    Ok(())
}

/// Parses lines of `TOPIC,PARTITION,OFFSET`, which must name exactly these partitions.
fn parse_plan(text: &str, partitions: &[TopicPartition]) -> Result<Offsets, Exception> {
    let mut offsets = Offsets::new();
    let expected = BTreeSet::from_iter(partitions);
    for row in plan_file::rows(text)? {
        if row.cells.len() != 3 {
            return Err(row.error("is not TOPIC,PARTITION,OFFSET"));
        }
        let (place, offset) = plan_file::offset_in(&row, 0)?;
        if !expected.contains(&place) {
            return Err(Exception::plain(format!("{place} is no partition of --input-topics.")));
        }
        offsets.insert(place, offset);
    }

    match partitions.iter().find(|place| !offsets.contains_key(place)) {
        Some(place) => Err(Exception::plain(format!("The file has no offset for {place}."))),
        None => Ok(offsets),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_has_each_input_partition_and_no_other() {
        let partitions = [0, 1].map(|partition| TopicPartition::new("t", partition));
        let plan = parse_plan("t,1,7\r\nt,0,-1\n\n", &partitions).expect("it is complete");
        assert_eq!(Vec::from_iter(plan.into_values()), [-1, 7]);
        for (text, says) in [
            ("t,0,1", "no offset for t-1"),
            ("u,0,1", "u-0 is no partition"),
            ("t,0", "is not TOPIC"),
            ("g,t,0,1", "is not TOPIC"),
        ] {
            let message = parse_plan(text, &partitions).expect_err(text).message;
            assert!(message.contains(says), "{message}");
        }
    }
}
