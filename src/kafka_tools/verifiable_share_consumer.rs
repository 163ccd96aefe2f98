//! `kafka-verifiable-share-consumer`: a share group member that prints a line of JSON for each event, with Kafka's
//! options, output and exit codes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde_json::{Value, json};

use super::console_consumer::write;
use super::verifiable_producer::{event, event_line};
use crate::clients::share_consumer::settings::Settings;
use crate::clients::share_consumer::{AcknowledgeType, Acquired, Outcome, Range, ShareConsumer};
use crate::hash_order::sort_by_text;
use vltava_client::admin::settings::{self, GROUP};
use vltava_protocol::types::{Offset, PartitionId, TopicPartition};
use vltava_protocol::wire::records::Record;
use vltava_tools::argparse::{Parsed, Stop};
use vltava_tools::help::commands::verifying::VERIFIABLE_SHARE_CONSUMER as TOOL;
use vltava_tools::options::Exception;
use vltava_tools::say;
use vltava_tools::tool::{self, Properties};

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    if args.is_empty() {
        say(&TOOL.help().to_string());
        return 0;
    }
    match TOOL.parse(args).and_then(|parsed| options(&parsed)) {
        Ok(Ok((settings, options))) => tool::run(consume(settings, options)),
        Ok(Err(thrown)) => thrown.report(),
        Err(stop) => stop.report(1),
    }
}

/// When acknowledgements are sent: with the next fetch, or at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Auto,
    Sync,
    Async,
}

struct Options {
    bootstrap: String,
    /// The properties of the file that the user names.
    properties: Properties,
    max: u64,
    verbose: bool,
    mode: Mode,
    /// The cycle of acknowledgement types that records get by their offsets; empty if all are accepted.
    pattern: Vec<AcknowledgeType>,
    /// The value for `share.auto.offset.reset` of the group.
    reset: Option<String>,
}

/// Reads the options. The outer error is an invalid command line, the inner one an exception that Kafka's tool would
/// throw.
fn options(parsed: &Parsed) -> Result<Result<(Settings, Options), Exception>, Stop> {
    let max = TOOL.number::<i32>(parsed, "max-messages")?.unwrap_or(-1);
    let (mode, pattern) = match acknowledgements(parsed) {
        Ok(parsed) => parsed,
        Err(thrown) => return Ok(Err(thrown)),
    };
    if !pattern.is_empty() && mode == Mode::Auto {
        return Err(TOOL.wrong("--ack-pattern needs --acknowledgement-mode sync or async"));
    }
    if !pattern.is_empty() && pattern.iter().all(|kind| *kind == AcknowledgeType::Renew) {
        return Err(TOOL.wrong(
            "--ack-pattern needs accept, release or reject too: renew alone never finishes a record",
        ));
    }
    let value = |name: &str| parsed.value(name).unwrap_or_default().to_owned();
    let properties = match parsed.value("command-config").map(tool::properties_of).transpose() {
        Ok(properties) => properties.unwrap_or_default(),
        Err(thrown) => return Err(TOOL.wrong(&thrown.message)),
    };
    let mut all = properties.clone();
    all.push(("group.id".to_owned(), value("group-id")));
    all.push(("bootstrap.servers".to_owned(), value("bootstrap-server")));
    let options = Options {
        bootstrap: value("bootstrap-server"),
        properties,
        max: u64::try_from(max).unwrap_or(u64::MAX),
        verbose: parsed.has("verbose"),
        mode,
        pattern,
        reset: Some(value("offset-reset-strategy").to_lowercase()).filter(|text| !text.is_empty()),
    };
    Ok(Settings::new(&value("topic"), &all).map(|settings| (settings, options)))
}

fn acknowledgements(parsed: &Parsed) -> Result<(Mode, Vec<AcknowledgeType>), Exception> {
    let no_constant = |class: &str, name: &str| {
        Exception::plain(format!("No enum constant org.apache.kafka.{class}.{name}"))
    };
    let name = parsed.value("acknowledgement-mode").unwrap_or("auto").to_uppercase();
    let mode = match name.as_str() {
        "AUTO" => Mode::Auto,
        "SYNC" => Mode::Sync,
        "ASYNC" => Mode::Async,
        _ => return Err(no_constant("tools.VerifiableShareConsumer.AcknowledgementMode", &name)),
    };
    let names = parsed.value("ack-pattern").filter(|text| !text.is_empty()).into_iter();
    let kind = |name: &str| match name.trim().to_uppercase().as_str() {
        "ACCEPT" => Ok(AcknowledgeType::Accept),
        "RELEASE" => Ok(AcknowledgeType::Release),
        "REJECT" => Ok(AcknowledgeType::Reject),
        "RENEW" => Ok(AcknowledgeType::Renew),
        name => Err(no_constant("clients.consumer.AcknowledgeType", name)),
    };
    Ok((mode, names.flat_map(|text| text.split(',')).map(kind).collect::<Result<_, _>>()?))
}

/// Consumes until enough records are acknowledged or the tool is interrupted. Returns the exit code.
async fn consume(settings: Settings, options: Options) -> i32 {
    event("startup_complete", &json!({}));
    if let Some(reset) = &options.reset {
        match set_reset(&settings.group, reset, &options).await {
            Ok(()) => event("offset_reset_strategy_set", &json!({"offsetResetStrategy": reset})),
            Err(thrown) => {
                log_end(&thrown);
                return end(0);
            }
        }
    }
    let mut consumer = ShareConsumer::new(settings);
    let mut renewed = BTreeMap::new();
    let mut acknowledged = 0;
    let mut code = 0;
    let mut interrupt = std::pin::pin!(tool::told_to_end());
    while acknowledged < options.max {
        let polled = tokio::select! {
            polled = consumer.poll(None) => polled,
            signal = &mut interrupt => {
                code = signal;
                event("shutdown_requested", &json!({}));
                break;
            }
        };
        acknowledged += tell_outcomes(&mut consumer, &options);
        let taken = match polled {
            Ok(all) if all.is_empty() => continue,
            Ok(all) => take(&mut consumer, &all, &options, &mut renewed),
            Err(thrown) => Err(thrown),
        };
        let committed = match taken {
            Ok(()) if options.mode != Mode::Auto => tokio::select! {
                committed = consumer.commit() => committed,
                signal = &mut interrupt => {
                    code = signal;
                    event("shutdown_requested", &json!({}));
                    break;
                }
            },
            other => other,
        };
        acknowledged += tell_outcomes(&mut consumer, &options);
        if let Err(thrown) = committed {
            log_end(&thrown);
            break;
        }
    }
    tool::unless_interrupted(consumer.close(), &mut code).await;
    tell_outcomes(&mut consumer, &options);
    end(code)
}

fn log_end(thrown: &Exception) {
    thrown.report_soft();
}

/// Prints the shutdown events, and returns `code`.
pub(super) fn end(code: i32) -> i32 {
    event("shutdown_complete", &json!({}));
    if code == 0 {
        // Kafka's tool prints this event from its shutdown hook, also at a normal exit.
        event("shutdown_requested", &json!({}));
    }
    code
}

/// Sets the group's `share.auto.offset.reset`.
async fn set_reset(group: &str, reset: &str, options: &Options) -> Result<(), Exception> {
    if !["earliest", "latest"].contains(&reset) && !reset.starts_with("by_duration:") {
        return Err(Exception::plain(format!("Unknown auto offset reset strategy: {reset}")));
    }
    let mut cluster = tool::cluster(&options.bootstrap, &options.properties, "adminclient-1")?;
    let change = settings::change(GROUP, group, [("share.auto.offset.reset", Some(reset))]);
    settings::alter(&mut cluster, change).await.map_err(Exception::from)
}

/// Prints the events for records, then acknowledges them. `renewed` holds each renewed record's position in the
/// pattern.
fn take(
    consumer: &mut ShareConsumer,
    all: &[Acquired],
    options: &Options,
    renewed: &mut BTreeMap<(PartitionId, Offset), usize>,
) -> Result<(), Exception> {
    let mut count = 0;
    let mut partitions = Vec::new();
    let mut told = String::new();
    let mut answers = Vec::new();
    for acquired in all {
        let topic = acquired.place.topic.as_str();
        let partition = acquired.place.partition;
        let mut offsets = Vec::new();
        acquired.records(|_, record, _| {
            offsets.push(record.offset);
            if options.verbose {
                told += &record_data(&acquired.place, record);
            }
            ControlFlow::Continue(())
        })?;
        for offset in &offsets {
            let kind = match options.pattern.len() {
                0 => AcknowledgeType::Accept,
                length => {
                    let place = (partition, *offset);
                    let first = || usize::try_from(*offset).unwrap_or(0) % length;
                    let at = renewed.remove(&place).unwrap_or_else(first);
                    let kind = options.pattern.get(at).copied().unwrap_or(AcknowledgeType::Accept);
                    if kind == AcknowledgeType::Renew {
                        renewed.insert(place, (at + 1) % length);
                    }
                    kind
                }
            };
            answers.push((acquired, *offset, kind));
        }
        count += offsets.len();
        partitions.push(of_partition(topic, partition, &offsets));
    }
    told += &event_line("records_consumed", &json!({"count": count, "partitions": partitions}));
    if !write(told.as_bytes()) {
        return Err(Exception::plain("Standard output is closed."));
    }
    for (acquired, offset, kind) in answers {
        consumer.acknowledge(acquired, offset, kind);
    }
    Ok(())
}

/// The line of the event with a record's content.
pub(super) fn record_data(at: &TopicPartition, record: &Record<'_>) -> String {
    let data = json!({
        "key": record.key.map(String::from_utf8_lossy),
        "value": record.value.map(String::from_utf8_lossy),
        "topic": at.topic,
        "partition": at.partition,
        "offset": record.offset,
    });
    event_line("record_data", &data)
}

fn of_partition(topic: &str, partition: PartitionId, offsets: &[Offset]) -> Value {
    json!({"topic": topic, "partition": partition, "count": offsets.len(), "offsets": offsets})
}

/// Prints the outcomes of acknowledgements. Returns the number of records that count as acknowledged.
fn tell_outcomes(consumer: &mut ShareConsumer, options: &Options) -> u64 {
    let mut acknowledged = 0;
    while let Some(outcome) = consumer.outcome() {
        let (count, told) = told(&outcome, !options.pattern.is_empty());
        event("offsets_acknowledged", &told);
        acknowledged += if outcome.error.is_none() { count } else { 0 };
    }
    acknowledged
}

fn told(outcome: &Outcome, with_types: bool) -> (u64, Value) {
    let offsets = |range: &Range| range.first..=range.last;
    let offsets: Vec<Offset> = outcome.ranges.iter().flat_map(offsets).collect();
    let topic = outcome.place.topic.as_str();
    let partition = outcome.place.partition;
    let mut told = json!({
        "count": offsets.len(),
        "partitions": [of_partition(topic, partition, &offsets)],
    });
    if let Some(error) = &outcome.error {
        told["error"] = json!(error);
    }
    told["success"] = json!(outcome.error.is_none());
    if with_types && outcome.error.is_none() {
        let mut counts: BTreeMap<&str, i64> = BTreeMap::new();
        for range in &outcome.ranges {
            *counts.entry(range.kind.name()).or_default() += range.last - range.first + 1;
        }
        let mut counts: Vec<_> = counts.into_iter().collect();
        sort_by_text(&mut counts, 16, |(name, _)| name);
        let counts = counts.into_iter().map(|(name, count)| (name.to_owned(), json!(count)));
        told["ackTypeCounts"] = Value::Object(counts.collect());
    }
    (offsets.len() as u64, told)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<(Mode, Vec<AcknowledgeType>), String> {
        let line = format!("--bootstrap-server 127.0.0.1:1 --topic t --group-id g {line}");
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        match TOOL.parse(&args).and_then(|parsed| options(&parsed)) {
            Ok(Ok((_, options))) => Ok((options.mode, options.pattern)),
            Ok(Err(thrown)) => Err(thrown.message),
            Err(Stop::Wrong(wrong)) => Err(wrong.text()),
            Err(Stop::Help(_)) => panic!("nobody asked for help"),
        }
    }

    #[test]
    fn modes_and_patterns() {
        use AcknowledgeType::{Accept, Renew};
        assert_eq!(parse(""), Ok((Mode::Auto, vec![])));
        let both = "--acknowledgement-mode Sync --ack-pattern renew,Accept";
        assert_eq!(parse(both), Ok((Mode::Sync, vec![Renew, Accept])));
        for (line, why) in [
            ("--ack-pattern accept", "mode sync or async"),
            ("--ack-pattern renew --acknowledgement-mode async", "never finishes a record"),
            ("--acknowledgement-mode odd", "AcknowledgementMode.ODD"),
        ] {
            let says = parse(line).expect_err("it is refused");
            assert!(says.contains(why), "{line}: {says}");
        }
    }

    #[test]
    fn an_outcome_names_its_offsets() {
        let range = |first, last, kind| Range { first, last, kind };
        let mut outcome = Outcome {
            place: TopicPartition::new("t", 1),
            ranges: vec![
                range(3, 4, AcknowledgeType::Accept),
                range(7, 7, AcknowledgeType::Reject),
            ],
            error: None,
        };
        let (count, line) = told(&outcome, true);
        assert_eq!(count, 3);
        assert_eq!(line["partitions"][0]["offsets"], json!([3, 4, 7]));
        assert_eq!(line["ackTypeCounts"], json!({"ACCEPT": 2, "REJECT": 1}));
        outcome.error = Some("why".to_owned());
        let (_, line) = told(&outcome, true);
        assert_eq!((&line["success"], &line["error"]), (&json!(false), &json!("why")));
    }
}
