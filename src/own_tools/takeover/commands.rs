//! The operator's commands that check, stop and start a node. Pure.

use std::collections::BTreeMap;

use super::plan::Software;
use crate::command::Failure;
use crate::rolling::order::{self, Member};
use vltava_tools::argparse::Parsed;

/// The commands of `--systemd`. They disable the unit too: after a reboot both programs would fight for the directory.
const SYSTEMD_STOP: &str = "ssh {host} systemctl disable --now {service}";
const SYSTEMD_START: &str = "ssh {host} systemctl enable --now {service}";

/// The shell commands for a takeover, or for going back to Kafka. `{host}` and `{id}` are not filled in yet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Commands {
    pub(super) check: Option<String>,
    pub(super) stop: String,
    pub(super) start: String,
}

/// Returns the command that `option` gives, or else with `--systemd` the command `by_systemd`, with
/// the service of `software` filled in. A dry run needs none, and gets an empty one.
fn template(
    parsed: &Parsed,
    option: &str,
    by_systemd: &str,
    software: Software,
) -> Result<String, Failure> {
    let service = match software {
        Software::Kafka => parsed.value("kafka-service").unwrap_or("kafka"),
        Software::Vltava => parsed.value("vltava-service").unwrap_or("vltava"),
    };
    match parsed.value(option).filter(|text| !text.trim().is_empty()) {
        Some(text) => Ok(text.replace("{service}", service)),
        None if parsed.has("systemd") => Ok(by_systemd.replace("{service}", service)),
        None if parsed.has("dry-run") => Ok(String::new()),
        None => Err(Failure::misread(format!(
            "--{option} is missing: name the commands that stop and start a node, or give --systemd"
        ))),
    }
}

impl Commands {
    /// The commands that put `target` on a node.
    pub(super) fn parse(parsed: &Parsed, target: Software) -> Result<Self, Failure> {
        let back = if target == Software::Kafka { "--back" } else { "" };
        Ok(Self {
            check: parsed.value("check").map(|text| text.replace("{back}", back)),
            stop: template(parsed, "stop", SYSTEMD_STOP, target.other())?,
            start: template(parsed, "start", SYSTEMD_START, target)?,
        })
    }

    /// The obstacle, if no command checks that `target` can run on the nodes. Only their machines
    /// show a setting or an argument that `target` would misread or lack.
    pub(super) fn lacking_check(&self, target: Software) -> Option<String> {
        let is_back = target == Software::Kafka;
        if self.check.as_ref().is_some_and(|check| check.contains("--back") == is_back) {
            return None;
        }
        Some(format!(
            "the nodes' settings and files are not examined, so {target} could start with other \
             passwords, permissions or retention. Next: give --check 'ssh {{host}} vltava takeover \
             check FILE {{back}}'"
        ))
    }

    /// Checks that each command can be filled in for each node, and that it stops only that node.
    pub(super) fn check_for(&self, members: &[Member]) -> Result<(), Failure> {
        for template in self.check.iter().chain([&self.stop, &self.start]) {
            for member in members {
                order::command(template, member).map_err(Failure::misread)?;
            }
        }
        if self.stop.is_empty() {
            // A dry run needs no commands.
            return Ok(());
        }

        let mut stops = BTreeMap::new();
        for member in members {
            let stop = order::command(&self.stop, member).map_err(Failure::misread)?;
            if let Some(other) = stops.insert(stop.clone(), member.id) {
                return Err(Failure::misread(format!(
                    "the same command would stop the nodes {other} and {}: {stop}. Use {{id}}, or --nodes",
                    member.id
                )));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(target: Software, options: &[&str]) -> Result<Commands, String> {
        let args: Vec<_> = ["-b", "h:1"].iter().chain(options).map(ToString::to_string).collect();
        let parsed = super::super::TOOL.parse(&args).expect("the options exist");
        Commands::parse(&parsed, target).map_err(|failure| failure.why)
    }

    #[test]
    fn the_way_back_swaps_the_services() {
        let options =
            ["--systemd", "--kafka-service", "confluent-kafka", "--check", "check {back}"];
        let there = commands(Software::Vltava, &options).expect("nothing is missing");
        assert_eq!(there.stop, "ssh {host} systemctl disable --now confluent-kafka");
        assert_eq!(there.start, "ssh {host} systemctl enable --now vltava");
        assert_eq!(there.check.as_deref(), Some("check "));
        let back = commands(Software::Kafka, &options).expect("nothing is missing");
        assert_eq!(back.stop, "ssh {host} systemctl disable --now vltava");
        assert_eq!(back.start, "ssh {host} systemctl enable --now confluent-kafka");
        assert_eq!(back.check.as_deref(), Some("check --back"));
    }

    #[test]
    fn nodes_on_one_host_need_commands_of_their_own() {
        let member = |id| Member { id, host: "h".to_owned(), controller: None, votes: false };
        let by_host = commands(Software::Vltava, &["--systemd"]).expect("nothing is missing");
        assert!(by_host.check_for(&[member(1)]).is_ok());
        let why = by_host.check_for(&[member(1), member(2)]).expect_err("one unit for two").why;
        assert!(why.starts_with("the same command would stop the nodes 1 and 2"), "{why}");
    }

    #[test]
    fn only_a_dry_run_does_without_commands() {
        let why = commands(Software::Vltava, &["--stop", "halt"]).expect_err("no start");
        assert!(why.starts_with("--start is missing"), "{why}");
        assert!(commands(Software::Vltava, &["--stop", "halt", "--start", " "]).is_err());
        assert!(commands(Software::Vltava, &["--dry-run"]).is_ok());
    }

    #[test]
    fn nodes_must_be_checked_in_the_direction_of_the_takeover() {
        let is_checked = |target, check: &[&str]| {
            let options = [&["--systemd"][..], check].concat();
            commands(target, &options).expect("nothing is missing").lacking_check(target).is_none()
        };
        for target in [Software::Kafka, Software::Vltava] {
            assert!(!is_checked(target, &[]));
            assert!(is_checked(target, &["--check", "check {back}"]));
        }
        assert!(!is_checked(Software::Kafka, &["--check", "check"]));
        assert!(!is_checked(Software::Vltava, &["--check", "check --back"]));
    }
}
