//! `kafka-reassign-partitions`: moves replicas between brokers and log directories, with Kafka's options, output and
//! exit codes.

mod execute;
mod files;
mod generate;
mod options;
mod state;
mod verify;

use std::collections::BTreeMap;

use options::{Action, Options};
use vltava_client::Cluster;
use vltava_protocol::types::{NodeId, TopicPartition};
use vltava_tools::help::commands::replicas::REASSIGN_PARTITIONS;
use vltava_tools::options::{Exception, Stop, Usage};
use vltava_tools::reassignments::{self, Assignment, throttle};
use vltava_tools::say;
use vltava_tools::tool::{self, joined, plural};

const USAGE: Usage = Usage::new(&REASSIGN_PARTITIONS);

/// The log directory of a partition's replica on a broker.
type LogDirs = BTreeMap<(TopicPartition, NodeId), String>;

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let outcome = options::parse(&USAGE, args).and_then(|options| {
        Ok(run_action(&options).inspect_err(|thrown| {
            vltava_tools::output::say_to_scripts(&format!("Error: {thrown}\n"))
        })?)
    });
    tool::outcome(outcome, &USAGE)
}

fn run_action(options: &Options) -> Result<(), Exception> {
    let mut cluster = tool::admin_cluster(&options.given, options.server())?;
    let cluster = &mut cluster;
    tool::run(async {
        match options.action {
            Action::Generate => generate::generate(cluster, &options.given).await,
            Action::Execute => execute::execute(cluster, &options.given).await,
            Action::Cancel => execute::cancel(cluster, &options.given).await,
            Action::Verify => verify::verify(cluster, &options.given).await,
            Action::List => list(cluster).await,
        }
    })
}

/// Prints the reassignments that are in progress.
async fn list(cluster: &mut Cluster) -> Result<(), Exception> {
    let ongoing = reassignments::ongoing(cluster).await?;
    if ongoing.is_empty() {
        say("No partition reassignments found.\n");
        return Ok(());
    }
    say("Current partition reassignments:\n");
    for (partition, moving) in ongoing {
        let part = |name: &str, nodes: &[NodeId]| match nodes {
            [] => String::new(),
            nodes => format!(" {name}: {}.", joined(nodes)),
        };
        let adding = part("adding", &moving.adding);
        let removing = part("removing", &moving.removing);
        say(&format!("{partition}: replicas: {}.{adding}{removing}\n", joined(&moving.replicas)));
    }
    Ok(())
}

fn stop<T>(message: impl Into<String>) -> Result<T, Stop> {
    Err(Stop::Usage(message.into()))
}
