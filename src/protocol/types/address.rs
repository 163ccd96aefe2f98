//! Addresses and lists as people write them in settings and options. Every module reads them with these functions, so
//! that a text means the same everywhere. No name is resolved here.

use std::fmt;

/// `host:port`, with brackets around an IPv6 address, as configurations and URLs have it.
pub fn host_port(host: &str, port: impl fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// `[PROTOCOL://]host:port`, in the forms that Kafka takes. It is displayed without the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address<'a> {
    /// The text before `://`, or empty.
    pub protocol: &'a str,
    /// The host without brackets. It may be empty.
    pub host: &'a str,
    pub port: u16,
}

/// The reason why a text is not an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadAddress {
    /// The text is not `host:port`.
    Form,
    /// The port is above 65535.
    Port,
}

impl<'a> Address<'a> {
    /// Reads an address. Spaces around it and the brackets of an IPv6 address are optional.
    pub fn parse(text: &'a str) -> Result<Self, BadAddress> {
        let address = Self::with_any_protocol(text)?;
        if is_word(address.protocol, b"-%._") { Ok(address) } else { Err(BadAddress::Form) }
    }

    /// Reads `NAME://host:port`. The name of a listener is required, and may have any characters.
    pub fn parse_listener(text: &'a str) -> Option<Self> {
        if !text.contains("://") {
            return None;
        }
        Self::with_any_protocol(text).ok()
    }

    /// Reads the address of an HTTP listener, which may end with a slash as URLs do.
    pub fn parse_http(text: &'a str) -> Option<Self> {
        let text = text.trim();
        Self::parse(text.strip_suffix('/').unwrap_or(text)).ok()
    }

    fn with_any_protocol(text: &'a str) -> Result<Self, BadAddress> {
        let text = text.trim();
        let (protocol, rest) = text.split_once("://").unwrap_or(("", text));
        let (host, port) = rest.rsplit_once(':').ok_or(BadAddress::Form)?;
        let host = without_brackets(host);
        if port.is_empty() || !is_digits(port) || !is_word(host, b"-%._:") {
            return Err(BadAddress::Form);
        }
        Ok(Self { protocol, host, port: port.parse().map_err(|_| BadAddress::Port)? })
    }
}

impl fmt::Display for Address<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&host_port(self.host, self.port))
    }
}

/// Splits `host[:port]` as it appears in a URL, a header, or `krb5.conf`. Returns the host without
/// brackets, and the text of the port if there is one. An IPv6 address needs brackets to have a port.
pub fn split_authority(text: &str) -> (&str, Option<&str>) {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    (host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port)
}

/// A host without the brackets of an IPv6 address. As in Kafka, either of them may be missing.
pub fn without_brackets(host: &str) -> &str {
    let host = host.strip_prefix('[').unwrap_or(host);
    host.strip_suffix(']').unwrap_or(host)
}

/// Splits a list at its commas, and trims the items. Empty items are kept, for callers that refuse
/// them as Kafka does.
pub fn list_entries(text: &str) -> impl Iterator<Item = &str> + Clone {
    text.split(',').map(str::trim)
}

/// The items of a list with commas, trimmed, without the empty ones.
pub fn list_items(text: &str) -> impl Iterator<Item = &str> + Clone {
    list_entries(text).filter(|item| !item.is_empty())
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether `text` has only ASCII letters, digits, and the characters in `others`.
fn is_word(text: &str, others: &[u8]) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || others.contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_of_addresses() {
        for (text, protocol, host, port) in [
            ("h:1", "", "h", 1),
            (" CONTROLLER://h-1.x_y:9093 ", "CONTROLLER", "h-1.x_y", 9093),
            ("SSL://[::1]:1", "SSL", "::1", 1),
            ("fe80::1%eth0:1", "", "fe80::1%eth0", 1),
            (":0", "", "", 0),
        ] {
            assert_eq!(Address::parse(text), Ok(Address { protocol, host, port }), "{text}");
        }
        for text in ["", "h", "h:", "h:+1", "h :1", "h:1/", "a b://h:1", "A://B://h:1", "[::1]"] {
            assert_eq!(Address::parse(text), Err(BadAddress::Form), "{text}");
        }
        assert_eq!(Address::parse("h:65536"), Err(BadAddress::Port));
        assert_eq!(Address::parse_listener("h:1"), None);
        assert_eq!(Address::parse_listener("a+b://:1").map(|it| it.protocol), Some("a+b"));
        let shown = Address::parse_http("http://[::]:8081/").map(|it| it.to_string());
        assert_eq!(shown.as_deref(), Some("[::]:8081"));
    }

    #[test]
    fn a_port_may_be_optional() {
        for (text, host, port) in [
            ("h", "h", None),
            ("h:88", "h", Some("88")),
            ("[::1]", "::1", None),
            ("::1", "::1", None),
            ("[::1]:88", "::1", Some("88")),
        ] {
            assert_eq!(split_authority(text), (host, port), "{text}");
        }
    }

    #[test]
    fn lists_are_trimmed() {
        assert_eq!(list_items(" a, ,b ,").collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(list_entries("a, ,b").collect::<Vec<_>>(), ["a", "", "b"]);
    }
}
