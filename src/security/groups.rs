//! The further principals of a login: its groups, and the roles that the ACLs give it. Pure.
//!
//! These are groups of users, as from a directory server or a token, and not consumer groups. An
//! ACL for `Group:NAME` or `Role:NAME` applies to each member.
//!
//! * Only ACLs on the literal topic `/roles/NAME` give or withhold a role: no wildcard, no prefix, no default.
//! * If the groups are not all known, only certain permissions are granted, and every denial that
//!   might apply is applied.
//! * A [`Membership`] is worked out once for a login and a state of the ACLs. For each pattern that
//!   it meets, it caches the few of its principals that decide there. So a decision costs the same
//!   with any number of groups.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use parking_lot::Mutex;

use crate::authorizer::matches_host;
use crate::granted::Granted;
use crate::vocabulary::{PermissionType, WILDCARD_PRINCIPAL};
use vltava_metadata::acls::{AclsImage, Rules};
use vltava_protocol::acl::Acl;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::principal::{GROUP, Groups, Principal, ROLE};

/// The most patterns that one login remembers.
const PATTERNS_MAX: usize = 1_024;

/// The refusal of a denial for a group or a role that `node` would ignore.
pub fn ignored_denial(node: &str) -> ApiError {
    let why = format!(
        "A denial for a group or a role would not hold on {node}: it runs Apache Kafka, or lacks \
         authorizer.groups.enable=true. Change that, or unregister the node if it is gone."
    );
    ApiError::new(ErrorCode::InvalidRequest, why)
}

/// The groups and roles of one login at one address, by one state of the ACLs.
pub struct Membership {
    /// The state of the ACLs. While it is held, the address of an ACL identifies that ACL.
    acls: AclsImage,
    groups: Groups,
    host: String,
    /// Each `Role:NAME` of the login, with the principal to which an ACL gives it.
    roles: BTreeMap<String, String>,
    /// The roles that the login may or may not have, because its groups are not all known.
    possible_roles: BTreeSet<String>,
    /// The principals that decide in a pattern, by the address of the pattern's first ACL.
    deciding: Mutex<HashMap<usize, Box<[String]>>>,
    pub(crate) granted: Granted,
}

impl std::fmt::Debug for Membership {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {:?}", self.groups, self.roles)
    }
}

const fn is_denial(acl: &Acl) -> bool {
    acl.permission_type != PermissionType::Allow.code()
}

/// The principal `Role:NAME` that an ACL on `/roles/NAME` gives or withholds.
fn role_principal(acl: &Acl) -> String {
    format!("{ROLE}{}", acl.bound_role().unwrap_or_default())
}

impl Membership {
    /// Works out the roles of `who` at the address `host`. Each role is stored with the principal
    /// through which `who` has it.
    pub(crate) fn new(acls: &AclsImage, who: &Principal, host: &str) -> Self {
        let groups = who.groups().clone();
        // The ACLs on `/roles/NAME`: one that allows gives the role, and one that denies withholds
        // it.
        let bindings = acls.bindings();

        // First the ACLs that certainly apply: those of the user, of `User:*`, and of its known
        // groups.
        let known_groups = groups.principals().iter().map(String::as_str);
        let known_principals = [who.as_str(), WILDCARD_PRINCIPAL].into_iter().chain(known_groups);
        let mut roles = BTreeMap::new();
        let mut withheld = BTreeSet::new();
        let applying = known_principals.flat_map(|principal| bindings.about(principal));
        for acl in applying.filter(|acl| matches_host(acl, host)) {
            if is_denial(acl) {
                withheld.insert(role_principal(acl));
            } else {
                roles.entry(role_principal(acl)).or_insert_with(|| acl.principal.clone());
            }
        }

        // The login's groups may not all be known. A group that it may be in could give it a
        // further role, or withhold one that it has. Either way that role is only possible: its
        // denials apply, but not its permissions.
        let mut possible_roles = BTreeSet::new();
        if groups.is_partial() {
            let possible =
                bindings.for_principal_kind(GROUP).filter(|acl| groups.may_include(&acl.principal));
            for acl in possible.filter(|acl| matches_host(acl, host)) {
                let role = role_principal(acl);
                if is_denial(acl) {
                    let was_certain = roles.remove(&role).is_some();
                    if was_certain {
                        possible_roles.insert(role);
                    }
                } else {
                    possible_roles.insert(role);
                }
            }
        }

        // A certain denial wins over everything.
        roles.retain(|role, _| !withheld.contains(role));
        possible_roles.retain(|role| !withheld.contains(role));
        Self {
            acls: acls.clone(),
            groups,
            host: host.to_owned(),
            roles,
            possible_roles,
            deciding: Mutex::default(),
            granted: Granted::default(),
        }
    }

    /// Whether this was worked out for these ACLs.
    pub fn is_for(&self, acls: &AclsImage) -> bool {
        self.acls.is_unchanged(acls)
    }

    /// Each `Role:NAME` of the login, with the user or the group that has it.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &str)> {
        self.roles.iter().map(|(role, holder)| (role.as_str(), holder.as_str()))
    }

    /// The groups and roles that the login certainly has.
    pub(crate) fn principals(&self) -> impl Iterator<Item = &str> {
        self.groups.principals().iter().chain(self.roles.keys()).map(String::as_str)
    }

    /// Whether the login certainly has this group or role.
    pub fn has(&self, principal: &str) -> bool {
        self.roles.contains_key(principal)
            || self
                .groups
                .principals()
                .binary_search_by(|group| group.as_str().cmp(principal))
                .is_ok()
    }

    /// Whether the denials of this group or role apply although the login is not known to have it.
    pub(crate) fn is_only_possible(&self, principal: &str) -> bool {
        self.groups.is_partial()
            && !self.has(principal)
            && (self.groups.may_include(principal) || self.possible_roles.contains(principal))
    }

    /// How an ACL for a group or a role comes to apply, such as `Role:reader of Group:payments`.
    pub fn through(&self, acl: &Acl) -> Option<String> {
        let principal = &acl.principal;
        match self.roles.get(principal) {
            Some(holder) => Some(format!("{principal} of {holder}")),
            None if self.has(principal) => Some(principal.clone()),
            None if self.is_only_possible(principal) => {
                Some(format!("{principal}, as the groups of this login are unknown"))
            }
            None => None,
        }
    }

    /// Finds an ACL in `rules` that applies through a group or a role, and that `is_wanted`
    /// accepts. A denial wins over any permission, and a group or role that is only possible allows
    /// nothing.
    ///
    /// `is_wanted` must judge only by operation and permission, because the cache keeps just one
    /// principal for each combination of these.
    pub(crate) fn find<'a>(
        &self,
        rules: &'a Rules,
        is_wanted: impl Fn(&Acl) -> bool,
    ) -> Option<&'a Acl> {
        if !rules.has_groups() {
            return None;
        }

        // The cache has, for each resource pattern, the few principals whose ACLs decide there. The
        // memory address of the pattern's first ACL is its key. When the cache is full, it starts
        // over.
        let pattern_key = std::ptr::from_ref(rules.first()?).addr();
        let mut deciding = self.deciding.lock();
        if deciding.len() >= PATTERNS_MAX && !deciding.contains_key(&pattern_key) {
            deciding.clear();
        }

        let principals =
            deciding.entry(pattern_key).or_insert_with(|| self.deciding_principals(rules));

        let mut grant = None;
        for principal in principals.iter() {
            for acl in rules.about(principal) {
                if !is_wanted(acl) || !matches_host(acl, &self.host) {
                    continue;
                }
                if is_denial(acl) {
                    return Some(&**acl);
                }
                if grant.is_none() && !self.is_only_possible(principal) {
                    grant = Some(&**acl);
                }
            }
        }
        grant
    }

    /// For each operation that `rules` allow or deny to this login's groups and roles, one
    /// principal to which they do.
    fn deciding_principals(&self, rules: &Rules) -> Box<[String]> {
        let mut seen = BTreeSet::new();
        let mut principals: Vec<String> = rules
            .for_principal_kind(GROUP)
            .chain(rules.for_principal_kind(ROLE))
            .filter(|acl| {
                self.has(&acl.principal)
                    || (is_denial(acl) && self.is_only_possible(&acl.principal))
            })
            .filter(|acl| {
                matches_host(acl, &self.host) && seen.insert((acl.operation, is_denial(acl)))
            })
            .map(|acl| acl.principal.clone())
            .collect();
        principals.dedup();
        principals.into()
    }
}
