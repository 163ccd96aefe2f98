//! An ACL as a value, for clients and for the metadata.

use serde::{Deserialize, Serialize};

use crate::principal::{ROLE, is_group_or_role};
use crate::wire::stored::metadata::AccessControlEntryRecord;

/// The start of the topic names that stand for roles. No real topic has a slash in its name.
pub const ROLES: &str = "/roles/";
/// The start of the topic names that stand for subjects of the schema registry.
pub const SUBJECTS: &str = "/subjects/";
/// The start of the topic names that stand for the masked fields of a topic.
pub const TAGS: &str = "/tags/";

/// Returns the topic name on which a user needs `Read` to see the fields of `topic` that are masked
/// with `tag`.
pub fn tag_resource(tag: &str, topic: &str) -> String {
    format!("{TAGS}{tag}/{topic}")
}

/// One ACL. The numbers are the protocol's. The order is the one in which Kafka checks the ACLs of a resource.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Acl {
    /// The kind of resource.
    pub resource_type: i8,
    /// The resource's name, or the prefix, or `*`.
    pub resource_name: String,
    /// Whether the name is a whole name (3) or a prefix (4).
    pub pattern_type: i8,
    /// The principal, such as `User:alice` or `User:*`.
    pub principal: String,
    /// The client's address, or `*`.
    pub host: String,
    pub operation: i8,
    /// Whether the operation is denied (2) or allowed (3).
    pub permission_type: i8,
}

impl Acl {
    /// Creates an ACL. `codes` has the protocol's codes for the resource type, the pattern type, the
    /// operation and the permission type, in this order.
    pub fn new(codes: [i8; 4], [resource_name, principal, host]: [String; 3]) -> Self {
        let [resource_type, pattern_type, operation, permission_type] = codes;
        Self {
            resource_type,
            resource_name,
            pattern_type,
            principal,
            host,
            operation,
            permission_type,
        }
    }

    /// Returns the role that this ACL grants or denies, or `None` if it is no role binding.
    ///
    /// A role binding is an ACL for `Read` or `All` on the literal topic `/roles/NAME`. Roles do not
    /// nest, so an ACL whose principal is itself a role binds nothing.
    pub fn bound_role(&self) -> Option<&str> {
        // The codes stand for: a topic, a literal name, `All` or `Read`.
        let is_binding =
            matches!(self.codes(), [2, 3, 2 | 3, _]) && !self.principal.starts_with(ROLE);
        if !is_binding {
            return None;
        }
        self.resource_name.strip_prefix(ROLES).filter(|name| !name.is_empty())
    }

    /// Whether this ACL is about masked fields. Only such an ACL can reveal them.
    pub fn is_about_masked_fields(&self) -> bool {
        self.resource_type == 2 && self.resource_name.starts_with(TAGS)
    }

    /// Whether this ACL denies something to a group or a role. Kafka's nodes would ignore it.
    pub fn is_group_denial(&self) -> bool {
        self.permission_type == 2 && is_group_or_role(&self.principal)
    }

    /// The ACL's four protocol codes, in the order of [`Acl::new`].
    pub const fn codes(&self) -> [i8; 4] {
        [self.resource_type, self.pattern_type, self.operation, self.permission_type]
    }
}

impl From<&AccessControlEntryRecord> for Acl {
    fn from(record: &AccessControlEntryRecord) -> Self {
        Self {
            resource_type: record.resource_type,
            resource_name: record.resource_name.clone(),
            pattern_type: record.pattern_type,
            principal: record.principal.clone(),
            host: record.host.clone(),
            operation: record.operation,
            permission_type: record.permission_type,
        }
    }
}
