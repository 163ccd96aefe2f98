//! Finds, reads and checks the file of a profile, which has the client properties for one cluster. An
//! error names file, line and cause, and never a secret.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::{BROKERS, variable};
use crate::clients::{client_config, registry};
use crate::tool::{Properties, property};
use crate::user_file;
use vltava_config::parse_properties;
use vltava_protocol::advice::Command;
use vltava_protocol::encoding;

/// What follows a profile's name in the name of its file.
pub const ENDING: &str = ".properties";
/// The settings that belong to one run. In a profile, every consumer would move the offsets of that group.
const OF_ONE_RUN: [&str; 4] =
    ["group.id", "group.instance.id", "transactional.id", "auto.offset.reset"];

/// A checked profile.
pub struct Profile {
    /// The file that it was read from.
    pub path: String,
    /// The properties of Java's clients that it sets.
    pub properties: Properties,
}

impl Profile {
    /// Reads and checks the profile with this name.
    pub fn load(name: &str) -> Result<Self, String> {
        let file = folder()?.join(format!("{name}{ENDING}"));
        match file.try_exists() {
            Ok(exists) if !exists || name.contains('/') => Err(missing(name)),
            _ => Self::read(&file),
        }
    }

    pub(crate) fn read(file: &Path) -> Result<Self, String> {
        let path = file.display().to_string();
        let metadata = std::fs::metadata(file).map_err(|error| format!("{path}: {error}"))?;
        let mode = metadata.permissions().mode();
        let bytes = user_file::read_settings(file).map_err(|thrown| thrown.message)?;
        let properties = parse_properties(&bytes).map_err(|why| format!("{path}, {why}"))?;
        let profile = Self { path, properties };

        // The file is private if neither the group nor others have any permission.
        let Err((index, why)) = profile.check(mode & 0o077 == 0) else {
            client_config::accept(profile.properties.iter().map(|(name, _)| name));
            return Ok(profile);
        };
        Err(match index.and_then(|index| first_lines(&bytes).get(index).copied()) {
            Some(line) => format!("{}, line {line}: {why}", profile.path),
            None => format!("{}: {why}", profile.path),
        })
    }

    /// The properties for a client of the registry.
    pub fn registry_properties(&self) -> Properties {
        registry::registry_properties(&self.properties)
    }

    /// Checks each property, and that TLS and the login can be set up. Secrets are refused unless
    /// the file `is_private`. The error has the index of the property to blame, if there is one.
    pub fn check(&self, is_private: bool) -> Result<(), (Option<usize>, String)> {
        let properties = &self.properties;
        // With a config provider, a value may be a reference such as `${file:PATH:KEY}`.
        let has_providers = property(properties, "config.providers").is_some();
        for (index, (name, value)) in properties.iter().enumerate() {
            let value = value.trim();
            let has_reference = has_providers && value.contains("${");
            let is_reference = has_reference && value.starts_with("${") && value.ends_with('}');
            if let Err(why) = check_setting(name, value, has_reference) {
                return Err((Some(index), why));
            }

            let mut earlier = properties[..index].iter();
            if earlier.any(|(other, old)| other == name && old.trim() != value) {
                return Err((Some(index), format!("{name} has another value in an earlier line")));
            }
            if !is_private && !is_reference && is_secret(name, value) {
                let why = format!(
                    "{name} is a secret, and others may read the file: {}",
                    Command::new("chmod 600").operand(&self.path)
                );
                return Err((Some(index), why));
            }
        }

        // References are resolved only when the profile is used, so TLS and the login cannot be
        // tried out now.
        if has_providers {
            return Ok(());
        }
        client_config::check_security(properties).map_err(|why| (self.blamed_by(&why), why))
    }

    /// The index of the property that the error `why` names first. An error that speaks of JAAS and
    /// names none is about `sasl.jaas.config`.
    fn blamed_by(&self, why: &str) -> Option<usize> {
        let text = format!("{why} {}", if why.contains("JAAS") { "sasl.jaas.config" } else { "" });
        let mentions = self.properties.iter().enumerate().filter_map(|(index, (name, _))| {
            let position = text.find(name.as_str())?;
            Some((position, index))
        });
        mentions.min().map(|(_, index)| index)
    }
}

/// The folder of the profiles.
pub fn folder() -> Result<PathBuf, String> {
    let home = || Some(Path::new(&variable("HOME")?).join(".config"));
    let folder = variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(home);
    Ok(folder.ok_or("profiles need HOME or XDG_CONFIG_HOME")?.join("vltava/profiles"))
}

/// The file with the name that `vltava profiles use` has chosen.
pub fn choice() -> Result<PathBuf, String> {
    Ok(folder()?.with_file_name("profile-in-use"))
}

/// The name in that file.
pub fn in_use() -> Option<String> {
    // The results of unit tests must not depend on their user's choice.
    if cfg!(test) {
        return None;
    }
    let name = std::fs::read_to_string(choice().ok()?).ok()?;
    Some(name.trim().to_owned())
}

/// The names of all profiles, sorted.
pub fn names() -> Vec<String> {
    let files = folder().into_iter().flat_map(std::fs::read_dir).flatten().flatten();
    let mut names: Vec<_> = files
        .filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(ENDING)?.to_owned()))
        .collect();
    names.sort_unstable();
    names
}

fn missing(name: &str) -> String {
    let names = names();
    let folder = folder().unwrap_or_default();
    let contents =
        if names.is_empty() { format!("no file NAME{ENDING}") } else { names.join(", ") };
    format!(
        "there is no profile '{name}': {} has {contents}. 'vltava profiles create' makes one",
        folder.display()
    )
}

/// Checks one setting. A value that has a reference is checked only when it is used.
fn check_setting(name: &str, value: &str, has_reference: bool) -> Result<(), String> {
    let is_known = registry::has(name) || client_config::is_known(name);
    // Any other text may be a piece of a password that has lost its line.
    let is_name = name.contains('.')
        && name.chars().all(|letter| letter.is_ascii_alphabetic() || "._".contains(letter))
        && !value.is_empty();
    match name {
        "sasl.username" | "sasl.password" | "sasl.mechanisms" => {
            Err(format!("{name} is librdkafka's: use sasl.mechanism and sasl.jaas.config"))
        }
        _ if OF_ONE_RUN.contains(&name) => {
            Err(format!("{name} would apply to every command: give it in the command line"))
        }
        _ if !is_known && is_name => Err(format!("no client has the setting {name}")),
        _ if !is_known => Err(format!(
            "this is not a setting such as {BROKERS}=HOST:PORT. If it continues the line before, end that with \\"
        )),
        _ if client_config::has_swallowed(name, value) => Err(client_config::swallowed(name)),
        _ if has_reference => Ok(()),
        _ if registry::has(name) => registry::check(name, value),
        _ => client_config::check_value(name, value),
    }
}

fn is_secret(name: &str, value: &str) -> bool {
    const ENDINGS: [&str; 8] = [
        ".jaas.config",
        ".password",
        ".passphrase",
        ".secret",
        ".secret.id",
        ".token",
        ".keystore.key",
        ".user.info",
    ];
    (!value.is_empty() && ENDINGS.iter().any(|ending| name.ends_with(ending)))
        || (name == registry::URL && value.contains('@'))
}

/// The number of the line in which each property begins.
fn first_lines(bytes: &[u8]) -> Vec<usize> {
    let text = encoding::decode_lossy(bytes).unwrap_or_default().replace("\r\n", "\n");
    let mut numbers = Vec::new();
    let mut continues = false;
    for (index, line) in text.split(['\n', '\r']).enumerate() {
        let line = line.trim_start_matches([' ', '\t', '\u{c}']);
        if !continues {
            if line.is_empty() || line.starts_with(['#', '!']) {
                continue;
            }
            numbers.push(index + 1);
        }
        // An odd number of backslashes at the end continues the property in the next line.
        continues = (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
    }
    numbers
}
