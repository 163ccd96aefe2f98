//! Accepts the browsers of the console, on a thread of its own.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context, Handler};
use actix_rt::Arbiter;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::connection::serve;
use super::gate::Gate;
pub use super::service::Node;
use super::service::Service;
use crate::net::limits::{Bounds, ConnectionLimits};
use crate::supervision::{DeathWatch, Stop};
use crate::{blocking, tls};

/// How many browsers' connections there may be; more wait.
const CONNECTIONS_MAX: usize = if cfg!(test) { 8 } else { 256 };
/// How many of them one address may have; more are closed. It may be a proxy with many browsers behind it.
const PER_ADDRESS_MAX: usize = CONNECTIONS_MAX / 2;
/// How long a browser may take for the handshake of TLS.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How often changed certificates and old sessions are looked for.
const RENEW_EVERY: Duration = Duration::from_secs(10);
/// How long to wait after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The parts of the console.
#[derive(Clone)]
pub struct ConsoleSpec {
    /// The bound socket, listening already.
    pub socket: Arc<std::net::TcpListener>,
    /// The certificate that browsers see; none for plain HTTP.
    pub tls: Option<Arc<tls::Server>>,
    /// The way to the cluster.
    pub gate: Arc<Gate>,
    /// The names by which browsers may ask for this console, besides addresses.
    pub host_names: Vec<String>,
    /// This node.
    pub node: Node,
}

/// See the module.
pub struct ConsoleActor {
    spec: ConsoleSpec,
    thread: Option<Arbiter>,
    watch: DeathWatch,
}

impl ConsoleActor {
    /// A console on a bound socket.
    pub fn new(spec: ConsoleSpec, watch: DeathWatch) -> Self {
        Self { spec, thread: None, watch }
    }
}

impl Drop for ConsoleActor {
    fn drop(&mut self) {
        if let Some(thread) = &self.thread {
            thread.stop();
        }
    }
}

impl Actor for ConsoleActor {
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
                tracing::error!(%error, "the console fails");
            }
            actor.watch.fail();
            ctx.stop();
        }));
    }
}

impl Handler<Stop> for ConsoleActor {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}

async fn accept(spec: ConsoleSpec) -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(spec.socket.try_clone()?)?;
    let origin = (listener.local_addr()?.port(), spec.tls.is_some());
    let service =
        Service::new(spec.gate.clone(), spec.node.clone(), spec.host_names.clone(), origin);
    let service = Arc::new(service);
    actix_rt::spawn(renew(spec.clone(), service.clone()));
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let (limits, name) = (limits(), Arc::from("console"));
    loop {
        let Ok(place) = places.clone().acquire_owned().await else { return Ok(()) };
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            // One browser's trouble, or the node has no file to spare: neither is for good.
            Err(error) => {
                tracing::warn!(%error, "a browser could not be accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(counted) = limits.admit(&name, peer.ip()) else {
            tracing::debug!(%peer, "this address has too many connections to the console");
            continue;
        };
        let (service, tls) = (service.clone(), spec.tls.clone());
        actix_rt::spawn(async move {
            let _places = (place, counted);
            if let Err(error) = attend(stream, peer, tls, &service).await {
                tracing::debug!(%peer, %error, "a browser's connection has ended");
            }
        });
    }
}

/// Counts the connections of each address, so that none of them takes all places.
fn limits() -> Arc<ConnectionLimits> {
    ConnectionLimits::new(Bounds {
        max: CONNECTIONS_MAX,
        per_ip: PER_ADDRESS_MAX,
        per_ip_overrides: HashMap::new(),
        creation_rate: usize::MAX,
        listeners: HashMap::new(),
        request_bytes: None,
    })
}

async fn attend(
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<Arc<tls::Server>>,
    service: &Service,
) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let Some(tls) = tls else { return serve(Box::new(stream), peer.ip(), service).await };
    let acceptor = tokio_rustls::TlsAcceptor::from(tls.config());
    let stream = timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await??;
    serve(Box::new(stream), peer.ip(), service).await
}

/// Reads certificates again that have changed, and forgets sessions that are over.
async fn renew(spec: ConsoleSpec, service: Arc<Service>) {
    loop {
        tokio::time::sleep(RENEW_EVERY).await;
        service.forget_old_sessions();
        let (tls, gate) = (spec.tls.clone(), spec.gate.clone());
        let reload = move || {
            tls.map_or(Ok(false), |tls| tls.reload()).and_then(|own| Ok(gate.reload()? || own))
        };
        match blocking::spawn_blocking(reload).await {
            Ok(Ok(true)) => tracing::info!("the console uses new certificates"),
            Ok(Err(why)) => tracing::warn!(why, "the console keeps its certificates"),
            Ok(Ok(false)) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;

    use super::*;
    use crate::clock::Clock;
    use crate::config::Config;
    use crate::console::gate::listener;
    use crate::supervision::StatusTree;

    /// A console without a cluster behind it.
    fn spec() -> ConsoleSpec {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        socket.set_nonblocking(true).expect("set");
        let config = Config::combined([]);
        let listener = listener(&config).expect("there is one");
        let gate = Gate::new(&config, listener, "127.0.0.1:1".to_owned()).expect("it is usable");
        let clock = Clock::manual(0);
        ConsoleSpec {
            socket: Arc::new(socket),
            tls: None,
            gate: Arc::new(gate),
            host_names: Vec::new(),
            node: Node {
                id: 1,
                status: StatusTree::new("node", clock.clone()),
                clock,
                registry: None,
            },
        }
    }

    /// Connects from one of this machine's own addresses.
    async fn connect(from: [u8; 4], to: SocketAddr) -> TcpStream {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind((from, 0).into()).expect("a port");
        socket.connect(to).await.expect("the console listens")
    }

    #[test]
    fn an_address_leaves_places_to_others() {
        actix_rt::System::new().block_on(async {
            let spec = spec();
            let console = spec.socket.local_addr().expect("it is bound");
            actix_rt::spawn(accept(spec));
            let mut idle = Vec::new();
            for _ in 0..CONNECTIONS_MAX {
                idle.push(connect([127, 0, 0, 1], console).await);
            }
            let mut other = connect([127, 0, 0, 2], console).await;
            other.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await.expect("sent");
            let answer = timeout(Duration::from_secs(20), other.read_u8()).await;
            assert!(matches!(answer, Ok(Ok(b'H'))), "{answer:?}");
        });
    }
}
