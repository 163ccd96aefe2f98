//! Accepts the clients of the schema registry, on a thread of its own.

use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context, Handler};
use actix_rt::Arbiter;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::logins::Users;
use super::service::Service;
use super::strangers::{Strangers, Visit};
use crate::api::schemas::Registry;
use crate::http::Stream;
use crate::net::limits::{Bounds, ConnectionLimits};
use crate::principal::Principal;
use crate::supervision::{DeathWatch, Stop};
use crate::transport::Admission;
use crate::{blocking, tls};

/// How many connections there may be. Then strangers give way, or more wait.
const CONNECTIONS_MAX: usize = 4_096;
/// How many of them one address may have; more are closed.
const PER_ADDRESS_MAX: usize = CONNECTIONS_MAX / 2;
/// How long a client may take for the handshake of TLS.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How often changed certificates are looked for.
const RENEW_EVERY: Duration = Duration::from_secs(10);
/// How long to wait after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The parts of the listener.
#[derive(Clone)]
pub struct GatewaySpec {
    /// The bound socket, listening already.
    pub socket: Arc<std::net::TcpListener>,
    /// The certificate that clients see; none for plain HTTP.
    pub tls: Option<Arc<tls::Server>>,
    /// The users with passwords and tokens; none if the broker has none.
    pub users: Option<Users>,
    /// The names by which browsers may ask, besides addresses.
    pub host_names: Vec<String>,
    /// The broker's registry.
    pub registry: Registry,
    /// Tells when the broker serves. Before that it may not know its users.
    pub admission: watch::Receiver<Admission>,
}

/// See the module.
pub struct GatewayActor {
    spec: GatewaySpec,
    thread: Option<Arbiter>,
    watch: DeathWatch,
}

impl GatewayActor {
    /// A listener on a bound socket.
    pub fn new(spec: GatewaySpec, watch: DeathWatch) -> Self {
        Self { spec, thread: None, watch }
    }
}

impl Drop for GatewayActor {
    fn drop(&mut self) {
        if let Some(thread) = &self.thread {
            thread.stop();
        }
    }
}

impl Actor for GatewayActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Ok(address) = self.spec.socket.local_addr() {
            self.watch.detail(address.to_string());
        }
        let (spec, thread) = (self.spec.clone(), Arbiter::new());
        let (ended, end) = oneshot::channel();
        thread.spawn_fn(move || {
            actix_rt::spawn(async move { drop(ended.send(accept(spec).await)) });
        });
        self.thread = Some(thread);
        ctx.spawn(wrap_future::<_, Self>(end).map(|outcome, actor, ctx| {
            if let Ok(Err(error)) = outcome {
                tracing::error!(%error, "the listener of the schema registry fails");
            }
            actor.watch.fail();
            ctx.stop();
        }));
    }
}

impl Handler<Stop> for GatewayActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}

async fn accept(spec: GatewaySpec) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(spec.socket.try_clone()?)?;
    if let Some(tls) = spec.tls.clone() {
        actix_rt::spawn(renew(tls));
    }
    let service = Rc::new(Service::new(spec));
    let (places, name) = (Arc::new(Semaphore::new(CONNECTIONS_MAX)), Arc::from("registry"));
    let limits = ConnectionLimits::new(Bounds {
        max: CONNECTIONS_MAX,
        per_ip: PER_ADDRESS_MAX,
        per_ip_overrides: HashMap::new(),
        creation_rate: usize::MAX,
        listeners: HashMap::new(),
        request_bytes: None,
    });
    let mut strangers = Strangers::default();
    loop {
        let Ok(place) = places.clone().acquire_owned().await else { return Ok(()) };
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "a client of the schema registry could not be accepted");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(counted) = limits.admit(&name, peer.ip()) else {
            tracing::debug!(%peer, "this address has too many connections to the schema registry");
            continue;
        };
        if places.available_permits() == 0 {
            strangers.dismiss_one();
        }
        let (service, visit) = (service.clone(), strangers.add(peer.ip().to_canonical()));
        actix_rt::spawn(async move {
            let _places = (place, counted);
            let ended = tokio::select! {
                ended = attend(stream, &visit, &service) => ended,
                () = visit.dismissal.notified() => Err(io::Error::other("the listener is full")),
            };
            if let Err(error) = ended {
                tracing::debug!(%peer, %error, "a connection to the schema registry has ended");
            }
        });
    }
}

async fn attend(stream: TcpStream, visit: &Rc<Visit>, service: &Service) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (stream, certified): (Box<dyn Stream>, _) = match &service.spec.tls {
        None => (Box::new(stream), None),
        Some(tls) => {
            let acceptor = tokio_rustls::TlsAcceptor::from(tls.config());
            let stream = timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await??;
            let named =
                stream.get_ref().1.peer_certificates().map(|chain| tls.principal(Some(chain)));
            let named = named.transpose().map_err(io::Error::other)?;
            (Box::new(stream), named.map(|name| Principal::of(&name)))
        }
    };
    service.serve(stream, visit.clone(), certified).await.map_err(io::Error::other)
}

/// Reads certificates again that have changed.
async fn renew(tls: Arc<tls::Server>) {
    loop {
        sleep(RENEW_EVERY).await;
        let tls = tls.clone();
        match blocking::spawn_blocking(move || tls.reload()).await {
            Ok(Ok(true)) => tracing::info!("the schema registry uses new certificates"),
            Ok(Err(why)) => tracing::warn!(why, "the schema registry keeps its certificates"),
            Ok(Ok(false)) | Err(_) => {}
        }
    }
}
