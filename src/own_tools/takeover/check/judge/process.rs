//! Judges the running node: the system properties and agents of its JVM, which Vltava will not have.
//!
//! This is a part of the check before Vltava replaces Kafka on a node (`Way::In`), or the reverse.
//! A finding is an *obstacle* (something will not work), a *difference*, or *unchecked*. Its
//! arguments are a category, its subject, the cause, and the operator's next step.

use super::super::Way;
use super::super::command_line::{CommandLine, is_exporter};
use super::super::look::process::Process;
use super::super::report::{Findings, Level};
use super::super::settings::Loaded;
use crate::command::list;
use vltava_config::{JAAS_FILE, SwitchEffect, strimzi, switch_effect};

/// The setting for the Prometheus listener, which replaces JMX.
const METRICS: &str = "metrics.prometheus.listener";
/// The user of Strimzi's image.
const STRIMZI_USER: u32 = 1001;
/// The system properties without which the node may not reach other hosts at all.
const ROUTING: [&str; 2] = ["socksProxyHost", "jdk.net.hosts.file"];

/// Checks the running node's `process`, or reports that it could not be seen. `is_locked` says that
/// some process holds the node's directories.
pub(crate) fn judge(
    process: Option<&Process>,
    is_locked: bool,
    loaded: &Loaded,
    way: Way,
    findings: &mut Findings,
) {
    let Some(process) = process else {
        let (cause, next) = if is_locked {
            (
                "its directories are locked by a process that cannot be seen from here",
                "run the check beside it, or name it by --pid",
            )
        } else {
            (
                "no process runs with these directories or this file",
                "run the check while the node runs, or name it by --pid",
            )
        };
        return findings.unchecked(
            "process",
            "the node's JVM options and environment",
            cause,
            next,
        );
    };

    let place = format!("process {}", process.pid);
    if process.variables.is_none() {
        let cause = "this user may not read its environment";
        findings.unchecked(
            "process",
            &place,
            cause,
            "run the check as root, or as the node's user",
        );
    }
    // The JVM matters only if Vltava is to replace a running Kafka.
    if way != Way::In || process.line.is_vltava {
        return;
    }
    check_jvm(process, loaded, findings);
}

/// Reports what the JVM of a running Kafka does that Vltava will not: system properties, agents, JMX
/// and log4j.
fn check_jvm(process: &Process, loaded: &Loaded, findings: &mut Findings) {
    let place = format!("process {}", process.pid);
    // A switch is a system property, `-DNAME=VALUE`. First those of the running Kafka that Vltava
    // needs too, but that the environment of this check lacks. Passwords are never printed.
    for (name, value) in &loaded.missing_switches {
        let value = if name.ends_with("Password") { "…" } else { value };
        let alternative = if name == JAAS_FILE {
            format!(", or write {name}={value} into the file")
        } else {
            String::new()
        };
        let next = format!(
            "put -D{name}={value} into KAFKA_OPTS, for Vltava and for this check{alternative}"
        );
        findings.obstacle(
            "jvm-switch",
            format!("-D{name}"),
            "Vltava needs it as Kafka does, and the environment of this check lacks it",
            next,
        );
    }

    // Then the switches that Vltava ignores. Those by which Kafka finds or reaches other hosts are
    // obstacles, and the rest are differences.
    let switches = process.line.switches();
    let ignored = switches.keys().filter(|name| switch_effect(name) == SwitchEffect::Ignored);
    let (routing, others): (Vec<&&str>, Vec<&&str>) =
        ignored.partition(|name| ROUTING.contains(*name));
    for name in routing {
        let cause = "Kafka uses it to find or reach other hosts, and Vltava does not";
        findings.obstacle(
            "jvm-switch",
            format!("-D{name}"),
            cause,
            "let the machine itself resolve and reach them, and restart Kafka without it",
        );
    }
    if !others.is_empty() {
        let cause = format!("these JVM options have no effect on Vltava: {}", list(others));
        findings.difference("jvm-switch", &place, cause, "make sure that nothing depends on them");
    }

    let has_metrics = loaded.settings.get(METRICS).is_some_and(|address| !address.is_empty());
    check_monitoring(&process.line, has_metrics, findings);
    // Under Strimzi's operator, the node runs in a pod, which has its own differences.
    if strimzi::is_from_operator(&loaded.settings) {
        check_pod(process, findings);
    } else if let Some((name, _)) = switches.iter().find(|(name, _)| name.starts_with("log4j")) {
        let cause =
            "Vltava writes its log to standard error, and no server.log or other file of log4j";
        findings.difference(
            "logging",
            format!("-D{name}"),
            cause,
            "read it in the journal; logging.format=json suits collectors",
        );
    }
}

/// Reports the differences between Strimzi's image and ours.
fn check_pod(process: &Process, findings: &mut Findings) {
    let cause = "Vltava follows its levels, but not its appenders and layouts";
    let next = "set logging.format=json if a collector expects JSON";
    findings.difference("logging", "log4j2.properties", cause, next);
    if let Some((user, _)) = process.owner.as_ref().filter(|(user, _)| *user == STRIMZI_USER) {
        let cause = "the files belong to this user, and Vltava's own image runs as 1000 unless the pod names a user";
        let next = format!(
            "set template.pod.securityContext.runAsUser to {user}: see docs/start/strimzi.md"
        );
        findings.difference("rights", format!("the user {user}"), cause, next);
    }
}

/// Reports the JVM's agents and its JMX port. `has_metrics` says that the settings give Vltava a
/// listener for Prometheus.
fn check_monitoring(line: &CommandLine, has_metrics: bool, findings: &mut Findings) {
    // Strimzi's agent is built in.
    for (file, _) in line.agents().filter(|(file, _)| !file.contains("/libs/kafka-agent")) {
        let place = format!("the agent {file}");
        if !is_exporter(file) {
            findings.difference(
                "agent",
                place,
                "it runs in the Java VM, and ends with it",
                "replace it if you depend on it",
            );
            continue;
        }

        // The agent is Prometheus's JMX exporter. If it names no port, suggest the usual one.
        let port = line.exporter_port().unwrap_or(9404);
        let (level, cause, next) = if has_metrics {
            (
                Level::Difference,
                "Vltava answers Prometheus itself, without the agent's rules",
                "compare your alerts with docs/reference/metrics.md".to_owned(),
            )
        } else {
            (
                Level::Obstacle,
                "Prometheus gets no metrics without it",
                format!("add {METRICS}=:{port} to the file, which Kafka ignores"),
            )
        };
        findings.add(level, "agent", place, cause, next);
    }
    if let Some(port) = line.switches().get("com.sun.management.jmxremote.port") {
        let next = format!("move the programs that read it to {METRICS}");
        findings.difference("jmx", format!("JMX on port {port}"), "Vltava has no JMX", next);
    }
}
