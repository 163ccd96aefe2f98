//! Wiring of the healer (automatic replica balancing): its actor on each controller, and each broker's load reporter.

use std::sync::Arc;

use super::child;
use crate::parts::NodeParts;
use vltava_runtime::supervision::{Child, Handle, Task};

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), parts.context.clone(), |context, watch| {
        Task::new(vltava_healer::actor::run(context), watch)
    })
}

pub(crate) fn load(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), parts.context.clone(), |context, watch| {
        Task::new(vltava_healer::load_actor::run(context), watch)
    })
}
