//! The sockets that a node listens on. Nothing is accepted here.
//!
//! A port is bound at startup, but refuses connections until the listener opens it: a readiness probe by connecting
//! gets the right answer, and clients turn to another broker at once. A port that the system chooses listens from the
//! start, as in Kafka.
//!
//! A listener without a host, or on `0.0.0.0`, listens on every address of both families, as Java's sockets do.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};

use vltava_config::{Config, Listener};
use vltava_network::transport::{self, Transport};
use vltava_protocol::error::Error;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_requests::net::handshake::CurrentSecurity;
use vltava_requests::net::proxy;
use vltava_runtime::host_name::preferred;
use vltava_security::cidr::Range;
use vltava_security::listener::ListenerSecurity;

/// How many connections may wait to be accepted.
const BACKLOG: i32 = 4096;

/// A listener with its bound socket.
pub(super) struct Bound {
    pub(super) listener: Listener,
    pub(super) kind: ListenerKind,
    pub(super) socket: transport::Listener,
    pub(super) security: CurrentSecurity,
    /// The load balancers that send the PROXY protocol to this listener.
    pub(super) balancers: Arc<[Range]>,
    /// The bound address, with the port that the system has chosen if the setting has 0.
    pub(super) address: SocketAddr,
}

pub(super) fn bound_port(bound: &Mutex<Vec<Bound>>, listener: &str) -> Option<u16> {
    bound
        .lock()
        .iter()
        .find(|bound| bound.listener.name == listener)
        .map(|bound| bound.address.port())
}

/// Binds all listeners up front, so that a port in use fails the node's startup instead of a child
/// actor. `securities` are in the order of the setting `listeners`.
pub(super) fn bind(
    config: &Config,
    securities: Vec<Result<ListenerSecurity, String>>,
    balancers: &[Range],
    transport: &Transport,
) -> Result<Vec<Bound>, Error> {
    config
        .listeners()
        .iter()
        .zip(securities)
        .map(|(listener, security)| open(listener, config, security, balancers, transport))
        .collect()
}

/// Binds a single listener: one that answers before the node has started, or one that is added
/// while it runs.
pub(super) fn bind_one(
    listener: &Listener,
    config: &Config,
    transport: &Transport,
) -> Result<Bound, Error> {
    let balancers = proxy::balancers(config).map_err(Error::Config)?;
    open(listener, config, ListenerSecurity::load(config, &listener.name), &balancers, transport)
}

/// Binds the socket of `listener`. `security` is the result of loading the listener's security
/// settings: if that has failed, nothing is bound. `balancers` are the address ranges of the
/// trusted load balancers.
fn open(
    listener: &Listener,
    config: &Config,
    security: Result<ListenerSecurity, String>,
    balancers: &[Range],
    transport: &Transport,
) -> Result<Bound, Error> {
    let security = security.map_err(|why| {
        Error::Config(format!("the listener {listener} cannot be protected: {why}"))
    })?;

    // Only a listener with the PROXY protocol believes the load balancers about a client's address.
    let is_proxied = config
        .proxy_protocol_listeners()
        .iter()
        .any(|name| name.eq_ignore_ascii_case(&listener.name));
    let balancers = if is_proxied { balancers.into() } else { Arc::default() };

    let socket = match transport {
        // `Offered` changes only how a node connects to others. It still listens on TCP.
        Transport::Tcp | Transport::Offered(_) => bind_host(&listener.host, listener.port, config)
            .and_then(|socket| {
                let backlog = backlog(config);
                // A port that the system chooses listens at once, as in Kafka. Any other refuses
                // connections until its listener starts.
                if listener.port == 0 {
                    socket.listen(backlog)?;
                }
                Ok(transport::Listener::Tcp(Arc::new(socket.into()), backlog))
            }),
        // The simulator's network.
        Transport::Memory(host) => host
            .listen(listener.port)
            .map(|listener| transport::Listener::Memory(Arc::new(listener))),
    };
    let socket = socket.map_err(Error::io(format!("the listener {listener} cannot be opened")))?;
    let address = socket.local_addr()?;

    let is_controller = config.is_controller_listener(&listener.name);
    let kind = if is_controller { ListenerKind::Controller } else { ListenerKind::Broker };
    let security = Arc::new(ArcSwap::from_pointee(security));
    Ok(Bound { listener: listener.clone(), kind, socket, security, balancers, address })
}

/// Binds the endpoint of `metrics.prometheus.listener`, if there is to be one.
pub(super) fn bind_metrics(config: &Config) -> Result<Option<Arc<std::net::TcpListener>>, Error> {
    bind_http("metrics.prometheus.listener", config.metrics_listener(), config)
}

/// Binds the host and port of the setting `key`, if it has any.
pub(super) fn bind_http(
    key: &str,
    endpoint: Option<(&str, u16)>,
    config: &Config,
) -> Result<Option<Arc<std::net::TcpListener>>, Error> {
    let Some((host, port)) = endpoint else { return Ok(None) };
    let socket = bind_host(host, port, config)
        .and_then(|socket| socket.listen(backlog(config)).map(|()| socket))
        .map_err(Error::io(format!("{key} {host}:{port} cannot be opened")))?;
    Ok(Some(Arc::new(socket.into())))
}

/// Binds the address of `host`, or every address if `host` is empty or `0.0.0.0`.
fn bind_host(host: &str, port: u16, config: &Config) -> std::io::Result<Socket> {
    if host.is_empty() {
        return bind_anywhere(port, config);
    }
    let address = preferred((host, port).to_socket_addrs()?.map(|address| address.ip()));
    match address.ok_or_else(|| std::io::Error::other("the host has no address"))? {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => bind_anywhere(port, config),
        address => bind_address((address, port).into(), config),
    }
}

/// Binds all IPv6 and IPv4 addresses, or only those of IPv4 where there is no IPv6.
fn bind_anywhere(port: u16, config: &Config) -> std::io::Result<Socket> {
    match bind_address((Ipv6Addr::UNSPECIFIED, port).into(), config) {
        Err(error) if error.kind() != std::io::ErrorKind::AddrInUse => {
            bind_address((Ipv4Addr::UNSPECIFIED, port).into(), config)
        }
        bound => bound,
    }
}

/// How many connections may wait to be accepted. Without a setting the longest queue is used.
fn backlog(config: &Config) -> i32 {
    let is_set = config.originals().contains_key("socket.listen.backlog.size");
    if is_set { config.socket_listen_backlog_size() } else { BACKLOG }
}

/// Binds a socket to `address`, with the buffer sizes that the configuration sets. Connections
/// inherit them from the listening socket. Without a setting the system chooses the buffers of each
/// connection.
fn bind_address(address: SocketAddr, config: &Config) -> std::io::Result<Socket> {
    let is_set = |key: &str| config.originals().contains_key(key);
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        socket.set_only_v6(false)?;
    }

    // A buffer size of −1 keeps the system's default.
    if let Ok(bytes) = usize::try_from(config.socket_receive_buffer_bytes())
        && is_set("socket.receive.buffer.bytes")
    {
        socket.set_recv_buffer_size(bytes)?;
    }
    if let Ok(bytes) = usize::try_from(config.socket_send_buffer_bytes())
        && is_set("socket.send.buffer.bytes")
    {
        socket.set_send_buffer_size(bytes)?;
    }

    socket.bind(&address.into())?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    fn bound(host: &str, extra: &[(&str, &str)]) -> Bound {
        let listeners = format!("PLAINTEXT://{host}:0,CONTROLLER://127.0.0.1:0");
        let settings =
            [("listeners", &*listeners), ("advertised.listeners", "PLAINTEXT://127.0.0.1:9092")];
        let config = Config::combined(settings.into_iter().chain(extra.iter().copied()));
        let listener = config.listeners().first().cloned().expect("there is one");
        bind_one(&listener, &config, &Transport::Tcp).expect("it is opened")
    }

    #[test]
    fn on_all_addresses_clients_of_both_families_are_served() {
        let has_ipv6 = std::net::TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
        for host in ["", "0.0.0.0"] {
            let bound = bound(host, &[]);
            let port = bound.address.port();
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("it listens");
            assert_eq!(bound.address.is_ipv6(), has_ipv6, "{host}");
            if has_ipv6 {
                TcpStream::connect((Ipv6Addr::LOCALHOST, port)).expect("it listens");
            }
        }
    }

    /// Without a certificate or users, a listener that needs them is not opened.
    #[test]
    fn a_secured_listener_is_not_opened_without_its_certificate_or_users() {
        for protocol in ["SSL", "SASL_PLAINTEXT", "SASL_SSL"] {
            for map in [
                format!("PLAINTEXT:{protocol},CONTROLLER:PLAINTEXT"),
                format!("PLAINTEXT:PLAINTEXT,CONTROLLER:{protocol}"),
            ] {
                let settings = [
                    ("listener.security.protocol.map", &*map),
                    ("sasl.enabled.mechanisms", "PLAIN"),
                    ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
                ];
                let config = Config::combined(settings);
                let is_refused = |listener| bind_one(listener, &config, &Transport::Tcp).is_err();
                assert!(config.listeners().iter().any(is_refused), "{map}");
            }
        }
    }

    #[tokio::test]
    async fn a_port_refuses_connections_until_it_is_opened() {
        let address = (Ipv4Addr::LOCALHOST, 0).into();
        let socket = bind_address(address, &Config::combined([])).expect("it is bound");
        let listener = transport::Listener::Tcp(Arc::new(socket.into()), 10);
        let address = listener.local_addr().expect("it is bound");
        TcpStream::connect(address).expect_err("it does not listen yet");
        for _ in 0..2 {
            let _acceptor = listener.open().expect("it is opened");
            TcpStream::connect(address).expect("it listens");
        }
        listener.close();
        TcpStream::connect(address).expect_err("it listens no more");
    }

    #[test]
    fn the_first_ipv4_address_of_a_host_is_preferred() {
        let addresses = |all: &[&str]| -> Vec<IpAddr> {
            all.iter().map(|address| address.parse().expect("an address")).collect()
        };
        for (all, taken) in [
            (&["::1", "127.0.0.1", "10.0.0.1"][..], "127.0.0.1"),
            (&["2001:db8::1", "::1"], "2001:db8::1"),
        ] {
            assert_eq!(preferred(addresses(all).into_iter()), addresses(&[taken]).first().copied());
        }
        assert_eq!(preferred(std::iter::empty()), None);
    }

    #[test]
    fn the_endpoint_for_metrics_needs_no_host() {
        let endpoint = |address: &str| {
            let config = Config::combined([("metrics.prometheus.listener", address)]);
            bind_metrics(&config).expect("it is opened")
        };
        assert!(endpoint("").is_none());
        for address in [":0", "0.0.0.0:0", "127.0.0.1:0", "localhost:0"] {
            let socket = endpoint(address).expect("a socket");
            let port = socket.local_addr().expect("it is bound").port();
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect(address);
        }
    }

    #[test]
    fn buffers_are_as_configured() {
        let sizes = |extra: &[(&str, &str)]| {
            let bound = bound("127.0.0.1", extra);
            let transport::Listener::Tcp(socket, _) = &bound.socket else {
                panic!("it is a socket of the system");
            };
            let socket = socket2::SockRef::from(&**socket);
            let sizes = (socket.recv_buffer_size(), socket.send_buffer_size());
            (sizes.0.expect("a size"), sizes.1.expect("a size"))
        };
        // Linux doubles the requested socket buffer size, for its own bookkeeping.
        let both =
            [("socket.receive.buffer.bytes", "20000"), ("socket.send.buffer.bytes", "30000")];
        assert_eq!(sizes(&both), (40_000, 60_000));
        let none = [("socket.receive.buffer.bytes", "-1"), ("socket.send.buffer.bytes", "-1")];
        assert_eq!(sizes(&none), sizes(&[]));
    }
}
