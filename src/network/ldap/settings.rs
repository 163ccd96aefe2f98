//! The settings `ldap.*`. One that is not known is an error: a misspelled filter would let more users in.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ldap3_proto::proto::{LdapFilter, LdapSearchScope};
use percent_encoding::percent_decode_str;

use super::filter;
use super::members::Members;
use crate::dependency::Secret;
use crate::http::is_loopback;
use crate::tls;

const URL: &str = "java.naming.provider.url";
pub(super) const PASSWORD: &str = "ldap.java.naming.security.credentials";

/// The beginnings of settings that are accepted without being read: they only tune Java.
const IGNORED: [&str; 3] = ["com.sun.jndi.", "java.naming.factory.", "retry.backoff."];

/// One server.
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
    /// Whether TLS begins at once, as with `ldaps:`.
    pub(super) has_tls: bool,
}

/// The place and the kind of users or of groups.
pub(super) struct Search {
    pub(super) base: String,
    pub(super) scope: LdapSearchScope,
    pub(super) class: LdapFilter,
    /// The further condition of the settings.
    pub(super) filter: Option<LdapFilter>,
    pub(super) name_attribute: String,
}

/// The settings. They hold a password, so they are never shown.
pub(super) struct Settings {
    pub(super) servers: Vec<Address>,
    pub(super) start_tls: bool,
    pub(super) tls: Arc<tls::Client>,
    /// The name and the password for searches; none if they are anonymous.
    pub(super) account: Option<(String, Secret)>,
    pub(super) users: Search,
    /// None if groups do not count.
    pub(super) groups: Option<Search>,
    pub(super) members: Members,
    /// Whether the settings count on the groups behind referrals.
    pub(super) wants_referrals: bool,
    pub(super) page_size: i64,
    pub(super) refresh: Duration,
    pub(super) retry_timeout: Duration,
}

/// The settings that have not been read yet, without `ldap.`.
struct Unread(BTreeMap<String, String>);

impl Unread {
    fn take(&mut self, key: &str) -> Option<String> {
        self.0.remove(key).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
    }

    fn text(&mut self, key: &str, default: &str) -> String {
        self.take(key).unwrap_or_else(|| default.to_owned())
    }

    /// A number. As in Confluent Platform, 0 asks for the default.
    fn number(&mut self, key: &str, default: u32) -> Result<u32, String> {
        match self.text(key, "0").parse() {
            Ok(0) => Ok(default),
            number => number.map_err(|_| format!("ldap.{key} must be a positive number")),
        }
    }

    /// The value in lower case. The first of `values` is the default.
    fn one_of(&mut self, key: &str, values: &[&str]) -> Result<String, String> {
        let value = self.text(key, values[0]).to_lowercase();
        if values.contains(&value.as_str()) {
            Ok(value)
        } else {
            Err(format!("ldap.{key} must be {}", values.join(" or ")))
        }
    }

    /// Reads the settings of the search for `kind`, which is `user` or `group`. `defaults` has its
    /// base, its object class and its name attribute. `root` is the name from the server's URL.
    fn search(&mut self, kind: &str, defaults: [&str; 3], root: &str) -> Result<Search, String> {
        let [base, class, name] = defaults;
        let class = self.text(&format!("{kind}.object.class"), class);
        let class = LdapFilter::Equality("objectClass".to_owned(), class);
        let filter =
            match self.take(&format!("{kind}.search.filter")) {
                Some(text) => Some(filter::parse(&text).ok_or_else(|| {
                    format!("ldap.{kind}.search.filter is not a filter of RFC 4515")
                })?),
                None => None,
            };

        let scope = match &*self.one_of(&format!("{kind}.search.scope"), &["1", "0", "2"])? {
            "0" => LdapSearchScope::Base,
            "1" => LdapSearchScope::OneLevel,
            _ => LdapSearchScope::Subtree,
        };

        let base = self.text(&format!("{kind}.search.base"), base);
        let base = if root.is_empty() { base } else { format!("{base},{root}") };
        let name_attribute = self.text(&format!("{kind}.name.attribute"), name);
        Ok(Search { base, scope, class, filter, name_attribute })
    }
}

/// The server of a URL, and the name below which its searches are.
fn address(url: &str, has_tls: bool) -> Option<(Address, String)> {
    let (scheme, rest) = url.split_once("://")?;
    let (has_tls, port) = match &*scheme.to_lowercase() {
        "ldap" => (has_tls, if has_tls { 636 } else { 389 }),
        "ldaps" => (true, 636),
        _ => return None,
    };

    let (authority, root) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, port.parse().ok()?),
        _ => (authority, port),
    };
    let root = percent_decode_str(root).decode_utf8().ok()?.into_owned();
    if host.is_empty() || host.contains('@') {
        return None;
    }
    Some((Address { host: host.to_owned(), port, has_tls }, root))
}

impl Settings {
    /// Reads the settings in `given`, whose keys lack the prefix `ldap.`. `has_groups` says whether
    /// the groups of users are to be looked up. An error never contains a secret.
    pub(super) fn read(given: &BTreeMap<String, String>, has_groups: bool) -> Result<Self, String> {
        let tls = tls::Client::load(&|key: &str| given.get(key).cloned())
            .map_err(|why| format!("the settings ldap.ssl.*: {why}"))?;
        // Each setting is taken out of `unread`. What is left at the end is unknown.
        let mut unread = Unread(given.clone());

        // `one_of` returns the first of its values if the setting is absent.
        let has_tls =
            unread.one_of("java.naming.security.protocol", &["plaintext", "ssl"])? == "ssl";
        let urls = unread.take(URL).ok_or_else(|| format!("ldap.{URL} is missing"))?;
        let servers: Option<Vec<_>> =
            urls.split_whitespace().map(|url| address(url, has_tls)).collect();
        let servers = servers.ok_or_else(|| {
            format!("ldap.{URL} must have addresses such as ldaps://host:636, separated by spaces")
        })?;
        // The base DN in the path of the first URL. All searches are below it.
        let root = servers.first().map(|(_, root)| root.clone()).unwrap_or_default();

        // The values of these three settings are only checked.
        unread.one_of("java.naming.security.authentication", &["simple", "none"])?;
        // The caller has already read this one, and passes it as `has_groups`.
        unread.one_of("group.authorization.enable", &["true", "false"])?;
        unread.one_of("search.mode", &["groups"])?;

        let name = unread.take("java.naming.security.principal");
        let account = match (name, unread.take("java.naming.security.credentials")) {
            (Some(name), Some(password)) => Some((name, Secret::new(PASSWORD, password))),
            (None, None) => None,
            _ => {
                return Err(
                    "ldap.java.naming.security.principal and .credentials need each other".into()
                );
            }
        };

        // The defaults of a search are its base, its object class, and the attribute with the name.
        let groups = unread.search("group", ["ou=groups", "groupOfNames", "cn"], &root)?;
        // The pattern is taken in any case, so that it does not count as unsupported.
        let pattern = unread.take("group.member.attribute.pattern");
        let pattern = if has_groups { pattern } else { None };
        let settings = Self {
            servers: servers.into_iter().map(|(server, _)| server).collect(),
            start_tls: unread.one_of("starttls.enable", &["false", "true"])? == "true",
            // `watched` has the node report the certificates when they are about to expire.
            tls: tls.watched("connections to LDAP".to_owned(), tls::Role::Outbound),
            account,
            users: unread.search("user", ["ou=users", "person", "uid"], &root)?,
            groups: has_groups.then_some(groups),
            members: Members::new(
                unread.text("group.member.attribute", "member"),
                pattern.as_deref(),
            )?,
            wants_referrals: !unread
                .text("java.naming.referral", "throw")
                .eq_ignore_ascii_case("ignore"),
            page_size: unread.number("search.page.size", 100)?.into(),
            refresh: Duration::from_millis(unread.number("refresh.interval.ms", 45_000)?.into()),
            retry_timeout: Duration::from_millis(
                unread.number("retry.timeout.ms", 86_400_000)?.into(),
            ),
        };

        if unread.one_of("plaintext.passwords", &["false", "true"])? == "false" {
            settings.check_is_private()?;
        }

        // A cached answer is renewed after `refresh`, and dropped if it is still unconfirmed after
        // `retry_timeout`. Dropping it ends the user's logins, so there must be time to retry.
        if settings.retry_timeout < 2 * settings.refresh {
            return Err(
                "ldap.retry.timeout.ms must be at least twice ldap.refresh.interval.ms".into()
            );
        }

        let is_known = |key: &str| {
            key.starts_with("ssl.") || IGNORED.iter().any(|start| key.starts_with(start))
        };
        match unread.0.keys().find(|key| !is_known(key)) {
            Some(key) => Err(format!("ldap.{key} is not supported: see docs/secure/ldap.md")),
            None => Ok(settings),
        }
    }

    /// Fails if others on the network could read the passwords for a server, or forge its answers.
    fn check_is_private(&self) -> Result<(), String> {
        let is_exposed =
            |server: &&Address| !self.start_tls && !server.has_tls && !is_loopback(&server.host);
        let Some(Address { host, .. }) = self.servers.iter().find(is_exposed) else {
            return Ok(());
        };
        Err(format!(
            "ldap.{URL}: passwords would go to {host} in clear text. Use ldaps:// or \
             ldap.starttls.enable=true, or set ldap.plaintext.passwords=true to allow it"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_leave_the_machine_in_clear_text_only_with_consent() {
        let refusal = |urls: &str, turned_on: &[&str]| {
            let mut given = BTreeMap::from([(URL.to_owned(), urls.to_owned())]);
            given.extend(turned_on.iter().map(|key| ((*key).to_owned(), "true".to_owned())));
            Settings::read(&given, false).err()
        };
        let why = refusal("ldaps://a.test ldap://b.test", &[]).expect("it is refused");
        assert!(why.contains("b.test") && why.contains("ldap.plaintext.passwords=true"), "{why}");
        assert_eq!(refusal("ldaps://a.test ldap://127.0.0.1 ldap://[::1]:389", &[]), None);
        assert_eq!(refusal("ldap://b.test", &["starttls.enable"]), None);
        assert_eq!(refusal("ldap://b.test", &["plaintext.passwords"]), None);
    }
}
