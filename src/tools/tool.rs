//! Helpers of all tools: the runtime, the cluster's client, tables, include lists.

use std::collections::BTreeSet;
use std::pin::Pin;

use crate::argparse::Parsed;
use crate::clients::client_config::{Client, ClientConfig};
pub use crate::exception::exception_class;
use crate::options::{Exception, Given, Stop, Usage};
use crate::{complain, say, user_file};
use vltava_client::admin::topics;
use vltava_client::{ClientError, Cluster};
use vltava_config::parse_properties;
use vltava_protocol::java::Pattern;
use vltava_protocol::text::OnOneLine;
use vltava_protocol::wire::messages::create_topics::CreateTopicsRequest;

/// The option that names controllers instead of brokers.
const CONTROLLERS: &str = "bootstrap-controller";
/// The version that `--version` prints.
pub const KAFKA_VERSION: &str = "4.4.0";
/// The time that the controller has for elections of leaders.
pub const ELECTION_TIMEOUT_MS: i32 = 30_000;

/// Properties in their order on the command line or in the file.
pub type Properties = Vec<(String, String)>;

/// The last value of a property.
pub fn property<'a>(properties: &'a Properties, name: &str) -> Option<&'a str> {
    properties.iter().rev().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
}

/// Runs a tool's work on a runtime with one thread. Blocking jobs that are still running at the end are abandoned: they
/// may be writing to a pipe that is never read.
pub fn run<T>(work: impl Future<Output = T>) -> T {
    // Behind `dyn`, the runtime's code is compiled once and not for each of some sixty callers.
    let mut result = None;
    block_on(Box::pin(async { result = Some(work.await) }));
    result.expect("`block_on` returns when the work has ended")
}

fn block_on(work: Pin<Box<dyn Future<Output = ()> + '_>>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a single-threaded runtime can always be built");
    runtime.block_on(work);
    runtime.shutdown_background();
}

/// Waits for SIGINT or SIGTERM. Returns the exit code of a Java program that ends by that signal.
pub async fn interrupted() -> i32 {
    use tokio::signal::unix::{SignalKind, signal};
    const SIGINT: i32 = 130;
    const SIGTERM: i32 = 143;
    let Ok(mut terminated) = signal(SignalKind::terminate()) else {
        let _ = tokio::signal::ctrl_c().await;
        return SIGINT;
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => SIGINT,
        _ = terminated.recv() => SIGTERM,
    }
}

/// As [`interrupted`], but also returns on SIGHUP, unless `nohup` has started the tool. The tool can
/// then send its pending records and offsets. SIGHUP may come twice, so while a tool finishes it
/// should wait only for [`interrupted`].
pub async fn interrupted_or_hung_up() -> i32 {
    use tokio::signal::unix::{SignalKind, signal};
    const SIGHUP: i32 = 129;
    if vltava_runtime::system::system().ignores_hangup() != Some(false) {
        return interrupted().await;
    }
    let Ok(mut hangup) = signal(SignalKind::hangup()) else {
        return interrupted().await;
    };
    tokio::select! {
        code = interrupted() => code,
        _ = hangup.recv() => SIGHUP,
    }
}

/// Finishes a tool's work, unless another signal arrives: `code` becomes the exit code of that signal.
pub async fn unless_interrupted(work: impl Future<Output = ()>, code: &mut i32) {
    tokio::select! {
        () = work => {}
        signal = interrupted() => *code = signal,
    }
}

/// Prints the reason why a tool ends early, and returns the exit code.
pub fn stopped(stop: Stop, usage: &Usage) -> i32 {
    let name = usage.program.name;
    match stop {
        Stop::Usage(message) => complain(&format!("{message}\n'{name} --help' has examples.\n")),
        Stop::Profile(why) => complain(&format!("{name}: error: {why}\n")),
        Stop::Empty => say(&usage.program.help().to_string()),
        Stop::Throw(exception) => return exception.report(),
        Stop::Help => {
            say(&usage.program.help().to_string());
            return 0;
        }
        Stop::Version => {
            say(&format!("{KAFKA_VERSION}\n"));
            return 0;
        }
    }
    1
}

/// A request for a topic with one partition and one replica.
pub fn small_topic(name: &str) -> CreateTopicsRequest {
    topics::create_request(vec![topics::new(name, 1, 1, Properties::new())], 30_000)
}

/// A table as Kafka's tools print it: padded columns, each followed by a tab.
pub fn table(headers: &[&str], rows: &[Vec<String>]) -> String {
    let escaped =
        |row: &Vec<String>| Vec::from_iter(row.iter().map(|cell| OnOneLine(cell).to_string()));
    let rows = Vec::from_iter(rows.iter().map(escaped));
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
        cells.chain(headers.get(column).map(|header| header.len())).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..headers.len()).map(width).collect();

    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let padded = cells.zip(&widths).map(|(cell, width)| format!("{cell:<width$}\t"));
        padded.collect::<String>() + "\n"
    };

    let mut text = line(&mut headers.iter().copied());
    for row in &rows {
        text += &line(&mut row.iter().map(String::as_str));
    }
    text
}

/// Prints the result of `--json`.
pub fn say_json(items: impl IntoIterator<Item = serde_json::Value>) {
    say(&format!("{}\n", serde_json::Value::from_iter(items)));
}

/// The elements that occur more than once.
pub fn duplicates<T: Ord + Clone>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.into_iter().filter(|item| !seen.insert(item.clone())).collect()
}

/// Joins elements with commas and without spaces.
pub fn joined(parts: impl IntoIterator<Item = impl ToString>) -> String {
    parts.into_iter().map(|part| part.to_string()).collect::<Vec<_>>().join(",")
}

/// The plural suffix for `count`: `s` unless it is 1.
pub fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// Collects the properties from the files that the options `files` name, and then the `name=value`
/// pairs of the options `options`.
pub fn properties_given(
    given: &Given,
    files: &[&str],
    options: &[&str],
) -> Result<Properties, Exception> {
    let mut properties = Vec::new();
    for file in files {
        if let Some(path) = given.value(file)? {
            properties.extend(read_properties(path)?);
        }
    }
    for option in options {
        properties.extend(properties_in(&given.values(option)));
    }
    Ok(properties)
}

/// Prints the error of a tool, if there is one, and returns the exit code.
pub fn outcome(outcome: Result<(), Stop>, usage: &Usage) -> i32 {
    outcome.map_or_else(|stop| stopped(stop, usage), |()| 0)
}

/// The properties of a file, as `--command-config` names it.
pub fn read_properties(path: &str) -> Result<Properties, Exception> {
    parse_properties(&user_file::read_settings(path)?).map_err(Exception::plain)
}

/// The properties that options such as `--command-property` give: `name=value`, or a name alone.
pub fn properties_in(values: &[&str]) -> Properties {
    values
        .iter()
        .map(|text| match text.split_once('=') {
            Some((name, value)) => (name.to_owned(), value.to_owned()),
            None => ((*text).to_owned(), String::new()),
        })
        .collect()
}

/// The error of a call that was retried until the cluster's deadline.
pub fn call_timed_out(cluster: &Cluster) -> Exception {
    let seconds = cluster.deadline().as_secs();
    let why = format!(
        "The brokers have not answered in {seconds} s. 'vltava cluster status' may tell why."
    );
    ClientError::Timeout(why).into()
}

/// Creates the client of an admin tool. `server` is the name of the option that has the address, and
/// `--command-config` names the file of properties.
pub fn admin_cluster(given: &Given, server: &str) -> Result<Cluster, Exception> {
    cluster_with(given, server, "command-config")
}

/// As [`admin_cluster`], with another option for the file of properties.
pub fn cluster_with(given: &Given, server: &str, file: &str) -> Result<Cluster, Exception> {
    let bootstrap = given.value(server)?.unwrap_or_default();
    admin(bootstrap, server == CONTROLLERS, given.value(file)?)
}

/// The cluster of an admin tool that accepts brokers or controllers, and a file of properties.
pub fn cluster_of(parsed: &Parsed, file: Option<&str>) -> Result<Cluster, Exception> {
    match parsed.value("bootstrap-server") {
        Some(brokers) => admin(brokers, false, file),
        None => admin(parsed.value(CONTROLLERS).unwrap_or_default(), true, file),
    }
}

/// Creates an admin client of brokers or of controllers, with the properties in `file`.
pub fn admin(
    bootstrap: &str,
    is_controllers: bool,
    file: Option<&str>,
) -> Result<Cluster, Exception> {
    let properties = file.map(read_properties).transpose()?.unwrap_or_default();
    let cluster = cluster(bootstrap, &properties, "adminclient-1")?;
    Ok(if is_controllers { cluster.for_controllers() } else { cluster })
}

/// The cluster behind `bootstrap`, for an admin client with these properties.
pub fn cluster(
    bootstrap: &str,
    properties: &Properties,
    client_id: &str,
) -> Result<Cluster, Exception> {
    let mut properties = properties.clone();
    properties.push(("bootstrap.servers".to_owned(), bootstrap.to_owned()));
    ClientConfig::new(Client::Admin, &properties)?.admin_cluster(client_id)
}

/// The topics that an include list names: a Java regular expression that must match the whole name. Commas stand for
/// alternatives; spaces, and quotes around the list, are dropped.
pub struct IncludeList {
    text: String,
    pattern: Pattern,
}

impl IncludeList {
    /// The regular expression that a list stands for.
    pub fn expression(text: &str) -> String {
        let text = text.trim().replace(',', "|").replace(' ', "");
        text.trim_start_matches(['"', '\'']).trim_end_matches(['"', '\'']).to_owned()
    }

    /// As [`IncludeList::new`], for a command that deletes: in a list of plain names, a dot matches
    /// only a dot.
    pub fn for_deletion(text: &str) -> Result<Self, Exception> {
        let text = Self::expression(text);
        let literal = |part: &str| {
            let is_plain = part
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || "._-|".contains(letter));
            if is_plain { part.replace('.', "\\.") } else { part.to_owned() }
        };
        // Within parentheses a bar does not end an entry of the list.
        if crate::convention::is_kafkas() || text.contains('(') {
            Self::new(&literal(&text))
        } else {
            Self::new(&Vec::from_iter(text.split('|').map(literal)).join("|"))
        }
    }

    /// Parses an include list.
    pub fn new(text: &str) -> Result<Self, Exception> {
        let text = Self::expression(text);
        match Pattern::new(&text) {
            Some(pattern) => Ok(Self { text, pattern }),
            None => Err(Exception::plain(format!(
                "{text} is not a valid regular expression. Any text is written .* there."
            ))),
        }
    }

    /// Whether the list names `topic`. An error where the expression takes too long to tell.
    pub fn includes(&self, topic: &str) -> Result<bool, Exception> {
        self.pattern.matches(topic).ok_or_else(|| {
            Exception::plain(format!("{} takes too long to match the topic {topic}.", self.text))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::error::ErrorCode;

    #[test]
    fn tables_are_kafkas() {
        let rows = [vec!["a".to_owned(), "long".to_owned()]];
        assert_eq!(table(&["One", "Two"], &rows), "One\tTwo \t\na  \tlong\t\n");
        assert_eq!(table(&["One"], &[]), "One\t\n");
    }

    #[test]
    fn include_lists_match_whole_names() {
        let list = IncludeList::new("tour-[ab], other").expect("it is a list");
        for (topic, included) in
            [("tour-a", true), ("other", true), ("tour-ab", false), ("another", false)]
        {
            assert_eq!(list.includes(topic), Ok(included), "{topic}");
        }
        assert!(IncludeList::new("[").is_err());
        // This pattern is the usual way to leave out internal topics.
        let list = IncludeList::new("(?!_).*").expect("Java's expressions look ahead");
        assert_eq!(list.includes("orders"), Ok(true));
        assert_eq!(list.includes("__consumer_offsets"), Ok(false));
    }

    #[test]
    fn a_plain_name_is_no_pattern_in_a_command_that_destroys() {
        let hits = |text| IncludeList::for_deletion(text).unwrap().includes("shop-orders").unwrap();
        assert_eq!(["shop.orders", "a.b,shop-orders", "shop.*"].map(hits), [false, true, true]);
    }

    #[test]
    fn classes_are_javas() {
        assert_eq!(
            exception_class(ErrorCode::GroupIdNotFound),
            "org.apache.kafka.common.errors.GroupIdNotFoundException"
        );
        assert_eq!(
            exception_class(ErrorCode::TopicAlreadyExists),
            "org.apache.kafka.common.errors.TopicExistsException"
        );
    }
}
