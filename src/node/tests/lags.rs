//! A controller and three brokers that use TLS, log in to each other and have ACLs: each series about the cluster as a
//! whole comes from exactly one node.

use std::sync::Arc;
use std::time::Duration;

use super::builders::alter_share_offsets;
use super::harness::Node;
use super::peer::{Peer, code_of, retry};
use super::requests::{COMMIT, CREATE, PRODUCE, batch, commit, create, produce, produced};
use super::rights::{allow, entries};
use super::split::Split;
use vltava_metrics::Metrics;
use vltava_protocol::types::{PartitionId, TopicPartition};
use vltava_security::vocabulary::{CLUSTER_NAME, Operation, ResourceType};
use vltava_testing::{repository_file, until};

/// The partitions of the topic `t`. Partition n has n records.
const PARTITIONS: PartitionId = 6;
const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                     username=\"node\" password=\"n\" user_node=\"n\";";

/// The path of a test certificate file.
pub(super) fn certificate(name: &str) -> String {
    repository_file(&format!("src/network/tls/tests/stores/{name}"))
}

/// The controller and the brokers, in this order, with the metrics of each.
struct Cluster {
    nodes: Vec<Node>,
    metrics: Vec<Arc<Metrics>>,
}

impl Cluster {
    /// The brokers are `User:node` to each other. All others are `User:ANONYMOUS`.
    async fn start(super_users: &str) -> Self {
        let acls = [
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", super_users),
        ];
        let (split, controller) = Split::start(&acls).await;
        let mut nodes = vec![controller];
        let acl = allow(ResourceType::Cluster, CLUSTER_NAME, "User:node", Operation::ClusterAction);
        entries(&nodes[0], &[acl]).await;
        let keys = certificate("node.pem");
        let authority = certificate("house.pem");
        for id in ["2", "3", "4"] {
            let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,NODES:SASL_SSL";
            let own = [
                ("listeners", "PLAINTEXT://127.0.0.1:0,NODES://127.0.0.1:0"),
                ("listener.security.protocol.map", protocols),
                ("inter.broker.listener.name", "NODES"),
                ("sasl.enabled.mechanisms", "PLAIN"),
                ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
                ("listener.name.nodes.plain.sasl.jaas.config", LOGIN),
                ("ssl.keystore.type", "PEM"),
                ("ssl.keystore.location", &keys),
                ("ssl.truststore.type", "PEM"),
                ("ssl.truststore.location", &authority),
                ("log.retention.ms", "-1"),
                ("share.coordinator.state.topic.replication.factor", "1"),
                ("share.coordinator.state.topic.min.isr", "1"),
                ("share.coordinator.state.topic.num.partitions", "3"),
            ];
            nodes.push(split.broker(id, &[&own[..], &acls].concat()).await);
        }
        Self { metrics: nodes.iter().map(Node::gauges).collect(), nodes }
    }

    /// The index in `nodes` of a partition's leader, once there is one.
    async fn leader(&self, topic: &str, partition: PartitionId) -> usize {
        let at = TopicPartition::new(topic, partition);
        let leads = |node: &Node| {
            let is_shown = node.image().topics.by_name(topic).is_some();
            is_shown && node.replicas().find(&at).is_some_and(|replica| replica.leads())
        };
        until(|| self.nodes.iter().any(leads)).await;
        self.nodes.iter().position(leads).expect("it was there")
    }

    /// Fills the topic `t`, and puts the group `g` at the start of each partition. Returns the group's coordinator.
    async fn fill(&self, replicas: i16) -> &Node {
        let mut request = create("t", PARTITIONS, &[]);
        request.topics[0].replication_factor = replicas;
        self.nodes[1].answer(&request, CREATE).await;
        for partition in 1..PARTITIONS {
            let records = batch(&vec!["value".to_owned(); partition as usize], None);
            let leader = &self.nodes[self.leader("t", partition).await];
            let written = leader.ask(&produce("t", partition, records), PRODUCE).await;
            assert_eq!(produced(&written.expect("an answer")).error_code, 0);
        }
        self.nodes[1].find_coordinator("g", 0).await;
        let coordinator = &self.nodes[self.leader("__consumer_offsets", 0).await];
        for partition in 0..PARTITIONS {
            commit_start(coordinator, partition).await;
        }
        coordinator
    }

    /// Scrapes all nodes until the lines that begin with `start` have the right values, in ascending order.
    async fn until_values(&self, start: &str, are_right: impl Fn(&[f64]) -> bool) {
        let mut values = Vec::new();
        for _ in 0..3_000 {
            values.clear();
            for metrics in &self.metrics {
                let text = metrics.render(0).await;
                let lines = text.lines().filter(|line| line.starts_with(start));
                values
                    .extend(lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()));
            }
            values.sort_by(f64::total_cmp);
            if are_right(&values) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{start} has {values:?}");
    }

    async fn expect(&self, start: &str, wanted: &[f64]) {
        self.until_values(start, |values| values == wanted).await;
    }

    async fn stop(self) {
        for node in self.nodes.into_iter().rev() {
            node.stop().await;
        }
    }
}

/// Commits the offset 0 of a partition of `t` for the group `g`, as soon as the coordinator is ready.
pub(super) async fn commit_start(coordinator: &Node, partition: PartitionId) {
    let mut request = commit("g", "t", 0);
    request.topics[0].partitions[0].partition_index = partition;
    let commit =
        async || coordinator.answer(&request, COMMIT).await.topics[0].partitions[0].error_code;
    retry(async || (code_of(commit().await), ())).await;
}

/// Has the share group `s` begin at the offset 1 of each partition that has records.
async fn place_share_group(coordinator: &Node) {
    let answer = coordinator.answer(&alter_share_offsets(1..PARTITIONS, 1), 0).await;
    assert!(answer.responses[0].partitions.iter().all(|one| one.error_code == 0), "{answer:?}");
}

const LAGS: [f64; 6] = [0.0, 1.0, 2.0, 3.0, 4.0, 5.0];

#[test]
fn each_partition_has_its_lag_on_one_node_even_when_its_leader_is_gone() {
    actix_rt::System::new().block_on(async {
        let mut cluster = Cluster::start("User:admin;User:ANONYMOUS;User:node").await;
        let coordinator = cluster.fill(1).await;
        let lag = "kafka_consumergroup_lag{consumergroup=\"g\"";
        cluster.expect(lag, &LAGS).await;
        cluster.expect("kafka_consumergroup_group_lag{", &LAGS).await;
        cluster.expect("kafka_consumergroup_lag_sum{", &[15.0]).await;
        cluster.expect("kminion_kafka_consumer_group_topic_lag{", &[15.0]).await;
        cluster.expect("kafka_consumergroup_group_max_lag{", &[5.0]).await;
        cluster.expect("kafka_burrow_partition_current_offset{", &[0.0; 6]).await;
        // The records are from 1970.
        let are_old = |ages: &[f64]| ages.len() == 6 && ages[0] == 0.0 && ages[1] > 1e9;
        cluster.until_values("kafka_consumergroup_group_lag_seconds{", are_old).await;
        place_share_group(coordinator).await;
        cluster.expect("kafka_consumergroup_lag{consumergroup=\"s\"", &LAGS[..5]).await;
        cluster.expect("vltava_consumergroup_lag_incomplete{", &[0.0, 0.0]).await;
        cluster.expect("kafka_brokers ", &[3.0]).await;
        cluster.expect("kafka_server_kafkaserver_brokerstate ", &[3.0; 3]).await;
        cluster
            .until_values("kafka_server_replicamanager_leadercount ", |all| all.len() == 3)
            .await;

        let gone = if cluster.leader("__consumer_offsets", 0).await == 1 { 2 } else { 1 };
        cluster.metrics.remove(gone);
        cluster.nodes.remove(gone).stop().await;
        cluster.expect("kafka_brokers ", &[2.0]).await;
        let lacking = "kafka_topic_partition_under_replicated_partition{topic=\"t\"";
        cluster.expect(lacking, &[0.0, 0.0, 0.0, 0.0, 1.0, 1.0]).await;
        cluster.expect("kafka_topic_partitions{topic=\"t\"", &[6.0]).await;
        cluster.expect(lag, &LAGS).await;
        cluster.stop().await;
    });
}

#[test]
fn nodes_that_may_only_replicate_know_the_lag_too() {
    actix_rt::System::new().block_on(async {
        let cluster = Cluster::start("User:admin;User:ANONYMOUS").await;
        cluster.fill(3).await;
        cluster.expect("kafka_consumergroup_lag{", &LAGS).await;
        // The brokers may not fetch as consumers, so they read their own replicas.
        let are_old = |ages: &[f64]| ages.len() == 6 && ages[1] > 1e12;
        cluster.until_values("kafka_consumer_lag_millis{", are_old).await;
        cluster.stop().await;
    });
}
