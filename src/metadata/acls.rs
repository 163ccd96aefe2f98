//! ACLs by id and by pattern, so that a search finds the ACLs of one request without a look at the
//! others. Decisions are in `security`.

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use vltava_protocol::acl::Acl;
use vltava_protocol::principal::is_group_or_role;
use vltava_protocol::types::Uuid;

/// The protocol's number for a pattern that is a whole name.
pub const LITERAL: i8 = 3;
/// The protocol's number for a pattern that is a prefix.
pub const PREFIXED: i8 = 4;

/// The ACLs of one pattern, by principal, and sorted for each principal. Never empty in an image.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    by_principal: OrdMap<Arc<str>, Arc<[Arc<Acl>]>>,
    /// How many of the principals are groups or roles.
    groups: usize,
}

impl Rules {
    /// The ACLs of `principal`, sorted.
    pub fn about(&self, principal: &str) -> &[Arc<Acl>] {
        self.by_principal.get(principal).map_or(&[], |acls| acls)
    }

    /// Whether an ACL names a group or a role.
    pub const fn has_groups(&self) -> bool {
        self.groups > 0
    }

    /// The ACLs of all principals that begin with `kind`, such as `Group:`.
    pub fn for_principal_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Acl> {
        self.by_principal
            .range::<_, str>((Bound::Included(kind), Bound::Unbounded))
            .take_while(move |(principal, _)| principal.starts_with(kind))
            .flat_map(|(_, acls)| acls.iter().map(|acl| &**acl))
    }

    /// The first ACL in the order of principals.
    pub fn first(&self) -> Option<&Acl> {
        self.by_principal.get_min().and_then(|(_, acls)| acls.first()).map(|acl| &**acl)
    }

    /// Applies `change` to the sorted ACLs of `principal`, and keeps the count of groups up to
    /// date.
    fn change(&mut self, principal: &str, change: impl FnOnce(&mut Vec<Arc<Acl>>)) {
        let mut acls = self.about(principal).to_vec();
        let is_group = is_group_or_role(principal);
        self.groups -= usize::from(is_group && !acls.is_empty());
        change(&mut acls);
        self.groups += usize::from(is_group && !acls.is_empty());

        if acls.is_empty() {
            self.by_principal.remove(principal);
        } else {
            self.by_principal.insert(principal.into(), acls.into());
        }
    }
}

/// The patterns of one kind of resource.
#[derive(Clone, Debug, Default)]
pub struct Patterns {
    literal: OrdMap<Arc<str>, Rules>,
    prefixed: OrdMap<Arc<str>, Rules>,
}

impl Patterns {
    /// The ACLs of exactly this name. `*` is a name too.
    pub fn literal(&self, name: &str) -> Option<&Rules> {
        self.literal.get(name)
    }

    /// The ACLs of all prefixes of `name`, the longest first. Costs a look-up for each such prefix, and for each
    /// position at which other prefixes diverge from the name.
    pub fn prefixes_of<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Rules> {
        let mut rest = Some(name);
        std::iter::from_fn(move || {
            while let Some(probe) = rest {
                // The longest prefix of `probe` sorts at or just before it.
                let (candidate, rules) = self.prefixed.get_prev(probe)?;
                if probe.starts_with(&**candidate) {
                    // Go on with the prefixes that are at least one character shorter.
                    let shorter = candidate.char_indices().next_back().map(|(index, _)| index);
                    rest = shorter.and_then(|len| probe.get(..len));
                    return Some(rules);
                }
                // A prefix of `name` that sorts before `candidate` cannot be longer than the common
                // prefix of both.
                rest = Some(common_prefix(probe, candidate));
            }
            None
        })
    }

    /// The ACLs of exactly this prefix.
    pub(crate) fn prefixed(&self, prefix: &str) -> Option<&Rules> {
        self.prefixed.get(prefix)
    }

    /// Applies `change` to the ACLs that have the pattern and the principal of `acl`.
    fn change(&mut self, acl: &Acl, change: impl FnOnce(&mut Vec<Arc<Acl>>)) {
        let map = match acl.pattern_type {
            PREFIXED => &mut self.prefixed,
            _ => &mut self.literal,
        };
        let mut rules = map.get(acl.resource_name.as_str()).cloned().unwrap_or_default();
        rules.change(&acl.principal, change);
        if rules.by_principal.is_empty() {
            map.remove(acl.resource_name.as_str());
        } else {
            map.insert(acl.resource_name.as_str().into(), rules);
        }
    }
}

/// The common prefix of two strings, in whole characters.
fn common_prefix<'a>(first: &'a str, second: &str) -> &'a str {
    let len = first
        .chars()
        .zip(second.chars())
        .take_while(|(a, b)| a == b)
        .map(|(letter, _)| letter.len_utf8())
        .sum();
    first.get(..len).unwrap_or_default()
}

/// An ACL with its id, ordered by principal, operation and resource.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PrincipalKey(Arc<Acl>, Uuid);

impl Ord for PrincipalKey {
    fn cmp(&self, other: &Self) -> Ordering {
        let Self(acl, id) = self;
        let Self(other, other_id) = other;
        let key = (&acl.principal, acl.operation, acl, id);
        key.cmp(&(&other.principal, other.operation, other, other_id))
    }
}

impl PartialOrd for PrincipalKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[derive(Clone, Debug, Default)]
pub struct AclsImage {
    /// All ACLs, by the ids in their records.
    by_id: OrdMap<Uuid, Arc<Acl>>,
    /// The ACLs of `by_id`, indexed by resource type for searches. Two images are equal if `by_id` is equal.
    by_kind: OrdMap<i8, Patterns>,
    /// The ACLs of `by_id`, sorted by principal.
    by_principal: OrdSet<PrincipalKey>,
    /// The ACLs of `by_id` that give or withhold roles, so that a login finds its roles without a look at the others.
    bindings: Rules,
}

impl PartialEq for AclsImage {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id
    }
}

impl AclsImage {
    pub const fn by_id(&self) -> &OrdMap<Uuid, Arc<Acl>> {
        &self.by_id
    }

    /// The ACLs that give or withhold roles.
    pub const fn bindings(&self) -> &Rules {
        &self.bindings
    }

    /// Whether `other` is a clone of this image, with no change since. Costs one comparison.
    pub fn is_unchanged(&self, other: &Self) -> bool {
        self.by_id.ptr_eq(&other.by_id)
    }

    /// The patterns of a kind of resource.
    pub fn patterns(&self, resource_type: i8) -> Option<&Patterns> {
        self.by_kind.get(&resource_type)
    }

    /// Returns the ACLs of `principal` with exactly this operation and type of resource, each with
    /// its id. If `name` is given, returns only those whose pattern has exactly that name.
    pub fn for_principal<'a>(
        &'a self,
        principal: &'a str,
        (operation, resource_type): (i8, i8),
        name: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a Uuid, &'a Arc<Acl>)> {
        // The ACLs are sorted by these fields, so the matches are a range. `first` sorts at its
        // beginning.
        let resource_name = name.unwrap_or_default().to_owned();
        let first = Acl {
            principal: principal.to_owned(),
            operation,
            resource_type,
            resource_name,
            ..Acl::default()
        };
        self.by_principal
            .range(PrincipalKey(Arc::new(first), Uuid::ZERO)..)
            .map(|PrincipalKey(acl, id)| (id, acl))
            .take_while(move |(_, acl)| {
                acl.principal == principal
                    && acl.operation == operation
                    && acl.resource_type == resource_type
                    && name.is_none_or(|name| name == acl.resource_name)
            })
    }

    /// Returns the ACLs of a type of resource, each with its id. If `name` is given, returns only
    /// those whose pattern has exactly that name.
    pub fn for_resource<'a>(
        &'a self,
        resource_type: i8,
        name: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a Uuid, &'a Arc<Acl>)> {
        let names = name.map_or((Bound::Unbounded, Bound::Unbounded), |name| {
            (Bound::Included(name), Bound::Included(name))
        });
        let patterns = self.patterns(resource_type).into_iter();
        let maps = patterns.flat_map(|patterns| [&patterns.literal, &patterns.prefixed]);
        let rules = maps.flat_map(move |map| map.range::<_, str>(names));
        let lists = rules.flat_map(|(_, rules)| rules.by_principal.values());
        // Equal ACLs with several ids are neighbours in a list.
        let acls = lists.flat_map(|acls| acls.chunk_by(|a, b| a == b)).map(|equal| &equal[0]);
        acls.flat_map(|acl| {
            self.by_principal
                .range(PrincipalKey(acl.clone(), Uuid::ZERO)..)
                .take_while(move |PrincipalKey(other, _)| other == acl)
                .map(|PrincipalKey(acl, id)| (id, acl))
        })
    }

    /// Whether there is an equal ACL, under any id.
    pub fn contains(&self, acl: &Acl) -> bool {
        let Some(patterns) = self.patterns(acl.resource_type) else { return false };
        let rules = match acl.pattern_type {
            PREFIXED => patterns.prefixed(&acl.resource_name),
            _ => patterns.literal(&acl.resource_name),
        };
        rules.is_some_and(|rules| {
            rules.about(&acl.principal).binary_search_by(|existing| (**existing).cmp(acl)).is_ok()
        })
    }

    /// Adds an ACL, in place of any earlier one with this id.
    pub fn insert(&mut self, id: Uuid, acl: Acl) {
        let acl = Arc::new(acl);
        if let Some(before) = self.by_id.insert(id, acl.clone()) {
            self.unindex(id, &before);
        }
        self.by_principal.insert(PrincipalKey(acl.clone(), id));
        self.change(&acl, |acls| {
            let place = acls.partition_point(|existing| **existing < *acl);
            acls.insert(place, acl.clone());
        });
    }

    /// Removes an ACL. Returns whether there was one.
    pub(crate) fn remove(&mut self, id: &Uuid) -> bool {
        let Some(acl) = self.by_id.remove(id) else { return false };
        self.unindex(*id, &acl);
        true
    }

    /// Applies `change` to each list of the search indexes in which `acl` belongs.
    fn change(&mut self, acl: &Acl, change: impl Fn(&mut Vec<Arc<Acl>>)) {
        if acl.bound_role().is_some() {
            self.bindings.change(&acl.principal, &change);
        }
        self.by_kind.entry(acl.resource_type).or_default().change(acl, change);
    }

    /// Removes an ACL from the search indexes.
    fn unindex(&mut self, id: Uuid, acl: &Arc<Acl>) {
        self.by_principal.remove(&PrincipalKey(acl.clone(), id));
        self.change(acl, |acls| {
            if let Ok(place) = acls.binary_search(acl) {
                acls.remove(place);
            }
        });
    }
}
