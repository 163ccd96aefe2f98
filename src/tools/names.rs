//! The names of profiles, topics and groups, for the completion in a shell.

use std::time::Duration;

use crate::help::commands::topics::UNDO;
use crate::profiles::file;
use crate::{guesses, tool};
use vltava_client::admin::groups;

/// The time limit for asking the cluster. It is short, because a person is waiting at the prompt.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Returns the completions for the value of the last option in `words`. The list is empty if the
/// cluster does not answer.
pub fn after(words: &[String]) -> Vec<String> {
    let mut names = match words.last().map(String::as_str) {
        Some("--profile") => file::names(),
        Some(option @ ("--topic" | "--group")) => ask_cluster(words, option).unwrap_or_default(),
        _ => Vec::new(),
    };
    // Clients choose the names of groups, and a shell would run what is in them.
    names.retain(|name| {
        name.chars().all(|letter| letter.is_alphanumeric() || "._-".contains(letter))
    });
    names.sort_unstable();
    names
}

/// Lists the topics or groups of the cluster that the connection options among `words` name.
fn ask_cluster(mut words: &[String], option: &str) -> Option<Vec<String>> {
    let mut connection = Vec::new();
    while let Some((_, rest)) = words.split_first() {
        match guesses::take_connection(&mut words) {
            taken if taken.is_empty() => words = rest,
            taken => connection.extend(taken),
        }
    }

    // Any tool's declaration of these options will do.
    let parsed = UNDO.parse(&connection).ok()?;
    let mut cluster = tool::cluster_of(&parsed, parsed.value("command-config")).ok()?;
    let asking = async {
        if option == "--topic" {
            let topics = cluster.metadata(None, false).await.ok()?.topics;
            return Some(topics.into_iter().filter_map(|topic| topic.name).collect());
        }
        let groups = groups::every_group(&mut cluster).await.ok()?;
        Some(groups.into_iter().map(|group| group.group_id).collect())
    };
    tool::run(async { tokio::time::timeout(ANSWER_MAX, asking).await.ok()? })
}
