//! The client's side of TLS: a tool, or a node that connects to another.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use super::identity::Identities;
use super::outlook::{ExpiryReport, Role};
use super::server::{named_authorities, trust_in};
use super::settings::{Files, Settings};
use super::trust::Trust;
use super::verifier::{ServerCheck, browser_verifier};
use super::{Lookup, store, suites};
use vltava_protocol::clock::Clock;

/// The clients of this process whose certificates are watched, each with its user.
static WATCHED: Mutex<Vec<(Weak<Client>, String, Role)>> = Mutex::new(Vec::new());

/// Trusted authorities, and the certificate that this side may show.
pub struct Client {
    settings: Settings,
    clock: Clock,
    checks_names: bool,
    is_for_https: bool,
    current: ArcSwap<Loaded>,
}

struct Loaded {
    config: Arc<ClientConfig>,
    identities: Arc<Identities>,
    trust: Arc<Trust>,
    files: Files,
}

impl Client {
    /// Reads the settings and the files that they name. An error names the setting, and never has a secret.
    pub fn load(settings: Lookup<'_>) -> Result<Self, String> {
        Self::load_at(settings, Clock::System)
    }

    /// Like [`load`](Self::load), for HTTPS. With the system's authorities, webpki judges the server:
    /// anybody can get a certificate from those, and no such certificate needs Java's rules.
    pub(crate) fn for_https(settings: Lookup<'_>) -> Result<Self, String> {
        Self::read(settings, Clock::System, true)
    }

    pub(super) fn load_at(settings: Lookup<'_>, clock: Clock) -> Result<Self, String> {
        Self::read(settings, clock, false)
    }

    fn read(settings: Lookup<'_>, clock: Clock, is_for_https: bool) -> Result<Self, String> {
        let settings = Settings::new(settings);
        let algorithm =
            settings.get("ssl.endpoint.identification.algorithm").map_or("https", str::trim);
        let checks_names = match algorithm {
            "" => false,
            algorithm if algorithm.eq_ignore_ascii_case("https") => true,
            algorithm => {
                return Err(format!(
                    "ssl.endpoint.identification.algorithm={algorithm} is not known: use https, or nothing to accept a \
                     certificate for any host"
                ));
            }
        };
        let current =
            ArcSwap::from_pointee(Loaded::read(&settings, &clock, checks_names, is_for_https)?);
        Ok(Self { settings, clock, checks_names, is_for_https, current })
    }

    /// The current configuration. Call this again for each connection.
    pub fn config(&self) -> Arc<ClientConfig> {
        self.current.load().config.clone()
    }

    /// Reloads the files if any has changed, and returns whether one had. On an error nothing changes. Does blocking
    /// file I/O.
    pub fn reload(&self) -> Result<bool, String> {
        let Some(renewed) = self.renewal()? else { return Ok(false) };
        self.current.store(Arc::new(renewed));
        Ok(true)
    }

    /// Reads the files again. Returns `None` if none has changed.
    fn renewal(&self) -> Result<Option<Loaded>, String> {
        if !self.current.load().files.have_changed() {
            return Ok(None);
        }
        Loaded::read(&self.settings, &self.clock, self.checks_names, self.is_for_https).map(Some)
    }

    /// Registers this client for [`Client::look_ahead`], for as long as it is held. `user` says in
    /// reports what the client is for.
    pub fn watched(self, user: String, role: Role) -> Arc<Self> {
        let client = Arc::new(self);
        let mut watched = WATCHED.lock();
        watched.retain(|(other, ..)| other.strong_count() > 0);
        watched.push((Arc::downgrade(&client), user, role));
        client
    }

    /// Adds to `outlook` the certificates that expire soon, and the changed files that are refused, of
    /// all watched clients of this process. Does blocking file I/O.
    pub fn look_ahead(outlook: &mut ExpiryReport) {
        let watched = WATCHED.lock().clone();
        for (client, user, role) in watched {
            let Some(client) = client.upgrade() else { continue };
            let loaded = client.current.load();
            outlook.add_stores(&user, role, &loaded.identities, &loaded.trust);
            if let Err(why) = client.renewal() {
                outlook.add_refusal(&user, &why, role == Role::Link);
            }
        }
    }

    /// The name that rustls expects for a connection to `host`.
    pub fn server_name(&self, host: &str) -> Result<ServerName<'static>, String> {
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        // An address may name a network interface: `fe80::1%eth0`.
        let bare = bare.split_once('%').map_or(bare, |(address, _)| address).trim_end_matches('.');
        match ServerName::try_from(bare.to_owned()) {
            Ok(name) => Ok(name),
            // Without host name checks, a placeholder IP address works: it is neither verified nor sent.
            Err(_) if !self.checks_names => Ok(IpAddr::V4(Ipv4Addr::UNSPECIFIED).into()),
            Err(_) => Err(format!("{host} is not a name that a certificate can have")),
        }
    }
}

impl Loaded {
    /// Reads the key store and the trust store, and builds the configuration of rustls. `checks_names`
    /// says that the server's certificate must be for the host's name. `is_for_https` marks a client of a
    /// web service, as opposed to one of Kafka's protocol.
    fn read(
        settings: &Settings,
        clock: &Clock,
        checks_names: bool,
        is_for_https: bool,
    ) -> Result<Self, String> {
        // `files` notes each file that is read, so that a later change can be noticed.
        let mut files = Files::default();
        let identities = Identities::new(store::key_entries(settings, &mut files)?)
            .map_err(|error| format!("the key store: {error}"))?;
        let identities = Arc::new(identities);

        let configured_authorities = named_authorities(settings, &mut files)?;
        let has_default_trust = configured_authorities.is_none()
            && checks_names
            && settings.filled("ssl.crl.location").is_none();
        let trust = Arc::new(trust_in(configured_authorities, settings, &mut files, clock)?);

        // HTTPS with default settings is verified by the rules of browsers (webpki). All else is
        // verified by `ServerCheck`, which follows Java's rules, as Kafka's clients do.
        let browser = if is_for_https && has_default_trust {
            browser_verifier(trust.certificates())
        } else {
            None
        };
        let verifier =
            browser.unwrap_or_else(|| Arc::new(ServerCheck { trust: trust.clone(), checks_names }));

        // `dangerous` is only how rustls admits a verifier other than its own.
        let builder = suites::builder(ClientConfig::builder_with_details, settings, clock)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let config = if identities.is_empty() {
            builder.with_no_client_auth()
        } else {
            builder.with_client_cert_resolver(identities.clone())
        };
        Ok(Self { config: Arc::new(config), identities, trust, files })
    }
}
