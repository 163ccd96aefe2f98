//! A controller and a broker as two separate nodes: the responses that the broker's clients get when the controller is
//! remote.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use super::builders::{delete_topic, metadata_of, set_configs};
use super::harness::{Node, environment, session};
use super::peer::Peer;
use super::requests::{CREATE, create};
use super::rights::{ACLS, allow, entries, nodes_may_replicate};
use crate::format::Request as Format;
use crate::health::unready;
use vltava_config::Config;
use vltava_log::files::memory::MemoryFiles;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{METADATA_TOPIC, Uuid};
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::messages::alter_configs::{self, AlterConfigsRequest};
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterRequest;
use vltava_protocol::wire::messages::describe_quorum::{
    DescribeQuorumRequest, PartitionData, TopicData,
};
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_security::vocabulary::{self, Operation};
use vltava_testing::until;

/// A loopback address that nothing else listens on or connects from, so a port found free on it stays free.
const HOST: &str = "127.9.9.9";

/// A cluster whose only controller, node 1, is no broker.
pub(super) struct Split {
    voters: String,
    cluster_id: String,
}

impl Split {
    /// Starts the controller, with further settings.
    pub(super) async fn start(extra: &[(&str, &str)]) -> (Self, Node) {
        // The voters must be known before the controller starts.
        let address =
            TcpListener::bind((HOST, 0)).and_then(|free| free.local_addr()).expect("a free port");
        let split = Self::at(&address.to_string());
        let listeners = format!("CONTROLLER://{address}");
        let own = [("process.roles", "controller"), ("listeners", &listeners)];
        let node = split.broker("1", &[&own, extra].concat()).await;
        (split, node)
    }

    /// A cluster with a controller at this address.
    pub(super) fn at(address: &str) -> Self {
        Self { voters: format!("1@{address}"), cluster_id: Uuid::random().to_string() }
    }

    /// The configuration and the new files of a node, which is a broker unless `own` says otherwise.
    pub(super) fn format(&self, id: &str, own: &[(&str, &str)]) -> (Config, MemoryFiles) {
        let common = [
            ("process.roles", "broker"),
            ("node.id", id),
            ("listeners", "PLAINTEXT://127.0.0.1:0"),
            ("log.dirs", "/data"),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", &self.voters),
            ("offsets.topic.replication.factor", "1"),
            ("offsets.topic.num.partitions", "1"),
        ];
        let config = Config::from_map(common.iter().chain(own).copied()).expect("a configuration");
        let format = Format::new(&config, self.cluster_id.as_str(), 1);
        let files = MemoryFiles::new();
        format.run(&files, &mut std::io::sink()).expect("memory can be formatted");
        (config, files)
    }

    /// Starts a new node.
    pub(super) async fn broker(&self, id: &str, own: &[(&str, &str)]) -> Node {
        let (config, files) = self.format(id, own);
        Node::start(config, environment(&files)).await
    }
}

#[test]
fn a_broker_forwards_requests_for_the_controller() {
    actix_rt::System::new().block_on(async {
        let (split, controller) = Split::start(&[]).await;
        let broker = split.broker("2", &[]).await;
        settings_of_one_broker_change(&broker).await;
        the_quorum_is_described(&broker).await;
        the_controller_names_itself(&controller).await;
        nobody_waits_for_the_metadata_log(&broker).await;
        broker.stop().await;
        controller.stop().await;
    });
}

#[test]
fn safer_values_apply_although_only_the_brokers_have_them() {
    actix_rt::System::new().block_on(async {
        let (split, controller) = Split::start(&[]).await;
        let own = [
            ("default.replication.factor", "2"),
            ("num.partitions", "3"),
            ("min.insync.replicas", "2"),
            ("undo.initial.window.ms", "60000"),
            ("delete.topic.enable", "false"),
            ("topic.rule.wide", "partitions > 1"),
        ];
        let broker = split.broker("2", &own).await;
        let other = split.broker("3", &own).await;
        until(|| {
            let config = broker.parts.current.load();
            config.min_insync_replicas() == 2 && config.undo_window_ms() == 60_000
        })
        .await;

        let mut request = create("orders", -1, &[]);
        request.topics[0].replication_factor = -1;
        let created = broker.answer(&request, CREATE).await.topics.remove(0);
        assert_eq!((created.num_partitions, created.replication_factor), (3, 2), "{created:?}");
        let narrow = broker.answer(&create("narrow", 1, &[]), CREATE).await;
        assert_eq!(narrow.topics[0].error_code, ErrorCode::PolicyViolation.code());
        let deleted = broker.answer(&delete_topic("orders"), 6).await;
        assert_eq!(deleted.responses[0].error_code, ErrorCode::TopicDeletionDisabled.code());

        other.abandon().await;
        broker.abandon().await;
        controller.stop().await;
    });
}

#[test]
fn a_broker_without_a_controller_is_not_ready() {
    actix_rt::System::new().block_on(async {
        let (split, controller) = Split::start(&[]).await;
        let broker = split.broker("2", &[]).await;
        until(|| unready(&broker.parts).is_empty() && unready(&controller.parts).is_empty()).await;
        controller.stop().await;
        until(|| unready(&broker.parts) == ["no active controller is known"]).await;
        broker.abandon().await;
    });
}

#[test]
fn a_controller_is_not_ready_before_it_has_metadata() {
    actix_rt::System::new().block_on(async {
        let (_, controller) = Split::start(&[]).await;
        until(|| unready(&controller.parts).is_empty()).await;
        let image = controller.parts.image.swap(Default::default());
        assert_eq!(unready(&controller.parts), ["the controller has no metadata yet"]);
        controller.parts.image.store(image);
        controller.stop().await;
    });
}

async fn settings_of_one_broker_change(broker: &Node) {
    let request = set_configs(ResourceType::BROKER, "2", &[("num.io.threads", "9")]);
    let answer = broker.answer(&request, 1).await;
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
    let answer = broker.answer(&request, 2).await;
    assert_eq!(answer.responses[0].error_code, 0, "{answer:?}");
}

async fn the_quorum_is_described(broker: &Node) {
    let topic = TopicData {
        topic_name: METADATA_TOPIC.to_owned(),
        partitions: vec![PartitionData::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let answer = broker.answer(&request, 2).await;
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
        let answer = broker.answer(&request, CREATE).await;
        assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");
    }
    assert!(began.elapsed() < Duration::from_secs(6), "{:?}", began.elapsed());
}

/// The nodes are `User:ANONYMOUS`, and may send inter-node requests and create the offsets topic.
#[test]
fn a_controller_authorizes_clients_and_not_the_broker_that_forwards_for_them() {
    use vocabulary::ResourceType::Topic;
    actix_rt::System::new().block_on(async {
        let (split, controller) = Split::start(&ACLS).await;
        let nodes = "User:ANONYMOUS";
        let rights = [
            nodes_may_replicate(),
            allow(Topic, "__consumer_offsets", nodes, Operation::Create),
            allow(Topic, "*", "User:alice", Operation::All),
        ];
        entries(&controller, &rights).await;
        let broker = split.broker("2", &ACLS).await;
        let alice = session(ListenerKind::Broker, "User:alice");
        let answer =
            broker.ask_as(&alice, &metadata_of("hers", true), 12).await.expect("an answer");
        assert_eq!(answer.topics[0].error_code, 0, "{answer:?}");

        // The client may not create the offsets topic, but every group needs it.
        let request =
            FindCoordinatorRequest { coordinator_keys: vec!["g".to_owned()], ..Default::default() };
        let bob = session(ListenerKind::Broker, "User:bob");
        let answer = broker.ask_as(&bob, &request, 4).await.expect("an answer");
        assert_eq!(answer.coordinators[0].error_code, 0, "{answer:?}");

        // On a controller's listener, changing log levels needs the permission of a node.
        let mut request = set_configs(ResourceType::BROKER_LOGGER, "1", &[("root", "INFO")]);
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
