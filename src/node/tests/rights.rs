//! Answers of a whole node to clients without rights, and to requests that are too large.

use std::sync::Arc;

use bytes::Bytes;

use super::builders::{delete_records, describe_brokers, setting};
use super::dead_letters::GROUP;
use super::harness::{Node, session, with_node};
use super::peer::Peer;
use super::requests::{
    COMMIT, COMMITTED, CREATE, FETCH, PRODUCE, batch, commit, committed, create, fetch, fetched,
    produce, produced,
};
use super::share_waiting;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::api_key::ListenerKind;
use vltava_protocol::wire::codec::{DecodeError, Reader};
use vltava_protocol::wire::exchange;
use vltava_protocol::wire::message::Message;
use vltava_protocol::wire::messages::create_acls::{AclCreation, CreateAclsRequest};
use vltava_protocol::wire::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use vltava_protocol::wire::messages::describe_groups::DescribeGroupsRequest;
use vltava_protocol::wire::messages::describe_transactions::DescribeTransactionsRequest;
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_protocol::wire::messages::find_coordinator::FindCoordinatorRequest;
use vltava_protocol::wire::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use vltava_protocol::wire::messages::vote::VoteRequest;
use vltava_protocol::wire::records::BatchBuilder;
use vltava_security::vocabulary::{Operation, PatternType, PermissionType, ResourceType};

/// The settings of a node with an authorizer. A resource without ACLs is open to everybody.
pub(super) const ACLS: [(&str, &str); 3] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:admin"),
    ("allow.everyone.if.no.acl.found", "true"),
];

fn entry(
    permission: PermissionType,
    kind: ResourceType,
    name: &str,
    principal: &str,
    operation: Operation,
) -> AclCreation {
    AclCreation {
        resource_type: kind.code(),
        resource_name: name.to_owned(),
        resource_pattern_type: PatternType::Literal.code(),
        principal: principal.to_owned(),
        host: "*".to_owned(),
        operation: operation.code(),
        permission_type: permission.code(),
        ..Default::default()
    }
}

pub(super) fn allow(
    kind: ResourceType,
    name: &str,
    principal: &str,
    operation: Operation,
) -> AclCreation {
    entry(PermissionType::Allow, kind, name, principal, operation)
}

/// An ACL that lets nodes replicate. Without any cluster ACL, everybody may delete topics and change settings.
pub(super) fn nodes_may_replicate() -> AclCreation {
    allow(ResourceType::Cluster, "kafka-cluster", "User:ANONYMOUS", Operation::ClusterAction)
}

/// Has the node, a controller, make access control entries.
pub(super) async fn entries(node: &Node, creations: &[AclCreation]) {
    let admin = session(ListenerKind::Controller, "User:admin");
    let request = CreateAclsRequest { creations: creations.to_vec(), ..Default::default() };
    // The node may not be the active controller yet.
    for _ in 0..12_000 {
        let answer = node.ask_as(&admin, &request, 3).await.expect("an answer");
        let codes: Vec<_> = answer.results.iter().map(|one| one.error_code).collect();
        if codes.iter().all(|code| *code == 0) {
            return;
        }
        let not_yet = ErrorCode::NotController.code();
        assert!(codes.iter().all(|code| *code == not_yet), "{answer:?}");
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    panic!("there is no controller");
}

#[test]
fn a_waiting_fetch_gets_no_record_that_is_written_after_a_denial() {
    with_node(&ACLS, async |node| {
        node.create_topic("pay", 1).await;
        let id = node.initialize_share(GROUP, "pay", 0, 1).await;
        let reader = session(ListenerKind::Broker, "User:a");
        let first = node.ask_as(&reader, &share_waiting::fetch(0, id, 0, 0), 2).await;
        assert_eq!(first.expect("an answer").error_code, 0);

        let waiting = FetchRequest { max_wait_ms: 600_000, min_bytes: 1, ..fetch("pay", 0, 0) };
        let waiting_member = share_waiting::fetch(0, id, 1, 600_000);
        let deny_and_write = async {
            let topic = ResourceType::Topic;
            let rights = [
                nodes_may_replicate(),
                allow(topic, "pay", "User:*", Operation::All),
                entry(PermissionType::Deny, topic, "pay", "User:a", Operation::Read),
            ];
            entries(node, &rights).await;
            while node.image().acls.by_id().len() < rights.len() {
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            let records = batch(&["secret".to_owned()], None);
            let written = node.answer(&produce("pay", 0, records), PRODUCE).await;
            assert_eq!(produced(&written).error_code, 0);
        };
        let (by_consumer, by_member, ()) = tokio::join!(
            node.ask_as(&reader, &waiting, FETCH),
            node.ask_as(&reader, &waiting_member, 2),
            deny_and_write
        );

        let denied = ErrorCode::TopicAuthorizationFailed.code();
        assert_eq!(fetched(&by_consumer.expect("an answer")), (denied, Vec::new()));
        assert!(share_waiting::acquired(&by_member.expect("an answer")).is_empty());
    });
}

#[test]
fn deleting_a_topic_by_name_needs_the_right_to_describe_it() {
    with_node(&ACLS, async |node| {
        node.create_topic("shut", 1).await;
        let deny =
            |kind, name, who, operation| entry(PermissionType::Deny, kind, name, who, operation);
        let rights = [
            nodes_may_replicate(),
            allow(ResourceType::Topic, "*", "User:a", Operation::Delete),
            deny(ResourceType::Topic, "shut", "User:a", Operation::Describe),
            allow(ResourceType::Topic, "*", "User:b", Operation::Describe),
        ];
        entries(node, &rights).await;
        let names = ["shut".to_owned(), "none".to_owned()];
        let request = DeleteTopicsRequest {
            topic_names: names.to_vec(),
            timeout_ms: 20_000,
            ..Default::default()
        };
        let denied = ErrorCode::TopicAuthorizationFailed;
        let unknown = ErrorCode::UnknownTopicOrPartition;
        for who in ["User:a", "User:b"] {
            let who = session(ListenerKind::Broker, who);
            let answer = node.ask_as(&who, &request, 5).await.expect("an answer");
            for (name, code) in names.iter().zip([denied, unknown]) {
                let mut told = answer.responses.iter();
                let told = told.find(|one| one.name.as_ref() == Some(name)).expect("it is named");
                assert_eq!(told.error_code, code.code(), "{name} for {}", who.principal());
            }
        }
    });
}

#[test]
fn the_right_to_describe_does_not_delete_a_topic_unknown_to_the_broker() {
    with_node(&ACLS, async |node| {
        let describe = allow(ResourceType::Topic, "*", "User:b", Operation::Describe);
        entries(node, &[nodes_may_replicate(), describe]).await;
        let [admin, who] = ["User:admin", "User:b"].map(|who| session(ListenerKind::Broker, who));
        let old = node.parts.context.image();
        node.ask_as(&admin, &create("x", 1, &[]), CREATE).await.expect("an answer");
        let topic_id = node.parts.context.image().topics.by_name("x").expect("it is there").id;
        let by_name = DeleteTopicState { name: Some("x".to_owned()), ..Default::default() };
        let by_id = DeleteTopicState { name: None, topic_id, ..Default::default() };
        for (topic, code) in
            [(by_name, ErrorCode::UnknownTopicOrPartition), (by_id, ErrorCode::UnknownTopicId)]
        {
            let topics = vec![topic];
            let request = DeleteTopicsRequest { topics, timeout_ms: 20_000, ..Default::default() };
            let mut told = ErrorCode::TopicAuthorizationFailed.code();
            // Retries: authorization fails if the node learns of the topic again before the request is handled.
            while told == ErrorCode::TopicAuthorizationFailed.code() {
                node.parts.context.image.store(old.clone());
                let answer = node.ask_as(&who, &request, 6).await.expect("an answer");
                told = answer.responses[0].error_code;
            }
            assert_eq!(told, code.code());
        }
    });
}

#[test]
fn a_node_that_has_no_acls_yet_refuses_nobody_in_the_quorum() {
    with_node(&ACLS, async |node| {
        let who = session(ListenerKind::Controller, "User:b");
        let image = &node.parts.context.image;
        let mut told = ErrorCode::InvalidRequest.code();
        // Retries on INVALID_REQUEST, which means that metadata with the ACLs arrived just before the request.
        while told == ErrorCode::InvalidRequest.code() {
            let loaded = image.swap(Arc::default());
            let answer = node.ask_as(&who, &VoteRequest::default(), 2).await.expect("an answer");
            image.store(loaded);
            told = answer.error_code;
        }
        assert_eq!(told, ErrorCode::BrokerNotAvailable.code());
    });
}

#[test]
fn a_key_named_twice_in_a_request_is_answered_once() {
    with_node(&[], async |node| {
        let twice = vec!["x".to_owned(), String::new(), "x".to_owned(), String::new()];
        let request =
            FindCoordinatorRequest { coordinator_keys: twice.clone(), ..Default::default() };
        let answer = node.answer(&request, 4).await;
        assert_eq!(answer.coordinators.len(), 2, "{answer:?}");
        let request =
            DescribeTransactionsRequest { transactional_ids: twice, ..Default::default() };
        let answer = node.answer(&request, 0).await;
        assert_eq!(answer.transaction_states.len(), 2, "{answer:?}");
        let request = describe_brokers(&["1", "01", "+1", ""]);
        let answer = node.answer(&request, 4).await;
        let names: Vec<_> = answer.results.iter().map(|one| one.resource_name.as_str()).collect();
        assert_eq!(names, ["1", ""]);

        node.create_topic("t", 1).await;
        let mut code = -1;
        // Retries until the group's shard has loaded.
        while code != 0 {
            let answer = node.answer(&commit("g", "t", 7), COMMIT).await;
            code = answer.topics[0].partitions[0].error_code;
        }
        let mut request = committed("g", "t");
        let topics = request.groups[0].topics.as_mut().expect("it names topics");
        topics[0].partition_indexes = vec![0; 1_000];
        topics.push(topics[0].clone());
        let answer = node.answer(&request, COMMITTED).await;
        let topics = &answer.groups[0].topics;
        let offsets =
            topics.iter().flat_map(|topic| &topic.partitions).map(|one| one.committed_offset);
        assert_eq!((topics.len(), offsets.collect::<Vec<_>>()), (1, vec![7]));

        // Three million groups without a name, in as many bytes.
        let groups = vec![String::new(); 3_000_000];
        let request = DescribeGroupsRequest { groups, ..Default::default() };
        let frame: Bytes = exchange::encode(&request, 5, 7, None).expect("encodes");
        // The header has 11 bytes without a client id.
        let decoded =
            DescribeGroupsRequest::decode(&mut Reader::within(frame.slice(11..), 64 << 20), 5);
        assert!(matches!(decoded, Err(DecodeError::Room)));
        assert!(node.ask(&request, 5).await.is_none(), "the connection is closed");
    });
}

#[test]
fn settings_of_brokers_are_validated_only_for_authorized_users() {
    with_node(&ACLS, async |node| {
        entries(node, &[nodes_may_replicate()]).await;
        let request = setting("log.dirs", "/x");
        let denied = ErrorCode::ClusterAuthorizationFailed;
        let wrong = ErrorCode::InvalidRequest;
        for (who, code) in [("User:b", denied), ("User:admin", wrong)] {
            let who = session(ListenerKind::Broker, who);
            let answer = node.ask_as(&who, &request, 1).await.expect("an answer");
            assert_eq!(answer.responses[0].error_code, code.code(), "{answer:?}");
        }
    });
}

#[test]
fn a_topic_is_described_once_whatever_names_accompany_its_id() {
    with_node(&[], async |node| {
        node.create_topic("t", 1).await;
        let topic_id = node.parts.context.image().topics.by_name("t").expect("it is there").id;
        let named = |name: &str| MetadataRequestTopic {
            topic_id,
            name: Some(name.to_owned()),
            ..Default::default()
        };
        let topics = Some(vec![named("a"), named("b"), named("t")]);
        let request = MetadataRequest { topics, ..Default::default() };
        let answer = node.answer(&request, 12).await;
        let names: Vec<_> = answer.topics.iter().map(|topic| topic.name.as_deref()).collect();
        assert_eq!(names, [Some("t")]);
    });
}

/// CVE-2018-17196: checking the request once is not enough, as each batch may belong to a transaction.
#[test]
fn a_transactional_batch_without_a_transactional_id_fails_its_request() {
    with_node(&[], async |node| {
        node.create_topic("t", 2).await;
        let batch = |transactional| {
            let mut batch = BatchBuilder::new().producer(7, 0, 0).transactional(transactional);
            batch.append(1_000, None, Some(b"x"));
            batch.build()
        };
        let mut request = produce("t", 0, batch(false));
        let mut first = request.topic_data;
        let second = produce("t", 1, batch(true)).topic_data;
        for topic in first.iter_mut() {
            let others = second.iter().flat_map(|topic| topic.partition_data.iter()).cloned();
            others.for_each(|partition| topic.partition_data.push(partition));
        }
        request.topic_data = first;
        let answer = node.answer(&request, PRODUCE).await;
        let told = answer.responses[0].partition_responses.iter();
        let refused = ErrorCode::TransactionalIdAuthorizationFailed.code();
        assert_eq!(told.map(|one| one.error_code).collect::<Vec<_>>(), [refused; 2]);
    });
}

#[test]
fn records_are_deleted_unless_the_topic_is_only_compacted() {
    with_node(&[], async |node| {
        for (policy, code) in
            [("", 0), ("compact,delete", 0), ("compact", ErrorCode::PolicyViolation.code())]
        {
            let name = format!("t{}", policy.len());
            let answer = node.ask(&create(&name, 1, &[("cleanup.policy", policy)]), CREATE).await;
            assert_eq!(answer.expect("an answer").topics[0].error_code, 0, "{policy}");
            let answer = node.answer(&delete_records(&name, 0, -1), 2).await;
            assert_eq!(answer.topics[0].partitions[0].error_code, code, "{policy}");
        }
    });
}
