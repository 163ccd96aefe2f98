//! `--compare`: has the brokers compare all records of the replicas now, and prints the result. Kafka's tool lacks it.

use crate::options::Exception;
use crate::say;
use crate::tool::IncludeList;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::comparison::{Answer, Question, Subject};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsResponse;

/// The exit code if replicas differ, and if none does, but some could not be compared.
const DIFFERENT: i32 = 1;
const UNKNOWN: i32 = 2;

/// Compares the partitions of `topics`, one at a time. Returns the exit code.
pub(super) async fn compare(cluster: &mut Cluster, topics: &IncludeList) -> Result<i32, Exception> {
    let mut all = cluster.metadata(None, false).await?.topics;
    all.sort_by(|one, other| one.name.cmp(&other.name));
    let (mut equal, mut different, mut unknown, mut alone) = (0, 0, 0, 0);
    for mut topic in all {
        let name = topic.name.unwrap_or_default();
        if !topics.includes(&name)? {
            continue;
        }
        topic.partitions.sort_by_key(|partition| partition.partition_index);
        for partition in topic.partitions {
            if partition.replica_nodes.len() == 1 {
                alone += 1;
                continue;
            }
            let number = partition.partition_index;
            let question =
                Question { topic_id: topic.topic_id, partition: number, subject: Subject::Verdict };
            let why = match ask(cluster, partition.leader_id, question).await? {
                Answer::Different(difference) => {
                    different += 1;
                    say(&format!("{name}-{number}: {difference}\n"));
                    continue;
                }
                Answer::Equal(brokers) => {
                    match partition.replica_nodes.iter().find(|node| !brokers.contains(node)) {
                        None => {
                            equal += 1;
                            continue;
                        }
                        Some(node) if partition.isr_nodes.contains(node) => {
                            format!("broker {node} runs Apache Kafka or an earlier Vltava")
                        }
                        Some(node) => format!("broker {node} is not in sync"),
                    }
                }
                Answer::Unknown(why) => why,
                _ => "its leader has answered another question".to_owned(),
            };
            unknown += 1;
            say(&format!("{name}-{number}: unknown: {why}\n"));
        }
    }
    if equal + different + unknown + alone == 0 {
        say("No topic matches --topics-include, or this user may describe none.\n");
        return Ok(UNKNOWN);
    }
    say(&format!(
        "Partitions: {equal} equal, {different} different, {unknown} unknown, {alone} with one replica.\n"
    ));
    if different > 0 {
        say("Nothing was changed. docs/recovery.md says what to do, under \"Replicas differ\".\n");
        return Ok(DIFFERENT);
    }
    Ok(if unknown > 0 { UNKNOWN } else { 0 })
}

/// Asks the leader until it has an answer. Fails if the user lacks the permission.
async fn ask(
    cluster: &mut Cluster,
    leader: NodeId,
    question: Question,
) -> Result<Answer, Exception> {
    if leader < 0 {
        return Ok(Answer::Unknown("it has no leader".into()));
    }
    loop {
        let asked: Result<DescribeLogDirsResponse, ClientError> =
            async { cluster.node(leader).await?.ask(&question.request()).await }.await;
        let response = match asked {
            Ok(response) => response,
            Err(error) => {
                return Ok(Answer::Unknown(format!("broker {leader} does not answer: {error}")));
            }
        };
        if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            let class = "org.apache.kafka.common.errors.ClusterAuthorizationException";
            return Err(Exception::new(
                class,
                "--compare needs the permission Alter on the cluster.",
            ));
        }
        match Answer::of(&response) {
            Ok(Answer::Pending) => {}
            Ok(answer) => return Ok(answer),
            Err(why) => return Ok(Answer::Unknown(format!("broker {leader} {why}"))),
        }
    }
}
