//! The PROXY protocol, versions 1 and 2, by which a load balancer names its client before the first byte of Kafka's
//! protocol or of TLS.
//!
//! Only the listed addresses are asked for a header, and they must send one. From any other address a header is not a
//! valid request or handshake, and ends the connection.

use std::net::IpAddr;
use std::time::Duration;

use vltava_config::Config;
use vltava_security::cidr::Range;

/// A load balancer sends its header as soon as it is connected.
pub(super) const HEADER_MAX: Duration = Duration::from_secs(10);

/// The addresses of the load balancers before the listener called `name`.
///
/// # Errors
/// An entry is neither an address nor a range.
pub fn balancers(config: &Config, name: &str) -> Result<Vec<Range>, String> {
    let range = |text: &String| match text.parse::<IpAddr>() {
        Ok(ip) => Range::parse(&format!("{ip}/{}", if ip.is_ipv4() { 32 } else { 128 })),
        Err(_) => Range::parse(text),
    };
    let all = config.proxy_protocol_addresses().iter().map(range).collect::<Result<Vec<_>, _>>();
    let all = all
        .map_err(|why| format!("proxy.protocol.addresses takes IP addresses and ranges: {why}"))?;
    let is_on = config.proxy_protocol_listeners().iter().any(|it| it.eq_ignore_ascii_case(name));
    Ok(if is_on { all } else { Vec::new() })
}
