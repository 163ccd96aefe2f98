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
    /// Reads `arguments`, which begin with the program. Java takes further options from `variables`.
    pub(crate) fn new(arguments: &[String], variables: &BTreeMap<String, String>) -> Self {
        let program =
            arguments.first().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
        let main = arguments.iter().position(|argument| argument == MAIN);
        let is_vltava = main.is_none()
            && (program.contains("vltava") || program.starts_with("kafka-server-start"));
        let command = arguments
            .get(1)
            .filter(|word| is_vltava && matches!(word.as_str(), "server" | "server-start"));
        // Fall back to the first `.properties` argument: other Kafka distributions have other main classes.
        let by_file =
            || arguments.iter().position(|it| !it.starts_with('-') && it.ends_with(".properties"));
        let begin = main.map(|at| at + 1).or(command.map(|_| 2)).or_else(by_file);
        let (before, own) = arguments.split_at(begin.unwrap_or(arguments.len()));
        let mut line =
            Self { is_vltava, is_node: main.is_some() || command.is_some(), ..Self::default() };
        let mut own = own.iter();
        while let Some(argument) = own.next() {
            let pair = match argument.strip_prefix("--override") {
                Some("") => own.next().map(String::as_str),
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
        let of = |name: &str| words(variables.get(name).map_or("", String::as_str));
        line.options =
            [of("JAVA_TOOL_OPTIONS"), of("JDK_JAVA_OPTIONS"), before.to_vec(), of("_JAVA_OPTIONS")]
                .concat();
        line
    }

    /// The system properties, `-DNAME=VALUE`.
    pub(crate) fn switches(&self) -> BTreeMap<&str, &str> {
        let all = self.options.iter().filter_map(|option| option.strip_prefix("-D"));
        all.map(|switch| switch.split_once('=').unwrap_or((switch, ""))).collect_map()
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
