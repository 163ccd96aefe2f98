//! Reads the command line of a running node: the options of its Java VM, its file, its overrides. Pure.

use std::collections::BTreeMap;

use vltava_protocol::collect::CollectMap;

/// Kafka's main class.
const MAIN: &str = "kafka.Kafka";

/// The command line of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandLine {
    pub(crate) is_vltava: bool,
    /// Whether this appears to be the command line of a Kafka node.
    pub(crate) is_node: bool,
    /// The options of the JVM. If one is repeated, the last counts.
    pub(crate) options: Vec<String>,
    /// The `server.properties`, perhaps relative to the process's directory.
    pub(crate) file: Option<String>,
    pub(crate) overrides: BTreeMap<String, String>,
}

impl CommandLine {
    /// Parses the `arguments` of a process that may be Kafka or Vltava, beginning with the program.
    /// `variables` is its environment, from which Java takes further options.
    pub(crate) fn new(arguments: &[String], variables: &BTreeMap<String, String>) -> Self {
        let program =
            arguments.first().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
        // A process with Kafka's main class is Kafka. Kafka's start script replaces itself with such
        // a process, so a program that keeps the script's name is Vltava, installed in its place.
        let main = arguments.iter().position(|argument| argument == MAIN);
        let is_vltava = main.is_none()
            && (program.contains("vltava") || program.starts_with("kafka-server-start"));
        let has_server_command = is_vltava
            && arguments
                .get(1)
                .is_some_and(|word| matches!(word.as_str(), "server" | "server-start"));

        // Find where the node's own arguments begin. Other Kafka distributions have other main
        // classes, so fall back to the first `.properties` argument.
        let begin = match main {
            Some(index) => Some(index + 1),
            // Skip the program and its sub-command.
            None if has_server_command => Some(2),
            None => arguments
                .iter()
                .position(|word| !word.starts_with('-') && word.ends_with(".properties")),
        };
        let (jvm_arguments, node_arguments) = arguments.split_at(begin.unwrap_or(arguments.len()));

        let mut line =
            Self { is_vltava, is_node: main.is_some() || has_server_command, ..Self::default() };
        let mut node_arguments = node_arguments.iter();
        while let Some(argument) = node_arguments.next() {
            // An override is `--override NAME=VALUE` or `--override=NAME=VALUE`. The first argument
            // that is no option names the file.
            let pair = match argument.strip_prefix("--override") {
                Some("") => node_arguments.next().map(String::as_str),
                Some(rest) => rest.strip_prefix('='),
                None if argument.starts_with('-') => continue,
                None => {
                    line.file.get_or_insert_with(|| argument.clone());
                    continue;
                }
            };
            if let Some((name, value)) = pair.and_then(|pair| pair.split_once('=')) {
                line.overrides.insert(name.trim().to_owned(), value.trim().to_owned());
            }
        }

        // Collect the JVM's options in the order in which it applies them, so that the last counts.
        let options_in = |name: &str| words(variables.get(name).map_or("", String::as_str));
        line.options = [
            options_in("JAVA_TOOL_OPTIONS"),
            options_in("JDK_JAVA_OPTIONS"),
            jvm_arguments.to_vec(),
            options_in("_JAVA_OPTIONS"),
        ]
        .concat();
        line
    }

    /// The system properties, `-DNAME=VALUE`.
    pub(crate) fn switches(&self) -> BTreeMap<&str, &str> {
        let properties = self.options.iter().filter_map(|option| option.strip_prefix("-D"));
        properties.map(|switch| switch.split_once('=').unwrap_or((switch, ""))).collect_map()
    }

    /// The agents, each with its file and its options.
    pub(crate) fn agents(&self) -> impl Iterator<Item = (&str, &str)> {
        let agents = self.options.iter().filter_map(|option| {
            ["-javaagent:", "-agentpath:", "-agentlib:"]
                .iter()
                .find_map(|prefix| option.strip_prefix(prefix))
        });
        agents.map(|agent| agent.split_once('=').unwrap_or((agent, "")))
    }

    /// The port of Prometheus's JMX exporter, whose options are `[HOST:]PORT:FILE`.
    pub(crate) fn exporter_port(&self) -> Option<u16> {
        let (_, options) = self.agents().find(|(file, _)| is_exporter(file))?;
        options.split(':').rev().find_map(|part| part.parse().ok())
    }
}

/// Whether an agent's file is Prometheus's JMX exporter.
pub(crate) fn is_exporter(file: &str) -> bool {
    let name = file.to_lowercase();
    ["prometheus", "jmx_exporter", "jmx-exporter"].iter().any(|part| name.contains(part))
}

/// Splits an environment variable or an options file into JVM options.
pub(crate) fn words(text: &str) -> Vec<String> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.flat_map(str::split_whitespace).map(|word| word.replace(['"', '\''], "")).collect()
}
