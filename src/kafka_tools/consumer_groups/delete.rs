//! `--delete` and `--delete-offsets`.

use std::collections::BTreeMap;

use super::groups::selected_groups;
use super::scope::partitions;
use super::{Failure, print_error};
use crate::columns::Table;
use crate::group_types::Deletion;
use vltava_client::admin::groups;
use vltava_client::cluster::CoordinatorKind;
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::PartitionId;
use vltava_protocol::wire::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
    OffsetDeleteResponse,
};
use vltava_tools::options::{Exception, Given};
use vltava_tools::{say, say_line};

/// Deletes the selected groups, and prints the outcomes.
pub(super) async fn delete(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    let mut deletion = Deletion::new("consumer");
    for group in selected_groups(cluster, given).await? {
        let outcome = delete_group(cluster, &group).await;
        deletion.add(group, outcome);
    }
    deletion.print();
    crate::destroyed::tell(cluster, "Deleted the offsets of", &deletion.deleted).await;
    Ok(())
}

/// Deletes a group of any type. Retries until the deadline.
pub(crate) async fn delete_group(cluster: &mut Cluster, group: &str) -> Result<(), Exception> {
    Ok(cluster.retry(async |cluster| groups::delete(cluster, group).await).await?)
}

pub(super) async fn delete_offsets(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    let group = given.value("group")?.unwrap_or_default().to_owned();
    let named = partitions(cluster, &given.values("topic")).await?;
    delete_group_offsets(cluster, group, named).await
}

/// Deletes the offsets of `group` in the partitions `named`, and prints the outcome for each
/// partition. `named` has `None` for a topic that does not exist.
pub(crate) async fn delete_group_offsets(
    cluster: &mut Cluster,
    group: String,
    named: BTreeMap<String, Option<Vec<PartitionId>>>,
) -> Result<(), Failure> {
    // The topic, the partition and the error code of each row of the output.
    let mut rows: Vec<(String, String, i16)> = Vec::new();
    let mut topics = Vec::new();
    for (name, partitions) in named {
        let Some(partitions) = partitions else {
            let code = ErrorCode::UnknownTopicOrPartition.code();
            rows.push((name, "-".to_owned(), code));
            continue;
        };
        let partitions = partitions
            .into_iter()
            .map(|partition_index| OffsetDeleteRequestPartition {
                partition_index,
                ..Default::default()
            })
            .collect();
        topics.push(OffsetDeleteRequestTopic { name, partitions, ..Default::default() });
    }

    let request = OffsetDeleteRequest { group_id: group.clone(), topics, ..Default::default() };
    // `ask_coordinator` takes the request for failed if this closure returns a code other than 0.
    // Return only retriable errors, because all others are printed in the rows of the partitions.
    let retriable_error_code = |answer: &OffsetDeleteResponse| {
        let code = ErrorCode::from_code(answer.error_code).filter(|code| code.is_retriable());
        code.map_or(0, ErrorCode::code)
    };
    let answer = cluster
        .ask_coordinator(CoordinatorKind::Group, &group, &request, retriable_error_code)
        .await?;

    // Add a row for each partition of the request.
    let mut has_failed_partition = false;
    if answer.error_code == 0 {
        for topic in answer.topics {
            for partition in topic.partitions {
                has_failed_partition |= partition.error_code != 0;
                rows.push((
                    topic.name.clone(),
                    partition.partition_index.to_string(),
                    partition.error_code,
                ));
            }
        }
    } else {
        // The request as a whole was refused: show its error for each partition.
        for topic in request.topics {
            for partition in topic.partitions {
                let index = partition.partition_index.to_string();
                rows.push((topic.name.clone(), index, answer.error_code));
            }
        }
    }

    match ErrorCode::from_code(answer.error_code) {
        Some(ErrorCode::None) if has_failed_partition => {
            print_error("Some partitions have failed: see their rows.");
        }
        Some(ErrorCode::None) => {
            say_line(&format!("Request succeeded for deleting offsets from group {group}."));
        }
        code => print_error(code.unwrap_or(ErrorCode::UnknownServerError).message()),
    }

    let status = |code| match ClientError::check(code, None) {
        Ok(()) => "Successful".to_owned(),
        Err(error) => format!("Error: {}", Exception::from(error)),
    };
    let table = Table::new(&rows)
        .fixed("TOPIC", 15, |(topic, ..)| topic)
        .fixed("PARTITION", 10, |(_, partition, _)| partition)
        .fixed("STATUS", 15, |(.., code)| status(*code));
    say(&format!("\n{}", table.tight().text()));

    // After a failed partition, Kafka's tool still exits with 0. Under Vltava's own conventions the
    // tool fails.
    if rows.iter().any(|(.., code)| *code != 0) {
        vltava_tools::output::note_soft_failure();
    }
    // If anything was deleted, say so on standard error, with the cluster's name.
    if rows.iter().any(|(.., code)| *code == 0) {
        crate::destroyed::tell(cluster, "Deleted offsets of", &[group]).await;
    }
    Ok(())
}
