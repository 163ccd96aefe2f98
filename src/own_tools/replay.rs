//! `vltava replay`: shows the records that a search finds, and copies them to another topic.
//! `vltava_operations::replay` does the work.

use std::fmt::Write as _;
use std::pin::pin;

use serde_json::json;

use super::command::{self, FAILED, Failure, counted};
use super::mirrors::report::columns;
use vltava_client::Cluster;
use vltava_operations::replay::{
    self, Limits, Mode, Order, Plan, Progress, Replay, Report, Sample, Uncertain,
};
use vltava_protocol::calendar::iso;
use vltava_protocol::clock::Clock;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Offset;
use vltava_tools::argparse::Parsed;
use vltava_tools::clients::registry::Registry;
use vltava_tools::clients::registry_choice;
use vltava_tools::help::commands::records::REPLAY as TOOL;
use vltava_tools::{complain, progress, say, tool};

/// The tool reads what the console consumer reads.
const LIMITS: Limits = Limits { searched_bytes: usize::MAX, unpacked_bytes: 1 << 30 };
/// How many characters of a key and of a value the table shows.
const KEY_CHARS_MAX: usize = 20;
const VALUE_CHARS_MAX: usize = 50;

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::execute(&TOOL, args, async |parsed| {
        let order = read_order(parsed)?;
        // The registry comes first, so that the cluster's client does not warn of its settings.
        let catalog = registry_choice::of_client_file(parsed).await?;
        let cluster = &mut command::cluster_of(parsed)?;
        let mut plan = replay::plan(cluster, &order).await?;
        let clock = Clock::System;
        let mut replay =
            Replay::new(cluster, &order, &plan, catalog.as_ref(), LIMITS, &clock).await?;
        let is_json = parsed.has("json");
        if !is_json {
            plan.notes.iter().for_each(|note| say(&format!("{note}\n")));
        }

        // After a failure, the report still says what was copied until then.
        let mut report = Report::default();
        let ended = Box::pin(carry_out(cluster, &mut replay, &mut plan, &mut report)).await;
        if is_json {
            say(&format!("{}\n", as_json(&plan, &report)));
        } else if plan.is_done() || report.copied > 0 {
            say(&text(&order, &report));
        }
        ended?;
        Ok(if report.is_whole() { 0 } else { FAILED })
    })
}

fn read_order(parsed: &Parsed) -> Result<Order, Failure> {
    let conditions = parsed.conditions().map_err(Failure::misread)?;
    let offset = |name: &str| {
        let Some(text) = parsed.value(name) else { return Ok(None) };
        if conditions.partitions.len() != 1 {
            return Err(Failure::misread(format!("--{name} needs --partitions with one number")));
        }
        let offset = text.parse::<Offset>().ok().filter(|offset| *offset >= 0);
        let invalid =
            || Failure::misread(format!("--{name} takes a number from 0 up, not '{text}'"));
        offset.map(Some).ok_or_else(invalid)
    };
    let uncertain = match parsed.value("uncertain") {
        None => Uncertain::Stop,
        Some("skip") => Uncertain::Skip,
        Some("copy") => Uncertain::Copy,
        Some(other) => {
            return Err(Failure::misread(format!("--uncertain takes skip or copy, not '{other}'")));
        }
    };
    let text = |name| parsed.value(name).unwrap_or_default().to_owned();

    Ok(Order {
        source: text("topic"),
        destination: text("to"),
        offset: offset("offset")?,
        before_offset: offset("before-offset")?,
        conditions,
        again: text("again"),
        keep_timestamps: parsed.has("keep-timestamps"),
        fold_partitions: parsed.has("fold-partitions"),
        allow_unencrypted: parsed.has("allow-unencrypted"),
        allow_unmasked: parsed.has("allow-unmasked"),
        uncertain,
        mode: if parsed.has("execute") { Mode::Send } else { Mode::Preview },
    })
}

/// Takes steps until the plan is done. A signal ends the run after the present step, so that the next
/// run finds no open claim. A second signal ends it at once.
async fn carry_out(
    cluster: &mut Cluster,
    replay: &mut Replay<'_, Registry>,
    plan: &mut Plan,
    report: &mut Report,
) -> Result<(), Failure> {
    let total = plan.offsets_left();
    let mut bar = progress::Progress::in_large_steps("offsets", total);
    let mut interrupt = pin!(tool::interrupted_or_hung_up());
    let mut has_waited = false;
    while !plan.is_done() {
        let stepped = {
            let mut step = pin!(replay.step(cluster, plan, report));
            tokio::select! {
                stepped = &mut step => stepped.map_err(Failure::from),
                mut code = &mut interrupt => {
                    tool::unless_interrupted(async { drop(step.await) }, &mut code).await;
                    let why = "interrupted. The same command goes on, and doubles nothing";
                    Err(Failure { code, why: why.to_owned() })
                }
            }
        };

        if stepped.inspect_err(|_| bar.end())? == Progress::Waiting && !has_waited {
            has_waited = true;
            bar.end();
            complain("Waiting for another replay of this topic, for two minutes at most.\n");
        }
        bar.at(total - plan.offsets_left());
    }
    bar.end();
    Ok(())
}

fn as_json(plan: &Plan, report: &Report) -> serde_json::Value {
    json!({
        "done": plan.is_done(),
        "toCopy": report.ready,
        "copied": report.copied,
        "copiedBefore": report.copied_before(),
        "samples": report.samples,
        "notes": ([plan.notes.clone(), report.notes()].concat()),
    })
}

/// Formats the report for a person: examples of records in a preview, and then the counts.
fn text(order: &Order, report: &Report) -> String {
    // Writing to a `String` cannot fail, so the results of `writeln!` are ignored.
    let mut text = String::new();
    if !report.samples.is_empty() {
        let rows = Vec::from_iter(report.samples.iter().map(sample_row));
        text = columns(&["PARTITION", "OFFSET", "TIME (UTC)", "KEY", "VALUE"], &rows);
        let not_shown = report.ready - rows.len() as u64;
        if not_shown > 0 {
            let _ = writeln!(text, "and {not_shown} more");
        }
        text.push('\n');
    }

    let (verb, count) = match order.mode {
        Mode::Preview => ("Would copy", report.ready),
        Mode::Send => ("Copied", report.copied),
    };
    let Order { source, destination, .. } = order;
    let _ = writeln!(text, "{verb} {} from {source} to {destination}.", counted(count, "record"));
    if report.copied_before() > 0 {
        let records = counted(report.copied_before(), "record");
        let _ =
            writeln!(text, "Copied by other runs: {records}. --again NAME copies them once more.");
    }
    for note in report.notes() {
        let _ = writeln!(text, "{note}");
    }
    if report.ready > 0 {
        text.push_str("Nothing has changed. --execute copies the records.\n");
    }
    text
}

fn sample_row(sample: &Sample) -> Vec<String> {
    let shown = |text: &Option<String>, chars_max| {
        let start = String::from_iter(text.as_deref().unwrap_or("-").chars().take(chars_max));
        OnOneLine(&start).to_string()
    };
    vec![
        sample.partition.to_string(),
        sample.offset.to_string(),
        iso(sample.timestamp / 1_000),
        shown(&sample.key, KEY_CHARS_MAX),
        shown(&sample.value, VALUE_CHARS_MAX),
    ]
}
