//! The settings of a link, which users know as a "cluster mirror": how to connect to a source cluster,
//! and which of its topics, groups and other metadata to copy into this one, the destination.
//!
//! Usually the destination connects to the source. Where it cannot, the source has a link of its own,
//! an *offer*, which opens the connections for the destination to use. Values only.

use std::collections::BTreeMap;
use std::fmt;

use crate::re2;
use crate::types::{Address, list_items};

/// The addresses of the source.
pub const BOOTSTRAP: &str = "bootstrap.servers";
/// The security protocol of connections to the source.
pub const PROTOCOL: &str = "security.protocol";
/// The bytes per second that each broker fetches over the link.
pub const THROTTLE: &str = "mirror.throttle.bytes.per.second";
/// The interval between refreshes of the source's leaders and partitions.
pub const REFRESH_MS: &str = "mirror.metadata.refresh.interval.ms";
/// The interval between syncs of settings, ACLs and offsets.
pub const SYNC_MS: &str = "mirror.sync.interval.ms";
/// Whether quotas are copied.
pub const QUOTAS: &str = "mirror.quotas.enable";
/// Whether schemas are copied.
pub const SCHEMAS: &str = "mirror.schemas.enable";
/// Whether a mirror truncates the records that its source has lost, instead of failing.
pub const FOLLOW_LOSSES: &str = "mirror.follow.source.losses";
/// Whether a partition with masked tags may be emptied and copied again, although the copies may lack fields.
pub const REPLACE_MASKED: &str = "mirror.replace.masked.topics";
/// Whether a graceful stop may finish although records have arrived without their masked fields.
pub const ACCEPT_MASKED: &str = "mirror.accept.masked.records";
/// Whether topics are mirrored although their schema ids mean other schemas in this cluster's default context.
pub const ACCEPT_CONFLICTS: &str = "mirror.accept.schema.conflicts";
/// Whether topics are mirrored from a source with an authorizer into a cluster without one.
pub const ACCEPT_OPEN: &str = "mirror.accept.open.access";
/// The topic of the source's schema registry.
pub const SCHEMAS_TOPIC: &str = "mirror.schemas.topic";
/// The address and principal of the user whose rights the metadata sync uses. Brokers set it, and never list it.
pub const OWNER: &str = "mirror.owner";

/// The text that the names of the link's topics get in front. It never changes.
pub const PREFIX: &str = "mirror.topic.prefix";
/// The beginning of the settings that the link's new topics get in the place of their source's.
pub const TOPIC_CONFIG: &str = "mirror.topic.config.";
/// At the destination: the principal whose connections the link uses, because it opens none itself.
pub const OPENED_BY: &str = "mirror.opened.by";
/// At the source: the listener that serves the destination over the connections that this link opens.
pub const OFFER_LISTENER: &str = "mirror.offer.listener";
/// At the source: the only principal that is served over them.
pub const OFFER_USER: &str = "mirror.offer.user";
/// The address that stands for any broker which has opened a connection.
pub const ANY_BROKER: &str = "source:0";
const SUBJECTS: &str = "mirror.schemas.include";

/// The topics that may be mirrored although the source has their records in object storage.
pub const REMOTE_TOPICS: &str = "mirror.remote.topics.include";
/// Whether the topics that are tiered at the source are mirrored, and tiered here too.
pub const TIERED: &str = "mirror.tiered.topics.enable";
/// The setting that makes a topic tiered.
pub const REMOTE_STORAGE: &str = "remote.storage.enable";
/// The topic settings, also of other vendors, that put records in object storage, each with the name for that kind of
/// topic.
pub const REMOTE_SWITCHES: [(&str, &str); 4] = [
    ("diskless.enable", "diskless"),
    (REMOTE_STORAGE, "tiered"),
    ("confluent.tier.enable", "tiered"),
    ("redpanda.remote.write", "tiered"),
];

/// The settings that are numbers, each with its least value and its default.
const NUMBERS: [(&str, i64, i64); 3] =
    [(THROTTLE, 1, i64::MAX), (REFRESH_MS, 100, 30_000), (SYNC_MS, 100, 30_000)];
/// The settings that are lists of regular expressions.
const FILTERS: [&str; 9] = [
    SUBJECTS,
    REMOTE_TOPICS,
    "mirror.topic.properties.exclude",
    "mirror.topics.include",
    "mirror.topics.exclude",
    "mirror.groups.include",
    "mirror.groups.exclude",
    "mirror.acls.include",
    "mirror.acls.exclude",
];
const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
/// The suffixes of the TLS and SASL settings whose values may be shown. All others count as secrets.
const PUBLIC_SUFFIXES: [&str; 7] =
    [".mechanism", ".location", ".type", ".algorithm", ".protocol", ".protocols", ".name"];
/// The secrets that are sent to the source, or used to get a token for it.
const CREDENTIALS: [&str; 3] = [
    "sasl.jaas.config",
    "sasl.oauthbearer.assertion.private.key.passphrase",
    "sasl.oauthbearer.client.credentials.client.secret",
];
/// The prefixes of the settings that decide where and how the credentials are sent.
const ROUTE_PREFIXES: [&str; 7] = [
    BOOTSTRAP,
    OPENED_BY,
    PROTOCOL,
    "sasl.mechanism",
    "sasl.oauthbearer.token.endpoint.url",
    "ssl.endpoint.identification.algorithm",
    "ssl.truststore.",
];
const SETTINGS_MAX: usize = 100;
/// The size limit of all settings of a link together. Every node keeps them in memory.
const LINK_BYTES_MAX: usize = 256 << 10;
const KEY_BYTES_MAX: usize = 200;
/// The longest value that a metadata record can have.
const VALUE_BYTES_MAX: usize = 32_767;

/// A mirror link: how to connect to a source cluster, and what to mirror from it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Link {
    /// The link's name, which follows the rules for topic names.
    pub name: String,
    /// The link's settings. When a link is described, the values of secrets are empty.
    pub settings: BTreeMap<String, String>,
}

impl fmt::Debug for Link {
    /// Omits the settings, which contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Link({})", self.name)
    }
}

fn is_security_setting(key: &str) -> bool {
    key.starts_with("ssl.") || key.starts_with("sasl.")
}

/// Whether the value of a link's setting is never shown.
pub fn is_secret(key: &str) -> bool {
    is_security_setting(key) && !PUBLIC_SUFFIXES.iter().any(|end| key.ends_with(end))
}

/// Returns the vendor's term for a topic whose settings put its records in object storage, or `None`
/// for other topics. `setting` looks up a setting of the topic.
pub fn remote_kind<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> Option<&'static str> {
    REMOTE_SWITCHES
        .into_iter()
        .find(|(key, _)| {
            setting(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
        })
        .map(|(_, kind)| kind)
}

/// The registry's context for the schemas of a link that renames topics.
pub fn context_of(link: &str) -> String {
    format!(".{link}")
}

/// Splits a list of regular expressions at its commas, and drops empty items.
///
/// A comma that is escaped, within any brackets, or within `\Q…\E` is part of its expression.
fn split_expressions(list: &str) -> Vec<&str> {
    let mut items = Vec::new();
    let mut item_start = 0;
    let mut position = 0;
    // The expected closing brackets, innermost last.
    let mut closers: Vec<char> = Vec::new();

    while let Some(letter) = list[position..].chars().next() {
        position += letter.len_utf8();
        let rest = &list[position..];
        let is_in_class = closers.last() == Some(&']');
        match letter {
            '\\' if rest.starts_with('Q') => position += length_through(rest, "\\E"),
            '\\' => position += rest.chars().next().map_or(0, char::len_utf8),
            // Skip a named class such as `[:alpha:]`, whose `]` does not end the class around it.
            '[' if is_in_class && rest.starts_with(':') && rest.contains(":]") => {
                position += length_through(rest, ":]");
            }
            _ if closers.last() == Some(&letter) => {
                closers.pop();
            }
            // Within a class, no other character has a meaning here.
            _ if is_in_class => {}
            '[' => {
                closers.push(']');
                // A `]` at the start of a character class is a literal.
                let literal = ["]", "^]"].into_iter().find(|start| rest.starts_with(start));
                position += literal.map_or(0, str::len);
            }
            '(' => closers.push(')'),
            // Skip a repetition such as `{2,3}`. Any other brace is a literal.
            '{' if continues_repetition(rest) => position += length_through(rest, "}"),
            ',' if closers.is_empty() => {
                items.push(&list[item_start..position - 1]);
                item_start = position;
            }
            _ => {}
        }
    }
    items.push(&list[item_start..]);

    items.into_iter().map(str::trim).filter(|item| !item.is_empty()).collect()
}

/// Returns the length of `text` up to and including the first `end`, or else its whole length.
fn length_through(text: &str, end: &str) -> usize {
    text.find(end).map_or(text.len(), |start| start + end.len())
}

/// Whether `rest`, which follows a `{`, has only digits and commas before its `}`.
fn continues_repetition(rest: &str) -> bool {
    rest.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == ',')
        .starts_with('}')
}

/// Compiles each regular expression in `list`.
fn compile_list(list: &str) -> Vec<re2::Pattern> {
    let compiled: Result<_, _> = split_expressions(list).into_iter().map(re2::compile).collect();
    // Earlier releases split at each comma, and may have stored a list that compiles only in that way.
    compiled
        .unwrap_or_else(|_| list_items(list).filter_map(|item| re2::compile(item).ok()).collect())
}

/// Selects names by include and exclude regular expressions.
#[derive(Debug)]
pub struct Filter {
    include: Vec<re2::Pattern>,
    exclude: Vec<re2::Pattern>,
}

impl Filter {
    /// Whether the filter includes nothing.
    pub fn is_empty(&self) -> bool {
        self.include.is_empty()
    }

    /// Whether the filter leaves `name` out on purpose.
    pub fn excludes(&self, name: &str) -> bool {
        self.exclude.iter().any(|pattern| pattern.is_match(name) == Ok(true))
    }

    /// Whether `name` passes the filter. False if an expression is too large to evaluate.
    pub fn matches(&self, name: &str) -> bool {
        self.include.iter().any(|pattern| pattern.is_match(name) == Ok(true))
            && self.exclude.iter().all(|pattern| pattern.is_match(name) == Ok(false))
    }
}

impl Link {
    /// Builds the filter from the settings `mirror.KIND.include` and `mirror.KIND.exclude`. `kind` is
    /// `topics`, `remote.topics`, `topic.properties`, `groups`, `schemas` or `acls`.
    pub fn filter(&self, kind: &str) -> Filter {
        let list = |end: &str| self.get(&format!("mirror.{kind}.{end}"));

        let mut exclude = compile_list(list("exclude").unwrap_or(""));
        if kind == "topic.properties" {
            // The link's own settings for topics take the place of the source's.
            for (key, _) in self.topic_settings() {
                // An archive takes over neither limit of retention: the source's other limit would
                // empty it.
                let is_archive = key.starts_with("retention.") || key == "remote.storage.enable";
                exclude.extend(re2::compile(if is_archive { "retention.*" } else { key }));
            }
        }

        let includes_all_by_default =
            kind == "topic.properties" || (kind == "groups" && self.prefix().is_none());
        let default = if includes_all_by_default { ".*" } else { "" };
        let include = compile_list(list("include").unwrap_or(default));
        Filter { include, exclude }
    }

    /// The settings of [`TOPIC_CONFIG`], by their names for topics.
    pub fn topic_settings(&self) -> impl Iterator<Item = (&str, &str)> {
        self.settings
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(TOPIC_CONFIG)?, value.trim())))
    }

    /// The value of [`PREFIX`].
    pub fn prefix(&self) -> Option<&str> {
        self.get(PREFIX).map(str::trim)
    }

    /// The name that the source's topic gets in this cluster.
    pub fn name_here(&self, topic: &str) -> String {
        format!("{}{topic}", self.prefix().unwrap_or_default())
    }

    /// Returns the bootstrap servers of the other cluster. A link whose source opens the connections
    /// needs none, and gets [`ANY_BROKER`].
    pub fn bootstrap(&self) -> &str {
        match self.get(BOOTSTRAP) {
            Some(servers) => servers,
            None if self.get(OPENED_BY).is_some() => ANY_BROKER,
            None => "",
        }
    }

    /// Whether this is the source's end of a link, which only opens connections.
    pub fn is_offer(&self) -> bool {
        self.get(OFFER_LISTENER).is_some()
    }

    /// Whether a release up to 0.3.0 would misunderstand the link.
    pub fn needs_platforms_feature(&self) -> bool {
        self.is_offer()
            || self.prefix().or(self.get(OPENED_BY)).is_some()
            || self.topic_settings().next().is_some()
    }

    /// Whether a switch such as [`QUOTAS`] is on.
    pub fn is_on(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// The value of the setting `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(String::as_str)
    }

    /// Returns the value of [`THROTTLE`], [`REFRESH_MS`] or [`SYNC_MS`], or its default. A value below
    /// the setting's minimum is raised to it.
    pub fn number(&self, key: &str) -> i64 {
        let Some(&(_, least, default)) = NUMBERS.iter().find(|(name, ..)| *name == key) else {
            return 0;
        };
        self.get(key).and_then(|value| value.trim().parse().ok()).unwrap_or(default).max(least)
    }

    /// The value of [`PROTOCOL`], in capitals.
    pub fn protocol(&self) -> String {
        self.get(PROTOCOL).unwrap_or(PROTOCOLS[0]).trim().to_ascii_uppercase()
    }

    /// Checks the link's settings: their size, the source's address, each value, and the rules between
    /// settings. Reads no file, and the error has no secret.
    pub fn check(&self) -> Result<(), String> {
        if self.settings.len() > SETTINGS_MAX {
            return Err(format!("A cluster mirror has at most {SETTINGS_MAX} settings."));
        }
        let bytes: usize = self.settings.iter().map(|(key, value)| key.len() + value.len()).sum();
        if bytes > LINK_BYTES_MAX {
            return Err(format!(
                "The settings of a cluster mirror may have at most {LINK_BYTES_MAX} bytes in total."
            ));
        }

        let servers = self.bootstrap();
        let is_address =
            |item: &str| Address::parse(item).is_ok_and(|address| !address.host.is_empty());
        let is_empty = list_items(servers).next().is_none();
        if is_empty || !list_items(servers).all(is_address) {
            return Err(format!("{BOOTSTRAP} must be a list of host:port."));
        }
        if !PROTOCOLS.contains(&self.protocol().as_str()) {
            return Err(format!("{PROTOCOL} must be one of {}.", PROTOCOLS.join(", ")));
        }

        for (key, value) in &self.settings {
            self.check_setting(key, value)?;
        }
        self.check_prefix()?;
        self.check_opening()
    }

    /// Checks [`PREFIX`], which is put before the names of mirrored topics, and the settings that only
    /// work with it or without it.
    fn check_prefix(&self) -> Result<(), String> {
        // `SUBJECTS` selects the schemas that a link with a prefix copies.
        let Some(prefix) = self.prefix() else {
            if self.get(SUBJECTS).is_some() {
                return Err(format!("{SUBJECTS} has no effect without {PREFIX}."));
            }
            return Ok(());
        };

        let has_legal_letters =
            prefix.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
        if prefix.is_empty() || prefix.starts_with('_') || !has_legal_letters {
            return Err(format!(
                "{PREFIX} must be the beginning of a topic's name, without a leading _."
            ));
        }
        if !self.filter("acls").is_empty() {
            return Err(format!(
                "With {PREFIX} no ACLs are copied: they would apply to other topics here."
            ));
        }
        // A link with a prefix keeps its schemas in a context of the schema registry that is named
        // after the link. These names are reserved there.
        if self.name == "tags" || self.name.starts_with('_') {
            return Err(format!(
                "The schema registry reserves the context .{}, which a cluster mirror of \
                 this name would use: choose another name.",
                self.name
            ));
        }
        Ok(())
    }

    /// Checks the settings for the case that the source opens the connections, because the
    /// destination cannot reach it. Each side then has a link of its own:
    ///
    /// - The destination's link has [`OPENED_BY`]: the principal whose incoming connections it
    ///   uses.
    /// - The source's link, the offer, has [`OFFER_LISTENER`], the listener that serves the
    ///   destination over those connections, and [`OFFER_USER`], the only principal that is served
    ///   there.
    fn check_opening(&self) -> Result<(), String> {
        for key in [OPENED_BY, OFFER_USER] {
            let Some(user) = self.get(key) else { continue };
            if !user.contains(':') || matches!(user.trim(), "User:*" | "User:ANONYMOUS") {
                return Err(format!(
                    "{key} must be one principal that logs in, such as User:link."
                ));
            }
        }
        if self.is_offer() != self.get(OFFER_USER).is_some() {
            return Err(format!("{OFFER_LISTENER} and {OFFER_USER} go together."));
        }

        let is_opened_by_source = self.get(OPENED_BY).is_some();
        if is_opened_by_source && !self.protocol().starts_with("SASL") {
            return Err(format!(
                "With {OPENED_BY} the link must log in at its source: set {PROTOCOL}=SASL_SSL."
            ));
        }

        // Refuse settings that belong to the other side. An offer copies nothing, so of the
        // settings `mirror.*` it has only its own two, and `OWNER`, which the brokers set.
        for key in self.settings.keys().map(String::as_str) {
            if is_opened_by_source && key.starts_with("ssl.") {
                return Err(format!(
                    "{key} has no effect with {OPENED_BY}: the source begins TLS."
                ));
            }
            if self.is_offer()
                && key.starts_with("mirror.")
                && ![OFFER_LISTENER, OFFER_USER, OWNER].contains(&key)
            {
                return Err(format!(
                    "{key} has no effect with {OFFER_LISTENER}: set it at the destination."
                ));
            }
        }
        Ok(())
    }

    /// Checks a change from `before` to this link, by a request that has the settings `given`.
    ///
    /// Changing how the source is reached requires the credentials again. Otherwise the brokers
    /// could be made to send the stored credentials to any server.
    pub fn check_change(&self, before: &Self, given: &[&str]) -> Result<(), String> {
        if self.prefix() != before.prefix() || self.is_offer() != before.is_offer() {
            return Err("The prefix and the direction of a cluster mirror cannot change: create another one.".to_owned());
        }

        let changed = given.iter().find(|key| {
            ROUTE_PREFIXES.iter().any(|start| key.starts_with(start))
                && self.get(key) != before.get(key)
        });
        let kept = CREDENTIALS.iter().find(|key| self.get(key).is_some() && !given.contains(*key));
        match changed.zip(kept) {
            Some((changed, kept)) => Err(format!("To change {changed}, give {kept} again.")),
            None => Ok(()),
        }
    }

    /// Checks that `key` is a known setting of links, and that `value` is valid for it.
    fn check_setting(&self, key: &str, value: &str) -> Result<(), String> {
        if key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX {
            return Err("The name or the value of a setting is too long.".to_owned());
        }

        // `NUMBERS` has the name, the least value and the default of each numeric setting.
        if let Some(&(_, least, _)) = NUMBERS.iter().find(|(name, ..)| *name == key) {
            return match value.trim().parse::<i64>() {
                Ok(number) if number >= least => Ok(()),
                _ => Err(format!("{key} must be a number of at least {least}.")),
            };
        }
        let consents =
            [FOLLOW_LOSSES, REPLACE_MASKED, ACCEPT_MASKED, ACCEPT_CONFLICTS, ACCEPT_OPEN];
        if [QUOTAS, SCHEMAS, TIERED].contains(&key) || consents.contains(&key) {
            return match value.trim().to_ascii_lowercase().parse::<bool>() {
                Ok(_) => Ok(()),
                Err(_) => Err(format!("{key} must be true or false.")),
            };
        }
        if FILTERS.contains(&key) {
            for expression in split_expressions(value) {
                re2::compile(expression).map_err(|why| format!("{key}: {why}"))?;
            }
            return Ok(());
        }

        if is_security_setting(key) && self.get(PROTOCOL).is_none() {
            return Err(format!("{key} has no effect without {PROTOCOL}."));
        }
        // The remaining settings are only recognized here, and their values are not checked.
        let text_settings = [
            BOOTSTRAP,
            PROTOCOL,
            SCHEMAS_TOPIC,
            OWNER,
            PREFIX,
            OPENED_BY,
            OFFER_LISTENER,
            OFFER_USER,
        ];
        if is_security_setting(key) || key.starts_with(TOPIC_CONFIG) || text_settings.contains(&key)
        {
            Ok(())
        } else {
            Err(format!("A cluster mirror has no setting {key}."))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(more: &[(&str, &str)]) -> Link {
        let all = [(BOOTSTRAP, "a:1, b:2")].into_iter().chain(more.iter().copied());
        let settings = all.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Link { name: "east".to_owned(), settings }
    }

    #[test]
    fn lists_are_split_only_between_expressions() {
        let all = [
            "w-[0-9]{1,2}",
            "[a,b]",
            "(a,b|c)",
            r"a\,b",
            r"\Q(,\E",
            "[](,]",
            "[[:alpha:],(]",
            r"\[",
            "x{",
        ];
        assert_eq!(split_expressions(&all.join(", ")), all);
        let counted = link(&[("mirror.groups.include", "w-[0-9]{1,2},other")]);
        assert_eq!(counted.check(), Ok(()));
        let matches = ["w-7", "other", "w-123"].map(|name| counted.filter("groups").matches(name));
        assert_eq!(matches, [true, true, false]);
    }

    #[test]
    fn settings_are_checked_and_secrets_stay_hidden() {
        let secured = link(&[(PROTOCOL, "sasl_ssl"), ("sasl.jaas.config", "hush")]);
        assert_eq!(secured.check(), Ok(()));
        assert_eq!(format!("{secured:?}"), "Link(east)");
        assert!(is_secret("sasl.jaas.config") && is_secret("ssl.keystore.key"));
        assert!(!is_secret("sasl.mechanism") && !is_secret(BOOTSTRAP));
        let wrong = [
            (BOOTSTRAP, "a"),
            (PROTOCOL, "tls"),
            (THROTTLE, "0"),
            ("mirror.topics.include", "("),
            ("sasl.jaas.config", "hush"),
            ("acks", "1"),
            (FOLLOW_LOSSES, "yes"),
        ];
        for setting in wrong {
            assert!(!link(&[setting]).check().unwrap_err().contains("hush"));
        }
        assert_eq!(secured.number(REFRESH_MS), 30_000);
    }
}
