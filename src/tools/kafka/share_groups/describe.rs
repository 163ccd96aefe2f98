//! `--describe`: prints the offsets, the members or the states of share groups.

use std::collections::BTreeMap;

use super::SHARE;
use super::offsets::{Position, positions};
use crate::group_types::ask_group;
use crate::kafka::consumer_groups::{Failure, column, print_error, width};
use crate::options::{Exception, Given};
use crate::{complain, say};
use vltava_client::cluster::{CoordinatorKind, Node};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::share_group_describe::{
    Assignment, DescribedGroup, ShareGroupDescribeRequest,
};

/// `--describe`.
pub(super) async fn describe(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    let mut names = SHARE.selected(cluster, given).await?;
    names.sort();
    let mut groups = Vec::new();
    for name in names {
        let found = describe_group(cluster, &name).await;
        groups.push(found.map_err(|error| Exception::from(error).in_execution())?);
    }
    let verbose = given.has("verbose");
    for (group, coordinator) in &groups {
        if given.has("members") {
            if comment(group) && !group.members.is_empty() {
                say(&members(group, verbose));
            }
        } else if given.has("state") {
            comment(group);
            say(&state(group, coordinator, verbose));
        } else {
            let positions = positions(cluster, &group.group_id).await?;
            say(&offsets(&group.group_id, &positions, verbose));
        }
    }
    Ok(())
}

/// Describes a group. The error for a group that does not exist is GROUP_ID_NOT_FOUND.
pub(super) async fn describe_group(
    cluster: &mut Cluster,
    name: &str,
) -> Result<(DescribedGroup, Node), ClientError> {
    let request =
        ShareGroupDescribeRequest { group_ids: vec![name.to_owned()], ..Default::default() };
    let answer = ask_group(cluster, name, &request, |answer| match answer.groups.first() {
        Some(found) => (found.error_code, found.error_message.clone()),
        None => (ErrorCode::GroupIdNotFound.code(), None),
    });
    let found = answer.await?.groups.into_iter().next().unwrap_or_default();
    Ok((found, cluster.coordinator(CoordinatorKind::Group, name).await?))
}

/// Prints a note about a group without members. Returns whether the group exists.
fn comment(group: &DescribedGroup) -> bool {
    let name = &group.group_id;
    match group.group_state.as_str() {
        "Dead" => print_error(&format!("Share group '{name}' does not exist.")),
        "Empty" => complain(&format!("\nShare group '{name}' has no active members.\n")),
        _ => {}
    }
    group.group_state != "Dead"
}

fn offsets(
    group: &str,
    positions: &BTreeMap<TopicPartition, Option<Position>>,
    verbose: bool,
) -> String {
    if positions.is_empty() {
        return format!("\nShare group '{group}' has no offset information.\n");
    }
    let names = width([group].into_iter());
    let topics = width(positions.keys().map(|place| place.topic.as_str()));
    let line = |place: [&str; 3], epoch: &str, start: &str, lag: &str| {
        let [group, topic, partition] = place;
        let mut line = column(group, names) + &column(topic, topics) + &column(partition, 10);
        if verbose {
            line.push_str(&column(epoch, 13));
        }
        line + &column(start, 13) + lag + "\n"
    };
    let head = ["GROUP", "TOPIC", "PARTITION"];
    let mut text = "\n".to_owned() + &line(head, "LEADER-EPOCH", "START-OFFSET", "LAG");
    for (place, position) in positions {
        let number = |number: Option<i64>| number.map_or("-".to_owned(), |n| n.to_string());
        let position = position.as_ref();
        let epoch = number(position.and_then(|position| position.leader_epoch).map(i64::from));
        let start = number(position.map(|position| position.start));
        let lag = number(position.and_then(|position| position.lag));
        let partition = place.partition.to_string();
        text.push_str(&line([group, &place.topic, &partition], &epoch, &start, &lag));
    }
    text
}

/// An assignment as `a:0,1;b:2`.
fn assigned(assignment: &Assignment) -> String {
    let topics = assignment.topic_partitions.iter().map(|topic| {
        let mut partitions = topic.partitions.clone();
        partitions.sort_unstable();
        let partitions: Vec<_> = partitions.iter().map(ToString::to_string).collect();
        format!("{}:{}", topic.topic_name, partitions.join(","))
    });
    let mut topics: Vec<_> = topics.collect();
    topics.sort();
    topics.join(";")
}

fn members(group: &DescribedGroup, verbose: bool) -> String {
    let mut all: Vec<_> = group.members.iter().collect();
    all.sort_by(|one, other| one.member_id.cmp(&other.member_id));
    let names = width([group.group_id.as_str()].into_iter());
    let ids = width(all.iter().map(|member| member.member_id.as_str()));
    let hosts = width(all.iter().map(|member| member.client_host.as_str()));
    let clients = width(all.iter().map(|member| member.client_id.as_str()));
    let line = |who: [&str; 4], count: &str, epoch: &str, assignment: &str| {
        let [group, id, host, client] = who;
        let mut line = column(group, names) + &column(id, ids) + &column(host, hosts);
        line += &(column(client, clients) + &column(count, 12));
        if verbose {
            line.push_str(&column(epoch, 13));
        }
        line + assignment + "\n"
    };
    let head = ["GROUP", "CONSUMER-ID", "HOST", "CLIENT-ID"];
    let mut text = "\n".to_owned() + &line(head, "#PARTITIONS", "MEMBER-EPOCH", "ASSIGNMENT");
    for member in all {
        let topics = &member.assignment.topic_partitions;
        let count: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
        let who = [&group.group_id, &member.member_id, &member.client_host, &member.client_id];
        let (count, epoch) = (count.to_string(), member.member_epoch.to_string());
        text.push_str(&line(
            who.map(String::as_str),
            &count,
            &epoch,
            &assigned(&member.assignment),
        ));
    }
    text
}

fn state(group: &DescribedGroup, coordinator: &Node, verbose: bool) -> String {
    let coordinator = format!("{}:{}  ({})", coordinator.host, coordinator.port, coordinator.id);
    let names = width([group.group_id.as_str()].into_iter());
    let wide = width([coordinator.as_str()].into_iter()).max(25);
    let line = |parts: [&str; 6]| {
        let [name, coordinator, state, epoch, target, members] = parts;
        let mut line = column(name, names) + &column(coordinator, wide) + &column(state, 15);
        if verbose {
            line += &(column(epoch, 12) + &column(target, 17));
        }
        line + members + "\n"
    };
    let head =
        ["GROUP", "COORDINATOR (ID)", "STATE", "GROUP-EPOCH", "ASSIGNMENT-EPOCH", "#MEMBERS"];
    let (epoch, target) = (group.group_epoch.to_string(), group.assignment_epoch.to_string());
    let (name, state, members) = (&group.group_id, &group.group_state, group.members.len());
    "\n".to_owned()
        + &line(head)
        + &line([name, &coordinator, state, &epoch, &target, &members.to_string()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_with_and_without_a_position() {
        let known = Position { start: 4, leader_epoch: Some(2), lag: None };
        let positions = BTreeMap::from([
            (TopicPartition::new("t", 0), Some(known)),
            (TopicPartition::new("t", 1), None),
        ]);
        assert_eq!(
            offsets("g", &positions, true),
            "\nGROUP           TOPIC           PARTITION  LEADER-EPOCH  START-OFFSET  LAG\n\
             g               t               0          2             4             -\n\
             g               t               1          -             -             -\n"
        );
        assert_eq!(
            offsets("g", &BTreeMap::new(), false),
            "\nShare group 'g' has no offset information.\n"
        );
    }
}
