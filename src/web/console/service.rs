//! Answers the requests of browsers: pages to everybody, calls to those who have logged in.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::beside_kafka::{self, Programs};
use super::fault::Fault;
use super::gate::Gate;
use super::history::History;
use super::lacks::Lacks;
use super::load::Load;
use super::pulse::{FRESH_MS, Pulse, RECENT_MS};
use super::reply::Reply;
use super::sessions::{Session, Sessions, check_node};
use super::sign_on::{Renewal, Returned, SignOn};
use super::{changes, files, guard, keys, routes, sampler};
use crate::access::logins::{Login, Refusal, Users, is_secured, parse_authorization};
use crate::access::ticket::{Ticket, cost};
use crate::access::{Access, HttpListenerSpec};
use crate::local_registry;
use vltava_client::Route;
use vltava_network::http::{self, AcceptedConnection, Body, Head, Unread, Upload, Url};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::NodeId;
use vltava_registry_actor::Registry;
use vltava_requests::api::authentication::direct::Credentials;
use vltava_requests::api::schemas::Caller;
use vltava_runtime::supervision::StatusTree;
use vltava_schemas::values_in;

/// How many browsers' connections there may be.
const CONNECTIONS_MAX: usize = 256;
/// How long a call may take.
const CALL_MAX: Duration = Duration::from_secs(60);
/// The time limit for receiving a request body, and also for sending a response body.
const BODY_MAX: Duration = Duration::from_secs(10 * 60);
/// The size limit of a call before the login. It must fit a token.
const LOGIN_BYTES_MAX: usize = 32 * 1024;
/// The most values in a call. Each takes hundreds of bytes when it is parsed.
const VALUES_MAX: usize = 20_000;
/// The header that says for how many ms the user has not touched the page.
const UNTOUCHED: &str = "X-Console-Untouched";
/// How often expired sessions are removed.
const FORGET_EVERY: Duration = Duration::from_secs(10);

/// The facts about this node that pages show, besides those of the cluster.
pub(super) struct Node {
    pub(super) id: NodeId,
    /// The states of this node's actors.
    pub(super) status: StatusTree,
    pub(super) clock: Clock,
    pub(super) registry: Registry,
    pub(super) gate: Gate,
    pub(super) programs: Programs,
    /// The security of the gate's listener, with its directory server.
    pub(super) users: Option<Users>,
    /// The past of the brokers' traffic and disks.
    pub(super) load: Load,
    /// The counts of keys that are going on.
    pub(super) key_counts: keys::Counts,
    pulse: Pulse,
}

/// Runs the console until its socket fails. `route` is the node's own way to the brokers, which the
/// sampler of the plots uses.
pub async fn serve_console(
    spec: HttpListenerSpec,
    gate: Gate,
    status: StatusTree,
    route: Route,
) -> io::Result<()> {
    let registry = spec.registry.clone();
    let port = spec.socket.local_addr()?.port();
    let id = registry.context().node_id;
    let clock = registry.context().clock.clone();
    let users = spec.users.clone();
    let access = Access::new("console", spec);
    let sign_on = gate.provider.clone().map(|provider| SignOn::new(provider, access.clone()));
    let service = Rc::new(Service {
        sign_on,
        access,
        sessions: Sessions::new(id, gate.needs_login(), clock.monotonic()),
        history: RefCell::default(),
        looked_at: Cell::default(),
        // Cookies do not tell ports apart, and one host may run several nodes.
        cookie: format!("vltava-console-{port}"),
        node: Node {
            id,
            status,
            clock,
            registry,
            gate,
            programs: Programs::default(),
            users,
            load: Load::default(),
            key_counts: keys::Counts::default(),
            pulse: Pulse::new(route.clone()),
        },
    });

    // Beside the listener run two endless tasks: one ends old sessions, one samples for the plots.
    let forgetting = async {
        loop {
            sleep(FORGET_EVERY).await;
            service.sessions.forget_old(service.node.clock.monotonic());
            service.node.key_counts.forget_old();
        }
    };
    let sampling = sampler::run(
        &service.access,
        route,
        &service.history,
        &service.node.load,
        &service.looked_at,
    );
    tokio::select! {
        ended = service.access.listener(CONNECTIONS_MAX).run(service.clone()) => ended,
        ended = forgetting => ended,
        ended = sampling => ended,
    }
}

struct Service {
    access: Rc<Access>,
    node: Node,
    sessions: Sessions,
    history: RefCell<History>,
    /// When somebody has last asked for the history.
    looked_at: Cell<Option<Instant>>,
    sign_on: Option<Rc<SignOn>>,
    /// The name of the session's cookie. Consoles of several nodes on one machine must not share one.
    cookie: String,
}

/// The credentials in the `login` call.
#[derive(Deserialize)]
struct Proof {
    user: Option<String>,
    password: Option<String>,
    token: Option<String>,
    returned: Option<Returned>,
}

impl http::Service for Service {
    fn answer<'a>(
        &'a self,
        head: Head,
        upload: Upload,
        connection: &'a AcceptedConnection,
    ) -> Pin<Box<dyn Future<Output = http::Reply> + 'a>> {
        Box::pin(async move {
            if let Err(fault) = guard::check_host(&head, &self.access.spec.host_names) {
                return without_body(upload, Reply::text(fault.status, &fault.message)).await;
            }
            match (&*head.method, head.path.strip_prefix("/api/")) {
                ("GET" | "HEAD", None) => to_http(files::page(&head), None),
                ("POST", Some(name)) => self.post(name, &head, upload, connection).await,
                _ => {
                    without_body(upload, Reply::text(405, "pages are for GET, calls for POST\n"))
                        .await
                }
            }
        })
    }
}

impl Service {
    /// Answers the call `name`. The calls that begin or end a session are handled here. Any other
    /// call needs a session, and runs within its user's share of resources.
    async fn post(
        &self,
        name: &str,
        head: &Head,
        upload: Upload,
        connection: &AcceptedConnection,
    ) -> http::Reply {
        let session = match self.find_session(name, head, connection.address).await {
            Ok(session) => session,
            Err(fault) => return without_body(upload, Err(fault).into()).await,
        };

        // `session`, `login` and `sign-on` work without a session. `without_body` discards the
        // request's body before it replies.
        let session = match (name, session) {
            ("session", current) => {
                return without_body(upload, Ok(self.describe(current.as_deref())).into()).await;
            }
            ("login", _) => {
                return to_http(self.log_in(head, upload, connection.address).await, None);
            }
            ("sign-on", _) => {
                let begun = async { self.sign_on()?.begin().await };
                return without_body(upload, begun.await.into()).await;
            }
            (_, None) => {
                return without_body(upload, Err(Fault::login("Log in to see this.")).into()).await;
            }
            ("logout", Some(session)) => {
                return without_body(upload, self.log_out(&session)).await;
            }
            // This call waits for no other, or a busy user would take the node for dead.
            ("pulse", Some(_)) => {
                connection.has_user.set(true);
                let seen = self.node.pulse.take(self.node.registry.context(), FRESH_MS).await;
                return without_body(upload, Ok(seen.to_json()).into()).await;
            }
            (_, Some(session)) => session,
        };

        connection.has_user.set(true);
        let caller =
            Caller { principal: session.login().principal.clone(), address: connection.address };
        let calling = async {
            // The user's share limits memory and concurrent calls, and the ticket is this call's
            // part of it.
            let share = self.node.registry.share(&caller);
            let Some(mut ticket) = Ticket::take(share, upload.peer()).await else {
                return to_http(Err(Fault::busy()).into(), None);
            };
            let reply = match ticket.read(upload, routes::bytes_max(name), BODY_MAX).await {
                Ok(body) => {
                    let change = head.header(changes::HEADER);
                    self.call(name, &body, change, &session, connection.address, &mut ticket)
                        .await
                        .into()
                }
                Err(unread) => unreadable(&unread),
            };
            to_http(reply, Some(ticket))
        };
        // Users take turns on this thread, so that each gets a fair share of its time.
        self.access.in_turns(&caller, calling).await
    }

    /// Checks that a call comes from one of the console's pages, and returns its session, if the
    /// call has the session's token and the login is still valid. A session whose login has ended
    /// is removed.
    ///
    /// The call `session`, which a page makes when it has just been loaded, gets `None` instead of
    /// the reason why its last session has ended.
    async fn find_session(
        &self,
        name: &str,
        head: &Head,
        address: IpAddr,
    ) -> Result<Option<Rc<Session>>, Fault> {
        guard::check_origin(head, &self.access.spec.host_names)?;
        let gate = &self.node.gate;
        let config = self.node.registry.context().config.load_full();
        // Refuse calls if a listener with authentication was added after the console started without logins.
        if !gate.needs_login() && config.console_broker_listener().is_empty() && is_secured(&config)
        {
            let why = "The broker requires logins now, but the console started without them. Restart the node.";
            return Err(Fault::denied(why));
        }
        if name != "session" && !self.access.is_served().await {
            return Err(Fault::unavailable("This broker does not serve yet."));
        }

        let cookie = guard::cookie(head, &self.cookie);
        let token = head.header(guard::TOKEN);
        // A call needs the session's token in a header besides the cookie, because servers at other
        // ports of this host get the cookie too. So the cookie alone must never reveal the token.
        // Only where nobody logs in may the call `session` come without it.
        let has_token = |session: &Rc<Session>| {
            token == Some(&*session.token) || (name == "session" && !gate.needs_login())
        };

        let now_ms = self.node.clock.monotonic();
        let session = self.sessions.find(cookie, token, now_ms).filter(has_token);
        if let Some(session) = &session {
            let untouched_ms = head.header(UNTOUCHED).and_then(|text| text.parse().ok());
            session.note_call(now_ms, untouched_ms.unwrap_or(0));
        }

        // Check that the session's login is still valid.
        let checked = match (name, &session) {
            // These work whatever has become of the last session's login.
            ("login" | "sign-on" | "logout", _) | ("session", None) => Ok(()),
            (_, Some(session)) => self.check_session(session, address).await,
            (_, None) => {
                // Tell a browser that a proxy has sent to another node why it has no session here.
                check_node(self.node.id, token.unwrap_or_default()).map(drop)
            }
        };

        match checked {
            Err(fault) if fault.code == Fault::LOGIN => {
                // The login has ended.
                if let Some(session) = &session {
                    self.sessions.log_out(session);
                }
                if name == "session" { Ok(None) } else { Err(fault) }
            }
            // A page whose login cannot be checked now must still offer the logout.
            Err(_) if name == "session" => Ok(session),
            checked => checked.map(|()| session),
        }
    }

    /// Refuses a session whose login is not valid now.
    async fn check_session(&self, session: &Rc<Session>, address: IpAddr) -> Result<(), Fault> {
        if let Some(renewal) = &session.renewal {
            return self.sign_on()?.check(session, renewal, address).await;
        }
        self.access.check_login(&session.login(), address).await.map_err(|refusal| match refusal {
            Refusal::Wrong => Fault::login("Your session has ended."),
            other => other.into(),
        })
    }

    fn sign_on(&self) -> Result<&Rc<SignOn>, Fault> {
        self.sign_on.as_ref().ok_or_else(|| Fault::unknown("This console has no single sign-on."))
    }

    /// Reserves memory for a call whose body has arrived, and answers it with the rights of the
    /// session's user. Gives up after `CALL_MAX`. It also gives up if the browser leaves, unless the
    /// call is a confirmed change, which has the id `change`.
    async fn call(
        &self,
        name: &str,
        body: &[u8],
        change: Option<&str>,
        session: &Rc<Session>,
        address: IpAddr,
        ticket: &mut Ticket,
    ) -> Result<Value, Fault> {
        let registry = &self.node.registry;
        let values = values_in(body);
        if values > VALUES_MAX {
            return Err(Fault::too_large(format!("A call has at most {VALUES_MAX} values.")));
        }
        if !ticket.reserve(cost(body.len(), values) + routes::memory(name)).await {
            return Err(Fault::busy());
        }

        // The body may have taken minutes to arrive.
        self.check_session(session, address).await?;
        let login = session.login();
        let caller = &Caller { principal: login.principal.clone(), address };
        let schemas = registry.is_used().then(|| local_registry::schemas(registry, caller));

        let routed = session.with_cluster(registry, caller, &login, async |cluster| {
            // Brokers that run Apache Kafka do not let this node act for the user, who then logs in
            // there.
            let mut with_user_login =
                Box::pin(beside_kafka::cluster(&self.node, &login, caller)).await;
            let cluster = with_user_login.as_mut().unwrap_or(cluster);

            let seen = self.node.pulse.take(registry.context(), RECENT_MS).await;
            // This node's own broker is the way to all others, however slow it is.
            cluster.avoid(seen.silent.iter().copied().filter(|id| *id != self.node.id).collect());
            let mut lacks = Lacks::new(seen, &registry.context().image());
            let user = &caller.principal;
            let call =
                routes::Call { name, body, node: &self.node, schemas: schemas.as_ref(), user };
            let outcome = Box::pin(routes::answer(&call, cluster, &mut lacks)).await;
            lacks.attach(outcome)
        });
        let answer = async {
            if !matches!(name, "counters" | "history") {
                return routed.await;
            }
            // The session caches its counters for as long as the address and the ACLs are the same,
            // so the future `routed` runs only if the counters are stale.
            let rights = (caller.address, registry.context().image().acls.clone());
            let counters = session.counters(&self.node.clock, rights, routed).await?;
            if name == "counters" {
                return Ok(counters);
            }

            // The history is filtered by the user's own counters, which show what the user may see.
            // `looked_at` makes the sampler take its samples more often while somebody watches.
            self.looked_at.set(Some(Instant::now()));
            let now_ms = self.node.clock.monotonic();
            Ok(self.history.borrow().points(&routes::read(body)?, &counters, now_ms))
        };

        let answer = Box::pin(async {
            timeout(CALL_MAX, answer).await.unwrap_or_else(|_| Err(Fault::late()))
        });
        match change {
            Some(id) => session.changes.once(id, answer).await,
            None => ticket.while_wanted(answer).await.unwrap_or_else(|| Err(Fault::busy())),
        }
    }

    /// The response to the call `session`: the ways to log in, and the user if there is a session.
    fn describe(&self, session: Option<&Session>) -> Value {
        let gate = &self.node.gate;
        let user = session.map(|session| {
            if gate.needs_login() {
                session.login().principal.as_str().to_owned()
            } else {
                String::new()
            }
        });
        let context = self.node.registry.context();
        let name = context.config.load().console_cluster_name().to_owned();
        json!({
            "cluster": session.map(|_| if name.is_empty() { &context.cluster_id } else { &name }),
            "login": gate.needs_login(),
            "passwords": gate.takes_passwords,
            "tokens": gate.takes_tokens,
            "signOn": self.sign_on.as_ref().map(|sign_on| sign_on.address()),
            "user": user,
            "groups": session.map(|session| Value::from_iter(session.login().principal.groups().names())),
            "token": session.map(|session| &session.token),
            "version": env!("CARGO_PKG_VERSION"),
        })
    }

    /// Answers the call `login`, and opens a session if it succeeds. The proof is a return from
    /// single sign-on, a token, a user with a password, or else the header `Authorization`.
    async fn log_in(&self, head: &Head, upload: Upload, address: IpAddr) -> Reply {
        let body = match upload.read(LOGIN_BYTES_MAX, CALL_MAX).await {
            Ok(body) => body,
            Err(unread) => return unreadable(&unread),
        };

        let credentials = match (serde_json::from_slice(&body), head.header("Authorization")) {
            (Ok(Proof { returned: Some(returned), .. }), _) => {
                let finished = async { self.sign_on()?.finish(&returned, address).await };
                return match finished.await {
                    Ok((login, renewal)) => self.open_session(head, login, Some(renewal)),
                    Err(fault) => Err(fault).into(),
                };
            }
            (Ok(Proof { token: Some(token), .. }), _) => {
                Credentials::Token(token.trim().to_owned())
            }
            (Ok(Proof { user: Some(user), password: Some(password), .. }), _) => {
                Credentials::Password { user, password }
            }
            (Ok(_), Some(header)) => parse_authorization(header),
            _ => return Err(Fault::wrong("user and password are needed, or a token")).into(),
        };

        match self.access.log_in(credentials, address).await {
            Ok(login) => self.open_session(head, login, None),
            Err(refusal) => Err(Fault::from(refusal)).into(),
        }
    }

    fn open_session(&self, head: &Head, login: Login, renewal: Option<Renewal>) -> Reply {
        let cookie = guard::cookie(head, &self.cookie);
        let session = self.sessions.add(login, renewal, cookie, self.node.clock.monotonic());
        let cookie = Some(self.set_cookie(&session, &session.cookie, ""));
        Reply { cookie, ..Ok(self.describe(Some(&session))).into() }
    }

    fn log_out(&self, session: &Session) -> Reply {
        self.sessions.log_out(session);
        let signed_on = self.sign_on.as_ref().zip(session.renewal.as_ref());
        let provider = signed_on.and_then(|(sign_on, renewal)| sign_on.log_out(renewal));
        // The browser's other tabs still need the cookie.
        let is_last = !self.sessions.has_cookie(&session.cookie);
        let cookie = is_last.then(|| self.set_cookie(session, "", "; Max-Age=0"));
        Reply { cookie, ..Ok(json!({"provider": provider})).into() }
    }

    /// The value of `Set-Cookie`. Without `Path` the cookie applies only to the folder of the calls, wherever a proxy
    /// has put that.
    fn set_cookie(&self, session: &Session, value: &str, attributes: &str) -> String {
        // After a single sign-on the browser's address is known, also behind a proxy that adds TLS.
        let address = match &self.sign_on {
            Some(sign_on) if session.renewal.is_some() => Url::parse(sign_on.address()),
            _ => None,
        };
        let has_tls = self.access.spec.tls.is_some() || address.is_some_and(|url| url.is_https());
        let secure = if has_tls { "; Secure" } else { "" };
        format!("{}={value}; HttpOnly; SameSite=Strict{secure}{attributes}", self.cookie)
    }
}

fn unreadable(unread: &Unread) -> Reply {
    match unread {
        Unread::TooLong => Reply::text(413, "this request is too long\n"),
        Unread::TooSlow => Reply::text(408, "this request takes too long\n"),
        Unread::Broken => Reply::text(400, "this request cannot be read\n"),
        Unread::Busy => Err(Fault::busy()).into(),
        Unread::Encoding(why) => Err(Fault::wrong(*why)).into(),
    }
}

/// Sends a reply that does not depend on the body of its request.
async fn without_body(upload: Upload, reply: Reply) -> http::Reply {
    upload.discard(LOGIN_BYTES_MAX, CALL_MAX).await;
    to_http(reply, None)
}

/// Converts a reply to an HTTP response. Only small replies and built-in pages have no memory reservation.
fn to_http(reply: Reply, ticket: Option<Ticket>) -> http::Reply {
    let status = reply.status;
    let headers = reply.headers();
    let body = match ticket {
        Some(ticket) => ticket.send(reply.body),
        None => Some(Body::whole(reply.body)),
    };
    let Some(body) = body else { return to_http(Err(Fault::busy()).into(), None) };
    http::Reply {
        status,
        headers,
        body,
        deadline: Instant::now() + BODY_MAX,
        time_limit: Duration::ZERO,
    }
}
