//! A dry run of the start, for `vltava config check`: it loads the same `settings`. Opens no port, and changes no file.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::settings::{Http, Loaded};
use crate::wiring::{console, registry};
use vltava_config::Config;
use vltava_controller::names;
use vltava_log::encryption::MasterKeys;
use vltava_log::files::disk::Disk;
use vltava_network::vault::wait_for;
use vltava_objects::archive::Dependencies;
use vltava_protocol::clock::Clock;
use vltava_protocol::error::Error;
use vltava_security::listener::{ListenerSecurity, ldap_directory};

/// The errors and warnings that a start would produce.
pub struct Rehearsal {
    /// The protection of each listener, in the order of the setting.
    pub listeners: Vec<Result<ListenerSecurity, String>>,
    /// The reason why the node could not connect to others.
    pub outbound: Option<Error>,
    /// The other problems that would fail the node's start.
    pub errors: Vec<String>,
    /// The problems that would not prevent the node's start.
    pub warnings: Vec<String>,
    /// The settings that name a topic which cannot be created.
    pub invalid_topics: Vec<&'static str>,
    /// The problems of master keys that Vault has not given.
    pub missing_keys: Vec<String>,
    /// The reason why the directory cannot be searched, and whether the settings are the cause.
    pub directory: Option<(bool, String)>,
}

/// Dry-runs a node's start, and collects all errors and warnings. `resolve` gives a host's address.
pub fn rehearse(config: &Config, resolve: &dyn Fn(&str) -> Option<IpAddr>) -> Rehearsal {
    let resolve_endpoint = |endpoint: Option<(&str, u16)>| {
        endpoint.and_then(|(host, port)| Some(SocketAddr::new(resolve(host)?, port)))
    };

    // No cache directory is given, or the store would remove the cache files of a running node.
    let dependencies =
        Dependencies { files: Arc::new(Disk), cache_dir: None, clock: Clock::System, store: None };
    let Loaded {
        keys,
        tables,
        archive,
        remote_metadata,
        outbound,
        listeners,
        balancers,
        policy,
        http,
    } = Loaded::load(config, dependencies);

    // An HTTP listener that others can reach may need logins, which depends on the address that it
    // would get. `gate` says whether the console asks for a login. For the schema registry,
    // `users_of` is the broker listener whose users may log in, if there is one.
    let Http { agent, console, registry } = http;
    let console =
        console.and_then(|loaded| match loaded.zip(resolve_endpoint(config.console_listener())) {
            Some(((gate, _), address)) => {
                console::check_exposure(config, address, gate.needs_login())
            }
            None => Ok(()),
        });
    let registry = registry.and_then(|loaded| {
        match loaded.zip(resolve_endpoint(config.schema_registry_listener())) {
            Some(((users_of, _), address)) => {
                registry::check_exposure(config, address, users_of.is_some())
            }
            None => Ok(()),
        }
    });

    // Collect the problems of the master keys that are stored encrypted (wrapped) and cannot be
    // had, and the warnings about tiered storage.
    let wrapped = keys.iter().flat_map(MasterKeys::wrapped);
    let missing_keys = wrapped.filter_map(|key| key.problem_line()).collect();
    let store_warnings = archive.iter().flatten().flat_map(|(_, warnings)| warnings);
    let metadata_warnings =
        remote_metadata.iter().flatten().flat_map(|settings| &settings.warnings);
    let warnings = store_warnings.chain(metadata_warnings).cloned().collect();

    let errors = [
        console.err(),
        registry.err(),
        agent.err(),
        keys.err(),
        tables.err(),
        balancers.err(),
        policy.err(),
        archive.err(),
        remote_metadata.err(),
        crate::opening::check_voters(config, &Disk).err(),
    ];
    let errors = errors.iter().flatten().map(ToString::to_string).collect();

    // If an LDAP directory is configured, try a search in it, and keep the error. LDAP settings
    // that cannot be read are reported by the check of the listeners.
    let has_directory = config.originals().contains_key("ldap.java.naming.provider.url");
    let directory = if has_directory && let Ok(directory) = ldap_directory(config) {
        wait_for(directory.try_search()).err()
    } else {
        None
    };

    Rehearsal {
        listeners,
        outbound: outbound.err(),
        errors,
        warnings,
        invalid_topics: invalid_topics(config),
        missing_keys,
        directory,
    }
}

/// The settings whose value is not a valid name for a topic.
fn invalid_topics(config: &Config) -> Vec<&'static str> {
    let settings = [
        ("audit.log.topic", config.audit_log_topic()),
        ("schema.registry.topic", config.schema_registry_topic()),
    ];
    let is_invalid = |name: &str| !name.is_empty() && names::validate(name).is_err();
    settings.into_iter().filter(|(_, name)| is_invalid(name)).map(|(key, _)| key).collect()
}
