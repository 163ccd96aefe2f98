//! `kafka-storage`: formats and inspects log directories, and prints features and versions, with Kafka's options,
//! output and exit codes. `node::format` does the formatting.

mod recover;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use super::argparse::{Parsed, Stop};
use super::releases::{release, requirements, version_mapping};
use super::server::variables;
use crate::cli::help::STORAGE;
use vltava_config::{Config, Sources};
use vltava_log::files::disk::Disk;
use vltava_log::meta_properties::MetaProperties;
use vltava_metadata::features::{Feature, METADATA_VERSION, MetadataVersion};
use vltava_node::format::{Failure, Request, misread, parse_voters, standalone};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_protocol::java;
use vltava_protocol::types::Uuid;

/// Runs the tool and returns the exit code.
pub(crate) fn run(args: &[String]) -> i32 {
    let mut out = BufWriter::new(io::stdout().lock());
    run_with(args, &mut out, &mut io::stderr().lock())
}

/// Like `run`, but writes to `out` and `err`.
fn run_with(args: &[String], out: &mut dyn Write, err: &mut dyn Write) -> i32 {
    let outcome = match STORAGE.parse(args) {
        Ok(parsed) => execute(&parsed, out),
        Err(Stop::Help(text)) => write!(out, "{text}").map(|()| 0).map_err(failed_write),
        Err(Stop::Wrong(wrong)) => {
            write!(err, "{}", wrong.text()).map(|()| 1).map_err(failed_write)
        }
    };
    let flushed = out.flush().map_err(failed_write);
    match outcome.and_then(|code| flushed.map(|()| code)) {
        Ok(code) => code,
        Err(failure) => {
            // If standard error fails too, the error cannot be reported.
            let _ = writeln!(err, "{failure}");
            1
        }
    }
}

fn failed_write(error: io::Error) -> Failure {
    Failure::Other(error.into())
}

/// Runs the sub-command, and returns the exit code.
fn execute(parsed: &Parsed, out: &mut dyn Write) -> Result<i32, Failure> {
    match parsed.command {
        "info" => info(&load(parsed)?, out).map_err(failed_write),
        "format" => format(parsed, &load(parsed)?, out).map(|()| 0),
        "recover" => recover::run(parsed, out),
        "version-mapping" => {
            let mapping = version_mapping(parsed.value("release-version")).map_err(terse)?;
            writeln!(out, "{mapping}").map(|()| 0).map_err(failed_write)
        }
        "feature-dependencies" => feature_dependencies(parsed, out).map(|()| 0),
        _ => writeln!(out, "{}", Uuid::random()).map(|()| 0).map_err(failed_write),
    }
}

/// Loads the configuration from the file that `--config` names and from the environment.
fn load(parsed: &Parsed) -> Result<Config, Failure> {
    let path = Path::new(parsed.value("config").unwrap_or_default());
    if !path.exists() {
        return Err(Failure::new(format!("{}: there is no such file", path.display())));
    }
    let sources = Sources { file: Some(path), variables: variables()?, overrides: Vec::new() };
    let (settings, _) = sources.settings()?;
    Config::from_map(settings).map_err(|error| match error {
        Error::Config(text) => Failure::new(text),
        other => other.into(),
    })
}

/// Runs `storage format`. A controller of a dynamic quorum must be told how its first voters are
/// chosen, and a node of a static quorum must not be.
fn format(parsed: &Parsed, config: &Config, out: &mut dyn Write) -> Result<(), Failure> {
    let now = Clock::System.now();
    let mut request = Request::new(config, parsed.value("cluster-id").unwrap_or_default(), now);
    request.ignore_formatted = parsed.has("ignore-formatted");
    request.scram = parsed.values("add-scram").to_vec();
    if let Some(text) = parsed.value("release-version") {
        request.release_version = Some(release(text, MetadataVersion::LATEST).map_err(terse)?);
    }
    for text in parsed.values("feature") {
        let (name, level) = name_and_level(text)?;
        request.feature_levels.insert(name, level);
    }

    let initial = parsed.value("initial-controllers");
    if !request.has_dynamic_quorum && (initial.is_some() || parsed.has("standalone")) {
        return Err(terse(
            "--standalone and --initial-controllers start a dynamic quorum, but controller.quorum.voters fixes the \
             voters. Drop the option, or replace that setting by controller.quorum.bootstrap.servers.",
        ));
    }
    if let Some(text) = initial {
        request.initial_voters = Some(parse_voters(text)?);
    }
    if parsed.has("standalone") {
        request.initial_voters = Some(standalone(config)?);
    }

    let are_voters_chosen =
        parsed.has("no-initial-controllers") || request.initial_voters.is_some();
    if !are_voters_chosen && config.is_controller() && request.has_dynamic_quorum {
        return Err(terse(
            "This controller has no controller.quorum.voters, so it must be told its first voters: add --standalone, \
             --initial-controllers, or --no-initial-controllers.",
        ));
    }
    request.run(&Disk, out)
}

/// Parses a value of `--feature`, such as `group.version=1`, with Kafka's error messages.
fn name_and_level(text: &str) -> Result<(String, i16), Failure> {
    let Some((name, level)) = text.split_once('=') else {
        return Err(Failure::new(format!(
            "Can't parse feature=level string {text}: equals sign not found."
        )));
    };
    let parsed = java::parse_integer(level.trim()).ok_or_else(|| {
        Failure::new(format!(
            "Can't parse feature=level string {text}: unable to parse {level} as a short."
        ))
    })?;
    Ok((name.trim().to_owned(), parsed))
}

fn terse(message: impl Into<String>) -> Failure {
    Failure::Terse(message.into())
}

/// Prints the state of the log directories. Returns 1 if there are problems.
fn info(config: &Config, out: &mut dyn Write) -> io::Result<i32> {
    let directories = BTreeSet::from_iter(config.all_log_dirs());
    let mut existing = Vec::new();
    let mut problems = Vec::new();
    let mut first_properties = None;
    for directory in &directories {
        let name = directory.display();
        // Report if the data is in a directory of the garbled name that Kafka makes of this one,
        // because it reads the configuration file as Latin-1.
        if let Some(advice) = misread::advice(&Disk, directory) {
            problems.push(advice);
        }
        if !directory.exists() {
            problems.push(format!("{name} does not exist"));
        } else if !directory.is_dir() {
            problems.push(format!("{name} is not a directory"));
        } else {
            existing.push(name.to_string());
            match MetaProperties::read(&Disk, directory) {
                Ok(None) => problems.push(format!("{name} is not formatted.")),
                Ok(Some(properties)) => {
                    compare_with_first(directory, properties, &mut first_properties, &mut problems)
                }
                Err(error) => {
                    let path = directory.join("meta.properties");
                    problems.push(format!("Error loading {}: {error}", path.display()));
                }
            }
        }
    }

    print_list(out, "Found log directory:", "Found log directories:", &existing)?;
    if let Some(properties) = first_properties {
        writeln!(out, "Found metadata: {}\n", format_properties(&properties))?;
    }
    print_list(out, "Found problem:", "Found problems:", &problems)?;
    Ok(if problems.is_empty() { 0 } else { 1 })
}

/// Keeps the `meta.properties` of the first directory in `first`. For each later directory, adds a
/// problem if they differ in anything but the directory id.
fn compare_with_first(
    directory: &Path,
    found: MetaProperties,
    first: &mut Option<MetaProperties>,
    problems: &mut Vec<String>,
) {
    let Some(first) = first else {
        *first = Some(found);
        return;
    };

    let same = MetaProperties { directory_id: first.directory_id, ..found.clone() };
    if same != *first {
        let path = directory.join("meta.properties");
        let path = path.display();
        let found = format_properties(&found);
        let first = format_properties(first);
        problems.push(format!(
            "Metadata for {path} was {found}, but other directories featured {first}"
        ));
    }
}

/// Prints `lines`, if there are any, under the title `singular` or `plural`.
fn print_list(
    out: &mut dyn Write,
    singular: &str,
    plural: &str,
    lines: &[String],
) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }
    writeln!(out, "{}", if lines.len() == 1 { singular } else { plural })?;
    for line in lines {
        writeln!(out, "  {line}")?;
    }
    writeln!(out)
}

/// Formats the content of a `meta.properties` as Kafka's tool prints it.
fn format_properties(properties: &MetaProperties) -> String {
    let mut parts = BTreeMap::from([("version", properties.version.to_string())]);
    if let Some(id) = &properties.cluster_id {
        parts.insert("cluster.id", id.clone());
    }
    if let Some(id) = properties.directory_id {
        parts.insert("directory.id", id.to_string());
    }
    if let Some(id) = properties.node_id {
        parts.insert(if properties.version == 0 { "broker.id" } else { "node.id" }, id.to_string());
    }
    let parts: Vec<_> = parts.iter().map(|(key, value)| format!("{key}={value}")).collect();
    format!("{{{}}}", parts.join(", "))
}

/// Prints the features that the given feature levels require.
fn feature_dependencies(parsed: &Parsed, out: &mut dyn Write) -> Result<(), Failure> {
    for text in parsed.values("feature") {
        let lines = dependencies(text)?;
        writeln!(out, "{lines}").map_err(failed_write)?;
    }
    Ok(())
}

/// Describes what the feature level in `text`, written as `NAME=LEVEL`, requires.
fn dependencies(text: &str) -> Result<String, Failure> {
    let parts: Vec<_> = text.split('=').collect();
    let &[name, level] = parts.as_slice() else {
        return Err(terse(format!(
            "Invalid feature format: {text}. Write NAME=LEVEL, such as group.version=1."
        )));
    };

    let name = name.trim();
    let level = level.trim();
    let level_number: i16 = level
        .parse()
        .map_err(|_| terse(format!("Invalid version format: {level} for feature {name}")))?;

    if name == METADATA_VERSION {
        let Some(version) = MetadataVersion::all(MetadataVersion::LATEST_TESTING)
            .find(|version| version.level() == level_number)
        else {
            return Err(terse(format!("Unknown metadata.version {level_number}")));
        };
        return Ok(format!("{name}={level_number} ({version}) has no dependencies."));
    }

    let Some(feature) = Feature::find(name) else {
        return Err(terse(format!("Unknown feature: {name}")));
    };
    let Some(feature_level) = feature.level(level_number) else {
        return Err(terse(format!(
            "Feature level {level_number} is not supported for feature {name}"
        )));
    };
    Ok(requirements(name, level_number, feature_level))
}

#[cfg(test)]
mod tests;
