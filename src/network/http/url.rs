//! URLs that begin with `http://` or `https://`. Pure.

use std::fmt;
use std::net::IpAddr;

use oxiri::IriRef;

use vltava_protocol::types::split_authority;

/// An HTTP or HTTPS URL. It never contains a password.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Url {
    pub(super) is_secure: bool,
    pub(super) host: String,
    pub(super) port: u16,
    /// The path with the query.
    path: String,
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = if self.is_secure { "https" } else { "http" };
        write!(
            f,
            "{protocol}://{}{}",
            vltava_protocol::types::host_port(&self.host, self.port),
            self.path
        )
    }
}

impl Url {
    /// Reads an address that begins with `http://` or `https://`.
    pub fn parse(text: &str) -> Option<Self> {
        let (protocol, rest) = text.split_once("://")?;
        let is_secure = protocol.eq_ignore_ascii_case("https");
        if (!is_secure && !protocol.eq_ignore_ascii_case("http"))
            || !text.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return None;
        }

        let rest = rest.split('#').next()?;
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (host, port) = split_authority(authority);
        let port = port.map_or(Some(if is_secure { 443 } else { 80 }), |port| port.parse().ok())?;
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };

        let is_bare_ipv6 = host.contains(':') && !authority.starts_with('[');
        let is_host = !host.is_empty() && !is_bare_ipv6 && !host.contains(['@', '[', ']', '\\']);
        is_host.then(|| Self { is_secure, host: host.to_owned(), port, path })
    }

    /// The header `Host`.
    pub fn host(&self) -> String {
        let host = vltava_protocol::types::host_port(&self.host, self.port);
        let is_default = self.port == if self.is_secure { 443 } else { 80 };
        match host.rsplit_once(':') {
            Some((host, _)) if is_default => host.to_owned(),
            _ => host,
        }
    }

    /// The host, without its port and brackets.
    pub fn host_name(&self) -> &str {
        &self.host
    }

    /// Whether the URL begins with `https://`.
    pub const fn is_https(&self) -> bool {
        self.is_secure
    }

    /// Whether requests to this URL leave the machine in clear text.
    pub fn is_exposed(&self) -> bool {
        !self.is_secure && !is_loopback(&self.host)
    }

    /// The path with the query.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// The protocol, the host and the port, without a path.
    pub fn origin(&self) -> String {
        format!("{}://{}", if self.is_secure { "https" } else { "http" }, self.host())
    }

    /// Resolves the `Location` header of a response against this URL.
    pub(super) fn join(&self, location: &str) -> Option<Self> {
        // Servers leave characters such as `|` unescaped, which the library's check would refuse.
        let base = IriRef::parse_unchecked(self.to_string());
        Self::parse(base.resolve_unchecked(&IriRef::parse_unchecked(location)).as_str())
    }
}

/// Whether `host` can only be this machine. No name is looked up.
pub fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}

/// The text without its escapes, such as `%20`.
pub fn unescaped(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_http_to_another_machine_is_exposed() {
        let is_exposed = |text: &str| Url::parse(text).expect("an address").is_exposed();
        assert!(is_exposed("http://a.test") && is_exposed("http://localhost.a.test"));
        for text in ["https://a.test", "http://LOCALHOST:1", "http://127.0.0.2", "http://[::1]:1"] {
            assert!(!is_exposed(text), "{text}");
        }
    }

    #[test]
    fn a_redirection_may_be_relative() {
        let url = Url::parse("https://a.test/b/c/keys?x=1").expect("an address");
        for (location, whole) in [
            ("https://d.test:8443/e", "https://d.test:8443/e"),
            ("//d.test/e", "https://d.test:443/e"),
            ("/e?to=http://f", "https://a.test:443/e?to=http://f"),
            ("?y=2", "https://a.test:443/b/c/keys?y=2"),
            ("keys/", "https://a.test:443/b/c/keys/"),
            ("../../../e", "https://a.test:443/e"),
            ("d/../e/./f?g=../h|i", "https://a.test:443/b/c/e/f?g=../h|i"),
            ("/d/../e", "https://a.test:443/e"),
        ] {
            assert_eq!(url.join(location).map(|url| url.to_string()).as_deref(), Some(whole));
        }
        assert_eq!(url.join("file:///keys"), None);
    }
}
