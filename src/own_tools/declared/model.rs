//! The things that files declare, and that a cluster has. Values only.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::Settings;
use vltava_network::sasl::scram::Mechanism;
use vltava_protocol::acl::Acl;
use vltava_security::vocabulary::{Operation, PatternType, PermissionType, ResourceType, spelled};

/// The name that stands for the default user, client or address of a quota.
pub(super) const DEFAULT: &str = "<default>";

/// One thing that a file can declare, identified by its name. The record stores items as JSON, so
/// their serialized form must not change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Item {
    /// A rule for topics or a tenant's limit, by the name of its setting of all brokers.
    Limit(String),
    /// The names by kind (`user`, `client-id`, `ip`), and the quota's key.
    Quota(Settings, String),
    Topic(String),
    /// A user, and a mechanism of SCRAM.
    Password(String, String),
    Acl(Acl),
    Link(String),
    /// A link, and the name of its setting.
    LinkSetting(String, String),
    /// A link, and the name of its topic in this cluster.
    Mirror(String, String),
    Capture(String),
    /// A capture, and the name of its setting.
    CaptureSetting(String, String),
}

/// Items with their values. Secrets, and items that only exist or not, have an empty one.
pub(super) type Items = BTreeMap<Item, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Topic {
    pub(super) partitions: Option<i32>,
    pub(super) replicas: Option<i16>,
    pub(super) config: Settings,
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let or_default =
            |count: Option<i32>| count.map_or("(default)".to_owned(), |count| count.to_string());
        write!(f, "partitions={}", or_default(self.partitions))?;
        write!(f, "; replicas={}", or_default(self.replicas.map(i32::from)))?;
        self.config.iter().try_for_each(|(key, value)| write!(f, "; {key}={value}"))
    }
}

/// One ACL of a principal, in the words of `kafka-acls`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(crate) struct Rule {
    pub(crate) resource: String,
    pub(crate) name: String,
    pub(crate) pattern: String,
    pub(crate) operation: String,
    pub(crate) permission: String,
    pub(crate) host: String,
}

impl Rule {
    /// Converts the rule into an ACL for `principal`. The error names the word that is not valid.
    pub(crate) fn acl(&self, principal: String) -> Result<Acl, String> {
        let resource = ResourceType::from_name(&self.resource).map(|resource| resource.code());
        let pattern = PatternType::from_name(&self.pattern)
            .filter(|pattern| *pattern != PatternType::Match)
            .map(|pattern| pattern.code());
        let operation = Operation::from_name(&self.operation).map(|operation| operation.code());
        let permission =
            PermissionType::from_name(&self.permission).map(|permission| permission.code());

        let codes = [
            concrete_code(resource, &self.resource, "resource")?,
            concrete_code(pattern, &self.pattern, "pattern")?,
            concrete_code(operation, &self.operation, "operation")?,
            concrete_code(permission, &self.permission, "permission")?,
        ];
        Ok(Acl::new(codes, [self.name.clone(), principal, self.host.clone()]))
    }

    pub(super) fn from_acl(acl: &Acl) -> Self {
        let [resource, pattern, operation, permission] =
            spelled(acl.codes()).map(|word| word.unwrap_or("Unknown"));
        Self {
            resource: decapitalize(resource),
            name: acl.resource_name.clone(),
            pattern: pattern.to_lowercase(),
            operation: operation.to_owned(),
            permission: permission.to_lowercase(),
            host: acl.host.clone(),
        }
    }
}

/// Returns the `code` of an ACL's `word`, or an error that names the `kind` of field. The codes up to
/// 1 are those of "unknown" and "any", which only filters have.
fn concrete_code(code: Option<i8>, word: &str, kind: &str) -> Result<i8, String> {
    code.filter(|code| *code > 1).ok_or(format!("an ACL has no {kind} '{word}'"))
}

fn decapitalize(word: &str) -> String {
    word[..1].to_lowercase() + &word[1..]
}

impl Item {
    /// The entry of a file that the item is a part of, such as its user or its link.
    pub(super) fn entry(&self) -> String {
        match self {
            Self::Limit(key) => key.clone(),
            Self::Topic(name) => format!("topic {name}"),
            Self::Password(user, _) => format!("User:{user}"),
            Self::Acl(acl) => acl.principal.clone(),
            Self::Quota(entity, _) => match entity
                .get("user")
                .filter(|user| entity.len() == 1 && *user != DEFAULT)
            {
                Some(user) => format!("User:{user}"),
                None => Vec::from_iter(entity.iter().map(|(kind, name)| format!("{kind} {name}")))
                    .join(" and "),
            },
            Self::Link(link) | Self::LinkSetting(link, _) | Self::Mirror(link, _) => {
                format!("link {link}")
            }
            Self::Capture(name) | Self::CaptureSetting(name, _) => format!("capture {name}"),
        }
    }

    /// The passwords that `user` can have, one for each mechanism.
    pub(super) fn passwords_of(user: &str) -> [Self; 2] {
        [Mechanism::Sha256, Mechanism::Sha512]
            .map(|mechanism| Self::Password(user.to_owned(), mechanism.name().to_owned()))
    }

    pub(super) fn is_denial(&self) -> bool {
        matches!(self, Self::Acl(acl) if acl.permission_type == PermissionType::Deny.code())
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entry = self.entry();
        match self {
            Self::Limit(_) | Self::Topic(_) | Self::Link(_) | Self::Capture(_) => {
                f.write_str(&entry)
            }
            Self::Quota(_, key) | Self::LinkSetting(_, key) | Self::CaptureSetting(_, key) => {
                write!(f, "{entry}: {key}")
            }
            Self::Password(_, mechanism) => write!(f, "{entry}: password for {mechanism}"),
            Self::Mirror(_, topic) => write!(f, "{entry}: mirror {topic}"),
            Self::Acl(acl) => {
                let Rule { resource, name, pattern, operation, permission, host } =
                    Rule::from_acl(acl);
                write!(f, "{entry}: {permission} {operation} on ")?;
                if pattern == "prefixed" {
                    write!(f, "each {resource} with the prefix {name}")?;
                } else {
                    write!(f, "{resource} {name}")?;
                }
                if host == "*" { Ok(()) } else { write!(f, " from {host}") }
            }
        }
    }
}
