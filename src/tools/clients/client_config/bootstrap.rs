//! The entries of `bootstrap.servers` as addresses, and the check that their names exist.

use std::net::ToSocketAddrs;
use std::time::{Duration, Instant};

use super::security::{self, Choice};
use vltava_protocol::types::{Address, BadAddress, host_port, split_authority};

/// The backoff before host names are resolved again.
const LOOKUP_PAUSE: Duration = Duration::from_millis(100);

/// `host:port` of each entry, which may begin with a protocol such as `PLAINTEXT://`. The error is Kafka's message.
///
/// Kafka ignores an entry's protocol prefix. Here a TLS or SASL prefix is refused unless `security.protocol` is set:
/// the user must not mistake the connection for a secure one.
pub(super) fn addresses(entries: &[String], protocol: Choice) -> Result<Vec<String>, String> {
    // Do not repeat the entry: a comma in a password may have cut it into several entries.
    if entries.iter().any(|entry| entry.contains('@')) {
        return Err(
            "Invalid url in bootstrap.servers: a login belongs in sasl.jaas.config".to_owned()
        );
    }

    entries.iter().map(|entry| parse_entry(entry, protocol)).collect()
}

fn parse_entry(entry: &str, protocol: Choice) -> Result<String, String> {
    let Address { protocol: scheme, host, port } =
        Address::parse(entry).map_err(|why| match why {
            BadAddress::Form => format!("Invalid url in bootstrap.servers: {entry}"),
            BadAddress::Port => format!("Invalid port in bootstrap.servers: {entry}"),
        })?;
    if protocol == Choice::Default && security::is_secure(scheme) {
        return Err(format!(
            "Invalid url in bootstrap.servers: {entry}: set {}, which is PLAINTEXT otherwise",
            security::PROTOCOL
        ));
    }

    // Java treats a missing host as localhost.
    let host = if host.is_empty() { "localhost" } else { host };
    Ok(host_port(host, port))
}

/// Whether the host of `host:port` resolves.
pub(super) fn look_up(address: &str) -> bool {
    address.to_socket_addrs().is_ok()
}

/// Fails with Kafka's error unless some host resolves within `time_limit`: a mistyped name must not use up a call's
/// whole timeout. Connections resolve the names again.
pub(super) fn resolve(
    addresses: &[String],
    time_limit: Duration,
    mut resolves: impl FnMut(&str) -> bool,
) -> Result<(), String> {
    let start = Instant::now();
    while !addresses.iter().any(|address| resolves(address)) {
        if start.elapsed() < time_limit {
            std::thread::sleep(LOOKUP_PAUSE);
            continue;
        }
        for address in addresses {
            let (host, _) = split_authority(address);
            let why = format!(
                "Couldn't resolve server {address} from bootstrap.servers as DNS resolution failed for {host}"
            );
            crate::output::warn(&why);
        }
        return Err("No resolvable bootstrap urls given in bootstrap.servers".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_config::SecurityProtocol;

    fn read(entry: &str) -> Result<String, String> {
        addresses(&[entry.to_owned()], Choice::Default).map(|found| found.concat())
    }

    #[test]
    fn forms_of_addresses() {
        for (entry, address) in [
            ("h:1", "h:1"),
            ("PLAINTEXT://h.x-y:9092", "h.x-y:9092"),
            ("INSIDE://h:1", "h:1"),
            ("[::1]:1", "[::1]:1"),
            ("::1:1", "[::1]:1"),
            ("my_host:0", "my_host:0"),
            (":9092", "localhost:9092"),
        ] {
            assert_eq!(read(entry).as_deref(), Ok(address), "{entry}");
        }
    }

    #[test]
    fn invalid_addresses_get_kafkas_errors() {
        for entry in ["h", "h:", "h:x", "h:+1", "http://h:1/", "h:1 i:2", "h:1;i:2", "größe:1", ""]
        {
            let says = format!("Invalid url in bootstrap.servers: {entry}");
            assert_eq!(read(entry), Err(says), "{entry}");
        }
        assert_eq!(read("h:99999"), Err("Invalid port in bootstrap.servers: h:99999".to_owned()));
    }

    #[test]
    fn a_tls_address_is_not_used_in_plaintext() {
        assert!(read("SSL://h:1").is_err() && read("sasl_plaintext://h:1").is_err());
        let plain =
            addresses(&["SSL://h:1".to_owned()], Choice::Given(SecurityProtocol::Plaintext));
        assert_eq!(plain, Ok(vec!["h:1".to_owned()]));
    }

    #[test]
    fn at_least_one_host_must_resolve() {
        let addresses = ["a:1".to_owned(), "b:1".to_owned()];
        assert_eq!(resolve(&addresses, Duration::ZERO, |address| address == "b:1"), Ok(()));
        let says = resolve(&addresses, Duration::ZERO, |_| false).expect_err("none is known");
        assert!(says.starts_with("No resolvable bootstrap urls"), "{says}");
        let mut answers = [false, false, true].into_iter();
        assert_eq!(resolve(&addresses, Duration::MAX, |_| answers.next() == Some(true)), Ok(()));
    }
}
