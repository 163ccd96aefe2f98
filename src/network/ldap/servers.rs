//! Chooses the server for a question, binds as the account for searches, and knows whether all servers are away.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::connection::{Bind, Connection};
use super::settings::{Address, PASSWORD, Settings};
use super::{Trouble, expiry};
use crate::dependency::{Attempt, Dependency, Fingerprint, LOCKING_PAUSE};

/// How often the end of the password for searches is looked up.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// The state of the directory's servers.
pub(super) struct Servers {
    pub(super) dependency: Arc<Dependency>,
    /// The server that answered last.
    preferred: AtomicUsize,
    /// The errors of the last attempt, if it reached no server.
    outage: Mutex<Option<String>>,
    /// Locked during a bind for searches: logins that arrive together must not each try a wrong password. It has
    /// the password whose end was last looked up, and the time of that.
    binding: tokio::sync::Mutex<Option<(Fingerprint, Instant)>>,
}

/// The attempts for one question: each server gets one.
pub(super) struct Attempts<'a> {
    servers: &'a Servers,
    settings: &'a Settings,
    first: usize,
    tried: usize,
    has_connected: bool,
    /// The caller adds the errors of the connections that it gets.
    pub(super) errors: Vec<String>,
}

impl Servers {
    pub(super) fn new() -> Self {
        let (preferred, outage, binding) = Default::default();
        Self { dependency: Dependency::on("ldap"), preferred, outage, binding }
    }

    /// Fails if no server could be reached lately. Logins then do not wait: the background finds the way back.
    pub(super) fn check(&self) -> Result<(), Trouble> {
        self.outage.lock().clone().map_or(Ok(()), |why| Err(Trouble::Outage(why)))
    }

    /// Whether searches cannot succeed now.
    pub(super) fn is_troubled(&self) -> bool {
        self.check().is_err() || self.dependency.is_refusing()
    }

    pub(super) fn attempts<'a>(&'a self, settings: &'a Settings) -> Attempts<'a> {
        let first = self.preferred.load(Ordering::Relaxed);
        Attempts { servers: self, settings, first, tried: 0, has_connected: false, errors: vec![] }
    }

    fn reached(&self) {
        self.dependency.answered();
        if self.outage.lock().take().is_some() {
            tracing::info!("the directory answers again");
        }
    }
}

/// The name, the password and the fingerprint of the account for searches.
type Account<'a> = (&'a str, &'a str, Fingerprint);

fn refusal(name: &str) -> String {
    format!("the directory refuses {PASSWORD} for {name}")
}

fn attempt((name, password, _): Account<'_>) -> Attempt {
    Attempt::new(&format!("ldap {}", name.to_lowercase()), "", password.as_bytes())
}

impl Attempts<'_> {
    /// Fails if this node or another has had the password refused.
    fn admit(&self, account: Account<'_>) -> Result<(), Trouble> {
        let dependency = &self.servers.dependency;
        dependency.admit(account.2).map_err(Trouble::Refused)?;
        if attempt(account).is_held_back() {
            Err(Trouble::Refused(dependency.holds_back(refusal(account.0))))
        } else {
            Ok(())
        }
    }

    /// Ends a question that no server has answered usably. The next one starts where this one did.
    pub(super) fn give_up(&self, why: String) -> Trouble {
        self.servers.preferred.store(self.first, Ordering::Relaxed);
        Trouble::Unusable(why)
    }

    /// Connects to the next server that answers, and binds for searches.
    pub(super) async fn for_searches(&mut self) -> Result<Connection, Trouble> {
        let Some((name, secret)) = &self.settings.account else { return self.connect(None).await };
        let dependency = &self.servers.dependency;
        let start = self.tried;
        let mut is_first = true;
        loop {
            let password = secret.value(dependency).await;
            let account = (&**name, &*password, Fingerprint::of(&[PASSWORD, name, &password]));
            let outcome = match self.admit(account) {
                // Another node's success with the next password ends the refusal of this one.
                Ok(()) if dependency.is_refusing() && secret.has_replaced(&password).await => {
                    continue;
                }
                Ok(()) => self.connect(Some(account)).await,
                Err(refused) => Err(refused),
            };
            match outcome {
                // The setting may have the next password already.
                Err(Trouble::Refused(_)) if std::mem::take(&mut is_first) => self.tried = start,
                outcome => return outcome,
            }
        }
    }

    /// Connects to the next server that answers.
    pub(super) async fn connect(
        &mut self,
        account: Option<Account<'_>>,
    ) -> Result<Connection, Trouble> {
        let all = &self.settings.servers;
        while self.tried < all.len() {
            let at = (self.first + self.tried) % all.len();
            self.tried += 1;
            // Set before the attempt: a question that runs out of time leaves the next one a start further on.
            self.servers.preferred.store(at, Ordering::Relaxed);
            let server = &all[at];
            match self.open(server, account).await {
                Err(Trouble::Outage(why)) => {
                    self.errors.push(format!("{}:{}: {why}", server.host, server.port));
                }
                // A refusal is not tried on the other servers: they count failures together.
                outcome => {
                    self.has_connected = true;
                    self.servers.reached();
                    return outcome;
                }
            }
        }
        let why = self.errors.join("; ");
        if !self.has_connected {
            self.servers.dependency.unavailable(&why);
            if self.servers.outage.lock().replace(why.clone()).is_none() {
                tracing::warn!(why, "the directory does not answer; its last answers still count");
            }
        }
        Err(Trouble::Outage(why))
    }

    async fn open(
        &self,
        server: &Address,
        account: Option<Account<'_>>,
    ) -> Result<Connection, Trouble> {
        let mut connection = Connection::open(self.settings, server).await?;
        let Some(account @ (name, password, credential)) = account else { return Ok(connection) };
        let (mut looked, dependency) =
            (self.servers.binding.lock().await, &self.servers.dependency);
        let mut attempt = attempt(account);
        attempt.wait_for_turn().await;
        self.admit(account)?;
        match connection.bind(name, password).await? {
            Bind::Right => {
                dependency.accepted();
                attempt.accepted();
                let is_fresh =
                    |(same, at): (_, Instant)| same == credential && at.elapsed() < EXPIRY_INTERVAL;
                if !looked.is_some_and(is_fresh) {
                    *looked = Some((credential, Instant::now()));
                    let left = match connection.password_lasts {
                        None => expiry::in_entry(&mut connection, self.settings, name).await,
                        told => told,
                    };
                    dependency.expires(left.map(|left| (PASSWORD, left)));
                }
                Ok(connection)
            }
            Bind::Wrong => {
                let why = refusal(name);
                attempt.is_refused = true;
                dependency.refused(credential, LOCKING_PAUSE, &why);
                Err(Trouble::Refused(why))
            }
            Bind::Barred => {
                Err(Trouble::Outage(format!("the server does not let {name} bind now")))
            }
        }
    }
}
