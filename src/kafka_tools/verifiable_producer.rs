//! `kafka-verifiable-producer`: sends increasing numbers and prints a line of JSON for each, with Kafka's options,
//! output and exit codes.

use std::time::Instant;

use serde_json::{Value, json};

use crate::clients::producer::Settings;
use crate::pace::Pace;
use vltava_client::producer::{Done, Producer, Record};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;
use vltava_tools::argparse::{Parsed, Stop};
use vltava_tools::help::commands::verifying::VERIFIABLE_PRODUCER as TOOL;
use vltava_tools::options::Exception;
use vltava_tools::say;
use vltava_tools::tool::{self, Properties};

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    if args.is_empty() {
        say(&TOOL.help().to_string());
        return 0;
    }
    match TOOL.parse(args).and_then(|parsed| read_options(&parsed)) {
        Ok(options) => match options.and_then(|options| tool::run(produce(options))) {
            Ok(code) => code,
            Err(thrown) => thrown.report(),
        },
        Err(stop) => stop.report(1),
    }
}

struct Options {
    topic: String,
    /// The number of records after which the tool exits.
    max: u64,
    /// Records per second; negative for no limit.
    throughput: i64,
    /// The timestamp at the start, to which the elapsed time is added; `None` to use the clock.
    create_time: Option<Millis>,
    /// The number that is put before each value, followed by a dot.
    prefix: Option<i64>,
    /// The number of keys to cycle through; `None` for records without keys.
    repeating_keys: Option<i64>,
    producer: Settings,
}

/// Reads and checks the options. There are two kinds of errors, because Kafka's tool reports them
/// differently. The outer one is an invalid command line. The inner one is an exception from a
/// later step, such as a bad property.
fn read_options(parsed: &Parsed) -> Result<Result<Options, Exception>, Stop> {
    let int = |name| TOOL.number::<i32>(parsed, name);
    let long = |name| TOOL.number::<i64>(parsed, name);
    let acks = int("acks")?.unwrap_or(-1);
    if ![-1, 0, 1].contains(&acks) {
        return Err(TOOL
            .wrong(format!("argument --acks: invalid choice: '{acks}' (choose from {{0,1,-1}})")));
    }
    let max = int("max-messages")?.unwrap_or(-1);
    let create_time = long("message-create-time")?.filter(|time| *time >= 0);
    let throughput = int("throughput")?.unwrap_or(-1);
    let prefix = int("value-prefix")?;
    let repeating_keys = int("repeating-keys")?;

    Ok(producer_properties(parsed, acks).and_then(|properties| {
        Ok(Options {
            topic: parsed.value("topic").unwrap_or_default().to_owned(),
            // A negative number means no limit.
            max: u64::try_from(max).unwrap_or(u64::MAX),
            throughput: i64::from(throughput),
            create_time,
            prefix: prefix.map(i64::from),
            repeating_keys: repeating_keys.map(i64::from).filter(|keys| *keys > 0),
            producer: Settings::new(&properties)?,
        })
    }))
}

/// Returns the producer's properties, of which later ones override earlier ones.
fn producer_properties(parsed: &Parsed, acks: i32) -> Result<Properties, Exception> {
    let mut properties = vec![
        (
            "bootstrap.servers".to_owned(),
            parsed.value("bootstrap-server").unwrap_or_default().to_owned(),
        ),
        ("acks".to_owned(), acks.to_string()),
        ("retries".to_owned(), "0".to_owned()),
    ];
    for file in ["producer.config", "command-config"] {
        if let Some(path) = parsed.value(file) {
            properties.extend(tool::read_properties(path)?);
        }
    }

    // As in Kafka, `bootstrap.servers` in a file overrides the command line. With a profile it
    // must not, so the address is repeated last.
    if parsed.has("profile") {
        properties.push(properties[0].clone());
    }
    Ok(properties)
}

/// The fields of a record that are printed.
struct Sent {
    key: Option<String>,
    value: String,
}

/// Produces until enough records are sent or the tool is interrupted. Returns the exit code.
async fn produce(options: Options) -> Result<i32, Exception> {
    let start = Instant::now();
    print_event("startup_complete", &json!({}));
    let pace = Pace::new((options.throughput >= 0).then_some(options.throughput as f64));
    let mut producer: Producer<Sent> = options.producer.producer(&options.topic);
    let mut sent = 0_u64;
    let mut acked = 0_u64;
    let mut code = 0;
    let mut interrupt = std::pin::pin!(tool::interrupted_or_hung_up());

    'sending: while sent < options.max {
        // Until the next record is due, keep the producer running and print its outcomes.
        while let Some(due) = pace.next(sent) {
            tokio::select! {
                () = producer.poll(Some(due)) => {}
                signal = &mut interrupt => {
                    code = signal;
                    break 'sending;
                }
            }
            acked += print_outcomes(&mut producer, &options.topic);
        }

        let value = match options.prefix {
            Some(prefix) => format!("{prefix}.{sent}"),
            None => sent.to_string(),
        };
        let number = i64::try_from(sent).unwrap_or(i64::MAX);
        let key = options.repeating_keys.map(|keys| (number % keys).to_string());
        // With `--message-create-time`, the timestamps start at that time and advance with the
        // clock.
        let elapsed = i64::try_from(start.elapsed().as_millis()).unwrap_or(0);
        let timestamp =
            options.create_time.map_or_else(|| Clock::System.now(), |time| time + elapsed);
        let record = Record {
            timestamp,
            key: key.as_ref().map(|key| key.as_bytes()),
            value: Some(value.as_bytes()),
            headers: &[],
        };
        // The tag comes back with the record's outcome, whose event prints key and value.
        let tag = Sent { key: key.clone(), value: value.clone() };

        let outcome = tokio::select! {
            outcome = producer.send(record, tag) => outcome,
            signal = &mut interrupt => {
                code = signal;
                break;
            }
        };
        if let Err(error) = outcome {
            print_send_error(&options.topic, key.as_deref(), &value, &error.into());
        }
        sent += 1;
        acked += print_outcomes(&mut producer, &options.topic);
    }

    producer.flush().await;
    acked += print_outcomes(&mut producer, &options.topic);
    print_event("shutdown_complete", &json!({}));
    let seconds = start.elapsed().as_secs_f64();
    print_event(
        "tool_data",
        &json!({
            "sent": sent,
            "acked": acked,
            "target_throughput": options.throughput,
            "avg_throughput": acked as f64 / seconds,
        }),
    );
    Ok(code)
}

/// Prints an event for each record that the producer has finished. Returns how many of these
/// records were acknowledged.
fn print_outcomes(producer: &mut Producer<Sent>, topic: &str) -> u64 {
    let mut acked = 0;
    while let Some(Done { tags, partition, outcome, .. }) = producer.done() {
        let outcome = outcome.map_err(Exception::from);
        for (tag, index) in tags.into_iter().zip(0..) {
            match &outcome {
                Ok(base_offset) => {
                    acked += 1;
                    let fields = json!({
                        "key": tag.key,
                        "value": tag.value,
                        "offset": if *base_offset < 0 { -1 } else { base_offset + index },
                        "topic": topic,
                        "partition": partition,
                    });
                    print_event("producer_send_success", &fields);
                }
                Err(thrown) => print_send_error(topic, tag.key.as_deref(), &tag.value, thrown),
            }
        }
    }
    acked
}

fn print_send_error(topic: &str, key: Option<&str>, value: &str, thrown: &Exception) {
    print_event(
        "producer_send_error",
        &json!({
            "topic": topic,
            "key": key,
            "value": value,
            "exception": thrown.class,
            "message": thrown.message,
        }),
    );
}

/// Prints an event as a line of JSON: its timestamp, its name and the object `fields`.
pub(crate) fn print_event(name: &str, fields: &Value) {
    say(&event_line(name, fields));
}

/// Formats an event as a line of JSON.
pub(crate) fn event_line(name: &str, fields: &Value) -> String {
    let mut line = json!({"timestamp": Clock::System.now(), "name": name});
    if let (Some(line), Some(fields)) = (line.as_object_mut(), fields.as_object()) {
        line.extend(fields.clone());
    }
    format!("{line}\n")
}
