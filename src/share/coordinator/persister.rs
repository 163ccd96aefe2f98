//! Keeps the state of share partitions for their leaders: finds the share coordinator of each partition, and asks it.

use std::sync::Arc;

use super::by_partition::ByPartition;
use super::network::Network;
use vltava_protocol::wire::messages::delete_share_group_state::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse,
};
use vltava_protocol::wire::messages::initialize_share_group_state::{
    InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
};
use vltava_protocol::wire::messages::read_share_group_state::{
    ReadShareGroupStateRequest, ReadShareGroupStateResponse,
};
use vltava_protocol::wire::messages::read_share_group_state_summary::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
};
use vltava_protocol::wire::messages::write_share_group_state::{
    WriteShareGroupStateRequest, WriteShareGroupStateResponse,
};

/// Reaches the share coordinators of share partitions, on this node or others. Cheap to clone.
///
/// Each call answers for every partition that the request names. A coordinator that cannot be reached, after some
/// tries, is an error code of its partitions.
#[derive(Clone)]
pub struct Persister(Arc<PersisterBackend>);

enum PersisterBackend {
    /// The coordinators of the cluster, over the network.
    Network(Network),
    /// One shard in memory, for tests.
    #[cfg(test)]
    Memory(super::memory::Memory),
}

impl Persister {
    /// A persister that finds the coordinators in the metadata.
    pub fn new(network: Network) -> Self {
        Self(Arc::new(PersisterBackend::Network(network)))
    }

    /// One coordinator in memory, without a network. It knows every topic.
    #[cfg(test)]
    pub(crate) fn in_memory() -> Self {
        Self(Arc::new(PersisterBackend::Memory(super::memory::Memory::new())))
    }

    /// Initializes the state of share partitions.
    pub async fn initialize(
        &self,
        request: InitializeShareGroupStateRequest,
    ) -> InitializeShareGroupStateResponse {
        self.ask(request).await
    }

    /// Reads the state of share partitions, and fences their earlier leaders.
    pub(crate) async fn read(
        &self,
        request: ReadShareGroupStateRequest,
    ) -> ReadShareGroupStateResponse {
        self.ask(request).await
    }

    /// Writes changes of the state of share partitions.
    pub(crate) async fn write(
        &self,
        request: WriteShareGroupStateRequest,
    ) -> WriteShareGroupStateResponse {
        self.ask(request).await
    }

    /// Deletes the state of share partitions.
    pub async fn delete(
        &self,
        request: DeleteShareGroupStateRequest,
    ) -> DeleteShareGroupStateResponse {
        self.ask(request).await
    }

    /// Reads where share partitions start, without fencing anybody.
    pub async fn summary(
        &self,
        request: ReadShareGroupStateSummaryRequest,
    ) -> ReadShareGroupStateSummaryResponse {
        self.ask(request).await
    }

    async fn ask<R: ByPartition>(&self, request: R) -> R::Response
    where
        Network: super::network::Lanes<R>,
    {
        match &*self.0 {
            PersisterBackend::Network(network) => network.ask(request).await,
            #[cfg(test)]
            PersisterBackend::Memory(memory) => memory.ask(request),
        }
    }
}
