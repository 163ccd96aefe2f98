//! `kafka-producer-perf-test`: measures how fast records can be produced, with Kafka's options, output and exit
//! codes.
//!
//! Caveat: transactions need a cluster of transaction version 2.

mod keys;
mod payload;
mod stats;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::clients::producer::Settings;
use crate::pace::Pace;
use keys::Keys;
use payload::Payload;
use stats::Stats;
use vltava_client::producer::{Producer, Record, Value};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Uuid;
use vltava_tools::argparse::{Parsed, Stop};
use vltava_tools::help::commands::measuring::PRODUCER_PERF_TEST as TOOL;
use vltava_tools::options::Exception;
use vltava_tools::progress::Progress;
use vltava_tools::say;
use vltava_tools::tool::{self, Properties, property};

/// The default duration of a transaction, in milliseconds.
const TRANSACTION_MS: i64 = 3_000;

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    if args.is_empty() {
        say(&TOOL.help().to_string());
        return 0;
    }
    match TOOL.parse(args).and_then(|parsed| options(&parsed)) {
        Ok(outcome) => match outcome.and_then(|options| tool::run(produce(options))) {
            Ok(()) => 0,
            Err(thrown) => thrown.report(),
        },
        Err(stop) => stop.report(1),
    }
}

struct Options {
    topic: String,
    records: u64,
    /// How many of the first records are left out of the second summary.
    warmup: u64,
    /// Records per second; negative for no limit.
    throughput: f64,
    interval: Duration,
    payload: Payload,
    keys: Keys,
    print_metrics: bool,
    producer: Settings,
    /// The duration of a transaction; `None` without transactions.
    transaction: Option<Duration>,
}

/// Reads and checks the options. There are two kinds of errors, because Kafka's tool reports them
/// differently. The outer one is an invalid command line. The inner one is an exception from a
/// later step, such as a bad property or an unreadable payload file.
fn options(parsed: &Parsed) -> Result<Result<Options, Exception>, Stop> {
    let long = |name| TOOL.number::<i64>(parsed, name);
    let records = long("num-records")?.unwrap_or_default();
    let throughput = TOOL.number::<f64>(parsed, "throughput")?.unwrap_or(-1.0);
    let size = TOOL.number::<i64>(parsed, "record-size")?;
    let warmup = long("warmup-records")?.unwrap_or_default();
    let interval = long("reporting-interval")?.unwrap_or(5000);

    if records <= 0 {
        return Err(TOOL.wrong("--num-records should be greater than zero."));
    }
    if warmup >= records {
        return Err(TOOL.wrong("--warmup-records must be below --num-records."));
    }
    if size.is_some_and(|size| size <= 0) {
        return Err(TOOL.wrong("--record-size should be greater than zero."));
    }
    let transaction_duration = long("transaction-duration-ms")?;
    if transaction_duration.is_some_and(|transaction_duration| transaction_duration <= 0) {
        return Err(TOOL.wrong("--transaction-duration-ms must be at least 1."));
    }
    if interval <= 0 {
        return Err(TOOL.wrong("--reporting-interval should be greater than zero."));
    }

    // The state of the random number generator must not be 0. Making it odd ensures that, and
    // doubling first keeps different seeds apart.
    let seed = long("random-seed")?.unwrap_or_default().cast_unsigned().wrapping_mul(2) | 1;
    let keys = Keys::new(parsed, seed)?;
    let sources = [
        "bootstrap-server",
        "command-property",
        "producer-props",
        "producer.config",
        "command-config",
    ];
    if !sources.iter().any(|source| parsed.has(source)) {
        return Err(TOOL.wrong(
            "No broker is named: give --bootstrap-server, or properties with bootstrap.servers.",
        ));
    }

    let unsigned = |number: i64| u64::try_from(number).unwrap_or(0);
    Ok(properties(parsed).and_then(|properties| {
        let producer = Settings::new(&properties)?;
        let is_transactional = producer.writing.transactional_id.is_some();
        let transaction_duration =
            Duration::from_millis(unsigned(transaction_duration.unwrap_or(TRANSACTION_MS)));
        Ok(Options {
            transaction: is_transactional.then_some(transaction_duration),
            topic: parsed.value("topic").unwrap_or_default().to_owned(),
            records: unsigned(records),
            warmup: unsigned(warmup),
            throughput,
            interval: Duration::from_millis(unsigned(interval)),
            payload: Payload::new(parsed, size.map_or(0, unsigned), seed)?,
            keys,
            print_metrics: parsed.has("print-metrics"),
            producer,
        })
    }))
}

/// Returns the producer's properties, of which later ones override earlier ones.
fn properties(parsed: &Parsed) -> Result<Properties, Exception> {
    let mut properties = vec![("client.id".to_owned(), "perf-producer-client".to_owned())];
    for file in ["producer.config", "command-config"] {
        if let Some(path) = parsed.value(file) {
            properties.extend(tool::read_properties(path)?);
        }
    }
    for option in ["producer-props", "command-property"] {
        for text in parsed.values(option) {
            let Some((name, value)) = text.split_once('=') else {
                return Err(Exception::plain(format!("Invalid property: {text}")));
            };
            properties.push((name.to_owned(), value.to_owned()));
        }
    }
    if let Some(servers) = parsed.value("bootstrap-server") {
        properties.push(("bootstrap.servers".to_owned(), servers.to_owned()));
    }

    let has_id_property = property(&properties, "transactional.id").is_some();
    if let Some(id) = parsed.value("transactional-id") {
        properties.push(("transactional.id".to_owned(), id.to_owned()));
    } else if parsed.has("transaction-duration-ms") && !has_id_property {
        // A duration asks for transactions, and they need an id.
        let id = format!("performance-producer-{}", Uuid::random());
        properties.push(("transactional.id".to_owned(), id));
    }
    Ok(properties)
}

/// The per-record data that the statistics need.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Tag {
    /// The time when the record was sent, in milliseconds from the start.
    sent_ms: u32,
    /// The size of the record's value, in bytes.
    length: u32,
    /// Whether the record was sent after the warm-up.
    steady: bool,
}

/// Sends the records at the requested rate, and prints the statistics.
async fn produce(options: Options) -> Result<(), Exception> {
    let Options { topic, records, warmup, throughput, interval, mut payload, mut keys, .. } =
        options;
    if warmup > 0 {
        say(&format!(
            "The first {warmup} records are a warm-up. A second summary will leave them out.\n"
        ));
    }
    let mut producer: Producer<Tag> = options.producer.producer(&topic);
    if options.transaction.is_some() {
        producer.init_transactions().await?;
    }

    let start = Instant::now();
    let millis = |start: Instant| u32::try_from(start.elapsed().as_millis()).unwrap_or(u32::MAX);
    // A negative throughput means no limit.
    let pace = Pace::new((throughput >= 0.0).then_some(throughput));
    let mut stats = Stats::new(records, interval, false);
    // The statistics without the warm-up, once that is over.
    let mut steady: Option<Stats> = None;
    let mut progress = Progress::new("records", records);
    let mut transaction_start: Option<Instant> = None;
    for sent in 0..records {
        // `next` returns the time at which this record is due, or `None` once it may be sent. Until
        // then, keep the producer running and count its outcomes.
        while let Some(due) = pace.next(sent) {
            producer.poll(Some(due)).await;
            count_done(&mut producer, &mut stats, &mut steady, start);
        }

        if warmup > 0 && sent == warmup {
            let is_steady_state = true;
            steady = Some(Stats::new(records - warmup, interval, is_steady_state));
        }
        let value = payload.next(sent);
        let length = u32::try_from(value.len()).unwrap_or(u32::MAX);
        let timestamp = Clock::System.now();
        let record =
            Record { timestamp, key: keys.next(sent), value: Some(value), ..Record::default() };
        // The tag comes back with the record's outcome, and gives its latency.
        let tag = Tag { sent_ms: millis(start), length, steady: steady.is_some() };
        if let Err(error) = producer.send(record, tag).await {
            Exception::from(error).report();
        }
        count_done(&mut producer, &mut stats, &mut steady, start);

        // Commit the open transaction once it has lasted long enough.
        if let Some(duration) = options.transaction {
            let since = *transaction_start.get_or_insert_with(Instant::now);
            if since.elapsed() >= duration {
                producer.commit().await?;
                transaction_start = None;
            }
        }
        progress.at(sent + 1);
    }

    match options.transaction {
        Some(_) => producer.commit().await?,
        None => producer.flush().await,
    }
    count_done(&mut producer, &mut stats, &mut steady, start);
    progress.end();
    stats.print_total();
    if let Some(mut steady) = steady {
        steady.print_total();
    }
    if options.print_metrics {
        print_metrics(&producer.metrics());
    }
    Ok(())
}

fn print_metrics(metrics: &BTreeMap<String, Value>) {
    let width = metrics.keys().map(String::len).max().unwrap_or(0);
    let mut lines = format!("\n{:<width$}   Value\n", "Metric Name");
    for (name, value) in metrics {
        let value = match value {
            Value::Number(number) => format!("{number:.3}"),
            Value::Text(text) => text.clone(),
        };
        lines.push_str(&format!("{name:<width$} : {value}\n"));
    }
    say(&lines);
}

/// Adds the batches that were acknowledged to the statistics, reports those that have failed, and
/// prints a line if one is due. `stats` counts all records, and `steady` those after the warm-up.
/// `start` is the moment from which send times are counted.
fn count_done(
    producer: &mut Producer<Tag>,
    stats: &mut Stats,
    steady: &mut Option<Stats>,
    start: Instant,
) {
    while let Some(done) = producer.done() {
        if let Err(error) = done.outcome {
            Exception::from(error).report();
            continue;
        }

        let now = u32::try_from((done.at - start).as_millis()).unwrap_or(u32::MAX);
        // Consecutive records with the same send time and length are counted together.
        for run in done.tags.chunk_by(|left, right| left == right) {
            let Some(&tag) = run.first() else { continue };
            let count = run.len() as u64;
            let latency = now.saturating_sub(tag.sent_ms);
            let bytes = count * u64::from(tag.length);
            stats.add(count, bytes, latency);
            if let Some(steady) = steady.as_mut()
                && tag.steady
            {
                steady.add(count, bytes, latency);
            }
        }

        match steady {
            Some(steady) => steady.print_if_due(),
            None => stats.print_if_due(),
        }
    }
}
