//! Everything that a start loads from the settings and from the files that they name, and that can
//! fail.
//!
//! The start and `vltava config check` both take [`Loaded`] apart without `..`, so neither compiles while it leaves a
//! value out. The wiring gets these values, and parses no setting itself.

use std::sync::Arc;

use crate::opening;
use crate::wiring::console::Console;
use crate::wiring::registry::Gateway;
use crate::wiring::tables::Destination;
use crate::wiring::{strimzi, tiering};
use vltava_config::{Config, MetadataSettings};
use vltava_log::encryption::MasterKeys;
use vltava_network::tls;
use vltava_objects::archive::{self, Archive};
use vltava_protocol::error::Error;
use vltava_requests::api::policy::Policy;
use vltava_requests::net::proxy;
use vltava_security::cidr::Range;
use vltava_security::listener::ListenerSecurity;
use vltava_security::outbound::Outbound;
use vltava_web::console::gate::Gate;

/// The logins and the certificate of an HTTP listener; none if the node does not have that listener.
pub(crate) type Protected<Logins> = Option<(Logins, Option<tls::Server>)>;

/// The protection of the HTTP listeners.
pub(crate) struct Http {
    pub(crate) agent: Result<Option<tls::Server>, Error>,
    pub(crate) console: Result<Protected<Gate>, Error>,
    pub(crate) registry: Result<Protected<Option<String>>, Error>,
}

/// The loaded values. Each has a result of its own, so that the check can name all mistakes at
/// once.
pub(crate) struct Loaded {
    pub(crate) keys: Result<MasterKeys, Error>,
    pub(crate) tables: Result<Option<Destination>, Error>,
    /// The store of tiered storage, with the warnings about its settings.
    pub(crate) archive: Result<Option<(Archive, Vec<String>)>, Error>,
    pub(crate) remote_metadata: Result<Option<MetadataSettings>, Error>,
    pub(crate) outbound: Result<Outbound, Error>,
    /// In the order of the setting `listeners`.
    pub(crate) listeners: Vec<Result<ListenerSecurity, String>>,
    pub(crate) balancers: Result<Vec<Range>, Error>,
    pub(crate) policy: Result<Option<Arc<Policy>>, Error>,
    pub(crate) http: Http,
}

impl Loaded {
    /// Loads all values. Opens no port, and changes no file outside the cache that `dependencies`
    /// may name.
    pub(crate) fn load(config: &Config, dependencies: archive::Dependencies) -> Self {
        let clock = dependencies.clock.clone();
        let remote_metadata = tiering::is_on(config).then(|| MetadataSettings::from_config(config));
        let listeners = config.listeners().iter();
        Self {
            keys: opening::master_keys(config),
            tables: Destination::open(config, dependencies.store.clone()),
            archive: tiering::open_store(config, dependencies).map_err(Error::Config),
            remote_metadata: remote_metadata.transpose().map_err(Error::Config),
            outbound: Outbound::load(config).map_err(Error::Config),
            listeners: listeners
                .map(|listener| ListenerSecurity::load(config, &listener.name))
                .collect(),
            balancers: proxy::balancers(config).map_err(Error::Config),
            policy: Policy::from_config(config, &clock).map_err(Error::Config),
            http: Http {
                agent: strimzi::protect_agent(config),
                console: Console::protect(config),
                registry: Gateway::protect(config),
            },
        }
    }
}
