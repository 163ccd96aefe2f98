//! `kafka-consumer-groups`: lists, describes, resets and deletes groups, with Kafka's options, output and exit codes.

pub(crate) mod delete;
mod describe;
pub(crate) mod groups;
pub(crate) mod list;
pub(crate) mod options;
pub(crate) mod plan_file;
pub(crate) mod reset;
pub(crate) mod scope;

use std::time::Duration;

use vltava_client::Cluster;
use vltava_protocol::re2;
use vltava_protocol::text::OnOneLine;
use vltava_tools::help::commands::groups::CONSUMER_GROUPS;
use vltava_tools::options::{Exception, Given, Stop, Usage};
use vltava_tools::{say, tool};

const USAGE: Usage = Usage::new(&CONSUMER_GROUPS);
/// The time limit for retries, unless `--timeout` sets another.
const TIMEOUT_MS: i64 = 30_000;

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let (action, given) = match options::parse(&USAGE, args) {
        Ok(parsed) => parsed,
        Err(stop) => return tool::stopped(stop, &USAGE),
    };
    if action == "validate-regex" {
        return validate(&given);
    }

    let done = execute(&given, async |cluster| match action {
        "list" => list::list(cluster, &given).await,
        "describe" => describe::describe(cluster, &given).await,
        "delete" => delete::delete(cluster, &given).await,
        "reset-offsets" => reset::reset(cluster, &given).await,
        _ => delete::delete_offsets(cluster, &given).await,
    });
    match done {
        Ok(()) => 0,
        // `Failure::report` imitates Kafka's tool, whose errors would be mixed into the JSON. So
        // with `--json`, an exception is reported as in any other tool.
        Err(Failure::Thrown(thrown) | Failure::Fatal(thrown)) if given.has("json") => {
            thrown.report()
        }
        Err(failure) => failure.report("consumer", &USAGE),
    }
}

/// Connects a tool for groups to the cluster that its command line names, and runs `work`.
/// `--timeout` limits the retries.
pub(crate) fn execute<T>(
    given: &Given,
    work: impl AsyncFnOnce(&mut Cluster) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let cluster = tool::admin_cluster(given, "bootstrap-server")?;
    let timeout_ms = given.number::<i64>("timeout")?.unwrap_or(TIMEOUT_MS);
    let mut cluster = cluster.within(Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)));
    tool::run(work(&mut cluster))
}

/// The reason why an action failed.
pub(crate) enum Failure {
    /// An error after which Kafka's tools for consumer and share groups exit with 0.
    Thrown(Exception),
    /// An error after which these tools exit with 1.
    Fatal(Exception),
    Usage(String),
}

impl Failure {
    /// Prints the failure of the tool for one `kind` of groups. Returns the exit code.
    pub(crate) fn report(self, kind: &str, usage: &Usage) -> i32 {
        let thrown = match self {
            Self::Usage(message) => return tool::outcome(Err(Stop::Usage(message)), usage),
            Self::Fatal(thrown) if vltava_tools::convention::is_kafkas() => return thrown.report(),
            Self::Thrown(thrown) | Self::Fatal(thrown) => thrown,
        };
        let line = format!("Executing {kind} group command failed due to {thrown}");
        vltava_tools::output::say_to_scripts(&format!("\nError: {line}\n"));
        thrown.report_soft()
    }
}

impl<E: Into<Exception>> From<E> for Failure {
    fn from(thrown: E) -> Self {
        Self::Thrown(thrown.into())
    }
}

/// Prints whether the expression of `--validate-regex` is valid. Returns the exit code.
fn validate(given: &Given) -> i32 {
    let pattern = given.values("validate-regex").concat();
    let compiled = re2::compile(&pattern);
    say(&match &compiled {
        Ok(_) => format!("The regular expression `{pattern}` is valid.\n"),
        Err(why) => format!("The regular expression `{pattern}` is invalid: {why}.\n"),
    });
    if compiled.is_ok() { 0 } else { vltava_tools::output::note_soft_failure() }
}

/// Prints an error as the tools for groups do, on standard output. The tool goes on.
pub(crate) fn print_error(message: &str) {
    vltava_tools::output::note_soft_failure();
    say(&format!("\nError: {}\n", OnOneLine(message)));
}
