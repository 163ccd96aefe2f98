//! The *trusted* topics, whose records the product itself acts on: the notes of `vltava apply`, the
//! positions of captures, the list of remote segments, the schemas and the audit log. Pure.
//!
//! A permission for all topics, or for a prefix, is meant for applications' topics. So it lets only
//! administrators and nodes change a trusted topic. Anybody else needs an ACL with the topic's name.

use std::collections::BTreeSet;

use crate::vocabulary::{Operation, PermissionType, ResourceType, WILDCARD, WILDCARD_PRINCIPAL};
use vltava_metadata::acls::PREFIXED;
use vltava_protocol::acl::Acl;
use vltava_protocol::types::{APPLIED_TOPIC, CAPTURES_TOPIC, REMOTE_LOG_TOPIC};

/// The operations on the cluster of which one makes a principal an administrator or a node.
pub(crate) const ADMINISTERING: [Operation; 2] = [Operation::Alter, Operation::ClusterAction];

/// The trusted topics of a node.
#[derive(Clone, Debug, Default)]
pub struct TrustedTopics {
    /// Those whose names are settings.
    configured: Vec<String>,
}

impl TrustedTopics {
    /// The trusted topics of a node with these settings. Without a registry, `schemas_topic` belongs
    /// to another program. An empty `audit_topic` stands for none.
    pub fn new(has_registry: bool, schemas_topic: &str, audit_topic: &str) -> Self {
        let mut configured = Vec::new();
        if has_registry {
            configured.push(schemas_topic.to_owned());
        }
        if !audit_topic.is_empty() {
            configured.push(audit_topic.to_owned());
        }
        Self { configured }
    }

    /// Whether `operation` on this resource changes a trusted topic.
    pub fn is_changed(&self, operation: Operation, kind: ResourceType, name: &str) -> bool {
        use Operation::{Alter, AlterConfigs, Create, Delete, Write};
        kind == ResourceType::Topic
            && matches!(operation, Write | Create | Delete | Alter | AlterConfigs)
            && (matches!(name, APPLIED_TOPIC | CAPTURES_TOPIC | REMOTE_LOG_TOPIC)
                || self.configured.iter().any(|topic| topic == name))
    }
}

/// The principals that could write to `topic` only because it is not trusted: a wildcard or a prefix
/// allows it, no ACL for the topic's name does, and they are neither administrators nor nodes.
pub fn incidental_writers<'a>(acls: &'a [Acl], topic: &str) -> BTreeSet<&'a str> {
    let is_for = |acl: &Acl, kind: ResourceType, operation: Operation| {
        acl.resource_type == kind.code()
            && [operation.code(), Operation::All.code()].contains(&acl.operation)
    };
    let matches_topic = |acl: &Acl| match acl.pattern_type {
        PREFIXED => topic.starts_with(&acl.resource_name),
        _ => acl.resource_name == topic || acl.resource_name == WILDCARD,
    };

    let mut writers = BTreeSet::new();
    let mut settled = BTreeSet::new();
    for acl in acls {
        let allows = acl.permission_type == PermissionType::Allow.code();
        let is_about_writes =
            is_for(acl, ResourceType::Topic, Operation::Write) && matches_topic(acl);
        let administers =
            allows && ADMINISTERING.into_iter().any(|it| is_for(acl, ResourceType::Cluster, it));
        let denies_writes = is_about_writes && !allows && acl.host == WILDCARD;
        if denies_writes && acl.principal == WILDCARD_PRINCIPAL {
            return BTreeSet::new();
        }

        let names_topic = is_about_writes && allows && acl.resource_name == topic;
        if administers || denies_writes || names_topic {
            settled.insert(acl.principal.as_str());
        } else if is_about_writes && allows {
            writers.insert(acl.principal.as_str());
        }
    }
    &writers - &settled
}
