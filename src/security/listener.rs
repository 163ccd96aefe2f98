//! The security of one listener: TLS, its SASL mechanisms, and their limits.
//!
//! Settings of a listener have the prefix `listener.name.NAME.`, those of one mechanism
//! `listener.name.NAME.MECHANISM.`; a key without a prefix is for all listeners.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use vltava_config::{Config, java_switch};
use vltava_metadata::Image;
use vltava_network::ldap::{Directory, Kinship, Member};
use vltava_network::sasl::{self, Mechanism};
use vltava_network::tls;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::list_items;

/// The error for a listener that `listener.security.protocol.map` does not have.
pub(super) fn no_protocol(listener: &str) -> String {
    format!("listener.security.protocol.map has no protocol for {listener}")
}

/// The names of all mechanisms, for error messages.
pub fn mechanism_names() -> String {
    Mechanism::ALL.map(Mechanism::name).join(", ")
}

/// The setting `key` of a mechanism of a listener, as [`sasl`] asks for it.
pub(super) fn mechanism_setting(
    config: &Config,
    listener: &str,
    mechanism: Mechanism,
    key: &str,
) -> Option<String> {
    match key {
        sasl::LISTENER => Some(listener.to_lowercase()),
        // The JAAS file comes only from a Java option or the static configuration. No dynamic setting may name one.
        vltava_config::JAAS_FILE => {
            java_switch(key).or_else(|| config.originals().get(key).cloned())
        }
        sasl::JAVA_ALLOWED_URLS | sasl::JAVA_ALLOWED_FILES => java_switch(key),
        _ => config.listener_setting(listener, Some(mechanism.name()), key),
    }
}

/// Whether clients of `listener` can log in with `mechanism`.
fn offers(config: &Config, listener: &str, mechanism: Mechanism) -> bool {
    let enabled = config.listener_setting(listener, None, "sasl.enabled.mechanisms");
    config.security_protocol(listener).is_some_and(|protocol| protocol.has_sasl())
        && list_items(&enabled.unwrap_or_default()).any(|name| name == mechanism.name())
}

/// In `login.shared.users`: all users except the super users.
const ALL_USERS: &str = "*";

/// Kafka's default of `sasl.server.max.receive.size`.
const FRAME_BYTES_DEFAULT: usize = 524_288;

/// The delay before a failed login is refused, unless `connection.failed.authentication.delay.ms` sets another.
pub const FAILURE_DELAY_DEFAULT: Duration = Duration::from_millis(100);

/// The TLS and SASL configuration of one listener. A change of the settings creates a new one.
pub struct ListenerSecurity {
    /// The node's certificate; none on a listener without TLS.
    pub tls: Option<tls::Server>,
    /// The SASL configuration; none on a listener without SASL.
    pub logins: Option<Logins>,
    /// The directory server; none if no login on this listener can depend on it.
    pub directory: Option<Arc<Directory>>,
    /// The users of PLAIN on all of the broker's listeners, since a name is one user on all of them.
    pub(crate) plain_users: BTreeSet<String>,
    /// The users who need no groups, and so never wait for the directory.
    super_users: Vec<String>,
    /// `login.shared.users`. None without an authorizer, when all names have the same rights.
    shared_users: Option<Vec<String>>,
}

/// The SASL configuration of a listener.
pub struct Logins {
    /// The mechanisms.
    pub server: sasl::Server,
    /// `sasl.server.max.receive.size`: the longest request before the peer is known.
    pub frame_bytes_max: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
    /// `connections.max.reauth.ms`, by mechanism.
    reauth_max_ms: BTreeMap<&'static str, i64>,
}

impl Logins {
    /// How long a session may last until the next login; 0 for ever.
    pub fn reauth_max_ms(&self, mechanism: Mechanism) -> i64 {
        self.reauth_max_ms.get(mechanism.name()).copied().unwrap_or(0)
    }
}

/// Whether users get groups from a directory server.
pub fn has_directory_groups(config: &Config) -> bool {
    let given = |key: &str| config.originals().get(key).map_or("", |text| text.trim());
    config.authorizer_groups_enable()
        && !given("ldap.java.naming.provider.url").is_empty()
        && !given("ldap.group.authorization.enable").eq_ignore_ascii_case("false")
}

/// The directory server of the settings `ldap.*`.
pub fn ldap_directory(config: &Config) -> Result<Arc<Directory>, String> {
    let originals = config.originals();
    let settings = originals
        .iter()
        .filter_map(|(key, text)| Some((key.strip_prefix("ldap.")?.to_owned(), text.clone())))
        .collect_map();

    for (key, text) in originals {
        // A key `listener.name.NAME.ldap.…` may only repeat the shared value.
        if let Some(rest) = key.strip_prefix("listener.name.")
            && let Some((_, ldap_key)) = rest.split_once(".ldap.")
            && settings.get(ldap_key) != Some(text)
        {
            return Err(format!(
                "{key} would have no effect: all listeners share the settings ldap.*"
            ));
        }
    }
    Directory::shared(settings, has_directory_groups(config))
}

/// Loads the TLS side of the listener called `name`, with its certificate; `None` without TLS.
pub(super) fn load_tls_server(config: &Config, name: &str) -> Result<Option<tls::Server>, String> {
    let protocol = config.security_protocol(name).ok_or_else(|| no_protocol(name))?;
    if !protocol.has_tls() {
        return Ok(None);
    }
    let setting = |key: &str| match key {
        // As in Kafka, clients that log in need no certificate, unless this very listener asks for one.
        "ssl.client.auth" if protocol.has_sasl() => config.listener_override(name, key),
        _ => config.listener_setting(name, None, key),
    };
    let server = if config.is_for_nodes(name) {
        tls::Server::load_for_nodes(&setting)?
    } else {
        tls::Server::load(&setting)?
    };
    Ok(Some(server))
}

impl ListenerSecurity {
    /// The security of the listener called `name`, from the current settings and the files that they name.
    ///
    /// Errors: a message that says what is wrong, without any secret.
    pub fn load(config: &Config, name: &str) -> Result<Self, String> {
        let protocol = config.security_protocol(name).ok_or_else(|| no_protocol(name))?;
        let tls = load_tls_server(config, name)?;
        let logins = if protocol.has_sasl() { Some(Self::logins(config, name)?) } else { None };

        let mut has_passwords = logins.as_ref().is_some_and(|logins| logins.server.has_directory());
        let mut plain_users = BTreeSet::new();
        for other in config.broker_listeners() {
            if offers(config, &other.name, Mechanism::Plain) {
                let setting = |mechanism: Mechanism, key: &str| {
                    mechanism_setting(config, &other.name, mechanism, key)
                };
                plain_users.extend(sasl::plain_users(&setting));
                // The directory's users can come to this listener with a delegation token.
                has_passwords |= logins.is_some() && sasl::asks_directory(&setting);
            }
        }

        let has_groups = has_directory_groups(config);
        let directory =
            if has_passwords || has_groups { Some(ldap_directory(config)?) } else { None };
        let super_users = config.super_users().map(str::to_owned).collect();
        let shared_users = config.has_authorizer().then(|| config.login_shared_users().to_vec());
        Ok(Self { tls, logins, directory, plain_users, super_users, shared_users })
    }

    /// Whether `name` belongs to a user of the cluster itself: a super user, or one whose password
    /// the cluster has. Whoever has that name in a directory or at an identity provider may be
    /// somebody else, and must not get this user's rights.
    pub(crate) fn is_reserved(&self, name: &str, image: &Image) -> bool {
        let Some(shared_users) = &self.shared_users else { return false };
        let principal = Principal::user(name);
        let is_super_user = self.super_users.iter().any(|user| user == principal.as_str());
        let is_own = is_super_user
            || image.scram.count_for(name) > 0
            || self.plain_users.contains(name)
            || self.logins.as_ref().is_some_and(|logins| logins.server.has_account(name));
        let is_shared =
            |user: &String| if user == ALL_USERS { !is_super_user } else { user == name };
        is_own && !shared_users.iter().any(is_shared)
    }

    /// Refuses a user whom a directory or single sign-on has vouched for, if the name belongs to a
    /// user of the cluster itself.
    pub fn check_outside_user(&self, name: &str, image: &Image) -> Result<(), sasl::Failure> {
        if !self.is_reserved(name, image) {
            return Ok(());
        }
        let why = format!(
            "the cluster has a user {name:?} of its own. If that is the same person, add the name to \
             login.shared.users"
        );
        let told = "Authentication failed: Invalid username or password".to_owned();
        Err(sasl::Failure { is_temporary: false, told, logged: why })
    }

    /// Fails if a listener takes signed tokens, and expects no issuer or no audience. Unlike
    /// [`load`](Self::load), this needs none of the node's files.
    pub fn check_token_parties(config: &Config) -> Result<(), String> {
        for listener in config.listeners() {
            let name = &listener.name;
            if offers(config, name, Mechanism::OAuthBearer) {
                sasl::check_token_parties(&|mechanism, key| {
                    mechanism_setting(config, name, mechanism, key)
                })?;
            }
        }
        Ok(())
    }

    /// The directory, if it checks passwords for this listener.
    pub fn password_directory(&self) -> Option<&Directory> {
        let logins = self.logins.as_ref()?;
        if logins.server.has_directory() { self.directory.as_deref() } else { None }
    }

    /// Has `directory` check a password, and refuses an entry with the name of a user of the cluster.
    pub async fn log_in_by(
        &self,
        directory: &Directory,
        user: &str,
        password: &str,
        image: &Image,
    ) -> Result<sasl::Identity, sasl::Failure> {
        let identity = directory.log_in(user, password).await?;
        self.check_outside_user(Principal::parse(&identity.principal).name(), image)?;
        Ok(identity)
    }

    /// Adds the groups from the LDAP directory to a user who has logged in. `is_directory_user`
    /// says that the directory has checked the user's password. Without a directory the user stays
    /// as it is.
    ///
    /// If the directory was asked, the result has a `lease`, which ends when the directory's answer
    /// about the user changes or expires.
    pub async fn member(
        &self,
        principal: Principal,
        is_directory_user: bool,
        image: &Image,
    ) -> Result<Member, sasl::Failure> {
        let Some(directory) = &self.directory else { return Ok(Member { principal, lease: None }) };

        // The directory must not vouch for an account that the listener's JAAS entry defines. Such
        // a name gets this far if the client spells it in another case.
        if is_directory_user
            && let Some(logins) = &self.logins
            && logins.server.has_account(principal.name())
        {
            return Err(sasl::Failure {
                is_temporary: false,
                told: "Authentication failed: Invalid username or password".to_owned(),
                logged: format!("{:?} is a user of the JAAS entry", principal.name()),
            });
        }

        // Super users need no groups, so that they can log in while the directory is down.
        let needs_groups = directory.has_groups()
            && principal != Principal::anonymous()
            && !self.super_users.iter().any(|user| user == principal.as_str());
        let kinship = if is_directory_user {
            Kinship::Proven
        } else if !needs_groups {
            return Ok(Member { principal, lease: None });
        } else if self.is_reserved(principal.name(), image) {
            Kinship::Doubtful
        } else {
            Kinship::ByName
        };
        Box::pin(directory.member(principal, kinship)).await
    }

    /// Refuses to replace this configuration by `newer` if its certificate is for other names and the settings do not
    /// allow that, or if nodes could not connect to each other.
    pub fn check_change(&self, newer: &Self) -> Result<(), String> {
        match (&self.tls, &newer.tls) {
            (Some(old), Some(new)) => old.check_change(new),
            _ => Ok(()),
        }
    }

    /// Loads the SASL mechanisms of `listener`, and their limits.
    fn logins(config: &Config, listener: &str) -> Result<Logins, String> {
        let names =
            config.listener_setting(listener, None, "sasl.enabled.mechanisms").unwrap_or_default();
        let mut mechanisms = Vec::new();
        for name in list_items(&names) {
            let mechanism = Mechanism::from_name(name).ok_or_else(|| {
                format!(
                    "sasl.enabled.mechanisms: unknown mechanism {name}; the supported ones are {}",
                    mechanism_names()
                )
            })?;
            mechanisms.push(mechanism);
        }

        let setting =
            |mechanism: Mechanism, key: &str| mechanism_setting(config, listener, mechanism, key);

        // A missing or unreadable `connections.max.reauth.ms` means 0: sessions never expire.
        let reauth_max_ms = |mechanism: &Mechanism| {
            let text = setting(*mechanism, "connections.max.reauth.ms").unwrap_or_default();
            (mechanism.name(), text.trim().parse().unwrap_or(0))
        };
        let receive_bytes = config.listener_setting(listener, None, "sasl.server.max.receive.size");
        let delay_ms = u64::try_from(config.connection_failed_authentication_delay_ms());
        Ok(Logins {
            server: sasl::Server::load(&mechanisms, &setting)?,
            frame_bytes_max: receive_bytes
                .and_then(|text| text.parse().ok())
                .unwrap_or(FRAME_BYTES_DEFAULT),
            failure_delay: delay_ms.map_or(FAILURE_DELAY_DEFAULT, Duration::from_millis),
            reauth_max_ms: mechanisms.iter().map(reauth_max_ms).collect_map(),
        })
    }
}
