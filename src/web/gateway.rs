//! The HTTP listener of `schema.registry.listener`. It serves the schema registry, the REST proxy
//! and the catalog of tables.
//!
//! Each request is authenticated by `access`, and then passed to one of these three. If any
//! listener of the broker authenticates its clients, so does this listener, unless
//! `schema.registry.allow.anonymous` is set.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use crate::access::logins::{Login, Refusal, is_secured, parse_authorization};
use crate::access::ticket::{Ticket, cost};
use crate::access::{Access, HttpListenerSpec};
use crate::rest::Rest;
use vltava_metrics::Page;
use vltava_network::http::{AcceptedConnection, Body, Head, Reply, Service, Unread, Upload};
use vltava_protocol::principal::Principal;
use vltava_registry::{Answer, Request};
use vltava_requests::api::schemas::Caller;
use vltava_tables::served as catalog;

/// The most connections that may be open at a time.
const CONNECTIONS_MAX: usize = 4_096;
/// The longest body: the largest schema with its escapes, metadata and rules.
const BODY_BYTES_MAX: usize = 3 << 20;
/// The time limit for receiving a request body, and also for sending a response body.
const BODY_MAX: Duration = Duration::from_secs(60);
/// The most body bytes that are read and discarded before a request is refused.
const REFUSED_BYTES_MAX: usize = 16 * 1024;
/// The time limit for discarding those bytes.
const REFUSED_MAX: Duration = Duration::from_secs(4);
/// The media types of responses, the default first.
const TYPES: [&str; 3] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
];

/// Runs the listener until its socket fails.
pub async fn serve_gateway(spec: HttpListenerSpec) -> io::Result<()> {
    let access = Access::new("registry", spec);
    let listener = access.listener(CONNECTIONS_MAX);
    let rest = Rest::new(access.clone());
    listener.run(Rc::new(Gateway { access, rest })).await
}

struct Gateway {
    access: Rc<Access>,
    rest: Rest,
}

impl Service for Gateway {
    /// Authenticates a request and answers it. The response repeats the request's `X-Request-ID`.
    fn answer<'a>(
        &'a self,
        head: Head,
        upload: Upload,
        connection: &'a AcceptedConnection,
    ) -> Pin<Box<dyn Future<Output = Reply> + 'a>> {
        Box::pin(async move {
            let mut reply = match self.admit(&head, connection).await {
                Ok(login) => {
                    let caller =
                        Caller { principal: login.principal.clone(), address: connection.address };
                    // Users take turns on this thread, so that each gets a fair share of its time.
                    self.access.in_turns(&caller, self.route(&head, upload, &caller, login)).await
                }
                Err(refusal) => {
                    // Drain the body before refusing: a client that gets 401 sends the request again.
                    upload.discard(REFUSED_BYTES_MAX, REFUSED_MAX).await;
                    refuse(&head, refusal)
                }
            };
            if let Some(id) = head.header("X-Request-ID").filter(|id| id.is_ascii()) {
                reply.headers.push(("X-Request-ID", id.to_owned()));
            }
            reply
        })
    }
}

impl Gateway {
    /// Authenticates the client of a request by its `Authorization` header, or else by its TLS
    /// certificate. Returns the error response if the request must not be served.
    async fn admit(&self, head: &Head, connection: &AcceptedConnection) -> Result<Login, Answer> {
        let access = &self.access;
        let unauthorized = |why: &str| Answer::error(40101, why);
        let header = if access.has_users() { head.header("Authorization") } else { None };
        // Refuse requests that a page of another site has made a browser send.
        check_browser(head, &access.spec, header.is_some())?;
        if !access.is_served().await {
            return Err(Answer::error(50301, "This broker does not serve yet: ask another one"));
        }

        let checked = match (header, connection.certified()) {
            (Some(header), _) => {
                access.log_in(parse_authorization(header), connection.address).await
            }
            (None, Some(certified)) => {
                let config = access.spec.registry.context().config.load();
                certified
                    .check()
                    .map(|()| Login::by_certificate(certified, &config))
                    .or(Err(Refusal::Wrong))
            }
            (None, None) => Ok(Login::anonymous()),
        };
        let login = checked.map_err(|refusal| match refusal {
            Refusal::Wrong => {
                unauthorized("Unauthorized: the user, the password or the token is wrong")
            }
            Refusal::Unavailable => {
                Answer::error(50301, "The login cannot be checked now: try again")
            }
        })?;
        if login.principal != Principal::anonymous() {
            // A connection with a user is not evicted to make room for others.
            connection.has_user.set(true);
            return Ok(login);
        }

        // The client is anonymous, which is enough if nothing in the broker authenticates. Use the
        // current configuration: a listener with authentication may have been added since the
        // start.
        let config = access.spec.registry.context().config.load_full();
        if !access.has_users() && !is_secured(&config) {
            return Ok(login);
        }

        // Credentials or a certificate can be valid and still map to the anonymous principal.
        let has_proof = header.is_some() || connection.certified().is_some();
        let allows_anonymous = has_proof || config.schema_registry_allow_anonymous();
        match (allows_anonymous, access.has_users()) {
            // `schema.registry.allow.anonymous` opens the schemas, never the records.
            (true, _) if Rest::serves(&head.path) || catalog::serves(&head.path) => {
                Err(unauthorized("Unauthorized: records need a user of the cluster"))
            }
            (true, _) => Ok(login),
            (false, true) => Err(unauthorized("Unauthorized: log in as a user of the cluster")),
            (false, false) => Err(unauthorized("Unauthorized: show a client certificate")),
        }
    }

    /// Passes an authenticated request to the REST proxy, the metrics page, the catalog of tables
    /// or the schema registry, depending on its path.
    async fn route(&self, head: &Head, upload: Upload, caller: &Caller, login: Login) -> Reply {
        if Rest::serves(&head.path) {
            return Box::pin(self.rest.answer(head, upload, caller, Rc::new(login))).await;
        }

        // A ticket is this request's part of the user's share of memory and concurrent requests.
        let registry = &self.access.spec.registry;
        let Some(mut ticket) = Ticket::take(registry.share(caller), upload.peer()).await else {
            return refuse(head, busy());
        };
        if matches!(head.method.as_str(), "GET" | "HEAD") && head.path == "/metrics" {
            let body = Page::from(registry.families()).to_text().into_bytes();
            let headers = vec![("Content-Type", "text/plain; version=0.0.4".to_owned())];
            return Reply { headers, ..reply(head, 200, Body::whole(body)) };
        }

        let answer = if catalog::serves(&head.path) {
            // The catalog reads no body.
            upload.discard(REFUSED_BYTES_MAX, REFUSED_MAX).await;
            ticket
                .while_wanted(Box::pin(catalog::answer(registry, caller, head)))
                .await
                .ok_or_else(busy)
        } else {
            Box::pin(self.call_registry(head, upload, caller, &mut ticket)).await
        };
        let Answer { status, body } = answer.unwrap_or_else(|refusal| refusal);
        // The response keeps the ticket until it is sent. The user's share may lack the memory for
        // it.
        ticket.send(body).map_or_else(|| refuse(head, busy()), |body| reply(head, status, body))
    }

    /// Reads the body of a request to the schema registry, and returns the registry's response.
    /// `Err` is the response to a request that the registry did not get, or did not finish.
    async fn call_registry(
        &self,
        head: &Head,
        upload: Upload,
        caller: &Caller,
        ticket: &mut Ticket,
    ) -> Result<Answer, Answer> {
        let body =
            ticket.read(upload, BODY_BYTES_MAX, BODY_MAX).await.map_err(|unread| match unread {
                Unread::TooLong => Answer::error(
                    42209,
                    &format!(
                        "The schema is too large: a request has at most {BODY_BYTES_MAX} bytes"
                    ),
                ),
                Unread::TooSlow => Answer::error(408, "The request takes too long"),
                Unread::Broken => Answer::error(400, "The request cannot be read"),
                Unread::Busy => busy(),
                Unread::Encoding(why) => Answer::error(400, why),
            })?;
        // Reserve no memory for JSON values: the registry parses the body itself, after it has checked the rights.
        if !ticket.reserve(cost(body.len(), 0)).await {
            return Err(busy());
        }

        let method = if head.method == "HEAD" { "GET" } else { &head.method };
        // Only old Java clients fail on unknown fields. Newer ones send `Confluent-Accept-Unknown-Properties`.
        let is_java = head.header("User-Agent").is_some_and(|agent| agent.starts_with("Java/"));
        let takes_new_fields =
            !is_java || head.header("Confluent-Accept-Unknown-Properties") == Some("true");
        let request = Request { takes_new_fields, ..Request::new(method, &head.target(), body) };

        let answer = ticket.while_wanted(self.access.spec.registry.call(caller, request)).await;
        let gone = "The client has closed its connection. A change may have been stored";
        answer.ok_or_else(|| Answer::error(408, gone))
    }
}

/// Refuses the requests that a foreign web page makes a browser send.
///
/// `logs_in` is true if the request has an `Authorization` header that will be checked. A listener
/// without users ignores the header, so there it proves nothing: a page could make it up.
fn check_browser(head: &Head, spec: &HttpListenerSpec, logs_in: bool) -> Result<(), Answer> {
    let is_foreign = head.is_from_unlisted_page(&spec.host_names);
    // DNS rebinding fails with TLS or a login: a foreign name has neither this certificate nor the browser's password
    // for this listener.
    let is_exposed = spec.tls.is_none() && !logs_in;
    if is_foreign || (is_exposed && head.is_by_foreign_name(&spec.host_names)) {
        let name = match head.origin() {
            Some(origin) if is_foreign => origin,
            _ => head.host(),
        };
        let why = format!(
            "Browsers may not use the host name {name:?}: add it to schema.registry.host.names"
        );
        return Err(Answer::error(40301, &why));
    }
    Ok(())
}

fn busy() -> Answer {
    Answer::error(50301, "Too many large requests are under way: try again")
}

/// Builds an error response. The catalog of tables has its own format for errors.
fn refuse(head: &Head, mut refusal: Answer) -> Reply {
    if catalog::serves(&head.path) {
        let error: serde_json::Value = serde_json::from_slice(&refusal.body).unwrap_or_default();
        refusal = catalog::error(
            refusal.status,
            "RESTException",
            error["message"].as_str().unwrap_or_default(),
        );
    }
    reply(head, refusal.status, Body::whole(refusal.body))
}

/// Builds a response whose media type is the first of `TYPES` that the client accepts.
fn reply(head: &Head, status: u16, body: Body) -> Reply {
    let accepted = head.header("Accept").unwrap_or_default();
    let default_type = if catalog::serves(&head.path) { "application/json" } else { TYPES[0] };
    let media_type =
        TYPES.into_iter().find(|media_type| accepted.contains(media_type)).unwrap_or(default_type);
    let mut headers = vec![
        ("Content-Type", media_type.to_owned()),
        ("X-Content-Type-Options", "nosniff".to_owned()),
    ];
    if status == 401 {
        headers.push((
            "WWW-Authenticate",
            "Basic realm=\"schema-registry\", charset=\"UTF-8\"".to_owned(),
        ));
    }
    Reply { status, headers, body, deadline: Instant::now() + BODY_MAX, time_limit: Duration::ZERO }
}
