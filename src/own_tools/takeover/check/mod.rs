//! `vltava takeover check`: says before a node is stopped what will not work in its place, what will be different, and
//! how long it takes.
//!
//! In a takeover Vltava replaces Kafka on a node, with the same files, or with `--back` the reverse.
//!
//! `look` collects facts from files, the node's process and the cluster. `judge` turns them into findings, and is pure.
//! `settings` does both for the configuration, because each invalid setting must be removed before the next one shows.
//! `report` prints. Read [`check`] first: it has all steps in their order.
//!
//! # What must stay true
//!
//! - Nothing is changed: files are opened for reading, no lock is taken, and the cluster is only asked to describe.
//! - The server's own parsers and loaders decide which settings are valid; the check duplicates none of their rules.
//! - One obstacle does not hide another. A part that cannot be examined is reported as not checked.
//! - No finding has the value of a password.

mod command_line;
mod judge;
mod look;
pub(crate) mod report;
mod settings;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::command::{self, FAILED, Failure, UNANSWERED};
use judge::time::Estimate;
use look::cluster::{Facts, TOPIC_SETTINGS};
use look::disks::Dir;
pub(crate) use look::disks::segments;
pub(crate) use look::metadata::read as stored_metadata;
pub use look::metadata::stored_image;
use look::process::Process;
use look::user::User;
use report::{Findings, Level, Report};
use settings::Settings;
use vltava_client::Cluster;
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_metadata::features::MetadataVersion;
use vltava_tools::argparse::Parsed;
use vltava_tools::help::commands::nodes::TAKEOVER_CHECK as TOOL;
use vltava_tools::{releases, say, tool};

/// How long requests are retried.
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// The bytes of records that are read without `--all-records`.
const SAMPLE_BYTES: u64 = 256_000_000;
/// The least time between the two measurements of how fast the logs grow.
const GROWTH_TIME: Duration = Duration::from_secs(1);

/// The direction of the takeover: from Kafka to Vltava, or back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Way {
    /// Vltava takes the place of Kafka.
    In,
    /// Kafka takes the place of Vltava: a release that knows this metadata version, if it is named.
    Back(Option<MetadataVersion>),
}

impl Way {
    /// The name of the program that will run on the node afterwards.
    const fn successor(self) -> &'static str {
        match self {
            Self::In => "Vltava",
            Self::Back(_) => "Kafka",
        }
    }
}

/// Runs the command with the arguments after `check`, and returns the exit code.
pub(super) fn run(args: &[String]) -> i32 {
    command::execute(&TOOL, args, check)
}

/// Returns a line for each obstacle to a takeover that the running cluster alone shows. `back` means
/// that Kafka is to replace Vltava. The state of the replicas is left to the caller, which can wait
/// for them.
pub(super) async fn obstacles_of_cluster(
    cluster: &mut Cluster,
    back: bool,
) -> Result<Vec<String>, Failure> {
    let mut facts = Facts::default();
    let mut findings = Findings::default();
    look::cluster::ask(cluster, &mut facts).await?;
    if back {
        // Ignore offline directories: a failed disk may be the reason to go back to Kafka.
        facts.offline_dirs.clear();
        look::cluster::ask_own_features(cluster, &mut facts).await;
    }
    let way = if back { Way::Back(None) } else { Way::In };
    judge::cluster::judge(&facts, way, &Settings::new(), &mut findings);

    // Without the settings of topics, tiered and encrypted topics would go unnoticed.
    let unseen = facts
        .unknown
        .iter()
        .filter(|(part, _)| part == TOPIC_SETTINGS)
        .map(|(part, why)| format!("{part} are unknown: {why}"));
    Ok(findings
        .with_level(Level::Obstacle)
        .map(|finding| format!("{}: {}. Next: {}", finding.place, finding.cause, finding.next))
        .chain(unseen)
        .collect())
}

/// Examines the node's settings, directories, machine and process, and then the cluster, and prints
/// the report.
async fn check(parsed: &Parsed) -> Result<i32, Failure> {
    let file = parse_file(parsed)?;
    let way = parse_way(parsed)?;
    let named = named_cluster(parsed)?;

    // The settings and the running process. Without a valid configuration, the steps below that need
    // one are skipped.
    let mut findings = Findings::default();
    let written = settings::Written::read(&file, parsed.values("override"))?;
    let process = look::process::find(parse_pid(parsed)?, &file, &written.log_dirs())?;
    let user = look::user::find(parsed.value("user"), process.as_ref())?;
    let mut loaded = settings::load(&written, process.as_ref(), way, &mut findings);

    // The directories and the machine.
    let mut node = Node::default();
    if let Some(config) = &loaded.config {
        node = Node::read(config, way, parsed.has("all-records"), &mut findings);
    }
    // The metadata log that was just read has dynamic settings, which complete the configuration.
    settings::add_dynamic(&mut loaded, node.image.as_ref(), way, &mut findings);
    if let Some(config) = &loaded.config {
        let machine = look::host::look(config, &loaded.files, &node.dirs, process.as_ref(), &user);
        judge::host::judge(config, &machine, process.as_ref(), &user, way, &mut findings);
    }
    // A running node holds a lock on its directories.
    let is_locked = node.dirs.iter().any(|dir| dir.is_locked);
    judge::process::judge(process.as_ref(), is_locked, &loaded, way, &mut findings);

    // The cluster.
    let mut has_answered = true;
    if parsed.has("offline") {
        findings.unchecked("cluster", "the cluster", "it was not contacted", "leave out --offline");
    } else {
        let config = loaded.config.as_ref();
        let image = node.image.as_ref();
        has_answered = look::cluster::visit(named, config, image, way, &mut node.facts).await;
        // While the node runs, measure how fast its logs grow, which it must catch up with later.
        if is_locked && let Some(estimate) = &mut node.estimate {
            estimate.write_rate = look::disks::growth(&node.dirs, GROWTH_TIME).await;
        }
    }
    judge::cluster::judge(&node.facts, way, &loaded.settings, &mut findings);
    if let Some(config) = &loaded.config {
        judge::cluster::judge_node(&node.facts, config, &node.dirs, way, &mut findings);
    }

    let subject = subject(loaded.config.as_ref(), process.as_ref(), &user, way);
    let report = Report { subject, findings, estimate: node.estimate };
    say(&if parsed.has("json") { format!("{}\n", report.json()) } else { report.text() });
    Ok(exit_code(&report.findings, has_answered))
}

/// The check's exit code. `takeover --check` sees nothing else, so it is not 0 if the node's files went unexamined.
fn exit_code(findings: &Findings, has_answered: bool) -> i32 {
    const FILE_KINDS: [&str; 4] = ["setting", "directory", "metadata-log", "records"];
    let is_blind =
        findings.with_level(Level::Unchecked).any(|finding| FILE_KINDS.contains(&finding.kind));
    match findings.with_level(Level::Obstacle).next() {
        Some(_) => FAILED,
        None if is_blind || !has_answered => UNANSWERED,
        None => 0,
    }
}

/// The contents of a node's directories.
#[derive(Default)]
struct Node {
    dirs: Vec<Dir>,
    image: Option<Image>,
    /// The cluster's facts from the node's metadata log, later completed by asking the running cluster.
    facts: Facts,
    estimate: Option<Estimate>,
}

impl Node {
    fn read(config: &Config, way: Way, all_records: bool, findings: &mut Findings) -> Self {
        let dirs = look::disks::look(config);
        let stored = look::metadata::read(&config.metadata_log_dir());
        let budget = if all_records { u64::MAX } else { SAMPLE_BYTES };
        let records = look::records::read(&dirs, budget);
        judge::disks::judge(config, &dirs, &stored, way, findings);
        judge::disks::judge_records(&records, way, findings);
        let stored = stored.ok();
        let metadata_time = stored.as_ref().map(|stored| stored.took).unwrap_or_default();
        Self {
            estimate: Some(Estimate::new(config, &dirs, &records, metadata_time, way)),
            facts: stored.as_ref().map(Facts::from_log).unwrap_or_default(),
            image: stored.map(|stored| stored.image),
            dirs,
        }
    }
}

/// The first line of the report.
fn subject(config: Option<&Config>, process: Option<&Process>, user: &User, way: Way) -> String {
    let node = config.map_or("the node".to_owned(), |config| {
        let roles = config.get("process.roles").unwrap_or_default();
        format!("node {} ({roles})", config.node_id())
    });
    let current = process.map_or(String::new(), |process| {
        let program = if process.line.is_vltava { "Vltava" } else { "Kafka" };
        format!(", now {program} in process {}", process.pid)
    });
    format!("{node}{current}: to be run by {} as user {}", way.successor(), user.name)
}

fn parse_file(parsed: &Parsed) -> Result<PathBuf, Failure> {
    match parsed.arguments.as_slice() {
        [file] => Ok(Path::new(file).to_owned()),
        _ => Err(Failure::misread("name one server.properties")),
    }
}

fn parse_way(parsed: &Parsed) -> Result<Way, Failure> {
    match (parsed.has("back"), parsed.value("kafka")) {
        (false, None) => Ok(Way::In),
        (false, Some(_)) => Err(Failure::misread("--kafka is for --back")),
        (true, None) => Ok(Way::Back(None)),
        (true, Some(text)) => match releases::release(text, MetadataVersion::LATEST) {
            Ok(version) => Ok(Way::Back(Some(version))),
            Err(_) => {
                Err(Failure::misread(format!("--kafka needs a release such as 4.1, not '{text}'")))
            }
        },
    }
}

fn parse_pid(parsed: &Parsed) -> Result<Option<u32>, Failure> {
    let pid = command::number(parsed, "pid")?;
    Ok(pid.map(|pid| u32::try_from(pid).unwrap_or(u32::MAX)))
}

/// The cluster of `--bootstrap-server`.
fn named_cluster(parsed: &Parsed) -> Result<Option<Cluster>, Failure> {
    if !parsed.has("bootstrap-server") {
        return if parsed.has("command-config") {
            Err(Failure::misread("--command-config is for --bootstrap-server"))
        } else {
            Ok(None)
        };
    }
    let cluster = tool::cluster_of(parsed, parsed.value("command-config"))
        .map_err(|thrown| Failure::misread(Failure::from(thrown).why))?;
    Ok(Some(cluster.within(TIME_LIMIT)))
}
