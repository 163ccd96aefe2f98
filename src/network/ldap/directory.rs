//! The directory's answers about users, renewed in the background, and the check of passwords.
//!
//! An *answer* is what the directory has said about one user: the entry, its groups, and the state of
//! its password. A cached answer never changes. If the directory says something else, or nothing for
//! too long, the answer's [`Lease`] ends, and the logins that rest on it end too. Their clients log in
//! again. A user has a *bar* if the entry exists but must not log in, such as a disabled account.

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

/// The directory's answer about one user, as it is cached.
struct CachedUser {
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
    /// The last right password, and when it was confirmed. Locked during a bind, so that a client
    /// with many connections does not lock its account.
    right: tokio::sync::Mutex<Option<(Fingerprint, Instant)>>,
    /// The wrong passwords, and the version of the user's password at that time.
    wrong: Mutex<(Refusals, Option<String>)>,
    /// The version in the latest answer, which other nodes see too.
    version: Mutex<String>,
}

impl Passwords {
    /// Forgets the wrong passwords when the user gets a new one: a client may have had it first.
    fn note_version(&self, password: &Password) {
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
    /// The arguments of [`Self::shared`] that made this directory.
    given: (BTreeMap<String, String>, bool),
    settings: Settings,
    users: Mutex<HashMap<String, Arc<CachedUser>>>,
    /// The names in `users`, by the other spellings with which their users have logged in.
    spellings: Mutex<HashMap<String, String>>,
    servers: Servers,
    asking: Semaphore,
    /// Locked while answers are renewed. It has the time of the last probe.
    renewing: tokio::sync::Mutex<Option<Instant>>,
}

/// A final failure, whose cause the client does not learn.
fn refusal(logged: String) -> Failure {
    let told = "Authentication failed: Invalid username or password".to_owned();
    Failure { is_temporary: false, told, logged }
}

/// A temporary failure, because the directory has not answered about the user `name`.
fn no_answer(name: &str, trouble: &Trouble) -> Failure {
    let logged = format!(
        "the directory has given no usable answer about the user {name:?}: {}",
        trouble.text()
    );
    Failure { is_temporary: true, told: String::new(), logged }
}

/// Returns the distinguished name to bind as, for a login of `name` with a password. Fails if the
/// entry is missing, is barred, or is not the one that `name` means.
fn bind_name<'a>(entry: &'a Entry, name: &str) -> Result<&'a str, Failure> {
    // The directory also finds a name with added spaces, or with similar characters.
    let is_meant = entry.name.to_lowercase() == name.to_lowercase()
        && Principal::user(&entry.name) != Principal::anonymous();
    match &entry.distinguished_name {
        Some(distinguished_name) if is_meant && entry.bar.is_none() => Ok(distinguished_name),
        _ => Err(refusal(format!("{}, {name:?}", entry.bar.unwrap_or("an unknown user")))),
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T, Trouble>>) -> Result<T, Trouble> {
    match timeout(ASK_MAX, Box::pin(work)).await {
        Ok(outcome) => outcome,
        Err(_) => Err(Trouble::Outage("no answer in time".to_owned())),
    }
}

impl Directory {
    /// Returns the directory for the settings `ldap.*`, which are `given` without that prefix. If
    /// `has_groups`, it also looks up the groups of users. Connects to nothing.
    ///
    /// Listeners with the same settings share one instance, so its cache outlives a change of a listener.
    pub fn shared(given: BTreeMap<String, String>, has_groups: bool) -> Result<Arc<Self>, String> {
        static DIRECTORIES: Mutex<Vec<Weak<Directory>>> = Mutex::new(Vec::new());
        let mut directories = DIRECTORIES.lock();
        let given = (given, has_groups);
        directories.retain(|directory| directory.strong_count() > 0);
        if let Some(same) =
            directories.iter().filter_map(Weak::upgrade).find(|directory| directory.given == given)
        {
            return Ok(same);
        }

        let (options, _) = &given;
        let settings = Settings::read(options, has_groups)?;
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
        directories.push(Arc::downgrade(&directory));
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

    /// Looks up the user `name`, on the `reusable` connection if there is one, and then on one server
    /// after the other. After a success, the connection is left in `reusable` for the next search.
    async fn look_up(
        &self,
        reusable: &mut Option<Connection>,
        name: &str,
    ) -> Result<Answer, Trouble> {
        let mut attempts = self.servers.attempts(&self.settings);
        let mut unusable = None;
        loop {
            let mut connection = match reusable.take() {
                Some(connection) => connection,
                None => match (attempts.for_searches().await, &unusable) {
                    // No server is left. An unusable answer says more than the last failure to connect.
                    (Err(_), Some(why)) => return Err(attempts.give_up(String::clone(why))),
                    (connection, _) => connection?,
                },
            };

            let outcome = lookup::user(&mut connection, &self.settings, name).await;
            match outcome.inspect_err(|trouble| self.servers.dependency.failed(trouble.text())) {
                Err(Trouble::Outage(why)) => attempts.errors.push(why),
                // Try the next server: this one may lack the search base while it is being restored.
                Err(Trouble::Unusable(why)) => unusable = Some(why),
                outcome => {
                    *reusable = outcome.is_ok().then_some(connection);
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

    /// Returns the cached answer about `name`, unless it is too old. Notes that a login needs it.
    fn cached_user(&self, name: &str) -> Option<Arc<CachedUser>> {
        let cached = self.users.lock().get(name)?.clone();
        let confirmed = {
            let mut times = cached.times.lock();
            times.used = Instant::now();
            times.confirmed
        };
        (confirmed.elapsed() < self.settings.retry_timeout).then_some(cached)
    }

    /// Looks a user up in the directory, once it is this login's turn.
    async fn ask(&self, name: &str) -> Result<Answer, Failure> {
        let asking = async {
            let _turn = self.asking.acquire().await;
            self.servers.check()?;
            self.look_up(&mut None, name).await
        };
        in_time(asking).await.map_err(|trouble| no_answer(name, &trouble))
    }

    /// Caches an answer about `name`. If that replaces a different answer, the old lease ends.
    fn store(&self, name: &str, answer: Answer) -> Result<Arc<CachedUser>, Failure> {
        let (entry, password) = answer;
        let mut users = self.users.lock();
        let now = Instant::now();
        let times = Times { confirmed: now, used: now, retry_at: None };
        // What is known about right and wrong passwords survives a change of the entry.
        let passwords = users.get(name).map(|cached| cached.passwords.clone()).unwrap_or_default();
        passwords.note_version(&password);

        if let Some(same) = users.get(name).filter(|cached| cached.entry == entry) {
            *same.times.lock() = times;
            return Ok(same.clone());
        }

        // In a full cache, drop the users who are not in use and whom no login refers to.
        if users.len() >= USERS_MAX {
            users.retain(|_, cached| cached.is_in_use() || Arc::strong_count(cached) > 1);
        }
        if users.len() >= USERS_MAX {
            return Err(no_answer(
                name,
                &Trouble::Outage(format!("{USERS_MAX} users are logged in")),
            ));
        }

        let lease = Lease::default();
        let cached = Arc::new(CachedUser { entry, lease, times: Mutex::new(times), passwords });
        if let Some(former) = users.insert(name.to_owned(), cached.clone()) {
            let Lease(has_ended) = &former.lease;
            has_ended.store(true, Ordering::Release);
        }
        Ok(cached)
    }

    /// Checks a user's password, and returns the user's identity. `name` may have any case; the identity
    /// has the name as the directory spells it.
    pub async fn log_in(&self, name: &str, password: &str) -> Result<Identity, Failure> {
        // A server may end a text at a zero byte, and so see an empty password.
        let is_bad =
            |text: &str| text.is_empty() || text.len() > TEXT_BYTES_MAX || text.contains('\0');
        if is_bad(name) || is_bad(password) {
            let why = "a name or a password that is empty, too long, or has a zero byte";
            return Err(refusal(why.to_owned()));
        }

        // Use the cached entry of this user, if there is one, and else ask the directory.
        let spelled = self.spellings.lock().get(name).cloned().unwrap_or_else(|| name.to_owned());
        let usable = self.cached_user(&spelled).filter(|cached| {
            cached.entry.name == spelled && cached.entry.distinguished_name.is_some()
        });
        let mut cached = match usable {
            Some(cached) => cached,
            None => {
                let (entry, password_state) = self.ask(name).await?;
                // Fails for an unknown or barred user, who is then not cached.
                bind_name(&entry, name)?;
                self.store(&entry.name.clone(), (entry, password_state))?
            }
        };

        let mut is_right = self.check_password(&cached, name, password).await?;
        // A refusal renews the answer. If that shows that the entry has moved, try the new one.
        if let Some(newer) = self.cached_user(&cached.entry.name)
            && !is_right
            && newer.entry != cached.entry
        {
            cached = newer;
            is_right = self.check_password(&cached, name, password).await?;
        }

        if !is_right {
            return Err(refusal(format!("a wrong password, {name:?}")));
        }

        // Remember the directory's spelling, so that the next login with this name finds the cache.
        let mut spellings = self.spellings.lock();
        if cached.entry.name != name && spellings.len() < USERS_MAX {
            spellings.insert(name.to_owned(), cached.entry.name.clone());
        }
        Ok(Identity::for_user(&cached.entry.name))
    }

    /// Returns whether `password` is that of the user, and binds only if earlier results do not tell.
    ///
    /// A right password counts for the refresh interval, and during an outage for the retry timeout.
    /// A wrong one is "held back": for a while no node sends it to the directory again, because each
    /// failed bind counts towards locking the account.
    async fn check_password(
        &self,
        cached: &CachedUser,
        name: &str,
        password: &str,
    ) -> Result<bool, Failure> {
        let entry = bind_name(&cached.entry, name)?;
        let passwords = &cached.passwords;
        // The lock on the last right password also lets only one check of this user run at a time.
        let last_right = in_time(async { Ok(passwords.right.lock().await) }).await;
        let mut last_right = last_right.map_err(|trouble| no_answer(name, &trouble))?;

        // `age` is the time since this password was confirmed, if it is the last right one.
        let credential = Fingerprint::new(&[entry, password]);
        let age =
            last_right.filter(|(same, _)| *same == credential).map(|(_, time)| time.elapsed());
        let Settings { refresh, retry_timeout, .. } = self.settings;
        if age.is_some_and(|age| age < refresh) {
            return Ok(true);
        }
        if passwords.wrong.lock().0.find(credential, dependency::now()).is_some() {
            return Ok(false);
        }

        // Take turns with the other nodes, which may be about to learn that the password is wrong.
        let account_name = format!("ldap {}", entry.to_lowercase());
        let mut attempt =
            Attempt::new(&account_name, &passwords.version.lock(), password.as_bytes());
        if self.servers.check().is_ok() {
            attempt.wait_for_turn().await;
        }
        if attempt.is_held_back() {
            // The password that was right has been refused on another node since.
            if age.is_some() {
                *last_right = None;
            }
            return Ok(false);
        }

        let bound = match in_time(self.bind(entry, password)).await {
            // The directory is away, but has confirmed this password recently enough.
            Err(_) if age.is_some_and(|age| age < retry_timeout) => return Ok(true),
            bound => bound.map_err(|trouble| no_answer(name, &trouble))?,
        };

        if bound == Bind::Right {
            *last_right = Some((credential, Instant::now()));
            return Ok(true);
        }
        if age.is_some() {
            *last_right = None;
        }

        // Hold the password back at once, because the client may leave during the search below.
        let hold_back =
            |pause| passwords.wrong.lock().0.add(credential, "", pause, dependency::now());
        hold_back(LOCKING_PAUSE);

        // The password may be right after all if the account is locked for a while, or if its entry
        // has moved. Then it is held back only for a short time, and only on this node.
        attempt.is_refused = bound == Bind::Wrong;
        if let Ok((latest, password_state)) = self.ask(&cached.entry.name).await {
            attempt.is_refused &=
                !password_state.is_locked && bind_name(&latest, name) == Ok(entry);
            attempt.meets(password_state.version.as_deref().unwrap_or_default());
            self.store(&cached.entry.name, (latest, password_state))?;
        }

        let refresh_ms = refresh.as_millis() as i64;
        let short = Backoff::new(refresh_ms, refresh_ms);
        hold_back(if attempt.is_refused { LOCKING_PAUSE } else { short });
        Ok(false)
    }

    /// Searches once, as a check of the settings. An error has its reason, after a flag that is `true`
    /// if the settings are wrong, and `false` if the servers are only away.
    pub async fn try_search(&self) -> Result<(), (bool, String)> {
        let outcome = in_time(self.look_up(&mut None, "vltava")).await;
        outcome
            .map(drop)
            .map_err(|trouble| (!matches!(trouble, Trouble::Outage(_)), trouble.text().to_owned()))
    }

    /// Adds the directory's groups to a user who has logged in. `is_listed` says that the directory has checked the
    /// password, so that the user must be in it.
    pub async fn member(&self, user: Principal, is_listed: bool) -> Result<Member, Failure> {
        let name = user.name();
        let cached = match self.cached_user(name) {
            Some(cached) => cached,
            None => self.store(name, self.ask(name).await?)?,
        };
        let entry = &cached.entry;
        if is_listed || entry.bar.is_some() {
            // Called for its error, if the user is unknown or barred.
            bind_name(entry, name)?;
        }

        let login_groups = user.groups();
        let groups = if entry.distinguished_name.is_some() && entry.name == name {
            let names: BTreeSet<_> = login_groups.names().chain(entry.groups.names()).collect();
            let groups = Groups::new(names).map_err(refusal)?;
            // "Partial" says that groups may be missing, so the denials of all groups apply.
            if login_groups.is_partial() || entry.groups.is_partial() {
                groups.partial()
            } else {
                groups
            }
        } else {
            // The directory ignores case and spaces. Another spelling may be another user, or a way
            // round a denial. So the entry's groups count for denials, but grant nothing.
            login_groups.clone().perhaps_in(&entry.groups)
        };
        Ok(Member { principal: user.in_groups(groups), lease: Some(cached.lease.clone()) })
    }

    /// Drops an answer, and ends its lease.
    fn end(&self, name: &str, cached: &Arc<CachedUser>) {
        let mut users = self.users.lock();
        if users.get(name).is_some_and(|current| Arc::ptr_eq(current, cached)) {
            users.remove(name);
        }
        cached.lease.0.store(true, Ordering::Release);
    }

    /// Drops the answers that are too old or unused, and returns those that are due for renewal.
    /// Answers that logins rest on come first, and among them the oldest.
    fn due(&self) -> Vec<(String, Arc<CachedUser>)> {
        let mut users = self.users.lock();
        let now = Instant::now();
        let mut due = Vec::new();
        users.retain(|name, cached| {
            let mut times = cached.times.lock();
            if cached.is_in_use() {
                times.used = now;
            }
            let is_kept =
                now - times.confirmed < self.settings.retry_timeout && now - times.used < IDLE_MAX;
            cached.lease.0.fetch_or(!is_kept, Ordering::AcqRel);
            if is_kept && now >= times.retry_at.unwrap_or(times.confirmed + self.settings.refresh) {
                due.push(((!cached.is_in_use(), times.confirmed), (name.clone(), cached.clone())));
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
        // `due` also ends the answers that are too old, even while an earlier call still holds the
        // lock below and waits for the directory.
        let due = self.due();
        let Ok(mut last_probe) = self.renewing.try_lock() else { return };
        let mut connection = None;
        if self.servers.is_troubled() {
            connection = self.servers.attempts(&self.settings).for_searches().await.ok();
        }

        // Probe the servers without a password, so that nodes that have no users add nothing to the
        // failures of the account.
        let is_held_back = self.servers.dependency.is_refusing() && self.servers.check().is_err();
        if is_held_back
            || (due.is_empty()
                && last_probe.is_none_or(|time| time.elapsed() >= self.settings.refresh))
        {
            *last_probe = Some(Instant::now());
            drop(self.servers.attempts(&self.settings).connect(None).await);
        }

        for (name, cached) in due {
            if self.servers.is_troubled() {
                return;
            }
            let answer = in_time(self.look_up(&mut connection, &name)).await;
            self.renew(&name, &cached, answer);
        }
    }

    /// Applies the outcome of looking up a cached user again. The user's logins end if the answer
    /// has changed or is unusable. They go on if the directory has not answered.
    fn renew(&self, name: &str, cached: &Arc<CachedUser>, answer: Result<Answer, Trouble>) {
        match answer {
            Ok((entry, password)) if entry == cached.entry => {
                cached.passwords.note_version(&password);
                let mut times = cached.times.lock();
                times.confirmed = Instant::now();
                times.retry_at = None;
            }
            Ok(answer) => {
                tracing::info!(user = name, "a user has changed in the directory; its logins end");
                // A barred user is looked up at each login, and so is back as soon as the bar is lifted.
                if answer.0.bar.is_some() || self.store(name, answer).is_err() {
                    self.end(name, cached);
                }
            }
            Err(Trouble::Unusable(why)) => {
                tracing::warn!(
                    user = name,
                    why,
                    "the directory's answer is unusable; the user's logins end"
                );
                self.end(name, cached);
            }
            // The node's own account is refused, or all servers are away. Neither says anything about
            // this user.
            Err(Trouble::Refused(_)) => {}
            Err(Trouble::Outage(_)) if self.servers.check().is_err() => {}
            // Only this search has failed. Try it again later, so that it does not hold up the
            // other users, and warn only the first time.
            Err(Trouble::Outage(why)) => {
                let retry_at = Instant::now() + self.settings.refresh / 4;
                if cached.times.lock().retry_at.replace(retry_at).is_none() {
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

impl CachedUser {
    /// Whether any login holds the lease.
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.lease.0) > 1
    }
}
