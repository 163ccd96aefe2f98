//! Prints the captures of a cluster, and what a repair would do.

use crate::command::{FAILED, Failure, UNANSWERED, counted, list};
use crate::units;
use vltava_client::{Cluster, captures};
use vltava_protocol::captures::{DATABASE, HOST, Phase, Status, is_secret, setting};
use vltava_protocol::events::HIDDEN;
use vltava_protocol::json::encode;
use vltava_protocol::problems::Severity;
use vltava_protocol::text::{OnOneLine, span};
use vltava_tools::argparse::Parsed;
use vltava_tools::{say, tool};

const COLUMNS: [&str; 8] =
    ["CAPTURE", "DATABASE", "STATE", "BROKER", "TABLES", "UNREAD", "LAG", "KEPT-LOG"];
/// The most topics that a message names.
const NAMED_MAX: usize = 10;

/// Prints all captures, or that of `--capture` with its settings. Returns the exit code.
pub(super) async fn show(cluster: &mut Cluster, parsed: &Parsed) -> Result<i32, Failure> {
    let statuses = match parsed.value("capture") {
        Some(name) => vec![super::find(cluster, name).await?],
        None => captures::list(cluster).await?,
    };

    if parsed.has("json") {
        say(&format!("{}\n", encode(&statuses)));
    } else if statuses.is_empty() {
        say("There are no captures. `vltava captures --create` makes one.\n");
    } else {
        say(&tool::table(&COLUMNS, &Vec::from_iter(statuses.iter().map(row))));
        for status in &statuses {
            say(&remarks(status));
        }
        if parsed.has("capture") {
            say(&check_text(&statuses[0]));
            say(&settings_text(&statuses[0]));
        }
    }

    let has =
        |severity| statuses.iter().flat_map(|it| &it.problems).any(|it| it.severity == severity);
    let is_failing =
        statuses.iter().filter_map(|it| it.report.as_ref()).any(|it| it.failure.is_some());
    Ok(if has(Severity::Attention) || is_failing {
        FAILED
    } else if has(Severity::Unknown) {
        UNANSWERED
    } else {
        0
    })
}

fn row(status: &Status) -> Vec<String> {
    let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let report = status.report.as_ref();
    let kept_bytes = report.and_then(|report| u64::try_from(report.kept_bytes?).ok());
    vec![
        status.name.clone(),
        format!("{}/{}", setting(&status.settings, HOST), setting(&status.settings, DATABASE)),
        status.phase_name(),
        cell(status.broker.map(|id| id.to_string())),
        cell(report.map(|report| report.tables.to_string())),
        cell(report.map(|report| report.unread_tables.to_string())),
        cell(status.lag_ms.map(span)),
        cell(kept_bytes.map(units::size)),
    ]
}

/// The problems of a capture, and a failure or a wait that is too short to be one yet.
fn remarks(status: &Status) -> String {
    let mut lines = Vec::from_iter(status.problems.iter().map(|problem| problem.text.clone()));
    let name = &status.name;
    if let Some(report) = &status.report {
        let passing =
            [("tries again after this", &report.failure), ("waits for", &report.waits_for)];
        for (words, text) in passing {
            if let Some(text) =
                text.as_ref().filter(|text| !lines.iter().any(|line| line.contains(*text)))
            {
                lines.push(format!("the capture {name} {words}: {text}"));
            }
        }
    }
    lines.iter().map(|line| format!("{}\n", OnOneLine(line))).collect()
}

/// The last check of a capture, and the one that is under way.
fn check_text(status: &Status) -> String {
    let Some(report) = &status.report else { return String::new() };
    let mut text = String::new();
    if let Some(check) = &report.check {
        text.push_str(&format!("\nThe last check:\n{}", super::verify::text(&status.name, check)));
    }
    if let Some(step) = &report.checking {
        text.push_str(&format!("\nA check is under way: {}\n", OnOneLine(step)));
    }
    text
}

fn settings_text(status: &Status) -> String {
    let mut text = "\n".to_owned();
    for (key, value) in &status.settings {
        let value = if is_secret(key) { HIDDEN } else { value };
        text.push_str(&format!("{}={}\n", OnOneLine(key), OnOneLine(value)));
    }
    text
}

/// Such as `2 topics: a, b`.
pub(super) fn topic_list(topics: &[String]) -> String {
    let more = if topics.len() > NAMED_MAX { ", …" } else { "" };
    format!("{}: {}{more}", counted(topics.len(), "topic"), list(topics.iter().take(NAMED_MAX)))
}

/// What a repair of these `tables` does. Without any, it is one of all tables.
pub(super) fn repair_plan(capture: &Status, tables: &[String]) -> String {
    let is_stopped = capture.report.as_ref().is_some_and(|report| report.phase == Phase::Stopped);
    let which = if tables.is_empty() { "all its tables".to_owned() } else { list(tables) };
    let mut plan = format!("The capture {} reads {which} again.\n", capture.name);
    if is_stopped {
        plan.push_str(
            "If its slot or its position is lost or stuck, it begins with a new one, \
             and reads all tables.\n",
        );
    }
    plan.push_str(
        "Each row is written once more, and each key that has left the database gets a deletion.\n\
         Records without a key cannot be replaced, so their tables are not read.\n\
         A person whom you have erased from an Iceberg table stays out of it.\n\
         A check finds that row missing until you delete it in the database.\n",
    );
    plan
}
