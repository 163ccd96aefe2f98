//! Records and administration over HTTP, with Confluent's REST interface. `docs/develop/http.md` lists the routes.
//!
//! Each call becomes requests of Kafka's protocol in the name of its user. So the handlers, the authorizer, the quotas
//! and the audit log see them like those of any other client.
//!
//! Read this file, `call` and `failure`, then the routes in `v3` and `v2`. `clients` keeps the users' connections.
//! Records go through `payload`, `targets` and `producer` to a topic, and through `instance_actor` and `handout` to a
//! consumer.
//!
//! # Invariants
//!
//! - A record is reported as written only when all replicas in sync have it. A retry never writes it twice.
//! - A consumer instance advances only past records whose answer was sent. Only its user can reach it.
//! - A stream and an instance end with the login of their user.
//! - Bodies, answers, connections to brokers and instances are bounded. Work with schemas runs on other threads.

mod body_limits;
mod call;
mod clients;
mod failure;
mod handout;
mod instance_actor;
mod payload;
mod producer;
mod targets;
mod time;
mod v2;
mod v3;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use crate::access::Access;
use crate::access::logins::Login;
use crate::access::ticket::{Ticket, cost};
use crate::local_registry::{self, Schemas};
use body_limits::{BODY_BYTES_MAX, BODY_MAX};
use call::{Answer, Call};
use clients::Clients;
use failure::Failure;
use v2::consumers::Instances;
use vltava_config::Config;
use vltava_network::http::{Head, Reply, Upload};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::Millis;
use vltava_registry_actor::Registry;
use vltava_requests::api::schemas::Caller;
use vltava_schemas::values_in;

/// How long a call may take after its body has come.
const CALL_MAX: Duration = Duration::from_secs(90);
/// The most values in a call without records.
const VALUES_MAX: usize = 100_000;
/// The longest possible host name with a port.
const HOST_BYTES_MAX: usize = 260;

/// The REST interface of one broker. It lives on the thread of the listener.
pub(crate) struct Rest(Rc<Shared>);

/// The state that REST calls share with produce streams, which outlive their call.
struct Shared {
    access: Rc<Access>,
    registry: Registry,
    config: Arc<Config>,
    clock: Clock,
    clients: Rc<Clients>,
    instances: Instances,
}

impl Shared {
    /// The time of a record that comes without one. Retention counts from it.
    fn timestamp(&self) -> Millis {
        self.registry.context().partitions.deletions().stamp(&self.clock)
    }

    fn schemas(&self, caller: &Caller) -> Schemas {
        local_registry::schemas(&self.registry, caller)
    }
}

impl Rest {
    pub(crate) fn new(access: Rc<Access>) -> Self {
        let registry = access.spec.registry.clone();
        let config = registry.context().config.load_full();
        Self(Rc::new(Shared {
            clients: Clients::start(registry.clone()),
            instances: Instances::new(&config, registry.budget().memory()),
            clock: registry.context().clock.clone(),
            access,
            registry,
            config,
        }))
    }

    /// Whether a path is one of this interface, and not of the registry.
    pub(crate) fn serves(path: &str) -> bool {
        matches!(path.split('/').nth(1), Some("v3" | "kafka" | "topics" | "consumers" | "brokers"))
    }

    /// Answers a request of `caller`, who has been authenticated by `login`.
    pub(crate) async fn answer(
        &self,
        head: &Head,
        upload: Upload,
        caller: &Caller,
        login: Rc<Login>,
    ) -> Reply {
        let protocol = if self.0.access.spec.tls.is_some() { "https" } else { "http" };
        // URLs in responses use the scheme and host that the caller used, perhaps through a proxy that adds TLS.
        let protocol =
            head.header("X-Forwarded-Proto").filter(|name| *name == "https").unwrap_or(protocol);
        let host =
            head.header("Host").filter(|host| host.len() <= HOST_BYTES_MAX).unwrap_or("localhost");
        let base_url = format!("{protocol}://{host}");

        // A ticket is this call's part of the user's share of memory and concurrent calls.
        let media_type = call::media_type(head);
        let ticket = Ticket::take(self.0.registry.share(caller), upload.peer()).await;
        let Some(ticket) = ticket else {
            return Answer::from(Failure::busy()).into_reply(media_type, None);
        };
        let shared = &self.0;
        let body = Vec::new();
        let mut call = Call { shared, head, ticket, caller, login, base_url: &base_url, body };
        let outcome = if self.0.config.rest_enable() {
            Box::pin(route(&mut call, upload)).await
        } else {
            Err(Failure::new(404, "Records over HTTP are off here: rest.enable=false."))
        };
        outcome.unwrap_or_else(Answer::from).into_reply(media_type, Some(call.ticket))
    }
}

/// Reads the body of a call and passes it to API v3 or v2. A produce stream reads its own body.
/// Gives up if the client leaves, or after `CALL_MAX`.
async fn route(call: &mut Call<'_>, upload: Upload) -> Result<Answer, Failure> {
    let segments = call.segments();
    let path: Vec<&str> = segments.iter().map(String::as_str).collect();
    let v3_path = match &path[..] {
        ["v3", rest @ ..] | ["kafka", "v3", rest @ ..] => Some(rest),
        _ => None,
    };
    // Refuse requests that a page of another site has made a browser send.
    call.check_browser()?;
    if let ("POST", Some(["clusters", cluster, "topics", topic, "records"])) =
        (call.method(), v3_path)
    {
        v3::check_cluster(call, cluster)?;
        return v3::produce::stream(call, topic, upload).await;
    }

    call.body = call.ticket.read(upload, BODY_BYTES_MAX, BODY_MAX).await?;
    // Parsed JSON takes far more memory than its text, so the values are counted. Calls that
    // produce records may have more of them.
    let values = values_in(&call.body);
    let has_records = matches!(path[..], ["topics", ..] | [.., "records:batch"]);
    if values > VALUES_MAX && !has_records {
        return Err(Failure::new(413, format!("This call may have at most {VALUES_MAX} values.")));
    }
    if !call.ticket.reserve(cost(call.body.len(), values)).await {
        return Err(Failure::busy());
    }

    let call = &*call;
    let answering = async {
        match v3_path {
            Some(path) => Box::pin(v3::route(call, path)).await,
            None => Box::pin(v2::route(call, &path)).await,
        }
    };
    match call.ticket.while_wanted(timeout(CALL_MAX, answering)).await {
        Some(Ok(outcome)) => outcome,
        Some(Err(_)) => {
            Err(Failure::transient("The call has taken too long. Its changes may have been made."))
        }
        None => Err(Failure::new(
            408,
            "The client has closed its connection. Changes may have been made.",
        )),
    }
}
