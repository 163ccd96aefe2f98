//! An ACL as a value, for clients and for the metadata.

use serde::{Deserialize, Serialize};

use crate::principal::{ROLE, is_group_or_role};
use crate::wire::stored::metadata::AccessControlEntryRecord;

/// The start of the topic names that stand for roles. No real topic has a slash in its name.
pub const ROLES: &str = "/roles/";
/// The start of the topic names that stand for the masked fields of a topic.
pub const TAGS: &str = "/tags/";

/// The name on which `Read` shows the fields with `tag` in `topic`.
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
    /// The operation.
    pub operation: i8,
    /// Whether the operation is denied (2) or allowed (3).
    pub permission_type: i8,
}

impl Acl {
    /// The ACL of a resource type, a pattern type, an operation and a permission, and of a resource's name, a principal
    /// and a host.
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

    /// The role that this ACL gives or withholds: it is for `Read` or `All` on the literal topic `/roles/NAME`. Roles
    /// do not nest, so its principal is no role.
    pub fn bound_role(&self) -> Option<&str> {
        let is_binding =
            matches!(self.codes(), [2, 3, 2 | 3, _]) && !self.principal.starts_with(ROLE);
        self.resource_name.strip_prefix(ROLES).filter(|name| is_binding && !name.is_empty())
    }

    /// Whether this ACL is about masked fields. No other can show them.
    pub fn is_of_tags(&self) -> bool {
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
