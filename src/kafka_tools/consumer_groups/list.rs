//! `--list`: prints the groups, with `--type` and `--state` also their types and states.

use serde_json::json;

use super::Failure;
use super::groups::list_groups;
use crate::columns::Table;
use vltava_client::Cluster;
use vltava_protocol::java;
use vltava_protocol::text::OnOneLine;
use vltava_tools::options::Given;
use vltava_tools::{say, tool};

/// The states of consumer groups.
const STATES: [&str; 7] = [
    "Assigning",
    "CompletingRebalance",
    "Dead",
    "Empty",
    "PreparingRebalance",
    "Reconciling",
    "Stable",
];
const TYPES: [&str; 2] = ["Classic", "Consumer"];

/// Prints the names of the groups that pass the filters, with the columns that the options add.
pub(super) async fn list(cluster: &mut Cluster, given: &Given) -> Result<(), Failure> {
    // The values to filter by, if the option has any. The second and third texts are Kafka's words
    // for the error about an unknown value.
    let states = filter(given, "state", "state", "states", &STATES)?;
    let types = filter(given, "type", "types", "types", &TYPES)?;
    let mut groups = list_groups(cluster).await?;
    groups.retain(|group| {
        states.as_ref().is_none_or(|states| states.contains(&group.state))
            && types.as_ref().is_none_or(|types| types.contains(&group.kind))
    });

    if given.has("json") {
        tool::say_json(
            groups
                .iter()
                .map(|group| json!({"name": group.name, "type": group.kind, "state": group.state})),
        );
        return Ok(());
    }

    // `--state` and `--type` add their columns, with or without a value to filter by.
    let with_state = given.has("state");
    let with_type = given.has("type");
    if !with_state && !with_type {
        let names: Vec<_> =
            groups.into_iter().map(|group| format!("{}\n", OnOneLine(&group.name))).collect();
        say(&names.concat());
        return Ok(());
    }

    let table = Table::new(&groups)
        .at_least("GROUP", 25, |group| &group.name)
        .when(with_type, |table| table.fixed("TYPE", 20, |group| &group.kind))
        .when(with_state, |table| table.fixed("STATE", 20, |group| &group.state));
    say(&table.tight().text());
    Ok(())
}

/// Reads the comma-separated values of `option`, and returns them spelled as in `valid`. Returns
/// `None` if no value is given. `list` and `plural` are Kafka's words for them in the error.
pub(crate) fn filter(
    given: &Given,
    option: &str,
    list: &str,
    plural: &str,
    valid: &[&str],
) -> Result<Option<Vec<String>>, Failure> {
    let Some(text) = given.value(option)?.filter(|text| !text.is_empty()) else { return Ok(None) };
    let mut values = Vec::new();
    for name in java::split(text, ',') {
        let Some(value) = valid.iter().find(|value| value.eq_ignore_ascii_case(name.trim())) else {
            return Err(Failure::Usage(format!(
                "Invalid {list} list '{text}'. Valid {plural} are: {}",
                valid.join(", ")
            )));
        };
        values.push((*value).to_owned());
    }
    Ok(Some(values))
}
