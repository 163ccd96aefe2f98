//! `kafka-share-consumer-perf-test`: measures how fast the members of a share group consume, with Kafka's options,
//! output and exit codes.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::LocalSet;

use super::consumer_perf_test::{
    Consumed, interval_ms, megabytes, records, stamp, timeout, warn_of_timeout,
};
use crate::clients::share_consumer::settings::Settings;
use crate::clients::share_consumer::{AcknowledgeType, ShareConsumer};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;
use vltava_tools::help::commands::measuring::SHARE_CONSUMER_PERF_TEST;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::say;
use vltava_tools::tool::{self, property};

const USAGE: Usage = Usage::new(&SHARE_CONSUMER_PERF_TEST);
const HEADER: &str = "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, data.consumed.in.nMsg, fetch.time.ms\n";
/// The longest wait for records before the other members' progress is checked.
const POLL: Duration = Duration::from_millis(100);

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let outcome = options(args).and_then(|(given, options)| {
        if !options.hide_header {
            say(HEADER);
        }
        let settings = settings(&given)?;
        let options = Rc::new(options);
        Ok(tool::run(LocalSet::new().run_until(consume(settings, options)))?)
    });
    tool::outcome(outcome, &USAGE)
}

struct Options {
    records: u64,
    detailed: bool,
    by_consumer: bool,
    hide_header: bool,
    /// The reporting interval. As in Kafka, an invalid one is an error only when records arrive.
    interval_ms: Result<i64, Exception>,
    timeout: Duration,
}

fn options(args: &[String]) -> Result<(Given, Options), Stop> {
    let given = USAGE.parse_some(args)?;
    given.require(&["topic", "bootstrap-server"])?;
    given.require_either(["messages", "num-records"])?;
    given.exclude("consumer.config", &["command-config"])?;
    for (old, new) in [("messages", "num-records"), ("consumer.config", "command-config")] {
        if given.has(old) {
            say(&format!("Warning: --{old} is deprecated. Use --{new} instead.\n"));
        }
    }
    let options = Options {
        records: records(&given)?,
        detailed: given.has("show-detailed-stats"),
        by_consumer: given.has("show-consumer-stats"),
        hide_header: given.has("hide-header"),
        interval_ms: interval_ms(&given),
        timeout: timeout(&given)?,
    };
    Ok((given, options))
}

/// Builds the settings of each member. With several members, each client id gets a number.
fn settings(given: &Given) -> Result<Vec<Settings>, Exception> {
    let files = ["consumer.config", "command-config"];
    let mut properties = tool::properties_given(given, &files, &["command-property"])?;
    let id = property(&properties, "client.id").unwrap_or("perf-share-consumer-client").to_owned();
    let mut set = |name: &str, value: &str| properties.push((name.to_owned(), value.to_owned()));
    set("bootstrap.servers", given.value("bootstrap-server")?.unwrap_or_default());
    set("group.id", given.value("group")?.unwrap_or("perf-share-consumer"));
    for (option, name, default) in [
        ("fetch-size", "fetch.max.bytes", 1024 * 1024),
        ("socket-buffer-size", "receive.buffer.bytes", 2 * 1024 * 1024),
    ] {
        set(name, &given.number::<i32>(option)?.unwrap_or(default).to_string());
    }

    let topic = given.value("topic")?.unwrap_or_default();
    let threads: i32 = given.number("threads")?.unwrap_or(1);
    let settings = (1..=threads).map(|number| {
        let id = if threads == 1 { id.clone() } else { format!("{id}-{number}") };
        properties.push(("client.id".to_owned(), id));
        Settings::new(topic, &properties)
    });
    settings.collect()
}

/// One member of the group: its consumer, and the amounts that it has consumed.
struct Member {
    client_id: String,
    consumed: Consumed,
    consumer: ShareConsumer,
}

/// Runs a member for each of `settings` until they have finished, and prints the figures.
async fn consume(settings: Vec<Settings>, options: Rc<Options>) -> Result<(), Exception> {
    let total = Rc::new(Cell::new(0));
    let start = Clock::System.now();
    let tasks: Vec<_> = (1..)
        .zip(settings)
        .map(|(number, settings)| {
            let total = Rc::clone(&total);
            let options = Rc::clone(&options);
            tokio::task::spawn_local(consume_one(settings, number, total, options))
        })
        .collect();
    let mut members = Vec::new();
    for task in tasks {
        let outcome = task.await.map_err(|error| Exception::plain(error.to_string()))?;
        members.push(outcome?);
    }
    let end = Clock::System.now();

    let mut sum = Consumed::default();
    for (number, member) in (1..).zip(&members) {
        sum.records += member.consumed.records;
        sum.bytes += member.consumed.bytes;
        if options.by_consumer {
            let id = &member.client_id;
            let figures = figures(member.consumed, Consumed::default(), start, end);
            say(&format!(
                "Share consumer {number} having client id {id} consumption metrics- {figures}\n"
            ));
        }
    }
    if sum.records < options.records {
        warn_of_timeout(options.timeout);
    }

    for member in &mut members {
        member.consumer.commit().await?;
    }
    say(&format!("{}\n", figures(sum, Consumed::default(), start, end)));
    for member in &mut members {
        member.consumer.close().await;
    }
    Ok(())
}

/// Runs one member until the members together reach the record limit, or the timeout expires.
/// `total` counts the records of all members.
async fn consume_one(
    settings: Settings,
    number: i32,
    total: Rc<Cell<u64>>,
    options: Rc<Options>,
) -> Result<Member, Exception> {
    let client_id = settings.client_id.clone();
    let mut consumer = ShareConsumer::new(settings);
    let mut consumed = Consumed::default();
    let mut at_last_line = Consumed::default();
    let mut last_record = Instant::now();
    let mut last_line = Clock::System.now();
    while total.get() < options.records && last_record.elapsed() <= options.timeout {
        let batches = consumer.poll(Some(Instant::now() + POLL)).await?;
        // Discard the outcomes of acknowledgements, so that their queue does not grow.
        while consumer.outcome().is_some() {}
        if !batches.is_empty() {
            last_record = Instant::now();
        }
        let before = consumed.records;

        for acquired in &batches {
            acquired.records(|_, record, _| {
                consumed.add(record);
                consumer.acknowledge(acquired, record.offset, AcknowledgeType::Accept);
                ControlFlow::Continue(())
            })?;
        }
        total.set(total.get() + consumed.records - before);

        let now = Clock::System.now();
        // As in Kafka, an invalid reporting interval is an error only here, once records have
        // arrived.
        if !batches.is_empty() && now - last_line >= options.interval_ms.clone()? {
            if options.detailed {
                let figures = figures(consumed, at_last_line, last_line, now);
                say(&format!("{figures} for share consumer {number}\n"));
            }
            at_last_line = consumed;
            last_line = now;
        }
    }
    Ok(Member { client_id, consumed, consumer })
}

/// The columns of a report line: times, totals, and the rates since `before`.
fn figures(total: Consumed, before: Consumed, start: Millis, end: Millis) -> String {
    let elapsed = end.saturating_sub(start);
    let per_second = |amount: f64| amount / (elapsed.max(1) as f64 / 1000.0);
    format!(
        "{}, {}, {:.4}, {:.4}, {:.4}, {}, {elapsed}",
        stamp(start),
        stamp(end),
        megabytes(total.bytes),
        per_second(megabytes(total.bytes - before.bytes)),
        per_second((total.records - before.records) as f64),
        total.records,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_has_an_id() {
        let ids = |line: &str| {
            let line = format!("--bootstrap-server 127.0.0.1:1 --topic t --num-records 1 {line}");
            let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
            let Ok((given, _)) = options(&args) else { panic!("it makes sense") };
            let settings = settings(&given).expect("they make sense");
            settings.into_iter().map(|settings| settings.client_id).collect::<Vec<_>>()
        };
        assert_eq!(ids(""), ["perf-share-consumer-client"]);
        assert_eq!(ids("--threads 2 --command-property client.id=a"), ["a-1", "a-2"]);
    }

    #[test]
    fn report_lines_show_totals_and_rates() {
        let all = Consumed { records: 1000, bytes: 1 << 20 };
        let before = Consumed { records: 500, bytes: 0 };
        assert_eq!(
            figures(all, before, 0, 2000),
            "1970-01-01 00:00:00:000, 1970-01-01 00:00:02:000, 1.0000, 0.5000, 250.0000, 1000, 2000"
        );
    }
}
