//! A controller and a broker as two separate nodes: the responses that the broker's clients get when the controller is
//! remote.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::harness::{Node, session};
use super::requests::{CREATE, create};
use super::rights::{ACLS, allow, entries};
use crate::format::Request as Format;
use crate::health::unready;
use crate::parts::Environment;
use vltava_config::Config;
use vltava_log::files::memory::MemoryFiles;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{METADATA_TOPIC, Uuid};
use vltava_protocol::wire::messages::alter_configs::{self, AlterConfigsRequest};
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterRequest;
use vltava_protocol::wire::messages::describe_quorum::{
    DescribeQuorumRequest, PartitionData, TopicData,
};
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use vltava_requests::api::context::ListenerKind;
use vltava_security::vocabulary::{self, Operation};
use vltava_testing::until;

/// Nobody else listens on this address, nor connects from it: a port that was free there stays so.
const HOST: &str = "127.9.9.9";

/// Where the controller of one test listens: its voters must be known before it starts.
pub(super) fn voters() -> String {
    let free = TcpListener::bind((HOST, 0)).expect("a free port");
    format!("1@{HOST}:{}", free.local_addr().expect("it is bound").port())
}

pub(super) async fn start(own: &[(&str, &str)], voters: &str, cluster_id: &str) -> Node {
    let files = MemoryFiles::new();
    let format = Format::new(&config(own, voters), cluster_id, 1);
    format.run(&files, &mut std::io::sink()).expect("memory can be formatted");
    start_on(&files, own, voters).await
}

/// Starts a node whose files are formatted.
pub(super) async fn start_on(files: &MemoryFiles, own: &[(&str, &str)], voters: &str) -> Node {
    let files = Arc::new(files.clone());
    Node::start(config(own, voters), Environment { files, ..Environment::default() }).await
}

/// The configuration of a node with settings of its own.
pub(super) fn config(own: &[(&str, &str)], voters: &str) -> Config {
    let common = [
        ("log.dirs", "/data"),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", voters),
        ("offsets.topic.replication.factor", "1"),
        ("offsets.topic.num.partitions", "1"),
    ];
    Config::from_map(common.iter().chain(own).copied()).expect("a configuration")
}

/// Node 1, which is the controller, and how to start node 2, a broker.
async fn controller(extra: &[(&str, &str)]) -> (Node, impl AsyncFnOnce() -> Node) {
    let (voters, cluster_id) = (voters(), Uuid::random().to_string());
    let (_, listener) = voters.split_once('@').expect("an id and an address");
    let listeners = format!("CONTROLLER://{listener}");
    let own = [("process.roles", "controller"), ("node.id", "1"), ("listeners", &listeners)];
    let own: Vec<_> = own.iter().chain(extra).copied().collect();
    let node = start(&own, &voters, &cluster_id).await;
    let extra: Vec<(String, String)> =
        extra.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let broker = async move || {
        let mut own = vec![
            ("process.roles", "broker"),
            ("node.id", "2"),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ];
        own.extend(extra.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        start(&own, &voters, &cluster_id).await
    };
    (node, broker)
}

fn set(kind: ResourceType, name: &str, key: &str, value: &str) -> IncrementalAlterConfigsRequest {
    let value = Some(value.to_owned());
    let change = AlterableConfig { name: key.to_owned(), value, ..Default::default() };
    let resource = AlterConfigsResource {
        resource_type: kind.0,
        resource_name: name.to_owned(),
        configs: vec![change],
        ..Default::default()
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

#[test]
fn a_broker_forwards_requests_for_the_controller() {
    actix_rt::System::new().block_on(async {
        let (controller, broker) = controller(&[]).await;
        let broker = broker().await;
        settings_of_one_broker_change(&broker).await;
        the_quorum_is_described(&broker).await;
        the_controller_names_itself(&controller).await;
        nobody_waits_for_the_metadata_log(&broker).await;
        broker.stop().await;
        controller.stop().await;
    });
}

#[test]
fn a_broker_without_a_controller_is_not_ready() {
    actix_rt::System::new().block_on(async {
        let (controller, broker) = controller(&[]).await;
        let broker = broker().await;
        until(|| unready(&broker.parts).is_empty() && unready(&controller.parts).is_empty()).await;
        controller.stop().await;
        until(|| unready(&broker.parts) == ["no active controller is known"]).await;
        broker.abandon().await;
    });
}

async fn settings_of_one_broker_change(broker: &Node) {
    let request = set(ResourceType::BROKER, "2", "num.io.threads", "9");
    let answer = broker.ask(&request, 1).await.expect("an answer");
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
    let change = alter_configs::AlterableConfig {
        name: "num.io.threads".to_owned(),
        value: Some("7".to_owned()),
        ..Default::default()
    };
    let resource = alter_configs::AlterConfigsResource {
        resource_type: ResourceType::BROKER.0,
        resource_name: "2".to_owned(),
        configs: vec![change],
        ..Default::default()
    };
    let request = AlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let answer = broker.ask(&request, 2).await.expect("an answer");
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
}

async fn the_quorum_is_described(broker: &Node) {
    let topic = TopicData {
        topic_name: METADATA_TOPIC.to_owned(),
        partitions: vec![PartitionData::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let answer = broker.ask(&request, 2).await.expect("an answer");
    let partition = &answer.topics[0].partitions[0];
    assert_eq!((answer.error_code, partition.error_code, partition.leader_id), (0, 0, 1));
    assert_eq!(partition.observers[0].replica_id, 2);
}

async fn the_controller_names_itself(controller: &Node) {
    let session = session(ListenerKind::Controller, "User:ANONYMOUS");
    let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
    let answer = controller.ask_as(&session, &request, 1).await.expect("an answer");
    let listed: Vec<_> = answer.brokers.iter().map(|one| one.broker_id).collect();
    assert_eq!((answer.error_code, answer.controller_id, &listed[..]), (0, 1, &[1][..]));
    let request = DescribeClusterRequest::default();
    for (version, code) in [(0, ErrorCode::InvalidRequest), (1, ErrorCode::MismatchedEndpointType)]
    {
        let answer = controller.ask_as(&session, &request, version).await.expect("an answer");
        assert_eq!(answer.error_code, code.code(), "version {version}");
    }
}

/// The broker always has a fetch pending at the controller, which waits half a second for new metadata. These requests
/// write none, and must not wait for that fetch.
async fn nobody_waits_for_the_metadata_log(broker: &Node) {
    let began = Instant::now();
    let mut request = create("t", 1, &[]);
    request.validate_only = true;
    for _ in 0..40 {
        let answer = broker.ask(&request, CREATE).await.expect("an answer");
        assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
    }
    assert!(began.elapsed() < Duration::from_secs(6), "{:?}", began.elapsed());
}

/// The nodes are `User:ANONYMOUS`, and may send inter-node requests and create the offsets topic.
#[test]
fn a_controller_authorizes_clients_and_not_the_broker_that_forwards_for_them() {
    use vocabulary::ResourceType::{Cluster, Topic};
    actix_rt::System::new().block_on(async {
        let (controller, broker) = controller(&ACLS).await;
        let nodes = "User:ANONYMOUS";
        entries(
            &controller,
            &[
                allow(Cluster, vocabulary::CLUSTER_NAME, nodes, Operation::ClusterAction),
                allow(Topic, "__consumer_offsets", nodes, Operation::Create),
                allow(Topic, "*", "User:alice", Operation::All),
            ],
        )
        .await;
        let broker = broker().await;
        let alice = session(ListenerKind::Broker, "User:alice");
        let wanted = MetadataRequestTopic { name: Some("hers".to_owned()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![wanted]),
            allow_auto_topic_creation: true,
            ..Default::default()
        };
        let answer = broker.ask_as(&alice, &request, 12).await.expect("an answer");
        assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");

        // The client may not create the offsets topic, but every group needs it.
        let request =
            FindCoordinatorRequest { coordinator_keys: vec!["g".to_owned()], ..Default::default() };
        let bob = session(ListenerKind::Broker, "User:bob");
        let answer = broker.ask_as(&bob, &request, 4).await.expect("an answer");
        assert_eq!(answer.coordinators[0].error_code, 0, "{answer:?}");

        // On a controller's listener, changing log levels needs the permission of a node.
        let mut request = set(ResourceType::BROKER_LOGGER, "1", "root", "INFO");
        request.validate_only = true;
        for (who, code) in
            [(nodes, 0), ("User:alice", ErrorCode::ClusterAuthorizationFailed.code())]
        {
            let who = session(ListenerKind::Controller, who);
            let answer = controller.ask_as(&who, &request, 1).await.expect("an answer");
            assert_eq!(answer.responses[0].error_code, code, "{answer:?}");
        }
        broker.stop().await;
        controller.stop().await;
    });
}
