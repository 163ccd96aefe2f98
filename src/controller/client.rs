//! [`ControllerClient`] sends a request to the active controller, in this process or in another.
//!
//! The quorum's leader is the active controller. Every attempt looks the leader up again. While this node leads, the
//! controller's actor answers; otherwise the request goes to the leader's controller listener. Requests are Kafka's own
//! in both cases: a node's requests go as they are, a client's request in an envelope that names the client (KIP-590).
//!
//! A controller answers one request of a connection at a time, and a fetch waits there for new records. Clients'
//! requests, heartbeats and fetches therefore use separate connections: each user of this type sets `connections`.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::handle::ControllerHandle;
use crate::requests::{Exchange, RequestContext};
use vltava_client::{Pool, identity};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::principal::Principal;
use vltava_protocol::types::{Millis, NodeId, host_port};
use vltava_protocol::wire::codec::EncodeError;
use vltava_protocol::wire::exchange;
use vltava_protocol::wire::message::{Message, Request};
use vltava_protocol::wire::messages::allocate_producer_ids::AllocateProducerIdsRequest;
use vltava_protocol::wire::messages::alter_partition::AlterPartitionRequest;
use vltava_protocol::wire::messages::assign_replicas_to_dirs::AssignReplicasToDirsRequest;
use vltava_protocol::wire::messages::broker_heartbeat::BrokerHeartbeatRequest;
use vltava_protocol::wire::messages::broker_registration::BrokerRegistrationRequest;
use vltava_protocol::wire::messages::controller_registration::ControllerRegistrationRequest;
use vltava_protocol::wire::messages::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use vltava_protocol::wire::messages::envelope::EnvelopeRequest;
use vltava_protocol::wire::messages::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use vltava_raft::Quorum;
use vltava_raft::machine::LeaderAndEpoch;

/// The backoff between two attempts while there is no active controller.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// How often a pending request checks that its target is still the leader.
const LEADER_CHECK: Duration = Duration::from_millis(25);
/// How long to wait for a response from a replaced leader. A leader that resigned gracefully has already responded.
const FORMER_LEADER_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the leader may take to tell whether it runs Vltava.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(2);

/// The space reserved for an envelope's overhead besides request and principal: header, address and lengths.
const ENVELOPE_BYTES: usize = 1_024;

/// The quorum's leader, as this node knows it.
pub trait LeaderView: Send + Sync {
    /// The leader's id, if known, and its epoch.
    fn leader_and_epoch(&self) -> LeaderAndEpoch;
    /// Host and port of the leader's controller listener, if known.
    fn leader_address(&self) -> Option<(String, u16)>;
}

impl LeaderView for Quorum {
    fn leader_and_epoch(&self) -> LeaderAndEpoch {
        Self::leader_and_epoch(self)
    }

    fn leader_address(&self) -> Option<(String, u16)> {
        Self::leader_address(self)
    }
}

/// A request that a node sends in its own name.
pub trait NodeRequest: Exchange + Request<Response = <Self as Exchange>::Reply> {
    /// The code by which a node says that it is not the active controller.
    fn error_code(response: &Self::Response) -> i16;
}

macro_rules! node_requests {
    ($($request:ty),* $(,)?) => {$(
        impl NodeRequest for $request {
            fn error_code(response: &Self::Response) -> i16 {
                response.error_code
            }
        }
    )*};
}

node_requests!(
    AlterPartitionRequest,
    AllocateProducerIdsRequest,
    AssignReplicasToDirsRequest,
    BrokerHeartbeatRequest,
    BrokerRegistrationRequest,
    ControllerRegistrationRequest,
);

impl NodeRequest for CreateTopicsRequest {
    /// The response has no top-level error code: a standby gives every topic the same code.
    fn error_code(response: &CreateTopicsResponse) -> i16 {
        response.topics.first().map_or(0, |topic| topic.error_code)
    }
}

impl NodeRequest for IncrementalAlterConfigsRequest {
    /// Mirrors send their reports with this request. A standby gives every resource the same code.
    fn error_code(response: &IncrementalAlterConfigsResponse) -> i16 {
        response.responses.first().map_or(0, |resource| resource.error_code)
    }
}

/// The client whose request is forwarded.
#[derive(Clone, Copy, Debug)]
pub struct Origin<'a> {
    /// The client's principal.
    pub principal: &'a Principal,
    /// The client's address.
    pub address: IpAddr,
    /// The client id of the request.
    pub client_id: Option<&'a str>,
    /// The correlation id of the request.
    pub correlation_id: i32,
    /// The version of the request, and so of its response.
    pub version: i16,
}

/// Sends requests to the active controller, wherever it runs. Cheap to clone.
#[derive(Clone)]
pub struct ControllerClient {
    pub node_id: NodeId,
    /// Tells which node leads the quorum.
    pub quorum: Arc<dyn LeaderView>,
    /// The controller of this process. On a node without that role it never answers, and the node never leads.
    pub local: ControllerHandle,
    /// Connections to the controllers of other processes.
    pub connections: Arc<Pool>,
    /// The clock of the deadlines.
    pub clock: Clock,
    /// The longest request that controllers read: `socket.request.max.bytes`.
    pub request_bytes_max: usize,
}

impl std::fmt::Debug for ControllerClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ControllerClient({:?})", self.quorum.leader_and_epoch())
    }
}

impl ControllerClient {
    /// Sends a request of this node, once, in the latest version.
    ///
    /// Errors: `NOT_CONTROLLER` while there is no active controller, `NETWORK_EXCEPTION` when it does not answer,
    /// `UNSUPPORTED_VERSION`. All others are in the response.
    pub fn send<R: NodeRequest + 'static>(
        &self,
        request: R,
    ) -> impl Future<Output = Result<R::Response, ErrorCode>> + use<R> {
        let context = RequestContext { version: *R::VERSIONS.end(), ..Default::default() };
        let client = self.clone();
        async move { client.send_with(request, context).await }
    }

    /// Like [`Self::send`]; `context` gives the local controller the version and the deadline.
    pub async fn send_with<R: NodeRequest>(
        &self,
        request: R,
        context: RequestContext,
    ) -> Result<R::Response, ErrorCode> {
        let Some((leader, address)) = self.remote_leader()? else {
            return self.local.exchange(request, context).await;
        };
        let response = self.ask(leader, &address, &request).await?;
        if R::error_code(&response) == ErrorCode::NotController.code() {
            Err(ErrorCode::NotController)
        } else {
            Ok(response)
        }
    }

    /// Forwards a client's request to the active controller in an envelope, once. While this node
    /// leads, `local` answers it instead.
    ///
    /// Errors: as [`Self::send`], and those of the envelope; `INVALID_REQUEST` for a request that is too long for one.
    pub async fn forward<R: Request>(
        &self,
        request: &R,
        origin: Origin<'_>,
        local: impl AsyncFnOnce(&ControllerHandle) -> Result<R::Response, ErrorCode>,
    ) -> Result<R::Response, ErrorCode> {
        let Some((leader, address)) = self.remote_leader()? else {
            return local(&self.local).await;
        };

        let envelope = build_envelope(request, origin).map_err(|error| {
            tracing::error!(api = R::NAME, %error, "a request cannot be forwarded");
            ErrorCode::UnknownServerError
        })?;
        // Estimate the envelope's size. `ENVELOPE_BYTES` allows for its header and other fields.
        let parts = [Some(&envelope.request_data), envelope.request_principal.as_ref()];
        let bytes: usize = parts.into_iter().flatten().map(Bytes::len).sum();
        if bytes + ENVELOPE_BYTES > self.request_bytes_max {
            // Refuse an oversized request here: the controller would close the connection that all forwarded requests
            // share, and again on every retry.
            tracing::info!(api = R::NAME, bytes, "a request is too long to be forwarded");
            return Err(ErrorCode::InvalidRequest);
        }

        let response = self.ask(leader, &address, &envelope).await?;
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) => {}
            code => return Err(code.unwrap_or(ErrorCode::UnknownServerError)),
        }
        let data = response.response_data.unwrap_or_default();
        exchange::decode::<R>(data, origin.version).map_err(|error| {
            tracing::error!(api = R::NAME, %error, "the controller's response cannot be read");
            ErrorCode::UnknownServerError
        })
    }

    /// Sends a client's request, and retries until `deadline` while no active controller answers: a broker's clients
    /// know nothing of controllers. A request that was sent twice may have taken effect the first time.
    ///
    /// Errors: `REQUEST_TIMED_OUT` when no controller answered in time, else as [`Self::forward`].
    pub async fn forward_until<R: Request>(
        &self,
        deadline: Millis,
        request: &R,
        origin: Origin<'_>,
        local: impl AsyncFn(&ControllerHandle) -> Result<R::Response, ErrorCode>,
    ) -> Result<R::Response, ErrorCode> {
        loop {
            let response = self.forward(request, origin, &local).await;
            let Err(ErrorCode::NotController | ErrorCode::NetworkException) = response else {
                return response;
            };
            if self.clock.monotonic() >= deadline {
                return Err(ErrorCode::RequestTimedOut);
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Whether the active controller runs Vltava. `None` if there is none, or it does not answer.
    pub async fn runs_vltava(&self) -> Option<bool> {
        let Some((_, address)) = self.remote_leader().ok()? else {
            // This node leads, and it runs Vltava.
            return Some(true);
        };
        let asking = async {
            let connection = self.connections.connection(&address).await?;
            identity::is_vltava(&connection).await
        };
        tokio::time::timeout(IDENTITY_TIMEOUT, asking).await.ok()?.ok()
    }

    /// The leader and its `host:port`; `None` while this node leads. Fails with `NOT_CONTROLLER` if
    /// the leader or its address is unknown.
    fn remote_leader(&self) -> Result<Option<(LeaderAndEpoch, String)>, ErrorCode> {
        let leader = self.quorum.leader_and_epoch();
        match leader.leader_id {
            None => Err(ErrorCode::NotController),
            Some(id) if id == self.node_id => Ok(None),
            Some(_) => {
                let (host, port) = self.quorum.leader_address().ok_or(ErrorCode::NotController)?;
                Ok(Some((leader, host_port(&host, port))))
            }
        }
    }

    /// Sends a request to the leader. If another leader is elected meanwhile, the wait ends soon: the old one may hang,
    /// or be cut off.
    async fn ask<R: Request>(
        &self,
        leader: LeaderAndEpoch,
        address: &str,
        request: &R,
    ) -> Result<R::Response, ErrorCode> {
        let mut answer = pin!(self.connections.ask(address, request));
        let answer = loop {
            match tokio::time::timeout(LEADER_CHECK, &mut answer).await {
                Ok(answer) => break answer,
                Err(_) if self.quorum.leader_and_epoch() == leader => {}
                Err(_) => match tokio::time::timeout(FORMER_LEADER_TIMEOUT, &mut answer).await {
                    Ok(answer) => break answer,
                    Err(_) => return Err(ErrorCode::NotController),
                },
            }
        };

        answer.map_err(|error| {
            tracing::debug!(api = R::NAME, address, %error, "no response from the controller");
            error.into()
        })
    }
}

/// Puts a client's request into an envelope.
fn build_envelope<R: Request>(
    request: &R,
    origin: Origin<'_>,
) -> Result<EnvelopeRequest, EncodeError> {
    let principal = origin.principal.to_wire();
    let Origin { version, correlation_id, client_id, .. } = origin;
    Ok(EnvelopeRequest {
        request_data: exchange::encode(request, version, correlation_id, client_id)?,
        request_principal: Some(principal.encode_versioned(0)?),
        client_host_address: match origin.address {
            IpAddr::V4(ip) => Bytes::copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => Bytes::copy_from_slice(&ip.octets()),
        },
        ..Default::default()
    })
}
