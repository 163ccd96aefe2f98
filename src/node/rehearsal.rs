//! A dry run of the startup steps for the console, the schema registry, master keys and remote storage, for `vltava
//! config check`. Opens no port, asks no server but Vault and the directory, and changes no file.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::opening;
use crate::wiring::console::Console;
use crate::wiring::registry::Gateway;
use crate::wiring::tables::Destination;
use crate::wiring::tiering;
use vltava_config::{Config, MetadataSettings};
use vltava_log::encryption::MasterKeys;
use vltava_log::files::disk::Disk;
use vltava_network::vault::wait_for;
use vltava_objects::archive::{self, Archive};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_requests::api::policy::Policy;
use vltava_security::listener::directory_of;

/// The errors and warnings that a start would produce.
#[derive(Debug, Default)]
pub struct Rehearsal {
    /// The problems that would fail the node's start.
    pub errors: Vec<String>,
    /// The problems that would not prevent the node's start.
    pub warnings: Vec<String>,
    /// The problems of master keys that Vault has not given.
    pub missing_keys: Vec<String>,
    /// The reason why the directory cannot be searched, and whether the settings are the cause.
    pub directory: Option<(bool, String)>,
}

/// Dry-runs a node's start. `resolve` gives a host's address; a listener whose host has none is skipped.
pub fn rehearse(config: &Config, resolve: &dyn Fn(&str) -> Option<IpAddr>) -> Rehearsal {
    let address = |endpoint: Option<(&str, u16)>| {
        endpoint.and_then(|(host, port)| Some(SocketAddr::new(resolve(host)?, port)))
    };
    let console = address(config.console_listener());
    let registry = address(config.schema_registry_listener().filter(|_| config.is_broker()));
    let keys = opening::master_keys(config);
    let wrapped = keys.iter().flat_map(MasterKeys::wrapped);
    let missing_keys = wrapped.filter_map(|key| key.problem_line()).collect();
    let errors = [
        console.and_then(|at| Console::protect(config, at).err()),
        registry.and_then(|at| Gateway::protect(config, at).err()),
        keys.err(),
        Destination::open(config, None).err(),
        Policy::of(config, &Clock::System).err().map(Error::Config),
    ];
    let errors = errors.iter().flatten().map(ToString::to_string).collect();
    // The check of the listeners reports settings that cannot be read.
    let has_directory = config.originals().contains_key("ldap.java.naming.provider.url");
    let directory = has_directory.then(|| directory_of(config).ok()).flatten();
    let directory = directory.and_then(|directory| wait_for(directory.try_search()).err());
    let mut found = Rehearsal { errors, warnings: Vec::new(), missing_keys, directory };
    if tiering::is_on(config) {
        let of_metadata = MetadataSettings::of(config).map(|settings| settings.warnings);
        for outcome in [open_store(config), of_metadata] {
            match outcome {
                Ok(warnings) => found.warnings.extend(warnings),
                Err(why) => found.errors.push(why),
            }
        }
    }
    found
}

/// Opens the configured remote storage as a check, and returns the warnings about its settings.
fn open_store(config: &Config) -> Result<Vec<String>, String> {
    let settings = tiering::store_settings(config)?;
    // No cache directory is given, or the store would remove the cache files of a running node.
    let dependencies = archive::Dependencies {
        files: Arc::new(Disk),
        cache_dir: None,
        clock: Clock::System,
        store: None,
    };
    Archive::open(&settings, dependencies)?;
    Ok(settings.warnings().to_vec())
}
