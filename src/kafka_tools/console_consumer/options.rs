//! The options of `kafka-console-consumer`, and the consumer's settings that they stand for.

use std::collections::BTreeSet;

use super::formatter::Formatter;
use super::range::Range;
use super::search::Search;
use crate::clients::consumer::settings::Settings;
use vltava_client::connection::Purpose;
use vltava_client::consumer::{Start, Subject};
use vltava_client::offsets::{EARLIEST, LATEST};
use vltava_protocol::types::PartitionId;
use vltava_tools::clients::registry;
use vltava_tools::clients::registry_choice;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::search;
use vltava_tools::tool::{self, Properties, property};

/// A valid command line.
pub(super) struct Options {
    pub(super) consumer: Settings,
    pub(super) max_messages: Option<u64>,
    pub(super) timeout_ms: Option<u64>,
    /// The name of the formatter class, without its package.
    pub(super) formatter: String,
    /// Whether a record that cannot be deserialised is skipped.
    pub(super) skips_errors: bool,
    /// The formatter's properties.
    pub(super) formatting: Properties,
    pub(super) is_json: bool,
    /// Whether to print the line that Kafka's system tests expect at the end.
    pub(super) prints_shutdown: bool,
    pub(super) range: Option<Range>,
    pub(super) search: Option<Search>,
}

/// Parses and checks a command line, and builds the consumer's settings from the properties and the
/// options.
pub(super) fn parse(usage: &Usage, args: &[String]) -> Result<Options, Stop> {
    let given = usage.parse(args)?;
    given.require(&["bootstrap-server"])?;
    check(&given)?;

    let partition: Option<PartitionId> = given.number("partition")?;
    // Where `--offset` starts in a single partition.
    let start = start(&given)?;
    // The consumer's properties come from a file and from the command line. Each of these two
    // options has a new and an old name.
    let mut consumer = tool::properties_given(
        &given,
        &["command-config", "consumer.config"],
        &["command-property", "consumer-property"],
    )?;
    let from_beginning = from_beginning(&given, &consumer)?;
    let topic = given.value("topic")?.map(str::to_owned);
    let subject = match (topic, partition) {
        (Some(topic), Some(partition)) => Subject::Partition(topic, partition, start),
        (Some(topic), None) => Subject::Topic(topic),
        (None, _) => Subject::Include(given.value("include")?.unwrap_or_default().to_owned()),
    };

    // A range, such as `--since` or `--exit-at-end`, starts at the beginning unless the user says
    // otherwise.
    let named_group = group(&given, &consumer, "consumer.config")?;
    let conditions = given.conditions().map_err(Stop::Usage)?;
    let range = Range::parse(&given, &conditions, named_group.is_some())?;
    let from_beginning =
        from_beginning || (range.is_some() && property(&consumer, "auto.offset.reset").is_none());
    let purpose = if named_group.is_some() { Purpose::Work } else { Purpose::Look };
    let is_range_without_group = named_group.is_none() && range.is_some();

    // The options are appended to the properties, and so override them.
    let has_no_id = property(&consumer, "client.id").is_none();
    let has_no_commit_setting = property(&consumer, "enable.auto.commit").is_none();
    let mut set = |name: &str, value: &str| consumer.push((name.to_owned(), value.to_owned()));
    set("bootstrap.servers", given.value("bootstrap-server")?.unwrap_or_default());
    if has_no_id {
        set("client.id", "console-consumer");
    }
    if let Some(level) = given.value("isolation-level")? {
        set("isolation.level", level);
    }
    if from_beginning {
        set("auto.offset.reset", "earliest");
    }
    match named_group {
        Some(group) => set("group.id", &group),
        None => {
            // The tool gets a generated group, whose offsets are never needed again.
            set("group.id", &generated_group());
            if has_no_commit_setting {
                set("enable.auto.commit", "false");
            }
        }
    }

    let formatting = formatting(&given, &consumer)?;
    let mut settings = Settings::new(subject, &consumer)?;
    settings.purpose = purpose;
    // A single partition, and a range without `--group`, are read without joining a group.
    if is_range_without_group || matches!(settings.subject, Subject::Partition(..)) {
        settings.group = None;
    }

    let searches = search::OPTIONS.iter().any(|name| given.has(name));
    // A negative limit means that there is none.
    let not_negative = |number: Option<i64>| number.and_then(|number| u64::try_from(number).ok());
    Ok(Options {
        consumer: settings,
        max_messages: not_negative(given.number("max-messages")?),
        timeout_ms: not_negative(given.number("timeout-ms")?),
        formatter: formatter(&given)?,
        skips_errors: given.has("skip-message-on-error"),
        search: searches.then(|| Search::new(&conditions, &formatting)).transpose()?,
        formatting,
        is_json: given.has("json"),
        prints_shutdown: given.has("enable-systest-events"),
        range,
    })
}

fn generated_group() -> String {
    let mut random = [0; 4];
    let _ = getrandom::fill(&mut random);
    format!("console-consumer-{}", u32::from_le_bytes(random) % 100_000)
}

fn check(given: &Given) -> Result<(), Stop> {
    given.require_either(["include", "topic"])?;
    given.exclude("partitions", &["partition", "all-partitions"])?;
    for name in ["partition", "partitions"] {
        if given.has(name) && !given.has("topic") {
            return Err(Stop::Usage(format!("--{name} needs --topic.")));
        }
    }
    if given.has("offset") && !given.has("partition") {
        return Err(Stop::Usage("--offset needs --partition.".to_owned()));
    }
    for (first, other) in [("from-beginning", "offset"), ("group", "partition")] {
        if given.has(first) && given.has(other) {
            return Err(Stop::Usage(format!(
                "Options {first} and {other} cannot be specified together."
            )));
        }
    }
    given.replaced(&[
        ("property", "formatter-property"),
        ("consumer-property", "command-property"),
        ("consumer.config", "command-config"),
    ])
}

/// Returns where a single partition is read from. Without `--offset`, that is its beginning if
/// another option implies reading past records, and otherwise its end.
fn start(given: &Given) -> Result<Start, Stop> {
    let Some(text) = given.value("offset")? else {
        let reads_history = ["from-beginning", "until", "exit-at-end", "before-offset"]
            .iter()
            .chain(&search::OPTIONS)
            .any(|option| given.has(option));
        let time = if reads_history { EARLIEST } else { LATEST };
        return Ok(Start::Time(time));
    };
    match text.to_ascii_lowercase().as_str() {
        "earliest" => Ok(Start::Time(EARLIEST)),
        "latest" => Ok(Start::Time(LATEST)),
        number => match number.parse() {
            Ok(offset) if offset >= 0 => Ok(Start::At(offset)),
            _ => Err(Stop::Usage(format!(
                "--offset takes earliest, latest or a number from 0 up, not '{text}'."
            ))),
        },
    }
}

/// Whether `--from-beginning` is given. Fails if it contradicts `auto.offset.reset`.
fn from_beginning(given: &Given, consumer: &Properties) -> Result<bool, Stop> {
    match property(consumer, "auto.offset.reset").map(str::trim) {
        Some(set) if given.has("from-beginning") && set != "earliest" => {
            Err(Stop::Usage(format!("--from-beginning contradicts auto.offset.reset={set}")))
        }
        _ => Ok(given.has("from-beginning")),
    }
}

/// The group id from `--group` and the properties, which must agree. `file` names the option for a properties file.
pub(super) fn group(
    given: &Given,
    consumer: &Properties,
    file: &str,
) -> Result<Option<String>, Stop> {
    let named = given.value("group")?.map(|group| group.trim().to_owned());
    let set = property(consumer, "group.id").map(|group| group.trim().to_owned());
    let groups: BTreeSet<String> = named.into_iter().chain(set).collect();
    if groups.len() > 1 {
        let quoted: Vec<_> = groups.iter().map(|group| format!("'{group}'")).collect();
        return Err(Stop::Usage(format!(
            "--group, the properties and --{file} name different groups: {}",
            quoted.join(", ")
        )));
    }
    Ok(groups.into_iter().next())
}

/// The class of the formatter, without its package.
pub(super) fn formatter(given: &Given) -> Result<String, Stop> {
    let class = given.value("formatter")?.unwrap_or("DefaultMessageFormatter");
    let name = class.rsplit('.').next().unwrap_or(class);
    given.exclude("json", &["key-deserializer", "value-deserializer"])?;
    if registry::format_of(name, "MessageFormatter").is_none() {
        given.exclude("json", &["formatter"])?;
    }
    if Formatter::is_known(name) {
        Ok(name.to_owned())
    } else {
        Err(Stop::Usage(format!("There is no formatter {class}.")))
    }
}

/// Returns the formatter's properties. Settings for the schema registry are completed from the
/// brokers that the `client` properties name.
pub(super) fn formatting(given: &Given, client: &Properties) -> Result<Properties, Exception> {
    let options = ["formatter-property", "property"];
    let mut properties = tool::properties_given(given, &["formatter-config"], &options)?;
    for part in ["key", "value"] {
        if let Some(class) = given.value(&format!("{part}-deserializer"))? {
            properties.push((format!("{part}.deserializer"), class.to_owned()));
        }
    }

    let format =
        given.value("formatter")?.and_then(|class| registry::format_of(class, "MessageFormatter"));
    let decodes = properties.iter().any(|(key, class)| {
        key.ends_with(".deserializer") && super::schemas::is_deserializer(class)
    });
    registry_choice::complete(given, client, properties, format.is_some() || decodes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_client::consumer::Reset;

    fn parse(line: &str) -> Result<Options, Stop> {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        super::parse(&super::super::USAGE, &args)
    }

    #[test]
    fn invalid_command_lines_are_reported() {
        let says = |line: &str| match parse(&format!("--bootstrap-server 127.0.0.1:1 {line}")) {
            Err(Stop::Usage(text)) => text,
            Err(Stop::Throw(thrown)) => thrown.message,
            _ => panic!("it makes no sense"),
        };
        let one = "Give either --include or --topic";
        assert_eq!(says(""), one);
        assert_eq!(says("--topic t --include t"), one);
        assert_eq!(says("--topic t --offset 3"), "--offset needs --partition.");
        assert!(says("--topic t --partition 0 --offset -5").ends_with("from 0 up, not '-5'."));
        assert!(says("--topic t --group a --command-property group.id=b").ends_with("'a', 'b'"));
        assert!(says("--topic t --isolation-level dirty").starts_with("Invalid value dirty"));
    }

    #[test]
    fn options_select_the_start_offset_and_the_group() {
        let options =
            |line: &str| match parse(&format!("--bootstrap-server 127.0.0.1:1 --topic t {line}")) {
                Ok(options) => options,
                Err(stop) => panic!("{stop:?}"),
            };
        assert_eq!(options("--from-beginning").consumer.reset, Some(Reset::Earliest));
        let plain = options("").consumer;
        assert_eq!((plain.reset, plain.auto_commit), (Some(Reset::Latest), false));
        assert!(plain.group.as_ref().is_some_and(|group| group.starts_with("console-consumer-")));
        assert!(options("--group g").consumer.auto_commit);
        let one = options("--partition 2 --offset 7").consumer;
        let Subject::Partition(_, 2, start) = one.subject else { panic!("a partition") };
        assert_eq!((start, &one.group), (Start::At(7), &None));
    }
}
