//! Finds out whether the copy of a topic would be open to users whom the original keeps out. Pure.
//!
//! A restore and a mirror bring a topic's records into a cluster that has ACLs of its own.

use std::collections::BTreeMap;

use crate::vocabulary::{
    Operation, PatternType, PermissionType, ResourceType, WILDCARD, WILDCARD_PRINCIPAL,
};
use vltava_protocol::acl::Acl;
use vltava_protocol::principal::is_group_or_role;

/// The ACLs that a cluster has for topics.
#[derive(Default)]
pub struct TopicAcls {
    by_name: BTreeMap<String, Vec<Acl>>,
    by_prefix: BTreeMap<String, Vec<Acl>>,
    /// Whether everybody may use a topic that has no ACL.
    is_open_by_default: bool,
}

impl TopicAcls {
    /// Indexes those of `acls` that are about topics. `is_open_by_default` is the cluster's
    /// `allow.everyone.if.no.acl.found`.
    pub fn new(acls: impl IntoIterator<Item = Acl>, is_open_by_default: bool) -> Self {
        let mut all = Self { is_open_by_default, ..Self::default() };
        for acl in acls.into_iter().filter(|acl| acl.resource_type == ResourceType::Topic.code()) {
            let is_prefix = acl.pattern_type == PatternType::Prefixed.code();
            let index = if is_prefix { &mut all.by_prefix } else { &mut all.by_name };
            index.entry(acl.resource_name.clone()).or_default().push(acl);
        }
        all
    }

    /// What decides about the access to `topic`.
    pub fn of<'a>(&'a self, topic: &'a str) -> Access<'a> {
        let named = [topic, WILDCARD].into_iter().filter_map(|name| self.by_name.get(name));
        let prefixed = (0..=topic.len()).filter_map(|end| self.by_prefix.get(topic.get(..end)?));
        let acls: Vec<_> = named.chain(prefixed).flatten().collect();
        Access { topic, is_open: acls.is_empty() && self.is_open_by_default, acls }
    }
}

/// The ACLs that apply to one topic.
pub struct Access<'a> {
    topic: &'a str,
    acls: Vec<&'a Acl>,
    /// Whether everybody may use the topic, because it has no ACL.
    is_open: bool,
}

/// Whether `acl` allows or denies reading.
pub fn is_about_reading(acl: &Acl) -> bool {
    [Operation::Read.code(), Operation::All.code()].contains(&acl.operation)
}

fn is_denial(acl: &Acl) -> bool {
    acl.permission_type == PermissionType::Deny.code()
}

fn stands_for_many(principal: &str) -> bool {
    principal == WILDCARD_PRINCIPAL || is_group_or_role(principal)
}

impl Access<'_> {
    /// Whether any ACL applies to the topic.
    pub fn has_acls(&self) -> bool {
        !self.acls.is_empty()
    }

    /// The principals that are allowed to read.
    fn readers(&self) -> impl Iterator<Item = &str> {
        let grants = self.acls.iter().filter(|acl| !is_denial(acl) && is_about_reading(acl));
        grants.map(|acl| acl.principal.as_str()).chain(self.is_open.then_some(WILDCARD_PRINCIPAL))
    }

    /// Whether all users may read, apart from those who are denied.
    fn admits_everybody(&self) -> bool {
        self.readers().any(|reader| reader == WILDCARD_PRINCIPAL)
    }

    /// Whether a user may be allowed to read whom no ACL names.
    pub fn admits_unnamed_users(&self) -> bool {
        self.readers().any(stands_for_many)
    }

    /// Whether a user for whom `principal` stands may be allowed to read. Anybody may be a member of a
    /// group or a role.
    pub fn may_admit(&self, principal: &str) -> bool {
        self.readers().any(|reader| {
            reader == principal || stands_for_many(reader) || stands_for_many(principal)
        })
    }

    /// Whether an ACL denies at least what `denial` does.
    fn enforces(&self, denial: &Acl) -> bool {
        self.acls.iter().any(|acl| {
            is_denial(acl)
                && (acl.principal == denial.principal || acl.principal == WILDCARD_PRINCIPAL)
                && (acl.host == denial.host || acl.host == WILDCARD)
                && (acl.operation == denial.operation || acl.operation == Operation::All.code())
        })
    }

    /// Says why the cluster of this copy may admit more users than the `original` does. Only those of
    /// the original's denials count that `matters` picks.
    pub fn weakness(
        &self,
        original: &Access<'_>,
        matters: impl Fn(&Acl) -> bool,
    ) -> Option<String> {
        let topic = self.topic;
        if self.is_open && !original.is_open {
            return Some(format!("has no ACL for {topic}"));
        }
        if self.admits_everybody() && !original.admits_everybody() {
            return Some(format!("allows all users to read {topic}"));
        }

        let mut denials = original.acls.iter().filter(|acl| is_denial(acl) && matters(acl));
        let lacking = denials.find(|denial| !self.enforces(denial))?;
        Some(format!("lacks the ACL that denies {topic} to {}", lacking.principal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is an ACL for Read on the prefix `pay`: `+USER` allows, and `-USER` denies.
    fn acls(words: &str, is_open_by_default: bool) -> TopicAcls {
        let all = words.split_whitespace().map(|word| {
            let permission = if word.starts_with('+') { 3 } else { 2 };
            let texts = ["pay".to_owned(), format!("User:{}", &word[1..]), "*".to_owned()];
            Acl::new([2, 4, Operation::Read.code(), permission], texts)
        });
        TopicAcls::new(all, is_open_by_default)
    }

    #[test]
    fn a_copy_needs_the_denials_and_the_restrictions_of_its_original() {
        for (topic, original, copy, is_open, expected) in [
            ("orders", "+* -eve", "", true, ""),
            ("payments", "+* -eve", "+* -eve", true, ""),
            ("payments", "+*", "", true, "has no ACL for payments"),
            ("payments", "+ann", "", false, ""),
            ("payments", "+ann", "+*", false, "allows all users to read payments"),
            ("payments", "+* -eve", "+*", false, "lacks the ACL that denies payments to User:eve"),
            (
                "payments",
                "+* -eve",
                "+eve",
                false,
                "lacks the ACL that denies payments to User:eve",
            ),
            ("payments", "+* -eve", "+ann", false, ""),
        ] {
            let original = acls(original, true);
            let copy = acls(copy, is_open);
            let copy = copy.of(topic);
            let found = copy.weakness(&original.of(topic), |acl| copy.may_admit(&acl.principal));
            assert_eq!(found.unwrap_or_default(), expected);
        }
    }
}
