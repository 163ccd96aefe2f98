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

pub mod dev;
pub(crate) mod file;

use std::path::Path;

use crate::clients::registry;
use crate::help::{Opt, Program};
use crate::tool::{self, Properties, property};
use crate::{complain, user_file};
use file::Profile;

/// The property with the addresses of the brokers.
pub(crate) const BROKERS: &str = "bootstrap.servers";
pub(crate) const PROFILE_VARIABLE: &str = "VLTAVA_PROFILE";
const BROKERS_VARIABLE: &str = "VLTAVA_BOOTSTRAP_SERVER";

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
const READING_TOOLS: [&str; 7] = [
    "vltava broker-api-versions",
    "vltava cluster status",
    "vltava console-consumer",
    "vltava get-offsets",
    "vltava link",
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

/// A command line as either parser has read it.
pub(crate) trait Line {
    /// The values of an option; none if it was not given.
    fn get(&self, name: &str) -> Option<Vec<&str>>;

    fn add(&mut self, name: &'static str, value: String);
}

/// Adds the cluster of `--profile` or of the variables to a line. `verb` is its sub-command or first argument. Returns
/// the profile's properties for the registry; none without a profile.
pub(crate) fn complete(
    program: &Program,
    verb: &str,
    line: &mut impl Line,
) -> Result<Option<Properties>, String> {
    let Some((option, key)) = program.address() else { return Ok(None) };
    let has_address = has_address(program, option, line);
    let name = match line.get("profile").as_deref() {
        Some([_, _, ..]) => return Err("--profile is given twice".to_owned()),
        Some(_) if !has_address && properties_name(key, program, line) => {
            return Err(format!("--profile excludes other properties that may have {key}"));
        }
        Some(names) => names.concat(),
        None if has_address || option.ignores_variables => return Ok(None),
        None => match [PROFILE_VARIABLE, BROKERS_VARIABLE].map(variable) {
            [None, None] if dev::running().is_none() => return Ok(None),
            _ if properties_name(key, program, line) => return Ok(None),
            [None, None] => return Ok(complete_with_dev(program, (option, key), line)),
            [Some(_), Some(_)] => {
                return Err(format!("set {PROFILE_VARIABLE} or {BROKERS_VARIABLE}, not both"));
            }
            [Some(name), None] => name,
            [None, Some(brokers)] if key == BROKERS => {
                announce(program, verb, line, &format!("{BROKERS_VARIABLE}: {brokers}"));
                line.add(option.name(), brokers);
                return Ok(None);
            }
            [None, Some(_)] => return Ok(None),
        },
    };
    let profile = Profile::load(&name)?;
    if !has_address {
        let missing = || format!("{}: the profile has no {key}", profile.path);
        let address = property(&profile.properties, key).ok_or_else(missing)?;
        line.add(option.name(), address.trim().to_owned());
    }
    let address = line.get(option.name()).or_else(|| line.get("bootstrap-controller"));
    let address = registry::without_users(&address.unwrap_or_default().join(","));
    announce(program, verb, line, &format!("the profile {name}: {address}"));
    if files(program, line).next().is_none() {
        line.add("command-config", profile.path.clone());
    }
    Ok(Some(profile.of_registry()))
}

fn complete_with_dev(
    program: &Program,
    (option, key): (&'static Opt, &str),
    line: &mut impl Line,
) -> Option<Properties> {
    let profile = Profile::read(&dev::running()?).ok()?;
    let address = property(&profile.properties, key)?;
    complain(&format!("Using the cluster of 'vltava dev': {address}\n"));
    line.add(option.name(), address.to_owned());
    if files(program, line).next().is_none() {
        line.add("command-config", profile.path.clone());
    }
    Some(profile.of_registry())
}

/// Whether the line has the address `option`, or one that takes its place.
fn has_address(program: &Program, option: &Opt, line: &impl Line) -> bool {
    let is_rival = |other: &&Opt| option.group.is_some() && other.group == option.group;
    let mut rivals = program.all_options().filter(is_rival);
    line.get(option.name()).is_some() || rivals.any(|one| line.get(one.name()).is_some())
}

/// Whether the command needs a cluster, and the completed line has none.
pub(crate) fn lacks_cluster(program: &Program, line: &impl Line) -> bool {
    program.address().is_some_and(|(it, _)| it.is_required && !has_address(program, it, line))
}

/// Whether a variable names a cluster.
pub fn is_chosen() -> bool {
    [PROFILE_VARIABLE, BROKERS_VARIABLE].into_iter().any(|name| variable(name).is_some())
}

pub(crate) fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    Some(value).filter(|value| !value.is_empty())
}

/// The files of client properties in the line.
fn files<'a>(program: &Program, line: &'a impl Line) -> impl Iterator<Item = &'a str> {
    // In other tools than `cluster`, `--config` is a setting.
    let older = program.option("config").filter(|option| option.value() == Some("FILE"));
    FILES.into_iter().chain(older.map(Opt::name)).filter_map(|name| line.get(name)).flatten()
}

/// Whether the client properties in the line may have the address `key`. A pipe may: it can be read only once.
fn properties_name(key: &str, program: &Program, line: &impl Line) -> bool {
    let is_in_file = |path: &str| match std::fs::metadata(Path::new(path)) {
        Ok(found) if !found.is_file() && !found.is_dir() => true,
        // The tool reports a file that cannot be read.
        _ => user_file::read(path).is_ok_and(|bytes| {
            vltava_config::parse_properties(&bytes).is_ok_and(|all| property(&all, key).is_some())
        }),
    };
    let pairs: Vec<_> = PAIRS.into_iter().filter_map(|name| line.get(name)).flatten().collect();
    property(&tool::properties_in(&pairs), key).is_some() || files(program, line).any(is_in_file)
}

fn announce(program: &Program, verb: &str, line: &impl Line, source: &str) {
    let only_reads = READING_TOOLS.contains(&program.name)
        || READING_VERBS.contains(&verb)
        || READING_OPTIONS.iter().any(|name| line.get(name).is_some());
    if !only_reads {
        complain(&format!("Using {source}\n"));
    }
}
