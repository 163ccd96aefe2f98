//! `vltava tables`: the Iceberg tables of a cluster, and the two changes that an operator can make to one.

use super::command::{self, Failure, UNANSWERED};
use crate::argparse::Parsed;
use crate::help::commands::cluster::TABLES as TOOL;
use crate::{say, tool};
use vltava_client::admin::settings;
use vltava_client::{Cluster, tables};
use vltava_protocol::json::encode;
use vltava_protocol::problems::Severity;
use vltava_protocol::tables::{Entry, Status, Writing, sequence_in, swap};

const COLUMNS: [&str; 8] =
    ["TABLE", "TOPIC", "MODE", "BROKER", "ROWS", "LAG", "REJECTED", "MISSED"];

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed: &Parsed, cluster: &mut Cluster| {
        let executes = parsed.has("execute");
        match (parsed.value("drop"), parsed.value("register")) {
            (None, None) if !executes => {
                Ok(list(&tables::list(cluster).await?, parsed.has("json")))
            }
            (Some(name), None) => drop_table(cluster, name, executes).await,
            (None, Some(file)) => register(cluster, file, executes).await,
            _ => Err(Failure::misread("a change needs either --drop or --register")),
        }
    })
}

fn list(all: &[Status], as_json: bool) -> i32 {
    let problems = all.iter().flat_map(|table| &table.problems);
    if as_json {
        say(&format!("{}\n", encode(&all)));
    } else if all.is_empty() {
        say(
            "There are no tables. A topic gets one with iceberg.mode=bytes or iceberg.mode=schema.\n",
        );
    } else {
        say(&tool::table(&COLUMNS, &Vec::from_iter(all.iter().map(row))));
        problems.clone().for_each(|problem| say(&format!("{}\n", problem.text)));
    }
    let has = |severity| problems.clone().any(|problem| problem.severity == severity);
    match (has(Severity::Attention), has(Severity::Unknown)) {
        (true, _) => 1,
        (false, true) => UNANSWERED,
        (false, false) => 0,
    }
}

fn row(table: &Status) -> Vec<String> {
    let text = |number: Option<i64>| number.map_or("-".to_owned(), |it| it.to_string());
    let writer = table.writer.as_ref().filter(|it| it.lag.is_some());
    let figure = |of: fn(&Writing) -> Option<i64>| text(writer.and_then(of));
    vec![
        if table.name.is_empty() { text(None) } else { table.name.clone() },
        table.topic.clone(),
        table.mode.clone(),
        text(table.broker.map(i64::from)),
        figure(|it| it.rows),
        figure(|it| it.lag),
        figure(|it| Some(it.rejected.total)),
        figure(|it| Some(it.missed.total)),
    ]
}

async fn find(
    cluster: &mut Cluster,
    is_meant: impl Fn(&str, &Entry) -> bool,
) -> Result<Option<(Entry, Status)>, Failure> {
    let all = tables::list(cluster).await?.into_iter();
    let mut all = all.filter_map(|table| Some((table.entry.clone()?, table)));
    Ok(all.find(|(entry, table)| is_meant(&table.name, entry)))
}

async fn drop_table(cluster: &mut Cluster, name: &str, executes: bool) -> Result<i32, Failure> {
    let found = find(cluster, |known, _| known == name).await?;
    let (entry, table) = found.ok_or_else(|| Failure::new(format!("there is no table {name}")))?;
    // Otherwise a new table would take the name at once, and the same command would drop that one too.
    if !["off", "deleted"].contains(&table.mode.as_str()) {
        return Err(Failure::new(format!(
            "{name} is being written: set iceberg.mode=off on {} first",
            entry.topic
        )));
    }
    say(&format!("The cluster forgets {name}, for good. Its files stay in {}.\n", entry.folder));
    if entry.is_external {
        say("It also stays in its catalog.\n");
    }
    change(cluster, name, &entry, None, executes).await
}

async fn register(cluster: &mut Cluster, file: &str, executes: bool) -> Result<i32, Failure> {
    if let Some((entry, _)) = find(cluster, |name, it| it.is_external && name == file).await? {
        say(&format!("{file} goes on from the last commit in its catalog.\n"));
        let after = Entry { claimed: None, ..entry.clone() };
        return change(cluster, file, &entry, Some(&after), executes).await;
    }
    let found = find(cluster, |_, it| !it.is_external && file.starts_with(&it.folder)).await?;
    let why = "this is neither a file of a table in the cluster's catalog, nor the name of a table in another";
    let (entry, table) = found.ok_or_else(|| Failure::new(why))?;
    let present = entry.metadata.as_deref().unwrap_or("none");
    // An earlier file would take rows out of the table, as when this command is given again later.
    if sequence_in(file) < sequence_in(present) {
        return Err(Failure::new(format!(
            "{} has a later metadata file already: {present}",
            table.name
        )));
    }
    say(&format!("{} goes on from {file}.\nIts metadata file so far is {present}.\n", table.name));
    let after = Entry { metadata: Some(file.to_owned()), ..entry.clone() };
    change(cluster, &table.name, &entry, Some(&after), executes).await
}

async fn change(
    cluster: &mut Cluster,
    name: &str,
    before: &Entry,
    after: Option<&Entry>,
    executes: bool,
) -> Result<i32, Failure> {
    if executes {
        settings::alter(cluster, swap(name, Some(before), after)).await?;
    }
    say(match (executes, after) {
        (false, _) => "Nothing has changed. --execute does this.\n",
        (true, None) => "Done.\n",
        (true, Some(_)) => "It is registered. `vltava tables` shows whether the writer goes on.\n",
    });
    Ok(0)
}
