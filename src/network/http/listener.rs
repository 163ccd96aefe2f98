//! The common HTTP listener: accepts connections within limits, performs the TLS handshake, and reloads certificates.
//! The console, the schema registry and the metrics endpoint each supply their limits and a handler.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::accepted::{AcceptedConnection, Certified, UnauthenticatedConnections};
use super::pool::Pool;
use super::server::serve_within;
use super::{Head, Limits, Reply, Stream, Upload};
use crate::occupants::{Occupant, after_failed_accept};
use crate::{proxy_header, tls};
use vltava_runtime::blocking;
use vltava_runtime::system::DescriptorUser;

/// How long a client may take for the handshake of TLS.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How often changed certificates are looked for.
const RELOAD_EVERY: Duration = Duration::from_secs(10);
/// How many connections of one address may hold the enlarged buffer of a long request head. The listener allows twice
/// as many in total.
const LONG_HEADS_MAX: usize = 256;

/// Handles the requests of a listener, and enforces its own timeouts.
pub trait Service {
    /// Whether a connection may begin with a header of the PROXY protocol. Its address is never used.
    fn skips_proxy_header(&self) -> bool {
        false
    }

    /// The response to one request on the connection `connection`.
    fn answer<'a>(
        &'a self,
        head: Head,
        upload: Upload,
        connection: &'a AcceptedConnection,
    ) -> Pin<Box<dyn Future<Output = Reply> + 'a>>;
}

/// An HTTP listener: accepts connections within limits, and handles TLS.
#[derive(Clone)]
pub struct Listener {
    /// The listener's name in log lines.
    pub name: &'static str,
    /// The bound socket, listening already.
    pub socket: Arc<std::net::TcpListener>,
    /// The certificate that clients see; none for plain HTTP.
    pub tls: Option<Arc<tls::Server>>,
    /// The connection limit. When it is reached, unauthenticated connections are closed, or new ones wait.
    pub connections_max: usize,
    /// The connection limit for one address; further connections are closed.
    pub per_address_max: usize,
    /// Whose share of the file descriptors the connections take.
    pub descriptor_user: DescriptorUser,
    /// The limits of each connection.
    pub limits: Limits,
}

/// The state that all connections of a listener share.
struct Shared {
    listener: Listener,
    service: Rc<dyn Service>,
    long_heads: Pool,
    /// Tells the connections to look at their clients' certificates again.
    reloads: watch::Sender<()>,
}

impl Listener {
    /// Accepts connections within the listener's limits, and serves each in a task of its own, until the
    /// socket fails. The tasks run in the caller's `LocalSet`, and end with this future.
    pub async fn run(self, service: Rc<dyn Service>) -> io::Result<()> {
        let socket = tokio::net::TcpListener::from_std(self.socket.try_clone()?)?;
        let name = self.name;
        let user = self.descriptor_user;
        let slots = Arc::new(Semaphore::new(self.connections_max));
        // `Pool::new(share, shares)` allows each client address `share` units, and all addresses
        // together `shares` times as many. One pool counts connections. The other counts those
        // connections that need an enlarged buffer for very long request headers.
        let per_address = Pool::new(self.per_address_max, self.connections_max);
        let long_heads = Pool::new(LONG_HEADS_MAX, 2);
        // The `reload` task looks for changed certificates, and signals the connections through
        // this.
        let reloads = watch::Sender::new(());

        let shared = Rc::new(Shared { listener: self, service, long_heads, reloads });
        let mut unauthenticated = UnauthenticatedConnections::default();
        let mut tasks = JoinSet::new();
        tasks.spawn_local(shared.clone().reload());

        loop {
            // Forget the tasks of connections that have ended.
            while tasks.try_join_next().is_some() {}

            let Ok(slot) = slots.clone().acquire_owned().await else { return Ok(()) };
            let (stream, peer) = match socket.accept().await {
                Ok(accepted) => accepted,
                // Either one client failed, or the node is out of file descriptors. Both are temporary.
                Err(error) => {
                    after_failed_accept(name, user, &error).await;
                    continue;
                }
            };

            // Count the connection against the limit of its client address, or close it at once.
            let address = peer.ip().to_canonical();
            let mut address_slot = per_address.empty(&address.to_string());
            if !address_slot.try_grow_to(1) {
                tracing::debug!(listener = name, %peer, "this address has too many connections");
                continue;
            }

            let Some((stream, occupant)) = Occupant::admit(stream, address, user).await else {
                continue;
            };

            // This connection has taken the last slot. Close a connection that has not logged in, to
            // make room for the next one.
            if slots.available_permits() == 0 {
                unauthenticated.dismiss_one();
            }
            let shared = shared.clone();
            let connection = unauthenticated.add(address);
            tasks.spawn_local(async move {
                let _slots = (slot, address_slot);
                shared.serve_until_closed(stream, peer, &connection, &occupant).await;
            });
        }
    }
}

impl Shared {
    /// Serves a connection until it ends, is closed to make room, or its certificate is revoked.
    async fn serve_until_closed(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        connection: &AcceptedConnection,
        occupant: &Occupant,
    ) {
        let ended = tokio::select! {
            ended = self.serve(stream, connection, occupant) => ended,
            () = occupant.dismissed() => Err("file descriptors are short".to_owned()),
            () = connection.dismissal.notified() => Err("the listener is full".to_owned()),
            why = self.revocation(connection) => Err(why),
        };
        if let Err(error) = ended {
            tracing::debug!(listener = self.listener.name, %peer, error, "a connection has ended");
        }
    }

    /// Skips a PROXY header and performs the TLS handshake, where the listener has them, and then
    /// answers the connection's requests.
    async fn serve(
        &self,
        mut stream: TcpStream,
        connection: &AcceptedConnection,
        occupant: &Occupant,
    ) -> Result<(), String> {
        // Disables Nagle's algorithm: a response body must not wait for the ACK of its headers.
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        if self.service.skips_proxy_header() {
            let skipped = timeout(self.listener.limits.head_max, skip_header(&mut stream)).await;
            skipped.map_err(|_| "no request has come")?.map_err(|error| error.to_string())?;
        }

        let stream: Box<dyn Stream> = match &self.listener.tls {
            None => Box::new(stream),
            Some(tls) => Box::pin(accept_tls(stream, tls, connection)).await?,
        };

        let long_head = self.long_heads.empty(&connection.address.to_string());
        let handler = |head, upload| -> Pin<Box<dyn Future<Output = Reply>>> {
            Box::pin(async move {
                occupant.set_idle_since(None);
                let reply = self.service.answer(head, upload, connection).await;
                occupant.set_idle_since(Some(Instant::now()));
                reply
            })
        };
        serve_within(stream, self.listener.limits, long_head, &handler).await
    }

    /// Completes, with the reason, when the client's certificate is no longer accepted.
    async fn revocation(&self, connection: &AcceptedConnection) -> String {
        let mut reloads = self.reloads.subscribe();
        loop {
            // A certificate also expires without any reload.
            let _ = timeout(RELOAD_EVERY, reloads.changed()).await;
            if let Some(Err(why)) = connection.certified().map(|certified| certified.check()) {
                return why;
            }
        }
    }

    /// Reads certificates and revocation lists again that have changed.
    async fn reload(self: Rc<Self>) {
        let Some(tls) = &self.listener.tls else { return };
        let listener = self.listener.name;
        loop {
            sleep(RELOAD_EVERY).await;
            let tls = tls.clone();
            match blocking::spawn_blocking(move || tls.reload()).await {
                Ok(Ok(true)) => {
                    tracing::info!(listener, "reloaded the listener's certificates");
                    self.reloads.send_replace(());
                }
                Ok(Err(why)) => {
                    tracing::warn!(
                        listener,
                        why,
                        "cannot reload the listener's certificates; the old ones stay in use"
                    )
                }
                Ok(Ok(false)) | Err(_) => {}
            }
        }
    }
}

/// Reads the header of the PROXY protocol, if the connection begins with one. A balancer sends it in one piece.
async fn skip_header(stream: &mut TcpStream) -> io::Result<()> {
    let mut first = [0; 4];
    stream.peek(&mut first).await?;
    if proxy_header::begins(first) {
        proxy_header::client(stream).await?;
    }
    Ok(())
}

/// Performs the TLS handshake, and stores the client's certificate in `connection`.
async fn accept_tls(
    stream: TcpStream,
    tls: &Arc<tls::Server>,
    connection: &AcceptedConnection,
) -> Result<Box<dyn Stream>, String> {
    let accepting = tokio_rustls::TlsAcceptor::from(tls.config()).accept(stream);
    let stream = timeout(HANDSHAKE_MAX, accepting)
        .await
        .map_err(|_| "the TLS handshake timed out")?
        .map_err(|error| tls::explain(&error))?;

    if let Some(chain) = stream.get_ref().1.peer_certificates() {
        let certified = Certified::new(tls.clone(), chain)?;
        // The revocation lists may have changed during the handshake.
        certified.check()?;
        connection.certify(certified);
    }
    Ok(Box::new(stream))
}
