//! `kafka-e2e-latency`: measures how long a record takes from producer to consumer, with Kafka's options, output and
//! exit codes.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use crate::clients::consumer::Consumer;
use crate::clients::consumer::settings::Settings as ConsumerSettings;
use crate::clients::producer::Settings as ProducerSettings;
use vltava_client::consumer::{Chunk, Start, Subject};
use vltava_client::offsets::LATEST;
use vltava_client::producer::{Producer, Record};
use vltava_protocol::clock::Clock;
use vltava_tools::help::commands::measuring::E2E_LATENCY;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::progress::Progress;
use vltava_tools::tool::{self, Properties};
use vltava_tools::{complain, say};

const USAGE: Usage = Usage::new(&E2E_LATENCY);
const POLL_TIMEOUT: Duration = Duration::from_secs(60);
/// The options that the positional arguments stand for, in order.
const POSITIONS: [&str; 6] = [
    "--bootstrap-server",
    "--topic",
    "--num-records",
    "--producer-acks",
    "--record-size",
    "--command-config",
];

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let outcome = options(args).and_then(|options| Ok(tool::run(measure(options))?));
    tool::outcome(outcome, &USAGE)
}

struct Options {
    given: Given,
    records: u64,
    /// The size of each value, in bytes.
    size: usize,
    key_size: usize,
    headers: usize,
    header_key_size: usize,
    /// The size of each header's value; negative for null.
    header_size: i64,
    properties: Properties,
}

/// Parses and checks the command line.
fn options(args: &[String]) -> Result<Options, Stop> {
    // The deprecated form of the command line has positional arguments. Convert them to options.
    let args = with_option_names(args)?;
    let given = USAGE.parse_some(&args)?;
    given.require(&["bootstrap-server", "topic", "num-records", "producer-acks", "record-size"])?;

    let number =
        |name| -> Result<i64, Exception> { Ok(given.number::<i32>(name)?.map_or(0, i64::from)) };
    let unsigned = |name| Ok::<_, Exception>(usize::try_from(number(name)?).unwrap_or(0));
    let records = number("num-records")?;
    let acks = given.value("producer-acks")?.unwrap_or_default();
    if !["1", "all"].contains(&acks) {
        return Err(Stop::Usage(
            "Invalid value for --producer-acks. Latency testing requires synchronous acknowledgement. Please use '1' or 'all'."
                .to_owned(),
        ));
    }
    if records <= 0 {
        return Err(Stop::Usage("Value for --num-records must be positive.".to_owned()));
    }

    let properties = given.value("command-config")?.map(tool::read_properties).transpose()?;
    Ok(Options {
        records: u64::try_from(records).unwrap_or(0),
        size: unsigned("record-size")?,
        key_size: unsigned("record-key-size")?,
        headers: unsigned("num-headers")?,
        header_key_size: unsigned("record-header-key-size")?,
        header_size: number("record-header-size")?,
        properties: properties.unwrap_or_default(),
        given,
    })
}

/// Converts the deprecated positional command line to named options.
fn with_option_names(args: &[String]) -> Result<Vec<String>, Stop> {
    if args.is_empty() || args.iter().any(|arg| arg.starts_with("--")) {
        return Ok(args.to_vec());
    }
    if !(5..=6).contains(&args.len()) {
        return Err(Exception::plain(format!(
            "Invalid number of arguments. Expected 5 or 6 positional arguments, but got {}. Usage: bootstrap-server topic \
             num-records producer-acks record-size [optional] command-config",
            args.len()
        ))
        .into());
    }
    say(
        "WARNING: Arguments without names are deprecated. 'vltava help e2e-latency' shows the options.\n",
    );
    let pairs = POSITIONS.iter().zip(args);
    Ok(pairs.flat_map(|(name, value)| [(*name).to_owned(), value.clone()]).collect())
}

/// Sends one record at a time, waits until the consumer gets it back, and reports the latencies.
async fn measure(options: Options) -> Result<(), Exception> {
    let topic = options.given.value("topic")?.unwrap_or_default().to_owned();
    let bootstrap = options.given.value("bootstrap-server")?.unwrap_or_default().to_owned();
    let acks = options.given.value("producer-acks")?.unwrap_or("all").to_owned();
    create_if_missing(&bootstrap, &topic, &options.properties).await?;

    // The consumer reads all partitions from their ends, without a group.
    let mut properties = options.properties.clone();
    properties.push(("bootstrap.servers".to_owned(), bootstrap));
    properties.push(("acks".to_owned(), acks));
    let subject = Subject::Whole(topic.clone(), Start::Time(LATEST));
    let mut settings = ConsumerSettings::new(subject, &properties)?;
    settings.group = None;
    let mut consumer = Consumer::new(settings);
    // The first poll finds the end offsets of the partitions.
    consumer.poll(Some(Instant::now() + Duration::from_millis(1))).await?;

    // The producer sends each record at once.
    let mut settings = ProducerSettings::new(&properties)?;
    settings.writing.send_now = true;
    settings.writing.linger = Duration::ZERO;
    let mut producer: Producer<()> = settings.producer(&topic);

    let mut latencies = Vec::with_capacity(usize::try_from(options.records).unwrap_or(0));
    let mut total = Duration::ZERO;
    // All records are alike: their keys, values and header keys are prefixes of one run of letters.
    let letters = vec![b'x'; options.size.max(options.key_size).max(options.header_key_size)];
    let letters_of_size = |size: usize| letters.get(..size).unwrap_or_default();
    let header_value = vec![b'h'; usize::try_from(options.header_size).unwrap_or(0)];
    // A negative size makes the headers' values null.
    let header_value = (options.header_size >= 0).then_some(header_value.as_slice());
    let headers = vec![(letters_of_size(options.header_key_size), header_value); options.headers];

    let mut progress = Progress::beside_output("records", options.records);
    for number in 0..options.records {
        progress.at(number);
        let start = Instant::now();
        let record = Record {
            timestamp: Clock::System.now(),
            key: (options.key_size > 0).then(|| letters_of_size(options.key_size)),
            value: Some(letters_of_size(options.size)),
            headers: &headers,
        };

        producer.send(record, ()).await?;
        producer.flush().await;
        if let Some(done) = producer.done() {
            done.outcome?;
        }
        let Some(chunk) = next_chunk(&mut consumer).await? else {
            return Err(Exception::plain("The record has not come back within 60000 ms"));
        };
        // What has arrived must be exactly the record that was sent.
        check(&chunk, &record)?;

        let elapsed = start.elapsed();
        if number % 1000 == 0 {
            say(&format!("{number}\t{}\n", elapsed.as_secs_f64() * 1000.0));
        }
        total += elapsed;
        latencies.push(elapsed.as_millis());
    }

    progress.end();
    report(total, latencies);
    consumer.close().await;
    Ok(())
}

async fn create_if_missing(
    bootstrap: &str,
    topic: &str,
    properties: &Properties,
) -> Result<(), Exception> {
    let mut cluster = tool::cluster(bootstrap, properties, "e2e-latency")?;
    let names = [topic.to_owned()];
    let metadata = cluster.metadata(Some(&names), false).await?;
    if metadata.topics.iter().all(|topic| topic.error_code == 0) {
        return Ok(());
    }
    say(&format!("Creating the topic \"{topic}\" with one partition and one replica\n"));
    cluster.ask(&tool::small_topic(topic)).await?;
    Ok(())
}

async fn next_chunk(consumer: &mut Consumer) -> Result<Option<Chunk>, Exception> {
    consumer.poll(Some(Instant::now() + POLL_TIMEOUT)).await
}

/// Checks that the chunk holds the record that was sent, and nothing else.
fn check(chunk: &Chunk, sent: &Record<'_>) -> Result<(), Exception> {
    let mut count = 0;
    let mut same = true;
    chunk.records(|_, record| {
        count += 1;
        same &= record.value == sent.value && record.key == sent.key;
        ControlFlow::Continue(())
    })?;
    let wrong = match (count, same) {
        (1, true) => return Ok(()),
        (1, false) => "The record that came back has another value".to_owned(),
        (count, _) => format!("One record was sent, and {count} came back"),
    };
    Err(Exception::plain(wrong))
}

fn report(total: Duration, mut latencies: Vec<u128>) {
    latencies.sort_unstable();
    let percentile = |fraction: f64| {
        let index = (latencies.len() as f64 * fraction) as usize;
        latencies.get(index).copied().unwrap_or(0)
    };
    let average = total.as_secs_f64() * 1000.0 / latencies.len().max(1) as f64;
    say(&format!("Avg latency: {average:.4} ms\n"));
    say(&format!(
        "Percentiles: 50th = {}, 99th = {}, 99.9th = {}\n",
        percentile(0.5),
        percentile(0.99),
        percentile(0.999)
    ));
    if latencies.is_empty() {
        complain("nothing was measured\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn says(line: &str) -> String {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        match options(&args) {
            Err(Stop::Usage(text)) => text,
            Err(Stop::Throw(thrown)) => thrown.message,
            other => panic!("{:?}", other.map(|_| ())),
        }
    }

    #[test]
    fn invalid_command_lines_are_reported() {
        assert_eq!(says("--bootstrap-server x"), "--topic is missing.");
        assert!(says("localhost:1 t 1 all").starts_with("Invalid number of arguments."));
        let line = "--bootstrap-server x --topic t --num-records 5 --record-size 1 --producer-acks";
        assert!(says(&format!("{line} 5")).starts_with("Invalid value for --producer-acks."));
    }
}
