//! The actor of a broker's mirrors: runs the tasks of each link, and replaces them when the link's settings change.
//!
//! A mirror is a read-only copy of a topic of another cluster, the *source*. A *link* holds the
//! address, the login and the settings for one source.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::{AbortHandle, JoinSet};

use crate::{Mirrors, dispatching, link_coordinator, offering, settling};
use vltava_metadata::mirrors;
use vltava_protocol::mirrors::link::Link;
use vltava_requests::api::context::Context;
use vltava_runtime::relay::relayed;

/// Waits for the end of a task, and passes its panic on, so that the supervisor starts the actor again.
pub(super) async fn join_next_task(tasks: &mut JoinSet<()>) {
    match tasks.join_next().await {
        Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Some(_) => {}
        None => std::future::pending().await,
    }
}

/// The work of the actor: runs the tasks of all links on this broker.
pub async fn run(context: Arc<Context>) {
    let mut shown = context.shown.subscribe();
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<String, (Link, Vec<AbortHandle>)> = BTreeMap::new();
    tasks.spawn_local(relayed(settling::run(context.clone())));
    loop {
        update_link_tasks(&context, &mut running, &mut tasks);
        tokio::select! {
            biased;
            () = join_next_task(&mut tasks) => {}
            changed = shown.changed() => if changed.is_err() { return },
        }
    }
}

/// Brings the `running` tasks into line with the links in the metadata. The tasks of a link that
/// was removed or changed are aborted, and those of a new or changed link are started.
fn update_link_tasks(
    context: &Arc<Context>,
    running: &mut BTreeMap<String, (Link, Vec<AbortHandle>)>,
    tasks: &mut JoinSet<()>,
) {
    let image = context.image();
    let links = mirrors::links(&image);
    running.retain(|_, (link, handles)| {
        let is_unchanged = links.contains(link);
        if !is_unchanged {
            handles.iter().for_each(AbortHandle::abort);
            // Some sources open the link's connections themselves, and offer them to this broker.
            // Close those that are idle, since they belong to the old link.
            Mirrors::from_context(context).offers.lock().remove(&link.name);
        }
        is_unchanged
    });

    for link in links {
        running.entry(link.name.clone()).or_insert_with(|| {
            // A source that opens the connections has an entry for the link too. If this cluster is
            // such a source, the link copies nothing, and only offers connections to the
            // destination.
            if link.is_offer() {
                let task = tasks.spawn_local(relayed(offering::run(context.clone(), link.clone())));
                return (link, vec![task]);
            }

            // The first task copies the records of the partitions that this broker leads. The
            // second does the work for whole topics, which falls to one broker of the cluster.
            let handles = vec![
                tasks.spawn_local(relayed(dispatching::run(context.clone(), link.clone()))),
                tasks.spawn_local(relayed(link_coordinator::run(context.clone(), link.clone()))),
            ];
            (link, handles)
        });
    }

    // Forget the progress of partitions that this broker does not mirror any more.
    Mirrors::from_context(context).progress.lock().retain(|id, _| {
        let replica = context.partitions.get(id).filter(|replica| replica.leads());
        replica.is_some_and(|replica| replica.settings().is_mirrored)
    });
}
