//! The people who use the console: one session for each login, or one for all where nobody logs in.
//!
//! A session keeps the password in memory, because each connection to a broker logs in with it. It ends by a logout,
//! after [`IDLE_MS`] without a call, or after [`LIFE_MS`]. Beyond [`SESSIONS_MAX`] the one that was idle for longest
//! makes room.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::fault::Fault;
use super::gate::Gate;
use crate::client::{ClientError, Cluster};
use crate::clock::Clock;
use crate::sasl::Login;
use crate::types::{Millis, Uuid};

const SESSIONS_MAX: usize = 256;
const IDLE_MS: Millis = 60 * 60 * 1000;
const LIFE_MS: Millis = 12 * 60 * 60 * 1000;
/// How many calls of one session are answered at once; more wait for [`PLACE_WAIT`].
const CALLS_MAX: usize = 8;
const PLACE_WAIT: Duration = Duration::from_secs(10);
/// How long counters are good enough for further pages, which ask twice as seldom.
const COUNTERS_MS: Millis = 5_000;
/// How many passwords are tried at once, by everybody together.
const LOGINS_MAX: usize = 4;

/// One login.
pub(super) struct Session {
    /// The principal; empty where nobody logs in.
    pub(super) user: String,
    /// The secret that the pages send with each call.
    pub(super) token: String,
    login: Option<Arc<Login>>,
    client_id: String,
    /// Connected clusters that no call uses. Each serves one call at a time.
    idle: Mutex<Vec<Cluster>>,
    places: Semaphore,
    /// The latest counters, and when they were read.
    counters: tokio::sync::Mutex<Option<(Millis, Value)>>,
    began_ms: Millis,
    used_ms: AtomicI64,
}

impl Session {
    fn new(user: String, login: Option<Arc<Login>>, client_id: String, now_ms: Millis) -> Self {
        Self {
            user,
            token: Uuid::random().to_string(),
            login,
            client_id,
            idle: Mutex::default(),
            places: Semaphore::new(CALLS_MAX),
            counters: tokio::sync::Mutex::default(),
            began_ms: now_ms,
            used_ms: AtomicI64::new(now_ms),
        }
    }

    fn is_over(&self, now_ms: Millis) -> bool {
        now_ms - self.began_ms > LIFE_MS || now_ms - self.used_ms.load(Ordering::Relaxed) > IDLE_MS
    }

    /// Does `work` with a cluster that nobody else uses meanwhile.
    pub(super) async fn with_cluster<T>(
        &self,
        gate: &Gate,
        work: impl AsyncFnOnce(&mut Cluster) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let place = timeout(PLACE_WAIT, self.places.acquire()).await;
        let _place = place.map_err(|_| Fault::busy())?;
        let known = self.idle.lock().pop();
        let mut cluster =
            known.unwrap_or_else(|| gate.cluster(self.login.clone(), self.client_id.clone()));
        let done = work(&mut cluster).await;
        self.idle.lock().push(cluster);
        done
    }

    /// The counters with their age in ms. `count` reads them, unless another page has just had them read: however many
    /// pages are open, the brokers count once.
    pub(super) async fn counters(
        &self,
        clock: &Clock,
        count: impl Future<Output = Result<Value, Fault>>,
    ) -> Result<Value, Fault> {
        let mut latest = self.counters.lock().await;
        let is_fresh = |(at, _): &(Millis, Value)| clock.monotonic() - at < COUNTERS_MS;
        if !latest.as_ref().is_some_and(is_fresh) {
            let counted = count.await?;
            *latest = Some((clock.monotonic(), counted));
        }
        let (at, mut counted) = latest.clone().unwrap_or_default();
        counted["age"] = json!(clock.monotonic() - at);
        Ok(counted)
    }
}

/// All sessions, by the secret in the browser's cookie.
pub(super) struct Sessions {
    open: Mutex<HashMap<String, Arc<Session>>>,
    /// The session of everybody, where nobody logs in.
    common: Option<Arc<Session>>,
    logins: Semaphore,
}

impl Sessions {
    pub(super) fn new(needs_login: bool, now_ms: Millis) -> Self {
        let common = || Session::new(String::new(), None, "console".to_owned(), now_ms);
        Self {
            open: Mutex::default(),
            common: (!needs_login).then(|| Arc::new(common())),
            logins: Semaphore::new(LOGINS_MAX),
        }
    }

    /// The session of a browser that has this cookie.
    pub(super) fn find(&self, cookie: Option<&str>, now_ms: Millis) -> Option<Arc<Session>> {
        if let Some(common) = &self.common {
            return Some(common.clone());
        }
        self.forget_old(now_ms);
        let open = self.open.lock();
        let session = open.get(cookie?)?;
        session.used_ms.store(now_ms, Ordering::Relaxed);
        Some(session.clone())
    }

    /// Logs `user` in at the broker, and returns the new session with the value of its cookie.
    pub(super) async fn log_in(
        &self,
        gate: &Gate,
        (user, password): (&str, &str),
        client_id: &str,
        now_ms: Millis,
    ) -> Result<(String, Arc<Session>), Fault> {
        let place = timeout(PLACE_WAIT, self.logins.acquire()).await;
        let _place = place.map_err(|_| Fault::busy())?;
        let mut refusal = ClientError::Login("Nobody can log in here".to_owned());
        for mechanism in gate.mechanisms() {
            let login = Login::with_password(*mechanism, user.to_owned(), password.to_owned());
            let login = Some(Arc::new(login));
            let mut cluster = gate.cluster(login.clone(), client_id.to_owned());
            match cluster.describe(false, false).await {
                Ok(_) => {
                    let user = format!("User:{user}");
                    let session = Session::new(user, login, client_id.to_owned(), now_ms);
                    session.idle.lock().push(cluster);
                    return Ok(self.add(session, now_ms));
                }
                Err(error @ ClientError::Login(_)) => refusal = error,
                Err(error) => return Err(error.into()),
            }
        }
        Err(refusal.into())
    }

    fn add(&self, session: Session, now_ms: Millis) -> (String, Arc<Session>) {
        let (cookie, session) = (Uuid::random().to_string(), Arc::new(session));
        let mut open = self.open.lock();
        open.retain(|_, session| !session.is_over(now_ms));
        if open.len() >= SESSIONS_MAX {
            let idlest = open.iter().min_by_key(|(_, one)| one.used_ms.load(Ordering::Relaxed));
            let idlest = idlest.map(|(cookie, _)| cookie.clone());
            idlest.and_then(|cookie| open.remove(&cookie));
        }
        open.insert(cookie.clone(), session.clone());
        (cookie, session)
    }

    /// A session without a login at the broker, with the value of its cookie.
    #[cfg(test)]
    pub(super) fn open_for_test(&self) -> (String, Arc<Session>) {
        self.add(Session::new("User:a".to_owned(), None, String::new(), 0), 0)
    }

    /// Forgets the sessions that are over, and their passwords, although nobody asks for one.
    pub(super) fn forget_old(&self, now_ms: Millis) {
        self.open.lock().retain(|_, session| !session.is_over(now_ms));
    }

    /// Ends a session.
    pub(super) fn log_out(&self, cookie: Option<&str>) {
        cookie.and_then(|cookie| self.open.lock().remove(cookie));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(now_ms: Millis) -> Session {
        Session::new("User:a".to_owned(), None, String::new(), now_ms)
    }

    #[test]
    fn a_session_ends_when_it_is_idle_old_or_logged_out() {
        let sessions = Sessions::new(true, 0);
        let (cookie, opened) = sessions.add(session(0), 0);
        assert!(sessions.find(None, 0).is_none() && sessions.find(Some("x"), 0).is_none());
        let found = |now_ms| sessions.find(Some(&cookie), now_ms).map(|one| one.token.clone());
        assert_eq!(found(IDLE_MS), Some(opened.token.clone()));
        assert_eq!(found(2 * IDLE_MS), Some(opened.token.clone()), "each use keeps it open");
        assert_eq!(found(3 * IDLE_MS + 1), None);

        let (cookie, _) = sessions.add(session(0), 0);
        for hour in 1..=12 {
            assert!(sessions.find(Some(&cookie), hour * IDLE_MS).is_some(), "{hour}");
        }
        assert!(sessions.find(Some(&cookie), LIFE_MS + 1).is_none());

        sessions.add(session(0), 0);
        sessions.forget_old(IDLE_MS + 1);
        assert!(sessions.open.lock().is_empty(), "its password is not kept");

        let (cookie, _) = sessions.add(session(0), 0);
        sessions.log_out(Some(&cookie));
        assert!(sessions.find(Some(&cookie), 0).is_none());
    }

    #[test]
    fn the_idlest_session_makes_room() {
        let sessions = Sessions::new(true, 0);
        let cookies: Vec<_> =
            (0..SESSIONS_MAX as Millis).map(|at| sessions.add(session(at), at).0).collect();
        assert!(sessions.find(Some(&cookies[0]), 1_000).is_some());
        sessions.add(session(1_000), 1_000);
        assert!(sessions.find(Some(&cookies[0]), 1_000).is_some());
        assert!(sessions.find(Some(&cookies[1]), 1_000).is_none());
    }

    #[test]
    fn where_nobody_logs_in_all_share_a_session() {
        let sessions = Sessions::new(false, 0);
        let token = |now_ms| sessions.find(None, now_ms).map(|one| one.token.clone());
        assert!(token(0).is_some());
        assert_eq!(token(0), token(10 * LIFE_MS));
    }

    #[tokio::test]
    async fn many_pages_have_the_counters_read_once() {
        let (session, clock) = (session(0), Clock::manual(0));
        let page = async |read: i64| {
            let counters = session.counters(&clock, async { Ok(json!({"read": read})) });
            let Ok(counters) = counters.await else { panic!("they were read") };
            (counters["read"].as_i64(), counters["age"].as_i64())
        };
        assert_eq!(page(1).await, (Some(1), Some(0)));
        clock.advance(COUNTERS_MS - 1);
        assert_eq!(page(2).await, (Some(1), Some(COUNTERS_MS - 1)));
        clock.advance(1);
        assert_eq!(page(3).await, (Some(3), Some(0)));
        let refused = session.counters(&clock, async { Err(Fault::busy()) }).await;
        assert!(refused.is_ok(), "nobody asked for new ones");
        clock.advance(COUNTERS_MS);
        let refused = session.counters(&clock, async { Err(Fault::busy()) }).await;
        assert!(refused.is_err());
    }
}
