//! `vltava why`: the cause of a state, the evidence, and the next step. `ask` collects the facts; a pure file for each
//! question decides. The questions that the console asks too are in [`vltava_operations::why`].

mod acl;
mod ask;
mod capture;
mod group;
mod healer;
mod isr;
mod leader;
mod problem;

use std::time::Duration;

use super::command::{self, FAILED, Failure};
use vltava_client::Cluster;
use vltava_operations::why::Answer;
use vltava_protocol::advice::Command;
use vltava_security::vocabulary::WILDCARD;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::cluster::WHY as TOOL;
use vltava_tools::say;

const QUESTIONS: &str = "ask one of these questions: lag GROUP, group GROUP, isr TOPIC, leader TOPIC-PARTITION, \
    lso TOPIC-PARTITION, acl PRINCIPAL OPERATION RESOURCE, capture NAME, healer";

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, why)
}

/// Answers the question on the command line. The exit code is 1 if the answer has a cause.
async fn why(parsed: &Parsed, cluster: &mut Cluster) -> Result<i32, Failure> {
    let seconds = command::number(parsed, "seconds")?;
    let time = seconds.map(|seconds| Duration::from_secs(u64::try_from(seconds).unwrap_or(0)));
    let host = parsed.value("host").unwrap_or(WILDCARD);
    let words: Vec<&str> = parsed.arguments.iter().map(String::as_str).collect();
    let answer = match words[..] {
        ["capture", name] => capture::answer(&crate::captures::find(cluster, name).await?),
        ["group", name] => ask::group(cluster, name, time).await?,
        ["healer"] => ask::healer(cluster).await?,
        ["isr", subject] => ask::isr(cluster, subject).await?,
        ["lag", name] => ask::lag(cluster, name, time).await?,
        ["lso", place] => ask::lso(cluster, place, time).await?,
        ["leader", place] => ask::leader(cluster, place).await?,
        ["acl", principal, operation, resource] => {
            ask::acl(cluster, principal, operation, resource, host, parsed.values("member-of"))
                .await?
        }
        _ => return Err(Failure::misread(QUESTIONS)),
    };

    let answer = with_server(answer, parsed);
    say(&if parsed.has("json") { format!("{}\n", answer.json()) } else { answer.text() });
    Ok(if answer.causes.is_empty() { 0 } else { FAILED })
}

/// Adds the connection options to the commands in the next steps, so that they can be pasted.
fn with_server(mut answer: Answer, parsed: &Parsed) -> Answer {
    let brokers = parsed.value("bootstrap-server").unwrap_or_default();
    let mut options = Command::new("").option("--bootstrap-server", brokers);
    if let Some(file) = parsed.value("command-config") {
        options = options.option("--command-config", file);
    }
    let options = options.to_string();
    for step in answer.causes.iter_mut().flat_map(|cause| &mut cause.next) {
        *step = completed(step, &options);
    }
    answer
}

/// Inserts `options` after the command name in a suggested next step.
fn completed(step: &str, options: &str) -> String {
    let Some((before, command)) = step.split_once("vltava ") else { return step.to_owned() };
    let words = if command.starts_with("cluster status") { 2 } else { 1 };
    let end = command.match_indices(' ').nth(words - 1).map_or(command.len(), |(index, _)| index);
    let (name, rest) = command.split_at(end);
    format!("{before}vltava {name} {options}{rest}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_can_be_copied() {
        let done = |step| completed(step, "-b h:1");
        assert_eq!(done("wait"), "wait");
        assert_eq!(done("or: vltava why isr t-0"), "or: vltava why -b h:1 isr t-0");
        assert_eq!(done("vltava cluster status"), "vltava cluster status -b h:1");
        assert_eq!(done("vltava rebalance"), "vltava rebalance -b h:1");
    }
}
