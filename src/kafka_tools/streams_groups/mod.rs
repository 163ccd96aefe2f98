//! `kafka-streams-groups`: lists, describes, resets and deletes groups of Kafka Streams, with Kafka's options, output
//! and exit codes.

pub(super) mod describe;
pub(super) mod internal_topics;
mod offsets;
mod options;
mod topology;

use std::collections::BTreeMap;

use super::consumer_groups::{Failure, execute};
use crate::group_types::GroupType;
use vltava_client::{Cluster, admin};
use vltava_tools::help::commands::groups::STREAMS_GROUPS;
use vltava_tools::options::{Exception, Given, Usage};
use vltava_tools::{say, say_line, tool};

const USAGE: Usage = Usage::new(&STREAMS_GROUPS);
const STREAMS: GroupType = GroupType {
    name: "streams",
    title: "Streams",
    states: &["Assigning", "Dead", "Empty", "NotReady", "Reconciling", "Stable"],
};

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let given = match options::parse(&USAGE, args) {
        Ok(given) => given,
        Err(stop) => return tool::stopped(stop, &USAGE),
    };
    let done = execute(&given, async |cluster| run_action(cluster, &given).await);
    // Unlike Kafka's other tools for groups, this one fails whenever an error ends it.
    done.unwrap_or_else(|failure| failure.report("streams", &USAGE).max(1))
}

/// Runs the action of the command line and returns the exit code.
async fn run_action(cluster: &mut Cluster, given: &Given) -> Result<i32, Failure> {
    if given.has("list") {
        STREAMS.list(cluster, given).await?;
    } else if given.has("describe") {
        return describe::describe(cluster, given).await;
    } else if given.has("delete") {
        delete(cluster, given).await?;
    } else if given.has("reset-offsets") {
        offsets::reset(cluster, given).await?;
    } else {
        offsets::delete(cluster, given).await?;
    }
    Ok(0)
}

/// `--delete`: deletes groups and, with `--delete-all-internal-topics`, their internal Kafka Streams topics.
async fn delete(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    let groups = STREAMS.selected(cluster, given).await?;

    // Find the topics first: the group that names them is about to be deleted.
    let mut topics = Vec::new();
    if given.has("delete-all-internal-topics") {
        for group in &groups {
            // A group that cannot be described cannot be deleted either.
            if let Ok((described, _)) = describe::describe_group(cluster, group, false).await {
                topics.push((group.clone(), internal_topics::find_for_group(&described)));
            }
        }
    }

    let missing = |group: &str| {
        let why = format!("Group '{group}' does not exist or is not a streams group.");
        Exception::plain(why)
    };
    let deletion = STREAMS.delete(cluster, groups, missing).await?;

    // Delete the topics only of those groups that were really deleted.
    topics.retain(|(group, topics)| deletion.deleted.contains(group) && !topics.is_empty());
    let mut failed = BTreeMap::new();
    for (group, topics) in &topics {
        if let Err(error) = admin::topics::delete(cluster, topics.clone(), admin::TIMEOUT_MS).await
        {
            for topic in topics {
                say(&format!("Failed to delete internal topic: {topic}\n"));
            }
            failed.insert(group, Exception::from(error));
        }
    }

    deletion.print();
    let groups: Vec<_> = topics.iter().map(|(group, _)| group.as_str()).collect();
    if !failed.is_empty() {
        say("Deletion of some associated internal topics failed:\n");
    } else if !groups.is_empty() {
        let groups = groups.join("', '");
        say_line(&format!(
            "Deletion of associated internal topics of the streams groups ('{groups}') was successful."
        ));
    }
    for (group, why) in failed {
        // Kafka's tool still exits with 0 after this. Under Vltava's own conventions the tool
        // fails.
        vltava_tools::output::note_soft_failure();
        say_line(&format!(
            "* Internal topics of the streams group '{group}' could not be deleted due to: {why}"
        ));
    }
    Ok(())
}
