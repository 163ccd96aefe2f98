//! Helpers of Kafka's tools: the runtime, the cluster's client, Java's exceptions, include lists, log lines.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::argparse::{self, Parsed};
use crate::clients::client_config::{Client, ClientConfig};
use crate::options::{Exception, Given, Stop, Usage};
use crate::{complain, say, time, user_file};
use vltava_client::admin::topics;
use vltava_client::{ClientError, Cluster};
use vltava_config::parse_properties;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::java::Pattern;
use vltava_protocol::wire::messages::create_topics::CreateTopicsRequest;

/// The class of exceptions that are printed without a stack trace.
const TERSE: &str = "org.apache.kafka.tools.TerseException";
/// The option that names controllers instead of brokers.
const CONTROLLERS: &str = "bootstrap-controller";
/// The version that `--version` prints.
pub(super) const KAFKA_VERSION: &str = "4.4.0";

/// Properties in their order on the command line or in the file.
pub(super) type Properties = Vec<(String, String)>;

/// The last value of a property.
pub(super) fn property<'a>(properties: &'a Properties, name: &str) -> Option<&'a str> {
    properties.iter().rev().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
}

/// Runs a tool's work on a runtime with one thread. Blocking jobs that are still running at the end are abandoned: they
/// may be writing to a pipe that is never read.
pub fn run<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a single-threaded runtime can always be built");
    let done = runtime.block_on(work);
    runtime.shutdown_background();
    done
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

/// As [`interrupted`], and also for SIGHUP, unless `nohup` has started the tool. Pending records and offsets can then
/// be sent. SIGHUP may come twice, so it is not heeded while a tool finishes.
pub async fn told_to_end() -> i32 {
    use tokio::signal::unix::{SignalKind, signal};
    const SIGHUP: i32 = 129;
    let is_heeded = vltava_runtime::system::system().ignores_hangup() == Some(false);
    let Some(Ok(mut hangup)) = is_heeded.then(|| signal(SignalKind::hangup())) else {
        return interrupted().await;
    };
    tokio::select! {
        code = interrupted() => code,
        _ = hangup.recv() => SIGHUP,
    }
}

/// Finishes a tool's work, unless another signal arrives: `code` becomes the exit code of that signal.
pub(super) async fn unless_interrupted(work: impl Future<Output = ()>, code: &mut i32) {
    tokio::select! {
        () = work => {}
        signal = interrupted() => *code = signal,
    }
}

/// Prints the reason why a tool did not start, and returns the exit code. `throw` reports exceptions.
pub(super) fn stopped(stop: Stop, usage: &Usage, throw: impl FnOnce(Exception) -> i32) -> i32 {
    match stop {
        Stop::Usage(message) => {
            complain(&format!("{message}\n{}", usage.table()));
            1
        }
        Stop::Profile(why) => {
            complain(&format!("{}: error: {why}\n", usage.program.name));
            1
        }
        Stop::Help => {
            complain(&usage.program.help().to_string());
            1
        }
        Stop::Version => {
            say(&format!("{KAFKA_VERSION}\n"));
            0
        }
        Stop::Throw(exception) => throw(exception),
    }
}

/// A request for a topic with one partition and one replica.
pub fn small_topic(name: &str) -> CreateTopicsRequest {
    topics::create_request(vec![topics::new(name, 1, 1, Properties::new())], 30_000)
}

/// An error that is printed without its class and stack trace.
pub(super) fn terse(message: impl Into<String>) -> Exception {
    Exception::new(TERSE, message)
}

/// The error of an administrative command that has failed.
pub(super) fn command_failed(message: impl Into<String>) -> Exception {
    Exception::new("org.apache.kafka.tools.AdminCommandFailedException", message)
}

/// Whether an error is printed without its class and stack trace.
pub(super) fn is_terse(thrown: &Exception) -> bool {
    thrown.class == TERSE
}

/// Prints an exception as most tools do: its message, and its stack trace unless it is terse. Returns the exit code.
pub(super) fn failed(thrown: &Exception) -> i32 {
    if is_terse(thrown) {
        complain(&format!("{}\n", thrown.message));
    } else {
        complain(&format!("{}\n{}\n", thrown.message, thrown.trace()));
    }
    1
}

/// Prints an exception as Java does when it ends the main thread. Returns the exit code.
pub(super) fn thrown_in_main(thrown: &Exception) -> i32 {
    complain(&format!("Exception in thread \"main\" {}", thrown.trace()));
    1
}

/// Prints the reason why a tool with an argparse4j command line did not start. Returns the exit code, `asked_for_help`
/// for `--help`.
pub(super) fn unparsed(stop: argparse::Stop, asked_for_help: i32) -> i32 {
    if stop.report(1) == 0 { asked_for_help } else { 1 }
}

/// A table as Kafka's tools print it: padded columns, each followed by a tab.
pub(super) fn table(headers: &[&str], rows: &[Vec<String>]) -> String {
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
    text.extend(rows.iter().map(|row| line(&mut row.iter().map(String::as_str))));
    text
}

/// Prints the result of `--json`.
pub(super) fn say_json(items: impl IntoIterator<Item = serde_json::Value>) {
    say(&format!("{}\n", serde_json::Value::from_iter(items)));
}

/// The elements that occur more than once.
pub(super) fn duplicates<T: Ord + Clone>(all: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    all.into_iter().filter(|one| !seen.insert(one.clone())).collect()
}

/// Joins elements with commas and without spaces.
pub(super) fn joined(parts: impl IntoIterator<Item = impl ToString>) -> String {
    parts.into_iter().map(|part| part.to_string()).collect::<Vec<_>>().join(",")
}

/// The properties given by options that name files, and by options that hold pairs.
pub(super) fn properties_given(
    given: &Given,
    files: &[&str],
    options: &[&str],
) -> Result<Properties, Exception> {
    let mut properties = Vec::new();
    for file in files {
        if let Some(path) = given.value(file)? {
            properties.extend(properties_of(path)?);
        }
    }
    for option in options {
        properties.extend(properties_in(&given.values(option)));
    }
    Ok(properties)
}

/// Prints the error of a tool, if there is one, and returns the exit code.
pub(super) fn outcome(outcome: Result<(), Stop>, usage: &Usage) -> i32 {
    match outcome {
        Ok(()) => 0,
        Err(stop) => stopped(stop, usage, |thrown| failed(&thrown)),
    }
}

/// Prints a line of the tools' log on standard error.
pub(super) fn log_error(message: &str, logger: &str) {
    let now = time::iso(Clock::System.now());
    complain(&format!("[{now}] ERROR {message} ({logger})\n"));
}

/// Prints a warning as the tools' log does, on stderr.
pub(super) fn log_warning(message: &str, logger: &str) {
    let now = time::iso(Clock::System.now());
    complain(&format!("[{now}] WARN {message} ({logger})\n"));
}

/// The properties of a file, as `--command-config` names it.
pub fn properties_of(path: &str) -> Result<Properties, Exception> {
    parse_properties(&user_file::read(path)?).map_err(Exception::illegal_argument)
}

/// The properties that options such as `--command-property` give: `name=value`, or a name alone.
pub(super) fn properties_in(values: &[&str]) -> Properties {
    let split = |text: &&str| match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), value.to_owned()),
        None => ((*text).to_owned(), String::new()),
    };
    values.iter().map(split).collect()
}

/// The error of Kafka's admin client for a call that timed out.
pub(super) fn call_timed_out(call: &str, deadline: Duration, tries: u32) -> Exception {
    let now = Clock::System.now();
    let deadline_ms = now.saturating_sub(i64::try_from(deadline.as_millis()).unwrap_or(0));
    Exception::new(
        &exception_class(ErrorCode::RequestTimedOut),
        format!(
            "Call(callName={call}, deadlineMs={deadline_ms}, tries={tries}, nextAllowedTryMs={}) timed out at {now} \
             after {tries} attempt(s)",
            now + 100
        ),
    )
}

/// The cluster of an admin tool, given by the options `server` and `--command-config`.
pub(super) fn admin_cluster(given: &Given, server: &str) -> Result<Cluster, Exception> {
    cluster_with(given, server, "command-config")
}

/// As [`admin_cluster`], with another option for the file of properties.
pub(super) fn cluster_with(given: &Given, server: &str, file: &str) -> Result<Cluster, Exception> {
    let bootstrap = given.value(server)?.unwrap_or_default();
    admin(bootstrap, server == CONTROLLERS, given.value(file)?)
}

/// The cluster of an admin tool that accepts brokers or controllers, and a file of properties.
pub(super) fn cluster_of(parsed: &Parsed, file: Option<&str>) -> Result<Cluster, Exception> {
    match parsed.value("bootstrap-server") {
        Some(brokers) => admin(brokers, false, file),
        None => admin(parsed.value(CONTROLLERS).unwrap_or_default(), true, file),
    }
}

fn admin(bootstrap: &str, of_controllers: bool, file: Option<&str>) -> Result<Cluster, Exception> {
    let properties = file.map(properties_of).transpose()?.unwrap_or_default();
    let cluster = cluster(bootstrap, &properties, "adminclient-1")?;
    Ok(if of_controllers { cluster.of_controllers() } else { cluster })
}

/// The cluster behind `bootstrap`, for an admin client with these properties.
pub(super) fn cluster(
    bootstrap: &str,
    properties: &Properties,
    client_id: &str,
) -> Result<Cluster, Exception> {
    let mut properties = properties.clone();
    properties.push(("bootstrap.servers".to_owned(), bootstrap.to_owned()));
    ClientConfig::new(Client::Admin, &properties)?.admin_cluster(client_id)
}

/// The class of Java's exception for an error code.
pub(super) fn exception_class(code: ErrorCode) -> String {
    let name = match code {
        ErrorCode::UnknownServerError => "UnknownServer",
        ErrorCode::CorruptMessage => "CorruptRecord",
        ErrorCode::RequestTimedOut => "Timeout",
        ErrorCode::MessageTooLarge => "RecordTooLarge",
        ErrorCode::StaleControllerEpoch => "ControllerMoved",
        ErrorCode::NetworkException => "Network",
        ErrorCode::InvalidTopicException => "InvalidTopic",
        ErrorCode::RecordListTooLarge => "RecordBatchTooLarge",
        ErrorCode::TopicAuthorizationFailed => "TopicAuthorization",
        ErrorCode::GroupAuthorizationFailed => "GroupAuthorization",
        ErrorCode::ClusterAuthorizationFailed => "ClusterAuthorization",
        ErrorCode::TopicAlreadyExists => "TopicExists",
        ErrorCode::InvalidConfig => "InvalidConfiguration",
        ErrorCode::OutOfOrderSequenceNumber => "OutOfOrderSequence",
        ErrorCode::DuplicateSequenceNumber => "DuplicateSequence",
        ErrorCode::InvalidProducerIdMapping => "InvalidPidMapping",
        ErrorCode::InvalidTransactionTimeout => "InvalidTxnTimeout",
        ErrorCode::TransactionalIdAuthorizationFailed => "TransactionalIdAuthorization",
        ErrorCode::KafkaStorageError => "KafkaStorage",
        ErrorCode::SaslAuthenticationFailed => "SaslAuthentication",
        ErrorCode::DelegationTokenAuthDisabled => "DelegationTokenDisabled",
        ErrorCode::DelegationTokenRequestNotAllowed => "UnsupportedByAuthentication",
        ErrorCode::DelegationTokenAuthorizationFailed => "DelegationTokenAuthorization",
        ErrorCode::NonEmptyGroup => "GroupNotEmpty",
        ErrorCode::InvalidRecord => return "org.apache.kafka.common.InvalidRecordException".into(),
        ErrorCode::PrincipalDeserializationFailure => "PrincipalDeserialization",
        ErrorCode::FetchSessionTopicIdError => "FetchSessionTopicId",
        ErrorCode::InvalidRegularExpression => {
            return "org.apache.kafka.common.errors.InvalidRegularExpression".into();
        }
        ErrorCode::OffsetMetadataTooLarge => {
            return "org.apache.kafka.common.errors.OffsetMetadataTooLarge".into();
        }
        other => return format!("org.apache.kafka.common.errors.{other:?}Exception"),
    };
    format!("org.apache.kafka.common.errors.{name}Exception")
}

/// The exception of a call whose result Kafka's tool waits for: an error in the response is wrapped.
pub(super) fn refused(error: ClientError) -> Exception {
    match error {
        ClientError::Api(_) => Exception::from(error).in_execution(),
        _ => error.into(),
    }
}

impl From<ClientError> for Exception {
    fn from(error: ClientError) -> Self {
        let class = match &error {
            ClientError::Api(error) => exception_class(error.code),
            ClientError::Timeout(_) => exception_class(ErrorCode::RequestTimedOut),
            ClientError::Disconnected(_) => {
                "org.apache.kafka.common.errors.DisconnectException".to_owned()
            }
            ClientError::Unsupported(_) => exception_class(ErrorCode::UnsupportedVersion),
            ClientError::Login(_) => exception_class(ErrorCode::SaslAuthenticationFailed),
            ClientError::Tls(_) => {
                "org.apache.kafka.common.errors.SslAuthenticationException".to_owned()
            }
            ClientError::Protocol(_) => {
                "org.apache.kafka.common.protocol.types.SchemaException".to_owned()
            }
        };
        Self::new(&class, error.to_string())
    }
}

/// The topics that an include list names: a Java regular expression that must match the whole name. Commas stand for
/// alternatives; spaces, and quotes around the list, are dropped.
pub(super) struct IncludeList {
    text: String,
    pattern: Pattern,
}

impl IncludeList {
    /// The regular expression that a list stands for.
    pub(super) fn expression(text: &str) -> String {
        let text = text.trim().replace(',', "|").replace(' ', "");
        text.trim_start_matches(['"', '\'']).trim_end_matches(['"', '\'']).to_owned()
    }

    /// Parses an include list. The error is Java's exception.
    pub(super) fn new(text: &str) -> Result<Self, Exception> {
        let text = Self::expression(text);
        match Pattern::new(&text) {
            Some(pattern) => Ok(Self { text, pattern }),
            None => Err(runtime_exception(format!("{text} is an invalid regex."))),
        }
    }

    /// Whether the list names `topic`. An error where the expression takes too long to tell.
    pub(super) fn includes(&self, topic: &str) -> Result<bool, Exception> {
        let slow = || format!("{} takes too long to match the topic {topic}.", self.text);
        self.pattern.matches(topic).ok_or_else(|| runtime_exception(slow()))
    }
}

fn runtime_exception(message: String) -> Exception {
    Exception::new("java.lang.RuntimeException", message)
}

#[cfg(test)]
mod tests {
    use super::*;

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
