//! Answers the requests of browsers: pages to everybody, calls to those who have logged in.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::fault::Fault;
use super::gate::Gate;
use super::guard;
use super::reply::Reply;
use super::sessions::{Session, Sessions};
use super::{files, routes};
use crate::api::schemas::{Caller, Registry};
use crate::catalog::Cache;
use crate::clock::Clock;
use crate::http::Head;
use crate::local_registry::{self, Schemas};
use crate::principal::Principal;
use crate::supervision::StatusTree;
use crate::types::NodeId;

/// How long a call may take.
const CALL_MAX: Duration = Duration::from_secs(60);
/// How much memory the large answers may take that browsers have not read yet, in all.
const UNREAD_KIB_MAX: u32 = 64 * 1024;

/// The facts about this node that pages show, besides those of the cluster.
#[derive(Clone)]
pub struct Node {
    /// Its id.
    pub id: NodeId,
    /// The states of its actors.
    pub status: StatusTree,
    /// The time.
    pub clock: Clock,
    /// The schema registry; none only in tests.
    pub registry: Option<Registry>,
}

/// See the module.
pub(super) struct Service {
    gate: Arc<Gate>,
    node: Node,
    sessions: Sessions,
    /// The names in `Host` that lead here, besides addresses.
    names: Vec<String>,
    /// The name of the session's cookie. Consoles of several nodes on one machine must not share one.
    cookie: String,
    has_tls: bool,
    unread_kib: Arc<Semaphore>,
    parsed_schemas: Cache,
}

#[derive(Deserialize)]
struct Password {
    user: String,
    password: String,
}

impl Service {
    pub(super) fn new(
        gate: Arc<Gate>,
        node: Node,
        names: Vec<String>,
        (port, has_tls): (u16, bool),
    ) -> Self {
        let sessions = Sessions::new(gate.needs_login(), node.clock.monotonic());
        let (cookie, unread_kib) =
            (format!("vltava-console-{port}"), Arc::new(Semaphore::new(UNREAD_KIB_MAX as usize)));
        Self {
            gate,
            node,
            sessions,
            names,
            cookie,
            has_tls,
            unread_kib,
            parsed_schemas: Cache::default(),
        }
    }

    /// Room for an answer of this size until its browser has read it; none while others take too much. The longest one
    /// has it alone.
    pub(super) fn room_for(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX).min(UNREAD_KIB_MAX);
        self.unread_kib.clone().try_acquire_many_owned(kib).ok()
    }

    /// Forgets the sessions that are over.
    pub(super) fn forget_old_sessions(&self) {
        self.sessions.forget_old(self.node.clock.monotonic());
    }

    /// Whether the request has the cookie and the token of a session.
    pub(super) fn knows(&self, request: &Head) -> bool {
        let cookie = guard::cookie(request, &self.cookie);
        let session = self.sessions.find(cookie, self.node.clock.monotonic());
        session.is_some_and(|session| request.header(guard::TOKEN) == Some(&*session.token))
    }

    /// The response to `request`, from the browser at `peer`.
    pub(super) async fn respond(&self, request: &Head, body: &[u8], peer: IpAddr) -> Reply {
        if let Err(fault) = guard::check_host(request, &self.names) {
            return Reply::text(fault.status, &fault.message);
        }
        match (&*request.method, request.path.strip_prefix("/api/")) {
            ("GET" | "HEAD", None) => files::page(request),
            ("POST", Some(name)) => {
                match timeout(CALL_MAX, self.call(name, request, body, peer)).await {
                    Ok(reply) => reply,
                    Err(_) => Err(Fault::busy()).into(),
                }
            }
            _ => Reply::text(405, "pages are for GET, calls for POST\n"),
        }
    }

    async fn call(&self, name: &str, request: &Head, body: &[u8], peer: IpAddr) -> Reply {
        if let Err(fault) = guard::check_origin(request, &self.names) {
            return Err(fault).into();
        }
        let now_ms = self.node.clock.monotonic();
        let cookie = guard::cookie(request, &self.cookie);
        let session = self.sessions.find(cookie, now_ms);
        let token = request.header(guard::TOKEN).unwrap_or_default();
        let has_token = |session: &Arc<Session>| session.token == token;
        match name {
            // Servers at other ports of this host get the cookie too, so it tells the token to nobody.
            "session" => {
                let known = session.filter(|one| !self.gate.needs_login() || has_token(one));
                return Ok(self.describe(known.as_deref())).into();
            }
            "login" => return self.log_in(body, peer).await,
            _ => {}
        }
        let Some(session) = session.filter(has_token) else {
            return Err(Fault::login("Log in to see this.")).into();
        };
        if name == "logout" {
            self.sessions.log_out(cookie);
            return Reply {
                cookie: Some(self.set_cookie("", "; Max-Age=0")),
                ..Ok(json!({})).into()
            };
        }
        let schemas = self.schemas(&session, peer);
        let answer = session.with_cluster(&self.gate, async |cluster| {
            routes::answer(name, cluster, body, &self.node, schemas.as_ref()).await
        });
        let answer = match name {
            "counters" => session.counters(&self.node.clock, answer).await,
            _ => answer.await,
        };
        if answer.as_ref().is_err_and(|fault| fault.code == Fault::LOGIN) {
            // The broker does not know the password any more.
            self.sessions.log_out(cookie);
        }
        answer.into()
    }

    /// The schemas that the user of a session may see; none if the cluster has no registry.
    fn schemas(&self, session: &Session, peer: IpAddr) -> Option<Schemas> {
        let registry = self.node.registry.as_ref().filter(|registry| registry.is_used())?;
        let principal = if session.user.is_empty() {
            Principal::anonymous()
        } else {
            Principal::of(&session.user)
        };
        let caller = Caller { principal, address: peer.to_canonical() };
        Some(local_registry::schemas(registry, &caller, &self.parsed_schemas))
    }

    fn describe(&self, session: Option<&Session>) -> Value {
        json!({
            "login": self.gate.needs_login(),
            "user": session.map(|session| &session.user),
            "token": session.map(|session| &session.token),
            "version": env!("CARGO_PKG_VERSION"),
        })
    }

    async fn log_in(&self, body: &[u8], peer: IpAddr) -> Reply {
        let Ok(Password { user, password }) = serde_json::from_slice(body) else {
            return Err(Fault::wrong("user and password are needed")).into();
        };
        // Logs, quotas and the audit log see where the browser is.
        let client_id = format!("console-{}", peer.to_canonical());
        let now_ms = self.node.clock.monotonic();
        let done = self.sessions.log_in(&self.gate, (&user, &password), &client_id, now_ms).await;
        match done {
            Ok((cookie, session)) => Reply {
                cookie: Some(self.set_cookie(&cookie, "")),
                ..Ok(self.describe(Some(&session))).into()
            },
            Err(fault) => Err(fault).into(),
        }
    }

    /// Without `Path` it is for the folder of the calls alone, wherever a proxy has put that.
    fn set_cookie(&self, value: &str, more: &str) -> String {
        let secure = if self.has_tls { "; Secure" } else { "" };
        format!("{}={value}; HttpOnly; SameSite=Strict{secure}{more}", self.cookie)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::config::Config;
    use crate::console::gate;

    /// A console without a cluster behind it.
    pub(crate) fn service(settings: &[(&str, &str)]) -> Service {
        let config = Config::combined(settings.iter().copied());
        let listener = gate::listener(&config).expect("there is one");
        let gate = Gate::new(&config, listener, "127.0.0.1:1".to_owned()).expect("it is usable");
        let clock = Clock::manual(0);
        let node =
            Node { id: 1, status: StatusTree::new("node", clock.clone()), clock, registry: None };
        Service::new(Arc::new(gate), node, Vec::new(), (8080, false))
    }

    async fn ask(service: &Service, name: &str, headers: &str) -> (u16, Value) {
        let usual = [("Host", "localhost"), ("Content-Type", "application/json")];
        let headers: Vec<_> = headers.lines().filter_map(|line| line.split_once(": ")).collect();
        let head = Head::new("POST", &format!("/api/{name}")).with(&usual).with(&headers);
        let reply = service.respond(&head, b"{}", Ipv4Addr::LOCALHOST.into()).await;
        (reply.status, serde_json::from_slice(&reply.body).expect("it is JSON"))
    }

    #[tokio::test]
    async fn the_cookie_alone_opens_nothing() {
        let service = service(&[
            ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
            ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"),
        ]);
        let (cookie, session) = service.sessions.open_for_test();
        let cookie = format!("Cookie: vltava-console-8080={cookie}\r\n");
        let (_, told) = ask(&service, "session", &cookie).await;
        assert_eq!((&told["login"], &told["token"]), (&Value::Bool(true), &Value::Null));
        let both = format!("{cookie}X-Console-Token: {}\r\n", session.token);
        assert_eq!(ask(&service, "session", &both).await.1["token"], *session.token);
    }

    #[test]
    fn unread_answers_take_a_bounded_memory() {
        let service = service(&[]);
        let whole = service.room_for(usize::MAX).expect("nobody else has any");
        assert!(service.room_for(1).is_none());
        drop(whole);
        assert!(service.room_for(1).is_some());
    }

    #[tokio::test]
    async fn a_call_needs_the_token_of_its_session() {
        let service = service(&[]);
        let (status, session) = ask(&service, "session", "").await;
        assert_eq!((status, &session["login"]), (200, &Value::Bool(false)));
        assert_eq!(ask(&service, "actors", "").await.0, 401);
        let token = session["token"].as_str().expect("there is one");
        let token = format!("X-Console-Token: {token}\r\n");
        assert_eq!(ask(&service, "nothing", &token).await.0, 404);
        assert_eq!(ask(&service, "topic", &token).await.0, 400);
        let foreign = format!("{token}Origin: http://evil.example\r\n");
        assert_eq!(ask(&service, "topics", &foreign).await.0, 403);
    }

    #[tokio::test]
    async fn nobody_sees_anything_before_the_login() {
        let settings = [
            ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-512"),
            ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"),
        ];
        let service = service(&settings);
        let (_, session) = ask(&service, "session", "").await;
        assert_eq!((&session["login"], &session["token"]), (&Value::Bool(true), &Value::Null));
        assert_eq!(ask(&service, "topics", "X-Console-Token: \r\n").await.0, 401);
        assert_eq!(ask(&service, "login", "").await.0, 400);
    }
}
