//! `--describe`: prints the offsets, the members or the states of share groups.

use std::collections::BTreeMap;

use super::SHARE;
use super::offsets::{Position, positions};
use crate::columns::{Table, or_dash};
use crate::consumer_groups::{Failure, print_error};
use vltava_client::admin::groups::{ask_group, only_group};
use vltava_client::cluster::{CoordinatorKind, Node};
use vltava_client::{ClientError, Cluster};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::TopicPartition;
use vltava_protocol::wire::messages::share_group_describe::{
    Assignment, DescribedGroup, ShareGroupDescribeRequest,
};
use vltava_tools::options::{Exception, Given};
use vltava_tools::tool::joined;
use vltava_tools::{complain, say};

/// Prints the selected groups, in the view that the options ask for. The default is their offsets.
pub(super) async fn describe(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    let mut names = SHARE.selected(cluster, given).await?;
    names.sort_unstable();
    let mut groups = Vec::new();
    for name in names {
        groups.push(describe_group(cluster, &name).await.map_err(Exception::from)?);
    }

    let verbose = given.has("verbose");
    for (group, coordinator) in &groups {
        if given.has("members") {
            if print_state_note(group) && !group.members.is_empty() {
                say(&members(group, verbose));
            }
        } else if given.has("state") {
            print_state_note(group);
            say(&state(group, coordinator, verbose));
        } else {
            let positions = positions(cluster, &group.group_id).await?;
            say(&offsets(&group.group_id, &positions, verbose));
        }
    }
    Ok(())
}

/// Describes a group, and returns its coordinator too. The error for a group that does not exist
/// is GROUP_ID_NOT_FOUND.
pub(super) async fn describe_group(
    cluster: &mut Cluster,
    name: &str,
) -> Result<(DescribedGroup, Node), ClientError> {
    let request =
        ShareGroupDescribeRequest { group_ids: vec![name.to_owned()], ..Default::default() };
    let group = only_group(ask_group(cluster, name, &request).await?.groups)?;
    Ok((group, cluster.coordinator(CoordinatorKind::Group, name).await?))
}

/// Prints a note about a group without members. Returns whether the group exists.
fn print_state_note(group: &DescribedGroup) -> bool {
    let name = OnOneLine(&group.group_id);
    match group.group_state.as_str() {
        "Dead" => print_error(&format!("Share group '{name}' does not exist.")),
        "Empty" => complain(&format!("\nShare group '{name}' has no active members.\n")),
        _ => {}
    }
    group.group_state != "Dead"
}

/// Formats the table of a share group's start offsets and lag. A partition's `Position` has both.
/// Where the group has none yet, the row gets dashes.
fn offsets(
    group: &str,
    positions: &BTreeMap<TopicPartition, Option<Position>>,
    verbose: bool,
) -> String {
    if positions.is_empty() {
        return format!("\nShare group '{group}' has no offset information.\n");
    }
    let rows = Vec::from_iter(positions);
    let table = Table::new(&rows)
        .fit("GROUP", |_| group)
        .fit("TOPIC", |(place, _)| &place.topic)
        .fixed("PARTITION", 10, |(place, _)| place.partition)
        .when(verbose, |table| {
            table.fixed("LEADER-EPOCH", 13, |(_, position)| {
                or_dash(position.and_then(|position| position.leader_epoch))
            })
        })
        .fixed("START-OFFSET", 13, |(_, position)| {
            or_dash(position.map(|position| position.start))
        });
    format!(
        "\n{}",
        table.last("LAG", |(_, position)| or_dash(position.and_then(|position| position.lag)))
    )
}

/// An assignment as `a:0,1;b:2`.
fn assigned(assignment: &Assignment) -> String {
    let mut topics: Vec<_> = assignment
        .topic_partitions
        .iter()
        .map(|topic| {
            let mut partitions = topic.partitions.clone();
            partitions.sort_unstable();
            format!("{}:{}", topic.topic_name, joined(partitions))
        })
        .collect();
    topics.sort_unstable();
    topics.join(";")
}

fn members(group: &DescribedGroup, verbose: bool) -> String {
    let mut sorted: Vec<_> = group.members.iter().collect();
    sorted.sort_by(|left, right| left.member_id.cmp(&right.member_id));
    let count = |assignment: &Assignment| -> usize {
        assignment.topic_partitions.iter().map(|topic| topic.partitions.len()).sum()
    };
    let table = Table::new(&sorted)
        .fit("GROUP", |_| &group.group_id)
        .fit("CONSUMER-ID", |member| &member.member_id)
        .fit("HOST", |member| &member.client_host)
        .fit("CLIENT-ID", |member| &member.client_id)
        .fixed("#PARTITIONS", 12, |member| count(&member.assignment))
        .when(verbose, |table| table.fixed("MEMBER-EPOCH", 13, |member| member.member_epoch));
    format!("\n{}", table.last("ASSIGNMENT", |member| assigned(&member.assignment)))
}

fn state(group: &DescribedGroup, coordinator: &Node, verbose: bool) -> String {
    let Node { id, host, port } = coordinator;
    let table = Table::new(std::slice::from_ref(group))
        .fit("GROUP", |group| &group.group_id)
        .at_least("COORDINATOR (ID)", 25, |_| format!("{host}:{port}  ({id})"))
        .fixed("STATE", 15, |group| &group.group_state)
        .when(verbose, |table| {
            table.fixed("GROUP-EPOCH", 12, |group| group.group_epoch).fixed(
                "ASSIGNMENT-EPOCH",
                17,
                |group| group.assignment_epoch,
            )
        });
    format!("\n{}", table.last("#MEMBERS", |group| group.members.len()))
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
