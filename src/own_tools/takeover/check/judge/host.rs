//! Judges ports, the rights of files, and the limit of open files.
//!
//! This is a part of the check before Vltava replaces Kafka on a node (`Way::In`), or the reverse.
//! A finding is an *obstacle* (something will not work), a *difference*, or *unchecked*. Its
//! arguments are a category, its subject, the cause, and the operator's next step.

use std::io::ErrorKind;

use super::super::Way;
use super::super::look::host::Host;
use super::super::look::process::Process;
use super::super::look::user::User;
use super::super::report::{Findings, Level, list_some};
use crate::command::{counted, list};
use vltava_config::Config;
use vltava_protocol::advice::Command;

/// The number of open files that leaves room for a few thousand connections and logs.
const FILES_ENOUGH: u64 = 10_000;
/// The open files that a node needs besides two for each connection that it has today.
const FILES_SPARE: u64 = 1_000;
/// The user of the packaged units, and the only directory to which these may write.
const PACKAGED: (&str, &str) = ("vltava", "/var/lib/vltava");

/// Checks that `user` can run the new node on this machine.
pub(crate) fn judge(
    config: &Config,
    machine: &Host,
    process: Option<&Process>,
    user: &User,
    way: Way,
    findings: &mut Findings,
) {
    check_ports(machine, user, way, findings);
    check_rights(machine, user, findings);
    if way != Way::In {
        return;
    }

    check_open_files(machine, process, findings);
    check_packaged_units(config, user, findings);
}

/// Reports the log directories that the systemd units of Vltava's packages may not write.
fn check_packaged_units(config: &Config, user: &User, findings: &mut Findings) {
    let (packaged_user, writable_dir) = PACKAGED;
    let mut outside = config.all_log_dirs();
    outside.retain(|dir| !dir.starts_with(writable_dir));
    if user.name == packaged_user && !outside.is_empty() {
        let cause = format!("the packaged systemd units may write only below {writable_dir}");
        let next = "if you use one, add ReadWritePaths= with these by `systemctl edit`";
        let paths = list(outside.iter().map(|dir| dir.display()));
        findings.difference("rights", paths, cause, next);
    }
}

/// Reports the ports that the new node could not open: one that another of its settings has too, one
/// that needs a privilege, and one that the check has failed to open.
fn check_ports(machine: &Host, user: &User, way: Way, findings: &mut Findings) {
    // The ports that only Vltava opens do not matter when going back to Kafka.
    let ports: Vec<_> =
        machine.ports.iter().filter(|port| way == Way::In || !port.is_vltava_only).collect();

    for (index, port) in ports.iter().enumerate() {
        let key = &port.key;
        let number = port.number;
        if let Some(other) =
            ports.iter().take(index).find(|other| port.is_vltava_only && other.number == number)
        {
            findings.obstacle(
                "port",
                key,
                format!("port {number} is also that of {}", other.key),
                "choose another port",
            );
        } else if user.id != 0 && number < machine.first_unprivileged_port {
            // A port below `first_unprivileged_port` needs a privilege. If the old node holds the port, it has
            // that privilege, and the new one may be started in the same way.
            let level = if port.is_held { Level::Difference } else { Level::Obstacle };
            let cause = format!("the user {} needs a privilege for port {number}", user.name);
            findings.add(
                level,
                "port",
                key,
                cause,
                "give the new node CAP_NET_BIND_SERVICE, or choose a higher port",
            );
        } else if let Some(error) = &port.refusal {
            // The check has tried to open the port, and failed.
            let (cause, next) = match error.kind() {
                ErrorKind::AddrInUse => (
                    format!("port {number} is taken by another process than the node"),
                    format!(
                        "`ss -ltnp 'sport = :{number}'` shows it: stop it, or choose another port"
                    ),
                ),
                _ => (
                    format!("port {number} cannot be opened: {error}"),
                    "name an address of this machine, or none for all".to_owned(),
                ),
            };
            findings.obstacle("port", key, cause, next);
        }
    }
}

/// Reports the directories that `user` may not enter, and the files that it may not read or write.
fn check_rights(machine: &Host, user: &User, findings: &mut Findings) {
    let name = &user.name;
    let other_way = "or run the new node as the user of the old one";

    for dir in &machine.barriers {
        let cause = format!("the user {name} may not enter it, and the node's files are below it");
        findings.obstacle(
            "rights",
            dir.display(),
            cause,
            format!("give that user access, {other_way}"),
        );
    }

    for file in &machine.unreadable {
        findings.obstacle(
            "rights",
            file.display(),
            format!("the user {name} may not read it"),
            format!("let that user read it, {other_way}"),
        );
    }

    for (dir, files) in &machine.unwritable {
        let named = list_some(files.iter().map(|file| file.display()));
        let cause =
            format!("the user {name} may not write {}: {named}", counted(files.len(), "file"));
        let chown = Command::new("chown -R").operand(name).operand(dir.display());
        let next = format!("`{chown}` once the old node has stopped, {other_way}");
        findings.obstacle("rights", dir.display(), cause, next);
    }
}

/// Judges the limit of open files. The new node inherits either the limit of this check or that of
/// the old node, depending on how it is started, so the lower one is judged.
fn check_open_files(machine: &Host, process: Option<&Process>, findings: &mut Findings) {
    let (limit, whose) = match process.and_then(|process| process.files_max) {
        Some(limit) if limit < machine.files_max => (limit, "the running node"),
        _ => (machine.files_max, "this check"),
    };
    let sockets = process.map_or(0, |process| process.sockets);
    let level = match limit {
        _ if limit < 2 * sockets as u64 + FILES_SPARE => Level::Obstacle,
        ..FILES_ENOUGH => Level::Difference,
        _ => return,
    };

    let cause = format!(
        "{whose} may open {limit} files, and the node has {} today",
        counted(sockets, "socket")
    );
    findings.add(
        level,
        "open-files",
        "the limit of open files",
        cause,
        "give Vltava LimitNOFILE=100000, or raise `ulimit -Hn`",
    );
}
