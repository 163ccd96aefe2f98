//! The directory's answers about users, renewed in the background, and the check of passwords.
//!
//! An answer never changes. If the directory says something else, or nothing for too long, its [`Lease`] ends, and the
//! logins that rest on it end too. Their clients log in again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::Trouble;
use super::connection::{Bind, Connection};
use super::lookup::{self, Entry, Password};
use super::servers::Servers;
use super::settings::Settings;
use crate::dependency::{self, Attempt, Fingerprint, LOCKING_PAUSE, Refusals};
use crate::sasl::{Failure, Identity};
use vltava_protocol::backoff::Backoff;
use vltava_protocol::principal::{Groups, Principal};

/// How many logins ask the directory at once.
const ASKING_MAX: usize = 8;
/// The time for one question, with the wait for its turn.
const ASK_MAX: Duration = Duration::from_secs(15);
/// The most users that are kept. Those without a login make room.
const USERS_MAX: usize = 100_000;
/// How long a user without a login is kept and renewed, so that it can come back during an outage.
const IDLE_MAX: Duration = Duration::from_secs(3_600);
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
    entry: Entry,
    lease: Lease,
    times: Mutex<Times>,
    passwords: Arc<Passwords>,
}

struct Times {
    /// When the directory last gave this answer.
    confirmed: Instant,
    /// When a login last needed it.
    used: Instant,
    /// When to try again, after a renewal has failed for this user alone.
    retry_at: Option<Instant>,
}

/// The passwords of a user that the directory has judged. They outlast a change of its groups.
#[derive(Default)]
struct Passwords {
    /// Locked during a bind, so that a client with many connections does not lock its account.
    right: tokio::sync::Mutex<Option<(Fingerprint, Instant)>>,
    /// The wrong ones, and the version of the password at that time.
    wrong: Mutex<(Refusals, Option<String>)>,
    /// The version in the latest answer, which other nodes see too.
    version: Mutex<String>,
}

impl Passwords {
    /// Forgets the wrong passwords when the user gets a new one: a client may have had it first.
    fn follow(&self, password: &Password) {
        *self.version.lock() = password.version.clone().unwrap_or_default();
        let mut wrong = self.wrong.lock();
        if password.version.is_some() && password.version != wrong.1 {
            *wrong = (Refusals::default(), password.version.clone());
        }
    }
}

type Answer = (Entry, Password);

/// A directory, as all listeners of a node share it.
pub struct Directory {
    given: (BTreeMap<String, String>, bool),
    settings: Settings,
    users: Mutex<HashMap<String, Arc<Known>>>,
    /// The names in `users`, by the other spellings with which their users have logged in.
    spellings: Mutex<HashMap<String, String>>,
    servers: Servers,
    asking: Semaphore,
    /// Locked while answers are renewed. It has the time of the last probe.
    renewing: tokio::sync::Mutex<Option<Instant>>,
}

fn refusal(logged: String) -> Failure {
    let told = "Authentication failed: Invalid username or password".to_owned();
    Failure { is_temporary: false, told, logged }
}

fn unknown(name: &str, trouble: &Trouble) -> Failure {
    let logged = format!("the directory cannot tell about {name:?}: {}", trouble.text());
    Failure { is_temporary: true, told: String::new(), logged }
}

/// The distinguished name to bind as, for a login with a password.
fn account<'a>(entry: &'a Entry, name: &str) -> Result<&'a str, Failure> {
    // The directory also finds a name with added spaces, or with similar characters.
    let is_meant = entry.name.to_lowercase() == name.to_lowercase()
        && Principal::user(&entry.name) != Principal::anonymous();
    let found = entry.distinguished_name.as_deref().filter(|_| is_meant && entry.bar.is_none());
    found.ok_or_else(|| refusal(format!("{}, {name:?}", entry.bar.unwrap_or("an unknown user"))))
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
            users: Mutex::default(),
            spellings: Mutex::default(),
            servers: Servers::new(),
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
    async fn look_up(&self, open: &mut Option<Connection>, name: &str) -> Result<Answer, Trouble> {
        let mut attempts = self.servers.attempts(&self.settings);
        let mut unusable = None;
        loop {
            let mut connection = match open.take() {
                Some(connection) => connection,
                None => match (attempts.for_searches().await, &unusable) {
                    (Err(_), Some(why)) => return Err(attempts.give_up(String::clone(why))),
                    (connection, _) => connection?,
                },
            };
            let found = lookup::user(&mut connection, &self.settings, name).await;
            match found.inspect_err(|trouble| self.servers.dependency.failed(trouble.text())) {
                Err(Trouble::Outage(why)) => attempts.errors.push(why),
                // It may be this server alone: one that is being filled again lacks the base.
                Err(Trouble::Unusable(why)) => unusable = Some(why),
                outcome => {
                    *open = outcome.is_ok().then_some(connection);
                    return outcome;
                }
            }
        }
    }

    /// Whether any server accepts the password of an entry.
    async fn bind(&self, entry: &str, password: &str) -> Result<Bind, Trouble> {
        let _turn = self.asking.acquire().await;
        self.servers.check()?;
        let mut attempts = self.servers.attempts(&self.settings);
        loop {
            let bound = attempts.connect(None).await?.check(entry, password).await;
            match bound.inspect_err(|trouble| self.servers.dependency.failed(trouble.text())) {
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

    async fn ask(&self, name: &str) -> Result<Answer, Failure> {
        let asking = async {
            let _turn = self.asking.acquire().await;
            self.servers.check()?;
            self.look_up(&mut None, name).await
        };
        in_time(asking).await.map_err(|trouble| unknown(name, &trouble))
    }

    /// Keeps an answer, and ends the lease of a different one.
    fn keep(&self, name: &str, (entry, password): Answer) -> Result<Arc<Known>, Failure> {
        let (mut users, now) = (self.users.lock(), Instant::now());
        let times = Times { confirmed: now, used: now, retry_at: None };
        let passwords = users.get(name).map(|known| known.passwords.clone()).unwrap_or_default();
        passwords.follow(&password);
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
        let lease = Lease::default();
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
        let own = self.spellings.lock().get(name).cloned().unwrap_or_else(|| name.to_owned());
        let is_own =
            |it: &Arc<Known>| it.entry.name == own && it.entry.distinguished_name.is_some();
        let mut known = match self.kept(&own).filter(is_own) {
            Some(known) => known,
            None => {
                let answer = self.ask(name).await?;
                account(&answer.0, name)?;
                self.keep(&answer.0.name.clone(), answer)?
            }
        };
        let mut is_right = self.check(&known, name, password).await?;
        // A refusal renews the answer, and so shows that the entry has moved.
        if let Some(newer) =
            self.kept(&known.entry.name).filter(|it| !is_right && it.entry != known.entry)
        {
            known = newer;
            is_right = self.check(&known, name, password).await?;
        }
        if !is_right {
            return Err(refusal(format!("a wrong password, {name:?}")));
        }
        let mut spellings = self.spellings.lock();
        if known.entry.name != name && spellings.len() < USERS_MAX {
            spellings.insert(name.to_owned(), known.entry.name.clone());
        }
        Ok(Identity::of_user(&known.entry.name))
    }

    async fn check(&self, known: &Known, name: &str, password: &str) -> Result<bool, Failure> {
        let entry = account(&known.entry, name)?;
        let passwords = &known.passwords;
        let right = in_time(async { Ok(passwords.right.lock().await) }).await;
        let mut right = right.map_err(|trouble| unknown(name, &trouble))?;
        let credential = Fingerprint::of(&[entry, password]);
        let age = right.filter(|(same, _)| *same == credential).map(|(_, at)| at.elapsed());
        let Settings { refresh, retry_timeout, .. } = self.settings;
        if age.is_some_and(|age| age < refresh) {
            return Ok(true);
        }
        if passwords.wrong.lock().0.find(credential, dependency::now()).is_some() {
            return Ok(false);
        }
        let account_name = format!("ldap {}", entry.to_lowercase());
        let mut attempt =
            Attempt::new(&account_name, &passwords.version.lock(), password.as_bytes());
        if self.servers.check().is_ok() {
            attempt.wait_for_turn().await;
        }
        if attempt.is_held_back() {
            right.take_if(|_| age.is_some());
            return Ok(false);
        }
        let bound = match in_time(self.bind(entry, password)).await {
            Err(_) if age.is_some_and(|age| age < retry_timeout) => return Ok(true),
            bound => bound.map_err(|trouble| unknown(name, &trouble))?,
        };
        if bound == Bind::Right {
            *right = Some((credential, Instant::now()));
            return Ok(true);
        }
        right.take_if(|_| age.is_some());
        let hold_back =
            |pause| passwords.wrong.lock().0.add(credential, "", pause, dependency::now());
        // The client may leave during the search.
        hold_back(LOCKING_PAUSE);
        attempt.is_refused = bound == Bind::Wrong;
        if let Ok(answer) = self.ask(&known.entry.name).await {
            attempt.is_refused &= !answer.1.is_locked && account(&answer.0, name) == Ok(entry);
            attempt.meets(answer.1.version.as_deref().unwrap_or_default());
            self.keep(&known.entry.name, answer)?;
        }
        let refresh_ms = refresh.as_millis() as i64;
        let short = Backoff::new(refresh_ms, refresh_ms);
        hold_back(if attempt.is_refused { LOCKING_PAUSE } else { short });
        Ok(false)
    }

    /// Searches once, as a check of the settings. An error says whether they are wrong, and not just the servers away.
    pub async fn try_search(&self) -> Result<(), (bool, String)> {
        let found = in_time(self.look_up(&mut None, "vltava")).await;
        found.map(drop).map_err(|it| (!matches!(it, Trouble::Outage(_)), it.text().to_owned()))
    }

    /// Adds the directory's groups to a user who has logged in. `is_listed` says that the directory has checked the
    /// password, so that the user must be in it.
    pub async fn member(&self, user: Principal, is_listed: bool) -> Result<Member, Failure> {
        let name = user.name();
        let known = match self.kept(name) {
            Some(known) => known,
            None => self.keep(name, self.ask(name).await?)?,
        };
        let entry = &known.entry;
        let own = user.groups();
        if is_listed || entry.bar.is_some() {
            account(entry, name)?;
        }
        let groups = if entry.distinguished_name.is_some() && entry.name == name {
            let names: BTreeSet<_> = own.names().chain(entry.groups.names()).collect();
            let groups = Groups::new(names).map_err(refusal)?;
            if own.is_partial() || entry.groups.is_partial() { groups.partial() } else { groups }
        } else {
            // The directory ignores case and spaces. Another spelling may be another user, or a way round a denial.
            own.clone().perhaps_in(&entry.groups)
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
        let Ok(mut probed) = self.renewing.try_lock() else { return };
        let mut open = None;
        if self.servers.is_troubled() {
            open = self.servers.attempts(&self.settings).for_searches().await.ok();
        }
        // Without a password, so that nodes that have no users add nothing to the failures of the account.
        let is_held_back = self.servers.dependency.is_refusing() && self.servers.check().is_err();
        if is_held_back
            || (due.is_empty() && probed.is_none_or(|at| at.elapsed() >= self.settings.refresh))
        {
            *probed = Some(Instant::now());
            drop(self.servers.attempts(&self.settings).connect(None).await);
        }
        for (name, known) in due {
            if self.servers.is_troubled() {
                return;
            }
            let answer = in_time(self.look_up(&mut open, &name)).await;
            self.renew(&name, &known, answer);
        }
    }

    fn renew(&self, name: &str, known: &Arc<Known>, answer: Result<Answer, Trouble>) {
        match answer {
            Ok((entry, password)) if entry == known.entry => {
                known.passwords.follow(&password);
                let mut times = known.times.lock();
                times.confirmed = Instant::now();
                times.retry_at = None;
            }
            Ok(answer) => {
                tracing::info!(user = name, "a user has changed in the directory; its logins end");
                // A barred user is looked up at each login, and so is back as soon as the bar is lifted.
                if answer.0.bar.is_some() || self.keep(name, answer).is_err() {
                    self.end(name, known);
                }
            }
            Err(Trouble::Unusable(why)) => {
                tracing::warn!(
                    user = name,
                    why,
                    "the directory's answer is unusable; the user's logins end"
                );
                self.end(name, known);
            }
            Err(Trouble::Refused(_)) => {}
            Err(Trouble::Outage(_)) if self.servers.check().is_err() => {}
            // The search for one user must not hold up the others.
            Err(Trouble::Outage(why)) => {
                let retry_at = Instant::now() + self.settings.refresh / 4;
                if known.times.lock().retry_at.replace(retry_at).is_none() {
                    tracing::warn!(
                        user = name,
                        why,
                        "a search has failed; the last answer still counts"
                    );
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
