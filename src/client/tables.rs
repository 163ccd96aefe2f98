//! The Iceberg tables of a cluster, each with the report of its writer.
//!
//! Vltava can write a topic as an Apache Iceberg table. One broker at a time is the table's *writer*.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::admin::settings::alter_request;
use crate::{ClientError, Cluster};
use vltava_protocol::extensions::{TABLE_RESOURCE, tag};
use vltava_protocol::json::{decode, encode};
use vltava_protocol::mirrors::resource_with;
use vltava_protocol::problems::Code;
use vltava_protocol::tables::{Order, Outcome, Status};
use vltava_protocol::types::NodeId;
use vltava_protocol::wire::messages::describe_log_dirs::DescribeLogDirsRequest;

/// The time that each broker has to accept a connection and a login, and to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Lists the tables of the cluster, by asking all brokers. A table that should be written, and for
/// which no broker reports as the writer, gets a problem that says so. Fails if no broker reports any
/// list.
pub async fn list(cluster: &mut Cluster) -> Result<Vec<Status>, ClientError> {
    // The question travels in a tagged field of DescribeLogDirs, which Kafka's brokers ignore.
    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    request.unknown_tags.push(tag::TABLES, &[]);
    let brokers = cluster.node_ids().await?;

    let mut reports: Vec<Vec<Status>> = Vec::new();
    let mut failure =
        ClientError::Unsupported("the brokers run Apache Kafka, or Vltava before 0.3.0".to_owned());
    for (id, answer) in cluster.ask_each(&brokers, &request, ANSWER_MAX).await {
        let checked =
            answer.and_then(|answer| ClientError::check(answer.error_code, None).map(|()| answer));
        let answer = match checked {
            Ok(answer) => answer,
            Err(error) => {
                failure = error;
                continue;
            }
        };

        // A broker that knows no tables leaves the field out.
        let Some(bytes) = answer.unknown_tags.get(tag::TABLES) else { continue };
        let report = decode(bytes).map_err(|why| {
            ClientError::Unsupported(format!("broker {id} sends an unreadable answer: {why}"))
        })?;
        reports.push(report);
    }

    if reports.is_empty() {
        return Err(failure);
    }

    // Every broker lists a table. The writer's report comes last, and so replaces the others.
    let mut statuses = reports.concat();
    statuses.sort_by_key(|table| table.writer.is_some());
    let mut tables = BTreeMap::new();
    for mut table in statuses {
        if table.writer.is_none() && !["off", "deleted"].contains(&table.mode.as_str()) {
            let text = format!("no broker says that it writes the table of {}", table.topic);
            table.problems.push(Code::Unanswered.problem(text));
        }
        tables.insert((table.name.clone(), table.topic.clone()), table);
    }
    Ok(tables.into_values().collect())
}

/// Gives an order to a broker, or asks for its outcome.
pub async fn order(
    cluster: &mut Cluster,
    broker: NodeId,
    table: &str,
    order: &Order,
) -> Result<Outcome, ClientError> {
    let mut request =
        alter_request(vec![resource_with::<&str>((TABLE_RESOURCE, table), "order", [])]);
    request.unknown_tags.push(tag::TABLES, encode(order).as_bytes());
    let answers = cluster.ask_each(&[broker], &request, ANSWER_MAX).await;
    let (_, answer) = answers.into_iter().next().expect("each broker has a result");
    let answer = answer?;

    for result in answer.responses {
        ClientError::check(result.error_code, result.error_message)?;
    }
    let outcome = answer.unknown_tags.get(tag::TABLES).and_then(|json| decode(json).ok());
    outcome.ok_or_else(|| ClientError::Unsupported(format!("broker {broker} runs another release")))
}
