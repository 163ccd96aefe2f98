//! Loads the configuration as `vltava server` does, but continues after each mistake: the setting is reported and
//! removed. Settings that only the running node has, by its arguments or its environment, are reported and added.
//!
//! This is a part of the check before Vltava replaces Kafka on a node (`Way::In`), or the reverse.
//! A finding is an *obstacle* (something will not work), a *difference*, or *unchecked*. Its
//! arguments are a category, its subject, the cause, and the operator's next step.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use regex::Regex;

use super::Way;
use super::judge::{back, keys};
use super::look::process::Process;
use super::look::protection;
use super::report::{Findings, list_some};
use crate::command::Failure;
use vltava_config::{
    BrokenReference, Config, JAAS_FILE, Overlay, Sources, SwitchEffect, is_true, java_switch,
    parse_list, parse_properties, strimzi, switch_effect,
};
use vltava_metadata::Image;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::collect::CollectMap;
use vltava_tools::user_file;

/// Configuration values by setting name.
pub(crate) type Settings = BTreeMap<String, String>;

/// The keys with the directories of a node.
const DIRECTORIES: [&str; 3] = ["log.dirs", "log.dir", "metadata.log.dir"];
/// The JVM system properties that the check can replace by a setting, each with that setting.
const STAND_INS: [(&str, &str); 5] = [
    (JAAS_FILE, JAAS_FILE),
    ("java.security.krb5.conf", "java.security.krb5.conf"),
    ("java.security.krb5.kdc", "java.security.krb5.kdc"),
    ("java.security.krb5.realm", "java.security.krb5.realm"),
    ("org.apache.kafka.sasl.oauthbearer.allowed.urls", "sasl.oauthbearer.allowed.urls"),
];

/// Whether a setting is true.
pub(crate) fn is_on(settings: &Settings, key: &str) -> bool {
    settings.get(key).is_some_and(|value| is_true(value))
}

/// A file and the overrides of the command line, as they are written.
pub(crate) struct Written {
    path: PathBuf,
    bytes: Vec<u8>,
    overrides: Vec<String>,
    /// The settings of the file and the overrides, without the environment. References are not resolved.
    settings: Settings,
}

impl Written {
    pub(crate) fn read(path: &Path, overrides: &[String]) -> Result<Self, Failure> {
        let unread =
            |why: &str| Failure::misread(format!("{} cannot be read: {why}", path.display()));
        let bytes = user_file::read_settings(path).map_err(|thrown| {
            if path.exists() { unread(&thrown.message) } else { unread("there is no such file") }
        })?;
        // Errors are ignored here: the configuration loader reports a mistake in the file.
        let mut settings: Settings =
            parse_properties(&bytes).unwrap_or_default().into_iter().collect_map();
        for text in overrides {
            let (name, value) = text.split_once('=').ok_or_else(|| {
                Failure::misread(format!("--override {text}: it should be key=value"))
            })?;
            settings.insert(name.trim().to_owned(), value.trim().to_owned());
        }
        Ok(Self { path: path.to_owned(), bytes, overrides: overrides.to_vec(), settings })
    }

    fn sources(&self, variables: Settings) -> Sources<'_> {
        Sources { file: Some(&self.path), variables, overrides: self.overrides.clone() }
    }

    /// The directories of the node, as far as they are known before its process is found.
    pub(crate) fn log_dirs(&self) -> Vec<PathBuf> {
        let resolved = self.sources(own_variables()).settings_without_vault().ok();
        let settings = resolved.as_ref().unwrap_or(&self.settings);
        let lists = DIRECTORIES.iter().filter_map(|key| settings.get(*key));
        lists.flat_map(|list| parse_list(list)).map(PathBuf::from).collect()
    }
}

/// The result of loading a node's configuration.
#[derive(Default)]
pub(crate) struct Loaded {
    /// All settings, including the invalid ones.
    pub(crate) settings: Settings,
    /// The configuration without the invalid settings; none if an essential one is missing.
    pub(crate) config: Option<Config>,
    /// The files that the node reads, besides those in its directories.
    pub(crate) files: BTreeSet<PathBuf>,
    /// The system properties of the running Kafka that Vltava needs too, and that the environment of the check lacks.
    pub(crate) missing_switches: Settings,
}

fn own_variables() -> Settings {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        let value = value.into_string().ok()?;
        Some((name, value))
    });
    variables.collect_map()
}

/// Loads the configuration, and reports each mistake in it. `written` is the file under check, with
/// the check's own overrides. `process` is the running node, if it was found; its overrides and
/// system properties are taken into account. The steps:
///
/// 1. Compares the settings with those of the running node, and resolves references and paths.
/// 2. Builds the configuration, without the settings that are wrong.
/// 3. Loads the certificates, the logins and the remote storage, as the server would.
///
/// If there is no usable configuration, the result has none, and the rest is reported as unchecked.
pub(crate) fn load(
    written: &Written,
    process: Option<&Process>,
    way: Way,
    findings: &mut Findings,
) -> Loaded {
    let mut sources = written.sources(own_variables());
    let file = written.path.display();
    // Kafka and Vltava read characters beyond ASCII differently. These settings are affected.
    for (name, value) in keys::check_encoding(&written.bytes, &file, way, findings) {
        // Use Kafka's reading of the paths: that is where the running node has created the directories.
        if way == Way::In && DIRECTORIES.contains(&name.as_str()) {
            sources.overrides.insert(0, format!("{name}={value}"));
        }
    }

    if let Some(process) = process {
        // Report the running node's `--override` arguments that the check lacks, and add them.
        let missing =
            keys::check_overrides(&process.line.overrides, &written.settings, way, findings);
        sources.overrides.extend(missing);
        compare_files(written, process, findings);
        compare_environments(written, process, way, findings);
    }

    let Some(mut settings) = resolve(sources, process, findings) else {
        return without_config(Loaded::default(), findings);
    };
    if way == Way::In && strimzi::is_from_operator(&settings) {
        // Under Strimzi's operator, Vltava's image adds the listener for metrics itself.
        let node_variables = process.and_then(|process| process.variables.clone());
        let metrics =
            strimzi::metrics_listener(&settings, &node_variables.unwrap_or_else(own_variables));
        if let Some((name, address)) = metrics {
            settings.insert(name.to_owned(), address);
        }
    }
    make_paths_absolute(&mut settings, process, way, findings);

    let mut loaded = Loaded { settings: settings.clone(), ..Loaded::default() };
    if way != Way::In {
        back::check_file(&written.settings, findings);
    }
    let Some(config) = keys::build_config(&mut settings, &file, way, findings) else {
        return without_config(loaded, findings);
    };

    match way {
        Way::In => keys::warnings(config.warnings(), &file, findings),
        Way::Back(_) => {
            back::check_config(&config, &protection::keys_in_pem(&config), findings);
            for name in protection::key_folders(&config) {
                let cause = "Kafka cannot read a folder as a key store";
                findings.obstacle(
                    "protection",
                    name,
                    cause,
                    "put key and certificates into one file",
                );
            }
        }
    }

    // Load certificates and logins as the running Kafka does, whose JVM options may name files.
    let config = match process {
        Some(process) if way == Way::In => {
            with_system_properties(config, process, &mut loaded.missing_switches)
        }
        _ => config,
    };

    keys::check_protection(&protection::look(&config), way, findings);
    if way == Way::In
        && let Some(why) = protection::closed_store(&config)
    {
        let next = "correct it, or the broker does not start: see docs/run/tiered-storage.md";
        findings.obstacle("tiered", "the remote storage", why, next);
    }
    // The files that the node reads, whose permissions are checked later.
    loaded.files = files(written, config.originals());
    Loaded { config: Some(config), ..loaded }
}

/// Reports that the rest cannot be checked without a configuration.
fn without_config(loaded: Loaded, findings: &mut Findings) -> Loaded {
    let cause = "they cannot be checked while settings are invalid";
    findings.unchecked(
        "setting",
        "directories, certificates, ports",
        cause,
        "correct the settings, and check again",
    );
    loaded
}

/// Adds the dynamic settings in the node's metadata `image` to the `loaded` configuration. Reports those
/// that Vltava would refuse, and checks the certificates and logins among them.
pub(crate) fn add_dynamic(
    loaded: &mut Loaded,
    image: Option<&Image>,
    way: Way,
    findings: &mut Findings,
) {
    let (Some(config), Some(image)) = (&loaded.config, image) else { return };
    // The empty name has the defaults of all brokers.
    let [cluster_wide, of_node] = ["", &config.node_id().to_string()]
        .map(|name| image.configs.get(ResourceType::BROKER, name).map(|map| &**map));
    let overlay = Overlay::new(cluster_wide, of_node);
    let (changed, refused) = config.with_valid_changes(overlay.clone());
    if way == Way::In {
        for line in refused {
            let next = "correct or delete it with `vltava configs --alter --entity-type brokers`";
            findings.obstacle(
                "dynamic-setting",
                format!("broker {}", config.node_id()),
                line,
                next,
            );
        }
    }

    // Load the certificates and logins again if dynamic settings may affect TLS or SASL.
    if !changed.dynamic_protection().is_empty() {
        keys::check_protection(&protection::look(&changed), way, findings);
    }
    loaded.files.extend(named_files(&overlay.broker));
    loaded.config = Some(changed);
}

/// Merges the settings of all sources, and resolves their references.
///
/// Each broken reference is reported. If it names a variable that the running node has, that value is
/// borrowed; otherwise the setting is left out. Returns `None` if the sources cannot be read.
fn resolve(
    mut sources: Sources<'_>,
    process: Option<&Process>,
    findings: &mut Findings,
) -> Option<Settings> {
    let node_variables = process.and_then(|process| process.variables.as_ref());
    let mut left_out: Vec<String> = Vec::new();
    // The loop ends, because each iteration resolves a variable or removes a setting.
    loop {
        // The inner error is a broken reference. If that is in a setting that has been blanked out
        // already, no further round would help.
        let BrokenReference { setting: name, provider, key, why } =
            match sources.settings_or_reference() {
                Ok(Ok((mut settings, remarks))) => {
                    keys::warnings(&remarks.warnings, &"the environment", findings);
                    settings.retain(|name, _| !left_out.contains(name));
                    return Some(settings);
                }
                Ok(Err(broken)) if !left_out.contains(&broken.setting) => broken,
                Ok(Err(broken)) => return unreadable(&broken, findings),
                Err(error) => return unreadable(&error, findings),
            };

        if provider == Some("env")
            && !sources.variables.contains_key(&key)
            && let Some((variable, value)) =
                node_variables.and_then(|variables| variables.get_key_value(&key))
        {
            let cause = format!(
                "it comes from the variable {variable}, which the running node has and this check has not"
            );
            findings.obstacle(
                "environment",
                name,
                cause,
                format!("set {variable} for the new node, and for this check"),
            );
            sources.variables.insert(variable.clone(), value.clone());
            continue;
        }

        let next = match provider {
            Some("secrets" | "configmaps") => {
                "run the check in the node's own pod, whose role must allow it to read this"
            }
            Some("vault") => "look at Vault and the settings vault.*: see docs/secure/vault.md",
            _ => {
                "correct the reference, or put the value into a file and name it by ${file:PATH:KEY}"
            }
        };
        findings.obstacle("provider", &name, why, next);
        // Blank the setting out, so that the next round gets past its reference.
        sources.overrides.push(format!("{name}="));
        left_out.push(name);
    }
}

fn unreadable(why: &dyn std::fmt::Display, findings: &mut Findings) -> Option<Settings> {
    findings.obstacle("setting", "the settings", why.to_string(), "correct the file");
    None
}

/// Compares the checked file with that of the running node.
fn compare_files(written: &Written, process: &Process, findings: &mut Findings) {
    let Some(path) = process.file() else { return };
    if process.has_file(&written.path) {
        return;
    }
    let Ok(running) = Written::read(&path, &[]) else { return };

    let mut running = running.settings;
    let mut checked = written.settings.clone();
    // Leave out the settings that the command line overrides: those are compared separately.
    for settings in [&mut running, &mut checked] {
        settings.retain(|name, _| !process.line.overrides.contains_key(name));
    }
    keys::compare_copy(&running, &checked, &path.display(), findings);
}

/// Reports the settings that Vltava would take from the environment of the running node, and that the
/// file lacks or has with another value. Kafka takes no settings from variables.
fn compare_environments(written: &Written, process: &Process, way: Way, findings: &mut Findings) {
    let Some(variables) = &process.variables else { return };
    let Ok((with_variables, _)) = written.sources(variables.clone()).settings() else { return };

    // The result has its references resolved, so a value that is a reference in the file differs in
    // any case, and does not count as changed.
    let changed = with_variables.iter().filter(|(name, value)| {
        written
            .settings
            .get(*name)
            .is_none_or(|in_file| in_file != *value && !in_file.contains("${"))
    });
    let names: Vec<_> = changed.map(|(name, _)| name).collect();
    if names.is_empty() {
        return;
    }

    let place = format!("the environment of process {}", process.pid);
    match way {
        Way::In => {
            let cause = format!(
                "Kafka ignores variables that Vltava would take as settings: {}",
                list_some(names)
            );
            findings.difference(
                "environment",
                place,
                cause,
                "do not pass them on to Vltava, unless you intend them",
            );
        }
        Way::Back(_) => {
            let cause = format!("Kafka takes no settings from variables: {}", list_some(names));
            findings.obstacle("environment", place, cause, "write them into the file");
        }
    }
}

/// Resolves relative paths in `settings` against the working directory of the running node, and reports
/// each as an obstacle. Does nothing if this check runs in the same directory.
fn make_paths_absolute(
    settings: &mut Settings,
    process: Option<&Process>,
    way: Way,
    findings: &mut Findings,
) {
    let Some(node_directory) = process.and_then(|process| process.directory.as_ref()) else {
        return;
    };
    if std::env::current_dir().is_ok_and(|directory| directory == *node_directory) {
        return;
    }

    for (name, value) in settings.iter_mut() {
        let paths = parse_list(value);
        let is_path = DIRECTORIES.contains(&name.as_str()) || name.ends_with(".location");
        if is_path && paths.iter().any(|path| Path::new(path).is_relative()) {
            let absolute = paths
                .iter()
                .map(|path| node_directory.join(path).display().to_string())
                .collect::<Vec<_>>()
                .join(",");
            let cause =
                format!("{value} depends on the directory in which {} starts", way.successor());
            findings.obstacle("path", name, cause, format!("write {name}={absolute}"));
            *value = absolute;
        }
    }
}

/// Returns the configuration as it would be with the system properties of the running Kafka. Those
/// that Vltava needs, and that this check lacks, are added to `missing`.
fn with_system_properties(config: Config, process: &Process, missing: &mut Settings) -> Config {
    let mut settings = config.originals().clone();
    // The security protocols that the node uses, on its listeners and towards the controllers.
    let protocols: Vec<_> = config
        .listeners()
        .iter()
        .map(|listener| listener.security_protocol)
        .chain(config.security_protocol(&config.controller_listener_name()))
        .collect();
    let has_logins = protocols.iter().any(|protocol| protocol.has_sasl());
    let has_tls = protocols.iter().any(|protocol| protocol.has_tls());

    for (name, value) in process.line.switches() {
        // A stand-in is a setting that has the same effect as the system property.
        let stand_in = STAND_INS.iter().find(|(switch, _)| *switch == name).map(|(_, key)| *key);
        // The check has the property already if its own environment sets it, or has its stand-in.
        let is_given =
            java_switch(name).is_some() || stand_in.is_some_and(|key| settings.contains_key(key));
        // All properties that Vltava reads are for logins or for TLS. Skip those that this node has
        // no use for.
        let is_used = has_logins || (has_tls && name.starts_with("javax.net.ssl."));
        if switch_effect(name) != SwitchEffect::Read || is_given || !is_used {
            continue;
        }

        // A relative path is relative to the running node's directory. A value with `:` or `=` is
        // not taken for a plain path.
        let is_path = name == JAAS_FILE || name.ends_with(".conf") || name.ends_with(".trustStore");
        let value = match &process.directory {
            Some(directory) if is_path && !value.contains([':', '=']) => {
                directory.join(value).display().to_string()
            }
            _ => value.to_owned(),
        };
        if let Some(key) = stand_in {
            settings.insert(key.to_owned(), value.clone());
        }
        missing.insert(name.to_owned(), value);
    }

    let Ok(changed) = Config::from_map(settings) else { return config };
    // The JAAS file is not needed if the logins in the settings suffice: they take precedence.
    if missing.contains_key(JAAS_FILE) && protection::look(&config).errors.is_empty() {
        missing.remove(JAAS_FILE);
    }
    changed
}

/// The configuration file and the files that it names.
fn files(written: &Written, settings: &Settings) -> BTreeSet<PathBuf> {
    let mut files = named_files(settings);
    files.insert(written.path.clone());
    let reference =
        Regex::new(r"\$\{[^}:]*:(/[^}]*):([^}:]*)\}").expect("the pattern is a constant");
    for captures in written.settings.values().flat_map(|value| reference.captures_iter(value)) {
        let path = Path::new(&captures[1]);
        files.insert(if path.is_dir() { path.join(&captures[2]) } else { path.to_owned() });
    }
    files
}

/// The files that the settings name: key stores, JAAS files, keytabs and the like.
fn named_files(settings: &Settings) -> BTreeSet<PathBuf> {
    let file_settings = settings.iter().filter(|(name, _)| {
        name.ends_with(".location") || *name == JAAS_FILE || *name == "java.security.krb5.conf"
    });
    let lists = file_settings.flat_map(|(_, list)| parse_list(list));
    let mut files: BTreeSet<PathBuf> = lists.map(PathBuf::from).collect();

    let jaas_file = java_switch(JAAS_FILE).or_else(|| settings.get(JAAS_FILE).cloned());
    let jaas = jaas_file.as_ref().and_then(|path| user_file::read_text(path).ok());
    files.extend(
        jaas_file.into_iter().chain(java_switch("java.security.krb5.conf")).map(PathBuf::from),
    );

    let keytab = Regex::new(r#"keyTab\s*=\s*"?([^"\s;]+)"#).expect("the pattern is a constant");
    let matches = settings.values().chain(&jaas).flat_map(|text| keytab.captures_iter(text));
    files.extend(matches.map(|captures| PathBuf::from(&captures[1])));
    files
}
