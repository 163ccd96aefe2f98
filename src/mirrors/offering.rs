//! Links that the source opens, so that it needs no inbound port.
//!
//! A *link* lets one cluster, the *destination*, mirror the topics of another, the *source*.
//! Normally the destination connects to the source.
//!
//! Each broker of the source keeps a few connections to each broker of the destination. It logs in there, and offers
//! them for the link. When one is taken, the two change roles within the same TLS session: the destination logs in,
//! and is served like a client of one listener. No bytes are passed on to any socket, so nothing else can be reached.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::Mirrors;
use crate::link_sync::LinkSync;
use crate::source::{self, refused};
use vltava_client::mirrors::questions;
use vltava_client::{ClientError, Cluster, Settings};
use vltava_metadata::mirrors;
use vltava_network::transport::{OFFER_LIFETIME, Stream};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::mirrors::link::{Link, OFFER_LISTENER, OFFER_USER, OPENED_BY, PROTOCOL};
use vltava_protocol::mirrors::link_sync::{Outcome, Part};
use vltava_protocol::mirrors::questions::OfferQuestion;
use vltava_protocol::types::host_port;
use vltava_requests::api::context::{Call, Context};
use vltava_requests::net::listener_actor::{ListenerSpec, serve_opened};
use vltava_runtime::blocking::spawn_blocking;
use vltava_runtime::relay::relayed;

/// The number of idle connections that are kept to each broker of the destination.
const IDLE_CONNECTIONS: usize = 2;
/// The most connections to each broker of the destination, idle or in use.
const CONNECTIONS_MAX: usize = 32;
const BROKERS_MAX: usize = 256;
const ADDRESS_BYTES_MAX: usize = 300;
/// The time limit of a new connection, and the pause after a refused login.
const OPENING_MAX: Duration = Duration::from_secs(10);
/// The interval between two requests for the destination's brokers, and the pause after a failure.
const PAUSE: Duration = Duration::from_secs(1);
/// The time after which a connection without requests is closed. A network failure leaves such
/// connections behind.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// At the destination: takes over the connection of `call` for the link `name`, if the caller is
/// the principal that the link expects. `address` is the source broker's advertised address.
pub(super) fn accept(call: &Call, name: &str, address: String) -> Result<(), ApiError> {
    let context = &call.context;
    let principal = call.session.principal().as_str();
    let link = mirrors::link(&context.image(), name);
    let Some(link) = link.filter(|link| link.get(OPENED_BY).map(str::trim) == Some(principal))
    else {
        let why =
            format!("The destination has no cluster mirror '{name}' with {OPENED_BY}={principal}.");
        return Err(ApiError::new(ErrorCode::ClusterAuthorizationFailed, why));
    };

    let has_tls = context
        .config
        .load()
        .security_protocol(&call.session.listener)
        .is_some_and(|protocol| protocol.has_tls());
    if link.protocol().ends_with("SSL") && !has_tls {
        return Err(refused(
            "The destination's link needs TLS, and this listener has none.".to_owned(),
        ));
    }
    // Refuse an overlong address. Also refuse a request that is made on a user's behalf, since it
    // has no connection of that user to take over.
    if address.len() > ADDRESS_BYTES_MAX || call.session.is_on_behalf {
        return Err(ErrorCode::InvalidRequest.into());
    }

    // Mark the session, so that its connection is handed to the link's pool of idle ones.
    call.session
        .offer
        .get_or_init(|| Box::new((Mirrors::from_context(context).offers(name), address)));
    Ok(())
}

/// The source's end of a link, on one broker.
struct Opener {
    context: Arc<Context>,
    link: Link,
    settings: Settings,
    /// The result of the last offer to each broker of the destination.
    results: Mutex<BTreeMap<String, Result<(), String>>>,
}

/// At the source: offers connections to each broker of the destination, for as long as the link
/// stays as it is, and shows the results in the link's status.
pub(super) async fn run(context: Arc<Context>, link: Link) {
    let status = LinkSync::new(&context, &link);
    let settings = loop {
        match source::settings(&context, &link).await {
            Ok(settings) => break settings,
            Err(why) => {
                status.note(Part::Offers, Outcome { problem: Some(why), ..Outcome::default() })
            }
        }
        sleep(OPENING_MAX).await;
    };

    let mut destination = source::cluster(&link, settings.clone());
    let opener = Rc::new(Opener {
        context: context.clone(),
        link: link.clone(),
        settings,
        results: Mutex::default(),
    });
    let mut tasks = JoinSet::new();
    let mut running = BTreeMap::<String, Vec<AbortHandle>>::new();

    loop {
        let brokers = broker_addresses(&mut destination).await;
        if let Ok(brokers) = &brokers {
            opener.update_tasks(brokers, &mut running, &mut tasks);
            // Give the tasks time to connect before their results are shown.
            sleep(PAUSE).await;
        }

        // The status shows the brokers as `seen`, and those that have taken an offer as `copied`.
        let results = opener.results.lock().clone();
        let problem = match &brokers {
            Err(error) => Some(format!("The destination does not answer: {error}")),
            Ok(_) => results.values().find_map(|result| result.clone().err()),
        };
        let seen = running.len() as u64;
        let copied = results.values().filter(|result| result.is_ok()).count() as u64;
        status.note(Part::Offers, Outcome { seen, copied, problem, ..Outcome::default() });

        // Release the tasks that were aborted.
        while tasks.try_join_next().is_some() {}
        // Certificates may have been renewed. The next connection reports any error.
        let security = opener.settings.route.security.clone();
        let _ = spawn_blocking(move || security.reload()).await;

        let pause = match &brokers {
            Ok(_) => PAUSE,
            Err(error) => pause_after(error),
        };
        sleep(pause).await;
    }
}

async fn broker_addresses(destination: &mut Cluster) -> Result<Vec<String>, ClientError> {
    let metadata = destination
        .metadata(Some(&[]), false)
        .await
        .map_err(|error| destination.with_cause(error))?;
    Ok(metadata
        .brokers
        .iter()
        .take(BROKERS_MAX)
        .map(|broker| host_port(&broker.host, broker.port))
        .collect())
}

/// The pause after a failed connection. It is longer after a refused login, because repeated logins
/// with a wrong password could lock the user out.
const fn pause_after(error: &ClientError) -> Duration {
    if matches!(error, ClientError::Login(_)) { OPENING_MAX } else { PAUSE }
}

impl Opener {
    /// Starts the tasks that keep idle connections to new `brokers`, and aborts those of brokers
    /// that are gone. `running` has the tasks by their broker's address.
    fn update_tasks(
        self: &Rc<Self>,
        brokers: &[String],
        running: &mut BTreeMap<String, Vec<AbortHandle>>,
        tasks: &mut JoinSet<()>,
    ) {
        for (gone, handles) in running.iter().filter(|(address, _)| !brokers.contains(address)) {
            handles.iter().for_each(AbortHandle::abort);
            self.results.lock().remove(gone);
        }
        running.retain(|address, _| brokers.contains(address));

        for address in brokers {
            if running.contains_key(address) {
                continue;
            }
            // Each task keeps one idle connection. `permits` also counts those that are in use.
            let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
            let mut handles = Vec::new();
            for _ in 0..IDLE_CONNECTIONS {
                let offering = self.clone().keep_offering(address.clone(), permits.clone());
                handles.push(tasks.spawn_local(offering));
            }
            running.insert(address.clone(), handles);
        }
    }

    /// Finds the listener that serves the destination as a client, and its advertised address. The
    /// listener must require a login, and may use TLS only if the link does.
    fn listener(&self) -> Result<(ListenerSpec, String), String> {
        let name = self.link.get(OFFER_LISTENER).unwrap_or_default().trim().to_ascii_uppercase();
        let context = &self.context;
        let image = self.context.image();
        let endpoint =
            image.cluster.broker(context.node_id).and_then(|broker| broker.endpoint(&name));
        // The context holds each running listener as a `Weak<dyn Any>`, hence the downcast.
        let spec = context
            .serving
            .lock()
            .get(&name)
            .and_then(|listener| listener.upgrade()?.downcast::<ListenerSpec>().ok());
        let Some((endpoint, spec)) = endpoint.zip(spec) else {
            return Err(format!(
                "Broker {} serves no clients on a listener {name}.",
                context.node_id
            ));
        };

        let security = spec.security.load();
        if security.logins.is_none() {
            return Err(format!(
                "The listener {name} has no SASL, and the destination must log in."
            ));
        }
        if security.tls.is_some() && !self.link.protocol().ends_with("SSL") {
            return Err(format!(
                "The listener {name} has TLS, and the link has not. Set {PROTOCOL} of the \
                 link to SSL or SASL_SSL."
            ));
        }
        Ok((ListenerSpec::clone(&spec), host_port(&endpoint.host, endpoint.port)))
    }

    /// Connects to the destination's broker at `to`, and offers the connection for the link.
    async fn offer(&self, to: &str) -> Result<(Stream, ListenerSpec), ClientError> {
        let (spec, address) = self.listener().map_err(ClientError::Unsupported)?;
        let offer = OfferQuestion { link: self.link.name.clone(), address };
        let opened =
            timeout(OPENING_MAX, Box::pin(questions::offer(&self.settings, to, &offer))).await;
        let stream =
            opened.map_err(|_| ClientError::Timeout("It does not answer.".to_owned()))??;
        Ok((stream, spec))
    }

    /// Keeps one idle connection to the destination's broker at `address`. When the destination
    /// takes it, it is served in the background, and the next one is opened. `permits` limits the
    /// connections.
    async fn keep_offering(self: Rc<Self>, address: String, permits: Arc<Semaphore>) {
        let mut served = JoinSet::new();
        while let Ok(permit) = permits.clone().acquire_owned().await {
            // Release the tasks of connections that have ended.
            while served.try_join_next().is_some() {}
            let offered = self.offer(&address).await;
            let result = offered.as_ref().map(drop).map_err(|error| format!("{address}: {error}"));
            self.results.lock().insert(address.clone(), result);

            let (mut stream, spec) = match offered {
                Ok(offered) => offered,
                Err(error) => {
                    sleep(pause_after(&error)).await;
                    continue;
                }
            };

            // The destination takes the connection by sending one byte. An offer that is not taken in
            // time is dropped, and replaced by a new one.
            if let Ok(Ok(_)) = timeout(OFFER_LIFETIME + PAUSE, stream.read_u8()).await {
                let opener = self.clone();
                served.spawn_local(relayed(async move {
                    let _permit = permit;
                    let name = &opener.link.name;
                    let wanted = opener.link.get(OFFER_USER).unwrap_or_default().trim();
                    if let Err(user) = serve_opened(spec, stream, wanted, SILENCE_MAX).await {
                        tracing::warn!(link = %name, user, "the destination has logged in as another user than {OFFER_USER}");
                    }
                }));
            }
            // A destination that ends each connection at once must not keep this broker busy with logins.
            sleep(PAUSE / 20).await;
        }
    }
}
