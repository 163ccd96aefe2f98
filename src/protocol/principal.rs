//! The identity of a peer: a type, nearly always `User`, a name, and the groups of its login.
//!
//! The same value goes from the socket to the authorizer, the quotas, the log and the requests that a broker forwards.

use std::fmt;
use std::sync::Arc;

use crate::extensions::tag;
use crate::wire::stored::principal::DefaultPrincipalData;

/// The start of a principal that names a user.
pub const USER: &str = "User:";
/// The start of a principal that names a group.
pub const GROUP: &str = "Group:";
/// The start of a principal that names a role.
pub const ROLE: &str = "Role:";
/// The most groups of one login.
pub const GROUPS_MAX: usize = 1_000;
/// The longest name of a group.
pub const GROUP_BYTES_MAX: usize = 512;

/// Whether a principal of an ACL names a group or a role.
pub fn is_group_or_role(principal: &str) -> bool {
    principal.starts_with(GROUP) || principal.starts_with(ROLE)
}

/// The name under which a user has its quotas and passwords. Lists show a user as `User:alice`, so
/// people type that too.
pub fn user_name(typed: &str) -> &str {
    typed.strip_prefix(USER).filter(|name| !name.is_empty()).unwrap_or(typed)
}

/// The groups of one login. Two logins of a user may have different ones. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Groups {
    /// `Group:NAME`, sorted. Never an empty list, so that most logins allocate nothing.
    principals: Option<Arc<[String]>>,
    /// Whether the user may be in further groups than `principals`.
    is_partial: bool,
    /// The only further groups that the user may be in, if a partial list has such a limit.
    possible: Option<Arc<Self>>,
}

impl Groups {
    /// Creates the groups with these names. Too many names are an error: a list that is cut short
    /// might lack a group to which an ACL denies something.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let mut principals = Vec::new();
        for name in names.into_iter().filter(|name| !name.is_empty()) {
            if name.len() > GROUP_BYTES_MAX {
                return Err(format!("the name of a group has more than {GROUP_BYTES_MAX} bytes"));
            }
            if principals.len() == GROUPS_MAX {
                return Err(format!("the user is in more than {GROUPS_MAX} groups"));
            }
            principals.push(format!("{GROUP}{name}"));
        }

        principals.sort_unstable();
        principals.dedup();
        let principals = (!principals.is_empty()).then(|| principals.into());
        Ok(Self { principals, ..Self::default() })
    }

    /// Marks the list as incomplete: the user may be in any other group too. This is for an identity
    /// of which only the name was stored.
    pub fn partial(self) -> Self {
        Self { is_partial: true, possible: None, ..self }
    }

    /// Adds that the user may also be in the groups of `other`. The ACLs that deny something to
    /// those groups then apply, but those that allow something do not.
    pub fn perhaps_in(self, other: &Self) -> Self {
        if self.is_partial || other.is_partial {
            return self.partial();
        }
        if other.principals().iter().all(|group| self.contains(group)) {
            return self;
        }
        Self { is_partial: true, possible: Some(Arc::new(other.clone())), ..self }
    }

    /// Whether `principal`, such as `Group:admins`, is in the list.
    fn contains(&self, principal: &str) -> bool {
        self.principals().binary_search_by(|group| group.as_str().cmp(principal)).is_ok()
    }

    /// Whether `principal` is among the further groups that the user may be in.
    pub fn may_include(&self, principal: &str) -> bool {
        self.is_partial
            && principal.starts_with(GROUP)
            && self.possible.as_deref().is_none_or(|possible| possible.contains(principal))
    }

    /// Whether the user may be in further groups. Then their denials apply.
    pub const fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// The groups as ACLs name them, sorted.
    pub fn principals(&self) -> &[String] {
        self.principals.as_deref().unwrap_or_default()
    }

    /// The names of the groups, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.principals().iter().filter_map(|principal| principal.strip_prefix(GROUP))
    }
}

/// A peer's identity: a type, nearly always `User`, and a name. Cheap to clone.
#[derive(Clone)]
pub struct Principal {
    /// `User:alice`, as ACLs have it.
    text: Arc<str>,
    /// The length in bytes of the principal's type, such as `User`.
    kind_bytes: usize,
    /// Whether the peer authenticated with a delegation token. Such a peer may not create further tokens.
    by_token: bool,
    groups: Groups,
}

impl Principal {
    /// The principal type of people and programs.
    pub const USER: &'static str = "User";

    /// A principal of any type.
    pub fn new(kind: &str, name: &str) -> Self {
        let text = format!("{kind}:{name}").into();
        Self { text, kind_bytes: kind.len(), by_token: false, groups: Groups::default() }
    }

    /// A principal of the type `User`.
    pub fn user(name: &str) -> Self {
        Self::new(Self::USER, name)
    }

    /// The principal of an unauthenticated peer.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Reads `User:alice`; a text without a type is the name of a user.
    pub fn parse(text: &str) -> Self {
        match text.split_once(':') {
            Some((kind, name)) => Self::new(kind, name),
            None => Self::user(text),
        }
    }

    /// Sets whether the principal authenticated with a delegation token. A token stores no groups, and must not be a
    /// way round their denials.
    pub fn by_token(self, by_token: bool) -> Self {
        let groups = if by_token { self.groups.partial() } else { self.groups };
        Self { by_token, groups, ..self }
    }

    /// Sets the groups of the login.
    pub fn in_groups(self, groups: Groups) -> Self {
        let by_token = self.by_token;
        Self { groups, ..self }.by_token(by_token)
    }

    /// The groups of the login.
    pub const fn groups(&self) -> &Groups {
        &self.groups
    }

    /// Whether `other` has the same name and the same groups, and so the same permissions.
    pub fn is_same_login(&self, other: &Self) -> bool {
        self == other && self.groups == other.groups
    }

    /// The principal as an envelope carries it. The groups are in a tagged field, which Kafka skips.
    pub fn to_wire(&self) -> DefaultPrincipalData {
        let mut data = DefaultPrincipalData {
            r#type: self.kind().to_owned(),
            name: self.name().to_owned(),
            token_authenticated: self.by_token,
            ..Default::default()
        };

        // Without the field, the receiver assumes no groups, and for a token perhaps any.
        let assumed_groups = Groups { is_partial: self.by_token, ..Groups::default() };
        if self.groups != assumed_groups {
            let names: Vec<&str> = self.groups.names().collect();
            let groups = serde_json::json!([self.groups.is_partial, names]);
            data.unknown_tags.push(tag::GROUPS, groups.to_string().as_bytes());
        }
        if let Some(possible) = &self.groups.possible {
            let names = serde_json::Value::from_iter(possible.names());
            data.unknown_tags.push(tag::POSSIBLE_GROUPS, names.to_string().as_bytes());
        }
        data
    }

    /// Reads the principal of an envelope. Returns `None` if its groups cannot be read.
    pub fn from_wire(data: &DefaultPrincipalData) -> Option<Self> {
        let principal = Self::new(&data.r#type, &data.name).by_token(data.token_authenticated);
        let Some(field) = data.unknown_tags.get(tag::GROUPS) else { return Some(principal) };
        let possible = data.unknown_tags.get(tag::POSSIBLE_GROUPS);

        // An escape in JSON has at most six bytes.
        let field_bytes_max = GROUPS_MAX * (6 * GROUP_BYTES_MAX + 4);
        if field.len().max(possible.map_or(0, <[u8]>::len)) > field_bytes_max {
            return None;
        }

        let (is_partial, names): (bool, Vec<String>) = serde_json::from_slice(field).ok()?;
        let groups = Groups::new(names.iter().map(String::as_str)).ok()?;
        // An unreadable list of possible groups is dropped, so that the user may be in any group.
        let possible = possible.and_then(|field| {
            let names: Vec<String> = serde_json::from_slice(field).ok()?;
            Groups::new(names.iter().map(String::as_str)).ok().map(Arc::new)
        });
        Some(principal.in_groups(Groups { is_partial, possible, ..groups }))
    }

    /// Whether the peer authenticated with a delegation token.
    pub const fn is_by_token(&self) -> bool {
        self.by_token
    }

    /// Type and name with a colon between them.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The principal's type, such as `User`.
    pub fn kind(&self) -> &str {
        self.text.get(..self.kind_bytes).unwrap_or_default()
    }

    /// The principal's name, without the type.
    pub fn name(&self) -> &str {
        self.text.get(self.kind_bytes + 1..).unwrap_or_default()
    }
}

impl Default for Principal {
    fn default() -> Self {
        Self::anonymous()
    }
}

impl PartialEq for Principal {
    /// Compares type and name, and ignores the groups and whether a delegation token was used.
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Principal {}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_survive_an_envelope() {
        let groups = Groups::new(["b", "a \"x\"", "", "b"]).expect("they are few");
        assert_eq!(groups.principals(), ["Group:a \"x\"", "Group:b"]);
        let ann = Principal::user("ann");
        let unknown = Groups::default().partial();
        let plain = [ann.clone(), ann.clone().by_token(true)];
        assert!(plain.iter().all(|one| one.to_wire().unknown_tags.is_empty()));
        let some = Groups::default().perhaps_in(&groups);
        assert!(some.may_include("Group:b") && !some.may_include("Group:c"));
        for one in
            plain.into_iter().chain([groups, unknown, some].map(|it| ann.clone().in_groups(it)))
        {
            let read = Principal::from_wire(&one.to_wire()).expect("it is whole");
            assert!(read.is_same_login(&one) && read.is_by_token() == one.is_by_token());
        }
        let mut damaged = ann.to_wire();
        damaged.unknown_tags.push(tag::GROUPS, b"[false,");
        assert_eq!(Principal::from_wire(&damaged), None);
        assert!(Groups::new(std::iter::repeat_n("a", GROUPS_MAX + 1)).is_err());
    }

    #[test]
    fn a_name_may_hold_colons() {
        let principal = Principal::parse("User:CN=a:b,O=c");
        assert_eq!((principal.kind(), principal.name()), ("User", "CN=a:b,O=c"));
        assert_eq!(Principal::parse("alice"), Principal::user("alice").by_token(true));
        assert_eq!(Principal::default().as_str(), "User:ANONYMOUS");
        assert_eq!((Principal::parse(":").kind(), Principal::parse(":").name()), ("", ""));
    }
}
