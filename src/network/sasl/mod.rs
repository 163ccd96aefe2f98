//! SASL: PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER and GSSAPI, both sides. Texts, keys and decisions only: the
//! caller owns the sockets, Kafka's requests around the messages, and the delay after a failure.
//!
//! A [`Server`] has the mechanisms of a listener, and an [`Exchange`] is one client's attempt. A [`Login`] is the
//! client's side; it makes a [`ClientExchange`] for each connection.
//!
//! An outsider cannot learn which users exist: the messages, steps, work and error are the same for every name. No
//! secret appears in an error or in the log.
//!
//! The crate `sasl` does the client's side of PLAIN and SCRAM. Its server's side is not used, for three reasons:
//!
//! * the `sasl` crate needs the salted password, but Kafka stores only the keys derived from it;
//! * the `sasl` crate refuses clients without channel binding (`n,,`), which includes all of Kafka's clients;
//! * the `sasl` crate does not compare proofs in constant time, and reveals whether user or password was wrong.

mod change;
mod jaas;
mod login;
pub(crate) mod oauth;
mod plain;
pub mod scram;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use change::check_change;
pub use login::{ClientExchange, Login, TokenSource, module_options};
pub use oauth::{KeyWait, check_token_parties, oidc};

use crate::kerberos;
use vltava_protocol::principal::{Groups, Principal};
use vltava_protocol::types::{Millis, ScramCredential};

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const OAUTHBEARER_MODULE: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// The longest cause of a failed login in the log, in characters. An unauthenticated client may have chosen most of it.
const LOGGED_MAX: usize = 1_000;

/// The error for a client that asks to act as another user.
const OTHER_AUTHORIZATION_ID: &str =
    "Authentication failed: the authorization id must be empty or the user's own name";

/// A mechanism that Kafka knows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Mechanism {
    /// A user name and a password in clear text.
    Plain,
    /// SCRAM with SHA-256.
    ScramSha256,
    /// SCRAM with SHA-512.
    ScramSha512,
    /// Tokens of OAuth 2.
    OAuthBearer,
    /// Kerberos.
    Gssapi,
}

impl Mechanism {
    pub const ALL: [Self; 5] =
        [Self::Plain, Self::ScramSha256, Self::ScramSha512, Self::OAuthBearer, Self::Gssapi];

    /// The name in requests and in configurations.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// The kind of SCRAM, if it is one.
    pub const fn scram(self) -> Option<scram::Mechanism> {
        match self {
            Self::ScramSha256 => Some(scram::Mechanism::Sha256),
            Self::ScramSha512 => Some(scram::Mechanism::Sha512),
            Self::Plain | Self::OAuthBearer | Self::Gssapi => None,
        }
    }
}

impl From<scram::Mechanism> for Mechanism {
    fn from(mechanism: scram::Mechanism) -> Self {
        match mechanism {
            scram::Mechanism::Sha256 => Self::ScramSha256,
            scram::Mechanism::Sha512 => Self::ScramSha512,
        }
    }
}

/// The text of a setting for a mechanism. The caller resolves the prefixes of listeners and mechanisms as Kafka does.
///
/// Some names are not Kafka settings: [`LISTENER`], [`ALLOWED_URLS`], and the Java system properties
/// [`vltava_config::JAAS_FILE`], [`JAVA_ALLOWED_URLS`] and [`JAVA_ALLOWED_FILES`].
pub type Lookup<'a> = &'a dyn Fn(Mechanism, &str) -> Option<String>;

/// The setting with the listener's name in lower case, which a section of a JAAS file may begin with.
pub const LISTENER: &str = "listener.name";

/// The setting with the addresses that OAUTHBEARER may read keys and tokens from, with commas between them.
pub const ALLOWED_URLS: &str = "sasl.oauthbearer.allowed.urls";
/// Kafka's name for [`ALLOWED_URLS`], where it is a Java system property.
pub const JAVA_ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
/// Kafka's list of the files that clients may read for their assertions.
pub const JAVA_ALLOWED_FILES: &str = "org.apache.kafka.sasl.oauthbearer.allowed.files";

/// The parts of the cluster's metadata that authentication needs.
pub trait Users {
    fn scram(&self, mechanism: Mechanism, user: &str) -> Option<ScramCredential>;
    /// The credential of an arbitrary user, the same on all brokers and stable over time. The fake responses for
    /// unknown users imitate it.
    fn any_scram(&self, mechanism: Mechanism) -> Option<ScramCredential>;
    /// The delegation token with this id.
    fn token(&self, token_id: &str) -> Option<Token>;
}

/// A delegation token.
#[derive(Clone)]
pub struct Token {
    /// The principal that the token authenticates as, such as `User:alice`.
    pub owner: String,
    /// The time at which the delegation token expires.
    pub expires_at_ms: Millis,
}

/// The result of a successful exchange.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The time at which the credential expires, and the session with it.
    pub expires_at_ms: Option<Millis>,
    /// The id of the delegation token that was used.
    pub by_token: Option<String>,
    /// The groups that the credential names.
    pub groups: Groups,
}

impl Identity {
    pub(crate) fn for_user(user: &str) -> Self {
        let principal = format!("User:{user}");
        let groups = Groups::default();
        Self { principal, expires_at_ms: None, by_token: None, groups }
    }
}

/// The credential with which a client has logged in, as far as needed to notice later that it is gone.
pub enum Evidence {
    /// A SCRAM password.
    Scram {
        /// The mechanism of the login.
        mechanism: scram::Mechanism,
        /// The key against which the client's proof was checked.
        stored_key: Vec<u8>,
    },
    /// A password of the listener's settings, by its [digest](Server::digest).
    Plain(Vec<u8>),
    /// A password in the LDAP directory, with its version once that is known.
    Directory(Option<String>),
    /// The delegation token with this id.
    Token(String),
    /// A Kerberos ticket that is accepted until this time.
    Ticket(Millis),
}

/// A failed authentication.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    /// Whether the client should retry. As in Kafka, the connection is then closed without a response, because an error
    /// response would mean that the credentials are wrong.
    pub is_temporary: bool,
    /// Kafka's text for the client, which tells an outsider nothing.
    pub told: String,
    /// The cause, for the log.
    pub logged: String,
}

/// The answer to a client's message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// A challenge for the client; the exchange continues with its reply.
    Challenge(Vec<u8>),
    /// The client is authenticated, and gets this message.
    Done {
        /// The last message to the client. It may be empty.
        message: Vec<u8>,
        /// The client's identity.
        identity: Identity,
    },
    /// The client is refused.
    Failed(Failure),
}

/// The reason why a mechanism refuses a client.
struct Refusal {
    /// The text for the client, if Kafka has a special one.
    told: Option<String>,
    logged: String,
    /// Whether the client should retry; see [`Failure`].
    is_temporary: bool,
}

impl Refusal {
    /// A refusal whose `text` both the client and the log get.
    fn told(text: impl Into<String>) -> Self {
        let text = text.into();
        Self { told: Some(text.clone()), ..Self::hidden(text) }
    }

    /// A refusal whose `cause` only the log gets.
    fn hidden(cause: impl Into<String>) -> Self {
        Self { told: None, logged: cause.into(), is_temporary: false }
    }
}

/// The mechanisms of one listener.
pub struct Server {
    mechanisms: Vec<Mechanism>,
    plain: Arc<plain::Accounts>,
    /// Whether a directory checks the passwords of PLAIN's other users.
    has_directory: bool,
    scram: Arc<scram::server::Keys>,
    oauth: Option<Arc<oauth::Validator>>,
    groups_claim: Option<Arc<oauth::groups::GroupsClaim>>,
    kerberos: Option<kerberos::Acceptor>,
}

/// The callback handler class by which Confluent Platform checks passwords in a directory.
pub const LDAP_HANDLER: &str =
    "io.confluent.security.auth.provider.ldap.LdapAuthenticateCallbackHandler";

/// Kafka's default callback handler classes.
const HANDLERS: [&str; 3] = [
    "org.apache.kafka.common.security.authenticator.SaslServerCallbackHandler",
    "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
    "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
];

/// Fails if the settings name a Java callback handler for `mechanism` that has no equivalent here.
fn check_handler_class(mechanism: Mechanism, settings: Lookup<'_>) -> Result<(), String> {
    let Some(class) = settings(mechanism, "sasl.server.callback.handler.class") else {
        return Ok(());
    };
    // An OAUTHBEARER class may be set without its mechanism's prefix; the other mechanisms ignore it.
    if HANDLERS.contains(&class.as_str())
        || class.starts_with(oauth::PACKAGE)
        || class == LDAP_HANDLER
    {
        return Ok(());
    }
    Err(format!(
        "{} cannot use the Java class {class} of sasl.server.callback.handler.class",
        mechanism.name()
    ))
}

/// Whether PLAIN has passwords checked by an LDAP directory, on a listener that enables it.
pub fn asks_directory(settings: Lookup<'_>) -> bool {
    let class = settings(Mechanism::Plain, "sasl.server.callback.handler.class");
    class.as_deref() == Some(LDAP_HANDLER)
}

/// The users in the JAAS entry of a listener that enables PLAIN. None if the entry is invalid.
pub fn plain_users(settings: Lookup<'_>) -> Vec<String> {
    let modules = jaas::load(Mechanism::Plain, settings, jaas::Side::Server).unwrap_or_default();
    plain::Accounts::new(&modules).into_names()
}

impl Server {
    /// Reads and checks the settings of `mechanisms`, and loads their users, keys and keytab.
    pub fn load(mechanisms: &[Mechanism], settings: Lookup<'_>) -> Result<Self, String> {
        let mut plain = Vec::new();
        let mut oauth = None;
        let mut kerberos = None;
        let mut groups_claim = None;
        for &mechanism in mechanisms {
            let modules = jaas::load(mechanism, settings, jaas::Side::Server)?;
            if mechanism == Mechanism::OAuthBearer {
                let module = jaas::only(modules)?;
                oauth = Some(Arc::new(oauth::Validator::load(&module, settings)?));
                groups_claim = oauth::groups::GroupsClaim::load(&module, settings)?.map(Arc::new);
                continue;
            }

            // Refuse a custom Java callback handler, which cannot run here.
            check_handler_class(mechanism, settings)?;

            match mechanism {
                Mechanism::Plain => plain = modules,
                Mechanism::Gssapi => {
                    let options = jaas::options_of(&modules, KERBEROS_MODULE, mechanism)?;
                    let settings = |key: &str| settings(mechanism, key);
                    kerberos = Some(kerberos::Acceptor::load(options, &settings)?);
                }
                // SCRAM has its users in the cluster's metadata, not in the login module.
                _ => {}
            }
        }

        // Delegation tokens log in by SCRAM. Their key is the same for every mechanism.
        let token_key = mechanisms
            .first()
            .and_then(|mechanism| settings(*mechanism, "delegation.token.secret.key"));
        let plain = plain::Accounts::new(&plain);
        let scram = scram::server::Keys::new(token_key);
        let has_directory = mechanisms.contains(&Mechanism::Plain) && asks_directory(settings);
        Ok(Self {
            mechanisms: mechanisms.to_vec(),
            plain: Arc::new(plain),
            has_directory,
            scram: Arc::new(scram),
            groups_claim,
            oauth,
            kerberos,
        })
    }

    /// Fetches the OAUTHBEARER keys if they come from a server and a refresh is due. Call it every few seconds.
    pub async fn refresh(&self) {
        if let Some(validator) = &self.oauth {
            validator.refresh().await;
        }
    }

    /// Whether the listener's settings have a password of PLAIN for `user`.
    pub fn has_account(&self, user: &str) -> bool {
        self.plain.has(user)
    }

    /// A digest of that password, which stays the same for as long as this process runs.
    pub fn digest(&self, user: &str) -> Option<&[u8]> {
        self.plain.digest(user)
    }

    /// Whether a directory checks passwords.
    pub const fn has_directory(&self) -> bool {
        self.has_directory
    }

    /// The mechanisms, in the order of the configuration.
    pub fn mechanisms(&self) -> &[Mechanism] {
        &self.mechanisms
    }

    /// Begins an exchange, if the listener has this mechanism.
    pub fn begin(&self, mechanism: Mechanism) -> Option<Exchange> {
        if !self.mechanisms.contains(&mechanism) {
            return None;
        }
        let state = match mechanism {
            Mechanism::Plain => State::Plain(self.plain.clone()),
            Mechanism::ScramSha256 => {
                State::ScramFirst(scram::Mechanism::Sha256, self.scram.clone())
            }
            Mechanism::ScramSha512 => {
                State::ScramFirst(scram::Mechanism::Sha512, self.scram.clone())
            }
            Mechanism::OAuthBearer => State::OAuth(self.oauth.clone()?),
            Mechanism::Gssapi => State::Kerberos(Box::new(self.kerberos.as_ref()?.begin())),
        };
        Some(Exchange {
            mechanism,
            is_again: false,
            state,
            groups_claim: self.groups_claim.clone(),
            evidence: None,
        })
    }
}

/// One client's attempt to authenticate.
pub struct Exchange {
    mechanism: Mechanism,
    /// Whether this is a re-authentication.
    is_again: bool,
    state: State,
    groups_claim: Option<Arc<oauth::groups::GroupsClaim>>,
    evidence: Option<Evidence>,
}

/// The message that an exchange expects next, with what it needs to check it.
enum State {
    Plain(Arc<plain::Accounts>),
    ScramFirst(scram::Mechanism, Arc<scram::server::Keys>),
    ScramLast(scram::Mechanism, Box<scram::server::PendingLogin>),
    OAuth(Arc<oauth::Validator>),
    /// The client has received the error, and must acknowledge it.
    OAuthRefused(Refusal),
    Kerberos(Box<kerberos::AcceptorExchange>),
    Over,
}

impl Exchange {
    /// Marks the exchange as a re-authentication (KIP-368). Only the error messages differ.
    pub fn again(self) -> Self {
        Self { is_again: true, ..self }
    }

    /// If the message's OAuth token has an unknown key: the key refresh to await before [`step`](Self::step).
    pub fn key_wait(&self, message: &[u8]) -> Option<KeyWait> {
        let State::OAuth(validator) = &self.state else { return None };
        validator.key_wait(message)
    }

    /// The user and the password in a message of PLAIN, if the listener's settings do not name that user. This ends the
    /// exchange: the caller asks the directory in the place of [`step`](Self::step).
    pub fn for_directory(&mut self, message: &[u8]) -> Option<(String, String)> {
        let State::Plain(accounts) = &self.state else { return None };
        let credentials = accounts.credentials_of_other_user(message)?;
        self.state = State::Over;
        self.evidence = Some(Evidence::Directory(None));
        Some(credentials)
    }

    /// The credential of an exchange that has succeeded. None for OAUTHBEARER, whose session ends
    /// with its token.
    pub const fn take_evidence(&mut self) -> Option<Evidence> {
        self.evidence.take()
    }

    /// Answers the client's next message. Unless the answer is a challenge, the exchange is over.
    pub fn step(&mut self, message: &[u8], users: &dyn Users, now_ms: Millis) -> Step {
        // Each arm that expects another message sets the next state. Otherwise the state stays `Over`.
        let step = match std::mem::replace(&mut self.state, State::Over) {
            State::Plain(accounts) => accounts.check(message).map(|identity| {
                let digest = accounts.digest(Principal::parse(&identity.principal).name());
                self.evidence = digest.map(|digest| Evidence::Plain(digest.to_vec()));
                Step::Done { message: Vec::new(), identity }
            }),

            State::ScramFirst(mechanism, keys) => {
                match keys.first(mechanism, message, users, now_ms) {
                    Ok((pending, challenge)) => {
                        self.state = State::ScramLast(mechanism, Box::new(pending));
                        Ok(Step::Challenge(challenge))
                    }
                    Err(refusal) => Err(refusal),
                }
            }
            State::ScramLast(mechanism, pending) => {
                self.evidence = Some(pending.evidence(mechanism));
                pending
                    .check_proof(mechanism, message)
                    .map(|(identity, message)| Step::Done { message, identity })
            }

            State::OAuth(validator) => self.check_token(&validator, message, now_ms),
            // The client has been told that its token is invalid, and this message acknowledges that.
            State::OAuthRefused(refusal) => Err(refusal),

            State::Kerberos(mut exchange) => match exchange.step(message, now_ms) {
                Ok(kerberos::Step::Challenge(challenge)) => {
                    self.state = State::Kerberos(exchange);
                    Ok(Step::Challenge(challenge))
                }
                Ok(kerberos::Step::Done(user)) => {
                    self.evidence = Some(Evidence::Ticket(exchange.ticket_end_ms()));
                    Ok(Step::Done { message: Vec::new(), identity: Identity::for_user(&user) })
                }
                Err(kerberos::Rejection { cause, is_temporary }) => {
                    // A hidden refusal has its cause in the log, but not in the client's error.
                    Err(Refusal { is_temporary, ..Refusal::hidden(cause) })
                }
            },

            State::Over => Err(Refusal::hidden("a message after the end of the exchange")),
        };
        step.unwrap_or_else(|refusal| Step::Failed(self.failure(refusal)))
    }

    /// Checks the first message of OAUTHBEARER. An invalid token is answered with a challenge that has
    /// the error, and the exchange fails only when the client acknowledges that (RFC 7628).
    fn check_token(
        &mut self,
        validator: &oauth::Validator,
        message: &[u8],
        now_ms: Millis,
    ) -> Result<Step, Refusal> {
        let mut checked = validator.check(message, now_ms)?;
        if let Some(claim) = &self.groups_claim {
            checked = claim.add(message, checked);
        }

        match checked {
            oauth::Checked::Valid(identity) => Ok(Step::Done { message: Vec::new(), identity }),
            oauth::Checked::Invalid { json, cause } => {
                let refusal = Refusal { told: Some(json.clone()), ..Refusal::hidden(cause) };
                self.state = State::OAuthRefused(refusal);
                Ok(Step::Challenge(json.into_bytes()))
            }
        }
    }

    /// Completes a refusal with Kafka's general text for the client, and shortens its cause for the log.
    fn failure(&self, refusal: Refusal) -> Failure {
        let told = refusal.told.unwrap_or_else(|| {
            let action = if self.is_again { "re-authentication" } else { "authentication" };
            let mechanism = self.mechanism.name();
            format!("Authentication failed during {action} due to invalid credentials with SASL mechanism {mechanism}")
        });

        let mut logged = refusal.logged;
        if let Some((end, _)) = logged.char_indices().nth(LOGGED_MAX) {
            logged.truncate(end);
            logged.push('…');
        }
        Failure { is_temporary: refusal.is_temporary, told, logged }
    }
}
