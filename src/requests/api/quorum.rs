//! The common part of the quorum's requests: they name the cluster, and the only partition of the metadata log.
//!
//! They have the format of requests for partitions, with lists of topics and partitions, although there is only one
//! metadata log. There are errors of the whole request (another cluster, no permission, another partition) and errors
//! of the partition (FENCED_LEADER_EPOCH, INVALID_REQUEST, NOT_LEADER_OR_FOLLOWER). The latter always come with the
//! current leader and epoch, so that a node with old information finds its leader.

use super::context::{Call, Context};
use super::forward;
use super::permissions::Permission;
use vltava_controller::handle::ControllerHandle;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::events::Kind;
use vltava_protocol::types::{METADATA_TOPIC, NONE, NodeId};
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::message::Request;
use vltava_raft::machine::LeaderAndEpoch;
use vltava_raft::machine::step::{ElectionAnswer, ElectionRequest, VoterChange};

/// How long a broker looks for the leader that can change the voters.
const TIMEOUT_MS: i32 = 30_000;

/// Whether the sender may take part in the quorum.
///
/// While this node starts it has no ACLs and cannot decide, so the sender must retry: an authorization error would
/// terminate an Apache Kafka node.
pub(super) async fn check_sender(call: &Call, permission: &Permission) -> Result<(), ErrorCode> {
    // Check for loaded metadata before the permission: the ACLs may be loaded between the two checks.
    let is_loaded = call.context.image.load().provenance.offset >= 0;
    call.check_cluster(permission)
        .await
        .map_err(|code| if is_loaded { code } else { ErrorCode::BrokerNotAvailable })
}

/// Whether a request is for this cluster. It may leave the cluster id out.
pub(super) fn check_cluster(context: &Context, cluster_id: Option<&str>) -> Result<(), ErrorCode> {
    match cluster_id {
        Some(id) if id != context.cluster_id => Err(ErrorCode::InconsistentClusterId),
        _ => Ok(()),
    }
}

/// Like `check_cluster`, with Kafka's error message.
pub(super) fn check_cluster_id(context: &Context, id: Option<&str>) -> Result<(), ApiError> {
    check_cluster(context, id).map_err(|code| {
        let given = id.unwrap_or_default();
        let own_id = &context.cluster_id;
        ApiError::new(
            code,
            format!("The request is for the cluster \"{given}\", and this is \"{own_id}\""),
        )
    })
}

/// Has the leader of the quorum change the voters. A broker forwards `request` to the leader.
/// `answer` makes the response from an error code and its message.
pub(super) async fn change_voters<R: Request>(
    call: &Call,
    request: &R,
    change: VoterChange,
    answer: impl Fn(i16, Option<String>) -> R::Response,
) -> Result<R::Response, ApiError> {
    let is_broker = call.session.kind == ListenerKind::Broker;

    // `local` runs if the active controller is on this node.
    let local = async |_: &ControllerHandle| {
        match call.context.quorum.change_voters(change.clone()).await {
            // Another node leads by now. NOT_CONTROLLER makes the forwarding ask that one instead.
            Err(ApiError { code: ErrorCode::NotLeaderOrFollower, .. }) if is_broker => {
                Err(ErrorCode::NotController)
            }
            Err(error) => Ok(answer(error.code.code(), Some(error.text().to_owned()))),
            Ok(()) => {
                let (verb, id) = match &change {
                    VoterChange::Add { voter, .. } => ("added", voter.key.id),
                    VoterChange::Update { voter, .. } => ("updated", voter.key.id),
                    VoterChange::Remove(key) => ("removed", key.id),
                };
                call.record_change(
                    Kind::Cluster.event(format!("{verb} the voter {id}")).with_node(id),
                );
                Ok(answer(0, None))
            }
        }
    };

    Ok(forward::by_controller(call, request, TIMEOUT_MS, local).await?)
}

/// Returns the partition of a request that names the metadata log and nothing else. `index` returns
/// a partition's number.
pub(super) fn metadata_partition<'a, P>(
    topics: impl IntoIterator<Item = (&'a str, &'a [P])>,
    index: impl Fn(&P) -> i32,
) -> Result<&'a P, ErrorCode> {
    let mut topics = topics.into_iter();
    match (topics.next(), topics.next()) {
        (Some((METADATA_TOPIC, [partition])), None) if index(partition) == 0 => Ok(partition),
        _ => Err(ErrorCode::InvalidRequest),
    }
}

/// The common part of the responses to an election's requests.
pub(super) struct Verdict {
    /// 0 for no error.
    pub(super) error_code: i16,
    /// Whether a vote is granted.
    pub(super) granted: bool,
    /// The leader, or −1.
    pub(super) leader_id: NodeId,
    pub(super) leader_epoch: i32,
    /// The leader's endpoint, if the request's version has a field for it.
    pub(super) endpoint: Option<(NodeId, String, u16)>,
}

/// Converts a verdict to a response. The three responses have equal types in different modules.
macro_rules! verdict_response {
    ($module:ident :: $response:ident, $verdict:expr) => {{
        use vltava_protocol::wire::messages::$module::{
            NodeEndpoint, PartitionDataResponse, TopicDataResponse,
        };
        let Verdict { error_code, leader_id, leader_epoch, endpoint, .. } = $verdict;
        let partition =
            PartitionDataResponse { error_code, leader_id, leader_epoch, ..Default::default() };
        let node =
            |(node_id, host, port)| NodeEndpoint { node_id, host, port, ..Default::default() };
        $response {
            topics: vec![TopicDataResponse {
                topic_name: vltava_protocol::types::METADATA_TOPIC.to_owned(),
                partitions: vec![partition],
                ..Default::default()
            }],
            node_endpoints: endpoint.map(node).into_iter().collect(),
            ..Default::default()
        }
    }};
}
pub(super) use verdict_response;

/// Passes an election request to the quorum.
pub(super) async fn elect(call: &Call, request: ElectionRequest) -> Verdict {
    let ElectionAnswer { code: error, granted } = call.context.quorum.elect(request).await;
    let (leader_id, leader_epoch) = leader(call);
    let endpoint = if call.version >= 1 { leader_endpoint(call) } else { None };
    Verdict { error_code: code(error), granted, leader_id, leader_epoch, endpoint }
}

/// The leader and its epoch, as fields of a response.
pub(super) fn leader(call: &Call) -> (NodeId, i32) {
    let LeaderAndEpoch { leader_id, epoch } = call.context.quorum.leader_and_epoch();
    (leader_id.unwrap_or(NONE), epoch)
}

/// The id, host and port of the leader, if they are known.
pub(super) fn leader_endpoint(call: &Call) -> Option<(NodeId, String, u16)> {
    let leader_id = call.context.quorum.leader_and_epoch().leader_id?;
    let voters = call.context.quorum.voters();
    let Some(endpoints) = voters.get(leader_id).map(|voter| &voter.endpoints) else {
        // A leader that was removed from the voters leads until its removal is committed.
        let (host, port) = call.context.quorum.leader_address()?;
        return Some((leader_id, host, port));
    };

    // A listener has the same name on all controllers, so the peer can reach the leader through the
    // listener that it used here. Another listener may have another protocol.
    let listener = &*call.session.listener;
    if let Some(endpoint) = endpoints.iter().find(|endpoint| endpoint.name == listener) {
        return Some((leader_id, endpoint.host.clone(), endpoint.port));
    }

    // The voters do not list that listener. If this node leads, its configuration may.
    if leader_id != call.context.node_id {
        return None;
    }
    let config = call.context.config.load();
    let endpoint = config
        .advertised_controller_listeners()
        .find(|endpoint| endpoint.port > 0 && endpoint.name == listener)?;
    Some((leader_id, endpoint.host.clone(), endpoint.port))
}

/// The code of `error` for a response, or 0 for no error.
pub(super) fn code(error: Option<ErrorCode>) -> i16 {
    error.map_or(0, ErrorCode::code)
}

/// Whether the voters are stored in records (`kraft.version` 1) instead of the configuration.
pub(super) fn has_dynamic_voters(call: &Call) -> bool {
    call.context.quorum.kraft_version() > 0
}
