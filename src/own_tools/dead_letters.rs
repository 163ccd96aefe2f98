//! `vltava dead-letters`: shows the dead letters that a filter chooses, and sends their records
//! back to their topics. `vltava_operations::dead_letters` does the work.

use std::fmt::Write as _;

use serde_json::json;

use super::command::{self, FAILED, Failure, counted};
use super::mirrors::report::columns;
use vltava_client::{ClientError, Cluster};
use vltava_operations::dead_letters::{self, Again, Filter, Mode, Order, Outcome, Report, Sample};
use vltava_protocol::calendar::iso;
use vltava_protocol::clock::Clock;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::types::Millis;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::records::DEAD_LETTERS as TOOL;
use vltava_tools::say;
use vltava_tools::time::{MOMENTS, parse_moment};

/// How many characters of a value the table shows.
const VALUE_CHARS_MAX: usize = 40;

/// Runs the command and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    command::run(&TOOL, args, async |parsed, cluster| {
        let order = read_order(parsed)?;
        let mut report = Report::default();
        let finished = carry_out(cluster, &order, &mut report).await;

        // After a failure, the report still says what was sent until then.
        if parsed.has("json") {
            say(&format!("{}\n", json!(report)));
        } else if finished.is_ok() || !report.outcomes.is_empty() {
            say(&text(&report, order.mode));
        }
        finished?;
        Ok(if report.outcomes.keys().all(|outcome| outcome.is_fine()) { 0 } else { FAILED })
    })
}

/// Reads from the command line which letters to choose, and whether to send them.
fn read_order(parsed: &Parsed) -> Result<Order, Failure> {
    let [queue] = parsed.arguments.as_slice() else {
        return Err(Failure::misread(
            "name one QUEUE, which is a dead-letter topic such as dlq.jobs",
        ));
    };
    let again = match parsed.value("again") {
        None => Again::None,
        Some("uncertain") => Again::Uncertain,
        Some("all") => Again::All,
        Some(other) => {
            return Err(Failure::misread(format!("--again takes uncertain or all, not '{other}'")));
        }
    };

    let filter = Filter {
        topic: parsed.value("topic").map(str::to_owned),
        group: parsed.value("group").map(str::to_owned),
        since: read_moment(parsed, "since")?,
        until: read_moment(parsed, "until")?,
        text: parsed.value("find").map(str::to_owned),
        again,
    };
    if filter.since.zip(filter.until).is_some_and(|(since, until)| until < since) {
        return Err(Failure::misread("--until is earlier than --since"));
    }

    let mode = if parsed.has("execute") { Mode::Send } else { Mode::Preview };
    Ok(Order { queue: queue.clone(), filter, mode })
}

/// Reads the time that `option` names, if the option is given.
fn read_moment(parsed: &Parsed, option: &str) -> Result<Option<Millis>, Failure> {
    let Some(text) = parsed.value(option) else { return Ok(None) };
    match parse_moment(text, Clock::System.now()) {
        Some(moment) => Ok(Some(moment)),
        None => Err(Failure::misread(format!("--{option} takes {MOMENTS}, not '{text}'"))),
    }
}

/// Goes through all letters that the queue has now.
async fn carry_out(
    cluster: &mut Cluster,
    order: &Order,
    report: &mut Report,
) -> Result<(), ClientError> {
    for mut span in dead_letters::spans(cluster, &order.queue).await? {
        while !span.is_done() {
            dead_letters::step(cluster, order, &mut span, report, Clock::System.now()).await?;
        }
    }
    Ok(())
}

/// Formats the report for a person: examples of letters in a preview, and then the counts.
fn text(report: &Report, mode: Mode) -> String {
    // Writing to a `String` cannot fail, so the results of `writeln!` are ignored.
    let mut text = String::new();
    if report.outcomes.is_empty() {
        text.push_str("No dead letter matches.\n");
    } else if mode == Mode::Preview {
        let rows = Vec::from_iter(report.samples.iter().map(sample_row));
        text = columns(&["GIVEN UP (UTC)", "ORIGINAL", "GROUP", "STATE", "VALUE"], &rows);
        let not_shown = report.outcomes.values().sum::<u64>() - rows.len() as u64;
        if not_shown > 0 {
            let _ = writeln!(text, "and {not_shown} more");
        }
        text.push('\n');
    }

    for (outcome, count) in &report.outcomes {
        let (state, explanation) = describe(*outcome);
        let _ = writeln!(text, "{count} {state}{explanation}");
    }
    for (topic, count) in &report.topics {
        let _ = writeln!(text, "To {topic}: {}", counted(count, "record"));
    }
    if report.without_headers > 0 {
        let records = counted(report.without_headers, "record");
        let _ =
            writeln!(text, "Without headers, because only the letter's copy is left: {records}");
    }
    if report.foreign > 0 {
        let records = counted(report.foreign, "record");
        let _ = writeln!(text, "Left out, because their headers name no original: {records}");
    }
    if let Some(refusal) = &report.refusal {
        let _ = writeln!(text, "{}", OnOneLine(refusal));
    }

    if mode == Mode::Preview && report.outcomes.contains_key(&Outcome::Ready) {
        text.push_str(
            "Nothing was sent. --execute sends the records, which all groups then read.\n",
        );
    }
    text
}

/// The cells of one letter in the preview's table.
fn sample_row(sample: &Sample) -> Vec<String> {
    let value = sample.value.as_deref().unwrap_or("-");
    let value = String::from_iter(value.chars().take(VALUE_CHARS_MAX));
    let (state, _) = describe(sample.outcome);
    let time = iso(sample.timestamp / 1_000);
    [time.as_str(), &sample.origin, &sample.group, state, &value]
        .map(|cell| OnOneLine(cell).to_string())
        .into()
}

/// The name of an outcome, and the rest of the line that counts it.
const fn describe(outcome: Outcome) -> (&'static str, &'static str) {
    match outcome {
        Outcome::Ready => ("to send", ""),
        Outcome::Sent => ("sent", ""),
        Outcome::SentBefore => ("sent before", ": --again all would send them once more"),
        Outcome::Duplicate => ("repeated", ": another letter stands for the same record"),
        Outcome::Aborted => ("aborted", ": their transaction was aborted, so they are never sent"),
        Outcome::Uncertain => (
            "uncertain",
            ": their sending was interrupted, or is still going on. --again uncertain sends them, \
             and may double them",
        ),
        Outcome::Unconfirmed => (
            "unconfirmed",
            ": anybody who may write to the queue could have forged them. If you trust them, name \
             their topic with --topic",
        ),
        Outcome::Masked => ("masked", ": only a user who sees all their fields can send them"),
        Outcome::NoRecord => (
            "without a record",
            ": the letter has no copy, and the original is deleted, is newer than the letter, or is \
             hidden from this user",
        ),
        Outcome::NoTopic => (
            "without a topic",
            ": their partition is deleted or internal, or this user may not describe it",
        ),
        Outcome::Refused => ("refused", ""),
    }
}
