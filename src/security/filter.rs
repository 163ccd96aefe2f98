//! A filter for ACLs: Kafka's AclBindingFilter. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::vocabulary::{Operation, PatternType, PermissionType, ResourceType, WILDCARD};
use vltava_metadata::acls::AclsImage;
use vltava_metadata::acls::LITERAL;
use vltava_protocol::acl::Acl;
use vltava_protocol::types::Uuid;

/// Conditions on an ACL. A field that is none matches everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclFilter {
    /// The kind of resource, or `Any`.
    pub resource_type: ResourceType,
    /// The name in the pattern. With `Match`, the name of a resource that the pattern must match.
    pub name: Option<String>,
    /// The kind of pattern, `Any`, or `Match` for all patterns that match the name.
    pub pattern_type: PatternType,
    pub principal: Option<String>,
    pub host: Option<String>,
    /// The operation, or `Any`.
    pub operation: Operation,
    /// `Allow`, `Deny` or `Any`.
    pub permission_type: PermissionType,
}

impl AclFilter {
    /// The ACLs that match, by their ids. They are looked up in an index if the filter names a kind
    /// of resource, and either a name or a principal and an operation. Otherwise all ACLs are scanned.
    pub fn find<'a>(&'a self, acls: &'a AclsImage) -> BTreeMap<Uuid, &'a Acl> {
        let matching =
            |(id, acl): (&Uuid, &'a Arc<Acl>)| self.matches(acl).then_some((*id, &**acl));
        let has_kind = self.resource_type != ResourceType::Any;
        // With `Match`, patterns with other names may match too.
        let name =
            if self.pattern_type == PatternType::Match { None } else { self.name.as_deref() };

        match self.principal.as_deref() {
            Some(principal) if has_kind && self.operation != Operation::Any => {
                let codes = (self.operation.code(), self.resource_type.code());
                acls.for_principal(principal, codes, name).filter_map(matching).collect()
            }
            _ if has_kind && name.is_some() => {
                acls.for_resource(self.resource_type.code(), name).filter_map(matching).collect()
            }
            _ => acls.by_id().iter().filter_map(matching).collect(),
        }
    }

    /// Whether `acl` meets all conditions.
    pub fn matches(&self, acl: &Acl) -> bool {
        (self.resource_type == ResourceType::Any || self.resource_type.code() == acl.resource_type)
            && self.matches_pattern(acl)
            && self.principal.as_ref().is_none_or(|principal| *principal == acl.principal)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && (self.operation == Operation::Any || self.operation.code() == acl.operation)
            && (self.permission_type == PermissionType::Any
                || self.permission_type.code() == acl.permission_type)
    }

    fn matches_pattern(&self, acl: &Acl) -> bool {
        let any_pattern = matches!(self.pattern_type, PatternType::Any | PatternType::Match);
        if !any_pattern && self.pattern_type.code() != acl.pattern_type {
            return false;
        }
        let Some(name) = self.name.as_deref() else { return true };
        match self.pattern_type {
            PatternType::Match if acl.pattern_type == LITERAL => {
                name == acl.resource_name || acl.resource_name == WILDCARD
            }
            PatternType::Match => name.starts_with(&acl.resource_name),
            _ => name == acl.resource_name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_finds_the_acls_of_a_resource_as_a_scan_does() {
        let mut acls = AclsImage::default();
        // Each ACL has several ids, as Kafka may have stored it.
        for number in 0..200_u8 {
            let choose = |bit: u8| usize::from(number >> bit & 1);
            let codes = [[2, 3][choose(0)], [3, 4][choose(1)], [3, 4][choose(2)], 3];
            let texts = [["a", "ab"][choose(3)], ["User:x", "User:y"][choose(4)], "*"];
            acls.insert(Uuid::from_bytes([number; 16]), Acl::new(codes, texts.map(str::to_owned)));
        }

        for pattern_type in [PatternType::Literal, PatternType::Prefixed, PatternType::Any] {
            for name in ["a", "ab", "b"] {
                let filter = AclFilter {
                    resource_type: ResourceType::Topic,
                    name: Some(name.to_owned()),
                    pattern_type,
                    principal: None,
                    host: None,
                    operation: Operation::Any,
                    permission_type: PermissionType::Any,
                };
                let scanned = acls.by_id().iter().filter(|(_, acl)| filter.matches(acl));
                let scanned = BTreeMap::from_iter(scanned.map(|(id, acl)| (*id, &**acl)));
                assert_eq!(scanned.is_empty(), name == "b");
                assert_eq!(filter.find(&acls), scanned);
            }
        }
    }
}
