//! The entries of `bootstrap.servers` as addresses. Looks up no name.

use super::security::{self, Choice};
use crate::types::host_port;

/// `host:port` of each entry, which may begin with a protocol such as `PLAINTEXT://`. The error is what Kafka says.
///
/// Kafka passes over that protocol. Here one that needs TLS or SASL is refused, unless the settings choose the
/// protocol: the user must not take the connection for a secure one.
pub(super) fn addresses(entries: &[String], protocol: Choice) -> Result<Vec<String>, String> {
    let parse = |entry: &String| {
        let (scheme, host, port) =
            parts(entry).ok_or_else(|| format!("Invalid url in bootstrap.servers: {entry}"))?;
        if protocol == Choice::Default && security::is_secure(scheme) {
            return Err(format!(
                "Invalid url in bootstrap.servers: {entry}: set {}, which is PLAINTEXT otherwise",
                security::PROTOCOL
            ));
        }
        let port: u16 =
            port.parse().map_err(|_| format!("Invalid port in bootstrap.servers: {entry}"))?;
        // Java takes a missing host for the local one.
        let host = if host.is_empty() { "localhost" } else { host };
        Ok(host_port(host, port))
    };
    entries.iter().map(parse).collect()
}

/// The protocol, which may be missing, the host without brackets, and the digits of the port.
fn parts(entry: &str) -> Option<(&str, &str, &str)> {
    let is_word = |text: &str, extra: &str| {
        text.chars().all(|letter| letter.is_ascii_alphanumeric() || extra.contains(letter))
    };
    let (scheme, rest) = match entry.split_once("://") {
        Some((scheme, rest)) if is_word(scheme, "-%._") => (scheme, rest),
        Some(_) => return None,
        None => ("", entry),
    };
    let (host, port) = rest.rsplit_once(':')?;
    let host = host.strip_prefix('[').unwrap_or(host);
    let host = host.strip_suffix(']').unwrap_or(host);
    let is_port = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    (is_port && is_word(host, "-%._:")).then_some((scheme, host, port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SecurityProtocol;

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
    fn refusals_are_kafkas() {
        for entry in ["h", "h:", "h:x", "h:+1", "http://h:1/", "h:1 i:2", "h:1;i:2", "größe:1", ""]
        {
            let says = format!("Invalid url in bootstrap.servers: {entry}");
            assert_eq!(read(entry), Err(says), "{entry}");
        }
        assert_eq!(read("h:99999"), Err("Invalid port in bootstrap.servers: h:99999".to_owned()));
    }

    #[test]
    fn an_address_for_tls_is_no_plain_one() {
        assert!(read("SSL://h:1").is_err() && read("sasl_plaintext://h:1").is_err());
        let plain =
            addresses(&["SSL://h:1".to_owned()], Choice::Given(SecurityProtocol::Plaintext));
        assert_eq!(plain, Ok(vec!["h:1".to_owned()]));
    }
}
