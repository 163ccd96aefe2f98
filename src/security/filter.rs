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
    /// The principal.
    pub principal: Option<String>,
    /// The host.
    pub host: Option<String>,
    /// The operation, or `Any`.
    pub operation: Operation,
    /// `Allow`, `Deny` or `Any`.
    pub permission_type: PermissionType,
}

impl AclFilter {
    /// The ACLs that match, by their ids. If the filter names a principal, an operation and a kind
    /// of resource, they are looked up in an index; otherwise all ACLs are scanned.
    pub fn find<'a>(&'a self, acls: &'a AclsImage) -> BTreeMap<Uuid, &'a Acl> {
        let is_exact = self.operation != Operation::Any && self.resource_type != ResourceType::Any;
        let matching =
            |(id, acl): (&Uuid, &'a Arc<Acl>)| self.matches(acl).then_some((*id, &**acl));
        let principal = match self.principal.as_deref() {
            Some(principal) if is_exact => principal,
            _ => return acls.by_id().iter().filter_map(matching).collect(),
        };

        // With `Match`, patterns with other names may match too.
        let name =
            if self.pattern_type == PatternType::Match { None } else { self.name.as_deref() };
        let codes = (self.operation.code(), self.resource_type.code());
        acls.for_principal(principal, codes, name).filter_map(matching).collect()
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
