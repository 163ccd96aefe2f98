//! `--describe`: prints the offsets and lag, the members or the states of streams groups.

use std::collections::BTreeMap;

use super::offsets::{Lag, lags};
use super::{STREAMS, topology};
use crate::columns::{Table, or_dash};
use crate::consumer_groups::{Failure, print_error};
use crate::hash_order::sort_as_hash_map;
use vltava_client::admin::groups::{ask_group, only_group};
use vltava_client::cluster::{CoordinatorKind, Node};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::streams_group_describe::{
    Assignment, DescribedGroup, StreamsGroupDescribeRequest, TaskIds,
};
use vltava_tools::options::{Exception, Given};
use vltava_tools::say;
use vltava_tools::tool::joined;

/// Prints the selected groups, in the view that the options ask for. The default is their offsets.
/// Returns the exit code, which is 1 if a topology was asked for and could not be printed.
pub(super) async fn describe(cluster: &mut Cluster, given: &Given) -> Result<i32, Failure> {
    let verbose = given.has("verbose");
    let with_topology = given.has("topology");
    let mut code = 0;
    for name in STREAMS.selected(cluster, given).await? {
        let (group, coordinator) =
            describe_group(cluster, &name, with_topology).await.map_err(Exception::from)?;
        if with_topology {
            if !topology::print(&group) {
                code = 1;
            }
            continue;
        }
        if given.has("state") {
            print_state_note(&group);
            say(&state(&group, &coordinator, verbose));
            continue;
        }

        // The two remaining views, of members and of offsets, both come from the members' tasks. So
        // a group without members prints nothing.
        if group.members.is_empty() || group.group_state == "Dead" {
            continue;
        }
        if given.has("members") {
            print_state_note(&group);
            say(&members(&group, verbose));
        } else {
            let lags = lags(cluster, &group).await?;
            print_state_note(&group);
            say(&offsets(&group.group_id, &lags, verbose));
        }
    }
    Ok(code)
}

/// Describes a group, optionally with its topology. The error for a group that does not exist is GROUP_ID_NOT_FOUND.
pub(crate) async fn describe_group(
    cluster: &mut Cluster,
    name: &str,
    with_topology: bool,
) -> Result<(DescribedGroup, Node), ClientError> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![name.to_owned()],
        include_topology_description: with_topology,
        ..Default::default()
    };
    let group = only_group(ask_group(cluster, name, &request).await?.groups)?;
    Ok((group, cluster.coordinator(CoordinatorKind::Group, name).await?))
}

/// Prints a note about a group without members.
fn print_state_note(group: &DescribedGroup) {
    let name = OnOneLine(&group.group_id);
    match group.group_state.as_str() {
        "Dead" => print_error(&format!("Streams group '{name}' does not exist.")),
        "Empty" => say(&format!("\nError: Streams group '{name}' has no active members.\n")),
        _ => {}
    }
}

fn offsets(group: &str, lags: &BTreeMap<TopicPartition, Lag>, verbose: bool) -> String {
    let mut places: Vec<_> = lags.keys().cloned().collect();
    sort_as_hash_map(&mut places);
    let rows: Vec<_> = places.iter().filter_map(|place| lags.get_key_value(place)).collect();
    Table::new(&rows)
        .fit("GROUP", |_| group)
        .fit("TOPIC", |(place, _)| &place.topic)
        .fixed("PARTITION", 10, |(place, _)| place.partition)
        .when(verbose, |table| {
            table
                .fixed("CURRENT-OFFSET", 15, |(_, lag)| or_dash(lag.current))
                .fixed("LEADER-EPOCH", 15, |(_, lag)| or_dash(lag.epoch))
                .fixed("LOG-END-OFFSET", 15, |(_, lag)| lag.end)
        })
        .fixed("OFFSET-LAG", if verbose { 15 } else { 0 }, |(_, lag)| lag.lag)
        .tight()
        .text()
}

/// Tasks as `ACTIVE: 0:[0,1]; `.
fn tasks(name: &str, tasks: &[TaskIds]) -> String {
    if tasks.is_empty() {
        return String::new();
    }
    let texts = tasks
        .iter()
        .map(|task| format!("{}:[{}]; ", task.subtopology_id, joined(&task.partitions)));
    format!("{name}: {}", texts.collect::<String>())
}

fn format_assignment(prefix: &str, assignment: &Assignment) -> String {
    let parts = [
        ("ACTIVE", &assignment.active_tasks),
        ("STANDBY", &assignment.standby_tasks),
        ("WARMUP", &assignment.warmup_tasks),
    ];
    parts.into_iter().map(|(name, task_ids)| tasks(&format!("{prefix}{name}"), task_ids)).collect()
}

/// Formats the table of a group's members and their tasks.
fn members(group: &DescribedGroup, verbose: bool) -> String {
    let topology = group.topology.as_ref().map_or(0, |topology| topology.epoch);
    Table::new(&group.members)
        .fit("GROUP", |_| &group.group_id)
        .when(verbose, |table| {
            // Kafka prints no space after the second epoch column.
            table
                .fixed("TARGET-ASSIGNMENT-EPOCH", 25, |_| group.assignment_epoch)
                .fixed("TOPOLOGY-EPOCH", 15, |_| topology)
                .tight()
        })
        .fit("MEMBER", |member| &member.member_id)
        .when(verbose, |table| {
            table
                .fixed(
                    "MEMBER-PROTOCOL",
                    15,
                    |member| if member.is_classic { "classic" } else { "streams" },
                )
                .fixed("MEMBER-EPOCH", 15, |member| member.member_epoch)
        })
        .fit("PROCESS", |member| &member.process_id)
        .fit("CLIENT-ID", |member| &member.client_id)
        .last("ASSIGNMENTS", |member| {
            if verbose {
                format_assignment("", &member.assignment)
                    + &format_assignment("TARGET-", &member.target_assignment)
            } else {
                format_assignment("", &member.assignment)
            }
        })
}

fn state(group: &DescribedGroup, coordinator: &Node, verbose: bool) -> String {
    let Node { id, host, port } = coordinator;
    Table::new(std::slice::from_ref(group))
        .fit("GROUP", |group| &group.group_id)
        .at_least("COORDINATOR (ID)", 25, |_| format!("{host}:{port} ({id})"))
        .fit("ASSIGNOR", |group| group.assignor_name.as_deref().unwrap_or_default())
        .fixed("STATE", 25, |group| &group.group_state)
        .when(verbose, |table| {
            table.fixed("GROUP-EPOCH", 15, |group| group.group_epoch).fixed(
                "TARGET-ASSIGNMENT-EPOCH",
                25,
                |group| group.assignment_epoch,
            )
        })
        .last("#MEMBERS", |group| group.members.len())
}
