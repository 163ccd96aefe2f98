//! The name of this machine, which is advertised where the configuration names no host.
//!
//! As in Kafka, the host name is the resolver's canonical name: clients in another DNS domain cannot resolve the short
//! one. Looked up once, since a resolver may take seconds.

use std::net::IpAddr;
use std::sync::LazyLock;

use dns_lookup::{AddrInfoHints, getaddrinfo, lookup_addr, lookup_host};

/// `AI_CANONNAME` of `getaddrinfo`, the same number on Linux, the BSDs and macOS.
const CANONICAL_NAME: i32 = 2;

/// The name that others reach this machine by, as far as the resolver knows it. The first call may take seconds.
pub fn host_name() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let node_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let name = canonical(&node_name, &System).unwrap_or(node_name);
        tracing::info!(
            name,
            "listeners without a host are advertised under the name of this machine"
        );
        name
    });
    &NAME
}

/// The fully qualified name of `host`, from the system's resolver. This may take seconds.
pub fn full_name(host: &str) -> Option<String> {
    canonical(host, &System)
}

/// The address that Java would choose for a name: the first IPv4 address, or else the first. Resolvers put IPv6 first,
/// and a listener on `localhost` would then miss clients that connect to 127.0.0.1.
pub fn preferred(addresses: impl Iterator<Item = IpAddr>) -> Option<IpAddr> {
    let addresses: Vec<_> = addresses.collect();
    addresses.iter().find(|address| address.is_ipv4()).or(addresses.first()).copied()
}

/// The names and addresses that the resolver knows.
trait Resolver {
    /// The addresses of a host; none if it is unknown.
    fn addresses(&self, host: &str) -> Vec<IpAddr>;
    /// The name that belongs to an address.
    fn name(&self, address: IpAddr) -> Option<String>;
    /// The full form of a host's name.
    fn full_name(&self, host: &str) -> Option<String>;
}

/// The resolver of the operating system.
struct System;

impl Resolver for System {
    fn addresses(&self, host: &str) -> Vec<IpAddr> {
        lookup_host(host).map(Iterator::collect).unwrap_or_default()
    }

    fn name(&self, address: IpAddr) -> Option<String> {
        lookup_addr(&address).ok()
    }

    fn full_name(&self, host: &str) -> Option<String> {
        let hints = AddrInfoHints { flags: CANONICAL_NAME, ..AddrInfoHints::default() };
        let mut answers = getaddrinfo(Some(host), None, Some(hints)).ok()?;
        answers.find_map(|answer| answer.ok()?.canonname)
    }
}

/// The name that belongs to the address of `host`, or else the full form of its name. A name from
/// the address counts only if it resolves back to that address.
fn canonical(host: &str, resolver: &impl Resolver) -> Option<String> {
    let address = preferred(resolver.addresses(host).into_iter())?;
    resolver
        .name(address)
        .filter(|name| is_useful(name) && resolver.addresses(name).contains(&address))
        .or_else(|| resolver.full_name(host).filter(|name| is_useful(name)))
}

/// Whether a resolver's answer is of use to other hosts: an address without a name comes back unchanged, and some
/// machines list their own name on the `localhost` line.
fn is_useful(name: &str) -> bool {
    !name.is_empty() && !name.starts_with("localhost") && name.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_or_localhost_is_never_the_host_name() {
        assert!(is_useful("broker7.example.test") && is_useful("broker7"));
        for name in ["", "localhost", "localhost.localdomain", "10.0.0.7", "fe80::1"] {
            assert!(!is_useful(name), "{name}");
        }
        assert_eq!(canonical("localhost", &System), None);
    }

    /// Lines of `/etc/hosts`: an address, the full name, and short names.
    struct Hosts<'a>(&'a [&'a [&'a str]]);

    impl Resolver for Hosts<'_> {
        fn addresses(&self, host: &str) -> Vec<IpAddr> {
            let lines = self.0.iter().filter(|line| line[1..].contains(&host));
            lines.map(|line| line[0].parse().expect("an address")).collect()
        }

        fn name(&self, address: IpAddr) -> Option<String> {
            let line = self.0.iter().find(|line| line[0] == address.to_string())?;
            Some(line[1].to_owned())
        }

        fn full_name(&self, host: &str) -> Option<String> {
            let line = self.0.iter().find(|line| line[1..].contains(&host))?;
            Some(line[1].to_owned())
        }
    }

    #[test]
    fn the_full_name_is_advertised() {
        let full = Some("broker7.example.test".to_owned());
        for hosts in [
            &[&["127.0.1.1", "broker7.example.test", "broker7"][..]][..],
            // Of several addresses the IPv4 one counts, and `localhost` is useless to other hosts.
            &[&["::1", "localhost", "broker7"], &["10.0.0.7", "broker7.example.test", "broker7"]],
        ] {
            assert_eq!(canonical("broker7", &Hosts(hosts)), full, "{hosts:?}");
        }
        assert_eq!(canonical("broker7", &Hosts(&[&["127.0.0.1", "localhost", "broker7"]])), None);
        assert_eq!(canonical("broker7", &Hosts(&[])), None);
    }
}
