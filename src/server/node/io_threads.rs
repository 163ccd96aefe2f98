//! The threads that serve connections and partitions.

use std::sync::Arc;

use actix_rt::{Arbiter, ArbiterHandle};

use crate::config::Config;

/// The given threads, or new ones that the node owns.
pub(super) fn threads_of(
    config: &Config,
    given: Option<Arc<[ArbiterHandle]>>,
) -> (Vec<Arbiter>, Arc<[ArbiterHandle]>) {
    let own = if given.is_none() { io_threads(config) } else { 0 };
    let arbiters: Vec<Arbiter> = (0..own).map(|_| Arbiter::new()).collect();
    let threads = given.unwrap_or_else(|| arbiters.iter().map(Arbiter::handle).collect());
    (arbiters, threads)
}

/// A thread for work that must not delay requests. A node that was given its threads starts none.
pub(super) fn apart(own: &mut Vec<Arbiter>, threads: &[ArbiterHandle]) -> ArbiterHandle {
    if let Some(given) = threads.first().filter(|_| own.is_empty()) {
        return given.clone();
    }
    let arbiter = Arbiter::new();
    let handle = arbiter.handle();
    own.push(arbiter);
    handle
}

/// The number of threads that serve connections and partitions. Half of the cores stay free for clients, and there are
/// never more than in Kafka.
fn io_threads(config: &Config) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let wanted = usize::try_from(config.num_network_threads()).unwrap_or(1);
    (cores / 2).clamp(1, wanted.max(1))
}
