//! `vltava bug-report`: gathers what a maintainer needs into one archive.
//!
//! `cluster.rs` asks for what the whole cluster has, `nodes.rs` for what each node has, and `archive.rs` writes.
//!
//! # What must stay true
//!
//! - It changes nothing in the cluster, and reads no record and no log.
//! - All text passes `secrets::in_text`, and each setting `secrets::in_setting`, whatever a node has hidden itself.
//! - A part that cannot be fetched is listed in `missing.txt`, and the other parts are still gathered.

mod archive;
mod cluster;
mod nodes;

use std::fmt::Display;
use std::io;
use std::time::Duration;

use serde_json::Value;

use super::argparse::Parsed;
use super::help::BUG_REPORT;
use super::{complain, say, tool};
use archive::Archive;
use vltava_client::Cluster;
use vltava_protocol::amounts::parse_span;
use vltava_protocol::calendar;
use vltava_protocol::clock::Clock;
use vltava_protocol::text::counted;
use vltava_protocol::types::Millis;
use vltava_tools::secrets;

/// How long a request is retried.
const RETRY_MAX: Duration = Duration::from_secs(5);
/// The time for one part of the report.
const PART_MAX: Duration = Duration::from_secs(60);

/// A report that is being written.
struct Report {
    /// The archive, or the first error in writing it.
    archive: io::Result<Archive>,
    /// The number of files that were added.
    files: usize,
    /// A line for each program with its version.
    versions: String,
    /// A line for each part that is missing, with the reason.
    missing: String,
}

impl Report {
    /// Adds a text file, with its secrets hidden.
    fn text(&mut self, name: &str, text: &str) {
        self.write(name, &secrets::in_text(text));
    }

    /// Adds a JSON file, with the secrets in its strings hidden.
    fn json(&mut self, name: &str, mut value: Value) {
        hide_secrets(&mut value);
        self.write(name, &format!("{value:#}\n"));
    }

    fn write(&mut self, name: &str, text: &str) {
        self.files += 1;
        if let Ok(archive) = &mut self.archive
            && let Err(error) = archive.add(name, text)
        {
            self.archive = Err(error);
        }
    }

    /// Notes that the part `what` is missing, and why.
    fn miss(&mut self, what: &str, why: impl Display) {
        self.missing += &secrets::in_text(&format!("  {what}: {why}\n"));
    }

    /// Waits for `asking`, which gets the part `what`. If it fails or takes too long, notes the part as
    /// missing and returns `None`.
    async fn get<T, E: Display>(
        &mut self,
        what: &str,
        asking: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        match tokio::time::timeout(PART_MAX, Box::pin(asking)).await {
            Ok(Ok(part)) => return Some(part),
            Ok(Err(why)) => self.miss(what, why),
            Err(_) => self.miss(what, format!("no answer in {} s", PART_MAX.as_secs())),
        }
        None
    }
}

fn hide_secrets(value: &mut Value) {
    match value {
        Value::String(text) => *text = secrets::in_text(text),
        Value::Array(items) => items.iter_mut().for_each(hide_secrets),
        Value::Object(fields) => fields.values_mut().for_each(hide_secrets),
        _ => {}
    }
}

/// Returns the value of a setting as the report shows it, with secrets hidden.
fn redacted(name: &str, value: &str) -> String {
    secrets::in_setting(name, secrets::kind_of(name), value)
}

/// Runs `vltava bug-report`: writes the archive, and returns the exit code.
pub(super) fn run(arguments: &[String]) -> i32 {
    let parsed = match BUG_REPORT.parse(arguments) {
        Ok(parsed) => parsed,
        Err(stop) => return stop.report(2),
    };

    let now = Clock::System.now();
    // Without `--since`, the events reach back to 1970.
    let Some(age) = parsed.value("since").map_or(Some(now), parse_span) else {
        return BUG_REPORT.wrong("--since takes a span of time, such as 12h").report(2);
    };
    let default_path =
        format!("vltava-report-{}.tar.gz", calendar::iso(now / 1000).replace(':', ""));
    let path = parsed.value("output").unwrap_or(&default_path);

    let written = Archive::create(path, now / 1000).and_then(|archive| {
        // Half an archive must not be taken for a report.
        write(archive, &parsed, now - age).inspect_err(|_| drop(std::fs::remove_file(path)))
    });
    match written {
        Ok(summary) => {
            say(&format!("Wrote {path}, with {summary}"));
            say(
                "It has the names of hosts, topics, groups and users. Read it before you share it.\n",
            );
            0
        }
        Err(error) => {
            complain(&format!(
                "vltava bug-report: {path}: {error}. --output names another file.\n"
            ));
            1
        }
    }
}

/// Fills the archive, with the events since the time `since`. Returns a summary for the user: the
/// number of files, and what is missing.
fn write(archive: Archive, parsed: &Parsed, since: Millis) -> io::Result<String> {
    let system = rustix::system::uname();
    let system =
        [system.sysname(), system.release(), system.machine()].map(|part| part.to_string_lossy());
    let versions = format!("this command: {}, on {}\n", super::version(), system.join(" "));
    let mut report = Report { archive: Ok(archive), files: 0, versions, missing: String::new() };

    let is_complete = tool::run(async {
        tokio::select! {
            () = gather(&mut report, parsed, since) => true,
            _ = tool::interrupted() => false,
        }
    });
    if !is_complete {
        report.miss("the rest", "the command was interrupted");
    }

    let missing = match report.missing.as_str() {
        "" => "Nothing is missing.\n".to_owned(),
        lines => format!("Missing:\n{lines}"),
    };
    let versions = std::mem::take(&mut report.versions);
    report.text("versions.txt", &versions);
    report.text("missing.txt", &missing);
    // The report has kept the first error in writing the archive, which is returned only now.
    report.archive?.finish()?;
    Ok(format!("{}. {missing}", counted(report.files, "file")))
}

/// Adds each part to `report`: the files and endpoints that the command line names, then what the
/// brokers know, then the controllers that are not brokers. `report.get` notes a part that fails
/// as missing, and returns `None`.
async fn gather(report: &mut Report, parsed: &Parsed, since: Millis) {
    for (number, file) in (1..).zip(parsed.values("node-config")) {
        nodes::file(report, number, file);
    }
    for (number, address) in (1_usize..).zip(parsed.values("metrics")) {
        nodes::monitoring(report, &format!("endpoint-{number}"), super::status::reachable(address))
            .await;
    }

    let client_file = parsed.value("command-config");
    // The nodes that are in the report already, so that one with both roles is not added twice.
    let mut seen = nodes::Seen::default();
    let mut controller_addresses = parsed.value("controllers").map(str::to_owned);
    let to_controllers = false;
    let connecting = connect(parsed.value("bootstrap-server"), to_controllers, client_file);
    if let Some(mut brokers) = report.get("all that the brokers know", connecting).await {
        cluster::gather(report, &mut brokers, since).await;
        nodes::gather(report, &mut brokers, &mut seen).await;
        if controller_addresses.is_none() {
            let others = nodes::other_controllers(&mut brokers, &seen);
            controller_addresses = report.get("the list of controllers", others).await.flatten();
        }
    }

    if controller_addresses.is_some() {
        let to_controllers = true;
        let controller_file = parsed.value("controller-config").or(client_file);
        let connecting = connect(controller_addresses.as_deref(), to_controllers, controller_file);
        let what = "the controllers (see --controllers and --controller-config)";
        if let Some(mut controllers) = report.get(what, connecting).await {
            nodes::gather(report, &mut controllers, &mut seen).await;
        }
    }
}

/// Connects to the brokers or the controllers at `addresses`, with the client properties in `file`.
async fn connect(
    addresses: Option<&str>,
    to_controllers: bool,
    file: Option<&str>,
) -> Result<Cluster, String> {
    let addresses = addresses.ok_or("no cluster is named; add -b HOST:PORT or --profile NAME")?;
    let cluster = tool::admin(addresses, to_controllers, file).map_err(|thrown| {
        // The error may quote the client's settings, so it stays out of the archive.
        complain(&format!("vltava bug-report: {}\n", thrown.message));
        "the address or the properties of the client cannot be used"
    })?;
    let mut cluster = cluster.within(RETRY_MAX);
    cluster.any().await.map_err(|error| cluster.with_cause(error).to_string())?;
    Ok(cluster)
}
