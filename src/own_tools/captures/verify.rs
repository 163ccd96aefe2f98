//! `--verify`: has a capture compare its database with its topics and their Iceberg tables, waits for
//! that, and prints the result.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{FAILING_MAX, OUTCOME_MAX, find, named_tables};
use crate::command::{FAILED, Failure, UNANSWERED, counted};
use vltava_client::{Cluster, captures};
use vltava_protocol::advice::Command;
use vltava_protocol::captures::{Change, Check, Finding, Goal, Order, Status};
use vltava_protocol::json::encode;
use vltava_protocol::text::{OnOneLine, span};
use vltava_protocol::types::Uuid;
use vltava_tools::argparse::Parsed;
use vltava_tools::{complain, say};

const PAUSE: Duration = Duration::from_millis(200);
/// A step of the check is shown once it has lasted so long.
const QUIET_MAX: Duration = Duration::from_secs(3);

pub(super) async fn run(
    cluster: &mut Cluster,
    parsed: &Parsed,
    capture: &Status,
) -> Result<i32, Failure> {
    let name = &capture.name;
    if capture.goal != Goal::Run {
        return Err(Failure::new(format!(
            "only a capture that runs can check, and {name} does not"
        )));
    }
    let id = Uuid::random().to_string();
    let order = Order { id: id.clone(), tables: named_tables(parsed, "verify")? };
    captures::change(cluster, name, &Change::Verify(order), false).await?;

    let check = match await_check(cluster, capture, &id).await? {
        Ok(check) => check,
        Err(why) => {
            complain(&format!("The check has no result, because {why}.\n"));
            return Ok(UNANSWERED);
        }
    };
    say(&if parsed.has("json") { format!("{}\n", encode(&check)) } else { text(name, &check) });
    Ok(exit_code(&check))
}

/// Waits for the check with this `id`, for as long as the capture works. `before` is the status from
/// before the order. The inner error says why there is no result.
async fn await_check(
    cluster: &mut Cluster,
    before: &Status,
    id: &str,
) -> Result<Result<Check, String>, Failure> {
    let mut reported_at = Instant::now();
    let mut working_at = reported_at;
    let mut progress = Progress::default();
    loop {
        sleep(PAUSE).await;
        let status = find(cluster, &before.name).await?;
        let Some(report) = status.report else {
            if reported_at.elapsed() > OUTCOME_MAX {
                return Ok(Err("no broker runs the capture".to_owned()));
            }
            continue;
        };
        reported_at = Instant::now();

        if let Some(check) = report.check.filter(|check| check.order.as_deref() == Some(id)) {
            return Ok(Ok(check));
        }
        // A broker whose metadata lags still has the earlier order.
        let is_replaced =
            status.check != before.check && status.check.is_some_and(|it| it.id != id);
        let why = match report.failure {
            _ if is_replaced => "somebody has ordered another one".to_owned(),
            _ if status.goal != Goal::Run => "somebody has stopped the capture".to_owned(),
            _ if report.check_order.as_deref() == Some(id) => {
                "the capture was restarted at its end".to_owned()
            }
            Some(failure) if working_at.elapsed() > FAILING_MAX => {
                format!("the capture fails: {failure}")
            }
            Some(_) => continue,
            None => {
                working_at = Instant::now();
                progress.follow(report.checking);
                continue;
            }
        };
        return Ok(Err(why));
    }
}

/// Shows each step of a check that takes a while, once.
#[derive(Default)]
struct Progress {
    step: Option<String>,
    /// When the step will be shown; `None` once it is.
    due_at: Option<Instant>,
}

impl Progress {
    fn follow(&mut self, step: Option<String>) {
        if step != self.step {
            *self = Self { step, due_at: Some(Instant::now() + QUIET_MAX) };
        }
        if let Some(step) = &self.step
            && self.due_at.take_if(|due_at| *due_at <= Instant::now()).is_some()
        {
            complain(&format!("{step} …\n"));
        }
    }
}

pub(super) fn exit_code(check: &Check) -> i32 {
    // A row that has changed meanwhile has just got a record of all its values.
    let has_left_out =
        !check.failures.is_empty() || !check.skipped.is_empty() || check.unproven > 0;
    if !check.findings.is_empty() {
        FAILED
    } else if has_left_out || check.tables == 0 {
        UNANSWERED
    } else {
        0
    }
}

/// The result of a check of the capture `name`, for people.
pub(super) fn text(name: &str, check: &Check) -> String {
    let mut lines = vec![format!(
        "Read {} of {} in {}.",
        counted(check.rows, "row"),
        counted(check.tables, "table"),
        span(check.ended_at - check.began_at)
    )];
    if check.changing > 0 {
        lines.push(format!(
            "Not compared: {} that changed meanwhile.",
            counted(check.changing, "row")
        ));
    }
    if check.unproven > 0 {
        let rows = counted(check.unproven, "row");
        lines.push(format!(
            "Not compared: {rows} whose records have expired, or whose key is not unique."
        ));
    }
    lines.extend(check.skipped.iter().map(|why| format!("Not compared: {why}.")));
    lines.extend(check.failures.iter().map(|why| format!("Could not compare {why}.")));

    for finding in &check.findings {
        add_finding(&mut lines, finding);
    }
    if !check.findings.is_empty() {
        lines.push(format!(
            "`{}` makes the copy equal again.",
            Command::new("vltava captures").option("--capture", name).flag("--repair")
        ));
    } else if exit_code(check) == 0 {
        lines.push("No row differs.".to_owned());
    }
    lines.iter().map(|line| format!("{}\n", OnOneLine(line))).collect()
}

fn add_finding(lines: &mut Vec<String>, finding: &Finding) {
    let Finding { table, topic, missing, extra, changed, rows, .. } = finding;
    let copy = match &finding.iceberg_table {
        Some(name) => format!("The Iceberg table {name}"),
        None => format!("The topic {topic}"),
    };
    lines.push(format!(
        "{copy} differs from {table}: {missing} missing, {extra} extra, {changed} changed."
    ));

    lines.extend(rows.iter().map(|row| format!("  {:<8} {}", row.difference.name(), row.key)));
    let unnamed = (missing + extra + changed).saturating_sub(rows.len() as u64);
    if rows.is_empty() {
        lines.push(format!(
            "  The keys are shown only to those who may read {topic} without masks."
        ));
    } else if unnamed > 0 {
        lines.push(format!("  and {unnamed} more"));
    }
}
