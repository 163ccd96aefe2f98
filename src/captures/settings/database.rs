//! Where a capture's database is, and whether this broker may connect to it. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::given::Given;
use crate::failure::{Failure, Result};
use vltava_config::Config;
use vltava_protocol::captures::{DATABASE, HOST, PASSWORD, PORT, USER};
use vltava_protocol::types::host_port;

/// The beginning of a certificate or a key in the format PEM.
const PEM: &str = "-----BEGIN";

/// Parameters that addresses often have, and that mean nothing to a capture.
const IGNORED: [&str; 9] = [
    "application_name",
    "connect_timeout",
    "gssencmode",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "sslnegotiation",
    "target_session_attrs",
];

/// Whether a login with SCRAM is bound to the server's certificate, so that nobody can pass it on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChannelBinding {
    Off,
    IfOffered,
    Required,
}

/// Whether a connection has TLS. Unlike other clients of PostgreSQL, a capture verifies the server's
/// certificate in every mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tls {
    Off,
    IfOffered,
    Required,
    /// Required, with a certificate that may be for any host.
    ForAnyHost,
}

/// The address of a database, and the login. It has no `Debug`, because of its secrets.
#[derive(Clone)]
pub(crate) struct Database {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) name: String,
    pub(crate) user: String,
    password: Option<String>,
    pub(crate) tls: Tls,
    pub(crate) channel_binding: ChannelBinding,
    /// The authorities to trust: their text, or a file on the brokers.
    authorities: Option<String>,
    /// The client's certificate and its key, as texts.
    identity: Option<(String, String)>,
    key_password: Option<String>,
}

impl Database {
    pub(super) fn read(given: &mut Given) -> Self {
        let host = given.required(HOST).trim_matches(['[', ']']).to_ascii_lowercase();
        if !host.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-_:".contains(letter)) {
            given.refuse(HOST, "must be the name or the address of one host");
        }

        // Nobody can listen in on the way to this machine, whose database seldom has a valid certificate.
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let root = given.text("database.sslrootcert");
        let channel_binding = read_channel_binding(given);
        let asks_for_tls = root.is_some() || channel_binding == ChannelBinding::Required;
        let authorities = root.filter(|root| root != "system");
        let has_own_authority = authorities.is_some();
        let tls = given.choice(
            "database.sslmode",
            &[
                ("default", if is_local && !asks_for_tls { Tls::Off } else { Tls::Required }),
                ("disable", Tls::Off),
                ("allow", Tls::IfOffered),
                ("prefer", Tls::IfOffered),
                // Anybody can get a certificate for some host from the public authorities.
                ("require", if has_own_authority { Tls::ForAnyHost } else { Tls::Required }),
                ("verify-ca", if has_own_authority { Tls::ForAnyHost } else { Tls::Required }),
                ("verify-full", Tls::Required),
            ],
        );
        for name in IGNORED {
            if given.text(&format!("database.{name}")).is_some() {
                given.note(format!("The connection's parameter {name} is ignored."));
            }
        }

        Self {
            host,
            port: given.number(PORT, 5432),
            name: given.required(DATABASE),
            user: given.required(USER),
            password: given.text(PASSWORD),
            tls,
            channel_binding,
            authorities,
            identity: read_identity(given),
            key_password: given.text("database.sslpassword"),
        }
    }

    /// Fails unless the broker with this `config` may connect to the database. Otherwise takes the
    /// password from that broker if the capture has none.
    pub(crate) fn admit(&mut self, config: &Config) -> Result<()> {
        if !config.capture_allowed_hosts().iter().any(|entry| self.is_allowed_by(entry)) {
            return Err(Failure::Refused(format!(
                "capture.allowed.hosts of broker {} does not list {}",
                config.node_id(),
                host_port(&self.host, self.port)
            )));
        }

        if self.password.is_none() {
            let lines = config.capture_passwords().unwrap_or_default().lines();
            self.password = lines.filter_map(|line| self.password_in(line)).next();
        }
        Ok(())
    }

    /// Whether an `entry` of `capture.allowed.hosts` stands for this database.
    fn is_allowed_by(&self, entry: &str) -> bool {
        let entry = entry.trim().to_ascii_lowercase();
        let hosts = entry.strip_suffix(&format!(":{}", self.port)).unwrap_or(&entry);
        match hosts.strip_prefix('*') {
            Some("") => true,
            Some(domain) => domain.starts_with('.') && self.host.ends_with(domain),
            None => hosts.trim_matches(['[', ']']) == self.host,
        }
    }

    /// The password in a `line` of `capture.passwords`, if that is for this database and user. The
    /// host is never a wildcard, so that the password goes nowhere else.
    fn password_in(&self, line: &str) -> Option<String> {
        let (address, rest) =
            line.trim().split_at_checked(host_port(&self.host, self.port).len())?;
        if !address.eq_ignore_ascii_case(&host_port(&self.host, self.port)) {
            return None;
        }
        let (name, rest) = rest.strip_prefix(':')?.split_once(':')?;
        let (user, password) = rest.split_once(':')?;

        let is_meant = (name == "*" || name == self.name) && user == self.user;
        is_meant.then(|| password.to_owned())
    }

    pub(crate) fn password(&self) -> Result<&str> {
        let missing = "the database asks for a password, and the capture has none";
        self.password.as_deref().ok_or_else(|| Failure::Refused(missing.to_owned()))
    }

    /// Whether `database.sslrootcert` is a path, and not the text of certificates.
    pub(crate) fn has_authorities_on_brokers(&self) -> bool {
        self.authorities.as_ref().is_some_and(|authorities| !authorities.contains(PEM))
    }

    /// The settings of TLS, under the names that Kafka's clients have for them.
    pub(crate) fn tls_settings(&self) -> BTreeMap<&'static str, String> {
        let mut settings = BTreeMap::new();
        if self.tls == Tls::ForAnyHost {
            settings.insert("ssl.endpoint.identification.algorithm", String::new());
        }
        if let Some(authorities) = &self.authorities {
            let is_text = !self.has_authorities_on_brokers();
            let key =
                if is_text { "ssl.truststore.certificates" } else { "ssl.truststore.location" };
            settings.insert("ssl.truststore.type", "PEM".to_owned());
            settings.insert(key, authorities.clone());
        }
        if let Some((certificate, key)) = &self.identity {
            settings.insert("ssl.keystore.type", "PEM".to_owned());
            settings.insert("ssl.keystore.certificate.chain", certificate.clone());
            settings.insert("ssl.keystore.key", key.clone());
            settings.extend(self.key_password.clone().map(|secret| ("ssl.key.password", secret)));
        }
        settings
    }
}

/// An address has this setting under one name, and a connector under another.
fn read_channel_binding(given: &mut Given) -> ChannelBinding {
    const OF_CONNECTOR: &str = "database.channelBinding";
    let key = if given.has(OF_CONNECTOR) { OF_CONNECTOR } else { "database.channel_binding" };
    let choices = [
        ("prefer", ChannelBinding::IfOffered),
        ("require", ChannelBinding::Required),
        ("disable", ChannelBinding::Off),
    ];
    given.choice(key, &choices)
}

/// Reads the client's certificate and key. Neither may be a file on the brokers, with which a capture
/// could log in as the broker itself.
fn read_identity(given: &mut Given) -> Option<(String, String)> {
    match (given.text("database.sslcert"), given.text("database.sslkey")) {
        (None, None) => None,
        (Some(certificate), Some(key)) if certificate.contains(PEM) && key.contains(PEM) => {
            Some((certificate, key))
        }
        _ => {
            given.refuse(
                "database.sslcert",
                "and database.sslkey must both be texts in the format PEM",
            );
            None
        }
    }
}
