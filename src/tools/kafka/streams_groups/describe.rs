//! `--describe`: prints the offsets and lag, the members or the states of streams groups.

use std::collections::BTreeMap;

use super::STREAMS;
use super::offsets::{Lag, lags};
use super::topology;
use crate::group_types::ask_group;
use crate::hash_order::sort_as_hash_map;
use crate::kafka::consumer_groups::{Failure, column, print_error, width};
use crate::options::{Exception, Given};
use crate::say;
use vltava_client::cluster::{CoordinatorKind, Node};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::streams_group_describe::{
    Assignment, DescribedGroup, StreamsGroupDescribeRequest, TaskIds,
};

/// Runs `--describe` and returns the exit code.
pub(super) async fn describe(cluster: &mut Cluster, given: &Given) -> Result<i32, Failure> {
    let (verbose, with_topology) = (given.has("verbose"), given.has("topology"));
    let mut code = 0;
    for name in STREAMS.selected(cluster, given).await? {
        let found = describe_group(cluster, &name, with_topology).await;
        let (group, coordinator) = found.map_err(|error| Exception::from(error).in_execution())?;
        if with_topology {
            if !topology::print(&group) {
                code = 1;
            }
            continue;
        }
        if given.has("state") {
            comment(&group);
            say(&state(&group, &coordinator, verbose));
            continue;
        }
        if group.members.is_empty() || group.group_state == "Dead" {
            continue;
        }
        if given.has("members") {
            comment(&group);
            say(&members(&group, verbose));
        } else {
            let lags = lags(cluster, &group).await?;
            comment(&group);
            say(&offsets(&group.group_id, &lags, verbose));
        }
    }
    Ok(code)
}

/// Describes a group, optionally with its topology. The error for a group that does not exist is GROUP_ID_NOT_FOUND.
pub(super) async fn describe_group(
    cluster: &mut Cluster,
    name: &str,
    with_topology: bool,
) -> Result<(DescribedGroup, Node), ClientError> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![name.to_owned()],
        include_topology_description: with_topology,
        ..Default::default()
    };
    let answer = ask_group(cluster, name, &request, |answer| match answer.groups.first() {
        Some(found) => (found.error_code, found.error_message.clone()),
        None => (ErrorCode::GroupIdNotFound.code(), None),
    });
    let found = answer.await?.groups.into_iter().next().unwrap_or_default();
    Ok((found, cluster.coordinator(CoordinatorKind::Group, name).await?))
}

/// Prints a note about a group without members.
fn comment(group: &DescribedGroup) {
    let name = &group.group_id;
    match group.group_state.as_str() {
        "Dead" => print_error(&format!("Streams group '{name}' does not exist.")),
        "Empty" => print_error(&format!("Streams group '{name}' has no active members.")),
        _ => {}
    }
}

fn offsets(group: &str, lags: &BTreeMap<TopicPartition, Lag>, verbose: bool) -> String {
    let names = width([group].into_iter());
    let topics = width(lags.keys().map(|place| place.topic.as_str()));
    let line = |place: [&str; 3], parts: [&str; 4]| {
        let [group, topic, partition] = place;
        let mut line = column(group, names) + &column(topic, topics) + &column(partition, 10);
        if !verbose {
            return line + parts[3] + "\n";
        }
        for part in parts {
            line.push_str(&column(part, 15));
        }
        line.pop();
        line + "\n"
    };
    let head = ["CURRENT-OFFSET", "LEADER-EPOCH", "LOG-END-OFFSET", "OFFSET-LAG"];
    let mut text = line(["GROUP", "TOPIC", "PARTITION"], head);
    let mut places: Vec<_> = lags.keys().cloned().collect();
    sort_as_hash_map(&mut places);
    for place in places {
        let Some(lag) = lags.get(&place) else { continue };
        let number = |number: Option<i64>| number.map_or("-".to_owned(), |n| n.to_string());
        let parts =
            [number(lag.current), number(lag.epoch), lag.end.to_string(), lag.lag.to_string()];
        let partition = place.partition.to_string();
        text.push_str(&line(
            [group, &place.topic, &partition],
            parts.each_ref().map(String::as_str),
        ));
    }
    text
}

/// Tasks as `ACTIVE: 0:[0,1]; `.
fn tasks(name: &str, tasks: &[TaskIds]) -> String {
    if tasks.is_empty() {
        return String::new();
    }
    let one = |task: &TaskIds| {
        let partitions: Vec<_> = task.partitions.iter().map(ToString::to_string).collect();
        format!("{}:[{}]; ", task.subtopology_id, partitions.join(","))
    };
    format!("{name}: {}", tasks.iter().map(one).collect::<String>())
}

fn assigned(prefix: &str, assignment: &Assignment) -> String {
    let parts = [
        ("ACTIVE", &assignment.active_tasks),
        ("STANDBY", &assignment.standby_tasks),
        ("WARMUP", &assignment.warmup_tasks),
    ];
    parts.into_iter().map(|(name, all)| tasks(&format!("{prefix}{name}"), all)).collect()
}

fn members(group: &DescribedGroup, verbose: bool) -> String {
    let all = &group.members;
    let names = width([group.group_id.as_str()].into_iter());
    let ids = width(all.iter().map(|member| member.member_id.as_str()));
    let processes = width(all.iter().map(|member| member.process_id.as_str()));
    let clients = width(all.iter().map(|member| member.client_id.as_str()));
    let line = |name: &str, epochs: [&str; 2], member: [&str; 5], assignments: &str| {
        let [id, protocol, epoch, process, client] = member;
        let mut line = column(name, names);
        if verbose {
            // Kafka prints no space after the second epoch column.
            line += &(column(epochs[0], 25) + &format!("{:<15}", epochs[1]));
        }
        line.push_str(&column(id, ids));
        if verbose {
            line += &(column(protocol, 15) + &column(epoch, 15));
        }
        line + &column(process, processes) + &column(client, clients) + assignments + "\n"
    };
    let head = ["MEMBER", "MEMBER-PROTOCOL", "MEMBER-EPOCH", "PROCESS", "CLIENT-ID"];
    let epochs = ["TARGET-ASSIGNMENT-EPOCH", "TOPOLOGY-EPOCH"];
    let mut text = line("GROUP", epochs, head, "ASSIGNMENTS");
    let target = group.assignment_epoch.to_string();
    let topology = group.topology.as_ref().map_or(0, |topology| topology.epoch).to_string();
    for member in all {
        let mut assignments = assigned("", &member.assignment);
        if verbose {
            assignments.push_str(&assigned("TARGET-", &member.target_assignment));
        }
        let protocol = if member.is_classic { "classic" } else { "streams" };
        let epoch = member.member_epoch.to_string();
        let columns: [&str; 5] =
            [&member.member_id, protocol, &epoch, &member.process_id, &member.client_id];
        text.push_str(&line(&group.group_id, [&target, &topology], columns, &assignments));
    }
    text
}

fn state(group: &DescribedGroup, coordinator: &Node, verbose: bool) -> String {
    let coordinator = format!("{}:{} ({})", coordinator.host, coordinator.port, coordinator.id);
    let names = width([group.group_id.as_str()].into_iter());
    let wide = width([coordinator.as_str()].into_iter()).max(25);
    let assignor = group.assignor_name.as_deref().unwrap_or_default();
    let assignors = width([assignor].into_iter());
    let line = |parts: [&str; 7]| {
        let [name, coordinator, assignor, state, epoch, target, members] = parts;
        let mut line = column(name, names) + &column(coordinator, wide);
        line += &(column(assignor, assignors) + &column(state, 25));
        if verbose {
            line += &(column(epoch, 15) + &column(target, 25));
        }
        line + members + "\n"
    };
    let head = [
        "GROUP",
        "COORDINATOR (ID)",
        "ASSIGNOR",
        "STATE",
        "GROUP-EPOCH",
        "TARGET-ASSIGNMENT-EPOCH",
        "#MEMBERS",
    ];
    let (epoch, target) = (group.group_epoch.to_string(), group.assignment_epoch.to_string());
    let (name, state) = (&group.group_id, &group.group_state);
    let members = group.members.len().to_string();
    line(head) + &line([name, &coordinator, assignor, state, &epoch, &target, &members])
}
