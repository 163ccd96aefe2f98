//! The command line: the server's own commands and Kafka's tools.
//!
//! `vltava COMMAND …`, or a link to the binary named `kafka-COMMAND.sh` or `kafka-COMMAND`. Exit codes: 0 done,
//! 1 failed, 2 not understood (Kafka's tools: 1 for both).
//!
//! # Files
//!
//! * `server.rs` and `dev.rs` run a node; `dev_test/`: `dev --test`.
//! * `server_start.rs` and `classes.rs`: what scripts expect of `kafka-server-start` and `kafka-run-class`.
//! * `config/`: `config check`. `bug_report/`: the archive of `bug-report`.
//! * `strimzi/`: the start in Strimzi's pods.
//! * `log_names.rs`: the names in `RUST_LOG`.

mod bug_report;
mod classes;
mod completions;
mod config;
mod container;
mod dev;
mod dev_advertised;
mod dev_cluster;
mod dev_secure;
mod dev_test;
mod hello;
#[rustfmt::skip]
mod help;
mod log_names;
mod log_writer;
mod man;
mod plans;
#[cfg(test)]
mod reference_tests;
mod replacements;
mod server;
mod server_start;
mod sim;
mod status;
mod storage;
mod strimzi;
#[cfg(test)]
mod tests;

use vltava_protocol::text::did_you_mean;
use vltava_tools::clients::client_config;
use vltava_tools::help::Program;
use vltava_tools::{Command, argparse, complain, releases, say, tool};

const USAGE: &str = "\
usage: vltava COMMAND [OPTIONS]

the server
  server FILE [--override K=V]…    run the node that FILE (server.properties) describes
  server FILE --print-tree         print the node's supervision tree, and do not run it
  server-start FILE                run a node as kafka-server-start.sh does, with the log lines that scripts wait for
  dev [--dir DIR] [--port PORT]    run a node for development, and print how to use it; a cluster with --nodes 3
  dev --test                       run a temporary cluster for the tests of an application, with faults on request
  container                        run a node from a container's variables, as Kafka's images do
  kubernetes STEP                  run a node or a Job of the Helm chart
  config check FILE                find what will go wrong before a node starts; config docs explains all settings
  status                           say whether a node is healthy, or the cluster that a profile names
  cluster status                   show whether a cluster is healthy, and which partitions have problems
  drain NODE                       move leaderships, and perhaps replicas, away from a broker before it is stopped
  rebalance                        plan and carry out moves for brokers added, removed or loaded unevenly
  roll                             restart the nodes of a cluster one after the other, and stop at the first problem
  takeover                         replace the nodes of a running Kafka cluster one after the other, or give them back
  takeover check FILE              say what keeps this program from taking the place of a Kafka node
  cluster-mirrors …                copy topics of another cluster with the same offsets, switch over, and go back
  link check                       say what would go wrong in a fail-over to this cluster
  undo [ACT]                       bring back deleted topics, records, offsets and ACLs, or erase them for good
  dead-letters QUEUE               show what share groups have given up, and send it back to its topic
  replay                           copy the records that a search finds to another topic, each of them once
  why QUESTION                     explain the state of a group, a partition or a permission, and what to do
  events                           show what has happened in a cluster, when, and who did it
  clients                          list the clients by what they cost, or the writers and readers of a topic
  keys TOPIC                       name the keys with the most records and bytes in a topic or a partition
  topic-usage                      find the topics that nobody uses: sizes, last writes and reads, and groups
  tenants                          show the disk space and the partitions of each tenant, beside its limits
  export, plan, apply              keep topics, users, ACLs, quotas, rules, links and captures in files
  tables                           list the Iceberg tables of topics, with their lag
  captures                         write the changes of a PostgreSQL database to topics, and show their lag
  schemas …                        list, compare, check, register, export and import the schemas of a registry
  storage …                        format and inspect log directories
  master-keys …                    make, wrap and check the master keys for encryption at rest
  backup, restore                  save topics, offsets and settings to a directory or a bucket, and bring them back
  profiles …                       create, list, test and choose the files that name a cluster and a login
  bug-report                       gather versions, settings, status, events and metrics, without secrets or records
  sim                              simulate clusters with faults, and look for what goes wrong

Kafka's tools, with their options and output
  topics  configs  client-metrics  acls  delegation-tokens  features  cluster  metadata-quorum  broker-api-versions  log-dirs
  console-producer  console-consumer  consumer-groups  get-offsets  delete-records  transactions
  leader-election  reassign-partitions  replica-verification  dump-log  metadata-shell  groups
  producer-perf-test  consumer-perf-test  e2e-latency  verifiable-producer  verifiable-consumer
  client-compatibility-test  streams-application-reset
  share-groups  console-share-consumer  share-consumer-perf-test  verifiable-share-consumer  streams-groups

Console producers and consumers with a schema
  avro-console-producer  protobuf-console-producer  json-schema-console-producer
  avro-console-consumer  protobuf-console-consumer  json-schema-console-consumer

A tool finds its cluster by -b HOST:PORT, --profile NAME, VLTAVA_PROFILE, VLTAVA_BOOTSTRAP_SERVER or a running 'vltava dev'.

  completions bash|zsh|fish        print a script by which a shell completes all of these
  man DIR                          write the manual pages into DIR

  help COMMAND                     show examples and options of a command, as COMMAND --help does
  --version                        print the version
";

/// Runs the command of `arguments`, which begin with the program's own name. Returns the exit code.
pub(crate) fn run(arguments: &[String]) -> i32 {
    vltava_config::read_objects_with(strimzi::read_object);
    vltava_config::read_secrets_with(vltava_network::vault::read_secret);

    let (program, rest) = arguments
        .split_first()
        .map_or(("vltava", arguments), |(first, rest)| (first.as_str(), rest));
    let tool = tool_of_link(program);
    if let Err(why) = vltava_tools::convention::choose(tool.is_some()) {
        complain(&format!("vltava: {why}\n"));
        return 2;
    }

    match tool {
        Some(tool) => dispatch(&tool, rest),
        None => match vltava_tools::guesses::in_order(rest).split_first() {
            Some((command, rest)) => dispatch(command, rest),
            None => usage(2),
        },
    }
}

/// Keeps other users of the machine out of the files that this process creates, which have records
/// and secrets. The umask still decides for the group, with which containers share their files.
fn hide_new_files() {
    use rustix::fs::Mode;
    use rustix::process::umask;
    umask(umask(Mode::RWXO) | Mode::RWXO);
}

/// Returns the tool that a link to this binary stands for: `topics` for `/usr/bin/kafka-topics.sh`.
fn tool_of_link(program: &str) -> Option<String> {
    let name = std::path::Path::new(program).file_name()?.to_str()?;
    let name = name.strip_prefix("kafka-")?;
    Some(name.strip_suffix(".sh").unwrap_or(name).to_owned())
}

/// The commands that need the server's code, or know all other commands.
static OWN: &[Command] = &[
    ("server", server::run),
    ("server-start", server_start::run),
    ("dev", dev::run),
    ("config", config::run),
    ("container", container::run),
    ("status", status::run),
    ("bug-report", bug_report::run),
    ("storage", storage::run),
    ("sim", sim::run),
    ("completions", completions::run),
    ("man", man::run),
];

fn commands() -> impl Iterator<Item = &'static Command> {
    OWN.iter().chain(vltava_kafka_tools::TOOLS).chain(vltava_own_tools::TOOLS)
}

/// The declaration of each command, under each of its names.
fn programs() -> impl Iterator<Item = (&'static str, &'static Program)> {
    help::ALL
        .iter()
        .chain(vltava_tools::help::ALL)
        .flat_map(|program| program.names().map(move |name| (name, program)))
}

/// Returns the help for `words`, such as `topics` or `storage format`, or `None` if the first word
/// is no command. A sub-command without a help of its own gets the help of its command.
fn help_of(words: &[String]) -> Option<String> {
    let command = words.first()?;
    let (_, program) = programs().find(|(name, _)| command == name)?;
    let wanted = format!("vltava {}", words.join(" "));
    let text = program
        .helps()
        .filter(|help| help.name() == wanted)
        .map(|help| help.to_string())
        .reduce(|text, next| text + "\n" + &next);
    Some(text.unwrap_or_else(|| program.help().to_string()))
}

/// Runs `command` with its `arguments`, and returns the exit code.
fn dispatch(command: &str, arguments: &[String]) -> i32 {
    if command != "man" {
        hide_new_files();
    }
    // `cluster` is one of Kafka's tools, but `cluster status` is ours.
    if let ("cluster", [action, rest @ ..]) = (command, arguments)
        && action == "status"
    {
        return vltava_tools::exit_code(vltava_own_tools::cluster_status::run(rest));
    }
    if let Some((_, run)) = commands().find(|(name, _)| *name == command) {
        return vltava_tools::exit_code(run(arguments));
    }
    // `kafka-run-class` with the Java class of a tool runs that tool.
    if let ("run-class", [class, rest @ ..]) = (command, arguments)
        && let Some(tool) = classes::command_of(class)
    {
        return dispatch(tool, rest);
    }

    match command {
        "--version" | "version" => {
            say(&format!("{}\n", version()));
            0
        }
        "--help" | "-h" | "help" => match help_of(arguments) {
            Some(text) => {
                say(&text);
                0
            }
            None => match arguments.first().map(String::as_str) {
                None | Some("--help" | "-h" | "help" | "--version" | "version") => usage(0),
                Some(word) => unknown(word),
            },
        },
        // For some of Kafka's tools that do not exist here, say what replaces them.
        other => replacements::print(other).unwrap_or_else(|| unknown(other)),
    }
}

fn version() -> String {
    let about = concat!("Apache Kafka 4.4.0 protocol, ", env!("BUILT_AS"), " build");
    format!("vltava {} ({about}), commit {}", env!("CARGO_PKG_VERSION"), env!("BUILT_FROM"))
}

/// Says that `word` is no command, suggests a similar one, and returns the exit code.
fn unknown(word: &str) -> i32 {
    let bare = word.trim_start_matches("kafka-").trim_end_matches(".sh");
    let bare = if bare == "produce" || bare == "consume" { &format!("{bare}r") } else { bare };
    let mut names = commands().map(|(name, _)| *name);
    let meant = match names.find(|name| name.strip_prefix("console-") == Some(bare)) {
        Some(name) => format!(" Did you mean {name}?"),
        None => did_you_mean(bare, commands().map(|(name, _)| *name)),
    };
    complain(&format!(
        "vltava: there is no command '{word}'.{meant}\n'vltava help' lists all commands.\n"
    ));
    2
}

/// Prints the usage, to standard error unless `code` is 0, and returns `code`.
fn usage(code: i32) -> i32 {
    if code == 0 {
        say(USAGE)
    } else {
        complain(USAGE)
    }
    code
}
