//! Loads the certificates, logins and master keys of a node, with the loaders of the server.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use vltava_config::Config;
use vltava_log::encryption::{KeyFile, MasterKeys, WrappedKey};
use vltava_log::files::disk::Disk;
use vltava_objects::archive::{self, Archive, Dependencies};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;
use vltava_security::listener::ListenerSecurity;
use vltava_security::outbound::Outbound;
use vltava_tools::key_file;
use vltava_tools::user_file;

/// The result of loading a node's certificates, logins and master keys.
#[derive(Debug, Default)]
pub(crate) struct Protection {
    /// Each error with the listeners or other places that have it.
    pub(crate) errors: BTreeMap<String, Vec<String>>,
    /// For each listener, the certificate that expires first: the time left, its subject, its expiry date.
    pub(crate) endings: BTreeSet<(Millis, String, String)>,
}

/// Loads the security settings of each listener and of outbound connections, and the master keys for
/// encrypted topics. Returns what fails to load, and when certificates expire.
pub(crate) fn look(config: &Config) -> Protection {
    let mut protection = Protection::default();
    let now = Clock::System.now();
    for listener in config.listeners() {
        match ListenerSecurity::load(config, &listener.name) {
            Ok(security) => {
                if let Some(certificate) = security.tls.and_then(|server| server.first_to_end()) {
                    let left_ms = certificate.ends_at_ms - now;
                    protection.endings.insert((left_ms, certificate.subject, certificate.end));
                }
            }
            Err(why) => protection
                .errors
                .entry(why)
                .or_default()
                .push(format!("listener {}", listener.name)),
        }
    }

    if let Err(why) = Outbound::load(config) {
        protection.errors.entry(why).or_default().push("connections to other nodes".to_owned());
    }
    for why in problems_of_keys(config) {
        protection.errors.entry(why).or_default().push("encryption.keys.location".to_owned());
    }
    protection
}

/// The problems of the key file, and of the master keys that a broker would not get from Vault.
fn problems_of_keys(config: &Config) -> Vec<String> {
    let path = config.encryption_keys_location();
    match path {
        "" => Vec::new(),
        _ if !config.is_broker() => KeyFile::open(Path::new(path)).err().into_iter().collect(),
        _ => match key_file::open(path, || Ok(config.originals().clone())) {
            Ok(file) => MasterKeys::new(file)
                .wrapped()
                .iter()
                .filter_map(WrappedKey::problem_line)
                .collect(),
            Err(why) => vec![why],
        },
    }
}

/// The reason why remote storage with valid settings cannot be opened, such as a wrong key. Sends no request.
pub(crate) fn closed_store(config: &Config) -> Option<String> {
    if !config.is_broker() || !config.remote_log_storage_system_enable() {
        return None;
    }
    let class = config.remote_log_storage_manager_class_name().unwrap_or_default();
    let prefix = config.remote_log_storage_manager_impl_prefix();
    let settings =
        archive::Settings::parse(class, prefix, &config.remote_storage_settings()).ok()?;
    // No cache directory: opening one would remove the files of a running node.
    let dependencies =
        Dependencies { files: Arc::new(Disk), cache_dir: None, clock: Clock::System, store: None };
    Archive::open(&settings, dependencies).err()
}

/// The settings that name a folder as a key store.
pub(crate) fn key_folders(config: &Config) -> impl Iterator<Item = &String> {
    let stores =
        config.originals().iter().filter(|(name, _)| name.ends_with("ssl.keystore.location"));
    stores.filter(|(_, path)| Path::new(path).is_dir()).map(|(name, _)| name)
}

/// The settings with a private key in PEM, each with the text that has it.
pub(crate) fn keys_in_pem(config: &Config) -> Vec<(String, String)> {
    let mut keys = Vec::new();
    for (name, value) in config.originals() {
        if name.ends_with("ssl.keystore.location") {
            if let Ok(text) = user_file::read_text(value) {
                keys.push((name.clone(), text));
            }
        } else if name.ends_with("ssl.keystore.key") {
            keys.push((name.clone(), value.clone()));
        }
    }
    keys
}
