//! The directory's answers about users, renewed in the background, and the check of passwords.
//!
//! An answer never changes. If the directory says something else, or nothing for too long, its [`Lease`] ends, and the
//! logins that rest on it end too. Their clients log in again.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use ring::hmac;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::Trouble;
use super::connection::Connection;
use super::lookup::{self, Entry};
use super::servers::Servers;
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
/// The longest name, and the longest password.
const TEXT_BYTES_MAX: usize = 1_024;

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
    times: Mutex<Times>,
    /// Locked during a bind, so that a client that retries does not lock its account.
    passwords: tokio::sync::Mutex<Passwords>,
}

struct Times {
    /// When the directory last gave this answer.
    confirmed: Instant,
    /// When a login last needed it.
    used: Instant,
    /// When to try again, after a renewal has failed for this user alone.
    retry_at: Option<Instant>,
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
    /// The names in `users`, by the other spellings with which their users have logged in.
    spellings: Mutex<HashMap<String, String>>,
    servers: Servers,
    asking: Semaphore,
    /// Locked while answers are renewed.
    renewing: tokio::sync::Mutex<()>,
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
            spellings: Mutex::default(),
            servers: Servers::default(),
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

    /// How long a caller may keep the result of [`log_in`](Self::log_in), which may be an interval old already.
    pub fn login_age_max(&self) -> Duration {
        (self.settings.refresh / 4).max(Duration::from_millis(1))
    }

    /// Finds a user, on the `open` connection or else on any server. Leaves the connection there if it is still usable.
    async fn look_up(
        &self,
        open: &mut Option<Connection>,
        name: &str,
    ) -> Result<Option<Entry>, Trouble> {
        let mut attempts = self.servers.attempts(&self.settings);
        loop {
            let mut connection = match open.take() {
                Some(connection) => connection,
                None => attempts.connect().await?,
            };
            match lookup::user(&mut connection, &self.settings, name).await {
                Err(Trouble::Outage(why)) => attempts.errors.push(why),
                outcome => {
                    *open = outcome.is_ok().then_some(connection);
                    return outcome;
                }
            }
        }
    }

    /// Whether any server accepts the password of an entry.
    async fn bind(&self, entry: &Entry, password: &str) -> Result<bool, Trouble> {
        let _turn = self.asking.acquire().await;
        self.servers.check()?;
        let mut attempts = self.servers.attempts(&self.settings);
        loop {
            match attempts.connect().await?.bind(&entry.distinguished_name, password).await {
                Err(Trouble::Outage(why)) => attempts.errors.push(why),
                outcome => return outcome,
            }
        }
    }

    /// The kept answer about `name`, unless it is too old.
    fn kept(&self, name: &str) -> Option<Arc<Known>> {
        let known = self.users.lock().get(name)?.clone();
        let confirmed = {
            let mut times = known.times.lock();
            times.used = Instant::now();
            times.confirmed
        };
        (confirmed.elapsed() < self.settings.retry_timeout).then_some(known)
    }

    async fn ask(&self, name: &str) -> Result<Option<Entry>, Failure> {
        let asking = async {
            let _turn = self.asking.acquire().await;
            self.servers.check()?;
            self.look_up(&mut None, name).await
        };
        in_time(asking).await.map_err(|trouble| unknown(name, &trouble))
    }

    /// Keeps an answer, and ends the lease of a different one.
    fn keep(&self, name: &str, entry: Option<Entry>) -> Result<Arc<Known>, Failure> {
        let (mut users, now) = (self.users.lock(), Instant::now());
        let times = Times { confirmed: now, used: now, retry_at: None };
        if let Some(same) = users.get(name).filter(|known| known.entry == entry) {
            *same.times.lock() = times;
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
        let known = Arc::new(Known { entry, lease, times: Mutex::new(times), passwords });
        if let Some(former) = users.insert(name.to_owned(), known.clone()) {
            former.lease.0.store(true, Ordering::Release);
        }
        Ok(known)
    }

    /// Checks a password. The name may have any case; the identity has it as the directory spells it.
    pub async fn log_in(&self, name: &str, password: &str) -> Result<Identity, Failure> {
        // A server may end a text at a zero byte, and so see an empty password.
        let is_bad =
            |text: &str| text.is_empty() || text.len() > TEXT_BYTES_MAX || text.contains('\0');
        if is_bad(name) || is_bad(password) {
            let why = "a name or a password that is empty, too long, or has a zero byte";
            return Err(refusal(why.to_owned()));
        }
        let stranger = || refusal(format!("an unknown user, {name:?}"));
        let own = self.spellings.lock().get(name).cloned().unwrap_or_else(|| name.to_owned());
        let is_own = |known: &Arc<Known>| known.entry.as_ref().is_some_and(|it| it.name == own);
        let known = match self.kept(&own).filter(is_own) {
            Some(known) => known,
            None => {
                // The directory also finds a name with added spaces, or with similar characters.
                let is_meant = |entry: &Entry| entry.name.to_lowercase() == name.to_lowercase();
                let entry = self.ask(name).await?.filter(is_meant).ok_or_else(stranger)?;
                self.keep(&entry.name.clone(), Some(entry))?
            }
        };
        let entry = known.entry.as_ref().ok_or_else(stranger)?;
        let principal = Principal::user(&entry.name);
        if entry.is_disabled || principal == Principal::anonymous() {
            return Err(refusal(format!("a disabled user, {name:?}")));
        }
        match self.check(&known, entry, password).await {
            Ok(true) => {
                let mut spellings = self.spellings.lock();
                if entry.name != name && spellings.len() < USERS_MAX {
                    spellings.insert(name.to_owned(), entry.name.clone());
                }
                Ok(Identity::of_user(&entry.name))
            }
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
        let is_right = match in_time(self.bind(entry, password)).await {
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

    /// Drops the answers that are too old or unused, and returns those to renew: first those that logins rest on.
    fn due(&self) -> Vec<(String, Arc<Known>)> {
        let (mut users, mut due, now) = (self.users.lock(), Vec::new(), Instant::now());
        users.retain(|name, known| {
            let mut times = known.times.lock();
            if known.is_in_use() {
                times.used = now;
            }
            let is_kept =
                now - times.confirmed < self.settings.retry_timeout && now - times.used < IDLE_MAX;
            known.lease.0.fetch_or(!is_kept, Ordering::AcqRel);
            if is_kept && now >= times.retry_at.unwrap_or(times.confirmed + self.settings.refresh) {
                due.push(((!known.is_in_use(), times.confirmed), (name.clone(), known.clone())));
            }
            is_kept
        });
        self.spellings.lock().retain(|_, name| users.contains_key(name.as_str()));
        drop(users);
        due.sort_by_key(|(order, _)| *order);
        due.into_iter().map(|(_, user)| user).collect()
    }

    /// Renews the answers that are due, and looks for the end of an outage. Call it each second.
    pub async fn refresh(&self) {
        // Old answers end even while an earlier call waits for the directory.
        let due = self.due();
        let Ok(_renewing) = self.renewing.try_lock() else { return };
        let mut open = None;
        if self.servers.check().is_err() {
            open = self.servers.attempts(&self.settings).connect().await.ok();
        }
        for (name, known) in due {
            if self.servers.check().is_err() {
                return;
            }
            let answer = in_time(self.look_up(&mut open, &name)).await;
            self.renew(&name, &known, answer);
        }
    }

    fn renew(&self, name: &str, known: &Arc<Known>, answer: Result<Option<Entry>, Trouble>) {
        match answer {
            Ok(entry) if entry == known.entry => {
                let mut times = known.times.lock();
                (times.confirmed, times.retry_at) = (Instant::now(), None);
            }
            Ok(_) => {
                tracing::info!(user = ?name, "a user has changed in the directory; its logins end");
                self.end(name, known);
            }
            Err(Trouble::Unusable(why)) => {
                tracing::warn!(user = ?name, why, "the directory's answer is unusable; the user's logins end");
                self.end(name, known);
            }
            Err(Trouble::Outage(_)) if self.servers.check().is_err() => {}
            // The search for one user must not hold up the others.
            Err(Trouble::Outage(why)) => {
                let retry_at = Instant::now() + self.settings.refresh / 4;
                if known.times.lock().retry_at.replace(retry_at).is_none() {
                    tracing::warn!(user = ?name, why, "a search has failed; the last answer still counts");
                }
            }
        }
    }
}

impl Known {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.lease.0) > 1
    }
}
