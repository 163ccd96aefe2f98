//! `vltava captures`: lists, creates and changes the captures of a cluster.
//!
//! A *capture* writes the changes of a PostgreSQL database to topics. The brokers do all the work, and
//! this command never connects to the database. After a change it waits until the capture's broker
//! reports the outcome. `settings` reads a new capture's options, `connector_file` its file, and
//! `report` prints.
//! `handover` moves the work from and to a connector of Debezium, which it reaches through `connect`.
//! `verify` waits for a check, and prints its result.

mod connect;
mod connector_file;
mod handover;
mod report;
pub(crate) mod settings;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::command::{self, Failure, UNANSWERED, counted};
use vltava_client::{Cluster, captures};
use vltava_protocol::captures::{
    Change, Examination, Goal, Order, Phase, Report, SLOT, Status, setting,
};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Uuid, list_items};
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::captures::CAPTURES as TOOL;
use vltava_tools::{complain, say};

/// Each change, with the options that it takes besides `--capture`.
const CHANGES: [(&str, &[&str]); 8] = [
    ("create", &CREATION_OPTIONS),
    ("alter", &["tables", "set", "password-file", "dry-run"]),
    ("pause", &[]),
    ("resume", &[]),
    ("verify", &["tables"]),
    ("repair", &["tables", "execute"]),
    ("hand-back", &["connect-config"]),
    ("delete", &["keep-slot", "execute"]),
];
const CREATION_OPTIONS: [&str; 10] = [
    "config",
    "from",
    "tables",
    "iceberg",
    "format",
    "set",
    "password-file",
    "dry-run",
    "take-over",
    "connect-config",
];
const UNCHANGED: &str = "Nothing has changed. --execute does this.\n";
/// How long the command waits for the outcome of a change, and how often it asks.
const OUTCOME_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);
/// A failure that lasts so long is the outcome. The first attempts may meet a broker that lags.
const FAILING_MAX: Duration = Duration::from_secs(10);

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed: &Parsed, cluster: &mut Cluster| {
        let Some(change) = chosen_change(parsed)? else {
            return report::show(cluster, parsed).await;
        };
        if change == "create" {
            return match parsed.value("take-over") {
                Some(url) => handover::take_over(cluster, parsed, url).await,
                None => create(cluster, parsed).await,
            };
        }

        let name = parsed
            .value("capture")
            .ok_or_else(|| Failure::misread(format!("--{change} needs --capture")))?;
        if let Some(url) = parsed.value("hand-back") {
            return handover::hand_back(cluster, parsed, name, url).await;
        }
        let capture = find(cluster, name).await?;
        match change {
            "alter" => alter(cluster, parsed, name).await,
            "pause" => pause(cluster, &capture).await,
            "resume" => resume(cluster, name).await,
            "verify" => verify::run(cluster, parsed, &capture).await,
            "repair" => repair(cluster, parsed, &capture).await,
            _ => delete(cluster, parsed, &capture).await,
        }
    })
}

/// The change that the command line asks for; `None` for the list.
fn chosen_change(parsed: &Parsed) -> Result<Option<&'static str>, Failure> {
    let mut given = CHANGES.iter().filter(|(change, _)| parsed.has(change));
    let chosen = given.next();
    if let (Some((first, _)), Some((second, _))) = (chosen, given.next()) {
        return Err(Failure::misread(format!("--{first} and --{second} exclude each other")));
    }

    let allowed = chosen.map_or(&[][..], |(_, options)| options);
    for (change, options) in CHANGES {
        if let Some(option) =
            options.iter().find(|option| parsed.has(option) && !allowed.contains(option))
        {
            return Err(Failure::misread(format!("--{option} belongs to --{change}")));
        }
    }
    Ok(chosen.map(|(change, _)| *change))
}

pub(crate) async fn find(cluster: &mut Cluster, name: &str) -> Result<Status, Failure> {
    let found = status_of(cluster, name).await?;
    found.ok_or_else(|| Failure::new(format!("there is no capture {name}")))
}

async fn status_of(cluster: &mut Cluster, name: &str) -> Result<Option<Status>, Failure> {
    Ok(captures::list(cluster).await?.into_iter().find(|capture| capture.name == name))
}

async fn create(cluster: &mut Cluster, parsed: &Parsed) -> Result<i32, Failure> {
    let (name, settings) = settings::of_new_capture(parsed)?;
    let change = Change::Create { id: Uuid::random().to_string(), settings, takeover: None };
    let Some(found) = examine_and_change(cluster, parsed, &name, &change).await? else {
        return Ok(0);
    };

    if found.topics.is_empty() {
        say(&format!("The capture {name} exists already, with these settings.\n"));
        return Ok(0);
    }
    say(&format!("Created the capture {name}, for {}.\n", report::topic_list(&found.topics)));
    await_running(cluster, &name, |_| true).await
}

async fn alter(cluster: &mut Cluster, parsed: &Parsed, name: &str) -> Result<i32, Failure> {
    let change = Change::Alter(settings::alterations(parsed)?);
    let Some(found) = examine_and_change(cluster, parsed, name, &change).await? else {
        return Ok(0);
    };

    if found.topics.is_empty() {
        say(&format!("The capture {name} has these settings already.\n"));
    } else {
        say(&format!(
            "Altered the capture {name}. It has {}.\n",
            report::topic_list(&found.topics)
        ));
    }
    Ok(0)
}

/// Sends a change that a broker examines first, and prints its notes. Returns `None` after a dry run.
async fn examine_and_change(
    cluster: &mut Cluster,
    parsed: &Parsed,
    name: &str,
    change: &Change,
) -> Result<Option<Examination>, Failure> {
    let is_dry_run = parsed.has("dry-run");
    let found = captures::change(cluster, name, change, is_dry_run).await?;
    for note in &found.notes {
        complain(&format!("note: {note}\n"));
    }

    if is_dry_run {
        say(&format!(
            "The capture {name} would work, with {}. Nothing has changed.\n",
            counted(found.topics.len(), "topic")
        ));
        return Ok(None);
    }
    Ok(Some(found))
}

async fn pause(cluster: &mut Cluster, capture: &Status) -> Result<i32, Failure> {
    let name = &capture.name;
    captures::change(cluster, name, &Change::Aim(Goal::Pause), false).await?;
    let is_paused = |status: Option<&Status>| phase_of(status) == Some(Phase::Paused);
    if await_outcome(cluster, name, is_paused).await?.is_err() {
        return Ok(UNANSWERED);
    }

    let slot = setting(&capture.settings, SLOT);
    say(&format!(
        "The capture {name} is paused. The database keeps its log for the slot {slot} meanwhile, \
         unless it limits idle slots.\n"
    ));
    Ok(0)
}

async fn resume(cluster: &mut Cluster, name: &str) -> Result<i32, Failure> {
    captures::change(cluster, name, &Change::Aim(Goal::Run), false).await?;
    await_running(cluster, name, |_| true).await
}

/// The tables of `--tables`, for a `change` that takes their names and no expressions.
fn named_tables(parsed: &Parsed, change: &str) -> Result<Vec<String>, Failure> {
    let lists = parsed.values("tables");
    let tables = Vec::from_iter(lists.iter().flat_map(|list| list_items(list)).map(str::to_owned));
    match tables.iter().find(|table| !table.contains('.') || table.contains(['*', '\\'])) {
        Some(table) => Err(Failure::misread(format!(
            "--{change} takes whole names such as public.orders, not {table}"
        ))),
        None => Ok(tables),
    }
}

async fn repair(cluster: &mut Cluster, parsed: &Parsed, capture: &Status) -> Result<i32, Failure> {
    let capture = &await_last_repair(cluster, capture.clone()).await?;
    let name = &capture.name;
    let tables = with_waiting_repair(capture, named_tables(parsed, "repair")?);
    say(&report::repair_plan(capture, &tables));
    if !parsed.has("execute") {
        say(UNCHANGED);
        return Ok(0);
    }

    let id = Uuid::random().to_string();
    let order = Order { id: id.clone(), tables };
    captures::change(cluster, name, &Change::Repair(order), false).await?;
    if capture.goal == Goal::Pause {
        say("The repair begins when the capture is resumed.\n");
        return Ok(0);
    }
    let code = await_running(cluster, name, |report| report.repair.as_ref() == Some(&id)).await?;

    let report = find(cluster, name).await?.report.unwrap_or_default();
    if !report.unknown_tables.is_empty() {
        let unknown = report.unknown_tables.join(", ");
        return Err(Failure::new(format!(
            "not repaired, since {name} has no such table: {unknown}"
        )));
    }
    Ok(code)
}

/// Whether this status shows if the last ordered repair has begun. It does not just after the capture
/// has moved to another broker, which must first read the stored state.
fn tells_of_last_repair(capture: &Status) -> bool {
    let tells = |report: &Report| report.repair.is_some() || report.phase != Phase::Starting;
    capture.repair.is_none() || capture.report.as_ref().is_some_and(tells)
}

/// Waits until the status shows that, for at most `OUTCOME_MAX`. If it never does, the new repair
/// includes the tables of the last one.
async fn await_last_repair(cluster: &mut Cluster, mut capture: Status) -> Result<Status, Failure> {
    let began = Instant::now();
    while !tells_of_last_repair(&capture) && began.elapsed() < OUTCOME_MAX {
        sleep(PAUSE).await;
        capture = find(cluster, &capture.name).await?;
    }
    Ok(capture)
}

/// A capture has only its last order to repair. So that order must also name the tables of an earlier
/// one that has not begun yet. As in an order, no `tables` stand for all.
fn with_waiting_repair(capture: &Status, tables: Vec<String>) -> Vec<String> {
    let begun = capture.report.as_ref().and_then(|report| report.repair.as_ref());
    let Some(waiting) = capture.repair.as_ref().filter(|earlier| Some(&earlier.id) != begun) else {
        return tables;
    };
    if tables.is_empty() || waiting.tables.is_empty() {
        return Vec::new();
    }
    let both = BTreeSet::from_iter(tables.into_iter().chain(waiting.tables.clone()));
    Vec::from_iter(both)
}

async fn delete(cluster: &mut Cluster, parsed: &Parsed, capture: &Status) -> Result<i32, Failure> {
    let name = &capture.name;
    let slot = setting(&capture.settings, SLOT);
    let goal = if parsed.has("keep-slot") { Goal::Abandon } else { Goal::Delete };
    say(&match goal {
        Goal::Abandon => format!(
            "The capture {name} is deleted. Its slot {slot} stays, and keeps the database's log until you drop it.\n"
        ),
        _ => format!("The capture {name} is deleted with its slot {slot}, for good.\n"),
    });
    say("Its topics, their tables, and the publication stay.\n");
    if !parsed.has("execute") {
        say(UNCHANGED);
        return Ok(0);
    }

    begin_deletion(cluster, name, goal).await?;
    match await_outcome(cluster, name, |status| status.is_none()).await? {
        Ok(_) => say("Done.\n"),
        Err(code) => {
            complain("The brokers go on trying. With --keep-slot they leave the database alone.\n");
            return Ok(code);
        }
    }
    Ok(0)
}

/// Gives a capture one of the two goals that delete it.
async fn begin_deletion(cluster: &mut Cluster, name: &str, goal: Goal) -> Result<(), Failure> {
    match captures::change(cluster, name, &Change::Aim(goal), false).await {
        // A request whose answer was lost is sent again, and by then the capture may be gone.
        Err(error) if error.code() != Some(ErrorCode::ResourceNotFound) => Err(error.into()),
        _ => Ok(()),
    }
}

fn phase_of(status: Option<&Status>) -> Option<Phase> {
    Some(status?.report.as_ref()?.phase)
}

/// Waits until the capture has its slot and reads it, with a report that passes `is_meant`.
async fn await_running(
    cluster: &mut Cluster,
    name: &str,
    is_meant: impl Fn(&Report) -> bool,
) -> Result<i32, Failure> {
    let is_running = |status: Option<&Status>| {
        let report = status.and_then(|status| status.report.as_ref());
        matches!(phase_of(status), Some(Phase::Snapshot | Phase::Streaming))
            && report.is_some_and(&is_meant)
    };
    match await_outcome(cluster, name, is_running).await? {
        Ok(status) => {
            let broker = status.and_then(|status| status.broker).unwrap_or_default();
            say(&format!("It runs on broker {broker}. `vltava captures` shows how far it is.\n"));
            Ok(0)
        }
        Err(code) => Ok(code),
    }
}

/// Waits until the status of the capture `name` passes `is_done`, and returns it. Otherwise prints
/// why it does not, and returns the exit code.
async fn await_outcome(
    cluster: &mut Cluster,
    name: &str,
    is_done: impl Fn(Option<&Status>) -> bool,
) -> Result<Result<Option<Status>, i32>, Failure> {
    let began = Instant::now();
    let mut working_at = began;
    loop {
        let status = status_of(cluster, name).await?;
        if is_done(status.as_ref()) {
            return Ok(Ok(status));
        }

        let report = status.and_then(|status| status.report).unwrap_or_default();
        match report.failure {
            Some(failure) if working_at.elapsed() > FAILING_MAX => {
                complain(&format!("The capture {name} fails, and tries again: {failure}\n"));
                return Ok(Err(command::FAILED));
            }
            Some(_) => {}
            None => working_at = Instant::now(),
        }
        if began.elapsed() > OUTCOME_MAX {
            let what = report.waits_for.unwrap_or_else(|| "its broker".to_owned());
            complain(&format!(
                "The change is stored, but the capture {name} still waits for {what}.\n"
            ));
            return Ok(Err(UNANSWERED));
        }
        sleep(PAUSE).await;
    }
}
