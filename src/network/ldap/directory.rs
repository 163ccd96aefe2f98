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
use vltava_runtime::logging::LogRateLimit;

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

/// How a user is related to the directory's entry of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kinship {
    /// The directory has vouched for the user, who must have an entry.
    Proven,
    /// An entry, if there is one, is the user's.
    ByName,
    /// The user is one of the cluster itself, and an entry may be somebody else's.
    Doubtful,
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
    wrong: Mutex<WrongPasswords>,
    /// The version in the latest answer, which other nodes see too.
    version: Mutex<String>,
}

/// The passwords of a user that the directory has refused lately.
#[derive(Default)]
struct WrongPasswords {
    refusals: Refusals,
    /// The version of the user's password at that time.
    version: Option<String>,
}

impl Passwords {
    /// Forgets the wrong passwords when the user gets a new one: a client may have had it first.
    fn note_version(&self, password: &Password) {
        *self.version.lock() = password.version.clone().unwrap_or_default();
        let mut wrong = self.wrong.lock();
        if password.version.is_some() && password.version != wrong.version {
            let version = password.version.clone();
            *wrong = WrongPasswords { refusals: Refusals::default(), version };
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

/// Fails if the entry is missing, is barred, or is not the one that `name` means.
fn check_may_log_in(entry: &Entry, name: &str) -> Result<(), Failure> {
    bind_name(entry, name).map(drop)
}

/// Returns all groups of the user `name`: the `login_groups` that its login has brought, and those
/// of the `entry` that the directory has found for that name.
fn combine_groups(
    name: &str,
    login_groups: &Groups,
    entry: &Entry,
    kinship: Kinship,
) -> Result<Groups, Failure> {
    static WARNINGS: LogRateLimit = LogRateLimit::new();
    let is_doubtful = kinship == Kinship::Doubtful;
    if is_doubtful && !entry.groups.principals().is_empty() && WARNINGS.passes() {
        tracing::warn!(
            user = name,
            "a user of the cluster gets no permissions from the groups of its namesake in the \
             directory. If that is the same person, add the name to login.shared.users"
        );
    }

    let is_own_entry = entry.distinguished_name.is_some() && entry.name == name && !is_doubtful;
    if !is_own_entry {
        // The entry may be another user's, since the directory also ignores case and spaces. Or
        // this is an attempt to evade a denying ACL. So the user is only *perhaps in* the entry's
        // groups: they count for denying ACLs, but grant nothing.
        return Ok(login_groups.clone().perhaps_in(&entry.groups));
    }

    let names: BTreeSet<_> = login_groups.names().chain(entry.groups.names()).collect();
    let groups = Groups::new(names).map_err(refusal)?;
    // A *partial* list may lack groups, and then so may the union. The user is perhaps in any group
    // at all, so every ACL that denies something to a group applies.
    let may_lack_groups = login_groups.is_partial() || entry.groups.is_partial();
    Ok(if may_lack_groups { groups.partial() } else { groups })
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

    /// A text that changes with the password of the user `name`, by the cached answer. None if the
    /// directory shows no such text.
    pub fn password_version(&self, name: &str) -> Option<String> {
        let cached = self.users.lock().get(name)?.clone();
        let version = cached.passwords.version.lock().clone();
        if version.is_empty() { None } else { Some(version) }
    }

    /// Looks up the user `name`: first on the `reusable` connection if there is one, and then on
    /// one server after the other, until one gives a usable answer or all have been tried. After a
    /// success, the connection is left in `reusable` for the next search.
    async fn look_up(
        &self,
        reusable: &mut Option<Connection>,
        name: &str,
    ) -> Result<Answer, Trouble> {
        // Each connection from `attempts` goes to the next server that has not been tried, and is
        // bound as the node's own account.
        let mut attempts = self.servers.attempts(&self.settings);
        let mut why_unusable = None;
        loop {
            let mut connection = match reusable.take() {
                Some(connection) => connection,
                None => match (attempts.connect_for_searches().await, &why_unusable) {
                    // No further connection can be made. Report the unusable answer of an earlier
                    // server, which says more than the failure to connect.
                    (Err(_), Some(why)) => return Err(attempts.give_up(String::clone(why))),
                    (connection, _) => connection?,
                },
            };

            let outcome = lookup::user(&mut connection, &self.settings, name).await;
            match outcome.inspect_err(|trouble| self.servers.dependency.failed(trouble.text())) {
                Err(Trouble::Outage(why)) => attempts.errors.push(why),
                // Try the next server: this one may lack the search base while it is being restored.
                Err(Trouble::Unusable(why)) => why_unusable = Some(why),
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

    /// Caches the directory's answer about the user `name`. If it equals the cached answer, that
    /// one counts as confirmed now. Otherwise it replaces the cached answer and ends its lease, and
    /// with that the user's logins. Fails if the cache is full of users who are in use.
    fn store(&self, name: &str, answer: Answer) -> Result<Arc<CachedUser>, Failure> {
        let (entry, password) = answer;
        let mut users = self.users.lock();
        let now = Instant::now();
        let times = Times { confirmed: now, used: now, retry_at: None };
        // What is known about right and wrong passwords survives a change of the entry. But if the
        // user has a new password, `note_version` forgets the wrong ones: one of them may be right
        // now.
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

        // Use the cached entry of this user, if there is one, and else ask the directory. The cache
        // is keyed by the directory's spelling of a name, which `spellings` has from earlier
        // logins.
        let spelled = self.spellings.lock().get(name).cloned().unwrap_or_else(|| name.to_owned());
        let usable = self.cached_user(&spelled).filter(|cached| {
            cached.entry.name == spelled && cached.entry.distinguished_name.is_some()
        });
        let mut cached = match usable {
            Some(cached) => cached,
            None => {
                let (entry, password_state) = self.ask(name).await?;
                // An unknown or barred user is not cached.
                check_may_log_in(&entry, name)?;
                self.store(&entry.name.clone(), (entry, password_state))?
            }
        };

        let mut is_right = self.check_password(&cached, name, password).await?;
        // After a failed bind, `check_password` has looked the user up again. If the entry has
        // changed, for example by moving to another distinguished name, try the password with the
        // new entry.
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

    /// Returns whether `password` is that of the user. Each failed bind counts towards locking the
    /// account, so a wrong password is "held back": for a while it is refused without a bind.
    ///
    /// 1. Accept a password that the directory has confirmed within the refresh interval.
    /// 2. Refuse a password that is held back, on this node or in the record that all nodes share.
    /// 3. Bind with the password. If the directory does not answer, accept a password that it has
    ///    confirmed within `retry_timeout`.
    /// 4. If the bind fails, look the user up again to learn why, and hold the password back.
    async fn check_password(
        &self,
        cached: &CachedUser,
        name: &str,
        password: &str,
    ) -> Result<bool, Failure> {
        // This fails for an unknown or barred user.
        let distinguished_name = bind_name(&cached.entry, name)?;
        let passwords = &cached.passwords;
        // The lock on the last right password also lets only one check of this user run at a time.
        let last_right = in_time(async { Ok(passwords.right.lock().await) }).await;
        let mut last_right = last_right.map_err(|trouble| no_answer(name, &trouble))?;

        // `age` is the time since this password was confirmed, if it is the last right one.
        let fingerprint = Fingerprint::new(&[distinguished_name, password]);
        let age =
            last_right.filter(|(same, _)| *same == fingerprint).map(|(_, time)| time.elapsed());
        let was_right = age.is_some();
        let Settings { refresh, retry_timeout, .. } = self.settings;
        if age.is_some_and(|age| age < refresh) {
            return Ok(true);
        }
        if passwords.wrong.lock().refusals.find(fingerprint, dependency::now()).is_some() {
            return Ok(false);
        }

        // Only one node of the cluster binds as this user at a time, so wait for the others: they
        // may be about to learn that the password is wrong. There is no wait during an outage of
        // the directory.
        let account_name = format!("ldap {}", distinguished_name.to_lowercase());
        let mut attempt =
            Attempt::new(&account_name, &passwords.version.lock(), password.as_bytes());
        let is_reachable = self.servers.check().is_ok();
        if is_reachable {
            attempt.wait_for_turn().await;
        }
        if attempt.is_held_back() {
            // Another node has had this password refused, so it no longer counts as right.
            if was_right {
                *last_right = None;
            }
            return Ok(false);
        }

        let bind_result = match in_time(self.bind(distinguished_name, password)).await {
            // The directory is away, but has confirmed this password recently enough.
            Err(_) if age.is_some_and(|age| age < retry_timeout) => return Ok(true),
            bind_result => bind_result.map_err(|trouble| no_answer(name, &trouble))?,
        };

        if bind_result == Bind::Right {
            *last_right = Some((fingerprint, Instant::now()));
            return Ok(true);
        }
        if was_right {
            *last_right = None;
        }

        // Hold the password back at once, because the client may leave during the search below.
        let hold_back =
            |pause| passwords.wrong.lock().refusals.add(fingerprint, "", pause, dependency::now());
        hold_back(LOCKING_PAUSE);

        // A failed bind does not prove the password wrong if the account is locked for a while, or
        // if its entry has moved. Then the password is held back only for one refresh interval, and
        // only on this node. Otherwise `is_refused` makes `attempt` tell all nodes when it is
        // dropped.
        attempt.is_refused = bind_result == Bind::Wrong;
        if let Ok((latest, password_state)) = self.ask(&cached.entry.name).await {
            if password_state.is_locked || bind_name(&latest, name) != Ok(distinguished_name) {
                attempt.is_refused = false;
            }
            // The nodes record refusals per version of the user's password. Record this one for the
            // version that the directory has just reported, too.
            attempt.add_version(password_state.version.as_deref().unwrap_or_default());
            self.store(&cached.entry.name, (latest, password_state))?;
        }

        let refresh_ms = refresh.as_millis() as i64;
        let short_pause = Backoff::new(refresh_ms, refresh_ms);
        hold_back(if attempt.is_refused { LOCKING_PAUSE } else { short_pause });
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

    /// Adds the directory's groups to the groups that a user's login has brought. The result has
    /// the lease of the directory's answer, so the login ends when that answer changes.
    ///
    /// A user whose entry is barred is refused, whatever the `kinship`.
    pub async fn member(&self, user: Principal, kinship: Kinship) -> Result<Member, Failure> {
        let name = user.name();
        let cached = match self.cached_user(name) {
            Some(cached) => cached,
            None => self.store(name, self.ask(name).await?)?,
        };
        let entry = &cached.entry;
        if kinship == Kinship::Proven || entry.bar.is_some() {
            check_may_log_in(entry, name)?;
        }

        let groups = combine_groups(name, user.groups(), entry, kinship)?;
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

    /// Does the background work, and is to be called each second: ends the cached answers that are
    /// too old, checks whether the servers can be reached, and renews the answers that are due.
    pub async fn refresh(&self) {
        // `due` also ends the answers that are too old, even while an earlier call still holds the
        // lock below and waits for the directory.
        let due = self.due();
        let Ok(mut last_probe) = self.renewing.try_lock() else { return };
        // "Troubled" means that no server could be reached, or that the node's own account is
        // refused. Logins do not wait for the directory during an outage, so look for its end here.
        let mut connection = None;
        if self.servers.is_troubled() {
            connection = self.servers.attempts(&self.settings).connect_for_searches().await.ok();
        }

        // While the password of the node's account is held back, the attempt above does not
        // connect. So it would not notice the end of an outage.
        let is_refused_in_outage =
            self.servers.dependency.is_refusing() && self.servers.check().is_err();
        // If no answer is due, nothing else contacts the servers.
        let is_idle_for_long =
            due.is_empty() && last_probe.is_none_or(|time| time.elapsed() >= self.settings.refresh);
        if is_refused_in_outage || is_idle_for_long {
            // Check the servers' health with a connection that sends no password, and so cannot
            // help to lock the account.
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
            Ok((entry, password)) => {
                tracing::info!(user = name, "a user has changed in the directory; its logins end");
                // Storing the new answer ends the lease of the old one. A barred user is dropped
                // from the cache instead, and so is looked up at each login and is back once the
                // bar is lifted.
                if entry.bar.is_some() || self.store(name, (entry, password)).is_err() {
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
            // The node's own account is refused, or no server can be reached (`check` fails).
            // Neither says anything about this user.
            Err(Trouble::Refused(_)) => {}
            Err(Trouble::Outage(_)) if self.servers.check().is_err() => {}
            // Only this search has failed. Try it again later, so that it does not hold up the
            // other users, and warn only the first time.
            Err(Trouble::Outage(why)) => {
                let retry_at = Instant::now() + self.settings.refresh / 4;
                let is_first_failure = cached.times.lock().retry_at.replace(retry_at).is_none();
                if is_first_failure {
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
