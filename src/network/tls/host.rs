//! Whether a certificate was made for a host. The rules are those of Java's `HTTPS`, which Kafka's clients use:
//!
//! * An IP address must be among the certificate's IP alternative names.
//! * A host name must be among the certificate's DNS names. The common name counts only if there are none.
//! * `*` stands for any letters within one part of a name: `*.example.com`, `kafka-*.example.com`.

use rustls::pki_types::{IpAddr, ServerName};

use super::certificate::Certificate;
use super::name;

/// Checks that the certificate is valid for `host`. The error lists the names that it is valid for.
pub(super) fn check(certificate: &Certificate<'_>, host: &ServerName<'_>) -> Result<(), String> {
    let names = || certificate.alternative_names();
    let is_for_host = match host {
        ServerName::IpAddress(IpAddr::V4(address)) => {
            names().any(|name| name.ip() == Some(address.as_ref().as_slice()))
        }
        ServerName::IpAddress(IpAddr::V6(address)) => {
            names().any(|name| name.ip() == Some(address.as_ref().as_slice()))
        }
        ServerName::DnsName(host) if names().any(|name| name.dns().is_some()) => {
            names().any(|name| name.dns().is_some_and(|name| fits(host.as_ref(), name)))
        }
        // Without any DNS name, the common name counts.
        ServerName::DnsName(host) => {
            name::common_name(&certificate.subject).is_some_and(|name| fits(host.as_ref(), &name))
        }
        _ => false,
    };
    if is_for_host {
        return Ok(());
    }

    let subject = certificate.subject_text();
    let names: Vec<String> = names().take(NAMES_SHOWN_MAX).map(|name| name.to_string()).collect();
    let names = if names.is_empty() { "no alternative names".to_owned() } else { names.join(", ") };
    Err(format!("the certificate of {subject} ({names}) is not for the host {}", host.to_str()))
}

const NAMES_SHOWN_MAX: usize = 10;

/// Whether `host` matches a name of a certificate, label by label.
fn fits(host: &str, pattern: &str) -> bool {
    let host = host.trim_end_matches('.');
    let pattern = pattern.trim_end_matches('.');
    // A wildcard in the last label of a host name would match whole top-level domains.
    let is_wide = pattern.rfind('*').is_some_and(|last| !pattern[last..].contains('.'));
    if is_wide {
        return false;
    }

    let mut patterns = pattern.split('.');
    let all_parts_fit =
        host.split('.').all(|part| patterns.next().is_some_and(|pattern| part_fits(part, pattern)));
    all_parts_fit && patterns.next().is_none()
}

/// Whether one label of a host matches a label of a pattern, in which `*` stands for any letters.
fn part_fits(part: &str, pattern: &str) -> bool {
    let part = part.to_ascii_lowercase();
    let pattern = pattern.to_ascii_lowercase();
    let Some((first, rest)) = pattern.split_once('*') else { return part == pattern };
    let Some(mut part) = part.strip_prefix(first) else { return false };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    for piece in middle.split('*') {
        let Some(start) = part.find(piece) else { return false };
        part = &part[start + piece.len()..];
    }
    part.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::fits;

    #[test]
    fn patterns() {
        for (host, pattern) in [
            ("node.test", "NODE.test"),
            ("node.test.", "node.test"),
            ("x.a.test", "*.a.test"),
            ("a.test", "*.test"),
            ("node-1.b.test", "node-*.b.test"),
            ("x.c.y.test", "*.c.*.test"),
            ("abcde.test", "a*c*e.test"),
        ] {
            assert!(fits(host, pattern), "{host} {pattern}");
        }
        for (host, pattern) in [
            ("x.y.a.test", "*.a.test"),
            ("a.test", "*.a.test"),
            ("nn", "n*"),
            ("nn", "*"),
            ("x.test", "x.*"),
            ("ab.test", "ab*b.test"),
            ("node.test", "node"),
            ("node", "node.test"),
            ("", "node"),
        ] {
            assert!(!fits(host, pattern), "{host} {pattern}");
        }
    }
}
