//! Answers the requests of one connection: finds out who sends them, reads their bodies, and asks the registry.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::actor::GatewaySpec;
use super::logins::{Logins, is_secured};
use super::strangers::Visit;
use crate::api::schemas::Caller;
use crate::http::{self, Body, Head, Limits, Reply, Stream, Unread, Upload};
use crate::metrics::Page;
use crate::principal::Principal;
use crate::registry::{Answer, Request};
use crate::rest::Rest;
use crate::transport::Admission;

const LIMITS: Limits = Limits {
    // Tokens with many claims are long.
    head_bytes_max: 32 * 1024,
    idle_max: Some(Duration::from_secs(60)),
    head_max: Duration::from_secs(30),
    piece_max: Duration::from_secs(10),
};
/// The longest body: the largest schema with its escapes, metadata and rules.
const BODY_BYTES_MAX: usize = 3 << 20;
/// How long the body of a request may take, and how long that of a response.
const BODY_MAX: Duration = Duration::from_secs(60);
/// Longer bodies and answers need room.
const SMALL_BYTES_MAX: usize = 16 * 1024;
/// The room for all large bodies, and the same for all large answers that clients have not read yet.
const ROOM_BYTES: usize = 64 << 20;
/// How long a request waits for room, or for the broker to start.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// The types of answers, the usual one first.
const TYPES: [&str; 3] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
];

/// See the module.
pub(super) struct Service {
    pub(super) spec: GatewaySpec,
    logins: Option<Logins>,
    rest: Rest,
    bodies: Arc<Semaphore>,
    answers: Arc<Semaphore>,
}

/// The facts of a connection.
struct Peer {
    visit: Rc<Visit>,
    /// The principal of requests without a login: that of its certificate, or nobody where that is enough.
    principal: Option<Principal>,
}

impl Service {
    pub(super) fn new(spec: GatewaySpec) -> Self {
        let room = || Arc::new(Semaphore::new(ROOM_BYTES));
        let context = spec.registry.context();
        let rest =
            Rest::new(spec.registry.clone(), context.config.load_full(), context.clock.clone());
        Self {
            logins: spec.users.clone().map(Logins::new),
            rest,
            spec,
            bodies: room(),
            answers: room(),
        }
    }

    /// Serves a client until it goes, is too slow, or sends something else than HTTP.
    pub(super) async fn serve(
        &self,
        stream: Box<dyn Stream>,
        visit: Rc<Visit>,
        certified: Option<Principal>,
    ) -> Result<(), String> {
        // Listeners may be added while the broker runs.
        let config = self.spec.registry.context().config.load_full();
        let is_open = config.schema_registry_allow_anonymous()
            || self.logins.is_none() && !is_secured(&config);
        let peer =
            &Peer { visit, principal: certified.or_else(|| is_open.then(Principal::anonymous)) };
        http::serve(stream, LIMITS, &|head, upload| Box::pin(self.answer(head, upload, peer))).await
    }

    async fn answer(&self, head: Head, upload: Upload, peer: &Peer) -> Reply {
        let mut reply = match self.admit(&head, peer).await {
            Ok(caller) => self.route(&head, upload, &caller).await,
            Err(refusal) => {
                // A client that gets 401 sends the request again. It would miss that answer if its body were cut off.
                let _ = upload.read(SMALL_BYTES_MAX, WAIT_MAX).await;
                reply(&head, refusal, None)
            }
        };
        if let Some(id) = head.header("X-Request-ID").filter(|id| id.is_ascii()) {
            reply.headers.push(("X-Request-ID", id.to_owned()));
        }
        reply
    }

    /// The sender of a request, if it may be served.
    async fn admit(&self, head: &Head, peer: &Peer) -> Result<Caller, Answer> {
        self.check_browser(head)?;
        if *self.spec.admission.borrow() != Admission::Serve {
            let mut admission = self.spec.admission.clone();
            let serves =
                timeout(WAIT_MAX, admission.wait_for(|now| *now == Admission::Serve)).await;
            if !matches!(serves, Ok(Ok(_))) {
                return Err(Answer::error(
                    50301,
                    "This broker does not serve yet: ask another one",
                ));
            }
        }
        let principal = match (&self.logins, head.header("Authorization")) {
            (Some(logins), Some(header)) => {
                let known =
                    logins.log_in(self.spec.registry.context(), header, peer.visit.address).await;
                known.ok_or("Unauthorized: the user, the password or the token is wrong")
            }
            (Some(_), None) => {
                peer.principal.clone().ok_or("Unauthorized: log in as a user of the cluster")
            }
            (None, _) => peer.principal.clone().ok_or("Unauthorized: show a client certificate"),
        };
        let principal = principal.map_err(|why| Answer::error(40101, why))?;
        let is_anonymous = principal.as_str() == Principal::anonymous().as_str();
        if !is_anonymous {
            peer.visit.has_user.set(true);
        }
        // `schema.registry.allow.anonymous` opens the schemas, never the records.
        if Rest::serves(&head.path) && is_anonymous {
            let config = self.spec.registry.context().config.load_full();
            if self.logins.is_some() || is_secured(&config) {
                return Err(Answer::error(
                    40101,
                    "Unauthorized: records need a user of the cluster",
                ));
            }
        }
        Ok(Caller { principal, address: peer.visit.address })
    }

    /// Refuses the requests that a foreign page makes a browser send. By a name of its own that leads here (DNS
    /// rebinding), it could read the answers too. Other clients may use any name.
    fn check_browser(&self, head: &Head) -> Result<(), Answer> {
        let names = &self.spec.host_names;
        let is_listed = |origin: &str| names.iter().any(|name| name.eq_ignore_ascii_case(origin));
        let is_foreign = head.header("Origin").is_some() && !head.origin().is_some_and(is_listed);
        // A foreign name has neither this certificate nor the browser's password for this listener.
        let is_exposed = self.spec.tls.is_none() && !logs_in(head, self.logins.is_some());
        if is_foreign || is_browser(head) && is_exposed && !head.has_own_host(names) {
            let name = head.origin().filter(|_| is_foreign).unwrap_or(head.host());
            let why = format!(
                "Browsers may not ask by the name {name:?}: add it to schema.registry.host.names"
            );
            return Err(Answer::error(40301, &why));
        }
        Ok(())
    }

    async fn route(&self, head: &Head, upload: Upload, caller: &Caller) -> Reply {
        if Rest::serves(&head.path) {
            let protocol = if self.spec.tls.is_some() { "https" } else { "http" };
            return self.rest.answer(head, upload, caller, protocol).await;
        }
        if matches!(head.method.as_str(), "GET" | "HEAD") && head.path == "/metrics" {
            let body = Page::from(self.spec.registry.families()).to_text().into_bytes();
            let headers = vec![("Content-Type", "text/plain; version=0.0.4".to_owned())];
            return Reply { headers, ..reply(head, Answer { status: 200, body }, None) };
        }
        let answer = self.call(head, upload, caller).await.unwrap_or_else(|refusal| refusal);
        // An answer must not wait for room: it takes its memory already.
        match room(&self.answers, answer.body.len(), Duration::ZERO).await {
            Ok(room) => reply(head, answer, room),
            Err(busy) => reply(head, busy, None),
        }
    }

    async fn call(&self, head: &Head, upload: Upload, caller: &Caller) -> Result<Answer, Answer> {
        let announced = match head.header("Transfer-Encoding") {
            Some(_) => BODY_BYTES_MAX,
            None => head.header("Content-Length").and_then(|bytes| bytes.parse().ok()).unwrap_or(0),
        };
        let _room = room(&self.bodies, announced.min(BODY_BYTES_MAX), WAIT_MAX).await?;
        let body = upload.read(BODY_BYTES_MAX, BODY_MAX).await.map_err(|unread| match unread {
            Unread::TooLong => Answer::error(
                42209,
                &format!("The schema is too large: a request has at most {BODY_BYTES_MAX} bytes"),
            ),
            Unread::TooSlow => Answer::error(408, "The request takes too long"),
            Unread::Broken => Answer::error(400, "The request cannot be read"),
        })?;
        let method = if head.method == "HEAD" { "GET" } else { &head.method };
        // Only old Java clients fail on fields that they do not know. The newer ones send this header.
        let is_java = head.header("User-Agent").is_some_and(|agent| agent.starts_with("Java/"));
        let takes_new_fields =
            !is_java || head.header("Confluent-Accept-Unknown-Properties") == Some("true");
        let request = Request { takes_new_fields, ..Request::new(method, &head.target(), body) };
        Ok(self.spec.registry.call(caller, request).await)
    }
}

/// Whether a browser has sent it. A page can set `User-Agent`, but it can neither leave out `Accept-Language` nor add a
/// header that begins with `Sec-`. Node's `fetch` sends a language too, and a mode without a site, as no browser does.
fn is_browser(head: &Head) -> bool {
    let has = |name: &'static str| head.header(name).is_some();
    // PowerShell names itself as browsers do.
    let is_of_browser =
        |agent: &str| agent.starts_with("Mozilla/") && !agent.contains("PowerShell/");
    head.header("User-Agent").is_some_and(is_of_browser)
        || has("Sec-Fetch-Site")
        || has("Accept-Language") && !has("Sec-Fetch-Mode")
}

/// Whether the request is served only if its login is right. Without users nobody checks the header, and a page may
/// make one up.
fn logs_in(head: &Head, has_users: bool) -> bool {
    has_users && head.header("Authorization").is_some()
}

/// Room for so many bytes; a small number needs none. The largest one has the room alone.
async fn room(
    all: &Arc<Semaphore>,
    bytes: usize,
    wait: Duration,
) -> Result<Option<OwnedSemaphorePermit>, Answer> {
    if bytes <= SMALL_BYTES_MAX {
        return Ok(None);
    }
    match timeout(wait, all.clone().acquire_many_owned(bytes.min(ROOM_BYTES) as u32)).await {
        Ok(Ok(room)) => Ok(Some(room)),
        _ => Err(Answer::error(50301, "Too many large requests are under way: try again")),
    }
}

fn reply(head: &Head, answer: Answer, room: Option<OwnedSemaphorePermit>) -> Reply {
    let accepted = head.header("Accept").unwrap_or_default();
    let kind = TYPES.into_iter().find(|kind| accepted.contains(kind)).unwrap_or(TYPES[0]);
    let mut headers =
        vec![("Content-Type", kind.to_owned()), ("X-Content-Type-Options", "nosniff".to_owned())];
    if answer.status == 401 {
        headers.push((
            "WWW-Authenticate",
            "Basic realm=\"schema-registry\", charset=\"UTF-8\"".to_owned(),
        ));
    }
    Reply {
        status: answer.status,
        headers,
        body: Body::whole(answer.body).holding(room),
        deadline: Instant::now() + BODY_MAX,
        patience: Duration::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_that_nobody_checks_is_no_login() {
        let bare = || Head::new("GET", "/subjects");
        let head = bare().with(&[("Authorization", "x")]);
        assert!(logs_in(&head, true) && !logs_in(&head, false) && !logs_in(&bare(), true));
    }

    #[test]
    fn a_page_cannot_hide_its_browser() {
        let with = |headers: &[(&str, &str)]| is_browser(&Head::new("GET", "/").with(headers));
        let (agent, language) = (("User-Agent", "node"), ("Accept-Language", "*"));
        let (mode, site) = (("Sec-Fetch-Mode", "cors"), ("Sec-Fetch-Site", "same-origin"));
        assert!(with(&[agent, language]) && with(&[agent, language, mode, site]));
        assert!(!with(&[agent]) && !with(&[agent, language, mode]));
    }

    #[test]
    fn powershell_is_no_browser() {
        let with = |headers: &[(&str, &str)]| is_browser(&Head::new("GET", "/").with(headers));
        let agent = ("User-Agent", "Mozilla/5.0 (Windows NT 10.0; en-US) WindowsPowerShell/5.1");
        assert!(!with(&[agent]) && with(&[("User-Agent", "Mozilla/5.0")]));
        assert!(with(&[agent, ("Accept-Language", "en")]), "a page may choose this name");
    }
}
