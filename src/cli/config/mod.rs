//! `vltava config`: checks a node's configuration on its machine before the start, and prints the reference of all
//! settings.
//!
//! `host` has all queries to the operating system. The checks are in the modules `network`, `disks` and `protection`.

mod disks;
mod host;
mod network;
mod protection;
#[cfg(test)]
mod tests;

use std::path::Path;

use serde_json::json;

use super::argparse::Parsed;
use super::{say, server};
use crate::cli::help::CONFIG;
use host::{Host, System};
use vltava_config::{Config, Overlay, Sources, reference_page, safety};
use vltava_metadata::configs::ResourceType;
use vltava_node::rehearse;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    /// The node does not start, or does not work.
    Error,
    /// The node works, but perhaps not as intended.
    Warning,
}

impl Level {
    const fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
        }
    }
}

/// A problem that a check has found, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Finding {
    level: Level,
    /// The cause, which names the setting.
    cause: String,
    /// The action that the operator should take.
    next: String,
}

#[derive(Debug, Default)]
struct Findings(Vec<Finding>);

impl Findings {
    fn error(&mut self, cause: impl Into<String>, next: impl Into<String>) {
        self.0.push(Finding { level: Level::Error, cause: cause.into(), next: next.into() });
    }

    fn warning(&mut self, cause: impl Into<String>, next: impl Into<String>) {
        self.0.push(Finding { level: Level::Warning, cause: cause.into(), next: next.into() });
    }

    fn count(&self, level: Level) -> usize {
        self.0.iter().filter(|finding| finding.level == level).count()
    }

    /// Formats the findings for people, with a last line that counts them.
    fn text(&self, file: &str) -> String {
        let mut text = String::new();
        for Finding { level, cause, next } in &self.0 {
            let level = level.name();
            text.push_str(&format!("{level}: {cause}\n  next: {next}\n"));
        }
        let errors = self.count_in_words(Level::Error);
        let warnings = self.count_in_words(Level::Warning);
        text + &format!("{file}: {errors}, {warnings}\n")
    }

    /// Returns a text such as `1 error` or `2 warnings`.
    fn count_in_words(&self, level: Level) -> String {
        let count = self.count(level);
        format!("{count} {}{}", level.name(), if count == 1 { "" } else { "s" })
    }

    fn json(&self) -> String {
        let findings: Vec<_> = self
            .0
            .iter()
            .map(|finding| json!({"level": finding.level.name(), "cause": finding.cause, "next": finding.next}))
            .collect();
        format!("{:#}\n", json!({"ok": self.count(Level::Error) == 0, "findings": findings}))
    }
}

/// Runs the command and returns the exit code.
pub(super) fn run(arguments: &[String]) -> i32 {
    match CONFIG.parse(arguments) {
        Ok(parsed) if parsed.command == "docs" => {
            say(&reference_page());
            0
        }
        Ok(parsed) => check(&parsed),
        Err(stop) => server::unparsed(stop),
    }
}

/// Runs `vltava config check`: prints the findings, errors first, and returns 1 if there are errors.
fn check(parsed: &Parsed) -> i32 {
    let [file] = parsed.arguments.as_slice() else {
        return server::unparsed(CONFIG.wrong("name one server.properties"));
    };

    let mut findings = Findings::default();
    let sources = server::variables()
        .map(|variables| Sources {
            file: Some(Path::new(file)),
            variables,
            overrides: parsed.values("override").to_vec(),
        })
        .map_err(|error| vec![error.to_string()]);
    match sources.and_then(|sources| sources.load_with_all_errors()) {
        Ok(config) => examine(&config, file, &System, &mut findings),
        Err(errors) => {
            let remedy = "fix this and check again: the other checks need valid settings";
            for error in errors {
                findings.error(error, remedy);
            }
        }
    }

    #[cfg(feature = "otel")]
    if let Err(why) = vltava_observers::traces::check(&server::variables().unwrap_or_default()) {
        findings.warning(why, "correct it: the node runs without traces");
    }

    let Findings(list) = &mut findings;
    list.sort_by_key(|finding| finding.level);
    say(&if parsed.has("json") { findings.json() } else { findings.text(file) });
    if findings.count(Level::Error) > 0 { 1 } else { 0 }
}

/// Runs all checks of a valid configuration against the machine.
fn examine(config: &Config, file: &str, machine: &dyn Host, findings: &mut Findings) {
    for warning in config.warnings() {
        findings.warning(
            warning,
            "correct it or leave it out; `vltava config docs` explains all settings",
        );
    }

    let is_running = disks::check(config, file, machine, findings);
    network::check_ports(config, is_running, machine, findings);
    network::check_limited_hosts(config, machine, findings);
    network::check_advertised_hosts(config, machine, findings);
    network::check_quorum(config, machine, findings);
    network::check_replication(config, findings);
    check_safety_settings(config, findings);
    check_startup(config, machine, findings);
    check_limits(machine, findings);
}

/// Warns of safety settings in the file that have no effect. The cluster's settings, which may
/// replace them, are read from the node's own copy of the metadata.
fn check_safety_settings(config: &Config, findings: &mut Findings) {
    // Without readable metadata, the file is judged as before the first start.
    let stored = vltava_own_tools::stored_image(&config.metadata_log_dir()).unwrap_or_default();
    let cluster_settings = stored.configs.get(ResourceType::BROKER, "").map(|settings| &**settings);
    let config = config.with_overlay(Overlay::new(cluster_settings, None));
    for problem in safety::replaced(&config).into_iter().chain(safety::find_for_other_role(&config))
    {
        findings.warning(problem.cause, problem.remedy);
    }
}

/// Loads everything that the settings name, such as certificates and keys, as the node does at
/// startup, and reports what fails.
fn check_startup(config: &Config, machine: &dyn Host, findings: &mut Findings) {
    // The "rehearsal" has the outcome of each step of a start, without a node being started.
    let rehearsal = rehearse(config, &|host| machine.addresses(host).first().copied());
    protection::check(config, &rehearsal, machine, findings);

    for error in rehearsal.errors {
        findings.error(error, "correct it: the node does not start");
    }
    for key in rehearsal.invalid_topics {
        findings.warning(
            format!("{key} is not a valid name, so its topic cannot be created"),
            "use only letters, digits, dots, hyphens and underscores",
        );
    }
    // The master keys for encryption that Vault has not given.
    for problem in rehearsal.missing_keys {
        findings.error(problem, "look at Vault and the settings vault.*: see docs/secure/vault.md");
    }
    // The LDAP directory cannot be searched.
    if let Some((are_settings_wrong, why)) = rehearsal.directory {
        if are_settings_wrong {
            findings.error(why, "correct the settings ldap.*: see docs/secure/ldap.md");
        } else {
            findings.warning(
                format!("the directory does not answer: {why}"),
                "its users cannot log in until it does",
            );
        }
    }
    for warning in rehearsal.warnings {
        findings.warning(warning, "correct it or leave it out: see docs/run/tiered-storage.md");
    }
}

/// The number of open files that leaves room for a few thousand connections and logs.
const OPEN_FILES_MIN: u64 = 10_000;

fn check_limits(machine: &dyn Host, findings: &mut Findings) {
    let files = machine.open_files_max();
    if files < OPEN_FILES_MIN {
        findings.warning(
            format!("a process may open {files} files here, and each connection and busy log takes one or more"),
            "set LimitNOFILE=100000 in the node's unit, or raise `ulimit -Hn`",
        );
    }
}
