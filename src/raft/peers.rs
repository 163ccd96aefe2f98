//! Connections to the controller listeners of other nodes. Decides nothing, and retries nothing.
//!
//! A controller serves the requests of one connection in order, and a fetch blocks it while waiting for records. So
//! election requests have their own connections, as do voter changes, which wait for commits.

use std::pin::Pin;
use std::sync::Arc;

use vltava_client::{ClientError, Pool};
use vltava_protocol::types::host_port;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};
use vltava_protocol::wire::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use vltava_protocol::wire::messages::begin_quorum_epoch::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse,
};
use vltava_protocol::wire::messages::end_quorum_epoch::{
    EndQuorumEpochRequest, EndQuorumEpochResponse,
};
use vltava_protocol::wire::messages::fetch::{FetchRequest, FetchResponse};
use vltava_protocol::wire::messages::fetch_snapshot::{
    FetchSnapshotRequest, FetchSnapshotResponse,
};
use vltava_protocol::wire::messages::remove_raft_voter::{
    RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};
use vltava_protocol::wire::messages::update_raft_voter::{
    UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};
use vltava_protocol::wire::messages::vote::{VoteRequest, VoteResponse};

/// A future response.
pub type Answer<T> = Pin<Box<dyn Future<Output = Result<T, ClientError>> + Send>>;

/// Host and port.
pub type Address = (String, u16);

macro_rules! peers {
    ($($(#[$doc:meta])* $name:ident($pool:ident, $request:ident) -> $response:ident;)*) => {
        /// Sends requests to other nodes' controller listeners. Each ends within its own time limit, with a response or
        /// an error.
        pub trait Peers: Send + Sync {
            $($(#[$doc])* fn $name(&self, to: &Address, request: $request) -> Answer<$response>;)*
        }

        impl Peers for Links {
            $(fn $name(&self, to: &Address, request: $request) -> Answer<$response> {
                ask(&self.$pool, to, request)
            })*
        }
    };
}

peers! {
    /// Sends a fetch of the log.
    fetch(fetches, FetchRequest) -> FetchResponse;
    /// Sends a fetch of a snapshot.
    fetch_snapshot(fetches, FetchSnapshotRequest) -> FetchSnapshotResponse;
    /// Asks for a vote.
    vote(elections, VoteRequest) -> VoteResponse;
    /// Says that this node leads.
    begin_epoch(elections, BeginQuorumEpochRequest) -> BeginQuorumEpochResponse;
    /// Says that this node leads no longer.
    end_epoch(elections, EndQuorumEpochRequest) -> EndQuorumEpochResponse;
    /// Asks a future voter for its versions.
    versions(changes, ApiVersionsRequest) -> ApiVersionsResponse;
    /// Asks the leader to add a voter.
    add_voter(changes, AddRaftVoterRequest) -> AddRaftVoterResponse;
    /// Asks the leader to remove a voter.
    remove_voter(changes, RemoveRaftVoterRequest) -> RemoveRaftVoterResponse;
    /// Tells the leader where a voter is reached.
    update_voter(changes, UpdateRaftVoterRequest) -> UpdateRaftVoterResponse;
}

/// Connections over the network.
#[derive(Debug)]
pub struct Links {
    fetches: Arc<Pool>,
    elections: Arc<Pool>,
    changes: Arc<Pool>,
}

impl Links {
    /// Links over three pools of connections.
    pub const fn new(fetches: Arc<Pool>, elections: Arc<Pool>, changes: Arc<Pool>) -> Self {
        Self { fetches, elections, changes }
    }
}

fn ask<R>(pool: &Arc<Pool>, (host, port): &Address, request: R) -> Answer<R::Response>
where
    R: Request + Send + Sync + 'static,
    R::Response: Send,
{
    let pool = Arc::clone(pool);
    let to = host_port(host, *port);
    Box::pin(async move { pool.ask(&to, &request).await })
}
