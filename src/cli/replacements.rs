//! Kafka's commands that this program does not have, and their replacements.

use super::complain;

/// A command and its replacement.
type Replacement = (&'static str, &'static str);

const CONNECT: &str =
    "Kafka Connect is a Java program of its own: run Apache Kafka's against this cluster.";

static REPLACEMENTS: &[Replacement] = &[
    ("connect-distributed", CONNECT),
    ("connect-mirror-maker", CONNECT),
    ("connect-plugin-path", CONNECT),
    ("connect-standalone", CONNECT),
    (
        "jmx",
        "there is no JMX: metrics are served for Prometheus where metrics.prometheus.listener says.",
    ),
    (
        "run-class",
        "only the classes of Kafka's tools can be named, which run as Vltava's commands.",
    ),
    ("server-stop", "send SIGTERM to the process, or use scripts/kafka-server-stop.sh or systemd."),
    ("trogdor", "Trogdor tests Apache Kafka itself: run Apache Kafka's against this cluster."),
];

/// Prints what replaces `command`, and returns the exit code. Returns `None` if it is no command of
/// Kafka's either.
pub(super) fn print(command: &str) -> Option<i32> {
    let (_, replacement) = REPLACEMENTS.iter().find(|(name, _)| *name == command)?;
    complain(&format!("vltava: '{command}' is not part of Vltava; {replacement}\n"));
    Some(1)
}
