//! `kafka-verifiable-consumer`: a group member that prints a line of JSON for each event, with Kafka's options,
//! output and exit codes.
//!
//! Caveat: of the assignors for classic groups it supports only range and round robin.

use std::ops::ControlFlow;
use std::time::Duration;

use serde_json::{Value, json};

use super::verifiable_producer::print_event;
use super::verifiable_share_consumer::{print_shutdown, record_data_line};
use crate::clients::consumer::Consumer;
use crate::clients::consumer::settings::Settings;
use vltava_client::consumer::{Chunk, Event, Subject};
use vltava_client::offsets::Positions;
use vltava_protocol::types::Offset;
use vltava_tools::argparse::{Parsed, Stop};
use vltava_tools::help::commands::verifying::VERIFIABLE_CONSUMER as TOOL;
use vltava_tools::options::Exception;
use vltava_tools::{say, tool};

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    if args.is_empty() {
        say(&TOOL.help().to_string());
        return 0;
    }
    match TOOL.parse(args).and_then(|parsed| read_options(&parsed)) {
        Ok(Ok(options)) => tool::run(consume(options)),
        Ok(Err(thrown)) => thrown.report(),
        Err(stop) => stop.report(1),
    }
}

struct Options {
    consumer: Settings,
    /// The number of records after which the tool exits.
    max: u64,
    verbose: bool,
    /// The time limit for leaving the group.
    close: Duration,
}

/// Reads the options. The outer error is an invalid command line, the inner one an exception that Kafka's tool would
/// throw.
fn read_options(parsed: &Parsed) -> Result<Result<Options, Exception>, Stop> {
    let max = TOOL.number::<i32>(parsed, "max-messages")?.unwrap_or(-1);
    let session = TOOL.number::<i32>(parsed, "session-timeout")?;
    let close = TOOL.number::<i32>(parsed, "close-timeout")?.unwrap_or(30_000);
    if parsed.has("consumer.config") && parsed.has("command-config") {
        return Err(TOOL.wrong("--consumer.config and --command-config exclude each other."));
    }

    Ok(consumer_settings(parsed, session).map(|consumer| Options {
        consumer,
        max: u64::try_from(max).unwrap_or(u64::MAX),
        verbose: parsed.has("verbose"),
        close: Duration::from_millis(u64::try_from(close).unwrap_or(0)),
    }))
}

/// Builds the consumer's settings from the property files and the options. Options override the
/// files.
fn consumer_settings(
    parsed: &Parsed,
    session_timeout_ms: Option<i32>,
) -> Result<Settings, Exception> {
    let protocol = parsed.value("group-protocol").unwrap_or("classic").to_ascii_uppercase();
    if !["CLASSIC", "CONSUMER"].contains(&protocol.as_str()) {
        return Err(Exception::plain(format!(
            "No enum constant org.apache.kafka.clients.consumer.GroupProtocol.{protocol}"
        )));
    }

    let mut properties = Vec::new();
    for file in ["consumer.config", "command-config"] {
        if let Some(path) = parsed.value(file) {
            properties.extend(tool::read_properties(path)?);
        }
    }
    if parsed.has("consumer.config") {
        say("Option --consumer.config is deprecated: its new name is --command-config.\n");
    }

    let value = |name: &str| parsed.value(name).map(str::to_owned);
    // The new protocol assigns on the broker, and the classic one in the client.
    let assignor = match protocol.as_str() {
        "CONSUMER" => ("group.remote.assignor", value("group-remote-assignor")),
        _ => ("partition.assignment.strategy", value("assignment-strategy")),
    };
    let auto_commit = parsed.has("enable-autocommit").to_string();
    let reset = value("reset-policy").unwrap_or_else(|| "earliest".to_owned());
    let options = [
        assignor,
        ("group.protocol", Some(protocol)),
        ("session.timeout.ms", session_timeout_ms.map(|ms| ms.to_string())),
        ("bootstrap.servers", value("bootstrap-server")),
        ("group.id", value("group-id")),
        ("group.instance.id", value("group-instance-id")),
        ("auto.offset.reset", Some(reset)),
        ("enable.auto.commit", Some(auto_commit)),
    ];
    for (name, value) in options {
        if let Some(value) = value {
            properties.push((name.to_owned(), value));
        }
    }

    Settings::new(Subject::Topic(value("topic").unwrap_or_default()), &properties)
}

/// Consumes until there are enough records or the tool is interrupted. Returns the exit code.
async fn consume(options: Options) -> i32 {
    print_event("startup_complete", &json!({}));
    let auto_commit = options.consumer.auto_commit;
    let mut consumer = Consumer::new(options.consumer);
    let mut remaining = options.max;
    let mut code = 0;
    let mut interrupt = std::pin::pin!(tool::interrupted_or_hung_up());

    while remaining > 0 {
        let polled = tokio::select! {
            polled = consumer.poll(None) => polled,
            signal = &mut interrupt => {
                code = signal;
                print_event("shutdown_requested", &json!({}));
                break;
            }
        };
        // Print an event for each assignment and revocation that the poll has brought.
        print_rebalances(&mut consumer);

        let consumed = match polled {
            Ok(Some(chunk)) => {
                consume_chunk(&mut consumer, &chunk, options.verbose, &mut remaining)
            }
            Ok(None) => continue,
            Err(thrown) => Err(thrown),
        };
        if let Err(thrown) = consumed {
            // Kafka's tool prints the error, and still exits with 0.
            thrown.report_soft();
            break;
        }
        // Without automatic commits, commit after each chunk of records.
        if !auto_commit {
            commit(&mut consumer).await;
        }
    }

    let closing = async {
        // Ignore the result: the consumer itself logs a timeout while closing.
        let _ = tokio::time::timeout(options.close, consumer.close()).await;
    };
    tool::unless_interrupted(closing, &mut code).await;
    print_rebalances(&mut consumer);
    print_shutdown(code)
}

/// Prints the events for at most `remaining` records of `chunk`, marks these records as consumed,
/// and reduces `remaining` by their number.
fn consume_chunk(
    consumer: &mut Consumer,
    chunk: &Chunk,
    verbose: bool,
    remaining: &mut u64,
) -> Result<(), Exception> {
    let topic = chunk.partition.topic.as_str();
    let partition = chunk.partition.partition;
    let mut count = 0_u64;
    let mut first = None::<Offset>;
    let mut last = 0;
    let next = chunk.records(|_, record| {
        if verbose {
            say(&record_data_line(&chunk.partition, record));
        }
        count += 1;
        first.get_or_insert(record.offset);
        last = record.offset;
        if count < *remaining { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    consumer.mark_consumed(chunk, next);
    *remaining -= count;

    if let Some(first) = first {
        let summary = json!({
            "topic": topic,
            "partition": partition,
            "count": count,
            "minOffset": first,
            "maxOffset": last,
        });
        print_event("records_consumed", &json!({"count": count, "partitions": [summary]}));
    }
    Ok(())
}

/// Commits the consumed offsets, and prints an event with the outcome.
async fn commit(consumer: &mut Consumer) {
    let outcome = consumer.commit().await;
    let offsets = offsets_json(consumer.consumed());
    let fields = match outcome {
        Ok(()) => json!({"offsets": offsets, "success": true}),
        Err(thrown) => json!({"offsets": offsets, "error": thrown.message, "success": false}),
    };
    print_event("offsets_committed", &fields);
}

fn offsets_json(positions: &Positions) -> Vec<Value> {
    positions.iter().map(|(place, (offset, _))| {
        json!({"topic": place.topic, "partition": place.partition, "offset": offset})
    }).collect()
}

/// Prints an event for each change of the assignment since the last call.
fn print_rebalances(consumer: &mut Consumer) {
    while let Some(change) = consumer.event() {
        let (name, places) = match change {
            Event::Assigned(places) => ("partitions_assigned", places),
            Event::Revoked(places) => ("partitions_revoked", places),
        };
        let partitions: Vec<_> = places
            .iter()
            .map(|place| json!({"topic": place.topic, "partition": place.partition}))
            .collect();
        print_event(name, &json!({"partitions": partitions}));
    }
}
