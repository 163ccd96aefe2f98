//! A node embedded in another program: a test or a simulation starts it in its own environment, and inspects it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr};
use tokio::sync::oneshot;

use crate::parts::{Environment, NodeParts};
use crate::{shut_down, tree};
use vltava_config::Config;
use vltava_metadata::Image;
use vltava_protocol::error::Error;
use vltava_protocol::types::{Offset, Uuid};
use vltava_raft::Quorum;
use vltava_replicas::comparison::Comparer;
use vltava_replicas::partition::table::PartitionTable;
use vltava_runtime::device::{Fault, Health};
use vltava_runtime::supervision::{End, Stop, Supervisor};

/// How long a node without files or connections may take to end.
const ABANDON_MAX: Duration = Duration::from_secs(120);

/// A running node.
pub struct Node {
    pub(super) parts: Arc<NodeParts>,
    root: Addr<Supervisor>,
    #[cfg(test)]
    pub(super) status: vltava_runtime::supervision::StatusTree,
    /// Receives the reason why the node has ended; none once that has been read.
    end: Option<oneshot::Receiver<End>>,
}

impl Node {
    /// Starts a node. Does not wait until it serves.
    ///
    /// # Errors
    /// As [`crate::run`].
    pub fn launch(config: Config, environment: Environment) -> Result<Self, Error> {
        let parts = Arc::new(NodeParts::prepare(config, environment)?);
        let (ended, end) = oneshot::channel();
        let root = tree::build(&parts).on_end(move |end| drop(ended.send(end)));
        Ok(Self {
            parts,
            #[cfg(test)]
            status: root.status(),
            root: root.start(),
            end: Some(end),
        })
    }

    /// Waits until the node serves clients.
    #[cfg(test)]
    pub(crate) async fn serving(&self) {
        self.parts.serving().await;
    }

    /// The reason why the node cannot go on, if any, and whether a supervisor has given up. A real process would exit.
    pub fn has_ended(&mut self) -> Option<(String, bool)> {
        if let Some(why) = self.parts.lost.borrow().clone() {
            return Some((why, false));
        }
        let end = self.end.as_mut()?.try_recv().ok()?;
        self.end = None;
        Some((format!("{end:?}"), matches!(end, End::GaveUp(_))))
    }

    /// Stops the node gracefully.
    ///
    /// # Errors
    /// A part of the node has failed.
    pub async fn shut_down(self) -> Result<(), Error> {
        match self.end {
            Some(end) => shut_down(&self.parts, &self.root, end).await,
            None => Ok(()),
        }
    }

    /// Takes the node down abruptly, for a node whose files are gone already.
    pub async fn abandon(self) {
        self.end_disk_faults();
        self.root.do_send(Stop);
        // Waits with a timeout: a node whose files are gone may never finish stopping.
        if let Some(end) = self.end {
            let _ = tokio::time::timeout(ABANDON_MAX, end).await;
        }
    }

    /// The states of the node's actors.
    #[cfg(test)]
    pub(crate) const fn status(&self) -> &vltava_runtime::supervision::StatusTree {
        &self.status
    }

    pub fn replicas(&self) -> &PartitionTable {
        &self.parts.table
    }

    /// The node's part in the comparison of replicas.
    pub fn comparer(&self) -> &Arc<Comparer> {
        self.parts.context.comparer.as_ref().expect("a node has log directories")
    }

    /// Whether one of the node's log directories has failed.
    pub fn has_offline_directory(&self) -> bool {
        self.parts.logs.dirs().iter().any(|dir| dir.is_offline())
    }

    /// Injects a fault into the disk of a directory.
    pub fn set_disk_fault(&self, dir: &Path, fault: Fault) {
        let logs = &self.parts.logs;
        if let Some(index) = logs.find_dir(dir) {
            logs.devices()[index].set_fault(Some(fault));
        }
    }

    /// Ends all injected disk faults.
    pub fn end_disk_faults(&self) {
        for device in self.parts.logs.devices().iter() {
            device.set_fault(None);
        }
    }

    /// Whether the node has found that one of its disks hangs, and does not trust that disk again yet.
    pub fn has_hung_disk(&self) -> bool {
        self.parts.logs.devices().iter().any(|device| device.health() != Health::Healthy)
    }

    /// The metadata image that the node has published.
    pub fn image(&self) -> Arc<Image> {
        self.parts.image.load_full()
    }

    /// The offset of the committed metadata that the node has published.
    pub fn shown(&self) -> Offset {
        *self.parts.context.shown.borrow()
    }

    /// The node's handle on the metadata quorum.
    pub fn quorum(&self) -> &Quorum {
        &self.parts.quorum
    }

    pub fn incarnation_id(&self) -> Uuid {
        self.parts.incarnation_id
    }
}
