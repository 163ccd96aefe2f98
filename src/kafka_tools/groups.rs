//! `kafka-groups`: lists groups of every type, with Kafka's options, output and exit codes.

use serde_json::json;

use crate::partial::every_group;
use vltava_client::Cluster;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::wire::messages::list_groups::ListedGroup;
use vltava_tools::help::commands::groups::GROUPS;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::{say, tool};

const USAGE: Usage = Usage::new(&GROUPS);

/// The types of groups: on the command line, and as they are printed.
const TYPES: [(&str, &str); 4] =
    [("classic", "Classic"), ("consumer", "Consumer"), ("share", "Share"), ("streams", "Streams")];

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    tool::outcome(execute(args), &USAGE)
}

fn execute(args: &[String]) -> Result<(), Stop> {
    let given = USAGE.parse(args)?;
    if !given.has("bootstrap-server") {
        return Err(Stop::Usage("Missing required option(s) [bootstrap-server]".into()));
    }
    given.action(&["list"], "--list.")?;
    const EXCLUSIVE: [(&str, &[&str]); 3] = [
        ("consumer", &["group-type", "protocol", "share", "streams"]),
        ("share", &["consumer", "group-type", "protocol", "streams"]),
        ("streams", &["consumer", "group-type", "protocol", "share"]),
    ];
    for (option, others) in EXCLUSIVE {
        given.exclude(option, others)?;
    }
    let mut cluster = tool::admin_cluster(&given, "bootstrap-server")?;
    tool::run(list(&mut cluster, &given)).inspect_err(|thrown| thrown.copy_for_kafka("groups"))?;
    Ok(())
}

/// Prints the groups that pass all filters of the command line.
async fn list(cluster: &mut Cluster, given: &Given) -> Result<(), Exception> {
    let kind = match given.value("group-type")? {
        None => None,
        Some(text) => match TYPES.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)) {
            Some((name, _)) => Some(*name),
            None => {
                return Err(Exception::plain(
                    "--group-type takes classic, consumer, share or streams.",
                ));
            }
        },
    };
    let protocol = given.value("protocol")?;

    let mut groups = every_group(cluster).await?;
    groups.retain(|group| {
        let has_type = |kind: &str| group.group_type.eq_ignore_ascii_case(kind);
        // A classic group is a consumer group unless its protocol is another, such as `connect`.
        let is_consumer_group = has_type("consumer")
            || (has_type("classic") && ["", "consumer"].contains(&group.protocol_type.as_str()));
        (!given.has("consumer") || is_consumer_group)
            && (!given.has("share") || has_type("share"))
            && (!given.has("streams") || has_type("streams"))
            && kind.is_none_or(has_type)
            && protocol.is_none_or(|protocol| protocol == group.protocol_type)
    });

    if given.has("json") {
        tool::say_json(groups.iter().map(|group| {
            json!({
                "name": group.group_id,
                "type": type_of(group),
                "state": group.group_state,
                "protocol": group.protocol_type,
            })
        }));
    } else {
        show(&groups);
    }
    Ok(())
}

fn type_of(group: &ListedGroup) -> &'static str {
    let entry = TYPES.iter().find(|(name, _)| group.group_type.eq_ignore_ascii_case(name));
    entry.map_or("Unknown", |(_, shown)| shown)
}

/// Prints the table of groups. Every column is as wide as the longest cell of the whole table.
fn show(groups: &[ListedGroup]) {
    let rows = groups
        .iter()
        .map(|group| [group.group_id.as_str(), type_of(group), group.protocol_type.as_str()]);
    let rows = Vec::from_iter(rows.map(|row| row.map(|cell| OnOneLine(cell).to_string())));
    let width = rows.iter().flatten().map(|text| text.chars().count()).max().unwrap_or(0).max(20);
    let [name, kind, protocol] = ["GROUP", "TYPE", "PROTOCOL"];
    say(&format!("{name:<width$} {kind:<width$} {protocol:<width$}\n"));
    for [name, kind, protocol] in rows {
        say(&format!("{name:<width$} {kind:<width$} {protocol:<width$} \n"));
    }
}
