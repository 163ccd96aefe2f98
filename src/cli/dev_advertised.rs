//! `vltava dev --advertise`: a second listener for clients in containers, which cannot reach 127.0.0.1 of their host.
//! The console, the metrics and the controllers stay on 127.0.0.1.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use vltava_protocol::error::Error;

/// The listener for clients on this machine, whatever its security protocol.
pub(super) const CLIENTS: &str = "PLAINTEXT";
/// The listener for clients in containers.
pub(super) const ADVERTISED: &str = "ADVERTISED";

/// The addresses of a cluster for containers.
pub(super) struct Advertised {
    /// The name by which containers reach this machine.
    host: String,
    /// The address on which the nodes listen.
    bound: Ipv4Addr,
    /// The port of each node.
    ports: Vec<u16>,
}

impl Advertised {
    /// Chooses a port for each of `nodes` nodes, and checks that it can be bound.
    ///
    /// The brokers and controllers take `2 * nodes` ports from `port` on, and these ports follow
    /// them. If `port` is 0, any free ports are taken.
    pub(super) fn new(host: &str, port: u16, nodes: u16) -> Result<Self, Error> {
        let bound = bound_for(host)?;

        // The sockets stay open until all are bound, so that no free port is taken twice.
        let mut sockets = Vec::new();
        for index in 0..nodes {
            let port = if port == 0 { 0 } else { port.saturating_add(2 * nodes + index) };
            let why =
                format!("the port {port} for containers cannot be used; choose others with --port");
            sockets.push(TcpListener::bind((bound, port)).map_err(Error::io(why))?);
        }
        let ports = sockets
            .iter()
            .map(|socket| socket.local_addr().map(|address| address.port()))
            .collect::<Result<_, _>>()?;
        Ok(Self { host: host.to_owned(), bound, ports })
    }

    /// The settings that open the schema registry on `port` to containers.
    pub(super) fn registry(&self, port: u16) -> [String; 2] {
        [
            format!("schema.registry.listener={}:{port}", self.bound),
            format!("schema.registry.host.names={}", self.host),
        ]
    }

    /// Adds the listener for containers to `settings`, the `key=value` lines of the node `id`. The
    /// listeners that those lines define are kept, even if the user has overridden them.
    pub(super) fn add_listener(&self, id: u16, settings: &mut Vec<String>) {
        let Self { host, bound, ports } = self;
        let port = ports[usize::from(id) - 1];

        let listeners = last_value(settings, "listeners").unwrap_or_default();
        let broker_listeners = listeners
            .split(',')
            .filter(|listener| !listener.trim().starts_with("CONTROLLER:"))
            .collect::<Vec<_>>()
            .join(",");
        let advertised = last_value(settings, "advertised.listeners").unwrap_or(&broker_listeners);
        let protocols = last_value(settings, "listener.security.protocol.map")
            .unwrap_or("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT");

        let more = [
            format!("listeners={listeners},{ADVERTISED}://{bound}:{port}"),
            format!("advertised.listeners={advertised},{ADVERTISED}://{host}:{port}"),
            format!("listener.security.protocol.map={protocols}"),
        ];
        settings.extend(more);
        settings.extend(same_security(settings));
    }

    /// Returns the lines that tell the user the addresses for containers. `registry` is the schema
    /// registry's URL for clients on this machine.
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

/// Returns the value of `key` that counts among the `key=value` lines of `settings`: the last.
fn last_value<'a>(settings: &'a [String], key: &str) -> Option<&'a str> {
    settings
        .iter()
        .filter_map(|setting| setting.split_once('='))
        .rfind(|(name, _)| name.trim() == key)
        .map(|(_, value)| value)
}

/// Returns the address to listen on for `host`: `host` itself if it is an address of this machine,
/// or else 0.0.0.0.
pub(super) fn bound_for(host: &str) -> Result<Ipv4Addr, Error> {
    let is_plain = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    if !is_plain || matches!(host, "" | "0.0.0.0") {
        return Err(Error::Config(format!(
            "'{host}' cannot be advertised; write a name or an IPv4 address without a port, such as \
             host.docker.internal"
        )));
    }
    let local = host.parse::<Ipv4Addr>().ok().filter(|ip| UdpSocket::bind((*ip, 0)).is_ok());
    Ok(local.unwrap_or(Ipv4Addr::UNSPECIFIED))
}

/// Returns the settings that give the listener for containers the same security as `settings` give
/// the listener for local clients.
pub(super) fn same_security(settings: &[String]) -> Vec<String> {
    settings.iter().filter_map(|setting| copy_security_setting(setting)).collect()
}

/// Returns the counterpart of `setting` for the listener for containers, if `setting` is the
/// protocol map or belongs to the listener for local clients.
fn copy_security_setting(setting: &str) -> Option<String> {
    let (key, value) = setting.split_once('=')?;
    if key.trim() != "listener.security.protocol.map" {
        let key = key.trim().strip_prefix("listener.name.plaintext.")?;
        return Some(format!("listener.name.advertised.{key}={value}"));
    }

    let (_, protocol) = value
        .split(',')
        .filter_map(|entry| entry.split_once(':'))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case(CLIENTS))?;
    Some(format!("{key}={ADVERTISED}:{protocol},{value}"))
}
