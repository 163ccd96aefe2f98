//! Chooses the proxy for a URL: by Java's system properties if one is set for its protocol, else by the usual
//! environment variables. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::url::{Url, unescaped};
use vltava_protocol::types::{host_port, without_brackets};

const JAVA_PROPERTIES: [&str; 7] = [
    "http.proxyHost",
    "http.proxyPort",
    "https.proxyHost",
    "https.proxyPort",
    "proxyHost",
    "proxyPort",
    "http.nonProxyHosts",
];
const VARIABLES: [&str; 6] =
    ["http_proxy", "HTTP_PROXY", "https_proxy", "HTTPS_PROXY", "no_proxy", "NO_PROXY"];

/// The system properties and environment variables about proxies. They may contain passwords, so they are never shown.
#[derive(Default)]
pub(super) struct Proxies(BTreeMap<&'static str, String>);

pub(super) struct Proxy {
    pub(super) url: Url,
    /// The value of `Proxy-Authorization`.
    pub(super) authorization: Option<String>,
    /// The system property or environment variable that names the proxy.
    pub(super) setting: &'static str,
}

impl Proxies {
    pub(super) fn read(
        property: &dyn Fn(&str) -> Option<String>,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Self {
        let mut values = BTreeMap::new();
        for name in JAVA_PROPERTIES {
            if let Some(value) = property(name) {
                values.insert(name, value);
            }
        }
        for name in VARIABLES {
            if let Some(value) = variable(name) {
                values.insert(name, value);
            }
        }
        Self(values)
    }

    /// Forgets the variables that name a proxy for `http:`.
    pub(super) fn forget_plain_variables(&mut self) {
        self.0.retain(|name, _| !name.eq_ignore_ascii_case("http_proxy"));
    }

    /// The first of these settings that is not empty, with its value.
    fn first(&self, names: &[&'static str]) -> Option<(&'static str, &str)> {
        names.iter().find_map(|name| {
            let value = self.0.get(name)?.trim();
            (!value.is_empty()).then_some((*name, value))
        })
    }

    /// Returns the proxy on the way to `url`, or `None` for a direct connection. Java's system
    /// properties take precedence over the environment variables, and each kind has its own list of
    /// exempt hosts. An error names a setting that cannot be used.
    pub(super) fn choose(&self, url: &Url) -> Result<Option<Proxy>, String> {
        let (host_property, port_property, variables) = if url.is_secure {
            ("https.proxyHost", "https.proxyPort", ["https_proxy", "HTTPS_PROXY"])
        } else {
            ("http.proxyHost", "http.proxyPort", ["http_proxy", "HTTP_PROXY"])
        };

        let java_proxy = self.first(&[host_property, "proxyHost"]);
        let (setting, address) = if let Some((setting, proxy_host)) = java_proxy {
            if self.is_direct_in_java(&url.host) {
                return Ok(None);
            }
            let default = if url.is_secure { "443" } else { "80" };
            let port = self.first(&[port_property, "proxyPort"]).map_or(default, |(_, port)| port);
            (setting, host_port(without_brackets(proxy_host), port))
        } else if let Some((setting, address)) = self.first(&variables) {
            if self.is_direct_by_variables(url) {
                return Ok(None);
            }
            (setting, address.to_owned())
        } else {
            return Ok(None);
        };

        let proxy = Proxy::parse(setting, &address);
        proxy.map(Some).ok_or_else(|| format!("{setting} is ignored: it is not http://HOST:PORT"))
    }

    /// Whether `url` bypasses a proxy of the environment: it is on this machine, or in `NO_PROXY`.
    fn is_direct_by_variables(&self, url: &Url) -> bool {
        let list = self.first(&["no_proxy", "NO_PROXY"]).map_or("", |(_, list)| list);
        let mut entries = list.split([',', ' ']).filter(|entry| !entry.is_empty());
        is_local(&url.host) || entries.any(|entry| is_exempt(entry, url))
    }

    /// Whether Java would bypass the proxy for `host`. Java adds this machine to the bypass list, unless the list is
    /// set and empty.
    fn is_direct_in_java(&self, host: &str) -> bool {
        let Some(list) = self.0.get("http.nonProxyHosts") else { return is_local(host) };
        let host = host.to_ascii_lowercase();
        !list.is_empty()
            && (is_local(&host)
                || list.split('|').any(|pattern| matches_java_pattern(&host, pattern)))
    }
}

/// Whether `host`, in lower case, matches an entry of `http.nonProxyHosts`, which may begin or end
/// with `*`.
fn matches_java_pattern(host: &str, pattern: &str) -> bool {
    let pattern = without_brackets(pattern.trim()).to_ascii_lowercase();
    let bare = pattern.trim_matches('*');
    match (pattern.starts_with('*'), pattern.ends_with('*')) {
        (true, true) => host.contains(bare),
        (true, false) => host.ends_with(bare),
        (false, true) => host.starts_with(bare),
        (false, false) => host == bare,
    }
}

impl Proxy {
    /// Reads `[http://][USER:PASSWORD@]HOST[:PORT]`.
    fn parse(setting: &'static str, address: &str) -> Option<Self> {
        let (protocol, rest) = address.split_once("://").unwrap_or(("http", address));
        let (user, host) = match rest.rsplit_once('@') {
            Some((user, host)) => (Some(user), host),
            None => (None, rest),
        };
        let url = Url::parse(&format!("{protocol}://{host}")).filter(|url| !url.is_secure)?;
        let authorization = user.map(|user| {
            let colon = if user.contains(':') { "" } else { ":" };
            format!("Basic {}", STANDARD.encode(unescaped(user) + colon))
        });
        Some(Self { url, authorization, setting })
    }
}

fn is_local(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

/// Whether an entry of `NO_PROXY` fits: `*`, a network, or an address or a domain, each with a port or without.
fn is_exempt(entry: &str, url: &Url) -> bool {
    if let Some((network, bits)) = entry.split_once('/') {
        return is_in_network(&url.host, network, bits).unwrap_or(false);
    }
    let port = format!(":{}", url.port);
    let without_port = entry.strip_suffix(&port).unwrap_or(entry);
    let name = without_brackets(without_port).trim_start_matches(['*', '.']).to_ascii_lowercase();
    let host = url.host.to_ascii_lowercase();
    entry == "*" || host == name || host.ends_with(&format!(".{name}"))
}

/// Whether `host` is an address whose first `bits` bits are those of `network`. Returns `None` if
/// they are no addresses of the same family.
fn is_in_network(host: &str, network: &str, bits: &str) -> Option<bool> {
    let same_bits = match (host.parse::<IpAddr>().ok()?, network.parse::<IpAddr>().ok()?) {
        (IpAddr::V4(left), IpAddr::V4(right)) => (left.to_bits() ^ right.to_bits()).leading_zeros(),
        (IpAddr::V6(left), IpAddr::V6(right)) => (left.to_bits() ^ right.to_bits()).leading_zeros(),
        _ => return None,
    };
    Some(same_bits >= bits.parse::<u32>().ok()?)
}

#[cfg(test)]
impl Proxies {
    /// Builds the settings from one list of system properties and environment variables.
    pub(super) fn from_settings(settings: &[(&str, &str)]) -> Self {
        let find = |name: &str| {
            settings.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned())
        };
        Self::read(&find, &find)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The proxy's host and port, `direct`, or the error.
    fn way(settings: &[(&str, &str)], url: &str) -> String {
        match Proxies::from_settings(settings).choose(&Url::parse(url).expect("an address")) {
            Ok(Some(proxy)) => format!("{}:{}", proxy.url.host, proxy.url.port),
            Ok(None) => "direct".to_owned(),
            Err(why) => why,
        }
    }

    #[test]
    fn java_properties_override_environment_variables() {
        let settings = [
            ("https.proxyHost", "java"),
            ("http.nonProxyHosts", "*.inner.test|10.*"),
            ("HTTPS_PROXY", "other:1"),
            ("HTTP_PROXY", "http://plain:3128/"),
        ];
        for (url, expected) in [
            ("https://idp.test", "java:443"),
            ("http://idp.test", "plain:3128"),
            ("https://idp.Inner.test", "direct"),
            ("https://10.1.2.3", "direct"),
            ("https://localhost", "direct"),
        ] {
            assert_eq!(way(&settings, url), expected, "{url}");
        }
        let all = [("proxyHost", "p"), ("proxyPort", "8"), ("http.nonProxyHosts", "")];
        assert_eq!(way(&all, "http://127.0.0.1"), "p:8");
    }

    #[test]
    fn no_proxy_names_domains_ports_and_networks() {
        let exempt = "inner.test, .svc,store:9000,10.0.0.0/8,fd00::/8,[2001:db8::1]";
        let settings = [("https_proxy", "p:1"), ("NO_PROXY", exempt)];
        for direct in [
            "inner.test",
            "a.inner.test",
            "a.svc",
            "store:9000",
            "10.9.9.9",
            "[fd00::7]",
            "[2001:db8::1]",
            "[::1]",
        ] {
            assert_eq!(way(&settings, &format!("https://{direct}")), "direct", "{direct}");
        }
        for far in ["winner.test", "store", "11.0.0.1", "[fe00::7]"] {
            assert_eq!(way(&settings, &format!("https://{far}")), "p:1", "{far}");
        }
        assert_eq!(way(&[("https_proxy", "p:1"), ("no_proxy", "*")], "https://a"), "direct");
    }

    #[test]
    fn an_unusable_proxy_is_named_without_its_password() {
        let why = way(&[("HTTPS_PROXY", "socks5://ann:secret@p:1")], "https://a");
        assert!(why.contains("HTTPS_PROXY") && !why.contains("secret"), "{why}");
    }
}
