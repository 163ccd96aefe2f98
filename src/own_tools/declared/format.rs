//! The form of the YAML files that `vltava apply` reads, with the line numbers of their entries.
//! `topics` and `users` have the same form as in the Helm chart's values.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_saphyr::{NonFiniteFloatPolicy, Options, Spanned};

use super::setting::Setting;
use vltava_protocol::encoding;

/// The most values in one file: 50,000 topics have about a million.
const NODES_MAX: usize = 3_000_000;
/// The most documents in one file. A template may write one for each topic.
const DOCUMENTS_MAX: usize = 250_000;
/// The deepest nesting of a file. The operations of an ACL lie 6 levels deep.
const DEPTH_MAX: usize = 16;

/// The entries of a mapping, each with its name and its line.
pub(super) struct Named<T>(Vec<(String, u64, T)>);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct File {
    #[serde(deserialize_with = "empty_if_null")]
    pub(super) owner: Option<String>,
    pub(super) topics: Named<Topic>,
    pub(super) users: Named<User>,
    /// Groups and roles.
    pub(super) principals: Named<Principal>,
    #[serde(deserialize_with = "list")]
    pub(super) quotas: Vec<Spanned<BTreeMap<String, String>>>,
    pub(super) rules: Named<String>,
    pub(super) tenants: Named<Tenant>,
    pub(super) links: Named<Link>,
    pub(super) captures: Named<Capture>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Topic {
    pub(super) partitions: Option<i32>,
    pub(super) replicas: Option<i16>,
    pub(super) config: Named<Setting>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct User {
    pub(super) password: Option<Spanned<String>>,
    /// Only the chart can read such a Secret.
    pub(super) password_secret: Option<IgnoredAny>,
    pub(super) mechanisms: Vec<String>,
    #[serde(deserialize_with = "list")]
    pub(super) acls: Vec<Spanned<Acl>>,
    pub(super) quotas: Named<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Principal {
    #[serde(deserialize_with = "list")]
    pub(super) acls: Vec<Spanned<Acl>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Acl {
    pub(super) resource: String,
    pub(super) name: Option<String>,
    #[serde(default, deserialize_with = "empty_if_null")]
    pub(super) pattern: Option<String>,
    pub(super) operations: Vec<String>,
    #[serde(default, deserialize_with = "empty_if_null")]
    pub(super) permission: Option<String>,
    #[serde(default, deserialize_with = "empty_if_null")]
    pub(super) host: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Tenant {
    pub(super) disk: Option<String>,
    pub(super) partitions: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Link {
    pub(super) config: Named<Setting>,
    #[serde(deserialize_with = "list")]
    pub(super) topics: Vec<Spanned<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Capture {
    pub(super) config: Named<Setting>,
}

/// Parses the YAML documents of a file. An error has the line number, but not the line's text, which
/// may hold a secret.
pub(super) fn parse(path: &str, bytes: &[u8]) -> Result<Vec<File>, String> {
    let text = encoding::decode(bytes)
        .ok_or_else(|| format!("{path} is neither UTF-8, nor UTF-16 with a byte order mark"))?;

    let mut options = Options::default();
    // Quote no text in errors, and take neither `no` for a boolean nor `007` for a number.
    options.with_snippet = false;
    options.strict_booleans = true;
    options.leading_zero_numbers_as_strings = true;
    // A password such as 12e999 is no mistake.
    options.non_finite_float_policy = NonFiniteFloatPolicy::PassThrough;
    // Raise the parser's limits, so that they do not depend on the style in which a file is written.
    options.alias_limits.max_total_replayed_events = NODES_MAX;
    if let Some(budget) = &mut options.budget {
        budget.max_nodes = NODES_MAX;
        budget.max_events = 2 * NODES_MAX;
        budget.max_depth = DEPTH_MAX;
        budget.max_documents = DOCUMENTS_MAX;
        budget.max_anchors = NODES_MAX;
        budget.max_aliases = NODES_MAX;
        budget.max_merge_keys = NODES_MAX;
        // All topics may refer to one YAML anchor, so allow any number of aliases for each anchor.
        budget.enforce_alias_anchor_ratio = false;
    }

    let documents =
        serde_saphyr::from_str_multiple_with_options::<Option<File>, Vec<_>>(&text, options)
            .map_err(|error| {
                let line = error.location().map_or(0, |location| location.line());
                if matches!(error, serde_saphyr::Error::Budget { .. }) {
                    return format!(
                        "{path}:{line}: a file may have {DOCUMENTS_MAX} documents with {NODES_MAX} names and values, {DEPTH_MAX} levels deep: split it"
                    );
                }
                let hint = odd_character_hint(&text, line as usize);
                format!(
                    "{path}:{line}: {}{hint}",
                    error.render_with_formatter(&serde_saphyr::UserMessageFormatter)
                )
            })?;
    // An empty document is `None`.
    let mut documents = Vec::from_iter(documents.into_iter().flatten());
    for setting in documents.iter_mut().flat_map(File::settings) {
        setting.find_spelling(&text).map_err(|why| format!("{path}:{why}"))?;
    }
    Ok(documents)
}

impl File {
    /// The settings of all topics, links and captures.
    fn settings(&mut self) -> impl Iterator<Item = &mut Setting> {
        let topics = self.topics.values().map(|topic| &mut topic.config);
        let links = self.links.values().map(|link| &mut link.config);
        let captures = self.captures.values().map(|capture| &mut capture.config);
        topics.chain(links).chain(captures).flat_map(Named::values)
    }
}

/// Points out a character in the line with this number that is invisible, or that a word processor
/// has put in. Returns an empty text if there is none.
fn odd_character_hint(text: &str, line: usize) -> String {
    let source = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    match source.chars().find(|letter| "\t\u{a0}\u{200b}\u{feff}“”‘’".contains(*letter)) {
        Some(odd) => format!(". The line has the character {}", odd.escape_default()),
        None => String::new(),
    }
}

/// Deserializes a list that may be null, as it is in YAML once its last entry has been removed.
fn list<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// Deserializes an optional text, for which null is an empty text instead of a missing one. An unset
/// variable of a template leaves a null, which must not be taken for the default.
fn empty_if_null<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    Ok(Some(Option::deserialize(from)?.unwrap_or_default()))
}

impl<T> Named<T> {
    fn values(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|(_, _, value)| value)
    }
}

impl<T> IntoIterator for Named<T> {
    type Item = (String, u64, T);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<T> Default for Named<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

struct Entries<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Entries<T> {
    type Value = Named<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("names with their values")
    }

    fn visit_none<E>(self) -> Result<Named<T>, E> {
        Ok(Named::default())
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<Named<T>, D::Error> {
        inner.deserialize_map(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Named<T>, A::Error> {
        let mut entries = Vec::new();
        while let Some((name, value)) = map.next_entry::<Spanned<String>, Option<T>>()? {
            let value = value.ok_or_else(|| {
                serde::de::Error::custom(format!(
                    "{} has no value (a topic or a user can have {{}})",
                    name.value
                ))
            })?;
            entries.push((name.value, name.referenced.line(), value));
        }
        Ok(Named(entries))
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Named<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_option(Entries(PhantomData))
    }
}
