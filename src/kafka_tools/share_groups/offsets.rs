//! The offsets at which the partitions of a share group begin: reads, resets and deletes them.

use std::collections::BTreeMap;

use super::describe::describe_group;
use crate::columns::Table;
use crate::consumer_groups::reset::{
    Offsets, exported, in_order, plan, print_error_beside_plan, table, within_range,
};
use crate::consumer_groups::scope::{check_existing, existing_partitions};
use crate::consumer_groups::{Failure, plan_file, print_error};
use vltava_client::admin::groups::{self, ask_group};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::messages::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
};
use vltava_tools::options::{Exception, Given};
use vltava_tools::say;

/// The position of a share group in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// The start offset: all records before it are acknowledged or archived.
    pub(super) start: Offset,
    pub(super) leader_epoch: Option<i32>,
    /// The number of records that are to be delivered.
    pub(super) lag: Option<i64>,
}

/// Fetches the position of a group in each of its partitions. It is `None` where nothing was
/// delivered yet. Partitions with an error are left out.
pub(super) async fn positions(
    cluster: &mut Cluster,
    group: &str,
) -> Result<BTreeMap<TopicPartition, Option<Position>>, ClientError> {
    let mut positions = BTreeMap::new();
    for (place, offsets) in groups::share_offsets(cluster, group).await? {
        if offsets.error_code != 0 {
            continue;
        }
        // Negative numbers stand for unknown values.
        let position = Position {
            start: offsets.start_offset,
            leader_epoch: (offsets.leader_epoch >= 0).then_some(offsets.leader_epoch),
            lag: (offsets.lag >= 0).then_some(offsets.lag),
        };
        positions.insert(place, (position.start >= 0).then_some(position));
    }
    Ok(positions)
}

/// Plans new start offsets for a group without members, and prints them. With `--execute` they
/// are stored.
pub(super) async fn reset(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    let group = given.value("group")?.unwrap_or_default().to_owned();
    // Parsed only for its error: an invalid number is reported first, whatever the state of the
    // group.
    given.number::<Offset>("to-offset")?;
    // Only a group without members can be reset. A group that does not exist yet can be too.
    match describe_group(cluster, &group).await {
        Ok((described, _)) if !["Empty", "Dead"].contains(&described.group_state.as_str()) => {
            return Err(Failure::Fatal(Exception::plain(format!(
                "Share group '{group}' is not empty."
            ))));
        }
        Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
            return Err(Failure::Fatal(Exception::plain(error.to_string())));
        }
        _ => {}
    }

    // Without `--topic`, all partitions in which the group has a position are reset.
    let partitions = if given.has("topic") {
        existing_partitions(cluster, &given.values("topic")).await?
    } else {
        let partitions: Vec<_> = positions(cluster, &group).await?.into_keys().collect();
        check_existing(cluster, &partitions).await?;
        partitions
    };

    // The new offsets come from the file, clamped to each partition's range, or else from the
    // options.
    let planned = match given.value("from-file")? {
        Some(path) => match plan_file::read(path, std::slice::from_ref(&group))?.remove(&group) {
            Some(wanted) => within_range(cluster, wanted).await?,
            None => {
                print_error_beside_plan(given, &format!("No reset plan for group {group} found."));
                Offsets::new()
            }
        },
        None => {
            let positions = if given.has("to-current") {
                positions(cluster, &group).await?
            } else {
                BTreeMap::new()
            };
            let current = positions
                .into_iter()
                .filter_map(|(place, position)| Some((place, position?.start)));
            plan(cluster, given, partitions, &current.collect_map()).await?
        }
    };

    if given.has("execute") {
        alter(cluster, &group, &planned).await?;
    }
    // The output functions are those for consumer groups, which take the plans of several groups.
    let planned =
        if planned.is_empty() { BTreeMap::new() } else { BTreeMap::from([(group, planned)]) };
    let text = if given.has("export") {
        let names_groups = false;
        exported(&planned, names_groups)
    } else if planned.is_empty() {
        "\n".to_owned()
    } else {
        table(&planned)
    };
    say(&text);
    Ok(())
}

/// Stores the start offsets. If partitions fail, the error is that of the first, with a list of
/// all of them.
async fn alter(cluster: &mut Cluster, group: &str, offsets: &Offsets) -> Result<(), Exception> {
    let failed = BTreeMap::from_iter(groups::alter_share_offsets(cluster, group, offsets).await?);
    let places: Offsets = failed.keys().map(|place| (place.clone(), 0)).collect_map();
    let Some(error) = failed.into_values().next() else { return Ok(()) };
    let places: Vec<_> = in_order(&places).map(|(place, _)| place.to_string()).collect();
    let mut thrown = Exception::from(error);
    thrown.message =
        format!("{} These partitions keep their offsets: [{}]", thrown.message, places.join(", "));
    Err(thrown)
}

/// Deletes the group's offsets in the named topics, and prints the outcome for each topic.
pub(super) async fn delete(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    let group = given.value("group")?.unwrap_or_default();
    // The error for each topic, if it has one.
    let mut topics: BTreeMap<&str, Option<ClientError>> =
        given.values("topic").into_iter().map(|topic| (topic, None)).collect_map();
    let requested = topics.keys().map(|topic| DeleteShareGroupOffsetsRequestTopic {
        topic_name: (*topic).to_owned(),
        ..Default::default()
    });
    let request = DeleteShareGroupOffsetsRequest {
        group_id: group.to_owned(),
        topics: requested.collect(),
        ..Default::default()
    };

    match ask_group(cluster, group, &request).await {
        Ok(answer) => {
            for result in answer.responses {
                let done = ClientError::check(result.error_code, result.error_message);
                if let Some(topic) = topics.get_mut(result.topic_name.as_str()) {
                    *topic = done.err();
                }
            }
        }
        Err(error) => {
            // The whole request was refused: its error is shown for each topic.
            print_error(&error.to_string());
            for topic in topics.values_mut() {
                let code = error.code().unwrap_or(ErrorCode::UnknownServerError);
                *topic = Some(ClientError::api(code.code(), Some(error.to_string())));
            }
        }
    }

    // After a failed topic, Kafka's tool still exits with 0. Under Vltava's conventions it fails.
    if topics.values().any(Option::is_some) {
        vltava_tools::output::note_soft_failure();
    }

    let rows = Vec::from_iter(topics);
    let status =
        |error: Option<_>| error.map_or("Successful".to_owned(), |error| format!("Error: {error}"));
    let table = Table::new(&rows).fit("TOPIC", |(topic, _)| topic);
    say(&format!("\n{}", table.last("STATUS", |(_, error)| status(error.as_ref()))));
    Ok(())
}
