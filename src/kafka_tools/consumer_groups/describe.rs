//! `--describe`: prints offsets and lag, members, or the state of groups.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Failure;
use super::groups::selected_groups;
use super::scope::known_ends;
use crate::columns::{Table, or_dash};
use vltava_client::Cluster;
use vltava_client::admin::groups::describe_group;
use vltava_client::admin::groups::{Assignment, Group, Member};
use vltava_client::cluster::Node;
use vltava_client::offsets::{Committed, committed};
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_tools::options::{Exception, Given};
use vltava_tools::tool::{joined, say_json};
use vltava_tools::{complain, say};

/// Prints the selected groups, in the view that the options ask for. The default is their offsets.
/// If a group is not stable, a note about its state comes first.
pub(super) async fn describe(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    let verbose = given.has("verbose");
    let mut groups = Vec::new();
    for name in selected_groups(cluster, given).await? {
        groups.push(describe_group(cluster, &name).await.map_err(Exception::from)?);
    }

    if given.has("json") {
        let mut described = Vec::new();
        for group in &groups {
            described.push(group_json(cluster, group).await?);
        }
        say_json(described);
        return Ok(());
    }

    for group in &groups {
        let text = if given.has("members") {
            print_state_note(group);
            format_members(group, verbose)
        } else if given.has("state") {
            print_state_note(group);
            format_state(group, verbose)
        } else {
            // A row for each partition that is assigned or has a committed offset. A partition
            // whose leader does not answer at once gets no end offset, so that it does not hold up
            // the rest.
            let committed = committed(cluster, &group.name, None).await?;
            let rows = partition_rows(group, &committed);
            let places: Vec<_> = rows.iter().map(|row| row.place.clone()).collect();
            let ends = known_ends(cluster, &places).await?;
            print_state_note(group);
            format_offsets(group, &rows, &ends, verbose)
        };
        say(&text);
    }
    Ok(())
}

/// Returns a group's state, members and offsets as JSON.
async fn group_json(cluster: &mut Cluster, group: &Group) -> Result<Value, Failure> {
    // A row for each partition that is assigned or has a committed offset. The end offset and the
    // lag are null if the partition's leader does not answer.
    let committed = committed(cluster, &group.name, None).await?;
    let rows = partition_rows(group, &committed);
    let places: Vec<_> = rows.iter().map(|row| row.place.clone()).collect();
    let ends = known_ends(cluster, &places).await?;

    let offsets = rows.iter().map(|row| {
        let current = row.committed.map(|committed| committed.offset);
        let end = ends.get(&row.place);
        json!({
            "topic": row.place.topic,
            "partition": row.place.partition,
            "current_offset": current,
            "log_end_offset": end,
            "lag": end.zip(current).map(|(end, current)| end - current),
            "member": row.member.map(|member| &member.id),
        })
    });
    let members = group.members.iter().map(|member| {
        json!({
            "id": member.id,
            "instance_id": member.instance_id,
            "client_id": member.client_id,
            "host": member.host,
            "assignment": member.assignment,
        })
    });
    Ok(json!({
        "name": group.name,
        "state": group.state,
        "coordinator": group.coordinator.id,
        "assignor": group.assignor,
        "members": Value::from_iter(members),
        "offsets": Value::from_iter(offsets),
    }))
}

/// Prints a note about a group that is not stable.
fn print_state_note(group: &Group) {
    let name = OnOneLine(&group.name);
    match group.state.as_str() {
        "Dead" => complain(&format!("\nConsumer group '{name}' does not exist.\n")),
        "Empty" => complain(&format!("\nConsumer group '{name}' has no active members.\n")),
        "Stable" => {}
        _ => complain(&format!("\nWarning: Consumer group '{name}' is rebalancing.\n")),
    }
}

/// A partition that is assigned to a member, has a committed offset, or both.
struct Row<'a> {
    place: TopicPartition,
    committed: Option<&'a Committed>,
    member: Option<&'a Member>,
}

/// Returns a row for each partition of each member, then for each committed offset whose partition
/// no member has.
fn partition_rows<'a>(
    group: &'a Group,
    committed: &'a BTreeMap<TopicPartition, Committed>,
) -> Vec<Row<'a>> {
    let row = |place, member| Row { committed: committed.get(&place), place, member };
    let mut rows = Vec::new();
    for member in &group.members {
        for place in member.partitions() {
            rows.push(row(place, Some(member)));
        }
    }
    for place in committed.keys() {
        if !group.members.iter().any(|member| member.owns(place)) {
            rows.push(row(place.clone(), None));
        }
    }
    rows
}

/// Formats the table of offsets and lag. `ends` has the log end offsets that are known.
fn format_offsets(
    group: &Group,
    rows: &[Row<'_>],
    ends: &BTreeMap<TopicPartition, Offset>,
    verbose: bool,
) -> String {
    if rows.is_empty() {
        return String::new();
    }

    let current = |row: &Row<'_>| row.committed.map(|committed| committed.offset);
    let end = |row: &Row<'_>| ends.get(&row.place).copied();
    // A negative epoch means that none was committed.
    let epoch = |row: &Row<'_>| {
        row.committed.map(|committed| committed.leader_epoch).filter(|epoch| *epoch >= 0)
    };
    // A `fit` column is as wide as its values need, and a `fixed` one has the width of Kafka's
    // tool.
    let table = Table::new(rows)
        .fit("GROUP", |_| &group.name)
        .fit("TOPIC", |row| &row.place.topic)
        .fixed("PARTITION", 10, |row| row.place.partition)
        .when(verbose, |table| table.fixed("LEADER-EPOCH", 15, |row| or_dash(epoch(row))))
        .fixed("CURRENT-OFFSET", 15, |row| or_dash(current(row)))
        .fixed("LOG-END-OFFSET", 15, |row| or_dash(end(row)))
        .fixed("LAG", 15, |row| {
            or_dash(end(row).zip(current(row)).map(|(end, current)| end - current))
        })
        .fit("CONSUMER-ID", |row| or_dash(row.member.map(|member| &member.id)))
        .fit("HOST", |row| or_dash(row.member.map(|member| &member.host)));
    format!(
        "\n{}",
        table.last("CLIENT-ID", |row| or_dash(row.member.map(|member| &member.client_id)))
    )
}

/// An assignment as `a:0,1;b:2`, or `-` if it is empty.
fn assignment(assignment: &Assignment) -> String {
    let topics: Vec<_> = assignment
        .iter()
        .filter(|(_, partitions)| !partitions.is_empty())
        .map(|(topic, partitions)| format!("{topic}:{}", joined(partitions)))
        .collect();
    if topics.is_empty() { "-".to_owned() } else { topics.join(";") }
}

fn format_members(group: &Group, verbose: bool) -> String {
    let with_instance = group.members.iter().any(|member| member.instance_id.is_some());
    let table = Table::new(&group.members)
        .fit("GROUP", |_| &group.name)
        .fit("CONSUMER-ID", |member| &member.id)
        .when(with_instance, |table| {
            table.at_least("GROUP-INSTANCE-ID", 17, |member| or_dash(member.instance_id.as_ref()))
        })
        .fit("HOST", |member| &member.host)
        .fit("CLIENT-ID", |member| &member.client_id)
        .fixed("#PARTITIONS", 15, |member| member.assignment.values().map(Vec::len).sum::<usize>())
        .when(verbose, |table| {
            table
                .fixed("CURRENT-EPOCH", 15, |member| or_dash(member.epoch))
                .fixed("CURRENT-ASSIGNMENT", 20, |member| assignment(&member.assignment))
                .fixed("TARGET-EPOCH", 15, |_| or_dash(group.epochs.map(|(_, target)| target)))
                .fixed("TARGET-ASSIGNMENT", 20, |member| {
                    or_dash(member.target.as_ref().map(assignment))
                })
                .tight()
        });
    format!("\n{}", table.text())
}

fn format_state(group: &Group, verbose: bool) -> String {
    let Node { id, host, port } = &group.coordinator;
    let (epoch, target) = group.epochs.unzip();
    let table = Table::new(&[()])
        .fit("GROUP", |()| &group.name)
        .at_least("COORDINATOR (ID)", 25, |()| format!("{host}:{port}  ({id})"))
        .fixed("ASSIGNMENT-STRATEGY", 20, |()| {
            if group.assignor.is_empty() { "-" } else { &group.assignor }
        })
        .fixed("STATE", 20, |()| &group.state)
        .when(verbose, |table| {
            table.fixed("GROUP-EPOCH", 15, |()| or_dash(epoch)).fixed(
                "TARGET-ASSIGNMENT-EPOCH",
                25,
                |()| or_dash(target),
            )
        });
    format!("\n{}", table.last("#MEMBERS", |()| group.members.len()))
}
