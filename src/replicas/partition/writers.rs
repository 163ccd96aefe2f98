//! The threads that write the logs. Each log directory has its own, so a disk that blocks holds up no other one, and no
//! thread that serves sockets.

use std::sync::Arc;

use actix_rt::ArbiterHandle;

use super::replica::Replica;
use vltava_log::manager::LogManager;
use vltava_runtime::supervision::Host;

/// The threads of each log directory, by its index.
#[derive(Clone, Debug)]
pub struct Writers(Arc<[Vec<ArbiterHandle>]>);

impl Writers {
    /// Takes the threads of each log directory; each list must have at least one.
    pub fn new(by_log_dir: Vec<Vec<ArbiterHandle>>) -> Self {
        Self(by_log_dir.into())
    }

    /// One thread for all log directories.
    pub(crate) fn sharing(thread: ArbiterHandle) -> Self {
        Self::new(vec![vec![thread]])
    }

    /// The thread that hosts the actors of all replicas, if there is only one.
    pub fn sole(&self, logs: &LogManager) -> Option<Host> {
        let [threads] = &*self.0 else { return None };
        let [thread] = &threads[..] else { return None };
        Some(Host { thread: Some(thread.clone()), device: logs.devices().first().cloned() })
    }

    /// The thread that hosts a replica's actor.
    pub(super) fn host(&self, replica: &Replica) -> Host {
        let threads = &self.0[replica.log_dir() % self.0.len()];
        let thread = threads[replica.thread(threads.len())].clone();
        Host { thread: Some(thread), device: Some(replica.device().clone()) }
    }
}
