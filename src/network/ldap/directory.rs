//! The directory's answers about users, renewed in the background, and the check of passwords.
//!
//! An answer never changes. If the directory says something else, or nothing for too long, its [`Lease`] ends, and the
//! logins that rest on it end too. Their clients log in again.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ring::hmac;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::Trouble;
use super::connection::Connection;
use super::lookup::{self, Entry};
use super::settings::Settings;
use crate::sasl::{Failure, Identity};
use vltava_protocol::principal::{Groups, Principal};

/// How many logins ask the directory at once.
const ASKING_MAX: usize = 8;
/// The time for one question, with the wait for its turn.
const ASK_MAX: Duration = Duration::from_secs(15);
/// The most users that are kept. Those without a login make room.
const USERS_MAX: usize = 100_000;
/// How long a user without a login is kept and renewed, so that it can come back during an outage.
const IDLE_MAX: Duration = Duration::from_secs(3_600);
/// The most wrong passwords that are remembered for one user.
const WRONG_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 1_024;

/// A login's hold on an answer of the directory.
#[derive(Clone, Debug, Default)]
pub struct Lease(Arc<AtomicBool>);

impl Lease {
    /// Whether the answer no longer counts, so that the login must end.
    pub fn is_over(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// A user with the groups of its credential and those of the directory.
pub struct Member {
    /// The user and all its groups.
    pub principal: Principal,
    /// None if the directory was not asked.
    pub lease: Option<Lease>,
}

/// One answer.
struct Known {
    entry: Option<Entry>,
    lease: Lease,
    /// When the directory last gave this answer, and when a login last needed it.
    times: Mutex<(Instant, Instant)>,
    /// Locked during a bind, so that a client that retries does not lock its account.
    passwords: tokio::sync::Mutex<Passwords>,
}

/// The keyed hashes of the passwords that the directory has judged, with the times.
#[derive(Default)]
struct Passwords {
    right: Option<(hmac::Tag, Instant)>,
    wrong: Vec<(hmac::Tag, Instant)>,
}

/// A directory, as all listeners of a node share it.
pub struct Directory {
    given: (BTreeMap<String, String>, bool),
    settings: Settings,
    key: hmac::Key,
    users: Mutex<HashMap<String, Arc<Known>>>,
    /// The server that answered last.
    preferred: AtomicUsize,
    asking: Semaphore,
    /// Locked while answers are renewed. It holds whether the last attempt failed.
    renewing: tokio::sync::Mutex<bool>,
}

fn refusal(logged: String) -> Failure {
    let told = "Authentication failed: Invalid username or password".to_owned();
    Failure { is_temporary: false, told, logged }
}

fn unknown(name: &str, trouble: &Trouble) -> Failure {
    let logged = format!("the directory cannot tell about {name:?}: {}", trouble.text());
    Failure { is_temporary: true, told: String::new(), logged }
}

async fn in_time<T>(work: impl Future<Output = Result<T, Trouble>>) -> Result<T, Trouble> {
    let late = |_| Err(Trouble::Outage("no answer in time".to_owned()));
    timeout(ASK_MAX, Box::pin(work)).await.unwrap_or_else(late)
}

impl Directory {
    /// The directory of the settings `ldap.*`, given without that prefix. Listeners with the same settings get the same
    /// one, so its answers outlive a change of a listener. Connects to nothing.
    pub fn shared(given: BTreeMap<String, String>, has_groups: bool) -> Result<Arc<Self>, String> {
        static ALL: Mutex<Vec<Weak<Directory>>> = Mutex::new(Vec::new());
        let (mut all, given) = (ALL.lock(), (given, has_groups));
        all.retain(|one| one.strong_count() > 0);
        if let Some(same) = all.iter().filter_map(Weak::upgrade).find(|one| one.given == given) {
            return Ok(same);
        }
        let settings = Settings::read(&given.0, has_groups)?;
        if !settings.start_tls && settings.servers.iter().any(|server| !server.has_tls) {
            tracing::warn!(
                "passwords go to the directory in clear text: use ldaps, or ldap.starttls.enable"
            );
        }
        let directory = Arc::new(Self {
            given,
            settings,
            key: hmac::Key::new(hmac::HMAC_SHA256, &vltava_protocol::random::entropy()),
            users: Mutex::default(),
            preferred: AtomicUsize::new(0),
            asking: Semaphore::new(ASKING_MAX),
            renewing: tokio::sync::Mutex::default(),
        });
        all.push(Arc::downgrade(&directory));
        Ok(directory)
    }

    /// Whether users get groups from the directory.
    pub const fn has_groups(&self) -> bool {
        self.settings.groups.is_some()
    }

    /// How long a checked password counts before it is checked again.
    pub const fn refresh_interval(&self) -> Duration {
        self.settings.refresh
    }

    /// Connects to the first server that answers.
    async fn connect(&self) -> Result<Connection, Trouble> {
        let (servers, first) = (&self.settings.servers, self.preferred.load(Ordering::Relaxed));
        let mut errors = Vec::new();
        for at in (first..servers.len()).chain(0..first) {
            // Set before the attempt: a question that runs out of time leaves the next one a start further on.
            self.preferred.store(at, Ordering::Relaxed);
            let server = &servers[at];
            match Connection::open(&self.settings, server).await {
                Ok(connection) => return Ok(connection),
                Err(why) => errors.push(format!("{}:{}: {}", server.host, server.port, why.text())),
            }
        }
        Err(Trouble::Outage(errors.join("; ")))
    }

    /// The kept answer about `name`, unless it is too old.
    fn kept(&self, name: &str) -> Option<Arc<Known>> {
        let known = self.users.lock().get(name)?.clone();
        let confirmed = {
            let mut times = known.times.lock();
            times.1 = Instant::now();
            times.0
        };
        (confirmed.elapsed() < self.settings.retry_timeout).then_some(known)
    }

    async fn ask(&self, name: &str) -> Result<Option<Entry>, Failure> {
        let asking = async {
            let _turn = self.asking.acquire().await;
            lookup::user(&mut self.connect().await?, &self.settings, name).await
        };
        in_time(asking).await.map_err(|trouble| unknown(name, &trouble))
    }

    /// Keeps an answer, and ends the lease of a different one.
    fn keep(&self, name: &str, entry: Option<Entry>) -> Result<Arc<Known>, Failure> {
        let (mut users, now) = (self.users.lock(), Instant::now());
        if let Some(same) = users.get(name).filter(|known| known.entry == entry) {
            *same.times.lock() = (now, now);
            return Ok(same.clone());
        }
        if users.len() >= USERS_MAX {
            users.retain(|_, known| known.is_in_use() || Arc::strong_count(known) > 1);
        }
        if users.len() >= USERS_MAX {
            return Err(unknown(
                name,
                &Trouble::Outage(format!("{USERS_MAX} users are logged in")),
            ));
        }
        let (lease, passwords) = Default::default();
        let known = Arc::new(Known { entry, lease, times: Mutex::new((now, now)), passwords });
        if let Some(former) = users.insert(name.to_owned(), known.clone()) {
            former.lease.0.store(true, Ordering::Release);
        }
        Ok(known)
    }

    /// Checks a password. The identity has the name as the directory spells it.
    pub async fn log_in(&self, name: &str, password: &str) -> Result<Identity, Failure> {
        if name.is_empty() || password.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(refusal("an empty password, or an empty or too long name".to_owned()));
        }
        let stranger = || refusal(format!("an unknown user, {name:?}"));
        let is_own = |known: &Arc<Known>| known.entry.as_ref().is_some_and(|it| it.name == name);
        let known = match self.kept(name).filter(is_own) {
            Some(known) => known,
            None => {
                let entry = self.ask(name).await?.ok_or_else(stranger)?;
                self.keep(&entry.name.clone(), Some(entry))?
            }
        };
        let entry = known.entry.as_ref().ok_or_else(stranger)?;
        let principal = Principal::user(&entry.name);
        if entry.is_disabled || principal == Principal::anonymous() {
            return Err(refusal(format!("a disabled user, {name:?}")));
        }
        match self.check(&known, entry, password).await {
            Ok(true) => Ok(Identity::of_user(&entry.name)),
            Ok(false) => Err(refusal(format!("a wrong password, {name:?}"))),
            Err(trouble) => Err(unknown(name, &trouble)),
        }
    }

    async fn check(&self, known: &Known, entry: &Entry, password: &str) -> Result<bool, Trouble> {
        let mut passwords = in_time(async { Ok(known.passwords.lock().await) }).await?;
        let matches = |(hash, at): &(hmac::Tag, Instant), age_max: Duration| {
            at.elapsed() < age_max
                && hmac::verify(&self.key, password.as_bytes(), hash.as_ref()).is_ok()
        };
        let Settings { refresh, retry_timeout, .. } = self.settings;
        if passwords.right.as_ref().is_some_and(|right| matches(right, refresh)) {
            return Ok(true);
        }
        if passwords.wrong.iter().any(|wrong| matches(wrong, refresh)) {
            return Ok(false);
        }
        let was_right = passwords.right.as_ref().is_some_and(|right| matches(right, retry_timeout));
        let binding = async {
            let _turn = self.asking.acquire().await;
            self.connect().await?.bind(&entry.distinguished_name, password).await
        };
        let is_right = match in_time(binding).await {
            Err(_) if was_right => return Ok(true),
            outcome => outcome?,
        };
        let judged = (hmac::sign(&self.key, password.as_bytes()), Instant::now());
        if is_right {
            passwords.right = Some(judged);
        } else {
            passwords.right.take_if(|_| was_right);
            passwords.wrong.insert(0, judged);
            passwords.wrong.truncate(WRONG_MAX);
        }
        Ok(is_right)
    }

    /// Adds the directory's groups to a user who has logged in. `is_listed` says that the directory has checked the
    /// password, so that the user must be in it.
    pub async fn member(&self, user: Principal, is_listed: bool) -> Result<Member, Failure> {
        let name = user.name();
        let known = match self.kept(name) {
            Some(known) => known,
            None => self.keep(name, self.ask(name).await?)?,
        };
        let groups = match &known.entry {
            Some(entry) if entry.is_disabled => {
                return Err(refusal(format!("a disabled user, {name:?}")));
            }
            None if is_listed => return Err(refusal(format!("an unknown user, {name:?}"))),
            None => user.groups().clone(),
            // The directory ignores case and spaces. Another spelling may be another user, or a way round a denial.
            Some(entry) if entry.name != name => user.groups().clone().partial(),
            Some(entry) => {
                let names: std::collections::BTreeSet<_> =
                    user.groups().names().chain(entry.groups.names()).collect();
                let groups = Groups::new(names).map_err(refusal)?;
                if user.groups().is_partial() { groups.partial() } else { groups }
            }
        };
        Ok(Member { principal: user.in_groups(groups), lease: Some(known.lease.clone()) })
    }

    /// Drops an answer, and ends its lease.
    fn end(&self, name: &str, known: &Arc<Known>) {
        let mut users = self.users.lock();
        if users.get(name).is_some_and(|kept| Arc::ptr_eq(kept, known)) {
            users.remove(name);
        }
        known.lease.0.store(true, Ordering::Release);
    }

    /// Renews the answers that are due. Call it each second. Does nothing while another call is under way.
    pub async fn refresh(&self) {
        let Ok(mut has_failed) = self.renewing.try_lock() else { return };
        let mut due = Vec::new();
        self.users.lock().retain(|name, known| {
            let mut times = known.times.lock();
            if known.is_in_use() {
                times.1 = Instant::now();
            }
            let is_kept =
                times.0.elapsed() < self.settings.retry_timeout && times.1.elapsed() < IDLE_MAX;
            known.lease.0.fetch_or(!is_kept, Ordering::AcqRel);
            if is_kept && times.0.elapsed() >= self.settings.refresh {
                due.push((times.0, name.clone(), known.clone()));
            }
            is_kept
        });
        if due.is_empty() {
            return;
        }
        due.sort_by_key(|(confirmed, ..)| *confirmed);
        let outcome = self.renew(due).await;
        match (&outcome, *has_failed) {
            (Err(trouble), false) => {
                let why = trouble.text();
                tracing::warn!(why, "the directory does not answer; its last answers still count");
            }
            (Ok(()), true) => tracing::info!("the directory answers again"),
            _ => {}
        }
        *has_failed = outcome.is_err();
    }

    async fn renew(&self, due: Vec<(Instant, String, Arc<Known>)>) -> Result<(), Trouble> {
        let mut connection = in_time(self.connect()).await?;
        for (_, name, known) in due {
            match in_time(lookup::user(&mut connection, &self.settings, &name)).await {
                Ok(entry) if entry == known.entry => known.times.lock().0 = Instant::now(),
                Ok(_) => {
                    tracing::info!(user = ?name, "a user has changed in the directory; its logins end");
                    self.end(&name, &known);
                }
                Err(Trouble::Unusable(why)) => {
                    tracing::warn!(user = ?name, why, "the directory's answer is unusable; the user's logins end");
                    self.end(&name, &known);
                    // The rest of the answer may be unread.
                    connection = in_time(self.connect()).await?;
                }
                Err(outage) => {
                    let next =
                        (self.preferred.load(Ordering::Relaxed) + 1) % self.settings.servers.len();
                    self.preferred.store(next, Ordering::Relaxed);
                    return Err(outage);
                }
            }
        }
        Ok(())
    }
}

impl Known {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.lease.0) > 1
    }
}
