//! The client's side of SASL, for a tool or for a node that connects to another node.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use sasl::client::Mechanism as _;
use sasl::client::mechanisms::Plain;

use super::jaas::{self, Module, Side};
use super::oauth::UNDERSTOOD;
use super::oauth::client::Tokens;
use super::{KERBEROS_MODULE, LISTENER, Lookup, Mechanism, PLAIN_MODULE, SCRAM_MODULE, scram};
use crate::kerberos;
use vltava_protocol::clock::Clock;

/// The settings of a client for one mechanism.
pub struct Login {
    mechanism: Mechanism,
    proof: Proof,
}

/// The credentials by which a client authenticates.
enum Proof {
    Password {
        user: String,
        password: String,
        /// Whether the user is the id of a delegation token.
        is_token: bool,
    },
    OAuth(Box<Tokens>),
    Tokens(TokenSource),
    Kerberos(Arc<kerberos::Login>),
}

/// Makes a token of OAUTHBEARER for the broker with a host name.
pub type TokenSource = Box<
    dyn Fn(String) -> Pin<Box<dyn Future<Output = Result<String, String>> + Send>> + Send + Sync,
>;

/// The options of the login modules in a value of `sasl.jaas.config`.
pub fn module_options(text: &str) -> Result<BTreeMap<String, String>, String> {
    Ok(jaas::parse(text)?.into_iter().flat_map(|module| module.options).collect())
}

impl Login {
    /// A login by OAUTHBEARER, with a new token from `source` for each connection.
    pub fn with_tokens(source: TokenSource) -> Self {
        Self { mechanism: Mechanism::OAuthBearer, proof: Proof::Tokens(source) }
    }

    /// Reads and checks the settings of `mechanism`. Settings with a listener are those of a node, whose own login is
    /// in the same section of a JAAS file as its users.
    pub fn load(mechanism: Mechanism, settings: Lookup<'_>) -> Result<Self, String> {
        let side =
            if settings(mechanism, LISTENER).is_some() { Side::Server } else { Side::Client };
        Ok(Self { mechanism, proof: Proof::load(mechanism, settings, side)? })
    }

    /// The user name of a password login; none for a delegation token.
    pub fn password_user(&self) -> Option<&str> {
        match &self.proof {
            Proof::Password { user, is_token: false, .. } => Some(user),
            _ => None,
        }
    }

    /// The password credentials of `user`, for a mechanism that uses passwords.
    pub const fn with_password(mechanism: Mechanism, user: String, password: String) -> Self {
        Self { mechanism, proof: Proof::Password { user, password, is_token: false } }
    }

    pub const fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Begins an exchange with the server at `host`. May fetch a token or a ticket first.
    pub async fn begin(&self, host: &str) -> Result<ClientExchange, String> {
        let state = match &self.proof {
            Proof::Kerberos(login) => {
                State::Kerberos(Box::new(login.begin(host, Clock::System.now()).await?))
            }
            Proof::Tokens(source) => {
                State::OAuth(super::oauth::first_message(&source(host.to_owned()).await?, &[]))
            }
            Proof::OAuth(tokens) => State::OAuth(tokens.first_message().await?),
            Proof::Password { user, password, is_token } => match self.mechanism.scram() {
                Some(mechanism) => State::Scram(scram::client::Exchange::new(
                    mechanism, user, password, *is_token,
                )?),
                None => State::Plain(Plain::new(user.as_str(), password.as_str())),
            },
        };
        Ok(ClientExchange(state))
    }
}

impl Proof {
    fn load(mechanism: Mechanism, settings: Lookup<'_>, side: Side) -> Result<Self, String> {
        let modules = jaas::load(mechanism, settings, side)?;
        Ok(match mechanism {
            Mechanism::Plain | Mechanism::ScramSha256 | Mechanism::ScramSha512 => {
                Self::password(mechanism, &modules)?
            }
            Mechanism::OAuthBearer => {
                Self::OAuth(Box::new(Tokens::load(&jaas::only(modules)?, settings)?))
            }
            Mechanism::Gssapi => {
                let options = jaas::options_of(&modules, KERBEROS_MODULE, mechanism)?;
                let login = kerberos::Login::load(options, &|key| settings(mechanism, key))?;
                Self::Kerberos(Arc::new(login))
            }
        })
    }

    /// Reads the user name and password from `modules`. The first module that has an option wins.
    fn password(mechanism: Mechanism, modules: &[Module]) -> Result<Self, String> {
        let option = |key: &str| {
            modules
                .iter()
                .filter(|module| [PLAIN_MODULE, SCRAM_MODULE].contains(&&*module.class))
                .find_map(|module| module.options.get(key))
                .cloned()
        };

        let is_token =
            option(scram::TOKEN_AUTH).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let (Some(user), Some(password)) = (option("username"), option("password")) else {
            let mechanism = mechanism.name();
            return Err(format!(
                "The JAAS configuration for {mechanism} needs the options username and password"
            ));
        };
        Ok(Self::Password { user, password, is_token })
    }
}

/// One attempt to authenticate to a server.
pub struct ClientExchange(State);

enum State {
    Plain(Plain),
    Scram(scram::client::Exchange),
    /// OAUTHBEARER, with the client's first message.
    OAuth(Vec<u8>),
    Kerberos(Box<kerberos::InitiatorExchange>),
}

impl ClientExchange {
    /// The first message to the server.
    pub fn first(&mut self) -> Result<Vec<u8>, String> {
        Ok(match &mut self.0 {
            State::Plain(plain) => plain.initial(),
            State::Scram(scram) => scram.first(),
            State::OAuth(message) => std::mem::take(message),
            State::Kerberos(kerberos) => kerberos.first()?,
        })
    }

    /// The reply to the server's message. None when the exchange is complete; the server is then authenticated too, if
    /// the mechanism supports that.
    pub fn step(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, String> {
        match &mut self.0 {
            State::Plain(_) => Ok(None),
            State::Scram(scram) => scram.step(challenge),
            // Any message from the server is an error. The server reports it again once the client has acknowledged it.
            State::OAuth(_) => Ok((!challenge.is_empty()).then(|| UNDERSTOOD.to_vec())),
            State::Kerberos(kerberos) => kerberos.step(challenge),
        }
    }
}
