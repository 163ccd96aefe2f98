//! The shared code of Vltava's own cluster commands: their options, errors and exit codes. Results go to standard
//! output, progress and errors to standard error.

use std::collections::BTreeSet;
use std::time::Duration;

use vltava_client::{ClientError, Cluster};
pub(crate) use vltava_protocol::text::counted;
use vltava_protocol::text::{OnOneLine, did_you_mean};
use vltava_protocol::types::{NodeId, list_entries};
use vltava_tools::argparse::Parsed;
use vltava_tools::help::Program;
use vltava_tools::options::Exception;
use vltava_tools::{complain, tool};

/// The exit code of a command that has not reached its goal.
pub(crate) const FAILED: i32 = 1;
/// The exit code for a command line that is not understood.
const MISREAD: i32 = 2;
/// The exit code if no broker answers.
pub(crate) const UNANSWERED: i32 = 3;
/// How long requests are retried.
const TIME_LIMIT: Duration = Duration::from_secs(30);

/// The reason why a command ends early, and its exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: i32,
    pub(crate) why: String,
}

impl Failure {
    /// A failure of the command's work.
    pub(crate) fn new(why: impl Into<String>) -> Self {
        Self { code: FAILED, why: why.into() }
    }

    /// The failure for a topic that does not exist. It suggests a similar one among `known`.
    pub(crate) fn no_topic<'a>(topic: &str, known: impl IntoIterator<Item = &'a str>) -> Self {
        Self::new(format!("there is no topic {}.{}", OnOneLine(topic), did_you_mean(topic, known)))
    }

    /// As [`Self::no_topic`], with a suggestion from the topics of `cluster`.
    pub(crate) async fn unknown_topic(cluster: &mut Cluster, topic: &str) -> Self {
        let known = cluster.metadata(None, false).await.map(|all| all.topics).unwrap_or_default();
        Self::no_topic(topic, known.iter().filter_map(|known| known.name.as_deref()))
    }

    /// A failure for an invalid command line.
    pub(crate) fn misread(why: impl Into<String>) -> Self {
        Self { code: MISREAD, why: why.into() }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let is_answer = matches!(error, ClientError::Api(_) | ClientError::Unsupported(_));
        Self { code: if is_answer { FAILED } else { UNANSWERED }, why: error.to_string() }
    }
}

impl From<Exception> for Failure {
    /// Drops the Java class, which belongs only in the output of Kafka's tools.
    fn from(thrown: Exception) -> Self {
        Self::new(thrown.message)
    }
}

/// Runs a command: `work` gets its options and the cluster, and returns the exit code.
pub(crate) fn run(
    program: &Program,
    args: &[String],
    work: impl AsyncFnOnce(&Parsed, &mut Cluster) -> Result<i32, Failure>,
) -> i32 {
    execute(program, args, async |parsed| work(parsed, &mut cluster_of(parsed)?).await)
}

/// The cluster that the options name.
pub(crate) fn cluster_of(parsed: &Parsed) -> Result<Cluster, Failure> {
    let cluster = tool::cluster_of(parsed, parsed.value("command-config"))
        .map_err(|thrown| Failure { code: MISREAD, ..thrown.into() })?;
    Ok(cluster.within(TIME_LIMIT))
}

/// As `run`, for a command that finds its cluster itself, or needs none.
pub(crate) fn execute(
    program: &Program,
    args: &[String],
    work: impl AsyncFnOnce(&Parsed) -> Result<i32, Failure>,
) -> i32 {
    let parsed = match program.parse(args) {
        Ok(parsed) => parsed,
        Err(stop) => return stop.report(MISREAD),
    };
    tool::run(work(&parsed)).unwrap_or_else(|failure| {
        complain(&format!("{}: {}\n", program.name, failure.why));
        failure.code
    })
}

/// Parses the node ids of an option such as `--nodes 1,2`. The set is empty without the option.
pub(crate) fn ids(parsed: &Parsed, option: &str) -> Result<BTreeSet<NodeId>, Failure> {
    let lists = parsed.values(option).iter().flat_map(|list| list_entries(list));
    lists.map(id).collect()
}

/// Parses a node id.
pub(crate) fn id(text: &str) -> Result<NodeId, Failure> {
    let id = text.parse().ok().filter(|id| *id >= 0);
    id.ok_or_else(|| Failure::misread(format!("'{text}' is not the id of a node")))
}

/// A whole number above 0, such as a rate in bytes per second.
pub(crate) fn number(parsed: &Parsed, option: &str) -> Result<Option<i64>, Failure> {
    let Some(text) = parsed.value(option) else { return Ok(None) };
    let number = text.parse().ok().filter(|number| *number > 0);
    number.map(Some).ok_or_else(|| {
        Failure::misread(format!("--{option} needs a whole number above 0, not '{text}'"))
    })
}

/// Joins elements with commas.
pub(crate) fn list<T: ToString>(parts: impl IntoIterator<Item = T>) -> String {
    parts.into_iter().map(|part| part.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_no_java_class_names() {
        let thrown = Exception::new("org.apache.kafka.common.errors.TimeoutException", "Too late.");
        assert_eq!(Failure::from(thrown).why, "Too late.");
        assert_eq!(Failure::from(Exception::new("x.Y", "t-0: it is gone")).why, "t-0: it is gone");
    }

    #[test]
    fn ids_are_whole_numbers() {
        assert_eq!(id("7").ok(), Some(7));
        for wrong in ["", "-1", "one", "1.0", "99999999999"] {
            assert_eq!(id(wrong).expect_err("no id").code, MISREAD, "{wrong}");
        }
    }
}
