//! The writer of the audit log, on a node that has one.

use std::sync::Arc;

use super::child;
use crate::parts::NodeParts;
use vltava_observers::audit::actor::{AuditSpec, AuditWriter};
use vltava_runtime::supervision::{Child, Handle};

pub(crate) fn writer(parts: &Arc<NodeParts>, name: &str) -> Child {
    let audit = parts.context.audit.clone();
    let spec = AuditSpec {
        audit: audit.expect("the tree has this child only if the audit log is enabled"),
        config: parts.current.clone(),
        image: parts.image.clone(),
        route: parts.routes.brokers.clone(),
    };
    child(name, 16, &Handle::default(), spec, AuditWriter::new)
}
