//! `kafka-consumer-groups`: lists, describes, resets and deletes groups, with Kafka's options, messages and exit codes.

pub(crate) mod delete;
mod describe;
pub(crate) mod groups;
pub(crate) mod list;
pub(crate) mod options;
pub(crate) mod plan_file;
pub(crate) mod reset;
pub(crate) mod scope;

use std::time::Duration;

use crate::options::{Exception, Given, Usage};
use crate::tool;
use crate::{complain, say};
use options::Action;
use vltava_client::Cluster;
use vltava_protocol::re2;

const USAGE: Usage = Usage::new(include_str!("../../usage/consumer-groups.txt"));
/// The time limit for retries, unless `--timeout` sets another.
const TIMEOUT_MS: i64 = 30_000;

/// Runs the tool and returns the exit code. As in Kafka, only an invalid command line is a failure.
pub(crate) fn run(args: &[String]) -> i32 {
    let (action, given) = match options::parse(&USAGE, args) {
        Ok(parsed) => parsed,
        Err(stop) => {
            return tool::stopped(stop, &USAGE, |thrown| tool::thrown_in_main(&thrown));
        }
    };
    if action == Action::ValidateRegex {
        return validate(&given);
    }
    let work = async {
        let mut cluster = cluster(&given)?;
        act(&mut cluster, action, &given).await
    };
    match tool::run(work) {
        Ok(()) => 0,
        Err(Failure::Usage(message)) => {
            complain(&format!("{message}\n{}", USAGE.table()));
            1
        }
        Err(Failure::Thrown(thrown)) => {
            print_error(&format!(
                "Executing consumer group command failed due to {}",
                thrown.message
            ));
            complain(&thrown.trace());
            0
        }
    }
}

/// The cluster that the command line of a tool for groups names, with its time limit for retries.
pub(crate) fn cluster(given: &Given) -> Result<Cluster, Exception> {
    let is_file = |thrown: &Exception| {
        ["java.io.", "java.nio."].iter().any(|package| thrown.class.starts_with(package))
    };
    let cluster = tool::admin_cluster(given, "bootstrap-server");
    let cluster = cluster.map_err(|thrown| match is_file(&thrown) {
        true => thrown.in_runtime(),
        false => thrown,
    })?;
    let timeout_ms = given.number::<i64>("timeout")?.unwrap_or(TIMEOUT_MS);
    Ok(cluster.within(Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))))
}

/// The reason why an action failed.
pub(crate) enum Failure {
    Thrown(Exception),
    Usage(String),
}

impl<E: Into<Exception>> From<E> for Failure {
    fn from(thrown: E) -> Self {
        Self::Thrown(thrown.into())
    }
}

async fn act(cluster: &mut Cluster, action: Action, given: &Given) -> Result<(), Failure> {
    match action {
        Action::List => list::list(cluster, given).await,
        Action::Describe => describe::describe(cluster, given).await,
        Action::Delete => delete::delete(cluster, given).await,
        Action::ResetOffsets => reset::reset(cluster, given).await,
        Action::DeleteOffsets => delete::delete_offsets(cluster, given).await,
        Action::ValidateRegex => Ok(()),
    }
}

fn validate(given: &Given) -> i32 {
    let pattern = given.values("validate-regex").concat();
    say(&match re2::compile(&pattern) {
        Ok(_) => format!("The regular expression `{pattern}` is valid.\n"),
        Err(why) => format!("The regular expression `{pattern}` is invalid: {why}.\n"),
    });
    0
}

/// Prints an error as the tools for groups do, on standard output.
pub(crate) fn print_error(message: &str) {
    say(&format!("\nError: {message}\n"));
}

/// `text` padded to `width`, and a space.
pub(crate) fn column(text: &str, width: usize) -> String {
    format!("{text:<width$} ")
}

/// The width of a column for `texts`, at least 15.
pub(crate) fn width<'a>(texts: impl Iterator<Item = &'a str>) -> usize {
    texts.map(|text| text.chars().count()).max().unwrap_or(0).max(15)
}
