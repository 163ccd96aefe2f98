//! Chooses the LDAP server for a lookup, binds as the node's own account, and knows whether all servers
//! are away.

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
    /// The index of the server that is tried first, and how many servers have been tried.
    first: usize,
    tried: usize,
    has_connected: bool,
    /// The caller adds the errors of the connections that it gets.
    pub(super) errors: Vec<String>,
}

impl Servers {
    pub(super) fn new() -> Self {
        Self {
            dependency: Dependency::on("ldap"),
            preferred: AtomicUsize::new(0),
            outage: Mutex::default(),
            binding: tokio::sync::Mutex::default(),
        }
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

/// The account for searches.
#[derive(Clone, Copy)]
pub(super) struct Account<'a> {
    name: &'a str,
    password: &'a str,
    fingerprint: Fingerprint,
}

impl Account<'_> {
    /// Begins an attempt to send the password, whose refusal all nodes learn.
    fn attempt(self) -> Attempt {
        Attempt::new(&format!("ldap {}", self.name.to_lowercase()), "", self.password.as_bytes())
    }
}

fn refusal(name: &str) -> String {
    format!("the directory refuses {PASSWORD} for {name}")
}

impl Attempts<'_> {
    /// Fails if this node or another has had the password refused.
    fn admit(&self, account: Account<'_>) -> Result<(), Trouble> {
        let dependency = &self.servers.dependency;
        dependency.admit(account.fingerprint).map_err(Trouble::Refused)?;
        if account.attempt().is_held_back() {
            Err(Trouble::Refused(dependency.note_held_back(refusal(account.name))))
        } else {
            Ok(())
        }
    }

    /// Ends a question that no server has answered usably. The next one starts where this one did.
    pub(super) fn give_up(&self, why: String) -> Trouble {
        self.servers.preferred.store(self.first, Ordering::Relaxed);
        Trouble::Unusable(why)
    }

    /// Connects to the next server that answers, and binds as the node's own account for searches,
    /// if one is configured.
    ///
    /// The account's password may have been rotated. So if it is refused, this tries once more,
    /// with the setting's latest value.
    pub(super) async fn connect_for_searches(&mut self) -> Result<Connection, Trouble> {
        let Some((name, secret)) = &self.settings.account else { return self.connect(None).await };
        let dependency = &self.servers.dependency;
        let first_server = self.tried;
        let mut may_retry = true;
        loop {
            // While the directory refuses the password, `value` reads the setting again.
            let password = secret.value(dependency).await;
            let fingerprint = Fingerprint::new(&[PASSWORD, name, &password]);
            let account = Account { name, password: &password, fingerprint };
            // `admit` fails if this password was refused lately, on this node or on another. It is
            // then not sent again for a while, because failed binds lock the account.
            let outcome = match self.admit(account) {
                // This password was refused before, and may now be sent again, perhaps because
                // another node has succeeded with a new one. If the setting has changed, use the
                // new value.
                Ok(()) if dependency.is_refusing() && secret.has_replaced(&password).await => {
                    continue;
                }
                Ok(()) => self.connect(Some(account)).await,
                Err(refused) => Err(refused),
            };

            match outcome {
                // The setting may have the new password already. Retry once, from the same server.
                Err(Trouble::Refused(_)) if may_retry => {
                    may_retry = false;
                    self.tried = first_server;
                }
                outcome => return outcome,
            }
        }
    }

    /// Connects to the next server that answers, and binds as `account` if there is one. Each call
    /// goes on with the servers that earlier calls on this object have not tried.
    ///
    /// If none of these calls has reached a server, this records an outage. Until a server answers
    /// again, logins do not wait for the directory.
    pub(super) async fn connect(
        &mut self,
        account: Option<Account<'_>>,
    ) -> Result<Connection, Trouble> {
        let addresses = &self.settings.servers;
        while self.tried < addresses.len() {
            let index = (self.first + self.tried) % addresses.len();
            self.tried += 1;
            // The next lookup begins with the `preferred` server. Set it before the attempt, so
            // that if this lookup runs out of time, the next one skips the servers that have failed
            // already.
            self.servers.preferred.store(index, Ordering::Relaxed);
            let server = &addresses[index];
            match self.open(server, account).await {
                Err(Trouble::Outage(why)) => {
                    self.errors.push(format!("{}:{}: {why}", server.host, server.port));
                }
                // The server has answered. If it refuses the password, the other servers are not
                // tried, because all of them count failed binds together.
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
            let is_new_outage = self.servers.outage.lock().replace(why.clone()).is_none();
            if is_new_outage {
                tracing::warn!(why, "the directory does not answer; its last answers still count");
            }
        }
        Err(Trouble::Outage(why))
    }

    /// Connects to `server`, and binds as `account` if there is one. Records a refusal of its password,
    /// and from time to time looks up when that password expires.
    async fn open(
        &self,
        server: &Address,
        account: Option<Account<'_>>,
    ) -> Result<Connection, Trouble> {
        let mut connection = Connection::open(self.settings, server).await?;
        let Some(account) = account else { return Ok(connection) };
        let Account { name, password, fingerprint: credential } = account;
        let dependency = &self.servers.dependency;

        // Failed binds lock the account, so only one bind runs at a time: the lock orders those of
        // this node, and `wait_for_turn` those of the cluster. Then check that none of the earlier
        // ones got this password refused. The value in the lock says for which password the expiry
        // was last looked up, and when.
        let mut expiry_looked_up = self.servers.binding.lock().await;
        let mut attempt = account.attempt();
        attempt.wait_for_turn().await;
        self.admit(account)?;

        match connection.bind(name, password).await? {
            Bind::Right => {
                dependency.accepted();
                attempt.accepted();

                // Learn when the password expires, so that the node can warn operators in time.
                let is_expiry_known = expiry_looked_up.is_some_and(|(same, time)| {
                    same == credential && time.elapsed() < EXPIRY_INTERVAL
                });
                if !is_expiry_known {
                    *expiry_looked_up = Some((credential, Instant::now()));
                    let left = match connection.password_time_left {
                        // The response to the bind did not tell, so read the account's entry.
                        None => expiry::in_entry(&mut connection, self.settings, name).await,
                        Some(time_left) => Some(time_left),
                    };
                    dependency.expires(left.map(|left| (PASSWORD, left)));
                }
                Ok(connection)
            }
            Bind::Wrong => {
                let why = refusal(name);
                // When `attempt` is dropped, this flag makes the refusal known to all nodes.
                attempt.is_refused = true;
                dependency.refused(credential, LOCKING_PAUSE, &why);
                Err(Trouble::Refused(why))
            }
            // The server has not judged the password, so it is not held back. The next server is
            // tried.
            Bind::Barred => {
                Err(Trouble::Outage(format!("the server does not let {name} bind now")))
            }
        }
    }
}
