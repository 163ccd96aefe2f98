//! Completes a command line that names no cluster, from a profile, a variable or a running `vltava dev`.
//! Both parsers call [`complete`].
//!
//! A profile is a file of client properties (`file`). It becomes the tool's address and its `--command-config`.
//!
//! # What must stay true
//!
//! - A line that names a cluster ignores the variables: it is never redirected, and never gets their login.
//! - Logins are not mixed: a file of properties in the line takes the place of the profile's.
//! - A command names the profile on standard error, unless it is known to change nothing.
//! - Where two clusters may be meant, neither is chosen.

pub mod dev;
pub mod file;

use std::path::Path;
use std::sync::OnceLock;

use crate::clients::registry;
use crate::help::{Opt, Program};
use crate::tool::{self, Properties, property};
use crate::{complain, convention, guesses, secrets, user_file};
use file::Profile;
use vltava_protocol::advice::Command;
use vltava_protocol::types::Address;

/// The property with the addresses of the brokers.
pub const BROKERS: &str = "bootstrap.servers";
/// The variable that names the profile for a command line without a cluster.
pub const PROFILE_VARIABLE: &str = "VLTAVA_PROFILE";
/// The variable that names the brokers for a command line without a cluster.
pub const BROKERS_VARIABLE: &str = "VLTAVA_BOOTSTRAP_SERVER";

/// The error of a command that needs a cluster, and has none.
pub(crate) const NO_CLUSTER: &str = "No cluster is named. Add -b HOST:PORT or --profile NAME, set \
    VLTAVA_BOOTSTRAP_SERVER, or start 'vltava dev' in another terminal.";

/// The options that name a file of client properties, and those that hold single ones.
const FILES: [&str; 6] = [
    "command-config",
    "consumer.config",
    "consumer-config",
    "producer.config",
    "admin.config",
    "config-file",
];
const PAIRS: [&str; 4] =
    ["command-property", "consumer-property", "producer-property", "producer-props"];

/// The tools, the options and the sub-commands that change nothing.
const READING_TOOLS: [&str; 13] = [
    "vltava broker-api-versions",
    "vltava cluster status",
    "vltava console-consumer",
    "vltava events",
    "vltava export",
    "vltava plan",
    "vltava tenants",
    "vltava get-offsets",
    "vltava keys",
    "vltava link",
    "vltava replay",
    "vltava replica-verification",
    "vltava why",
];
const READING_OPTIONS: [&str; 2] = ["list", "describe"];
const READING_VERBS: [&str; 10] = [
    "api-versions",
    "check",
    "cluster-id",
    "describe",
    "diff",
    "export",
    "history",
    "list",
    "list-endpoints",
    "show",
];

/// The options with which the command line has named its cluster.
static NAMED: OnceLock<Command> = OnceLock::new();

/// A command line as either parser has read it.
pub(crate) trait Line {
    /// The values of an option; none if it was not given.
    fn get(&self, name: &str) -> Option<Vec<&str>>;

    fn add(&mut self, name: &'static str, value: String);
}

/// Adds to `line` the address and the client properties of the cluster that it is meant for.
///
/// The cluster comes from `--profile`. If the line names no cluster at all, it comes from the
/// variables, or else from `vltava profiles use`, or else from a running `vltava dev`. `verb` is the
/// line's sub-command or first argument. Returns the profile's properties for the schema registry,
/// or `None` if no profile is used.
pub(crate) fn complete(
    program: &Program,
    verb: &str,
    line: &mut impl Line,
) -> Result<Option<Properties>, String> {
    // `option` takes the command's address, and `key` is the property that has the same meaning. That is
    // `bootstrap.servers`, except for a command that talks to a schema registry.
    let Some((option, key)) = program.address() else { return Ok(None) };
    let has_address = has_address(program, option, line);
    // Remember, for the whole process, the options by which the line has named its cluster. Commands
    // that are printed as advice repeat them.
    NAMED.get_or_init(|| naming_options(line));

    // Find the name of the profile, or return if none applies. `is_remembered` says that it was
    // chosen earlier, by `vltava profiles use`.
    let mut is_remembered = false;
    let name = match line.get("profile").as_deref() {
        Some([_, _, ..]) => return Err("--profile is given twice".to_owned()),
        Some(_) if !has_address && properties_may_have(key, program, line) => {
            return Err(format!("--profile excludes other properties that may have {key}"));
        }
        Some(names) => names.concat(),
        // The line has an address, or the command means something else without one.
        None if has_address || option.ignores_variables => return Ok(None),
        // The line names no cluster, so look at the two environment variables.
        None => match [PROFILE_VARIABLE, BROKERS_VARIABLE].map(variable) {
            // The properties in the line may name the cluster themselves.
            _ if properties_may_have(key, program, line) => return Ok(None),
            // A file with other brokers does not get the registry of the default cluster.
            [None, None] if properties_may_have(BROKERS, program, line) => return Ok(None),
            // The line asks for something that needs no cluster, such as a list of backups.
            [None, None] if works_alone(option, line) => return Ok(None),
            [None, None] => match file::in_use() {
                None => return complete_with_dev(program, option, key, line),
                // A choice that somebody has made in a terminal must not redirect a script for Kafka.
                Some(_) if convention::is_kafkas() => return Ok(None),
                Some(name) => {
                    // Refuse this profile in the folder of a `vltava dev` that is another cluster.
                    check_project(&name)?;
                    is_remembered = true;
                    name
                }
            },
            [Some(_), Some(_)] => {
                return Err(format!("set {PROFILE_VARIABLE} or {BROKERS_VARIABLE}, not both"));
            }
            [Some(name), None] => name,
            [None, Some(brokers)] if key == BROKERS => {
                if !only_reads(program, verb, line) {
                    complain(&format!(
                        "Using {BROKERS_VARIABLE}: {}\n",
                        secrets::in_address(&brokers)
                    ));
                }
                line.add(option.name(), guesses::with_ports(&brokers));
                return Ok(None);
            }
            // The variable names brokers, but the command needs another kind of address.
            [None, Some(_)] => return Ok(None),
        },
    };

    let profile = Profile::load(&name)?;
    if !has_address {
        let address = property(&profile.properties, key)
            .ok_or_else(|| format!("{}: the profile has no {key}", profile.path))?;
        line.add(option.name(), address.trim().to_owned());
    }

    // Say which cluster is used before a change, and always if an earlier command has chosen it.
    let address = line.get(option.name()).or_else(|| line.get("bootstrap-controller"));
    let address = registry::without_users(&address.unwrap_or_default().join(","));
    if is_remembered || !only_reads(program, verb, line) {
        complain(&format!("Using the profile {name}: {}\n", secrets::in_address(&address)));
    }

    // A file of properties in the line takes the place of the profile's, so logins are not mixed.
    if files(program, line).next().is_none() {
        line.add("command-config", profile.path.clone());
    }
    Ok(Some(profile.registry_properties()))
}

/// Adds the cluster of a running `vltava dev` to `line`, if there is one. `option` is the command's
/// address option, and `key` the property that has its value.
fn complete_with_dev(
    program: &Program,
    option: &'static Opt,
    key: &str,
    line: &mut impl Line,
) -> Result<Option<Properties>, String> {
    let Some(dev) = dev::find_intended()? else { return Ok(None) };
    let profile = Profile::read(&dev.profile)?;
    complain(&format!("Using the cluster of 'vltava dev': {}\n", dev.name()));
    let address = property(&profile.properties, key)
        .ok_or("it offers no schema registry: name one with --registry")?;
    line.add(option.name(), address.to_owned());
    if files(program, line).next().is_none() {
        line.add("command-config", profile.path.clone());
    }
    Ok(Some(profile.registry_properties()))
}

/// Refuses the profile of `vltava profiles use` in the folder of a `vltava dev` that is another cluster.
fn check_project(name: &str) -> Result<(), String> {
    let profile = Profile::load(name)?;
    let configured = property(&profile.properties, BROKERS).unwrap_or_default();
    let brokers = configured.replace("localhost", "127.0.0.1");
    let project = dev::in_project();
    let mut dev_brokers = project.iter().flat_map(|dev| dev.brokers.split(','));
    let is_same_cluster =
        dev_brokers.any(|dev_broker| brokers.split(',').any(|broker| broker.trim() == dev_broker));
    match project.first() {
        Some(dev) if !is_same_cluster => Err(format!(
            "The profile {name} is in use, but this is the folder of a 'vltava dev'. Add {} or -b {}, \
             or run 'vltava profiles use --none'.",
            Command::new("").option("--profile", name),
            dev.brokers
        )),
        _ => Ok(()),
    }
}

/// Whether the line asks for something that needs no cluster, such as a list of backups.
fn works_alone(address: &Opt, line: &impl Line) -> bool {
    let is_optional = !address.is_required && address.group.is_none();
    line.get("validate-regex").is_some()
        || (is_optional && line.get("list").is_some() && line.get("to").is_some())
}

/// Whether a stray `word` may be the address or profile that the user meant, in a line that names no
/// cluster and would therefore get another one.
pub(crate) fn may_name_cluster(program: &Program, line: &impl Line, word: &str) -> bool {
    let lacks_address =
        program.address().is_some_and(|(option, _)| !has_address(program, option, line));
    let is_address = word.split(',').all(|entry| Address::parse(entry).is_ok());
    lacks_address
        && line.get("profile").is_none()
        && (is_address || file::names().iter().any(|name| name == word))
}

fn naming_options(line: &impl Line) -> Command {
    let mut options = Command::new("");
    for name in ["profile", "bootstrap-server", "command-config"] {
        if let Some(value) = line.get(name).and_then(|mut values| values.pop()) {
            options = options.option(&format!("--{name}"), value);
        }
    }
    options
}

/// Adds the options that lead an advised `command` to the cluster of this one.
pub fn on_this_cluster(command: Command) -> Command {
    match NAMED.get() {
        Some(options) => command.and(options),
        None => command,
    }
}

/// Whether the line has the address `option`, or one that takes its place.
fn has_address(program: &Program, option: &Opt, line: &impl Line) -> bool {
    let mut rivals =
        program.all_options().filter(|other| option.group.is_some() && other.group == option.group);
    line.get(option.name()).is_some() || rivals.any(|rival| line.get(rival.name()).is_some())
}

/// Whether the command needs a cluster, and the completed line has none.
pub(crate) fn lacks_cluster(program: &Program, line: &impl Line) -> bool {
    program
        .address()
        .is_some_and(|(option, _)| option.is_required && !has_address(program, option, line))
}

/// Whether a variable or `vltava profiles use` names a cluster.
pub fn is_chosen() -> bool {
    [PROFILE_VARIABLE, BROKERS_VARIABLE].into_iter().any(|name| variable(name).is_some())
        || file::in_use().is_some()
}

/// The trimmed value of a variable of the environment. An empty one counts as unset.
pub fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    if value.is_empty() { None } else { Some(value) }
}

/// The files of client properties in the line.
fn files<'a>(program: &Program, line: &'a impl Line) -> impl Iterator<Item = &'a str> {
    let declared = program.all_options().filter(|option| option.is_client_file).map(Opt::name);
    let names = Vec::from_iter(FILES.into_iter().chain(declared));
    names.into_iter().filter_map(|name| line.get(name)).flatten()
}

/// Whether the client properties in the line may have `key`. A pipe counts as having it, because
/// it can be read only once and so cannot be inspected here.
fn properties_may_have(key: &str, program: &Program, line: &impl Line) -> bool {
    let pairs: Vec<_> = PAIRS.into_iter().filter_map(|name| line.get(name)).flatten().collect();
    property(&tool::properties_in(&pairs), key).is_some()
        || files(program, line).any(|path| file_may_have(path, key))
}

fn file_may_have(path: &str, key: &str) -> bool {
    match std::fs::metadata(Path::new(path)) {
        Ok(metadata) if !metadata.is_file() && !metadata.is_dir() => true,
        // The tool reports a file that cannot be read.
        _ => user_file::read_settings(path).is_ok_and(|bytes| {
            vltava_config::parse_properties(&bytes)
                .is_ok_and(|properties| property(&properties, key).is_some())
        }),
    }
}

/// Whether the command is known to change nothing in the cluster.
fn only_reads(program: &Program, verb: &str, line: &impl Line) -> bool {
    // In `undo history`, the argument is the name of a topic.
    let is_verb = program.name == verb || program.verbs().any(|known_verb| known_verb == verb);
    let reads = READING_TOOLS.contains(&program.name)
        || (is_verb && READING_VERBS.contains(&verb))
        || READING_OPTIONS.iter().any(|name| line.get(name).is_some());
    let commits = program.name == "vltava console-consumer"
        && (line.get("group").is_some() || properties_may_have("group.id", program, line));
    reads && !commits && line.get("execute").is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::argparse::Parsed;
    use crate::help::commands::captures::CAPTURES;
    use crate::help::commands::cluster::CLUSTER;

    #[test]
    fn only_client_properties_replace_the_login_of_a_profile() {
        let mut line = Parsed::default();
        line.add("config", "file".to_owned());
        assert_eq!(files(&CAPTURES, &line).count(), 0);
        assert!(CLUSTER.helps().any(|help| files(help.program, &line).count() == 1));
    }
}
