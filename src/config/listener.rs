//! Addresses: `NAME://host:port` of listeners, `id@host:port` of voters, `host:port` of bootstrap servers.
//!
//! Parses and compares; opens nothing and looks up no name.
//!
//! Names are compared in capitals, as in Kafka. Hosts are never resolved here, since a configuration must mean the same
//! on a machine without a resolver.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv6Addr;

use crate::value;
use vltava_protocol::types::{Address, NodeId, host_port, list_items};

/// The security protocol of a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SecurityProtocol {
    /// Plain TCP.
    Plaintext,
    /// TLS.
    Ssl,
    /// SASL over plain TCP.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// All protocols, in the order of their ids.
    pub const ALL: [Self; 4] = [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl];

    /// Kafka's name of the security protocol.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// The number in `RegisterBrokerRecord`.
    pub const fn id(self) -> i16 {
        match self {
            Self::Plaintext => 0,
            Self::Ssl => 1,
            Self::SaslPlaintext => 2,
            Self::SaslSsl => 3,
        }
    }

    /// Whether connections with this protocol are encrypted.
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients log in with SASL under this protocol.
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    /// Parses a protocol name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An address that a node listens on or tells others to use.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Listener {
    /// The listener's name in capitals, such as `PLAINTEXT` or `CONTROLLER`.
    pub name: String,
    /// A host name or address without brackets; empty means every address.
    pub host: String,
    /// The port; 0 lets the system choose one.
    pub port: u16,
    pub security_protocol: SecurityProtocol,
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.name, host_port(&self.host, self.port))
    }
}

/// A voter of a static quorum, from the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    pub id: NodeId,
    pub host: String,
    pub port: u16,
}

/// `listener.security.protocol.map`: the protocol of each listener name in capitals.
pub(super) fn parse_protocol_map(text: &str) -> Result<BTreeMap<String, SecurityProtocol>, String> {
    const KEY: &str = "listener.security.protocol.map";
    let mut map = BTreeMap::new();
    for entry in list_items(text) {
        let Some((name, protocol)) = entry.rsplit_once(':') else {
            return Err(format!(
                "Error parsing configuration property '{KEY}': {}",
                value::no_colon(entry)
            ));
        };
        let protocol = SecurityProtocol::from_name(protocol.trim()).ok_or_else(|| {
            format!("Invalid security protocol `{}` defined in {KEY}", protocol.trim())
        })?;
        map.insert(name.trim().to_uppercase(), protocol);
    }
    Ok(map)
}

/// The listeners of `listeners` or `advertised.listeners`; ports must differ where `distinct_ports`.
pub(super) fn parse_listeners(
    entries: &[String],
    protocols: &BTreeMap<String, SecurityProtocol>,
    distinct_ports: bool,
) -> Result<Vec<Listener>, String> {
    let in_context = |why: String| {
        format!("Error creating broker listeners from '[{}]': {why}", entries.join(", "))
    };
    let mut listeners = Vec::with_capacity(entries.len());
    for entry in entries {
        listeners.push(parse_listener(entry, protocols).map_err(in_context)?);
    }
    check_distinct(&listeners, entries, distinct_ports).map_err(in_context)?;
    Ok(listeners)
}

fn parse_listener(
    entry: &str,
    protocols: &BTreeMap<String, SecurityProtocol>,
) -> Result<Listener, String> {
    let Address { protocol, host, port } = Address::parse_listener(entry)
        .ok_or_else(|| format!("Unable to parse {entry} to a broker endpoint"))?;
    let name = protocol.to_uppercase();
    if name.is_empty() {
        return Err("A listener's name is empty".to_owned());
    }
    let security_protocol = *protocols
        .get(&name)
        .ok_or_else(|| format!("No security protocol defined for listener {name}"))?;
    Ok(Listener { name, host: host.to_string(), port, security_protocol })
}

/// Checks that the listeners have different names, and different ports if `distinct_ports`. `entries`
/// are their texts, for the errors.
fn check_distinct(
    listeners: &[Listener],
    entries: &[String],
    distinct_ports: bool,
) -> Result<(), String> {
    let listed = entries.join(", ");
    for (index, listener) in listeners.iter().enumerate() {
        let others = &listeners[..index];
        if others.iter().any(|other| other.name == listener.name) {
            return Err(format!("Two listeners have the same name: [{listed}]"));
        }

        // Port 0 stands for any free port, a different one for each listener.
        if !distinct_ports || listener.port == 0 {
            continue;
        }
        let sharing: Vec<_> = others.iter().filter(|other| other.port == listener.port).collect();
        match sharing[..] {
            [] => {}
            // An IPv4 and an IPv6 listener may use the same port number.
            [other]
                if is_ip(&other.host)
                    && is_ip(&listener.host)
                    && is_ipv6(&other.host) != is_ipv6(&listener.host) => {}
            [other] if !is_ip(&other.host) && !is_ip(&listener.host) => {
                return Err(format!("Two listeners have the same port: [{listed}]"));
            }
            _ => {
                return Err(format!(
                    "Only an IPv4 and an IPv6 address can share a port, but [{listed}] share {}",
                    listener.port
                ));
            }
        }
    }
    Ok(())
}

fn is_ip(host: &str) -> bool {
    host.parse::<std::net::IpAddr>().is_ok()
}

fn is_ipv6(host: &str) -> bool {
    host.parse::<Ipv6Addr>().is_ok()
}

/// The host and the port of another node. As in Kafka, a protocol before them is ignored.
fn server(text: &str) -> Option<(&str, u16)> {
    let Address { host, port, .. } = Address::parse(text).ok()?;
    (!host.is_empty()).then_some((host, port))
}

/// Checks that the scheme in `text`, the address of the HTTP listener `key`, matches the listener's
/// `security_protocol`. That is `None` for a listener that never has TLS. The scheme is optional.
pub(super) fn check_http(
    key: &str,
    text: &str,
    security_protocol: Option<&str>,
) -> Result<(), String> {
    let named = Address::parse_http(text).map_or("", |address| address.protocol);
    let wanted = match named.to_ascii_uppercase().as_str() {
        "" => return Ok(()),
        "HTTP" | "PLAINTEXT" => "PLAINTEXT",
        "HTTPS" | "SSL" => "SSL",
        _ => return Err(value::invalid(key, text, "The protocol must be http or https")),
    };

    let why = match security_protocol {
        Some(spoken) if spoken != wanted => {
            format!("{named}:// needs {}={wanted}", key.replace(".listener", ".security.protocol"))
        }
        None if wanted == "SSL" => "This listener has no TLS".to_owned(),
        _ => return Ok(()),
    };
    Err(value::invalid(key, text, &why))
}

/// The entries of `controller.quorum.voters`; a later one with the same id wins.
pub(super) fn parse_voters(entries: &[String]) -> Result<Vec<Voter>, String> {
    const FORM: &str = "Write each voter as ID@HOST:PORT.";
    let mut voters: Vec<Voter> = Vec::with_capacity(entries.len());
    for entry in entries {
        let (id, address) = entry.split_once('@').ok_or_else(|| {
            format!("Invalid configuration value for controller.quorum.voters. {FORM}")
        })?;
        let id = id.parse().map_err(|_| format!("The voter id {id} is not a number"))?;
        let (host, port) = server(address).ok_or_else(|| {
            format!(
                "The entry {entry} of controller.quorum.voters lacks a valid host or port. {FORM}"
            )
        })?;
        if host == "0.0.0.0" {
            return Err(format!("Host string ({host}) is not routeable"));
        }

        voters.retain(|voter| voter.id != id);
        voters.push(Voter { id, host: host.to_string(), port });
    }
    Ok(voters)
}

/// The `host:port` entries of the list called `name`.
pub(super) fn parse_servers(name: &str, entries: &[String]) -> Result<Vec<(String, u16)>, String> {
    entries
        .iter()
        .map(|entry| match server(entry) {
            Some((host, port)) => Ok((host.to_string(), port)),
            None => Err(format!("The entry {entry} of {name} is not an address. Write HOST:PORT.")),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::parse_list;

    fn listeners(text: &str) -> Result<Vec<String>, String> {
        let protocols = parse_protocol_map("PLAINTEXT:PLAINTEXT,EXT:SASL_SSL,controller:plaintext")
            .expect("a map");
        parse_listeners(&parse_list(text), &protocols, true)
            .map(|all| all.iter().map(|one| format!("{one} {}", one.security_protocol)).collect())
    }

    #[test]
    fn listeners_are_parsed_and_named_in_capitals() {
        let parsed = listeners("plaintext://:9092, EXT://[::1]:0,CONTROLLER://h-1.x_y:9093");
        let expected = [
            "PLAINTEXT://:9092 PLAINTEXT",
            "EXT://[::1]:0 SASL_SSL",
            "CONTROLLER://h-1.x_y:9093 PLAINTEXT",
        ];
        assert_eq!(parsed.expect("listeners"), expected);
        assert!(listeners("PLAINTEXT://:0,EXT://:0").is_ok(), "ephemeral ports do not clash");
        assert!(listeners("PLAINTEXT://127.0.0.1:1,EXT://[::1]:1").is_ok());
    }

    #[test]
    fn clashes_and_nonsense_are_refused_as_by_kafka() {
        for (text, says) in [
            ("PLAINTEXT://host", "Unable to parse PLAINTEXT://host to a broker endpoint"),
            ("PLAINTEXT://:1x", "Unable to parse PLAINTEXT://:1x to a broker endpoint"),
            ("PLAINTEXT:/:1", "Unable to parse PLAINTEXT:/:1 to a broker endpoint"),
            ("PLAINTEXT://:70000", "Unable to parse PLAINTEXT://:70000 to a broker endpoint"),
            ("NOPE://:1", "No security protocol defined for listener NOPE"),
            (
                "PLAINTEXT://:1, EXT://:1",
                "Two listeners have the same port: [PLAINTEXT://:1, EXT://:1]",
            ),
            (
                "PLAINTEXT://:1, PLAINTEXT://:2",
                "Two listeners have the same name: [PLAINTEXT://:1, PLAINTEXT://:2]",
            ),
            (
                "PLAINTEXT://127.0.0.1:1, EXT://[::1]:1, CONTROLLER://:1",
                "Only an IPv4 and an IPv6 address can share a port, but [PLAINTEXT://127.0.0.1:1, EXT://[::1]:1, \
                 CONTROLLER://:1] share 1",
            ),
        ] {
            let expected = format!("Error creating broker listeners from '[{text}]': {says}");
            assert_eq!(listeners(text), Err(expected), "{text}");
        }
    }

    #[test]
    fn voters_and_servers() {
        let one = |text: &str| parse_voters(&parse_list(text));
        assert_eq!(
            one("1@h:9093").expect("voters"),
            [Voter { id: 1, host: "h".to_string(), port: 9093 }]
        );
        assert_eq!(one("1@CONTROLLER://h:9093"), one("1@h:9093"));
        let servers = parse_servers("servers", &parse_list("PLAINTEXT://[::1]:1, h:2"));
        assert_eq!(servers, Ok(vec![("::1".to_owned(), 1), ("h".to_owned(), 2)]));
        for (text, says) in [
            ("h:1", "Invalid configuration value for controller.quorum.voters."),
            ("x@h:1", "The voter id x is not a number"),
            ("1@h", "The entry 1@h of controller.quorum.voters lacks a valid host or port"),
            ("1@0.0.0.0:1", "Host string (0.0.0.0) is not routeable"),
        ] {
            assert!(one(text).expect_err("refused").starts_with(says), "{text}");
        }
        assert!(
            parse_servers("controller.quorum.bootstrap.servers", &["localhost".to_string()])
                .is_err()
        );
    }
}
