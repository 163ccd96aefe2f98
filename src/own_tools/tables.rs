//! `vltava tables`: the Iceberg tables of a cluster, and the changes that an operator can make to one.
//!
//! A topic with `iceberg.mode` is also written to an Apache Iceberg table, by one broker, the table's
//! *writer*. The cluster's catalog has an [`Entry`] for each table. An [`Order`] asks a broker to erase
//! rows, set properties, move the table or dismiss its report.
//! Without `--execute` a change is only described.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::command::{self, Failure, UNANSWERED};
use vltava_client::admin::settings;
use vltava_client::offsets::{self, EARLIEST};
use vltava_client::{Cluster, tables};
use vltava_protocol::collect::CollectMap;
use vltava_protocol::encoding;
use vltava_protocol::json::encode;
use vltava_protocol::problems::Severity;
use vltava_protocol::tables::{
    ERASED_ROWS_RETURN, Entry, ORDER_BYTES_MAX, Order, Status, Task, Writing, swap, version_in,
};
use vltava_protocol::types::{TopicPartition, Uuid};
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::cluster::TABLES as TOOL;
use vltava_tools::{say, tool};

const UNCHANGED: &str = "Nothing has changed. --execute does this.\n";
const COLUMNS: [&str; 8] =
    ["TABLE", "TOPIC", "MODE", "BROKER", "ROWS", "LAG", "REJECTED", "MISSED"];

/// Each change, with the options that only it takes.
const CHANGES: [(&str, &[&str]); 6] = [
    ("drop", &["lose-properties"]),
    ("register", &[]),
    ("erase", &["column", "values", "containing"]),
    ("alter", &["set"]),
    ("move", &[]),
    ("dismiss", &[]),
];
/// The time between two questions for an order's outcome, and the longest without an answer.
const PAUSE: Duration = Duration::from_millis(500);
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed: &Parsed, cluster: &mut Cluster| {
        let executes = parsed.has("execute");
        for (change, options) in CHANGES.iter().filter(|(change, _)| !parsed.has(change)) {
            if let Some(option) = options.iter().find(|option| parsed.has(option)) {
                return Err(Failure::misread(format!("--{option} needs --{change}")));
            }
        }

        let given = CHANGES.iter().filter_map(|&(change, _)| Some((change, parsed.value(change)?)));
        match Vec::from_iter(given)[..] {
            [] if !executes => Ok(list(&tables::list(cluster).await?, parsed.has("json"))),
            [("drop", name)] => drop_table(cluster, name, parsed).await,
            [("register", file)] => register(cluster, file, executes).await,
            [("erase", name)] => order(cluster, name, erasure(parsed)?, executes).await,
            [("alter", name)] => order(cluster, name, properties(parsed)?, executes).await,
            [("dismiss", name)] => order(cluster, name, Task::Dismiss, executes).await,
            [(_, name)] => order(cluster, name, Task::Move, executes).await,
            _ => Err(Failure::misread(
                "a change needs one of --drop, --register, --erase, --alter, --move and --dismiss",
            )),
        }
    })
}

/// Builds the task of `--erase`, which removes the rows that have certain values in the columns of
/// `--column`. The values come from a file, one in each line.
fn erasure(parsed: &Parsed) -> Result<Task, Failure> {
    let file = match parsed.value("values") {
        Some(file) if parsed.has("column") => file,
        _ => return Err(Failure::misread("--erase needs --column and --values")),
    };

    let wrong = |why: &str| Failure::misread(format!("{file}: {why}"));
    let bytes =
        vltava_tools::user_file::read(file).map_err(|thrown| Failure::misread(thrown.message))?;
    let text = encoding::decode(&bytes)
        .ok_or_else(|| wrong("it is neither UTF-8, nor UTF-16 with a byte order mark"))?;

    let lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    // A line that is a JSON string is unquoted: spreadsheets add quotes, and a value with blanks at its
    // ends or control characters needs them.
    let mut values: Vec<String> = Vec::new();
    for line in lines {
        values.push(serde_json::from_str(line).unwrap_or_else(|_| line.to_owned()));
    }
    if values.is_empty() {
        return Err(wrong("it has no values: write one in each line"));
    }
    // All values go to the broker in one `Order`, and may fill at most half of its size limit.
    if encode(&values).len() > ORDER_BYTES_MAX / 2 {
        return Err(wrong(&format!(
            "its values may have at most {} bytes: divide them among several runs",
            ORDER_BYTES_MAX / 2
        )));
    }
    Ok(Task::Erase {
        columns: parsed.values("column").to_vec(),
        values,
        containing: parsed.has("containing"),
    })
}

fn properties(parsed: &Parsed) -> Result<Task, Failure> {
    let pairs = parsed.values("set").iter().map(|pair| {
        let (name, value) =
            pair.split_once('=').ok_or_else(|| Failure::misread("--set needs NAME=VALUE"))?;
        Ok((name.trim().to_owned(), value.trim().to_owned()))
    });
    pairs.collect::<Result<_, _>>().map(Task::Set)
}

/// Has `task` carried out for the table `name`, and prints the report. Unless `executes` is set, the
/// broker only says what it would do. Returns the exit code.
async fn order(
    cluster: &mut Cluster,
    name: &str,
    task: Task,
    executes: bool,
) -> Result<i32, Failure> {
    // `--alter` without `--set` changes nothing.
    let is_change = !matches!(&task, Task::Set(properties) if properties.is_empty());
    let Some(report) = send_order(cluster, name, task, executes && is_change).await? else {
        return Ok(say_unanswered(name));
    };
    say(&report);
    if is_change && !executes {
        say(UNCHANGED);
    }
    Ok(0)
}

/// Says that an order has got no answer, and returns the exit code for that.
fn say_unanswered(name: &str) -> i32 {
    say(&format!("The writer of {name} does not answer. Give the command again when it does.\n"));
    UNANSWERED
}

/// Sends `task` to the broker that writes the table `name`, and repeats it until that broker reports
/// the outcome, following the writer if it moves. Any broker can serve a table without a writer.
/// Returns the report, or `None` if no broker answers.
async fn send_order(
    cluster: &mut Cluster,
    name: &str,
    task: Task,
    executes: bool,
) -> Result<Option<String>, Failure> {
    // Brokers keep an order only in memory, so it is repeated until it has an outcome. Each
    // repetition carries the same id, which tells it from the same command at another time.
    let order = Order { id: Uuid::random().to_string(), executes, task };

    let mut answered_at = Instant::now();
    while answered_at.elapsed() < SILENCE_MAX {
        let (_, table) = find_by_name(cluster, name).await?;
        // A table that is switched off or deleted has no writer, so take the lowest broker id.
        let broker = match table.mode.as_str() {
            "off" | "deleted" => cluster.node_ids().await?.into_iter().min(),
            _ => table.broker,
        };

        if let Some(broker) = broker {
            match tables::order(cluster, broker, name, &order).await {
                Ok(Some(outcome)) => return outcome.map(Some).map_err(Failure::new),
                // The broker is still working on it.
                Ok(None) => answered_at = Instant::now(),
                Err(error) if error.code().is_some() && !error.is_retriable() => {
                    return Err(error.into());
                }
                // The broker is away, or no longer the writer. Look the writer up again.
                Err(_) => {}
            }
        }
        sleep(PAUSE).await;
    }
    Ok(None)
}

/// Prints the tables and their problems, and returns the exit code.
fn list(tables: &[Status], as_json: bool) -> i32 {
    let problems = tables.iter().flat_map(|table| &table.problems);
    if as_json {
        say(&format!("{}\n", encode(&tables)));
    } else if tables.is_empty() {
        say(
            "There are no tables. A topic gets one with iceberg.mode=bytes or iceberg.mode=schema.\n",
        );
    } else {
        say(&tool::table(&COLUMNS, &Vec::from_iter(tables.iter().map(row))));
        for problem in problems.clone() {
            say(&format!("{}\n", problem.text));
        }
    }

    // A problem that needs attention outranks a broker that has not answered.
    let has = |severity| problems.clone().any(|problem| problem.severity == severity);
    if has(Severity::Attention) {
        1
    } else if has(Severity::Unknown) {
        UNANSWERED
    } else {
        0
    }
}

/// A number, or a dash if it is unknown.
fn cell(number: Option<i64>) -> String {
    number.map_or("-".to_owned(), |number| number.to_string())
}

fn row(table: &Status) -> Vec<String> {
    let writer = table.writer.as_ref().filter(|writer| writer.lag.is_some());
    let lacking =
        table.entry.iter().flat_map(|entry| entry.lacking.values()).map(|lack| lack.total);
    let figure = |read: fn(&Writing) -> Option<i64>| cell(writer.and_then(read));
    vec![
        if table.name.is_empty() { cell(None) } else { table.name.clone() },
        table.topic.clone(),
        table.mode.clone(),
        cell(table.broker.map(i64::from)),
        figure(|writer| writer.rows),
        figure(|writer| writer.lag),
        figure(|writer| Some(writer.rejected.total)),
        cell(writer.map(|writer| writer.missed.total).or(lacking.reduce(i64::saturating_add))),
    ]
}

async fn find_by_name(cluster: &mut Cluster, name: &str) -> Result<(Entry, Status), Failure> {
    find(cluster, |table_name, _| table_name == name)
        .await?
        .ok_or_else(|| Failure::new(format!("there is no table {name}")))
}

/// Finds the first table in the catalog whose name and entry pass `is_meant`.
async fn find(
    cluster: &mut Cluster,
    is_meant: impl Fn(&str, &Entry) -> bool,
) -> Result<Option<(Entry, Status)>, Failure> {
    for table in tables::list(cluster).await? {
        if let Some(entry) = table.entry.clone()
            && is_meant(&table.name, &entry)
        {
            return Ok(Some((entry, table)));
        }
    }
    Ok(None)
}

async fn drop_table(cluster: &mut Cluster, name: &str, parsed: &Parsed) -> Result<i32, Failure> {
    let executes = parsed.has("execute");
    let (entry, table) = find_by_name(cluster, name).await?;
    // If the topic still wrote a table, a new one would take the name at once, and the same command
    // would drop that one too.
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
    if table.mode == "off" && has_deleted_records(cluster, &entry.topic).await {
        say(&format!(
            "A new table would lack the records that {} has deleted, for example by its retention.\n",
            entry.topic
        ));
    }
    if table.mode == "off" {
        match send_order(cluster, name, Task::KeepProperties, executes).await {
            Ok(Some(report))
                if report.contains(ERASED_ROWS_RETURN) && !parsed.has("lose-properties") =>
            {
                return Err(Failure::new(format!(
                    "{name} is not dropped, since the cluster does not know which records an \
                     earlier release has erased from it, and a new table would get them again. Add \
                     --lose-properties, and repeat those erasures in the new table"
                )));
            }
            Ok(Some(report)) => say(&report),
            Ok(None) => return Ok(say_unanswered(name)),
            Err(Failure { why, .. }) if !parsed.has("lose-properties") => {
                return Err(Failure::new(format!(
                    "{name} is not dropped, since its properties cannot be kept for a new table: \
                     {why}. Try again, or add --lose-properties"
                )));
            }
            Err(Failure { why, .. }) => say(&format!(
                "A new table would begin without its properties, such as vltava.retention.days, \
                 since they cannot be read: {why}\n"
            )),
        }
    }
    change(cluster, name, &entry, None, executes).await
}

/// Whether some partition of `topic` is known to start after offset 0.
async fn has_deleted_records(cluster: &mut Cluster, topic: &str) -> bool {
    let Ok(metadata) = cluster.metadata(Some(&[topic.to_owned()]), false).await else {
        return false;
    };
    let partitions = metadata.topics.iter().flat_map(|found| &found.partitions);
    let times = partitions
        .map(|partition| (TopicPartition::new(topic, partition.partition_index), EARLIEST))
        .collect_map();

    let starts = offsets::list_offsets(cluster, &times, 0).await.unwrap_or_default();
    starts.values().any(|start| matches!(start, Ok(1..)))
}

/// Makes a table's writer go on from a commit that somebody else has made. `file` is a metadata file
/// of a table in the cluster's catalog, or the name of a table in an external catalog.
async fn register(cluster: &mut Cluster, file: &str, executes: bool) -> Result<i32, Failure> {
    if let Some((entry, _)) = find(cluster, |name, entry| entry.is_external && name == file).await?
    {
        say(&format!("{file} goes on from the last commit in its catalog.\n"));
        // `claimed` is the last commit that this cluster has tried in the external catalog. Clear
        // it, so that the writer accepts whichever commit that catalog has now.
        let after = Entry { claimed: None, ..entry.clone() };
        return change(cluster, file, &entry, Some(&after), executes).await;
    }

    let found =
        find(cluster, |_, entry| !entry.is_external && file.starts_with(&entry.folder)).await?;
    let why = "this is neither a file of a table in the cluster's catalog, nor the name of a table in another";
    let (entry, table) = found.ok_or_else(|| Failure::new(why))?;
    let current_file = entry.metadata.as_deref().unwrap_or("none");
    // Refuse an earlier file than the current one, which would take rows out of the table. That
    // can happen if the same command is given again later.
    if version_in(file) < version_in(current_file) {
        return Err(Failure::new(format!(
            "{} has a later metadata file already: {current_file}",
            table.name
        )));
    }
    say(&format!(
        "{} goes on from {file}.\nIts metadata file so far is {current_file}.\n",
        table.name
    ));
    let after = Entry { metadata: Some(file.to_owned()), ..entry.clone() };
    change(cluster, &table.name, &entry, Some(&after), executes).await
}

/// Replaces the table's entry `before` with `after`, or removes it, if `executes` is set.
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
        (false, _) => UNCHANGED,
        (true, None) => "Done.\n",
        (true, Some(_)) => "It is registered. `vltava tables` shows whether the writer goes on.\n",
    });
    Ok(0)
}
