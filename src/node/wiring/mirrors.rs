//! Cluster mirrors: their actor, on the last of the threads for connections.

use std::sync::Arc;

use crate::parts::NodeParts;
use vltava_runtime::supervision::{Child, Handle, Task};

pub(crate) fn actor(parts: &Arc<NodeParts>, name: &str) -> Child {
    let context = parts.context.clone();
    let thread = parts.threads.last().expect("a node has a thread for connections").clone();
    Child::on_arbiter(name, thread, 16, &Handle::default(), move |watch| {
        Task::new(vltava_mirrors::actor::run(context.clone()), watch)
    })
}
