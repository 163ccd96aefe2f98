//! The quorum as the controller sees it: a log that it appends to, and voters that change. Only the interface.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::types::{LeaderEpoch, NodeId, Offset};
use vltava_raft::Quorum;
use vltava_raft::events::{QuorumEvent, VersionedRecord};
use vltava_raft::presence::Link;
use vltava_runtime::supervision::Port;

/// The result of an append when it is committed, or the error.
pub(crate) type Committed = oneshot::Receiver<Result<Offset, ErrorCode>>;

/// The controller's interface to the metadata quorum.
pub trait Proposer: Send + Sync {
    /// The state of the connections to other nodes, by node id.
    fn links(&self) -> BTreeMap<NodeId, Link> {
        BTreeMap::new()
    }

    /// Sends the log to `port`, beginning with a loaded state. The subscription has a fixed name, so that a restarted
    /// controller replaces its old subscription.
    fn subscribe(&self, port: Port<QuorumEvent>);

    /// The level of `kraft.version`.
    fn kraft_version(&self) -> i16;

    fn voter_ids(&self) -> Vec<NodeId>;

    /// Checks that `kraft.version` can be raised to `level`.
    fn check_upgrade(&self, level: i16) -> Result<(), ApiError>;

    /// Appends the changed voter set, or with `upgrade` the configured voters, under the same conditions as `propose`.
    /// The records take up [`voters_len`](vltava_raft::control::voters_len) offsets.
    fn write_voters(&self, epoch: LeaderEpoch, first: Offset, upgrade: bool) -> Committed;

    /// Gives up the leadership of the quorum.
    fn resign(&self);

    /// Appends `batches`, each atomic, if this node leads in `epoch` and the next offset of the log is `first`. Returns
    /// at once. The receiver gets the result when all batches are committed, or the error. Calls take effect in their
    /// order.
    fn propose(
        &self,
        epoch: LeaderEpoch,
        first: Offset,
        batches: Vec<Vec<VersionedRecord>>,
    ) -> Committed;
}

impl Proposer for Quorum {
    fn links(&self) -> BTreeMap<NodeId, Link> {
        self.presence().links()
    }

    fn subscribe(&self, port: Port<QuorumEvent>) {
        Self::subscribe(self, "controller", port);
    }

    fn kraft_version(&self) -> i16 {
        Self::kraft_version(self)
    }

    fn voter_ids(&self) -> Vec<NodeId> {
        self.voters().iter().map(|voter| voter.key.id).collect()
    }

    fn check_upgrade(&self, level: i16) -> Result<(), ApiError> {
        Self::check_upgrade(self, level)
    }

    fn write_voters(&self, epoch: LeaderEpoch, first: Offset, upgrade: bool) -> Committed {
        Self::write_voters(self, epoch, Some(first), upgrade)
    }

    fn resign(&self) {
        Self::resign(self);
    }

    fn propose(
        &self,
        epoch: LeaderEpoch,
        first: Offset,
        batches: Vec<Vec<VersionedRecord>>,
    ) -> Committed {
        Self::propose(self, epoch, Some(first), batches)
    }
}
