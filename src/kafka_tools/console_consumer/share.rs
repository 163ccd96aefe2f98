//! `kafka-console-share-consumer`: prints the records that a share group delivers on standard output, with Kafka's
//! options and output. A record is acknowledged once it is printed.

use std::time::Duration;

use super::formatter::Formatter;
use super::options::{formatter, formatting, group};
use super::pieces::{self, Piece};
use super::{End, log_and_continue, print_all, write};
use crate::clients::share_consumer::settings::Settings;
use crate::clients::share_consumer::{AcknowledgeType, Acquired, ShareConsumer};
use vltava_tools::help::commands::records::CONSOLE_SHARE_CONSUMER;
use vltava_tools::options::{Exception, Stop, Usage};
use vltava_tools::tool::{self, property};
use vltava_tools::{complain, say};

const USAGE: Usage = Usage::new(&CONSOLE_SHARE_CONSUMER);
/// Deprecated options, and their replacements.
const REPLACED: [(&str, &str); 3] = [
    ("consumer-property", "command-property"),
    ("consumer-config", "command-config"),
    ("property", "formatter-property"),
];

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let (consumer, options) = match parse(args) {
        Ok(parsed) => parsed,
        Err(stop) => return tool::stopped(stop, &USAGE),
    };
    let (count, code) = tool::run(consume(consumer, &options));
    complain(&format!("Processed a total of {count} messages\n"));
    if options.prints_shutdown {
        say("shutdown_complete\n");
    }
    code
}

struct Options {
    max_messages: u64,
    timeout: Option<Duration>,
    formatter: Formatter,
    /// The acknowledgement type for printed records.
    kind: AcknowledgeType,
    /// Whether a record that cannot be deserialised is rejected, instead of ending the tool.
    rejects_errors: bool,
    prints_shutdown: bool,
}

/// Reads a command line into the consumer's settings and the tool's own options.
fn parse(args: &[String]) -> Result<(Settings, Options), Stop> {
    let given = USAGE.parse(args)?;
    let wrong = |what: &str| Err(Stop::Usage(what.to_owned()));
    if !given.has("topic") {
        return wrong("--topic is a required argument");
    }
    given.require(&["bootstrap-server"])?;
    if given.has("reject") && given.has("release") {
        return wrong("--reject and --release exclude each other.");
    }
    // Some options have an old name and a new one.
    for (old, new) in REPLACED {
        if given.has(old) && given.has(new) {
            return wrong(&format!("Options --{old} and --{new} cannot be specified together."));
        }
    }
    for (old, new) in REPLACED.into_iter().filter(|(old, _)| given.has(old)) {
        say(&format!("Option --{old} is deprecated: its new name is --{new}.\n"));
    }

    // The options are appended to the properties, and so override them.
    let mut properties = tool::properties_given(
        &given,
        &["command-config", "consumer-config"],
        &["command-property", "consumer-property"],
    )?;
    let group = group(&given, &properties, "consumer-config")?;
    let has_no_id = property(&properties, "client.id").is_none();
    let mut set = |name: &str, value: &str| properties.push((name.to_owned(), value.to_owned()));
    set("bootstrap.servers", given.value("bootstrap-server")?.unwrap_or_default());
    set("group.id", group.as_deref().unwrap_or("console-share-consumer"));
    if has_no_id {
        set("client.id", "console-share-consumer");
    }

    // How each printed record is acknowledged.
    let kind = if given.has("reject") {
        AcknowledgeType::Reject
    } else if given.has("release") {
        AcknowledgeType::Release
    } else {
        AcknowledgeType::Accept
    };
    let formatter = Formatter::with_schemas(
        &formatter(&given)?,
        &formatting(&given, &properties)?,
        given.has("json"),
    )?;

    // A negative limit means that there is none.
    let not_negative = |number: Option<i32>| number.and_then(|number| u64::try_from(number).ok());
    let options = Options {
        max_messages: not_negative(given.number("max-messages")?).unwrap_or(u64::MAX),
        timeout: not_negative(given.number("timeout-ms")?).map(Duration::from_millis),
        formatter,
        kind,
        rejects_errors: given.has("reject-message-on-error"),
        prints_shutdown: given.has("enable-systest-events"),
    };
    let topic = given.value("topic")?.unwrap_or_default();
    Ok((Settings::new(topic, &properties)?, options))
}

/// Prints and acknowledges records. Returns their number and the exit code.
async fn consume(settings: Settings, options: &Options) -> (u64, i32) {
    let mut consumer = ShareConsumer::new(settings);
    let poll = async |consumer: &mut ShareConsumer, end| {
        let polled = consumer.poll(end).await;
        // Discard the acknowledgement outcomes, which this tool does not show, so that their queue does not grow.
        while consumer.outcome().is_some() {}
        polled.map(|records| if records.is_empty() { None } else { Some(records) })
    };
    let print = async |consumer: &mut ShareConsumer, polled: &Vec<Acquired>, count: &mut u64| {
        print(consumer, polled, options, count).await
    };
    let is_done = |_: &mut ShareConsumer| false;
    let (count, mut code) =
        print_all(&mut consumer, options.max_messages, options.timeout, is_done, poll, print).await;
    tool::unless_interrupted(consumer.close(), &mut code).await;
    (count, code)
}

/// Prints the acquired records, until `count` reaches `--max-messages`.
///
/// The text is written in pieces, and the records of a piece are acknowledged only once it is
/// written. With `--reject-message-on-error`, a record that cannot be deserialised is rejected, and
/// otherwise it ends the tool.
async fn print(
    consumer: &mut ShareConsumer,
    polled: &[Acquired],
    options: &Options,
    count: &mut u64,
) -> Result<(), End> {
    let skip = |thrown: &Exception| options.rejects_errors && log_and_continue(thrown, "rejecting");
    for acquired in polled {
        if *count >= options.max_messages {
            break;
        }
        let remaining = options.max_messages - *count;
        // Fetch the schemas that the records need.
        let prepared = options.formatter.prepare(acquired, remaining, options.rejects_errors);
        consumer.run_while_heartbeating(prepared).await.map_err(End::Record)?;

        let (pieces, outcome) = pieces::cut(acquired, &options.formatter, remaining, skip);
        for Piece { text, records, skipped, .. } in pieces {
            *count += records.len() as u64;
            if !text.is_empty() {
                // Write on another thread, since the reader of standard output may be slow.
                let written = tokio::task::spawn_blocking(move || write(&text));
                if !consumer.run_while_heartbeating(written).await.unwrap_or(false) {
                    return Err(End::Output);
                }
            }
            for offset in records {
                let is_unreadable = skipped.contains(&offset);
                let kind = if is_unreadable { AcknowledgeType::Reject } else { options.kind };
                consumer.acknowledge(acquired, offset, kind);
            }
        }

        // An error in formatting ends the tool only after the records before it are acknowledged.
        outcome?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{refusal, words};

    #[test]
    fn invalid_command_lines_are_reported() {
        let says = |line| refusal(parse(&words(line)));
        assert_eq!(says("--bootstrap-server x"), "--topic is a required argument");
        assert!(says("--topic t").starts_with("No cluster is named."));
        let both = "--bootstrap-server x --topic t --reject --release";
        assert_eq!(says(both), "--reject and --release exclude each other.");
        let groups =
            "--bootstrap-server 127.0.0.1:1 --topic t --group a --command-property group.id=b";
        assert!(says(groups).contains("--consumer-config name different groups"));
    }
}
