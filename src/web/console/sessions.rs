//! The people who use the console: one session for each login, or one for all where nobody logs in.
//!
//! A session ends by a logout, when its login expires, after [`IDLE_MS`] without use, or after [`LIFETIME_MS`].
//! A page that only refreshes itself is not in use.
//! Beyond [`SESSIONS_MAX`] the user with the most sessions loses the one that was idle for longest.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;

use super::changes::Changes;
use super::fault::Fault;
use super::sign_on::Renewal;
use crate::access::logins::Login;
use vltava_client::Cluster;
use vltava_client::connection::Purpose;
use vltava_metadata::acls::AclsImage;
use vltava_protocol::clock::Clock;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::{Millis, NodeId, Uuid};
use vltava_registry_actor::Registry;
use vltava_requests::api::schemas::Caller;

const SESSIONS_MAX: usize = 256;
const IDLE_MS: Millis = 60 * 60 * 1000;
const LIFETIME_MS: Millis = 12 * 60 * 60 * 1000;
/// How many calls of one session are answered at once; more wait for [`PERMIT_WAIT`].
const CALLS_MAX: usize = 8;
const PERMIT_WAIT: Duration = Duration::from_secs(10);
/// How long a session keeps its connections and its counters after its last call.
const KEPT_MS: Millis = 60_000;
/// How long a session's sampled counters are cached for its other pages. Pages ask less often.
const COUNTERS_MS: Millis = 4_000;

/// The inputs that decide a session user's rights: the address of a call, and the ACLs.
type Rights = (IpAddr, AclsImage);

/// Prefixes a page's secret with the id of the node, which alone knows the secret.
pub(super) fn mark_with_node(node: NodeId, secret: &str) -> String {
    format!("{node}.{secret}")
}

/// Returns the secret without its node id. Fails if that is the id of another node, which means
/// that a proxy has sent the browser to a different console.
pub(super) fn check_node(node: NodeId, marked: &str) -> Result<&str, Fault> {
    let (mark, secret) = marked.split_once('.').unwrap_or_default();
    match mark.parse::<NodeId>() {
        Ok(other) if other != node => Err(Fault::login(format!(
            "You began at the console of node {other}, but node {node} has answered. Consoles do not share logins: \
             give each its own address, or make the load balancer keep a browser with one node (sticky sessions)."
        ))),
        _ => Ok(secret),
    }
}

/// The session of one tab that has logged in.
pub(super) struct Session {
    login: RefCell<Rc<Login>>,
    /// The means to get the next login; only after a single sign-on.
    pub(super) renewal: Option<Renewal>,
    /// The secret that the pages send with each call.
    pub(super) token: String,
    /// The secret in the browser's cookie. The sessions of one browser share it, since it has only one.
    pub(super) cookie: String,
    pub(super) changes: Changes,
    /// Idle clients of the cluster, with the addresses and logins for which they act. Each serves one call at a time.
    idle: RefCell<Vec<(IpAddr, Rc<Login>, Cluster)>>,
    permits: Semaphore,
    /// The latest counters, and when and with which rights they were read.
    counters: Mutex<Option<(Millis, Rights, Value)>>,
    began_ms: Millis,
    /// When the user has last touched the page.
    used_ms: Cell<Millis>,
    called_ms: Cell<Millis>,
}

impl Session {
    fn new(node: NodeId, login: Login, renewal: Option<Renewal>, now_ms: Millis) -> Self {
        Self {
            login: RefCell::new(Rc::new(login)),
            renewal,
            token: mark_with_node(node, &Uuid::random().to_string()),
            cookie: Uuid::random().to_string(),
            changes: Changes::default(),
            idle: RefCell::default(),
            permits: Semaphore::new(CALLS_MAX),
            counters: Mutex::default(),
            began_ms: now_ms,
            used_ms: Cell::new(now_ms),
            called_ms: Cell::new(now_ms),
        }
    }

    /// Notes a call of a page that its user has not touched for `untouched_ms`.
    pub(super) fn note_call(&self, now_ms: Millis, untouched_ms: u32) {
        self.called_ms.set(now_ms);
        self.used_ms.set(self.used_ms.get().max(now_ms - Millis::from(untouched_ms)));
    }

    /// The current login.
    pub(super) fn login(&self) -> Rc<Login> {
        self.login.borrow().clone()
    }

    /// Goes on with a newer login of the same user, who may have other groups now.
    pub(super) fn replace_login(&self, login: Login) {
        self.login.replace(Rc::new(login));
    }

    fn is_over(&self, now_ms: Millis) -> bool {
        now_ms - self.began_ms > LIFETIME_MS || now_ms - self.used_ms.get() > IDLE_MS
    }

    /// Runs `work` with an exclusive client of the cluster that acts for `caller`, who has `login`.
    pub(super) async fn with_cluster<T>(
        &self,
        registry: &Registry,
        caller: &Caller,
        login: &Rc<Login>,
        work: impl AsyncFnOnce(&mut Cluster) -> Result<T, Fault>,
    ) -> Result<T, Fault> {
        let permit = timeout(PERMIT_WAIT, self.permits.acquire()).await;
        let _permit = permit.map_err(|_| Fault::busy())?;

        let idle_client = self.take_idle_client(login, caller.address);
        let client_id = if caller.principal == Principal::anonymous() {
            "console".to_owned()
        } else {
            format!("console-{}", caller.address)
        };
        let mut cluster = idle_client
            .unwrap_or_else(|| registry.cluster(caller, client_id).with_purpose(Purpose::Look));

        let outcome = work(&mut cluster).await;
        self.idle.borrow_mut().push((caller.address, login.clone(), cluster));
        outcome
    }

    /// Takes the idle client that acts for `login` at `address`. Clients of older logins are
    /// dropped.
    fn take_idle_client(&self, login: &Rc<Login>, address: IpAddr) -> Option<Cluster> {
        let mut idle = self.idle.borrow_mut();
        idle.retain(|(_, client_login, _)| Rc::ptr_eq(client_login, login));
        if let Some(index) = idle.iter().position(|(client_address, ..)| *client_address == address)
        {
            let (_, _, cluster) = idle.remove(index);
            return Some(cluster);
        }

        // The caller creates a new client, so drop one for another address to keep their number
        // bounded.
        if !idle.is_empty() {
            idle.remove(0);
        }
        None
    }

    /// The counters with their age in ms. `count` reads them, unless another page with the same rights has just done
    /// so: however many pages are open, the brokers are asked once.
    pub(super) async fn counters(
        &self,
        clock: &Clock,
        rights: Rights,
        count: impl Future<Output = Result<Value, Fault>>,
    ) -> Result<Value, Fault> {
        let mut latest = self.counters.lock().await;
        let fresh = latest.take_if(|(read_ms, read_with, _)| {
            clock.monotonic() - *read_ms < COUNTERS_MS && *read_with == rights
        });
        let (read_ms, _, counted) = latest.insert(match fresh {
            Some(fresh) => fresh,
            None => {
                let counted = count.await?;
                (clock.monotonic(), rights, counted)
            }
        });
        let mut counted = counted.clone();
        counted["age"] = json!(clock.monotonic() - *read_ms);
        Ok(counted)
    }
}

/// All sessions, by their tokens.
pub(super) struct Sessions {
    open: RefCell<HashMap<String, Rc<Session>>>,
    /// The session that all users share when the console has no logins.
    common: Option<Rc<Session>>,
    node: NodeId,
}

impl Sessions {
    pub(super) fn new(node: NodeId, needs_login: bool, now_ms: Millis) -> Self {
        let common =
            (!needs_login).then(|| Rc::new(Session::new(node, Login::anonymous(), None, now_ms)));
        Self { open: RefCell::default(), common, node }
    }

    /// The session of a call with this cookie and this token. Where nobody logs in, neither counts.
    pub(super) fn find(
        &self,
        cookie: Option<&str>,
        token: Option<&str>,
        now_ms: Millis,
    ) -> Option<Rc<Session>> {
        if let Some(common) = &self.common {
            return Some(common.clone());
        }
        self.forget_old(now_ms);
        let session = self.open.borrow().get(token?)?.clone();
        (cookie? == session.cookie).then_some(session)
    }

    pub(super) fn has_cookie(&self, cookie: &str) -> bool {
        self.open.borrow().values().any(|session| session.cookie == cookie)
    }

    /// Opens a session for a browser that may have a `cookie` from another tab. If there are too many
    /// sessions, the user with the most loses the session that has been idle for longest.
    pub(super) fn add(
        &self,
        login: Login,
        renewal: Option<Renewal>,
        cookie: Option<&str>,
        now_ms: Millis,
    ) -> Rc<Session> {
        self.forget_old(now_ms);
        let mut session = Session::new(self.node, login, renewal, now_ms);
        if let Some(cookie) = cookie.filter(|cookie| self.has_cookie(cookie)) {
            session.cookie = cookie.to_owned();
        }

        let mut open = self.open.borrow_mut();
        if open.len() >= SESSIONS_MAX {
            let user = |session: &Session| session.login().principal.as_str().to_owned();
            let mut counts: HashMap<String, usize> = HashMap::new();
            for session in open.values() {
                *counts.entry(user(session)).or_default() += 1;
            }
            let evicted = open
                .iter()
                .max_by_key(|(_, session)| (counts[&user(session)], Reverse(session.used_ms.get())))
                .map(|(token, _)| token.clone());
            if let Some(token) = evicted {
                open.remove(&token);
            }
        }

        let session = Rc::new(session);
        open.insert(session.token.clone(), session.clone());
        session
    }

    /// Removes expired sessions with their passwords, and closes the connections of idle ones.
    pub(super) fn forget_old(&self, now_ms: Millis) {
        let mut open = self.open.borrow_mut();
        open.retain(|_, session| !session.is_over(now_ms));
        for session in open.values().filter(|session| now_ms - session.called_ms.get() > KEPT_MS) {
            session.idle.take();
            if let Ok(mut counters) = session.counters.try_lock() {
                *counters = None;
            }
        }
    }

    /// Ends a session.
    pub(super) fn log_out(&self, session: &Session) {
        self.open.borrow_mut().remove(&session.token);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str) -> Login {
        let mut login = Login::anonymous();
        login.principal = Principal::user(name);
        login
    }

    /// Whether a call of a page that was just touched finds `session`.
    fn is_used(sessions: &Sessions, session: &Session, now_ms: Millis) -> bool {
        let found = sessions.find(Some(&session.cookie), Some(&session.token), now_ms);
        found.inspect(|found| found.note_call(now_ms, 0)).is_some()
    }

    #[test]
    fn a_session_ends_when_it_is_idle_old_or_logged_out() {
        let sessions = Sessions::new(1, true, 0);
        let session = sessions.add(user("a"), None, None, 0);
        assert!(sessions.find(None, Some(&session.token), 0).is_none());
        assert!(sessions.find(Some("x"), Some(&session.token), 0).is_none());
        assert!(sessions.find(Some(&session.cookie), None, 0).is_none());
        assert!(is_used(&sessions, &session, IDLE_MS));
        assert!(is_used(&sessions, &session, 2 * IDLE_MS), "each use keeps it open");
        assert!(!is_used(&sessions, &session, 3 * IDLE_MS + 1));

        let session = sessions.add(user("a"), None, None, 0);
        for hour in 1..=12 {
            assert!(is_used(&sessions, &session, hour * IDLE_MS), "{hour}");
        }
        assert!(!is_used(&sessions, &session, LIFETIME_MS + 1));

        sessions.add(user("a"), None, None, 0);
        sessions.forget_old(IDLE_MS + 1);
        assert!(sessions.open.borrow().is_empty(), "its password is not kept");

        let session = sessions.add(user("a"), None, None, 0);
        sessions.log_out(&session);
        assert!(!is_used(&sessions, &session, 0));
    }

    #[test]
    fn the_refreshes_of_an_untouched_page_are_no_use() {
        let sessions = Sessions::new(1, true, 0);
        let session = sessions.add(user("a"), None, None, 0);
        session.note_call(IDLE_MS, u32::try_from(IDLE_MS).expect("an hour fits"));
        assert!(!is_used(&sessions, &session, IDLE_MS + 1));
    }

    #[test]
    fn the_tabs_of_a_browser_share_its_cookie_and_no_stranger_chooses_one() {
        let sessions = Sessions::new(1, true, 0);
        let first = sessions.add(user("a"), None, Some("chosen"), 0);
        let second = sessions.add(user("b"), None, Some(&first.cookie), 0);
        assert!(first.cookie != "chosen" && first.cookie == second.cookie);
        sessions.log_out(&second);
        assert!(is_used(&sessions, &first, 0) && !is_used(&sessions, &second, 0));
    }

    #[test]
    fn the_idlest_session_makes_room() {
        let sessions = Sessions::new(1, true, 0);
        let opened: Vec<_> =
            (0..SESSIONS_MAX as Millis).map(|at| sessions.add(user("a"), None, None, at)).collect();
        assert!(is_used(&sessions, &opened[0], 1_000));
        sessions.add(user("a"), None, None, 1_000);
        assert!(is_used(&sessions, &opened[0], 1_000));
        assert!(!is_used(&sessions, &opened[1], 1_000));
    }

    #[test]
    fn a_user_with_many_sessions_ends_none_of_another() {
        let sessions = Sessions::new(1, true, 0);
        let quiet = sessions.add(user("quiet"), None, None, 0);
        (0..2 * SESSIONS_MAX).for_each(|_| drop(sessions.add(user("busy"), None, None, 1)));
        assert!(is_used(&sessions, &quiet, 2));
    }

    #[test]
    fn where_nobody_logs_in_all_share_a_session() {
        let sessions = Sessions::new(1, false, 0);
        let token = |now_ms| sessions.find(None, None, now_ms).map(|one| one.token.clone());
        assert!(token(0).is_some());
        assert_eq!(token(0), token(10 * LIFETIME_MS));
    }

    #[tokio::test]
    async fn many_pages_have_the_counters_read_once() {
        let session = Session::new(1, user("a"), None, 0);
        let clock = Clock::manual(0);
        let from = |last: u8| (IpAddr::from([10, 0, 0, last]), AclsImage::default());
        let page = async |read: i64| {
            let counters = session.counters(&clock, from(1), async { Ok(json!({"read": read})) });
            let Ok(counters) = counters.await else { panic!("they were read") };
            (counters["read"].as_i64(), counters["age"].as_i64())
        };
        assert_eq!(page(1).await, (Some(1), Some(0)));
        clock.advance(COUNTERS_MS - 1);
        assert_eq!(page(2).await, (Some(1), Some(COUNTERS_MS - 1)));
        clock.advance(1);
        assert_eq!(page(3).await, (Some(3), Some(0)));
        let refused = session.counters(&clock, from(1), async { Err(Fault::busy()) }).await;
        assert!(refused.is_ok(), "nobody asked for new ones");
        let refused = session.counters(&clock, from(2), async { Err(Fault::busy()) }).await;
        assert!(refused.is_err(), "another address may have other rights");
        clock.advance(COUNTERS_MS);
        let refused = session.counters(&clock, from(1), async { Err(Fault::busy()) }).await;
        assert!(refused.is_err());
    }
}
