//! Asks brokers for problems that keep them from serving: full or failed log directories, and everything that a Vltava
//! node reports beyond Kafka's protocol.
//!
//! Such a report is a tagged field with one line for each problem. It is present only while something is wrong, and
//! other clients ignore it.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::{ClientError, Cluster};
use vltava_network::dependency::{self, Report};
use vltava_protocol::extensions::tag;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
};

/// The suffix of [`does_not_answer`], by which tools recognise that kind of problem.
const HANGS: &str = " does not answer";
/// The words by which tools recognise a master key that a node still has.
const KEY_IS_KEPT: &str = " stays in use, ";
/// The response timeout for one broker, and the total timeout for all brokers.
const ANSWER_MAX: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(6)];

/// Something that is wrong with a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The node that has the problem.
    pub node: NodeId,
    /// The kind of problem.
    pub kind: Kind,
    /// A description that does not name the node.
    pub text: String,
}

/// The kinds of problems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A log directory is full. The flag says whether it holds any of the requested partitions.
    Full(bool),
    /// A log directory has failed.
    Offline,
    /// The disk of a log directory hangs, or has only just recovered.
    Hung,
    /// A master key is missing, or Vault has not given it. The flag says whether the node still has it from before.
    MasterKey(bool),
    /// The node itself reports that a part of it does not work.
    Reported,
    /// The node works, but the operator should know: a wrong clock, a setting without effect, paused deletions.
    Notice,
    /// Records that may have been acknowledged were cut from a log, and are kept beside it.
    SetAside,
    /// The state of another service that the node needs. A restart would not change it.
    Service(Service),
    /// The broker has not responded. It may be healthy but unreachable from here.
    Unanswered,
}

/// The state of another service, as tools tell it apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Nothing is wrong.
    Fine,
    /// Single requests fail, or a credential will end.
    Impaired,
    /// It is away or busy, or refuses the node.
    Down,
}

/// Adds the state of this process's other services to the tagged fields of a response, as their last one.
pub fn attach_services(tags: &mut UnknownTags) {
    let line = |one: &Report| {
        let state = one.state.name();
        format!("{state} {}: {}", one.service, if one.why.is_empty() { state } else { &one.why })
    };
    let lines: Vec<_> = dependency::reports().iter().map(line).collect();
    if !lines.is_empty() {
        tags.push(tag::SERVICES, lines.join("\n").as_bytes());
    }
}

fn service(node: NodeId, line: &str) -> Option<Problem> {
    let (state, text) = line.split_once(' ')?;
    let state = match state {
        "idle" | "working" => Service::Fine,
        "unavailable" | "refusing" => Service::Down,
        _ => Service::Impaired,
    };
    Some(Problem { node, kind: Kind::Service(state), text: text.to_owned() })
}

/// The problem description for a full log directory.
pub fn no_room(path: &str) -> String {
    format!("the directory {path} has no room")
}

/// The problem description for a failed log directory.
pub fn has_failed(path: &str) -> String {
    format!("the directory {path} has failed")
}

/// The problem description for a log directory whose disk hangs.
pub fn does_not_answer(path: &str) -> String {
    format!("the disk of the directory {path}{HANGS}")
}

/// Adds a node's report to the tagged fields of a response, if there is something to report.
pub fn attach(tags: &mut UnknownTags, lines: &[String]) {
    if !lines.is_empty() {
        tags.push(tag::PROBLEMS, lines.join("\n").as_bytes());
    }
}

/// Adds a broker's lines about records that are set aside, and its notices, to the tagged fields of a response, after
/// its report. Earlier tools would take them for failures if they were in that.
pub fn attach_notices(tags: &mut UnknownTags, set_aside: &[String], notices: &[String]) {
    for (tag, lines) in [(tag::SET_ASIDE, set_aside), (tag::NOTICES, notices)] {
        if !lines.is_empty() {
            tags.push(tag, lines.join("\n").as_bytes());
        }
    }
}

/// The report of `node` in the tagged fields of its response.
pub fn reported(node: NodeId, tags: &UnknownTags) -> Vec<Problem> {
    let text = |tag| String::from_utf8_lossy(tags.get(tag).unwrap_or_default());
    let problem = |line: &str| {
        let kind = match line.split_once(": ").map_or(line, |(problem, _)| problem) {
            key if key.starts_with("the master key ") => Kind::MasterKey(key.contains(KEY_IS_KEPT)),
            _ if line.starts_with("the disk of") && line.ends_with(HANGS) => Kind::Hung,
            _ => Kind::Reported,
        };
        Problem { node, kind, text: line.to_owned() }
    };
    let (problems, services) = (text(tag::PROBLEMS), text(tag::SERVICES));
    problems
        .lines()
        .map(problem)
        .chain(services.lines().filter_map(|line| service(node, line)))
        .collect()
}

/// The problems of all unfenced brokers. Empty for a user who may not describe the cluster.
pub async fn of_brokers(
    cluster: &mut Cluster,
    partitions: Vec<DescribableLogDirTopic>,
) -> Result<Vec<Problem>, ClientError> {
    let mut all = with_services(cluster, partitions).await?;
    all.retain(|one| one.kind != Kind::Service(Service::Fine));
    Ok(all)
}

/// As [`of_brokers`], and also the services with which nothing is wrong.
pub async fn with_services(
    cluster: &mut Cluster,
    partitions: Vec<DescribableLogDirTopic>,
) -> Result<Vec<Problem>, ClientError> {
    let request = DescribeLogDirsRequest { topics: Some(partitions), ..Default::default() };
    let (nodes, mut problems) = (cluster.node_ids().await?, Vec::new());
    let end = Instant::now() + ANSWER_MAX[1];
    for node in nodes {
        let asked = async { cluster.node(node).await?.ask(&request).await };
        match timeout_at(end.min(Instant::now() + ANSWER_MAX[0]), asked).await {
            Ok(Ok(answer)) => problems.extend(in_answer(node, &answer)),
            _ => {
                let text = "does not answer here, so its disks are unknown".to_owned();
                problems.push(Problem { node, kind: Kind::Unanswered, text });
            }
        }
    }
    Ok(problems)
}

fn in_answer(node: NodeId, answer: &DescribeLogDirsResponse) -> Vec<Problem> {
    let of_dir = |dir: &DescribeLogDirsResult| {
        if dir.error_code != 0 {
            return Some(Problem { node, kind: Kind::Offline, text: has_failed(&dir.log_dir) });
        }
        let kind = Kind::Full(dir.topics.iter().any(|topic| !topic.partitions.is_empty()));
        (dir.total_bytes > 0 && dir.usable_bytes == 0).then(|| Problem {
            node,
            kind,
            text: no_room(&dir.log_dir),
        })
    };
    let lines = |(tag, kind)| {
        let text = String::from_utf8_lossy(answer.unknown_tags.get(tag).unwrap_or_default());
        Vec::from_iter(text.lines().map(|line| Problem { node, kind, text: line.into() }))
    };
    let notices =
        [(tag::SET_ASIDE, Kind::SetAside), (tag::NOTICES, Kind::Notice)].map(lines).concat();
    let of_dirs = answer.results.iter().filter_map(of_dir);
    of_dirs.chain(reported(node, &answer.unknown_tags)).chain(notices).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_and_failed_directories_and_reports_are_problems() {
        let dir = |path: &str, error_code, total_bytes, usable_bytes| DescribeLogDirsResult {
            log_dir: path.to_owned(),
            error_code,
            total_bytes,
            usable_bytes,
            ..Default::default()
        };
        let results = vec![
            dir("/a", 0, 9, 1),
            dir("/b", 0, 9, 0),
            dir("/c", 56, -1, -1),
            dir("/d", 0, -1, -1),
        ];
        let mut answer = DescribeLogDirsResponse { results, ..Default::default() };
        attach(&mut answer.unknown_tags, &[]);
        assert!(answer.unknown_tags.is_empty());
        attach(&mut answer.unknown_tags, &["one".to_owned(), "two".to_owned()]);
        let texts: Vec<_> = in_answer(1, &answer).into_iter().map(|one| one.text).collect();
        assert_eq!(texts, [&*no_room("/b"), &*has_failed("/c"), "one", "two"]);
    }
}
