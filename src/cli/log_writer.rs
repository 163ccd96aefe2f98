//! Writes the log of a node to standard error, as text or as JSON.
//!
//! Users name a module `vltava::raft`, in `RUST_LOG` and in the lines, whatever crate it is in. The compiler names it
//! `vltava_quorum::raft`. This file translates in both directions.

use std::io::{self, IsTerminal, Write};

use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, fmt, reload};

use crate::logging;

/// The crates whose modules may log, besides the program's own.
const CRATES: [&str; 18] = [
    "formats",
    "registry",
    "protocol",
    "runtime",
    "network",
    "storage",
    "objects",
    "cluster",
    "replicas",
    "tiered",
    "groups",
    "delivery",
    "quorum",
    "requests",
    "web",
    "server",
    "tools",
    "simulator",
];

/// Logs to standard error what `RUST_LOG` asks for, else what `log` does. `as_json` makes an object of each line.
pub(super) fn start_logging(log: &str, as_json: bool) {
    let asked = std::env::var("RUST_LOG").ok().filter(|text| EnvFilter::try_new(text).is_ok());
    let base = asked.unwrap_or_else(|| log.to_owned());
    let (filter, handle) = reload::Layer::new(filter_of(&base));
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let colors = io::stderr().is_terminal() && !no_color;
    let text = || fmt::layer().with_ansi(colors).with_writer(StandardError);
    let json = || fmt::layer().json().flatten_event(true).with_writer(StandardError);
    let layers = tracing_subscriber::registry()
        .with(filter)
        .with((!as_json).then(text))
        .with(as_json.then(json));
    // A second start in one process (tests) keeps the first's.
    if layers.try_init().is_ok() {
        logging::start(&base, move |directives| {
            // Fails only when nothing writes the log any more.
            let _ = handle.reload(filter_of(directives));
        });
    }
}

fn filter_of(directives: &str) -> EnvFilter {
    EnvFilter::new(for_all_crates(directives))
}

/// The directives, and behind each one for a module the same for that module in every crate.
fn for_all_crates(directives: &str) -> String {
    let mut all = Vec::new();
    for directive in directives.split(',') {
        all.push(directive.to_owned());
        if let Some(rest) = directive.trim_start().strip_prefix("vltava::") {
            all.extend(CRATES.iter().map(|name| format!("vltava_{name}::{rest}")));
        }
    }
    all.join(",")
}

/// Makes the writer of each line.
struct StandardError;

/// Writes one line, without the name of the crate in its target.
struct LineWriter {
    /// The crate of the event, if it is one of [`CRATES`].
    crate_name: Option<&'static str>,
}

impl MakeWriter<'_> for StandardError {
    type Writer = LineWriter;

    fn make_writer(&self) -> LineWriter {
        LineWriter { crate_name: None }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> LineWriter {
        let name = event.target().strip_prefix("vltava_").and_then(|rest| rest.split("::").next());
        LineWriter { crate_name: CRATES.into_iter().find(|known| Some(*known) == name) }
    }
}

impl Write for LineWriter {
    /// The formatter hands over a whole line at once.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match self.crate_name {
            Some(name) => io::stderr()
                .write_all(without_crate(&String::from_utf8_lossy(line), name).as_bytes())?,
            None => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

fn without_crate(line: &str, name: &str) -> String {
    line.replace(&format!("vltava_{name}::"), "vltava::")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_has_one_name_in_every_crate() {
        let directives = for_all_crates("info,sled=warn,vltava::raft::actor=debug");
        assert!(
            directives.starts_with("info,sled=warn,vltava::raft::actor=debug,"),
            "{directives}"
        );
        assert!(directives.contains(",vltava_quorum::raft::actor=debug,"), "{directives}");
        let line = without_crate("INFO vltava_quorum::raft::actor: leading", "quorum");
        assert_eq!(line, "INFO vltava::raft::actor: leading");
    }

    #[test]
    fn every_crate_is_listed() {
        let members = include_str!("../../Cargo.toml").lines();
        let members =
            members.filter_map(|line| line.strip_prefix("    \"src/")?.strip_suffix("\","));
        assert_eq!(members.filter(|name| *name != "testing").collect::<Vec<_>>(), CRATES);
    }
}
