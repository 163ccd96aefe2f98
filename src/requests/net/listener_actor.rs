//! One listener: accepts connections, counts them, and passes them to the threads that serve them.
//!
//! The socket is bound outside, so that a listener that restarts keeps its port. When a listener stops, its connections
//! close after their requests are answered. No byte of a request is read here.
//!
//! Connections beyond `max.connections` or their rate are not accepted yet, and wait in the socket's queue. If an
//! address has too many connections, the new one is accepted and closed. If an address connects too often (a quota,
//! KIP-612), the connection is held unread and closed later, so that the client does not reconnect at once.
//! [`Occupant`] decides what happens when file descriptors are short.

use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, ActorContext, AsyncContext, Context, Handler};
use socket2::SockRef;
use tokio::sync::{Notify, mpsc, watch};

use super::closing::Closed;
use super::connection::{Connection, ConnectionSettings, Served};
use super::handshake::{CurrentSecurity, HandshakeError, greet};
use super::limits::{ConnectionLimits, Counted};
use super::{access, proxy};
use crate::api::authentication::{Authentication, report_handshake};
use crate::api::context::{Context as ApiContext, Session};
use crate::api::{Refusal, share_end};
use vltava_network::occupants::{Occupant, after_failed_accept};
use vltava_network::tls::PeerChain;
use vltava_network::transport::{Admission, Detached, Listener, Stream};
use vltava_protocol::types::Millis;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_runtime::serving::{Seat, ServingThreads, Work};
use vltava_runtime::supervision::{DeathWatch, Stop};
use vltava_runtime::task;
use vltava_security::cidr::Range;

/// The backoff before accepting again while too many connections wait for their PROXY header.
const PAUSE: Duration = Duration::from_millis(100);

/// The most connections that are held unread at a time because their address exceeds its connection rate.
const HELD_MAX: usize = 1_024;

/// The most connections of load balancers whose header has not arrived yet. Further ones wait.
const HEADERS_MAX: usize = 4_096;
/// After this time, a connection without its header gives way to those that wait. Otherwise it may stay like any idle
/// one: some balancers send the header only with the client's first bytes.
const HEADER_PATIENCE: Duration = Duration::from_secs(10);

/// The dependencies of a listener's actor.
#[derive(Clone)]
pub struct ListenerSpec {
    /// The listener's name, in capitals.
    pub name: Arc<str>,
    /// The kind of the listener: for brokers or for controllers.
    pub kind: ListenerKind,
    /// The bound socket.
    pub socket: Listener,
    /// The listener's current TLS and SASL settings.
    pub security: CurrentSecurity,
    /// The load balancers that begin their connections with the PROXY protocol.
    pub balancers: Arc<[Range]>,
    /// The node's components that request handlers use.
    pub context: Arc<ApiContext>,
    /// The threads that serve connections, shared by all listeners of the node.
    pub threads: Arc<ServingThreads>,
    /// The connection limits, shared by all listeners of the node.
    pub limits: Arc<ConnectionLimits>,
    /// `socket.request.max.bytes`.
    pub request_bytes_max: usize,
    /// `connections.max.idle.ms`.
    pub idle_max: Duration,
    /// Whether new connections are refused, left in the socket's backlog, or served.
    pub admission: watch::Receiver<Admission>,
}

pub struct ListenerActor {
    spec: ListenerSpec,
    shutdown: watch::Sender<bool>,
    /// Each connection holds a clone of this sender, so the channel closes when the last connection has ended.
    alive: Option<mpsc::Sender<()>>,
    /// The other end of `alive`.
    gone: Option<mpsc::Receiver<()>>,
    /// The last field, so that the supervisor is notified after everything else is dropped.
    _watch: DeathWatch,
}

impl ListenerActor {
    /// A listener on a bound socket.
    pub fn new(spec: ListenerSpec, watch: DeathWatch) -> Self {
        spec.context.metrics.authentication.add_listener(&spec.name);

        let (alive, gone) = mpsc::channel(1);
        Self {
            spec,
            shutdown: watch::Sender::new(false),
            alive: Some(alive),
            gone: Some(gone),
            _watch: watch,
        }
    }
}

impl Actor for ListenerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let Some(alive) = self.alive.clone() else { return };
        let accepting = accept(self.spec.clone(), self.shutdown.subscribe(), alive);
        ctx.spawn(wrap_future::<_, Self>(accepting).map(|outcome, listener, ctx| {
            if let Err(error) = outcome {
                tracing::error!(listener = %listener.spec.name, %error, "the listener has failed");
                listener._watch.fail();
            }
            ctx.stop();
        }));
    }
}

impl Handler<Stop> for ListenerActor {
    type Result = ();

    /// Stops the listener once the requests in flight are answered, or else at the supervisor's stop deadline.
    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        self.shutdown.send_replace(true);
        self.alive = None;
        let Some(mut gone) = self.gone.take() else { return };
        let all_closed = async move { while gone.recv().await.is_some() {} };
        ctx.spawn(wrap_future::<_, Self>(all_closed).map(|(), _, ctx| ctx.stop()));
    }
}

/// Accepts connections until the listener stops.
///
/// A starting node admits clients in two stages: first the socket is opened, and connections wait
/// in its queue; then they are served. Once the listener stops, it refuses new connections until
/// its last one has ended. Each connection holds a clone of `alive` for that.
async fn accept(
    spec: ListenerSpec,
    shutdown: watch::Receiver<bool>,
    alive: mpsc::Sender<()>,
) -> std::io::Result<()> {
    let mut stopping = shutdown.clone();
    if !wait_for_admission(&spec, Admission::Queue, &mut stopping).await {
        return refuse_new_connections(&spec.socket, alive).await;
    }
    let listener = spec.socket.open()?;
    if !wait_for_admission(&spec, Admission::Serve, &mut stopping).await {
        return refuse_new_connections(&spec.socket, alive).await;
    }

    if spec.kind == ListenerKind::Broker {
        crate::api::tenants::enforce_limits_at_start(&spec.context).await;
    }

    // Mirror links find the listener here, for as long as this function runs.
    let serving: Arc<dyn std::any::Any + Send + Sync> = Arc::new(spec.clone());
    spec.context.serving.lock().insert(spec.name.to_string(), Arc::downgrade(&serving));

    let intake = Rc::new(ConnectionIntake {
        spec: spec.clone(),
        shutdown,
        alive: alive.downgrade(),
        held: Arc::default(),
        crowded: Notify::new(),
    });

    loop {
        let next = async {
            intake.until_room().await;
            let accepted = listener.accept().await;
            // Meanwhile another listener may have taken the node's last free connection, or a limit
            // may have changed.
            intake.until_room().await;
            accepted
        };
        let accepted = tokio::select! {
            // Poll the branches in a fixed order, so that a simulation can repeat a run.
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => return refuse_new_connections(&spec.socket, alive).await,
            accepted = next => accepted,
        };

        let user = spec.limits.descriptor_user(&spec.name);
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            // The peer has gone before the accept, or there are no free file descriptors. The listener must survive
            // both.
            Err(error) => {
                after_failed_accept(&spec.name, user, &error).await;
                continue;
            }
        };

        // On a socket for IPv6 and IPv4, clients of IPv4 keep their own address.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        #[cfg(debug_assertions)]
        vltava_runtime::faults::pass("accept", &spec.name);

        // Count the connection against the limits, for as long as `place` lives. A connection from
        // a load balancer begins with a PROXY header, which has the client's address and is read in
        // a task of its own.
        let mut place = spec.limits.place(&spec.name);
        let stream = match stream {
            Stream::Tcp(socket) => {
                let admitted = Occupant::admit(socket, peer.ip(), user).await;
                let Some((socket, occupant)) = admitted else { continue };
                place.occupant = Some(occupant);
                Stream::Tcp(socket)
            }
            simulated => simulated,
        };
        if spec.balancers.iter().any(|range| range.contains(peer.ip())) {
            task::spawn(intake.clone().admit_proxied(stream, peer, place));
        } else {
            intake.admit(stream, peer, place);
        }
    }
}

/// Waits until the listener's admission level reaches `wanted`. Returns `false` if the listener
/// stops first.
async fn wait_for_admission(
    spec: &ListenerSpec,
    wanted: Admission,
    stopping: &mut watch::Receiver<bool>,
) -> bool {
    let mut admission = spec.admission.clone();
    tokio::select! {
        biased;
        // An error means that the wanted admission level is never reached, because the node stops.
        admitted = admission.wait_for(|admission| *admission >= wanted) => admitted.is_ok(),
        _ = stopping.wait_for(|stopping| *stopping) => false,
    }
}

/// Holds a connection of an address that connects too often before closing it, so that the client does not reconnect at
/// once. If many are held already, it is closed at once.
fn hold(stream: Stream, hold_ms: Millis, counted: Counted, held: &Arc<()>) {
    if Arc::strong_count(held) > HELD_MAX {
        return;
    }
    let held = held.clone();
    let time = Duration::from_millis(hold_ms.unsigned_abs());
    task::spawn(async move {
        tokio::time::sleep(time).await;
        drop((stream, counted, held));
    });
}

/// Refuses new connections: the node may need a while to stop, and nobody would answer them. Dropping `alive` lets the
/// listener stop when its last connection ends; this future ends with it.
async fn refuse_new_connections(socket: &Listener, alive: mpsc::Sender<()>) -> std::io::Result<()> {
    socket.close();
    drop(alive);
    std::future::pending().await
}

/// Takes the accepted connections of a listener.
struct ConnectionIntake {
    spec: ListenerSpec,
    shutdown: watch::Receiver<bool>,
    alive: mpsc::WeakSender<()>,
    /// Each connection that [`hold`] keeps has a clone, so the references count them.
    held: Arc<()>,
    /// Tells that a limit keeps new connections waiting.
    crowded: Notify,
}

impl ConnectionIntake {
    /// Waits until the limits allow another connection.
    async fn until_room(self: &Rc<Self>) {
        let ListenerSpec { limits, name, .. } = &self.spec;
        // Each connection that waits for its balancer's header holds a reference to `self`.
        let for_headers = || (Rc::strong_count(self) > HEADERS_MAX).then_some(PAUSE);
        while let Some(wait) = limits.wait(name, std::time::Instant::now()).or_else(for_headers) {
            self.crowded.notify_waiters();
            tokio::time::sleep(wait).await;
            limits.paused(name, wait);
        }
    }

    /// Reads the header of a load balancer's connection, and admits the connection under the
    /// address of its client. A connection that stays silent is closed when it is idle for too
    /// long, or keeps others waiting.
    async fn admit_proxied(
        self: Rc<Self>,
        mut stream: Stream,
        balancer: SocketAddr,
        place: Counted,
    ) {
        let mut shutdown = self.shutdown.clone();
        // Ends when the header is overdue, and a limit keeps new connections waiting (`crowded`).
        let in_the_way = async {
            tokio::time::sleep(HEADER_PATIENCE).await;
            self.crowded.notified().await;
        };
        let client = tokio::select! {
            biased;
            client = proxy::client(&mut stream, balancer) => client,
            _ = tokio::time::timeout(self.spec.idle_max, in_the_way) => {
                return tracing::debug!(listener = %self.spec.name, %balancer, "a load balancer's connection is closed: it has sent no PROXY header");
            }
            () = place.dismissed() => return,
            _ = shutdown.wait_for(|stopping| *stopping) => return,
        };

        match client {
            Ok(Some(client)) => self.admit(stream, client, place),
            // A health check of the load balancer, which must not use up the clients' connection
            // rate.
            Ok(None) => place.refund(),
            Err(why) => {
                tracing::info!(listener = %self.spec.name, %balancer, %why, "refused: a connection from proxy.protocol.addresses");
            }
        }
    }

    /// Passes a connection to the thread that will serve it, if the limits of its address allow it.
    /// `place` already counts it against the limits of the listener and the node.
    fn admit(&self, stream: Stream, peer: SocketAddr, place: Counted) {
        let spec = &self.spec;
        let Some(counted) = place.admit(peer.ip()) else {
            return tracing::info!(listener = %spec.name, %peer, "refused: too many connections from this address");
        };
        // An address that connects too often is held unread for a while, and then closed.
        if let Some(hold_ms) =
            spec.context.quotas.connect(peer.ip(), spec.context.clock.monotonic())
        {
            return hold(stream, hold_ms, counted, &self.held);
        }

        let Ok(stream) = prepare_socket(stream) else { return };
        // This fails if the listener has stopped.
        let Some(alive) = self.alive.upgrade() else { return };

        let spec = spec.clone();
        let ticket = Ticket {
            seat: spec.threads.take_seat(Work::Connection),
            shutdown: self.shutdown.clone(),
            counted,
            _alive: alive,
        };
        ticket.seat.thread().spawn_fn(move || {
            // Register the socket with the runtime of its new thread.
            let Ok(stream) = stream.attach() else { return };
            task::spawn(welcome(spec, stream, peer, ticket));
        });
    }
}

/// What a listener gives a connection for as long as that is open.
struct Ticket {
    seat: Seat,
    shutdown: watch::Receiver<bool>,
    /// Keeps the connection counted against the limits.
    counted: Counted,
    /// Keeps a listener that stops waiting for the connection.
    _alive: mpsc::Sender<()>,
}

/// All that belongs to an accepted connection besides the [`Connection`] itself. It goes along when
/// that moves to another thread.
struct Accepted {
    context: Arc<ApiContext>,
    session: Arc<Session>,
    /// Ends with the reason if the peer loses its access. It outlasts a move, so that moves do not
    /// put its checks off.
    access_ends: Pin<Box<dyn Future<Output = String> + Send>>,
    /// With this, the faults of `vltava dev --test` can tell whether the peer is still connected.
    _watched: Option<Arc<tokio::net::TcpStream>>,
    ticket: Ticket,
}

/// Makes the handshake, and begins to serve the connection.
async fn welcome(spec: ListenerSpec, stream: Stream, peer: SocketAddr, mut ticket: Ticket) {
    let watched = crate::api::injected::watch(&stream);
    let greeted = tokio::select! {
        biased;
        greeted = greet(stream, &spec) => greeted,
        () = ticket.counted.dismissed() => return,
        _ = ticket.shutdown.wait_for(|stopping| *stopping) => return,
    };
    let (stream, authentication) = match greeted {
        Ok(greeted) => greeted,
        Err(HandshakeError::Gone) => {
            return tracing::debug!(listener = %spec.name, %peer, "the peer has left without a TLS handshake");
        }
        Err(HandshakeError::Refused(why)) => {
            return report_handshake(&spec.context, &spec.name, peer, &why);
        }
    };

    let session = Arc::new(Session {
        watched: watched.as_ref().map(Arc::downgrade).unwrap_or_default(),
        ..session(&spec, peer, authentication)
    });
    let settings =
        ConnectionSettings { request_bytes_max: spec.request_bytes_max, idle_max: spec.idle_max };
    let chain = PeerChain::new(stream.peer_certificates());
    let access_ends =
        access::until_lost(chain, spec.security, spec.context.clone(), session.clone());
    let accepted = Accepted {
        context: spec.context.clone(),
        session: session.clone(),
        access_ends: Box::pin(access_ends),
        _watched: watched,
        ticket,
    };
    let connection = Connection::new(stream, spec.context, session, settings, &spec.limits);
    // A task of its own, so that the memory of the handshake is freed.
    task::spawn(serve(connection, accepted));
}

/// Serves a connection until it ends, its peer loses its access, or it moves. After a move, this
/// function runs again on the other thread.
async fn serve(connection: Connection, mut accepted: Accepted) {
    let Accepted { context, session, access_ends, ticket, .. } = &mut accepted;
    let occupant = ticket.counted.occupant.as_ref();
    let served = tokio::select! {
        biased;
        why = access_ends => {
            tracing::info!(listener = %session.listener, peer = %session.peer, why, "connection closed");
            None
        }
        served = connection.serve(ticket.shutdown.clone(), Some(&ticket.seat), occupant) => Some(served),
        () = ticket.counted.dismissed() => Some(Served::Closed(Closed::Dismissed)),
    };

    match served {
        Some(Served::Moves(parked, to)) => {
            ticket.seat.move_to(to);
            let thread = ticket.seat.thread();
            thread.spawn_fn(move || {
                task::spawn(serve(parked.resume(), accepted));
            });
            return;
        }
        Some(Served::Closed(closed)) => log_close(session, &closed),
        None => {}
    }

    // The share sessions that this connection has started end with it.
    share_end::disconnected(context, session);
}

/// The state of a new connection of the listener.
fn session(spec: &ListenerSpec, peer: SocketAddr, authentication: Authentication) -> Session {
    Session::new(spec.name.clone(), spec.kind, peer, authentication)
}

/// Serves a connection that this broker has opened to another cluster for a mirror link. The peer
/// sends the requests, as if it had connected to the listener and finished its TLS handshake.
///
/// The peer must log in as `user`. The error is the principal with which it has logged in instead.
pub async fn serve_opened(
    spec: ListenerSpec,
    stream: Stream,
    user: &str,
    idle_max: Duration,
) -> Result<(), String> {
    let session =
        Arc::new(session(&spec, stream.peer(), Authentication::by_login(spec.security.clone())));
    let settings = ConnectionSettings { request_bytes_max: spec.request_bytes_max, idle_max };
    let mut connection =
        Connection::new(stream, spec.context.clone(), session.clone(), settings, &spec.limits);
    connection.only_user = Some(user.into());

    // The sender is kept and never used, so the connection is never told to shut down.
    let (_running, shutdown) = watch::channel(false);
    let access_ends = access::until_lost(
        PeerChain::new(None),
        spec.security.clone(),
        spec.context.clone(),
        session.clone(),
    );
    tokio::select! {
        biased;
        why = access_ends => tracing::info!(listener = %spec.name, user, why, "connection closed"),
        Served::Closed(closed) = connection.serve(shutdown, None, None) => log_close(&session, &closed),
    }

    share_end::disconnected(&spec.context, &session);
    let principal = session.principal().as_str();
    // The size of frames is limited only until the login is done.
    let is_logged_in = session.authentication.frame_bytes_max().is_none();
    if is_logged_in && principal != user {
        return Err(principal.to_owned());
    }
    Ok(())
}

/// Sets the options of an accepted socket, and takes it off this thread.
fn prepare_socket(stream: Stream) -> std::io::Result<Detached> {
    if let Some(socket) = stream.as_tcp() {
        // Responses are gathered into one write already: Nagle's algorithm would only delay it.
        socket.set_nodelay(true)?;
        // A peer that has lost power sends nothing, and its connection would stay for ever if `connections.max.idle.ms`
        // is -1.
        SockRef::from(socket).set_keepalive(true)?;
    }
    stream.detach()
}

fn log_close(session: &Session, closed: &Closed) {
    let listener = &session.listener;
    let peer = session.peer;
    match closed {
        // The other nodes try again many times a second.
        Closed::Refused(Refusal::NotFormatted) => {}
        Closed::Refused(_) | Closed::Frame(_) | Closed::SlowFrame => {
            tracing::info!(%listener, %peer, why = %closed, "connection closed on a bad request");
        }
        Closed::KeepsDiskFull => {
            tracing::info!(%listener, %peer, why = %closed, "connection closed")
        }
        _ => tracing::debug!(%listener, %peer, why = %closed, "connection closed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn accepted_sockets_use_keepalive() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        let _peer = tokio::net::TcpStream::connect(address).await.expect("connected");
        let (stream, _) = listener.accept().await.expect("accepted");
        let Detached::Tcp(stream) = prepare_socket(Stream::Tcp(stream)).expect("a socket") else {
            panic!("it is a socket of the system");
        };
        assert!(SockRef::from(&stream).keepalive().expect("an option"));
    }
}
