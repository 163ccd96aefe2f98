//! `kafka-consumer-perf-test`: measures how fast records can be consumed, with Kafka's options, output and exit
//! codes.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use crate::clients::consumer::Consumer;
use crate::clients::consumer::settings::Settings;
use vltava_client::consumer::{Chunk, Event, Subject};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::records::Record;
use vltava_tools::help::commands::measuring::CONSUMER_PERF_TEST;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::progress::Progress;
use vltava_tools::tool::{self, property};
use vltava_tools::{say, time};

const USAGE: Usage = Usage::new(&CONSUMER_PERF_TEST);
const HEADER: &str = "start.time, end.time, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec\n";
const DETAILED_HEADER: &str = "time, threadId, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec\n";

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let outcome = options(args).and_then(|options| Ok(tool::run(consume(options))?));
    tool::outcome(outcome, &USAGE)
}

struct Options {
    consumer: Settings,
    /// The number of records after which the tool exits.
    records: u64,
    /// Whether to print a line for each interval, instead of one at the end.
    detailed: bool,
    hide_header: bool,
    interval: Duration,
    /// The longest wait for a record.
    timeout: Duration,
}

fn options(args: &[String]) -> Result<Options, Stop> {
    let given = USAGE.parse_some(args)?;
    given.require(&["bootstrap-server"])?;
    given.require_either(["include", "topic"])?;
    given.require_either(["messages", "num-records"])?;
    let records = records(&given)?;
    let interval = Duration::from_millis(interval_ms(&given)?.unsigned_abs());
    let timeout = timeout(&given)?;
    Ok(Options {
        consumer: settings(&given)?,
        records,
        detailed: given.has("show-detailed-stats"),
        hide_header: given.has("hide-header"),
        interval,
        timeout,
    })
}

/// The number of records to consume.
pub(super) fn records(given: &Given) -> Result<u64, Exception> {
    let name = if given.has("num-records") { "num-records" } else { "messages" };
    Ok(u64::try_from(given.number::<i64>(name)?.unwrap_or_default()).unwrap_or(0))
}

/// The reporting interval.
pub(super) fn interval_ms(given: &Given) -> Result<Millis, Exception> {
    match given.number("reporting-interval")?.unwrap_or(5000) {
        ..=0 => Err(Exception::plain("Reporting interval must be greater than 0.")),
        interval_ms => Ok(interval_ms),
    }
}

/// The longest wait for a record.
pub(super) fn timeout(given: &Given) -> Result<Duration, Exception> {
    let timeout: i64 = given.number("timeout")?.unwrap_or(10_000);
    Ok(Duration::from_millis(u64::try_from(timeout).unwrap_or(0)))
}

/// Warns that the timeout expired before the expected number of records was consumed.
pub(super) fn warn_of_timeout(timeout: Duration) {
    let timeout = timeout.as_millis();
    say(&format!(
        "WARNING: Exiting before consuming the expected number of records: none came for {timeout} ms (--timeout).\n"
    ));
}

/// Builds the consumer's settings from the properties and the options, which override them.
fn settings(given: &Given) -> Result<Settings, Exception> {
    let files = ["consumer.config", "command-config"];
    let mut properties = tool::properties_given(given, &files, &["command-property"])?;
    let subject = match given.value("topic")? {
        Some(topic) => Subject::Topic(topic.to_owned()),
        None => Subject::Include(given.value("include")?.unwrap_or_default().to_owned()),
    };

    // Without `--group` the group gets a random name. If no random bytes are available, the zeros
    // stay.
    let mut random = [0; 4];
    let _ = getrandom::fill(&mut random);
    let generated = || format!("perf-consumer-{}", u32::from_le_bytes(random) % 100_000);
    let has_id = property(&properties, "client.id").is_some();
    let mut set = |name: &str, value: &str| properties.push((name.to_owned(), value.to_owned()));
    set("bootstrap.servers", given.value("bootstrap-server")?.unwrap_or_default());
    set("group.id", &given.value("group")?.map_or_else(generated, str::to_owned));
    set("auto.offset.reset", if given.has("from-latest") { "latest" } else { "earliest" });
    if !has_id {
        set("client.id", "perf-consumer-client");
    }

    for (option, name) in [
        ("fetch-size", "max.partition.fetch.bytes"),
        ("socket-buffer-size", "receive.buffer.bytes"),
    ] {
        if let Some(number) = given.number::<i64>(option)? {
            set(name, &number.to_string());
        }
    }
    Settings::new(subject, &properties)
}

/// The records and bytes consumed so far.
#[derive(Clone, Copy, Default)]
pub(crate) struct Consumed {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
}

impl Consumed {
    pub(crate) fn add(&mut self, record: &Record<'_>) {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, |bytes| bytes.len() as u64);
        self.records += 1;
        self.bytes += length(record.key) + length(record.value);
    }
}

/// Consumes until there are enough records or none comes in time, and prints the figures.
async fn consume(options: Options) -> Result<(), Exception> {
    if !options.hide_header {
        say(if options.detailed { DETAILED_HEADER } else { HEADER });
    }
    let mut consumer = Consumer::new(options.consumer);
    let start = Instant::now();
    let started = Clock::System.now();

    // When the current rebalance began. The first one is the joining of the group.
    let mut rebalance_start = Some(start);
    // The time spent in rebalances: in total, and since the last progress line.
    let mut rebalanced = Duration::ZERO;
    let mut rebalanced_since_line = Duration::ZERO;
    let mut total = Consumed::default();
    let mut at_last_line = Consumed::default();
    let mut last_record = start;
    let mut last_line = start;
    let mut progress = Progress::new("records", options.records);

    while total.records < options.records && last_record.elapsed() <= options.timeout {
        // Wait until the timeout, but wake up for the next progress line.
        let end = last_record + options.timeout;
        let chunk = consumer.poll(Some(end.min(last_line + options.interval))).await?;
        while let Some(event) = consumer.event() {
            match event {
                Event::Assigned(_) => {
                    let took =
                        rebalance_start.take().map_or(Duration::ZERO, |began| began.elapsed());
                    rebalanced += took;
                    rebalanced_since_line += took;
                }
                Event::Revoked(_) => rebalance_start = Some(Instant::now()),
            }
        }

        if let Some(chunk) = chunk {
            count(&mut consumer, &chunk, &mut total)?;
            last_record = Instant::now();
            // For a large total, the bar is redrawn only at round counts, so round this one down.
            progress.at(total.records / 1024 * 1024);
        }

        if last_line.elapsed() >= options.interval {
            if options.detailed {
                let now = stamp(Clock::System.now());
                let figures =
                    figures(total, at_last_line, last_line.elapsed(), rebalanced_since_line);
                // The 0 is Kafka's column `threadId`.
                say(&format!("{now}, 0, {figures}\n"));
            }
            at_last_line = total;
            rebalanced_since_line = Duration::ZERO;
            last_line = Instant::now();
        }
    }

    let elapsed = start.elapsed();
    progress.end();
    consumer.close().await;
    if total.records < options.records {
        warn_of_timeout(options.timeout);
    }
    if !options.detailed {
        let ended = started + i64::try_from(elapsed.as_millis()).unwrap_or(0);
        let figures = figures(total, Consumed::default(), elapsed, rebalanced);
        say(&format!("{}, {}, {figures}\n", stamp(started), stamp(ended)));
    }
    Ok(())
}

fn count(consumer: &mut Consumer, chunk: &Chunk, total: &mut Consumed) -> Result<(), Exception> {
    let next = chunk.records(|_, record| {
        total.add(record);
        ControlFlow::Continue(())
    })?;
    consumer.mark_consumed(chunk, next);
    Ok(())
}

/// Formats the columns of a line: the totals, and the rates since `before`. Each rate is given
/// over `elapsed`, and over the part of that time that was not spent on rebalances.
fn figures(total: Consumed, before: Consumed, elapsed: Duration, rebalanced: Duration) -> String {
    let fetching = elapsed.saturating_sub(rebalanced);
    // The fetch time is zero if a rebalance has taken the whole interval since the last line.
    let per = |amount: f64, time: Duration| {
        if time.is_zero() { 0.0 } else { amount / time.as_secs_f64().max(0.001) }
    };
    let records = (total.records - before.records) as f64;
    let bytes = megabytes(total.bytes - before.bytes);
    format!(
        "{:.4}, {:.4}, {}, {:.4}, {}, {}, {:.4}, {:.4}",
        megabytes(total.bytes),
        per(bytes, elapsed),
        total.records,
        per(records, elapsed),
        rebalanced.as_millis(),
        fetching.as_millis(),
        per(bytes, fetching),
        per(records, fetching)
    )
}

pub(crate) fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / (1024.0 * 1024.0)
}

/// Formats a time as `2026-08-01 12:34:56:789`.
pub(crate) fn stamp(time: Millis) -> String {
    time::iso(time).replace('T', " ").replace(',', ":")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{refusal, words};

    #[test]
    fn invalid_command_lines_are_reported() {
        let says = |line| refusal(options(&words(line)));
        assert_eq!(
            says("--bootstrap-server x --num-records 1"),
            "Give either --include or --topic"
        );
        assert_eq!(
            says("--bootstrap-server x --topic t"),
            "Give either --messages or --num-records"
        );
    }

    #[test]
    fn report_lines_show_totals_and_rates() {
        let all = Consumed { records: 1000, bytes: 1 << 20 };
        let text =
            figures(all, Consumed::default(), Duration::from_secs(2), Duration::from_secs(1));
        assert_eq!(text, "1.0000, 0.5000, 1000, 500.0000, 1000, 1000, 1.0000, 1000.0000");
        let text =
            figures(all, Consumed::default(), Duration::from_secs(1), Duration::from_secs(2));
        assert_eq!(text, "1.0000, 1.0000, 1000, 1000.0000, 2000, 0, 0.0000, 0.0000");
        assert_eq!(stamp(0), "1970-01-01 00:00:00:000");
    }
}
