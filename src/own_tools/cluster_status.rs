//! `vltava cluster status`: whether a cluster is healthy, for people and for scripts.

use std::io::IsTerminal as _;
use std::time::Duration;

use vltava_client::{ClientError, Cluster};
use vltava_operations::health::{ClusterState, Level, examine};
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::cluster::CLUSTER_STATUS as TOOL;
use vltava_tools::{complain, say, tool};

/// The exit code when the cluster could not be seen whole, and for a command line that is not understood.
const UNKNOWN: i32 = 3;
/// The pause between two reports with `--watch`.
const WATCH_PAUSE: Duration = Duration::from_secs(2);
/// The time that brokers have to answer.
const BROKER_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that the brokers have to describe their mirrors.
const MIRRORS_TIMEOUT: Duration = Duration::from_secs(3);

/// Prints the state of a cluster, and returns the exit code.
pub fn run(args: &[String]) -> i32 {
    match TOOL.parse(args) {
        Ok(parsed) => tool::run(watch(&parsed)),
        Err(stop) => stop.report(UNKNOWN),
    }
}

/// Prints the report once, or with `--watch` again and again.
async fn watch(parsed: &Parsed) -> i32 {
    let mut cluster = match tool::cluster_of(parsed, parsed.value("command-config")) {
        Ok(cluster) => cluster.within(BROKER_TIMEOUT),
        Err(thrown) => {
            complain(&format!("vltava cluster status: {}\n", thrown.message));
            return UNKNOWN;
        }
    };
    let clears = parsed.has("watch") && !parsed.has("json") && std::io::stdout().is_terminal();
    loop {
        let code = report(&mut cluster, parsed.has("json"), clears).await;
        if !parsed.has("watch") {
            return code;
        }
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

/// Examines the cluster, prints the report as text or JSON, and returns the exit code for its
/// verdict. `clears` says whether to clear the screen first.
async fn report(cluster: &mut Cluster, json: bool, clears: bool) -> i32 {
    // The examination makes several requests in a row, each with its own time limit. So the limit
    // for the whole is a multiple of that for one broker.
    let examined =
        tokio::time::timeout(BROKER_TIMEOUT * 6, examine(cluster)).await.unwrap_or_else(|_| {
            Err(ClientError::Timeout("the brokers do not answer in time".to_owned()))
        });
    let seen = match examined {
        Ok(seen) => seen,
        Err(error) => {
            complain(&format!("vltava cluster status: {error}\n"));
            return UNKNOWN;
        }
    };

    // Move the cursor home, and clear to the end of the screen.
    vltava_tools::output::control(std::io::stdout(), if clears { "\x1b[H\x1b[J" } else { "" });
    let mut value = seen.json();
    let mut text = seen.text();

    // Mirrors are topics that are copied from another cluster. Their problems are appended to the
    // report, but do not affect the exit code, because the cause is often the other cluster.
    let mirrors = mirror_problems(cluster, &seen).await;
    text.extend(mirrors.iter().map(|line| format!("mirror        {line}\n")));
    if !mirrors.is_empty() {
        value["mirrors"] = mirrors.into();
    }
    say(&if json { format!("{value}\n") } else { text });

    match seen.verdict() {
        Level::Healthy => 0,
        Level::Degraded => 1,
        Level::Failing => 2,
        Level::Unknown => UNKNOWN,
    }
}

/// The mirrored topics that have failed or lag. They do not affect the exit code: the cause is often the other cluster.
async fn mirror_problems(cluster: &mut Cluster, seen: &ClusterState) -> Vec<String> {
    // Without an active controller, or the permission to ask for it, these requests would only wait or fail.
    if seen.quorum.is_none() {
        return Vec::new();
    }
    let asked = tokio::time::timeout(MIRRORS_TIMEOUT, super::mirrors::problems(cluster));
    asked.await.unwrap_or_default()
}
