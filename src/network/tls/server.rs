//! The server's side of TLS: one listener.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::crypto::ring::Ticketer;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::time_provider::TimeProvider;

use super::certificate::Certificate;
use super::identity::Identities;
use super::outlook::{ExpiryReport, Role};
use super::path::Peer;
use super::revocation::Revocations;
use super::rules::Rules;
use super::settings::{Files, Settings};
use super::trust::Trust;
use super::verifier::ClientCheck;
use super::{Client, Lookup, PeerChain, host, name, store, suites, trial};
use vltava_protocol::clock::Clock;
use vltava_protocol::der::time;
use vltava_protocol::principal::Groups;
use vltava_protocol::types::Millis;

/// The principal of a client without a certificate.
const ANONYMOUS: &str = "User:ANONYMOUS";

/// Where systems keep the certificates of public authorities. Java brings its own.
const PUBLIC_AUTHORITIES: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Certificates, keys and rules of a listener.
pub struct Server {
    settings: Settings,
    clock: Clock,
    /// Whether nodes use the listener among themselves.
    is_for_nodes: bool,
    rules: Rules,
    /// The attribute of a client's subject that has its groups.
    groups_attribute: Option<&'static [u8]>,
    current: ArcSwap<Loaded>,
    /// Whether changed files were refused because their trust store did not accept their own certificate.
    awaits_trust: AtomicBool,
}

/// The reason why changed files are not used.
struct Refused {
    why: String,
    /// Whether the node could start with them, and join the others.
    allows_restart: bool,
}

impl From<String> for Refused {
    fn from(why: String) -> Self {
        Self { why, allows_restart: false }
    }
}

/// The expiry of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The certificate's subject.
    pub subject: String,
    /// The expiry time.
    pub ends_at_ms: Millis,
    /// The expiry time as readable text.
    pub end: String,
}

struct Loaded {
    config: Arc<ServerConfig>,
    identities: Arc<Identities>,
    trust: Arc<Trust>,
    files: Files,
    /// A TLS client with the same settings, standing in for another node; none on a listener that nodes do not use.
    node: Option<Client>,
}

impl Server {
    /// Reads the settings and the files that they name. An error names the setting, and never has a secret.
    pub fn load(settings: Lookup<'_>) -> Result<Self, String> {
        Self::load_at(settings, Clock::System, false)
    }

    /// Like `load`, for an inter-node listener. As in Kafka, nodes must be able to connect to each other with these
    /// settings.
    pub fn load_for_nodes(settings: Lookup<'_>) -> Result<Self, String> {
        Self::load_at(settings, Clock::System, true)
    }

    pub(super) fn load_at(
        settings: Lookup<'_>,
        clock: Clock,
        is_for_nodes: bool,
    ) -> Result<Self, String> {
        let settings = Settings::new(settings);
        let rules =
            Rules::read(settings.filled("ssl.principal.mapping.rules").unwrap_or("DEFAULT"))
                .map_err(|error| format!("ssl.principal.mapping.rules: {error}"))?;
        let groups_attribute = settings
            .filled("ssl.groups.attribute")
            .map(name::attribute)
            .transpose()
            .map_err(|why| format!("ssl.groups.attribute: {why}"))?;

        let loaded = Loaded::read(&settings, &clock, is_for_nodes)?;
        loaded.try_with_itself()?;
        let current = ArcSwap::from_pointee(loaded);
        let awaits_trust = AtomicBool::new(false);
        Ok(Self { settings, clock, is_for_nodes, rules, groups_attribute, current, awaits_trust })
    }

    /// The current configuration. Call this again for each connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.current.load().config.clone()
    }

    /// When the node's certificate expires, in seconds since 1970; the earliest if there are several.
    pub fn expires_at(&self) -> Option<i64> {
        self.current.load().identities.expire_at()
    }

    /// Reloads the files if any has changed, and returns whether one had. New connections then use the new
    /// certificates, and earlier sessions cannot be resumed. On an error nothing changes.
    ///
    /// Certificates for other names are refused unless `ssl.allow.dn.changes` and `ssl.allow.san.changes` allow them.
    /// An inter-node listener also refuses those with which nodes could not connect to each other. Does blocking file
    /// I/O.
    pub fn reload(&self) -> Result<bool, String> {
        let renewal = self.renewal().map_err(|refused| refused.why)?;
        let has_changed = renewal.is_some();
        if let Some(renewed) = renewal {
            self.current.store(Arc::new(renewed));
        }
        self.awaits_trust.store(false, Ordering::Relaxed);
        Ok(has_changed)
    }

    /// Reads and checks the files, if any has changed.
    fn renewal(&self) -> Result<Option<Loaded>, Refused> {
        let old = self.current.load();
        if !old.files.have_changed() {
            return Ok(None);
        }

        let new = Loaded::read(&self.settings, &self.clock, self.is_for_nodes)?;
        new.try_with_itself().inspect_err(|_| self.awaits_trust.store(true, Ordering::Relaxed))?;

        // Earlier files were refused because the certificate came before its authority. If the new trust
        // store accepts the old certificate too, that is as if the two had come in the right order.
        let is_mended = self.awaits_trust.load(Ordering::Relaxed) && new.trusts(&old, &self.clock);
        old.check_change(&new, &self.settings, is_mended)?;
        Ok(Some(new))
    }

    /// Adds to `outlook` this listener's certificates that expire soon, and its changed files if they
    /// would be refused. `user` names the listener. Does blocking file I/O.
    pub fn look_ahead(&self, user: &str, role: Role, outlook: &mut ExpiryReport) {
        let loaded = self.current.load();
        outlook.add_stores(user, role, &loaded.identities, &loaded.trust);
        if let Err(Refused { why, allows_restart }) = self.renewal() {
            outlook.add_refusal(user, &why, allows_restart);
        }
    }

    /// Refuses `newer` in the place of this one for the same reasons as [`reload`](Self::reload) does.
    pub fn check_change(&self, newer: &Self) -> Result<(), String> {
        let checked =
            self.current.load().check_change(&newer.current.load(), &newer.settings, false);
        checked.map_err(|refused| refused.why)
    }

    /// The server certificate that expires first.
    pub fn first_to_end(&self) -> Option<Ending> {
        let loaded = self.current.load();
        let certificates =
            loaded.identities.chains().flatten().filter_map(|bytes| Certificate::read(bytes));
        let first = certificates.min_by_key(|certificate| certificate.not_after)?;
        Some(Ending {
            subject: first.subject_text(),
            ends_at_ms: first.not_after.saturating_mul(1000),
            end: time::show(first.not_after),
        })
    }

    /// Whether a client that connects to `host` would accept one of the certificates as that host's.
    pub fn check_host(&self, host: &str) -> Result<(), String> {
        let name =
            ServerName::try_from(host).map_err(|_| format!("{host} is not a valid host name"))?;
        let loaded = self.current.load();
        let certificates =
            loaded.identities.chains().filter_map(|chain| Certificate::read(chain.first()?));
        let mut outcomes: Vec<_> =
            certificates.map(|certificate| host::check(&certificate, &name)).collect();
        if outcomes.iter().any(Result::is_ok) { Ok(()) } else { outcomes.pop().unwrap_or(Ok(())) }
    }

    /// The reason why the open connection of a client must end, if its certificate has been revoked.
    pub fn revocation(&self, chain: &PeerChain) -> Option<String> {
        let now = Time(self.clock.clone()).current_time()?;
        let refusal = self.current.load().trust.revocation(chain.certificates(), now)?;
        Some(super::explain(&std::io::Error::other(rustls::Error::from(refusal))))
    }

    /// The reason why the open connection of a client must end, if a new handshake would fail: its
    /// certificate has been revoked or has expired, or its authority has left the trust store.
    pub fn distrust(&self, chain: &PeerChain) -> Option<String> {
        let (own, others) = chain.certificates().split_first()?;
        let now = Time(self.clock.clone()).current_time()?;
        let now_s = self.clock.now() / 1000;
        let trust = self.current.load().trust.clone();

        // Signatures are costly, so they are checked again only with other stores, or after an expiry.
        let mut accepted = chain.accepted.lock();
        let (accepted_by, until_s) = &*accepted;
        if accepted_by.ptr_eq(&Arc::downgrade(&trust)) && now_s <= *until_s {
            return None;
        }
        if let Err(refusal) = trust.check(Peer::Client, own, others, now) {
            return Some(super::explain(&std::io::Error::other(rustls::Error::from(refusal))));
        }

        let certificates = chain.certificates().iter().filter_map(|bytes| Certificate::read(bytes));
        let ends = certificates.map(|certificate| certificate.not_after);
        let next_end_s = ends.filter(|end_s| *end_s >= now_s).min().unwrap_or(i64::MAX);
        *accepted = (Arc::downgrade(&trust), next_end_s);
        None
    }

    /// The user behind a client's certificates: `User:CN=orders,C=CZ`, after the mapping rules. An error says why there
    /// is none; the connection must end then.
    pub fn principal(&self, chain: Option<&[CertificateDer<'_>]>) -> Result<String, String> {
        let Some(own) = chain.and_then(<[_]>::first) else { return Ok(ANONYMOUS.to_owned()) };
        let damaged = "the subject of the client's certificate is damaged";
        let certificate = Certificate::read(own).ok_or(damaged)?;
        let name = name::java_text(&certificate.subject).ok_or(damaged)?;

        // A client that resumes a session does not present its certificate again.
        let is_expired = certificate.not_after < self.clock.now() / 1000;
        if is_expired && !self.current.load().trust.certificates().contains(own) {
            return Err(format!(
                "the certificate of {name} has expired on {}",
                time::show(certificate.not_after)
            ));
        }
        self.rules.apply(&name).map(|user| format!("User:{user}"))
    }

    /// The groups in a client's certificate. An error says why they cannot be read; the connection must end then.
    pub fn groups(&self, chain: Option<&[CertificateDer<'_>]>) -> Result<Groups, String> {
        let (Some(own), Some(kind)) = (chain.and_then(<[_]>::first), self.groups_attribute) else {
            return Ok(Groups::default());
        };
        let names = Certificate::read(own)
            .and_then(|own| name::texts(&own.subject, kind))
            .ok_or("a group in the client's certificate is not a text")?;
        Groups::new(names.iter().map(String::as_str))
    }
}

impl Loaded {
    /// Reads the key store and the trust store, and builds the configuration of rustls. If the listener
    /// `is_for_nodes`, this also loads the client's side, with which nodes connect to such a listener.
    fn read(settings: &Settings, clock: &Clock, is_for_nodes: bool) -> Result<Self, String> {
        let mut files = Files::default();
        let identities = Identities::new(store::key_entries(settings, &mut files)?)
            .map_err(|error| format!("the key store: {error}"))?;
        if identities.is_empty() {
            return Err(
                "a listener with TLS needs a certificate: set ssl.keystore.location".to_owned()
            );
        }
        let identities = Arc::new(identities);

        let trust = Arc::new(trust(settings, &mut files, clock)?);
        let builder = suites::builder(ServerConfig::builder_with_details, settings, clock)?;
        let builder = match settings.filled("ssl.client.auth").unwrap_or("none") {
            mode if mode.eq_ignore_ascii_case("none") => builder.with_no_client_auth(),
            mode if mode.eq_ignore_ascii_case("requested")
                || mode.eq_ignore_ascii_case("required") =>
            {
                let is_required = mode.eq_ignore_ascii_case("required");
                builder.with_client_cert_verifier(Arc::new(ClientCheck::new(
                    trust.clone(),
                    is_required,
                )))
            }
            mode => {
                return Err(format!(
                    "ssl.client.auth={mode} is not one of none, requested and required"
                ));
            }
        };

        let mut config = builder.with_cert_resolver(identities.clone());
        // A client resumes a TLS session with a ticket that this node has encrypted, so the node
        // keeps no sessions, only the tickets' key. Resuming skips the check of the client's
        // certificate. So each load creates a new key, lest a client resume with a certificate that
        // is no longer trusted.
        config.ticketer = Ticketer::new().map_err(|error| error.to_string())?;
        config.send_tls13_tickets = 1;
        config.session_storage = Arc::new(NoServerSessionStorage {});

        let node = is_for_nodes.then(|| node(settings, clock)).transpose()?;
        Ok(Self { config: Arc::new(config), identities, trust, files, node })
    }

    /// Checks that two nodes with these settings can connect to each other.
    fn try_with_itself(&self) -> Result<(), String> {
        let Some(node) = &self.node else { return Ok(()) };
        self.try_with(node).map_err(|error| {
            format!("a client with these ssl settings cannot connect to a server with the same ones: {error}")
        })
    }

    /// Whether this trust store accepts the certificates of `other`.
    fn trusts(&self, other: &Self, clock: &Clock) -> bool {
        let Some(now) = Time(clock.clone()).current_time() else { return false };
        let mut chains = other.identities.chains().filter_map(<[_]>::split_first);
        chains.all(|(own, others)| self.trust.check(Peer::Server, own, others, now).is_ok())
    }

    /// Checks whether `settings` allow `newer` to replace this configuration, and whether nodes with the
    /// two can connect to each other. The latter is skipped if `is_mended`, which means that the other
    /// nodes are assumed to have the new trust store already.
    fn check_change(
        &self,
        newer: &Self,
        settings: &Settings,
        is_mended: bool,
    ) -> Result<(), Refused> {
        // Allows the change if nodes cannot connect with the old settings either, as after a certificate's expiry.
        if self.node.as_ref().is_some_and(|node| self.try_with(node).is_err()) {
            return Ok(());
        }

        let [subjects, names] =
            ["ssl.allow.dn.changes", "ssl.allow.san.changes"].map(|key| settings.flag(key));
        let coexistence = if is_mended { Ok(()) } else { self.try_beside(newer) };
        self.identities
            .check_replacement(&newer.identities, subjects, names)
            .map_err(|why| Refused { why, allows_restart: coexistence.is_ok() })?;
        Ok(coexistence?)
    }

    /// Checks that nodes with this configuration and nodes with the `newer` one can connect to each other.
    fn try_beside(&self, newer: &Self) -> Result<(), String> {
        let (Some(old_node), Some(new_node)) = (&self.node, &newer.node) else { return Ok(()) };
        newer.try_with(old_node).and_then(|()| self.try_with(new_node)).map_err(|error| {
            format!(
                "nodes with the old certificates and nodes with the new ones cannot connect to each other: {error}. \
                 First add the new authority to the trust stores of all nodes, with the old certificate in its place"
            )
        })
    }

    /// Runs an in-memory trial handshake between a node's client and this listener.
    fn try_with(&self, node: &Client) -> Result<(), String> {
        trial::handshake(&self.config, &node.config(), node.server_name("localhost")?)
            .map_err(|error| super::explain(&std::io::Error::other(error)))
    }
}

/// A TLS client with the same settings, standing in for another node. It skips host name checks, since the trial
/// handshake has no host.
fn node(settings: &Settings, clock: &Clock) -> Result<Client, String> {
    let lookup = |key: &str| match key {
        "ssl.endpoint.identification.algorithm" => Some(String::new()),
        _ => settings.get(key).map(str::to_owned),
    };
    Client::load_at(&lookup, clock.clone())
}

/// The trust store of the settings, or the system's public authorities, with the revocation lists.
pub(super) fn trust(
    settings: &Settings,
    files: &mut Files,
    clock: &Clock,
) -> Result<Trust, String> {
    trust_in(named_authorities(settings, files)?, settings, files, clock)
}

/// The certificates of the trust store that a setting or a switch of Java names.
pub(super) fn named_authorities(
    settings: &Settings,
    files: &mut Files,
) -> Result<Option<Vec<CertificateDer<'static>>>, String> {
    match store::trusted(settings, files)? {
        None => super::java_trust::trusted(&vltava_config::java_switch, files),
        named => Ok(named),
    }
}

/// Trust in the `named` certificates, or else in the system's.
pub(super) fn trust_in(
    named: Option<Vec<CertificateDer<'static>>>,
    settings: &Settings,
    files: &mut Files,
    clock: &Clock,
) -> Result<Trust, String> {
    let certificates = match named {
        Some(certificates) => certificates,
        None => {
            let bundle =
                PUBLIC_AUTHORITIES.iter().find_map(|path| std::fs::read_to_string(path).ok());
            bundle.and_then(|text| super::pem::certificates(&text).ok()).unwrap_or_default()
        }
    };
    let trust = Trust::new(certificates, Revocations::read(settings, files, clock.now() / 1000)?);
    trust.check_lists()?;
    Ok(trust)
}

#[derive(Debug)]
pub(super) struct Time(pub(super) Clock);

impl TimeProvider for Time {
    fn current_time(&self) -> Option<UnixTime> {
        let now = u64::try_from(self.0.now()).ok()?;
        Some(UnixTime::since_unix_epoch(Duration::from_millis(now)))
    }
}
