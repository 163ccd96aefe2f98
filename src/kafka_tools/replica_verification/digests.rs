//! `--compare`: has the brokers compare all records of the replicas now, and prints the result. Kafka's tool lacks it.

use vltava_client::{ClientError, Cluster, admin};
use vltava_protocol::comparison::{Answer, Question, Subject};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsResponse;
use vltava_tools::options::Exception;
use vltava_tools::say;
use vltava_tools::tool::IncludeList;

/// The exit code if replicas differ.
const DIFFERENT: i32 = 1;
/// The exit code if no replicas differ, but some could not be compared.
const UNKNOWN: i32 = 2;

/// Asks the leader of each partition of `topics` to compare its replicas, and prints those that
/// differ or cannot be compared. Returns the exit code: 0 only if all are known to be equal.
pub(super) async fn compare(cluster: &mut Cluster, topics: &IncludeList) -> Result<i32, Exception> {
    // Also list the "hidden" topics, which the user may not describe. They count as unknown, so
    // that the tool does not report success without having checked them.
    let mut described = admin::topics::metadata_with_hidden(cluster).await?.topics;
    described.sort_by(|left, right| left.name.cmp(&right.name));

    // The number of partitions with each result.
    let mut equal = 0;
    let mut different = 0;
    let mut unknown = 0;
    let mut single_replica = 0;
    for mut topic in described {
        let name = topic.name.take().unwrap_or_default();
        if !topics.includes(&name)? {
            continue;
        }
        if admin::topics::is_hidden(&topic) {
            unknown += 1;
            say(&format!("{name}: unknown: this user lacks the permission Describe on it\n"));
        }

        topic.partitions.sort_by_key(|partition| partition.partition_index);
        for partition in topic.partitions {
            if partition.replica_nodes.len() == 1 {
                single_replica += 1;
                continue;
            }

            let number = partition.partition_index;
            let question =
                Question { topic_id: topic.topic_id, partition: number, subject: Subject::Verdict };
            // `ask` waits for the leader's verdict. It returns `None` if the user lacks the
            // permission.
            let Some(answer) = ask(cluster, partition.leader_id, question).await else {
                say("Unknown: --compare needs the permission Alter on the cluster.\n");
                return Ok(UNKNOWN);
            };
            // Equal and different partitions are done here. The other answers give the reason why
            // the result is unknown.
            let why = match answer {
                Answer::Different(difference) => {
                    different += 1;
                    say(&format!("{name}-{number}: {difference}\n"));
                    continue;
                }
                // The answer names the brokers that were compared, which must be all replicas.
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

    if equal + different + unknown + single_replica == 0 {
        say("No topic matches --topics-include, or this user may describe none.\n");
        return Ok(UNKNOWN);
    }
    say(&format!(
        "Partitions: {equal} equal, {different} different, {unknown} unknown, {single_replica} with one replica.\n"
    ));
    if different > 0 {
        say(
            "Nothing was changed. docs/recover/partitions.md says what to do, under \"Replicas differ\".\n",
        );
        return Ok(DIFFERENT);
    }
    Ok(if unknown > 0 { UNKNOWN } else { 0 })
}

/// Asks the leader for its verdict, again and again while the comparison is pending. Returns
/// `None` if the user lacks the permission.
async fn ask(cluster: &mut Cluster, leader: NodeId, question: Question) -> Option<Answer> {
    if leader < 0 {
        return Some(Answer::Unknown("it has no leader".into()));
    }
    loop {
        let asked: Result<DescribeLogDirsResponse, ClientError> =
            async { cluster.node(leader).await?.ask(&question.request()).await }.await;
        let response = match asked {
            Ok(response) => response,
            Err(error) => {
                return Some(Answer::Unknown(format!("broker {leader} does not answer: {error}")));
            }
        };
        if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            return None;
        }
        match Answer::from_response(&response) {
            Ok(Answer::Pending) => {}
            Ok(answer) => return Some(answer),
            Err(why) => return Some(Answer::Unknown(format!("broker {leader} {why}"))),
        }
    }
}
