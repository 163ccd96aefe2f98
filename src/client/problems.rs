//! Asks brokers for their problems: full or failed log directories, and everything that a Vltava node reports beyond
//! Kafka's protocol ([`vltava_protocol::problems`]).

use std::time::Duration;

use tokio::io::AsyncWriteExt;

use crate::connection::read_frame;
use crate::{ClientError, Cluster, Route, Settings};
use vltava_network::dependency::{self, Report};
use vltava_network::tls;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::problems::{self, Code, Problem, Severity};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::exchange;
use vltava_protocol::wire::messages::api_versions::ApiVersionsRequest;
use vltava_protocol::wire::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsRequest, DescribeLogDirsResponse,
};

/// The time that each broker has to accept a connection and a login, and to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Adds the state of the external services that this process depends on to the tagged fields of a
/// response, as the last field.
pub fn attach_services(tags: &mut UnknownTags) {
    let lines: Vec<_> = dependency::reports().iter().map(format_service).collect();
    if !lines.is_empty() {
        tags.push(tag::SERVICES, lines.join("\n").as_bytes());
    }
}

/// One line of the tagged field: `STATE SERVICE: REASON`.
fn format_service(report: &Report) -> String {
    let state = report.state.name();
    format!(
        "{state} {}: {}",
        report.service,
        if report.why.is_empty() { state } else { &report.why }
    )
}

/// The problems of the external services that this process depends on.
pub fn service_problems() -> Vec<Problem> {
    dependency::reports()
        .into_iter()
        .filter_map(|report| parse_service(0, &format_service(&report)))
        .filter(|problem| problem.severity != Severity::Fine)
        .collect()
}

/// Makes a new connection and one request, to find out whether TLS and the login work. Returns the
/// [`refusal`], if there is one.
pub async fn try_connecting(route: &Route, address: &str, client_id: &str) -> Option<String> {
    // Not a `Connection`, which keeps no reason for its end.
    let trial = async {
        let (stream, _attempt) =
            route.transport.connect(address, Settings::default().buffers).await?;
        let (mut stream, _) = route.security.protect(stream, address, client_id).await?;
        let request = exchange::frame(&ApiVersionsRequest::default(), 0, 0, Some(client_id))?;
        // A peer that has closed the connection may have sent its reason first.
        if stream.write_all(&request).await.is_ok() {
            let _ = stream.flush().await;
        }
        Ok::<_, ClientError>(read_frame(&mut stream, None).await?)
    };
    refusal(&tokio::time::timeout(ANSWER_MAX, trial).await.ok()?.err()?)
}

/// The reason why a new connection has failed, if that is TLS or the login, and not the network.
pub fn refusal(error: &ClientError) -> Option<String> {
    match error {
        ClientError::Tls(why) | ClientError::Login(why) => Some(OnOneLine(why).to_string()),
        // In TLS 1.3, a client learns only with the first response that its certificate is refused.
        ClientError::Disconnected(error)
            if matches!(
                tls::cause(error),
                tls::Cause::RefusedByPeer | tls::Cause::NoCertificate
            ) =>
        {
            Some(tls::explain(error))
        }
        _ => None,
    }
}

/// Parses a line from [`format_service`] into a problem of `node`.
fn parse_service(node: NodeId, line: &str) -> Option<Problem> {
    let (state, text) = line.split_once(' ')?;
    let severity = match state {
        "idle" | "working" => Severity::Fine,
        "unavailable" | "refusing" => Severity::Attention,
        _ => Severity::Notice,
    };
    Some(Problem { severity, ..Code::Service.problem(text).on(node) })
}

/// The report of `node` in the tagged fields of its response, with the state of each of its services.
pub fn reported(node: NodeId, tags: &UnknownTags) -> Vec<Problem> {
    let services = String::from_utf8_lossy(tags.get(tag::SERVICES).unwrap_or_default());
    let mut problems = problems::attached(node, tags);
    problems.extend(services.lines().filter_map(|line| parse_service(node, line)));
    problems
}

/// The problems of all unfenced brokers. Given `partitions`, a full directory counts only if it has one of them. A
/// user who may not describe the cluster gets nothing from a broker that answers.
pub async fn broker_problems(
    cluster: &mut Cluster,
    partitions: Vec<DescribableLogDirTopic>,
) -> Result<Vec<Problem>, ClientError> {
    let brokers = cluster.node_ids().await?;
    let mut problems = with_services(cluster, &brokers, partitions).await;
    problems.retain(|problem| problem.severity != Severity::Fine);
    Ok(problems)
}

/// Asks `brokers` for their problems, and for the state of the external services that they depend on,
/// including those that work. A broker that does not answer is a problem too.
///
/// Given `partitions`, a full log directory counts only if it has one of them.
pub async fn with_services(
    cluster: &mut Cluster,
    brokers: &[NodeId],
    partitions: Vec<DescribableLogDirTopic>,
) -> Vec<Problem> {
    let is_for_all = partitions.is_empty();
    // The question travels in a tagged field of DescribeLogDirs, which Kafka's brokers ignore.
    let request =
        DescribeLogDirsRequest { topics: Some(partitions), unknown_tags: problems::question() };

    let mut problems = Vec::new();
    for (node, answer) in cluster.ask_each(brokers, &request, ANSWER_MAX).await {
        let answer =
            answer.and_then(|answer| ClientError::check(answer.error_code, None).map(|()| answer));
        match answer {
            Ok(answer) => problems.extend(in_answer(node, &answer, is_for_all)),
            // A user who may not describe the cluster learns nothing, which is no problem of the broker.
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {}
            Err(error) => {
                let text = format!("does not answer here, so its disks are unknown: {error}");
                problems.push(Code::Unanswered.problem(text).on(node));
            }
        }
    }
    problems
}

/// The problems in one broker's response: failed and full log directories, and its own report.
/// Unless `is_for_all`, a full directory counts only if it has one of the requested partitions.
fn in_answer(node: NodeId, answer: &DescribeLogDirsResponse, is_for_all: bool) -> Vec<Problem> {
    let mut problems = Vec::new();
    for dir in &answer.results {
        let matters = is_for_all || dir.topics.iter().any(|topic| !topic.partitions.is_empty());
        let is_full = dir.total_bytes > 0 && dir.usable_bytes == 0;
        if dir.error_code != 0 {
            problems.push(Problem::has_failed(&dir.log_dir).on(node));
        } else if is_full && matters {
            problems.push(Problem::no_room(&dir.log_dir).on(node));
        }
    }
    problems.extend(reported(node, &answer.unknown_tags));
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsResult;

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
        problems::attach(&UnknownTags::default(), &mut answer.unknown_tags, &[]);
        assert!(answer.unknown_tags.is_empty());
        problems::attach(&problems::question(), &mut answer.unknown_tags, &[Problem::hangs("/a")]);
        let all = [Problem::no_room("/b"), Problem::has_failed("/c"), Problem::hangs("/a")];
        assert_eq!(in_answer(0, &answer, true), all);
        // The full directory has none of the partitions that were asked for.
        assert_eq!(in_answer(0, &answer, false), all[1..]);
    }
}
