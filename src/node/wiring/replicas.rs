//! The replicas of a broker: their manager, their fetchers, and the actors that work on their logs and disks.

use std::sync::Arc;

use super::{MAILBOX, child};
use crate::parts::NodeParts;
use vltava_replicas::partition::cleaner_actor::{Cleaner, CleanerSpec, CleanerState};
use vltava_replicas::partition::disk_health::actor::{DiskWatch, DiskWatchSpec};
use vltava_replicas::partition::manager_actor::{ManagerSpec, PartitionManager};
use vltava_replicas::partition::mover_actor::{Mover, MoverSpec};
use vltava_replicas::partition::upkeep_actor::{Upkeep, UpkeepSpec};
use vltava_replicas::partition::writers::Writers;
use vltava_replicas::replication::manager_actor::{FetcherManager, ManagerSpec as FetchersSpec};
use vltava_runtime::supervision::{Child, Handle, Task};

pub(crate) struct Parts {
    pub(crate) manager: Handle<PartitionManager>,
    pub(crate) fetchers: Handle<FetcherManager>,
    writers: Writers,
    cleaner: Arc<CleanerState>,
}

impl Parts {
    pub(super) fn new(writers: Writers) -> Self {
        Self {
            manager: Handle::default(),
            fetchers: Handle::default(),
            writers,
            cleaner: Arc::default(),
        }
    }
}

pub(crate) fn manager(parts: &Arc<NodeParts>, name: &str) -> Child {
    let spec = ManagerSpec {
        node_id: parts.config.node_id(),
        incarnation_id: parts.incarnation_id,
        config: parts.current.clone(),
        logs: parts.logs.clone(),
        table: parts.table.clone(),
        writers: parts.features.replicas.writers.clone(),
        clock: parts.clock.clone(),
        metrics: parts.context.metrics.clone(),
        mover: parts.context.mover.clone(),
        placed: parts.features.broker.assignments.port(),
        names: Arc::default(),
    };
    child(name, MAILBOX, &parts.features.replicas.manager, spec, PartitionManager::new)
}

pub(crate) fn fetchers(parts: &Arc<NodeParts>, name: &str) -> Child {
    let standing = parts.standing.clone();
    let spec = FetchersSpec {
        node_id: parts.config.node_id(),
        table: parts.table.clone(),
        logs: parts.logs.clone(),
        image: parts.image.clone(),
        config: parts.current.clone(),
        broker_epoch: Arc::new(move || standing.borrow().1),
        route: parts.routes.brokers.clone(),
        threads: parts.serving.clone(),
        sole_writer: parts.features.replicas.writers.sole(&parts.logs),
        clock: parts.clock.clone(),
        metrics: parts.context.metrics.clone(),
    };
    child(name, MAILBOX, &parts.features.replicas.fetchers, spec, FetcherManager::new)
}

pub(crate) fn upkeep(parts: &Arc<NodeParts>, name: &str) -> Child {
    let spec = UpkeepSpec {
        config: parts.current.clone(),
        logs: parts.logs.clone(),
        table: parts.table.clone(),
        clock: parts.clock.clone(),
        metrics: parts.context.metrics.clone(),
    };
    child(name, 16, &Handle::default(), spec, Upkeep::new)
}

pub(crate) fn disks(parts: &Arc<NodeParts>, name: &str) -> Child {
    let spec = DiskWatchSpec {
        config: parts.current.clone(),
        image: parts.image.clone(),
        logs: parts.logs.clone(),
        table: parts.table.clone(),
        placed: parts.features.broker.assignments.port(),
        clock: parts.clock.clone(),
    };
    child(name, 16, &Handle::default(), spec, DiskWatch::new)
}

pub(crate) fn cleaner(parts: &Arc<NodeParts>, name: &str) -> Child {
    child(name, 16, &Handle::default(), cleaner_spec(parts), Cleaner::new)
}

pub(crate) fn cleaner_spec(parts: &NodeParts) -> CleanerSpec {
    CleanerSpec {
        config: parts.current.clone(),
        logs: parts.logs.clone(),
        table: parts.table.clone(),
        clock: parts.clock.clone(),
        metrics: parts.context.metrics.clone(),
        state: parts.features.replicas.cleaner.clone(),
    }
}

pub(crate) fn mover(parts: &Arc<NodeParts>, name: &str) -> Child {
    let spec = MoverSpec {
        config: parts.current.clone(),
        logs: parts.logs.clone(),
        table: parts.table.clone(),
        clock: parts.clock.clone(),
        placed: parts.features.broker.assignments.port(),
    };
    // A large mailbox, because after a start all interrupted log directory moves arrive at once.
    child(name, 65_536, &parts.context.mover, spec, Mover::new)
}

pub(crate) fn comparison(parts: &Arc<NodeParts>, name: &str) -> Child {
    let comparer = parts.context.comparer.clone().expect("a broker has log directories");
    child(name, 16, &Handle::default(), comparer, |comparer, watch| {
        Task::new(comparer.run_rounds(), watch)
    })
}
