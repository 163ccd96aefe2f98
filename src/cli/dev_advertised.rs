//! `vltava dev --advertise`: a second listener for clients in containers, which cannot reach 127.0.0.1 of their host.
//! The console, the metrics and the controllers stay there.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use vltava_protocol::error::Error;

/// The listener for clients on this machine, whatever its security protocol.
pub(super) const CLIENTS: &str = "PLAINTEXT";
/// The listener for clients in containers.
pub(super) const ADVERTISED: &str = "ADVERTISED";

/// The addresses of a cluster for containers.
pub(super) struct Advertised {
    host: String,
    bound: Ipv4Addr,
    /// The port of each node.
    ports: Vec<u16>,
}

impl Advertised {
    /// Takes the ports after those of `nodes` brokers and controllers from `port` on, or free ones for 0.
    pub(super) fn new(host: &str, port: u16, nodes: u16) -> Result<Self, Error> {
        let bound = bound_for(host)?;
        let bind = |at: u16| {
            let port = if port == 0 { 0 } else { port.saturating_add(2 * nodes + at) };
            let why =
                format!("the port {port} for containers cannot be used; choose others with --port");
            TcpListener::bind((bound, port)).map_err(Error::io(why))
        };
        let sockets = (0..nodes).map(bind).collect::<Result<Vec<_>, _>>()?;
        let ports = sockets.iter().map(|socket| socket.local_addr().map(|it| it.port()));
        Ok(Self { host: host.to_owned(), bound, ports: ports.collect::<Result<_, _>>()? })
    }

    /// The settings that open the schema registry on `port` to containers.
    pub(super) fn registry(&self, port: u16) -> [String; 2] {
        [
            format!("schema.registry.listener={}:{port}", self.bound),
            format!("schema.registry.host.names={}", self.host),
        ]
    }

    /// Adds the listener to the settings of the node `id`, whatever the overrides among them have changed.
    pub(super) fn add_listener(&self, id: u16, settings: &mut Vec<String>) {
        let Self { host, bound, ports } = self;
        let port = ports[usize::from(id) - 1];
        let last = |key: &str| {
            let mut pairs = settings.iter().filter_map(|it| it.split_once('='));
            pairs.rfind(|(name, _)| name.trim() == key).map(|(_, value)| value)
        };
        let listeners = last("listeners").unwrap_or_default();
        let of_broker = listeners.split(',').filter(|it| !it.trim().starts_with("CONTROLLER:"));
        let of_broker = Vec::from_iter(of_broker).join(",");
        let advertised = last("advertised.listeners").unwrap_or(&of_broker);
        let protocols = last("listener.security.protocol.map")
            .unwrap_or("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT");
        let more = [
            format!("listeners={listeners},{ADVERTISED}://{bound}:{port}"),
            format!("advertised.listeners={advertised},{ADVERTISED}://{host}:{port}"),
            format!("listener.security.protocol.map={protocols}"),
        ];
        settings.extend(more);
        settings.extend(same_security(settings));
    }

    /// The lines that tell the addresses. `registry` is its URL for this machine.
    pub(super) fn lines(&self, registry: Option<&str>) -> String {
        let host = &self.host;
        let brokers = Vec::from_iter(self.ports.iter().map(|port| format!("{host}:{port}")));
        let mut text = format!("brokers for containers: {}\n", brokers.join(","));
        if let Some((scheme, rest)) = registry.and_then(|url| url.split_once(':'))
            && let Some((_, port)) = rest.rsplit_once(':')
        {
            text += &format!("schema registry for containers: {scheme}://{host}:{port}\n");
        }
        if self.bound.is_unspecified() {
            text += "other machines can connect to these ports too\n";
        }
        text
    }
}

/// The address to listen on for `host`: itself if it is one of this machine, else all.
pub(super) fn bound_for(host: &str) -> Result<Ipv4Addr, Error> {
    let is_plain = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    if !is_plain || matches!(host, "" | "0.0.0.0") {
        return Err(Error::Config(format!(
            "'{host}' cannot be advertised; write a name or an IPv4 address without a port, such as \
             host.docker.internal"
        )));
    }
    let own = host.parse::<Ipv4Addr>().ok().filter(|ip| UdpSocket::bind((*ip, 0)).is_ok());
    Ok(own.unwrap_or(Ipv4Addr::UNSPECIFIED))
}

/// The settings that protect the advertised listener as `settings` protect the other clients'.
pub(super) fn same_security(settings: &[String]) -> Vec<String> {
    let copy = |setting: &String| {
        let (key, value) = setting.split_once('=')?;
        if key.trim() != "listener.security.protocol.map" {
            let key = key.trim().strip_prefix("listener.name.plaintext.")?;
            return Some(format!("listener.name.advertised.{key}={value}"));
        }
        let mut entries = value.split(',').filter_map(|entry| entry.split_once(':'));
        let (_, protocol) = entries.find(|(name, _)| name.trim().eq_ignore_ascii_case(CLIENTS))?;
        Some(format!("{key}={ADVERTISED}:{protocol},{value}"))
    };
    settings.iter().filter_map(copy).collect()
}
