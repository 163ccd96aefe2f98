//! Test doubles: a quorum whose leader the test chooses, and a controller client that uses it.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::client::{ControllerClient, LeaderView};
use crate::handle::ControllerHandle;
use vltava_client::{Pool, Settings};
use vltava_protocol::clock::Clock;
use vltava_protocol::types::NodeId;
use vltava_raft::machine::LeaderAndEpoch;
use vltava_runtime::supervision::Handle;

/// A fake quorum, without a leader until [`Self::elect`] names one.
#[derive(Default)]
pub struct TestQuorum(Mutex<(LeaderAndEpoch, Option<(String, u16)>)>);

impl TestQuorum {
    /// Makes the node that listens on `address` (`host:port`) the leader of a new epoch.
    pub fn elect(&self, node_id: NodeId, address: &str) {
        let (host, port) = address.rsplit_once(':').expect("a host and a port");
        let mut leader = self.0.lock();
        leader.0 = LeaderAndEpoch { leader_id: Some(node_id), epoch: leader.0.epoch + 1 };
        leader.1 = Some((host.to_owned(), port.parse().expect("a port")));
    }
}

impl LeaderView for TestQuorum {
    fn leader_and_epoch(&self) -> LeaderAndEpoch {
        self.0.lock().0
    }

    fn leader_address(&self) -> Option<(String, u16)> {
        self.0.lock().1.clone()
    }
}

/// The client of node 1, which runs no controller.
pub fn client(quorum: &Arc<TestQuorum>, clock: &Clock) -> ControllerClient {
    ControllerClient {
        node_id: 1,
        quorum: quorum.clone(),
        local: ControllerHandle::new(Handle::default(), clock.clone()),
        connections: Arc::new(Pool::new(Settings::default())),
        clock: clock.clone(),
        request_bytes_max: usize::MAX,
    }
}
