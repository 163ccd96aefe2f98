//! `kafka-verifiable-share-consumer`: a share group member that prints a line of JSON for each event, with Kafka's
//! options, output and exit codes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use serde_json::{Value, json};

use super::console_consumer::write;
use super::verifiable_producer::{event_line, print_event};
use crate::clients::share_consumer::settings::Settings;
use crate::clients::share_consumer::{AcknowledgeType, Acquired, Outcome, ShareConsumer};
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
    match TOOL.parse(args).and_then(|parsed| read_options(&parsed)) {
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
    /// The number of acknowledged records after which the tool exits.
    max: u64,
    verbose: bool,
    mode: Mode,
    /// The cycle of acknowledgement types that records get by their offsets; empty if all are accepted.
    pattern: Vec<AcknowledgeType>,
    /// The value for `share.auto.offset.reset` of the group.
    reset: Option<String>,
}

/// Reads and checks the options. There are two kinds of errors, because Kafka's tool reports them
/// differently. The outer one is an invalid command line. The inner one is an exception from a
/// later step, such as a bad property.
fn read_options(parsed: &Parsed) -> Result<Result<(Settings, Options), Exception>, Stop> {
    let max = TOOL.number::<i32>(parsed, "max-messages")?.unwrap_or(-1);
    let (mode, pattern) = match read_acknowledgement_options(parsed) {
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
    let properties = match parsed.value("command-config").map(tool::read_properties).transpose() {
        Ok(properties) => properties.unwrap_or_default(),
        Err(thrown) => return Err(TOOL.wrong(&thrown.message)),
    };
    // The file's plain properties are kept too, for the admin client that sets the reset strategy.
    let mut consumer_properties = properties.clone();
    consumer_properties.push(("group.id".to_owned(), value("group-id")));
    consumer_properties.push(("bootstrap.servers".to_owned(), value("bootstrap-server")));

    let reset = value("offset-reset-strategy").to_lowercase();
    let options = Options {
        bootstrap: value("bootstrap-server"),
        properties,
        max: u64::try_from(max).unwrap_or(u64::MAX),
        verbose: parsed.has("verbose"),
        mode,
        pattern,
        reset: if reset.is_empty() { None } else { Some(reset) },
    };
    Ok(Settings::new(&value("topic"), &consumer_properties).map(|settings| (settings, options)))
}

/// Reads `--acknowledgement-mode` and `--ack-pattern`, the list of types with which records are
/// acknowledged in turn. The errors imitate Java's for an unknown constant of an enum.
fn read_acknowledgement_options(
    parsed: &Parsed,
) -> Result<(Mode, Vec<AcknowledgeType>), Exception> {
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

    let mut pattern = Vec::new();
    if let Some(names) = parsed.value("ack-pattern")
        && !names.is_empty()
    {
        for name in names.split(',') {
            pattern.push(match name.trim().to_uppercase().as_str() {
                "ACCEPT" => AcknowledgeType::Accept,
                "RELEASE" => AcknowledgeType::Release,
                "REJECT" => AcknowledgeType::Reject,
                "RENEW" => AcknowledgeType::Renew,
                name => return Err(no_constant("clients.consumer.AcknowledgeType", name)),
            });
        }
    }
    Ok((mode, pattern))
}

/// Consumes until enough records are acknowledged or the tool is interrupted. Returns the exit code.
async fn consume(settings: Settings, options: Options) -> i32 {
    print_event("startup_complete", &json!({}));
    // The reset strategy of a share group is a setting of the group, not of the consumer.
    if let Some(reset) = &options.reset {
        match set_reset(&settings.group, reset, &options).await {
            Ok(()) => {
                print_event("offset_reset_strategy_set", &json!({"offsetResetStrategy": reset}))
            }
            Err(thrown) => {
                thrown.report_soft();
                return print_shutdown(0);
            }
        }
    }

    let mut consumer = ShareConsumer::new(settings);
    // For each record whose lock was renewed, the position in `--ack-pattern` at which it
    // continues.
    let mut renewed = BTreeMap::new();
    let mut acknowledged = 0;
    let mut code = 0;
    let mut interrupt = std::pin::pin!(tool::interrupted_or_hung_up());
    while acknowledged < options.max {
        let polled = tokio::select! {
            polled = consumer.poll(None) => polled,
            signal = &mut interrupt => {
                code = signal;
                print_event("shutdown_requested", &json!({}));
                break;
            }
        };
        // A record counts only once the broker has answered its acknowledgement.
        acknowledged += print_outcomes(&mut consumer, &options);

        let printed = match polled {
            Ok(acquired) if acquired.is_empty() => continue,
            Ok(acquired) => print_and_acknowledge(&mut consumer, &acquired, &options, &mut renewed),
            Err(thrown) => Err(thrown),
        };
        // In the automatic mode, the acknowledgements go out with the next fetch.
        let committed = match printed {
            Ok(()) if options.mode != Mode::Auto => tokio::select! {
                committed = consumer.commit() => committed,
                signal = &mut interrupt => {
                    code = signal;
                    print_event("shutdown_requested", &json!({}));
                    break;
                }
            },
            other => other,
        };
        acknowledged += print_outcomes(&mut consumer, &options);
        if let Err(thrown) = committed {
            // Kafka's tool prints the error, and still exits with 0.
            thrown.report_soft();
            break;
        }
    }

    tool::unless_interrupted(consumer.close(), &mut code).await;
    print_outcomes(&mut consumer, &options);
    print_shutdown(code)
}

/// Prints the shutdown events, and returns `code`.
pub(super) fn print_shutdown(code: i32) -> i32 {
    print_event("shutdown_complete", &json!({}));
    if code == 0 {
        // Kafka's tool prints this event from its shutdown hook, also at a normal exit.
        print_event("shutdown_requested", &json!({}));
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

/// Prints the events for the polled records, then acknowledges them.
///
/// A record's offset selects its type of acknowledgement from `--ack-pattern`. A record that is
/// renewed comes back, and then gets the next type. For each such record, `renewed` holds the
/// position in the pattern at which it continues.
fn print_and_acknowledge(
    consumer: &mut ShareConsumer,
    polled: &[Acquired],
    options: &Options,
    renewed: &mut BTreeMap<(PartitionId, Offset), usize>,
) -> Result<(), Exception> {
    let mut count = 0;
    let mut partitions = Vec::new();
    let mut output = String::new();
    let mut acknowledgements = Vec::new();
    for acquired in polled {
        let topic = acquired.place.topic.as_str();
        let partition = acquired.place.partition;
        let mut offsets = Vec::new();
        acquired.records(|_, record, _| {
            offsets.push(record.offset);
            if options.verbose {
                output += &record_data_line(&acquired.place, record);
            }
            ControlFlow::Continue(())
        })?;

        for &offset in &offsets {
            let kind = choose_acknowledgement(&options.pattern, partition, offset, renewed);
            acknowledgements.push((acquired, offset, kind));
        }
        count += offsets.len();
        partitions.push(partition_json(topic, partition, &offsets));
    }

    // Records are acknowledged only once they have been printed.
    output += &event_line("records_consumed", &json!({"count": count, "partitions": partitions}));
    if !write(output.as_bytes()) {
        return Err(Exception::plain("Standard output is closed."));
    }
    for (acquired, offset, kind) in acknowledgements {
        consumer.acknowledge(acquired, offset, kind);
    }
    Ok(())
}

/// Returns the type from `pattern` with which to acknowledge a record. A record starts at the
/// position that its offset selects, and moves to the next position each time it is renewed.
fn choose_acknowledgement(
    pattern: &[AcknowledgeType],
    partition: PartitionId,
    offset: Offset,
    renewed: &mut BTreeMap<(PartitionId, Offset), usize>,
) -> AcknowledgeType {
    if pattern.is_empty() {
        return AcknowledgeType::Accept;
    }

    let position = renewed
        .remove(&(partition, offset))
        .unwrap_or_else(|| usize::try_from(offset).unwrap_or(0) % pattern.len());
    let kind = pattern.get(position).copied().unwrap_or(AcknowledgeType::Accept);
    if kind == AcknowledgeType::Renew {
        renewed.insert((partition, offset), (position + 1) % pattern.len());
    }
    kind
}

/// Formats the `record_data_line` event, which has a record's content.
pub(super) fn record_data_line(place: &TopicPartition, record: &Record<'_>) -> String {
    let data = json!({
        "key": record.key.map(String::from_utf8_lossy),
        "value": record.value.map(String::from_utf8_lossy),
        "topic": place.topic,
        "partition": place.partition,
        "offset": record.offset,
    });
    event_line("record_data", &data)
}

fn partition_json(topic: &str, partition: PartitionId, offsets: &[Offset]) -> Value {
    json!({"topic": topic, "partition": partition, "count": offsets.len(), "offsets": offsets})
}

/// Prints the outcomes of acknowledgements. Returns the number of records that count as acknowledged.
fn print_outcomes(consumer: &mut ShareConsumer, options: &Options) -> u64 {
    let mut acknowledged = 0;
    while let Some(outcome) = consumer.outcome() {
        let (count, fields) = describe_outcome(&outcome, !options.pattern.is_empty());
        print_event("offsets_acknowledged", &fields);
        acknowledged += if outcome.error.is_none() { count } else { 0 };
    }
    acknowledged
}

/// Returns the number of records in `outcome`, and the fields of its `offsets_acknowledged` event.
/// `with_types` adds the number of records for each type of acknowledgement.
fn describe_outcome(outcome: &Outcome, with_types: bool) -> (u64, Value) {
    let offsets: Vec<Offset> =
        outcome.ranges.iter().flat_map(|range| range.first..=range.last).collect();
    let topic = outcome.place.topic.as_str();
    let partition = outcome.place.partition;
    let mut fields = json!({
        "count": offsets.len(),
        "partitions": [partition_json(topic, partition, &offsets)],
    });
    if let Some(error) = &outcome.error {
        fields["error"] = json!(error);
    }
    fields["success"] = json!(outcome.error.is_none());

    if with_types && outcome.error.is_none() {
        let mut counts: BTreeMap<&str, i64> = BTreeMap::new();
        for range in &outcome.ranges {
            *counts.entry(range.kind.name()).or_default() += range.last - range.first + 1;
        }
        let mut counts: Vec<_> = counts.into_iter().collect();
        // Kafka's tool prints them in the order of a `HashMap` with the initial capacity 16.
        sort_by_text(&mut counts, 16, |(name, _)| name);
        let counts = counts.into_iter().map(|(name, count)| (name.to_owned(), json!(count)));
        fields["ackTypeCounts"] = Value::Object(counts.collect());
    }
    (offsets.len() as u64, fields)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::share_consumer::Range;

    fn parse(line: &str) -> Result<(Mode, Vec<AcknowledgeType>), String> {
        let line = format!("--bootstrap-server 127.0.0.1:1 --topic t --group-id g {line}");
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        match TOOL.parse(&args).and_then(|parsed| read_options(&parsed)) {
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
        let (count, line) = describe_outcome(&outcome, true);
        assert_eq!(count, 3);
        assert_eq!(line["partitions"][0]["offsets"], json!([3, 4, 7]));
        assert_eq!(line["ackTypeCounts"], json!({"ACCEPT": 2, "REJECT": 1}));
        outcome.error = Some("why".to_owned());
        let (_, line) = describe_outcome(&outcome, true);
        assert_eq!((&line["success"], &line["error"]), (&json!(false), &json!("why")));
    }
}
