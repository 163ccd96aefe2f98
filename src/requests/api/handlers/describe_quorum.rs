//! DescribeQuorum (55), versions 0-2: the leader, voters and observers of the metadata log, with their offsets.
//!
//! v1 adds the times of the last fetch and of catching up (KIP-836), v2 directories, listeners and messages (KIP-853).
//!
//! Only the leader knows the offsets of the others: a broker forwards the request to it, and another controller answers
//! NOT_LEADER_OR_FOLLOWER, after which the client asks the next. UNKNOWN_TOPIC_OR_PARTITION: any other partition.

use std::time::Duration;

use crate::api::context::Call;
use crate::api::{forward, permissions, problems};
use vltava_client::admin::quorum;
use vltava_client::problems::{attach_services, refusal};
use vltava_controller::handle::ControllerHandle;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::tag;
use vltava_protocol::healer::{self, Kind, Line};
use vltava_protocol::problems::{AffectedNodes, Code, Problem, Severity, attach, question};
use vltava_protocol::types::{METADATA_TOPIC, Millis, NONE, NodeId, host_port};
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::codec::UnknownTags;
use vltava_protocol::wire::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, Listener, Node, PartitionDataResponse,
    ReplicaState, TopicDataResponse,
};
use vltava_raft::handle::Description;
use vltava_raft::machine::leader::Progress;
use vltava_raft::voters::ReplicaKey;
use vltava_runtime::together::together;

/// The longest wait for a leader.
const TIMEOUT_MS: i32 = 30_000;
/// The longest wait for the problems of another controller.
const STANDBY_MAX: Duration = Duration::from_millis(1_500);
/// A controller that has not fetched for so long is not asked: the response shows that it is silent.
const SILENT_MS: Millis = 3_000;

/// Has the leader describe the quorum. The active controller also uses this request to ask the
/// other controllers for their problems, which each answers itself.
pub(crate) async fn handle(call: Call, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    if request.unknown_tags.get(tag::OWN_REPORT).is_some()
        && call.session.is_on_controller_listener()
    {
        // Only nodes may ask this, so it needs the same permission as a broker's heartbeat.
        if let Err(code) = call.check_cluster(&permissions::BROKER_HEARTBEAT).await {
            return refused(code);
        }
        let unknown_tags = own_report(&call, &request.unknown_tags).await;
        return DescribeQuorumResponse { unknown_tags, ..Default::default() };
    }

    if let Err(code) = call.check_cluster(&permissions::DESCRIBE_QUORUM).await {
        return refused(code);
    }
    if !is_metadata_log(&request) {
        return refuse_each(&request, ErrorCode::UnknownTopicOrPartition);
    }

    // `local` runs if the active controller is on this node. Otherwise the request is forwarded.
    let local = async |_: &ControllerHandle| match call.context.quorum.describe().await {
        Ok(description) => {
            // On request, add the state of the self-healing service for replicas.
            Ok(with_healer(describe(&description, &request, &call).await, &request, &call))
        }
        // The quorum has just elected another leader. On a broker's listener, NOT_CONTROLLER makes
        // the forwarding look for the new one. A controller's client looks for it by itself.
        Err(ErrorCode::NotLeaderOrFollower) if call.session.kind == ListenerKind::Broker => {
            Err(ErrorCode::NotController)
        }
        Err(ErrorCode::NotLeaderOrFollower) => {
            Ok(refuse_each(&request, ErrorCode::NotLeaderOrFollower))
        }
        Err(code) => Err(code),
    };
    forward::by_controller(&call, &request, TIMEOUT_MS, local).await.unwrap_or_else(refused)
}

/// Adds the state of the healer, if the request asks for it.
fn with_healer(
    mut response: DescribeQuorumResponse,
    request: &DescribeQuorumRequest,
    call: &Call,
) -> DescribeQuorumResponse {
    if healer::is_asked(&request.unknown_tags) {
        let starting = [Line::new(
            Kind::State,
            "the healer has not checked the cluster yet",
            "the controller was just elected",
        )];
        let status = call.context.healer.status.lock();
        let lines = status.as_ref().map_or(&starting[..], |status| &status.lines[..]);
        healer::attach(&mut response.unknown_tags, lines);
    }
    response
}

fn refused(code: ErrorCode) -> DescribeQuorumResponse {
    DescribeQuorumResponse {
        error_code: code.code(),
        error_message: Some(code.message().to_owned()),
        ..Default::default()
    }
}

fn is_metadata_log(request: &DescribeQuorumRequest) -> bool {
    let [topic] = &request.topics[..] else { return false };
    let [partition] = &topic.partitions[..] else { return false };
    topic.topic_name == METADATA_TOPIC && partition.partition_index == 0
}

/// The response in which each partition of the request has the error `code`.
fn refuse_each(request: &DescribeQuorumRequest, code: ErrorCode) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| TopicDataResponse {
        topic_name: topic.topic_name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| PartitionDataResponse {
                partition_index: partition.partition_index,
                error_code: code.code(),
                error_message: Some(code.message().to_owned()),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    });
    DescribeQuorumResponse { topics: topics.collect(), ..Default::default() }
}

fn state(&(key, progress): &(ReplicaKey, Progress), version: i16) -> ReplicaState {
    ReplicaState {
        replica_id: key.id,
        replica_directory_id: if version >= 2 { key.directory_id } else { Default::default() },
        log_end_offset: progress.end,
        last_fetch_timestamp: progress.last_fetch_ms,
        last_caught_up_timestamp: progress.last_caught_up_ms,
        ..Default::default()
    }
}

/// This controller's problems, as tagged fields. Only a dedicated controller reports all its
/// problems here: tools ask a node that is also a broker directly.
async fn own_report(call: &Call, request_tags: &UnknownTags) -> UnknownTags {
    let is_broker = call.context.config.load().is_broker();
    let mut node_problems = Vec::new();
    if !is_broker {
        problems::check_free_space(&call.context).await;
        node_problems = problems::unready(&call.context);
        node_problems.extend(problems::health_check_findings(call, request_tags).await);
    }
    node_problems.extend(problems::quorum_problems(&call.context));

    let mut tags = UnknownTags::default();
    attach(request_tags, &mut tags, &node_problems);
    if !is_broker {
        attach_services(&mut tags);
    }
    tags
}

/// Asks the controller `id` for its problems, because tools often cannot reach it. Returns them as
/// tagged fields, or `None` if its address is unknown. A controller of Kafka or of an earlier
/// release reports nothing.
///
/// If the controller refuses the connection or does not answer, that is returned as its problem.
async fn ask_for_report(call: &Call, description: &Description, id: NodeId) -> Option<UnknownTags> {
    let endpoint = description.voters.get(id)?.endpoint_for(call.context.quorum.listener())?;
    let address = host_port(&endpoint.host, endpoint.port);
    let mut request = DescribeQuorumRequest { unknown_tags: question(), ..quorum::request() };
    request.unknown_tags.push(tag::OWN_REPORT, &[]);
    let asking = call.context.controller.connections.ask(&address, &request);
    let why = match tokio::time::timeout(STANDBY_MAX, asking).await {
        Ok(Ok(answer)) => return Some(answer.unknown_tags),
        Ok(Err(error)) => refusal(&error),
        Err(_) => None,
    };

    let problem = match why {
        Some(why) => {
            let text = format!("the active controller cannot make a new connection to it: {why}");
            // `strands` names the nodes that could not come back if they were stopped now.
            Problem { strands: Some(AffectedNodes::All), ..Code::ConnectionRefused.problem(text) }
        }
        None => {
            let text = "has not told the active controller of its disk and its certificates";
            Problem { severity: Severity::Notice, ..Code::Unanswered.problem(text) }
        }
    };
    let mut tags = UnknownTags::default();
    attach(&request.unknown_tags, &mut tags, &[problem]);
    Some(tags)
}

/// Builds the leader's description of the quorum. Tagged fields carry the leader's problems for
/// `vltava` tools, and on request those of the other dedicated controllers.
async fn describe(
    description: &Description,
    request: &DescribeQuorumRequest,
    call: &Call,
) -> DescribeQuorumResponse {
    let version = call.version;
    let states = |replicas: &[(ReplicaKey, Progress)]| {
        replicas.iter().map(|replica| state(replica, version)).collect()
    };
    let mut partition = PartitionDataResponse {
        leader_id: description.leader.leader_id.unwrap_or(NONE),
        leader_epoch: description.leader.epoch,
        high_watermark: description.high_watermark,
        current_voters: states(&description.replicas.voters),
        observers: states(&description.replicas.observers),
        ..Default::default()
    };

    // Tools often cannot reach controllers, so the leader asks them on the tool's behalf. It asks
    // the other voters that are not brokers too, and that have fetched recently.
    let standbys = partition.current_voters.iter_mut().filter(|voter| {
        request.unknown_tags.get(tag::STANDBYS).is_some()
            && voter.replica_id != call.context.node_id
            && call.context.image().cluster.broker(voter.replica_id).is_none()
            && voter.last_fetch_timestamp > call.context.clock.now() - SILENT_MS
    });
    let asking = together(standbys.map(async |voter| {
        voter.unknown_tags =
            ask_for_report(call, description, voter.replica_id).await.unwrap_or_default();
    }));
    let (own_tags, _) = tokio::join!(own_report(call, &request.unknown_tags), asking);
    partition.unknown_tags = own_tags;

    let nodes = description.voters.iter().map(|voter| {
        let listeners = voter.endpoints.iter().map(|endpoint| Listener {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            ..Default::default()
        });
        Node { node_id: voter.key.id, listeners: listeners.collect(), ..Default::default() }
    });
    DescribeQuorumResponse {
        topics: vec![TopicDataResponse {
            topic_name: METADATA_TOPIC.to_owned(),
            partitions: vec![partition],
            ..Default::default()
        }],
        nodes: if version >= 2 { nodes.collect() } else { Vec::new() },
        ..Default::default()
    }
}
